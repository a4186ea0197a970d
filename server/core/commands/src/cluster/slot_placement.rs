//! Commands by which an operator places slots: `ADDSLOTS`, `DELSLOTS`, `FLUSHSLOTS` and `SETSLOT`. Checks and errors are
//! those of Redis.
//!
//! `SETSLOT MIGRATING` and `IMPORTING` only mark a slot. The first `MIGRATE` of one of its keys, or `SETSLOT NODE`, lets
//! the cluster move the slot with all its keys. The move continues after the reply, and the slot's keys are no longer
//! listed here, so that `redis-cli` continues with the next slot.

use super::cluster_requests::{await_topology, request_for_operator};
use super::queries::find_node;
use super::{Args, Ctx, ErrorReply, Outcome, REPLIED, view};
use larder_base::number::parse_i64;
use larder_cluster::id::Id;
use larder_cluster::slot_ranges::SlotRanges;
use larder_cluster::topology::TopologyChange;
use larder_engine::cluster::{ClusterRequest, ClusterView, Health, SlotMark, SlotState};
use larder_operations::topology;
use larder_wire::slot::Slot;
use std::collections::BTreeSet;

/// Moves that an operator may have started before further requests wait.
const MOVES_MAX: usize = 64;

/// How long `CLUSTER NODES` waits until slots that an operator has moved are at their new owner.
const MOVE_MS_MAX: u64 = 500;

fn parse_slot(word: &[u8]) -> Result<Slot, ErrorReply> {
    let number = parse_i64(word).and_then(|number| u16::try_from(number).ok());
    number.and_then(Slot::new).ok_or(ErrorReply::text("ERR Invalid or out of range slot"))
}

/// Parses single slots, or ranges of a first and a last slot.
fn parse_slots(cx: &Ctx<'_>, args: &mut Args<'_>, are_ranges: bool) -> Result<Vec<Slot>, ErrorReply> {
    if are_ranges && !args.len().is_multiple_of(2) {
        return Err(ErrorReply::Arity(cx.name().into()));
    }
    let mut slots = Vec::new();
    while !args.is_empty() {
        let first = parse_slot(args.word()?)?;
        let last = if are_ranges { parse_slot(args.word()?)? } else { first };
        if first > last {
            let text = format!("ERR start slot number {first} is greater than end slot number {last}");
            return Err(ErrorReply::owned(text));
        }
        // Repeated ranges could otherwise take much memory.
        if slots.len() > Slot::all().len() {
            break;
        }
        slots.extend((first.number()..=last.number()).filter_map(Slot::new));
    }
    Ok(slots)
}

/// Checks slots in their order, as Redis does.
fn check_slots(slots: &[Slot], check: impl Fn(Slot) -> Result<(), ErrorReply>) -> Result<SlotRanges, ErrorReply> {
    let mut seen = BTreeSet::new();
    for slot in slots {
        check(*slot)?;
        if !seen.insert(*slot) {
            return Err(ErrorReply::owned(format!("ERR Slot {slot} specified multiple times")));
        }
    }
    Ok(seen.into_iter().collect())
}

/// `CLUSTER ADDSLOTS` and `ADDSLOTSRANGE`.
pub fn add(cx: &mut Ctx<'_>, args: &mut Args<'_>, are_ranges: bool) -> Outcome {
    view(cx)?;
    let slots = parse_slots(cx, args, are_ranges)?;
    let (engine, in_transaction) = (cx.engine, cx.session.in_transaction());
    let make_request = |view: &ClusterView| {
        let gives_slots_up = topology::gives_slots_up(engine, &view.topology);
        let slots = check_slots(&slots, |slot| {
            // In a transaction, `DELSLOTS` may have come before.
            let is_free = gives_slots_up
                || view.topology.owner(slot).is_none()
                || in_transaction && view.is_in_own_shard(slot.number());
            if is_free { Ok(()) } else { Err(ErrorReply::owned(format!("ERR Slot {slot} is already busy"))) }
        })?;
        let change = TopologyChange::PlaceSlots { slots, primary: view.me, may_move: in_transaction };
        Ok(Some(ClusterRequest::Change(change)))
    };
    request_for_operator(cx, make_request, |_| true)
}

