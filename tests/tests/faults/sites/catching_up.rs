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
fn a_site_that_hears_no_other_is_ready_after_the_timeout() {
    let mut sites = TwoSites::prepare(&[LONG_TIMEOUT]);
    let mut west = sites.run(WEST);
    let is_ready = || sites.subcommand(WEST, "health").status.success();
    assert!(!is_ready());
    west.check("CONFIG SET site-catch-up-timeout 100", "OK");
    wait_until("west is ready", is_ready);
}
