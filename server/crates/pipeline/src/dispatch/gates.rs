//! The gates: conditions that refuse, delay or reroute the commands of a client.
//!
//! A gate is one row of the table below: its name, and when it is closed. A batch evaluates all rows once. While no gate is
//! closed, commands that only access keys skip the general path (`ungated`). Otherwise each command passes the closed gates
//! in the order of the table.
//!
//! A gate that closes during a batch takes effect from the next batch on. Where no command may slip through, the caller
//! takes the barrier, which waits for all running batches. A failover and `CLIENT PAUSE` do that.

use super::route::CommandRoute;
use super::{CAPTURE_BLOCKS, Call, EVICTIONS_MAX, HANDOVER_RETRY_MS};
use crate::blocking::{ResumeAction, resume};
use crate::{gate, scripting, transaction};
use larder_config::Durability;
use larder_engine::Engine;
use larder_engine::barrier::BarrierPass;
use larder_engine::cache::{admit_connection, admit_rate};
use larder_engine::clients::Pause;
use larder_engine::cluster::{CachedView, SlotAccess};
use larder_engine::command_info::CommandInfo;
use larder_engine::context::{Done, Outcome, REPLIED, Wait};
use larder_engine::row::{Flags, LockScope};
use larder_engine::session::{ReplyMode, Session};
use larder_operations::saving;
use larder_request::error_reply::ErrorReply;
use larder_request::reply::Reply;
use larder_store::{AccessContext, ExpiryMode};
use std::sync::atomic::Ordering::Relaxed;

/// The interval at which a delayed command checks whether the limits of its user have changed.
const LIMITS_RECHECK_MS: u64 = 250;

/// Declares the gates with the condition that closes each.
macro_rules! gates {
    (|$engine:ident, $session:ident, $slot_access:ident| $($(#[$doc:meta])* $gate:ident: $is_closed:expr,)*) => {
        /// A gate, in the order in which commands pass them.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Gate {
            $($(#[$doc])* $gate,)*
        }

        impl Gate {
            const ALL: &[Gate] = &[$(Gate::$gate,)*];
        }

        impl ClosedGates {
            /// The gates that are closed for a connection.
            #[inline]
            pub fn of($engine: &Engine, $session: &Session, $slot_access: Option<SlotAccess<'_>>) -> ClosedGates {
                ClosedGates(0 $(| u32::from($is_closed) << Gate::$gate as u32)*)
            }
        }
    };
}

gates! { |engine, session, slot_access|
    /// The connection must log in.
    Login: !session.authenticated,
    /// The user has limits.
    UserLimits: session.quota.is_some(),
    /// The user has restrictions. Commands that skip the other gates check them themselves.
    Permissions: session.is_restricted(),
    /// The connection belongs to another node, or stands for another connection.
    Peer: session.is_primary || session.is_slot_import || session.is_proxy,
    /// Rules limit the number of connections that use their keys.
    ConnectionLimits: engine.rules.has_connection_limits(),
    /// This node serves no writes, or slots are being handed over.
    Cluster: slot_access.is_some_and(|slot_access| !slot_access.leads || engine.cluster.has_frozen_slots()),
    /// The memory limit is exceeded. Commands that skip the gates check it themselves.
    Memory: false,
    /// Snapshots or the append-only file cannot be written.
    Disk: saving::refuses_writes(engine),
    /// The node is a replica, or lacks replicas, or its append-only file is too far behind.
    Replication: engine.replication.may_refuse(),
    /// The connection has subscriptions, which restrict its commands in RESP2.
    Subscriptions: session.subscriptions.is_some(),
    /// The node is loading its data.
    Loading: engine.loading.is_on(),
    /// `CLIENT PAUSE`, or a failover.
    Pause: engine.clients.may_be_paused(),
    /// Rules limit the rate of requests for their keys.
    RateLimits: engine.rules.has_rate_limits(),
    /// `MULTI`: commands are queued.
    Transaction: session.queue.is_some(),
    /// The connection waits for a key or for other nodes.
    Waiting: session.blocked_command.is_some()
        || session.snapshot_capture.is_some()
        || session.forwarding.as_ref().is_some_and(|forwarding| !forwarding.is_idle()),
    /// A snapshot is being written, and captures long strings before they change.
    Snapshot: engine.store.has_snapshot(),
    /// Connections in `MONITOR` see all commands.
    Monitors: engine.monitors.load(Relaxed) > 0,
    /// `HOTKEYS` measures all commands.
    HotKeys: engine.hot_keys.is_active(),
    /// Client-side caching: reads are remembered.
    Tracking: session.tracking.is_some(),
    /// `CLIENT REPLY`: some replies are suppressed.
    ReplyMode: session.replies != ReplyMode::On,
    /// Replies are held until replicas have the writes.
    Durability: session.durability(engine) != Durability::Async,
}

/// A set of closed gates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClosedGates(u32);

impl ClosedGates {
    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    fn has(self, gate: Gate) -> bool {
        self.0 >> gate as u32 & 1 == 1
    }

    fn without(self, gate: Gate) -> ClosedGates {
        ClosedGates(self.0 & !(1 << gate as u32))
    }

    fn with(self, gate: Gate, is_closed: bool) -> ClosedGates {
        ClosedGates(self.0 | u32::from(is_closed) << gate as u32)
    }
}

/// What a batch knows about the gates. It asks again after each command that has passed them.
pub struct GateState<'a> {
    pub slot_access: Option<SlotAccess<'a>>,
    /// Whether commands that only access keys may skip the gates.
    pub are_open: bool,
    /// Whether they have to check the permissions of the user.
    pub is_restricted: bool,
    pub has_rules: bool,
}

impl<'a> GateState<'a> {
    #[inline]
    pub fn new(
        slot_access: Option<SlotAccess<'a>>,
        engine: &Engine,
        session: &Session,
        pass: &BarrierPass<'_>,
    ) -> GateState<'a> {
        let closed = ClosedGates::of(engine, session, slot_access).without(Gate::Permissions);
        let (are_open, is_restricted) = (!pass.is_busy() && closed.is_empty(), session.is_restricted());
        GateState { slot_access, are_open, is_restricted, has_rules: engine.rules.has_any() }
    }
}

/// The slots that the node serves now, if it is in a cluster.
#[inline]
pub fn slot_access<'a>(seen: &'a mut CachedView, engine: &Engine, session: &mut Session) -> Option<SlotAccess<'a>> {
    let slot_access = seen.current(&engine.cluster);
    if let Some(slot_access) = slot_access {
        session.follow_topology(slot_access.view, engine);
    }
    slot_access
}

