"""Caching on redis-py that loads a missing key once across processes, and keeps working while the server is down."""

from collections.abc import Awaitable, Callable, Iterable
from typing import cast

import redis
import redis.asyncio

from ._core import Serializer, Settings, Unsupported
from ._runtime import THREADS, T, Tasks, run
from ._server import Unavailable

__all__ = ["AsyncCache", "Cache", "Serializer", "Unavailable", "Unsupported"]


class Cache(Settings[redis.Redis | redis.RedisCluster]):
    """A cache for blocking code. Threads may share it, and it survives a fork."""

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
        return run(self._core.delete((self.prefix + key).encode()))

    def invalidate(self, *tags: str) -> int:
        """Deletes and counts the keys with any of the tags. Raises `Unavailable`, or `Unsupported` on Redis."""
        return run(self._core.invalidate(tags))

    def close(self) -> None:
        """Closes the connections and drops pending deletions, unless another cache shares them."""
        run(self._core.leave(self))


class AsyncCache(Settings[redis.asyncio.Redis | redis.asyncio.RedisCluster]):
    """`Cache` for asyncio. Each event loop has its own connections."""

    _runtime = Tasks

    async def get_or_load(
        self, key: str, loader: Callable[[], Awaitable[T]], *, ttl: float | None = None, tags: Iterable[str] = ()
    ) -> T:
        """See `Cache.get_or_load`. The loader runs in this task; if that is cancelled, the next caller loads."""
        core = self._core
        return cast(T, await core.get(core.runtime, self._request(key, loader, ttl, tags)))

    async def delete(self, key: str) -> bool:
        """See `Cache.delete`. The deletion goes on if the caller is cancelled."""
        return await self._core.runtime.shield(self._core.delete((self.prefix + key).encode()))

    async def invalidate(self, *tags: str) -> int:
        """See `Cache.invalidate`. The invalidation goes on if the caller is cancelled."""
        return await self._core.runtime.shield(self._core.invalidate(tags))

    async def aclose(self) -> None:
        """See `Cache.close`."""
        await self._core.leave(self)
