//! A started site answers commands at once, but is not ready until it has caught up.

use super::*;
use larder_tests::{free_address, http, wait_until};

const LONG_TIMEOUT: (&str, &str) = ("--site-catch-up-timeout", "600000");

#[test]
fn a_site_is_ready_once_it_has_all_keys() {
    let mut sites = TwoSites::start(&[LONG_TIMEOUT]);
    let [mut east, _] = sites.clients();
    for_each(&mut east, 0..1000, &format!("SET session:# {}", "x".repeat(3000)));
    sites.settle();
    east.check("CONFIG SET site-sync-rate 30kb", "OK");
    let admin = free_address();
    sites.nodes.set(WEST, "--admin-port", &admin.port().to_string());
    let mut west = sites.empty_west();
    let succeeds = |node: usize, words: &str| sites.subcommand(node, words).status.success();
    let probes =
        || [succeeds(WEST, "health"), succeeds(WEST, "sites status"), http::get(admin, "/health/ready").status == 200];

    sites.proxies.iter().for_each(FaultProxy::heal);
    west.check("SET session:meanwhile bob", "OK");
    wait_for(&mut east, "GET session:meanwhile", "bob");
    wait_for(&mut west, "INFO sites", "state=syncing");
    assert_eq!((figure(&mut west, "site_catching_up"), probes()), (1, [false; 3]));
    assert!(succeeds(EAST, "health"));

    east.check("CONFIG SET site-sync-rate 0", "OK");
    wait_for(&mut west, "INFO sites", "site_catching_up:0");
    check_each(&mut west, 1000, "STRLEN session:#", "3000");
    wait_until("west is ready", || probes() == [true; 3]);
}

#[test]
fn a_replica_is_no_more_ready_than_its_primary() {
    for is_promoted in [false, true] {
        let mut sites = TwoSites::prepare(&[LONG_TIMEOUT]);
        sites.run(WEST);
        let mut replica = sites.run_replica(WEST);
        wait_for(&mut replica, "INFO sites", "site_catching_up:1");
        if is_promoted {
            sites.nodes.kill(WEST);
            replica.check("REPLICAOF NO ONE", "OK");
            wait_for(&mut replica, "INFO sites", "state=down");
        }
        assert!(!sites.subcommand(WEST + 2, "health").status.success());
        if is_promoted {
            replica.check("CONFIG SET site-catch-up-timeout 100", "OK");
        } else {
            sites.run(EAST);
        }
        wait_until("the node is ready", || sites.subcommand(WEST + 2, "health").status.success());
    }
}

#[test]
fn a_site_that_hears_no_other_is_ready_after_the_timeout() {
    let mut sites = TwoSites::prepare(&[LONG_TIMEOUT]);
    let mut west = sites.run(WEST);
    let is_ready = || sites.subcommand(WEST, "health").status.success();
    assert!(!is_ready());
    west.check("CONFIG SET site-catch-up-timeout 100", "OK");
    wait_until("west is ready", is_ready);
}

/// West has room for only some of the sessions, by a limit of its rule or of its memory.
fn sync_with_a_smaller_site(limits: &[&str]) {
    const SESSIONS: usize = 3000;
    let sites = TwoSites::start(&[("--compress-values", "no")]);
    let [mut east, mut west] = sites.clients();
    west.check_all(limits, "OK");
    for_each(&mut east, 0..SESSIONS, &format!("SET session:# {}", "x".repeat(3000)));
    // All writes are settled once the tombstone of a later deletion has gone.
    east.check("DEBUG SLEEP 0.01", "OK");
    east.check("DEL session:other", "0");
    wait_for(&mut east, "INFO sites", "site_tombstones:0");
    let held = for_each(&mut west, 0..SESSIONS, "EXISTS session:#");
    assert!(held.iter().filter(|reply| *reply == "1").count() < SESSIONS * 3 / 4, "west has room for most");

    let [syncs, sent] = ["syncs", "sent_bytes"].map(|name| figure(&mut east, name));
    // Any change of these rules starts a sync.
    [&mut east, &mut west].into_iter().for_each(|client| client.check("CACHE.RULE SET cart: sites replicate", "OK"));
    wait_long(WAIT_MAX, "the sync is over", || {
        let info = east.text("INFO sites");
        (figure(&mut east, "syncs") > syncs && info.contains("state=up"), info)
    });
    let sent = figure(&mut east, "sent_bytes") - sent;
    assert!(sent < 1_000_000, "the sync has sent {sent} bytes");
    assert_eq!(for_each(&mut west, 0..SESSIONS, "EXISTS session:#"), held);
    check_each(&mut east, SESSIONS, "EXISTS session:#", "1");
}

#[test]
fn a_sync_displaces_no_key_of_a_full_site() {
    sync_with_a_smaller_site(&["CACHE.RULE SET session: max-entries 300"]);
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_sync_displaces_no_key_at_the_memory_limit() {
    for policy in ["allkeys-lru", "noeviction"] {
        sync_with_a_smaller_site(&[&format!("CONFIG SET maxmemory 6mb maxmemory-policy {policy}")]);
    }
}
