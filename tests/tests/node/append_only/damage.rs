//! Files that are incomplete, damaged, or written by hand.

use crate::append_only::{ALWAYS, aof_folder, names, recorded, restart, start_in};
use larder_tests::{Launch, Node, wait_until};
use std::fs;
use std::time::{Duration, SystemTime};

const PREFIX: &str = "appendonly.aof";

/// Prepares a folder with the files of a manifest: a base and an increment.
fn with_files(base: &[u8], increment: &[u8]) -> Launch {
    let launch = Launch::new();
    fs::create_dir(launch.folder().join("appendonlydir")).expect("the folder is new");
    let manifest = format!("file {PREFIX}.1.base.aof seq 1 type b\nfile {PREFIX}.1.incr.aof seq 1 type i\n");
    launch
        .file(&format!("appendonlydir/{PREFIX}.1.base.aof"), base)
        .file(&format!("appendonlydir/{PREFIX}.1.incr.aof"), increment)
        .file(&format!("appendonlydir/{PREFIX}.manifest"), manifest)
}

/// Runs a node that fails to start, and returns its stderr.
#[track_caller]
fn refused(launch: Launch, flags: &str) -> String {
    let port = launch.port();
    let ended = launch.args(&format!("--port {port} --save '' --appendonly yes {flags}")).run();
    assert!(!ended.status.success(), "{}{}", ended.stdout, ended.stderr);
    ended.stderr
}

