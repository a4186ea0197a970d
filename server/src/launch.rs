//! From the command line to a running node: settings, log, banner and signals.

mod arguments;
#[cfg(unix)]
mod daemon;
#[cfg(feature = "tools")]
mod demo;
mod error;
#[cfg(unix)]
mod fatal_signals;
mod log;
mod pid_file;
mod scheduling;
mod service_manager;
mod subcommands;
#[cfg(unix)]
mod syslog;
mod telemetry;

use crate::node::{Node, wait_for_own_address};
#[cfg(unix)]
use daemon::Detached;
use error::LaunchError;
use larder_base::allocator;
use larder_base::files::FileIoError;
use larder_base::memory;
use larder_config::{Config, Invocation, NamedVariants, NodeConfig};
use larder_engine::Engine;
use larder_engine::cache::RULES_FILE;
use larder_engine::life::{SavePolicy, StopRequest};
use larder_process::signals::Signals;
use log::LogWriter;
use pid_file::PidFile;
use service_manager::{LOADING_INTERVAL, ServiceManager};
use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::mpsc;
use std::time::Duration;
use subcommands::SUBCOMMANDS;

/// The log message when a node has loaded its data and serves clients. Scripts and test containers wait for Redis's sentence, and others for
/// `ready`.
const READY: &str = "ready: Ready to accept connections";

const JOIN_CHECK_EVERY: Duration = Duration::from_millis(50);

/// How long a failed node waits for its error text to be written.
const ERROR_WRITE_MAX: Duration = Duration::from_secs(1);

/// Runs the program with this command line and environment. Returns the exit code.
pub fn run(args: impl Iterator<Item = OsString>, env: impl Iterator<Item = (OsString, OsString)>) -> ExitCode {
    match larder_config::read_with(SUBCOMMANDS, arguments::take(args), env) {
        Ok(Invocation::Print(printed)) => {
            match io::stdout().write_all(printed.text(io::stdout().is_terminal()).as_bytes()) {
                // The reader may close the pipe early, as `head` does.
                Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                    fail(format!("cannot write the output: {error}"))
                }
                _ => ExitCode::SUCCESS,
            }
        }
        Ok(Invocation::Subcommand(call, config)) => {
            (call.row.run)(&call.matches, &config).map_or_else(fail, |()| ExitCode::SUCCESS)
        }
        Ok(Invocation::Run(run)) => serve(*run).unwrap_or_else(|error| fail_with_time_limit(error.to_string())),
        Err(errors) => fail(errors),
    }
}

fn fail(error: impl Display) -> ExitCode {
    // Writing fails if the reader has closed the pipe. The exit code is the same.
    let _ = writeln!(io::stderr(), "{}", error.to_string().trim_end());
    ExitCode::FAILURE
}

/// Like [`fail`], for a node. The process must end even if standard error is a full pipe without a reader.
fn fail_with_time_limit(text: String) -> ExitCode {
    let (done, is_done) = mpsc::channel();
    std::thread::spawn(move || {
        let _ = fail(text);
        // The receiver is gone if this took too long.
        let _ = done.send(());
    });
    let _ = is_done.recv_timeout(ERROR_WRITE_MAX);
    ExitCode::FAILURE
}

fn serve(mut run: NodeConfig) -> Result<ExitCode, LaunchError> {
    allocator::set_purge_delay_for(run.config.maxmemory.0);
    for path in [&mut run.config.load, &mut run.config.pidfile, &mut run.config.origins].into_iter().flatten() {
        // The path is relative to the current directory, which changes below.
        *path = std::path::absolute(&path).map_err(FileIoError::new("cannot resolve the path", path))?;
    }
    let mut release_caller: Option<Box<dyn FnOnce()>> = None;
    #[cfg(unix)]
    if run.config.daemonize {
        match daemon::detach().map_err(LaunchError::system("cannot run in the background"))? {
            Detached::Caller(exit_code) => return Ok(exit_code),
            Detached::Background(background) => {
                release_caller = Some(Box::new(|| {
                    if let Err(error) = background.release_caller() {
                        tracing::warn!(%error, "cannot close the connection to the terminal");
                    }
                }));
            }
        }
    }
    if run.config.is_clustered() || !run.config.site.is_empty() {
        // Each node of a cluster or site needs its own folder. Creating it lets several nodes start from one place.
        std::fs::create_dir_all(&run.config.dir)
            .map_err(FileIoError::new("cannot create the data directory", &run.config.dir))?;
    }
    scheduling::pin_to_cpus(&mut run);
    let (log, span_exporter) = telemetry::start(&run.config)?;
    let served = serve_logged(run, &log, release_caller);
    drop(span_exporter);
    log.flush_last_lines();
    served
}

