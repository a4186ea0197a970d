"""Copies of values in this process, which the server invalidates.

Each primary has a connection on which it names the keys under the prefix that change. Without that connection, the
node's keys get no copies. A copy also ends at a fixed age, counted from the request that fetched it. So the age is a
bound whatever happens to the messages.

A message may overtake the reply that it outdates. A read therefore leaves a ticket, which the message removes, and its
reply becomes a copy only if the ticket is still there.

A node names the keys of a slot that it gives away, and may then forward their reads. So a copy counts only while its
node has the key, and messages are a reason to look at the cluster again.
"""

import math
import threading
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from time import monotonic
from typing import Any, NamedTuple

from cachetools import LRUCache
from redis import exceptions

from ._runtime import Runtime, Signal, Work
from ._server import Address, Server, fields

# What an entry needs beside its key and value.
OVERHEAD_BYTES = 400
# After this part of its age, one reader fetches a copy again while the others still use it.
REFETCH_SHARE = 0.75
PING_INTERVAL = 1.0
RECONNECT_INTERVAL = 0.5
REFRESH_INTERVAL = 1.0
# A node whose keys have not been fetched for this long, or for the age of copies, loses its connection.
IDLE_MIN = 60


@dataclass(eq=False)
class Copy:
    """Without data, it is the ticket of a read."""

    size: int
    address: Address
    data: bytes | None = None
    until: float = 0
    refetch_at: float = 0


class Ticket(NamedTuple):
    entry: Copy
    address: Address
    asked_at: float


