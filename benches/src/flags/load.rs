//! The arguments of `load`.

use super::args::{
    OPERATIONS, choice, connections, cores, float, json, key_args, members, number, pipeline, seed, server_args,
};
use super::values::{key_distribution, operation, plan, seconds, size, workload};
use crate::error::BenchError;
use crate::generator::{LoadPace, LoadPlan, RunLimit};
use crate::load::LoadArgs;
use crate::workload::WorkloadSpec;
use clap::{ArgMatches, Command};

pub(super) fn command() -> Command {
    Command::new("load")
        .about("Generates load on a running server, and prints throughput, latency and CPU time")
        .disable_help_flag(true)
        .args(server_args())
        .args(key_args())
        .args([
            choice("op", OPERATIONS).default_value("get").help("The command to send"),
            number("per-command")
                .default_value("10")
                .help("Keys per MSET or MGET, elements per LRANGE or ZRANGE, commands per EXEC"),
            members(),
            float("set-share").default_value("0.1").help("The share of SET in a mix, from 0 to 1"),
            float("zipf").value_name("THETA").help("Select keys with a Zipf distribution of this skew, not uniformly"),
            connections("50"),
            pipeline("1"),
            number("requests").short('n').conflicts_with("seconds").help("Stop after this many requests"),
            float("seconds").help("Stop after this time [default: 5]"),
            float("warmup")
                .default_value("0")
                .value_name("SECONDS")
                .help("How long to run the load before the measurement"),
            float("rate")
                .help("Open loop: requests per second over all connections; latency is measured from when each is due"),
            number("threads").default_value("1").help("Generator threads, which share the connections"),
            cores("cores").help("The cores of the generator's threads, as 1 or 1,2"),
            seed(),
            json(),
        ])
}

pub(super) fn parse(matches: &ArgMatches) -> Result<LoadArgs, BenchError> {
    let workload = WorkloadSpec { distribution: key_distribution(matches), ..workload(matches, operation(matches)) };
    let pace = matches.get_one("rate").map_or(LoadPace::Closed, |&rate| LoadPace::Open { rate });
    let limit = match matches.get_one("requests") {
        Some(&count) => RunLimit::Requests(count),
        None => RunLimit::Time(seconds(matches, "seconds", 5.0)),
    };
    let plan = LoadPlan { pace, threads: size(matches, "threads"), ..plan(matches, workload)? };
    Ok(LoadArgs {
        plan,
        limit,
        warmup: seconds(matches, "warmup", 0.0),
        pid: matches.get_one("pid").copied(),
        json: matches.get_flag("json"),
    })
}
