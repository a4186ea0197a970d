//! Who sends the commands of a session, and what they run inside of.

use larder_store::PinOwner;

/// Who sends the commands of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionKind {
    /// A client of the Redis protocol.
    Client,
    /// A client of the memcached port, which knows no redirections.
    Memcached,
    /// A client of `sentinel-port`, which has commands and channels of its own.
    Sentinel,
    /// A replica of the cluster that follows the replication stream here.
    ClusterReplica,
    /// The node's primary, or its append-only file. These commands skip the gates and see expired keys.
    Primary,
    /// A node that transfers the keys of slots which this node is importing.
    SlotImport,
    /// A node that forwards the commands of its clients.
    Forwarder(ForwardedClients),
    /// The node itself: it works for a feature, or reads its stream to move slots.
    Background(WriteCause),
    /// A stand-in for a connection whose blocked command runs on another worker.
    Proxy,
}

/// Why a key is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteCause {
    Client,
    /// The node has loaded its value.
    Fill,
    /// Its TTL has ended, or a group that it belongs to was invalidated.
    Expiry,
    Eviction,
    /// The primary has written it, or the append-only file says so.
    Primary,
    /// Its slot is moving here.
    Import,
    /// The database behind the cache has changed.
    Origin,
    /// Another site has written it.
    Site,
}

/// What a forwarding node has said about the clients of one connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ForwardedClients {
    /// The node that they are connected to.
    pub node: Option<larder_cluster::id::Id>,
    /// Whether all are one user, whose permissions apply here, too.
    pub are_one_user: bool,
    /// The most bytes of one reply that they may get. 0 means no limit.
    pub reply_bytes_max: u64,
    pub after_interruption: AfterInterruption,
}

/// What becomes of a connection's commands after this node has held or refused one, for example for lack of its lease.
/// Clients may have given up during a hold, and no command may overtake a refused one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AfterInterruption {
    /// They run.
    #[default]
    Run,
    /// They are returned to the other node, which sends those again that may still run.
    Return,
    /// It has happened. All commands with keys are returned until the next `CLUSTER RESEND`.
    Returning,
}

impl SessionKind {
    pub fn write_cause(self) -> WriteCause {
        match self {
            SessionKind::Primary => WriteCause::Primary,
            SessionKind::SlotImport => WriteCause::Import,
            SessionKind::Background(cause) => cause,
            _ => WriteCause::Client,
        }
    }

    /// Whether another node of the cluster has already applied its size limits to the session's requests.
    pub fn is_relayed(self) -> bool {
        matches!(self, SessionKind::Forwarder(_) | SessionKind::SlotImport)
    }

    /// Notes that a command is held or refused before it starts.
    pub fn note_interruption(&mut self) {
        if let SessionKind::Forwarder(clients) = self
            && clients.after_interruption == AfterInterruption::Return
        {
            clients.after_interruption = AfterInterruption::Returning;
        }
    }

    /// See [`AfterInterruption::Returning`].
    pub fn is_returning(self) -> bool {
        matches!(
            self,
            SessionKind::Forwarder(ForwardedClients { after_interruption: AfterInterruption::Returning, .. })
        )
    }

    /// Whether the session repeats writes that a node has accepted earlier, by its own clock.
    pub fn is_replay(self) -> bool {
        matches!(self, SessionKind::Primary | SessionKind::SlotImport)
    }

    /// Whether the session's commands need no user, since a node of the cluster is responsible for them.
    pub(super) fn is_trusted(self) -> bool {
        match self {
            SessionKind::Client | SessionKind::Memcached | SessionKind::Sentinel | SessionKind::Proxy => false,
            SessionKind::Forwarder(clients) => !clients.are_one_user,
            SessionKind::ClusterReplica
            | SessionKind::Primary
            | SessionKind::SlotImport
            | SessionKind::Background(_) => true,
        }
    }
}

/// A running `EXEC` or script. It was admitted once, and its commands neither block nor wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AtomicRun {
    /// Whether the commands are those of a script, which may itself be part of a transaction.
    pub is_script: bool,
    /// Whether it holds the barrier. Its commands then lock their own stripes.
    pub holds_barrier: bool,
    /// Whether the node held the lease of its shard at the admission. That decides for all commands of the run.
    pub has_lease: bool,
    /// The reply to its first `TIME`, since 1970. The clock stands still for the rest of the run.
    pub time: Option<std::time::Duration>,
    /// Whether it can still end without leaving a part of its writes: a script outside of a transaction, until it writes.
    pub is_abortable: bool,
    /// Whether it is a transaction that only reads, and watches no key.
    pub is_read_only: bool,
    /// Whether its writes may depend on what it has read: a transaction that watches keys, or a script after a read.
    pub is_conditional: bool,
    /// Whether no room could be made before a transaction with scripts began.
    pub lacks_memory: bool,
    /// What its commands have spent of the work that they share.
    pub work_spent: usize,
    /// Keeps the keys that it has used from eviction.
    pub pin_owner: PinOwner,
}
