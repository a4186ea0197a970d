//! The subcommands of `larder demo`.

use clap::{Arg, ArgAction, ArgMatches, Command};

/// A subcommand of `larder demo`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DemoCommand {
    pub scenario: DemoScenario,
    /// Whether to print JSON.
    pub json: bool,
}

/// A way in which a cache fails to protect its database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DemoScenario {
    Flood,
    Penetration,
    Avalanche,
    ColdStart,
    ScaleOut,
    Failover,
}

/// Each scenario with its name and its help.
const SCENARIOS: &[(DemoScenario, &str, &str)] = &[
    (DemoScenario::Flood, "flood", "200 clients miss one key at once; a lease lets one load it"),
    (DemoScenario::Penetration, "penetration", "Clients ask for rows that do not exist; the cache answers"),
    (DemoScenario::Avalanche, "avalanche", "All keys expire together; jitter staggers their TTLs"),
    (DemoScenario::ColdStart, "cold-start", "A node restarts; a warm start reloads its hottest keys"),
    (DemoScenario::ScaleOut, "scale-out", "A node is added; consistent hashing keeps the cache valid"),
    (DemoScenario::Failover, "failover", "A primary crashes; its replica takes over with the keys"),
];

pub(crate) fn command() -> Command {
    let subcommands = SCENARIOS.iter().map(|&(_, name, about)| {
        let json = Arg::new("json").long("json").action(ArgAction::SetTrue).help("Print JSON");
        Command::new(name).about(about).disable_version_flag(true).arg(json)
    });
    Command::new("demo")
        .about("Show on temporary nodes how Larder protects a database; takes up to 30 s")
        .disable_help_subcommand(true)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands(subcommands)
}

impl DemoCommand {
    /// `None` if the command line has another command.
    pub(crate) fn of(matches: &ArgMatches) -> Option<DemoCommand> {
        let (name, options) = matches.subcommand_matches("demo")?.subcommand()?;
        let &(scenario, ..) = SCENARIOS.iter().find(|(_, known, _)| *known == name)?;
        Some(DemoCommand { scenario, json: options.get_flag("json") })
    }
}
