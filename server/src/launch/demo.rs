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

use clap::{ArgMatches, Command};
use harness::{DemoError, Harness};
use larder_base::output::print;
use larder_config::Config;
use larder_config::subcommand::{self, SettingsUse, Subcommand, SubcommandResult};
use report::Report;
use std::io::{self, IsTerminal};

pub const DEMO: Subcommand = Subcommand { flags, settings: SettingsUse::Unused, run };

/// A way in which a cache fails to protect its database.
struct Scenario {
    name: &'static str,
    about: &'static str,
    run: fn(&Harness) -> Result<Report, DemoError>,
}

const SCENARIOS: [Scenario; 6] = [
    Scenario {
        name: "flood",
        about: "200 clients miss one key at once; a lease lets one load it",
        run: scenarios::flood,
    },
    Scenario {
        name: "penetration",
        about: "Clients ask for rows that do not exist; the cache answers",
        run: scenarios::penetration,
    },
    Scenario {
        name: "avalanche",
        about: "All keys expire together; jitter staggers their TTLs",
        run: scenarios::avalanche,
    },
    Scenario {
        name: "cold-start",
        about: "A node restarts; a warm start reloads its hottest keys",
        run: scenarios::cold_start,
    },
    Scenario {
        name: "scale-out",
        about: "A node is added; consistent hashing keeps the cache valid",
        run: scenarios::scale_out,
    },
    Scenario {
        name: "failover",
        about: "A primary crashes; its replica takes over with the keys",
        run: scenarios::failover,
    },
];

fn flags() -> Command {
    subcommand::group("demo", "Show on temporary nodes how Larder protects a database; takes up to 30 s").subcommands(
        SCENARIOS.map(|scenario| subcommand::command(scenario.name, scenario.about).arg(subcommand::json())),
    )
}

/// Runs a scenario, and prints its charts or JSON. Fails if a node does not start or answer, or if a signal ends the demo.
fn run(matches: &ArgMatches, _: &Config) -> SubcommandResult {
    let (name, matches) = subcommand::chosen(matches);
    let scenario = SCENARIOS.iter().find(|scenario| scenario.name == name).ok_or("there is no such demo")?;
    let report = Harness::run(scenario.run)?;
    print(&if matches.get_flag("json") { report.json() } else { report.text(io::stdout().is_terminal()) });
    Ok(())
}
