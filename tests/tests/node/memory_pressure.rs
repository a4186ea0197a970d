//! Resident memory stays near `maxmemory` when the sizes of values change, and a value that cannot fit evicts nothing.

use larder_client::resp::Reply;
use larder_tests::http::{get, start_with_admin_port};
use larder_tests::load::{peak_bytes, requests, resident_bytes};
use larder_tests::memcached::MemcachedClient;
use larder_tests::{Launch, Node, TestClient, free_address, wait_until};
use std::time::{Duration, Instant};

const LIMIT: usize = 64 << 20;

/// Bytes of values that are sent before their replies are read.
const BATCH_BYTES: usize = 200_000;

/// How long the test keeps writing during defragmentation. The node holds such writes back for one second, and then
/// lets its memory grow. On a busy machine defragmentation takes longer than that, so the test waits for its end.
const WRITING_MAX: Duration = Duration::from_millis(800);

fn is_defragmenting(client: &mut TestClient) -> bool {
    let info = client.call("INFO memory");
    !String::from_utf8_lossy(info.as_bytes().expect("INFO answers a text")).contains("active_defrag_running:0")
}

/// Sends the same command for some keys, and returns the replies. `KEY` and `VALUE` in the command are replaced.
fn run_for_keys(client: &mut TestClient, command: &str, keys: &[String], value: &str) -> Vec<Reply> {
    client.send_raw(requests(keys.len(), |number| {
        let words = command.split(' ').map(|word| match word {
            "KEY" => keys[number].as_str(),
            "VALUE" => value,
            word => word,
        });
        words.collect::<Vec<&str>>()
    }));
    keys.iter().map(|_| client.connection().receive().expect("a reply arrives")).collect()
}

/// Fills a node three times with ever longer values. Every tenth key stays in use, so survivors are scattered over the
/// allocator's pages. Each size comes from another connection, and so from another worker than the one before.
fn change_sizes(writes: &[&str], read: &str) {
    if Node::larder().is_none() {
        return;
    }
    let mut node = Node::start_with(&[("--maxmemory", "64mb"), ("--compress-values", "no"), ("--workers", "2")]);
    node.check("CONFIG SET maxmemory-policy allkeys-larder", "OK");
    let mut clients = [node.connect(), node.connect()];
    let program_bytes = resident_bytes(node.process_id()).expect("Linux has /proc");
    let mut hot: Vec<String> = Vec::new();
    let mut seen_idle_at = Instant::now();
    for (turn, len) in [2_000, 40_000, 700_000].into_iter().enumerate() {
        let client = &mut clients[turn % 2];
        let value = "v".repeat(len);
        let keys: Vec<String> = (0..LIMIT / len).map(|number| format!("{len}:{number}")).collect();
        for eighth in keys.chunks(keys.len().div_ceil(8)) {
            for batch in hot.chunks(500) {
                run_for_keys(client, "TOUCH KEY", batch, "");
            }
            for batch in eighth.chunks(BATCH_BYTES.div_ceil(len)) {
                for write in writes {
                    let replies = run_for_keys(client, write, batch, &value);
                    assert!(!replies.iter().any(|reply| matches!(reply, Reply::Error(_))), "{replies:?}");
                }
                wait_until("defragmentation ends", || {
                    let asked_at = Instant::now();
                    let is_idle = !is_defragmenting(client);
                    if is_idle {
                        seen_idle_at = asked_at;
                    }
                    is_idle || seen_idle_at.elapsed() < WRITING_MAX
                });
            }
        }
        hot.extend(keys.into_iter().step_by(10));
    }
    let grown = peak_bytes(node.process_id()).expect("Linux has /proc") - program_bytes;
    assert!(grown as usize <= LIMIT + LIMIT / 4, "{} MiB became resident", grown >> 20);
    let used = node.info_number("used_memory");
    assert!(used as usize > LIMIT / 2, "only {} MiB are used", used >> 20);
    let value = "v".repeat(2_000);
    let intact = |reply: &&Reply| has_text(reply, value.as_bytes());
    let kept = run_for_keys(&mut node, read, &hot[2_000..2_100], "").iter().filter(intact).count();
    assert!(kept > 50, "{kept} of 100 keys in use have kept their value");
}