/// `CLUSTER DELSLOTS` and `DELSLOTSRANGE`. In Redis a live owner claims its slots again, so here it keeps them.
pub fn delete(cx: &mut Ctx<'_>, args: &mut Args<'_>, are_ranges: bool) -> Outcome {
    view(cx)?;
    let slots = parse_slots(cx, args, are_ranges)?;
    let peers = cx.engine.cluster.peers();
    let make_request = |view: &ClusterView| {
        let slots = check_slots(&slots, |slot| {
            let is_owned = view.topology.owner(slot).is_some();
            let unassigned = || ErrorReply::owned(format!("ERR Slot {slot} is already unassigned"));
            if is_owned { Ok(()) } else { Err(unassigned()) }
        })?;
        let has_failed = |id: Id| peers.get(&id).is_some_and(|peer| peer.health == Health::Failed);
        let is_released = |slot: &Slot| {
            view.is_in_own_shard(slot.number()) || view.primary_id_of(slot.number()).is_none_or(has_failed)
        };
        let slots: SlotRanges = slots.iter().filter(is_released).collect();
        let change = TopologyChange::ReleaseSlots { slots: slots.clone() };
        Ok((!slots.is_empty()).then_some(ClusterRequest::Change(change)))
    };
    request_for_operator(cx, make_request, |_| true)
}

/// `CLUSTER FLUSHSLOTS`.
pub fn flush(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    view(cx)?;
    if cx.engine.store.keys(0) > 0 {
        return Err(ErrorReply::text("ERR DB must be empty to perform CLUSTER FLUSHSLOTS."));
    }
    let make_request = |view: &ClusterView| {
        let slots = view.shard.map_or_else(SlotRanges::default, |shard| view.topology.slots_of(shard));
        let change = TopologyChange::ReleaseSlots { slots: slots.clone() };
        Ok((view.is_primary && !slots.is_empty()).then_some(ClusterRequest::Change(change)))
    };
    request_for_operator(cx, make_request, |_| true)
}

/// `CLUSTER SETSLOT`.
pub fn set(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let view = view(cx)?;
    // `redis-cli` tells all primaries who owns a slot. One of them may have become a replica meanwhile.
    let is_told_owner = args.len() == 3 && args.words().get(3).eq_ignore_ascii_case(b"NODE");
    if view.shard.is_some() && !view.is_primary && !is_told_owner {
        return Err(ErrorReply::text("ERR Please use SETSLOT only with masters."));
    }
    let slot = parse_slot(args.word()?)?;
    let node = if args.len() == 2 { args.words().get(4) } else { b"" };
    let is_own = view.is_in_own_shard(slot.number());
    if args.len() == 2 && args.take("MIGRATING") {
        if !is_own {
            return Err(ErrorReply::owned(format!("ERR I'm not the owner of hash slot {slot}")));
        }
        let target = known_primary(&view, node)?;
        cx.engine.cluster.mark_slot(slot, Some(SlotMark::Migrating(target)));
    } else if args.len() == 2 && args.take("IMPORTING") {
        if is_own {
            return Err(ErrorReply::owned(format!("ERR I'm already the owner of hash slot {slot}")));
        }
        let source = known_primary(&view, node)?;
        cx.engine.cluster.mark_slot(slot, Some(SlotMark::Importing(source)));
    } else if args.len() == 1 && args.take("STABLE") {
        return make_stable(cx, slot);
    } else if args.len() == 2 && args.take("NODE") {
        return give_to(cx, slot, node);
    } else {
        return Err(ErrorReply::text("ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP"));
    }
    cx.reply.ok();
    REPLIED
}

