//! Decodes the column types of each database. `None` stands for a type or value that has no text here.

use super::rows::SqlValue;
use sqlx::mysql::MySqlRow;
use sqlx::postgres::{PgRow, PgTypeKind};
use sqlx::sqlite::SqliteRow;
use sqlx::types::chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};
use sqlx::types::{BigDecimal, Uuid};
use sqlx::{Row, TypeInfo, ValueRef};

/// PostgreSQL counts time from the year 2000. This is its start in Unix time.
const POSTGRES_EPOCH_S: i64 = 946_684_800;

pub(super) fn of_postgres(row: &PgRow, at: usize) -> Option<SqlValue> {
    let raw = row.try_get_raw(at).ok()?;
    let kind = raw.type_info();
    // The driver's own conversions panic at `infinity`.
    let time = |micros: i64| DateTime::from_timestamp_micros(micros.checked_add(POSTGRES_EPOCH_S * 1_000_000)?);
    Some(match kind.name() {
        "BOOL" => literal(get::<bool, _>(row, at)?),
        "INT2" | "INT4" | "INT8" => literal(get::<i64, _>(row, at)?),
        "FLOAT4" => float(get::<f32, _>(row, at)?),
        "FLOAT8" => float(get::<f64, _>(row, at)?),
        "NUMERIC" => {
            // The fourth number of the header is the count of digits after the decimal point.
            let scale = u16::from_be_bytes(raw.as_bytes().ok()?.get(6..8)?.try_into().ok()?);
            SqlValue::Json(get::<BigDecimal, _>(row, at)?.with_scale(scale.into()).to_plain_string())
        }
        "TEXT" | "VARCHAR" | "CHAR" | "NAME" | "citext" => SqlValue::Text(get(row, at)?),
        "BYTEA" => SqlValue::Binary(get(row, at)?),
        "JSON" => SqlValue::Json(get(row, at)?),
        "JSONB" => SqlValue::Json(raw.as_str().ok()?.strip_prefix('\u{1}')?.to_owned()),
        "UUID" => SqlValue::Text(get::<Uuid, _>(row, at)?.to_string()),
        "DATE" => SqlValue::Text(time(get::<i64, _>(row, at)?.checked_mul(86_400_000_000)?)?.date_naive().to_string()),
        "TIME" => SqlValue::Text(get::<NaiveTime, _>(row, at)?.to_string()),
        "TIMESTAMP" => timestamp(time(get(row, at)?)?.naive_utc(), ""),
        "TIMESTAMPTZ" => timestamp(time(get(row, at)?)?.naive_utc(), "Z"),
        _ if matches!(kind.kind(), PgTypeKind::Enum(_)) => SqlValue::Text(get(row, at)?),
        _ => return None,
    })
}

pub(super) fn of_mysql(row: &MySqlRow, at: usize) -> Option<SqlValue> {
    Some(match row.try_get_raw(at).ok()?.type_info().name() {
        name if name.ends_with("UNSIGNED") || name == "YEAR" || name == "BIT" => literal(get::<u64, _>(row, at)?),
        name if name.ends_with("INT") => literal(get::<i64, _>(row, at)?),
        // This is TINYINT(1), with or without a sign.
        "BOOLEAN" => row.try_get::<u64, _>(at).ok().map(literal).or_else(|| get::<i64, _>(row, at).map(literal))?,
        "FLOAT" => float(get::<f32, _>(row, at)?),
        "DOUBLE" => float(get::<f64, _>(row, at)?),
        "DECIMAL" => SqlValue::Json(get::<BigDecimal, _>(row, at)?.to_plain_string()),
        "JSON" => SqlValue::Json(get(row, at)?),
        "DATE" => SqlValue::Text(get::<NaiveDate, _>(row, at)?.to_string()),
        "TIME" => SqlValue::Text(get::<NaiveTime, _>(row, at)?.to_string()),
        "DATETIME" => timestamp(get(row, at)?, ""),
        "TIMESTAMP" => timestamp(get(row, at)?, "Z"),
        "GEOMETRY" => return None,
        // The names do not tell bytes from texts with a binary collation. The driver's check of the type does.
        name if name.ends_with("BLOB") || name.ends_with("BINARY") => {
            row.try_get(at).ok().map(SqlValue::Text).or_else(|| get(row, at).map(SqlValue::Binary))?
        }
        _ => SqlValue::Text(get(row, at)?),
    })
}

pub(super) fn of_sqlite(row: &SqliteRow, at: usize) -> Option<SqlValue> {
    Some(match row.try_get_raw(at).ok()?.type_info().name() {
        "INTEGER" => literal(get::<i64, _>(row, at)?),
        "REAL" => float(get::<f64, _>(row, at)?),
        "BLOB" => SqlValue::Binary(get(row, at)?),
        _ => SqlValue::Text(get(row, at)?),
    })
}

fn get<'r, T: sqlx::Decode<'r, R::Database>, R: Row>(row: &'r R, at: usize) -> Option<T>
where
    usize: sqlx::ColumnIndex<R>,
{
    row.try_get_unchecked(at).ok()
}

fn literal(value: impl ToString) -> SqlValue {
    SqlValue::Json(value.to_string())
}

/// JSON has no infinite numbers, so these are texts.
fn float(number: impl Into<f64> + ToString + Copy) -> SqlValue {
    if number.into().is_finite() { literal(number) } else { SqlValue::Text(number.to_string()) }
}

fn timestamp(time: NaiveDateTime, zone: &str) -> SqlValue {
    SqlValue::Text(format!("{}T{}{zone}", time.date(), time.time()))
}
