//! A forwarded command: its requests to other nodes, and how their results become the reply.

use super::fan_out::NodeReply;
use super::leases::{NO_TOKEN, RemoteLeaseWait};
use super::plan::{DedicatedConnection, ForwardPlan, PartTarget};
use super::steps::{NextStep, StepRequest, StepRun, encoded_error, in_transaction};
use super::written_shards::WrittenShards;
use crate::blocking::ReadTiming;
use crate::clients::{Client, RemoteWait};
use crate::cluster::ClusterView;
use crate::hot_reads::{CopyFetch, ForwardedWrite};
use crate::peer_reply::{
    LOADING_FROM_ORIGIN, OutgoingRequest, PeerConnectionOptions, PeerResult, RemoteLease, ReplyHandle, ResultInterest,
    first_key, granted, keys_leased_ms, leased_ms, load_ticket, request_words, without_ran_mark,
};
use crate::row::ReplyMerge;
use larder_replication::command_encoding::push_command;
use larder_request::error_reply::ErrorReply;
use larder_request::words::OwnedWords;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

struct ForwardedPart {
    target: PartTarget,
    state: PartState,
}

impl ForwardedPart {
    /// A part that has not been sent yet.
    fn due(target: PartTarget) -> ForwardedPart {
        ForwardedPart { target, state: PartState::Due(Vec::new()) }
    }

    fn reply(&self) -> Option<&[u8]> {
        if let PartState::Done(reply) = &self.state { Some(reply) } else { None }
    }
}

/// The parts of a command. Most commands have one, which needs no allocation.
enum ForwardedParts {
    One(ForwardedPart),
    Many(Vec<ForwardedPart>),
}

impl ForwardedParts {
    fn into_vec(self) -> Vec<ForwardedPart> {
        match self {
            ForwardedParts::One(part) => vec![part],
            ForwardedParts::Many(parts) => parts,
        }
    }
}

impl Default for ForwardedParts {
    fn default() -> ForwardedParts {
        ForwardedParts::Many(Vec::new())
    }
}

impl FromIterator<ForwardedPart> for ForwardedParts {
    fn from_iter<I: IntoIterator<Item = ForwardedPart>>(parts: I) -> ForwardedParts {
        ForwardedParts::Many(parts.into_iter().collect())
    }
}

impl Deref for ForwardedParts {
    type Target = [ForwardedPart];

    fn deref(&self) -> &[ForwardedPart] {
        match self {
            ForwardedParts::One(part) => std::slice::from_ref(part),
            ForwardedParts::Many(parts) => parts,
        }
    }
}

impl DerefMut for ForwardedParts {
    fn deref_mut(&mut self) -> &mut [ForwardedPart] {
        match self {
            ForwardedParts::One(part) => std::slice::from_mut(part),
            ForwardedParts::Many(parts) => parts,
        }
    }
}

enum PartState {
    /// To be sent, with the error of the previous attempt.
    Due(Vec<u8>),
    Sent(Arc<ReplyHandle>),
    Done(Vec<u8>),
}

/// The result of a forwarded command.
#[derive(Debug, PartialEq, Eq)]
pub enum ForwardOutcome {
    Reply(Vec<u8>),
    /// The connection to the other node broke, so whether the command ran is unknown.
    Lost,
    /// The command was still waiting when its client stopped sending.
    Withdrawn,
}

