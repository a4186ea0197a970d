//! Admission: may this command run here, now, for this user?
//!
//! [`Call::admit`] is the only place that answers. A [`Caller`] says who asks, and thereby which of the
//! gates apply. A request passes all of them. What runs inside of it, such as the commands of a script,
//! passes only those that cannot tear it apart: once a transaction or script is admitted, a change of the node's state
//! refuses none of its later commands.

use super::gates::{ClosedGates, Gate};
use super::route::{CommandRoute, changes_functions};
use super::{Call, EVICTIONS_MAX, HANDOVER_RETRY_MS, durability};
use crate::{gate, scripting, transaction};
use larder_engine::access_args::KeyPermissions;
use larder_engine::cache::{admit_connection, admit_rate};
use larder_engine::cluster::{CachedView, KeySlots, SlotAccess};
use larder_engine::command_info::CommandInfo;
use larder_engine::context::{Done, Wait};
use larder_engine::key_args::key_args;
use larder_engine::replication::WriteDelay;
use larder_engine::row::{Flags, LockScope};
use larder_engine::saving::DiskProblem;
use larder_engine::session::{Pending, Session, SessionKind};
use larder_engine::transaction::TransactionQueue;
use larder_engine::value_size;
use larder_operations::room::{self, Room};
use larder_operations::saving;
use larder_request::error_reply::ErrorReply;
use larder_request::words::RequestWords;
use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;

/// The interval at which a delayed command checks whether the limits of its user have changed.
const LIMITS_RECHECK_MS: u64 = 250;

/// Who wants a command to run.
#[derive(Clone, Copy)]
pub enum Caller<'a> {
    /// A connection, which speaks this version of RESP.
    Request { slot_access: Option<SlotAccess<'a>>, protocol: u8 },
    /// A request that was admitted, and has then waited for the barrier. `queue` has the commands of an `EXEC`.
    BarrierHolder { slot_access: Option<SlotAccess<'a>>, queue: Option<&'a TransactionQueue> },
    /// A request that runs without passing the other gates: it was blocked and gets its data, or a script is busy.
    Bystander,
    /// A request that needs no data: while a long command blocks its worker, or on `sentinel-port`.
    BesideLongRun,
    /// `EXEC`, for a queued command that runs in this database.
    Transaction { db: usize },
    /// A script whose first line gives it these flags, before it starts.
    ScriptStart { script: &'a ScriptState, flags: Flags },
    /// A running script.
    Script(&'a ScriptState),
    /// The loader, which has loaded the value of a key.
    Fill,
    /// The loader, which reports a change. Unlike a fill, it applies even if memory, disk or replicas are lacking.
    Invalidation,
}

/// What the admission of a script's commands depends on.
pub struct ScriptState {
    pub is_read_only: bool,
    /// Whether the node was over its memory limit at the start, no room could be made, and the script does not allow that.
    pub lacks_memory: bool,
    pub has_written: bool,
    pub may_cross_slots: bool,
    /// The slot of the first key by which the caller has chosen the shard.
    pub declared_slot: Option<u16>,
    /// Whether `cross-slot` has allowed it to use other slots.
    pub has_crossed: Cell<bool>,
    /// The slot of the first key that it accessed, in a cluster.
    pub slot: Cell<Option<u16>>,
}

/// What becomes of a request that has waited for the barrier.
pub enum Readmission {
    Run { has_lease: bool },
    Stop(Done),
}

impl Caller<'_> {
    /// The gates to pass. Their order is that of Redis's checks, and decides which error a client gets.
    #[inline(always)]
    fn gates(self) -> &'static [Gate] {
        use Gate::{Cluster, Disk, Loading, Memory, Pause, Permissions, Replication};
        match self {
            Caller::Request { .. } => Gate::ALL,
            Caller::BarrierHolder { .. } => &[Permissions, Cluster, Replication, Loading],
            Caller::Bystander | Caller::Transaction { .. } => &[Permissions],
            Caller::BesideLongRun => &[Gate::Login, Gate::UserLimits, Permissions],
            Caller::ScriptStart { .. } => &[Replication, Disk, Memory],
            Caller::Script(script) if script.has_written => &[Permissions, Cluster],
            Caller::Script(_) => &[Permissions, Memory, Disk, Replication, Cluster],
            Caller::Fill => &[Cluster, Loading, Pause, Disk, Replication, Memory],
            Caller::Invalidation => &[Cluster, Loading, Pause, Replication],
        }
    }

    fn is_loader(self) -> bool {
        matches!(self, Caller::Fill | Caller::Invalidation)
    }
}

