"""What the backend adds to Django's. `check-django` tests what it keeps."""

import asyncio
import uuid

import pytest
import redis
from django.core.cache.backends.redis import RedisCache
from django.core.exceptions import ImproperlyConfigured
from django.http import Http404, HttpResponse
from django.test import RequestFactory
from django.views.decorators.cache import cache_page
from support import HOST, PATIENCE, PATIENT, Call, Gate, is_cached, never, until

from larder_cache.django import LarderCache


@pytest.fixture(autouse=True)
def patient_sockets(monkeypatch):
    monkeypatch.setattr("larder_cache.django.SOCKET_TIMEOUT", PATIENCE)


def backend(node, **settings):
    return LarderCache(node.url, {"LARDER": PATIENT | settings})


@pytest.fixture(params=["sync", "async"])
def method(request):
    if request.param == "sync":
        return lambda cache: cache.get_or_set
    return lambda cache: lambda *args, **kwargs: asyncio.run(cache.aget_or_set(*args, **kwargs))


def test_both_backends_share_values(either, method):
    get, stock = method(backend(either, jitter=0.9)), RedisCache(either.url, {})
    for key, value in enumerate([7, None, True, b"\0absent", {1: (2,)}]):
        assert get(key, lambda value=value: value) == stock.get(key, "missing") == get(key, never) == value
        stock.set(key, [value], version=2)
        assert get(key, never, version=2) == [value]
    assert stock.incr(0) == 8
    assert [get("always", int, None), get("never", int, 0), get("exact", 0, 1_000_000)] == [0, 0, 0]
    assert (either.client.ttl(":1:always"), either.client.ttl(":1:never")) == (-1, -2)
    assert either.client.ttl(":1:exact") > 999_000


def test_backend_objects_share_a_load(either, method, waiting):
    gate = Gate([]).start(method(backend(either)), "k")
    herd = [Call(method(backend(either)), "k", never) for _ in range(4)]
    until(lambda: len(waiting) == 4)
    gate.finish().append("private")
    assert [call.result() for call in herd] == [[]] * 4


def test_changes_beat_loads(either, method):
    cache = backend(either)
    changes = [
        (cache.delete, None),
        (lambda key: cache.delete_many(iter([key])), None),
        (lambda key: cache.clear(), None),
        (lambda key: cache.set(key, "new", 0), None),
        (lambda key: cache.set(key, "new"), "new"),
        (lambda key: cache.set_many({key: "new"}), "new"),
        (lambda key: cache.add(key, "new"), "new"),
    ]
    for key, (change, expected) in enumerate(changes):
        gate = Gate("old").start(method(backend(either)), key)
        change(key)
        assert (gate.finish(), cache.get(key)) == (expected or "old", expected)


def test_callers_do_not_queue_up_for_a_404(either, method, waiting):
    get = method(backend(either))
    first, rest = Gate(Http404()).start(get, "k"), Gate(Http404())
    herd = [Call(get, "k", rest) for _ in range(5)]
    until(lambda: len(waiting) == 5)
    first.opened.set()
    until(lambda: len(rest.calls) == 5)
    rest.opened.set()
    for call in first.call, *herd:
        with pytest.raises(Http404):
            call.result()


def test_a_stale_value_hides_a_fault_but_not_a_404(node):
    cache = backend(node, stale=600)
    cache.get_or_set("fault", lambda: "old", 1)
    cache.get_or_set("gone", lambda: "old", 1)
    backend(node).get_or_set("default", lambda: "old", 1)
    until(lambda: not cache.get_many(["fault", "gone", "default"]))
    assert cache.get_or_set("fault", lambda: 1 / 0) == "old"
    for key, error in ("gone", Http404), ("gone", ValueError), ("default", ValueError):
        with pytest.raises(error):
            Gate(error()).start(cache.get_or_set, key).finish()


def test_a_blocking_call_does_not_wait_for_its_own_event_loop(node):
    async def main():
        started = asyncio.Event()
        task = asyncio.create_task(backend(node).aget_or_set("k", lambda: started.set() or asyncio.Event().wait()))
        await started.wait()
        assert backend(node).get_or_set("k", lambda: 2) == 2
        task.cancel()

    Call(asyncio.run, main()).result()
    until(lambda: node.status(":1:k") == "lease")


def test_deletions_are_repeated_for_loaded_keys_but_not_for_locks(node, monkeypatch):
    monkeypatch.setattr("larder_cache._core.DELETE_WAIT", 0.1)
    cache = backend(node)
    cache.get_or_set("k", lambda: "old")
    cache.set_many({"lock": "held", "unread": "old"})
    node.client.save()
    node.kill()
    for key in "lock", "unread", "k":
        with pytest.raises(redis.ConnectionError):
            cache.delete(key)
    with pytest.raises(redis.ConnectionError):
        cache.add("lock", "mine")
    assert cache.get("k") is None
    assert cache.get_or_set("k", lambda: "new") == "new"
    node.start()
    until(lambda: not node.client.exists(":1:k") and is_cached(cache.get_or_set, "other"))
    assert cache.get_or_set("unread", lambda: "new") == "new"
    assert cache.get("lock") == "held"


def test_unknown_settings_are_refused(node):
    with pytest.raises(ImproperlyConfigured, match="negative_ttl"):
        backend(node, negative_ttl=1)


def test_a_cluster_works_as_one_server(cluster):
    cluster[0].run("CONFIG", "SET", "routing", "forward")
    data = {node.key: 1 for node in cluster}
    for port in cluster[0].port, cluster[0].forward_port:
        cache = LarderCache(f"redis://{HOST}:{port}/1", {"LARDER": PATIENT})
        cache.set_many(data)
        assert cache.get_many(data) == data
        gates = [Gate(1).start(cache.get_or_set, f"{key}loading") for key in data]
        assert cache.clear()
        assert [gate.finish() for gate in gates] == [1] * 3
        assert cache.get_many([*data, *(f"{key}loading" for key in data)]) == {}
        for remove in lambda cache: cache.invalidate("t"), lambda cache: cache.delete_many(data):
            for key in data:
                cache.get_or_set(key, 1, tags=["t"])
            assert cache.get_many(data) == data
            remove(cache)
            assert cache.get_many(data) == {}
    cluster[0].run("ACL", "SETUSER", "default", "-cache.clear")
    with pytest.raises(redis.exceptions.NoPermissionError):
        backend(cluster[0]).clear()


@pytest.mark.parametrize("fault", ["pause", "kill"])
def test_an_outage_spares_pages_and_blocks_no_method(node, monkeypatch, fault):
    monkeypatch.setattr("larder_cache.django.SOCKET_TIMEOUT", 0.5)
    cache = backend(node)
    monkeypatch.setattr("django.middleware.cache.caches", {"default": cache})
    view = cache_page(600)(lambda _: HttpResponse(uuid.uuid4().hex))

    def page():
        return view(RequestFactory().get("/")).content

    def requests():
        for _ in range(100):  # With a timeout for each call, these would outlast the test's patience.
            assert page() != page()
            for name in "get", "get_many", "has_key", "touch", "incr", "delete", "delete_many", "set", "add":
                with pytest.raises(redis.RedisError):
                    getattr(cache, name)("k", 1)

    getattr(node, fault)()
    Call(requests).result()
    node.resume() if fault == "pause" else node.start()
    until(lambda: page() == page() and cache.get("other", 1))
