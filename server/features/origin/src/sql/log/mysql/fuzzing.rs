//! What the fuzz target `binlog` runs and checks.

use super::events::{EventDecoder, RawEvent};
use super::rows::{Encoding, Layout};
use super::state::SharedState;
use crate::sql::log::fuzzing::{check_row, messages};
use crate::sql::log::{LogEvent, LogPosition};
use larder_capture::TableName;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Decodes MySQL's events up to the first error. The first message has a byte for each column of the table `shop.p`.
/// The others start with an event's type, flags and end offset.
pub fn binlog(input: &[u8]) {
    use Encoding::{Latin1, Opaque, Signed, Unreliable, Unsigned, Utf8, Uuid};
    const ENCODINGS: [Encoding; 7] = [Signed, Unsigned, Uuid, Utf8, Latin1, Opaque, Unreliable];

    let mut messages = messages(input);
    let columns = messages.next().unwrap_or_default();
    let layout = Layout {
        names: (0..columns.len()).map(|at| at.to_string()).collect(),
        encodings: columns.iter().map(|byte| ENCODINGS[usize::from(*byte) % ENCODINGS.len()]).collect(),
        hidden_count: 1,
        resettable: (1..columns.len()).collect(),
    };
    let table = TableName { schema: "shop".to_owned(), name: "p".to_owned() };
    let mut reached = LogPosition::default();
    let state = SharedState::default();
    state.lock().layouts = Some((reached, BTreeMap::from([(table.clone(), Arc::new(layout))])));
    let mut decoder = EventDecoder::new(state, &BTreeSet::from([table]), true, reached);
    let mut awaits_commit = false;
    for (&[kind, flags, end @ ..], data) in messages.filter_map(<[u8]>::split_first_chunk::<6>) {
        if decoder.read(&RawEvent { kind, flags: flags.into(), end: u32::from_le_bytes(end), data }).is_err() {
            return;
        }
        while let Some(event) = decoder.pop() {
            let position = match &event {
                LogEvent::Commit(commit) => Some(commit.position),
                LogEvent::Progress(position) => {
                    assert!(!awaits_commit, "progress never passes a change without its commit");
                    Some(*position)
                }
                LogEvent::Row(row) => {
                    check_row(row);
                    None
                }
                LogEvent::Table(_) | LogEvent::Everything | LogEvent::SchemaChanged => None,
            };
            assert!(position.is_none_or(|position| position >= reached), "positions never decrease");
            reached = position.unwrap_or(reached);
            awaits_commit = position.is_none();
        }
    }
}
