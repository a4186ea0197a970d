"""What a condition may cost Larder. docs/reference/availability.md lists these limits."""

from collections.abc import Iterator

from conditions import Condition, Trial
from writers import Writer

# docs/reference/consistency.md promises this for a primary whose process ends.
TAKEOVER_SECONDS_MAX = 2
# Replication is asynchronous, so a killed primary may take its last writes with it.
TAKEOVER_LOST_WRITES_MAX = 5
# What scheduling may add to the pause that a condition causes.
SLACK_SECONDS = 1
IDLE_CPU_PERCENT_MAX = 3


def violations(condition: Condition, trial: Trial, full_resyncs: int) -> Iterator[str]:
    yield from trial.failures
    yield from at_most("percent of a core per idle node", trial.idle_cpu_percent or 0, IDLE_CPU_PERCENT_MAX)
    if not trial.cluster.killed:
        yield from at_most("full resyncs", full_resyncs, 0)
    for number, writer in enumerate(trial.writers):
        for violation in shard_violations(condition, writer, trial.cluster.killed):
            yield f"shard {number}: {violation}"


def shard_violations(condition: Condition, writer: Writer, killed: set[int]) -> Iterator[str]:
    if not writer.has_finished:
        yield "its client crashed"
    if not writer.acknowledgements:
        yield "no write was acknowledged"
    is_takeover = writer.shard.primary in killed
    if writer.errors and not is_takeover:
        yield f"writes failed: {dict(writer.errors)}"
    gap_max = TAKEOVER_SECONDS_MAX if is_takeover else condition.pause + SLACK_SECONDS
    yield from at_most("seconds without a write", writer.longest_gap(), gap_max)
    yield from at_most("failovers", writer.failovers(), int(is_takeover))
    if writer.lost_writes is None:
        yield "it stays down"
    else:
        yield from at_most("lost writes", writer.lost_writes, TAKEOVER_LOST_WRITES_MAX if is_takeover else 0)


def at_most(name: str, value: float, limit: float) -> Iterator[str]:
    if value > limit:
        yield f"{round(value, 2)} {name}; the limit is {limit:g}"
