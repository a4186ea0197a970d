"""Values, herds, races and leases while the server is up."""

import asyncio
import math
import multiprocessing
import threading
import time
from types import SimpleNamespace

import pytest
import redis
from support import HOST, PATIENCE, PATIENT, Call, Gate, never, until

import larder_cache
from larder_cache import AsyncCache, Cache, Unsupported


def test_the_wheel_is_under_test():
    assert "site-packages" in larder_cache.__file__


def test_values_survive_all_client_settings(either, library, connect):
    for protocol, decodes in (2, False), (2, True), (3, False), (3, True):
        client = library.Redis(host=HOST, port=either.port, db=3, protocol=protocol, decode_responses=decodes)
        before = dict(client.connection_pool.connection_kwargs)
        cache = connect(
            client, prefix=f"{protocol}{decodes}", negative_ttl=60, serializer=SimpleNamespace(dumps=bytes, loads=bytes)
        )
        for value in None, b"", b"\xff", b"\0absent", b"\0\0absent":
            assert cache.get_or_load(repr(value), lambda value=value: value) == value
            assert cache.get_or_load(repr(value), never) == value
        assert client.connection_pool.connection_kwargs == before
    assert len(redis.Redis(host=HOST, port=either.port, db=3).keys()) == 20


def test_lifetimes(either, connect):
    cache = connect(either, ttl=100_000, negative_ttl=1000, jitter=0.5)
    for key in range(30):
        assert cache.get_or_load(str(key), lambda: (1, "é")) == [1, "é"]
    ttls = [either.client.ttl(key) for key in range(30)]
    assert 49_000 < min(ttls) < max(ttls) - 5000 <= 95_000
    cache.get_or_load("absent", lambda: None)
    cache.get_or_load("always", lambda: 1, ttl=math.inf)
    cache.get_or_load("never", lambda: 1, ttl=0)
    assert 0 < either.client.ttl("absent") <= 1000
    assert (either.client.ttl("always"), either.client.ttl("never")) == (-1, -2)


def test_mistakes_raise(node, library, connect):
    for options in {"ttl": -1}, {"jitter": 1}, {"stale": math.nan}, {"server_timeout": 0}:
        with pytest.raises(ValueError):
            connect(node, **options)
    with pytest.raises(TypeError):
        connect(node).get_or_load("k", never, tags="shop")
    with pytest.raises(TypeError):
        (AsyncCache if library is redis else Cache)(library.Redis(host=HOST, port=node.port))
    node.client.config_set("requirepass", "secret")
    with pytest.raises(redis.AuthenticationError):
        connect(library.Redis(host=HOST, port=node.port, password="wrong")).get_or_load("k", never)


def test_an_undecodable_value_is_replaced(either, connect):
    either.client.set("k", b"\xff{")
    assert connect(either).get_or_load("k", lambda: 1) == 1
    assert either.client.get("k") == b"1"


def test_forked_processes_share_the_load_of_their_parent(node):
    cache = Cache(redis.Redis(host=HOST, port=node.port, client_name="herd"), **PATIENT)
    gate = Gate("value").start(cache.get_or_load, "k")

    def child():
        assert cache.get_or_load("k", never) == "value"

    children = [multiprocessing.get_context("fork").Process(target=child, daemon=True) for _ in range(4)]
    for process in children:
        process.start()
    until(
        lambda: node.calls("cache.get") > 20 and [each["name"] for each in node.client.client_list()].count("herd") > 4
    )
    gate.finish()
    for process in children:
        process.join(PATIENCE)
        assert process.exitcode == 0


@pytest.mark.parametrize("value", ["value", None])
def test_a_herd_loads_once(either, connect, waiting, value):
    cache = connect(either)
    gate = Gate(value).start(cache.get_or_load, "k")
    herd = [Call(cache.get_or_load, "k", never) for _ in range(8)]
    until(lambda: len(waiting) == 8)
    assert [gate.finish(), *(call.result() for call in herd)] == [value] * 9


def test_a_deletion_beats_a_load(either, connect):
    cache = connect(either)
    old = Gate("old").start(cache.get_or_load, "k")
    cache.delete("k")
    new = Gate("new").start(cache.get_or_load, "k")
    assert old.finish() == "old"
    assert either.client.get("k") is None
    assert new.finish() == cache.get_or_load("k", never) == "new"


def test_a_waiter_does_not_get_what_another_process_has_invalidated(node, connect, waiting):
    cache = connect(node)
    old = Gate("old").start(cache.get_or_load, "k", tags=["t"])
    connect(node).invalidate("t")
    late = Call(cache.get_or_load, "k", lambda: "new", tags=["t"])
    until(lambda: waiting or late.done())
    assert (old.finish(), late.result()) == ("old", "new")
    cache.get_or_load("pillow", lambda: 1, tags=["soft"])
    assert cache.invalidate("t", "soft") == 2


def test_nobody_waits_for_a_load_that_this_process_has_invalidated(node, connect):
    cache = connect(node)
    old = Gate("old").start(cache.get_or_load, "k", tags=["t"])
    cache.invalidate("t")
    assert Call(cache.get_or_load, "k", lambda: "new").result() == "new"
    assert (old.finish(), cache.get_or_load("k", never)) == ("old", "new")


