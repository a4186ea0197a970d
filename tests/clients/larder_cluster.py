"""Starts the servers and clusters of tests and benchmarks.

A `Node` is one server across its restarts: its program, flags, ports and folder. Its process belongs to a `Children`,
which kills it in the end. A `Cluster` starts nodes on loopback. Nodes that need TLS or a network of their own are
created by their test, and joined by `make_founders`.
"""

import os
import shutil
import signal
import socket
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Self

from children import Children, wait_for
from connection import Connection, ReplyError

# redis-cli expects the port for other nodes this far above the one for clients.
BUS_PORT_OFFSET = 10000

# The system may offer a port again until its server has started.
_given_ports: set[int] = set()


def free_ports(count: int) -> list[int]:
    ports: set[int] = set()
    while len(ports) < count:
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            ports |= {probe.getsockname()[1]} - _given_ports
    _given_ports.update(ports)
    return list(ports)


def free_port_with_bus() -> int:
    """A free port, whose port for other nodes is free too."""
    while True:
        [port] = free_ports(1)
        bus = port + BUS_PORT_OFFSET
        with suppress(OSError, OverflowError), socket.socket() as probe:
            probe.bind(("127.0.0.1", bus))
            if bus not in _given_ports:
                _given_ports.add(bus)
                return port


def count(slots: str) -> int:
    """How many slots a range has, as CLUSTER NODES spells it."""
    first, _, last = slots.partition("-")
    return 0 if slots.startswith("[") else int(last or first) - int(first) + 1


def find_program(name: str | Path) -> str:
    """The absolute path of a program, since children run in another folder."""
    if not (path := shutil.which(name)):
        raise FileNotFoundError(f"{name} is not an executable program")
    return os.path.abspath(path)


def cpu_seconds(process_id: int) -> float:
    """The CPU time of all threads of a process. The clock is the one that `clock_getcpuclockid` returns on Linux."""
    return time.clock_gettime(~process_id << 3 | 2)


class Node:
    """A server that takes the flags of Redis. Unless they say otherwise, it has its own folder, and saves nothing."""

    def __init__(self, children: Children, program: str | Path, *flags: object, name: str = "", port: int = 0) -> None:
        self.children = children
        self.program = find_program(program)
        self.flags = list(flags)
        self.host = "127.0.0.1"
        self.port = port or free_ports(1)[0]
        [self.bus] = free_ports(1)
        self.name = name or str(self.port)
        self.folder = children.folder / self.name
        self.folder.mkdir(exist_ok=True)
        # The words before the program, such as those of `taskset`.
        self.launcher: Sequence[object] = ()

    def run(self) -> None:
        """Starts the process without waiting."""
        defaults = {"--bind": self.host, "--port": self.port, "--dir": self.folder, "--save": ""}
        words = [word for flag, value in defaults.items() if flag not in self.flags for word in (flag, value)]
        command = [*self.launcher, self.program, *words, *self.flags]
        self.process = self.children.start(self.name, *command, end_signal=signal.SIGKILL)

    def start(self) -> Self:
        """Starts the process, and waits until it is ready."""
        self.run()
        self.children.wait_for_line(self.name, "Ready to accept connections")
        return self

    def stop(self) -> None:
        self.children.stop(self.name)

    def kill(self) -> None:
        self.children.kill(self.name)

    def connect(self, timeout: float = 5) -> Connection:
        return Connection(self.port, timeout, self.host)

    def call(self, *words: object, timeout: float = 5) -> Any:
        with closing(self.connect(timeout)) as connection:
            return connection.call(*words)

    def ask(self, *words: object) -> str:
        """The reply to a command as text. It begins with `-` for an error, and is empty if there is none."""
        try:
            return str(self.call(*words))
        except ReplyError as error:
            return f"-{error}"
        except OSError:
            return ""

    def cluster_nodes(self) -> list[tuple[str, int, str, bool, list[str], str]]:
        """The node's view of each node: id, port, role, whether it is up, its slots (migrating ones in brackets), and its primary."""
        nodes = []
        text = self.ask("CLUSTER", "NODES")
        # During a full resync, a replica replies LOADING, as in Redis.
        if text.startswith("-LOADING"):
            return []
        for line in text.splitlines():
            words = line.split()
            flags = words[2].split(",")
            port = int(words[1].split("@")[0].rsplit(":", 1)[1])
            up = "fail" not in flags and "fail?" not in flags
            nodes.append((words[0], port, "master" if "master" in flags else "slave", up, words[8:], words[3]))
        return nodes