pub struct ForwardedRequest {
    /// The output offset for its reply.
    pub output_offset: usize,
    /// The database in which it runs.
    pub db: usize,
    /// The database that a transaction selects for the commands after it.
    pub selected_db: Option<usize>,
    /// The highest database that a transaction selects; 0 if there is none.
    highest_selected_db: usize,
    /// Whether the client wants no reply.
    pub is_silent: bool,
    pub dedicated: Option<DedicatedConnection>,
    /// See [`OutgoingRequest::is_brief`].
    pub is_brief: bool,
    /// The client's choice of `CLIENT CACHING` for this command, which each request repeats.
    pub caching: Option<bool>,
    pub options: PeerConnectionOptions,
    /// Whether it may be sent again if it is unknown whether it ran.
    pub is_repeatable: bool,
    /// Whether all shards must run the command in the same topology epoch. Each result then includes its epoch, and the
    /// command is repeated until all match. Otherwise it could miss data that moves between shards.
    pub needs_one_epoch: bool,
    /// Whether it is a flush, which is repeated once if slots move meanwhile. Keys may have arrived at a shard after its flush,
    /// and left the other before that one's.
    pub is_flush: bool,
    /// Whether slots were moving when it was split.
    has_seen_moves: bool,
    /// Whether a part has been dropped since then, because its shard has ended.
    has_dropped_part: bool,
    /// The expected epoch, and the epochs in the results.
    epoch: u64,
    epochs: Vec<u64>,
    /// The replies of earlier rounds.
    earlier: Vec<Vec<u8>>,
    /// The reply if a blocking command is cancelled.
    pub cancel_reply: Option<&'static [u8]>,
    /// Set once its wait on a dedicated connection is cancelled: its outcome if it has not run, or has found no data.
    cancelled: Option<Box<ForwardOutcome>>,
    /// For a blocking command, what changes of its user are checked against.
    pub remote_wait: Option<Arc<RemoteWait>>,
    /// The deadline in `Clock::steady_ms` for sending it again, the time limit from which it follows, and when it was last
    /// sent.
    until_ms: u64,
    timeout_ms: u64,
    pub(super) sent_ms: u64,
    pub lease_wait: RemoteLeaseWait,
    /// Whether its parts are sent in transactions, because its wait for the leases of several keys is over.
    is_in_transaction: bool,
    /// The token of the key's lease, if the client got it.
    granted: Option<u64>,
    /// Set for a read that may have to wait for a load.
    pub(super) timing: Option<ReadTiming>,
    /// Set for a command that may write.
    pub write: Option<ForwardedWrite>,
    /// Where a read gets its first result, instead of sending a request.
    copy_fetch: Option<Arc<CopyFetch>>,
    /// Whether it has not been sent, because of that.
    is_unsent: bool,
    plan: ForwardPlan,
    parts: ForwardedParts,
    is_lost: bool,
}

impl ForwardedRequest {
    pub fn new(
        at: usize,
        plan: ForwardPlan,
        options: PeerConnectionOptions,
        now_ms: u64,
        timeout_ms: u64,
    ) -> ForwardedRequest {
        let (is_silent, is_repeatable, is_lost) = (false, false, false);
        let (dedicated, cancel_reply, parts) = (None, None, ForwardedParts::default());
        let (needs_one_epoch, epoch, epochs, earlier) = (false, 0, Vec::new(), Vec::new());
        ForwardedRequest {
            output_offset: at,
            db: 0,
            highest_selected_db: 0,
            selected_db: None,
            is_silent,
            dedicated,
            is_brief: false,
            caching: None,
            options,
            is_repeatable,
            needs_one_epoch,
            is_flush: false,
            has_seen_moves: false,
            has_dropped_part: false,
            epoch,
            epochs,
            earlier,
            cancel_reply,
            cancelled: None,
            remote_wait: None,
            until_ms: now_ms + timeout_ms,
            timeout_ms,
            sent_ms: now_ms,
            lease_wait: RemoteLeaseWait::default(),
            is_in_transaction: false,
            granted: None,
            timing: None,
            write: None,
            copy_fetch: None,
            is_unsent: false,
            plan,
            parts,
            is_lost,
        }
    }

    /// Records the databases that a transaction selects, in their order.
    pub fn select_in_turn(&mut self, databases: impl Iterator<Item = usize>) {
        for db in databases {
            self.selected_db = Some(db);
            self.highest_selected_db = self.highest_selected_db.max(db);
        }
    }

    /// Lets a read wait for a fetch of its key. It is only sent if there is no value to copy.
    pub fn await_copy(&mut self, fetch: Arc<CopyFetch>) {
        self.copy_fetch = Some(fetch);
        self.is_unsent = true;
    }

