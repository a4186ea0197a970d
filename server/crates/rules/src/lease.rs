//! Leases decide which client loads a missing or stale value, and what the other clients get in the meantime.
//!
//! An ordinary client that gets nil loads the value and sets it. So the first client to miss gets nil and, with it, the
//! *lease* to load the value. The others get the stale value, wait, or get nil after waiting long enough. (Nishtala et
//! al., "Scaling Memcache at Facebook", NSDI 2013, section 3.2.1, describe leases for clients that support them.)
//!
//! Many callers may share the connection that holds a lease, so its other requests get the stale value like those of
//! other connections. They wait only if the connection is known to be shared. Otherwise the load may be over without a
//! value, or a pool may need the connection for the write that the others wait for.

use super::RulePolicy;
use std::time::Duration;

/// How long clients wait for a value that another one loads, if the rule does not say. It is longer than most loads, and
/// shorter than the timeouts of most client libraries.
const WAIT_DEFAULT: Duration = Duration::from_millis(500);

/// How long clients wait for a value that another one loads under this rule.
pub fn lease_wait(policy: &RulePolicy) -> Duration {
    policy.lease_wait.unwrap_or(WAIT_DEFAULT.min(policy.lease_time))
}

/// After this many failed loads in a row, a key without a stale value is exempt from leases for a while. Possibly no
/// client ever sets it.
const FAILED_LOADS_MAX: u8 = 3;

/// The back-off doubles with each failed load, up to this many times.
const BACK_OFF_SHIFT_MAX: u8 = 5;

/// The lease of a key. Times are milliseconds of a monotonic clock.
#[derive(Clone, Debug, PartialEq, Eq)]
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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaseState {
    /// The holder is loading the value.
    Held,
    /// The last load failed. No client gets the lease for now.
    BackingOff,
    /// No client seems to set this key. All clients get nil for now.
    Bypassed,
    /// The holder has disconnected. The next client to ask gets the lease.
    Free,
}

/// A client's request for a missing or stale key: the limits of the rule, and what the client may get.
#[derive(Clone, Copy, Debug)]
pub struct LeaseRequest {
    /// The token of the lease, if it is granted.
    pub token: u64,
    /// How long a load may take, and the back-off after a failed load.
    pub lease_ms: u64,
    pub back_off_ms: u64,
    /// How long the client may wait. 0 if it must not.
    pub wait_ms: u64,
    /// How long it may wait if its own connection holds the lease.
    pub own_wait_ms: u64,
    /// Whether there is a stale value that may be served while another client loads, and after a failed load.
    pub has_stale: bool,
    pub has_stale_if_error: bool,
    /// Whether the client may be asked to load the value. If not, it gets the stale value or nil.
    pub may_load: bool,
    /// Whether the rule's limit on concurrent loads is reached.
    pub is_busy: bool,
}

impl LeaseRequest {
    /// The decision if no client is loading this key and the limit on concurrent loads is reached.
    pub fn decide_when_busy(&self) -> LeaseDecision {
        match self.wait_ms {
            _ if self.has_stale || self.has_stale_if_error => LeaseDecision::Stale,
            0 => LeaseDecision::Nil,
            wait_ms => LeaseDecision::WaitForOtherLoad(wait_ms),
        }
    }
}

/// What a client gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseDecision {
    /// Nil and the lease: the client should load the value.
    Granted,
    /// The stale value.
    Stale,
    /// No reply yet. The client waits for at most this many milliseconds.
    Wait(u64),
    /// Like [`LeaseDecision::Wait`], but for the end of another key's load. No client is loading this key.
    WaitForOtherLoad(u64),
    /// Nil without the lease.
    Nil,
}

impl LoadLease {
    /// Grants a new lease to the first client that asks.
    pub fn granted(connection: u64, now_ms: u64, request: &LeaseRequest) -> LoadLease {
        let until_ms = now_ms + request.lease_ms;
        LoadLease {
            holder: connection,
            token: request.token,
            since_ms: now_ms,
            until_ms,
            failed_loads: 0,
            state: LeaseState::Held,
        }
    }

    /// A lease that the node itself holds while it loads the key from an origin.
    pub fn of_node(token: u64, now_ms: u64, lease_ms: u64) -> LoadLease {
        let until_ms = now_ms + lease_ms;
        LoadLease { holder: 0, token, since_ms: now_ms, until_ms, failed_loads: 0, state: LeaseState::Held }
    }

    /// Decides what a connection gets that asks for the key now.
    pub fn request(&mut self, connection: u64, now_ms: u64, request: &LeaseRequest) -> LeaseDecision {
        if self.state == LeaseState::Held && now_ms >= self.until_ms {
            self.record_failure(now_ms, request);
        }
        let wait_ms = if self.holder == connection { request.own_wait_ms } else { request.wait_ms };
        match self.state {
            LeaseState::Held if request.has_stale => LeaseDecision::Stale,
            LeaseState::Held if wait_ms > 0 => LeaseDecision::Wait(wait_ms.min(self.until_ms - now_ms)),
            LeaseState::Held => LeaseDecision::Nil,
            LeaseState::BackingOff if now_ms < self.until_ms && request.has_stale_if_error => LeaseDecision::Stale,
            LeaseState::Bypassed if now_ms < self.until_ms => LeaseDecision::Nil,
            LeaseState::BackingOff | LeaseState::Bypassed | LeaseState::Free => self.grant(connection, now_ms, request),
        }
    }

