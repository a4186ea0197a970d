"""What only the Spring adapter has to get right: Sentinel, and Spring's own settings."""

import asyncio
import signal
from pathlib import Path

from app_process import Process
from children import Children, wait_for
from connection import Connection
from larder_cluster import Node, free_ports, make_founders
from steps import eventually


async def read(jvm: Process, key: str, version: int) -> int | None:
    """A read whose loader would give this version."""
    return await jvm.request("page", key, backend=lambda: asyncio.sleep(0, version))


async def evict(jvm: Process, key: str) -> None:
    assert await jvm.request("write", key, backend=lambda: asyncio.sleep(0, 1)) == 1


async def caches_on(jvm: Process, node: Node, key: str) -> None:
    async def attempt() -> None:
        await read(jvm, key, 1)
        assert node.call("EXISTS", f"c::{key}"), f"{key} is not cached on {node.port}"

    await eventually(attempt)


async def check_prefix(jvm: Process, server: Path) -> None:
    """Spring passes a prefix as a pattern, which would match the other key and not its own."""
    with Children() as children:
        node = Node(children, server).start()
        assert await jvm.call("open", node.port, "spring.cache.redis.key-prefix=app[1]:") == "ok"
        node.call("SET", "app1:c::other", "kept")
        await eventually(lambda: expect_cached(jvm, "k", 1))
        assert await jvm.call("invalidate") == "ok"
        assert await read(jvm, "k", 2) == 2 and node.call("GET", "app1:c::other") == "kept"
        await jvm.call("close")


async def expect_cached(jvm: Process, key: str, version: int) -> None:
    await read(jvm, key, version)
    assert await read(jvm, key, version + 1) == version


async def check_sentinel(jvm: Process, larder: Path, redis: Path) -> None:
    with Children() as children:
        old = Node(children, larder).start()
        new = Node(children, larder, "--replicaof", old.host, old.port).start()
        sentinel = Node(children, redis)
        port = sentinel.port
        config = children.folder / "sentinel.conf"
        config.write_text(f"bind {old.host}\nport {port}\nsentinel monitor c {old.host} {old.port} 1\n")
        wait_for("the replica is in sync", lambda: "master_link_status:up" in new.ask("INFO", "replication"))
        children.start("sentinel", sentinel.program, config, "--sentinel", end_signal=signal.SIGKILL)
        wait_for("the sentinel answers", lambda: sentinel.ask("PING") == "PONG")
        # The first sentinel has missed an earlier failover.
        outdated, gone = free_ports(2)
        config = children.folder / "outdated.conf"
        config.write_text(f"bind {old.host}\nport {outdated}\nsentinel monitor c {old.host} {gone} 2\n")
        children.start("outdated", sentinel.program, config, "--sentinel", end_signal=signal.SIGKILL)
        children.wait_for_line("outdated", "monitor master")
        nodes = f"{old.host}:{outdated},{old.host}:{port}"
        settings = ["spring.data.redis.sentinel.master=c", f"spring.data.redis.sentinel.nodes={nodes}"]
        assert await jvm.call("open", old.port, *settings) == "ok"
        await caches_on(jvm, old, "k")

        # The old primary stays one for about ten seconds, and its connections stay open.
        wait_for("a failover begins", lambda: sentinel.ask("SENTINEL", "FAILOVER", "c") == "OK")
        wait_for("it ends", lambda: str(new.port) in sentinel.ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "c"))
        await asyncio.sleep(3)
        assert new.call("EXISTS", "c::k")
        await evict(jvm, "k")
        assert not new.call("EXISTS", "c::k"), "the eviction went to the old primary"

        children.kill("sentinel")
        new.call("CLIENT", "KILL", "TYPE", "normal")
        await caches_on(jvm, new, "without-sentinel")
        await jvm.call("close")


async def check_sentinel_port(jvm: Process, larder: Path) -> None:
    """The nodes of a cluster are the Sentinels, and the first of them is killed as the primary."""
    with Children() as children:
        nodes = [Node(children, larder, "--workers", 1) for _ in range(3)]
        make_founders(nodes, replicas=2)
        ports = {node: free_ports(2) for node in nodes}
        for node, (forward, sentinel) in ports.items():
            node.flags += ["--forward-port", forward, "--sentinel-port", sentinel]
            node.run()
        for node in nodes:
            wait_for("the node answers", lambda node=node: "status:ok" in node.ask("INFO", "discovery"))
        old = next(node for node in nodes if node.call("ROLE")[0] == "master")
        others = [node for node in nodes if node is not old]

        def wait_for_replicas(count: str) -> None:
            wait_for(f"{count} are in sync", lambda: Connection(ports[old][0]).info()["connected_slaves"] == count)

        wait_for_replicas("2")
        addresses = ",".join(f"{node.host}:{ports[node][1]}" for node in [old, *others])
        settings = ["spring.data.redis.sentinel.master=mymaster", f"spring.data.redis.sentinel.nodes={addresses}"]
        assert await jvm.call("open", old.port, *settings) == "ok"
        await caches_on(jvm, old, "k")
        children.signal(others[0].name, signal.SIGSTOP)
        assert await jvm.call("invalidate") == "ok", "a replica that hangs fails the call"
        wait_for_replicas("1")
        children.signal(others[0].name, signal.SIGCONT)
        wait_for_replicas("2")
        old.kill()
        wait_for("a replica takes over", lambda: others[0].ask("SET", "probe", 1) == "OK")
        await caches_on(jvm, others[0], "after-failover")
        await evict(jvm, "after-failover")
        assert not others[0].call("EXISTS", "c::after-failover")
        await jvm.call("close")
