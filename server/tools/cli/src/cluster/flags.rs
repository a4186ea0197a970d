//! The subcommands of `larder cluster`.

use clap::{Arg, ArgMatches, Command};
use larder_config::connect_flags;
use larder_config::subcommand::{self, switch};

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

pub fn command() -> Command {
    let subcommand = |name, about| {
        connect_flags::add(subcommand::command(name, about), "Any node of the cluster").arg(subcommand::json())
    };
    let node = || {
        Arg::new("node")
            .value_name("NODE")
            .required(true)
            .help("A node: its id or a prefix of it, HOST:PORT, or its port")
    };
    let count = Arg::new("count").value_name("N").required(true).value_parser(clap::value_parser!(u8).range(0..=5));
    subcommand::group("cluster", "Inspect or change a cluster through any of its nodes")
        .subcommand(subcommand("status", "Show the nodes and their states; exits with 1 if some slots are not served"))
        .subcommand(subcommand("slots", "Show which node has which slots, and which slots are moving"))
        .subcommand(subcommand("add", "Show how to add a node"))
        .subcommand(
            subcommand("drain", "Move all data off a node, and wait until that is done")
                .arg(node())
                .arg(switch("cancel", "Cancel the drain")),
        )
        .subcommand(
            subcommand("remove", "Remove a node permanently, after it was drained or lost")
                .arg(node())
                .arg(switch("force", "Discard data that no other node has")),
        )
        .subcommand(subcommand(
            "rebalance",
            "Wait until the data is balanced among the shards; slots move automatically",
        ))
        .subcommand(subcommand("failover", "Promote a replica without losing a write").arg(node()).arg(switch(
            "force",
            "Promote it even if the primary does not respond, and discard writes that the replica lacks",
        )))
        .subcommand(subcommand("replicas", "Set the number of replicas per shard").arg(count))
        .subcommand(
            subcommand("recover", "Rebuild the cluster from its survivors after most voters are lost for good")
                .arg(switch("yes", "Do not ask for confirmation")),
        )
}

impl ClusterAction {
    /// The action of the subcommand with this name.
    pub fn of(name: &str, matches: &ArgMatches) -> ClusterAction {
        let node = || matches.get_one::<String>("node").cloned().unwrap_or_default();
        match name {
            "slots" => ClusterAction::Slots,
            "add" => ClusterAction::Add,
            "drain" => ClusterAction::Drain { node: node(), cancel: matches.get_flag("cancel") },
            "remove" => ClusterAction::Remove { node: node(), force: matches.get_flag("force") },
            "rebalance" => ClusterAction::Rebalance,
            "failover" => ClusterAction::Failover { node: node(), force: matches.get_flag("force") },
            "replicas" => ClusterAction::Replicas { count: matches.get_one("count").copied().unwrap_or(0) },
            "recover" => ClusterAction::Recover { yes: matches.get_flag("yes") },
            _ => ClusterAction::Status,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn action(line: &str) -> Result<ClusterAction, String> {
        let matches = command().try_get_matches_from(line.split(' ')).map_err(|error| error.to_string())?;
        let (name, matches) = subcommand::chosen(&matches);
        Ok(ClusterAction::of(name, matches))
    }

    #[test]
    fn each_subcommand_has_its_action() {
        for (line, expected) in [
            ("cluster status --json", ClusterAction::Status),
            ("cluster drain 7005 --at 10.0.0.1:7001", ClusterAction::Drain { node: "7005".into(), cancel: false }),
            ("cluster drain 7005 --cancel", ClusterAction::Drain { node: "7005".into(), cancel: true }),
            ("cluster remove ab --force", ClusterAction::Remove { node: "ab".into(), force: true }),
            ("cluster failover ab", ClusterAction::Failover { node: "ab".into(), force: false }),
            ("cluster replicas 2", ClusterAction::Replicas { count: 2 }),
        ] {
            assert_eq!(action(line), Ok(expected));
        }
        assert!(action("cluster replicas 9").unwrap_err().contains("9 is not in 0..=5"));
        assert!(action("cluster drain").unwrap_err().contains("required arguments were not provided"));
    }
}
