//! The arguments of `fill`.

use super::args::{OPERATIONS, choice, connections, cores, json, key_args, members, pipeline, seed, server_args};
use super::values::{operation, plan, workload};
use crate::error::BenchError;
use crate::fill::FillArgs;
use clap::{ArgMatches, Command};

pub(super) fn command() -> Command {
    Command::new("fill")
        .about("Stores each key of the key space once, and prints the memory per key")
        .disable_help_flag(true)
        .args(server_args())
        .args(key_args())
        .args([
            choice("op", OPERATIONS).default_value("set").help("Store the data that this command needs"),
            members(),
            connections("8"),
            pipeline("100"),
            cores("cores").help("The core of the generator"),
            seed(),
            json(),
        ])
}

pub(super) fn parse(matches: &ArgMatches) -> Result<FillArgs, BenchError> {
    let plan = plan(matches, workload(matches, operation(matches).fill_operation()))?;
    Ok(FillArgs { plan, pid: matches.get_one("pid").copied(), json: matches.get_flag("json") })
}
