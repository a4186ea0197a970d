//! The loads that applications send, one for each row of the table.

use crate::generator::LoadPace;
use crate::keys::KeyDistribution;
use crate::workload::{Operation, WorkloadSpec};

/// A load, the server that it runs on, and what is measured.
#[derive(Clone, Copy, Debug)]
pub struct ApplicationLoad {
    pub name: &'static str,
    pub title: &'static str,
    pub figure: Figure,
    pub setup: ServerSetup,
    pub operation: Operation,
    pub value_length: usize,
    pub ttl: Option<u32>,
    pub connections: usize,
    pub depth: usize,
    pub pace: LoadPace,
    /// The keys that are stored before the measurement.
    pub stored: u64,
    /// The measured requests. Their number is fixed, so that all servers grow to the same number of keys.
    pub requests: u64,
}

/// What a row measures.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Figure {
    /// The server's CPU microseconds per request.
    Cpu,
    /// The CPU time of two nodes for a forwarded request, divided by that for a local one.
    Forwarding,
    /// The growth of resident memory per stored key.
    ResidentBytes,
    /// How many of the stored keys remain.
    KeysHeld,
}

/// How a server differs from one without files, limits and replicas.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ServerSetup {
    Plain,
    MemoryLimit(&'static str),
    /// The same with `allkeys-lru`, which Redis's configurations bring along.
    LruLimit(&'static str),
    Replica,
    FsyncEverySecond,
    FsyncAlways,
}

const NEW_KEYS: ApplicationLoad = ApplicationLoad {
    name: "set-ex",
    title: "`SET ... EX` of new keys, 300 B, pipelines of 16",
    figure: Figure::Cpu,
    setup: ServerSetup::Plain,
    operation: Operation::Set,
    value_length: 300,
    ttl: Some(600),
    connections: 50,
    depth: 16,
    pace: LoadPace::Closed,
    stored: 0,
    requests: 200_000,
};

const GET: ApplicationLoad = ApplicationLoad {
    name: "get-c50",
    title: "GET one at a time, 50 connections",
    operation: Operation::Get,
    value_length: 64,
    ttl: None,
    depth: 1,
    stored: 50_000,
    requests: 50_000,
    ..NEW_KEYS
};

const HSET: ApplicationLoad = ApplicationLoad {
    name: "hset",
    title: "`HSET` of new keys with a field of 300 B, pipelines of 16",
    operation: Operation::Hset,
    ttl: None,
    ..NEW_KEYS
};

const fn memory(name: &'static str, title: &'static str, value_length: usize, stored: u64) -> ApplicationLoad {
    ApplicationLoad { name, title, figure: Figure::ResidentBytes, value_length, stored, requests: 0, ..GET }
}

/// All loads, in the order of the table.
pub const ALL: [ApplicationLoad; 16] = [
    NEW_KEYS,
    ApplicationLoad {
        name: "evicting",
        title: "the same while evicting",
        setup: ServerSetup::MemoryLimit("40mb"),
        stored: 120_000,
        ..NEW_KEYS
    },
    ApplicationLoad {
        name: "lru",
        title: "the same while evicting with `allkeys-lru`",
        setup: ServerSetup::LruLimit("40mb"),
        stored: 120_000,
        ..NEW_KEYS
    },
    ApplicationLoad { name: "replica", title: "the same with one replica", setup: ServerSetup::Replica, ..NEW_KEYS },
    // The file stays below 64 MiB. A rewrite would run in a child process of Redis, whose time is not counted.
    ApplicationLoad {
        name: "aof-everysec",
        title: "the same with `appendfsync everysec`",
        setup: ServerSetup::FsyncEverySecond,
        requests: 150_000,
        ..NEW_KEYS
    },
    ApplicationLoad {
        name: "aof-always",
        title: "the same with `appendfsync always`, one at a time",
        setup: ServerSetup::FsyncAlways,
        depth: 1,
        requests: 15_000,
        ..NEW_KEYS
    },
    HSET,
    ApplicationLoad {
        name: "connect",
        title: "GET with a connection for each request",
        connections: 10,
        pace: LoadPace::Reconnecting,
        stored: 1_000,
        requests: 5_000,
        ..GET
    },
    ApplicationLoad {
        name: "info",
        title: "`INFO`",
        operation: Operation::Info,
        connections: 5,
        requests: 3_000,
        ..GET
    },
    GET,
    ApplicationLoad { name: "get-c200", title: "GET one at a time, 200 connections", connections: 200, ..GET },
    ApplicationLoad {
        name: "forwarded",
        title: "a forwarded GET in pipelines of 16, both nodes, against a local one",
        figure: Figure::Forwarding,
        depth: 16,
        requests: 400_000,
        ..GET
    },
    memory("memory-64b", "resident memory for a key with 64 B", 64, 1_000_000),
    memory("memory-300b", "resident memory for a key with 300 B", 300, 500_000),
    memory("memory-1kb", "resident memory for a key with 1 KB", 1_000, 200_000),
    ApplicationLoad {
        name: "memory-hashes",
        title: "hashes with a field of 300 B that fit into 64 MiB",
        figure: Figure::KeysHeld,
        setup: ServerSetup::MemoryLimit("64mb"),
        stored: 300_000,
        requests: 0,
        ..HSET
    },
];

impl ApplicationLoad {
    /// Whether it only needs GET and SET, and no settings.
    pub fn is_plain(&self) -> bool {
        matches!(self.operation, Operation::Get | Operation::Set) && self.setup == ServerSetup::Plain
    }

    /// Requests before the measurement, on the same connections.
    pub fn warmup_requests(&self) -> u64 {
        self.requests / 20
    }

    /// The writes before the measurement. `base` gives the protocol and the length of keys.
    pub fn fill_workload(&self, base: &WorkloadSpec) -> WorkloadSpec {
        WorkloadSpec {
            operation: self.operation.fill_operation(),
            has_hash_tag: self.figure == Figure::Forwarding,
            key_count: self.stored,
            members: 1,
            distribution: KeyDistribution::Sequential,
            value_length: self.value_length,
            ttl: self.ttl,
            ..base.clone()
        }
    }

    /// The measured requests. Reads find a stored key, and each write creates a key.
    pub fn workload(&self, base: &WorkloadSpec) -> WorkloadSpec {
        let stored = self.fill_workload(base);
        match stored.operation == self.operation {
            true => WorkloadSpec { prefix: b'n', key_count: self.warmup_requests() + self.requests, ..stored },
            false => WorkloadSpec { operation: self.operation, distribution: KeyDistribution::Uniform, ..stored },
        }
    }
}

impl ServerSetup {
    /// The flags that are added to the server's command line.
    pub fn flags(self) -> Vec<&'static str> {
        match self {
            Self::Plain | Self::Replica => Vec::new(),
            Self::MemoryLimit(size) => vec!["--maxmemory", size],
            Self::LruLimit(size) => vec!["--maxmemory", size, "--maxmemory-policy", "allkeys-lru"],
            Self::FsyncEverySecond => vec!["--appendonly", "yes", "--appendfsync", "everysec"],
            Self::FsyncAlways => vec!["--appendonly", "yes", "--appendfsync", "always"],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_load_has_valid_workloads() {
        let base = WorkloadSpec::standard(Operation::Get);
        for load in ALL {
            if load.stored > 0 {
                load.fill_workload(&base).check().unwrap();
            }
            if load.requests > 0 {
                load.workload(&base).check().unwrap();
            }
        }
    }
}
