//! The arguments of `replication`.

use super::args::{choice, core, cores, float, json, key_length, keys, larder, number, value_length};
use super::values::{core_list, keys_and_values, many, seconds, size};
use crate::compare;
use crate::error::BenchError;
use crate::replication::ReplicationArgs;
use crate::workload::Operation;
use clap::{ArgMatches, Command};

pub(super) fn command() -> Command {
    Command::new("replication")
        .about("Measures the cost of a replica for each write, and the duration of a full resync")
        .args([
            larder(),
            choice("servers", compare::LARDER_AND_REDIS)
                .value_delimiter(',')
                .default_value("larder,redis")
                .help("The servers to measure; each has a replica of the same type"),
            number("workers").default_value("1").help("Larder's workers"),
            number("rounds").default_value("3").help("Rounds; each runs every server"),
            float("seconds").default_value("2").help("The length of each measurement of writes"),
            float("warmup")
                .default_value("0.5")
                .value_name("SECONDS")
                .help("How long to run the load before each measurement"),
            float("rate").default_value("20000").help("Requests per second during the resync, in an open loop"),
            float("set-share")
                .default_value("0.1")
                .value_name("X")
                .help("The share of SET in these requests, from 0 to 1"),
            core("server-core").default_value("0").help("The core of the primaries, or `any`"),
            cores("client-cores")
                .alias("client-core")
                .help("The cores of the generator and of the replicas, or `any` [default: 1]"),
            keys(),
            key_length(),
            value_length(),
            json(),
        ])
}

pub(super) fn parse(matches: &ArgMatches) -> Result<ReplicationArgs, BenchError> {
    let base = keys_and_values(matches, Operation::Set)?;
    let options = ReplicationArgs {
        larder: matches.get_one("larder").cloned(),
        servers: many(matches, "servers"),
        workers: size(matches, "workers"),
        rounds: size(matches, "rounds"),
        base,
        time: seconds(matches, "seconds", 2.0),
        warmup: seconds(matches, "warmup", 0.5),
        rate: matches.get_one("rate").copied().unwrap_or(20_000.0),
        set_share: matches.get_one("set-share").copied().unwrap_or(0.1),
        server_core: matches.get_one::<Option<usize>>("server-core").copied().flatten(),
        client_cores: core_list(matches, "client-cores").unwrap_or(vec![1]),
        json: matches.get_flag("json"),
    };
    match options.rounds == 0 || options.rate <= 0.0 || !(0.0..=1.0).contains(&options.set_share) {
        true => Err(BenchError::Usage("--rounds and --rate must be above 0, and --set-share 0 to 1".to_owned())),
        false => Ok(options),
    }
}
