//! Starts the servers under test, each on a free port in its own folder, and makes sure that they are stopped.

use crate::error::BenchError;
use crate::os;
use crate::reply::Protocol;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use std::{env, thread};

/// How to start a server.
#[derive(Clone, Debug, PartialEq)]
pub struct ServerSpec {
    pub name: String,
    pub protocol: Protocol,
    /// Whether it supports more than GET and SET.
    pub supports_all_commands: bool,
    /// The program and its arguments. `{port}` and `{dir}` are placeholders.
    pub command: Vec<String>,
}

impl ServerSpec {
    /// Larder, with this path.
    pub fn larder(name: &str, program: &Path, workers: usize) -> Self {
        let program = program.display().to_string();
        let workers = workers.to_string();
        let head = [program.as_str(), "--port", "{port}", "--bind", "127.0.0.1", "--workers", &workers];
        Self::resp(name, head.iter().chain(&NO_PERSISTENCE))
    }

    /// The Redis on the PATH.
    pub fn redis() -> Self {
        let head = ["redis-server", "--port", "{port}", "--bind", "127.0.0.1"];
        Self::resp("redis", head.iter().chain(&NO_PERSISTENCE))
    }

    /// The memcached on the PATH, with one thread and without UDP.
    pub fn memcached() -> Self {
        let words = "memcached -p {port} -l 127.0.0.1 -t 1 -m 4096 -U 0";
        // As root, memcached requires the name of a user to switch to.
        let user = ["-u", "root"].map(str::to_owned);
        let command = words.split(' ').map(str::to_owned).chain(user).collect();
        Self { name: "memcached".to_owned(), protocol: Protocol::Memcache, supports_all_commands: false, command }
    }

    /// The `constant` server of this program, which shows the minimum cost for any server.
    ///
    /// # Errors
    ///
    /// [`BenchError::Io`] if the path of this program is unknown.
    pub fn constant(value_length: usize) -> Result<Self, BenchError> {
        let program = env::current_exe().map_err(BenchError::io("cannot find the path of this program"))?;
        let value_length = value_length.to_string();
        let command = [&program.display().to_string(), "constant", "--port", "{port}", "--value-length", &value_length];
        Ok(Self { supports_all_commands: false, ..Self::resp("constant", command.iter()) })
    }

    fn resp<'a>(name: &str, command: impl Iterator<Item = &'a &'a str>) -> Self {
        let command = command.map(|word| (*word).to_owned()).collect();
        Self { name: name.to_owned(), protocol: Protocol::Resp, supports_all_commands: true, command }
    }

    /// Parses `[memcache:]name=command line`. Words may be quoted with ' or ".
    ///
    /// # Errors
    ///
    /// [`BenchError::Usage`], which says what is missing.
    pub fn parse(text: &str) -> Result<Self, BenchError> {
        let (head, line) = text
            .split_once('=')
            .ok_or_else(|| BenchError::Usage(format!("{text:?} has no `=`; write NAME=COMMAND LINE")))?;
        let (protocol, name) = match head.strip_prefix("memcache:") {
            Some(name) => (Protocol::Memcache, name),
            None => (Protocol::Resp, head),
        };
        let command = words(line)?;
        if name.is_empty() || command.is_empty() {
            return Err(BenchError::Usage(format!("{text:?} lacks a name or a command; write NAME=COMMAND LINE")));
        }
        if !command.iter().any(|word| word.contains("{port}")) {
            return Err(BenchError::Usage(format!(
                "the command line of {name} has no {{port}} placeholder for the port to listen on"
            )));
        }
        Ok(Self { name: name.to_owned(), protocol, supports_all_commands: protocol == Protocol::Resp, command })
    }

    /// Whether the program exists, as a path or on the PATH.
    pub fn is_installed(&self) -> bool {
        let program = Path::new(&self.command[0]);
        if program.components().count() > 1 {
            return program.is_file();
        }
        env::var_os("PATH").is_some_and(|path| env::split_paths(&path).any(|folder| folder.join(program).is_file()))
    }

    /// The first line of the program's version output.
    pub fn version(&self) -> Option<String> {
        let output = Command::new(&self.command[0]).arg("--version").stdin(Stdio::null()).output().ok()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.lines().next().map(|line| line.trim().to_owned()).filter(|_| output.status.success())
    }
}

