//! The errors of documents and paths, in the words of Redis where it has them.

use crate::{DOCUMENT_BYTES_MAX, MATCHES_MAX, PATH_BYTES_MAX, PATH_DEPTH_MAX, TEXT_BYTES_MAX};
use std::fmt;

/// Why a text, a path or an edit was refused.
///
/// `Display` gives the whole error reply. Like those of Redis, some do not start with `ERR`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A text or a path is not UTF-8.
    #[error("Couldn't parse as UTF-8 string")]
    NotUtf8,
    /// A value is not JSON.
    #[error("{0}")]
    Syntax(SyntaxError),
    /// An operand, which is not stored itself, is not JSON.
    #[error("ERR {0}")]
    OperandSyntax(SyntaxError),
    /// A path is malformed. `position` counts bytes, with the `$` or `$.` that a legacy path leaves out.
    #[error(
        "Error occurred at position {position}, Error at position {position}: expected one of the following: \
         {expected}"
    )]
    Path { position: usize, expected: Expected },
    /// A file's CBOR is malformed, or is not JSON.
    #[error("ERR invalid CBOR at byte {position}: {problem}")]
    Cbor { position: usize, problem: &'static str },
    /// A legacy path matches nothing.
    #[error("ERR Path does not exist")]
    NoMatch,
    /// A path that should create a member has more than single keys and indexes.
    #[error("Err wrong static path")]
    NotStatic,
    /// An element to set does not exist.
    #[error("ERR array index out of range")]
    IndexOutOfRange,
    /// The place to insert at is outside of the array.
    #[error("ERR index out of bounds")]
    IndexOutOfBounds,
    /// The result of a calculation is infinite or undefined.
    #[error("result is not a number")]
    NotANumber,
    /// The result of a calculation with integers is no 64-bit integer.
    #[error("ERR numeric overflow")]
    Overflow,
    /// The operand of a calculation is not a number.
    #[error("bad input number")]
    BadNumber,
    /// What should be appended to a string is not a string.
    #[error("WRONGTYPE wrong type of path value - expected string")]
    NotAString,
    /// An edit would reach [`DEPTH_MAX`](crate::DEPTH_MAX).
    #[error("ERR recursion limit exceeded")]
    TooDeep,
    /// A document would exceed [`DOCUMENT_BYTES_MAX`].
    #[error("ERR the JSON document would exceed {} MiB; split it over several keys", DOCUMENT_BYTES_MAX >> 20)]
    TooLarge,
    /// A reply would exceed [`TEXT_BYTES_MAX`].
    #[error("ERR the JSON reply would exceed {} MiB; ask for fewer values", TEXT_BYTES_MAX >> 20)]
    TextTooLarge,
    /// A path exceeds [`PATH_BYTES_MAX`] or [`PATH_DEPTH_MAX`].
    #[error(
        "ERR a JSON path may have at most {} MiB and {PATH_DEPTH_MAX} levels of filters and parentheses",
        PATH_BYTES_MAX >> 20
    )]
    PathTooLarge,
    /// A path exceeds [`MATCHES_MAX`].
    #[error("ERR the JSON path matches more than {MATCHES_MAX} values; use a narrower path")]
    TooManyMatches,
    /// A command exceeds the work of its [`Budget`](crate::Budget).
    #[error("ERR the JSON path visits too many values; use a narrower path")]
    TooMuchWork,
    /// The paths, matches and texts of a command exceed the bytes of its budget.
    #[error("ERR the JSON paths and their matches take too much memory; use fewer or narrower paths")]
    TooMuchMemory,
    /// An edit would add this many bytes, more than [`Budget::allow_growth`](crate::Budget::allow_growth) has allowed.
    #[error("OOM there is no room for the JSON value")]
    NeedsRoom(usize),
    /// A result cannot fit into the memory of the node.
    #[error("OOM there is no room for the JSON value")]
    OutOfMemory,
    /// The client or the script of the command was killed.
    #[error("ERR the command was killed")]
    Killed,
    /// The pattern of `=~` compiles to too large a program.
    #[error("ERR the regular expression in the JSON path is too large; use fewer repetitions")]
    PatternTooLarge,
}

impl Error {
    /// Whether a path is malformed or leads nowhere. Some commands take that for a missing value, as in Redis.
    pub fn is_bad_path(&self) -> bool {
        matches!(self, Error::NotUtf8 | Error::Path { .. } | Error::NoMatch | Error::NotStatic | Error::IndexOutOfRange)
    }
}

/// What is wrong with a JSON text, and where.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{problem} at line {line} column {column}")]
pub struct SyntaxError {
    pub problem: &'static str,
    /// Counted from 1.
    pub line: usize,
    /// The bytes of the line up to and including the offending one.
    pub column: usize,
}

/// The set of things that could have continued a malformed path.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expected(u16);

impl Expected {
    pub(crate) const END: Expected = Expected(1);
    pub(crate) const NAME: Expected = Expected(1 << 1);
    pub(crate) const KEYS: Expected = Expected(1 << 2);
    pub(crate) const STRIDE: Expected = Expected(1 << 3);
    pub(crate) const INDEX: Expected = Expected(1 << 4);
    pub(crate) const SLICE: Expected = Expected(1 << 5);
    pub(crate) const TERM: Expected = Expected(1 << 6);
    pub(crate) const OPERATOR: Expected = Expected(1 << 7);
    pub(crate) const TEST: Expected = Expected(1 << 8);
    pub(crate) const CONNECTIVE: Expected = Expected(1 << 9);
    pub(crate) const WILDCARD: Expected = Expected(1 << 10);
    pub(crate) const DESCENT: Expected = Expected(1 << 11);
    pub(crate) const STEPS: Expected = Expected(1 << 12);

    /// What the replies of Redis call them, by bit.
    const NAMES: [&str; 13] = [
        "EOI",
        "<string>",
        "'<string>[,<string>,...]'",
        "pos_number",
        "'<number>'",
        "['start:end:steps']",
        "decimal, from_current, from_root, boolean_true, boolean_false, null",
        "ge, gt, le, lt, eq, ne, re",
        "single_filter",
        "and, or",
        "'*'",
        "'..'",
        "root",
    ];

    pub(crate) fn or(self, other: Expected) -> Expected {
        Expected(self.0 | other.0)
    }
}

impl fmt::Display for Expected {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (bit, name) in Expected::NAMES.iter().enumerate() {
            if self.0 & (1 << bit) != 0 {
                write!(out, "{separator}{name}")?;
                separator = ", ";
            }
        }
        Ok(())
    }
}
