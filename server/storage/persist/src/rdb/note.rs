//! What differs between a value in a file and the value that was loaded from it.

use std::fmt;

/// A difference that an operator should know about. The value is usable, as on the server that wrote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadNote {
    /// The stored number of entries in a stream was wrong.
    StreamLength { stored: u64, entries: u64 },
    /// The last ID of a stream was less than that of an entry, which replaces it.
    StreamLastId,
    /// Some pending entries of a group had no consumer. They now belong to the consumer with the empty name.
    NoConsumer { entries: u64 },
    /// Fields or members occurred several times. The first of each is kept.
    Duplicates,
    /// Redis had exempted the key from eviction.
    Evictable,
    /// A JSON document of Valkey has numbers with more digits than a double.
    RoundedNumbers,
}

impl fmt::Display for LoadNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LoadNote::StreamLength { stored, entries } => {
                write!(f, "the stream has {entries} entries, though its stored length is {stored}")
            }
            LoadNote::StreamLastId => f.write_str("the last ID of the stream was less than that of an entry"),
            LoadNote::NoConsumer { entries } => {
                write!(f, "pending entries without a consumer now belong to the consumer \"\": {entries}")
            }
            LoadNote::Evictable => f.write_str("it was exempt from eviction, which now needs a rule with `evict off`"),
            LoadNote::RoundedNumbers => f.write_str("numbers with more than 17 digits are rounded"),
            LoadNote::Duplicates => f.write_str("some elements occurred several times; the first of each is kept"),
        }
    }
}
