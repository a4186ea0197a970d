//! Changes from a feed, on a node whose origin is played by the test. No request is ever sent.

use crate::HasOrigins;
use crate::host::origin_host;
use larder_engine::feature::{Features, NodeEvent};
use larder_origin::{
    Change, FailureKind, FeedPosition, Host, ListenerEvent, LoadRequest, Loaded, Origins, Source, Value,
};
use larder_pipeline::testing::TestClient;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

const ORIGINS: &str = "[[rule]]
pattern = 'p:{id}'
origin = 'http://127.0.0.1:9/{id}'
tags = ['row:{id}', 'all']
ttl = '1h'
negative-ttl = '1h'
stale-while-revalidate = '1h'
timeout = '1m'
connections = 4
";

const START_MS: u64 = 1_800_000_000_000;

struct FedNode {
    client: TestClient,
    replica: u64,
    host: Rc<dyn Host>,
    source: Arc<Source>,
    /// The number of the last batch.
    batch: u64,
}

impl FedNode {
    fn new() -> FedNode {
        static FILES: AtomicUsize = AtomicUsize::new(0);
        let name = format!("larder-feed-{}-{}.toml", std::process::id(), FILES.fetch_add(1, Relaxed));
        let path = std::env::temp_dir().join(name);
        std::fs::write(&path, ORIGINS).unwrap();
        let origins = Origins::read(&path).unwrap_or_else(|error| panic!("{error}"));
        std::fs::remove_file(&path).unwrap();
        larder_commands::table::extend(&[crate::COMMANDS]);
        let mut features = Features::default();
        crate::install(&mut features, origins);
        let (client, replica) = TestClient::with_features(features).with_replica();
        client.clock.stop_at(START_MS);
        let engine = &client.node;
        engine.announce(NodeEvent::Created);
        let source = engine.origins().source_of(0, b"p:1").unwrap();
        let host = origin_host(engine);
        let checkpoint = FeedPosition { session: 7, number: 0 }.checkpoint();
        host.follow(&source.origin, ListenerEvent::Proven { checkpoint, databases: [0].into() });
        FedNode { client, replica, host, source, batch: 0 }
    }

    fn feed(&mut self, changes: impl IntoIterator<Item = Change>) {
        self.batch += 1;
        let changes = changes.into_iter().map(|change| (0, change)).collect();
        let position = FeedPosition { session: 7, number: self.batch };
        self.host.follow(&self.source.origin, ListenerEvent::Batch { changes, position });
    }

    fn has_applied(&self, batch: u64) -> bool {
        self.client.node.accounts().has_applied(&self.source.origin.name, 7, batch)
    }

    /// The token of the load that holds the lease of a key.
    fn load_of(&self, key: &str) -> Option<u64> {
        let engine = &self.client.node;
        engine.key_watchers.lease_token(engine.store.key(key.as_bytes()).place.stripe(), 0, key.as_bytes())
    }

    fn begin_load(&mut self, key: &str) -> u64 {
        self.client.check(&format!("CACHE.REFRESH {key}"), "+OK");
        self.load_of(key).unwrap()
    }

    fn request(&self, key: &str, token: u64) -> LoadRequest {
        let rule = self.client.node.rules.find(key.as_bytes()).unwrap();
        LoadRequest::new(&self.source, key.as_bytes(), token, &rule).unwrap()
    }

    fn finish(&self, key: &str, token: u64, value: Option<&str>) {
        let value = value.map(|text| Value::String(text.into()));
        self.host.finish(&self.request(key, token), Ok(Loaded { value, ..Loaded::default() }));
    }

    fn load(&mut self, key: &str, value: Option<&str>) {
        let token = self.begin_load(key);
        self.finish(key, token, value);
    }

    /// Whether a key has a value, fresh or stale, or a negative entry.
    fn has_record(&self, key: &str) -> bool {
        let engine = &self.client.node;
        let key = engine.store.key(key.as_bytes());
        let mut keys = engine.store.lock_one(key.place.stripe(), 0, engine.store.context(engine.clock.now_ms()));
        keys.peek(key).is_some() || keys.stale_entry(key).is_some() || keys.is_absent(key)
    }

    /// The commands that the replica has got since the last call.
    fn stream(&self) -> Vec<String> {
        let commands = self.client.stream(self.replica);
        commands.iter().map(|words| String::from_utf8_lossy(&words.join(&b' ')).into_owned()).collect()
    }
}

fn row(id: usize) -> Change {
    Change::InvalidateTag(format!("row:{id}"))
}

#[test]
fn changes_of_other_rows_write_nothing_and_spoil_no_load() {
    let mut node = FedNode::new();
    node.load("p:1", Some("old"));
    let token = node.begin_load("p:2");
    node.stream();
    node.feed((10..10_000).flat_map(|id| [row(id), Change::Invalidate(format!("p:{id}"))]));
    assert!(node.has_applied(1) && !node.has_applied(2));
    assert_eq!(node.stream(), [""; 0]);
    node.feed([row(1)]);
    assert_eq!(node.stream(), ["DEL p:1"]);
    node.finish("p:2", token, Some("new"));
    node.client.check("EXISTS p:1 p:2", ":1");
}

