"""How often 20 callers of a framework load one key, and how long they take, without and with a rule.

Prints the table of docs/guides/frameworks.md, and exits with 1 if a rule lets more than two callers load a key, or wait
for a key that is never set. Only counts are judged.

The programs in frameworks/ and rust/src/bin/larder-frameworks.rs play an application's processes. Each reads calls
from its standard input, runs them as concurrently as its framework does, and exits at the end of the input:

    ID fetch KEY TTL_SECONDS LOAD_MS    gets the key; on a miss, sleeps for LOAD_MS and stores it
    ID read KEY 0 0                     gets the key, and stores nothing

It answers each with `ID LOADS MILLISECONDS`, where LOADS is 1 if this call loaded the key, and otherwise 0. A read that
times out is a miss.

If the machine stalls during a load, waits run out and every caller loads, as intended. So the loads of a missing key
are judged only if LARDER_TEST_LONG is set.
"""

import argparse
import asyncio
import itertools
import json
import os
import random
import statistics
import sys
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from pathlib import Path

import redis

CALLERS = 20
LOAD_MS = 600
GAP_SECONDS = (0.010, 0.040)
TRAFFIC_GAP_SECONDS = 0.010
SEED = 7
SHORT_TTL_SECONDS = 2
LONG_TTL_SECONDS = 600
UNSET_READS = 10
GOAL = 2
IS_LONG = "LARDER_TEST_LONG" in os.environ
# Many at once delay each other's loads.
FRAMEWORKS_AT_ONCE = 2 if IS_LONG else 6

STALE = "lease on stale-while-revalidate 5m"
# For frameworks that store the expiry in the value, and reject a value that is served after it.
SOFT = f"lease on soft-ttl {SHORT_TTL_SECONDS}s"


@dataclass(frozen=True)
class Framework:
    title: str
    # The program that plays its processes, by its file extension.
    language: str
    processes: int
    # What the framework puts before every key.
    prefix: str
    rule: str
    # False if the client cannot wait for a load, so that the goal holds only for expired keys.
    can_wait: bool = True


FRAMEWORKS = {
    "django": Framework("Django", "py", 1, ":1:", STALE),
    "flask": Framework("Flask-Caching", "py", 1, "flask_cache_", STALE),
    # A thread that waits holds the only connection of its process, which the loader needs for its SET.
    "rails": Framework("Rails", "rb", 4, "", SOFT, can_wait=False),
    "rails-pool": Framework("Rails, pool of 5", "rb", 4, "", SOFT),
    "laravel": Framework("Laravel", "php", CALLERS, "laravel_cache:", STALE),
    "symfony": Framework("Symfony", "php", CALLERS, "", f"{SOFT} lease-mget on"),
    "cache-manager": Framework("cache-manager", "cjs", 10, "keyv:", f"{SOFT} lease-blocking on"),
    "redis-py": Framework("redis-py", "py", 1, "", STALE),
    "ioredis": Framework("ioredis", "cjs", 1, "", f"{STALE} lease-blocking on"),
    # Requests time out after 500 ms, before the load ends.
    "redis-rs": Framework("redis-rs", "rs", 1, "", f"{STALE} lease-blocking on", can_wait=False),
    "redis-rs-timeout": Framework("redis-rs, timeout of 2 s", "rs", 1, "", f"{STALE} lease-blocking on"),
}


@dataclass
class Case:
    """A scenario, and its results."""

    framework: str
    # "missing", "expired" or "never set".
    key: str
    rule: str | None
    spread: bool = False
    traffic: bool = False
    loads: int = 0
    # Counted only for a key that is never set.
    waits: int = 0
    # For each caller, its time beyond the load that it would run without a rule.
    added_ms: list[int] = field(default_factory=list)
    traffic_ms_max: int = 0

    def misses_goal(self) -> bool:
        is_judged = self.key != "missing" or (IS_LONG and FRAMEWORKS[self.framework].can_wait)
        return is_judged and self.rule is not None and max(self.loads, self.waits) > GOAL

    def __str__(self) -> str:
        if self.key == "never set":
            return f"{self.framework}, a key that is never set: {self.waits} waits"
        arrival = ("spread" if self.spread else "at once") + (", with other traffic" if self.traffic else "")
        return f"{self.framework}, {self.key} key, {arrival}: {self.loads} loads"


@dataclass(frozen=True)
class Answer:
    loads: int
    ms: int


