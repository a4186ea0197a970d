//! Turns the events of the binary log into those of [`LogEvent`]. It has no socket and no clock.
//!
//! A transaction begins with a GTID event, even where there are no GTIDs. Then comes either one statement, or statements and
//! rows up to a commit. Changes of engines without transactions are logged in the same form. A transaction that concerns no
//! followed table is only progress.
//!
//! The rows of an XA transaction are logged when it is prepared, and become visible with a later `XA COMMIT`. That statement
//! therefore counts as a change of their tables.

use super::fence::{self, condition};
use super::rows::{Input, Layout, RowFormat, RowOperation, uuid};
use super::server::{file_number, position, split_position};
use super::state::SharedState;
use super::statement::{StatementKind, classify, may_name, may_name_table, subject, xa_id};
use crate::sql::log::{Commit, LogError, LogEvent, LogPosition};
use larder_capture::{RowChange, TableName};
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

const QUERY: u8 = 2;
const ROTATE: u8 = 4;
const XID: u8 = 16;
const EXECUTE_LOAD: u8 = 18;
const TABLE_MAP: u8 = 19;
const INCIDENT: u8 = 26;
const HEARTBEAT: u8 = 27;
const GTID: u8 = 33;
const ANONYMOUS_GTID: u8 = 34;
const XA_PREPARE: u8 = 38;
pub(super) const COMPRESSED_TRANSACTION: u8 = 40;
pub(super) const TAGGED_GTID: u8 = 42;
const MARIADB_GTID: u8 = 162;
const MARIADB_COMPRESSED_QUERY: u8 = 165;
/// Events that change nothing: descriptions of files, comments, and values for the statement that follows.
const WITHOUT_CHANGES: [u8; 18] = [3, 5, 9, 11, 13, 14, 15, 17, 28, 29, 35, 36, 37, 41, 160, 161, 163, 164];

/// The flag of an event that is not in the file.
const ARTIFICIAL: u16 = 0x20;
/// The flag of an event that a reader may skip if it does not know it.
const IGNORABLE: u16 = 0x80;

/// The flags of MariaDB's GTID event.
const STANDALONE: u64 = 1;
const HAS_COMMIT_ID: u64 = 2;
const COMPLETES_XA: u64 = 128;

/// The commit of a prepared transaction beyond this many counts as a change of everything.
const PREPARED_MAX: usize = 1024;

/// An event without its header and checksum.
pub(super) struct RawEvent<'a> {
    pub(super) kind: u8,
    pub(super) flags: u16,
    /// The lower bits of the offset of its end, or 0.
    pub(super) end: u32,
    /// For [`TAGGED_GTID`], the GTID as text.
    pub(super) data: &'a [u8],
}

struct FollowedTable {
    name: Arc<TableName>,
    layout: Option<Arc<Layout>>,
    /// Whether the catalog was read again since the log began to differ from the layout.
    is_mismatch_reported: bool,
}

/// A followed table in a transaction. Without a format, each of its rows counts as a change of the whole table.
struct MappedTable {
    name: Arc<TableName>,
    format: Option<RowFormat>,
}

#[derive(Default)]
struct Transaction {
    /// The conditions for the fence.
    id: String,
    /// Whether it lasts until a commit, and not just for one statement.
    has_begun: bool,
    /// Whether its events come out of a compressed one, and so have no offsets.
    is_compressed: bool,
    /// `None` for a table that is not followed.
    tables: HashMap<u64, Option<MappedTable>>,
    changed: BTreeSet<Arc<TableName>>,
    /// Those of them that were reported as a whole.
    wholly_changed: BTreeSet<Arc<TableName>>,
    changes_everything: bool,
    changes_schema: bool,
    xa_id: Vec<u8>,
}

pub(super) struct EventDecoder {
    state: SharedState,
    ignores_case: bool,
    /// By their names, which are in lower case if that is ignored.
    followed: BTreeMap<TableName, FollowedTable>,
    file: u64,
    offset: u64,
    transaction: Option<Transaction>,
    /// The tables that prepared XA transactions have changed.
    prepared: HashMap<Vec<u8>, BTreeSet<Arc<TableName>>>,
    ready: VecDeque<LogEvent>,
}

