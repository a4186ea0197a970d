//! What an import asks of each connection, and what error replies mean to it.

use crate::ImportError;
use larder_remote::{ConnectError, NodeConnection, NodeError};
use larder_wire::resp::Reply;
use std::time::SystemTime;

/// The name of all connections, in `CLIENT LIST`.
pub const CLIENT_NAME: &str = "larder-import";

const TOO_MANY_CLIENTS: &str = "ERR max number of clients";

/// The starts of error replies after which a request may succeed later.
const TEMPORARY_ERRORS: [&str; 8] =
    [TOO_MANY_CLIENTS, "CLUSTERDOWN ", "TRYAGAIN ", "LOADING ", "BUSY ", "MASTERDOWN ", "RATELIMIT ", "READONLY "];

pub fn prepare(link: &mut NodeConnection) -> Result<(), NodeError> {
    // Reads of the importer should not change which keys the node evicts. Both commands are optional.
    for words in [&["CLIENT", "SETNAME", CLIENT_NAME][..], &["CLIENT", "NO-TOUCH", "ON"]] {
        // A server with too many clients says so, and closes the connection.
        if let Reply::Error(reply) = link.io(|connection| connection.call(words))?
            && reply.starts_with(TOO_MANY_CLIENTS.as_bytes())
        {
            return Err(link.refused(words, &reply));
        }
    }
    (0..3).try_for_each(|_| link.read_clock())
}

pub fn select(link: &mut NodeConnection, number: u64) -> Result<(), ImportError> {
    link.select(number).map_err(|error| match error {
        NodeError::Refused { address, reply, .. } if reply.starts_with("ERR ") => {
            ImportError::NoDatabase { address, number }
        }
        error => error.into(),
    })
}

pub fn is_temporary(reply: &[u8]) -> bool {
    TEMPORARY_ERRORS.iter().any(|code| reply.starts_with(code.as_bytes()))
}

impl From<NodeError> for ImportError {
    fn from(error: NodeError) -> ImportError {
        match error {
            NodeError::Connection { address, error }
            | NodeError::Connect(
                ConnectError::Unreachable { address, error } | ConnectError::CertificateRefused { address, error },
            ) => ImportError::Connection { address, error },
            NodeError::Connect(ConnectError::Handshake { address, error }) => ImportError::Handshake { address, error },
            NodeError::Connect(ConnectError::Login { address, reply }) => {
                ImportError::Login { address, reply: text(reply.as_bytes()) }
            }
            NodeError::Refused { address, request, reply } => match text(reply.as_bytes()) {
                reason if is_temporary(reply.as_bytes()) => ImportError::Unavailable { address, reason },
                reply if reply.starts_with("NOAUTH ") => ImportError::Login { address, reply },
                reply => ImportError::Refused { address, request, reply },
            },
            NodeError::UnexpectedReply { address, request } => ImportError::UnexpectedReply { address, request },
            NodeError::Connect(_) | NodeError::SlotNotServed(_) => ImportError::Node(error),
        }
    }
}

/// Turns the refusal of an optional command into `None`.
pub fn optional<T>(result: Result<T, impl Into<ImportError>>) -> Result<Option<T>, ImportError> {
    match result.map_err(Into::into) {
        Err(ImportError::Refused { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// The value of a field in a reply that alternates names and values.
pub fn field<'a>(pairs: &'a Reply, name: &str) -> Option<&'a Reply> {
    let pair = pairs.as_slice()?.as_chunks::<2>().0.iter().find(|pair| pair[0].as_bytes() == Some(name.as_bytes()))?;
    Some(&pair[1])
}

/// An error reply as one line for a terminal.
pub fn text(reply: &[u8]) -> String {
    String::from_utf8_lossy(reply).trim_end().replace(char::is_control, " ")
}

/// This machine's time since 1970.
pub fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as i64)
}
