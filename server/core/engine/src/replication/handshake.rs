//! The handshake of a replica: `REPLCONF` and `PSYNC`.

use larder_base::number::parse_i64;
use larder_cluster::id::Id;
use larder_persist::rdb::RdbVersion;

/// What a replica has announced with `REPLCONF`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaHandshake {
    /// Its port, and its address if that is not the one it connects from.
    pub port: u16,
    pub host: String,
    /// Whether it detects the end of a snapshot of unknown length (`capa eof`).
    pub supports_eof: bool,
    /// Whether it accepts a new replication id with a partial resync (`capa psync2`).
    pub supports_psync2: bool,
    /// Whether it is a Larder node, which reads the newest snapshot format.
    pub is_larder: bool,
    /// Whether it runs Redis 8 or later (`capa rdb-channel-repl`). Redis announces no version.
    pub is_redis_8: bool,
    /// The major version of a Valkey.
    pub valkey: Option<i64>,
    /// Whether it wants only the snapshot (`rdb-only`).
    pub wants_snapshot_only: bool,
    /// Whether the snapshot is to have only function libraries (`rdb-filter-only functions`).
    pub wants_functions_only: bool,
    /// Its id in this node's cluster, and the log index at which its data began.
    pub node: Option<Id>,
    pub memory: u64,
    /// Its number among the replicas, once it is one.
    pub number: Option<u64>,
}

impl ReplicaHandshake {
    /// The RDB version to send. Replicas that announce nothing get that of Redis 7.0.
    pub fn rdb_version(&self) -> RdbVersion {
        match self {
            ReplicaHandshake { is_larder: true, .. } => RdbVersion::V11,
            ReplicaHandshake { valkey: Some(9..), .. } => RdbVersion::Valkey,
            // It would exit when it gets fields that expire.
            ReplicaHandshake { valkey: Some(_), .. } => RdbVersion::Portable,
            ReplicaHandshake { is_redis_8: true, .. } | ReplicaHandshake { wants_snapshot_only: true, .. } => {
                RdbVersion::V10
            }
            _ => RdbVersion::Redis7,
        }
    }

    /// Sets the version that it announces. Only Valkey sends one.
    pub fn set_version(&mut self, version: &[u8]) {
        self.valkey = version.split(|&byte| byte == b'.').next().and_then(parse_i64);
    }
}

/// What a replica requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SyncRequest {
    /// To continue a history from an offset; `?` stands for none. The offset is that of the next byte, counted from 1.
    ///
    /// With `requests_takeover`, the sender was the primary of this node and asks it to take over.
    Partial { id: String, next: i64, requests_takeover: bool },
    /// A full resync in the style of Redis 2.6, whose reply is the snapshot itself.
    Full,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_receive_a_format_that_they_read() {
        let version_for = |version: &str| {
            let mut replica = ReplicaHandshake::default();
            replica.set_version(version.as_bytes());
            replica.rdb_version()
        };
        assert_eq!(["9.0.0", "9.1.2", "10.0.0"].map(version_for), [RdbVersion::Valkey; 3]);
        assert_eq!(
            ["8.1.9", "255.255", "", "x.9"].map(version_for),
            [RdbVersion::Portable, RdbVersion::Valkey, RdbVersion::Redis7, RdbVersion::Redis7]
        );
        assert_eq!(ReplicaHandshake { is_redis_8: true, ..ReplicaHandshake::default() }.rdb_version(), RdbVersion::V10);
        // A Larder node announces both.
        let replica = ReplicaHandshake { is_larder: true, valkey: Some(9), ..ReplicaHandshake::default() };
        assert_eq!(replica.rdb_version(), RdbVersion::V11);
    }
}
