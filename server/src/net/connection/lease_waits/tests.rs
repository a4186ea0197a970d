//! Callers that share one connection, under a rule with leases.

mod applications;
mod model;
mod programs;

use crate::net::connection::{Connection, NextAction, WorkerScratch};
use larder_pipeline::maintenance;
use larder_pipeline::testing::TestClient;
use larder_replication::command_encoding::push_command;
use larder_testing::Random;

const START: u64 = 1_700_000_000_000;

/// A connection that many callers share, to a node with a rule for `hot:`. The clock is stopped.
struct SharedConnection {
    connection: Connection,
    scratch: WorkerScratch,
    /// Another connection.
    other: TestClient,
    now_ms: u64,
}

impl SharedConnection {
    fn new(rule: &str) -> SharedConnection {
        let mut other = TestClient::stopped_at(START);
        other.check(&format!("CACHE.RULE SET hot: {rule}"), "+OK");
        SharedConnection::beside(other)
    }

    /// A connection to the node of a client.
    fn beside(other: TestClient) -> SharedConnection {
        let connection = Connection::new(other.connect().session);
        SharedConnection { connection, scratch: WorkerScratch::default(), other, now_ms: START }
    }

    /// Receives bytes in one read. Returns what is sent then.
    fn receive(&mut self, bytes: &[u8]) -> String {
        let engine = self.other.node.clone();
        self.connection.receive(bytes, &engine, &mut self.scratch, &mut engine.barrier.enter(0));
        self.sent()
    }

    /// Checks what is sent after a read of these requests.
    #[track_caller]
    fn check(&mut self, lines: &[&str], expected: &str) {
        let seen = self.receive(&encode(lines));
        assert_eq!(seen, expected, "{lines:?}");
    }

    /// Lets time pass. Returns what is sent then.
    fn pass(&mut self, ms: u64) -> String {
        self.now_ms += ms;
        self.other.clock.stop_at(self.now_ms);
        self.sent()
    }

    /// Does what the owner of the socket does until nothing is left to do. Returns the output.
    fn sent(&mut self) -> String {
        let engine = self.other.node.clone();
        let mut sent = Vec::new();
        loop {
            self.connection.release(&engine);
            while !self.connection.output().is_empty() {
                sent.extend_from_slice(self.connection.output());
                self.connection.sent(self.connection.output().len(), &mut self.scratch);
            }
            match self.connection.next_action() {
                NextAction::Run => {}
                NextAction::Wait { .. } if !self.connection.session.is_blocked(engine.clock.steady_ms()) => {}
                _ => return String::from_utf8_lossy(&sent).trim_end().replace("\r\n", " "),
            }
            self.connection.run(&engine, &mut self.scratch, &mut engine.barrier.enter(0));
        }
    }

    fn stat(&mut self, name: &str) -> u64 {
        let stats = self.other.run("CACHE.STATS hot:");
        let rest = stats.split(&format!("{name}\r\n:")).nth(1).expect("the counter exists");
        rest.split('\r').next().and_then(|number| number.parse().ok()).expect("it is a number")
    }
}

fn encode(lines: &[&str]) -> Vec<u8> {
    let mut bytes = Vec::new();
    lines.iter().for_each(|line| {
        push_command(&mut bytes, line.split(' ').map(str::as_bytes).collect::<Vec<_>>().into_iter());
    });
    bytes
}

/// This reply several times.
fn times(reply: &str, count: usize) -> String {
    vec![reply; count].join(" ")
}

#[test]
fn callers_of_one_connection_wait_for_the_one_that_loads() {
    let mut shared = SharedConnection::new("lease on");
    shared.check(&["GET hot:1"; 300], "$-1");
    shared.pass(50);
    shared.check(&["GET hot:1"; 5], "");
    shared.check(&["SET hot:1 v PX 1000"], &format!("{} +OK", times("$1 v", 304)));
    assert_eq!([shared.stat("leases_granted"), shared.stat("waits"), shared.stat("misses")], [1, 1, 0]);
    // An expired key has no value to serve under this rule.
    shared.pass(1001);
    shared.check(&["GET hot:1"; 300], "$-1");
    shared.other.check("SET hot:1 w", "+OK");
    assert_eq!(shared.sent(), times("$1 w", 299));
}

#[test]
fn one_caller_of_a_stale_key_loads_it() {
    let mut shared = SharedConnection::new("lease on stale-while-revalidate 30s");
    shared.check(&["SET hot:1 old PX 100"], "+OK");
    shared.pass(101);
    shared.check(&["GET hot:1"; 300], &format!("$-1 {}", times("$3 old", 299)));
    shared.check(&["GET hot:1", "MGET hot:1 hot:2", "GETEX hot:1"], "$3 old *2 $3 old $-1 $3 old");
    shared.check(&["MULTI", "GET hot:1", "EXEC"], "+OK +QUEUED *1 $3 old");
    shared.check(&["SET hot:1 new", "GET hot:1"], "+OK $3 new");
}

