#!/usr/bin/env python3
"""Whether the cost of a request depends on data that it does not touch.

    benches/sizes.py target/release/larder target/redis8/bin/redis-server

It measures paths into JSON containers of two sizes, and FLUSHDB with and without keys in other databases.
"""

import argparse
import json
import statistics
import sys
from collections.abc import Sequence
from contextlib import ExitStack

from compression import row, table
from servers import ERRORS, Server, median_ratio, progress

ROUNDS = 11
SIZES = (1000, 100_000)
# Requests of a round. Each load is followed by its opposite, so that the containers keep their sizes.
REQUESTS = 500
JSON_LOADS = {
    "get a member": "JSON.GET d $.map.k{old}",
    "set a member to a value of another length": "JSON.SET d $.map.k{old} {value}",
    "add a member": "JSON.SET d $.map.new{number} 1",
    "delete a member": "JSON.DEL d $.map.new{number}",
    "get `[-1]`": "JSON.GET d $.list[-1]",
    "`ARRAPPEND`": "JSON.ARRAPPEND d $.list 1",
    "`ARRPOP`": "JSON.ARRPOP d $.list",
}
DATABASES = 1020
KEYS = 300


def microseconds(server: Server, commands: Sequence[str]) -> float:
    before = server.cpu_seconds()
    server.call_all(commands)
    return (server.cpu_seconds() - before) * 1e6


def measure_json(stack: ExitStack, larder: str) -> None:
    servers = {size: Server(stack, [larder, "--workers", "1"]) for size in SIZES}
    for size, server in servers.items():
        document = {"map": {f"k{number}": number for number in range(size)}, "list": list(range(size))}
        server.call("JSON.SET", "d", "$", json.dumps(document))
    times: dict[tuple[str, int], list[float]] = {}
    for turn in range(ROUNDS):
        progress(f"JSON: round {turn + 1} of {ROUNDS}")
        for name, load in JSON_LOADS.items():
            for size, server in servers.items():
                commands = [load.format(number=n, old=n * 7919 % size, value=10**turn) for n in range(REQUESTS)]
                times.setdefault((name, size), []).append(microseconds(server, commands) / REQUESTS)
    table("CPU for a request", *(f"{size:,} children" for size in SIZES), "Ratio")
    for name in JSON_LOADS:
        small, large = (times[name, size] for size in SIZES)
        row(name, *(f"{statistics.median(rounds):.1f} µs" for rounds in (small, large)), median_ratio(large, small))


def measure_databases(stack: ExitStack, programs: dict[str, list[str]]) -> None:
    fill = "MSET " + " ".join(f"key:{number} value" for number in range(KEYS))
    servers = {}
    for name, command in programs.items():
        for used in (1, DATABASES):
            server = servers[name, used] = Server(stack, [*command, "--databases", "1024"])
            server.call_all(line for db in range(DATABASES - used, DATABASES) for line in (f"SELECT {db}", fill))
    times: dict[tuple[str, int], list[float]] = {case: [] for case in servers}
    for turn in range(ROUNDS):
        progress(f"databases: round {turn + 1} of {ROUNDS}")
        for case, server in servers.items():
            times[case].append(microseconds(server, ["FLUSHDB", fill] * 50) / 50)
    table("Server", f"Databases with {KEYS} keys", "CPU for `FLUSHDB` and a refill", "Resident memory")
    for case, server in servers.items():
        row(*case, f"{statistics.median(times[case]):.0f} µs", f"{server.resident_bytes() / 2**20:.0f} MiB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("larder")
    parser.add_argument("redis")
    arguments = parser.parse_args()
    try:
        with ExitStack() as stack:
            measure_json(stack, arguments.larder)
            measure_databases(stack, {"Larder": [arguments.larder, "--workers", "1"], "Redis": [arguments.redis]})
    except ERRORS as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
