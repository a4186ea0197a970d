"""The results of runs, and the figures that the table and the goals take from them."""

import math
from dataclasses import dataclass, field

from visitors import Tally

REDIS = "Redis 8.8"
DEFAULTS = "defaults"
ADVISED = "advised"
RULES = "rules"
ADAPTER = "adapter"


@dataclass
class Run:
    """One workload on one target."""

    setup: str
    target: str
    seed: int
    phases: dict[str, Tally]
    seconds: float
    # The output of `larder advise` after the workload.
    advice: str = ""
    # Rules that could not be applied before the workload.
    rejected_rules: list[str] = field(default_factory=list)


@dataclass
class Totals:
    """The runs of one setup and target, with all seeds."""

    setup: str
    target: str
    runs: list[Run]

    @property
    def phases(self) -> list[str]:
        return list(self.runs[0].phases)

    def tallies(self, phase: str) -> list[Tally]:
        return [run.phases[phase] for run in self.runs]

    def faults(self, phase: str) -> dict[str, int]:
        tallies = self.tallies(phase)
        return {
            "old pages": sum(tally.old_pages for tally in tallies),
            "lost sessions": sum(tally.lost_sessions for tally in tallies),
            "errors": sum(len(tally.errors) for tally in tallies),
        }

    def queries(self, phase: str) -> int:
        return sum(sum(tally.queries) for tally in self.tallies(phase))

    def queries_alone(self, phase: str) -> int:
        """What the herds would have cost with one visitor each."""
        return sum(tally.queries_alone * len(tally.queries) for tally in self.tallies(phase))

    def excess_queries(self, phase: str) -> int:
        return max(0, self.queries(phase) - self.queries_alone(phase))

    def excess_slow_queries(self, phase: str) -> int:
        return sum(tally.excess_slow_queries for tally in self.tallies(phase))

    def latency_ms(self, quantile: float, *phases: str) -> float:
        seconds = sorted(value for phase in phases for tally in self.tallies(phase) for value in tally.seconds)
        return 1000 * seconds[math.ceil(quantile * len(seconds)) - 1] if seconds else math.inf


def totals(runs: list[Run]) -> list[Totals]:
    groups: dict[tuple[str, str], list[Run]] = {}
    for run in runs:
        groups.setdefault((run.setup, run.target), []).append(run)
    return [Totals(setup, target, group) for (setup, target), group in groups.items()]
