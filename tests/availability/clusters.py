"""Clusters of Larder and of Valkey behind one interface, and the faults of their processes and disks."""

import binascii
import errno
import itertools
import json
import signal
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from children import Children, wait_for
from connection import ReplyError, wait_until
from injector import Injector
from larder_cluster import Node, cpu_seconds, make_founders

SLOTS = 16384
# All ports are free, since the network namespace is private.
FIRST_PORT = 7001
START_SECONDS_MAX = 60
SLOW_DISK_SOURCE = Path(__file__).resolve().parent.parent / "src/cluster/slow_disk.c"
# Ends a process if this program is killed.
END_WITH_PARENT = ["setpriv", "--pdeathsig", "KILL"]


class SetupError(Exception):
    """A condition could not be set up."""


@dataclass(frozen=True)
class Layout:
    """The shape of a cluster, and the faults that it must allow."""

    shards: int = 3
    replicas: int = 1
    has_zones: bool = False
    has_network: bool = False
    has_slow_disks: bool = False
    has_small_disks: bool = False

    @property
    def nodes(self) -> int:
        return self.shards * (1 + self.replicas)

    def zone_of(self, node: int) -> int:
        """There is a zone for each copy of a shard. The nodes start zone by zone."""
        return node // self.shards


@dataclass(frozen=True)
class Shard:
    primary: int
    replicas: tuple[int, ...]
    # The first range of its slots.
    slots: range

    @property
    def members(self) -> tuple[int, ...]:
        return (self.primary, *self.replicas)

    def key(self, prefix: str) -> str:
        """A key that the shard serves."""
        keys = (f"{prefix}:{number}" for number in itertools.count())
        return next(key for key in keys if slot_of(key) in self.slots)


def slot_of(key: str) -> int:
    return binascii.crc_hqx(key.encode(), 0) % SLOTS


