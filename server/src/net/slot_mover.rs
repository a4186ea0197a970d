//! Moves slots: the thread through which a primary copies slots to the shards that the topology names.
//!
//! Keys are copied one by one while clients continue to use them. Writes to copied keys are replayed at the
//! target ([`copy_tracker`]). Large keys travel in pieces ([`key_copy`]). A move ends in these steps:
//!
//! 1. When little is missing, writes to the slots are held, and the rest is copied.
//! 2. The target's quorum confirms all of it.
//! 3. The cluster is asked to end the move. One log entry makes the target the owner. Until then, this node
//!    serves the slots.
//!
//! Only that entry changes the owner. So after any failure, the slots are on one side or the other with all
//! their data.
//!
//! Writes stay held until the result of the request is known, because a request may still succeed late. Reads
//! are held from the request on. Clients are redirected only once the new owner also knows the new topology.
//! Otherwise the two nodes would redirect them to each other, more often than many clients allow.

mod copy_tracker;
mod deferred_writes;
mod function_sync;
pub mod host;
mod key_copy;
mod stream_cursor;
mod target_connection;

use copy_tracker::{CopyTracker, DbKey, ReplayDecision};
use deferred_writes::DeferredWrites;
use function_sync::FunctionSync;
use host::{MoveHost, SystemHost};
use key_copy::BatchKind;
use larder_cluster::bus::ProofPurpose;
use larder_cluster::id::{Id, ShardId};
use larder_cluster::topology::TopologyChange;
use larder_engine::Engine;
use larder_engine::cluster::{ClusterRequest, ClusterView};
use larder_engine::feature::RecordPlace;
use larder_engine::row::Flags;
use larder_observe::process;
use larder_observe::spans;
use larder_operations::slot_keys::{self, is_foreign};
use larder_store::hash::SLOTS_PER_STRIPE;
use larder_wire::slot::{self, SLOTS, Slot};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stream_cursor::{StreamCommand, StreamCursor};
use target_connection::{TargetConnection, TargetError};
use tracing::field::Empty;

/// How often the thread looks for work, and how often if the topology has none for it.
const CHECK_EVERY: Duration = Duration::from_millis(20);
const IDLE_CHECK_EVERY: Duration = Duration::from_secs(1);

/// How long the target of a move may take to learn about the move.
const LEARN_MOVE_MAX: Duration = Duration::from_secs(1);

/// Delay before a failed move is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The same if the target had no room. Each attempt fills it, and its clients cannot write meanwhile.
const FULL_RETRY_DELAY: Duration = Duration::from_secs(30);

/// How long a topology has to remain unchanged before all foreign slots are checked for leftover keys.
const STABLE_TOPOLOGY_TIME: Duration = Duration::from_secs(1);

/// Pauses after each batch while writes are not held: a minimum, and a multiple of the time that the batch
/// took.
///
/// The pauses leave time for the clients of both nodes.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_FACTOR: u32 = 3;

/// Writes are held once at most this many bytes of the stream are missing.
const REMAINDER_BYTES_MAX: u64 = 64 * 1024;

/// How long writes may be held to copy the rest. After that, they are released until the next attempt.
const HOLD_MAX: Duration = Duration::from_secs(1);

/// How often writes are released because too much is missing. Then clients evidently outdate keys faster than these are
/// copied, and have to wait for all of them, as they do for `MIGRATE` in Redis.
const RELEASES_MAX: u32 = 4;

/// How long the target's quorum may take to confirm the copied data.
const CONFIRM_MAX: Duration = Duration::from_secs(5);

/// How long to wait until the new owner knows the topology, before clients are redirected anyway.
const LEARN_MAX: Duration = Duration::from_millis(500);

/// How long to wait for the cluster's answer before the request is repeated.
const REQUEST_RETRY_AFTER: Duration = Duration::from_secs(6);

/// The steps of a move, each named after what has just happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotMoveStep {
    /// The target has deleted its keys in the slots.
    Cleared,
    /// Some keys are copied.
    Copied,
    /// All keys are copied, and the target's quorum has them.
    Confirmed,
    /// Writes are held.
    WritesHeld,
    /// The target has all data.
    CaughtUp,
    /// The cluster has been asked to end the move.
    EndRequested,
    /// The target owns the slots. Clients still wait.
    HandedOver,
}

