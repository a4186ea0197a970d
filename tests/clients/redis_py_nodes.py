"""redis-py as nodes.py starts it: PORT and FORWARD_PORT of one node."""

import sys

from redis import Redis
from redis.cluster import ClusterNode, RedisCluster

OPTIONS = {"decode_responses": True, "socket_timeout": 60}

port, forward_port = map(int, sys.argv[1:])
cluster = RedisCluster(startup_nodes=[ClusterNode("127.0.0.1", port)], **OPTIONS)
plain = Redis("127.0.0.1", forward_port, **OPTIONS)
names = {f"key:{number}" for number in range(300)}


def fill():
    for name in names:
        cluster.set(name, "value")


def size():
    return cluster.dbsize(target_nodes=RedisCluster.PRIMARIES)


fill()
nodes = cluster.get_primaries()
counts = {node.name: cluster.dbsize(target_nodes=node) for node in nodes}
assert len(nodes) == 3 and all(counts.values()) and sum(counts.values()) == 300, counts
assert size() == 300, size()
found = list(cluster.scan_iter(count=50))
assert len(found) == 300 and set(found) == names, len(found)
assert len(cluster.keys("*", target_nodes=RedisCluster.PRIMARIES)) == 300

for flush in (cluster.flushdb, cluster.flushall):
    fill()
    for emptied in nodes:
        before = size()
        flush(target_nodes=emptied)
        assert size() == before - counts[emptied.name], f"{emptied.name} alone was to be emptied"
    assert size() == 0

fill()
assert plain.dbsize() == 300, plain.dbsize()
found = list(plain.scan_iter(count=50))
assert len(found) == 300 and set(found) == names, len(found)
assert all(value == "value" for value in plain.mget(names))
plain.flushdb()
assert size() == 0

# A URL with a database.
for database in 1, 2:
    other = Redis.from_url(f"redis://127.0.0.1:{forward_port}/{database}", **OPTIONS)
    for name in names:
        other.set(name, database)
    assert set(other.mget(names)) == {str(database)}
    with other.pipeline() as transaction:
        assert transaction.incr("key:7").get("key:7").execute() == [database + 1, str(database + 1)]
    assert plain.dbsize() == size() == 0
other = Redis("127.0.0.1", forward_port, db=1, **OPTIONS)
assert other.dbsize() == 300 and set(other.scan_iter(count=50)) == names
other.flushdb()
assert Redis("127.0.0.1", forward_port, db=2, **OPTIONS).dbsize() == 300
plain.flushall()
assert Redis("127.0.0.1", forward_port, db=2, **OPTIONS).dbsize() == 0
print("one node was counted, scanned and emptied, and all of them through the forward port, in each database")
