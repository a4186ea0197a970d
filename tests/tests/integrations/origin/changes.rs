//! A key that may have missed a change is stale, and one that has missed none is kept.

use crate::origin::sql::{NAME, origins, rule, shop};
use crate::origin::web_server::WebServer;
use crate::origin::{WAIT_MAX, send_all, start, stat, wait_for_reply, wait_for_stat};
use larder_tests::cluster::Cluster;
use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::database::{Database, DatabaseKind, PgBouncer, PoolMode};
use larder_tests::{FaultProxy, Node, TestClient, wait_long};
use std::ops::Range;

/// The rows of [`announcing_shop`], whose ids begin with 0.
pub const ROWS: usize = 100;
pub const LISTEN: &str = "listen = 'larder'";

/// A database in which all products have the name `old`. It announces a changed row with `verb`.
pub fn announcing_shop(verb: &str) -> Database {
    let shop = Database::start(DatabaseKind::Postgres);
    shop.execute(&format!(
        "CREATE TABLE products (id INT PRIMARY KEY, name TEXT);
         INSERT INTO products SELECT id, 'old' FROM generate_series(0, {ROWS} - 1) id;
         CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             IF TG_OP = 'TRUNCATE' THEN PERFORM pg_notify('larder', 'invalidate-tag origin:shop');
             ELSE PERFORM pg_notify('larder', '{verb} p:' || coalesce(NEW.id, OLD.id)); END IF;
             RETURN NULL;
         END $$;
         CREATE TRIGGER of_rows AFTER INSERT OR UPDATE OR DELETE ON products FOR EACH ROW EXECUTE FUNCTION announce();
         CREATE TRIGGER of_table AFTER TRUNCATE ON products EXECUTE FUNCTION announce();"
    ));
    shop
}

fn listening_origins(shop: &Database, fields: &str) -> String {
    origins(shop, &format!("{LISTEN}\n{fields}"), &[rule("p", NAME, "")])
}

/// The fields of an origin whose listener connects through a proxy.
fn through(proxy: &FaultProxy, shop: &Database) -> String {
    format!("url = '{}'\nlisten-url = 'postgres://shop@{}/postgres'", shop.url(), proxy.address())
}

/// Waits until the nodes listen, and have got all that was sent so far.
fn wait_for_listeners(shop: &Database, clients: &mut [&mut TestClient]) {
    clients.iter_mut().for_each(|client| wait_for_stat(client, "listening", 1));
    let before: Vec<u64> = clients.iter_mut().map(|client| stat(client, "notifications")).collect();
    shop.execute("NOTIFY larder, 'invalidate other'");
    for (client, before) in clients.iter_mut().zip(before) {
        // A listener that fails in between counts an error instead.
        wait_long(WAIT_MAX, "a notification arrives", || {
            let has_failed = ["errors_timeout", "errors_disconnected"].iter().any(|name| stat(client, name) > 0);
            (stat(client, "notifications") > before || has_failed, client.text("INFO origins"))
        });
    }
}

/// Whether a listener has failed, as it does if the database stands still. The node is then right to give up its keys.
fn has_lost_listener(log: &str) -> bool {
    log.contains("cached keys are stale")
}

/// Reads all keys. `name_of` is the expected value for an id.
#[track_caller]
fn check_names(client: &mut TestClient, name_of: impl Fn(usize) -> &'static str) {
    (0..ROWS).for_each(|id| wait_for_reply(client, &format!("GET p:{id}"), name_of(id)));
}

/// A replica that has all keys, and whose primary was killed. Also returns whether a listener has failed.
fn orphaned_replica(shop: &Database) -> (Node, bool) {
    let file = listening_origins(shop, "");
    let [mut primary, mut replica] = [(); 2].map(|()| start(&file));
    wait_for_listeners(shop, &mut [&mut primary, &mut replica]);
    replica.check(&format!("REPLICAOF 127.0.0.1 {}", primary.address().port()), "OK");
    wait_for_reply(&mut replica, "INFO replication", "*master_link_status:up*");
    check_names(&mut primary, |_| "old");
    primary.check("SET last 1", "OK");
    wait_for_reply(&mut replica, "EXISTS last", "1");
    let has_failed = has_lost_listener(&primary.log());
    (replica, has_failed)
}

