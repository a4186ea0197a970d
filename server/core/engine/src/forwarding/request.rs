//! A forwarded command: its requests to other nodes, and how their results become the reply.

use super::fan_out::{ClusterCursor, NodeReply};
use super::first_ready::{FirstReady, NextRequests, encoded_error};
use super::leases::{NO_TOKEN, RemoteLeaseWait};
use crate::blocking::ReadTiming;
use crate::clients::{Client, RemoteWait};
use crate::cluster::ClusterView;
use crate::hot_reads::{CopyFetch, ForwardedWrite};
use crate::peer_reply::{
    OutgoingRequest, PeerConnectionOptions, PeerResult, RemoteLease, ReplyHandle, ResultInterest, encode_request,
    first_key, granted, keys_leased_ms, leased_ms, request_words, without_ran_mark,
};
use crate::row::ReplyMerge;
use larder_cluster::id::{Id, ShardId};
use larder_request::error_reply::ErrorReply;
use larder_request::words::OwnedWords;
use larder_wire::slot;
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// How to forward a command. Each request moves it several times, so the large variants are boxed.
pub enum ForwardPlan {
    /// Send the request unchanged to the node that serves the slot, and also the other slots.
    Slot { slot: u16, other_slots: Vec<u16>, request: Arc<[u8]>, commands: usize },
    /// Send each node its own keys. From word `first` on, each group of `step` words starts with a key.
    /// Each gets the words before `first` and from `end` on.
    Keys { words: Box<OwnedWords>, first: usize, end: usize, step: usize, gather: ReplyMerge },
    /// Send the same request to all shards.
    All { request: Arc<[u8]>, gather: ReplyMerge },
    /// Send the same request to these nodes.
    Nodes { nodes: Vec<Id>, request: Arc<[u8]>, gather: ReplyMerge },
    /// Send the request to one shard. The cursor has its index.
    Scan { request: Arc<[u8]>, cursor: ClusterCursor },
    /// Wait until one of several nodes has data.
    FirstReady(Box<FirstReady>),
}

/// Dedicated connections, one for each node that gets a request. They are numbered from `number` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DedicatedConnection {
    pub number: u64,
    /// Whether to close the connection after the reply.
    pub is_last: bool,
    /// The reply if the connection no longer exists, for a command that depends on an earlier one on it.
    pub reply_if_closed: Option<&'static [u8]>,
}

/// What a part of a forwarded command applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
enum PartTarget {
    Slot(u16),
    /// Keys of one shard, by their index among the command's keys.
    Keys(Vec<u32>),
    Shard(ShardId),
    Node(Id),
}

struct ForwardedPart {
    target: PartTarget,
    state: PartState,
}

impl ForwardedPart {
    /// A part that has not been sent yet.
    fn due(target: PartTarget) -> ForwardedPart {
        ForwardedPart { target, state: PartState::Due(Vec::new()) }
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
            options,
            is_repeatable,
            needs_one_epoch,
            is_flush: false,
            has_seen_moves: false,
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
        match &self.plan {
            ForwardPlan::Slot { request, .. }
            | ForwardPlan::All { request, .. }
            | ForwardPlan::Nodes { request, .. }
            | ForwardPlan::Scan { request, .. } => request.len(),
            ForwardPlan::Keys { words, .. } => words.words().byte_len(),
            ForwardPlan::FirstReady(wait) => wait.byte_len(),
        }
    }

