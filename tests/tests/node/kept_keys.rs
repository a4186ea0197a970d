//! A full node with the default policy evicts only cached keys, and no policy of Larder's evicts a key in constant use.

use larder_client::resp::Reply;
use larder_tests::http::{get, start_with_admin_port};
use larder_tests::load::requests;
use larder_tests::{Launch, Node, TestClient, wait_until};

const LIMIT: usize = 8 << 20;
const FLAGS: [(&str, &str); 2] = [("--maxmemory", "8mb"), ("--compress-values", "no")];

/// A key of each kind that is kept, with the command that writes it.
const KEPT: [(&str, &str); 10] = [
    ("list", "RPUSH list job"),
    ("stream", "XADD stream * job 1"),
    ("hash", "HSET hash state waiting"),
    ("set", "SADD set job"),
    ("zset", "ZADD zset 1 job"),
    ("document", "JSON.SET document $ 1"),
    ("counter", "INCRBY counter 5000"),
    ("sum", "INCRBYFLOAT sum 2.5"),
    ("visitors", "PFADD visitors ann"),
    ("limited:list", "RPUSH limited:list job"),
];

/// Runs a command for each number, which replaces its `#`. `VALUE` stands for `len` bytes. Returns how many were refused.
fn write(client: &mut TestClient, command: &str, numbers: std::ops::Range<usize>, len: usize) -> usize {
    let value = "v".repeat(len);
    let mut refused = 0;
    for from in numbers.clone().step_by(200) {
        let count = (numbers.end - from).min(200);
        let words = |at: usize| {
            let line = command.replace('#', &(from + at).to_string());
            line.split(' ').map(|word| if word == "VALUE" { value.clone() } else { word.to_owned() }).collect()
        };
        client.send_raw(requests(count, words));
        for _ in 0..count {
            let reply = client.connection().receive().expect("a reply arrives");
            refused += usize::from(reply.is_error());
        }
    }
    refused
}

/// Writes three times the limit in new pages, none of which is refused.
#[track_caller]
fn flood(client: &mut TestClient, prefix: &str) {
    assert_eq!(write(client, &format!("SET {prefix}:# VALUE"), 0..3 * LIMIT / 1000, 1000), 0);
}

#[test]
fn the_default_policy_keeps_collections_and_counters_without_a_ttl() {
    let mut node = Node::start_with(&FLAGS);
    node.check("CACHE.RULE SET limited: max-rate 1000000/s", "OK");
    for (_, command) in KEPT {
        assert!(!node.call(command).is_error(), "{command}");
    }
    assert_eq!(write(&mut node, "RPUSH queue VALUE", 0..2000, 500), 0);
    flood(&mut node, "page");
    assert!(node.info_number("evicted_keys") > 10_000);
    node.check("LLEN queue", "2000");
    for (key, _) in KEPT {
        node.check(&format!("EXISTS {key}"), "1");
    }
}

#[test]
fn a_kept_key_becomes_cached_by_a_ttl_a_rule_or_the_policy() {
    for change in [
        "EXPIRE row:# 9000",
        "HEXPIRE row:# 9000 FIELDS 1 body",
        "CACHE.RULE SET row: lease on",
        "CACHE.RULE SET row: evict on",
        "CONFIG SET maxmemory-policy allkeys-larder",
    ] {
        let mut node = Node::start_with(&FLAGS);
        assert_eq!(write(&mut node, "HSET row:# body VALUE", 0..100, 20_000), 0);
        flood(&mut node, "before");
        assert_eq!(node.call("KEYS row:*").as_slice().map(<[Reply]>::len), Some(100), "{change}");
        assert_eq!(write(&mut node, change, 0..100, 0), 0);
        let mut round = 0;
        wait_until(change, || {
            round += 1;
            flood(&mut node, &format!("after{round}"));
            node.call("KEYS row:*").as_slice().is_some_and(<[Reply]>::is_empty)
        });
    }
}

