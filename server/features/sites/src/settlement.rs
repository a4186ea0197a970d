//! Moves a node's mark and horizons on, and releases its tombstones. `horizons.rs` has the model.

use crate::horizons::Horizon;
use crate::keyspace::Keyspace;
use crate::link::Checkpoint;
use crate::messages::Progress;
use crate::metadata::{Metadata, Release};
use crate::site::Site;
use larder_base::stamp::Stamp;
use std::sync::atomic::Ordering::Relaxed;

/// How often a busy node takes a new mark.
const MARK_EVERY_MS: u64 = 1000;

/// For how long tombstones stay after all sites have them. So a replica or an append-only file that lags is not behind.
const HOLD_MS: u64 = 3000;

/// For how long the released tombstone of a tag, or one with a stamp in the future, stays, at least.
const LINGER_MS: u64 = 60_000;

/// The state of a link on which both nodes have all of each other's keys.
#[derive(Clone, Copy)]
pub struct Exchange {
    pub ours: Checkpoint,
    pub theirs: Progress,
    /// That of the receiver's site in stamps.
    pub number: u8,
}

/// A mark, and the Unix time at which it was noted.
#[derive(Clone, Copy, Default)]
struct TimedMark {
    mark: Stamp,
    at_ms: u64,
}

#[derive(Default)]
pub struct Settlement {
    started_ms: Option<u64>,
    last_ms: u64,
    epoch: u64,
    /// A sum that grows with each change, and when it last did.
    activity: (u64, u64),
    last_mark: TimedMark,
    /// The own mark whose release tells which time is settled.
    probe: Option<TimedMark>,
    /// The next release, and an earlier one.
    held: Option<TimedMark>,
    lingering: TimedMark,
}

impl Settlement {
    /// `is_complete` says whether the exchanges cover all slots in all sites. Returns whether tombstones were released.
    pub fn step(&mut self, site: &Site, keys: &impl Keyspace, exchanges: &[Exchange], is_complete: bool) -> bool {
        let horizons = &site.horizons;
        let now_ms = keys.now_ms();
        let tenures = site.tenures();
        self.started_ms.get_or_insert(now_ms);
        if std::mem::replace(&mut self.last_ms, now_ms) > now_ms
            || std::mem::replace(&mut self.epoch, tenures.epoch) != tenures.epoch
        {
            horizons.delivered_ms.fetch_min(now_ms.saturating_sub(MARK_EVERY_MS), Relaxed);
            horizons.settled_ms.store(0, Relaxed);
            self.probe = None;
            self.held = None;
            return false;
        }
        if exchanges.is_empty() && !is_complete {
            return false;
        }
        let is_pressed = site.tombstones.bytes.load(Relaxed) > site.budget() / 8
            || site.groups.lock().exceed(site.budget() / 64)
            || site.has_forgotten();
        site.publish_mark(keys, exchanges.iter().map(|it| it.theirs.mark).max().unwrap_or_default());
        if self.is_busy(site, now_ms)
            && (is_pressed && is_complete || now_ms.abs_diff(self.last_mark.at_ms) >= MARK_EVERY_MS)
        {
            self.last_mark = TimedMark { mark: site.clock.next_in_sequence(now_ms, site.number), at_ms: now_ms };
            self.probe.get_or_insert(self.last_mark);
            site.publish_mark(keys, self.last_mark.mark);
        }
        if !is_complete {
            return false;
        }
        horizons.delivered_ms.store(exchanges.iter().map(|it| it.ours.unix_ms).fold(now_ms, u64::min), Relaxed);
        let applied = exchanges.iter().map(|it| it.theirs.mark).fold(horizons.mark.get(), Stamp::min);
        if applied > horizons.applied.get() {
            site.publish(
                keys,
                &Metadata::Horizon { horizon: Horizon::Applied, slots: tenures.ranges(), stamp: applied },
            );
            horizons.applied.raise(applied);
        }
        let marks = exchanges.iter().flat_map(|it| [it.theirs.applied, it.ours.progress.mark]);
        let settled = marks.chain(site.unswept_since()).fold(applied, Stamp::min);
        let floor = site.tombstones.released.get().max(horizons.last_gap.get());
        self.held = self.held.filter(|held| held.mark > floor);
        if settled <= floor {
            return false;
        }
        let held = *self.held.get_or_insert(TimedMark { mark: settled, at_ms: now_ms });
        if !is_pressed && now_ms < held.at_ms + HOLD_MS {
            return false;
        }
        self.release(site, keys, held.mark.min(settled), exchanges);
        true
    }

    /// Whether anything waits for a new mark. An idle node takes none, and writes nothing to its files.
    fn is_busy(&mut self, site: &Site, now_ms: u64) -> bool {
        let changes = site.counters.iter().map(|it| it.received.load(Relaxed)).chain(site.queue_ends()).sum();
        if self.activity.0 != changes || self.activity.1 > now_ms {
            self.activity = (changes, now_ms);
        }
        site.horizons.settled_ms.load(Relaxed) <= self.activity.1
            || site.tombstones.released.get() <= site.horizons.last_gap.get()
            || !site.tombstones.is_empty()
            || !site.groups.lock().is_empty()
    }

    fn release(&mut self, site: &Site, keys: &impl Keyspace, before: Stamp, exchanges: &[Exchange]) {
        let horizons = &site.horizons;
        let now_ms = keys.now_ms();
        let start = Stamp::NONE.next(self.started_ms.unwrap_or(0).min(now_ms), Stamp::NO_SITE);
        if horizons.era_of(None) == Stamp::NONE {
            site.publish(keys, &Metadata::Era { db: None, stamp: start });
        }
        let members = exchanges.iter().fold(1 << site.number, |all, it| all | 1 << (it.number % 32));
        site.publish(keys, &Metadata::Members { members });
        site.publish(
            keys,
            &Metadata::Horizon { horizon: Horizon::Settled, slots: site.tenures().ranges(), stamp: before },
        );
        let mut release = Release { before, long_before: Stamp::NONE, now_ms };
        if now_ms.abs_diff(self.lingering.at_ms) > LINGER_MS {
            release.long_before =
                std::mem::replace(&mut self.lingering, TimedMark { mark: before, at_ms: now_ms }).mark;
        }
        site.publish(keys, &Metadata::Release { release });
        if let Some(probe) = self.probe.take_if(|probe| probe.mark <= before) {
            horizons.settled_ms.store(probe.at_ms.saturating_sub(site.clock.difference_max_ms.load(Relaxed)), Relaxed);
        }
    }
}
