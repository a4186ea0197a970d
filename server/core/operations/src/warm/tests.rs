//! Lists written by one node and loaded by another.

use super::{list, *};
use crate::{roles, snapshot};
use larder_engine::warm::{ListSummary, MARKS_FILE, PINNED_MAX};
use larder_pipeline::preload;
use larder_pipeline::testing::TestClient;
use larder_store::StoreOptions;
use larder_store::change_marks::MarksMemory;
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::AtomicUsize;

/// The path of a list, which is deleted when the test ends.
struct Place(PathBuf);

impl Place {
    fn new() -> Place {
        static NUMBER: AtomicUsize = AtomicUsize::new(0);
        let name = format!("larder-warm-{}-{}", std::process::id(), NUMBER.fetch_add(1, Relaxed));
        let folder = std::env::temp_dir().join(name);
        fs::create_dir_all(&folder).expect("a temporary folder can be made");
        Place(folder.join(FILE))
    }

    fn folder(&self) -> &Path {
        self.0.parent().expect("it is in a folder")
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let _ = self.0.parent().map(fs::remove_dir_all);
    }
}

const WARM: (&str, &str) = ("warm", "yes");

/// When the nodes of these tests write and load lists, in milliseconds since 1970.
const START: u64 = 1_700_000_000_000;

fn client(settings: &[(&str, &str)]) -> TestClient {
    let client = TestClient::with_settings(StoreOptions::default(), settings);
    client.clock.stop_at(START);
    client
}

/// The list of a node that has run these lines.
fn list_of(lines: &[&str], settings: &[(&str, &str)]) -> (Place, ListSummary) {
    let place = Place::new();
    let mut client = client(settings);
    lines.iter().for_each(|line| drop(client.run(line)));
    list::write(&client.node, &place.0, false);
    (place, client.node.warm.last_list())
}

/// A node that is about to load a list and already has clients.
fn waiting(place: &Place, settings: &[(&str, &str)]) -> TestClient {
    start(client(settings), place)
}

/// Does what a node does with its folder before it serves clients.
fn start(client: TestClient, place: &Place) -> TestClient {
    preload::prepare(&client.node, &client.node.settings.config(), true, &place.0);
    marks::open(&client.node, place.folder());
    client.node.store.start_marking();
    client.node.warm.set_restored(None);
    client
}

/// The folder of a node that was killed after these lines. It wrote a list between the two groups.
fn killed_after(before: &[&str], after: &[&str]) -> Place {
    let place = Place::new();
    let mut client = waiting(&place, &[WARM]);
    for line in before {
        client.run(line);
    }
    list::write(&client.node, &place.0, false);
    for line in after {
        assert!(!client.run(line).starts_with('-'), "{line}");
    }
    place
}

/// Removes the shared memory of a folder, as a reboot does.
fn reboot(place: &Place) {
    let folder = format!("{}\0", fs::canonicalize(place.folder()).unwrap().display());
    for found in MarksMemory::find_segments() {
        if folder.bytes().zip(&found.memory.owner().folder).all(|(byte, saved)| byte == saved.load(Relaxed)) {
            found.memory.remove();
        }
    }
}

fn load(client: &TestClient, place: &Place) -> String {
    preload::run(&client.node, &place.0);
    result(client, "preload")
}

fn result(client: &TestClient, field: &str) -> String {
    let result = client.node.warm.info_fields();
    result.into_iter().find(|(name, _)| *name == field).expect("there is such a field").1
}

