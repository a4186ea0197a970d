"""Starts a binary on copies of the files that commit d857451 wrote, and compares what it serves.

python3 check.py BINARY        PORT (20940) is the first of 20 ports. Exit status 0: all is as it was.

solo/     a stopped node with `warm`: snapshot, hot list and marks, with negative entries, a guard and saved rules
three/    three shards without replicas: the third handed its slots over and stopped, and the others stopped later
sites/    two sites: east removed members and shortened a TTL while west was away
"""

import os
import shutil
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path[:0] = [str(HERE.parent), str(HERE.parent / "c93947d")]

from b2b459c.check import COMMON, FIRST, describe, sites
from c93947d.check import Nodes, compare, until, until_serving
from digest import WAIT_MAX, Client

# The keys whose state `CACHE.GET` has to tell: a value, negative entries, and a key that the guard does not know.
PROBES = ["user:1", *(f"user:gone-{number}" for number in range(6)), "user:unknown"]
SLOTS = 16384


def describe_with_states(port: int) -> list[str]:
    ask = Client(port)
    return [*describe(port), *(f"state {key} {ask('CACHE.GET', key)[1]!r}" for key in PROBES)]


def slots_owned(port: int) -> int:
    return sum(last - first + 1 for first, last, owner, *_ in Client(port)("CLUSTER", "SLOTS") if owner[1] == port)


def solo(nodes: Nodes, binary: str, folder: Path, expected: list[str]) -> bool:
    nodes.start(binary, *COMMON, "--port", FIRST, "--dir", folder, "--warm", "yes")
    until_serving(nodes, FIRST)
    return compare("snapshot, hot list and rules", expected, describe_with_states(FIRST))


def three(nodes: Nodes, binary: str, folder: Path, expected: list[str]) -> bool:
    ports = range(FIRST + 4, FIRST + 7)
    forward_ports = range(FIRST + 7, FIRST + 10)
    addresses = " ".join(f"127.0.0.1:{port}@{port + 10}" for port in ports)
    cluster = ("--cluster-nodes", addresses, "--cluster-replicas", 0, "--cluster-hand-over", "yes")
    for number, (port, forward_port) in enumerate(zip(ports, forward_ports), 1):
        listeners = ("--port", port, "--bus-port", port + 10, "--forward-port", forward_port)
        flags = ("--dir", folder / f"node-{number}", "--shutdown-timeout", WAIT_MAX)
        nodes.start(binary, *COMMON, *cluster, *listeners, *flags)
    for port in forward_ports:
        until_serving(nodes, port, is_cluster=True)
    until(nodes, "the third node's share", lambda: slots_owned(ports[2]) >= SLOTS // 3)
    return all(compare(f"cluster, port {port}", expected, describe_with_states(port)) for port in forward_ports)


def main(binary: str) -> None:
    for part in (solo, three, sites):
        with Nodes() as nodes:
            folder = shutil.copytree(HERE / part.__name__, nodes.folder / part.__name__)
            try:
                if not part(nodes, binary, folder, (folder / "digest.txt").read_text().splitlines()):
                    sys.exit("d857451: NOT EQUAL")
            except BaseException:
                nodes.logs()
                raise
    print("d857451: all equal")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(os.path.abspath(sys.argv[1]))
