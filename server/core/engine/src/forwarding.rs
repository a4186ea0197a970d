//! Forwarding: a node runs commands on other nodes for its clients, so that a client can ask any node for any key.
//!
//! On `forward-port` and with `routing forward`, the node sends a command to the nodes that have its keys and merges their
//! replies. A command about all keys goes to all shards. Other clients get `MOVED` instead, as in Redis Cluster, and their
//! commands without keys run on the node that they are connected to.
//!
//! A connection gets its replies in the order of its requests, and its commands on one key run in that order, too. For
//! this, commands for one node share a connection. If a node refuses some, they are sent again in order before any new
//! command. A command without keys waits for the replies to all earlier ones. Commands on keys of different nodes may
//! run in any order, like those of different connections.
//!
//! This module has no sockets. The connection's worker [takes](Forwarding::take_outgoing) the requests to send, and its
//! connections to other nodes (`net`) put the results into the `ReplyHandle`s.

mod fan_out;
mod first_ready;
mod gather;
mod leases;
mod plan;
mod request;
mod steps;
mod stream_read;
mod transfer;
mod written_shards;

use super::clients::{Client, UnblockReason};
use crate::blocking::ReadTiming;
use crate::cluster::ClusterView;
use crate::key_watchers::PoolWaits;
use crate::peer_reply::{OutgoingRequest, is_refusal};
pub use fan_out::ClusterCursor;
pub use first_ready::FirstReady;
pub use gather::Gather;
use larder_cluster::id::Id;
use larder_request::reply::Reply;
use larder_request::words::OwnedWords;
pub use leases::{LaterRequest, LeaseRole, RemoteLeaseWait};
pub use plan::{DedicatedConnection, ForwardPlan};
pub use request::{ForwardOutcome, ForwardedRequest};
use std::collections::BTreeSet;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
pub use stream_read::StreamRead;
pub use transfer::Transfer;
pub use written_shards::{AwaitedShards, WrittenShards};

/// The interval in milliseconds at which refused commands are sent again while the topology stays the same.
pub const RETRY_MS: u64 = 20;

/// The maximum number of pending commands of one connection, and their maximum size in bytes.
const PENDING_MAX: usize = 4096;
const PENDING_BYTES_MAX: usize = 32 << 20;

/// The requests of a short pipeline. The first one reserves room for them.
const OUTGOING_USUAL: usize = 16;

/// The forwarded commands of a connection.
#[derive(Default)]
pub struct Forwarding {
    /// Pending commands, oldest first.
    pending: VecDeque<ForwardedRequest>,
    /// Bytes of the pending commands.
    bytes: usize,
    outgoing: Vec<OutgoingRequest>,
    /// The version of the topology by which they were sent.
    version: u64,
    /// The number of dedicated connections so far.
    dedicated_count: u64,
    /// The node on which the client watches keys, and the number of the dedicated connection for that.
    watching: Option<(Id, u64)>,
    watched_slots: BTreeSet<u16>,
    /// Leases that the client got from other nodes, newest first.
    leases: VecDeque<leases::OpenLease>,
    /// The database that a finished transaction has selected for the commands after it.
    selected_db: Option<usize>,
    /// Whether the next command waits for all pending ones.
    is_awaited: bool,
    /// Whether some commands must be sent again before any new one.
    has_refused: bool,
    /// The number of reads that waited for a lease when one of them last asked again.
    lease_waits: usize,
    /// Whether pending reads may wait for a lease, without and with `lease-blocking`.
    has_yielding_reads: bool,
    has_delaying_reads: bool,
    /// The number of pending reads of several keys that may be sent again because of a lease.
    mget_waits: usize,
    /// Whether a pending command also runs on this node, through a connection to itself.
    includes_self: bool,
    /// When refused commands are sent again, in `Clock::steady_ms`.
    retry_at_ms: u64,
    /// Whether the client has stopped sending.
    has_input_ended: bool,
    /// Whether it has done so after a long wait for a reply.
    is_impatient: bool,
    /// Whether the last command that was sent holds back all later ones.
    is_last_alone: bool,
    pub written: WrittenShards,
    /// The number of pending writes, and of reads that wait for a copy of a hot key.
    writes: usize,
    copy_waits: usize,
    /// Finished reads whose latency is still to be recorded, with the words of those that have waited.
    pub timed_reads: Vec<(ReadTiming, Option<OwnedWords>)>,
}

impl Forwarding {
    /// Whether no command is pending.
    pub fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// The output offset for the oldest pending reply.
    #[inline]
    pub fn first_at(&self) -> Option<usize> {
        self.pending.front().map(|forwarded| forwarded.output_offset)
    }

    /// Whether the next command waits for the pending ones.
    pub fn is_awaited(&self) -> bool {
        self.is_awaited && !self.is_idle()
    }

