//! Loading the list of the hottest keys at the start, the hottest first, while clients are served or wait.
//!
//! Only keys without a change mark are loaded, so a value in the list is the key's present one. That covers the changes
//! before the stop, and those that clients make meanwhile.
//!
//! Kept keys come from the snapshot alone: mixed with later ones, a job could be in neither of two queues. Only a node that
//! has loaded no snapshot takes them from the list.
//!
//! A key that is not loaded gets a mark. The node does not notice all changes to a key that it lacks, and the list may be
//! loaded again after the next crash.

use crate::maintenance;
use larder_config::Config;
use larder_engine::Engine;
use larder_engine::cache::TOKEN_BEFORE_START;
use larder_engine::cluster::SlotState;
use larder_engine::warm::WarmPhase;
use larder_operations::loading::{self, SnapshotLoadError, rename_damaged};
use larder_operations::warm::marks::{self, EntryAge, FileChanges, MarkTrust, MarkedFile};
use larder_operations::warm::{self, list};
use larder_persist::rdb::file::{FileReader, RdbEntry, RdbEvent};
use larder_persist::rdb::file_write::EntryMetadata;
use larder_persist::rdb::{self, RdbValue};
use larder_store::{AccessContext, Key, Retention};
use larder_types::object::Object;
use std::fs::File;
use std::io::{Read, Seek};
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// Bytes to read at a time, and the keys and bytes that are inserted together.
const READ_BYTES: usize = 256 * 1024;
const KEYS_AT_ONCE: usize = 32;
const BYTES_AT_ONCE: u64 = 256 * 1024;

/// How often to log the progress, and how often to check the node's role and data while waiting.
const LOG_INTERVAL: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The part of the memory limit that stays free for clients, as a divisor.
const FREE_SHARE: u64 = 16;

/// Why a list was not loaded, or only in part.
enum PreloadError {
    /// The list is valid but must not be loaded, or no further.
    Refused(String),
    /// The file is not a list.
    NotAList,
    Failed(SnapshotLoadError),
}

impl From<SnapshotLoadError> for PreloadError {
    fn from(failed: SnapshotLoadError) -> PreloadError {
        PreloadError::Failed(failed)
    }
}

fn refused(why: impl Into<String>) -> PreloadError {
    PreloadError::Refused(why.into())
}

/// The header of a list.
#[derive(Default)]
struct ListHeader {
    is_list: bool,
    has_marks: bool,
    made_ms: u64,
    owner: String,
    keys: u64,
    /// Keys without values.
    names: u64,
}

impl ListHeader {
    fn note(&mut self, name: &[u8], value: &[u8]) {
        let text = String::from_utf8_lossy(value);
        let Ok(name) = std::str::from_utf8(name) else { return };
        match name {
            list::MARK => self.is_list = text == "1",
            list::HAS_MARKS => self.has_marks = true,
            list::MADE_MS => self.made_ms = text.parse().unwrap_or(0),
            list::OWNER => self.owner = text.into_owned(),
            name if name.starts_with(list::NAME) => self.names += 1,
            _ => {}
        }
    }
}

/// Decides whether to load a list, before any client is served. `loads` says whether anything in the data folder may be
/// loaded.
pub fn prepare(engine: &Engine, config: &Config, loads: bool, path: &Path) {
    // With an explicit snapshot, only its data is wanted.
    let is_wanted = loads && config.warm && config.load.is_none() && config.primary().is_none();
    if !is_wanted || !path.exists() {
        return;
    }
    engine.warm.set_phase(WarmPhase::Waiting);
    engine.loading.set_preloading(true);
    if !config.serve_while_warming && !engine.cluster.is_on() {
        engine.warm.holds_clients.store(true, Relaxed);
        engine.loading.begin(engine.clock.now_ms());
    }
}