    /// Splits the command into parts for the nodes that have to run it.
    ///
    /// # Errors
    ///
    /// If no shard serves one of its slots.
    pub fn split(&mut self, view: &ClusterView) -> Result<(), ErrorReply> {
        let parts: ForwardedParts = match &self.plan {
            ForwardPlan::Slot { slot, .. } => ForwardedParts::One(ForwardedPart::due(PartTarget::Slot(*slot))),
            ForwardPlan::Keys { first, end, step, .. } => {
                let keys: Vec<u32> = (0..((end - first) / step) as u32).collect();
                self.split_keys(&keys, view)?.into_iter().map(ForwardedPart::due).collect()
            }
            ForwardPlan::All { gather, .. } if *gather == ReplyMerge::AllServingOk || self.is_flush => {
                view.serving_and_importing_shards().into_iter().map(PartTarget::Shard).map(ForwardedPart::due).collect()
            }
            ForwardPlan::All { .. } => {
                view.serving_shards().into_iter().map(PartTarget::Shard).map(ForwardedPart::due).collect()
            }
            ForwardPlan::Nodes { nodes, .. } => {
                nodes.iter().copied().map(PartTarget::Node).map(ForwardedPart::due).collect()
            }
            ForwardPlan::Scan { cursor, .. } => {
                let shard = view.serving_shards().get(cursor.shard).copied();
                shard.map(PartTarget::Shard).map(ForwardedPart::due).into_iter().collect()
            }
            ForwardPlan::FirstReady(_) => {
                ForwardedParts::One(ForwardedPart::due(PartTarget::Keys(self.begin_wait(view)?)))
            }
        };
        if parts.is_empty() {
            return Err(ErrorReply::SlotUnserved);
        }
        self.parts = parts;
        self.epoch = view.topology.epoch();
        self.has_seen_moves = !view.topology.moves().is_empty();
        Ok(())
    }

    /// Starts a command that waits for data on several nodes, and returns the keys of its first request.
    fn begin_wait(&mut self, view: &ClusterView) -> Result<Vec<u32>, ErrorReply> {
        if let ForwardPlan::FirstReady(wait) = &mut self.plan { wait.begin(view) } else { Ok(Vec::new()) }
    }

    fn split_keys(&self, keys: &[u32], view: &ClusterView) -> Result<Vec<PartTarget>, ErrorReply> {
        let ForwardPlan::Keys { words, first, step, .. } = &self.plan else { return Ok(Vec::new()) };
        let mut by_shard: BTreeMap<ShardId, Vec<u32>> = BTreeMap::new();
        for key in keys {
            let slot = slot::of(words.words().get(first + *key as usize * step));
            by_shard.entry(view.topology.owner(slot).ok_or(ErrorReply::SlotUnserved)?).or_default().push(*key);
        }
        Ok(by_shard.into_values().map(PartTarget::Keys).collect())
    }

    /// The node that runs a part.
    ///
    /// # Errors
    ///
    /// If there is none at the moment, or the keys of a command for one node are no longer on one.
    fn target_node(&self, target: &PartTarget, view: &ClusterView) -> Result<Id, ErrorReply> {
        let slot = match (target, &self.plan) {
            (PartTarget::Node(node), _) => return Ok(*node),
            (PartTarget::Shard(shard), _) => {
                return view.topology.shard(*shard).map(|shard| shard.primary).ok_or(ErrorReply::SlotUnserved);
            }
            (PartTarget::Slot(slot), ForwardPlan::Slot { other_slots, .. }) if !other_slots.is_empty() => {
                return view.common_primary(other_slots.iter().copied().chain([*slot]));
            }
            (PartTarget::Slot(slot), _) => Some(*slot),
            (PartTarget::Keys(keys), plan) => keys.first().and_then(|key| match plan {
                ForwardPlan::Keys { words, first, step, .. } => {
                    Some(slot::of(words.words().get(first + *key as usize * step)).number())
                }
                ForwardPlan::FirstReady(wait) => Some(slot::of(wait.key(*key)).number()),
                _ => None,
            }),
        };
        slot.and_then(|slot| view.primary_id_of(slot)).ok_or(ErrorReply::SlotUnserved)
    }

