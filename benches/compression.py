#!/usr/bin/env python3
"""What the compression of cold values gains and costs, with real JSON and HTML, beside Redis.

benches/compression.py target/release/larder target/redis8/bin/redis-server --json DIR --html DIR [--trace FILE ...]

Values are the files of 200 bytes to 20 KB below the folders, without duplicates. A longer JSON file gives its members of that
size. JSON loses its white space. If there are more keys than values, the values repeat, which only helps as far as they fit
into a dictionary of 32 KiB. A trace is a gzip file with a key at the start of each line: a GET, and after a miss a SET.

Larder runs with one worker and its default policy, Redis with allkeys-lfu.
"""

import argparse
import contextlib
import gzip
import itertools
import json
import random
import statistics
import sys
import time
import zlib
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from servers import ERRORS, Server

VALUE_BYTES = range(200, 20_001)
# Reading a corpus ends at this size.
CORPUS_BYTES = 40 << 20
MIB = 1 << 20
# Requests in a pipeline.
DEPTH = 100
PLAIN = ("--compress-values", "no")

Request = Sequence[bytes]


def members(document: object) -> Iterator[bytes]:
    text = json.dumps(document, separators=(",", ":"), ensure_ascii=False).encode(errors="replace")
    if len(text) < VALUE_BYTES.stop:
        yield text
    elif isinstance(document, (dict, list)):
        for member in document.values() if isinstance(document, dict) else document:
            yield from members(member)


def corpus(folders: Sequence[Path], kind: str) -> list[bytes]:
    files = sorted(file for folder in folders for file in folder.rglob(f"*.{kind}") if file.is_file())
    random.Random(1).shuffle(files)
    values: set[bytes] = set()
    size = 0
    for file in files:
        found = []
        if kind == "json":
            with contextlib.suppress(ValueError):
                found = list(members(json.loads(file.read_bytes())))
        elif file.stat().st_size in VALUE_BYTES:
            found = [file.read_bytes()]
        new = {value for value in found if len(value) in VALUE_BYTES} - values
        values |= new
        size += sum(map(len, new))
        if size >= CORPUS_BYTES:
            break
    if size < 4 * MIB:
        sys.exit(f"found {size} bytes of {kind}, and at least 4 MiB are needed: name more folders with --{kind}")
    shuffled = sorted(values)
    random.Random(1).shuffle(shuffled)
    return shuffled


def start(stack: contextlib.ExitStack, command: Sequence[str], limit_mib: int) -> Server:
    return Server(stack, [*command, "--maxmemory", f"{limit_mib}mb"], core=None)


def batches(items: Iterable[Request], size: int) -> Iterator[list[Request]]:
    source = iter(items)
    while batch := list(itertools.islice(source, size)):
        yield batch


def new_keys(values: Sequence[bytes]) -> Iterator[Request]:
    return ((b"SET", b"item:%d" % number, value) for number, value in enumerate(itertools.cycle(values)))


def pace(started: float, sent_bytes: int, mib_per_second: float) -> None:
    time.sleep(max(0.0, started + sent_bytes / MIB / mib_per_second - time.monotonic()))


def keys_held(command: Sequence[str], values: Sequence[bytes], limit_mib: int, rate: float) -> tuple[int, int]:
    """Writes new keys until a quarter of them has been evicted. Returns the number of the others, and their bytes."""
    with contextlib.ExitStack() as stack:
        server = start(stack, command, limit_mib)
        started, sent_bytes = time.monotonic(), 0
        for number, batch in enumerate(batches(new_keys(values), DEPTH), start=1):
            server.pipeline(batch)
            sent_bytes += sum(len(words[2]) for words in batch)
            pace(started, sent_bytes, rate)
            if number % 20 == 0 and int(server.info()["evicted_keys"]) > number * DEPTH / 4:
                break
        reads = ((b"STRLEN", b"item:%d" % key) for key in range(number * DEPTH))
        lens = [reply for batch in batches(reads, 10 * DEPTH) for reply in server.pipeline(batch)]
        return sum(map(bool, lens)), sum(lens)


def hit_percent(command: Sequence[str], keys: Sequence[bytes], values: Sequence[bytes], limit_mib: int) -> float:
    with contextlib.ExitStack() as stack:
        server, misses = start(stack, command, limit_mib), 0
        for at in range(0, len(keys), DEPTH):
            some = keys[at : at + DEPTH]
            loads: dict[bytes, bytes] = {}
            for key, found in zip(some, server.pipeline([(b"GET", key) for key in some], as_bytes=True), strict=True):
                value = values[zlib.crc32(key) % len(values)]
                if found is None:
                    loads[key] = value
                elif found != value:
                    sys.exit(f"{key!r} has a wrong value")
            misses += len(loads)
            server.pipeline([(b"SET", key, value) for key, value in loads.items()])
        return 100 - 100 * misses / len(keys)


