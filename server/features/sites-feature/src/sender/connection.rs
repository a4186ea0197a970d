//! One connection to a node of another site: the login, then a pipeline of batches and requests for greetings.
//!
//! One half writes requests and queues them as open, and the other matches replies to them in order. The link outlives
//! the connection. An idle writer sleeps until a change is queued, a reply arrives or a greeting is due.

use super::{Address, Peer, SiteThread};
use crate::keyspace::SiteKeys;
use crate::state::Sites;
use larder_link::{Dialer, LinkError, NodeLink, ReplyReader, RequestWriter};
use larder_sites::{Greeting, Link, Malformed, Mismatch, PROTOCOL, Wire};
use larder_wire::resp::{Limits, Reply};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::sleep;

/// For how long a node may be silent, beyond the time that a request takes at [`BYTES_PER_MS_MIN`].
const SILENCE_MAX: Duration = Duration::from_secs(4);
const BYTES_PER_MS_MIN: usize = 32;

/// How often a link with slots asks for a greeting. That bounds how late it follows a slot move in the other site.
const GREET_EVERY: Duration = Duration::from_millis(250);

/// Changes are collected for this long while they keep coming.
const COLLECT_TIME: Duration = Duration::from_millis(1);

/// How often a sync checks its allowance, and the most time for which that accumulates.
const ALLOWANCE_EVERY: Duration = Duration::from_millis(20);
const BURST_MAX: Duration = Duration::from_millis(100);

/// A reply is one string.
const LIMITS: Limits =
    Limits { elements_max: 1, bulk_bytes_max: 64 << 20, frame_bytes_max: 65 << 20, ..Limits::DEFAULT };

/// Why a connection has ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum ContactError {
    #[error(transparent)]
    Link(LinkError),
    #[error("its reply is invalid: check the port, and tls-sites")]
    Invalid,
    #[error("{advice}it replies: {reply}")]
    Refused { advice: &'static str, reply: String },
    #[error("{0}")]
    Mismatch(Mismatch),
}

impl From<LinkError> for ContactError {
    fn from(error: LinkError) -> ContactError {
        match error {
            LinkError::Malformed(_) => ContactError::Invalid,
            LinkError::Rejected(reply) => {
                let is_login = matches!(reply.split(' ').next(), Some("NOAUTH" | "WRONGPASS"));
                let advice = if is_login { "check site-user and site-password, since " } else { "" };
                ContactError::Refused { advice, reply: reply[..reply.floor_char_boundary(300)].to_owned() }
            }
            error => ContactError::Link(error),
        }
    }
}

impl From<Malformed> for ContactError {
    fn from(_: Malformed) -> ContactError {
        ContactError::Invalid
    }
}

/// A request without a reply.
#[derive(Clone, Copy)]
enum OpenRequest {
    Greeting { asked_ms: u64 },
    Batch { bytes: usize },
}

fn push_hello(writer: &mut RequestWriter) {
    writer.push(&["CACHE.SITE", "HELLO", &PROTOCOL.to_string()]);
}

fn greeting_of(reply: &Reply) -> Result<Greeting, Malformed> {
    Greeting::take(&mut reply.as_bytes().ok_or(Malformed)?)
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Connects, and serves the link to the node at an address until that fails.
pub(super) async fn run(thread: &SiteThread, peer: &Peer, address: &Address) -> Result<Infallible, ContactError> {
    let (engine, site) = (&thread.engine, thread.site());
    let stream =
        Dialer::new(engine, engine.tls.context().sites.clone()).connect((&address.0, address.1), SILENCE_MAX).await?;
    let mut node_link = NodeLink::new(stream, LIMITS, SILENCE_MAX);
    let (user, password) = (engine.settings.site_user(), engine.settings.site_password());
    if !user.is_empty() || !password.is_empty() {
        node_link.push_login(&["AUTH", if user.is_empty() { "default" } else { &user }, &password]);
        node_link.log_in().await?;
    }
    let NodeLink { mut writer, mut reader, .. } = node_link;
    let connection = loop {
        let asked_ms = engine.clock.now_ms();
        push_hello(&mut writer);
        writer.flush().await?;
        let greeting = greeting_of(&reader.read().await?)?;
        if thread.links.borrow_mut().connect(site, peer.index, &greeting, asked_ms).map_err(ContactError::Mismatch)? {
            let connection = LinkConnection {
                thread,
                peer,
                address,
                node: greeting.node,
                open: RefCell::default(),
                answered: Notify::new(),
            };
            connection.take_greeting(greeting, asked_ms);
            break connection;
        }
        // This connection takes over if that to the node's other address fails.
        peer.with_contact(address, |contact| contact.failure = None);
        sleep(peer.retry_pause()).await;
    };
    tokio::select! {
        biased;
        ended = connection.receive(reader) => ended,
        ended = connection.send(writer) => ended,
    }
}

/// A connection that has a link.
struct LinkConnection<'a> {
    thread: &'a SiteThread,
    peer: &'a Peer,
    address: &'a Address,
    node: u64,
    open: RefCell<VecDeque<OpenRequest>>,
    answered: Notify,
}

