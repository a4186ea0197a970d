"""The processes of a job: they end with it, whatever happens to it, and their logs are shown when it fails.

Used by tests and benchmarks. A job that is ended by SIGTERM, as `timeout` does, still ends its children.
"""

import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Self

# Seconds between SIGTERM and SIGKILL.
GRACE = 10
# The time limit for any condition, in seconds.
PATIENCE = 60


class Children:
    """Starts processes in a temporary folder. Leaving the `with` block ends them all and removes the folder."""

    def __enter__(self) -> Self:
        if threading.current_thread() is threading.main_thread() and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
            signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended from outside"))
        self._folder = tempfile.TemporaryDirectory(prefix="larder-")
        self.folder = Path(self._folder.name)
        self._running: dict[str, subprocess.Popen[bytes]] = {}
        self._end_signals: dict[str, int] = {}
        # Where the latest run of each child begins in its log.
        self._log_offsets: dict[str, int] = {}
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        for name, child in self._running.items():
            child.send_signal(self._end_signals[name])
        for child in self._running.values():
            _end(child)
        if failure not in (None, KeyboardInterrupt):
            for log in sorted(self.folder.glob("*.log")):
                lines = log.read_text(errors="replace").splitlines()
                print(f"--- {log.name}:", *lines[-30:], sep="\n", file=sys.stderr)
        self._folder.cleanup()

    def start(
        self, name: str, *command: object, end_signal: int = signal.SIGTERM, user: int | None = None
    ) -> subprocess.Popen[bytes]:
        """Starts a command, whose output goes to the log of that name. Modules beside this file can be imported."""
        path = os.pathsep.join([str(Path(__file__).parent), os.environ.get("PYTHONPATH", "")])
        # A server would take these for its settings.
        environment = {key: value for key, value in os.environ.items() if not key.startswith("LARDER_")}
        environment |= {"PYTHONPATH": path, "PYTHONUNBUFFERED": "1"}
        words = [str(word) for word in command]
        self._end_signals[name] = end_signal
        with open(self.folder / f"{name}.log", "ab") as log:
            self._log_offsets[name] = log.tell()
            self._running[name] = subprocess.Popen(
                words, cwd=self.folder, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, user=user
            )
        return self._running[name]

    def wait_for_line(self, name: str, pattern: str, seconds: float = PATIENCE) -> Any:
        """Waits until a line of a child's log matches; returns the match."""
        log = self.folder / f"{name}.log"

        def found() -> re.Match[str] | None:
            self.check(name)
            return re.search(pattern, log.read_bytes()[self._log_offsets[name] :].decode(errors="replace"))

        return wait_for(f"{name} says {pattern}", found, seconds)

    def check(self, name: str) -> None:
        """Asserts that a child has not ended."""
        assert self._running[name].poll() is None, f"{name} left with {self._running[name].returncode}"

    def wait_for_end(self, name: str, seconds: float = PATIENCE) -> None:
        """Waits until a terminated child has exited, and asserts that it exited cleanly."""
        child = self._running.pop(name)
        try:
            status = child.wait(seconds)
        finally:
            _end(child)
        assert status == 0, f"{name} left with {status}"

    def signal(self, name: str, number: int) -> None:
        """Sends a signal to a child, such as SIGSTOP."""
        self._running[name].send_signal(number)

    def kill(self, name: str) -> None:
        """Kills a child, which can then be started again."""
        child = self._running.pop(name)
        child.kill()
        child.wait()

    def stop(self, name: str, seconds: float = PATIENCE) -> None:
        """Terminates a child and waits for its exit."""
        self._running[name].terminate()
        self.wait_for_end(name, seconds)


def _end(child: subprocess.Popen[bytes]) -> None:
    child.terminate()
    try:
        child.wait(GRACE)
    except subprocess.TimeoutExpired:
        child.kill()
        child.wait()


def wait_for(
    what: str, condition: Callable[[], Any], seconds: float = PATIENCE, tolerated: tuple[type[Exception], ...] = ()
) -> Any:
    """Polls until the condition holds, and returns its value. It does not hold while it raises a tolerated error."""
    begin = time.monotonic()
    reason = ""
    while True:
        try:
            if value := condition():
                return value
        except tolerated as error:
            reason = f": {error}"
        waited = time.monotonic() - begin
        assert waited < seconds, f"not within {seconds} s: {what}{reason}"
        # A long wait leaves the CPU to the servers.
        time.sleep(0.02 if waited < 1 else 0.05)
