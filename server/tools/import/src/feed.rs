//! The keys that are still to be copied or compared: single keys that have changed, and slots that need a scan.

use crate::ImportError;
use crate::pair::Pair;
use crate::side::Slots;
use larder_wire::resp::Reply;
use larder_wire::slot;
use std::collections::HashSet;
use std::time::Instant;

/// The keys that one `SCAN` asks for.
const SCAN_COUNT: &str = "1000";

#[derive(Default)]
pub struct Feed {
    /// Changed keys, in any database. One leaves only when its work is done, so an error loses none.
    pub keys: Vec<Vec<u8>>,
    /// When the first of them changed.
    pub since: Option<Instant>,
    /// The slots for the next scan.
    unknown: Slots,
    scan: Option<Scan>,
}

/// A walk over the keys of some slots: first on the target, to find those that the source lacks, then on the source.
struct Scan {
    slots: Slots,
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
    pub fn add(&mut self, (keys, since): (HashSet<Vec<u8>>, Option<Instant>)) {
        self.since = self.since.filter(|_| !self.keys.is_empty()).or(since);
        self.keys.retain(|key| !keys.contains(key));
        self.keys.extend(keys);
    }

    /// Plans a scan of some slots. A running one leaves them out from now on.
    pub fn rescan(&mut self, slots: &Slots) {
        self.unknown.extend(slots);
        if let Some(scan) = &mut self.scan {
            slots.iter().for_each(|slot| _ = scan.slots.remove(slot));
        }
        self.scan.take_if(|scan| scan.slots.is_empty());
    }

    pub fn is_scanning(&self) -> bool {
        self.scan.is_some() || !self.unknown.is_empty()
    }

    /// Whether a scan may still bring a key.
    pub fn will_scan(&self, key: &[u8]) -> bool {
        let slot = slot::of(key).number();
        self.unknown.contains(&slot) || self.scan.as_ref().is_some_and(|scan| scan.slots.contains(&slot))
    }

    /// The keys of the source that the running scan has passed.
    pub fn passed(&self) -> Option<u64> {
        self.scan.as_ref().map(|scan| scan.passed)
    }

    /// The next keys of the scan, or `None` at its end. They come again until [`Feed::finish_batch`].
    pub fn next_batch(&mut self, pair: &mut Pair<'_>) -> Result<Option<ScanBatch>, ImportError> {
        if self.scan.is_none() && !self.unknown.is_empty() {
            self.scan = Some(Scan::new(std::mem::take(&mut self.unknown), pair));
        }
        let Some(scan) = &mut self.scan else { return Ok(None) };
        while let Some(ScanStage { is_target, database, cursors }) = scan.stages.last_mut() {
            let side = if *is_target { &mut pair.target } else { &mut pair.source };
            // The slots of a former primary have a new owner, and get another scan.
            cursors.retain(|(address, _)| side.primaries.contains_key(address));
            let Some((address, cursor)) = cursors.first() else {
                scan.stages.pop();
                continue;
            };
            let started = Instant::now();
            let (reply, network) = side.with_link(address, |link| {
                crate::link::select(link, *database)?;
                Ok((link.call(&[b"SCAN", &cursor[..], b"COUNT", SCAN_COUNT.as_bytes()])?, link.round_trip))
            })?;
            side.busy += started.elapsed().saturating_sub(network);
            let Some([Reply::Bulk(cursor), Reply::Array(found)]) = reply.as_slice() else {
                return Err(ImportError::UnexpectedReply { address: address.clone(), request: "SCAN" });
            };
            let keys =
                found.iter().filter_map(Reply::as_bytes).filter(|key| scan.slots.contains(&slot::of(key).number()));
            let (keys, cursor) = (keys.map(<[u8]>::to_vec).collect(), cursor.to_vec());
            return Ok(Some(ScanBatch {
                is_target: *is_target,
                database: *database,
                keys,
                found: found.len() as u64,
                cursor,
            }));
        }
        self.scan = None;
        Ok(None)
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

impl Scan {
    /// All primaries are scanned, since the keys of a moving slot are on two of them.
    fn new(slots: Slots, pair: &Pair<'_>) -> Scan {
        let mut stages = Vec::new();
        for (is_target, side) in [(false, &pair.source), (true, &pair.target)] {
            for &database in side.databases.iter().rev() {
                let cursors = side.primaries.keys().map(|address| (address.clone(), b"0".to_vec())).collect();
                stages.push(ScanStage { is_target, database, cursors });
            }
        }
        Scan { slots, stages, passed: 0 }
    }
}
