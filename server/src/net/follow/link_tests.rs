//! A cluster replica's link to a primary that sends nothing on it.

use super::*;
use larder_operations::roles;
use larder_pipeline::testing::TestClient;
use std::io::{Read, Write};
use std::net::TcpListener;

/// Runs a link until a probe finds it broken, as the primary answers on new connections only. Returns what the replica
/// has sent.
fn run_silent_link(test: &TestClient, announced_epoch: Option<u64>) -> String {
    let engine = &test.node;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let primary = ("127.0.0.1", address.port());
    engine.barrier.run_exclusive(|| roles::set_upstream(engine, Some((primary.0.to_owned(), primary.1))));
    let serving = std::thread::spawn(move || {
        let (mut link, _) = listener.accept().unwrap();
        let (mut second, _) = listener.accept().unwrap();
        second.write_all(b"+PONG\r\n").unwrap();
        let mut received = String::new();
        link.read_to_string(&mut received).unwrap();
        received
    });
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let error = runtime.block_on(async {
        let stream = connect(&Dialer::default(), primary, Duration::from_secs(60)).await.unwrap();
        let (buffer, timeout) = (vec![0; READ_BYTES], Duration::from_secs(60));
        let mut link = PrimaryLink {
            engine,
            primary,
            stream,
            buffer,
            timeout,
            is_in_cluster: true,
            announced_epoch,
            has_announced_readers: false,
        };
        let applier = StreamApplier::new(engine, engine.replication.goal().generation, 0, (address, address));
        link.run_stream(applier, Vec::new()).await.unwrap_err()
    });
    assert!(matches!(error, FollowError::Broken), "{error}");
    serving.join().unwrap()
}

#[test]
fn a_data_epoch_that_changes_after_the_handshake_is_announced_once() {
    let test = TestClient::in_cluster();
    let data_epoch = || test.node.cluster.replica_identity().unwrap().1;
    let at_handshake = data_epoch();
    test.register(1, 77);
    let mut expected = Vec::new();
    let memory = data_epoch().to_string();
    push_command(&mut expected, [&b"REPLCONF"[..], b"memory", memory.as_bytes()].into_iter());
    let received = run_silent_link(&test, Some(at_handshake));
    assert_eq!(received.matches(std::str::from_utf8(&expected).unwrap()).count(), 1, "{received}");
}
