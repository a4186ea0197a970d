"""Django's Redis backend, with `get_or_set`, pages and template fragments under leases.

The other calls send the stock backend's commands over its connections. A deletion is repeated only for keys that
`get_or_set` loads or `miss_on_error` covers: repeating the release of a lock could take it from its next holder.
"""

import asyncio
import functools
import math
import os
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from time import monotonic
from typing import Any

from asgiref.sync import sync_to_async
from django.core.cache.backends.base import DEFAULT_TIMEOUT
from django.core.cache.backends.redis import RedisCache, RedisCacheClient
from django.core.exceptions import BadRequest, ImproperlyConfigured, ObjectDoesNotExist, PermissionDenied
from django.http import Http404
from redis.exceptions import AuthenticationError, ClusterCrossSlotError, NoPermissionError, ResponseError

from ._core import PENDING_MAX, Core, Settings, is_refused
from ._django_keys import PAGE_PREFIXES
from ._django_options import MissOnError
from ._django_pages import Pages
from ._requests import Request
from ._runtime import THREADS, Tasks, Work, run
from ._server import CONNECTIONS_MAX, FAULTS, Unavailable, fields

__all__ = ["LarderCache"]

LOADED_KEYS_MAX = 50_000
SOCKET_TIMEOUT = 5
executor = functools.cache(lambda pid: ThreadPoolExecutor(CONNECTIONS_MAX, "larder-cache"))


class _ThreadedTasks(Tasks):
    """Waits on the event loop, but sends from threads, since OPTIONS describe blocking connections."""

    def spawn[T](self, work: Work[T]) -> asyncio.Future[T]:
        return asyncio.wrap_future(executor(os.getpid()).submit(run, work))


class _DjangoSettings(Settings[Any]):
    _failures_max = 1
    _answers = (Http404, ObjectDoesNotExist, PermissionDenied, BadRequest)
    _returns_winner = True

    def _encode(self, value: Any) -> bytes:
        data: Any = self.serializer.dumps(value)
        return str(data).encode() if isinstance(data, (str, int, float)) else bytes(data)

    def _decode(self, data: bytes) -> Any:
        return self.serializer.loads(data)


class _Guarded:
    """Django's client behind the breaker. A call fails at once only if the outage has outlasted its timeout."""

    __class__: Any = RedisCacheClient  # For `isinstance`.

    def __init__(self, client: Any, core: Core) -> None:
        self.client = client
        self.core = core

    def __getattr__(self, name: str) -> Any:
        found = getattr(self.client, name)
        if name in ("set", "delete", "set_many", "delete_many"):
            return functools.partial(self.change, found)
        is_read = name in ("get", "get_many", "has_key") and len(self.client._servers) == 1  # Otherwise from a replica.
        return functools.partial(self.call, found) if is_read or name in ("add", "touch", "incr") else found

    def change(self, method: Any, keys: Any, *arguments: Any) -> Any:
        """If a write fails, `get_or_set` does not return the value that it should have replaced."""
        core = self.core
        names = [key.encode() for key in ([keys] if isinstance(keys, str) else keys)]

        async def send() -> Any:
            result = self.call(method, keys, *arguments)
            with core.lock:
                for name in names:
                    core.pending.pop(("DEL", name), None)
                    core.doubtful.discard(name)
            return result

        run(core.overtake(names))
        try:
            return run(core.in_turn({("DEL", name) for name in names}, send))
        except FAULTS:
            for name in names:
                if name in core.loaded:
                    core.remember(("DEL", name))
                elif len(core.doubtful) < PENDING_MAX:
                    core.doubtful.add(name)
            raise

    def call(self, method: Any, keys: Any, *arguments: Any) -> Any:
        server = self.core.server
        now = monotonic()
        shards = {server.shard(key): key for key in map(str.encode, [keys] if isinstance(keys, str) else keys)}
        timeout = server.template.connection_kwargs["socket_timeout"] or math.inf
        if any(now - server.outages.get(shard, now) >= timeout for shard in shards):
            raise Unavailable("the cache server is down")
        try:
            return method(keys, *arguments)
        except FAULTS as error:
            if len(shards) == 1 and not isinstance(error, AuthenticationError):
                server.trip(*shards.popitem(), now, error)
            raise


