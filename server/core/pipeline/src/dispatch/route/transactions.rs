//! Decides where the transactions of clients without cluster support run, and where their keys are watched.

use super::{Call, CommandRoute, RemoteCommand, any_slot, changes_functions, local_route, slot_plan};
use crate::transaction;
use larder_cluster::id::Id;
use larder_engine::cluster::{AccessNeeded, ClusterView, SlotAccess};
use larder_engine::command_info::CommandInfo;
use larder_engine::databases;
use larder_engine::forwarding::DedicatedConnection;
use larder_engine::peer_reply::encode_request;
use larder_engine::row::{CommandGroup, FanOut, Flags, LockScope, Reach};
use larder_engine::session::Session;
use larder_request::error_reply::ErrorReply;
use larder_wire::slot;
use std::sync::atomic::Ordering::Relaxed;

impl Call<'_> {
    /// Whether the command is an `EXEC` or a further `WATCH`, after a watched key has got another primary.
    pub(super) fn meets_lost_watch(&self, info: &CommandInfo, view: &ClusterView, session: &Session) -> bool {
        let depends_on_watch = match &session.queue {
            Some(queue) => info.row.scope == LockScope::Transaction && !queue.is_aborted(),
            None => info.row.flags.contains(Flags::WATCHES),
        };
        depends_on_watch && self.is_served_anywhere(session) && has_lost_watch(view, session)
    }

    /// Whether a command without keys, or a transaction of such commands, has to run on another node, since this one is no
    /// primary.
    pub(super) fn needs_primary(&self, info: &CommandInfo, view: &ClusterView, session: &Session) -> bool {
        if view.is_primary || !self.is_served_anywhere(session) {
            return false;
        }
        match &session.queue {
            Some(queue) if info.row.scope == LockScope::Transaction => {
                queue.requests.iter().any(|one| self.belongs_on_primary(one.info, session))
            }
            _ => self.belongs_on_primary(info, session),
        }
    }

    /// Whether a command without keys changes the functions, or uses scripts or writes on `forward-port`, where every node acts
    /// as a primary.
    fn belongs_on_primary(&self, info: &CommandInfo, session: &Session) -> bool {
        let uses_scripts = info.row.group == CommandGroup::Scripting
            && matches!(info.reach, None | Some(Reach::ThisNode))
            && !info.row.flags.intersects(Flags::CHANGES_CONNECTION | Flags::ALLOW_BUSY);
        // Such a write is invalid, and a primary says why.
        let lacks_keys = info.is_write() && info.reach.is_none() && !matches!(info.fan_out, FanOut::AllShards(_));
        changes_functions(info) || (uses_scripts || lacks_keys) && session.is_on_forward_port(self.engine)
    }

    /// Whether this node forwards the connection's commands instead of redirecting or refusing them.
    fn is_served_anywhere(&self, session: &Session) -> bool {
        session.is_of_client() && !session.is_redirected(self.engine)
    }

    /// Forwards `WATCH` over a dedicated connection, which `EXEC` uses later. All watched keys must be on one node.
    pub(super) fn route_watch(
        &self,
        info: &'static CommandInfo,
        slot_access: SlotAccess<'_>,
        session: &mut Session,
    ) -> Result<CommandRoute, ErrorReply> {
        if info.row.scope == LockScope::Transaction {
            return self.route_exec(slot_access, session, session.access_needed(Flags::WRITE, false));
        }
        let slots = self.each_slot(info, session);
        let node = slot_access.view.common_primary(slots.iter().copied())?;
        let before = session.forwarding().watching();
        if before.is_some_and(|(at, _)| at != node) || !session.watched.is_empty() {
            return Err(ErrorReply::CrossNode);
        }
        let number = before.map_or_else(|| session.forwarding().reserve_connections(1), |(_, number)| number);
        session.forwarding().set_watching(node, number, &slots);
        let reply_if_closed = before.map(|_| &b"+OK\r\n"[..]);
        let plan = slot_plan(slots, encode_request(self.words.iter()), 1);
        let dedicated = Some(DedicatedConnection { number, is_last: false, reply_if_closed });
        Ok(CommandRoute::Remote(RemoteCommand { dedicated, ..RemoteCommand::new(plan, false) }))
    }

    /// Decides where a transaction runs: on the node that has all its keys.
    pub(super) fn route_exec(
        &self,
        slot_access: SlotAccess<'_>,
        session: &mut Session,
        needed: AccessNeeded,
    ) -> Result<CommandRoute, ErrorReply> {
        let watching = session.forwarding.as_ref().and_then(|forwarding| forwarding.watching());
        let Some(queue) = session.queue.as_ref().filter(|queue| !queue.is_aborted()) else {
            return Ok(CommandRoute::Local);
        };
        let mut slots = transaction::slots_of(queue, self.engine);
        if slots.is_empty()
            && watching.is_none()
            && queue.requests.iter().any(|one| self.belongs_on_primary(one.info, session))
            && !slot_access.view.is_primary
        {
            slots.push(any_slot(slot_access.view)?);
        }
        if watching.is_none() && slot_access.admit_each(slots.iter().copied(), needed).is_ok() {
            return Ok(local_route(session));
        }
        if let (Some((at, _)), true) = (watching, slots.is_empty()) {
            slots.push(slot_of(slot_access.view, at).ok_or(ErrorReply::SlotUnserved)?);
        }
        let node = slot_access.view.common_primary(slots.iter().copied())?;
        if watching.is_some_and(|(at, _)| at != node) {
            return Err(ErrorReply::CrossNode);
        }
        if !session.watched.is_empty() {
            // The watched keys are on this node, but the commands' keys are not. Or this node has lost its lease.
            return Err(if node == slot_access.view.me { ErrorReply::ClusterDown } else { ErrorReply::CrossNode });
        }
        let (request, commands) = queue.to_request(databases::selectable(&self.engine.settings));
        transaction::admit_queue(self, session)?;
        let plan = slot_plan(slots, request.into(), commands);
        let is_resp3 = session.client.protocol.load(Relaxed) == 3;
        let reply_if_closed = Some(if is_resp3 { &b"_\r\n"[..] } else { b"*-1\r\n" });
        let dedicated = watching.map(|(_, number)| DedicatedConnection { number, is_last: true, reply_if_closed });
        if watching.is_some() {
            session.forwarding().stop_watching();
        }
        Ok(CommandRoute::Remote(RemoteCommand { dedicated, ..RemoteCommand::new(plan, false) }))
    }
}

/// Whether a watched key has another primary than the node that watches it.
fn has_lost_watch(view: &ClusterView, session: &Session) -> bool {
    let has_left = |slot: u16, node: Id| view.primary_id_of(slot) != Some(node);
    if let Some(forwarding) = &session.forwarding
        && let Some((node, _)) = forwarding.watching()
    {
        return session.client.is_watch_broken() || forwarding.watched_slots().iter().any(|slot| has_left(*slot, node));
    }
    session.watched.iter().any(|watched| has_left(slot::of(&watched.key).number(), view.me))
}

/// Any slot that a node serves.
fn slot_of(view: &ClusterView, node: Id) -> Option<u16> {
    view.slot_ranges()
        .iter()
        .find(|run| view.topology.shard(run.shard).is_some_and(|shard| shard.primary == node))
        .map(|run| run.first)
}
