"""caches.py BIN CLIENT...: checks that a client's own cache saves server requests, and never stays stale.

The client is started as `CLIENT... node PORT` or `CLIENT... cluster PORT`. It reads keys from its standard input, a line each, GETs
them through its cache, and prints the value, `nil`, or `error` with a text. Meanwhile this script changes the keys in every way: on
one node, on its replica, and in a cluster whose slots move and whose primaries change.
"""

import subprocess
import sys
import time

from children import Children, wait_for
from larder_cluster import Cluster, Node, free_ports

BIN, CLIENT = sys.argv[1], sys.argv[2:]
PATIENCE = 20


class Reader:
    """The client with the cache."""

    def __init__(self, kind, port):
        self.process = subprocess.Popen([*CLIENT, kind, str(port)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def get(self, key):
        self.process.stdin.write(key + "\n")
        self.process.stdin.flush()
        line = self.process.stdout.readline()
        assert line, "the client has ended"
        return line.rstrip("\n")

    def end(self):
        self.process.stdin.close()
        self.process.wait()


def wait_until(what, holds):
    wait_for(what, holds, PATIENCE)


def expect(reader, key, value, why):
    """Waits until the client reads this value."""
    until = time.monotonic() + PATIENCE
    while (seen := reader.get(key)) != value:
        assert time.monotonic() < until, f"{key} is still '{seen}' after {why}, not '{value}'"
        time.sleep(0.01)


def gets(servers):
    """The number of GETs that the servers have run."""
    lines = [line for server in servers for line in server.ask("INFO", "commandstats").splitlines()]
    return sum(int(line.split("calls=")[1].split(",")[0]) for line in lines if line.startswith("cmdstat_get:"))


def expect_cached(reader, servers, key, value):
    """Waits until the client reads this value, and checks that it then sends no request."""
    # redis-rs caches a reply after it has handled an invalidation that follows at once, so no read may race with the write.
    wait_until("the write has arrived", lambda: all(server.ask("GET", key) == value for server in servers))
    expect(reader, key, value, "a write")
    before = gets(servers)
    assert [reader.get(key) for _ in range(5)] == [value] * 5
    assert gets(servers) == before, f"the servers were asked for {key} again"


# Commands that change `k` from `old`, each with the resulting value.
CHANGES = [
    ("SET", [["SET", "k", "new"]], "new"),
    ("APPEND", [["APPEND", "k", "er"]], "older"),
    ("DEL", [["DEL", "k"]], "nil"),
    ("its expiry", [["PEXPIRE", "k", "200"]], "nil"),
    ("RENAME", [["SET", "other", "new"], ["RENAME", "other", "k"]], "new"),
    ("a script", [["EVAL", "return redis.call('SET', KEYS[1], 'new')", "1", "k"]], "new"),
    ("FLUSHDB", [["FLUSHDB"]], "nil"),
    ("FLUSHALL", [["FLUSHALL"]], "nil"),
]


def check_node(children):
    server = Node(children, BIN).start()
    replica = Node(children, BIN, "--replicaof", f"127.0.0.1 {server.port}").start()
    wait_until("the replica follows", lambda: "master_link_status:up" in replica.ask("INFO", "replication"))
    readers = [(Reader("node", server.port), server), (Reader("node", replica.port), replica)]
    for why, commands, value in CHANGES:
        server.ask("SET", "k", "old")
        for reader, of in readers:
            expect_cached(reader, [of], "k", "old")
        for command in commands:
            server.ask(*command)
        for reader, _ in readers:
            expect(reader, "k", value, why)

    server.ask("SET", "k", "old")
    for reader, of in readers:
        expect_cached(reader, [of], "k", "old")
    transaction = "MULTI\nSET k newer\nSET k new\nEXEC\n"
    subprocess.run(["redis-cli", "-p", str(server.port)], input=transaction, text=True, capture_output=True, check=True)
    for reader, _ in readers:
        expect(reader, "k", "new", "a transaction")

    for reader, of in readers:
        # A value of its own, as the replica may still show that of the round before.
        server.ask("SET", "k", f"old-{of.port}")
        expect_cached(reader, [of], "k", f"old-{of.port}")
        of.ask("CLIENT", "KILL", "TYPE", "normal")
        server.ask("SET", "k", "new")
        expect(reader, "k", "new", "a lost connection")

    reader = readers[0][0]
    server.ask("CACHE.RULE", "SET", "soft:", "lease", "on", "soft-ttl", "500ms")
    server.ask("SET", "soft:k", "old", "EX", "100")
    expect(reader, "soft:k", "old", "a write")
    expect(reader, "soft:k", "nil", "the end of its soft TTL, with the lease")
    server.ask("SET", "soft:k", "new", "EX", "100")
    expect(reader, "soft:k", "new", "a load")

    server.ask("SET", "k", "old")
    expect_cached(reader, [server], "k", "old")
    server.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-random", "maxmemory", "32mb", "compress-values", "no")
    fill = "for i = 1, 100 do redis.call('SET', ARGV[1] .. i, string.rep('x', 100000)) end"
    rounds = iter(range(1000))
    wait_until("k is evicted", lambda: server.ask("EVAL", fill, "0", next(rounds)) is not None and server.ask("EXISTS", "k") == "0")
    expect(reader, "k", "nil", "its eviction")

    for reader, _ in readers:
        reader.end()


def check_cluster():
    forward_port = free_ports(1)[0]
    with Children() as children:
        cluster = Cluster(children, BIN, founders=4, forward_ports=[forward_port])
        cluster.wait_until("two shards", lambda: cluster.is_healthy(2))
        reader = Reader("cluster", cluster.nodes[0].port)
        keys = [f"key:{number}" for number in range(40)]

        def write(value):
            """Writes all keys through one node, which forwards most of them."""
            lines = "".join(f"SET {key} {value}\n" for key in keys)

            def is_written():
                done = subprocess.run(["redis-cli", "-p", str(forward_port)], input=lines, text=True, capture_output=True)
                return done.stdout.split() == ["OK"] * len(keys)

            wait_until(f"{value} is written", is_written)

        def check(value, why):
            write(value)
            for key in keys:
                expect(reader, key, value, why)

            def is_cached():
                before = gets(cluster.nodes)
                assert [reader.get(key) for key in keys] == [value] * len(keys), why
                return gets(cluster.nodes) == before

            # A client that learns of another topology may empty its cache.
            wait_until(f"all is cached after {why}", is_cached)

        check("first", "a write")
        check("forwarded", "a forwarded write")
        cluster.join()
        cluster.join()
        cluster.wait_until("a third shard", lambda: cluster.is_healthy(3))
        check("moved", "a move of slots")
        first = cluster.nodes[0]
        replica = next(node for _, node in cluster.with_role("slave") if node is not first)
        assert replica.ask("CLUSTER", "FAILOVER") == "OK"
        cluster.wait_until("the replica leads", lambda: replica in [node for _, node in cluster.with_role("master")])
        check("failed-over", "a failover")
        killed = next(node for _, node in cluster.with_role("master") if node is not first)
        killed.kill()
        cluster.nodes.remove(killed)
        cluster.wait_until("another leads", lambda: len({node for _, node in cluster.with_role("master")}) == 3)
        check("survived", "the loss of a primary")
        reader.end()


with Children() as children:
    check_node(children)
print("one node and its replica: what the cache has is never behind for long")
check_cluster()
print("a cluster: the same while slots move and primaries change")
