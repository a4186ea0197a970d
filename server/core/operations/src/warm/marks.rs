//! Ties the lanes of the store's [change marks](larder_store::change_marks) to the files that a start loads.
//!
//! The list of hot keys and the snapshot have two lanes each: one for the file on disk, and one for the file that is being
//! written. A lane names its file by a fingerprint, which it gets just before the rename. So at any moment of a crash, the
//! file on disk has a lane with all changes that it lacks.
//!
//! While a node runs, the marks are in shared memory (`segments`), and a file in its folder vouches for that memory
//! (`record`). A clean stop moves them into the file. A start trusts marks only if nothing shows that a node has run
//! without them. Lost marks prove nothing, so no cached key of their files is loaded. Kept keys need no proof.
//!
//! A file that an operator has put in place has no marks either, but is wanted whole. To tell the two cases apart, each
//! file ends with the identity of its inode, which a copy does not share.

mod record;
mod segments;

use larder_base::files::{self, FileIoError, FileLock};
use larder_base::hash::random_seeds;
use larder_config::Config;
use larder_engine::Engine;
use larder_engine::saving::file;
use larder_engine::saving::file_locks::{fingerprint, lock_path};
use larder_engine::warm::{FILE, MARKS_FILE};
use larder_persist::rdb::RdbValue;
use larder_persist::rdb::file::RdbEntry;
use larder_persist::rdb::file_write::{self, EntryMetadata};
use larder_store::change_marks::{ChangeMarks, HEADER_BYTES, IMAGE_BYTES, MarkLane, MarksHeader, MarksMemory};
use larder_store::{KeyFacts, Retention, ValueFacts};
use record::MarksRecord;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The last field of a file that has lanes.
const AUX_FILE_ID: &str = "larder-file-id";

/// The bytes after the last field of a file: the end marker and the checksum.
const END_BYTES: usize = 9;

/// Its hash shows whether the marks were made with the hasher of this process.
const PROBE: &[u8] =
    b"a key that is longer than any that the hasher has a shortcut for, so that all its seeds take part";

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
    /// The file was there before the marks. The lane has the changes since the node first saw it.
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

/// Whether an entry of a file is the present state of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryAge {
    Current,
    /// It was changed, deleted or invalidated afterwards.
    Outdated,
    /// It may have been, as the marks were lost.
    Unproven,
}

impl FileChanges {
    pub fn age_of(&self, db: usize, entry: &RdbEntry, metadata: &EntryMetadata) -> EntryAge {
        let is_string = matches!(entry.value, RdbValue::String(_));
        // Trust is checked first, because a preload marks every key that it skips for lack of proof, changed or not.
        if self.trust == MarkTrust::Doubtful {
            EntryAge::Unproven
        } else if self.lane.has_database(db)
            || self.lane.has_key(db, &entry.key)
            || self.lane.has_group_of(db, &entry.key, &metadata.labels.tags, is_string)
        {
            EntryAge::Outdated
        } else {
            EntryAge::Current
        }
    }
}

/// Whether the key of an entry is cached or kept.
pub fn retention_of(engine: &Engine, entry: &RdbEntry) -> Retention {
    let value = match &entry.value {
        RdbValue::String(text) => ValueFacts::String(text),
        RdbValue::Object(object) => ValueFacts::Collection(object),
    };
    engine.store.retention(KeyFacts { key: &entry.key, has_ttl: entry.expiry_ms.is_some(), value })
}

/// The seeds for the store's hasher: those of the marks in the folder, which go by the hashes of keys, or new ones.
pub fn hash_seeds(config: &Config, folder: &Path) -> [u64; 2] {
    if config.warm
        && let Ok(Some(record)) = MarksRecord::read(&folder.join(MARKS_FILE))
    {
        return record.header().hash_seeds.each_ref().map(|seed| seed.load(Relaxed));
    }
    random_seeds()
}

/// What earlier runs have left of the marks of a folder.
struct EarlierMarks {
    record: io::Result<Option<MarksRecord>>,
    segments: Vec<MarksMemory>,
}

impl EarlierMarks {
    fn intact_record(&self) -> Option<&MarksRecord> {
        self.record.as_ref().ok()?.as_ref()
    }

    /// Takes the marks that have all changes since `paths` were written, if there are any.
    fn take_complete(&mut self, paths: [&Path; 2]) -> Option<MarksMemory> {
        let id = self.intact_record()?.id;
        if let Some(at) = self.segments.iter().position(|memory| memory.owner().record_id.load(Relaxed) == id) {
            return Some(self.segments.swap_remove(at));
        }
        let record = self.intact_record()?;
        // A copy counts only in a copy of the whole folder. Beside an original it may be from before the last run.
        let is_superseded = |path: &Path| self.has_segment_for(path) || !record.is_original && is_original(path);
        if !record.is_complete || paths.into_iter().any(is_superseded) {
            return None;
        }
        let memory = new_memory();
        memory.fill(&record.image);
        Some(memory)
    }

    /// Whether a node may have marked changes to a file. If not, the file comes from elsewhere.
    fn may_cover(&self, path: &Path) -> bool {
        let is_recorded = match &self.record {
            Ok(None) => false,
            Ok(Some(record)) => !record.is_original || has_lane_for(record.header(), path),
            Err(_) => true,
        };
        is_recorded || self.has_segment_for(path) || is_original(path)
    }

    fn has_segment_for(&self, path: &Path) -> bool {
        self.segments.iter().any(|memory| has_lane_for(memory.header(), path))
    }
}

