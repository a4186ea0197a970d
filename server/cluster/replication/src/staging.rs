//! Lets many threads add to the stream at once, without its lock.
//!
//! While the staging area is open, a writer reserves its offset with one atomic addition, and copies its command into a
//! **lane** of its own. Whoever takes the stream's lock first closes the area, and moves the commands to their offsets.
//! So the holder of the lock always sees the whole stream, and sends no part of an unfinished write.
//!
//! A writer holds its lane from the check that the area is open until its copy is complete. Closing visits every lane,
//! and thereby waits for the writers that have passed the check.

use larder_base::cache_line::OwnLine;
use parking_lot::Mutex;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU64, AtomicUsize};

/// Further threads share lanes.
const LANES: usize = 128;

/// The most bytes in a lane. A writer whose command does not fit takes the lock, which empties all lanes.
const LANE_BYTES: usize = 16 * 1024;

/// The writes in a lane, on average, from which staging is cheaper than the lock.
const PAYING_WRITES_MIN: usize = 4;

/// The value of `open_db` while the area is closed.
const CLOSED: usize = usize::MAX;

/// The number of threads that have asked for a lane.
static THREADS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static LANE: usize = THREADS.fetch_add(1, SeqCst) % LANES;
}

/// Commands that have their offsets, and are not in the stream's buffer yet. See the module documentation.
pub struct StagingArea {
    /// The database that the stream has selected, or [`CLOSED`].
    open_db: AtomicUsize,
    /// The stream offset of the first staged byte.
    start: AtomicU64,
    reserved_bytes: OwnLine<AtomicUsize>,
    lanes: Box<[OwnLine<Mutex<StagedCommands>>]>,
}

#[derive(Default)]
struct StagedCommands {
    bytes: Vec<u8>,
    /// For each write, its distance from the first staged byte and its length.
    places: Vec<(u32, u32)>,
}

/// The part of the stream that was staged.
pub struct StagedStream {
    pub bytes: Vec<u8>,
    /// Whether several threads have added enough to it to make up for closing the area.
    pub has_paid: bool,
}

impl Default for StagingArea {
    fn default() -> StagingArea {
        StagingArea {
            open_db: AtomicUsize::new(CLOSED),
            start: AtomicU64::new(0),
            reserved_bytes: OwnLine::default(),
            lanes: (0..LANES).map(|_| OwnLine::default()).collect(),
        }
    }
}

impl StagingArea {
    /// Opens the closed area for commands in one database. The caller holds the stream's lock, and changes the stream
    /// only after [`StagingArea::close`]. `end` is the offset after its last byte.
    pub fn open(&self, end: u64, db: usize) {
        self.start.store(end, Relaxed);
        self.reserved_bytes.store(0, Relaxed);
        self.open_db.store(db, SeqCst);
    }

    /// Whether it is open for a database.
    #[inline]
    pub fn accepts(&self, db: usize) -> bool {
        self.open_db.load(SeqCst) == db
    }

    /// Adds commands that stay in one database. Returns the offset after them, or `None` if they need the stream's lock.
    pub fn push(&self, db: usize, bytes: &[u8]) -> Option<u64> {
        let mut lane = self.lanes[LANE.with(|lane| *lane)].lock();
        if !self.accepts(db) || lane.bytes.len() + bytes.len() > LANE_BYTES {
            return None;
        }
        let at = self.reserved_bytes.fetch_add(bytes.len(), Relaxed);
        lane.bytes.extend_from_slice(bytes);
        lane.places.push((at as u32, bytes.len() as u32));
        Some(self.start.load(Relaxed) + (at + bytes.len()) as u64)
    }

    /// Closes the area and returns its contents, unless it is closed already. The caller holds the stream's lock.
    #[inline]
    pub fn close(&self) -> Option<StagedStream> {
        (self.open_db.load(Relaxed) != CLOSED).then(|| self.empty_lanes())
    }

    fn empty_lanes(&self) -> StagedStream {
        self.open_db.store(CLOSED, SeqCst);
        let lanes = &self.lanes[..THREADS.load(SeqCst).min(LANES)];
        // Writers that hold their lanes may still reserve, so the length is only known after this.
        let filled: Vec<_> = lanes.iter().map(|lane| lane.lock()).filter(|lane| !lane.places.is_empty()).collect();
        let writes: usize = filled.iter().map(|lane| lane.places.len()).sum();
        let has_paid = filled.len() > 1 && writes >= PAYING_WRITES_MIN * filled.len();
        let mut staged = StagedStream { bytes: vec![0; self.reserved_bytes.load(Relaxed)], has_paid };
        for mut lane in filled {
            let mut rest = &lane.bytes[..];
            for &(at, len) in &lane.places {
                let (command, after) = rest.split_at(len as usize);
                staged.bytes[at as usize..][..command.len()].copy_from_slice(command);
                rest = after;
            }
            lane.bytes.clear();
            lane.places.clear();
        }
        staged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_open_area_takes_commands_of_its_database() {
        let area = StagingArea::default();
        assert_eq!(area.push(0, b"early"), None);
        assert!(area.close().is_none());
        area.open(100, 3);
        assert_eq!(area.push(0, b"elsewhere"), None);
        assert_eq!(area.push(3, b"one"), Some(103));
        assert_eq!(area.push(3, &[0; LANE_BYTES]), None);
        assert_eq!(area.push(3, b"two"), Some(106));
        let staged = area.close().unwrap();
        assert_eq!((&staged.bytes[..], staged.has_paid), (&b"onetwo"[..], false));
        assert_eq!(area.push(3, b"late"), None);
    }

    #[test]
    fn every_command_ends_at_the_offset_that_its_writer_got() {
        let (area, stream) = (StagingArea::default(), Mutex::new(Vec::new()));
        let write = |thread: usize, number: usize| {
            let command = format!("<{thread} {number} {}>", "x".repeat(number % 300)).into_bytes();
            // Now and then a writer stands for a reader of the stream.
            let staged = if number.is_multiple_of(97) { None } else { area.push(0, &command) };
            let end = staged.unwrap_or_else(|| {
                let mut stream = stream.lock();
                stream.extend(area.close().into_iter().flat_map(|staged| staged.bytes));
                stream.extend_from_slice(&command);
                area.open(stream.len() as u64, 0);
                stream.len() as u64
            });
            (end as usize, command, staged.is_some())
        };
        let written: Vec<_> = std::thread::scope(|threads| {
            let spawn = |thread| threads.spawn(move || Vec::from_iter((0..20_000).map(|number| write(thread, number))));
            let writers: Vec<_> = (0..4).map(spawn).collect();
            writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
        });
        let mut stream = stream.into_inner();
        stream.extend(area.close().unwrap().bytes);
        assert_eq!(stream.len(), written.iter().map(|(_, command, _)| command.len()).sum());
        assert!(written.iter().all(|(end, command, _)| stream[..*end].ends_with(command)));
        assert!(written.iter().filter(|(.., is_staged)| *is_staged).count() > 10_000);
    }
}