impl Call<'_> {
    /// Passes the gates and runs the command. The outer error is a gate's, the inner one the handler's.
    pub(super) fn pass_gates(
        &self,
        info: &'static CommandInfo,
        slot_access: Option<SlotAccess<'_>>,
        session: &mut Session,
        reply: &mut Reply,
        pass: &mut BarrierPass<'_>,
    ) -> Result<Outcome, ErrorReply> {
        let pause = self.engine.clients.paused();
        if pause.is_none() || session.is_primary {
            return self.pass_gates_during(None, info, slot_access, session, reply, pass);
        }
        // During a pause nothing may change, so expired keys stay, and nothing is evicted.
        let context = AccessContext { expiry_mode: ExpiryMode::ReplicaRead, ..self.context };
        Call { context, ..*self }.pass_gates_during(pause, info, slot_access, session, reply, pass)
    }

    /// Like [`Call::pass_gates`], during this pause, if there is one.
    fn pass_gates_during(
        &self,
        pause: Option<Pause>,
        info: &'static CommandInfo,
        slot_access: Option<SlotAccess<'_>>,
        session: &mut Session,
        reply: &mut Reply,
        pass: &mut BarrierPass<'_>,
    ) -> Result<Outcome, ErrorReply> {
        if pass.is_busy() {
            return self.run_while_busy(info, session, reply);
        }
        if let Some(blocked) = session.blocked_command.clone() {
            return match resume(&blocked, self.engine, session, reply) {
                ResumeAction::Outcome(outcome) => Ok(outcome),
                ResumeAction::Restart => {
                    Call { words: blocked.words(), ..*self }.pass_gates(info, slot_access, session, reply, pass)
                }
            };
        }
        if session.is_primary {
            // Commands from the primary run whatever the state of this node.
            gate::stream(info)?;
        } else {
            match self.pass_client_gates(pause, info, slot_access, session, reply)? {
                CommandRoute::Local | CommandRoute::Queued => {}
                CommandRoute::Wait(wait) => return Ok(Ok(Done::Wait(wait))),
                CommandRoute::Copy(copy) => {
                    self.show_to_monitors(info, session);
                    reply.out.extend_from_slice(&copy);
                    return Ok(REPLIED);
                }
                CommandRoute::ReplicaOr(_) if self.reply_from_replica(info, session, reply) => {
                    self.show_to_monitors(info, session);
                    return Ok(REPLIED);
                }
                CommandRoute::Remote(remote) | CommandRoute::ReplicaOr(remote) => {
                    if !info.row.flags.contains(Flags::SKIP_MONITOR) {
                        self.show_to_monitors(info, session);
                    }
                    let slot_access = slot_access.ok_or(ErrorReply::ClusterDown)?;
                    return self.forward(info, remote, slot_access, session, reply).map(|()| REPLIED);
                }
            }
        }
        if session.queue.is_some() && transaction::enqueue(info, self, session, reply)? {
            return Ok(REPLIED);
        }
        if self.engine.store.has_snapshot() {
            // Commands from the primary do not wait.
            let blocks = if session.is_primary { usize::MAX } else { CAPTURE_BLOCKS };
            if self.capture_ahead(info, session, blocks) {
                return Ok(Ok(Done::Wait(Wait::RetryAt(self.engine.clock.steady_ms() + HANDOVER_RETRY_MS))));
            }
        }
        // `EXEC` is shown after its commands.
        if !info.row.flags.intersects(Flags::SKIP_MONITOR | Flags::ENDS_TRANSACTION) {
            self.show_to_monitors(info, session);
        }
        Ok(match info.row.scope {
            LockScope::Keys | LockScope::AllKeys | LockScope::AllKeysIfRepeated(_) => {
                self.lock_and_run(info, session, reply)
            }
            LockScope::Transaction => transaction::exec(info, self, session, reply, pass),
            LockScope::Script => scripting::run(info, self, session, reply, pass),
            LockScope::Exclusive => {
                let done = pass.run_exclusive(|| {
                    // A change of the user may have come first.
                    session.follow_users(self.engine);
                    match session.is_former_primary() {
                        true => Ok(Done::Close),
                        false => {
                            self.check_permissions(info, session).and_then(|()| self.lock_and_run(info, session, reply))
                        }
                    }
                });
                match done {
                    Some(outcome) => outcome,
                    None => return self.run_while_busy(info, session, reply),
                }
            }
        })
    }

    /// Passes a client's command through the closed gates. Returns where and when it runs.
    #[inline]
    fn pass_client_gates(
        &self,
        pause: Option<Pause>,
        info: &'static CommandInfo,
        slot_access: Option<SlotAccess<'_>>,
        session: &mut Session,
        reply: &Reply,
    ) -> Result<CommandRoute, ErrorReply> {
        let queue = session.queue.as_ref().filter(|_| info.row.scope == LockScope::Transaction);
        let flags = queue.map_or(info.row.flags, |queue| queue.flags_with(info.row.flags));
        // In a cluster, any key may be on another node, and the memory can run out at any command.
        let closed = ClosedGates::of(self.engine, session, slot_access)
            .with(Gate::Cluster, slot_access.is_some())
            .with(Gate::Memory, self.engine.store.is_over());
        for gate in Gate::ALL.iter().filter(|gate| closed.has(**gate)) {
            let route = match gate {
                Gate::Pause => self.pass_pause(info, session),
                // Nothing is evicted during a pause. Commands that need memory wait for its end.
                Gate::Memory if pause.is_some() => CommandRoute::Local,
                _ => self.pass_gate(*gate, info, flags, slot_access, session, reply)?,
            };
            if !matches!(route, CommandRoute::Local) {
                return Ok(route);
            }
        }
        Ok(CommandRoute::Local)
    }

    /// Passes one closed gate. `flags` include those of the commands that this one runs.
    fn pass_gate(
        &self,
        gate: Gate,
        info: &'static CommandInfo,
        flags: Flags,
        slot_access: Option<SlotAccess<'_>>,
        session: &mut Session,
        reply: &Reply,
    ) -> Result<CommandRoute, ErrorReply> {
        let engine = self.engine;
        match gate {
            Gate::Login => gate::login(!engine.users.need_login(), info.row.flags)?,
            Gate::UserLimits => return self.pass_user_limits(info, session),
            Gate::Permissions => self.check_permissions(info, session)?,
            Gate::ConnectionLimits => self.admit_connection(info, session)?,
            Gate::Cluster => return self.pass_cluster_gate(info, flags, slot_access, session, reply),
            Gate::Memory => gate::memory(true, self.flags_of_call(info, flags), || {
                engine.store.make_some_room(self.context, EVICTIONS_MAX) || self.has_holes()
            })?,
            Gate::Disk => gate::disk(saving::write_refusal(engine), self.flags_of_call(info, flags))?,
            Gate::Replication => {
                let flags = self.flags_of_call(info, flags);
                engine.replication.check_command(flags)?;
                if flags.contains(Flags::WRITE) && engine.replication.is_aof_behind() {
                    return Ok(CommandRoute::Wait(Wait::RetryAt(engine.clock.steady_ms() + HANDOVER_RETRY_MS)));
                }
            }
            Gate::Subscriptions => gate::subscriber(session.is_subscriber() && reply.protocol() == 2, info)?,
            Gate::Loading => gate::loading(true, flags)?,
            Gate::RateLimits => self.check_rate_limits(info)?,
            // `pass_client_gates` handles the pause, `pass_gates` and `finish` the others.
            Gate::Peer
            | Gate::Pause
            | Gate::Transaction
            | Gate::Waiting
            | Gate::Snapshot
            | Gate::Monitors
            | Gate::HotKeys
            | Gate::Tracking
            | Gate::ReplyMode
            | Gate::Durability => {}
        }
        Ok(CommandRoute::Local)
    }

    /// Finds the node that serves the keys, and waits while they are being handed over.
    fn pass_cluster_gate(
        &self,
        info: &'static CommandInfo,
        flags: Flags,
        slot_access: Option<SlotAccess<'_>>,
        session: &mut Session,
        reply: &Reply,
    ) -> Result<CommandRoute, ErrorReply> {
        let Some(slot_access) = slot_access else { return Ok(CommandRoute::Local) };
        if session.cluster_request.is_some() || session.migration.is_some() {
            // The command runs here already, and may itself have moved its slot away.
            return Ok(CommandRoute::Local);
        }
        let handover = || Ok(CommandRoute::Wait(Wait::RetryAt(self.engine.clock.steady_ms() + HANDOVER_RETRY_MS)));
        let queue = session.queue.as_ref().filter(|_| info.row.scope == LockScope::Transaction);
        let slots = queue.map_or_else(|| self.slots(info), |queue| queue.slots());
        if !slot_access.leads && slots.is_some() && self.engine.cluster.is_between_leases() {
            return handover();
        }
        if session.is_slot_import {
            slot_access.admit_import(slots)?;
            return Ok(CommandRoute::Local);
        }
        let route = self.route(info, slot_access, session)?;
        if !matches!(route, CommandRoute::Local) {
            return self.pass_remote_gates(info, route, session, reply);
        }
        if self.engine.cluster.has_frozen_slots() && self.must_wait_for_handover(info, flags, session) {
            return handover();
        }
        Ok(CommandRoute::Local)
    }

    /// Counts the connection and the command for their user, and delays the command until its turn.
    #[cold]
    fn pass_user_limits(&self, info: &CommandInfo, session: &mut Session) -> Result<CommandRoute, ErrorReply> {
        // Every connection starts as `default`, whose limits must not keep others from logging in. Acknowledgements of
        // replicas cannot wait, since the replies of other users depend on them.
        let is_exempt = info.row.flags.contains(Flags::NO_AUTH) || session.client.is_replica.load(Relaxed);
        let Some(quota) = session.quota.as_mut().filter(|_| !is_exempt) else { return Ok(CommandRoute::Local) };
        quota.admit_connection()?;
        let now_ms = self.engine.clock.steady_ms();
        Ok(match quota.delay_command(self.words.byte_len() as u64, now_ms) {
            Some(until_ms) => CommandRoute::Wait(Wait::RetryAt(until_ms.min(now_ms + LIMITS_RECHECK_MS))),
            None => CommandRoute::Local,
        })
    }

    /// Checks the rate limits of the rules for a command's keys.
    #[cold]
    fn check_rate_limits(&self, info: &CommandInfo) -> Result<(), ErrorReply> {
        let now_ms = self.engine.clock.steady_ms();
        let admit =
            |at| self.engine.rules.with_rule(self.words.get(at), |rule| admit_rate(rule, now_ms)).unwrap_or(Ok(()));
        info.key_positions(self.words).into_iter().try_for_each(admit)
    }

    /// Checks the connection limits of the rules for a command's keys. This is the job of the node that the client is
    /// connected to.
    #[cold]
    fn admit_connection(&self, info: &CommandInfo, session: &mut Session) -> Result<(), ErrorReply> {
        if session.is_forwarder || session.is_slot_import || session.is_proxy {
            return Ok(());
        }
        let permits = &mut session.connection_permits;
        let admit = |at| {
            self.engine.rules.with_rule(self.words.get(at), |rule| admit_connection(rule, permits)).unwrap_or(Ok(()))
        };
        info.key_positions(self.words).into_iter().try_for_each(admit)
    }

    /// Whether a command must wait until slots have been handed over.
    #[cold]
    fn must_wait_for_handover(&self, info: &CommandInfo, flags: Flags, session: &Session) -> bool {
        let (cluster, is_write) = (&self.engine.cluster, flags.intersects(Flags::WRITE | Flags::RUNS_COMMANDS));
        let is_held = is_write || cluster.are_reads_held();
        let each = self.each_slot(info, session);
        match each.is_empty() {
            _ if self.may_use_other_slots(info, session) => is_held,
            true => is_write,
            false => is_held && each.into_iter().any(|slot| cluster.is_frozen(slot)),
        }
    }

    /// Whether a script, alone or in a transaction, may use slots that the request does not name.
    fn may_use_other_slots(&self, info: &CommandInfo, session: &Session) -> bool {
        match session.queue.as_ref().filter(|_| info.row.scope == LockScope::Transaction) {
            Some(queue) => queue.requests.iter().any(|request| {
                scripting::may_use_other_slots(request.info, queue.words(request), session, self.engine)
            }),
            None => scripting::may_use_other_slots(info, self.words, session, self.engine),
        }
    }

    /// The given flags, or those of the script that the command runs.
    fn flags_of_call(&self, info: &CommandInfo, flags: Flags) -> Flags {
        if info.row.scope == LockScope::Script { scripting::call_flags(info, self.words, self.engine) } else { flags }
    }

    /// Delays a command until the end of a pause that concerns it.
    fn pass_pause(&self, info: &CommandInfo, session: &Session) -> CommandRoute {
        let until_ms = self.pause_end(info, session);
        session.client.is_held_by_pause.store(until_ms.is_some(), Relaxed);
        until_ms.map_or(CommandRoute::Local, |until_ms| CommandRoute::Wait(Wait::Until(until_ms)))
    }

    /// The end of a pause that delays the command.
    fn pause_end(&self, info: &CommandInfo, session: &Session) -> Option<u64> {
        let pause = self.engine.clients.paused()?;
        let flags_of = |info: &CommandInfo, words| scripting::call_flags(info, words, self.engine);
        let own = flags_of(info, self.words);
        let queue = session.queue.as_ref().filter(|_| info.row.scope == LockScope::Transaction);
        let flags = queue.map_or(own, |queue| {
            queue.requests.iter().fold(own, |all, request| all.union(flags_of(request.info, queue.words(request))))
        });
        gate::pause(Some(pause), info, flags)
    }

    /// The gates of a command that waits or runs on another node. That node checks the other gates.
    #[cold]
    fn pass_remote_gates(
        &self,
        info: &'static CommandInfo,
        route: CommandRoute,
        session: &Session,
        reply: &Reply,
    ) -> Result<CommandRoute, ErrorReply> {
        gate::subscriber(session.is_subscriber() && reply.protocol() == 2, info)?;
        Ok(self.pause_end(info, session).map_or(route, |until_ms| CommandRoute::Wait(Wait::Until(until_ms))))
    }
}

#[cfg(test)]
mod tests;