fn has_text(reply: &Reply, text: &[u8]) -> bool {
    match reply {
        Reply::Array(replies) => replies.iter().any(|reply| has_text(reply, text)),
        reply => reply.as_bytes() == Some(text),
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn hashes_of_changing_sizes_stay_near_the_limit() {
    change_sizes(&["HSET KEY f VALUE"], "HGET KEY f");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn lists_of_changing_sizes_stay_near_the_limit() {
    change_sizes(&["RPUSH KEY VALUE"], "LINDEX KEY 0");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn sorted_sets_of_changing_sizes_stay_near_the_limit() {
    change_sizes(&["ZADD KEY 1 VALUE"], "ZRANGE KEY 0 0");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn streams_of_changing_sizes_stay_near_the_limit() {
    change_sizes(&["XADD KEY * f VALUE"], "XRANGE KEY - +");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn edited_strings_of_changing_sizes_stay_near_the_limit() {
    change_sizes(&["SET KEY VALUE", "SETRANGE KEY 0 VALUE", "APPEND KEY v"], "GETRANGE KEY 1 2000");
}

/// Scripts, expiry wheels and queues have long-lived blocks of the same sizes as these values, and cannot be moved.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn values_among_scripts_and_ttls_keep_most_of_the_memory() {
    if Node::larder().is_none() {
        return;
    }
    let (mut node, admin) = start_with_admin_port(&[("--maxmemory", "64mb"), ("--workers", "1")]);
    node.check("CONFIG SET maxmemory-policy allkeys-larder", "OK");
    for len in [1_400, 900, 600, 420, 300] {
        let value = "v".repeat(len);
        let keys: Vec<String> = (0..LIMIT / len / 2).map(|number| format!("{len}:{number}")).collect();
        for (number, batch) in keys.chunks(50).enumerate() {
            run_for_keys(&mut node, "HSET KEY f VALUE", batch, &value);
            let script = format!("return redis.call('EXPIRE', KEYS[1], {}) .. '{value}{number}'", 1000 + number);
            node.call_words(&["EVAL", &script, "1", &batch[0]]);
        }
        wait_until("defragmentation ends", || !is_defragmenting(&mut node));
    }
    assert!(node.info_number("evicted_keys") > 0);
    let used = node.info_number("used_memory") as usize;
    assert!(used > LIMIT / 4 * 3, "only {} MiB are used", used >> 20);
    let held_back = node.info_number("larder_memory_held_back_bytes") as usize;
    assert!(held_back > 0 && used + held_back > LIMIT / 10 * 9, "{used} and {held_back}");
    let details: serde_json::Value = serde_json::from_str(&get(admin, "/data/details").body).unwrap();
    assert!(details["node"]["memory_held_back"].as_f64() > Some(0.0), "{}", details["node"]);
}

#[test]
fn the_buffer_of_a_refused_value_evicts_nothing() {
    if Node::larder().is_none() {
        return;
    }
    let address = free_address();
    let port = address.port().to_string();
    let mut node =
        Node::start_with(&[("--maxmemory", "20mb"), ("--compress-values", "no"), ("--memcached-port", port.as_str())]);
    let keys: Vec<String> = (0..25_000).map(|number| format!("key:{number}")).collect();
    for batch in keys.chunks(200) {
        run_for_keys(&mut node, "SET KEY VALUE", batch, &"v".repeat(1000));
    }
    let value = "x".repeat(24 << 20);
    let kept = node.int("DBSIZE");
    let refused = node.call_words(&["SET", "large", value.as_str()]);
    assert!(
        matches!(&refused, Reply::Error(text) if text == "OOM command not allowed when used memory > 'maxmemory'.")
    );
    let refused =
        MemcachedClient::connect(address).call(format!("set large 0 0 {}\r\n{value}\r\n", value.len()).as_bytes());
    assert_eq!(String::from_utf8_lossy(&refused), "SERVER_ERROR object too large for cache\r\n");
    // The last writes may still have been evicting.
    assert!(node.int("DBSIZE") > kept - kept / 50);
}

#[test]
fn a_full_node_keeps_its_keys_through_a_restart() {
    if Node::larder().is_none() {
        return;
    }
    let launch = Launch::new();
    let folder = launch.folder().to_str().unwrap();
    let flags = [("--dir", folder), ("--maxmemory", "16mb"), ("--compress-values", "no")];
    let mut node = Node::start_with(&flags);
    let keys: Vec<String> = (0..80_000).map(|number| format!("key:{number}")).collect();
    for batch in keys.chunks(200) {
        run_for_keys(&mut node, "SET KEY VALUE EX 9000", batch, &"v".repeat(300));
    }
    assert!(node.info_number("evicted_keys") > 0);
    node.check("SAVE", "OK");
    let saved = node.int("DBSIZE");
    drop(node);
    let mut node = Node::start_with(&flags);
    wait_until("the snapshot is loaded", || node.info_number("loading") == 0);
    assert_eq!(node.info_number("larder_memory_held_back_bytes"), 0);
    let kept = node.int("DBSIZE");
    assert!(kept >= saved - saved / 100, "{kept} of {saved}");
}
