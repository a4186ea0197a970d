"""The conditions under which clusters are measured: one row and one function each."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from clusters import Cluster, Layout, SetupError, Shard, slot_of
from connection import ReplyError, wait_until
from writers import Writer

# How long to wait for failovers and for a move. Valkey suspects a node after 15 seconds.
FAILOVER_SECONDS_MAX = 30
MOVE_SECONDS_MAX = 45

BIG_KEY_MEMBERS = 1_000_000
MEMBERS_PER_CALL = 2000
ADD_MEMBERS = """
local words = {}
for number = tonumber(ARGV[1]), tonumber(ARGV[2]) do
    table.insert(words, number)
    table.insert(words, 'member:' .. number)
end
return redis.call('ZADD', KEYS[1], unpack(words))
"""
WORK_THEN_WRITE = """
local deadline = os.clock() + ARGV[1]
while os.clock() < deadline do end
return redis.call('INCR', KEYS[1])
"""


@dataclass
class Trial:
    """One cluster under one condition."""

    cluster: Cluster
    # The shards before any fault.
    shards: list[Shard]
    seconds: float
    writers: list[Writer] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    # Operations that failed, beside the writes.
    failures: list[str] = field(default_factory=list)
    idle_cpu_percent: float | None = None


@dataclass(frozen=True)
class Condition:
    name: str
    title: str
    # Causes the fault. The measurement ends when this has returned and the trial's seconds have passed.
    inject: Callable[[Trial], None]
    layout: Layout = field(default_factory=Layout)
    # Runs before the writers start.
    prepare: Callable[[Trial], None] | None = None
    # Seconds that clients wait for a reply. They outwait a pause, which no server can shorten.
    timeout: float = 2
    has_writers: bool = True
    # Seconds for which the fault itself holds up writes.
    pause: float = 0


def slow_links(trial: Trial, round_trip: float, loss: float = 0) -> None:
    trial.cluster.network.set_links(round_trip_ms=round(1000 * round_trip), loss_percent=round(100 * loss))


def throttle(trial: Trial, run: float, stop: float) -> None:
    deadline = time.monotonic() + trial.seconds
    while time.monotonic() < deadline:
        trial.cluster.pause(trial.cluster.nodes, stop)
        time.sleep(run)


def pause_all(trial: Trial) -> None:
    trial.cluster.pause(trial.cluster.nodes, 5)
    time.sleep(2)


def restart_replica(trial: Trial, replica: int) -> None:
    trial.cluster.kill([replica])
    time.sleep(1)
    trial.cluster.servers[replica].run()
    time.sleep(trial.seconds)


def slow_syncs(trial: Trial) -> None:
    trial.cluster.delay_syncs(1000)
    restart_replica(trial, trial.shards[0].replicas[0])


def full_disks(trial: Trial) -> None:
    trial.cluster.fill_disks()
    # The last block of each log still has room, which these changes use up.
    with suppress(OSError, ReplyError):
        for number in range(50):
            trial.cluster.change_rule(0, f"{number:0100}:")
    restart_replica(trial, trial.shards[0].replicas[0])


def kill(trial: Trial, nodes: list[int]) -> None:
    """Kills nodes, and waits until all shards are served again."""
    trial.cluster.kill(nodes)
    # A reply that was already under way proves nothing.
    moment = time.monotonic() + 1
    wait_until(lambda: all(writer.has_written_since(moment) for writer in trial.writers), FAILOVER_SECONDS_MAX)


def kill_voters(trial: Trial) -> None:
    """Kills three voters of different shards: a primary and, as far as they vote, two replicas."""
    voters = trial.cluster.voters()
    candidates = [[node for node in shard.members if node in voters] for shard in trial.shards]
    candidates = sorted(filter(None, candidates), key=lambda nodes: nodes[-1] in primaries(trial), reverse=True)
    if len(candidates) < 3:
        raise SetupError(f"the voters {voters} are in fewer than three shards")
    kill(trial, [candidates[0][0], candidates[-2][-1], candidates[-1][-1]])


def primaries(trial: Trial) -> list[int]:
    return [shard.primary for shard in trial.shards]


def kill_zone(trial: Trial) -> None:
    """Of the zones with a primary, kills the one with the most voters."""
    zone_of = trial.cluster.layout.zone_of
    voter_zones = [zone_of(voter) for voter in trial.cluster.voters()]
    zone = max(map(zone_of, primaries(trial)), key=voter_zones.count)
    kill(trial, [node for node in trial.cluster.nodes if zone_of(node) == zone])


def kill_primary(trial: Trial) -> None:
    """Kills the leader if it is a primary, since that is the slower case."""
    leader = trial.cluster.leader()
    kill(trial, [leader if leader in primaries(trial) else trial.shards[0].primary])


def cut_leader_link(trial: Trial) -> None:
    leader = trial.cluster.leader()
    trial.cluster.network.set_links(leader, next(node for node in primaries(trial) if node != leader), loss_percent=100)


def pause_primary(trial: Trial) -> None:
    trial.cluster.pause([trial.shards[0].primary], 1.1)
    time.sleep(2)


def run_script(trial: Trial) -> None:
    busy, other, *_ = trial.shards
    with ThreadPoolExecutor() as threads:
        words = ("EVAL", WORK_THEN_WRITE, 1, busy.key("counter"), 3)
        script = threads.submit(trial.cluster.call, busy.primary, *words, timeout=30)
        time.sleep(0.3)
        # The reply may have to wait for the script.
        with suppress(OSError, ReplyError):
            trial.cluster.change_rule(other.primary, "page:")
        if error := script.exception():
            trial.failures.append(f"the script failed: {error}")
    time.sleep(2)


def add_big_key(trial: Trial) -> None:
    shard = trial.shards[0]
    key = shard.key("big")
    for first in range(0, BIG_KEY_MEMBERS, MEMBERS_PER_CALL):
        trial.cluster.call(shard.primary, "EVAL", ADD_MEMBERS, 1, key, first, first + MEMBERS_PER_CALL - 1)


def move_big_key(trial: Trial) -> None:
    cluster = trial.cluster
    source, target, *_ = trial.shards
    key = source.key("big")

    def has_moved() -> bool:
        rows = cluster.call(target.primary, "CLUSTER", "SLOTS")
        owners = [tuple(owner[:2]) for first, last, owner, *_ in rows if first <= slot_of(key) <= last]
        others = [node for node in cluster.nodes if node not in source.members and cluster.address(node) in owners]
        return any(cluster.call(node, "ZCARD", key) == BIG_KEY_MEMBERS for node in others)

    begin = time.monotonic()
    cluster.start_move(key, source, target)
    if wait_until(has_moved, MOVE_SECONDS_MAX):
        trial.notes.append(f"moved in {time.monotonic() - begin:.1f} s")
    else:
        trial.failures.append(f"not moved after {MOVE_SECONDS_MAX} s")


def stay_idle(trial: Trial) -> None:
    before = trial.cluster.cpu_seconds()
    time.sleep(trial.seconds)
    trial.idle_cpu_percent = 100 * (trial.cluster.cpu_seconds() - before) / trial.seconds / len(trial.cluster.nodes)


ON_NETWORK = Layout(has_network=True)

CONDITIONS = [
    Condition("rtt-200", "round trips of 200 ms", partial(slow_links, round_trip=0.2), ON_NETWORK),
    Condition("rtt-300", "round trips of 300 ms", partial(slow_links, round_trip=0.3), ON_NETWORK),
    Condition("loss", "round trips of 150 ms, 5 % loss", partial(slow_links, round_trip=0.15, loss=0.05), ON_NETWORK),
    Condition("throttled-200", "all nodes run 20 ms, stop 200 ms", partial(throttle, run=0.02, stop=0.2), pause=0.2),
    Condition("throttled-400", "all nodes run 50 ms, stop 400 ms", partial(throttle, run=0.05, stop=0.4), pause=0.4),
    Condition("all-paused", "all nodes pause for 5 s", pause_all, timeout=7, pause=5),
    Condition("slow-fsync", "`fsync` takes 1 s, a replica restarts", slow_syncs, Layout(has_slow_disks=True)),
    Condition("full-disks", "disks are full, a replica restarts", full_disks, Layout(has_small_disks=True)),
    Condition("voters-die", "3 voters of 8 nodes die", kill_voters, Layout(shards=4)),
    Condition("zone-dies", "one zone of three dies, 9 nodes", kill_zone, Layout(replicas=2, has_zones=True)),
    Condition(
        "leader-link", "a link to the leader is cut, 3 nodes", cut_leader_link, Layout(replicas=0, has_network=True)
    ),
    Condition("primary-paused", "a primary pauses for 1.1 s", pause_primary, timeout=3.1, pause=1.1),
    # The script counts CPU time, so it may take longer. After 5 s, other clients get `BUSY`.
    Condition("long-script", "a script runs for 3 s, a rule changes", run_script, timeout=10, pause=5),
    Condition("big-key", "a sorted set of a million members moves", move_big_key, prepare=add_big_key),
    Condition("primary-killed", "`kill -9` of a primary", kill_primary),
    Condition("idle", "no clients", stay_idle, has_writers=False),
]
