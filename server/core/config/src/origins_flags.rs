//! The commands `larder origins check` and `larder origins trigger`.

use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};
use std::path::PathBuf;

/// The flags that only these commands have.
pub(crate) const NAMES: &[&str] = &["origin", "table"];

/// A subcommand of `larder origins`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OriginsCommand {
    pub action: OriginsAction,
    /// The default is the setting `origins`.
    pub file: Option<PathBuf>,
}

/// What to do with an origins file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OriginsAction {
    /// Connect to the origins, and prepare the queries.
    Check { json: bool },
    /// Print the SQL for the notifications of an origin. `tables` are those that its queries do not show.
    Trigger { origin: Option<String>, tables: Vec<String> },
}

pub(crate) fn command() -> Command {
    let subcommand = |name: &'static str, about: &'static str| {
        let file = Arg::new("origins-file").value_name("FILE").value_hint(ValueHint::FilePath);
        let file =
            file.value_parser(clap::value_parser!(PathBuf)).help("An origins file [default: the setting origins]");
        Command::new(name).about(about).disable_version_flag(true).arg(file)
    };
    let json = Arg::new("json").long("json").action(ArgAction::SetTrue).help("Print JSON");
    let origin = Arg::new("origin").long("origin").value_name("NAME").help("The origin, if several have listen");
    let table = Arg::new("table").long("table").value_name("TABLE").action(ArgAction::Append);
    Command::new("origins")
        .about("Work with the origins file of read-through")
        .disable_help_subcommand(true)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(
            subcommand("check", "Connect to each origin and prepare each query; exits with 1 on a fault").arg(json),
        )
        .subcommand(
            subcommand("trigger", "Print the SQL with which PostgreSQL announces changes")
                .arg(origin)
                .arg(table.help("A table that queries read in a way that the command cannot see; may be repeated")),
        )
}

impl OriginsCommand {
    /// `None` if the command line has another command.
    pub(crate) fn of(matches: &ArgMatches) -> Option<OriginsCommand> {
        let (name, options) = matches.subcommand_matches("origins")?.subcommand()?;
        let action = match name {
            "trigger" => OriginsAction::Trigger {
                origin: options.get_one("origin").cloned(),
                tables: options.get_many::<String>("table").into_iter().flatten().cloned().collect(),
            },
            _ => OriginsAction::Check { json: options.get_flag("json") },
        };
        Some(OriginsCommand { action, file: options.get_one("origins-file").cloned() })
    }
}