class LarderCache(RedisCache):
    def __init__(self, server: str | list[str], params: dict[str, Any]) -> None:
        super().__init__(server, params)
        timeouts = {"socket_timeout": SOCKET_TIMEOUT, "socket_connect_timeout": SOCKET_TIMEOUT}
        self._options = timeouts | params.get("OPTIONS", {})
        self._miss_on_error = MissOnError(self._options.pop("miss_on_error", False))
        stock: Any = self._cache
        client = stock.get_client(write=True)
        settings = params.get("LARDER", {})
        if "local_bytes" in settings or "local_age" in settings:
            raise ImproperlyConfigured("LarderCache has no local copies, since it also keeps sessions and locks")
        try:
            self._settings = _DjangoSettings(client, "", math.inf, 0, serializer=stock._serializer, **settings)
        except (TypeError, ValueError) as error:
            raise ImproperlyConfigured(f"invalid settings for LarderCache: {error}") from error
        self._core = self._settings._core
        self._guarded = self.__dict__["_cache"] = _Guarded(stock, self._core)
        self._has_replicas = len(stock._servers) > 1
        self._pages = Pages(self, self._settings, self._core, self._has_replicas)

    def _key(self, key: Any, version: int | None) -> bytes:
        return self.make_key(key, version).encode()

    def _request(self, key: Any, default: Any, timeout: Any, version: int | None, tags: Iterable[str]) -> Request:
        core = self._core
        self._pages.cancel(key, version)
        name = self.make_and_validate_key(key, version).encode()
        if len(core.loaded) >= LOADED_KEYS_MAX:
            core.loaded.clear()
        core.loaded.add(name)
        if name in core.doubtful and core.remember(("DEL", name)):
            core.doubtful.discard(name)
        request = self._settings._request(name.decode(), default, self.get_backend_timeout(timeout), tags)
        return request if callable(default) else request._replace(loader=lambda: default, jitter=0)

    def get_or_set(
        self, key: Any, default: Any, timeout: Any = DEFAULT_TIMEOUT, version: Any = None, *, tags: Iterable[str] = ()
    ) -> Any:
        """As in Django, but one caller in all processes runs a callable `default`, and an outage raises nothing."""
        if not callable(default) and not tags:
            return self._read(
                lambda: RedisCache.get_or_set(self, key, default, timeout, version), [key], version, default
            )
        return run(self._core.get(THREADS, self._request(key, default, timeout, version, tags)))

    async def aget_or_set(
        self, key: Any, default: Any, timeout: Any = DEFAULT_TIMEOUT, version: Any = None, *, tags: Iterable[str] = ()
    ) -> Any:
        """See `get_or_set`. `default` may also be a coroutine function."""
        if not callable(default) and not tags:
            return await sync_to_async(self.get_or_set)(key, default, timeout, version)
        return await self._core.get(_ThreadedTasks(), self._request(key, default, timeout, version, tags))

    def invalidate(self, *tags: str) -> int:
        """Deletes and counts the keys with any of the tags. Raises `Unavailable`, or `Unsupported` on Redis."""
        return run(self._core.invalidate(tags))

    async def ainvalidate(self, *tags: str) -> int:
        return await sync_to_async(self.invalidate, thread_sensitive=False)(*tags)

    def _is_deleted(self, key: Any, version: int | None) -> bool:
        return bool(self._core.pending) and self._core.is_pending(self._key(key, version))

    def _page(self, method: Any, key: str, version: int | None, *arguments: Any) -> Any:
        """Reads or stores a rendered page without a lease. Returns None in an outage."""
        try:
            return None if self._core.server.outage(self._key(key, version)) else method(key, *arguments, version)
        except FAULTS as error:
            if isinstance(error, AuthenticationError):
                raise

    def _is_down(self, keys: list[Any], version: int | None) -> bool:
        server = self._core.server
        return bool(server.outages) and any(server.outage(self._key(key, version)) for key in keys)

    def _read[T](self, read: Callable[[], T], keys: list[Any], version: int | None, miss: T) -> T:
        """Returns `miss` in an outage if the site has asked for that. A false miss could open a lock or lift a limit."""
        if not self._miss_on_error.covers(keys):
            return read()
        if not self._has_replicas and self._is_down(keys, version):
            return miss
        try:
            return read()
        except AuthenticationError:
            raise
        except FAULTS as error:
            self._core.report(error, self._settings)
            return miss

    def _write(self, write: Callable[[], object], keys: list[Any], timeout: Any, version: int | None) -> None:
        """Under `miss_on_error`, reports a failed write, and deletes the value that it should have replaced."""
        if self.get_backend_timeout(timeout) == 0:
            self._outdate_renders(keys, version)
            write()
            return
        if not self._miss_on_error.covers(keys):
            write()
            return
        try:
            if not self._is_down(keys, version):
                write()
                return
        except AuthenticationError:
            raise
        except FAULTS:
            pass
        core = self._core
        names = [self._key(key, version) for key in keys]
        run(core.overtake(names))
        fate = "the old one is deleted in the background"
        for name in names:
            if len(core.pending) < PENDING_MAX // 2 or core.is_pending(name):  # The rest is kept for deletions.
                core.remember(("DEL", name))
            else:
                fate = "too many deletions are pending to remove the old one"
        core.report(Unavailable(f"the cache server is down, so a value was not stored; {fate}"), self._settings)

    def _outdate_renders(self, keys: list[Any], version: int | None) -> None:
        """Ends the leases on other keys under which these may be rendered. It must precede their deletion."""
        exists = functools.partial(self._guarded.call, self._settings.redis_client.exists)
        # In an outage the deletion itself fails, and is repeated if it may be.
        with suppress(*FAULTS, NoPermissionError):
            if names := self._pages.guards(keys, version, exists):
                self._guarded.call(self._guarded.client.delete_many, names)

    def get(self, key: Any, default: Any = None, version: int | None = None) -> Any:
        if self._is_deleted(key, version):
            return default
        read = super().get
        if default is None and str(key).startswith(PAGE_PREFIXES):
            return self._pages.get(key, version, lambda: self._page(read, key, version, None))
        return self._read(lambda: read(key, default, version), [key], version, default)

    def get_many(self, keys: Iterable[Any], version: int | None = None) -> dict[Any, Any]:
        wanted = [key for key in keys if not self._is_deleted(key, version)]
        return self._read(functools.partial(super().get_many, wanted, version), wanted, version, {})

    def has_key(self, key: Any, version: int | None = None) -> bool:
        read = functools.partial(super().has_key, key, version)
        return not self._is_deleted(key, version) and self._read(read, [key], version, False)

    def add(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> bool:
        self._pages.cancel(key, version)
        if self._is_deleted(key, version):
            self.delete(key, version)
        return super().add(key, value, timeout, version)

    def set(self, key: Any, value: Any, timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> Any:
        if not str(key).startswith(PAGE_PREFIXES):
            return self._write(functools.partial(super().set, key, value, timeout, version), [key], timeout, version)
        ttl = self.get_backend_timeout(timeout)
        if not self._pages.set(key, value, ttl, version):
            if ttl == 0 and not self._is_down([key], version):
                self._outdate_renders([key], version)
            self._page(super().set, key, version, value, timeout)

    def set_many(self, data: dict[Any, Any], timeout: Any = DEFAULT_TIMEOUT, version: int | None = None) -> list[Any]:
        for key in data:
            self._pages.cancel(key, version)
        self._write(lambda: self._set_many(data, timeout, version), list(data), timeout, version)
        return []

    def _set_many(self, data: dict[Any, Any], timeout: Any, version: int | None) -> list[Any]:
        try:
            return super().set_many(data, timeout, version)
        except ResponseError as error:  # The stock transaction cannot span nodes.
            if not isinstance(error, ClusterCrossSlotError) and "CROSSSLOT" not in str(error):
                raise
        ttl: Any = self.get_backend_timeout(timeout)
        values = {self.make_key(key, version): self._settings._encode(value) for key, value in data.items()}
        pipeline = self._cache.get_client(write=True).pipeline(transaction=False)
        for key, value in values.items():
            pipeline.delete(key) if ttl == 0 else pipeline.set(key, value, ex=ttl)
        self._guarded.change(lambda _: pipeline.execute(), values)
        return []

    def delete(self, key: Any, version: int | None = None) -> bool:
        self._outdate_renders([key], version)
        if self._key(key, version) in self._core.loaded:
            return run(self._core.delete(self.make_and_validate_key(key, version).encode()))
        return super().delete(key, version)

    def delete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        keys = list(keys)
        self._outdate_renders(keys, version)
        super().delete_many(keys, version)

    async def adelete_many(self, keys: Iterable[Any], version: int | None = None) -> None:
        # Django's loop would stop at the first failure, and leave the other keys readable.
        await sync_to_async(self.delete_many)(list(keys), version)

    def clear(self) -> Any:
        run(self._core.overtake(self._core.flights))
        send = self._settings.redis_client.execute_command
        try:
            send("CACHE.CLEAR", "")  # On a cluster's normal port, FLUSHDB covers only one node.
        except ResponseError as error:
            if not is_refused(error) or fields(send("HELLO")).get(b"mode") == b"cluster":
                raise
        return super().clear()
