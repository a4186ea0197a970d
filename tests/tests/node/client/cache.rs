//! Caches in front of a slow origin, on Larder and on Redis.

mod every_await;
mod interface;
mod outages;

use crate::client::connect;
use larder_client::{Cache, CacheBuilder, LoadError, Loaded, cmd};
use larder_tests::{Node, WAIT_MAX, runtime};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

/// A database with one row, and a count of its queries.
#[derive(Clone, Default)]
struct OneRowDatabase(Arc<Row>);

#[derive(Default)]
struct Row {
    value: AtomicU64,
    queries: AtomicU64,
    is_held: AtomicBool,
}

impl OneRowDatabase {
    fn change(&self, value: u64) {
        self.0.value.store(value, Relaxed);
    }

    /// While the database is held, no query returns.
    fn hold(&self, is_held: bool) {
        self.0.is_held.store(is_held, Relaxed);
    }

    fn queries(&self) -> u64 {
        self.0.queries.load(Relaxed)
    }

    /// Reads the current value and returns it after a delay.
    fn query(&self, takes: Duration) -> impl Future<Output = io::Result<u64>> + Send + 'static + use<> {
        let row = Arc::clone(&self.0);
        async move {
            let value = row.value.load(Relaxed);
            row.queries.fetch_add(1, Relaxed);
            while row.is_held.load(Relaxed) {
                tokio::time::sleep(QUICK).await;
            }
            tokio::time::sleep(takes).await;
            Ok(value)
        }
    }

    async fn through(&self, cache: &Cache<u64>, takes: Duration) -> u64 {
        let origin = self.clone();
        cache.get_or_load("row", move || origin.query(takes)).await.unwrap().expect("there is a row")
    }
}

const QUICK: Duration = Duration::from_millis(20);
const HOUR: Duration = Duration::from_secs(3600);

/// A cache as another process would have it.
async fn cache(node: &Node, set: impl FnOnce(CacheBuilder<u64>) -> CacheBuilder<u64>) -> Cache<u64> {
    let builder = connect(node).await.cache("test:").ttl(HOUR).absent_ttl(HOUR);
    set(builder.timeout(WAIT_MAX).server_timeout(WAIT_MAX).early_refresh(0.0).jitter(0.0)).build().await.unwrap()
}

