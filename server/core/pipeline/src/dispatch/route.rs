//! Decides where a client's command runs, and which clients get `MOVED` instead.

mod across_shards;
mod transactions;
mod waits;

use super::{Call, HANDOVER_RETRY_MS, read_waits};
use crate::{lease_order, maintenance, transaction};
use larder_cluster::id::Id;
use larder_config::Durability;
use larder_engine::clients::RemoteWait;
use larder_engine::cluster::{AccessNeeded, ClusterView, Health, KeySlots, SlotAccess, SlotState};
use larder_engine::command_info::CommandInfo;
use larder_engine::context::Wait;
use larder_engine::forwarding::{
    ClusterCursor, DedicatedConnection, ForwardPlan, ForwardedRequest, LeaseRole, RETRY_MS, RemoteLeaseWait,
};
use larder_engine::hot_reads::CopyFetch;
use larder_engine::peer_reply::{PeerConnectionOptions, Relay, encode_request};
use larder_engine::row::{CommandGroup, FanOut, Flags, LockScope, ReplyMerge};
use larder_engine::session::{Pending, ReplyMode, Session, SessionKind};
use larder_operations::transactions::reset;
use larder_request::error_reply::ErrorReply;
use larder_request::reply::Reply;
use larder_request::words::OwnedWords;
use larder_store::LongString;
use std::collections::BTreeSet;
use std::sync::Arc;

/// How long cluster clients wait after a restart until the cluster has registered the node. It takes milliseconds, unless
/// most nodes are missing.
const REGISTRATION_AWAITED_MS: u64 = 1500;

/// Where a command runs.
pub enum CommandRoute {
    /// On this node.
    Local,
    /// Queue it. `EXEC` decides where the transaction runs.
    Queued,
    Wait(Wait),
    Remote(RemoteCommand),
    /// Reply with this copy of a hot key.
    Copy(LongString),
    /// Nowhere: it is an `EXEC` or a further `WATCH`, and a watched key has got another primary.
    WatchLost,
    /// On this replica if it has a fresh value, and otherwise on its primary.
    ReplicaOr(RemoteCommand),
}

/// Where a command runs whose keys are in one slot.
pub(super) enum SlotRoute {
    Local,
    /// On the primary of this slot.
    Remote(u16),
}

/// A command to forward.
pub struct RemoteCommand {
    plan: ForwardPlan,
    dedicated: Option<DedicatedConnection>,
    is_repeatable: bool,
    /// Whether the command always applies to the whole cluster, so that every node must have run it completely.
    is_cluster_wide: bool,
    /// The fetch of a hot key whose result a read waits for.
    copy_fetch: Option<Arc<CopyFetch>>,
}

impl RemoteCommand {
    pub fn new(plan: ForwardPlan, is_repeatable: bool) -> RemoteCommand {
        RemoteCommand { plan, dedicated: None, is_repeatable, is_cluster_wide: false, copy_fetch: None }
    }

    /// A read that waits for a fetch of its key.
    pub fn awaiting_copy(plan: ForwardPlan, fetch: Arc<CopyFetch>) -> RemoteCommand {
        RemoteCommand { copy_fetch: Some(fetch), ..RemoteCommand::new(plan, true) }
    }
}

