"""The few operations that differ between threads and asyncio.

All other logic is written once, as coroutines that wait only through a runtime. `Threads` blocks instead of
suspending, so `run` completes such a coroutine in one step, in the caller's thread and without an event loop.
"""

import asyncio
import inspect
import threading
import time
from collections.abc import Callable, Coroutine
from concurrent import futures
from contextlib import suppress
from typing import Any, cast

type Work[T] = Coroutine[Any, Any, T]
type Command = tuple[Any, ...]
TIMEOUT_STEPS = 20


class Signal(futures.Future[None]):
    """An event that both threads and tasks can wait for."""

    def __init__(self) -> None:
        super().__init__()
        self.set_running_or_notify_cancel()  # A cancelled waiter must not cancel the others.


def run[T](work: Work[T]) -> T:
    try:
        work.send(None)
    except StopIteration as end:
        return cast(T, end.value)
    except RuntimeError as error:  # A coroutine turns a loader's StopIteration into this.
        if error.__cause__ and error.args == ("coroutine raised StopIteration",):
            raise error.__cause__ from None
        raise
    raise AssertionError("a blocking call has suspended")


class Threads:
    blocks = True
    semaphore = threading.Semaphore

    def spawn(self, work: Work[Any]) -> None:
        try:
            threading.Thread(target=run, args=(work,), name="larder-cache", daemon=True).start()
        except PythonFinalizationError:
            work.close()

    async def resolve(self, result: Any) -> Any:
        return result

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251

    async def wait(self, signal: Signal, seconds: float) -> None:
        futures.wait([signal], seconds)

    def shield[T](self, work: Work[T], abandoned: Callable[[T], None] | None = None) -> Work[T]:
        return work

    def limit[T](self, work: Callable[[], Work[T]], connection: Any, seconds: float) -> Work[T]:
        if not connection._sock:
            connection.connect()
        connection._sock.settimeout(seconds)
        return work()

    async def receive(self, connection: Any, seconds: float) -> Any:
        """The next message of a subscriber, or None if none begins in time."""
        return connection.read_response() if connection.can_read(seconds) else None


class Tasks:
    blocks = False
    semaphore = asyncio.Semaphore
    sleep = staticmethod(asyncio.sleep)

    def __init__(self) -> None:
        self.running: set[asyncio.Future[Any]] = set()

    def spawn[T](self, work: Work[T]) -> asyncio.Future[T]:
        task = asyncio.create_task(work)
        self.running.add(task)
        task.add_done_callback(self.running.discard)
        return task

    async def resolve(self, result: Any) -> Any:
        return await result if inspect.isawaitable(result) else result

    async def wait(self, signal: Signal, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await asyncio.wrap_future(signal)

    async def shield[T](self, work: Work[T], abandoned: Callable[[T], None] | None = None) -> T:
        """Completes `work` even if the caller is cancelled, and then passes the result to `abandoned`.

        An interrupted request would close its connection, and so end the leases of other callers.
        """

        def finish(task: asyncio.Future[T]) -> None:
            if not task.cancelled() and task.exception() is None and abandoned:
                abandoned(task.result())

        task = self.spawn(work)
        try:
            return await asyncio.shield(task)
        except asyncio.CancelledError:
            task.add_done_callback(finish)
            raise

    async def receive(self, connection: Any, seconds: float) -> Any:
        return await connection.read_response(timeout=seconds, disconnect_on_error=False)

    async def limit[T](self, work: Callable[[], Work[T]], connection: Any, seconds: float) -> T:
        """Limits silence. It is counted in steps, so that a blocked event loop is not taken for a silent server."""
        timer: asyncio.TimerHandle

        def step(count: int, previous: object) -> None:
            nonlocal timer
            read = getattr(connection._reader, "_waiter", None)  # The stream replaces it whenever bytes arrive.
            timer = loop.call_later(seconds / TIMEOUT_STEPS, step, count + 1 if read is previous else 1, read)
            if count == TIMEOUT_STEPS and not timeout.expired():
                timeout.reschedule(0)

        loop = asyncio.get_running_loop()
        async with asyncio.timeout(None) as timeout:
            timer = loop.call_later(seconds / TIMEOUT_STEPS, step, 1, None)
            try:
                return await work()
            finally:
                timer.cancel()


type Runtime = Threads | Tasks
THREADS = Threads()
