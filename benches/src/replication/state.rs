//! The state of a primary and a replica, from `INFO replication`.

use crate::compare::ServerProcess;
use crate::query::query;
use std::io;

/// The state of a primary that should have one replica.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct PrimaryStatus {
    pub is_replica_online: bool,
    /// The size of the replication stream in bytes.
    pub offset: u64,
}

impl PrimaryStatus {
    /// Queries a primary.
    ///
    /// # Errors
    ///
    /// See [`query`].
    pub fn of(server: &ServerProcess) -> io::Result<PrimaryStatus> {
        query(server.address(), "INFO replication").map(|info| PrimaryStatus::read(&info))
    }

    fn read(info: &str) -> PrimaryStatus {
        let replica = field(info, "slave0").unwrap_or_default();
        PrimaryStatus {
            is_replica_online: replica.split(',').any(|part| part == "state=online"),
            offset: number(info, "master_repl_offset"),
        }
    }
}

/// The state of a server that should be a replica.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ReplicaStatus {
    /// Whether its resync is complete and the link is up.
    pub is_up: bool,
    /// Bytes of the replication stream that it has processed.
    pub offset: u64,
}

impl ReplicaStatus {
    /// Queries a replica.
    ///
    /// # Errors
    ///
    /// See [`query`].
    pub fn of(server: &ServerProcess) -> io::Result<ReplicaStatus> {
        query(server.address(), "INFO replication").map(|info| ReplicaStatus::read(&info))
    }

    fn read(info: &str) -> ReplicaStatus {
        ReplicaStatus {
            is_up: field(info, "master_link_status") == Some("up"),
            offset: number(info, "slave_repl_offset"),
        }
    }
}

fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
}

/// A numeric field, or 0 if it is missing.
fn number(info: &str, name: &str) -> u64 {
    field(info, name).and_then(|text| text.parse().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn primary_status_is_parsed() {
        let info = "# Replication\r\nrole:master\r\nconnected_slaves:1\r\n\
                    slave0:ip=127.0.0.1,port=7001,state=online,offset=28,lag=0\r\nmaster_repl_offset:42\r\n";
        assert_eq!(PrimaryStatus::read(info), PrimaryStatus { is_replica_online: true, offset: 42 });
        let waiting = info.replace("online", "wait_bgsave");
        assert_eq!(PrimaryStatus::read(&waiting), PrimaryStatus { is_replica_online: false, offset: 42 });
        assert_eq!(PrimaryStatus::read("role:master\r\n"), PrimaryStatus { is_replica_online: false, offset: 0 });
    }

    #[test]
    fn replica_status_is_parsed() {
        let info = "role:slave\r\nmaster_link_status:up\r\nslave_read_repl_offset:50\r\nslave_repl_offset:42\r\n";
        assert_eq!(ReplicaStatus::read(info), ReplicaStatus { is_up: true, offset: 42 });
        let down = "role:slave\r\nmaster_link_status:down\r\nmaster_sync_in_progress:1\r\nslave_repl_offset:-1\r\n";
        assert_eq!(ReplicaStatus::read(down), ReplicaStatus { is_up: false, offset: 0 });
    }
}
