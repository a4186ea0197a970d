"""writers.py HOST:PORT,...: redis-py and the Python adapter, as writers of main.py."""

import sys
from collections.abc import Callable
from threading import Thread

from larder_cache import Cache
from redis import Redis
from redis.sentinel import Sentinel
from report import keep_writing, say

Writer = tuple[Callable[[int], object], Callable[[int], object]]


def sentinel() -> Sentinel:
    addresses = [(host, int(port)) for host, port in (address.split(":") for address in sys.argv[1].split(","))]
    return Sentinel(addresses, socket_timeout=1)


def plain(name: str, reader: Callable[[Sentinel, str], Redis]) -> Writer:
    sentinels = sentinel()
    primary, source = sentinels.master_for("mymaster"), reader(sentinels, "mymaster")
    return lambda number: primary.set(f"{name}:{number}", 1), lambda number: source.get(f"{name}:{number}")


def adapter(name: str) -> Writer:
    cache = Cache(sentinel().master_for("mymaster"), prefix=f"{name}:", ttl=600)

    def write(number: int) -> None:
        assert cache.set(str(number), 1), "the value was not stored"

    return write, lambda number: cache.get(str(number))


writers = {
    "redis-py": plain("redis-py", Sentinel.master_for),
    "redis-py+replicas": plain("redis-py+replicas", Sentinel.slave_for),
    "larder-python": adapter("larder-python"),
}
say(f"writers {' '.join(writers)}")
for writer_name, functions in writers.items():
    Thread(target=keep_writing, args=(writer_name, *functions)).start()