/// The fault-injection point of the moves. It is called after each step with the target's address, and may block.
pub type AfterStep<'a> = &'a (dyn Fn(SlotMoveStep, &str) + Sync);

/// Why a move failed. It is retried as long as the topology asks for it.
#[derive(Debug, thiserror::Error)]
enum MoveError {
    #[error("a shard no longer exists")]
    NoShard,
    #[error("its primary no longer exists")]
    NoPrimary,
    #[error("this node has no proof of the cluster secret")]
    NoProof,
    #[error("{0}")]
    Target(#[from] TargetError),
    #[error("the node is stopping")]
    Stopping,
    #[error("the topology changed in the meantime")]
    TopologyChanged,
    #[error("a database was flushed meanwhile")]
    Flushed,
    #[error("it was cancelled")]
    Cancelled,
    /// The node's own stream grows faster than this thread reads it.
    #[error("writes arrive faster than they can be replayed (client-output-buffer-limit)")]
    StreamTooFast,
    /// The writes to a large key during its copy take too much memory.
    #[error("a large key got more writes during its copy than can be buffered")]
    LargeKeyTooBusy,
    #[error("the replication stream is invalid")]
    InvalidStream,
    #[error("its function libraries cannot be read")]
    InvalidLibraries,
}

/// Moves slots until the node is stopping.
///
/// Moves have a low priority, except in a hand-over, which has a deadline however busy the node is. That takes two threads,
/// one after the other, because a thread cannot raise its priority again.
pub fn run(engine: &Arc<Engine>, after_step: AfterStep<'_>) {
    let host = &SystemHost { engine, after_step };
    std::thread::scope(|scope| {
        let started = std::thread::Builder::new().name("larder-move-low".to_owned()).spawn_scoped(scope, || {
            process::lower_thread_priority();
            move_slots_until(engine, host, || engine.is_stopping() || engine.cluster.is_leaving());
        });
        if let Err(why) = started {
            tracing::warn!("slots move at normal priority, since no thread could be started: {why}");
        }
    });
    move_slots_until(engine, host, || engine.is_stopping());
}

/// Moves slots, and deletes the keys of those that have left, until `is_over`.
pub fn move_slots_until(engine: &Arc<Engine>, host: &dyn MoveHost, is_over: impl Fn() -> bool) {
    // When the last move to a shard failed, and the delay until the next.
    let mut failures: BTreeMap<ShardId, (Duration, Duration)> = BTreeMap::new();
    let mut leftover_keys = LeftoverKeys::default();
    let mut functions = FunctionSync::default();
    // A flush on either node interrupts a move. With fewer slots at once, it can end before the next one.
    let mut slots_max = usize::from(SLOTS);
    while !is_over() {
        host.sleep(CHECK_EVERY);
        let view = engine.cluster.view();
        let has_work =
            functions.is_due(engine, &view) || !view.topology.moves().is_empty() || !leftover_keys.is_done(&view);
        if !view.is_primary || !has_work {
            host.wait_for_view(&view, IDLE_CHECK_EVERY);
            continue;
        }
        if !engine.cluster.holds_lease(&view) || engine.life.is_sealed() {
            continue;
        }
        if !engine.loading.is_on() {
            functions.run(engine, host, &view);
        }
        leftover_keys.delete(engine, host, &view);
        if engine.loading.is_preloading() {
            // The slots would leave without their listed keys.
            continue;
        }
        for (target, mut slots) in outgoing_slots(&view) {
            let is_urgent = engine.cluster.is_leaving() || !drained_members(&view).is_empty();
            if failures
                .get(&target)
                .is_some_and(|(at, delay)| engine.cluster.now() - *at < if is_urgent { RETRY_DELAY } else { *delay })
            {
                continue;
            }
            slots.truncate(slots_max);
            let count = slots.len();
            let span = tracing::info_span!(
                "slot move", larder.shard = %target, larder.slots = count as i64, otel.status_description = Empty
            )
            .entered();
            let moved = start_move(engine, host, &view, target, &slots).and_then(OutgoingMove::finish);
            spans::record_result(&span, &moved);
            match moved {
                Ok(keys) => {
                    tracing::info!(%target, slots = count, keys, "slots have moved");
                    slots_max = usize::from(SLOTS).min(slots_max + slots_max.div_ceil(4));
                }
                Err(why @ (MoveError::Flushed | MoveError::Target(TargetError::Broken(_)))) if count > 1 => {
                    tracing::warn!(%target, slots = count, "moving slots to this shard failed, retrying with fewer: {why}");
                    slots_max = count / 2;
                }
                Err(MoveError::Target(why @ TargetError::Full { .. })) => {
                    // The start of a move makes the target delete what it has got of these slots.
                    let _ = start_move(engine, host, &view, target, &slots);
                    report_full_target(engine, &view, &why);
                    failures.insert(target, (engine.cluster.now(), FULL_RETRY_DELAY));
                }
                Err(why) => {
                    tracing::warn!(%target, slots = count, "moving slots to this shard failed, retrying: {why}");
                    failures.insert(target, (engine.cluster.now(), RETRY_DELAY));
                }
            }
        }
    }
}

/// The members of this node's shard that an operator drains.
fn drained_members(view: &ClusterView) -> Vec<Id> {
    let is_leaving = |id: &Id| view.topology.node(*id).is_some_and(|node| node.is_leaving);
    view.own_shard().into_iter().flat_map(|shard| shard.members()).filter(is_leaving).collect()
}

/// Tells operators that slots do not fit, and cancels a drain. The slots that have moved then return, which frees their
/// new owners.
fn report_full_target(engine: &Engine, view: &ClusterView, why: &TargetError) {
    let text = format!("slots cannot move: {why}. Raise its maxmemory, let it evict, or add a node");
    engine.cluster.set_move_refusal(text.clone());
    if drained_members(view).is_empty() {
        return tracing::warn!("{text}");
    }
    tracing::warn!("the drain is cancelled, since {text}");
    for node in drained_members(view) {
        let cancel = ClusterRequest::Change(TopologyChange::SetLeaving { node, is_leaving: false });
        // If it fails, the next refusal repeats it.
        if let Some(ticket) = engine.cluster.submit_request(cancel) {
            engine.cluster.forget_request(ticket);
        }
    }
}

/// Starts a move. Retries for a while if the target does not know about the move yet.
fn start_move<'a>(
    engine: &'a Arc<Engine>,
    host: &'a dyn MoveHost,
    view: &ClusterView,
    target: ShardId,
    slots: &[Slot],
) -> Result<OutgoingMove<'a>, MoveError> {
    let until = engine.cluster.now() + LEARN_MOVE_MAX;
    loop {
        match OutgoingMove::new(engine, host, view, target, slots.to_vec()) {
            Err(MoveError::Target(TargetError::NotImporting)) if engine.cluster.now() < until => {
                host.sleep(CHECK_EVERY)
            }
            started => return started,
        }
    }
}

