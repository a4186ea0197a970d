"""A load that begins with a miss in one call, and ends with writes in later ones.

A render holds a lease from its miss on: its *guard*. It may write keys that it never read, such as a page whose key
depends on the response. It leases those first and then checks the guard, so a purge at any time refuses the fill.

The guard is normally the lease of the missed key. A render that does not wait for that key's holder takes a *spare*
lease instead, on a key that never gets a value. A flush ends those too, and so does deleting `spare_keys`.
If all spares are taken, a page leases a random key. That misses deletions, so the page is not stored, but it still
tells the page's fragments of a flush.

The server does not tell a waiter that a lease has changed hands. So renders that store nothing are counted in a
short-lived key. Waiters stop when that count rises, rather than take the lease one after another.
"""

import math
import secrets
from contextlib import suppress
from time import monotonic
from typing import Any, NamedTuple

from redis.exceptions import RedisError

from ._core import Core, Flight
from ._requests import Reply, Request
from ._runtime import THREADS
from ._server import Unavailable

SPARE_LEASES = 4
# After this many renders in a row that stored nothing, nobody waits for the key.
FAILURES_MAX = 3
# The count lasts for a multiple of the render's time, so that a scan of fast 404s leaves few keys behind.
FAILURE_TTL_FACTOR = 20
FAILURE_TTL_MIN = 1


def spare_keys(key: bytes) -> list[bytes]:
    return [b"%b|spare%d" % (key, number) for number in range(SPARE_LEASES)]


def failures_key(key: bytes) -> bytes:
    return key + b"|uncached"


class Write(NamedTuple):
    request: Request
    data: bytes
    # A header list only leads to a page, so it is written after that.
    is_header: bool


class Lease(NamedTuple):
    key: bytes
    reply: Reply
    flight: Flight


class Header(NamedTuple):
    """A header list that led to the missed page. If it is gone before `expires_at`, it was deleted."""

    key: bytes
    expires_at: float


