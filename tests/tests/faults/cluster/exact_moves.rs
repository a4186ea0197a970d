//! A slot arrives as its old owner had it, whatever happens to its keys and its target meanwhile.

use crate::cluster::load::pause;
use crate::cluster::moves::wait_until_even;
use crate::cluster::{side_by_side, under_load};
use larder_tests::cluster::{Cluster, WAIT_MAX};
use larder_tests::wait_until;
use std::time::{Duration, Instant};

/// Two shards, and a slot that is going to move between them.
pub struct SlotMove {
    pub cluster: Cluster,
    pub source: usize,
    pub target: usize,
}

impl SlotMove {
    /// The source is the owner of `{b}`.
    pub fn prepare(replicas: usize) -> SlotMove {
        let count = replicas.to_string();
        let flags = [("--cluster-replicas", count.as_str()), ("--enable-debug-command", "local")];
        let cluster = Cluster::start(2 + 2 * replicas, &flags);
        wait_until_even(&cluster, 2);
        cluster.wait_until_healthy();
        let source = cluster.primary_of("{b}");
        let mut owners = (0..).map(|number| cluster.primary_of(&format!("key:{number}")));
        let target = owners.find(|owner| *owner != source).expect("there is another shard");
        SlotMove { cluster, source, target }
    }

    /// Starts to move the slot of a key.
    fn start(&self, key: &str) {
        let mut target = self.cluster.client(self.target);
        let slot = target.int(&format!("CLUSTER KEYSLOT {key}"));
        target.check(&format!("CLUSTER SETSLOT {slot} NODE {}", self.cluster.id(self.target)), "OK");
    }

    /// Moves the slot of `{b}`. Calls `meanwhile` when the target has its keys, and gets no further writes for now.
    pub fn run_stalled(&self, meanwhile: impl FnOnce()) {
        let mut source = self.cluster.client(self.source);
        source.check("DEBUG MOVE-STOP confirmed", "OK");
        self.start("{b}");
        self.cluster.wait_for_log(self.source, "MOVE-STOP: the move to ");
        meanwhile();
        source.check("DEBUG MOVE-STOP off", "OK");
        let mut target = self.cluster.client(self.target);
        wait_until("the target serves the slot", || !target.call("EXISTS {b}").is_error());
    }
}

#[test]
fn renewals_that_reach_the_target_late_keep_their_keys_and_fields() {
    let _permit = side_by_side();
    let moving = SlotMove::prepare(1);
    let mut source = moving.cluster.client(moving.source);
    source.check("MSET {b}counter 1 {b}ended 1", "OK");
    source.check("HSET {b}hash renewed 1 ended 1", "2");
    moving.run_stalled(|| {
        // The clock stands still in a transaction, so these renewals are in time.
        source.check("MULTI", "OK");
        for command in [
            "SET {b}lock mine NX PX 1",
            "PEXPIRE {b}counter 1",
            "PEXPIRE {b}ended 1",
            "HPEXPIRE {b}hash 1 FIELDS 2 renewed ended",
            "INCR {b}counter",
            "HINCRBY {b}hash renewed 1",
            "PEXPIREAT {b}lock 4000000000000",
            "PERSIST {b}counter",
            "HEXPIRE {b}hash 9000 FIELDS 1 renewed",
        ] {
            source.check(command, "QUEUED");
        }
        assert!(!source.call("EXEC").is_error());
        wait_until("the first TTLs are over", || source.int("EXISTS {b}ended") == 0);
    });
    for node in moving.cluster.replicas_of(moving.target).into_iter().chain([moving.target]) {
        let mut client = moving.cluster.client(node);
        client.check("READONLY", "OK");
        wait_until("the node knows the new owner", || !client.call("EXISTS {b}").is_error());
        client.check("PEXPIRETIME {b}lock", "4000000000000");
        assert_eq!(client.call("GET {b}counter").as_int(), Some(2));
        assert_eq!(client.call("HGET {b}hash renewed").as_int(), Some(2));
        client.check("HEXISTS {b}hash ended", "0");
        client.check("EXISTS {b}ended", "0");
    }
}

