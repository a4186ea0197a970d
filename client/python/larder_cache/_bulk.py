"""Loads many keys with one call of the loader.

The requests for all keys go out together. A key whose request does not simply succeed takes the path of a single key.
A caller waits for other loads only while it holds no lease, so two callers with overlapping keys cannot deadlock.
"""

from collections.abc import Callable, Mapping
from time import monotonic
from typing import Any

from ._core import SERVED, UNUSABLE, Core, Flight, loading, poll_interval, tick
from ._requests import Reply, Request
from ._runtime import Command, Runtime, Signal


class BulkLoad:
    def __init__(self, core: Core, caller: Runtime, requests: dict[Any, Request], loader: Callable[[Any], Any]):
        self.core = core
        self.caller = caller
        self.requests = requests
        self.loader = loader
        self.began = tick()
        self.since = monotonic()
        self.values: dict[Any, Any] = {}
        # The keys for which this caller has waited in vain for a load in this process.
        self.impatient: set[Any] = set()

    async def run(self) -> dict[Any, Any]:
        self._take_copies()
        is_first = True
        while missing := list(self._missing().values()):
            cache = missing[0].cache
            if cache.local_bytes:
                keys = [request.key for request in missing]
                replies = await self.core.copies_of(cache).share(self.caller, keys, self._fetch)
            else:
                replies = await self._fetch(False)
            if is_first:
                for name, reply in replies.items():
                    self.core.count_lookup(self.requests[name].cache, reply)
            is_first = False
            await self._advance(replies)
        return {name: self.values[name] for name in self.requests if self.values[name] is not None}

    def _missing(self) -> dict[Any, Request]:
        return {name: request for name, request in self.requests.items() if name not in self.values}

    def _take_copies(self) -> None:
        for name, request in self._missing().items():
            if (value := self.core.local_value(request)) is not UNUSABLE:
                self.values[name] = value

    async def _fetch(self, may_have_copies: bool) -> dict[Any, Reply]:
        if may_have_copies:
            self._take_copies()
        return await self.caller.shield(self._ask(list(self._missing())), self._abandon)

    def _abandon(self, replies: dict[Any, Reply]) -> None:
        for name, reply in replies.items():
            self.core.abandon(self.requests[name].key, reply.token)

    async def _ask(self, names: list[Any]) -> dict[Any, Reply]:
        core = self.core
        replies = {name: Reply(b"down") for name in names}
        requests = {name: self.requests[name] for name in names if not core.is_bypassed(self.requests[name])}
        is_plain = monotonic() < core.server.plain_until
        tickets = [core.begin_copy(request) for request in requests.values()]
        commands = [
            ("GET", key) if is_plain else ("CACHE.GET", key, "LEASE", core.lease_ms(cache))
            for cache, key, *_ in requests.values()
        ]
        outcomes = await core.server.call_many(commands)
        for name, outcome in zip(requests, outcomes, strict=True):
            if not isinstance(outcome, Exception):
                replies[name] = Reply.of_get(outcome) if is_plain else Reply.of_cache_get(outcome)
        try:
            for (name, request), outcome in zip(requests.items(), outcomes, strict=True):
                if isinstance(outcome, Exception):
                    replies[name] = await core.ask(request.cache, request.key, "LEASE")
            await core.keep_copies(zip(requests.values(), tickets, (replies[name] for name in requests), strict=True))
        except BaseException:
            self._abandon(replies)
            raise
        if any(reply.status == b"miss" for reply in replies.values()):
            await core.server.check_role()
        return replies

    async def _advance(self, replies: dict[Any, Reply]) -> None:
        """Takes the cached values, loads what nobody else loads, and then waits for a while."""
        core = self.core
        own: dict[Any, tuple[Reply, Flight]] = {}
        followed: dict[Any, Flight] = {}
        try:
            for name, reply in replies.items():
                request = self.requests[name]
                if reply.status in SERVED:
                    if (value := core.usable(request.cache, reply.data)) is not UNUSABLE:
                        self.values[name] = value
                        continue
                    reply = replies[name] = await self.caller.shield(core.ask_to_replace(request, reply))
                with core.lock:
                    other = core.newest(request.cache, request.key)
                    may_wait = self._may_wait(name, reply)
                    if may_wait and other and reply.status != b"wait":
                        followed[name] = other
                    elif not may_wait or reply.status != b"wait":
                        own[name] = (reply, core.begin_flight(request))
            if own:
                await self._load(own)
        except BaseException:
            self._abandon(replies)
            raise
        finally:
            for _, flight in own.values():
                core.end_flight(flight)
        for name, flight in followed.items():
            cache = self.requests[name].cache
            data = await core.follow(self.caller, flight, replies[name], self.began, self.since + cache.wait_max)
            if data is not None and (value := core.usable(cache, data)) is not UNUSABLE:
                self.values[name] = value
            elif flight.has_failed:
                self.impatient.add(name)
        if not own and len(self.values) < len(self.requests):
            await self.caller.sleep(poll_interval(monotonic() - self.since))

    def _may_wait(self, name: Any, reply: Reply) -> bool:
        request = self.requests[name]
        return name not in self.impatient and self.core.may_wait(self.caller, request, reply, self.since, None)

    async def _load(self, own: dict[Any, tuple[Reply, Flight]]) -> None:
        core = self.core
        flights = [flight for _, flight in own.values()]
        cache = flights[0].request.cache
        context = loading.set((*loading.get(), *flights))
        try:
            await core.begin_loads(self.caller, [(flight, reply.token) for reply, flight in own.values()])
            found = await self.caller.resolve(self.loader(list(own)))
            if not isinstance(found, Mapping):
                raise TypeError(f"a bulk loader must return a dict by key, not a {type(found).__name__}")
            results = {name: flight.request.with_result(found.get(name)) for name, (_, flight) in own.items()}
            values = {name: cache._decode(data) for name, (_, data) in results.items()}
        except Exception as error:
            core.count(cache, "failures", len(own))
            values = await self.caller.shield(self._fail(own))
            if len(values) < len(own):
                raise
            core.count(cache, "stale", len(own))
            core.report(error, cache)
            self.values |= values
            return
        finally:
            for reply, flight in own.values():
                core.leases.pop((flight.request.key, reply.token), None)
            loading.reset(context)
        await self.caller.shield(self._store([(*results[name], *own[name]) for name in own]))
        for name, (_, flight) in own.items():
            flight.data = results[name][1]
        self.values |= values

    async def _fail(self, own: dict[Any, tuple[Reply, Flight]]) -> dict[Any, Any]:
        """Ends the leases, and returns the stale values that may stand in."""
        commands = {}
        for name, (reply, flight) in own.items():
            flight.has_failed = True
            if reply.token:
                commands[name] = ("CACHE.FAIL", flight.request.key, reply.token, "GET")
        values = {}
        for name, outcome in zip(commands, await self.core.server.call_many([*commands.values()]), strict=True):
            stale = await self.core.release(*commands[name]) if isinstance(outcome, Exception) else outcome
            if stale is not None and (value := self.core.usable(self.requests[name].cache, stale)) is not UNUSABLE:
                values[name] = value
        return values

    async def _store(self, loads: list[tuple[Request, bytes, Reply, Flight]]) -> None:
        core = self.core
        commands: dict[Flight, Command] = {}
        with core.lock:
            for request, data, reply, flight in loads:
                if reply.token and request.ttl_of(data) > 0 and not core.is_pending(request.key, request.tags):
                    commands[flight] = ("CACHE.FILL", request.key, reply.token, data, *request.options(data))
                elif reply.status == b"plain" and request.ttl_of(data) > 0 and core.may_set(request, flight):
                    flight.stored = Signal()
                    commands[flight] = ("SET", request.key, data, *request.expiry(data), *reply.set_condition)
        asked = tick()
        try:
            outcomes = dict(zip(commands, await core.server.call_many([*commands.values()]), strict=True))
        finally:
            for flight in commands:
                if flight.stored:
                    flight.stored.set_result(None)
        for request, data, reply, flight in loads:
            if flight in outcomes and not isinstance(outcomes[flight], Exception):
                flight.valid_at = asked if reply.token else flight.valid_at
            elif reply.token or reply.status == b"plain":
                await core.store(request, reply, flight, data)
