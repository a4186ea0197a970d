//! Warm starts: the node periodically writes a list of its hottest keys ([`list`]), and loads it at the next start
//! (`pipeline::preload`).
//!
//! The list is an RDB file with the hottest keys first. It is loaded by a primary without replicas, which has no better
//! source. A cached key is loaded from the list or the snapshot only if the [`marks`] prove it unchanged. Kept keys all come
//! from the snapshot, so that they fit together.
//!
//! One thread writes and loads lists. With `warm no` there is no such thread, and there are no marks.

pub mod list;
pub mod marks;
#[cfg(test)]
mod tests;

use larder_engine::Engine;
use larder_engine::warm::{FILE, WarmPhase};
use larder_observe::process;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// How often the thread checks for work.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after a list, as a multiple of the CPU time that it took. It limits the thread to a hundredth of a core.
const REST_FACTOR: u32 = 100;

/// A list that takes more CPU time than this is not written at shutdown, which should be quick.
const LAST_MAX: Duration = Duration::from_secs(3);

/// Checks whether the node should keep a list: it is a primary without replicas. `is_last` is set at shutdown, when
/// leases are no longer renewed.
///
/// # Errors
///
/// Why it should not.
pub fn check_keeps_list(engine: &Engine, is_last: bool) -> Result<(), &'static str> {
    if !engine.warm.is_on() {
        return Err("warm is off; it can only be set when a node starts");
    }
    if engine.store.is_replica() {
        return Err("a replica keeps no list of hot keys, as it receives its primary's data");
    }
    if !engine.cluster.is_on() {
        return Ok(());
    }
    let view = engine.cluster.view();
    match view.own_shard() {
        None => Err("the node is in no shard"),
        // By the time the node returns, one of the replicas is the primary and has newer data than any list.
        Some(shard) if shard.members().count() > 1 => {
            Err("the shard has replicas, which keep its data; lists are for shards without replicas")
        }
        Some(_) if view.is_primary && (is_last || engine.cluster.holds_lease(&view)) => Ok(()),
        Some(_) => Err("the node is not the primary of its shard"),
    }
}

/// Identifies the owner of a list. A list of another node or shard may contain other keys.
pub fn list_owner(engine: &Engine) -> String {
    let view = engine.cluster.view();
    match (engine.cluster.me(), view.shard) {
        (Some(me), Some(shard)) => format!("{me} in shard {shard}"),
        (Some(me), None) => me.to_string(),
        (None, _) => "a node by itself".to_owned(),
    }
}

/// Writes the list a last time, after all connections and workers have ended.
pub fn write_last_list(engine: &Engine) {
    // A list that has not been loaded yet stays, as it has more keys than the store.
    let is_due = engine.warm.phase() == WarmPhase::On && !engine.warm.has_ended.swap(true, Relaxed);
    let is_short = engine.warm.last_list().cpu <= LAST_MAX;
    if is_due && is_short && check_keeps_list(engine, true).is_ok() {
        list::write(engine, Path::new(FILE), false);
    }
}

/// Writes the list periodically until the node stops. It lowers the priority of the calling thread.
pub fn write_periodically(engine: &Engine) {
    process::lower_thread_priority();
    let flushes = engine.warm.flushes.load(Relaxed);
    let mut schedule = ListSchedule { due: Instant::now(), seen: 0, flushes, slots: own_slots(engine) };
    if let Some(every) = engine.settings.warm_every() {
        schedule.due += every;
    }
    while !engine.is_stopping() {
        let requested = engine.warm.wait(POLL_INTERVAL, || engine.is_stopping());
        if engine.warm.is_on() && !engine.is_stopping() {
            schedule.write_if_due(engine, requested);
        }
    }
}

/// When to write lists.
struct ListSchedule {
    /// When the next list is due.
    due: Instant,
    /// The number of reads and changes at the last list. If it stays the same, no new list is needed.
    seen: u64,
    flushes: u64,
    /// The number of slots that the node had when none were last moving.
    slots: usize,
}

impl ListSchedule {
    fn write_if_due(&mut self, engine: &Engine, requested: Option<u64>) {
        let is_kept = check_keeps_list(engine, false).is_ok();
        let flushes = engine.warm.flushes.load(Relaxed);
        if !is_kept && !is_between_leases(engine) || flushes != self.flushes {
            list::remove(Path::new(FILE), "the data was replaced, or replicas have it");
            self.flushes = flushes;
            self.seen = 0;
        }
        if engine.cluster.view().topology.moves().is_empty() {
            let before = std::mem::replace(&mut self.slots, own_slots(engine));
            if self.slots > before {
                // The keys that have arrived are on no list.
                self.due = self.due.min(Instant::now() + engine.warm.last_list().cpu * REST_FACTOR);
            }
        }
        let every = engine.settings.warm_every();
        let is_due = every.is_some() && Instant::now() >= self.due;
        if is_kept && (requested.is_some() || is_due && self.has_activity(engine)) {
            let cpu = list::write(engine, Path::new(FILE), true);
            self.due = Instant::now() + every.unwrap_or_default().max(cpu * REST_FACTOR);
        }
        if let Some(number) = requested {
            engine.warm.requested.lock().done = number;
        }
    }

    /// Whether keys were read or changed since the last list.
    fn has_activity(&mut self, engine: &Engine) -> bool {
        let counters = engine.store.totals().counters;
        let seen = counters.hits.wrapping_add(counters.misses).wrapping_add(counters.changes);
        seen != std::mem::replace(&mut self.seen, seen)
    }
}

/// The number of slots of the node's shard.
fn own_slots(engine: &Engine) -> usize {
    let view = engine.cluster.view();
    view.shard.map_or(0, |shard| view.topology.slots_of(shard).len())
}

/// Whether the node lacks only its lease to keep a list, which is usually a matter of moments.
fn is_between_leases(engine: &Engine) -> bool {
    check_keeps_list(engine, true).is_ok()
}
