//! The decisions of a lease, step by step.

use super::*;
use LeaseDecision::{Granted, Nil, Stale, Wait};

const BARE: LeaseRequest = LeaseRequest {
    token: 7,
    lease_ms: 1000,
    back_off_ms: 200,
    wait_ms: 0,
    is_gradual: false,
    may_wait: true,
    is_forwarded: false,
    is_reread: false,
    rule_id: 1,
    by_token: false,
    stale: StaleUse { while_loading: false, if_error: false },
    may_load: true,
    is_busy: false,
};

/// A lease that connection 1 has got at time 0.
fn granted(request: &LeaseRequest) -> LoadLease {
    let mut lease = LoadLease::default();
    assert_eq!(lease.request(1, 0, request), Granted);
    lease
}

#[test]
fn one_client_gets_the_lease_and_others_wait_or_get_nil() {
    let mut lease = granted(&BARE);
    assert_eq!(lease.request(2, 10, &BARE), Nil);
    let patient = LeaseRequest { wait_ms: 500, ..BARE };
    assert_eq!(lease.request(2, 10, &patient), Wait(500));
    assert_eq!(
        lease.request(1, 10, &LeaseRequest { is_reread: true, ..patient }),
        Nil,
        "the loader itself may read again"
    );
    assert_eq!(lease.request(1, 20, &patient), Wait(500), "a pool has lent the connection to further callers");
    assert_eq!(lease.request(1, 30, &LeaseRequest { stale: StaleUse::ALWAYS, ..patient }), Stale);
    assert_eq!(granted(&BARE).request(2, 900, &patient), Wait(100), "the lease ends before");
    assert_eq!(lease.write(120), Some(120));
}

const GRADUAL: LeaseRequest = LeaseRequest { wait_ms: 900, is_gradual: true, lease_ms: 10_000, ..BARE };

#[test]
fn readers_are_released_one_at_a_time_at_doubling_intervals() {
    let mut lease = granted(&GRADUAL);
    assert_eq!(lease.request(2, 10, &GRADUAL), Wait(50));
    for (now_ms, next) in [(60, Wait(120)), (180, Wait(240)), (420, Wait(480)), (900, Nil)] {
        assert_eq!([lease.request(2, now_ms, &GRADUAL), lease.request(3, now_ms, &GRADUAL)], [Nil, next]);
    }
    // Nobody waits for the key again until it is written or deleted.
    assert_eq!([lease.request(2, 10_000, &GRADUAL), lease.request(3, 10_000, &GRADUAL)], [Granted, Nil]);
    assert!(lease.end(None) && !lease.end(None));
    assert_eq!([lease.request(2, 11_000, &GRADUAL), lease.request(3, 11_000, &GRADUAL)], [Granted, Wait(60)]);
}

#[test]
fn readers_that_come_one_by_one_do_not_wait() {
    let mut lease = granted(&GRADUAL);
    (1..30).for_each(|number| assert_eq!(lease.request(2, number * 250, &GRADUAL), Nil));
}

#[test]
fn an_earlier_reader_that_set_nothing_leaves_a_crowd_protected() {
    let mut lease = granted(&GRADUAL);
    assert_eq!([lease.request(2, 5000, &GRADUAL), lease.request(3, 5000, &GRADUAL)], [Nil, Wait(60)]);
}

#[test]
fn a_wait_that_the_user_has_set_is_kept_until_four_loaders_have_set_nothing() {
    let patient = LeaseRequest { is_gradual: false, ..GRADUAL };
    let mut lease = granted(&patient);
    for now_ms in [0, 1000, 2000] {
        assert_eq!(lease.request(2, now_ms, &patient), Wait(900));
        assert_eq!(lease.request(2, now_ms + 900, &LeaseRequest { may_wait: false, ..patient }), Nil);
    }
    assert_eq!(lease.request(2, 4000, &patient), Nil);
    // Clients with a token still load one at a time: the first takes the overdue lease.
    let by_token = LeaseRequest { by_token: true, ..patient };
    assert_eq!([lease.request(2, 4000, &by_token), lease.request(3, 4000, &by_token)], [Granted, Wait(900)]);
}

