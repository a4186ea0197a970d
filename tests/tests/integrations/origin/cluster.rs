//! Loads in a cluster: through any node, during failovers and slot moves, and notifications.

use crate::origin::sql::{CHEAPER, NAME, origins, rule, shop};
use crate::origin::web_server::WebServer;
use crate::origin::{send_all, stat, wait_for_reply, wait_for_stat};
use larder_tests::cluster::Cluster;
use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::database::DatabaseKind;
use std::time::Instant;

/// A trigger as users write it by hand.
const HANDWRITTEN_TRIGGER: &str = "
CREATE FUNCTION notify_larder() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF TG_OP <> 'INSERT' THEN PERFORM pg_notify('larder', 'invalidate product:' || OLD.id); END IF;
    IF TG_OP <> 'DELETE' THEN PERFORM pg_notify('larder', 'invalidate product:' || NEW.id); END IF;
    PERFORM pg_notify('larder', 'invalidate-tag products');
    RETURN NULL;
END $$;
CREATE TRIGGER notify_larder AFTER INSERT OR UPDATE OR DELETE ON products FOR EACH ROW EXECUTE FUNCTION notify_larder();
";

pub fn start(replicas: &str, origins: &str) -> Cluster {
    let flags = [
        ("--cluster-replicas", replicas),
        ("--origins", origins),
        ("--routing", "forward"),
        ("--forward-timeout", "300000"),
    ];
    Cluster::start(3, &flags)
}

