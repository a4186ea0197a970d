//! Snapshots on disk, of nodes that stop and start again.

use larder_client::resp::Reply;
use larder_tests::small_disk::{SmallDisk, with_small_disks};
use larder_tests::{Launch, Node, TestClient, render, wait_until};
use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};

/// What each key holds: its type, its content, and when it expires.
type Content = BTreeMap<String, String>;

fn content(client: &mut TestClient) -> Content {
    let mut all = Content::new();
    for key in strings(client.call("KEYS *")) {
        let kind = client.text(&format!("TYPE {key}"));
        let content = match kind.as_str() {
            "string" => render(&client.call(&format!("GET {key}"))),
            "list" => render(&client.call(&format!("LRANGE {key} 0 -1"))),
            "set" => sorted(client.call(&format!("SMEMBERS {key}")), 1),
            "hash" => sorted(client.call(&format!("HGETALL {key}")), 2),
            "zset" => render(&client.call(&format!("ZRANGE {key} 0 -1 WITHSCORES"))),
            _ => stream(client, &key),
        };
        let time = client.int(&format!("PEXPIRETIME {key}"));
        all.insert(key, format!("{kind} {time} {content}"));
    }
    all
}

fn stream(client: &mut TestClient, key: &str) -> String {
    let entries = render(&client.call(&format!("XRANGE {key} - +")));
    let pending = render(&client.call(&format!("XPENDING {key} group - + 1000")));
    // Idle times depend on when they are read.
    let pending: Vec<&str> = pending.split(", ").filter(|part| part.parse::<u64>().is_err()).collect();
    format!("{entries} {pending:?}")
}

fn strings(reply: Reply) -> Vec<String> {
    let Reply::Array(items) = reply else { panic!("{reply:?} is not an array") };
    items
        .into_iter()
        .map(|item| match item {
            Reply::Bulk(text) => String::from_utf8(text.to_vec()).expect("these tests use text"),
            other => panic!("{other:?} is not a string"),
        })
        .collect()
}

fn sorted(reply: Reply, step: usize) -> String {
    let items = strings(reply);
    let mut groups: Vec<&[String]> = items.chunks(step).collect();
    groups.sort();
    format!("{groups:?}")
}

fn fill(node: &mut Node) {
    for number in 0..300 {
        node.call(&format!("SET text:{number} value:{number}"));
        node.call(&format!("SET number:{number} {number} PXAT 9{number:012}"));
        node.call(&format!("RPUSH list a{number} {number} ''"));
        node.call(&format!("SADD ints {number}"));
        node.call(&format!("SADD set m{number}"));
        node.call(&format!("ZADD zset {number}.5 m{number}"));
        node.call(&format!("HSET hash f{number} v{number}"));
        node.call(&format!("XADD stream {number}-1 f {number}"));
        node.call(&format!("RPUSH small:{number} x 1 2"));
    }
    node.call_words(&["SET", "long", &"again and again ".repeat(30_000)]);
    node.call("XGROUP CREATE stream group 0");
    node.call("XREADGROUP GROUP group alice COUNT 20 STREAMS stream >");
    node.call("XADD stream 1000-1 f 1");
    node.call("EXPIREAT hash 99999999999");
    node.call("PFADD loglog a b c");
    node.call("GEOADD places 13.361389 38.115556 Palermo");
}

