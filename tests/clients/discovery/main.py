"""Clients with their Sentinel settings write through faults: on Larder's `sentinel-port`, and behind Redis's Sentinels.

Each of three machines has a Larder node, or a Redis and its Sentinel. Both servers give up on a primary after 3 s. A writer
prints `write NAME NUMBER MILLISECONDS ok` for each acknowledged key `NAME:NUMBER`. Its gap is the longest time without a
write that the final primary has. Celery and BullMQ run on Larder alone, at `quorum`, and print `done NAME NUMBER`.
A task that Celery has received and then drops itself is counted apart.

`tests/clients/run discovery` builds the clients. Exits with 1 if Larder is slower, or loses what it must not.
"""

import argparse
import itertools
import os
import re
import signal
import sys
import time
from collections import defaultdict
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from children import Children, wait_for
from faces import BUILT, java_command
from injector import build_injector, isolate
from larder_cluster import Node, find_program
from machines import LarderMachines, Machines, RedisMachines

HERE = Path(__file__).resolve().parent
FAULTS = ["kill", "pause", "cut", "stop"]
TARGETS = {"first": "primary, asked first", "last": "primary, asked last", "replica": "replica, asked first"}
# A line of each program's log names its writers.
WRITERS = re.compile(r"^writers (.*)$", re.MULTILINE)
WRITE = re.compile(r"^write (\S+) (\d+) (\d+) (ok|error)", re.MULTILINE)
DONE = re.compile(r"done (\S+) (\d+)$", re.MULTILINE)
DROPPED = re.compile(r"dropped (\S+) (\d+)$", re.MULTILINE)
# How long writers are watched after the fault, in seconds.
WINDOW = 15
# Clients retry after timeouts of one second, so equal servers can differ by one attempt.
TOLERANCE = 1.2
# The numbers of runs after which the servers are compared. Redisson's own delays vary by several seconds, on both.
RUNS = (1, 3, 9)


@dataclass
class Outcome:
    gap: float
    lost: int
    errors: int

    def __str__(self) -> str:
        notes = [f"{self.lost} lost"] * (self.lost > 0) + [f"{self.errors} errors"] * (self.errors > 0)
        return ("never" if self.gap >= WINDOW else f"{self.gap:.1f} s") + "".join(f", {note}" for note in notes)


def writer_commands(rust_writer: str) -> dict[str, list[object]]:
    return {
        "python": [sys.executable, HERE / "writers.py"],
        "node": ["node", HERE / "writers.cjs"],
        "java": java_command("SentinelWriters"),
        "go": [BUILT / "go/faces", "sentinel"],
        "rust": [rust_writer],
    }


def job_commands() -> dict[str, list[object]]:
    jobs = [BUILT / "jobs/venv/bin/python", HERE / "jobs.py"]
    return {"celery": [*jobs, "produce"], "celery-worker": [*jobs, "work"], "bullmq": ["node", HERE / "jobs.cjs"]}


class Clients:
    """The processes of the clients, and what they have logged."""

    def __init__(self, children: Children, commands: dict[str, list[object]], sentinels: str) -> None:
        self.children = children
        self.programs = list(commands)
        self.names: list[str] = []
        for name, command in commands.items():
            children.start(name, *command, sentinels, end_signal=signal.SIGKILL)
        for name in commands:
            self.names += children.wait_for_line(name, f"(?m){WRITERS.pattern}")[1].split()
        for name in self.names:
            wait_for(f"{name} writes", lambda name=name: len(self.writes("ok")[name]) > 10)

    def logs(self) -> str:
        return "\n".join((self.children.folder / f"{name}.log").read_text(errors="replace") for name in self.programs)

    def writes(self, result: str) -> dict[str, list[tuple[int, float]]]:
        """The number and the time of each writer's writes with this result."""
        writes = defaultdict(list)
        for name, number, millis, found in WRITE.findall(self.logs()):
            if found == result:
                writes[name].append((int(number), int(millis) / 1000))
        return writes


def start(
    cleanup: ExitStack, machines: Machines, commands: dict[str, list[object]], target: str
) -> tuple[Clients, int]:
    """Starts the clients. Returns them, and the machine that is going to fail."""
    primary = machines.primary()
    replicas = [machine for machine in range(3) if machine != primary]
    order = [primary, *replicas] if target == "first" else [*replicas, primary]
    clients = Clients(cleanup.enter_context(Children()), commands, machines.sentinel_addresses(order))
    return clients, replicas[0] if target == "replica" else primary


