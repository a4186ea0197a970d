"""redis-py driven by ride.py: `cluster` (RedisCluster) or `plain` (Redis, which knows of no cluster), and PORT of one node."""

import sys
import threading

from redis import Redis
from redis.cluster import ClusterNode, RedisCluster

# `fault_windows` counts the fault windows, in which errors are tolerated.
control = {"strict": True, "fault_windows": 0, "running": True}


def listen():
    for line in sys.stdin:
        word = line.strip()
        control["strict"] = {"tolerate": False, "strict": True}.get(word, control["strict"])
        control["fault_windows"] += word == "tolerate"
        if word == "stop":
            break
    control["running"] = False


def is_strict(since):
    """Whether no fault window has been open since the state `since`."""
    return since["strict"] and control["strict"] and since["fault_windows"] == control["fault_windows"]


kind, port = sys.argv[1], int(sys.argv[2])
if kind == "plain":
    client = Redis("127.0.0.1", port, socket_timeout=10, decode_responses=True)
else:
    client = RedisCluster(startup_nodes=[ClusterNode("127.0.0.1", port)], socket_timeout=5, decode_responses=True)
threading.Thread(target=listen, daemon=True).start()
operations, excused, errors, wrong = 0, 0, [], []
written, counters = {}, {}
round = 0
client.set("first", "1")
print("ready", flush=True)
while control["running"]:
    round += 1
    name, counter = f"key:{round % 2000}", f"counter:{round % 300}"
    since = dict(control)
    try:
        client.set(name, str(round))
        written[name] = str(round)
        # A killed primary loses the writes that it has not replicated.
        if client.get(name) != str(round) and is_strict(since):
            wrong.append(f"{name} is not what was just written")
        count = client.incr(counter)
        if counter in counters and count != counters[counter] + 1 and is_strict(since):
            wrong.append(f"{counter} went from {counters[counter]} to {count}")
        counters[counter] = count
        operations += 3
    except Exception as error:
        # The write may or may not have been applied.
        written.pop(name, None)
        counters.pop(counter, None)
        if is_strict(since):
            errors.append(repr(error))
        excused += 1
    if not is_strict(since):
        # A killed primary loses the writes that it has not replicated.
        written.clear()
        counters.clear()
for name, value in written.items():
    found = client.get(name)
    if found != value:
        wrong.append(f"{name} is {found}, not {value}")
print(f"{operations} operations, {excused - len(errors)} errors excused, {len(errors)} not: {errors[:3]}, wrong: {wrong[:3]}")
sys.exit(1 if errors or wrong or operations < 1000 else 0)
