//! Libraries give a replica a second at most. Each test repeats a wait so often that such delays exceed its time limit.

use larder_tests::chain::follow;
use larder_tests::{Node, WAIT_MAX, wait_until};
use std::time::Instant;

fn repeat_on_a_primary(mut round: impl FnMut(&mut Node)) {
    if Node::larder().is_none() {
        return;
    }
    let [mut primary, mut replica] = [(); 2].map(|()| Node::start_with(&[("--appendonly", "yes")]));
    follow(&mut replica, primary.address());
    wait_until("the link is up", || replica.info("master_link_status").as_deref() == Some("up"));
    let started = Instant::now();
    for number in 0..WAIT_MAX.as_secs() * 3 / 2 {
        round(&mut primary);
        assert!(started.elapsed() < WAIT_MAX, "only {number} rounds have ended");
    }
}

#[test]
fn waitaof_syncs_both_files_at_once() {
    repeat_on_a_primary(|primary| {
        primary.check("EVAL \"return redis.call('SET', KEYS[1], 'mine')\" 1 lock", "OK");
        primary.check("WAITAOF 1 1 0", "[1, 1]");
    });
}

#[test]
fn a_wait_in_one_pipeline_with_its_write_ends_once_that_is_acknowledged() {
    for policy in ["everysec", "always"] {
        repeat_on_a_primary(|primary| {
            primary.check(&format!("CONFIG SET appendfsync {policy}"), "OK");
            for (wait, expected) in [("WAIT 1 0", "1"), ("WAITAOF 1 0 0", "[1, *]"), ("WAITAOF 1 1 0", "[1, 1]")] {
                primary.send_raw(format!("SET key value\r\n{wait}\r\n"));
                primary.expect("OK");
                primary.expect_matches(expected);
            }
        });
    }
}

#[test]
fn a_replica_reconnects_at_once() {
    repeat_on_a_primary(|primary| {
        primary.check("CLIENT KILL TYPE replica", "1");
        primary.check("SET key value", "OK");
        primary.check("WAIT 1 0", "1");
    });
}
