//! Routes the commands of clients without cluster support whose keys are in several slots.

use super::{Call, CommandRoute, RemoteCommand, WRITES, local_route, slot_plan};
use larder_commands::generic::transfer::CopyOptions;
use larder_config::CrossSlot;
use larder_engine::cluster::{ClusterView, KeySlots, SlotAccess};
use larder_engine::command_info::CommandInfo;
use larder_engine::context::Wait;
use larder_engine::forwarding::{DedicatedConnection, FirstReady, ForwardPlan, Gather, StreamRead, Transfer};
use larder_engine::peer_reply::encode_request;
use larder_engine::row::{FanOut, Flags, LockScope, ReplyMerge, TransferKind};
use larder_engine::session::Session;
use larder_request::error_reply::ErrorReply;
use larder_request::key_range::KeyRange;
use larder_request::words::{Args, HashedKeys, OwnedWords};
use larder_wire::slot;

impl Call<'_> {
    /// Applies `cross-slot` to a command that works only while one shard has all of its slots, or those of the watched keys.
    ///
    /// # Errors
    ///
    /// If the setting refuses it.
    pub(super) fn check_cross_slot(
        &self,
        info: &CommandInfo,
        slots: Option<KeySlots>,
        session: &Session,
    ) -> Result<(), ErrorReply> {
        let Some(slots) = slots else { return Ok(()) };
        let is_exec = info.row.scope == LockScope::Transaction;
        let depends_on_watch = is_exec || info.row.flags.contains(Flags::WATCHES);
        if !(slots.crosses || depends_on_watch && watches_other_slot(session, slots.first))
            || !session.is_of_client()
            || !session.may_cross_slots(self.engine)
        {
            return Ok(());
        }
        let settings = &self.engine.settings;
        match &session.queue {
            // Its `EXEC` is counted.
            Some(_) if !is_exec && settings.cross_slot() == CrossSlot::Allow => Ok(()),
            None if info.fan_out.spans_shards() => Ok(()),
            _ => self.engine.routing_notices.admit_cross_slot(settings, &info.name),
        }
    }

    /// Decides where a command with keys in several slots runs.
    pub(super) fn route_by_slots(
        &self,
        info: &'static CommandInfo,
        slot_access: SlotAccess<'_>,
        session: &mut Session,
    ) -> Result<CommandRoute, ErrorReply> {
        let (view, flags) = (slot_access.view, info.row.flags);
        let each = self.each_slot(info, session);
        if slot_access.admit_each(each.iter().copied(), session.access_needed(flags, false)).is_ok() {
            return Ok(local_route(session));
        }
        let common = view.common_primary(each.iter().copied());
        let plan = match info.fan_out {
            FanOut::Keys(gather) => {
                larder_commands::json::check_before_split(info, self.words)?;
                self.plan_by_keys(info, gather)
            }
            FanOut::FirstReady => {
                FirstReady::new(info, self.words, self.engine.clock.steady_ms()).map(ForwardPlan::in_steps)
            }
            // Steps cannot fail because a slot moves away from the others meanwhile.
            _ if !info.fan_out.spans_shards() || common.is_ok() && view.topology.moves().is_empty() => {
                common?;
                Some(slot_plan(each, encode_request(self.words.iter()), 1))
            }
            FanOut::StreamRead => StreamRead::new(info, self.words).map(ForwardPlan::in_steps),
            FanOut::Transfer(kind) => Some(self.plan_transfer(kind, view, session)?),
            _ => Some(ForwardPlan::in_steps(Gather::new(info, self.words))),
        };
        let Some(plan) = plan else { return Ok(self.route_invalid(info, view)) };
        let is_stepped = matches!(plan, ForwardPlan::Steps(_));
        if is_stepped && session.forwarding().must_wait(false, true, view) {
            return Ok(CommandRoute::Wait(Wait::Until(u64::MAX)));
        }
        let mut remote = RemoteCommand::new(plan, !flags.intersects(WRITES));
        if is_stepped && matches!(info.fan_out, FanOut::Transfer(_)) {
            // A shared connection may be waiting for the key that the first step holds.
            let number = session.forwarding().reserve_connections(1);
            remote.dedicated = Some(DedicatedConnection { number, is_last: true, reply_if_closed: None });
        }
        Ok(CommandRoute::Remote(remote))
    }

    /// Routes a command whose arguments are invalid. Its handler reports that before it accesses any key. A replica would refuse
    /// a write earlier, so it asks a primary, with the first key in the place of all.
    fn route_invalid(&self, info: &CommandInfo, view: &ClusterView) -> CommandRoute {
        let positions = info.key_positions(self.words);
        if view.is_primary || positions.is_empty() {
            return CommandRoute::Local;
        }
        let first = positions[0];
        let mut words: Vec<&[u8]> = self.words.iter().collect();
        for at in positions {
            words[at] = words[first];
        }
        let slots = vec![slot::of(words[first]).number()];
        CommandRoute::Remote(RemoteCommand::new(slot_plan(slots, encode_request(words.into_iter()), 1), true))
    }

    fn plan_by_keys(&self, info: &CommandInfo, gather: ReplyMerge) -> Option<ForwardPlan> {
        let (first, step) = (info.lock_keys.first, info.lock_keys.step.max(1));
        let end = (self.words.len() + 1).checked_add_signed(info.lock_keys.last.min(-1))?;
        let is_whole = end.checked_sub(first)?.is_multiple_of(step);
        is_whole.then(|| ForwardPlan::Keys {
            words: Box::new(OwnedWords::of(self.words.iter())),
            first,
            end,
            step,
            gather,
        })
    }

    fn plan_transfer(
        &self,
        kind: TransferKind,
        view: &ClusterView,
        session: &Session,
    ) -> Result<ForwardPlan, ErrorReply> {
        let token = format!("{}-{}-{}", view.me, session.client.id, session.client.commands.get());
        let mut transfer = Transfer::new(kind, self.words.get(1), self.words.get(2), token);
        if kind == TransferKind::Copy {
            let placed = HashedKeys { range: KeyRange::default(), places: &[] };
            let mut args = Args::new(self.words, 3, placed, &self.engine.store);
            let options = CopyOptions::parse(self.engine, session, &mut args)?;
            transfer.db = Some(options.db);
            transfer.replaces = options.replace;
        }
        Ok(ForwardPlan::in_steps(transfer))
    }
}

/// Whether the connection watches a key outside of a slot, here or on another node.
fn watches_other_slot(session: &Session, own: u16) -> bool {
    session.watched.iter().any(|watched| slot::of(&watched.key).number() != own)
        || session
            .forwarding
            .as_ref()
            .is_some_and(|forwarding| forwarding.watched_slots().iter().any(|slot| *slot != own))
}
