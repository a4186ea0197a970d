//! Decodes the messages of `pgoutput`, in version 1 of its protocol.
//!
//! That version sends a transaction only after its commit, in one piece, with values as text. A row names its table by a
//! number, which an earlier message has described. The server does not repeat that when a schema is renamed, so the name
//! comes from the catalog.

use crate::sql::log::{LogError, LogEvent};
use bytes::{Buf, TryGetError};
use larder_capture::{Cell, RowChange, TableName};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::sync::Arc;

/// A longer value that cannot be a part of a key is replaced by its hash.
const OPAQUE_BYTES_MAX: usize = 256;
/// A longer value that may be text counts as unknown.
const TEXT_BYTES_MAX: usize = 64 * 1024;
/// The OIDs of `text`, `bpchar` and `varchar`.
const TEXT_TYPES: [u32; 3] = [25, 1042, 1043];
/// Types from this OID on are not built in, and may be domains over text.
const FIRST_DEFINED_TYPE: u32 = 10_000;

pub(super) fn take_bytes<'a>(message: &mut &'a [u8], count: usize) -> Result<&'a [u8], LogError> {
    message.split_off(..count).ok_or_else(cut_short)
}

fn take_name(message: &mut &[u8]) -> Result<String, LogError> {
    let length = message.iter().position(|byte| *byte == 0).ok_or_else(cut_short)?;
    Ok(String::from_utf8_lossy(&take_bytes(message, length + 1)?[..length]).into_owned())
}

impl From<TryGetError> for LogError {
    fn from(_: TryGetError) -> LogError {
        cut_short()
    }
}

fn cut_short() -> LogError {
    LogError::Unreadable("a message that ends too early".to_owned())
}

fn unknown(what: &str, tag: u8) -> LogError {
    LogError::Unreadable(format!("{what} '{}' of pgoutput", tag.escape_ascii()))
}

/// A table as the stream has described it.
#[derive(PartialEq, Eq)]
struct Layout {
    table: Arc<TableName>,
    names: Arc<[String]>,
    columns: Vec<ColumnLayout>,
}

#[derive(PartialEq, Eq)]
struct ColumnLayout {
    /// Whether it belongs to the index that is the replica identity.
    is_key: bool,
    type_oid: u32,
}

/// The end of a transaction.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TransactionEnd {
    pub(super) id: u32,
    pub(super) position: u64,
    /// Servers before version 15 also send transactions that change no published table.
    pub(super) has_changes: bool,
}

/// The names that the catalog has for tables, by their OIDs. A change of one gives its dependents a new version.
pub(super) type TableNames = Arc<Mutex<HashMap<u32, Arc<TableName>>>>;

#[derive(Default)]
pub(super) struct Decoder {
    names: TableNames,
    layouts: HashMap<u32, Layout>,
    /// The id of the transaction that has begun.
    transaction: Option<u32>,
    has_changes: bool,
}

impl Decoder {
    pub(super) fn new(names: TableNames) -> Decoder {
        Decoder { names, ..Decoder::default() }
    }

    pub(super) fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    /// Appends the events of a message. A commit is returned instead.
    pub(super) fn decode(
        &mut self,
        mut message: &[u8],
        events: &mut Vec<LogEvent>,
    ) -> Result<Option<TransactionEnd>, LogError> {
        let mut end = None;
        let tag = message.try_get_u8()?;
        match (tag, self.transaction) {
            (b'B', None) => {
                // The position and the time of the commit.
                take_bytes(&mut message, 16)?;
                self.transaction = Some(message.try_get_u32()?);
            }
            (b'C', Some(id)) => {
                // Flags, and the start of the commit's record.
                take_bytes(&mut message, 9)?;
                let position = message.try_get_u64()?;
                let _time = message.try_get_u64()?;
                self.transaction = None;
                end = Some(TransactionEnd { id, position, has_changes: std::mem::take(&mut self.has_changes) });
            }
            (b'R', _) => {
                let oid = message.try_get_u32()?;
                let layout = Layout::parse(&mut message)?;
                // The server repeats it after each ANALYZE.
                if self.layouts.get(&oid) != Some(&layout) {
                    self.layouts.insert(oid, layout);
                    self.has_changes = true;
                    events.push(LogEvent::SchemaChanged);
                }
            }
            (b'I' | b'U' | b'D', Some(_)) => {
                self.has_changes = true;
                let (layout, table) = self.layout(message.try_get_u32()?)?;
                events.push(LogEvent::Row(RowChange { table, ..layout.change(tag, &mut message)? }));
            }
            (b'T', Some(_)) => {
                self.has_changes = true;
                let count = message.try_get_u32()?;
                let _options = message.try_get_u8()?;
                for _ in 0..count {
                    events.push(LogEvent::Table(TableName::clone(&self.layout(message.try_get_u32()?)?.1)));
                }
            }
            // The name of a type, or the server on which a replicated transaction began.
            (b'Y' | b'O', _) => return Ok(None),
            (b'B' | b'C' | b'I' | b'U' | b'D' | b'T', _) => return Err(unknown("the misplaced message", tag)),
            _ => return Err(unknown("the message", tag)),
        }
        if message.is_empty() { Ok(end) } else { Err(unknown("more than is known of the message", tag)) }
    }

