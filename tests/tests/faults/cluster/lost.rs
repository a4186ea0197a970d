//! A primary that returns after a failover reports all of its unreplicated writes.

use crate::cluster::side_by_side;
use larder_client::slot;
use larder_tests::cluster::{Cluster, WAIT_MAX};
use larder_tests::{TestClient, wait_long};
use std::collections::BTreeSet;
use std::fs;

const WRITES: usize = 50;

#[test]
fn a_paused_primary_reports_the_writes_that_its_successor_lacks() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare(3, &[("--cluster-replicas", "1")]);
    cluster.set(2, "--cluster-witness", "yes");
    cluster.run_until_settled();
    let old = cluster.primary_of("key");
    let new = cluster.replicas_of(old)[0];
    let mut client = cluster.client(old);
    client.check("CLIENT DURABILITY quorum", "OK");
    client.check("SET key before", "OK");
    client.check("CLIENT DURABILITY async", "OK");

    // With the replica paused and disconnected, new writes cannot even reach its socket buffer.
    cluster.pause(new);
    client.call("CLIENT KILL TYPE replica");
    wait(&mut || field(&mut client, "connected_slaves").as_deref() == Some("0"), "the replica is cut off");
    let mut slots = BTreeSet::new();
    for number in 0..WRITES {
        let key = format!("key:{number}");
        slots.insert(slot::of(key.as_bytes()));
        // The witness may first have to learn the new leader. A refused write is not in the stream.
        wait(
            &mut || match client.text(&format!("SET {key} {number}")).as_str() {
                "OK" => true,
                refusal => {
                    assert!(refusal.starts_with("CLUSTERDOWN"), "{refusal}");
                    false
                }
            },
            "the primary takes writes",
        );
    }
    cluster.pause(old);
    cluster.resume(new);
    let mut promoted = cluster.client(new);
    wait(
        &mut || {
            // A replica that was seen offline is out of sync, and is not promoted automatically.
            promoted.call("CLUSTER FAILOVER FORCE");
            promoted.text("ROLE").starts_with("[\"master\"")
        },
        "the replica is promoted",
    );
    cluster.resume(old);
    cluster.wait_until_healthy();
    assert_eq!((cluster.primary_of("key"), cluster.replicas_of(new)), (new, vec![old]));

    let mut client = cluster.client(old);
    let mut lost_writes = |name: &str| field(&mut client, &format!("larder_lost_writes_{name}"));
    assert_eq!(lost_writes("total"), Some(WRITES.to_string()));
    assert_eq!(lost_writes("last_count"), Some(WRITES.to_string()));
    assert_eq!(lost_writes("last_is_all").as_deref(), Some("1"));
    assert_eq!(lost_writes("last_slots"), Some(runs(&slots.iter().map(|slot| slot.number()).collect::<Vec<_>>())));
    let offset = |text: Option<String>| text.and_then(|text| text.parse::<u64>().ok()).expect("an offset");
    let divergence = offset(field(&mut promoted, "second_repl_offset")) - 1;
    assert_eq!(offset(lost_writes("last_from")), divergence);
    let file = lost_writes("last_file").expect("INFO names the file");
    let lost = fs::read_to_string(&file).expect("the file is there");
    assert!(offset(lost_writes("last_to")) >= divergence + lost.len() as u64);
    let expected: String = (0..WRITES)
        .map(|number| {
            let (key, value) = (format!("key:{number}"), number.to_string());
            format!("*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n${}\r\n{value}\r\n", key.len(), value.len())
        })
        .collect();
    assert_eq!(lost, expected);
    cluster.wait_for_log(old, &file);
    promoted.check("GET key", "before");
    promoted.check("EXISTS key:0", "0");
}

fn field(client: &mut TestClient, name: &str) -> Option<String> {
    let info = client.call("INFO replication");
    let info = String::from_utf8_lossy(info.as_bytes().expect("INFO returns a string")).into_owned();
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':').map(str::to_owned))
}

#[track_caller]
fn wait(condition: &mut dyn FnMut() -> bool, what: &str) {
    wait_long(WAIT_MAX, what, || (condition(), String::new()));
}

/// Groups ascending numbers into consecutive runs.
fn runs(numbers: &[u16]) -> String {
    let runs = numbers.chunk_by(|one, next| one + 1 == *next);
    let shown = runs.map(|run| match run {
        [one] => one.to_string(),
        _ => format!("{}-{}", run[0], run[run.len() - 1]),
    });
    shown.collect::<Vec<_>>().join(" ")
}
