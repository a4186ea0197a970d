//! Tests of fields that expire.

use larder_pipeline::testing::TestClient;
use larder_store::{ChangeKind, KeyChange, KeyChangeListener};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";
const MISSING: &str = "-ERR Mandatory argument FIELDS is missing or not at the right position";
const MISMATCH: &str = "-ERR The `numfields` parameter must match the number of arguments";

/// A time that has passed when it is tested, and had not passed long before.
const FAR: u64 = 33_177_117_420_500;

/// Repeats a command until it has the expected reply.
#[track_caller]
fn wait_for(client: &mut TestClient, line: &str, expected: &str) {
    let end = Instant::now() + Duration::from_secs(60);
    while client.run(line).trim_end().replace("\r\n", " ") != expected {
        assert!(Instant::now() < end, "{line} never returned {expected}");
        std::thread::yield_now();
    }
}

/// Runs the periodic work of the workers at a time in the future.
fn expire_all(client: &TestClient, later_ms: u64, keys_max: usize) -> usize {
    let store = &client.node.store;
    let context = store.context(client.node.clock.now_ms() + later_ms);
    let mut steps = 0;
    for number in store.stripes() {
        while store.expire(number, context, keys_max) {
            steps += 1;
            assert!(steps < 100_000, "expiring in stripe {number} does not end");
        }
    }
    steps
}

#[test]
fn expiries_are_returned_as_they_were_set() {
    let mut client = TestClient::new().stopped();
    client.check("HSET h a 1 b 2", ":2");
    client.check("HEXPIRE h 100 FIELDS 2 a x", "*2 :1 :-2");
    client.check("HTTL h FIELDS 3 a b x", "*3 :100 :-1 :-2");
    client.check(&format!("HPEXPIREAT h {FAR} FIELDS 1 a"), "*1 :1");
    client.check("HPEXPIRETIME h FIELDS 1 a", &format!("*1 :{FAR}"));
    client.check("HEXPIRETIME h FIELDS 1 a", &format!("*1 :{}", FAR.div_ceil(1000)));
    client.check("HEXPIREAT h 33177117420 FIELDS 1 b", "*1 :1");
    client.check("HPEXPIRETIME h FIELDS 1 b", "*1 :33177117420000");
    client.check("HPEXPIRE h 100000000 FIELDS 1 b", "*1 :1");
    assert!(
        client.run("HPTTL h FIELDS 1 b").starts_with("*1\r\n:99999")
            || client.run("HTTL h FIELDS 1 b") == "*1\r\n:100000\r\n"
    );
    client.check("OBJECT ENCODING h", "$10 listpackex");
    for line in ["HTTL", "HPTTL", "HEXPIRETIME", "HPEXPIRETIME", "HPERSIST", "HEXPIRE none 1 ", "HPEXPIREAT none 1 "] {
        let line = if line.contains(' ') { line.to_owned() } else { format!("{line} none ") };
        client.check(&format!("{line}FIELDS 2 a b"), "*2 :-2 :-2");
    }
}

#[test]
fn conditions_compare_with_the_current_expiry() {
    let mut client = TestClient::new().stopped();
    client.check("HSET h a 1 b 2", ":2");
    client.check("HEXPIRE h 100 XX FIELDS 1 a", "*1 :0");
    client.check("HEXPIRE h 100 GT FIELDS 1 a", "*1 :0");
    client.check("HEXPIRE h 100 NX FIELDS 1 a", "*1 :1");
    client.check("HEXPIRE h 200 nx FIELDS 2 a b", "*2 :0 :1");
    client.check("HEXPIRE h 300 lt FIELDS 2 a b", "*2 :0 :0");
    client.check("HEXPIRE h 150 GT FIELDS 2 a b", "*2 :1 :0");
    client.check("HEXPIRE h 50 LT FIELDS 1 a", "*1 :1");
    client.check("HEXPIRE h 50 XX FIELDS 1 b", "*1 :1");
    client.check("HTTL h FIELDS 2 a b", "*2 :50 :50");
    client.check("HSET h c 3", ":1");
    client.check("HEXPIRE h 50 LT FIELDS 1 c", "*1 :1");
    client.check(&format!("HPEXPIREAT h {FAR} FIELDS 1 a"), "*1 :1");
    client.check(&format!("HPEXPIREAT h {FAR} GT FIELDS 1 a"), "*1 :0");
    client.check(&format!("HPEXPIREAT h {FAR} LT FIELDS 1 a"), "*1 :0");
}