class LocalCopies:
    def __init__(self, server: Server, prefix: bytes, size: int, age: float, report: Callable[[Exception], None]):
        self.server = server
        self.prefix = prefix
        self.age = age
        self.report = report
        self.lock = threading.Lock()
        self.entries: LRUCache[bytes, Copy] = LRUCache(size, lambda copy: copy.size)
        # When each node's keys were last fetched, and the nodes that send invalidations.
        self.fetched_at: dict[Address, float] = {}
        self.tracked: set[Address] = set()
        # The end of the first attempt to subscribe at each node, and of the running fetch of each key.
        self.first_attempts: dict[Address, Signal] = {}
        self.fetches: dict[bytes, Signal] = {}
        self.refreshed_at = 0.0

    def get(self, key: bytes) -> bytes | None:
        with self.lock:
            copy = self.entries.get(key)
            now = monotonic()
            if copy is None or now >= copy.until or copy.address != self._address(key):
                return None
            if now >= copy.refetch_at:
                copy.refetch_at = math.inf
                return None
            return copy.data

    def _address(self, key: bytes) -> Address:
        return self.server.shard(key) if self.server.routes else None

    async def share[T](self, caller: Runtime, keys: list[bytes], fetch: Callable[[bool], Work[T]]) -> T:
        """Runs `fetch` after the running fetches of the keys. It learns whether there were any, which leave copies."""
        own = Signal()
        with self.lock:
            running = {self.fetches[key] for key in keys if key in self.fetches}
            if not running:
                self.fetches.update(dict.fromkeys(keys, own))
        if running:
            deadline = monotonic() + self.server.timeout
            for signal in running:
                await caller.wait(signal, deadline - monotonic())
            return await fetch(True)
        try:
            if self.server.routes and not self.server.owners:
                await self.server.find_owners()
            for first_attempt in {self._track(key) for key in keys}:
                if first_attempt and not first_attempt.done():
                    await caller.wait(first_attempt, self.server.timeout)
            return await fetch(False)
        finally:
            with self.lock:
                for key in keys:
                    del self.fetches[key]
            own.set_result(None)

    def _track(self, key: bytes) -> Signal | None:
        address = self._address(key)
        if self.server.routes and address is None:
            return None
        with self.lock:
            is_new = address not in self.fetched_at
            self.fetched_at[address] = monotonic()
            if is_new:
                self.first_attempts[address] = Signal()
                self.server.runtime.spawn(self._listen(address))
            return self.first_attempts[address]

    def begin(self, key: bytes) -> Ticket | None:
        """Must precede the request for a key."""
        self._track(key)
        address = self._address(key)
        with self.lock:
            if address not in self.tracked:
                return None
            entry = self.entries.get(key) or self._insert(key, Copy(len(key) + OVERHEAD_BYTES, address))
            return Ticket(entry, address, monotonic()) if entry else None

    def keep(self, key: bytes, ticket: Ticket, data: bytes, fresh_ms: int) -> None:
        entry, address, asked_at = ticket
        until = asked_at + min(self.age, fresh_ms / 1000 if fresh_ms >= 0 else math.inf)
        size = len(key) + len(data) + OVERHEAD_BYTES
        with self.lock:
            if self.entries.get(key) is entry:
                self._insert(key, Copy(size, address, data, until, asked_at + self.age * REFETCH_SHARE))

    def _insert(self, key: bytes, copy: Copy) -> Copy | None:
        if copy.size > self.entries.maxsize:
            self.entries.pop(key, None)
            return None
        self.entries[key] = copy
        return copy

    def drop(self, keys: Iterable[bytes] | None) -> None:
        """None stands for all keys."""
        with self.lock:
            if keys is None:
                self.entries = LRUCache(self.entries.maxsize, lambda copy: copy.size)
            for key in keys or ():
                self.entries.pop(key, None)

    def _is_needed(self, address: Address) -> bool:
        return not self.server.is_closed and monotonic() - self.fetched_at[address] < max(IDLE_MIN, self.age)

    async def _listen(self, address: Address) -> None:
        try:
            while self._is_needed(address):
                connection = self.server.connection(address, protocol=2)
                pause = RECONNECT_INTERVAL
                try:
                    await self._subscribe(connection)
                    self.tracked.add(address)
                    self._end_first_attempt(address)
                    await self._receive(connection, address)
                except (exceptions.ResponseError, exceptions.AuthenticationError) as error:
                    self.report(type(error)(f"there are no local copies: {error}"))
                    pause *= 10
                except exceptions.RedisError, OSError:
                    pass  # The requests report an outage.
                finally:
                    if address in self.tracked:
                        self.tracked.discard(address)
                        self.drop(None)
                    self._end_first_attempt(address)
                    await self.server.close(connection)
                await self.server.runtime.sleep(pause)
        finally:
            self._end_first_attempt(address)
            with self.lock:
                del self.fetched_at[address]

    def _end_first_attempt(self, address: Address) -> None:
        if not self.first_attempts[address].done():
            self.first_attempts[address].set_result(None)

    async def _subscribe(self, connection: Any) -> None:
        hello = fields(await self.server.talk(connection, [("HELLO",)]))
        if hello[b"mode"] == b"cluster" and not self.server.is_cluster:
            raise exceptions.ResponseError("a cluster needs a RedisCluster, or the address of a forward-port")
        tracking = ("CLIENT", "TRACKING", "ON", "REDIRECT", hello[b"id"], "BCAST", "PREFIX", self.prefix)
        await self.server.talk(connection, [tracking, ("SUBSCRIBE", "__redis__:invalidate")])

    async def _receive(self, connection: Any, address: Address) -> None:
        runtime = self.server.runtime
        is_pinged = False
        may_have_moved = False
        while self._is_needed(address):
            message = await runtime.receive(connection, PING_INTERVAL)
            if message is None and is_pinged:
                return
            is_pinged = message is None
            if message is None:
                await runtime.resolve(connection.send_command("PING"))
            elif message[0] == b"message":
                self.drop(message[2])
                may_have_moved = self.server.is_cluster
            if may_have_moved and monotonic() - self.refreshed_at >= REFRESH_INTERVAL:
                self.refreshed_at = monotonic()
                self.server.refresh()
                may_have_moved = False
