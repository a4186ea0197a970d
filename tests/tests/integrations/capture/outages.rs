//! The keys stay through whatever loses no change, and are loaded again in good order after what does.

use super::postgres::wait_for_value;
use super::{capturing_origins, reader_of, shop, start_cluster, start_node, sync, wait_until_capturing};
use crate::origin::sql::{NAME, rule};
use crate::origin::{WAIT_MAX, stat, wait_for_reply, wait_for_stat};
use larder_tests::cluster::Cluster;
use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::database::{Database, DatabaseKind};
use larder_tests::{FaultProxy, Launch, TestClient, wait_long};

const MAPPING: &str = "[[invalidate]]\norigin = 'shop'\ntable = 'products'\nkeys = ['own:{id}']\n";

/// A shop whose log can be resumed, and the fields that its origin needs for that.
fn resumable_shop(product: DatabaseKind) -> (Database, &'static str) {
    let shop = shop(product);
    if product != DatabaseKind::Postgres {
        return (shop, "");
    }
    shop.execute("ALTER SYSTEM SET max_slot_wal_keep_size = '1GB'");
    shop.execute("SELECT pg_reload_conf()");
    wait_for_value(&shop, "SHOW max_slot_wal_keep_size", "1GB");
    (shop, "capture-slot = 'cache'")
}

fn url_through(proxy: &FaultProxy, shop: &Database) -> String {
    shop.url().replace(&shop.address.to_string(), &proxy.address().to_string())
}

/// Waits until the node no longer takes the value of a key for fresh, so that a read loads it.
fn wait_for_load(node: &mut TestClient, key: &str) {
    let before = stat(node, "loads") + stat(node, "errors");
    wait_long(WAIT_MAX, "a read asks the database", || {
        let reply = node.text(&format!("GET {key}"));
        (stat(node, "loads") + stat(node, "errors") > before, reply)
    });
}

