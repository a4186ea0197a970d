"""Server processes for benchmarks: their memory, and their CPU time under a load from redis-benchmark.

Importing this module makes the launcher of the tests importable, so benchmarks import it first.
"""

import contextlib
import os
import statistics
import subprocess
import sys
from collections.abc import Callable, Iterable, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1] / "tests/clients"))

from children import Children, wait_for
from connection import Connection, ReplyError
from larder_cluster import Node, cpu_seconds, find_program

WAIT_SECONDS = 120
CORES = sorted(os.sched_getaffinity(0))
CONNECTIONS = 50
# Commands in a pipeline of `call_all`.
BATCH = 200


class BenchmarkError(Exception):
    """A server has failed, or has given a wrong result."""


# What a benchmark reports without a traceback.
ERRORS = (AssertionError, BenchmarkError, OSError, ReplyError, subprocess.SubprocessError)


def progress(text: str) -> None:
    if sys.stderr.isatty():
        print(text, file=sys.stderr)


def wait_until(what: str, condition: Callable[[], object]) -> None:
    wait_for(what, condition, WAIT_SECONDS, tolerated=(OSError, ReplyError))


def on_core(core: int) -> list[str]:
    """The words that start a program on one core."""
    return ["taskset", "-c", str(core)]


def key_name(prefix: str, number: int) -> str:
    """A key as redis-benchmark expands `__rand_int__`."""
    return f"{prefix}{number:012}"


def median_ratio(ours: Sequence[float], theirs: Sequence[float]) -> str:
    """The median and the range of the ratios of rounds."""
    ratios = [one / other for one, other in zip(ours, theirs, strict=True)]
    return f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


class Server(Connection):
    """A process on one core, or on any for `None`, and a connection to it. Both end with the stack."""

    def __init__(
        self, stack: contextlib.ExitStack, command: Sequence[str], port: int = 0, core: int | None = CORES[0]
    ) -> None:
        node = Node(stack.enter_context(Children()), *command, port=port)
        node.launcher = [] if core is None else on_core(core)
        self.port = node.port
        self.pid = node.start().process.pid
        super().__init__(self.port)
        stack.enter_context(self.socket)

    def call_all(self, commands: Iterable[str]) -> list[Any]:
        replies = []
        source = iter(commands)
        while batch := list(islice(source, BATCH)):
            replies += self.pipeline(batch)
        return replies

    def used_bytes(self) -> int:
        return int(self.info("memory")["used_memory"])

    def resident_bytes(self) -> int:
        return int(Path(f"/proc/{self.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")

    def cpu_seconds(self) -> float:
        return cpu_seconds(self.pid)

    def load(self, words: Sequence[str], keys: int, depth: int, requests: int) -> None:
        """Repeats a command from the last core. Each `__rand_int__` becomes a number below `keys`."""
        flags = f"-h 127.0.0.1 -p {self.port} -q -c {CONNECTIONS} -r {keys} -P {depth} -n {requests}"
        command = [*on_core(CORES[-1]), find_program("redis-benchmark"), *flags.split(), *words]
        ran = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS, check=False)
        if ran.returncode != 0:
            raise BenchmarkError(f"redis-benchmark has failed: {ran.stderr.strip()}")
