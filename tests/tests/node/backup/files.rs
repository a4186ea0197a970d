//! Single nodes and files.

use crate::backup::{extras, fails, filled_node, larder, large_node, succeeds};
use larder_tests::digest::difference;
use larder_tests::memcached::MemcachedClient;
use larder_tests::{FaultProxy, Node, free_address, program, wait_until};
use std::fs;
use std::process::Command;

#[test]
fn a_backup_can_be_restored_or_started_from() {
    let (mut source, mut target) = (filled_node(), Node::start());
    let file = source.folder().join("backup.rdb");
    let saved = succeeds(larder("backup", source.address(), &file));
    assert_eq!(saved["bytes"], fs::metadata(&file).unwrap().len());
    let restored = succeeds(larder("restore", target.address(), &file));
    assert!(restored["keys"] == saved["keys"] && restored["rules"] == 2 && restored["libraries"] == 1, "{restored}");
    assert_eq!(difference(&mut source, &mut target), None);
    assert_eq!(extras(source.connect()), extras(target.connect()));
    let mut started = Node::start_with(&[("--load", file.to_str().unwrap())]);
    wait_until("it is loaded", || started.info_number("loading") == 0);
    assert_eq!(difference(&mut source, &mut started), None);
    assert_eq!(started.text("CACHE.RULE LIST"), source.text("CACHE.RULE LIST"));
}

#[test]
fn guards_flags_and_ages_are_kept() {
    let (mut source, memcached) = (Node::start(), free_address());
    let mut target = Node::start_with(&[("--memcached-port", &memcached.port().to_string())]);
    source.check_all(&["CACHE.GUARD RESERVE pages 1e-9 1000", "SET flagged v"], "OK");
    source.check_all(
        &["CACHE.RULE SET page: lease on soft-ttl 1h guard pages", "SET page:new v", "SET page:old v"],
        "OK",
    );
    let written = format!("CACHE.WRITTEN page:old {}", (source.int("LASTSAVE") - 7200) * 1000);
    source.check_all(&["MEMCACHED.FLAGS flagged 7", "CACHE.GUARD ADD pages page:known", &written], "1");
    let file = source.folder().join("backup.rdb");
    let report = |action: &str| {
        let mut command = Command::new(program());
        command.env_clear().args(["rdb", action]).arg(&file);
        command
    };
    let (backup, restore) = (larder("backup", source.address(), &file), larder("restore", target.address(), &file));
    for summary in [backup, restore, report("check"), report("stats")].map(succeeds) {
        assert!(summary["keys"] == 3 && summary["guards"] == 1, "{summary}");
    }
    target.check("DBSIZE", "3");
    assert!(MemcachedClient::connect(memcached).call(b"get flagged\r\n").starts_with(b"VALUE flagged 7 1"));
    // The database may have got rows since the backup.
    target.check_matches("CACHE.GET page:later", "*lease*");
    target.check("SADD later page:later", "1");
    target.check("CACHE.GUARD LOAD pages later", "1");
    for (key, status) in [("new", "hit"), ("old", "lease"), ("known", "lease"), ("unknown", "negative")] {
        let reply = target.text(&format!("CACHE.GET page:{key}"));
        assert!(reply.contains(status), "{key}: {reply}");
    }
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_backup_of_redis_can_be_restored() {
    for diskless in ["yes", "no"] {
        let flags = [("--repl-diskless-sync", diskless), ("--repl-diskless-sync-delay", "0")];
        let mut redis = Node::reference(&flags);
        redis.check_all(&["DEBUG POPULATE 1000", "DEBUG SET-ACTIVE-EXPIRE 0", "SET gone v PX 1"], "OK");
        let (mut target, file) = (Node::start(), redis.folder().join("backup.rdb"));
        assert_eq!(succeeds(larder("backup", redis.address(), &file))["keys"], 1000);
        let restored = succeeds(larder("restore", target.address(), &file));
        assert!(restored["keys"] == 1000 && restored["expired"] == 1, "{restored}");
        assert_eq!(difference(&mut redis, &mut target), None);
    }
}

#[test]
fn keys_are_only_replaced_by_force() {
    let mut node = Node::start();
    let file = node.folder().join("backup.rdb");
    node.check_all(&["SELECT 4", "SET a old", "CACHE.RULE SET p: lease on"], "OK");
    succeeds(larder("backup", node.address(), &file));
    node.check_all(&["MSET a new b new", "CACHE.RULE SET p: ttl-jitter 5%"], "OK");
    fails(larder("restore", node.address(), &file), "not empty (keys: 2)");
    node.check("GET a", "new");
    let restored = succeeds(larder("restore --force", node.address(), &file));
    assert_eq!(restored["warnings"][0], "the target has a different rule for 'p:', and keeps it");
    node.check("GET a", "old");
    node.check("GET b", "new");
}

#[test]
fn a_damaged_backup_changes_nothing() {
    let (source, mut target) = (large_node(2), Node::start());
    let file = source.folder().join("backup.rdb");
    fails(larder("restore", target.address(), &file), "cannot open");
    succeeds(larder("backup", source.address(), &file));
    let mut bytes = fs::read(&file).unwrap();
    bytes[2_000_000] ^= 1;
    for damaged in [&bytes[..], &bytes[..1_900_000], b"", b"port 6379\n"] {
        fs::write(&file, damaged).unwrap();
        fails(larder("restore", target.address(), &file), "the data cannot be read");
        target.check("DBSIZE", "0");
    }
}

#[test]
fn a_failed_backup_leaves_the_previous_one() {
    let node = large_node(2);
    let (proxy, folder) = (FaultProxy::to(node.address()), node.folder().join("backups"));
    let file = folder.join("backup.rdb");
    fails(larder("backup", node.address(), &file), "cannot create a file in");
    fs::create_dir(&folder).unwrap();
    fails(larder("backup", node.address(), &folder), "is not a regular file");
    fs::write(&file, "previous").unwrap();
    proxy.cut_after(1_500_000);
    fails(larder("backup", proxy.address(), &file), "closed the connection");
    assert_eq!(fs::read(&file).unwrap(), b"previous");
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
}

#[test]
fn a_restore_fails_if_the_keys_do_not_fit() {
    let source = large_node(12);
    let file = source.folder().join("backup.rdb");
    succeeds(larder("backup", source.address(), &file));
    for (policy, expected) in [("allkeys-lru", "were evicted for lack of memory"), ("noeviction", "OOM")] {
        let target =
            Node::start_with(&[("--maxmemory", "8mb"), ("--maxmemory-policy", policy), ("--compress-values", "no")]);
        fails(larder("restore", target.address(), &file), expected);
    }
}

#[test]
fn the_documented_permissions_suffice() {
    let mut node = filled_node();
    let file = node.folder().join("backup.rdb");
    let users =
        include_str!("../../../../docs/operate/backups.md").lines().filter(|line| line.starts_with("ACL SETUSER"));
    users.for_each(|user| node.check(user, "OK"));
    node.check("CONFIG SET requirepass other", "OK");
    fails(larder("backup", node.address(), &file), "needs a login");
    fails(larder("backup --user restore --pass PASSWORD", node.address(), &file), "NOPERM");
    succeeds(larder("backup --user backup --pass PASSWORD", node.address(), &file));
    succeeds(larder("restore --force --user restore --pass PASSWORD", node.address(), &file));
}
