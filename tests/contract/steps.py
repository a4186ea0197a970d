"""Plays the steps of one scenario. README.md explains them."""

import asyncio
import codecs
import re
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import closing

from app_process import Process
from connection import ReplyError
from servers import PREFIX, Servers

PATIENCE = 40
WORDS = ("null", "error", "ok")
FAULTS = ("pause", "resume", "kill", "restart", "cut", "move")


def unescaped(text: str) -> bytes:
    return codecs.decode(text, "unicode_escape").encode("latin-1")


def on_wire(values: str) -> str:
    return ",".join(value if value in WORDS else f"x{unescaped(value).hex()}" for value in values.split(","))


def check(answer: str, expected: str | None) -> None:
    if expected is not None and answer not in map(on_wire, expected.split("|")):
        shown = [bytes.fromhex(part[1:]) if part.startswith("x") else part for part in answer.split(",")]
        raise AssertionError(f"got {shown}")


async def eventually(attempt: Callable[[], Awaitable[None]]) -> None:
    deadline = time.monotonic() + PATIENCE / 2
    while True:
        try:
            return await attempt()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
        await asyncio.sleep(0.02)


class Player:
    def __init__(self, servers: Servers, processes: dict[str, Process]) -> None:
        self.servers = servers
        self.processes = processes
        self.loads = 0
        self.requests = 0
        self.calls: dict[str, list[asyncio.Task[str]]] = defaultdict(list)
        self.results: dict[str, asyncio.Future[str]] = defaultdict(asyncio.Future)

    async def play(self, steps: str) -> None:
        try:
            for line in steps.strip().splitlines():
                step, arrow, expected = line.partition(" ->")
                try:
                    async with asyncio.timeout(PATIENCE):
                        await self.step(step.split(), expected.strip() if arrow else None)
                except (AssertionError, TimeoutError) as error:
                    raise AssertionError(f"`{line}`: {str(error) or 'no result in time'}") from error
        finally:
            for result in self.results.values():
                if not result.done():
                    result.set_result("error")
            calls = [*named for named in self.calls.values()]
            for call in calls:
                call.cancel()
            await asyncio.gather(*calls, return_exceptions=True)

    async def step(self, words: list[str], expected: str | None) -> None:
        match words:
            case ["eventually", *rest]:
                await eventually(lambda: self.step(rest, expected))
            case [("a" | "b") as name, "copies", key]:
                await eventually(lambda: self.check_copy(name, key))
            case [("a" | "b") as name, "writes", key, value]:
                await eventually(lambda: self.check_write(name, key, value))
            case [("a" | "b") as name, *rest]:
                await self.call(self.processes[name], rest, expected)
            case ["finish", name, value]:
                self.results[name].set_result(on_wire(value))
            case ["await", name]:
                assert self.calls[name], "no call has this name"
                for answer in await asyncio.gather(*self.calls[name]):
                    check(answer, expected)
            case ["loads", count]:
                while self.loads < int(count):
                    await asyncio.sleep(0.005)
                assert self.loads == int(count), f"there were {self.loads}"
            case ["polls", count]:
                goal = await asyncio.to_thread(self.servers.calls, "cache.get") + int(count)
                while await asyncio.to_thread(self.servers.calls, "cache.get") < goal:
                    await asyncio.sleep(0.02)
            case ["server", *command]:
                reply = await asyncio.to_thread(self.run_on_server, command)
                assert expected is not None and re.fullmatch(expected, reply, re.DOTALL), f"got {reply!r}"
            case ["count-requests"]:
                self.requests = await asyncio.to_thread(self.servers.calls)
            case ["requests-below", limit]:
                count = await asyncio.to_thread(self.servers.calls) - self.requests
                assert count < int(limit), f"there were {count}"
            case ["kill", name]:
                await self.processes[name].kill()
            case ["pass", milliseconds]:
                await asyncio.sleep(int(milliseconds) / 1000)
            case [fault] if fault in FAULTS:
                await asyncio.to_thread(self.servers.fault, fault)
            case _:
                raise ValueError(f"no such step: {' '.join(words)}")

    def run_on_server(self, command: list[str]) -> str:
        words = [unescaped(word.replace("$k", f"{PREFIX}k")) for word in command]
        with closing(self.servers.owner().connect(PATIENCE)) as connection:
            if command[0] == "WAIT":  # It waits for the writes of its own connection.
                connection.call("SET", f"{{{PREFIX}k}}:written", 1)
            try:
                [reply] = connection.pipeline([words], as_bytes=True)
            except ReplyError as error:
                return str(error)
        return reply.decode("latin-1") if isinstance(reply, bytes) else str(reply)

    async def check_copy(self, name: str, key: str) -> None:
        """In an outage nothing reaches the server either, but then the loader runs."""
        await self.step(["count-requests"], None)
        assert await self.processes[name].call("burst", key, 400) != on_wire("loaded"), "the key is not cached"
        await self.step(["requests-below", "10"], None)

    async def check_write(self, name: str, key: str, value: str) -> None:
        """Asks the server whether it has arrived, since Spring's put does not say."""
        before = await asyncio.to_thread(self.servers.calls, "set", "cache.set")
        await self.step([name, "set", key, value], None)
        assert await asyncio.to_thread(self.servers.calls, "set", "cache.set") > before, "no write has arrived"

    async def call(self, process: Process, words: list[str], expected: str | None) -> None:
        options = dict(word.split("=", 1) for word in words if "=" in word)
        arguments = [word for word in words if "=" not in word]
        name = options.pop("as", None)
        times = int(options.pop("times", 1))
        gives = options.pop("gives", None if name else "loaded")
        if arguments[0] == "set":
            arguments[2] = on_wire(arguments[2])
        arguments += [f"{option}={value}" for option, value in options.items()]

        async def loader() -> str:
            self.loads += 1
            return await self.results[name or ""] if gives is None else on_wire(gives)

        if name:
            self.calls[name] += [asyncio.create_task(process.call(*arguments, backend=loader)) for _ in range(times)]
        else:
            check(await process.call(*arguments, backend=loader), expected)
