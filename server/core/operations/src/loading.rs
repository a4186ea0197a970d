//! Loading a snapshot from disk, while clients get the error `LOADING`.

mod batch;

use crate::rules::SnapshotRules;
use crate::warm::marks::{self, EntryAge, FileChanges};
use crate::writes;
use batch::{EntryBatch, Inserters};
use larder_base::files;
use larder_engine::Engine;
use larder_engine::databases::{self, MissingDatabase};
use larder_engine::replication::StreamPosition;
use larder_engine::session::WriteCause;
use larder_persist::rdb::file::{FileError, FileReader, RdbEntry, RdbEvent, SkippedItem};
use larder_persist::rdb::file_write::{AUX_HIDDEN_GUARDS, EntryMetadata};
use larder_persist::rdb::{INCOMPLETE_FILTER, LoadFindings, RdbValue, decompressed, is_version_known};
use larder_store::pieces::PIECES_MAX;
use larder_store::{Key, LockedKeys, NewValue, Retention};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Bytes to read at a time.
const READ_BYTES: usize = 1 << 20;

/// How often to log the progress.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// The result of loading a file.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LoadSummary {
    /// Whether expired keys were kept.
    pub keeps_expired: bool,
    /// The snapshot's position in the replication stream, if it contains one.
    pub place: Option<StreamPosition>,
    /// Its statement of the shard that the keys belong to; may be empty.
    pub provenance: Vec<u8>,
    /// When the snapshot was started, in seconds since 1970, if it says so.
    pub made_s: Option<u64>,
    pub keys: u64,
    /// Keys that had already expired.
    pub expired: u64,
    /// Keys that were left out, as they are empty collections or of a type that Larder does not have.
    pub skipped: u64,
    /// Those of a type that Larder does not have.
    pub unsupported: u64,
    pub left_out: LeftOutKeys,
    pub seconds: f64,
}

/// The keys of a snapshot that were not loaded as they are, because of the changes that it lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeftOutKeys {
    /// Cached keys; see [`EntryAge`].
    pub outdated: u64,
    pub unproven: u64,
    /// Filters of guards that may lack keys. They are loaded, and let all keys pass.
    pub filters: u64,
}

/// Why a file was not loaded.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotLoadError {
    #[error("{0}")]
    Unreadable(io::Error),
    #[error("{0}")]
    Corrupt(FileError),
    /// The key before this offset occurs twice.
    #[error("before byte {offset}: the key \"{}\" occurs a second time", key.escape_ascii())]
    DuplicateKey { offset: u64, key: Vec<u8> },
    /// The file is intact, but uses databases that the node does not have. This is the highest.
    #[error("it uses {0}")]
    NoDatabase(MissingDatabase),
}

impl SnapshotLoadError {
    /// Whether the file may be intact, but has something that this version does not know.
    pub fn is_unknown(&self) -> bool {
        matches!(self, SnapshotLoadError::Corrupt(error) if error.problem.is_unknown())
    }

    /// What an operator can do: sentences, or nothing.
    pub fn advice(&self) -> &'static str {
        match self {
            SnapshotLoadError::Corrupt(error) => error.problem.advice(),
            SnapshotLoadError::Unreadable(_)
            | SnapshotLoadError::DuplicateKey { .. }
            | SnapshotLoadError::NoDatabase(_) => "",
        }
    }
}

/// Loads a file, and calls `report_progress` periodically with the progress from 0 to 1 and the number of keys.
///
/// # Errors
///
/// [`SnapshotLoadError`]. Keys before the error stay in the store, and the second value counts them.
pub fn load(
    engine: &Engine,
    path: &Path,
    keeps_expired: bool,
    report_progress: &mut dyn FnMut(f64, u64),
) -> (Result<(), SnapshotLoadError>, LoadSummary) {
    load_unchanged(engine, path, keeps_expired, None, report_progress)
}

