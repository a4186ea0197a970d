//! The pipeline of requests and replies on one connection.

use super::{IdleConnections, PeerConnection};
use crate::net::transport::Transport;
use larder_cluster::bus::ProofPurpose;
use larder_engine::Engine;
use larder_engine::peer_reply::{
    OutgoingRequest, PeerResult, Relay, ReplyHandle, ResultDelivery, ResultInterest, encode_request, is_refusal,
    is_returned, is_unserved,
};
use larder_engine::relays::ping_request;
use larder_link::{Dialer, LinkError, NodeLink, within};
use larder_operations::relaying;
use larder_replication::command_encoding::push_select;
use larder_store::DATABASES_USUAL;
use larder_wire::resp::{Limits, Malformed, Scan};
use std::collections::VecDeque;
use std::future::{pending, poll_fn};
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;

/// Time limit for connecting and authenticating.
const CONNECT_MAX: Duration = Duration::from_secs(1);

/// How often to check whether replies can still arrive.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// How long to wait for a failed node that is no longer a primary, though the request was for one.
const DEPOSED_MAX: Duration = Duration::from_millis(500);

/// How long an idle dedicated connection is kept.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30);

/// How often an idle relay checks that its node still answers.
const PING_EVERY: Duration = Duration::from_secs(1);

/// Bytes that are collected before they are sent, and bytes per read.
const SEND_BATCH_BYTES: usize = 256 * 1024;
const READ_BYTES: usize = 64 * 1024;

/// Ends the returning of requests, and permits the next.
const RESEND: [&str; 2] = ["CLUSTER", "RESEND"];

/// Why a connection to another node could not be opened, or was closed. Clients see the texts.
#[derive(Debug, thiserror::Error)]
pub enum PeerConnectionError {
    #[error("it is no longer in the cluster")]
    NotInCluster,
    #[error("this node has no proof of the cluster secret")]
    NoProof,
    #[error(transparent)]
    Link(LinkError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error("it sent an unexpected reply")]
    UnexpectedReply,
    #[error("it was idle")]
    Idle,
    /// The only client of a dedicated connection wants no reply any more.
    #[error("its client has disconnected")]
    ClientGone,
    #[error("it is no longer the primary of its shard")]
    NotPrimary,
    #[error("it has been silent for {0:?} (forward-timeout)")]
    Silent(Duration),
}

impl From<LinkError> for PeerConnectionError {
    fn from(error: LinkError) -> PeerConnectionError {
        match error {
            LinkError::Io(error) => PeerConnectionError::Io(error),
            LinkError::Malformed(error) => PeerConnectionError::Malformed(error),
            error => PeerConnectionError::Link(error),
        }
    }
}

pub struct RequestPipeline {
    stream: Transport,
    out: Vec<u8>,
    /// Bytes of `out` that have been sent.
    sent: usize,
    /// All bytes that went through `out` before its current content.
    sent_before: u64,
    pending: VecDeque<PendingReply>,
    /// Requests that the other node has [returned](larder_engine::session::AfterInterruption). The queue waits until all are back.
    returned: VecDeque<OutgoingRequest>,
    /// The database that the last request has selected. `None` if that depends on its result.
    selected_db: Option<usize>,
    databases: PeerDatabases,
    input: Vec<u8>,
    scan: Scan,
    /// When the last reply arrived, or when a request was sent on an idle connection.
    last_reply: Instant,
    /// What the only client of a dedicated connection wants. To end its wait, this node stops sending. The other one then
    /// closes the connection, after the reply if the command has found data.
    interest: ResultInterest,
}

/// What is known of the other node's databases. It would run the requests after a failed `SELECT` in another database.
/// So the first `SELECT` of one that it may lack is sent alone, and the queue waits for the reply.
struct PeerDatabases {
    /// It has all databases below this number.
    present: usize,
    /// It has none from this number on.
    absent: usize,
    /// Whether such a `SELECT` is under way.
    is_asking: bool,
}

