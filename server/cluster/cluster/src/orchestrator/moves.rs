//! Rebalancing: moves slots until every shard has its share.

use super::OrchestratorView;
use crate::id::ShardId;
use crate::placement::{self, SlotMap, Weights, place_except};
use crate::slot_ranges::SlotRanges;
use crate::topology::TopologyChange;
use larder_wire::slot::Slot;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::time::Duration;

/// The time over which finished moves are counted.
const PACE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the moves to start or cancel, and the owners for unowned slots.
pub(super) fn decide(view: &OrchestratorView<'_>, plan: &mut Option<PlacementPlan>) -> Vec<TopologyChange> {
    let vacating = view.vacating_shards();
    let mut weights = weights(view);
    let mut fixed = fixed_slots(view);
    if !vacating.is_empty() {
        // A stop cannot wait for other shards, so these neither get slots nor give any.
        weights.retain(|id, _| view.topology.shard(*id).is_some_and(|shard| view.is_heir(shard)));
        let is_out_of_reach = |owner: ShardId| !weights.contains_key(&owner) && !vacating.contains(&owner);
        let resting = view.topology.slots().iter().filter(|(slot, _)| !view.topology.moves().contains_key(slot));
        fixed = resting.filter(|(_, owner)| owner.is_some_and(is_out_of_reach)).map(|(slot, _)| slot).collect();
    }
    if weights.is_empty() {
        return Vec::new();
    }
    let topology = view.topology;
    // Moving slots count as arrived, so the plan remains the same while it is carried out.
    let mut planned = topology.slots().clone();
    topology.moves().iter().for_each(|(slot, slot_move)| planned.set(*slot, Some(slot_move.to)));
    let plan = PlacementPlan::current_or_new(plan, &planned, weights, fixed, view.now);
    plan.pace.update(view, &plan.moves);
    if topology.moves().is_empty() && planned == plan.target {
        // With a shared table, the next comparisons look at no slot.
        plan.target = planned;
        return Vec::new();
    }
    let target = &plan.target;
    let mut changes = Vec::new();
    let obsolete: SlotRanges = topology
        .moves()
        .iter()
        .filter(|(slot, slot_move)| target.owner(**slot) != Some(slot_move.to))
        .map(|(slot, _)| *slot)
        .collect();
    if !obsolete.is_empty() {
        changes.push(TopologyChange::CancelMove { slots: obsolete });
    }
    let may_assign = view.may_assign_slots();
    let unowned = topology.slots().iter().filter(|(_, owner)| owner.is_none() && may_assign);
    let owners = by_shard(unowned.filter_map(|(slot, _)| Some((target.owner(slot)?, slot))));
    let owners = owners.into_iter().filter(|(shard, _)| is_clear(view, *shard));
    changes.extend(owners.map(|(shard, slots)| TopologyChange::Assign { shard, slots }));
    changes.extend(start_moves(view, &planned, plan, &vacating));
    changes
}

/// The target placement. It is kept during the moves because computing it takes milliseconds.
#[derive(Debug)]
pub(super) struct PlacementPlan {
    weights: Weights,
    /// The slots that the plan leaves alone.
    fixed: SlotRanges,
    from: SlotMap,
    target: SlotMap,
    /// All moves of the plan, in order.
    moves: Vec<placement::PlannedMove>,
    pace: MovePace,
}

/// How many slots each shard may move at a time: as many as it moved in the last interval.
///
/// Slots with little data move quickly, so many of them move together. Large ones move in small groups, which take
/// less memory and lose less progress when a node fails.
#[derive(Debug)]
struct MovePace {
    since: Duration,
    /// The slots of the plan that had moved by then, and the number that moved in the interval before. Both count a
    /// slot for its old and its new shard.
    moved: BTreeMap<ShardId, usize>,
    last: BTreeMap<ShardId, usize>,
}

impl MovePace {
    fn new(now: Duration) -> MovePace {
        MovePace { since: now, moved: BTreeMap::new(), last: BTreeMap::new() }
    }

    fn update(&mut self, view: &OrchestratorView<'_>, moves: &[placement::PlannedMove]) {
        if view.now.saturating_sub(self.since) < PACE_INTERVAL {
            return;
        }
        let mut moved: BTreeMap<ShardId, usize> = BTreeMap::new();
        for done in moves.iter().filter(|planned_move| view.topology.owner(planned_move.slot) == Some(planned_move.to))
        {
            done.from.into_iter().chain([done.to]).for_each(|shard| *moved.entry(shard).or_default() += 1);
        }
        let before = |shard| self.moved.get(shard).copied().unwrap_or_default();
        self.last = moved.iter().map(|(shard, count)| (*shard, count.saturating_sub(before(shard)))).collect();
        (self.since, self.moved) = (view.now, moved);
    }

    fn moves_max(&self, view: &OrchestratorView<'_>, shard: ShardId) -> usize {
        let settings = view.settings();
        self.last.get(&shard).copied().unwrap_or_default().clamp(settings.moves_min, settings.moves_max)
    }
}

