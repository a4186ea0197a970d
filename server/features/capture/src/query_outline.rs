//! What the text of a query says about its tables, without a catalog.

use std::collections::BTreeMap;

/// The tables that a query names.
#[derive(Debug, Default)]
pub struct QueryOutline {
    pub tables: Vec<TableMention>,
    /// Why the query may read other tables, too.
    pub doubt: Option<String>,
}

/// One occurrence of a table or a view.
#[derive(Debug)]
pub struct TableMention {
    /// Its name without quotes, after its schema if the query has one.
    pub path: Vec<String>,
    /// The columns that must equal placeholders, by the number after the `$`.
    pub columns: BTreeMap<usize, String>,
}