impl EventDecoder {
    pub(super) fn new(
        state: SharedState,
        tables: &BTreeSet<TableName>,
        ignores_case: bool,
        start: LogPosition,
    ) -> EventDecoder {
        let follow = |table: &TableName| {
            let followed = FollowedTable { name: Arc::new(table.clone()), layout: None, is_mismatch_reported: false };
            (lookup_name(&table.schema, &table.name, ignores_case), followed)
        };
        let (file, offset) = split_position(start);
        EventDecoder {
            state,
            ignores_case,
            followed: tables.iter().map(follow).collect(),
            file,
            offset,
            transaction: None,
            prepared: HashMap::new(),
            ready: VecDeque::from([LogEvent::Progress(start)]),
        }
    }

    pub(super) fn report_schema_change(&mut self) {
        self.ready.push_front(LogEvent::SchemaChanged);
    }

    pub(super) fn pop(&mut self) -> Option<LogEvent> {
        self.ready.pop_front()
    }

    pub(super) fn read(&mut self, event: &RawEvent<'_>) -> Result<(), LogError> {
        let is_compressed = self.transaction.as_ref().is_some_and(|it| it.is_compressed);
        let begins = matches!(event.kind, GTID | ANONYMOUS_GTID | TAGGED_GTID | MARIADB_GTID);
        if begins && self.transaction.is_some() || is_compressed && matches!(event.kind, HEARTBEAT | ROTATE) {
            return Err(LogError::Unreadable("a transaction without an end".to_owned()));
        }
        if begins {
            self.take_layouts();
        }
        let unreadable = || LogError::Unreadable(format!("an event of the type {}", event.kind));
        // A transaction is never split, so its file may outgrow the 32 bits of an offset.
        let step = event.end.wrapping_sub(self.offset as u32);
        let is_in_file = event.kind != HEARTBEAT || file_of(event.data) == Some(self.file);
        if event.end != 0 && step < 1 << 31 && is_in_file && !is_compressed {
            self.offset = self.offset.checked_add(u64::from(step)).ok_or_else(unreadable)?;
        }
        self.apply(event).ok_or_else(unreadable)?;
        if self.transaction.is_none() && !matches!(self.ready.back(), Some(LogEvent::Commit(_))) {
            self.ready.push_back(LogEvent::Progress(self.position()));
        }
        Ok(())
    }

    fn position(&self) -> LogPosition {
        position(self.file, self.offset)
    }

    fn transaction(&mut self) -> &mut Transaction {
        self.transaction.get_or_insert_default()
    }

    /// `None` if the event is unknown or too short.
    fn apply(&mut self, event: &RawEvent<'_>) -> Option<()> {
        let mut input = Input(event.data);
        match event.kind {
            GTID => {
                input.take(1)?;
                let source = uuid(input.take(16)?.try_into().ok()?);
                self.transaction().id = condition(fence::GTIDS, format!("{source}:{}", input.number(8)?));
            }
            TAGGED_GTID => self.transaction().id = condition(fence::GTIDS, str::from_utf8(event.data).ok()?),
            ANONYMOUS_GTID => {
                let number = self.state.lock().anonymous_count + 1;
                self.state.lock().anonymous_count = number;
                self.transaction().id = condition(fence::ANONYMOUS, number);
            }
            MARIADB_GTID => self.begin_on_mariadb(input)?,
            COMPRESSED_TRANSACTION => self.transaction().is_compressed = true,
            TABLE_MAP => self.map_table(input)?,
            23 => self.read_rows(RowOperation::Insert, false, input)?,
            24 => self.read_rows(RowOperation::Update, false, input)?,
            25 => self.read_rows(RowOperation::Delete, false, input)?,
            30 => self.read_rows(RowOperation::Insert, true, input)?,
            31 => self.read_rows(RowOperation::Update, true, input)?,
            32 => self.read_rows(RowOperation::Delete, true, input)?,
            39 => self.read_rows(RowOperation::PartialUpdate, true, input)?,
            // MariaDB's compressed rows.
            166..=171 => self.change_mapped_table(input.number(6)?),
            QUERY => {
                input.take(8)?;
                let database_len = input.length(1)?;
                input.take(2)?;
                input.prefixed(2)?;
                let database = input.take(database_len)?;
                input.take(1)?;
                self.read_statement(classify(input.0), input.0, database);
            }
            EXECUTE_LOAD => self.read_statement(StatementKind::Dml, &[], &[]),
            // An incident says that the log lacks some changes.
            MARIADB_COMPRESSED_QUERY | INCIDENT => self.read_statement(StatementKind::Unknown, &[], &[]),
            XID => self.commit(),
            XA_PREPARE => self.prepare(input.number(1)? != 0),
            ROTATE => {
                let offset = input.number(8)?;
                let file = file_of(input.0);
                // The server repeats the name of each file. The first time, a checksum may still be attached to it.
                if event.flags & ARTIFICIAL == 0 || file == Some(self.file.saturating_add(1)) {
                    self.file = file.filter(|file| *file > self.file)?;
                    self.offset = offset;
                }
            }
            HEARTBEAT => {}
            kind if WITHOUT_CHANGES.contains(&kind) || event.flags & IGNORABLE != 0 => {}
            _ => return None,
        }
        Some(())
    }

