//! The gates: conditions that refuse, delay or reroute the commands of a client.
//!
//! A gate is one row of the table below: its name, and when it is closed. A batch evaluates all rows once. While no gate is
//! closed, commands that only access keys skip the general path (`ungated`). Otherwise each command passes the closed gates
//! in the order of the table ([`super::admission`]).
//!
//! A gate that closes during a batch takes effect from the next batch on. Where no command may slip through, the caller
//! takes the barrier, which waits for all running batches. A failover and `CLIENT PAUSE` do that.

use super::admission::{Caller, Readmission};
use super::route::CommandRoute;
use super::{CAPTURE_BLOCKS, Call, HANDOVER_RETRY_MS};
use crate::blocking::{ResumeAction, resume};
use crate::{gate, scripting, transaction};
use larder_config::Durability;
use larder_engine::Engine;
use larder_engine::barrier::BarrierPass;
use larder_engine::cluster::{CachedView, SlotAccess};
use larder_engine::command_info::CommandInfo;
use larder_engine::context::{Done, Outcome, REPLIED, Wait};
use larder_engine::row::{Flags, LockScope};
use larder_engine::session::{ReplyMode, Session, SessionKind};
use larder_operations::saving;
use larder_request::error_reply::ErrorReply;
use larder_request::reply::Reply;
use larder_store::{AccessContext, ExpiryMode};

