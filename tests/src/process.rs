//! The process of a server: its port, folder, log and exit.

use crate::ports::free_address;
use crate::wait::{poll, poll_for, wait_until};
use larder_client::connection::{Connection, Error};
use larder_client::resp::Reply;
use std::ffi::OsString;
use std::fmt;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{env, io};

const START_LINE_WAIT_MAX: Duration = Duration::from_secs(1);

/// The path of another server to test, instead of this workspace's.
const OTHER_SERVER: &str = "LARDER_TEST_SERVER";

/// Cargo sets this for the tests of the package with the binary.
const OWN_SERVER: &str = "CARGO_BIN_EXE_larder-under-test";

/// Why a server did not become ready.
#[derive(Debug)]
pub(crate) enum StartError {
    Exited(ExitStatus),
    NoReply(SocketAddr),
    Loading,
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited(status) => write!(f, "it exited with {status}"),
            Self::NoReply(address) => write!(f, "it does not reply on {address}"),
            Self::Loading => write!(f, "it still replies LOADING"),
        }
    }
}

/// A running server. Dropping it kills the server and removes its folder.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    folder: PathBuf,
    address: SocketAddr,
}

impl Process {
    /// Starts a server with the flags that tests rely on, and waits until it answers. `flags` (name and value)
    /// override the defaults.
    pub(crate) fn start(flags: &[(&str, &str)]) -> Self {
        Self::start_program(&binary(), flags)
    }

    /// Like [`Process::start`], for another program.
    pub(crate) fn start_program(program: &Path, flags: &[(&str, &str)]) -> Self {
        let mut process = Self::spawn(program, flags);
        if let Err(failure) = process.wait_until_ready() {
            panic!("the server did not start: {failure}\n{}", process.log_tail());
        }
        process
    }

    fn spawn(program: &Path, flags: &[(&str, &str)]) -> Self {
        let folder = new_folder();
        let address = free_address();
        let port = address.port().to_string();
        let mut command = Command::new(program);
        remove_own_settings(&mut command);
        command.args(arguments(&port, &folder, flags));
        Self::run(command, folder, address)
    }

    /// Runs a command in a folder, and writes its output to the log there. The command should listen on
    /// `address`.
    pub(crate) fn run(command: Command, folder: PathBuf, address: SocketAddr) -> Self {
        let log = File::create(log_file(&folder)).expect("the log file can be created");
        Self::run_into(log, command, folder, address)
    }

    /// Like [`Process::run`], with another file or a pipe for the output.
    pub(crate) fn run_into(log: File, command: Command, folder: PathBuf, address: SocketAddr) -> Self {
        Self { child: spawn(command, &folder, log), folder, address }
    }

    pub(crate) fn wait_until_ready(&mut self) -> Result<(), StartError> {
        let answer = poll(|| match self.exit_status() {
            Some(status) => Some(Err(StartError::Exited(status))),
            None => probe(self.address).ok().map(Ok),
        });
        answer.unwrap_or_else(|| probe(self.address))?;
        // A server answers a moment before it logs that it is ready. Its log may also be elsewhere, or quiet.
        let has_logged = || ["Ready to accept", "not serving keys"].iter().any(|text| self.log().contains(text));
        poll_for(START_LINE_WAIT_MAX, || has_logged().then_some(()));
        Ok(())
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// The exit status, if the process has ended.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("a child can be waited for")
    }

    /// The complete log of the server.
    pub(crate) fn log(&self) -> String {
        read_log(&log_file(&self.folder))
    }

    pub(crate) fn log_tail(&self) -> String {
        log_tail(&log_file(&self.folder))
    }

    pub(crate) fn log_file(&self) -> PathBuf {
        log_file(&self.folder)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // These fail only if the server has exited by itself, or the folder is gone.
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = fs::remove_dir_all(&self.folder);
    }
}

/// Starts a server in a folder. On Linux, it ends with the calling thread.
pub(crate) fn spawn(mut command: Command, folder: &Path, log: File) -> Child {
    command.stdin(Stdio::null()).current_dir(folder);
    command.stdout(log.try_clone().expect("a file handle can be copied")).stderr(log);
    kill_with_test(&mut command);
    command.spawn().unwrap_or_else(|error| panic!("{command:?} does not start: {error}"))
}

