//! Subscriptions to channels.
//!
//! A [`Subscriber`] task owns each connection, so pings and reconnects do not depend on how the caller polls. It sends
//! events into a short queue, and stops reading while that queue is full.

mod subscriber;

use crate::client::Client;
use crate::command::{Cmd, cmd};
use crate::error::Error;
use crate::io::{self, Task, mpsc, race};
use crate::resp::Bytes;
use crate::slot::{self, Slot};
use crate::to_args::ToArgs;
use futures_core::Stream;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;
pub(crate) use subscriber::{CHECK_INTERVAL, Subscriber};
use subscriber::{Change, closed, is_transient};

/// Subscribed channels on a separate connection, and an endless [`Stream`] of their events. Dropping this value ends
/// the subscription.
///
/// After a lost connection or a failover, the client reconnects and subscribes again. Messages published in between are
/// lost, which [`Event::Gap`] reports. If the caller falls behind, the server buffers messages up to its own limit.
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
///
/// # Changing channels
///
/// A change is in effect when its call returns, and survives reconnects. If the future is dropped, no event is lost,
/// and the change may still take effect. An empty list changes nothing.
///
/// The server's confirmation follows all unread messages, so a change buffers them. Beyond 64 MiB, an [`Event::Gap`]
/// replaces them.
///
/// ```no_run
/// # async fn example(mut news: larder_client::Subscription) -> Result<(), larder_client::Error> {
/// news.subscribe("traffic").await?;
/// news.subscribe_to_patterns("local.*").await?;
/// news.subscribe_to_shard("orders").await?;
///
/// news.unsubscribe(["sport", "traffic"]).await?;
/// news.unsubscribe_from_patterns("local.*").await?;
/// news.unsubscribe_from_shard("orders").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Subscription {
    client: Client,
    /// One for each slot of a cluster with shard channels, and one for everything else.
    subscribers: BTreeMap<Option<Slot>, (mpsc::Sender<Change>, Task)>,
    sender: mpsc::Sender<Event>,
    receiver: mpsc::Receiver<Event>,
    /// Events that were taken from the queue to reach the confirmation of a change.
    read_ahead: VecDeque<Event>,
    read_ahead_bytes: usize,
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
    /// Messages may be missing: the connection was lost and restored, or the caller fell too far behind.
    Gap,
}

impl Event {
    fn memory_bytes(&self) -> usize {
        let Self::Message { channel, payload, pattern } = self else { return size_of::<Self>() };
        size_of::<Self>() + channel.len() + payload.len() + pattern.as_ref().map_or(0, Bytes::len)
    }
}

const QUEUED_EVENTS_MAX: usize = 64;
/// Twice what a server buffers for a subscriber by default.
const READ_AHEAD_BYTES_MAX: usize = 64 << 20;

impl Subscription {
    pub(crate) async fn start(client: &Client, request: Cmd) -> Result<Self, Error> {
        let (sender, receiver) = mpsc::channel(QUEUED_EVENTS_MAX);
        let mut subscription = Self {
            client: client.clone(),
            subscribers: BTreeMap::new(),
            sender,
            receiver,
            read_ahead: VecDeque::new(),
            read_ahead_bytes: 0,
        };
        subscription.change(request).await?;
        Ok(subscription)
    }

    /// Waits for the next event.
    ///
    /// # Cancel safety
    ///
    /// No event is lost if the future is dropped.
    pub async fn next(&mut self) -> Event {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await.expect("`self.sender` keeps the queue open")
    }

    /// Adds channels.
    ///
    /// # Errors
    ///
    /// Any [`Error`] if the server refuses the change or cannot be reached. The other channels are not affected.
    pub async fn subscribe(&mut self, channels: impl ToArgs) -> Result<(), Error> {
        self.change(cmd("SUBSCRIBE").arg(channels)).await
    }

