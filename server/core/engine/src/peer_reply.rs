//! Requests to other nodes, and the handles for their results.

use crate::clients::Client;
use larder_cluster::id::Id;
use larder_config::{Durability, NamedVariants};
use larder_replication::command_encoding::{self, push_command};
use larder_request::error_reply::RETURNED;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::task::{Context, Poll, Waker};

/// Options of a connection to another node. Requests with the same options share a connection, which keeps their order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PeerConnectionOptions {
    /// 2 or 3.
    pub protocol: u8,
    /// The durability that the client has chosen.
    pub durability: Option<Durability>,
    /// Whether the client has sent `CLIENT NO-TOUCH ON`.
    pub is_quiet: bool,
    /// The user whose permissions the other node has to check.
    pub user: Option<Arc<[u8]>>,
    /// The `max-reply-memory` of the client's user. 0 means no limit.
    pub reply_bytes_max: u64,
    /// What the other node pushes over the connection.
    pub relay: Option<Relay>,
}

/// The messages that other nodes push to this one for its clients on `forward-port`. See [`crate::relays`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Relay {
    /// Those for the subscribers of one worker.
    Subscriptions { worker: u32 },
    /// The invalidations for one connection with tracking.
    Tracking { number: u32 },
}

impl PeerConnectionOptions {
    /// For requests of the node itself.
    pub const PLAIN: PeerConnectionOptions = PeerConnectionOptions {
        protocol: 2,
        durability: None,
        is_quiet: false,
        user: None,
        reply_bytes_max: 0,
        relay: None,
    };

    /// The name of the durability that the client has chosen.
    pub fn durability_name(&self) -> Option<&'static str> {
        self.durability.map(NamedVariants::name)
    }
}

/// A request to another node.
pub struct OutgoingRequest {
    pub to: Id,
    pub options: PeerConnectionOptions,
    /// The database in which the request runs. `None` if it does not matter.
    pub db: Option<usize>,
    /// Whether the request itself may select another database.
    pub selects_db: bool,
    /// The highest database that it selects; 0 if there is none.
    pub highest_selected_db: usize,
    /// A dedicated connection for a command that blocks or watches keys there, given by the client's id and a number.
    /// `None` uses a shared connection.
    pub dedicated: Option<(u64, u64)>,
    /// Whether to close the dedicated connection after the reply, and whether it must already exist.
    pub is_last: bool,
    pub must_exist: bool,
    /// Whether the reply is due within `forward-timeout` even on a dedicated connection.
    pub is_brief: bool,
    /// The encoded commands.
    pub request: Arc<[u8]>,
    /// The number of commands. The last reply is the result, unless an earlier one says that another node serves the
    /// keys.
    pub commands: usize,
    /// `None` ignores the reply.
    pub reply_handle: Option<Arc<ReplyHandle>>,
}

impl OutgoingRequest {
    /// The last request on a dedicated connection on which a client may watch keys.
    pub fn unwatch(to: Id, dedicated: (u64, u64)) -> OutgoingRequest {
        let request = encode_request([&b"UNWATCH"[..]].into_iter());
        OutgoingRequest {
            dedicated: Some(dedicated),
            is_last: true,
            must_exist: true,
            ..OutgoingRequest::without_reply(to, request)
        }
    }

    /// A single command whose reply is ignored, and which does not depend on the database.
    pub fn without_reply(to: Id, request: Arc<[u8]>) -> OutgoingRequest {
        OutgoingRequest {
            to,
            options: PeerConnectionOptions::PLAIN,
            db: None,
            selects_db: false,
            highest_selected_db: 0,
            dedicated: None,
            is_last: false,
            must_exist: false,
            is_brief: false,
            request,
            commands: 1,
            reply_handle: None,
        }
    }

