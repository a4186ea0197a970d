"""Builds and controls the network fault injector. tests/network/src/main.rs describes its arguments."""

import functools
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


@functools.cache
def build_injector() -> Path:
    command = "cargo build --quiet --locked --release --package larder-test-network --target-dir target/network"
    subprocess.run(command.split(), cwd=ROOT, check=True)
    return ROOT / "target/network/release/larder-test-network"


class Injector(subprocess.Popen[str]):
    """A running injector, which ends with its `with` block. It has an endpoint for each port or node."""

    def __init__(self, mode: str, *numbers: int) -> None:
        command = [str(word) for word in (build_injector(), mode, *numbers)]
        super().__init__(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.endpoints = self._read_line().split()

    def set_links(self, *pair: int, round_trip_ms: int = 0, loss_percent: int = 0) -> None:
        """Replaces the faults of all links, or of the one between two nodes."""
        print(round_trip_ms // 2, loss_percent, *pair, file=self.stdin, flush=True)
        self._read_line()

    def _read_line(self) -> str:
        line = self.stdout.readline() if self.stdout else ""
        assert line, "the network fault injector has exited"
        return line
