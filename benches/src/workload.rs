//! The workload of a benchmark: operation, keys and values.

use crate::error::BenchError;
use crate::keys::{KeyDistribution, ZIPF_KEYS_MAX};
use crate::reply::Protocol;

/// The command, or mix of commands, that is repeated.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Operation {
    Get,
    Set,
    /// SET with this probability (0 to 1), GET otherwise.
    Mix {
        set_share: f64,
    },
    Incr,
    /// One command that sets this many keys.
    Mset {
        keys: usize,
    },
    /// One command that reads this many keys.
    Mget {
        keys: usize,
    },
    /// Adds a value to the head of a list.
    Lpush,
    /// Reads this many values from the head of a list.
    Lrange {
        elements: usize,
    },
    Sadd,
    /// Sets a field of a hash.
    Hset,
    /// Adds a member with a random score to a sorted set.
    Zadd {
        score: Score,
    },
    /// Reads this many members of a sorted set, from the lowest score.
    Zrange {
        elements: usize,
    },
    /// Adds an entry with one field to a stream. If `trimmed` is set, the stream keeps only about the last
    /// hundred entries.
    Xadd {
        trimmed: bool,
    },
    /// A transaction with this many commands, alternating between SET and GET.
    Exec {
        commands: usize,
    },
    /// INFO with its default sections.
    Info,
}

/// The format of scores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Score {
    /// Ten digits, as in a Unix timestamp.
    Whole,
    /// Nine decimal places.
    Fraction,
}

impl Operation {
    /// Whether the keys are collections. Each request then selects a key and a member together.
    pub fn is_on_collection(self) -> bool {
        !matches!(self.fill_operation(), Self::Set | Self::Incr)
    }

    /// The operation that stores the required data, once for each key or member.
    pub fn fill_operation(self) -> Self {
        match self {
            Self::Incr => Self::Incr,
            Self::Info => Self::Set,
            Self::Lpush | Self::Lrange { .. } => Self::Lpush,
            Self::Zrange { .. } => Self::Zadd { score: Score::Whole },
            Self::Sadd | Self::Hset | Self::Zadd { .. } | Self::Xadd { .. } => self,
            Self::Get | Self::Set | Self::Mix { .. } | Self::Mset { .. } | Self::Mget { .. } | Self::Exec { .. } => {
                Self::Set
            }
        }
    }

    /// The first byte of the keys. It depends on the type, because commands on a key of another type fail.
    fn prefix(self) -> u8 {
        match self.fill_operation() {
            Self::Incr => b'c',
            Self::Lpush => b'l',
            Self::Sadd => b's',
            Self::Hset => b'h',
            Self::Zadd { .. } => b'z',
            Self::Xadd { .. } => b'x',
            _ => b'k',
        }
    }
}

/// Everything that determines the requests, except the seed.
#[derive(Clone, Debug, PartialEq)]
pub struct WorkloadSpec {
    pub protocol: Protocol,
    pub operation: Operation,
    /// The first byte of each key. The rest is the number of the key with leading zeros.
    pub prefix: u8,
    /// Puts the prefix in braces, so that all keys are in one slot.
    pub has_hash_tag: bool,
    /// The length of a key, including the prefix.
    pub key_length: usize,
    /// The number of keys, at least 1.
    pub key_count: u64,
    /// The number of different members per collection, at least 1. Other operations ignore it.
    pub members: u64,
    pub distribution: KeyDistribution,
    pub value_length: usize,
    /// The TTL of each SET in seconds.
    pub ttl: Option<u32>,
}

/// The length of a member or field name: a letter and a number with leading zeros.
pub const MEMBER_LENGTH: usize = 10;

/// The maximum number that the digits of a member can represent.
const MEMBERS_MAX: u64 = 1_000_000_000;
/// The maximum key length of memcached.
const MEMCACHE_KEY_MAX: usize = 250;
/// The maximum for both lengths. It prevents a typo from using up all memory.
const LENGTH_MAX: usize = 512 << 20;
/// The maximum number of keys per command. Redis accepts 1,048,576 arguments, and MSET needs two per key.
const KEYS_PER_COMMAND_MAX: usize = 500_000;

impl WorkloadSpec {
    /// A million keys of 16 bytes with 64-byte values, selected uniformly, over RESP.
    pub fn standard(operation: Operation) -> Self {
        Self {
            protocol: Protocol::Resp,
            operation,
            prefix: operation.prefix(),
            has_hash_tag: false,
            key_length: 16,
            key_count: 1_000_000,
            members: 100,
            distribution: KeyDistribution::Uniform,
            value_length: 64,
            ttl: None,
        }
    }

    /// The range of the random numbers that select keys. For collections, one number selects a key, by its
    /// remainder, and a member.
    pub fn draws(&self) -> u64 {
        if self.operation.is_on_collection() { self.key_count.saturating_mul(self.members) } else { self.key_count }
    }

    /// The bytes of a key before its number.
    pub fn key_start(&self) -> Vec<u8> {
        if self.has_hash_tag { vec![b'{', self.prefix, b'}'] } else { vec![self.prefix] }
    }

