//! Queries to MySQL and MariaDB, and their values.
//!
//! MariaDB sends a `JSON` column as text with a binary collation. Only the definition of its table tells the two apart, so
//! rows with such a column are held back until that has been read.

mod address;
mod connection;
mod login;
mod wire;

use super::failures::{SqlError, query_error};
use super::rows::{HELD_ROWS_MAX, Row, RowSink, SqlValue, unreadable};
use super::statement::{QueryOutcome, ResultColumn, Statement};
use crate::error::{FailureKind, LoadError};
pub(super) use address::MySqlAddress;
pub(super) use connection::MySqlConnection;
use mysql_common::constants::{ColumnFlags, ColumnType};
use mysql_common::packets::Column;
use mysql_common::{Row as MySqlRow, Value};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;
pub(super) use wire::{serialized, without_panic};

/// How long a connection remembers which columns are JSON.
const DEFINITION_AGE_MAX: Duration = Duration::from_secs(1);
/// The number of the character set `binary`.
const BINARY_CHARSET: u16 = 63;

/// The names of a database, a table and a column.
type ColumnPath = [String; 3];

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
    pub(super) async fn open(address: &MySqlAddress, timeout: Duration) -> Result<MySqlSession, SqlError> {
        let mut connection = MySqlConnection::open(address).await?;
        let is_mariadb = set_up_mysql(&mut connection, timeout).await?;
        let zone_suffix = match address.time_zone.as_str() {
            "+00:00" | "UTC" => "Z",
            offset if offset.starts_with(['+', '-']) => offset,
            // The offset of a named zone depends on the date.
            _ => "",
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
            self.connection.execute(&statement.text, &statement.values()).await.map_err(query_error)?;
            while let Some(row) = self.connection.next_row().await.map_err(query_error)? {
                if held.is_empty() && self.decoder.unknown_column(row.columns_ref()).is_none() {
                    if columns.is_empty() {
                        columns = self.decoder.result_columns(row.columns_ref());
                    }
                    sink(self.decoder.cells(&row)?)?;
                } else if held.len() <= HELD_ROWS_MAX {
                    held.push(row);
                }
            }
            let Some(first) = held.first() else { return Ok(QueryOutcome::Ran(columns)) };
            self.read_definitions(first.columns_ref()).await?;
            if held.len() <= HELD_ROWS_MAX {
                for row in &held {
                    sink(self.decoder.cells(row)?)?;
                }
                return Ok(QueryOutcome::Ran(self.decoder.result_columns(first.columns_ref())));
            }
        }
    }

    pub(super) async fn describe(&mut self, statement: &Statement<'_>) -> Result<Vec<ResultColumn>, LoadError> {
        let (prepared, columns) = self.connection.prepare(&statement.text).await.map_err(query_error)?;
        self.connection.deallocate(&prepared).await.map_err(query_error)?;
        self.read_definitions(&columns).await?;
        Ok(self.decoder.result_columns(&columns))
    }

    async fn read_definitions(&mut self, columns: &[Column]) -> Result<(), LoadError> {
        while let Some(path) = self.decoder.unknown_column(columns) {
            let is_json = self.is_defined_as_json(&path).await?;
            self.decoder.is_json.insert(path, is_json);
        }
        Ok(())
    }

    async fn is_defined_as_json(&mut self, [database, table, column]: &ColumnPath) -> Result<bool, LoadError> {
        let quoted = |name: &str, quote: &str| format!("{quote}{}{quote}", name.replace(quote, &quote.repeat(2)));
        let show = format!("SHOW CREATE TABLE {}.{}", quoted(database, "`"), quoted(table, "`"));
        let rows = match self.connection.rows(&show).await.map_err(query_error) {
            // It is a subquery, or the user may read only some of the columns.
            Err(error) if error.kind == FailureKind::Query => return Ok(false),
            rows => rows?,
        };
        let definition = rows.first().map(|row| String::from_utf8_lossy(bytes_of(row, 1))).unwrap_or_default();
        Ok(["`", "\""]
            .iter()
            .any(|quote| definition.contains(&format!("CHECK (json_valid({}))", quoted(column, quote)))))
    }
}

/// Makes each statement in MySQL or MariaDB a read-only transaction of its own, which sees all committed rows and ends
/// after `timeout`. Returns whether the server is MariaDB.
pub(super) async fn set_up_mysql(connection: &mut MySqlConnection, timeout: Duration) -> Result<bool, SqlError> {
    // `init_connect` may have begun a transaction. A proxy may know only the short form.
    if connection.rows("COMMIT AND NO CHAIN NO RELEASE").await.is_err_and(|error| error.refusal().is_some()) {
        connection.rows("COMMIT").await?;
    }
    connection.rows("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY").await?;
    let common = format!(
        "SET autocommit = 1, sql_select_limit = 18446744073709551615, sql_quote_show_create = 1, wait_timeout = 600, \
         lock_wait_timeout = {}",
        timeout.as_secs() + 1
    );
    let of_mariadb = format!("{common}, max_statement_time = {}", timeout.as_secs_f64());
    let is_mariadb = connection.rows(&of_mariadb).await.is_ok();
    if !is_mariadb {
        connection.rows(&format!("{common}, max_execution_time = {}", timeout.as_millis())).await?;
    }
    Ok(is_mariadb)
}

/// A value of [`MySqlConnection::rows`]. NULL is empty.
pub(super) fn bytes_of(row: &MySqlRow, at: usize) -> &[u8] {
    if let Some(Value::Bytes(bytes)) = row.as_ref(at) { bytes } else { &[] }
}

