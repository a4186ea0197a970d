"""advice_shop LARDER: the advisor finds the problems that shop.py plants, and its proposal has the predicted effect.

Each framework runs without a rule, and then with the proposal for the stampede. The tests of `larder demo` check the
effect of the others.
"""

import asyncio
import json
import shlex
import subprocess
import sys
from contextlib import closing

import shop
import shop_workload as workload
from app_process import Process
from children import Children
from larder_cluster import Node
from shop_report import Run

SEEDS = (1, 2, 3)


def run(name: str, seed: int, commands: list[str]) -> tuple[int, list[dict]]:
    """Returns the application's own count of the loads of existing products, and the findings."""
    advice = {}

    async def play(apps: list[list[Process]], seed: int, rate: int) -> list[Run]:
        await shop.store(apps[0], workload.SESSIONS, workload.LONG_TTL)
        runs = await shop.serve_all(apps, [Run()], seed, rate)
        advise = [node.program, "advise", "--json", "--at", f"{node.host}:{node.port}"]
        advice.update(json.loads(await asyncio.to_thread(subprocess.check_output, advise)))
        return runs

    with Children() as children:
        node = Node(children, sys.argv[1]).start()
        with closing(node.connect()) as connection:
            connection.pipeline([shlex.split(command) for command in commands])
        [result] = asyncio.run(shop.run_apps(name, [(name, node.port)], seed, shop.REQUESTS_PER_SECOND, play))
    assert not any(tally.counts["errors"] for tally in result.phases.values())
    loads = sum(tally.counts["loads"] - len(tally.seconds_by_kind["404"]) for tally in result.phases.values())
    return loads, advice["findings"]


def check(name: str, seed: int) -> None:
    before, findings = run(name, seed, [])
    print(f"{name}, seed {seed}:", *(f"{it['kind']}: {it['text']} {it['command']}" for it in findings), sep="\n  ")
    assert {it["prefix"] for it in findings} == {shop.framework_of(name).prefix + workload.PRODUCT_PREFIX}
    kinds = [it["kind"] for it in findings]
    assert "avalanche" in kinds and kinds.count("possible penetration") == 2 and "stampede" in kinds
    stampede = findings[kinds.index("stampede")]
    after, _ = run(name, seed, [stampede["command"]])
    least, most = stampede["predicted_min"], stampede["predicted_max"]
    print(f"| {name} | {before} | {stampede['loads']} | {least} to {most} | {after} |", flush=True)
    assert abs(stampede["loads"] - before) <= before / 10
    # A lease also changes which keys are cached when, so there may be fewer loads than predicted.
    assert 0.9 * least <= after <= most


if __name__ == "__main__":
    for framework, number in zip(shop.PROCESSES, SEEDS):
        check(framework, number)
