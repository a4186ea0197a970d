"""sentinel.py BIN REDIS_SERVER: three Redis Sentinels watch a primary and two replicas, which a client finds through them.

The client counts up while the primary is killed, and later while the next one is paused. Each time, a replica takes over, and the old
primary comes back as a replica with the same data.
"""

import signal
import sys
import time
from pathlib import Path

import redis
from children import Children, wait_for
from larder_cluster import Node, free_ports
from redis.sentinel import Sentinel

# The program is a link, and its name selects its mode.
BIN, REDIS_SERVER = (str(Path(argument).absolute()) for argument in sys.argv[1:])
NODES, SENTINELS, QUORUM = 3, 3, 2
PASSWORD = "secret"
# docs/operate/replication.md recommends 5000 and 60000.
DOWN_AFTER_MS, FAILOVER_TIMEOUT_MS = 1000, 6000

CONFIG = """
bind 127.0.0.1
port {port}
sentinel monitor cache 127.0.0.1 {primary} {quorum}
sentinel auth-pass cache {password}
sentinel down-after-milliseconds cache {down_after_ms}
sentinel failover-timeout cache {failover_timeout_ms}
sentinel parallel-syncs cache 1
"""


def connect(port):
    return redis.Redis(port=port, password=PASSWORD, socket_timeout=2)


def start_node(number, primary=None):
    follows = ["--replicaof", f"127.0.0.1 {primary}"] if primary else []
    flags = ["--requirepass", PASSWORD, "--masterauth", PASSWORD, *follows]
    Node(children, BIN, *flags, name=f"node-{number}", port=ports[number]).run()


def role_of(port):
    try:
        return connect(port).role()[0]
    except redis.RedisError:
        return None


def is_healthy():
    """Whether all Sentinels agree on one primary, with all nodes as its replicas."""
    primaries = {sentinel.sentinel_get_master_addr_by_name("cache") for sentinel in sentinels.sentinels}
    if len(primaries) != 1:
        return None
    port = primaries.pop()[1]
    others = [role_of(other) for other in ports if other != port]
    replicas = connect(port).info("replication")["connected_slaves"] if role_of(port) == b"master" else 0
    return port if replicas == NODES - 1 and set(others) == {b"slave"} else None


def count_until(condition):
    """Counts up through the client until the condition holds. Returns the last count that was acknowledged by a replica."""
    last, deadline = 0, time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "the Sentinels do not fail over"
        try:
            count = client.incr("count")
            if client.wait(1, 200) >= 1:
                last = count
        except redis.RedisError:
            time.sleep(0.05)
    return last


def fail_over(name, stop, resume):
    old = wait_for(f"the group is healthy before {name}", is_healthy, 60)
    count_until(lambda: int(client.get("count") or 0) > 50)
    began = time.monotonic()
    stop(ports.index(old))
    last = count_until(lambda: sentinels.sentinels[0].sentinel_get_master_addr_by_name("cache")[1] != old)
    wait_for("the client can write again", lambda: writes(client), 30)
    print(f"{name}: writes go on after {time.monotonic() - began:.1f} s")
    assert int(client.get("count")) >= last, "acknowledged writes are lost"
    resume(ports.index(old))
    new = wait_for("the old primary is a replica", is_healthy, 60)
    assert new != old
    count = client.incr("count")
    wait_for("it has the data", lambda: int(connect(old).get("count") or 0) == count)


def writes(client):
    try:
        return client.incr("count") > 0
    except redis.RedisError:
        return False


with Children() as children:
    all_ports = free_ports(NODES + SENTINELS)
    ports, sentinel_ports = all_ports[:NODES], all_ports[NODES:]
    start_node(0)
    for number in range(1, NODES):
        start_node(number, ports[0])
    for port in ports:
        wait_for(f"the node on port {port} answers", lambda port=port: role_of(port))
    for number, port in enumerate(sentinel_ports):
        file = children.folder / f"sentinel-{number}.conf"
        file.write_text(CONFIG.format(
            port=port, primary=ports[0], quorum=QUORUM, password=PASSWORD, down_after_ms=DOWN_AFTER_MS,
            failover_timeout_ms=FAILOVER_TIMEOUT_MS,
        ))
        children.start(f"sentinel-{number}", REDIS_SERVER, str(file), "--sentinel")
    sentinels = Sentinel([("127.0.0.1", port) for port in sentinel_ports], socket_timeout=2, password=PASSWORD)
    client = sentinels.master_for("cache")

    def knows_all(sentinel):
        try:
            state = sentinel.sentinel_master("cache")
            return state["num-other-sentinels"] == SENTINELS - 1 and state["num-slaves"] == NODES - 1
        except redis.RedisError:
            return False

    for sentinel in sentinels.sentinels:
        wait_for("the Sentinels know each other and all replicas", lambda sentinel=sentinel: knows_all(sentinel), 30)
    assert len(sentinels.discover_slaves("cache")) == NODES - 1
    fail_over("killed", lambda node: children.kill(f"node-{node}"), start_node)
    fail_over(
        "paused",
        lambda node: children.signal(f"node-{node}", signal.SIGSTOP),
        lambda node: children.signal(f"node-{node}", signal.SIGCONT),
    )