    /// Whether [`Forwarding::poll`] has nothing to do until a result arrives, which wakes the connection.
    pub fn only_awaits_results(&self) -> bool {
        self.wait_end_ms().is_none()
            && self.pending.iter().all(|forwarded| forwarded.is_pending() && !forwarded.is_due())
    }

    /// When a pending announcement stops waiting for replies. Nothing is sent behind one, so it is the last command.
    #[inline]
    fn wait_end_ms(&self) -> Option<u64> {
        if self.is_last_alone { self.pending.back()?.wait_end_ms() } else { None }
    }

    /// Whether a write is pending. Copies of hot keys may lack it.
    pub fn has_pending_writes(&self) -> bool {
        self.writes > 0
    }

    /// Whether a new command must wait for the pending ones. That is so for a command without keys, since its order
    /// relative to all others matters. It is also so while a command must be sent again, uses a dedicated connection,
    /// selects a database, runs in steps, or is a flush.
    /// After a change of the topology, another node may have had the key before. A write must not overtake reads that wait
    /// for a copy, since these have not been sent.
    pub fn must_wait(&mut self, has_keys: bool, is_write: bool, view: &ClusterView) -> bool {
        let is_in_order = has_keys
            && !(is_write && self.copy_waits + self.mget_waits > 0)
            && self.version == view.version
            && self.pending.len() < PENDING_MAX
            && self.bytes < PENDING_BYTES_MAX
            && !self.has_refused
            && !self.is_last_alone;
        self.is_awaited = !self.is_idle() && !is_in_order;
        if self.is_awaited {
            // The write that reads wait for may be behind this command.
            self.stop_lease_waits(false);
        }
        self.is_awaited
    }

    /// Whether a command must wait because the pending ones use another connection to their nodes: one that names the
    /// user, or one that does not.
    pub fn must_wait_for_connection(&mut self, names_user: bool) -> bool {
        let uses_other = self.pending.back().is_some_and(|last| last.options.user.is_some() != names_user);
        if uses_other {
            self.is_awaited = true;
            self.stop_lease_waits(false);
        }
        uses_other
    }

    /// Whether a command must wait for a pending transaction that selects a database.
    pub fn must_wait_for_db(&mut self) -> bool {
        let selects = self.pending.back().is_some_and(|last| last.selected_db.is_some());
        self.is_awaited |= selects;
        selects
    }

    /// Whether a command for this node must wait for the pending ones, because one of them also runs here through a
    /// connection.
    pub fn must_wait_here(&mut self) -> bool {
        self.is_awaited = self.includes_self && !self.is_idle();
        self.is_awaited
    }

    /// Forwards a command. `is_shared` says whether several callers use the connection.
    ///
    /// # Errors
    ///
    /// If no shard serves one of its slots.
    pub fn send(
        &mut self,
        mut forwarded: ForwardedRequest,
        view: &ClusterView,
        client: &Arc<Client>,
        is_shared: bool,
    ) -> Result<(), larder_request::error_reply::ErrorReply> {
        forwarded.split(view)?;
        let is_own_fill = self.prepare_lease_wait(&mut forwarded, is_shared);
        if is_own_fill {
            self.retry_at_ms = 0;
        }
        if self.outgoing.is_empty() {
            self.outgoing.reserve(OUTGOING_USUAL);
        }
        self.includes_self &= !self.is_idle();
        self.includes_self |= forwarded.send(view, client, &mut self.outgoing);
        if is_own_fill {
            // The reads follow their value at once, before another request can end their wait.
            let waits = |read: &&mut ForwardedRequest| {
                read.awaits_lease() && read.lease_wait.may_wait && read.key() == forwarded.key()
            };
            for read in self.pending.iter_mut().filter(waits) {
                self.includes_self |= read.send(view, client, &mut self.outgoing);
            }
        }
        self.mget_waits += usize::from(forwarded.lease_wait.role == LeaseRole::GetMany);
        self.version = view.version;
        self.bytes += forwarded.bytes();
        self.writes += usize::from(forwarded.write.is_some());
        self.copy_waits += usize::from(forwarded.awaits_copy());
        self.is_last_alone = forwarded.runs_alone();
        self.pending.push_back(forwarded);
        Ok(())
    }

    /// When the previous command was forwarded, if that was just before one whose reply belongs at this output offset. It
    /// saves a pipeline a reading of the clock for each command.
    #[inline]
    pub fn adjacent_ms(&self, output_offset: usize) -> Option<u64> {
        let last = self.pending.back()?;
        (self.has_outgoing() && last.output_offset == output_offset).then_some(last.sent_ms)
    }

    /// Keeps the timing of the read that was forwarded last, until it has its reply.
    pub fn time_last_read(&mut self, timing: ReadTiming) {
        if let Some(last) = self.pending.back_mut() {
            last.timing = Some(timing);
        }
    }

