//! Encodes a snapshot of all data while commands continue: for a file, the append-only file, or a replica.

use crate::rules;
use larder_engine::Engine;
use larder_engine::feature::{NodeEvent, RecordPlace};
use larder_engine::replication::{Provenance, StreamPosition};
use larder_engine::saving::SnapshotOutrun;
use larder_persist::rdb::RdbVersion;
use larder_persist::rdb::file_write::{
    self, AUX_HIDDEN_GUARDS, AUX_RECORDS_STOPS, AUX_WITHOUT_AOF, EntryEncoder, FileChecksum, SnapshotFormat,
};
use larder_store::hot_keys::HotKey;
use larder_store::snapshot::Snapshot;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Bytes to collect before each write.
const WRITE_BYTES: usize = 256 * 1024;

/// The limit for captured data that has not been written yet: a part of the store's memory, but at least this many
/// bytes.
const PENDING_SHARE: usize = 4;

const PENDING_BYTES_MIN: usize = 64 << 20;

/// How often to check whether another snapshot has ended.
pub(crate) const BUSY_PAUSE: Duration = Duration::from_millis(20);

/// The function that starts a snapshot.
pub type StartSnapshot<'a, 'b> = &'b mut dyn FnMut() -> Option<StartedSnapshot<'a>>;

pub struct StartedSnapshot<'a> {
    pub snapshot: Snapshot<'a>,
    pub form: SnapshotFormat,
    /// The change count at that time.
    pub changes: u64,
}

/// Where a snapshot goes.
pub enum SnapshotTarget {
    /// Writers that outrun the disk wait for it.
    File,
    /// No client waits for a slow link. These keys go ahead of all others.
    Replica { first: Vec<HotKey> },
}

/// Writes a file except for its end. Returns the change count when the snapshot started.
///
/// # Errors
///
/// See [`send`].
pub fn write_snapshot<'a>(
    engine: &'a Engine,
    version: RdbVersion,
    target: SnapshotTarget,
    exclusively: impl FnOnce(StartSnapshot<'a, '_>) -> Option<StartedSnapshot<'a>>,
    sink: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<u64> {
    let mut out = Vec::with_capacity(2 * WRITE_BYTES);
    file_write::push_header(&mut out, version, &file_metadata(engine, version));
    let compress = engine.settings.rdbcompression();
    let is_file = matches!(target, SnapshotTarget::File);
    let keep_pace = || {
        if is_file {
            engine.store.pace_writes_by_snapshot();
        }
    };
    let mut start = || start_snapshot(engine, version, compress, &mut out).inspect(|_| keep_pace());
    let StartedSnapshot { mut snapshot, form, changes } = exclusively(&mut start).ok_or_else(busy)?;
    if let SnapshotTarget::Replica { first } = target {
        snapshot.capture_first(first);
    }
    while let Some(step) = snapshot.next_step() {
        if snapshot.has_overflowed() {
            return Err(io::Error::other(SnapshotOutrun));
        }
        let mut write_if_due = |out: &mut Vec<u8>| {
            if out.len() >= WRITE_BYTES {
                engine.saves.set_progress(snapshot.progress());
                sink(out)?;
                out.clear();
            }
            keep_pace();
            io::Result::Ok(())
        };
        file_write::push_captured(&mut out, &step.captured, &form);
        drop(step.captured);
        write_if_due(&mut out)?;
        for record in step.large {
            record.view(|item| file_write::push_item(&mut out, &item, &form));
            write_if_due(&mut out)?;
        }
    }
    sink(&out)?;
    drop(snapshot);
    write_last_records(engine, sink)?;
    Ok(changes)
}

/// Appends the record of a feature.
pub(crate) fn push_record(out: &mut Vec<u8>, record: &[u8]) {
    let name = record.split(|byte| *byte == b':').next().unwrap_or_default();
    file_write::push_aux(out, &String::from_utf8_lossy(name), record);
}

fn write_last_records(engine: &Engine, sink: &mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    let mut written = Ok(());
    engine.export_records(RecordPlace::SnapshotEnd, |record| {
        if written.is_ok() {
            let mut out = Vec::new();
            push_record(&mut out, record);
            written = sink(&out);
        }
    });
    written
}

/// Starts a snapshot under the barrier, once there is no other one, such as that of a replica or of the append-only
/// file.
pub(super) fn begin_when_free<'a>(engine: &'a Engine, begin: StartSnapshot<'a, '_>) -> Option<StartedSnapshot<'a>> {
    loop {
        let started = engine.barrier.run_exclusive(&mut *begin);
        if started.is_some() {
            return started;
        }
        std::thread::sleep(BUSY_PAUSE);
    }
}

fn busy() -> io::Error {
    io::Error::new(io::ErrorKind::ResourceBusy, "another snapshot is being written, perhaps for a replica")
}

/// What a snapshot for a replica has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotContent {
    All,
    /// Only the function libraries, for `redis-cli --functions-rdb`.
    Functions,
}