    fn grant(&mut self, connection: u64, now_ms: u64, request: &LeaseRequest) -> LeaseDecision {
        if request.is_busy {
            return request.decide_when_busy();
        }
        if !request.may_load {
            return LeaseDecision::Nil;
        }
        *self = LoadLease { failed_loads: self.failed_loads, ..LoadLease::granted(connection, now_ms, request) };
        LeaseDecision::Granted
    }

    /// Records that the holder has not set the key in time.
    fn record_failure(&mut self, now_ms: u64, request: &LeaseRequest) {
        self.failed_loads = self.failed_loads.saturating_add(1);
        let back_off_ms = request.back_off_ms << (self.failed_loads - 1).min(BACK_OFF_SHIFT_MAX);
        (self.state, self.until_ms) = match () {
            () if request.has_stale_if_error => (LeaseState::BackingOff, now_ms + back_off_ms),
            () if self.failed_loads >= FAILED_LOADS_MAX => (LeaseState::Bypassed, now_ms + back_off_ms),
            () => (LeaseState::Free, now_ms),
        };
    }

    /// The holder reports that it cannot load the key. Returns whether the token belongs to the current lease.
    pub fn fail(&mut self, token: u64, now_ms: u64, request: &LeaseRequest) -> bool {
        let was_held = self.is_held_with(token);
        if was_held {
            self.record_failure(now_ms, request);
        }
        was_held
    }

    /// A connection has closed. If it held the lease, the next client to ask gets it. Returns whether it did.
    pub fn connection_closed(&mut self, connection: u64) -> bool {
        let was_holder = self.state == LeaseState::Held && self.holder == connection;
        if was_holder {
            (self.holder, self.state) = (0, LeaseState::Free);
        }
        was_holder
    }

    /// Whether the lease with this token is still held. No other client has been asked to load since.
    pub fn is_held_with(&self, token: u64) -> bool {
        self.state == LeaseState::Held && self.token == token
    }

    /// How long the load took, if the lease is held. Called when the key is set.
    pub fn load_time_ms(&self, now_ms: u64) -> Option<u64> {
        (self.state == LeaseState::Held).then(|| now_ms.saturating_sub(self.since_ms))
    }

    /// The token, if the lease is held.
    pub fn token(&self) -> Option<u64> {
        (self.state == LeaseState::Held).then_some(self.token)
    }

    /// The number of failed loads in a row.
    pub fn failed_loads(&self) -> u8 {
        self.failed_loads
    }

    /// Whether its time is over. The result of the load may still count.
    pub fn is_timed_out(&self, now_ms: u64) -> bool {
        now_ms >= self.until_ms
    }

