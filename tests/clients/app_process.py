"""An application's process, which a test drives through its standard input and output.

    to the process    ID WORD...       a call; calls run as concurrently as the framework allows
    from it           ID query         the call needs its backend, such as a database
    to the process    ID result N      the backend's result
    from it           ID ANSWER        the call has ended

A query that refreshes a value in the background may outlast its call, or follow it.
The process exits at the end of its input.
"""

import asyncio
import contextlib
import itertools
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

# By file extension.
INTERPRETERS = {"py": sys.executable, "cjs": "node", "php": "php", "rb": "ruby"}
EXIT_SECONDS = 10
REQUEST_TIMEOUT_SECONDS = 15

Backend = Callable[[], Awaitable[int | str]]


class Process:
    def __init__(self, child: asyncio.subprocess.Process) -> None:
        self._child = child
        self._ids = itertools.count()
        # The answer to each running call. None means that the process has exited.
        self._answers: dict[int, asyncio.Future[str | None]] = {}
        self._backends: dict[int, Backend] = {}
        self._reader = asyncio.create_task(self._read())

    async def call(self, *words: object, backend: Backend | None = None) -> str:
        assert not self._reader.done(), "the application has exited"
        number = next(self._ids)
        answer = self._answers[number] = asyncio.Future()
        if backend:
            self._backends[number] = backend
        self._send(number, *words)
        message = await asyncio.shield(answer)
        assert message is not None, f"the application exited during {words}"
        return message

    async def request(self, *words: object, backend: Backend) -> int | None:
        """A call whose answer is a number. Returns None after an error or a timeout."""
        try:
            # As behind a proxy that times out, the application goes on with the request.
            async with asyncio.timeout(REQUEST_TIMEOUT_SECONDS):
                answer = await self.call(*words, backend=backend)
        except TimeoutError:
            return None
        return int(answer) if answer.isdigit() else None

    def is_running(self) -> bool:
        return self._child.returncode is None

    async def kill(self) -> None:
        self._child.kill()
        await self._child.wait()

    async def stop(self) -> None:
        self._child.stdin.close()
        try:
            await asyncio.wait_for(self._child.wait(), 0 if self._answers else EXIT_SECONDS)
        except TimeoutError:
            with contextlib.suppress(ProcessLookupError):
                self._child.kill()
            await self._child.wait()
        await self._reader

    def _send(self, *words: object) -> None:
        if not self._child.stdin.is_closing():
            self._child.stdin.write(f"{' '.join(map(str, words))}\n".encode())

    async def _query(self, number: int) -> None:
        self._send(number, "result", await self._backends[number]())

    async def _read(self) -> None:
        try:
            async with asyncio.TaskGroup() as queries:
                async for line in self._child.stdout:
                    number, message = line.decode().split()
                    if message == "query":
                        queries.create_task(self._query(int(number)))
                    else:
                        self._answers.pop(int(number)).set_result(message)
        finally:
            for answer in self._answers.values():
                answer.set_result(None)


@contextlib.asynccontextmanager
async def start_processes(count: int, *command: object, stderr: Path | None = None) -> AsyncIterator[list[Process]]:
    pipe = asyncio.subprocess.PIPE
    processes = []
    try:
        for _ in range(count):
            with stderr.open("ab") if stderr else contextlib.nullcontext() as log:
                child = await asyncio.create_subprocess_exec(*map(str, command), stdin=pipe, stdout=pipe, stderr=log)
            processes.append(Process(child))
        yield processes
    finally:
        await asyncio.gather(*(process.stop() for process in processes))
