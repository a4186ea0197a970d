//! Leases decide who loads a missing or stale value, and what the readers get in the meantime.
//!
//! An ordinary client that gets nil loads the value and sets it. So the first client to miss gets nil and, with it, the
//! *lease* to load the value. The others get the stale value, wait, or get nil after waiting long enough. (Nishtala et
//! al., "Scaling Memcache at Facebook", NSDI 2013, section 3.2.1, describe leases for clients that support them.) For a key
//! with a loader, the node holds the lease itself.
//!
//! A plain `GET` cannot promise a `SET`: the row may not exist, or the load may fail. So a lease also knows everyone else
//! who got nil. `turns` decides when one more of the waiting readers loads, and `open_loads` which writes may be outdated.

mod open_loads;
#[cfg(test)]
mod tests;
mod turns;

use super::RulePolicy;
use super::entry_state::StaleUse;
use open_loads::OpenLoads;
use std::time::Duration;
use turns::Turns;

/// The longest wait for a value that another client loads, if the rule does not say. It is longer than most loads, and
/// shorter than the second after which many client libraries give up.
const WAIT_DEFAULT: Duration = Duration::from_millis(900);

/// The longest wait for a value that another client loads under this rule.
pub fn lease_wait(policy: &RulePolicy) -> Duration {
    policy.lease_wait.or(policy.lease_wait_max).unwrap_or(WAIT_DEFAULT.min(policy.lease_time))
}

/// How long a value is kept that may have been read from the database before an invalidation.
pub const DOUBTFUL_TTL_MS: u64 = 1000;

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
    /// How long the key's last load took, unless a later one has failed.
    pub usual_ms: Option<u64>,
    turns: Turns,
    open_loads: OpenLoads,
    /// The connection of the last write, if that probably came from a load that began before an invalidation.
    outdated_writer: Option<u64>,
    /// Set if the last write was doubtful, and has lost part of its TTL.
    shortened: Option<ShortenedTtl>,
}

/// The expiry of a doubtful value and the one that its write asked for, as Unix times in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShortenedTtl {
    pub expiry_ms: u64,
    pub requested_ms: u64,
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
    pub sharing: Sharing,
    /// After this long without any request for the key, its load is taken to have ended without a value.
    pub silence_ms_max: u64,
    pub stale: StaleUse,
    /// Whether the client may be asked to load the value. If not, it gets the stale value or nil.
    pub may_load: bool,
    /// Whether the rule's limit on concurrent loads is reached.
    pub is_busy: bool,
}

/// Who uses the connection of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    /// One caller at a time, for all that is known. A pool may lend it to the next.
    Exclusive,
    /// Several callers of one client at once.
    Shared,
    /// The clients of another node, which tells them apart.
    Forwarded,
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

