"""An application's process, which frameworks.py and shop.py drive through its standard input and output.

    to the process    ID WORD...       a call; calls run as concurrently as the framework allows
    from it           ID query         the call needs its backend, such as a database
    to the process    ID result N      the backend's result
    from it           ID ANSWER        the call has ended

The process exits at the end of its input.
"""

import asyncio
import contextlib
import itertools
import sys
from collections.abc import AsyncIterator, Awaitable, Callable

# By file extension.
INTERPRETERS = {"py": sys.executable, "cjs": "node", "php": "php", "rb": "ruby"}
EXIT_SECONDS = 10


class Process:
    def __init__(self, child: asyncio.subprocess.Process) -> None:
        self._child = child
        self._ids = itertools.count()
        # The messages for each running call. None means that the process has exited.
        self._inboxes: dict[int, asyncio.Queue[str | None]] = {}
        self._reader = asyncio.create_task(self._read())

    async def call(self, *words: object, backend: Callable[[], Awaitable[int]] | None = None) -> str:
        number = next(self._ids)
        inbox = self._inboxes[number] = asyncio.Queue()
        self._send(number, *words)
        while (message := await inbox.get()) == "query":
            assert backend, f"{words} has no backend"
            self._send(number, "result", await backend())
        del self._inboxes[number]
        assert message is not None, f"the application exited during {words}"
        return message

    async def stop(self) -> None:
        self._child.stdin.close()
        try:
            await asyncio.wait_for(self._child.wait(), 0 if self._inboxes else EXIT_SECONDS)
        except TimeoutError:
            with contextlib.suppress(ProcessLookupError):
                self._child.kill()
            await self._child.wait()
        await self._reader

    def _send(self, *words: object) -> None:
        assert not self._reader.done(), "the application has exited"
        self._child.stdin.write(f"{' '.join(map(str, words))}\n".encode())

    async def _read(self) -> None:
        try:
            async for line in self._child.stdout:
                number, message = line.decode().split()
                self._inboxes[int(number)].put_nowait(message)
        finally:
            for inbox in self._inboxes.values():
                inbox.put_nowait(None)


@contextlib.asynccontextmanager
async def start_processes(count: int, *command: object) -> AsyncIterator[list[Process]]:
    pipe = asyncio.subprocess.PIPE
    processes = []
    try:
        for _ in range(count):
            child = await asyncio.create_subprocess_exec(*map(str, command), stdin=pipe, stdout=pipe)
            processes.append(Process(child))
        yield processes
    finally:
        await asyncio.gather(*(process.stop() for process in processes))
