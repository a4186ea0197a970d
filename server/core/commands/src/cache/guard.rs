//! Guards: Bloom filters of the keys that exist in the database behind the cache. A GET for any other key is answered
//! at once, without a load.
//!
//! A guard has one Bloom filter for each slot. The filter is an ordinary key in that slot, named `name:{tag}` with a
//! hash tag of the slot. So the lock that a command holds for its key also covers the filter, and slot moves, snapshots
//! and replication need no special case. A slot whose filter is missing or full denies no key. The store hides filters
//! from clients that list or count keys.
//!
//! Keys written under the rule are added to the filter. That addition precedes the write in the replication stream and
//! names the filter, so replicas need not know the rule.
//!
//! A filter that may have lost additions, as in a crash, is **incomplete**. It takes new keys and denies none, until `LOAD`
//! has added all names again.
//!
//! Filters are created, counted and deleted stripe by stripe, and lists are loaded name by name. After
//! [`STEP_TIME_MAX`] the command yields and is run again.

use super::*;
use larder_base::digest;
use larder_base::number::{Digits, parse_f64, parse_i64};
use larder_engine::access_args::KeyPermissions;
use larder_engine::acl::{Denial, DenialContext};
use larder_engine::cluster::ClusterView;
use larder_engine::feature::NodeEvent;
use larder_engine::session::Pending;
use larder_operations::guards::{FilterName, add_to_filter, bloom_of, guard_of, is_incomplete, set_incomplete};
use larder_operations::key_events::EmitEvents;
use larder_operations::recording::Replicate;
use larder_persist::rdb;
use larder_rules::check_guard;
use larder_store::hash::{SLOTS_PER_STRIPE, STRIPES};
use larder_store::{CacheEntry, Key, LockedKeys};
use larder_types::bloom::{Bloom, EXPANSION_DEFAULT, HashScheme, ItemHashes};
use larder_types::element::Element;
use larder_types::object::{CollectionType, Object};
use larder_wire::slot::{self, SLOTS};
use std::time::{Duration, Instant};

/// How long a command runs before it yields to others.
const STEP_TIME_MAX: Duration = Duration::from_micros(500);

/// Names that are loaded from a list between two checks of the clock.
const NAMES_PER_STEP: usize = 64;

pub const GUARD: Command = Command {
    name: "CACHE.GUARD",
    reach: Some(Reach::ThisNode),
    summary: "Manages guards, which tell rules which keys exist.",
    complexity: "Depends on subcommand.",
    subcommands: &[
        Command {
            name: "ADD",
            run: add,
            summary: "Adds keys to a guard. Returns how many were new.",
            complexity: "O(N) for N keys",
            args: &[text("guard"), key("key", KeyAccess::Update).many()],
            flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::CHECKS_PERMISSIONS),
            spec_flags: KeySpecFlags::Flags(&["RW", "insert"]),
            ..SUBCOMMAND
        },
        Command {
            name: "DEL",
            run: del,
            summary: "Deletes a guard's filters in this node's slots. Returns the number deleted.",
            complexity: "O(N) for N slots of the node",
            args: &[text("guard")],
            flags: GUARD_WRITE_FLAGS,
            ..SUBCOMMAND
        },
        Command { run: |cx, args| (HELP.run)(cx, args), group: CommandGroup::Cache, since: CACHE.since, ..HELP },
        Command {
            name: "INFO",
            run: info,
            summary: "Returns the size and capacity of a guard in this node's slots.",
            complexity: "O(N) for N slots of the node",
            args: &[text("guard")],
            flags: READ_FLAGS.union(Flags::NO_MULTI),
            ..SUBCOMMAND
        },
        Command {
            name: "LIST",
            run: list,
            summary: "Returns the names of the guards on this node.",
            complexity: "O(N) for N keys in one slot",
            flags: READ_FLAGS.union(Flags::NO_MULTI),
            ..SUBCOMMAND
        },
        Command {
            name: "LOAD",
            run: load,
            summary: "Adds the key names in a list or set to a guard, which counts as complete then unless PARTIAL is set. \
                      Returns how many were new.",
            complexity: "O(N) for N names",
            args: &[text("guard"), key("key", KeyAccess::Read), token("partial", "PARTIAL").optional()],
            flags: GUARD_WRITE_FLAGS.union(Flags::DENYOOM),
            ..SUBCOMMAND
        },
        Command {
            name: "RESERVE",
            run: reserve,
            summary: "Creates a guard with the given capacity and false positive rate. With REPLACE it takes the place of \
                      an existing one, and denies no key until it is loaded.",
            complexity: "O(N) for N slots of the node",
            args: &[text("guard"), double("error-rate"), int("capacity"), token("replace", "REPLACE").optional()],
            flags: GUARD_WRITE_FLAGS.union(Flags::DENYOOM),
            ..SUBCOMMAND
        },
    ],
    ..CACHE
};