    /// Replies per request. A transaction has one for each command, and two for MULTI and EXEC.
    pub fn replies_per_request(&self) -> u64 {
        if let Operation::Exec { commands } = self.operation { commands as u64 + 2 } else { 1 }
    }

    /// The number of keys in a read command.
    pub fn keys_per_read(&self) -> usize {
        if let Operation::Mget { keys } = self.operation { keys } else { 1 }
    }

    /// Checks that the parameters are valid and consistent.
    ///
    /// # Errors
    ///
    /// [`BenchError::Usage`] with the invalid value and the permitted ones.
    pub fn check(&self) -> Result<(), BenchError> {
        self.check_keys()?;
        self.check_operation()
    }

    fn check_keys(&self) -> Result<(), BenchError> {
        if self.key_count == 0 {
            return usage_error("the key space (--keys) is empty; it must be at least 1".into());
        }
        let needed = self.key_start().len() + (self.key_count - 1).max(1).ilog10() as usize + 1;
        if self.key_length < needed {
            let Self { key_length, key_count, .. } = self;
            return usage_error(format!(
                "{key_count} different keys need {needed} bytes each (one letter and the number); --key-length is {key_length}"
            ));
        }
        if self.protocol == Protocol::Memcache && self.key_length > MEMCACHE_KEY_MAX {
            return usage_error(format!(
                "memcached accepts keys of at most {MEMCACHE_KEY_MAX} bytes; --key-length is {}",
                self.key_length
            ));
        }
        if self.key_length > LENGTH_MAX || self.value_length > LENGTH_MAX {
            return usage_error(format!("--key-length and --value-length can be at most {LENGTH_MAX}"));
        }
        match self.distribution {
            KeyDistribution::Zipf { theta } if !theta.is_finite() || theta <= 0.0 => {
                usage_error(format!("--zipf is {theta}; it must be above 0, and 0.99 is typical"))
            }
            KeyDistribution::Zipf { .. } if self.draws() > ZIPF_KEYS_MAX => usage_error(format!(
                "Zipf keys are drawn from at most {ZIPF_KEYS_MAX} keys or members; there are {}",
                self.draws()
            )),
            _ => Ok(()),
        }
    }

    fn check_operation(&self) -> Result<(), BenchError> {
        match self.operation {
            Operation::Mset { .. } if self.protocol == Protocol::Memcache => {
                usage_error("memcached has no command that sets many keys; use pipelines of set".into())
            }
            Operation::Exec { .. } if self.protocol == Protocol::Memcache => {
                usage_error("memcached has no transactions".into())
            }
            Operation::Info if self.protocol == Protocol::Memcache => usage_error("memcached has no INFO".into()),
            operation if self.protocol == Protocol::Memcache && operation.is_on_collection() => {
                usage_error("memcached has no lists, sets, hashes, sorted sets or streams".into())
            }
            operation if operation.is_on_collection() && !(1..=MEMBERS_MAX).contains(&self.members) => {
                usage_error(format!("--members is {}; the valid range is 1 to {MEMBERS_MAX}", self.members))
            }
            Operation::Mset { keys: count }
            | Operation::Mget { keys: count }
            | Operation::Lrange { elements: count }
            | Operation::Zrange { elements: count }
            | Operation::Exec { commands: count }
                if !(1..=KEYS_PER_COMMAND_MAX).contains(&count) =>
            {
                usage_error(format!("--per-command is {count}; the valid range is 1 to {KEYS_PER_COMMAND_MAX}"))
            }
            Operation::Mix { set_share } if !(0.0..=1.0).contains(&set_share) => {
                usage_error(format!("--set-share is {set_share}; the valid range is 0 to 1"))
            }
            _ => Ok(()),
        }
    }
}

fn usage_error(text: String) -> Result<(), BenchError> {
    Err(BenchError::Usage(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_too_short_for_their_numbers_are_rejected() {
        let mut workload = WorkloadSpec::standard(Operation::Get);
        for (count, length, fits) in
            [(1, 2, true), (10, 2, true), (11, 2, false), (1_000_000, 7, true), (1_000_001, 7, false)]
        {
            (workload.key_count, workload.key_length) = (count, length);
            assert_eq!(workload.check().is_ok(), fits, "{count} keys in {length} bytes");
        }
    }

    #[test]
    fn workloads_that_memcached_does_not_support_are_rejected() {
        let mset =
            WorkloadSpec { protocol: Protocol::Memcache, ..WorkloadSpec::standard(Operation::Mset { keys: 10 }) };
        assert!(mset.check().is_err());
        let long =
            WorkloadSpec { protocol: Protocol::Memcache, key_length: 251, ..WorkloadSpec::standard(Operation::Get) };
        assert!(long.check().is_err());
    }

    #[test]
    fn out_of_range_parameters_are_rejected() {
        for operation in [Operation::Mget { keys: 0 }, Operation::Mix { set_share: 1.5 }] {
            assert!(WorkloadSpec::standard(operation).check().is_err());
        }
        let distribution = KeyDistribution::Zipf { theta: 0.0 };
        assert!(WorkloadSpec { distribution, ..WorkloadSpec::standard(Operation::Get) }.check().is_err());
    }
}