#[test]
fn a_list_can_be_loaded_by_another_node() {
    let lines = ["SET a 1", "RPUSH l x y", "HSET h f v", "SELECT 3", "SET a 3 PXAT 9000000000000", "SET gone x PXAT 1"];
    let (place, listed) = list_of(&lines, &[WARM]);
    assert_eq!((listed.keys, listed.count), (4, 1));
    let mut client = waiting(&place, &[WARM]);
    assert_eq!(result(&client, "state"), "waiting");
    assert_eq!(load(&client, &place), "done");
    assert_eq!(result(&client, "state"), "on");
    client.check("GET a", "$1 1");
    client.check("LRANGE l 0 -1", "*2 $1 x $1 y");
    client.check("HGET h f", "$1 v");
    client.check("SELECT 3", "+OK");
    client.check("GET a", "$1 3");
    client.check("PEXPIRETIME a", ":9000000000000");
    assert_eq!((result(&client, "preload-loaded"), result(&client, "preload-passed-over")), ("4".into(), "0".into()));
    assert!(!client.node.loading.is_preloading());
}

#[test]
fn a_list_that_is_written_only_at_shutdown_is_loaded_once() {
    let (place, _) = list_of(&["SET a 1"], &[WARM]);
    let client = waiting(&place, &[WARM, ("warm-every", "0")]);
    assert_eq!(load(&client, &place), "done");
    assert!(!place.0.exists(), "after a crash the node must not load it again");
    let (place, _) = list_of(&["SET a 1"], &[WARM]);
    assert_eq!(load(&waiting(&place, &[WARM]), &place), "done");
    assert!(place.0.exists());
}

#[test]
fn changes_by_clients_are_not_overwritten() {
    let (place, _) = list_of(&["MSET a old b old c old d old e old"], &[WARM]);
    let mut client = waiting(&place, &[WARM]);
    client.check("SET a new", "+OK");
    client.check("DEL b", ":0");
    client.check("SET c new", "+OK");
    client.check("DEL c", ":1");
    client.check("SELECT 1", "+OK");
    // A key with the same name in another database.
    client.check("SET d new", "+OK");
    client.check("SELECT 0", "+OK");
    assert_eq!(load(&client, &place), "done");
    client.check("MGET a b c d e", "*5 $3 new $-1 $-1 $3 old $3 old");
    assert_eq!(result(&client, "preload-passed-over"), "3");
}

#[test]
#[cfg(target_os = "linux")]
fn a_kill_brings_back_no_value_that_was_changed_after_the_list() {
    let before = [
        "MSET kept old set old deleted old renamed old page:1 old counted 1",
        "CACHE.SET tagged old TAGS 1 t",
        "CACHE.SET other old TAGS 1 u",
        "CACHE.SET none null PX 50000 NEGATIVE",
        "SADD tokens a b",
    ];
    let after = [
        "SET set new",
        "DEL deleted",
        "RENAME renamed elsewhere",
        "CACHE.CLEAR page:",
        "INCR counted",
        "CACHE.INVALIDATE t",
        "SREM tokens a",
    ];
    let place = killed_after(&before, &after);
    // The second start follows a kill before any new list.
    for _ in 0..2 {
        let mut client = waiting(&place, &[WARM]);
        assert_eq!(load(&client, &place), "done");
        client.check("EXISTS set deleted renamed page:1 counted tagged tokens", ":0");
        client.check("MGET kept other none", "*3 $3 old $3 old $4 null");
        client.check("CACHE.TAGS other", "*1 $1 u");
        client.check("DBSIZE", ":2");
    }
}

#[test]
fn a_write_that_finds_no_key_keeps_the_list_from_loading_it() {
    let (place, _) = list_of(&["SADD tokens a", "HSET h f v", "MSET expired old read old"], &[WARM]);
    let mut client = waiting(&place, &[WARM]);
    client.check("SREM tokens a", ":0");
    client.check("EVAL \"return redis.call('HDEL', KEYS[1], 'f')\" 1 h", ":0");
    client.check("EXPIRE expired 0", ":0");
    client.check("GET read", "$-1");
    assert_eq!(load(&client, &place), "done");
    client.check("KEYS *", "*1 $4 read");
}

