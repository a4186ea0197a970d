//! Argument definitions that several subcommands share.

use crate::error::BenchError;
use clap::builder::RangedU64ValueParser;
use clap::{Arg, ArgAction, value_parser};
use std::path::PathBuf;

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

pub(super) fn key_length() -> Arg {
    number("key-length").default_value("16").value_name("BYTES").help("The length of a key in bytes")
}

pub(super) fn value_length() -> Arg {
    number("value-length").default_value("64").value_name("BYTES").help("The length of a value in bytes")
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
