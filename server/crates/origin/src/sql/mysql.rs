//! Queries to MySQL and MariaDB, and their values.
//!
//! MariaDB sends a `JSON` column as text with a binary collation. Only the definition of its table tells the two apart, so
//! rows with such a column are held back until that has been read.

use super::failures::query_error;
use super::rows::{HELD_ROWS_MAX, Row, RowSink, SqlValue, unreadable};
use super::session_settings::set_up_mysql;
use super::statement::{QueryOutcome, ResultColumn, Statement};
use super::tls::with_valid_authorities;
use crate::error::{FailureKind, LoadError};
use futures_util::TryStreamExt;
use sqlx::mysql::{MySqlColumn, MySqlConnectOptions, MySqlConnection, MySqlRow};
use sqlx::types::BigDecimal;
use sqlx::{AssertSqlSafe, Column, ConnectOptions, Connection, Decode, Executor, MySql, SqlSafeStr, Type, TypeInfo};
use sqlx::{Row as _, Statement as _};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a connection remembers which columns are JSON.
const DEFINITION_AGE_MAX: Duration = Duration::from_secs(1);

/// The names of a table, with its database, and of a column.
type ColumnPath = (Arc<str>, Arc<str>);

pub(super) struct MySqlAddress {
    pub(super) options: MySqlConnectOptions,
    /// The time zone that the URL names. Otherwise sessions are in UTC.
    pub(super) time_zone: Option<String>,
}

pub(super) struct MySqlSession {
    connection: MySqlConnection,
    decoder: Decoder,
    /// When [`Decoder::is_json`] was last emptied.
    forgotten: Instant,
}

struct Decoder {
    is_mariadb: bool,
    /// What follows the time of a `TIMESTAMP`.
    zone_suffix: String,
    is_json: HashMap<ColumnPath, bool>,
}

impl MySqlSession {
    pub(super) async fn open(address: &MySqlAddress, timeout: Duration) -> sqlx::Result<MySqlSession> {
        let mut connection = with_valid_authorities(&address.options).connect().await?;
        let is_mariadb = set_up_mysql(&mut connection, timeout).await?;
        let zone_suffix = match address.time_zone.as_deref() {
            None | Some("+00:00" | "UTC") => "Z",
            Some(offset) if offset.starts_with(['+', '-']) => offset,
            // The offset of a named zone depends on the date.
            Some(_) => "",
        };
        let decoder = Decoder { is_mariadb, zone_suffix: zone_suffix.to_owned(), is_json: HashMap::new() };
        Ok(MySqlSession { connection, decoder, forgotten: Instant::now() })
    }

    pub(super) async fn query(
        &mut self,
        statement: &Statement<'_>,
        sink: RowSink<'_>,
    ) -> Result<QueryOutcome, LoadError> {
        if self.forgotten.elapsed() > DEFINITION_AGE_MAX {
            self.decoder.is_json.clear();
            self.forgotten = Instant::now();
        }
        loop {
            let mut columns = Vec::new();
            let mut held: Vec<MySqlRow> = Vec::new();
            let mut rows = statement.bound_to::<MySql>(statement.text.clone()).fetch(&mut self.connection);
            while let Some(row) = rows.try_next().await.map_err(query_error)? {
                if held.is_empty() && self.decoder.unknown_column(row.columns()).is_none() {
                    if columns.is_empty() {
                        columns = self.decoder.result_columns(row.columns());
                    }
                    sink(self.decoder.cells(&row)?)?;
                } else if held.len() <= HELD_ROWS_MAX {
                    held.push(row);
                }
            }
            drop(rows);
            let Some(first) = held.first() else { return Ok(QueryOutcome::Ran(columns)) };
            self.read_definitions(first.columns()).await?;
            if held.len() <= HELD_ROWS_MAX {
                for row in &held {
                    sink(self.decoder.cells(row)?)?;
                }
                return Ok(QueryOutcome::Ran(self.decoder.result_columns(first.columns())));
            }
        }
    }

    pub(super) async fn describe(&mut self, statement: &Statement<'_>) -> Result<Vec<ResultColumn>, LoadError> {
        // For a statement that it has prepared before, the driver would return the columns of that time.
        self.connection.clear_cached_statements().await.map_err(query_error)?;
        let text = AssertSqlSafe(statement.text.clone()).into_sql_str();
        let prepared = self.connection.prepare(text).await.map_err(query_error)?;
        self.read_definitions(prepared.columns()).await?;
        Ok(self.decoder.result_columns(prepared.columns()))
    }

    async fn read_definitions(&mut self, columns: &[MySqlColumn]) -> Result<(), LoadError> {
        while let Some(path) = self.decoder.unknown_column(columns) {
            let is_json = self.is_defined_as_json(&path).await?;
            self.decoder.is_json.insert(path, is_json);
        }
        Ok(())
    }

    async fn is_defined_as_json(&mut self, (table, column): &ColumnPath) -> Result<bool, LoadError> {
        let quoted = |name: &str, quote: &str| format!("{quote}{}{quote}", name.replace(quote, &quote.repeat(2)));
        let table: Vec<String> = table.splitn(2, '.').map(|name| quoted(name, "`")).collect();
        let show = AssertSqlSafe(format!("SHOW CREATE TABLE {}", table.join(".")));
        let rows = match self.connection.fetch_all(show).await.map_err(query_error) {
            // It is a subquery, or the user may read only some of the columns.
            Err(error) if error.kind == FailureKind::Query => return Ok(false),
            rows => rows?,
        };
        let definition = rows.first().and_then(|row| get::<&str>(row, 1)).unwrap_or_default();
        Ok(["`", "\""]
            .iter()
            .any(|quote| definition.contains(&format!("CHECK (json_valid({}))", quoted(column, quote)))))
    }
}

