//! What the fuzz target `pgoutput` runs and checks.

use super::pgoutput::Decoder;
use crate::sql::log::LogEvent;
use crate::sql::log::fuzzing::{check_row, messages};

/// Decodes PostgreSQL's messages up to the first error.
pub fn pgoutput(input: &[u8]) {
    let mut decoder = Decoder::default();
    let mut events = Vec::new();
    for message in messages(input) {
        let Ok(end) = decoder.decode(message, &mut events) else { return };
        if let Some(LogEvent::Row(row)) = events.last() {
            check_row(row);
        }
        if let Some(end) = end {
            assert_eq!(end.has_changes, !events.is_empty(), "only empty transactions are skipped");
            events.clear();
        }
    }
}
