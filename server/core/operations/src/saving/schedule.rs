//! Scheduled snapshots: a file with the time in its name every `snapshot-every`, of which `snapshot-keep` are kept.
//!
//! They are independent of `save`. A node never loads one by itself, and a failure does not stop writes.

use super::retention;
use crate::snapshot::{self, SnapshotTarget, write_snapshot};
use larder_base::files::{self, FileIoError};
use larder_engine::Engine;
use larder_engine::saving::{TEMPORARY_END, file};
use larder_observe::process;
use larder_persist::rdb::RdbVersion;
use std::path::Path;
use std::{fs, io};

/// Starts a scheduled snapshot in the background, if one is due.
pub(super) fn save_if_scheduled(engine: &Engine, now_s: u64) {
    let schedule = &engine.saves.schedule;
    if engine.loading.is_on() || schedule.is_writing() || !schedule.is_due(engine.settings.snapshot_every(), now_s) {
        return;
    }
    let Some(engine) = engine.itself() else { return };
    let write = move || {
        process::lower_thread_priority();
        if let Err(error) = write_scheduled(&engine, now_s)
            && !engine.is_stopping()
        {
            tracing::error!("a scheduled snapshot failed: {error}. The earlier ones are kept");
        }
    };
    match std::thread::Builder::new().name("larder-save".into()).spawn(write) {
        Ok(writer) => *schedule.writer.lock() = Some(writer),
        Err(error) => tracing::error!(%error, "a scheduled snapshot failed: no thread could be started"),
    }
}

fn write_scheduled(engine: &Engine, now_s: u64) -> Result<(), FileIoError> {
    let dbfilename = engine.settings.dbfilename();
    let main = Path::new(&dbfilename);
    let (folder, main_name) = (files::folder_of(main), main.file_name().unwrap_or_default().to_string_lossy());
    let name = retention::snapshot_name(&main_name, now_s);
    let temporary = folder.join(format!("temp-{}{TEMPORARY_END}", std::process::id()));
    let write = |sink: &mut dyn FnMut(&[u8]) -> io::Result<()>| {
        let mut sink = |bytes: &[u8]| match engine.is_stopping() || engine.loading.is_on() {
            true => Err(io::Error::other("the node is stopping, or loading other data")),
            false => sink(bytes),
        };
        write_snapshot(
            engine,
            RdbVersion::default(),
            SnapshotTarget::File,
            |begin| snapshot::begin_when_free(engine, begin),
            &mut sink,
        )
    };
    let (_, bytes) = file::replace(&folder.join(&name), &temporary, true, write, || Ok(()))?;
    tracing::info!(file = name, bytes, "scheduled snapshot written");
    let entries = fs::read_dir(folder).map_err(FileIoError::new("cannot list", folder))?;
    let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    for old in retention::surplus(names, &main_name, &name, engine.settings.snapshot_keep() as usize) {
        if let Err(error) = fs::remove_file(folder.join(&old)) {
            tracing::warn!(file = old, %error, "cannot delete an old scheduled snapshot");
        }
    }
    Ok(())
}