impl Call<'_> {
    /// Decides where a client's command runs.
    ///
    /// If no node serves the slot, for example while a cluster starts, the command waits for up to `forward-timeout`.
    /// Cluster clients get an error at once, since they look for another node themselves. After a restart they wait a
    /// little, as all other nodes redirect them back to this one. The same holds right after a primary has lost its lease.
    ///
    /// # Errors
    ///
    /// The redirection for the client, or the reason why no node can run the command.
    pub fn route(
        &self,
        info: &'static CommandInfo,
        slot_access: SlotAccess<'_>,
        session: &mut Session,
    ) -> Result<CommandRoute, ErrorReply> {
        let route = self.route_now(info, slot_access, session);
        if matches!(route, Err(ErrorReply::ClusterDown))
            && session.is_of_client()
            && self.engine.cluster.has_just_lost_lease(slot_access.view)
        {
            return Ok(CommandRoute::Wait(Wait::RetryAt(self.engine.clock.steady_ms() + RETRY_MS)));
        }
        let timeout_ms = match &route {
            Err(ErrorReply::SlotUnserved) if !session.is_redirected(self.engine) => {
                self.engine.cluster.forward_timeout_ms()
            }
            Err(ErrorReply::SlotUnserved) if slot_access.view.is_outdated && session.is_of_client() => {
                REGISTRATION_AWAITED_MS
            }
            _ => 0,
        };
        let deadline_ms = session.pending.take_slot_deadline_ms();
        if timeout_ms == 0 {
            return route;
        }
        let now_ms = self.engine.clock.steady_ms();
        let until_ms = deadline_ms.unwrap_or(now_ms + timeout_ms);
        if now_ms < until_ms {
            maintenance::abandon_pending(self.engine, session);
            session.pending = Pending::Slot(until_ms);
            return Ok(CommandRoute::Wait(Wait::RetryAt(now_ms + RETRY_MS)));
        }
        route
    }

    /// Like [`Call::route`], for a command that only accesses keys while the gates are open. Returns `None` unless its
    /// keys are in one slot, and it can be run or forwarded at once.
    #[inline]
    pub(super) fn route_by_slot(
        &self,
        info: &CommandInfo,
        slot_access: SlotAccess<'_>,
        session: &mut Session,
    ) -> Option<SlotRoute> {
        let slot = self.places.first()?.slot;
        if self.places.iter().any(|place| place.slot != slot) || needs_dedicated(info) || runs_on_all_shards(info) {
            return None;
        }
        let is_local = slot_access.serves(slot);
        if !is_local
            && (slot_access.view.slot_state(slot) != SlotState::Elsewhere
                || self.engine.rules.has_hot_copies()
                || session.is_redirected(self.engine))
        {
            return None;
        }
        let is_restricted = session.is_restricted();
        if let Some(forwarding) = &mut session.forwarding {
            forwarding.note_request(session.db, || Some(lease_order::classify(info, self.words)));
            if forwarding.must_wait(true, may_write(info), slot_access.view)
                || is_local && forwarding.must_wait_here()
                || is_restricted
                    && forwarding.must_wait_for_connection(info.row.flags.contains(Flags::CHECKS_PERMISSIONS))
            {
                return None;
            }
        }
        Some(if is_local { SlotRoute::Local } else { SlotRoute::Remote(slot) })
    }

    /// How a forwarded command takes part in leases.
    fn remote_lease_wait(&self, info: &CommandInfo, session: &Session) -> RemoteLeaseWait {
        let (rules, flags) = (&self.engine.rules, info.row.flags);
        let has_mget_lease = |at| rules.with_rule(self.words.get(at), |rule| rule.policy.lease_mget) == Some(true);
        let role = match () {
            () if flags.contains(Flags::TAKES_LEASE) => LeaseRole::Get,
            () if flags.contains(Flags::FILLS) => LeaseRole::Set,
            () if flags.contains(Flags::READS_THROUGH)
                && rules.has_mget_leases()
                && !info.lock_keys.is_one()
                && info.key_positions(self.words).into_iter().any(has_mget_lease) =>
            {
                LeaseRole::GetMany
            }
            () => LeaseRole::None,
        };
        let of_rule =
            || rules.with_rule(self.words.get(1), |rule| (rule.policy.lease_blocking, rule.policy.lease_time));
        let of_rule = (role == LeaseRole::Get && rules.has_any()).then(of_rule).flatten();
        let delays_reads = of_rule.is_some_and(|(is_blocking, _)| is_blocking);
        let may_wait = matches!(role, LeaseRole::Get | LeaseRole::GetMany)
            && session.leases.may_await
            && (delays_reads || self.places.iter().all(|place| session.may_wait_for(place.hash)));
        let mut wait = RemoteLeaseWait::new(role, may_wait, delays_reads, session.leases.waiting_since_ms);
        wait.load_ms = of_rule.map(|(_, time)| time.as_millis() as u64);
        wait
    }

    fn route_now(
        &self,
        info: &'static CommandInfo,
        slot_access: SlotAccess<'_>,
        session: &mut Session,
    ) -> Result<CommandRoute, ErrorReply> {
        let is_exec = info.row.scope == LockScope::Transaction;
        let queue = session.queue.as_ref().filter(|_| is_exec);
        let flags = queue.map_or(info.row.flags, |queue| queue.flags_with(info.row.flags));
        let slots = queue.map_or_else(|| self.slots(info), |queue| queue.slots());
        let needs_dedicated = needs_dedicated(info);
        let names_user = session.is_restricted() && flags.contains(Flags::CHECKS_PERMISSIONS);
        if let Some(forwarding) = &mut session.forwarding
            && (session.queue.is_none() || is_exec)
            && (forwarding.must_wait(slots.is_some() && !needs_dedicated, flags.intersects(WRITES), slot_access.view)
                || forwarding.must_wait_for_connection(names_user))
        {
            return Ok(CommandRoute::Wait(Wait::Until(u64::MAX)));
        }
        if self.meets_lost_watch(info, slot_access.view, session) {
            return Ok(CommandRoute::WatchLost);
        }
        if runs_on_all_shards(info)
            && let Some(route) = self.route_change_of_all_shards(info, slot_access.view, session)?
        {
            return Ok(route);
        }
        if let Some(plan) = self.plan_for_nodes(info, slot_access.view, session)? {
            return route_to_nodes(info, plan, slot_access.view, session);
        }
        if session.is_forwarder() && info.fan_out != FanOut::Single && slot_access.view.is_outdated {
            // This node's role in the shard may have changed without its knowledge.
            return Err(ErrorReply::SlotUnserved);
        }
        if self.takes_shard_channels(info, flags, slots, slot_access.view, session) {
            return Ok(CommandRoute::Local);
        }
        self.check_cross_slot(info, slots, session)?;
        let needed = session.access_needed(flags, info.has_shard_channels);
        let leads = slot_access.leads || self.may_read_without_lease(info, slot_access.view, session);
        let slot_access = SlotAccess { leads, ..slot_access };
        let error = match slot_access.admit(slots, needed) {
            Ok(()) if slots.is_some() => {
                if session.is_watching_elsewhere() && (is_exec || info.row.flags.contains(Flags::WATCHES)) {
                    return self.route_watch(info, slot_access, session);
                }
                return Ok(local_route(session));
            }
            Ok(()) if !is_exec && concerns_only_this_node(info) => return Ok(CommandRoute::Local),
            Ok(()) => None,
            // The new owner may not know yet that it has the slot.
            Err(ErrorReply::Moved { .. })
                if slots.is_some_and(|slots| self.has_just_left(slots.first, slot_access.view, session)) =>
            {
                return Ok(CommandRoute::Wait(Wait::RetryAt(self.engine.clock.steady_ms() + HANDOVER_RETRY_MS)));
            }
            Err(error) => Some(error),
        };
        if session.is_forwarder() && error.is_some() {
            return slot_access.admit_each(self.each_slot(info, session), needed).map(|()| CommandRoute::Local);
        }
        let Some(error) = error else { return self.route_without_keys(info, slot_access, session, needed) };
        if session.is_redirected(self.engine) || is_exec && matches!(error, ErrorReply::SlotUnserved) {
            return Err(error);
        }
        if session.queue.is_some() && !is_exec {
            if slots.is_some_and(|slots| slots.crosses) {
                slot_access.view.common_primary(self.each_slot(info, session))?;
            }
            return Ok(CommandRoute::Queued);
        }
        match slots {
            _ if is_exec => self.route_exec(slot_access, session, needed),
            Some(slots) => self.route_by_keys(info, slot_access, session, slots, error),
            None => Err(error),
        }
    }

    /// Routes a command that always runs on all shards. `None` if it is queued, or for this node alone to run or refuse.
    fn route_change_of_all_shards(
        &self,
        info: &'static CommandInfo,
        view: &ClusterView,
        session: &Session,
    ) -> Result<Option<CommandRoute>, ErrorReply> {
        if session.is_forwarder() || session.kind == SessionKind::SlotImport {
            return Ok(None);
        }
        if changes_functions(info) {
            if self.engine.store.is_replica() && session.sees_redis_cluster(self.engine) {
                // It is refused, as in Redis Cluster.
                return Ok(None);
            }
            self.check_all_can_change(info, view)?;
            if session.is_on_forward_port(self.engine) {
                // Only a cluster client repeats a change on each primary, and expects a confirmation from each.
                for argument in self.words.iter().skip(2) {
                    self.engine.functions.forget_relayed(argument);
                }
            }
        }
        if session.queue.is_some() { Ok(None) } else { self.route_to_all(info, view).map(Some) }
    }

    /// Routes a command without keys that may concern other nodes, or the `EXEC` of such commands.
    fn route_without_keys(
        &self,
        info: &'static CommandInfo,
        slot_access: SlotAccess<'_>,
        session: &mut Session,
        needed: AccessNeeded,
    ) -> Result<CommandRoute, ErrorReply> {
        let needs_primary = self.needs_primary(info, slot_access.view, session);
        if info.row.scope == LockScope::Transaction && (needs_primary || session.is_watching_elsewhere()) {
            self.route_exec(slot_access, session, needed)
        } else if needs_primary && session.queue.is_some() {
            Ok(CommandRoute::Queued)
        } else if needs_primary {
            let plan = self.plan_for_slot(any_slot(slot_access.view)?);
            Ok(CommandRoute::Remote(RemoteCommand::new(plan, !may_write(info))))
        } else if is_wait(info) {
            self.route_wait(info, slot_access.view, session)
        } else if !self.applies_to_all_shards(info, session) {
            Ok(CommandRoute::Local)
        } else if session.queue.is_none() {
            self.route_to_all(info, slot_access.view)
        } else if info.row.group == CommandGroup::Scripting {
            Ok(CommandRoute::Local)
        } else {
            Err(not_in_transactions(info))
        }
    }

    /// Whether this node runs a command on shard channels, or a transaction with one, that it would otherwise leave to their
    /// primary. `flags` and `slots` include those of queued commands.
    fn takes_shard_channels(
        &self,
        info: &CommandInfo,
        flags: Flags,
        slots: Option<KeySlots>,
        view: &ClusterView,
        session: &Session,
    ) -> bool {
        let has_shard_channels = match &session.queue {
            Some(queue) if info.row.scope == LockScope::Transaction => {
                queue.requests.iter().any(|request| request.info.has_shard_channels)
            }
            _ => info.has_shard_channels,
        };
        if !has_shard_channels {
            return false;
        }
        if session.sees_redis_cluster(self.engine) {
            // As in Redis Cluster, a replica accepts messages for its own shard.
            let is_own = slots.is_some_and(|slots| !slots.crosses && view.is_in_own_shard(slots.first));
            return is_own
                && self.engine.store.is_replica()
                && flags.contains(Flags::MAY_REPLICATE)
                && !flags.contains(Flags::WRITE);
        }
        if info.row.flags.contains(Flags::MAY_REPLICATE) {
            // A forwarded transaction runs where its keys are.
            return session.is_forwarder() && session.queue.is_some();
        }
        // The messages for subscribers are relayed.
        info.has_shard_channels && session.applies_to_cluster(self.engine)
    }

    /// Whether `cluster-allow-reads-when-down` lets this primary run the command.
    fn may_read_without_lease(&self, info: &CommandInfo, view: &ClusterView, session: &Session) -> bool {
        view.is_primary
            && info.row.flags.contains(Flags::READONLY)
            && !info.row.flags.contains(Flags::RUNS_COMMANDS)
            && self.engine.settings.cluster_allow_reads_when_down()
            && session.durability(self.engine) != Durability::Quorum
    }

    /// Whether a slot has just got another primary, by a move or a hand-over. Other nodes repeat their requests themselves.
    fn has_just_left(&self, slot: u16, view: &ClusterView, session: &Session) -> bool {
        let cluster = &self.engine.cluster;
        let may_be_handed_over = view.is_in_own_shard(slot) && !session.is_forwarder();
        cluster.is_frozen(slot) || may_be_handed_over && cluster.awaits_successor(self.engine.clock.steady_ms())
    }

    /// Refuses a change of the functions before any primary has made it, if one could not.
    fn check_all_can_change(&self, info: &CommandInfo, view: &ClusterView) -> Result<(), ErrorReply> {
        if info.row.flags.contains(Flags::DENYOOM) && self.lacks_memory() {
            return Err(ErrorReply::OutOfMemory);
        }
        let peers = self.engine.cluster.peers();
        let has_failed = |id: Id| peers.get(&id).is_some_and(|peer| peer.health == Health::Failed);
        let mut shards = view.slot_ranges().iter().filter_map(|range| view.topology.shard(range.shard));
        if shards.any(|shard| shard.members().all(has_failed)) { Err(ErrorReply::SlotUnserved) } else { Ok(()) }
    }

    /// Sends the changes that a transaction has made to the functions to the other primaries. Its reply starts at
    /// `output_offset`, and is held until they have answered.
    pub fn relay_to_primaries(&self, requests: Vec<Arc<[u8]>>, output_offset: usize, session: &mut Session) {
        let view = self.engine.cluster.view();
        let shards = view.serving_and_importing_shards().into_iter().filter_map(|shard| view.topology.shard(shard));
        let nodes: BTreeSet<Id> = shards.map(|shard| shard.primary).filter(|id| *id != view.me).collect();
        if nodes.is_empty() {
            return;
        }
        // Two nodes that relay over their shared connections would wait for each other.
        let number = session.forwarding().reserve_connections(nodes.len() as u64);
        let (client, count) = (session.client.clone(), requests.len());
        for (at, request) in requests.into_iter().enumerate() {
            let plan =
                ForwardPlan::Nodes { nodes: nodes.iter().copied().collect(), request, gather: ReplyMerge::AllOk };
            let options = PeerConnectionOptions::PLAIN;
            let (now_ms, timeout_ms) = (self.engine.clock.steady_ms(), self.engine.cluster.forward_timeout_ms());
            let mut forwarded = ForwardedRequest::new(output_offset, plan, options, now_ms, timeout_ms);
            forwarded.dedicated = Some(DedicatedConnection { number, is_last: at + 1 == count, reply_if_closed: None });
            (forwarded.is_silent, forwarded.is_repeatable) = (true, true);
            // Only plans with slots can fail. A primary that misses the change gets it when it returns.
            let _ = session.forwarding().send(forwarded, &view, &client, false);
        }
    }

    /// Whether a command without keys applies to all shards.
    fn applies_to_all_shards(&self, info: &CommandInfo, session: &Session) -> bool {
        matches!(info.fan_out, FanOut::AllShards(_) | FanOut::Scan)
            && !runs_on_all_shards(info)
            && session.applies_to_cluster(self.engine)
    }

    /// The slots of all keys of a command, or of the queued commands.
    pub fn each_slot(&self, info: &CommandInfo, session: &Session) -> Vec<u16> {
        match session.queue.as_ref().filter(|_| info.row.scope == LockScope::Transaction) {
            Some(queue) => transaction::slots_of(queue, self.engine),
            None if info.has_shard_channels => self.slots(info).iter().map(|slots| slots.first).collect(),
            None => self.places.iter().map(|place| place.slot).collect(),
        }
    }

    /// Forwards a command about all keys to all shards.
    fn route_to_all(&self, info: &'static CommandInfo, view: &ClusterView) -> Result<CommandRoute, ErrorReply> {
        if view.slot_ranges().is_empty() {
            // As in Redis, a primary without slots runs them itself, for example when an operator adds it to a cluster.
            return if view.is_primary { Ok(CommandRoute::Local) } else { Err(ErrorReply::SlotUnserved) };
        }
        let request = encode_request(self.words.iter());
        let plan = match info.fan_out {
            // The others have made the change by the time that a shard turns out to be down.
            FanOut::AllShards(_) if changes_functions(info) => {
                ForwardPlan::All { request, gather: ReplyMerge::AllServingOk }
            }
            FanOut::AllShards(gather) => ForwardPlan::All { request, gather },
            FanOut::Scan => {
                let Some(cursor) = ClusterCursor::parse(self.words.get(1)) else { return Ok(CommandRoute::Local) };
                ForwardPlan::Scan { words: Box::new(OwnedWords::of(self.words.iter())), cursor }
            }
            _ => return Ok(CommandRoute::Local),
        };
        let is_cluster_wide = is_cluster_wide(info);
        let is_repeatable = is_cluster_wide || !info.row.flags.intersects(WRITES);
        Ok(CommandRoute::Remote(RemoteCommand { is_cluster_wide, ..RemoteCommand::new(plan, is_repeatable) }))
    }

    /// Forwards a command to the nodes that have its keys.
    fn route_by_keys(
        &self,
        info: &'static CommandInfo,
        slot_access: SlotAccess<'_>,
        session: &mut Session,
        slots: KeySlots,
        error: ErrorReply,
    ) -> Result<CommandRoute, ErrorReply> {
        let flags = info.row.flags;
        // If this node only lacks its lease, it forwards the command to itself until it or another node has the lease.
        if !matches!(error, ErrorReply::Moved { .. } | ErrorReply::CrossSlot | ErrorReply::ClusterDown) {
            return Err(error);
        }
        if info.has_shard_channels && !flags.contains(Flags::MAY_REPLICATE) {
            // Only subscribers that are served here get their messages.
            return Err(error);
        }
        if info.row.flags.contains(Flags::WATCHES) {
            return self.route_watch(info, slot_access, session);
        }
        if slots.crosses {
            return self.route_by_slots(info, slot_access, session);
        }
        if matches!(error, ErrorReply::Moved { .. })
            && let Some(route) = self.route_hot_read(info, slot_access, session, slots.first)
        {
            return Ok(route);
        }
        Ok(CommandRoute::Remote(RemoteCommand::new(self.plan_for_slot(slots.first), !flags.intersects(WRITES))))
    }

    /// Forwards the request unchanged to the node that serves a slot.
    pub fn plan_for_slot(&self, slot: u16) -> ForwardPlan {
        ForwardPlan::Slot { slot, other_slots: Vec::new(), request: encode_request(self.words.iter()), commands: 1 }
    }

    /// Forwards a command. Its reply belongs at the current end of the output.
    ///
    /// # Errors
    ///
    /// If no shard serves one of its slots.
    pub fn forward(
        &self,
        info: &'static CommandInfo,
        remote: RemoteCommand,
        slot_access: SlotAccess<'_>,
        session: &mut Session,
        reply: &Reply,
    ) -> Result<(), ErrorReply> {
        let RemoteCommand { plan, mut dedicated, is_repeatable, is_cluster_wide, copy_fetch } = remote;
        let mut cancel_reply = None;
        if info.row.flags.contains(Flags::BLOCKING) && info.row.scope != LockScope::Transaction {
            // One for each shard that may get a request.
            let number = session.forwarding().reserve_connections(slot_access.view.topology.shards().len() as u64);
            dedicated = Some(DedicatedConnection { number, is_last: true, reply_if_closed: None });
            cancel_reply = Some(cancel_reply_of(info, reply.protocol()));
        }
        let options =
            PeerConnectionOptions { user: user_to_check(info, session), ..session.peer_options(reply.protocol()) };
        let timeout_ms = self.engine.cluster.forward_timeout_ms();
        let now_ms = session.forwarding().adjacent_ms(reply.out.len()).unwrap_or_else(|| self.engine.clock.steady_ms());
        let mut forwarded = ForwardedRequest::new(reply.out.len(), plan, options, now_ms, timeout_ms);
        (forwarded.dedicated, forwarded.is_repeatable, forwarded.cancel_reply) =
            (dedicated, is_repeatable, cancel_reply);
        forwarded.db = session.db;
        forwarded.is_brief = matches!(info.fan_out, FanOut::Transfer(_));
        if session.tracking.is_some() {
            track_remotely(&mut forwarded, info, session);
        }
        forwarded.remote_wait = cancel_reply.map(|_| RemoteWait::begin(&session.client, info, self.words, session.db));
        let queue = session.queue.as_ref().filter(|_| info.row.scope == LockScope::Transaction);
        if let Some(queue) = queue {
            forwarded.select_in_turn(queue.selected_databases());
        }
        forwarded.needs_one_epoch = is_cluster_wide;
        forwarded.is_flush = is_flush(info);
        forwarded.lease_wait = self.remote_lease_wait(info, session);
        forwarded.is_silent = matches!(session.replies, ReplyMode::Off | ReplyMode::Skip);
        if changes_functions(info) && session.sees_redis_cluster(self.engine) {
            // As in Redis Cluster, `WAIT` then counts the replicas of this node.
            session.forwarding().written.note_forwarded(slot_access.view.shard);
        } else {
            forwarded.write = self.forwarded_write(info, session);
        }
        if let Some(fetch) = copy_fetch {
            forwarded.await_copy(fetch);
        }
        let client = &session.client;
        let forwarding = session.forwarding.get_or_insert_default();
        forwarding.send(forwarded, slot_access.view, client, session.leases.is_shared)?;
        if cancel_reply.is_some() {
            client.block(true);
        }
        read_waits::note_forwarding(self.engine, info, session);
        self.engine.stats.worker(session.worker).forwarded.add(1);
        if info.row.scope == LockScope::Transaction {
            reset(self.engine, session);
        }
        Ok(())
    }
}

