//! A list with `ORDER BY` and `LIMIT`, which depends only on the first rows of the table that it is sorted by.
//!
//! ```text
//!   the table's rows, in order:   a  b  c  d  e | f  g  h ...
//!                                 '--- head ---'^ edge
//! ```
//!
//! The *edge* is the value of the sort columns in the last row that the query would return. The *head* has the rows up to
//! there: also those that `OFFSET` skips, that tie with the edge, or that a join drops. If the list is not full, it has all.
//! A load records the ids of the head, the values by which it leads to other tables, and the edge.
//!
//! A row behind the edge cannot change the list by leaving, or by changing in place. A new or moved row can only do so if it
//! sorts before the edge. The reader tells that by the row's *rank*, a number for its first sort column.

use crate::catalog::{Dialect, Spelling};

/// PostgreSQL 13 computes the rank of a time as a float, so it may be this much off.
const TIME_RANK_ERROR: i128 = 1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Page {
    /// The leading terms of `ORDER BY` that are columns of this table. Never empty.
    pub(crate) order: Vec<SortColumn>,
    /// The query for the last row, with those columns as `larder_0` and so on. A part is its number between two zero bytes.
    pub(crate) last_row: String,
    /// The sum of `LIMIT` and `OFFSET`, unless a part decides it.
    pub(crate) rows: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SortColumn {
    pub(crate) name: String,
    pub(crate) spelling: Spelling,
    pub(crate) is_descending: bool,
    pub(crate) has_nulls_first: bool,
}

impl SortColumn {
    /// Integers have a rank, and so do the times of PostgreSQL, whose log has their text.
    pub(crate) fn has_rank(&self, dialect: Dialect) -> bool {
        let is_time = matches!(self.spelling, Spelling::Date | Spelling::Timestamp);
        self.spelling == Spelling::Integer || is_time && dialect == Dialect::Postgres
    }

    /// The SQL for the rank of a value. Without ranks it is 0, which only shows that a list is full.
    pub(crate) fn rank_sql(&self, dialect: Dialect, value: &str) -> String {
        if !self.has_rank(dialect) {
            return "0".to_owned();
        }
        let rank = match self.spelling {
            Spelling::Integer => value.to_owned(),
            _ => format!("CASE WHEN isfinite({value}) THEN floor(extract(epoch FROM {value}) * 1000)::int8 END"),
        };
        if !self.has_nulls_first {
            return rank;
        }
        // A list that ends among the leading NULLs ends before every value.
        let first = if self.is_descending { i64::MAX } else { -i64::MAX };
        format!("CASE WHEN {value} IS NULL THEN {first} ELSE {rank} END")
    }

    /// The least and the greatest edge of the lists that end before a value in the log.
    pub(crate) fn edges_before(&self, dialect: Dialect, value: &[u8]) -> Option<(i128, i128)> {
        if !self.has_rank(dialect) {
            return None;
        }
        let text = str::from_utf8(value).ok()?;
        let (rank, gap) = match self.spelling {
            Spelling::Integer => (text.parse().ok()?, 1),
            _ => (unix_ms(text)?, 1 + TIME_RANK_ERROR),
        };
        Some(if self.is_descending { (rank.checked_add(gap)?, i128::MAX) } else { (i128::MIN, rank.checked_sub(gap)?) })
    }
}

/// Reads `2026-01-31`, which may go on with ` 10:20:30`, a fraction and `+00`. `None` for any other form.
fn unix_ms(text: &str) -> Option<i128> {
    let text = text.strip_suffix("+00").unwrap_or(text);
    let (text, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let (date, time) = text.split_once(' ').unwrap_or((text, "0:0:0"));
    let numbers = |text: &str, separator: char| {
        let all = text.split(separator).map(|digits| digits.parse::<u32>().ok().map(i128::from));
        <[i128; 3]>::try_from(all.collect::<Option<Vec<_>>>()?).ok()
    };
    let [year, month, day] = numbers(date, '-')?;
    let [hours, minutes, seconds] = numbers(time, ':')?;
    let micros: u32 = format!("{fraction:0<6}").parse().ok()?;
    // In a year that begins with March, the leap day is the last one.
    let (year, month) = if month <= 2 { (year - 1, month + 9) } else { (year, month - 3) };
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 719_469;
    Some((((days * 24 + hours) * 60 + minutes) * 60 + seconds) * 1000 + i128::from(micros / 1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers are those of `extract(epoch FROM ...)`.
    #[test]
    fn times_have_the_ranks_that_postgres_gives_them() {
        for (text, rank) in [
            ("1970-01-01", Some(0)),
            ("2024-02-29 12:00:01.5+00", Some(1_709_208_001_500)),
            ("2100-03-01 00:00:00.000999", Some(4_107_542_400_000)),
            ("0001-01-01", Some(-62_135_596_800_000)),
            ("0001-01-01 BC", None),
            ("2024-01-01 00:00:00.5+00 BC", None),
            ("2024-01-01 00:00:00+01", None),
            ("2024-01-01 00:00:00.5-01", None),
            ("infinity", None),
        ] {
            assert_eq!(unix_ms(text), rank, "{text}");
        }
    }
}
