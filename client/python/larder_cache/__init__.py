"""Caching on redis-py that loads a missing key once across processes, and keeps working while the server is down."""

import functools
import inspect
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from typing import Any, Protocol, cast, overload

import redis
import redis.asyncio

from ._bulk import BulkLoad
from ._core import Settings, Unsupported
from ._requests import Request, Serializer, Stats
from ._runtime import THREADS, Tasks, run
from ._server import Unavailable
from ._templates import Templates
from ._values import Loaded

__all__ = ["AsyncCache", "Cache", "Loaded", "Serializer", "Stats", "Unavailable", "Unsupported"]


class _Decorator(Protocol):
    @overload
    def __call__[**P, T](self, function: Callable[P, Loaded[T]], /) -> Callable[P, T]: ...
    @overload
    def __call__[**P, T](self, function: Callable[P, Loaded[T] | None], /) -> Callable[P, T | None]: ...
    @overload
    def __call__[**P, T](self, function: Callable[P, T], /) -> Callable[P, T]: ...


class _AsyncDecorator(Protocol):
    @overload
    def __call__[**P, T](
        self, function: Callable[P, Awaitable[Loaded[T]]], /
    ) -> Callable[P, Coroutine[Any, Any, T]]: ...
    @overload
    def __call__[**P, T](
        self, function: Callable[P, Awaitable[Loaded[T] | None]], /
    ) -> Callable[P, Coroutine[Any, Any, T | None]]: ...
    @overload
    def __call__[**P, T](self, function: Callable[P, Awaitable[T]], /) -> Callable[P, Coroutine[Any, Any, T]]: ...


def _requests[K](
    cache: Settings[Any], ids: Iterable[K], key: Callable[[K], str], ttl: float | None, tags: Iterable[str]
) -> dict[K, Request]:
    if isinstance(ids, str):
        raise TypeError("ids must be a list, not one string")
    template = cache._request("", None, ttl, tags)
    requests = {id: template._replace(key=(cache.prefix + key(id)).encode()) for id in ids}
    if len({request.key for request in requests.values()}) < len(requests):
        raise ValueError("different ids must have different keys")
    return requests


class Cache(Settings[redis.Redis | redis.RedisCluster]):
    """A cache for blocking code. Threads may share it, and it survives a fork."""

    @overload
    def get_or_load[T](
        self, key: str, loader: Callable[[], Loaded[T]], *, ttl: float | None = None, tags: Iterable[str] = ()
    ) -> T: ...
    @overload
    def get_or_load[T](
        self, key: str, loader: Callable[[], Loaded[T] | None], *, ttl: float | None = None, tags: Iterable[str] = ()
    ) -> T | None: ...
    @overload
    def get_or_load[T](
        self, key: str, loader: Callable[[], T], *, ttl: float | None = None, tags: Iterable[str] = ()
    ) -> T: ...
    def get_or_load[T](
        self,
        key: str,
        loader: Callable[[], T],
        *,
        ttl: float | None = None,
        tags: Iterable[str] = (),
    ) -> T:
        """Returns the cached value, or calls `loader` in this thread and stores its result.

        None means that the value does not exist, and is cached for `negative_ttl`. The loader's exception is raised
        unless there is a stale value. An outage raises nothing.
        """
        return cast(T, run(self._core.get(THREADS, self._request(key, loader, ttl, tags))))

    @overload
    def get_or_load_many[K, T](
        self,
        ids: Iterable[K],
        loader: Callable[[list[K]], Mapping[K, Loaded[T] | None]],
        *,
        key: Callable[[K], str] = str,
        ttl: float | None = None,
        tags: Iterable[str] = (),
    ) -> dict[K, T]: ...
    @overload
    def get_or_load_many[K, T](
        self,
        ids: Iterable[K],
        loader: Callable[[list[K]], Mapping[K, T | None]],
        *,
        key: Callable[[K], str] = str,
        ttl: float | None = None,
        tags: Iterable[str] = (),
    ) -> dict[K, T]: ...
    def get_or_load_many[K](
        self,
        ids: Iterable[K],
        loader: Callable[[list[K]], Mapping[K, Any]],
        *,
        key: Callable[[K], str] = str,
        ttl: float | None = None,
        tags: Iterable[str] = (),
    ) -> dict[K, Any]:
        """Returns the values that exist, in the order of `ids`. `key` turns an id into its key.

        `loader` gets the ids that are not cached, and returns a dict of those that exist. It is called again only for
        ids whose load by another caller has failed.
        """
        return run(BulkLoad(self._core, THREADS, _requests(self, ids, key, ttl, tags), loader).run())

    def cached(self, key: str, *, ttl: float | None = None, tags: Iterable[str] = ()) -> _Decorator:
        """Makes a function the loader of `get_or_load`. The key and tags may name its parameters: `"user:{id}"`."""

        def decorate(function: Callable[..., Any]) -> Callable[..., Any]:
            if inspect.iscoroutinefunction(function):
                raise TypeError(f"{function.__name__} is async: use AsyncCache")
            templates = Templates(function, key, tags)

            @functools.wraps(function)
            def call(*args: Any, **kwargs: Any) -> Any:
                name, *names = templates.fill(args, kwargs)
                return self.get_or_load(name, lambda: function(*args, **kwargs), ttl=ttl, tags=names)

            return call

        return decorate

    def get(self, key: str, default: Any = None) -> Any:
        """Returns the fresh value, None for a cached absence, or else `default`, also in an outage. Never waits."""
        return run(self._core.peek(THREADS, self._request(key, None, None, ()), default))

    def set(self, key: str, value: Any, *, ttl: float | None = None, tags: Iterable[str] = ()) -> bool:
        """Stores a value and rejects the key's running loads. If it cannot, it is a `delete` and returns False."""
        return run(self._core.set(*self._request(key, None, ttl, tags).with_result(value)))

    def delete(self, key: str) -> bool:
        """Deletes a key and rejects its running loads. Returns whether it existed, or raises `Unavailable`."""
        return run(self._core.delete((self.prefix + key).encode()))

    def invalidate(self, *tags: str) -> int:
        """Deletes and counts the keys with any of the tags. Raises `Unavailable`, or `Unsupported` on Redis."""
        return run(self._core.invalidate(tags))

    def stats(self) -> Stats:
        """The counters of this cache object."""
        return Stats(**self._counts)

    def close(self) -> None:
        """Closes the connections and drops pending deletions, unless another cache shares them."""
        run(self._core.leave(self))