def cpu_ratio(one: Sequence[str], other: Sequence[str], limit_mib: int) -> float:
    """The CPU time of two full servers for new keys with random bytes: the median ratio of alternating rounds."""
    generator = random.Random(1)
    values = [generator.randbytes(generator.randrange(200, 2000)) for _ in range(20_000)]
    with contextlib.ExitStack() as stack:
        servers = [(start(stack, command, limit_mib), new_keys(values)) for command in (one, other)]

        def run_round(count: int) -> float:
            before = [server.cpu_seconds() for server, _ in servers]
            for server, requests in servers:
                for batch in batches(itertools.islice(requests, count), 16):
                    server.pipeline(batch)
            return (servers[0][0].cpu_seconds() - before[0]) / (servers[1][0].cpu_seconds() - before[1])

        run_round(limit_mib * 1500)
        return statistics.median(run_round(20_000) for _ in range(15))


def tail_ms(command: Sequence[str], values: Sequence[bytes], limit_mib: int) -> float:
    """The 99.9th percentile of single requests to a full server: a SET of a new key, then a GET of a recent one."""
    with contextlib.ExitStack() as stack:
        server, requests = start(stack, command, limit_mib), new_keys(values)
        count = int(limit_mib * MIB / statistics.mean(map(len, values)))
        for batch in batches(itertools.islice(requests, count), DEPTH):
            server.pipeline(batch)
        times, generator = [], random.Random(1)
        for number, write in enumerate(itertools.islice(requests, 20_000), start=count):
            for request in (write, (b"GET", b"item:%d" % (number - generator.randrange(count)))):
                started = time.perf_counter()
                server.pipeline([request], as_bytes=True)
                times.append(time.perf_counter() - started)
        return statistics.quantiles(times, n=1000)[-1] * 1000


def trace_keys(file: Path, count: int) -> list[bytes]:
    with gzip.open(file) as lines:
        keys = (b"item:" + line.split()[0] for line in lines if line.strip() and not line.startswith(b"#"))
        return list(itertools.islice(keys, count))


def row(*cells: object) -> None:
    print("|", " | ".join(map(str, cells)), "|", flush=True)


def table(*titles: str) -> None:
    print()
    row(*titles)
    print("|---" * len(titles) + "|")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("larder", type=Path)
    parser.add_argument("redis", type=Path)
    parser.add_argument("--json", type=Path, nargs="+", required=True, help="folders with JSON files")
    parser.add_argument("--html", type=Path, nargs="+", required=True, help="folders with HTML files")
    parser.add_argument("--trace", type=Path, nargs="+", default=[])
    parser.add_argument("--requests", type=int, default=250_000, help="the most requests of a trace")
    parser.add_argument("--maxmemory", type=int, default=32, help="in MiB")
    parser.add_argument("--trace-maxmemory", type=int, default=16, help="in MiB")
    parser.add_argument("--rate", type=float, default=25, help="MiB of new values per second while keys are counted")
    parser.add_argument("--before", type=Path, help="an earlier Larder, to compare with instead of compress-values no")
    options = parser.parse_args()
    larder = [str(options.larder.resolve()), "--workers", "1"]
    plain = [str(options.before.resolve()), "--workers", "1"] if options.before else [*larder, *PLAIN]
    redis = [str(options.redis.resolve()), "--maxmemory-policy", "allkeys-lfu"]
    corpora = {"JSON": corpus(options.json, "json"), "HTML": corpus(options.html, "html")}
    limit = options.maxmemory

    table(f"Keys in {limit} MiB", "Different values", "Mean bytes", "Redis", "Larder", "Ratio", "Ratio of bytes")
    for name, values in corpora.items():
        theirs, ours = (keys_held(command, values, limit, options.rate) for command in (redis, larder))
        mean = statistics.mean(map(len, values))
        ratios = (f"{one / other:.2f}" for one, other in zip(ours, theirs, strict=True))
        row(name, f"{len(values):,}", f"{mean:,.0f}", f"{theirs[0]:,}", f"{ours[0]:,}", *ratios)

    if options.trace:
        table(f"Hit ratio in {options.trace_maxmemory} MiB", "Requests", "Redis", "Larder")
    for file in options.trace:
        keys = trace_keys(file, options.requests)
        for name, values in corpora.items():
            percents = (hit_percent(command, keys, values, options.trace_maxmemory) for command in (redis, larder))
            row(f"{file.name.partition('.')[0]}, {name}", f"{len(keys):,}", *(f"{it:.1f} %" for it in percents))

    table("Cost", "Without compression", "With compression")
    row("CPU time for incompressible values", "1.00", f"{cpu_ratio(larder, plain, limit):.2f}")
    rounds = [[tail_ms(command, corpora["JSON"], limit) for command in (plain, larder)] for _ in range(3)]
    row("p99.9 while compressing", *(f"{statistics.median(times):.2f} ms" for times in zip(*rounds, strict=True)))


if __name__ == "__main__":
    try:
        main()
    except ERRORS as error:
        sys.exit(f"error: {error}")
