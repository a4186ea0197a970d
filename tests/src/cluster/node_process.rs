//! The process of one cluster node, across restarts.

use super::WAIT_MAX;
use super::clock::SimulatedClock;
use super::slow_disk::SlowDisk;
use crate::launch::ProgramOutput;
use crate::ports::free_address;
use crate::process::{self, own_binary};
use crate::wait::{poll, wait_long};
use larder_test_network::namespace;
use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct NodeProcess {
    pub(super) address: SocketAddr,
    pub(super) bus_port: u16,
    pub(super) folder: PathBuf,
    pub(super) flags: Vec<(String, String)>,
    pub(super) join_method: JoinMethod,
    /// The network namespace of the node, if it has its own.
    pub(super) network: Option<Arc<File>>,
    /// The node's simulated clock, if it has one.
    pub(super) clock: Option<SimulatedClock>,
    /// The disk whose syncs a test can delay, if the node has one.
    pub(super) slow_disk: Option<SlowDisk>,
    /// The incarnation that the cluster knew when the node was last killed.
    pub(super) last_incarnation: Option<String>,
    child: Option<Child>,
    is_paused: bool,
}

/// How a node becomes a member of a cluster.
#[derive(Debug)]
pub(super) enum JoinMethod {
    /// It founds the cluster together with the other founders.
    Founder,
    /// It joins the other nodes.
    Join,
    /// As configured in this file.
    File(PathBuf),
    /// It waits for an operator.
    Manual,
    /// It does not: it is an independent server.
    Alone,
}

impl NodeProcess {
    pub(super) fn new(folder: &Path, number: usize, join_method: JoinMethod) -> Self {
        Self::at(free_address(), free_address().port(), folder, number, join_method)
    }

    pub(super) fn at(
        address: SocketAddr,
        bus_port: u16,
        folder: &Path,
        number: usize,
        join_method: JoinMethod,
    ) -> Self {
        let folder = folder.join(format!("node-{number}"));
        fs::create_dir_all(&folder).expect("a folder can be created");
        Self {
            address,
            bus_port,
            folder,
            flags: Vec::new(),
            join_method,
            network: None,
            clock: None,
            slow_disk: None,
            last_incarnation: None,
            child: None,
            is_paused: false,
        }
    }

    /// Starts the process, and waits until it accepts clients or has exited.
    #[track_caller]
    pub(super) fn run(&mut self, arguments: &[String], folder: &Path) {
        self.start(arguments, folder);
        self.wait_until_reachable();
    }

    /// Starts the process without waiting.
    #[track_caller]
    pub(super) fn start(&mut self, arguments: &[String], folder: &Path) {
        assert!(self.child.is_none(), "the node is already running");
        self.child = Some(self.spawn(arguments, folder));
    }

    /// Waits until the process accepts clients or has exited.
    #[track_caller]
    pub(super) fn wait_until_reachable(&mut self) {
        let started = poll(|| (TcpStream::connect(self.address).is_ok() || self.status().is_some()).then_some(()));
        assert!(started.is_some(), "the node does not listen; {}", self.log_tail());
    }

    /// Starts the process, and waits until it exits.
    #[track_caller]
    pub(super) fn run_until_exit(&mut self, arguments: &[String], folder: &Path) -> ProgramOutput {
        assert!(self.child.is_none(), "the node is already running");
        let before = self.log().len();
        self.child = Some(self.spawn(arguments, folder));
        let status = poll(|| self.status());
        let printed = self.log().split_off(before);
        self.kill();
        let status = status.unwrap_or_else(|| panic!("the node does not exit; it printed:\n{printed}"));
        ProgramOutput { status, stdout: printed, stderr: String::new() }
    }

    fn spawn(&self, arguments: &[String], folder: &Path) -> Child {
        let log = File::options().create(true).append(true).open(self.log_file()).expect("the log file can be opened");
        let mut command = Command::new(own_binary());
        command.args(arguments);
        process::remove_own_settings(&mut command);
        if let Some(clock) = &self.clock {
            clock.apply_to(&mut command);
        }
        if let Some(disk) = &self.slow_disk {
            disk.apply_to(&mut command);
        }
        if let Some(network) = &self.network {
            namespace::start_within(&mut command, network);
        }
        process::spawn(command, folder, log)
    }

    fn status(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.try_wait().expect("a child can be waited for")
    }

    /// Whether the process has exited without being stopped.
    pub(super) fn has_exited(&mut self) -> bool {
        self.status().is_some()
    }

    pub(super) fn is_running(&self) -> bool {
        self.child.is_some()
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_running() && !self.is_paused
    }

    /// Sends SIGKILL without waiting for the end.
    pub(super) fn send_kill(&mut self) {
        if let Some(child) = &mut self.child {
            // This fails only if the process has already exited.
            let _ = child.kill();
        }
    }

    pub(super) fn kill(&mut self) {
        self.send_kill();
        if let Some(mut child) = self.child.take() {
            let _ = child.wait();
        }
        self.is_paused = false;
    }

    /// Sends SIGTERM and waits for the end.
    #[track_caller]
    pub(super) fn stop(&mut self) {
        process::signal(self.id(), "TERM");
        self.wait_for_end();
    }

    /// Waits until the process has exited.
    #[track_caller]
    pub(super) fn wait_for_end(&mut self) {
        wait_long(WAIT_MAX, "the node stops", || (self.has_exited(), self.log_tail()));
        self.kill();
    }

    /// Deletes everything in its folder except the log.
    pub(super) fn empty(&self) {
        assert!(!self.is_running(), "a node's folder can't be emptied while it runs");
        let kept = self.log_file();
        for entry in fs::read_dir(&self.folder).expect("the folder can be read").flatten() {
            let path = entry.path();
            let removed = match path.is_dir() {
                true => fs::remove_dir_all(&path),
                false if path == kept => Ok(()),
                false => fs::remove_file(&path),
            };
            removed.expect("the node's files can be removed");
        }
    }

    pub(super) fn pause(&mut self) {
        process::signal(self.id(), "STOP");
        self.is_paused = true;
    }

    pub(super) fn resume(&mut self) {
        process::signal(self.id(), "CONT");
        self.is_paused = false;
    }

    pub(super) fn id(&self) -> u32 {
        self.child.as_ref().expect("the node runs").id()
    }

    pub(super) fn log_file(&self) -> PathBuf {
        process::log_file(&self.folder)
    }

    pub(super) fn log(&self) -> String {
        fs::read(self.log_file()).map_or_else(|_| String::new(), |log| String::from_utf8_lossy(&log).into_owned())
    }

    pub(super) fn log_tail(&self) -> String {
        process::log_tail(&self.log_file())
    }
}
