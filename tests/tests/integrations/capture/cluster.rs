//! One reader for a cluster, and `CACHE.SYNC`.

use super::{capturing_origins, reader_of, shop, start_cluster, start_node, sync, wait_until_capturing};
use crate::origin::sql::{NAME, origins, rule};
use crate::origin::{WAIT_MAX, stat, wait_for_reply, wait_for_stat};
use larder_client::{Cache, Client, Options};
use larder_testing::certificates::Authority;
use larder_tests::cluster::Cluster;
use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::database::{Database, DatabaseKind};
use larder_tests::{TestClient, free_address, render, runtime, wait_long};
use std::time::Instant;

const KEYS: [&str; 3] = ["p:1", "p:2", "p:3"];

/// A file in which `p:ID` is the name of a product. `fields` are those of the rule.
fn names(shop: &Database, fields: &str) -> String {
    capturing_origins(shop, "", &[rule("p", NAME, fields)])
}

/// The first reply to a `GET` that is no error.
#[track_caller]
fn get(client: &mut TestClient, key: &str) -> String {
    let mut value = String::new();
    wait_long(WAIT_MAX, "the key is served", || {
        let reply = client.call(&format!("GET {key}"));
        value = render(&reply);
        (!reply.is_error(), value.clone())
    });
    value
}

/// Caches all products, renames them, and expects the new name right after `CACHE.SYNC`.
#[track_caller]
fn check_rename(shop: &Database, client: &mut TestClient, name: &str) {
    KEYS.iter().for_each(|key| assert_ne!(get(client, key), name));
    shop.execute(&format!("UPDATE products SET name = '{name}'"));
    sync(client);
    KEYS.iter().for_each(|key| assert_eq!(get(client, key), name, "{key}"));
}

