"""app.py django|flask|redis-py PORT: a process of a threaded application server. ../frameworks.py sends its calls."""

import os
import sys
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import redis

THREADS = 32
VALUE = "value"

Load = Callable[[], str]
# Reads a key; and fetches a key, with a TTL in seconds.
Cache = tuple[Callable[[str], object], Callable[[str, int, Load], str]]


def django_cache(url: str) -> Cache:
    """Django gives each thread its own pool."""
    from django.conf import settings
    from django.core.cache import cache

    settings.configure(CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url}})
    return lambda key: cache.get(key), lambda key, ttl, load: cache.get_or_set(key, load, ttl)


def flask_cache(url: str) -> Cache:
    import flask
    import flask_caching

    app = flask.Flask(__name__)
    cache = flask_caching.Cache(app, config={"CACHE_TYPE": "RedisCache", "CACHE_REDIS_URL": url})

    def fetch(key: str, ttl: int, load: Load) -> str:
        with app.app_context():
            return str(cache.cached(timeout=ttl, key_prefix=key)(load)())

    return cache.get, fetch


def redis_py_cache(url: str) -> Cache:
    client = redis.Redis.from_url(url)

    def fetch(key: str, ttl: int, load: Load) -> str:
        if (cached := client.get(key)) is not None:
            return str(cached.decode())
        value = load()
        client.set(key, value, ex=ttl)
        return value

    return client.get, fetch


def answer(cache: Cache, line: str) -> None:
    number, verb, key, ttl, load_ms = line.split()
    read, fetch = cache
    loads = 0

    def load() -> str:
        nonlocal loads
        loads += 1
        time.sleep(int(load_ms) / 1000)
        return VALUE

    try:
        if verb == "read":
            assert read(key) is None
        else:
            assert fetch(key, int(ttl), load) == VALUE
    except redis.TimeoutError:
        loads = 1
    os.write(sys.stdout.fileno(), f"{number} {loads}\n".encode())


def answer_or_exit(cache: Cache, line: str) -> None:
    try:
        answer(cache, line)
    except Exception:  # noqa: BLE001
        # The executor would hide the error.
        traceback.print_exc()
        os._exit(1)


def main() -> None:
    name, port = sys.argv[1:]
    cache = {"django": django_cache, "flask": flask_cache, "redis-py": redis_py_cache}[name](
        f"redis://127.0.0.1:{port}"
    )
    with ThreadPoolExecutor(THREADS) as threads:
        for line in sys.stdin:
            threads.submit(answer_or_exit, cache, line)


main()
