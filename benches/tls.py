#!/usr/bin/env python3
"""Server CPU time per GET over TLS: Larder compared with Redis, in alternating rounds.

benches/tls.py target/release/larder target/redis8/bin/redis-server [--seconds 60] [--json]

Each server has one core, one worker thread and the same cipher. The redis-benchmark next to that redis-server reads 64-byte values
over 50 connections, one at a time or in pipelines of 16. The CPU time of all threads comes from /proc, and includes the 50
handshakes of a round. The ratio is the median of the rounds' ratios.
"""

import argparse
import contextlib
import json
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path

from servers import CORES, on_core

# isort: split
from children import Children
from larder_cluster import Node, cpu_seconds, free_ports

CONNECTIONS, KEYS, VALUE_BYTES = 50, 10_000, 64
CIPHER = "TLS_AES_256_GCM_SHA384"
# Requests in a round, by the depth of the pipeline.
REQUESTS = {1: 80_000, 16: 800_000}


class Server:
    def __init__(self, stack, command, benchmark):
        children = stack.enter_context(Children())
        self.folder, self.benchmark = children.folder, benchmark
        self.run("openssl", "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost -keyout key -out crt")
        [self.port] = free_ports(1)
        flags = f"""--dir . --port 0 --tls-port {self.port} --tls-cert-file crt --tls-key-file key --tls-auth-clients no
            --tls-protocols TLSv1.3 --tls-ciphersuites {CIPHER}"""
        node = Node(children, *command, *flags.split())
        node.launcher = on_core(CORES[0])
        self.pid = node.start().process.pid
        self.cost("set", 16, 16 * KEYS)

    def run(self, program, words):
        ran = subprocess.run([*on_core(CORES[-1]), program, *words.split()], cwd=self.folder, capture_output=True, text=True, timeout=60)
        if ran.returncode != 0:
            sys.exit(f"{program} failed: {ran.stderr}")

    def cost(self, command, depth, requests):
        """Sends requests, and returns the server's microseconds for each."""
        before = cpu_seconds(self.pid)
        load = f"-c {CONNECTIONS} -r {KEYS} -d {VALUE_BYTES} -t {command} -P {depth} -n {requests}"
        self.run(self.benchmark, f"-h 127.0.0.1 -p {self.port} --tls --cacert crt -q {load}")
        return (cpu_seconds(self.pid) - before) * 1e6 / requests


def compare(larder, redis, depth, seconds):
    costs, until = {larder: [], redis: []}, time.monotonic() + seconds
    order = [larder, redis]
    while not costs[larder] or time.monotonic() < until:
        if sys.stderr.isatty():
            print(f"pipeline {depth:>2}, round {len(costs[larder]) + 1:>2}", end="\r", file=sys.stderr)
        for server in order:
            costs[server].append(server.cost("get", depth, REQUESTS[depth]))
        order.reverse()
    ratios = [ours / theirs for ours, theirs in zip(costs[larder], costs[redis])]
    figures = {"larder_us": statistics.median(costs[larder]), "redis_us": statistics.median(costs[redis])}
    figures |= {"ratio": statistics.median(ratios), "ratio_min": min(ratios), "ratio_max": max(ratios)}
    return {"pipeline": depth, "rounds": len(ratios)} | {name: round(value, 2) for name, value in figures.items()}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("larder", type=os.path.abspath)
    parser.add_argument("redis", type=os.path.abspath)
    parser.add_argument("--seconds", type=float, default=60)
    parser.add_argument("--json", action="store_true")
    args = parser.parse_args()
    benchmark = Path(args.redis).with_name("redis-benchmark")
    for program in args.larder, args.redis, benchmark:
        if not os.access(program, os.X_OK):
            parser.error(f"{program} is not executable")
    with contextlib.ExitStack() as stack:
        servers = [Server(stack, command, benchmark) for command in ([args.larder, "--workers", "1"], [args.redis])]
        rows = [compare(*servers, depth, args.seconds / len(REQUESTS)) for depth in REQUESTS]
    if args.json:
        return print(json.dumps(rows))
    for cells in rows[0].keys(), *(row.values() for row in rows):
        print("".join(f"{cell:>11}" for cell in cells))


main()
