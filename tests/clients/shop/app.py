"""app.py NAME PORT: a threaded Django process of the shop, with default settings. ../shop.py sends its calls."""

import os
import sys
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue

from django.conf import settings
from django.core.cache import cache
from django.core.exceptions import ObjectDoesNotExist

THREADS = 16

Query = Callable[[], int]


def page(key: str, ttl: int, query: Query) -> int:
    def load() -> int:
        if version := query():
            return version
        raise ObjectDoesNotExist

    try:
        if sys.argv[1] == "django-get-or-set":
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


VIEWS = {view.__name__: view for view in (page, write, session, lock, store)}
results: dict[str, SimpleQueue[int]] = {}


def answer(number: str, verb: str, key: str, ttl: str) -> None:
    def send(message: object) -> None:
        os.write(sys.stdout.fileno(), f"{number} {message}\n".encode())

    def query() -> int:
        result = results[number] = SimpleQueue()
        send("query")
        return result.get()

    try:
        send(int(VIEWS[verb](key, int(ttl), query)))
    except Exception:  # noqa: BLE001
        traceback.print_exc()
        send("error")


def main() -> None:
    url = f"redis://127.0.0.1:{sys.argv[2]}"
    settings.configure(CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": url}})
    threads = ThreadPoolExecutor(THREADS)
    for line in sys.stdin:
        number, verb, *arguments = line.split()
        if verb == "result":
            results.pop(number).put(int(arguments[0]))
        else:
            threads.submit(answer, number, verb, *arguments)
    # A normal exit would wait for threads whose queries can no longer be answered.
    os._exit(0)


main()
