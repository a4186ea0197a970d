//! Reads of hot keys of another node, under a rule with `hot-copies`. `foo` (slot 12182) is on node 3.

use super::*;
use larder_cluster::topology::TopologyChange;
use larder_engine::session::{ForwardedClients, SessionKind};
use larder_operations::{roles, rules};
use larder_rules::RulePolicy;

/// For long enough that tests need no clock.
const RULE: &str = "hot-copies 1h";

fn with_rule(fields: &str) -> TestClient {
    let client = client();
    set_rule(&client, fields);
    client
}

/// Sets the rule for all keys.
fn set_rule(client: &TestClient, fields: &str) {
    let policy = |_: Option<&RulePolicy>| RulePolicy::parse(fields.split(' ')).map(Some);
    assert_eq!(client.node.rules.update(b"", policy), Ok(true));
    rules::apply(&client.node);
}

/// Reads `foo` until the node asks for a copy, and returns that request.
#[track_caller]
fn heat(client: &mut TestClient) -> OutgoingRequest {
    for _ in 0..30 {
        client.check("GET foo", "");
        let mut sent = outgoing(client);
        if is_fetch(&sent) {
            return sent.remove(0);
        }
        assert_eq!(shown(&sent), [(3, "GET foo".to_owned())]);
        answer(&sent[0], "$1 v");
        assert_eq!(done(client, 0).as_deref(), Some("$1 v"));
    }
    panic!("the key is hot by now");
}

fn is_fetch(sent: &[OutgoingRequest]) -> bool {
    matches!(&shown(sent)[..], [(3, request)] if request.starts_with("CLUSTER COPY foo "))
}

/// A client whose node has a copy of `foo`.
fn with_copy(fields: &str) -> TestClient {
    let mut client = with_rule(fields);
    answer(&heat(&mut client), "*2 :100000 $1 v");
    assert_eq!(done(&mut client, 0).as_deref(), Some("$1 v"));
    client.check("GET foo", "$1 v");
    client
}

#[track_caller]
fn check_fetches_again(client: &mut TestClient, change: &str) {
    client.check("GET foo", "");
    assert!(is_fetch(&outgoing(client)), "{change}");
}

fn count(client: &mut TestClient, name: &str) -> Option<String> {
    let stats = client.run("CACHE.STATS").replace("\r\n", " ");
    stats.split_once(&format!(" {name} ")).map(|(_, rest)| rest.split(' ').next().unwrap_or_default().to_owned())
}

#[test]
fn a_node_answers_reads_of_a_hot_key_from_its_copy() {
    let mut client = with_copy(RULE);
    client.check("GET foo", "$1 v");
    client.connect().check("GET foo", "$1 v");
    assert!(outgoing(&mut client).is_empty());
    assert_eq!(count(&mut client, "copy_reads").as_deref(), Some(":3"));
    assert!(client.run("CACHE.RULE EXPLAIN foo").contains("which have answered 3 reads"));
    assert!(client.run("INFO memory").contains("larder_hot_copies:1\r\n"));
    // The same key of another database is another key.
    let mut elsewhere = client.connect();
    elsewhere.check("SELECT 1", "+OK");
    elsewhere.check("GET foo", "");
    let sent = outgoing(&mut elsewhere);
    assert!(is_fetch(&sent) && sent[0].db == Some(1), "{:?}", shown(&sent));
    // Other commands and clients with stricter demands ask the primary.
    check_forwarded(&mut client, "STRLEN foo", &[(3, "STRLEN foo")]);
    let mut strict = client.connect();
    strict.check("CLIENT DURABILITY quorum", "+OK");
    check_forwarded(&mut strict, "GET foo", &[(3, "GET foo")]);
    let mut tracking = client.connect();
    tracking.set_protocol(3);
    tracking.check("CLIENT TRACKING ON", "+OK");
    check_forwarded(&mut tracking, "GET foo", &[(3, "GET foo")]);
    let mut transaction = client.connect();
    transaction.check("MULTI", "+OK");
    transaction.check("GET foo", "+QUEUED");
    let mut quiet = client.connect();
    quiet.check("CLIENT REPLY OFF", "");
    quiet.check("GET foo", "");
}

