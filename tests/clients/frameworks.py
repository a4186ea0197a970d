"""Checks each framework's rule in docs/guides/frameworks.md, with 20 callers of one key.

Exits with 1 if too many of them load the key, or wait for a key that is never set. Only counts are judged.

The programs in frameworks/ and rust/src/bin/larder-frameworks.rs get these calls (see app_process.py):

    fetch KEY TTL_SECONDS LOAD_MS    gets the key; on a miss, sleeps for LOAD_MS and stores it
    read KEY 0 0                     gets the key, and stores nothing

They answer 1 if the call loaded the key, and otherwise 0. A read that times out is a miss.

If the machine stalls during a load, waits run out and every caller loads, as intended. So the loads of a missing key
are judged only if LARDER_TEST_LONG is set.
"""

import argparse
import asyncio
import itertools
import os
import random
import sys
from dataclasses import dataclass
from pathlib import Path

import redis
from app_process import INTERPRETERS, Process, start_processes

CALLERS = 20
LOAD_MS = 600
GAP_SECONDS = (0.010, 0.040)
TRAFFIC_GAP_SECONDS = 0.010
SEED = 7
SHORT_TTL_SECONDS = 2
LONG_TTL_SECONDS = 600
UNSET_READS = 10
# The most loads of a key, or waits for one that is never set.
GOALS = {"missing": 4, "expired": 2, "never set": 4}
IS_LONG = "LARDER_TEST_LONG" in os.environ
# Many at once delay each other's loads.
FRAMEWORKS_AT_ONCE = 2 if IS_LONG else 6

STALE = "lease on stale-while-revalidate 5m"
# For frameworks that store the expiry in the value, and reject a value that is served after it.
SOFT = f"lease on soft-ttl {SHORT_TTL_SECONDS}s"


@dataclass(frozen=True)
class Framework:
    # The program that plays its processes, by its file extension.
    language: str
    processes: int
    # What the framework puts before every key.
    prefix: str
    rule: str
    # False if the client cannot wait for a load, so that the goal holds only for expired keys.
    can_wait: bool = True
    # False if other traffic on its connection ends the waits.
    waits_in_traffic: bool = True
    # True if a later caller may wait on the loader's connection. The server then releases it, to see if the pool is full.
    has_pool: bool = False


# shop.py uses these rules too.
FRAMEWORKS = {
    "django": Framework("py", 1, ":1:", f"{STALE} lease-wait-max 4s", has_pool=True),
    "flask": Framework("py", 1, "flask_cache_", f"{STALE} lease-mget on", has_pool=True),
    # A thread that waits holds the only connection of its process, which the loader needs for its SET.
    "rails": Framework("rb", 4, "", SOFT, can_wait=False),
    "rails-pool": Framework("rb", 4, "", SOFT, has_pool=True),
    "laravel": Framework("php", CALLERS, "laravel_cache:", STALE),
    "symfony": Framework("php", CALLERS, "", f"{SOFT} lease-mget on"),
    "cache-manager": Framework("cjs", 10, "keyv:", SOFT, waits_in_traffic=False),
    "redis-py": Framework("py", 1, "", STALE, has_pool=True),
    "ioredis": Framework("cjs", 1, "", STALE, waits_in_traffic=False),
    # Requests time out after 500 ms, before the load ends.
    "redis-rs": Framework("rs", 1, "", f"{STALE} lease-wait-max 400ms", can_wait=False),
    "redis-rs-timeout": Framework("rs", 1, "", f"{STALE} lease-blocking on"),
}


@dataclass
class Case:
    """A scenario, and its results."""

    framework: str
    # "missing", "expired" or "never set".
    key: str
    spread: bool = False
    traffic: bool = False
    loads: int = 0
    # Counted only for a key that is never set.
    waits: int = 0

    def misses_goal(self) -> bool:
        framework = FRAMEWORKS[self.framework]
        can_wait = framework.can_wait and (framework.waits_in_traffic or not self.traffic)
        is_judged = self.key != "missing" or (IS_LONG and can_wait)
        probes = int(framework.has_pool and self.key == "missing" and self.spread)
        return is_judged and max(self.loads, self.waits) > GOALS[self.key] + probes

    def __str__(self) -> str:
        if self.key == "never set":
            return f"{self.framework}, a key that is never set: {self.waits} waits"
        arrival = ("spread" if self.spread else "at once") + (", with other traffic" if self.traffic else "")
        return f"{self.framework}, {self.key} key, {arrival}: {self.loads} loads"


