//! Restarts, backups and promoted replicas.

use super::*;
use larder_tests::Node;

/// Cuts the sites apart. Afterwards east has the later value of `session:e`, west that of `session:w`, and only west has
/// `session:out`. Both have loaded `product:1`.
fn diverge(sites: &TwoSites) {
    let [mut east, mut west] = sites.clients();
    east.check("SET session:out ann", "OK");
    for client in [&mut east, &mut west] {
        client.check("GET product:1", "nil");
        client.check("SET product:1 v", "OK");
    }
    sites.settle();
    sites.partition();
    east.check("HSET session:w f earlier", "1");
    west.check_all(&["SET session:e earlier", "DEBUG SLEEP 0.01", "SET session:w later"], "OK");
    east.check("SET session:e later", "OK");
    east.check("DEL session:out", "1");
}

#[track_caller]
fn check_merged(clients: [TestClient; 2]) {
    for mut client in clients {
        wait_for(&mut client, "MGET session:e session:w session:out product:1", r#"["later", "later", nil, "v"]"#);
    }
}

#[test]
fn an_orderly_restart_keeps_stamps_tombstones_and_cached_keys() {
    let mut sites = TwoSites::start(&[("--save", "3600 1")]);
    diverge(&sites);
    for site in [EAST, WEST] {
        sites.nodes.stop(site);
        sites.run(site);
    }
    sites.heal();
    check_merged(sites.clients());
}

#[test]
fn an_orderly_restart_does_not_list_unchanged_keys() {
    let mut sites = TwoSites::start(&[("--save", "3600 1")]);
    let [mut east, mut west] = sites.clients();
    // The names alone take 2 MB.
    for_each(&mut east, 0..2000, &format!("SET session:#:{} ann", "x".repeat(1000)));
    wait_for(&mut west, "DBSIZE", "2001");
    sites.settle();
    let before = figure(&mut east, "sent_bytes");
    sites.nodes.stop(WEST);
    let mut west = sites.run(WEST);
    sites.settle();
    let sent = figure(&mut east, "sent_bytes") - before + figure(&mut west, "sent_bytes");
    assert!(sent < 1_000_000, "{sent} bytes");
    [east, west].iter_mut().for_each(|client| client.check("DBSIZE", "2001"));
}

#[test]
#[ignore = "timed; tests/long runs it"]
fn an_orderly_restart_without_data_sends_the_last_changes_and_clears_nothing_elsewhere() {
    let mut sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    west.check("MSET product:1 v session:out ann", "OK");
    sites.settle();
    east.check("DEL product:{product:1} session:out", "1");
    sites.nodes.stop(EAST);
    sites.run(EAST);
    sites.settle();
    west.check("MGET product:1 session:out", r#"["v", nil]"#);
}

#[test]
fn append_only_files_keep_stamps_and_tombstones_through_a_crash() {
    for rewrites in [false, true] {
        let mut sites = TwoSites::start(&[("--appendonly", "yes"), ("--appendfsync", "always")]);
        diverge(&sites);
        if rewrites {
            let [mut east, _] = sites.clients();
            wait_for(&mut east, "BGREWRITEAOF", "started");
            wait_for(&mut east, "INFO persistence", "aof_rewrite_in_progress:0");
        }
        sites.nodes.kill(EAST);
        sites.run(EAST);
        sites.heal();
        check_merged(sites.clients());
    }
}

#[test]
fn a_promoted_replica_has_stamps_and_tombstones_and_is_found() {
    for syncs_first in [true, false] {
        let mut sites = TwoSites::start(&[]);
        // Replicas name the address of their primary, which would lead around the proxy.
        sites.nodes.set(EAST + 2, "--user", "default on nopass ~* &* +@all -cache.site");
        let mut early = syncs_first.then(|| sites.run_replica(EAST));
        // The denial shows that west has learned the address.
        early.iter_mut().for_each(|replica| wait_for(replica, "ACL LOG", "cache.site"));
        diverge(&sites);
        let mut replica = early.unwrap_or_else(|| sites.run_replica(EAST));
        wait_for(&mut replica, "MGET session:e session:out", r#"["later", nil]"#);
        sites.nodes.kill(EAST);
        replica.check_all(&["REPLICAOF NO ONE", "ACL SETUSER default +@all"], "OK");
        if !syncs_first {
            sites.proxies[EAST].set_target(sites.nodes.address(EAST + 2));
        }
        sites.proxies.iter().for_each(FaultProxy::heal);
        let clients = || [EAST + 2, WEST].map(|node| sites.nodes.client(node));
        settle(clients());
        check_merged(clients());
    }
}

#[test]
fn an_old_snapshot_brings_back_no_deleted_key() {
    let mut sites = TwoSites::start(&[]);
    let [mut east, _] = sites.clients();
    east.check_all(&["MSET session:a old session:b old product:1 old", "SAVE", "SET session:a new"], "OK");
    east.check("DEL session:b product:1", "2");
    sites.settle();
    sites.nodes.kill(EAST);
    sites.run(EAST);
    sites.settle();
    for mut client in sites.clients() {
        wait_for(&mut client, "MGET session:a session:b product:1", r#"["new", nil, nil]"#);
    }
}

#[test]
fn a_flush_outlasts_a_crash_during_a_partition() {
    let mut sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    east.check_all(&["SET session:a old", "SAVE"], "OK");
    sites.settle();
    sites.partition();
    east.check("FLUSHALL", "OK");
    sites.nodes.kill(EAST);
    let mut east = sites.run(EAST);
    sites.heal();
    wait_for(&mut west, "EXISTS session:a", "0");
    east.check("EXISTS session:a", "0");
}

#[test]
fn a_restored_backup_undoes_no_later_change() {
    let mut sites = TwoSites::start(&[]);
    let [mut east, _] = sites.clients();
    let file = sites.nodes.data(WEST).join("backup.rdb");
    let run = |action: &str, port: u16| {
        let output = Launch::new().args(&format!("{action} --at 127.0.0.1:{port} {}", file.display())).run();
        assert!(output.status.success(), "{output:?}");
    };
    east.check("MSET session:a old session:b old session:c old", "OK");
    run("backup", sites.nodes.address(EAST).port());
    east.check("SET session:a new", "OK");
    east.check("DEL session:b", "1");
    sites.settle();
    for is_emptied in [false, true] {
        if is_emptied {
            sites.partition();
            sites.nodes.kill(EAST);
            sites.run(EAST);
        }
        run("restore --force", sites.nodes.address(EAST).port());
        sites.heal();
        sites
            .clients()
            .iter_mut()
            .for_each(|client| wait_for(client, "MGET session:a session:b session:c", r#"["new", nil, "old"]"#));
    }
    let mut plain = Node::start();
    run("restore", plain.address().port());
    plain.check("GET session:b", "old");
}

#[test]
fn a_restore_reports_deleted_keys_and_can_write_them_as_new() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    let file = sites.nodes.data(WEST).join("backup.rdb");
    let port = sites.nodes.address(EAST).port();
    let check = |action: &str, code: i32, counts: [u64; 3]| {
        let output = Launch::new().args(&format!("{action} --json --at 127.0.0.1:{port} {}", file.display())).run();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        let report: serde_json::Value = serde_json::from_str(&output.stdout).unwrap();
        assert_eq!(["keys", "kept", "deleted"].map(|name| report[name].as_u64().unwrap()), counts, "{action}");
    };
    east.call("DEL session:marker");
    east.check("MSET session:a old session:b old", "OK");
    check("backup", 0, [2, 0, 0]);
    east.check("DEL session:a session:b", "2");
    check("restore", 1, [0, 0, 2]);
    east.check("SET session:a new", "OK");
    check("restore --force", 0, [0, 1, 1]);
    east.check("MGET session:a session:b", r#"["new", nil]"#);
    check("restore --as-new --force", 0, [2, 0, 0]);
    wait_for(&mut west, "MGET session:a session:b", r#"["old", "old"]"#);
}

#[test]
fn an_emptied_site_warms_up_hottest_first_within_the_rate() {
    let mut sites = TwoSites::start(&[]);
    let [mut east, _] = sites.clients();
    for_each(&mut east, 0..3000, &format!("SET session:# {}", "x".repeat(3000)));
    sites.nodes.kill(WEST);
    east.check("CONFIG SET site-sync-rate 30kb", "OK");
    for_each(&mut east, 0..100, "STRLEN session:1234");
    let mut west = sites.run(WEST);
    wait_for(&mut west, "EXISTS session:1234", "1");
    east.check("SET session:live 1", "OK");
    wait_for(&mut west, "EXISTS session:live", "1");
    wait_for(&mut east, "INFO sites", "state=syncing");
    assert!(west.int("DBSIZE") < 600 && figure(&mut east, "sync_percent") < 20);
    east.check("CONFIG SET site-sync-rate 0", "OK");
    wait_for(&mut west, "DBSIZE", "3002");
}