#[test]
#[cfg(target_os = "linux")]
fn a_key_that_was_not_loaded_does_not_return_after_the_next_kill() {
    let place = killed_after(&["SADD tokens a", "SET b 1"], &[]);
    let mut client = waiting(&place, &[WARM]);
    client.check("CACHE.RULE SET tok warm off", "+OK");
    assert_eq!(load(&client, &place), "done");
    client.check("SREM tokens a", ":0");
    let mut client = waiting(&place, &[WARM]);
    assert_eq!(load(&client, &place), "done");
    client.check("EXISTS tokens", ":0");
}

#[test]
fn without_trusted_marks_no_value_of_the_list_is_loaded() {
    let lose_marks = |place: &Place| fs::remove_file(place.folder().join(MARKS_FILE)).unwrap();
    let cut_marks = |place: &Place| fs::write(place.folder().join(MARKS_FILE), b"LRDMARK1").unwrap();
    for doubt in [reboot, lose_marks, cut_marks] {
        let place = killed_after(&["SET lasting old", "SET bounded old PX 50000"], &[]);
        doubt(&place);
        for _ in 0..2 {
            let mut client = waiting(&place, &[WARM]);
            assert_eq!(load(&client, &place), "done");
            client.check("DBSIZE", ":0");
        }
    }
}

#[test]
fn marks_that_were_closed_outlast_a_reboot() {
    let place = Place::new();
    let mut client = waiting(&place, &[WARM]);
    client.run("MSET a old b old");
    list::write(&client.node, &place.0, false);
    client.run("DEL a");
    marks::close(&client.node, place.folder());
    reboot(&place);
    let mut client = waiting(&place, &[WARM]);
    assert_eq!(load(&client, &place), "done");
    client.check("KEYS *", "*1 $1 b");
}

#[test]
fn a_list_replaces_the_values_of_an_older_snapshot() {
    let (place, _) = list_of(&["SET a new"], &[WARM]);
    let mut client = client(&[WARM]);
    client.run("MSET a old b old");
    let mut client = start(client, &place);
    client.node.warm.has_old_values.store(true, Relaxed);
    client.node.warm.set_restored(Some(START / 1000 - 1));
    assert_eq!(load(&client, &place), "done");
    client.check("MGET a b", "*2 $3 new $3 old");
}

#[test]
fn flushed_databases_and_foreign_slots_stay_empty() {
    let (place, _) = list_of(&["SET a old"], &[WARM]);
    let mut client = waiting(&place, &[WARM]);
    client.check("FLUSHALL", "+OK");
    assert!(load(&client, &place).contains("flushed"));
    client.check("DBSIZE", ":0");

    let (place, _) = list_of(&["SET a old"], &[WARM]);
    let mut client = waiting(&place, &[WARM]);
    client.node.barrier.run_exclusive(|| roles::set_upstream(&client.node, Some(("h".into(), 1))));
    assert!(load(&client, &place).contains("a replica keeps no list"));
    client.check("DBSIZE", ":0");
    client.check("CACHE.WARM NOW", "-ERR a replica keeps no list of hot keys, as it receives its primary's data");
}

#[test]
fn a_snapshot_that_is_as_new_takes_precedence() {
    let (place, _) = list_of(&["SET a old"], &[WARM]);
    let mut client = waiting(&place, &[WARM]);
    client.node.warm.set_restored(Some(START / 1000 + 1));
    assert!(load(&client, &place).contains("the snapshot is as new"));
    client.check("DBSIZE", ":0");
}

#[test]
fn an_old_list_is_not_loaded() {
    let (place, _) = list_of(&["SET a old"], &[WARM]);
    let mut client = waiting(&place, &[WARM, ("warm-age-max", "60")]);
    client.clock.stop_at(START + 61_000);
    assert_eq!(load(&client, &place), "the list is 61 s old, but warm-age-max is 60 s");
    client.check("DBSIZE", ":0");
    let (place, _) = list_of(&["SET a old"], &[WARM]);
    let mut client = waiting(&place, &[WARM, ("warm-age-max", "0")]);
    client.clock.stop_at(START + 61_000);
    assert_eq!(load(&client, &place), "done");
    client.check("DBSIZE", ":1");
}

