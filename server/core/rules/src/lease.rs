//! Leases decide who loads a missing or stale value, and what the readers get in the meantime.
//!
//! An ordinary client that gets nil loads the value and sets it. So the first client to miss gets nil and, with it, the
//! *lease* to load the value. The others get the stale value, wait, or get nil after waiting long enough. (Nishtala et
//! al., "Scaling Memcache at Facebook", NSDI 2013, section 3.2.1, describe leases for clients that support them.) For a key
//! with a loader, the node holds the lease itself.
//!
//! A plain `GET` cannot promise a `SET`: the row may not exist, or the load may fail. So `turns` decides when one more
//! of the waiting readers loads, and `pools` ends waits that keep a loader from its connections. `habits` finds the clients
//! whose loader would wait for itself. The store's record of open misses knows everyone who got nil, and which of their writes a
//! purge has outdated.

mod habits;
mod pools;
#[cfg(test)]
mod tests;
mod turns;

use super::RulePolicy;
use super::entry_state::StaleUse;
pub use habits::{LoadHabit, LoadHabits, LoaderWrite};
pub use pools::{HostWaits, PoolProbe};
use std::time::Duration;
use turns::Turns;

/// The longest wait for a value that another client loads, if the rule does not say. It is longer than most loads, and
/// shorter than the second after which many client libraries give up.
const WAIT_DEFAULT: Duration = Duration::from_millis(900);

/// The longest wait for a value that another client loads under this rule.
pub fn lease_wait(policy: &RulePolicy) -> Duration {
    policy.lease_wait.or(policy.lease_wait_max).unwrap_or(WAIT_DEFAULT.min(policy.lease_time))
}

/// How many readers load a missing key if that takes `load_ms`, and nothing is known about its earlier loads.
pub fn loaders_of_first_load(load_ms: u64) -> u64 {
    turns::loaders_within(load_ms)
}

/// After this many failed loads in a row, a key without a stale value is exempt from leases for a while. Possibly no
/// client ever sets it.
const FAILED_LOADS_MAX: u8 = 3;

/// The back-off doubles with each failed load, up to this many times.
const BACK_OFF_SHIFT_MAX: u8 = 5;

/// For how long after its end a lease remembers failed loads, and that nobody sets its key.
const HISTORY_MS: u64 = 60_000;

/// The pause after this many failed loads in a row of a key that has a stale value.
pub fn back_off_ms(first_ms: u64, failed_loads: u8) -> u64 {
    first_ms << failed_loads.saturating_sub(1).min(BACK_OFF_SHIFT_MAX)
}

/// The lease of a key. Times are milliseconds of a monotonic clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoadLease {
    /// The connection that holds the lease, or 0.
    holder: u64,
    /// Identifies this lease among all that were granted.
    token: u64,
    since_ms: u64,
    until_ms: u64,
    /// Failed loads in a row.
    failed_loads: u8,
    state: LeaseState,
    /// Tells the leases of one rule from those of others. 0 if the node loads the key.
    rule_id: usize,
    /// When a client last asked for the key.
    asked_ms: u64,
    /// When the first load since the last write or deletion had to end.
    first_until_ms: Option<u64>,
    /// Whether the holder reports the end of its load, with its token.
    is_explicit: bool,
    /// The hashes of the tags that the holder has announced for its value.
    tag_hashes: Box<[u64]>,
    /// How long the slowest of the key's last loads took, unless a later one has failed.
    pub usual_ms: Option<u64>,
    turns: Turns,
    /// Until when an ordinary client that got nil may write the key. The lease stays until then, to hear of purges.
    nils_until_ms: u64,
    /// When the key was first purged since [`LoadLease::take_purge`], or a moment earlier.
    purged_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LeaseState {
    /// The holder is loading the value.
    Held,
    /// The last load failed. No client gets the lease for now.
    BackingOff,
    /// No client seems to set this key. All clients get nil for now.
    Bypassed,
    /// The holder has disconnected or failed. The next client to ask gets the lease.
    Free,
    /// The key was written or deleted. The next client to ask gets the lease.
    #[default]
    Ended,
}

