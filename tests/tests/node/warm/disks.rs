//! A node with `warm` serves whatever its disk does, and its marks stay right.

use super::crashes::{SAVES, change_data, check_data, restart, with_changes, write_data};
use super::{fill, kill, preloaded, start, stop};
use larder_tests::Launch;
use larder_tests::small_disk::{SmallDisk, with_small_disks};

#[test]
#[cfg_attr(missing = "namespaces", ignore = "needs the right to create namespaces")]
fn a_full_disk_stops_no_write_and_loses_no_mark() {
    with_small_disks(|| {
        let home = Launch::new();
        let folder = home.folder().join("data");
        // The marks of a stop do not fit even before it is filled.
        let disk = SmallDisk::mount(&folder, 1024);
        let mut node = with_changes(&folder);
        disk.fill();
        fill(&mut node, 100, "value");
        node.check_matches("CACHE.WARM NOW", "ERR the list was not written*");
        kill(node);
        let mut node = restart(&folder);
        check_data(&mut node, true);
        node.send("SHUTDOWN NOSAVE");
        assert!(node.wait_for_exit().success());
        check_data(&mut restart(&folder), true);
    });
}

#[test]
#[cfg_attr(missing = "namespaces", ignore = "needs the right to create namespaces")]
fn a_read_only_disk_stops_no_write_and_loses_no_mark() {
    with_small_disks(|| {
        let home = Launch::new();
        let folder = home.folder().join("data");
        let disk = SmallDisk::mount(&folder, 16 * 1024);
        let mut node = start(&folder, &SAVES);
        write_data(&mut node);
        stop(node);
        disk.make_read_only();
        let mut node = restart(&folder);
        node.check("DBSIZE", "7");
        change_data(&mut node);
        kill(node);
        check_data(&mut restart(&folder), true);
    });
}

#[test]
#[cfg_attr(
    any(missing = "namespaces", missing = "loop-devices", missing = "mkfs.ext4", missing = "fsfreeze"),
    ignore = "needs root, loop devices, mkfs.ext4 and fsfreeze"
)]
fn a_frozen_disk_delays_no_client() {
    with_small_disks(|| {
        let home = Launch::new();
        let folder = home.folder().join("data");
        let disk = SmallDisk::mount_ext4(&folder, 32 * 1024);
        let mut node = start(&folder, &[("--workers", "1")]);
        preloaded(&mut node);
        fill(&mut node, 100, "old");
        let mut waiting = node.connect();
        waiting.check_matches("CACHE.WARM NOW", "*\"list-keys\", 100,*");
        disk.while_frozen(|| {
            waiting.send("CACHE.WARM NOW");
            fill(&mut node, 1000, "new");
            node.check("GET key:7", "new:7");
            node.check("FLUSHALL", "OK");
            node.check("DBSIZE", "0");
        });
        waiting.expect_matches("*");
    });
}
