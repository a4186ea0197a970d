"""faces.py BIN REDIS CLIENT [TARGET...]: runs a Java or Go client with its defaults on both faces of a cluster.

The targets `redis` and `redis-cluster` are the controls. On each target, one client process lives through all steps:
a failover, restarts, a join and a drain. It gets `standalone` or `cluster` and a port as arguments. After each step it
reads the step's name from its standard input, runs its checks, and prints `ok` or the failures on one line.

`tests/clients/run faces` builds the clients into target/clients (or $CLIENTS_DIR).
"""

import argparse
import itertools
import os
import select
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from children import Children
from larder_cluster import Cluster, Node, free_ports

BUILT = Path(os.environ.get("CLIENTS_DIR", Path(__file__).resolve().parents[2] / "target/clients"))
CLIENTS = ["redisson", "jedis", "lettuce", "spring", "go-redis", "rueidis"]
TARGETS = ["redis", "redis-cluster", "port", "forward-port", "forward-port-replica", "forward-port-grow"]
LARDER_FLAGS = ["--workers", 1, "--cross-slot", "refuse"]
SLOTS = 16384
# The time limit for a round of checks, in seconds.
ROUND_LIMIT = 120


def restart(node: Node) -> None:
    """Keeps the setting that Spring makes at its start, as CONFIG REWRITE would."""
    events = keyspace_events(node)
    node.stop()
    node.flags += events
    node.start()


def slots_of(primary: Node) -> list[int]:
    ranges = [entry for entry in primary.call("CLUSTER", "SLOTS") if entry[2][1] == primary.port]
    return [slot for first, last, *_ in ranges for slot in range(first, last + 1)]


def keyspace_events(node: Node) -> list[object]:
    return ["--notify-keyspace-events", node.call("CONFIG", "GET", "notify-keyspace-events")[1]]


class OneRedis:
    mode = "standalone"

    def __init__(self, children: Children, redis: str) -> None:
        self.node = Node(children, redis, "--save", "3600 1").start()
        self.port = self.node.port

    def steps(self) -> Iterator[str]:
        restart(self.node)
        yield "restart of its node"


class Shards:
    """The steps of a cluster. The client knows only the address of the node `entry`."""

    cluster: Cluster
    entry: Node

    def steps(self) -> Iterator[str]:
        self.fail_over(self.other_primary())
        yield "failover"
        self.restart(self.other_primary())
        yield "restart of another node"
        self.restart(self.entry)
        yield "restart of its node"
        self.join()
        self.settle(4)
        yield "join"
        self.drain(self.other_primary())
        self.settle(3)
        yield "drain"

    def settle(self, shards: int) -> None:
        self.cluster.wait_until(f"{shards} shards", lambda: self.cluster.is_healthy(shards))
        self.cluster.wait_until("all nodes serve", self.cluster.is_serving)
        self.cluster.wait_until("replicas are in sync", self.is_in_sync)

    def is_in_sync(self) -> bool:
        replies = [node.ask("INFO", "replication") for node in self.cluster.nodes]
        return sum("master_link_status:up" in reply for reply in replies) >= len(self.cluster.with_role("slave"))

    def primaries(self) -> list[Node]:
        return [node for _, node in self.cluster.with_role("master")]

    def replica_of(self, primary: Node) -> Node:
        id = primary.call("CLUSTER", "MYID")
        ports = [seen[1] for seen in primary.cluster_nodes() if seen[5] == id]
        return next(node for node in self.cluster.nodes if node.port in ports)

    def other_primary(self) -> Node:
        """The oldest primary outside of the entry node's shard."""
        others = [node for node in self.primaries() if self.entry not in (node, self.replica_of(node))]
        return min(others, key=self.cluster.nodes.index)

    def fail_over(self, primary: Node) -> None:
        replica = self.replica_of(primary)
        replica.call("CLUSTER", "FAILOVER")
        self.cluster.wait_until("the replica is promoted", lambda: replica in self.primaries())
        self.settle(3)

    def restart(self, node: Node) -> None:
        restart(node)
        self.settle(3)

    def join(self) -> None:
        raise NotImplementedError

    def drain(self, primary: Node) -> None:
        raise NotImplementedError


