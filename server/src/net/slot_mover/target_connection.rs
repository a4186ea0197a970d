//! The connection to the new owner of slots. Commands are pipelined, and their replies are checked later.

use super::host::{MoveHost, TargetStream};
use larder_base::info::Info;
use larder_engine::Engine;
use larder_engine::cluster::NOT_IMPORTING;
use larder_replication::command_encoding::{push_command, push_select};
use larder_store::DATABASES_USUAL;
use larder_wire::connection::Error;
use larder_wire::resp::Reply;
use std::collections::BTreeSet;
use std::time::Duration;

/// Commands that may be in flight.
const PENDING_MAX: usize = 4096;

/// Bytes of commands that are collected before they are sent.
const SEND_BATCH_BYTES: usize = 256 * 1024;

/// Read timeout while no shorter limit applies.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the target of a move could not be used.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    #[error("{peer} cannot be reached: {cause}")]
    Unreachable { peer: String, cause: Error },
    /// The connection broke, or the target did not reply in time.
    #[error("the connection to the target broke: {0}")]
    Broken(Error),
    /// The target does not know about the move, or is no longer a primary.
    #[error("it replied with an error: {NOT_IMPORTING}")]
    NotImporting,
    /// The target is at its memory limit, and may evict nothing.
    #[error("{peer} has no room for their keys ({reply})")]
    Full { peer: String, reply: String },
    /// The target replied with another error.
    #[error("it replied with an error: {0}")]
    Rejected(String),
    /// The target does not have this database.
    #[error("it does not have database {0}. Start its nodes with --databases {needed} or more", needed = .0 + 1)]
    NoDatabase(usize),
    #[error("it did not report its epoch")]
    NoEpoch,
}

pub struct TargetConnection<'a> {
    engine: &'a Engine,
    stream: Box<dyn TargetStream + 'a>,
    /// The target's address as `host:port`.
    peer: String,
    out: Vec<u8>,
    pending: usize,
    /// The database that the queued commands leave selected.
    db: usize,
    /// The target is known to have this many databases.
    databases: usize,
    /// The databases in which keys were sent.
    used_databases: BTreeSet<usize>,
}

