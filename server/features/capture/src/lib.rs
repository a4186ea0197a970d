//! Which cached keys a change in a database makes wrong. This crate has no sockets, clocks or keys.
//!
//! The keys of a query, or of a mapping from a table to key patterns, are a [`Dependent`]. A `Plan` relates the
//! dependents to the tables in the [`Catalog`], and `Effects` collects the keys that each [`RowChange`] affects. Where
//! they cannot be sure, they select more keys, never fewer. Both need the feature `sql`.

#[cfg(feature = "sql")]
mod analysis;
mod catalog;
#[cfg(feature = "sql")]
mod comparison;
mod dependent;
#[cfg(feature = "sql")]
mod effects;
mod exemption;
#[cfg(feature = "sql")]
mod filter;
mod folding;
pub mod latin1;
#[cfg(feature = "sql")]
mod page;
mod part_tags;
#[cfg(feature = "sql")]
mod plan;
#[cfg(feature = "sql")]
mod problem;
mod query_outline;
mod read_set;
mod row_change;
#[cfg(all(test, feature = "sql"))]
mod tests;

#[cfg(feature = "sql")]
pub use analysis::outline_query;
pub use catalog::{
    Catalog, Column, Definition, Dialect, Equality, ForeignKey, Function, Relation, RelationKind, RowSecurity,
    Spelling, TableName, words,
};
pub use dependent::{Affected, Dependent, Mapping, PartKind, Query};
#[cfg(feature = "sql")]
pub use effects::{Effects, TableCounts, WideCause};
pub use exemption::{Exemption, PageExemption};
pub use folding::fold;
pub use part_tags::{PART_TAG_LEN_MAX, TAGS_PER_PART_MAX, part_tags};
#[cfg(feature = "sql")]
pub use plan::{Plan, check_query};
#[cfg(feature = "sql")]
pub use problem::Problem;
pub use query_outline::{QueryOutline, TableMention};
pub use read_set::{ReadSetQuery, ReadSets, UNRECORDED_TAG, Width};
pub use row_change::{Cell, RowChange};