#[test]
fn an_unrelated_request_ends_the_wait() {
    let mut shared = SharedConnection::new("lease on");
    shared.check(&["GET hot:1", "GET hot:1", "GET hot:1"], "$-1");
    shared.check(&["PING"], "$-1 $-1 +PONG");
    shared.check(&["GET hot:1", "GET hot:1", "PING", "GET hot:1"], "$-1 $-1 +PONG");
    for (line, expected) in [
        ("GET hot:2", "$-1"),
        ("SET hot:2 v", "+OK"),
        ("MGET hot:1", "*1 $-1"),
        ("NOPE x", "-ERR unknown command 'NOPE', with args beginning with: 'x'"),
        ("GET", "-ERR wrong number of arguments for 'get' command"),
        ("SELECT 1", "+OK"),
    ] {
        shared.check(&[line], &format!("$-1 {expected}"));
        shared.check(&["SELECT 0"], "+OK");
        shared.check(&["GET hot:1"], "");
    }
    shared.check(&["MULTI", "GET hot:1", "EXEC"], "$-1 +OK +QUEUED *1 $-1");
    // An inline command, and one that cannot be parsed.
    shared.check(&["GET hot:1"], "");
    assert_eq!(shared.receive(b"PING\r\n"), "$-1 +PONG");
    shared.check(&["GET hot:1"], "");
    assert_eq!(shared.receive(b"*1\r\nx\r\n"), "$-1 -ERR Protocol error: expected '$', got 'x'");
}

#[test]
fn only_a_fill_runs_before_the_reads_that_wait() {
    for (write, reads, reply) in [
        ("SET hot:1 v EX 60", "$1 v", "+OK"),
        ("SETEX hot:1 60 v", "$1 v", "+OK"),
        ("SET hot:1 v GET", "$1 v", "$-1"),
        ("SET hot:1 v NX EX 60", "$1 v", "+OK"),
        ("MSET hot:1 v", "$1 v", "+OK"),
        ("CACHE.SET hot:1 v EX 60", "$1 v", "+OK"),
        // These load nothing, so everybody has to.
        ("MSET hot:1 v hot:2 w", "$-1", "+OK"),
        ("APPEND hot:1 v", "$-1", ":1"),
        ("INCR hot:1", "$-1", ":1"),
        ("DEL hot:1", "$-1", ":0"),
        ("EXPIRE hot:1 10", "$-1", ":0"),
        ("SET hot:1 v EX x", "$-1", "-ERR value is not an integer or out of range"),
    ] {
        let mut shared = SharedConnection::new("lease on");
        shared.check(&["GET hot:1"; 4], "$-1");
        shared.check(&[write, "PING"], &format!("{} {reply} +PONG", times(reads, 3)));
    }
}

#[test]
fn callers_wait_for_the_rules_time_together() {
    let mut shared = SharedConnection::new("lease on lease-wait 200ms");
    shared.check(&["GET hot:1"; 4], "$-1");
    assert_eq!(shared.pass(150), "");
    shared.check(&["GET hot:1"; 2], "");
    assert_eq!(shared.pass(51), times("$-1", 5));
    // No further reader waits for that key.
    shared.check(&["GET hot:1"], "$-1");
    shared.check(&["GET hot:2"; 2], "$-1");
    assert!(
        shared
            .other
            .node
            .clients
            .all()
            .iter()
            .any(|client| client.unblock(larder_engine::clients::UnblockReason::TimedOut))
    );
    assert_eq!(shared.sent(), "$-1");
}

/// The second read may come from the loader. Further ones come from callers to which a pool has lent the connection.
#[test]
fn a_connection_of_one_caller_at_a_time_waits_from_its_third_read_on() {
    let mut shared = SharedConnection::new("lease on stale-while-revalidate 1s");
    shared.check(&["GET hot:1"], "$-1");
    shared.check(&["GET hot:1"], "$-1");
    shared.check(&["GET hot:1"], "");
    assert_eq!(shared.pass(170), "");
    shared.other.check("SET hot:1 v PX 100", "+OK");
    assert_eq!(shared.sent(), "$1 v");
    // An old value needs no wait.
    shared.pass(101);
    shared.check(&["GET hot:1"], "$-1");
    shared.check(&["GET hot:1"], "$1 v");
}

