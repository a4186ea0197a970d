//! Replies that wait until the writes behind them are durable.

use super::{Call, route};
use larder_config::Durability;
use larder_engine::cluster::{ClusterView, SlotAccess};
use larder_engine::command_info::CommandInfo;
use larder_engine::key_holds::RENEWAL_MS;
use larder_engine::replication::{DiskWait, HeldReply, StreamMark};
use larder_engine::row::{CommandGroup, Flags};
use larder_engine::session::{Session, SessionKind};
use larder_request::error_reply::ErrorReply;
use larder_request::reply::Reply;
use std::sync::atomic::Ordering::Relaxed;

/// The shortest time that an import of slots waits for the replicas, whatever `durability-timeout` says.
const IMPORT_TIMEOUT_MS_MIN: u64 = 5000;

/// The same for the reply of a pop at `quorum`. It outlasts most stalls of a replica.
const POP_TIMEOUT_MS_MIN: u64 = 10_000;

/// Refuses a pop that cannot reach `quorum`. It would remove an element, and reply with an error in its place.
pub(super) fn admit_pop(view: &ClusterView, durability: Durability) -> Result<(), ErrorReply> {
    if durability == Durability::Quorum && view.own_shard().is_some_and(|shard| !view.topology.has_write_quorum(shard))
    {
        return Err(ErrorReply::text(
            "NOREPLICAS Too few replicas are in sync for durability quorum; nothing was removed",
        ));
    }
    Ok(())
}

/// Whether the reply of a command waits for all replicas in sync, so that no failover undoes it.
pub(super) fn awaits_synced_replicas(info: &CommandInfo) -> bool {
    route::is_cluster_wide(info) || info.row.flags.contains(Flags::AWAITS_REPLICAS)
}

impl Call<'_> {
    /// Holds back the reply at `start` until the command's writes are durable. With `quorum`, replies to reads also
    /// wait for the writes that they may show.
    #[cold]
    pub(super) fn hold_reply(
        &self,
        run: Option<&'static CommandInfo>,
        slot_access: Option<SlotAccess<'_>>,
        durability: Durability,
        session: &mut Session,
        reply: &Reply,
        start: usize,
    ) {
        let replication = &self.engine.replication;
        let written = session.client.last_write_offset.load(Relaxed);
        let is_read = written == std::mem::replace(&mut session.durable.checked_write_offset, written);
        let read = session.durable.read_mark.take().filter(|_| durability == Durability::Quorum);
        let to = reply.out.len();
        if to == start || session.is_primary() {
            return;
        }
        // A shard that lacks its replicas refuses clients at `quorum`, but takes slots.
        let is_alone = || self.engine.cluster.view().own_shard().is_some_and(|shard| shard.replicas.is_empty());
        let durability =
            if session.kind == SessionKind::SlotImport && is_alone() { Durability::Async } else { durability };
        let is_cluster_wide = run.is_some_and(awaits_synced_replicas);
        let mark = match run {
            // Everything that the command may have seen precedes the current end of the stream.
            _ if is_cluster_wide => replication.stream_end_mark(),
            _ if !is_read => Some(replication.mark(written)),
            Some(info) if durability == Durability::Quorum && session.queue.is_none() => self.read_mark(info),
            _ => None,
        };
        let Some(mark) = read.map(|read| read.max_with(mark)).or(mark) else { return };
        // If this node stalled before the read, another primary may have taken over. So the lease must still be valid
        // after it.
        let reads_anywhere = || session.client.reads_replica.load(Relaxed);
        let has_led =
            |slot_access: SlotAccess<'_>| self.engine.cluster.holds_lease(slot_access.view) || reads_anywhere();
        let mark = if is_read && !slot_access.is_none_or(has_led) { mark.superseded() } else { mark };
        let mut hold = HeldReply {
            from: start,
            to,
            mark,
            durability,
            is_read,
            is_cluster_wide,
            disk: DiskWait::None,
            sent: 0,
            until_ms: 0,
        };
        if !replication.may_send(&hold) {
            let mut timeout_ms = replication.durability_timeout_ms();
            if session.kind == SessionKind::SlotImport {
                // A timeout would restart the whole move of slots. Their old owner limits its own wait.
                timeout_ms = timeout_ms.max(IMPORT_TIMEOUT_MS_MIN);
            } else if run.is_some_and(|info| info.row.flags.contains(Flags::AWAITS_REPLICAS)) {
                timeout_ms = timeout_ms.min(RENEWAL_MS);
            } else if !is_read
                && durability == Durability::Quorum
                && slot_access.is_some()
                && run.is_some_and(|info| info.row.flags.contains(Flags::POPS))
            {
                timeout_ms = timeout_ms.max(POP_TIMEOUT_MS_MIN);
            }
            hold.until_ms = self.engine.clock.steady_ms() + timeout_ms;
            session.durable.held.push_back(hold);
        }
    }

    /// The stream position that the reply of a command depends on, if any. It is read from the stripes after their
    /// locks are released. Later writes only delay the reply.
    pub fn read_mark(&self, info: &CommandInfo) -> Option<StreamMark> {
        let CommandInfo { row, keys, .. } = info;
        let replication = &self.engine.replication;
        let is_keyless = keys.first == 0 && row.specs.is_empty();
        if row.scope.locks_all_keys(self.words) || is_keyless && row.reveals_keys() {
            return replication.stream_end_mark();
        }
        // `EXEC` reports changes to watched keys.
        let shows_some = !self.places.is_empty() && row.group != CommandGroup::Transactions;
        let stripes = self.places.iter().map(|place| place.stripe());
        if shows_some { replication.last_write_mark(&self.engine.store, stripes) } else { None }
    }
}