    /// Whether it waits for a copy, and has to be sent if there is none.
    pub fn awaits_copy(&self) -> bool {
        self.is_unsent && self.parts.iter().any(|part| !matches!(part.state, PartState::Done(_)))
    }

    /// Bytes of the request.
    pub fn bytes(&self) -> usize {
        self.plan.byte_len()
    }

    /// Splits the command into parts for the nodes that have to run it.
    ///
    /// # Errors
    ///
    /// If no shard serves one of its slots.
    pub fn split(&mut self, view: &ClusterView) -> Result<(), ErrorReply> {
        let parts = match &self.plan {
            ForwardPlan::Slot { slot, .. } => ForwardedParts::One(ForwardedPart::due(PartTarget::Slot(*slot))),
            _ => self.plan.split(view, self.is_flush)?.into_iter().map(ForwardedPart::due).collect(),
        };
        if parts.is_empty() {
            return Err(ErrorReply::SlotUnserved);
        }
        self.parts = parts;
        self.epoch = view.topology.epoch();
        self.has_seen_moves = !view.topology.moves().is_empty();
        self.has_dropped_part = false;
        Ok(())
    }

    /// Sends the parts that are due again. Returns whether one of them goes to this node itself.
    pub fn send_again(
        &mut self,
        view: &ClusterView,
        client: &Arc<Client>,
        now_ms: u64,
        outgoing: &mut Vec<OutgoingRequest>,
    ) -> bool {
        self.sent_ms = now_ms;
        let is_leased =
            |part: &ForwardedPart| matches!(&part.state, PartState::Due(reason) if keys_leased_ms(reason).is_some());
        self.is_in_transaction |= self.lease_wait.is_over(now_ms) && self.parts.iter().any(is_leased);
        if let Some(timing) = &mut self.timing {
            timing.has_waited = true;
        }
        if matches!(self.plan, ForwardPlan::Keys { .. }) {
            self.split_due_keys(view);
        }
        self.send(view, client, outgoing)
    }

    /// Splits the parts that are due again, since the keys of one node may have moved to several nodes.
    fn split_due_keys(&mut self, view: &ClusterView) {
        let mut parts = Vec::new();
        for part in std::mem::take(&mut self.parts).into_vec() {
            if let (PartTarget::Keys(keys), PartState::Due(reason)) = (&part.target, &part.state)
                && let Ok(targets) = self.plan.split_keys(keys, view)
            {
                let due = |target| ForwardedPart { target, state: PartState::Due(reason.clone()) };
                parts.extend(targets.into_iter().map(due));
            } else {
                parts.push(part);
            }
        }
        self.parts = ForwardedParts::Many(parts);
    }

    /// Sends the parts that are due. Returns whether one of them goes to this node itself.
    pub fn send(&mut self, view: &ClusterView, client: &Arc<Client>, outgoing: &mut Vec<OutgoingRequest>) -> bool {
        let mut includes_self = false;
        let mut parts = std::mem::take(&mut self.parts);
        for (number, part) in parts.iter_mut().enumerate() {
            let PartState::Due(reason) = &part.state else { continue };
            let ticket = load_ticket(reason);
            let to = match self.plan.node_of(&part.target, view) {
                Ok(to) => to,
                Err(error) => {
                    if matches!(error, ErrorReply::CrossNode) {
                        part.state = PartState::Done(encoded_error(&error));
                    }
                    continue;
                }
            };
            let (request, commands) = match self.plan.request(&part.target) {
                request if self.is_in_transaction || self.caching.is_some() || ticket.is_some() => {
                    self.wrap(request, ticket)
                }
                request => request,
            };
            let handle = match self.plan {
                ForwardPlan::Announce { .. } => ReplyHandle::unordered(client.clone()),
                _ => ReplyHandle::new(client.clone()),
            };
            part.state = PartState::Sent(handle.clone());
            if let Some(fetch) = self.copy_fetch.take() {
                fetch.pass_result_to(handle);
                continue;
            }
            self.is_unsent = false;
            includes_self |= to == view.me;
            outgoing.push(OutgoingRequest {
                to,
                options: self.options.clone(),
                db: Some(self.plan.db_of(&part.target).unwrap_or(self.db)),
                selects_db: self.selected_db.is_some(),
                highest_selected_db: self.highest_selected_db,
                dedicated: self.dedicated.map(|dedicated| (client.id, dedicated.number + number as u64)),
                is_last: self.dedicated.is_some_and(|dedicated| dedicated.is_last),
                must_exist: self.dedicated.is_some_and(|dedicated| dedicated.reply_if_closed.is_some()),
                is_brief: self.is_brief,
                request,
                commands,
                reply_handle: Some(handle),
            });
        }
        self.parts = parts;
        includes_self
    }

