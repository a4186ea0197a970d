"""A blocking RESP connection, and waiting for conditions."""

import socket
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any

# The words of a command, or a line that is sent as an inline command.
Request = Sequence[object] | str


class ReplyError(Exception):
    """An error reply."""


class Stream:
    """A connection with a buffer that `select` cannot see."""

    def __init__(self, port: int, timeout: float = 120, host: str = "127.0.0.1") -> None:
        self.socket = socket.create_connection((host, port), timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.buffer = bytearray()

    def fileno(self) -> int:
        return self.socket.fileno()

    def fill(self) -> None:
        if not (data := self.socket.recv(65536)):
            raise ConnectionError("the server has closed the connection")
        self.buffer += data

    def take(self, count: int) -> bytes:
        while len(self.buffer) < count:
            self.fill()
        data = bytes(self.buffer[:count])
        del self.buffer[:count]
        return data

    def close(self) -> None:
        self.socket.close()


def encode(request: Request) -> bytes:
    if isinstance(request, str):
        return f"{request}\r\n".encode()
    words = (word if isinstance(word, bytes) else str(word).encode() for word in request)
    return b"*%d\r\n" % len(request) + b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)


class Connection(Stream):
    """Raises `ReplyError` for an error reply, and `OSError` for a timeout."""

    def call(self, *words: object) -> Any:
        """Runs a command, given as its words or as one line."""
        self.send([words if len(words) > 1 else str(words[0])])
        return self.receive()

    def pipeline(self, requests: Sequence[Request], as_bytes: bool = False) -> list[Any]:
        self.send(requests)
        return [self.receive(as_bytes) for _ in requests]

    def info(self, *sections: str) -> dict[str, str]:
        return dict(line.split(":", 1) for line in self.call("INFO", *sections).splitlines() if ":" in line)

    def send(self, requests: Iterable[Request]) -> None:
        self.socket.sendall(b"".join(map(encode, requests)))

    def receive(self, as_bytes: bool = False) -> Any:
        while (end := self.buffer.find(b"\r\n")) < 0:
            self.fill()
        line = self.take(end + 2)[:-2].decode()
        kind, rest = line[0], line[1:]
        if kind == "-":
            raise ReplyError(rest)
        if kind in "$*" and rest == "-1":
            return None
        if kind in "$=":
            value = self.take(int(rest) + 2)[:-2]
            return value if as_bytes else value.decode(errors="replace")
        if kind in "*>%":
            return [self.receive(as_bytes) for _ in range(int(rest) * (2 if kind == "%" else 1))]
        return int(rest) if kind == ":" else rest


def wait_until(condition: Callable[[], bool], seconds: float) -> bool:
    """Returns whether the condition came to hold in time. It does not hold while its requests fail."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            if condition():
                return True
        except (OSError, ReplyError):
            pass
        if time.monotonic() >= deadline:
            return False
        time.sleep(0.1)
