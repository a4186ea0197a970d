//! What a database says about its tables, views and functions.

use crate::folding::fold;
use crate::part_tags::is_uuid;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The kind of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    Postgres,
    /// MySQL and MariaDB.
    Mysql,
    Sqlite,
}

/// A table or view, spelled as in the catalog and without quotes. In MySQL, the schema is the database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TableName {
    pub schema: String,
    pub name: String,
}

impl fmt::Display for TableName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}", self.schema, self.name)
    }
}

/// The relations and functions of a database, without those of the system.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    /// The schemas in which the connections of loads look for a name without one, in order.
    pub search_path: Vec<String>,
    /// Whether names of tables match in any case, as with MySQL's `lower_case_table_names`.
    pub ignores_case: bool,
    pub relations: BTreeMap<TableName, Relation>,
    /// The functions that users or extensions have defined, by their names in lower case. Of several with one name, the one
    /// that may do the most.
    pub functions: BTreeMap<String, Function>,
    /// Those functions, and the types and operators of users, likewise.
    pub definitions: BTreeMap<String, Definition>,
}

/// What the catalog has under one name, besides relations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Definition {
    pub version: String,
    /// The [`words`] in it, among which are the names of all that it uses.
    pub mentions: BTreeSet<String>,
}

/// All that may be a name in SQL, as it is written and in lower case: words, and the symbols of operators.
pub fn words(sql: &str) -> BTreeSet<String> {
    let names = sql.split(|it: char| it.is_ascii() && !it.is_ascii_alphanumeric() && !"_$".contains(it));
    let symbols = sql.split(|it: char| !"+-*/<>=~!@#%^&|?".contains(it));
    names.chain(symbols).filter(|it| !it.is_empty()).flat_map(|it| [it.to_owned(), it.to_lowercase()]).collect()
}

/// What a function may depend on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Function {
    /// Its arguments only.
    Pure,
    /// Any table.
    MayRead,
}

/// A table or a view.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Relation {
    pub kind: RelationKind,
    pub columns: Vec<Column>,
    /// The partitions and inheriting tables directly below it. The log names them, not this table.
    pub children: Vec<TableName>,
    /// The foreign keys of this table whose cascades the log may leave out.
    pub silent_cascades: Vec<ForeignKey>,
    /// Whether the log has the whole old row of an update or deletion.
    pub logs_old_rows: bool,
    /// Differs after every change of its rows that the log does not show, such as a rewrite.
    pub fingerprint: String,
    /// Why the log may lack changes of this table at present, and what to do.
    pub gap: Option<String>,
}

impl Relation {
    /// The columns of its primary key.
    pub fn key(&self) -> impl DoubleEndedIterator<Item = &Column> {
        self.columns.iter().filter(|column| column.is_in_key)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RelationKind {
    #[default]
    Table,
    /// With its `SELECT`.
    View(String),
    /// A view whose text is not known. The text says why.
    HiddenView(String),
    /// A table with row-level security.
    Guarded(RowSecurity),
    /// A materialized view whose fingerprint shows each refresh.
    Materialized,
    /// Nothing shows its changes, as with a foreign or unlogged table. The text says what it is.
    Unlogged(String),
}

/// What the policies of a table use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowSecurity {
    /// The other tables and views.
    pub relations: Vec<TableName>,
    pub functions: Vec<String>,
    /// Whether they do not apply to loads. They may still apply to the owner of a view.
    pub is_bypassed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    /// The name of its type, and all else that decides its values.
    pub definition: String,
    pub equality: Equality,
    pub spelling: Spelling,
    /// The digits before the point to which the database fills a number with zeros, as with MySQL's `ZEROFILL`. Usually 0.
    pub filled_digits: usize,
    /// Whether the database computes it from other columns, so that the log may lack it.
    pub is_generated: bool,
    /// Whether the log has its old value in every update that changes it, and in every deletion.
    pub is_in_identity: bool,
    /// Whether it belongs to the primary key.
    pub is_in_key: bool,
}

/// How a column's value is written in the keys of a mapping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spelling {
    Integer,
    Uuid,
    Text,
    /// Text, and its bytes in `latin1`: the application may store UTF-8 through a connection in that character set.
    Latin1,
    /// Text with or without the spaces that fill its column.
    Padded,
    /// A number with or without the zeros that end its fraction.
    Decimal,
    /// As in `2026-01-31`.
    Date,
    /// A date with a time. Applications write it in many ways, also with colons.
    Timestamp,
    /// Likewise, a time of day or a network address.
    Punctuated,
    Unknown,
}

impl Spelling {
    /// That of a column with this equality and type, as PostgreSQL or MySQL names it.
    pub fn of(equality: Equality, type_name: &str) -> Spelling {
        match (equality, type_name) {
            (Equality::Integer, _) => Spelling::Integer,
            (Equality::Uuid, _) => Spelling::Uuid,
            (_, "bpchar") => Spelling::Padded,
            _ if equality.is_text() => Spelling::Text,
            (_, "text" | "varchar" | "citext") => Spelling::Text,
            (_, "numeric" | "decimal") => Spelling::Decimal,
            (_, "date") => Spelling::Date,
            (_, "timestamp" | "timestamptz" | "datetime") => Spelling::Timestamp,
            (_, "time" | "timetz") => Spelling::Punctuated,
            (_, "inet" | "inet6" | "cidr" | "macaddr" | "macaddr8") => Spelling::Punctuated,
            _ => Spelling::Unknown,
        }
    }

    /// Whether the log tells the text of a value.
    pub fn is_logged(self) -> bool {
        !matches!(self, Spelling::Timestamp | Spelling::Punctuated | Spelling::Unknown)
    }
}

/// Which texts a column's value is equal to, in `column = parameter`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Equality {
    /// The log has its decimal digits.
    Integer,
    /// The log has it in lower case, with hyphens.
    Uuid,
    /// Text that is equal only to the same bytes.
    Bytes,
    /// Text that may be equal to other text with the same [`fold`](crate::fold). That holds for the usual collations that
    /// ignore case, accents or trailing spaces.
    Folded,
    /// The same, if both texts are ASCII. Others may be equal to anything, as `ü` is to `y` in Swedish.
    FoldedAscii,
    /// Anything else.
    Unknown,
}

impl Equality {
    /// Of two such, the greater one takes more texts for equal.
    pub fn is_text(self) -> bool {
        matches!(self, Equality::Bytes | Equality::Folded | Equality::FoldedAscii)
    }

    /// What all texts that are equal to this one have in common. `None` if that is not known.
    pub(crate) fn class_of(self, text: &str) -> Option<String> {
        match self {
            Equality::Integer => text.parse::<i128>().ok().map(|number| number.to_string()),
            Equality::Uuid => is_uuid(text).then(|| text.to_owned()),
            Equality::Bytes => Some(text.to_owned()),
            Equality::FoldedAscii if !text.is_ascii() => None,
            Equality::Folded | Equality::FoldedAscii => fold(text),
            Equality::Unknown => None,
        }
    }
}

/// A foreign key with `CASCADE`, `SET NULL` or `SET DEFAULT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignKey {
    pub parent: TableName,
    /// The columns of the parent that it refers to.
    pub parent_columns: Vec<String>,
    pub on_delete: bool,
    pub on_update: bool,
}