/// The end of a log, for failure messages.
pub(crate) fn log_tail(file: &Path) -> String {
    const LINES: usize = 20;
    let log = read_log(file);
    let lines: Vec<_> = log.lines().collect();
    format!("last lines of its log:\n{}", lines[lines.len().saturating_sub(LINES)..].join("\n"))
}

fn read_log(file: &Path) -> String {
    fs::read(file).map_or_else(|error| format!("(no log: {error})"), |log| String::from_utf8_lossy(&log).into_owned())
}

pub(crate) fn log_file(folder: &Path) -> PathBuf {
    folder.join("server.log")
}

/// Removes Larder's settings from the environment. The user may have set them for another server.
pub(crate) fn remove_own_settings(command: &mut Command) {
    let own = env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("LARDER_"));
    own.for_each(|(name, _)| {
        command.env_remove(name);
    });
}

/// Sends a signal to a process, given by its name without `SIG`, such as `INT`. Returns whether the process exists.
///
/// # Panics
///
/// If the name is unknown.
pub fn send_signal(process_id: u32, name: &str) -> bool {
    let number = match name {
        "ABRT" => libc::SIGABRT,
        "ALRM" => libc::SIGALRM,
        "BUS" => libc::SIGBUS,
        "CONT" => libc::SIGCONT,
        "FPE" => libc::SIGFPE,
        "HUP" => libc::SIGHUP,
        "ILL" => libc::SIGILL,
        "INT" => libc::SIGINT,
        "KILL" => libc::SIGKILL,
        "PIPE" => libc::SIGPIPE,
        "QUIT" => libc::SIGQUIT,
        "SEGV" => libc::SIGSEGV,
        "STOP" => libc::SIGSTOP,
        "TERM" => libc::SIGTERM,
        "XFSZ" => libc::SIGXFSZ,
        _ => panic!("there is no signal {name}"),
    };
    // Other numbers would name groups of processes.
    let Ok(id @ 1..) = libc::pid_t::try_from(process_id) else { return false };
    // SAFETY: the call takes only numbers.
    unsafe { libc::kill(id, number) == 0 }
}

/// Like [`send_signal`], for a process that must exist. After `STOP`, it waits until the process has stopped.
pub(crate) fn signal(process_id: u32, name: &str) {
    assert!(send_signal(process_id, name), "the server has ended");
    if name == "STOP" {
        wait_until("every thread of the server is stopped", || is_stopped(process_id));
    }
}

/// Whether all threads of a process are stopped. Also true if the system does not provide the state.
fn is_stopped(process_id: u32) -> bool {
    let Ok(threads) = fs::read_dir(format!("/proc/{process_id}/task")) else { return true };
    threads.flatten().all(|thread| {
        let stat = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        // The state follows the name, which is in parentheses and may contain any characters.
        stat.rsplit_once(") ").is_none_or(|(_, rest)| rest.starts_with('T'))
    })
}

/// Lowers the limit of open files of a running process to the number that are open now. Returns the old limit.
#[cfg(target_os = "linux")]
pub(crate) fn use_up_descriptors(process_id: u32) -> u64 {
    let is_open = |number: &u64| Path::new(&format!("/proc/{process_id}/fd/{number}")).is_symlink();
    let lowest_free = (0..).find(|number| !is_open(number)).expect("the range is infinite");
    change_open_files(process_id, lowest_free)
}

/// Changes the limit of open files of a running process. Returns the old limit.
#[cfg(target_os = "linux")]
pub(crate) fn change_open_files(process_id: u32, limit: u64) -> u64 {
    let process_id = process_id as libc::pid_t;
    let mut limits = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: each pointer refers to a local of the right type, or is null, which the call allows.
    let read = unsafe { libc::prlimit(process_id, libc::RLIMIT_NOFILE, std::ptr::null(), &raw mut limits) };
    let before = std::mem::replace(&mut limits.rlim_cur, limit);
    // SAFETY: as above.
    let written = unsafe { libc::prlimit(process_id, libc::RLIMIT_NOFILE, &raw const limits, std::ptr::null_mut()) };
    assert_eq!((read, written), (0, 0), "the limits of a child can be changed");
    before
}