impl PeerDatabases {
    /// Takes the reply to a `SELECT`.
    fn learn(&mut self, db: usize, reply: &[u8]) -> Result<(), PeerConnectionError> {
        let is_question = db >= self.present;
        match reply.strip_prefix(b"-") {
            None => self.present = self.present.max(db + 1),
            Some(error) if is_question && error.starts_with(b"ERR DB index") => self.absent = db,
            Some(error) => {
                return Err(LinkError::Rejected(String::from_utf8_lossy(error).trim_end().to_owned()).into());
            }
        }
        self.is_asking &= !is_question;
        Ok(())
    }
}

/// A request that still expects replies.
struct PendingReply {
    /// Its offset among all bytes sent on the connection.
    from: u64,
    /// Replies that have not arrived.
    replies: usize,
    /// The database, if the next reply is that of a `SELECT` that the pipeline has added.
    selects: Option<usize>,
    /// An earlier reply of the request that says that it did not run.
    refusal: Option<Vec<u8>>,
    request: OutgoingRequest,
}

impl PendingReply {
    fn answer(&self) -> Option<&ReplyHandle> {
        self.request.reply_handle.as_deref()
    }
}

impl RequestPipeline {
    /// Connects to the node and authenticates.
    ///
    /// # Errors
    ///
    /// Why clients whose requests are queued get an error.
    pub async fn open(connection: &PeerConnection, engine: &Engine) -> Result<RequestPipeline, PeerConnectionError> {
        let (stream, input) = within(CONNECT_MAX, RequestPipeline::log_in(connection, engine)).await?.into_parts();
        Ok(RequestPipeline {
            stream: stream.into(),
            out: Vec::new(),
            sent: 0,
            sent_before: 0,
            pending: VecDeque::new(),
            returned: VecDeque::new(),
            selected_db: Some(0),
            databases: PeerDatabases { present: DATABASES_USUAL, absent: usize::MAX, is_asking: false },
            input,
            scan: Scan::new(Limits::NONE),
            last_reply: Instant::now(),
            interest: ResultInterest::Wanted,
        })
    }

    /// Opens a link on which this node is authenticated, and the connection's options are set.
    async fn log_in(connection: &PeerConnection, engine: &Engine) -> Result<NodeLink, PeerConnectionError> {
        let view = engine.cluster.view();
        let facts = &view.topology.node(connection.to).ok_or(PeerConnectionError::NotInCluster)?.facts;
        let to = (facts.address.host.as_str(), facts.address.port);
        let stream = Dialer::for_cluster(engine).connect(to, CONNECT_MAX).await?;
        let mut link = NodeLink::new(stream, Limits::DEFAULT, CONNECT_MAX);
        let proof = engine.cluster.proof(ProofPurpose::Forward, connection.to, facts.incarnation);
        let proof = proof.ok_or(PeerConnectionError::NoProof)?;
        let me = view.me.to_string();
        link.push_login(&["CLUSTER", "FORWARD", &me, &proof]);
        if !connection.is_dedicated {
            link.push_login(&RESEND);
        }
        if connection.options.relay.is_some() {
            link.push_login(&["CLUSTER", "RELAY"]);
        }
        if connection.options.protocol == 3 {
            link.push_login(&["HELLO", "3"]);
        }
        if let Some(durability) = connection.options.durability_name() {
            link.push_login(&["CLIENT", "DURABILITY", durability]);
        }
        if connection.options.is_quiet {
            link.push_login(&["CLIENT", "NO-TOUCH", "ON"]);
        }
        if let Some(user) = connection.options.user.as_deref() {
            // The user may not be permitted to run the commands above.
            link.push_login(&[&b"CLUSTER"[..], b"FORWARD", me.as_bytes(), proof.as_bytes(), user]);
        }
        if connection.options.reply_bytes_max > 0 {
            link.push_login(&["CLUSTER", "MAXREPLY", &connection.options.reply_bytes_max.to_string()]);
        }
        link.log_in().await?;
        Ok(link)
    }

