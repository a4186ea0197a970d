//! Invalidating groups of keys, by tag or by prefix.
//!
//! Either takes effect in a time that does not depend on the number of keys (`store/stripe/invalidation`). In a cluster an
//! invalidation has reached all shards when it is answered (`engine/forwarding`).
//!
//! Counting is the exception. If some keys may be gone already, `CACHE.INVALIDATE` first examines those of its tags, and
//! `DBSIZE` first deletes the invalidated ones. Both work in steps, and yield to other commands in between.

use super::guard::{pause_scan, resume_scan};
use super::lease_commands::EXPIRATION;
use super::*;
use crate::string::{self, ExpiryOption, SetMode};
use larder_base::cache_meta::CacheMeta;
use larder_engine::cache::InvalidationTarget;
use larder_operations::key_events::EmitEvents;
use larder_operations::recording::Replicate;
use larder_persist::rdb::file_write::{TAG_LEN_MAX, TAGS_MAX};
use larder_store::{ExpiryPlan, Key, TagCount, TagSelection};
use std::time::Duration;

/// The tags of keys that `CACHE.INVALIDATE` examines before it yields, which takes a few milliseconds.
const COUNT_STEP_MAX: usize = 16_384;

/// The same in a script or on a connection between nodes, where it cannot yield. The rest is estimated.
const COUNT_AT_ONCE_MAX: usize = 8 * COUNT_STEP_MAX;

/// The steps of the sweep that `DBSIZE` takes before it yields.
const SWEEP_STEPS_MAX: usize = 512;

pub const SET: Command = Command {
    name: "CACHE.SET",
    run: set,
    summary: "Sets a key with tags.",
    complexity: "O(N) for N tags",
    args: &[key("key", KeyAccess::Update), text("value"), EXPIRATION, RETENTION, TAGS],
    flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::STRING).union(Flags::FILLS),
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    ..CACHE
};

pub const TAG: Command = Command {
    name: "CACHE.TAG",
    run: tag,
    summary: "Adds tags to an existing key. Returns how many were new.",
    complexity: "O(N) for N tags",
    args: &[key("key", KeyAccess::Update), text("tag").many()],
    flags: Flags::WRITE.union(Flags::DENYOOM),
    operation: KeyOperation::Fill,
    ..CACHE
};

pub const TAGS_OF: Command = Command {
    name: "CACHE.TAGS",
    run: tags_of,
    summary: "Returns the tags of a key.",
    complexity: "O(N) for N tags",
    args: &[key("key", KeyAccess::Read)],
    flags: Flags::READONLY,
    operation: KeyOperation::Bookkeeping,
    ..CACHE
};

pub const INVALIDATE: Command = Command {
    name: "CACHE.INVALIDATE",
    run: invalidate,
    summary: "Invalidates all keys with a tag: removes them, or with SOFT makes them stale. Returns their number.",
    complexity: "O(1) for each tag; O(N) to count N keys if some may be gone already",
    args: &[text("tag").many(), token("soft", "SOFT").optional()],
    tips: &["request_policy:all_shards", "response_policy:agg_sum"],
    ..INVALIDATION
};

pub const CLEAR: Command = Command {
    name: "CACHE.CLEAR",
    run: clear,
    summary: "Invalidates all keys with a prefix: removes them, or with SOFT makes them stale.",
    complexity: "O(1)",
    args: &[text("prefix"), token("soft", "SOFT").optional()],
    flags: INVALIDATION.flags.union(Flags::WRITES_PREFIX),
    tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
    ..INVALIDATION
};

const INVALIDATION: Command = Command {
    flags: Flags::WRITE.union(Flags::KEYSPACE).union(Flags::DANGEROUS).union(Flags::NO_MULTI),
    scope: LockScope::Exclusive,
    databases: DatabaseArgs::Selected,
    ..CACHE
};

pub const TAGS: Arg = block("tags", &[int("count"), text("tag").many()]).after("TAGS").optional();

