"""moves.py BIN SERVER: moves data from a Redis or Valkey to Larder and back, in each way of docs/guides/moving-from-redis.md.

SERVER is the program of the other server. The data has all types that it shares with Larder, in several databases, with expiry times,
consumer groups and functions. It is compared after each step.
"""

import subprocess
import sys
from hashlib import sha256
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from children import Children, wait_for
from larder_cluster import Cluster, Node, free_ports

# The name of a program may be a link to another one, which decides what it does by that name.
LARDER, OTHER = (Path(argument).absolute() for argument in sys.argv[1:])
VERSION = subprocess.run([OTHER, "--version"], capture_output=True, text=True, check=True).stdout
IS_VALKEY = "Valkey" in VERSION
# Redis 7.0 reads only copies that are made with redis-cli.
READS_SNAPSHOTS = " v=7.0." not in VERSION
# In the year 2096, in milliseconds.
EXPIRY_MS = 4_000_000_005_000

LIBRARY = "#!lua name=shop\nredis.register_function('price', function(keys) return redis.call('GET', keys[1]) end)"
VALUES = """
SET text value
SET number 42
SET expiring value PXAT {expiry}
SETRANGE sparse 100000 end
SETBIT bits 1000 1
PFADD visitors ann bob
RPUSH list a 1 -7 3000000000
SADD numbers 1 2 300000
SADD words a b 3
HSET hash field value count 7
ZADD scores 1.5 ann -inf bob 3 cid
GEOADD places 13.361389 38.115556 Palermo
XADD stream 1-1 field value
XADD stream 2-1 other value
XDEL stream 2-1
XGROUP CREATE stream readers 0
XREADGROUP GROUP readers ann COUNT 1 STREAMS stream >
PEXPIREAT hash {expiry}
"""
DATABASES = (0, 1, 15)
READERS = {
    b"string": lambda client, key: client.get(key),
    b"list": lambda client, key: client.lrange(key, 0, -1),
    b"set": lambda client, key: sorted(client.smembers(key)),
    b"hash": lambda client, key: sorted(client.hgetall(key).items()),
    b"zset": lambda client, key: client.zrange(key, 0, -1, withscores=True),
    b"stream": lambda client, key: client.xrange(key),
}


class Server(Node):
    """A server with a folder, which may have the files of another server."""

    def __init__(self, children, name, program, folder, *flags):
        super().__init__(children, program, "--dir", folder, "--repl-diskless-sync-delay", 0, *flags, name=name)
        self.url = f"redis://127.0.0.1:{self.port}"
        folder.mkdir(exist_ok=True)
        self.start()
        wait_for(f"{name} has loaded its data", lambda: "\nloading:0" in self.ask("INFO", "persistence"))

    def client(self, database=0):
        return redis.Redis(port=self.port, db=database, socket_timeout=30, retry=Retry(NoBackoff(), 0))

    def fill(self):
        for database in DATABASES:
            client = self.client(database)
            for line in VALUES.format(expiry=EXPIRY_MS).strip().splitlines():
                client.execute_command(*line.split())
            if self.field_expiry(database) is not None:
                client.execute_command("HPEXPIREAT", "hash", EXPIRY_MS, "FIELDS", 1, "field")
            # Large collections have other encodings than small ones.
            writes = client.pipeline(transaction=False)
            for number in range(1000):
                writes.rpush("long list", f"element {number} " * 10)
                writes.sadd("large set", f"member {number}")
                writes.hset("large hash", f"field {number}", number)
                writes.zadd("large scores", {f"member {number}": number / 7})
            writes.set(f"only in {database}", bytes(range(256)) * 1000)
            writes.execute()
        self.client().function_load(LIBRARY)

    def data(self):
        """The server's data. `DEBUG DIGEST` would not do, since its checksum of a score depends on the server's version."""
        data = {"functions": self.client().function_list(withcode=True)}
        for database in range(16):
            client = self.client(database)
            for key in client.scan_iter(count=1000):
                kind = client.type(key)
                value = READERS[kind](client, key)
                digest = sha256(repr(value).encode()).hexdigest()
                data[database, key] = (kind, client.pexpiretime(key), digest)
        for database in DATABASES:
            (group,) = self.client(database).xinfo_groups("stream")
            data[database, "group"] = [group[field] for field in ("name", "pending", "last-delivered-id")]
            data[database, "fields"] = list(self.field_expiry(database) or (-1, -1))
        return data

    def field_expiry(self, database):
        """When two fields expire; None if the server has no such times."""
        try:
            return self.client(database).execute_command("HPEXPIRETIME", "hash", "FIELDS", 2, "field", "count")
        except redis.ResponseError:
            return None

    def drop_field_expiry(self):
        for database in DATABASES:
            self.client(database).execute_command("HPERSIST", "hash", "FIELDS", 1, "field")

    def follows(self, primary):
        """Whether the server has caught up with its primary."""
        mine, theirs = self.client().info("replication"), primary.client().info("replication")
        is_up = mine["role"] == "slave" and mine["master_link_status"] == "up" and theirs["role"] == "master"
        return is_up and mine["slave_repl_offset"] == theirs["master_repl_offset"]