impl Decoder {
    /// The source of a column that may be one of MariaDB's JSON columns.
    fn json_candidate(&self, column: &MySqlColumn) -> Option<ColumnPath> {
        let kind = column.type_info();
        if !self.is_mariadb || !kind.name().ends_with("BLOB") || !<str as Type<MySql>>::compatible(kind) {
            return None;
        }
        column.origin().table_column().map(|source| (source.table.clone(), source.name.clone()))
    }

    fn unknown_column(&self, columns: &[MySqlColumn]) -> Option<ColumnPath> {
        columns.iter().filter_map(|it| self.json_candidate(it)).find(|path| !self.is_json.contains_key(path))
    }

    fn is_json_text(&self, column: &MySqlColumn) -> bool {
        self.json_candidate(column).is_some_and(|path| self.is_json.get(&path) == Some(&true))
    }

    fn result_columns(&self, columns: &[MySqlColumn]) -> Vec<ResultColumn> {
        let describe = |column: &MySqlColumn| {
            let format = match column.type_info().name() {
                name if name.contains("INT") || name == "BOOLEAN" => "integer",
                _ if self.is_json_text(column) => "json",
                _ if <str as Type<MySql>>::compatible(column.type_info()) => "text",
                name if name.ends_with("BLOB") || name.ends_with("BINARY") => "bytes",
                name => name,
            };
            ResultColumn { name: column.name().to_owned(), format: format.to_lowercase() }
        };
        columns.iter().map(describe).collect()
    }

    fn cells<'r>(&self, row: &'r MySqlRow) -> Result<Row<'r>, LoadError> {
        let mut cells = Vec::new();
        for column in row.columns() {
            cells.push((column.name(), self.value(row, column).ok_or_else(|| unreadable(column.name()))?));
        }
        Ok(cells)
    }

    fn value(&self, row: &MySqlRow, column: &MySqlColumn) -> Option<SqlValue> {
        let at = column.ordinal();
        // The driver's own test for NULL also holds for the date `0000-00-00`.
        let Some(bytes) = get::<&[u8]>(row, at) else { return Some(SqlValue::Null) };
        let unsigned = || get::<u64>(row, at).map(SqlValue::literal);
        let signed = || get::<i64>(row, at).map(SqlValue::literal);
        Some(match column.type_info().name() {
            name if name.ends_with("UNSIGNED") || name == "YEAR" || name == "BIT" => unsigned()?,
            name if name.ends_with("INT") => signed()?,
            // This is TINYINT(1), with or without a sign.
            "BOOLEAN" if <u64 as Type<MySql>>::compatible(column.type_info()) => unsigned()?,
            "BOOLEAN" => signed()?,
            "FLOAT" => SqlValue::float(get::<f32>(row, at)?),
            "DOUBLE" => SqlValue::float(get::<f64>(row, at)?),
            "DECIMAL" => SqlValue::Json(get::<BigDecimal>(row, at)?.to_plain_string()),
            "JSON" => SqlValue::Json(get(row, at)?),
            "DATE" => SqlValue::Text(date(bytes)),
            "TIME" => SqlValue::Text(duration(bytes)),
            "DATETIME" => SqlValue::Text(date_time(bytes)),
            "TIMESTAMP" => SqlValue::Text(date_time(bytes) + &self.zone_suffix),
            "GEOMETRY" | "VECTOR" => SqlValue::Binary(bytes.to_vec()),
            _ if self.is_json_text(column) => SqlValue::json_if_valid(get(row, at)?),
            // The names do not tell bytes from texts with a binary collation. The driver's check of the type does.
            name if name.ends_with("BLOB") || name.ends_with("BINARY") => {
                row.try_get::<String, _>(at).map_or_else(|_| SqlValue::Binary(bytes.to_vec()), SqlValue::Text)
            }
            _ => SqlValue::Text(get(row, at)?),
        })
    }
}

fn get<'r, T: Decode<'r, MySql>>(row: &'r MySqlRow, at: usize) -> Option<T> {
    row.try_get_unchecked(at).ok()
}

/// A little-endian field of a date or time. These begin with their length, and leave out trailing fields that are zero.
fn field(bytes: &[u8], at: usize, len: usize) -> u64 {
    bytes.get(at..at + len).unwrap_or_default().iter().rev().fold(0, |number, byte| (number << 8) | u64::from(*byte))
}

fn date(bytes: &[u8]) -> String {
    format!("{:04}-{:02}-{:02}", field(bytes, 1, 2), field(bytes, 3, 1), field(bytes, 4, 1))
}

fn date_time(bytes: &[u8]) -> String {
    format!("{}T{}", date(bytes), clock(0, bytes.get(5..).unwrap_or_default()))
}

/// A `TIME`, which has a sign and up to 838 hours.
fn duration(bytes: &[u8]) -> String {
    let sign = if field(bytes, 1, 1) == 0 { "" } else { "-" };
    format!("{sign}{}", clock(field(bytes, 2, 4), bytes.get(6..).unwrap_or_default()))
}

/// `bytes` has hours, minutes, seconds and microseconds.
fn clock(days: u64, bytes: &[u8]) -> String {
    let fraction = match field(bytes, 3, 4) {
        0 => String::new(),
        micros if micros.is_multiple_of(1000) => format!(".{:03}", micros / 1000),
        micros => format!(".{micros:06}"),
    };
    format!("{:02}:{:02}:{:02}{fraction}", days * 24 + field(bytes, 0, 1), field(bytes, 1, 1), field(bytes, 2, 1))
}
