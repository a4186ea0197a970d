//! Loading the list of the hottest keys at the start, the hottest first, while clients are served or wait.
//!
//! The list is older than the node's start, so changes by clients take precedence. Stripes report changes until the
//! list is loaded, and changed keys are skipped. That includes the deletion of a missing key: the client says that its
//! value in the list is out of date.

use crate::maintenance;
use larder_config::Config;
use larder_engine::Engine;
use larder_engine::cache::TOKEN_BEFORE_START;
use larder_engine::cluster::SlotState;
use larder_engine::warm::{ChangedKeys, PRELOAD_CLIENT_ID, WarmPhase};
use larder_operations::loading::{self, SnapshotLoadError, rename_damaged};
use larder_operations::warm::{self, list};
use larder_persist::rdb::file::{FileReader, RdbEntry, RdbEvent};
use larder_persist::rdb::file_write::EntryMetadata;
use larder_persist::rdb::{self, RdbValue};
use larder_store::AccessContext;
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
            list::MADE_MS => self.made_ms = text.parse().unwrap_or(0),
            list::OWNER => self.owner = text.into_owned(),
            name if name.starts_with(list::NAME) => self.names += 1,
            _ => {}
        }
    }
}

/// Decides whether to load a list, before any client is served. If so, changes are tracked from then on. `loads` says
/// whether anything in the data folder may be loaded.
pub fn prepare(engine: &Engine, config: &Config, loads: bool, path: &Path) {
    // With an explicit snapshot, only its data is wanted.
    let is_wanted = loads && config.warm && config.load.is_none() && config.primary().is_none();
    if !is_wanted || !path.exists() {
        return;
    }
    engine.warm.set_phase(WarmPhase::Waiting);
    *engine.warm.changed_keys.write() = Some(ChangedKeys::default());
    engine.warm.is_preloading.store(true, Relaxed);
    engine.refresh_change_notes();
    if !config.serve_while_warming && !engine.cluster.is_on() {
        engine.warm.holds_clients.store(true, Relaxed);
        engine.loading.begin(engine.clock.now_ms());
    }
}

/// Loads the list, if [`prepare`] has decided so.
pub fn run(engine: &Engine, path: &Path) {
    if !engine.warm.is_preloading() {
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
    engine.warm.is_preloading.store(false, Relaxed);
    // A worker may be about to turn tracking on for another reason.
    engine.barrier.run_exclusive(|| engine.refresh_change_notes());
    *engine.warm.changed_keys.write() = None;
    if engine.is_stopping() {
        // Clients keep waiting, as the snapshot may be damaged. The old list stays, as it has more keys than the store.
        return;
    }
    if engine.settings.warm_every().is_none() {
        // No newer list is written before the node stops. After a crash, an empty cache is better than an outdated one.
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
    while !engine.warm.is_restored.load(Relaxed) {
        sleep_unless_stopping(engine)?;
    }
    if engine.warm.snapshot_s.load(Relaxed) >= head.made_ms / 1000 {
        return Err(refused("the snapshot is as new as the list, so keys that it lacks were deleted"));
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
    file.rewind().map_err(SnapshotLoadError::Unreadable)?;
    let mut batch = PreloadBatch::default();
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
        engine.cluster.is_on() && is_alone && !engine.cluster.holds_lease(&view)
    };
    while is_unknown() {
        // A replica learns its role soon.
        if engine.store.is_replica() {
            break;
        }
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
#[derive(Default)]
struct PreloadBatch {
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
            entries.into_iter().for_each(|(entry, metadata)| put(engine, entry, &metadata, context));
            Ok(())
        })
    }
}

/// Inserts a key. Skips keys that have expired, changed or been invalidated, and those that another shard serves or a
/// rule excludes.
fn put(engine: &Engine, entry: RdbEntry, metadata: &EntryMetadata, context: AccessContext) {
    let RdbEntry { database, key, value, expiry_ms, idle_s, frequency, .. } = entry;
    let progress = &engine.warm.progress;
    let tags: Vec<&[u8]> = metadata.labels.tags.iter().map(|tag| &tag[..]).collect();
    if expiry_ms.is_some_and(|expiry| expiry <= context.now_ms) {
        progress.expired.fetch_add(1, Relaxed);
        return;
    }
    let is_put = larder_engine::databases::check(&engine.settings, database).is_ok_and(|db| {
        let key = engine.store.key(&key);
        let is_served = !engine.cluster.is_on() || engine.cluster.view().slot_state(key.place.slot) == SlotState::Here;
        let is_listed = is_served && list::may_list_key(engine, key.bytes);
        if engine.features.loader.as_ref().is_some_and(|loader| loader.replaces_listed(db, key.bytes, &tags, is_listed))
        {
            return is_listed;
        }
        // Values that not all replicas can read, and keys with labels, would need several commands in the replication
        // stream. So they are skipped if there is one.
        let is_portable = match &value {
            RdbValue::Object(Object::Hash(hash)) => hash.next_expiry().is_none(),
            RdbValue::Object(Object::Stream(stream)) => !stream.has_newest_features(),
            _ => true,
        };
        let is_plain = is_portable && metadata.labels.is_empty();
        let is_replicated = engine.replication.records_writes();
        let is_invalid = engine.recent_invalidations.may_be_invalid(TOKEN_BEFORE_START, key.bytes, &tags);
        if !is_served || is_invalid || is_replicated && !is_plain || !list::may_list_key(engine, key.bytes) {
            return false;
        }
        let payload = is_replicated.then(|| rdb::dump_for_replicas(&value));
        let mut keys =
            engine.store.lock_one(key.place.stripe(), db, AccessContext { client_id: PRELOAD_CLIENT_ID, ..context });
        let is_changed =
            engine.warm.changed_keys.read().as_ref().is_none_or(|changed_keys| changed_keys.has(keys.db(), key.place));
        if is_changed || keys.peek(key).is_some() {
            return false;
        }
        loading::insert_value(&mut keys, key, value, expiry_ms);
        loading::restore_usage(&mut keys, key, idle_s, frequency);
        metadata.apply(&mut keys, key);
        if let Some(payload) = payload {
            keys.notify_listener();
            engine.replication.record_restore(&keys, &engine.store, db, key, &payload);
        }
        true
    });
    let counter = if is_put { &progress.loaded } else { &progress.skipped };
    counter.fetch_add(1, Relaxed);
}
