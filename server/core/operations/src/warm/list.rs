//! Writing the list of the hottest keys: an RDB file, the hottest key first, with fields in its header that mark it as
//! a list.

use super::marks::{self, MarkedFile};
use crate::snapshot::file_metadata;
use larder_base::files::FileIoError;
use larder_engine::Engine;
use larder_engine::warm::ListSummary;
use larder_observe::process::{self, CpuScope};
use larder_persist::rdb::RdbVersion;
use larder_persist::rdb::file_write::{self, EntryEncoder, SnapshotFormat};
use larder_store::AccessContext;
use larder_store::hot_keys::{HotKey, HottestKeys};
use larder_store::snapshot::SnapshotEncoder;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use std::{fs, io};

/// Header fields of a list: its mark, when it was started in milliseconds since 1970, and its owner.
pub const MARK: &str = "larder-hot";

pub const MADE_MS: &str = "larder-hot-ms";

pub const OWNER: &str = "larder-hot-of";

/// The field of a list whose writer marked the later changes.
pub const HAS_MARKS: &str = "larder-hot-marks";

/// The field for a key in a list without values. The number of its database follows.
pub const NAME: &str = "larder-hot-key-";

/// Records to scan, and to capture, before checking whether others need the store.
const LOOKED_AT_ONCE: usize = 256;

const CAPTURED_AT_ONCE: usize = 32;

/// Bytes to collect before each write.
const WRITE_BYTES: usize = 256 * 1024;

/// How long the thread works before it sleeps, and the length of the sleep as a multiple of the work.
const WORK: Duration = Duration::from_millis(2);

const REST_FACTOR: u32 = 3;

/// Why the list of hot keys was not written.
#[derive(Debug, thiserror::Error)]
enum KeyListError {
    /// The snapshot has the name of the list.
    #[error("the snapshot is also named {0}; choose another name with dbfilename")]
    NameTaken(PathBuf),
    #[error("the node is stopping")]
    Stopping,
    #[error("{0}")]
    File(FileIoError),
}

/// Deletes the list, if there is one, and logs why.
pub fn remove(path: &Path, reason: &str) {
    let file = path.display();
    match fs::remove_file(path) {
        Ok(()) => tracing::info!(%file, "deleted the list of hot keys: {reason}"),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(%file, %error, "cannot delete the list of hot keys"),
    }
}

/// The CPU time of this thread.
fn cpu() -> Duration {
    let cpu = process::cpu(CpuScope::Thread);
    cpu.system + cpu.user
}

/// Keeps a background thread from taking time that clients need.
struct ListPace {
    is_background: bool,
    since: Instant,
}

impl ListPace {
    /// Sleeps if it is time to. Returns `None` if the node is stopping and the work can be abandoned.
    fn rest(&mut self, engine: &Engine) -> Option<()> {
        let worked = self.since.elapsed();
        if self.is_background && worked >= WORK {
            std::thread::sleep(worked * REST_FACTOR);
            self.since = Instant::now();
        }
        (!self.is_background || !engine.is_stopping()).then_some(())
    }
}

/// Chooses the hottest keys and writes them. With `is_background` it pauses for clients, otherwise it runs at full
/// speed for a shutdown. Returns the CPU time it took.
pub(super) fn write(engine: &Engine, path: &Path, is_background: bool) -> Duration {
    let (started, cpu) = (Instant::now(), cpu());
    let written = choose_and_write(engine, path, ListPace { is_background, since: started });
    let (took, cpu) = (started.elapsed(), self::cpu().saturating_sub(cpu));
    let mut last_list = engine.warm.last_list.lock();
    match written {
        Ok((keys, bytes)) => {
            tracing::debug!(keys, bytes, seconds = took.as_secs_f64(), cpu = cpu.as_secs_f64(), "hot keys listed");
            let count = last_list.count + 1;
            *last_list =
                ListSummary { at_s: engine.clock.now_ms() / 1000, keys, bytes, took, cpu, count, failed: None };
        }
        Err(error) => {
            let reason = error.to_string();
            // Log a lasting problem such as a full disk only once.
            if last_list.failed.as_ref() != Some(&reason) {
                tracing::warn!(file = %path.display(), "cannot write the list of hot keys: {reason}");
            }
            last_list.failed = Some(reason);
        }
    }
    cpu
}

