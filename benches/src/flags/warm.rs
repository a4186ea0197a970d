//! The arguments of `warm`.

use super::args::{core, float, json, keys, larder, value_length};
use super::values::{count, many, seconds, size};
use crate::error::BenchError;
use crate::warm::WarmArgs;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use std::path::PathBuf;

pub(super) fn command() -> Command {
    Command::new("warm")
        .about("Measures the effect of a restart on the hit ratio, with and without preloading the hottest keys")
        .args([
            larder(),
            Arg::new("trace")
                .long("trace")
                .value_name("FILE")
                .value_parser(value_parser!(PathBuf))
                .help("A trace with a key and optionally the size of its value per line, or a .gz file [default: Zipf distribution]"),
            float("zipf").value_name("THETA").default_value("0.99").help("The skew without a trace"),
            keys(),
            value_length(),
            float("rate").default_value("20000").help("Requests per second, in an open loop"),
            float("fill").default_value("20").value_name("SECONDS").help("How long to run the load before the measurement"),
            float("seconds").default_value("10").help("The length of the measurements before and after the restart"),
            Arg::new("flag")
                .long("flag")
                .value_name("WORD")
                .action(ArgAction::Append)
                .allow_hyphen_values(true)
                .help("An argument for the node, such as --maxmemory or 64mb; may be repeated"),
            core("server-core").default_value("any").help("The core of the nodes, or `any`"),
            json(),
        ])
}

pub(super) fn parse(matches: &ArgMatches) -> Result<WarmArgs, BenchError> {
    let options = WarmArgs {
        larder: matches.get_one("larder").cloned(),
        trace: matches.get_one("trace").cloned(),
        key_count: count(matches, "keys"),
        theta: matches.get_one("zipf").copied().unwrap_or(0.99),
        value_length: size(matches, "value-length"),
        rate: matches.get_one("rate").copied().unwrap_or(20_000.0),
        fill: seconds(matches, "fill", 20.0),
        window: seconds(matches, "seconds", 10.0),
        flags: many(matches, "flag"),
        server_core: matches.get_one::<Option<usize>>("server-core").copied().flatten(),
        json: matches.get_flag("json"),
    };
    match options.rate < 1.0 || options.key_count == 0 || options.theta <= 0.0 {
        true => Err(BenchError::Usage("--rate and --keys must be at least 1, and --zipf above 0".to_owned())),
        false => Ok(options),
    }
}