/// Lets the other nodes track the keys that a command reads, for a plain client with tracking.
#[cold]
fn track_remotely(forwarded: &mut ForwardedRequest, info: &CommandInfo, session: &mut Session) {
    let Some(tracking) = &mut session.tracking else { return };
    let caching = tracking.caching.take();
    let tracked = &session.client.tracked;
    // Broadcasts would arrive on each further connection. A dedicated one stays open for as long as it may track keys.
    let may_read =
        info.row.flags.intersects(Flags::READONLY | Flags::WATCHES) || info.row.scope == LockScope::Transaction;
    if tracked.relay() != 0 && (forwarded.dedicated.is_none() || may_read && !tracked.is_broadcast()) {
        forwarded.options.relay = Some(Relay::Tracking { number: tracked.relay() });
        forwarded.caching = caching;
    }
}

/// A slot of this node's shard, or else any.
fn any_slot(view: &ClusterView) -> Result<u16, ErrorReply> {
    let ranges = view.slot_ranges();
    let range = ranges.iter().find(|range| Some(range.shard) == view.shard).or(ranges.first());
    range.map(|range| range.first).ok_or(ErrorReply::SlotUnserved)
}

fn not_in_transactions(info: &CommandInfo) -> ErrorReply {
    ErrorReply::owned(format!(
        "ERR {} applies to all nodes of the cluster here, but a transaction runs on one node; send it outside of MULTI",
        info.name
    ))
}