class AsyncCache(Settings[redis.asyncio.Redis | redis.asyncio.RedisCluster]):
    """`Cache` for asyncio. Each event loop has its own connections."""

    _runtime = Tasks

    @overload
    async def get_or_load[T](
        self,
        key: str,
        loader: Callable[[], Awaitable[Loaded[T]]],
        *,
        ttl: float | None = None,
        tags: Iterable[str] = (),
    ) -> T: ...
    @overload
    async def get_or_load[T](
        self,
        key: str,
        loader: Callable[[], Awaitable[Loaded[T] | None]],
        *,
        ttl: float | None = None,
        tags: Iterable[str] = (),
    ) -> T | None: ...
    @overload
    async def get_or_load[T](
        self, key: str, loader: Callable[[], Awaitable[T]], *, ttl: float | None = None, tags: Iterable[str] = ()
    ) -> T: ...
    async def get_or_load[T](
        self,
        key: str,
        loader: Callable[[], Awaitable[T]],
        *,
        ttl: float | None = None,
        tags: Iterable[str] = (),
    ) -> T:
        """See `Cache.get_or_load`. The loader runs in this task; if that is cancelled, the next caller loads."""
        core = self._core
        return cast(T, await core.get(core.runtime, self._request(key, loader, ttl, tags)))

    @overload
    async def get_or_load_many[K, T](
        self,
        ids: Iterable[K],
        loader: Callable[[list[K]], Awaitable[Mapping[K, Loaded[T] | None]]],
        *,
        key: Callable[[K], str] = str,
        ttl: float | None = None,
        tags: Iterable[str] = (),
    ) -> dict[K, T]: ...
    @overload
    async def get_or_load_many[K, T](
        self,
        ids: Iterable[K],
        loader: Callable[[list[K]], Awaitable[Mapping[K, T | None]]],
        *,
        key: Callable[[K], str] = str,
        ttl: float | None = None,
        tags: Iterable[str] = (),
    ) -> dict[K, T]: ...
    async def get_or_load_many[K](
        self,
        ids: Iterable[K],
        loader: Callable[[list[K]], Awaitable[Mapping[K, Any]]],
        *,
        key: Callable[[K], str] = str,
        ttl: float | None = None,
        tags: Iterable[str] = (),
    ) -> dict[K, Any]:
        """See `Cache.get_or_load_many`."""
        core = self._core
        return await BulkLoad(core, core.runtime, _requests(self, ids, key, ttl, tags), loader).run()

    def cached(self, key: str, *, ttl: float | None = None, tags: Iterable[str] = ()) -> _AsyncDecorator:
        """See `Cache.cached`."""

        def decorate(function: Callable[..., Any]) -> Callable[..., Any]:
            templates = Templates(function, key, tags)

            @functools.wraps(function)
            async def call(*args: Any, **kwargs: Any) -> Any:
                name, *names = templates.fill(args, kwargs)
                return await self.get_or_load(name, lambda: function(*args, **kwargs), ttl=ttl, tags=names)

            return call

        return decorate

    async def get(self, key: str, default: Any = None) -> Any:
        """See `Cache.get`."""
        core = self._core
        return await core.peek(core.runtime, self._request(key, None, None, ()), default)

    async def set(self, key: str, value: Any, *, ttl: float | None = None, tags: Iterable[str] = ()) -> bool:
        """See `Cache.set`. The write goes on if the caller is cancelled."""
        core = self._core
        return await core.runtime.shield(core.set(*self._request(key, None, ttl, tags).with_result(value)))

    async def delete(self, key: str) -> bool:
        """See `Cache.delete`. The deletion goes on if the caller is cancelled."""
        return await self._core.runtime.shield(self._core.delete((self.prefix + key).encode()))

    async def invalidate(self, *tags: str) -> int:
        """See `Cache.invalidate`. The invalidation goes on if the caller is cancelled."""
        return await self._core.runtime.shield(self._core.invalidate(tags))

    def stats(self) -> Stats:
        """See `Cache.stats`."""
        return Stats(**self._counts)

    async def aclose(self) -> None:
        """See `Cache.close`."""
        await self._core.leave(self)
