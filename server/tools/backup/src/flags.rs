//! The commands `larder backup` and `larder restore`.

use crate::restore::RestoreOptions;
use crate::terminal::{self, BackupAction, BackupCommand};
use clap::{Arg, Command, ValueHint};
use larder_config::connect_flags;
use larder_config::subcommand::{self, SettingsUse, Subcommand, switch};
use std::ffi::OsString;

pub const BACKUP: Subcommand = Subcommand {
    flags: || flags("backup", "Copy all keys, functions and rules of a node or cluster to one file"),
    settings: SettingsUse::Read,
    run: |matches, config| Ok(terminal::run(&BackupCommand::of(BackupAction::Backup, matches), config)?),
};

pub const RESTORE: Subcommand = Subcommand {
    flags: || {
        flags("restore", "Load a backup into a running node, or a cluster of any size")
            .arg(switch("force", "Accept nodes that have keys, and overwrite those that are also in the backup"))
            .arg(switch("as-new", "In a site: restore keys as new writes, which undo later writes and deletions"))
            .arg(
                switch("kept", "Restore only missing keys that cannot be loaded again, such as queues and counters")
                    .conflicts_with("force"),
            )
    },
    settings: SettingsUse::Read,
    run: |matches, config| {
        let [force, as_new, kept] = ["force", "as-new", "kept"].map(|name| matches.get_flag(name));
        let action = BackupAction::Restore(RestoreOptions { force, as_new, kept });
        Ok(terminal::run(&BackupCommand::of(action, matches), config)?)
    },
};

fn flags(name: &'static str, about: &'static str) -> Command {
    let location = Arg::new("location").value_name("FILE").required(true).value_hint(ValueHint::FilePath);
    let location = location.value_parser(clap::value_parser!(OsString)).help("An RDB file, or s3://BUCKET/KEY");
    connect_flags::add(subcommand::command(name, about).arg(location), "A single node, or any node of a cluster")
        .arg(subcommand::json())
        .after_help(
            "S3 needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. It also reads AWS_SESSION_TOKEN, AWS_REGION, \
             AWS_ENDPOINT_URL, AWS_S3_ADDRESSING_STYLE and AWS_CA_BUNDLE.",
        )
}