#[track_caller]
fn check_through_running_nodes(shop: &Database, cluster: &Cluster, name: &str) {
    for node in cluster.running_nodes() {
        check_rename(shop, &mut cluster.client(node), &format!("{name}-{node}"));
    }
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn six_nodes_use_one_slot_and_sync_through_each() {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    let shop = shop(DatabaseKind::Postgres);
    let cluster = start_cluster(6, 1, &names(&shop, ""));
    check_through_running_nodes(&shop, &cluster, "new");
    let mut session = shop.connect();
    cluster.wait_until("there is one slot", |_| session.value("SELECT count(*) FROM pg_replication_slots") == "1");
}

#[test]
fn another_node_reads_when_the_reader_hangs_or_dies() {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    let shop = shop(DatabaseKind::Sqlite);
    let mut cluster = start_cluster(3, 2, &names(&shop, ""));
    let first = reader_of(&cluster);
    let mut others = [1, 2].map(|next| cluster.client((first + next) % 3));
    cluster.pause(first);
    cluster.wait_until("another node reads", |_| others.iter_mut().any(|it| stat(it, "capture_reader") > 0));
    check_rename(&shop, &mut cluster.client((first + 1) % 3), "paused");
    cluster.resume(first);
    cluster.wait_until_healthy();
    check_through_running_nodes(&shop, &cluster, "resumed");
    let second = reader_of(&cluster);
    cluster.kill(second);
    check_through_running_nodes(&shop, &cluster, "killed");
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_reader_needs_no_replica_and_no_majority_to_be_replaced() {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    let shop = shop(DatabaseKind::Sqlite);
    let mut cluster = start_cluster(2, 0, &names(&shop, ""));
    let reader = reader_of(&cluster);
    let mut other = cluster.client(1 - reader);
    cluster.kill(reader);
    wait_for_stat(&mut other, "capture_reader", 1);
    // The shard of the dead node cannot confirm anything.
    wait_for_reply(&mut other, "CACHE.SYNC shop TIMEOUT 200", "TIMEOUT *the primary at *it cannot be reached*");
    cluster.run(reader);
    check_through_running_nodes(&shop, &cluster, "back");
}

#[test]
fn a_node_without_capture_is_skipped_until_it_reloads() {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    let shop = shop(DatabaseKind::Sqlite);
    let path = names(&shop, "");
    let text = std::fs::read_to_string(&path).expect("the file exists");
    let plain = std::fs::read_to_string(origins(&shop, "", &[rule("p", NAME, "")])).expect("the file exists");
    let files = [0, 1].map(|node| shop.folder.write(&format!("origins-{node}.toml"), &plain));
    let mut cluster = Cluster::prepare(2, &[("--cluster-replicas", "0"), ("--routing", "forward")]);
    (0..2).for_each(|node| cluster.set(node, "--origins", &files[node]));
    cluster.run_until_settled();
    let install = |node: usize, text: &str| {
        std::fs::rename(shop.folder.write("next.toml", text), &files[node]).expect("the folder exists");
        cluster.client(node).check(&format!("CONFIG SET origins {}", files[node]), "OK");
    };
    // One of them is ahead of the other.
    for node in 0..2 {
        install(1 - node, &plain);
        install(node, &text);
        let mut client = cluster.client(node);
        wait_for_stat(&mut client, "capture_reader", 1);
        wait_for_reply(&mut client, "CACHE.SYNC shop TIMEOUT 200", "TIMEOUT *it does not capture this origin*");
        cluster.client(1 - node).check_matches("CACHE.SYNC shop", "ERR the origin 'shop' does not follow *");
    }
    install(0, &text);
    check_through_running_nodes(&shop, &cluster, "both");
}

#[test]
fn sync_covers_hot_copies_and_moving_slots() {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    let shop = shop(DatabaseKind::Sqlite);
    let cluster = start_cluster(3, 0, &names(&shop, "hot-copies = '1s'"));
    let slot = larder_client::slot::of(b"p:1");
    let owner = cluster.primary_of("p:1");
    for round in 1..=3 {
        let target = (owner + round) % 3;
        // This node is neither the source nor the target.
        let mut client = cluster.client((target + 1) % 3);
        (0..200).for_each(|_| drop(get(&mut client, "p:1")));
        check_rename(&shop, &mut client, &format!("copied-{round}"));
        let command = format!("CLUSTER SETSLOT {slot} NODE {}", cluster.id(target));
        let mut operator = cluster.client(target);
        std::thread::scope(|scope| {
            let mover = scope.spawn(|| wait_for_reply(&mut operator, &command, "OK"));
            for step in 0.. {
                check_rename(&shop, &mut client, &format!("moving-{round}-{step}"));
                if mover.is_finished() {
                    break;
                }
            }
        });
    }
}

#[test]
fn changes_travel_over_tls_between_nodes_with_restricted_users() {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    let shop = shop(DatabaseKind::Sqlite);
    let authority = Authority::new(&shop.folder.0, "authority");
    let own = authority.issue("node", 2);
    let [ca, certificate, key] =
        [&authority.certificate, &own.certificate, &own.key].map(|path| path.display().to_string());
    let file = names(&shop, "");
    let flags = [
        ("--cluster-replicas", "0"),
        ("--routing", "forward"),
        ("--origins", file.as_str()),
        ("--tls-cluster", "yes"),
        ("--tls-ca-cert-file", ca.as_str()),
        ("--tls-cert-file", certificate.as_str()),
        ("--tls-key-file", key.as_str()),
    ];
    let mut cluster = Cluster::prepare(2, &flags);
    let ports = [0, 1].map(|_| free_address().port());
    let founders =
        [0, 1].map(|node| format!("{}:{}@{}", cluster.address(node).ip(), ports[node], cluster.bus_port(node)));
    for (node, port) in ports.iter().enumerate() {
        cluster.set(node, "--tls-port", &port.to_string());
        cluster.set(node, "--cluster-nodes", &founders.join(","));
    }
    cluster.run_all();
    let mut clients = [0, 1].map(|node| cluster.client(node));
    clients.iter_mut().for_each(wait_until_capturing);
    clients[0].check_matches("CLUSTER CAPTURE shop CHANGES 0 -1 0 0 0", "ERR only the nodes of the cluster *");
    wait_for_reply(&mut clients[0], "ACL SETUSER app on >secret ~p:* +get +cache.sync", "OK");
    wait_for_reply(&mut clients[0], "ACL SETUSER reader on >secret ~p:* +get", "OK");
    for (node, client) in clients.iter_mut().enumerate() {
        wait_for_reply(client, "AUTH reader secret", "OK");
        client.check_matches("CACHE.SYNC shop", "NOPERM *");
        client.check("AUTH app secret", "OK");
        check_rename(&shop, client, &format!("tls-{node}"));
    }
}

#[test]
fn a_replica_reads_only_after_its_promotion() {
    let shop = shop(DatabaseKind::Sqlite);
    let file = names(&shop, "");
    let mut primary = start_node(&file);
    let mut replica = start_node(&file);
    replica.check(&format!("REPLICAOF {} {}", primary.address().ip(), primary.address().port()), "OK");
    wait_for_stat(&mut replica, "capture_reader", 0);
    wait_for_reply(&mut replica, "INFO replication", "*master_link_status:up*");
    replica.check_matches("CACHE.SYNC shop", "ERR a replica outside a cluster *send CACHE.SYNC to its primary*");
    check_rename(&shop, &mut primary, "replicated");
    wait_for_reply(&mut replica, "GET p:1", "replicated");
    replica.check("REPLICAOF NO ONE", "OK");
    check_rename(&shop, &mut replica, "promoted");
}

#[test]
fn a_sync_that_cannot_end_blocks_only_its_connection() {
    let shop = shop(DatabaseKind::Sqlite);
    let mut node = start_node(&names(&shop, ""));
    node.check_matches("CACHE.SYNC other", "ERR there is no origin 'other'*");
    node.check_matches("EVAL \"return redis.call('CACHE.SYNC', 'shop')\" 0", "*not allowed from script*");
    node.check("GET p:1", "honey");
    node.check("CLIENT PAUSE 600000 WRITE", "OK");
    shop.execute("UPDATE products SET name = 'late'");
    wait_for_reply(&mut node, "CACHE.SYNC shop TIMEOUT 100", "TIMEOUT *the node has not applied them yet*");
    let [mut patient, mut leaving] = [node.connect(), node.connect()];
    patient.send("CACHE.SYNC shop TIMEOUT 0");
    leaving.send("CACHE.SYNC shop TIMEOUT 0");
    wait_for_reply(&mut node, "INFO clients", "*blocked_clients:2*");
    drop(leaving);
    wait_for_reply(&mut node, "INFO clients", "*blocked_clients:1*");
    node.check("CLIENT UNPAUSE", "OK");
    patient.expect("OK");
    patient.check("GET p:1", "late");
}

#[test]
fn the_rust_client_reads_its_writes_through_a_near_cache() {
    let shop = shop(DatabaseKind::Sqlite);
    let mut node = start_node(&names(&shop, ""));
    let address = node.address();
    runtime::run(async {
        let options = Options::new(address.ip().to_string(), address.port()).timeout(WAIT_MAX);
        let client = Client::connect_with(options).await.expect("the node answers");
        let builder = client.cache("p:").near(1 << 20).near_age_max(WAIT_MAX).server_timeout(WAIT_MAX);
        let cache: Cache<String> = builder.build().await.expect("the settings are valid");
        for name in ["first", "second", "third"] {
            let hits = cache.stats().near_hits;
            let start = Instant::now();
            while cache.stats().near_hits == hits {
                assert!(start.elapsed() < WAIT_MAX, "the near cache never has the key");
                cache.get(1).await.expect("the node answers");
            }
            // The harness has a runtime of its own for the database.
            std::thread::scope(|scope| {
                scope.spawn(|| shop.execute(&format!("UPDATE products SET name = '{name}'")));
            });
            cache.sync("shop", WAIT_MAX).await.expect("the origin is captured");
            assert_eq!(cache.get(1).await.expect("the node answers").as_deref(), Some(name));
            // The next call finds its idle connection closed.
            if name == "second" {
                let clients = node.text("CLIENT LIST");
                let idle = clients.split(r"\n").find(|line| line.contains("cmd=cache.sync")).expect("it is kept");
                let id = idle.split(' ').find_map(|field| field.strip_prefix("id=")).expect("it has an id");
                node.check(&format!("CLIENT KILL ID {id}"), "1");
            }
        }
        let refused = cache.sync("other", WAIT_MAX).await;
        assert!(refused.is_err_and(|error| error.code() == Some("ERR")));
    });
}
