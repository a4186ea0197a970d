//! Blocked clients on a server that becomes a replica.

use larder_tests::chain::{follow, makes};
use larder_tests::{Node, TestClient, free_address, wait_until};

const UNBLOCKED: &str = "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)";

/// Opens connections that block, each with a PING pipelined behind.
fn block(node: &mut Node, commands: &[&str]) -> Vec<TestClient> {
    let clients = commands.iter().map(|command| {
        let mut client = node.connect();
        client.send(command);
        client.send("PING");
        client
    });
    let clients: Vec<TestClient> = clients.collect();
    wait_until("all of them wait", || node.info_number("blocked_clients") == commands.len() as i64);
    clients
}

#[track_caller]
fn check_disconnected(clients: Vec<TestClient>) {
    for mut client in clients {
        client.expect(UNBLOCKED);
        client.expect_closed();
    }
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn demotion_unblocks_clients_with_an_error_and_disconnects_them() {
    for kind in [makes()[0], makes()[1]] {
        let mut node = kind.start(&[]);
        node.check("XGROUP CREATE stream group $ MKSTREAM", "OK");
        let waiting = block(
            &mut node,
            &[
                "BLPOP list 0",
                "BLPOP list 100",
                "BRPOP list 0",
                "BLMOVE list other LEFT LEFT 0",
                "BRPOPLPUSH list other 0",
                "BLMPOP 0 1 list LEFT",
                "BZPOPMIN zset 0",
                "BZPOPMAX zset 0",
                "BZMPOP 0 1 zset MIN",
                "XREAD BLOCK 0 STREAMS stream $",
                "XREADGROUP GROUP group alice BLOCK 0 STREAMS stream >",
                "WAIT 1 0",
            ],
        );
        follow(&mut node, free_address());
        check_disconnected(waiting);
        assert_eq!(node.info_number("blocked_clients"), 0);
        // A replica lets readers wait, until it follows another primary.
        let waiting = block(&mut node, &["XREAD BLOCK 0 STREAMS stream $"]);
        follow(&mut node, free_address());
        check_disconnected(waiting);
        let mut waiting = block(&mut node, &["XREAD BLOCK 0 STREAMS stream $"]);
        node.check("REPLICAOF NO ONE", "OK");
        node.check("XADD stream 1-1 field value", "1-1");
        waiting[0].expect(r#"[["stream", [["1-1", ["field", "value"]]]]]"#);
    }
}