/// Connects to a primary, and logs in as a node that sends slots.
fn connect<'a>(
    engine: &'a Engine,
    host: &'a dyn MoveHost,
    view: &ClusterView,
    to: Id,
) -> Result<TargetConnection<'a>, MoveError> {
    let facts = view.topology.node(to).map(|node| &node.facts).ok_or(MoveError::NoPrimary)?;
    let mut connection = TargetConnection::open(engine, host, &facts.address.host, facts.address.port)?;
    let proof = engine.cluster.proof(ProofPurpose::Import, to, facts.incarnation).ok_or(MoveError::NoProof)?;
    connection.send(&[b"CLUSTER", b"IMPORT", view.me.to_string().as_bytes(), proof.as_bytes()])?;
    connection.wait_for_replies(CONFIRM_MAX)?;
    Ok(connection)
}

/// The slots that leave this node's shard, by target.
fn outgoing_slots(view: &ClusterView) -> BTreeMap<ShardId, Vec<Slot>> {
    let mut by_target: BTreeMap<ShardId, Vec<Slot>> = BTreeMap::new();
    let moves = view.topology.moves().iter().filter(|(_, a)| Some(a.from) == view.shard);
    moves.for_each(|(slot, a)| by_target.entry(a.to).or_default().push(*slot));
    by_target
}

