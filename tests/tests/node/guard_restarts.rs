//! Guards through stops and crashes: one that may lack a key lets it pass, and all others keep protecting the database.

use larder_tests::{Launch, Node, wait_until};
use std::path::Path;
use std::process::Command;

const ROWS: usize = 200;

fn start(folder: &Path, more: &[(&str, &str)]) -> Node {
    let folder = folder.to_str().expect("temporary folders have plain names");
    let mut node = Node::start_with(&[&[("--dir", folder), ("--save", "3600 1")], more].concat());
    node.check("CACHE.RULE SET row: guard rows absent-marker json negative-ttl 1h", "OK");
    node
}

/// Starts a node with a saved guard, and then creates rows.
fn with_new_rows(folder: &Path, more: &[(&str, &str)]) -> Node {
    let mut node = start(folder, more);
    node.check("CACHE.GUARD RESERVE rows 1e-9 1000", "OK");
    node.check("SAVE", "OK");
    for number in 0..ROWS {
        node.check(&format!("CACHE.GUARD ADD rows row:{number}"), "1");
    }
    node
}

fn end(mut node: Node, signal: &str) {
    node.signal(signal);
    node.wait_for_exit();
}

/// Checks that the application would ask its database for each row.
fn check_rows_pass(node: &mut Node) {
    for number in 0..ROWS {
        node.check(&format!("GET row:{number}"), "nil");
    }
}

#[test]
fn after_a_kill_a_guard_lets_keys_pass_until_it_is_loaded_again() {
    let home = Launch::new();
    end(with_new_rows(home.folder(), &[]), "KILL");
    let mut node = start(home.folder(), &[]);
    check_rows_pass(&mut node);
    assert!(node.log().contains("may have lost writes to 16384 filters of the guard rows"));
    // A clean stop does not make it complete.
    end(node, "TERM");
    let mut node = start(home.folder(), &[]);
    node.check_matches("CACHE.GUARD INFO rows", "*\"incomplete\", 16384]");
    node.check_matches("CACHE.RULE EXPLAIN row:1", "*an incomplete one*");
    for (half, option) in [(0, "PARTIAL"), (1, "")] {
        node.check("GET row:never", "nil");
        let names: String = (half..ROWS).step_by(2).map(|number| format!(" row:{number}")).collect();
        node.check(&format!("SADD names:{half}{names}"), "100");
        node.check(&format!("CACHE.GUARD LOAD rows names:{half} {option}"), "100");
        check_rows_pass(&mut node);
    }
    node.check("GET row:never", "null");
    node.check_matches("CACHE.GUARD INFO rows", "*\"incomplete\", 0]");
}

#[test]
fn a_guard_stays_complete_if_no_write_can_be_lost() {
    let always = [("--appendonly", "yes"), ("--appendfsync", "always")];
    for (flags, signal) in [(&[][..], "TERM"), (&always[..1], "TERM"), (&always, "KILL")] {
        let home = Launch::new();
        end(with_new_rows(home.folder(), flags), signal);
        let mut node = start(home.folder(), flags);
        check_rows_pass(&mut node);
        node.check("GET row:never", "null");
    }
}

#[test]
fn a_clean_stop_vouches_for_one_start_only() {
    let home = Launch::new();
    end(with_new_rows(home.folder(), &[]), "TERM");
    let mut node = start(home.folder(), &[]);
    node.check("CACHE.GUARD ADD rows row:late", "1");
    node.send("SHUTDOWN NOSAVE");
    node.wait_for_exit();
    start(home.folder(), &[]).check("GET row:late", "nil");
}

#[test]
#[cfg(target_os = "linux")]
fn with_warm_only_the_changed_filters_are_incomplete() {
    let (home, warm) = (Launch::new(), [("--warm", "yes")]);
    end(with_new_rows(home.folder(), &warm), "KILL");
    let mut node = start(home.folder(), &warm);
    check_rows_pass(&mut node);
    let denied = (0..1000).filter(|number| node.text(&format!("GET row:never:{number}")) == "null").count();
    assert!(denied > 950, "{denied} of 1000");
}

#[test]
fn a_guard_is_replaced_while_it_serves() {
    let home = Launch::new();
    let mut node = with_new_rows(home.folder(), &[]);
    node.check("CACHE.GUARD RESERVE rows 1e-9 5000 REPLACE", "OK");
    check_rows_pass(&mut node);
    node.check("CACHE.GUARD ADD rows row:meanwhile", "1");
    node.check("SADD names row:1", "1");
    node.check("CACHE.GUARD LOAD rows names", "1");
    node.check("GET row:1", "nil");
    node.check("GET row:meanwhile", "nil");
    node.check("GET row:2", "null");
}