    /// Whether the lease no longer influences any decision and may be removed.
    pub fn is_obsolete(&self, now_ms: u64) -> bool {
        // The number of failed loads still counts for a while.
        now_ms >= self.until_ms.saturating_add(60_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use LeaseDecision::{Granted, Nil, Stale, Wait};

    const BARE: LeaseRequest = LeaseRequest {
        token: 7,
        lease_ms: 1000,
        back_off_ms: 200,
        wait_ms: 0,
        own_wait_ms: 0,
        has_stale: false,
        has_stale_if_error: false,
        may_load: true,
        is_busy: false,
    };

    #[test]
    fn one_client_gets_the_lease_and_others_wait_or_get_nil() {
        let mut lease = LoadLease::granted(1, 0, &BARE);
        assert_eq!(lease.request(2, 10, &BARE), Nil);
        let patient = LeaseRequest { wait_ms: 500, ..BARE };
        assert_eq!(lease.request(2, 10, &patient), Wait(500));
        assert_eq!(lease.request(1, 10, &patient), Nil, "the connection already holds the lease");
        assert_eq!(
            lease.request(1, 10, &LeaseRequest { own_wait_ms: 20, ..patient }),
            Wait(20),
            "callers may share it"
        );
        assert_eq!(lease.request(1, 10, &LeaseRequest { has_stale: true, ..patient }), Stale);
        assert_eq!(lease.request(2, 900, &patient), Wait(100), "the lease ends before");
        assert_eq!(lease.request(2, 950, &LeaseRequest { has_stale: true, ..patient }), Stale);
        assert_eq!(lease.load_time_ms(120), Some(120));
    }

    #[test]
    fn clients_that_may_not_load_get_the_stale_value_or_nil() {
        let request = LeaseRequest { may_load: false, has_stale: true, ..BARE };
        let mut lease = LoadLease::granted(1, 0, &BARE);
        assert_eq!(lease.request(2, 10, &request), Stale);
        assert_eq!(lease.request(2, 10, &LeaseRequest { has_stale: false, ..request }), Nil);
        lease.connection_closed(1);
        assert_eq!(lease.request(2, 10, &request), Nil);
        assert_eq!(lease.request(2, 10, &BARE), Granted);
    }

    #[test]
    fn a_rule_without_a_wait_has_the_default() {
        let wait_ms = |rule: &str| lease_wait(&RulePolicy::parse(rule.split(' ')).expect("it is valid")).as_millis();
        assert_eq!(wait_ms("lease on"), 500);
        assert_eq!(wait_ms("lease on lease-time 100ms"), 100);
        assert_eq!(wait_ms("lease on lease-wait 5s"), 5000);
        assert_eq!(wait_ms("lease on lease-wait 0s"), 0);
    }

    #[test]
    fn no_lease_is_granted_at_the_limit_of_concurrent_loads() {
        let mut lease = LoadLease::granted(1, 0, &BARE);
        let busy = LeaseRequest { is_busy: true, wait_ms: 500, ..BARE };
        assert_eq!(lease.request(2, 10, &busy), Wait(500), "this one is being loaded");
        lease.connection_closed(1);
        assert_eq!(lease.request(2, 10, &busy), LeaseDecision::WaitForOtherLoad(500));
        assert_eq!(lease.request(2, 10, &LeaseRequest { has_stale: true, ..busy }), Stale);
        assert_eq!(lease.request(2, 10, &LeaseRequest { wait_ms: 0, ..busy }), Nil);
        assert_eq!(lease.request(2, 20, &LeaseRequest { is_busy: false, ..busy }), Granted);
    }

    #[test]
    fn a_token_identifies_one_lease() {
        let mut lease = LoadLease::granted(1, 0, &BARE);
        assert!(lease.is_held_with(7) && !lease.is_held_with(8));
        let next = LeaseRequest { token: 8, ..BARE };
        // The load is late, but no other client was asked to load.
        assert!(lease.is_held_with(7));
        assert_eq!(lease.request(2, 1000, &next), Granted);
        assert!(lease.is_held_with(8) && !lease.is_held_with(7));
        lease.connection_closed(2);
        assert!(!lease.is_held_with(8));
    }

    #[test]
    fn disconnected_and_late_holders_lose_the_lease() {
        let mut lease = LoadLease::granted(1, 0, &BARE);
        assert!(!lease.connection_closed(2) && lease.connection_closed(1) && !lease.connection_closed(1));
        assert_eq!(lease.load_time_ms(5), None);
        assert_eq!(lease.request(2, 10, &BARE), Granted);
        assert_eq!(lease.request(3, 1009, &BARE), Nil);
        assert_eq!(lease.request(3, 1010, &BARE), Granted);
    }

    #[test]
    fn a_reported_failure_equals_a_timeout() {
        let mut lease = LoadLease::granted(1, 0, &BARE);
        assert!(!lease.fail(8, 10, &BARE) && lease.fail(7, 10, &BARE) && !lease.fail(7, 10, &BARE));
        assert_eq!(lease.request(2, 10, &BARE), Granted);
        let request = LeaseRequest { has_stale_if_error: true, ..BARE };
        assert!(lease.fail(7, 20, &request));
        assert_eq!([lease.request(2, 20, &request), lease.request(2, 419, &request)], [Stale; 2]);
        assert_eq!(lease.request(2, 420, &request), Granted);
    }

    #[test]
    fn failed_loads_serve_the_stale_value_with_increasing_back_off() {
        let request = LeaseRequest { has_stale: true, has_stale_if_error: true, ..BARE };
        let mut lease = LoadLease::granted(1, 0, &request);
        let mut now = 0;
        for rest in [200, 400, 800, 1600, 3200, 6400, 6400] {
            assert_eq!(lease.request(2, now + 999, &request), Stale);
            now += 1000;
            assert_eq!(lease.request(2, now, &request), Stale, "no client gets the lease now");
            now += rest;
            assert_eq!(lease.request(2, now - 1, &request), Stale);
            assert_eq!(lease.request(3, now, &request), Granted);
        }
    }

    #[test]
    fn a_key_that_no_client_sets_is_exempt() {
        let mut lease = LoadLease::granted(1, 0, &BARE);
        assert_eq!(lease.request(1, 1000, &BARE), Granted);
        assert_eq!(lease.request(1, 2000, &BARE), Granted);
        assert_eq!([lease.request(1, 3000, &BARE), lease.request(2, 3001, &BARE)], [Nil; 2]);
        assert_eq!(lease.request(2, 3799, &BARE), Nil);
        assert_eq!(lease.request(2, 3800, &BARE), Granted);
        assert!(!lease.is_obsolete(60_000) && lease.is_obsolete(64_800));
    }
}
