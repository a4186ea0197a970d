//! The command `larder import`.

use clap::{Arg, ArgMatches, Command};
use larder_base::duration;
use larder_config::subcommand::{self, switch};
use std::time::Duration;

/// The command `larder import`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportCommand {
    /// A URL, which may contain a password.
    pub source: String,
    /// Likewise.
    pub target: String,
    pub mode: ImportMode,
    /// Whether the keys that the target has at the start may be overwritten, and without `merges` deleted.
    pub replaces: bool,
    /// Whether the target keeps other keys, and may have other writers.
    pub merges: bool,
    /// Whether a cutover pauses the source without asking, and reads no input.
    pub is_unattended: bool,
    /// The share of the time that the source may spend on the import, from 1 to 100.
    pub source_load_percent: u8,
    /// How long a cutover may pause the source before clients can switch.
    pub pause_max: Duration,
    /// How long it may then hold the pause while clients switch.
    pub switch_max: Duration,
    /// The longest TTL of a key from memcached, if it was given.
    pub ttl_max: Option<Duration>,
    /// Whether to print JSON.
    pub json: bool,
}

/// What an import does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImportMode {
    Check,
    Copy,
    Follow { verifies: bool },
    Verify,
    Cutover,
}

pub fn command() -> Command {
    let option = |name: &'static str, help: &'static str| Arg::new(name).long(name).help(help);
    let time = |name, help| {
        let parse = |text: &str| duration::parse(text).ok().filter(|time| (1..=100_000_000).contains(&time.as_secs()));
        option(name, help)
            .value_name("TIME")
            .value_parser(move |text: &str| parse(text).ok_or("write it like 30s or 1h, from 1s on"))
    };
    let percent =
        |text: &str| text.trim_end_matches('%').parse().ok().filter(|percent: &u8| (1..=100).contains(percent));
    subcommand::command("import", "Copy a running Redis, Valkey, Larder or memcached to another server or cluster")
        .arg(Arg::new("source").value_name("SOURCE").required(true).help("The server to read, or any node of its cluster"))
        .arg(Arg::new("target").value_name("TARGET").required(true).help("The server to write, or any node of its cluster"))
        .arg(switch("check", "Only read, and name what would not work").conflicts_with_all(["follow", "verify", "cutover"]))
        .arg(switch("follow", "After the copy, keep up with the source until Ctrl-C"))
        .arg(switch("verify", "Only compare contents and TTLs; with --follow, compare while copying"))
        .arg(switch("cutover", "Copy, follow and compare; then pause the source's writes, so that clients can switch"))
        .arg(switch("replace", "Accept a target with keys: overwrite them, and delete those that the source lacks"))
        .arg(switch("merge", "Accept a target with other keys and writers, and leave those keys alone"))
        .arg(switch("yes", "Pause the source without asking; SIGTERM or Ctrl-C confirms the switch").requires("cutover"))
        .arg(
            option("source-load", "The share of its time that the source may spend on the import")
                .value_name("PERCENT")
                .default_value("25%")
                .value_parser(move |text: &str| percent(text).ok_or("write it like 50%, from 1% to 100%")),
        )
        .arg(time("pause-max", "Give up a cutover that pauses writes for longer [default: 10s]").requires("cutover"))
        .arg(time("switch-max", "End the pause if the switch is not confirmed in this time [default: 2m]").requires("cutover"))
        .arg(time("ttl-max", "The longest TTL of a key from memcached [default: 1h]"))
        .arg(switch("json", "Print a line of JSON for each event"))
        .after_help(
            "An address is HOST:PORT, redis://USER:PASSWORD@HOST:PORT, or rediss://... for TLS. TLS takes options, as in \
             rediss://HOST?cacert=FILE&cert=FILE&key=FILE; also sni=HOST, verify-host and insecure. The source may be \
             memcached://HOST:PORT,HOST:PORT.",
        )
}

impl ImportCommand {
    pub fn of(options: &ArgMatches) -> ImportCommand {
        let mode = match ["check", "cutover", "follow", "verify"].map(|name| options.get_flag(name)) {
            [true, ..] => ImportMode::Check,
            [_, true, ..] => ImportMode::Cutover,
            [_, _, true, verifies] => ImportMode::Follow { verifies },
            [.., true] => ImportMode::Verify,
            _ => ImportMode::Copy,
        };
        ImportCommand {
            source: options.get_one("source").cloned().unwrap_or_default(),
            target: options.get_one("target").cloned().unwrap_or_default(),
            mode,
            replaces: options.get_flag("replace"),
            merges: options.get_flag("merge"),
            is_unattended: options.get_flag("yes"),
            source_load_percent: options.get_one("source-load").copied().unwrap_or_default(),
            pause_max: options.get_one("pause-max").copied().unwrap_or(Duration::from_secs(10)),
            switch_max: options.get_one("switch-max").copied().unwrap_or(Duration::from_secs(120)),
            ttl_max: options.get_one("ttl-max").copied(),
            json: options.get_flag("json"),
        }
    }
}
