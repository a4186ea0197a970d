//! `ACL LOG`: denied calls and failed logins, and their counts for `INFO`.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Equal events within this time share an entry.
const GROUPED_MS: u64 = 60_000;

/// Why an entry exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DenialReason {
    Auth,
    Command,
    Key,
    Channel,
    Database,
    /// A certificate names no user.
    Certificate,
}

impl DenialReason {
    pub const ALL: [DenialReason; 6] = [
        DenialReason::Auth,
        DenialReason::Command,
        DenialReason::Key,
        DenialReason::Channel,
        DenialReason::Database,
        DenialReason::Certificate,
    ];

    pub fn name(self) -> &'static str {
        match self {
            DenialReason::Auth => "auth",
            DenialReason::Command => "command",
            DenialReason::Key => "key",
            DenialReason::Channel => "channel",
            DenialReason::Database => "database",
            DenialReason::Certificate => "tls-cert",
        }
    }

    /// The name of its counter in `INFO`.
    pub fn counter(self) -> &'static str {
        match self {
            DenialReason::Auth => "acl_access_denied_auth",
            DenialReason::Command => "acl_access_denied_cmd",
            DenialReason::Key => "acl_access_denied_key",
            DenialReason::Channel => "acl_access_denied_channel",
            DenialReason::Database => "acl_access_denied_db",
            DenialReason::Certificate => "acl_access_denied_tls_cert",
        }
    }
}

/// Where a call came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DenialContext {
    TopLevel,
    Transaction,
    Script,
}

impl DenialContext {
    pub fn name(self) -> &'static str {
        match self {
            DenialContext::TopLevel => "toplevel",
            DenialContext::Transaction => "multi",
            DenialContext::Script => "lua",
        }
    }
}

/// What equal events have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeniedCall {
    pub reason: DenialReason,
    pub context: DenialContext,
    /// The command, key or channel.
    pub object: Vec<u8>,
    pub user: Vec<u8>,
}

#[derive(Clone, Debug)]
pub struct AclLogEntry {
    pub call: DeniedCall,
    pub count: u64,
    /// The client's line in `CLIENT LIST` at the last event.
    pub client: String,
    pub id: u64,
    /// Milliseconds since 1970.
    pub created_ms: u64,
    pub updated_ms: u64,
}

#[derive(Default)]
pub struct AclLog {
    /// The latest first.
    entries: Mutex<VecDeque<AclLogEntry>>,
    next_id: AtomicU64,
    counts: [AtomicU64; DenialReason::ALL.len()],
}

impl AclLog {
    /// Adds an event, and keeps at most `len_max` entries.
    pub fn add(&self, call: DeniedCall, client: String, now_ms: u64, len_max: usize) {
        self.counts[call.reason as usize].fetch_add(1, Relaxed);
        let mut entries = self.entries.lock();
        let is_same = |entry: &AclLogEntry| entry.call == call && now_ms.saturating_sub(entry.updated_ms) <= GROUPED_MS;
        let entry = match entries.iter().position(is_same).and_then(|at| entries.remove(at)) {
            Some(entry) => AclLogEntry { count: entry.count + 1, client, updated_ms: now_ms, ..entry },
            None => {
                let id = self.next_id.fetch_add(1, Relaxed);
                AclLogEntry { call, count: 1, client, id, created_ms: now_ms, updated_ms: now_ms }
            }
        };
        entries.push_front(entry);
        entries.truncate(len_max);
    }

    /// The latest entries, at most `count`.
    pub fn latest(&self, count: usize) -> Vec<AclLogEntry> {
        self.entries.lock().iter().take(count).cloned().collect()
    }

    pub fn clear(&self) {
        self.entries.lock().clear();
    }

    /// The counters for `INFO`, with their names.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        DenialReason::ALL.into_iter().map(|reason| (reason.counter(), self.counts[reason as usize].load(Relaxed)))
    }

    /// Resets the counters, as `CONFIG RESETSTAT` does.
    pub fn reset_counts(&self) {
        self.counts.iter().for_each(|count| count.store(0, Relaxed));
    }
}
