//! What a cache promises with any server or none: its loaders, values, removals and measurements.

use super::{HOUR, OneRowDatabase, QUICK, cache, eventually};
use crate::client::{connect, connect_with};
use larder_client::{Cache, Error, Loaded, Measured, Meter};
use larder_tests::{Node, WAIT_MAX, runtime};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[test]
fn a_removal_beats_a_refresh() {
    let node = Node::start();
    runtime::run(async {
        for cache in [cache(&node, |cache| cache).await, Cache::in_memory().ttl(HOUR).build().await.unwrap()] {
            for kind in ["key", "tag", "prefix"] {
                let tagged = |value| Loaded::from(value).tags(["soft"]);
                cache.set("row", tagged(7).ttl(Duration::from_millis(1))).await.unwrap();
                eventually("it has expired", async || cache.get("row").await == Ok(None)).await;
                let origin = OneRowDatabase::default();
                origin.hold(true);
                let query = origin.query(QUICK);
                let stale = cache.get_or_load("row", async move || query.await.map(tagged)).await;
                assert_eq!(stale.unwrap(), Some(7));
                eventually("the refresh has begun", async || origin.queries() == 1).await;
                origin.change(1);
                match kind {
                    "key" => cache.remove("row").await.map(drop),
                    "tag" => cache.invalidate(["shop", "soft"]).await.map(drop),
                    _ => cache.clear().await,
                }
                .unwrap();
                origin.hold(false);
                assert_eq!(origin.through(&cache, QUICK).await, 1, "{kind}");
                assert_eq!(cache.get("row").await, Ok(Some(1)), "{kind}");
            }
        }
    });
}

#[test]
fn nobody_waits_for_a_load_that_another_process_has_overtaken() {
    let mut node = Node::start();
    runtime::run(async {
        let cache = cache(&node, |cache| cache.timeout(HOUR)).await;
        let overtaken = async || {
            node.check("DEL test:row", "0");
            let later = tokio::time::timeout(WAIT_MAX, cache.get_or_load("row", async || io::Result::Ok(2))).await;
            assert!(matches!(later, Ok(Ok(Some(2)))));
            io::Result::Ok(1)
        };
        assert_eq!(cache.try_get_with("row", overtaken).await.unwrap(), Some(1));
        assert_eq!(cache.get("row").await, Ok(Some(2)));
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_removal_beats_a_load_of_the_same_process_on_redis() {
    let node = Node::reference(&[]);
    runtime::run(async {
        let cache = cache(&node, |cache| cache).await;
        let overtaken = cache.try_get_with("row", async || cache.remove("row").await.map(|_| 1)).await;
        assert_eq!(overtaken, Ok(Some(1)));
        assert_eq!(cache.get("row").await, Ok(None));
    });
}

#[test]
fn callers_share_a_typed_error_and_take_over_from_a_cancelled_one() {
    runtime::run(async {
        let cache = Cache::<u64>::in_memory().build().await.unwrap();
        let load = async |result: Result<u64, u8>| {
            tokio::task::yield_now().await;
            result
        };
        let get = |result| cache.try_get_with(("shop", 7), move || load(result));
        assert_eq!(tokio::join!(get(Err(1)), get(Ok(2))), (Err(Arc::new(1)), Err(Arc::new(1))));
        let hung = async {
            tokio::time::timeout(QUICK, cache.try_get_with("shop:7", std::future::pending::<Result<u64, u8>>)).await
        };
        assert!(matches!(tokio::join!(hung, get(Ok(3))), (Err(_), Ok(Some(3)))));
        let error = cache.get_or_load(8, async || Err::<u64, _>(io::Error::from(io::ErrorKind::NotFound))).await;
        assert_eq!(error.unwrap_err().downcast_ref().map(io::Error::kind), Some(io::ErrorKind::NotFound));
    });
}

#[test]
fn no_value_is_taken_for_the_marker() {
    let node = Node::start();
    runtime::run(async {
        let client = connect(&node).await;
        for marker in ["\0absent", "", "\0value"] {
            let cache = client.cache::<String>("").absent_value(marker).server_timeout(WAIT_MAX).build().await.unwrap();
            for suffix in ["", "\0", "\0value", "\0value\0value", "\0valuex"] {
                cache.set("row", format!("{marker}{suffix}")).await.unwrap();
                assert_eq!(cache.get("row").await, Ok(Some(format!("{marker}{suffix}"))));
            }
            cache.set("row", Loaded::absent().ttl(HOUR)).await.unwrap();
            assert_eq!(cache.try_get_with("row", async || Err::<String, _>("loaded")).await, Ok(None));
        }
        assert!(matches!(client.cache::<Vec<String>>("").build().await, Err(Error::Config(_))));
        client.cache::<Arc<Vec<u8>>>("").build().await.unwrap();
    });
}

#[test]
fn twenty_thousand_keys_are_loaded_once_also_under_a_rule() {
    let mut node = Node::start();
    node.check("CACHE.RULE SET test:1 lease on lease-mget on", "OK");
    runtime::run(async {
        let cache = cache(&node, |cache| cache).await;
        let load = async |keys: Vec<u64>| {
            assert_eq!(keys.len(), 20_000);
            io::Result::Ok(keys.into_iter().map(|key| (key, key)))
        };
        for _ in 0..2 {
            let found = cache.get_or_load_many(0..20_000, load).await.unwrap();
            assert!((0..20_000).all(|key| found[&key] == key));
        }
        assert_eq!((cache.stats().loads, cache.stats().hits), (20_000, 20_000));
    });
}

#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<Vec<String>>>);

impl Meter for Recorder {
    fn measured(&self, call: &Measured<'_>) {
        let detail = match call.cache {
            Some(cache) => format!("{} {:?}", cache.prefix.escape_ascii(), cache.outcome),
            None => call.error.map(Error::to_string).unwrap_or_default(),
        };
        self.0.lock().unwrap().push(format!("{} {detail}", call.name));
    }
}

#[test]
fn the_meter_sees_each_call_and_the_errors_that_it_hides() {
    let node = Node::start();
    let recorder = Recorder::default();
    runtime::run(async {
        let client = connect_with(&node, |options| options.meter(recorder.clone())).await;
        let cache = client.cache::<u64>("m:").ttl(HOUR).server_timeout(WAIT_MAX).build().await.unwrap();
        for tag in ["", "shop", "shop"] {
            cache.get_or_load(1, async move || io::Result::Ok(Loaded::from(1).tags([tag]))).await.unwrap();
        }
        cache.remove(1).await.unwrap();
        cache.try_get_with(1, async || Err::<u64, _>(())).await.unwrap_err();
    });
    let expected = [
        "CACHE.FILL ERR a tag must be 1 to 512 bytes long",
        "Cache::get_or_load m: Miss",
        "Cache::get_or_load m: Miss",
        "Cache::get_or_load m: Hit",
        "Cache::remove m: Updated",
        "Cache::try_get_with m: Failed",
    ];
    assert_eq!(*recorder.0.lock().unwrap(), expected);
}
