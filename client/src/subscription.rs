//! Subscriptions to channels.

use crate::client::{Client, check_reply};
use crate::command::{Cmd, cmd};
use crate::error::Error;
use crate::io::{self, RawConnection};
use crate::options::Address;
use crate::resp::{Bytes, Reply};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Subscribed channels on a separate connection. Dropping this value ends the subscription.
///
/// After a lost connection, the client reconnects and subscribes again. Messages published in between are lost, which
/// [`Event::Gap`] reports.
///
/// ```no_run
/// # async fn example(client: larder_client::Client) -> Result<(), larder_client::Error> {
/// use larder_client::Event;
///
/// let mut news = client.subscribe(["sport", "weather"]).await?;
/// loop {
///     match news.next().await {
///         Event::Message { channel, payload, .. } => println!("{channel:?}: {payload:?}"),
///         Event::Gap => println!("something may have been missed"),
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Subscription {
    client: Client,
    /// `SUBSCRIBE`, `PSUBSCRIBE` or `SSUBSCRIBE`, with all channels.
    request: Cmd,
    /// The node to connect to, if only one node publishes these messages.
    node: Option<Address>,
    /// `None` while disconnected.
    connection: Option<RawConnection>,
    /// Messages that arrived before the subscription was confirmed.
    buffered: VecDeque<Event>,
    /// When a `PING` was sent to a silent server.
    ping_sent_at: Option<Instant>,
    backoff: Duration,
}

/// An event from a [`Subscription`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A published message.
    Message {
        /// The channel.
        channel: Bytes,
        /// The content of the message.
        payload: Bytes,
        /// The matching pattern, for subscriptions to patterns.
        pattern: Option<Bytes>,
    },
    /// The connection was lost and restored. Messages published in between may be missing.
    Gap,
}

/// After this time without a message, the client sends a `PING`.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

impl Subscription {
    pub(crate) async fn start(client: &Client, request: Cmd) -> Result<Self, Error> {
        let mut subscription = Self::new(client, request, None);
        subscription.connect().await?;
        Ok(subscription)
    }

    /// Creates a subscription that connects on first use, and then reports a gap.
    pub(crate) fn new(client: &Client, request: Cmd, node: Option<Address>) -> Self {
        let (client, buffered) = (client.clone(), VecDeque::new());
        Self { client, request, node, connection: None, buffered, ping_sent_at: None, backoff: BACKOFF_MIN }
    }

    /// Waits for the next event.
    ///
    /// # Cancel safety
    ///
    /// No event is lost if the future is dropped.
    pub async fn next(&mut self) -> Event {
        loop {
            if let Some(event) = self.buffered.pop_front() {
                return event;
            }
            if self.connection.is_none() {
                match self.connect().await {
                    Ok(()) => {
                        self.backoff = BACKOFF_MIN;
                        return Event::Gap;
                    }
                    Err(_) => {
                        self.backoff = (self.backoff * 2).min(BACKOFF_MAX);
                        io::sleep_until(Instant::now() + io::jittered(self.backoff)).await;
                        continue;
                    }
                }
            }
            if let Some(event) = self.listen().await {
                return event;
            }
        }
    }

    /// Waits for a message, or until the server has been silent for too long.
    async fn listen(&mut self) -> Option<Event> {
        let connection = self.connection.as_mut()?;
        let deadline =
            self.ping_sent_at.map_or(Instant::now() + PING_INTERVAL, |ping_sent_at| ping_sent_at + self.client.timeout);
        match io::with_deadline(deadline, connection.next()).await {
            Some(Ok(reply)) => {
                self.ping_sent_at = None;
                if kind(&reply) == Some(b"sunsubscribe") {
                    // Another node serves the channel's slot now.
                    self.connection = None;
                }
                event(&reply)
            }
            None if self.ping_sent_at.is_none() => {
                // If this future is dropped here, the connection is dropped too, and is restored later.
                let mut connection = self.connection.take()?;
                if connection.send(cmd("PING").wire()).await.is_ok() {
                    self.ping_sent_at = Some(Instant::now());
                    self.connection = Some(connection);
                }
                None
            }
            Some(Err(_)) | None => {
                self.connection = None;
                None
            }
        }
    }

    /// Connects, and waits until all subscriptions are confirmed.
    async fn connect(&mut self) -> Result<(), Error> {
        let node = self.node.clone();
        let node = node.unwrap_or_else(|| self.client.inner.node_for(&self.request).address().clone());
        let (mut connection, _) = self.client.inner.dialer.dial(&node).await?;
        let confirmed = async {
            connection.send(self.request.wire()).await?;
            let mut remaining = self.request.words().count() - 1;
            while remaining > 0 {
                let reply = connection.next().await?;
                if let Some(event) = event(&reply) {
                    self.buffered.push_back(event);
                } else if let Reply::Error(text) = reply {
                    // The cluster map may be outdated.
                    self.client.inner.request_refresh();
                    check_reply([b"-", &*text, b"\r\n"].concat().into())?;
                } else if is_confirmation(&reply) {
                    remaining -= 1;
                }
            }
            Ok(())
        };
        let deadline = Instant::now() + self.client.timeout;
        io::with_deadline(deadline, confirmed).await.unwrap_or(Err(Error::TimedOut { may_have_run: true }))?;
        (self.connection, self.ping_sent_at) = (Some(connection), None);
        Ok(())
    }
}

fn is_confirmation(reply: &Reply) -> bool {
    matches!(kind(reply), Some(b"subscribe" | b"psubscribe" | b"ssubscribe"))
}

fn kind(reply: &Reply) -> Option<&[u8]> {
    reply.as_slice()?.first()?.as_bytes()
}

/// Parses a message. It is a push in RESP3, and an array in RESP2.
fn event(reply: &Reply) -> Option<Event> {
    let bytes = |reply: &Reply| match reply {
        Reply::Bulk(bytes) | Reply::Simple(bytes) => Some(bytes.clone()),
        _ => None,
    };
    let (pattern, channel, payload) = match reply.as_slice()? {
        [kind, channel, payload] if matches!(kind.as_bytes(), Some(b"message" | b"smessage")) => {
            (None, channel, payload)
        }
        [kind, pattern, channel, payload] if kind.as_bytes() == Some(b"pmessage") => (bytes(pattern), channel, payload),
        _ => return None,
    };
    Some(Event::Message { channel: bytes(channel)?, payload: bytes(payload)?, pattern })
}
