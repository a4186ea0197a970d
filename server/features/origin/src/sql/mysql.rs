//! Queries to MySQL and MariaDB, and their values.
//!
//! MariaDB sends a `JSON` column as text with a binary collation. Only the definition of its table tells the two apart, so
//! rows with such a column are held back until that has been read.

mod address;
mod connection;
mod login;
mod wire;

use super::failures::{Refusal, SqlError, query_error};
use super::rows::{HeldRows, Row, RowSink, SqlValue, unreadable};
use super::statement::{QueryOutcome, ResultColumn, Statement};
use crate::error::{FailureKind, LoadError};
pub(super) use address::MySqlAddress;
pub(super) use connection::MySqlConnection;
use mysql_common::constants::{ColumnFlags, ColumnType};
use mysql_common::packets::Column;
use mysql_common::{Row as MySqlRow, Value};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
pub(super) use wire::{serialized, without_panic};

/// How long a connection remembers which columns are JSON.
const DEFINITION_AGE_MAX: Duration = Duration::from_secs(1);
/// The number of the character set `binary`.
const BINARY_CHARSET: u16 = 63;
/// The errors for a text that the character set of a column cannot hold.
const CHARSET_ERRORS: [u16; 5] = [1267, 1270, 1271, 1366, 3988];
/// MySQL's error for a text that is compared with a date or a time, and is none.
const WRONG_VALUE: u16 = 1525;
/// The error of `KILL` for a connection that has ended.
const UNKNOWN_THREAD: u16 = 1094;
/// Tells a server from the others that an address may lead to.
const SERVER_NAME: &str = "SELECT CONCAT_WS(' ', @@hostname, @@port, @@server_id)";

/// The names of a database, a table and a column.
type ColumnPath = [String; 3];

pub(super) struct MySqlSession {
    address: Arc<MySqlAddress>,
    connection: MySqlConnection,
    server_name: Option<Vec<u8>>,
    timeout: Duration,
    /// Whether the last statement may have changed the session: a `CALL`, or one that assigns a variable.
    needs_reset: bool,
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
    pub(super) async fn open(address: &Arc<MySqlAddress>, timeout: Duration) -> Result<MySqlSession, SqlError> {
        let mut connection = MySqlConnection::open(address).await?;
        let is_mariadb = set_up_mysql(&mut connection, timeout).await?;
        let zone_suffix = match address.time_zone.as_str() {
            "+00:00" => "Z",
            offset if offset.starts_with(['+', '-']) => offset,
            // The offset of a named zone depends on the date.
            _ => "",
        };
        let decoder = Decoder { is_mariadb, zone_suffix: zone_suffix.to_owned(), is_json: HashMap::new() };
        Ok(MySqlSession {
            address: address.clone(),
            server_name: server_name(&mut connection).await?,
            connection,
            timeout,
            needs_reset: false,
            decoder,
            forgotten: Instant::now(),
        })
    }

    /// Ends the running statement.
    pub(super) async fn cancel(&mut self) -> Result<(), SqlError> {
        self.ask_about(&format!("KILL QUERY {}", self.connection.id)).await.map(drop)
    }

    /// Whether the server still works on the statement.
    pub(super) async fn is_running(&mut self) -> Result<bool, SqlError> {
        let query = format!("SELECT command FROM information_schema.processlist WHERE id = {}", self.connection.id);
        if let Some(row) = self.ask_about(&query).await?.first() {
            return Ok(bytes_of(row, 0) != b"Sleep");
        }
        // While a procedure has the rights of its definer, the list hides the connection.
        match self.cancel().await {
            Err(SqlError::Refused(refusal)) => Ok(refusal.number != Some(UNKNOWN_THREAD)),
            result => result.map(|()| true),
        }
    }

    /// Runs a statement with this connection's id in another one. On another server, the id would name someone else's.
    async fn ask_about(&mut self, text: &str) -> Result<Vec<MySqlRow>, SqlError> {
        let mut other = self.connection.open_another(&self.address).await?;
        if server_name(&mut other).await? != self.server_name {
            return Err(SqlError::Connection("the address leads to another server".to_owned()));
        }
        other.rows(text).await
    }

    pub(super) async fn drain(&mut self) {
        self.connection.drain().await;
    }

    /// Whether it can serve another load after a failure.
    pub(super) fn is_idle(&self) -> bool {
        self.connection.is_idle() && !self.needs_reset
    }

    pub(super) async fn query(
        &mut self,
        statement: &Statement<'_>,
        sink: RowSink<'_>,
    ) -> Result<QueryOutcome, LoadError> {
        self.needs_reset = statement.is_utility() || statement.text.contains(":=");
        let outcome = self.run(statement, sink).await?;
        if self.needs_reset {
            self.restore_session().await.map_err(query_error)?;
        }
        Ok(outcome)
    }

    /// Undoes what a statement may have done to the transaction, the settings and the variables.
    async fn restore_session(&mut self) -> Result<(), SqlError> {
        self.connection.reset(&self.address).await?;
        set_up_mysql(&mut self.connection, self.timeout).await.map(drop)
    }

    async fn run(&mut self, statement: &Statement<'_>, sink: RowSink<'_>) -> Result<QueryOutcome, LoadError> {
        if self.forgotten.elapsed() > DEFINITION_AGE_MAX {
            self.decoder.is_json.clear();
            self.forgotten = Instant::now();
        }
        loop {
            let mut columns = Vec::new();
            let mut held = HeldRows::default();
            self.connection.execute(&statement.text, &statement.values()).await.map_err(query_error)?;
            self.connection.limit_rows(statement.row_bytes_max);
            loop {
                let row = match self.connection.next_row().await {
                    Ok(Some(row)) => row,
                    Ok(None) => break,
                    Err(error) if columns.is_empty() && is_unfit_value(&error, statement) => {
                        if self.needs_reset {
                            self.connection.rows("ROLLBACK AND NO CHAIN NO RELEASE").await.map_err(query_error)?;
                        }
                        return Ok(QueryOutcome::UnfitValue);
                    }
                    Err(error) => return Err(query_error(error)),
                };
                if held.rows.is_empty() && self.decoder.unknown_column(row.columns_ref()).is_none() {
                    if columns.is_empty() {
                        columns = self.decoder.result_columns(row.columns_ref());
                    }
                    sink(self.decoder.cells(&row)?)?;
                } else {
                    held.add((0..row.len()).map(|at| bytes_of(&row, at).len()).sum(), row);
                }
            }
            let Some(first) = held.rows.first() else { return Ok(QueryOutcome::Ran(columns)) };
            self.read_definitions(first.columns_ref()).await?;
            if !held.is_cut {
                for row in &held.rows {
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

/// `None` if a proxy does not tell it.
async fn server_name(connection: &mut MySqlConnection) -> Result<Option<Vec<u8>>, SqlError> {
    match connection.rows(SERVER_NAME).await {
        Err(SqlError::Refused(_)) => Ok(None),
        rows => Ok(rows?.first().map(|row| bytes_of(row, 0).to_vec())),
    }
}

/// Whether a prepared statement has failed because no column can hold one of its values.
fn is_unfit_value(error: &SqlError, statement: &Statement<'_>) -> bool {
    let Some(Refusal { number: Some(number), message, .. }) = error.refusal() else { return false };
    let mut values = statement.parameters.iter().flat_map(|parameter| &parameter.values);
    CHARSET_ERRORS.contains(number) && !statement.has_only_ascii_values()
        || *number == WRONG_VALUE && values.any(|value| message.ends_with(&format!("'{value}'")))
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