#[test]
fn loaded_keys_are_replicated() {
    use larder_engine::replication::ReplicaInfo;
    let (place, _) =
        list_of(&["SET a old PXAT 9000000000000", "HSET h f v", "HPEXPIREAT h 9000000000000 FIELDS 1 f"], &[WARM]);
    let client = waiting(&place, &[WARM]);
    let connection = client.connect().session.client.clone();
    let info = ReplicaInfo { client: connection, host: "h".into(), port: 1, never_acks: true, node: None };
    let number = client
        .node
        .barrier
        .run_exclusive(|| client.node.replication.attach_for_full_resync(&client.node.store, info))
        .number;
    assert_eq!(load(&client, &place), "done");
    let stream = client.stream(number);
    assert_eq!(stream[0], [&b"SELECT"[..], b"0"]);
    assert_eq!(stream[1][..3], [&b"RESTORE"[..], b"a", b"9000000000000"]);
    assert_eq!((stream.len(), &stream[1][4][..]), (2, &b"ABSTTL"[..]));
    let mut replica = TestClient::replica();
    let words: Vec<&[u8]> = stream[1].iter().map(Vec::as_slice).collect();
    assert_eq!(replica.call(&words), b"+OK\r\n");
    replica.check("GET a", "$3 old");
}

#[test]
fn in_a_cluster_only_a_primary_without_replicas_keeps_a_list() {
    let mut client = TestClient::in_cluster();
    client.check("CACHE.WARM NOW", "-ERR warm is off; it can only be set when a node starts");
    client.node.warm.set_phase(WarmPhase::On);
    assert!(check_keeps_list(&client.node, false).unwrap_err().contains("the shard has replicas"));
}

#[test]
fn without_values_names_are_listed_and_nothing_is_loaded() {
    let (place, listed) = list_of(&["SET a 1", "SET b 2"], &[WARM, ("warm-values", "no")]);
    assert_eq!(listed.keys, 2);
    let mut client = waiting(&place, &[WARM]);
    assert_eq!(load(&client, &place), "the list has 2 names without values (warm-values)");
    client.check("DBSIZE", ":0");
    assert!(place.0.exists(), "it is not damaged");
}

#[test]
fn damaged_files_are_refused_and_renamed() {
    let (place, _) = list_of(&["SET a 1", "SET b 2", "HSET h f v"], &[WARM]);
    let whole = fs::read(&place.0).unwrap();
    let mut snapshot = Vec::new();
    let other = client(&[]);
    snapshot::send(&other.node, Default::default(), snapshot::SnapshotContent::All, &mut || {}, &mut |bytes| {
        snapshot.extend_from_slice(bytes);
        Ok(())
    })
    .unwrap();
    let mut wrong: Vec<Vec<u8>> = vec![Vec::new(), b"hello".to_vec(), snapshot];
    wrong.extend((1..whole.len()).step_by(3).map(|len| whole[..len].to_vec()));
    wrong.extend((9..whole.len()).step_by(2).map(|at| {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x55;
        bytes
    }));
    for bytes in wrong {
        fs::write(&place.0, &bytes).unwrap();
        let mut client = waiting(&place, &[WARM]);
        let result = load(&client, &place);
        assert!(
            result.contains("is damaged") || result.contains("is not a list"),
            "{result}: {}",
            bytes.escape_ascii()
        );
        client.check("DBSIZE", ":0");
        assert!(!place.0.exists());
    }
}

