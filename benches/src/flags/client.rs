//! The arguments of `client`.

use super::args::{choice, core, float, larder, number};
use super::values::{many, seconds, size};
use crate::client::ClientArgs;
use crate::compare;
use crate::error::BenchError;
use clap::{ArgMatches, Command};

pub(super) fn command() -> Command {
    Command::new("client").about("Compares Larder's Rust client with redis-rs and fred").args([
        larder(),
        choice("server", compare::LARDER_AND_REDIS).default_value("larder").help("The server for all clients"),
        number("callers").value_delimiter(',').default_value("1,100,1024").help("Concurrent callers"),
        number("threads").default_value("1").help("Threads for the callers, and workers of Larder"),
        number("rounds").default_value("5").help("Rounds; each runs every client"),
        float("seconds").default_value("0.5").help("The length of each measurement"),
        core("server-core").default_value("0").help("The core of the server, or `any`"),
        core("client-core").default_value("1").help("The core of the clients, or `any`"),
    ])
}

pub(super) fn parse(matches: &ArgMatches) -> Result<ClientArgs, BenchError> {
    let core = |name| matches.get_one::<Option<usize>>(name).copied().flatten();
    let callers = matches.get_many::<u64>("callers").into_iter().flatten().map(|count| *count as usize).collect();
    let options = ClientArgs {
        larder: matches.get_one("larder").cloned(),
        server: many(matches, "server").remove(0),
        callers,
        threads: size(matches, "threads").max(1),
        rounds: size(matches, "rounds"),
        time: seconds(matches, "seconds", 0.5),
        server_core: core("server-core"),
        client_core: core("client-core"),
    };
    match options.rounds == 0 || options.callers.contains(&0) {
        true => Err(BenchError::Usage("--rounds and --callers must be at least 1".to_owned())),
        false => Ok(options),
    }
}