    /// Also returns the present name of the table.
    fn layout(&self, oid: u32) -> Result<(&Layout, Arc<TableName>), LogError> {
        let layout = self.layouts.get(&oid);
        let layout = layout.ok_or_else(|| LogError::Unreadable(format!("a change of the undescribed table {oid}")))?;
        Ok((layout, self.names.lock().get(&oid).unwrap_or(&layout.table).clone()))
    }
}

impl Layout {
    fn parse(message: &mut &[u8]) -> Result<Layout, LogError> {
        let table = Arc::new(TableName { schema: take_name(message)?, name: take_name(message)? });
        // With the full identity, all columns are flagged.
        let has_key = message.try_get_u8()? != b'f';
        let mut names = Vec::new();
        let mut columns = Vec::new();
        for _ in 0..message.try_get_u16()? {
            let is_flagged = message.try_get_u8()? & 1 != 0;
            names.push(take_name(message)?);
            columns.push(ColumnLayout { is_key: has_key && is_flagged, type_oid: message.try_get_u32()? });
            let _type_modifier = message.try_get_u32()?;
        }
        Ok(Layout { table, names: names.into(), columns })
    }

    /// Reads the rows of an insertion, an update or a deletion.
    fn change(&self, operation: u8, message: &mut &[u8]) -> Result<RowChange, LogError> {
        let (old, new) = match (operation, message.try_get_u8()?) {
            (b'I', b'N') => (None, Some(self.cells(message)?)),
            (b'U', b'N') => {
                // The server sends the old key only if it has changed.
                let new = self.cells(message)?;
                (Some(self.key_of(&new)), Some(new))
            }
            (b'U', kind @ (b'K' | b'O')) => {
                let old = self.old_cells(kind, message)?;
                match message.try_get_u8()? {
                    b'N' => (Some(old), Some(self.cells(message)?)),
                    kind => return Err(unknown("the kind of row", kind)),
                }
            }
            (b'D', kind @ (b'K' | b'O')) => (Some(self.old_cells(kind, message)?), None),
            (_, kind) => return Err(unknown("the kind of row", kind)),
        };
        Ok(RowChange { table: self.table.clone(), columns: self.names.clone(), old, new })
    }

    /// Reads a whole old row, or with the kind `K` one that has NULL for all but its key.
    fn old_cells(&self, kind: u8, message: &mut &[u8]) -> Result<Vec<Cell>, LogError> {
        let mut cells = self.cells(message)?;
        for (cell, column) in cells.iter_mut().zip(&self.columns) {
            if *cell == Cell::Unchanged || kind == b'K' && !column.is_key {
                *cell = Cell::Unknown;
            }
        }
        Ok(cells)
    }

    fn key_of(&self, cells: &[Cell]) -> Vec<Cell> {
        let known = |(cell, column): (&Cell, &ColumnLayout)| {
            if column.is_key && *cell != Cell::Unchanged { cell.clone() } else { Cell::Unknown }
        };
        cells.iter().zip(&self.columns).map(known).collect()
    }

    fn cells(&self, message: &mut &[u8]) -> Result<Vec<Cell>, LogError> {
        let count = usize::from(message.try_get_u16()?);
        if count != self.columns.len() {
            let wanted = self.columns.len();
            return Err(LogError::Unreadable(format!("a row of {} with {count} of {wanted} columns", self.table)));
        }
        let mut cells = Vec::with_capacity(count);
        for column in &self.columns {
            cells.push(match message.try_get_u8()? {
                b'n' => Cell::Null,
                b'u' => Cell::Unchanged,
                b't' => {
                    let length = message.try_get_u32()? as usize;
                    column.cell(take_bytes(message, length)?)
                }
                kind => return Err(unknown("the kind of value", kind)),
            });
        }
        Ok(cells)
    }
}

