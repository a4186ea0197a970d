#!/usr/bin/env python3
"""Capture on three nodes in front of PostgreSQL: latency, throughput, memory, and a shop's hit ratio.

benches/capture.py target/release/larder [--only latency rows memory shop] [--json]

It needs Linux and PostgreSQL's initdb and postgres, which it starts in a temporary folder, without fsync. It takes
about two and a half minutes. benches/README.md explains each figure.
"""

import argparse
import binascii
import contextlib
import glob
import json
import os
import random
import re
import select
import shutil
import signal
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

from servers import ERRORS, BenchmarkError, progress, wait_until

# isort: split
from children import Children
from connection import Connection, ReplyError, Stream
from larder_cluster import Cluster, free_ports

NODES = 3
NOBODY = 65534
CHANGES_PER_SECOND = 1000
ITEMS, CHANGED_ITEMS, ROWS_PER_COMMIT = 1_000_000, 100_000, 100
PRODUCTS, CATEGORIES = 2000, 50
READS_PER_WRITE, WRITES_PER_SECOND = 19, 50
# The origins of the shop, in the order in which they are read after each write.
METHODS = {
    "capture": "Capture",
    "ttl": "A TTL of 60 s",
    "table": "Invalidation by table",
    "sync": "Capture, and `CACHE.SYNC` after each write",
}
PARTS = ["latency", "rows", "memory", "shop"]

Figures = dict[str, Any]


class Postgres(Stream):
    """Speaks the simple query protocol, so that no driver is needed."""

    def __init__(self, port: int) -> None:
        super().__init__(port)
        login = b"user\0shop\0database\0postgres\0\0"
        self.socket.sendall(struct.pack("!ii", len(login) + 8, 3 << 16) + login)
        self.finish()

    def send(self, sql: str) -> None:
        self.socket.sendall(struct.pack("!ci", b"Q", len(sql) + 5) + sql.encode() + b"\0")

    def finish(self) -> list[str]:
        """Returns the first column of each row; `NULL` is empty. The connection stays usable after an error."""
        values = []
        error = ""
        while True:
            kind, length = struct.unpack("!ci", self.take(5))
            body = self.take(length - 4)
            if kind == b"D":
                [size] = struct.unpack_from("!i", body, 2)
                values.append(body[6 : 6 + size].decode())
            elif kind == b"E":
                error = body.replace(b"\0", b" ").decode()
                # After a fatal error, the server closes the connection.
                if "VFATAL" in error:
                    raise ReplyError(error)
            elif kind == b"Z":
                if error:
                    raise ReplyError(error)
                return values

    def execute(self, sql: str) -> list[str]:
        self.send(sql)
        return self.finish()


class ClusterClient:
    """Sends each read to the node that has its key."""

    def __init__(self, ports: list[int], process_ids: list[int]) -> None:
        self.ports = ports
        self.process_ids = process_ids
        self.nodes = [Connection(port) for port in ports]
        self.owners = [0] * 16384
        for first, last, (_, port, *_), *_ in self.nodes[0].call("CLUSTER SLOTS"):
            self.owners[first : last + 1] = [ports.index(port)] * (last + 1 - first)

    def get(self, keys: Sequence[str]) -> list[Any]:
        owners = [self.owners[binascii.crc_hqx(key.encode(), 0) % 16384] for key in keys]
        for number, node in enumerate(self.nodes):
            node.send([f"GET {key}" for key, owner in zip(keys, owners) if owner == number])
        return [self.nodes[owner].receive() for owner in owners]

    def stats(self, origin: str, field: str) -> list[int]:
        """A field of `INFO origins` on each node."""
        pattern = re.compile(rf"^\w*{origin}:(?:.*,)?{field}=(\d+)", re.MULTILINE)
        found = [pattern.search(node.call("INFO origins")) for node in self.nodes]
        if not all(found):
            raise BenchmarkError(f"INFO origins has no {field} for {origin}")
        return [int(match[1]) for match in found if match]

    def sync(self, origin: str) -> None:
        wait_until("CACHE.SYNC succeeds", lambda: self.nodes[0].call(f"CACHE.SYNC {origin} TIMEOUT 60000"))

    def wait_until_capturing(self, origin: str) -> None:
        wait_until("all nodes capture", lambda: all(self.stats(origin, "capturing")))
        self.sync(origin)


