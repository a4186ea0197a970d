//! Argument definitions that several subcommands share.

use crate::error::BenchError;
use clap::builder::RangedU64ValueParser;
use clap::{Arg, ArgAction, value_parser};
use std::path::PathBuf;

/// The values of `--op`.
pub(super) const OPERATIONS: [&str; 14] =
    ["get", "set", "mix", "incr", "mset", "mget", "lpush", "lrange", "sadd", "hset", "zadd", "zrange", "xadd", "exec"];

pub(super) fn server_args() -> [Arg; 4] {
    [
        Arg::new("host").long("host").short('h').default_value("127.0.0.1").help("The server's name or address"),
        port(),
        choice("protocol", ["resp", "memcache"]).default_value("resp").help("The protocol"),
        Arg::new("pid")
            .long("pid")
            .value_parser(value_parser!(u32))
            .help("The server's process id, to measure its CPU time and memory"),
    ]
}

pub(super) fn key_args() -> [Arg; 5] {
    [
        keys(),
        key_length(),
        value_length(),
        Arg::new("ttl")
            .long("ttl")
            .value_name("SECONDS")
            .value_parser(value_parser!(u32).range(1..))
            .help("The TTL of each SET"),
        // `-h` sets the host, as in redis-cli.
        Arg::new("help").long("help").action(ArgAction::Help).help("Print help"),
    ]
}

pub(super) fn port() -> Arg {
    Arg::new("port")
        .long("port")
        .short('p')
        .default_value("6379")
        .value_parser(value_parser!(u16))
        .help("The server's port")
}

pub(super) fn larder() -> Arg {
    Arg::new("larder")
        .long("larder")
        .value_name("PATH")
        .value_parser(value_parser!(PathBuf))
        .help("Larder's binary [default: the workspace's target/release/larder]")
}

pub(super) fn keys() -> Arg {
    number("keys").default_value("1000000").help("Keys in the key space")
}

pub(super) fn members() -> Arg {
    number("members").default_value("100").help("Members of each collection; --keys counts the collections")
}

pub(super) fn key_length() -> Arg {
    number("key-length").default_value("16").value_name("BYTES").help("The length of a key in bytes")
}

pub(super) fn value_length() -> Arg {
    number("value-length").default_value("64").value_name("BYTES").help("The length of a value in bytes")
}

pub(super) fn connections(default: &'static str) -> Arg {
    number("connections").short('c').default_value(default).help("Connections")
}

pub(super) fn pipeline(default: &'static str) -> Arg {
    number("pipeline").short('P').default_value(default).help("Requests in flight per connection")
}

pub(super) fn seed() -> Arg {
    number("seed").default_value("1").help("The seed for random choices")
}

pub(super) fn json() -> Arg {
    flag("json").help("Print JSON instead of a table")
}

pub(super) fn flag(name: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue)
}

pub(super) fn number(name: &'static str) -> Arg {
    Arg::new(name).long(name).value_name("N").value_parser(RangedU64ValueParser::<u64>::new())
}

pub(super) fn float(name: &'static str) -> Arg {
    Arg::new(name).long(name).value_name("X").value_parser(non_negative)
}

pub(super) fn choice<const N: usize>(name: &'static str, values: [&'static str; N]) -> Arg {
    Arg::new(name).long(name).value_parser(values)
}

pub(super) fn cores(name: &'static str) -> Arg {
    Arg::new(name).long(name).value_name("CORES").value_delimiter(',').value_parser(core_or_any)
}

pub(super) fn core(name: &'static str) -> Arg {
    Arg::new(name).long(name).value_name("CORE").value_parser(core_or_any)
}

/// The maximum for arguments in seconds.
const SECONDS_MAX: f64 = 1e9;

fn non_negative(text: &str) -> Result<f64, BenchError> {
    match text.parse::<f64>() {
        Ok(number) if (0.0..=SECONDS_MAX).contains(&number) => Ok(number),
        _ => Err(BenchError::Usage(format!("it must be a number from 0 to {SECONDS_MAX:e}"))),
    }
}

/// Parses the number of a core. `any` is `None`.
fn core_or_any(text: &str) -> Result<Option<usize>, BenchError> {
    match text {
        "any" => Ok(None),
        _ => text
            .parse()
            .map(Some)
            .map_err(|_| BenchError::Usage("it must be the number of a core, or `any`".to_owned())),
    }
}