impl ColumnLayout {
    /// Never copies a long value. The stream's type decides, since the catalog may be older or newer than the row.
    fn cell(&self, value: &[u8]) -> Cell {
        let may_be_text = TEXT_TYPES.contains(&self.type_oid) || self.type_oid >= FIRST_DEFINED_TYPE;
        if may_be_text && value.len() > TEXT_BYTES_MAX {
            Cell::Unknown
        } else if !may_be_text && value.len() > OPAQUE_BYTES_MAX {
            // No text of a value has a zero byte.
            Cell::Value(std::iter::once(0).chain(Sha256::digest(value)).collect())
        } else {
            Cell::Value(value.to_vec())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // What PostgreSQL 15 sends for `items (id int PRIMARY KEY, name text, note text)`.
    const BEGIN: &[u8] = b"B\0\0\0\0\x01lB\xb8\0\x03\x06\x8e#\x81c\xfb\0\0\x03\x05";
    const KEYED: &[u8] = b"R\0\0@~public\0items\0d\0\x03\x01id\0\0\0\0\x17\xff\xff\xff\xff\
        \0name\0\0\0\0\x19\xff\xff\xff\xff\0note\0\0\0\0\x19\xff\xff\xff\xff";
    const FULL: &[u8] = b"R\0\0@~public\0items\0f\0\x03\x01id\0\0\0\0\x17\xff\xff\xff\xff\
        \x01name\0\0\0\0\x19\xff\xff\xff\xff\x01note\0\0\0\0\x19\xff\xff\xff\xff";
    const INSERT: &[u8] = b"I\0\0@~N\0\x03t\0\0\0\x011t\0\0\0\x03tean";
    const UPDATE: &[u8] = b"U\0\0@~N\0\x03t\0\0\0\x011t\0\0\0\x03jamn";
    const UPDATE_OF_KEY: &[u8] = b"U\0\0@~K\0\x03t\0\0\0\x011nnN\0\x03t\0\0\0\x012t\0\0\0\x03jamn";
    const FULL_UPDATE: &[u8] =
        b"U\0\0@~O\0\x03t\0\0\0\x013t\0\0\0\x01at\0\0\0\x01bN\0\x03t\0\0\0\x013t\0\0\0\x01ct\0\0\0\x01b";
    const DELETE: &[u8] = b"D\0\0@~K\0\x03t\0\0\0\x012nn";
    const TRUNCATE: &[u8] = b"T\0\0\0\x01\0\0\0@~";
    const COMMIT: &[u8] = b"C\0\0\0\0\0\x01lB\xb8\0\0\0\0\x01lDX\0\x03\x06\x8e#\x81c\xfb";

    fn show(cells: Option<&[Cell]>) -> String {
        let text = |cell: &Cell| match cell {
            Cell::Value(value) => value.escape_ascii().to_string(),
            other => format!("{other:?}"),
        };
        cells.unwrap_or_default().iter().map(text).collect::<Vec<_>>().join(",")
    }

    fn decode(messages: &[&[u8]]) -> Result<Vec<String>, LogError> {
        let mut decoder = Decoder::default();
        let mut lines = Vec::new();
        for message in messages {
            let mut events = Vec::new();
            let end = decoder.decode(message, &mut events)?;
            lines.extend(events.into_iter().map(|event| match event {
                LogEvent::Row(row) => format!("{} > {}", show(row.old.as_deref()), show(row.new.as_deref())),
                LogEvent::Table(table) => table.to_string(),
                other => format!("{other:?}"),
            }));
            lines.extend(end.map(|end| format!("{} {:X} {}", end.id, end.position, end.has_changes)));
        }
        Ok(lines)
    }

    #[test]
    fn a_transaction_is_decoded() {
        let messages = [BEGIN, KEYED, INSERT, UPDATE, UPDATE_OF_KEY, DELETE, FULL, FULL_UPDATE, FULL, TRUNCATE, COMMIT];
        let expected = [
            "SchemaChanged",
            " > 1,tea,Null",
            "1,Unknown,Unknown > 1,jam,Null",
            "1,Unknown,Unknown > 2,jam,Null",
            "2,Unknown,Unknown > ",
            "SchemaChanged",
            "3,a,b > 3,c,b",
            "public.items",
            "773 16C4458 true",
        ];
        assert_eq!(decode(&messages).unwrap(), expected);
        assert_eq!(decode(&[BEGIN, COMMIT]).unwrap(), ["773 16C4458 false"]);
    }

    #[test]
    fn a_value_that_is_left_out_is_unchanged() {
        let update: &[u8] = b"U\0\0@~N\0\x03t\0\0\0\x011nu";
        assert_eq!(decode(&[BEGIN, KEYED, update]).unwrap()[1], "1,Unknown,Unknown > 1,Null,Unchanged");
    }

    #[test]
    fn cut_extended_unknown_and_misplaced_messages_are_errors() {
        let is_refused = |messages: &[&[u8]]| matches!(decode(messages), Err(LogError::Unreadable(_)));
        for message in [KEYED, INSERT, UPDATE_OF_KEY, FULL_UPDATE, DELETE, TRUNCATE, COMMIT] {
            assert!((0..message.len()).all(|length| is_refused(&[BEGIN, KEYED, &message[..length]])));
            assert!(is_refused(&[BEGIN, KEYED, [message, b"x"].concat().as_slice()]));
        }
        assert!(is_refused(&[BEGIN, b"S\0\0\x03\x05\x01"]));
        assert!(is_refused(&[BEGIN, INSERT]));
        assert!(is_refused(&[KEYED, INSERT]));
        assert!(is_refused(&[BEGIN, BEGIN]));
    }

    #[test]
    fn long_values_are_not_copied() {
        let long = vec![b'a'; TEXT_BYTES_MAX + 1];
        let bytea = ColumnLayout { is_key: false, type_oid: 17 };
        assert!(matches!(bytea.cell(&long), Cell::Value(hash) if hash.len() == 33));
        assert_ne!(bytea.cell(&long), bytea.cell(&long[1..]));
        let text = ColumnLayout { is_key: false, type_oid: 25 };
        assert_eq!(text.cell(&long), Cell::Unknown);
        assert_eq!(text.cell(&long[1..]), Cell::Value(long[1..].to_vec()));
    }
}
