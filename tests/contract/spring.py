"""Runs one Spring Boot application in two JVMs: with the adapter on Larder, and with both of Spring's writers on Redis.

The cache has no TTL, and the default serializer. Exits with 1 if the adapter repeats a load, serves a value after its
eviction has returned, makes another key wait for a load, or fails a request. First come the checks of spring_setups.py.
"""

import argparse
import asyncio
import json
import signal
import statistics
import sys
import time
from collections import Counter
from pathlib import Path

from app_process import Process, start_processes
from children import Children
from clients import CLIENTS, SPRING, TARGET
from larder_cluster import Node
from spring_setups import check_prefix, check_sentinel, check_sentinel_port

HERDS = 10
HERD_SIZE = 20
LOAD_SECONDS = 0.3
RACES = 20
WRITES = 300
# Longer than an eviction waits for the server.
OUTAGE_SECONDS = 7
ADAPTER = "the adapter, on Larder"
WRITERS = {
    ADAPTER: [],
    "Spring's default, on Redis": ["larder.enabled=false"],
    "Spring's locking writer, on Redis": ["shop.locking=true"],
}
COLUMNS = {
    "writer": "Writer",
    "loads": f"Loads for {HERDS} herds of {HERD_SIZE}",
    "other_ms": "Another key meanwhile, median ms",
    "old_after_race": f"Old after {RACES} evictions during a load",
    "old_after_eviction": f"Old after {WRITES} evictions",
    "failed_paused": "Failed, paused",
    "old_after_pause": "Old afterwards",
    "failed_killed": "Failed, killed",
}


class Shop:
    """Sends the requests, and plays the database."""

    def __init__(self, jvms: list[Process]) -> None:
        self.jvms = jvms
        self.versions: Counter[str] = Counter()
        self.loads: Counter[str] = Counter()

    async def read(self, jvm: int, key: str, seconds: float = 0) -> int | None:
        async def load() -> int:
            self.loads[key] += 1
            return await asyncio.sleep(seconds, self.versions[key] + 1)

        return await self.jvms[jvm % 2].request("page", key, backend=load)

    async def write(self, jvm: int, key: str) -> int | None:
        async def update() -> int:
            self.versions[key] += 1
            return self.versions[key] + 1

        return await self.jvms[jvm % 2].request("write", key, backend=update)

    async def is_old(self, jvm: int, key: str) -> bool:
        return await self.read(jvm, key) != self.versions[key] + 1

    async def herds(self) -> dict[str, object]:
        latencies = []
        for number in range(500):
            await self.read(number, "other")
        for herd in range(HERDS):
            readers = asyncio.gather(*(self.read(jvm, f"herd{herd}", LOAD_SECONDS) for jvm in range(HERD_SIZE)))
            await asyncio.sleep(LOAD_SECONDS / 3)
            for jvm in range(2):
                start = time.monotonic()
                assert await self.read(jvm, "other") == 1
                latencies.append(time.monotonic() - start)
            assert set(await readers) == {1}
        loads = sum(count for key, count in self.loads.items() if key.startswith("herd"))
        return {"loads": loads, "other_ms": round(1000 * statistics.median(latencies), 1)}

    async def evictions(self) -> dict[str, object]:
        after_race = after_eviction = 0
        for race in range(RACES):
            key = f"race{race}"
            reader = asyncio.create_task(self.read(race, key, LOAD_SECONDS / 3))
            while not self.loads[key]:
                await asyncio.sleep(0.001)
            await self.write(race + 1, key)
            await reader
            after_race += await self.is_old(race, key)
        for number in range(WRITES):
            await self.read(number, "edited")
            await self.write(number, "edited")
            after_eviction += await self.is_old(number + 1, "edited")
        return {"old_after_race": after_race, "old_after_eviction": after_eviction}

    async def outage(self) -> str:
        """Every tenth request is a write."""
        requests = []
        for number in range(20 * OUTAGE_SECONDS):
            call = self.write if number % 10 == 9 else self.read
            requests.append(asyncio.create_task(call(number // 10, f"row{number % 7}")))
            await asyncio.sleep(0.05)
        return f"{(await asyncio.gather(*requests)).count(None)} of {len(requests)}"


async def measure(writer: str, options: argparse.Namespace) -> dict[str, object]:
    with Children() as children:
        node = Node(children, options.larder if writer == ADAPTER else options.redis).start()
        async with start_processes(2, *CLIENTS[options.client].command, stderr=TARGET / "contract.log") as jvms:
            assert await asyncio.gather(*(jvm.call("open", node.port, *WRITERS[writer]) for jvm in jvms)) == ["ok"] * 2
            shop = Shop(jvms)
            row = {"writer": writer} | await shop.herds() | await shop.evictions()
            rows = [(jvm, f"row{number}") for number in range(7) for jvm in range(2)]
            await asyncio.gather(*(shop.read(*each) for each in rows))
            node.process.send_signal(signal.SIGSTOP)
            row["failed_paused"] = await shop.outage()
            node.process.send_signal(signal.SIGCONT)
            old = 0
            for _ in range(40):
                old += sum(await asyncio.gather(*(shop.is_old(*each) for each in rows), asyncio.sleep(0.05, False)))
            node.kill()
            return row | {"old_after_pause": old, "failed_killed": await shop.outage()}


async def check_setups(options: argparse.Namespace) -> None:
    for client in SPRING:
        async with start_processes(1, *CLIENTS[client].command, stderr=TARGET / "contract.log") as [jvm]:
            await check_prefix(jvm, options.larder)
            await check_prefix(jvm, options.redis)
            await check_sentinel(jvm, options.larder, options.redis)
            await check_sentinel_port(jvm, options.larder)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("larder", type=Path)
    parser.add_argument("redis", type=Path)
    parser.add_argument("--client", choices=SPRING, default="lettuce-boot4")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    asyncio.run(check_setups(options))
    rows = [asyncio.run(measure(writer, options)) for writer in WRITERS]
    head, *body = (f"| {' | '.join(str(row[name]) for name in COLUMNS)} |" for row in [COLUMNS, *rows])
    print(json.dumps(rows) if options.json else "\n".join([head, "|---|" + "--:|" * (len(COLUMNS) - 1), *body]))
    adapter = rows[0]
    faults = [name for name in COLUMNS if name.startswith(("old", "failed")) and str(adapter[name]).split()[0] != "0"]
    if adapter["loads"] != HERDS or float(str(adapter["other_ms"])) > 1000 * LOAD_SECONDS / 3 or faults:
        sys.exit("the adapter has broken a promise")


if __name__ == "__main__":
    main()