/// Filters are keys of the selected database.
const SUBCOMMAND: Command =
    Command { databases: DatabaseArgs::Selected, operation: KeyOperation::Bookkeeping, ..CACHE };

/// These commands yield between steps, which a transaction cannot do.
const GUARD_WRITE_FLAGS: Flags = Flags::WRITE.union(Flags::ADMIN).union(Flags::NO_MULTI);

/// Whether the rule's guard says that the key does not exist.
#[inline]
pub fn denies(cx: &mut Ctx<'_>, key: Key<'_>, rule: &Rule) -> bool {
    rule.policy.guard.as_ref().is_some_and(|guard| is_unknown(cx, key, guard.as_bytes(), rule))
}

#[cold]
fn is_unknown(cx: &mut Ctx<'_>, key: Key<'_>, guard: &[u8], rule: &Rule) -> bool {
    // A replica's filter may lag behind its primary's.
    if cx.engine.store.is_replica() {
        return false;
    }
    let mut name = FilterName::EMPTY;
    let filter = cx.engine.store.key(name.write(guard, key.place.slot));
    // The lookup counts as an access, so eviction treats the filter as being as hot as the keys that it denies.
    let bloom = cx.store.access(filter).and_then(CacheEntry::object).and_then(Bloom::of);
    if bloom.is_some_and(|bloom| bloom.contains(ItemHashes::of(key.bytes))) {
        return false;
    }
    let is_trusted = bloom.is_some_and(Bloom::has_room)
        && !is_incomplete(&cx.store, filter)
        && !cx.engine.features.loader.as_ref().is_some_and(|loader| loader.doubts_guard(cx, key));
    if is_trusted {
        rule.counts.guarded.add(1);
    } else {
        rule.counts.guard_bypasses.add(1);
    }
    is_trusted
}

/// Whether the rule's guard can tell anything about a key here. `true` if that cannot be found out now.
pub fn exists_for(cx: &Ctx<'_>, key: &[u8], rule: &Rule) -> bool {
    let (Some(guard), key) = (&rule.policy.guard, cx.engine.store.key(key)) else { return true };
    // A transaction must not lock more stripes than it has.
    if !cx.store.holds_nothing() || !ServedSlots::new(cx.engine).contains(key.place.slot) {
        return true;
    }
    let mut name = FilterName::EMPTY;
    let filter = cx.engine.store.key(name.write(guard.as_bytes(), key.place.slot));
    let keys = cx.engine.store.lock_one(filter.place.stripe(), cx.session.db, cx.store.context());
    bloom_of(&keys, filter).is_some() && !is_incomplete(&keys, filter)
}

/// Parses the name of a guard.
fn guard_name<'a>(args: &mut Args<'a>) -> Result<&'a [u8], ErrorReply> {
    let name = args.word()?;
    check_guard(name).map_err(|error| ErrorReply::owned(format!("ERR {error}")))?;
    Ok(name)
}

fn no_filter(slot: u16) -> ErrorReply {
    ErrorReply::owned(format!("ERR the guard has no filter for slot {slot}: CACHE.GUARD RESERVE creates them"))
}

