"""The figures of shop.py, its goals, and its table."""

import functools
import math
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field

from shop_workload import FIRST_CALM, MASS_EXPIRY, PHASES, SECOND_CALM, SLOWDOWN

FAULTS = ("wrong_reads", "lost_locks", "errors")
COUNTS = (*FAULTS, "requests", "loads", "duplicate_loads", "duplicate_404_loads", "herd_loads")
# The kinds of request behind each percentile.
P99S = {"p99_pages_ms": ("page",), "p99_404s_ms": ("404",), "p99_outside_ms": ("session", "lock")}
COLUMNS = {
    "wrong_reads": "Wrong reads",
    "loads": "Loads",
    "duplicate_loads": "Duplicate loads",
    "p99_pages_ms": "p99 ms, pages",
    "p99_404s_ms": "p99 ms, 404s",
    "p99_outside_ms": "p99 ms, other keys",
}
TOTALS = {
    "lost_locks": "Lost locks",
    "errors": "Errors",
    "duplicate_404_loads": "Duplicate loads of 404s",
    "herd_loads": "Extra loads in herds",
}

CALM = (FIRST_CALM, SECOND_CALM)
ADDED_MS_MAX = 100
# Two runs of the same code differ by about this much.
NOISE_MS = 10
DUPLICATES_DIVISOR = 5
STAMPEDE_LOADS_MAX = 4

NO_MORE_WRONG_READS = "no more wrong reads in any phase"
FEW_DUPLICATES = {
    phase: f"at most 1/{DUPLICATES_DIVISOR} of the duplicate loads in the {phase.name}"
    for phase in (MASS_EXPIRY, SLOWDOWN)
}
LOWER_P99 = {phase: f"a lower p99 in the {phase.name}" for phase in FEW_DUPLICATES}
# The guide says why plain commands do not reach these goals. A miss is printed, and does not fail the run.
KNOWN_LIMITS = {
    "django": {FEW_DUPLICATES[SLOWDOWN]},
    "django-get-or-set": {FEW_DUPLICATES[SLOWDOWN], NO_MORE_WRONG_READS},
    "ioredis": {*FEW_DUPLICATES.values(), LOWER_P99[SLOWDOWN]},
}


@dataclass
class Tally:
    """The requests that were scheduled in one phase."""

    counts: Counter[str] = field(default_factory=Counter)
    seconds_by_kind: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))


@dataclass
class Run:
    """One seed on one server."""

    phases: dict[str, Tally] = field(default_factory=lambda: defaultdict(Tally))
    stampede_loads: int = 0


@dataclass
class Summary:
    """The figures of one server, over one or more seeds."""

    phases: dict[str, dict[str, int]]
    stampede_loads: int


def p99_ms(seconds: list[float]) -> int:
    return round(1000 * sorted(seconds)[math.ceil(0.99 * len(seconds)) - 1]) if seconds else 0


def figures(tallies: list[Tally]) -> dict[str, int]:
    result = {name: sum(tally.counts[name] for tally in tallies) for name in COUNTS}
    for name, kinds in P99S.items():
        result[name] = p99_ms([each for tally in tallies for kind in kinds for each in tally.seconds_by_kind[kind]])
    return result


def summarize(seeds: list[dict[str, Run]]) -> dict[str, Summary]:
    """By server. Counts are sums, percentiles are of all requests, and the stampede is the worst one."""
    return {
        server: Summary(
            {phase.name: figures([runs[server].phases[phase.name] for runs in seeds]) for phase in PHASES},
            max(runs[server].stampede_loads for runs in seeds),
        )
        for server in seeds[0]
    }


def figures_above(servers: dict[str, Summary], server: str, phases, names, limit) -> Iterator[str]:
    """The figures of a server that exceed the limit, which is a function of Redis's figure."""
    for phase in phases:
        redis, larder = (servers[each].phases[phase.name] for each in ("redis", server))
        for name in names:
            if larder[name] > limit(redis[name]):
                yield f"{phase.name}: {name} {larder[name]}, Redis {redis[name]}"


def idle_machine_goal(redis: Summary) -> dict[str, list[str]]:
    # These requests need no database, so on Redis only a busy machine delays them.
    noise_ms = max(redis.phases[phase.name]["p99_outside_ms"] for phase in CALM)
    noise = [f"other keys have a p99 of {noise_ms} ms on Redis when calm"] if noise_ms > ADDED_MS_MAX else []
    return {"the machine is idle enough to compare": noise}


def adapter_misses_by_goal(servers: dict[str, Summary]) -> dict[str, list[str]]:
    above = functools.partial(figures_above, servers, "adapter")
    loads = servers["adapter"].stampede_loads
    return {
        **idle_machine_goal(servers["redis"]),
        "one load in a stampede": [f"{loads} loads"] if loads != 1 else [],
        "one load for each herd in any phase": [*above(PHASES, ["herd_loads"], lambda _: 0)],
        "no wrong reads, lost locks or errors": [*above(PHASES, FAULTS, lambda _: 0)],
        f"p99 no higher when calm, within {NOISE_MS} ms": [*above(CALM, P99S, lambda ms: ms + NOISE_MS)],
    }


def misses_by_goal(servers: dict[str, Summary]) -> dict[str, list[str]]:
    above = functools.partial(figures_above, servers, "rule")
    stressed = (MASS_EXPIRY, SLOWDOWN)
    loads = servers["rule"].stampede_loads
    return {
        **idle_machine_goal(servers["redis"]),
        NO_MORE_WRONG_READS: [*above(PHASES, ["wrong_reads"], lambda count: count)],
        "no more lost locks or errors in any phase": [*above(PHASES, ["lost_locks", "errors"], lambda count: count)],
        f"p99 at most {ADDED_MS_MAX} ms higher when calm": [*above(CALM, P99S, lambda ms: ms + ADDED_MS_MAX)],
        "fewer loads in the mass expiry and the slowdown": [*above(stressed, ["loads"], lambda count: count - 1)],
        **{
            goal: [*above([phase], ["duplicate_loads"], lambda count: count / DUPLICATES_DIVISOR)]
            for phase, goal in FEW_DUPLICATES.items()
        },
        **{goal: [*above([phase], ["p99_pages_ms"], lambda ms: ms - 1)] for phase, goal in LOWER_P99.items()},
        f"at most {STAMPEDE_LOADS_MAX} loads in a stampede": [f"{loads} loads"] if loads > STAMPEDE_LOADS_MAX else [],
    }


def table(title: str, servers: dict[str, Summary]) -> str:
    def cell(values: Iterator[int]) -> str:
        return " / ".join(map(str, values))

    summaries = servers.values()
    lines = [f"| {title} | {' | '.join(COLUMNS.values())} |", "|---|" + "--:|" * len(COLUMNS)]
    for phase in PHASES:
        cells = [cell(summary.phases[phase.name][name] for summary in summaries) for name in COLUMNS]
        lines.append(f"| {phase.name} | {' | '.join(cells)} |")
    totals = [
        f"{label}: {cell(sum(phase[name] for phase in summary.phases.values()) for summary in summaries)}."
        for name, label in TOTALS.items()
    ]
    totals.append(f"Loads in a stampede: {cell(summary.stampede_loads for summary in summaries)}.")
    return "\n".join([*lines, "", " ".join(totals)])
