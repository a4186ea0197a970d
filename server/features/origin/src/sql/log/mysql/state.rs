//! What the control connection, the stream and the fence know of each other's work.

use super::routes::Routes;
use super::rows::Layout;
use crate::sql::log::{Commit, LogPosition};
use larder_capture::TableName;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) type SharedState = Arc<Mutex<State>>;

#[derive(Default)]
pub(super) struct State {
    /// How many transactions without a GTID the stream has had.
    pub(super) anonymous_count: u64,
    /// Stands for all transactions before the start of the stream.
    pub(super) history: Option<Commit>,
    /// The latest DDL that the catalog may not reflect.
    pub(super) schema_change: Option<Commit>,
    /// Whether the caller was given a catalog from before that DDL.
    pub(super) is_catalog_overdue: bool,
    /// The columns of the tables, which hold from that place on. The stream takes them there, or discards them at DDL.
    pub(super) layouts: Option<(LogPosition, BTreeMap<TableName, Arc<Layout>>)>,
    /// The tables of MyISAM and Aria. An inserted row is visible only when the statement has unlocked the table.
    pub(super) table_locked: BTreeSet<TableName>,
    /// The views and routines. DDL may replace one and put it back before the catalog is read.
    pub(super) definitions: Vec<TableName>,
    pub(super) routes: Routes,
}
