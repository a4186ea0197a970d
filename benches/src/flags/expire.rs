//! The arguments of `expire`.

use super::args::{choice, core, flag, float, json, larder, number, value_length};
use super::values::{count, many, seconds, size};
use crate::compare;
use crate::error::BenchError;
use crate::expire::ExpireArgs;
use clap::{ArgMatches, Command};
use std::time::Duration;

pub(super) fn command() -> Command {
    Command::new("expire").about("Measures the latency while many keys expire at the same time").args([
        larder(),
        choice("servers", compare::LARDER_AND_REDIS)
            .value_delimiter(',')
            .default_value("larder,redis")
            .help("The servers to measure"),
        number("workers").default_value("1").help("Larder's workers"),
        number("rounds").default_value("3").help("Rounds; each runs every server"),
        number("spread").default_value("1000").value_name("MS").help("The time within which the keys expire"),
        float("control")
            .default_value("3")
            .value_name("SECONDS")
            .help("The length of the baseline period, in which nothing expires"),
        core("server-core").default_value("0").help("The core of the servers, or `any`"),
        core("client-core").default_value("1").help("The core of the client, or `any`"),
        number("keys").default_value("1000000").help("Keys that expire"),
        flag("one-slot").help("Put all keys into one slot with a hash tag"),
        value_length(),
        json(),
    ])
}

pub(super) fn parse(matches: &ArgMatches) -> Result<ExpireArgs, BenchError> {
    let core = |name| matches.get_one::<Option<usize>>(name).copied().flatten();
    let options = ExpireArgs {
        larder: matches.get_one("larder").cloned(),
        servers: many(matches, "servers"),
        workers: size(matches, "workers"),
        rounds: size(matches, "rounds"),
        keys: count(matches, "keys"),
        value_length: size(matches, "value-length"),
        one_slot: matches.get_flag("one-slot"),
        spread: Duration::from_millis(count(matches, "spread")),
        control: seconds(matches, "control", 3.0),
        server_core: core("server-core"),
        client_core: core("client-core"),
        json: matches.get_flag("json"),
    };
    match options.rounds == 0 || options.keys == 0 {
        true => Err(BenchError::Usage("--rounds and --keys must be at least 1".to_owned())),
        false => Ok(options),
    }
}
