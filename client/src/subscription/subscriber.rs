//! The task that keeps one connection subscribed.

use super::Event;
use crate::client::Client;
use crate::command::cmd;
use crate::error::{Error, ErrorReply};
use crate::io::{self, RawConnection, Task, mpsc, race};
use crate::options::Address;
use crate::reply_verdict::{ReplyVerdict, classify_error};
use crate::resp::{Bytes, Reply};
use crate::slot::Slot;
use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::time::{Duration, Instant};

/// How often to check for new primaries.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// After this time without a message, the client sends a `PING`.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Channels or patterns, by the command that subscribes to them. No set is empty.
type Channels = BTreeMap<String, BTreeSet<Bytes>>;

/// A request to add or remove channels or patterns.
#[derive(Debug)]
pub(super) struct Change {
    /// `SUBSCRIBE`, `PUNSUBSCRIBE`, and so on.
    pub(super) command: String,
    pub(super) names: Vec<Bytes>,
    pub(super) result: mpsc::Sender<Result<(), Error>>,
}

/// The nodes that deliver a subscriber's messages.
enum Route {
    AnyPrimary,
    Slot(Slot),
    Node(Address),
}

enum Input {
    Change(Change),
    Reply(Result<Reply, Error>),
}

pub(crate) struct Subscriber {
    client: Client,
    route: Route,
    events: mpsc::Sender<Event>,
    wanted: Channels,
    /// The part of `wanted` that the current connection is not subscribed to.
    missing: Channels,
    connection: Option<(Address, RawConnection)>,
    /// Selects the next node of the route in turn.
    dials: usize,
    /// Whether a connection was lost since the last [`Event::Gap`].
    is_gap_due: bool,
    ping_at: Instant,
}

impl Subscriber {
    /// Starts without channels. It has a connection only while it has some.
    pub(super) fn start(
        client: &Client,
        slot: Option<Slot>,
        events: &mpsc::Sender<Event>,
    ) -> (mpsc::Sender<Change>, Task) {
        Self::spawn(client, slot.map_or(Route::AnyPrimary, Route::Slot), Channels::new(), events)
    }

    /// Subscribes to fixed patterns on one node, and then reports a gap.
    pub(crate) fn start_on(
        client: &Client,
        node: &Address,
        patterns: &BTreeSet<Bytes>,
        events: &mpsc::Sender<Event>,
    ) -> Task {
        let wanted = (!patterns.is_empty()).then(|| ("PSUBSCRIBE".to_owned(), patterns.clone()));
        Self::spawn(client, Route::Node(node.clone()), wanted.into_iter().collect(), events).1
    }

    fn spawn(
        client: &Client,
        route: Route,
        wanted: Channels,
        events: &mpsc::Sender<Event>,
    ) -> (mpsc::Sender<Change>, Task) {
        let (sender, changes) = mpsc::channel(1);
        let subscriber = Self {
            client: client.clone(),
            route,
            events: events.clone(),
            missing: wanted.clone(),
            wanted,
            connection: None,
            dials: 0,
            is_gap_due: false,
            ping_at: Instant::now(),
        };
        (sender, Task::start(subscriber.run(changes)))
    }

    async fn run(mut self, mut changes: mpsc::Receiver<Change>) {
        let mut check_at = Instant::now();
        let mut backoff = BACKOFF_MIN;
        loop {
            let input = if self.wanted.is_empty() {
                self.connection = None;
                Some(self.input(&mut changes).await)
            } else if Instant::now() < check_at {
                io::with_deadline(check_at, self.input(&mut changes)).await
            } else {
                None
            };
            match input {
                Some(Input::Change(change)) => {
                    let result = self.apply(&change.command, &change.names).await;
                    let _ = change.result.try_send(result);
                }
                Some(Input::Reply(reply)) => {
                    if self.receive(reply).await.is_err() {
                        self.disconnect();
                        check_at = Instant::now() + io::jittered(backoff);
                    }
                }
                None => {
                    self.check_connection().await;
                    if self.restore().await.is_ok() && self.missing.is_empty() {
                        backoff = BACKOFF_MIN;
                        check_at = Instant::now() + CHECK_INTERVAL;
                    } else {
                        backoff = (backoff * 2).min(BACKOFF_MAX);
                        check_at = Instant::now() + io::jittered(backoff);
                    }
                }
            }
        }
    }

    async fn input(&mut self, changes: &mut mpsc::Receiver<Change>) -> Input {
        let change = async {
            match changes.recv().await {
                Some(change) => Input::Change(change),
                None => pending().await,
            }
        };
        match &mut self.connection {
            Some((_, connection)) => race(change, async { Input::Reply(connection.next().await) }).await,
            None => change.await,
        }
    }

    async fn apply(&mut self, command: &str, names: &[Bytes]) -> Result<(), Error> {
        if let Some(prefix) = command.strip_suffix("UNSUBSCRIBE") {
            let result = self.request(command, names, self.client.timeout).await;
            // Losing the connection ends the subscription just as well.
            if self.connection.is_some() {
                result?;
            }
            let command = format!("{prefix}SUBSCRIBE");
            remove(&mut self.wanted, &command, names);
            remove(&mut self.missing, &command, names);
        } else {
            self.restore().await?;
            self.request(command, names, self.client.timeout).await?;
            self.wanted.entry(command.to_owned()).or_default().extend(names.iter().cloned());
        }
        Ok(())
    }