#[test]
fn a_write_passes_no_read_that_waits_for_another_connection() {
    for rule in ["lease on", "lease on lease-blocking on"] {
        for (write, reply) in [("INCR hot:1", ":1"), ("SET hot:1 mine", "+OK")] {
            let mut shared = SharedConnection::new(rule);
            shared.other.check("GET hot:1", "$-1");
            shared.check(&["GET hot:1", write], &format!("$-1 {reply}"));
        }
        // This one was sent before the nil, so it is no fill.
        SharedConnection::new(rule).check(&["GET hot:1", "GET hot:1", "SET hot:1 v"], "$-1 $-1 +OK");
    }
}

#[test]
fn the_next_caller_gets_the_lease_of_a_connection_that_closes() {
    let mut shared = SharedConnection::new("lease on");
    let mut holder = shared.other.connect();
    holder.check("GET hot:1", "$-1");
    shared.check(&["GET hot:1"; 3], "");
    maintenance::disconnect(&shared.other.node, holder.session);
    shared.other.check("PING", "+PONG");
    assert_eq!(shared.sent(), "$-1");
    shared.check(&["SET hot:1 v"], "$1 v $1 v +OK");
}

#[test]
fn a_pipeline_that_has_to_load_one_key_does_not_wait_for_another() {
    let mut shared = SharedConnection::new("lease on");
    shared.other.check("GET hot:b", "$-1");
    shared.check(&["GET hot:a", "GET hot:b"], "$-1 $-1");
    shared.check(&["GET hot:b"], "");
}

#[test]
fn with_lease_blocking_other_reads_wait_and_the_fill_passes_them() {
    let mut shared = SharedConnection::new("lease on lease-blocking on");
    shared.check(&["GET hot:1", "INCR n", "GET hot:1", "GET n"], "$-1 :1");
    shared.check(&["GET hot:1", "PING", "GET hot:1"], "");
    shared.check(&["SET hot:1 v GET", "INCR n"], "$1 v $1 1 $1 v +PONG $1 v $-1 :2");
    assert_eq!([shared.stat("leases_granted"), shared.stat("misses")], [1, 0]);
}

#[test]
fn with_lease_blocking_each_fill_runs_once_among_waits_for_several_keys() {
    let mut shared = SharedConnection::new("lease on lease-blocking on");
    shared.check(&["GET hot:a", "GET hot:b", "GET hot:a", "GET hot:b", "GET hot:a"], "$-1 $-1");
    shared.check(&["SET hot:a x GET"], "$1 x");
    shared.check(&["SET hot:b y GET", "GET hot:a"], "$1 y $1 x $-1 $-1 $1 x");
}

#[test]
fn the_waits_of_a_connection_do_not_add_up() {
    let mut shared = SharedConnection::new("lease on lease-blocking on lease-wait 1s");
    let reads: Vec<String> = (0..8).map(|number| format!("GET hot:{number}")).collect();
    reads.iter().for_each(|read| shared.other.check(read, "$-1"));
    shared.check(&reads.iter().map(String::as_str).chain(["PING"]).collect::<Vec<_>>(), "");
    assert_eq!([shared.pass(999), shared.pass(2)], [String::new(), format!("{} +PONG", times("$-1", 8))]);
    shared.check(&["GET hot:0"], "");
    assert_eq!(shared.pass(999), "", "the next request has the whole budget");
}

/// Two connections that each hold one key's lease, and wait for the other's.
fn crossed(rule: &str) -> [SharedConnection; 2] {
    let mut one = SharedConnection::new(rule);
    let mut two = SharedConnection::beside(one.other.connect());
    one.check(&["GET hot:a"], "$-1");
    two.check(&["GET hot:b"], "$-1");
    one.check(&["GET hot:b"], "");
    two.check(&["GET hot:a"], "");
    [one, two]
}

#[test]
fn two_keys_do_not_deadlock() {
    let [mut one, mut two] = crossed("lease on lease-wait 3s lease-blocking on");
    one.check(&["SET hot:a x"], "");
    assert_eq!(two.sent(), "$1 x");
    two.check(&["SET hot:b y"], "+OK");
    assert_eq!(one.sent(), "$1 y +OK");
    // Callers that need the other key for their own value can send nothing.
    let [mut one, mut two] = crossed("lease on lease-wait 3s");
    assert_eq!([two.pass(200), one.sent()], ["$-1", ""]);
}

#[test]
fn with_lease_blocking_no_write_overtakes_what_it_depends_on() {
    for (lines, expected) in [
        (&["SELECT 1", "SET hot:1 v", "SELECT 0", "EXISTS hot:1"][..], "+OK +OK +OK :0"),
        (&["SET data new", "SET hot:1 ready"], "+OK +OK"),
        (&["FLUSHDB", "SET hot:1 v", "EXISTS hot:1"], "+OK +OK :1"),
        (&["CACHE.CLEAR hot:", "SET hot:1 v", "EXISTS hot:1"], "+OK +OK :1"),
        (&["MULTI", "SET hot:1 v", "DISCARD", "EXISTS hot:1"], "+OK +QUEUED +OK :0"),
        (&["MULTI", "SET hot:1 v", "EXEC"], "+OK +QUEUED *1 +OK"),
    ] {
        // A flush would otherwise outdate the value.
        let mut shared = SharedConnection::new("lease on lease-blocking on shorten-doubtful off");
        shared.check(&["GET hot:1"; 2], "$-1");
        shared.check(lines, &format!("$-1 {expected}"));
    }
}

