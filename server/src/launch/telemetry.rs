//! Connects the events and spans of `tracing` to the log and to OpenTelemetry.

use super::error::LaunchError;
use super::log::LogWriter;
use larder_base::files::FileIoError;
use larder_config::{Config, LogFormat, LogLevel};
use larder_traces::Exporter;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use tracing::Level;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::prelude::*;

/// Starts the log, in the configured file or on standard output. With `otlp-endpoint`, it also starts the exporter of
/// spans, which runs until it is dropped.
pub fn start(config: &Config) -> Result<(LogWriter, Option<Exporter>), LaunchError> {
    let level = match config.loglevel {
        LogLevel::Debug => Level::TRACE,
        LogLevel::Verbose => Level::DEBUG,
        LogLevel::Notice => Level::INFO,
        LogLevel::Warning => Level::WARN,
    };
    let writer = match &config.logfile.as_deref().map(|path| log_path(config, path)) {
        Some(path) => LogWriter::to_file(path)
            .map_err(FileIoError::new("cannot write the log file", path))
            .map_err(LaunchError::LogFile)?,
        None => LogWriter::to_stdout().map_err(LaunchError::system("cannot write to standard output"))?,
    };
    let is_colored = config.logfile.is_none() && io::stdout().is_terminal();
    let lines = writer.clone();
    let log = tracing_subscriber::fmt::layer().with_target(false).with_writer(move || lines.clone());
    let log = match config.log_format {
        LogFormat::Text | LogFormat::Legacy | LogFormat::Logfmt => log.with_ansi(is_colored).boxed(),
        LogFormat::Json => log.json().flatten_event(true).boxed(),
    };
    // The log does not show spans, so its lines are the same with and without traces.
    let log = log.with_filter(filter_fn(move |it| it.is_event() && *it.level() <= level).with_max_level_hint(level));
    let exporter = match &config.otlp_endpoint[..] {
        "" => None,
        endpoint => {
            let port = if config.port == 0 { config.tls_port } else { config.port };
            Some(Exporter::start(endpoint, port).map_err(LaunchError::Traces)?)
        }
    };
    let layers: Vec<_> = exporter.iter().map(Exporter::layer).chain([log.boxed()]).collect();
    tracing_subscriber::registry().with(layers).try_init().map_err(|error| LaunchError::Log(error.into()))?;
    log_panics(writer.clone());
    Ok((writer, exporter))
}

/// The path of the log. As in Redis, a relative one is relative to the data directory. But if there is a log in the current
/// directory, the node continues it.
fn log_path(config: &Config, path: &Path) -> PathBuf {
    // Without a data directory, the error about that comes first.
    if path.exists() || !config.dir.is_dir() { path.to_owned() } else { config.dir.join(path) }
}

/// Sends panic messages to the log. A panicking thread would otherwise block if standard error is not being read.
fn log_panics(log: LogWriter) {
    std::panic::set_hook(Box::new(move |panic| {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or("unnamed");
        let backtrace = Backtrace::capture();
        match backtrace.status() {
            BacktraceStatus::Captured => tracing::error!("thread '{name}' {panic}\n{backtrace}"),
            _ => tracing::error!("thread '{name}' {panic}\nset RUST_BACKTRACE=1 for a backtrace"),
        }
        if name == "main" {
            // The process ends with the main thread.
            log.flush_last_lines();
        }
    }));
}