/// Finds and deletes leftover keys: keys in slots that belong to other shards.
///
/// A check of all slots takes a millisecond, and moves change the topology many times a second. So a new
/// topology only triggers a check of the slots that have just left.
#[derive(Default)]
struct LeftoverKeys {
    /// The topology at the last complete cleanup. Slots that came and left since then, between two checks, may
    /// still have leftovers.
    cleaned: Option<Arc<ClusterView>>,
    /// When to check all slots, if the topology does not change before.
    full_check_at: Option<Duration>,
}

impl LeftoverKeys {
    fn is_done(&self, view: &ClusterView) -> bool {
        self.full_check_at.is_none() && self.cleaned.as_ref().is_some_and(|cleaned| cleaned.version == view.version)
    }

    fn delete(&mut self, engine: &Engine, host: &dyn MoveHost, view: &Arc<ClusterView>) {
        if self.cleaned.as_ref().is_none_or(|cleaned| cleaned.version != view.version) {
            let cleaned = self.cleaned.clone();
            let was_own = |slot| cleaned.as_ref().is_none_or(|cleaned| !is_foreign(cleaned, slot));
            self.full_check_at = Some(engine.cluster.now() + STABLE_TOPOLOGY_TIME);
            if delete_foreign_keys(engine, host, view, was_own) {
                self.cleaned = Some(view.clone());
            }
        } else if self.full_check_at.is_some_and(|at| engine.cluster.now() >= at)
            && delete_foreign_keys(engine, host, view, |_| true)
        {
            self.full_check_at = None;
        }
    }
}

/// Deletes the keys of the selected slots that belong to other shards. Returns whether none are left.
fn delete_foreign_keys(engine: &Engine, host: &dyn MoveHost, view: &ClusterView, of: impl Fn(u16) -> bool) -> bool {
    for slot in (0..SLOTS).filter(|slot| is_foreign(view, *slot) && of(*slot)) {
        while engine.store.keys_in_slot(slot) > 0 {
            let began = engine.cluster.now();
            let pass = engine.barrier.enter(engine.move_thread_index());
            // A topology is installed under the barrier, so the slots cannot change their owner here.
            if engine.cluster.view().topology.epoch() != view.topology.epoch() || engine.life.is_sealed() {
                return false;
            }
            if !slot_keys::delete_some_in_slot(engine, slot) {
                break;
            }
            drop(pass);
            pause(engine, host, began, Duration::ZERO);
        }
    }
    true
}

/// Sleeps after a piece of work, to leave the CPU to others. A node that is stopping has no time for that.
fn pause(engine: &Engine, host: &dyn MoveHost, began: Duration, least: Duration) {
    if !engine.cluster.is_leaving() {
        host.sleep(least.max(PAUSE_FACTOR * (engine.cluster.now() - began)));
    }
}

/// A move of slots from this node to another shard.
struct OutgoingMove<'a> {
    engine: &'a Arc<Engine>,
    host: &'a dyn MoveHost,
    target: ShardId,
    epochs: (u64, u64),
    slots: Vec<Slot>,
    /// When the move of each slot started, as an epoch.
    began: BTreeMap<Slot, u64>,
    is_moving: Box<[bool; SLOTS as usize]>,
    connection: TargetConnection<'a>,
    /// The version of this node's function libraries before they were merged with the target's.
    functions_version: u64,
    cursor: StreamCursor<'a>,
    tracker: CopyTracker,
    /// Empty unless a large key is being sent.
    deferred: DeferredWrites,
    /// The number of copied keys. Keys that were copied again count again.
    keys: u64,
    /// How often writes were held and released again.
    releases: u32,
}

