#!/usr/bin/env python3
"""What two active sites cost: latency, the time until a write is visible, CPU time, memory, and faults.

benches/sites.py target/release/larder [--only latency visibility cpu memory partition logout restart harm]

Each site is one node with one worker. The measured node has the first core. The other node, the proxy between them
and the load share the last core. The exit status is 1 if a check of the data fails.
"""

import argparse
import os
import random
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Sequence
from contextlib import ExitStack

from compression import MIB, row, table
from servers import (
    CORES,
    ERRORS,
    BenchmarkError,
    Server,
    median_ratio,
    progress,
    wait_until,
)
from site_faults import measure_harm, measure_restart
from site_logouts import measure_logout
from site_pair import (
    PREFIX,
    ROUND_TRIP_MS,
    SESSIONS,
    TTL_SECONDS,
    VALUE_BYTES,
    Sites,
    link_of,
    p50_and_p99,
    paced,
    read_sessions,
    session_key,
    set_session,
    site_bytes,
    wait_for_marker,
)

LATENCY_REQUESTS_PER_SECOND = 1000
VISIBILITY_WRITES_PER_SECOND = 20_000
# One of this many writes is looked up in the other site. A prime avoids keeping step with timers.
SAMPLE_EVERY = 101
CPU_KEYS = 50_000
# Requests in a round, by the depth of the pipeline.
CPU_REQUESTS = {1: 48_000, 16: 240_000}
PARTITION_OPERATIONS_PER_SECOND = 1000
OPERATION_PERCENTS = {"login": 10, "update": 30, "touch": 50, "logout": 10}
# Writes in different sites that are closer than this may be ordered either way.
CONCURRENT_SECONDS = 0.01


def measure_latency(stack: ExitStack, larder: list[str], options: argparse.Namespace) -> None:
    nodes = {"Without sites": Server(stack, larder), "`sites replicate`": Sites(stack, larder, is_distant=True).east}
    times = defaultdict(list)
    # The nodes take turns for half a second each, so that the link's work does not delay the node without sites.
    for _ in range(options.seconds):
        for name, node in nodes.items():
            for numbers in paced(LATENCY_REQUESTS_PER_SECOND, 0.5):
                for number in numbers:
                    command = f"GET {session_key(number - 1)}" if number % 2 else set_session(number)
                    started = time.perf_counter()
                    node.call(command)
                    times[name, command[:3]].append(time.perf_counter() - started)
    table("Local latency", "GET p50", "GET p99", "SET p50", "SET p99")
    for name in nodes:
        row(name, *(f"{it * 1e6:.0f} µs" for command in ("GET", "SET") for it in p50_and_p99(times[name, command])))


def measure_visibility(stack: ExitStack, larder: list[str], options: argparse.Namespace) -> None:
    sites = Sites(stack, larder, is_distant=True)
    sent_at: dict[str, float] = {}
    delays = []

    def poll() -> bool:
        keys = list(sent_at)
        for key, exists in zip(keys, sites.west.call_all(f"EXISTS {key}" for key in keys), strict=True):
            if exists:
                delays.append(time.monotonic() - sent_at.pop(key))
        return not sent_at

    # The load continues for a second after the last sample.
    sampled = range(0, VISIBILITY_WRITES_PER_SECOND * options.seconds, SAMPLE_EVERY)
    started = time.monotonic()
    for numbers in paced(VISIBILITY_WRITES_PER_SECOND, options.seconds + 1):
        sent_at.update((session_key(number), time.monotonic()) for number in numbers if number in sampled)
        sites.east.call_all(map(set_session, numbers))
        poll()
    rate = numbers.stop / (time.monotonic() - started)
    wait_until("all samples arrive", poll)
    wait_until("all writes arrive", lambda: sites.west.call("DBSIZE") == sites.east.call("DBSIZE"))
    table("Visible in the other site", "Writes per second", "Samples", "p50", "p99", "Maximum")
    figures = (f"{it * 1000:.1f} ms" for it in (*p50_and_p99(delays), max(delays)))
    row(f"Round trip of {ROUND_TRIP_MS} ms", f"{rate:,.0f}", f"{len(delays):,}", *figures)