/// How long a value may be served stale after its TTL, or that it is a negative entry.
pub const RETENTION: Arg =
    one_of("kind", &[int("milliseconds").after("STALE"), token("negative", "NEGATIVE")]).optional();

/// The options of `CACHE.SET` and `CACHE.FILL`: TTL, stale time or negative entry, and tags.
pub struct EntryOptions<'a> {
    pub lifetime: ExpiryOption<'a>,
    pub tags: Vec<&'a [u8]>,
    meta: Option<CacheMeta>,
}

impl<'a> EntryOptions<'a> {
    /// Parses the options, which may come in any order.
    ///
    /// # Errors
    ///
    /// [`ErrorReply::Syntax`], or a description of the invalid tag.
    pub fn take(args: &mut Args<'a>) -> Result<EntryOptions<'a>, ErrorReply> {
        let mut options = EntryOptions { lifetime: ExpiryOption::Unspecified, tags: Vec::new(), meta: None };
        while !args.is_empty() {
            if options.meta.is_none() && args.take("NEGATIVE") {
                options.meta = Some(CacheMeta::negative());
            } else if options.meta.is_none() && args.take("STALE") {
                let stale_ms = u64::try_from(args.int()?).ok().filter(|ms| *ms > 0);
                let stale_ms = stale_ms
                    .ok_or(ErrorReply::text("ERR STALE must be followed by a positive number of milliseconds"))?;
                options.meta = Some(CacheMeta::new(stale_ms, 0));
            } else if options.tags.is_empty() && args.take("TAGS") {
                options.tags = take_tags(args)?;
            } else if let ExpiryOption::Unspecified = options.lifetime {
                options.lifetime = ExpiryOption::parse_required(args)?;
            } else {
                return Err(ErrorReply::Syntax);
            }
        }
        if options.meta.is_some() && matches!(options.lifetime, ExpiryOption::Unspecified) {
            return Err(ErrorReply::text("ERR STALE and NEGATIVE require an expiry: EX, PX, EXAT or PXAT"));
        }
        Ok(options)
    }

    /// Writes the key under its rule, then adds the tags.
    pub fn write(self, cx: &mut Ctx<'_>, key: Key<'_>, value: &[u8], until: Option<u64>, mode: SetMode) {
        if mode != SetMode::Verified {
            purges::apply(cx, key, &self.tags);
        }
        string::set_with_rule(cx, key, value, (until, None), self.lifetime, mode);
        // A rule's own setting takes precedence.
        if let Some(meta) = self.meta
            && cx.store.entry(key).is_some_and(|entry| entry.cache_meta() == CacheMeta::default())
        {
            cx.store.set_cache_meta(key, meta);
            // No rule tells replicas what it is.
            if let Some(expiry) = cx.store.entry(key).and_then(|entry| entry.expiry())
                && meta.is_marker()
            {
                let expiry = expiry.to_string();
                cx.replicate_to_larder(key, &[b"CACHE.SET", key.bytes, value, b"PXAT", expiry.as_bytes(), b"NEGATIVE"]);
            }
        }
        add_tags(cx, key, &self.tags);
    }
}

/// Parses what follows the word `TAGS`.
pub(super) fn take_tags<'a>(args: &mut Args<'a>) -> Result<Vec<&'a [u8]>, ErrorReply> {
    let count = usize::try_from(args.int()?).ok().filter(|count| (1..=args.len()).contains(count));
    let count = count.ok_or(ErrorReply::text("ERR TAGS must be followed by the number of tags and the tags"))?;
    let tags: Vec<&[u8]> = (0..count).map(|_| args.word()).collect::<Result<_, _>>()?;
    check_tags(&tags)?;
    Ok(tags)
}

