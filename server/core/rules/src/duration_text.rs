//! Durations in rules: the notation of [`larder_base::duration`], up to a year.

use super::error::RuleValueError;
use larder_base::duration::{self, ParseDurationError};
use std::time::Duration;

pub use larder_base::duration::format;

/// The longest duration: a year.
const MAX: Duration = Duration::from_secs(366 * 86_400);

/// Parses a duration, and rounds it up to milliseconds.
///
/// # Errors
///
/// [`RuleValueError`], which says how to correct it.
pub fn parse(text: &str) -> Result<Duration, RuleValueError> {
    let span = duration::parse(text).map_err(|error| match error {
        ParseDurationError::InvalidNumber => RuleValueError::Duration(text.to_owned()),
        ParseDurationError::InvalidUnit { number } => RuleValueError::DurationUnit { text: text.to_owned(), number },
    })?;
    let span = Duration::from_millis(span.as_micros().div_ceil(1_000) as u64);
    if span > MAX { Err(RuleValueError::DurationTooLong(text.to_owned())) } else { Ok(span) }
}

#[cfg(test)]
mod tests {
    use super::*;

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
