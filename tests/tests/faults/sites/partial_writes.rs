//! A write to a part of a value never replaces a value that its site has not seen.

use super::*;
use larder_tests::wait_until;

const KEYS: usize = 20;

fn add_to_collections(client: &mut TestClient, element: &str) {
    for command in ["HSET session:h# @ v", "SADD session:s# @", "ZADD session:z# 1 @"] {
        check_each(client, KEYS, &command.replace('@', element), "1");
    }
}

#[track_caller]
fn check_collections(sites: &TwoSites) {
    for node in [EAST, WEST, WEST + 2] {
        let mut client = sites.nodes.client(node);
        wait_for_each(&mut client, KEYS, "HMGET session:h# east west", r#"["v", "v"]"#);
        wait_for_each(&mut client, KEYS, "SMISMEMBER session:s# east west", "[1, 1]");
        wait_for_each(&mut client, KEYS, "ZRANGE session:z# 0 -1", r#"["east", "west"]"#);
    }
}

#[test]
fn collections_that_a_warming_site_creates_are_merged() {
    let mut sites = TwoSites::start(&[]);
    add_to_collections(&mut sites.nodes.client(EAST), "east");
    sites.settle();
    let mut west = sites.empty_west();
    sites.run_replica(WEST);
    add_to_collections(&mut west, "west");
    sites.heal();
    check_collections(&sites);
}

#[test]
fn collections_that_a_site_creates_after_evicting_them_are_merged() {
    let mut sites = TwoSites::start(&[]);
    sites.run_replica(WEST);
    let [mut east, mut west] = sites.clients();
    add_to_collections(&mut east, "east");
    sites.settle();
    west.check("CACHE.RULE SET session: max-entries 5", "OK");
    wait_until("keys are evicted", || west.int("DBSIZE") <= 5);
    west.check("CACHE.RULE DEL session: max-entries", "1");
    add_to_collections(&mut west, "west");
    check_collections(&sites);
}

#[test]
fn a_field_is_merged_into_a_hash_that_is_too_large_to_cross() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    east.call_words(&["HSET", "session:h", "large", "x".repeat(9_000_000).as_str()]);
    wait_until("the hash stays in east", || figure(&mut east, "site_keys_oversized") > 0);
    sites.settle();
    west.check("HSET session:h seen yes", "1");
    wait_for(&mut east, "HGET session:h seen", "yes");
    wait_for(&mut west, "EXISTS session:h", "0");
    sites.settle();
    east.check("HSTRLEN session:h large", "9000000");
}

#[test]
fn only_whole_writes_and_deletions_replace_an_unseen_value() {
    let mut sites = TwoSites::start(&[]);
    let [mut east, _] = sites.clients();
    for_each(&mut east, 0..4, "SET session:# ann");
    east.check("HSET session:h old v", "1");
    sites.settle();
    let mut west = sites.empty_west();
    west.check_all(&["SET session:0 bob NX", "SET session:2 bob", "SET session:4 bob NX"], "OK");
    west.check("APPEND session:1 bob", "3");
    west.check_all(&["EXPIRE session:3 0", "DEL session:h"], "0");
    west.check("HSET session:h new v", "1");
    sites.heal();
    for mut client in [east, west] {
        assert_eq!(for_each(&mut client, 0..5, "GET session:#"), ["ann", "ann", "bob", "nil", "bob"]);
        client.check("HKEYS session:h", r#"["new"]"#);
    }
}

#[test]
fn merges_and_unions_into_an_unseen_value_keep_it() {
    let cases = [
        ("JSON.SET # $ true", "JSON.MERGE # $ 2", "JSON.GET #", r#""true""#),
        ("JSON.SET # $ true", "JSON.SET # $ 2 NX", "JSON.GET #", r#""true""#),
        ("SET # old", "BITOP OR # # bits", "GET #", "old"),
        ("SADD # old", "SUNIONSTORE # members #", "SCARD #", "2"),
        ("ZADD # 1 old", "ZUNIONSTORE # 2 # members", "ZCARD #", "2"),
        ("SADD # old", "SUNIONSTORE # members members", "SMEMBERS #", r#"["new"]"#),
    ];
    check_unseen_values(&cases);
}

#[test]
fn each_deletion_without_a_condition_ends_an_unseen_value() {
    let cases = [
        ("SET # old", "DELEX #", "EXISTS #", "0"),
        ("SET # old", "GETEX # PXAT 1", "EXISTS #", "0"),
        ("SET # old", "SET # new PXAT 1", "EXISTS #", "0"),
        ("SET # old", "MEMCACHED.TOUCH # touch -1", "EXISTS #", "0"),
        ("SET # old", "MEMCACHED.SET # set 0 -1 new 1", "EXISTS #", "0"),
        ("JSON.SET # $ 1", "JSON.DEL #", "EXISTS #", "0"),
        ("JSON.SET # $ 1", "JSON.DEL # $.part", "EXISTS #", "1"),
        ("SET # old", "DELEX # IFEQ other", "EXISTS #", "1"),
        ("SET # old", "SET # new NX PXAT 1", "EXISTS #", "1"),
    ];
    check_unseen_values(&cases);
}

#[test]
fn a_site_that_lacks_a_value_takes_members_or_time_from_it() {
    let cases = [
        ("SADD # a b", "SREM # a", "SMEMBERS #", r#"["b"]"#),
        ("SADD # a", "SREM # a other", "EXISTS #", "0"),
        ("SADD # a", "SREM # other", "SCARD #", "1"),
        ("HSET # a 1 b 2", "HDEL # a", "HKEYS #", r#"["b"]"#),
        ("ZADD # 1 a 2 b", "ZREM # a", "ZRANGE # 0 -1", r#"["b"]"#),
        ("SET # text", "SREM # text", "GET #", "text"),
        ("SET # v", "EXPIREAT # 4000000000", "EXPIRETIME #", "4000000000"),
        ("SET # v EXAT 3000000000", "EXPIREAT # 4000000000", "EXPIRETIME #", "3000000000"),
    ];
    check_unseen_values(&cases);
}

#[test]
fn an_emptied_site_rotates_tokens_and_a_later_write_wins() {
    for winner in ["latest", "deletion"] {
        let mut sites = TwoSites::start(&[]);
        let rule = format!("CACHE.RULE SET session: site-winner {winner}");
        let mut east = sites.nodes.client(EAST);
        east.check(&rule, "OK");
        check_each(&mut east, 3, "SADD session:# kept old", "2");
        sites.settle();
        let mut west = sites.empty_west();
        west.check(&rule, "OK");
        west.check("SADD session:0 new", "1");
        check_each(&mut west, 3, "SREM session:# old", "0");
        west.check("SADD session:1 old", "1");
        east.check("DEBUG SLEEP 0.01", "OK");
        east.check("SADD session:2 later", "1");
        sites.heal();
        for mut client in [east, west] {
            client.check_unordered("SMEMBERS session:0", &["kept", "new"]);
            client.check_unordered("SMEMBERS session:1", &["kept", "old"]);
            client.check_unordered("SMEMBERS session:2", &["kept", "later", "old"]);
        }
    }
}

#[test]
fn large_collections_gain_and_lose_members() {
    let sites = TwoSites::start(&[]);
    sites.partition();
    let [mut east, mut west] = sites.clients();
    let types = [("SADD", "", "SREM", "SCARD"), ("ZADD", "1", "ZREM", "ZCARD"), ("HSET", "", "HDEL", "HLEN")];
    for (add, score, remove, _) in types {
        let value = if add == "HSET" { "v" } else { "" };
        for key in ["grown", "shrunk"] {
            let members = String::from_iter((0..1000).map(|member| format!(" {score} m{member} {value}")));
            east.check(&format!("{add} session:{add}:{key}{members}"), "1000");
        }
        east.check("DEBUG SLEEP 0.01", "OK");
        check_each(&mut west, 300, &format!("{add} session:{add}:grown {score} m9# {value}"), "1");
        check_each(&mut west, 200, &format!("{remove} session:{add}:shrunk m#"), "0");
    }
    sites.heal();
    for mut client in [east, west] {
        for (add, _, _, count) in types {
            // 100 of the added members were there before.
            client.check(&format!("{count} session:{add}:grown"), "1200");
            client.check(&format!("{count} session:{add}:shrunk"), "800");
        }
    }
}

#[test]
fn a_removal_from_a_missing_value_outlasts_a_restart_or_failover() {
    for event in ["stop", "crash", "failover"] {
        let mut sites =
            TwoSites::start(&[("--appendonly", if event == "crash" { "yes" } else { "no" }), ("--save", "3600 1")]);
        sites.nodes.set(WEST + 2, "--user", "default on nopass ~* &* +@all -cache.site");
        let mut replica = sites.run_replica(WEST);
        sites.partition();
        let [mut east, mut west] = sites.clients();
        east.check("SADD session:tokens kept revoked", "2");
        east.check("DEBUG SLEEP 0.01", "OK");
        west.check("SREM session:tokens revoked", "0");
        west.check("SET session:last v", "OK");
        wait_for(&mut replica, "GET session:last", "v");
        if event == "stop" {
            sites.nodes.stop(WEST);
        } else {
            sites.nodes.kill(WEST);
        }
        if event == "failover" {
            replica.check_all(&["REPLICAOF NO ONE", "ACL SETUSER default +@all"], "OK");
            sites.proxies[WEST].set_target(sites.nodes.address(WEST + 2));
        } else {
            sites.run(WEST);
        }
        sites.proxies.iter().for_each(FaultProxy::heal);
        wait_for(&mut east, "SMEMBERS session:tokens", r#"["kept"]"#);
    }
}

/// Each case has a write in east, a command in west before that arrives, and a read with its reply in both sites.
#[track_caller]
fn check_unseen_values(cases: &[(&str, &str, &str, &str)]) {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    let with_key = |command: &str, number: usize| command.replace('#', &format!("session:{number}"));
    sites.partition();
    for (number, (write, ..)) in cases.iter().enumerate() {
        assert!(!east.call(&with_key(write, number)).is_error(), "{write}");
    }
    west.check_all(&["DEBUG SLEEP 0.01", "SET bits new"], "OK");
    west.check("SADD members new", "1");
    for (number, (_, command, ..)) in cases.iter().enumerate() {
        assert!(!west.call(&with_key(command, number)).is_error(), "{command}");
    }
    sites.heal();
    for (number, (_, _, read, expected)) in cases.iter().enumerate() {
        [&mut east, &mut west].into_iter().for_each(|client| client.check(&with_key(read, number), expected));
    }
}