    /// Sends a request without waiting for its reply.
    pub fn send_without_reply(&mut self, outgoing: OutgoingRequest) {
        self.outgoing.push(outgoing);
    }

    /// Takes the requests to send.
    pub fn take_outgoing(&mut self) -> Vec<OutgoingRequest> {
        std::mem::take(&mut self.outgoing)
    }

    pub fn has_outgoing(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Reserves numbers for dedicated connections and returns the first.
    pub fn reserve_connections(&mut self, count: u64) -> u64 {
        self.dedicated_count += count;
        self.dedicated_count - count
    }

    /// The node on which the client watches keys, and the number of the connection for that.
    pub fn watching(&self) -> Option<(Id, u64)> {
        self.watching
    }

    /// The slots of the keys that the client watches there.
    pub fn watched_slots(&self) -> &BTreeSet<u16> {
        &self.watched_slots
    }

    /// Records that the client watches keys of these slots, too.
    pub fn set_watching(&mut self, node: Id, connection: u64, slots: &[u16]) {
        self.watching = Some((node, connection));
        self.watched_slots.extend(slots);
    }

    /// Ends watching. Returns where the client watched keys.
    pub fn stop_watching(&mut self) -> Option<(Id, u64)> {
        self.watched_slots.clear();
        self.watching.take()
    }

    /// Sends no refused command again after this time, in `Clock::steady_ms`.
    pub fn limit_retries(&mut self, until_ms: u64) {
        for forwarded in &mut self.pending {
            forwarded.limit_retries(until_ms);
        }
    }

    /// Collects results. Once nothing else is pending, it sends refused commands again. Returns when to call this again
    /// if no result arrives, in `Clock::steady_ms`.
    pub fn poll(&mut self, view: &ClusterView, client: &Arc<Client>, now_ms: u64) -> Option<u64> {
        if client.is_unblocked() {
            self.cancel_wait(client);
        }
        for forwarded in &mut self.pending {
            forwarded.collect_replies(now_ms);
            forwarded.drop_ended_shards(view);
            forwarded.restart_if_outdated(view);
            let must_send = forwarded.continue_steps(view, client, now_ms, &mut self.outgoing);
            forwarded.continue_cancelling();
            if must_send {
                self.includes_self |= forwarded.send_again(view, client, now_ms, &mut self.outgoing);
            }
        }
        self.pending.iter_mut().for_each(|forwarded| forwarded.expire(now_ms));
        if self.copy_waits > 0 {
            self.copy_waits = self.pending.iter().filter(|forwarded| forwarded.awaits_copy()).count();
        }
        self.has_refused = self.has_refused();
        let is_pending = || self.pending.iter().any(ForwardedRequest::is_pending);
        if !self.has_refused || !is_pending() {
            // Nothing can overtake: the next requests are the refused ones, in their order.
            client.has_refused_request.store(false, Relaxed);
        }
        let lease_waits = self.pending.iter().filter(|forwarded| forwarded.awaits_lease()).count();
        if !self.has_refused && lease_waits == 0 {
            self.lease_waits = 0;
            return self.wait_end_ms();
        }
        if is_pending() {
            return self.wait_end_ms();
        }
        // One of the reads that wait asks for all. Once it has its reply, the others ask at once.
        let may_all_ask = lease_waits < self.lease_waits;
        if self.version == view.version && now_ms < self.retry_at_ms && !may_all_ask {
            return Some(self.retry_at_ms);
        }
        self.version = view.version;
        self.retry_at_ms = now_ms + RETRY_MS;
        self.lease_waits = lease_waits;
        let mut has_asked = false;
        for forwarded in self.pending.iter_mut().filter(|forwarded| forwarded.is_due()) {
            if !forwarded.awaits_lease() || may_all_ask || !std::mem::replace(&mut has_asked, true) {
                self.includes_self |= forwarded.send_again(view, client, now_ms, &mut self.outgoing);
            }
        }
        self.copy_waits = 0;
        self.has_refused = self.has_refused();
        self.has_refused.then_some(self.retry_at_ms)
    }

    /// Whether some commands must be sent again before any new one. Reads that wait for a lease need not: the new one may
    /// be the write that they wait for.
    fn has_refused(&self) -> bool {
        self.pending.iter().any(|forwarded| forwarded.is_due() && !forwarded.awaits_lease())
    }

    /// Ends the wait of a blocking command on another node, after `CLIENT UNBLOCK` or a change of this node's role.
    fn cancel_wait(&mut self, client: &Client) {
        let error = client.take_unblocked().and_then(UnblockReason::error);
        for forwarded in &mut self.pending {
            let Some(reply_bytes) = forwarded.cancel_reply else { continue };
            let mut reply = Reply::default();
            match &error {
                Some(error) => reply.error(error),
                None => reply.out.extend_from_slice(reply_bytes),
            }
            forwarded.cancel(ForwardOutcome::Reply(reply.out));
        }
    }

    /// Ends the waits of a client that has stopped sending. Reads get nil, and a blocking command that finds no data has no
    /// reply. Returns whether there may have been a wait.
    pub fn end_input(&mut self) -> bool {
        self.has_input_ended = true;
        let has_waiting_reads = self.has_yielding_reads || self.has_delaying_reads;
        self.stop_lease_waits(false);
        self.withdraw_blocked() || has_waiting_reads
    }

    /// Ends a blocking command without a reply, unless it has found data. Returns whether there is one.
    pub fn withdraw_blocked(&mut self) -> bool {
        let Some(last) = self.pending.back_mut().filter(|last| last.may_be_blocked()) else { return false };
        last.cancel(ForwardOutcome::Withdrawn);
        true
    }

    /// Sends no pending command again, because the client has closed after a long wait. Those that have run still get
    /// their replies.
    pub fn stop_retries(&mut self, now_ms: u64) {
        self.is_impatient = true;
        for forwarded in &mut self.pending {
            forwarded.stop_retries(now_ms);
        }
    }

    /// Drops the requests that have not left this node, because the client has given up.
    pub fn withdraw(&self) {
        for forwarded in &self.pending {
            forwarded.withdraw();
        }
    }

    /// Whether the connection ends with this reply: the command has not run for lack of a retry, so later ones must not.
    pub fn is_last_reply(&self, reply: &[u8]) -> bool {
        self.is_impatient && is_refusal(reply)
    }

    /// Takes the oldest command if its reply is complete. Returns the output offset for the reply, and the result.
    ///
    /// If the command has waited for a lease, `waited` gets the key and the milliseconds.
    pub fn take_finished(
        &mut self,
        view: &ClusterView,
        client: &Client,
        pool_waits: &PoolWaits,
        now_ms: u64,
        waited: impl FnOnce(&[u8], u64),
    ) -> Option<(usize, ForwardOutcome)> {
        let forwarded = self.pending.front_mut()?;
        let outcome = forwarded.take_outcome(view)?;
        self.bytes -= forwarded.bytes();
        if forwarded.write.is_some() || forwarded.cancel_reply.is_some() {
            self.writes -= usize::from(forwarded.write.is_some());
            forwarded.note_in(&mut self.written, view);
        }
        if forwarded.lease_wait.waited_since_ms().is_some() {
            pool_waits.end(client);
        }
        if let Some((key, millis)) = forwarded.waited(now_ms) {
            waited(key, millis);
        }
        self.timed_reads.extend(forwarded.timed_read());
        self.mget_waits -= usize::from(forwarded.lease_wait.role == LeaseRole::GetMany);
        let lease = forwarded.lease().map(|lease| (lease, forwarded.options.clone(), forwarded.lease_wait));
        if forwarded.cancel_reply.is_some() {
            client.take_unblocked();
        }
        // A transaction that has run replies with an array.
        if matches!(&outcome, ForwardOutcome::Reply(reply) if reply.starts_with(b"*") && !reply.starts_with(b"*-")) {
            self.selected_db = forwarded.selected_db.or(self.selected_db);
        }
        let outcome = match outcome {
            ForwardOutcome::Reply(_) if forwarded.is_silent => ForwardOutcome::Reply(Vec::new()),
            outcome => outcome,
        };
        let output_offset = forwarded.output_offset;
        self.pending.pop_front();
        if let Some((lease, options, wait)) = lease {
            if lease.token != leases::NO_TOKEN {
                pool_waits.note_remote_holder(lease.db, &lease.key, client, wait.load_end_ms(now_ms));
            }
            self.add_lease(lease, options, wait, view, now_ms);
        }
        Some((output_offset, outcome))
    }

    /// Takes the database that a finished transaction has selected, if there is one.
    pub fn take_selected_db(&mut self) -> Option<usize> {
        self.selected_db.take()
    }

    /// Lets messages pass a command that is blocked on another node, as they pass one that is blocked here. They have been
    /// added to the output between these offsets.
    pub fn let_messages_pass(&mut self, from: usize, to: usize) {
        if let Some(last) = self.pending.back_mut().filter(|last| last.output_offset == from && last.is_still_blocked())
        {
            last.output_offset = to;
        }
    }

    /// Adjusts output offsets from `from` on after the output before them has grown by `by` bytes.
    pub fn shift(&mut self, from: usize, by: isize) {
        let behind = self.pending.iter_mut().filter(|forwarded| forwarded.output_offset >= from);
        behind.for_each(|forwarded| forwarded.output_offset = forwarded.output_offset.saturating_add_signed(by));
    }
}
