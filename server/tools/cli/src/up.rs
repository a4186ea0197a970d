//! `larder up`: runs all nodes of a folder as child processes, with one log. They stop together. On Linux, they
//! also end if the parent is killed.

use clap::{Arg, ValueHint};
use larder_base::files::FileIoError;
use larder_config::ConfigErrors;
use larder_config::subcommand::{self, SettingsUse, Subcommand};
use larder_config::{Config, ConnectOptions, Invocation, NodeConfig};
use larder_process::parent_death::{end_with_parent, terminate};
use larder_process::signals::Signals;
use larder_remote::{ConnectError, Endpoint, NodeError};
use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, IsTerminal, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

pub const UP: Subcommand = Subcommand {
    flags: || {
        let about = "Run all nodes of a directory as child processes with one log, and stop them together";
        let folder = Arg::new("folder").value_name("FOLDER").required(true).value_parser(clap::value_parser!(OsString));
        let help = "A directory with a configuration file per node, such as cluster-configs/six";
        subcommand::command("up", about).arg(folder.value_hint(ValueHint::DirPath).help(help))
    },
    settings: SettingsUse::Unused,
    run: |matches, _| Ok(run(Path::new(&matches.get_one::<OsString>("folder").cloned().unwrap_or_default()))?),
};

/// How often to check the child processes.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// How long the nodes may take to stop before they are killed.
const STOP_MAX: Duration = Duration::from_secs(20);

struct ChildNode {
    name: String,
    config: Config,
    child: Child,
}