fn has_lane_for(header: &MarksHeader, path: &Path) -> bool {
    fingerprint(path).is_ok_and(|file| header.lanes.iter().any(|lane| lane.file.load(Relaxed) == file))
}

/// The field with which [`replace_file`] ends the file at `path`.
fn file_id_field(path: &Path) -> io::Result<Vec<u8>> {
    let mut field = Vec::new();
    file_write::push_aux(&mut field, AUX_FILE_ID, format!("{:#018x}", files::instance_id(&fs::metadata(path)?)));
    Ok(field)
}

/// Whether a node with marks has written this very file.
fn is_original(path: &Path) -> bool {
    let ends_with_own_id = || -> io::Result<bool> {
        let field = file_id_field(path)?;
        let mut file = File::open(path)?;
        file.seek(SeekFrom::End(-((field.len() + END_BYTES) as i64)))?;
        let mut found = vec![0; field.len()];
        file.read_exact(&mut found)?;
        Ok(found == field)
    };
    // A pipe can be read only once.
    path.is_file() && ends_with_own_id().unwrap_or(false)
}

fn new_memory() -> MarksMemory {
    MarksMemory::shared().unwrap_or_else(|error| {
        tracing::warn!(
            "there is no System V shared memory for the change marks: {error}. After a crash, the node starts without \
             its cached keys"
        );
        MarksMemory::private()
    })
}

/// Opens the marks of a folder, and gives each of its files a lane. The node has locked the files, and serves no client yet.
pub fn open(engine: &Engine, folder: &Path) {
    let path = folder.join(MARKS_FILE);
    let list = folder.join(FILE);
    let snapshot = folder.join(engine.settings.dbfilename());
    let mut earlier = EarlierMarks { record: MarksRecord::read(&path), segments: segments::claim(folder) };
    if let Err(error) = &earlier.record {
        tracing::warn!("{} is damaged: {error}", path.display());
    }
    let complete = earlier.take_complete([list.as_path(), snapshot.as_path()]);
    let are_lost = complete.is_none();
    let marks = Arc::new(ChangeMarks::new(complete.unwrap_or_else(new_memory), engine.store.hasher()));
    segments::set_owner(marks.memory(), folder);
    engine.store.set_marks(marks.clone());
    let header = marks.header();
    let probe = engine.store.place(PROBE).hash;
    for (kind, file) in [(MarkedFile::List, &list), (MarkedFile::Snapshot, &snapshot)] {
        let lanes = lanes(&marks, kind);
        match keep_lane_of(&lanes, file) {
            // The marks of another hasher only tell that something has changed.
            Some(at) if header.hash_probe.load(Relaxed) != probe && !lanes[at].is_empty() => {
                lanes[at].header().trust.store(MarkTrust::Doubtful as u64, Relaxed);
            }
            Some(_) => {}
            None if are_lost && earlier.may_cover(file) => adopt(engine, kind, file, MarkTrust::Doubtful),
            None => adopt(engine, kind, file, MarkTrust::Adopted),
        }
    }
    for (saved, seed) in header.hash_seeds.iter().zip(engine.warm.hash_seeds.get().into_iter().flatten()) {
        saved.store(*seed, Relaxed);
    }
    header.hash_probe.store(probe, Relaxed);
    if engine.replication.upstream().is_some() || are_lost && !matches!(earlier.record, Ok(None)) {
        header.is_of_replica.store(1, Relaxed);
    }
    // The old file must not outlast a reboot, as it lacks the changes from now on. Removing it makes room on a full disk.
    let write = || record::write(&path, marks.memory(), HEADER_BYTES);
    let record_id = write().or_else(|error| record::remove(&path).map_err(|_| error).and_then(|()| write()));
    let record_id = record_id.unwrap_or_else(|error| {
        tracing::warn!("{} cannot be written: {error}", path.display());
        earlier.intact_record().map_or(0, |record| record.id)
    });
    marks.memory().owner().record_id.store(record_id, Relaxed);
    for memory in &earlier.segments {
        memory.remove();
    }
}

/// Removes the marks of a folder in which a node runs without them, unless another node uses them.
pub fn remove(folder: &Path) {
    let path = folder.join(MARKS_FILE);
    if path.exists()
        && let Ok(_lock) = FileLock::acquire(&lock_path(&folder.join(FILE)))
    {
        for memory in segments::claim(folder) {
            memory.remove();
        }
        if let Err(error) = record::remove(&path) {
            tracing::warn!("{} cannot be removed: {error}. Remove it before you turn warm on again", path.display());
        }
    }
}

/// Moves the marks to their file after the last change, so that they outlast a reboot.
pub fn close(engine: &Engine, folder: &Path) {
    let Some(marks) = engine.store.marks() else { return };
    match record::write(&folder.join(MARKS_FILE), marks.memory(), IMAGE_BYTES) {
        Ok(_) => marks.memory().remove(),
        Err(error) => {
            tracing::warn!("{MARKS_FILE} cannot be written: {error}. The marks stay in shared memory, until a reboot");
        }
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

/// Whether the node may have been a replica when it last ran. Its marks then lack what only the primary had.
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
    let write_with_id = |sink: &mut dyn FnMut(&[u8]) -> io::Result<()>| -> io::Result<T> {
        let written = write(&mut *sink)?;
        sink(&file_id_field(temporary)?)?;
        Ok(written)
    };
    let replaced = file::replace(path, temporary, sums, write_with_id, || {
        ready()?;
        assign(next, fingerprint(temporary)?, MarkTrust::Exact);
        Ok(())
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
