//! The command line, with one file per subcommand. Only this module uses `clap`.

mod args;
mod client;
mod compare;
mod constant;
mod elements;
mod expire;
mod snapshot;
mod values;
mod warm;

use crate::client::ClientArgs;
use crate::compare::CompareArgs;
use crate::constant::ConstantArgs;
use crate::elements::ElementsArgs;
use crate::error::BenchError;
use crate::expire::ExpireArgs;
use crate::snapshot::SnapshotArgs;
use crate::warm::WarmArgs;
use clap::{ArgMatches, Command};

/// A subcommand with its arguments.
#[derive(Debug)]
pub enum Subcommand {
    Compare(Box<CompareArgs>),
    Elements(ElementsArgs),
    Expire(ExpireArgs),
    Snapshot(SnapshotArgs),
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
        Some(("elements", matches)) => Ok(Subcommand::Elements(elements::parse(matches))),
        Some(("expire", matches)) => Ok(Subcommand::Expire(expire::parse(matches)?)),
        Some(("snapshot", matches)) => Ok(Subcommand::Snapshot(snapshot::parse(matches)?)),
        Some(("warm", matches)) => Ok(Subcommand::Warm(warm::parse(matches)?)),
        Some(("client", matches)) => Ok(Subcommand::Client(client::parse(matches)?)),
        Some(("constant", matches)) => Ok(Subcommand::Constant(constant::parse(matches))),
        Some((_, matches)) => Ok(Subcommand::Compare(Box::new(compare::parse(matches)?))),
        None => {
            let names = "compare, elements, expire, snapshot, warm, client or constant";
            Err(BenchError::Usage(format!("the subcommands are {names}; see --help")))
        }
    }
}

fn command() -> Command {
    Command::new("larder-benches")
        .about("Comparisons of Larder with other servers.")
        .after_help("See benches/README.md for the columns.")
        .version(env!("CARGO_PKG_VERSION"))
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([compare::command(), elements::command(), expire::command(), snapshot::command()])
        .subcommands([warm::command(), client::command(), constant::command()])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::BUILT_IN;
    use std::time::Duration;

    fn parsed(line: &str) -> Subcommand {
        parse_subcommand(&command().get_matches_from(line.split(' '))).unwrap()
    }

    #[test]
    fn the_flags_are_consistent_and_their_defaults_valid() {
        command().debug_assert();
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
}