fn at(folder: &Path) -> [(&'static str, &str); 2] {
    [("--dir", folder.to_str().expect("temporary folders have plain names")), ("--save", "3600 1")]
}

#[test]
fn a_node_that_stops_is_warm_when_it_starts_again() {
    let Some(mut first) = Node::larder() else { return };
    first.check("CONFIG SET save '3600 1'", "OK");
    fill(&mut first);
    let expected = content(&mut first);
    assert_eq!(expected.len(), 300 * 3 + 9);
    first.terminate();
    assert!(first.wait_for_exit().success(), "{}", first.log());
    let mut second = Node::start_with(&at(first.folder()));
    assert_eq!(content(&mut second), expected);
    assert_eq!(second.info_number("rdb_last_load_keys_loaded"), expected.len() as i64);
    assert_eq!(second.info_number("rdb_changes_since_last_save"), 0);
    second.check("SET one more", "OK");
    second.send("SHUTDOWN");
    second.expect_closed();
    assert!(second.wait_for_exit().success(), "{}", second.log());
    let mut third = Node::start_with(&at(first.folder()));
    third.check("GET one", "more");
    third.send("SHUTDOWN NOSAVE");
    third.expect_closed();
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_node_starts_from_what_redis_has_saved() {
    let mut redis = Node::reference(&[]);
    let Some(mut larder) = Node::larder() else { return };
    fill(&mut redis);
    redis.check("SAVE", "OK");
    let expected = content(&mut redis);
    let file = fs::read(redis.folder().join("dump.rdb")).expect("it was just saved");
    let launch = Launch::new();
    let port = launch.port();
    let mut node = launch.file("old.rdb", &file).args(&format!("old.rdb --port {port} --save ''")).node();
    assert_eq!(content(&mut node), expected);
    // The node can load its own snapshot, and the original file is unchanged.
    node.check("SAVE", "OK");
    assert_eq!(fs::read(node.folder().join("old.rdb")).unwrap(), file);
    let mut again = Node::start_with(&at(node.folder()));
    assert_eq!(content(&mut again), expected);
    larder.check("PING", "PONG");
}

/// A snapshot that an earlier version wrote and could not load: `pair` has two members with the same last eight bytes, and `twice`
/// has a member two times, with the scores 3 and 5.
const EARLIER_SNAPSHOT: &[u8] = b"\
    REDIS0011\xfa\tredis-ver\x057.2.5\xfa\nredis-bits\xc0@\xfa\x05ctime\xc2S\xd3,k\xfa\x08used-mem\xc1\x92)\xfa\x08a\
    of-base\xc0\0\xfa\nlarder-ver\x050.1.0\xfe\0\xfb\x02\0\xfe\0\xf9\x06\x11\x04pair$$\0\0\0\x04\0\x88a1b2c3d4\t\x02\
    \x01\x8duser:a1b2c3d4\x0e\x05\x01\xff\xfe\0\xf9\t\x11\x05twice22\0\0\0\x06\0\x8duser:a1b2c3d4\x0e\x03\x01\x8duse\
    r:a1b2c3d4\x0e\x05\x01\x85other\x06\x07\x01\xff\xfff#:\xad\xb9c\x17\x91";

#[test]
fn a_snapshot_of_an_earlier_version_loads_with_all_members() {
    let launch = Launch::new().file("dump.rdb", EARLIER_SNAPSHOT);
    let port = launch.port();
    let mut node = launch.args(&format!("--port {port}")).node();
    node.check("ZRANGE pair 0 -1 WITHSCORES", r#"["a1b2c3d4", "2", "user:a1b2c3d4", "5"]"#);
    node.check("ZRANGE twice 0 -1 WITHSCORES", r#"["user:a1b2c3d4", "3", "other", "7"]"#);
}

#[test]
fn a_damaged_snapshot_is_reported_and_not_loaded_without_salvage() {
    let Some(mut node) = Node::larder() else { return };
    fill(&mut node);
    node.check("SAVE", "OK");
    let whole = fs::read(node.folder().join("dump.rdb")).expect("it was just saved");
    let cut = &whole[..whole.len() / 2];
    let launch = Launch::new().file("dump.rdb", cut);
    let ended = launch.args("--port 0 --workers 1").run();
    assert!(!ended.status.success());
    let launch = Launch::new().file("dump.rdb", cut);
    let port = launch.port();
    let ended = launch.args(&format!("--port {port}")).run();
    assert!(!ended.status.success(), "{ended:?}");
    for part in ["the snapshot dump.rdb is damaged: ", "ends at byte", "larder rdb check dump.rdb", "--salvage"] {
        assert!(ended.stderr.contains(part), "no {part:?} in {ended:?}");
    }
    let launch = Launch::new().file("dump.rdb", cut);
    let port = launch.port();
    let mut salvaged = launch.args(&format!("--port {port} --salvage yes")).node();
    let kept = salvaged.int("DBSIZE");
    assert!((1..909).contains(&kept), "{kept}");
    assert!(salvaged.log().contains(&format!("The {kept} keys before that were loaded")), "{}", salvaged.log());
    let names: Vec<_> = fs::read_dir(salvaged.folder()).unwrap().map(|file| file.unwrap().file_name()).collect();
    assert!(names.iter().any(|name| name.to_string_lossy().starts_with("dump.rdb.damaged-")), "{names:?}");
}

#[test]
fn bgsave_runs_while_clients_write() {
    let Some(mut node) = Node::larder() else { return };
    fill(&mut node);
    let expected = content(&mut node);
    node.check("BGSAVE", "Background saving started");
    let mut rounds = 0;
    while node.info_number("rdb_bgsave_in_progress") == 1 || rounds < 3 {
        rounds += 1;
        for number in 0..300 {
            node.call(&format!("SET text:{number} other"));
            node.call(&format!("RPUSH small:{number} {rounds}"));
        }
        assert!(rounds < 1000, "the snapshot does not end");
    }
    assert_eq!(node.info("rdb_last_bgsave_status").as_deref(), Some("ok"));
    let mut other = Node::start_with(&at(node.folder()));
    // Some commands may run between the reply and the start of the snapshot.
    let (seen, late) = (content(&mut other), ["text:", "small:"]);
    let is_late = |key: &str| late.iter().any(|start| key.starts_with(start));
    assert_eq!(seen.keys().collect::<Vec<_>>(), expected.keys().collect::<Vec<_>>());
    for (key, value) in expected.iter().filter(|(key, _)| !is_late(key)) {
        assert_eq!(seen.get(key), Some(value), "{key}");
    }
}

#[test]
fn a_node_that_cannot_save_does_not_exit() {
    let Some(mut node) = Node::larder() else { return };
    node.check("CONFIG SET save '3600 1'", "OK");
    node.check("SET a one", "OK");
    // A directory occupies the path of the new file.
    let temp_file = node.folder().join(format!("temp-{}.rdb", node.process_id()));
    fs::create_dir(&temp_file).expect("a folder can be made");
    node.terminate();
    wait_until("the node logs that it keeps running", || node.log().contains("so the node keeps running"));
    node.check("GET a", "one");
    // As in Redis, only a failed background save stops writes.
    node.check("SET b 1", "OK");
    node.check_matches("SHUTDOWN", "ERR Errors trying to SHUTDOWN. Check logs.");
    fs::remove_dir(&temp_file).expect("it is empty");
    node.terminate();
    assert!(node.wait_for_exit().success(), "{}", node.log());
    let mut again = Node::start_with(&at(node.folder()));
    again.check("GET a", "one");
}

#[test]
fn the_folder_and_the_name_of_the_file_can_be_changed() {
    if Node::larder().is_none() {
        return;
    }
    let mut node = Node::start_with(&[("--enable-protected-configs", "yes")]);
    node.check("SET a one", "OK");
    node.check_matches(
        "CONFIG SET dir /no/such/folder",
        "ERR CONFIG SET failed (possibly related to argument 'dir') - No such file or directory",
    );
    node.check_matches(
        "CONFIG SET dbfilename a/b",
        "ERR CONFIG SET failed (possibly related to argument 'dbfilename') - dbfilename can't be a path, just a filename",
    );
    let other = node.folder().join("other");
    fs::create_dir(&other).expect("a folder can be made");
    let words =
        ["CONFIG", "SET", "dir", other.to_str().expect("temporary folders have plain names"), "dbfilename", "b.rdb"];
    assert_eq!(render(&node.call_words(&words)), "OK");
    node.check("SAVE", "OK");
    assert!(other.join("b.rdb").exists() && !node.folder().join("dump.rdb").exists());
}

/// The files in a folder with this name prefix.
fn files(folder: &Path, start: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).expect("the folder is there").map(|entry| entry.expect("it can be read").path());
    paths.filter(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(start))).collect()
}

/// A snapshot with one key.
fn snapshot(key: &str) -> Vec<u8> {
    let mut node = Node::start();
    node.check(&format!("SET {key} 1"), "OK");
    node.check("SAVE", "OK");
    fs::read(node.folder().join("dump.rdb")).expect("it was just saved")
}

/// A start in the folder of a node, with save points, as they are by default.
fn launch_beside(node: &Node) -> Launch {
    let launch = Launch::new();
    let port = launch.port();
    launch.args(&format!("--port {port} --dir {}", node.folder().display()))
}

fn launch_with_save_points() -> Launch {
    let launch = Launch::new();
    let port = launch.port();
    launch.args(&format!("--port {port}"))
}

#[test]
fn a_snapshot_that_was_not_loaded_is_kept() {
    let (own, other) = (snapshot("own"), snapshot("other"));
    let launch = launch_with_save_points().args("other.rdb").file("dump.rdb", &own).file("other.rdb", &other);
    let mut node = launch.node();
    node.check("KEYS *", r#"["other"]"#);
    node.check("SAVE", "OK");
    node.check("SET more 1", "OK");
    node.terminate();
    assert!(node.wait_for_exit().success(), "{}", node.log());
    let kept = files(node.folder(), "dump.rdb.kept-");
    assert_eq!(kept.len(), 1, "the node's own snapshots are replaced: {kept:?}");
    assert_eq!(fs::read(&kept[0]).unwrap(), own);
    assert!(
        node.log().contains(&format!("it is kept as {}", kept[0].file_name().unwrap().display())),
        "{}",
        node.log()
    );
    let mut again = launch_beside(&node).node();
    assert_eq!(again.int("DBSIZE"), 2);
}

#[test]
fn a_second_node_that_writes_the_same_files_is_refused() {
    let Some(mut other) = Node::larder() else { return };
    let mut first = launch_beside(&other).node();
    let ended = launch_beside(&other).run();
    assert_eq!(ended.status.code(), Some(1), "{ended:?}");
    let file = other.folder().join("dump.rdb");
    for part in [&format!("another node is using {}", file.display()), "--dir", "--dbfilename", "--save"] {
        assert!(ended.stderr.contains(part), "no {part:?} in {ended:?}");
    }
    // A node without save points may share the folder, but cannot start saving.
    other.check_matches(
        "CONFIG SET save '3600 1'",
        "ERR CONFIG SET failed (possibly related to argument 'save') - another node is using *",
    );
    other.check_matches("SAVE", "ERR another node is using *");
    let mut third = launch_beside(&other).args("--dbfilename third.rdb").node();
    third.check("SAVE", "OK");
    first.signal("KILL");
    first.wait_for_exit();
    other.check("CONFIG SET save '3600 1'", "OK");
    other.check("SAVE", "OK");
}

#[test]
fn a_node_waits_for_the_last_snapshot_of_its_predecessor() {
    let Some(folder) = Node::larder() else { return };
    let mut old = launch_beside(&folder).node();
    old.check("SET k 1", "OK");
    let new = launch_beside(&folder);
    let address = ("127.0.0.1", new.port());
    let old_process = old.process_id();
    let mut new = std::thread::scope(|scope| {
        scope.spawn(|| {
            wait_until("the new node listens", || TcpStream::connect(address).is_ok());
            assert!(larder_tests::send_signal(old_process, "TERM"), "the old node is there");
        });
        new.node()
    });
    new.check("GET k", "\"1\"");
    assert!(old.wait_for_exit().success());
}

#[test]
fn temp_files_of_a_killed_node_are_removed() {
    // The first pid cannot exist. The second is this test's.
    let (dead, live) = (format!("temp-{}.rdb", u32::MAX), format!("temp-{}.rdb", std::process::id()));
    let node = launch_with_save_points().file(&dead, "REDIS").file(&live, "REDIS").node();
    assert!(!node.folder().join(dead).exists() || !Path::new("/proc/self").exists());
    assert!(node.folder().join(live).exists());
}

#[test]
#[cfg_attr(missing = "namespaces", ignore = "needs namespaces")]
fn a_read_only_folder_is_reported_and_does_not_block_shutdown() {
    with_small_disks(|| {
        let holder = Launch::new();
        let disk = SmallDisk::mount(holder.folder(), 100);
        disk.make_read_only();
        let mut node = launch_with_save_points().args(&format!("--dir {}", holder.folder().display())).node();
        for part in ["dump.rdb cannot be written: ", "--dir", "--save"] {
            assert!(node.log().contains(part), "no {part:?} in {}", node.log());
        }
        node.check("SET a 1", "OK");
        node.terminate();
        assert!(node.wait_for_exit().success(), "{}", node.log());
    });
}

#[test]
fn debug_reload_loads_what_it_has_saved() {
    let mut node = Node::start();
    for command in ["SET a 1", "RPUSH l 1 b", "HSET h f v", "ZADD z 1.5 m", "XADD x 1-1 f v", "SET e 1 EX 1000"] {
        node.call(command);
    }
    let digest = node.text("DEBUG DIGEST");
    node.check("DEBUG RELOAD", "OK");
    node.check("DBSIZE", "6");
    assert_eq!(node.text("DEBUG DIGEST"), digest);
    node.check("SET later 1", "OK");
    node.check("DEBUG RELOAD NOSAVE", "OK");
    assert_eq!(node.text("DEBUG DIGEST"), digest);
    node.check_matches("DEBUG RELOAD nonsense", "ERR DEBUG RELOAD only supports *");
}

#[test]
fn debug_reload_keeps_the_data_if_there_is_no_usable_file() {
    let Some(mut node) = Node::larder() else { return };
    node.check("SET a 1", "OK");
    node.check_matches("DEBUG RELOAD NOSAVE", "ERR dump.rdb cannot be loaded: * No data was deleted.");
    node.check("GET a", "\"1\"");
}

#[test]
fn size_hints_follow_swapped_databases() {
    let mut node = Node::start();
    node.check_all(&["SELECT 3", "SET a 1", "SWAPDB 3 5", "SAVE"], "OK");
    // Database 5 has one key, and none with a TTL.
    let hint = [0xfe, 5, 0xfb, 1, 0];
    assert!(fs::read(node.folder().join("dump.rdb")).unwrap().windows(hint.len()).any(|bytes| bytes == hint));
}