/// Waits until a condition holds.
async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + WAIT_MAX;
    while !condition().await {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

#[test]
fn one_load_serves_all_processes() {
    let node = Node::start();
    runtime::run_on_threads(async {
        let origin = OneRowDatabase::default();
        origin.change(7);
        let mut tasks = Vec::new();
        for _ in 0..5 {
            let cache = cache(&node, |cache| cache).await;
            for _ in 0..40 {
                let (cache, origin) = (cache.clone(), origin.clone());
                tasks.push(tokio::spawn(async move { origin.through(&cache, Duration::from_millis(100)).await }));
            }
        }
        for task in tasks {
            assert_eq!(task.await.unwrap(), 7);
        }
        assert_eq!(origin.queries(), 1);
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn single_flight_within_a_process_works_on_redis() {
    let mut node = Node::reference(&[]);
    runtime::run_on_threads(async {
        let origin = OneRowDatabase::default();
        let cache = cache(&node, |cache| cache.near(1 << 20)).await;
        let tasks: Vec<_> = (0..50)
            .map(|_| {
                let (cache, origin) = (cache.clone(), origin.clone());
                tokio::spawn(async move { origin.through(&cache, QUICK).await })
            })
            .collect();
        for task in tasks {
            assert_eq!(task.await.unwrap(), 0);
        }
        assert_eq!(origin.queries(), 1);
        cache.set("row", 8).await.unwrap();
        assert_eq!(cache.get("row").await, Ok(Some(8)));
        assert_eq!(cache.remove("row").await, Ok(true));
        assert_eq!(cache.get("row").await, Ok(None));
        assert!(cache.clear().await.unwrap_err().to_string().starts_with("ERR unknown command 'CACHE.CLEAR'"));
        assert_eq!(cache.get_or_load("none", || async { io::Result::Ok(None) }).await.unwrap(), None);
        cache.get_or_load("none", || async { panic!("the absence is cached") as io::Result<u64> }).await.unwrap();
    });
    node.check("EXISTS test:none", "1");
}

#[test]
fn a_stale_value_is_served_during_a_reload_and_after_a_failed_one() {
    let node = Node::start();
    runtime::run_on_threads(async {
        let origin = OneRowDatabase::default();
        let caches = [cache(&node, short_lived).await, cache(&node, short_lived).await];
        assert_eq!(origin.through(&caches[0], QUICK).await, 0);
        origin.change(1);
        eventually("the value has expired", async || caches[0].get("row").await == Ok(None)).await;
        origin.hold(true);
        for cache in &caches {
            assert_eq!(origin.through(cache, QUICK).await, 0, "the old value, at once");
        }
        origin.hold(false);
        let failing = || async { Err::<u64, _>(io::Error::other("the database is down")) };
        // Unlike `get`, this also finds the new value after its TTL.
        let is_new = async || caches[1].get_or_load("row", failing).await.unwrap() == Some(1);
        eventually("the new value is there", is_new).await;
        assert_eq!(origin.queries(), 2);
        eventually("the value has expired", async || caches[0].get("row").await == Ok(None)).await;
        for _ in 0..3 {
            assert_eq!(caches[0].get_or_load("row", failing).await.unwrap(), Some(1));
        }
        // Without a stale value, the error is returned.
        let error = caches[0].get_or_load("other", || async { Err::<u64, _>(io::Error::other("it is down")) }).await;
        assert_eq!(error.unwrap_err().to_string(), "the value could not be loaded: it is down");
    });
}

#[test]
fn stale_if_error_serves_the_stale_value_after_a_failed_load() {
    let node = Node::start();
    runtime::run(async {
        let cache = cache(&node, short_lived).await;
        connect(&node)
            .await
            .run::<()>(cmd("CACHE.RULE").arg(("SET", "test:", "lease", "on", "stale-if-error", "1m")))
            .await
            .unwrap();
        cache.set("row", 1).await.unwrap();
        let in_server = connect(&node).await;
        eventually("the value is old", async || {
            in_server.run::<u64>(cmd("EXISTS").key("test:row")).await.unwrap() == 0
        })
        .await;
        let failed = cache.get_or_load("row", || async { Err::<u64, _>("the database is down") }).await;
        assert_eq!(failed.unwrap(), Some(1));
        let origin = OneRowDatabase::default();
        origin.change(2);
        assert_eq!(origin.through(&cache, QUICK).await, 1, "no lease is granted for a while");
    });
}

fn short_lived(cache: CacheBuilder<u64>) -> CacheBuilder<u64> {
    cache.ttl(Duration::from_millis(300)).stale(HOUR)
}

#[test]
fn a_value_invalidated_during_its_load_is_not_stored() {
    let node = Node::start();
    runtime::run_on_threads(async {
        let origin = OneRowDatabase::default();
        let caches = [cache(&node, |cache| cache).await, cache(&node, |cache| cache).await];
        origin.hold(true);
        let early = tokio::spawn({
            let (cache, origin) = (caches[0].clone(), origin.clone());
            async move { origin.through(&cache, Duration::from_millis(300)).await }
        });
        eventually("the load has begun", async || origin.queries() == 1).await;
        origin.change(1);
        caches[1].remove("row").await.unwrap();
        origin.hold(false);
        // Every later read must see the change, even in the cache whose load started before it.
        for cache in &caches {
            assert_eq!(origin.through(cache, QUICK).await, 1);
        }
        assert_eq!(early.await.unwrap(), 0);
        assert_eq!(caches[0].get("row").await, Ok(Some(1)));
        assert_eq!(caches[0].stats().refused, 1);
    });
}

#[test]
fn a_loader_that_panics_or_hangs_fails_and_the_next_caller_loads() {
    let node = Node::start();
    runtime::run_on_threads(async {
        let impatient = cache(&node, |cache| cache.timeout(Duration::from_millis(500))).await;
        let cache = cache(&node, |cache| cache).await;
        let panics = || async { panic!("deliberate panic") as io::Result<u64> };
        assert!(matches!(cache.get_or_load("row", panics).await, Err(LoadError::Lost)));
        assert_eq!(OneRowDatabase::default().through(&cache, QUICK).await, 0);
        assert_eq!(cache.get("row").await, Ok(Some(0)));
        let hangs = std::future::pending::<io::Result<u64>>;
        assert!(matches!(impatient.get_or_load("other", hangs).await, Err(LoadError::TimedOut)));
        eventually("a later load is stored", async || {
            let loaded = impatient.get_or_load("other", || async { io::Result::Ok(1_u64) }).await;
            loaded.is_ok() && impatient.get("other").await == Ok(Some(1))
        })
        .await;
    });
}

#[test]
fn many_keys_are_loaded_together() {
    let node = Node::start();
    runtime::run_on_threads(async {
        let cache = cache(&node, |cache| cache).await;
        let asked = Arc::new(std::sync::Mutex::new(Vec::new()));
        let squares = {
            let asked = Arc::clone(&asked);
            move |numbers: Vec<u64>| {
                asked.lock().unwrap().push(numbers.clone());
                // Odd numbers have no row.
                let even = numbers.into_iter().filter(|number| number % 2 == 0);
                let squares: Vec<(u64, u64)> = even.map(|number| (number, number * number)).collect();
                async move { io::Result::Ok(squares) }
            }
        };
        for (numbers, expected) in [(vec![1, 2, 3, 2], vec![(2, 4)]), (vec![2, 3, 4], vec![(2, 4), (4, 16)])] {
            let mut found: Vec<_> =
                cache.get_or_load_many(numbers, squares.clone()).await.unwrap().into_iter().collect();
            found.sort_unstable();
            assert_eq!(found, expected);
        }
        assert_eq!(*asked.lock().unwrap(), [vec![1, 2, 3], vec![4]]);
        assert_eq!(cache.get_or_load_many::<u64, _, _, _, _>([], squares).await.unwrap().len(), 0);
    });
}

#[test]
fn values_are_invalidated_by_tag_and_by_prefix() {
    let node = Node::start();
    runtime::run_on_threads(async {
        let cache = cache(&node, |cache| cache.near(1 << 20)).await;
        for (key, tag) in [("a", "shop"), ("b", "shop"), ("c", "news")] {
            let load = move || async move { io::Result::Ok(Loaded::from(1).tags([tag])) };
            cache.get_or_load(key, load).await.unwrap();
            assert_eq!(cache.get(key).await, Ok(Some(1)));
        }
        assert_eq!(cache.invalidate("shop").await, Ok(2));
        assert_eq!(
            [cache.get("a").await, cache.get("b").await, cache.get("c").await],
            [Ok(None), Ok(None), Ok(Some(1))]
        );
        cache.clear().await.unwrap();
        assert_eq!(cache.get("c").await, Ok(None));
    });
}

#[test]
fn a_near_cache_entry_is_dropped_when_the_key_changes() {
    check_near_invalidation(Node::start_with);
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_near_cache_entry_is_dropped_when_the_key_changes_on_redis() {
    check_near_invalidation(Node::reference);
}

fn check_near_invalidation(start: fn(&[(&str, &str)]) -> Node) {
    for is_broadcast in [false, true] {
        let node = start(&[]);
        runtime::run_on_threads(async {
            let near = |cache: CacheBuilder<u64>| cache.near(1 << 20).near_age_max(HOUR);
            let near =
                cache(&node, |cache| if is_broadcast { near(cache).near_broadcast() } else { near(cache) }).await;
            let (other, origin) = (connect(&node).await, OneRowDatabase::default());
            let set = async |value: u64| other.run::<()>(cmd("SET").key("test:row").arg(value)).await.unwrap();
            for value in 0..20 {
                set(value).await;
                let is_new = async || origin.through(&near, QUICK).await == value;
                eventually("the invalidation arrives", is_new).await;
                let before = near.stats();
                eventually("there is a copy", async || {
                    assert_eq!(origin.through(&near, QUICK).await, value);
                    near.stats().near_hits > before.near_hits
                })
                .await;
            }
            assert_eq!(origin.queries(), 0);
            other.run::<()>(cmd("FLUSHALL")).await.unwrap();
            eventually("the flush invalidates the near cache", async || near.get("row").await == Ok(None)).await;
        });
    }
}

#[test]
fn near_cache_entries_expire_when_the_server_is_unresponsive() {
    let node = Node::start();
    runtime::run_on_threads(async {
        const AGE_MAX: Duration = Duration::from_millis(400);
        let near = cache(&node, |cache| cache.near(1 << 20).near_age_max(AGE_MAX)).await;
        near.set("row", 1).await.unwrap();
        eventually("there is a copy", async || near.get("row").await == Ok(Some(1)) && near.stats().near_hits > 0)
            .await;
        node.signal("STOP");
        let silent_since = Instant::now();
        let mut last_hit = silent_since;
        while silent_since.elapsed() < AGE_MAX * 3 {
            let asked_at = Instant::now();
            // Only the near cache can serve this read.
            if tokio::time::timeout(QUICK, near.get("row")).await.is_ok_and(|found| found == Ok(Some(1))) {
                last_hit = asked_at;
            }
        }
        node.signal("CONT");
        let age = last_hit - silent_since;
        assert!(age <= AGE_MAX, "a copy was used {age:?} after the server stopped responding");
        eventually("copies are used again", async || {
            let before = near.stats().near_hits;
            near.get("row").await == Ok(Some(1)) && near.stats().near_hits > before
        })
        .await;
    });
}

#[test]
fn a_cache_whose_server_is_gone_loads_everything() {
    let node = Node::start();
    runtime::run_on_threads(async {
        let cache = cache(&node, |cache| cache.server_timeout(Duration::from_millis(100))).await;
        let origin = OneRowDatabase::default();
        assert_eq!(origin.through(&cache, QUICK).await, 0);
        drop(node);
        origin.change(1);
        assert_eq!(origin.through(&cache, QUICK).await, 1);
        assert_eq!(origin.queries(), 2);
    });
}
