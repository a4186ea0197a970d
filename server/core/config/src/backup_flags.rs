//! The commands `larder backup` and `larder restore`.

use crate::connect_flags::{self, ConnectOptions};
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};
use std::ffi::OsString;

/// The command `larder backup` or `larder restore`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupCommand {
    pub action: BackupAction,
    /// A path, or `s3://BUCKET/KEY`.
    pub location: OsString,
    /// `HOST:PORT` of a node. The default is this machine and the setting `port`.
    pub at: Option<String>,
    pub connect: ConnectOptions,
    /// Whether to print JSON.
    pub json: bool,
}

/// The direction in which data is copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupAction {
    Backup,
    /// `force` accepts nodes that have keys. `as_new` leaves out the versions that order writes among sites.
    Restore {
        force: bool,
        as_new: bool,
    },
}

pub(crate) fn commands() -> [Command; 2] {
    let flag = |name: &'static str, help: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue).help(help);
    let command = |name: &'static str, about: &'static str| {
        let location = Arg::new("location").value_name("FILE").required(true).value_hint(ValueHint::FilePath);
        let at = Arg::new("at").long("at").value_name("HOST:PORT");
        Command::new(name)
            .about(about)
            .disable_version_flag(true)
            .arg(location.value_parser(clap::value_parser!(OsString)).help("An RDB file, or s3://BUCKET/KEY"))
            .arg(at.help("A single node, or any node of a cluster [default: this machine, at the configured port]"))
            .args(connect_flags::args())
            .arg(flag("json", "Print JSON"))
            .after_help(
                "S3 needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. It also reads AWS_SESSION_TOKEN, AWS_REGION, \
                 AWS_ENDPOINT_URL, AWS_S3_ADDRESSING_STYLE and AWS_CA_BUNDLE.",
            )
    };
    [
        command("backup", "Copy all keys, functions and rules of a node or cluster to one file"),
        command("restore", "Load a backup into a running node, or a cluster of any size")
            .arg(flag("force", "Accept nodes that have keys, and overwrite those that are also in the backup"))
            .arg(flag("as-new", "In a site: restore keys as new writes, which undo later writes and deletions")),
    ]
}

impl BackupCommand {
    /// `None` if the command line has another command.
    pub(crate) fn of(matches: &ArgMatches) -> Option<BackupCommand> {
        let (action, options) = match matches.subcommand()? {
            ("backup", options) => (BackupAction::Backup, options),
            ("restore", options) => (
                BackupAction::Restore { force: options.get_flag("force"), as_new: options.get_flag("as-new") },
                options,
            ),
            _ => return None,
        };
        Some(BackupCommand {
            action,
            location: options.get_one("location").cloned().unwrap_or_default(),
            at: options.get_one("at").cloned(),
            connect: ConnectOptions::of(options),
            json: options.get_flag("json"),
        })
    }
}
