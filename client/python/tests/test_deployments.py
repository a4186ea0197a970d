"""Transports, users, rules, and the ways in which applications create and drop a cache."""

import asyncio
import socket
import subprocess
import sys
import time
from contextlib import suppress

import pytest
import redis
from support import HOST, PATIENCE, PATIENT, Call, Gate, Node, is_cached, never, until

from larder_cache import AsyncCache, Cache, Unavailable


class Link:
    """A proxy that delays every 16 kB. New connections go to `node`."""

    def __init__(self, stack, node, delay=0):
        self.node = node
        self.delay = delay
        listener = stack.enter_context(socket.create_server((HOST, 0)))
        self.port = listener.getsockname()[1]
        Call(self.accept, listener)

    def accept(self, listener):
        while True:
            ends = listener.accept()[0], socket.create_connection((HOST, self.node.port))
            Call(self.copy, *ends)
            Call(self.copy, *reversed(ends))

    def copy(self, source, target):
        with source, suppress(OSError):
            while data := source.recv(16_000):
                time.sleep(self.delay)
                target.sendall(data)
            target.shutdown(socket.SHUT_RDWR)


def test_tls_and_unix_sockets(stack, tmp_path, monkeypatch, library, connect):
    monkeypatch.chdir(tmp_path)
    request = (
        f"openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out crt -subj /CN=t -addext subjectAltName=IP:{HOST}"
    )
    subprocess.run(request.split(), check=True, capture_output=True)
    node = Node(tmp_path, "--unixsocket", "sock", "--tls-cert-file", "crt", "--tls-key-file", "key")
    port = node.reserve()
    node.flags += ["--tls-port", port, "--tls-auth-clients", "no"]
    stack.enter_context(node).run("ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all")
    for url in f"rediss://app:secret@{HOST}:{port}/2?ssl_ca_certs=crt", f"unix://app:secret@{tmp_path}/sock?db=2":
        cache = connect(library.Redis.from_url(url))
        assert is_cached(cache.get_or_load, "k")
        assert list(node.client.info("keyspace")) == ["db2"]
        assert cache.delete("k")


def test_a_user_without_cache_commands_gets_plain_ones(node, library, connect):
    node.run("ACL", "SETUSER", "app", "on", ">secret", "~*", "+get", "+set", "+del")
    cache = connect(library.Redis(host=HOST, port=node.port, username="app", password="secret"))
    assert is_cached(cache.get_or_load, "k")
    assert cache.delete("k")
    cache.get_or_load("k", lambda: "old", tags=["t"])
    connect(node).invalidate("t")
    assert cache.get_or_load("k", lambda: "new", tags=["t"]) == "new"
    with pytest.raises(redis.exceptions.NoPermissionError):
        cache.invalidate("t")


def test_a_forbidden_key_costs_the_others_no_lease(node, connect):
    node.run("ACL", "SETUSER", "default", "resetkeys", "~k")
    cache = connect(node)
    with pytest.raises(redis.exceptions.NoPermissionError):
        cache.get_or_load("forbidden", never)
    assert cache.get_or_load("k", lambda: node.status("k")) == "wait"


def test_a_slow_transfer_is_no_outage(node, stack, library, connect):
    link = Link(stack, node, 0.02)
    errors = []
    cache = connect(library.Redis(host=HOST, port=link.port), server_timeout=0.5, on_error=errors.append)
    value = "x" * 800_000

    def is_undisturbed():
        errors.clear()
        key = str(time.monotonic())
        return cache.get_or_load(key, lambda: value) == cache.get_or_load(key, str) and not errors

    until(is_undisturbed)


def test_rules_on_the_same_keys(node, connect):
    node.run("CACHE.RULE", "SET", "r:", "lease", "on", "absent-value", "(none)", "negative-ttl", "10m")
    node.run("CACHE.GUARD", "RESERVE", "known", 1e-9, 1000)
    node.run("CACHE.GUARD", "ADD", "known", "g:1")
    node.run("CACHE.RULE", "SET", "g:", "guard", "known", "absent-value", "(none)", "negative-ttl", "10m")
    node.run("CACHE.ABSENT", "r:absent")
    get = connect(node, negative_ttl=600).get_or_load
    assert is_cached(get, "r:1") and is_cached(get, "g:1")
    assert get("r:none", lambda: None) is None
    for key in "r:none", "r:absent", "g:2":
        assert Call(get, key, never).result() is None


def test_a_failover_behind_one_address(start, stack, library, connect, monkeypatch):
    monkeypatch.setattr("larder_cache._core.DELETE_WAIT", 0.1)
    old = start()
    new = start("--replicaof", HOST, old.port)
    link = Link(stack, old)
    cache, idle = (connect(library.Redis(host=HOST, port=link.port)) for _ in range(2))
    cache.get_or_load("k", lambda: 1)
    idle.get_or_load("deleted", lambda: 1)
    until(lambda: new.client.exists("deleted") and old.run("FAILOVER"))
    until(lambda: old.client.info("replication").get("master_link_status") == "up")
    with pytest.raises(Unavailable):
        cache.delete("deleted")
    for _ in range(20):
        assert (cache.get_or_load("missing", lambda: 2), cache.get_or_load("k", never)) == (2, 1)
    link.node = new
    until(lambda: is_cached(idle.get_or_load, "after"))
    until(lambda: not new.client.exists("deleted"))


def test_a_cache_for_each_request_shares_connections_and_outages(node, library):
    errors = []

    async def requests():
        for number in range(20):
            kind = Cache if library is redis else AsyncCache
            cache = kind(library.Redis(host=HOST, port=node.port), f"{number}:", on_error=errors.append, **PATIENT)
            result = cache.get_or_load("k", lambda: 1)
            assert (result if library is redis else await result) == 1

    async def main():
        before = node.client.info("stats")["total_connections_received"]
        await requests()
        assert node.client.info("stats")["total_connections_received"] - before < 10
        node.kill()
        await requests()
        assert len(errors) == 1

    asyncio.run(main())


def test_the_last_cache_closes_the_connections(node):
    first, last = (Cache(redis.Redis(host=HOST, port=node.port), **PATIENT) for _ in range(2))
    first.get_or_load("other", int)
    gate = Gate(1).start(last.get_or_load, "k")
    first.close()
    assert gate.finish() == last.get_or_load("k", never)
    last.close()
    until(lambda: len(node.client.client_list()) == 1)


def test_a_cache_works_at_exit_and_does_not_delay_it(node):
    program = f"""
import atexit, threading, redis, larder_cache
def refuse(thread):  # As Python does during its finalization.
    raise PythonFinalizationError("can't create new thread at interpreter shutdown")
def work(port):
    cache = larder_cache.Cache(redis.Redis("{HOST}", port), on_error=id)
    print(cache.get_or_load("k", lambda: 1))
work({node.reserve()})
atexit.register(work, {node.port})
atexit.register(setattr, threading.Thread, "start", refuse)
"""
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, timeout=PATIENCE, check=True)
    assert (result.stdout, result.stderr) == (b"1\n1\n", b"")