impl<'a> TargetConnection<'a> {
    /// Connects to a node.
    ///
    /// # Errors
    ///
    /// [`TargetError::Unreachable`].
    pub fn open(
        engine: &'a Engine,
        from: &'a dyn MoveHost,
        host: &str,
        port: u16,
    ) -> Result<TargetConnection<'a>, TargetError> {
        let peer = format!("{host}:{port}");
        let unreachable = |cause| TargetError::Unreachable { peer: peer.clone(), cause };
        let stream = from.connect(host, port).map_err(unreachable)?;
        Ok(TargetConnection {
            engine,
            stream,
            peer,
            out: Vec::new(),
            pending: 0,
            db: 0,
            databases: DATABASES_USUAL,
            used_databases: BTreeSet::new(),
        })
    }

    pub fn peer(&self) -> &str {
        &self.peer
    }

    /// Makes sure that the target has a database. It would run the commands after a failed `SELECT` in another one.
    ///
    /// # Errors
    ///
    /// [`TargetError::NoDatabase`], and see [`TargetConnection::send`].
    pub fn check_database(&mut self, db: usize) -> Result<(), TargetError> {
        if db < self.databases {
            return Ok(());
        }
        self.wait_for_replies(READ_TIMEOUT)?;
        match self.call(&[b"SELECT", db.to_string().as_bytes()], READ_TIMEOUT)? {
            Reply::Error(text) if text.starts_with(b"ERR DB index") => Err(TargetError::NoDatabase(db)),
            Reply::Error(text) => Err(TargetError::Rejected(String::from_utf8_lossy(&text).into_owned())),
            _ => {
                self.db = db;
                self.databases = db + 1;
                Ok(())
            }
        }
    }

    /// Selects the database of the following commands, unless it is selected already.
    ///
    /// # Errors
    ///
    /// See [`TargetConnection::check_database`].
    pub fn select(&mut self, db: usize) -> Result<(), TargetError> {
        self.check_database(db)?;
        self.used_databases.insert(db);
        if std::mem::replace(&mut self.db, db) == db {
            return Ok(());
        }
        push_select(&mut self.out, db);
        self.count_command()
    }

    /// Whether the target may have got keys of a database.
    pub fn has_used(&self, db: usize) -> bool {
        self.used_databases.contains(&db)
    }

    /// Queues a command.
    ///
    /// # Errors
    ///
    /// If the connection is broken, or the target rejected an earlier command.
    pub fn send(&mut self, words: &[&[u8]]) -> Result<(), TargetError> {
        push_command(&mut self.out, words.iter().copied());
        self.count_command()
    }

    /// Queues a command that is already encoded.
    ///
    /// # Errors
    ///
    /// See [`TargetConnection::send`].
    pub fn send_raw(&mut self, command: &[u8]) -> Result<(), TargetError> {
        self.out.extend_from_slice(command);
        self.count_command()
    }

    fn count_command(&mut self) -> Result<(), TargetError> {
        self.pending += 1;
        if self.out.len() >= SEND_BATCH_BYTES {
            self.flush()?;
        }
        if self.pending >= PENDING_MAX {
            self.flush()?;
            self.receive_reply(READ_TIMEOUT)?;
        }
        Ok(())
    }

    /// Sends the queued commands.
    ///
    /// # Errors
    ///
    /// See [`TargetConnection::send`].
    pub fn flush(&mut self) -> Result<(), TargetError> {
        self.stream.send(&self.out).map_err(TargetError::Broken)?;
        self.out.clear();
        self.out.shrink_to(2 * SEND_BATCH_BYTES);
        Ok(())
    }

    /// Waits for the replies to all commands.
    ///
    /// # Errors
    ///
    /// See [`TargetConnection::send`]. Also if it takes longer than `time`.
    pub fn wait_for_replies(&mut self, time: Duration) -> Result<(), TargetError> {
        self.flush()?;
        let until = self.engine.cluster.now() + time;
        while self.pending > 0 {
            self.receive_reply(until.saturating_sub(self.engine.cluster.now()).max(Duration::from_millis(1)))?;
        }
        Ok(())
    }

    /// Sends a command, and returns its reply. All earlier commands must have been answered.
    fn call(&mut self, words: &[&[u8]], within: Duration) -> Result<Reply, TargetError> {
        push_command(&mut self.out, words.iter().copied());
        self.flush()?;
        self.stream.receive(within).map_err(TargetError::Broken)
    }

    /// Asks for the epoch of the target's topology. All earlier commands must have been answered.
    ///
    /// # Errors
    ///
    /// If there is no valid answer within `time`.
    pub fn topology_epoch(&mut self, time: Duration) -> Result<u64, TargetError> {
        let info = self.call(&[b"CLUSTER", b"INFO"], time)?;
        let info = Info::new(String::from_utf8_lossy(info.as_bytes().unwrap_or_default()));
        info.get("cluster_current_epoch").and_then(|epoch| epoch.parse().ok()).ok_or(TargetError::NoEpoch)
    }

    /// Asks for the record of the target's function stamps and for the dump of its libraries.
    /// All earlier commands must have been answered.
    ///
    /// # Errors
    ///
    /// If the connection is broken, or the target refuses.
    pub fn function_dump(&mut self) -> Result<(Vec<u8>, Vec<u8>), TargetError> {
        let reply = self.call(&[b"FUNCTION", b"DUMP"], READ_TIMEOUT)?;
        if let Reply::Error(text) = &reply {
            return Err(TargetError::Rejected(String::from_utf8_lossy(text).into_owned()));
        }
        let bytes = |reply: &Reply| reply.as_bytes().unwrap_or_default().to_vec();
        match reply.as_slice() {
            Some([record, dump]) => Ok((bytes(record), bytes(dump))),
            _ => Err(TargetError::Rejected("its reply to FUNCTION DUMP has no stamps".to_owned())),
        }
    }

    /// Waits for the replies to all commands, and asks for the length of a key with a command such as `LLEN`.
    ///
    /// # Errors
    ///
    /// See [`TargetConnection::wait_for_replies`].
    pub fn length(&mut self, command: &str, name: &[u8]) -> Result<u64, TargetError> {
        self.wait_for_replies(READ_TIMEOUT)?;
        match self.call(&[command.as_bytes(), name], READ_TIMEOUT)? {
            Reply::Error(text) => Err(TargetError::Rejected(String::from_utf8_lossy(&text).into_owned())),
            reply => Ok(reply.as_int().map_or(0, i64::unsigned_abs)),
        }
    }

    /// Reads one reply.
    fn receive_reply(&mut self, within: Duration) -> Result<(), TargetError> {
        match self.stream.receive(within).map_err(TargetError::Broken)? {
            Reply::Error(text) if text == NOT_IMPORTING.as_bytes() => Err(TargetError::NotImporting),
            Reply::Error(text) if text.starts_with(b"OOM ") => {
                Err(TargetError::Full { peer: self.peer.clone(), reply: String::from_utf8_lossy(&text).into_owned() })
            }
            Reply::Error(text) => Err(TargetError::Rejected(String::from_utf8_lossy(&text).into_owned())),
            _ => {
                self.pending -= 1;
                Ok(())
            }
        }
    }
}
