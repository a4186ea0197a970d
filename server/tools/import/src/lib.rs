//! `larder import`: copies the keys of a running Redis, Valkey or Larder to another one, as an ordinary client.
//!
//! ```text
//! source --SCAN--------> keys to copy    --DUMP, RESTORE--> target
//!        --tracking---->                                      | tracking, SCAN
//!                        keys to compare <--------------------+
//! ```
//!
//! The importer never replays commands. It only learns which keys have changed, and copies their current values. So any
//! step can be repeated, and whatever makes it doubt has one cure: it scans the affected slots on both sides.

mod check;
mod cutover;
mod digest;
mod endpoint;
mod error;
mod feed;
mod flags;
mod functions;
mod link;
mod memcached;
mod mirror;
mod pair;
mod pause;
mod pieces;
mod report;
mod side;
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
    } else {
        let mut mirror = Mirror::new(Pair::open(job, operator)?, report);
        match job.mode {
            ImportMode::Check | ImportMode::Verify => mirror.verify(),
            ImportMode::Copy => mirror.copy(),
            ImportMode::Follow { verifies } => mirror.follow(verifies),
            ImportMode::Cutover => cutover::run(&mut mirror),
        }?;
    }
    report.verdict()
}