    /// Removes channels. Messages that were published earlier are still delivered.
    ///
    /// # Errors
    ///
    /// As for [`Subscription::subscribe`].
    pub async fn unsubscribe(&mut self, channels: impl ToArgs) -> Result<(), Error> {
        self.change(cmd("UNSUBSCRIBE").arg(channels)).await
    }

    /// Adds patterns.
    ///
    /// # Errors
    ///
    /// As for [`Subscription::subscribe`].
    pub async fn subscribe_to_patterns(&mut self, patterns: impl ToArgs) -> Result<(), Error> {
        self.change(cmd("PSUBSCRIBE").arg(patterns)).await
    }

    /// Removes patterns.
    ///
    /// # Errors
    ///
    /// As for [`Subscription::subscribe`].
    pub async fn unsubscribe_from_patterns(&mut self, patterns: impl ToArgs) -> Result<(), Error> {
        self.change(cmd("PUNSUBSCRIBE").arg(patterns)).await
    }

    /// Adds shard channels. In a cluster, each slot has its own connection, and is added or refused separately.
    ///
    /// # Errors
    ///
    /// As for [`Subscription::subscribe`].
    pub async fn subscribe_to_shard(&mut self, channels: impl ToArgs) -> Result<(), Error> {
        self.change(cmd("SSUBSCRIBE").key(channels)).await
    }

    /// Removes shard channels.
    ///
    /// # Errors
    ///
    /// As for [`Subscription::subscribe`].
    pub async fn unsubscribe_from_shard(&mut self, channels: impl ToArgs) -> Result<(), Error> {
        self.change(cmd("SUNSUBSCRIBE").key(channels)).await
    }

    /// Applies a change, and retries it until the timeout while a node is down or a slot moves.
    async fn change(&mut self, request: Cmd) -> Result<(), Error> {
        request.check()?;
        let deadline = Instant::now() + self.client.timeout;
        self.client.inner.wait_for_discovery(deadline).await?;
        loop {
            let result = self.try_change(&request).await;
            let retry_at = Instant::now() + io::jittered(CHECK_INTERVAL);
            if !result.as_ref().is_err_and(is_transient) || retry_at >= deadline {
                return result;
            }
            io::sleep_until(retry_at).await;
        }
    }

    async fn try_change(&mut self, request: &Cmd) -> Result<(), Error> {
        let command = String::from_utf8_lossy(request.words().next().unwrap_or_default()).into_owned();
        let is_sharded = request.first_key().is_some() && self.client.inner.map().is_cluster();
        let mut by_slot: BTreeMap<Option<Slot>, Vec<Bytes>> = BTreeMap::new();
        for name in request.words().skip(1) {
            by_slot.entry(is_sharded.then(|| slot::of(name))).or_default().push(Bytes::copy_from_slice(name));
        }
        for (slot, names) in by_slot {
            let start = || Subscriber::start(&self.client, slot, &self.sender);
            let changes = self.subscribers.entry(slot).or_insert_with(start).0.clone();
            let (result, mut results) = mpsc::channel(1);
            let change = Change { command: command.clone(), names, result };
            let confirmed = async move {
                changes.send(change).await.ok()?;
                results.recv().await
            };
            race(confirmed, self.buffer_events()).await.unwrap_or_else(|| Err(closed("the runtime has shut down")))?;
        }
        Ok(())
    }

    /// Keeps the queue empty until the future is dropped.
    async fn buffer_events<T>(&mut self) -> Option<T> {
        loop {
            let event = self.receiver.recv().await?;
            let event = if self.read_ahead_bytes < READ_AHEAD_BYTES_MAX { event } else { Event::Gap };
            if event != Event::Gap || self.read_ahead.back() != Some(&Event::Gap) {
                self.read_ahead_bytes += event.memory_bytes();
                self.read_ahead.push_back(event);
            }
        }
    }
}

impl Stream for Subscription {
    type Item = Event;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        let this = self.get_mut();
        let Some(event) = this.read_ahead.pop_front() else { return this.receiver.poll_recv(cx) };
        this.read_ahead_bytes -= event.memory_bytes();
        Poll::Ready(Some(event))
    }
}