impl<'a> OutgoingMove<'a> {
    /// Starts a move: connects to the target, which deletes its keys in the slots, and starts to read the
    /// replication stream.
    fn new(
        engine: &'a Arc<Engine>,
        host: &'a dyn MoveHost,
        view: &ClusterView,
        target: ShardId,
        slots: Vec<Slot>,
    ) -> Result<OutgoingMove<'a>, MoveError> {
        let (own, other) = (view.own_shard(), view.topology.shard(target));
        let (Some(own), Some(other)) = (own, other) else { return Err(MoveError::NoShard) };
        let mut connection = connect(engine, host, view, other.primary)?;
        let numbers: Vec<String> = slots.iter().map(|slot| slot.number().to_string()).collect();
        let mut clear: Vec<&[u8]> = vec![b"CLUSTER", b"CLEARSLOTS"];
        clear.extend(numbers.iter().map(|number| number.as_bytes()));
        connection.send(&clear)?;
        connection.wait_for_replies(CONFIRM_MAX)?;
        let in_slots = slots.iter().flat_map(|slot| engine.store.databases_in_slot(slot.number()));
        connection.check_database(in_slots.max().unwrap_or(0))?;
        let functions_version = engine.functions.version();
        function_sync::merge(engine, host, view, &mut connection)?;
        let mut is_moving = Box::new([false; SLOTS as usize]);
        slots.iter().for_each(|slot| is_moving[slot.index()] = true);
        let epochs = (own.epoch, other.epoch);
        let cursor = StreamCursor::new(engine);
        let mut tracker = CopyTracker::default();
        tracker.enqueue(coldest_first(engine, &slots));
        let began = view.topology.moves().iter().map(|(slot, a)| (*slot, a.began)).collect();
        let moving = OutgoingMove {
            engine,
            host,
            target,
            epochs,
            slots,
            began,
            is_moving,
            connection,
            functions_version,
            cursor,
            tracker,
            deferred: DeferredWrites::default(),
            keys: 0,
            releases: 0,
        };
        moving.step_done(SlotMoveStep::Cleared);
        Ok(moving)
    }

    /// Copies all keys and hands over the slots. Returns the number of copied keys.
    fn finish(mut self) -> Result<u64, MoveError> {
        let engine = self.engine;
        loop {
            self.copy_most()?;
            // Everything in flight is confirmed first, so that clients wait less.
            let began = engine.cluster.now();
            self.connection.wait_for_replies(CONFIRM_MAX)?;
            // A target with a slow disk needs as long for the rest, which may also wait for a sync that has just started.
            let confirm_max = CONFIRM_MAX.min(HOLD_MAX + 2 * (engine.cluster.now() - began));
            if engine.functions.version() != self.functions_version {
                // A node that did not know about this move yet has not sent its change to the target.
                function_sync::merge(engine, self.host, &engine.cluster.view(), &mut self.connection)?;
            }
            self.step_done(SlotMoveStep::Confirmed);
            let slots = self.slots.clone();
            // Invalidations of key groups are applied here first, so that they reach the target through the stream.
            sweep_slots(engine, &self.slots);
            let mut records = Vec::new();
            engine.barrier.run_exclusive(|| {
                engine.cluster.freeze(slots.iter().copied(), true);
                engine.export_records(RecordPlace::FrozenSlots, |record| records.push(record.to_vec()));
            });
            let held_slots = FrozenSlots { engine, slots };
            sweep_slots(engine, &self.slots);
            let end = engine.barrier.run_exclusive(|| engine.replication.offset());
            self.step_done(SlotMoveStep::WritesHeld);
            if self.copy_rest(end, records, confirm_max)? {
                self.step_done(SlotMoveStep::CaughtUp);
                self.hand_over(held_slots)?;
                return Ok(self.keys);
            }
            self.releases += 1;
        }
    }

    /// Copies keys and replays writes until little is missing, or a round has gained little.
    fn copy_most(&mut self) -> Result<(), MoveError> {
        let mut missing = self.tracker.start_round();
        loop {
            self.check()?;
            let behind = self.replay(u64::MAX)?;
            let began = self.engine.cluster.now();
            let batch = self.copy(true)?;
            self.connection.flush()?;
            self.step_done(SlotMoveStep::Copied);
            if batch == BatchKind::Large {
                // Its pieces had their own pauses, and the stream has grown meanwhile.
                continue;
            }
            if !self.tracker.is_round_over() {
                pause(self.engine, self.host, began, PAUSE_MIN);
            } else if behind <= REMAINDER_BYTES_MAX {
                let before = std::mem::replace(&mut missing, self.tracker.start_round());
                if missing == 0 || 10 * missing >= 9 * before {
                    return Ok(());
                }
            }
        }
    }

    /// Copies the rest while writes are held. Returns `false` if they must be released, as it would take long.
    ///
    /// The `records` of features follow the last key. The target has `confirm_max` to confirm everything.
    fn copy_rest(&mut self, end: u64, mut records: Vec<Vec<u8>>, confirm_max: Duration) -> Result<bool, MoveError> {
        let until = self.engine.cluster.now() + HOLD_MAX;
        self.replay(end)?;
        let must_end = self.releases >= RELEASES_MAX;
        if must_end {
            tracing::warn!(
                shard = %self.target,
                "writes to the moving slots wait until all their keys are copied: commands on several keys, such as \
                 RENAME or SUNIONSTORE, keep outdating the copies"
            );
        }
        while self.tracker.start_round() > 0 {
            let is_slow = self.copy(must_end)? == BatchKind::Large || self.engine.cluster.now() > until;
            if is_slow && !must_end {
                return Ok(false);
            }
        }
        let slots: Vec<u16> = self.slots.iter().map(|slot| slot.number()).collect();
        self.engine.export_records(RecordPlace::CopiedSlots(&slots), |record| records.push(record.to_vec()));
        for record in &records {
            self.connection.send(&[b"REPLCONF", b"CAPA", record])?;
        }
        self.connection.wait_for_replies(confirm_max)?;
        Ok(true)
    }

    fn step_done(&self, step: SlotMoveStep) {
        self.host.after_step(step, self.connection.peer());
    }

    /// Fails if this node should no longer move the slots.
    fn check(&self) -> Result<(), MoveError> {
        if self.engine.is_stopping() || self.engine.life.is_sealed() {
            return Err(MoveError::Stopping);
        }
        let view = self.engine.cluster.view();
        if !self.slots.iter().all(|slot| self.is_pending(&view, *slot)) {
            return Err(MoveError::TopologyChanged);
        }
        Ok(())
    }

    /// Replays the node's stream up to an offset, or to its end. Returns the number of unread bytes.
    fn replay(&mut self, until: u64) -> Result<u64, MoveError> {
        let OutgoingMove { engine, cursor, tracker, deferred, connection, is_moving, .. } = self;
        while cursor.position() < until && cursor.read()? {
            while let Some(command) = cursor.next()? {
                match affected_keys(&command, is_moving) {
                    AffectedKeys::Database if !connection.has_used(command.db) => {}
                    AffectedKeys::Database | AffectedKeys::All => return Err(MoveError::Flushed),
                    AffectedKeys::Keys { moving, has_others } => {
                        if tracker.decide(command.offset, &moving, has_others) == ReplayDecision::Replay {
                            key_copy::replay_write(engine, connection, deferred, &command, &moving)?;
                        }
                    }
                }
            }
            tracker.advance_to(cursor.position());
            // Most of the stream is about other keys. The caller continues soon.
            if until == u64::MAX && cursor.has_read_enough() {
                break;
            }
        }
        Ok(self.cursor.behind())
    }

    /// Asks the cluster to end the moves, and waits for the result.
    fn hand_over(&mut self, held_slots: FrozenSlots<'_>) -> Result<(), MoveError> {
        let engine = self.engine;
        let (from_epoch, to_epoch) = self.epochs;
        // Requests by the epoch in which the moves started.
        let mut requests: BTreeMap<u64, (u64, Duration)> = BTreeMap::new();
        // Once the entry is committed, the new owner accepts writes that reads here would miss. Taking the
        // barrier waits for running reads.
        engine.barrier.run_exclusive(|| engine.cluster.set_reads_held(true));
        loop {
            let view = engine.cluster.view();
            let mut pending: BTreeMap<u64, Vec<Slot>> = BTreeMap::new();
            for slot in self.slots.iter().filter(|slot| self.is_pending(&view, **slot)) {
                pending.entry(self.began[slot]).or_default().push(*slot);
            }
            if pending.is_empty() {
                requests.values().for_each(|(ticket, _)| engine.cluster.forget_request(*ticket));
                let is_there = |slot: &Slot| view.topology.owner(*slot) == Some(self.target);
                let are_there = self.slots.iter().all(is_there);
                if are_there {
                    self.step_done(SlotMoveStep::HandedOver);
                    self.wait_until_known(view.topology.epoch());
                }
                drop(held_slots);
                return if are_there { Ok(()) } else { Err(MoveError::Cancelled) };
            }
            if engine.is_stopping() {
                // A request may succeed after the node has ended, and clients are served until then.
                std::mem::forget(held_slots);
                return Err(MoveError::Stopping);
            }
            requests.retain(|began, (ticket, since)| {
                let is_over = !pending.contains_key(began)
                    || engine.cluster.now() - *since > REQUEST_RETRY_AFTER
                    // After success, the new topology arrives soon. After an error, its reason shows in the
                    // topology, too.
                    || engine.cluster.take_request_result(*ticket).is_some_and(|how| how.is_err());
                if is_over {
                    engine.cluster.forget_request(*ticket);
                }
                !is_over
            });
            for (began, slots) in pending {
                if requests.contains_key(&began) {
                    continue;
                }
                let change =
                    TopologyChange::EndMove { slots: slots.into_iter().collect(), began, from_epoch, to_epoch };
                if let Some(ticket) = engine.cluster.submit_request(ClusterRequest::Change(change)) {
                    requests.insert(began, (ticket, engine.cluster.now()));
                }
            }
            self.step_done(SlotMoveStep::EndRequested);
            self.host.sleep(Duration::from_millis(1));
        }
    }

    /// Waits until the target has a topology of this epoch, with a time limit.
    fn wait_until_known(&mut self, epoch: u64) {
        let until = self.engine.cluster.now() + LEARN_MAX;
        while self.engine.cluster.now() < until && !self.engine.is_stopping() {
            match self.connection.topology_epoch(LEARN_MAX) {
                Ok(known) if known < epoch => self.host.sleep(Duration::from_millis(1)),
                _ => return,
            }
        }
    }

    /// Whether the request to end the move of this slot may still succeed.
    fn is_pending(&self, view: &ClusterView, slot: Slot) -> bool {
        let epoch_of = |shard: Option<ShardId>| shard.and_then(|id| view.topology.shard(id)).map(|shard| shard.epoch);
        let is_of_now =
            (epoch_of(view.shard), epoch_of(Some(self.target))) == (Some(self.epochs.0), Some(self.epochs.1));
        is_of_now && view.topology.moves().get(&slot).map(|a| a.began) == Some(self.began[&slot])
    }
}

