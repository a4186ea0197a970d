//! Sets of keys that depend on tables, and the selections among them that a change affects.

use crate::exemption::Exemption;

/// A set of keys that depend on tables. A plan refers to each by its place in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Dependent {
    Query(Query),
    Mapping(Mapping),
}

/// The keys of a rule or of a named query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// In every dialect, ` $1 ` stands for the first part of the key, ` $2 ` for the second, and ` $0 ` for the whole
    /// key.
    pub sql: String,
    /// The query for several keys, in the same form.
    pub bulk: Option<String>,
    /// The name and the kind of each part, without the whole key.
    pub parts: Vec<(String, PartKind)>,
    /// The setting `tables`: whole tables or views that it reads, as `name` or `schema.name`. If there are any, they
    /// stand for all that the analysis cannot see.
    pub tables: Vec<String>,
    /// `tables = []`: the functions and operators that it calls read no table.
    pub has_pure_calls: bool,
    /// Whether its value may have several rows.
    pub is_list: bool,
}

/// One key pattern or tag of a mapping. Its effects are [`Affected::Key`] and [`Affected::All`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mapping {
    /// As `name` or `schema.name`.
    pub table: String,
    /// The columns whose changes count, besides those of the placeholders. If there are none, all count.
    pub columns: Vec<String>,
    /// The column of each placeholder. [`Affected::Key`] has their texts in this order.
    pub placeholders: Vec<String>,
}

/// What the pattern of a key accepts for one of its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartKind {
    /// An integer in its one shortest form.
    Integer,
    /// A UUID in lower case, with hyphens.
    Uuid,
    Text,
}

/// Keys of one dependent that a change may have made wrong.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Affected {
    /// The key with these parts. `may_be_new` says that the database may not have had it before. If the pattern cannot
    /// have these parts, there is no such key.
    Key { parts: Vec<String>, may_be_new: bool },
    /// The keys for whose parts `part_tags` returns this text, or whose read set has it.
    Tag(String),
    /// All of them.
    All,
    /// Those of a selection that have no exemption.
    Unless(Box<Affected>, Exemption),
}