class RedisCluster(Shards):
    mode = "cluster"

    def __init__(self, children: Children, redis: str) -> None:
        self.cluster = Cluster(children, redis, founders=0)
        nodes = [self.start_node() for _ in range(6)]
        create = ["create", *(f"{node.host}:{node.port}" for node in nodes), "--cluster-replicas", 1, "--cluster-yes"]
        children.start("redis-cli", Path(nodes[0].program).with_name("redis-cli"), "--cluster", *create)
        children.wait_for_end("redis-cli")
        self.settle(3)
        self.entry = self.primaries()[0]
        self.port = self.entry.port

    def start_node(self, *flags: object) -> Node:
        node = Node(self.cluster.children, self.cluster.binary, "--cluster-enabled", "yes", *flags)
        node.flags += ["--cluster-port", node.bus, "--repl-diskless-sync-delay", 0]
        # CLUSTER SLOTS omits replicas whose offset is 0, and nodes learn each other's offsets from heartbeats.
        node.flags += ["--repl-ping-replica-period", 1, "--cluster-node-timeout", 4000]
        self.cluster.nodes.append(node.start())
        return node

    def is_in_sync(self) -> bool:
        slots = [entry for node in self.cluster.nodes for entry in node.call("CLUSTER", "SLOTS")]
        return super().is_in_sync() and all(len(entry) >= 4 for entry in slots)

    def restart(self, node: Node) -> None:
        """A Redis primary does not hand over when it stops."""
        if node in self.primaries():
            self.fail_over(node)
        super().restart(node)

    def join(self) -> None:
        primary, replica = (self.start_node(*keyspace_events(self.entry)) for _ in range(2))
        for node in (primary, replica):
            node.call("CLUSTER", "MEET", self.entry.host, self.entry.port, self.entry.bus)
        id = primary.call("CLUSTER", "MYID")
        self.cluster.wait_until("a new replica", lambda: replica.ask("CLUSTER", "REPLICATE", id) == "OK")
        self.cluster.wait_until("all know the new nodes", lambda: self.cluster.is_healthy(3) and self.have_met())
        for source in self.primaries():
            self.move(slots_of(source)[SLOTS // 4 :], primary)

    def have_met(self) -> bool:
        return all(sum(seen[2] == "slave" for seen in node.cluster_nodes()) == 4 for node in self.cluster.nodes)

    def drain(self, primary: Node) -> None:
        slots = slots_of(primary)
        for index, target in enumerate([node for node in self.primaries() if node is not primary]):
            self.move(slots[index * len(slots) // 3 : (index + 1) * len(slots) // 3], target)

    def move(self, slots: list[int], target: Node) -> None:
        """Moves slots of one primary atomically, which is much faster than redis-cli's way."""
        members = set(slots)
        firsts = [slot for slot in slots if slot - 1 not in members]
        lasts = [slot for slot in slots if slot + 1 not in members]
        target.call("CLUSTER", "MIGRATION", "IMPORT", *itertools.chain(*zip(firsts, lasts)))
        self.cluster.wait_until("the slots have moved", lambda: members <= set(slots_of(target)))


class Larder(Shards):
    def __init__(self, children: Children, binary: str, target: str) -> None:
        self.grows = target == "forward-port-grow"
        shards = 1 if self.grows else 3
        ports = free_ports(2 * shards)
        self.cluster = Cluster(children, binary, *LARDER_FLAGS, founders=len(ports), forward_ports=ports)
        self.settle(shards)
        primary = self.primaries()[0]
        self.entry = self.replica_of(primary) if target == "forward-port-replica" else primary
        self.mode = "cluster" if target == "port" else "standalone"
        self.port = self.entry.port if target == "port" else ports[self.cluster.nodes.index(self.entry)]

    def steps(self) -> Iterator[str]:
        if self.grows:
            self.join()
            self.settle(2)
            yield "join"
        else:
            yield from super().steps()

    def join(self) -> None:
        for port in free_ports(2):
            self.cluster.join(*LARDER_FLAGS, "--forward-port", port)

    def drain(self, primary: Node) -> None:
        for node in (primary, self.replica_of(primary)):
            self.entry.call("CLUSTER", "CHANGE", "leave", node.call("CLUSTER", "MYID"))


def client_command(client: str) -> list[str]:
    if client in ("go-redis", "rueidis"):
        return [str(BUILT / "go/faces"), client]
    return java_command(f"{client.capitalize()}Checks")


def java_command(main_class: str) -> list[str]:
    classpath = f"{BUILT}/java/classes:{(BUILT / 'java/classpath').read_text()}"
    options = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m"]
    return ["java", *options, "-cp", classpath, f"faces.{main_class}"]


def run_round(client: subprocess.Popen[str], step: str) -> str:
    assert client.stdin and client.stdout
    print(step, file=client.stdin, flush=True)
    assert select.select([client.stdout], [], [], ROUND_LIMIT)[0], f"the checks hang after: {step}"
    result: str = client.stdout.readline().strip()
    assert result, f"the client has exited after: {step}"
    return result


def run_target(arguments: argparse.Namespace, target: str) -> None:
    began = time.monotonic()
    failed = []
    with Children() as children, open(children.folder / "client.log", "w") as log:
        servers: OneRedis | RedisCluster | Larder
        if target == "redis":
            servers = OneRedis(children, arguments.redis)
        elif target == "redis-cluster":
            servers = RedisCluster(children, arguments.redis)
        else:
            servers = Larder(children, arguments.bin, target)
        command = [*client_command(arguments.client), servers.mode, str(servers.port)]
        pipe = subprocess.PIPE
        with subprocess.Popen(command, cwd=children.folder, stdin=pipe, stdout=pipe, stderr=log, text=True) as client:
            try:
                for step in itertools.chain(["start"], servers.steps(), ["end"]):
                    result = run_round(client, step)
                    print(f"{target}, {time.monotonic() - began:.0f} s, {step}: {result}", flush=True)
                    if result != "ok":
                        failed.append(step)
            finally:
                client.kill()
        assert not failed, f"checks failed after: {', '.join(failed)}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bin")
    parser.add_argument("redis", help="redis-server, with redis-cli beside it")
    parser.add_argument("client", choices=CLIENTS)
    parser.add_argument("targets", nargs="*", metavar="target", help=f"all by default: {', '.join(TARGETS)}")
    arguments = parser.parse_args()
    if unknown := set(arguments.targets) - set(TARGETS):
        parser.error(f"unknown targets: {', '.join(unknown)}")
    failures = []
    for target in arguments.targets or TARGETS:
        try:
            run_target(arguments, target)
        except AssertionError as error:
            failures.append(f"{arguments.client} on {target}: {error}")
    sys.exit("\n".join(failures) or None)


if __name__ == "__main__":
    main()
