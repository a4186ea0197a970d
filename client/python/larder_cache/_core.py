"""Leases, single-flight and deletions.

Every caller asks the server itself, so a hit shares nothing. After a miss, one caller leads a *flight*: it polls or
loads, while the others in the process wait for it. A flight's result is as recent as the start of its load, or of the
request by which the server confirmed it. A caller that began later asks again, since a deletion may lie in between.
"""

import itertools
import math
import os
import random
import threading
import weakref
from collections.abc import Callable, Iterable
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from time import monotonic
from typing import Any, NamedTuple, Protocol

from redis.exceptions import NoPermissionError, RedisError, ResponseError

from ._runtime import Command, Runtime, Signal, Work
from ._server import PROBE_INTERVAL, Server, Unavailable, fields, log

LEASE_MS = 2000
RENEW_INTERVAL = 0.5
DELETE_WAIT = 5
PENDING_MAX = 10_000
# An encoded value that begins with a zero byte gets a second one, so none is equal to this.
ABSENT = b"\0absent"
UNUSABLE: Any = object()

# Orders events in the process. Two readings of a clock may be equal.
tick = itertools.count(1).__next__


class Unsupported(RedisError):
    """The server has no tags: it is not Larder."""


class Serializer(Protocol):
    """Converts values, as the modules `json` and `pickle` do."""

    def dumps(self, value: Any, /) -> bytes | str: ...
    def loads(self, data: bytes, /) -> Any: ...


class Request(NamedTuple):
    key: bytes
    loader: Callable[[], Any]
    ttl: float
    jitter: float
    tags: tuple[bytes, ...]


class Reply(NamedTuple):
    """The status is that of CACHE.GET, `plain` for a miss on Redis, or `down`."""

    status: bytes
    data: bytes | None = None
    token: int = 0


@dataclass(eq=False)
class Flight:
    tags: tuple[bytes, ...]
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
    # The flight that its loader waits for.
    blocked_on: "Flight | None" = None


# The flights whose loaders have led to the current call.
loading: ContextVar[tuple[Flight, ...]] = ContextVar("larder_cache.loading", default=())


def duration(name: str, seconds: float) -> float:
    if not seconds >= 0:
        raise ValueError(f"{name} must be 0 or more seconds")
    return seconds


def encode_tags(tags: Iterable[str]) -> tuple[bytes, ...]:
    if isinstance(tags, str):
        raise TypeError("tags must be a list of strings, not one string")
    return tuple(map(str.encode, tags))


def is_unknown(error: ResponseError) -> bool:
    return str(error).lower().startswith("unknown command")  # It has no error code of its own.


