//! What a node keeps between two of its processes.

use larder_cluster::consensus::journal::Disk;
use larder_operations::last_stop::LastStop;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
pub struct Files {
    /// The node's Raft number, once it has been a member.
    pub raft_number: Option<u64>,
    pub snapshot: Option<Vec<u8>>,
    pub last_stop: Option<LastStop>,
    /// While the disk is full: the bytes that the cluster's log has reserved.
    pub reserve: Option<usize>,
    /// How long it takes to write or read a snapshot.
    pub snapshot_time: Duration,
    log: BTreeMap<String, Vec<u8>>,
}

/// A node's folder. The journal's own simulation covers power failures.
#[derive(Clone, Default)]
pub struct Folder(pub Arc<Mutex<Files>>);

impl Disk for Folder {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.0.lock().log.keys().cloned().collect())
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.0.lock().log.get(name).cloned().ok_or(io::ErrorKind::NotFound.into())
    }

    fn create(&mut self, name: &str) -> io::Result<()> {
        self.0.lock().log.insert(name.to_owned(), Vec::new());
        Ok(())
    }

    fn append(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let mut files = self.0.lock();
        if let Some(reserve) = &mut files.reserve {
            *reserve = reserve.checked_sub(bytes.len()).ok_or(io::ErrorKind::StorageFull)?;
        }
        files.log.get_mut(name).ok_or(io::ErrorKind::NotFound)?.extend(bytes);
        Ok(())
    }

    fn sync(&mut self, _: &str) -> io::Result<()> {
        Ok(())
    }

    fn truncate(&mut self, name: &str, len: u64) -> io::Result<()> {
        self.0.lock().log.get_mut(name).ok_or(io::ErrorKind::NotFound)?.truncate(len as usize);
        Ok(())
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let log = &mut self.0.lock().log;
        let bytes = log.remove(from).ok_or(io::ErrorKind::NotFound)?;
        log.insert(to.to_owned(), bytes);
        Ok(())
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.0.lock().log.remove(name);
        Ok(())
    }

    fn sync_folder(&mut self) -> io::Result<()> {
        Ok(())
    }
}