#[test]
fn an_append_only_file_that_was_left_behind_gives_no_complete_guard() {
    let always = [("--appendonly", "yes"), ("--appendfsync", "always")];
    for change in ["appendonly no", "appendfsync everysec"] {
        let home = Launch::new();
        let mut node = with_new_rows(home.folder(), &always);
        node.check(&format!("CONFIG SET {change}"), "OK");
        end(node, "KILL");
        start(home.folder(), &always).check("GET row:late", "nil");
    }
    let home = Launch::new();
    end(with_new_rows(home.folder(), &always), "KILL");
    let mut node = start(home.folder(), &[]);
    node.check("CACHE.GUARD ADD rows row:late", "1");
    end(node, "TERM");
    start(home.folder(), &always).check("GET row:late", "nil");
}

#[test]
fn a_replica_that_is_restarted_as_a_primary_has_no_complete_guard() {
    for flags in [&[("--warm", "yes")][..], &[("--appendonly", "yes"), ("--appendfsync", "always")]] {
        let (home, replica_home) = (Launch::new(), Launch::new());
        let mut primary = with_new_rows(home.folder(), &[]);
        let mut replica = start(replica_home.folder(), flags);
        replica.check(&format!("REPLICAOF 127.0.0.1 {}", primary.address().port()), "OK");
        wait_until("the replica has the guard", || replica.text("INFO replication").contains("master_link_status:up"));
        wait_until("it saves", || replica.text("SAVE") == "OK");
        // The resync starts a rewrite. Until that ends, the base has none of the filters.
        wait_until("its append-only files have the guard", || {
            replica.info_number("aof_enabled") == 0 || replica.info_number("aof_base_size") > 16384
        });
        end(replica, "TERM");
        primary.check("CACHE.GUARD ADD rows row:late", "1");
        let mut node = start(replica_home.folder(), flags);
        node.check("GET row:late", "nil");
        node.check_matches("CACHE.GUARD INFO rows", "*\"incomplete\", 16384]");
    }
}

#[test]
fn a_forced_failover_to_a_replica_that_lacks_writes_gives_no_complete_guard() {
    let (home, replica_home) = (Launch::new(), Launch::new());
    let mut primary = with_new_rows(home.folder(), &[]);
    let mut replica = start(replica_home.folder(), &[]);
    replica.check(&format!("REPLICAOF 127.0.0.1 {}", primary.address().port()), "OK");
    wait_until("the replica has the guard", || primary.text("WAIT 1 100") == "1");
    replica.signal("STOP");
    // More than the sockets hold.
    for _ in 0..30 {
        primary.check(&format!("SET filler {}", "v".repeat(1 << 20)), "OK");
    }
    primary.check("CACHE.GUARD ADD rows row:late", "1");
    primary.check(&format!("FAILOVER TO 127.0.0.1 {} FORCE TIMEOUT 1", replica.address().port()), "OK");
    wait_until("the primary steps down", || primary.text("ROLE").contains("slave"));
    replica.signal("CONT");
    wait_until("the replica takes over", || replica.text("ROLE").contains("master"));
    replica.check("GET row:late", "nil");
}

#[test]
fn a_copy_of_the_folder_of_a_running_node_has_no_complete_guard() {
    for flags in [&[("--warm", "yes")][..], &[("--appendonly", "yes"), ("--appendfsync", "always")]] {
        let (home, copy) = (Launch::new(), Launch::new());
        let mut node = with_new_rows(home.folder(), flags);
        node.check("SAVE", "OK");
        let copied = Command::new("cp").arg("-R").arg(home.folder().join(".")).arg(copy.folder()).status();
        assert!(copied.unwrap().success());
        node.check("CACHE.GUARD ADD rows row:late", "1");
        let mut restored = start(copy.folder(), flags);
        restored.check_matches("CACHE.GUARD INFO rows", "*\"items\", 200,*");
        restored.check("GET row:late", "nil");
    }
}

#[test]
fn a_large_negative_entry_stays_negative_in_a_snapshot() {
    let home = Launch::new();
    let mut node = start(home.folder(), &[]);
    node.check(&format!("CACHE.SET page {} EX 3600 NEGATIVE", "v".repeat(300_000)), "OK");
    end(node, "TERM");
    let mut node = start(home.folder(), &[]);
    node.check("STRLEN page", "300000");
    node.check("DBSIZE", "0");
}