fn known_primary(view: &ClusterView, word: &[u8]) -> Result<Id, ErrorReply> {
    let unknown = |_| ErrorReply::Bytes([b"ERR I don't know about node ", word].concat());
    let (id, _) = find_node(view, word).map_err(unknown)?;
    check_primary(view, id)
}

fn check_primary(view: &ClusterView, id: Id) -> Result<Id, ErrorReply> {
    let is_primary = view.topology.is_primary(id);
    if is_primary { Ok(id) } else { Err(ErrorReply::text("ERR Target node is not a master")) }
}

/// `CLUSTER SETSLOT STABLE`: the slot stays where it is.
fn make_stable(cx: &mut Ctx<'_>, slot: Slot) -> Outcome {
    cx.engine.cluster.mark_slot(slot, None);
    let make_request = |view: &ClusterView| {
        let owner = view.primary_id_of(slot.number()).filter(|_| view.topology.moves().contains_key(&slot));
        let change = |primary| TopologyChange::PlaceSlots { slots: one(slot), primary, may_move: true };
        Ok(owner.map(|owner| ClusterRequest::Change(change(owner))))
    };
    request_for_operator(cx, make_request, |_| true)
}

fn one(slot: Slot) -> SlotRanges {
    std::iter::once(slot).collect()
}

/// `CLUSTER SETSLOT NODE`: the slot goes to this node.
fn give_to(cx: &mut Ctx<'_>, slot: Slot, word: &[u8]) -> Outcome {
    let keys = cx.engine.store.keys_in_slot(slot.number());
    let make_request = |view: &ClusterView| {
        let target = check_primary(view, find_node(view, word)?.0)?;
        let is_here = view.slot_state(slot.number()) == SlotState::Here;
        if is_here && target != view.me && keys > 0 {
            return Err(ErrorReply::owned(format!(
                "ERR Can't assign hashslot {slot} to a different node while I still hold keys for this hash slot."
            )));
        }
        Ok(placement_request(view, slot, target))
    };
    request_for_operator(cx, make_request, may_continue)
}

/// The request that brings a slot to a node, unless it is there or on its way.
fn placement_request(view: &ClusterView, slot: Slot, target: Id) -> Option<ClusterRequest> {
    let shard = view.topology.node(target).and_then(|node| node.shard);
    let destination = view.topology.moves().get(&slot).map(|slot_move| slot_move.to);
    let is_done = destination.or(view.topology.owner(slot)) == shard && view.topology.manual_slots().contains(slot);
    let change = TopologyChange::PlaceSlots { slots: one(slot), primary: target, may_move: true };
    (!is_done).then_some(ClusterRequest::Change(change))
}

/// Moves a slot with all its keys to another node, for `MIGRATE`.
pub fn move_slot(cx: &mut Ctx<'_>, slot: Slot, target: Id) -> Outcome {
    request_for_operator(cx, |view| Ok(placement_request(view, slot, target)), may_continue)
}

/// The slots that are moving because an operator wants it.
fn operator_moves(view: &ClusterView) -> usize {
    let manual = view.topology.manual_slots();
    view.topology.moves().keys().filter(|slot| manual.contains(**slot)).count()
}

/// Whether the operator may start another move.
fn may_continue(view: &ClusterView) -> bool {
    operator_moves(view) < MOVES_MAX
}

/// Whether a slot has left this node or is about to, because an operator wants it.
pub fn is_given_away(view: &ClusterView, slot: Slot) -> bool {
    match view.slot_state(slot.number()) {
        SlotState::Here | SlotState::Unassigned => false,
        SlotState::Migrating => view.topology.manual_slots().contains(slot),
        SlotState::Elsewhere | SlotState::Importing => true,
    }
}

/// Lets a query wait until the moves of an operator have ended, so that it shows their result. Returns whether it may
/// reply.
pub fn await_moves(cx: &mut Ctx<'_>, view: &ClusterView) -> bool {
    cx.session.in_transaction() || await_topology(cx, 0, MOVE_MS_MAX, operator_moves(view) == 0)
}
