"""Starts a binary on copies of the files that commit b2b459c wrote, and compares what it serves.

python3 check.py BINARY        PORT (20940) is the first of 20 ports. Exit status 0: all is as it was.

solo/     append-only files of a killed node: JSON documents, database 40, an origins file with capture
four/     append-only files of a killed cluster of two shards with replicas
sites/    two sites that stopped at different times; east has a later write and a later deletion
"""

import os
import shutil
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path[:0] = [str(HERE.parent), str(HERE.parent / "c93947d")]

from c93947d.check import Nodes, compare, until, until_serving
from digest import WAIT_MAX, Client, show, value

FIRST = int(os.environ.get("PORT", "20940"))
COMMON = ("--bind", "127.0.0.1", "--workers", 1, "--maxmemory", "256mb", "--forward-timeout", WAIT_MAX * 1000)
APPEND_ONLY = ("--save", "", "--appendonly", "yes", "--appendfsync", "always")


def describe(port, databases=(0,)):
    """One line for each key. May raise `TypeError` if a key is deleted meanwhile."""
    ask, lines = Client(port), []
    for database in databases:
        ask("SELECT", database)
        for key in sorted(ask("KEYS", "*")):
            kind = ask("TYPE", key)
            content = ask("JSON.GET", key) if kind == b"ReJSON-RL" else value(ask, key, kind)
            metadata = f"expires={ask('PEXPIRETIME', key)} tags={sorted(ask('CACHE.TAGS', key))}"
            lines.append(f"{database} {key!r} {kind.decode()} {metadata} {show(content)}")
    return lines


def solo(nodes, binary, folder, expected):
    origins = folder / "origins.toml"
    # A slow machine could reach the default timeout.
    origins.write_text(origins.read_text().replace("[origin.shop]", f'[origin.shop]\ntimeout = "{WAIT_MAX}s"'))
    flags = ("--port", FIRST, "--dir", folder, "--databases", 64, "--origins", origins)
    nodes.start(binary, *COMMON, *APPEND_ONLY, *flags)
    until_serving(nodes, FIRST)
    lines = [*describe(FIRST, (0, 40)), f"read-through {Client(FIRST)('GET', 'price:1')!r}"]
    return compare("append-only files", expected, lines)


def start_four(nodes, binary, folder):
    ports = range(FIRST + 4, FIRST + 8)
    addresses = " ".join(f"127.0.0.1:{port}@{port + 10}" for port in ports)
    cluster = ("--cluster-nodes", addresses, "--cluster-replicas", 1, "--routing", "forward")
    for number, port in enumerate(ports, 1):
        flags = ("--dir", folder / f"node-{number}", "--port", port, "--bus-port", port + 10)
        nodes.start(binary, *COMMON, *APPEND_ONLY, *cluster, *flags)
    for port in ports:
        until_serving(nodes, port, is_cluster=True)
    return ports


def four(nodes, binary, folder, expected):
    ports = start_four(nodes, binary, folder)
    return all(compare(f"cluster, port {port}", expected, describe(port, (0, 3))) for port in ports)


def sites(nodes, binary, folder, expected, rule="session: sites replicate"):
    east, west = FIRST + 1, FIRST + 2
    for name, port, peer in (("east", east, f"west 127.0.0.1:{west}"), ("west", west, f"east 127.0.0.1:{east}")):
        site = ("--site", name, "--site-peer", peer, "--rule", rule)
        nodes.start(binary, *COMMON, "--port", port, "--dir", folder / name, *site)
        until_serving(nodes, port)
    until(nodes, "the sync", lambda: describe(west) == describe(east))
    return compare("sites", expected, describe(west))


def main(binary):
    for part in (solo, four, sites):
        with Nodes() as nodes:
            folder = shutil.copytree(HERE / part.__name__, nodes.folder / part.__name__)
            try:
                if not part(nodes, binary, folder, (folder / "digest.txt").read_text().splitlines()):
                    sys.exit("b2b459c: NOT EQUAL")
            except BaseException:
                nodes.logs()
                raise
    print("b2b459c: all equal")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(os.path.abspath(sys.argv[1]))
