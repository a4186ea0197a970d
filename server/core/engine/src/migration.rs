//! Keys that `MIGRATE` copies to another server. A command cannot wait for a socket, so a thread of the layer above
//! sends the keys, and the command looks for the result.

use larder_tls::context::ClientConfig;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Migrations that may run at a time.
const RUNNING_MAX: usize = 64;

/// Keys for another server.
pub struct MigrationJob {
    pub host: String,
    pub port: u16,
    /// The address to connect from; `None` lets the system choose.
    pub source: Option<std::net::IpAddr>,
    pub tls: Option<Arc<ClientConfig>>,
    /// The words of `AUTH`, if the other server needs it.
    pub auth: Vec<Vec<u8>>,
    pub db: i64,
    /// For connecting, and for each reply.
    pub timeout: Duration,
    /// Whether the command is `RESTORE-ASKING`, which the nodes of a Redis Cluster need.
    pub is_asking: bool,
    pub keys: Vec<MigratingKey>,
}

/// A key and its value on the way to another server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MigratingKey {
    pub name: Vec<u8>,
    /// The value in the format of `DUMP`, and the milliseconds until it expires, or 0. `None` deletes the key there.
    pub value: Option<(Vec<u8>, u64)>,
    /// Whether the key may exist there.
    pub replaces: bool,
}

/// Why keys were not copied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MigrationError {
    Connect,
    Write,
    Read,
    /// The error reply of the other server.
    Target(String),
}

/// The result for each key.
pub type MigrationResult = Vec<Result<(), MigrationError>>;

type RunMigration = dyn Fn(MigrationJob) -> MigrationResult + Send + Sync;

/// Starts migrations.
#[derive(Default)]
pub struct Migrations {
    run: OnceLock<Arc<RunMigration>>,
    running: Arc<AtomicUsize>,
}

impl Migrations {
    /// Sets the function that sends keys. It may block. Called once.
    pub fn set_runner(&self, run: Arc<RunMigration>) {
        // A second call would come from the same node and change nothing.
        let _ = self.run.set(run);
    }

    /// Sends keys on a thread of their own. The result appears in the returned cell. `None` if too many migrations are
    /// running.
    pub fn start(&self, job: MigrationJob) -> Option<Arc<OnceLock<MigrationResult>>> {
        let run = self.run.get()?.clone();
        if self.running.fetch_add(1, Relaxed) >= RUNNING_MAX {
            self.running.fetch_sub(1, Relaxed);
            return None;
        }
        let result = Arc::new(OnceLock::new());
        let (cell, running) = (result.clone(), self.running.clone());
        let thread = std::thread::Builder::new().name("larder-migrate".to_owned()).spawn(move || {
            let _ = cell.set(run(job));
            running.fetch_sub(1, Relaxed);
        });
        if thread.is_err() {
            self.running.fetch_sub(1, Relaxed);
            return None;
        }
        Some(result)
    }
}

/// The migration that a connection's command waits for.
pub struct PendingMigration {
    pub result: Arc<OnceLock<MigrationResult>>,
    /// The keys as they were sent.
    pub sent: Vec<MigratingKey>,
    /// When each of them expires, in milliseconds since 1970.
    pub expiries: Vec<Option<u64>>,
    /// The first error so far.
    pub error: Option<MigrationError>,
    /// How often changed keys were sent again.
    pub rounds: u32,
}
