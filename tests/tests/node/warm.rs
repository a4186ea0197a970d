//! Warm starts: a restarted node preloads its hottest keys.

#[cfg(target_os = "linux")]
mod crashes;
#[cfg(target_os = "linux")]
mod disks;

use larder_tests::cluster::Cluster;
use larder_tests::{Launch, Node, TestClient, wait_until};
use std::fs;
use std::path::Path;

/// A node that warms itself, with its data in a folder that outlives it.
fn start(folder: &Path, more: &[(&str, &str)]) -> Node {
    let folder = folder.to_str().expect("temporary folders have plain names");
    let flags: Vec<_> = [("--dir", folder), ("--warm", "yes")].into_iter().chain(more.iter().copied()).collect();
    Node::start_with(&flags)
}

/// Gives the next node in this folder fixed hash seeds. They decide which keys share their bits in the marks with changed ones,
/// and are left out too. With random seeds and 5,000 changed keys, one start in 20 has such a key.
fn fix_hash_seeds(folder: &Path) {
    let seeds: [u64; 2] = [0xC842_17C5_D80B_0819, 0xEF82_AF82_4DDC_C98C];
    // The first format has no checksum.
    let mut marks = [*b"LRDMARK1", seeds[0].to_ne_bytes(), seeds[1].to_ne_bytes()].concat();
    marks.resize(4096 + (4 << 20), 0);
    fs::write(folder.join("hot.marks"), marks).expect("a file can be written");
}

fn stop(mut node: Node) {
    node.terminate();
    assert!(node.wait_for_exit().success());
}

/// Waits for the preload and returns its result.
fn preloaded(node: &mut Node) -> String {
    wait_until("the list is loaded or refused", || node.info("larder_warm_state").as_deref() == Some("on"));
    node.info("larder_warm_preload").expect("INFO has the field")
}

fn fill(client: &mut TestClient, keys: usize, value: &str) {
    for number in 0..keys {
        client.send(&format!("SET key:{number} {value}:{number}"));
    }
    (0..keys).for_each(|_| client.expect("OK"));
}

#[test]
fn a_restarted_node_has_its_hottest_keys_and_their_ttls() {
    let home = Launch::new();
    let mut node = start(home.folder(), &[("--warm-keys", "50")]);
    fill(&mut node, 200, "value");
    node.check("SET key:150 kept PXAT 9000000000000", "OK");
    for number in 150..200 {
        (0..3).for_each(|_| drop(node.call(&format!("GET key:{number}"))));
    }
    stop(node);
    let mut node = start(home.folder(), &[]);
    assert_eq!(preloaded(&mut node), "done");
    node.check("DBSIZE", "50");
    node.check("GET key:150", "kept");
    node.check("PEXPIRETIME key:150", "9000000000000");
    node.check("GET key:199", "value:199");
    node.check("GET key:0", "nil");
    assert_eq!(node.info_number("keyspace_misses"), 1);
}

#[test]
fn a_killed_node_preloads_its_last_list() {
    let home = Launch::new();
    let mut node = start(home.folder(), &[("--warm-every", "1")]);
    fill(&mut node, 10, "value");
    wait_until("the list is written by itself", || node.info_number("larder_warm_list_keys") == 10);
    node.check("SET late value", "OK");
    node.check_matches("CACHE.WARM NOW", "*\"list-keys\", 11,*");
    node.signal("KILL");
    node.wait_for_exit();
    let mut node = start(home.folder(), &[]);
    assert_eq!(preloaded(&mut node), "done");
    node.check("DBSIZE", "11");
    node.check("GET late", "value");
}

#[test]
fn without_the_setting_a_node_comes_back_empty() {
    let home = Launch::new();
    let folder = home.folder().to_str().expect("temporary folders have plain names").to_owned();
    let mut node = Node::start_with(&[("--dir", &folder)]);
    fill(&mut node, 10, "value");
    node.check_matches("CACHE.WARM NOW", "ERR warm is off*");
    stop(node);
    assert_eq!(fs::read_dir(home.folder()).expect("it is a folder").count(), 0);
}

#[test]
fn a_damaged_or_foreign_file_is_reported_and_kept() {
    let home = Launch::new();
    fs::write(home.folder().join("hot.rdb"), b"REDIS0011 and then nonsense").expect("a file can be written");
    let mut node = start(home.folder(), &[]);
    assert!(preloaded(&mut node).contains("is damaged"));
    node.check("DBSIZE", "0");
    assert!(node.log().contains("the node starts cold: hot.rdb is damaged"));
    let names = fs::read_dir(home.folder()).expect("it is a folder").flatten();
    let names: Vec<_> = names.map(|entry| entry.file_name().into_string().expect("a plain name")).collect();
    assert!(names.iter().any(|name| name.starts_with("hot.rdb.damaged-")), "{names:?}");
}