/// Declares the gates with the condition that closes each.
macro_rules! gates {
    (|$engine:ident, $session:ident, $slot_access:ident| $($(#[$doc:meta])* $gate:ident: $is_closed:expr,)*) => {
        /// A gate, in the order in which commands pass them.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Gate {
            $($(#[$doc])* $gate,)*
        }

        impl Gate {
            pub(super) const ALL: &[Gate] = &[$(Gate::$gate,)*];
        }

        impl ClosedGates {
            /// Those of the `wanted` gates that are closed for a connection. The conditions of the others are not evaluated.
            #[inline(always)]
            pub(super) fn among(
                wanted: &[Gate],
                $engine: &Engine,
                $session: &Session,
                $slot_access: Option<SlotAccess<'_>>,
            ) -> ClosedGates {
                let wanted = ClosedGates(wanted.iter().fold(0, |bits, gate| bits | 1 << *gate as u32));
                ClosedGates(0 $(| u32::from(wanted.has(Gate::$gate) && $is_closed) << Gate::$gate as u32)*)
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
    Peer: session.is_detached() || matches!(session.kind, SessionKind::Primary | SessionKind::SlotImport),
    /// The node has just hung for so long that its clients may have moved to another one.
    Resumed: engine.features.discovery.as_ref().is_some_and(|it| it.holds_requests(engine, &session.client)),
    /// Rules limit the number of connections that use their keys.
    ConnectionLimits: engine.rules.has_connection_limits(),
    /// This node serves no writes, slots are being handed over, or keys are being renamed.
    Cluster: slot_access
        .is_some_and(|access| !access.leads || engine.cluster.has_frozen_slots() || engine.key_holds.has_any()),
    /// The memory limit is exceeded. Commands that skip the gates check it themselves.
    Memory: false,
    /// Snapshots or the append-only file cannot be written.
    Disk: saving::refuses_writes(engine),
    /// The node is a replica, or lacks replicas, or its append-only file is too far behind.
    Replication: engine.replication.may_refuse(),
    /// The connection has subscriptions, which restrict its commands in RESP2.
    Subscriptions: session.subscriptions.is_some(),
    /// The node is loading its data, or its hottest keys.
    Loading: engine.loading.lacks_keys(),
    /// `CLIENT PAUSE`, or a failover.
    Pause: engine.clients.may_be_paused(),
    /// An earlier gate has held or refused a command that another node has forwarded on this connection.
    Returning: slot_access.is_some() && session.kind.is_returning(),
    /// Rules limit the rate of requests for their keys.
    RateLimits: engine.rules.has_rate_limits(),
    /// `MULTI`: commands are queued.
    Transaction: session.queue.is_some(),
    /// A command of the connection waits, here or for other nodes.
    Waiting: waits_here(session) || session.forwarding.as_ref().is_some_and(|forwarding| !forwarding.is_idle()),
    /// A snapshot is being written. It captures long strings before they change, and delays writes that outrun it.
    Snapshot: engine.store.has_snapshot(),
    /// A replica is about to fall too far behind, so writes wait.
    SlowReplica: engine.replication.has_slow_replica(),
    /// Connections in `MONITOR` see all commands.
    Monitors: engine.monitors.count() > 0,
    /// `HOTKEYS` measures all commands.
    HotKeys: engine.hot_keys.is_active(),
    /// Client-side caching: reads are remembered.
    Tracking: session.tracking.is_some(),
    /// `CLIENT REPLY`: some replies are suppressed.
    ReplyMode: session.replies != ReplyMode::On,
    /// Replies are held until replicas have the writes.
    Durability: session.durability(engine) != Durability::Async,
}

/// Whether a command of the connection waits on this node.
#[inline]
fn waits_here(session: &Session) -> bool {
    !session.pending.is_none() || session.read_timing.is_some() || session.polled_reads.is_some()
}

/// A set of closed gates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClosedGates(u32);

impl ClosedGates {
    /// The gates that are closed for a connection.
    pub fn of(engine: &Engine, session: &Session, slot_access: Option<SlotAccess<'_>>) -> ClosedGates {
        ClosedGates::among(Gate::ALL, engine, session, slot_access)
    }

    /// The first of them, in the order of the table.
    pub(super) fn first(self) -> Option<Gate> {
        Gate::ALL.get(self.0.trailing_zeros() as usize).copied()
    }

    #[inline]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(super) fn has(self, gate: Gate) -> bool {
        self.0 >> gate as u32 & 1 == 1
    }

    pub(super) fn without(self, gate: Gate) -> ClosedGates {
        ClosedGates(self.0 & !(1 << gate as u32))
    }

    pub(super) fn with(self, gate: Gate, is_closed: bool) -> ClosedGates {
        ClosedGates(self.0 | u32::from(is_closed) << gate as u32)
    }
}

/// What a batch knows about the gates. It asks again after each command that has passed them.
pub struct GateState<'a> {
    pub slot_access: Option<SlotAccess<'a>>,
    /// Whether commands that only access keys may skip the gates.
    pub are_open: bool,
    /// Whether the gates are open, except that replies of other nodes may be pending.
    pub are_open_for_forwarding: bool,
    /// Whether commands that skip the gates have to check the permissions of the user.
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
        let is_busy = pass.is_busy();
        GateState {
            slot_access,
            are_open: !is_busy && closed.is_empty(),
            are_open_for_forwarding: slot_access.is_some()
                && !is_busy
                && closed.without(Gate::Waiting).is_empty()
                && !waits_here(session),
            is_restricted: session.is_restricted(),
            has_rules: engine.rules.has_any(),
        }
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
        if self.engine.clients.paused().is_none() || session.kind.is_replay() {
            return self.admit_and_run(info, slot_access, session, reply, pass);
        }
        // During a pause nothing may change, so expired keys stay, and nothing is evicted.
        let context = AccessContext { expiry_mode: ExpiryMode::ReplicaRead, ..self.context };
        Call { context, ..*self }.admit_and_run(info, slot_access, session, reply, pass)
    }

    fn admit_and_run(
        &self,
        info: &'static CommandInfo,
        slot_access: Option<SlotAccess<'_>>,
        session: &mut Session,
        reply: &mut Reply,
        pass: &mut BarrierPass<'_>,
    ) -> Result<Outcome, ErrorReply> {
        if pass.defers() || session.kind == SessionKind::Sentinel {
            return self.run_beside_long_run(info, session, reply);
        }
        if pass.is_busy() {
            return self.run_while_busy(info, session, reply);
        }
        if let Some(blocked) = session.pending.blocked().cloned() {
            return match resume(&blocked, self.engine, self.context, session, reply) {
                ResumeAction::Outcome(outcome) => Ok(outcome),
                ResumeAction::Restart => {
                    Call { words: blocked.words(), ..*self }.pass_gates(info, slot_access, session, reply, pass)
                }
            };
        }
        if session.is_primary() {
            gate::stream(info)?;
        } else {
            match self.admit(Caller::Request { slot_access, protocol: reply.protocol() }, info, session)? {
                CommandRoute::Local | CommandRoute::Queued => {}
                CommandRoute::Wait(wait) => return Ok(Ok(Done::Wait(wait))),
                CommandRoute::Copy(copy) => {
                    self.show_to_monitors(info, session);
                    reply.shared_string(&copy);
                    return Ok(REPLIED);
                }
                CommandRoute::WatchLost => {
                    self.show_to_monitors(info, session);
                    transaction::reply_after_lost_watch(self.engine, session, reply);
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
        self.run_admitted(info, slot_access, session, reply, pass)
    }

    /// Runs a command on this node, with the locks that its scope needs.
    #[inline(always)]
    fn run_admitted(
        &self,
        info: &'static CommandInfo,
        slot_access: Option<SlotAccess<'_>>,
        session: &mut Session,
        reply: &mut Reply,
        pass: &mut BarrierPass<'_>,
    ) -> Result<Outcome, ErrorReply> {
        if self.engine.store.has_snapshot() {
            // Commands from the primary do not wait.
            let blocks = if session.is_primary() { usize::MAX } else { CAPTURE_BLOCKS };
            if self.capture_ahead(info, session, blocks) {
                return Ok(Ok(Done::Wait(Wait::RetryAt(self.engine.clock.steady_ms() + HANDOVER_RETRY_MS))));
            }
        }
        // `EXEC` is shown after its commands.
        if !info.row.flags.intersects(Flags::SKIP_MONITOR | Flags::ENDS_TRANSACTION) {
            self.show_to_monitors(info, session);
        }
        let has_lease = slot_access.is_some_and(|slot_access| slot_access.leads);
        Ok(match info.row.scope {
            LockScope::Keys | LockScope::AllKeys | LockScope::AllKeysIfRepeated(_) => {
                self.lock_and_run(info, session, reply)
            }
            LockScope::Transaction => transaction::exec(info, self, has_lease, session, reply, pass),
            LockScope::Script => scripting::run(info, self, has_lease, session, reply, pass),
            LockScope::Exclusive => {
                let done = pass.run_exclusive(|| match self.admit_again(info, None, session)? {
                    Readmission::Run { .. } => self.lock_and_run(info, session, reply),
                    Readmission::Stop(done) => Ok(done),
                });
                match done {
                    Some(outcome) => outcome,
                    None => return self.run_while_busy(info, session, reply),
                }
            }
        })
    }
}

#[cfg(test)]
mod tests;