/// Loads the list, if [`prepare`] has decided so.
pub fn run(engine: &Engine, path: &Path) {
    if !engine.loading.is_preloading() {
        return;
    }
    let started = Instant::now();
    let result = load(engine, path);
    let progress = &engine.warm.progress;
    progress.took_ms.store(started.elapsed().as_millis() as u64, Relaxed);
    let [keys, loaded, expired, skipped] =
        [&progress.keys, &progress.loaded, &progress.expired, &progress.skipped].map(|number| number.load(Relaxed));
    let message = match &result {
        Ok(()) => "done".to_owned(),
        Err(PreloadError::Refused(why)) => why.clone(),
        Err(PreloadError::NotAList) => format!("{} is not a list of hot keys", path.display()),
        Err(PreloadError::Failed(SnapshotLoadError::Unreadable(why))) => {
            format!("cannot read {}: {why}", path.display())
        }
        Err(PreloadError::Failed(why)) => format!("{} is damaged: {why}", path.display()),
    };
    let seconds = started.elapsed().as_secs_f64();
    if result.is_err()
        && !engine.is_stopping()
        && let Some(changes) = changes_after_restore(engine)
    {
        changes.lane.mark_everything();
    }
    match result {
        Ok(()) => tracing::info!(keys, loaded, expired, skipped, seconds, "warm: loaded the hottest keys"),
        Err(PreloadError::Refused(why)) => {
            tracing::info!(keys, loaded, expired, skipped, "not all hot keys were loaded: {why}")
        }
        // Free the name for the next list.
        Err(PreloadError::NotAList | PreloadError::Failed(SnapshotLoadError::Corrupt(_))) => {
            match rename_damaged(path, engine.clock.now_ms()) {
                Ok(renamed) => tracing::warn!("the node starts cold: {message}; the file is now {}", renamed.display()),
                Err(error) => tracing::warn!("the node starts cold: {message}; it cannot be renamed: {error}"),
            }
        }
        Err(PreloadError::Failed(_)) => tracing::warn!("the node starts cold: {message}"),
    }
    *progress.end.lock() = message;
    if engine.is_stopping() {
        // Clients keep waiting, as the snapshot may be damaged. The old list stays, as it has more keys than the store.
        return;
    }
    engine.loading.set_preloading(false);
    if engine.settings.warm_every().is_none() {
        // No newer list is written before the node stops, and the marks for this one would fill up.
        list::remove(path, "it was loaded, and is written again when the node stops (warm-every 0)");
    }
    if engine.warm.holds_clients.swap(false, Relaxed) {
        engine.loading.end();
    }
    engine.warm.set_phase(WarmPhase::On);
}

fn load(engine: &Engine, path: &Path) -> Result<(), PreloadError> {
    let mut file = File::open(path).map_err(SnapshotLoadError::Unreadable)?;
    let head = verify_list(engine, &mut file)?;
    engine.warm.progress.keys_total.store(head.keys, Relaxed);
    is_fresh(engine, &head)?;
    let mut changes = changes_after_restore(engine).ok_or_else(|| refused("its change marks are not open"))?;
    if head.has_marks && changes.trust == MarkTrust::Adopted {
        changes.trust = MarkTrust::Doubtful;
    }
    if changes.trust != MarkTrust::Exact || engine.warm.has_old_values.load(Relaxed) {
        is_newer_than_snapshot(engine, &head)?;
    }
    wait_for_role(engine)?;
    if head.owner != warm::list_owner(engine) {
        return Err(refused(format!(
            "the list was written by {}, but this is {}",
            head.owner,
            warm::list_owner(engine)
        )));
    }
    if head.keys == 0 {
        return Err(refused(format!("the list has {} names without values (warm-values)", head.names)));
    }
    engine.warm.set_phase(WarmPhase::Loading);
    tracing::info!(keys = head.keys, "warming: loading the hottest keys");
    if changes.trust == MarkTrust::Doubtful {
        tracing::warn!("no value of the list is loaded: the marks of later changes are lost, as after a reboot");
    }
    file.rewind().map_err(SnapshotLoadError::Unreadable)?;
    let mut batch = PreloadBatch { changes, entries: Vec::new(), bytes: 0 };
    let mut metadata = EntryMetadata::default();
    let mut message = Instant::now();
    read(engine, &mut file, |step| {
        match step {
            RdbEvent::Aux { name, value } => metadata.note(&name, &value),
            RdbEvent::Entry(entry) => batch.add(engine, entry, std::mem::take(&mut metadata))?,
            RdbEvent::End(_) => batch.put(engine)?,
            _ => {}
        }
        if message.elapsed() > LOG_INTERVAL {
            message = Instant::now();
            let keys = engine.warm.progress.keys.load(Relaxed);
            tracing::info!("warming: {:.0} %, {keys} of {} keys", keys as f64 * 100.0 / head.keys as f64, head.keys);
        }
        Ok(())
    })
}

