//! Converts parsed arguments to typed values.

use crate::error::BenchError;
use crate::workload::{Operation, WorkloadSpec};
use clap::ArgMatches;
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

/// Parses a list of cores. The list is empty if it contains `any`, which leaves the placement to the system.
pub(super) fn core_list(matches: &ArgMatches, name: &str) -> Option<Vec<usize>> {
    let listed = matches.get_many::<Option<usize>>(name)?;
    Some(listed.copied().collect::<Option<Vec<_>>>().unwrap_or_default())
}

pub(super) fn many<T: Clone + Send + Sync + 'static>(matches: &ArgMatches, name: &str) -> Vec<T> {
    matches.get_many(name).map(|values| values.cloned().collect()).unwrap_or_default()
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