#[test]
fn all_nodes_share_one_load_and_a_slot_move_costs_one_more_at_most() {
    const KEYS: usize = 40;
    let (_permit, web) = (TestPermit::acquire(TestLoad::Waiting), WebServer::start());
    let cluster = start("0", &web.origins(&["connections = 100"]));
    let mut clients: Vec<_> = (0..3).map(|node| cluster.client(node)).collect();
    let mget: String = (0..KEYS).map(|id| format!(" p:{id}")).collect();
    let mut of_all = cluster.client(0);
    web.hold();
    of_all.send(&format!("MGET{mget}"));
    clients.iter_mut().for_each(|client| send_all(client, (0..KEYS).map(|id| format!("GET p:{id}"))));
    web.wait_for_requests(KEYS);
    let (slot, target) = (larder_client::slot::of(b"p:0"), (cluster.primary_of("p:0") + 1) % 3);
    wait_for_reply(&mut cluster.client(target), &format!("CLUSTER SETSLOT {slot} NODE {}", cluster.id(target)), "OK");
    web.wait_for_requests(KEYS + 1);
    assert!(web.state().requests[KEYS].starts_with("GET /0 "));
    web.release();
    of_all.expect_matches(r#"["/0", "/1", *, "/39"]"#);
    clients.iter_mut().for_each(|client| (0..KEYS).for_each(|id| client.expect(&format!("/{id}"))));
    assert_eq!(web.requests(), KEYS + 1);
    // Results that are not stored reach other nodes, too.
    web.respond(200, &["cache-control: no-store"], "once");
    clients.iter_mut().for_each(|client| client.check("GET p:unstored", "once"));
    web.respond(400, &[], "");
    clients.iter_mut().for_each(|client| client.check_matches("GET p:bad", "ORIGIN status: *"));
}

/// The rate limit lets the last keys load after the first have expired.
#[test]
fn a_forwarded_mget_of_unstored_or_short_lived_values_loads_each_key_once() {
    let (_permit, web) = (TestPermit::acquire(TestLoad::Waiting), WebServer::start());
    let cluster = start("0", &web.origins(&["load-rate = '4/s'"]));
    let mut client = cluster.client((cluster.primary_of("p:{a}") + 1) % 3);
    for (round, lifetime) in ["no-store", "max-age=1"].into_iter().enumerate() {
        web.respond(200, &[&format!("cache-control: {lifetime}")], "v");
        let keys: String = (0..10).map(|id| format!(" p:{{a}}{round}{id}")).collect();
        client.check(&format!("MGET{keys}"), &format!("[{}]", [r#""v""#; 10].join(", ")));
        assert_eq!(web.requests(), 10 * (round + 1));
    }
}

#[test]
fn a_forwarded_read_keeps_its_load_through_a_deletion_and_a_later_one_does_not_get_it() {
    let (_permit, web) = (TestPermit::acquire(TestLoad::Waiting), WebServer::start());
    let cluster = start("0", &web.origins(&[]));
    let primary = cluster.primary_of("p:1");
    let mut owner = cluster.client(primary);
    owner.check("ACL SETUSER ada on nopass ~p:* +get", "OK");
    // Some of them share a connection to the owner.
    let mut readers = Vec::from_iter((0..8).map(|_| cluster.client((primary + 1) % 3)));
    for reader in &mut readers {
        wait_for_reply(reader, "AUTH ada any", "OK");
    }
    web.hold();
    for (at, reader) in readers.iter_mut().enumerate() {
        web.respond(200, &["cache-control: no-store"], &format!("v{at}"));
        owner.call("DEL p:1");
        reader.send("GET p:1");
        web.wait_for_requests(at + 1);
    }
    web.release();
    for (at, reader) in readers.iter_mut().enumerate() {
        reader.expect(&format!("v{at}"));
    }
    assert_eq!(web.requests(), 8);
    owner.check("ACL LOG", "[]");
}

#[test]
fn the_local_and_forwarded_misses_of_a_pipeline_load_together() {
    let (_permit, web) = (TestPermit::acquire(TestLoad::Waiting), WebServer::start());
    let cluster = start("0", &web.origins(&["connections = 100"]));
    let node = cluster.primary_of("p:0");
    let local = (0..30).filter(|id| cluster.primary_of(&format!("p:{id}")) == node).count();
    let (mut admin, mut client) = (cluster.client(node), cluster.client(node));
    web.hold();
    send_all(&mut client, (0..30).map(|id| format!("GET p:{id}")));
    wait_for_stat(&mut admin, "requests", local as u64);
    web.release();
    for id in 0..30 {
        client.expect(&format!("/{id}"));
    }
    assert_eq!(web.requests(), 30);
}

#[test]
fn a_pause_of_writes_holds_no_command_behind_a_forwarded_read() {
    let (_permit, web) = (TestPermit::acquire(TestLoad::Waiting), WebServer::start());
    let cluster = start("0", &web.origins(&[]));
    let mut client = cluster.client((cluster.primary_of("p:1") + 1) % 3);
    client.check("CLIENT PAUSE 600000 WRITE", "OK");
    send_all(&mut client, ["GET p:1", "ECHO after"]);
    client.expect("/1");
    client.expect("after");
}

#[test]
fn a_failover_costs_one_more_load() {
    let (_permit, web) = (TestPermit::acquire(TestLoad::Waiting), WebServer::start());
    let mut cluster = start("2", &web.origins(&[]));
    let primary = cluster.primary_of("p:1");
    let mut clients = [1, 2].map(|next| cluster.client((primary + next) % 3));
    web.hold();
    clients.iter_mut().for_each(|client| send_all(client, ["GET p:1"; 20]));
    cluster.wait_until("the key is being loaded", |_| web.requests() > 0);
    cluster.kill(primary);
    let loads = |node| stat(&mut cluster.client(node), "requests");
    cluster.wait_until("another node loads it", |_| cluster.running_nodes().into_iter().any(|node| loads(node) > 0));
    // On a busy machine, there may be more than one failover.
    for node in cluster.running_nodes() {
        let promotions = || cluster.log(node).matches("now the primary").count() as u64;
        cluster.wait_until("each load follows a promotion", |_| loads(node) <= promotions());
    }
    web.release();
    clients.iter_mut().for_each(|client| (0..20).for_each(|_| client.expect("/1")));
    clients.iter_mut().for_each(|client| client.check_all(&["CONFIG SET routing redirect", "READONLY"], "OK"));
    web.respond(200, &["cache-control: no-store"], "v");
    cluster.wait_until("the replica redirects a miss", |_| {
        clients.iter_mut().any(|it| it.text("GET p:2").starts_with("MOVED"))
    });
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn notifications_reach_the_readers_of_all_nodes() {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    let shop = shop(DatabaseKind::Postgres);
    let rules = [rule("product", NAME, "tags = ['names']\nstale-while-revalidate = '1h'"), CHEAPER.to_owned()];
    let cluster = start("0", &origins(&shop, "listen = 'larder'", &rules));
    let mut clients: Vec<_> = (0..3).map(|node| cluster.client(node)).collect();
    clients.iter_mut().for_each(|client| wait_for_stat(client, "listening", 1));
    clients[0].check("SET other mine", "OK");
    let mut check = |statements: &str, command: &str, reply: &str| {
        shop.execute(statements);
        let start = Instant::now();
        clients.iter_mut().for_each(|client| wait_for_reply(client, command, reply));
        println!("{:?} until all nodes reply {reply}", start.elapsed());
    };
    check("NOTIFY larder, 'nonsense'; NOTIFY larder, 'invalidate other'", "GET product:1", "honey");
    for payload in ["invalidate product:1", "refresh product:1", "invalidate-tag names", "refresh-tag names"] {
        check(&format!("UPDATE products SET name = '{payload}'; NOTIFY larder, '{payload}'"), "GET product:1", payload);
    }
    check("SELECT 1", "MGET other product:7", r#"["mine", nil]"#);
    check("SELECT 1", "CACHE.QUERY cheaper 5", "*[]*");
    shop.execute(HANDWRITTEN_TRIGGER);
    check("INSERT INTO products VALUES (7, 'salt', 1)", "GET product:7", "salt");
    check("SELECT 1", "CACHE.QUERY cheaper 5", "*:7}]*");
    check("DELETE FROM products WHERE id = 7", "GET product:7", "nil");
    // This change is not announced, as if it had happened while the nodes were not listening.
    shop.execute("ALTER TABLE products DISABLE TRIGGER ALL; UPDATE products SET name = 'missed'");
    check(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'larder'",
        "GET product:1",
        "missed",
    );
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_notification_is_applied_after_a_pause_or_a_promotion() {
    let shop = shop(DatabaseKind::Postgres);
    let (mut node, mut primary) =
        (crate::origin::start(&origins(&shop, "listen = 'c'", &[rule("p", NAME, "")])), larder_tests::Node::start());
    wait_for_stat(&mut node, "listening", 1);
    node.check_all(&["SET p:1 old", "CLIENT PAUSE 600000 WRITE"], "OK");
    primary.check("SET p:1 old", "OK");
    for (round, end) in [(1, "CLIENT UNPAUSE"), (2, "REPLICAOF NO ONE")] {
        wait_for_reply(&mut node, "GET p:1", "old");
        shop.execute("NOTIFY c, 'invalidate p:1'");
        wait_for_stat(&mut node, "notifications", round);
        node.check("GET p:1", "old");
        node.check(end, "OK");
        wait_for_reply(&mut node, "GET p:1", "honey");
        node.check(&format!("REPLICAOF 127.0.0.1 {}", primary.address().port()), "OK");
    }
}