#[test]
fn commands_are_loaded_as_redis_does() {
    let base = recorded(&["#TS:1700000000", "SET a 1", "SELECT 3", "SET b 2", "MULTI", "SET c 3", "SET d 4", "EXEC"]);
    // Each file starts in database 0.
    let increment = recorded(&["SET a 5", "#TS:1700000001", "RPUSH l 1 2", "SET old 1", "PEXPIREAT old 1000"]);
    let mut node = start_in(with_files(&base, &increment).folder(), &ALWAYS);
    node.check("GET a", r#""5""#);
    node.check("LRANGE l 0 -1", r#"["1", "2"]"#);
    node.check("GET old", "nil");
    node.check("SELECT 3", "OK");
    node.check("MGET b c d a", r#"["2", "3", "4", nil]"#);
}

#[test]
fn an_incomplete_end_is_cut_off() {
    let complete = recorded(&["SET a 1"]);
    let command = recorded(&["SET b 2"]);
    let transaction = recorded(&["MULTI", "SET b 2", "SET c 3"]);
    for end in [&command[..command.len() - 3], &transaction] {
        let increment = [&complete[..], end].concat();
        let launch = with_files(&complete, &increment);
        let stderr = refused(with_files(&complete, &increment), "--aof-load-truncated no");
        let place = format!("ends within the command or transaction at byte {}", complete.len());
        assert!(stderr.contains(&place) && stderr.contains("--salvage"), "{stderr}");
        let mut node = start_in(launch.folder(), &ALWAYS);
        assert!(node.log().contains(&place), "{}", node.log());
        node.check("MGET a b c", r#"["1", nil, nil]"#);
        node.check("SET d 4", "OK");
        restart(launch.folder(), &mut node, &ALWAYS);
        node.check("MGET a b c d", r#"["1", nil, nil, "4"]"#);
        // Only the last file may be incomplete.
        let stderr = refused(with_files(&increment, &complete), "");
        assert!(stderr.contains(&place), "{stderr}");
    }
}

#[test]
fn damage_is_reported_with_its_offset_and_can_be_salvaged() {
    let complete = recorded(&["SET a 1"]);
    let damaged = [&complete[..], b"\0\0garbage\r\n", &recorded(&["SET b 2"])].concat();
    let launch = with_files(&complete, &damaged);
    let stderr = refused(with_files(&complete, &damaged), "");
    for part in [&format!("{PREFIX}.1.incr.aof"), &format!("at byte {}", complete.len()), "--salvage yes"] {
        assert!(stderr.contains(part), "{part}: {stderr}");
    }
    let flags = [&ALWAYS[..], &[("--salvage", "yes")]].concat();
    let mut node = start_in(launch.folder(), &flags);
    node.check("MGET a b", r#"["1", nil]"#);
    let names = names(&aof_folder(launch.folder()));
    let kept = names.iter().find(|name| name.starts_with(&format!("{PREFIX}.1.incr.aof.kept-"))).expect("it is kept");
    assert_eq!(fs::read(aof_folder(launch.folder()).join(kept)).unwrap(), damaged);
}

const SALVAGE: [(&str, &str); 3] = [ALWAYS[0], ALWAYS[1], ("--salvage", "yes")];

#[test]
fn salvage_keeps_every_write_before_the_damage() {
    let intact = recorded(&["SET a 1", "MULTI", "SET b 2", "EXEC"]);
    let half = recorded(&["MULTI", "SET c 3"]);
    let later = recorded(&["SET d 4"]);
    for damage in [&[0; 512][..], b"*2\r\n$3\r\nDEL\r\n$1\r\nab\r\n", &recorded(&["SELECT 99999"])] {
        let damaged = [&intact[..], &half, damage].concat();
        for launch in [with_files(b"", &damaged), with_files(&damaged, &later)] {
            let mut node = start_in(launch.folder(), &SALVAGE);
            node.check("MGET a b c d", r#"["1", "2", nil, nil]"#);
        }
    }
}

#[test]
fn a_corrupt_tail_below_the_limit_is_cut_off() {
    let intact = recorded(&["SET a 1"]);
    let damaged = [&intact[..], &recorded(&["MULTI", "SET b 2"]), &[0; 100]].concat();
    for flags in ["", "--aof-load-corrupt-tail-max-size 100"] {
        let stderr = refused(with_files(b"", &damaged), flags);
        assert!(stderr.contains("--aof-load-corrupt-tail-max-size 101 cuts off the 100 bytes"), "{stderr}");
    }
    // Only the last file may be cut.
    refused(with_files(&damaged, &intact), "--aof-load-corrupt-tail-max-size 101");
    let launch = with_files(b"", &damaged);
    let flags = [&ALWAYS[..], &[("--aof-load-corrupt-tail-max-size", "101"), ("--aof-load-truncated", "no")]].concat();
    let mut node = start_in(launch.folder(), &flags);
    node.check("SET c 3", "OK");
    restart(launch.folder(), &mut node, &ALWAYS);
    node.check("MGET a b c", r#"["1", nil, "3"]"#);
}

#[test]
fn a_missing_database_stops_the_start() {
    for command in ["SELECT 20", "SWAPDB 0 20", "MOVE a 20", "COPY a b REPLACE DB 20"] {
        let stderr = refused(with_files(b"", &recorded(&["SET a 1", command, "SET a 2"])), "--salvage yes");
        for part in ["at byte 27", "uses database 20", "--databases 21"] {
            assert!(stderr.contains(part), "{command}: {stderr}");
        }
    }
    for (command, part) in [("SELECT 99999", "uses database 99999"), ("SELECT -1", "number of a database is invalid")] {
        let stderr = refused(with_files(b"", &recorded(&[command, "SET a 2"])), "");
        assert!(stderr.contains(part), "{stderr}");
    }
    let launch = with_files(b"", &recorded(&["SET db 1", "COPY db db DB 1"]));
    start_in(launch.folder(), &ALWAYS).check("GET db", r#""1""#);
}

#[test]
fn a_command_that_cannot_be_replayed_stops_the_start() {
    // The first command has 27 bytes, and `MULTI` has 15.
    let cases: [(&[&str], &str); 6] = [
        (&["TS.ADD j 1 1"], "TS.ADD at byte 27 is an unknown command"),
        (&["MULTI", "TS.ADD j 1 1", "SET c 3", "EXEC"], "TS.ADD at byte 42 is an unknown command"),
        (&["XGROUP RENAME s g h"], "XGROUP RENAME at byte 27 is an unknown command"),
        (&["SET c"], "SET at byte 27 fails"),
        (&["SET c 3 NEWER"], "SET at byte 27 fails"),
        (&["MULTI", "SET c 3", "LPUSH a 2", "EXEC"], "LPUSH in the transaction at byte 27 fails"),
    ];
    for (commands, expected) in cases {
        // Otherwise the incomplete end would be cut off.
        let increment = [recorded(&["SET a 1"]), recorded(commands), recorded(&["SET b 2", "MULTI"])].concat();
        let place = with_files(b"", &increment);
        let stderr = refused(Launch::new(), &format!("--dir {}", place.folder().display()));
        for part in [&format!("{PREFIX}.1.incr.aof cannot be replayed: {expected}"), "--salvage yes"] {
            assert!(stderr.contains(part), "{part}: {stderr}");
        }
        let folder = aof_folder(place.folder());
        assert_eq!(fs::read(folder.join(format!("{PREFIX}.1.incr.aof"))).unwrap(), increment);
        assert_eq!(names(&folder).len(), 3, "{:?}", names(&folder));
    }
}

#[test]
fn salvage_leaves_out_whole_transactions_and_keeps_the_files() {
    let base = recorded(&["INCR count", "TS.ADD j 1 1", "SET text 1", "LPUSH text 2"]);
    let increment = [
        recorded(&["MULTI", "SET half 1", "SADD text 2", "INCR count", "EXEC"]),
        recorded(&["MULTI", "INCR count", "SET whole 1", "EXEC"]),
        recorded(&["MULTI", "SET half 1", "SELECT 3", "TS.ADD j 2 2", "SET half 1", "EXEC"]),
        recorded(&["SET later 1", "MULTI"]),
    ]
    .concat();
    let launch = with_files(&base, &increment);
    let mut node = start_in(launch.folder(), &SALVAGE);
    for part in
        ["because of TS.ADD: 2", "TS.ADD at byte 25", "because of LPUSH: 1", "SADD in the transaction at byte 0"]
    {
        wait_until(part, || node.log().contains(part));
    }
    let folder = aof_folder(launch.folder());
    for (name, bytes) in [("base.aof.kept-", &base), ("incr.aof.kept-", &increment)] {
        let kept = names(&folder).into_iter().find(|kept| kept.contains(name)).expect("it is kept");
        assert_eq!(&fs::read(folder.join(kept)).unwrap(), bytes);
    }
    // The next start needs no salvage.
    restart(launch.folder(), &mut node, &ALWAYS);
    node.check("MGET count text half whole later", r#"["2", "1", nil, "1", nil]"#);
    node.check("SELECT 3", "OK");
    node.check("MGET half later", r#"[nil, "1"]"#);
}

#[test]
fn salvaged_keys_are_saved_and_other_snapshots_kept() {
    let Some(mut node) = Node::larder() else { return };
    node.check_all(&["SET a 1", "SAVE"], "OK");
    let snapshot = fs::read(node.folder().join("dump.rdb")).expect("it was just saved");
    let launch = Launch::new().file("dump.rdb", &snapshot[..snapshot.len() - 9]);
    let mut node = start_in(launch.folder(), &[("--save", "3600 1"), ("--salvage", "yes")]);
    node.terminate();
    assert!(node.wait_for_exit().success());
    start_in(launch.folder(), &[]).check("GET a", r#""1""#);
    // This snapshot has a key that the salvaged append-only file has lost.
    let launch = with_files(&recorded(&["SET b 2"]), &[0; 8]).file("dump.rdb", &snapshot);
    let base = fs::File::options().write(true).open(aof_folder(launch.folder()).join(format!("{PREFIX}.1.base.aof")));
    base.unwrap().set_modified(SystemTime::now() + Duration::from_secs(60)).unwrap();
    start_in(launch.folder(), &SALVAGE).check("SAVE", "OK");
    assert!(names(launch.folder()).iter().any(|name| name.starts_with("dump.rdb.kept-")));
}

#[test]
fn the_files_of_a_killed_rewrite_are_removed() {
    let (base, unused, written) =
        (format!("{PREFIX}.2.base.rdb"), format!("{PREFIX}.2.incr.aof"), format!("{PREFIX}.3.incr.aof"));
    // No process has this id.
    let manifest = format!("temp-{}.manifest", u32::MAX);
    let launch = with_files(b"", b"")
        .file(&format!("appendonlydir/{base}"), "REDIS")
        .file(&format!("appendonlydir/{unused}"), recorded(&["SELECT 0"]))
        .file(&format!("appendonlydir/{written}"), recorded(&["SELECT 0", "SET a 1"]))
        .file(&format!("appendonlydir/{manifest}"), "");
    let _node = start_in(launch.folder(), &ALWAYS);
    let names = names(&aof_folder(launch.folder()));
    assert!(!names.contains(&base) && !names.contains(&unused) && names.contains(&written), "{names:?}");
    assert_eq!(names.contains(&manifest), !cfg!(target_os = "linux"), "{names:?}");
}

#[test]
fn an_unreadable_manifest_is_reported() {
    let launch = with_files(b"", b"").file(&format!("appendonlydir/{PREFIX}.manifest"), "file x\n");
    let stderr = refused(launch, "");
    assert!(stderr.contains("appendonly.aof.manifest: line 1: expected"), "{stderr}");
}

#[test]
fn files_from_before_redis_7_are_loaded_and_stay() {
    let old = recorded(&["SET a 1", "SET b 2"]);
    let launch = Launch::new().file(PREFIX, &old);
    let mut node = start_in(launch.folder(), &ALWAYS);
    node.check("MGET a b", r#"["1", "2"]"#);
    node.check("SET a 3", "OK");
    restart(launch.folder(), &mut node, &ALWAYS);
    node.check("MGET a b", r#"["3", "2"]"#);
    assert_eq!(fs::read(launch.folder().join(PREFIX)).unwrap(), old);
}

#[test]
fn a_snapshot_may_precede_the_commands_of_a_single_file() {
    let Some(mut node) = Node::larder() else { return };
    node.check("SET a 1", "OK");
    node.check("SAVE", "OK");
    let snapshot = fs::read(node.folder().join("dump.rdb")).expect("it was just saved");
    let file = [&snapshot[..], &recorded(&["SET b 2"])].concat();
    let launch = Launch::new().file(PREFIX, &file);
    start_in(launch.folder(), &ALWAYS).check("MGET a b", r#"["1", "2"]"#);
    // Without the setting, it can be loaded by its name.
    let launch = Launch::new().file("old.aof", &file);
    let port = launch.port();
    let mut node = launch.args(&format!("old.aof --port {port} --save ''")).node();
    node.check("MGET a b", r#"["1", "2"]"#);
    assert!(!aof_folder(node.folder()).exists());
}

#[test]
fn a_key_that_replaces_a_hash_with_only_expired_fields_is_replayed() {
    let home = Launch::new();
    let mut node = start_in(home.folder(), &ALWAYS);
    node.check("DEBUG SET-ACTIVE-EXPIRE 0", "OK");
    node.check("HSET k f v", "1");
    node.check("HPEXPIRE k 1 FIELDS 1 f", "[1]");
    let since = std::time::Instant::now();
    wait_until("the field has expired", || since.elapsed().as_millis() > 2);
    node.check("BF.ADD k item", "1");
    restart(home.folder(), &mut node, &ALWAYS);
    node.check("BF.EXISTS k item", "1");
}

#[test]
fn a_refused_addition_to_a_full_filter_stops_no_start() {
    let commands = ["BF.RESERVE b 0.0001 1 NONSCALING", "BF.ADD b x", "BF.ADD b y"];
    let home = Launch::new();
    let mut node = start_in(home.folder(), &ALWAYS);
    node.check(commands[0], "OK");
    node.check(commands[1], "1");
    let offset = node.info("aof_current_size");
    node.check_matches(commands[2], "ERR *full*");
    assert_eq!(node.info("aof_current_size"), offset);
    // Earlier versions have recorded it.
    let place = with_files(b"", &recorded(&commands));
    start_in(place.folder(), &ALWAYS).check("BF.EXISTS b x", "1");
}

#[test]
fn a_write_that_follows_a_promotion_in_its_pipeline_is_replayed() {
    let home = Launch::new();
    let mut node = start_in(home.folder(), &ALWAYS);
    node.check_all(&["DEBUG SET-ACTIVE-EXPIRE 0", "SET k v PX 1"], "OK");
    node.check(&format!("REPLICAOF 127.0.0.1 {}", larder_tests::free_address().port()), "OK");
    wait_until("the key has expired", || node.int("EXISTS k") == 0);
    node.send_raw(recorded(&["REPLICAOF NO ONE", "RPUSH k job"]));
    node.expect("OK");
    node.expect("1");
    restart(home.folder(), &mut node, &ALWAYS);
    node.check("LLEN k", "1");
}
