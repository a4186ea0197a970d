//! Reads PostgreSQL's values from the text that the server prints for them.

use super::connection::{PgColumn, PgRow};
use crate::error::LoadError;
use crate::sql::rows::{Row, SqlValue, unreadable};
use crate::sql::statement::ResultColumn;
use std::collections::HashMap;

/// How the values of a type are read.
#[derive(Clone, Copy, Debug)]
enum Format {
    Boolean,
    Integer,
    Real,
    Double,
    Numeric,
    Json,
    Bytes,
    Date,
    Time,
    Timestamp,
    TimestampTz,
    Text,
    /// With the OID of the base type.
    Domain(u32),
    Array {
        element: u32,
        delimiter: char,
    },
}

/// What a connection has read in the catalog about types, by their OIDs.
#[derive(Default)]
pub(super) struct TypeCatalog(HashMap<u32, Format>);

impl TypeCatalog {
    fn format(&self, oid: u32) -> Option<Format> {
        Some(match oid {
            16 => Format::Boolean,
            17 => Format::Bytes,
            20 | 21 | 23 => Format::Integer,
            // name, text, char, varchar and uuid
            19 | 25 | 1042 | 1043 | 2950 => Format::Text,
            114 | 3802 => Format::Json,
            700 => Format::Real,
            701 => Format::Double,
            1082 => Format::Date,
            1083 => Format::Time,
            1114 => Format::Timestamp,
            1184 => Format::TimestampTz,
            1700 => Format::Numeric,
            _ => return self.0.get(&oid).copied(),
        })
    }

    pub(super) fn knows(&self, row: &PgRow) -> bool {
        row.columns.iter().all(|column| self.format(column.oid).is_some())
    }

    /// A query for the types of a row, and for those that they are made of.
    pub(super) fn lookup(row: &PgRow) -> String {
        let oids: Vec<String> = row.columns.iter().map(|column| column.oid.to_string()).collect();
        format!(
            "WITH RECURSIVE wanted(oid) AS (SELECT unnest('{{{}}}'::oid[]) UNION \
             SELECT CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END \
             FROM pg_catalog.pg_type t JOIN wanted ON t.oid = wanted.oid) \
             SELECT t.oid, typbasetype, CASE WHEN typoutput::text = 'array_out' THEN typelem END, typdelim \
             FROM pg_catalog.pg_type t JOIN wanted ON t.oid = wanted.oid",
            oids.join(",")
        )
    }

    /// Takes the result of [`TypeCatalog::lookup`] for `row`.
    pub(super) fn learn(&mut self, row: &PgRow, types: &[PgRow]) {
        // A type may have been dropped in the meantime.
        self.0.extend(row.columns.iter().map(|column| (column.oid, Format::Text)));
        for row in types {
            let oid = |at| text_of(row, at)?.parse::<u32>().ok().filter(|oid| *oid != 0);
            let format = match (oid(1), oid(2), text_of(row, 3).and_then(|text| text.chars().next())) {
                (Some(base), ..) => Format::Domain(base),
                (None, Some(element), Some(delimiter)) => Format::Array { element, delimiter },
                _ => Format::Text,
            };
            self.0.extend(oid(0).map(|oid| (oid, format)));
        }
    }

    pub(super) fn result_columns(&self, row: &PgRow) -> Vec<ResultColumn> {
        let describe = |column: &PgColumn| ResultColumn { name: column.name.clone(), format: self.name(column.oid) };
        row.columns.iter().map(describe).collect()
    }

    fn name(&self, oid: u32) -> String {
        match self.format(oid).unwrap_or(Format::Text) {
            Format::Domain(base) => self.name(base),
            Format::Array { element, .. } => self.name(element) + "[]",
            format => format!("{format:?}").to_lowercase(),
        }
    }