/// The user whose permissions the other node has to check again, since a command may do more than its words say.
fn user_to_check(info: &CommandInfo, session: &Session) -> Option<Arc<[u8]>> {
    let queue = session.queue.as_ref().filter(|_| info.row.scope == LockScope::Transaction);
    let flags = queue.map_or(info.row.flags, |queue| queue.flags_with(info.row.flags));
    (session.is_restricted() && flags.contains(Flags::CHECKS_PERMISSIONS)).then(|| (*session.user.name).into())
}

/// Routes a command that is addressed to nodes. It may take long, and must not hold up a shared connection.
fn route_to_nodes(
    info: &CommandInfo,
    plan: ForwardPlan,
    view: &ClusterView,
    session: &mut Session,
) -> Result<CommandRoute, ErrorReply> {
    if session.queue.is_some() {
        return Err(not_in_transactions(info));
    }
    let number = session.forwarding().reserve_connections(view.topology.nodes().len() as u64);
    let dedicated = Some(DedicatedConnection { number, is_last: true, reply_if_closed: None });
    Ok(CommandRoute::Remote(RemoteCommand { dedicated, ..RemoteCommand::new(plan, true) }))
}

/// The route of a command whose keys are all on this node.
pub fn local_route(session: &mut Session) -> CommandRoute {
    let waits = session.forwarding.as_mut().is_some_and(|forwarding| forwarding.must_wait_here());
    if waits { CommandRoute::Wait(Wait::Until(u64::MAX)) } else { CommandRoute::Local }
}

