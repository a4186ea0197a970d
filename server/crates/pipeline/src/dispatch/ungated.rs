//! Commands that only access keys skip the gates while none is closed ([`super::gates`]).

use super::Call;
use super::gates::GateState;
use super::requests::RequestRun;
use super::timing::CommandTimer;
use larder_engine::barrier::BarrierPass;
use larder_engine::cluster::SlotAccess;
use larder_engine::command_info::CommandInfo;
use larder_engine::context::Done;
use larder_engine::key_watchers;
use larder_engine::session::Session;
use larder_request::reply::Reply;

impl Call<'_> {
    /// Runs a request of a batch. Also returns whether it has passed the gates, whose state may have changed then.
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
        let slot_access = gates.slot_access;
        match run.info {
            Some(info)
                if gates.are_open
                    && run.error.is_none()
                    && self.may_skip_gates(info, slot_access)
                    && (!gates.is_restricted || self.is_permitted(info, session)) =>
            {
                (self.run_ungated(info, slot_access, session, reply, timer), false)
            }
            _ => (self.run(run, slot_access, session, reply, pass, timer), true),
        }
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
        let start = reply.start_reply();
        session.client.set_last_command(Some(info));
        let outcome = self.lock_and_run(info, session, reply);
        if !matches!(outcome, Ok(Done::Replied)) || key_watchers::has_ready_keys() {
            return self.finish(Some(info), Ok(outcome), start, slot_access, session, reply, timer);
        }
        timer.add(info);
        self.time(info, reply.out.len() - start, session, timer);
        Done::Replied
    }
}
