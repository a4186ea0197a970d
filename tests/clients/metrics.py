"""metrics.py BIN: Prometheus's own parser reads the metrics of a node that is in use, and finds the figures of INFO."""

import sys
import urllib.request
from pathlib import Path

import redis
from children import Children, wait_for
from larder_cluster import Node, free_ports
from prometheus_client.parser import text_string_to_metric_families

BIN = str(Path(sys.argv[1]).resolve())

# Series and the fields of INFO that they come from.
FIELDS = {
    "redis_keyspace_hits_total": "keyspace_hits",
    "redis_keyspace_misses_total": "keyspace_misses",
    "redis_evicted_keys_total": "evicted_keys",
    "redis_memory_max_bytes": "maxmemory",
    "redis_connected_clients": "connected_clients",
}


def use(client):
    client.execute_command("CACHE.RULE", "SET", 'odd"\\\n:', "lease", "on")
    for number in range(1000):
        client.set(f"page:{number}", "x" * 100, ex=1000)
        client.get(f"page:{number * 2}")
        # Prefixes may be any bytes.
        client.set(b"\xff\xfe:%d" % number, number)
    client.lpush("jobs", *range(100))


def scrape(port):
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=60) as reply:
        families = list(text_string_to_metric_families(reply.read().decode()))
    names = [family.name for family in families]
    assert len(names) == len(set(names)), "a metric occurs twice"
    assert all(family.type != "unknown" for family in families), "a metric has no type"
    return {(sample.name, tuple(sorted(sample.labels.items()))): sample.value for family in families for sample in family.samples}


port, admin_port = free_ports(2)
with Children() as children:
    Node(children, BIN, "--admin-port", admin_port, port=port).start()
    client = redis.Redis(port=port, socket_timeout=60)
    use(client)
    samples, info = scrape(admin_port), client.info("everything")
    for series, field in FIELDS.items():
        assert samples[series, ()] == info[field], f"{series} is {samples[series, ()]}, and {field} is {info[field]}"
    assert samples["redis_db_keys", (("db", "db0"),)] == client.dbsize()
    assert samples["redis_commands_total", (("cmd", "lpush"),)] == 1
    # The first request for them starts to count the keys.
    prefix = ("larder_prefix_entries", (("prefix", "page:"),))
    wait_for("the keys are counted", lambda: scrape(admin_port).get(prefix) == 1000)
    print(f"{len(samples)} series")
