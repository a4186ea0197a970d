//! Why an import has failed.

use larder_tls::error::TlsConfigError;
use larder_wire::connection;
use std::time::Duration;

/// The texts say what to do, and never contain a password.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error("the {side} is not a valid address: {problem}")]
    Address { side: &'static str, problem: String },
    #[error("{0}")]
    Certificates(#[from] TlsConfigError),
    /// Those errors of a node for which an import has no advice of its own.
    #[error("{0}")]
    Node(larder_remote::NodeError),
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
    #[error("{address}: {error}")]
    Connection { address: String, error: connection::Error },
    #[error("the TLS handshake with {address} has failed: {error}. Check the port, and cacert and cert in the URL")]
    Handshake { address: String, error: connection::Error },
    #[error("{address} refuses the login: {reply}. Write the address as redis://USER:PASSWORD@HOST:PORT")]
    Login { address: String, reply: String },
    /// An error reply.
    #[error("{address} refuses {request}: {reply}")]
    Refused { address: String, request: String, reply: String },
    #[error("{address} sent an unexpected reply to {request}")]
    UnexpectedReply { address: String, request: &'static str },
    /// A node is loading, failing over or the like.
    #[error("{address} is not available: {reason}")]
    Unavailable { address: String, reason: String },
    #[error("the source and the target are the same server, or one replicates the other")]
    SameServer,
    /// The address, and the side that it is.
    #[error("{0} is a replica. Give the address of its primary as the {1}")]
    Replica(String, &'static str),
    #[error(
        "the target is not empty (keys: {0}). To overwrite its keys, and delete those that the source lacks, use --replace"
    )]
    NotEmpty(u64),
    #[error(
        "the source has keys in database {number}, which {address} does not have. Start the target with --databases {} \
         or more; a Redis Cluster has only database 0", number + 1
    )]
    NoDatabase { address: String, number: u64 },
    #[error("the target is full: {0} Raise its maxmemory, and run the import again with --replace")]
    TargetFull(String),
    #[error("the source does not report changes, so it can only be compared without writes. Use --cutover")]
    CannotVerify,
    #[error(
        "memcached cannot be followed or compared. Without --check, --follow, --verify and --cutover it warms up the target"
    )]
    OnlyWarmUp,
    #[error("--ttl-max is only for a memcached as the source; other keys keep their TTL")]
    TtlMaxUnused,
    #[error("the import was stopped before it was complete. To go on, run it again with --replace")]
    Stopped,
    #[error("the cutover is refused, and the source serves as before: {0}")]
    CutoverRefused(Box<ImportError>),
    #[error(
        "the last changes took longer than {0:?} to copy. Raise --pause-max, and stop the writers if the source cannot \
         be paused"
    )]
    PauseTooLong(Duration),
    #[error(
        "the pause of the source has lapsed, so it may have writes that the target lacks. If no client has switched, run \
         the import again with --replace"
    )]
    PauseLapsed,
    #[error("keys that were not copied: {0}")]
    NotCopied(u64),
    #[error("keys that differ: {0}")]
    Different(u64),
    #[error("the functions differ between the source and the target")]
    DifferentFunctions,
    #[error("the target has evicted {0} keys for lack of memory; raise maxmemory, or add nodes")]
    Evicted(u64),
}

impl ImportError {
    /// Whether the same work may succeed later.
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(self, Self::Connection { .. } | Self::Handshake { .. } | Self::Unavailable { .. })
    }
}
