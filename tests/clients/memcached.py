"""memcached.py BIN PHP_SCRIPT: memcached clients on a node's `memcached-port`, together with a Redis client.

pymemcache and pylibmc (libmemcached) store values of several types, which they tell apart by the flags. PHP keeps sessions and values,
with one process for each request.
"""

import subprocess
import sys
from pathlib import Path

import pylibmc
import redis
from children import Children
from larder_cluster import Node, free_ports
from pymemcache import serde
from pymemcache.client.base import Client
from pymemcache.client.hash import HashClient

BIN, PHP_SCRIPT = (str(Path(argument).resolve()) for argument in sys.argv[1:])
VALUES = {"text": "grün", "bytes": b"\x00\xff", "number": 7, "list": [1, "two", None], "long": "x" * 100_000}


def pymemcache(port, plain):
    # With replies, as the Redis client would otherwise be able to read a key before it is set.
    client = Client(("127.0.0.1", port), serde=serde.pickle_serde, timeout=60, default_noreply=False)
    assert client.set_many(VALUES) == []
    assert client.get_many(VALUES) == VALUES
    assert client.get("missing", "default") == "default"
    assert client.add("text", "other") is False
    assert client.replace("text", "other") is True
    value, cas = client.gets("text")
    assert value == "other" and client.cas("text", "new", cas) is True and client.cas("text", "newer", cas) is False
    assert client.incr("number", 5) == 12 and client.decr("number", 2) == 10
    assert client.touch("number", 100) is True and 40 <= plain.ttl("number") <= 100
    assert client.delete("text") is True and client.delete("text") is False
    assert client.stats()[b"curr_items"] == plain.dbsize() == len(VALUES) - 1
    assert client.version().startswith(b"1.6.")
    # A value of a Redis client has no flags, and one of a memcached client is only bytes for a Redis client.
    plain.set("shared", "from redis")
    assert client.get("shared") == b"from redis"
    client.set("shared", b"from memcached")
    assert plain.get("shared") == b"from memcached"
    assert client.flush_all() and client.get_many(VALUES) == {} and plain.dbsize() == 0
    several = HashClient([("127.0.0.1", port)], use_pooling=True, serde=serde.compressed_serde)
    several.set_many(VALUES)
    assert several.get_many(VALUES) == VALUES


def libmemcached(port, plain):
    client = pylibmc.Client([f"127.0.0.1:{port}"], behaviors={"tcp_nodelay": True, "cas": True, "ketama": True})
    assert client.set_multi(VALUES, time=100) == []
    assert client.get_multi(list(VALUES)) == VALUES
    assert client.set("packed", VALUES["long"], min_compress_len=100) and client.get("packed") == VALUES["long"]
    assert plain.strlen("packed") < 1000
    value, cas = client.gets("list")
    assert value == VALUES["list"] and client.cas("list", [], cas) and not client.cas("list", [1], cas)
    assert client.incr("number") == 8 and plain.get("number") == b"8"
    assert client.append("text", "!") and client.get("text") == "grün!"
    assert client.delete("text") and client.get("text") is None
    assert client.touch("number", 1000) and 900 <= plain.ttl("number") <= 1000
    [(_, stats)] = client.get_stats()
    assert int(stats["curr_items"]) == plain.dbsize()
    assert client.flush_all() and plain.dbsize() == 0


def php(port, plain):
    def request(step):
        settings = {
            "session.save_handler": "memcached", "session.save_path": f"127.0.0.1:{port}", "session.use_cookies": 0,
            # memcached_binary.py tries the default, which is the binary protocol.
            "memcached.sess_binary_protocol": 0, "memcached.sess_locking": 1,
        }
        flags = [word for name, value in settings.items() for word in ("-d", f"{name}={value}")]
        subprocess.run(["php", *flags, PHP_SCRIPT, str(port), step], check=True, timeout=60)

    for step in ("login", "visit", "visit", "logout", "values"):
        request(step)
    assert plain.get("from-php") == b"text"


port, memcached_port = free_ports(2)
with Children() as children:
    Node(children, BIN, "--memcached-port", memcached_port, port=port).start()
    plain = redis.Redis(port=port, socket_timeout=60)
    for run in (pymemcache, libmemcached, php):
        run(memcached_port, plain)
        print(f"{run.__name__}: ok")