fn check_cut_and_stalled_streams(product: DatabaseKind) {
    let (shop, fields) = resumable_shop(product);
    let proxy = FaultProxy::to(shop.address);
    let url = url_through(&proxy, &shop);
    let fields = format!("{fields}\ncapture-url = '{url}'\ncapture-password-file = 'password'\ncapture-lag-max = '1s'");
    let mut node = start_node(&capturing_origins(&shop, &fields, &[rule("p", NAME, ""), MAPPING.to_owned()]));
    for (fault, name) in [(FaultProxy::refuse as fn(&FaultProxy), "jam"), (FaultProxy::stall, "oil")] {
        node.text("MGET p:1 p:2 p:3 p:4");
        node.check("MSET own:1 v own:2 v own:3 v", "OK");
        fault(&proxy);
        shop.execute(&format!("UPDATE products SET name = '{name}' WHERE id <> 3"));
        // No value is served for longer than the lag allows.
        wait_for_reply(&mut node, "GET p:1", name);
        // Nor by a busy worker, which takes its fast path.
        let reads: Vec<[&str; 2]> = [["GET", "own:3"]].repeat(5000).into_iter().chain([["GET", "p:2"]]).collect();
        let replies = node.connection().pipeline::<&str>(&reads).unwrap();
        assert_eq!(replies.last().map(larder_tests::render).as_deref(), Some(name));
        node.check_matches("CACHE.SYNC shop TIMEOUT 50", "TIMEOUT *");
        proxy.heal();
        sync(&mut node);
        node.check("EXISTS p:3 own:3", "2");
        node.check("MGET p:2 own:2", &format!(r#"["{name}", nil]"#));
    }
    assert_eq!([stat(&mut node, "capture_gaps"), stat(&mut node, "capture_wide_invalidations")], [0, 0]);

    // The log has no rows for this, and no reader sees the schema before and after it.
    node.check("GET p:3", "it's");
    proxy.refuse();
    shop.execute(match product {
        DatabaseKind::Postgres => "ALTER TABLE products ALTER name TYPE TEXT USING 'it'",
        _ => "SET sql_mode = ''; ALTER TABLE products MODIFY name VARCHAR(2)",
    });
    proxy.heal();
    sync(&mut node);
    node.check("GET p:3", "it");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_lasting_slot_of_postgres_is_resumed() {
    check_cut_and_stalled_streams(DatabaseKind::Postgres);
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn the_log_of_mariadb_is_resumed() {
    check_cut_and_stalled_streams(DatabaseKind::MariaDb);
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_lasting_slot_never_retains_the_log_without_a_limit() {
    let (shop, fields) = resumable_shop(DatabaseKind::Postgres);
    let file = capturing_origins(&shop, fields, &[rule("p", NAME, "")]);
    let _node = start_node(&file);
    shop.execute("ALTER SYSTEM RESET max_slot_wal_keep_size");
    shop.execute("SELECT pg_reload_conf()");
    wait_for_value(&shop, "SELECT count(*) FROM pg_replication_slots", "0");
    let output = Launch::new().args(&format!("origins check {file}")).run();
    assert!(!output.status.success() && output.stdout.contains("SET max_slot_wal_keep_size"), "{output:?}");
}

/// Stops each reader in turn with `stop`, and changes a row meanwhile. All other keys stay.
fn check_new_readers(shop: &Database, fields: &str, stop: fn(&mut Cluster, usize)) {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    let mut cluster = start_cluster(3, 2, &capturing_origins(shop, fields, &[rule("p", NAME, "")]));
    cluster.client(0).text("MGET p:2 p:3");
    for round in 0..2 {
        let reader = reader_of(&cluster);
        let mut client = cluster.client((reader + 1) % 3);
        client.text("GET p:1");
        sync(&mut client);
        // The replicas have the keys then, and a record of the changes that these reflect.
        let offsets = |cluster: &Cluster| {
            [0, 1, 2].map(|node| {
                let info = cluster.client(node).text("INFO replication");
                let digits = info.split("master_repl_offset:").nth(1).unwrap().chars().take_while(char::is_ascii_digit);
                digits.collect::<String>().parse::<u64>().unwrap()
            })
        };
        let newest = offsets(&cluster).into_iter().max().unwrap();
        cluster.wait_until("all nodes have a new record", |it| offsets(it).iter().all(|offset| *offset > newest));
        stop(&mut cluster, reader);
        shop.execute(&format!("UPDATE products SET name = 'round-{round}' WHERE id = 1"));
        sync(&mut client);
        client.check("GET p:1", &format!("round-{round}"));
        client.check_all(&["EXISTS p:2", "EXISTS p:3"], "1");
        assert_eq!(stat(&mut client, "capture_gaps"), 0);
        cluster.run(reader);
        cluster.wait_until_healthy();
        wait_until_capturing(&mut cluster.client(reader));
    }
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn the_next_reader_of_postgres_begins_before_the_old_one_stops() {
    check_new_readers(&shop(DatabaseKind::Postgres), "", Cluster::stop);
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn the_next_reader_of_postgres_resumes_the_slot_of_a_killed_one() {
    let (shop, fields) = resumable_shop(DatabaseKind::Postgres);
    check_new_readers(&shop, fields, Cluster::kill);
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn the_next_reader_of_mariadb_resumes_the_log_of_a_killed_one() {
    check_new_readers(&shop(DatabaseKind::MariaDb), "", Cluster::kill);
}

fn check_restarts_of_a_single_node(product: DatabaseKind) {
    let (shop, fields) = resumable_shop(product);
    let proxy = FaultProxy::to(shop.address);
    let url = url_through(&proxy, &shop);
    let fields = format!("{fields}\ncapture-url = '{url}'\ncapture-password-file = 'password'");
    let joined = "SELECT b.name FROM products a JOIN products b ON b.cents = a.cents WHERE a.id = {id:int}";
    let file = capturing_origins(&shop, &fields, &[rule("p", NAME, ""), rule("j", joined, ""), MAPPING.to_owned()]);
    let mut alone = Cluster::prepare_alone(1, &[("--origins", &file), ("--save", "3600 1")]);
    let restart = |alone: &mut Cluster, statements: &str| {
        // A snapshot has a place in the log from the first tick on.
        wait_long(WAIT_MAX, "a snapshot has the place", || {
            let reply = alone.client(0).text("SAVE");
            let snapshot = std::fs::read(alone.data(0).join("dump.rdb")).unwrap_or_default();
            (String::from_utf8_lossy(&snapshot).contains("larder-capture:shop"), reply)
        });
        alone.stop(0);
        shop.execute(statements);
        proxy.stall();
        alone.run(0);
        let mut node = alone.client(0);
        wait_for_reply(&mut node, "EXISTS other", "1");
        node
    };
    alone.run(0);
    let mut node = alone.client(0);
    wait_until_capturing(&mut node);
    node.text("MGET p:1 p:2 p:3 j:1 j:2");
    node.check("MSET other 1 own:1 v own:2 v own:3 v", "OK");

    let mut node = restart(&mut alone, "UPDATE products SET name = 'jam' WHERE id <> 3");
    // Until the log is followed, reads ask the database.
    node.check("MGET p:1 j:1", r#"["jam", "jam"]"#);
    proxy.heal();
    sync(&mut node);
    node.check("EXISTS p:3 own:3", "2");
    node.check("MGET p:2 j:2 own:2 j:1", r#"["jam", "jam", nil, "jam"]"#);
    super::check_change(&shop, &mut node, "UPDATE products SET name = 'oil' WHERE id = 1", "j:1", "oil");
    assert_eq!(stat(&mut node, "capture_gaps"), 0);

    let mut node =
        restart(&mut alone, "ALTER TABLE products DROP name; ALTER TABLE products ADD name CHAR(3) DEFAULT 'new'");
    proxy.heal();
    sync(&mut node);
    node.check("GET p:3", "new");

    // The saved values are those of another query.
    node.check("SAVE", "OK");
    alone.kill(0);
    let text = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, text.replace("SELECT name", "SELECT upper(name)")).unwrap();
    alone.run(0);
    let mut node = alone.client(0);
    wait_for_reply(&mut node, "EXISTS other", "1");
    wait_until_capturing(&mut node);
    node.check("GET p:3", "NEW");
}

#[test]
#[cfg_attr(any(missing = "mariadbd", missing = "mariadb-install-db"), ignore = "needs mariadbd and mariadb-install-db")]
fn a_single_node_resumes_the_log_of_mariadb_where_it_has_saved_its_keys() {
    check_restarts_of_a_single_node(DatabaseKind::MariaDb);
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_single_node_resumes_its_slot_where_it_has_saved_its_keys() {
    check_restarts_of_a_single_node(DatabaseKind::Postgres);
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn shards_without_replicas_keep_their_keys_through_a_rolling_restart() {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    let shop = shop(DatabaseKind::Postgres);
    shop.execute("INSERT INTO products SELECT n, 'old' FROM generate_series(10, 49) n");
    let file = capturing_origins(&shop, "", &[rule("p", NAME, "")]);
    let flags = [("--cluster-replicas", "0"), ("--origins", &file), ("--routing", "forward"), ("--save", "3600 1")];
    let mut cluster = Cluster::start(3, &flags);
    let keys = |ids: std::ops::Range<u32>| Vec::from_iter(ids.map(|id| format!("p:{id}"))).join(" ");
    (0..3).for_each(|node| wait_until_capturing(&mut cluster.client(node)));
    for node in 0..3 {
        cluster.client(node).text(&format!("MGET {}", keys(10..50)));
        cluster.stop(node);
        shop.execute(&format!("UPDATE products SET name = 'new{node}' WHERE id BETWEEN 10 AND 29"));
        cluster.run(node);
        cluster.wait_until_healthy();
        let mut client = cluster.client(node);
        wait_until_capturing(&mut client);
        client.check(&format!("EXISTS {}", keys(30..50)), "20");
        client.check(&format!("MGET {}", keys(10..30)), &format!("{:?}", vec![format!("new{node}"); 20]));
        assert!(stat(&mut client, "loads") <= 20 && stat(&mut client, "capture_gaps") == 0, "{}", cluster.log(node));
    }
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn old_values_outlast_the_database_and_are_loaded_again_after_it() {
    let mut shop = shop(DatabaseKind::Postgres);
    let sections = [rule("p", NAME, ""), MAPPING.to_owned()];
    let mut node = start_node(&capturing_origins(&shop, "capture-lag-max = '1s'", &sections));
    node.check("MGET p:1 p:2 p:4", r#"["honey", "tea", nil]"#);
    node.check("SET own:1 v", "OK");
    shop.kill();
    wait_for_load(&mut node, "p:1");
    node.check("MGET p:1 p:2 p:4 own:1", r#"["honey", "tea", nil, "v"]"#);
    node.check_matches("GET p:3", "ORIGIN *");
    node.check_matches("CACHE.SYNC shop TIMEOUT 50", "TIMEOUT *");

    node.signal("STOP");
    shop.run();
    shop.execute("UPDATE products SET name = 'jam' WHERE id = 2");
    node.signal("CONT");
    sync(&mut node);
    node.check("GET own:1", "nil");
    // No client asks for them.
    wait_for_reply(&mut node, "EXISTS p:1 p:2", "2");
    node.check("GET p:2", "jam");
    assert!(node.log().contains("changes are lost, so all keys are stale"), "{}", node.log());
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn old_values_are_served_for_a_bounded_time() {
    let mut shop = shop(DatabaseKind::Postgres);
    let fields = "capture-lag-max = '1s'\ncapture-outage-max = '1s'";
    let mut node = start_node(&capturing_origins(&shop, fields, &[rule("p", NAME, ""), MAPPING.to_owned()]));
    node.check("GET p:1", "honey");
    node.check("SET own:1 v", "OK");
    shop.kill();
    wait_for_reply(&mut node, "GET p:1", "ORIGIN *");
    wait_for_reply(&mut node, "GET own:1", "nil");
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn a_sync_vouches_for_no_server_that_has_lost_its_address() {
    let old = shop(DatabaseKind::Postgres);
    let proxy = FaultProxy::to(old.address);
    let url = format!("url = '{}'", url_through(&proxy, &old));
    let mut node = start_node(&capturing_origins(&old, &url, &[rule("p", NAME, "")]));
    node.check("GET p:1", "honey");
    let new = shop(DatabaseKind::Postgres);
    proxy.set_target(new.address);
    new.execute("UPDATE products SET name = 'jam'; SELECT pg_sleep(0.2)");
    sync(&mut node);
    node.check("GET p:1", "jam");
    wait_for_stat(&mut node, "capture_gaps", 1);
}
