//! Which of two concurrent changes wins: `site-winner`, locks, and clocks that were wrong.

use super::*;

/// In a partition, east ends the sessions 0 to 3. Then west changes the TTL of the first, and the values of 1 to 4.
#[track_caller]
fn check_logouts_against_later_writes(winner: &str, expected: [&str; 5]) {
    let sites = TwoSites::start(&[]);
    sites.set_session_rule(&format!("site-winner {winner}"));
    let [mut east, mut west] = sites.clients();
    for_each(&mut east, 0..5, "SET session:# ann EX 900");
    east.check("CACHE.TAG session:2 t", "1");
    sites.settle();
    sites.partition();
    east.check_all(&["DEL session:0", "DEL session:1", "CACHE.INVALIDATE t"], "1");
    east.check("CACHE.CLEAR session:3", "OK");
    west.check_all(&["DEBUG SLEEP 0.01", "SET session:0 ann EX 5000"], "OK");
    for_each(&mut west, 1..5, "SET session:# later EX 900");
    west.check("CACHE.TAG session:2 t", "1");
    sites.heal();
    for client in [&mut west, &mut east] {
        wait_for(client, "GET session:3", expected[3]);
        assert_eq!(for_each(client, 0..5, "GET session:#"), expected);
    }
    for_each(&mut west, 0..5, "SET session:# again");
    wait_for_each(&mut east, 5, "GET session:#", "again");
}

#[test]
fn a_rule_lets_deletions_win() {
    check_logouts_against_later_writes("deletion", ["nil", "nil", "nil", "nil", "later"]);
}

#[test]
fn a_rule_lets_the_latest_write_win() {
    check_logouts_against_later_writes("latest", ["ann", "later", "later", "later", "later"]);
}

#[test]
fn locks_hold_in_their_own_site() {
    let sites = TwoSites::start(&[]);
    sites.partition();
    for (mut client, name) in sites.clients().into_iter().zip(NAMES) {
        client.check("SET session:lock first NX EX 500", "OK");
        client.check_all(&["SET session:lock other NX EX 500", "SET session:lock other IFEQ other"], "nil");
        client.check_all(&["SETNX session:lock other", "MSETNX session:lock other"], "0");
        client.check(&format!("SET session:lock {name} IFEQ first"), "OK");
    }
    sites.heal();
    let [mut east, mut west] = sites.clients();
    west.check("GET session:lock", &east.text("GET session:lock"));
    east.check_all(&["DEL session:lock", "MSETNX session:lock next"], "1");
    sites.settle();
    [east, west].iter_mut().for_each(|client| client.check("GET session:lock", "next"));
}

#[test]
#[cfg(target_os = "linux")]
fn a_corrected_clock_undoes_no_logout() {
    let sites = TwoSites::start_with_clocks(&[]);
    let [mut east, mut west] = sites.clients();
    sites.nodes.set_clock(WEST, 86_400_000);
    wait_for(&mut west, "INFO sites", "state=clocks-differ");
    west.check("SET session:ahead ann", "OK");
    sites.nodes.set_clock(WEST, 0);
    sites.settle();
    [&mut west, &mut east].into_iter().for_each(|client| client.check("CACHE.INVALIDATE any", "0"));
    sites.settle();
    for_each(&mut east, 0..21, "SET session:# ann");
    sites.settle();
    sites.partition();
    for command in ["SET session:# earlier", "SET session:# changed"] {
        for_each(&mut west, 0..10, command);
        for_each(&mut east, 10..20, command);
    }
    east.check("DEBUG SLEEP 0.01", "OK");
    for_each(&mut east, 0..10, "DEL session:#");
    for_each(&mut west, 10..20, "DEL session:#");
    sites.heal();
    west.check("GET session:ahead", "ann");
    for mut client in [east, west] {
        check_each(&mut client, 20, "GET session:#", "nil");
        client.check("GET session:20", "ann");
    }
}
