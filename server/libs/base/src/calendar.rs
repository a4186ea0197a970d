//! Converts Unix time to dates of the Gregorian calendar.

use jiff::Timestamp;
use jiff::tz::Offset;
use std::fmt;

/// A date and time in UTC. Displays as `2013-05-24 00:00:00 UTC`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UtcTime(Timestamp);

impl UtcTime {
    /// Converts seconds since 1970. Later times than the year 9999 count as its end.
    pub fn from_unix(seconds: u64) -> UtcTime {
        UtcTime(Timestamp::from_second(seconds.try_into().unwrap_or(i64::MAX)).unwrap_or(Timestamp::MAX))
    }

    /// The basic format of ISO 8601, which sorts as text and is valid in file names: `20130524T000000Z`.
    pub fn basic_format(self) -> String {
        self.0.strftime("%Y%m%dT%H%M%SZ").to_string()
    }
}

impl fmt::Display for UtcTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The handler of fatal signals calls this on a small stack, which `strftime` would overflow.
        let time = Offset::UTC.to_datetime(self.0);
        write!(f, "{:04}-{:02}-{:02} ", time.year(), time.month(), time.day())?;
        write!(f, "{:02}:{:02}:{:02} UTC", time.hour(), time.minute(), time.second())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_follow_the_calendar() {
        for (seconds, text) in [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_782_400, "2000-02-29 00:00:00 UTC"),
            (1_700_000_000, "2023-11-14 22:13:20 UTC"),
            (1_735_689_599, "2024-12-31 23:59:59 UTC"),
            (4_107_542_400, "2100-03-01 00:00:00 UTC"),
        ] {
            assert_eq!(UtcTime::from_unix(seconds).to_string(), text);
        }
        assert!(UtcTime::from_unix(u64::MAX).to_string().ends_with(" UTC"));
    }

    #[test]
    fn the_basic_format_has_no_separators() {
        for (seconds, text) in [
            (0, "19700101T000000Z"),
            (951_868_799, "20000229T235959Z"),
            (1_735_689_599, "20241231T235959Z"),
            (4_107_542_400, "21000301T000000Z"),
        ] {
            assert_eq!(UtcTime::from_unix(seconds).basic_format(), text);
        }
    }
}