class Process:
    """One process of an application."""

    def __init__(self, child: asyncio.subprocess.Process) -> None:
        self._child = child
        self._ids = itertools.count()
        self._pending: dict[int, asyncio.Future[Answer]] = {}

    def call(self, verb: str, key: str, ttl_seconds: int = 0, load_ms: int = 0) -> asyncio.Future[Answer]:
        assert self._child.stdin
        number = next(self._ids)
        self._pending[number] = asyncio.get_running_loop().create_future()
        self._child.stdin.write(f"{number} {verb} {key} {ttl_seconds} {load_ms}\n".encode())
        return self._pending[number]

    async def read_answers(self, name: str) -> None:
        assert self._child.stdin and self._child.stdout
        async for line in self._child.stdout:
            number, loads, ms = map(int, line.split())
            self._pending.pop(number).set_result(Answer(loads, ms))
        status = await self._child.wait()
        assert status == 0 and self._child.stdin.is_closing() and not self._pending, f"{name} exited with {status}"

    def close(self) -> None:
        assert self._child.stdin
        self._child.stdin.close()


class Application:
    """The processes of one framework. They keep their connections from one case to the next."""

    def __init__(self, name: str, processes: list[Process], node: redis.Redis) -> None:
        self._name = name
        self._processes = processes
        self._node = node
        self._numbers = itertools.count()
        self._rule_prefix = f"{FRAMEWORKS[name].prefix}{name}.rule."

    async def measure(self, rule: str) -> list[Case]:
        # The key that is never set comes first, since reading a key twice must not spoil a connection for later cases.
        cases = [Case(self._name, "never set", fields) for fields in (None, rule)]
        scenarios = itertools.product(("missing", "expired"), (None, rule), (False, True), (False, True))
        cases += [Case(self._name, *scenario) for scenario in scenarios]
        await asyncio.gather(*map(self._other_request, self._processes))
        self._node.execute_command("CACHE.RULE", "SET", self._rule_prefix, *rule.split())
        try:
            await self._run(cases)
        finally:
            self._node.execute_command("CACHE.RULE", "DEL", self._rule_prefix)
        return cases

    async def _run(self, cases: list[Case]) -> None:
        keyed = [(case, f"{self._name}.{'rule' if case.rule else 'plain'}.{next(self._numbers)}") for case in cases]
        await self._let_expire([(case, key) for case, key in keyed if case.key == "expired"])
        for case, key in keyed:
            await (self._read_unset(case, key) if case.key == "never set" else self._stampede(case, key))

    async def _let_expire(self, keyed: list[tuple[Case, str]]) -> None:
        """Loads the keys through the framework, and waits until their TTL or soft TTL has ended."""
        calls = []
        for (case, key), process in zip(keyed, itertools.cycle(self._processes)):
            ttl = LONG_TTL_SECONDS if "soft-ttl" in (case.rule or "") else SHORT_TTL_SECONDS
            calls.append(process.call("fetch", key, ttl, LOAD_MS))
        await asyncio.gather(*calls)
        await asyncio.sleep(SHORT_TTL_SECONDS + 0.1)

    async def _stampede(self, case: Case, key: str) -> None:
        gaps = random.Random(SEED)
        finished = asyncio.Event()
        traffic = asyncio.create_task(self._traffic(finished)) if case.traffic else None
        calls = []
        for process in itertools.islice(itertools.cycle(self._processes), CALLERS):
            calls.append(process.call("fetch", key, LONG_TTL_SECONDS, LOAD_MS))
            if case.spread:
                await asyncio.sleep(gaps.uniform(*GAP_SECONDS))
        answers = await asyncio.gather(*calls)
        finished.set()
        case.loads = sum(answer.loads for answer in answers)
        case.added_ms = [answer.ms - LOAD_MS for answer in answers]
        case.traffic_ms_max = await traffic if traffic else 0
        assert case.loads > 0, f"{case}: the key was still fresh"

    async def _traffic(self, finished: asyncio.Event) -> int:
        """Reads a cached key through the same clients. Returns the milliseconds of the slowest read."""
        calls = []
        for process in itertools.cycle(self._processes):
            calls.append(self._other_request(process))
            await asyncio.sleep(TRAFFIC_GAP_SECONDS)
            if finished.is_set():
                break
        return max(answer.ms for answer in await asyncio.gather(*calls))

    def _other_request(self, process: Process) -> asyncio.Future[Answer]:
        return process.call("fetch", f"{self._name}.other", LONG_TTL_SECONDS)

    async def _read_unset(self, case: Case, key: str) -> None:
        waits = self._waits()
        readers = itertools.islice(itertools.cycle(self._processes), UNSET_READS)
        case.added_ms = [(await process.call("read", key)).ms for process in readers]
        case.waits = self._waits() - waits

    def _waits(self) -> int:
        return int(self._node.execute_command("CACHE.STATS", self._rule_prefix)[self._rule_prefix]["waits"])