#[test]
fn preloading_does_not_undo_writes_and_deletes() {
    const KEYS: usize = 30_000;
    let home = Launch::new();
    let mut node = start(home.folder(), &[]);
    fill(&mut node, KEYS, "old");
    stop(node);
    let mut node = start(home.folder(), &[]);
    // The first that are loaded, the last, and some between, as the order of the list is not known here.
    let touched: Vec<usize> = (0..KEYS).step_by(97).collect();
    for (at, number) in touched.iter().enumerate() {
        let line = if at % 2 == 0 { format!("SET key:{number} new") } else { format!("DEL key:{number}") };
        node.send(&line);
    }
    touched.iter().for_each(|_| node.expect_matches("*"));
    assert_eq!(preloaded(&mut node), "done");
    for (at, number) in touched.iter().enumerate() {
        node.check(&format!("GET key:{number}"), if at % 2 == 0 { "new" } else { "nil" });
    }
    // Some keys share bits with those that were touched, and are skipped.
    node.check_range("DBSIZE", (KEYS - 2 * touched.len()) as i64..=KEYS as i64);
}

#[test]
fn preloading_restores_tags_and_skips_invalidated_keys() {
    const KEYS: usize = 20_000;
    let home = Launch::new();
    fix_hash_seeds(home.folder());
    let mut node = start(home.folder(), &[]);
    (0..KEYS).for_each(|number| node.send(&format!("CACHE.SET key:{number} value TAGS 2 all t{}", number % 4)));
    (0..KEYS).for_each(|_| node.expect("OK"));
    stop(node);
    let mut node = start(home.folder(), &[]);
    // Some keys are loaded by now, and some are not.
    node.call("CACHE.INVALIDATE t1");
    node.check("CACHE.CLEAR key:77", "OK");
    assert_eq!(preloaded(&mut node), "done");
    for number in 0..KEYS {
        let is_invalidated = number % 4 == 1 || number.to_string().starts_with("77");
        node.send(&format!("CACHE.TAGS key:{number}"));
        let tags = format!(r#"["all", "t{}"]"#, number % 4);
        node.expect(if is_invalidated { "[]" } else { &tags });
    }
    let left = node.int("DBSIZE");
    assert_eq!(node.int("CACHE.INVALIDATE all"), left);
    node.check("DBSIZE", "0");
}

#[test]
fn clients_may_be_kept_waiting_until_the_keys_are_there() {
    let home = Launch::new();
    let mut node = start(home.folder(), &[]);
    fill(&mut node, 10_000, "value");
    stop(node);
    // The harness waits until the node does not answer LOADING any more.
    let mut node = start(home.folder(), &[("--serve-while-warming", "no")]);
    node.check("DBSIZE", "10000");
    assert_eq!(node.info("larder_warm_preload").as_deref(), Some("done"));
}

#[test]
fn the_snapshot_loads_first_and_the_warm_list_adds_newer_keys() {
    let home = Launch::new();
    let mut node = start(home.folder(), &[("--save", "3600 1000000")]);
    node.check("MSET a snapshot b snapshot", "OK");
    node.check("SAVE", "OK");
    let saved_s = node.int("LASTSAVE");
    wait_until("a second has passed", || node.int("LASTSAVE") < node.now_s());
    assert!(saved_s > 0);
    node.check("SET c list", "OK");
    node.check_matches("CACHE.WARM NOW", "*\"list-keys\", 3,*");
    node.signal("KILL");
    node.wait_for_exit();
    let mut node = start(home.folder(), &[]);
    assert_eq!(preloaded(&mut node), "done");
    node.check("MGET a b c", r#"["snapshot", "snapshot", "list"]"#);
}

/// The node's clock, in seconds since 1970.
trait ServerTime {
    fn now_s(&mut self) -> i64;
}

impl ServerTime for Node {
    fn now_s(&mut self) -> i64 {
        self.info_number("server_time_usec") / 1_000_000
    }
}

#[test]
fn a_replica_loads_no_list_and_forgets_what_it_had() {
    let home = Launch::new();
    let mut node = start(home.folder(), &[]);
    fill(&mut node, 10, "old");
    stop(node);
    let primary = Node::start();
    let upstream = format!("127.0.0.1 {}", primary.address().port());
    let mut replica = start(home.folder(), &[("--replicaof", &upstream)]);
    wait_until("the replica follows", || replica.info("master_link_status").as_deref() == Some("up"));
    replica.check("DBSIZE", "0");
    replica.check_matches("CACHE.WARM NOW", "ERR a replica keeps no list*");
    wait_until("the old list is gone", || !home.folder().join("hot.rdb").exists());
}

#[test]
fn preloaded_keys_are_replicated() {
    let home = Launch::new();
    let mut node = start(home.folder(), &[]);
    fill(&mut node, 20_000, "value");
    stop(node);
    let mut replica = Node::start();
    let mut node = start(home.folder(), &[]);
    replica.check(&format!("REPLICAOF 127.0.0.1 {}", node.address().port()), "OK");
    assert_eq!(preloaded(&mut node), "done");
    node.check("DBSIZE", "20000");
    wait_until("the replica has all of it", || replica.text("DBSIZE") == "20000");
    assert_eq!(replica.text("DEBUG DIGEST"), node.text("DEBUG DIGEST"));
}

#[test]
fn emptied_databases_do_not_come_back() {
    let home = Launch::new();
    let mut node = start(home.folder(), &[]);
    fill(&mut node, 10, "value");
    node.check_matches("CACHE.WARM NOW", "*\"list-keys\", 10,*");
    node.check("FLUSHALL", "OK");
    wait_until("the list is gone", || !home.folder().join("hot.rdb").exists());
    stop(node);
    let mut node = start(home.folder(), &[]);
    node.check("DBSIZE", "0");
}

#[test]
fn the_only_node_of_a_shard_preloads_its_keys_when_it_rejoins() {
    let mut cluster = Cluster::start(3, &[("--warm", "yes"), ("--cluster-replicas", "0")]);
    let owner = cluster.primary_of("key");
    let mut client = cluster.client(owner);
    client.check("SET key value", "OK");
    client.check_matches("CACHE.WARM NOW", "*\"list-keys\", 1,*");
    drop(client);
    cluster.kill(owner);
    cluster.run(owner);
    cluster.wait_until("the node has its key again", |cluster| {
        cluster.running_nodes().contains(&owner) && cluster.client(owner).call("GET key").as_bytes() == Some(b"value")
    });
}

fn kill(mut node: Node) {
    node.signal("KILL");
    node.wait_for_exit();
}

#[test]
#[cfg(target_os = "linux")]
fn a_kill_undoes_no_change_and_the_newer_file_wins() {
    for files in [["SAVE", "CACHE.WARM NOW"], ["CACHE.WARM NOW", "SAVE"]] {
        let home = Launch::new();
        let mut node = start(home.folder(), &[("--save", "3600 1")]);
        node.check("MSET session:1 user kept old early old late old page:1 old", "OK");
        node.check("CACHE.SET tagged old TAGS 1 prices", "OK");
        assert!(!node.call(files[0]).is_error());
        node.check("MSET early new added new", "OK");
        assert!(!node.call(files[1]).is_error());
        node.check("DEL session:1", "1");
        node.check("SET late new", "OK");
        node.check("CACHE.INVALIDATE prices", "1");
        node.check("CACHE.CLEAR page:", "OK");
        for _ in 0..2 {
            kill(node);
            node = start(home.folder(), &[("--save", "3600 1")]);
            let end = preloaded(&mut node);
            node.check("EXISTS session:1 late tagged page:1", "0");
            assert_eq!(end, "done");
            node.check("MGET kept early added", r#"["old", "new", "new"]"#);
        }
        let log = node.log();
        let advice = log.split("--load ").nth(1).and_then(|rest| rest.split_once(" loads all its keys"));
        let (snapshot, _) = advice.expect("the log says how to load all keys");
        kill(node);
        let mut node = start(home.folder(), &[("--load", snapshot)]);
        node.check("GET session:1", "user");
    }
}

#[test]
fn changes_while_warm_was_off_are_not_undone() {
    let home = Launch::new();
    let mut node = start(home.folder(), &[]);
    node.check("SET session:1 user", "OK");
    stop(node);
    let mut node = start(home.folder(), &[("--warm", "no")]);
    node.check("DEL session:1", "0");
    stop(node);
    let mut node = start(home.folder(), &[]);
    preloaded(&mut node);
    node.check("GET session:1", "nil");
}

#[test]
fn a_snapshot_that_an_operator_puts_in_place_is_loaded_whole() {
    let home = Launch::new();
    let snapshot = home.folder().join("dump.rdb");
    let mut node = start(home.folder(), &[("--save", "3600 1")]);
    node.check("SET k wanted", "OK");
    node.check("SAVE", "OK");
    let copy = fs::read(&snapshot).unwrap();
    node.check("DEL k", "1");
    stop(node);
    fs::write(&snapshot, copy).unwrap();
    start(home.folder(), &[("--save", "3600 1")]).check("GET k", "wanted");
}

#[test]
fn the_reply_says_how_many_keys_are_put_first() {
    let home = Launch::new();
    let mut node = start(home.folder(), &[]);
    fill(&mut node, 20_000, "value");
    let names: String = (0..20_000).map(|number| format!(" key:{number}")).collect();
    node.check(&format!("CACHE.WARM KEYS{names}"), "10000");
    assert_eq!(node.info_number("larder_warm_pinned"), 10_000);
}
