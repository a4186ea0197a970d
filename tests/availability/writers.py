"""Cluster clients that append to a list at a steady pace, and record what they get."""

import itertools
import threading
import time
from collections import Counter
from dataclasses import dataclass
from typing import Any

from clusters import FIRST_PORT, Cluster, Shard
from connection import Connection, ReplyError, wait_until

# Seconds from the start of one write to the start of the next.
PACE = 0.02
REDIRECTS_MAX = 5


class ClusterClient:
    """A client for one key. It follows redirects, and turns to the next node after any other failure."""

    def __init__(self, cluster: Cluster, node: int, timeout: float) -> None:
        self.cluster = cluster
        self.node = node
        self.timeout = timeout
        self.connection: Connection | None = None

    def call(self, *words: object) -> Any:
        is_asking = False
        for _ in range(REDIRECTS_MAX):
            try:
                connection = self.connect()
                if is_asking:
                    connection.call("ASKING")
                return connection.call(*words)
            except (OSError, ReplyError) as error:
                self.close()
                if not str(error).startswith(("MOVED ", "ASK ")):
                    self.node = (self.node + 1) % len(self.cluster.nodes)
                    raise
                is_asking = str(error).startswith("ASK ")
                self.node = int(str(error).rpartition(":")[2]) - FIRST_PORT
        raise ReplyError("MOVED too often")

    def connect(self) -> Connection:
        if self.connection is None:
            self.connection = self.cluster.servers[self.node].connect(self.timeout)
        return self.connection

    def close(self) -> None:
        if self.connection is not None:
            self.connection.close()
            self.connection = None


@dataclass(frozen=True)
class Acknowledgement:
    element: int
    time: float
    node: int


class Writer(threading.Thread):
    """Appends numbers to a list on one shard, from `start` until `is_stopped` is set."""

    def __init__(self, cluster: Cluster, shard: Shard, timeout: float) -> None:
        super().__init__(daemon=True)
        self.shard = shard
        self.key = shard.key("list")
        self.client = ClusterClient(cluster, shard.primary, timeout)
        self.is_stopped = False
        self.acknowledgements: list[Acknowledgement] = []
        self.errors: Counter[str] = Counter()
        self.failed_seconds = 0.0
        self.lost_writes: int | None = None
        # Stays false if an exception ends the thread.
        self.has_finished = False
        self.begin = self.end = time.monotonic()

    def run(self) -> None:
        elements = itertools.count()
        while not self.is_stopped:
            begin = time.monotonic()
            is_acknowledged = self.append(next(elements))
            time.sleep(max(0, begin + PACE - time.monotonic()))
            self.end = time.monotonic()
            if not is_acknowledged:
                self.failed_seconds += self.end - begin
        self.has_finished = True

    def append(self, element: int) -> bool:
        try:
            self.client.call("RPUSH", self.key, element)
        except (OSError, ReplyError) as error:
            self.errors[str(error).split()[0] if isinstance(error, ReplyError) else type(error).__name__] += 1
            return False
        self.acknowledgements.append(Acknowledgement(element, time.monotonic(), self.client.node))
        return True

    def has_written_since(self, moment: float) -> bool:
        return bool(self.acknowledgements) and self.acknowledgements[-1].time > moment

    def failed_share(self) -> float:
        return self.failed_seconds / (self.end - self.begin)

    def longest_gap(self) -> float:
        times = [self.begin, *(acknowledgement.time for acknowledgement in self.acknowledgements), self.end]
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def failovers(self) -> int:
        """How often another member of the shard took over the writes."""
        nodes = [self.shard.primary, *(acknowledgement.node for acknowledgement in self.acknowledgements)]
        members = self.shard.members
        return sum(old != new and old in members and new in members for old, new in itertools.pairwise(nodes))

    def count_lost_writes(self, seconds: float) -> None:
        """Counts the acknowledged elements that the list lacks, if it can be read within this time."""
        missing = {str(acknowledgement.element) for acknowledgement in self.acknowledgements}

        def read() -> bool:
            missing.difference_update(self.client.call("LRANGE", self.key, 0, -1))
            return True

        if wait_until(read, seconds):
            self.lost_writes = len(missing)
