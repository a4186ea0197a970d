//! Whatever happens to west, east keeps every key that nobody deleted, and never goes back to an older value.
#![cfg(target_os = "linux")]

use super::*;
use larder_tests::wait_until;

const KEYS: usize = 100;

/// Sites with sessions, which have since seen more deletions than their budget holds. All keys share a slot.
fn aged_sites() -> TwoSites {
    let sites = TwoSites::start_with_clocks(&[("--site-memory", "64kb")]);
    let [mut east, mut west] = sites.clients();
    for_each(&mut east, 0..KEYS, "SET session:{a}# ann EX 900");
    for round in 0..6 {
        for_each(&mut east, 0..100, &format!("DEL session:{{a}}other:{round}:#"));
        sites.settle();
    }
    wait_for_each(&mut west, KEYS, "GET session:{a}#", "ann");
    sites
}

fn skip_an_hour(sites: &TwoSites) {
    [EAST, WEST].into_iter().for_each(|site| sites.nodes.set_clock(site, 3_600_000));
}

/// East has kept all sessions, and west gets them back.
#[track_caller]
fn check_sessions(sites: &TwoSites) {
    let [mut east, mut west] = sites.clients();
    check_each(&mut east, KEYS, "GET session:{a}#", "ann");
    wait_for_each(&mut west, KEYS, "GET session:{a}#", "ann");
    assert_eq!(figure(&mut east, "site_keys_dropped"), 0);
}

#[test]
fn a_partition_outlasts_the_idle_timeout() {
    let sites = aged_sites();
    let [mut east, mut west] = sites.clients();
    east.check("SET session:idle bob EX 900", "OK");
    sites.settle();
    sites.partition();
    check_each(&mut east, KEYS, "EXPIRE session:{a}# 86400", "1");
    skip_an_hour(&sites);
    wait_for_each(&mut west, KEYS, "GET session:{a}#", "nil");
    sites.heal();
    check_sessions(&sites);
    [east, west].iter_mut().for_each(|client| client.check("GET session:idle", "nil"));
}

#[test]
fn west_restarts_empty_and_many_keys_expire_there_while_it_is_cut_off() {
    let mut sites = TwoSites::start(&[("--site-memory", "64kb")]);
    for_each(&mut sites.nodes.client(EAST), 0..KEYS, "SET session:{a}# ann EX 900");
    sites.settle();
    let mut west = sites.empty_west();
    for_each(&mut west, 0..2000, "SET session:{a}brief# bob PX 20");
    wait_for_each(&mut west, 2000, "GET session:{a}brief#", "nil");
    sites.heal();
    check_sessions(&sites);
    check_each(&mut sites.nodes.client(EAST), 2000, "GET session:{a}brief#", "nil");
}

#[test]
fn west_evicts_sessions_that_east_extends() {
    let sites = aged_sites();
    let [mut east, mut west] = sites.clients();
    west.check("CACHE.RULE SET session: max-entries 10", "OK");
    wait_until("keys are evicted", || west.int("DBSIZE") <= 10);
    check_each(&mut east, KEYS, "EXPIRE session:{a}# 5000", "1");
    wait_for(&mut east, "INFO sites", "queue_bytes=0");
    west.check("CACHE.RULE DEL session: max-entries", "1");
    sites.settle();
    check_each(&mut east, KEYS, "EXPIRE session:{a}# 6000", "1");
    sites.settle();
    check_sessions(&sites);
}

/// Lets west run a command and crash. Returns a client of east, which has loaded products before the crash.
fn crash_west_after(sites: &mut TwoSites, command: &str) -> TestClient {
    let [mut east, mut west] = sites.clients();
    west.call(command);
    sites.settle();
    check_each(&mut east, KEYS, "SET product:# loaded", "OK");
    sites.settle();
    sites.nodes.kill(WEST);
    sites.run(WEST);
    sites.settle();
    east
}

#[test]
fn west_crashes_without_having_invalidated_anything() {
    let mut sites = TwoSites::start(&[]);
    check_each(&mut crash_west_after(&mut sites, "PING"), KEYS, "TTL product:#", "-1");
}

#[test]
fn west_crashes_after_all_its_invalidations_have_arrived() {
    let mut sites = TwoSites::start(&[]);
    check_each(&mut crash_west_after(&mut sites, "CACHE.CLEAR product:"), KEYS, "TTL product:#", "-1");
}

#[test]
fn west_crashes_after_deletions_in_east() {
    let mut sites = TwoSites::start(&[("--save", "3600 1")]);
    let mut east = sites.nodes.client(EAST);
    for_each(&mut east, 0..50, "DEL product:other#");
    check_each(&mut east, KEYS, "GET product:#", "nil");
    check_each(&mut east, KEYS, "SET product:# loaded", "OK");
    sites.settle();
    // The invalidations leave the queue with the process.
    sites.nodes.stop(EAST);
    let mut east = sites.run(EAST);
    sites.settle();
    sites.nodes.kill(WEST);
    sites.run(WEST);
    sites.settle();
    check_each(&mut east, KEYS, "TTL product:#", "-1");
}

