"""redis_py_app.py NAME PORT...: the shop's pages on redis-py with default settings. ../outage.py sends its calls.

NAME is `adapter` or `plain`. Several ports are a cluster.
"""

import sys

from calls import Query, serve
from larder_cache import Cache
from redis import Redis
from redis.cluster import ClusterNode, RedisCluster

THREADS = 32
# The adapter's default.
NEGATIVE_TTL = 10


class CacheAside:
    def __init__(self, client: Redis | RedisCluster) -> None:
        self._client = client

    def get_or_load(self, key: str, loader: Query, *, ttl: int) -> int:
        if (version := self._client.get(key)) is None:
            version = loader() or 0
            self._client.set(key, version, ex=ttl if version else NEGATIVE_TTL)
        return int(version)

    def delete(self, key: str) -> None:
        self._client.delete(key)


def page(key: str, ttl: int, query: Query) -> int:
    return cache.get_or_load(key, lambda: query() or None, ttl=ttl) or 0


def write(key: str, _ttl: int, query: Query) -> int:
    version = query()
    cache.delete(key)
    return version


nodes = [ClusterNode("127.0.0.1", int(port)) for port in sys.argv[2:]]
client = RedisCluster(startup_nodes=nodes) if len(nodes) > 1 else Redis(nodes[0].host, nodes[0].port)
cache = Cache(client) if sys.argv[1] == "adapter" else CacheAside(client)
serve(page, write, threads=THREADS)