/// What a write of a value means for the lease of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeasedWrite {
    /// How long the load took, if the lease was held.
    pub took_ms: Option<u64>,
    /// Whether a client has got nil for the key, and may have loaded this value.
    pub answers_nil: bool,
    /// Whether the value may have been read from the database before an invalidation.
    pub is_doubtful: bool,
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
        let is_abandoned = !self.is_explicit && now_ms.saturating_sub(self.asked_ms) > request.silence_ms_max;
        self.asked_ms = now_ms;
        let has_stale = request.stale.if_error || request.stale.while_loading;
        let decision = match self.state {
            LeaseState::Held if request.stale.while_loading && is_abandoned => LeaseDecision::Nil,
            LeaseState::Held if request.stale.while_loading => LeaseDecision::Stale,
            LeaseState::Held => {
                self.wait_ms(connection, now_ms, request).map_or(LeaseDecision::Nil, LeaseDecision::Wait)
            }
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
        let is_own = self.holder == connection && request.sharing != Sharing::Forwarded;
        let is_overdue = !request.stale.while_loading && now_ms > self.since_ms + request.wait_ms;
        let is_held_by_plain_read = self.state == LeaseState::Held && !self.is_explicit && self.holder != 0;
        request.by_token
            && (self.state == LeaseState::Bypassed
                || is_held_by_plain_read && request.may_wait && !request.is_busy && (is_own || is_overdue))
    }

    /// Records that a client has got nil, and may write the key.
    pub fn count_nil(&mut self, connection: u64, now_ms: u64, request: &LeaseRequest) {
        if self.state != LeaseState::Held {
            self.rule_id = request.rule_id;
        } else if request.may_load {
            self.turns.add_loader(connection, now_ms, request, self.usual_ms);
        }
        if !request.by_token {
            self.open_loads.begin(request.token, now_ms, request.lease_ms);
            self.open_loads.add_reader(connection, request.may_load, now_ms);
        }
    }

    /// How long a connection waits for the load under way before it asks again. `None` if it should not wait.
    pub fn wait_ms(&self, connection: u64, now_ms: u64, request: &LeaseRequest) -> Option<u64> {
        let is_pointless = self.holder == connection
            && match request.sharing {
                // The loader itself may read again. Further reads come from callers to which a pool lent the connection.
                Sharing::Exclusive => self.turns.loads_of(connection) == 1,
                // Its fill could not pass the read.
                Sharing::Shared => self.is_next_write_outdated(connection, now_ms),
                Sharing::Forwarded => false,
            };
        let wait_ms = match () {
            () if self.state != LeaseState::Held || request.stale.while_loading || !request.may_wait => 0,
            // Callers would otherwise queue up, to fail one after another.
            () if request.by_token && self.failed_loads >= FAILED_LOADS_MAX && !request.is_busy => 0,
            () if request.by_token => request.wait_ms,
            () if is_pointless => 0,
            () => self.turns.wait_ms(now_ms, request, self.usual_ms),
        };
        Some(wait_ms.min(self.until_ms.saturating_sub(now_ms))).filter(|ms| *ms > 0)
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

    /// A value is about to be written. It is `is_verified` if it comes with the token of this lease.
    pub fn write(&mut self, connection: u64, sharing: Sharing, now_ms: u64, is_verified: bool) -> LeasedWrite {
        let is_held = self.state == LeaseState::Held;
        let answers_nil = self.state != LeaseState::Ended || self.has_open_loads(now_ms);
        // One caller that has read the key again after the deletion has the new value.
        let is_outdated = self.is_next_write_outdated(connection, now_ms)
            && (self.turns.loads_of(connection) == 0 || sharing != Sharing::Exclusive);
        self.open_loads.remove_reader(connection);
        let is_doubtful = !is_verified && self.open_loads.end(now_ms);
        self.outdated_writer = (is_doubtful && is_outdated).then_some(connection);
        self.shortened = None;
        let took_ms = is_held.then(|| now_ms.saturating_sub(self.since_ms));
        self.usual_ms = took_ms.filter(|_| !is_doubtful).or(self.usual_ms);
        LeasedWrite { took_ms, answers_nil, is_doubtful }
    }

    /// Whether a connection probably still loads a value from before an invalidation. If the key was never loaded, its nil
    /// may well have been for a missing row, so the value only gives way to another connection's load.
    fn is_next_write_outdated(&self, connection: u64, now_ms: u64) -> bool {
        self.open_loads.is_outdated(connection, now_ms)
            && (self.usual_ms.is_some() || self.state == LeaseState::Held && self.turns.loads_of(connection) == 0)
    }

    /// The key was incremented, so its nils were no loads. Returns how its TTL was shortened.
    pub fn note_counter(&mut self) -> Option<ShortenedTtl> {
        self.open_loads = OpenLoads::default();
        self.shortened.take()
    }

    /// A conditional write has found the key. It may have been the end of a load. Returns whether it has ended the lease.
    pub fn write_refused(&mut self, connection: u64, now_ms: u64) -> bool {
        if !self.has_open_loads(now_ms) {
            return false;
        }
        self.open_loads.remove_reader(connection);
        self.open_loads.end(now_ms);
        self.outdated_writer = None;
        self.end(false)
    }

    /// The key was written, or with `is_invalidation` deleted. Returns whether that has ended the lease.
    pub fn end(&mut self, is_invalidation: bool) -> bool {
        if is_invalidation {
            self.open_loads.invalidate();
            self.shortened = None;
        } else if self.has_outdated_value() {
            return false;
        }
        self.failed_loads = 0;
        self.turns = Turns::default();
        self.first_until_ms = None;
        self.outdated_writer = None;
        std::mem::replace(&mut self.state, LeaseState::Ended) != LeaseState::Ended
    }

    fn has_outdated_value(&self) -> bool {
        self.outdated_writer.is_some() && self.shortened.is_some()
    }

    /// Whether the key counts as missing for a connection, because its value is probably outdated. Its writer still reads it
    /// until another load begins.
    pub fn hides_value_from(&self, connection: u64) -> bool {
        self.has_outdated_value() && (self.state == LeaseState::Held || self.outdated_writer != Some(connection))
    }

    /// Whether a write from this connection is a fill that waiting readers may get.
    pub fn awaits_fill_from(&self, connection: u64, now_ms: u64) -> bool {
        self.turns.loads_of(connection) > 0 && !self.is_next_write_outdated(connection, now_ms)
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
        let is_contended = self.state == LeaseState::Held && self.asked_ms > self.since_ms;
        (self.rule_id != 0 || !is_running).then_some((self.rule_id, (is_running, is_contended, self.asked_ms)))
    }

    /// Whether an ordinary client has got nil for the key, and may be about to write it.
    pub fn has_open_loads(&self, now_ms: u64) -> bool {
        self.open_loads.has_any(now_ms)
    }

    /// Like [`LoadLease::has_open_loads`], but only until the first write.
    pub fn awaits_write(&self, now_ms: u64) -> bool {
        self.state != LeaseState::Ended && self.has_open_loads(now_ms)
    }

    /// Stores how the TTL of the value that is being written was shortened.
    pub fn set_shortened(&mut self, shortened: ShortenedTtl) {
        self.shortened = Some(shortened);
    }

    /// Whether the lease with this token is still held. No other client has been asked to load since.
    pub fn is_held_with(&self, token: u64) -> bool {
        self.state == LeaseState::Held && self.token == token
    }

    /// The token, if the lease is held.
    pub fn token(&self) -> Option<u64> {
        (self.state == LeaseState::Held).then_some(self.token)
    }

    /// A token from no later than the oldest nil that has had no write. Tokens order leases and invalidations.
    pub fn oldest_open_token(&self) -> Option<u64> {
        self.open_loads.oldest_token()
    }

    /// The number of failed loads in a row.
    pub fn failed_loads(&self) -> u8 {
        self.failed_loads
    }

    /// Whether nothing but its history would be lost with it. The result of the load may still count.
    pub fn is_timed_out(&self, now_ms: u64) -> bool {
        let until_ms = if self.state == LeaseState::Ended { 0 } else { self.until_ms };
        now_ms >= until_ms.max(self.open_loads.relevant_until_ms() + self.shortened.map_or(0, |_| DOUBTFUL_TTL_MS))
    }

    /// Whether the lease no longer influences any decision and may be removed.
    pub fn is_obsolete(&self, now_ms: u64) -> bool {
        self.is_timed_out(now_ms)
            && (self.state == LeaseState::Ended || now_ms >= self.until_ms.saturating_add(HISTORY_MS))
    }
}
