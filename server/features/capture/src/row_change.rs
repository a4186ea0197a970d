//! A changed row, as the log of a database shows it.

use super::TableName;
use std::sync::Arc;

/// The value of a column in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cell {
    Null,
    /// For a column with a known [`Equality`](super::Equality), its text in UTF-8. For others, any bytes that are equal only
    /// for equal values.
    Value(Vec<u8>),
    /// The log leaves out this value of the new row, since the update has not changed it.
    Unchanged,
    /// The log says nothing about it.
    Unknown,
}

/// An insertion, update or deletion of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowChange {
    pub table: Arc<TableName>,
    /// The names of the cells. They are the log's, and may differ from the catalog's after a change of the schema.
    pub columns: Arc<[String]>,
    /// `None` for an insertion. An update that the log shows without its old row has the new values of the identity here,
    /// and [`Cell::Unknown`] elsewhere.
    pub old: Option<Vec<Cell>>,
    /// `None` for a deletion.
    pub new: Option<Vec<Cell>>,
}