/// A client's request for a missing or stale key: the limits of the rule, and what the client may get.
#[derive(Clone, Copy, Debug)]
pub struct LeaseRequest {
    /// The token of the lease, if it is granted.
    pub token: u64,
    /// Whether the client knows about leases, and presents the token with its value.
    pub by_token: bool,
    /// How long a load may take, and the back-off after a failed load.
    pub lease_ms: u64,
    pub back_off_ms: u64,
    /// Tells the leases of one rule from those of others. Not 0.
    pub rule_id: usize,
    /// The rule's `lease-wait`, and whether further readers are released to load before it is over.
    pub wait_ms: u64,
    pub is_gradual: bool,
    pub may_wait: bool,
    /// Whether it comes from another node, whose clients share the connection.
    pub is_forwarded: bool,
    /// Whether it may be the second read of a caller that is about to load the key.
    pub is_reread: bool,
    pub stale: StaleUse,
    /// Whether the client may be asked to load the value. If not, it gets the stale value or nil.
    pub may_load: bool,
    /// Whether the rule's limit on concurrent loads is reached.
    pub is_busy: bool,
}

/// What a client gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseDecision {
    /// Nil and the lease: the client should load the value.
    Granted,
    /// The stale value.
    Stale,
    /// No reply yet. The client asks again after at most this many milliseconds.
    Wait(u64),
    /// Like [`LeaseDecision::Wait`], but for the end of another key's load. No client is loading this key.
    WaitForOtherLoad(u64),
    /// Nil without the lease.
    Nil,
}

impl LoadLease {
    /// Gives the lease to the node itself, while it loads the key.
    pub fn grant_to_node(&mut self, token: u64, now_ms: u64, lease_ms: u64) {
        self.begin(0, token, now_ms, lease_ms);
        self.rule_id = 0;
    }

    fn begin(&mut self, holder: u64, token: u64, now_ms: u64, lease_ms: u64) {
        (self.holder, self.token, self.state) = (holder, token, LeaseState::Held);
        (self.since_ms, self.until_ms) = (now_ms, now_ms + lease_ms);
        self.first_until_ms.get_or_insert(self.until_ms);
        self.tag_hashes = Box::default();
    }

    /// Decides what a connection gets that asks for the key now.
    pub fn request(&mut self, connection: u64, now_ms: u64, request: &LeaseRequest) -> LeaseDecision {
        if self.state == LeaseState::Held && now_ms >= self.until_ms {
            self.record_failure(now_ms, request);
        }
        if self.yields_to(connection, now_ms, request) {
            self.state = LeaseState::Free;
        }
        if self.state != LeaseState::Held {
            self.rule_id = request.rule_id;
        }
        self.asked_ms = now_ms;
        let has_stale = request.stale.if_error || request.stale.while_loading;
        let decision = match self.state {
            LeaseState::Held if request.stale.while_loading => LeaseDecision::Stale,
            LeaseState::Held => self.wait_ms(now_ms, request).map_or(LeaseDecision::Nil, LeaseDecision::Wait),
            LeaseState::BackingOff if now_ms < self.until_ms && request.stale.if_error => LeaseDecision::Stale,
            LeaseState::Bypassed if now_ms < self.until_ms => LeaseDecision::Nil,
            _ if request.is_busy && has_stale => LeaseDecision::Stale,
            _ if request.is_busy && request.may_wait && request.wait_ms > 0 => {
                LeaseDecision::WaitForOtherLoad(request.wait_ms)
            }
            _ if request.is_busy || !request.may_load => LeaseDecision::Nil,
            _ => {
                self.begin(connection, request.token, now_ms, request.lease_ms);
                self.is_explicit = request.by_token;
                LeaseDecision::Granted
            }
        };
        if decision == LeaseDecision::Granted || decision == LeaseDecision::Nil && !request.by_token {
            self.count_nil(connection, now_ms, request);
        }
        decision
    }

    /// Whether a client with a token is next, because it reports the end of its load and the earlier readers may not.
    fn yields_to(&self, connection: u64, now_ms: u64, request: &LeaseRequest) -> bool {
        let is_own = self.holder == connection && !request.is_forwarded;
        let is_overdue = !request.stale.while_loading && now_ms > self.since_ms + request.wait_ms;
        request.by_token
            && (self.state == LeaseState::Bypassed
                || self.is_held_by_plain_read() && request.may_wait && !request.is_busy && (is_own || is_overdue))
    }

