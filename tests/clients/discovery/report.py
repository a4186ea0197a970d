"""The loop of a writer, with the output that main.py reads."""

import itertools
import os
import time
from collections.abc import Callable

INTERVAL = 0.05


def say(line: str) -> None:
    """Lines of several threads must not mix."""
    os.write(1, f"{line}\n".encode())


def keep_writing(name: str, write: Callable[[int], object], read: Callable[[int], object] = lambda _: None) -> None:
    for number in itertools.count():
        try:
            write(number)
            say(f"write {name} {number} {time.time() * 1000:.0f} ok")
            read(number)
        except Exception as error:  # noqa: BLE001
            say(f"write {name} {number} {time.time() * 1000:.0f} error {error!r}")
        time.sleep(INTERVAL)
