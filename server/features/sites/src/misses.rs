//! Tells a fill from a write, for keys under `sites invalidate`.
//!
//! A fill must not cross, or the sites would remove each other's keys forever. But a write that is taken for a fill leaves a
//! wrong value elsewhere. So in doubt it is a write.

use larder_base::hash::ProcessHasher;
use std::collections::HashMap;

/// The most keys in each of two generations.
const KEYS_MAX: usize = 112;

/// The most connections that are remembered for a key.
const CLIENTS_MAX: usize = 32;

/// The longest pause between the commands that fill a collection is the longest load, divided by this.
const PAUSES_PER_LOAD: u64 = 100;

/// A command that may answer a miss.
#[derive(Clone, Copy, Default)]
pub struct Filler {
    /// The connection, if it belongs to one client.
    pub client: Option<u64>,
    pub was_missing: bool,
    /// Whether it has left a string as it was.
    pub changes_nothing: bool,
    /// Whether the key is a collection, which several commands may fill.
    pub is_collection: bool,
    /// Whether it has made an existing collection longer.
    pub adds_elements: bool,
    /// Whether it is part of a transaction or script.
    pub is_atomic: bool,
    pub now_ms: u64,
}

#[derive(Default)]
struct OpenMiss {
    last_ms: u64,
    /// Whether the key was written since the last miss.
    is_written: bool,
    /// The number of misses less that of writes. Each miss accounts for one fill at most.
    unanswered: u32,
    /// The connections that have missed the key and not written it, each with the time of its miss.
    clients: Vec<(u64, u64)>,
    /// How long the first load took, or 0 if that is unknown.
    took_ms: u64,
    fill: Option<LatestFill>,
}

#[derive(Clone, Copy)]
struct LatestFill {
    client: Option<u64>,
    /// Whether it began on another connection than the misses, and so may go on on any.
    is_pooled: bool,
    began_ms: u64,
    /// When it last added elements. `None` once it is complete.
    grown_ms: Option<u64>,
}

impl LatestFill {
    /// Takes a command as a further part of this fill, if it is one.
    fn continue_with(&mut self, filler: Filler, pause_ms_max: u64) -> bool {
        let is_own = self.client == filler.client;
        let is_prompt = self.grown_ms.is_some_and(|grown_ms| filler.now_ms <= grown_ms + pause_ms_max);
        let grows = filler.adds_elements && is_prompt && (is_own || self.is_pooled);
        if grows {
            self.grown_ms = Some(filler.now_ms);
        }
        // The commands of one pipeline, transaction or script share their time.
        grows || filler.is_collection && is_own && self.began_ms == filler.now_ms
    }
}

/// The recent misses of one stripe, by the hash of database and key.
#[derive(Default)]
pub struct OpenMisses {
    newer: HashMap<u64, OpenMiss, ProcessHasher>,
    older: HashMap<u64, OpenMiss, ProcessHasher>,
}

impl OpenMisses {
    /// A read has found no value.
    pub fn missed(&mut self, key: u64, client: Option<u64>, now_ms: u64) {
        let mut miss = self.take(key).filter(|miss| !miss.is_written && miss.fill.is_none()).unwrap_or_default();
        let clients = &mut miss.clients;
        clients.retain(|(known, _)| Some(*known) != client);
        let added = client.filter(|_| clients.len() < CLIENTS_MAX);
        clients.extend(added.map(|client| (client, now_ms)));
        self.open(key, miss, now_ms);
    }

    /// A read on a replica has found no value. The replica may lag, so a fill that has begun here goes on.
    pub fn missed_on_replica(&mut self, key: u64, now_ms: u64) {
        let miss = self.take(key).unwrap_or_default();
        self.open(key, miss, now_ms);
    }

    fn open(&mut self, key: u64, miss: OpenMiss, now_ms: u64) {
        if self.newer.len() >= KEYS_MAX {
            std::mem::swap(&mut self.newer, &mut self.older);
            self.newer.clear();
        }
        let unanswered = miss.unanswered.saturating_add(1);
        self.newer.insert(key, OpenMiss { last_ms: now_ms, is_written: false, unanswered, ..miss });
    }

    fn take(&mut self, key: u64) -> Option<OpenMiss> {
        self.newer.remove(&key).or_else(|| self.older.remove(&key))
    }

    fn find(&mut self, key: u64) -> Option<&mut OpenMiss> {
        self.newer.get_mut(&key).or_else(|| self.older.get_mut(&key))
    }

    /// Whether a key has a miss that no write has answered.
    pub fn awaits_fill(&mut self, key: u64) -> bool {
        self.find(key).is_some_and(|miss| miss.unanswered > 0)
    }

    /// Marks the fill of a collection as complete: that of one connection, or any.
    pub fn end_fill(&mut self, key: u64, client: Option<u64>) {
        let fill = self.find(key).and_then(|miss| miss.fill.as_mut());
        if let Some(fill) = fill.filter(|fill| client.is_none() || fill.client == client) {
            fill.grown_ms = None;
        }
    }