#[test]
fn with_lease_mget_a_read_of_several_keys_waits_and_then_takes_leases() {
    let mut shared = SharedConnection::new("lease on lease-mget on");
    shared.other.check("MGET hot:a hot:b", "*2 $-1 $-1");
    shared.check(&["MGET hot:a hot:b hot:c other"], "");
    shared.other.check("SET hot:a 1", "+OK");
    assert_eq!(shared.sent(), "");
    shared.other.check("SET hot:b 2", "+OK");
    assert_eq!(shared.sent(), "*4 $1 1 $1 2 $-1 $-1");
    assert_eq!(shared.stat("leases_granted"), 3);
    // A wait that runs out gives the values that there are.
    shared.other.check("MGET hot:d", "*1 $-1");
    shared.check(&["MGET hot:a hot:d"], "");
    assert_eq!(shared.pass(901), "*2 $1 1 $-1");
}

#[test]
fn a_load_that_is_suddenly_slow_runs_a_few_times() {
    for (rule, load_ms, loads) in [("lease on", 600, 4), ("lease on lease-wait 5s", 2000, 1)] {
        let mut shared = SharedConnection::new(rule);
        for number in 0..10 {
            shared.other.check(&format!("GET hot:{number}"), "$-1");
            shared.pass(5);
            shared.other.check(&format!("SET hot:{number} v"), "+OK");
        }
        let mut pool: Vec<_> = (0..10).map(|_| SharedConnection::beside(shared.other.connect())).collect();
        let mut sent = shared.receive(&encode(&["GET hot:slow"; 10]));
        pool.iter_mut().for_each(|caller| caller.check(&["GET hot:slow"], ""));
        for step in (0..load_ms / 10).rev() {
            if step == 0 {
                shared.other.check("SET hot:slow v", "+OK");
            }
            sent += &shared.pass(10);
            sent.extend(pool.iter_mut().map(SharedConnection::sent));
        }
        assert_eq!([sent.matches("$-1").count(), sent.matches("$1 v").count()], [loads, 20 - loads], "{rule}");
    }
}

#[test]
fn the_first_interval_follows_the_last_load_of_the_key() {
    for (rule, first_ms) in [("lease on", 900), ("lease on lease-wait-max 4s", 1200)] {
        let mut shared = SharedConnection::new(rule);
        shared.other.check("GET hot:slow", "$-1");
        shared.pass(600);
        shared.other.check("SET hot:slow v", "+OK");
        shared.other.check("DEL hot:slow", ":1");
        // The last of these follows a load that has set nothing.
        for (key, wait_ms) in [("slow", first_ms), ("absent", 60), ("slow", 60)] {
            shared.other.check(&format!("GET hot:{key}"), "$-1");
            shared.check(&[&format!("GET hot:{key}")], "");
            assert_eq!(
                [shared.pass(wait_ms - 1), shared.pass(1), shared.pass(10_000)],
                ["", "$-1", ""],
                "{rule}: {key}"
            );
        }
    }
}

/// The first write may as well come from the load before the deletion, and so may the second if it differs.
#[test]
fn a_row_that_appears_after_a_miss_on_the_same_connection_is_cached_by_its_third_load() {
    for loads in [&[("a", 0), ("b", 0), ("c", 1)][..], &[("v", 0), ("v", 1)]] {
        let mut shared = SharedConnection::new("lease on");
        shared.check(&["GET hot:1"], "$-1");
        shared.pass(1000);
        shared.check(&["DEL hot:1"], ":0");
        for (value, exists) in loads {
            shared.check(&["GET hot:1"], "$-1");
            shared.check(&[&format!("SET hot:1 {value} EX 60"), "EXISTS hot:1"], &format!("+OK :{exists}"));
        }
    }
}

/// Lends `size` connections to callers that each read a key, as a pool does. Returns how long it takes until a connection is free
/// although no caller is left, and how many have got nil.
fn drain_pool(rule: &str, size: usize, callers: usize, keys: usize) -> (u64, usize) {
    let first = SharedConnection::new(rule);
    let mut pool: Vec<_> = (1..size).map(|_| (SharedConnection::beside(first.other.connect()), false)).collect();
    pool.insert(0, (first, false));
    let mut queue = (0..callers).map(|caller| format!("GET hot:{}", caller / 3 % keys));
    let mut nils = 0;
    for elapsed_ms in 0..5000 {
        for (connection, is_lent) in &mut pool {
            let mut sent = connection.pass(u64::from(elapsed_ms > 0));
            while !*is_lent || !sent.is_empty() {
                nils += usize::from(*is_lent);
                let Some(read) = queue.next() else { return (elapsed_ms, nils) };
                *is_lent = true;
                sent = connection.receive(&encode(&[&read]));
            }
        }
    }
    panic!("the pool stays full");
}