#[test]
fn a_time_that_has_passed_deletes_the_field() {
    let mut client = TestClient::new();
    client.check("HSET h a 1 b 2", ":2");
    client.check("HEXPIRE h 0 FIELDS 1 a", "*1 :2");
    client.check("HGETALL h", "*2 $1 b $1 2");
    client.check("HPEXPIREAT h 1000 FIELDS 2 b b", "*2 :2 :-2");
    client.check("EXISTS h", ":0");
}

#[test]
fn setting_a_field_removes_its_expiry_but_incrementing_does_not() {
    let mut client = TestClient::new().stopped();
    client.check("HSET h a 1 b 1 c 1", ":3");
    client.check("HEXPIRE h 100 FIELDS 3 a b c", "*3 :1 :1 :1");
    client.check("HSET h a 2", ":0");
    client.check("HINCRBY h b 1", ":2");
    client.check("HINCRBYFLOAT h c 1", "$1 2");
    client.check("HTTL h FIELDS 3 a b c", "*3 :-1 :100 :100");
    client.check("HPERSIST h FIELDS 3 a b x", "*3 :-1 :1 :-2");
    client.check("HTTL h FIELDS 1 b", "*1 :-1");
}

#[test]
fn expired_fields_are_never_returned() {
    for small in [true, false] {
        let mut client = TestClient::new();
        client.check("HSET h a 1 b 2 c 3", ":3");
        if !small {
            client.check(&format!("HSET h long {}", "x".repeat(100)), ":1");
            client.check("HDEL h long", ":1");
        }
        client.check("HPEXPIRE h 1 FIELDS 2 a b", "*2 :1 :1");
        wait_for(&mut client, "HLEN h", ":1");
        client.check("HGETALL h", "*2 $1 c $1 3");
        client.check("HKEYS h", "*1 $1 c");
        client.check("HVALS h", "*1 $1 3");
        client.check("HMGET h a b c", "*3 $-1 $-1 $1 3");
        client.check("HGET h a", "$-1");
        client.check("HEXISTS h a", ":0");
        client.check("HSTRLEN h a", ":0");
        client.check("HSCAN h 0", "*2 $1 0 *2 $1 c $1 3");
        client.check("HRANDFIELD h 10", "*1 $1 c");
        client.check("HRANDFIELD h -2", "*2 $1 c $1 c");
        client.check("HTTL h FIELDS 3 a b c", "*3 :-2 :-2 :-1");
        client.check("HDEL h a", ":0");
        client.check("HSETNX h a 9", ":1");
        client.check("HINCRBY h b 5", ":5");
        client.check("HTTL h FIELDS 2 a b", "*2 :-1 :-1");
    }
}

#[test]
fn a_hash_is_deleted_with_its_last_field() {
    for line in ["EXISTS h", "TYPE h", "HLEN h", "DEL h", "COPY h i", "HDEL h a", "HEXISTS h a", "TOUCH h"] {
        let mut client = TestClient::new();
        client.check("HSET h a 1 b 2", ":2");
        client.check("HPEXPIRE h 1 FIELDS 2 a b", "*2 :1 :1");
        wait_for(&mut client, "HTTL h FIELDS 2 a b", "*2 :-2 :-2");
        client.check(line, if line.starts_with("TYPE") { "+none" } else { ":0" });
        client.check("HSET h a 1", ":1");
        client.check("HLEN h", ":1");
    }
    let mut client = TestClient::new();
    client.check("HSET h a 1", ":1");
    client.check("HPEXPIRE h 1 FIELDS 1 a", "*1 :1");
    wait_for(&mut client, "HTTL h FIELDS 1 a", "*1 :-2");
    client.check("SCAN 0", "*2 $1 0 *0");
    client.check("KEYS *", "*0");
    client.check("RANDOMKEY", "$-1");
    client.check("DBSIZE", ":0");
    client.check("RENAME h i", "-ERR no such key");
}

#[test]
fn expired_fields_are_removed_without_access() {
    for fields in [3, 1_000] {
        let mut client = TestClient::new().stopped();
        for n in 0..fields {
            client.run(&format!("HSET h f{n} value{n}"));
            client.check(&format!("HPEXPIRE h {} FIELDS 1 f{n}", 20_000 + 7 * n), "*1 :1");
        }
        let before = client.node.store.used_bytes();
        expire_all(&client, 10_000, 64);
        assert_eq!(client.node.store.totals().keys[0], 1);
        client.check("HLEN h", &format!(":{fields}"));
        expire_all(&client, 20_000 + 7 * fields / 2 + 300, 64);
        assert!(client.node.store.used_bytes() < before || fields < 10);
        expire_all(&client, 20_000 + 7 * fields + 300, 64);
        assert_eq!(client.node.store.totals().keys[0], 0, "of {fields} fields");
    }
}

