//! Slots and their keys on this node: `KEYSLOT`, `COUNTKEYSINSLOT`, `GETKEYSINSLOT` and `SLOT-STATS`.

use super::slot_placement::is_given_away;
use super::{Args, Ctx, ErrorReply, Outcome, REPLIED, view};
use larder_base::number::parse_i64;
use larder_engine::cluster::SlotState;
use larder_wire::slot::{self, SLOTS, Slot};
use std::cmp::Reverse;

/// `CLUSTER KEYSLOT`.
pub fn key_slot(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    view(cx)?;
    cx.reply.int(slot::of(args.word()?).number().into());
    REPLIED
}

fn slot_from(number: i64) -> Option<Slot> {
    u16::try_from(number).ok().and_then(Slot::new)
}

/// `CLUSTER COUNTKEYSINSLOT`: keys of the selected database.
pub fn count(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let view = view(cx)?;
    let slot = slot_from(args.int()?).ok_or(ErrorReply::text("ERR Invalid slot"))?;
    let db = cx.session.db;
    let keys = if is_given_away(&view, slot) { 0 } else { cx.engine.store.visible_keys_in_slot(db, slot.number()) };
    cx.reply.count(keys);
    REPLIED
}

/// `CLUSTER GETKEYSINSLOT`: keys of the selected database.
pub fn names(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let view = view(cx)?;
    let (slot, count_max) = (slot_from(args.int()?), usize::try_from(args.int()?));
    let (Some(slot), Ok(count_max)) = (slot, count_max) else {
        return Err(ErrorReply::text("ERR Invalid slot or number of keys"));
    };
    let count_max = if is_given_away(&view, slot) { 0 } else { count_max };
    let names = cx.engine.store.some_keys_in_slot(cx.session.db, slot.number(), count_max, cx.store.context());
    cx.reply.array(names.len());
    names.iter().for_each(|name| cx.reply.bulk(name));
    REPLIED
}

/// `CLUSTER SLOT-STATS`: keys of all databases.
pub fn stats(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let view = view(cx)?;
    let is_here = |slot: &u16| matches!(view.slot_state(*slot), SlotState::Here | SlotState::Migrating);
    let counted = |slot: u16| (slot, cx.engine.store.keys_in_slot(slot));
    let stats: Vec<(u16, usize)> = if args.len() == 3 && args.take("SLOTSRANGE") {
        let (first, last) = (take_slot(args)?, take_slot(args)?);
        if first > last {
            return Err(ErrorReply::owned(format!(
                "ERR Start slot number {first} is greater than end slot number {last}"
            )));
        }
        (first.number()..=last.number()).filter(is_here).map(counted).collect()
    } else if args.len() >= 2 && args.take("ORDERBY") {
        let order = SortOrder::take(args)?;
        let mut stats: Vec<_> = (0..SLOTS).filter(is_here).map(counted).collect();
        // Both sorts are stable, so slots with equally many keys stay in ascending order.
        if order.is_ascending {
            stats.sort_by_key(|(_, keys)| *keys);
        } else {
            stats.sort_by_key(|(_, keys)| Reverse(*keys));
        }
        stats.truncate(order.limit);
        stats
    } else {
        return Err(ErrorReply::subcommand_syntax("CLUSTER", args.words().get(1)));
    };
    cx.reply.array(stats.len());
    for (slot, keys) in stats {
        cx.reply.array(2);
        cx.reply.int(slot.into());
        cx.reply.map(1);
        cx.reply.text("key-count");
        cx.reply.count(keys);
    }
    REPLIED
}

fn take_slot(args: &mut Args<'_>) -> Result<Slot, ErrorReply> {
    parse_i64(args.word()?).and_then(slot_from).ok_or(ErrorReply::text("ERR Invalid or out of range slot"))
}

/// The sort order and the limit of `ORDERBY`.
struct SortOrder {
    limit: usize,
    is_ascending: bool,
}

impl SortOrder {
    fn take(args: &mut Args<'_>) -> Result<SortOrder, ErrorReply> {
        if !args.take("KEY-COUNT") {
            return Err(ErrorReply::text("ERR Unrecognized sort metric for ORDERBY."));
        }
        let (mut limit, mut is_ascending) = (None, None);
        while !args.is_empty() {
            let is_twice = if args.len() > 1 && args.take("LIMIT") {
                limit.replace(SortOrder::limit(args.word()?)?).is_some()
            } else if args.take("ASC") {
                is_ascending.replace(true).is_some()
            } else if args.take("DESC") {
                is_ascending.replace(false).is_some()
            } else {
                return Err(ErrorReply::Syntax);
            };
            if is_twice {
                return Err(ErrorReply::text("ERR Multiple filters of the same type are disallowed."));
            }
        }
        Ok(SortOrder { limit: limit.unwrap_or(SLOTS.into()), is_ascending: is_ascending.unwrap_or(false) })
    }

    fn limit(word: &[u8]) -> Result<usize, ErrorReply> {
        let limit = parse_i64(word).and_then(|limit| usize::try_from(limit).ok());
        limit
            .filter(|limit| (1..=usize::from(SLOTS)).contains(limit))
            .ok_or(ErrorReply::text("ERR Limit has to lie in between 1 and 16384 (maximum number of slots)."))
    }
}
