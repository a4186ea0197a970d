"""Sends each command to its node, within a timeout and behind a circuit breaker for each shard.

The user's client supplies only addresses and settings. Its timeouts and retries cannot be changed for one command, so
requests use separate redis-py connections.
"""

import threading
from collections.abc import Callable
from contextlib import suppress
from time import monotonic
from typing import Any

import redis
import redis.asyncio
from redis import exceptions
from redis.crc import REDIS_CLUSTER_HASH_SLOTS, key_slot

from ._runtime import Command, Runtime, Signal, Work

# None is the address of a plain client, or a shard that is not known.
type Address = tuple[str, int] | None

CONNECTIONS_MAX = 32
REDIRECTS_MAX = 5
PIPELINE_MAX = 512
PROBE_INTERVAL = 0.05
# The server is silent during an upload, which gets up to 30 s more at this speed.
UPLOAD_BYTES_PER_SECOND = 200_000
FAULTS = (
    OSError,
    exceptions.ConnectionError,
    exceptions.TimeoutError,
    exceptions.InvalidResponse,
    exceptions.ClusterDownError,
    exceptions.ReadOnlyError,
    exceptions.TryAgainError,
)
# Codes for which some versions of redis-py raise a plain ResponseError.
UNTYPED_ERRORS: dict[str, type[Exception]] = {
    "MOVED": exceptions.MovedError,
    "ASK": exceptions.AskError,
    **dict.fromkeys(("BUSY", "CLUSTERDOWN", "MASTERDOWN", "TRYAGAIN"), exceptions.TryAgainError),
}
# Prefixes of the settings that retry, extend timeouts, or tie a connection to the user's pool.
POOL_SETTINGS = ("retry", "health_", "maint", "oss_", "orig_", "connection_", "max_conn", "response_", "himport")


class Unavailable(exceptions.ConnectionError):
    """The server is down, or has not confirmed a deletion or an invalidation."""


class Pipeline(list[Command]):
    """Commands that are sent together. Their result is a list of replies, among which are the errors."""


def fields(reply: Any) -> dict[bytes, Any]:
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))


def settings_of(pool: Any) -> dict[str, Any]:
    return {name: value for name, value in pool.connection_kwargs.items() if not name.startswith(POOL_SETTINGS)}


def identity_of(client: Any) -> object:
    """Equal for clients that reach the same data in the same way."""
    if not (pool := getattr(client, "connection_pool", None)):
        return client
    sentinels = map(identity_of, getattr(getattr(pool, "sentinel_manager", None), "sentinels", ()))
    sentinel = (getattr(pool, "service_name", None), *sentinels)
    return pool.connection_class, pool.max_connections, settings_of(pool), sentinel


