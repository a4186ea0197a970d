//! A cache whose server is down, silent, full, or refuses it.

use super::{HOUR, OneRowDatabase, QUICK, cache, eventually};
use crate::client::{alone, connect, options_for};
use larder_client::{Cache, Client, Loaded, cmd};
use larder_tests::cluster::Cluster;
use larder_tests::{FaultProxy, Node, WAIT_MAX, runtime};
use std::io;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The result of a future that must wait for nothing: no socket, timer or task.
fn at_once<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("the call waits"),
    }
}

async fn get_or(cache: &Cache<u64>, key: &str, value: u64) -> u64 {
    cache.try_get_with(key, async || io::Result::Ok(value)).await.unwrap().unwrap()
}

/// A cache whose updates give up after a second.
async fn behind(proxy: &FaultProxy) -> Cache<u64> {
    let client = Client::connect_with(options_for(proxy.address()).timeout(Duration::from_secs(1)).lazy(true)).await;
    client.unwrap().cache("test:").ttl(HOUR).fallback(1 << 20, HOUR).build().await.unwrap()
}

#[test]
fn an_outage_delays_only_the_first_call_and_its_copies_end_with_it() {
    for fault in [FaultProxy::stall, FaultProxy::refuse] {
        let mut node = Node::start();
        let proxy = FaultProxy::to(node.address());
        node.check("MSET test:row 1 test:removed 1", "OK");
        runtime::run(async {
            let cache = behind(&proxy).await;
            eventually("it is connected", async || cache.get("row").await == Ok(Some(1))).await;
            fault(&proxy);
            assert_eq!(get_or(&cache, "row", 2).await, 2);
            assert_eq!(at_once(get_or(&cache, "row", 3)), 2, "the copy saves a load");
            assert_eq!(at_once(get_or(&cache, "removed", 2)), 2);
            cache.remove("first").await.unwrap_err();
            tokio::time::sleep(Duration::from_secs(1)).await;
            at_once(cache.remove("removed")).unwrap_err();
            assert_eq!(at_once(get_or(&cache, "removed", 3)), 3);

            proxy.heal();
            eventually("the removal is repeated", async || {
                assert_eq!(get_or(&cache, "removed", 3).await, 3);
                node.call("GET test:removed").as_bytes() == Some(b"3")
            })
            .await;
            eventually("nothing else is lost", async || cache.get("row").await == Ok(Some(1))).await;
            fault(&proxy);
            assert_eq!(get_or(&cache, "row", 4).await, 4, "the next outage has its own copies");
        });
    }
}

#[test]
fn a_cache_starts_in_an_outage_keeps_few_copies_and_repeats_an_invalidation() {
    let mut node = Node::start();
    node.check("CACHE.SET test:row 1 TAGS 1 shop", "OK");
    let proxy = FaultProxy::to(node.address());
    proxy.refuse();
    runtime::run(async {
        let cache = behind(&proxy).await;
        for number in 0..5000 {
            get_or(&cache, &number.to_string(), number).await;
        }
        assert_eq!(cache.get(4999).await, Ok(Some(4999)));
        cache.get(0).await.unwrap_err();
        cache.invalidate("shop").await.unwrap_err();
        proxy.heal();
        eventually("the tag is invalidated", async || {
            cache.get("row").await.inspect(|row| assert_eq!(*row, None)).is_ok()
        })
        .await;
    });
}

