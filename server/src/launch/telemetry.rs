//! Connects the events and spans of `tracing` to the log and to OpenTelemetry.

use super::error::LaunchError;
use super::log::LogWriter;
#[cfg(unix)]
use super::syslog::{self, Syslog};
use larder_base::files::FileIoError;
use larder_config::{Config, LogFormat, LogLevel, NamedVariants};
use larder_traces::Exporter;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use tracing::Metadata;
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing_subscriber::layer::{Context, Filter};
use tracing_subscriber::prelude::*;

/// The index of `loglevel` among all levels.
static LEVEL: AtomicUsize = AtomicUsize::new(0);

/// Passes the events of the current `loglevel`. The log does not show spans, so its lines are the same with and without
/// traces.
struct CurrentLevel;

impl CurrentLevel {
    fn get() -> LevelFilter {
        match LogLevel::ALL[LEVEL.load(Relaxed)] {
            LogLevel::Debug => LevelFilter::TRACE,
            LogLevel::Verbose => LevelFilter::DEBUG,
            LogLevel::Notice => LevelFilter::INFO,
            LogLevel::Warning => LevelFilter::WARN,
            LogLevel::Nothing => LevelFilter::OFF,
        }
    }

    fn passes(site: &Metadata<'_>) -> bool {
        site.is_event() && *site.level() <= CurrentLevel::get()
    }
}

impl<S> Filter<S> for CurrentLevel {
    fn enabled(&self, site: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        CurrentLevel::passes(site)
    }

    fn callsite_enabled(&self, site: &'static Metadata<'static>) -> Interest {
        if CurrentLevel::passes(site) { Interest::always() } else { Interest::never() }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(CurrentLevel::get())
    }
}

/// Changes the lowest level that is logged.
pub fn set_level(level: LogLevel) {
    if LEVEL.swap(level.place(), Relaxed) != level.place() {
        // Each place that logs remembers whether it is enabled.
        tracing::callsite::rebuild_interest_cache();
    }
}

/// Starts the log, in the configured file or on standard output. With `otlp-endpoint`, it also starts the exporter of
/// spans, which runs until it is dropped.
pub fn start(config: &Config) -> Result<(LogWriter, Option<Exporter>), LaunchError> {
    set_level(config.loglevel);
    let file = config.logfile.as_deref().map(|path| log_path(config, path));
    let writer = match &file {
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
    #[cfg(unix)]
    let log = if config.syslog_enabled {
        let socket =
            Syslog::new(config, Path::new(syslog::SOCKET)).map_err(LaunchError::system("cannot use syslog"))?;
        let copy = tracing_subscriber::fmt::layer().with_target(false).with_level(false).with_ansi(false);
        log.and_then(copy.without_time().with_writer(socket)).boxed()
    } else {
        log
    };
    let log = log.with_filter(CurrentLevel);
    let disabled_by = larder_traces::disabling_variable().filter(|_| !config.otlp_endpoint.is_empty());
    let exporter = match &config.otlp_endpoint[..] {
        "" => None,
        _ if disabled_by.is_some() => None,
        endpoint => {
            let port = if config.port == 0 { config.tls_port } else { config.port };
            Some(Exporter::start(endpoint, port).map_err(LaunchError::Traces)?)
        }
    };
    let layers: Vec<_> = exporter.iter().map(Exporter::layer).chain([log.boxed()]).collect();
    tracing_subscriber::registry().with(layers).try_init().map_err(|error| LaunchError::Log(error.into()))?;
    log_panics(writer.clone());
    if let Some(variable) = disabled_by {
        tracing::info!("no spans are sent to otlp-endpoint: {variable} turns traces off");
    }
    #[cfg(unix)]
    if config.syslog_enabled && !Path::new(syslog::SOCKET).exists() {
        tracing::warn!("syslog-enabled has no effect until a syslog daemon listens on {}", syslog::SOCKET);
    }
    #[cfg(unix)]
    super::fatal_signals::log_to(file.as_deref(), matches!(config.log_format, LogFormat::Json));
    Ok((writer, exporter))
}

/// The path of the log. As in Redis, a relative one is relative to the data directory.
fn log_path(config: &Config, path: &Path) -> PathBuf {
    // Without a data directory, the error about that comes first.
    if config.dir.is_dir() { config.dir.join(path) } else { path.to_owned() }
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