/// Whether the rule of a key names a guard.
fn is_guarded_by(cx: &Ctx<'_>, key: Key<'_>, guard: &[u8]) -> bool {
    let names_guard = |rule: &Rule| rule.policy.guard.as_ref().is_some_and(|named| named.as_bytes() == guard);
    cx.engine.rules.with_rule(key.bytes, |rule| names_guard(rule)) == Some(true)
}

/// A user may add the keys whose rule names the guard, as writing them would add them, too. For other keys it needs the
/// permission to write the guard's filters.
fn check_may_add(cx: &Ctx<'_>, guard: &[u8], keys: &[Key<'_>]) -> Result<(), ErrorReply> {
    let (user, mut name) = (&cx.session.user, FilterName::EMPTY);
    let selectors = user.selectors.iter().filter(|selector| selector.check(cx.info, cx.words, cx.session.db).is_ok());
    let selectors: Vec<_> = selectors.collect();
    let may_add = |key: &Key<'_>| {
        let filter = name.write(guard, key.place.slot);
        is_guarded_by(cx, *key, guard)
            || selectors.iter().any(|selector| selector.covers_key(filter, KeyPermissions::WRITE))
    };
    if keys.iter().all(may_add) {
        return Ok(());
    }
    let context = if cx.session.in_script() { DenialContext::Script } else { DenialContext::TopLevel };
    acl::record_denial(cx.engine, &cx.session.client, (&user.name, Denial::Key(2)), context, (cx.info, cx.words));
    Err(ErrorReply::text(
        "NOPERM No permissions to access a key: no rule of these keys names the guard, and the user may not write its filters",
    ))
}

fn add(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let guard = guard_name(args)?;
    let mut keys = Vec::with_capacity(args.len());
    while !args.is_empty() {
        keys.push(args.key()?);
    }
    if cx.session.is_restricted() {
        check_may_add(cx, guard, &keys)?;
    }
    keys.sort_by_key(|key| key.place.slot);
    let groups = || keys.chunk_by(|one, other| one.place.slot == other.place.slot);
    let mut name = FilterName::EMPTY;
    for group in groups() {
        let slot = group[0].place.slot;
        let filter = cx.engine.store.key(name.write(guard, slot));
        // An application must be able to create rows after a crash has taken the filter, which then denies no key.
        let is_in_use = || group.iter().all(|key| is_guarded_by(cx, *key, guard));
        if cx.store.peek_collection::<Bloom>(filter)?.is_none() && !is_in_use() {
            return Err(no_filter(slot));
        }
    }
    let mut new = 0;
    for group in groups() {
        let filter = cx.engine.store.key(name.write(guard, group[0].place.slot));
        let names: Vec<&[u8]> = group.iter().map(|key| key.bytes).collect();
        new += add_to_filter(cx.engine, Some(cx.session), &mut cx.store, filter, &names)?.unwrap_or(0);
    }
    // The filters have already been replicated by name.
    cx.replicate_nothing();
    cx.reply.count(new);
    REPLIED
}

/// After a pause longer than this a command starts over.
const PAUSE_MAX_MS: u64 = 5_000;

pub(super) fn resume_scan(cx: &mut Ctx<'_>) -> Box<GuardScan> {
    let command_digest = digest::of_parts(cx.words.iter());
    let scan = cx.session.pending.take_guard_scan();
    scan.filter(|scan| {
        scan.command_digest == command_digest && cx.engine.clock.steady_ms() - scan.paused_ms < PAUSE_MAX_MS
    })
    .unwrap_or_else(|| Box::new(GuardScan { command_digest, ..GuardScan::default() }))
}

pub(super) fn pause_scan(mut scan: Box<GuardScan>, cx: &mut Ctx<'_>) -> Outcome {
    scan.paused_ms = cx.engine.clock.steady_ms();
    let again = scan.paused_ms + 1;
    cx.session.pending = Pending::GuardScan(scan);
    Ok(Done::Wait(Wait::RetryAt(again)))
}

