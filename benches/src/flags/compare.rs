//! The arguments of `compare`.

use super::args::{choice, core, cores, flag, float, json, key_length, keys, larder, number, seed, value_length};
use super::values::{core_list, count, keys_and_values, many, seconds, size};
use crate::compare::{self, CompareArgs, ServerSpec};
use crate::error::BenchError;
use crate::workload::Operation;
use clap::{Arg, ArgAction, ArgMatches, Command};
use std::thread;

pub(super) fn command() -> Command {
    Command::new("compare")
        .about("Starts Larder, Redis and memcached, and compares them in several scenarios")
        .args([
            larder(),
            choice("servers", compare::BUILT_IN)
                .value_delimiter(',')
                .default_value("larder,redis,memcached")
                .help("The built-in servers to compare"),
            Arg::new("server")
                .long("server")
                .value_name("NAME=COMMAND")
                .action(ArgAction::Append)
                .value_parser(ServerSpec::parse)
                .help("Another server: NAME=COMMAND LINE with {port} and optionally {dir}; memcache:NAME=... for memcached's protocol"),
            flag("two-workers").help("Compare Larder with one worker to Larder with two, without pinning"),
            flag("applications")
                .conflicts_with_all(["two-workers", "seconds", "warmup", "client-threads", "rate", "keys", "value-length"])
                .help("Measure loads that applications send, each on new servers, and print one Markdown table"),
            flag("commands")
                .conflicts_with_all(["applications", "two-workers", "seconds", "warmup", "client-cores", "client-threads", "rate", "keys", "value-length"])
                .help("Measure the CPU time of every command, on small and on large data"),
            number("workers").default_value("1").help("Larder's workers"),
            number("rounds").help("Rounds; each runs every server [default: 5]"),
            float("seconds").help("The length of each measurement [default: 2]"),
            float("warmup").value_name("SECONDS").help("How long to run the load before each measurement [default: 0.5]"),
            flag("quick").help("2 rounds of 1 second, as a quick test without reliable results"),
            Arg::new("scenario")
                .long("scenario")
                .value_name("PART-OF-NAME")
                .action(ArgAction::Append)
                .value_delimiter(',')
                .help("Only scenarios with this in their name; may be repeated"),
            core("server-core").default_value("0").help("The core of the servers, or `any`"),
            cores("client-cores").alias("client-core").help("The cores of the generator, or `any` [default: 1]"),
            number("client-threads").default_value("1").help("Generator threads"),
            float("rate").help("Requests per second at equal load [default: half of what the slowest server can handle]"),
            keys(),
            key_length(),
            value_length(),
            seed(),
            json(),
        ])
}

pub(super) fn parse(matches: &ArgMatches) -> Result<CompareArgs, BenchError> {
    let quick = matches.get_flag("quick");
    let base = keys_and_values(matches, Operation::Get)?;
    let rounds = matches.get_one("rounds").map_or(if quick { 2 } else { 5 }, |&rounds: &u64| rounds as usize);
    if rounds == 0 {
        return Err(BenchError::Usage("--rounds is 0; it must be at least 1".to_owned()));
    }
    // If the machine has only one core, the server and the generator share it.
    let other_core = usize::from(thread::available_parallelism().is_ok_and(|cores| cores.get() > 1));
    Ok(CompareArgs {
        larder: matches.get_one("larder").cloned(),
        servers: many(matches, "servers"),
        extra: many(matches, "server"),
        two_workers: matches.get_flag("two-workers"),
        applications: matches.get_flag("applications"),
        commands: matches.get_flag("commands"),
        workers: size(matches, "workers"),
        rounds,
        time: seconds(matches, "seconds", if quick { 1.0 } else { 2.0 }),
        warmup: seconds(matches, "warmup", if quick { 0.2 } else { 0.5 }),
        scenarios: many(matches, "scenario"),
        server_core: matches.get_one::<Option<usize>>("server-core").copied().flatten(),
        client_cores: core_list(matches, "client-cores").unwrap_or(vec![other_core]),
        client_threads: size(matches, "client-threads"),
        base,
        rate: matches.get_one("rate").copied(),
        seed: count(matches, "seed"),
        json: matches.get_flag("json"),
    })
}