#[test]
fn many_expired_fields_are_removed_in_steps() {
    let mut client = TestClient::new().stopped();
    for n in 0..2_000 {
        client.run(&format!("HSET h f{n} v"));
        client.run(&format!("HPEXPIREAT h {} FIELDS 1 f{n}", client.node.clock.now_ms() + 20_000));
    }
    client.check("HSET h stays v", ":1");
    let steps = expire_all(&client, 40_000, 64);
    assert!(steps > 2_000 / 64 - 5, "{steps} steps");
    client.check("HGETALL h", "*2 $5 stays $1 v");
}

#[test]
fn commands_ignore_expired_fields_that_are_still_stored() {
    let mut client = TestClient::new();
    for n in 0..1_000 {
        client.run(&format!("HSET h f{n} 1"));
        client.run(&format!("HPEXPIREAT h {FAR} FIELDS 1 f{n}"));
    }
    let soon = client.node.clock.now_ms() + 1;
    for n in 0..1_000 {
        client.run(&format!("HPEXPIREAT h {soon} LT FIELDS 1 f{n}"));
    }
    wait_for(&mut client, "HGET h f999", "$-1");
    // The first command removes some hundred of them. Each field from f0 to f999 is new, whatever their order in the
    // hash.
    for n in [0, 999, 500, 1, 998] {
        client.check(&format!("HSET h f{n} 2"), ":1");
        client.check(&format!("HINCRBY h f{n} 1"), ":3");
    }
    client.check("HLEN h", ":5");
    client.check("HDEL h f0 f999 f500 f1 f998 f2 f3", ":5");
    client.check("EXISTS h", ":0");
}

#[test]
fn field_expiry_survives_renaming_and_moving_a_hash() {
    let mut client = TestClient::new().stopped();
    client.check("HSET h a 1 b 2", ":2");
    client.check("HEXPIRE h 20 FIELDS 1 a", "*1 :1");
    client.check("COPY h copy", ":1");
    client.check("COPY h copy DB 3", ":1");
    client.check("RENAME h name", "+OK");
    client.check("COPY name moved", ":1");
    client.check("MOVE moved 1", ":1");
    for key in ["copy", "name"] {
        client.check(&format!("HTTL {key} FIELDS 2 a b"), "*2 :20 :-1");
    }
    expire_all(&client, 21_000, 64);
    for key in ["copy", "name"] {
        client.check(&format!("HGETALL {key}"), "*2 $1 b $1 2");
        client.check(&format!("HTTL {key} FIELDS 2 a b"), "*2 :-2 :-1");
    }
    for (db, key) in [(1, "moved"), (3, "copy")] {
        client.session.select(db);
        client.check(&format!("HGETALL {key}"), "*2 $1 b $1 2");
    }
}

#[test]
fn expiries_can_be_delayed_and_brought_forward() {
    let mut client = TestClient::new().stopped();
    client.check("HSET h a 1 b 2 c 3", ":3");
    client.check("HEXPIRE h 20 FIELDS 3 a b c", "*3 :1 :1 :1");
    client.check("HEXPIRE h 1000 FIELDS 1 a", "*1 :1");
    client.check("HPERSIST h FIELDS 1 b", "*1 :1");
    client.check("HEXPIRE h 10 FIELDS 1 c", "*1 :1");
    expire_all(&client, 11_000, 64);
    client.check("HKEYS h", "*2 $1 a $1 b");
    expire_all(&client, 900_000, 64);
    client.check("HKEYS h", "*2 $1 a $1 b");
    expire_all(&client, 1_001_000, 64);
    client.check("HKEYS h", "*1 $1 b");
    client.check("EXPIRE h 10", ":1");
    expire_all(&client, 1_100_000, 64);
    client.check("EXISTS h", ":0");
}

/// Collects the key changes that a store reports.
struct Notes(Arc<Mutex<Vec<KeyChange>>>);

impl KeyChangeListener for Notes {
    fn keys_changed(&self, _: usize, _: u64, changes: &mut Vec<KeyChange>) {
        self.0.lock().expect("no test panics while it holds the lock").append(changes);
    }
}

