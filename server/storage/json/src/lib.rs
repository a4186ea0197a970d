//! JSON documents as Redis 8.4 has them. Nothing here knows about clients or keys.
//!
//! A [`Document`] is one compact buffer. A [`Value`] is a borrowed place in it, and a [`Path`] selects such places.
//!
//! | Module | What it holds |
//! |---|---|
//! | `encoding`, `pages`, `builder` | the layout of the buffer, and how a new one is written |
//! | `value`, `number` | reading and comparing values; arithmetic |
//! | `parser`, `format`, `cbor` | from and to text, and from the files of Redis 8.8 |
//! | `path` | both dialects of paths: their syntax and their evaluation |
//! | `budget` | the work and the memory that a command may use |
//! | `edits`, `merge` | what the commands change |
//! | `valkey` | how the writes of a Valkey primary differ |
//! | `splice`, `node` | how a change gets into the buffer |

mod budget;
mod builder;
mod cbor;
mod document;
mod edits;
mod encoding;
mod error;
mod format;
mod merge;
mod node;
mod number;
mod pages;
mod parser;
mod path;
mod splice;
mod valkey;
mod value;

#[cfg(test)]
mod tests;

pub use budget::{Budget, Meter};
pub use document::Document;
pub use edits::Condition;
pub use error::{Error, Expected, SyntaxError};
pub use format::Format;
pub use number::{Arithmetic, Number};
pub use path::Path;
pub use valkey::has_long_number;
pub use value::{Array, Object, Value, View};

/// Text and edits must nest fewer arrays and objects than this.
pub const DEPTH_MAX: usize = 128;

/// The same limit for documents from files. It is higher because Redis 8.4 lets edits nest without a limit.
pub const STORED_DEPTH_MAX: usize = 512;

/// The size of a document in its compact form, up to which commands let it grow.
pub const DOCUMENT_BYTES_MAX: usize = 256 << 20;

/// The length of the text of one reply.
pub const TEXT_BYTES_MAX: usize = 512 << 20;

/// The length of a path.
pub const PATH_BYTES_MAX: usize = 1 << 20;

/// How many filters and parentheses a path may nest.
pub const PATH_DEPTH_MAX: usize = 64;

/// How many values a path may match.
pub const MATCHES_MAX: usize = 1 << 22;
