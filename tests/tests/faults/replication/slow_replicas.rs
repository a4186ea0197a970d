//! A primary slows its writers for a replica that cannot keep up, and not for one that has stopped.

use larder_tests::chain::{Resyncs, ServerKind, follow, settle};
use larder_tests::digest::check_same_data;
use larder_tests::http::{get, start_with_admin_port};
use larder_tests::load::requests;
use larder_tests::small_disk::{SmallDisk, with_small_disks};
use larder_tests::{Launch, Node, wait_until};
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;
use std::{io, thread};

const VALUE_BYTES: usize = 64 << 10;

/// The slow link passes a value in this time, which is 16 MiB a second.
const VALUE_TIME: Duration = Duration::from_millis(4);

/// The stream that the primary keeps for a replica, in values.
const LIMIT_VALUES: usize = 1024;

const PIPELINE_VALUES: usize = 16;

/// 128 MiB, which is twice what a snapshot may keep of old values.
const RESYNC_VALUES: usize = 2048;

/// Listens for one replica, and passes it one value of the primary's bytes in each `value_time`.
fn slow_link(primary: SocketAddr, value_time: Duration) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it has an address");
    thread::spawn(move || -> io::Result<()> {
        let (mut replica, _) = listener.accept()?;
        let mut primary = TcpStream::connect(primary)?;
        let (mut from, mut to) = (replica.try_clone()?, primary.try_clone()?);
        thread::spawn(move || io::copy(&mut from, &mut to));
        let mut piece = vec![0; VALUE_BYTES];
        while let Ok(len @ 1..) = primary.read(&mut piece) {
            replica.write_all(&piece[..len])?;
            thread::sleep(value_time);
        }
        replica.shutdown(Shutdown::Both)
    });
    address
}

fn slow_pair(delay_max: &str) -> (Node, Node) {
    with_slow_replica(ServerKind::Larder.start(&[("--repl-write-delay-max", delay_max)]))
}

fn with_slow_replica(mut primary: Node) -> (Node, Node) {
    let limit = format!("replica {} 0 0", LIMIT_VALUES * VALUE_BYTES);
    primary.call_words(&["CONFIG", "SET", "client-output-buffer-limit", &limit]);
    let mut replica = ServerKind::Larder.start(&[]);
    follow(&mut replica, slow_link(primary.address(), VALUE_TIME));
    settle(&mut [&mut primary, &mut replica]);
    (primary, replica)
}

/// Writes in short pipelines. On a busy machine, single requests would be slower than the link.
fn write_values(primary: &mut Node, count: usize) {
    let numbers = Vec::from_iter(0..count);
    let set = |number: usize| vec![b"SET".to_vec(), (number % 100).to_string().into(), vec![number as u8; VALUE_BYTES]];
    for batch in numbers.chunks(PIPELINE_VALUES) {
        primary.send_raw(requests(batch.len(), |at| set(batch[at])));
        for _ in batch {
            primary.expect("OK");
        }
    }
}

/// Writes until a field of `INFO` has a value that satisfies the condition.
fn write_until(primary: &mut Node, field: &str, condition: fn(i64) -> bool) {
    wait_until(field, || {
        write_values(primary, LIMIT_VALUES / 4);
        condition(primary.info_number(field))
    });
}