/// Calls `visit` for the guard's filter of each slot that this node serves, in the stripes from `scan.position` up
/// to `to`.
///
/// The filter need not exist; its stripe is locked. Returns whether all stripes have been visited.
fn visit_filters(
    scan: &mut GuardScan,
    cx: &Ctx<'_>,
    guard: &[u8],
    to: usize,
    mut visit: impl FnMut(&mut GuardScan, &mut LockedKeys<'_>, Key<'_>) -> Result<(), ErrorReply>,
) -> Result<bool, ErrorReply> {
    let (since, mut name) = (Instant::now(), FilterName::EMPTY);
    let serves = ServedSlots::new(cx.engine);
    while (scan.position as usize) < to {
        let stripe = scan.position as usize % STRIPES;
        let mut keys = cx.engine.store.lock_one(stripe, cx.session.db, cx.store.context());
        for slot in (stripe * SLOTS_PER_STRIPE..(stripe + 1) * SLOTS_PER_STRIPE).map(|slot| slot as u16) {
            if serves.contains(slot) {
                let filter = cx.engine.store.key(name.write(guard, slot));
                visit(scan, &mut keys, filter)?;
            }
        }
        drop(keys);
        scan.position += 1;
        if since.elapsed() > STEP_TIME_MAX {
            break;
        }
    }
    Ok(scan.position as usize >= to)
}

/// The slots that the node serves: all of them outside a cluster.
struct ServedSlots(Option<Arc<ClusterView>>);

impl ServedSlots {
    fn new(node: &Engine) -> ServedSlots {
        ServedSlots(node.cluster.is_on().then(|| node.cluster.view()))
    }

    fn contains(&self, slot: u16) -> bool {
        self.0.as_ref().is_none_or(|view| view.is_in_own_shard(slot))
    }
}

/// Replicates a change to a filter, whose stripe is locked.
fn replicate_filter_change(cx: &Ctx<'_>, filter: Key<'_>, words: &[&[u8]]) {
    if cx.is_recorded() {
        let Ctx { engine: node, session, .. } = cx;
        node.replication.record_extra(&node.store, Some(&session.client), session.db, filter, words);
    }
}

/// The lowest error rate. At this rate each key takes at least 7.4 bytes, and a miss for a known key checks 41 bits.
const ERROR_RATE_MIN: f64 = 1e-12;

fn reserve(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (guard, error_rate, capacity) = (guard_name(args)?, args.word()?, args.word()?);
    let replaces = args.take("REPLACE");
    args.expect_end()?;
    let error_rate = parse_f64(error_rate).filter(|rate| (ERROR_RATE_MIN..1.0).contains(rate));
    let error_rate = error_rate.ok_or(ErrorReply::text(
        "ERR the error rate of a guard must be at least 1e-12 and less than 1, such as 0.000001",
    ))?;
    let capacity = parse_i64(capacity).filter(|capacity| *capacity > 0);
    let capacity = capacity_per_slot(
        capacity.ok_or(ErrorReply::text("ERR the capacity of a guard must be a number of keys"))? as u64,
    );
    // Each slot's filter is small, and still has to keep the error rate.
    let empty =
        Bloom::reserve(capacity, error_rate, Some(EXPANSION_DEFAULT))?.with_hash_scheme(HashScheme::Independent);
    let shape = rdb::scandump_header(&empty);
    let mut scan = resume_scan(cx);
    if scan.position == 0
        && let Some(loader) = &cx.engine.features.loader
        && loader.delays_guard(cx, guard, &mut scan)?
    {
        return pause_scan(scan, cx);
    }
    // Check for existing filters before creating any: an empty filter beside full ones would deny keys that exist.
    let is_new = visit_filters(&mut scan, cx, guard, STRIPES, |_, keys, filter| {
        if keys.entry(filter).is_none() || replaces && bloom_of(keys, filter).is_some() {
            return Ok(());
        }
        Err(ErrorReply::text("ERR a guard with this name exists, at least in part; CACHE.GUARD DEL deletes it"))
    })?;
    let is_made = is_new
        && visit_filters(&mut scan, cx, guard, 2 * STRIPES, |_, keys, filter| {
            if replaces && bloom_of(keys, filter).is_some() && keys.remove(filter) {
                replicate_filter_change(cx, filter, &[b"DEL", filter.bytes]);
            }
            if keys.entry(filter).is_none() {
                cx.engine.rules.guard_loads.note_new_filter(cx.session.db, guard);
                keys.put_object(filter, empty.clone().into_object(), None);
                replicate_filter_change(cx, filter, &[b"BF.LOADCHUNK", filter.bytes, b"1", &shape]);
                set_incomplete(cx.engine, keys, filter, replaces);
            }
            Ok(())
        })?;
    if !is_made {
        return pause_scan(scan, cx);
    }
    cx.engine.announce(NodeEvent::GuardCreated);
    cx.reply.ok();
    REPLIED
}