impl PlacementPlan {
    /// Returns the current plan if it is still valid, or computes a new one.
    fn current_or_new<'a>(
        plan: &'a mut Option<PlacementPlan>,
        planned: &SlotMap,
        weights: Weights,
        fixed: SlotRanges,
        now: Duration,
    ) -> &'a mut PlacementPlan {
        let is_valid =
            plan.as_ref().is_some_and(|plan| plan.weights == weights && plan.fixed == fixed && plan.includes(planned));
        if !is_valid {
            let target = place_except(planned, &weights, &fixed);
            let moves = placement::moves(planned, &target);
            let pace = MovePace::new(now);
            *plan = Some(PlacementPlan { weights, fixed, from: planned.clone(), target, moves, pace });
        }
        plan.as_mut().expect("made above")
    }

    /// Whether a map is an intermediate state of this plan: each slot is at its old or its new owner.
    fn includes(&self, map: &SlotMap) -> bool {
        let owners = map.owners().iter().zip(self.from.owners()).zip(self.target.owners());
        *map == self.target || owners.into_iter().all(|((now, from), to)| now == to || now == from)
    }
}

/// The slots that an operator has placed. Those of a shard that is being drained must move all the same.
fn fixed_slots(view: &OrchestratorView<'_>) -> SlotRanges {
    let manual = view.topology.manual_slots();
    if manual.is_empty() {
        return SlotRanges::default();
    }
    let staying = view.staying_shards();
    let stays = |slot: &Slot| view.topology.owner(*slot).is_none_or(|owner| staying.contains(&owner));
    manual.iter().filter(stays).collect()
}

fn weights(view: &OrchestratorView<'_>) -> Weights {
    let weight = |id: ShardId| {
        let shard = view.topology.shard(id)?;
        Some((id, NonZeroU32::new(view.topology.weight(shard))?))
    };
    let staying = view.staying_shards();
    let automatic = automatic_shards(view, &staying);
    // Without any, the slots of shards that are being drained go to those that an operator has created.
    let chosen = if automatic.is_empty() { staying } else { automatic };
    chosen.into_iter().filter_map(weight).collect()
}

/// The shards that take part in automatic placement. One that an operator has created does so only if it has
/// slots that were placed automatically.
fn automatic_shards(view: &OrchestratorView<'_>, staying: &BTreeSet<ShardId>) -> BTreeSet<ShardId> {
    let topology = view.topology;
    let is_manual = |id: &ShardId| {
        let primary = topology.shard(*id).and_then(|shard| topology.node(shard.primary));
        primary.is_some_and(|primary| primary.is_manual)
    };
    let (mut created, mut automatic): (BTreeSet<ShardId>, _) = staying.iter().copied().partition(is_manual);
    if !created.is_empty() {
        let manual = topology.manual_slots();
        let placed = topology.slots().iter().filter(|(slot, _)| !manual.contains(*slot)).filter_map(|(_, owner)| owner);
        let owners: BTreeSet<ShardId> = placed.collect();
        created.retain(|id| owners.contains(id));
        automatic.append(&mut created);
    }
    automatic
}

/// Starts as many moves as the pace permits. Shards that are `vacating` have no time to start slowly.
fn start_moves(
    view: &OrchestratorView<'_>,
    planned: &SlotMap,
    plan: &PlacementPlan,
    vacating: &BTreeSet<ShardId>,
) -> Vec<TopologyChange> {
    let mut busy: BTreeMap<ShardId, usize> = BTreeMap::new();
    for slot_move in view.topology.moves().values() {
        *busy.entry(slot_move.from).or_default() += 1;
        *busy.entry(slot_move.to).or_default() += 1;
    }
    let mut started = Vec::new();
    for planned_move in plan.moves.iter().filter(|planned_move| planned.owner(planned_move.slot) == planned_move.from) {
        let Some(from) = planned_move.from else { continue };
        // A slot that is already moving would need a cancellation first.
        if view.topology.moves().contains_key(&planned_move.slot)
            || !has_live_primary(view, from)
            || !has_live_primary(view, planned_move.to)
        {
            continue;
        }
        let moves_max = |shard| {
            if vacating.contains(&from) { view.settings().moves_max } else { plan.pace.moves_max(view, shard) }
        };
        let is_free = |shard| busy.get(&shard).is_none_or(|moves| *moves < moves_max(shard));
        if is_free(from) && is_free(planned_move.to) {
            *busy.entry(from).or_default() += 1;
            *busy.entry(planned_move.to).or_default() += 1;
            started.push((planned_move.to, planned_move.slot));
        }
    }
    by_shard(started.into_iter()).into_iter().map(|(to, slots)| TopologyChange::BeginMove { slots, to }).collect()
}

/// Whether a shard is known to have no keys in the slots that were given up. Half-copied or outdated ones would be served.
fn is_clear(view: &OrchestratorView<'_>, shard: ShardId) -> bool {
    let given_up_at = view.topology.given_up_at();
    let report = view.topology.shard(shard).and_then(|shard| view.report(shard.primary));
    given_up_at == 0
        || report.is_some_and(|report| {
            view.is_current(report)
                && report.epoch >= given_up_at
                && !report.state.is_loading
                && !report.state.has_stray_keys
        })
}

/// Whether the shard has a live primary. Without one, its moves would make no progress.
fn has_live_primary(view: &OrchestratorView<'_>, shard: ShardId) -> bool {
    view.topology.shard(shard).is_some_and(|shard| view.is_alive(shard.primary))
}

fn by_shard(slots: impl Iterator<Item = (ShardId, Slot)>) -> BTreeMap<ShardId, SlotRanges> {
    let mut grouped: BTreeMap<ShardId, Vec<Slot>> = BTreeMap::new();
    slots.for_each(|(shard, slot)| grouped.entry(shard).or_default().push(slot));
    grouped.into_iter().map(|(shard, slots)| (shard, slots.into_iter().collect())).collect()
}
