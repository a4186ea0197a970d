//! Why the changes of a dependent cannot be followed.

/// Why the changes of a dependent cannot be followed. Its text also says what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The query may depend on tables that the analysis cannot see, and `tables` names none. The text says what was
    /// found.
    #[error("cannot tell which tables the query reads, since {0}; name them, as in tables = [\"products\"]")]
    HiddenTables(String),
    /// The same for a function or an operator, which may also read none.
    #[error(
        "cannot tell which tables the query reads, since {0}; name them, as in tables = [\"products\"], or \
         write tables = [] if it reads none"
    )]
    UnknownCall(String),
    /// The catalog has no table or view with this name.
    #[error("there is no table {0}; check its name and schema, and that the user may read it")]
    UnknownTable(String),
    #[error("the table {table} has no column {column}; check its name")]
    UnknownColumn { table: String, column: String },
    /// No setting can stand for such a relation.
    #[error("the log does not show the changes of {table} ({reason}); use logged tables, or an origin without capture")]
    NotLogged { table: String, reason: String },
    /// See [`Relation::gap`](crate::Relation::gap).
    #[error("{0}")]
    Gap(String),
}
