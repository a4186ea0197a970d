"""Django's Redis backend, with `get_or_set` under a lease.

The other methods send the stock backend's commands over its connections. A deletion is repeated only for keys that
`get_or_set` loads: repeating the release of a lock could take it from its next holder.
"""

import asyncio
import math
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

from asgiref.sync import sync_to_async
from django.core.cache.backends.base import DEFAULT_TIMEOUT
from django.core.cache.backends.redis import RedisCache
from django.core.exceptions import BadRequest, ImproperlyConfigured, ObjectDoesNotExist, PermissionDenied
from django.http import Http404
from redis.exceptions import ClusterCrossSlotError, ResponseError

from ._core import PENDING_MAX, Core, Request, encode_tags
from ._runtime import THREADS, T, Tasks, Work, run
from ._server import CONNECTIONS_MAX, FAULTS

__all__ = ["LarderCache"]

LOADED_KEYS_MAX = 50_000


class _ThreadedTasks(Tasks):
    """Waits on the event loop, but sends from threads, since OPTIONS describe blocking connections."""

    def __init__(self) -> None:
        self.executor = ThreadPoolExecutor(CONNECTIONS_MAX, "larder-cache")

    def spawn(self, work: Work[T]) -> asyncio.Future[T]:
        return asyncio.wrap_future(self.executor.submit(run, work))


class _DjangoCore(Core):
    failures_max = 1
    answers = (Http404, ObjectDoesNotExist, PermissionDenied, BadRequest)
    returns_winner = True

    def __init__(self, client: Any, settings: dict[str, Any]) -> None:
        super().__init__(client.get_client(write=True), THREADS, client._serializer, None, **settings)
        # Keys that `get_or_set` was recently asked for, and other keys whose change has failed.
        self.loaded: set[bytes] = set()
        self.doubtful: set[bytes] = set()

    def reset(self) -> None:
        super().reset()
        self.tasks = _ThreadedTasks()

    def encode(self, value: Any) -> bytes:
        data: Any = self.serializer.dumps(value)
        return str(data).encode() if isinstance(data, (str, int, float)) else bytes(data)

    def decode(self, data: bytes) -> Any:
        return self.serializer.loads(data)


# Django creates a backend for each thread or task. Those with equal settings share one core.
_cores: list[tuple[object, _DjangoCore]] = []


