//! Durations as a whole number with a unit: `500ms`, `10s`, `5m`, `2h`, `30d`.

use std::fmt;
use std::time::Duration;

/// Units in descending order, in milliseconds.
const UNITS: &[(&str, u64)] = &[("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// Why a text is not a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParseDurationError {
    /// The text does not start with a number that fits into 64 bits.
    InvalidNumber,
    /// The unit after `number` is missing or unknown.
    InvalidUnit { number: u64 },
}

impl fmt::Display for ParseDurationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ParseDurationError::InvalidNumber => "a duration must start with a whole number",
            ParseDurationError::InvalidUnit { .. } => "a duration must end with ms, s, m, h or d",
        })
    }
}

impl std::error::Error for ParseDurationError {}

/// Parses a duration. Units are case-insensitive. The result saturates at `u64::MAX` milliseconds.
///
/// # Errors
///
/// [`ParseDurationError`] if the number or the unit is invalid.
pub fn parse(text: &str) -> Result<Duration, ParseDurationError> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let number: u64 = number.parse().map_err(|_| ParseDurationError::InvalidNumber)?;
    let unit = UNITS.iter().find(|(name, _)| unit.eq_ignore_ascii_case(name)).map(|(_, millis)| *millis);
    let unit = unit.ok_or(ParseDurationError::InvalidUnit { number })?;
    Ok(Duration::from_millis(number.saturating_mul(unit)))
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
}
