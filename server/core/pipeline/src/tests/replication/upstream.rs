//! What a replica knows about its primary, and what a demoted primary reports.

use crate::dispatch::BatchEnd;
use crate::testing::TestClient;
use larder_engine::replication::ReplicaPhase;
use larder_engine::session::SessionKind;
use larder_operations::full_resync::SnapshotReceiver;
use larder_operations::roles;
use larder_replication::handshake::SnapshotFraming;
use larder_replication::history::Ancestry;

fn demoted(client: &TestClient) {
    client.node.barrier.run_exclusive(|| roles::set_upstream(&client.node, Some(("primary".to_owned(), 1))));
}

#[test]
fn discarding_the_data_also_discards_the_offset() {
    let client = TestClient::new();
    demoted(&client);
    let replication = &client.node.replication;
    let generation = replication.goal().generation;
    replication.start_stream_at(generation, ("a".repeat(40), 700, Ancestry::default()), 0).unwrap();
    assert_eq!(replication.goal().position, Some(("a".repeat(40), 700)));
    let begin = || {
        SnapshotReceiver::start(
            &client.node,
            generation,
            ("b".repeat(40), 900, Ancestry::default()),
            SnapshotFraming::Length(9),
        )
        .unwrap()
    };
    assert_eq!(roles::position(&client.node).offset, 700);
    let receiving = begin();
    assert!(client.node.loading.is_on());
    receiving.abort(&client.node);
    assert_eq!(replication.goal().position, None);
    assert_eq!(roles::position(&client.node).offset, 0);
}

#[test]
fn a_promoted_node_knows_where_its_history_branched() {
    let client = TestClient::new();
    let (replication, followed) = (&client.node.replication, "a".repeat(40));
    demoted(&client);
    replication
        .start_stream_at(replication.goal().generation, (followed.clone(), 700, Ancestry::default()), 0)
        .unwrap();
    let shared = |own: &str, asked: &str| replication.ancestry(own).shared_until(asked);
    assert_eq!(shared(&followed, &followed), None, "all of it is its own");
    client.node.barrier.run_exclusive(|| roles::set_upstream(&client.node, None));
    let own = replication.id();
    assert_eq!(shared(&own, &followed), Some(700));
    assert_eq!(shared(&own, &"b".repeat(40)), None);
    assert_eq!(shared(&followed, &followed), None, "it has another history by now");
    demoted(&client);
    let next = "c".repeat(40);
    let ancestry = Ancestry::parse(&format!("{followed}:650,{own}:800"), 900).unwrap();
    replication.continue_stream(replication.goal().generation, Some(next.clone()), ancestry).unwrap();
    assert_eq!(shared(&next, &followed), Some(650), "its primary knows better");
    assert_eq!(shared(&next, &own), Some(800));
}

#[test]
fn a_demotion_ends_blocked_commands() {
    let mut client = TestClient::new();
    let mut waiting = client.connect();
    waiting.check("BLPOP l 0", "");
    demoted(&client);
    client.session.kind = SessionKind::Primary;
    client.check("RPUSH l 1", ":1");
    client.check("LLEN l", ":1");
    waiting.check(
        "BLPOP l 0",
        "-UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)",
    );
    assert_eq!(waiting.ended, BatchEnd::Close);
    waiting.check("BLPOP l 0", "-READONLY You can't write against a read only replica.");
    waiting.check("WAIT 1 0", "-ERR WAIT cannot be used with replica instances. Please also note that since Redis 4.0 if a replica is configured to be writable (which is not the default) writes to replicas are just local and are not propagated.");
}

#[test]
fn a_replica_hides_expired_keys_without_deleting_them() {
    let mut client = TestClient::new();
    client.run("SET k v PX 1");
    demoted(&client);
    let mut primary = client.connect();
    primary.session.kind = SessionKind::Primary;
    let gone = |reply: &String| reply == "$-1\r\n";
    assert!(std::iter::repeat_with(|| client.run("GET k")).any(|reply| gone(&reply)));
    client.check("DBSIZE", ":1");
    primary.check("GET k", "$1 v");
    primary.check("DEL k", ":1");
    client.check("DBSIZE", ":0");
}

#[test]
fn only_the_nodes_primary_can_promote_it() {
    let mut client = TestClient::new();
    client.check("PSYNC id 1 FAILOVER", "-ERR PSYNC FAILOVER can't be sent to a master.");
    demoted(&client);
    client.check("PSYNC id 1 FAILOVER", "-ERR PSYNC FAILOVER replid must match my replid.");
    client.check("PSYNC id 1", "-NOMASTERLINK Can't SYNC while not connected with my master");
}

#[test]
fn an_unknown_command_of_the_primary_does_not_abort_its_transaction() {
    let mut client = TestClient::new();
    client.session.kind = SessionKind::Primary;
    client.check("MULTI", "+OK");
    client.check("SET k v", "+QUEUED");
    client.check("NOSUCH a", "-ERR unknown command 'NOSUCH', with args beginning with: 'a'");
    client.check("EXEC", "*1 +OK");
    client.check("GET k", "$1 v");
}

#[test]
fn administrative_commands_of_the_primary_are_refused() {
    let mut client = TestClient::new();
    client.session.kind = SessionKind::Primary;
    for line in ["SHUTDOWN NOSAVE", "REPLICAOF h 1", "CONFIG SET maxmemory 1", "CLIENT KILL ID 1", "DEBUG SLEEP 1"] {
        client.check(line, "-ERR this command is not allowed in a replication stream and was skipped");
    }
}

#[test]
fn role_leaves_out_a_replica_whose_connection_is_being_closed() {
    let (mut primary, number) = TestClient::primary_with_replica(Default::default());
    primary.node.replication.set_phase(number, ReplicaPhase::Online);
    assert!(!primary.run("ROLE").contains("*0"));
    primary.check("REPLICAOF 127.0.0.1 1", "+OK");
    primary.check("REPLICAOF NO ONE", "+OK");
    assert!(primary.run("ROLE").contains("*0"));
}