    fn request(&self, target: &PartTarget) -> (Arc<[u8]>, usize) {
        match (&self.plan, target) {
            (ForwardPlan::Slot { request, commands, .. }, _) => (request.clone(), *commands),
            (
                ForwardPlan::All { request, .. }
                | ForwardPlan::Nodes { request, .. }
                | ForwardPlan::Scan { request, .. },
                _,
            ) => (request.clone(), 1),
            (ForwardPlan::Keys { words, first, end, step, .. }, PartTarget::Keys(keys)) => {
                let words = words.words();
                let mut chosen: Vec<&[u8]> = (0..*first).map(|at| words.get(at)).collect();
                for key in keys {
                    let from = first + *key as usize * step;
                    chosen.extend((from..from + step).map(|at| words.get(at)));
                }
                chosen.extend(words.iter().skip(*end));
                (encode_request(chosen.iter().copied()), 1)
            }
            (ForwardPlan::FirstReady(wait), PartTarget::Keys(keys)) => wait.request(keys),
            (ForwardPlan::Keys { .. } | ForwardPlan::FirstReady(_), _) => (Arc::default(), 0),
        }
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
                && let Ok(targets) = self.split_keys(keys, view)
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
        if let ForwardPlan::FirstReady(wait) = &self.plan {
            self.is_repeatable = wait.is_repeatable();
        }
        let mut includes_self = false;
        let mut parts = std::mem::take(&mut self.parts);
        for (number, part) in parts.iter_mut().enumerate() {
            if !matches!(part.state, PartState::Due(_)) {
                continue;
            }
            let to = match self.target_node(&part.target, view) {
                Ok(to) => to,
                Err(error) => {
                    if matches!(error, ErrorReply::CrossNode) {
                        part.state = PartState::Done(encoded_error(&error));
                    }
                    continue;
                }
            };
            let (request, commands) = match self.request(&part.target) {
                (read, _) if self.is_in_transaction => {
                    ([b"*1\r\n$5\r\nMULTI\r\n", &read[..], b"*1\r\n$4\r\nEXEC\r\n"].concat().into(), 3)
                }
                request => request,
            };
            let handle = ReplyHandle::new(client.clone(), request.clone());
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
                db: Some(self.db),
                selects_db: self.selected_db.is_some(),
                highest_selected_db: self.highest_selected_db,
                dedicated: self.dedicated.map(|dedicated| (client.id, dedicated.number + number as u64)),
                is_last: self.dedicated.is_some_and(|dedicated| dedicated.is_last),
                must_exist: self.dedicated.is_some_and(|dedicated| dedicated.reply_if_closed.is_some()),
                request,
                commands,
                reply_handle: Some(handle),
            });
        }
        self.parts = parts;
        includes_self
    }

    /// Collects the results that have arrived.
    pub fn collect_replies(&mut self, now_ms: u64) {
        let is_repeatable = self.is_repeatable;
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
                Some(PeerResult::Unknown) if !is_repeatable => {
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

    /// Continues a command that waits for data on several nodes. Returns whether it must send requests at once.
    pub fn continue_wait(&mut self, view: &ClusterView, now_ms: u64) -> bool {
        let ForwardPlan::FirstReady(wait) = &mut self.plan else { return false };
        if self.is_lost || wait.is_finished() {
            return false;
        }
        let refusal = self.parts.iter_mut().find_map(|part| match &mut part.state {
            PartState::Due(reason) => Some(std::mem::take(reason)),
            _ => None,
        });
        if let Some(reason) = refusal {
            // The topology may have changed, so it starts over after a delay. Without keys, the part remains due.
            let first = wait.begin(view).unwrap_or_default();
            self.replace_parts(vec![(first, PartState::Due(reason))]);
            return false;
        }
        let replies = self.parts.iter().map(|part| match &part.state {
            PartState::Done(reply) => Some(&reply[..]),
            _ => None,
        });
        match wait.advance(&replies.collect::<Vec<_>>(), self.cancel_reply.unwrap_or_default(), view, now_ms) {
            NextRequests::None => false,
            NextRequests::Ask(keys) => {
                self.replace_parts(keys.into_iter().map(|keys| (keys, PartState::Due(Vec::new()))).collect());
                true
            }
            NextRequests::Finish(reply) => {
                self.replace_parts(vec![(Vec::new(), PartState::Done(reply))]);
                false
            }
        }
    }

    /// Replaces the parts of a wait, and abandons the results that are still to come.
    fn replace_parts(&mut self, parts: Vec<(Vec<u32>, PartState)>) {
        self.set_interest(ResultInterest::Abandoned);
        self.parts =
            parts.into_iter().map(|(keys, state)| ForwardedPart { target: PartTarget::Keys(keys), state }).collect();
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
        } else if self.has_keys() {
            self.cancel(ForwardOutcome::Withdrawn);
        }
    }

    /// Drops its requests that are still queued. A command for the whole cluster continues, so that the nodes stay equal.
    pub fn withdraw(&self) {
        if !self.has_keys() {
            return;
        }
        for part in self.parts.iter() {
            if let PartState::Sent(handle) = &part.state {
                handle.withdraw();
            }
        }
    }

    fn has_keys(&self) -> bool {
        matches!(self.plan, ForwardPlan::Slot { .. } | ForwardPlan::Keys { .. } | ForwardPlan::FirstReady(_))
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
        if now_ms < self.until_ms {
            return;
        }
        for part in self.parts.iter_mut() {
            // Waiting for a lease has its own deadline.
            if let PartState::Due(reason) = &mut part.state
                && leased_ms(reason).is_none()
            {
                let reason = std::mem::take(reason);
                // A redirection from another node is useless to the client.
                let is_reason = !reason.is_empty() && !reason.starts_with(b"-MOVED ") && !reason.starts_with(b"-ASK ");
                part.state = PartState::Done(if is_reason { reason } else { UNREACHED.to_vec() });
                if let ForwardPlan::FirstReady(wait) = &mut self.plan {
                    wait.end();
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
        let is_taking = matches!(&self.plan, ForwardPlan::FirstReady(wait) if wait.is_taking());
        self.cancel_reply.is_some() && self.cancelled.is_none() && !is_taking
    }

    /// Asks the nodes to end the wait of a cancelled command. Once none can have given it data, it has no parts.
    pub fn continue_cancelling(&mut self) {
        if self.cancelled.is_none() {
            return;
        }
        let takes_nothing = matches!(&self.plan, ForwardPlan::FirstReady(wait) if wait.is_repeatable());
        if self.is_pending() && !takes_nothing {
            self.set_interest(ResultInterest::WantedNow);
        } else if self.is_pending() || self.is_due() {
            self.replace_parts(Vec::new());
        }
    }

    /// Repeats the command if all shards have replied, but it may have missed keys that have moved between them.
    pub fn restart_if_outdated(&mut self, view: &ClusterView) {
        let is_good = |part: &ForwardedPart| matches!(&part.state, PartState::Done(reply) if !reply.starts_with(b"-"));
        let is_outdated = if self.is_flush {
            self.earlier.is_empty() && (self.has_seen_moves || self.epoch != view.topology.epoch())
        } else {
            self.needs_one_epoch && self.epochs.iter().any(|epoch| *epoch != self.epoch)
        };
        if !is_outdated || self.is_lost || !self.parts.iter().all(is_good) {
            return;
        }
        self.epochs.clear();
        for part in std::mem::take(&mut self.parts).into_vec() {
            if let PartState::Done(reply) = part.state {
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

    /// Whether a result is still to come.
    pub fn is_pending(&self) -> bool {
        self.parts.iter().any(|part| matches!(part.state, PartState::Sent(_)))
    }

    /// Whether the reply depends on the number of shards.
    pub fn counts_shards(&self) -> bool {
        matches!(self.plan, ForwardPlan::Scan { .. })
    }

    /// Takes the result, once all parts are done. `shards` is the number of shards.
    pub fn take_outcome(&mut self, shards: usize) -> Option<ForwardOutcome> {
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
            ForwardPlan::FirstReady(wait) if !wait.is_finished() => return None,
            ForwardPlan::Slot { .. } | ForwardPlan::FirstReady(_) => first.reply.to_vec(),
            ForwardPlan::Keys { gather, .. } | ForwardPlan::All { gather, .. } | ForwardPlan::Nodes { gather, .. } => {
                gather.merge(&replies)
            }
            ForwardPlan::Scan { cursor, .. } => cursor.advance(first.reply, shards),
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