/// Calls `release_caller`, which a daemon has, when clients can connect.
fn serve_logged(
    mut run: NodeConfig,
    log: &LogWriter,
    mut release_caller: Option<Box<dyn FnOnce()>>,
) -> Result<ExitCode, LaunchError> {
    let is_daemon = release_caller.is_some();
    for notice in &run.notices {
        tracing::warn!("{notice}");
    }
    std::env::set_current_dir(&run.config.dir)
        .map_err(FileIoError::new("cannot use the data directory", &run.config.dir))
        .map_err(LaunchError::DataDir)?;
    if let Ok(folder) = std::env::current_dir() {
        run.config.dir = folder;
    }
    let position = wait_for_own_address(&run.config);
    let banner = Banner::of(&run.config);
    let service_manager = ServiceManager::new(run.config.supervised);
    // As in Redis, the node also runs without this file.
    let pid_file = run.config.pidfile.as_deref().and_then(|path| {
        let written = PidFile::write(path);
        written.inspect_err(|error| tracing::warn!(%error, "cannot write the pidfile {}", path.display())).ok()
    });
    // This comes before the node listens, so that any signal after the first connection stops it cleanly.
    let signals = Signals::listen().map_err(LaunchError::system("cannot handle signals"))?;
    let node = Node::start_with_rules(run, Some(Path::new(RULES_FILE)), position)?;
    node.engine().settings.observe(|config| {
        telemetry::set_level(config.loglevel);
        scheduling::adjust_oom_score(config);
    });
    handle_signals(signals, &node, log.clone(), service_manager)?;
    let loading = &node.engine().loading;
    if !loading.wait_for_startup(Duration::ZERO) {
        // Clients get an error until the data is loaded, and the caller of a daemon need not wait for that.
        release_caller.take().into_iter().for_each(|release| release());
        service_manager.notify_loading();
        while !loading.wait_for_startup(LOADING_INTERVAL) {
            service_manager.notify_loading();
        }
    }
    if !node.engine().is_stopping() {
        banner.show(&node, log);
        service_manager.notify_ready();
    }
    release_caller.into_iter().for_each(|release| release());
    if node.awaited().is_some() {
        log_when_joined(node.engine());
    }
    let ended = node.join();
    drop(pid_file);
    if let (Err(error), true) = (&ended, is_daemon) {
        // Its standard error is closed.
        tracing::error!("{error}");
    }
    ended.map_err(LaunchError::Stopped)?;
    tracing::info!("stopped");
    Ok(ExitCode::SUCCESS)
}

/// Logs [`READY`] once a new node is in a cluster that has placed its slots. Returns earlier if the node stops.
fn log_when_joined(engine: &Engine) {
    while !engine.is_stopping() {
        if !engine.cluster.view().slot_ranges().is_empty() {
            return tracing::info!("{READY}");
        }
        std::thread::sleep(JOIN_CHECK_EVERY);
    }
}

/// The message to a person when a node starts.
struct Banner {
    memory_max: u64,
    policy: &'static str,
    has_log_file: bool,
}

impl Banner {
    fn of(config: &Config) -> Banner {
        Banner {
            memory_max: config.maxmemory.0,
            policy: config.maxmemory_policy.name(),
            has_log_file: config.logfile.is_some(),
        }
    }

