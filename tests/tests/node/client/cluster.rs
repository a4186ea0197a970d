//! Cluster discovery, slot migration and failover.

use crate::client::{alone, options_for};
use larder_client::commands::ChannelCommands;
use larder_client::{Client, Error, Event, KeyEvent, Options, Reads, cmd};
use larder_tests::cluster::{Cluster, WAIT_MAX};
use larder_tests::runtime;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

async fn connect(cluster: &Cluster, set: impl FnOnce(Options) -> Options) -> Client {
    let address = cluster.address(0);
    Client::connect_with(set(options_for(address))).await.expect("the node answers")
}

#[test]
fn one_address_is_enough_and_requests_are_split_by_slot() {
    let _alone = alone();
    let cluster = Cluster::start(3, &[]);
    runtime::run(async {
        let client = connect(&cluster, |options| options).await;
        let keys: Vec<String> = (0..500).map(|number| format!("key:{number}")).collect();
        let mut sets = client.pipeline();
        for key in &keys {
            sets = sets.then(cmd("SET").key(key).arg(format!("value of {key}")));
        }
        assert_eq!(sets.run::<Vec<bool>>().await, Ok(vec![true; keys.len()]));
        for key in &keys {
            assert_eq!(client.run(cmd("GET").key(key)).await, Ok(format!("value of {key}")));
        }
        let mut seen = BTreeSet::new();
        let mut walk = client.keys().matching("key:*");
        while let Some(key) = walk.next().await.unwrap() {
            seen.insert(String::from_utf8(key.to_vec()).unwrap());
        }
        assert_eq!(seen, keys.iter().cloned().collect());
        let apart = client.transaction().then(cmd("GET").key("key:1")).then(cmd("GET").key("key:2"));
        assert!(matches!(apart.run::<(String, String)>().await, Err(Error::Unsendable(_))));
        let together = client.transaction().then(cmd("INCR").key("{a}1")).then(cmd("INCR").key("{a}2"));
        assert_eq!(together.run().await, Ok((1, 1)));
        assert_eq!(client.dedicated().run(cmd("GET").key("{a}1")).await, Ok(1));
        for key in &keys[..30] {
            let mut dedicated = client.dedicated();
            let first_use = dedicated.transaction().then(cmd("GET").key(key));
            assert_eq!(first_use.run().await, Ok((format!("value of {key}"),)));
        }
    });
    // The nodes redirect instead of forwarding, so the client did the routing.
    let served = (0..3).map(|node| cluster.client(node).text("DBSIZE").parse::<usize>().unwrap());
    assert!(served.clone().all(|keys| keys > 100), "{:?}", served.collect::<Vec<_>>());
}

/// Increments many counters while `meanwhile` disturbs the cluster. No increment may be lost or applied twice. Returns
/// how many are still in doubt at the end.
fn count_while(cluster: &mut Cluster, meanwhile: impl FnOnce(&mut Cluster)) -> usize {
    const TASKS: usize = 50;
    let stop = Arc::new(AtomicBool::new(false));
    let address = cluster.address(0);
    let counted = Arc::new(AtomicUsize::new(0));
    let counting = std::thread::spawn({
        let (stop, counted) = (Arc::clone(&stop), Arc::clone(&counted));
        move || {
            runtime::run_on_threads(async move {
                let options = options_for(address).timeout(WAIT_MAX);
                let client = Client::connect_with(options).await.unwrap();
                let tasks: Vec<_> = (0..TASKS)
                    .map(|task| tokio::spawn(count(client.clone(), task, Arc::clone(&stop), Arc::clone(&counted))))
                    .collect();
                let mut doubtful = 0;
                for task in tasks {
                    doubtful += task.await.unwrap();
                }
                doubtful
            })
        }
    });
    cluster.wait_until("counting has begun", |_| counted.load(Relaxed) > 10 * TASKS);
    meanwhile(cluster);
    let so_far = counted.load(Relaxed);
    cluster.wait_until("counting continues", |_| counted.load(Relaxed) > so_far + 10 * TASKS);
    stop.store(true, Relaxed);
    counting.join().unwrap()
}