/// Deletes the invalidated keys in the stripes of some slots.
fn sweep_slots(engine: &Engine, slots: &[Slot]) {
    let context = engine.store.context(engine.clock.now_ms());
    slots.iter().for_each(|slot| engine.store.sweep_stripe(slot.index() / SLOTS_PER_STRIPE, context));
}

/// All keys of some slots, in all databases. [`CopyTracker`] takes the last key first, so the hottest keys are copied
/// first.
fn coldest_first(engine: &Engine, slots: &[Slot]) -> impl Iterator<Item = DbKey> + use<> {
    let moment = engine.store.context(engine.clock.now_ms());
    let mut keys: Vec<(u32, DbKey)> = Vec::new();
    for slot in slots.iter().map(|slot| slot.number()) {
        for db in engine.store.databases_in_slot(slot) {
            let heats = engine.store.heats_in_slot(db, slot, moment).into_iter();
            keys.extend(heats.map(|(heat, name)| (heat, DbKey { db, name })));
        }
    }
    keys.sort_unstable();
    keys.into_iter().map(|(_, key)| key)
}

/// Slots whose writes are held. Dropping it releases the writes.
struct FrozenSlots<'a> {
    engine: &'a Engine,
    slots: Vec<Slot>,
}

impl Drop for FrozenSlots<'_> {
    fn drop(&mut self) {
        self.engine.cluster.set_reads_held(false);
        self.engine.cluster.freeze(self.slots.iter().copied(), false);
    }
}