def cpu_round(writer: Server, receiver: Server, depth: int) -> dict[Server, float]:
    """The microseconds of both nodes per SET, until the receiver has them all."""
    before = {node: node.cpu_seconds() for node in (writer, receiver)}
    words = ["SET", f"{PREFIX}__rand_int__", "__rand_int__".ljust(VALUE_BYTES, "x"), "EX", str(TTL_SECONDS)]
    writer.load(words, CPU_KEYS, depth, CPU_REQUESTS[depth])
    wait_for_marker(writer, receiver)
    costs = {node: (node.cpu_seconds() - seconds) * 1e6 / CPU_REQUESTS[depth] for node, seconds in before.items()}
    if read_sessions(receiver, CPU_KEYS) != read_sessions(writer, CPU_KEYS):
        raise BenchmarkError("some writes have not arrived")
    return costs


def measure_cpu(stack: ExitStack, larder: list[str], options: argparse.Namespace) -> None:
    east, west = Sites(stack, larder, is_distant=False).nodes
    primary = Server(stack, larder)
    replica = Server(stack, larder, core=CORES[-1])
    replica.call(f"REPLICAOF 127.0.0.1 {primary.port}")
    pairs = [(primary, replica), (east, west)]
    for writer, receiver in pairs:
        writer.call_all(map(set_session, range(CPU_KEYS)))
        wait_for_marker(writer, receiver)
    table("CPU time per SET", "Primary", "Writing site", "Ratio", "Replica", "Receiving site", "Changes sent per SET")
    for depth, requests in CPU_REQUESTS.items():
        costs = defaultdict(list)
        sent_before = int(link_of(east)["sent"])
        for _ in range(options.rounds):
            for writer, receiver in pairs:
                for node, cost in cpu_round(writer, receiver, depth).items():
                    costs[node].append(cost)
            pairs.reverse()
        sent = (int(link_of(east)["sent"]) - sent_before) / (requests * options.rounds)
        medians = [f"{statistics.median(costs[node]):.2f} µs" for node in (primary, east, replica, west)]
        row(
            f"Pipeline of {depth}", *medians[:2], median_ratio(costs[east], costs[primary]), *medians[2:], f"{sent:.2f}"
        )


def measure_memory(stack: ExitStack, larder: list[str], _: argparse.Namespace) -> None:
    table("Bytes per key", "Without sites", "Writing site", "Receiving site", "Added in the writing site")
    for name, expiry in {"No TTL": "", "TTL": f"EX {TTL_SECONDS}"}.items():
        sites = Sites(stack, larder, is_distant=False)
        nodes = [Server(stack, larder), *sites.nodes]
        readings = []
        # The first half pays for buffers. Lengths vary, so that alignment neither hides nor inflates the difference.
        for numbers in range(SESSIONS), range(SESSIONS, 2 * SESSIONS):
            for node in nodes[:2]:
                node.call_all(f"SET {session_key(it)} {'x' * (VALUE_BYTES - 32 + it % 65)} {expiry}" for it in numbers)
            wait_for_marker(*sites.nodes)
            sites.wait_until_idle()
            readings.append([(node.used_bytes(), node.resident_bytes()) for node in nodes])
        if any(node.call("DBSIZE") < 2 * SESSIONS for node in nodes):
            raise BenchmarkError("some keys are missing")
        for index, measure in enumerate(["`used_memory`", "resident"]):
            sizes = [(after[index] - before[index]) / SESSIONS for before, after in zip(*readings, strict=True)]
            row(f"{name}, {measure}", *(f"{size:.1f}" for size in sizes), f"{sizes[1] - sizes[0]:.1f}")
        stack.close()


