//! Blocking commands whose keys are on several nodes.

use super::*;

/// Answers the only request, which must be this one, and returns the next requests.
#[track_caller]
fn exchange(
    client: &mut TestClient,
    sent: &[OutgoingRequest],
    expected: (u8, &str),
    reply: &str,
) -> Vec<OutgoingRequest> {
    assert_eq!(shown(sent), [(expected.0, expected.1.to_owned())]);
    answer(&sent[0], reply);
    assert_eq!(done(client, 0), None);
    outgoing(client)
}

/// Runs `BRPOP foo b h 0` until all nodes wait for data.
fn await_on_both_nodes(client: &mut TestClient) -> Vec<OutgoingRequest> {
    client.check("BRPOP foo b h 0", "");
    let sent = outgoing(client);
    let sent = exchange(client, &sent, (3, "MULTI BRPOP foo 0 EXEC"), "*1 *-1");
    let sent = exchange(client, &sent, (1, "MULTI BRPOP b 0 EXEC"), "*1 *-1");
    let mut sent = exchange(client, &sent, (3, "MULTI BRPOP h 0 EXEC"), "*1 *-1");
    sent.sort_by_key(|request| request.to);
    let expected = [(1, "CLUSTER AWAIT LIST 0 b".to_owned()), (3, "CLUSTER AWAIT LIST 0 foo h".to_owned())];
    assert_eq!(shown(&sent), expected);
    sent
}

#[test]
fn a_blocking_command_waits_on_all_nodes_and_takes_from_one() {
    let mut client = client();
    let sent = await_on_both_nodes(&mut client);
    assert!(sent[0].dedicated != sent[1].dedicated && client.session.client.is_blocked());
    answer(&sent[1], ":1");
    assert_eq!(done(&mut client, 0), None);
    assert!(sent[0].reply_handle.as_ref().unwrap().is_abandoned());
    // Another client was faster, so it asks the next node.
    let sent = outgoing(&mut client);
    let sent = exchange(&mut client, &sent, (3, "MULTI BRPOP foo 0 EXEC"), "*1 *-1");
    assert_eq!(shown(&sent), [(1, "MULTI BRPOP b 0 EXEC".to_owned())]);
    answer(&sent[0], "*1 *2 $1 b $1 x");
    assert_eq!(done(&mut client, 0).as_deref(), Some("*2 $1 b $1 x"));
    assert!(outgoing(&mut client).is_empty() && !client.session.client.is_blocked());
    client.check("BRPOP foo b x", "-ERR timeout is not a float or out of range");

    client.set_protocol(3);
    let sent = check_forwarded(&mut client, "BZPOPMIN foo b 0.5", &[(3, "MULTI BZPOPMIN foo 0 EXEC")]);
    let sent = exchange(&mut client, &sent, (3, "MULTI BZPOPMIN foo 0 EXEC"), "*1 _");
    assert_eq!(shown(&sent), [(1, "MULTI BZPOPMIN b 0 EXEC".to_owned())]);
    answer(&sent[0], "*1 -WRONGTYPE");
    assert_eq!(done(&mut client, 0).as_deref(), Some("-WRONGTYPE"));
}

#[test]
fn a_wait_on_several_nodes_ends_by_timeout_or_from_outside() {
    use larder_engine::clients::UnblockReason;
    let mut client = client();
    let sent = await_on_both_nodes(&mut client);
    answer(&sent[0], ":0");
    assert_eq!(done(&mut client, 0).as_deref(), Some("*-1"));

    await_on_both_nodes(&mut client);
    assert!(client.session.client.unblock(UnblockReason::TimedOut));
    assert_eq!(done(&mut client, 0).as_deref(), Some("*-1"));

    // A node may just have given up an element, which must not be lost.
    for (reply, expected) in
        [("*1 *2 $3 foo $1 x", "*2 $3 foo $1 x"), ("*1 *-1", "-UNBLOCKED client unblocked via CLIENT UNBLOCK")]
    {
        let sent = check_forwarded(&mut client, "BLPOP foo b 0", &[(3, "MULTI BLPOP foo 0 EXEC")]);
        assert!(client.session.client.unblock(UnblockReason::Refused));
        assert_eq!(done(&mut client, 0), None);
        answer(&sent[0], reply);
        assert_eq!(done(&mut client, 0).as_deref(), Some(expected));
    }
}

#[test]
fn a_wait_on_several_nodes_follows_the_topology() {
    let mut client = client();
    let sent = await_on_both_nodes(&mut client);
    client.move_slot(12182, 1);
    client.move_slot(11694, 1);
    refuse(&sent[1], "-MOVED 12182 10.0.0.1:7001");
    assert_eq!(done(&mut client, 0), None);
    // One node has all keys now, and blocks by itself.
    let sent = outgoing(&mut client);
    assert_eq!(shown(&sent), [(1, "BRPOP foo b h 0".to_owned())]);
    client.move_slot(12182, 2);
    refuse(&sent[0], "-MOVED 12182 10.0.0.3:7003");
    assert_eq!(done(&mut client, 100), None);
    let sent = outgoing(&mut client);
    assert_eq!(shown(&sent), [(3, "MULTI BRPOP foo 0 EXEC".to_owned())]);
    // If the connection breaks now, an element may be lost.
    sent[0].reply_handle.as_ref().unwrap().complete(PeerResult::Unknown);
    assert_eq!(done(&mut client, 200).as_deref(), Some("lost"));
}

#[test]
fn nodes_wait_for_data_without_removing_it() {
    let mut client = client();
    client.session.kind = SessionKind::Forwarder(ForwardedClients::default());
    let mut other = client.connect();
    client.check("CLUSTER AWAIT LIST 0 b j", "");
    assert!(client.session.client.is_blocked());
    other.check("SET b 1", "+OK");
    assert!(client.session.client.is_blocked(), "it is not a list");
    other.check("RPUSH j x", ":1");
    client.check("CLUSTER AWAIT LIST 0 b j", ":1");
    other.check("LRANGE j 0 -1", "*1 $1 x");
    client.check("CLUSTER AWAIT LIST 0 b j", ":1");
    client.check("CLUSTER AWAIT ZSET x j", "-ERR timeout is not an integer or out of range");
    client.check("CLUSTER AWAIT HASH 0 j", "-ERR syntax error");
    client.check("CLUSTER AWAIT LIST 0 foo", "-MOVED 12182 10.0.0.3:7003");
}
