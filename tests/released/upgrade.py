"""upgrade.py OLD NEW [ORDER...]: replaces the binary of six nodes, one at a time, while redis-py reads and writes.

Fails if the client raises an error, or if an acknowledged write, a TTL, a tag or a rule is missing on any node afterwards. The nodes save
no snapshots, so all data has to travel between the two versions.

  replicas-first    the order of docs/operate/upgrading.md (default)
  primaries-first   old replicas take over first, and new nodes follow them
  rollback          three new nodes become primaries, and then get the old binary back
  grow              a shard of two new nodes joins while the primaries are old, and takes slots from them
  sentinel          new nodes have `sentinel-port`, and a client of it writes after each restart. Ends with a rollback of the primaries
"""

import json
import sys
import threading
import time
import traceback
from pathlib import Path

from children import PATIENCE, Children
from larder_cluster import Cluster, find_program, free_ports
from redis import Redis
from redis.cluster import RedisCluster
from redis.sentinel import Sentinel

WRITERS = 3
# Keys of each type that are written once, and keys of each writer.
KEYS = 200
# Rounds that each writer has to finish between two restarts.
ROUNDS_MIN = 50
EXPIRY_MS = 4_000_000_000_000


class Writer(threading.Thread):
    """A cluster client with its default options. A client may repeat a command, so all writes are idempotent."""

    def __init__(self, number, port):
        super().__init__(daemon=True)
        self.number, self.client = number, RedisCluster("127.0.0.1", port, decode_responses=True)
        self.rounds, self.slowest, self.failure, self.stopping = 0, 0, None, threading.Event()
        # The expected reply of each command.
        self.expected = {}

    def run(self):
        try:
            while not self.stopping.wait(0.005):
                started = time.monotonic()
                self.write(str(self.rounds), f"{self.number}:{self.rounds % KEYS}")
                self.slowest = max(self.slowest, time.monotonic() - started)
                self.rounds += 1
        except Exception:
            self.failure = traceback.format_exc()

    def write(self, value, suffix):
        page, log, tagged = f"page:{suffix}", f"log:{suffix}", f"tagged:{suffix}"
        found, before = self.client.get(page), self.expected.get(("GET", page))
        assert found == before, f"{page} is {found}, not {before}"
        self.client.set(page, value, ex=7200)
        self.expected["GET", page] = value
        # Nothing overwrites these, so every lost write shows.
        self.client.zadd(log, {value: value})
        self.expected.setdefault(("ZRANGE", log, 0, -1), []).append(value)
        self.client.execute_command("CACHE.SET", tagged, value, "TAGS", 1, f"tag:{value}")
        self.expected["CACHE.TAGS", tagged] = [f"tag:{value}"]


def fill(port):
    """Writes keys of all types. Returns the expected reply of each command."""
    client, expected = RedisCluster("127.0.0.1", port), {}
    for number in map(str, range(KEYS)):
        for write, read, reply in [
            (("SET", number, "PXAT", EXPIRY_MS), ("PEXPIRETIME",), EXPIRY_MS),
            (("HSET", "field", number), ("HGETALL",), ["field", number]),
            (("RPUSH", "first", number), ("LRANGE", 0, -1), ["first", number]),
            (("SADD", number), ("SMEMBERS",), [number]),
            (("XADD", "1-1", "field", number), ("XRANGE", "-", "+"), [["1-1", ["field", number]]]),
            (("PFADD", "first", number), ("PFCOUNT",), 2),
        ]:
            key = f"{write[0].lower()}:{number}"
            client.execute_command(write[0], key, *write[1:])
            expected[(read[0], key, *read[1:])] = reply
    client.close()
    return expected


def topology(node):
    text = node.ask("CLUSTER", "TOPOLOGY")
    return json.loads(text) if text.startswith("{") else None


