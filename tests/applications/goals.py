"""Judges each target against Redis in the same run, with all seeds together."""

from collections.abc import Iterator
from dataclasses import dataclass

import advice
from results import ADVISED, DEFAULTS, REDIS, Totals
from workload import HERDS

HERD_SHARE_MAX = 0.25
# The phase, the quantile, and the noise that is allowed: a factor, plus milliseconds.
LATENCIES = {
    "calm median": ("calm", 0.5, 1.5, 3),
    "calm p99": ("calm", 0.99, 2, 50),
    **{f"median after {phase}": (phase, 0.5, 1.25, 50) for phase in HERDS},
}

# The only goals that may be missed, by setup and goal.
TIMESTAMPS = "cachalot invalidates by writing timestamps, so the reads after an edit are hits to the server"
UNCACHED = "WordPress sends some quick queries of each page without asking the cache"
KNOWN_LIMITS = {
    ("wagtail-cachalot", "herd after edit"): TIMESTAMPS,
    ("wagtail-cachalot", "slow queries after edit"): TIMESTAMPS,
    ("wordpress", "herd after flush"): f"{UNCACHED}, and each request looks up missing options",
    ("wordpress", "herd after edit"): UNCACHED,
}


@dataclass
class Miss:
    setup: str
    target: str
    goal: str
    figures: str

    @property
    def known_limit(self) -> str | None:
        return KNOWN_LIMITS.get((self.setup, self.goal))


def judge(results: list[Totals]) -> list[Miss]:
    redis = {result.setup: result for result in results if result.target == REDIS}
    misses = []
    for result in results:
        if result.target != REDIS:
            for check in (_faults, _herds, _latencies, _advice):
                for goal, figures in check(result, redis[result.setup]):
                    misses.append(Miss(result.setup, result.target, goal, figures))
        elif errors := sum(result.faults(phase)["errors"] for phase in result.phases):
            misses.append(Miss(result.setup, REDIS, "a working control", f"{errors} errors"))
    return misses


def _faults(result: Totals, redis: Totals) -> Iterator[tuple[str, str]]:
    for phase in result.phases:
        for name, count in result.faults(phase).items():
            if count > (allowed := redis.faults(phase)[name]):
                yield f"{name} in {phase}", f"{count}, against {allowed}"


def _herds(result: Totals, redis: Totals) -> Iterator[tuple[str, str]]:
    # Without a rule or an adapter, Larder holds no reader back.
    if result.target == DEFAULTS:
        return
    for phase in HERDS:
        if phase in result.phases:
            for goal, count in (("herd", Totals.excess_queries), ("slow queries", Totals.excess_slow_queries)):
                if count(result, phase) > HERD_SHARE_MAX * count(redis, phase):
                    yield f"{goal} after {phase}", f"{count(result, phase)}, against {count(redis, phase)}"


def _latencies(result: Totals, redis: Totals) -> Iterator[tuple[str, str]]:
    for name, (phase, quantile, factor, margin_ms) in LATENCIES.items():
        if phase in result.phases:
            own_ms, redis_ms = (each.latency_ms(quantile, phase) for each in (result, redis))
            if own_ms > factor * redis_ms + margin_ms:
                yield name, f"{own_ms:.1f} ms, against {redis_ms:.1f} ms"


def _advice(result: Totals, _: Totals) -> Iterator[tuple[str, str]]:
    for run in result.runs:
        for line in run.rejected_rules:
            yield "rules apply as printed", f"seed {run.seed}: {line}"
        if result.target == ADVISED:
            for line in advice.left_to_do(run.advice):
                yield "second advice", f"seed {run.seed}: {line}"
