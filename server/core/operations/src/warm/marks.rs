//! Ties the lanes of the store's [change marks](larder_store::change_marks) to the files that a start loads.
//!
//! The list of hot keys and the snapshot have two lanes each: one for the file on disk, and one for the file that is being
//! written. A lane names its file by a fingerprint, which it gets just before the rename. So at any moment of a crash, the
//! file on disk has a lane with all changes that it lacks.
//!
//! The marks outlive the process, but reach the disk only at a clean stop. The header therefore names the boot of the
//! machine in which they are open. After a crash of the machine they may lack changes, and only a TTL bounds a value's age.

use larder_base::digest;
use larder_base::files::{self, FileIoError, FileLock};
use larder_base::hash::random_seeds;
use larder_config::Config;
use larder_engine::Engine;
use larder_engine::saving::file;
use larder_engine::saving::file_locks::{fingerprint, lock_path};
use larder_engine::warm::{FILE, MARKS_FILE};
use larder_observe::process;
use larder_persist::rdb::RdbValue;
use larder_persist::rdb::file::RdbEntry;
use larder_persist::rdb::file_write::EntryMetadata;
use larder_store::change_marks::{ChangeMarks, MarkLane};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The first bytes of the file. On a machine with another byte order they differ, and the marks start anew.
const FORMAT: u64 = u64::from_le_bytes(*b"LRDMARK1");

/// Its hash shows whether the marks were made with the hasher of this process.
const PROBE: &[u8] =
    b"a key that is longer than any that the hasher has a shortcut for, so that all its seeds take part";

/// Special values of `open_in_boot`.
const CLOSED: u64 = 0;
const UNKNOWN_BOOT: u64 = u64::MAX;

/// The fingerprint of a lane that belongs to no file.
const NO_FILE: u64 = 0;

/// A file that has lanes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkedFile {
    List,
    Snapshot,
}

/// How much a lane knows about the changes since its file was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkTrust {
    /// It has all of them.
    Exact = 1,
    /// The file was there before the marks, or these are a copy. The lane has the changes since the node first saw it.
    Adopted = 2,
    /// Some were lost, as with the machine.
    Doubtful = 3,
}

/// The changes that a file lacks.
#[derive(Clone)]
pub struct FileChanges {
    pub lane: MarkLane,
    pub trust: MarkTrust,
}

/// Whether an entry of a file may be loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryAge {
    Current,
    /// It was changed, deleted or invalidated afterwards.
    Outdated,
    /// It may have been, and it has no TTL that would end a wrong value.
    Unbounded,
}

impl FileChanges {
    pub fn age_of(&self, db: usize, entry: &RdbEntry, metadata: &EntryMetadata) -> EntryAge {
        let is_string = matches!(entry.value, RdbValue::String(_));
        if self.lane.has_database(db)
            || self.lane.has_key(db, &entry.key)
            || self.lane.has_group_of(db, &entry.key, &metadata.labels.tags, is_string)
        {
            EntryAge::Outdated
        } else if self.trust == MarkTrust::Doubtful && entry.expiry_ms.is_none() {
            EntryAge::Unbounded
        } else {
            EntryAge::Current
        }
    }
}

/// The seeds for the store's hasher: those of the marks in the folder, which go by the hashes of keys, or new ones.
pub fn hash_seeds(config: &Config, folder: &Path) -> [u64; 2] {
    let mut words = [[0; 8]; 3];
    let read = File::open(folder.join(MARKS_FILE)).and_then(|mut file| file.read_exact(words.as_flattened_mut()));
    let [format, first, second] = words.map(u64::from_ne_bytes);
    if config.warm && read.is_ok() && format == FORMAT { [first, second] } else { random_seeds() }
}

/// Opens the marks in a folder, and gives each of its files a lane. The node has locked the files, and serves no client yet.
pub fn open(engine: &Engine, folder: &Path) {
    let path = folder.join(MARKS_FILE);
    let has_existed = fs::metadata(&path).is_ok_and(|file| file.len() > 0);
    let marks = map(engine, &path).or_else(|error| {
        tracing::warn!(
            "{} cannot be written: {error}. The next start cannot tell which keys have changed, and loads only hot keys \
             with a TTL",
            path.display()
        );
        // Marks that lack this node's changes must not be trusted later.
        let _ = fs::remove_file(&path);
        ChangeMarks::in_memory(engine.store.hasher())
    });
    let Ok(marks) = marks.map(Arc::new) else { return };
    let header = marks.header();
    let probe = engine.store.place(PROBE).hash;
    let is_own = header.format.load(Relaxed) == FORMAT && header.hash_probe.load(Relaxed) == probe;
    let boot = process::boot_id().map(|id| digest::of(id.as_bytes()));
    let opened_in = header.open_in_boot.load(Relaxed);
    // Marks of another hasher are not missed after a clean stop.
    let are_lost = has_existed && !is_own && (header.format.load(Relaxed) != FORMAT || opened_in != CLOSED);
    if are_lost {
        tracing::warn!("{} is damaged, or was written by another version", path.display());
    }
    let file_id = fs::metadata(&path).map_or(0, |data| files::instance_id(&data));
    let is_copy = header.file_id.swap(file_id, Relaxed) != file_id;
    for lane in &header.lanes {
        if !is_own {
            lane.file.store(NO_FILE, Relaxed);
        } else if opened_in != CLOSED && Some(opened_in) != boot {
            lane.trust.store(MarkTrust::Doubtful as u64, Relaxed);
        } else if opened_in != CLOSED && is_copy && lane.trust.load(Relaxed) == MarkTrust::Exact as u64 {
            // The node that had the original may have continued after the copy was made.
            lane.trust.store(MarkTrust::Adopted as u64, Relaxed);
        }
    }
    for (saved, seed) in header.hash_seeds.iter().zip(engine.warm.hash_seeds.get().into_iter().flatten()) {
        saved.store(*seed, Relaxed);
    }
    if engine.replication.upstream().is_some() {
        header.is_of_replica.store(1, Relaxed);
    }
    header.hash_probe.store(probe, Relaxed);
    header.format.store(FORMAT, Relaxed);
    header.open_in_boot.store(boot.unwrap_or(UNKNOWN_BOOT), Relaxed);
    engine.store.set_marks(marks.clone());
    let snapshot = folder.join(engine.settings.dbfilename());
    for (kind, path) in [(MarkedFile::List, folder.join(FILE)), (MarkedFile::Snapshot, snapshot)] {
        if keep_lane_of(&lanes(&marks, kind), &path).is_none() {
            adopt(engine, kind, &path, if are_lost { MarkTrust::Doubtful } else { MarkTrust::Adopted });
        }
    }
    if let Err(error) = marks.sync_header() {
        tracing::warn!("{} cannot be synced: {error}", path.display());
    }
}

