//! Why an import has failed.

use crate::audit::WriteCalls;
use crate::backlog::Shortfall;
use larder_base::duration;
use larder_tls::error::TlsConfigError;
use larder_wire::connection;
use std::time::Duration;

/// What to do about writes that only the source has, once clients use the target.
const REPAIR: &str = "compare the written keys on both sides, and correct them on the target. Do not simply repeat the \
                      commands: the target may have newer values, and a flush would delete all of its keys";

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
    /// Likewise.
    #[error("{0} is a Sentinel. Give the address of its primary as the {1}; INFO sentinel shows it")]
    IsSentinel(String, &'static str),
    #[error(
        "the target is not empty (keys: {0}). To overwrite its keys, and delete those that the source lacks, use --replace. \
         To keep them, use --merge"
    )]
    NotEmpty(u64),
    #[error(
        "the source has keys in database {number}, which {address} does not have. Start the target with --databases {} \
         or more; a Redis Cluster has only database 0", number + 1
    )]
    NoDatabase { address: String, number: u64 },
    #[error("the target is full: {0} Raise its maxmemory, and run the import again with --replace")]
    TargetFull(String),
    #[error("no key can be {action}, so the import stops: {cause}")]
    Unproven { action: &'static str, cause: Box<ImportError> },
    #[error(
        "other clients write to the target ({0}), so the import stops, and their keys stay. If they have switched, it is \
         not needed any more. Otherwise stop them and use --replace, or use --merge if they have keys of their own"
    )]
    ForeignWrites(WriteCalls),
    #[error(
        "the source has restarted or failed over, and may have lost data: it lacks keys or functions of the target, or has other \
         values. The target keeps its copies. If the source is right, run the import again with --replace"
    )]
    SourceLost,
    #[error(
        "the target has restarted or reset its statistics, and has keys or values that the source lacks. They may be old, \
         or the writes of other clients. If they can go, run the import again with --replace"
    )]
    TargetDiverged,
    #[error(
        "the target has restarted, failed over or been flushed, so the import cannot tell its keys from those of others. \
         Check the target's data, and run the import again with --merge --replace"
    )]
    OwnershipLost,
    #[error(
        "the source has lost {0} keys by eviction, so the import stops. Raise its maxmemory. To continue with the keys \
         that are left, run the import again with --replace"
    )]
    SourceEvicted(u64),
    #[error(
        "the {side} has failed over: {old} no longer takes its writes, but {new} does. An import needs that address"
    )]
    FailedOver { side: &'static str, old: String, new: String },
    #[error("{0}")]
    TooSlow(Shortfall),
    #[error(
        "the source changes faster than it is copied, so no scan ends. Raise --source-load, or choose a quieter time"
    )]
    Overflowing,
    #[error("the source does not report changes, so it can only be compared without writes. Use --cutover")]
    CannotVerify,
    #[error(
        "memcached cannot be followed or compared. Without --check, --follow, --verify and --cutover it warms up the target"
    )]
    OnlyWarmUp,
    #[error(
        "--merge does not work with memcached as the source. With --replace, a warm-up overwrites and deletes nothing"
    )]
    MergeUnused,
    #[error("--ttl-max is only for a memcached as the source; other keys keep their TTL")]
    TtlMaxUnused,
    #[error("the import was stopped before it was complete. To go on, run it again with --replace")]
    Stopped,
    #[error("the terminal has hung up")]
    HungUp,
    #[error("standard input is closed, so nobody can confirm a step. A script can give --yes")]
    InputClosed,
    #[error(
        "Sentinels watch {0}, and would take a pause for a failure. Permit CLIENT LIST and CLIENT KILL, so that the \
         import can prevent that, or remove the server from the Sentinels"
    )]
    Sentinels(String),
    #[error("the cutover is refused, and the source is not paused: {0}")]
    CutoverRefused(Box<ImportError>),
    #[error(
        "the last changes took longer than {0:?} to copy. Raise --pause-max, and stop the writers if the source cannot \
         be paused"
    )]
    PauseTooLong(Duration),
    #[error("the pause of the source has lapsed, or does not cover all of its primaries")]
    PauseLapsed,
    #[error("the switch was not confirmed within {}. Raise --switch-max if it needs longer", duration::format(*.0))]
    SwitchTooLong(Duration),
    #[error(
        "the target has restarted, failed over or become unreachable during the switch, and may lack keys. \
         The source has all of them, and takes writes again: point all clients at the source. A new import with --replace \
         discards what they have written to the target"
    )]
    TargetGone,
    #[error(
        "the target has restarted, failed over or become unreachable during the switch, and the source has too, or was \
         flushed, so either side may lack keys. Keep both, and compare them with --verify before any new import"
    )]
    BothGone,
    #[error("the replica {0} has left the source, and Sentinel may have promoted it")]
    ReplicaGone(String),
    #[error(
        "the cutover is not complete, and the source takes writes again: {cause}. The target lacks any write that has run \
         there since the pause{}. If all clients have switched, {REPAIR}. Otherwise point them at \
         the source, and run the import again with --replace, which discards their writes to the target",
        if writes.is_empty() { String::new() } else { format!(" ({writes})") }
    )]
    SwitchFailed { cause: Box<ImportError>, writes: WriteCalls },
    #[error(
        "the source has restarted, failed over or become unreachable during the switch. The target was equal to it, and \
         may have the only copy now. If the source has lost data, point all clients at the target, and do not use --replace"
    )]
    SourceGone,
    #[error(
        "clients still write to the source ({0}), and the target does not get those commands. Point them at the target. \
         Then {REPAIR}"
    )]
    LateWrites(WriteCalls),
    #[error("the switch is made, but it is unknown whether clients still write to the source: {0}")]
    Unwatched(Box<ImportError>),
    #[error("it has restarted, failed over or reset its statistics")]
    Uncounted,
    #[error(
        "the source refuses CLIENT PAUSE, so --yes cannot hold back its writers. Permit that command. Or leave out --yes, \
         stop the writers at \"Ready\", and then send a line to standard input"
    )]
    CannotPause,
    #[error(
        "{0}. Keep --merge in any new import, since --replace alone deletes the target's other keys. With --merge, keys \
         that the source has deleted meanwhile, or that clients have added to the target, stay until you delete them"
    )]
    InMerge(Box<ImportError>),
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
