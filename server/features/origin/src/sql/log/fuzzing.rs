//! Entry points for the fuzz targets `pgoutput` and `binlog`.
//!
//! The first byte of an input separates the messages in the rest. So a mutation can resize one message and keep the others.

pub use super::mysql::fuzzing::binlog;
pub use super::postgres::fuzzing::pgoutput;
use larder_capture::RowChange;

pub(super) fn messages(input: &[u8]) -> impl Iterator<Item = &[u8]> {
    input.split(move |byte| Some(byte) == input.first()).skip(1)
}

pub(super) fn check_row(row: &RowChange) {
    assert!(row.old.is_some() || row.new.is_some(), "a change has a row");
    assert!(row.old.iter().chain(&row.new).all(|cells| cells.len() == row.columns.len()), "each column has a cell");
}
