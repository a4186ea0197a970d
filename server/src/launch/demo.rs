//! `larder demo`: shows how many queries reach a database without a protection and with it.
//!
//! A scenario compares rounds. Each round starts nodes of its own, and runs cache-aside clients against them while
//! something happens, such as a crash. The database is simulated: a query takes some time and is counted. The report
//! draws these queries over time.

mod clients;
mod harness;
mod nodes;
mod report;
mod scenarios;

use harness::{DemoError, Harness};
use larder_config::{DemoCommand, DemoScenario};
use std::io::{self, IsTerminal, Write};

/// Runs a scenario, and prints its charts or JSON.
///
/// # Errors
///
/// Why a node did not start or did not answer, or that a signal ended the demo.
pub fn run(command: DemoCommand) -> Result<(), DemoError> {
    let report = Harness::run(match command.scenario {
        DemoScenario::Flood => scenarios::flood,
        DemoScenario::Penetration => scenarios::penetration,
        DemoScenario::Avalanche => scenarios::avalanche,
        DemoScenario::ColdStart => scenarios::cold_start,
        DemoScenario::ScaleOut => scenarios::scale_out,
        DemoScenario::Failover => scenarios::failover,
    })?;
    let text = if command.json { report.json() } else { report.text(io::stdout().is_terminal()) };
    // The reader may close the pipe early, as `head` does.
    let _ = io::stdout().write_all(text.as_bytes());
    Ok(())
}
