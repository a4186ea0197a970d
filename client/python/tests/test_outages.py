"""Paused, killed and replaced servers, with the default settings of redis-py."""

import pytest
from support import HOST, Call, Gate, is_cached, never, until

from larder_cache import Unavailable


def test_starting_during_an_outage(node, connect, waiting):
    node.kill()
    cache = connect(node)
    gate = Gate(1).start(cache.get_or_load, "k")
    herd = [Call(cache.get_or_load, "k", never) for _ in range(4)]
    until(lambda: len(waiting) == 4)
    assert [gate.finish(), *(call.result() for call in herd)] == [1] * 5
    assert cache.get_or_load("k", lambda: 2) == 2
    node.start()
    until(lambda: is_cached(cache.get_or_load, "k"))


def test_a_pause_costs_one_request_and_leaves_no_lease(node, connect):
    cache = connect(node, server_timeout=0.5)
    until(lambda: is_cached(cache.get_or_load, "warm"))
    gate = Gate(1).start(cache.get_or_load, "running")
    node.pause()
    # With a timeout for each call, these would outlast the test's patience.
    assert Call(lambda: sum(cache.get_or_load("late", lambda: 1) for _ in range(200))).result() == 200
    assert gate.finish() == 1
    node.resume()
    for key in "running", "late":
        assert Call(until, lambda key=key: is_cached(cache.get_or_load, key)).result()


def test_failed_deletions_raise_and_are_repeated(node, connect, monkeypatch):
    monkeypatch.setattr("larder_cache._core.DELETE_WAIT", 0.1)
    monkeypatch.setattr("larder_cache._core.PENDING_MAX", 2)
    node.client.set("k", '"old"')
    node.run("CACHE.SET", "tagged", '"old"', "TAGS", 1, "t")
    cache = connect(node, server_timeout=0.5)
    node.pause()
    with pytest.raises(Unavailable, match="background"):
        cache.delete("k")
    with pytest.raises(Unavailable, match="background"):
        cache.invalidate("t")
    with pytest.raises(Unavailable, match="too many"):
        cache.delete("third")
    node.resume()

    def is_gone():
        assert cache.get_or_load("k", lambda: "new") == cache.get_or_load("tagged", lambda: "new", tags=["t"]) == "new"
        return node.client.mget("k", "tagged") == [b'"new"'] * 2

    until(is_gone)


def test_a_deletion_waits_for_a_restart(node, connect, monkeypatch):
    monkeypatch.setattr("larder_cache._core.DELETE_WAIT", 600)
    errors = []
    node.kill()
    deletion = Call(connect(node, on_error=errors.append).delete, "k")
    until(lambda: errors)
    node.start()
    assert deletion.result() is False


def test_a_write_waits_for_the_repetition_of_a_deletion(node, connect, monkeypatch, write_beside_repetition):
    monkeypatch.setattr("larder_cache._core.DELETE_WAIT", 0.1)
    cache = connect(node)
    node.kill()
    with pytest.raises(Unavailable, match="background"):
        cache.delete("k")
    write_beside_repetition(lambda: cache.set("k", "new"))
    assert node.client.get("k") == b'"new"'


def test_a_dead_shard_affects_only_its_keys(cluster, library, connect):
    first, second, dead = cluster
    clients = (library.RedisCluster(HOST, first.port), library.Redis(host=HOST, port=first.forward_port))
    for client in clients:
        cache = connect(client)
        for node in cluster:
            cache.get_or_load(node.key, lambda: 1, tags=["t"])
        assert cache.invalidate("t") == 3
    caches = [connect(client, server_timeout=0.5) for client in clients]
    dead.kill()
    for cache in caches:

        def is_isolated(get=cache.get_or_load):
            return all(not is_cached(get, dead.key) and is_cached(get, node.key) for node in [first, second] * 20)

        until(is_isolated)
    dead.start()
    for cache in caches:
        until(lambda cache=cache: is_cached(cache.get_or_load, dead.key))


def test_a_cluster_client_follows_moving_slots(start, library, connect):
    first = start("--cluster-enabled", "yes", is_cluster=True)
    until(lambda: first.client.set("ready", 1))
    cache = connect(library.RedisCluster(HOST, first.port), ttl=600)
    for key in "abcdefgh":
        cache.get_or_load(key, lambda: 1)
    second = start("--join", first.bus, is_cluster=True)
    until(lambda: all(cache.get_or_load(key, int) for key in "abcdefgh") and second.calls("cache.get"))


def test_a_cluster_client_finds_the_successor(start, library, connect):
    primary = start("--cluster-enabled", "yes", "--cluster-replicas", 1, is_cluster=True)
    replica = start("--join", primary.bus, is_cluster=True)
    start("--join", primary.bus, "--cluster-witness", "yes", is_cluster=True)
    until(lambda: b"cluster_voters:3" in replica.run("CLUSTER", "INFO"))
    until(lambda: [len(shard) for shard in primary.run("CLUSTER", "SLOTS")] == [4])
    until(lambda: primary.is_replicated() and replica.is_replicated())
    cache = connect(library.RedisCluster(HOST, primary.port), server_timeout=0.5)
    until(lambda: is_cached(cache.get_or_load, "before"))
    primary.pause()
    until(lambda: is_cached(cache.get_or_load, "after"))


def test_sentinel_names_the_primary(start, library, connect, tmp_path):
    first, second = start(), start()
    (tmp_path / "sentinel.conf").write_text(f"sentinel monitor cache {HOST} {first.port} 1\n")
    sentinel = start(tmp_path / "sentinel.conf", "--sentinel", kind="REDIS")
    cache = connect(library.Sentinel([(HOST, sentinel.port)]).master_for("cache"))
    cache.get_or_load("k", lambda: 1)
    assert first.client.get("k") == b"1"
    first.kill()
    assert cache.get_or_load("k", lambda: 2) == 2
    sentinel.run("SENTINEL", "REMOVE", "cache")
    sentinel.run("SENTINEL", "MONITOR", "cache", HOST, second.port, 1)
    until(lambda: is_cached(cache.get_or_load, "k"))