/// Waits until the snapshot is loaded, by when the marks are open, and returns those of the list.
fn changes_after_restore(engine: &Engine) -> Option<FileChanges> {
    while !engine.warm.is_restored.load(Relaxed) {
        sleep_unless_stopping(engine).ok()?;
    }
    marks::changes_since(engine, MarkedFile::List)
}

fn is_newer_than_snapshot(engine: &Engine, head: &ListHeader) -> Result<(), PreloadError> {
    if engine.warm.snapshot_s.load(Relaxed) >= head.made_ms / 1000 {
        return Err(refused("the snapshot is as new as the list, so keys that it lacks were deleted"));
    }
    Ok(())
}

/// Checks the whole file without inserting anything, so that nothing from a damaged file is served.
fn verify_list(engine: &Engine, file: &mut File) -> Result<ListHeader, PreloadError> {
    let mut head = ListHeader::default();
    read(engine, file, |step| {
        match step {
            RdbEvent::Aux { name, value } => head.note(&name, &value),
            // The header has ended. Do not read on, as a file that is no list may be large.
            RdbEvent::Entry(_) if !head.is_list => return Err(PreloadError::NotAList),
            RdbEvent::Entry(_) => head.keys += 1,
            _ => {}
        }
        Ok(())
    })?;
    if head.is_list { Ok(head) } else { Err(PreloadError::NotAList) }
}

fn is_fresh(engine: &Engine, head: &ListHeader) -> Result<(), PreloadError> {
    let age = Duration::from_millis(engine.clock.now_ms().saturating_sub(head.made_ms));
    match engine.settings.warm_age_max() {
        Some(max) if age > max => {
            Err(refused(format!("the list is {} s old, but warm-age-max is {} s", age.as_secs(), max.as_secs())))
        }
        _ => Ok(()),
    }
}

/// Waits until the node's role is known, and whether it has replicas.
fn wait_for_role(engine: &Engine) -> Result<(), PreloadError> {
    let is_unknown = || {
        let view = engine.cluster.view();
        let is_alone = view.own_shard().is_none_or(|shard| shard.members().count() == 1);
        // A node that has loaded files acts like a replica until it has its role.
        let is_waiting = engine.store.is_replica() || engine.cluster.is_on() && !engine.cluster.holds_lease(&view);
        is_alone && is_waiting && engine.replication.upstream().is_none()
    };
    while is_unknown() {
        sleep_unless_stopping(engine)?;
    }
    warm::check_keeps_list(engine, false).map_err(refused)
}

fn sleep_unless_stopping(engine: &Engine) -> Result<(), PreloadError> {
    if engine.is_stopping() {
        return Err(refused("the node is stopping"));
    }
    std::thread::sleep(POLL_INTERVAL);
    Ok(())
}

/// Reads a list to the end, and calls `take` with each step.
fn read(
    engine: &Engine,
    file: &mut File,
    mut take: impl FnMut(RdbEvent) -> Result<(), PreloadError>,
) -> Result<(), PreloadError> {
    let mut reader = FileReader::new(engine.limits.of_loaded());
    let mut buffer = vec![0; READ_BYTES];
    loop {
        let step = reader.next().map_err(SnapshotLoadError::Corrupt)?;
        let (needs_more, is_over) = (matches!(step, RdbEvent::NeedMore), matches!(step, RdbEvent::End(_)));
        take(step)?;
        if is_over {
            return Ok(());
        }
        if needs_more {
            if engine.is_stopping() {
                return Err(refused("the node is stopping"));
            }
            let read = file.read(&mut buffer).map_err(SnapshotLoadError::Unreadable)?;
            if read == 0 {
                return reader.end_of_input().map(drop).map_err(|error| SnapshotLoadError::Corrupt(error).into());
            }
            reader.feed(&buffer[..read]);
        }
    }
}

/// Keys to insert together.
struct PreloadBatch {
    changes: FileChanges,
    entries: Vec<(RdbEntry, EntryMetadata)>,
    bytes: u64,
}

impl PreloadBatch {
    fn add(&mut self, engine: &Engine, entry: RdbEntry, metadata: EntryMetadata) -> Result<(), PreloadError> {
        self.bytes += entry.bytes;
        self.entries.push((entry, metadata));
        if self.entries.len() < KEYS_AT_ONCE && self.bytes < BYTES_AT_ONCE { Ok(()) } else { self.put(engine) }
    }

