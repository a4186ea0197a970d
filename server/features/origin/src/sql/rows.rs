//! Turns the rows of a query into a string, JSON or a hash.

use crate::error::{FailureKind, LoadError};
use crate::load::{Loaded, Value};
use crate::source::{Shape, Source};
use base64::Engine;

/// The limits of [`HeldRows`].
const HELD_ROWS_MAX: usize = 1024;
const HELD_BYTES_MAX: usize = 4 << 20;

/// Rows that wait while the types of their columns are looked up. The first one always fits.
pub(super) struct HeldRows<R> {
    pub(super) rows: Vec<R>,
    bytes: usize,
    /// Whether some did not fit, so that the query has to be repeated.
    pub(super) is_cut: bool,
}

impl<R> Default for HeldRows<R> {
    fn default() -> HeldRows<R> {
        HeldRows { rows: Vec::new(), bytes: 0, is_cut: false }
    }
}

impl<R> HeldRows<R> {
    pub(super) fn add(&mut self, bytes: usize, row: R) {
        self.is_cut |= self.rows.len() >= HELD_ROWS_MAX || self.bytes >= HELD_BYTES_MAX;
        if !self.is_cut {
            self.bytes += bytes;
            self.rows.push(row);
        }
    }
}

/// The value of a column in a row.
pub(super) enum SqlValue {
    Null,
    /// A number, a boolean or a document: valid JSON as it is.
    Json(String),
    Text(String),
    Binary(Vec<u8>),
}

/// Cells with the names of their columns.
pub(super) type Row<'a> = Vec<(&'a str, SqlValue)>;

/// Takes the rows of a query. An error ends it.
pub(super) type RowSink<'a> = &'a mut dyn FnMut(Row<'_>) -> Result<(), LoadError>;

/// The error for a value that is not of its column's type, such as text that is not UTF-8.
pub(super) fn unreadable(column: &str) -> LoadError {
    LoadError::new(
        FailureKind::Type,
        format_args!("the column {column} has an invalid value; cast it to text or bytes"),
    )
}

impl SqlValue {
    /// For a value whose text is valid JSON.
    pub(super) fn literal(value: impl ToString) -> SqlValue {
        SqlValue::Json(value.to_string())
    }

    /// JSON has no infinite numbers, so these are texts.
    pub(super) fn float(number: impl Into<f64> + ToString + Copy) -> SqlValue {
        if number.into().is_finite() { SqlValue::literal(number) } else { SqlValue::Text(number.to_string()) }
    }

    pub(super) fn json_if_valid(text: String) -> SqlValue {
        if text.parse::<serde_json::Value>().is_ok() { SqlValue::Json(text) } else { SqlValue::Text(text) }
    }

    pub(super) fn bytes(&self) -> Option<&[u8]> {
        match self {
            SqlValue::Null => None,
            SqlValue::Json(text) | SqlValue::Text(text) => Some(text.as_bytes()),
            SqlValue::Binary(bytes) => Some(bytes),
        }
    }

    pub(super) fn json(&self) -> String {
        match self {
            SqlValue::Null => "null".to_owned(),
            SqlValue::Json(text) => text.clone(),
            SqlValue::Text(text) => quoted(text),
            SqlValue::Binary(bytes) => quoted(&base64::engine::general_purpose::STANDARD.encode(bytes)),
        }
    }
}

/// Collects the rows of one key.
pub(super) struct ValueBuilder<'a> {
    source: &'a Source,
    rows: usize,
    value: Option<Value>,
}

impl<'a> ValueBuilder<'a> {
    pub(super) fn new(source: &'a Source) -> ValueBuilder<'a> {
        ValueBuilder { source, rows: 0, value: (source.shape == Shape::Rows).then(|| Value::String(b"[]".to_vec())) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows == 0
    }

    pub(super) fn add(&mut self, row: &[(&str, SqlValue)]) -> Result<(), LoadError> {
        self.check_size(row.iter().filter_map(|(_, cell)| cell.bytes()).map(<[u8]>::len).sum())?;
        self.rows += 1;
        let unfit = |why| Err(LoadError::new(FailureKind::Type, why));
        self.value = match (self.source.shape, row, self.value.take()) {
            (Shape::Rows, _, Some(Value::String(mut array))) => {
                array.pop();
                array.extend(format!("{}{}]", if self.rows > 1 { "," } else { "" }, json_object(row)).bytes());
                Some(Value::String(array))
            }
            _ if self.rows > 1 => return unfit("it has several rows; use LIMIT 1, or as = 'rows'"),
            (Shape::String | Shape::ByColumns, [(_, cell)], _) => cell.bytes().map(|it| Value::String(it.to_vec())),
            (Shape::String, ..) => return unfit("as = 'string' needs exactly one column"),
            (Shape::Hash, ..) => {
                let fields = row.iter().filter_map(|(name, cell)| Some(((*name).to_owned(), cell.bytes()?.to_vec())));
                Some(fields.collect::<Vec<_>>()).filter(|fields| !fields.is_empty()).map(Value::Hash)
            }
            _ => Some(Value::String(json_object(row).into_bytes())),
        };
        if let Some(Value::String(bytes)) = &self.value { self.check_size(bytes.len()) } else { Ok(()) }
    }

    fn check_size(&self, size: usize) -> Result<(), LoadError> {
        let size_max = self.source.size_max;
        if size > size_max {
            Err(LoadError::new(FailureKind::TooLarge, format_args!("{size_max} bytes")))
        } else {
            Ok(())
        }
    }

    pub(super) fn finish(self) -> Loaded {
        Loaded { value: self.value, ..Loaded::default() }
    }
}

/// Joins the members itself, because a `serde_json::Map` would drop columns with the same name, round decimals and
/// reformat documents.
fn json_object(row: &[(&str, SqlValue)]) -> String {
    let members: Vec<String> = row.iter().map(|(name, cell)| format!("{}:{}", quoted(name), cell.json())).collect();
    format!("{{{}}}", members.join(","))
}

/// A JSON string, with its quotes.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_keeps_decimals_documents_and_duplicate_names() {
        let row = [
            ("n", SqlValue::Json("12345678901234567890.10".to_owned())),
            ("n", SqlValue::Json("{\"b\": 1,  \"a\": 2}".to_owned())),
            ("none", SqlValue::Null),
        ];
        assert_eq!(json_object(&row), r#"{"n":12345678901234567890.10,"n":{"b": 1,  "a": 2},"none":null}"#);
    }

    #[test]
    fn quotes_and_controls_are_escaped() {
        assert_eq!(quoted("a\"b\\c\n\u{1}\u{e9}"), "\"a\\\"b\\\\c\\n\\u0001\u{e9}\"");
    }
}
