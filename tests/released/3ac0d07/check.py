"""Starts a binary on copies of the files that commit 3ac0d07 wrote, and compares what it serves.

python3 check.py BINARY        PORT (20940) is the first of 20 ports. Exit status 0: all is as it was.

solo/     the snapshot of a stopped node: rules with this commit's fields, large JSON containers
four/     a killed cluster of two shards with replicas, whose log has such rules
sites/    two sites under `site-winner deletion`: east deleted keys that west wrote later, while they were apart
"""

import os
import shutil
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path[:0] = [str(HERE.parent), str(HERE.parent / "c93947d")]

from b2b459c.check import COMMON, FIRST, describe, start_four
from b2b459c.check import sites as compare_sites
from c93947d.check import Nodes, compare, until_serving
from digest import Client

# The fields that each saved rule has to list. Later versions may list more.
RULE_FIELDS = {
    ":1:": ["lease", "lease-wait-max", "shorten-doubtful", "absent-marker", "negative-ttl"],
    "jobs:": ["evict", "compress"],
}


def flatten(reply: object) -> list[object]:
    return [word for part in reply for word in flatten(part)] if isinstance(reply, list) else [reply]


def describe_with_rules(port: int) -> list[str]:
    lines: list[str] = describe(port)
    for prefix, fields in RULE_FIELDS.items():
        listed = flatten(Client(port)("CACHE.RULE", "GET", prefix))
        values = dict(zip(listed[::2], listed[1::2]))
        lines += [f"rule {prefix} {field} {values.get(field.encode())!r}" for field in fields]
    return lines


def solo(nodes: Nodes, binary: str, folder: Path, expected: list[str]) -> bool:
    nodes.start(binary, *COMMON, "--port", FIRST, "--dir", folder)
    until_serving(nodes, FIRST)
    return compare("snapshot and rules", expected, describe_with_rules(FIRST))


def four(nodes: Nodes, binary: str, folder: Path, expected: list[str]) -> bool:
    ports = start_four(nodes, binary, folder)
    return all(compare(f"cluster, port {port}", expected, describe_with_rules(port)) for port in ports)


def sites(nodes: Nodes, binary: str, folder: Path, expected: list[str]) -> bool:
    return compare_sites(nodes, binary, folder, expected, rule="session: sites replicate site-winner deletion")


def main(binary: str) -> None:
    for part in (solo, four, sites):
        with Nodes() as nodes:
            folder = shutil.copytree(HERE / part.__name__, nodes.folder / part.__name__)
            try:
                if not part(nodes, binary, folder, (folder / "digest.txt").read_text().splitlines()):
                    sys.exit("3ac0d07: NOT EQUAL")
            except BaseException:
                nodes.logs()
                raise
    print("3ac0d07: all equal")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(os.path.abspath(sys.argv[1]))
