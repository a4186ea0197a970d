//! `larder rdb`: checks or summarizes an RDB file.

use clap::{Arg, ArgMatches, Command, ValueHint};
use larder_base::output::print;
use larder_base::progress::ProgressBar;
use larder_config::Config;
use larder_config::subcommand::{self, SettingsUse, Subcommand, SubcommandResult};
use larder_persist::inspect;
use std::ffi::OsString;
use std::path::Path;

pub const RDB: Subcommand = Subcommand { flags, settings: SettingsUse::Unused, run };

fn flags() -> Command {
    let command = |name, about| {
        let file = Arg::new("rdb").value_name("FILE").required(true).value_parser(clap::value_parser!(OsString));
        let file = file.value_hint(ValueHint::FilePath).help("An RDB file from Larder, Redis or Valkey");
        subcommand::command(name, about).arg(file).arg(subcommand::json())
    };
    subcommand::group("rdb", "Inspect RDB files")
        .subcommand(command("check", "Read the whole file and report whether it is intact; exits with 1 if not"))
        .subcommand(command("stats", "Report what takes up space: types, largest keys, prefixes, TTLs"))
}

/// Prints the report. A progress bar shows while the file is read. Fails if the file cannot be read or is damaged.
fn run(matches: &ArgMatches, _: &Config) -> SubcommandResult {
    let (name, matches) = subcommand::chosen(matches);
    let look = if name == "check" { inspect::check } else { inspect::stats };
    let file: OsString = matches.get_one("rdb").cloned().unwrap_or_default();
    let mut bar = ProgressBar::of_bytes();
    let found = look(Path::new(&file), matches.get_flag("json"), &mut |done, all| bar.show(done, all));
    drop(bar);
    print(&found.text);
    found.error.map_or(Ok(()), |error| Err(error.into()))
}
