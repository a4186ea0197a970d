"""Runs a shop on Redis, on Larder without a rule, and on Larder with the rule of docs/guides/frameworks.md.

Prints tables, and exits with 1 if the rule misses a goal beyond its known limits.
The goals apply to all seeds together.

With --adapters, it compares plain code on Redis with the adapters on Larder without a rule. Both then cache 404s.

Each server has its own application and database. All get the same requests at the same time, so a busy machine
delays them alike. Requests are sent on schedule even if earlier ones still run, and count for their scheduled phase.

    wrong read        a page older than a write whose DEL was acknowledged before the request was sent; a version that
                      the database never had; or a lost session
    lost lock         a lock that is granted while another request holds it
    error             an exception in the application, or no answer within 15 s
    load              a query for a page or a 404
    duplicate load    a load that starts while another of the same row and version is queued or running
    herd load         a load that starts during another of the same row, whose request no write has overlapped
    latency           from the scheduled time to the answer, without the time for which a lock is held
    other keys        sessions and locks, which are outside the rule
    stampede          after ten fast loads, 20 callers want a missing key whose load takes 600 ms; the worse of
                      arriving at once and 25 ms apart

The programs in shop/ get calls `VERB KEY TTL_SECONDS` (see app_process.py), and answer with a number or `error`:

    page       gets the key, or queries and caches it; answers the version, or 0 for a 404
    write      queries, and deletes the key; answers the new version
    session    gets the key and saves it again; answers its value, or 0
    lock       tries to take the lock, and holds it during a query; answers 1 if it got it
    store      sets the key to 1
"""

import argparse
import asyncio
import contextlib
import functools
import itertools
import json
import random
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path

import shop_workload as workload
from app_process import INTERPRETERS, Process, start_processes
from children import Children
from frameworks import CALLERS, FRAMEWORKS, Framework
from larder_cluster import Node
from shop_report import (
    KNOWN_LIMITS,
    Run,
    Tally,
    adapter_misses_by_goal,
    misses_by_goal,
    summarize,
    table,
)
from shop_workload import Database, Phase, Request

PROCESSES = {"django": 3, "django-get-or-set": 3, "ioredis": 2}
ADAPTERS = ("django", "ioredis")
REQUESTS_PER_SECOND = 150
SEEDS = (1, 2, 3, 4, 5)
RUN_TIMEOUT_SECONDS = 120
FAST_LOADS = 10
STAMPEDE_GAPS_SECONDS = (0, 0.025)


def framework_of(name: str) -> Framework:
    return FRAMEWORKS[name.removesuffix("-get-or-set")]


class Shop:
    """Sends requests to one application, plays its backends, and checks the answers."""

    def __init__(self, processes: list[Process], run: Run, start: float) -> None:
        self._processes = itertools.cycle(processes)
        self._run = run
        self._start = start
        self._database = Database(start)
        # The oldest version of each product that a new request may get.
        self._acknowledged = dict.fromkeys(workload.PRODUCTS, 1)
        self._lock_holders: Counter[str] = Counter()
        self._writes_committed: Counter[str] = Counter()
        self._writes_answered: Counter[str] = Counter()
        # For each running load of a key, the writes that were answered when its request was sent.
        self._loads: dict[str, list[int]] = defaultdict(list)

    async def serve(self, at: float, phase: Phase, request: Request) -> None:
        tally = self._run.phases[phase.name]
        oldest = self._acknowledged.get(request.key, 0)
        answer = await self._call(request, tally)
        seconds = time.monotonic() - self._start - at
        if answer is None:
            tally.counts["errors"] += 1
        elif request.kind == "write":
            self._writes_answered[request.key] += 1
            self._acknowledged[request.key] = max(self._acknowledged[request.key], answer)
        elif request.kind == "lock":
            seconds -= request.work if answer else 0
        elif request.kind == "session":
            tally.counts["wrong_reads"] += answer != 1
        else:
            tally.counts["wrong_reads"] += not oldest <= answer <= self._database.version(request.key)
        tally.counts["requests"] += 1
        tally.seconds_by_kind[request.kind].append(seconds)

    async def _call(self, request: Request, tally: Tally) -> int | None:
        verb = "page" if request.kind == "404" else request.kind
        backend = functools.partial(self._query, request, tally, self._writes_answered[request.key])
        return await next(self._processes).request(verb, request.key, request.ttl, backend=backend)

    async def _query(self, request: Request, tally: Tally, writes_answered: int) -> int:
        if request.kind == "write":
            version = await self._database.update(request)
            self._writes_committed[request.key] += 1
            return version
        if request.kind == "lock":
            tally.counts["lost_locks"] += self._lock_holders[request.key] > 0
            self._lock_holders[request.key] += 1
            await asyncio.sleep(request.work)
            self._lock_holders[request.key] -= 1
            return 0
        tally.counts["loads"] += 1
        if self._database.is_loading(request.key):
            tally.counts["duplicate_404_loads" if request.kind == "404" else "duplicate_loads"] += 1
        loads = self._loads[request.key]
        tally.counts["herd_loads"] += self._writes_committed[request.key] in loads
        loads.append(writes_answered)
        version = await self._database.load(request)
        loads.remove(writes_answered)
        return version


async def store(processes: list[Process], keys: list[str], ttl: int) -> None:
    calls = (process.call("store", key, ttl) for key, process in zip(keys, itertools.cycle(processes)))
    assert set(await asyncio.gather(*calls)) == {"1"}, "the application cannot store keys"