/// Like [`load`], without the cached keys that may have changed since the file was written.
///
/// # Errors
///
/// See [`load`].
pub fn load_unchanged(
    engine: &Engine,
    path: &Path,
    keeps_expired: bool,
    changes: Option<FileChanges>,
    report_progress: &mut dyn FnMut(f64, u64),
) -> (Result<(), SnapshotLoadError>, LoadSummary) {
    let started = Instant::now();
    let mut loaded = LoadSummary { keeps_expired, ..LoadSummary::default() };
    let result = load_into(engine, path, changes, &mut loaded, report_progress);
    loaded.seconds = started.elapsed().as_secs_f64();
    engine.loading.set_counts(loaded.keys, loaded.expired);
    engine.saves.loaded(engine.change_count());
    let selectable = databases::selectable(&engine.settings);
    if let Some(db) = engine.store.totals().filled_databases().pop().filter(|db| *db >= selectable) {
        tracing::warn!("database {db} has keys, but clients can select it only with --databases {} or more", db + 1);
    }
    (result, loaded)
}

fn load_into(
    engine: &Engine,
    path: &Path,
    changes: Option<FileChanges>,
    loaded: &mut LoadSummary,
    report_progress: &mut dyn FnMut(f64, u64),
) -> Result<(), SnapshotLoadError> {
    let mut file = File::open(path).map_err(SnapshotLoadError::Unreadable)?;
    let mut loader = SnapshotLoader { changes, ..SnapshotLoader::new(engine, loaded.keeps_expired) };
    loader.rules = SnapshotRules::of_file();
    let result = take_file(engine, &mut file, &mut loader, report_progress);
    (loaded.keys, loaded.expired, loaded.skipped) = (loader.keys, loader.expired, loader.skipped);
    loaded.unsupported = loader.findings.unsupported_keys();
    loaded.left_out = loader.left_out;
    loaded.place = loader.place();
    loaded.made_s = loader.made_s;
    loaded.provenance = loader.provenance;
    result
}

fn take_file(
    engine: &Engine,
    file: &mut File,
    loader: &mut SnapshotLoader,
    report_progress: &mut dyn FnMut(f64, u64),
) -> Result<(), SnapshotLoadError> {
    let total = file.metadata().map_err(SnapshotLoadError::Unreadable)?.len();
    engine.loading.expect_bytes(total);
    let (mut file, _) = decompressed(file).map_err(SnapshotLoadError::Unreadable)?;
    let mut buffer = vec![0; READ_BYTES];
    let mut last_report = Instant::now();
    let read_more = |loader: &mut SnapshotLoader| {
        let read = file.read(&mut buffer).map_err(SnapshotLoadError::Unreadable)?;
        if read == 0 {
            return loader.reader.end_of_input().map(|_| false).map_err(SnapshotLoadError::Corrupt);
        }
        loader.reader.feed(&buffer[..read]);
        let progress = engine.loading.add_bytes(read as u64, loader.keys);
        engine.loading.set_counts(loader.keys, loader.expired);
        if last_report.elapsed() > LOG_INTERVAL {
            last_report = Instant::now();
            report_progress(progress, loader.keys);
        }
        Ok(true)
    };
    // A key takes a few bytes at least, and under a memory limit not all may stay.
    loader.expected_keys_max =
        if engine.store.memory_max() == 0 { total / 8 } else { total.min(engine.store.memory_max()) / 64 };
    let result = std::thread::scope(|scope| loader.load_with(engine, Inserters::spawn(engine, scope), read_more));
    engine.store.expect_keys(0);
    result.map(drop)
}

/// Why [`SnapshotLoader::parse`] has returned.
enum ParseStop {
    BatchFull,
    /// A record of a feature, which may refer to the keys before it.
    Record(Vec<u8>),
    NeedMore,
    End,
}

