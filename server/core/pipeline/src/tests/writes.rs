//! What a subscriber learns about writes, whichever path they take.

use crate::testing::TestClient;
use larder_base::stamp::Version;
use larder_commands::prelude::*;
use larder_engine::feature::Features;
use larder_engine::session::WriteCause;
use larder_engine::write::{Commit, Write, WriteSubscriber};
use larder_operations::writes::OwnWrite;
use std::sync::{Arc, Mutex};

/// Notes writes, and refuses counters.
#[derive(Default)]
struct WriteLog(Mutex<Vec<String>>);

impl WriteLog {
    fn add(&self, Write { db, key, operation, cause, .. }: &Write<'_>) {
        self.0.lock().unwrap().push(format!("{cause:?} {operation:?} {db}/{}", key.bytes.escape_ascii()));
    }

    fn of(&self, client: &mut TestClient, lines: &str) -> String {
        client.call_all(&Vec::from_iter(lines.split("; ")));
        std::mem::take(&mut *self.0.lock().unwrap()).join(", ")
    }
}

impl WriteSubscriber for WriteLog {
    fn admit(&self, _: &mut Ctx<'_>, write: &mut Write<'_>) -> Result<(), ErrorReply> {
        if write.operation == KeyOperation::Counter { Err(ErrorReply::text("ERR refused")) } else { Ok(()) }
    }

    fn committed(&self, _: &mut Commit<'_, '_>, write: &Write<'_>) {
        self.add(write);
    }

    fn removed(&self, _: &Engine, write: &Write<'_>, _: Version) {
        self.add(write);
    }
}

#[test]
fn each_write_is_described_once() {
    let log = Arc::new(WriteLog::default());
    let features = Features { write_subscribers: vec![log.clone()], ..Features::default() };
    let mut client = TestClient::with_features(features).stopped();
    // With versions, `SET` takes the fast path.
    client.node.rules.update(b"k", |_| larder_rules::RulePolicy::parse(["sites", "replicate"]).map(Some)).unwrap();
    for (lines, expected) in [
        ("SET k1 v; SETEX k2 1 v; GET k1", "Client Write 0/k1, Client Write 0/k2"),
        ("DEL k8 k9", "Client Delete 0/k8, Client Delete 0/k9"),
        ("COPY k1 k3 DB 1", "Client Write 1/k3"),
        ("MULTI; EXPIRE k1 9; EXEC", "Client Expiry 0/k1"),
        ("EVAL \"redis.call('HSET', KEYS[1], 'f', 1)\" 1 k4", "Client Write 0/k4"),
        ("HSET k1 wrong type; INCR k5", ""),
    ] {
        assert_eq!(log.of(&mut client, lines), expected, "{lines}");
    }
    client.check("EXISTS k5", ":0");
    client.clock.stop_at(client.node.clock.now_ms() + 2000);
    assert_eq!(log.of(&mut client, "GET k2"), "Expiry Delete 0/k2");
    client.check("FLUSHALL", "+OK");
    log.of(&mut client, "SET k6 v");
    client.check("CONFIG SET maxmemory 1 maxmemory-policy allkeys-lru", "+OK");
    assert_eq!(log.of(&mut client, "SET k7 v"), "Eviction Delete 0/k6, Client Write 0/k7");
    log.of(&mut client, "CONFIG SET maxmemory 0");
    let key = client.node.store.key(b"k1");
    let mut keys = client.node.store.lock_one(key.place.stripe(), 2, client.node.store.context(0));
    let write = Write { db: 2, key, operation: KeyOperation::Fill, cause: WriteCause::Fill, before: None };
    OwnWrite::begin(&client.node, &keys).commit(&client.node, &mut keys, write);
    drop(keys);
    assert_eq!(log.of(&mut client, "PING"), "Fill Fill 2/k1");
    client.session.kind = SessionKind::Primary;
    assert_eq!(log.of(&mut client, "SET k1 v"), "Primary Write 0/k1");
    client.session.kind = SessionKind::SlotImport;
    assert_eq!(log.of(&mut client, "SET k1 v"), "Import Write 0/k1");
}
