"""A relay on loopback that limits and counts the bytes between two servers."""

import socket
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from threading import Lock, Thread

PIECE_BYTES = 16 << 10
# How much unused time a sender may make up for, since sleeps overshoot.
BURST_SECONDS = 0.005


class Throttle:
    """All connections share the bandwidth towards each server."""

    def __init__(self, megabits_per_second: int) -> None:
        self.passed_bytes = 0
        self._bytes_per_second = megabits_per_second * 1e6 / 8
        self._busy_until = [0.0, 0.0]
        self._lock = Lock()

    def listen(self, stack: ExitStack, targets: Sequence[int]) -> list[int]:
        """Returns a port for each of the two target ports."""
        ports = []
        for direction, target in enumerate(targets):
            listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            stack.callback(listener.shutdown, socket.SHUT_RDWR)
            Thread(target=self._accept, args=(listener, target, direction), daemon=True).start()
            ports.append(listener.getsockname()[1])
        return ports

    def _accept(self, listener: socket.socket, target: int, direction: int) -> None:
        with suppress(OSError):
            while True:
                client, _ = listener.accept()
                server = socket.create_connection(("127.0.0.1", target))
                for arguments in (client, server, direction), (server, client, 1 - direction):
                    Thread(target=self._forward, args=arguments, daemon=True).start()

    def _forward(self, source: socket.socket, sink: socket.socket, direction: int) -> None:
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while piece := source.recv(PIECE_BYTES):
                with self._lock:
                    self.passed_bytes += len(piece)
                    start = max(self._busy_until[direction], time.monotonic() - BURST_SECONDS)
                    due = self._busy_until[direction] = start + len(piece) / self._bytes_per_second
                time.sleep(max(0, due - time.monotonic()))
                sink.sendall(piece)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
