//! `larder import`: copies the keys of a running Redis, Valkey or Larder to another one, as an ordinary client.
//!
//! ```text
//! source --SCAN--------> keys to copy    --DUMP, RESTORE--> target
//!        --tracking---->                                      | tracking, SCAN
//!                        keys to compare <--------------------+
//! ```
//!
//! The importer never replays commands. It only learns which keys have changed, and copies their current values. So any
//! step can be repeated, and after a gap in its knowledge it scans the affected slots on both sides.
//!
//! Copying makes the target equal to the source, which is only right while the source has the true data and the target has
//! no data of its own. `history` and `roles` watch the first condition; `audit` and `ownership` the second.

mod audit;
mod backlog;
mod check;
mod clients;
mod cutover;
mod digest;
mod endpoint;
mod error;
mod eviction;
mod feed;
mod flags;
mod functions;
mod history;
mod large;
mod link;
mod memcached;
mod mirror;
mod ownership;
mod pair;
mod pause;
mod pieces;
mod proof;
mod report;
mod roles;
mod side;
mod streams;
mod switch;
mod terminal;
mod transfer;
mod values;
mod watch;

use check::CheckReport;
use error::ImportError;
use report::{Event, KeyProblem, KeyProblems, Operator, OperatorInput, Progress, Report};

use flags::{ImportCommand, ImportMode};
use larder_config::subcommand::{SettingsUse, Subcommand};
use mirror::Mirror;
use pair::Pair;

pub const IMPORT: Subcommand = Subcommand {
    flags: flags::command,
    settings: SettingsUse::InAddresses(&["source", "target"]),
    run: |matches, _| Ok(terminal::run(&ImportCommand::of(matches))?),
};

/// Names what would not work, without changing either side.
///
/// # Errors
///
/// If a side cannot be reached or read.
fn check(job: &ImportCommand, operator: &mut dyn Operator) -> Result<CheckReport, ImportError> {
    if memcached::is_url(&job.source) {
        return Err(ImportError::OnlyWarmUp);
    }
    check::run(Pair::open(job, operator)?)
}

/// Copies, follows, compares or cuts over. `report` tells what was done, also after an error.
///
/// # Errors
///
/// [`ImportError`], also if any key was not copied or differs.
fn run(job: &ImportCommand, operator: &mut dyn Operator, report: &mut Report) -> Result<(), ImportError> {
    if memcached::is_url(&job.source) {
        memcached::warm_up(job, operator, report)?;
        return report.verdict();
    }
    let mut mirror = Mirror::new(Pair::open(job, operator)?, report);
    let ran = match job.mode {
        ImportMode::Check | ImportMode::Verify => mirror.verify(),
        ImportMode::Copy => mirror.copy(),
        ImportMode::Follow { verifies } => mirror.follow(verifies),
        ImportMode::Cutover => cutover::run(&mut mirror),
    };
    match ran {
        Ok(()) => report.verdict(),
        Err(error) if job.merges && report.has_written => Err(ImportError::InMerge(Box::new(error))),
        Err(error) => Err(error),
    }
}
