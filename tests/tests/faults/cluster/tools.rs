//! What tools and libraries assume of a cluster, and of its `forward-port`.

use crate::cluster::moves::wait_until_even;
use crate::cluster::side_by_side;
use larder_tests::cluster::Cluster;
use larder_tests::programs::REDIS_CLI;
use larder_tests::{Node, TestClient, free_address, wait_until};
use std::net::SocketAddr;

/// Two shards, and the `forward-port` of the first node.
fn two_shards(replicas: usize) -> (Cluster, SocketAddr) {
    let mut cluster = Cluster::prepare(2 + 2 * replicas, &[("--cluster-replicas", &replicas.to_string())]);
    let address = free_address();
    cluster.set(0, "--forward-port", &address.port().to_string());
    cluster.run_until_settled();
    wait_until_even(&cluster, 2);
    cluster.wait_until_healthy();
    (cluster, address)
}

/// `count` copies of some words, with a number in place of `#`.
fn numbered(words: &str, count: usize) -> String {
    (0..count).map(|number| words.replace('#', &number.to_string()) + " ").collect()
}

/// Scans as a client with a signed 32-bit cursor does. Returns the number of elements.
#[track_caller]
fn scan(client: &mut TestClient, command: &str) -> usize {
    let mut cursor = 0;
    let mut count = 0;
    loop {
        let reply = client.call(&format!("{command} {cursor} COUNT 30"));
        let Some([next, elements]) = reply.as_slice() else { panic!("{reply:?}") };
        count += elements.as_slice().expect("an array").len();
        cursor = next.as_int().and_then(|next| i32::try_from(next).ok()).expect("the cursor fits");
        if cursor == 0 {
            return count;
        }
    }
}