def test_a_loader_may_use_the_cache(either, connect):
    get = connect(either).get_or_load
    assert Call(get, "k", lambda: get("other", lambda: get("k", lambda: 1))).result() == 1
    get = connect(either, wait_max=0.1).get_or_load
    both = threading.Barrier(2, timeout=PATIENCE)

    def cross(key, other):
        return get(key, lambda: (both.wait(), get(other, lambda: 2))[1])

    assert [call.result() for call in (Call(cross, "a", "b"), Call(cross, "b", "a"))] == [2, 2]


@pytest.mark.parametrize("error", [KeyboardInterrupt(), StopIteration()])
def test_special_exceptions_pass_and_release(node, error):
    cache = Cache(redis.Redis(host=HOST, port=node.port), **PATIENT)
    assert cache.get_or_load("thread", threading.get_ident) == threading.get_ident()
    with pytest.raises(type(error)):
        Gate(error).start(cache.get_or_load, "k").finish()
    until(lambda: node.status("k") == "lease")


def test_failed_loads_and_refused_fills_release(node, connect):
    errors = []
    cache = connect(node, on_error=errors.append)
    with pytest.raises(ZeroDivisionError):
        cache.get_or_load("error", lambda: 1 / 0)
    with pytest.raises(TypeError):
        cache.get_or_load("unencodable", object)
    assert cache.get_or_load("unstored", lambda: 1, ttl=0) == 1
    assert cache.get_or_load("tags", lambda: 1, tags=map(str, range(65))) == 1
    node.client.set("ballast", bytes(4_000_000))
    node.run("CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory", 1)
    assert cache.get_or_load("full", lambda: 1) == 1
    assert [type(error) for error in errors] == [redis.ResponseError, redis.OutOfMemoryError]
    for key in "error", "unencodable", "unstored", "tags", "full":
        assert node.status(key) == "lease"


def test_cancellation_at_each_step_releases_only_that_lease(node):
    async def main():
        cache = AsyncCache(redis.asyncio.Redis(host=HOST, port=node.port), **PATIENT)
        started = asyncio.Event()

        async def hang():
            started.set()
            await asyncio.Event().wait()

        bystander = asyncio.create_task(cache.get_or_load("bystander", hang))
        await started.wait()
        for steps in range(1, 12):
            before = node.calls("cache.get")
            task = asyncio.create_task(cache.get_or_load(str(steps), hang))
            for _ in range(steps):
                await asyncio.sleep(0)
            task.cancel()
            await asyncio.to_thread(until, lambda before=before: node.calls("cache.get") > before)
            await asyncio.to_thread(until, lambda steps=steps: node.status(steps) == "lease")
        assert node.status("bystander") == "wait"
        bystander.cancel()
        await asyncio.to_thread(until, lambda: node.status("bystander") == "lease")
        assert node.calls("cache.fail") == 0
        await cache.aclose()

    asyncio.run(main())


def test_a_blocked_loop_is_no_outage_and_a_new_loop_works(node):
    node.client.set("k", 1)
    cache = AsyncCache(redis.asyncio.Redis(host=HOST, port=node.port))

    async def main(blocked):
        asyncio.get_running_loop().call_soon(asyncio.get_running_loop().call_soon, time.sleep, blocked)
        return await cache.get_or_load("k", lambda: asyncio.sleep(0))

    until(lambda: [asyncio.run(main(0.6)), asyncio.run(main(0))] == [1, 1])


def test_a_slow_load_is_renewed_and_a_hung_one_is_not(node, connect):
    slow = Gate(1).start(connect(node).get_or_load, "slow")
    until(lambda: node.calls("cache.renew") >= 2)
    assert connect(node, wait_max=0.05).get_or_load("slow", lambda: 2) == 2
    assert node.status("slow") == "wait"
    slow.finish()
    cache = connect(node, load_max=0.1)
    hung = Gate(1).start(cache.get_or_load, "hung")
    assert Call(cache.get_or_load, "hung", lambda: 2).result() == 2
    hung.finish()


def test_leases_are_long_if_renewal_is_refused(node, connect):
    node.run("ACL", "SETUSER", "default", "-cache.renew")
    node.client.config_set("slowlog-log-slower-than", 0)
    errors = []
    cache = connect(node, on_error=errors.append)
    gate = Gate(1).start(cache.get_or_load, "first")
    until(lambda: errors)
    gate.finish()
    cache.get_or_load("k", lambda: 1, ttl=0)
    assert b"CACHE.GET k LEASE 600000" in [entry["command"] for entry in node.client.slowlog_get()]
    assert node.status("k") == "lease"


def test_a_stale_value_covers_a_load_and_its_failure(node, connect):
    cache = connect(node, stale=600)
    cache.get_or_load("k", lambda: "old", ttl=0.2)
    until(lambda: not node.client.exists("k"))
    gate = Gate(ValueError()).start(cache.get_or_load, "k")
    assert cache.get_or_load("k", never) == gate.finish() == "old"
    cache.delete("k")
    assert cache.get_or_load("k", lambda: "new") == "new"


def test_the_kind_of_server_may_change(start, connect):
    node = start(kind="REDIS")
    cache = connect(node)
    for kind in "LARDER", "REDIS":
        cache.get_or_load("before", lambda: 1)
        node.kill()
        node.start(kind)
        cache.get_or_load("k", lambda: 1, tags=["t"])
        assert node.client.get("k") == b"1"
        assert kind == "REDIS" or cache.invalidate("t") == 1
    with pytest.raises(Unsupported):
        cache.invalidate("t")
