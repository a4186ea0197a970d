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
from typing import Any, TypeVar

T = TypeVar("T")
Work = Coroutine[Any, Any, T]
Command = tuple[Any, ...]
TIMEOUT_STEPS = 20


class Signal(futures.Future[None]):
    """An event that both threads and tasks can wait for."""

    def __init__(self) -> None:
        super().__init__()
        self.set_running_or_notify_cancel()  # A cancelled waiter must not cancel the others.


class LoaderStopped(Exception):
    """Carries a loader's StopIteration, which a coroutine would turn into RuntimeError."""


def run(work: Work[T]) -> T:
    try:
        work.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    except LoaderStopped as error:
        raise error.args[0] from None
    raise AssertionError("a blocking call has suspended")


class Threads:
    blocks = True

    def semaphore(self, count: int) -> Any:
        return threading.Semaphore(count)

    def spawn(self, work: Work[Any]) -> None:
        threading.Thread(target=run, args=(work,), name="larder-cache", daemon=True).start()

    async def resolve(self, result: Any) -> Any:
        return result

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251

    async def wait(self, signal: Signal, seconds: float) -> None:
        futures.wait([signal], seconds)

    def shield(self, work: Work[T], abandoned: Callable[[T], None] | None = None) -> Work[T]:
        return work

    def limit(self, work: Work[T], seconds: float) -> Work[T]:
        return work  # The socket has the timeout.

    async def load(self, loader: Callable[[], Any]) -> Any:
        try:
            return loader()
        except StopIteration as error:
            raise LoaderStopped(error) from error


class Tasks:
    blocks = False

    def __init__(self) -> None:
        self.running: set[asyncio.Future[Any]] = set()

    def semaphore(self, count: int) -> Any:
        return asyncio.Semaphore(count)

    def spawn(self, work: Work[T]) -> asyncio.Future[T]:
        task = asyncio.create_task(work)
        self.running.add(task)
        task.add_done_callback(self.running.discard)
        return task

    async def resolve(self, result: Any) -> Any:
        return await result

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def wait(self, signal: Signal, seconds: float) -> None:
        waiter = asyncio.wrap_future(signal)
        try:
            await asyncio.wait([waiter], timeout=seconds)
        finally:
            waiter.cancel()

    async def shield(self, work: Work[T], abandoned: Callable[[T], None] | None = None) -> T:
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

    async def limit(self, work: Work[T], seconds: float) -> T:
        """Counts the timeout in steps, so that a blocked event loop is not taken for a silent server."""

        timer: asyncio.TimerHandle

        def step(left: int) -> None:
            nonlocal timer
            if left:
                timer = loop.call_later(seconds / TIMEOUT_STEPS, step, left - 1)
            else:
                timeout.reschedule(0)

        loop = asyncio.get_running_loop()
        async with asyncio.timeout(None) as timeout:
            timer = loop.call_later(seconds / TIMEOUT_STEPS, step, TIMEOUT_STEPS - 1)
            try:
                return await work
            finally:
                timer.cancel()

    async def load(self, loader: Callable[[], Any]) -> Any:
        value = loader()
        return await value if inspect.isawaitable(value) else value


Runtime = Threads | Tasks
THREADS = Threads()
