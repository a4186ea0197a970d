//! Counts what the connections of a user take, and enforces the user's limits.
//!
//! Commands beyond a rate are delayed, not refused. A refusal costs as much as most commands, and would let the rest of a
//! pipeline run without its `MULTI` or `SELECT`.

use super::LimitedUser;
use super::limits::UserLimits;
use crate::clients::Client;
use larder_request::error_reply::ErrorReply;
use larder_rules::rate_limiter::RateLimiter;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// What all connections of a user take of this node. It outlasts changes of the user.
#[derive(Default)]
pub struct UserUsage {
    connections: AtomicU64,
    requests: RateLimiter,
    bytes: RateLimiter,
    unsent: Mutex<UnsentReplies>,
    connections_refused: AtomicU64,
    connections_closed: AtomicU64,
    commands_delayed: AtomicU64,
}

/// The connections that have unsent replies, by their bytes and id.
#[derive(Default)]
struct UnsentReplies {
    clients: BTreeMap<(u64, u64), Arc<Client>>,
    bytes: u64,
}

impl UserUsage {
    /// The names and values of its counters, as in `ACL GETUSER`.
    pub fn counters(&self) -> [(&'static str, u64); 5] {
        [
            ("connections", self.connections.load(Relaxed)),
            ("reply-memory", self.unsent.lock().bytes),
            ("refused-connections", self.connections_refused.load(Relaxed)),
            ("closed-connections", self.connections_closed.load(Relaxed)),
            ("delayed-commands", self.commands_delayed.load(Relaxed)),
        ]
    }

    /// Forgets the delay that has built up under earlier limits.
    pub(super) fn reset_rates(&self) {
        self.requests.reset();
        self.bytes.reset();
    }
}

/// The share of one connection in the usage of its user. Dropping it returns the share.
pub struct UserQuota {
    client: Arc<Client>,
    usage: Arc<UserUsage>,
    limits: UserLimits,
    /// Whether it counts as a connection of the user.
    is_admitted: bool,
    command: CommandAdmission,
    reply_bytes: u64,
}

/// Whether the current command has been counted. One that waits for anything passes the gates several times.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CommandAdmission {
    Uncounted,
    Delayed { until_ms: u64, bytes: u64 },
    Admitted,
}

impl UserQuota {
    /// The quota of a connection after its user, or the user's limits, may have changed.
    pub fn renew(old: Option<Box<UserQuota>>, client: &Arc<Client>, user: LimitedUser) -> Box<UserQuota> {
        let LimitedUser { limits, usage } = user;
        let command = CommandAdmission::Uncounted;
        let Some(mut quota) = old.filter(|old| Arc::ptr_eq(&old.usage, &usage)) else {
            let client = client.clone();
            return Box::new(UserQuota { client, usage, limits, is_admitted: false, command, reply_bytes: 0 });
        };
        if quota.limits != limits {
            (quota.limits, quota.command) = (limits, command);
        }
        quota
    }

    /// Counts the connection, unless it counts already.
    ///
    /// # Errors
    ///
    /// If the user has too many connections. The error closes this one.
    pub fn admit_connection(&mut self) -> Result<(), ErrorReply> {
        let limit = self.limits.connections;
        let one_more = |count| (limit == 0 || count < limit).then_some(count + 1);
        if !self.is_admitted && self.usage.connections.try_update(Relaxed, Relaxed, one_more).is_err() {
            self.usage.connections_refused.fetch_add(1, Relaxed);
            return Err(ErrorReply::UserConnections);
        }
        self.is_admitted = true;
        Ok(())
    }

    /// Counts the current command with its size, once. Returns until when it has to wait, if it does. Commands of all
    /// connections get their turns in the order of their arrival.
    pub fn delay_command(&mut self, bytes: u64, now_ms: u64) -> Option<u64> {
        let until_ms = match self.command {
            CommandAdmission::Admitted => return None,
            CommandAdmission::Delayed { until_ms, .. } => until_ms,
            CommandAdmission::Uncounted => {
                let by_count = self.usage.requests.reserve(1, self.limits.requests_per_second, now_ms);
                let until_ms = by_count.max(self.usage.bytes.reserve(bytes, self.limits.bytes_per_second, now_ms));
                if until_ms > now_ms {
                    self.usage.commands_delayed.fetch_add(1, Relaxed);
                }
                until_ms
            }
        };
        let waits = until_ms > now_ms;
        self.command = if waits { CommandAdmission::Delayed { until_ms, bytes } } else { CommandAdmission::Admitted };
        waits.then_some(until_ms)
    }

    /// The size of the current command, if it waits for its turn.
    pub fn delayed_bytes(&self) -> Option<u64> {
        match self.command {
            CommandAdmission::Delayed { bytes, .. } => Some(bytes),
            CommandAdmission::Uncounted | CommandAdmission::Admitted => None,
        }
    }

    /// The user's `max-reply-memory`. 0 means no limit.
    pub fn reply_bytes_max(&self) -> u64 {
        self.limits.reply_bytes
    }

    /// Counts that the connection closes because of one reply.
    pub fn count_closed(&self) {
        self.usage.connections_closed.fetch_add(1, Relaxed);
    }

    /// Records that the current command has ended.
    pub fn end_command(&mut self) {
        self.command = CommandAdmission::Uncounted;
    }

    /// Counts bytes that were sent. They delay later commands.
    #[cold]
    pub fn count_sent(&self, bytes: u64, now_ms: u64) {
        self.usage.bytes.reserve(bytes, self.limits.bytes_per_second, now_ms);
    }

    /// Updates the size of the connection's unsent replies. While the user has too many, this closes the connection with
    /// the most, which may be another one.
    #[cold]
    pub fn set_reply_bytes(&mut self, bytes: u64) {
        let bytes = if self.client.is_killed() { 0 } else { bytes };
        let before = std::mem::replace(&mut self.reply_bytes, bytes);
        if before == bytes {
            return;
        }
        let mut unsent = self.usage.unsent.lock();
        if unsent.clients.remove(&(before, self.client.id)).is_some() {
            unsent.bytes -= before;
        }
        if bytes == 0 {
            return;
        }
        unsent.clients.insert((bytes, self.client.id), self.client.clone());
        unsent.bytes += bytes;
        while self.limits.reply_bytes > 0
            && unsent.bytes > self.limits.reply_bytes
            && let Some(((waiting, _), client)) = unsent.clients.pop_last()
        {
            unsent.bytes -= waiting;
            if client.kill() {
                self.usage.connections_closed.fetch_add(1, Relaxed);
                let address = &client.address;
                tracing::warn!(client = client.id, %address, waiting, "closed: its user exceeds max-reply-memory");
            }
        }
    }
}

impl Drop for UserQuota {
    fn drop(&mut self) {
        self.set_reply_bytes(0);
        self.usage.connections.fetch_sub(u64::from(self.is_admitted), Relaxed);
        // Otherwise clients that time out and reconnect would wait longer each time.
        if let CommandAdmission::Delayed { bytes, .. } = self.command {
            self.usage.requests.cancel(1, self.limits.requests_per_second);
            self.usage.bytes.cancel(bytes, self.limits.bytes_per_second);
        }
    }
}