/// Returns how many increments got no reply.
async fn count(client: Client, task: usize, stop: Arc<AtomicBool>, counted: Arc<AtomicUsize>) -> usize {
    let key = format!("count:{task}");
    let (mut least, mut doubtful) = (0, 0);
    while !stop.load(Relaxed) {
        match client.run::<usize>(cmd("INCR").key(&key)).await {
            Ok(count) => {
                assert!(
                    (least + 1..=least + 1 + doubtful).contains(&count),
                    "{key}: {count} after {least}, {doubtful} in doubt"
                );
                (least, doubtful) = (count, 0);
                counted.fetch_add(1, Relaxed);
            }
            Err(error) if error.may_have_run() => doubtful += 1,
            Err(error) => panic!("{key}: {error}"),
        }
    }
    doubtful
}

#[test]
fn slot_migration_causes_no_error_and_loses_no_increment() {
    let _alone = alone();
    let mut cluster = Cluster::start(2, &[]);
    let doubtful = count_while(&mut cluster, |cluster| {
        let node = cluster.add();
        cluster.run(node);
        cluster.wait_until_healthy();
    });
    assert_eq!(doubtful, 0);
}

#[test]
fn callers_carry_on_through_a_failover() {
    let _alone = alone();
    let mut cluster = Cluster::start(6, &[("--cluster-replicas", "2"), ("--durability", "quorum")]);
    count_while(&mut cluster, |cluster| {
        let primary = cluster.primary_of("count:1");
        cluster.kill(primary);
        cluster.wait_until("another node is the primary", |cluster| cluster.primary_of("count:1") != primary);
    });
}

#[test]
fn reads_go_to_replicas_when_enabled() {
    let _alone = alone();
    let cluster = Cluster::start(2, &[("--cluster-replicas", "1")]);
    runtime::run(async {
        let client = connect(&cluster, |options| options.reads(Reads::Replica)).await;
        client.run::<()>(cmd("SET").key("a").arg("b")).await.unwrap();
        let replica = cluster.replicas_of(cluster.primary_of("a"))[0];
        let reads = || cluster.client(replica).text("INFO commandstats").matches("cmdstat_get:").count();
        assert_eq!(reads(), 0);
        let mut value = None;
        while value.is_none() {
            value = client.run::<Option<String>>(cmd("GET").key("a")).await.unwrap();
        }
        assert_eq!((value.as_deref(), reads()), (Some("b"), 1));
    });
}

#[test]
fn key_events_and_shard_channels_work_across_nodes() {
    let _alone = alone();
    let cluster = Cluster::start(3, &[("--notify-keyspace-events", "E$")]);
    runtime::run(async {
        let client = connect(&cluster, |options| options).await;
        let mut events = client.key_events(["set"]);
        for _ in 0..3 {
            assert_eq!(events.next().await, KeyEvent::Gap);
        }
        let keys: BTreeSet<String> = (0..50).map(|number| format!("key:{number}")).collect();
        let mut received = BTreeSet::new();
        for key in &keys {
            client.run::<()>(cmd("SET").key(key).arg("x")).await.unwrap();
            let KeyEvent::Happened { key, .. } = events.next().await else { panic!("no connection was lost") };
            received.insert(String::from_utf8(key.to_vec()).unwrap());
        }
        assert_eq!(received, keys);
        for channel in ["news", "sport", "weather"] {
            let mut subscription = client.subscribe_to_shard(channel).await.unwrap();
            assert_eq!(client.spublish(channel, "x").await, Ok(1));
            let message = Event::Message { channel: channel.into(), payload: "x".into(), pattern: None };
            assert_eq!(subscription.next().await, message);
        }
    });
}
