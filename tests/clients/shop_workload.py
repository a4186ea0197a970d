"""The requests of shop.py, and its simulated database. Times are in seconds."""

import asyncio
import itertools
import math
import random
import time
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass


@dataclass(frozen=True)
class Phase:
    name: str
    start: int
    end: int


# A job caches all products in the second before the warm-up.
WARM_UP = Phase("warm-up", 1, 3)
FIRST_CALM = Phase("calm 1", 3, 8)
MASS_EXPIRY = Phase("mass expiry", 8, 12)
SECOND_CALM = Phase("calm 2", 12, 16)
SLOWDOWN = Phase("slowdown", 16, 20)
RECOVERY = Phase("recovery", 20, 24)
PHASES = (WARM_UP, FIRST_CALM, MASS_EXPIRY, SECOND_CALM, SLOWDOWN, RECOVERY)

PERCENT_BY_KIND = {"page": 81, "404": 5, "write": 2, "session": 10, "lock": 2}
PRODUCT_PREFIX = "product:"
# The most popular comes first.
PRODUCTS = [f"{PRODUCT_PREFIX}{rank}" for rank in range(150)]
# Cumulative weights, by Zipf's law.
POPULARITY = list(itertools.accumulate(1 / rank for rank in range(1, len(PRODUCTS) + 1)))
SESSIONS = [f"session:{number}" for number in range(50)]
LOCKS = [f"lock:{number}" for number in range(3)]
# Half of the 404s go to these few ids. The others never repeat.
DEAD_LINKS = [f"{PRODUCT_PREFIX}dead-{number}" for number in range(5)]

FAST_LOAD = 0.005
SLOW_LOAD = 0.600
LOCK_HOLDS = (0.05, 0.05, 0.2, 1.5)
# Short, so that products also expire one by one during a run.
PRODUCT_TTL_RANGE = (5, 30)
LONG_TTL = 600

CONNECTIONS = 4
SLOWDOWN_FACTOR = 10


@dataclass(frozen=True)
class Request:
    kind: str
    key: str
    # How long its query takes on an idle database, or how long it holds its lock.
    work: float = 0
    ttl: int = LONG_TTL


def load_times(rng: random.Random) -> dict[str, float]:
    """Most products are fast. Two of the ten most popular are slow, whatever the seed."""
    ranges = rng.choices([(FAST_LOAD, 0.03), (0.03, 0.2), (0.2, SLOW_LOAD)], [80, 18, 2], k=len(PRODUCTS))
    times = {key: rng.uniform(*bounds) for key, bounds in zip(PRODUCTS, ranges)}
    return times | {rng.choice(PRODUCTS[:3]): 0.2, rng.choice(PRODUCTS[3:10]): SLOW_LOAD}


def schedule(seed: int, rate: int) -> Iterator[tuple[float, Phase, Request]]:
    """Poisson arrivals. Pages and writes choose their product by Zipf's law."""
    rng = random.Random(seed)
    loads = load_times(rng)
    unknown_ids = (f"{PRODUCT_PREFIX}unknown-{number}" for number in itertools.count())

    def request(at: float) -> Request:
        (kind,) = rng.choices(list(PERCENT_BY_KIND), list(PERCENT_BY_KIND.values()))
        (product,) = rng.choices(PRODUCTS, cum_weights=POPULARITY)
        match kind:
            case "page":
                # All prices are valid until a sale starts, which causes the mass expiry.
                ttl = math.ceil(MASS_EXPIRY.start - at) if at < MASS_EXPIRY.start else rng.randint(*PRODUCT_TTL_RANGE)
                return Request(kind, product, loads[product], ttl)
            case "404":
                return Request(kind, rng.choice(DEAD_LINKS) if rng.random() < 0.5 else next(unknown_ids), FAST_LOAD)
            case "write":
                return Request(kind, product, FAST_LOAD)
            case "session":
                return Request(kind, rng.choice(SESSIONS))
            case _:
                return Request(kind, rng.choice(LOCKS), rng.choice(LOCK_HOLDS))

    for phase in PHASES:
        at = phase.start
        while (at := at + rng.expovariate(rate)) < phase.end:
            yield at, phase, request(at)


def finish_time(at: float, work: float) -> float:
    """When a query ends. It changes its speed as the slowdown starts and ends."""
    for until, factor in ((SLOWDOWN.start, 1), (SLOWDOWN.end, SLOWDOWN_FACTOR)):
        done = min(work, max(0, until - at) / factor)
        at += done * factor
        work -= done
    return at + work


class Database:
    """A row is its version, or 0 if it does not exist. Queries wait in order for a connection."""

    def __init__(self, start: float) -> None:
        self._start = start
        self._connections = asyncio.Semaphore(CONNECTIONS)
        self._versions = defaultdict(int, dict.fromkeys(PRODUCTS, 1))
        # The versions that the loads of each key have read; None for a load that waits for a connection.
        self._loads: dict[str, list[int | None]] = defaultdict(list)

    def version(self, key: str) -> int:
        return self._versions[key]

    def is_loading(self, key: str) -> bool:
        """Whether a load is under way that no write has made obsolete."""
        return any(version in (None, self._versions[key]) for version in self._loads[key])

    async def load(self, request: Request) -> int:
        """Reads the row as soon as it has a connection, so a write can overtake the result."""
        loads = self._loads[request.key]
        loads.append(None)
        async with self._connections:
            version = loads[loads.index(None)] = self._versions[request.key]
            await self._work(request)
        loads.remove(version)
        return version

    async def update(self, request: Request) -> int:
        async with self._connections:
            await self._work(request)
        self._versions[request.key] += 1
        return self._versions[request.key]

    async def _work(self, request: Request) -> None:
        now = time.monotonic() - self._start
        await asyncio.sleep(finish_time(now, request.work) - now)