impl Call<'_> {
    /// Whether the node is over its memory limit and no room can be made. The caller holds no stripe.
    pub fn lacks_memory(&self) -> bool {
        self.engine.store.is_over() && self.make_room() == Room::Lacking
    }

    /// Makes room for the request. The caller holds no stripe.
    fn make_room(&self) -> Room {
        match room::make(self.engine, self.context, EVICTIONS_MAX) {
            Room::Lacking if self.has_holes() => Room::Made,
            room => room,
        }
    }

    /// Whether the request fits into free space inside segments. It needs at most one value of its longest word for
    /// each key.
    #[cold]
    fn has_holes(&self) -> bool {
        let longest = self.words.iter().map(<[u8]>::len).max().unwrap_or(0);
        self.engine.store.has_holes(self.places, 0, 2 * longest)
    }

    /// Passes a command through the closed gates of its caller. Returns where and when it runs. Only requests are sent
    /// elsewhere, and nothing inside of a transaction or script waits.
    ///
    /// # Errors
    ///
    /// Why it must not run, in the words that Redis has for this caller.
    #[inline(always)]
    pub fn admit(
        &self,
        caller: Caller<'_>,
        info: &'static CommandInfo,
        session: &mut Session,
    ) -> Result<CommandRoute, ErrorReply> {
        if session.is_primary() {
            // Commands from the primary run whatever the state of this node.
            return Ok(CommandRoute::Local);
        }
        let engine = self.engine;
        let (is_read_only, lacks_memory) = match caller {
            Caller::Script(script) | Caller::ScriptStart { script, .. } => (script.is_read_only, script.lacks_memory),
            _ => (false, engine.store.is_over()),
        };
        // In a cluster, any key may be on another node, and the memory can run out at any command.
        let closed = ClosedGates::among(caller.gates(), engine, session, None)
            .with(Gate::Cluster, engine.cluster.is_on())
            .with(Gate::Returning, session.kind.is_returning())
            .with(Gate::Memory, lacks_memory)
            .with(Gate::Permissions, is_read_only)
            .with(Gate::Replication, caller.is_loader());
        if closed.is_empty() { Ok(CommandRoute::Local) } else { self.pass_closed(closed, caller, info, session) }
    }

    fn pass_closed(
        &self,
        mut closed: ClosedGates,
        caller: Caller<'_>,
        info: &'static CommandInfo,
        session: &mut Session,
    ) -> Result<CommandRoute, ErrorReply> {
        let flags = flags_for(caller, info, session);
        let next = |closed: ClosedGates| match caller {
            Caller::Request { .. } => closed.first(),
            _ => caller.gates().iter().copied().find(|gate| closed.has(*gate)),
        };
        while let Some(gate) = next(closed) {
            closed = closed.without(gate);
            let route = self.pass_gate(gate, caller, info, flags, session);
            if !matches!(route, Ok(CommandRoute::Local)) {
                if matches!(gate, Gate::Cluster | Gate::Replication | Gate::Loading | Gate::Pause)
                    && matches!(route, Ok(CommandRoute::Wait(_)) | Err(_))
                {
                    session.kind.note_interruption();
                }
                return route;
            }
        }
        Ok(CommandRoute::Local)
    }

    /// Admits a request again once it holds the barrier. Others have run meanwhile, and may have changed users, the
    /// topology or the node's role.
    ///
    /// # Errors
    ///
    /// Why it must not run any more.
    pub fn admit_again(
        &self,
        info: &'static CommandInfo,
        queue: Option<&TransactionQueue>,
        session: &mut Session,
    ) -> Result<Readmission, ErrorReply> {
        session.follow_users(self.engine);
        if session.is_former_primary() {
            return Ok(Readmission::Stop(Done::Close));
        }
        let mut seen = CachedView::default();
        let slot_access = seen.current(&self.engine.cluster);
        Ok(match self.admit(Caller::BarrierHolder { slot_access, queue }, info, session)? {
            CommandRoute::Wait(wait) => Readmission::Stop(Done::Wait(wait)),
            _ => Readmission::Run { has_lease: slot_access.is_some_and(|slot_access| slot_access.leads) },
        })
    }

    /// Keeps the list of hot keys from bringing back what a command is about to change. The store would not notice a
    /// command such as `SREM` on a key that is not loaded yet.
    fn mark_written_keys(&self, info: &'static CommandInfo, session: &Session) {
        if !self.engine.loading.is_preloading() || !info.has_keys {
            return;
        }
        let words = Vec::from_iter(self.words.iter());
        for (at, flags) in key_args(info, &words) {
            if KeyPermissions::needed(flags).include(KeyPermissions::WRITE) {
                self.engine.store.mark_key(session.db, words[at]);
            }
        }
    }

    /// Passes one closed gate. `flags` include those of the commands that this one runs.
    fn pass_gate(
        &self,
        gate: Gate,
        caller: Caller<'_>,
        info: &'static CommandInfo,
        flags: Flags,
        session: &mut Session,
    ) -> Result<CommandRoute, ErrorReply> {
        let engine = self.engine;
        match gate {
            Gate::Login => {
                gate::login(!engine.users.need_login() || session.is_exempt_from_login(engine), info.row.flags)?;
            }
            Gate::UserLimits => return self.pass_user_limits(info, session),
            Gate::Permissions => return self.pass_permissions(caller, info, session),
            Gate::Resumed => return Ok(self.retry_soon()),
            Gate::ConnectionLimits => self.admit_connection(info, session)?,
            Gate::Cluster => return self.pass_cluster_gate(caller, info, flags, session),
            // The first primary has decided for all.
            Gate::Memory if changes_functions(info) && !session.is_of_client() && session.queue.is_none() => {}
            Gate::Memory => return self.pass_memory_gate(caller, info, flags),
            Gate::Disk => self.pass_disk_gate(caller, self.flags_of_call(caller, info, flags))?,
            // It only says that it was aborted, also where a replica has queued writes for their primary.
            Gate::Replication if is_aborted_exec(info, session) && session.is_on_forward_port(engine) => {}
            Gate::Replication => {
                let flags = self.flags_of_call(caller, info, flags);
                self.redirect_to_primary(caller, flags, session)?;
                let route = self.pass_replication_gate(caller, flags)?;
                return Ok(self.wait_for_inflow(caller, flags, session).map_or(route, CommandRoute::Wait));
            }
            Gate::Subscriptions => gate::subscriber(matches!(caller, Caller::Request { protocol: 2, .. }), info)?,
            Gate::Loading => {
                gate::loading(engine.loading.is_on(), flags)?;
                self.mark_written_keys(info, session);
            }
            Gate::Pause if !caller.is_loader() => return Ok(self.pass_pause(info, session)),
            Gate::Pause if engine.clients.paused().is_some() => return Ok(self.retry_soon()),
            Gate::Returning
                if self.slots_of_request(info, session).is_some() && !session.pending.is_bound_to_node() =>
            {
                return Err(ErrorReply::Returned);
            }
            Gate::RateLimits if session.kind != SessionKind::SlotImport => self.check_rate_limits(info)?,
            Gate::Transaction if session.kind != SessionKind::SlotImport => {
                value_size::check_queued(&engine.store, info, self.words)?;
            }
            Gate::Snapshot
                if flags.intersects(Flags::WRITE | Flags::RUNS_COMMANDS) && engine.store.is_snapshot_behind() =>
            {
                return Ok(self.push_back());
            }
            Gate::SlowReplica => return Ok(self.wait_for_slow_replica(info, flags, session)),
            Gate::Durability if info.row.flags.contains(Flags::POPS) && engine.cluster.is_on() => {
                durability::admit_pop(&engine.cluster.view(), session.durability(engine))?;
            }
            // These refuse nothing. They keep a request off the fast path, as `pass_gates` and `finish` have work to do.
            Gate::Peer
            | Gate::Pause
            | Gate::Returning
            | Gate::RateLimits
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

    /// Delays a command that may add to the stream. The waits of a pipeline share one deadline, so they do not add up.
    fn wait_for_slow_replica(&self, info: &CommandInfo, flags: Flags, session: &mut Session) -> CommandRoute {
        let engine = self.engine;
        let is_queued = session.queue.is_some() && info.row.scope != LockScope::Transaction;
        let may_write =
            flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE) && !info.row.flags.contains(Flags::READONLY);
        let Some(delay_max) = engine.settings.repl_write_delay_max() else { return CommandRoute::Local };
        if !may_write || is_queued || !session.pending.is_none() {
            return CommandRoute::Local;
        }
        let now_ms = engine.clock.steady_ms();
        session.write_delay.take_if(|delay| delay.is_used_up());
        let delay = session.write_delay.get_or_insert_with(|| {
            engine.stats.replica_write_delays.fetch_add(1, Relaxed);
            WriteDelay::until(now_ms + delay_max.as_millis() as u64)
        });
        if delay.passes(now_ms) { CommandRoute::Local } else { self.push_back() }
    }

    fn retry_soon(&self) -> CommandRoute {
        CommandRoute::Wait(Wait::RetryAt(self.engine.clock.steady_ms() + HANDOVER_RETRY_MS))
    }

    fn push_back(&self) -> CommandRoute {
        CommandRoute::Wait(Wait::Backpressure(self.engine.clock.steady_ms() + HANDOVER_RETRY_MS))
    }

    fn pass_permissions(
        &self,
        caller: Caller<'_>,
        info: &CommandInfo,
        session: &mut Session,
    ) -> Result<CommandRoute, ErrorReply> {
        // A transaction on another node may yet select the database in which this request runs.
        if matches!(caller, Caller::Request { .. })
            && session.forwarding.as_mut().is_some_and(|forwarding| forwarding.must_wait_for_db())
        {
            return Ok(CommandRoute::Wait(Wait::Until(u64::MAX)));
        }
        self.check_permissions(caller, info, session)?;
        let writes = info.row.flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE);
        if writes && matches!(caller, Caller::Script(script) if script.is_read_only) {
            return Err(ErrorReply::text("ERR Write commands are not allowed from read-only scripts."));
        }
        Ok(CommandRoute::Local)
    }

    fn pass_memory_gate(
        &self,
        caller: Caller<'_>,
        info: &CommandInfo,
        flags: Flags,
    ) -> Result<CommandRoute, ErrorReply> {
        let store = &self.engine.store;
        let is_script = info.row.scope == LockScope::Script;
        let may_write = is_script || flags.intersects(Flags::WRITE | Flags::DENYOOM | Flags::RUNS_COMMANDS);
        let flags = self.flags_of_call(caller, info, flags);
        let needs_memory = flags.contains(Flags::DENYOOM);
        let room = match caller {
            // A script holds locks, so room was made before its start.
            Caller::Script(_) | Caller::ScriptStart { .. } => Room::Lacking,
            Caller::Fill => room::make(self.engine, self.context, EVICTIONS_MAX),
            _ if (needs_memory || is_script) && store.delays_writes() => Room::Pending,
            // Nothing is evicted during a pause. Commands that need memory wait for its end.
            _ if self.engine.clients.paused().is_some() => Room::Made,
            // Compression would make reads slow.
            _ if !may_write && store.awaits_compression() => Room::Made,
            _ => self.make_room(),
        };
        if room == Room::Lacking && needs_memory {
            room::note_refusal(self.engine);
        }
        match (room, caller) {
            (Room::Pending, _) if may_write => Ok(self.push_back()),
            (Room::Lacking, Caller::ScriptStart { .. }) if needs_memory => Err(ErrorReply::text(
                "OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'",
            )),
            (Room::Lacking, _) if needs_memory => Err(ErrorReply::OutOfMemory),
            _ => Ok(CommandRoute::Local),
        }
    }

    fn pass_disk_gate(&self, caller: Caller<'_>, flags: Flags) -> Result<(), ErrorReply> {
        gate::disk(saving::write_refusal(self.engine), flags).map_err(|error| {
            if !matches!(caller, Caller::ScriptStart { .. }) {
                return error;
            }
            let configured = match self.engine.saves.problems.has(DiskProblem::Snapshot) {
                true => "save RDB snapshots",
                false => "persist data to AOF",
            };
            ErrorReply::owned(format!(
                "MISCONF Redis is configured to {configured}, but it's currently unable to persist to disk. Writable \
                 scripts are blocked. Use 'no-writes' flag for read only scripts."
            ))
        })
    }

    /// Redirects the writes of a client that has sent `CLIENT CAPA redirect`, and its reads unless it has sent `READONLY`.
    fn redirect_to_primary(&self, caller: Caller<'_>, flags: Flags, session: &Session) -> Result<(), ErrorReply> {
        let client = &session.client;
        if !client.follows_redirects.load(Relaxed) || !matches!(caller, Caller::Request { .. }) {
            return Ok(());
        }
        let redirected = if client.reads_replica.load(Relaxed) { Flags::WRITE } else { Flags::WRITE | Flags::READONLY };
        if self.engine.cluster.is_on() || !flags.intersects(redirected) {
            return Ok(());
        }
        self.engine.replication.redirect().map_or(Ok(()), Err)
    }

    fn pass_replication_gate(&self, caller: Caller<'_>, flags: Flags) -> Result<CommandRoute, ErrorReply> {
        let (replication, is_replica) = (&self.engine.replication, self.engine.store.is_replica());
        let is_write = flags.contains(Flags::WRITE);
        replication.check_command(flags).map_err(|error| match caller {
            Caller::ScriptStart { .. } if replication.check_command(flags & Flags::STALE).is_err() => ErrorReply::text(
                "MASTERDOWN Link with MASTER is down, replica-serve-stale-data is set to 'no' and 'allow-stale' flag is \
                 not set on the script.",
            ),
            Caller::ScriptStart { .. } if is_replica => {
                ErrorReply::text("READONLY Can not run script with write flag on readonly replica")
            }
            Caller::Script(_) if !is_write => ErrorReply::text("ERR Can not execute the command on a stale replica"),
            _ => error,
        })?;
        // Even a writable replica leaves loads to its primary.
        let waits = caller.is_loader() && is_replica
            || is_write && matches!(caller, Caller::Request { .. } | Caller::Fill) && replication.is_aof_behind();
        Ok(if waits { self.push_back() } else { CommandRoute::Local })
    }

    /// Lets a read on a replica wait for the writes that have reached the node before it.
    fn wait_for_inflow(&self, caller: Caller<'_>, flags: Flags, session: &mut Session) -> Option<Wait> {
        let engine = self.engine;
        let before = session.pending.take_inflow();
        let is_read = matches!(caller, Caller::Request { .. })
            && flags.intersects(Flags::READONLY | Flags::RUNS_COMMANDS)
            && engine.store.is_replica()
            && session.is_of_client()
            && (!engine.cluster.is_on() || session.client.reads_replica.load(Relaxed));
        if !is_read || !session.pending.is_none() || before.is_none() && !std::mem::take(&mut session.has_new_input) {
            return None;
        }
        let now_ms = engine.clock.steady_ms();
        if !session.client.has_read_replica.swap(true, Relaxed) {
            engine.replication.inflow.note_reader(now_ms);
        }
        let awaited = engine.replication.inflow.check(&session.client, before, now_ms)?;
        session.pending = Pending::Inflow(awaited);
        Some(Wait::Until(awaited.until_ms))
    }

    /// Checks that this node serves the keys, or finds the one that does.
    fn pass_cluster_gate(
        &self,
        caller: Caller<'_>,
        info: &'static CommandInfo,
        flags: Flags,
        session: &mut Session,
    ) -> Result<CommandRoute, ErrorReply> {
        let cluster = &self.engine.cluster;
        let slots = || self.places.iter().map(|place| place.slot);
        match caller {
            Caller::Request { slot_access, protocol } => {
                return self.route_request(info, flags, slot_access, session, protocol);
            }
            Caller::BarrierHolder { slot_access: Some(slot_access), queue }
                if session.kind != SessionKind::SlotImport && !session.pending.is_bound_to_node() =>
            {
                if cluster.has_frozen_slots()
                    && (queue.is_some() || flags.intersects(Flags::WRITE | Flags::RUNS_COMMANDS))
                {
                    return Ok(self.retry_soon());
                }
                // Only slots that have routed it count, or it would arrive here again and again.
                let each = match queue {
                    Some(queue) if !session.client.is_watch_broken() => transaction::slots_of(queue, self.engine),
                    None if Call::needs_slots(info, self.words) => slots().collect(),
                    _ => Vec::new(),
                };
                if slot_access.admit_each(each, session.access_needed(flags, false)).is_err() {
                    // It runs again from the start, and is then forwarded or redirected.
                    return Ok(self.retry_soon());
                }
            }
            Caller::Script(script) => self.check_slots_of_script(script, info, session)?,
            Caller::Fill | Caller::Invalidation => {
                let is_frozen = slots().next().map_or(cluster.has_frozen_slots(), |slot| cluster.is_frozen(slot));
                if is_frozen || !cluster.holds_lease(&cluster.view()) {
                    return Ok(self.retry_soon());
                }
            }
            _ => {}
        }
        Ok(CommandRoute::Local)
    }

    /// Checks that a script may access the keys of a command. The lease counts as it was at the admission, and the topology
    /// cannot change while the script runs.
    fn check_slots_of_script(
        &self,
        script: &ScriptState,
        info: &CommandInfo,
        session: &Session,
    ) -> Result<(), ErrorReply> {
        const NON_LOCAL: ErrorReply =
            ErrorReply::text("ERR Script attempted to access a non local key in a cluster node");
        // Only plain clients that subscribe get the messages of other shards.
        if info.has_shard_channels
            && !session.may_cross_slots(self.engine)
            && self.slots(info).is_some_and(|slots| !self.engine.cluster.view().is_in_own_shard(slots.first))
        {
            return Err(NON_LOCAL);
        }
        let slots = || self.places.iter().map(|place| place.slot);
        let Some(first) = script.slot.get().or(slots().next()) else {
            return if script.declared_slot.is_some() { Ok(()) } else { self.check_reach_of_script(info, session) };
        };
        if !script.may_cross_slots && self.slots(info).is_some_and(|slots| slots.crosses) {
            let name = &info.name;
            let text =
                format!("ERR Command '{name}' in script attempted to access keys that don't hash to the same slot");
            return Err(ErrorReply::owned(text));
        }
        let leads = session.atomic.is_some_and(|run| run.has_lease);
        SlotAccess { view: &self.engine.cluster.view(), leads }
            .admit_each(slots(), session.access_needed(info.row.flags, info.has_shard_channels))
            .map_err(|_| NON_LOCAL)?;
        script.slot.set(Some(first));
        if !script.may_cross_slots && slots().any(|slot| slot != first) {
            return Err(ErrorReply::text("ERR Script attempted to access keys that do not hash to the same slot"));
        }
        let crosses = slots().any(|slot| Some(slot) != script.declared_slot);
        if crosses && !script.has_crossed.get() && session.may_cross_slots(self.engine) {
            self.engine.routing_notices.admit_cross_slot(&self.engine.settings, &info.name)?;
            script.has_crossed.set(true);
        }
        Ok(())
    }

    /// Finds the node that serves the keys, and waits while they are being handed over.
    fn route_request(
        &self,
        info: &'static CommandInfo,
        flags: Flags,
        slot_access: Option<SlotAccess<'_>>,
        session: &mut Session,
        protocol: u8,
    ) -> Result<CommandRoute, ErrorReply> {
        let Some(slot_access) = slot_access else { return Ok(CommandRoute::Local) };
        if session.pending.is_bound_to_node() {
            // The command runs here already, and may itself have moved its slot away.
            return Ok(CommandRoute::Local);
        }
        let slots = self.slots_of_request(info, session);
        let may_use_keys = slots.is_some() || flags.contains(Flags::RUNS_COMMANDS);
        // A script without keys finds out too late that it needs the lease.
        let awaits_renewal = || slots.is_none() && self.engine.cluster.has_just_lost_lease(slot_access.view);
        if !slot_access.leads && may_use_keys && (self.engine.cluster.is_between_leases() || awaits_renewal()) {
            return Ok(self.retry_soon());
        }
        if session.kind == SessionKind::SlotImport {
            slot_access.admit_import(slots, session.import_source())?;
            return Ok(CommandRoute::Local);
        }
        let route = self.route(info, slot_access, session).inspect_err(|_| {
            if flags.contains(Flags::WATCHES) && session.is_forwarder() && !session.watched.is_empty() {
                // The other node answers OK, since it cannot watch these keys elsewhere.
                session.client.break_watch();
            }
        })?;
        if !matches!(route, CommandRoute::Local) {
            return self.pass_remote_gates(info, route, session, protocol);
        }
        if self.engine.cluster.has_frozen_slots() && self.must_wait_for_handover(info, flags, session)
            || self.engine.key_holds.has_any() && self.writes_held_key(info, flags, session)
        {
            return Ok(self.retry_soon());
        }
        Ok(CommandRoute::Local)
    }

    /// The slots of a command, or of the transaction that it runs.
    fn slots_of_request(&self, info: &CommandInfo, session: &Session) -> Option<KeySlots> {
        match &session.queue {
            Some(queue) if info.row.scope == LockScope::Transaction => queue.slots(),
            _ => self.slots(info),
        }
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
        if !session.is_of_client() {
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

    /// Whether a command or a transaction may write a key that a `RENAME` is copying to another shard.
    #[cold]
    fn writes_held_key(&self, info: &CommandInfo, flags: Flags, session: &Session) -> bool {
        if !flags.intersects(Flags::WRITE | Flags::RUNS_COMMANDS) || flags.contains(Flags::PASSES_HOLD) {
            return false;
        }
        let now_ms = self.engine.clock.steady_ms();
        let names_held_key = |info: &CommandInfo, words: RequestWords<'_>| {
            info.key_positions(words)
                .into_iter()
                .any(|at| self.engine.key_holds.delays_write(words.get(at), b"", now_ms))
        };
        match &session.queue {
            Some(queue) if info.row.scope == LockScope::Transaction => {
                queue.requests.iter().any(|request| names_held_key(request.info, queue.words(request)))
            }
            _ => names_held_key(info, self.words),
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

    /// The given flags, or those of the script that a request runs.
    fn flags_of_call(&self, caller: Caller<'_>, info: &CommandInfo, flags: Flags) -> Flags {
        match caller {
            Caller::Request { .. } if info.row.scope == LockScope::Script => {
                scripting::call_flags(info, self.words, self.engine)
            }
            // The interpreter is in use, and the script is admitted at its start.
            Caller::BarrierHolder { .. } if info.row.scope == LockScope::Script => Flags::STALE,
            _ => flags,
        }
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
        protocol: u8,
    ) -> Result<CommandRoute, ErrorReply> {
        gate::subscriber(session.is_subscriber() && protocol == 2, info)?;
        Ok(self.pause_end(info, session).map_or(route, |until_ms| CommandRoute::Wait(Wait::Until(until_ms))))
    }
}

/// The flags by which the gates decide.
fn flags_for(caller: Caller<'_>, info: &CommandInfo, session: &Session) -> Flags {
    let own = info.row.flags;
    match caller {
        Caller::Request { .. } if info.row.scope == LockScope::Transaction => {
            session.queue.as_ref().map_or(own, |queue| queue.flags_with(own))
        }
        Caller::BarrierHolder { queue: Some(queue), .. } => queue.flags_with(own),
        Caller::ScriptStart { flags, .. } => flags,
        Caller::Script(_) => own - Flags::REPORTS_DISK,
        Caller::Fill => Flags::WRITE | Flags::DENYOOM,
        Caller::Invalidation => Flags::STALE,
        _ => own,
    }
}

fn is_aborted_exec(info: &CommandInfo, session: &Session) -> bool {
    info.row.scope == LockScope::Transaction && session.queue.as_ref().is_some_and(|queue| queue.is_aborted())
}