/// The capacity of one slot's filter. Keys spread unevenly over the slots; with this reserve one filter in 30,000 has
/// to grow.
fn capacity_per_slot(capacity: u64) -> u64 {
    let mean = capacity as f64 / f64::from(SLOTS);
    (mean + 4.0 * mean.sqrt()).ceil() as u64
}

fn del(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let guard = guard_name(args)?;
    let mut scan = resume_scan(cx);
    let is_done = visit_filters(&mut scan, cx, guard, STRIPES, |scan, keys, filter| {
        if bloom_of(keys, filter).is_some() && keys.remove(filter) {
            replicate_filter_change(cx, filter, &[b"DEL", filter.bytes]);
            cx.event(EventClass::Generic, "del", filter.bytes);
            scan.filters += 1;
        }
        Ok(())
    })?;
    if !is_done {
        return pause_scan(scan, cx);
    }
    cx.reply.int(scan.filters as i64);
    REPLIED
}

fn info(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let guard = guard_name(args)?;
    let mut scan = resume_scan(cx);
    let is_done = visit_filters(&mut scan, cx, guard, STRIPES, |scan, keys, filter| {
        if let Some(bloom) = bloom_of(keys, filter) {
            scan.filters += 1;
            scan.incomplete += u64::from(is_incomplete(keys, filter));
            scan.items += bloom.len();
            scan.capacity += bloom.capacity();
            scan.bytes += keys.entry(filter).map_or(0, |entry| u64::from(entry.footprint()));
            scan.error_rate = bloom.error_rate();
        }
        Ok(())
    })?;
    if !is_done {
        return pause_scan(scan, cx);
    }
    if scan.filters == 0 {
        return Err(ErrorReply::text("ERR there is no guard with this name: CACHE.GUARD RESERVE creates one"));
    }
    let facts = [("filters", scan.filters), ("items", scan.items), ("capacity", scan.capacity), ("bytes", scan.bytes)];
    cx.reply.map(facts.len() + 2);
    for (name, fact) in facts {
        cx.reply.text(name);
        cx.reply.int(fact as i64);
    }
    cx.reply.text("error-rate");
    cx.reply.double(scan.error_rate);
    cx.reply.text("incomplete");
    cx.reply.int(scan.incomplete as i64);
    REPLIED
}

fn list(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let serves = ServedSlots::new(cx.engine);
    // A guard has a filter in each slot, so one slot tells all.
    let slot = (0..SLOTS).find(|slot| serves.contains(*slot));
    let filters = slot.map(|slot| cx.engine.store.guard_filters_in_slot(cx.session.db, slot, cx.store.context()));
    let filters = filters.unwrap_or_default();
    cx.reply.array(filters.len());
    for filter in filters {
        cx.reply.bulk(guard_of(&filter));
    }
    REPLIED
}

