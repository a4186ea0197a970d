//! What callers may assume of any socket also holds with the buffers of TLS.

use crate::net::transport::Transport;
use larder_config::Config;
use larder_link::Dialer;
use larder_link::tls::WRITE_BYTES;
use larder_testing::certificates::Authority;
use larder_tls::context::TlsContext;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// Runs a test with both ends of a connection.
fn with_pair(name: &str, test: impl AsyncFnOnce(Transport, Transport)) {
    let folder = std::env::temp_dir().join(format!("larder-stream-{name}-{}", std::process::id()));
    let authority = Authority::new(&folder, "authority");
    let files = authority.issue("node", 2);
    let mut config = Config::default();
    (config.tls_cert_file, config.tls_key_file) = (Some(files.certificate), Some(files.key));
    (config.tls_ca_cert_file, config.tls_replication) = (Some(authority.certificate), true);
    let TlsContext { client, server, .. } = TlsContext::load(&config).unwrap();
    std::fs::remove_dir_all(folder).unwrap();
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let dialer = Dialer { source: None, tls: client };
        let to = ("127.0.0.1", listener.local_addr().unwrap().port());
        let near = async { dialer.connect(to, Duration::from_secs(60)).await.map_err(std::io::Error::other) };
        let far = async { Transport::Tcp(listener.accept().await?.0).accept_tls(server.unwrap()).await };
        let (near, far) = tokio::try_join!(near, far).unwrap();
        tokio::time::timeout(Duration::from_secs(60), test(Transport::from(near), far))
            .await
            .expect("the test is not stuck");
    });
}

#[test]
fn buffered_plaintext_is_readable_and_hides_no_later_bytes() {
    with_pair("buffered", async |mut near, mut far| {
        near.write_all(b"ab").await.unwrap();
        assert_eq!(far.read_u8().await.unwrap(), b'a');
        far.readable().await.unwrap();
        near.write_all(b"c").await.unwrap();
        let Transport::Tls(stream) = &far else { unreachable!() };
        stream.socket.peek(&mut [0]).await.unwrap();
        // As a worker does after a short read.
        assert_eq!(far.try_read(&mut [0; 8]).unwrap(), 1);
        far.clear_read_ready();
        assert_eq!(far.read_u8().await.unwrap(), b'c');
    });
}

#[test]
fn the_peer_has_no_more_than_what_is_sent_or_in_flight() {
    with_pair("in-flight", async |mut near, mut far| {
        let sent: usize = std::iter::from_fn(|| near.try_write(&[7; WRITE_BYTES]).ok()).sum();
        assert_eq!(near.bytes_in_flight(), WRITE_BYTES);
        near.shutdown().await.unwrap();
        let received = far.read_to_end(&mut Vec::new()).await.unwrap();
        assert!((sent..sent + WRITE_BYTES).contains(&received), "{received} of {sent}");
    });
}