async def measure(name: str, options: argparse.Namespace, slots: asyncio.Semaphore) -> list[Case]:
    framework = FRAMEWORKS[name]
    script = Path(__file__).parent / "frameworks" / f"app.{framework.language}"
    interpreter = {"py": sys.executable, "cjs": "node", "php": "php", "rb": "ruby"}.get(framework.language)
    command = [interpreter, script, name] if interpreter else [options.rust, name]
    pipe = asyncio.subprocess.PIPE
    async with slots, asyncio.TaskGroup() as readers:
        processes = [
            Process(await asyncio.create_subprocess_exec(*command, str(options.port), stdin=pipe, stdout=pipe))
            for _ in range(framework.processes)
        ]
        for process in processes:
            readers.create_task(process.read_answers(name))
        try:
            with redis.Redis("127.0.0.1", options.port, protocol=3, decode_responses=True, socket_timeout=None) as node:
                return await Application(name, processes, node).measure(options.rule or framework.rule)
        finally:
            for process in processes:
                process.close()


async def measure_all(options: argparse.Namespace) -> list[Case]:
    slots = asyncio.Semaphore(FRAMEWORKS_AT_ONCE)
    tasks = [asyncio.create_task(measure(name, options, slots)) for name in options.frameworks]
    # One that fails does not cancel the others: asyncio can hang if it is cancelled while it starts a process.
    await asyncio.wait(tasks)
    return [case for task in tasks for case in task.result()]


def compare(cases: Iterable[Case], figure: str) -> str:
    """The highest figure among the cases, without and with the rule."""
    figures = [(case.rule is not None, getattr(case, figure)) for case in cases]
    return " → ".join(str(max(value for ruled, value in figures if ruled == wanted)) for wanted in (False, True))


def latencies(cases: list[Case]) -> list[str]:
    """The median and the worst added latency of all callers, without and with the rule."""
    columns = ([ms for case in cases if bool(case.rule) == ruled for ms in case.added_ms] for ruled in (False, True))
    return [f"{statistics.median_high(added)} / {max(added)}" for added in columns]


def table(cases: list[Case]) -> str:
    titles = ["Framework", "Key", "Loads, at once", "Loads, spread", "Loads, other traffic"]
    titles += ["Added ms, no rule", "Added ms, rule", "Other traffic, worst ms"]
    rows = [titles]
    for (name, key), group in itertools.groupby(cases, lambda case: (case.framework, case.key)):
        if key == "never set":
            continue
        row = list(group)
        at_once = [case for case in row if not case.spread and not case.traffic]
        spread = [case for case in row if case.spread and not case.traffic]
        traffic = [case for case in row if case.traffic]
        loads = [compare(column, "loads") for column in (at_once, spread, traffic)]
        rows.append([FRAMEWORKS[name].title, key, *loads, *latencies(row), compare(traffic, "traffic_ms_max")])
    rows.append(["all", "never set", "", "", "", *latencies([case for case in cases if case.key == "never set"]), ""])
    lines = [f"| {' | '.join(row)} |" for row in rows]
    return "\n".join([lines[0], "|---|---|" + "--:|" * (len(titles) - 2), *lines[1:]])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("port", type=int, help="of a node on 127.0.0.1 that has none of this test's keys")
    parser.add_argument("frameworks", nargs="+", choices=FRAMEWORKS)
    parser.add_argument("--rust", help="the built larder-frameworks, for redis-rs")
    parser.add_argument("--rule", help=f"fields to use instead of each framework's own, such as '{SOFT}'")
    parser.add_argument("--json", action="store_true", help="print every case as JSON instead of the table")
    options = parser.parse_args()
    if not options.rust and any(FRAMEWORKS[name].language == "rs" for name in options.frameworks):
        parser.error("redis-rs needs --rust")
    cases = asyncio.run(measure_all(options))
    print(json.dumps([asdict(case) for case in cases]) if options.json else table(cases), flush=True)
    if missed := [str(case) for case in cases if case.misses_goal()]:
        sys.exit("\n".join([f"more than {GOAL} with a rule:", *missed]))


main()