#[test]
fn a_removal_leaves_no_value_no_negative_entry_and_no_load() {
    let removals: [fn(usize) -> Change; 5] = [
        row,
        |id| Change::Invalidate(format!("p:{id}")),
        |_| Change::InvalidateTag("all".into()),
        |_| Change::InvalidateTagPrefix("row:".into()),
        |_| Change::InvalidatePrefix("p:".into()),
    ];
    for removal in removals {
        let mut node = FedNode::new();
        (0..40).for_each(|id| node.load(&format!("p:{id}"), (id > 0).then_some("old")));
        node.client.check("CACHE.INVALIDATE row:1 SOFT", ":1");
        let token = node.begin_load("p:40");
        node.client.check("CACHE.SET other v TAGS 1 rows", "+OK");
        assert!(node.has_record("p:0"));
        node.feed((0..=40).map(removal));
        node.finish("p:40", token, Some("old"));
        assert!((0..=40).all(|id| !node.has_record(&format!("p:{id}"))), "{:?}", removal(0));
        node.client.check("EXISTS other", ":1");
    }
}

#[test]
fn a_reloaded_key_is_served_until_a_load_from_after_its_last_change_ends() {
    for change in [Change::Refresh("p:1".into()), Change::ReloadTag("row:1".into())] {
        let mut node = FedNode::new();
        node.load("p:1", Some("old"));
        node.feed([change.clone()]);
        let first = node.load_of("p:1").unwrap();
        node.feed([change]);
        node.finish("p:1", first, Some("outdated"));
        node.client.check("EXISTS p:1", ":1");
        node.client.check("GET p:1", "$3 old");
        assert!(!node.has_applied(1));
        node.finish("p:1", node.load_of("p:1").unwrap(), Some("new"));
        assert!(node.has_applied(2));
        node.client.check("GET p:1", "$3 new");
    }
}

#[test]
fn reloads_take_half_of_the_connections_and_the_rest_becomes_stale_in_time() {
    let mut node = FedNode::new();
    let keys: Vec<String> = (0..10).map(|id| format!("p:{id}")).collect();
    keys.iter().for_each(|key| node.load(key, Some("old")));
    node.load("p:none", None);
    node.feed([Change::ReloadTag("all".into())]);
    assert!(!node.has_record("p:none"));
    let running: Vec<_> = keys.iter().filter_map(|key| Some((key, node.load_of(key)?))).collect();
    assert_eq!(running.len(), 2);
    node.client.check("DBSIZE", ":10");
    node.client.clock.stop_at(START_MS + 60_000);
    for (key, token) in running {
        assert!(!node.has_applied(1));
        node.host.finish(&node.request(key, token), Err(FailureKind::Timeout.into()));
    }
    assert!(node.has_applied(1));
    node.client.clock.stop_at(START_MS + 60_001);
    node.client.check(&format!("EXISTS {}", keys.join(" ")), ":0");
    assert!(keys.iter().all(|key| node.has_record(key)));
}

#[test]
fn nothing_counts_as_applied_during_a_pause() {
    let mut node = FedNode::new();
    node.client.check("CLIENT PAUSE 100000 WRITE", "+OK");
    node.feed([]);
    assert!(!node.has_applied(1));
    node.client.check("CLIENT UNPAUSE", "+OK");
    node.feed([]);
    assert!(node.has_applied(1));
}

#[test]
fn a_slow_plain_client_keeps_no_outdated_value() {
    for (change, writes) in [
        (Change::Invalidate("u:1".into()), vec!["SET u:1 old EX 60"]),
        (Change::InvalidatePrefix("u:".into()), vec!["SET u:1 old EX 60"]),
        (Change::InvalidateTag("team:1".into()), vec!["CACHE.SET u:1 old EX 60 TAGS 1 team:1"]),
        (Change::InvalidateTagPrefix("team:".into()), vec!["CACHE.SET u:1 old EX 60 TAGS 1 team:1"]),
        (Change::InvalidateTag("team:1".into()), vec!["SET u:1 old EX 60", "CACHE.TAG u:1 team:1"]),
    ] {
        let mut node = FedNode::new();
        node.client.check("CACHE.RULE SET u: lease on", "+OK");
        node.client.check("GET u:1", "$-1");
        node.feed([change.clone()]);
        writes.iter().for_each(|write| assert!(!node.client.run(write).starts_with('-')));
        node.client.clock.stop_at(START_MS + 1001);
        assert_eq!(node.client.run("EXISTS u:1"), ":0\r\n", "{change:?}");
    }
}

#[test]
fn a_missing_row_is_listed_until_it_is_deleted_or_expires() {
    let check_keys = |node: &mut FedNode, expected: &str| {
        node.client.check("KEYS p:*", expected);
        node.client.check("KEYS *", expected);
    };
    let mut node = FedNode::new();
    node.load("p:1", None);
    check_keys(&mut node, "*1 $3 p:1");
    assert!(node.has_record("p:1"));
    node.client.check("DEL p:1", ":0");
    assert!(!node.has_record("p:1"));
    node.load("p:2", None);
    node.feed([row(2)]);
    check_keys(&mut node, "*0");
    node.load("p:3", None);
    node.client.clock.stop_at(START_MS + 3_600_001);
    check_keys(&mut node, "*0");
}

#[test]
fn keys_from_a_node_that_records_no_read_sets_are_a_gap() {
    let node = FedNode::new();
    let (engine, name) = (&node.client.node, &node.source.origin.name);
    for (checkpoint, has_gap) in [("0000000000000007+0", false), ("0000000000000007-0", true)] {
        engine.accounts().follow_primary(format!("larder-applied {name} - {checkpoint}").as_bytes());
        assert_eq!(engine.accounts().with(name, |account| account.ledger.has_gap()), has_gap);
    }
}
