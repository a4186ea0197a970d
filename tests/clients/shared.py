"""shared.py PORT RUST: how often 300 concurrent callers of one process load one key, for each client library, without and with a rule.

The callers know nothing of rules: GET, and if there is nothing, a query of 100 ms and SET. The key is missing (cold), or has just expired.
RUST is the built program of tests/clients/rust. Prints a table of the loads, and exits with 1 if a rule lets more than four callers load the
key. A pool with fewer connections than callers is excepted while the key is cold.
"""

import os
import subprocess
import sys

import redis

from children import wait_for

HERE = os.path.dirname(os.path.abspath(__file__))
PYTHON = [sys.executable, f"{HERE}/shared_callers.py"]
NODE = ["node", f"{HERE}/shared_callers.cjs"]
SMALL_POOL = "redis-py, 50 of a pool"
CLIENTS = {
    "ioredis": [*NODE, "ioredis"],
    "node-redis": [*NODE, "node-redis"],
    "redis-py, asyncio": [*PYTHON, "asyncio"],
    SMALL_POOL: [*PYTHON, "threads"],
    "redis-rs": [sys.argv[2]],
    "one socket": [*PYTHON, "socket"],
}
PREFIXES = {"no rule": "free:", "rule": "hot:"}
STATES = ["cold", "expired"]
LOADS_MAX = 4


def main():
    port = sys.argv[1]
    node = redis.Redis(port=int(port))
    # Cold keys are protected by default.
    node.execute_command("CACHE.RULE", "SET", PREFIXES["rule"], "lease", "on", "stale-while-revalidate", "60s")
    columns = {f"{prefix}{state}": f"{state}, {kind}" for state in STATES for kind, prefix in PREFIXES.items()}
    print(f"{'client':<24}", *(f"{title:>18}" for title in columns.values()))
    failures = []
    try:
        for name, command in CLIENTS.items():
            node.delete(*columns)
            expired = [key for key in columns if key.endswith("expired")]
            for key in expired:
                node.set(key, "old", px=1)
            wait_for("the keys expire", lambda expired=expired: not node.exists(*expired))
            output = subprocess.run([*command, port, *columns], stdout=subprocess.PIPE, check=True, timeout=60, text=True).stdout
            loads = dict(zip(columns, map(int, output.split()), strict=True))
            print(f"{name:<24}", *(f"{count:>18}" for count in loads.values()), flush=True)
            checked = STATES[1:] if name == SMALL_POOL else STATES
            failures += [f"{name}, {state}" for state in checked if loads[f"{PREFIXES['rule']}{state}"] > LOADS_MAX]
    finally:
        node.execute_command("CACHE.RULE", "DEL", PREFIXES["rule"])
    assert not failures, f"more than {LOADS_MAX} loads with a rule: {'; '.join(failures)}"


main()