    /// Sends queued requests and delivers their replies until the connection breaks. Returns why it did.
    pub async fn run(
        &mut self,
        connection: &Rc<PeerConnection>,
        idle: &IdleConnections,
        engine: &Engine,
    ) -> PeerConnectionError {
        let mut idle_since = Instant::now();
        let is_primary = || engine.cluster.view().topology.is_primary(connection.to);
        let mut was_primary = is_primary();
        let user = relayed_user(connection, engine);
        let mut check = pin!(tokio::time::sleep(CHECK_EVERY));
        loop {
            if self.pending.is_empty() && !self.returned.is_empty() {
                self.queue_returned(connection);
            }
            self.take_requests(connection);
            if let Err(error) = self.flush() {
                return error.into();
            }
            if !self.pending.is_empty() || !connection.is_dedicated {
                idle_since = Instant::now();
            }
            let has_more = !self.out.is_empty();
            if !has_more && !self.holds_queue() && !connection.queue.borrow().is_empty() {
                // The queue had more than one batch. Other tasks get a turn before the next.
                tokio::task::yield_now().await;
                connection.wakeup.notify_one();
            }
            tokio::select! {
                () = connection.wakeup.notified() => {}
                Ok(()) = self.stream.writable(), if has_more => {}
                ready = self.stream.readable() => {
                    let received = ready.and_then(|()| self.receive()).map_err(PeerConnectionError::Io);
                    if let Err(why) = received.and_then(|()| self.deliver_replies(connection, idle, engine)) {
                        return why;
                    }
                }
                interest = self.changed_interest(), if connection.is_dedicated && !has_more => {
                    if let Err(why) = self.follow_interest(interest, connection).await {
                        return why;
                    }
                }
                () = &mut check => {
                    check.as_mut().reset((Instant::now() + CHECK_EVERY).into());
                    if let Some(why) = self.reason_to_close(connection, engine) {
                        return why;
                    }
                    // A primary that has handed over stops once these connections are closed.
                    let forwards_commands = !matches!(connection.options.relay, Some(Relay::Subscriptions { .. }));
                    if was_primary && !is_primary() && self.pending.is_empty() && forwards_commands {
                        return PeerConnectionError::NotPrimary;
                    }
                    was_primary |= is_primary();
                    let is_idle = match connection.options.relay {
                        Some(relay) => self.check_relay(relay, connection, engine) || relayed_user(connection, engine) != user,
                        None => idle_since.elapsed() > IDLE_TIME_MAX,
                    };
                    if is_idle && self.pending.is_empty() && connection.queue.borrow().is_empty() {
                        return PeerConnectionError::Idle;
                    }
                }
            }
        }
    }

    /// Returns whether no client needs a relay any more. Otherwise it pings a silent node, whose failure would go unnoticed.
    fn check_relay(&self, relay: Relay, connection: &PeerConnection, engine: &Engine) -> bool {
        let is_member = engine.cluster.view().topology.node(connection.to).is_some();
        let is_needed = is_member && engine.relays.is_needed(relay, engine.clock.steady_ms());
        if is_needed && self.pending.is_empty() && !connection.is_closed.get() && self.last_reply.elapsed() > PING_EVERY
        {
            let ping = OutgoingRequest::without_reply(connection.to, ping_request());
            connection.enqueue(OutgoingRequest { is_brief: true, ..ping });
        }
        !is_needed
    }

    /// Waits until the sender of the oldest request changes what it wants.
    async fn changed_interest(&self) -> ResultInterest {
        match self.pending.front().and_then(PendingReply::answer) {
            Some(answer) => poll_fn(|cx| answer.poll_interest(cx, self.interest)).await,
            None => pending().await,
        }
    }

    async fn follow_interest(
        &mut self,
        interest: ResultInterest,
        connection: &PeerConnection,
    ) -> Result<(), PeerConnectionError> {
        if interest == ResultInterest::Abandoned {
            return Err(PeerConnectionError::ClientGone);
        }
        connection.is_closed.set(true);
        self.interest = interest;
        self.last_reply = Instant::now();
        Ok(self.stream.shutdown().await?)
    }

    /// Whether queued requests must wait for the replies to earlier ones.
    fn holds_queue(&self) -> bool {
        self.databases.is_asking || !self.returned.is_empty()
    }

    /// Queues the returned requests whose clients still wait, ahead of the others.
    fn queue_returned(&mut self, connection: &PeerConnection) {
        for request in self.returned.drain(..).rev() {
            match &request.reply_handle {
                Some(answer) if answer.interest() != ResultInterest::Wanted => {
                    answer.complete(PeerResult::NotRun(Vec::new()));
                }
                _ => connection.enqueue_first(request),
            }
        }
        let resend = encode_request(RESEND.iter().map(|word| word.as_bytes()));
        connection.enqueue_first(OutgoingRequest::without_reply(connection.to, resend));
    }