/// Why the nodes of a folder did not start or end well. The texts say what to do.
#[derive(Debug, thiserror::Error)]
pub enum UpError {
    #[error("{0}")]
    Config(ConfigErrors),
    /// The file is valid, but it does not run a node.
    #[error("{0} is not the configuration of a node")]
    NotANode(PathBuf),
    #[error("{0}")]
    File(#[from] FileIoError),
    /// Another operation of the system failed, such as `cannot handle signals`.
    #[error("{operation}: {error}")]
    System { operation: &'static str, error: io::Error },
    /// The folder has no configuration files.
    #[error("the folder {0} has no .toml files; cluster-configs/six is an example of such a folder")]
    EmptyFolder(PathBuf),
    /// A child process could not be started with this file.
    #[error("{file} cannot be started: {error}")]
    Spawn { file: PathBuf, error: io::Error },
    /// Names of child processes that ended with an error.
    #[error("these nodes failed: {}", .0.join(", "))]
    FailedNodes(Vec<String>),
}

impl UpError {
    /// Adds the failed operation to an I/O error, for `map_err`.
    fn system(operation: &'static str) -> impl FnOnce(io::Error) -> UpError {
        move |error| UpError::System { operation, error }
    }
}

/// Starts a node for each `.toml` file of a folder, and waits until all have ended.
///
/// # Errors
///
/// What is wrong with the folder or its files, and what to do. Or the nodes that failed.
fn run(folder: &Path) -> Result<(), UpError> {
    let signals = Signals::listen().map_err(UpError::system("cannot handle signals"))?;
    let is_stopping = signals.into_flag().map_err(UpError::system("cannot start a thread"))?;
    let with_settings = |file: PathBuf| read(&file).map(|run| (file, run));
    let runs = files(folder)?.into_iter().map(with_settings).collect::<Result<Vec<(PathBuf, NodeConfig)>, _>>()?;
    let with_data = runs.iter().filter(|(_, run)| !run.config.cluster_witness).count();
    let mut nodes = Vec::new();
    for (file, run) in &runs {
        match start(file, run, with_data) {
            Ok(node) => nodes.push(node),
            Err(error) => {
                stop(&mut nodes);
                return Err(error);
            }
        }
    }
    let mut failed = Vec::new();
    while !is_stopping.load(Relaxed) && !nodes.is_empty() {
        std::thread::sleep(CHECK_EVERY);
        nodes.retain_mut(|node| match node.child.try_wait() {
            Ok(Some(status)) => {
                println!("{} has exited: {status}", node.name);
                failed.extend((!status.success()).then(|| node.name.clone()));
                false
            }
            _ => true,
        });
    }
    stop(&mut nodes);
    if failed.is_empty() { Ok(()) } else { Err(UpError::FailedNodes(failed)) }
}

fn files(folder: &Path) -> Result<Vec<PathBuf>, UpError> {
    let entries = std::fs::read_dir(folder).map_err(FileIoError::new("cannot read the folder", folder))?;
    let is_toml = |path: &PathBuf| path.extension().is_some_and(|ending| ending == "toml");
    let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).filter(is_toml).collect();
    files.sort();
    if files.is_empty() {
        return Err(UpError::EmptyFolder(folder.to_owned()));
    }
    Ok(files)
}

/// Reads the settings from a file, as the child will.
fn read(file: &Path) -> Result<NodeConfig, UpError> {
    let args = [OsString::from("larder"), file.into()];
    match larder_config::read(args.into_iter(), std::env::vars_os()).map_err(UpError::Config)? {
        Invocation::Run(run) => Ok(*run),
        _ => Err(UpError::NotANode(file.to_owned())),
    }
}

/// Starts a node. The nodes with data share the memory that one node would use by default.
fn start(file: &Path, run: &NodeConfig, nodes_with_data: usize) -> Result<ChildNode, UpError> {
    let program = std::env::current_exe().map_err(UpError::system("cannot find the path of this program"))?;
    let mut command = Command::new(program);
    command.arg(file).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    if !run.raw.is_set("maxmemory") {
        command.arg("--maxmemory").arg((run.config.maxmemory.0 / nodes_with_data.max(1) as u64).to_string());
    }
    end_with_parent(&mut command);
    let mut child = command.spawn().map_err(|error| UpError::Spawn { file: file.to_owned(), error })?;
    let name = file.file_stem().map_or_else(String::new, |stem| stem.to_string_lossy().into_owned());
    let streams: [Option<Box<dyn Read + Send>>; 2] =
        [child.stdout.take().map(|it| Box::new(it) as _), child.stderr.take().map(|it| Box::new(it) as _)];
    for stream in streams.into_iter().flatten() {
        let prefix = prefix(&name, run.config.port);
        // The thread ends with the child.
        let _ = std::thread::Builder::new().name("larder-log".into()).spawn(move || pass_on(&prefix, stream));
    }
    Ok(ChildNode { name, config: run.config.clone(), child })
}

/// The prefix of a node's log lines. On a terminal, each node has its own color.
fn prefix(name: &str, port: u16) -> String {
    match io::stdout().is_terminal() {
        true => format!("\x1b[3{}m{name:8}\x1b[0m ", 1 + port % 6),
        false => format!("{name:8} "),
    }
}

fn pass_on(prefix: &str, stream: impl Read) {
    for line in BufReader::new(stream).split(b'\n').map_while(Result::ok) {
        let mut out = io::stdout().lock();
        // The reader may be gone. The nodes keep running.
        let _ = out.write_all(&[prefix.as_bytes(), &line, b"\n"].concat());
    }
}

/// Asks all nodes to stop, waits for them, and kills those that do not.
fn stop(nodes: &mut [ChildNode]) {
    for node in nodes.iter_mut() {
        let connect = || -> Result<_, NodeError> {
            let mut connection = Endpoint::of_flags(&ConnectOptions::default(), &node.config)?.connect()?;
            connection.set_timeout(STOP_MAX)?;
            connection.call(&["PING"])?;
            Ok(connection)
        };
        match connect() {
            Ok(mut connection) => _ = connection.io(|connection| connection.send(&["SHUTDOWN"])),
            // The node has not joined its cluster, or has a password that its own file lacks.
            Err(NodeError::Refused { .. } | NodeError::Connect(ConnectError::Login { .. })) => {
                terminate(&mut node.child)
            }
            // If the terminal has already sent SIGINT to the node, it accepts no connections.
            Err(_) => {}
        }
    }
    let until = Instant::now() + STOP_MAX;
    for node in nodes {
        while Instant::now() < until && matches!(node.child.try_wait(), Ok(None)) {
            std::thread::sleep(CHECK_EVERY);
        }
        if matches!(node.child.try_wait(), Ok(None)) {
            println!("{} does not stop and is killed", node.name);
            let _ = node.child.kill();
        }
        let _ = node.child.wait();
    }
}
