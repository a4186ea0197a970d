"""Takes clients through the scenarios, and prints a table. Exits with 1 if one fails."""

import argparse
import asyncio
import contextlib
import itertools
import json
import sys
import time
import tomllib
from pathlib import Path
from typing import Any

import servers
from app_process import Process, start_processes
from children import Children
from clients import CLIENTS, HERE, ONE_OF_EACH, TARGET
from steps import PATIENCE, Player

# The clients mostly wait, so they need no core each.
CONCURRENT_CLIENTS = 2
SETTINGS = {
    "ttl": 600_000,
    "negative-ttl": 600_000,
    "stale": 0,
    "server-timeout": PATIENCE * 1000,
    "local-bytes": 0,
    "local-age": 1000,
    "user": "default",
}
LOG = TARGET / "contract.log"
type Scenario = dict[str, Any]


class Pair:
    """Two processes, which serve one scenario after another. After a fault they are replaced."""

    def __init__(self, first: str, second: str) -> None:
        self.names = {"a": first, "b": second}
        self.stack = contextlib.AsyncExitStack()
        self.processes: dict[str, Process] = {}

    async def open(self, ports: list[int], settings: dict[str, object]) -> None:
        for name, client in self.names.items():
            if name not in self.processes:
                started = start_processes(1, *CLIENTS[client].command, stderr=LOG)
                [self.processes[name]] = await self.stack.enter_async_context(started)
        words = [",".join(map(str, ports)), *(f"{name}={value}" for name, value in (SETTINGS | settings).items())]
        answers = await asyncio.gather(*(process.call("open", *words) for process in self.processes.values()))
        assert answers == ["ok", "ok"], "a cache could not be opened"

    async def close_caches(self) -> None:
        self.processes = {name: process for name, process in self.processes.items() if process.is_running()}
        await asyncio.gather(*(process.call("close") for process in self.processes.values()))

    async def stop(self) -> None:
        await self.stack.aclose()
        self.processes = {}


async def play(scenario: Scenario, kind: str, pair: Pair, options: argparse.Namespace) -> str | None:
    """Returns why the scenario has failed, if it has."""
    try:
        with Children() as children, contextlib.ExitStack() as stack:
            started = await asyncio.to_thread(servers.start, kind, options.larder, options.redis, children, stack)
            if rules := scenario.get("acl"):
                started.owner().call("ACL", "SETUSER", "app", "on", ">secret", *rules.split())
            async with asyncio.timeout(2 * PATIENCE):
                await pair.open(started.ports, scenario.get("settings", {}))
            await Player(started, pair.processes).play(scenario["steps"])
            async with asyncio.timeout(PATIENCE):
                await pair.close_caches()
    except (AssertionError, TimeoutError) as error:
        await pair.stop()
        return str(error) or "a process does not answer"
    return None


async def play_all(scenarios: list[Scenario], options: argparse.Namespace) -> list[dict[str, Any]]:
    turns = asyncio.Semaphore(CONCURRENT_CLIENTS)
    results = []

    async def play_pair(first: str, second: str) -> None:
        pair = Pair(first, second)
        async with turns, pair.stack:
            for scenario in scenarios:
                is_for_pair = first == second or scenario.get("between_languages")
                if not (is_for_pair and {*scenario.get("needs", [])} <= {*CLIENTS[first].has}):
                    continue
                kinds = scenario.get("servers", ["node"])
                for kind in kinds[:1] if options.first_server else kinds:
                    start = time.monotonic()
                    failure = await play(scenario, kind, pair, options)
                    client = first if first == second else "between languages"
                    result = {"client": client, "scenario": scenario["name"], "server": kind, "failure": failure}
                    results.append(result | {"seconds": round(time.monotonic() - start, 1)})
                    if failure:
                        print(f"FAILED: {first}, {second} on {kind}: {scenario['name']}: {failure}", file=sys.stderr)
                    elif sys.stderr.isatty():
                        print(f"\r\033[K{len(results)}: {first}: {scenario['name'][:60]}", end="", file=sys.stderr)

    by_language = {CLIENTS[name].language: name for name in reversed(options.clients)}
    pairs = [*((name, name) for name in options.clients), *itertools.permutations(by_language.values(), 2)]
    await asyncio.gather(*itertools.starmap(play_pair, pairs))
    return results


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("larder", type=Path)
    parser.add_argument("redis", type=Path)
    parser.add_argument("--clients", nargs="+", choices=[*CLIENTS, "all"], default=ONE_OF_EACH)
    parser.add_argument("--only", default="", help="a part of the scenarios' names")
    parser.add_argument("--first-server", action="store_true", help="play each scenario on its first server alone")
    parser.add_argument("--json", action="store_true", help="print each result")
    options = parser.parse_args()
    if "all" in options.clients:
        options.clients = list(CLIENTS)
    scenarios = tomllib.loads((HERE / "scenarios.toml").read_text())["scenario"]
    LOG.write_text("")
    results = asyncio.run(play_all([each for each in scenarios if options.only in each["name"]], options))
    if not results:
        sys.exit(f"no scenario of these clients has {options.only!r} in its name")
    if options.json:
        print(json.dumps(results))
    else:
        print("\n| Client | Passed | Failed |\n|---|--:|--:|")
        for client in dict.fromkeys(result["client"] for result in results):
            failures = [bool(result["failure"]) for result in results if result["client"] == client]
            print(f"| {client} | {failures.count(False)} | {failures.count(True)} |")
    if any(result["failure"] for result in results):
        sys.exit(f"the applications' messages are in {LOG}")


if __name__ == "__main__":
    main()
