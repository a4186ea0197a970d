//! The arguments of `cluster`.

use super::args::{cores, float, json, key_length, keys, larder, number, value_length};
use super::values::{core_list, keys_and_values, seconds, size};
use crate::cluster::ClusterArgs;
use crate::error::BenchError;
use crate::workload::Operation;
use clap::{ArgMatches, Command};

pub(super) fn command() -> Command {
    Command::new("cluster")
        .about("Measures the latency while a fourth shard joins a Larder cluster, and how many keys move")
        .args([
            larder(),
            number("rounds").default_value("3").help("Rounds; each uses a new cluster"),
            float("rate").default_value("5000").help("Requests per second, in an open loop"),
            float("set-share")
                .default_value("0.1")
                .value_name("X")
                .help("The share of SET in these requests, from 0 to 1"),
            float("seconds").default_value("5").help("The length of the periods before and after the move"),
            cores("server-cores").help("The cores of the nodes, or `any` [default: any]"),
            cores("client-cores").alias("client-core").help("The core of the client, or `any` [default: any]"),
            keys(),
            key_length(),
            value_length(),
            json(),
        ])
}

pub(super) fn parse(matches: &ArgMatches) -> Result<ClusterArgs, BenchError> {
    let base = keys_and_values(matches, Operation::Get)?;
    let options = ClusterArgs {
        larder: matches.get_one("larder").cloned(),
        rounds: size(matches, "rounds"),
        base,
        rate: matches.get_one("rate").copied().unwrap_or(5_000.0),
        set_share: matches.get_one("set-share").copied().unwrap_or(0.1),
        time: seconds(matches, "seconds", 5.0),
        server_cores: core_list(matches, "server-cores").unwrap_or_default(),
        client_cores: core_list(matches, "client-cores").unwrap_or_default(),
        json: matches.get_flag("json"),
    };
    match options.rounds == 0 || options.rate <= 0.0 || !(0.0..=1.0).contains(&options.set_share) {
        true => Err(BenchError::Usage("--rounds and --rate must be above 0, and --set-share 0 to 1".to_owned())),
        false => Ok(options),
    }
}
