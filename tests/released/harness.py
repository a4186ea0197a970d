"""What the checks in this folder share: fixtures, servers and a client."""

import subprocess
import sys
import tarfile
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path
from signal import SIGKILL, SIGTERM
from typing import Any

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "clients"))

from children import PATIENCE, Children, wait_for
from connection import Connection, ReplyError
from larder_cluster import find_program, free_ports

__all__ = ["PATIENCE", "Children", "ReplyError", "find_program", "free_ports", "wait_for"]

# The commit whose manual, configurations and sites today's binary supports.
PREVIOUS = "d857451"
# A small node whose forwarded requests do not time out on a slow machine.
SMALL = ("--workers", 1, "--maxmemory", "256mb", "--forward-timeout", PATIENCE * 1000)


class Client(Connection):
    """Returns all strings as bytes."""

    def receive(self, as_bytes: bool = True) -> Any:
        reply = super().receive(as_bytes=True)
        return reply.encode() if isinstance(reply, str) else reply


class Node:
    """A server across its restarts. Its working directory is the folder of `children`."""

    def __init__(self, children: Children, name: str, binary: str, *flags: object, port: int = 0) -> None:
        self.children = children
        self.name = name
        self.binary = binary
        self.flags = list(flags)
        self.port = port or free_ports(1)[0]
        # The port that serves all keys. In a cluster, this may be `forward-port`.
        self.client_port = self.port
        self.password = ""

    def run(self) -> None:
        """Starts the process without waiting."""
        listener = ("--bind", "127.0.0.1", "--port", self.port)
        self.children.start(self.name, self.binary, *self.flags, *listener, end_signal=SIGKILL)

    def start(self) -> None:
        self.run()
        self.wait_until("it has loaded its keys", lambda: self.call("DBSIZE") >= 0)

    def stop(self) -> None:
        self.children.stop(self.name)

    def connect(self, port: int = 0) -> closing[Client]:
        client = Client(port or self.client_port, PATIENCE)
        if self.password:
            client.call("AUTH", self.password)
        return closing(client)

    def call(self, *words: object, port: int = 0) -> Any:
        with self.connect(port) as client:
            return client.call(*words)

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        """Tolerates failed requests, but not the end of the process."""

        def holds() -> object:
            self.children.check(self.name)
            return condition()

        wait_for(f"{self.name}: {what}", holds, tolerated=(OSError, ReplyError))

    def wait_for_cluster(self) -> None:
        self.wait_until("the cluster is up", lambda: b"cluster_state:ok" in self.call("CLUSTER", "INFO"))
        self.wait_until("all primaries have loaded their keys", lambda: self.call("DBSIZE") >= 0)


def make_cluster(nodes: Sequence[Node], bus_ports: Sequence[int], has_forward_ports: bool = False) -> None:
    """Adds the flags with which the nodes find each other."""
    addresses = " ".join(f"127.0.0.1:{node.port}@{bus}" for node, bus in zip(nodes, bus_ports, strict=True))
    for node, bus in zip(nodes, bus_ports, strict=True):
        node.flags += ["--bus-port", bus, "--cluster-nodes", addresses]
        if has_forward_ports:
            [node.client_port] = free_ports(1)
            node.flags += ["--forward-port", node.client_port]


def start_cluster(nodes: Sequence[Node]) -> None:
    for node in nodes:
        node.run()
    for node in nodes:
        node.wait_for_cluster()


def stop_together(nodes: Sequence[Node]) -> None:
    """Sends SIGTERM to all nodes at once. Each must exit with status 0."""
    for node in nodes:
        node.children.signal(node.name, SIGTERM)
    for node in nodes:
        node.children.wait_for_end(node.name)


def unpack(archive: Path, folder: Path) -> None:
    """The files get the present time, as in a copy, since the server compares their times with those in snapshots."""
    with tarfile.open(archive) as files:
        files.extractall(folder, [member.replace(mtime=int(time.time())) for member in files])


def unpack_configs(folder: Path) -> Path:
    """Returns a copy of `cluster-configs` of the previous commit."""
    unpack(HERE / PREVIOUS / "configs.tar.xz", folder)
    return folder / "cluster-configs"


def build_previous() -> str:
    return subprocess.check_output([HERE / "build", PREVIOUS], text=True).strip()
