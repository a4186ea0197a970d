//! Large keys move in pieces, while clients write to them.

use crate::cluster::load::StopOnDrop;
use crate::cluster::moves::wait_until_even;
use crate::cluster::under_load;
use larder_tests::cluster::{Cluster, WAIT_MAX};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

/// Elements of each collection. Its payload exceeds the `proto-max-bulk-len` of the test.
const ELEMENTS: i64 = 30_000;

#[test]
fn keys_beyond_the_bulk_limit_move_with_their_writes_expiry_and_tags() {
    let _permit = under_load();
    let cluster = Cluster::start(2, &[("--cluster-replicas", "0"), ("--proto-max-bulk-len", "1mb")]);
    let tag = (0..).map(|number| format!("{{t{number}}}")).find(|tag| cluster.primary_of(tag) == 1).expect("a tag");
    let [zset, jobs, done] = ["zset", "jobs", "done"].map(|name| format!("{tag}{name}"));
    let mut source = cluster.client(1);
    for first in (0..ELEMENTS).step_by(1000) {
        let each = |prefix: &str| (first..first + 1000).map(|n| format!(" {prefix}{n:064}")).collect::<String>();
        source.check(&format!("ZADD {zset}{}", each("1 m")), "1000");
        assert_eq!(source.int(&format!("RPUSH {jobs}{}", each("j"))), first + 1000);
    }
    source.check(&format!("PEXPIREAT {zset} 4000000000000"), "1");
    source.check(&format!("CACHE.TAG {zset} large"), "1");
    let stop = AtomicBool::new(false);
    let rounds = thread::scope(|scope| {
        let _ending = StopOnDrop(&stop);
        let mut router = cluster.cluster_client().with_timeout(WAIT_MAX);
        let (stop, zset, jobs, done) = (&stop, zset.as_str(), jobs.as_str(), done.as_str());
        let writer = scope.spawn(move || {
            let mut rounds = 0_i64;
            while rounds == 0 || !stop.load(Relaxed) {
                rounds += 1;
                router.call(WAIT_MAX, &["ZINCRBY", zset, "1", "rounds"]);
                router.call(WAIT_MAX, &["LMOVE", jobs, done, "LEFT", "RIGHT"]);
                router.call(WAIT_MAX, &["LMOVE", done, jobs, "LEFT", "RIGHT"]);
                // On a busy machine, an unoptimized node replays writes more slowly than one client sends them.
                thread::sleep(Duration::from_micros(rounds.unsigned_abs()));
            }
            rounds
        });
        let reply = cluster.client(0).text(&format!("CLUSTER CHANGE leave {}", cluster.id(1)));
        assert!(!reply.starts_with("ERR"), "{reply}");
        wait_until_even(&cluster, 1);
        stop.store(true, Relaxed);
        writer.join().expect("the writer does not fail")
    });
    let mut target = cluster.client(0);
    assert_eq!(target.int(&format!("ZCARD {zset}")), ELEMENTS + 1);
    assert_eq!(target.text(&format!("ZSCORE {zset} rounds")).trim_matches('"'), rounds.to_string());
    assert_eq!(target.int(&format!("PEXPIRETIME {zset}")), 4_000_000_000_000);
    assert_eq!(target.int(&format!("LLEN {jobs}")), ELEMENTS);
    assert_eq!(target.text(&format!("LINDEX {jobs} 0")), format!("j{:064}", rounds % ELEMENTS));
    assert_eq!(target.int(&format!("EXISTS {done}")), 0);
    target.call("CACHE.INVALIDATE large");
    assert_eq!(target.int(&format!("EXISTS {zset}")), 0);
}