    fn begin_on_mariadb(&mut self, mut input: Input<'_>) -> Option<()> {
        let number = input.number(8)?;
        let domain = input.number(4)?;
        let flags = input.number(1)?;
        let mut id = condition(fence::GTIDS, format!("{domain}-0-{number}"));
        if flags & COMPLETES_XA != 0 {
            input.take(if flags & HAS_COMMIT_ID == 0 { 4 } else { 12 })?;
            let len = input.length(1)? + input.length(1)?;
            id += &condition(fence::XA, input.take(len)?.escape_ascii());
        }
        self.transaction = Some(Transaction { id, has_begun: flags & STANDALONE == 0, ..Transaction::default() });
        Some(())
    }

    /// Takes the layouts of a catalog that was read before the log went on from here.
    fn take_layouts(&mut self) {
        let here = self.position();
        let Some((_, layouts)) = self.state.lock().layouts.take_if(|(since, _)| *since <= here) else { return };
        for table in self.followed.values_mut() {
            table.layout = layouts.get(&*table.name).cloned();
        }
    }

    fn map_table(&mut self, mut input: Input<'_>) -> Option<()> {
        let id = input.number(6)?;
        input.take(2)?;
        let schema = String::from_utf8_lossy(input.prefixed(1)?);
        input.take(1)?;
        let name = String::from_utf8_lossy(input.prefixed(1)?);
        input.take(1)?;
        let mut is_new_mismatch = false;
        let mapped = self.followed.get_mut(&lookup_name(&schema, &name, self.ignores_case)).map(|table| {
            let format = table.layout.clone().and_then(|layout| RowFormat::new(layout, input));
            let is_mismatch = table.layout.is_some() && format.is_none();
            is_new_mismatch = is_mismatch && !table.is_mismatch_reported;
            table.is_mismatch_reported = is_mismatch;
            MappedTable { name: table.name.clone(), format }
        });
        let transaction = self.transaction();
        transaction.changes_schema |= is_new_mismatch;
        transaction.tables.insert(id, mapped);
        Some(())
    }

    fn read_rows(&mut self, operation: RowOperation, has_extra_data: bool, mut input: Input<'_>) -> Option<()> {
        let id = input.number(6)?;
        input.take(2)?;
        if has_extra_data {
            let len = input.length(2)?.checked_sub(2)?;
            input.take(len)?;
        }
        let transaction = self.transaction.get_or_insert_default();
        if let Some(Some(MappedTable { name, format: Some(format) })) = transaction.tables.get(&id)
            && let Some(rows) = format.rows(operation, input)
        {
            for (old, new) in rows {
                let change = RowChange { table: name.clone(), columns: format.layout.names.clone(), old, new };
                self.ready.push_back(LogEvent::Row(change));
            }
            transaction.changed.insert(name.clone());
        } else {
            self.change_mapped_table(id);
        }
        Some(())
    }

    fn change_mapped_table(&mut self, id: u64) {
        match self.transaction().tables.get(&id).map(|table| table.as_ref().map(|it| it.name.clone())) {
            Some(Some(name)) => self.change_table(name),
            Some(None) => {}
            None => self.transaction().changes_everything = true,
        }
    }

    fn change_table(&mut self, name: Arc<TableName>) {
        if self.transaction().wholly_changed.insert(name.clone()) {
            self.ready.push_back(LogEvent::Table(TableName::clone(&name)));
        }
        self.transaction().changed.insert(name);
    }

