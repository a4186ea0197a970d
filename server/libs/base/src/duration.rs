//! Durations as people write them: `500ms`, `10s`, `5m`, `2h`, `30d`, and also `1.5h` and `1h30m`.

use std::time::Duration;

/// Units in descending order, in microseconds.
const UNITS: &[(&str, u128)] =
    &[("d", 86_400_000_000), ("h", 3_600_000_000), ("m", 60_000_000), ("s", 1_000_000), ("ms", 1_000), ("us", 1)];

/// The most digits after a decimal point.
const DECIMALS_MAX: usize = 18;

/// Why a text is not a duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseDurationError {
    /// The text does not consist of numbers with units, or a number does not fit into 64 bits.
    #[error("a duration must be like 90s, 1.5h or 1h30m")]
    InvalidNumber,
    /// The text starts with the whole `number`, whose unit is missing or unknown.
    #[error("a duration must end with ms, s, m, h or d")]
    InvalidUnit { number: u64 },
}

/// Parses one or more numbers with units, from the largest unit to the smallest. Units are case-insensitive, and spaces
/// may separate the parts. The result is rounded up to microseconds, and saturates at `u64::MAX` of them.
///
/// # Errors
///
/// [`ParseDurationError`] if a number or a unit is invalid.
pub fn parse(text: &str) -> Result<Duration, ParseDurationError> {
    let mut units = UNITS.iter();
    let mut micros: u128 = 0;
    let mut rest = text;
    loop {
        let (number, after) = split_while(rest, |letter| letter.is_ascii_digit() || letter == '.');
        let (name, after) = split_while(after.trim_start(), char::is_alphabetic);
        let Some((_, unit)) = units.find(|(known, _)| name.eq_ignore_ascii_case(known)) else {
            return Err(match number.parse() {
                Ok(number) if rest.len() == text.len() && after.is_empty() => {
                    ParseDurationError::InvalidUnit { number }
                }
                _ => ParseDurationError::InvalidNumber,
            });
        };
        micros += multiply(number, *unit).ok_or(ParseDurationError::InvalidNumber)?;
        rest = after.trim_start();
        if rest.is_empty() {
            return Ok(Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX)));
        }
    }
}

fn split_while(text: &str, is_part: fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|letter| !is_part(letter)).unwrap_or(text.len()))
}

/// The product of a decimal number and a unit, rounded up.
fn multiply(number: &str, unit: u128) -> Option<u128> {
    let (whole, decimals) = match number.split_once('.') {
        Some(("", decimals)) => ("0", decimals),
        Some(parts) => parts,
        None => (number, "0"),
    };
    let scale = (decimals.len() <= DECIMALS_MAX).then(|| 10u128.pow(decimals.len() as u32))?;
    let times_unit = |digits: &str| digits.parse::<u64>().ok().map(|value| u128::from(value) * unit);
    Some(times_unit(whole)? + times_unit(decimals)?.div_ceil(scale))
}

/// Formats the whole milliseconds of a duration in the largest unit that divides them.
pub fn format(span: Duration) -> String {
    let micros = span.as_millis() * 1_000;
    let fits = UNITS.iter().find(|(_, unit)| micros > 0 && micros.is_multiple_of(*unit));
    fits.map_or("0s".to_owned(), |(name, unit)| format!("{}{name}", micros / unit))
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
    fn durations_may_have_fractions_and_several_parts() {
        for text in ["1h30m", "1.5h", "1h 30m", "1H30M0S", "90 m", "0.0625d", "1h29m59.5s500ms", ".5h60m"] {
            assert_eq!(parse(text), Ok(Duration::from_secs(90 * 60)), "{text}");
        }
        assert_eq!(parse("0.0001ms"), Ok(Duration::from_micros(1)));
        for text in ["", "h", "1h30", "1.5", "1,5h", "1.h", "1.2.3s", "30m1h", "1s1s", "-1s", "1e3s", "1h-30m"] {
            assert_eq!(parse(text), Err(ParseDurationError::InvalidNumber), "{text}");
        }
        assert_eq!(parse("5y"), Err(ParseDurationError::InvalidUnit { number: 5 }));
    }
}
