//! Loads under `sites replicate` that end before the purge of another site arrives.

use super::*;
use std::thread::sleep;
use std::time::Duration;

const RULE: &str = "lease on lease-time 1h lease-wait 1ms";

/// Stamps of one millisecond are in any order.
fn pass_stamps() {
    sleep(Duration::from_millis(5));
}

/// Returns the token.
fn take_lease(client: &mut TestClient, key: &str) -> String {
    let reply = client.text(&format!("CACHE.GET {key} LEASE 3600000"));
    let rest = reply.split_once("token").unwrap_or_else(|| panic!("no token in {reply}")).1;
    rest.split(|it: char| !it.is_ascii_digit()).find(|digits| !digits.is_empty()).unwrap().to_string()
}

/// A load of each kind, whose keys begin with a prefix. `between` runs after the reads.
fn load_in_west(sites: &TwoSites, prefix: &str, between: impl FnOnce()) -> String {
    let loads: [(&str, &[&str]); 8] = [
        ("GET #1", &["SET #1 v"]),
        ("GET #2", &["SETEX #2 900 v"]),
        ("GET #3", &["SET #3 v NX", "EXPIRE #3 900"]),
        ("GET #4", &["SET #4 v", "CACHE.TAG #4 t"]),
        ("MGET #5 #6", &["MSET #5 v #6 v"]),
        ("JSON.GET #7", &["JSON.SET #7 $ 1"]),
        ("GET #8", &["MULTI", "SET #8 v", "EXEC"]),
        ("GET #9", &["CACHE.SET #9 v EX 900 TAGS 1 t"]),
    ];
    let mut loaders = loads.map(|(read, _)| {
        let mut loader = sites.nodes.client(WEST);
        assert!(loader.text(&read.replace('#', prefix)).contains("nil"), "{read}");
        loader
    });
    let mut other = sites.nodes.client(WEST);
    let token = take_lease(&mut other, &format!("{prefix}10"));
    loaders[0].check(&format!("GET {prefix}11"), "nil");
    between();
    for (loader, (_, writes)) in loaders.iter_mut().zip(loads) {
        for write in writes {
            loader.text(&write.replace('#', prefix));
            pass_stamps();
        }
    }
    other.check(&format!("CACHE.FILL {prefix}10 {token} v EX 900"), "OK");
    // A pool brings the write on another connection.
    other.check(&format!("SET {prefix}11 v"), "OK");
    let keys = keys_of(prefix);
    other.check(&format!("EXISTS {keys}"), "11");
    keys
}

fn keys_of(prefix: &str) -> String {
    Vec::from_iter((1..=11).map(|number| format!("{prefix}{number}"))).join(" ")
}

#[test]
fn a_value_goes_if_it_is_set_before_a_purge_arrives_and_stays_afterwards() {
    for (options, purge) in [("", "DEL *"), ("site-winner deletion", "DEL *"), ("soft-ttl 1h", "CACHE.CLEAR #")] {
        let sites = TwoSites::start(&[]);
        sites.set_session_rule(&format!("{RULE} {options}"));
        let mut east = sites.nodes.client(EAST);
        let mut run_purge = |prefix: &str| {
            east.text(&purge.replace('*', &keys_of(prefix)).replace('#', prefix));
            pass_stamps();
        };
        run_purge("session:new:");
        sites.settle();
        let new = load_in_west(&sites, "session:new:", || {});
        sites.partition();
        let old = load_in_west(&sites, "session:old:", || run_purge("session:old:"));
        sites.heal();
        for mut client in sites.clients() {
            wait_until_gone(&mut client, &old);
            client.check(&format!("EXISTS {new}"), "11");
        }
    }
}

#[track_caller]
fn wait_until_gone(client: &mut TestClient, keys: &str) {
    wait_for_each(client, 1, &format!("EXISTS {keys}"), "0");
}

#[test]
fn an_old_load_does_not_replace_the_value_that_the_purging_site_has_loaded() {
    let sites = TwoSites::start(&[]);
    sites.set_session_rule(RULE);
    let [mut east, mut west] = sites.clients();
    sites.partition();
    west.check("GET session:1", "nil");
    east.check("DEL session:1", "0");
    east.check("GET session:1", "nil");
    east.check("SET session:1 new", "OK");
    sites.nodes.client(WEST).check("SET session:1 new", "OK");
    pass_stamps();
    west.check("SET session:1 old", "OK");
    sites.heal();
    for client in [&mut east, &mut west] {
        wait_until_gone(client, "session:1");
    }
    east.check("GET session:1", "nil");
    east.check("SET session:1 new", "OK");
    sites.settle();
    west.check("GET session:1", "new");
}

#[test]
fn a_purge_of_a_tag_or_prefix_ends_all_that_the_loader_has_written() {
    let sites = TwoSites::start(&[]);
    sites.set_session_rule(RULE);
    let [mut east, mut west] = sites.clients();
    sites.partition();
    let mut tagger = sites.nodes.client(WEST);
    tagger.check("GET session:tagged", "nil");
    west.check("GET session:page:header", "nil");
    east.check("CACHE.INVALIDATE t", "0");
    east.check("CACHE.CLEAR session:page:", "OK");
    pass_stamps();
    tagger.check("SET session:tagged old", "OK");
    tagger.check("CACHE.TAG session:tagged t", "1");
    west.check("SET session:page:header old", "OK");
    west.check("SET session:page:body old", "OK");
    sites.heal();
    for mut client in sites.clients() {
        wait_until_gone(&mut client, "session:tagged session:page:header session:page:body");
    }
}

#[test]
fn locks_and_writes_under_other_rules_win_against_an_earlier_deletion() {
    for (options, read, write) in [
        (RULE, "EXISTS session:1", "SET session:1 v NX"),
        ("lease on shorten-doubtful off", "GET session:1", "SET session:1 v"),
        ("lease off", "GET session:1", "SET session:1 v"),
    ] {
        let sites = TwoSites::start(&[]);
        sites.set_session_rule(options);
        let [mut east, mut west] = sites.clients();
        sites.partition();
        west.text(read);
        east.check("DEL session:1", "0");
        pass_stamps();
        west.check(write, "OK");
        sites.heal();
        east.check("GET session:1", "v");
        west.check("GET session:1", "v");
    }
}

#[test]
fn without_a_purge_the_later_write_wins_whenever_its_key_was_missed() {
    let sites = TwoSites::start(&[]);
    sites.set_session_rule(RULE);
    let [mut east, mut west] = sites.clients();
    sites.partition();
    west.check("GET session:1", "nil");
    pass_stamps();
    east.check("MSET session:1 earlier session:2 earlier", "OK");
    pass_stamps();
    west.check_all(&["SET session:1 later", "SET session:2 later"], "OK");
    sites.heal();
    for client in [&mut east, &mut west] {
        client.check("MGET session:1 session:2", r#"["later", "later"]"#);
    }
}
