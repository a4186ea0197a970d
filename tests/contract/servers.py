"""The servers of a scenario, and its faults."""

import contextlib
import signal
import socket
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from children import Children, wait_for
from larder_cluster import Cluster, Node, free_ports

PREFIX = "c::"
SHARDS = 3
LINK_BYTES_PER_SECOND = 800_000
DISTANT_SECONDS = 0.15
ORIGIN_SECONDS = 2.5
ORIGINS = """
[origin.slow]
url = "http://127.0.0.1:{port}"
timeout = "30s"

[[rule]]
pattern = "c::origin:{{id}}"
origin = "slow"
path = "/{{id}}"
"""


class SlowOrigin(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        time.sleep(ORIGIN_SECONDS)
        body = b"from-the-origin"
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any) -> None:
        pass


class SlowLink:
    """Passes each connection on at a limited rate, or after `is_cut` not at all. Requests are `delay` seconds late."""

    def __init__(self, target: int, delay: float) -> None:
        self.target = target
        self.delay = delay
        self.is_cut = False
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.sockets = [self.listener]
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                self._connect(self.listener.accept()[0])

    def _connect(self, client: socket.socket) -> None:
        try:
            server = socket.create_connection(("127.0.0.1", self.target))
        except ConnectionError:
            client.close()
            return
        self.sockets += [client, server]
        for direction in (client, server, self.delay), (server, client, 0):
            threading.Thread(target=self._pass, args=direction, daemon=True).start()

    def _pass(self, source: socket.socket, sink: socket.socket, delay: float) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(16_384):
                time.sleep(delay)
                if not self.is_cut:
                    sink.sendall(data)
                time.sleep(len(data) / LINK_BYTES_PER_SECOND)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        for each in self.sockets:
            with contextlib.suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)
            each.close()


class Servers:
    """Clients connect to `ports`, of which there are several only for a cluster client."""

    def __init__(self, nodes: list[Node], ports: list[int], link: SlowLink | None = None) -> None:
        self.nodes = nodes
        self.ports = ports
        self.link = link
        self.down: Node | None = None

    def running(self) -> list[Node]:
        return [node for node in self.nodes if node is not self.down]

    def owner(self) -> Node:
        """The primary of the key `k`."""
        if len(self.nodes) == 1:
            return self.nodes[0]
        seed = self.running()[0]
        slot = seed.call("CLUSTER", "KEYSLOT", f"{PREFIX}k")
        [port] = [primary[1] for first, last, primary, *_ in seed.call("CLUSTER", "SLOTS") if first <= slot <= last]
        return next(node for node in self.nodes if node.port == port)

    def calls(self, *names: str) -> int:
        """How often the nodes have run these commands, or all but those with which they are watched and joined."""
        total = 0
        for node in self.running():
            for line in node.call("INFO", "commandstats").splitlines()[1:]:
                name, _, counts = line.removeprefix("cmdstat_").partition(":calls=")
                if name in names or (counts and not names and name not in ("info", "replconf")):
                    total += int(counts.partition(",")[0])
        return total

    def move_slot(self) -> None:
        source = self.owner()
        target = next(node for node in self.nodes if node is not source)
        slot = source.call("CLUSTER", "KEYSLOT", f"{PREFIX}k")
        target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", source.call("CLUSTER", "MYID"))
        source.call("CLUSTER", "SETSLOT", slot, "MIGRATING", target.call("CLUSTER", "MYID"))
        source.call("MIGRATE", target.host, target.port, f"{PREFIX}k", 0, 60_000)
        for node in target, source:
            node.call("CLUSTER", "SETSLOT", slot, "NODE", target.call("CLUSTER", "MYID"))
        wait_for("the slot has moved", lambda: self.owner() is target)

    def fault(self, name: str) -> None:
        if name == "cut" and self.link:
            self.link.is_cut = True
        elif name == "move":
            self.move_slot()
        elif name in ("pause", "kill"):
            self.down = self.owner()
            if name == "kill":
                self.down.kill()
            else:
                self.down.process.send_signal(signal.SIGSTOP)
                status = Path(f"/proc/{self.down.process.pid}/status")
                wait_for("the node stops", lambda: "stopped" in status.read_text())
        else:
            assert self.down, f"nothing is down, so there is nothing to {name}"
            if name == "restart":
                self.down.start()
            else:
                self.down.process.send_signal(signal.SIGCONT)
            self.down = None


def start(kind: str, larder: Path, redis: Path, children: Children, stack: contextlib.ExitStack) -> Servers:
    if kind in ("cluster", "forwarding", "forward-port", "replicated"):
        replicas = int(kind == "replicated")
        forward_ports = free_ports(1)
        founders = SHARDS * (1 + replicas)
        flags = ["--routing", "forward"] if kind == "forwarding" else []
        cluster = Cluster(children, larder, *flags, founders=founders, replicas=replicas, forward_ports=forward_ports)
        cluster.wait_until("the cluster is healthy", lambda: cluster.is_healthy(SHARDS) and cluster.is_serving())
        ports = forward_ports if kind == "forward-port" else [node.port for node in cluster.nodes]
        return Servers(cluster.nodes, list(ports))
    flags = ["--enable-debug-command", "yes"]
    if kind == "origin":
        origins = children.folder / "origins.toml"
        origins.write_text(ORIGINS.format(port=stack.enter_context(slow_origin())))
        flags += ["--origins", str(origins)]
    node = Node(children, redis if kind == "redis" else larder, *flags).start()
    if kind not in ("slow", "distant"):
        return Servers([node], [node.port])
    link = stack.enter_context(contextlib.closing(SlowLink(node.port, DISTANT_SECONDS if kind == "distant" else 0)))
    return Servers([node], [link.listener.getsockname()[1]], link)


@contextlib.contextmanager
def slow_origin() -> Iterator[int]:
    with ThreadingHTTPServer(("127.0.0.1", 0), SlowOrigin) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