class Render:
    def __init__(self, core: Core, request: Request, wait_max: float, is_page: bool) -> None:
        self.core = core
        self.request = request
        self.since = monotonic()
        self.wait_max = wait_max
        self.is_page = is_page
        self.waited = 0.0
        self.first_failures: int | None = None
        self.guard: Lease | None = None
        self.may_store = True
        # The header list of a missed page, or a second guard if that list is missing too.
        self.header: Header | Lease | None = None
        self.writes: dict[bytes, Write] = {}
        # How many nested page caches have looked the page up and have yet to write it.
        self.depth = 1

    async def read(self) -> Any:
        """Returns the value, after waiting for another render if need be. Otherwise returns the server's `Reply`."""
        found = await self.core.get(THREADS, self.request, self._is_patient)
        if self.first_failures is not None:
            self.waited = monotonic() - self.since
        return found

    async def _is_patient(self, reply: Reply) -> bool:
        if reply.status != b"wait" or self.wait_max <= 0:
            return False
        if monotonic() - self.since >= self.wait_max:  # The holder may be streaming, which is never cached.
            await self._count_failures(self.request.key, FAILURES_MAX)
            return False
        failures = await self._failures(self.request.key)
        if self.first_failures is None:
            self.first_failures = failures
        return failures <= self.first_failures and failures < FAILURES_MAX

    async def begin(self, reply: Reply, header: bytes | None) -> None:
        """Takes a guard after a miss. If there is none to be had, nothing will be stored."""
        self.since = monotonic()
        self.guard = await self._guard(self.request.key, reply)
        if not self.guard and self.is_page:
            self.may_store = False
            key = b"%b|%b" % (self.request.key, secrets.token_hex(8).encode())
            if (reply := await self._ask(key, "LEASE")).token:
                self.guard = self._hold(key, reply)
        elif self.guard and header:
            found = await self._ask(header, "LEASE")
            if found.data is None:  # It has expired or was purged since the caller read it.
                self.header = await self._guard(header, found)
                return
            if found.token:
                await self.core.renew(header, found.token, 0)
            self.header = Header(header, math.inf if found.served_ms < 0 else self.since + found.served_ms / 1000)

    async def _guard(self, key: bytes, reply: Reply) -> Lease | None:
        if reply.token:
            return self._hold(key, reply)
        for spare in spare_keys(key):
            reply = await self._ask(spare, "LEASE")
            if reply.token:
                return self._hold(spare, reply)
        return None

    def _guards(self) -> list[Lease]:
        return [each for each in (self.guard, self.header) if isinstance(each, Lease)]

    async def cancel(self) -> None:
        """Releases the guards as if there had been no miss. Nothing is stored after this."""
        for guard in self._guards():
            await self._release(guard)
        self.guard = None

    async def finish(self) -> None:
        """Stores the writes unless they are outdated, and lets the waiters go on."""
        if not self.guard:
            return
        if self.writes and self.may_store:
            await self._store()
        key = self.request.key
        if key in self.writes:
            await self.cancel()
            await self._call("DEL", failures_key(key))
            return
        for guard in self._guards():
            if await self._release(guard):
                if guard.reply.data is not None:
                    await self._call("DEL", key)  # The stale value has no successor.
                missed = key if guard is self.guard else guard.key
                await self._count_failures(missed, await self._failures(missed) + 1)

    async def _store(self) -> None:
        writes = sorted(self.writes.values(), key=lambda write: write.is_header)
        leases = {guard.key: guard for guard in self._guards()}
        added: list[Lease] = []
        try:
            for write in writes:
                if write.request.key not in leases:
                    lease = leases[write.request.key] = await self._lease(write)
                    added.append(lease)
            if len(leases) > 1 and (self._is_header_deleted(leases) or not await self.is_guarded()):
                return
            for write in writes:
                lease = leases[write.request.key]
                if lease.reply.token:
                    await self._fill(write, lease)
                    if lease.flight.has_lost_lease:
                        return
                elif write.is_header and (lease.reply.data is not None or write.request.key == self.request.key):
                    await self._replace_header(write)
        finally:
            for lease in added:
                await self._release(lease)

    async def _lease(self, write: Write) -> Lease:
        key = write.request.key
        reply = await self._ask(key, "REFRESH")
        # The first render to finish takes the key from a slower one, which may never store it.
        if reply.status == b"wait" and not write.is_header and await self.is_guarded():
            await self._call("DEL", key)
            reply = await self._ask(key, "REFRESH")
        return self._hold(key, reply)

    def _is_header_deleted(self, leases: dict[bytes, Lease]) -> bool:
        if not isinstance(self.header, Header) or self.header.key not in leases:
            return False
        return leases[self.header.key].reply.data is None and monotonic() < self.header.expires_at

    async def _fill(self, write: Write, lease: Lease) -> None:
        if self.core.leases.pop((write.request.key, lease.reply.token), None):
            await self.core.store(write.request, lease.reply, lease.flight, write.data)
        else:
            lease.flight.has_lost_lease = True

    async def _replace_header(self, write: Write) -> None:
        """Writes a header list whose lease another request has. The page that was just stored needs it."""
        request = write.request
        options: tuple[Any, ...] = () if request.ttl == math.inf else ("PX", math.ceil(request.ttl * 1000))
        if options and request.cache.stale:
            options += ("STALE", math.ceil(request.cache.stale * 1000))
        await self._call("CACHE.SET", request.key, write.data, *options)

    def _hold(self, key: bytes, reply: Reply) -> Lease:
        flight = Flight(self.request._replace(key=key))
        if reply.token:
            self.core.hold(flight, reply.token)
        return Lease(key, reply, flight)

    async def is_guarded(self) -> bool:
        """Whether no guard has been lost, as to a purge."""
        for guard in self._guards():
            if guard.flight.has_lost_lease or not await self.core.is_held(guard.key, guard.reply.token):
                return False
        return True

    async def _release(self, lease: Lease) -> bool:
        """Returns whether the lease was still valid."""
        is_open = self.core.leases.pop((lease.key, lease.reply.token), None) is not None
        if not is_open or self.core.server.outage(lease.key):
            return False
        return await self.core.renew(lease.key, lease.reply.token, 0)

    async def _failures(self, key: bytes) -> int:
        # The count is the value's length, since a GET could wait under a rule with leases.
        # The server would take a STRLEN of a missing key for the start of a load.
        if not await self._call("EXISTS", failures_key(key)):
            return 0
        return int(await self._call("STRLEN", failures_key(key)) or 0)

    async def _count_failures(self, key: bytes, count: int) -> None:
        ttl = max(FAILURE_TTL_MIN, FAILURE_TTL_FACTOR * (monotonic() - self.since))
        await self._call("SET", failures_key(key), "x" * min(count, FAILURES_MAX), "EX", math.ceil(ttl))

    async def _ask(self, key: bytes, mode: str) -> Reply:
        try:
            return await self.core.ask(self.request.cache, key, mode)
        except RedisError as error:
            self.core.report(error, self.request.cache)
            return Reply(b"down")

    async def _call(self, *command: Any) -> Any:
        """Runs a command whose failure must not fail the page."""
        try:
            with suppress(Unavailable):
                return await self.core.server.call(*command)
        except RedisError as error:
            self.core.report(error, self.request.cache)
        return None
