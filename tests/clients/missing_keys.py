"""missing_keys.py PORT [NAME...]: negative entries and guards, with the caches of Django, Rails, Laravel and phpredis.

Each application can do two things. `fetch` reads a key through its cache from an empty database, checks that the result
is its "nothing", and returns the number of loads. `delete` deletes by pattern.
"""

import subprocess
import sys
from functools import partial
from pathlib import Path

import redis
from django.conf import settings
from django.core.cache.backends.redis import RedisCache
from django_redis.cache import RedisCache as DjangoRedisCache

NEGATIVE_TTL = 60
JSON = "django_redis.serializers.json.JSONSerializer"


def django(backend, options, port, verb, key):
    cache = backend(f"redis://127.0.0.1:{port}", {"OPTIONS": options})
    loads = []
    if verb == "fetch":
        assert cache.get_or_set(key, lambda: loads.append(key), 3600) is None
    elif backend is DjangoRedisCache:
        cache.delete_pattern(key)
    else:
        client = redis.Redis("127.0.0.1", port)
        for name in client.keys(cache.make_key(key)):
            client.delete(name)
    return len(loads)


def script(interpreter, suffix, *arguments):
    command = [interpreter, Path(__file__).with_suffix(suffix), *map(str, arguments)]
    return int(subprocess.check_output(command, timeout=60))


# The marker of each application, and the prefix that it adds to keys.
APPLICATIONS = {
    "django": ("django", ":1:", partial(django, RedisCache, {})),
    "django-redis": ("django", ":1:", partial(django, DjangoRedisCache, {})),
    "django-redis-pickle-0": ("django", ":1:", partial(django, DjangoRedisCache, {"PICKLE_VERSION": 0})),
    "django-redis-json": ("json", ":1:", partial(django, DjangoRedisCache, {"SERIALIZER": JSON})),
    "rails": ("rails", "", partial(script, "ruby", ".rb")),
    "laravel": ("laravel", "", partial(script, "php", ".php", "laravel")),
    "phpredis": ("php", "", partial(script, "php", ".php", "php")),
    "phpredis-igbinary": ("hex:0000000200", "", partial(script, "php", ".php", "igbinary")),
}


def check_negative_entries(client, prefix, call):
    assert call("fetch", "product:1") == 1
    assert 0 < client.ttl(f"{prefix}1") <= NEGATIVE_TTL and client.dbsize() == 0, "the marker is not recognised"
    assert client.keys(f"{prefix}*") == [f"{prefix}1".encode()]
    assert call("fetch", "product:1") == 0
    for pattern in ("product:*", "*"):
        call("delete", pattern)
        assert call("fetch", "product:1") == 1, f"deleting {pattern} has left the negative entry"


def check_guard(client, prefix, call):
    client.execute_command("CACHE.GUARD", "RESERVE", "known", "1e-6", 1000)
    client.execute_command("CACHE.RULE", "SET", prefix, "guard", "known")
    assert call("fetch", "product:2") == 0, "the guard's answer counts as a miss"
    client.execute_command("CACHE.GUARD", "ADD", "known", f"{prefix}2")
    assert call("fetch", "product:2") == 1


def main(port, names):
    settings.configure()
    client = redis.Redis("127.0.0.1", port)
    for name in names:
        marker, namespace, application = APPLICATIONS[name]
        prefix = f"{namespace}product:"
        for lease in ("off", "on"):
            print(f"{name}, lease {lease}", flush=True)
            fields = f"lease {lease} absent-marker {marker} negative-ttl {NEGATIVE_TTL}s"
            client.flushall()
            client.execute_command("CACHE.RULE", "SET", prefix, *fields.split())
            try:
                check_negative_entries(client, prefix, partial(application, port))
                check_guard(client, prefix, partial(application, port))
            finally:
                client.execute_command("CACHE.RULE", "DEL", prefix)


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2:] or APPLICATIONS)
