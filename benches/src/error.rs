//! The errors of all subcommands, with texts for the user.

use crate::reply::MalformedReply;
use std::{fmt, io};

/// Why a subcommand failed.
#[derive(Debug)]
pub enum BenchError {
    /// An error of the operating system.
    Io { context: String, source: io::Error },
    /// The server closed a connection. `hint` is the first error reply, if there was one.
    Closed { hint: Option<String> },
    /// The server violated its protocol.
    Protocol(MalformedReply),
    /// The server sent more replies than it got requests.
    TooManyReplies,
    /// No reply arrived within [`crate::generator::REPLY_TIMEOUT`].
    TimedOut,
    /// Ctrl-C.
    Interrupted,
    /// Invalid or contradictory arguments.
    Usage(String),
    /// A server under test did not start, or has exited.
    Server(String),
}

impl BenchError {
    /// Adds a description of the failed operation to an I/O error.
    pub fn io(context: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let context = context.into();
        move |source| Self::Io { context, source }
    }
}

impl fmt::Display for BenchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io { context, source } => write!(f, "{context}: {source}"),
            Self::Closed { hint: None } => write!(f, "the server closed a connection"),
            Self::Closed { hint: Some(text) } => {
                write!(f, "the server closed a connection; its first error reply was: {text}")
            }
            Self::Protocol(reply) => write!(f, "{reply}; is --protocol the one the server speaks?"),
            Self::TooManyReplies => write!(f, "the server sent more replies than there were requests"),
            Self::TimedOut => {
                write!(
                    f,
                    "the server sent nothing for {} s although replies were due",
                    crate::generator::REPLY_TIMEOUT.as_secs()
                )
            }
            Self::Interrupted => write!(f, "interrupted"),
            Self::Usage(text) | Self::Server(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for BenchError {}

impl From<MalformedReply> for BenchError {
    fn from(reply: MalformedReply) -> Self {
        Self::Protocol(reply)
    }
}