fn load(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (guard, key) = (guard_name(args)?, args.key()?);
    let is_partial = args.take("PARTIAL");
    args.expect_end()?;
    if cx.session.is_forwarder() {
        return Err(ErrorReply::text(
            "ERR CACHE.GUARD LOAD is too slow to be forwarded: send it to the node that has the list",
        ));
    }
    let mut scan = resume_scan(cx);
    if scan.list.is_none() {
        let entry = cx.store.get(key).ok_or(ErrorReply::NoSuchKey)?;
        scan.list = Some(match entry.object() {
            Some(object @ (Object::List(_) | Object::Set(_))) => object.clone(),
            _ => return Err(ErrorReply::WrongType),
        });
        scan.view = Some(cx.engine.cluster.view());
        scan.load = Some(cx.engine.rules.guard_loads.begin(cx.session.db, guard));
    }
    // Release the list's stripe, as the filters' stripes are locked one at a time. Nothing is left to replicate for the
    // list.
    cx.store = cx.engine.store.lock_none(cx.session.db, cx.store.context());
    cx.replicate_nothing();
    if scan.view.as_ref().is_some_and(|before| has_other_slots(before, &cx.engine.cluster.view())) {
        return Err(ErrorReply::text(
            "TRYAGAIN slots have moved during the load, so their filters lack names. Repeat it on all nodes once \
             `larder cluster rebalance` has ended",
        ));
    }
    // A name that is added now would not reach the next owner of its slot.
    if cx.engine.cluster.has_frozen_slots() {
        return pause_scan(scan, cx);
    }
    let since = Instant::now();
    while !scan.is_loaded && since.elapsed() <= STEP_TIME_MAX {
        scan.is_loaded = load_batch(cx, guard, &mut scan)?;
    }
    check_not_replaced(&scan)?;
    let complete = |scan: &mut GuardScan, keys: &mut LockedKeys<'_>, filter: Key<'_>| {
        check_not_replaced(scan)?;
        set_incomplete(cx.engine, keys, filter, false);
        Ok(())
    };
    if !scan.is_loaded || !is_partial && !visit_filters(&mut scan, cx, guard, STRIPES, complete)? {
        return pause_scan(scan, cx);
    }
    cx.reply.int(scan.items as i64);
    REPLIED
}

fn check_not_replaced(scan: &GuardScan) -> Result<(), ErrorReply> {
    if scan.load.as_ref().is_some_and(|load| load.is_outdated()) {
        return Err(ErrorReply::text(
            "TRYAGAIN the guard was reserved anew during the load, so its filters lack names. Repeat the load",
        ));
    }
    Ok(())
}

fn has_other_slots(before: &ClusterView, now: &ClusterView) -> bool {
    before.version != now.version && (0..SLOTS).any(|slot| before.is_in_own_shard(slot) != now.is_in_own_shard(slot))
}

/// Loads the next names of a list. Returns whether that was the last of them.
fn load_batch(cx: &Ctx<'_>, guard: &[u8], scan: &mut GuardScan) -> Result<bool, ErrorReply> {
    let serves = ServedSlots::new(cx.engine);
    let (at, mut new, mut result) = (scan.position, 0, Ok(()));
    let mut one = |element: Element<'_>| {
        if result.is_ok() {
            match load_name(cx, guard, &serves, element.text(&mut Digits::new())) {
                Ok(is_new) => new += u64::from(is_new),
                Err(error) => result = Err(error),
            }
        }
    };
    let next = match &scan.list {
        Some(Object::List(list)) => {
            list.iter_from(at as usize).take(NAMES_PER_STEP).for_each(&mut one);
            Some(at + NAMES_PER_STEP as u64).filter(|at| *at < list.len() as u64)
        }
        Some(Object::Set(set)) => Some(set.scan(at, NAMES_PER_STEP, &mut one)).filter(|cursor| *cursor != 0),
        _ => None,
    };
    scan.items += new;
    scan.position = next.unwrap_or(0);
    result.map(|()| next.is_none())
}

/// Adds a key to the guard if this node serves its slot. Returns whether the key was new.
fn load_name(cx: &Ctx<'_>, guard: &[u8], serves: &ServedSlots, key: &[u8]) -> Result<bool, ErrorReply> {
    let slot = slot::of(key).number();
    if !serves.contains(slot) {
        return Ok(false);
    }
    let mut name = FilterName::EMPTY;
    let filter = cx.engine.store.key(name.write(guard, slot));
    let mut keys = cx.engine.store.lock_one(filter.place.stripe(), cx.session.db, cx.store.context());
    let new = add_to_filter(cx.engine, Some(cx.session), &mut keys, filter, &[key])?.ok_or_else(|| no_filter(slot))?;
    Ok(new > 0)
}

#[cfg(test)]
mod tests;
