//! `CLUSTER IMPORT` and `CLUSTER CLEARSLOTS`, by which the old owner migrates slots to this node.

use super::{Args, Ctx, ErrorReply, Outcome, REPLIED, peer, view};
use larder_cluster::bus::ProofPurpose;
use larder_config::Durability;
use larder_engine::cluster::{KeySlots, SlotAccess};
use larder_engine::session::SessionKind;
use larder_operations::slot_keys;
use larder_wire::slot::SLOTS;
use std::sync::atomic::Ordering::Relaxed;

/// `CLUSTER IMPORT node-id proof`: the connection transfers slots. Its writes are answered once a quorum has them.
pub fn import(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let refusal = ErrorReply::text("ERR only nodes of the cluster can migrate slots; use 'larder cluster rebalance'");
    let source = args.peek().and_then(peer::parse_id);
    let is_peer = peer::is_authenticated(cx, args, ProofPurpose::Import)?;
    let (Some(source), true) = (source, is_peer) else { return Err(refusal) };
    if cx.engine.life.is_sealed() {
        return Err(ErrorReply::text("ERR this node is stopping"));
    }
    cx.session.cluster.import_source = Some(source);
    cx.session.log_in_node(SessionKind::SlotImport);
    cx.engine.cluster.add_import(source, &cx.session.client);
    // A shard that lacks all its replicas has no quorum, and no other member that could be promoted without the keys.
    let view = view(cx)?;
    let is_alone =
        view.own_shard().is_some_and(|shard| shard.replicas.is_empty() && !view.topology.has_write_quorum(shard));
    cx.session.durable.chosen = Some(if is_alone { Durability::Async } else { Durability::Quorum });
    cx.reply.ok();
    REPLIED
}

/// `CLUSTER CLEARSLOTS slot [slot ...]`: deletes what an earlier migration attempt has left behind.
pub fn clear(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let view = view(cx)?;
    if cx.session.kind != SessionKind::SlotImport {
        return Err(ErrorReply::text("ERR CLUSTER CLEARSLOTS requires CLUSTER IMPORT on the same connection"));
    }
    let stand = SlotAccess { leads: cx.engine.cluster.holds_lease(&view), view: &view };
    while !args.is_empty() {
        let slot =
            u16::try_from(args.int()?).ok().filter(|slot| *slot < SLOTS).ok_or(ErrorReply::text("ERR Invalid slot"))?;
        stand.admit_import(Some(KeySlots { first: slot, crosses: false }), cx.session.import_source())?;
        while slot_keys::delete_some_in_slot(cx.engine, slot) {}
    }
    // Hold the reply until the replicas have deleted the keys, too.
    cx.session.client.last_write_offset.store(cx.engine.replication.offset(), Relaxed);
    cx.reply.ok();
    REPLIED
}