#[test]
fn a_key_without_such_a_rule_is_never_copied() {
    for fields in ["lease on", "hot-copies 0s"] {
        let mut client = with_rule(fields);
        for _ in 0..100 {
            let sent = check_forwarded(&mut client, "GET foo", &[(3, "GET foo")]);
            answer(&sent[0], "$1 v");
            done(&mut client, 0);
        }
    }
}

type Change = fn(&TestClient);

#[test]
fn changes_end_the_use_of_a_copy() {
    let changes: [(&str, Change); 4] = [
        ("the rule", |client| set_rule(client, "hot-copies 1h warm off")),
        ("the owner of a slot", |client| client.move_slot(1, 2)),
        ("all keys, as the flush reaches this node", |client| {
            let mut peer = client.connect();
            peer.session.kind = SessionKind::Forwarder(ForwardedClients::default());
            peer.check("FLUSHALL", "+OK");
        }),
        ("a prefix, as another node sends it", |client| {
            let mut peer = client.connect();
            peer.session.kind = SessionKind::Forwarder(ForwardedClients::default());
            assert!(peer.run("CACHE.CLEAR f").ends_with("+OK\r\n"));
        }),
    ];
    for (name, change) in changes {
        let mut client = with_copy(RULE);
        change(&client);
        check_fetches_again(&mut client, name);
    }
    let mut client = with_copy(RULE);
    set_rule(&client, "warm off");
    check_forwarded(&mut client, "GET foo", &[(3, "GET foo")]);
}

#[test]
fn clients_see_what_they_have_written_through_the_same_node() {
    for line in [
        "SET foo w",
        "DEL foo h",
        "EVAL \"return redis.call('set', KEYS[1], 'w')\" 1 foo",
        "EVAL \"return redis.call('set', ARGV[1], 'w')\" 1 h foo",
        "EVALSHA 4e6d8fc8bb01276962cce5371fa795a7763657ae 1 h",
    ] {
        let mut client = with_copy(RULE);
        let mut other = client.connect();
        client.check(line, "");
        let write = outgoing(&mut client);
        // On the same connection, reads follow the write. For others, the copy is as good as before.
        let read = check_forwarded(&mut client, "GET foo", &[(3, "GET foo")]);
        other.check("GET foo", "$1 v");
        write.iter().chain(&read).for_each(|one| answer(one, "+OK"));
        assert!(done(&mut client, 0).is_some(), "{line}");
        check_fetches_again(&mut other, line);
    }
    // A write to another slot does not matter.
    let mut client = with_copy(RULE);
    let write = check_forwarded(&mut client, "SET h w", &[(3, "SET h w")]);
    answer(&write[0], "+OK");
    done(&mut client, 0);
    client.check("GET foo", "$1 v");
}

#[test]
fn a_transaction_on_another_node_ends_the_use_of_copies() {
    let mut client = with_copy(RULE);
    for line in ["MULTI", "SET foo w", "EXEC"] {
        client.run(line);
    }
    answer(&outgoing(&mut client)[0], "*1 +OK");
    assert_eq!(done(&mut client, 0).as_deref(), Some("*1 +OK"));
    check_fetches_again(&mut client, "EXEC");
}

#[test]
fn a_write_does_not_overtake_a_read_that_waits_for_a_copy() {
    let mut client = with_rule(RULE);
    let fetch = heat(&mut client);
    client.check("SET foo w", "");
    assert!(waits(&client));
    // There is nothing to copy, so the read itself is sent, and then the write may follow.
    answer(&fetch, "$-1");
    assert_eq!(done(&mut client, 0), None);
    let read = outgoing(&mut client);
    assert_eq!(shown(&read), [(3, "GET foo".to_owned())]);
    let write = check_forwarded(&mut client, "SET foo w", &[(3, "SET foo w")]);
    answer(&write[0], "+OK");
    answer(&read[0], "$-1");
    assert_eq!([done(&mut client, 0), done(&mut client, 0)], [Some("$-1".to_owned()), Some("+OK".to_owned())]);
}

#[test]
fn a_read_gets_its_copy_while_a_command_before_it_is_repeated() {
    let mut client = with_rule(RULE);
    let refused = check_forwarded(&mut client, "STRLEN foo", &[(3, "STRLEN foo")]);
    let fetch = loop {
        client.check("GET foo", "");
        let mut sent = outgoing(&mut client);
        if is_fetch(&sent) {
            break sent.remove(0);
        }
        answer(&sent[0], "$1 v");
    };
    answer(&fetch, "*2 :100000 $1 v");
    refuse(&refused[0], "-TRYAGAIN");
    assert_eq!(done(&mut client, 0), None);
    answer(&outgoing(&mut client)[0], ":1");
    assert_eq!(done(&mut client, 0).as_deref(), Some(":1"));
    while let Some(reply) = done(&mut client, 0) {
        assert_eq!(reply, "$1 v");
    }
    assert!(client.session.forwarding().is_idle());
    client.check("GET foo", "$1 v");
}

