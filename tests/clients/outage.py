"""Runs the four clients and plain redis-py through outages of a node and of a cluster, and prints one table.

Each client has two processes with default settings, and its own keys and database. All get the same requests at the
same time, on the same server. Requests are sent on schedule even if earlier ones still run, and count for the phase in
which they are sent. The calls are `page` and `write` of shop.py. Absent rows are cached, also by plain redis-py.

    latency          of reads, failed ones included, as this process sees it through the pipes
    beyond loader    the latency without its longest overlap with one load of that key, whichever caller ran the load
    failed           an exception in the application, or no answer within 15 s
    wrong read       older than a write whose deletion had succeeded before the read was sent

Exits with 1 if a client other than plain redis-py has a failed or wrong read. It also does if, 2 s after the server is
back or 7 s after a primary has failed, the client does not cache there or has not repeated a failed deletion.
"""

import argparse
import asyncio
import contextlib
import itertools
import json
import math
import random
import signal
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from app_process import Process, start_processes
from children import Children
from larder_cluster import Cluster, Node
from shop_report import Tally
from shop_workload import DEAD_LINKS, FAST_LOAD, POPULARITY, PRODUCTS

CONTROL = "plain redis-py"
PROCESSES = 2
REQUESTS_PER_SECOND = 100
WRITE_SHARE = 0.05
ABSENT_SHARE = 0.05
LOAD_SECONDS = 0.05
# The default of the clients, and what the Spring application sets.
TTL_SECONDS = 60
# Longer than a deletion waits for the server, and than a cluster takes to replace a silent primary.
OUTAGE_SECONDS = 8
CALM_SECONDS = 5
RECOVERY_SECONDS = 2
FAILOVER_SECONDS = 7
SHARDS = 3
# Their slots are spread over all shards.
PROBE_TAGS = ("{a}", "{b}", "{c}")
COLUMNS = {
    "phase": "Server",
    "client": "Client",
    "reads": "Reads",
    "latency_ms": "ms, p50 / p99 / max",
    "beyond_loader_ms": "ms beyond the loader",
    "loads": "Loads",
    "failed_reads": "Failed reads",
    "wrong_reads": "Wrong reads",
    "failed_deletions": "Failed deletions",
}


@dataclass(frozen=True)
class Phase:
    name: str
    begin: Callable[[], object] = lambda: None
    seconds: int = CALM_SECONDS
    # After how many seconds the clients must cache again. None if the server stays unusable.
    recovery: int | None = RECOVERY_SECONDS
    # How many seconds of traffic come before `begin`.
    lead: float = 0


def outage(name: str, begin: Callable[[], object], recovery: int | None = None) -> Phase:
    """Its traffic starts early, so that the requests that the fault interrupts do not count for a calm phase."""
    return Phase(name, begin, OUTAGE_SECONDS, recovery, lead=0.5)


