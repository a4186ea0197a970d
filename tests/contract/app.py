"""`app.py threads|asyncio`: the Python adapter as an application of README.md."""

import asyncio
import functools
import os
import sys
import threading
import traceback
import types
from concurrent.futures import Future

import redis
import redis.asyncio
from larder_cache import AsyncCache, Cache, Loaded

IS_ASYNC = sys.argv[1] == "asyncio"
READERS = 100
BYTES = types.SimpleNamespace(dumps=bytes, loads=bytes)
results = {}
state = types.SimpleNamespace()
loop = asyncio.new_event_loop()


def send(number, message):
    os.write(sys.stdout.fileno(), f"{number} {message}\n".encode())


def run(result):
    return asyncio.run_coroutine_threadsafe(result, loop).result() if IS_ASYNC else result


def parse(word):
    if word == "error":
        raise LookupError("the loader has failed")
    return None if word == "null" else bytes.fromhex(word[1:])


def show(value):
    return "null" if value is None else f"x{value[:64].hex()}"


def loader(number, convert):
    def ask():
        result = results[number] = Future()
        send(number, "query")
        return result

    async def load_async(*ids):
        return convert(parse(await asyncio.wrap_future(ask())), *ids)

    return load_async if IS_ASYNC else lambda *ids: convert(parse(ask().result()), *ids)


def open_cache(ports, options):
    library = redis.asyncio if IS_ASYNC else redis
    kind = library.RedisCluster if len(ports) > 1 else library.Redis
    login = {"username": "app", "password": "secret"} if options["user"] == "app" else {}
    state.client = kind(host="127.0.0.1", port=int(ports[0]), **login)
    names = ("ttl", "negative-ttl", "stale", "server-timeout", "local-age")
    times = {name.replace("-", "_"): int(options[name]) / 1000 for name in names}
    settings = {"serializer": BYTES, "wait_max": 600, "local_bytes": int(options["local-bytes"]), **times}
    state.cache = (AsyncCache if IS_ASYNC else Cache)(state.client, "c::", **settings)


def burst(read, count):
    values = []

    async def read_async():
        for _ in range(count // READERS):
            value = await read()
        values.append(value)

    async def read_all():
        await asyncio.gather(*(read_async() for _ in range(READERS)))

    def read_blocking():
        values.append([read() for _ in range(count // READERS)][-1])

    if IS_ASYNC:
        run(read_all())
    else:
        threads = [threading.Thread(target=read_blocking) for _ in range(READERS)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    return values[READERS - 1]


def call(number, verb, arguments, options):
    def chosen(value):
        ttl = int(options["ttl"]) / 1000 if "ttl" in options else None
        return Loaded(value, ttl=ttl, tags=options.get("late-tag", "").split())

    def page(value, ids):
        return {id: value + id.encode() for id in ids if id != "none"}

    tags = options.get("tag", "").split()
    match verb, arguments:
        case "open", [ports]:
            open_cache(ports.split(","), options)
        case "close", []:
            run(state.cache.aclose() if IS_ASYNC else state.cache.close())
            run(state.client.aclose() if IS_ASYNC else state.client.close())
        case "load", [key]:
            return show(run(state.cache.get_or_load(key, loader(number, chosen), tags=tags)))
        case "many", [keys]:
            found = run(state.cache.get_or_load_many(keys.split(","), loader(number, page)))
            return ",".join(show(found.get(key)) for key in keys.split(","))
        case "burst", [key, count]:
            return show(burst(functools.partial(state.cache.get_or_load, key, lambda: b"loaded"), int(count)))
        case "get", [key]:
            return show(run(state.cache.get(key)))
        case "read-through", [key]:
            return show(run(state.client.get(f"c::{key}")))
        case "set", [key, value]:
            return "ok" if run(state.cache.set(key, parse(value))) else "error"
        case "delete", [key]:
            run(state.cache.delete(key))
        case "invalidate", [tag]:
            run(state.cache.invalidate(tag))
        case _:
            raise ValueError(f"unknown call: {verb}")
    return "ok"


def answer(number, verb, words):
    try:
        options = dict(word.split("=") for word in words if "=" in word)
        send(number, call(number, verb, [word for word in words if "=" not in word], options))
    except Exception:  # noqa: BLE001
        traceback.print_exc()
        send(number, "error")


threading.Thread(target=loop.run_forever, daemon=True).start()
for line in sys.stdin:
    number, verb, *words = line.split()
    if verb == "result":
        results.pop(number).set_result(words[0])
    else:
        threading.Thread(target=answer, args=(number, verb, words), daemon=True).start()
