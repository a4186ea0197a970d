"""nodes.py BIN CLIENT...: lets a client of a cluster count, scan and empty one node of it, and a plain client the whole of it.

Starts three nodes of BIN on free ports, a shard each, and one of them with a `forward-port`. The client is started with both ports of
that node, and exits with 0 if both kinds of commands work as expected.
"""

import subprocess
import sys

from larder_cluster import Cluster, free_ports

cluster = Cluster(sys.argv[1], founders=3, spares=0, replicas=0, forward_ports=[*free_ports(1), 0, 0])
try:
    cluster.wait_until("three shards", lambda: cluster.is_healthy(3, replicas=0))
    cluster.wait_until("all nodes serve", lambda: all("cluster_state:ok" in node.ask("CLUSTER", "INFO") for node in cluster.nodes))
    first = cluster.nodes[0]
    code = subprocess.run([*sys.argv[2:], str(first.port), str(first.forward_port)], timeout=120).returncode
finally:
    cluster.end()
sys.exit(code)