    fn take_requests(&mut self, connection: &PeerConnection) {
        let mut queue = connection.queue.borrow_mut();
        if self.out.is_empty() && !self.holds_queue() {
            self.out.reserve(connection.queued_bytes.get().min(SEND_BATCH_BYTES));
        }
        while self.out.len() < SEND_BATCH_BYTES
            && !self.holds_queue()
            && let Some(request) = queue.pop_front()
        {
            if self.pending.is_empty() {
                self.last_reply = Instant::now();
            }
            let highest = request.db.unwrap_or(0).max(request.highest_selected_db);
            if (self.databases.present..self.databases.absent).contains(&highest) {
                queue.push_front(request);
                self.ask_for_database(highest, connection);
                break;
            }
            connection.queued_bytes.set(connection.queued_bytes.get() - request.request.len());
            if let Some(answer) =
                request.reply_handle.as_ref().filter(|answer| !connection.is_dedicated && !answer.may_be_sent())
            {
                answer.complete(PeerResult::NotRun(Vec::new()));
                continue;
            }
            if highest >= self.databases.absent {
                if let Some(answer) = &request.reply_handle {
                    answer.complete(no_database(highest));
                }
                continue;
            }
            let mut replies = request.commands;
            let selects = request.db.filter(|_| request.db != self.selected_db);
            if let Some(db) = selects {
                push_select(&mut self.out, db);
                self.selected_db = Some(db);
                replies += 1;
            }
            if request.selects_db {
                self.selected_db = None;
            }
            let from = self.sent_before + self.out.len() as u64;
            self.out.extend_from_slice(&request.request);
            self.pending.push_back(PendingReply { from, replies, selects, refusal: None, request });
        }
    }

    /// Sends a `SELECT` only to see whether the other node has the database.
    fn ask_for_database(&mut self, db: usize, connection: &PeerConnection) {
        let from = self.sent_before + self.out.len() as u64;
        push_select(&mut self.out, db);
        self.selected_db = None;
        self.databases.is_asking = true;
        let request = OutgoingRequest::without_reply(connection.to, Default::default());
        self.pending.push_back(PendingReply { from, replies: 1, selects: Some(db), refusal: None, request });
    }