/// Whether a command always applies to the whole cluster.
pub fn is_cluster_wide(info: &CommandInfo) -> bool {
    info.row.group == CommandGroup::Cache && info.is_write() && matches!(info.fan_out, FanOut::AllShards(_))
}

/// Whether a command without keys runs here, whatever the connection and the role of the node.
fn concerns_only_this_node(info: &CommandInfo) -> bool {
    info.fan_out == FanOut::Single && info.row.group != CommandGroup::Scripting && !info.is_write()
}

/// Whether a command deletes all keys of databases.
fn is_flush(info: &CommandInfo) -> bool {
    info.is_write() && matches!(info.fan_out, FanOut::AllShards(_)) && !runs_on_all_shards(info)
}

/// Whether a command always runs on all shards.
fn runs_on_all_shards(info: &CommandInfo) -> bool {
    is_cluster_wide(info) || changes_functions(info)
}

/// Whether a command changes the function libraries, which all primaries have.
pub fn changes_functions(info: &CommandInfo) -> bool {
    info.row.group == CommandGroup::Scripting && info.is_write() && matches!(info.fan_out, FanOut::AllShards(_))
}

/// Whether the command is `WAIT` or `WAITAOF`, which apply to the connection's writes on all shards.
fn is_wait(info: &CommandInfo) -> bool {
    info.fan_out == FanOut::AllShards(ReplyMerge::Min) && info.row.flags.contains(Flags::BLOCKING)
}

