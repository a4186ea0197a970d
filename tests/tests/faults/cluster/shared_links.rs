//! No request or reply closes the connection that a node shares among the clients whose commands it forwards.

use crate::cluster::side_by_side;
use larder_tests::TestClient;
use larder_tests::cluster::Cluster;

/// A cluster, a client of the node that owns `{k}`, and one of the other node.
fn start() -> (Cluster, TestClient, TestClient) {
    let cluster = Cluster::start(2, &[("--cluster-replicas", "0"), ("--routing", "forward")]);
    let owner = cluster.primary_of("{k}");
    let direct = cluster.client(owner);
    let relayed = cluster.client(1 - owner);
    (cluster, direct, relayed)
}

#[test]
fn every_reply_of_the_owner_is_relayed_and_decoded() {
    let _permit = side_by_side();
    let (_cluster, mut direct, mut relayed) = start();
    direct.check(&format!("JSON.SET {{k}} $ {}{}", "[".repeat(127), "]".repeat(127)), "OK");
    for protocol in ["HELLO 2", "HELLO 3"] {
        direct.call(protocol);
        relayed.call(protocol);
        assert_eq!(relayed.call("JSON.RESP {k}"), direct.call("JSON.RESP {k}"));
        for script in [
            "local t = {} for i = 1, 1100 do t = {t} end return t",
            "local t = {} for i = 1, 100 do t = {map = {k = t}} end return t",
            "return {ok = string.rep('x', 2000000)}",
            "return {{big_number = 'x'}, {verbatim_string = {format = 'xml', string = 'x'}}}",
        ] {
            let words = ["EVAL", script, "1", "{k}"];
            let reply = relayed.call_words(&words);
            assert!(!reply.is_error() && reply == direct.call_words(&words), "{protocol}: {script}");
        }
    }
}

#[test]
fn the_buffer_limits_of_the_owner_do_not_close_the_link() {
    let _permit = side_by_side();
    let (_cluster, mut direct, mut relayed) = start();
    direct.check("CONFIG SET proto-max-bulk-len 1mb client-query-buffer-limit 1mb", "OK");
    assert!(!direct.call_words(&["CONFIG", "SET", "client-output-buffer-limit", "normal 20mb 1mb 0"]).is_error());
    let value = "x".repeat(16 << 20);
    assert_eq!(relayed.call_words(&["RPUSH", "{k}", value.as_str()]).as_int(), Some(1));
    assert_eq!(relayed.call("LPOP {k}").as_bytes().map(<[u8]>::len), Some(value.len()));
}
