//! Scheduled snapshots: a file with the time in its name every `snapshot-every`, of which `snapshot-keep` are kept.
//!
//! They are independent of `save`. A node never loads one by itself, and a failure does not stop writes.

use super::{file, write_snapshot};
use crate::engine::Engine;
use crate::observe::process;
use larder_backup::retention;
use larder_base::files::{self, FileIoError};
use larder_persist::rdb::RdbVersion;
use parking_lot::Mutex;
use std::path::Path;
use std::thread::JoinHandle;
use std::time::Duration;
use std::{fs, io};

/// The end of the name of the temporary file.
pub(super) const TEMPORARY_END: &str = "-scheduled.rdb";

#[derive(Default)]
pub(super) struct SnapshotSchedule {
    /// The time of the last check, in seconds since 1970.
    checked_s: Mutex<Option<u64>>,
    writer: Mutex<Option<JoinHandle<()>>>,
}

impl SnapshotSchedule {
    /// Whether a multiple of the interval has passed since the last call. So the nodes of a cluster save at the same
    /// time, and restarts neither delay a snapshot nor add one.
    fn is_due(&self, every: Option<Duration>, now_s: u64) -> bool {
        let checked_s = self.checked_s.lock().replace(now_s);
        let every_s = every.map(|every| every.as_secs().max(1));
        checked_s.zip(every_s).is_some_and(|(checked_s, every_s)| now_s / every_s > checked_s / every_s)
    }

    pub(super) fn is_writing(&self) -> bool {
        self.writer.lock().as_ref().is_some_and(|writer| !writer.is_finished())
    }
}

impl Engine {
    /// Starts a scheduled snapshot in the background, if one is due.
    pub(super) fn save_if_scheduled(&self, now_s: u64) {
        let schedule = &self.saves.schedule;
        if self.loading.is_on() || schedule.is_writing() || !schedule.is_due(self.settings.snapshot_every(), now_s) {
            return;
        }
        let Some(engine) = self.itself() else { return };
        let write = move || {
            process::lower_thread_priority();
            if let Err(error) = engine.write_scheduled(now_s)
                && !engine.is_stopping()
            {
                tracing::error!("a scheduled snapshot has failed: {error}. The earlier ones are kept");
            }
        };
        match std::thread::Builder::new().name("larder-save".into()).spawn(write) {
            Ok(writer) => *schedule.writer.lock() = Some(writer),
            Err(error) => tracing::error!(%error, "a scheduled snapshot has failed: no thread could be started"),
        }
    }

    fn write_scheduled(&self, now_s: u64) -> Result<(), FileIoError> {
        let dbfilename = self.settings.dbfilename();
        let main = Path::new(&dbfilename);
        let (folder, main_name) = (files::folder_of(main), main.file_name().unwrap_or_default().to_string_lossy());
        let name = retention::snapshot_name(&main_name, now_s);
        let temporary = folder.join(format!("temp-{}{TEMPORARY_END}", std::process::id()));
        let write = |sink: &mut dyn FnMut(&[u8]) -> io::Result<()>| {
            let mut sink = |bytes: &[u8]| match self.is_stopping() || self.loading.is_on() {
                true => Err(io::Error::other("the node is stopping, or loading other data")),
                false => sink(bytes),
            };
            write_snapshot(self, RdbVersion::default(), Vec::new(), |begin| self.begin_when_free(begin), &mut sink)
        };
        let (_, bytes) = file::replace(&folder.join(&name), &temporary, true, write, || Ok(()))?;
        tracing::info!(file = name, bytes, "scheduled snapshot written");
        let entries = fs::read_dir(folder).map_err(FileIoError::new("cannot list", folder))?;
        let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        for old in retention::surplus(names, &main_name, &name, self.settings.snapshot_keep() as usize) {
            if let Err(error) = fs::remove_file(folder.join(&old)) {
                tracing::warn!(file = old, %error, "cannot delete an old scheduled snapshot");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_due_once_after_each_multiple_of_the_interval() {
        let schedule = SnapshotSchedule::default();
        let times = [60, 119, 120, 121, 500, 501, 10, 61].into_iter();
        let due: Vec<u64> = times.filter(|now_s| schedule.is_due(Some(Duration::from_secs(60)), *now_s)).collect();
        assert_eq!(due, [120, 500, 61]);
        assert!(!schedule.is_due(None, 1000));
    }
}