#[test]
fn a_read_is_sent_itself_if_the_fetch_is_lost() {
    let mut client = with_rule(RULE);
    drop(heat(&mut client));
    assert_eq!(done(&mut client, 0), None);
    let read = outgoing(&mut client);
    assert_eq!(shown(&read), [(3, "GET foo".to_owned())]);
    answer(&read[0], "$1 v");
    assert_eq!(done(&mut client, 0).as_deref(), Some("$1 v"));
}

/// A client of node 1 as a replica of node 2, at offset 700 of its stream.
fn on_replica() -> TestClient {
    let mut client = with_rule(RULE);
    client.check("SET b v", "+OK");
    client.check("RPUSH {b}list x", ":1");
    let view = client.node.cluster.view();
    let (shard, epoch) = (ShardId(1), view.own_shard().unwrap().epoch);
    let data_epoch = view.topology.node(id(2)).unwrap().data_epoch;
    client.change(&[
        TopologyChange::SetInSync { shard, epoch, node: id(2), data_epoch, is_in: true },
        TopologyChange::Promote { shard, epoch, node: id(2), forced: false },
    ]);
    client.node.barrier.run_exclusive(|| roles::set_upstream(&client.node, Some(("h".into(), 1))));
    let replication = &client.node.replication;
    let position = ("a".repeat(40), 700, Default::default());
    replication.start_stream_at(replication.goal().generation, position, 0).unwrap();
    client
}

/// Reads a list until the node asks how current its data are.
#[track_caller]
fn probe(client: &mut TestClient) -> OutgoingRequest {
    for _ in 0..30 {
        client.check("LLEN {b}list", "");
        let mut sent = outgoing(client);
        let read = sent.pop().expect("it is forwarded");
        assert_eq!(shown(std::slice::from_ref(&read)), [(2, "LLEN {b}list".to_owned())]);
        answer(&read, ":1");
        assert_eq!(done(client, 0).as_deref(), Some(":1"));
        if let Some(probe) = sent.pop() {
            assert_eq!(shown(std::slice::from_ref(&probe)), [(2, "CLUSTER POSITION".to_owned())]);
            return probe;
        }
    }
    panic!("it is read often enough");
}

#[test]
fn a_replica_answers_once_it_has_what_its_primary_had() {
    let mut client = on_replica();
    answer(&probe(&mut client), &format!("+{}:702", "a".repeat(40)));
    let sent = check_forwarded(&mut client, "LLEN {b}list", &[(2, "LLEN {b}list")]);
    answer(&sent[0], ":1");
    done(&mut client, 0);
    let replication = &client.node.replication;
    replication.relay(replication.goal().generation, b"..", 0).unwrap();
    for (line, reply) in [("LLEN {b}list", ":1"), ("GET b", "$1 v"), ("STRLEN b", ":1"), ("EXISTS {b}2", ":0")] {
        client.check(line, reply);
    }
    assert_eq!(count(&mut client, "replica_reads").as_deref(), Some(":4"));
    // The primary decides about missing values, and cursors are valid on one node only.
    for line in ["GET {b}2", "HSCAN {b}2 0", "OBJECT FREQ b", "MGET b {b}2"] {
        let sent = check_forwarded(&mut client, line, &[(2, line)]);
        answer(&sent[0], "$-1");
        done(&mut client, 0);
    }
    // The replica may not have the client's own write yet.
    let sent = check_forwarded(&mut client, "SET b w", &[(2, "SET b w")]);
    answer(&sent[0], "+OK");
    done(&mut client, 0);
    let sent = check_forwarded(&mut client, "STRLEN b", &[(2, "CLUSTER POSITION"), (2, "STRLEN b")]);
    answer(&sent[0], &format!("+{}:702", "b".repeat(40)));
    answer(&sent[1], ":1");
    done(&mut client, 0);
    // The primary has another history by now.
    client.check("STRLEN b", "");
}