def start_postgres(children: Children) -> int:
    """Returns its port."""
    path = os.pathsep.join([os.environ.get("PATH", ""), *sorted(glob.glob("/usr/lib/postgresql/*/bin"), reverse=True)])
    if not (initdb := shutil.which("initdb", path=path)):
        raise BenchmarkError("initdb is not on the PATH: install PostgreSQL")
    # PostgreSQL refuses to run as root.
    user = NOBODY if os.getuid() == 0 else None
    if user:
        os.chown(children.folder, user, user)
    setup = [initdb, "-D", "data", "-U", "shop", "-A", "trust", "-E", "UTF8", "--no-locale", "-N"]
    subprocess.run(setup, cwd=children.folder, user=user, check=True, stdout=subprocess.DEVNULL)
    [port] = free_ports(1)
    flags = f"-D data -F -h 127.0.0.1 -p {port} -c unix_socket_directories= -c wal_level=logical -c autovacuum=off"
    command = [str(Path(initdb).with_name("postgres")), *flags.split()]
    children.start("postgres", *command, end_signal=signal.SIGQUIT, user=user)
    wait_until("PostgreSQL answers", lambda: Postgres(port))
    return port


@contextlib.contextmanager
def run_cluster(larder: Path, origins: str) -> Iterator[ClusterClient]:
    with Children() as children:
        file = children.folder / "origins.toml"
        file.write_text(origins)
        cluster = Cluster(children, larder, "--workers", 1, "--origins", file, founders=NODES, replicas=0)
        wait_until("the cluster is complete", lambda: cluster.is_serving() and cluster.is_healthy(NODES))
        yield ClusterClient([node.port for node in cluster.nodes], [node.process.pid for node in cluster.nodes])


def origin(name: str, port: int, publication: str | None) -> str:
    """An origin, which captures if it has a publication. The audit is off, so that it repairs nothing."""
    capture = f"capture = true\npublication = '{publication}'\naudit-rate = 0\n" if publication else ""
    return f"[origin.{name}]\nurl = 'postgres://shop@127.0.0.1:{port}/postgres'\ntimeout = '1m'\n{capture}"


def rule(pattern: str, name: str, query: str, fields: str) -> str:
    return f"[[rule]]\npattern = '{pattern}'\norigin = '{name}'\nquery = '{query}'\n{fields}\n"


def read_items(cluster: ClusterClient, ids: range) -> list[int]:
    chunks = (ids[first : first + 1500] for first in range(0, len(ids), 1500))
    return [int(value) for chunk in chunks for value in cluster.get([f"item:{id}" for id in chunk])]


@contextlib.contextmanager
def checking_items(cluster: ClusterClient, ids: range) -> Iterator[None]:
    """Caches these items, and checks afterwards that a sample of them has been raised by one."""
    before = read_items(cluster, ids)
    yield
    if read_items(cluster, ids[::97]) != [cents + 1 for cents in before[::97]]:
        raise BenchmarkError("a changed item is stale")


