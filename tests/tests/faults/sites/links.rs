//! Logins, sites that disagree, and changes that must not block a link.

use super::*;
use larder_tests::Node;
use std::time::Instant;

#[test]
fn a_link_logs_in_and_needs_all_keys() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    west.check("ACL SETUSER link on >secret ~product:* +cache.site", "OK");
    east.check("CONFIG SET site-user link site-password wrong", "OK");
    sites.proxies[WEST].cut();
    wait_for(&mut east, "INFO sites", "check site-user and site-password");
    east.check_all(&["SET session:a 1", "CONFIG SET site-password secret"], "OK");
    wait_for(&mut east, "INFO sites", "needs access to all keys");
    west.check("ACL SETUSER link ~* db=1", "OK");
    wait_for(&mut east, "INFO sites", "No permissions to access database");
    west.check("EXISTS session:a", "0");
    west.check("ACL SETUSER link alldbs", "OK");
    wait_for(&mut west, "GET session:a", "1");
}

#[test]
fn keys_cross_where_the_rules_agree_and_the_status_names_the_rest() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    let status = || sites.subcommand(EAST, "sites status");
    assert!(status().status.success());
    west.check("SET cart:1 own", "OK");
    east.check_all(&["CACHE.RULE SET cart: sites replicate", "SET cart:1 shared", "SET session:a 1"], "OK");
    wait_for(&mut west, "GET session:a", "1");
    wait_for(&mut east, "INFO sites", "state=rules-differ");
    let output = status();
    assert!(
        !output.status.success() && format!("{output:?}").contains("only here: 'cart:' sites replicate"),
        "{output:?}"
    );
    west.check("GET cart:1", "own");
    west.check("CACHE.RULE SET cart: sites replicate", "OK");
    wait_for(&mut west, "GET cart:1", "shared");
}

#[test]
fn sites_with_one_name_exchange_nothing() {
    let mut sites = TwoSites::prepare(&[]);
    sites.nodes.set(WEST, "--site", "east");
    sites.nodes.set(WEST, "--site-peer", &format!("west {}", sites.nodes.address(EAST)));
    let [mut one, mut other] = [EAST, WEST].map(|node| sites.run(node));
    one.check("SET session:a 1", "OK");
    wait_for(&mut one, "INFO sites", "state=name-conflict");
    wait_for(&mut other, "INFO sites", "give each site its own --site");
    assert_eq!((figure(&mut one, "sent_bytes"), other.int("DBSIZE")), (0, 0));
}

#[test]
#[cfg(target_os = "linux")]
fn a_wrong_clock_is_named_and_removes_no_session() {
    let sites = TwoSites::start_with_clocks(&[]);
    let [mut east, mut west] = sites.clients();
    west.check_all(&["SET session:a ann EX 900", "SET session:out bob"], "OK");
    sites.settle();
    sites.nodes.set_clock(WEST, 3_600_000);
    wait_for(&mut east, "INFO sites", "3600 s ahead");
    wait_for(&mut west, "INFO sites", "state=clocks-differ");
    west.check("DEL session:out", "1");
    west.check("GET session:a", "nil");
    wait_for(&mut east, "GET session:out", "nil");
    sites.nodes.set_clock(WEST, 0);
    east.check("SET session:out again", "OK");
    wait_for(&mut west, "MGET session:a session:out", r#"["ann", "again"]"#);
}

#[test]
fn a_silent_site_delays_no_request() {
    let mut sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    sites.nodes.pause(WEST);
    assert_eq!(for_each(&mut east, 0..2000, &format!("SET session:# {}", "x".repeat(10_000))), ["OK"; 2000]);
    wait_for(&mut east, "INFO sites", "does not answer");
    assert!(figure(&mut east, "lag_ms") > 1000 && figure(&mut east, "queue_bytes") > 0);
    sites.nodes.resume(WEST);
    wait_for(&mut west, "DBSIZE", "2001");
}

#[test]
fn a_change_above_the_request_limit_blocks_no_other() {
    let sites = TwoSites::start(&[("--proto-max-bulk-len", "1mb")]);
    let [mut east, mut west] = sites.clients();
    east.check("SET session:out ann", "OK");
    sites.settle();
    let key = format!("session:{}", "k".repeat(600_000));
    assert!(!east.call_words(&["SET", key.as_str(), "v".repeat(500_000).as_str()]).is_error());
    east.check("DEL session:out", "1");
    east.check("SETRANGE session:large 99999 x", "100000");
    wait_for(&mut west, "EXISTS session:out", "0");
    wait_for(&mut west, "STRLEN session:large", "100000");
    sites.settle();
    assert_eq!(east.call_words(&["STRLEN", key.as_str()]).as_int(), Some(500_000));
}

#[test]
#[ignore = "waits for large values; tests/long runs it"]
fn repeated_changes_of_a_large_set_cross_together() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    let ids = Vec::from_iter((0..30_000).map(|id| format!("{id:032}"))).join(" ");
    east.check(&format!("SADD session:index {ids}"), "30000");
    wait_for(&mut west, "SCARD session:index", "30000");
    let started = Instant::now();
    let before = figure(&mut east, "sent_bytes");
    for id in 0..250 {
        // Waiting for the small key keeps the changes in separate batches.
        east.check_all(&[&format!("SADD session:index {id}"), &format!("HSET session:{id} user ann")], "1");
        wait_for(&mut west, &format!("EXISTS session:{id}"), "1");
    }
    wait_for(&mut west, "SCARD session:index", "30250");
    // The set has 1 MB, so it crosses about once a second.
    let sent = figure(&mut east, "sent_bytes") - before;
    assert!(sent < (started.elapsed().as_secs() + 2) * 2_000_000, "{sent} bytes in {:?}", started.elapsed());
}

#[test]
fn a_node_without_a_site_refuses_the_field() {
    let Some(mut node) = Node::larder() else { return };
    node.check(RULES[0], "ERR this node belongs to no site: start it with --site NAME and --site-peer");
}