/// The keys that a command of the stream affects.
enum AffectedKeys {
    All,
    /// Those of the selected database.
    Database,
    Keys {
        /// The keys in the moving slots. With `has_others`, only those that it may change.
        moving: Vec<DbKey>,
        /// Whether it may also use keys that stay, or keys of several slots.
        has_others: bool,
    },
}

fn affected_keys(command: &StreamCommand<'_>, is_moving: &[bool; SLOTS as usize]) -> AffectedKeys {
    let StreamCommand { words, db, .. } = *command;
    let Some(found) = command.info.filter(|found| found.row.flags.contains(Flags::WRITE)) else {
        return AffectedKeys::Keys { moving: Vec::new(), has_others: false };
    };
    match found.row.name {
        "FLUSHALL" | "SWAPDB" => return AffectedKeys::All,
        "FLUSHDB" => return AffectedKeys::Database,
        _ => {}
    }
    let mut positions = found.key_positions(words);
    // `SORT` also reads the keys that its patterns name, so its destination is copied instead.
    let is_sort = found.row.name == "SORT";
    if is_sort {
        positions = positions.pop().into_iter().collect();
    }
    let crosses_slots = positions.windows(2).any(|pair| slot::of(words.get(pair[0])) != slot::of(words.get(pair[1])));
    if crosses_slots {
        // The command is not replayed, so the keys that it only reads do not matter.
        let words: Vec<&[u8]> = words.iter().collect();
        let written = found.row.key_specs(found.depth).into_iter().filter(|spec| !spec.flags.contains(&"RO"));
        positions = written.flat_map(|spec| spec.positions(&words)).collect();
    }
    let keys = positions.into_iter().map(|at| words.get(at));
    let other_db = found.row.databases.numbered(words).map(|(_, db)| db).find(|db| *db < larder_store::DATABASES_MAX);
    let (moving, others): (Vec<&[u8]>, Vec<&[u8]>) = keys.partition(|key| is_moving[slot::of(key).index()]);
    let in_db = |db| moving.iter().map(move |name| DbKey { db, name: name.to_vec() });
    let mut moving: Vec<DbKey> = in_db(db).chain(other_db.into_iter().flat_map(in_db)).collect();
    moving.sort_unstable();
    moving.dedup();
    AffectedKeys::Keys { moving, has_others: is_sort || crosses_slots || !others.is_empty() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_pipeline::gate;
    use larder_pipeline::testing::TestClient;
    use larder_request::words::OwnedWords;

    #[test]
    fn keys_outside_the_moving_slots_are_noted() {
        let mut is_moving = [false; SLOTS as usize];
        is_moving[slot::of(b"a").index()] = true;
        let affected = |line: &str| {
            let words = OwnedWords::of(line.split(' ').map(str::as_bytes));
            let (words, info) = (words.words(), gate::find(words.words()).ok());
            match affected_keys(&StreamCommand { offset: 0, db: 2, info, bytes: b"", words }, &is_moving) {
                AffectedKeys::All | AffectedKeys::Database => None,
                AffectedKeys::Keys { moving, has_others } => Some((moving.len(), has_others)),
            }
        };
        for (line, expected) in [
            ("SET a 1", Some((1, false))),
            ("SET b 1", Some((0, true))),
            ("MSET a 1 a 2", Some((1, false))),
            ("MSET a 1 {a}b 2", Some((2, false))),
            ("RENAME a b", Some((1, true))),
            ("MOVE a 1", Some((2, false))),
            ("MOVE b 1", Some((0, true))),
            ("COPY a a DB 3 REPLACE", Some((2, false))),
            ("COPY a {a}1", Some((2, false))),
            ("COPY a {a}1 DB 0", Some((4, false))),
            ("SUNIONSTORE b c {a}d", Some((0, true))),
            ("ZUNIONSTORE a 3 a b {a}d", Some((1, true))),
            ("COPY a b", Some((0, true))),
            ("PFMERGE a b", Some((1, true))),
            ("BITOP OR a b {a}d", Some((1, true))),
            ("SORT {a}list BY {a}* STORE a", Some((1, true))),
            ("MULTI", Some((0, false))),
            ("FLUSHALL", None),
        ] {
            assert_eq!(affected(line), expected, "{line}");
        }
    }

    #[test]
    fn keys_of_all_slots_that_move_are_copied_hottest_first() {
        let mut client = TestClient::new();
        let names: Vec<String> = (0..30).map(|number| format!("k{number}")).collect();
        names.iter().for_each(|name| client.check(&format!("SET {name} v"), "+OK"));
        for (name, uses) in [("k7", 3), ("k21", 2), ("k4", 1)] {
            (0..uses).for_each(|_| client.check(&format!("GET {name}"), "$1 v"));
        }
        let slots: Vec<Slot> = names.iter().map(|name| slot::of(name.as_bytes())).collect();
        let mut tracker = CopyTracker::default();
        tracker.enqueue(coldest_first(&client.node, &slots));
        tracker.start_round();
        let order: Vec<Vec<u8>> = std::iter::from_fn(|| tracker.next()).map(|key| key.name).collect();
        assert_eq!(order[..3], [&b"k7"[..], b"k21", b"k4"]);
        assert_eq!(order.len(), names.len());
    }
}