    /// A single command in a database, whose result the node itself needs.
    pub fn of_node(to: Id, db: usize, request: Arc<[u8]>, receiver: Arc<dyn NodeRequest>) -> OutgoingRequest {
        let reply_handle = ReplyHandle::with_receiver(ResultReceiver::Node(receiver));
        OutgoingRequest {
            db: Some(db),
            reply_handle: Some(reply_handle),
            ..OutgoingRequest::without_reply(to, request)
        }
    }
}

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerResult {
    /// The encoded reply.
    Reply(Vec<u8>),
    /// The command did not run: the node was unreachable or does not serve the keys. Contains the error.
    NotRun(Vec<u8>),
    /// The request was sent, but whether it ran is unknown.
    Unknown,
}

/// Where the result of a request goes: to a client, whose connection is then woken, or to the node itself.
pub struct ReplyHandle {
    receiver: ResultReceiver,
    /// Set while `state` is locked. A connection asks for many results that have not arrived, and needs no lock for that.
    is_complete: AtomicBool,
    is_withdrawn: AtomicBool,
    state: Mutex<ReplyHandleState>,
}

enum ResultReceiver {
    Client(Arc<Client>),
    /// A client whose other requests may overtake this one.
    Unordered(Arc<Client>),
    Node(Arc<dyn NodeRequest>),
}

/// A request that the node has sent for itself.
pub trait NodeRequest: Send + Sync {
    /// Takes the result. Called once, even if the request is dropped without having been sent.
    fn complete(&self, result: PeerResult);
}

#[derive(Default)]
struct ReplyHandleState {
    result: Option<PeerResult>,
    interest: ResultInterest,
    /// Woken when the interest changes.
    waker: Option<Waker>,
}

/// What the sender of a request still wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ResultInterest {
    #[default]
    Wanted,
    /// The command must stop waiting, for data or for its node. If it has run, its reply is still wanted.
    WantedNow,
    Abandoned,
}

impl ReplyHandle {
    /// Creates the handle for a client's request.
    pub fn new(client: Arc<Client>) -> Arc<ReplyHandle> {
        ReplyHandle::with_receiver(ResultReceiver::Client(client))
    }

    /// Like [`ReplyHandle::new`], for a request that is never sent again.
    pub fn unordered(client: Arc<Client>) -> Arc<ReplyHandle> {
        ReplyHandle::with_receiver(ResultReceiver::Unordered(client))
    }

    fn with_receiver(receiver: ResultReceiver) -> Arc<ReplyHandle> {
        let (is_complete, is_withdrawn, state) = Default::default();
        Arc::new(ReplyHandle { receiver, is_complete, is_withdrawn, state })
    }

    /// The command that releases a lease if it was granted after the client had left.
    pub fn lease_release(&self, request: &[u8], result: &PeerResult) -> Option<Vec<u8>> {
        let PeerResult::Reply(reply) = result else { return None };
        let token = granted(reply).filter(|_| self.is_abandoned())?;
        Some(release_lease_request(first_key(request)?, token))
    }

    /// Stores the result. Only the first one counts.
    pub fn complete(&self, result: PeerResult) {
        if let Some(client) = self.store(result) {
            client.wake();
        }
    }

    /// Stores the first result. Returns the client to wake, if there is one.
    fn store(&self, result: PeerResult) -> Option<&Arc<Client>> {
        let mut state = self.state.lock();
        if self.is_complete.load(Acquire) {
            return None;
        }
        self.is_complete.store(true, Release);
        match &self.receiver {
            ResultReceiver::Client(client) | ResultReceiver::Unordered(client) => {
                state.result = Some(result);
                Some(client)
            }
            ResultReceiver::Node(request) => {
                drop(state);
                request.complete(result);
                None
            }
        }
    }

    pub fn is_complete(&self) -> bool {
        self.is_complete.load(Acquire)
    }

    /// Takes the result.
    pub fn take(&self) -> Option<PeerResult> {
        if self.is_complete.load(Acquire) { self.state.lock().result.take() } else { None }
    }

    /// Marks the result as no longer needed.
    pub fn abandon(&self) {
        self.set_interest(ResultInterest::Abandoned);
    }

