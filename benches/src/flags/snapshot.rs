//! The arguments of `snapshot`.

use super::args::{core, cores, float, json, key_length, keys, larder, number, value_length};
use super::values::{core_list, keys_and_values, seconds, size};
use crate::error::BenchError;
use crate::snapshot::SnapshotArgs;
use crate::workload::Operation;
use clap::{ArgMatches, Command};

pub(super) fn command() -> Command {
    Command::new("snapshot")
        .about("Measures the latency and memory while Larder and Redis save, and the time to load the file")
        .args([
            larder(),
            number("rounds").default_value("3").help("Rounds; each runs both servers"),
            float("rate").default_value("20000").help("Requests per second, in an open loop"),
            float("set-share")
                .default_value("0.1")
                .value_name("X")
                .help("The share of SET in these requests, from 0 to 1"),
            float("seconds").default_value("3").help("The length of each period, with and without saving"),
            core("server-core").default_value("0").help("The core of the servers, or `any`"),
            cores("client-cores").alias("client-core").help("The cores of the generator, or `any` [default: 1]"),
            keys(),
            key_length(),
            value_length(),
            json(),
        ])
}

pub(super) fn parse(matches: &ArgMatches) -> Result<SnapshotArgs, BenchError> {
    let base = keys_and_values(matches, Operation::Get)?;
    let options = SnapshotArgs {
        larder: matches.get_one("larder").cloned(),
        rounds: size(matches, "rounds"),
        base,
        rate: matches.get_one("rate").copied().unwrap_or(20_000.0),
        set_share: matches.get_one("set-share").copied().unwrap_or(0.1),
        time: seconds(matches, "seconds", 3.0),
        server_core: matches.get_one::<Option<usize>>("server-core").copied().flatten(),
        client_cores: core_list(matches, "client-cores").unwrap_or(vec![1]),
        json: matches.get_flag("json"),
    };
    match options.rounds == 0 || options.rate <= 0.0 || !(0.0..=1.0).contains(&options.set_share) {
        true => Err(BenchError::Usage("--rounds and --rate must be above 0, and --set-share 0 to 1".to_owned())),
        false => Ok(options),
    }
}
