#!/usr/bin/env python3
"""Read-through beyond a database's capacity: the queries that run at once, and the reads that are still answered.

benches/origin_overload.py target/release/larder [--databases postgres mariadb] [--loads 0.5 1 2 10] [--json]

It needs Linux, PostgreSQL's initdb and postgres, and MariaDB's mariadb-install-db, mariadbd and mariadb. It takes about
two minutes. The exit status is 1 if a goal is missed. benches/README.md explains each figure and the goals.
"""

import argparse
import contextlib
import json
import math
import os
import pwd
import resource
import selectors
import shutil
import signal
import statistics
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from capture import Figures, Postgres, rule, start_postgres
from servers import ERRORS, WAIT_SECONDS, BenchmarkError, Server, progress, wait_until

# isort: split
from children import Children
from connection import Connection, ReplyError
from larder_cluster import find_program, free_ports

CONNECTIONS = 8
DATABASES = {"postgres": "PostgreSQL", "mariadb": "MariaDB"}
# Multiples of the capacity.
LOADS = [0.5, 1, 2, 10]
# The goals: no read fails up to the light load, and a share of the capacity is answered from the overload on.
LIGHT_LOAD, OVERLOAD = 0.5, 2
ANSWERED_PERCENT_MIN = 80
SAMPLE_SECONDS = 0.01
# How long the last replies may take. It is well above an origin's default `timeout`.
DRAIN_SECONDS = 10


class SleepingPostgres:
    """A PostgreSQL, and a query that returns its argument after a sleep."""

    def __init__(self, stack: contextlib.ExitStack, query_seconds: float) -> None:
        children = stack.enter_context(Children())
        port = start_postgres(children)
        self.url = f"postgres://cache@127.0.0.1:{port}/postgres"
        self.query = f"SELECT {{id}} FROM pg_sleep({query_seconds})"
        self.log = children.folder / "postgres.log"
        self.monitor = Postgres(port)
        for sql in ["CREATE ROLE cache LOGIN", "ALTER SYSTEM SET log_connections = on", "SELECT pg_reload_conf()"]:
            self.monitor.execute(sql)
        children.wait_for_line("postgres", '"log_connections" changed')

    def running_queries(self) -> int:
        condition = "usename = 'cache' AND state = 'active' AND query LIKE '%pg_sleep(%'"
        return int(self.monitor.execute(f"SELECT count(*) FROM pg_stat_activity WHERE {condition}")[0])

    def logins(self) -> int:
        return self.log.read_text().count("connection authorized: user=cache")