    /// Adds the commands that go around a request, and returns it with its new number of commands.
    #[cold]
    fn wrap(&self, (request, mut commands): (Arc<[u8]>, usize), ticket: Option<&[u8]>) -> (Arc<[u8]>, usize) {
        let mut wrapped = Vec::new();
        if let Some(is_yes) = self.caching {
            push_command(&mut wrapped, [&b"CLIENT"[..], b"CACHING", if is_yes { b"YES" } else { b"NO" }].into_iter());
            commands += 1;
        }
        // It applies to the very next command.
        if let Some(ticket) = ticket {
            push_command(&mut wrapped, [&b"CLUSTER"[..], b"REJOIN", ticket].into_iter());
            commands += 1;
        }
        if self.is_in_transaction {
            wrapped.extend_from_slice(&in_transaction(&request));
            commands += 2;
        } else {
            wrapped.extend_from_slice(&request);
        }
        (wrapped.into(), commands)
    }

    /// Collects the results that have arrived.
    pub fn collect_replies(&mut self, now_ms: u64) {
        // This node closes the connection of a cancelled command itself.
        let dedicated = if self.cancelled.is_none() { self.dedicated } else { None };
        let null = self.null();
        let mut is_refused = false;
        for part in self.parts.iter_mut() {
            let PartState::Sent(handle) = &part.state else { continue };
            part.state = match handle.take() {
                None => continue,
                Some(PeerResult::Reply(reply)) if self.needs_one_epoch => {
                    let (epoch, reply) = with_epoch(&reply);
                    self.epochs.push(epoch);
                    PartState::Done(reply.to_vec())
                }
                Some(PeerResult::Reply(reply)) if self.is_in_transaction => {
                    PartState::Done(reply.strip_prefix(b"*1\r\n").unwrap_or(&reply).to_vec())
                }
                Some(PeerResult::Reply(reply)) => match granted(&reply) {
                    None => PartState::Done(without_ran_mark(reply)),
                    lease => {
                        self.granted = lease;
                        PartState::Done(null.to_vec())
                    }
                },
                Some(PeerResult::NotRun(reason))
                    if let Some(millis) = leased_ms(&reason).or(keys_leased_ms(&reason)) =>
                {
                    self.lease_wait.begin(now_ms, millis);
                    // The time for finding the node begins anew.
                    self.until_ms = now_ms + self.timeout_ms;
                    PartState::Due(reason)
                }
                Some(PeerResult::Unknown) if !self.plan.steps().map_or(self.is_repeatable, StepRun::is_repeatable) => {
                    self.is_lost = true;
                    PartState::Done(Vec::new())
                }
                Some(result) => match (dedicated.and_then(|dedicated| dedicated.reply_if_closed), result) {
                    (Some(reply), _) => PartState::Done(reply.to_vec()),
                    (None, result) => {
                        is_refused = true;
                        PartState::Due(if let PeerResult::NotRun(reason) = result { reason } else { Vec::new() })
                    }
                },
            };
        }
        // A node that has accepted a blocking command may refuse it at any later time.
        if is_refused && self.cancel_reply.is_some() && now_ms.saturating_sub(self.sent_ms) > ACCEPTED_MS {
            self.until_ms = now_ms + self.timeout_ms;
        }
    }

