//! A server process for one test, with a first connection to it.

use crate::client::TestClient;
use crate::process::{self, Process, is_other_server, signal};
use crate::programs;
use crate::wait::wait_until;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::process::ExitStatus;

/// A server for one test, on a free port and in an empty folder. Dropping it kills the server.
///
/// It also acts as a [`TestClient`], using its first connection. A node belongs to the thread that started it, and
/// does not outlive it.
#[derive(Debug)]
pub struct Node {
    client: TestClient,
    process: Process,
}

impl Node {
    /// Starts a server that saves nothing, asks for no password and allows DEBUG.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with more flags, or with other values for the usual ones: `&[("--requirepass", "secret")]`.
    pub fn start_with(flags: &[(&str, &str)]) -> Self {
        Self::from_process(Process::start(flags))
    }

    /// Starts a server with this number of workers, so that connections run on different threads. Other servers
    /// ignore the number.
    pub fn with_workers(count: usize) -> Self {
        let count = count.to_string();
        if is_other_server() { Self::start() } else { Self::start_with(&[("--workers", &count)]) }
    }

    /// Wraps a process that already answers.
    pub(crate) fn from_process(process: Process) -> Self {
        let client = TestClient::open(process.address(), process.log_file());
        Self { client, process }
    }

    /// Starts the `redis-server` on the PATH as a reference. Panics if there is none.
    pub fn reference(flags: &[(&str, &str)]) -> Self {
        Self::from_process(Process::start_program(&programs::REDIS.path(), flags))
    }

    /// Starts a `valkey-server`. Panics if there is none.
    pub fn valkey(flags: &[(&str, &str)]) -> Self {
        Self::from_process(Process::start_program(&programs::VALKEY.path(), flags))
    }

    /// Starts a `redis-server` of version 8. Panics if there is none.
    pub fn redis_8(flags: &[(&str, &str)]) -> Self {
        Self::from_process(Process::start_program(&programs::REDIS_8.path(), flags))
    }

    /// Starts a server. Returns `None`, so that the test is skipped, if it is compatible only with a Redis
    /// older than `version`.
    pub fn since(version: &str) -> Option<Self> {
        let mut node = Self::start();
        let seen = node.redis_version();
        let is_since = numbers(&seen) >= numbers(version);
        if !is_since {
            assert!(
                is_other_server(),
                "this test would never run: it needs Redis {version}, and Larder reports {seen}"
            );
            eprintln!("skipped: needs Redis {version}, and this server is {seen}");
        }
        is_since.then_some(node)
    }

    /// Starts a server. Returns `None`, so that the test is skipped, if it is not Larder.
    pub fn larder() -> Option<Self> {
        let mut node = Self::start();
        let is_larder = !is_other_server() || node.info("larder_version").is_some();
        if !is_larder {
            eprintln!("skipped: this test is only for Larder");
        }
        is_larder.then_some(node)
    }

    /// The Redis version that the server reports.
    pub fn redis_version(&mut self) -> String {
        self.info("redis_version").expect("INFO tells the version")
    }

    /// A field of `INFO everything`.
    pub fn info(&mut self, field: &str) -> Option<String> {
        let info = self.client.call("INFO everything");
        let info = String::from_utf8_lossy(info.as_bytes().expect("INFO answers a text")).into_owned();
        let line = info.lines().find(|line| line.split(':').next() == Some(field))?;
        Some(line[field.len() + 1..].to_owned())
    }

    /// Opens another connection.
    pub fn connect(&self) -> TestClient {
        self.connect_to(self.address())
    }

    /// Opens another connection, to another address of the server.
    pub fn connect_to(&self, address: SocketAddr) -> TestClient {
        TestClient::open(address, self.process.log_file())
    }

    /// Opens another connection with RESP3.
    pub fn resp3(&self) -> TestClient {
        let mut client = self.connect();
        client.check_matches("HELLO 3", "{*\"proto\": 3, *}");
        client
    }

    /// The server's address.
    pub fn address(&self) -> SocketAddr {
        self.process.address()
    }

    /// The server's folder.
    pub fn folder(&self) -> &Path {
        self.process.folder()
    }

    /// The server's process id.
    pub fn process_id(&self) -> u32 {
        self.process.id()
    }

    /// Lowers the server's limit of open files to the number that are open now. Returns the old limit, for
    /// [`Node::allow_open_files`].
    #[cfg(target_os = "linux")]
    pub fn use_up_descriptors(&self) -> u64 {
        process::use_up_descriptors(self.process_id())
    }

    /// Sets the server's limit of open files.
    #[cfg(target_os = "linux")]
    pub fn allow_open_files(&self, limit: u64) {
        process::change_open_files(self.process_id(), limit);
    }

    /// Sends SIGTERM, as a service manager does.
    pub fn terminate(&self) {
        self.signal("TERM");
    }

    /// Sends a signal, given by its name without `SIG`, such as `INT`.
    pub fn signal(&self, name: &str) {
        signal(self.process_id(), name);
    }

    /// A field of `INFO everything` that is an integer.
    #[track_caller]
    pub fn info_number(&mut self, field: &str) -> i64 {
        let text = self.info(field).unwrap_or_else(|| panic!("INFO has no field {field}"));
        text.parse().unwrap_or_else(|_| panic!("INFO's {field} is no whole number: {text}"))
    }

    /// Waits until the server has exited, and returns the status.
    #[track_caller]
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        let mut status = None;
        wait_until("the server has exited", || {
            status = self.process.exit_status();
            status.is_some()
        });
        status.expect("it was just seen")
    }

    /// The complete log of the server.
    pub fn log(&self) -> String {
        self.process.log()
    }
}

impl Deref for Node {
    type Target = TestClient;

    fn deref(&self) -> &TestClient {
        &self.client
    }
}

impl DerefMut for Node {
    fn deref_mut(&mut self) -> &mut TestClient {
        &mut self.client
    }
}

/// A version such as `"7.2.4"` as numbers, for comparisons.
fn numbers(version: &str) -> Vec<u32> {
    version.split('.').map_while(|part| part.parse().ok()).collect()
}
