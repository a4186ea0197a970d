"""Clusters of Larder and of Valkey behind one interface, and the faults of their processes and disks."""

import binascii
import errno
import itertools
import json
import os
import signal
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from connection import Address, Connection, ReplyError, wait_until
from network import Network, host_of

SLOTS = 16384
# All ports are free, since the network namespace is private.
FIRST_PORT = 7001
START_SECONDS_MAX = 60
SLOW_DISK_SOURCE = Path(__file__).resolve().parent.parent / "src/cluster/slow_disk.c"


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

    def __init__(self, program: Path, layout: Layout, folder: Path, cleanup: ExitStack) -> None:
        self.program = program
        self.layout = layout
        self.folder = folder
        self.cleanup = cleanup
        self.nodes = range(layout.nodes)
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.killed: set[int] = set()
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("LARDER_")}
        if layout.has_network:
            self.network = cleanup.enter_context(closing(Network(layout.nodes)))
        if layout.has_slow_disks:
            library = folder / "slow_disk.so"
            subprocess.run(["cc", "-shared", "-fPIC", "-o", library, SLOW_DISK_SOURCE], check=True)
            self.environment |= {"LD_PRELOAD": str(library), "LARDER_TEST_SYNC_DELAY": str(folder / "sync-delay")}
        for node in self.nodes:
            self.data(node).mkdir()
            if layout.has_small_disks:
                subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "none", self.data(node)], check=True)
                cleanup.callback(subprocess.check_call, ["umount", "--lazy", self.data(node)])

    @abstractmethod
    def flags(self, node: int) -> dict[str, object]:
        """The flags that only this kind of server needs."""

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
        for node in self.nodes:
            self.start(node)
            self.wait_for(f"node {node} does not answer", node)
        self.form()
        if not wait_until(self.is_healthy, START_SECONDS_MAX):
            raise SetupError(f"the cluster did not form; the log of node 0 ends with:\n{self.log_tail(0)}")

    def wait_for(self, complaint: str, node: int) -> None:
        if not wait_until(lambda: bool(self.call(node, "INFO", "server")), START_SECONDS_MAX):
            raise SetupError(f"{complaint}; its log ends with:\n{self.log_tail(node)}")

    def is_healthy(self) -> bool:
        shards = self.shards()
        if [len(shard.replicas) for shard in shards] != [self.layout.replicas] * self.layout.shards:
            return False
        replicas = [replica for shard in shards for replica in shard.replicas]
        return all(self.info(replica).get("master_link_status") == "up" for replica in replicas) and all(
            "cluster_state:ok" in self.call(node, "CLUSTER", "INFO") and self.shards(node) == shards
            for node in self.nodes
        )

    def start(self, node: int) -> None:
        host, port = self.address(node)
        flags = {"bind": host, "port": port, "dir": self.data(node), "save": "", "protected-mode": "no"}
        words = [word for name, value in (flags | self.flags(node)).items() for word in (f"--{name}", str(value))]
        launcher = self.network.launcher(node) if self.layout.has_network else []
        self.processes[node] = self.spawn([*launcher, str(self.program), *words], f"{node}.log")

    def spawn(self, words: list[str], log_name: str) -> subprocess.Popen[bytes]:
        """Starts a process that ends with the cluster, or with this program if that is killed."""
        with (self.folder / log_name).open("ab") as log:
            process = subprocess.Popen(
                ["setpriv", "--pdeathsig", "KILL", *words],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.folder,
                env=self.environment,
            )
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        return process

    def address(self, node: int) -> Address:
        return host_of(node) if self.layout.has_network else "127.0.0.1", FIRST_PORT + node

    def endpoint(self, node: int) -> str:
        host, port = self.address(node)
        return f"{host}:{port}"

    def data(self, node: int) -> Path:
        return self.folder / f"node-{node}"

    def log_tail(self, node: int) -> str:
        return "\n".join((self.folder / f"{node}.log").read_text(errors="replace").splitlines()[-10:])

    def running(self) -> list[int]:
        return [node for node in self.nodes if self.processes[node].poll() is None]

    def call(self, node: int, *words: object, timeout: float = 5) -> Any:
        with closing(Connection(self.address(node), timeout)) as connection:
            return connection.call(*words)

    def info(self, node: int) -> dict[str, str]:
        return dict(line.split(":", 1) for line in self.call(node, "INFO").splitlines() if ":" in line)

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
                counts[self.processes[node].pid] = int(self.info(node)["sync_full"])
        return counts

    def cpu_seconds(self) -> float:
        """The user and system time of all nodes so far."""
        ticks = 0
        for process in self.processes.values():
            fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(") ")[2].split()
            ticks += int(fields[11]) + int(fields[12])
        return ticks / os.sysconf("SC_CLK_TCK")

    def kill(self, nodes: Iterable[int]) -> None:
        self.killed.update(nodes)
        for node in self.killed:
            self.processes[node].kill()
        for node in self.killed:
            self.processes[node].wait()

    def pause(self, nodes: Iterable[int], seconds: float) -> None:
        processes = [self.processes[node] for node in nodes]
        for process in processes:
            process.send_signal(signal.SIGSTOP)
        time.sleep(seconds)
        for process in processes:
            process.send_signal(signal.SIGCONT)

    def delay_syncs(self, millis: int) -> None:
        with (self.folder / "sync-delay").open("ab") as delay:
            delay.truncate(millis)

    def fill_disks(self) -> None:
        for node in self.nodes:
            with (self.data(node) / "filler").open("wb", buffering=0) as filler:
                try:
                    while True:
                        filler.write(bytes(4096))
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise

    def heal(self) -> None:
        """Ends the faults of links and disks. Killed nodes stay down."""
        if self.layout.has_network:
            self.network.links.clear()
        self.delay_syncs(0)
        for node in self.nodes:
            (self.data(node) / "filler").unlink(missing_ok=True)


class Larder(Cluster):
    name = "Larder"
    VOTERS_MAX = 7

    def flags(self, node: int) -> dict[str, object]:
        flags: dict[str, object] = {
            "cluster-nodes": ",".join(map(self.endpoint, self.nodes)),
            "cluster-replicas": self.layout.replicas,
            "cluster-secret": "of this measurement alone",
            "maxmemory": "1gb",
            "workers": 2,
        }
        if self.layout.has_zones:
            flags["cluster-zone"] = f"zone-{self.layout.zone_of(node)}"
        return flags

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
            return self.spawn([str(self.program), *words], "drain.log")

        for replica in source.replicas:
            drain(replica).wait(START_SECONDS_MAX)
        drain(source.primary)


class Valkey(Cluster):
    name = "Valkey"

    def flags(self, node: int) -> dict[str, object]:
        # The delay of the first resync would only lengthen the start.
        return {"cluster-enabled": "yes", "repl-diskless-sync-delay": 0}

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

        if not wait_until(is_replicating, START_SECONDS_MAX):
            raise SetupError(f"node {replica} does not replicate; its log ends with:\n{self.log_tail(replica)}")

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
