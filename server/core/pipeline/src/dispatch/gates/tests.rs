//! Commands that skip the gates reply like others, and do not skip them when a gate is closed.

use super::{ClosedGates, Gate};
use crate::dispatch::BatchEnd;
use crate::testing::TestClient;
use larder_commands::table;
use larder_engine::Engine;
use larder_engine::clients::Client;
use larder_engine::cluster::CachedView;
use larder_engine::feature::{Discovery, Features};
use larder_engine::pubsub::PubSub;
use larder_engine::replication::ShownRole;
use larder_engine::saving::SaveError;
use larder_engine::session::{AfterInterruption, ForwardedClients, SessionKind};
use larder_persist::rdb::RdbVersion;
use larder_persist::rdb::file_write::{EntryEncoder, SnapshotFormat};
use larder_store::snapshot::SnapshotEncoder;
use larder_wire::slot;
use std::sync::Arc;

/// Runs several lines as one batch.
fn run_all(client: &mut TestClient, lines: &[&str]) -> String {
    let replies = client.call_all(lines);
    String::from_utf8_lossy(&replies).trim_end().replace("\r\n", " ")
}

/// The discovery of a node that has just hung.
struct AfterHang(PubSub);

impl Discovery for AfterHang {
    fn subscriptions(&self) -> &PubSub {
        &self.0
    }

    fn shown_role(&self, _: &Client) -> ShownRole {
        ShownRole::Actual
    }

    fn note_running(&self, _: &Engine) {}

    fn holds_requests(&self, _: &Engine, _: &Client) -> bool {
        true
    }
}

/// A connection for which a gate is closed, and its replies to `SET b 1` and `GET b`.
fn with_closed(gate: Gate) -> (TestClient, Option<TestClient>, &'static str) {
    let mut other = None;
    let mut client =
        if matches!(gate, Gate::Cluster | Gate::Returning) { TestClient::in_cluster() } else { TestClient::new() };
    let replies = match gate {
        Gate::Login => {
            client.configure("requirepass", "secret");
            client.session.authenticated = false;
            "-NOAUTH Authentication required. -NOAUTH Authentication required."
        }
        Gate::UserLimits => {
            client.check("ACL SETUSER default max-bandwidth=1", "+OK");
            ""
        }
        Gate::Permissions => {
            client.check("ACL SETUSER u on nopass ~* +get", "+OK");
            client.check("AUTH u x", "+OK");
            "-NOPERM User u has no permissions to run the 'set' command $-1"
        }
        Gate::Peer => {
            client.session.kind = SessionKind::SlotImport;
            "+OK $1 1"
        }
        Gate::Resumed => {
            let discovery: Arc<dyn Discovery> = Arc::new(AfterHang(PubSub::default()));
            client = TestClient::with_features(Features { discovery: Some(discovery), ..Features::default() });
            ""
        }
        Gate::ConnectionLimits => {
            client.check("CACHE.RULE SET b max-connections 1", "+OK");
            other = Some(client.connect());
            other.iter_mut().for_each(|other| other.check("SET b 0", "+OK"));
            "-CONNLIMIT"
        }
        Gate::Cluster => {
            client.begin_move(slot::of(b"b").number(), 2);
            client.node.cluster.freeze([slot::of(b"b")].into_iter(), true);
            ""
        }
        Gate::Memory => {
            client.check("CONFIG SET maxmemory-policy noeviction", "+OK");
            client.check("SET x 1", "+OK");
            client.check("CONFIG SET maxmemory 1", "+OK");
            "-OOM command not allowed when used memory > 'maxmemory'. $-1"
        }
        Gate::Disk => {
            client.check("CONFIG SET save '3600 1'", "+OK");
            client.node.saves.begin().unwrap();
            client.node.saves.end_in_background(&Err(SaveError::Panicked));
            "-MISCONF"
        }
        Gate::Replication => {
            client.run("REPLICAOF 127.0.0.1 1");
            "-READONLY You can't write against a read only replica. $-1"
        }
        Gate::Subscriptions => {
            client.run("SUBSCRIBE c");
            "-ERR Can't execute 'set'"
        }
        Gate::Loading => {
            client.node.loading.begin(0);
            "-LOADING Redis is loading the dataset in memory -LOADING Redis is loading the dataset in memory"
        }
        Gate::Pause => {
            client.check("CLIENT PAUSE 100000 ALL", "+OK");
            ""
        }
        Gate::Returning => {
            let clients =
                ForwardedClients { after_interruption: AfterInterruption::Return, ..ForwardedClients::default() };
            client.session.kind = SessionKind::Forwarder(clients);
            client.check("SET foo 1", "-MOVED 12182 10.0.0.3:7003");
            "-TRYAGAIN"
        }
        Gate::RateLimits => {
            client.check("CACHE.RULE SET b max-rate 1", "+OK");
            "+OK -RATELIMIT"
        }
        Gate::Transaction => {
            client.check("MULTI", "+OK");
            "+QUEUED +QUEUED"
        }
        Gate::Waiting => {
            client.run("BLPOP none 0");
            ""
        }
        Gate::Snapshot => {
            let moment = client.node.store.context(0);
            let version = RdbVersion::default();
            let (database_numbers, compress, write_times) = ([0_u16; 16].into(), false, false);
            let form = SnapshotFormat { version, database_numbers, compress, moment, write_times };
            let encoder = || Box::new(EntryEncoder::new(form.clone())) as Box<dyn SnapshotEncoder>;
            // Never ends.
            std::mem::forget(client.node.store.begin_snapshot(usize::MAX, encoder));
            "+OK $1 1"
        }
        Gate::SlowReplica => {
            (client, _) = client.with_slow_replica();
            ""
        }
        Gate::Monitors => {
            other = Some(client.connect());
            other.iter_mut().for_each(|other| other.check("MONITOR", "+OK"));
            "+OK $1 1"
        }
        Gate::HotKeys => {
            client.check("HOTKEYS START METRICS 1 CPU", "+OK");
            "+OK $1 1"
        }
        Gate::Tracking => {
            client.set_protocol(3);
            client.check("CLIENT TRACKING ON", "+OK");
            "+OK $1 1"
        }
        Gate::ReplyMode => {
            client.run("CLIENT REPLY OFF");
            ""
        }
        Gate::Durability => {
            client.check("CLIENT DURABILITY replica", "+OK");
            "+OK $1 1"
        }
    };
    (client, other, replies)
}