def cluster_flags(node: Node, replicas: int) -> list[object]:
    return ["--bus-port", node.bus, "--cluster-replicas", replicas, "--cluster-secret", "of these tests alone"]


def addresses(nodes: Sequence[Node]) -> str:
    return ",".join(f"{node.host}:{node.port}@{node.bus}" for node in nodes)


def make_founders(nodes: Sequence[Node], replicas: int) -> None:
    """Adds the flags with which these nodes found a cluster once they run."""
    for node in nodes:
        node.flags += [*cluster_flags(node, replicas), "--cluster-nodes", addresses(nodes)]


class Cluster:
    """Starts `founders` nodes with these flags, without waiting. The first ones get the `forward_ports`."""

    def __init__(
        self,
        children: Children,
        binary: str | Path,
        *flags: object,
        founders: int = 6,
        replicas: int = 1,
        forward_ports: Sequence[int] = (),
    ) -> None:
        self.children = children
        self.binary = binary
        self.replicas = replicas
        self.nodes = [Node(children, binary, *flags) for _ in range(founders)]
        make_founders(self.nodes, replicas)
        for node, port in zip(self.nodes, forward_ports):
            node.flags += ["--forward-port", port]
        for node in self.nodes:
            node.run()

    def add(self, node: Node) -> None:
        node.flags += cluster_flags(node, self.replicas)
        node.run()
        self.nodes.append(node)

    def start_alone(self) -> None:
        """Starts a node that knows no others."""
        port = free_port_with_bus()
        node = Node(self.children, self.binary, "--cluster-enabled", "yes", port=port)
        node.bus = port + BUS_PORT_OFFSET
        self.add(node)

    def join(self, *flags: object) -> None:
        self.add(Node(self.children, self.binary, "--join", addresses(self.nodes[:1]), *flags))

    def wait_until(self, what: str, holds: Callable[[], object]) -> None:
        try:
            wait_for(what, holds)
        except AssertionError:
            for node in self.nodes:
                seen = [(*one[1:4], sum(map(count, one[4])), one[5]) for one in node.cluster_nodes()]
                print(f"--- {node.port}:", *seen, sep="\n")
            raise

    def is_serving(self) -> bool:
        return all("cluster_state:ok" in node.ask("CLUSTER", "INFO") for node in self.nodes)

    def is_healthy(self, shards: int) -> bool:
        """Whether all running nodes report this many shards with slots and replicas, and no slot is migrating."""
        views = [node.cluster_nodes() for node in self.nodes if node.process.poll() is None]
        if not views or any(not view for view in views):
            return False
        serving = [sorted((node[1], node[4]) for node in view if node[2] == "master" and node[4]) for view in views]
        following = [sum(node[2] == "slave" and node[3] for node in view) for view in views]
        moving = any("[" in slot for view in views for node in view for slot in node[4])
        agree = all(one == serving[0] for one in serving)
        held = [sum(count(slot) for slot in slots) for _, slots in serving[0]]
        is_even = sum(held) == 16384 and max(held) - min(held) <= 1
        return agree and is_even and len(held) == shards and not moving and min(following) >= shards * self.replicas

    def with_role(self, role: str) -> list[tuple[str, Node]]:
        """The live replicas, or the live primaries that own slots, with their ids."""
        seen = self.nodes[0].cluster_nodes()
        busy = [(node[0], node[1]) for node in seen if node[2] == role and node[3] and (node[4] or role == "slave")]
        return [(id, node) for id, port in busy for node in self.nodes if node.port == port]