#[test]
fn waiting_reads_do_not_keep_the_loader_from_its_pool() {
    for rule in ["lease on", "lease on lease-wait 4s"] {
        for keys in [1, 5] {
            let (elapsed_ms, _) = drain_pool(rule, 8, 100, keys);
            assert!(elapsed_ms <= 45, "{rule}, {keys} keys: {elapsed_ms} ms");
        }
        assert_eq!(drain_pool(rule, 8, 9, 1), (0, 2), "{rule}: a pool with room");
        let (elapsed_ms, _) = drain_pool(rule, 1, 5, 1);
        assert!(elapsed_ms <= 400, "{rule}, one connection: {elapsed_ms} ms");
    }
}

#[test]
fn the_waits_of_other_pools_on_its_host_do_not_hide_that_a_pool_is_full() {
    let mut full = SharedConnection::new("lease on lease-wait 4s");
    full.other.check("CACHE.RULE SET slow: lease on lease-wait 9s", "+OK");
    full.other.check("GET slow:1", "$-1");
    full.check(&["GET hot:1"], "$-1");
    full.check(&["GET hot:1"], "$-1");
    full.check(&["GET hot:1"], "");
    let mut others = Vec::new();
    for elapsed_ms in (20..=200).step_by(20) {
        let mut other = SharedConnection::beside(full.other.connect());
        other.check(&["GET slow:1"], "");
        others.push(other);
        let sent: String = (0..20).map(|_| full.pass(1)).collect();
        assert_eq!(sent, if elapsed_ms == 200 { "$-1" } else { "" }, "after {elapsed_ms} ms");
    }
    full.check(&["GET hot:1"], "$-1");
}

#[test]
fn the_second_read_waits_once_it_is_known_to_come_from_another_caller() {
    for (writes, expected) in [(1, "$-1"), (2, "")] {
        let mut lent = SharedConnection::new("lease on");
        for _ in 0..2 {
            lent.check(&["GET hot:1"], "$-1");
        }
        for _ in 0..writes {
            lent.check(&["SET hot:1 v"], "+OK");
        }
        lent.check(&["GET hot:2"], "$-1");
        lent.check(&["GET hot:2"], expected);
    }
}

/// dogpile.cache reads, takes a lock in its process, and reads again.
#[test]
fn a_client_that_reads_twice_loads_once_after_each_deletion() {
    let mut first = SharedConnection::new("lease on");
    let mut waiter = SharedConnection::beside(first.other.connect());
    for _ in 0..3 {
        first.other.run("DEL hot:1");
        for _ in 0..2 {
            first.check(&["GET hot:1"], "$-1");
        }
        waiter.check(&["GET hot:1"], "");
        first.check(&["SET hot:1 v"], "+OK");
        assert_eq!(waiter.sent(), "$1 v");
    }
}

/// A shared connection whose callers have read two keys twice before each write.
fn rereading(rule: &str) -> SharedConnection {
    let mut shared = SharedConnection::new(rule);
    for key in ["hot:a", "hot:b"] {
        let read = format!("GET {key}");
        shared.check(&[&read, &read, "PING"], "$-1 $-1 +PONG");
        shared.check(&[&format!("SET {key} old PX 100")], "+OK");
        shared.pass(1000);
    }
    shared
}

#[test]
fn a_client_that_reads_twice_refreshes_a_stale_value() {
    let mut shared = rereading("lease on stale-while-revalidate 1m");
    shared.check(&["GET hot:a"], "$-1");
    shared.other.check("GET hot:a", "$3 old");
    shared.check(&["GET hot:a"], "$-1");
}

#[test]
fn a_lone_client_that_reads_twice_refreshes_a_stale_value() {
    let mut lone = SharedConnection::new("lease on stale-while-revalidate 1m");
    for key in ["hot:a", "hot:b", "hot:a"] {
        for _ in 0..2 {
            lone.check(&[&format!("GET {key}")], "$-1");
        }
        lone.check(&[&format!("SET {key} v PX 100")], "+OK");
        lone.pass(1000);
    }
    for expected in ["$-1", "$-1", "$1 v"] {
        lone.check(&["GET hot:b"], expected);
    }
}

