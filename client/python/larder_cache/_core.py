"""Leases, single-flight and deletions.

Every caller asks the server itself, so a hit shares nothing. After a miss, one caller leads a *flight*: it polls or
loads, while the others in the process wait for it. A flight's result is as recent as the start of its load, or of the
request by which the server confirmed it. A caller that began later asks again, since a deletion may lie in between.
"""

import asyncio
import itertools
import json
import logging
import math
import os
import threading
import weakref
from collections import Counter, deque
from collections.abc import Callable, Iterable
from collections.abc import Set as AbstractSet
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import KW_ONLY, dataclass, field
from time import monotonic
from typing import Any, ClassVar

from redis.exceptions import NoPermissionError, ReadOnlyError, RedisError, ResponseError

from ._requests import Reply, Request, Serializer, checked_ttl, encode_tags
from ._runtime import Command, Runtime, Signal, Tasks, Threads, Work
from ._server import PROBE_INTERVAL, Server, Unavailable, identity_of
from ._values import ABSENT, SPRING_NULL, escape, unescape

# Only applications with local copies pay for importing cachetools.
lazy from ._local import LocalCopies

log = logging.getLogger("larder_cache")

LEASE_MS = 2000
RENEW_INTERVAL = 0.5
DELETE_WAIT = 5
PENDING_MAX = 10_000
FRESH = (b"hit", b"negative")
SERVED = (*FRESH, b"stale")
UNUSABLE = sentinel("UNUSABLE")

# Orders events in the process. Two readings of a clock may be equal.
tick = itertools.count(1).__next__


class Unsupported(RedisError):
    """The server has no tags: it is not Larder."""


@dataclass(eq=False)
class Flight:
    request: Request
    since: float = field(default_factory=monotonic)
    thread: int = field(default_factory=threading.get_ident)
    done: Signal = field(default_factory=Signal)
    data: bytes | None = None
    valid_at: int = 0
    has_failed: bool = False
    has_lost_lease: bool = False
    # Whether this process has changed the key since the flight began.
    is_overtaken: bool = False
    # The end of its SET on Redis, which a deletion must not pass.
    stored: Signal | None = None


# The flights whose loaders have led to the current call.
loading: ContextVar[tuple[Flight, ...]] = ContextVar("larder_cache.loading", default=())


def poll_interval(waited: float) -> float:
    return min(max(waited / 10, 0.002), 0.05)


def is_refused(error: RedisError) -> bool:
    return isinstance(error, NoPermissionError) or str(error).lower().startswith("unknown command")  # It has no code.


@dataclass(eq=False, repr=False)
class Settings[T]:
    """Takes the client's addresses and settings, and connects on first use. Times are in seconds."""

    redis_client: T
    prefix: str = ""
    ttl: float = 60
    negative_ttl: float = 10
    stale: float = 0
    jitter: float = 0.1
    _: KW_ONLY
    serializer: Serializer = json
    server_timeout: float = 0.5
    wait_max: float = 10
    load_max: float = 60
    on_error: Callable[[Exception], object] | None = None
    local_bytes: int = 0
    local_age: float = 1

    _runtime: ClassVar[type[Runtime]] = Threads
    # After waiting for this many failed loads, a caller runs its own loader rather than queue up again.
    _failures_max = 2
    # Exceptions that are the loader's answer rather than a fault. No stale value stands in for them.
    _answers: ClassVar[tuple[type[Exception], ...]] = ()
    # Whether a caller whose load loses against a write returns the written value.
    _returns_winner = False

    def __post_init__(self) -> None:
        if not (self.ttl >= 0 and self.negative_ttl >= 0 and self.wait_max >= 0 and 0 <= self.stale < math.inf):
            raise ValueError("ttl, negative_ttl, wait_max and stale must be 0 or more, and stale must be finite")
        if not 0 <= self.jitter < 1:
            raise ValueError("jitter must be at least 0 and less than 1")
        if not (0 < self.server_timeout <= 86_400 and 0 < self.load_max <= 86_400):
            raise ValueError("server_timeout and load_max must be positive, and at most a day")
        if not (self.local_bytes >= 0 and 0 < self.local_age <= 86_400):
            raise ValueError("local_bytes must be 0 or more, and local_age positive and at most a day")
        self._counts: Counter[str] = Counter()
        self._joined = Core(self)

    @property
    def _core(self) -> Core:
        loop = None if self._runtime.blocks else asyncio.get_running_loop()
        core = self._joined
        if core.loop is not loop or self not in core.users:
            core = self._joined = Core(self).join(self, loop)
        return core

    def _request(self, key: str, loader: object, ttl: float | None, tags: Iterable[str]) -> Request:
        ttl = self.ttl if ttl is None else checked_ttl(ttl)
        return Request(self, (self.prefix + key).encode(), loader, ttl, self.jitter, encode_tags(tags))

    def _encode(self, value: Any) -> bytes:
        if value is None:
            return ABSENT
        data = self.serializer.dumps(value)
        return escape(data.encode() if isinstance(data, str) else data)

    def _decode(self, data: bytes) -> Any:
        return None if data in (ABSENT, SPRING_NULL) else self.serializer.loads(unescape(data))


