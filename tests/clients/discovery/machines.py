"""Three machines on a network of their own, with Larder or with Redis and its Sentinels, and the faults of one of them."""

import json
import signal
from abc import ABC, abstractmethod
from contextlib import ExitStack, closing
from typing import Self

from children import Children, wait_for
from connection import Connection, ReplyError
from injector import Injector
from larder_cluster import Node, make_founders

NAME = "mymaster"
PORT, FORWARD_PORT, SENTINEL_PORT = 6379, 6380, 26379
TIMEOUT_MS = 3000
END_WITH_PARENT = ["setpriv", "--pdeathsig", "KILL"]


class Machines(ABC):
    def __init__(self, program: str, *flags: object) -> None:
        self.program = program
        self.flags = ["--protected-mode", "no", *flags]

    def __enter__(self) -> Self:
        with ExitStack() as cleanup:
            self.network = cleanup.enter_context(Injector("packets", 3))
            self.children = cleanup.enter_context(Children())
            self.servers = [
                Node(self.children, self.program, *self.flags, name=f"server-{at}", port=PORT) for at in range(3)
            ]
            for server, endpoint in zip(self.servers, self.network.endpoints, strict=True):
                server.host, namespace = endpoint.split("=")
                server.launcher = [*END_WITH_PARENT, "nsenter", f"--net={namespace}"]
            self.start()
            wait_for("the servers are ready", self.is_ready, tolerated=(OSError, ReplyError))
            self.cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *failure: object) -> None:
        self.cleanup.__exit__(*failure)

    @abstractmethod
    def start(self) -> None:
        """Starts all processes, without waiting."""

    @abstractmethod
    def processes(self, machine: int) -> list[str]:
        """The names of a machine's children."""

    @abstractmethod
    def is_in_sync(self) -> bool:
        """Whether both replicas could take over."""

    def ask_sentinel(self, machine: int, *words: str) -> list[str]:
        with closing(Connection(SENTINEL_PORT, 5, self.servers[machine].host)) as connection:
            return connection.call("SENTINEL", *words, NAME)

    def is_ready(self) -> bool:
        return all(len(self.ask_sentinel(machine, "SENTINELS")) == 2 for machine in range(3)) and self.is_in_sync()

    def primary(self, asked: int = 0) -> int:
        host, _ = self.ask_sentinel(asked, "GET-MASTER-ADDR-BY-NAME")
        return [server.host for server in self.servers].index(host)

    def survivor(self, victim: int) -> Node:
        """The primary after a fault."""
        primary = self.primary(asked=(victim + 1) % 3)
        assert primary != victim, "there was no failover"
        return self.servers[primary]

    def sentinel_addresses(self, order: list[int]) -> str:
        return ",".join(f"{self.servers[machine].host}:{SENTINEL_PORT}" for machine in order)

    def fail(self, machine: int, fault: str) -> None:
        """After a cut, clients still reach the machine."""
        if fault == "cut":
            for other in {0, 1, 2} - {machine}:
                self.network.set_links(machine, other, loss_percent=100)
            return
        for name in self.processes(machine):
            self.children.signal(name, {"kill": signal.SIGKILL, "pause": signal.SIGSTOP, "stop": signal.SIGTERM}[fault])


class LarderMachines(Machines):
    def start(self) -> None:
        make_founders(self.servers, replicas=2)
        for server in self.servers:
            server.flags += ["--forward-port", FORWARD_PORT, "--sentinel-port", SENTINEL_PORT, "--workers", 1]
            server.flags += ["--cluster-node-timeout", TIMEOUT_MS, "--maxmemory", "1gb"]
            server.flags += ["--maxmemory-policy", "noeviction"]
            server.run()

    def processes(self, machine: int) -> list[str]:
        return [self.servers[machine].name]

    def is_in_sync(self) -> bool:
        topology = json.loads(self.servers[0].call("CLUSTER", "TOPOLOGY"))
        return [len(shard["in_sync"]) for shard in topology["shards"]] == [3] and len(topology["voters"]) == 3


class RedisMachines(Machines):
    def start(self) -> None:
        primary = self.servers[0]
        for server in self.servers:
            server.flags += ["--repl-diskless-sync-delay", 0]
            if server is not primary:
                server.flags += ["--replicaof", primary.host, PORT]
            server.run()
        # A Sentinel looks for new replicas only every ten seconds.
        wait_for("both replicas are online", lambda: primary.ask("INFO", "replication").count("state=online") == 2)
        for machine, server in enumerate(self.servers):
            config = server.folder / "sentinel.conf"
            config.write_text(
                f"bind {server.host}\nport {SENTINEL_PORT}\nsentinel monitor {NAME} {primary.host} {PORT} 2\n"
                f"sentinel down-after-milliseconds {NAME} {TIMEOUT_MS}\nsentinel failover-timeout {NAME} {TIMEOUT_MS}\n"
            )
            command = [*server.launcher, server.program, config, "--sentinel"]
            self.children.start(f"sentinel-{machine}", *command, end_signal=signal.SIGKILL)

    def processes(self, machine: int) -> list[str]:
        return [self.servers[machine].name, f"sentinel-{machine}"]

    def is_in_sync(self) -> bool:
        replicas = [replica for machine in range(3) for replica in self.ask_sentinel(machine, "REPLICAS")]
        return len(replicas) == 6 and all("ok" in replica and "slave" in replica for replica in replicas)
