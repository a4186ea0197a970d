//! Keyspace events of a whole cluster: [`KeyEvents`].

use crate::client::Client;
use crate::command::{Cmd, cmd};
use crate::io::{self, Task, mpsc};
use crate::options::Address;
use crate::resp::Bytes;
use crate::subscription::{Event, Subscription};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Reports when keys are set, deleted, expire, and so on, on any node.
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
    request: Cmd,
    /// One for each primary.
    listeners: BTreeMap<Address, Task>,
    sender: mpsc::Sender<Event>,
    receiver: mpsc::Receiver<Event>,
    checked_at: Option<Instant>,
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

/// How often to check for new primaries.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

impl KeyEvents {
    pub(crate) fn new<'a>(client: &Client, events: impl IntoIterator<Item = &'a str>) -> Self {
        let patterns: Vec<String> = events.into_iter().map(|event| format!("__keyevent@*__:{event}")).collect();
        let (sender, receiver) = mpsc::channel(QUEUED_EVENTS_MAX);
        let (client, request) = (client.clone(), cmd("PSUBSCRIBE").arg(patterns));
        Self { client, request, listeners: BTreeMap::new(), sender, receiver, checked_at: None }
    }

    /// Waits for the next event. The first events are one [`KeyEvent::Gap`] for each primary.
    ///
    /// # Cancel safety
    ///
    /// No event is lost if the future is dropped.
    pub async fn next(&mut self) -> KeyEvent {
        loop {
            if self.checked_at.is_none_or(|checked_at| checked_at.elapsed() >= CHECK_INTERVAL) {
                self.update_listeners();
            }
            let next_check = Instant::now() + CHECK_INTERVAL;
            match io::with_deadline(next_check, self.receiver.recv()).await.flatten() {
                Some(Event::Gap) => return KeyEvent::Gap,
                Some(Event::Message { channel, payload, .. }) => {
                    if let Some(event) = parse_event(&channel, payload) {
                        return event;
                    }
                }
                None => {}
            }
        }
    }

    /// Subscribes to all current primaries, and unsubscribes from other nodes.
    fn update_listeners(&mut self) {
        let primaries: Vec<Address> =
            self.client.inner.map().primaries().map(|(_, node)| node.address().clone()).collect();
        self.listeners.retain(|address, _| primaries.contains(address));
        for address in primaries {
            self.listeners.entry(address).or_insert_with_key(|address| {
                let subscription = Subscription::new(&self.client, self.request.clone(), Some(address.clone()));
                Task::start(listen(subscription, self.sender.clone()))
            });
        }
        self.checked_at = Some(Instant::now());
    }
}

async fn listen(mut subscription: Subscription, sender: mpsc::Sender<Event>) {
    while sender.send(subscription.next().await).await.is_ok() {}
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