#[test]
fn a_refused_fill_is_reported_and_frees_the_key() {
    let mut node = Node::start_with(&[("--maxmemory-policy", "noeviction")]);
    runtime::run(async {
        let cache = cache(&node, |cache| cache).await;
        let overtagged = async || io::Result::Ok(Loaded::from(1).tags((0..65).map(|tag| tag.to_string())));
        assert_eq!(cache.get_or_load("row", overtagged).await.unwrap(), Some(1));
        assert_eq!(cache.stats().server_errors, 1);
        node.check("SET ballast 1", "OK");
        node.check("CONFIG SET maxmemory 1", "OK");
        for value in 2..8 {
            assert_eq!(get_or(&cache, "row", value).await, value);
        }
        assert_eq!(cache.stats().server_errors, 7);
        let (first, second) = tokio::join!(get_or(&cache, "herd", 1), get_or(&cache, "herd", 2));
        assert_eq!(first, second, "they share a load");
        assert!(node.text("CACHE.GET test:herd LEASE 3600000").contains("lease"));
        assert!(node.text("CACHE.GET test:herd LEASE 3600000").contains("miss"), "nobody waits for another refusal");
        node.check("CONFIG SET maxmemory 0", "OK");
        get_or(&cache, "row", 8).await;
        assert_eq!(cache.get("row").await, Ok(Some(8)));
    });
}

#[test]
fn a_slow_load_renews_its_lease_or_learns_to_ask_for_a_long_one() {
    let mut node = Node::start();
    runtime::run(async {
        let cache = cache(&node, |cache| cache).await;
        let mut other = node.connect();
        let slow = async || {
            let is_renewed =
                async || node.info("cmdstat_cache.renew").is_some_and(|calls| !calls.starts_with("calls=1,"));
            eventually("it was renewed twice", is_renewed).await;
            node.check("ACL SETUSER default -cache.renew", "OK");
            eventually("a renewal is refused", async || node.info("errorstat_NOPERM").is_some()).await;
            io::Result::Ok(1)
        };
        cache.try_get_with("first", slow).await.unwrap();
        assert_eq!(cache.get("first").await, Ok(Some(1)));
        let slower_than_a_short_lease = async || {
            tokio::time::sleep(Duration::from_millis(2200)).await;
            other.text("CACHE.GET test:second LEASE 1000");
            io::Result::Ok(2)
        };
        cache.try_get_with("second", slower_than_a_short_lease).await.unwrap();
        assert_eq!(cache.get("second").await, Ok(Some(2)));
    });
}

#[test]
fn a_caller_loads_when_it_has_waited_in_vain() {
    let node = Node::start();
    runtime::run(async {
        let cache = cache(&node, |cache| cache.timeout(5 * QUICK)).await;
        let other = connect(&node).await;
        other.run::<()>(cmd("CACHE.GET").key("test:row").arg(("LEASE", 3_600_000))).await.unwrap();
        assert_eq!(get_or(&cache, "row", 1).await, 1);
        let origin = OneRowDatabase::default();
        origin.hold(true);
        let after_it = async {
            eventually("the load has begun", async || origin.queries() == 1).await;
            assert_eq!(get_or(&cache, "hung", 2).await, 2);
            origin.hold(false);
        };
        tokio::join!(cache.try_get_with("hung", || origin.query(QUICK)), after_it).0.unwrap();
    });
}

#[test]
fn a_dead_shard_affects_only_its_own_keys() {
    let _alone = alone();
    let mut cluster = Cluster::start(4, &[]);
    let keys: Vec<String> = (0..40).map(|number| number.to_string()).collect();
    let (lost, kept): (Vec<_>, Vec<_>) = keys.iter().partition(|key| cluster.primary_of(key) == 0);
    assert!(!lost.is_empty() && !kept.is_empty());
    runtime::run_on_threads(async {
        let client = Client::connect_with(options_for(cluster.address(0))).await.unwrap();
        let cache = client.cache("").ttl(HOUR).near(1 << 20).server_timeout(WAIT_MAX).build().await.unwrap();
        let are_near = async |keys: &[&String]| {
            let before = cache.stats().near_hits;
            for key in keys {
                assert_eq!(get_or(&cache, key, 1).await, 1);
            }
            cache.stats().near_hits == before + keys.len() as u64
        };
        eventually("all keys have copies", async || are_near(&kept).await && are_near(&lost).await).await;
        cluster.kill(0);
        // Longer than copies last without a sign of life.
        tokio::time::sleep(Duration::from_millis(1500)).await;
        for key in &lost {
            assert_eq!(get_or(&cache, key, 2).await, 2);
        }
        eventually("the others are read from their copies", async || are_near(&kept).await).await;
        // The invalidation waits for the dead shard, and delays no read.
        cache.set(kept[0], Loaded::from(1).tags(["shop"])).await.unwrap();
        let is_removed = async || cache.get(kept[0]).await == Ok(None);
        tokio::select! {
            result = cache.invalidate("shop") => panic!("{result:?}"),
            () = eventually("it has reached a live shard", is_removed) => {}
        }
    });
}