class Move:
    """The servers of one migration method, in folders that they may share."""

    def __init__(self, children):
        self.children, self.started = children, 0

    def start(self, program, folder, *flags):
        self.started += 1
        return Server(self.children, f"{self.started}-{program.name}", program, self.children.folder / folder, *flags)

    def start_filled(self, *flags):
        server = self.start(OTHER, "old", *flags)
        server.fill()
        return server, server.data()

    def prepare_return(self, node):
        """Valkey reads the expiry times of fields from a primary, but not from a file or a payload of Larder."""
        if IS_VALKEY:
            node.drop_field_expiry()
        node.client().set("written by", "larder")
        return node.data()


def by_file(move):
    old, data = move.start_filled()
    old.client().save()
    old.stop()
    node = move.start(LARDER, "old")
    check(node, data)
    data = move.prepare_return(node)
    (move.children.folder / "new").mkdir()
    run("redis-cli", "-p", node.port, "--rdb", move.children.folder / "new" / "dump.rdb")
    check(move.start(OTHER, "new"), data)
    if READS_SNAPSHOTS:
        node.client().save()
        node.stop()
        check(move.start(OTHER, "old"), data)


def by_append_only_file(move):
    old, data = move.start_filled("--appendonly", "yes")
    old.stop()
    node = move.start(LARDER, "old", "--appendonly", "yes")
    check(node, data)
    data = move.prepare_return(node)
    node.stop()
    check(move.start(OTHER, "old", "--appendonly", "yes"), data)


def by_replication(move):
    old, data = move.start_filled()
    node = move.start(LARDER, "node", "--replicaof", f"127.0.0.1 {old.port}")
    wait_for("the node has all data", lambda: node.follows(old))
    check(node, data)
    old.client().execute_command("FAILOVER", "TO", "127.0.0.1", node.port, "TIMEOUT", 10_000)
    wait_for("the roles are swapped", lambda: old.follows(node))
    node.client().set("written by", "larder")
    data = node.data()
    new = move.start(OTHER, "new", "--replicaof", f"127.0.0.1 {node.port}")
    for replica in (old, new):
        wait_for("the replica has all data", lambda replica=replica: replica.follows(node))
        check(replica, data)
    node.client().execute_command("FAILOVER", "TO", "127.0.0.1", old.port, "TIMEOUT", 10_000)
    wait_for("the roles are swapped back", lambda: node.follows(old))
    check(old, data)


def by_import(move):
    old, data = move.start_filled()
    node = move.start(LARDER, "node")
    run(LARDER, "import", old.url, node.url)
    check(node, data)
    node.client().set("written by", "larder")
    run(LARDER, "import", node.url, old.url, "--replace")
    check(old, node.data())


def between_clusters(move):
    # By default the port for other nodes is 10000 above the one for clients, which may be too high.
    bus_ports = map(str, free_ports(3))
    ports = [move.start(OTHER, f"on-{bus}", "--cluster-enabled", "yes", "--cluster-port", bus).port for bus in bus_ports]
    run("redis-cli", "--cluster", "create", *(f"127.0.0.1:{port}" for port in ports), "--cluster-yes")
    wait_for("the cluster works", lambda: all(redis.Redis(port=port).cluster("info")["cluster_state"] == "ok" for port in ports))
    other = redis.RedisCluster.from_url(f"redis://127.0.0.1:{ports[0]}")
    texts = {f"key:{number}": f"value {number}" for number in range(1000)}
    other.mset_nonatomic(texts)
    with Children() as children:
        nodes = Cluster(children, LARDER, founders=3, replicas=0)
        nodes.wait_until("all shards", lambda: nodes.is_healthy(3))
        urls = [f"redis://127.0.0.1:{port}" for port in (ports[0], nodes.nodes[0].port)]
        larder = redis.RedisCluster.from_url(urls[1])
        run(LARDER, "import", *urls)
        assert texts_of(larder) == texts
        texts["written by"] = "larder"
        larder.set("written by", "larder")
        other.flushall()
        run(LARDER, "import", *reversed(urls))
        assert texts_of(other) == texts
        # A single server has several databases, and so does a cluster of Larder.
        larder.flushall()
        old, data = move.start_filled()
        node = move.start(LARDER, "node")
        run(LARDER, "import", old.url, urls[1])
        run(LARDER, "import", urls[1], node.url)
        check(node, data)


def texts_of(cluster):
    return {key.decode(): cluster.get(key).decode() for key in cluster.scan_iter(count=1000)}


def run(*command):
    subprocess.run([str(word) for word in command], check=True, timeout=60)


def check(server, expected):
    found = server.data()
    different = {name: (expected.get(name), found.get(name)) for name in expected | found if expected.get(name) != found.get(name)}
    assert not different, f"{server.name} has other data: {different}"


WAYS = {"file": by_file, "append-only": by_append_only_file, "replication": by_replication, "import": by_import, "cluster": between_clusters}


def main():
    for name, move in WAYS.items():
        with Children() as children:
            move(Move(children))
        print(f"moved by {name}, and back", flush=True)


main()
