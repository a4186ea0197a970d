"""The parts `restart` and `harm` of sites.py: what a fault in west costs east."""

import argparse
import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from compression import row, table
from servers import BenchmarkError, Server, wait_until
from site_pair import (
    SESSIONS,
    TTL_SECONDS,
    Sites,
    save_and_stop,
    session_key,
    wait_for_marker,
)
from throttle import Throttle

IDLE_SECONDS = 8
PRODUCT_RULE = "CACHE.RULE SET product: sites invalidate"

# A node keeps its invalidations for 10 s after their delivery.
QUEUE_SECONDS = 15


def settle(sites: Sites) -> None:
    """Waits until each site has the other's changes, and the answers to them."""
    for writer, receiver in [sites.nodes, sites.nodes[::-1]] * 2:
        sites.wait_until_idle()
        wait_for_marker(writer, receiver)


def heal(sites: Sites) -> None:
    sites.set_partitioned(False)
    settle(sites)


def for_each(node: Server, count: int, command: str) -> list[object]:
    """Runs a command with each session's key in place of `#`."""
    return node.call_all(command.replace("#", session_key(number)) for number in range(count))


def age(sites: Sites) -> None:
    for_each(sites.east, 150_000, "DEL #:other")
    settle(sites)


def long_partition(sites: Sites, count: int) -> int:
    sites.add_sessions(count)
    age(sites)
    for_each(sites.east, count, f"EXPIRE # {IDLE_SECONDS}")
    wait_for_marker(*sites.nodes)
    sites.set_partitioned(True)
    for_each(sites.east, count, f"EXPIRE # {TTL_SECONDS}")
    wait_until("the sessions expire in west", lambda: not any(for_each(sites.west, count, "EXISTS #")))
    heal(sites)
    return for_each(sites.east, count, "EXISTS #").count(1)


def empty_restart(sites: Sites, count: int) -> int:
    sites.add_sessions(count)
    sites.set_partitioned(True)
    sites.restart_west()
    for_each(sites.west, 130_000, "SET #:brief x PX 100")
    wait_until("the keys expire in west", lambda: sites.west.call("DBSIZE") == 0)
    heal(sites)
    return for_each(sites.east, count, "EXISTS #").count(1)


def eviction(sites: Sites, count: int) -> int:
    sites.add_sessions(count)
    age(sites)
    sites.west.call("CONFIG SET maxmemory 32mb")
    # Random values, since west compresses before it evicts.
    sites.west.call_all(f"SET local:{number} {os.urandom(1000).hex()}" for number in range(60_000))
    if all(for_each(sites.west, count, "EXISTS #")):
        raise BenchmarkError("west has evicted no session")
    for_each(sites.east, count, f"EXPIRE # {2 * TTL_SECONDS}")
    settle(sites)
    return for_each(sites.east, count, "EXISTS #").count(1)


def partial_writes(sites: Sites, count: int) -> int:
    for_each(sites.east, count, "HSET # user ann")
    settle(sites)
    sites.set_partitioned(True)
    sites.restart_west()
    for_each(sites.west, count, "HSET # seen 1")
    heal(sites)
    return for_each(sites.east, count, "HGET # user").count("ann")


def load_products(sites: Sites, count: int, deleting: list[Server]) -> None:
    """Both sites load the same products, and some delete others."""
    for node in sites.nodes:
        node.call(PRODUCT_RULE)
    sites.wait_until_idle()
    for node in sites.nodes:
        for_each(node, count, "GET product:#")
        for_each(node, count, "SET product:# loaded")
    for node in deleting:
        for_each(node, 50, "DEL product:#:other")
    settle(sites)
    time.sleep(QUEUE_SECONDS)


def products_kept(node: Server, count: int) -> int:
    return for_each(node, count, "TTL product:#").count(-1)


def crash_after(sites: Sites, count: int, deleting: list[Server]) -> int:
    load_products(sites, count, deleting)
    sites.restart_west()
    sites.west.call(PRODUCT_RULE)
    settle(sites)
    return products_kept(sites.east, count)


def idle_crash(sites: Sites, count: int) -> int:
    return crash_after(sites, count, [])


def crash_after_deletions_in_east(sites: Sites, count: int) -> int:
    return crash_after(sites, count, [sites.east])


def crash_after_deletions_in_both(sites: Sites, count: int) -> int:
    return crash_after(sites, count, sites.nodes)


def added_site(sites: Sites, count: int) -> int:
    load_products(sites, count, sites.nodes)
    north = sites.add_north()
    for node in [*sites.nodes, north]:
        node.call(PRODUCT_RULE)
    for node in sites.nodes * 2:
        wait_for_marker(north, node)
        wait_for_marker(node, north)
    settle(sites)
    return min(products_kept(node, count) for node in sites.nodes)


def old_snapshot(sites: Sites, count: int) -> int:
    sites.add_sessions(count)
    sites.west.call("SAVE")
    for_each(sites.east, count, "SET # guest EX 16")
    time.sleep(16)
    wait_until("the keys expire", lambda: all(node.call("DBSIZE") == 1 for node in sites.nodes))
    sites.restart_west()
    settle(sites)
    return for_each(sites.east, count, "EXISTS #").count(0)


FAULTS = [
    ("Aged; a partition outlasts the idle timeout", long_partition, 2000, "sessions"),
    ("An empty restart and 130,000 expiries while cut off", empty_restart, 20_000, "sessions"),
    ("Aged; eviction, with the link up", eviction, 10_000, "sessions"),
    ("`HSET` before it is warm", partial_writes, 200, "hashes whole"),
    ("A crash without any write", idle_crash, 5000, "keys under `sites invalidate`"),
    ("A crash after deletions in east", crash_after_deletions_in_east, 1000, "keys under `sites invalidate`"),
    ("A crash after deletions in both sites", crash_after_deletions_in_both, 1000, "keys under `sites invalidate`"),
    ("A third site is added", added_site, 1000, "keys under `sites invalidate`, as does west"),
    ("A restart from its snapshot", old_snapshot, 2000, "overwritten values expired"),
]


def measure_harm(stack: ExitStack, larder: list[str], _: argparse.Namespace) -> None:
    larder = [*larder, "--maxmemory", "256mb", "--maxmemory-policy", "allkeys-lru"]
    pairs = {fault: Sites(stack, larder, is_distant=True) for _, fault, _, _ in FAULTS}
    with ThreadPoolExecutor(len(FAULTS)) as pool:
        results = [pool.submit(fault, pairs[fault], count) for _, fault, count, _ in FAULTS]
    table("In west", "East keeps")
    harmed = 0
    for (name, _fault, count, unit), kept in zip(FAULTS, results, strict=True):
        row(name, f"{kept.result():,} of {count:,} {unit}")
        harmed += count - kept.result()
    stack.close()
    if harmed:
        raise BenchmarkError("east has lost keys, or gone back to older values")


def measure_restart(stack: ExitStack, larder: list[str], _: argparse.Namespace) -> None:
    throttle = Throttle(megabits_per_second=1000)
    sites = Sites(stack, larder, is_distant=True, throttle=throttle)
    sites.add_sessions(SESSIONS)
    settle(sites)
    before = throttle.passed_bytes
    save_and_stop(sites.west)
    sites.restart_west()
    settle(sites)
    table("Orderly restart", "Exchanged")
    row(f"{SESSIONS:,} unchanged keys", f"{(throttle.passed_bytes - before) / 1e6:.2f} MB")
    if any(node.call("DBSIZE") <= SESSIONS for node in sites.nodes):
        raise BenchmarkError("some keys are missing")
