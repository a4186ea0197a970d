//! The terminal's side of `larder backup` and `larder restore`: progress, and the result.

use crate::backup::backup;
use crate::restore::{RestoreOptions, restore};
use crate::{BackupError, Location, Progress, Summary, nodes};
use clap::ArgMatches;
use larder_base::memory;
use larder_base::number::round_to;
use larder_base::progress::ProgressBar;
use larder_config::{Config, ConnectOptions};
use serde_json::json;
use std::ffi::OsString;
use std::io::{self, Write};
use std::time::Instant;

/// The command `larder backup` or `larder restore`.
pub struct BackupCommand {
    action: BackupAction,
    /// A path, or `s3://BUCKET/KEY`.
    location: OsString,
    connect: ConnectOptions,
    /// Whether to print JSON.
    json: bool,
}

/// The direction in which data is copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupAction {
    Backup,
    Restore(RestoreOptions),
}

impl BackupCommand {
    pub fn of(action: BackupAction, matches: &ArgMatches) -> BackupCommand {
        let location = matches.get_one("location").cloned().unwrap_or_default();
        BackupCommand { action, location, connect: ConnectOptions::of(matches), json: matches.get_flag("json") }
    }
}

/// Runs either command.
///
/// # Errors
///
/// [`BackupError`], which says what to do.
pub fn run(job: &BackupCommand, config: &Config) -> Result<(), BackupError> {
    let started = Instant::now();
    let location = Location::parse(&job.location, &|name| std::env::var(name).ok())?;
    let mut nodes = nodes::open(&job.connect, config)?;
    let mut bar = ProgressBar::of_things();
    let mut show = |progress| match progress {
        Progress::Saving { done, all } => bar.count(done, all, "keys saved"),
        Progress::Checking { done, all } => bar.count(done >> 20, all >> 20, "MiB checked"),
        Progress::Restoring { done, all } => bar.count(done, all, "keys restored"),
    };
    let summary = match job.action {
        BackupAction::Backup => backup(&mut nodes, location, &mut show)?,
        BackupAction::Restore(options) => restore(&mut nodes, location, options, &mut show)?,
    };
    drop(bar);
    // The work is done, even if this cannot be printed.
    let _ = print(job, &summary, started.elapsed().as_secs_f64());
    if summary.deleted > 0 && summary.keys + summary.kept == 0 { Err(BackupError::AllDeleted) } else { Ok(()) }
}

fn print(job: &BackupCommand, summary: &Summary, seconds: f64) -> io::Result<()> {
    let Summary { keys, guards, libraries, rules, shards, bytes, expired, deleted, kept, warnings } = summary;
    let mut out = io::stdout();
    if job.json {
        let report = json!({
            "keys": keys,
            "expired": expired,
            "deleted": deleted,
            "kept": kept,
            "libraries": libraries,
            "rules": rules,
            "guards": guards,
            "shards": shards,
            "bytes": bytes,
            "seconds": round_to(seconds, 3),
            "warnings": warnings,
        });
        return writeln!(out, "{report}");
    }
    let verb = if job.action == BackupAction::Backup { "Saved" } else { "Restored" };
    writeln!(out, "{verb} {} ({}) in {seconds:.1} s", job.location.display(), memory::rounded(*bytes))?;
    writeln!(out, "keys: {keys}, function libraries: {libraries}, rules: {rules}, shards: {shards}")?;
    if *guards > 0 {
        writeln!(out, "guards: {guards}")?;
    }
    if *expired > 0 {
        writeln!(out, "keys that have expired since the backup: {expired}")?;
    }
    if *kept > 0 && matches!(job.action, BackupAction::Restore(RestoreOptions { kept: true, .. })) {
        writeln!(out, "keys that the nodes already have, and keep: {kept}")?;
    } else if *kept > 0 {
        writeln!(out, "keys that the site already has, and keeps: {kept}. To overwrite them, use --as-new --force")?;
    }
    warnings.iter().try_for_each(|warning| writeln!(io::stderr(), "warning: {warning}"))
}