/// Streams a snapshot of the current data to `sink` while commands continue, with the hottest keys first.
///
/// `at_start` is called once under the barrier, at the moment that the snapshot shows.
///
/// # Errors
///
/// [`io::ErrorKind::ResourceBusy`] if another snapshot is being written; then nothing has started. Otherwise the
/// error of the sink, or that changes arrive too fast.
pub fn send(
    engine: &Engine,
    version: RdbVersion,
    content: SnapshotContent,
    at_start: &mut dyn FnMut(),
    sink: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    if content == SnapshotContent::Functions {
        return send_functions(engine, version, at_start, sink);
    }
    if engine.store.has_snapshot() || engine.saves.is_stop_waiting.load(Relaxed) {
        return Err(busy());
    }
    let keys_max = usize::try_from(engine.settings.warm_keys()).unwrap_or(usize::MAX);
    let hottest =
        engine.store.hottest(keys_max, engine.settings.warm_memory().0, engine.store.context(engine.clock.now_ms()));
    let mut sum = FileChecksum::default();
    let mut summed = |bytes: &[u8]| {
        sum.add(bytes);
        sink(bytes)
    };
    write_snapshot(
        engine,
        version,
        SnapshotTarget::Replica { first: hottest },
        |begin| {
            engine.barrier.run_exclusive(|| {
                let started = begin();
                if started.is_some() {
                    at_start();
                    engine.announce(NodeEvent::StreamJoined);
                    engine.replication.restate_provenance();
                }
                started
            })
        },
        &mut summed,
    )?;
    sink(&sum.end(true))
}

fn send_functions(
    engine: &Engine,
    version: RdbVersion,
    at_start: &mut dyn FnMut(),
    sink: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut out = Vec::new();
    file_write::push_header(&mut out, version, &file_metadata(engine, version));
    engine.barrier.run_exclusive(|| {
        at_start();
        push_libraries(engine, &mut out);
    });
    let mut sum = FileChecksum::default();
    sum.add(&out);
    out.extend_from_slice(&sum.end(true));
    sink(&out)
}

pub(super) fn push_libraries(engine: &Engine, out: &mut Vec<u8>) {
    engine.functions.libraries().iter().for_each(|library| file_write::push_library(out, &library.code));
}

/// Starts the snapshot while nothing else runs, and appends the fields and database sizes that precede the keys.
pub(super) fn start_snapshot<'a>(
    engine: &'a Engine,
    version: RdbVersion,
    compress: bool,
    out: &mut Vec<u8>,
) -> Option<StartedSnapshot<'a>> {
    let numbers = engine.store.logical_numbers();
    let (moment, write_times) = (engine.store.context(engine.clock.now_ms()), engine.rules.has_soft_ttls());
    let form = SnapshotFormat { version, database_numbers: numbers, compress, moment, write_times };
    let pending_max = (engine.store.used_bytes() as usize / PENDING_SHARE).max(PENDING_BYTES_MIN);
    let snapshot = engine.store.begin_snapshot(pending_max, || Box::new(EntryEncoder::new(form.clone())))?;
    if let Some(StreamPosition { id, offset, db }) = engine.replication.position() {
        let db = db.map(|db| ("repl-stream-db", db.to_string()));
        let status = [("repl-id", id), ("repl-offset", offset.to_string())];
        db.into_iter().chain(status).for_each(|(name, value)| file_write::push_aux(out, name, &value));
    }
    if let provenance @ Provenance::Shard(_) = engine.replication.provenance() {
        file_write::push_aux(out, AUX_PROVENANCE, provenance.statement());
    }
    rules::push_to_snapshot(engine, out);
    push_libraries(engine, out);
    engine.export_records(RecordPlace::SnapshotStart, |record| push_record(out, record));
    let totals = engine.store.totals();
    for db in totals.filled_databases() {
        file_write::push_resize_hint(out, db as u16, totals.keys[db], totals.expiring[db]);
    }
    Some(StartedSnapshot { snapshot, form, changes: engine.change_count() })
}

/// The field that names the shard of a cluster node's keys, and the epoch in which they were last written.
pub(crate) const AUX_PROVENANCE: &str = "larder-provenance";

/// The header field of a base that is followed by the commands of a Valkey primary.
pub(crate) const AUX_VALKEY_STREAM: &str = "larder-valkey-stream";

/// The header fields that describe the origin of a file.
pub(super) fn file_metadata(engine: &Engine, version: RdbVersion) -> Vec<(&'static str, String)> {
    let mut fields = vec![
        ("redis-ver", larder_base::version::REDIS_VERSION.to_owned()),
        ("redis-bits", usize::BITS.to_string()),
        ("ctime", (engine.clock.now_ms() / 1000).to_string()),
        ("used-mem", engine.store.used_bytes().to_string()),
        ("aof-base", u8::from(version == RdbVersion::AofBase).to_string()),
        ("larder-ver", env!("CARGO_PKG_VERSION").to_owned()),
        (AUX_HIDDEN_GUARDS, "1".to_owned()),
        (AUX_RECORDS_STOPS, "1".to_owned()),
    ];
    if version != RdbVersion::AofBase && !engine.settings.appendonly() {
        fields.push((AUX_WITHOUT_AOF, "1".to_owned()));
    } else if engine.cluster.is_on() {
        fields.push(("larder-cluster", "1".to_owned()));
    }
    if version == RdbVersion::AofBase {
        let follows_valkey = engine.replication.follows_valkey.load(Relaxed);
        engine.replication.has_valkey_base.store(follows_valkey, Relaxed);
        fields.extend(follows_valkey.then(|| (AUX_VALKEY_STREAM, "1".to_owned())));
    }
    fields
}
