"""The option `miss_on_error`."""

import asyncio

import pytest
import redis
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache
from django.core.exceptions import ImproperlyConfigured
from django.test import override_settings
from django_site import MIDDLEWARE, renders, wsgi
from support import PATIENCE, PATIENT, until

from larder_cache.django import LarderCache


def params(node, value, **settings):
    options = {"miss_on_error": value, "socket_timeout": PATIENCE}
    backend = "larder_cache.django.LarderCache"
    return {"BACKEND": backend, "LOCATION": node.url, "OPTIONS": options, "LARDER": PATIENT | settings}


def test_pages_that_use_the_cache_are_served_while_it_is_down(node):
    def render():
        if cache.get("site:roots") is None:
            cache.set("site:roots", ["/"])
        cache.set_many({"site:rendition": 1})
        return cache.get_or_set("site:name", "served")

    node.kill()
    stock = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": node.url}
    cases = [(params(node, False), 500), (params(node, ["other:"]), 500), (stock, 500)]
    for default, expected in *cases, (params(node, ["site:"]), "served"), (params(node, True), "served"):
        with override_settings(CACHES={"default": default}, MIDDLEWARE=MIDDLEWARE):
            renders.clear()
            renders.append(render)
            assert wsgi("/plain") == expected


def test_only_reads_and_sets_of_the_listed_keys_are_spared(either):
    errors = []
    backend = LarderCache(either.url, params(either, ["a", "b"], on_error=errors.append) | {"KEY_PREFIX": "shop"})
    backend.set_many({"a": "old", "b": "kept"})
    assert backend.get("a") == "old"
    either.client.save()
    either.kill()
    assert (backend.get("a", 7), backend.get_many(iter("ab")), backend.has_key("b")) == (7, {}, False)
    assert asyncio.run(backend.aget_or_set("a2", 7)) == 7
    backend.set("a", "new")
    assert any("not stored" in str(error) for error in errors)
    calls = [
        lambda: backend.get("c"),
        lambda: backend.get_many("bc"),
        lambda: backend.set("c", 1),
        lambda: backend.set("b", 1, 0),
        lambda: backend.set_many({"b": 1}, 0),
        lambda: backend.add("b", 1),
        lambda: backend.incr("b"),
        lambda: backend.touch("b"),
        lambda: backend.delete("b"),
        lambda: backend.delete_many(["b"]),
        backend.clear,
    ]
    for call in calls:
        with pytest.raises(redis.ConnectionError):
            call()
    either.start()
    assert backend.get("a") is None
    until(lambda: not either.client.exists("shop:1:a") and backend.get("b") == "kept")


def test_the_deletion_after_a_failed_write_spares_the_next(node, write_beside_repetition):
    backend = LarderCache(node.url, params(node, True))
    node.kill()
    backend.set("k", "lost")
    write_beside_repetition(lambda: backend.set("k", "new"))
    assert backend.get("k") == "new"


def test_a_lost_session_write_raises(node):
    with override_settings(CACHES={"default": params(node, True)}):
        session = SessionStore()
        session["user"] = 1
        session.save()
        node.kill()
        for call in session.save, session.delete, SessionStore().create, lambda: cache.set(session.cache_key, {}):
            with pytest.raises(redis.ConnectionError):
                call()


def test_a_wrong_password_raises(start):
    node = start()
    node.run("ACL", "SETUSER", "default", "resetpass", ">secret")
    with pytest.raises(redis.AuthenticationError):
        LarderCache(node.url, params(node, True)).get("k")


def test_bad_values_are_refused(node):
    for value in "site:", "True", 1, None, [b"site:"], ["a", None], {"a": True}:
        with pytest.raises(ImproperlyConfigured, match="miss_on_error.*list of key prefixes"):
            LarderCache(node.url, params(node, value))