    /// Sends as much as the socket takes now.
    fn flush(&mut self) -> io::Result<()> {
        while self.sent < self.out.len() {
            match self.stream.try_write(&self.out[self.sent..]) {
                Ok(sent) => self.sent += sent,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        if self.sent == self.out.len() {
            self.sent_before += self.sent as u64;
            (self.out, self.sent) = (Vec::new(), 0);
        }
        Ok(())
    }

    fn receive(&mut self) -> io::Result<()> {
        loop {
            self.input.reserve(READ_BYTES);
            match self.stream.try_read_buf(&mut self.input) {
                Ok(0) => return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it has closed the connection")),
                Ok(read) if read == READ_BYTES => {}
                Ok(_) => {
                    if self.stream.is_plain() && self.input.len() < self.input.capacity() {
                        // The socket had no more, so another read would only find that out.
                        self.stream.clear_read_ready();
                    }
                    return Ok(());
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }

    /// Delivers the received replies to the senders of the requests.
    fn deliver_replies(
        &mut self,
        connection: &Rc<PeerConnection>,
        idle: &IdleConnections,
        engine: &Engine,
    ) -> Result<(), PeerConnectionError> {
        let now = Instant::now();
        let mut delivery = ResultDelivery::default();
        let mut used = 0;
        while let Some(len) = self.scan.advance(&self.input[used..])? {
            let reply = &self.input[used..used + len];
            used += len;
            if reply.starts_with(b">") {
                if let Some(relay) = connection.options.relay {
                    relaying::receive(engine, relay, reply);
                }
                continue;
            }
            self.last_reply = now;
            let Some(front) = self.pending.front_mut() else {
                return Err(PeerConnectionError::UnexpectedReply);
            };
            if let Some(db) = front.selects.take() {
                self.databases.learn(db, reply)?;
            }
            front.replies -= 1;
            if front.replies > 0 {
                if front.refusal.is_none() && is_refusal(reply) {
                    front.refusal = Some(reply.to_vec());
                }
                continue;
            }
            let result = match front.refusal.take() {
                Some(refusal) => PeerResult::NotRun(refusal),
                None if is_refusal(reply) => PeerResult::NotRun(reply.to_vec()),
                None => PeerResult::Reply(reply.to_vec()),
            };
            let Some(PendingReply { request: answered, .. }) = self.pending.pop_front() else { break };
            if matches!(&result, PeerResult::NotRun(refusal) if is_returned(refusal)) {
                self.returned.push_back(answered);
                continue;
            }
            if let Some(answer) = &answered.reply_handle {
                if let Some(request) = answer.lease_release(&answered.request, &result) {
                    let release = OutgoingRequest::without_reply(connection.to, request.into());
                    connection.enqueue(OutgoingRequest { db: answered.db, ..release });
                }
                if matches!(&result, PeerResult::NotRun(refusal) if is_unserved(refusal)) {
                    connection.note_refusal(answer);
                }
                delivery.complete(answer, result);
            } else if connection.options.relay.is_some() && reply.starts_with(b"-") {
                // The node has not taken what the relay asks for. The next connection asks again.
                return Err(LinkError::Rejected(String::from_utf8_lossy(&reply[1..]).trim_end().to_owned()).into());
            }
            if answered.is_last {
                connection.keep_idle(idle);
            }
        }
        self.input.drain(..used);
        if self.input.is_empty() {
            self.input = Vec::new();
        }
        Ok(())
    }

    /// Returns a reason to close the connection, if there is one.
    fn reason_to_close(&self, connection: &PeerConnection, engine: &Engine) -> Option<PeerConnectionError> {
        let front = self.pending.front()?;
        let silent = self.last_reply.elapsed();
        if connection.is_dedicated && front.answer().is_some_and(ReplyHandle::is_abandoned) {
            return Some(PeerConnectionError::ClientGone);
        }
        let view = engine.cluster.view();
        let known = view.topology.node(connection.to);
        let is_deposed = known.is_none_or(|it| it.shard.is_some()) && !view.topology.is_primary(connection.to);
        // A node that has handed over may have held the requests for a while, and is about to refuse them.
        let has_failed = || {
            silent > engine.settings.cluster_node_timeout()
                || engine.cluster.peers().get(&connection.to).is_some_and(|peer| !peer.health.is_up())
        };
        if is_deposed && silent > DEPOSED_MAX && has_failed() {
            return Some(PeerConnectionError::NotPrimary);
        }
        let silent_max = Duration::from_millis(engine.cluster.forward_timeout_ms());
        let may_block = connection.is_dedicated && !front.request.is_brief && self.interest == ResultInterest::Wanted;
        (!may_block && silent > silent_max).then_some(PeerConnectionError::Silent(silent_max))
    }

    /// Reports for each pending request whether it may have run.
    pub fn fail_pending(&mut self, connection: &PeerConnection) {
        let sent = self.sent_before + (self.sent + self.stream.bytes_in_flight()) as u64;
        for answer in self.returned.drain(..).filter_map(|request| request.reply_handle) {
            connection.note_refusal(&answer);
            answer.complete(PeerResult::NotRun(Vec::new()));
        }
        for pending in self.pending.drain(..) {
            if let Some(answer) = pending.answer() {
                let may_have_run = pending.from < sent && self.interest != ResultInterest::WantedNow;
                connection.note_refusal(answer);
                answer.complete(if may_have_run { PeerResult::Unknown } else { PeerResult::NotRun(Vec::new()) });
            }
        }
    }
}

/// The user of the client whose invalidations a connection relays. Another user needs a new connection.
fn relayed_user(connection: &PeerConnection, engine: &Engine) -> Option<Box<[u8]>> {
    let Some(Relay::Tracking { number }) = connection.options.relay else { return None };
    Some(engine.relays.tracking(number)?.client.names().user)
}

/// The result of a request for a database that the other node does not have.
fn no_database(db: usize) -> PeerResult {
    let error = format!(
        "-ERR DB index is out of range on another node of the cluster; start all nodes with --databases {} or more\r\n",
        db + 1
    );
    PeerResult::Reply(error.into_bytes())
}
