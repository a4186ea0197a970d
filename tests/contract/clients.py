"""The clients under test, as `run` has installed them."""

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


ADAPTER = ("bulk", "tags", "doubled")
SPRING = ("lettuce-boot4", "jedis-boot4", "lettuce-boot3", "jedis-boot3")
NODE_APP = TARGET / "client-node" / "contract" / "app.mjs"
CLIENTS = {
    "rust": Client("Rust", [TARGET / "debug" / "examples" / "contract-app"], ("bulk", "tags", "exact")),
    "python": Client("Python", [sys.executable, HERE / "app.py", "threads"], ADAPTER),
    "asyncio": Client("Python", [sys.executable, HERE / "app.py", "asyncio"], ADAPTER),
    "ioredis": Client("Node", ["node", NODE_APP, "ioredis"], ADAPTER),
    "node-redis": Client("Node", ["node", NODE_APP, "node-redis"], ADAPTER),
    **{name: Client("Java", ["java", f"@{TARGET}/client-java/{name}.args"], ("exact",)) for name in SPRING},
}
ONE_OF_EACH = ["lettuce-boot4", "rust", "python", "ioredis"]