#[test]
fn a_slow_replica_stays_connected_and_gets_everything() {
    let (mut primary, mut replica) = slow_pair("10s");
    write_until(&mut primary, "larder_replica_write_delays", |delays| delays > 0);
    write_values(&mut primary, LIMIT_VALUES);
    assert!(primary.info_number("mem_total_replication_buffers") < (LIMIT_VALUES * VALUE_BYTES) as i64);
    settle(&mut [&mut primary, &mut replica]);
    assert_eq!(check_same_data(&[&primary, &replica]), 100);
    assert_eq!(Resyncs::of(&mut primary).full, 1);
    assert!(primary.log().contains("writes wait for a slow replica (repl-write-delay-max)"));
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn writes_wait_while_the_end_of_a_snapshot_is_in_the_socket() {
    let mut primary = ServerKind::Larder.start(&[("--repl-write-delay-max", "10s"), ("--rdbcompression", "no")]);
    primary.call_words(&["CONFIG", "SET", "client-output-buffer-limit", "replica 8mb 0 0"]);
    write_values(&mut primary, 100);
    let mut replica = ServerKind::Larder.start(&[]);
    follow(&mut replica, slow_link(primary.address(), 40 * VALUE_TIME));
    wait_until("the replica has loaded the snapshot", || {
        // Ten times as fast as the link.
        for _ in 0..10 {
            write_values(&mut primary, 1);
            thread::sleep(4 * VALUE_TIME);
        }
        assert_eq!(primary.info_number("client_output_buffer_limit_disconnections"), 0);
        replica.info("master_link_status").is_some_and(|status| status == "up")
    });
    assert!(primary.info_number("larder_replica_write_delays") > 0);
}

#[test]
fn the_dashboard_names_a_slow_replica_as_trouble() {
    let (primary, admin) = start_with_admin_port(&[("--repl-write-delay-max", "10s")]);
    let (mut primary, _replica) = with_slow_replica(primary);
    let is_named = || get(admin, "/data/details").body.contains("writes wait for a slow replica");
    assert!(!is_named());
    wait_until("the dashboard names the trouble", || {
        write_values(&mut primary, LIMIT_VALUES / 4);
        is_named()
    });
    assert!(primary.info_number("larder_replica_write_delays") > 0);
}

#[test]
fn a_pipeline_of_long_values_waits_once() {
    let (mut primary, _replica) = slow_pair("10s");
    write_until(&mut primary, "larder_replica_write_delays", |delays| delays > 0);
    let before = primary.info_number("larder_replica_write_delays");
    let value = "v".repeat(VALUE_BYTES / 3);
    primary.send_raw(requests(100, |_| vec!["SET", "key", value.as_str()]));
    for _ in 0..100 {
        primary.expect("OK");
    }
    // A read that ends exactly with a request looks like the end of the pipeline.
    assert!(primary.info_number("larder_replica_write_delays") - before <= 2);
}

#[test]
fn without_a_delay_a_slow_replica_is_disconnected() {
    let (mut primary, _replica) = slow_pair("0");
    write_until(&mut primary, "client_output_buffer_limit_disconnections", |count| count == 1);
    assert_eq!(primary.info_number("larder_replica_write_delays"), 0);
}

#[test]
fn a_stopped_replica_delays_nobody() {
    let mut primary = ServerKind::Larder.start(&[]);
    let mut replica = ServerKind::Larder.start(&[]);
    follow(&mut replica, primary.address());
    settle(&mut [&mut primary, &mut replica]);
    replica.signal("STOP");
    write_until(&mut primary, "connected_slaves", |replicas| replicas == 0);
    assert_eq!(primary.info_number("larder_replica_write_delays"), 0);
}

#[test]
fn a_stopping_primary_delivers_everything_to_a_slow_replica() {
    let (mut primary, mut replica) = slow_pair("10s");
    primary.check("CONFIG SET shutdown-timeout 600", "OK");
    write_until(&mut primary, "larder_replica_write_delays", |delays| delays > 0);
    primary.check("SET last 1", "OK");
    primary.terminate();
    assert!(primary.wait_for_exit().success());
    replica.check("GET last", r#""1""#);
}

#[test]
fn a_stopping_primary_gives_up_on_a_stopped_replica() {
    let mut primary = ServerKind::Larder.start(&[("--shutdown-timeout", "1")]);
    let mut replica = ServerKind::Larder.start(&[]);
    follow(&mut replica, primary.address());
    settle(&mut [&mut primary, &mut replica]);
    replica.signal("STOP");
    write_values(&mut primary, LIMIT_VALUES / 4);
    primary.terminate();
    assert!(primary.wait_for_exit().success());
    assert!(primary.log().contains("a replica may lack the last writes"));
}

/// A primary with more data than a snapshot may keep of old values, and a replica that has begun to copy it over a link.
fn resyncing_pair(flags: &[(&str, &str)], value_time: Duration) -> (Node, Node) {
    let mut primary = ServerKind::Larder.start(&[flags, &[("--rdbcompression", "no")]].concat());
    for key in 0..RESYNC_VALUES {
        primary.check(&format!("SETRANGE {key} {} v", VALUE_BYTES - 1), &VALUE_BYTES.to_string());
    }
    let mut replica = ServerKind::Larder.start(&[]);
    follow(&mut replica, slow_link(primary.address(), value_time));
    wait_until("the snapshot is under way", || primary.text("INFO replication").contains("state=send_bulk"));
    (primary, replica)
}

#[test]
fn a_resync_over_a_slow_link_survives_a_change_of_every_key() {
    let (mut primary, mut replica) = resyncing_pair(&[], VALUE_TIME);
    for key in 0..RESYNC_VALUES {
        primary.check(&format!("SET {key} new"), "OK");
    }
    settle(&mut [&mut primary, &mut replica]);
    assert_eq!(primary.info_number("sync_full"), 1);
    assert_eq!(check_same_data(&[&primary, &replica]), RESYNC_VALUES);
}

#[test]
fn a_stopping_primary_saves_without_waiting_for_a_resync() {
    check_stop_during_resync(Launch::new().folder());
}

#[test]
#[cfg_attr(missing = "namespaces", ignore = "needs namespaces")]
fn a_resync_leaves_the_disk_to_the_save_of_a_stopping_primary() {
    with_small_disks(|| {
        let place = Launch::new();
        let folder = place.folder().join("disk");
        let _disk = SmallDisk::mount(&folder, RESYNC_VALUES * VALUE_BYTES / 1024 * 3 / 2);
        check_stop_during_resync(&folder);
    });
}

fn check_stop_during_resync(folder: &Path) {
    let folder = ("--dir", folder.to_str().expect("temporary folders have plain names"));
    let flags = [folder, ("--save", "3600 1"), ("--shutdown-timeout", "1")];
    // This link would need half an hour.
    let (mut primary, _replica) = resyncing_pair(&flags, Duration::from_secs(1));
    primary.terminate();
    assert!(primary.wait_for_exit().success());
    let mut restarted = Node::start_with(&[folder]);
    restarted.check("DBSIZE", &RESYNC_VALUES.to_string());
}