fn choose_and_write(engine: &Engine, path: &Path, mut pace: ListPace) -> Result<(u64, u64), KeyListError> {
    let config = engine.settings.config();
    if Path::new(&config.dbfilename) == path {
        return Err(KeyListError::NameTaken(path.to_owned()));
    }
    let flushes = engine.warm.flushes.load(Relaxed);
    let keys_max = usize::try_from(config.warm_keys).unwrap_or(usize::MAX);
    let chosen = choose(engine, keys_max, config.warm_memory.0, &mut pace).ok_or(KeyListError::Stopping)?;
    if chosen.is_empty() {
        remove(path, "there are no keys");
        return Ok((0, 0));
    }
    let temporary = path.with_file_name(format!("temp-{}-hot.rdb", std::process::id()));
    let is_background = pace.is_background;
    let write = |sink: &mut dyn FnMut(&[u8]) -> io::Result<()>| {
        write_list(engine, &chosen, config.warm_values, &mut pace, sink)
    };
    // If the old list has become invalid meanwhile, so has the new one.
    let is_current =
        || flushes == engine.warm.flushes.load(Relaxed) && super::check_keeps_list(engine, !is_background).is_ok();
    let is_changed = || io::Error::other("the data was replaced meanwhile");
    let ready = || is_current().then_some(()).ok_or_else(is_changed);
    marks::replace_file(engine, MarkedFile::List, (path, &temporary), true, write, ready).map_err(KeyListError::File)
}

/// Whether the key's rule allows it in the list. The list cannot tell which shared keys were deleted elsewhere.
pub fn may_list_key(engine: &Engine, key: &[u8]) -> bool {
    !engine.rules.has_any()
        || engine.rules.with_rule(key, |rule| rule.policy.warm && !rule.policy.is_shared()).unwrap_or(true)
}

/// Negative entries are listed, too.
fn list_context(engine: &Engine) -> AccessContext {
    AccessContext { lists_negatives: true, ..engine.store.context(engine.clock.now_ms()) }
}

/// Chooses the hottest keys; `None` if the node stops meanwhile.
fn choose(engine: &Engine, keys_max: usize, bytes_max: u64, pace: &mut ListPace) -> Option<Vec<HotKey>> {
    let mut hottest = HottestKeys::new(keys_max);
    let is_meant = |key: &[u8]| may_list_key(engine, key);
    for db in engine.store.totals().filled_databases() {
        let mut cursor = 0;
        loop {
            let pass = engine.barrier.enter(engine.warm_thread_index());
            let context = list_context(engine);
            cursor = engine.store.scan_hot_keys(db, cursor, LOOKED_AT_ONCE, context, &mut hottest, &is_meant);
            drop(pass);
            if cursor == 0 {
                break;
            }
            pace.rest(engine)?;
        }
    }
    let pinned = engine.warm.pinned.lock().to_vec();
    for (db, key) in &pinned {
        let _pass = engine.barrier.enter(engine.warm_thread_index());
        engine.store.offer_hottest(*db, key, list_context(engine), &mut hottest);
    }
    Some(hottest.list(bytes_max))
}

/// Writes those of the chosen keys that still exist. Returns their number.
fn write_list(
    engine: &Engine,
    chosen: &[HotKey],
    with_values: bool,
    pace: &mut ListPace,
    sink: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<u64> {
    let mut out = Vec::with_capacity(2 * WRITE_BYTES);
    let version = RdbVersion::default();
    let fields =
        [(MARK, "1".to_owned()), (MADE_MS, engine.clock.now_ms().to_string()), (OWNER, super::list_owner(engine))];
    let has_marks = engine.store.marks().map(|_| (HAS_MARKS, "1".to_owned()));
    let fields: Vec<_> = file_metadata(engine, version).into_iter().chain(fields).chain(has_marks).collect();
    file_write::push_header(&mut out, version, &fields);
    let numbers = engine.store.logical_numbers();
    let context = engine.store.context(engine.clock.now_ms());
    let form = SnapshotFormat {
        version,
        database_numbers: numbers.clone(),
        compress: engine.settings.rdbcompression(),
        moment: context,
        write_times: engine.rules.has_soft_ttls(),
    };
    let mut entries = EntryEncoder::new(form.clone());
    let mut keys = 0;
    for some in chosen.chunks(CAPTURED_AT_ONCE) {
        let pass = engine.barrier.enter(engine.warm_thread_index());
        let context = list_context(engine);
        for hot in some {
            keys += u64::from(engine.store.visit_hot_key(*hot, context, |item| match with_values {
                true => entries.encode(item),
                false => file_write::push_aux(&mut out, &format!("{NAME}{}", numbers[item.db]), item.key),
            }));
        }
        drop(pass);
        file_write::push_captured(&mut out, &entries.drain(), &form);
        if out.len() >= WRITE_BYTES {
            sink(&out)?;
            out.clear();
        }
        pace.rest(engine).ok_or_else(|| io::Error::other("the node is stopping"))?;
    }
    sink(&out)?;
    Ok(keys)
}