    /// Whether a command answers a miss of the last `load_ms_max` milliseconds.
    pub fn is_fill(&mut self, key: u64, filler: Filler, load_ms_max: u64) -> bool {
        let Filler { client, now_ms, .. } = filler;
        let recent = self.find(key).filter(|miss| now_ms.saturating_sub(miss.last_ms) <= load_ms_max);
        let Some(miss) = recent else { return false };
        let is_first = !std::mem::replace(&mut miss.is_written, true) && filler.was_missing;
        let pause_ms_max = load_ms_max / PAUSES_PER_LOAD;
        if !is_first && miss.fill.as_mut().is_some_and(|fill| fill.continue_with(filler, pause_ms_max)) {
            return true;
        }
        let own = miss.clients.iter().position(|(known, _)| Some(*known) == client);
        let took_ms = own.map(|at| now_ms.saturating_sub(miss.clients.swap_remove(at).1));
        if is_first {
            // Another connection may be a pool's, or a writer's. If a writer's, the loader's value follows, and crosses.
            miss.took_ms = took_ms.unwrap_or(0);
        }
        // Callers that missed together finish their loads at about the same time.
        let is_concurrent = took_ms.is_some_and(|took_ms| took_ms < 2 * miss.took_ms);
        let is_fill = miss.unanswered > 0 && (is_first || is_concurrent || filler.changes_nothing);
        miss.unanswered = miss.unanswered.saturating_sub(1);
        let is_pooled = own.is_none() && !miss.clients.is_empty();
        let grown_ms = (!filler.is_atomic).then_some(now_ms);
        miss.fill = is_fill.then_some(LatestFill { client, is_pooled, began_ms: now_ms, grown_ms });
        is_fill
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(client: u64, was_missing: bool, now_ms: u64) -> Filler {
        Filler { client: Some(client), was_missing, now_ms, ..Filler::default() }
    }

    fn push(client: u64, was_missing: bool, now_ms: u64) -> Filler {
        Filler { is_collection: true, adds_elements: !was_missing, ..set(client, was_missing, now_ms) }
    }

    #[test]
    fn a_collection_is_filled_until_something_else_happens() {
        let overwrite = Filler { adds_elements: false, ..push(1, false, 200) };
        for change in [overwrite, push(2, false, 200), push(1, false, 300)] {
            let mut misses = OpenMisses::default();
            misses.missed(7, Some(1), 0);
            assert!(misses.is_fill(7, push(1, true, 10), 10_000));
            assert!(misses.is_fill(7, push(1, false, 100), 10_000));
            misses.missed_on_replica(7, 110);
            assert!(misses.is_fill(7, push(1, false, 190), 10_000));
            assert!(!misses.is_fill(7, change, 10_000));
            assert!(!misses.is_fill(7, push(1, false, change.now_ms), 10_000));
        }
    }

    #[test]
    fn a_late_report_hides_no_change() {
        let mut misses = OpenMisses::default();
        misses.missed_on_replica(7, 0);
        assert!(!misses.is_fill(7, set(1, false, 1), 10_000));
    }

    #[test]
    fn each_caller_of_a_stampede_fills_once() {
        let mut misses = OpenMisses::default();
        (1..=3).for_each(|client| misses.missed(7, Some(client), 10 * client));
        assert!(misses.is_fill(7, set(1, true, 110), 10_000));
        assert!(misses.is_fill(7, set(2, false, 130), 10_000));
        assert!(!misses.is_fill(7, set(2, false, 131), 10_000), "a second write");
        assert!(!misses.is_fill(7, set(3, false, 900), 10_000), "too late for a load");
    }

    #[test]
    fn a_pool_may_fill_on_another_connection() {
        let mut misses = OpenMisses::default();
        (0..3).for_each(|_| misses.missed(7, Some(1), 0));
        assert!(misses.is_fill(7, set(2, true, 50), 10_000));
        assert!(misses.is_fill(7, Filler { changes_nothing: true, ..set(3, false, 60) }, 10_000));
        assert!(!misses.is_fill(7, set(1, false, 70), 10_000), "one of two different values was a write");
        assert!(!misses.is_fill(7, Filler { changes_nothing: true, ..set(3, false, 80) }, 10_000), "no miss is left");
    }

    #[test]
    fn a_write_without_a_recent_miss_is_no_fill() {
        let mut misses = OpenMisses::default();
        assert!(!misses.is_fill(7, set(1, true, 0), 10_000));
        misses.missed(7, Some(1), 0);
        assert!(!misses.is_fill(7, set(1, true, 10_001), 10_000));
        (0..10_000).for_each(|key| misses.missed(key, None, 0));
        assert!(misses.newer.len() + misses.older.len() <= 2 * KEYS_MAX);
    }
}