class Application:
    """Sends requests to the processes of one client, plays their database, and checks the answers."""

    def __init__(self, client: str, processes: list[Process]) -> None:
        self.client = client
        self.tallies: dict[str, Tally] = defaultdict(Tally)
        self.faults: list[str] = []
        self._processes = processes
        self._versions = Counter(PRODUCTS)
        # By key, the oldest version that a new read may get, and since when.
        self._acknowledged = dict.fromkeys(PRODUCTS, (1, time.monotonic()))
        # By key, the newest version whose deletion has failed.
        self._undeleted: Counter[str] = Counter()
        # By key, the start and the end of each load.
        self._loads: dict[str, list[tuple[float, float]]] = defaultdict(list)

    async def read(self, phase: str, process: int, key: str) -> int | None:
        tally = self.tallies[phase]

        async def load() -> int:
            tally.counts["loads"] += 1
            began = time.monotonic()
            version = await asyncio.sleep(LOAD_SECONDS, self._versions[key])
            self._loads[key].append((began, time.monotonic()))
            return version

        start = time.monotonic()
        oldest, since = self._acknowledged.get(key, (0, start))
        answer = await self._call(process, "page", key, load)
        end = time.monotonic()
        overlaps = (ended - max(began, start) for began, ended in self._loads[key] if ended > start)
        tally.seconds_by_kind["latency"].append(end - start)
        tally.seconds_by_kind["beyond_loader"].append(end - start - max(overlaps, default=0))
        tally.counts["reads"] += 1
        if answer is None:
            tally.counts["failed_reads"] += 1
            self.faults.append(f"{phase}: a read failed")
        elif not oldest <= answer <= self._versions[key]:
            tally.counts["wrong_reads"] += 1
            self.faults.append(f"{phase}: {key} was {answer}, {start - since:.3f} s after the deletion for {oldest}")
        return answer

    async def write(self, phase: str, process: int, key: str) -> None:
        version = 0

        async def update() -> int:
            nonlocal version
            await asyncio.sleep(FAST_LOAD)
            version = self._versions[key] = self._versions[key] + 1
            return version

        start = time.monotonic()
        if await self._call(process, "write", key, update) is None:
            self.tallies[phase].counts["failed_deletions"] += 1
            self._undeleted[key] = max(self._undeleted[key], version)
        else:
            self._acknowledged[key] = max(self._acknowledged[key], (version, time.monotonic()))
        self.tallies[phase].seconds_by_kind["write"].append(time.monotonic() - start)

    async def check_recovery(self, phase: str, delay: int) -> None:
        await asyncio.sleep(delay)
        label = f"{delay} s into '{phase}'"

        async def is_shared(tag: str, order: tuple[int, ...]) -> bool:
            # A copy within one process does not pass for caching.
            key = f"{tag}{order[0]}:{phase.replace(' ', '-')}"
            self._versions[key] = 1
            for process in order:
                await self.read(label, process, key)
            return len(self._loads[key]) == 1

        probes = itertools.product(PROBE_TAGS, itertools.permutations(range(PROCESSES)))
        if not all(await asyncio.gather(*itertools.starmap(is_shared, probes))):
            self.faults.append(f"{label}: new values are not cached on the server")
        while self._undeleted:
            key, version = self._undeleted.popitem()
            answers = await asyncio.gather(*(self.read(label, process, key) for process in range(PROCESSES)))
            if any(answer is not None and answer < version for answer in answers):
                self.faults.append(f"{label}: a failed deletion was not repeated")

    def row(self, phase: str) -> dict:
        tally = self.tallies[phase]
        times = {f"{kind}_ms": percentiles_ms(seconds) for kind, seconds in tally.seconds_by_kind.items()}
        return {name: tally.counts[name] for name in COLUMNS} | times | {"phase": phase, "client": self.client}

    async def _call(self, process: int, verb: str, key: str, backend: Callable) -> int | None:
        own_key = f"{self.client.replace(' ', '-')}:{key}"
        return await self._processes[process].request(verb, own_key, TTL_SECONDS, backend=backend)


def percentiles_ms(seconds: list[float]) -> dict[str, float]:
    ordered = sorted(seconds)
    shares = {"p50": 0.5, "p99": 0.99, "max": 1}
    return {name: round(1000 * ordered[math.ceil(share * len(ordered)) - 1], 1) for name, share in shares.items()}


def choose_request(rng: random.Random) -> tuple[Callable, str]:
    (product,) = rng.choices(PRODUCTS, cum_weights=POPULARITY)
    draw = rng.random()
    if draw < WRITE_SHARE:
        return Application.write, product
    if draw < WRITE_SHARE + ABSENT_SHARE:
        return Application.read, rng.choice([rng.choice(DEAD_LINKS), f"unknown:{rng.getrandbits(64)}"])
    return Application.read, product


async def play(apps: list[Application], phases: list[Phase], options: argparse.Namespace) -> None:
    rng = random.Random(options.seed)

    async def traffic(phase: str, seconds: float) -> None:
        start = at = time.monotonic()
        while (at := at + rng.expovariate(options.rate)) < start + seconds:
            await asyncio.sleep(at - time.monotonic())
            send, key = choose_request(rng)
            process = rng.randrange(PROCESSES)
            # No client is always first.
            for app in rng.sample(apps, len(apps)):
                requests.create_task(send(app, phase, process, key))

    for app in apps:
        await asyncio.gather(*(app.read("warm-up", rank % PROCESSES, key) for rank, key in enumerate(PRODUCTS)))
    async with asyncio.TaskGroup() as requests:
        for phase in phases:
            await traffic(phase.name, phase.lead)
            await asyncio.to_thread(phase.begin)
            checked = [app for app in apps if phase.recovery and app.client != CONTROL]
            checks = (app.check_recovery(phase.name, phase.recovery) for app in checked)
            await asyncio.gather(traffic(phase.name, phase.seconds), *checks)


