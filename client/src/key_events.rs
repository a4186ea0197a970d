//! Keyspace events of a whole cluster: [`KeyEvents`].

use crate::client::Client;
use crate::io::{self, Task, mpsc};
use crate::options::Address;
use crate::resp::Bytes;
use crate::subscription::{CHECK_INTERVAL, Event, Subscriber};
use futures_core::Stream;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Instant;

/// Reports when keys are set, deleted, expire, and so on, on any node. It is an endless [`Stream`].
///
/// Servers send these events only if `notify-keyspace-events` enables them: `CONFIG SET notify-keyspace-events Ex` for
/// keys that expire. The Redis documentation lists the names of events.
///
/// ```no_run
/// # async fn example(client: larder_client::Client) {
/// use larder_client::KeyEvent;
///
/// let mut ended = client.key_events(["expired", "del"]);
/// loop {
///     match ended.next().await {
///         KeyEvent::Happened { event, key, .. } => println!("{event}: {key:?}"),
///         KeyEvent::Gap => println!("something may have been missed"),
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct KeyEvents {
    client: Client,
    patterns: BTreeSet<Bytes>,
    /// Starts on first use.
    task: Option<Task>,
    sender: mpsc::Sender<Event>,
    receiver: mpsc::Receiver<Event>,
}

/// An event from [`KeyEvents`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyEvent {
    /// A key event.
    Happened {
        /// The event's name, such as `expired`.
        event: String,
        /// The key.
        key: Bytes,
        /// The number of the key's database.
        database: u32,
    },
    /// The subscription to a node started or was restored. Earlier events of that node may be missing.
    Gap,
}

/// The maximum number of events to buffer. Beyond that, the servers buffer them, up to their own limits.
const QUEUED_EVENTS_MAX: usize = 1024;

impl KeyEvents {
    pub(crate) fn new<'a>(client: &Client, events: impl IntoIterator<Item = &'a str>) -> Self {
        let patterns = events.into_iter().map(|event| Bytes::from(format!("__keyevent@*__:{event}"))).collect();
        let (sender, receiver) = mpsc::channel(QUEUED_EVENTS_MAX);
        Self { client: client.clone(), patterns, task: None, sender, receiver }
    }

    /// Waits for the next event. The first events are one [`KeyEvent::Gap`] for each primary.
    ///
    /// # Cancel safety
    ///
    /// No event is lost if the future is dropped.
    pub async fn next(&mut self) -> KeyEvent {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await.expect("`self.sender` keeps the queue open")
    }
}

impl Stream for KeyEvents {
    type Item = KeyEvent;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<KeyEvent>> {
        let Self { client, patterns, task, sender, receiver } = self.get_mut();
        if task.is_none() {
            *task = Some(Task::start(follow_primaries(client.clone(), patterns.clone(), sender.clone())));
        }
        while let Some(Event::Message { channel, payload, .. }) = ready!(receiver.poll_recv(cx)) {
            if let Some(event) = parse_event(&channel, payload) {
                return Poll::Ready(Some(event));
            }
        }
        Poll::Ready(Some(KeyEvent::Gap))
    }
}

/// Keeps a subscriber on each current primary, and on no other node.
async fn follow_primaries(client: Client, patterns: BTreeSet<Bytes>, events: mpsc::Sender<Event>) {
    let mut subscribers: BTreeMap<Address, Task> = BTreeMap::new();
    loop {
        let primaries: Vec<Address> = client.inner.map().primaries().map(|(address, _)| address.clone()).collect();
        subscribers.retain(|address, _| primaries.contains(address));
        for address in primaries {
            subscribers
                .entry(address)
                .or_insert_with_key(|node| Subscriber::start_on(&client, node, &patterns, &events));
        }
        io::sleep_until(Instant::now() + CHECK_INTERVAL).await;
    }
}

/// Parses a channel name of the form `__keyevent@DATABASE__:EVENT`.
fn parse_event(channel: &[u8], key: Bytes) -> Option<KeyEvent> {
    let channel = str::from_utf8(channel).ok()?.strip_prefix("__keyevent@")?;
    let (database, event) = channel.split_once("__:")?;
    Some(KeyEvent::Happened { event: event.to_owned(), key, database: database.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn channel_names_contain_database_and_event() {
        let event = KeyEvent::Happened { event: "expired".to_owned(), key: "a".into(), database: 12 };
        assert_eq!(parse_event(b"__keyevent@12__:expired", "a".into()), Some(event));
        assert_eq!(parse_event(b"news", "a".into()), None);
    }
}
