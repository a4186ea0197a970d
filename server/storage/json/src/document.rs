//! A JSON document that owns its buffer, and the ways to make one.

use crate::builder::Builder;
use crate::encoding::{self, NULL};
use crate::error::Error;
use crate::value::Value;
use crate::{DEPTH_MAX, DOCUMENT_BYTES_MAX, STORED_DEPTH_MAX, cbor, format, parser};
use std::fmt;

/// The size limit of documents that exist already, in a file or as part of another. A file that was written must open.
pub(crate) const STORED_BYTES_MAX: usize = u32::MAX as usize;

/// A JSON value in one compact buffer. The default is `null`.
///
/// Documents are equal if their texts are.
#[derive(Clone)]
pub struct Document {
    pub(crate) bytes: Vec<u8>,
}

impl Document {
    /// Parses strict JSON (RFC 8259) within [`DEPTH_MAX`] and [`DOCUMENT_BYTES_MAX`].
    pub fn parse(text: &[u8]) -> Result<Document, Error> {
        parser::parse(text, DEPTH_MAX, DOCUMENT_BYTES_MAX)
    }

    /// Like [`Document::parse`], with the error that Redis gives for an operand, such as the value of JSON.ARRINDEX.
    pub fn parse_operand(text: &[u8]) -> Result<Document, Error> {
        Document::parse(text).map_err(|error| match error {
            Error::Syntax(error) => Error::OperandSyntax(error),
            other => other,
        })
    }

    /// Parses the text in an RDB file (encodings 2 and 3), within [`STORED_DEPTH_MAX`].
    pub fn parse_stored(text: &[u8]) -> Result<Document, Error> {
        parser::parse(text, STORED_DEPTH_MAX, STORED_BYTES_MAX)
    }

    /// Decodes the CBOR in an RDB file (encoding 4), within [`STORED_DEPTH_MAX`].
    pub fn from_cbor(bytes: &[u8]) -> Result<Document, Error> {
        cbor::decode(bytes, STORED_BYTES_MAX)
    }

    /// A copy of a value, with a key table of its own.
    pub(crate) fn copy_of(value: Value<'_>) -> Result<Document, Error> {
        let mut builder = Builder::new(value.encoded_bytes(), STORED_BYTES_MAX);
        builder.copy(value)?;
        Ok(builder.finish())
    }

    /// The whole document as a value.
    #[inline]
    pub fn root(&self) -> Value<'_> {
        Value::new(&self.bytes, encoding::root_at(&self.bytes))
    }

    /// The bytes that it has allocated.
    #[inline]
    pub fn heap_bytes(&self) -> usize {
        self.bytes.capacity()
    }

    /// Its compact text, of any length.
    pub fn to_text(&self) -> Vec<u8> {
        format::compact_text(self.root())
    }

    /// Its buffer, for prefetching.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Its buffer, so that defragmentation can move it. The contents must stay the same.
    pub fn buffer_mut(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }
}

impl Default for Document {
    fn default() -> Document {
        Document { bytes: vec![0, 0, 0, NULL] }
    }
}

impl PartialEq for Document {
    fn eq(&self, other: &Document) -> bool {
        self.bytes == other.bytes || self.to_text() == other.to_text()
    }
}

impl Eq for Document {}

impl fmt::Display for Document {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.root(), out)
    }
}

impl fmt::Debug for Document {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}