class Cluster(ABC):
    """Server processes, identified by their index. `cleanup` ends them and removes their network and disks."""

    name: str

    def __init__(self, program: Path, layout: Layout, cleanup: ExitStack) -> None:
        self.program = program
        self.layout = layout
        self.children = cleanup.enter_context(Children())
        self.nodes = range(layout.nodes)
        self.servers = [
            Node(self.children, program, "--protected-mode", "no", port=FIRST_PORT + node) for node in self.nodes
        ]
        self.killed: set[int] = set()
        self.sync_delay = self.children.folder / "sync-delay"
        launcher = END_WITH_PARENT
        if layout.has_network:
            self.network = cleanup.enter_context(Injector("packets", layout.nodes))
        if layout.has_slow_disks:
            library = self.children.folder / "slow_disk.so"
            subprocess.run(["cc", "-std=gnu23", "-shared", "-fPIC", "-o", library, SLOW_DISK_SOURCE], check=True)
            launcher = [*launcher, "env", f"LD_PRELOAD={library}", f"SYNC_DELAY_FILE={self.sync_delay}"]
        for node, server in enumerate(self.servers):
            server.bus = server.port + 10000
            server.launcher = launcher
            if layout.has_network:
                server.host, namespace = self.network.endpoints[node].split("=")
                server.launcher = [*launcher, "nsenter", f"--net={namespace}"]
            if layout.has_small_disks:
                subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "none", server.folder], check=True)
                cleanup.callback(subprocess.check_call, ["umount", "--lazy", server.folder])

    @abstractmethod
    def configure(self) -> None:
        """Adds the flags that only this kind of server needs."""

    @abstractmethod
    def form(self) -> None:
        """Makes the running nodes a cluster."""

    @abstractmethod
    def leader(self) -> int:
        """The leader of the control plane, or any node if there is no such role."""

    @abstractmethod
    def voters(self) -> list[int]:
        """The nodes that vote in the control plane, or all if there is no such role."""

    @abstractmethod
    def change_rule(self, node: int, prefix: str) -> None:
        """Asks for a change of the shared state that moves no data, if there is one."""

    @abstractmethod
    def start_move(self, key: str, source: Shard, target: Shard) -> None:
        """Starts to move at least the key's slot away from its shard, if possible to the target."""

    def start_all(self) -> None:
        self.configure()
        for server in self.servers:
            server.run()
            wait_for(f"node {server.name} answers", partial(server.ask, "INFO", "server"))
        self.form()
        wait_for("the cluster forms", self.is_healthy, tolerated=(OSError, ReplyError))

    def is_healthy(self) -> bool:
        shards = self.shards()
        if [len(shard.replicas) for shard in shards] != [self.layout.replicas] * self.layout.shards:
            return False
        replicas = [replica for shard in shards for replica in shard.replicas]
        return all(self.info(replica).get("master_link_status") == "up" for replica in replicas) and all(
            "cluster_state:ok" in self.call(node, "CLUSTER", "INFO") and self.shards(node) == shards
            for node in self.nodes
        )

    def address(self, node: int) -> tuple[str, int]:
        return self.servers[node].host, self.servers[node].port

    def endpoint(self, node: int) -> str:
        host, port = self.address(node)
        return f"{host}:{port}"

    def running(self) -> list[int]:
        return [node for node in self.nodes if self.servers[node].process.poll() is None]

    def call(self, node: int, *words: object, timeout: float = 5) -> Any:
        return self.servers[node].call(*words, timeout=timeout)

    def info(self, node: int) -> dict[str, str]:
        with closing(self.servers[node].connect()) as connection:
            return connection.info()

    def shards(self, node: int = 0) -> list[Shard]:
        """The shards as a node reports them, in the order of their slots."""
        shards: dict[int, Shard] = {}
        for first, last, *members in sorted(self.call(node, "CLUSTER", "SLOTS"), key=lambda row: row[0]):
            primary, *replicas = (member[1] - FIRST_PORT for member in members)
            shards.setdefault(primary, Shard(primary, tuple(sorted(replicas)), range(first, last + 1)))
        return list(shards.values())

    def full_resyncs(self) -> dict[int, int]:
        """The full resyncs that each process has served, by process id. Nodes that do not answer are left out."""
        counts = {}
        for node in self.running():
            with suppress(OSError, ReplyError):
                counts[self.servers[node].process.pid] = int(self.info(node)["sync_full"])
        return counts

    def cpu_seconds(self) -> float:
        """The user and system time of all nodes so far."""
        return sum(cpu_seconds(server.process.pid) for server in self.servers)

    def kill(self, nodes: Iterable[int]) -> None:
        self.killed.update(nodes)
        for node in self.killed:
            self.servers[node].process.kill()
        for node in self.killed:
            self.servers[node].process.wait()

    def pause(self, nodes: Iterable[int], seconds: float) -> None:
        processes = [self.servers[node].process for node in nodes]
        for process in processes:
            process.send_signal(signal.SIGSTOP)
        time.sleep(seconds)
        for process in processes:
            process.send_signal(signal.SIGCONT)

    def delay_syncs(self, millis: int) -> None:
        with self.sync_delay.open("ab") as delay:
            delay.truncate(millis)

    def fill_disks(self) -> None:
        for node in self.nodes:
            with (self.servers[node].folder / "filler").open("wb", buffering=0) as filler:
                try:
                    while True:
                        filler.write(bytes(4096))
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise

    def heal(self) -> None:
        """Ends the faults of links and disks. Killed nodes stay down."""
        if self.layout.has_network:
            self.network.set_links()
        self.delay_syncs(0)
        for node in self.nodes:
            (self.servers[node].folder / "filler").unlink(missing_ok=True)


