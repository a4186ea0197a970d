"""What a call asks for, what the server answers, and the counts of both."""

import math
import random
from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from ._runtime import Command
from ._server import fields
from ._values import ABSENT, Loaded

if TYPE_CHECKING:
    from ._core import Settings


class Serializer(Protocol):
    """Converts values, as the modules `json` and `pickle` do."""

    def dumps(self, value: Any, /) -> bytes | str: ...
    def loads(self, data: bytes, /) -> Any: ...


@dataclass(frozen=True)
class Stats:
    """Counts of keys. Each key of a call is a local hit, a hit or a miss."""

    local_hits: int = 0
    hits: int = 0
    misses: int = 0
    # Expired values that were served during a load, or after it had failed.
    stale: int = 0
    loads: int = 0
    # The loads that raised.
    failures: int = 0
    # The loads that were not stored because their key had changed.
    refused: int = 0
    # The misses for which the server was down, or bypassed.
    server_errors: int = 0


class Request(NamedTuple):
    cache: Settings[Any]
    key: bytes
    loader: Any
    ttl: float
    jitter: float
    tags: tuple[bytes, ...]
    # Whether the loader has chosen the TTL, which then also holds for None.
    has_own_ttl: bool = False

    def with_result(self, result: Any) -> tuple[Request, bytes]:
        """Encodes what a loader has returned, and takes over the TTL and tags that it has chosen."""
        if not isinstance(result, Loaded):
            return self, self.cache._encode(result)
        request = self._replace(tags=tuple(dict.fromkeys(self.tags + encode_tags(result.tags))))
        if result.ttl is not None:
            request = request._replace(ttl=checked_ttl(result.ttl), has_own_ttl=True)
        return request, self.cache._encode(result.value)

    def ttl_of(self, data: bytes) -> float:
        return min(self.ttl, self.cache.negative_ttl) if data == ABSENT and not self.has_own_ttl else self.ttl

    def expiry(self, data: bytes) -> Command:
        ttl = self.ttl_of(data) * (1 - self.jitter * random.random())
        return () if ttl == math.inf else ("PX", math.ceil(ttl * 1000))

    def options(self, data: bytes) -> Command:
        """The options of CACHE.SET and CACHE.FILL."""
        options = self.expiry(data)
        if options and data == ABSENT:
            options += ("NEGATIVE",)
        elif options and self.cache.stale:
            options += ("STALE", math.ceil(self.cache.stale * 1000))
        return (*options, "TAGS", len(self.tags), *self.tags) if self.tags else options


class Reply(NamedTuple):
    """The status is that of CACHE.GET, `plain` for a miss on Redis, or `down`."""

    status: bytes
    data: bytes | None = None
    token: int = 0
    # For how many more milliseconds the value may be served, or -1 without a limit.
    served_ms: int = -1
    # The same for its freshness, or None if the reply does not say.
    fresh_ms: int | None = None

    @staticmethod
    def of_get(data: bytes | None) -> Reply:
        return Reply(b"plain" if data is None else b"hit", data)

    @staticmethod
    def of_cache_get(reply: Any) -> Reply:
        found = fields(reply)
        return Reply(found[b"status"], found[b"value"], found[b"token"], found[b"stale-ttl"], found[b"ttl"])

    @property
    def set_condition(self) -> Command:
        """A load must not replace what another client has set since the miss."""
        return ("NX",) if self.data is None else ()


def encode_tags(tags: Iterable[str]) -> tuple[bytes, ...]:
    if isinstance(tags, str):
        raise TypeError("tags must be a list of strings, not one string")
    return tuple(map(str.encode, tags))


def checked_ttl(ttl: float) -> float:
    if not ttl >= 0:
        raise ValueError("ttl must be 0 or more seconds")
    return ttl
