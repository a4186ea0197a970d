//! Errors of requests.

use crate::resp::{Bytes, Malformed, Reply};
use std::sync::Arc;
use std::{error, fmt};

/// An error of a request or of its reply.
///
/// ```no_run
/// # async fn example(client: larder_client::Client) -> Result<(), larder_client::Error> {
/// use larder_client::{Error, cmd};
///
/// match client.run::<i64>(cmd("INCR").key("orders")).await {
///     Ok(number) => println!("order {number}"),
///     Err(error) if error.code() == Some("WRONGTYPE") => println!("the key has another type"),
///     Err(error) if error.may_have_run() => println!("it may have been counted: {error}"),
///     Err(error) => return Err(error),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Error {
    /// The server replied with an error.
    Refused(ErrorReply),
    /// No reply arrived before the timeout.
    TimedOut {
        /// Whether the server may have executed the request.
        may_have_run: bool,
    },
    /// The connection was lost before the reply arrived.
    Closed {
        /// Whether the server may have executed the request.
        may_have_run: bool,
        /// Why the connection ended.
        reason: Arc<str>,
    },
    /// No connection could be established. The request was not sent.
    Unreachable {
        /// The server's address.
        address: Arc<str>,
        /// Why the connection failed.
        reason: Arc<str>,
    },
    /// The server sent invalid RESP, and the client closed the connection.
    Malformed(Malformed),
    /// A reply exceeded [`Options::limits`](crate::Options::limits), and the client closed the connection.
    TooLarge {
        /// The name of the limit.
        what: &'static str,
        /// The limit.
        max: u64,
    },
    /// The reply does not have the requested type. The server has executed the command.
    WrongReply {
        /// The types of reply that are accepted.
        expected: &'static str,
        /// The actual reply.
        found: String,
    },
    /// A URL or an option is invalid. The text says which one, and what is valid.
    Config(String),
    /// The request cannot be sent, for the given reason.
    Unsendable(&'static str),
}

impl Error {
    /// Whether the server may have executed the request, so that a retry may execute it twice.
    ///
    /// An error reply counts as not executed, since commands report errors before they change anything. Scripts are an
    /// exception. So is `NOTDURABLE`, Larder's error for a write that was applied but not replicated in time.
    pub fn may_have_run(&self) -> bool {
        match self {
            Self::TimedOut { may_have_run } | Self::Closed { may_have_run, .. } => *may_have_run,
            Self::Malformed(_) | Self::TooLarge { .. } | Self::WrongReply { .. } => true,
            Self::Refused(error_reply) => error_reply.code() == "NOTDURABLE",
            Self::Unreachable { .. } | Self::Config(_) | Self::Unsendable(_) => false,
        }
    }

    /// The code of an error reply, such as `WRONGTYPE`. `None` for all other errors.
    pub fn code(&self) -> Option<&str> {
        match self {
            Self::Refused(error_reply) => Some(error_reply.code()),
            _ => None,
        }
    }

    pub(crate) fn wrong_length(expected: usize, found: usize) -> Self {
        Self::WrongReply {
            expected: "an array of a different length",
            found: format!("{found} elements instead of {expected}"),
        }
    }

    pub(crate) fn wrong_reply(expected: &'static str, found: &Reply) -> Self {
        Self::WrongReply { expected, found: describe(found) }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome =
            |may_have_run: &bool| if *may_have_run { "it may have been executed" } else { "it was not executed" };
        match self {
            Self::Refused(error_reply) => error_reply.fmt(f),
            Self::TimedOut { may_have_run } => write!(f, "no reply arrived in time; {}", outcome(may_have_run)),
            Self::Closed { may_have_run, reason } => {
                write!(f, "the connection was lost before the reply arrived ({reason}); {}", outcome(may_have_run))
            }
            Self::Unreachable { address, reason } => write!(f, "cannot connect to {address}: {reason}"),
            Self::Malformed(malformed) => write!(f, "the server's reply is malformed: {malformed}"),
            Self::TooLarge { what, max } => write!(f, "the server's reply has more than {max} {what}"),
            Self::WrongReply { expected, found } => write!(f, "expected {expected}, and the server answered {found}"),
            Self::Config(text) => f.write_str(text),
            Self::Unsendable(reason) => f.write_str(reason),
        }
    }
}

impl error::Error for Error {
    fn source(&self) -> Option<&(dyn error::Error + 'static)> {
        match self {
            Self::Refused(error_reply) => Some(error_reply),
            Self::Malformed(malformed) => Some(malformed),
            _ => None,
        }
    }
}

impl From<Malformed> for Error {
    fn from(malformed: Malformed) -> Self {
        match malformed {
            Malformed::TooLarge { what, max } => Self::TooLarge { what, max },
            other => Self::Malformed(other),
        }
    }
}

/// An error reply of the server: a code, such as `WRONGTYPE`, and a message.
#[derive(Clone, PartialEq, Eq)]
pub struct ErrorReply(Bytes);

impl ErrorReply {
    pub(crate) fn new(text: Bytes) -> Self {
        Self(text)
    }

    /// The code, which is the first word of the reply: `ERR`, `WRONGTYPE`, `NOAUTH`, ...
    pub fn code(&self) -> &str {
        let end = self.0.iter().position(|&byte| byte == b' ').unwrap_or(self.0.len());
        str::from_utf8(&self.0[..end]).unwrap_or_default()
    }

    /// The whole reply, including the code. Servers may quote bytes of the client in it, so it need not be valid UTF-8.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for ErrorReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.0))
    }
}

impl fmt::Debug for ErrorReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", String::from_utf8_lossy(&self.0))
    }
}

impl error::Error for ErrorReply {}

/// Describes a reply for an error message.
fn describe(reply: &Reply) -> String {
    const QUOTED_BYTES_MAX: usize = 40;
    let quoted = |bytes: &[u8]| {
        let more = if bytes.len() > QUOTED_BYTES_MAX { "..." } else { "" };
        format!("\"{}\"{more}", bytes[..bytes.len().min(QUOTED_BYTES_MAX)].escape_ascii())
    };
    match reply {
        Reply::Simple(text) => format!("the status {}", quoted(text)),
        Reply::Error(text) => format!("the error {}", quoted(text)),
        Reply::Int(number) => format!("the integer {number}"),
        Reply::Bulk(bytes) => format!("the string {}", quoted(bytes)),
        Reply::Null => "null".to_owned(),
        Reply::Array(items) => format!("an array of {}", items.len()),
        Reply::Map(pairs) => format!("a map of {}", pairs.len()),
        Reply::Set(items) => format!("a set of {}", items.len()),
        Reply::Double(number) => format!("the number {number}"),
        Reply::Bool(value) => format!("the boolean {value}"),
        Reply::BigNumber(digits) => format!("the big number {}", quoted(digits)),
        Reply::Verbatim { text, .. } => format!("the text {}", quoted(text)),
        Reply::Push(items) => format!("a push of {}", items.len()),
        Reply::Attributed { reply, .. } => describe(reply),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_reply_has_a_code() {
        for (text, code) in [("WRONGTYPE Operation", "WRONGTYPE"), ("ERR", "ERR"), ("", "")] {
            assert_eq!(ErrorReply::new(text.into()).code(), code);
        }
    }

    #[test]
    fn an_unexpected_reply_is_described_briefly() {
        let long = Reply::Bulk(Bytes::from(vec![b'x'; 1000]));
        let text = Error::wrong_reply("an integer", &long).to_string();
        assert_eq!(text, format!("expected an integer, and the server answered the string \"{}\"...", "x".repeat(40)));
    }
}