def is_settled(cluster):
    """Whether all nodes are `up`, as `larder cluster status` calls it."""
    # These commands cost an unoptimized node much time.
    time.sleep(0.25)
    views = [topology(node) for node in cluster.nodes]
    if not all(views) or len({view["epoch"] for view in views}) > 1 or not cluster.is_healthy(len(cluster.nodes) // 2):
        return False
    states = [node.ask("INFO", "replication") for node in cluster.nodes]
    return (
        all(len(shard["in_sync"]) == 2 for shard in views[0]["shards"])
        and all("role:master" in state or "master_link_status:up" in state for state in states)
        and cluster.is_serving()
    )


def wait_for_load(cluster, writers):
    goals = [writer.rounds + ROUNDS_MIN for writer in writers]
    cluster.wait_until("the clients go on", lambda: all(it.failure or it.rounds >= goal for it, goal in zip(writers, goals)))
    for writer in writers:
        assert not writer.failure, f"a client failed:\n{writer.failure}"


def restart(cluster, node, binary):
    node.stop()
    node.program = find_program(binary)
    node.run()
    cluster.wait_until(f"node {node.port} is up again", lambda: is_settled(cluster))


def add_shard(cluster, binary):
    cluster.binary = binary
    cluster.join()
    cluster.join()
    cluster.wait_until("the new shard has its slots", lambda: is_settled(cluster))


def check_forwarding(cluster):
    """With `routing forward`, each node serves all keys, whichever version has them."""
    for node in cluster.nodes:
        with Redis("127.0.0.1", node.port, decode_responses=True, socket_timeout=PATIENCE) as client:
            client.config_set("routing", "forward")
            values = {f"plain:{number}": str(time.monotonic()) for number in range(20)}
            client.mset(values)
            assert client.mget(values) == list(values.values()), f"node {node.port} returns other values"
            client.config_set("routing", "redirect")


def set_sentinel_port(ports, node, is_on):
    """Adds or removes a node's last flags. `ports` has the `sentinel-port` of each node that has one."""
    if is_on:
        forward, ports[node] = free_ports(2)
        node.flags += ["--forward-port", forward, "--sentinel-port", ports[node]]
    elif ports.pop(node, None):
        del node.flags[-4:]


def check_discovery(cluster, ports):
    """All nodes with the port name the same node, which serves all keys, whichever version the primaries and the leader run."""
    sentinels = Sentinel([("127.0.0.1", port) for port in ports.values()], socket_timeout=PATIENCE)

    def do_all_agree():
        if not all("status:ok" in node.ask("INFO", "discovery") for node in ports):
            return False
        states = [sentinel.sentinel_master("mymaster") for sentinel in sentinels.sentinels]
        seen = {(state["port"], state["num-other-sentinels"]) for state in states}
        return seen == {(states[0]["port"], len(ports) - 1)}

    cluster.wait_until("all name the same node", do_all_agree)
    client = sentinels.master_for("mymaster", decode_responses=True)
    values = {f"discovered:{number}": str(time.monotonic()) for number in range(20)}
    client.mset(values)
    assert client.mget(values) == list(values.values())


def differences(node, expected, slot_of):
    """The mismatches in the node's own copy of its shard."""
    view = topology(node)
    shard = next(shard for shard in view["shards"] if view["me"] in [shard["primary"], *shard["replicas"]])
    slots = {slot for first, last in shard["slots"] for slot in range(first, last + 1)}
    reads = [read for read in expected if slot_of(read[1]) in slots]
    assert reads, f"node {node.port} has no slots"
    with Redis("127.0.0.1", node.port, decode_responses=True, protocol=2, socket_timeout=PATIENCE) as client:
        client.response_callbacks.clear()
        pipeline = client.pipeline(transaction=False)
        for command in [("READONLY",), ("CACHE.RULE", "GET", "page:"), *reads]:
            pipeline.execute_command(*command)
        _, rule, *replies = pipeline.execute()
    wrong = [f"{read}: {reply}, not {expected[read]}" for read, reply in zip(reads, replies) if reply != expected[read]]
    return wrong if "soft-ttl" in (rule or []) else [f"the rule is {rule}", *wrong]


def verify(cluster, expected, slot_of):
    deadline = time.monotonic() + PATIENCE
    for node in cluster.nodes:
        # A replica may lack the last writes for a moment.
        while wrong := differences(node, expected, slot_of):
            assert time.monotonic() < deadline, f"node {node.port} has {len(wrong)} differences: {wrong[:5]}"
            time.sleep(0.2)


def upgrade(cluster, writers, order, old, new):
    cluster.wait_until("three shards with a replica each", lambda: is_settled(cluster))
    first = cluster.nodes[0]
    assert first.ask("CACHE.RULE", "SET", "page:", "lease", "on", "soft-ttl", "1h") == "OK"
    expected = fill(first.port)
    writers += [Writer(number, first.port) for number in range(WRITERS)]
    for writer in writers:
        writer.start()
    primaries, replicas = ([node for _, node in cluster.with_role(role)] for role in ("master", "slave"))
    assert len(primaries) == len(replicas) == 3
    stages = {
        "replicas-first": [(replicas, new), (primaries, new)],
        "primaries-first": [(primaries, new), (replicas, new)],
        "rollback": [(replicas, new), (primaries, old), (replicas, old)],
        "grow": [(replicas, new), (primaries, new)],
        "sentinel": [(replicas, new), (primaries, new), (primaries, old)],
    }
    sentinel_ports = {}
    for nodes, binary in stages[order]:
        if order == "grow" and nodes is primaries:
            print(f"{order}: adding a shard with {Path(new).name}", flush=True)
            add_shard(cluster, new)
        for node in nodes:
            wait_for_load(cluster, writers)
            print(f"{order}: restarting node {node.port} with {Path(binary).name}", flush=True)
            set_sentinel_port(sentinel_ports, node, order == "sentinel" and binary == new)
            restart(cluster, node, binary)
            check_forwarding(cluster)
            if sentinel_ports:
                check_discovery(cluster, sentinel_ports)
    wait_for_load(cluster, writers)
    for writer in writers:
        writer.stopping.set()
        writer.join(PATIENCE)
        assert not writer.is_alive() and not writer.failure, f"a client failed:\n{writer.failure}"
        expected |= writer.expected
    verify(cluster, expected, writers[0].client.keyslot)
    commands, slowest = 4 * sum(it.rounds for it in writers), max(it.slowest for it in writers)
    print(f"{order}: {commands} commands without an error, longest delay {slowest:.1f} s, {len(expected)} keys on two nodes each")


def main(old, new, *orders):
    for order in orders or ["replicas-first"]:
        writers = []
        with Children() as children:
            try:
                upgrade(Cluster(children, old), writers, order, old, new)
            finally:
                for writer in writers:
                    writer.stopping.set()


main(*sys.argv[1:])
