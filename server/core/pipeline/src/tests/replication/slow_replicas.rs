//! Which commands wait for a slow replica, and for how long.

use crate::dispatch::BatchEnd;
use crate::testing::TestClient;

const START_MS: u64 = super::START_MS;

fn waits(client: &mut TestClient, line: &str) -> bool {
    client.run(line);
    matches!(client.ended, BatchEnd::Wait { .. })
}

#[test]
fn only_commands_that_may_add_to_the_stream_wait() {
    let (primary, _) = TestClient::stopped_at(START_MS).with_slow_replica();
    for line in ["SET a 1", "DEL a", "EVAL return 0", "PUBLISH news x", "FLUSHALL"] {
        assert!(waits(&mut primary.connect(), line), "{line}");
    }
    for line in ["GET a", "PFCOUNT a", "PING", "EVAL_RO return 0", "INFO", "CONFIG SET timeout 0"] {
        assert!(!waits(&mut primary.connect(), line), "{line}");
    }
    for (queued, is_write) in [("SET a 1", true), ("GET a", false)] {
        let mut client = primary.connect();
        client.check("MULTI", "+OK");
        client.check(queued, "+QUEUED");
        assert_eq!(waits(&mut client, "EXEC"), is_write, "{queued}");
    }
}

#[test]
fn the_writes_of_a_pipeline_share_one_wait() {
    let (mut client, _) = TestClient::stopped_at(START_MS).with_slow_replica();
    for (after_ms, passed) in [(0, 0), (99, 0), (100, 128), (199, 0), (200, 128)] {
        client.clock.stop_at(START_MS + after_ms);
        let replies = client.call_all(&["SET a 1"; 100]).len() + client.call_all(&["SET a 1"; 100]).len();
        assert_eq!(replies / "+OK\r\n".len(), passed, "after {after_ms} ms");
    }
}

#[test]
fn writes_stop_waiting_when_the_replica_catches_up_or_leaves_or_the_setting_is_off() {
    let ends: [fn(&mut TestClient, u64); 3] = [
        |client, replica| _ = client.stream(replica),
        |client, replica| client.node.replication.detach(replica),
        |client, _| client.connect().check("CONFIG SET repl-write-delay-max 0", "+OK"),
    ];
    for end in ends {
        let (mut client, replica) = TestClient::stopped_at(START_MS).with_slow_replica();
        assert!(waits(&mut client, "SET a 1"));
        end(&mut client, replica);
        client.check("SET a 1", "+OK");
    }
}