#[test]
fn an_ended_lease_stays_while_a_write_may_be_outdated() {
    let mut filled = granted(&BARE);
    filled.forget_nils();
    assert!(filled.end(None) && filled.is_obsolete(10));
    let mut deleted = granted(&BARE);
    assert!(deleted.end(Some(5)) && !deleted.is_obsolete(999) && deleted.is_obsolete(1000));
    assert_eq!([deleted.take_purge(), deleted.take_purge(), filled.take_purge()], [Some(5), None, None]);
    let mut by_token = granted(&LeaseRequest { by_token: true, ..BARE });
    assert!(by_token.end(Some(5)) && by_token.is_obsolete(0), "its value is refused");
}

#[test]
fn clients_that_may_not_load_get_the_stale_value_or_nil() {
    let request = LeaseRequest { may_load: false, stale: StaleUse::ALWAYS, ..BARE };
    let mut lease = granted(&BARE);
    assert_eq!(lease.request(2, 10, &request), Stale);
    assert_eq!(lease.request(2, 10, &LeaseRequest { stale: StaleUse::default(), ..request }), Nil);
    lease.connection_closed(1);
    assert_eq!(lease.request(2, 10, &request), Nil);
    assert_eq!(lease.request(2, 10, &BARE), Granted);
}

#[test]
fn a_rule_without_a_wait_has_the_default() {
    let wait_ms = |rule: &str| lease_wait(&RulePolicy::parse(rule.split(' ')).expect("it is valid")).as_millis();
    assert_eq!(wait_ms("lease on"), 900);
    assert_eq!(wait_ms("lease on lease-time 100ms"), 100);
    assert_eq!(wait_ms("lease on lease-wait 5s"), 5000);
    assert_eq!(wait_ms("lease on lease-wait 0s"), 0);
}

#[test]
fn no_lease_is_granted_at_the_limit_of_concurrent_loads() {
    let mut lease = granted(&BARE);
    let busy = LeaseRequest { is_busy: true, wait_ms: 500, ..BARE };
    assert_eq!(lease.request(2, 10, &busy), Wait(500), "this one is being loaded");
    lease.connection_closed(1);
    assert_eq!(lease.request(2, 10, &busy), LeaseDecision::WaitForOtherLoad(500));
    assert_eq!(lease.request(2, 10, &LeaseRequest { stale: StaleUse::ALWAYS, ..busy }), Stale);
    assert_eq!(lease.request(2, 10, &LeaseRequest { wait_ms: 0, ..busy }), Nil);
    assert_eq!(lease.request(2, 20, &LeaseRequest { is_busy: false, ..busy }), Granted);
}

#[test]
fn a_token_identifies_one_lease() {
    let mut lease = granted(&BARE);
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
    let mut lease = granted(&BARE);
    assert!(!lease.connection_closed(2) && lease.connection_closed(1) && !lease.connection_closed(1));
    assert_eq!(lease.clone().write(5), None);
    assert_eq!(lease.request(2, 10, &BARE), Granted);
    assert_eq!(lease.request(3, 1009, &BARE), Nil);
    assert_eq!(lease.request(3, 1010, &BARE), Granted);
}

#[test]
fn a_reported_failure_equals_a_timeout() {
    let mut lease = granted(&BARE);
    assert!(!lease.fail(8, 10, &BARE) && lease.fail(7, 10, &BARE) && !lease.fail(7, 10, &BARE));
    assert_eq!(lease.request(2, 10, &BARE), Granted);
    let request = LeaseRequest { stale: StaleUse { while_loading: false, if_error: true }, ..BARE };
    assert!(lease.fail(7, 20, &request));
    assert_eq!([lease.request(2, 20, &request), lease.request(2, 419, &request)], [Stale; 2]);
    assert_eq!(lease.request(2, 420, &request), Granted);
}

#[test]
fn failed_loads_serve_the_stale_value_with_increasing_back_off() {
    let request = LeaseRequest { stale: StaleUse::ALWAYS, ..BARE };
    let mut lease = granted(&request);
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
    let mut lease = granted(&BARE);
    assert_eq!(lease.request(1, 1000, &BARE), Granted);
    assert_eq!(lease.request(1, 2000, &BARE), Granted);
    assert_eq!([lease.request(1, 3000, &BARE), lease.request(2, 3001, &BARE)], [Nil; 2]);
    assert_eq!(lease.request(2, 3799, &BARE), Nil);
    assert_eq!(lease.request(2, 3800, &BARE), Granted);
    assert!(!lease.is_obsolete(60_000) && lease.is_obsolete(64_800));
}