#[test]
fn a_client_that_reads_twice_is_known_only_until_it_loads_otherwise() {
    for (keys, callers) in [(8, 1), (1, 3)] {
        let mut shared = rereading("lease on");
        // Another key is being watched.
        shared.check(&["GET hot:c", "GET hot:c", "SET hot:c v"], "$-1 $-1 +OK");
        for key in 0..keys {
            shared.check(&vec![format!("GET hot:plain:{key}").as_str(); callers], &times("$-1", callers));
            shared.check(&vec![format!("SET hot:plain:{key} v").as_str(); callers], &times("+OK", callers));
        }
        shared.check(&["GET hot:2"; 3], "$-1");
    }
}

#[test]
fn a_load_after_failed_ones_leaves_the_next_herd_protected() {
    let mut shared = SharedConnection::new("lease on");
    shared.check(&["GET hot:1"; 4], "$-1");
    assert_eq!([shared.pass(60), shared.pass(120), shared.pass(240)], ["$-1"; 3]);
    shared.check(&["SET hot:1 v"], "+OK");
    shared.pass(2000);
    shared.check(&["GET hot:2"; 3], "$-1");
}

/// Other waits of the host make its probes for a full pool come early.
#[test]
fn a_lone_reader_of_a_key_that_is_never_set_waits_four_times_at_most() {
    for rule in ["lease on", "lease on lease-wait-max 400ms", "lease on lease-wait-max 200ms"] {
        let waits = waits_of_lone_reader(rule);
        assert!((1..=4).contains(&waits), "{rule}: {waits}");
    }
}

/// How often it waits for a key, while other connections of its host wait for another.
fn waits_of_lone_reader(rule: &str) -> usize {
    let mut lone = SharedConnection::new(rule);
    lone.other.check("CACHE.RULE SET slow: lease on lease-wait 9s", "+OK");
    lone.other.check("GET slow:1", "$-1");
    let mut others: Vec<_> = (0..9).map(|_| SharedConnection::beside(lone.other.connect())).collect();
    let mut waits = 0;
    for other in &mut others {
        other.check(&["GET slow:1"], "");
        let mut sent = lone.receive(&encode(&["GET hot:1"]));
        waits += usize::from(sent.is_empty());
        while sent.is_empty() {
            sent = lone.pass(1);
        }
        lone.pass(11);
    }
    waits
}

#[test]
fn no_old_value_stays_whether_a_second_read_is_the_same_load_or_another() {
    for (before, writes) in [(None, 1), (None, 2), (Some("SET hot:1 old"), 1)] {
        let mut twice = SharedConnection::new("lease on");
        for _ in 0..2 {
            twice.check(&["GET hot:1"], "$-1");
        }
        if let Some(write) = before {
            twice.check(&[write], "+OK");
        }
        twice.other.run("DEL hot:1");
        for _ in 0..writes {
            twice.check(&["SET hot:1 old", "EXISTS hot:1"], "+OK :0");
        }
        twice.check(&["GET hot:1"], "$-1");
        twice.check(&["SET hot:1 new", "GET hot:1"], "+OK $3 new");
    }
}

/// Callers that merge their loads within the process all get nil, and only one writes.
#[test]
fn a_load_that_was_overtaken_long_before_a_purge_owes_no_write() {
    for (before_ms, after_ms, exists) in [(1100, 0, 1), (900, 5000, 0)] {
        let mut merged = SharedConnection::new("lease on");
        merged.check(&["GET hot:1", "GET hot:1", "GET hot:1", "PING"], "$-1 $-1 $-1 +PONG");
        merged.check(&["SET hot:1 v"], "+OK");
        let engine = merged.other.node.clone();
        for (pause_ms, command) in [(before_ms, "DEL hot:1"), (after_ms, "PING")] {
            merged.pass(pause_ms);
            engine.key_watchers.remove_ended_leases(&engine.store, engine.clock.steady_ms());
            merged.other.run(command);
        }
        merged.check(&["GET hot:1"], "$-1");
        merged.check(&["SET hot:1 w", "EXISTS hot:1"], &format!("+OK :{exists}"));
    }
}

#[test]
fn a_released_client_that_reads_twice_waits_once() {
    let mut late = SharedConnection::new("lease on");
    late.other.check("GET hot:1", "$-1");
    late.check(&["GET hot:1"], "");
    assert_eq!(late.pass(60), "$-1");
    late.check(&["GET hot:1"], "$-1");
}

#[test]
fn the_first_interval_remembers_a_slow_load_of_an_earlier_version() {
    let key = |version: u32| format!("hot:query-605789b93f8cb387f9c8445b1e0ee8e1-2027010112000000{version}");
    let mut shared = SharedConnection::new("lease on");
    for (version, load_ms) in [(1, 400), (2, 5)] {
        shared.other.check(&format!("GET {}", key(version)), "$-1");
        shared.pass(load_ms);
        shared.other.check(&format!("SET {} v", key(version)), "+OK");
    }
    shared.other.check(&format!("GET {}", key(3)), "$-1");
    shared.check(&[&format!("GET {}", key(3))], "");
    assert_eq!([shared.pass(599), shared.pass(1)], ["", "$-1"]);
}

