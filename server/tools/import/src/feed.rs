//! The keys that are still to be copied or compared: single keys that have changed, and slots that need a scan.

use crate::ImportError;
use crate::pair::Pair;
use crate::side::{ScanStep, Slots};
use larder_wire::slot;
use std::collections::{BTreeMap, HashSet};
use std::time::Instant;

/// The keys that one `SCAN` asks for.
pub const SCAN_COUNT: usize = 1000;

#[derive(Default)]
pub struct Feed {
    /// Changed keys, in any database. One leaves only when its work is done, so an error loses none.
    pub keys: Vec<Vec<u8>>,
    /// When the first of them changed.
    pub since: Option<Instant>,
    /// The slots for the next scan.
    unknown: Slots,
    /// For some databases, the slots whose next scan needs only the target's keys.
    unswept: BTreeMap<u64, Slots>,
    scan: Option<Scan>,
}

/// A walk over the keys of some slots: first on the target, to find those that the source lacks, then on the source.
/// A *sweep* has only the first part, in one database.
struct Scan {
    slots: Slots,
    swept_database: Option<u64>,
    /// The current one is the last.
    stages: Vec<ScanStage>,
    passed: u64,
}

struct ScanStage {
    is_target: bool,
    database: u64,
    /// The nodes that are not finished, in the order of their turns, with their cursors.
    cursors: Vec<(String, Vec<u8>)>,
}

/// The reply to one `SCAN`.
pub struct ScanBatch {
    pub is_target: bool,
    pub database: u64,
    pub keys: Vec<Vec<u8>>,
    found: u64,
    cursor: Vec<u8>,
}

impl Feed {
    pub fn add(&mut self, keys: HashSet<Vec<u8>>, since: Option<Instant>) {
        self.since = self.since.filter(|_| !self.keys.is_empty()).or(since);
        self.keys.retain(|key| !keys.contains(key));
        self.keys.extend(keys);
    }

    /// Plans a scan of some slots. A running one ends first, so that repeated doubts do not keep it from any key.
    pub fn rescan(&mut self, slots: &Slots) {
        self.unknown.extend(slots);
    }

    /// Plans a sweep of some slots.
    pub fn sweep(&mut self, database: u64, slots: &Slots) {
        self.unswept.entry(database).or_default().extend(slots);
    }

    pub fn is_scanning(&self) -> bool {
        self.scan.is_some() || !self.unknown.is_empty() || !self.unswept.is_empty()
    }

    /// Whether a scan of all slots has yet to begin.
    pub fn has_planned_all(&self) -> bool {
        self.unknown.len() == usize::from(slot::SLOTS)
    }

    /// Whether a scan may still bring a key of the source.
    pub fn will_scan(&self, key: &[u8]) -> bool {
        let slot = slot::of(key).number();
        let is_running = |scan: &Scan| scan.swept_database.is_none() && scan.slots.contains(&slot);
        self.unknown.contains(&slot) || self.scan.as_ref().is_some_and(is_running)
    }

    /// Whether a sweep of a database is planned or running.
    pub fn will_sweep(&self, database: u64) -> bool {
        self.unswept.contains_key(&database)
            || self.scan.as_ref().is_some_and(|scan| scan.swept_database == Some(database))
    }

    /// The keys of the source that the running scan has passed.
    pub fn passed(&self) -> Option<u64> {
        self.scan.as_ref().filter(|scan| scan.swept_database.is_none()).map(|scan| scan.passed)
    }

    /// The next keys of the scans, or `None` at their end. They come again until [`Feed::finish_batch`].
    pub fn next_batch(&mut self, pair: &mut Pair<'_>) -> Result<Option<ScanBatch>, ImportError> {
        loop {
            self.scan = self.scan.take().or_else(|| self.next_scan(pair));
            let Some(scan) = &mut self.scan else { return Ok(None) };
            let Some(ScanStage { is_target, database, cursors }) = scan.stages.last_mut() else {
                self.scan = None;
                continue;
            };
            let side = if *is_target { &mut pair.target } else { &mut pair.source };
            // The slots of a former primary have a new owner, and get another scan.
            cursors.retain(|(address, _)| side.primaries.contains_key(address));
            let Some((address, cursor)) = cursors.first() else {
                scan.stages.pop();
                continue;
            };
            let ScanStep { cursor, mut keys } = side.scan(address, *database, cursor, SCAN_COUNT)?;
            let found = keys.len() as u64;
            keys.retain(|key| scan.slots.contains(&slot::of(key).number()));
            if *is_target {
                keys.retain(|key| pair.ownership.concerns(*database, key));
            }
            return Ok(Some(ScanBatch { is_target: *is_target, database: *database, keys, found, cursor }));
        }
    }

    fn next_scan(&mut self, pair: &Pair<'_>) -> Option<Scan> {
        if self.unknown.is_empty() {
            let (database, slots) = self.unswept.pop_first()?;
            let stages = vec![ScanStage::new(pair, true, database)];
            return Some(Scan { slots, swept_database: Some(database), stages, passed: 0 });
        }
        let mut stages = Vec::new();
        for (is_target, side) in [(false, &pair.source), (true, &pair.target)] {
            stages.extend(side.databases.iter().rev().map(|&database| ScanStage::new(pair, is_target, database)));
        }
        Some(Scan { slots: std::mem::take(&mut self.unknown), swept_database: None, stages, passed: 0 })
    }

    pub fn finish_batch(&mut self, batch: ScanBatch) {
        let Some(scan) = &mut self.scan else { return };
        let Some(stage) = scan.stages.last_mut() else { return };
        scan.passed += if batch.is_target { 0 } else { batch.found };
        let (address, _) = stage.cursors.remove(0);
        if batch.cursor != b"0" {
            stage.cursors.push((address, batch.cursor));
        }
    }
}

impl ScanStage {
    /// All primaries are scanned, since the keys of a moving slot are on two of them.
    fn new(pair: &Pair<'_>, is_target: bool, database: u64) -> ScanStage {
        let side = if is_target { &pair.target } else { &pair.source };
        let cursors = side.primaries.keys().map(|address| (address.clone(), b"0".to_vec())).collect();
        ScanStage { is_target, database, cursors }
    }
}