    /// Records that a client has got nil, and may write the key.
    pub fn count_nil(&mut self, connection: u64, now_ms: u64, request: &LeaseRequest) {
        if self.state != LeaseState::Held {
            self.rule_id = request.rule_id;
        } else if request.may_load {
            self.turns.add_loader(connection, now_ms, request, self.usual_ms);
        }
        if !request.by_token {
            self.nils_until_ms = self.nils_until_ms.max(now_ms + request.lease_ms);
        }
    }

    /// How long a reader waits for the load under way before it asks again. `None` if it should not wait.
    pub fn wait_ms(&self, now_ms: u64, request: &LeaseRequest) -> Option<u64> {
        if self.state != LeaseState::Held || request.stale.while_loading || !request.may_wait {
            return None;
        }
        // Callers with tokens would otherwise queue up, to fail one after another.
        let keeps_failing = self.failed_loads >= FAILED_LOADS_MAX && !request.is_busy;
        let wait_ms = if request.by_token {
            if keeps_failing { 0 } else { request.wait_ms }
        } else if request.is_reread {
            0
        } else {
            self.turns.wait_ms(now_ms, request, self.usual_ms)
        };
        Some(wait_ms.min(self.until_ms.saturating_sub(now_ms))).filter(|ms| *ms > 0)
    }

    /// The only reader that waits for the key gets nil early. If all turns have passed, nobody waits for the rest of the time.
    pub fn end_last_wait(&mut self, now_ms: u64, request: &LeaseRequest) {
        self.turns.end_last_wait(now_ms, request, self.usual_ms);
    }

    /// Records that the holder has not set the key in time.
    fn record_failure(&mut self, now_ms: u64, request: &LeaseRequest) {
        self.failed_loads = self.failed_loads.saturating_add(1);
        self.usual_ms = None;
        let pause_ms = back_off_ms(request.back_off_ms, self.failed_loads);
        (self.state, self.until_ms) = match () {
            () if request.stale.if_error => (LeaseState::BackingOff, now_ms + pause_ms),
            () if self.failed_loads >= FAILED_LOADS_MAX && !request.stale.while_loading => {
                (LeaseState::Bypassed, now_ms + pause_ms)
            }
            () => (LeaseState::Free, now_ms),
        };
    }

    /// The holder reports that it cannot load the key. Returns whether the token belongs to the current lease.
    pub fn fail(&mut self, token: u64, now_ms: u64, request: &LeaseRequest) -> bool {
        let was_held = self.is_held_with(token);
        if was_held {
            self.turns.remove_loader(self.holder);
            self.record_failure(now_ms, request);
        }
        was_held
    }

    /// Lets a client's lease last for `lease_ms` from now. With 0 it ends, and no failure is counted. Returns whether the
    /// token belongs to the current lease.
    pub fn renew(&mut self, token: u64, now_ms: u64, lease_ms: u64) -> bool {
        if !self.is_held_with(token) || self.holder == 0 {
            return false;
        }
        self.until_ms = now_ms + lease_ms;
        // A load that goes on, or that is called off, has not lapsed.
        self.first_until_ms = (lease_ms > 0).then_some(self.until_ms);
        self.asked_ms = now_ms;
        if lease_ms == 0 {
            self.connection_closed(self.holder);
        }
        true
    }

    /// Counts a failed load of the node, and returns how many have failed in a row. The node keeps the lease for as long
    /// as readers get that result.
    pub fn count_failure(&mut self) -> u8 {
        self.failed_loads = self.failed_loads.saturating_add(1);
        self.failed_loads
    }

    /// The node no longer needs the lease with this token.
    pub fn release_of_node(&mut self, token: u64) {
        if self.is_held_with(token) {
            self.state = if self.failed_loads > 0 { LeaseState::Free } else { LeaseState::Ended };
        }
    }

    /// A connection has closed. If it held the lease, the next client to ask gets it. Returns whether it did.
    pub fn connection_closed(&mut self, connection: u64) -> bool {
        let was_holder = self.state == LeaseState::Held && self.holder == connection;
        if was_holder {
            self.turns.remove_loader(connection);
            (self.holder, self.state) = (0, LeaseState::Free);
        }
        was_holder
    }

    /// A value is about to be stored. Returns how long its load took, if the lease is held.
    pub fn write(&mut self, now_ms: u64) -> Option<u64> {
        let took_ms = (self.state == LeaseState::Held).then(|| now_ms.saturating_sub(self.since_ms));
        // One quick load does not show that the next will be quick.
        let faded_ms = self.usual_ms.map_or(0, |usual_ms| usual_ms - usual_ms / 4);
        self.usual_ms = took_ms.map(|took_ms| took_ms.max(faded_ms)).or(self.usual_ms);
        took_ms
    }

