"""The application's side of ../app_process.py, for threaded Python."""

import os
import sys
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue

Query = Callable[[], int]


def serve(*views: Callable[[str, int, Query], int], threads: int) -> None:
    """Answers each call with the view that its verb names, and exits at the end of the input."""
    views_by_verb = {view.__name__: view for view in views}
    results: dict[str, SimpleQueue[int]] = {}

    def answer(number: str, verb: str, key: str, ttl: str) -> None:
        def send(message: object) -> None:
            os.write(sys.stdout.fileno(), f"{number} {message}\n".encode())

        def query() -> int:
            result = results[number] = SimpleQueue()
            send("query")
            return result.get()

        try:
            send(int(views_by_verb[verb](key, int(ttl), query)))
        except Exception:  # noqa: BLE001
            traceback.print_exc()
            send("error")

    pool = ThreadPoolExecutor(threads)
    for line in sys.stdin:
        number, verb, *arguments = line.split()
        if verb == "result":
            results.pop(number).put(int(arguments[0]))
        else:
            pool.submit(answer, number, verb, *arguments)
    # A normal exit would wait for threads whose queries can no longer be answered.
    os._exit(0)
