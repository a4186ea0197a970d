//! What a subcommand such as `larder top` declares. Its row and its flags are beside its code.

use crate::Config;
use clap::{Arg, ArgAction, ArgMatches, Command};

/// The error of a subcommand says what to do. The program prints it, and exits with 1.
pub type SubcommandResult = Result<(), Box<dyn std::error::Error>>;

/// The row of a subcommand.
#[derive(Debug)]
pub struct Subcommand {
    /// Its name, help and flags.
    pub flags: fn() -> Command,
    pub settings: SettingsUse,
    /// Runs it, with the matches of `flags`.
    pub run: fn(&ArgMatches, &Config) -> SubcommandResult,
}

/// What the settings of a node mean to a subcommand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingsUse {
    /// They are read as for a node, for example to find its port and password.
    Read,
    /// No file or variable is read, and the subcommand gets the defaults.
    Unused,
    /// Likewise, and a setting among the flags is an error. The arguments with these names are addresses with their own login.
    InAddresses(&'static [&'static str]),
}

/// A subcommand that the command line asks for.
#[derive(Debug)]
pub struct SubcommandCall {
    pub row: &'static Subcommand,
    pub matches: ArgMatches,
}

/// A command without commands of its own.
pub fn command(name: &'static str, about: &'static str) -> Command {
    Command::new(name).about(about).disable_version_flag(true)
}

/// A command that only groups others, such as `larder cluster`.
pub fn group(name: &'static str, about: &'static str) -> Command {
    Command::new(name).about(about).disable_help_subcommand(true).subcommand_required(true).arg_required_else_help(true)
}

/// The name and the matches of the command that was chosen from a [`group`].
pub fn chosen(matches: &ArgMatches) -> (&str, &ArgMatches) {
    matches.subcommand().unwrap_or(("", matches))
}

/// A flag without a value.
pub fn switch(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
}

/// The flag `--json`.
pub fn json() -> Arg {
    switch("json", "Print JSON")
}
