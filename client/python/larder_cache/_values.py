"""What loaders return, and how it is stored. All of Larder's clients share the format: see docs/reference/adapters.md."""

from collections.abc import Iterable
from dataclasses import KW_ONLY, dataclass

ABSENT = b"\0absent"
# What Spring caches for null, whatever its serializer.
SPRING_NULL = b"\xac\xed\0\x05sr\0+org.springframework.cache.support.NullValue\0\0\0\0\0\0\0\x01\x02\0\0xp"
ESCAPE = b"\0value"
TWO_ZEROS = b"\0\0"


@dataclass(frozen=True)
class Loaded[T]:
    """A loader's value with its own lifetime in seconds, and with tags beside those of the call."""

    value: T
    _: KW_ONLY
    ttl: float | None = None
    tags: Iterable[str] = ()


def needs_escape(data: bytes) -> bool:
    return data.startswith(TWO_ZEROS) or (data.startswith(ABSENT) and not data[len(ABSENT) :].replace(ESCAPE, b""))


def escape(data: bytes) -> bytes:
    return data + ESCAPE if needs_escape(data) else data


def unescape(stored: bytes) -> bytes:
    if stored.endswith(ESCAPE) and needs_escape(data := stored.removesuffix(ESCAPE)):
        return data
    # The earlier format doubled a leading zero byte.
    return stored[1:] if stored.startswith(TWO_ZEROS) else stored
