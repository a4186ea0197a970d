//! A condition of a query on the columns of one table, such as `deleted_at IS NULL`. A row that fails it does not matter.
//!
//! The query for a read set repeats the condition, so that it can use the same index. The reader tests changed rows against it.

use crate::catalog::{Column, Dialect, Equality, Spelling};
use crate::row_change::Cell;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Filter {
    /// `sql` follows the column. A part is its number between two zero bytes.
    Column {
        name: String,
        sql: String,
        test: ColumnTest,
    },
    Not(Box<Filter>),
    And(Box<[Filter; 2]>),
    Or(Box<[Filter; 2]>),
}

/// What the reader knows about the condition on a column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ColumnTest {
    IsNull,
    /// The column itself is the condition.
    Value,
    /// `IS TRUE` or `IS FALSE`.
    Is(bool),
    In(Vec<Constant>),
    /// Only that it is NULL for NULL.
    Other,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Constant {
    Boolean(bool),
    Integer(i128),
    Text(String),
    /// A part, or a value whose comparison is not known.
    Unknown,
}

/// The results that a condition may have. With neither, it is NULL.
#[derive(Clone, Copy)]
struct Outcomes {
    may_be_true: bool,
    may_be_false: bool,
}

impl Outcomes {
    const NULL: Outcomes = Outcomes { may_be_true: false, may_be_false: false };

    /// `None` if the result is not known.
    fn of(result: Option<bool>) -> Outcomes {
        Outcomes { may_be_true: result != Some(false), may_be_false: result != Some(true) }
    }
}

/// The column with a name, and its value in a row. `None` if either is not known.
pub(crate) type CellOf<'a> = &'a dyn Fn(&str) -> Option<(&'a Column, &'a Cell)>;

impl Filter {
    pub(crate) fn columns(&self) -> Vec<&String> {
        match self {
            Filter::Column { name, .. } => vec![name],
            Filter::Not(inner) => inner.columns(),
            Filter::And(sides) | Filter::Or(sides) => sides.iter().flat_map(Filter::columns).collect(),
        }
    }

    /// `column` writes the name of a column.
    pub(crate) fn sql(&self, column: &dyn Fn(&str) -> String) -> String {
        match self {
            Filter::Column { name, sql, .. } => format!("({}{sql})", column(name)),
            Filter::Not(inner) => format!("(NOT {})", inner.sql(column)),
            Filter::And(sides) => format!("({} AND {})", sides[0].sql(column), sides[1].sql(column)),
            Filter::Or(sides) => format!("({} OR {})", sides[0].sql(column), sides[1].sql(column)),
        }
    }

    pub(crate) fn may_hold(&self, dialect: Dialect, cell_of: CellOf<'_>) -> bool {
        self.outcomes(dialect, cell_of).may_be_true
    }

    fn outcomes(&self, dialect: Dialect, cell_of: CellOf<'_>) -> Outcomes {
        let both = |sides: &[Filter; 2]| sides.each_ref().map(|side| side.outcomes(dialect, cell_of));
        match self {
            Filter::Column { name, test, .. } => match cell_of(name) {
                Some((column, Cell::Value(value))) => Outcomes::of(test.of_value(dialect, column, value)),
                Some((_, Cell::Null)) => test.of_null(),
                _ => Outcomes::of(None),
            },
            Filter::Not(inner) => {
                let Outcomes { may_be_true, may_be_false } = inner.outcomes(dialect, cell_of);
                Outcomes { may_be_true: may_be_false, may_be_false: may_be_true }
            }
            Filter::And(sides) => {
                let [a, b] = both(sides);
                Outcomes { may_be_true: a.may_be_true && b.may_be_true, may_be_false: a.may_be_false || b.may_be_false }
            }
            Filter::Or(sides) => {
                let [a, b] = both(sides);
                Outcomes { may_be_true: a.may_be_true || b.may_be_true, may_be_false: a.may_be_false && b.may_be_false }
            }
        }
    }
}

impl ColumnTest {
    fn of_null(&self) -> Outcomes {
        match self {
            ColumnTest::IsNull => Outcomes::of(Some(true)),
            ColumnTest::Is(_) => Outcomes::of(Some(false)),
            ColumnTest::Value | ColumnTest::In(_) | ColumnTest::Other => Outcomes::NULL,
        }
    }

    /// `None` if the log does not tell.
    fn of_value(&self, dialect: Dialect, column: &Column, value: &[u8]) -> Option<bool> {
        let text = str::from_utf8(value).ok();
        let truth = || match (dialect, text?) {
            (Dialect::Mysql, digits) if column.equality == Equality::Integer => Some(digits.parse::<i128>().ok()? != 0),
            (Dialect::Postgres, letter @ ("t" | "f")) => Some(letter == "t"),
            _ => None,
        };
        match self {
            // MySQL may take the date 0000-00-00 for NULL, and PostgreSQL a composite value whose fields are.
            ColumnTest::IsNull => match (dialect, column.spelling) {
                (Dialect::Mysql, Spelling::Date | Spelling::Timestamp) if may_be_zero_date(value) => None,
                (Dialect::Postgres, Spelling::Unknown) => None,
                _ => Some(false),
            },
            ColumnTest::Value => truth(),
            ColumnTest::Is(wanted) => truth().map(|it| it == *wanted),
            ColumnTest::In(constants) => {
                let equals = |constant: &Constant| match constant {
                    Constant::Boolean(wanted) => truth().map(|it| it == *wanted),
                    Constant::Integer(number) if column.equality == Equality::Integer => {
                        Some(text?.parse::<i128>().ok()? == *number)
                    }
                    Constant::Text(other) if column.equality.is_text() => text_equals(column.equality, text?, other),
                    _ => None,
                };
                let results: Vec<Option<bool>> = constants.iter().map(equals).collect();
                if results.contains(&Some(true)) { Some(true) } else { (!results.contains(&None)).then_some(false) }
            }
            ColumnTest::Other => None,
        }
    }
}

/// A `DATE` is a text. A `DATETIME` or `TIMESTAMP` has the log's bytes: a big-endian number, the former with its first bit set.
fn may_be_zero_date(value: &[u8]) -> bool {
    value.starts_with(b"0000-00-00") || matches!(value, [0 | 0x80, 0, ..])
}

/// Two texts of one class may differ for the column's collation, and so may equal ones whose padding a cast removes.
fn text_equals(equality: Equality, text: &str, other: &str) -> Option<bool> {
    if equality.class_of(text)? != equality.class_of(other)? {
        return Some(false);
    }
    (text == other && !text.ends_with(' ')).then_some(true)
}