fn map(engine: &Engine, path: &Path) -> io::Result<ChangeMarks> {
    let mut options = OpenOptions::new();
    // It has the seeds, with which a client could construct collisions.
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let file = options.create(true).truncate(false).read(true).write(true).open(path)?;
    ChangeMarks::map(&file, engine.store.hasher())
}

/// Removes the marks from a folder in which a node runs without them, unless another node uses them.
pub fn remove(folder: &Path) {
    let path = folder.join(MARKS_FILE);
    if path.exists()
        && let Ok(_lock) = FileLock::acquire(&lock_path(&folder.join(FILE)))
        && let Err(error) = fs::remove_file(&path)
    {
        tracing::warn!("{} cannot be removed: {error}. Remove it before you turn warm on again", path.display());
    }
}

/// Writes the marks to disk after the last change, so that they stay valid beyond a reboot.
pub fn close(engine: &Engine) {
    let Some(marks) = engine.store.marks() else { return };
    let closed = marks.sync().and_then(|()| {
        marks.header().open_in_boot.store(CLOSED, Relaxed);
        marks.sync_header()
    });
    if let Err(error) = closed {
        tracing::warn!("{MARKS_FILE} cannot be synced: {error}. After a reboot, only keys with a TTL are loaded");
    }
}

/// Forgets the changes so far, and makes a file the one that later changes are marked for.
pub fn adopt(engine: &Engine, kind: MarkedFile, path: &Path, trust: MarkTrust) {
    let Some(marks) = engine.store.marks() else { return };
    let [lane, spare] = lanes(marks, kind);
    spare.header().file.store(NO_FILE, Relaxed);
    lane.header().file.store(NO_FILE, Relaxed);
    if let Ok(file) = fingerprint(path) {
        lane.clear();
        assign(&lane, file, trust);
    }
}

/// The changes since the file on disk was written, if the node keeps marks.
pub fn changes_since(engine: &Engine, kind: MarkedFile) -> Option<FileChanges> {
    let lane = lanes(engine.store.marks()?, kind).into_iter().find(is_assigned)?;
    let is_stored = |trust: &MarkTrust| *trust as u64 == lane.header().trust.load(Relaxed);
    let trust = [MarkTrust::Exact, MarkTrust::Adopted].into_iter().find(is_stored).unwrap_or(MarkTrust::Doubtful);
    Some(FileChanges { lane, trust })
}

/// Whether the node was a replica when it last ran. Its marks then lack what only the primary had.
pub fn are_of_replica(engine: &Engine) -> bool {
    engine.store.marks().is_some_and(|marks| marks.header().is_of_replica.load(Relaxed) != 0)
}

/// Like [`file::replace`], for a file with lanes. `write` must read all its data from the store after it is called.
///
/// # Errors
///
/// See [`file::replace`].
pub(crate) fn replace_file<T>(
    engine: &Engine,
    kind: MarkedFile,
    (path, temporary): (&Path, &Path),
    sums: bool,
    write: impl FnOnce(&mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<T>,
    ready: impl FnOnce() -> io::Result<()>,
) -> Result<(T, u64), FileIoError> {
    let Some(marks) = engine.store.marks() else { return file::replace(path, temporary, sums, write, ready) };
    let mut lanes = lanes(marks, kind);
    if is_assigned(&lanes[0]) {
        lanes.reverse();
    }
    let next = &lanes[0];
    next.clear();
    let replaced = file::replace(path, temporary, sums, write, || {
        ready()?;
        assign(next, fingerprint(temporary)?, MarkTrust::Exact);
        marks.sync_header()
    });
    keep_lane_of(&lanes, path);
    replaced
}

fn lanes(marks: &Arc<ChangeMarks>, kind: MarkedFile) -> [MarkLane; 2] {
    [0, 1].map(|number| marks.lane(2 * kind as usize + number))
}

fn is_assigned(lane: &MarkLane) -> bool {
    lane.header().file.load(Relaxed) != NO_FILE
}

fn assign(lane: &MarkLane, file: u64, trust: MarkTrust) {
    lane.header().trust.store(trust as u64, Relaxed);
    lane.header().file.store(file, Relaxed);
}

/// Frees all lanes but the first that belongs to the file at `path`, and returns the position of that.
fn keep_lane_of(lanes: &[MarkLane; 2], path: &Path) -> Option<usize> {
    let file = fingerprint(path).ok();
    let kept = lanes.iter().position(|lane| Some(lane.header().file.load(Relaxed)) == file);
    for (number, lane) in lanes.iter().enumerate() {
        if Some(number) != kept {
            lane.header().file.store(NO_FILE, Relaxed);
        }
    }
    kept
}
