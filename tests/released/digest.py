"""Describes what a node serves as lines of text. The fixtures' `.txt` files have this format, so it cannot change."""

import difflib
import hashlib
from collections.abc import Iterable
from typing import Any

from harness import Client, Node

# Longer values are shown as their length and checksum.
VALUE_CHARACTERS_MAX = 400


def describe_keys(node: Node, databases: Iterable[int] = (0,)) -> list[str]:
    """A line for each key: database, name, type, time of expiry, tags and value. All filters of guards share one."""
    lines = []
    with node.connect() as client:
        for database in databases:
            client.call("SELECT", database)
            filters = []
            for key in sorted(client.call("KEYS", "*")):
                if key.startswith(b"guard-") and key.endswith(b"}"):
                    filters.append(key)
                    continue
                kind, expiry, tags = client.pipeline([("TYPE", key), ("PEXPIRETIME", key), ("CACHE.TAGS", key)])
                value = abbreviate(repr(read_value(client, key, kind)))
                lines.append(f"{database} {key!r} {kind.decode()} expires={expiry} tags={sorted(tags)} {value}")
            if filters:
                expiries = client.pipeline([("PEXPIRETIME", key) for key in filters])
                content = b"".join(b"%b%d" % pair for pair in zip(filters, expiries, strict=True))
                lines.append(f"{database} guards: {len(filters)} filters {checksum(content)}")
    return lines


def describe_rules(node: Node) -> list[str]:
    return [f"rule {part!r}" for part in node.call("CACHE.RULE", "LIST")]


def assert_same(what: str, expected: list[str], found: list[str]) -> None:
    changes = [line[:300] for line in difflib.unified_diff(expected, found, "expected", "found", lineterm="", n=0)]
    assert not changes, "\n".join([f"{what}: expected {len(expected)} lines, found {len(found)}", *changes[:40]])


def read_value(client: Client, key: bytes, kind: bytes) -> object:
    match kind:
        case b"string":
            text = client.call("GET", key)
            if text and text.startswith(b"HYLL"):
                return text, f"about {client.call('PFCOUNT', key)} elements"
            return text
        case b"list":
            return client.call("LRANGE", key, 0, -1)
        case b"set":
            return sorted(client.call("SMEMBERS", key))
        case b"zset":
            return pairs(client.call("ZRANGE", key, 0, -1, "WITHSCORES"))
        case b"hash":
            fields = sorted(pairs(client.call("HGETALL", key)))
            expiries = client.call("HPEXPIRETIME", key, "FIELDS", len(fields), *(name for name, _ in fields))
            return [(*field, expiry) for field, expiry in zip(fields, expiries, strict=True)]
        case b"stream":
            return read_stream(client, key)
        case b"ReJSON-RL":
            return client.call("JSON.GET", key)
        case b"MBbloom--":
            known = client.call("BF.MEXISTS", key, *(f"item:{number}" for number in range(1000)))
            return sorted(map(repr, pairs(client.call("BF.INFO", key)))), "".join(map(str, known))
    return "unknown type"


def read_stream(client: Client, key: bytes) -> list[tuple[object, object]]:
    """All that a client can see of a stream, except idle times."""
    parts: list[tuple[object, object]] = [("entries", client.call("XRANGE", key, "-", "+"))]
    info = dict(pairs(client.call("XINFO", "STREAM", key)))
    parts += [(name, info[name]) for name in (b"last-generated-id", b"max-deleted-entry-id", b"entries-added")]
    for fields in client.call("XINFO", "GROUPS", key):
        group = dict(pairs(fields))
        consumers = client.call("XINFO", "CONSUMERS", key, group[b"name"])
        pending = client.call("XPENDING", key, group[b"name"], "-", "+", 1000)
        parts += [
            ("group", [group[name] for name in (b"name", b"pending", b"last-delivered-id", b"entries-read", b"lag")]),
            ("consumers", sorted(dict(pairs(consumer))[b"name"] for consumer in consumers)),
            ("pending", [[entry, consumer, deliveries] for entry, consumer, _, deliveries in pending]),
        ]
    return parts


def pairs(flat: list[Any]) -> list[tuple[Any, Any]]:
    return list(zip(flat[::2], flat[1::2], strict=True))


def abbreviate(text: str) -> str:
    return text if len(text) <= VALUE_CHARACTERS_MAX else f"{len(text)} characters, sha256 {checksum(text.encode())}"


def checksum(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()[:32]