    pub(super) fn cells<'r>(&self, row: &'r PgRow) -> Result<Row<'r>, LoadError> {
        let mut cells = Vec::new();
        for (at, column) in row.columns.iter().enumerate() {
            let value = match row.value(at) {
                Some(bytes) => str::from_utf8(bytes).ok().and_then(|text| self.value(column.oid, text)),
                None => Some(SqlValue::Null),
            };
            cells.push((column.name.as_str(), value.ok_or_else(|| unreadable(&column.name))?));
        }
        Ok(cells)
    }

    fn value(&self, oid: u32, text: &str) -> Option<SqlValue> {
        Some(match self.format(oid).unwrap_or(Format::Text) {
            Format::Boolean => SqlValue::literal(text == "t"),
            Format::Integer | Format::Json => SqlValue::literal(text),
            Format::Real => SqlValue::float(text.parse::<f32>().ok()?),
            Format::Double => SqlValue::float(text.parse::<f64>().ok()?),
            // The others are `NaN` and the infinities.
            Format::Numeric if text.ends_with(|it: char| it.is_ascii_digit()) => SqlValue::literal(text),
            Format::Numeric | Format::Text => SqlValue::Text(text.to_owned()),
            Format::Bytes => SqlValue::Binary(bytes(text)?),
            Format::Time => SqlValue::Text(clock(text)),
            Format::Date | Format::Timestamp | Format::TimestampTz => {
                SqlValue::Text(iso_8601(text).unwrap_or_else(|| text.to_owned()))
            }
            Format::Domain(base) => self.value(base, text)?,
            Format::Array { element, delimiter } => SqlValue::Json(self.array(text, element, delimiter)?),
        })
    }

    /// Turns a text such as `{{1,NULL},{"a b",c}}` into JSON.
    fn array(&self, text: &str, element: u32, delimiter: char) -> Option<String> {
        // Bounds come first if an index does not start at 1.
        let mut rest = text.get(text.find('{')?..)?.chars().peekable();
        let mut json = String::new();
        while let Some(first) = rest.next() {
            let mut word = String::new();
            match first {
                '{' => json.push('['),
                '}' => json.push(']'),
                _ if first == delimiter => json.push(','),
                '"' => {
                    while let Some(next) = rest.next().filter(|it| *it != '"') {
                        word.push(if next == '\\' { rest.next()? } else { next });
                    }
                    json.push_str(&self.value(element, &word)?.json());
                }
                _ => {
                    word.push(first);
                    word.extend(std::iter::from_fn(|| rest.next_if(|it| *it != delimiter && *it != '}')));
                    let value = if word == "NULL" { SqlValue::Null } else { self.value(element, &word)? };
                    json.push_str(&value.json());
                }
            }
        }
        Some(json)
    }
}

fn text_of(row: &PgRow, at: usize) -> Option<&str> {
    str::from_utf8(row.value(at)?).ok()
}

/// Reads both formats that `bytea_output` may name.
fn bytes(text: &str) -> Option<Vec<u8>> {
    if let Some(hex) = text.strip_prefix("\\x") {
        return (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok()).collect();
    }
    let mut bytes = Vec::new();
    let mut rest = text;
    while let Some((plain, escape)) = rest.split_once('\\') {
        bytes.extend_from_slice(plain.as_bytes());
        let is_backslash = escape.starts_with('\\');
        let (digits, behind) = escape.split_at_checked(if is_backslash { 1 } else { 3 })?;
        bytes.push(if is_backslash { b'\\' } else { u8::from_str_radix(digits, 8).ok()? });
        rest = behind;
    }
    bytes.extend_from_slice(rest.as_bytes());
    Some(bytes)
}

/// Converts a date or timestamp. `None` for the infinities.
fn iso_8601(text: &str) -> Option<String> {
    let before_christ = text.strip_suffix(" BC");
    let (year, rest) = before_christ.unwrap_or(text).split_once('-')?;
    let year: i32 = year.parse().ok()?;
    let year = if before_christ.is_some() { 1 - year } else { year };
    let year = if (0..=9999).contains(&year) { format!("{year:04}") } else { format!("{year:+05}") };
    let Some((day, time)) = rest.split_once(' ') else { return Some(format!("{year}-{rest}")) };
    let (time, offset) = time.split_at(time.find(['+', '-']).unwrap_or(time.len()));
    Some(format!("{year}-{day}T{}{}", clock(time), if offset == "+00" { "Z" } else { offset }))
}

/// Gives the fraction of a second three or six digits.
fn clock(time: &str) -> String {
    match time.split_once('.') {
        Some((seconds, fraction)) if fraction.len() <= 3 => format!("{seconds}.{fraction:0<3}"),
        Some((seconds, fraction)) => format!("{seconds}.{fraction:0<6}"),
        None => time.to_owned(),
    }
}