    fn put(&mut self, engine: &Engine) -> Result<(), PreloadError> {
        let (entries, bytes) = (std::mem::take(&mut self.entries), std::mem::take(&mut self.bytes));
        // Inside the barrier, neither the node's role nor the topology can change.
        maintenance::run(engine, engine.warm_thread_index(), |context| {
            if engine.warm.flushes.load(Relaxed) > 0 {
                return Err(refused("a database was flushed or swapped meanwhile"));
            }
            warm::check_keeps_list(engine, false).map_err(refused)?;
            let limit = engine.store.memory_max().saturating_sub(engine.store.overhead_reserve_bytes());
            if limit > 0 && engine.store.used_bytes() + bytes > limit - limit / FREE_SHARE {
                return Err(refused("there is no room for more"));
            }
            engine.warm.progress.keys.fetch_add(entries.len() as u64, Relaxed);
            engine.warm.progress.bytes.fetch_add(bytes, Relaxed);
            for (entry, metadata) in entries {
                put(engine, entry, &metadata, &self.changes, context);
            }
            Ok(())
        })
    }
}

/// Inserts a key, and counts the result.
fn put(engine: &Engine, entry: RdbEntry, metadata: &EntryMetadata, changes: &FileChanges, context: AccessContext) {
    let progress = &engine.warm.progress;
    if entry.expiry_ms.is_some_and(|expiry| expiry <= context.now_ms) {
        progress.expired.fetch_add(1, Relaxed);
        return;
    }
    let db = larder_engine::databases::check(&engine.settings, entry.database);
    let is_put = db.is_ok_and(|db| insert(engine, db, entry, metadata, changes, context));
    let counter = if is_put { &progress.loaded } else { &progress.skipped };
    counter.fetch_add(1, Relaxed);
}

/// Inserts a key, and returns whether it did. Skips keys that have changed or been invalidated, and those that another
/// shard serves or a rule excludes.
fn insert(
    engine: &Engine,
    db: usize,
    mut entry: RdbEntry,
    metadata: &EntryMetadata,
    changes: &FileChanges,
    context: AccessContext,
) -> bool {
    let tags: Vec<&[u8]> = metadata.labels.tags.iter().map(|tag| &tag[..]).collect();
    let place = engine.store.place(&entry.key);
    // Slots that are to leave wait for the end of the load.
    let is_own = || matches!(engine.cluster.view().slot_state(place.slot), SlotState::Here | SlotState::Migrating);
    let is_served = !engine.cluster.is_on() || is_own();
    let is_listed = is_served && list::may_list_key(engine, &entry.key);
    let loader = engine.features.loader.as_ref();
    if loader.is_some_and(|loader| loader.replaces_listed(db, &entry.key, &tags, is_listed)) {
        return is_listed;
    }
    // Values that not all replicas can read would need several commands in the replication stream.
    let is_portable = match &entry.value {
        RdbValue::Object(Object::Hash(hash)) => hash.next_expiry().is_none(),
        RdbValue::Object(Object::Stream(stream)) => !stream.has_newest_features(),
        _ => true,
    };
    let is_replicated = engine.replication.records_writes();
    let is_invalid = engine.recent_invalidations.may_be_invalid(TOKEN_BEFORE_START, &entry.key, &tags);
    let has_snapshot = engine.warm.snapshot_s.load(Relaxed) > 0;
    let is_left_to_snapshot = has_snapshot && marks::retention_of(engine, &entry) == Retention::Kept;
    let is_wanted = is_listed && !is_left_to_snapshot && !is_invalid && (is_portable || !is_replicated);
    let payload = (is_wanted && is_replicated).then(|| rdb::dump_for_replicas(&entry.value));
    let mut keys = engine.store.lock_one(place.stripe(), db, context);
    // Writes mark their keys under this lock.
    let is_current = is_wanted && changes.age_of(db, &entry, metadata) == EntryAge::Current;
    let name = std::mem::take(&mut entry.key);
    let key = Key { bytes: &name, place };
    let exists = keys.peek(key).is_some();
    if !exists && !is_current {
        engine.store.mark_key(db, key.bytes);
    }
    if !is_current || exists && !engine.warm.has_old_values.load(Relaxed) {
        return false;
    }
    keys.without_marks(key, |keys| {
        loading::insert_value(keys, key, entry.value, entry.expiry_ms);
        loading::restore_usage(keys, key, entry.idle_s, entry.frequency);
        metadata.apply(keys, key);
    });
    if let Some(payload) = payload {
        keys.notify_listener();
        engine.replication.record_restore(&keys, &engine.store, db, key, &payload);
    }
    true
}