class LarderCache(RedisCache):
    def __init__(self, server: str | list[str], params: dict[str, Any]) -> None:
        super().__init__(server, params)
        settings = params.get("LARDER", {})
        identity = (server, dict(params.get("OPTIONS", {})), dict(settings))
        if not any(known == identity for known, _ in _cores):
            try:
                _cores.append((identity, _DjangoCore(self._cache, settings)))
            except (TypeError, ValueError) as error:
                raise ImproperlyConfigured(f"invalid settings for LarderCache: {error}") from error
        # Threads that race to here all take the first.
        self._core = next(core for known, core in _cores if known == identity)

    def _key(self, key: Any, version: int | None) -> bytes:
        return self.make_key(key, version).encode()

    def _request(self, key: Any, default: Any, timeout: Any, version: int | None, tags: Iterable[str]) -> Request:
        core = self._core
        name = self.make_and_validate_key(key, version).encode()
        if len(core.loaded) >= LOADED_KEYS_MAX:
            core.loaded.clear()
        core.loaded.add(name)
        if name in core.doubtful and core.remember(("DEL", name)):
            core.doubtful.discard(name)
        ttl = self.get_backend_timeout(timeout)
        loader, jitter = (default, core.jitter) if callable(default) else (lambda: default, 0)
        return Request(name, loader, math.inf if ttl is None else ttl, jitter, encode_tags(tags))

    def get_or_set(
        self,
        key: Any,
        default: Any,
        timeout: Any = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        tags: Iterable[str] = (),
    ) -> Any:
        """As in Django, but one caller in all processes runs a callable `default`, and an outage raises nothing."""
        if not callable(default) and not tags:
            return super().get_or_set(key, default, timeout, version)
        return run(self._core.get(THREADS, self._request(key, default, timeout, version, tags)))

    async def aget_or_set(
        self,
        key: Any,
        default: Any,
        timeout: Any = DEFAULT_TIMEOUT,
        version: int | None = None,
        *,
        tags: Iterable[str] = (),
    ) -> Any:
        """See `get_or_set`. `default` may also be a coroutine function."""
        if not callable(default) and not tags:
            return await super().aget_or_set(key, default, timeout, version)
        return await self._core.get(self._core.tasks, self._request(key, default, timeout, version, tags))

    def invalidate(self, *tags: str) -> int:
        """Deletes and counts the keys with any of the tags. Raises `Unavailable`, or `Unsupported` on Redis."""
        return run(self._core.invalidate(encode_tags(tags)))

    async def ainvalidate(self, *tags: str) -> int:
        return await sync_to_async(self.invalidate, thread_sensitive=False)(*tags)

    def _is_deleted(self, key: Any, version: int | None) -> bool:
        return bool(self._core.pending) and self._core.is_pending(self._key(key, version))

    def get(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        return default if self._is_deleted(key, version) else super().get(key, default, version)

    def get_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        return super().get_many([key for key in keys if not self._is_deleted(key, version)], version)

    def has_key(self, key: Any, version: int | None = None) -> bool:
        return not self._is_deleted(key, version) and super().has_key(key, version)

    @contextmanager
    def _changing(self, keys: Iterable[Any], version: int | None) -> Iterator[None]:
        """Surrounds a write. If that fails, `get_or_set` does not return the value that it should have replaced."""
        core = self._core
        names = [self._key(key, version) for key in keys]
        run(core.overtake(names))
        try:
            yield
        except FAULTS:
            for name in names:
                if name in core.loaded:
                    core.remember(("DEL", name))
                elif len(core.doubtful) < PENDING_MAX:
                    core.doubtful.add(name)
            raise
        with core.lock:
            for name in names:
                core.pending.pop(("DEL", name), None)
                core.doubtful.discard(name)

    def add(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        if self._is_deleted(key, version):
            self.delete(key, version)
        return super().add(key, value, timeout, version)

    def set(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> None:
        with self._changing([key], version):
            super().set(key, value, timeout, version)

    def set_many(self, data: dict[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> list[Any]:
        with self._changing(data or (), version):
            try:
                return super().set_many(data, timeout, version)
            except ResponseError as error:  # The stock transaction cannot span nodes.
                if not isinstance(error, ClusterCrossSlotError) and "CROSSSLOT" not in str(error):
                    raise
                ttl: Any = self.get_backend_timeout(timeout)
                pipeline = self._cache.get_client(write=True).pipeline(transaction=False)
                for key, value in data.items():
                    if ttl == 0:
                        pipeline.delete(self._key(key, version))
                    else:
                        pipeline.set(self._key(key, version), self._core.encode(value), ex=ttl)
                pipeline.execute()
                return []

    def delete(self, key: Any, version: int | None = None) -> bool:
        if self._key(key, version) in self._core.loaded:
            return run(self._core.delete(self.make_and_validate_key(key, version).encode()))
        with self._changing([key], version):
            return super().delete(key, version)

    def delete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        keys = list(keys or ())
        with self._changing(keys, version):
            super().delete_many(keys, version)

    async def adelete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        # Django's loop would stop at the first failure, and leave the other keys readable.
        await sync_to_async(self.delete_many)(keys, version)

    def clear(self) -> Any:
        run(self._core.overtake(self._core.flights))
        keys = run(self._core.server.key_per_shard())
        # On a cluster's normal port FLUSHDB covers one node. A script is forwarded to the node of its key.
        for key in keys:
            self._cache.get_client(write=True).eval("return redis.call('FLUSHDB')", 1, key)
        return bool(keys) or super().clear()
