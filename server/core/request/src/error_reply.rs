//! Error replies.

mod of_types;

use std::borrow::Cow;
use std::fmt;

/// The text of [`ErrorReply::Returned`].
pub const RETURNED: &str = "TRYAGAIN A command of this connection was held or refused";

/// An error reply. Its `Display` is the text on the wire, without the leading `-`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ErrorReply {
    /// Unknown command. The reply includes the arguments, which helps in the client's log.
    UnknownCommand {
        name: Vec<u8>,
        args: Vec<u8>,
    },
    /// Unknown subcommand.
    UnknownSubcommand {
        name: &'static str,
        sub: Vec<u8>,
    },
    /// Wrong number of arguments. The name is in lower case; a subcommand is `container|subcommand`.
    Arity(Cow<'static, str>),
    Syntax,
    NotInteger,
    NotFloat,
    OutOfRange(&'static str),
    /// An expiry time that is not a number or out of range.
    InvalidExpire(Cow<'static, str>),
    WrongType,
    NoSuchKey,
    NoAuth,
    WrongPass,
    NoPassword,
    NoProto,
    OutOfMemory,
    Overflow,
    NotANumberOrInfinity,
    TooLong,
    BusyKey,
    DbIndex,
    /// Another node serves the slot permanently. The host is in the form for clients, and may be empty.
    Moved {
        slot: u16,
        host: String,
        port: u16,
    },
    /// The keys of a command or transaction are in different slots.
    CrossSlot,
    /// Like `CrossSlot`, for clients without cluster support: no single node is known to have all the keys.
    CrossNode,
    /// No shard serves the slot.
    SlotUnserved,
    /// The node is the primary of the slot's shard but has no valid lease.
    ClusterDown,
    /// A forwarded command was held, or is behind a held or refused one. The other node must check whether it may still run.
    Returned,
    /// The node has become a replica, so a blocked command can only be served by the new primary.
    Demoted,
    /// The user has as many connections as `max-connections` permits.
    UserConnections,
    /// The command has run, but its reply is larger than the limit that `setting` names.
    ReplyTooLarge {
        setting: &'static str,
        closes: bool,
    },
    /// A handler panicked. The log has the command's name.
    Internal,
    /// The error text of a single command, including its code.
    Text(Cow<'static, str>),
    /// Raw bytes of an error that repeats client input, including its code.
    Bytes(Vec<u8>),
}

impl ErrorReply {
    /// An error text of a single command, including its code.
    pub const fn text(text: &'static str) -> ErrorReply {
        ErrorReply::Text(Cow::Borrowed(text))
    }

    /// An error text that was formatted at run time, including its code.
    pub fn owned(text: String) -> ErrorReply {
        ErrorReply::Text(Cow::Owned(text))
    }

    /// An unknown subcommand, or one with the wrong number of arguments, where Redis has one error for both.
    pub fn subcommand_syntax(container: &str, sub: &[u8]) -> ErrorReply {
        let head = b"ERR unknown subcommand or wrong number of arguments for '";
        let shown = &sub[..sub.len().min(128)];
        ErrorReply::Bytes([&head[..], shown, b"'. Try ", container.as_bytes(), b" HELP."].concat())
    }

    /// Whether the error says that this node does not serve the keys' slots, or not at the moment.
    pub fn is_slot_error(&self) -> bool {
        matches!(
            self,
            ErrorReply::Moved { .. }
                | ErrorReply::CrossSlot
                | ErrorReply::CrossNode
                | ErrorReply::SlotUnserved
                | ErrorReply::ClusterDown
                | ErrorReply::Returned
        )
    }

    /// Whether the connection closes after the error, so that the client reconnects and finds the new primary.
    pub fn closes_connection(&self) -> bool {
        matches!(
            self,
            ErrorReply::Demoted | ErrorReply::UserConnections | ErrorReply::ReplyTooLarge { closes: true, .. }
        )
    }

    /// The bytes on the wire. Line ends would break the protocol, so they become spaces.
    pub fn wire(&self) -> Vec<u8> {
        let mut wire = match self {
            ErrorReply::UnknownCommand { name, args } => {
                let mut wire = b"ERR unknown command '".to_vec();
                wire.extend_from_slice(&name[..name.len().min(128)]);
                wire.push(b'\'');
                if !args.is_empty() {
                    wire.extend_from_slice(b", with args beginning with: ");
                    wire.extend_from_slice(args);
                }
                wire
            }
            ErrorReply::UnknownSubcommand { name, sub } => {
                let mut wire = b"ERR unknown subcommand '".to_vec();
                wire.extend_from_slice(&sub[..sub.len().min(128)]);
                wire.extend_from_slice(b"'. Try ");
                wire.extend_from_slice(name.as_bytes());
                wire.extend_from_slice(b" HELP.");
                wire
            }
            ErrorReply::Bytes(bytes) => bytes.clone(),
            other => other.to_string().into_bytes(),
        };
        wire.iter_mut().filter(|byte| matches!(byte, b'\r' | b'\n')).for_each(|byte| *byte = b' ');
        wire
    }

    /// The first word, which is the key in `INFO errorstats`.
    pub fn code(&self) -> String {
        let wire = self.wire();
        let end = wire.iter().position(|&byte| byte == b' ').unwrap_or(wire.len());
        String::from_utf8_lossy(&wire[..end]).into_owned()
    }
}

impl From<larder_store::WrongType> for ErrorReply {
    fn from(_: larder_store::WrongType) -> ErrorReply {
        ErrorReply::WrongType
    }
}

impl fmt::Display for ErrorReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ErrorReply::Arity(name) => write!(f, "ERR wrong number of arguments for '{name}' command"),
            ErrorReply::Syntax => f.write_str("ERR syntax error"),
            ErrorReply::NotInteger => f.write_str("ERR value is not an integer or out of range"),
            ErrorReply::NotFloat => f.write_str("ERR value is not a valid float"),
            ErrorReply::OutOfRange(what) => write!(f, "ERR {what} is out of range"),
            ErrorReply::InvalidExpire(name) => write!(f, "ERR invalid expire time in '{name}' command"),
            ErrorReply::WrongType => f.write_str("WRONGTYPE Operation against a key holding the wrong kind of value"),
            ErrorReply::NoSuchKey => f.write_str("ERR no such key"),
            ErrorReply::NoAuth => f.write_str("NOAUTH Authentication required."),
            ErrorReply::WrongPass => f.write_str("WRONGPASS invalid username-password pair or user is disabled."),
            ErrorReply::NoPassword => f.write_str(
                "ERR AUTH <password> called without any password configured for the default user. \
                 Are you sure your configuration is correct?",
            ),
            ErrorReply::NoProto => f.write_str("NOPROTO unsupported protocol version"),
            ErrorReply::OutOfMemory => f.write_str("OOM command not allowed when used memory > 'maxmemory'."),
            ErrorReply::Overflow => f.write_str("ERR increment or decrement would overflow"),
            ErrorReply::NotANumberOrInfinity => f.write_str("ERR increment would produce NaN or Infinity"),
            ErrorReply::TooLong => f.write_str("ERR string exceeds maximum allowed size (proto-max-bulk-len)"),
            ErrorReply::BusyKey => f.write_str("BUSYKEY Target key name already exists."),
            ErrorReply::DbIndex => f.write_str("ERR DB index is out of range"),
            ErrorReply::Moved { slot, host, port } => write!(f, "MOVED {slot} {host}:{port}"),
            ErrorReply::CrossSlot => f.write_str("CROSSSLOT Keys in request don't hash to the same slot"),
            // Clients match on the start, which is Redis's text.
            ErrorReply::CrossNode => write!(
                f,
                "{}, and other nodes may have some of them. To keep an application's keys together, set a key prefix \
                 with a hash tag in its client's options, such as {{app}}:",
                ErrorReply::CrossSlot
            ),
            ErrorReply::SlotUnserved => f.write_str("CLUSTERDOWN Hash slot not served"),
            ErrorReply::ClusterDown => f.write_str("CLUSTERDOWN The cluster is down"),
            ErrorReply::Returned => f.write_str(RETURNED),
            ErrorReply::Demoted => f.write_str(
                "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)",
            ),
            ErrorReply::UserConnections => f.write_str("CONNLIMIT max number of clients reached for this user"),
            ErrorReply::ReplyTooLarge { setting, .. } => {
                write!(f, "ERR the command has run, but its reply exceeds {setting}; ask for less at once")
            }
            ErrorReply::Internal => f.write_str("ERR internal error"),
            ErrorReply::Text(text) => f.write_str(text),
            ErrorReply::UnknownCommand { .. } | ErrorReply::UnknownSubcommand { .. } | ErrorReply::Bytes(_) => {
                f.write_str(&String::from_utf8_lossy(&self.wire()))
            }
        }
    }
}

/// The error reply while a script takes too long.
pub const BUSY: ErrorReply =
    ErrorReply::text("BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.");

/// The same for a function.
pub const BUSY_WITH_FUNCTION: ErrorReply =
    ErrorReply::text("BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_input_cannot_break_the_protocol() {
        let error = ErrorReply::UnknownCommand { name: b"fo\r\no".to_vec(), args: b"'a' ".to_vec() };
        assert_eq!(error.wire(), b"ERR unknown command 'fo  o', with args beginning with: 'a' ");
        assert_eq!(error.code(), "ERR");
        assert_eq!(ErrorReply::WrongType.code(), "WRONGTYPE");
    }
}