def measure_latency(cluster: ClusterClient, database: Postgres, seconds: int) -> Figures:
    """From sending an UPDATE until the key's node tells a tracking client. Each update is to another cached key."""
    count = seconds * CHANGES_PER_SECOND
    sent: list[float] = []
    latencies: dict[int, float] = {}
    with checking_items(cluster, range(count)):
        trackers = [Connection(port) for port in cluster.ports]
        for tracker in trackers:
            tracker.call("HELLO 3")
            tracker.call("CLIENT TRACKING ON BCAST PREFIX item:")
        streams: list[Stream] = [database, *trackers]
        start = time.perf_counter()
        unanswered = 0
        while len(latencies) < count or unanswered:
            now = time.perf_counter()
            if now > start + seconds + 30:
                raise BenchmarkError(f"only {len(latencies)} of {count} keys were invalidated")
            due = start + len(sent) / CHANGES_PER_SECOND if len(sent) < count else now + 1
            if now >= due:
                database.send(f"UPDATE items SET cents = cents + 1 WHERE id = {len(sent)}")
                sent.append(now)
                unanswered += 1
                continue
            ready = select.select(streams, [], [], due - now)[0]
            now = time.perf_counter()
            for stream in ready:
                stream.fill()
            while database.buffer:
                database.finish()
                unanswered -= 1
            for tracker in trackers:
                while tracker.buffer:
                    for key in tracker.receive()[1]:
                        id = int(key.removeprefix("item:"))
                        if id >= len(sent):
                            raise BenchmarkError(f"{key} was invalidated before it changed")
                        latencies.setdefault(id, now - sent[id])
        for tracker in trackers:
            tracker.socket.close()
    ordered = sorted(latencies.values())
    return {f"p{rank}_ms": round(ordered[count * rank // 100] * 1000, 1) for rank in (50, 99)}


def measure_rows(cluster: ClusterClient, database: Postgres) -> Figures:
    """The database commits as fast as it can. The time ends when all nodes have applied the last commit."""
    with checking_items(cluster, range(CHANGED_ITEMS)):
        start = time.perf_counter()
        database.execute(
            f"DO $$ BEGIN FOR low IN 0..{CHANGED_ITEMS - 1} BY {ROWS_PER_COMMIT} LOOP "
            f"UPDATE items SET cents = cents + 1 WHERE id BETWEEN low AND low + {ROWS_PER_COMMIT - 1}; "
            "COMMIT; END LOOP; END $$"
        )
        committed = time.perf_counter() - start
        cluster.sync("items")
        applied = time.perf_counter() - start
    return {"per_second": round(CHANGED_ITEMS / applied), "written_per_second": round(CHANGED_ITEMS / committed)}


def measure_memory(cluster: ClusterClient, database: Postgres) -> Figures:
    """The peak of the reader's resident memory, sampled every 5 ms, above that before the update."""
    statm = Path(f"/proc/{cluster.process_ids[cluster.stats('items', 'capture_reader').index(1)]}/statm")
    pages: list[int] = []
    is_over = threading.Event()

    def sample() -> None:
        pages.append(int(statm.read_text().split()[1]))

    def keep_sampling() -> None:
        while not is_over.wait(0.005):
            sample()

    with checking_items(cluster, range(1000)):
        sample()
        threading.Thread(target=keep_sampling, daemon=True).start()
        try:
            database.execute("UPDATE items SET cents = cents + 1")
            start = time.perf_counter()
            cluster.sync("items")
            seconds = time.perf_counter() - start
        finally:
            is_over.set()
    growth = (max(pages) - pages[0]) * os.sysconf("SC_PAGE_SIZE")
    return {"growth_mib": round(growth / 2**20, 1), "seconds": round(seconds, 1)}


def measure_items(options: argparse.Namespace, port: int) -> Figures:
    progress(f"creating {ITEMS:,} rows")
    database = Postgres(port)
    database.execute(
        f"CREATE TABLE items AS SELECT id, 0 AS cents FROM generate_series(0, {ITEMS - 1}) id; "
        "ALTER TABLE items ADD PRIMARY KEY (id); ANALYZE items; CREATE PUBLICATION items FOR TABLE items"
    )
    fields = "bulk = 'SELECT id, cents FROM items WHERE id IN ({id})'\nttl = '1h'"
    item = rule("item:{id:int}", "items", "SELECT cents FROM items WHERE id = {id}", fields)
    with run_cluster(options.larder, origin("items", port, "items") + item) as cluster:
        parts: dict[str, Callable[[], Figures]] = {
            "latency": lambda: measure_latency(cluster, database, options.latency_seconds),
            "rows": lambda: measure_rows(cluster, database),
            "memory": lambda: measure_memory(cluster, database),
        }
        results = {}
        for name, measure in parts.items():
            if name in options.only:
                progress(f"measuring: {name}")
                cluster.wait_until_capturing("items")
                gaps = max(cluster.stats("items", "capture_gaps"))
                results[name] = measure()
                results[name]["gaps"] = max(cluster.stats("items", "capture_gaps")) - gaps
        return results


def shop_origins(port: int) -> str:
    text = ""
    for name in METHODS:
        fields = {"ttl": "ttl = '60s'", "table": "ttl = '1h'\ntags = ['products']"}.get(name, "ttl = '1h'")
        text += origin(name, port, "products" if name in ("capture", "sync") else None)
        text += rule(f"{name}:product:{{id:int}}", name, "SELECT cents, stock FROM products WHERE id = {id}", fields)
        cheapest = "SELECT id, cents FROM products WHERE category = {id} ORDER BY cents, id LIMIT 10"
        text += rule(f"{name}:cheapest:{{id:int}}", name, cheapest, f"{fields}\nas = 'rows'")
    return text


def measure_shop(options: argparse.Namespace, port: int) -> Figures:
    """All methods get the same reads after the same writes. A read is stale if it differs from the committed rows."""
    database = Postgres(port)
    database.execute(
        f"CREATE TABLE products AS SELECT id, id % {CATEGORIES} AS category, id AS cents, 0 AS stock "
        f"FROM generate_series(0, {PRODUCTS - 1}) id; ALTER TABLE products ADD PRIMARY KEY (id), REPLICA IDENTITY FULL; "
        "CREATE INDEX ON products (category); ANALYZE products; CREATE PUBLICATION products FOR TABLE products"
    )
    products = [{"cents": id, "stock": 0} for id in range(PRODUCTS)]
    rng = random.Random(1)

    def choose_read() -> tuple[str, object]:
        """A key, more often a popular one, and its right value."""
        if rng.random() < 0.8:
            id = int(PRODUCTS ** rng.random()) - 1
            return f"product:{id}", products[id]
        category = int(CATEGORIES ** rng.random()) - 1
        cheapest = sorted((products[id]["cents"], id) for id in range(category, PRODUCTS, CATEGORIES))[:10]
        return f"cheapest:{category}", [{"id": id, "cents": cents} for cents, id in cheapest]

    stale = dict.fromkeys(METHODS, 0)
    reads = 0
    with run_cluster(options.larder, shop_origins(port)) as cluster:
        cluster.wait_until_capturing("capture")
        cluster.wait_until_capturing("sync")
        progress(f"measuring for {options.shop_seconds} s: shop")
        start = time.monotonic()
        for step in range(options.shop_seconds * WRITES_PER_SECOND):
            if time.monotonic() > start + options.shop_seconds:
                break
            time.sleep(max(0, start + step / WRITES_PER_SECOND - time.monotonic()))
            id, column = rng.randrange(PRODUCTS), rng.choice(["cents", "stock"])
            products[id][column] = rng.randrange(PRODUCTS)
            keys, values = zip(*(choose_read() for _ in range(READS_PER_WRITE)))
            database.execute(f"UPDATE products SET {column} = {products[id][column]} WHERE id = {id}")
            for name in METHODS:
                if name == "table":
                    cluster.nodes[0].call("CACHE.INVALIDATE products")
                elif name == "sync":
                    cluster.sync(name)
                replies = cluster.get([f"{name}:{key}" for key in keys])
                stale[name] += sum(json.loads(reply) != value for reply, value in zip(replies, values))
            reads += READS_PER_WRITE
        return {
            name: {
                "reads": reads,
                "hit_percent": round(100 - 100 * sum(cluster.stats(name, "loads")) / reads, 1),
                "queries": sum(cluster.stats(name, "requests")),
                "stale_reads": stale[name],
            }
            for name in METHODS
        }


def print_tables(results: Figures) -> None:
    lines = {
        "latency": "| From commit to invalidation, at 1,000 changes a second | p50 {p50_ms} ms, p99 {p99_ms} ms |",
        "rows": "| Changed rows a second | {per_second:,}; the database wrote {written_per_second:,} |",
        "memory": "| An update of a million rows | {growth_mib} MiB more on the reader; applied after {seconds} s |",
    }
    if rows := [
        f"{line.format(**results[name])} {results[name]['gaps']} |" for name, line in lines.items() if name in results
    ]:
        print("| On three nodes | Result | Gaps |", "|---|---|---:|", *rows, "", sep="\n")
    if shop := results.get("shop"):
        print(f"| {shop['ttl']['reads']:,} reads, 5 % writes | Hits | Queries | Stale reads |\n|---|---:|---:|---:|")
        for name, title in METHODS.items():
            print(f"| {title}", "{hit_percent} % | {queries:,} | {stale_reads:,} |".format(**shop[name]), sep=" | ")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("larder", type=lambda text: Path(shutil.which(text) or text).absolute())
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS, help="the parts to measure")
    parser.add_argument("--latency-seconds", type=int, default=10)
    parser.add_argument("--shop-seconds", type=int, default=90, help="should be above the TTL of 60 s")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if not 1 <= options.latency_seconds <= ITEMS // CHANGES_PER_SECOND or options.shop_seconds < 1:
        parser.error(f"times must be at least 1, and --latency-seconds at most {ITEMS // CHANGES_PER_SECOND}")
    if not os.access(options.larder, os.X_OK):
        parser.error(f"{options.larder} is no program: build it with `cargo build --release`")
    results: Figures = {}
    try:
        with Children() as children:
            port = start_postgres(children)
            if set(options.only) != {"shop"}:
                results |= measure_items(options, port)
            if "shop" in options.only:
                results["shop"] = measure_shop(options, port)
    except ERRORS as error:
        sys.exit(f"error: {error}")
    if options.json:
        print(json.dumps(results))
    else:
        print_tables(results)


if __name__ == "__main__":
    main()
