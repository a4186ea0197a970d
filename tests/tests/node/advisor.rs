//! `larder advise` and `CACHE.ADVISE` with real clients. The detectors have their own tests, in the crate `advisor`.

use larder_tests::cluster::Cluster;
use larder_tests::{Launch, Node, TestClient, free_address, wait_until};
use serde_json::Value;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

fn advice(at: SocketAddr, flags: &str) -> Value {
    let output = Launch::new().args(&format!("advise --at {at} --json {flags}")).run();
    assert!(output.status.success(), "{output:?}");
    serde_json::from_str(&output.stdout).unwrap()
}

fn commands(advice: &Value) -> Vec<&str> {
    let mut commands: Vec<&str> =
        advice["findings"].as_array().unwrap().iter().filter_map(|it| it["command"].as_str()).collect();
    commands.sort_unstable();
    commands
}

/// Three times, all clients miss a key and write it.
fn stampede(clients: &mut [TestClient], key: &str) {
    for _ in 0..3 {
        clients[0].call(&format!("DEL {key}"));
        clients.iter_mut().for_each(|client| client.check(&format!("GET {key}"), "nil"));
        thread::sleep(Duration::from_millis(20));
        clients.iter_mut().for_each(|client| client.check(&format!("SET {key} value"), "OK"));
    }
}

#[test]
fn a_user_sees_only_its_prefixes_and_can_run_the_proposal() {
    let Some(mut node) = Node::larder() else { return };
    let mut clients: Vec<TestClient> = (0..10).map(|_| node.connect()).collect();
    for key in ["shop:page:1", "secret:1", r#""a b\"\\$:1""#] {
        stampede(&mut clients, key);
    }
    node.check("ACL SETUSER shop on >hush +@all ~shop:* ~secret:1 %W~a*", "OK");
    let own = advice(node.address(), "--user shop --pass hush");
    assert!(matches!(commands(&own)[..], [only] if only.starts_with("CACHE.RULE SET shop:page: lease on")), "{own}");
    assert_eq!((&own["findings"][0]["loads"], &own["findings"][0]["predicted_min"]), (&30.into(), &3.into()));
    let all = advice(node.address(), "");
    assert_eq!(commands(&all).len(), 3);
    commands(&all).iter().for_each(|command| node.check(command, "OK"));
    node.check_matches(r#"CACHE.RULE GET "a b\"\\$:""#, r#"["lease", "on"*"#);
    assert_eq!(commands(&advice(node.address(), "")), [""; 0]);
    assert_eq!(node.info_number("larder_misses_repeated"), 81);
}

#[test]
fn memcached_clients_and_other_databases_get_advice() {
    let memcached = free_address();
    let mut node = Node::start_with(&[("--memcached-port", &memcached.port().to_string())]);
    let mut clients: Vec<TestClient> = (0..10).map(|_| node.connect()).collect();
    clients.iter_mut().for_each(|client| client.check("SELECT 5", "OK"));
    stampede(&mut clients, "page:1");
    let mut clients: Vec<_> = (0..10).map(|_| BufReader::new(TcpStream::connect(memcached).unwrap())).collect();
    let mut ask_all = |request: &str, expected: &str| {
        for client in &mut clients {
            client.get_mut().write_all(request.as_bytes()).unwrap();
            assert_eq!(client.lines().next().unwrap().unwrap(), expected);
        }
    };
    for _ in 0..3 {
        ask_all("get row:1\r\n", "END");
        thread::sleep(Duration::from_millis(20));
        ask_all("set row:1 0 0 1\r\nv\r\n", "STORED");
        node.check("DEL row:1", "1");
    }
    let advice = advice(node.address(), "");
    let starts = commands(&advice).into_iter().map(|command| command.split(" lease on").next().unwrap());
    assert_eq!(Vec::from_iter(starts), ["CACHE.RULE SET page:", "CACHE.RULE SET row:"], "{advice}");
}

#[test]
fn advice_follows_a_failover_and_moved_slots() {
    let mut cluster = Cluster::start(2, &[("--cluster-replicas", "1"), ("--routing", "forward")]);
    let old = cluster.primary_of("page:1");
    let new = 1 - old;
    let mut clients: Vec<TestClient> = (0..10).map(|_| cluster.client(new)).collect();
    let loads = |cluster: &Cluster| advice(cluster.address(new), "")["findings"][0]["loads"].clone();
    stampede(&mut clients, "page:1");
    assert_eq!(loads(&cluster), 30);
    cluster.stop(old);
    cluster.run(old);
    cluster.wait_until_healthy();
    assert_eq!((cluster.primary_of("page:1"), loads(&cluster)), (new, Value::Null));
    let keys: Vec<String> = (0..8).map(|number| format!("page:{number}")).collect();
    keys.iter().for_each(|key| stampede(&mut clients, key));
    let added = [cluster.add(), cluster.add()];
    added.iter().for_each(|node| cluster.run(*node));
    let moved = |cluster: &Cluster| keys.iter().find(|key| cluster.primary_of(key) != new);
    cluster.wait_until("a key has moved", |cluster| moved(cluster).is_some());
    cluster.wait_until_healthy();
    assert_eq!(loads(&cluster), 240);
    stampede(&mut clients, moved(&cluster).unwrap());
    assert_eq!(loads(&cluster), 270);
}

#[test]
fn the_counts_of_all_shards_are_added() {
    let mut cluster = Cluster::prepare(2, &[("--cluster-replicas", "0"), ("--routing", "forward")]);
    let forwarding = free_address();
    cluster.set(0, "--forward-port", &forwarding.port().to_string());
    cluster.run_until_settled();
    let mut clients: Vec<TestClient> = (0..10).map(|_| cluster.client(0)).collect();
    for shard in 0..2 {
        let key = (0..).map(|number| format!("page:{number}")).find(|key| cluster.primary_of(key) == shard).unwrap();
        stampede(&mut clients, &key);
    }
    let advice = advice(cluster.address(1), "");
    assert_eq!((&advice["nodes"], &advice["findings"][0]["loads"]), (&2.into(), &60.into()), "{advice}");
    let mut client = cluster.client_at(0, forwarding);
    client.check_matches("CACHE.ADVISE", r#"["nodes", 2, *"stampede", "prefix", "page:", *"loads", 60, *"#);
    client.check_matches("HELLO 3", "{*}");
    client.check_matches("CACHE.ADVISE", r#"{"nodes": 2, *"loads": 60, *"#);
    let mut restricted = cluster.client_at(0, forwarding);
    restricted.check("ACL SETUSER shop on >hush +@all ~shop:*", "OK");
    wait_until("all nodes have the user", || cluster.client(1).text("ACL USERS").contains("shop"));
    restricted.check("AUTH shop hush", "OK");
    restricted.check_matches("CACHE.ADVISE", r#"["nodes", 2, *"findings", [], *"#);
    client.check(commands(&advice)[0], "OK");
    wait_until("all shards have started anew", || client.text("CACHE.ADVISE").contains(r#""findings": []"#));
}
