//! After a crash, kept keys are those of the snapshot, and cached keys return only if the marks prove them unchanged.

use super::{kill, preloaded, start, stop};
use larder_tests::cluster::Cluster;
use larder_tests::{Launch, Node, TestClient, wait_until};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

pub(super) const SAVES: [(&str, &str); 1] = [("--save", "3600 1")];

/// Writes a queue, counters, sessions and pages, all in one slot.
pub(super) fn write_data(client: &mut TestClient) {
    client.check("RPUSH {a}jobs one two", "2");
    client.check("HSET {a}job state waiting", "1");
    client.check("INCRBY {a}id 5000", "5000");
    client.check("HSET {a}session:hash user ann", "1");
    client.check("EXPIRE {a}session:hash 3600", "1");
    client.check("SET {a}session:string ann EX 3600", "OK");
    client.check("MSET {a}page:changed old {a}page:same text", "OK");
}

pub(super) fn change_data(client: &mut TestClient) {
    client.check("LMOVE {a}jobs {a}active LEFT RIGHT", "one");
    client.check("INCR {a}id", "5001");
    client.check("DEL {a}job {a}session:hash {a}session:string", "3");
    client.check("SET {a}page:changed new", "OK");
}

/// Checks the data after a crash that has followed `write_data`, a save, and `change_data`.
#[track_caller]
pub(super) fn check_data(client: &mut TestClient, has_marks: bool) {
    client.check("LRANGE {a}jobs 0 -1", r#"["one", "two"]"#);
    client.check("HGET {a}job state", "waiting");
    client.check("GET {a}id", r#""5000""#);
    client.check("EXISTS {a}active {a}session:hash {a}session:string {a}page:changed", "0");
    client.check("GET {a}page:same", if has_marks { "text" } else { "nil" });
}

pub(super) fn restart(folder: &Path) -> Node {
    let mut node = start(folder, &SAVES);
    preloaded(&mut node);
    node
}

/// A node that has changed its data since it wrote its snapshot and its list.
pub(super) fn with_changes(folder: &Path) -> Node {
    let mut node = start(folder, &SAVES);
    write_data(&mut node);
    node.check("SAVE", "OK");
    node.check_matches("CACHE.WARM NOW", "*\"list-status\", \"ok\"*");
    change_data(&mut node);
    node
}

/// The id of the shared memory in which a node has its marks.
fn segment_of(node: &Node) -> i32 {
    let maps = fs::read_to_string(format!("/proc/{}/maps", node.process_id())).unwrap();
    let line = maps.lines().find(|line| line.contains("/SYSV")).expect("the node has a segment");
    line.split_whitespace().nth(4).unwrap().parse().unwrap()
}

fn segment_exists(id: i32) -> bool {
    let segments = fs::read_to_string("/proc/sysvipc/shm").unwrap();
    segments.lines().any(|line| line.split_whitespace().nth(1).is_some_and(|word| word.parse() == Ok(id)))
}

/// Makes the marks of a node end with it.
fn remove_segment(node: &Node) {
    // SAFETY: this command ignores the pointer.
    assert_eq!(unsafe { libc::shmctl(segment_of(node), libc::IPC_RMID, std::ptr::null_mut()) }, 0);
}

/// Ends a node and its marks, as a reboot does.
fn reboot(node: Node) {
    let segment = segment_of(&node);
    remove_segment(&node);
    kill(node);
    // A starting node of another test may still have the segment attached.
    wait_until("the segment is freed", || !segment_exists(segment));
}

fn copy_folder(from: &Path) -> Launch {
    let copy = Launch::new();
    assert!(Command::new("cp").arg("-a").arg(from.join(".")).arg(copy.folder()).status().unwrap().success());
    copy
}

#[test]
fn a_kill_loses_no_saved_queue_and_undoes_no_logout() {
    let home = Launch::new();
    let mut node = with_changes(home.folder());
    for _ in 0..2 {
        kill(node);
        node = restart(home.folder());
        check_data(&mut node, true);
    }
}

#[test]
fn a_newer_list_adds_no_kept_key_to_the_snapshot() {
    let home = Launch::new();
    let mut node = with_changes(home.folder());
    node.check("DEL {a}page:changed", "1");
    node.check_matches("CACHE.WARM NOW", "*\"list-status\", \"ok\"*");
    kill(node);
    check_data(&mut restart(home.folder()), true);
}

#[test]
fn kept_keys_of_a_flushed_database_return() {
    let home = Launch::new();
    let mut node = with_changes(home.folder());
    node.check_all(&["SELECT 1", "SET other value", "SELECT 0", "FLUSHDB"], "OK");
    kill(node);
    check_data(&mut restart(home.folder()), false);
}

#[test]
fn saved_rules_say_which_keys_are_cached() {
    let home = Launch::new();
    let mut node = start(home.folder(), &SAVES);
    node.check_all(&["CACHE.RULE SET row: lease on", "CACHE.RULE SET job: evict off", "SET job:1 old EX 3600"], "OK");
    node.check("HSET row:1 name old", "1");
    node.check("SAVE", "OK");
    node.check("DEL row:1 job:1", "2");
    kill(node);
    restart(home.folder()).check("KEYS *", r#"["job:1"]"#);
}

#[test]
fn a_reboot_costs_only_cached_keys() {
    let home = Launch::new();
    let mut node = start(home.folder(), &SAVES);
    write_data(&mut node);
    node.check("SAVE", "OK");
    // After a reboot, the list is read only if it was written in a later second than the snapshot.
    let saved = Duration::from_secs(node.int("LASTSAVE") as u64);
    wait_until("that second is over", || UNIX_EPOCH.elapsed().unwrap() >= saved + Duration::from_secs(1));
    node.check_matches("CACHE.WARM NOW", "*\"list-status\", \"ok\"*");
    change_data(&mut node);
    reboot(node);
    // The second start has marks again, but they begin too late.
    kill(restart(home.folder()));
    let mut node = restart(home.folder());
    check_data(&mut node, false);
    assert!(node.log().contains("4 cached keys of"), "{}", node.log());
    node.check("SAVE", "OK");
    let names = fs::read_dir(home.folder()).unwrap().flatten().map(|entry| entry.file_name().into_string().unwrap());
    assert_eq!(names.filter(|name| name.starts_with("dump.rdb.kept-")).count(), 1);
}

#[test]
fn missing_or_damaged_marks_prove_nothing() {
    fn flip(path: &Path, at: impl FnOnce(usize) -> usize) {
        let mut bytes = fs::read(path).unwrap();
        let at = at(bytes.len());
        bytes[at] ^= 1;
        fs::write(path, bytes).unwrap();
    }
    let damages: [fn(&Path); 6] = [
        |path| fs::remove_file(path).unwrap(),
        |path| fs::write(path, b"").unwrap(),
        |path| fs::write(path, vec![0; fs::read(path).unwrap().len()]).unwrap(),
        |path| flip(path, |_| 48),
        |path| flip(path, |len| len / 2),
        |path| {
            let other = Launch::new();
            stop(start(other.folder(), &[]));
            fs::copy(other.folder().join("hot.marks"), path).unwrap();
        },
    ];
    for damage in damages {
        for ending in ["kill", "SHUTDOWN NOSAVE"] {
            let home = Launch::new();
            let mut node = with_changes(home.folder());
            if ending == "kill" {
                kill(node);
            } else {
                node.send(ending);
                node.wait_for_exit();
            }
            damage(&home.folder().join("hot.marks"));
            check_data(&mut restart(home.folder()), false);
        }
    }
}

#[test]
fn older_marks_that_are_put_back_prove_nothing() {
    for reboots in [false, true] {
        let home = Launch::new();
        let path = home.folder().join("hot.marks");
        let mut node = start(home.folder(), &SAVES);
        write_data(&mut node);
        stop(node);
        let older = fs::read(&path).unwrap();
        let mut node = restart(home.folder());
        change_data(&mut node);
        if reboots {
            reboot(node);
        } else {
            kill(node);
        }
        fs::write(&path, older).unwrap();
        check_data(&mut restart(home.folder()), false);
    }
}

#[test]
fn a_copy_of_a_running_folder_shares_no_marks() {
    let home = Launch::new();
    let node = with_changes(home.folder());
    let copy = copy_folder(home.folder());
    kill(node);
    let mut other = restart(copy.folder());
    check_data(&mut other, false);
    other.check("SET {a}page:same other", "OK");
    check_data(&mut restart(home.folder()), true);
}

#[test]
fn copies_of_a_stopped_folder_and_of_a_snapshot_are_loaded_whole() {
    let home = Launch::new();
    let mut node = start(home.folder(), &SAVES);
    write_data(&mut node);
    stop(node);
    let snapshot = fs::read(home.folder().join("dump.rdb")).unwrap();
    for copy in [copy_folder(home.folder()), Launch::new().file("dump.rdb", snapshot)] {
        restart(copy.folder()).check("DBSIZE", "7");
    }
}

#[test]
fn a_running_node_survives_the_loss_of_its_marks() {
    let home = Launch::new();
    let mut node = start(home.folder(), &SAVES);
    fs::write(home.folder().join("hot.marks"), b"").unwrap();
    remove_segment(&node);
    write_data(&mut node);
    stop(node);
    restart(home.folder()).check("DBSIZE", "7");
}

#[test]
fn shared_memory_ends_with_a_stop_or_with_the_folder() {
    let home = Launch::new();
    let node = start(home.folder(), &[]);
    let stopped = segment_of(&node);
    stop(node);
    // A starting node of another test may still have the segment attached.
    wait_until("the stop has freed the segment", || !segment_exists(stopped));
    let node = start(home.folder(), &[]);
    let killed = segment_of(&node);
    kill(node);
    assert!(segment_exists(killed));
    drop(home);
    wait_until("another start has freed the segment", || {
        drop(Node::start_with(&[("--warm", "yes")]));
        !segment_exists(killed)
    });
}

#[test]
fn a_killed_cluster_node_has_the_rules_of_its_cluster_before_it_loads() {
    let mut cluster = Cluster::start(3, &[("--warm", "yes"), ("--cluster-replicas", "0"), SAVES[0]]);
    let owner = cluster.primary_of("{a}");
    let mut client = cluster.client(owner);
    client.check("CACHE.RULE SET row: lease on", "OK");
    wait_until("the node has the rule", || client.text("CACHE.RULE LIST").contains("row:"));
    client.check("HSET row:{a} name old", "1");
    write_data(&mut client);
    client.check("SAVE", "OK");
    change_data(&mut client);
    client.check("DEL row:{a}", "1");
    cluster.kill(owner);
    cluster.run(owner);
    cluster.wait_until("the node serves", |cluster| !cluster.client(owner).call("GET {a}id").is_error());
    let mut client = cluster.client(owner);
    check_data(&mut client, true);
    client.check("EXISTS row:{a}", "0");
}

#[test]
fn invalidated_tags_and_hashes_whose_fields_expire_do_not_return() {
    let home = Launch::new();
    let mut node = start(home.folder(), &SAVES);
    node.check_all(&["HSET tagged name old", "HSET other name old", "HSET session user ann"], "1");
    for command in ["CACHE.TAG tagged product", "CACHE.TAG other user", "HEXPIRE session 3600 FIELDS 1 user", "SAVE"] {
        assert!(!node.call(command).is_error(), "{command}");
    }
    node.check_all(&["CACHE.INVALIDATE product", "DEL session", "HSET other age 7"], "1");
    kill(node);
    restart(home.folder()).check("KEYS *", r#"["other"]"#);
}
