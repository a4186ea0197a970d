//! The subcommands of `larder cluster`.

use super::connect_flags::{self, ConnectOptions};
use clap::{Arg, ArgAction, ArgMatches, Command};

/// A subcommand of `larder cluster`. It is sent to any node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterCommand {
    pub action: ClusterAction,
    /// `HOST:PORT` of a node. The default is this machine and the setting `port`.
    pub at: Option<String>,
    pub connect: ConnectOptions,
    /// Whether to print JSON.
    pub json: bool,
}

/// An operation on a cluster. A node is given by its id, a prefix of its id, `HOST:PORT`, or just its port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClusterAction {
    /// Show the nodes.
    Status,
    /// Show which node has which slots.
    Slots,
    /// Show how to add a node.
    Add,
    /// Move all data off a node.
    Drain { node: String, cancel: bool },
    /// Remove a node permanently. `force` also discards data that no other node has.
    Remove { node: String, force: bool },
    /// Wait until the data is balanced among the shards.
    Rebalance,
    /// Promote a replica. `force` does so even if the replica lacks writes.
    Failover { node: String, force: bool },
    /// Set the number of replicas per shard.
    Replicas { count: u8 },
    /// Rebuild the control plane after most voters are lost. `yes` skips the question.
    Recover { yes: bool },
}

pub(crate) fn command() -> Command {
    let at = || {
        Arg::new("at")
            .long("at")
            .value_name("HOST:PORT")
            .help("Any node of the cluster [default: this machine, at the configured port]")
    };
    let flag = |name: &'static str, help: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue).help(help);
    let subcommand = |name: &'static str, about: &'static str| {
        Command::new(name)
            .about(about)
            .disable_version_flag(true)
            .arg(at())
            .args(connect_flags::args())
            .arg(flag("json", "Print JSON"))
    };
    let node = || {
        Arg::new("node")
            .value_name("NODE")
            .required(true)
            .help("A node: its id or a prefix of it, HOST:PORT, or its port")
    };
    let count = Arg::new("count").value_name("N").required(true).value_parser(clap::value_parser!(u8).range(0..=5));
    Command::new("cluster")
        .about("Inspect or change a cluster through any of its nodes")
        .disable_help_subcommand(true)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(subcommand("status", "Show the nodes and their states; exits with 1 if some slots are not served"))
        .subcommand(subcommand("slots", "Show which node has which slots, and which slots are moving"))
        .subcommand(subcommand("add", "Show how to add a node"))
        .subcommand(
            subcommand("drain", "Move all data off a node, and wait until that is done")
                .arg(node())
                .arg(flag("cancel", "Cancel the drain")),
        )
        .subcommand(
            subcommand("remove", "Remove a node permanently, after it was drained or lost")
                .arg(node())
                .arg(flag("force", "Discard data that no other node has")),
        )
        .subcommand(subcommand(
            "rebalance",
            "Wait until the data is balanced among the shards; slots move automatically",
        ))
        .subcommand(subcommand("failover", "Promote a replica without losing a write").arg(node()).arg(flag(
            "force",
            "Promote it even if the primary does not respond, and discard writes that the replica lacks",
        )))
        .subcommand(subcommand("replicas", "Set the number of replicas per shard").arg(count))
        .subcommand(
            subcommand("recover", "Rebuild the cluster from its survivors after most voters are lost for good")
                .arg(flag("yes", "Do not ask for confirmation")),
        )
}

impl ClusterCommand {
    /// `None` if the command line has another command.
    pub(crate) fn of(matches: &ArgMatches) -> Option<ClusterCommand> {
        let (name, matches) = matches.subcommand_matches("cluster")?.subcommand()?;
        let node = || matches.get_one::<String>("node").cloned().unwrap_or_default();
        let action = match name {
            "slots" => ClusterAction::Slots,
            "add" => ClusterAction::Add,
            "drain" => ClusterAction::Drain { node: node(), cancel: matches.get_flag("cancel") },
            "remove" => ClusterAction::Remove { node: node(), force: matches.get_flag("force") },
            "rebalance" => ClusterAction::Rebalance,
            "failover" => ClusterAction::Failover { node: node(), force: matches.get_flag("force") },
            "replicas" => ClusterAction::Replicas { count: matches.get_one("count").copied().unwrap_or(0) },
            "recover" => ClusterAction::Recover { yes: matches.get_flag("yes") },
            _ => ClusterAction::Status,
        };
        Some(ClusterCommand {
            action,
            at: matches.get_one("at").cloned(),
            connect: ConnectOptions::of(matches),
            json: matches.get_flag("json"),
        })
    }
}
