//! Times in the basic format of ISO 8601, which sorts as text and is valid in file names.

use std::time::SystemTime;

/// Unix time in milliseconds.
pub fn now_ms() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Formats Unix time as `20130524T000000Z`.
pub fn format(unix_s: u64) -> String {
    let (mut year, mut month, mut day) = (1970, 1, unix_s / 86_400);
    while day >= days_of_month(year, month) {
        day -= days_of_month(year, month);
        (year, month) = if month == 12 { (year + 1, 1) } else { (year, month + 1) };
    }
    format!("{year}{month:02}{:02}T{:02}{:02}{:02}Z", day + 1, unix_s / 3600 % 24, unix_s / 60 % 60, unix_s % 60)
}

fn days_of_month(year: u32, month: u32) -> u64 {
    match month {
        2 => 28 + u64::from(year.is_multiple_of(4) && !year.is_multiple_of(100) || year.is_multiple_of(400)),
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
}

/// Whether a text looks like a result of [`format()`].
pub fn is_timestamp(text: &str) -> bool {
    text.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte }).eq(*b"00000000T000000Z")
}

#[cfg(test)]
mod tests {
    #[test]
    fn leap_years_follow_the_calendar() {
        for (unix_s, expected) in [
            (0, "19700101T000000Z"),
            (951_868_799, "20000229T235959Z"),
            (1_735_689_599, "20241231T235959Z"),
            (4_107_542_400, "21000301T000000Z"),
        ] {
            assert_eq!(super::format(unix_s), expected);
        }
    }
}
