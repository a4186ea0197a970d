"""queues.py BIN PREFIX JOB...: lets the job of a queue library work on clusters through a plain connection.

On three shards, through a `forward-port`, the keys need a prefix with a hash tag. Without one (PREFIX is empty) this part is left
out. On one shard with two replicas, through that of a replica, nothing is needed.

The job is started with the port and, in the environment, `JOB_PREFIX`. Both run at the same time, as jobs mostly wait. Exits with 0
if both work.
"""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

from children import Children
from larder_cluster import Cluster, free_ports

binary, prefix, *job = sys.argv[1:]


def run(shards, replicas, prefix):
    with Children() as children:
        forward_ports = free_ports(3)
        cluster = Cluster(children, binary, founders=3, replicas=replicas, forward_ports=forward_ports)
        cluster.wait_until("all shards", lambda: cluster.is_healthy(shards))
        node = cluster.with_role("slave")[0][1] if replicas else cluster.nodes[0]
        port = forward_ports[cluster.nodes.index(node)]
        done = subprocess.run([*job, str(port)], env=os.environ | {"JOB_PREFIX": prefix})
    if done.returncode != 0:
        sys.exit(f"the job failed on {shards} shard(s) with the prefix '{prefix}'")


with ThreadPoolExecutor() as pool:
    runs = [pool.submit(run, 1, 2, "")]
    if prefix:
        runs.append(pool.submit(run, 3, 0, prefix))
for one in runs:
    one.result()