#[test]
fn a_pool_with_room_is_probed_once() {
    let first = SharedConnection::new("lease on lease-wait 1s");
    let mut pool: Vec<_> = (0..6).map(|_| SharedConnection::beside(first.other.connect())).collect();
    for (key, probed) in [("hot:1", "$-1"), ("hot:2", "")] {
        let read = format!("GET {key}");
        pool[0].check(&[&read], "$-1");
        pool[0].check(&[&read], "$-1");
        for connection in &mut pool {
            connection.check(&[&read], "");
        }
        assert_eq!(pool[0].pass(300), probed);
        first.other.connect().check(&format!("SET {key} v"), "+OK");
        for connection in &mut pool[1..] {
            assert_eq!(connection.sent(), "$1 v");
        }
        pool[0].pass(300);
    }
}

#[test]
fn the_readers_of_a_page_of_django_wait_for_both_of_its_keys() {
    const PAGE: &str = "hot:views.decorators.cache.cache_page.1";
    let mut reader = SharedConnection::new("lease on");
    reader.other.check("GET hot:header", "$-1");
    reader.pass(10);
    reader.check(&["GET hot:header"], "");
    reader.other.check("SET hot:header h", "+OK");
    assert_eq!(reader.sent(), "$1 h");
    reader.check(&[&format!("GET {PAGE}")], "");
    reader.other.check(&format!("SET {PAGE} p"), "+OK");
    assert_eq!(reader.sent(), "$1 p");
    // Another variant of the page may never come.
    reader.check(&[&format!("GET {PAGE}2")], "");
    assert_eq!(reader.pass(100), "$-1");
}

#[test]
fn a_fill_passes_no_read_that_changes_a_ttl() {
    let mut shared = SharedConnection::new("lease on");
    shared.check(&["GET hot:1", "GETEX hot:1 PERSIST"], "$-1");
    shared.check(&["SET hot:1 v NX EX 60", "TTL hot:1"], "$-1 +OK :60");
}

#[test]
fn a_nil_that_ends_a_wait_counts_for_the_deletion_race() {
    for (rule, behind) in [("lease on", None), ("lease on lease-wait 100ms", None), ("lease on", Some("SET o 1"))] {
        let mut late = SharedConnection::new(rule);
        late.other.check("GET hot:1", "$-1");
        late.check(&["GET hot:1"], "");
        assert!((late.receive(&encode(behind.as_slice())) + &late.pass(101)).starts_with("$-1"));
        late.other.check("SET hot:1 old EX 300", "+OK");
        late.other.check("DEL hot:1", ":1");
        late.check(&["SET hot:1 old EX 300", "PTTL hot:1"], "+OK :-2");
    }
}

#[test]
fn a_reader_that_waits_gets_no_value_from_before_a_deletion() {
    let mut reader = SharedConnection::new("lease on");
    let mut second = reader.other.connect();
    reader.other.check("GET hot:1", "$-1");
    second.check("DEL hot:1", ":0");
    second.check("GET hot:1", "$-1");
    reader.check(&["GET hot:1"], "");
    reader.other.check("SET hot:1 old EX 300", "+OK");
    assert_eq!(reader.sent(), "");
    second.check("SET hot:1 new EX 300", "+OK");
    assert_eq!(reader.sent(), "$3 new");
}

#[test]
fn a_long_value_may_arrive_in_pieces() {
    let mut shared = SharedConnection::new("lease on");
    shared.check(&["GET hot:1"; 3], "$-1");
    let value = "x".repeat(300_000);
    let set = encode(&[&format!("SET hot:1 {value}")]);
    let mut sent = String::new();
    for piece in set.chunks(7000) {
        assert_eq!(sent, "");
        sent = shared.receive(piece);
    }
    assert_eq!(sent, format!("{} +OK", times(&format!("$300000 {value}"), 2)));
}

#[test]
fn the_reads_and_the_write_wait_for_replicas() {
    let mut shared = SharedConnection::new("lease on");
    let engine = shared.other.node.clone();
    let replica_info = larder_engine::replication::ReplicaInfo {
        client: shared.other.connect().session.client.clone(),
        host: "h".into(),
        port: 1,
        never_acks: false,
        node: None,
    };
    let replica =
        engine.barrier.run_exclusive(|| engine.replication.attach_for_full_resync(&engine.store, replica_info)).number;
    engine.replication.set_phase(replica, larder_engine::replication::ReplicaPhase::Online);
    shared.check(&["CLIENT DURABILITY quorum"], "+OK");
    shared.check(&["GET hot:1"; 3], "$-1");
    shared.check(&["SET hot:1 v"], "");
    shared.check(&["PING"], "");
    engine.replication.record_ack(replica, engine.replication.offset());
    assert_eq!(shared.sent(), "$1 v $1 v +OK +PONG");
}

