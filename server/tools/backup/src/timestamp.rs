//! Times in the basic format of ISO 8601, which sorts as text and is valid in file names.

use larder_base::calendar::UtcTime;
use std::time::SystemTime;

/// Unix time in milliseconds.
pub fn now_ms() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

/// Formats Unix time as `20130524T000000Z`.
pub fn format(unix_s: u64) -> String {
    UtcTime::from_unix(unix_s).basic_format()
}