class Visitors:
    """The load during a partition. Each site uses the sessions that it holds, unaware of the other's logouts."""

    def __init__(self, nodes: Sequence[Server]) -> None:
        self.random = random.Random(1)
        self.count = SESSIONS
        self.held = {node: list(range(SESSIONS)) for node in nodes}
        self.updated_at: dict[int, float] = {}
        self.logged_out_at: dict[int, float] = {}

    def visit(self, node: Server, operations: int) -> None:
        held = self.held[node]
        commands = []
        updated = []
        for operation in self.random.choices(list(OPERATION_PERCENTS), list(OPERATION_PERCENTS.values()), k=operations):
            index = self.random.randrange(len(held))
            number = held[index]
            if operation == "login":
                commands.append(f"{set_session(self.count)} NX")
                held.append(self.count)
                self.count += 1
            elif operation == "update":
                commands.append(set_session(number, str(self.random.random())))
                updated.append(number)
            elif operation == "touch":
                commands.append(f"EXPIRE {session_key(number)} {TTL_SECONDS}")
            else:
                commands.append(f"DEL {session_key(number)}")
                self.logged_out_at[number] = time.monotonic()
                held[index] = held[-1]
                held.pop()
        node.call_all(commands)
        self.updated_at.update(dict.fromkeys(updated, time.monotonic()))

    def check(self, east: Server, west: Server) -> None:
        values = list(zip(read_sessions(east, self.count), read_sessions(west, self.count), strict=True))
        logouts = self.logged_out_at
        rewritten = {it for it in logouts if self.updated_at.get(it, 0) > logouts[it] - CONCURRENT_SECONDS}
        ended = logouts.keys() - rewritten
        live = [pair for number, pair in enumerate(values) if number not in logouts]
        differing = sum(all(pair) and pair[0] != pair[1] for pair in values)
        returned = sum(any(values[number]) for number in ended)
        table("Sessions after the partition", "Count", "Out of")
        for name, count, total in [
            ("With different values", differing, len(values)),
            ("Logged out, and back", returned, len(ended)),
            ("Logged out, and back by a later `SET`", sum(any(values[it]) for it in rewritten), len(rewritten)),
            ("Live, but missing in one site", sum(pair.count(None) == 1 for pair in live), len(live)),
            ("Live, but missing in both", live.count((None, None)), len(live)),
        ]:
            row(name, f"{count:,}", f"{total:,}")
        if differing or returned:
            raise BenchmarkError("the sites differ, or a deleted key has returned")


def measure_partition(stack: ExitStack, larder: list[str], options: argparse.Namespace) -> None:
    sites = Sites(stack, [*larder, "--site-memory", options.site_memory], is_distant=True)
    nodes = sites.nodes
    for first, node in enumerate(nodes):
        node.call_all(map(set_session, range(first, SESSIONS, 2)))
    wait_until("both sites have all sessions", lambda: all(node.call("DBSIZE") > SESSIONS for node in nodes))
    sites.wait_until_idle()
    resident = {node: node.resident_bytes() for node in nodes}

    def print_memory(when: str) -> None:
        row(f"`site_memory_bytes` {when}", *(f"{site_bytes(node) / MIB:.1f} MiB" for node in nodes))
        row(f"Resident growth {when}", *(f"{(it.resident_bytes() - resident[it]) / MIB:.1f} MiB" for it in nodes))

    visitors = Visitors(nodes)
    sites.set_partitioned(True)
    for numbers in paced(PARTITION_OPERATIONS_PER_SECOND, options.partition_seconds, tick_seconds=0.02):
        for node in nodes:
            visitors.visit(node, len(numbers))
    wait_until("the links are down", lambda: all(link_of(node)["state"] == "down" for node in nodes))
    table(f"Partition of {options.partition_seconds} s", "East", "West")
    print_memory("before healing")
    healed_at = time.monotonic()
    sites.set_partitioned(False)
    sites.wait_until_idle()
    row("Time until both have converged", *[f"{time.monotonic() - healed_at:.1f} s"] * 2)
    print_memory("after healing")
    for field in "site_tombstones_forgotten", "site_keys_dropped":
        row(f"`{field}`", *(f"{int(node.info('sites')[field]):,}" for node in nodes))
    # Changes that are still under way must not arrive during the check.
    sites.set_partitioned(True)
    visitors.check(*nodes)


PARTS = {
    "latency": measure_latency,
    "visibility": measure_visibility,
    "cpu": measure_cpu,
    "memory": measure_memory,
    "partition": measure_partition,
    "logout": measure_logout,
    "restart": measure_restart,
    "harm": measure_harm,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("larder")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=list(PARTS), help="the parts to measure")
    parser.add_argument("--seconds", type=int, default=20, help="of latency and of visibility")
    parser.add_argument("--rounds", type=int, default=9, help="of cpu")
    parser.add_argument("--partition-seconds", type=int, default=600)
    parser.add_argument("--site-memory", default="0", help="that setting during the partition")
    options = parser.parse_args()
    if min(options.seconds, options.rounds, options.partition_seconds) < 1:
        parser.error("times and rounds must be at least 1")
    os.sched_setaffinity(0, {CORES[-1]})
    try:
        larder = [options.larder, "--workers", "1", "--maxmemory", "1gb"]
        for part in options.only:
            progress(f"measuring: {part}")
            with ExitStack() as stack:
                PARTS[part](stack, larder, options)
    except ERRORS as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