/// Loads the keys of a snapshot while its bytes arrive.
pub struct SnapshotLoader {
    pub reader: FileReader,
    pub(crate) rules: SnapshotRules,
    pub keys: u64,
    pub expired: u64,
    pub skipped: u64,
    /// Whether to keep expired keys, because the primary deletes them or their deletion has to be replicated.
    keeps_expired: bool,
    /// When the snapshot was started, in seconds since 1970.
    made_s: Option<u64>,
    id: Option<String>,
    offset: Option<u64>,
    db: Option<usize>,
    /// The number of databases that the node keeps.
    databases: usize,
    /// The highest database beyond these that has keys.
    missing: Option<MissingDatabase>,
    /// What is known of the next entry.
    metadata: EntryMetadata,
    findings: LoadFindings,
    /// Whether the filters of guards are ordinary keys in the file, as an earlier version wrote it. They stay visible
    /// until the next start, for scripts that copy them by their names.
    lists_guards: bool,
    /// See [`LoadSummary::provenance`].
    pub provenance: Vec<u8>,
    /// Whether the commands after it are those of a Valkey primary.
    pub precedes_valkey_stream: bool,
    /// Up to which number the file's first hint on its keys is believed.
    expected_keys_max: u64,
    changes: Option<FileChanges>,
    left_out: LeftOutKeys,
}

impl SnapshotLoader {
    pub fn new(engine: &Engine, keeps_expired: bool) -> SnapshotLoader {
        let mut limits = engine.limits.of_loaded();
        limits.bitmap_bytes_max = engine.store.value_bytes_max();
        let reader = FileReader::new(limits);
        let (made_s, id, offset, db, metadata, findings) = Default::default();
        SnapshotLoader {
            reader,
            rules: SnapshotRules::default(),
            keys: 0,
            expired: 0,
            skipped: 0,
            keeps_expired,
            made_s,
            id,
            offset,
            db,
            databases: databases::kept(&engine.settings),
            missing: None,
            metadata,
            findings,
            lists_guards: true,
            provenance: Vec::new(),
            precedes_valkey_stream: false,
            expected_keys_max: 0,
            changes: None,
            left_out: LeftOutKeys::default(),
        }
    }

    /// The snapshot's position in the replication stream, if it contains one at which the node can continue.
    pub fn place(&self) -> Option<StreamPosition> {
        self.check_stream_database().ok()?;
        Some(StreamPosition { id: self.id.clone()?, offset: self.offset?, db: self.db })
    }

    /// Checks the database that the stream after the snapshot starts in.
    ///
    /// # Errors
    ///
    /// If the node does not have it.
    pub fn check_stream_database(&self) -> Result<(), SnapshotLoadError> {
        let missing = self.db.filter(|db| *db >= self.databases);
        missing.map_or(Ok(()), |db| {
            Err(SnapshotLoadError::NoDatabase(MissingDatabase { number: db as u64, count: self.databases }))
        })
    }

    /// The number of keys that were left out because Larder does not have their type.
    pub fn unsupported_keys(&self) -> u64 {
        self.findings.unsupported_keys()
    }

    /// The database selected in the stream, if the snapshot says so.
    pub fn db(&self) -> Option<usize> {
        self.db
    }

    /// Loads all complete entries. Returns whether the end was reached; if not, feed more bytes. At the end it logs how
    /// the loaded data differs from the snapshot.
    ///
    /// # Errors
    ///
    /// [`SnapshotLoadError`]. Keys before the error stay in the store.
    pub fn load_available(&mut self, engine: &Engine) -> Result<bool, SnapshotLoadError> {
        self.load_with(engine, Inserters::default(), |_| Ok(false))
    }

    /// Like [`SnapshotLoader::load_available`]. `read_more` feeds bytes, and returns whether it had any.
    fn load_with(
        &mut self,
        engine: &Engine,
        mut inserters: Inserters,
        mut read_more: impl FnMut(&mut SnapshotLoader) -> Result<bool, SnapshotLoadError>,
    ) -> Result<bool, SnapshotLoadError> {
        let mut batch = EntryBatch::new(self.keeps_expired);
        loop {
            let stop = match self.parse(engine, &mut batch) {
                Ok(ParseStop::NeedMore) => match read_more(self) {
                    Ok(true) => continue,
                    result => result.map(|_| ParseStop::NeedMore),
                },
                Ok(ParseStop::Record(record)) if inserters.is_idle() && batch.is_empty() => {
                    engine.import_record(&record, false);
                    continue;
                }
                stop => stop,
            };
            let mut spare = inserters.finish(engine, &mut self.keys, &mut self.expired)?;
            inserters.start(batch);
            if !matches!(stop, Ok(ParseStop::BatchFull)) {
                spare = inserters.finish(engine, &mut self.keys, &mut self.expired)?;
            }
            match stop? {
                ParseStop::BatchFull => {}
                ParseStop::Record(record) => engine.import_record(&record, false),
                ParseStop::NeedMore => return Ok(false),
                ParseStop::End => {
                    self.log_findings();
                    return self.check_end(true);
                }
            }
            batch = spare.unwrap_or_else(|| EntryBatch::new(self.keeps_expired));
        }
    }

