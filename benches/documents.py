#!/usr/bin/env python3
"""Memory per JSON document, and server CPU time of JSON.GET and JSON.SET: Larder compared with RedisJSON.

benches/documents.py target/release/larder target/redis8/bin/redis-server --module /path/to/librejson.so

The documents are generated orders. They share their member names, and most values differ. Each server has one core and
one worker, and Larder does not compress. Rounds alternate between the servers, and the ratio is the median of the rounds'
ratios. Memory is measured after the documents are stored, and again after each has been edited.
"""

import argparse
import json
import os
import random
import statistics
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack

from compression import PLAIN, row, table
from servers import (
    CONNECTIONS,
    ERRORS,
    BenchmarkError,
    Server,
    key_name,
    median_ratio,
    progress,
)

PREFIX = "order:"
# The number of documents, by their approximate size in bytes.
COUNTS = {200: 100_000, 2000: 10_000, 50_000: 400}
# The CPU time that a server spends on a round.
ROUND_SECONDS = 0.25
ITEM_BYTES = 80

Row = list[str]


def order(number: int, items: int) -> str:
    generator = random.Random(number)
    document = {
        "id": number,
        "status": generator.choice(["open", "paid", "shipped"]),
        "customer": {"name": generator.randbytes(6).hex(), "email": f"{generator.randbytes(10).hex()}@example.com"},
        "items": [
            {
                "sku": generator.randbytes(6).hex(),
                "price": generator.randrange(100, 10_000) / 100,
                "quantity": generator.randrange(1, 10),
                "colour": generator.choice(["red", "green", "blue"]),
                "gift": generator.random() < 0.1,
            }
            for _ in range(items)
        ],
    }
    return json.dumps(document, separators=(",", ":"))


def measure_memory(servers: Sequence[Server], documents: dict[str, str], path: str) -> Iterator[Row]:
    empty = {server: (server.used_bytes(), server.resident_bytes()) for server in servers}
    steps = {
        "stored": [f"JSON.SET {key} $ '{text}'" for key, text in documents.items()],
        "edited": [f"JSON.SET {key} {path} '\"{number:012x}\"'" for number, key in enumerate(documents)],
    }
    for name, commands in steps.items():
        for server in servers:
            # Single commands keep the buffers of the connection out of the figures.
            if any(server.call(command) != "OK" for command in commands) or server.call("DBSIZE") != len(documents):
                raise BenchmarkError(f"some documents were not {name}")
        cells = [name]
        for index, measure in enumerate([Server.used_bytes, Server.resident_bytes]):
            ours, theirs = ((measure(server) - empty[server][index]) / len(documents) for server in servers)
            cells += [f"{ours:,.0f}", f"{theirs:,.0f}", f"{ours / theirs:.2f}"]
        yield cells
    for key in list(documents)[:: len(documents) // 20]:
        if json.loads(servers[0].call(f"JSON.GET {key}")) != json.loads(servers[1].call(f"JSON.GET {key}")):
            raise BenchmarkError(f"the servers differ in {key}")


def measure_cpu(servers: Sequence[Server], words: Sequence[str], keys: int, options: argparse.Namespace) -> Row:
    def seconds_per_request(server: Server, pipelines: int) -> float:
        requests: int = max(pipelines, CONNECTIONS) * options.pipeline
        before = server.cpu_seconds()
        server.load(words, keys, options.pipeline, requests)
        return (server.cpu_seconds() - before) / requests

    # A short first round warms up, and sizes the others.
    turns = [(it, int(ROUND_SECONDS / seconds_per_request(it, 4 * CONNECTIONS) / options.pipeline)) for it in servers]
    costs: dict[Server, list[float]] = {server: [] for server in servers}
    for _ in range(options.rounds):
        for server, pipelines in turns:
            costs[server].append(seconds_per_request(server, pipelines))
        turns.reverse()
    return [*(f"{statistics.median(it) * 1e6:.2f} µs" for it in costs.values()), median_ratio(*costs.values())]


def compare(commands: Sequence[Sequence[str]], options: argparse.Namespace) -> None:
    memory_rows = []
    cpu_rows = []
    for size, count in COUNTS.items():
        progress(f"measuring documents of {size:,} bytes")
        items = size // ITEM_BYTES - 1
        documents = {key_name(PREFIX, number): order(number, items) for number in range(count)}
        label = f"{statistics.mean(map(len, documents.values())):,.0f} bytes"
        path = f"$.items[{items // 2}].sku"
        with ExitStack() as stack:
            servers = [Server(stack, command) for command in commands]
            memory_rows += [[label, *cells] for cells in measure_memory(servers, documents, path)]
            for name, *args in ("JSON.GET", "$"), ("JSON.GET", path), ("JSON.SET", path, '"__rand_int__"'):
                cells = measure_cpu(servers, [name, f"{PREFIX}__rand_int__", *args], count, options)
                cpu_rows.append([label, f"`{name} {args[0]}`", *cells])
    table("Document", "State", "`used_memory`: Larder", "Reference", "Ratio", "Resident: Larder", "Reference", "Ratio")
    for cells in memory_rows:
        row(*cells)
    table("Document", f"CPU time in pipelines of {options.pipeline}", "Larder", "Reference", "Ratio")
    for cells in cpu_rows:
        row(*cells)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("larder")
    parser.add_argument("reference", help="a server that takes the flags of redis-server")
    parser.add_argument("--module", type=os.path.abspath, help="the JSON module that the reference loads")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--pipeline", type=int, default=16)
    options = parser.parse_args()
    if min(options.rounds, options.pipeline) < 1:
        parser.error("--rounds and --pipeline must be at least 1")
    try:
        larder = [options.larder, "--workers", "1", *PLAIN]
        reference = [options.reference, *(["--loadmodule", options.module] if options.module else [])]
        compare([larder, reference], options)
    except ERRORS as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