async def stampede(processes: list[Process], run: Run) -> None:
    turns = itertools.cycle(processes)
    loads: Counter[str] = Counter()

    async def page(name: str, load_seconds: float, delay: float = 0) -> None:
        async def load() -> int:
            loads[name] += 1
            return await asyncio.sleep(load_seconds, 1)

        await asyncio.sleep(delay)
        answer = await next(turns).call("page", workload.PRODUCT_PREFIX + name, workload.LONG_TTL, backend=load)
        assert answer == "1", f"a caller of {name} got {answer}"

    for gap in STAMPEDE_GAPS_SECONDS:
        for number in range(FAST_LOADS):
            await page(f"fast-{gap}-{number}", workload.FAST_LOAD)
        await asyncio.gather(*(page(f"slow-{gap}", workload.SLOW_LOAD, caller * gap) for caller in range(CALLERS)))
    run.stampede_loads = max(loads.values())


async def play(apps: list[list[Process]], seed: int, rate: int) -> list[Run]:
    runs = [Run() for _ in apps]
    await asyncio.gather(*(store(app, workload.SESSIONS, workload.LONG_TTL) for app in apps))
    # This comes first, while the rule has seen no slow load.
    await asyncio.gather(*map(stampede, apps, runs))
    return await serve_all(apps, runs, seed, rate)


async def serve_all(apps: list[list[Process]], runs: list[Run], seed: int, rate: int) -> list[Run]:
    start = time.monotonic()
    await asyncio.gather(*(store(app, workload.PRODUCTS, workload.MASS_EXPIRY.start) for app in apps))
    shops = [Shop(app, run, start) for app, run in zip(apps, runs)]
    order = random.Random(seed)
    async with asyncio.TaskGroup() as requests:
        for at, phase, request in workload.schedule(seed, rate):
            if (delay := start + at - time.monotonic()) > 0:
                await asyncio.sleep(delay)
            # No server is always first.
            for shop in order.sample(shops, len(shops)):
                requests.create_task(shop.serve(at, phase, request))
    return runs


async def run_apps(
    name: str, arguments: list[tuple[str, int]], seed: int, rate: int, play: Callable = play
) -> list[Run]:
    language = framework_of(name).language
    command = [INTERPRETERS[language], Path(__file__).parent / "shop" / f"app.{language}"]
    async with contextlib.AsyncExitStack() as stack:
        apps = [
            await stack.enter_async_context(start_processes(PROCESSES[name], *command, *each)) for each in arguments
        ]
        return await asyncio.wait_for(play(apps, seed, rate), RUN_TIMEOUT_SECONDS)


def run_seed(name: str, rule: str, seed: int, options: argparse.Namespace) -> dict[str, Run]:
    prefix = framework_of(name).prefix + workload.PRODUCT_PREFIX
    # By server, the NAME for the programs in shop/, and the server's command.
    if options.adapters:
        setups = {"redis": (f"{name}-control", options.redis), "adapter": (f"{name}-adapter", options.larder)}
    else:
        setups = {
            "redis": (name, options.redis),
            "no_rule": (name, options.larder),
            "rule": (name, options.larder, "--rule", f"{prefix} {rule}"),
        }
    with Children() as children:
        arguments = [
            (app, Node(children, *command, name=server).start().port) for server, (app, *command) in setups.items()
        ]
        runs = asyncio.run(run_apps(name, arguments, seed, options.rate))
        for server in setups:
            children.check(server)
    return dict(zip(setups, runs))


def measure(name: str, options: argparse.Namespace) -> dict:
    """Prints a framework's table and verdicts, and returns all its figures."""
    rule = "" if options.adapters else options.rule or framework_of(name).rule
    seeds = {seed: run_seed(name, rule, seed, options) for seed in options.seeds}
    total = summarize(list(seeds.values()))
    goals = adapter_misses_by_goal(total) if options.adapters else misses_by_goal(total)
    others = "Larder with the adapter" if options.adapters else f"Larder without a rule / with `{rule}`"
    lines = [f"Redis / {others}:", "", table(name, total), ""]
    for goal, misses in goals.items():
        missed = "missed, a known limit" if goal in KNOWN_LIMITS[name] else "MISSED"
        lines += [f"* {missed if misses else 'met'}: {goal}", *(f"  * {miss}" for miss in misses)]
    print(*lines, "", sep="\n", file=sys.stderr if options.json else sys.stdout, flush=True)
    by_seed = {seed: summarize([runs]) for seed, runs in seeds.items()}
    return {"framework": name, "rule": rule, "misses": goals, "total": total, "seeds": by_seed}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("larder", type=Path, help="Larder's program")
    parser.add_argument("redis", type=Path, help="redis-server")
    parser.add_argument("--seeds", type=int, nargs="+", default=SEEDS, metavar="SEED")
    parser.add_argument("--framework", choices=PROCESSES, help="only this one")
    parser.add_argument("--rule", help="fields to use instead of the documented ones, such as 'lease on'")
    parser.add_argument("--adapters", action="store_true", help="measure the adapters instead of a rule")
    parser.add_argument("--rate", type=int, default=REQUESTS_PER_SECOND, help="requests per second")
    parser.add_argument("--json", action="store_true", help="print all figures, also by seed; tables go to stderr")
    options = parser.parse_args()
    if options.rate < 1:
        parser.error("--rate must be at least 1")
    if options.adapters and (options.rule or options.framework not in (None, *ADAPTERS)):
        parser.error(f"--adapters takes no rule, and only the frameworks {' and '.join(ADAPTERS)}")
    names = ADAPTERS if options.adapters else PROCESSES
    results = [measure(name, options) for name in names if options.framework in (None, name)]
    if options.json:
        print(json.dumps(results, default=asdict))
    missed = [(result["framework"], goal) for result in results for goal, misses in result["misses"].items() if misses]
    sys.exit(0 if all(goal in KNOWN_LIMITS[name] for name, goal in missed) else 1)


if __name__ == "__main__":
    main()