#[test]
#[cfg_attr(missing = "redis-cli", ignore = "needs redis-cli")]
fn cursors_fit_32_bits_on_every_port() {
    let _permit = side_by_side();
    let (cluster, address) = two_shards(0);
    let mut source = Node::start();
    source.check(&format!("MSET {}", numbered("imported:# 1", 1100)), "OK");
    let mut import = REDIS_CLI.command();
    import.args(["--cluster", "import", &cluster.address(0).to_string(), "--cluster-copy", "--cluster-from"]);
    let output = import.arg(source.address().to_string()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let mut plain = cluster.client_at(0, address);
    plain.check("DBSIZE", "1100");
    for client in [&mut *source, &mut plain] {
        client.check(&format!("MSET {}", numbered("{one-slot}# 1", 5000)), "OK");
        assert_eq!(scan(client, "SCAN"), 6100);
        for (add, words, command) in [("HSET", "f# 1", "HSCAN"), ("SADD", "a# b#", "SSCAN"), ("ZADD", "1 m#", "ZSCAN")]
        {
            client.int(&format!("{add} {add} {}", numbered(words, 1000)));
            assert_eq!(scan(client, &format!("{command} {add}")), 2000);
        }
    }
}

/// How cache plugins delete a group of keys.
const FLUSH_GROUP: &str = "local keys = redis.call('KEYS', 'site:*') \
                           for _, key in ipairs(keys) do redis.call('DEL', key) end return #keys";

#[test]
fn a_script_without_a_shebang_uses_all_slots_of_its_node() {
    let _permit = side_by_side();
    let (cluster, address) = two_shards(0);
    let mut plain = cluster.client_at(0, address);
    plain.check(&format!("MSET {}", numbered("site:# 1 other:# 1", 300)), "OK");
    let deleted = (0..2).map(|node| cluster.client(node).int(&format!("EVAL \"{FLUSH_GROUP}\" 0")));
    assert_eq!(deleted.sum::<i64>(), 300);
    plain.check("DBSIZE", "300");
}

#[test]
fn forward_port_passes_no_node_off_as_the_cluster() {
    let _permit = side_by_side();
    let (cluster, address) = two_shards(1);
    let mut plain = cluster.client_at(0, address);
    let mut nodes: Vec<TestClient> = (0..4).map(|node| cluster.client(node)).collect();
    plain.check("CONFIG SET maxmemory-policy noeviction busy-reply-threshold 10", "OK");
    plain.check("CONFIG SET replica-priority 7", "OK");
    plain.check_matches("CONFIG SET replica-priority 8 timeout 9", "ERR*set them separately");
    plain.check("SAVE", "OK");
    for (number, node) in nodes.iter_mut().enumerate() {
        node.check_matches("CONFIG GET maxmemory-policy", "*noeviction*");
        node.check_matches("CONFIG GET replica-priority", if number == 0 { "*7*" } else { "*100*" });
        assert!(cluster.data(number).join("dump.rdb").exists());
    }

    plain.check(&format!("MSET {}", numbered("site:# 1", 50)), "OK");
    for command in ["SYNC", "PSYNC ? -1", &format!("EVAL \"{FLUSH_GROUP}\" 0")] {
        plain.check_matches(command, "ERR*would cover only one shard*");
    }
    assert!(plain.call(&format!("JSON.MSET {} last $ {{", numbered("json:# $ 1", 20))).is_error());
    plain.check("DBSIZE", "50");

    let mut owners = (0..).map(|number| cluster.primary_of(&format!("key:{number}")));
    let busy = &mut nodes[owners.find(|owner| *owner != 0).expect("there are two shards")];
    plain.check_matches("SCRIPT KILL", "NOTBUSY*");
    busy.send("EVAL \"while true do end\" 0");
    wait_until("the script is killed", || !plain.call("SCRIPT KILL").is_error());
    busy.expect_matches("*killed*");

    nodes.iter_mut().for_each(|node| node.check("SUBSCRIBE news", r#"["subscribe", "news", 1]"#));
    plain.check("PUBSUB NUMSUB news other", r#"["news", 4, "other", 0]"#);
    plain.check("PUBSUB CHANNELS", r#"["news"]"#);
    plain.check("CONFIG SET requirepass secret", "OK");
    (0..4).for_each(|node| cluster.client(node).check_matches("DBSIZE", "NOAUTH*"));
}

#[test]
fn script_kill_reaches_a_forwarded_script_before_clients_get_busy() {
    let _permit = side_by_side();
    let (cluster, address) = two_shards(0);
    (0..2).for_each(|node| cluster.client(node).check("CONFIG SET busy-reply-threshold 0", "OK"));
    let key = (0..100).map(|number| format!("key:{number}")).find(|key| cluster.primary_of(key) != 0).unwrap();
    let (mut runs, mut killer) = (cluster.client_at(0, address), cluster.client_at(0, address));
    runs.send(&format!("EVAL \"redis.call('INFO', 'server') while true do end\" 1 {key}"));
    wait_until("it runs", || cluster.client(1).text("CLIENT LIST").contains("cmd=eval"));
    wait_until("the script is killed", || killer.text("SCRIPT KILL") == "OK");
    runs.expect_matches("*killed*");
}

#[test]
fn a_cluster_client_changes_functions_on_each_primary() {
    let _permit = side_by_side();
    let (cluster, _) = two_shards(0);
    let mut nodes = [cluster.client(0), cluster.client(1)];
    let load = |value: u8| {
        format!("FUNCTION LOAD \"#!lua name=lib\\nredis.register_function('f', function() return {value} end)\"")
    };
    let exists = "ERR Library 'lib' already exists";
    nodes[0].check(&load(1), "lib");
    nodes[1].check(&load(2), exists);
    nodes[1].check(&load(1), "lib");
    nodes.iter_mut().for_each(|node| node.check(&load(1), exists));
    let dump = nodes[0].call("FUNCTION DUMP");
    for reply in ["OK", "ERR Library not found"] {
        nodes.iter_mut().for_each(|node| node.send("FUNCTION DELETE lib"));
        nodes.iter_mut().for_each(|node| node.expect(reply));
    }
    let restore: [&[u8]; 3] = [b"FUNCTION", b"RESTORE", dump.as_bytes().unwrap()];
    for is_refused in [false, true] {
        nodes.iter_mut().for_each(|node| assert_eq!(node.call_words(&restore).is_error(), is_refused));
    }
    nodes.iter_mut().for_each(|node| node.check("FCALL f 0", "1"));
}

#[test]
fn the_error_of_a_malformed_request_comes_before_that_of_its_slots() {
    let _permit = side_by_side();
    let cluster = Cluster::start(1, &[]);
    cluster.wait_until_healthy();
    let mut client = cluster.client(0);
    for (commands, error) in [(["GET a", "GET", "GET b"], "EXECABORT*"), (["GET a", "GET b", "GET"], "CROSSSLOT*")] {
        client.check("MULTI", "OK");
        commands.into_iter().for_each(|command| _ = client.call(command));
        client.check_matches("EXEC", error);
    }
    client.check("EVAL return 3 a b", "ERR Number of keys can't be greater than number of args");
    // A count that begins like a valid one does name keys.
    client.check("MULTI", "OK");
    client.check_matches("ZDIFFSTORE a 1.5 b", "CROSSSLOT*");
    client.check_matches("EXEC", "EXECABORT*");
    client.check_matches("SORT a GET STORE b", "ERR GET option of SORT denied*");
    client.check("SORT a STORE {a}sorted BY STORE ALPHA", "0");
    ["WATCH a", "SET a changed", "MULTI"].into_iter().for_each(|command| client.check(command, "OK"));
    ["GET a", "GET b"].into_iter().for_each(|command| client.check(command, "QUEUED"));
    client.check("EXEC", "nil");
}