class Application:
    """The processes of one framework. They keep their connections from one case to the next."""

    def __init__(self, name: str, processes: list[Process], node: redis.Redis) -> None:
        self._name = name
        self._processes = processes
        self._node = node
        self._rule_prefix = f"{FRAMEWORKS[name].prefix}{name}.rule."

    async def measure(self, rule: str) -> list[Case]:
        # The key that is never set comes first, since reading a key twice must not spoil a connection for later cases.
        cases = [Case(self._name, "never set")]
        scenarios = itertools.product(("missing", "expired"), (False, True), (False, True))
        cases += [Case(self._name, *scenario) for scenario in scenarios]
        await asyncio.gather(*map(self._other_request, self._processes))
        self._node.execute_command("CACHE.RULE", "SET", self._rule_prefix, *rule.split())
        try:
            await self._run(cases, rule)
        finally:
            self._node.execute_command("CACHE.RULE", "DEL", self._rule_prefix)
        return cases

    async def _run(self, cases: list[Case], rule: str) -> None:
        keyed = [(case, f"{self._name}.rule.{number}") for number, case in enumerate(cases)]
        await self._let_expire([key for case, key in keyed if case.key == "expired"], rule)
        for case, key in keyed:
            await (self._read_unset(case, key) if case.key == "never set" else self._stampede(case, key))

    async def _let_expire(self, keys: list[str], rule: str) -> None:
        """Loads the keys through the framework, and waits until their TTL or soft TTL has ended."""
        ttl = LONG_TTL_SECONDS if "soft-ttl" in rule else SHORT_TTL_SECONDS
        calls = [
            process.call("fetch", key, ttl, LOAD_MS) for key, process in zip(keys, itertools.cycle(self._processes))
        ]
        await asyncio.gather(*calls)
        await asyncio.sleep(SHORT_TTL_SECONDS + 0.1)

    async def _stampede(self, case: Case, key: str) -> None:
        gaps = random.Random(SEED)
        finished = asyncio.Event()
        traffic = asyncio.create_task(self._traffic(finished)) if case.traffic else None
        calls = []
        for process in itertools.islice(itertools.cycle(self._processes), CALLERS):
            calls.append(asyncio.create_task(process.call("fetch", key, LONG_TTL_SECONDS, LOAD_MS)))
            if case.spread:
                await asyncio.sleep(gaps.uniform(*GAP_SECONDS))
        case.loads = sum(map(int, await asyncio.gather(*calls)))
        finished.set()
        if traffic:
            await traffic
        assert case.loads > 0, f"{case}: the key was still fresh"

    async def _traffic(self, finished: asyncio.Event) -> None:
        """Reads a cached key through the same clients."""
        calls = []
        for process in itertools.cycle(self._processes):
            calls.append(self._other_request(process))
            await asyncio.sleep(TRAFFIC_GAP_SECONDS)
            if finished.is_set():
                break
        await asyncio.gather(*calls)

    def _other_request(self, process: Process) -> asyncio.Task[str]:
        return asyncio.create_task(process.call("fetch", f"{self._name}.other", LONG_TTL_SECONDS, 0))

    async def _read_unset(self, case: Case, key: str) -> None:
        waits = self._waits()
        for process in itertools.islice(itertools.cycle(self._processes), UNSET_READS):
            await process.call("read", key, 0, 0)
        case.waits = self._waits() - waits
        # Reads in a row look like the queue of a full pool. Callers that follow within 10 ms would count as part of it.
        await asyncio.sleep(0.1)

    def _waits(self) -> int:
        return int(self._node.execute_command("CACHE.STATS", self._rule_prefix)[self._rule_prefix]["waits"])


async def measure(name: str, options: argparse.Namespace, slots: asyncio.Semaphore) -> list[Case]:
    framework = FRAMEWORKS[name]
    script = Path(__file__).parent / "frameworks" / f"app.{framework.language}"
    interpreter = INTERPRETERS.get(framework.language)
    command = [interpreter, script, name] if interpreter else [options.rust, name]
    async with slots, start_processes(framework.processes, *command, options.port) as processes:
        with redis.Redis("127.0.0.1", options.port, protocol=3, decode_responses=True, socket_timeout=None) as node:
            return await Application(name, processes, node).measure(options.rule or framework.rule)


async def measure_all(options: argparse.Namespace) -> list[Case]:
    slots = asyncio.Semaphore(FRAMEWORKS_AT_ONCE)
    tasks = [asyncio.create_task(measure(name, options, slots)) for name in options.frameworks]
    # One that fails does not cancel the others: asyncio can hang if it is cancelled while it starts a process.
    await asyncio.wait(tasks)
    return [case for task in tasks for case in task.result()]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("port", type=int, help="of a node on 127.0.0.1 that has none of this test's keys")
    parser.add_argument("frameworks", nargs="+", choices=FRAMEWORKS)
    parser.add_argument("--rust", help="the built larder-frameworks, for redis-rs")
    parser.add_argument("--rule", help=f"fields to use instead of each framework's own, such as '{SOFT}'")
    options = parser.parse_args()
    if not options.rust and any(FRAMEWORKS[name].language == "rs" for name in options.frameworks):
        parser.error("redis-rs needs --rust")
    cases = asyncio.run(measure_all(options))
    print(*cases, sep="\n", flush=True)
    if missed := [str(case) for case in cases if case.misses_goal()]:
        sys.exit("\n".join(["too many:", *missed]))


if __name__ == "__main__":
    main()
