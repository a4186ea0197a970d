"""Follows the manual of d857451 for the Python adapter.      python.py PORT"""

import asyncio
import pickle
import sys

import redis
import redis.asyncio
from django.conf import settings
from django.core.cache import caches
from larder_cache import AsyncCache, Cache, Loaded, Unavailable, Unsupported

PORT = int(sys.argv[1])
# A slow machine must not look like an outage.
TIMEOUT = 60


def use_cache() -> None:
    errors: list[Exception] = []
    cache = Cache(
        redis.Redis("127.0.0.1", PORT),
        prefix="python:",
        ttl=300,
        negative_ttl=60,
        serializer=pickle,
        stale=30,
        jitter=0.1,
        server_timeout=TIMEOUT,
        wait_max=10,
        load_max=60,
        local_bytes=0,
        local_age=1,
        on_error=errors.append,
    )
    assert cache.get_or_load("product:7", lambda: "tea", ttl=600, tags=["products"]) == "tea"
    assert cache.get_or_load("product:7", lambda: "not loaded") == "tea"
    cache.invalidate("products")
    assert cache.get("product:7", default="missing") == "missing"
    assert cache.set("product:7", "milk", ttl=600, tags=["products"])
    assert cache.get("product:7") == "milk"
    cache.delete("product:7")
    assert cache.get_or_load("product:7", lambda: None) is None
    assert cache.get("product:7", default="missing") is None

    page = cache.get_or_load_many([8, 9], lambda ids: {8: "rice"}, key=lambda id: f"product:{id}", ttl=600, tags=[])
    assert page == {8: "rice"}

    @cache.cached("order:{id}", ttl=600, tags=["orders"])
    def order(id: int) -> Loaded[int]:
        return Loaded(id * 2, ttl=3600, tags=[f"customer:{id}"])

    assert order(1) == cache.get("order:1") == 2
    cache.invalidate("customer:1")
    assert cache.get("order:1") is None

    stats = cache.stats()
    assert stats.hits > 0 and stats.misses > 0 and stats.loads > 0
    assert stats.local_hits == stats.stale == stats.failures == stats.refused == stats.server_errors == 0
    assert not errors and issubclass(Unavailable, Exception) and issubclass(Unsupported, Exception)
    cache.close()


async def use_async_cache() -> None:
    async def load() -> list[int]:
        return [1, 2]

    cache = AsyncCache(redis.asyncio.Redis(host="127.0.0.1", port=PORT), prefix="asyncio:", server_timeout=TIMEOUT)
    assert await cache.get_or_load("list", load) == await cache.get("list") == [1, 2]
    await cache.delete("list")
    assert await cache.get("list") is None
    await cache.aclose()


def use_django() -> None:
    backend = {
        "BACKEND": "larder_cache.django.LarderCache",
        "LOCATION": f"redis://127.0.0.1:{PORT}",
        "OPTIONS": {"miss_on_error": True},
        "LARDER": {"stale": 30, "server_timeout": TIMEOUT},
    }
    settings.configure(CACHES={"default": backend})
    cache = caches["default"]
    assert cache.get_or_set("page", lambda: "first", 300, tags=["pages"]) == cache.get("page") == "first"
    cache.invalidate("pages")
    assert cache.get_or_set("page", lambda: "second", 300) == "second"


use_cache()
asyncio.run(use_async_cache())
use_django()
