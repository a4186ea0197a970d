"""The clients under test, as `run` has installed them."""

import os
import sys
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).parent
TARGET = HERE.parent.parent / "target"


@dataclass(frozen=True)
class Client:
    language: str
    command: list[object]
    # What a scenario may need.
    has: tuple[str, ...]


def spring(boot: str, driver: str) -> Client:
    """The other driver is not on the class path."""
    folder = TARGET / "client-java" / f"boot{boot}"
    paths = (folder / "classpath").read_text().split(os.pathsep) if (folder / "classpath").exists() else []
    other = "/jedis/" if driver == "lettuce" else "/lettuce-core/"
    classpath = os.pathsep.join([str(folder / "classes"), *(path for path in paths if other not in path)])
    flags = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m"]
    return Client("Java", ["java", *flags, "-cp", classpath, "contract.App"], ("exact",))


ADAPTER = ("bulk", "tags", "doubled")
NODE_APP = TARGET / "client-node" / "contract" / "app.mjs"
CLIENTS = {
    "rust": Client("Rust", [TARGET / "debug" / "examples" / "contract-app"], ("bulk", "tags", "exact")),
    "python": Client("Python", [sys.executable, HERE / "app.py", "threads"], ADAPTER),
    "asyncio": Client("Python", [sys.executable, HERE / "app.py", "asyncio"], ADAPTER),
    "ioredis": Client("Node", ["node", NODE_APP, "ioredis"], ADAPTER),
    "node-redis": Client("Node", ["node", NODE_APP, "node-redis"], ADAPTER),
    **{f"{driver}-boot{boot}": spring(boot, driver) for boot in "43" for driver in ("lettuce", "jedis")},
}
ONE_OF_EACH = ["lettuce-boot4", "rust", "python", "ioredis"]