class Server:
    def __init__(self, client: Any, runtime: Runtime, timeout: float, report: Callable[[Exception], None]) -> None:
        library: Any = redis if runtime.blocks else redis.asyncio
        if not isinstance(client, (library.Redis, library.RedisCluster)):
            raise TypeError(f"expected a Redis or RedisCluster client of {library.__name__}")
        self.runtime = runtime
        self.timeout = timeout
        self.report = report
        self.seeds: list[Any] = [None]  # Addresses of nodes, or pools of sentinels.
        self.remap: Callable[[Address], Address] = lambda address: address
        self.is_cluster = isinstance(client, library.RedisCluster)
        if self.is_cluster:
            nodes = [*client.get_nodes(), *client.nodes_manager.startup_nodes.values()]
            self.seeds = list(dict.fromkeys((node.host, int(node.port)) for node in nodes))
            self.remap = client.nodes_manager.address_remap or self.remap
            self.template = client.get_redis_connection(nodes[0]).connection_pool if runtime.blocks else nodes[0]
        else:
            self.template = client.connection_pool
        self.connection_class = self.template.connection_class
        self.connections_max = min(self.template.max_connections, CONNECTIONS_MAX)
        self.sentinel: Any = getattr(self.template, "sentinel_manager", None)
        if self.sentinel:
            if not self.template.is_master:
                raise ValueError("leases need the primary: use Sentinel.master_for")
            has_tls = issubclass(self.connection_class, library.SSLConnection)
            self.connection_class = library.SSLConnection if has_tls else library.Connection
            self.seeds = [sentinel.connection_pool for sentinel in self.sentinel.sentinels]
        self.routes = self.is_cluster or bool(self.sentinel)
        self.owners: list[Address] = []
        # Until this time the server is taken for Redis. 0 once it may have been replaced.
        self.plain_until = 0.0
        self.is_closed = False

    def reset(self) -> None:
        """Forgets all that belongs to another process or event loop."""
        self.lock = threading.RLock()
        self.pools: dict[Address, tuple[Any, list[Any]]] = {}
        self.lookup_permits: dict[Address, Any] = {}
        self.outages: dict[Address, float] = {}
        self.discovery: Signal | None = None
        self.refresh_at = 0.0

    def shard(self, key: bytes) -> Address:
        return self.owners[key_slot(key)] if self.owners else None

    def outage(self, key: bytes) -> float | None:
        """Since when the key's shard is down, if it is."""
        return self.outages.get(self.shard(key)) if self.outages else None

    async def call(self, *command: Any) -> Any:
        """Runs a command on the node of its first argument. Raises `Unavailable`, or the server's error reply."""
        key = command[1]
        if self.outage(key):
            raise Unavailable("the cache server is down")
        since = monotonic()
        if self.routes and (not self.owners or since > self.refresh_at):
            await self.find_owners()
        shard = self.shard(key)
        try:
            return await self._route(shard, command, key)
        except exceptions.AuthenticationError, Unavailable:
            raise
        except FAULTS as cause:
            # An invalidation needs all shards, so its failure says nothing about this one.
            if command[0] != "CACHE.INVALIDATE":
                self.trip(shard, key, since, cause)
            raise Unavailable("the cache server is down") from cause

    async def call_many(self, commands: list[Command]) -> list[Any]:
        """Runs commands in one round trip for each node. Where the outcome is an exception, `call` may do better."""
        if self.routes and (not self.owners or monotonic() > self.refresh_at):
            await self.find_owners()
        outcomes: list[Any] = [Unavailable("the cache server is down")] * len(commands)
        by_shard: dict[Address, list[int]] = {}
        for index, command in enumerate(commands):
            by_shard.setdefault(self.shard(command[1]), []).append(index)
        for shard, all_indexes in by_shard.items():
            for start in range(0, len(all_indexes) if shard or not self.routes else 0, PIPELINE_MAX):
                indexes = all_indexes[start : start + PIPELINE_MAX]
                pipeline = Pipeline(commands[index] for index in indexes)
                since = monotonic()
                try:
                    replies = await self._send(shard if self.routes else None, pipeline, pipeline[0][1])
                except (exceptions.RedisError, OSError) as cause:
                    if isinstance(cause, FAULTS) and not isinstance(
                        cause, exceptions.AuthenticationError | Unavailable
                    ):
                        self.trip(shard, pipeline[0][1], since, cause)
                    break
                for index, reply in zip(indexes, replies, strict=True):
                    outcomes[index] = reply
        return outcomes

    async def find_owners(self) -> None:
        # Unlike a cluster's node, a primary that Sentinel has replaced may go on answering.
        was_idle = self.sentinel and monotonic() > self.refresh_at + 1
        discovery = self.refresh()
        if not self.owners or was_idle:
            await self.runtime.wait(discovery, self.timeout)

    def trip(self, shard: Address, key: bytes, since: float, cause: Exception) -> None:
        if isinstance(cause, exceptions.ReadOnlyError) and not self.routes:
            self.report(cause)  # A replica still serves hits.
        elif self.outages.setdefault(shard, since) is since:
            self.runtime.spawn(self._probe(shard, key, since))
            self.report(Unavailable(f"the cache server is down: {str(cause) or 'no reply in time'}"))

    async def check_role(self) -> None:
        """Leaves a replica, which grants no leases. A new connection to the same address may reach its primary."""
        if not self.routes and monotonic() > self.refresh_at:
            self.refresh_at = monotonic() + 1
            with suppress(exceptions.RedisError, OSError):
                hello = fields(await self._route(None, ("HELLO",)))
                if (hello[b"mode"], hello[b"role"]) == (b"standalone", b"replica"):
                    self.report(exceptions.ReadOnlyError("the cache server is a replica, so nothing is stored"))
                    await self.disconnect()

    async def _route(self, shard: Address, command: Command, key: bytes | None = None) -> Any:
        if not self.routes:
            return await self._send(None, [command], key)
        commands = [command]
        for _ in range(REDIRECTS_MAX):
            if shard is None:
                break
            try:
                return await self._send(shard, commands, key)
            except exceptions.AskError as redirect:
                shard = self.remap((redirect.host or shard[0], redirect.port))
                is_moved = isinstance(redirect, exceptions.MovedError)
                commands = [command] if is_moved else [("ASKING",), command]
                if is_moved:
                    self.owners[redirect.slot_id] = shard
        raise exceptions.ConnectionError("no primary is known for the key")

    async def _send(self, address: Address, commands: list[Command], key: bytes | None) -> Any:
        if commands[-1][0] != "CACHE.GET":
            return await self._send_on_pool(address, commands, key)
        # A herd's lookups queue here, so that the fill which ends it finds a connection.
        permits = self.lookup_permits.get(address) or self.lookup_permits.setdefault(
            address, self.runtime.semaphore(self.connections_max - self.connections_max // 8)
        )
        await self.runtime.resolve(permits.acquire())
        try:
            return await self._send_on_pool(address, commands, key)
        finally:
            permits.release()

    async def _send_on_pool(self, address: Address, commands: list[Command], key: bytes | None) -> Any:
        permits, idle = self.pools.get(address) or self.pools.setdefault(
            address, (self.runtime.semaphore(self.connections_max), [])
        )
        await self.runtime.resolve(permits.acquire())
        try:
            if key is not None and self.outage(key):
                raise Unavailable("the cache server is down")
            with self.lock:
                connection = idle.pop() if idle else None
            if connection:
                try:
                    return await self._exchange(connection, commands, idle)
                except exceptions.ConnectionError, exceptions.ReadOnlyError:
                    # The server may have closed an idle connection. A SET is meant for Redis, not for its successor.
                    if commands[-1][0] == "SET":
                        raise
            return await self._exchange(self.connection(address), commands, idle)
        finally:
            permits.release()

    def connection(self, address: Address, sentinel: Any = None, **overrides: Any) -> Any:
        settings = settings_of(sentinel or self.template) | overrides
        timeout = self.timeout if self.runtime.blocks else None
        settings.update(decode_responses=False, socket_timeout=timeout, socket_connect_timeout=timeout)
        if address:
            settings["host"], settings["port"] = address
        if self.is_cluster:  # The client's own hook may send READONLY, and a replica grants no leases.
            client = getattr(settings.get("redis_connect_func"), "__self__", None)
            hook = getattr(client, "user_on_connect_func", None)
            settings["redis_connect_func"] = hook and (lambda connection: (connection.on_connect(), hook(connection)))
        return (sentinel.connection_class if sentinel else self.connection_class)(**settings)

    def talk(self, connection: Any, commands: list[Command]) -> Work[Any]:
        """Returns the last reply, or those of a `Pipeline`."""

        async def together() -> list[Any]:
            await self.runtime.resolve(connection.send_packed_command(connection.pack_commands(commands)))
            replies = []
            for _ in commands:
                try:
                    replies.append(await self.runtime.resolve(connection.read_response()))
                except exceptions.ResponseError as error:
                    replies.append(error)
            return replies

        async def in_turn() -> Any:
            for command in commands:
                await self.runtime.resolve(connection.send_command(*command))
                reply = await self.runtime.resolve(connection.read_response())
            return reply

        size = sum(len(part) for command in commands for part in command if isinstance(part, bytes))
        seconds = self.timeout + min(size / UPLOAD_BYTES_PER_SECOND, 30)
        return self.runtime.limit(together if isinstance(commands, Pipeline) else in_turn, connection, seconds)

    async def _exchange(self, connection: Any, commands: list[Command], idle: list[Any] | None = None) -> Any:
        """Talks. The connection then goes to `idle` if it is sound, and is closed otherwise."""
        try:
            return await self.talk(connection, commands)
        except BaseException as error:
            # After READONLY, a new connection may reach the new primary.
            if isinstance(error, exceptions.ReadOnlyError) or not isinstance(error, exceptions.ResponseError):
                if idle is not None:
                    self.plain_until = 0
                idle = None
            elif kind := UNTYPED_ERRORS.get(str(error).partition(" ")[0]):
                raise kind(str(error).partition(" ")[2]) from error
            raise
        finally:
            if idle is None or self.is_closed:
                await self.close(connection)
            else:
                idle.append(connection)

    def close(self, connection: Any) -> Work[None]:
        return self.runtime.resolve(connection.disconnect(**({} if self.runtime.blocks else {"nowait": True})))

    async def _probe(self, shard: Address, key: bytes, since: float) -> None:
        try:
            while not self.is_closed and self.shard(key) == shard:
                self.refresh()
                try:
                    await self._route(shard, ("EXISTS", key))
                    return
                except (exceptions.RedisError, OSError) as error:
                    if isinstance(error, exceptions.AuthenticationError) or not isinstance(error, FAULTS):
                        return
                await self.runtime.sleep(PROBE_INTERVAL * min(4, 1 + monotonic() - since))
        finally:
            self.outages.pop(shard, None)

    def refresh(self) -> Signal:
        """Looks up the primaries in the background. A plain client uses them only to tell the shards' outages apart."""
        with self.lock:
            if self.discovery is None or self.discovery.done():
                self.refresh_at = monotonic() + (1 if self.sentinel else 5)
                self.discovery = Signal()
                self.runtime.spawn(self._discover(self.discovery))
            return self.discovery

    async def _discover(self, done: Signal) -> None:
        try:
            for source in list(self.seeds):
                try:
                    return await (self._ask_sentinel(source) if self.sentinel else self._ask_node(source))
                except (exceptions.RedisError, OSError) as error:
                    self.seeds.append(self.seeds.pop(0))
                    if self.routes and not self.owners:
                        self.report(error)
        finally:
            if self.outages:  # This source may be the one that is cut off.
                self.seeds.append(self.seeds.pop(0))
            done.set_result(None)

    async def _ask_sentinel(self, pool: Any) -> None:
        command = ("SENTINEL", "MASTER", self.template.service_name)
        state = fields(await self._exchange(self.connection(None, pool), [command]))
        if b"_down" in state[b"flags"] or int(state[b"num-other-sentinels"]) < self.sentinel.min_other_sentinels:
            raise exceptions.ConnectionError("the sentinel knows no usable primary")
        host = getattr(self.sentinel, "_force_master_ip", None) or state[b"ip"].decode()
        self.owners = [(host, int(state[b"port"]))] * REDIS_CLUSTER_HASH_SLOTS

    async def _ask_node(self, seed: Address) -> None:
        connection = self.connection(seed)
        ranges = await self._exchange(connection, [("CLUSTER", "SLOTS")])
        owners = list(self.owners) or [None] * REDIS_CLUSTER_HASH_SLOTS
        for first, last, *nodes in ranges:
            found = [self.remap((host.decode() if host else connection.host, port)) for host, port, *_ in nodes]
            owners[first : last + 1] = found[:1] * (last + 1 - first)
            if self.is_cluster:
                self.seeds.extend(address for address in found if address not in self.seeds)
        self.owners = owners

    async def disconnect(self) -> None:
        for _, idle in list(self.pools.values()):
            with suppress(IndexError):
                while True:
                    await self.close(idle.pop())
