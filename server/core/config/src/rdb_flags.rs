//! The subcommands of `larder rdb`.

use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};
use std::ffi::OsString;

/// A subcommand of `larder rdb`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RdbCommand {
    pub action: RdbAction,
    pub file: OsString,
    /// Whether to print JSON.
    pub json: bool,
}

/// An operation on an RDB file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RdbAction {
    /// Read the whole file and report whether it is intact.
    Check,
    /// Report what takes how much space.
    Stats,
}

pub(crate) fn command() -> Command {
    let subcommand = |name: &'static str, about: &'static str| {
        let file = Arg::new("rdb").value_name("FILE").required(true).value_parser(clap::value_parser!(OsString));
        let json = Arg::new("json").long("json").action(ArgAction::SetTrue).help("Print JSON");
        let file = file.value_hint(ValueHint::FilePath).help("An RDB file from Larder, Redis or Valkey");
        Command::new(name).about(about).disable_version_flag(true).arg(file).arg(json)
    };
    Command::new("rdb")
        .about("Inspect RDB files")
        .disable_help_subcommand(true)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(subcommand("check", "Read the whole file and report whether it is intact; exits with 1 if not"))
        .subcommand(subcommand("stats", "Report what takes up space: types, largest keys, prefixes, TTLs"))
}

impl RdbCommand {
    /// `None` if the command line has another command.
    pub(crate) fn of(matches: &ArgMatches) -> Option<RdbCommand> {
        let (name, options) = matches.subcommand_matches("rdb")?.subcommand()?;
        let action = if name == "check" { RdbAction::Check } else { RdbAction::Stats };
        Some(RdbCommand { action, file: options.get_one("rdb").cloned()?, json: options.get_flag("json") })
    }
}