class Core:
    """The state of one server. Caches with equal connection settings share it, so they may be short-lived."""

    def __init__(self, cache: Settings[Any]) -> None:
        self.runtime = cache._runtime()
        self.server = Server(cache.redis_client, self.runtime, cache.server_timeout, self.report)
        self.identity = (type(cache), cache.server_timeout, identity_of(cache.redis_client))
        self.users: weakref.WeakSet[Settings[Any]] = weakref.WeakSet()
        self.loop: asyncio.AbstractEventLoop | None = None
        self.on_error = cache.on_error
        # For Django: keys that `get_or_set` was recently asked for, and other keys whose change has failed.
        self.loaded: set[bytes] = set()
        self.doubtful: set[bytes] = set()
        self.may_renew = True
        self.may_fill = True
        # The error with which the server last refused CACHE.GET.
        self.refusal: type[ResponseError] | None = None
        self.logged_at: dict[type, float] = {}
        # Commands to repeat until the server confirms them, each with the tick of its last failure.
        self.pending: dict[Command, int] = {}
        # Since when a command fails although its node is up: another shard is down, or the node is a replica.
        self.failing_since: dict[str, float] = {}
        self.reset()

    def join(self, cache: Settings[Any], loop: asyncio.AbstractEventLoop | None) -> Core:
        """Adds the cache to an equal core or, without one, to this one."""
        with cores_lock:
            equal = (each for each in cores if each.identity == self.identity and not each.server.is_closed)
            core = next((each for each in equal if each.loop is loop or (each.loop and each.loop.is_closed())), self)
            if core.loop is not loop:
                core.loop = loop
                core.reset()
            if core is self:
                cores.add(core)
                recent_cores.append(core)
            core.users.add(cache)
            return core

    async def leave(self, cache: Settings[Any]) -> None:
        with cores_lock:
            self.users.discard(cache)
            self.server.is_closed = not self.users
        if self.server.is_closed:
            await self.server.disconnect()
            if isinstance(self.runtime, Tasks):
                running = [task for task in self.runtime.running if task.get_loop() is self.loop and task.cancel()]
                await asyncio.gather(*running, return_exceptions=True)

    def reset(self) -> None:
        """Forgets all that belongs to another process or event loop."""
        self.server.reset()
        self.lock = threading.RLock()
        self.flights: dict[bytes, list[Flight]] = {}
        self.leases: dict[tuple[bytes, int], tuple[Flight, float]] = {}
        self.jobs: set[object] = set()
        # The callers' running changes, each with the removals that it makes unnecessary.
        self.changes: dict[int, AbstractSet[Command]] = {}
        # The pending command that is being repeated, with a signal for its end.
        self.repeating: dict[Command, Signal] = {}
        # By prefix, size and age.
        self.copies: dict[tuple[str, int, float], LocalCopies] = {}

    def report(self, error: Exception, cache: Settings[Any] | None = None) -> None:
        """Reports to one cache, or to all."""
        with cores_lock:
            handlers = [each.on_error for each in ([cache] if cache else self.users)] or [self.on_error]
        for handler in (each for index, each in enumerate(handlers) if each not in handlers[:index]):
            if handler:
                try:
                    handler(error)
                except Exception:  # A report must not fail the call.
                    log.exception("on_error has failed")
            elif monotonic() > self.logged_at.get(type(error), -math.inf) + 1:
                self.logged_at[type(error)] = monotonic()
                log.warning("%s: %s", type(error).__name__, error)

    def usable(self, cache: Settings[Any], data: bytes | None) -> Any:
        try:
            return None if data is None else cache._decode(data)
        except Exception as error:  # noqa: BLE001 - a serializer may raise anything
            self.report(error, cache)
            return UNUSABLE

    def count(self, cache: Settings[Any], name: str, count: int = 1) -> None:
        with self.lock:
            cache._counts[name] += count

    def count_lookup(self, cache: Settings[Any], reply: Reply) -> None:
        self.count(cache, "hits" if reply.status in FRESH else "misses")
        if reply.status in (b"stale", b"down"):
            self.count(cache, "stale" if reply.status == b"stale" else "server_errors")

    def copies_of(self, cache: Settings[Any]) -> LocalCopies:
        name = (cache.prefix, cache.local_bytes, cache.local_age)
        if name not in self.copies:
            self.copies.setdefault(name, LocalCopies(self.server, cache.prefix.encode(), *name[1:], self.report))
        return self.copies[name]

    def local_value(self, request: Request) -> Any:
        cache = request.cache
        data = self.copies_of(cache).get(request.key) if cache.local_bytes else None
        if data is None or (value := self.usable(cache, data)) is UNUSABLE:
            return UNUSABLE
        self.count(cache, "local_hits")
        return value

    def begin_copy(self, request: Request) -> Any:
        """Must precede the request whose reply goes to `keep_copies`."""
        return self.copies_of(request.cache).begin(request.key) if request.cache.local_bytes else None

    async def keep_copies(self, reads: Iterable[tuple[Request, Any, Reply]]) -> None:
        hits = [(request, ticket, reply) for request, ticket, reply in reads if ticket and reply.status in FRESH]
        keys = [request.key for request, _, reply in hits if reply.fresh_ms is None]
        ttls = dict(zip(keys, await self.server.call_many([("PTTL", key) for key in keys]), strict=True))
        for request, ticket, reply in hits:
            fresh_ms = ttls.get(request.key, reply.fresh_ms)
            if isinstance(fresh_ms, int) and fresh_ms >= -1:
                data = ABSENT if reply.data is None else reply.data
                self.copies_of(request.cache).keep(request.key, ticket, data, fresh_ms)

    def _drop_copies(self, keys: tuple[bytes, ...] | None) -> None:
        for copies in [*self.copies.values()]:
            copies.drop(keys)

    def is_bypassed(self, request: Request) -> bool:
        return bool(self.server.outage(request.key)) or self.is_pending(request.key, request.tags)

    async def _look_up(self, caller: Runtime, request: Request, mode: str | None) -> Reply:
        cache, key, *_ = request

        async def ask() -> Reply:
            ticket = self.begin_copy(request)
            reply = await self.ask(cache, key, mode)
            if ticket:
                await self.keep_copies([(request, ticket, reply)])
            return reply

        async def fetch(may_have_copy: bool) -> Reply:
            if may_have_copy and (data := self.copies_of(cache).get(key)) is not None:
                return Reply(b"hit", data)
            return await caller.shield(ask(), lambda got: self.abandon(key, got.token))

        if self.is_bypassed(request):
            return Reply(b"down")
        if not cache.local_bytes or mode == "REFRESH":
            return await fetch(False)
        return await self.copies_of(cache).share(caller, [key], fetch)

    async def peek(self, caller: Runtime, request: Request, default: Any) -> Any:
        if (value := self.local_value(request)) is not UNUSABLE:
            return value
        reply = await self._look_up(caller, request, None)
        if reply.token:  # A rule grants leases unasked.
            await caller.shield(self.renew(request.key, reply.token, 0))
        self.count_lookup(request.cache, Reply(b"miss") if reply.status == b"stale" else reply)
        value = self.usable(request.cache, reply.data) if reply.status in FRESH else UNUSABLE
        return default if value is UNUSABLE else value

    async def get(
        self, caller: Runtime, request: Request, is_patient: Callable[[Reply], Work[bool]] | None = None
    ) -> Any:
        """Returns the cached or loaded value.

        A caller that loads after this call passes `is_patient`, which sees each reply and says whether to wait.
        Where the loader would run, that caller gets the `Reply`, and must pass any lease in it to `hold`.
        """
        if (value := self.local_value(request)) is not UNUSABLE:
            return value
        cache, key, *_ = request
        began = tick()
        since = monotonic()
        mode = "LEASE"
        failures = 0
        is_counted = False
        own: Flight | None = None
        # Noted before the request, since the flight may end while the miss is on its way.
        other = self.newest(cache, key)
        try:
            while True:
                asked = tick()
                reply = await self._look_up(caller, request, mode)
                if not is_counted:
                    self.count_lookup(cache, reply)
                    is_counted = True
                wants_to_wait = is_patient is None or await is_patient(reply)
                if reply.status in SERVED:
                    if (value := self.usable(cache, reply.data)) is not UNUSABLE:
                        if own:
                            own.data = reply.data
                            own.valid_at = asked
                        return value
                    if mode == "LEASE" and not self.server.plain_until:
                        mode = "REFRESH"
                        continue
                    reply = Reply(b"plain" if self.server.plain_until else b"wait", reply.data)
                    mode = "LEASE"

                with self.lock:
                    if not (other and other.done.done()):
                        other = self.newest(cache, key)
                    wants_to_wait = wants_to_wait and failures < cache._failures_max
                    may_wait = wants_to_wait and self.may_wait(caller, request, reply, since, own)
                    if not own and not (may_wait and other):
                        own = self.begin_flight(request)
                if own:
                    if not may_wait or reply.status != b"wait":
                        return reply if is_patient else await self._load(caller, request, reply, own)
                    await caller.sleep(poll_interval(monotonic() - since))
                elif other:
                    data = await self.follow(caller, other, reply, began, since + cache.wait_max)
                    if data is not None and (value := self.usable(cache, data)) is not UNUSABLE:
                        return value
                    failures += other.has_failed
                    other = None
        finally:
            if own:
                self.end_flight(own)

    def may_wait(self, caller: Runtime, request: Request, reply: Reply, since: float, own: Flight | None) -> bool:
        return (
            reply.status in (b"wait", b"plain", b"down")
            and request.ttl > 0
            and monotonic() - since < request.cache.wait_max
            and not self._would_deadlock(caller, request.key, own)
        )

    def begin_flight(self, request: Request) -> Flight:
        flight = Flight(request)
        self.flights.setdefault(request.key, []).append(flight)
        return flight

    def end_flight(self, flight: Flight) -> None:
        key = flight.request.key
        with self.lock:
            if rest := [each for each in self.flights.pop(key, ()) if each is not flight]:
                self.flights[key] = rest
        flight.done.set_result(None)

    async def follow(self, caller: Runtime, flight: Flight, reply: Reply, began: int, deadline: float) -> bytes | None:
        """Waits for a flight while it may yet have a result for this caller, and returns that."""
        while True:
            is_done = flight.done.done()
            # Without leases only this process's changes count, and the caller has joined before any of them.
            may_take = flight.valid_at > began or (reply.status != b"wait" and not flight.has_lost_lease)
            if is_done or monotonic() >= deadline or (flight.has_lost_lease and not may_take):
                return flight.data if is_done and may_take else None
            await caller.wait(flight.done, min(RENEW_INTERVAL / 2, deadline - monotonic()))

    def newest(self, cache: Settings[Any], key: bytes) -> Flight | None:
        current = (each for each in self.flights.get(key, ())[::-1] if not (each.is_overtaken or each.has_lost_lease))
        return next((each for each in current if monotonic() - each.since < cache.wait_max), None)

    def _would_deadlock(self, caller: Runtime, key: bytes, own: Flight | None) -> bool:
        """Whether a load of the key waits for this caller or its thread."""
        others = (each for each in self.flights.get(key, ()) if each is not own)
        return any(each in loading.get() or (caller.blocks and each.thread == threading.get_ident()) for each in others)

    def lease_ms(self, cache: Settings[Any]) -> int:
        return LEASE_MS if self.may_renew else math.ceil(cache.load_max * 1000)

    async def ask_to_replace(self, request: Request, undecodable: Reply) -> Reply:
        if self.server.plain_until:
            return Reply(b"plain", undecodable.data)
        reply = await self.ask(request.cache, request.key, "REFRESH")
        return Reply(b"wait") if reply.status in SERVED else reply

    async def ask(self, cache: Settings[Any], key: bytes, mode: str | None) -> Reply:
        """The mode is LEASE or REFRESH, or None to request no lease."""
        server = self.server
        with suppress(Unavailable):
            if monotonic() < server.plain_until:
                data = await server.call("GET", key)
                if data is not None or server.plain_until:
                    return Reply.of_get(data)
            try:
                lease = (mode, self.lease_ms(cache)) if mode else ()
                reply = Reply.of_cache_get(await server.call("CACHE.GET", key, *lease))
            except ResponseError as error:
                if not is_refused(error):
                    raise
                data = await server.call("GET", key)  # Raises if it is the key that is forbidden.
                if self.refusal is not type(error):
                    log.warning("CACHE.GET is unknown or forbidden: there are no leases, stale values or tags")
                self.refusal = type(error)
                server.plain_until = monotonic() + 2
                return Reply.of_get(data)
            server.plain_until = 0
            if reply.status == b"miss" and mode:
                await server.check_role()
            return reply
        return Reply(b"down")

    def hold(self, flight: Flight, token: int) -> None:
        """Renews a lease in the background, until it leaves `leases` or `load_max` is over."""
        self.leases[flight.request.key, token] = (flight, monotonic())
        self._repeat(self._renew_all, self.leases)

    async def is_held(self, key: bytes, token: int) -> bool:
        """Whether a lease is still valid, which proves that nobody has changed or invalidated its key."""
        return await self.renew(key, token, LEASE_MS)

    async def begin_loads(self, caller: Runtime, loads: list[tuple[Flight, int]]) -> None:
        """Holds the leases with these tokens, and tells the server their tags."""
        commands = []
        for flight, token in loads:
            cache, key, *_ = flight.request
            self.count(cache, "loads")
            if token:
                self.hold(flight, token)
            if token and (tags := flight.request.tags) and self.may_renew:
                commands.append(("CACHE.RENEW", key, token, LEASE_MS, "TAGS", len(tags), *tags))
        if commands:
            await caller.shield(self.server.call_many(commands))
        for flight, _ in loads:
            flight.valid_at = tick()

    async def _load(self, caller: Runtime, request: Request, reply: Reply, flight: Flight) -> Any:
        cache = request.cache
        lease = (request.key, reply.token)
        context = loading.set((*loading.get(), flight))
        try:
            await self.begin_loads(caller, [(flight, reply.token)])
            request, data = request.with_result(await caller.resolve(request.loader()))
            value = cache._decode(data)
        except Exception as error:
            flight.has_failed = True
            self.count(cache, "failures")
            stale = await caller.shield(self.release("CACHE.FAIL", *lease, "GET")) if reply.token else None
            if isinstance(error, cache._answers) or (cache._returns_winner and reply.data is None):
                if stale is not None and stale == reply.data:
                    await caller.shield(self.release("DEL", request.key))
                raise
            if stale is None or (value := self.usable(cache, stale)) is UNUSABLE:
                raise
            self.count(cache, "stale")
            self.report(error, cache)
            return value
        except BaseException:
            self.abandon(*lease)
            raise
        finally:
            self.leases.pop(lease, None)
            loading.reset(context)
        if reply.token or reply.status == b"plain":
            winner = await caller.shield(self.store(request, reply, flight, data))
            if winner not in (None, reply.data) and (written := self.usable(cache, winner)) is not UNUSABLE:
                return written
        flight.data = data
        return value

    async def store(self, request: Request, reply: Reply, flight: Flight, data: bytes) -> Any:
        """Stores a loaded value. If a write came first and `returns_winner` is set, returns the written value."""
        cache, key, *_ = request
        if request.ttl_of(data) == 0:
            if reply.token and await self.renew(key, reply.token, 0) and reply.data is not None:
                await self.release("DEL", key)  # The stale value is now known to be outdated.
            return None
        try:
            if not reply.token:
                self._check_tags(request)
                return await self._set(request, flight, data, *request.expiry(data), *reply.set_condition)
            if not self.is_pending(key, request.tags):
                asked = tick()
                await self.server.call("CACHE.FILL", key, reply.token, data, *request.options(data))
                flight.valid_at = asked
                return None
        except Unavailable:
            pass
        except RedisError as error:
            if str(error).startswith("NOLEASE"):
                flight.has_lost_lease = True
                self.count(cache, "refused")
                return await self.release("CACHE.FAIL", key, reply.token, "GET") if cache._returns_winner else None
            if reply.token and is_refused(error):
                self.may_fill = False
            self.report(error, cache)
        if reply.token:
            asked = tick()
            # A lease that is still held proves that nobody has deleted the key. It says nothing about tags.
            if await self.release("CACHE.FAIL", key, reply.token) and not (request.tags or flight.is_overtaken):
                flight.valid_at = asked
        return None

    def _check_tags(self, request: Request) -> None:
        if request.tags and self.refusal is NoPermissionError:  # Other users' invalidations would miss it.
            raise NoPermissionError("a value with tags is not stored without the CACHE commands")

    def may_set(self, request: Request, flight: Flight) -> bool:
        """Whether a load may be stored with SET. The caller holds the lock until it has created `flight.stored`."""
        has_lost_tags = request.tags and self.refusal is NoPermissionError
        return bool(self.server.plain_until) and not flight.is_overtaken and not has_lost_tags

    async def _set(self, request: Request, flight: Flight, *arguments: Any) -> Any:
        key = request.key
        with self.lock:
            flight.stored = Signal()
            may_store = self.may_set(request, flight)
        try:
            if may_store and await self.server.call("SET", key, *arguments):
                return None
            return await self.server.call("GET", key) if flight.request.cache._returns_winner else None
        finally:
            flight.stored.set_result(None)

    async def release(self, *command: Any) -> Any:
        try:
            return await self.server.call(*command)
        except Unavailable:
            self.remember(command)
        except RedisError as error:
            self.report(error)
        return None

    def abandon(self, key: bytes, token: int) -> None:
        if token:
            self.runtime.spawn(self.renew(key, token, 0))

    async def renew(self, key: bytes, token: int, ms: int) -> bool:
        try:
            is_held = bool(await self.server.call("CACHE.RENEW", key, token, ms))
            if not is_held and (lost := self.leases.pop((key, token), None)):
                lost[0].has_lost_lease = True
            return is_held
        except RedisError as error:
            if is_refused(error):
                self.may_renew = False
                self.leases.pop((key, token), None)
                self.report(error)
            return ms == 0 and bool(await self.release("CACHE.FAIL", key, token))

    async def _renew_all(self) -> None:
        await self.runtime.sleep(RENEW_INTERVAL)
        due: dict[object, list[tuple[bytes, int]]] = {}
        for lease, (flight, since) in self.leases.copy().items():
            if monotonic() - since > flight.request.cache.load_max:
                flight.has_lost_lease = True
                self.leases.pop(lease, None)
                self.abandon(*lease)
                self.report(TimeoutError("a loader has exceeded load_max, so nothing is stored"), flight.request.cache)
            elif monotonic() - since > RENEW_INTERVAL / 2:
                due.setdefault(self.server.shard(lease[0]), []).append(lease)
        for leases in due.values():
            self.runtime.spawn(self._renew_many(leases))

    async def _renew_many(self, leases: list[tuple[bytes, int]]) -> None:
        outcomes = await self.server.call_many([("CACHE.RENEW", *lease, LEASE_MS) for lease in leases])
        for lease, outcome in zip(leases, outcomes, strict=True):
            if outcome != 1:
                await self.renew(*lease, LEASE_MS)

    def _repeat(self, job: Callable[[], Work[None]], items: dict[Any, Any]) -> None:
        """Runs a job in the background for as long as it has items."""

        async def repeat() -> None:
            while True:
                await job()
                with self.lock:
                    if not items or self.server.is_closed:
                        self.jobs.discard(job)
                        return

        with self.lock:
            if job not in self.jobs:
                self.runtime.spawn(repeat())
                self.jobs.add(job)

    async def overtake(self, keys: Iterable[bytes]) -> None:
        """Keeps the running loads of keys that are about to change from later callers, and from Redis."""
        with self.lock:
            flights = [flight for key in keys for flight in self.flights.get(key, ())]
            for flight in flights:
                flight.is_overtaken = True
        for flight in flights:
            if flight.stored:
                await self.runtime.wait(flight.stored, DELETE_WAIT)

    async def set(self, request: Request, data: bytes) -> bool:
        key = request.key
        await self.overtake([key])
        self._drop_copies((key,))
        try:
            if request.ttl_of(data) > 0:
                await self._write(request, data)
                return True
        except Unavailable:
            pass
        except ResponseError as error:
            self.report(error, request.cache)
        finally:
            self._drop_copies((key,))
        await self.delete(key)
        return False

    async def _write(self, request: Request, data: bytes) -> None:
        deletion = {("DEL", request.key)}
        try:
            await self._change(("CACHE.SET", request.key, data, *request.options(data)), deletion)
        except ResponseError as error:
            if not is_refused(error):
                raise
            if request.tags and isinstance(error, NoPermissionError):
                raise
            await self._change(("SET", request.key, data, *request.expiry(data)), deletion)

    async def delete(self, *keys: bytes) -> bool:
        await self.overtake(keys)
        return bool(await self._remove("DEL", keys))

    async def invalidate(self, names: Iterable[str]) -> int:
        tags = encode_tags(names)
        if len(tags) > 1 and tags[-1].upper() == b"SOFT":  # The server would take it for the option.
            tags += (b"\0",)
        flights = [*of_key for of_key in self.flights.copy().values()]
        await self.overtake(each.request.key for each in flights if {*tags} & {*each.request.tags})
        try:
            return await self._remove("CACHE.INVALIDATE", tags) if tags else 0
        except ResponseError as error:
            if is_refused(error) and not isinstance(error, NoPermissionError):
                raise Unsupported("invalidating tags needs Larder, and this server has no CACHE.INVALIDATE") from error
            raise

    async def _remove(self, name: str, targets: tuple[bytes, ...]) -> int:
        keys = targets if name == "DEL" else None
        self._drop_copies(keys)
        try:
            return await self._retry(name, targets)
        finally:
            self._drop_copies(keys)  # The old value may have been read again in the meantime.

    async def _retry(self, name: str, targets: tuple[bytes, ...]) -> int:
        since = monotonic()
        while True:
            try:
                if self.pending and monotonic() - self.failing_since.get(name, math.inf) >= DELETE_WAIT:
                    raise Unavailable("a shard is down or read-only")
                return int(await self._change((name, *targets), {(name, target) for target in targets}))
            except Unavailable as error:
                forgotten = sum(not self.remember((name, target)) for target in targets)
                since = min(since, self.server.outage(targets[0]) or since, self.failing_since.get(name, since))
                if not forgotten and (name != "DEL" or isinstance(error.__cause__, ReadOnlyError)):
                    self.failing_since[name] = since
                if monotonic() - since >= DELETE_WAIT or self.server.is_closed:
                    fate = "too many are pending to repeat it" if forgotten else "it is repeated in the background"
                    raise Unavailable(f"the cache server has not confirmed {name}; {fate}") from error
            await self.runtime.sleep(PROBE_INTERVAL)

    def _change(self, command: Command, covered: AbstractSet[Command]) -> Work[Any]:
        return self.in_turn(covered, lambda: self._confirm(command, covered))

    async def in_turn[T](self, covered: AbstractSet[Command], change: Callable[[], Work[T]]) -> T:
        """Runs a change so that it overlaps no repetition of the covered commands, which could erase a new value."""
        number = tick()
        try:
            with self.lock:
                self.changes[number] = covered
                repetitions = [done for command, done in self.repeating.items() if command in covered]
            for done in repetitions:
                await self.runtime.wait(done, DELETE_WAIT)
                if not done.done():
                    raise Unavailable("the cache server has not answered an earlier removal")
            return await change()
        finally:
            with self.lock:
                self.changes.pop(number, None)

    async def _confirm(self, command: Command, covered: AbstractSet[Command]) -> Any:
        """Runs a command. Unless the server is unavailable, the commands that it covers are no longer pending."""
        asked = tick()
        try:
            reply = await self.server.call(*command)
        except ResponseError as error:
            reply = error
        with self.lock:
            for each in covered:
                if self.pending.get(each, asked) < asked:
                    del self.pending[each]
            self.failing_since.pop(command[0], None)
        if isinstance(reply, ResponseError):
            raise reply
        return reply

    def remember(self, command: Command) -> bool:
        with self.lock:
            if len(self.pending) >= PENDING_MAX and command not in self.pending:
                return False
            self.pending[command] = tick()
        self._repeat(self._replay, self.pending)
        return True

    def is_pending(self, key: bytes, tags: tuple[bytes, ...] = ()) -> bool:
        if not self.pending:
            return False
        self._repeat(self._replay, self.pending)  # A fork inherits the commands, but not the job.
        return ("DEL", key) in self.pending or any(("CACHE.INVALIDATE", tag) in self.pending for tag in tags)

    async def _replay(self) -> None:
        await self.runtime.sleep(PROBE_INTERVAL + len(self.pending) / PENDING_MAX / 2)
        failed = set()
        for command in self.pending.copy():
            if command[0] not in failed and not self.server.outage(command[1]):
                try:
                    await self._replay_one(command)
                except Unavailable:
                    failed.add(command[0])
                except RedisError as error:
                    self.report(error)

    async def _replay_one(self, command: Command) -> None:
        """Repeats a pending command, unless a caller's running change covers it."""
        with self.lock:
            if command not in self.pending or any(command in covered for covered in self.changes.values()):
                return
            done = self.repeating[command] = Signal()
        try:
            await self._confirm(command, {command})
        finally:
            with self.lock:
                self.repeating.pop(command, None)
            done.set_result(None)


cores: weakref.WeakSet[Core] = weakref.WeakSet()
# These outlive their caches.
recent_cores: deque[Core] = deque(maxlen=16)
cores_lock = threading.RLock()


def reset_all() -> None:
    global cores_lock
    cores_lock = threading.RLock()
    for core in cores:
        core.reset()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=reset_all)
