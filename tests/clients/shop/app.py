"""app.py NAME PORT: a threaded Django process of the shop, with default settings. ../shop.py sends its calls."""

import sys

from calls import Query, serve
from django.conf import settings
from django.core.cache import cache
from django.core.exceptions import ObjectDoesNotExist

THREADS = 16
NAME, PORT = sys.argv[1:]


def page(key: str, ttl: int, query: Query) -> int:
    if NAME in ("django-adapter", "django-control"):
        return cache.get_or_set(key, lambda: query() or None, ttl) or 0

    def load() -> int:
        if version := query():
            return version
        raise ObjectDoesNotExist

    try:
        if NAME == "django-get-or-set":
            return cache.get_or_set(key, load, ttl)
        if (version := cache.get(key)) is None:
            cache.set(key, version := load(), ttl)
        return version
    except ObjectDoesNotExist:
        return 0


def write(key: str, _ttl: int, query: Query) -> int:
    version = query()
    cache.delete(key)
    return version


def session(key: str, ttl: int, _query: Query) -> int:
    if value := cache.get(key, 0):
        cache.set(key, value, ttl)
    return value


def lock(key: str, ttl: int, query: Query) -> int:
    if not cache.add(key, 1, ttl):
        return 0
    query()
    cache.delete(key)
    return 1


def store(key: str, ttl: int, _query: Query) -> int:
    cache.set(key, 1, ttl)
    return 1


backend = (
    "larder_cache.django.LarderCache" if NAME == "django-adapter" else "django.core.cache.backends.redis.RedisCache"
)
settings.configure(CACHES={"default": {"BACKEND": backend, "LOCATION": f"redis://127.0.0.1:{PORT}"}})
serve(page, write, session, lock, store, threads=THREADS)
