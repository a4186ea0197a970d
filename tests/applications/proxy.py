"""A TCP proxy in front of a database, which counts queries and makes some of them slow.

A query is a SELECT that reads a table. It is slow if its reply contains a chosen text. The proxy delays the reply and
not the request, so a slow load has already read its row, and an edit can overtake it.
"""

import contextlib
import re
import socket
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field

from children import PATIENCE
from databases import Database

SLOW_SECONDS = 0.5
QUERY = re.compile(rb"\s*\(?SELECT\b.*\bFROM\b", re.IGNORECASE | re.DOTALL)


@dataclass
class Delay:
    """Holds each reply that contains `text`: until `release` is set, or without one for `SLOW_SECONDS`."""

    text: bytes
    release: threading.Event | None = None
    # Counts the replies that were held.
    held: threading.Semaphore = field(default_factory=lambda: threading.Semaphore(0))

    def take_count(self) -> int:
        count = 0
        while self.held.acquire(blocking=False):
            count += 1
        return count

    def hold(self) -> None:
        self.held.release()
        if self.release:
            self.release.wait(PATIENCE)
        else:
            time.sleep(SLOW_SECONDS)


class Proxy:
    def __init__(self, database: Database) -> None:
        self._database = database
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._delay: Delay | None = None
        self._lock = threading.Lock()
        self.port: int = self._listener.getsockname()[1]
        self.queries = 0
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    @contextlib.contextmanager
    def delaying(self, delay: Delay) -> Iterator[None]:
        """Applies a delay to the replies that arrive during the block. They stay held beyond its end."""
        self._delay = delay
        try:
            yield
        finally:
            self._delay = None

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=[client], daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, socket.create_connection(("127.0.0.1", self._database.port)) as server:
            for peer in (client, server):
                peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            replies = threading.Thread(target=self._forward_replies, args=[server, client], daemon=True)
            replies.start()
            self._forward_requests(client, server)
            replies.join()

    def _forward_requests(self, client: socket.socket, server: socket.socket) -> None:
        sent = bytearray()
        with _forwarding_to(server):
            while data := client.recv(65536):
                sent += data
                count = sum(1 for statement in self._database.take_statements(sent) if QUERY.match(statement))
                with self._lock:
                    self.queries += count
                server.sendall(data)

    def _forward_replies(self, server: socket.socket, client: socket.socket) -> None:
        previous = b""
        with _forwarding_to(client):
            while data := server.recv(65536):
                delay = self._delay
                # The text may begin in the previous segment.
                if delay and delay.text in previous[1 - len(delay.text) :] + data:
                    delay.hold()
                client.sendall(data)
                previous = data


@contextlib.contextmanager
def _forwarding_to(peer: socket.socket) -> Iterator[None]:
    """However the block ends, the peer sees the end of its connection."""
    try:
        with contextlib.suppress(OSError):
            yield
    finally:
        with contextlib.suppress(OSError):
            peer.shutdown(socket.SHUT_RDWR)