/// Every request gets one reply, in order, however the requests are split into reads and whatever another client does.
#[test]
fn replies_keep_their_order() {
    const RULES: [&str; 3] =
        ["lease on", "lease on stale-while-revalidate 1s", "lease on lease-blocking on lease-mget on"];
    for seed in larder_testing::seeds(300) {
        let mut random = Random::new(seed);
        let mut shared = SharedConnection::new(RULES[seed as usize % RULES.len()]);
        let (mut lines, mut bytes) = (Vec::new(), Vec::new());
        for number in 0..150 {
            let key = random.below(2);
            let line = match random.below(20) {
                0..12 => format!("GET hot:{}", usize::from(random.below(12) == 0)),
                12 => format!("SET hot:{key} {number} PX 300"),
                13 => format!("SET hot:{key} {number} GET"),
                14 => format!("GETEX hot:{key}"),
                15 => format!("DEL hot:{key}"),
                _ => format!("ECHO e{number}"),
            };
            bytes.extend(encode(&[&line]));
            lines.push(line);
        }
        let (mut at, mut sent) = (0, String::new());
        while at < bytes.len() {
            let end = (at + 1 + random.below(400)).min(bytes.len());
            sent += &format!("{} ", shared.receive(&bytes[at..end]));
            at = end;
            match random.below(8) {
                0 => _ = shared.other.run("SET hot:0 other PX 300"),
                1 => _ = shared.other.run("GET hot:0"),
                2 => sent += &format!("{} ", shared.pass(random.below(700) as u64)),
                _ => {}
            }
            sent += &format!("{} ", shared.sent());
        }
        sent += &shared.pass(901);
        let mut words = sent.split_whitespace();
        for line in &lines {
            let context = || format!("seed {seed}, {line}: {sent}");
            let head = words.next().unwrap_or_else(|| panic!("no reply: {}", context()));
            let value = if head.starts_with('$') && head != "$-1" { words.next() } else { None };
            match line.split(' ').next().expect("it has a command") {
                "ECHO" => assert_eq!(value, Some(&line[5..]), "{}", context()),
                "DEL" => assert!(head.starts_with(':'), "{}", context()),
                "SET" if !line.ends_with("GET") => assert_eq!(head, "+OK", "{}", context()),
                _ => assert!(
                    head.starts_with('$') && !value.is_some_and(|value| value.starts_with('e')),
                    "{}",
                    context()
                ),
            }
        }
        assert_eq!(words.next(), None, "seed {seed}");
    }
}

#[test]
fn a_write_of_several_keys_overtakes_no_request_for_the_others() {
    for (lines, replies, other) in [
        (&["GET hot:1", "SET o 1", "DEL hot:1 o"][..], "$-1 +OK :1", "$-1"),
        (&["GET hot:1", "SET o 1", "MSET hot:1 v o 2"][..], "$-1 +OK +OK", "$1 2"),
        (&["GET hot:1", "SET o 1", "RENAME o hot:1"][..], "$-1 +OK +OK", "$-1"),
        (&["MGET o hot:1", "MSET hot:1 v o 2"][..], "*2 $1 0 $-1 +OK", "$1 2"),
        (&["GET hot:1", "MSET hot:1 v o 2"][..], "$-1 +OK", "$1 2"),
    ] {
        let mut shared = SharedConnection::new("lease on lease-blocking on lease-mget on");
        shared.other.check("SET o 0", "+OK");
        shared.other.check("GET hot:1", "$-1");
        shared.check(lines, replies);
        shared.other.check("GET o", other);
    }
}

#[test]
fn a_write_overtakes_no_script_without_declared_keys() {
    let mut shared = SharedConnection::new("lease on lease-blocking on");
    shared.other.check("GET hot:1", "$-1");
    shared.check(&["GET hot:1", "EVAL redis.call('set','hot:1','a') 0", "SET hot:1 b"], "$-1 $-1 +OK");
    shared.other.check("GET hot:1", "$1 b");
}

/// Django's `set_many` writes that way.
#[test]
fn a_value_that_gets_its_ttl_afterwards_is_not_taken_for_a_lock() {
    let mut old = SharedConnection::new("lease on");
    old.check(&["GET hot:1"], "$-1");
    old.other.check("DEL hot:1", ":0");
    old.other.check("GET hot:1", "$-1");
    old.other.check("SET hot:1 new", "+OK");
    old.other.check("EXPIRE hot:1 300", ":1");
    old.check(&["SET hot:1 old EX 300"], "+OK");
    old.other.check("EXISTS hot:1", ":0");
}
