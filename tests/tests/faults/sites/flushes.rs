//! Flushes that stay in their site, and backups that undo mistakes.

use super::*;

const KEYS: usize = 200;

#[test]
fn a_flush_before_the_first_link_does_not_cross() {
    let mut sites = TwoSites::prepare(&[("--save", "3600 1")]);
    sites.proxies.iter().for_each(FaultProxy::refuse);
    let mut east = sites.run(EAST);
    east.check("MSET session:a ann product:a v", "OK");
    sites.run(WEST).check_all(&["SET session:trial v", "FLUSHALL"], "OK");
    sites.nodes.stop(WEST);
    let mut west = sites.run(WEST);
    sites.heal();
    wait_for(&mut west, "MGET session:a session:trial", r#"["ann", nil]"#);
    east.check("MGET session:a product:a session:trial", r#"["ann", "v", nil]"#);
}

#[test]
fn a_setting_keeps_flushes_in_their_site() {
    let mut sites = TwoSites::start(&[("--save", "3600 1")]);
    let [mut east, mut west] = sites.clients();
    east.check("MSET session:a ann product:a v", "OK");
    sites.settle();
    sites.partition();
    west.check_all(&["CONFIG SET site-flushes-cross no", "FLUSHDB", "FLUSHALL"], "OK");
    west.check("EXISTS session:a", "0");
    sites.heal();
    // The sync after a restart must not mistake the missing keys for deleted ones.
    sites.nodes.stop(WEST);
    wait_for(&mut sites.run(WEST), "GET session:a", "ann");
    sites.settle();
    east.check("MGET session:a product:a", r#"["ann", "v"]"#);
}

fn sites_with_a_backup() -> TwoSites {
    let sites = TwoSites::start(&[]);
    for_each(&mut sites.nodes.client(WEST), 0..KEYS, "SET session:# ann");
    sites.settle();
    sites.with_backup_file("backup");
    sites
}

#[track_caller]
fn restore_all(sites: &TwoSites, flags: &str) {
    sites.with_backup_file(&format!("restore {flags}"));
    sites.settle();
    sites.clients().iter_mut().for_each(|client| wait_for_each(client, KEYS, "GET session:#", "ann"));
}

#[test]
fn a_restore_undoes_a_flush_in_all_sites() {
    let sites = sites_with_a_backup();
    for site in [EAST, WEST] {
        sites.nodes.client(site).check("FLUSHALL", "OK");
        wait_for_each(&mut sites.nodes.client(1 - site), KEYS, "GET session:#", "nil");
        restore_all(&sites, "--force");
    }
}

#[test]
fn a_restore_fills_sites_that_all_lost_their_files() {
    let mut sites = sites_with_a_backup();
    for site in [EAST, WEST] {
        sites.nodes.kill(site);
        sites.nodes.empty(site);
    }
    restore_all(&sites.started(), "--force");
}

fn restore_after_deletions(wait_before_the_restore: fn(&TwoSites)) {
    const DELETED: usize = 150;
    let sites = sites_with_a_backup();
    let [mut east, mut west] = sites.clients();
    for_each(&mut west, 0..DELETED, "DEL session:#");
    wait_before_the_restore(&sites);
    let report = sites.with_backup_file("restore --force --json").replace(' ', "");
    assert!(report.contains(&format!(r#""deleted":{DELETED}"#)), "{report}");
    sites.settle();
    for client in [&mut east, &mut west] {
        check_each(client, DELETED, "GET session:#", "nil");
        assert_eq!(for_each(client, DELETED..KEYS, "GET session:#"), ["ann"; KEYS - DELETED]);
    }
    restore_all(&sites, "--force --as-new");
}

#[test]
fn a_restore_reports_deleted_keys_and_writes_them_on_request() {
    restore_after_deletions(TwoSites::settle);
}

#[test]
#[ignore = "waits for tombstones to go; tests/long runs it"]
fn a_restore_skips_deleted_keys_after_their_tombstones_have_gone() {
    restore_after_deletions(TwoSites::wait_until_tombstones_are_gone);
}