#[test]
fn a_crash_in_a_partition_costs_only_the_slots_of_lost_invalidations() {
    let mut sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    check_each(&mut east, KEYS, "SET product:# loaded", "OK");
    sites.settle();
    sites.partition();
    west.check("DEL product:7", "0");
    wait_until("west notes the invalidation", || sites.nodes.data(WEST).join("site-west.undelivered").exists());
    sites.nodes.kill(WEST);
    sites.run(WEST);
    sites.heal();
    let ttls = for_each(&mut east, 0..KEYS, "TTL product:#");
    assert_eq!(Vec::from_iter((0..KEYS).filter(|key| ttls[*key] != "-1")), [7]);
    east.check("EXISTS product:7", "0");
}

#[test]
fn west_keeps_the_keys_of_its_snapshot_that_nobody_has_invalidated_since() {
    let mut sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    check_each(&mut west, KEYS, "SET product:# loaded", "OK");
    west.check("SAVE", "OK");
    west.check("DEL product:3", "1");
    east.check("DEL product:7", "0");
    sites.settle();
    sites.nodes.kill(WEST);
    let mut west = sites.run(WEST);
    sites.settle();
    let found = for_each(&mut west, 0..KEYS, "EXISTS product:#");
    assert_eq!(Vec::from_iter((0..KEYS).filter(|key| found[*key] == "0")), [3, 7]);
}

#[test]
fn west_keeps_what_it_has_loaded_since_an_empty_start() {
    let mut sites = TwoSites::start_with_clocks(&[]);
    sites.nodes.client(EAST).check("CACHE.CLEAR product:", "OK");
    sites.settle();
    sites.nodes.stop(EAST);
    sites.run(EAST);
    skip_an_hour(&sites);
    sites.partition();
    sites.nodes.kill(WEST);
    let mut west = sites.run(WEST);
    check_each(&mut west, KEYS, "GET product:#", "nil");
    check_each(&mut west, KEYS, "SET product:# loaded", "OK");
    sites.heal();
    check_each(&mut west, KEYS, "TTL product:#", "-1");
}

fn restart_west_from_a_snapshot(wait_before_the_crash: fn(&TwoSites)) {
    let mut sites = TwoSites::start_with_clocks(&[]);
    let [mut east, mut west] = sites.clients();
    for_each(&mut east, 0..5, "SET session:# admin EX 86400");
    sites.settle();
    west.check("SAVE", "OK");
    east.check_all(&["SET session:0 guest EX 900", "SET session:3 guest", "SET session:5 new"], "OK");
    east.check_all(&["EXPIRE session:1 900", "DEL session:2"], "1");
    wait_before_the_crash(&sites);
    sites.nodes.kill(WEST);
    skip_an_hour(&sites);
    wait_for_each(&mut east, 3, "GET session:#", "nil");
    let mut west = sites.run(WEST);
    wait_for(&mut west, "INFO sites", "site_catching_up:0");
    for client in [&mut west, &mut east] {
        assert_eq!(for_each(client, 0..6, "GET session:#"), ["nil", "nil", "nil", "guest", "admin", "new"]);
        sites.settle();
    }
}

#[test]
fn west_restarts_from_a_snapshot_with_overwritten_and_expired_values() {
    restart_west_from_a_snapshot(TwoSites::settle);
}

#[test]
#[ignore = "waits for tombstones to go; tests/long runs it"]
fn west_restarts_from_a_snapshot_after_the_tombstones_have_gone() {
    restart_west_from_a_snapshot(TwoSites::wait_until_tombstones_are_gone);
}

#[test]
#[ignore = "waits for tombstones to go; tests/long runs it"]
fn an_old_collection_is_not_new_again_after_a_restart() {
    let mut sites = TwoSites::start_with_clocks(&[("--save", "3600 1")]);
    let mut east = sites.nodes.client(EAST);
    east.check("HSET session:old user ann", "1");
    sites.wait_until_tombstones_are_gone();
    skip_an_hour(&sites);
    east.check("DEL session:other", "0");
    sites.wait_until_tombstones_are_gone();
    sites.nodes.stop(WEST);
    let mut west = sites.run(WEST);
    sites.settle();
    sites.partition();
    east.check("SET session:old earlier", "OK");
    east.check("DEBUG SLEEP 0.05", "OK");
    west.check("HSET session:old seen later", "1");
    sites.heal();
    for mut client in [east, west] {
        client.check_unordered("HVALS session:old", &["ann", "later"]);
    }
}