    /// Whether the result is no longer needed.
    pub fn is_abandoned(&self) -> bool {
        self.interest() == ResultInterest::Abandoned
    }

    /// Keeps the request from being sent, if it is still queued.
    pub fn withdraw(&self) {
        self.is_withdrawn.store(true, Relaxed);
    }

    /// Keeps the client's other requests from being sent, because this one has not run and they would overtake it.
    pub fn stop_later_requests(&self) {
        if let ResultReceiver::Client(client) = &self.receiver {
            client.has_refused_request.store(true, Relaxed);
        }
    }

    /// Whether the request may leave this node now. Otherwise its result is that it has not run.
    pub fn may_be_sent(&self) -> bool {
        let would_overtake =
            matches!(&self.receiver, ResultReceiver::Client(client) if client.has_refused_request.load(Relaxed));
        !would_overtake && !self.is_withdrawn.load(Relaxed)
    }

    pub fn interest(&self) -> ResultInterest {
        self.state.lock().interest
    }

    pub fn set_interest(&self, interest: ResultInterest) {
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.interest, interest) != interest
            && let Some(waker) = state.waker.take()
        {
            waker.wake();
        }
    }

    /// Ready once the interest differs from the known one.
    pub fn poll_interest(&self, cx: &mut Context<'_>, known: ResultInterest) -> Poll<ResultInterest> {
        let mut state = self.state.lock();
        if state.interest != known {
            return Poll::Ready(state.interest);
        }
        state.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for ReplyHandle {
    fn drop(&mut self) {
        if matches!(self.receiver, ResultReceiver::Node(_)) {
            self.complete(PeerResult::NotRun(Vec::new()));
        }
    }
}

/// Delivers results that have arrived together. A client is woken once for its consecutive results, at the latest when
/// this is dropped.
#[derive(Default)]
pub struct ResultDelivery {
    unwoken: Option<Arc<Client>>,
}

impl ResultDelivery {
    /// Like [`ReplyHandle::complete`].
    pub fn complete(&mut self, handle: &ReplyHandle, result: PeerResult) {
        if let Some(client) = handle.store(result)
            && !self.unwoken.as_ref().is_some_and(|unwoken| Arc::ptr_eq(unwoken, client))
            && let Some(previous) = self.unwoken.replace(client.clone())
        {
            previous.wake();
        }
    }
}

impl Drop for ResultDelivery {
    fn drop(&mut self) {
        if let Some(client) = &self.unwoken {
            client.wake();
        }
    }
}

/// The error code for a forwarded read that would have to wait for a lease, followed by the maximum wait in
/// milliseconds. The forwarding node asks again later, since waiting would block the shared connection.
pub const LEASED: &str = "LEASED";

/// Like [`LEASED`], for a read of several keys.
pub const KEYS_LEASED: &str = "TRYAGAIN The keys are being loaded for";

/// The error for a forwarded read that waits for the node's loader. A ticket for `CLUSTER REJOIN` follows in parentheses.
pub const LOADING_FROM_ORIGIN: &str = "TRYAGAIN The key is being loaded from its origin";

/// The ticket in such a reply.
pub fn load_ticket(reply: &[u8]) -> Option<&[u8]> {
    reply.strip_prefix(b"-")?.strip_prefix(LOADING_FROM_ORIGIN.as_bytes())?.strip_prefix(b" (")?.strip_suffix(b")\r\n")
}

/// Whether a reply says that the command is [returned](crate::session::AfterInterruption).
pub fn is_returned(reply: &[u8]) -> bool {
    reply.strip_prefix(b"-").is_some_and(|error| error.starts_with(RETURNED.as_bytes()))
}

/// The error code for a forwarded read whose client should load the key, followed by a token. The forwarding node replies
/// nil to its client, and releases the lease if the client leaves.
pub const GRANTED: &str = "GRANTED";

/// The lease token in a reply that grants a lease.
pub fn granted(reply: &[u8]) -> Option<u64> {
    number(reply.strip_prefix(b"-GRANTED ")?)
}

/// A lease that a client got from another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteLease {
    pub db: usize,
    pub key: Box<[u8]>,
    pub token: u64,
}

