//! How a replica opens a connection to its primary, and tells a broken link from a slow primary.

use super::FollowError;
use crate::net::transport::Transport;
use larder_engine::Engine;
use larder_link::{Dialer, LinkError};
use larder_tls::context::ClientConfig;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// In a cluster: the time limit of an attempt to connect, and the time after which another attempt starts in
/// parallel.
///
/// A SYN that is lost in a network failure is sent again only after a second.
const CONNECT_MAX: Duration = Duration::from_secs(3);
const CONNECT_EVERY: Duration = Duration::from_millis(250);

/// The range of the time that a silent link gets to deliver something after the primary has answered a probe. Within
/// it, the time is that of the probe's round trip.
const GRACE_MIN: Duration = Duration::from_millis(50);
const GRACE_MAX: Duration = Duration::from_millis(500);

/// The configuration for TLS, if `tls-replication` is on.
pub fn tls_to_primary(engine: &Engine) -> Result<Option<Arc<ClientConfig>>, FollowError> {
    if !engine.settings.tls_replication() {
        return Ok(None);
    }
    let client = engine.tls.context().client.clone();
    client.map(Some).ok_or_else(|| FollowError::Unreachable(io::Error::other("there is no certificate for TLS")))
}

/// Connects within a time limit.
pub async fn connect(dialer: &Dialer, to: (&str, u16), within: Duration) -> Result<Transport, FollowError> {
    dialer.connect(to, within).await.map(Transport::from).map_err(|error| match error {
        LinkError::Io(error) => FollowError::Unreachable(error),
        _ => FollowError::NoAnswer,
    })
}

/// Starts another attempt to connect at each interval, and uses the first that finishes.
pub async fn connect_quickly(dialer: Dialer, (host, port): (&str, u16)) -> Result<Transport, FollowError> {
    let mut attempts = tokio::task::JoinSet::new();
    loop {
        let host = host.to_owned();
        let dialer = dialer.clone();
        attempts.spawn(async move { connect(&dialer, (&host, port), CONNECT_MAX).await });
        tokio::select! {
            Some(ended) = attempts.join_next() => return ended.unwrap_or_else(|error| Err(FollowError::Unreachable(io::Error::other(error)))),
            () = tokio::time::sleep(CONNECT_EVERY) => {}
        }
    }
}

/// Returns once a silent link is known to be broken: the primary answers on a new connection, or refuses it. The caller
/// cancels this when the link delivers something.
///
/// A primary that is only paused answers on neither connection. Its link is kept, since a new one takes many round
/// trips, during which the replica would leave the in-sync members.
pub async fn probe(dialer: Dialer, primary: (&str, u16)) -> FollowError {
    let mut stream = match connect_quickly(dialer, primary).await {
        Ok(stream) => stream,
        Err(error) => return error,
    };
    let sent_at = Instant::now();
    // An error reply or a closed connection also shows that the network works.
    if stream.write_all(b"PING\r\n").await.is_ok() {
        let _ = stream.read_u8().await;
    }
    tokio::time::sleep(sent_at.elapsed().clamp(GRACE_MIN, GRACE_MAX)).await;
    FollowError::Broken
}
