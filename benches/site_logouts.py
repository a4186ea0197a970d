"""The part `logout` of sites.py: how long a deletion takes to cross a busy link."""

import argparse
import select
import time
from collections.abc import Callable
from contextlib import ExitStack, closing

from compression import row, table
from servers import BenchmarkError, wait_until
from site_pair import (
    PREFIX,
    SESSIONS,
    Sites,
    p50_and_p99,
    paced,
    session_key,
    set_session,
)
from throttle import Throttle

# isort: split
from connection import Connection
from connection import wait_until as holds_within

MEGABITS_PER_SECOND = 100
LOGOUTS_PER_SECOND = 50
LOGOUTS = 250
SYNC_LOGOUTS_MAX = 1500
GRACE_SECONDS = 10
SET_MEMBERS = 30_000
CLEARS = 100


class Logouts:
    """Sessions that begin in west and end in east. They are in database 1, apart from the other load."""

    def __init__(self, stack: ExitStack, sites: Sites, count: int = LOGOUTS) -> None:
        self.count = count
        self.east, self.west = (stack.enter_context(closing(Connection(node.port))) for node in sites.nodes)
        self.east.call("SELECT 1")
        self.west.pipeline(["SELECT 1", *map(set_session, range(count + 1))])
        self.sent_at: dict[str, float] = {}
        self.polled: list[str] = []
        self.delays: list[float] = []

    def wait_for_logins(self) -> None:
        wait_until("east has the sessions", lambda: self.east.call("DBSIZE") == self.west.call("DBSIZE"))

    def poll(self) -> None:
        """Does not wait for a reply, so that a stalled west does not slow the logouts down."""
        if self.polled and select.select([self.west], [], [], 0)[0]:
            gone = [key for key, value in zip(self.polled, self.west.receive(), strict=True) if value is None]
            self.delays += [time.monotonic() - self.sent_at.pop(key) for key in gone]
            self.polled = []
        if self.sent_at and not self.polled:
            self.polled = list(self.sent_at)
            self.west.send([["MGET", *self.polled]])

    def measure(self, step: Callable[[int], object] = lambda _: True) -> list[object]:
        """Calls `step` before each logout, and ends early if it returns false. Returns the cells of a row."""
        for numbers in paced(LOGOUTS_PER_SECOND, self.count / LOGOUTS_PER_SECOND):
            if not all(map(step, numbers)):
                break
            for key in map(session_key, numbers):
                self.sent_at[key] = time.monotonic()
                self.east.call(f"DEL {key}")
            self.poll()
        deadline = time.monotonic() + GRACE_SECONDS
        while self.sent_at and time.monotonic() < deadline:
            time.sleep(0.001)
            self.poll()
        if not self.sent_at and not self.west.call(f"EXISTS {session_key(self.count)}"):
            raise BenchmarkError("a session has ended without a logout")
        delays = self.delays + [time.monotonic() - it for it in self.sent_at.values()]
        bound = "at least " if self.sent_at else ""
        return [f"{len(self.delays)} of {len(delays)}", *(f"{bound}{it * 1000:,.0f} ms" for it in p50_and_p99(delays))]


def during_set_changes(stack: ExitStack, sites: Sites, throttle: Throttle) -> None:
    key = f"{PREFIX}index"
    sites.east.call("SADD", key, *(f"{number:032}" for number in range(SET_MEMBERS)))
    wait_until("west has the set", lambda: sites.west.call(f"SCARD {key}") == SET_MEMBERS)
    logouts = Logouts(stack, sites)
    logouts.wait_for_logins()
    before = throttle.passed_bytes
    cells = logouts.measure(lambda number: sites.east.call(f"SADD {key} {number}"))
    is_complete = holds_within(lambda: sites.west.call(f"SCARD {key}") == SET_MEMBERS + LOGOUTS, GRACE_SECONDS)
    sent = f"{(throttle.passed_bytes - before) / 1e6:.1f} MB{'' if is_complete else ', unfinished'}"
    row(f"{LOGOUTS} `SADD`s to {SET_MEMBERS:,} ids", *cells, sent)


def during_sync(stack: ExitStack, sites: Sites) -> None:
    sites.set_partitioned(True)
    sites.restart_west()
    logouts = Logouts(stack, sites, SYNC_LOGOUTS_MAX)
    sites.set_partitioned(False)
    started = time.monotonic()
    wait_until("the sync has begun", lambda: sites.west.call("DBSIZE"))
    cells = logouts.measure(lambda _: sites.west.call("DBSIZE") <= SESSIONS)
    wait_until("the sync has ended", lambda: sites.west.call("DBSIZE") > SESSIONS)
    row(f"A sync of {SESSIONS:,} keys", *cells, f"{time.monotonic() - started:.1f} s")
    sites.wait_until_idle()


def measure_logout(stack: ExitStack, larder: list[str], _: argparse.Namespace) -> None:
    table("Logouts during", "Arrived", "p50", "p99", "The load took")
    throttle = Throttle(MEGABITS_PER_SECOND)
    sites = Sites(stack, larder, is_distant=True, throttle=throttle)
    logouts = Logouts(stack, sites)
    logouts.wait_for_logins()
    row("No other load", *logouts.measure(), "")
    during_set_changes(stack, sites, throttle)
    stack.close()

    sites = Sites(stack, larder, is_distant=True, throttle=throttle)
    sites.add_sessions(SESSIONS)
    during_sync(stack, sites)
    logouts = Logouts(stack, sites)
    logouts.wait_for_logins()
    sites.east.call_all(f"CACHE.CLEAR {PREFIX}user{number}:" for number in range(CLEARS))
    row(f"{CLEARS} prefix clears beside {SESSIONS:,} keys", *logouts.measure(), "")