/// Starts a program with a limit of open files that it cannot raise.
#[cfg(unix)]
pub(crate) fn limit_open_files(command: &mut Command, limit: u64) {
    use std::os::unix::process::CommandExt;
    let set = move || {
        let limits = libc::rlimit { rlim_cur: limit, rlim_max: limit };
        // SAFETY: the call reads a local of the right type. It takes no lock, as required between fork and
        // exec.
        match unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limits) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    };
    // SAFETY: the closure only makes the call above and, if it fails, reads `errno`.
    unsafe { command.pre_exec(set) };
}

/// Starts a program with descriptors that are already in use, as if its parent had leaked them.
#[cfg(unix)]
pub(crate) fn leak_descriptors(command: &mut Command, numbers: std::ops::Range<i32>) {
    use std::os::unix::process::CommandExt;
    let leak = move || {
        // SAFETY: the call takes no pointer and no lock. What it replaces would be closed by exec.
        let has_failed = numbers.clone().any(|number| unsafe { libc::dup2(libc::STDIN_FILENO, number) } < 0);
        if has_failed { Err(io::Error::last_os_error()) } else { Ok(()) }
    };
    // SAFETY: the closure only makes the calls above and, if one fails, reads `errno`.
    unsafe { command.pre_exec(leak) };
}

/// The program under test.
fn binary() -> PathBuf {
    other_server().map_or_else(own_binary, PathBuf::from)
}

/// Whether the tests run against another server instead of this workspace's.
pub(crate) fn is_other_server() -> bool {
    other_server().is_some()
}

fn other_server() -> Option<OsString> {
    env::var_os(OTHER_SERVER).filter(|path| !path.is_empty())
}

/// This workspace's program. Cargo provides its path. If a test is started by hand, the program is next to the
/// test's folder.
pub fn own_binary() -> PathBuf {
    env::var_os(OWN_SERVER).map_or_else(beside_the_test, PathBuf::from)
}

fn beside_the_test() -> PathBuf {
    let test = env::current_exe().expect("a program knows its own path");
    let folder = test.parent().and_then(Path::parent).expect("tests are built two folders deep");
    folder.join("larder-under-test").with_extension(env::consts::EXE_EXTENSION)
}

fn arguments(port: &str, folder: &Path, flags: &[(&str, &str)]) -> Vec<OsString> {
    let folder = folder.to_str().expect("temporary folders have plain names");
    let defaults = [
        ("--port", port),
        ("--bind", "127.0.0.1"),
        ("--dir", folder),
        ("--save", ""),
        ("--appendonly", "no"),
        ("--protected-mode", "no"),
        ("--enable-debug-command", "yes"),
    ];
    let kept = defaults.iter().filter(|(name, _)| !flags.iter().any(|(other, _)| other == name));
    kept.chain(flags).flat_map(|(name, value)| [name.into(), value.into()]).collect()
}

pub(crate) fn new_folder() -> PathBuf {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    let number = NUMBER.fetch_add(1, Ordering::Relaxed);
    let folder = env::temp_dir().join(format!("larder-test-{}-{number}", std::process::id()));
    fs::create_dir_all(&folder).expect("a temporary folder can be created");
    folder
}

/// Checks that a server at this address is ready. Any reply to PING counts, because a password may be required. The
/// exception is `LOADING`.
///
/// When this returns, the server has already closed the connection that was used.
fn probe(address: SocketAddr) -> Result<(), StartError> {
    let reply = Connection::open(address).and_then(|mut connection| {
        let reply = connection.call(&["PING"])?;
        connection.call(&["QUIT"])?;
        match connection.receive() {
            Err(Error::Closed) => Ok(reply),
            other => other,
        }
    });
    match reply {
        Ok(Reply::Error(text)) if text.starts_with(b"LOADING") => Err(StartError::Loading),
        Ok(_) => Ok(()),
        Err(_) => Err(StartError::NoReply(address)),
    }
}

/// Makes the system kill the server if the thread that started it ends without running destructors.
#[cfg(target_os = "linux")]
pub fn kill_with_test(command: &mut Command) {
    use std::os::unix::process::CommandExt;
    let ask = || {
        // SAFETY: the system call takes only numbers. It accesses no memory and takes no lock, as required
        // between fork and exec.
        match unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    };
    // SAFETY: the closure only makes the call above and, if it fails, reads `errno`.
    unsafe { command.pre_exec(ask) };
}

#[cfg(not(target_os = "linux"))]
pub fn kill_with_test(_: &mut Command) {}