#[test]
fn the_list_is_limited_and_starts_with_pinned_keys() {
    let mut lines: Vec<String> = (0..100).map(|number| format!("SET k{number} {}", "v".repeat(100))).collect();
    lines.push("SET long {}".replace("{}", &"l".repeat(300_000)));
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    let (_place, listed) = list_of(&lines, &[WARM, ("warm-keys", "7")]);
    assert_eq!(listed.keys, 7);
    let (_place, listed) = list_of(&lines, &[WARM, ("warm-memory", "2kb")]);
    assert!((10..20).contains(&listed.keys), "{}", listed.keys);
    let (_place, listed) = list_of(&lines, &[WARM]);
    assert_eq!(listed.keys, 100, "long values are left out");

    let place = Place::new();
    let mut client = client(&[WARM, ("warm-keys", "2")]);
    client.run("MSET a 1 b 2 c 3 d 4");
    (0..5).for_each(|_| drop(client.run("GET a")));
    client.check("CACHE.WARM KEYS c d nothing", ":2");
    list::write(&client.node, &place.0, false);
    let mut other = waiting(&place, &[WARM]);
    assert_eq!(load(&other, &place), "done");
    other.check("MGET a b c d", "*4 $-1 $-1 $1 3 $1 4");
    assert_eq!(result(&client, "pinned"), "3");
}

#[test]
fn the_reply_counts_only_keys_that_are_pinned() {
    let mut client = client(&[WARM]);
    let names: Vec<String> = (0..2 * PINNED_MAX).map(|number| format!("k{number}")).collect();
    for name in &names {
        client.call(&[b"SET", name.as_bytes(), b"v"]);
    }
    client.check("CACHE.WARM KEYS k0 k0 k1", ":2");
    let mut words: Vec<&[u8]> = vec![b"CACHE.WARM", b"KEYS"];
    words.extend(names.iter().map(String::as_bytes));
    assert_eq!(client.call(&words), format!(":{PINNED_MAX}\r\n").as_bytes());
    // Naming a key again keeps it, so the next oldest makes room.
    client.check("CACHE.WARM KEYS k0 new", ":1");
    let pinned = client.node.warm.pinned.lock().to_vec();
    assert_eq!(pinned.len(), PINNED_MAX);
    assert_eq!([0, PINNED_MAX - 2, PINNED_MAX - 1].map(|at| &pinned[at].1[..]), [&b"k2"[..], b"k0", b"new"]);
}

#[test]
fn keys_excluded_by_their_rule_are_neither_listed_nor_loaded() {
    let place = Place::new();
    let mut client = client(&[WARM]);
    client.run("MSET price:1 old page:1 a");
    list::write(&client.node, &place.0, false);
    // The list is older than the rule.
    let mut other = waiting(&place, &[WARM]);
    other.check("CACHE.RULE SET price: warm off", "+OK");
    assert_eq!(load(&other, &place), "done");
    other.check("MGET price:1 page:1", "*2 $-1 $1 a");
    client.check("CACHE.RULE SET price: warm off", "+OK");
    list::write(&client.node, &place.0, false);
    assert_eq!(client.node.warm.last_list.lock().keys, 1);
}

#[test]
fn an_empty_node_has_no_list() {
    let (place, listed) = list_of(&[], &[WARM]);
    assert!((listed.keys, place.0.exists()) == (0, false));
}

#[test]
fn loading_stops_at_the_memory_limit() {
    let lines: Vec<String> = (0..3000).map(|number| format!("SET k{number} {}", "v".repeat(1000))).collect();
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    let (place, _) = list_of(&lines, &[WARM]);
    let client = TestClient::with_settings(StoreOptions { memory_max: 2 << 20, ..StoreOptions::default() }, &[WARM]);
    client.clock.stop_at(START);
    let client = start(client, &place);
    assert_eq!(load(&client, &place), "there is no room for more");
    assert!(client.node.store.keys(0) > 500);
    assert_eq!(client.node.store.totals().counters.evicted, 0);
}

#[test]
fn clients_wait_if_serve_while_warming_is_off() {
    let (place, _) = list_of(&["SET a 1"], &[WARM]);
    let mut client = waiting(&place, &[WARM, ("serve-while-warming", "no")]);
    client.check("GET a", "-LOADING Redis is loading the dataset in memory");
    assert!(client.run("CACHE.WARM STATUS").contains("waiting"));
    assert_eq!(load(&client, &place), "done");
    client.check("GET a", "$1 1");
}
