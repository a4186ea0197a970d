"""reshard.py BIN CLIENT...: lets a client of a cluster read and write while `redis-cli --cluster` moves slots, one by one.

Starts four nodes of BIN that know no others, and makes a cluster of them as an operator of Redis does. The client is started and stopped
as by ride.py. No error is tolerated.
"""

import subprocess
import sys
import time
from contextlib import ExitStack

from children import PATIENCE, Children
from larder_cluster import Cluster, count

BIN, CLIENT = sys.argv[1], sys.argv[2:]
SLOTS = 400


def manage(*words):
    """Runs redis-cli --cluster, which must succeed."""
    began = time.monotonic()
    done = subprocess.run(["redis-cli", "--cluster", *map(str, words), "--cluster-yes"], capture_output=True, text=True)
    if done.returncode != 0 or "[ERR]" in done.stdout:
        sys.exit(f"redis-cli --cluster {' '.join(map(str, words))}:\n{done.stdout[-2000:]}{done.stderr}")
    print(f"{time.monotonic() - began:6.1f} s: redis-cli --cluster {words[0]}", flush=True)


def slots_of(node):
    """The slots of a node, as all nodes see it."""
    seen = [sum(map(count, slots)) for one in cluster.nodes for _, port, _, _, slots, _ in one.cluster_nodes() if port == node.port]
    return seen[0] if len(seen) == len(cluster.nodes) and len(set(seen)) == 1 else None


def reshard(client):
    if client.stdout.readline().strip() != "ready":
        return
    addresses = [f"127.0.0.1:{node.port}" for node in cluster.nodes]
    manage("add-node", addresses[3], addresses[0])
    cluster.wait_until("a node without slots", lambda: slots_of(cluster.nodes[3]) == 0)
    source, target = (cluster.nodes[node].ask("CLUSTER", "MYID") for node in (0, 3))
    manage("reshard", addresses[0], "--cluster-from", source, "--cluster-to", target, "--cluster-slots", SLOTS)
    cluster.wait_until("the slots are there", lambda: slots_of(cluster.nodes[3]) == SLOTS)
    manage("rebalance", addresses[0], "--cluster-weight", f"{target}=0")
    cluster.wait_until("the slots are back", lambda: slots_of(cluster.nodes[3]) == 0)
    manage("check", addresses[0])
    client.stdin.write("stop\n")
    client.stdin.flush()


with Children() as children, ExitStack() as stack:
    cluster = Cluster(children, BIN, founders=0)
    for _ in range(4):
        cluster.start_alone()
    cluster.wait_until("each serves all slots", cluster.is_serving)
    manage("create", *(f"127.0.0.1:{node.port}" for node in cluster.nodes[:3]))
    cluster.wait_until("they serve all slots together", cluster.is_serving)
    command = CLIENT + [str(cluster.nodes[0].port)]
    client = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    stack.callback(client.kill)
    reshard(client)
    rest, _ = client.communicate(timeout=PATIENCE)
    print(rest, end="")
sys.exit(client.returncode)
