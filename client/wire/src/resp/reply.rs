//! Replies of a server.

use bytes::Bytes;

/// A reply, or a push message ([`Reply::Push`]).
///
/// Strings are slices of the read buffer. Copy a short one if you keep it for long.
///
/// ```
/// use larder_wire::resp::Reply;
///
/// let reply = Reply::Array(vec![Reply::Int(4), Reply::Bulk("ada".into())]);
/// let names: Vec<&[u8]> = reply.as_slice().into_iter().flatten().filter_map(Reply::as_bytes).collect();
/// assert_eq!(names, [b"ada"]);
/// assert_eq!((reply.as_int(), reply.is_error()), (None, false));
/// ```
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// A status such as `OK`, without line ends.
    Simple(Bytes),
    /// An error: a code in capitals, a space, and a message. Includes the blob errors of RESP3.
    Error(Bytes),
    /// A signed integer.
    Int(i64),
    /// A string of any bytes.
    Bulk(Bytes),
    /// The null string and the null array of RESP2, and the null of RESP3.
    Null,
    /// An array.
    Array(Vec<Reply>),
    /// RESP3: key-value pairs, in the order and with the duplicates that the server sent.
    Map(Vec<(Reply, Reply)>),
    /// RESP3: a set, in the order that the server sent.
    Set(Vec<Reply>),
    /// RESP3: a floating-point number, possibly infinite or NaN.
    Double(f64),
    /// RESP3: a Boolean.
    Bool(bool),
    /// RESP3: an integer beyond 64 bits, in decimal.
    BigNumber(Bytes),
    /// RESP3: human-readable text.
    Verbatim {
        /// The format of the text.
        format: TextFormat,
        /// The text.
        text: Bytes,
    },
    /// RESP3: a message that does not reply to a request, such as an invalidation or a published message.
    Push(Vec<Reply>),
    /// RESP3: a reply with attributes, which a client may ignore.
    Attributed {
        /// The attributes, as key-value pairs.
        attributes: Vec<(Reply, Reply)>,
        /// The reply.
        reply: Box<Reply>,
    },
}

/// The format of a [`Reply::Verbatim`].
///
/// ```
/// use larder_wire::resp::{Reply, TextFormat};
///
/// let is_markdown = |reply: &Reply| matches!(reply, Reply::Verbatim { format: TextFormat::Markdown, .. });
/// assert!(!is_markdown(&Reply::Null));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextFormat {
    /// Plain text, `txt` on the wire. Also stands for formats that RESP3 does not define.
    Plain,
    /// Markdown, `mkd` on the wire.
    Markdown,
}

impl Reply {
    /// Whether this is an error reply.
    pub fn is_error(&self) -> bool {
        matches!(self, Self::Error(_))
    }

    /// The bytes of a string, status, error, big number or text. `None` for other types.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Simple(bytes) | Self::Error(bytes) | Self::Bulk(bytes) | Self::BigNumber(bytes) => Some(bytes),
            Self::Verbatim { text, .. } => Some(text),
            Self::Attributed { reply, .. } => reply.as_bytes(),
            _ => None,
        }
    }

    /// The value of an integer, or of a string with a decimal number, which RESP2 uses for some replies.
    pub fn as_int(&self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(*number),
            Self::Attributed { reply, .. } => reply.as_int(),
            Self::Bulk(_) | Self::Simple(_) => str::from_utf8(self.as_bytes()?).ok()?.parse().ok(),
            _ => None,
        }
    }

    /// The elements of an array, set or push message.
    pub fn as_slice(&self) -> Option<&[Reply]> {
        match self {
            Self::Array(elements) | Self::Set(elements) | Self::Push(elements) => Some(elements),
            Self::Attributed { reply, .. } => reply.as_slice(),
            _ => None,
        }
    }
}
