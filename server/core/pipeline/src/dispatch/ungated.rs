//! Commands that only access keys skip the gates while none is closed ([`super::gates`]). In a cluster, that includes
//! those that are forwarded to one node, and those that run here while replies of other nodes are pending.

use super::gates::GateState;
use super::requests::RequestRun;
use super::route::{RemoteCommand, SlotRoute, may_write};
use super::timing::CommandTimer;
use super::{Call, reply_limit};
use larder_engine::barrier::BarrierPass;
use larder_engine::cluster::SlotAccess;
use larder_engine::command_info::CommandInfo;
use larder_engine::context::{Done, REPLIED};
use larder_engine::key_watchers;
use larder_engine::session::Session;
use larder_request::reply::Reply;

/// The route of a request that has not taken the fast path.
enum Route<'a> {
    /// It runs here, and skips the gates.
    Ungated(&'static CommandInfo),
    /// It is sent to the owner of its slot, and skips the gates.
    Forwarded {
        info: &'static CommandInfo,
        slot: u16,
        access: SlotAccess<'a>,
    },
    Gated,
}

impl Call<'_> {
    /// Runs a request of a batch. Also returns whether the state of the gates may have changed.
    #[inline]
    pub(super) fn run_in_batch(
        &self,
        run: &RequestRun,
        gates: &GateState<'_>,
        session: &mut Session,
        reply: &mut Reply,
        pass: &mut BarrierPass<'_>,
        timer: &mut CommandTimer,
    ) -> (Done, bool) {
        match self.choose_route(run, gates, session) {
            Route::Ungated(info) => (self.run_ungated(info, gates.slot_access, session, reply, timer), false),
            // The first forwarded command closes a gate.
            Route::Forwarded { info, slot, access } => {
                (self.forward_ungated(info, slot, access, session, reply, timer), gates.are_open)
            }
            Route::Gated => (self.run_gated(run, gates.slot_access, session, reply, pass, timer), true),
        }
    }

    #[inline(always)]
    fn choose_route<'a>(&self, run: &RequestRun, gates: &GateState<'a>, session: &mut Session) -> Route<'a> {
        let (Some(info), None) = (run.info, &run.error) else { return Route::Gated };
        if gates.are_open
            && self.may_skip_gates(info, gates.slot_access)
            && (!gates.is_restricted || self.is_permitted(info, session))
        {
            return Route::Ungated(info);
        }
        match gates.slot_access {
            Some(access) if gates.are_open_for_forwarding => self.choose_route_by_slot(info, access, session),
            _ => Route::Gated,
        }
    }

    #[inline(never)]
    fn choose_route_by_slot<'a>(
        &self,
        info: &'static CommandInfo,
        access: SlotAccess<'a>,
        session: &mut Session,
    ) -> Route<'a> {
        if !info.is_key_only || !self.is_permitted(info, session) {
            return Route::Gated;
        }
        match self.route_by_slot(info, access, session) {
            Some(SlotRoute::Local) if !self.engine.store.is_over() => Route::Ungated(info),
            Some(SlotRoute::Remote(slot)) => Route::Forwarded { info, slot, access },
            _ => Route::Gated,
        }
    }

    #[inline(never)]
    fn forward_ungated(
        &self,
        info: &'static CommandInfo,
        slot: u16,
        access: SlotAccess<'_>,
        session: &mut Session,
        reply: &mut Reply,
        timer: &mut CommandTimer,
    ) -> Done {
        let start = reply.start_reply();
        session.client.set_last_command(Some(info));
        let remote = RemoteCommand::new(self.plan_for_slot(slot), !may_write(info));
        let passed = self.forward(info, remote, access, session, reply);
        if passed.is_err() || session.read_timing.is_some() {
            return self.finish(Some(info), passed.map(|()| REPLIED), start, Some(access), session, reply, timer);
        }
        timer.add(info);
        self.time(info, 0, session, timer);
        Done::Replied
    }

    /// Whether a command may skip the gates that the batch has found open.
    #[inline]
    pub fn may_skip_gates(&self, info: &CommandInfo, slot_access: Option<SlotAccess<'_>>) -> bool {
        info.is_key_only
            && !self.engine.store.is_over()
            && slot_access.is_none_or(|slot_access| self.is_served(slot_access))
    }

    /// Whether all keys of a command are in one slot, which this node serves.
    fn is_served(&self, slot_access: SlotAccess<'_>) -> bool {
        let Some(first) = self.places.first() else { return false };
        slot_access.serves(first.slot) && self.places.iter().all(|place| place.slot == first.slot)
    }

    /// Runs a command that skips the gates.
    #[inline]
    pub fn run_ungated(
        &self,
        info: &'static CommandInfo,
        slot_access: Option<SlotAccess<'_>>,
        session: &mut Session,
        reply: &mut Reply,
        timer: &mut CommandTimer,
    ) -> Done {
        let start = reply.start_limited_reply(reply_limit::bytes_max(self.engine, session));
        session.client.set_last_command(Some(info));
        let outcome = self.lock_and_run(info, session, reply);
        if !matches!(outcome, Ok(Done::Replied)) || key_watchers::has_ready_keys() || reply.is_cut() {
            return self.finish(Some(info), Ok(outcome), start, slot_access, session, reply, timer);
        }
        reply.end_limited_reply();
        timer.add(info);
        self.time(info, reply.size_from(start), session, timer);
        Done::Replied
    }
}