#[test]
fn a_node_that_is_full_of_kept_keys_refuses_writes_and_names_the_remedy() {
    const REMEDY: &str = "CACHE.RULE SET PREFIX evict on";
    let (mut node, admin) = start_with_admin_port(&FLAGS);
    let refused = write(&mut node, "RPUSH jobs:# VALUE", 0..2000, 10_000);
    assert!((1000..1900).contains(&refused), "{refused}");
    node.check("DBSIZE", &(2000 - refused).to_string());
    assert_eq!(write(&mut node, "SET page VALUE", 0..1, 10_000), 1);
    node.check("MULTI", "OK");
    node.check(r#"EVAL "return redis.call('RPUSH', 'jobs:0', 'more')" 0"#, "QUEUED");
    assert!(format!("{:?}", node.call("EXEC")).contains("OOM"));
    node.check("LLEN jobs:0", "1");

    wait_until("the log has the remedy", || node.log().contains(REMEDY));
    wait_until("the dashboard has the remedy", || {
        node.call("RPUSH jobs:0 more");
        get(admin, "/data/details").body.contains(REMEDY)
    });
    let advice = Launch::new().args(&format!("advise --at {}", node.address())).run();
    assert!(advice.stdout.contains(REMEDY), "{advice:?}");

    node.check("CACHE.RULE SET jobs: evict on", "OK");
    flood(&mut node, "page");
}

#[test]
fn a_key_in_constant_use_outlives_unread_ones_whatever_its_size() {
    // With large pages, most stripes have no other key than the busy one.
    for (job_len, page_len) in [(2000, 200), (2000, 1000), (20, 50_000)] {
        let mut node = Node::start_with(&[FLAGS[0], FLAGS[1], ("--maxmemory-policy", "allkeys-larder")]);
        assert_eq!(write(&mut node, "RPUSH queue VALUE", 0..500, job_len), 0);
        let pages = 200_000 / page_len;
        let rounds = 4 * LIMIT / 200_000;
        for round in 0..rounds {
            assert_eq!(write(&mut node, "SET page:# VALUE", round * pages..(round + 1) * pages, page_len), 0);
            node.check("RPUSH queue job", &(501 + round).to_string());
        }
        // It goes once nobody uses it.
        if job_len > page_len {
            let mut round = 0;
            wait_until("the queue is evicted", || {
                round += 1;
                flood(&mut node, &format!("later{round}"));
                node.call("KEYS queue").as_slice().is_some_and(<[Reply]>::is_empty)
            });
        }
    }
}

#[test]
fn keys_in_constant_use_stay_whatever_the_size_of_the_unread_ones() {
    // A busy key is worth as much as an unread one that has about a 15th to a 30th of its size.
    const LENS: [usize; 8] = [100, 2000, 20_000, 60_000, 100_000, 100_000, 100_000, 300_000];
    for page_len in [1000, 4000, 8000, 16_000] {
        let mut node = Node::start_with(&FLAGS);
        for (number, len) in LENS.into_iter().enumerate() {
            assert_eq!(write(&mut node, "SET busy:# VALUE EX 900", number..number + 1, len), 0);
        }
        let pages = 80_000 / page_len;
        for round in 0..600 {
            assert_eq!(write(&mut node, "GETRANGE busy:# 0 0", 0..LENS.len(), 0), 0);
            assert_eq!(write(&mut node, "SET page:# VALUE", round * pages..(round + 1) * pages, page_len), 0);
        }
        assert!(node.info_number("evicted_keys") > 2000);
        assert_eq!(node.call("KEYS busy:*").as_slice().map(<[Reply]>::len), Some(LENS.len()), "{page_len}");
    }
}

#[test]
fn a_script_that_writes_more_than_the_limit_keeps_all_its_keys() {
    let mut node = Node::start_with(&FLAGS);
    let script = "for i = 1, 3000 do redis.call('SET', 'k' .. i, string.rep('x', 10000), 'EX', 900) end \
                  local found = 0 for i = 1, 3000 do found = found + redis.call('EXISTS', 'k' .. i) end return found";
    assert_eq!(node.call_words(&["EVAL", script, "0"]), Reply::Int(3000));
    wait_until("room is made afterwards", || node.int("DBSIZE") < 850);
}

#[test]
fn the_script_of_a_tenant_evicts_only_keys_of_that_tenant() {
    for (prefix, len) in [("acme:", 1000), ("acme:", 20_000), ("acme:{one}", 1000)] {
        let mut node = Node::start_with(&FLAGS);
        node.check("CACHE.RULE SET acme: max-memory 500kb", "OK");
        assert_eq!(write(&mut node, &format!("SET {prefix}old# VALUE"), 0..500, 1000), 0);
        assert_eq!(write(&mut node, "SET other:# VALUE", 0..6000, 1000), 0);
        let count = 2 * LIMIT / len;
        let script = format!("for i = 1, {count} do redis.call('SET', '{prefix}' .. i, string.rep('x', {len})) end");
        assert_eq!(node.call_words(&["EVAL", &script, "0"]), Reply::Null);
        wait_until("the tenant is within its limit", || node.int("DBSIZE") <= 6500);
        node.check("SET last value", "OK");
        assert_eq!(node.call("KEYS other:*").as_slice().map(<[Reply]>::len), Some(6000), "{prefix}, {len}");
    }
}

#[test]
fn small_keys_in_use_outlive_large_unread_ones() {
    let mut node = Node::start_with(&FLAGS);
    assert_eq!(write(&mut node, "SET session:# VALUE EX 900", 0..100, 100), 0);
    for round in 0..64 {
        assert_eq!(write(&mut node, "GET session:#", 0..100, 0), 0);
        assert_eq!(write(&mut node, "SET page:# VALUE", round * 16..(round + 1) * 16, 32_000), 0);
    }
    assert!(node.info_number("evicted_keys") > 700);
    assert_eq!(node.call("KEYS session:*").as_slice().map(<[Reply]>::len), Some(100));
}

#[test]
fn a_large_value_that_has_been_read_once_stays_on_a_full_node() {
    let mut node = Node::start_with(&FLAGS);
    flood(&mut node, "before");
    node.check("MULTI", "OK");
    assert_eq!(write(&mut node, "SET report VALUE", 0..1, LIMIT / 4), 0);
    node.check("GETRANGE report 0 0", "QUEUED");
    assert!(!node.call("EXEC").is_error());
    for round in 0..100 {
        assert_eq!(write(&mut node, "SET page:# VALUE", round * 50..(round + 1) * 50, 1000), 0);
        node.check("GETRANGE report 0 0", "v");
    }
}

#[test]
fn a_longer_rule_does_not_cancel_evict_off() {
    for rules in [["lock: evict off", "lock:pay: ttl-jitter 5%"], ["lock:pay: ttl-jitter 5%", "lock: evict off"]] {
        let mut node = Node::start_with(&FLAGS);
        for rule in rules {
            node.check(&format!("CACHE.RULE SET {rule}"), "OK");
        }
        assert_eq!(write(&mut node, "SET lock:pay:# VALUE EX 900", 0..100, 5000), 0);
        flood(&mut node, "page");
        assert_eq!(node.call("KEYS lock:*").as_slice().map(<[Reply]>::len), Some(100), "{rules:?}");
    }
}

#[test]
fn a_growing_queue_evicts_little_more_than_it_needs() {
    let mut node = Node::start_with(&FLAGS);
    flood(&mut node, "page");
    let pages = node.int("DBSIZE");
    assert_eq!(write(&mut node, "RPUSH queue VALUE", 0..100, 1000), 0);
    node.check("SET last value", "OK");
    node.check_range("DBSIZE", pages - 500..=pages);
}
