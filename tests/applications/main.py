"""Drives real applications on Redis 8.8, on Larder's defaults, and on Larder after `larder advise`.

Exits with 1 if a goal is missed. BIN names the server, by default target/release/larder.
"""

import argparse
import contextlib
import os
import shutil
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import advice
import goals
import install
import report
from app_directus import Directus
from app_wagtail import WagtailCachalot, WagtailCache
from app_wordpress import WordPress
from application import PAGES, Application
from children import Children
from larder_cluster import Node
from proxy import Proxy
from results import ADAPTER, ADVISED, DEFAULTS, REDIS, RULES, Run, totals
from workload import PHASES, Workload

SETUPS: dict[str, type[Application]] = {
    "wordpress": WordPress,
    "wagtail-cache": WagtailCache,
    "wagtail-cachalot": WagtailCachalot,
    "directus": Directus,
}
LARDER = Path(os.environ.get("BIN", install.ROOT / "target/release/larder"))
REDIS_SERVER = Path(os.environ.get("LARDER_TEST_REDIS8", install.ROOT / "target/redis8/bin/redis-server")).absolute()
REDIS_CLI = REDIS_SERVER.with_name("redis-cli")


class Site:
    """An application with its database, which serves all targets and seeds of a setup."""

    def __init__(self, setup: str, folder: Path, proxy: Proxy, options: argparse.Namespace) -> None:
        self._setup = setup
        self._proxy = proxy
        self._options = options
        self._versions = dict.fromkeys(PAGES, 0)
        self._application = SETUPS[setup](folder, proxy.port)
        self._application.create()

    def run_targets(self, seed: int) -> Iterator[Run]:
        with self._serving(REDIS_SERVER) as node:
            yield self._run(REDIS, node, seed, [])
        with self._serving(LARDER) as node:
            defaults = self._run(DEFAULTS, node, seed, [])
            yield defaults
            yield self._run(ADVISED, node, seed, advice.proposals(defaults.advice))
        if self._options.rule:
            with self._serving(LARDER) as node:
                yield self._run(RULES, node, seed, self._options.rule)
        if self._options.adapter and self._application.has_adapter:
            with self._serving(LARDER, adapter=True) as node:
                yield self._run(ADAPTER, node, seed, [])

    @contextlib.contextmanager
    def _serving(self, program: Path, adapter: bool = False) -> Iterator[Node]:
        """Starts an empty cache, and the application on it. The application stops first."""
        with Children() as servers, Children() as processes:
            node = Node(servers, program).start()
            self._application.start(processes, node.port, adapter)
            yield node

    @contextlib.contextmanager
    def _capturing(self, node: Node, name: str) -> Iterator[None]:
        with Children() as children:
            if folder := self._options.capture:
                children.start("monitor", REDIS_CLI, "-p", node.port, "MONITOR")
                children.wait_for_line("monitor", "OK")
            yield
            if folder:
                folder.mkdir(parents=True, exist_ok=True)
                shutil.copy(children.folder / "monitor.log", folder / f"{self._setup}-{name}.txt")

    def _run(self, target: str, node: Node, seed: int, rules: list[str]) -> Run:
        def announce(step: str) -> None:
            progress(f"{self._setup}, seed {seed}, {target}: {step}")
            if self._options.capture:
                node.call("ECHO", step)

        rejected = advice.paste(REDIS_CLI, node, rules)
        start = time.monotonic()
        workload = Workload(self._application, self._versions, self._proxy, node, seed, announce)
        with self._capturing(node, f"{target.split()[0].lower()}-{seed}"):
            phases = workload.run(self._options.phases)
        seconds = time.monotonic() - start
        return Run(self._setup, target, seed, phases, seconds, "" if target == REDIS else advice.ask(node), rejected)


def run_setup(setup: str, options: argparse.Namespace) -> list[Run]:
    progress(f"{setup}: creating the site")
    with Children() as children, contextlib.closing(Proxy(SETUPS[setup].database(children))) as proxy:
        site = Site(setup, children.folder / "site", proxy, options)
        return [run for seed in options.seeds for run in site.run_targets(seed)]


def progress(text: str) -> None:
    if sys.stderr.isatty():
        print(f"\r\x1b[K{text}", end="", file=sys.stderr, flush=True)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/applications/run", description=__doc__)
    parser.add_argument("setups", nargs="*", metavar="SETUP", help=f"of {', '.join(SETUPS)}; by default all")
    parser.add_argument("--seeds", nargs="+", type=int, default=[1], metavar="SEED", help="by default 1")
    parser.add_argument("--phases", nargs="+", choices=PHASES, default=PHASES, help="by default all")
    parser.add_argument("--adapter", action="store_true", help="add a target with Larder's Django backend")
    parser.add_argument("--rule", action="append", metavar="COMMAND", help="add a target with these CACHE.RULE lines")
    parser.add_argument("--capture", type=Path, metavar="FOLDER", help="save what MONITOR shows")
    parser.add_argument("--json", action="store_true", help="print every measurement as JSON")
    options = parser.parse_args()
    for setup in options.setups:
        if setup not in SETUPS:
            parser.error(f"no setup is called '{setup}'; there are: {', '.join(SETUPS)}")
    if not shutil.which(LARDER):
        parser.error(f"{LARDER} is not built: run `cargo build --release`, or name a server in BIN")
    return options


def main() -> int:
    options = parse_options()
    install.conda_program(REDIS_SERVER, "redis-server=8.8")
    runs = [run for setup in options.setups or SETUPS for run in run_setup(setup, options)]
    progress("")
    results = totals(runs)
    misses = goals.judge(results)
    if options.json:
        print(report.as_json(runs, misses))
    else:
        print(report.advice_text(runs) + report.markdown(results, misses))
    return 0 if all(miss.known_limit for miss in misses) else 1


if __name__ == "__main__":
    sys.exit(main())