/// The servers must not spend time on files, and need no login.
const NO_PERSISTENCE: [&str; 6] = ["--save", "", "--appendonly", "no", "--protected-mode", "no"];

/// Splits a command line at spaces. Quotes preserve spaces, and an empty pair of quotes is an empty word.
fn words(line: &str) -> Result<Vec<String>, BenchError> {
    let (mut words, mut word, mut quote): (Vec<String>, Option<String>, Option<char>) = (Vec::new(), None, None);
    for character in line.chars() {
        match quote {
            Some(open) if open == character => quote = None,
            None if character == '"' || character == '\'' => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            None if character == ' ' => words.extend(word.take()),
            _ => word.get_or_insert_default().push(character),
        }
    }
    match quote {
        Some(open) => Err(BenchError::Usage(format!("the quote {open} is not closed in {line:?}"))),
        None => Ok(words.into_iter().chain(word).collect()),
    }
}

/// A running server. Dropping it ends the process and removes its folder.
pub struct ServerProcess {
    child: Child,
    address: SocketAddr,
    log: PathBuf,
    /// Fields are dropped after `drop` has run, so the process has ended before the folder is removed.
    folder: ServerDir,
}

/// How long a server may take to answer for the first time.
const START_TIMEOUT: Duration = Duration::from_secs(10);

impl ServerProcess {
    /// Starts a server, and waits until it answers. If `cores` is set, it runs only on those.
    ///
    /// # Errors
    ///
    /// [`BenchError::Server`] with its last output if it exits or does not answer. [`BenchError::Io`] if it cannot be
    /// run.
    pub fn start(spec: &ServerSpec, cores: Option<&[usize]>) -> Result<Self, BenchError> {
        Self::start_within(START_TIMEOUT, spec, cores)
    }

    /// Like [`ServerProcess::start`], for a server that loads much data first.
    ///
    /// # Errors
    ///
    /// See [`ServerProcess::start`].
    pub fn start_within(limit: Duration, spec: &ServerSpec, cores: Option<&[usize]>) -> Result<Self, BenchError> {
        let name = &spec.name;
        let folder = ServerDir::new().map_err(BenchError::io("cannot create a temporary directory"))?;
        let log = folder.0.join("output.log");
        let port = free_port().map_err(BenchError::io("cannot find a free port"))?;
        let affinity = cores.map_or(String::new(), |cores| format!(" on core {cores:?}"));
        let child = spawn(spec, cores, port, &folder.0, &log)
            .map_err(BenchError::io(format!("cannot start {name} ({}){affinity}", spec.command[0])))?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let mut running = Self { child, address, log, folder };
        running.wait_until_ready(limit, spec)?;
        Ok(running)
    }

    /// Stops the server, so that it uses no CPU time, or resumes it.
    ///
    /// # Errors
    ///
    /// [`BenchError::Io`] if the process has ended.
    pub fn pause(&self, on: bool) -> Result<(), BenchError> {
        os::pause(self.pid(), on).map_err(BenchError::io("cannot pause or resume a server"))
    }