#[test]
fn plain_reads_and_writes_pass_every_closed_gate() {
    for gate in Gate::ALL {
        let (mut client, _other, expected) = with_closed(*gate);
        let mut seen = CachedView::default();
        let closed = ClosedGates::of(&client.node, &client.session, seen.current(&client.node.cluster));
        // Commands that skip the gates check the memory limit themselves.
        assert!(closed.has(*gate) || *gate == Gate::Memory, "{gate:?} is open");
        let replies = run_all(&mut client, &["SET b 1", "GET b"]);
        assert!(replies.starts_with(expected) && replies.is_empty() == expected.is_empty(), "{gate:?}: {replies}");
    }
}

#[test]
fn a_closed_gate_stops_the_next_command_of_a_batch() {
    // The error of a rate limit includes the time to wait.
    for (lines, expected) in [
        (&["SET a 1", "MULTI", "SET a 2", "GET a", "EXEC", "GET a"][..], "+OK +OK +QUEUED +QUEUED *2 +OK $1 2 $1 2"),
        (&["SET a 1", "CLIENT REPLY OFF", "GET a", "CLIENT REPLY ON", "GET a"], "+OK +OK $1 1"),
        (&["SET a 1", "CLIENT REPLY SKIP", "GET a", "GET a"], "+OK $1 1"),
        (
            &["SET a 1", "SUBSCRIBE c", "GET a"],
            "+OK *3 $9 subscribe $1 c :1 -ERR Can't execute 'get': only (P|S)SUBSCRIBE / \
          (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
        ),
        (
            &["SET a 1", "CONFIG SET min-replicas-to-write 1", "SET a 2", "GET a"],
            "+OK +OK -NOREPLICAS Not enough good replicas to write. $1 1",
        ),
        (
            &["SET a 1", "CACHE.RULE SET a max-rate 1", "GET a", "GET a"],
            "+OK +OK $1 1 -RATELIMIT the rule for 'a' allows 1 keys per second on this node; retry in 1000 ms",
        ),
        (&["SET a 1", "SELECT 1", "GET a"], "+OK +OK $-1"),
        (&["SET a 1", "REPLICAOF h 1", "SET a 2"], "+OK +OK -READONLY You can't write against a read only replica."),
        (
            &["SET a 1", "LPUSH a 1", "GET a"],
            "+OK -WRONGTYPE Operation against a key holding the wrong kind of value $1 1",
        ),
    ] {
        assert_eq!(run_all(&mut TestClient::stopped_at(1_700_000_000_000), lines), expected, "{lines:?}");
    }
}

#[test]
fn a_pause_applies_to_the_next_command() {
    let mut client = TestClient::new();
    assert_eq!(run_all(&mut client, &["SET a 1", "CLIENT PAUSE 100000 WRITE", "GET a", "SET a 2"]), "+OK +OK $1 1");
    assert!(matches!(client.ended, BatchEnd::Wait { .. }), "{:?}", client.ended);
}

#[test]
fn only_commands_on_keys_skip_the_gates() {
    for name in [
        "get",
        "set",
        "del",
        "mget",
        "expire",
        "hset",
        "zadd",
        "xadd",
        "pfadd",
        "setbit",
        "geoadd",
        "blpop",
        "zunionstore",
    ] {
        assert!(table::find(name.as_bytes()).is_some_and(|info| info.is_key_only), "{name}");
    }
    for name in
        ["watch", "exec", "select", "keys", "dbsize", "wait", "flushall", "subscribe", "config", "sort", "cache.get"]
    {
        assert!(table::find(name.as_bytes()).is_some_and(|info| !info.is_key_only), "{name}");
    }
}

#[test]
fn in_a_cluster_only_own_keys_skip_the_gates() {
    let mut client = TestClient::in_cluster();
    let replies = run_all(&mut client, &["SET b 1", "SET foo 1", "MSET {b}1 1 {b}2 2", "MGET b foo", "GET b"]);
    let crosses = "-CROSSSLOT Keys in request don't hash to the same slot";
    assert_eq!(replies, format!("+OK -MOVED 12182 10.0.0.3:7003 +OK {crosses} $1 1"));
}
