//! The command line, with one file per subcommand. Only this module uses `clap`.

mod args;
mod client;
mod cluster;
mod compare;
mod constant;
mod elements;
mod expire;
mod fill;
mod load;
mod replication;
mod snapshot;
mod values;
mod warm;

use crate::client::ClientArgs;
use crate::cluster::ClusterArgs;
use crate::compare::CompareArgs;
use crate::constant::ConstantArgs;
use crate::elements::ElementsArgs;
use crate::error::BenchError;
use crate::expire::ExpireArgs;
use crate::fill::FillArgs;
use crate::load::LoadArgs;
use crate::replication::ReplicationArgs;
use crate::snapshot::SnapshotArgs;
use crate::warm::WarmArgs;
use clap::{ArgMatches, Command};

/// A subcommand with its arguments.
#[derive(Debug)]
pub enum Subcommand {
    Load(LoadArgs),
    Fill(FillArgs),
    Compare(Box<CompareArgs>),
    Elements(ElementsArgs),
    Expire(ExpireArgs),
    Replication(ReplicationArgs),
    Snapshot(SnapshotArgs),
    Cluster(ClusterArgs),
    Warm(WarmArgs),
    Client(ClientArgs),
    Constant(ConstantArgs),
}

/// Parses the command line. If it asks for help or is invalid, prints a message and exits.
///
/// # Errors
///
/// [`BenchError::Usage`] for contradictory arguments. [`BenchError::Io`] if the host name cannot be resolved.
pub fn read() -> Result<Subcommand, BenchError> {
    parse_subcommand(&command().get_matches())
}

fn parse_subcommand(matches: &ArgMatches) -> Result<Subcommand, BenchError> {
    match matches.subcommand() {
        Some(("load", matches)) => Ok(Subcommand::Load(load::parse(matches)?)),
        Some(("fill", matches)) => Ok(Subcommand::Fill(fill::parse(matches)?)),
        Some(("elements", matches)) => Ok(Subcommand::Elements(elements::parse(matches))),
        Some(("expire", matches)) => Ok(Subcommand::Expire(expire::parse(matches)?)),
        Some(("replication", matches)) => Ok(Subcommand::Replication(replication::parse(matches)?)),
        Some(("snapshot", matches)) => Ok(Subcommand::Snapshot(snapshot::parse(matches)?)),
        Some(("cluster", matches)) => Ok(Subcommand::Cluster(cluster::parse(matches)?)),
        Some(("warm", matches)) => Ok(Subcommand::Warm(warm::parse(matches)?)),
        Some(("client", matches)) => Ok(Subcommand::Client(client::parse(matches)?)),
        Some(("constant", matches)) => Ok(Subcommand::Constant(constant::parse(matches))),
        Some((_, matches)) => Ok(Subcommand::Compare(Box::new(compare::parse(matches)?))),
        None => {
            let names =
                "load, fill, compare, elements, expire, replication, snapshot, cluster, warm, client or constant";
            Err(BenchError::Usage(format!("the subcommands are {names}; see --help")))
        }
    }
}

fn command() -> Command {
    Command::new("larder-benches")
        .about("A load generator for cache servers, and comparisons of servers.")
        .after_help("See benches/README.md for the columns.")
        .version(env!("CARGO_PKG_VERSION"))
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([load::command(), fill::command(), compare::command()])
        .subcommands([elements::command(), expire::command(), replication::command(), snapshot::command()])
        .subcommands([cluster::command(), warm::command(), client::command(), constant::command()])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::{BUILT_IN, LARDER_AND_REDIS};
    use crate::generator::{LoadPace, RunLimit};
    use crate::keys::KeyDistribution;
    use crate::workload::Operation;
    use std::time::Duration;

    fn parsed(line: &str) -> Subcommand {
        parse_subcommand(&command().get_matches_from(line.split(' '))).unwrap()
    }

    #[test]
    fn the_flags_are_consistent_and_their_defaults_valid() {
        command().debug_assert();
    }

    #[test]
    fn load_reads_its_flags() {
        let Subcommand::Load(options) =
            parsed("x load -p 7000 --op mget --per-command 7 --zipf 0.9 -P 4 -c 6 --rate 10 -n 99 --cores 1,2")
        else {
            panic!("the subcommand is load");
        };
        assert_eq!(options.plan.address.port(), 7000);
        assert_eq!(options.plan.workload.operation, Operation::Mget { keys: 7 });
        assert_eq!(options.plan.workload.distribution, KeyDistribution::Zipf { theta: 0.9 });
        assert_eq!((options.plan.depth, options.plan.connections), (4, 6));
        assert_eq!(options.plan.pace, LoadPace::Open { rate: 10.0 });
        assert_eq!(options.limit, RunLimit::Requests(99));
        assert_eq!(options.plan.cores, [1, 2]);
    }

    #[test]
    fn compare_has_the_documented_defaults() {
        let Subcommand::Compare(options) = parsed("x compare") else { panic!("the subcommand is compare") };
        assert_eq!(options.servers, BUILT_IN[..3], "`constant` is not in the default list");
        assert_eq!((options.rounds, options.time), (5, Duration::from_secs(2)));
        assert_eq!((options.server_core, options.workers), (Some(0), 1));
        let Subcommand::Compare(quick) =
            parsed("x compare --quick --servers redis --server-core any --client-core any")
        else {
            panic!("the subcommand is compare");
        };
        assert_eq!((quick.rounds, quick.time), (2, Duration::from_secs(1)));
        assert_eq!((quick.server_core, quick.client_cores), (None, vec![]));
        assert_eq!(quick.servers, ["redis"]);
    }

    #[test]
    fn replication_has_the_documented_defaults() {
        let Subcommand::Replication(options) = parsed("x replication") else { panic!("the subcommand is replication") };
        assert_eq!(options.servers, LARDER_AND_REDIS);
        assert_eq!((options.rounds, options.time, options.base.key_count), (3, Duration::from_secs(2), 1_000_000));
        assert_eq!((options.server_core, options.client_cores), (Some(0), vec![1]));
    }

    #[test]
    fn cluster_has_the_documented_defaults() {
        let Subcommand::Cluster(options) = parsed("x cluster") else { panic!("the subcommand is cluster") };
        assert_eq!((options.rounds, options.rate, options.base.key_count), (3, 5000.0, 1_000_000));
        assert_eq!((options.server_cores, options.client_cores), (vec![], vec![]));
        let Subcommand::Cluster(pinned) = parsed("x cluster --server-cores 0,1 --client-core 1") else {
            panic!("as above")
        };
        assert_eq!((pinned.server_cores, pinned.client_cores), (vec![0, 1], vec![1]));
    }

    #[test]
    fn counters_use_a_separate_key_prefix() {
        let Subcommand::Load(options) = parsed("x load --op incr") else { panic!("the subcommand is load") };
        assert_eq!(options.plan.workload.prefix, b'c');
    }
}
