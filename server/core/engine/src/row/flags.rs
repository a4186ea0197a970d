//! The flags of a command's row.

bitflags::bitflags! {
    /// The flags of a command, named as in Redis. Rows are constants, so they combine flags with `union` instead of `|`.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Flags: u64 {
        const WRITE = 1;
        const READONLY = 1 << 1;
        const DENYOOM = 1 << 2;
        const ADMIN = 1 << 3;
        const PUBSUB = 1 << 4;
        const NOSCRIPT = 1 << 5;
        const BLOCKING = 1 << 6;
        const LOADING = 1 << 7;
        const STALE = 1 << 8;
        const SKIP_MONITOR = 1 << 9;
        const SKIP_SLOWLOG = 1 << 10;
        const ASKING = 1 << 11;
        const FAST = 1 << 12;
        const NO_AUTH = 1 << 13;
        const NO_ASYNC_LOADING = 1 << 15;
        const NO_MULTI = 1 << 16;
        const ALLOW_BUSY = 1 << 17;
        const MOVABLEKEYS = 1 << 18;
        /// Internal: `CLIENT PAUSE WRITE` delays the command like a write.
        const MAY_REPLICATE = 1 << 14;
        const NO_MANDATORY_KEYS = 1 << 19;
        /// Internal: the command runs other commands, which may write.
        const RUNS_COMMANDS = 1 << 20;
        /// Internal: only the ACL category `@dangerous`.
        const DANGEROUS = 1 << 24;
        /// Internal: the ACL category `@keyspace` for a command of another group.
        const KEYSPACE = 1 << 25;
        /// Internal: the ACL category `@string` for a command of another group.
        const STRING = 1 << 21;
        /// Internal: the ACL category `@connection` for a command of another group.
        const CONNECTION = 1 << 26;
        /// Internal: the command is not in the ACL category of its group.
        const UNGROUPED = 1 << 27;
        /// Internal: the ACL categories of `ADMIN` without the flag itself.
        const ADMIN_CATEGORY = 1 << 28;
        /// Internal: allowed in RESP2 while the connection has subscriptions.
        const WHILE_SUBSCRIBED = 1 << 29;
        /// Internal: the command replies with push messages, which `CLIENT REPLY OFF` does not suppress.
        const ANSWERS_BY_MESSAGES = 1 << 30;
        /// Internal: the ACL categories `@set`, `@sortedset` and `@list`, since the command accepts any of these types.
        const COLLECTIONS = 1 << 31;

        /// Internal: the command gives the value of its first key to another key.
        const RELOCATES_KEY = 1 << 32;
        /// Internal: the choice of `CLIENT CACHING` applies to the command after this one.
        const KEEPS_CACHING = 1 << 33;
        /// Internal: the command counts as an access even after `CLIENT NO-TOUCH ON`.
        const ALWAYS_TOUCHES = 1 << 34;
        /// Internal: the command fails while snapshots cannot be written, so that monitoring notices.
        const REPORTS_DISK = 1 << 35;
        /// Internal: the command may occur in a replication stream, although it accesses no data.
        const IN_STREAM = 1 << 36;
        /// Internal: the following commands form a transaction.
        const STARTS_TRANSACTION = 1 << 37;
        /// Internal: the command runs at once after `MULTI`.
        const NOT_QUEUED = 1 << 38;
        /// Internal: the connection watches the keys until its next transaction.
        const WATCHES = 1 << 39;
        /// Internal: the first argument is the digest of a script, not its text.
        const BY_DIGEST = 1 << 40;
        /// Internal: the first argument is the name of a function.
        const BY_FUNCTION = 1 << 47;
        /// Internal: the command accesses neither keys nor locks.
        const LOCKS_NOTHING = 1 << 41;
        /// Internal: client libraries try the command unasked and go on without it, so `ACL LOG` leaves out its denial.
        const SKIP_ACL_LOG = 1 << 60;
        /// Internal: `CLIENT PAUSE` does not delay the command.
        const IGNORES_PAUSE = 1 << 42;
        /// Internal: under a rule, the command may get the lease of its key, or wait for it.
        const TAKES_LEASE = 1 << 43;
        /// Internal: a client may store a loaded value with the command.
        const FILLS = 1 << 53;
        /// Internal: the command asks the loader for missing keys.
        const READS_THROUGH = 1 << 56;
        /// Internal: the command tells an operator about a key, which is no use of the key.
        const INSPECTS_KEY = 1 << 46;
        /// Internal: the command runs the transaction that another has started.
        const ENDS_TRANSACTION = 1 << 44;
        /// Internal: another node may answer the command from a copy of the string.
        const READS_COPY = 1 << 48;
        /// Internal: the handler itself asks for further permissions of the user.
        const CHECKS_PERMISSIONS = 1 << 49;
        /// Internal: the command selects the database of the following ones.
        const SELECTS_DATABASE = 1 << 45;
        /// Internal: the command changes its connection in another way, so it must not run on one that nodes share.
        const CHANGES_CONNECTION = 1 << 50;
        /// Internal: a client may need the command to connect and to kill a long one, so it does not wait for that.
        const PASSES_LONG_RUN = 1 << 51;
        /// Internal: any node runs the command, whatever the slots of its shard channels.
        const IGNORES_SLOTS = 1 << 52;
        /// Internal: the command does not wait while a `RENAME` between shards holds its key.
        const PASSES_HOLD = 1 << 54;
        /// Internal: the reply waits for all replicas in sync, whatever the durability.
        const AWAITS_REPLICAS = 1 << 55;
        /// Internal: the reply has the only copy of what the command removes, so an error in its place would lose that.
        const POPS = 1 << 57;
        /// Internal: the first argument is a prefix, and the user needs write access to every key that begins with it.
        const WRITES_PREFIX = 1 << 58;
    }
}

impl Flags {
    const NAMES: [(Flags, &'static str); 19] = [
        (Flags::WRITE, "write"),
        (Flags::READONLY, "readonly"),
        (Flags::DENYOOM, "denyoom"),
        (Flags::ADMIN, "admin"),
        (Flags::PUBSUB, "pubsub"),
        (Flags::NOSCRIPT, "noscript"),
        (Flags::BLOCKING, "blocking"),
        (Flags::LOADING, "loading"),
        (Flags::STALE, "stale"),
        (Flags::SKIP_MONITOR, "skip_monitor"),
        (Flags::SKIP_SLOWLOG, "skip_slowlog"),
        (Flags::ASKING, "asking"),
        (Flags::FAST, "fast"),
        (Flags::NO_AUTH, "no_auth"),
        (Flags::NO_MANDATORY_KEYS, "no_mandatory_keys"),
        (Flags::NO_ASYNC_LOADING, "no_async_loading"),
        (Flags::NO_MULTI, "no_multi"),
        (Flags::ALLOW_BUSY, "allow_busy"),
        (Flags::MOVABLEKEYS, "movablekeys"),
    ];

    /// The names that `COMMAND INFO` shows. Internal flags have none.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        Flags::NAMES.into_iter().filter(move |(flag, _)| self.contains(*flag)).map(|(_, name)| name)
    }
}