class Core:
    # After waiting for this many failed loads, a caller runs its own loader rather than queue up again.
    failures_max = 2
    # Exceptions that are the loader's answer rather than a fault. No stale value stands in for them.
    answers: tuple[type[Exception], ...] = ()
    # Whether a caller whose load loses against a write returns the written value.
    returns_winner = False

    def __init__(
        self,
        client: Any,
        runtime: Runtime,
        serializer: Serializer,
        negative_ttl: float | None,
        /,
        stale: float = 0,
        jitter: float = 0.1,
        server_timeout: float = 0.5,
        wait_max: float = 10,
        load_max: float = 60,
        on_error: Callable[[Exception], object] | None = None,
    ) -> None:
        if not 0 <= jitter < 1:
            raise ValueError("jitter must be at least 0 and less than 1")
        if not (0 < server_timeout <= 86_400 and 0 < load_max <= 86_400):
            raise ValueError("server_timeout and load_max must be positive, and at most a day")
        self.runtime = runtime
        self.serializer = serializer
        self.negative_ttl = negative_ttl
        self.stale_ms = math.ceil(duration("stale", stale) * 1000)
        self.jitter = jitter
        self.wait_max = duration("wait_max", wait_max)
        self.load_max = load_max
        self.on_error = on_error
        self.server = Server(client, runtime, server_timeout, self.report)
        self.lease_ms = LEASE_MS
        self.logged_at: dict[type, float] = {}
        self.has_seen_redis = False
        # Commands to repeat until the server confirms them, each with the tick of its last failure.
        self.pending: dict[Command, int] = {}
        self.tags_down_since: float | None = None
        self.reset()
        cores.add(self)

    def reset(self) -> None:
        """Forgets all that belongs to another process or event loop."""
        self.server.reset()
        self.lock = threading.RLock()
        self.flights: dict[bytes, list[Flight]] = {}
        self.leases: dict[tuple[bytes, int], tuple[Flight, float]] = {}
        self.jobs: set[object] = set()

    def report(self, error: Exception) -> None:
        if self.on_error:
            try:
                self.on_error(error)
            except Exception:  # noqa: BLE001 - a report must not fail the call
                log.exception("on_error has failed")
        elif monotonic() > self.logged_at.get(type(error), -math.inf) + 1:
            self.logged_at[type(error)] = monotonic()
            log.warning("%s: %s", type(error).__name__, error)

    def encode(self, value: Any) -> bytes:
        if value is None:
            return ABSENT
        data = self.serializer.dumps(value)
        data = data.encode() if isinstance(data, str) else data
        return b"\0" + data if data.startswith(b"\0") else data

    def decode(self, data: bytes) -> Any:
        return None if data == ABSENT else self.serializer.loads(data.removeprefix(b"\0"))

    def _usable(self, data: bytes | None) -> Any:
        try:
            return None if data is None else self.decode(data)
        except Exception as error:  # noqa: BLE001 - a serializer may raise anything
            self.report(error)
            return UNUSABLE

    async def get(self, caller: Runtime, request: Request) -> Any:
        key = request.key
        began = tick()
        since = monotonic()
        mode = "LEASE"
        failures = 0
        own: Flight | None = None
        # Noted before the request, since the flight may end while the miss is on its way.
        other = self._newest(key)
        try:
            while True:
                asked = tick()
                if self.server.outage(key) or self.is_pending(key, request.tags):
                    reply = Reply(b"down")
                else:
                    reply = await caller.shield(self._ask(key, mode), lambda late: self._abandon(key, late.token))
                if reply.status in (b"hit", b"stale", b"negative"):
                    if (value := self._usable(reply.data)) is not UNUSABLE:
                        if own:
                            own.data = reply.data
                            own.valid_at = asked
                        return value
                    if mode == "LEASE" and not self.server.plain_until:
                        mode = "REFRESH"
                        continue
                    reply = Reply(b"plain" if self.server.plain_until else b"wait", reply.data)
                    mode = "LEASE"

                waited = monotonic() - since
                with self.lock:
                    if not (other and other.done.done()):
                        other = self._newest(key)
                    may_wait = (
                        reply.status in (b"wait", b"plain", b"down")
                        and request.ttl > 0
                        and waited < self.wait_max
                        and failures < self.failures_max
                        and not self._would_deadlock(caller, key, own)
                    )
                    if not own and not (may_wait and other):
                        own = Flight(request.tags)
                        self.flights.setdefault(key, []).append(own)
                if own:
                    if not may_wait or reply.status != b"wait":
                        return await self._load(caller, request, reply, own)
                    await caller.sleep(min(max(waited / 10, 0.002), 0.05))
                elif other:
                    data = await self._follow(caller, other, reply, began, since + self.wait_max)
                    if data is not None:
                        return self.decode(data)
                    failures += other.has_failed
                    other = None
        finally:
            if own:
                with self.lock:
                    if rest := [flight for flight in self.flights.pop(key, ()) if flight is not own]:
                        self.flights[key] = rest
                own.done.set_result(None)

    async def _follow(self, caller: Runtime, flight: Flight, reply: Reply, began: int, deadline: float) -> bytes | None:
        """Waits for a flight while it may yet have a result for this caller, and returns that."""
        for outer in loading.get():
            outer.blocked_on = flight
        while True:
            is_done = flight.done.done()
            # Without leases only this process's changes count, and the caller has joined before any of them.
            may_take = flight.valid_at > began or (reply.status != b"wait" and not flight.has_lost_lease)
            if is_done:
                return flight.data if may_take else None
            if monotonic() >= deadline or (flight.has_lost_lease and not may_take):
                return None
            await caller.wait(flight.done, min(RENEW_INTERVAL / 2, deadline - monotonic()))

    def _newest(self, key: bytes) -> Flight | None:
        for flight in reversed(self.flights.get(key, ())):
            if not (flight.is_overtaken or flight.has_lost_lease) and monotonic() - flight.since < self.wait_max:
                return flight
        return None

    def _would_deadlock(self, caller: Runtime, key: bytes, own: Flight | None) -> bool:
        """Whether a load of the key waits, directly or through other loads, for this caller or its thread."""
        seen = {own}
        flight: Flight | None
        for flight in self.flights.get(key, ()):
            while flight and flight not in seen and not flight.done.done():
                if flight in loading.get() or (caller.blocks and flight.thread == threading.get_ident()):
                    return True
                seen.add(flight)
                flight = flight.blocked_on
        return False

    async def _ask(self, key: bytes, mode: str) -> Reply:
        server = self.server
        with suppress(Unavailable):
            for _ in range(2):
                if monotonic() >= server.plain_until:
                    try:
                        reply = fields(await server.call("CACHE.GET", key, mode, self.lease_ms))
                        server.plain_until = 0
                        return Reply(reply[b"status"], reply[b"value"], reply[b"token"])
                    except ResponseError as error:
                        if not is_unknown(error):
                            raise
                    server.plain_until = monotonic() + 2
                    if not self.has_seen_redis:
                        self.has_seen_redis = True
                        log.warning("the server is not Larder: there are no leases, stale values or tags")
                data = await server.call("GET", key)
                if data is not None or server.plain_until:
                    return Reply(b"plain" if data is None else b"hit", data)
        return Reply(b"down")

    async def _load(self, caller: Runtime, request: Request, reply: Reply, flight: Flight) -> Any:
        lease = (request.key, reply.token)
        context = loading.set((*loading.get(), flight))
        try:
            if reply.token:
                self.leases[lease] = (flight, monotonic())
                self._repeat(self._renew_all, self.leases)
            flight.valid_at = tick()
            data = self.encode(await caller.load(request.loader))
            value = self.decode(data)
        except Exception as error:
            flight.has_failed = True
            stale = await caller.shield(self._fail(request.key, reply, error)) if reply.token else None
            if stale is None or (value := self._usable(stale)) is UNUSABLE:
                raise
            self.report(error)
            return value
        except BaseException:
            self._abandon(*lease)
            raise
        finally:
            self.leases.pop(lease, None)
            loading.reset(context)
        if reply.token or reply.status == b"plain":
            winner = await caller.shield(self._store(request, reply, flight, data))
            if winner not in (None, reply.data) and (written := self._usable(winner)) is not UNUSABLE:
                return written
        flight.data = data
        return value

    async def _fail(self, key: bytes, reply: Reply, error: Exception) -> Any:
        """Releases the lease of a failed load. Returns the stale value that may be served instead."""
        stale = await self._release("CACHE.FAIL", key, reply.token, "GET")
        if not isinstance(error, self.answers):
            return stale if reply.data is not None or not self.returns_winner else None
        if stale is not None and stale == reply.data:
            with suppress(RedisError):
                await self.server.call("DEL", key)
        return None

    async def _store(self, request: Request, reply: Reply, flight: Flight, data: bytes) -> Any:
        """Stores a loaded value. If a write came first and `returns_winner` is set, returns the written value."""
        key = request.key
        ttl = request.ttl
        if data == ABSENT and self.negative_ttl is not None:
            ttl = min(ttl, self.negative_ttl)
        if ttl == 0:
            if reply.token and await self._renew(key, reply.token, 0) and reply.data is not None:
                await self._release("DEL", key)  # The stale value is now known to be outdated.
            return None
        options: Command = ()
        if ttl != math.inf:
            options = ("PX", math.ceil(ttl * 1000 * (1 - request.jitter * random.random())))
        try:
            if not reply.token:
                return await self._set(key, flight, data, *options, *(["NX"] if reply.data is None else []))
            if options and data == ABSENT:
                options += ("NEGATIVE",)
            elif options and self.stale_ms:
                options += ("STALE", self.stale_ms)
            if request.tags:
                options += ("TAGS", len(request.tags), *request.tags)
            if not self.is_pending(key, request.tags):
                asked = tick()
                await self.server.call("CACHE.FILL", key, reply.token, data, *options)
                flight.valid_at = asked
                return None
        except Unavailable:
            pass
        except RedisError as error:
            if str(error).startswith("NOLEASE"):
                flight.has_lost_lease = True
                return await self._release("CACHE.FAIL", key, reply.token, "GET") if self.returns_winner else None
            self.report(error)
        if reply.token:
            asked = tick()
            # A lease that is still held proves that nobody has deleted the key. It says nothing about tags.
            if await self._release("CACHE.FAIL", key, reply.token) and not (request.tags or flight.is_overtaken):
                flight.valid_at = asked
        return None

    async def _set(self, key: bytes, flight: Flight, *arguments: Any) -> Any:
        with self.lock:
            flight.stored = Signal()
            may_store = self.server.plain_until and not flight.is_overtaken
        try:
            if may_store and await self.server.call("SET", key, *arguments):
                return None
            return await self.server.call("GET", key) if self.returns_winner else None
        finally:
            flight.stored.set_result(None)

    async def _release(self, *command: Any) -> Any:
        try:
            return await self.server.call(*command)
        except Unavailable:
            self.remember(command)
        except RedisError as error:
            self.report(error)
        return None

    def _abandon(self, key: bytes, token: int) -> None:
        if token:
            self.runtime.spawn(self._renew(key, token, 0))

    async def _renew(self, key: bytes, token: int, ms: int) -> bool:
        try:
            is_held = bool(await self.server.call("CACHE.RENEW", key, token, ms))
            if not is_held and (lost := self.leases.pop((key, token), None)):
                lost[0].has_lost_lease = True
            return is_held
        except RedisError as error:
            if isinstance(error, ResponseError) and (is_unknown(error) or isinstance(error, NoPermissionError)):
                self.lease_ms = math.ceil(self.load_max * 1000)
                self.leases.pop((key, token), None)
                self.report(error)
            return ms == 0 and bool(await self._release("CACHE.FAIL", key, token))

    async def _renew_all(self) -> None:
        await self.runtime.sleep(RENEW_INTERVAL)
        for lease, (flight, since) in self.leases.copy().items():
            if monotonic() - since > self.load_max:
                flight.has_lost_lease = True
                self.leases.pop(lease, None)
                self._abandon(*lease)
                self.report(TimeoutError("a loader has exceeded load_max, so its result will not be stored"))
            elif monotonic() - since > RENEW_INTERVAL / 2:
                self.runtime.spawn(self._renew(*lease, LEASE_MS))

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

    async def delete(self, *keys: bytes) -> bool:
        await self.overtake(keys)
        return bool(await self._remove("DEL", keys))

    async def invalidate(self, tags: tuple[bytes, ...]) -> int:
        if len(tags) > 1 and tags[-1].upper() == b"SOFT":  # The server would take it for the option.
            tags += (b"\0",)
        with self.lock:
            keys = [key for key, flights in self.flights.items() if any({*tags} & {*each.tags} for each in flights)]
        await self.overtake(keys)
        for lease, (flight, _) in self.leases.copy().items():
            if {*tags} & {*flight.tags}:  # The server learns a load's tags only from its fill.
                self._abandon(*lease)
        try:
            return await self._remove("CACHE.INVALIDATE", tags) if tags else 0
        except ResponseError as error:
            if is_unknown(error):
                raise Unsupported("invalidating tags needs Larder, and this server has no CACHE.INVALIDATE") from error
            raise

    async def _remove(self, name: str, targets: tuple[bytes, ...]) -> int:
        since = monotonic()
        has_tags = name != "DEL"
        while True:
            try:
                if has_tags and self.tags_down_since and monotonic() - self.tags_down_since >= DELETE_WAIT:
                    raise Unavailable("a shard is down")
                return int(await self._confirm((name, *targets), [(name, target) for target in targets]))
            except Unavailable as error:
                forgotten = sum(not self.remember((name, target)) for target in targets)
                if outage := self.server.outage(targets[0]):
                    since = min(since, outage)
                if has_tags and not forgotten:
                    since = self.tags_down_since = min(since, self.tags_down_since or since)
                if monotonic() - since >= DELETE_WAIT or self.server.is_closed:
                    fate = "too many are pending to repeat it" if forgotten else "it is repeated in the background"
                    raise Unavailable(f"the cache server has not confirmed {name}; {fate}") from error
            await self.runtime.sleep(PROBE_INTERVAL)

    async def _confirm(self, command: Command, covered: list[Command]) -> Any:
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
            if command[0] == "CACHE.INVALIDATE":
                self.tags_down_since = None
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
            if command in self.pending and command[0] not in failed and not self.server.outage(command[1]):
                try:
                    await self._confirm(command, [command])
                except Unavailable:
                    failed.add(command[0])
                except RedisError as error:
                    self.report(error)


cores: weakref.WeakSet[Core] = weakref.WeakSet()
if hasattr(os, "register_at_fork"):

    def reset_all() -> None:
        for core in cores:
            core.reset()

    os.register_at_fork(after_in_child=reset_all)
