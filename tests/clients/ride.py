"""ride.py BIN CLIENT...: lets a client of a cluster read and write while nodes join, leave, hand over and are killed.

Starts six nodes of BIN on free ports: three shards with a replica each. In the end the killed node comes back, and `redis-cli
--cluster check` has to find nothing wrong. The client gets the port of one node, and one command per line on
its standard input: `tolerate` opens a fault window after a primary was killed, `strict` closes it, and `stop` ends the run.
It exits with 0 if it has seen no other error and all it has written is there.
"""

import subprocess
import sys
import time
from contextlib import ExitStack

from children import PATIENCE, Children
from larder_cluster import Cluster

BIN, CLIENT = sys.argv[1], sys.argv[2:]


def step(what):
    print(f"{time.monotonic() - began:6.1f} s: {what}", flush=True)


def ride(cluster, client):
    def say(line):
        client.stdin.write(line + "\n")
        client.stdin.flush()

    if client.stdout.readline().strip() != "ready":
        return
    step("two nodes join")
    cluster.join()
    cluster.join()
    cluster.wait_until("a fourth shard", lambda: cluster.is_healthy(4))
    step("a replica takes over")
    old = [node.port for _, node in cluster.with_role("master")]
    _, replica = next((id, node) for id, node in cluster.with_role("slave") if node is not cluster.nodes[0])
    answer = replica.ask("CLUSTER", "FAILOVER")
    assert answer == "OK", answer
    cluster.wait_until("the replica leads", lambda: replica.port in [node.port for _, node in cluster.with_role("master")])
    assert replica.port not in old
    step("a shard is drained")
    leaving = next(id for id, node in cluster.with_role("master") if node is not cluster.nodes[0])
    both = [node[0] for node in cluster.nodes[0].cluster_nodes() if leaving in (node[0], node[5])]
    for id in both:
        answer = cluster.nodes[0].ask("CLUSTER", "CHANGE", "leave", id)
        assert answer.isdigit(), answer
    cluster.wait_until("three shards again", lambda: cluster.is_healthy(3))
    assert len(both) == 2 and not [node for node in cluster.nodes[0].cluster_nodes() if node[0] in both and node[4]]
    step("a primary is killed")
    say("tolerate")
    _, killed = next((id, node) for id, node in cluster.with_role("master") if node is not cluster.nodes[0])
    before = len(cluster.with_role("master"))
    killed.kill()
    at = time.monotonic()
    cluster.wait_until("another leads", lambda: len([n for _, n in cluster.with_role("master") if n is not killed]) == before)
    step(f"another leads after {time.monotonic() - at:.1f} s")
    # Requests in flight may only fail after the client's own timeouts.
    time.sleep(3)
    say("strict")
    step("it comes back")
    killed.run()
    cluster.wait_until("three shards once more", lambda: cluster.is_healthy(3))
    time.sleep(1)
    check(cluster)
    step("the end")
    say("stop")


def check(cluster):
    """Checks the cluster with redis-cli."""
    checked = subprocess.run(["redis-cli", "--cluster", "check", f"127.0.0.1:{cluster.nodes[0].port}"], capture_output=True, text=True)
    is_satisfied = checked.returncode == 0 and "All 16384 slots covered" in checked.stdout and "[ERR]" not in checked.stdout
    if not is_satisfied or "[WARNING]" in checked.stdout:
        sys.exit(f"redis-cli --cluster check is not satisfied:\n{checked.stdout}{checked.stderr}")
    step("redis-cli --cluster check is satisfied")


began = time.monotonic()
with Children() as children, ExitStack() as stack:
    cluster = Cluster(children, BIN)
    cluster.wait_until("three shards", lambda: cluster.is_healthy(3))
    # Some clients refuse to connect before that.
    cluster.wait_until("all nodes say that the cluster is ok", cluster.is_serving)
    step("six nodes are there")
    command = CLIENT + [str(cluster.nodes[0].port)]
    client = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    stack.callback(client.kill)
    ride(cluster, client)
    rest, _ = client.communicate(timeout=PATIENCE)
    print(rest, end="")
sys.exit(client.returncode)