    /// Continues a command that runs in steps. Returns whether it must send requests at once.
    pub fn continue_steps(
        &mut self,
        view: &ClusterView,
        client: &Client,
        now_ms: u64,
        outgoing: &mut Vec<OutgoingRequest>,
    ) -> bool {
        let ForwardPlan::Steps(run) = &mut self.plan else { return false };
        if self.is_lost || run.is_finished {
            return false;
        }
        let refusal = self.parts.iter_mut().find_map(|part| match &mut part.state {
            PartState::Due(reason) => Some(std::mem::take(reason)),
            _ => None,
        });
        let replies: Vec<_> = self.parts.iter().map(ForwardedPart::reply).collect();
        let next = match refusal {
            Some(reason) => NextStep::StartOver(reason),
            None => run.steps.advance(&replies, self.cancel_reply.unwrap_or_default(), view, now_ms),
        };
        let must_send = matches!(next, NextStep::Send(_));
        let mut undo = Vec::new();
        let states: Vec<PartState> = match next {
            NextStep::Wait => return false,
            NextStep::Send(requests) => {
                run.requests = requests;
                run.requests.iter().map(|_| PartState::Due(Vec::new())).collect()
            }
            NextStep::StartOver(reason) => {
                undo = run.steps.undo(false);
                // The topology may have changed, so this waits for the next retry. Without a request, one part remains due.
                run.requests = run.steps.begin(view).unwrap_or_default();
                (0..run.requests.len().max(1)).map(|_| PartState::Due(reason.clone())).collect()
            }
            NextStep::Finish(reply) => {
                undo = run.steps.undo(true);
                run.is_finished = true;
                vec![PartState::Done(reply)]
            }
        };
        outgoing.extend(undo.into_iter().filter_map(|request| self.without_reply(request, view, client)));
        self.replace_parts(states);
        must_send
    }

    /// A request of a step whose reply is ignored. It has a connection of its own, as the shared one may be waiting for it.
    fn without_reply(&self, step: StepRequest, view: &ClusterView, client: &Client) -> Option<OutgoingRequest> {
        let request = OutgoingRequest::without_reply(view.primary_id_of(step.slot?)?, step.request);
        Some(OutgoingRequest {
            dedicated: Some((client.id, self.dedicated?.number)),
            is_last: true,
            is_brief: true,
            ..request
        })
    }

    /// Replaces the parts by those of the next step, and abandons the results that are still to come.
    fn replace_parts(&mut self, states: Vec<PartState>) {
        self.set_interest(ResultInterest::Abandoned);
        let part = |(at, state)| ForwardedPart { target: PartTarget::Step(at), state };
        self.parts = states.into_iter().enumerate().map(part).collect();
    }

    fn set_interest(&self, interest: ResultInterest) {
        for part in self.parts.iter() {
            if let PartState::Sent(handle) = &part.state {
                handle.set_interest(interest);
            }
        }
    }

    /// The lease that the client got.
    pub fn lease(&self) -> Option<RemoteLease> {
        let token = self.granted?;
        Some(RemoteLease { db: self.db, key: self.key()?.into(), token })
    }

    /// The key of a read that has waited for a lease, and the milliseconds.
    pub fn waited(&self, now_ms: u64) -> Option<(&[u8], u64)> {
        let since_ms = self.lease_wait.waited_since_ms()?;
        Some((self.key()?, now_ms.saturating_sub(since_ms)))
    }

    /// The timing of a finished read, and its words if it has waited.
    pub(super) fn timed_read(&self) -> Option<(ReadTiming, Option<OwnedWords>)> {
        let timing = self.timing?;
        let words = match &self.plan {
            _ if !timing.has_waited && self.lease_wait.waited_since_ms().is_none() => None,
            ForwardPlan::Slot { request, .. } => Some(OwnedWords::of(request_words(request))),
            ForwardPlan::Keys { words, .. } => Some(OwnedWords::of(words.words().iter())),
            _ => None,
        };
        Some((timing, words))
    }

