"""Caching on redis-py that loads a missing key once across processes, and keeps working while the server is down."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterable
from typing import ClassVar, Generic, TypeVar, cast

import redis
import redis.asyncio

from ._core import Core, Request, Serializer, Unsupported, duration, encode_tags
from ._runtime import THREADS, Runtime, T, Tasks, Threads, run
from ._server import Unavailable

__all__ = ["AsyncCache", "Cache", "Serializer", "Unavailable", "Unsupported"]

Client = TypeVar("Client")


class _Base(Generic[Client]):
    _runtime: ClassVar[type[Runtime]]

    def __init__(
        self,
        redis_client: Client,
        prefix: str = "",
        ttl: float = 60,
        negative_ttl: float = 10,
        stale: float = 0,
        jitter: float = 0.1,
        *,
        serializer: Serializer = json,
        server_timeout: float = 0.5,
        wait_max: float = 10,
        load_max: float = 60,
        on_error: Callable[[Exception], object] | None = None,
    ) -> None:
        """Takes the client's addresses and settings, and connects on first use. Times are in seconds."""
        self._prefix = prefix
        self._ttl = duration("ttl", ttl)
        options = (stale, jitter, server_timeout, wait_max, load_max, on_error)
        self._core = Core(redis_client, self._runtime(), serializer, duration("negative_ttl", negative_ttl), *options)

    def _key(self, key: str) -> bytes:
        return (self._prefix + key).encode()

    def _request(self, key: str, loader: Callable[[], object], ttl: float | None, tags: Iterable[str]) -> Request:
        ttl = self._ttl if ttl is None else duration("ttl", ttl)
        return Request(self._key(key), loader, ttl, self._core.jitter, encode_tags(tags))


class Cache(_Base[redis.Redis | redis.RedisCluster]):
    """A cache for blocking code. Threads may share it, and it survives a fork."""

    _runtime = Threads

    def get_or_load(
        self, key: str, loader: Callable[[], T], *, ttl: float | None = None, tags: Iterable[str] = ()
    ) -> T:
        """Returns the cached value, or calls `loader` in this thread and stores its result.

        None means that the value does not exist, and is cached for `negative_ttl`. The loader's exception is raised
        unless there is a stale value. An outage raises nothing.
        """
        return cast(T, run(self._core.get(THREADS, self._request(key, loader, ttl, tags))))

    def delete(self, key: str) -> bool:
        """Deletes a key and rejects its running loads. Returns whether it existed, or raises `Unavailable`."""
        return run(self._core.delete(self._key(key)))

    def invalidate(self, *tags: str) -> int:
        """Deletes and counts the keys with any of the tags. Raises `Unavailable`, or `Unsupported` on Redis."""
        return run(self._core.invalidate(encode_tags(tags)))

    def close(self) -> None:
        """Closes the cache's own connections and ends its background work, including pending deletions."""
        run(self._core.server.close())


class AsyncCache(_Base[redis.asyncio.Redis | redis.asyncio.RedisCluster]):
    """`Cache` for asyncio. It serves one event loop at a time."""

    _runtime = Tasks
    _loop: asyncio.AbstractEventLoop | None = None

    def _tasks(self) -> Tasks:
        loop = asyncio.get_running_loop()
        tasks = cast(Tasks, self._core.runtime)
        if loop is not self._loop:
            if self._loop and self._loop.is_running():
                raise RuntimeError("this AsyncCache is in use by another event loop")
            self._loop = loop
            self._core.reset()
            tasks.running.clear()
        return tasks

    async def get_or_load(
        self, key: str, loader: Callable[[], Awaitable[T]], *, ttl: float | None = None, tags: Iterable[str] = ()
    ) -> T:
        """See `Cache.get_or_load`. The loader runs in this task; if that is cancelled, the next caller loads."""
        return cast(T, await self._core.get(self._tasks(), self._request(key, loader, ttl, tags)))

    async def delete(self, key: str) -> bool:
        """See `Cache.delete`. The deletion goes on if the caller is cancelled."""
        return await self._tasks().shield(self._core.delete(self._key(key)))

    async def invalidate(self, *tags: str) -> int:
        """See `Cache.invalidate`. The invalidation goes on if the caller is cancelled."""
        return await self._tasks().shield(self._core.invalidate(encode_tags(tags)))

    async def aclose(self) -> None:
        """See `Cache.close`."""
        running = self._tasks().running
        await self._core.server.close()
        for task in running:
            task.cancel()
        await asyncio.gather(*running, return_exceptions=True)