async def run_apps(ports: list[int], phases: list[Phase], options: argparse.Namespace) -> list[Application]:
    shop = Path(__file__).parent / "shop"
    commands = {
        "Rust": [options.rust.absolute(), "rust"],
        "Python": [sys.executable, shop / "redis_py_app.py", "adapter"],
        "Node": ["node", shop / "app.cjs", "ioredis-adapter"],
        "Spring": ["java", f"@{Path(__file__).resolve().parents[2]}/target/client-java/lettuce-boot4.args"],
        CONTROL: [sys.executable, shop / "redis_py_app.py", "plain"],
    }
    async with contextlib.AsyncExitStack() as stack:
        apps = []
        for client in options.clients:
            processes = await stack.enter_async_context(start_processes(PROCESSES, *commands[client], *ports))
            apps.append(Application(client, processes))
        await play(apps, phases, options)
    return apps


@contextlib.contextmanager
def one_node(larder: Path) -> Iterator[tuple[list[int], list[Phase]]]:
    with Children() as children:
        node = Node(children, larder, "--maxmemory-policy", "noeviction", name="node").start()
        phases = [
            Phase("calm"),
            outage("paused", lambda: children.signal("node", signal.SIGSTOP)),
            Phase("back: resumed", lambda: children.signal("node", signal.SIGCONT)),
            outage("killed", node.kill),
            Phase("back: restarted empty", node.start),
            outage("full", lambda: node.call("CONFIG", "SET", "maxmemory", 1)),
            Phase("back: has room", lambda: node.call("CONFIG", "SET", "maxmemory", 0)),
        ]
        yield [node.port], phases


@contextlib.contextmanager
def three_shards(larder: Path) -> Iterator[tuple[list[int], list[Phase]]]:
    with Children() as children:
        cluster = Cluster(children, larder, founders=2 * SHARDS)
        cluster.wait_until("the cluster is healthy", lambda: cluster.is_healthy(SHARDS))
        killed, paused, _ = (node for _, node in cluster.with_role("master"))

        def pause() -> None:
            paused.process.send_signal(signal.SIGSTOP)

        def bring_back() -> None:
            killed.run()
            paused.process.send_signal(signal.SIGCONT)

        phases = [
            Phase("cluster: calm"),
            outage("failover: primary killed", killed.kill, FAILOVER_SECONDS),
            outage("failover: primary paused", pause, FAILOVER_SECONDS),
            Phase("cluster: both back", bring_back),
        ]
        yield [node.port for node in cluster.nodes], phases


def table(rows: list[dict]) -> str:
    def cell(value: object) -> str:
        if isinstance(value, dict):
            return " / ".join(f"{ms:.1f}" if ms < 10 else f"{ms:.0f}" for ms in value.values())
        return str(value)

    head, *body = (f"| {' | '.join(cell(row[name]) for name in COLUMNS)} |" for row in [COLUMNS, *rows])
    return "\n".join([head, "|---|---|" + "--:|" * (len(COLUMNS) - 2), *body])


def main() -> None:
    servers = {"node": one_node, "cluster": three_shards}
    clients = ("Rust", "Python", "Node", "Spring", CONTROL)
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("larder", type=Path, help="Larder's program")
    parser.add_argument("rust", type=Path, help="the example outage-app")
    parser.add_argument("--servers", nargs="+", choices=servers, default=list(servers))
    parser.add_argument("--clients", nargs="+", choices=clients, default=clients)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--rate", type=int, default=REQUESTS_PER_SECOND, help="requests per second for each client")
    parser.add_argument("--json", action="store_true", help="print the rows as JSON; the table goes to stderr")
    options = parser.parse_args()
    if options.rate < 1:
        parser.error("--rate must be at least 1")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended from outside"))
    rows = []
    faults: Counter[str] = Counter()
    for server in options.servers:
        with servers[server](options.larder) as (ports, phases):
            apps = asyncio.run(run_apps(ports, phases, options))
        rows += [app.row(phase.name) for phase in phases for app in apps]
        faults.update(f"{app.client}, {fault}" for app in apps if app.client != CONTROL for fault in app.faults)
    verdicts = (f"* FAILED: {fault} (x{count})" for fault, count in faults.items())
    print(table(rows), "", *verdicts, sep="\n", file=sys.stderr if options.json else sys.stdout, flush=True)
    if options.json:
        print(json.dumps(rows))
    sys.exit(1 if faults else 0)


if __name__ == "__main__":
    main()