    /// Adds the next entries to a batch.
    fn parse(&mut self, engine: &Engine, batch: &mut EntryBatch) -> Result<ParseStop, SnapshotLoadError> {
        loop {
            let event = self.reader.next().map_err(SnapshotLoadError::Corrupt)?;
            self.findings.take(&event);
            if !matches!(event, RdbEvent::Aux { .. } | RdbEvent::NeedMore) {
                self.rules.apply(engine);
            }
            match event {
                RdbEvent::Entry(entry) => {
                    let mut metadata = std::mem::take(&mut self.metadata);
                    let Some(db) = self.database(entry.database) else { continue };
                    if self.leaves_out(engine, db, &entry, &mut metadata) {
                        continue;
                    }
                    let offset = self.reader.offset();
                    if batch.add(engine, entry, metadata, db, offset, self.lists_guards) {
                        return Ok(ParseStop::BatchFull);
                    }
                }
                // The store does not tell databases apart, so a second hint ends the first.
                RdbEvent::Resize { keys, .. } => {
                    engine.store.expect_keys(keys.min(std::mem::take(&mut self.expected_keys_max)))
                }
                RdbEvent::Library(source) => engine.functions.keep(&source),
                RdbEvent::Aux { name, value }
                    if value.strip_prefix(&name[..]).is_some_and(|rest| rest.starts_with(b":")) =>
                {
                    return Ok(ParseStop::Record(value));
                }
                step => match self.handle_metadata(step) {
                    Some(true) => return Ok(ParseStop::End),
                    Some(false) => return Ok(ParseStop::NeedMore),
                    None => {}
                },
            }
        }
    }

    /// Whether an entry must not be loaded, as its key is cached and may have changed since the file was written.
    fn leaves_out(&mut self, engine: &Engine, db: usize, entry: &RdbEntry, metadata: &mut EntryMetadata) -> bool {
        let Some(changes) = &self.changes else { return false };
        if entry.guard().is_some() && !changes.lane.has_database(db) {
            if changes.lane.has_key(db, &entry.key) {
                metadata.labels.flags = INCOMPLETE_FILTER;
                self.left_out.filters += 1;
            }
            return false;
        }
        match changes.age_of(db, entry, metadata) {
            EntryAge::Current => return false,
            // The filter of a flushed database would deny the keys that were added since.
            _ if entry.guard().is_none()
                && marks::retention_of(engine, entry) == Retention::Kept
                && !changes.lane.has_tag_of(db, &metadata.labels.tags) =>
            {
                return false;
            }
            EntryAge::Outdated => self.left_out.outdated += 1,
            EntryAge::Unproven => self.left_out.unproven += 1,
        }
        if let Some(version) = metadata.date.and_then(|date| date.version()) {
            writes::removed(engine, db, engine.store.key(&entry.key), WriteCause::Eviction, version);
        }
        true
    }

    /// Like [`SnapshotLoader::load_available`], but only checks the format and loads nothing.
    ///
    /// # Errors
    ///
    /// [`SnapshotLoadError`]
    pub fn verify_available(&mut self) -> Result<bool, SnapshotLoadError> {
        loop {
            let step = self.reader.next().map_err(SnapshotLoadError::Corrupt)?;
            if let RdbEvent::Entry(entry) = &step {
                self.database(entry.database);
            }
            if let Some(is_over) = self.handle_metadata(step) {
                return self.check_end(is_over);
            }
        }
    }