class Larder(Cluster):
    name = "Larder"
    VOTERS_MAX = 7

    def configure(self) -> None:
        make_founders(self.servers, self.layout.replicas)
        for node, server in enumerate(self.servers):
            server.flags += ["--maxmemory", "1gb", "--workers", 2]
            if self.layout.has_zones:
                server.flags += ["--cluster-zone", f"zone-{self.layout.zone_of(node)}"]

    def form(self) -> None:
        """The nodes found the cluster by themselves."""

    def topology(self) -> Any:
        return json.loads(self.call(0, "CLUSTER", "TOPOLOGY"))

    def is_healthy(self) -> bool:
        topology = self.topology()
        is_in_sync = all(len(shard["in_sync"]) > self.layout.replicas for shard in topology["shards"])
        return bool(topology["leader"]) and not topology["moves"] and is_in_sync and super().is_healthy()

    def leader(self) -> int:
        topology = self.topology()
        return next(int(node["port"]) - FIRST_PORT for node in topology["nodes"] if node["id"] == topology["leader"])

    def voters(self) -> list[int]:
        topology = self.topology()
        nodes = sorted(topology["nodes"], key=lambda node: node["number"])
        # Versions that do not report their voters prefer the lowest numbers.
        voters = [node for node in nodes if node["id"] in topology.get("voters", [])] or nodes[: self.VOTERS_MAX]
        return [node["port"] - FIRST_PORT for node in voters]

    def change_rule(self, node: int, prefix: str) -> None:
        self.call(node, "CACHE.RULE", "SET", prefix, "lease", "on", timeout=1)

    def start_move(self, key: str, source: Shard, target: Shard) -> None:
        # Slots move when their shard is drained. A primary that still has a replica would only hand over to it.
        def drain(node: int) -> subprocess.Popen[bytes]:
            words = ["cluster", "drain", self.endpoint(node), "--at", self.endpoint(target.primary)]
            return self.children.start("drain", *END_WITH_PARENT, self.program, *words)

        for replica in source.replicas:
            drain(replica).wait(START_SECONDS_MAX)
        drain(source.primary)


class Valkey(Cluster):
    name = "Valkey"

    def configure(self) -> None:
        for server in self.servers:
            # The delay of the first resync would only lengthen the start.
            server.flags += ["--cluster-enabled", "yes", "--repl-diskless-sync-delay", 0]

    def form(self) -> None:
        count = self.layout.shards
        # Each shard has a member in each zone, and the zones take turns in holding the primary.
        members = [list(self.nodes[shard::count]) for shard in range(count)]
        primaries = [nodes.pop(shard % len(nodes)) for shard, nodes in enumerate(members)]
        for shard, primary in enumerate(primaries):
            self.call(primary, "CLUSTER", "ADDSLOTSRANGE", SLOTS * shard // count, SLOTS * (shard + 1) // count - 1)
            self.call(primary, "CLUSTER", "SET-CONFIG-EPOCH", shard + 1)
        for one, other in itertools.combinations(self.nodes, 2):
            self.call(one, "CLUSTER", "MEET", *self.address(other))
        for primary, replicas in zip(primaries, members, strict=True):
            for replica in replicas:
                self.replicate(replica, primary)
            # `CLUSTER SLOTS` omits replicas whose offset is still 0.
            self.call(primary, "FLUSHALL")

    def replicate(self, replica: int, primary: int) -> None:
        primary_id = self.call(primary, "CLUSTER", "MYID")

        def is_replicating() -> bool:
            self.call(replica, "CLUSTER", "REPLICATE", primary_id)
            return wait_until(lambda: self.info(replica).get("master_link_status") == "up", START_SECONDS_MAX)

        wait_for(f"node {replica} replicates", is_replicating, tolerated=(OSError, ReplyError))

    def leader(self) -> int:
        return 0

    def voters(self) -> list[int]:
        return list(self.nodes)

    def change_rule(self, node: int, prefix: str) -> None:
        """Valkey has no rules."""

    def start_move(self, key: str, source: Shard, target: Shard) -> None:
        slot = slot_of(key)
        target_id = self.call(target.primary, "CLUSTER", "MYID")
        self.call(source.primary, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target_id)