impl Decoder {
    /// The source of a column that may be one of MariaDB's JSON columns.
    fn json_candidate(&self, column: &Column) -> Option<ColumnPath> {
        use ColumnType::*;
        let is_blob = matches!(
            column.column_type(),
            MYSQL_TYPE_TINY_BLOB | MYSQL_TYPE_BLOB | MYSQL_TYPE_MEDIUM_BLOB | MYSQL_TYPE_LONG_BLOB
        );
        let is_binary_text = column.flags().contains(ColumnFlags::BINARY_FLAG) && format_of(column) == "text";
        let path = || [column.schema_str(), column.org_table_str(), column.org_name_str()].map(String::from);
        (self.is_mariadb && is_blob && is_binary_text && !column.org_table_ref().is_empty()).then(path)
    }

    fn unknown_column(&self, columns: &[Column]) -> Option<ColumnPath> {
        columns.iter().filter_map(|it| self.json_candidate(it)).find(|path| !self.is_json.contains_key(path))
    }

    fn is_json_text(&self, column: &Column) -> bool {
        self.json_candidate(column).is_some_and(|path| self.is_json.get(&path) == Some(&true))
    }

    fn result_columns(&self, columns: &[Column]) -> Vec<ResultColumn> {
        let describe = |column: &Column| {
            let format = if self.is_json_text(column) { "json" } else { format_of(column) };
            ResultColumn { name: column.name_str().into_owned(), format: format.to_owned() }
        };
        columns.iter().map(describe).collect()
    }

    fn cells<'r>(&self, row: &'r MySqlRow) -> Result<Row<'r>, LoadError> {
        let mut cells = Vec::new();
        for (at, column) in row.columns_ref().iter().enumerate() {
            let value = row.as_ref(at).and_then(|value| self.value(value, column));
            let cell = str::from_utf8(column.name_ref()).ok().zip(value);
            cells.push(cell.ok_or_else(|| unreadable(&column.name_str()))?);
        }
        Ok(cells)
    }

    fn value(&self, value: &Value, column: &Column) -> Option<SqlValue> {
        Some(match *value {
            Value::NULL => SqlValue::Null,
            Value::Int(number) => SqlValue::literal(number),
            Value::UInt(number) => SqlValue::literal(number),
            Value::Float(number) => SqlValue::float(number),
            Value::Double(number) => SqlValue::float(number),
            Value::Date(year, month, day, hours, minutes, seconds, micros) => {
                let date = format!("{year:04}-{month:02}-{day:02}");
                let time = clock(hours.into(), minutes, seconds, micros);
                SqlValue::Text(match format_of(column) {
                    "date" => date,
                    "timestamp" => format!("{date}T{time}{}", self.zone_suffix),
                    _ => format!("{date}T{time}"),
                })
            }
            Value::Time(is_negative, days, hours, minutes, seconds, micros) => {
                let time = clock(u64::from(days) * 24 + u64::from(hours), minutes, seconds, micros);
                SqlValue::Text(if is_negative { format!("-{time}") } else { time })
            }
            Value::Bytes(ref bytes) => match (format_of(column), str::from_utf8(bytes).ok()) {
                ("bit", _) => SqlValue::literal(bytes.iter().fold(0_u64, |bits, byte| (bits << 8) | u64::from(*byte))),
                ("decimal", text) => SqlValue::literal(without_zero_fill(text?)),
                ("json", text) => SqlValue::literal(text?),
                ("text", text) if self.is_json_text(column) => SqlValue::json_if_valid(text?.to_owned()),
                ("text", Some(text)) => SqlValue::Text(text.to_owned()),
                ("text", None) if !column.flags().contains(ColumnFlags::BINARY_FLAG) => return None,
                _ => SqlValue::Binary(bytes.clone()),
            },
        })
    }
}

/// The [`ResultColumn::format`] of a column, as far as the result tells.
fn format_of(column: &Column) -> &'static str {
    use ColumnType::*;
    match column.column_type() {
        MYSQL_TYPE_TINY | MYSQL_TYPE_SHORT | MYSQL_TYPE_INT24 | MYSQL_TYPE_LONG | MYSQL_TYPE_LONGLONG => "integer",
        MYSQL_TYPE_DECIMAL | MYSQL_TYPE_NEWDECIMAL => "decimal",
        MYSQL_TYPE_FLOAT => "float",
        MYSQL_TYPE_DOUBLE => "double",
        MYSQL_TYPE_BIT => "bit",
        MYSQL_TYPE_YEAR => "year",
        MYSQL_TYPE_DATE => "date",
        MYSQL_TYPE_TIME => "time",
        MYSQL_TYPE_DATETIME => "datetime",
        MYSQL_TYPE_TIMESTAMP => "timestamp",
        MYSQL_TYPE_JSON => "json",
        MYSQL_TYPE_GEOMETRY => "geometry",
        MYSQL_TYPE_VECTOR => "vector",
        MYSQL_TYPE_NULL => "null",
        _ if column.character_set() == BINARY_CHARSET => "bytes",
        _ => "text",
    }
}

/// `ZEROFILL` adds leading zeros, which JSON forbids.
fn without_zero_fill(mut decimal: &str) -> &str {
    while let [b'0', b'0'..=b'9', ..] = decimal.as_bytes() {
        decimal = &decimal[1..];
    }
    decimal
}

/// A `TIME` has up to 838 hours.
fn clock(hours: u64, minutes: u8, seconds: u8, micros: u32) -> String {
    let fraction = match micros {
        0 => String::new(),
        _ if micros.is_multiple_of(1000) => format!(".{:03}", micros / 1000),
        _ => format!(".{micros:06}"),
    };
    format!("{hours:02}:{minutes:02}:{seconds:02}{fraction}")
}
