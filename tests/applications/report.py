"""Formats results as Markdown or JSON."""

import json
from collections import Counter
from dataclasses import asdict

import advice
from goals import Miss
from results import ADVISED, Run, Totals
from workload import HERDS

COLUMNS = [
    "Setup",
    "Target",
    *(f"Herds after {phase}" for phase in HERDS),
    "Herd median, ms",
    "Old pages",
    "Lost sessions",
    "Errors",
    "Calm queries",
    "Median, ms",
    "p99, ms",
    "Advice left",
]
LEGEND = "Herds: the queries beyond those of one visitor in each herd's place, and in parentheses the slow ones."


def markdown(results: list[Totals], misses: list[Miss]) -> str:
    rows = [COLUMNS, ["---"] * 2 + ["--:"] * (len(COLUMNS) - 2), *map(_row, results)]
    sections = ["\n".join(f"| {' | '.join(row)} |" for row in rows), LEGEND]
    lists = {
        "Known limits": [f"{_miss(miss)}: {miss.known_limit}" for miss in misses if miss.known_limit],
        "Errors": [line for result in results for line in _errors(result)],
        "Missed goals": [_miss(miss) for miss in misses if not miss.known_limit],
    }
    for title, lines in lists.items():
        if lines:
            sections.append(f"{title}:\n\n" + "\n".join(f"* {line}" for line in lines))
    return "\n\n".join(sections)


def advice_text(runs: list[Run]) -> str:
    sections = [
        f"`larder advise` after {run.setup}, {run.target}, seed {run.seed}:\n\n```text\n{run.advice}```\n\n"
        for run in runs
        if run.advice
    ]
    return "".join(sections)


def as_json(runs: list[Run], misses: list[Miss]) -> str:
    judged = [asdict(miss) | {"known_limit": miss.known_limit} for miss in misses]
    return json.dumps({"runs": [asdict(run) for run in runs], "misses": judged})


def _row(result: Totals) -> list[str]:
    row = [result.setup, result.target]
    for phase in HERDS:
        row.append(_herd(result, phase) if phase in result.phases else "")
    herds = [phase for phase in HERDS if phase in result.phases]
    row.append(f"{result.latency_ms(0.5, *herds):.0f}" if herds else "")
    faults: Counter[str] = Counter()
    for phase in result.phases:
        faults.update(result.faults(phase))
    row += map(str, faults.values())
    if "calm" in result.phases:
        median_ms, p99_ms = (result.latency_ms(quantile, "calm") for quantile in (0.5, 0.99))
        row += [str(result.queries("calm")), f"{median_ms:.1f}", f"{p99_ms:.0f}"]
    else:
        row += [""] * 3
    row.append(str(sum(len(advice.left_to_do(run.advice)) for run in result.runs)) if result.target == ADVISED else "")
    return row


def _herd(result: Totals, phase: str) -> str:
    return f"{result.excess_queries(phase)} ({result.excess_slow_queries(phase)})"


def _miss(miss: Miss) -> str:
    return f"{miss.setup}, {miss.target}: {miss.goal} ({miss.figures})"


def _errors(result: Totals) -> list[str]:
    """The first error of each phase."""
    lines = []
    for phase in result.phases:
        if errors := [error for tally in result.tallies(phase) for error in tally.errors]:
            lines.append(f"{result.setup}, {result.target}, {phase}: {errors[0]}")
    return lines
