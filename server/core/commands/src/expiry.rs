//! Converts the expiry in a command to milliseconds since 1970.
//!
//! `SET`, `GETEX` and related commands require a positive time. The `EXPIRE` family accepts one in the past and deletes
//! the key. Both refuse times that overflow, with the same error.

use super::table;
use larder_engine::row::{Arg, Command, int, one_of, token, unix_time};
use larder_request::error_reply::ErrorReply;
use larder_store::record::EXPIRY_MAX;

const EX: Arg = int("seconds").after("EX");
const PX: Arg = int("milliseconds").after("PX");
const EXAT: Arg = unix_time("unix-time-seconds").after("EXAT");
const PXAT: Arg = unix_time("unix-time-milliseconds").after("PXAT");
/// The expiry options of a command that keeps the expiry by default.
pub const EXPIRY_OR_PERSIST: Arg = one_of("expiration", &[EX, PX, EXAT, PXAT, token("persist", "PERSIST")]).optional();
/// The expiry options of a command that removes the expiry by default.
pub const EXPIRY_OR_KEEPTTL: Arg = one_of("expiration", &[EX, PX, EXAT, PXAT, token("keepttl", "KEEPTTL")]).optional();

/// The unit of a time in a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeUnit {
    Seconds,
    Millis,
}

/// The expiry for a command that requires a positive number, in milliseconds since 1970.
///
/// A relative time counts from `base_ms`; with `None` the time is absolute. An absolute time may be in the past: see
/// [`has_passed`]. Times beyond [`EXPIRY_MAX`] are reduced to it.
///
/// # Errors
///
/// [`ErrorReply::InvalidExpire`] with the name of `command`, if the number is not positive or too large for its unit.
pub fn deadline(value: i64, unit: TimeUnit, base_ms: Option<u64>, command: &Command) -> Result<u64, ErrorReply> {
    match millis(value, unit, base_ms) {
        Some(ms) if value > 0 => Ok((ms as u64).min(EXPIRY_MAX)),
        _ => Err(invalid(command)),
    }
}

/// Like [`deadline`], for commands that accept any number. A time before 1970 becomes 0, which has always passed.
///
/// # Errors
///
/// [`ErrorReply::InvalidExpire`] with the name of `command`, if the number does not fit its unit.
pub fn deadline_or_past(
    value: i64,
    unit: TimeUnit,
    base_ms: Option<u64>,
    command: &Command,
) -> Result<u64, ErrorReply> {
    let ms = millis(value, unit, base_ms).ok_or_else(|| invalid(command))?;
    Ok((ms.max(0) as u64).min(EXPIRY_MAX))
}

/// Whether this time has been reached.
pub fn has_passed(deadline: u64, now_ms: u64) -> bool {
    deadline <= now_ms
}

/// Returns `None` if the time does not fit a signed 64-bit number, as in Redis.
fn millis(value: i64, unit: TimeUnit, base_ms: Option<u64>) -> Option<i64> {
    let ms = match unit {
        TimeUnit::Seconds => value.checked_mul(1000)?,
        TimeUnit::Millis => value,
    };
    ms.checked_add_unsigned(base_ms.unwrap_or(0))
}

fn invalid(command: &Command) -> ErrorReply {
    ErrorReply::InvalidExpire(table::full_name(command).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_engine::row::COMMAND;
    use larder_pipeline::testing::TestClient;

    const NOW: u64 = 1_700_000_000_000;
    const SETEX: Command = Command { name: "SETEX", ..COMMAND };

    fn refused() -> ErrorReply {
        ErrorReply::InvalidExpire("setex".into())
    }

    #[test]
    fn a_writable_replica_deletes_only_what_its_clients_made_expire() {
        let mut primary = TestClient::replica();
        primary.clock.stop_at(NOW);
        primary.configure("replica-read-only", "no");
        let mut client = primary.connect();
        for line in ["SET theirs 1 PX 50", "SET counted 1 PX 50", "SET shortened 1", "HSETEX hash PX 50 FIELDS 1 a 1"] {
            primary.run(line);
        }
        for (line, reply) in [
            ("SET own 1 PX 50", "+OK"),
            ("HSETEX fields PX 50 FIELDS 2 a 1 b 2", ":1"),
            ("HPEXPIRE fields 500 FIELDS 1 b", "*1 :1"),
            ("PEXPIRE shortened 50", ":1"),
            ("INCR counted", ":2"),
            ("SET kept 1 PX 50", "+OK"),
            ("PERSIST kept", ":1"),
            ("SET replaced 1 PX 50", "+OK"),
        ] {
            client.check(line, reply);
        }
        primary.run("SET replaced 2 PX 60");
        let store = &client.node.store;
        let keys_at = |now_ms| {
            store.stripes().for_each(|number| while store.expire(number, store.context(now_ms), 1) {});
            store.keys(0)
        };
        assert_eq!([keys_at(NOW + 49), keys_at(NOW + 100), keys_at(NOW + 1000)], [8, 6, 5]);
        primary.check("EXISTS theirs counted hash kept replaced", ":5");
    }

    #[test]
    fn relative_times_count_from_now() {
        assert_eq!(deadline(10, TimeUnit::Seconds, Some(NOW), &SETEX), Ok(NOW + 10_000));
        assert_eq!(deadline(10, TimeUnit::Millis, Some(NOW), &SETEX), Ok(NOW + 10));
        assert_eq!(deadline_or_past(-10, TimeUnit::Seconds, Some(NOW), &SETEX), Ok(NOW - 10_000));
    }

    #[test]
    fn absolute_times_may_have_passed() {
        assert_eq!(deadline(10, TimeUnit::Seconds, None, &SETEX), Ok(10_000));
        assert_eq!(deadline_or_past(-10, TimeUnit::Millis, None, &SETEX), Ok(0));
        assert!(has_passed(10_000, NOW) && has_passed(NOW, NOW) && !has_passed(NOW + 1, NOW));
    }

    #[test]
    fn only_the_expire_family_accepts_times_that_are_not_positive() {
        for value in [0, -1, i64::MIN / 1000] {
            assert_eq!(deadline(value, TimeUnit::Seconds, Some(NOW), &SETEX), Err(refused()), "{value}");
            assert!(deadline_or_past(value, TimeUnit::Seconds, Some(NOW), &SETEX).is_ok(), "{value}");
        }
    }

    #[test]
    fn overflow_is_refused_and_the_far_future_is_not() {
        let over = [
            (i64::MAX / 1000 + 1, TimeUnit::Seconds, None),
            (i64::MIN / 1000 - 1, TimeUnit::Seconds, None),
            (i64::MAX, TimeUnit::Millis, Some(NOW)),
            (i64::MAX / 1000, TimeUnit::Seconds, Some(NOW)),
        ];
        for (value, unit, base) in over {
            assert_eq!(deadline(value, unit, base, &SETEX), Err(refused()), "{value}");
            assert_eq!(deadline_or_past(value, unit, base, &SETEX), Err(refused()), "{value}");
        }
        assert_eq!(deadline(i64::MAX, TimeUnit::Millis, None, &SETEX), Ok(EXPIRY_MAX));
        assert_eq!(deadline_or_past(i64::MIN, TimeUnit::Millis, Some(NOW), &SETEX), Ok(0));
    }
}