    /// The database of a key; `None` if the node does not have it.
    fn database(&mut self, number: u64) -> Option<usize> {
        if number < self.databases as u64 {
            return Some(number as usize);
        }
        let missing = MissingDatabase { number, count: self.databases };
        // Damage further on would hide the error at the end.
        if self.missing.is_none() {
            tracing::warn!(
                "cannot load the keys of database {number}: there are only {} databases, and --databases adds more",
                missing.count
            );
        }
        if self.missing.is_none_or(|highest| highest.number < number) {
            self.missing = Some(missing);
        }
        None
    }

    /// Missing databases are an error only at the end, when the highest is known and the checksum rules out damage.
    fn check_end(&self, is_over: bool) -> Result<bool, SnapshotLoadError> {
        match self.missing {
            Some(missing) if is_over => Err(SnapshotLoadError::NoDatabase(missing)),
            _ => Ok(is_over),
        }
    }

    /// Handles everything but entries. Returns whether the end was reached if the loop has to stop, or else `None`.
    fn handle_metadata(&mut self, step: RdbEvent) -> Option<bool> {
        match step {
            RdbEvent::Skipped(SkippedItem::Empty { .. } | SkippedItem::Unsupported { .. }) => self.skipped += 1,
            RdbEvent::Skipped(_) => {}
            RdbEvent::Aux { name, value } => self.set_metadata(&name, &value),
            RdbEvent::Entry(_) | RdbEvent::Library(_) | RdbEvent::Database(_) | RdbEvent::Resize { .. } => {}
            RdbEvent::End(_) => return Some(true),
            RdbEvent::NeedMore => return Some(false),
        }
        None
    }

    fn log_findings(&self) {
        if let Some(version) = self.reader.version().filter(|version| !is_version_known(*version)) {
            tracing::warn!(
                "the format version {version} of the data is newer than this node knows, but all its parts were known"
            );
        }
        for line in self.findings.lines() {
            tracing::warn!("the data was not loaded exactly as it is: {line}");
        }
    }

    fn set_metadata(&mut self, name: &[u8], value: &[u8]) {
        self.rules.note(name, value);
        let text = String::from_utf8_lossy(value);
        match name {
            b"ctime" => self.made_s = text.parse().ok(),
            b"repl-id" => self.id = Some(text.into_owned()).filter(|id| id.len() == 40),
            b"repl-offset" => self.offset = text.parse().ok(),
            b"repl-stream-db" => self.db = text.parse().ok(),
            _ if name == crate::snapshot::AUX_VALKEY_STREAM.as_bytes() => self.precedes_valkey_stream = true,
            _ if name == crate::snapshot::AUX_PROVENANCE.as_bytes() => self.provenance = value.to_vec(),
            _ if name == AUX_HIDDEN_GUARDS.as_bytes() => self.lists_guards = false,
            _ => self.metadata.note(name, value),
        }
    }
}

/// Stores the value of a key from a file.
pub fn insert_value(keys: &mut LockedKeys<'_>, key: Key<'_>, value: RdbValue, expiry_ms: Option<u64>) {
    match value {
        RdbValue::Object(object) => keys.put_object(key, object, expiry_ms),
        RdbValue::String(text) if text.len() > PIECES_MAX => keys.set(key, NewValue::Heap(text.into()), expiry_ms),
        RdbValue::String(text) => keys.set(key, NewValue::Set(&text), expiry_ms),
    }
}

/// Restores a key's idle time or access frequency, which eviction uses.
pub fn restore_usage(keys: &mut LockedKeys<'_>, key: Key<'_>, idle_s: Option<u64>, frequency: Option<u8>) {
    if let Some(idle_s) = idle_s {
        keys.set_idle(key, idle_s.saturating_mul(1000));
    }
    if let Some(frequency) = frequency {
        keys.set_frequency(key, frequency);
    }
}

/// Renames a damaged file to a free name, so that the next snapshot does not replace it. Returns the new path.
///
/// # Errors
///
/// If it cannot be renamed.
pub fn rename_damaged(path: &Path, now_ms: u64) -> io::Result<PathBuf> {
    let renamed = files::backup_path(path, "damaged", now_ms / 1000);
    fs::rename(path, &renamed).map(|()| renamed)
}