/// Whether a command may write, also by running other commands.
pub fn may_write(info: &CommandInfo) -> bool {
    info.row.scope == LockScope::Transaction || info.row.flags.intersects(WRITES)
}

/// Commands that may write must not run twice.
const WRITES: Flags = Flags::WRITE.union(Flags::RUNS_COMMANDS);

/// Whether a command needs a dedicated connection, because it may block or because later commands depend on it.
fn needs_dedicated(info: &CommandInfo) -> bool {
    info.row.flags.contains(Flags::BLOCKING) || info.row.flags.contains(Flags::WATCHES)
}

/// The reply of a blocking command that is cancelled.
fn cancel_reply_of(info: &CommandInfo, protocol: u8) -> &'static [u8] {
    match (info.row.name, protocol) {
        ("WAIT", _) => b":0\r\n",
        ("WAITAOF", _) => b"*2\r\n:0\r\n:0\r\n",
        (_, 3) => b"_\r\n",
        ("BLMOVE" | "BRPOPLPUSH", _) => b"$-1\r\n",
        _ => b"*-1\r\n",
    }
}

/// The plan for a request with keys in these slots, which one node serves. There is at least one slot.
fn slot_plan(mut slots: Vec<u16>, request: Arc<[u8]>, commands: usize) -> ForwardPlan {
    slots.sort_unstable();
    slots.dedup();
    let slot = slots.pop().unwrap_or_default();
    ForwardPlan::Slot { slot, other_slots: slots, request, commands }
}
