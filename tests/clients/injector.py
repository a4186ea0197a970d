"""Builds and controls the network fault injector. tests/network/src/main.rs describes its arguments."""

import functools
import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# Set once this program runs in its own namespaces.
ISOLATED = "LARDER_TEST_ISOLATED"


def isolate() -> None:
    """Restarts this program in network and mount namespaces of its own."""
    if os.environ.get(ISOLATED) != str(os.getpid()):
        unshare = ["unshare", "--net", "--mount", *([] if os.geteuid() == 0 else ["--map-root-user"])]
        if subprocess.run([*unshare, "true"], check=False).returncode != 0:
            sys.exit("cannot create namespaces: run this as root, or allow user namespaces")
        os.execvpe("unshare", [*unshare, sys.executable, *sys.argv], os.environ | {ISOLATED: str(os.getpid())})
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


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
