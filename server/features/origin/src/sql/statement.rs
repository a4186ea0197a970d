//! What is sent to any of the databases, and what is known about its result besides the rows.

use crate::pattern::PartType;

/// A text from the configuration with placeholders, and the values for them.
pub(super) struct Statement<'a> {
    pub(super) text: String,
    pub(super) parameters: Vec<Parameter<'a>>,
    /// A longer row ends the query before it takes any memory.
    pub(super) row_bytes_max: usize,
}

/// One use of a key's part in a statement.
pub(super) struct Parameter<'a> {
    pub(super) part: usize,
    pub(super) kind: PartType,
    /// One for each key.
    pub(super) values: Vec<&'a str>,
    /// Whether the values share one placeholder, as in PostgreSQL's `= ANY($1)`. Otherwise each has its own.
    pub(super) is_array: bool,
}

/// A column of a result.
#[derive(Clone)]
pub(super) struct ResultColumn {
    pub(super) name: String,
    /// The name of its type, or of a group of types whose values are stored alike.
    pub(super) format: String,
}

/// How a query has ended.
pub(super) enum QueryOutcome {
    /// With the columns of its rows. There are none if it has no row.
    Ran(Vec<ResultColumn>),
    /// It has not run, since a value is not of its parameter's type.
    UnfitValue,
}

impl Statement<'_> {
    /// One without parameters.
    pub(super) fn of(text: &str) -> Statement<'static> {
        Statement { text: text.to_owned(), parameters: Vec::new(), row_bytes_max: usize::MAX }
    }

    pub(super) fn has_only_ascii_values(&self) -> bool {
        self.parameters.iter().flat_map(|parameter| &parameter.values).all(|value| value.is_ascii())
    }

    /// Whether this is a statement such as `CALL`, whose columns are known only once it has run.
    pub(super) fn is_utility(&self) -> bool {
        let mut rest = self.text.trim_start();
        while let Some(end) = [("--", "\n"), ("/*", "*/")].iter().find(|it| rest.starts_with(it.0)).map(|it| it.1) {
            rest = rest.split_once(end).map_or("", |(_, behind)| behind).trim_start();
        }
        let word = rest.split(|it: char| !it.is_ascii_alphabetic()).next().unwrap_or_default();
        ["CALL", "SHOW", "EXPLAIN"].iter().any(|it| word.eq_ignore_ascii_case(it))
    }

    /// The values for the placeholders, in a driver's type.
    pub(super) fn values<V: From<i64> + From<String>>(&self) -> Vec<V> {
        let mut values = Vec::new();
        for parameter in &self.parameters {
            values.extend(parameter.values.iter().map(|value| match value.parse::<i64>() {
                Ok(number) if parameter.kind == PartType::Int => V::from(number),
                _ => V::from((*value).to_owned()),
            }));
        }
        values
    }
}
