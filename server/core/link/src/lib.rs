//! Links to other nodes.
//!
//! A [`Dialer`] opens a [`Stream`] of bytes, with or without TLS. A [`NodeLink`] logs in on it, and exchanges requests and
//! replies. Protocols with their own framing, such as replication, use the stream itself. No link reconnects by itself,
//! since only its owner knows which requests may be sent again.

mod node_link;
mod outgoing;
mod stream;
pub mod tls;

pub use node_link::{NodeLink, ReplyReader, RequestWriter};
pub use stream::{Dialer, Stream};

use larder_wire::resp::Malformed;
use std::io;
use std::time::Duration;

/// Why a link or a request has failed. In the texts, "it" is the other node.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error("it cannot be reached: {0}")]
    Io(#[from] io::Error),
    #[error("it has closed the connection")]
    Closed,
    #[error("it does not answer")]
    Silent,
    #[error("its reply is invalid: {0}")]
    Malformed(#[from] Malformed),
    /// An error reply. Only after this failure can the link still be used.
    #[error("it replied with an error: {0}")]
    Rejected(String),
}

/// Pauses between attempts, which grow by a factor up to a limit.
pub struct Backoff {
    pub first: Duration,
    pub factor: f64,
    pub max: Duration,
}

impl Backoff {
    /// The pause that follows this many earlier ones.
    pub fn pause(&self, earlier: u32) -> Duration {
        let seconds = self.first.as_secs_f64() * self.factor.powf(f64::from(earlier));
        Duration::from_secs_f64(seconds.min(self.max.as_secs_f64()))
    }
}

/// Limits the time of a step, which then fails with [`LinkError::Silent`].
pub async fn within<T, E: From<LinkError>>(limit: Duration, step: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    tokio::time::timeout(limit, step).await.unwrap_or_else(|_| Err(E::from(LinkError::Silent)))
}