#[test]
fn expired_fields_publish_events() {
    let mut client = TestClient::without_listener();
    let notes = Arc::new(Mutex::new(Vec::new()));
    client.node.store.set_listener(Box::new(Notes(notes.clone())));
    client.check("HSET h a 1 b 2", ":2");
    client.check("HEXPIRE h 10 FIELDS 1 a", "*1 :1");
    client.check("HEXPIRE h 100 FIELDS 1 b", "*1 :1");
    client.node.store.report_all_changes(true);
    let take_changes = || {
        let changes: Vec<KeyChange> =
            std::mem::take(&mut *notes.lock().expect("no test panics while it holds the lock"));
        changes.into_iter().map(|change| change.kind).collect::<Vec<_>>()
    };
    expire_all(&client, 5_000, 64);
    assert_eq!(take_changes(), []);
    expire_all(&client, 11_000, 64);
    assert_eq!(take_changes(), [ChangeKind::FieldsExpired { is_last: false }]);
    expire_all(&client, 101_000, 64);
    assert_eq!(take_changes(), [ChangeKind::FieldsExpired { is_last: true }]);
    client.check("HSET h a 1", ":1");
    client.check("HPEXPIRE h 1 FIELDS 1 a", "*1 :1");
    take_changes();
    wait_for(&mut client, "EXISTS h", ":0");
    assert_eq!(take_changes(), [ChangeKind::FieldsExpired { is_last: true }]);
}

#[test]
fn invalid_arguments_are_rejected() {
    let mut client = TestClient::new();
    client.check("HSET h a 1", ":1");
    client.check("SET s 1", "+OK");
    let greater = "-ERR Parameter `numFields` should be greater than 0";
    let positive = "-ERR Number of fields must be a positive integer";
    let negative = "-ERR invalid expire time, must be >= 0";
    let no_integer = "-ERR value is not an integer or out of range";
    for (line, error) in [
        ("HEXPIRE s x FIELDS 1 a", WRONG_TYPE),
        ("HEXPIRE h x FIELDS 1 a", no_integer),
        ("HEXPIRE none x FIELDS 1 a", no_integer),
        ("HEXPIRE h -1 FIELDS 1 a", negative),
        ("HPEXPIREAT h -1 FIELDS 1 a", negative),
        ("HEXPIRE h 70368744177 FIELDS 1 a", "-ERR invalid expire time in 'hexpire' command"),
        ("HPEXPIRE h 70368744177663 FIELDS 1 a", "-ERR invalid expire time in 'hpexpire' command"),
        ("HEXPIREAT h 70368744178 FIELDS 1 a", "-ERR invalid expire time in 'hexpireat' command"),
        ("HPEXPIREAT h 70368744177664 FIELDS 1 a", "-ERR invalid expire time in 'hpexpireat' command"),
        ("HEXPIRE h 9223372036854775807 FIELDS 1 a", "-ERR invalid expire time in 'hexpire' command"),
        ("HEXPIRE h 10 FOO 1 a b", "-ERR unknown argument: FOO"),
        ("HEXPIRE h 10 NX XX FIELDS 1 a", "-ERR Multiple condition flags specified"),
        ("HEXPIRE h 10 NX NX NX", "-ERR missing FIELDS argument"),
        ("HEXPIRE h 10 FIELDS 1 a FIELDS", "-ERR FIELDS keyword specified multiple times"),
        ("HEXPIRE h 10 FIELDS 2147483648 a", greater),
        ("HEXPIRE h 10 FIELDS 0 a", greater),
        ("HEXPIRE h 10 FIELDS x a", greater),
        ("HEXPIRE h 10 FIELDS 2 a", "-ERR wrong number of arguments"),
        ("HEXPIRE h 10 FIELDS 1 a b", "-ERR unknown argument: b"),
        ("HEXPIRE h 10 NX FIELDS 1", "-ERR FIELDS requires at least numfields and one field argument"),
        ("HEXPIRE h 10 FIELDS 1", "-ERR wrong number of arguments for 'hexpire' command"),
        ("HTTL s FOO 1 a", WRONG_TYPE),
        ("HTTL h FOO 1 a", MISSING),
        ("HTTL none FOO 1 a", MISSING),
        ("HPTTL h FIELDS -1 a", positive),
        ("HPEXPIRETIME h FIELDS x a", positive),
        ("HEXPIRETIME h FIELDS 2 a", MISMATCH),
        ("HTTL h FIELDS 1", "-ERR wrong number of arguments for 'httl' command"),
        ("HPERSIST s FOO 1 a", WRONG_TYPE),
        ("HPERSIST h FOO 1 a", MISSING),
        ("HPERSIST h FIELDS 0 a", positive),
        ("HPERSIST h FIELDS 2 a", MISMATCH),
    ] {
        client.check(line, error);
    }
    client.check("HPEXPIREAT h 70368744177663 FIELDS 1 a", "*1 :1");
    client.check("HPEXPIRETIME h FIELDS 1 a", "*1 :70368744177663");
}