/// Promotes a replica once it has got a number of notifications, and expects the name `new` for some ids.
fn promote_and_expect_new(replica: &mut Node, notifications: u64, ids: Range<usize>) {
    wait_long(WAIT_MAX, "the notifications arrive", || {
        let has_all = stat(replica, "notifications") >= notifications;
        (has_all || has_lost_listener(&replica.log()), replica.text("INFO origins"))
    });
    let reads = ids.map(|id| format!("GET p:{id}")).collect::<Vec<_>>();
    if has_lost_listener(&replica.log()) {
        replica.check("REPLICAOF NO ONE", "OK");
        return reads.iter().for_each(|read| wait_for_reply(replica, read, "new"));
    }
    // The node gets no time between the promotion and the reads.
    send_all(replica, std::iter::once("REPLICAOF NO ONE").chain(reads.iter().map(String::as_str)));
    replica.expect("OK");
    reads.iter().for_each(|_| replica.expect("new"));
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_promoted_replica_first_replays_what_it_missed_and_keeps_the_rest() {
    let shop = announcing_shop("invalidate");
    let (mut replica, has_failed) = orphaned_replica(&shop);
    let before = stat(&mut replica, "notifications");
    shop.execute("UPDATE products SET name = 'new' WHERE id < 10");
    promote_and_expect_new(&mut replica, before + 10, 0..10);
    let keys = replica.int("DBSIZE");
    assert!(keys > ROWS as i64 - 10 || has_failed || has_lost_listener(&replica.log()), "{keys} keys");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_promotion_after_more_changes_than_the_log_holds_makes_all_keys_stale() {
    let shop = announcing_shop("invalidate");
    let (mut replica, _) = orphaned_replica(&shop);
    let before = stat(&mut replica, "notifications");
    shop.execute("UPDATE products SET name = 'new' WHERE id < 50");
    shop.execute("SELECT count(pg_notify('larder', 'invalidate p:' || id || repeat('0', 7000))) FROM generate_series(1000, 3000) id");
    shop.execute("UPDATE products SET name = 'new' WHERE id >= 50");
    promote_and_expect_new(&mut replica, before + 2101, 0..ROWS);
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_refresh_that_is_refused_or_fails_leaves_no_fresh_value() {
    let shop = announcing_shop("refresh");
    let mut node = start(&listening_origins(&shop, "queue = 1\ntimeout = '10m'"));
    wait_for_stat(&mut node, "listening", 1);
    check_names(&mut node, |_| "old");
    shop.execute("UPDATE products SET name = 'new'");
    check_names(&mut node, |_| "new");
    shop.execute("ALTER TABLE products RENAME TO gone; NOTIFY larder, 'refresh p:1'");
    wait_for_reply(&mut node, "GET p:1", "ORIGIN *");
}

#[test]
fn a_refresh_command_that_stores_nothing_leaves_a_stale_value() {
    let shop = shop(DatabaseKind::Sqlite);
    let rules = [rule("p", NAME, "stale-if-error = '1h'\nmax-size = 10")];
    let mut node = start(&origins(&shop, "timeout = '10m'", &rules));
    node.check("MGET p:1 p:2", r#"["honey", "tea"]"#);
    shop.execute("UPDATE products SET name = 'more than ten bytes' WHERE id = 1");
    node.check("CACHE.REFRESH p:1", "OK");
    wait_for_reply(&mut node, "EXISTS p:1", "0");
    node.check("GET p:1", "honey");
    node.check("EXISTS p:2", "1");
}

/// With an open breaker, a load can end while its command still runs. Several nodes make their threads preempt each other.
#[test]
fn a_refresh_that_fails_at_once_leaves_no_fresh_value() {
    let _permit = TestPermit::acquire(TestLoad::UnderLoad);
    let web = WebServer::start();
    web.respond(503, &[], "");
    let file = web.origins(&["timeout = '10m'", "circuit-breaker = 2", "probe-interval = '1h'"]);
    let nodes = [(); 4].map(|()| start(&file));
    let keys = &(0..1000).map(|id| format!("p:{id}")).collect::<Vec<_>>();
    std::thread::scope(|scope| {
        for mut node in nodes {
            scope.spawn(move || {
                for key in keys {
                    node.check_all(&[&format!("SET {key} old"), &format!("CACHE.REFRESH {key}")], "OK");
                }
                wait_for_reply(&mut node, &format!("EXISTS {}", keys.join(" ")), "0");
            });
        }
    });
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn values_last_a_second_while_the_listener_is_silent() {
    let shop = announcing_shop("invalidate");
    let proxy = FaultProxy::to(shop.address);
    let mut node = start(&listening_origins(&shop, &through(&proxy, &shop)));
    wait_for_stat(&mut node, "listening", 1);
    node.check_all(&["GET p:1", "GET p:2"], "old");
    proxy.stall();
    for name in ["new", "newer"] {
        shop.execute(&format!("UPDATE products SET name = '{name}' WHERE id = 1"));
        wait_for_reply(&mut node, "GET p:1", name);
        node.check_range("PTTL p:1", -2..=1000);
    }
    node.check("EXISTS p:2", "0");
    node.check_matches("INFO origins", "*listening=0*larder_listener_shop:*");
    proxy.heal();
    proxy.cut();
    wait_long(WAIT_MAX, "values get their whole TTL again", || {
        let name = node.text("GET p:1");
        (node.int("TTL p:1") > 1000, name)
    });
}

#[test]
#[cfg_attr(
    any(missing = "postgres", missing = "initdb", missing = "pgbouncer"),
    ignore = "needs postgres, initdb and pgbouncer"
)]
fn a_listener_behind_a_pooler_counts_only_if_notifications_arrive() {
    let shop = announcing_shop("invalidate");
    let [session, transaction] = [PoolMode::Session, PoolMode::Transaction].map(|mode| PgBouncer::start(&shop, mode));
    // The other nodes' files replace this one.
    let text = std::fs::read_to_string(listening_origins(&shop, &format!("url = '{}'", transaction.url()))).unwrap();
    let mut deaf = start(&shop.folder.write("deaf.toml", &text));
    shop.folder.write("direct", &shop.url());
    let direct = format!("url = '{}'\nlisten-url-file = 'direct'", transaction.url());
    for (id, fields) in [format!("url = '{}'", session.url()), direct].iter().enumerate() {
        let mut node = start(&listening_origins(&shop, fields));
        wait_for_stat(&mut node, "listening", 1);
        wait_for_reply(&mut node, &format!("GET p:{id}"), "old");
        shop.execute(&format!("UPDATE products SET name = 'new' WHERE id = {id}"));
        wait_for_reply(&mut node, &format!("GET p:{id}"), "new");
    }
    wait_for_reply(&mut deaf, "GET p:9", "old");
    shop.execute("UPDATE products SET name = 'new'");
    wait_for_reply(&mut deaf, "GET p:9", "new");
    wait_for_reply(&mut deaf, "INFO origins", "*listening=0*set listen-url to a direct connection*");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_hot_standby_is_named_and_does_not_hold_up_preloading() {
    let mut shop = announcing_shop("invalidate");
    shop.execute("CHECKPOINT");
    shop.kill();
    shop.folder.write("data/standby.signal", "");
    shop.run();
    let rules = [rule("p", NAME, "warm-query = 'SELECT 1'")];
    let mut node = start(&origins(&shop, &format!("{LISTEN}\nprobe-interval = '20ms'"), &rules));
    wait_for_reply(&mut node, "INFO origins", "*hot standby*set listen-url to its primary*");
    wait_for_stat(&mut node, "warm_done", 1);
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn keys_from_a_snapshot_an_append_only_file_or_a_backup_are_stale() {
    let shop = announcing_shop("invalidate");
    let proxy = FaultProxy::to(shop.address);
    let file = listening_origins(&shop, &through(&proxy, &shop));
    for (id, appendonly) in ["no", "yes"].into_iter().enumerate() {
        let flags = [("--origins", &*file), ("--appendonly", appendonly), ("--appendfsync", "always")];
        let mut alone = Cluster::prepare_alone(1, &flags);
        alone.run(0);
        let mut client = alone.client(0);
        wait_for_stat(&mut client, "listening", 1);
        wait_for_reply(&mut client, &format!("GET p:{id}"), "old");
        client.check_all(&["SET other 1", "SAVE"], "OK");
        alone.kill(0);
        shop.execute(&format!("UPDATE products SET name = 'new' WHERE id = {id}"));
        // Without a listener, only the start itself can make the keys stale.
        proxy.stall();
        alone.run(0);
        let mut client = alone.client(0);
        wait_for_reply(&mut client, "EXISTS other", "1");
        client.check(&format!("GET p:{id}"), "new");
        assert!(!alone.log(0).contains("left out"), "{}", alone.log(0));
        proxy.heal();
        // This is what the restore of a backup amounts to.
        client.check("SET p:50 backup", "OK");
        client.check("CACHE.TAG p:50 origin:shop", "1");
        client.check("GET p:50", "old");
    }
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn the_keys_of_a_warm_list_are_loaded_from_their_origin() {
    let shop = announcing_shop("invalidate");
    let mut alone = Cluster::prepare_alone(1, &[("--origins", &listening_origins(&shop, "")), ("--warm", "yes")]);
    alone.run(0);
    let mut client = alone.client(0);
    wait_long(WAIT_MAX, "the list has all keys", || {
        check_names(&mut client, |_| "old");
        let status = client.text("CACHE.WARM NOW");
        (status.contains(&format!("\"list-keys\", {ROWS},")) && client.int("TTL p:0") > 1000, status)
    });
    alone.kill(0);
    shop.execute("UPDATE products SET name = 'new'");
    alone.run(0);
    let mut client = alone.client(0);
    wait_for_stat(&mut client, "warm_done", ROWS as u64);
    assert_eq!(stat(&mut client, "loads"), ROWS as u64);
    client.check("GET p:1", "new");
}

/// A cluster whose primaries have all keys.
fn filled_cluster(shop: &Database, nodes: usize, replicas: &str) -> Cluster {
    let file = listening_origins(shop, "");
    let cluster =
        Cluster::start(nodes, &[("--cluster-replicas", replicas), ("--origins", &file), ("--routing", "forward")]);
    wait_for_cluster_listeners(shop, &cluster);
    check_names(&mut cluster.client(0), |_| "old");
    cluster
}

fn wait_for_cluster_listeners(shop: &Database, cluster: &Cluster) {
    let mut clients: Vec<TestClient> = cluster.running_nodes().into_iter().map(|node| cluster.client(node)).collect();
    wait_for_listeners(shop, &mut clients.iter_mut().collect::<Vec<_>>());
}

#[track_caller]
fn check_keys_are_kept(cluster: &Cluster) {
    let keys: String = (0..ROWS).map(|id| format!(" p:{id}")).collect();
    let mut client = cluster.client(0);
    let has_failed = || cluster.running_nodes().into_iter().any(|node| has_lost_listener(&cluster.log(node)));
    wait_long(WAIT_MAX, "95 % of the keys are left", || {
        let reply = client.text(&format!("EXISTS{keys}"));
        (reply.parse::<usize>().is_ok_and(|count| count * 100 >= ROWS * 95) || has_failed(), reply)
    });
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_rolling_restart_keeps_the_keys() {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    let shop = announcing_shop("invalidate");
    let mut cluster = filled_cluster(&shop, 3, "2");
    for node in 0..3 {
        cluster.stop(node);
        shop.execute(&format!("UPDATE products SET name = 'new' WHERE id = {node}"));
        cluster.run(node);
        cluster.wait_until_healthy();
        wait_for_cluster_listeners(&shop, &cluster);
    }
    check_keys_are_kept(&cluster);
    check_names(&mut cluster.client(0), |id| if id < 3 { "new" } else { "old" });
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_slot_move_keeps_the_keys_of_both_shards() {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    let shop = announcing_shop("invalidate");
    let cluster = filled_cluster(&shop, 2, "0");
    let (slot, target) = (larder_client::slot::of(b"p:0"), 1 - cluster.primary_of("p:0"));
    wait_for_reply(&mut cluster.client(target), &format!("CLUSTER SETSLOT {slot} NODE {}", cluster.id(target)), "OK");
    cluster.wait_for_log(1 - target, "slots have moved");
    check_keys_are_kept(&cluster);
    shop.execute("UPDATE products SET name = 'new' WHERE id = 0");
    wait_for_reply(&mut cluster.client(target), "GET p:0", "new");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_node_that_listens_stops_cleanly() {
    let shop = announcing_shop("invalidate");
    let mut node = start(&listening_origins(&shop, ""));
    wait_for_stat(&mut node, "listening", 1);
    node.check("GET p:1", "old");
    node.terminate();
    assert!(node.wait_for_exit().success());
}
