#!/usr/bin/env python3
"""How much of `maxmemory` holds data while a primary evicts under mixed types, scripts and short connections.

    benches/usable_memory.py target/release/larder [OTHER_BUILD...]

Each build gets the same requests in turn, on a node of its own for each limit. Each node has two workers and a replica.
"""

import argparse
import random
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field

from compression import row, table
from servers import ERRORS, Server, progress, wait_until

# isort: split
from connection import Connection, Request, encode

MIB = 1 << 20
KEYS_OF_TYPE = 200_000
WRITES_IN_BATCH = 100
# Every so many batches, this many connections open at once and close again.
WAVE_BATCHES, WAVE_CONNECTIONS = 50, 100
JOB = (
    "local job = cjson.decode(ARGV[1]) redis.call('HSET', KEYS[1], 'data', cjson.encode(job), 'n', job.n) "
    "return redis.call('HLEN', KEYS[1])"
)


class Mix:
    """Seeded requests, with values that do not compress."""

    def __init__(self) -> None:
        self.random = random.Random(1)
        self.noise = self.random.randbytes(MIB)

    def size(self, median: int, most: int) -> int:
        return min(most, 1 + int(median * self.random.lognormvariate(0, 1.3)))

    def value(self, median: int, most: int = 4000) -> bytes:
        size = self.size(median, most)
        start = self.random.randrange(MIB - size)
        return self.noise[start : start + size]

    def write(self) -> Iterator[Request]:
        kind = self.random.choice(["string", "string", "hash", "list", "set", "zset", "stream", "json", "job", "log"])
        key = f"{kind}:{self.random.randrange(KEYS_OF_TYPE)}"
        elements = range(self.size(8, 600))
        if kind == "string":
            yield ["SET", key, self.value(600, 400_000)]
        elif kind == "hash":
            yield ["HSET", key, *(word for n in elements for word in (f"field{n}", self.value(30)))]
        elif kind == "list":
            yield ["RPUSH", key, *(self.value(40) for _ in elements)]
        elif kind == "set":
            yield ["SADD", key, *(self.value(12, 100) for _ in elements)]
        elif kind == "zset":
            yield ["ZADD", key, *(word for n in elements for word in (n, self.value(12, 100)))]
        elif kind == "stream":
            yield ["XADD", key, "MAXLEN", "~", 200, "*", "event", self.value(100)]
        elif kind == "json":
            yield ["JSON.SET", key, "$", f'{{"tags":{list(elements)},"text":"{self.value(50).hex()}"}}']
        elif kind == "job":
            # Some applications put values into the text of a script.
            text = f"{JOB} -- {key}" if self.random.random() < 0.05 else JOB
            yield ["EVAL", text, 1, key, f'{{"n":7,"text":"{self.value(100).hex()}"}}']
        else:
            yield ["APPEND", key, self.value(200)]
        if self.random.random() < 0.3:
            yield ["EXPIRE", key, self.random.randrange(1, 600)]
        yield ["TOUCH", f"{kind}:{int(KEYS_OF_TYPE * self.random.random() ** 4)}"]

    def batch(self) -> tuple[bytes, int]:
        """A pipeline, and the number of its requests."""
        requests = [request for _ in range(WRITES_IN_BATCH) for request in self.write()]
        return b"".join(map(encode, requests)), len(requests)


@dataclass
class Trial:
    """A node, and its memory once a second since it began to evict."""

    build: str
    limit_mib: int
    node: Server
    writers: list[Connection]
    used: list[float] = field(default_factory=list)
    resident: list[float] = field(default_factory=list)
    keys: int = 0

    def write(self, number: int, pipeline: bytes, count: int) -> None:
        writer = self.writers[number % len(self.writers)]
        writer.socket.sendall(pipeline)
        for _ in range(count):
            writer.receive(as_bytes=True)

    def wave(self, number: int) -> None:
        connections = [Connection(self.node.port) for _ in range(WAVE_CONNECTIONS)]
        for index, connection in enumerate(connections):
            connection.send([["MGET", *(f"string:{(number + index + n) % KEYS_OF_TYPE}" for n in range(20))]])
        for connection in connections:
            connection.receive(as_bytes=True)
            connection.close()

    def sample(self) -> None:
        info = self.node.info("memory", "stats")
        if info["evicted_keys"] != "0":
            self.used.append(int(info["used_memory"]) / MIB)
            self.resident.append(self.node.resident_bytes() / MIB)
            self.keys = self.node.call("DBSIZE")


def start(stack: ExitStack, build: str, limit_mib: int) -> Trial:
    limits = ["--maxmemory", f"{limit_mib}mb", "--maxmemory-policy", "allkeys-larder"]
    node = Server(stack, [build, "--workers", "2", *limits], core=None)
    Server(stack, [build, "--workers", "1", "--replicaof", "127.0.0.1", str(node.port)], core=None)
    wait_until("the replica is online", lambda: "state=online" in node.info("replication").get("slave0", ""))
    return Trial(build, limit_mib, node, [Connection(node.port) for _ in range(4)])


def run(trials: list[Trial], seconds: int) -> None:
    mix = Mix()
    began = time.monotonic()
    number = 0
    for second in range(1, seconds + 1):
        while time.monotonic() < began + second:
            number += 1
            pipeline, count = mix.batch()
            for trial in trials:
                trial.write(number, pipeline, count)
                if number % WAVE_BATCHES == 0:
                    trial.wave(number)
        for trial in trials:
            trial.sample()
        if second % 30 == 0:
            shown = ", ".join(f"{trial.used[-1]:.0f} of {trial.limit_mib}" for trial in trials if trial.used)
            progress(f"{second} of {seconds} s: {shown} MiB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("larder", nargs="+")
    parser.add_argument("--seconds", type=int, default=900)
    parser.add_argument("--limits", type=int, nargs="+", default=[128, 64], metavar="MIB")
    options = parser.parse_args()
    try:
        with ExitStack() as stack:
            trials = [start(stack, build, limit) for limit in options.limits for build in options.larder]
            run(trials, options.seconds)
    except ERRORS as error:
        sys.exit(f"error: {error}")
    if not all(trial.used for trial in trials):
        sys.exit("error: a node has not begun to evict; raise --seconds")
    table("Build", "Limit, MiB", "`used_memory`: lowest", "at the end", "Resident: highest", "at the end", "Keys")
    for trial in trials:
        figures = (min(trial.used), trial.used[-1], max(trial.resident), trial.resident[-1])
        row(trial.build, str(trial.limit_mib), *(f"{mib:.1f}" for mib in figures), str(trial.keys))


if __name__ == "__main__":
    main()