impl LinkConnection<'_> {
    /// Runs a step of the link.
    fn with_link<R>(&self, step: impl FnOnce(&mut Link, &SiteKeys<'_>) -> R) -> R {
        self.thread.with_keys(|keys| step(self.thread.links.borrow_mut().of(self.node), keys))
    }

    fn take_greeting(&self, mut greeting: Greeting, asked_ms: u64) {
        let mut named = std::mem::take(&mut greeting.addresses);
        for (host, _) in named.iter_mut().filter(|(host, _)| is_loopback(host) && !is_loopback(&self.address.0)) {
            // That node runs on the same machine as the one that names it.
            host.clone_from(&self.address.0);
        }
        named.retain(|(host, port)| !host.is_empty() && *port > 0);
        self.peer.with_contact(self.address, |contact| contact.named = Some(named));
        let now_ms = self.thread.engine.clock.now_ms();
        self.with_link(|link, keys| link.greeted(self.thread.site(), keys, greeting, asked_ms, now_ms));
    }

    async fn receive(&self, mut reader: ReplyReader) -> Result<Infallible, ContactError> {
        loop {
            let transfer_time = || match self.open.borrow().front() {
                Some(OpenRequest::Batch { bytes }) => Duration::from_millis((bytes / BYTES_PER_MS_MIN) as u64),
                _ => Duration::ZERO,
            };
            let reply = reader.read_with_grace(transfer_time).await?;
            match self.open.borrow_mut().pop_front().ok_or(ContactError::Invalid)? {
                OpenRequest::Greeting { asked_ms } => {
                    let greeting = Some(greeting_of(&reply)?).filter(|greeting| greeting.node == self.node);
                    self.take_greeting(greeting.ok_or(ContactError::Invalid)?, asked_ms);
                    self.peer.with_contact(self.address, |contact| contact.failure = None);
                }
                OpenRequest::Batch { .. } => {
                    let answers = reply.as_bytes().ok_or(Malformed)?;
                    self.with_link(|link, keys| link.answered(self.thread.site(), keys, answers))?;
                }
            }
            self.answered.notify_one();
        }
    }

    async fn send(&self, mut writer: RequestWriter) -> Result<Infallible, ContactError> {
        let engine = &self.thread.engine;
        let sites = Sites::of(engine);
        let mut queued = sites.queued.subscribe();
        let mut greeted = Instant::now();
        let mut may_sleep = false;
        loop {
            let has_slots = self.thread.links.borrow_mut().of(self.node).has_slots();
            let greet_every = if has_slots { GREET_EVERY } else { self.peer.retry_pause() };
            if greeted.elapsed() >= greet_every {
                greeted = Instant::now();
                push_hello(&mut writer);
                self.open.borrow_mut().push_back(OpenRequest::Greeting { asked_ms: engine.clock.now_ms() });
            }
            if may_sleep && has_slots {
                queued.mark_unchanged();
                sites.request_wake();
            }
            let before = writer.queued_bytes();
            let has_more = self.push_batches(&mut writer);
            let is_idle = writer.queued_bytes() == before && !has_more;
            writer.flush().await?;
            if is_idle && may_sleep {
                let is_throttled = self.peer.allowance.get().0 <= 0;
                let time = if is_throttled { ALLOWANCE_EVERY } else { greet_every.saturating_sub(greeted.elapsed()) };
                may_sleep = tokio::select! {
                    _ = queued.changed(), if has_slots => false,
                    () = self.answered.notified() => true,
                    () = sleep(time.min(GREET_EVERY)) => true,
                };
            } else if has_more {
                may_sleep = false;
                tokio::task::yield_now().await;
            } else {
                may_sleep = is_idle;
                sleep(COLLECT_TIME).await;
            }
        }
    }

    /// Appends the batches that are due. Returns whether there is more to do at once.
    fn push_batches(&self, writer: &mut RequestWriter) -> bool {
        let site = self.thread.site();
        let (left, since) = self.peer.allowance.get();
        let bytes_in =
            |time: Duration| (self.thread.engine.settings.site_sync_rate().0 as f64 * time.as_secs_f64()).ceil() as i64;
        let mut allowance = match bytes_in(BURST_MAX) {
            0 => i64::MAX,
            burst => left.saturating_add(bytes_in(since.elapsed())).min(burst),
        };
        let now = Instant::now();
        let has_more = self.with_link(|link, keys| {
            let has_more = !self.thread.engine.loading.is_on() && link.fill(site, keys, &mut allowance);
            while let Some((header, batch)) = link.next_to_send(site) {
                let name: &[u8] = if batch.is_exclusive { b"CLEAR" } else { b"APPLY" };
                writer.push(&[b"CACHE.SITE", name, &header, &batch.changes]);
                self.open.borrow_mut().push_back(OpenRequest::Batch { bytes: batch.changes.len() });
            }
            has_more
        });
        self.peer.allowance.set((allowance, now));
        has_more
    }
}

impl Drop for LinkConnection<'_> {
    fn drop(&mut self) {
        self.thread.links.borrow_mut().of(self.node).disconnected();
    }
}