/// Encodes a command for the wire.
pub fn encode_request<'a>(words: impl ExactSizeIterator<Item = &'a [u8]>) -> Arc<[u8]> {
    command_encoding::with_scratch(|request| {
        push_command(request, words);
        Arc::from(&request[..])
    })
}

/// The command that releases the lease of a key.
pub fn release_lease_request(key: &[u8], token: u64) -> Vec<u8> {
    let mut request = Vec::new();
    push_command(&mut request, [&b"CACHE.FAIL"[..], key, token.to_string().as_bytes()].into_iter());
    request
}

/// The first argument of an encoded command, which is the key of all that read or write one key. It follows the fourth
/// line end in `*2 $3 GET $LENGTH KEY`.
pub fn first_key(request: &[u8]) -> Option<&[u8]> {
    let mut ends = request.windows(2).enumerate().filter(|(_, pair)| pair == b"\r\n").map(|(at, _)| at + 2);
    let (header, start) = (ends.nth(2)?, ends.next()?);
    let len = number(request[header..start].strip_prefix(b"$")?)? as usize;
    request[start..].get(..len)
}

/// The words of an encoded request.
pub fn request_words(request: &[u8]) -> impl Iterator<Item = &[u8]> {
    let line_len = |text: &[u8]| text.iter().position(|byte| *byte == b'\n').map(|at| at + 1);
    let mut rest = &request[line_len(request).unwrap_or(request.len())..];
    std::iter::from_fn(move || {
        let (header, body) = rest.split_at(line_len(rest)?);
        let (word, end) = body.split_at_checked(number(header.strip_prefix(b"$")?)? as usize)?;
        rest = end.get(2..)?;
        Some(word)
    })
}

/// Whether a reply says that the command did not run. The node does not serve the keys, is not ready, or another client
/// is loading the value.
pub fn is_refusal(reply: &[u8]) -> bool {
    reply.starts_with(b"-")
        && (is_unserved(reply) || reply.starts_with(b"-TRYAGAIN ") || reply.starts_with(b"-LEASED "))
}

/// Whether a reply says that the node does not serve the keys, or is not ready.
pub fn is_unserved(reply: &[u8]) -> bool {
    const STARTS: [&[u8]; 6] = [b"-MOVED ", b"-ASK ", b"-CLUSTERDOWN ", b"-LOADING ", b"-MASTERDOWN ", b"-READONLY "];
    STARTS.iter().any(|start| reply.starts_with(start))
}

/// Precedes an error of a forwarded script that the forwarding node would take for a refusal or a lease. A script may
/// return any error, and must not run again because of it.
pub const RAN: &[u8] = b"RAN ";

/// Whether a script's reply needs the mark [`RAN`].
pub fn needs_ran_mark(reply: &[u8]) -> bool {
    is_refusal(reply) || reply.starts_with(b"-GRANTED ") || has_ran_mark(reply)
}

fn has_ran_mark(reply: &[u8]) -> bool {
    reply.strip_prefix(b"-").is_some_and(|error| error.starts_with(RAN))
}

/// A reply as its client gets it.
pub fn without_ran_mark(mut reply: Vec<u8>) -> Vec<u8> {
    if has_ran_mark(&reply) {
        reply.drain(1..=RAN.len());
    }
    reply
}

/// The maximum wait in milliseconds in a reply that asks to wait for a lease.
pub fn leased_ms(reply: &[u8]) -> Option<u64> {
    number(reply.strip_prefix(b"-LEASED ")?)
}

/// Like [`leased_ms`], for [`KEYS_LEASED`].
pub fn keys_leased_ms(reply: &[u8]) -> Option<u64> {
    number(reply.strip_prefix(b"-")?.strip_prefix(KEYS_LEASED.as_bytes())?.trim_ascii_start())
}

fn number(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text.trim_ascii_end()).ok()?.parse().ok()
}
