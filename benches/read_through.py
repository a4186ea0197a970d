#!/usr/bin/env python3
"""Read-through compared with cache-aside in the application: requests per second, latency, and queries that reach the database.

benches/read_through.py target/release/larder [--seconds 10] [--json]

Larder needs the feature `sql`, and redis-server must be installed. Callers read products of an SQLite shop, popular ones more
often, starting with an empty cache. A query sums up the sales of a product. Both sides have the same number of connections
to the database. In the application, a caller that misses queries the database and sets the key.
"""

import argparse
import asyncio
import concurrent.futures
import json
import pathlib
import random
import re
import sqlite3
import sys
import tempfile
import threading
import time
from contextlib import ExitStack

from servers import Server

PRODUCTS, SALES, CONNECTIONS = 1000, 2000, 8
QUERY = "SELECT count(*) AS sold, sum(cents) AS cents FROM sales WHERE product = {id}"


def create_shop(folder, ttl_ms):
    database = sqlite3.connect(folder / "shop.db")
    database.execute("CREATE TABLE sales (product INT, sale INT, cents INT, PRIMARY KEY (product, sale)) WITHOUT ROWID")
    database.executemany("INSERT INTO sales VALUES (?, ?, ?)", ((id, sale, id) for id in range(PRODUCTS) for sale in range(SALES)))
    database.commit()
    database.close()
    (folder / "origins.toml").write_text(
        f"[[rule]]\npattern = 'product:{{id:int}}'\norigin = 'sqlite:shop.db'\nquery = '{QUERY}'\n"
        f"ttl = '{ttl_ms}ms'\nconnections = {CONNECTIONS}\n"
    )


async def call(connection, *words):
    reader, writer = connection
    writer.write(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words))
    line = await reader.readuntil(b"\r\n")
    if line.startswith(b"-"):
        raise RuntimeError(line.decode())
    if line.startswith(b"$") and line != b"$-1\r\n":
        return (await reader.readexactly(int(line[1:]) + 2))[:-2]
    return None


async def measure(port, folder, options, reads_through):
    pool, local = concurrent.futures.ThreadPoolExecutor(CONNECTIONS), threading.local()
    latencies, queries = [], 0

    def query(id):
        if not hasattr(local, "database"):
            local.database = sqlite3.connect(folder / "shop.db")
        return b'{"sold":%d,"cents":%d}' % local.database.execute(QUERY.format(id="?"), (id,)).fetchone()

    async def caller(connection, rng):
        nonlocal queries
        while (sent := time.perf_counter()) < start + options.seconds:
            id = int(PRODUCTS ** rng.random()) - 1
            value = await call(connection, b"GET", b"product:%d" % id)
            if value is None and not reads_through:
                queries += 1
                value = await asyncio.get_running_loop().run_in_executor(pool, query, id)
                await call(connection, b"SET", b"product:%d" % id, value, b"PX", b"%d" % options.ttl_ms)
            assert value == b'{"sold":%d,"cents":%d}' % (SALES, SALES * id), value
            latencies.append(time.perf_counter() - sent)

    connections = [await asyncio.open_connection("127.0.0.1", port) for _ in range(options.callers)]
    start = time.perf_counter()
    await asyncio.gather(*(caller(connection, random.Random(seed)) for seed, connection in enumerate(connections)))
    rate = len(latencies) / (time.perf_counter() - start)
    if reads_through:
        queries = int(re.search(rb"requests=(\d+)", await call(connections[0], b"INFO", b"origins"))[1])
    p99 = sorted(latencies)[len(latencies) * 99 // 100]
    return {"requests_per_second": round(rate), "p99_ms": round(p99 * 1000, 1), "queries": queries}


def run(command, folder, options):
    with ExitStack() as stack:
        return asyncio.run(measure(Server(stack, command, core=None).port, folder, options, "--origins" in command))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("larder")
    parser.add_argument("--seconds", type=int, default=10)
    parser.add_argument("--callers", type=int, default=200)
    parser.add_argument("--ttl-ms", type=int, default=1000)
    parser.add_argument("--json", action="store_true")
    options, results = parser.parse_args(), {}
    if min(options.seconds, options.callers, options.ttl_ms) < 1:
        parser.error("all numbers must be at least 1")
    with tempfile.TemporaryDirectory() as folder:
        folder = pathlib.Path(folder)
        create_shop(folder, options.ttl_ms)
        larder = [options.larder, "--workers", "1", "--origins", folder / "origins.toml"]
        for name, command in [("Larder, read-through", larder), ("redis-server and the application", ["redis-server"])]:
            if sys.stderr.isatty():
                print(f"measuring for {options.seconds} s: {name}", file=sys.stderr)
            results[name] = run(command, folder, options)
    if options.json:
        return print(json.dumps(results))
    print("| | Requests per second | p99 | Queries |\n|---|---:|---:|---:|")
    for name, result in results.items():
        print(f"| {name} | {result['requests_per_second']} | {result['p99_ms']} ms | {result['queries']} |")


if __name__ == "__main__":
    main()