    /// Every client that got nil has written the key, so a purge would outdate nothing.
    pub fn forget_nils(&mut self) {
        self.nils_until_ms = 0;
    }

    /// The key was written, or deleted at `purged_ms`. Returns whether that has ended the lease.
    pub fn end(&mut self, purged_ms: Option<u64>) -> bool {
        self.purged_ms = self.purged_ms.or(purged_ms);
        self.failed_loads = 0;
        self.turns = Turns::default();
        self.first_until_ms = None;
        std::mem::replace(&mut self.state, LeaseState::Ended) != LeaseState::Ended
    }

    /// When the key was first purged since the last call, if it was.
    pub fn take_purge(&mut self) -> Option<u64> {
        self.purged_ms.take()
    }

    /// Whether another reader has asked for the key during its load.
    pub fn is_contended(&self) -> bool {
        self.state == LeaseState::Held && self.asked_ms > self.since_ms
    }

    /// Whether a client has been asked to load the key since it was last written or purged.
    pub fn has_begun(&self) -> bool {
        self.state != LeaseState::Ended
    }

    /// Whether an ordinary client holds the lease, which does not report the end of its load.
    pub fn is_held_by_plain_read(&self) -> bool {
        self.state == LeaseState::Held && !self.is_explicit && self.holder != 0
    }

    /// Whether a write from this connection is a fill that waiting readers may get.
    pub fn awaits_fill_from(&self, connection: u64) -> bool {
        self.turns.loads_of(connection) > 0
    }

    /// Whether the time for a load has passed since the first nil, and no client has set the key.
    pub fn has_lapsed(&self, now_ms: u64) -> bool {
        self.first_until_ms.is_some_and(|until_ms| now_ms >= until_ms)
    }

    /// The connection that holds the lease.
    pub fn holder(&self) -> Option<u64> {
        (self.state == LeaseState::Held).then_some(self.holder)
    }

    /// The rule to whose share of a full table the lease counts, and its rank within that share. Low ranks are dropped first:
    /// leases that are over, and then those that no second reader has asked for. `None` for the node's own.
    pub fn eviction_rank(&self, now_ms: u64) -> Option<(usize, (bool, bool, u64))> {
        let is_running = !self.is_timed_out(now_ms);
        (self.rule_id != 0 || !is_running).then_some((self.rule_id, (is_running, self.is_contended(), self.asked_ms)))
    }

    /// Whether the lease with this token is still held. No other client has been asked to load since.
    pub fn is_held_with(&self, token: u64) -> bool {
        self.state == LeaseState::Held && self.token == token
    }

    /// The token, if the lease is held.
    pub fn token(&self) -> Option<u64> {
        (self.state == LeaseState::Held).then_some(self.token)
    }

    /// The token, if a client holds the lease that presents it with its value.
    pub fn explicit_token(&self) -> Option<u64> {
        if self.is_explicit && self.holder != 0 { self.token() } else { None }
    }

    /// Records which tags the value of the load with this token will have.
    pub fn set_tag_hashes(&mut self, token: u64, hashes: Box<[u64]>) {
        if self.is_held_with(token) {
            self.tag_hashes = hashes;
        }
    }

    /// The hashes of the tags that were announced under this token.
    pub fn tag_hashes(&self, token: u64) -> &[u64] {
        if self.token == token { &self.tag_hashes } else { &[] }
    }

    /// The number of failed loads in a row.
    pub fn failed_loads(&self) -> u8 {
        self.failed_loads
    }

    /// Whether nothing but its history would be lost with it. The result of the load may still count.
    pub fn is_timed_out(&self, now_ms: u64) -> bool {
        let until_ms = if self.state == LeaseState::Ended { 0 } else { self.until_ms };
        now_ms >= until_ms.max(self.nils_until_ms)
    }

    /// Whether the lease no longer influences any decision and may be removed.
    pub fn is_obsolete(&self, now_ms: u64) -> bool {
        self.is_timed_out(now_ms)
            && (self.state == LeaseState::Ended || now_ms >= self.until_ms.saturating_add(HISTORY_MS))
    }
}