    fn show(&self, node: &Node, log: &LogWriter) {
        let addresses: Vec<String> = node.addresses().iter().map(ToString::to_string).collect();
        let (addresses, workers) = (addresses.join(" and "), node.engine().workers);
        let memory = memory_text(self.memory_max);
        let version = env!("CARGO_PKG_VERSION");
        let awaited = node.awaited();
        match awaited {
            None => tracing::info!(version, %addresses, memory, policy = self.policy, workers, "{READY}"),
            Some(others) => tracing::info!(
                version, %addresses, memory, policy = self.policy, workers,
                "listening, but not serving keys until this node has joined its cluster: waiting for {others}"
            ),
        }
        if !io::stdout().is_terminal() {
            return;
        }
        let port = node.engine().ports.announced();
        let policy = self.policy;
        let state = match awaited {
            None => format!("is ready on {addresses}"),
            Some(others) => format!("is listening on {addresses} and waiting for {others}"),
        };
        let text = format!(
            "
  \x1b[1mLarder {version}\x1b[0m {state}
  memory limit     {memory}
  eviction policy  {policy}
  workers          {workers}

  Next: larder demo flood
        redis-cli -p {port} set greeting hello
        redis-cli -p {port} info
  Stop with Ctrl-C. Settings: larder config explain

"
        );
        // The banner follows the log lines if both go to the terminal. The node also runs if the terminal
        // accepts no output.
        let terminal = if self.has_log_file { LogWriter::to_stdout() } else { Ok(log.clone()) };
        let _ = terminal.and_then(|mut terminal| terminal.write_all(text.as_bytes()));
    }
}

/// Formats the memory limit for people.
fn memory_text(bytes: u64) -> String {
    if bytes == 0 { "no limit".to_owned() } else { memory::rounded(bytes) }
}

/// Spawns a thread that stops the node after a signal.
fn handle_signals(
    mut signals: Signals,
    node: &Node,
    log: LogWriter,
    service_manager: ServiceManager,
) -> Result<(), LaunchError> {
    let engine = node.engine().clone();
    engine.life.set_observer(Box::new(move |is_stopping| {
        if is_stopping { service_manager.notify_stopping() } else { service_manager.notify_ready() }
    }));
    let mut waiting = move || -> io::Result<()> {
        // How many stops had been cancelled at the last signal.
        let mut signalled_at = None;
        loop {
            let signal = signals.wait()?;
            if signalled_at != Some(engine.life.lock().cancellations) {
                tracing::info!("{signal} received: finishing the requests in progress, then stopping");
                signalled_at = Some(engine.life.ensure_stop(stop_request(&engine, signal)));
            } else if signal != "SIGTERM" {
                tracing::warn!("{signal} received again: exiting immediately, without finishing the shutdown");
                log.flush_last_lines();
                std::process::exit(1);
            }
        }
    };
    std::thread::Builder::new()
        .name("larder-signals".into())
        .spawn(move || {
            if let Err(error) = waiting() {
                tracing::error!(%error, "cannot wait for signals; use SHUTDOWN to stop the node");
            }
        })
        .map_err(LaunchError::system("cannot start a thread"))?;
    Ok(())
}

/// The stop that is configured for a signal.
fn stop_request(engine: &Engine, signal: &str) -> StopRequest {
    let config = engine.settings.config();
    let words = if signal == "SIGTERM" { config.shutdown_on_sigterm } else { config.shutdown_on_sigint };
    let save = if words.contains(&"save") {
        SavePolicy::Always
    } else if words.contains(&"nosave") {
        SavePolicy::Never
    } else {
        SavePolicy::Configured
    };
    StopRequest { save, is_urgent: words.contains(&"now"), is_forced: words.contains(&"force") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_shown_in_a_suitable_unit() {
        assert_eq!(memory_text(0), "no limit");
        assert_eq!(memory_text(1000), "1000 bytes");
        assert_eq!(memory_text(64 << 20), "64.0 MiB");
        assert_eq!(memory_text(18 << 30), "18.0 GiB");
    }
}