def measure(machines: Machines, commands: dict[str, list[object]], fault: str, target: str) -> dict[str, Outcome]:
    with ExitStack() as cleanup:
        clients, victim = start(cleanup, machines, commands, target)
        began = time.time()
        machines.fail(victim, fault)
        time.sleep(began + WINDOW - time.time())
        acknowledged = clients.writes("ok")
        errors = clients.writes("error")
        survivor = machines.survivor(victim)
        outcomes = {}
        for name in clients.names:
            writes = [(number, at) for number, at in acknowledged[name] if at < began + WINDOW]
            kept = kept_times(survivor, name, writes)
            times = [began, *(at for at in kept if at > began), began + WINDOW]
            gaps = [later - earlier for earlier, later in itertools.pairwise(times)]
            # A writer whose reads keep failing has not recovered either.
            still_fails = any(at > began + WINDOW - 1 for _, at in errors[name])
            gap = WINDOW if still_fails or gaps[-1] > WINDOW / 2 else max(gaps)
            outcomes[name] = Outcome(gap, len(writes) - len(kept), sum(at > began for _, at in errors[name]))
        return outcomes


def kept_times(server: Node, name: str, writes: list[tuple[int, float]]) -> list[float]:
    found = server.connect().pipeline([["EXISTS", f"{name}:{number}"] for number, _ in writes])
    return [at for (_, at), exists in zip(writes, found, strict=True) if exists]


def check_jobs(machines: Machines, fault: str, target: str) -> None:
    """Every job that was accepted runs, and so do jobs that are added after the failover."""
    with ExitStack() as cleanup:
        clients, victim = start(cleanup, machines, job_commands(), target)
        wait_for("both workers run", lambda: {name for name, _ in DONE.findall(clients.logs())} == set(clients.names))
        for name in clients.names:
            count = len(clients.writes("ok")[name])
            wait_for(f"{name} catches up", lambda line=f"done {name} {count + 10}": line in clients.logs())
        later = time.time() + WINDOW / 2
        machines.fail(victim, fault)
        for name in clients.names:
            wait_for(f"{name} adds jobs again", lambda name=name: clients.writes("ok")[name][-1][1] > later)
        accepted = {(name, number) for name, writes in clients.writes("ok").items() for number, _ in writes}

        def logged(pattern: re.Pattern[str]) -> set[tuple[str, int]]:
            return {(name, int(number)) for name, number in pattern.findall(clients.logs())}

        def check_done() -> bool:
            missing = accepted - logged(DONE) - logged(DROPPED)
            assert not missing, f"missing are {sorted(missing)[:10]}"
            return True

        wait_for("all jobs have run", check_done, seconds=150, tolerated=(AssertionError,))
        result = f"{len(accepted & logged(DONE))} of {len(accepted)} ran, {len(logged(DROPPED))} dropped by Celery"
        print(f"| {fault}: {TARGETS[target]} | Celery, BullMQ | {result} | |", flush=True)


def median(runs: list[dict[str, Outcome]], name: str) -> Outcome:
    return sorted((run[name] for run in runs), key=lambda outcome: outcome.gap)[len(runs) // 2]


def compare(arguments: argparse.Namespace, fault: str, target: str) -> list[str]:
    """Clients choose Sentinels and delays at random. If one is slower on Larder, the medians of more runs decide."""
    commands = writer_commands(arguments.rust_writer)
    larder: list[dict[str, Outcome]] = []
    redis: list[dict[str, Outcome]] = []
    for runs in RUNS:
        while len(larder) < runs:
            with LarderMachines(arguments.larder) as machines:
                larder.append(measure(machines, commands, fault, target))
            with RedisMachines(arguments.redis) as machines:
                redis.append(measure(machines, commands, fault, target))
        # Whether a client reads from the replica that fails is a matter of luck.
        names = [name for name in larder[0] if target != "replica" or not name.endswith("+replicas")]
        slower = [name for name in names if median(larder, name).gap > median(redis, name).gap + TOLERANCE]
        if not slower:
            break
    condition = f"{fault}: {TARGETS[target]}"
    failures = [f"{condition}: {name} is slower on Larder" for name in slower]
    for name in larder[0]:
        print(f"| {condition} | {name} | {median(larder, name)} | {median(redis, name)} |", flush=True)
        if any(run[name].lost for run in larder) and (fault == "stop" or target == "replica"):
            failures.append(f"{condition}: {name} has lost writes")
    return failures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("larder", type=find_program)
    parser.add_argument("redis", type=find_program, help="redis-server")
    parser.add_argument("rust_writer", type=find_program, help="the example sentinel-writer of tests/Cargo.toml")
    parser.add_argument("--fault", action="append", choices=FAULTS, help="repeatable; all by default")
    parser.add_argument("--target", action="append", choices=TARGETS, help="likewise")
    parser.add_argument("--jobs", action="store_true", help="run the job queues instead of the writers")
    arguments = parser.parse_args()
    os.environ["PATH"] += f"{os.pathsep}/usr/sbin"
    build_injector()
    isolate()
    print("| Condition | Client | Larder | Redis |\n|---|---|---|---|")
    failures = []
    for fault, target in itertools.product(arguments.fault or FAULTS, arguments.target or TARGETS):
        if arguments.jobs:
            with LarderMachines(arguments.larder, "--durability", "quorum") as machines:
                check_jobs(machines, fault, target)
        else:
            failures += compare(arguments, fault, target)
    sys.exit("\n".join(failures) or None)


if __name__ == "__main__":
    main()
