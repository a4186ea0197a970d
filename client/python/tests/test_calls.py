"""The decorator, bulk loads, counters and local copies, beyond what tests/contract asks of every client."""

import asyncio
from contextlib import closing

import pytest
import redis
import redis.asyncio
from support import HOST, PATIENT, never, until

from larder_cache import AsyncCache, Cache, Loaded, Stats


@pytest.fixture
def new_cache(stack):
    def new_cache(node, **options):
        return stack.enter_context(closing(Cache(redis.Redis(host=HOST, port=node.port), **PATIENT | options)))

    return new_cache


def test_a_decorated_function_is_cached_by_its_arguments(node, new_cache):
    cache = new_cache(node)
    calls = []

    @cache.cached("price:{id}:{currency}", tags=["product:{id}"])
    def price(id, currency="eur"):
        calls.append(id)
        return Loaded(id * 10, tags=["prices"])

    assert [price(1), price(id=1, currency="eur"), price(2), price(1, "usd")] == [10, 10, 20, 10]
    assert calls == [1, 2, 1]
    assert cache.get("price:1:eur") == 10
    assert (cache.invalidate("product:1"), cache.invalidate("prices")) == (2, 1)
    with pytest.raises(ValueError, match="{name} in 'user:{name}' names no parameter; the function has: id"):
        cache.cached("user:{name}")(lambda id: id)
    with pytest.raises(TypeError, match="use AsyncCache"):
        cache.cached("k")(asyncio.sleep)


def test_a_decorated_coroutine_is_cached(node):
    cache = AsyncCache(redis.asyncio.Redis(host=HOST, port=node.port), **PATIENT)
    values = iter(range(5))

    @cache.cached("n:{id}")
    async def number(id):
        return next(values)

    async def main():
        assert [await number(1), await number(1), await number(2)] == [0, 0, 1]
        await cache.aclose()

    asyncio.run(main())


def test_a_page_takes_one_round_trip_to_read_and_one_to_fill(either, new_cache, monkeypatch):
    cache = new_cache(either)
    assert cache.get_or_load("first", lambda: 1) == 1
    trips = []
    talk = cache._core.server.talk
    monkeypatch.setattr(cache._core.server, "talk", lambda *arguments: trips.append(None) or talk(*arguments))
    page = {id: id * 2 for id in range(1, 50)}
    assert cache.get_or_load_many(range(50), lambda _: page, key="row:{}".format) == page
    assert len(trips) == 2
    assert cache.get_or_load_many(range(50), never, key="row:{}".format) == page
    assert len(trips) == 3


def test_a_bulk_load_survives_an_outage_and_a_loader_that_asks_for_its_keys(node, new_cache):
    cache = new_cache(node)
    nested = cache.get_or_load_many([1, 2], lambda ids: {id: cache.get_or_load("2", lambda: 5) for id in ids})
    assert nested == {1: 5, 2: 5}
    with pytest.raises(TypeError, match="must return a dict by key, not a list"):
        cache.get_or_load_many([3], lambda ids: ids)
    assert node.status("3") == "lease"
    node.kill()
    assert cache.get_or_load_many([1, 2], lambda ids: dict.fromkeys(ids, 6)) == {1: 6, 2: 6}


def test_counters(node, new_cache):
    cache = new_cache(node)
    assert cache.get("k", "default") == "default"
    cache.get_or_load("k", lambda: 1)
    cache.get_or_load_many(["k", "a", "b"], lambda _: {})
    assert cache.get("a", "default") is None
    cache.get_or_load("deleted", lambda: cache.delete("deleted"))
    with pytest.raises(AssertionError):
        cache.get_or_load("failing", never)
    node.kill()
    cache.get("k")
    assert cache.stats() == Stats(hits=2, misses=7, loads=5, failures=1, refused=1, server_errors=1)


def test_get_keeps_no_lease_of_a_rule_and_a_refused_set_leaves_no_old_value(node, new_cache):
    errors = []
    cache = new_cache(node, on_error=errors.append)
    node.run("CACHE.RULE", "SET", "k", "lease", "on")
    assert cache.get("k") is None
    assert node.status("k") == "lease"
    assert cache.set("k", 1)
    assert not cache.set("k", 2, tags=[""])
    assert cache.get("k") is None
    assert "a tag must be" in str(errors[0])


def has_copy(cache, key):
    before = cache.stats().local_hits
    cache.get(key)
    return cache.stats().local_hits > before


def test_local_copies_stay_within_their_size_and_their_ttl(node, new_cache):
    cache = new_cache(node, local_bytes=10_000, local_age=600)
    for key in range(20):
        cache.set(str(key), "v" * 1000)
        until(lambda key=key: has_copy(cache, str(key)))
    assert not has_copy(cache, "0")
    cache.set("huge", "v" * 20_000)
    assert not any(has_copy(cache, "huge") for _ in range(3))
    assert has_copy(cache, "19")
    cache.set("brief", 1, ttl=0.2)
    until(lambda: cache.get("brief") is None)


def test_concurrent_pages_fetch_each_copy_once(node):
    cache = AsyncCache(redis.asyncio.Redis(host=HOST, port=node.port), local_bytes=100_000, local_age=600, **PATIENT)
    node.client.mset({str(id): id for id in range(20)})

    async def main():
        pages = await asyncio.gather(*(cache.get_or_load_many(range(20), never) for _ in range(100)))
        assert pages == [{id: id for id in range(20)}] * 100
        await cache.aclose()

    asyncio.run(main())
    assert node.calls("cache.get") == 20


def test_a_fill_passes_the_lookups_of_its_herd(node):
    cache = AsyncCache(redis.asyncio.Redis(host=HOST, port=node.port), **PATIENT)

    async def load():
        return 1

    async def main():
        assert set(await asyncio.gather(*(cache.get_or_load("k", load) for _ in range(2000)))) == {1}
        await cache.aclose()

    asyncio.run(main())
    assert cache.stats().hits > 1000


def test_local_copies_that_would_miss_invalidations_are_refused(cluster, new_cache):
    errors = []
    cluster[0].run("CONFIG", "SET", "routing", "forward")
    cache = new_cache(cluster[0], local_bytes=10_000, on_error=errors.append)
    cache.set("k", 1)
    until(lambda: cache.get("k") and errors)
    assert "no local copies: a cluster needs a RedisCluster" in str(errors[0])
    assert not has_copy(cache, "k")