    fn read_statement(&mut self, kind: StatementKind, text: &[u8], database: &[u8]) {
        match kind {
            StatementKind::Begin => self.transaction().has_begun = true,
            StatementKind::End => self.transaction().has_begun = false,
            StatementKind::Harmless => {}
            StatementKind::XaEnd => self.transaction().xa_id = xa_id(text).to_vec(),
            StatementKind::XaCommit => match self.prepared.remove(xa_id(text)) {
                Some(tables) => tables.into_iter().for_each(|table| self.change_table(table)),
                None => self.transaction().changes_everything = true,
            },
            StatementKind::XaRollback => {
                self.prepared.remove(xa_id(text));
            }
            StatementKind::CatalogOnly => self.transaction().changes_schema = true,
            StatementKind::Truncate => self.change_tables(|table| may_name_table(text, database, table)),
            StatementKind::TableDdl | StatementKind::Definition => {
                let is_named = |name: &TableName| may_name_table(subject(text), database, name);
                self.replace_definitions(is_named);
                self.redefine(|table| kind == StatementKind::TableDdl && is_named(table));
            }
            StatementKind::DatabaseDdl => {
                self.replace_definitions(|name| may_name(text, &name.schema));
                self.redefine(|table| may_name(text, &table.schema));
            }
            StatementKind::Dml | StatementKind::Unknown => {
                let written: Option<BTreeSet<TableName>> = {
                    let state = self.state.lock();
                    let writes = state.routes.of(text, database).filter(|_| !text.is_empty());
                    let tables = self.followed.values().map(|table| &*table.name);
                    writes.map(|writes| tables.filter(|table| writes(table)).cloned().collect())
                };
                let is_written = |table: &TableName| written.as_ref().is_none_or(|tables| tables.contains(table));
                if kind == StatementKind::Unknown {
                    self.replace_definitions(|name| may_name_table(text, database, name));
                    self.redefine(is_written);
                } else if written.is_some() {
                    self.change_tables(is_written);
                }
                self.transaction().changes_everything |= written.is_none();
            }
        }
        if !self.transaction().has_begun {
            self.commit();
        }
    }

    fn change_tables(&mut self, is_selected: impl Fn(&TableName) -> bool) {
        let names: Vec<_> = self.followed.values().map(|it| it.name.clone()).filter(|name| is_selected(name)).collect();
        names.into_iter().for_each(|table| self.change_table(table));
    }

    /// DDL has changed the tables that are selected.
    fn redefine(&mut self, is_selected: impl Fn(&TableName) -> bool) {
        self.followed.values_mut().filter(|table| is_selected(&table.name)).for_each(|table| table.layout = None);
        self.change_tables(is_selected);
        self.transaction().changes_schema = true;
    }

    /// DDL may have replaced the views and routines that are selected.
    fn replace_definitions(&mut self, is_selected: impl Fn(&TableName) -> bool) {
        let state = self.state.lock();
        self.ready.extend(state.definitions.iter().filter(|name| is_selected(name)).cloned().map(LogEvent::Table));
    }

    fn prepare(&mut self, is_commit: bool) {
        let transaction = self.transaction.get_or_insert_default();
        let is_known = !transaction.changes_everything && !transaction.xa_id.is_empty();
        if !is_commit && is_known && self.prepared.len() < PREPARED_MAX {
            self.prepared.insert(transaction.xa_id.clone(), transaction.changed.clone());
        }
        self.commit();
    }

    fn commit(&mut self) {
        let transaction = self.transaction.take().unwrap_or_default();
        let position = self.position();
        let mut state = self.state.lock();
        // The tables that matter may be others than those that are followed, until the catalog is read.
        let changes_everything = transaction.changes_everything || state.is_catalog_overdue;
        if !changes_everything && !transaction.changes_schema && transaction.changed.is_empty() {
            return;
        }
        let mut commit = Commit { position, id: transaction.id };
        if transaction.changes_schema {
            state.schema_change = Some(commit.clone());
            state.layouts = None;
            self.ready.push_back(LogEvent::SchemaChanged);
        }
        if changes_everything {
            self.ready.push_back(LogEvent::Everything);
        }
        let is_changed = |name: &Arc<TableName>| changes_everything || transaction.changed.contains(name);
        for FollowedTable { name, .. } in self.followed.values() {
            if state.table_locked.contains(&**name) && is_changed(name) {
                commit.id += &condition(fence::TABLE, name.to_string().to_lowercase());
            }
        }
        self.ready.push_back(LogEvent::Commit(commit));
    }
}

fn lookup_name(schema: &str, name: &str, ignores_case: bool) -> TableName {
    let spell = |text: &str| if ignores_case { text.to_lowercase() } else { text.to_owned() };
    TableName { schema: spell(schema), name: spell(name) }
}

fn file_of(name: &[u8]) -> Option<u64> {
    file_number(&String::from_utf8_lossy(name))
}

#[cfg(test)]
mod tests;
