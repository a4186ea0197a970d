"""nodes.py BIN CLIENT...: lets a client of a cluster count, scan and empty one node of it, and a plain client the whole of it.

Starts three nodes of BIN on free ports, a shard each, and one of them with a `forward-port`. The client is started with both ports of
that node, and exits with 0 if both kinds of commands work as expected.
"""

import subprocess
import sys

from children import Children
from larder_cluster import Cluster, free_ports

with Children() as children:
    [forward_port] = free_ports(1)
    cluster = Cluster(children, sys.argv[1], founders=3, replicas=0, forward_ports=[forward_port])
    cluster.wait_until("three shards", lambda: cluster.is_healthy(3))
    cluster.wait_until("all nodes serve", cluster.is_serving)
    first = cluster.nodes[0]
    code = subprocess.run([*sys.argv[2:], str(first.port), str(forward_port)], timeout=120).returncode
sys.exit(code)
