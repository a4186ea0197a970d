"""Two linked sites and their sessions, for the parts of sites.py."""

import os
import signal
import statistics
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack

from servers import CORES, Server, key_name, wait_until
from throttle import Throttle

# isort: split
from injector import Injector
from larder_cluster import free_ports

PREFIX = "session:"
RULE = f"CACHE.RULE SET {PREFIX} sites replicate"
VALUE_BYTES = 300
TTL_SECONDS = 86_400
ROUND_TRIP_MS = 150
SESSIONS = 200_000


class Sites:
    """Two linked nodes that replicate sessions. Distant ones are linked through the proxy, and the throttle if any."""

    def __init__(
        self, stack: ExitStack, larder: Sequence[str], is_distant: bool, throttle: Throttle | None = None
    ) -> None:
        ports = free_ports(2)
        self.network = stack.enter_context(Injector("ports", *ports))
        self.set_partitioned(False)
        endpoints = list(map(int, self.network.endpoints)) if is_distant else ports
        if throttle:
            endpoints = throttle.listen(stack, endpoints)
        east, west = (f"127.0.0.1:{port}" for port in endpoints)
        self._stack = stack
        self._larder = larder
        self._peers = {"east": east, "west": west}
        self._east_command = self._command("east")
        self.east = Server(stack, self._east_command, ports[0])
        self.east.call(RULE)
        self._west_command = self._command("west")
        self._west_port = ports[1]
        self._west_stack = stack.enter_context(ExitStack())
        self.restart_west()
        self.wait_until_idle()
        wait_for_marker(self.east, self.west)

    def _command(self, name: str) -> list[str]:
        folder = self._stack.enter_context(tempfile.TemporaryDirectory(prefix="larder-"))
        command = [*self._larder, "--site", name, "--dir", folder]
        for peer, address in self._peers.items():
            if peer != name:
                command += ["--site-peer", f"{peer} {address}"]
        return command

    def add_north(self) -> Server:
        """Restarts east and west with their keys and a third peer, and starts that one empty."""
        [port] = free_ports(1)
        peer = ["--site-peer", f"north 127.0.0.1:{port}"]
        save_and_stop(self.east)
        self.east = Server(self._stack, [*self._east_command, *peer], self.east.port)
        wait_until("east has loaded its files", lambda: self.east.call(RULE))
        save_and_stop(self.west)
        self._west_command += peer
        self.restart_west()
        north = Server(self._stack, self._command("north"), port)
        north.call(RULE)
        return north

    def restart_west(self) -> None:
        """Kills west if it runs, and starts it with the files that it has saved."""
        self._west_stack.close()
        self.west = Server(self._west_stack, self._west_command, self._west_port, CORES[-1])
        self.nodes = [self.east, self.west]
        wait_until("west has loaded its files", lambda: self.west.call(RULE))

    def add_sessions(self, count: int) -> None:
        self.east.call_all(map(set_session, range(count)))
        wait_until("west has all sessions", lambda: self.west.call("DBSIZE") > count)
        self.wait_until_idle()

    def set_partitioned(self, is_partitioned: bool) -> None:
        self.network.set_links(round_trip_ms=ROUND_TRIP_MS, loss_percent=100 if is_partitioned else 0)

    def wait_until_idle(self) -> None:
        def is_idle() -> bool:
            return all(link["state"] == "up" and link["queue_bytes"] == "0" for link in map(link_of, self.nodes))

        wait_until("the links are up and idle", is_idle)


def save_and_stop(node: Server) -> None:
    node.call("CONFIG", "SET", "save", "3600 1")
    os.kill(node.pid, signal.SIGTERM)
    wait_until("the node has stopped", lambda: os.waitid(os.P_PID, node.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT))


def link_of(node: Server) -> dict[str, str]:
    return dict(field.split("=") for field in node.info("sites")["site_link0"].split(","))


def site_bytes(node: Server) -> int:
    return int(node.info("sites").get("site_memory_bytes", 0))


def wait_for_marker(writer: Server, receiver: Server) -> None:
    """Waits for a new write, which is queued behind all earlier small ones."""
    marker = str(time.monotonic_ns())
    writer.call(f"SET {PREFIX}marker {marker}")
    wait_until("a write arrives", lambda: receiver.call(f"GET {PREFIX}marker") == marker)


def session_key(number: int) -> str:
    return key_name(PREFIX, number)


def set_session(number: int, content: str = "") -> str:
    return f"SET {session_key(number)} {content:x<{VALUE_BYTES}} EX {TTL_SECONDS}"


def read_sessions(node: Server, count: int) -> list[str | None]:
    return node.call_all(f"GET {session_key(number)}" for number in range(count))


def paced(per_second: int, seconds: float, tick_seconds: float = 0.001) -> Iterator[range]:
    """Yields the numbers of the operations that are due in each tick."""
    started = time.monotonic()
    total = int(per_second * seconds)
    done = 0
    while done < total:
        time.sleep(tick_seconds - (time.monotonic() - started) % tick_seconds)
        due = min(total, int((time.monotonic() - started) * per_second))
        yield range(done, due)
        done = due


def p50_and_p99(times: Sequence[float]) -> tuple[float, float]:
    return statistics.median(times), statistics.quantiles(times, n=100, method="inclusive")[-1]