    /// The key of a command that reads or writes one key.
    pub fn key(&self) -> Option<&[u8]> {
        if let ForwardPlan::Slot { request, .. } = &self.plan { first_key(request) } else { None }
    }

    /// Whether it is to be sent again because another client was loading its key.
    pub fn awaits_lease(&self) -> bool {
        self.parts.iter().any(|part| matches!(&part.state, PartState::Due(reason) if leased_ms(reason).is_some()))
    }

    /// The reply of a `GET` that finds nothing.
    fn null(&self) -> &'static [u8] {
        if self.options.protocol == 3 { b"_\r\n" } else { b"$-1\r\n" }
    }

    /// Moves the deadline for sending it again forward, unless it is earlier already.
    pub fn limit_retries(&mut self, until_ms: u64) {
        self.until_ms = self.until_ms.min(until_ms);
    }

    /// Sends it no second time, and ends its wait on a dedicated connection.
    pub fn stop_retries(&mut self, now_ms: u64) {
        self.limit_retries(now_ms);
        if self.dedicated.is_none() {
            self.set_interest(ResultInterest::WantedNow);
        } else if self.may_be_dropped() {
            self.cancel(ForwardOutcome::Withdrawn);
        }
    }

    /// Drops its requests that are still queued. A command for the whole cluster continues, so that the nodes stay equal.
    pub fn withdraw(&self) {
        if !self.may_be_dropped() {
            return;
        }
        for part in self.parts.iter() {
            if let PartState::Sent(handle) = &part.state {
                handle.withdraw();
            }
        }
    }

    /// Whether its requests may be dropped. Those for the whole cluster, and steps that do not block, go on to their end.
    fn may_be_dropped(&self) -> bool {
        match self.plan {
            ForwardPlan::Slot { .. } | ForwardPlan::Keys { .. } => true,
            ForwardPlan::Steps(_) => self.cancel_reply.is_some(),
            _ => false,
        }
    }

    /// Whether no later command may be sent before it has its reply.
    pub(super) fn runs_alone(&self) -> bool {
        self.dedicated.is_some()
            || self.selected_db.is_some()
            || self.is_flush
            || matches!(self.plan, ForwardPlan::Steps(_) | ForwardPlan::Announce { .. })
    }

    /// When an announcement stops waiting for replies, in `Clock::steady_ms`. Other commands wait for theirs.
    pub(super) fn wait_end_ms(&self) -> Option<u64> {
        if matches!(self.plan, ForwardPlan::Announce { .. }) { Some(self.until_ms) } else { None }
    }

    /// Records the shards that a finished write has reached, or what they have replied to `WAIT`.
    pub(super) fn note_in(&self, written: &mut WrittenShards, view: &ClusterView) {
        if let ForwardPlan::Wait { .. } = self.plan {
            for part in self.parts.iter() {
                if let (PartTarget::Shard(shard), Some(reply)) = (&part.target, part.reply()) {
                    written.confirm(*shard, reply);
                }
            }
        } else if let (Some(run), Some(_)) = (self.plan.steps(), &self.write) {
            for slot in run.steps.slots() {
                written.note_forwarded(view.owner_of(slot));
            }
        } else if self.write.is_some() {
            for part in self.parts.iter() {
                written.note_forwarded(self.plan.shard_of(&part.target, view));
            }
        }
    }

    /// Gives up parts that are past their deadline.
    pub fn expire(&mut self, now_ms: u64) {
        if self.lease_wait.is_over(now_ms) {
            let null = self.null();
            for part in self.parts.iter_mut() {
                if matches!(&part.state, PartState::Due(reason) if leased_ms(reason).is_some()) {
                    part.state = PartState::Done(null.to_vec());
                    self.granted = Some(NO_TOKEN);
                }
            }
        }
        if let ForwardPlan::Announce { .. } = self.plan {
            let is_late = now_ms >= self.until_ms;
            for part in self.parts.iter_mut().filter(|part| is_late || matches!(part.state, PartState::Due(_))) {
                part.state = PartState::Done(Vec::new());
            }
        }
        if now_ms < self.until_ms {
            return;
        }
        for part in self.parts.iter_mut() {
            // Waiting for a lease has its own deadline.
            if let PartState::Due(reason) = &mut part.state
                && leased_ms(reason).is_none()
            {
                let mut reason = std::mem::take(reason);
                if load_ticket(&reason).is_some() {
                    reason = format!("-{LOADING_FROM_ORIGIN}\r\n").into_bytes();
                }
                // A redirection from another node is useless to the client.
                let is_reason = !reason.is_empty() && !reason.starts_with(b"-MOVED ") && !reason.starts_with(b"-ASK ");
                part.state = PartState::Done(if is_reason { reason } else { UNREACHED.to_vec() });
                if let ForwardPlan::Steps(run) = &mut self.plan {
                    run.is_finished = true;
                }
            }
        }
    }

    /// Ends the wait of a blocking command. It gets this outcome, unless a node has already given it data.
    pub fn cancel(&mut self, outcome: ForwardOutcome) {
        self.cancelled.get_or_insert(Box::new(outcome));
    }

    /// Whether it is a blocking command that may be waiting for data, and has not been cancelled.
    pub fn may_be_blocked(&self) -> bool {
        let is_taking = self.plan.steps().is_some_and(|run| !run.steps.is_waiting_for_data());
        self.cancel_reply.is_some() && self.cancelled.is_none() && !is_taking
    }

    /// Asks the nodes to end the wait of a cancelled command. Once none can have given it data, it has no parts.
    pub fn continue_cancelling(&mut self) {
        if self.cancelled.is_none() {
            return;
        }
        let takes_nothing = self.plan.steps().is_some_and(StepRun::is_repeatable);
        if self.is_pending() && !takes_nothing {
            self.set_interest(ResultInterest::WantedNow);
        } else if self.is_pending() || self.is_due() {
            self.replace_parts(Vec::new());
        }
    }

    /// Drops the unsent parts of shards that have ended. Their slots belong to other shards now.
    #[inline]
    pub(super) fn drop_ended_shards(&mut self, view: &ClusterView) {
        let ForwardedParts::Many(parts) = &mut self.parts else { return };
        let count = parts.len();
        parts.retain(|part| match (&part.target, &part.state) {
            (PartTarget::Shard(shard), PartState::Due(_)) => view.topology.shard(*shard).is_some(),
            _ => true,
        });
        self.has_dropped_part |= parts.len() < count;
    }

    /// Repeats the command if all shards have replied, but it may have missed keys that have moved between them.
    pub fn restart_if_outdated(&mut self, view: &ClusterView) {
        let is_good = |part: &ForwardedPart| matches!(&part.state, PartState::Done(reply) if !reply.starts_with(b"-"));
        // `WAIT` is not repeated for a dropped part: the new owners' quorums have confirmed the keys.
        let may_repeat = self.is_repeatable && self.cancel_reply.is_none();
        let is_outdated = if self.has_dropped_part && (may_repeat || self.parts.is_empty()) {
            true
        } else if self.is_flush {
            self.earlier.is_empty() && (self.has_seen_moves || self.epoch != view.topology.epoch())
        } else {
            self.needs_one_epoch && self.epochs.iter().any(|epoch| *epoch != self.epoch)
        };
        if !is_outdated || self.is_lost || !self.parts.iter().all(is_good) {
            return;
        }
        self.epochs.clear();
        for part in std::mem::take(&mut self.parts).into_vec() {
            // What a write has done still counts, while a read starts anew.
            if let PartState::Done(reply) = part.state
                && (self.is_flush || self.needs_one_epoch)
            {
                self.earlier.push(reply);
            }
        }
        // If no shard has slots any more, no node is left to ask.
        let _ = self.split(view);
        self.parts.iter_mut().for_each(|part| part.state = PartState::Due(CHANGING.to_vec()));
    }

    /// Whether a part must be sent.
    pub fn is_due(&self) -> bool {
        self.parts.iter().any(|part| matches!(part.state, PartState::Due(_)))
    }

    /// Whether it is a blocking command, and no node has answered it so far.
    pub(super) fn is_still_blocked(&self) -> bool {
        let is_open = |part: &ForwardedPart| matches!(&part.state, PartState::Sent(handle) if !handle.is_complete());
        self.cancel_reply.is_some() && self.parts.iter().all(is_open)
    }

    /// Whether a result is still to come.
    pub fn is_pending(&self) -> bool {
        self.parts.iter().any(|part| matches!(part.state, PartState::Sent(_)))
    }

    /// Takes the result, once all parts are done.
    pub fn take_outcome(&mut self, view: &ClusterView) -> Option<ForwardOutcome> {
        if self.is_lost {
            return Some(ForwardOutcome::Lost);
        }
        if let (ForwardPlan::Slot { .. }, [part]) = (&self.plan, &mut *self.parts) {
            let PartState::Done(reply) = &mut part.state else { return None };
            return Some(ForwardOutcome::Reply(std::mem::take(reply)));
        }
        if self.parts.is_empty()
            && let Some(outcome) = self.cancelled.take()
        {
            return Some(*outcome);
        }
        let mut replies = Vec::with_capacity(self.parts.len());
        for part in self.parts.iter() {
            let PartState::Done(reply) = &part.state else { return None };
            let keys = if let PartTarget::Keys(keys) = &part.target { &keys[..] } else { &[] };
            replies.push(NodeReply { keys, reply });
        }
        replies.extend(self.earlier.iter().map(|reply| NodeReply { keys: &[], reply }));
        let [first, ..] = &replies[..] else { return Some(ForwardOutcome::Reply(UNREACHED.to_vec())) };
        Some(ForwardOutcome::Reply(match &self.plan {
            ForwardPlan::Steps(run) if !run.is_finished => return None,
            ForwardPlan::Slot { .. } | ForwardPlan::Steps(_) => first.reply.to_vec(),
            ForwardPlan::Announce { .. } => Vec::new(),
            ForwardPlan::Wait { shards, .. } => {
                replies.extend(shards.known.iter().map(|reply| NodeReply { keys: &[], reply }));
                ReplyMerge::Min.merge(&replies)
            }
            ForwardPlan::Keys { gather, .. } | ForwardPlan::All { gather, .. } | ForwardPlan::Nodes { gather, .. } => {
                gather.merge(&replies)
            }
            ForwardPlan::Scan { cursor, .. } => cursor.advance(first.reply, &view.serving_shards()),
        }))
    }
}

/// Splits a result of two elements into the topology epoch and the reply. Any other result has the unknown epoch 0.
fn with_epoch(handle: &[u8]) -> (u64, &[u8]) {
    let split = || {
        let rest = handle.strip_prefix(b"*2\r\n:")?;
        let end = rest.iter().position(|byte| *byte == b'\r')?;
        Some((std::str::from_utf8(&rest[..end]).ok()?.parse().ok()?, rest.get(end + 2..)?))
    };
    split().unwrap_or((0, handle))
}

/// Abandons the results that are still to come.
impl Drop for ForwardedRequest {
    fn drop(&mut self) {
        self.set_interest(ResultInterest::Abandoned);
    }
}

/// How long after sending a blocking command a refusal means that the node had accepted it before. A connection that
/// cannot be opened fails earlier.
const ACCEPTED_MS: u64 = 3000;

const CHANGING: &[u8] = b"-TRYAGAIN The cluster topology kept changing while the command ran\r\n";

const UNREACHED: &[u8] = b"-CLUSTERDOWN The node that serves the slot cannot be reached\r\n";
