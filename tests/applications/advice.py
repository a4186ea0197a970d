"""Asks `larder advise`, and applies its output as a user would."""

import shlex
import subprocess
from pathlib import Path

import install
from children import PATIENCE
from larder_cluster import Node

# Findings that blame a rule, which the advisor must not say of its own proposals.
COMPLAINTS = ("harmful rule", "idle rule")


def ask(node: Node) -> str:
    return install.run(node.program, "advise", "--at", f"{node.host}:{node.port}")


def proposals(advice: str) -> list[str]:
    return [line.strip() for line in advice.splitlines() if line.strip().startswith("CACHE.RULE")]


def left_to_do(advice: str) -> list[str]:
    """Any other finding names a limit, and asks for no change of the rules."""
    complaints = [line for line in advice.splitlines() if any(f"{kind}:" in line for kind in COMPLAINTS)]
    return proposals(advice) + complaints


def paste(redis_cli: Path, node: Node, lines: list[str]) -> list[str]:
    """Pastes each line into a shell after `redis-cli -p PORT`. Returns those that failed, with their output."""
    failures = []
    for line in lines:
        command = ["sh", "-c", f"{shlex.quote(str(redis_cli))} -e -p {node.port} {line}"]
        result = subprocess.run(command, cwd=node.folder, capture_output=True, text=True, timeout=PATIENCE, check=False)
        if result.returncode != 0:
            failures.append(f"{line}: {result.stdout}{result.stderr}".strip())
    return failures
