//! Durations in the notation of rules: `500ms`, `10s`, `5m`, `2h`, `30d`.

use super::error::RuleValueError;
use std::time::Duration;

/// Units in descending order, in milliseconds.
const UNITS: &[(&str, u64)] = &[("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// The longest duration: a year.
const MAX: Duration = Duration::from_secs(366 * 86_400);

/// Parses a duration.
///
/// # Errors
///
/// [`RuleValueError`], which says how to correct it.
pub fn parse(text: &str) -> Result<Duration, RuleValueError> {
    let digits = text.len() - text.trim_start_matches(|byte: char| byte.is_ascii_digit()).len();
    let (number, unit) = text.split_at(digits);
    let number: u64 = number.parse().map_err(|_| RuleValueError::Duration(text.to_owned()))?;
    let unit = UNITS.iter().find(|(name, _)| unit.eq_ignore_ascii_case(name)).map(|(_, millis)| *millis);
    let unit = unit.ok_or_else(|| RuleValueError::DurationUnit { text: text.to_owned(), number })?;
    let span = Duration::from_millis(number.saturating_mul(unit));
    if span > MAX { Err(RuleValueError::DurationTooLong(text.to_owned())) } else { Ok(span) }
}

/// Formats a duration in the largest unit that divides it.
pub fn format(span: Duration) -> String {
    let millis = span.as_millis() as u64;
    let fits = UNITS.iter().find(|(_, unit)| millis > 0 && millis.is_multiple_of(*unit));
    fits.map_or("0s".to_owned(), |(name, unit)| format!("{}{name}", millis / unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_parse_back() {
        for text in ["500ms", "1s", "90s", "5m", "2h", "30d", "1500ms"] {
            assert_eq!(format(parse(text).unwrap()), text);
        }
        assert_eq!(format(parse("120S").unwrap()), "2m");
        assert_eq!(parse("0s"), Ok(Duration::ZERO));
        assert_eq!(format(Duration::ZERO), "0s");
    }

    #[test]
    fn invalid_durations_are_rejected_with_a_hint() {
        for (text, expected) in [
            ("soon", "'soon' is not a duration: use 500ms, 10s, 5m, 2h or 30d"),
            ("", "'' is not a duration: use 500ms, 10s, 5m, 2h or 30d"),
            ("500", "'500' has no known unit: use 500ms, 500s, 500m, 500h or 500d"),
            ("5y", "'5y' has no known unit: use 5ms, 5s, 5m, 5h or 5d"),
            ("400d", "'400d' is more than a year"),
            ("99999999999999999999s", "'99999999999999999999s' is not a duration: use 500ms, 10s, 5m, 2h or 30d"),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), expected);
        }
    }
}