    /// The server's working directory.
    pub fn folder(&self) -> &Path {
        &self.folder.0
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    fn wait_until_ready(&mut self, limit: Duration, spec: &ServerSpec) -> Result<(), BenchError> {
        let started = Instant::now();
        loop {
            let responds = ping(self.address, spec.protocol);
            let exit_status =
                self.child.try_wait().map_err(BenchError::io("cannot check whether a server is running"))?;
            if let Some(status) = exit_status {
                return Err(BenchError::Server(format!(
                    "{} exited during startup ({status}){}",
                    spec.name,
                    self.output_tail()
                )));
            }
            if responds {
                return Ok(());
            }
            if started.elapsed() > limit {
                let (name, seconds) = (&spec.name, limit.as_secs());
                return Err(BenchError::Server(format!(
                    "{name} did not respond within {seconds} s{}",
                    self.output_tail()
                )));
            }
            if os::interrupted() {
                return Err(BenchError::Interrupted);
            }
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Whether the process is running. If not, it remains a zombie until this is dropped.
    pub fn is_alive(&self) -> bool {
        fs::read_to_string(format!("/proc/{}/stat", self.pid())).is_ok_and(|stat| !stat.contains(") Z "))
    }

    /// The end of the server's output, after a colon. Empty if there was no output.
    pub fn output_tail(&self) -> String {
        let text = fs::read(&self.log).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        match lines.len() {
            0 => String::new(),
            count => format!("; its last output:\n{}", lines[count.saturating_sub(15)..].join("\n")),
        }
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        // The data is not needed, so SIGKILL is fine. These fail only if the process has ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn spawn(spec: &ServerSpec, cores: Option<&[usize]>, port: u16, folder: &Path, log: &Path) -> std::io::Result<Child> {
    let output = File::create(log)?;
    let (port, folder_text) = (port.to_string(), folder.display().to_string());
    let fill_in = |word: &String| word.replace("{port}", &port).replace("{dir}", &folder_text);
    let mut command = Command::new(fill_in(&spec.command[0]));
    command.args(spec.command[1..].iter().map(fill_in)).current_dir(folder);
    command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
    os::bind_child_to_parent(&mut command, cores)?;
    command.spawn()
}

/// Returns a free port. If another process takes it first, the server fails to start.
pub fn free_port() -> std::io::Result<u16> {
    Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port())
}

fn ping(address: SocketAddr, protocol: Protocol) -> bool {
    let (request, expected): (&[u8], &[u8]) = match protocol {
        Protocol::Resp => (b"*1\r\n$4\r\nPING\r\n", b"+PONG"),
        Protocol::Memcache => (b"version\r\n", b"VERSI"),
    };
    let probe = || {
        let mut socket = TcpStream::connect(address)?;
        socket.set_read_timeout(Some(Duration::from_secs(1)))?;
        socket.write_all(request)?;
        let mut start = [0; 5];
        socket.read_exact(&mut start)?;
        std::io::Result::Ok(start)
    };
    probe().is_ok_and(|start| start == expected)
}

/// A temporary directory that is removed on drop.
struct ServerDir(PathBuf);

impl ServerDir {
    fn new() -> std::io::Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = env::temp_dir().join(format!("larder-compare-{}-{number}", std::process::id()));
        fs::create_dir(&path)?;
        Ok(Self(path))
    }
}

impl Drop for ServerDir {
    fn drop(&mut self) {
        // The system will clean up anything that remains.
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_lines_split_at_spaces_outside_quotes() {
        assert_eq!(words(r#"a  --save "" 'b c' d"e f""#).unwrap(), ["a", "--save", "", "b c", "de f"]);
        assert_eq!(words("").unwrap(), [""; 0]);
        assert!(words("a 'b").is_err());
    }

    #[test]
    fn extra_servers_are_read() {
        let valkey = ServerSpec::parse("valkey=valkey-server --port {port} --save ''").unwrap();
        assert_eq!((valkey.name.as_str(), valkey.protocol), ("valkey", Protocol::Resp));
        assert_eq!(valkey.command, ["valkey-server", "--port", "{port}", "--save", ""]);
        let other = ServerSpec::parse("memcache:mc=memcached -p {port}").unwrap();
        assert_eq!((other.name.as_str(), other.protocol), ("mc", Protocol::Memcache));
        for invalid in ["valkey", "=a {port}", "a=", "a=server --port 1"] {
            assert!(ServerSpec::parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn an_early_exit_is_reported_with_the_output() {
        let spec = ServerSpec::parse("broken=sh -c 'echo no such option {port}; exit 3'").unwrap();
        let error = ServerProcess::start(&spec, None).err().unwrap().to_string();
        assert!(error.contains("broken exited during startup") && error.contains("no such option"), "{error}");
    }

    #[test]
    fn drop_kills_the_server_and_removes_its_directory() {
        let spec = ServerSpec::parse("sleeper=sh -c 'exec sleep 60 {port}'").unwrap();
        let folder = ServerDir::new().unwrap();
        let (path, log) = (folder.0.clone(), folder.0.join("output.log"));
        let mut command = Command::new("sleep");
        command.arg("60");
        let child = command.spawn().unwrap();
        let pid = child.id();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        assert!(spec.is_installed());
        drop(ServerProcess { child, address, log, folder });
        assert!(!Path::new(&format!("/proc/{pid}")).exists());
        assert!(!path.exists());
    }
}