class SleepingMariaDB:
    """A MariaDB, and a query that returns its argument after a sleep. One `mariadb` process takes all samples."""

    def __init__(self, stack: contextlib.ExitStack, query_seconds: float) -> None:
        children = stack.enter_context(Children())
        [port] = free_ports(1)
        self.url = f"mysql://cache@127.0.0.1:{port}/shop"
        self.query = f"SELECT {{id}} + SLEEP({query_seconds})"
        server = find_program(shutil.which("mariadbd") or "/usr/sbin/mariadbd")
        flags = ["--no-defaults", f"--datadir={children.folder}/data", f"--user={pwd.getpwuid(os.geteuid()).pw_name}"]
        install = [find_program("mariadb-install-db"), *flags]
        subprocess.run(install, check=True, capture_output=True, timeout=WAIT_SECONDS)
        socket = f"--socket={children.folder}/socket"
        flags += [socket, "--bind-address=127.0.0.1", f"--port={port}", "--skip-grant-tables", "--skip-name-resolve"]
        children.start("mariadb", server, *flags, end_signal=signal.SIGKILL)
        children.wait_for_line("mariadb", "ready for connections")
        client = [find_program("mariadb"), "--no-defaults", socket, "--batch", "--unbuffered", "--skip-column-names"]
        self.monitor = stack.enter_context(subprocess.Popen(client, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        stack.callback(self.monitor.kill)
        self.number("CREATE DATABASE shop; SELECT 1")

    def number(self, sql: str) -> int:
        assert self.monitor.stdin and self.monitor.stdout
        self.monitor.stdin.write(f"{sql};\n".encode())
        self.monitor.stdin.flush()
        if not (line := self.monitor.stdout.readline()):
            raise BenchmarkError(f"mariadb has ended at: {sql}")
        return int(line.split()[-1])

    def running_queries(self) -> int:
        condition = "id <> CONNECTION_ID() AND info LIKE '%SLEEP(%'"
        return self.number(f"SELECT COUNT(*) FROM information_schema.processlist WHERE {condition}")

    def logins(self) -> int:
        return self.number("SHOW GLOBAL STATUS LIKE 'Connections'")


Database = SleepingPostgres | SleepingMariaDB


@dataclass
class Read:
    """The times are seconds since the start of the load."""

    due: float
    replied: float
    # The first two words of an error reply, such as `ORIGIN busy`.
    error: str | None


def offer_reads(port: int, rate: float, seconds: float, patience: float) -> list[Read]:
    """Reads new keys in an open loop. Each waiting read has its own connection, and closes it after `patience`."""
    count = max(1, round(rate * seconds))
    reads: list[Read] = []
    idle: list[Connection] = []
    sent = 0
    with contextlib.ExitStack() as stack:
        waiting = stack.enter_context(selectors.DefaultSelector())
        start = time.monotonic()
        while len(reads) < count:
            now = time.monotonic() - start
            if now > seconds + DRAIN_SECONDS:
                raise BenchmarkError(f"{count - len(reads)} of {count} reads got no reply")
            # The selector has them in the order of their requests.
            if oldest := next(iter(waiting.get_map().values()), None):
                connection, id = oldest.data
                if now > id / rate + patience:
                    reads.append(Read(id / rate, now, "gave up"))
                    waiting.unregister(connection)
                    connection.close()
                    continue
            due = sent / rate if sent < count else now + 1
            if now >= due:
                connection = idle.pop() if idle else stack.enter_context(contextlib.closing(Connection(port)))
                connection.send([f"GET item:{sent}"])
                waiting.register(connection, selectors.EVENT_READ, (connection, sent))
                sent += 1
                continue
            for ready, _ in waiting.select(min(due - now, SAMPLE_SECONDS)):
                connection, id = ready.data
                error = None
                try:
                    if (value := connection.receive()) != str(id):
                        raise BenchmarkError(f"item:{id} has the wrong value {value!r}")
                except ReplyError as reply:
                    error = " ".join(str(reply).split()[:2]).rstrip(":")
                reads.append(Read(id / rate, time.monotonic() - start, error))
                waiting.unregister(connection)
                idle.append(connection)
    return reads


def sample_peak(database: Database, is_over: threading.Event) -> int:
    peak = 0
    while not is_over.wait(SAMPLE_SECONDS):
        peak = max(peak, database.running_queries())
    return peak


def median_ms(reads: list[Read]) -> int | None:
    return round(1000 * statistics.median(read.replied - read.due for read in reads)) if reads else None


def measure_load(options: argparse.Namespace, database: Database, load: float) -> Figures:
    capacity = CONNECTIONS / options.query_seconds
    wait_until("the previous node's queries have ended", lambda: database.running_queries() == 0)
    logins_before = database.logins()
    with contextlib.ExitStack() as stack:
        file = stack.enter_context(Children()).folder / "origins.toml"
        origin = f"[origin.slow]\nurl = '{database.url}'\nconnections = {CONNECTIONS}\n"
        file.write_text(origin + rule("item:{id:int}", "slow", database.query, ""))
        node = Server(stack, [str(options.larder), "--workers", "1", "--origins", str(file)], core=None)
        is_over = threading.Event()
        peak = stack.enter_context(ThreadPoolExecutor(1)).submit(sample_peak, database, is_over)
        stack.callback(is_over.set)
        reads = offer_reads(node.port, load * capacity, options.seconds, options.client_timeout)
    answered = [read for read in reads if read.error is None]
    failed = [read for read in reads if read.error is not None]
    if answered and not peak.result():
        raise BenchmarkError("the samples at the database show none of the node's queries")
    # Later answers come from the queue after the load has ended, and would raise the share above 100 %.
    in_time = sum(read.replied <= options.seconds + options.query_seconds for read in answered)
    errors = [str(read.error) for read in failed]
    return {
        "load": load,
        "offered": len(reads),
        "answered": len(answered),
        "failed": len(failed),
        "errors": {error: errors.count(error) for error in sorted(set(errors))},
        "capacity_percent": round(100 * in_time / (capacity * options.seconds), 1),
        "peak_queries": peak.result(),
        "logins": database.logins() - logins_before,
        "answered_ms_p50": median_ms(answered),
        "failed_ms_p50": median_ms(failed),
    }


def measure(options: argparse.Namespace) -> dict[str, list[Figures]]:
    results: dict[str, list[Figures]] = {}
    for name in options.databases:
        with contextlib.ExitStack() as stack:
            start = SleepingPostgres if name == "postgres" else SleepingMariaDB
            database = start(stack, options.query_seconds)
            results[name] = []
            for load in options.loads:
                progress(f"measuring for {options.seconds:g} s: {DATABASES[name]} at {load:g} times its capacity")
                results[name].append(measure_load(options, database, load))
    return results


def missed_goals(results: dict[str, list[Figures]]) -> list[str]:
    missed = []
    for name, runs in results.items():
        for run in runs:
            title = f"{DATABASES[name]} at {run['load']:g} times its capacity"
            if run["peak_queries"] > CONNECTIONS:
                missed.append(f"{title}: {run['peak_queries']} queries ran at once, with connections = {CONNECTIONS}")
            if run["load"] >= OVERLOAD and run["capacity_percent"] < ANSWERED_PERCENT_MIN:
                missed.append(f"{title}: only {run['capacity_percent']} % of the capacity were answered")
            if run["load"] <= LIGHT_LOAD and run["failed"]:
                missed.append(f"{title}: {run['failed']} reads failed")
    return missed


def print_table(results: dict[str, list[Figures]]) -> None:
    print(
        "| Database | Load | Offered | Answered | Share of the capacity | Peak at the database | Logins "
        f"| Answered, p50 | Failed, p50 |\n|---|{'---:|' * 8}"
    )
    row = "{load:g}x | {offered:,} | {answered:,} | {capacity_percent} % | {peak_queries} | {logins:,}"
    for name, runs in results.items():
        for run in runs:
            times = ["-" if ms is None else f"{ms:,} ms" for ms in (run["answered_ms_p50"], run["failed_ms_p50"])]
            print(f"| {DATABASES[name]} | {row.format(**run)} | {' | '.join(times)} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("larder", type=lambda text: Path(shutil.which(text) or text).absolute())
    parser.add_argument("--databases", nargs="+", choices=list(DATABASES), default=list(DATABASES))
    parser.add_argument("--loads", nargs="+", type=float, default=LOADS, help="multiples of the capacity")
    parser.add_argument("--query-seconds", type=float, default=0.5, help="how long each query sleeps")
    parser.add_argument("--seconds", type=float, default=12, help="of each load; should be far above the 3 s timeout")
    parser.add_argument("--client-timeout", type=float, default=math.inf, help="seconds until a client disconnects")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if not 0.1 <= options.query_seconds <= 2.5:
        parser.error("--query-seconds must be from 0.1 to 2.5")
    if not all(0.1 <= load <= 10 for load in options.loads):
        parser.error("--loads must be from 0.1 to 10")
    if not 1 <= options.seconds <= 600:
        parser.error("--seconds must be from 1 to 600")
    if not options.client_timeout > options.query_seconds:
        parser.error("--client-timeout must be above --query-seconds")
    if not os.access(options.larder, os.X_OK):
        parser.error(f"{options.larder} is no program: build it with `cargo build --release`")
    # Each waiting read takes a file descriptor.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    try:
        results = measure(options)
    except ERRORS as error:
        sys.exit(f"error: {error}")
    missed = missed_goals(results)
    if options.json:
        print(json.dumps({**results, "missed_goals": missed}))
    else:
        print_table(results)
    if missed:
        sys.exit("\n".join(f"error: {goal}" for goal in missed))


if __name__ == "__main__":
    main()
