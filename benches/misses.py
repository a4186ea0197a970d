#!/usr/bin/env python3
"""The CPU time of a read-through miss, beside nginx as a proxy for the same HTTP origin.

    benches/misses.py target/release/larder [OTHER_BUILD...]

Callers read keys that nobody has read before, one at a time each. The servers take turns on one core; the callers and the
origin use another.
"""

import argparse
import os
import socket
import sqlite3
import statistics
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path

from compression import row, table
from servers import (
    CORES,
    ERRORS,
    BenchmarkError,
    Server,
    median_ratio,
    on_core,
    progress,
)

# isort: split
from children import Children, wait_for
from larder_cluster import cpu_seconds, find_program, free_ports

ROUNDS = 7
MISSES = 2000
CALLERS = (1, 50)
BODY = "x" * 300


class Nginx:
    """A single process, which ends with the stack."""

    def __init__(self, stack: ExitStack, core: int, location: str, upstream: str = "") -> None:
        children = stack.enter_context(Children())
        folder = children.folder
        self.port = free_ports(1)[0]
        paths = "".join(f"{kind}_temp_path .;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        (folder / "nginx.conf").write_text(
            f"daemon off; master_process off; pid pid; events {{}} http {{ access_log off; keepalive_requests 1000000;"
            f"{paths} {upstream}"
            f"server {{ listen 127.0.0.1:{self.port}; location / {{ {location} }} }} }}"
        )
        command = [*on_core(core), find_program("nginx"), "-p", str(folder), "-c", "nginx.conf", "-e", "stderr"]
        self.pid = children.start("nginx", *command).pid
        wait_for("nginx listens", (folder / "pid").exists)

    def cpu_seconds(self) -> float:
        return cpu_seconds(self.pid)


def microseconds(server: Nginx | Server, request: str, callers: int, first: int) -> float:
    with ExitStack() as stack:
        sockets = [
            stack.enter_context(socket.create_connection(("127.0.0.1", server.port), 10)) for _ in range(callers)
        ]
        before = server.cpu_seconds()
        for start in range(first, first + MISSES, callers):
            for number, caller in enumerate(sockets, start):
                caller.sendall(request.format(number).encode())
            for caller in sockets:
                # A reply this short arrives at once.
                if BODY.encode() not in (reply := caller.recv(4096)):
                    raise BenchmarkError(f"{request!r} has returned {reply!r}")
        return (server.cpu_seconds() - before) / MISSES * 1e6


def write_origins(folder: Path, http_port: int) -> Path:
    with closing(sqlite3.connect(folder / "rows.db")) as database, database:
        database.execute("CREATE TABLE rows (id INTEGER PRIMARY KEY, body TEXT)")
        database.executemany(
            "INSERT INTO rows VALUES (?, ?)", ((number, BODY) for number in range(len(CALLERS) * ROUNDS * MISSES))
        )
    file = folder / "origins.toml"
    file.write_text(
        f"[[rule]]\npattern = 'HTTP:{{id:int}}'\norigin = 'http://127.0.0.1:{http_port}/{{id}}'\nttl = '1h'\n"
        "[[rule]]\npattern = 'SQLite:{id:int}'\norigin = 'sqlite:rows.db'\nttl = '1h'\n"
        "query = 'SELECT * FROM rows WHERE id = {id}'\n"
    )
    return file


def compare(stack: ExitStack, builds: list[str]) -> None:
    origin = Nginx(stack, CORES[-1], f"return 200 {BODY};")
    forward = "proxy_pass http://origin; proxy_http_version 1.1; proxy_set_header Connection '';"
    proxy = Nginx(stack, CORES[0], forward, f"upstream origin {{ server 127.0.0.1:{origin.port}; keepalive 64; }}")
    origins = write_origins(Path(stack.enter_context(tempfile.TemporaryDirectory())), origin.port)
    loads: dict[str, Callable[[int, int], float]] = {
        "nginx": partial(microseconds, proxy, "GET /{} HTTP/1.1\r\nHost: proxy\r\n\r\n")
    }
    for build in builds:
        node = Server(stack, [build, "--workers", "1", "--origins", str(origins)])
        loads |= {
            f"{build}, {kind}": partial(microseconds, node, f"GET {kind}:{{}}\r\n") for kind in ("HTTP", "SQLite")
        }
    os.sched_setaffinity(0, CORES[-1:])
    table("Server", "Callers", "CPU for a miss", "Ratio to nginx")
    for turn, callers in enumerate(CALLERS):
        times: dict[str, list[float]] = {name: [] for name in loads}
        for number in range(ROUNDS):
            progress(f"{callers} at once: round {number + 1} of {ROUNDS}")
            for name, load in loads.items():
                times[name].append(load(callers, (turn * ROUNDS + number) * MISSES))
        for name, rounds in times.items():
            row(name, str(callers), f"{statistics.median(rounds):.0f} µs", median_ratio(rounds, times["nginx"]))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("larder", nargs="+")
    try:
        with ExitStack() as stack:
            compare(stack, parser.parse_args().larder)
    except ERRORS as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