fn check_tags(tags: &[&[u8]]) -> Result<(), ErrorReply> {
    match tags.iter().find(|tag| tag.is_empty() || tag.len() > TAG_LEN_MAX) {
        Some(_) => Err(ErrorReply::owned(format!("ERR a tag must be 1 to {TAG_LEN_MAX} bytes long"))),
        None if tags.len() > TAGS_MAX => Err(ErrorReply::owned(format!("ERR a key can have at most {TAGS_MAX} tags"))),
        None => Ok(()),
    }
}

/// Adds tags to a key and replicates them. Returns how many were new, or `None` if the key does not exist.
pub fn add_tags(cx: &mut Ctx<'_>, key: Key<'_>, tags: &[&[u8]]) -> Option<usize> {
    let new = if tags.is_empty() { None } else { cx.store.tag(key, tags.iter().copied()) };
    if new.is_some_and(|new| new > 0) {
        cx.replicate_to_larder(key, &[&[&b"CACHE.TAG"[..], key.bytes], tags].concat());
    }
    new
}

fn set(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, value) = (args.key()?, args.word()?);
    let options = EntryOptions::take(args)?;
    let until = options.lifetime.deadline(cx.now_ms(), cx.command)?;
    options.write(cx, key, value, until, SetMode::Cached);
    cx.reply.ok();
    REPLIED
}

fn tag(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let tags: Vec<&[u8]> = args.rest().collect();
    check_tags(&tags)?;
    let existing = cx.store.tags(key);
    let new = tags.iter().filter(|tag| !existing.iter().any(|existing| **existing == ***tag)).count();
    if existing.len() + new > TAGS_MAX {
        return Err(ErrorReply::owned(format!(
            "ERR a key can have at most {TAGS_MAX} tags, and this one has {} already",
            existing.len()
        )));
    }
    let new = add_tags(cx, key, &tags).unwrap_or(0);
    if replies_to_client(cx) {
        cx.engine.features.loader.iter().for_each(|loader| loader.tagged(cx, key, &tags));
        // The invalidation would have removed the value if it had come with its tags.
        if new > 0 && purges::is_tagged_too_late(cx, key, &tags) && cx.store.remove(key) {
            cx.event(EventClass::Generic, "del", key.bytes);
            cx.replicate(&[b"DEL", key.bytes]);
        }
    }
    cx.reply.count(new);
    REPLIED
}

fn tags_of(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let mut tags = cx.store.tags(args.key()?);
    tags.sort_unstable();
    cx.reply.set(tags.len());
    tags.iter().for_each(|tag| cx.reply.bulk(tag));
    REPLIED
}

fn invalidate(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let mut tags: Vec<&[u8]> = args.rest().collect();
    let is_soft = tags.len() > 1 && tags.last().is_some_and(|last| last.eq_ignore_ascii_case(b"SOFT"));
    tags.truncate(tags.len() - usize::from(is_soft));
    let plan = expiry_plan(cx, is_soft);
    let count = match count_keys(cx, &tags, plan) {
        Ok(count) => count,
        Err(scan) => {
            cx.replicate_nothing();
            return pause_scan(scan, cx);
        }
    };
    cx.engine.hot_reads.forget_all();
    for tag in tags {
        cx.engine.recent_invalidations.record(InvalidationTarget::Tag(tag.into()));
        writes::invalidating(cx, Some(cx.session.db), KeyGroup::Tag(tag), plan);
        cx.engine.store.invalidate_tag(cx.session.db, tag, plan);
    }
    reply_epoch(cx);
    cx.reply.count(count as usize);
    REPLIED
}

