//! Reads that this node answers for another primary, under rules with `hot-copies`.

use super::Call;
use super::route::{CommandRoute, RemoteCommand, local_route, may_write};
use crate::scripting;
use larder_config::Durability;
use larder_engine::cluster::SlotAccess;
use larder_engine::command_info::CommandInfo;
use larder_engine::context::FastCall;
use larder_engine::hot_reads::{ChangedSlots, ForwardedWrite, HotRead};
use larder_engine::peer_reply::{NodeRequest, OutgoingRequest};
use larder_engine::row::{Flags, LockScope};
use larder_engine::session::Session;
use larder_request::reply::Reply;
use larder_store::{AccessContext, Key, RecordHint};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

impl Call<'_> {
    /// Decides whether this node answers a read of one key that another primary serves. `None` forwards it.
    pub fn route_hot_read(
        &self,
        info: &'static CommandInfo,
        slot_access: SlotAccess<'_>,
        session: &mut Session,
        slot: u16,
    ) -> Option<CommandRoute> {
        let rules = &self.engine.rules;
        let [place] = self.places else { return None };
        if !rules.has_hot_copies() || !is_plain_read(info) || session.durability(self.engine) == Durability::Quorum {
            return None;
        }
        // The client must see its own writes, and a copy brings no invalidation.
        if session.tracking.is_some()
            || session.forwarding.as_ref().is_some_and(|forwarding| forwarding.has_pending_writes())
        {
            return None;
        }
        let key = self.words.get(info.lock_keys.first);
        let age_max = rules.with_rule(key, |rule| rule.policy.hot_copies).filter(|age_max| !age_max.is_zero())?;
        let (view, db) = (slot_access.view, session.db);
        let primary = view.primary_id_of(slot).filter(|primary| *primary != view.me)?;
        let mut send = |request: Arc<[u8]>, receiver: Arc<dyn NodeRequest>| {
            session.forwarding().send_without_reply(OutgoingRequest::of_node(primary, db, request, receiver));
        };
        if view.is_in_own_shard(slot) && view.is_promotable() && !self.engine.loading.is_on() {
            let has_reached = |id: &str, offset| self.engine.replication.has_reached(id, offset);
            let (is_current, probe) = self.engine.hot_reads.may_read_replica(slot, age_max, &has_reached);
            if let Some(probe) = probe {
                send(probe.request(), probe);
            }
            if is_current {
                return Some(self.route_to_replica(info, session, key, slot));
            }
        }
        if !info.row.flags.contains(Flags::READS_COPY) {
            return None;
        }
        let (read, fetch) = self.engine.hot_reads.read(db, key, *place, age_max);
        if let Some(fetch) = fetch {
            send(fetch.request(), fetch);
        }
        match read {
            HotRead::Forward => None,
            HotRead::Copy(copy) => {
                rules.with_rule(key, |rule| rule.counts.copy_reads.add(1));
                Some(CommandRoute::Copy(copy))
            }
            HotRead::Await(fetch) => {
                Some(CommandRoute::Remote(RemoteCommand::awaiting_copy(self.plan_for_slot(slot), fetch)))
            }
        }
    }

    /// Answers a read on this replica. Of the reads to which rules apply, it only answers those that find a fresh value: the
    /// primary decides about leases and old values.
    fn route_to_replica(
        &self,
        info: &'static CommandInfo,
        session: &mut Session,
        key: &[u8],
        slot: u16,
    ) -> CommandRoute {
        if info.row.flags.contains(Flags::TAKES_LEASE) || self.engine.features.loads(session.db, key) {
            return CommandRoute::ReplicaOr(RemoteCommand::new(self.plan_for_slot(slot), true));
        }
        self.count_replica_read(key);
        local_route(session)
    }

    /// Replies with the value on this replica if it is fresh. Returns whether it did.
    pub fn reply_from_replica(&self, info: &'static CommandInfo, session: &Session, reply: &mut Reply) -> bool {
        let ([place], Some(run_fast)) = (self.places, info.row.fast_path) else { return false };
        let key = Key { bytes: self.words.get(info.lock_keys.first), place: *place };
        let no_touch = session.client.no_touch.load(Relaxed) | self.context.no_touch;
        let context = AccessContext { no_touch, ..self.context };
        let call = FastCall {
            engine: self.engine,
            session,
            context,
            db: session.db,
            has_observers: true,
            has_rules: true,
            key,
            hint: RecordHint::NONE,
            words: self.words,
        };
        let is_answered = run_fast(&call, reply);
        if is_answered {
            self.count_replica_read(key.bytes);
        }
        is_answered
    }

    fn count_replica_read(&self, key: &[u8]) {
        self.engine.rules.with_rule(key, |rule| rule.counts.replica_reads.add(1));
    }

    /// Notes a write that is forwarded, so that no read after it gets older data.
    pub fn forwarded_write(&self, info: &CommandInfo, session: &Session) -> Option<ForwardedWrite> {
        if !may_write(info) {
            return None;
        }
        // Without such a rule, nothing is lost by forgetting everything.
        let changed = match self.engine.rules.has_hot_copies() && !self.may_change_other_keys(info, session) {
            true => ChangedSlots::of(self.each_slot(info, session)),
            false => ChangedSlots::All,
        };
        Some(ForwardedWrite::new(self.engine.hot_reads.clone(), changed))
    }

    /// Whether a command may change keys that the request does not name.
    fn may_change_other_keys(&self, info: &CommandInfo, session: &Session) -> bool {
        match session.queue.as_ref().filter(|_| info.row.scope == LockScope::Transaction) {
            Some(queue) => queue
                .requests
                .iter()
                .any(|request| scripting::may_use_undeclared_keys(request.info, queue.words(request), self.engine)),
            None => scripting::may_use_undeclared_keys(info, self.words, self.engine),
        }
    }
}

/// Whether a command reads one key, with the same result on each node that has the same data.
fn is_plain_read(info: &CommandInfo) -> bool {
    info.is_key_only
        && info.row.flags.contains(Flags::READONLY)
        && !info.row.flags.intersects(Flags::BLOCKING | Flags::INSPECTS_KEY)
        && !info.row.tips.contains(&"nondeterministic_output")
}