#[test]
fn an_impatient_cache_does_not_take_the_server_from_others() {
    let mut node = Node::start();
    node.check("SET row 1", "OK");
    let proxy = FaultProxy::to(node.address());
    runtime::run(async {
        let client = Client::connect_with(options_for(proxy.address())).await.unwrap();
        let with_timeout = async |timeout| client.cache::<u64>("").server_timeout(timeout).build().await.unwrap();
        proxy.stall();
        assert_eq!(get_or(&with_timeout(QUICK).await, "row", 2).await, 2);
        proxy.heal();
        assert_eq!(get_or(&with_timeout(WAIT_MAX).await, "row", 2).await, 1);
    });
}

#[test]
fn a_removal_leaves_a_silent_server_for_its_successor() {
    let old = Node::start();
    let mut new = Node::start();
    new.check("SET row 1", "OK");
    let proxies = [FaultProxy::to(old.address()), FaultProxy::to(new.address())];
    proxies[1].refuse();
    runtime::run(async {
        let url = format!("larder://{},{}?timeout=60s&connect-timeout=5s", proxies[0].address(), proxies[1].address());
        let cache = Client::connect(&url).await.unwrap().cache::<u64>("").build().await.unwrap();
        proxies[0].stall();
        proxies[1].heal();
        assert_eq!(cache.remove("row").await, Ok(true));
    });
}

#[test]
fn a_cancelled_removal_is_repeated() {
    let mut node = Node::start();
    node.check("SET test:row 1", "OK");
    let proxy = FaultProxy::to(node.address());
    proxy.refuse();
    runtime::run(async {
        let cache = behind(&proxy).await;
        assert!(pin!(cache.remove("row")).poll(&mut Context::from_waker(Waker::noop())).is_pending());
        cache.get("other").await.unwrap_err();
        proxy.heal();
        eventually("it is read", async || cache.get("row").await.inspect(|row| assert_eq!(*row, None)).is_ok()).await;
    });
}

#[test]
fn a_loader_that_blocks_its_runtime_gets_a_longer_lease() {
    let mut node = Node::start();
    runtime::run(async {
        let cache = cache(&node, |cache| cache).await;
        for (key, expected) in [("first", None), ("second", Some(1))] {
            let blocking = async || {
                std::thread::sleep(Duration::from_millis(if expected.is_none() { 4000 } else { 2200 }));
                node.call(&format!("CACHE.GET test:{key} LEASE 1000"));
                io::Result::Ok(1)
            };
            cache.try_get_with(key, blocking).await.unwrap();
            assert_eq!(cache.get(key).await, Ok(expected));
        }
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn tags_work_once_larder_has_replaced_redis() {
    let redis = Node::reference(&[]);
    let larder = Node::start();
    let proxy = FaultProxy::to(redis.address());
    runtime::run(async {
        let client = Client::connect_with(options_for(proxy.address())).await.unwrap();
        let cache = client.cache("").server_timeout(WAIT_MAX).build().await.unwrap();
        get_or(&cache, "row", 1).await;
        proxy.set_target(larder.address());
        proxy.cut();
        cache.try_get_with("row", async || io::Result::Ok(Loaded::from(2).tags(["shop"]))).await.unwrap();
        assert_eq!(cache.invalidate("shop").await, Ok(1));
    });
}
