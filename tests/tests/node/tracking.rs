//! Client tracking across several workers: which clients get which invalidations, and the tracking table.

use larder_client::resp::Reply;
use larder_tests::{Node, TestClient, wait_until};
use std::collections::BTreeMap;
use std::thread;

fn start() -> Node {
    Node::with_workers(4)
}

/// A connection that speaks RESP3 and is tracked.
#[track_caller]
fn tracked(node: &Node, options: &str) -> TestClient {
    let mut client = node.resp3();
    client.check(&format!("CLIENT TRACKING ON {options}"), "OK");
    client
}

fn invalidation(key: &str) -> String {
    format!(r#">["invalidate", ["{key}"]]"#)
}

const FLUSHED: &str = r#">["invalidate", nil]"#;

/// Expects no push on a RESP3 connection. Any earlier push is in flight by the time of the first reply.
#[track_caller]
fn check_no_push(client: &mut TestClient) {
    for text in ["1", "2"] {
        client.send(&format!("ECHO x{text}"));
        client.expect(&format!("x{text}"));
    }
}

#[test]
fn a_reader_gets_one_invalidation_for_any_change() {
    let mut node = start();
    let mut client = tracked(&node, "");
    for (key, change) in [
        ("a", "SET a 1"),
        ("a", "APPEND a 1"),
        ("a", "EXPIRE a 100"),
        ("a", "PERSIST a"),
        ("a", "RENAME a b"),
        ("b", "COPY c b REPLACE"),
        ("b", "DEL b"),
        ("h", "HSET h f v"),
        ("h", "HDEL h f"),
        ("l", "RPUSH l a"),
        ("l", "LMOVE l m LEFT LEFT"),
        ("x", "XADD x 1-1 f v"),
        ("z", "ZADD z 1 a"),
        ("z", "ZUNIONSTORE z 1 z"),
    ] {
        println!("{change}");
        node.check("SET c v", "OK");
        client.check_matches(&format!("EXISTS {key}"), "#");
        node.connect().call(change);
        client.expect(&invalidation(key));
        node.connect().call(change);
        check_no_push(&mut client);
    }
}

#[test]
fn tracking_ignores_databases_and_covers_transactions() {
    let mut node = start();
    let mut client = tracked(&node, "");
    client.check("MGET a b", "[nil, nil]");
    node.check("SELECT 3", "OK");
    node.check("SET a 1", "OK");
    client.expect(&invalidation("a"));
    node.check("MULTI", "OK");
    node.check_all(&["SET b 1", "SET b 2", "SET c 1"], "QUEUED");
    node.check("EXEC", "[OK, OK, OK]");
    client.expect(&invalidation("b"));
    check_no_push(&mut client);
    // What it reads in a transaction is tracked.
    client.check("MULTI", "OK");
    client.check("GET d", "QUEUED");
    client.check("EXEC", "[nil]");
    node.check("SET d 1", "OK");
    client.expect(&invalidation("d"));
}

#[test]
fn expiry_and_eviction_send_invalidations() {
    let mut node = start();
    let mut client = tracked(&node, "");
    node.check("SET a v PX 5000", "OK");
    client.check("GET a", "v");
    client.expect(&invalidation("a"));
    node.check("SET b v", "OK");
    client.check("GET b", "v");
    node.check("CONFIG SET maxmemory-policy allkeys-random", "OK");
    // Other servers refuse the setting.
    node.call("CONFIG SET compress-values no");
    node.check("CONFIG SET maxmemory 32mb", "OK");
    let fill = "for i = 1, 100 do redis.call('SET', ARGV[1] .. i, string.rep('x', 100000)) end";
    let mut number = 0;
    wait_until("the key is evicted", || {
        number += 1;
        node.call(&format!("EVAL \"{fill}\" 0 other:{number}:"));
        node.text("EXISTS b") == "0"
    });
    client.expect(&invalidation("b"));
}

#[test]
fn a_flush_notifies_all_tracking_clients_including_the_caller() {
    let mut node = start();
    let mut reader = tracked(&node, "");
    let mut other = tracked(&node, "BCAST PREFIX p");
    let mut own = tracked(&node, "NOLOOP");
    for flush in ["FLUSHALL", "FLUSHDB", "FLUSHALL ASYNC"] {
        reader.call("GET a");
        node.check(flush, "OK");
        [&mut reader, &mut other, &mut own].iter_mut().for_each(|client| client.expect(FLUSHED));
        node.check("SET a 1", "OK");
        check_no_push(&mut reader);
    }
    own.send("FLUSHALL");
    own.expect("OK");
    own.expect(FLUSHED);
}

#[test]
fn own_invalidations_follow_the_reply_unless_noloop_is_set() {
    let node = start();
    let mut client = tracked(&node, "");
    client.check("GET a", "nil");
    client.send_raw("SET a 1\r\nPING\r\n");
    client.expect("OK");
    client.expect(&invalidation("a"));
    client.expect("PONG");
    let mut silent = tracked(&node, "NOLOOP");
    silent.call("GET a");
    silent.check("SET a 2", "OK");
    check_no_push(&mut silent);
    silent.call("GET a");
    node.connect().check("SET a 3", "OK");
    silent.expect(&invalidation("a"));
}

#[test]
fn opt_in_remembers_what_follows_caching_yes() {
    let mut node = start();
    let mut client = tracked(&node, "OPTIN");
    client.check("GET a", "nil");
    client.check("CLIENT CACHING YES", "OK");
    client.check("GET b", "nil");
    client.check("GET c", "nil");
    client.check("CLIENT CACHING YES", "OK");
    client.check("MULTI", "OK");
    client.check("GET d", "QUEUED");
    client.check("EXEC", "[nil]");
    client.check("GET e", "nil");
    for key in ["a", "b", "c", "d", "e"] {
        node.check(&format!("SET {key} 1"), "OK");
    }
    client.expect(&invalidation("b"));
    client.expect(&invalidation("d"));
    check_no_push(&mut client);
    client.check("CLIENT CACHING NO", "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.");
}

#[test]
fn client_caching_applies_to_the_next_non_client_command() {
    let mut node = start();
    let mut client = tracked(&node, "OPTIN");
    for (between, is_tracked) in
        [("CLIENT ID", true), ("CLIENT SETNAME me", true), ("PING", false), ("NOSUCH", false), ("GET", false)]
    {
        client.check("CLIENT CACHING YES", "OK");
        client.call(between);
        client.call("GET a");
        node.check("SET a 1", "OK");
        if is_tracked {
            client.expect(&invalidation("a"));
        }
        check_no_push(&mut client);
    }
}

#[test]
fn opt_out_remembers_all_but_what_follows_caching_no() {
    let mut node = start();
    let mut client = tracked(&node, "OPTOUT");
    client.check("GET a", "nil");
    client.check("CLIENT CACHING NO", "OK");
    client.check("GET b", "nil");
    client.check("GET c", "nil");
    for key in ["b", "a", "c"] {
        node.check(&format!("SET {key} 1"), "OK");
    }
    client.expect(&invalidation("a"));
    client.expect(&invalidation("c"));
    check_no_push(&mut client);
    client.check("CLIENT CACHING YES", "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.");
}

#[test]
fn broadcast_mode_reports_every_change_under_its_prefixes() {
    let mut node = start();
    let mut some = tracked(&node, "BCAST PREFIX user: PREFIX order:");
    let mut all = tracked(&node, "BCAST");
    let mut silent = tracked(&node, "BCAST NOLOOP PREFIX user:");
    node.check("SET user:1 v", "OK");
    node.check("SET other v", "OK");
    node.connect().check("DEL user:1", "1");
    all.expect_matches(&invalidation("user:1"));
    all.expect(&invalidation("other"));
    all.expect(&invalidation("user:1"));
    for client in [&mut some, &mut silent] {
        client.expect(&invalidation("user:1"));
        client.expect(&invalidation("user:1"));
    }
    silent.check("SET user:2 v", "OK");
    some.expect(&invalidation("user:2"));
    check_no_push(&mut silent);
    some.check("CLIENT TRACKING ON BCAST PREFIX item:", "OK");
    node.check("SET item:1 v", "OK");
    some.expect(&invalidation("item:1"));
    assert_eq!(node.info_number("tracking_total_prefixes"), 4);
    some.check("CLIENT TRACKING OFF", "OK");
    node.check("SET item:1 v", "OK");
    check_no_push(&mut some);
    drop((all, silent));
    wait_until("prefixes are forgotten", || node.info_number("tracking_total_prefixes") == 0);
}

#[test]
fn a_broadcast_names_each_key_of_a_command_once() {
    let mut node = start();
    let mut client = tracked(&node, "BCAST PREFIX k PREFIX x");
    let mut silent = tracked(&node, "BCAST NOLOOP");
    let script = "EVAL \"for _, key in ipairs({'k3', 'k1', 'k3'}) do redis.call('APPEND', key, 1) end\" 2 k1 k3";
    for (change, expected, all) in [
        ("MSET k2 1 x1 1 k1 1 y 1 k2 2", &[r#"["k1", "k2"]"#, r#"["x1"]"#][..], r#"["k1", "k2", "x1", "y"]"#),
        ("RENAME k2 k1", &[r#"["k1", "k2"]"#], r#"["k1", "k2"]"#),
        (script, &[r#"["k1", "k3"]"#], r#"["k1", "k3"]"#),
        ("DEL x1 k1 k3 missing", &[r#"["k1", "k3"]"#, r#"["x1"]"#], r#"["k1", "k3", "x1"]"#),
    ] {
        node.call(change);
        expected.iter().for_each(|keys| client.expect(&format!(r#">["invalidate", {keys}]"#)));
        silent.expect(&format!(r#">["invalidate", {all}]"#));
    }
    silent.check("MSET k2 1 k1 1", "OK");
    client.expect(r#">["invalidate", ["k1", "k2"]]"#);
    check_no_push(&mut silent);
}

#[test]
fn reads_before_a_switch_to_broadcasting_are_forgotten() {
    let mut node = start();
    let mut client = tracked(&node, "");
    client.check("GET a", "nil");
    client.check("CLIENT TRACKING OFF", "OK");
    client.check("CLIENT TRACKING ON BCAST PREFIX b", "OK");
    node.check("SET a 1", "OK");
    check_no_push(&mut client);
    node.check("SET b 1", "OK");
    client.expect(&invalidation("b"));
}

#[test]
fn invalidations_by_a_blocked_command_follow_its_reply() {
    let mut node = start();
    let mut client = tracked(&node, "");
    client.check("LRANGE source 0 -1", "[]");
    client.check("LRANGE target 0 -1", "[]");
    client.send("BLMOVE source target LEFT LEFT 0");
    wait_until("it waits", || node.info_number("blocked_clients") == 1);
    node.check("RPUSH source a", "1");
    client.expect(&invalidation("source"));
    client.expect("a");
    client.expect(&invalidation("target"));
}

#[test]
fn a_blocking_read_is_tracked() {
    let Some(mut node) = Node::since("7.2") else { return };
    let mut client = tracked(&node, "");
    client.send("XREAD BLOCK 0 STREAMS s $");
    wait_until("it waits", || node.info_number("blocked_clients") == 1);
    node.check("XADD s 1-1 f v", "1-1");
    client.expect(&invalidation("s"));
    client.expect_matches("*1-1*");
    node.check("XADD s 2-1 f v", "2-1");
    client.expect(&invalidation("s"));
}

#[test]
fn reads_that_wait_for_a_lease_are_tracked() {
    let Some(mut node) = Node::larder() else { return };
    node.check("CACHE.RULE SET r:loaded lease on lease-time 10m lease-wait 10m", "OK");
    node.check("CACHE.RULE SET r:given-up lease on lease-time 10m lease-wait 300ms", "OK");
    for (options, before) in [("", ""), ("OPTIN", "CLIENT CACHING YES"), ("OPTOUT", "")] {
        let mut client = tracked(&node, options);
        for (key, value) in [("r:loaded", "v"), ("r:given-up", "nil")] {
            node.call(&format!("DEL {key}"));
            node.check(&format!("GET {key}"), "nil");
            if !before.is_empty() {
                client.check(before, "OK");
            }
            client.send(&format!("GET {key}"));
            if value == "v" {
                wait_until("it waits", || node.info_number("blocked_clients") == 1);
                node.check(&format!("SET {key} v"), "OK");
                client.expect(&invalidation(key));
            }
            client.expect(value);
            node.check(&format!("SET {key} w"), "OK");
            client.expect(&invalidation(key));
        }
    }
}

/// Jedis and Lettuce send all of this before they wait for a reply.
#[test]
fn a_connection_is_set_up_in_one_pipeline() {
    let Some(mut node) = Node::since("7.2") else { return };
    for options in ["", " OPTOUT NOLOOP", " BCAST PREFIX a"] {
        let mut client = node.connect();
        client.send_raw(format!(
            "HELLO 3 SETNAME app\r\nCLIENT SETINFO lib-name jedis\r\nCLIENT SETINFO lib-ver 6.2.0\r\nCLIENT ID\r\n\
             CLIENT TRACKING ON{options}\r\nEXISTS a\r\n"
        ));
        for reply in [r#"*"proto": 3*"#, "OK", "OK", "#", "OK", "#"] {
            client.expect_matches(reply);
        }
        node.check("SET a 1", "OK");
        client.expect(&invalidation("a"));
    }
}

#[test]
fn a_soft_ttl_invalidates_copies() {
    let Some(mut node) = Node::larder() else { return };
    node.check("CACHE.RULE SET s: lease on soft-ttl 5s", "OK");
    let mut client = tracked(&node, "");
    node.check("SET s:a v EX 1000", "OK");
    client.check("GET s:a", "v");
    client.expect(&invalidation("s:a"));
    // The client gets the lease. Another one gets the old value, and asks again soon.
    client.check("GET s:a", "nil");
    let mut other = tracked(&node, "");
    other.check("GET s:a", "v");
    other.expect(&invalidation("s:a"));
}

#[test]
fn redirect_sends_invalidations_to_another_connection() {
    let mut node = start();
    let mut target = node.connect();
    let id = target.int("CLIENT ID");
    target.send("SUBSCRIBE __redis__:invalidate");
    target.expect(r#"["subscribe", "__redis__:invalidate", 1]"#);
    let mut client = node.connect();
    client.check(&format!("CLIENT TRACKING ON REDIRECT {id}"), "OK");
    client.check("CLIENT GETREDIR", &id.to_string());
    client.check("GET a", "nil");
    node.check("SET a 1", "OK");
    target.expect(r#"["message", "__redis__:invalidate", ["a"]]"#);
    node.check("FLUSHALL", "OK");
    target.expect_raw("*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n$-1\r\n");
    // One that speaks RESP3 gets pushes.
    let mut newer = node.resp3();
    let id = newer.int("CLIENT ID");
    client.check(&format!("CLIENT TRACKING ON REDIRECT {id}"), "OK");
    client.check("GET a", "nil");
    node.check("SET a 1", "OK");
    newer.expect(&invalidation("a"));
    client.check("PING", "PONG");
}

#[test]
fn a_broken_redirect_is_reported() {
    let mut node = start();
    let bystander = node.connect();
    let mut other = node.connect();
    let id = other.int("CLIENT ID");
    let mut client = tracked(&node, &format!("REDIRECT {id}"));
    client.check("GET a", "nil");
    drop(other);
    wait_until("it has disconnected", || node.text(&format!("CLIENT LIST ID {id}")) == r#""""#);
    node.check("SET a 1", "OK");
    client.expect(&format!(r#">["tracking-redir-broken", {id}]"#));
    client.check(
        "CLIENT TRACKINGINFO",
        &format!(r#"{{"flags": ~["on", "broken_redirect"], "redirect": {id}, "prefixes": []}}"#),
    );
    client.check("CLIENT TRACKING ON", "OK");
    client.check("CLIENT TRACKINGINFO", r#"{"flags": ~["on"], "redirect": 0, "prefixes": []}"#);
    drop(bystander);
}

#[test]
fn trackinginfo_reports_the_mode() {
    let mut node = start();
    let mut client = node.resp3();
    client.check("CLIENT GETREDIR", "-1");
    client.check("CLIENT TRACKINGINFO", r#"{"flags": ~["off"], "redirect": -1, "prefixes": []}"#);
    client.check("CLIENT TRACKING ON OPTIN NOLOOP", "OK");
    client.check("CLIENT CACHING YES", "OK");
    client.check(
        "CLIENT TRACKINGINFO",
        r#"{"flags": ~["on", "optin", "caching-yes", "noloop"], "redirect": 0, "prefixes": []}"#,
    );
    client.check_matches("CLIENT LIST", "*flags=t *");
    assert_eq!(node.info_number("tracking_clients"), 1);
    // A new CLIENT TRACKING ON replaces the options.
    client.check("CLIENT TRACKING ON", "OK");
    client.check("CLIENT TRACKINGINFO", r#"{"flags": ~["on"], "redirect": 0, "prefixes": []}"#);
    client.check("CLIENT TRACKING ON OPTOUT", "OK");
    client.check(
        "CLIENT TRACKING ON OPTIN",
        "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it with a \
         different mode.",
    );
    client.check(
        "CLIENT TRACKING ON BCAST",
        "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it with a \
         different mode.",
    );
    client.check("CLIENT TRACKING OFF", "OK");
    client.check("CLIENT TRACKING ON BCAST PREFIX a PREFIX b", "OK");
    client
        .check_matches("CLIENT TRACKINGINFO", r#"{"flags": ~["on", "bcast"], "redirect": 0, "prefixes": ["a", "b"]}"#);
    client.check(
        "CLIENT TRACKING ON BCAST PREFIX ab",
        "ERR Prefix 'ab' overlaps with an existing prefix 'a'. Prefixes for a single client must not overlap.",
    );
    for (options, fault) in [
        ("PREFIX a", "PREFIX option requires BCAST mode to be enabled"),
        ("BCAST OPTIN", "OPTIN and OPTOUT are not compatible with BCAST"),
        ("OPTIN OPTOUT", "You can't specify both OPTIN mode and OPTOUT mode"),
        ("REDIRECT 99999", "The client ID you want redirect to does not exist"),
    ] {
        node.check(&format!("CLIENT TRACKING ON {options}"), &format!("ERR {fault}"));
    }
}

#[test]
fn a_full_tracking_table_evicts_keys_and_sends_invalidations() {
    const READ: usize = 1_000;
    let mut node = start();
    node.check("CONFIG SET tracking-table-max-keys 600", "OK");
    let mut client = tracked(&node, "");
    for number in 0..READ {
        client.send(&format!("GET key:{number}"));
    }
    let drain = |client: &mut TestClient, answers: usize, pushes: usize| {
        let mut seen = (0, 0);
        while seen.0 < answers || seen.1 < pushes {
            match client.connection().receive().expect("something comes") {
                Reply::Push(_) => seen.1 += 1,
                _ => seen.0 += 1,
            }
        }
    };
    drain(&mut client, READ, READ - 600);
    wait_until("no more are remembered", || node.info_number("tracking_total_keys") == 600);
    assert_eq!(node.info_number("tracking_total_items"), 600);
    node.check("CONFIG SET tracking-table-max-keys 3", "OK");
    drain(&mut client, 0, 597);
    wait_until("few are remembered", || node.info_number("tracking_total_keys") == 3);
    check_no_push(&mut client);
}

#[test]
fn readers_that_have_left_are_forgotten() {
    let Some(mut node) = Node::larder() else { return };
    for _ in 0..300 {
        let mut client = tracked(&node, "");
        client.check("GET hot", "nil");
    }
    let items = node.info_number("tracking_total_items");
    assert!(items < 100, "{items} readers are remembered");
}

#[test]
fn no_stale_copy_remains_after_all_invalidations() {
    const KEYS: usize = 40;
    const READS: usize = 4_000;
    const WRITERS: usize = 4;
    let node = start();
    let mut reader = tracked(&node, "");
    let mut copies = BTreeMap::new();
    thread::scope(|scope| {
        for writer in 0..WRITERS {
            let mut client = node.connect();
            scope.spawn(move || {
                for number in 0..READS {
                    client.check(&format!("SET key:{} {writer}:{number}", (number * 7 + writer) % KEYS), "OK");
                }
            });
        }
        for number in 0..READS {
            read(&mut reader, &mut copies, (number * 3) % KEYS);
        }
    });
    for _ in 0..2 {
        reader.check("PING", "PONG");
        forget(&mut reader, &mut copies);
    }
    let mut witness = node.connect();
    for (key, copy) in &copies {
        assert_eq!(witness.text(&format!("GET {key}")), *copy, "{key}");
    }
}

/// Reads a key, and keeps a copy of it.
fn read(reader: &mut TestClient, copies: &mut BTreeMap<String, String>, number: usize) {
    let key = format!("key:{number}");
    let value = reader.text(&format!("GET {key}"));
    forget(reader, copies);
    copies.insert(key, value);
}

/// Drops the copies that were invalidated.
fn forget(reader: &mut TestClient, copies: &mut BTreeMap<String, String>) {
    for push in reader.connection().take_pushes() {
        let keys = push[1].as_slice().expect("an invalidation lists keys");
        for key in keys {
            copies.remove(&String::from_utf8_lossy(key.as_bytes().expect("a key is a string")).into_owned());
        }
    }
}
