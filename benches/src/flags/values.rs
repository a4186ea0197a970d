//! Converts parsed arguments to typed values.

use crate::error::BenchError;
use crate::generator::{LoadPace, LoadPlan};
use crate::keys::KeyDistribution;
use crate::reply::Protocol;
use crate::workload::{Operation, Score, WorkloadSpec};
use clap::ArgMatches;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

/// The number and length of keys, and the length of values.
pub(super) fn keys_and_values(matches: &ArgMatches, operation: Operation) -> Result<WorkloadSpec, BenchError> {
    let base = WorkloadSpec {
        key_count: count(matches, "keys"),
        key_length: size(matches, "key-length"),
        value_length: size(matches, "value-length"),
        ..WorkloadSpec::standard(operation)
    };
    base.check()?;
    Ok(base)
}

pub(super) fn operation(matches: &ArgMatches) -> Operation {
    let keys = size(matches, "per-command");
    match text(matches, "op") {
        "set" => Operation::Set,
        "incr" => Operation::Incr,
        "mset" => Operation::Mset { keys },
        "mget" => Operation::Mget { keys },
        "lpush" => Operation::Lpush,
        "lrange" => Operation::Lrange { elements: keys },
        "sadd" => Operation::Sadd,
        "hset" => Operation::Hset,
        "zadd" => Operation::Zadd { score: Score::Whole },
        "zrange" => Operation::Zrange { elements: keys },
        "xadd" => Operation::Xadd { trimmed: true },
        "exec" => Operation::Exec { commands: keys },
        "mix" => Operation::Mix { set_share: matches.get_one("set-share").copied().unwrap_or_default() },
        _ => Operation::Get,
    }
}

pub(super) fn key_distribution(matches: &ArgMatches) -> KeyDistribution {
    matches.get_one("zipf").map_or(KeyDistribution::Uniform, |&theta| KeyDistribution::Zipf { theta })
}

pub(super) fn workload(matches: &ArgMatches, operation: Operation) -> WorkloadSpec {
    let protocol = if text(matches, "protocol") == "memcache" { Protocol::Memcache } else { Protocol::Resp };
    WorkloadSpec {
        protocol,
        key_count: count(matches, "keys"),
        members: count(matches, "members"),
        key_length: size(matches, "key-length"),
        value_length: size(matches, "value-length"),
        ttl: matches.get_one("ttl").copied(),
        ..WorkloadSpec::standard(operation)
    }
}

pub(super) fn plan(matches: &ArgMatches, workload: WorkloadSpec) -> Result<LoadPlan, BenchError> {
    Ok(LoadPlan {
        address: address(matches)?,
        workload,
        connections: size(matches, "connections"),
        depth: size(matches, "pipeline"),
        pace: LoadPace::Closed,
        threads: 1,
        cores: core_list(matches, "cores").unwrap_or_default(),
        seed: count(matches, "seed"),
    })
}

fn address(matches: &ArgMatches) -> Result<SocketAddr, BenchError> {
    let (host, port) = (text(matches, "host"), matches.get_one("port").copied().unwrap_or_default());
    let mut addresses =
        (host, port).to_socket_addrs().map_err(BenchError::io(format!("cannot find the host {host}")))?;
    addresses.next().ok_or_else(|| BenchError::Usage(format!("the host {host} has no address")))
}

/// Parses a list of cores. The list is empty if it contains `any`, which leaves the placement to the system.
pub(super) fn core_list(matches: &ArgMatches, name: &str) -> Option<Vec<usize>> {
    let listed = matches.get_many::<Option<usize>>(name)?;
    Some(listed.copied().collect::<Option<Vec<_>>>().unwrap_or_default())
}

pub(super) fn many<T: Clone + Send + Sync + 'static>(matches: &ArgMatches, name: &str) -> Vec<T> {
    matches.get_many(name).map(|values| values.cloned().collect()).unwrap_or_default()
}

pub(super) fn text<'a>(matches: &'a ArgMatches, name: &str) -> &'a str {
    matches.get_one::<String>(name).map_or("", String::as_str)
}

/// A numeric argument that has a default.
pub(super) fn count(matches: &ArgMatches, name: &str) -> u64 {
    matches.get_one(name).copied().unwrap_or_default()
}

pub(super) fn size(matches: &ArgMatches, name: &str) -> usize {
    count(matches, name) as usize
}

pub(super) fn seconds(matches: &ArgMatches, name: &str, default: f64) -> Duration {
    Duration::from_secs_f64(matches.get_one(name).copied().unwrap_or(default))
}