/// The number of keys that invalidating some tags will remove or make stale.
///
/// # Errors
///
/// The progress so far, if the command has to yield.
fn count_keys(cx: &mut Ctx<'_>, tags: &[&[u8]], plan: ExpiryPlan) -> Result<u64, Box<GuardScan>> {
    if !replies_to_client(cx) {
        return Ok(0);
    }
    let engine = cx.engine;
    let db = cx.session.db;
    let is_served_stale = |key: &[u8]| engine.rules.find(key).is_some_and(|rule| rule.policy.lease);
    let selection = TagSelection { tags, plan, is_served_stale: &is_served_stale };
    if cx.session.in_transaction() || cx.session.is_forwarder() {
        let mut count = TagCount::default();
        engine.store.count_tagged(db, &selection, &mut count, COUNT_AT_ONCE_MAX, cx.store.context());
        return Ok(engine.store.estimate_tagged(db, tags, count));
    }
    let mut scan = resume_scan(cx);
    let mut count = TagCount { position: scan.position, keys: scan.items };
    if engine.store.count_tagged(db, &selection, &mut count, COUNT_STEP_MAX, cx.store.context()) {
        return Ok(count.keys);
    }
    scan.position = count.position;
    scan.items = count.keys;
    Err(scan)
}

/// Whether the reply goes to a client, directly or through another node. Other sessions neither read it nor wait.
fn replies_to_client(cx: &Ctx<'_>) -> bool {
    cx.session.is_of_client() || cx.session.is_forwarder()
}

/// Deletes the keys that were invalidated before the command began, so that it can count the others. Returns the
/// command's outcome if it has to yield. In a transaction or script it cannot, and deletes all at once.
pub fn remove_invalidated(cx: &mut Ctx<'_>) -> Option<Outcome> {
    if cx.session.in_transaction() || !replies_to_client(cx) {
        cx.engine.store.sweep_all(cx.store.context());
        return None;
    }
    let mut scan = resume_scan(cx);
    let is_done = cx.engine.store.sweep_some(&mut scan.position, SWEEP_STEPS_MAX, cx.store.context());
    (!is_done).then(|| pause_scan(scan, cx))
}

/// For a forwarding node, adds the topology epoch to the reply, or 0 while slots are being handed over. The node
/// repeats the command until all shards answer with the same epoch.
fn reply_epoch(cx: &mut Ctx<'_>) {
    if cx.session.is_forwarder() {
        let cluster = &cx.engine.cluster;
        let epoch = if cluster.has_frozen_slots() { 0 } else { cluster.view().topology.epoch() };
        cx.reply.array(2);
        cx.reply.int(epoch as i64);
    }
}

fn clear(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let prefix = args.word()?;
    let plan = expiry_plan(cx, args.take("SOFT"));
    args.expect_end()?;
    // The node itself also clears the shapes of `larder_base::key_shape`.
    if replies_to_client(cx) {
        check_prefix(prefix).map_err(|error| ErrorReply::owned(format!("ERR {error}")))?;
    }
    cx.engine.recent_invalidations.record(InvalidationTarget::Prefix(prefix.into()));
    larder_operations::loads::note_purge(cx.engine, prefix);
    cx.engine.hot_reads.forget_all();
    writes::invalidating(cx, Some(cx.session.db), KeyGroup::Prefix(prefix), plan);
    cx.engine.store.invalidate_prefix(cx.session.db, prefix, plan, cx.store.context());
    reply_epoch(cx);
    cx.reply.ok();
    REPLIED
}

/// How long stale entries without a TTL are kept if rules only have a soft TTL, and so no limit.
const OPEN_STALE_TIME: Duration = Duration::from_secs(86_400);

/// How to treat invalidated entries. Those that no rule may serve stale are removed.
fn expiry_plan(cx: &Ctx<'_>, is_soft: bool) -> ExpiryPlan {
    let rules = cx.engine.rules.all();
    let keeping = || rules.iter().map(|rule| &rule.policy).filter(|policy| policy.lease);
    let longest = keeping().map(RulePolicy::stale_time_max).max().unwrap_or_default();
    let is_open = keeping().any(|policy| policy.soft_ttl.is_some());
    let keep = if longest.is_zero() && is_open { OPEN_STALE_TIME } else { longest };
    match is_soft && !keep.is_zero() {
        true => ExpiryPlan::Stale { at_ms: cx.now_ms(), keep_ms: keep.as_millis() as u64 },
        false => ExpiryPlan::Gone,
    }
}

#[cfg(test)]
mod tests;