#[test]
fn a_source_that_stops_before_it_learns_the_end_of_a_move_acknowledges_no_write_that_the_target_lacks() {
    let _permit = side_by_side();
    let flags = [("--cluster-replicas", "0"), ("--enable-debug-command", "local"), ("--save", "3600 1")];
    let cluster = Cluster::start(3, &flags);
    wait_until_even(&cluster, 3);
    let source = cluster.primary_of("{b}");
    let others = [(source + 1) % 3, (source + 2) % 3];
    let mut moving = SlotMove { cluster, source, target: others[0] };
    let mut client = moving.cluster.client(source);
    client.check("SET {b}session ann", "OK");
    client.check("DEBUG MOVE-STOP brought", "OK");
    moving.start("{b}");
    let cluster = &mut moving.cluster;
    cluster.wait_for_log(source, "is paused after CaughtUp");
    for node in others {
        cluster.pause(node);
    }
    client.check("DEBUG MOVE-STOP asked", "OK");
    cluster.wait_for_log(source, "is paused after EndRequested");
    let mut operator = cluster.client(source);
    operator.send("SHUTDOWN NOW");
    // A stopping node serves a connection for as long as it is busy.
    let until = Instant::now() + Duration::from_millis(300);
    while Instant::now() < until && !client.is_closed() {}
    let is_deleted = client.connection().call(&["DEL", "{b}session"]).is_ok_and(|reply| !reply.is_error());
    for node in others {
        cluster.resume(node);
    }
    cluster.stop(source);
    cluster.run(source);
    cluster.wait_until("the slot has moved", |cluster| cluster.primary_of("{b}") == moving.target);
    let (exists, _) = cluster.cluster_client().call(WAIT_MAX, &["EXISTS", "{b}session"]);
    assert_eq!(exists.as_int(), Some(i64::from(!is_deleted)));
}

#[test]
fn a_flush_of_the_target_spares_the_slots_that_it_does_not_own_yet() {
    let _permit = side_by_side();
    let moving = SlotMove::prepare(0);
    let mut source = moving.cluster.client(moving.source);
    let mut target = moving.cluster.client(moving.target);
    source.check("RPUSH {b}list before", "1");
    moving.run_stalled(|| {
        target.check("EVAL \"return #redis.call('KEYS', '*') + #redis.call('SCAN', 0)[2]\" 0", "0");
        target.check("FLUSHALL", "OK");
        source.check("RPUSH {b}list after", "2");
    });
    target.check("LLEN {b}list", "2");
}

#[test]
fn a_key_that_the_target_evicts_does_not_return_in_part() {
    let _permit = side_by_side();
    let moving = SlotMove::prepare(0);
    let mut source = moving.cluster.client(moving.source);
    let mut target = moving.cluster.client(moving.target);
    source.check("HSET {b}user name ann", "1");
    moving.run_stalled(|| {
        target.check("CONFIG SET maxmemory 1 maxmemory-policy allkeys-lru", "OK");
        wait_until("the key is evicted", || target.int("DBSIZE") == 0);
        target.check("CONFIG SET maxmemory 0", "OK");
        source.check("HSET {b}user seen 1", "1");
        source.check("SET {b}other kept", "OK");
    });
    target.check("EXISTS {b}user", "0");
    target.check("GET {b}other", "kept");
}

#[test]
fn large_keys_move_under_steady_commands_that_also_use_another_slot() {
    let _permit = under_load();
    let moving = SlotMove::prepare(0);
    let mut source = moving.cluster.client(moving.source);
    let mut target = moving.cluster.client(moving.target);
    source.check("CONFIG SET routing forward", "OK");
    let tags = (0..).map(|number| format!("{{t{number}}}"));
    let mut tags = tags.filter(|tag| moving.cluster.primary_of(tag) == moving.source);
    // `@` moves and `#` stays. Only the last case needs new copies.
    for (fill, commands, is_replayed) in [
        ("RPUSH", ["LMOVE @ # LEFT RIGHT", "BLMOVE # @ LEFT RIGHT 0"], true),
        ("SADD", ["SMOVE @ # member", "SMOVE # @ member"], true),
        ("SADD", ["SADD # member", "SINTERSTORE # # @"], true),
        ("RPUSH", ["RENAME @ #", "RENAME # @"], false),
    ] {
        let key = tags.next().expect("a tag");
        let other = tags.next().expect("a tag");
        let elements: String = (0..3000).map(|number| format!(" {number:01000}")).collect();
        source.check(&format!("{fill} {key}{elements} member"), "3001");
        let read = if fill == "SADD" { format!("SCARD {key}") } else { format!("LPOS {key} member") };
        let mut expected = source.int(&read);
        moving.start(&key);
        let until = Instant::now() + WAIT_MAX;
        while target.call(&format!("EXISTS {key}")).is_error() {
            assert!(Instant::now() < until, "the slot does not move under {commands:?}");
            source.check("MULTI", "OK");
            for command in commands {
                source.call(&command.replace('@', &key).replace('#', &other));
            }
            source.call(&read);
            // Once the keys are on two nodes, the transaction is refused.
            if let Some([.., last]) = source.call("EXEC").as_slice() {
                expected = last.as_int().expect("the key has the member");
            }
            pause();
        }
        assert_eq!(target.int(&read), expected, "{commands:?}");
        target.check(&format!("{} {key}", if fill == "SADD" { "SCARD" } else { "LLEN" }), "3001");
        assert!(!is_replayed || !moving.cluster.log(moving.source).contains("keep outdating"), "{commands:?}");
    }
}
