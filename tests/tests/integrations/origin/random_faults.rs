//! A cluster in front of PostgreSQL, with a writer, readers and random faults. After each fault, no key may differ from the
//! database.
//!
//! `LARDER_TEST_REPLAY` repeats the choices of a run. Each fault occurs once, and more of them for `LARDER_TEST_SECONDS`.

use crate::origin::changes::{LISTEN, ROWS, announcing_shop};
use crate::origin::sql::{NAME, origins, rule};
use crate::origin::{WAIT_MAX, fail_over_to};
use larder_testing::{Random, seed, setting};
use larder_tests::cluster::{AttemptResult, Cluster, ClusterClient};
use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::database::{Database, PgBouncer, PoolMode};
use larder_tests::{poll, render, wait_long};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant};

const NODES: usize = 4;
/// The pause of the writer and the readers between two requests, which leaves the cores to the nodes.
const PACE: Duration = Duration::from_millis(2);

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillPrimary,
    Failover,
    MoveSlots,
    Restart,
    CutListener,
}

const FAULTS: [Fault; 5] = [Fault::KillPrimary, Fault::Failover, Fault::MoveSlots, Fault::Restart, Fault::CutListener];

/// Sets its flag when it is dropped, so that a panic ends the other threads, too.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// Changes the table and its model, in which an id has a name or no row. Most writes are to one row, since later
/// writes to a key would hide a lost invalidation.
fn write(shop: &Database, names: &mut [Option<String>], random: &mut Random) {
    let name = format!("v{}", random.next());
    let first = random.below(ROWS);
    let (count, is_deletion) = match random.below(400) {
        0 => {
            shop.execute("TRUNCATE products");
            return names.fill(None);
        }
        1..10 => (ROWS / 4, false),
        10..50 => (1, true),
        _ => (1, false),
    };
    let last = (first + count).min(ROWS) - 1;
    names[first..=last].fill((!is_deletion).then(|| name.clone()));
    shop.execute(&if is_deletion {
        format!("DELETE FROM products WHERE id = {first}")
    } else {
        format!(
            "INSERT INTO products SELECT id, '{name}' FROM generate_series({first}, {last}) id \
             ON CONFLICT (id) DO UPDATE SET name = excluded.name"
        )
    });
}

fn inject(fault: Fault, cluster: &mut Cluster, shop: &Database, random: &mut Random) {
    cluster.wait_until_healthy();
    let primary = cluster.primary_of(&format!("p:{}", random.below(ROWS)));
    let node = random.below(NODES);
    match fault {
        Fault::KillPrimary => {
            cluster.kill(primary);
            cluster.run(primary);
        }
        Fault::Failover => {
            let replica = poll(|| (0..NODES).find_map(|next| cluster.replicas_of((primary + next) % NODES).pop()));
            fail_over_to(cluster, replica.expect("a shard has a replica"));
        }
        Fault::MoveSlots => {
            // The number of attempts must not change the later choices.
            let mut choices = Random::new(random.next());
            for _ in 0..5 {
                cluster.wait_until("a slot move is accepted", |cluster| {
                    let [key, other] = [(); 2].map(|()| format!("p:{}", choices.below(ROWS)));
                    let slot = larder_client::slot::of(key.as_bytes());
                    let target = cluster.primary_of(&other);
                    let command = format!("CLUSTER SETSLOT {slot} NODE {}", cluster.id(target));
                    cluster.primary_of(&key) != target && cluster.client(target).text(&command) == "OK"
                });
            }
        }
        Fault::Restart => {
            cluster.stop(node);
            cluster.run(node);
        }
        Fault::CutListener => {
            let cut = format!(
                "SELECT pg_terminate_backend(pid) FROM (SELECT pid FROM pg_stat_activity \
                 WHERE query ~ '^(LISTEN|NOTIFY)' ORDER BY pid LIMIT 1 OFFSET {node}) listeners"
            );
            cluster.wait_until("a listener is cut off", |_| !shop.connect().rows(&cut).is_empty());
        }
    }
    cluster.wait_until_healthy();
}

/// Waits until each key has its row's value. A lost invalidation would last for the TTL of an hour.
fn check_keys(client: &mut ClusterClient, names: &[Option<String>], context: &str) {
    for (id, name) in names.iter().enumerate() {
        wait_long(WAIT_MAX, &format!("p:{id} is {name:?} {context}"), || {
            match client.attempt(&["GET", &format!("p:{id}")]) {
                AttemptResult::Answered(reply) => {
                    let text = render(&reply);
                    (text == name.as_deref().unwrap_or("nil"), text)
                }
                AttemptResult::Refused(why) | AttemptResult::Unknown(why) => (false, why),
            }
        });
    }
}

/// `fields` are those of the origin.
fn run(shop: &Database, fields: &str) {
    let _permit = TestPermit::acquire(TestLoad::UnderLoad);
    let seed = seed();
    let mut random = Random::new(seed);
    let file = origins(shop, &format!("{LISTEN}\ntimeout = '10m'\n{fields}"), &[rule("p", NAME, "")]);
    let mut cluster = Cluster::start(NODES, &[("--cluster-replicas", "1"), ("--origins", &file)]);
    let mut names = vec![Some("old".to_owned()); ROWS];
    let mut client = cluster.cluster_client();
    check_keys(&mut client, &names, "at the start");
    let until = Instant::now() + Duration::from_secs(setting("LARDER_TEST_SECONDS").unwrap_or(0));
    let mut faults = FAULTS.to_vec();
    while !faults.is_empty() {
        let fault = faults.swap_remove(random.below(faults.len()));
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            let (is_over, names) = (&is_over, &mut names);
            let _stop = StopOnDrop(is_over);
            let mut choices = Random::new(random.next());
            scope.spawn(move || {
                loop {
                    write(shop, names, &mut choices);
                    if is_over.load(Relaxed) {
                        break;
                    }
                    thread::sleep(PACE);
                }
            });
            for _ in 0..2 {
                let mut reader = cluster.cluster_client();
                let mut choices = Random::new(random.next());
                scope.spawn(move || {
                    while !is_over.load(Relaxed) {
                        reader.attempt(&["GET", &format!("p:{}", choices.below(ROWS))]);
                        thread::sleep(PACE);
                    }
                });
            }
            inject(fault, &mut cluster, shop, &mut random);
        });
        check_keys(&mut client, &names, &format!("after {fault:?}, with the seed {seed}"));
        if faults.is_empty() && Instant::now() < until {
            faults = FAULTS.to_vec();
        }
    }
}

#[test]
#[cfg_attr(any(missing = "postgres", missing = "initdb"), ignore = "needs postgres and initdb")]
fn no_key_differs_from_the_database() {
    run(&announcing_shop("refresh"), "");
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn no_key_differs_from_the_database_behind_a_pooler() {
    let shop = announcing_shop("invalidate");
    let pooler = PgBouncer::start(&shop, PoolMode::Transaction);
    run(&shop, &format!("url = '{}'\nlisten-url = '{}'", pooler.url(), shop.url()));
}