    fn nodes(&self) -> Vec<Address> {
        match &self.route {
            Route::AnyPrimary => self.client.inner.map().primaries().map(|(address, _)| address.clone()).collect(),
            Route::Slot(slot) => vec![self.client.inner.primary(Some(*slot)).address().clone()],
            Route::Node(address) => vec![address.clone()],
        }
    }

    /// Disconnects from a node that is silent, or no longer the right one.
    async fn check_connection(&mut self) {
        let Some((address, _)) = &self.connection else { return };
        if !self.nodes().contains(address) {
            // Delivers the messages that the old node has buffered.
            let _ = self.request("PING", &[], CHECK_INTERVAL).await;
            self.disconnect();
        } else if Instant::now() >= self.ping_at {
            let _ = self.request("PING", &[], self.client.timeout).await;
        }
    }

    fn disconnect(&mut self) {
        self.connection = None;
        self.missing.clone_from(&self.wanted);
        self.is_gap_due |= !self.wanted.is_empty();
        self.client.inner.request_refresh();
    }

    /// Connects if needed, and subscribes to the missing channels. Those that the server refuses stay missing.
    async fn restore(&mut self) -> Result<(), Error> {
        if self.connection.is_none() {
            let mut nodes = self.nodes();
            let address = nodes.swap_remove(self.dials % nodes.len());
            self.dials += 1;
            let dialed = self.client.inner.dialer.dial(&address).await;
            let (connection, _) = dialed.inspect_err(|_| self.client.inner.request_refresh())?;
            self.connection = Some((address, connection));
        }
        let mut batches: Vec<(String, Vec<Bytes>)> =
            self.missing.iter().map(|(command, names)| (command.clone(), names.iter().cloned().collect())).collect();
        let mut is_any_restored = false;
        while let Some((command, mut names)) = batches.pop() {
            match self.request(&command, &names, self.client.timeout).await {
                Ok(()) => {
                    remove(&mut self.missing, &command, &names);
                    is_any_restored = true;
                }
                Err(error) if self.connection.is_none() => return Err(error),
                // One forbidden channel fails the whole command, so bisect.
                Err(error) if error.code() == Some("NOPERM") && names.len() > 1 => {
                    batches.push((command.clone(), names.split_off(names.len() / 2)));
                    batches.push((command, names));
                }
                Err(_) => {}
            }
        }
        if is_any_restored {
            self.report_gap().await;
        }
        Ok(())
    }

    /// Runs a command, and delivers messages meanwhile. Disconnects after any error but a final refusal.
    async fn request(&mut self, command: &str, names: &[Bytes], silence_max: Duration) -> Result<(), Error> {
        let result = self.exchange(command, names, silence_max).await;
        if result.as_ref().is_err_and(|error| error.code().is_none() || is_transient(error)) {
            self.disconnect();
        }
        result
    }

    async fn exchange(&mut self, command: &str, names: &[Bytes], silence_max: Duration) -> Result<(), Error> {
        let request = cmd(command).arg(names);
        within(silence_max, self.connected()?.send(request.wire())).await?;
        let confirmation = if command == "PING" { "PONG" } else { command };
        let mut remaining = names.len().max(1);
        while remaining > 0 {
            let reply = within(silence_max, self.connected()?.next()).await?;
            self.ping_at = Instant::now() + PING_INTERVAL;
            if kind(&reply).is_some_and(|kind| kind.eq_ignore_ascii_case(confirmation.as_bytes())) {
                remaining -= 1;
            } else {
                self.receive(Ok(reply)).await?;
            }
        }
        Ok(())
    }

    fn connected(&mut self) -> Result<&mut RawConnection, Error> {
        self.connection.as_mut().map(|(_, connection)| connection).ok_or_else(|| closed("it is not restored yet"))
    }

    /// Handles anything but a confirmation. Waits while the queue of events is full.
    async fn receive(&mut self, reply: Result<Reply, Error>) -> Result<(), Error> {
        let message = match reply? {
            Reply::Error(text) => return Err(Error::Refused(ErrorReply::new(text))),
            reply if kind(&reply) == Some(b"sunsubscribe") => return Err(closed("the slot has moved")),
            reply => event(&reply),
        };
        if let Some(message) = message {
            if self.is_gap_due {
                self.report_gap().await;
            }
            let _ = self.events.send(message).await;
        }
        self.ping_at = Instant::now() + PING_INTERVAL;
        Ok(())
    }

    async fn report_gap(&mut self) {
        self.is_gap_due = false;
        let _ = self.events.send(Event::Gap).await;
    }
}

fn remove(channels: &mut Channels, command: &str, names: &[Bytes]) {
    let Some(set) = channels.get_mut(command) else { return };
    for name in names {
        set.remove(name);
    }
    if set.is_empty() {
        channels.remove(command);
    }
}

/// Whether another attempt may succeed, perhaps on another node.
pub(super) fn is_transient(error: &Error) -> bool {
    classify_error(error, true) != ReplyVerdict::Deliver
}

pub(super) fn closed(reason: &str) -> Error {
    Error::Closed { may_have_run: false, reason: reason.into() }
}

async fn within<T>(timeout: Duration, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    io::with_deadline(Instant::now() + timeout, work).await.unwrap_or(Err(Error::TimedOut { may_have_run: true }))
}

/// The first word of a reply.
fn kind(reply: &Reply) -> Option<&[u8]> {
    reply.as_slice().and_then(<[Reply]>::first).unwrap_or(reply).as_bytes()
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
