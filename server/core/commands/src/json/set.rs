//! Commands that can create, replace or delete a key. Under a rule, setting the root is a fill, as `SET` is.

use super::limits::ordinary_growth;
use super::*;
use crate::cache::{self, ExpirySpec, WrittenValue};
use crate::string::{self, ExpiryOption, SetMode};
use larder_engine::row::{FanOut, ReplyMerge};
use larder_json::{Condition, DOCUMENT_BYTES_MAX};
use larder_operations::recording::Replicate;
use larder_store::{CacheEntry, WriteTime};
use larder_types::object::Object;

const NOT_AT_ROOT: ErrorReply = ErrorReply::text("ERR new objects must be created at the root");

/// What a write finds in its key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyContent {
    Missing,
    Document,
    /// A string under a rule: JSON text, or the rule's `absent-value`.
    CachedRow,
}

fn content_of(cx: &mut Ctx<'_>, key: Key<'_>, path: &Path<'_>) -> Result<KeyContent, ErrorReply> {
    let engine = cx.engine;
    let Some(entry) = cx.store.peek(key) else { return Ok(KeyContent::Missing) };
    match entry.object() {
        Some(Object::Json(_)) => return Ok(KeyContent::Document),
        None if path.is_root() => {}
        _ => return Err(WRONG_TYPE),
    }
    let rule = engine.rules.find(key.bytes).ok_or(WRONG_TYPE)?;
    let mut buffer = string::ValueBuffer::default();
    let row = string::value_bytes(entry.value(), &mut buffer);
    let is_row = rule.policy.is_marker(row) || Document::parse(row).is_ok();
    if is_row { Ok(KeyContent::CachedRow) } else { Err(WRONG_TYPE) }
}

/// A value to set at a path, checked against what its key holds.
struct Assignment<'a> {
    key: Key<'a>,
    path: Path<'a>,
    text: &'a [u8],
    value: Document,
    content: KeyContent,
}

impl<'a> Assignment<'a> {
    fn new(cx: &mut Ctx<'_>, key: Key<'a>, path: Path<'a>, text: &'a [u8]) -> Result<Assignment<'a>, ErrorReply> {
        let content = content_of(cx, key, &path)?;
        let value = Document::parse(text)?;
        cx.check_value_size(key, value.heap_bytes())?;
        Ok(Assignment { key, path, text, value, content })
    }

    /// Returns whether something was set.
    fn apply(self, cx: &mut Ctx<'_>, condition: Condition, event: &'static str) -> Result<bool, ErrorReply> {
        if self.path.is_root() {
            return Ok(self.set_root(cx, condition, event));
        }
        let set = |document: &mut Document| document.set(&self.path, &self.value, condition);
        match edit_document(cx, self.key, self.path.budget(), event, set, |is_set| *is_set)? {
            None if condition != Condition::IfPresent => Err(NOT_AT_ROOT),
            is_set => Ok(is_set == Some(true)),
        }
    }

    fn set_root(self, cx: &mut Ctx<'_>, condition: Condition, event: &'static str) -> bool {
        let is_fill = condition == Condition::Always;
        if !is_fill && (self.content == KeyContent::Missing) != (condition == Condition::IfMissing) {
            if condition == Condition::IfMissing {
                cache::note_refused_fill(cx, self.key);
            }
            return false;
        }
        if self.path.budget().is_of_valkey() && self.content == KeyContent::Document {
            cx.store.set_expiry(self.key, None);
        }
        if cx.engine.rules.has_any() {
            self.fill(cx, if is_fill { ExpirySpec::Absolute } else { ExpirySpec::Conditional }, event);
        } else {
            store_document(cx, self.key, self.value, None);
            cx.event(EventClass::Module, event, self.key.bytes);
        }
        true
    }

    /// Sets the root as the key's rule says, and replicates the result. The key keeps its TTL.
    fn fill(self, cx: &mut Ctx<'_>, spec: ExpirySpec, event: &'static str) {
        let Assignment { key, text, value, content, .. } = self;
        let is_negative = cx.engine.rules.with_rule(key.bytes, |rule| rule.policy.is_marker(text));
        if is_negative == Some(true) && !cx.session.is_primary() {
            return string::set_with_rule(cx, key, text, (None, None), ExpiryOption::Unspecified, SetMode::Cached);
        }
        if cache::discard_outdated(cx, key, WrittenValue::of_client(text), None, spec == ExpirySpec::Conditional) {
            return;
        }
        let is_replaced = content == KeyContent::CachedRow || cx.store.stale_entry(key).is_some();
        let kept = cx.store.entry(key).filter(|entry| !entry.cache_meta().is_negative()).and_then(CacheEntry::expiry);
        let retention = cache::retention_of(cx, key, Some(WrittenValue::of_client(text)), kept, spec);
        store_document(cx, key, value, retention.expiry_ms);
        let has_new_expiry = retention.expiry_ms != kept;
        if has_new_expiry {
            cx.store.set_expiry(key, retention.expiry_ms);
        }
        if retention.has_write_time {
            cx.store.set_write_time(key, WriteTime::at(cx.now_ms()));
        }
        // Negative entries are strings, also on a replica whose rules differ from those of its primary.
        if !retention.meta.is_negative() {
            retention.apply(cx, key);
        }
        cx.event(EventClass::Module, event, key.bytes);
        cx.event_if(has_new_expiry, EventClass::Generic, "expire", key.bytes);
        if is_replaced {
            cx.replicate(&[b"DEL", key.bytes]);
        }
        cx.replicate(&[b"JSON.SET", key.bytes, b"$", text]);
        if let Some(at_ms) = retention.expiry_ms.filter(|_| has_new_expiry || is_replaced) {
            cx.replicate_expiry(key, at_ms);
        }
    }
}

/// Replaces the document of a key, which keeps its expiry and tags. If it has none, the key is set anew with `expiry`.
fn store_document(cx: &mut Ctx<'_>, key: Key<'_>, value: Document, expiry: Option<u64>) {
    if let Ok(Some(mut opened)) = cx.store.open::<Json>(key) {
        *opened = value.into();
        return;
    }
    cx.event_if_new(key);
    cx.store.put_object(key, Object::Json(value.into()), expiry);
}

fn reply_whether_set(cx: &mut Ctx<'_>, is_set: bool) -> Outcome {
    if is_set {
        cx.reply.ok();
    } else {
        cx.reply.null();
    }
    REPLIED
}

/// Takes the option for the format of a value, if it is next.
fn take_input_format(cx: &Ctx<'_>, args: &mut Args<'_>) -> Result<bool, ErrorReply> {
    // Redis 8.8 stores arrays of floats less precisely on request. As its replica, Larder keeps them as they are.
    if cx.session.is_primary() && args.take("FPHA") {
        return args.word().map(|_| true);
    }
    if !args.take("FORMAT") {
        return Ok(false);
    }
    match next_text(cx, args)? {
        b"JSON" | b"STRING" => Ok(true),
        b"BSON" => Err(ErrorReply::text("ERR Larder does not read BSON; send the value as JSON text")),
        _ => Err(ErrorReply::text("ERR wrong format")),
    }
}

pub(super) const SET: Command = Command {
    name: "JSON.SET",
    run: |cx, args| budgeted(cx, args, set),
    summary: "Sets the values at a path. Only the root path creates a key.",
    args: &[EDITED_KEY, PATH, text("value"), one_of("condition", &[token("nx", "NX"), token("xx", "XX")]).optional()],
    flags: GROWS.flags.union(Flags::FILLS),
    ..GROWS
};

fn set(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let (key, path, value) = (args.key()?, next_path(cx, args, budget)?, next_text(cx, args)?);
    let mut condition = Condition::Always;
    while !args.is_empty() {
        if condition == Condition::Always && args.take("NX") {
            condition = Condition::IfMissing;
        } else if condition == Condition::Always && args.take("XX") {
            condition = Condition::IfPresent;
        } else if !take_input_format(cx, args)? {
            return Err(ErrorReply::Syntax);
        }
    }
    if condition == Condition::IfMissing && path.is_root() && !cache::answers_lease(cx, key) {
        writes::admit(cx, Intent::Create(key))?;
    }
    let is_set = Assignment::new(cx, key, path, value)?.apply(cx, condition, "json.set")?;
    reply_whether_set(cx, is_set)
}

pub(super) const MSET: Command = Command {
    name: "JSON.MSET",
    run: |cx, args| budgeted(cx, args, mset),
    summary: "Sets values at paths of several keys.",
    complexity: "O(N) for N bytes of the documents",
    args: &[block("triplet", &[EDITED_KEY, PATH, text("value")]).many()],
    fan_out: Some(FanOut::Keys(ReplyMerge::AllOk)),
    ..GROWS
};

fn mset(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    if !args.len().is_multiple_of(3) {
        return Err(arity_error(cx));
    }
    let mut assignments = Vec::with_capacity(args.len() / 3);
    while !args.is_empty() {
        let (key, path) = (args.key()?, next_path(cx, args, budget)?);
        check_place(cx, key, &path)?;
        let value = next_text(cx, args)?;
        assignments.push(Assignment::new(cx, key, path, value)?);
    }
    rehearse(cx, &assignments, budget)?;
    budget.lift();
    for assignment in assignments {
        let (key, path) = (assignment.key, assignment.path.text());
        let words = [&b"JSON.SET"[..], key.bytes, path, assignment.text];
        let is_fill = assignment.path.is_root() && cx.engine.rules.has_any();
        // An earlier value of the command may have removed the path, or its key may have been evicted for it. So replicas
        // get what has taken effect.
        match assignment.apply(cx, Condition::Always, "json.mset") {
            Ok(true) if !is_fill => cx.replicate(&words),
            // The system has refused memory that the node's limit allows.
            Err(ErrorReply::OutOfMemory) => return Err(ErrorReply::OutOfMemory),
            _ => {}
        }
    }
    reply_whether_set(cx, true)
}

/// Finds the limits that `JSON.MSET` would exceed, before it changes anything. Where the words do not rule that out, the
/// assignments to a key are tried on a copy of its document.
fn rehearse(cx: &mut Ctx<'_>, assignments: &[Assignment<'_>], budget: &Budget<'_>) -> Result<(), ErrorReply> {
    cx.check_total_size(assignments.iter().map(|it| it.value.heap_bytes()).sum())?;
    if !cx.may_refuse_values() || assignments.iter().all(|it| it.path.is_root()) {
        return Ok(());
    }
    let mut by_key: Vec<&Assignment<'_>> = assignments.iter().collect();
    by_key.sort_by_key(|it| it.key.bytes);
    let mut growth = 0;
    for of_key in by_key.chunk_by(|left, right| left.key.bytes == right.key.bytes) {
        let key = of_key[0].key;
        // Without a document, the key has only root paths.
        let Ok(Some(json)) = cx.store.peek_collection::<Json>(key) else { continue };
        let held = json.as_bytes().len();
        let bytes_max = held + ordinary_growth(of_key.iter().map(|it| it.path.text().len() + it.text.len()).sum());
        if bytes_max <= DOCUMENT_BYTES_MAX
            && cx.check_value_size(key, bytes_max).is_ok()
            && of_key.iter().all(|it| it.path.is_static_place_for(it.value.root()))
        {
            continue;
        }
        let mut copy = Document::clone(json);
        budget.next_document();
        for it in of_key {
            next_key(key.bytes, &it.path);
            let bytes = copy.as_bytes().len();
            with_room(cx, key, bytes, budget, |_| match copy.set(&it.path, &it.value, Condition::Always) {
                Err(error) if error.is_bad_path() => Ok(false),
                result => result,
            })?;
        }
        growth += copy.as_bytes().len().saturating_sub(held);
        cx.check_total_size(growth)?;
    }
    if growth > ordinary_growth(cx.words.byte_len()) { cx.reserve_growth(growth) } else { Ok(()) }
}

/// Turns to the next key of `JSON.MSET`. A static path sets one value, so it always gets credit, as in a pipeline.
fn next_key(key: &[u8], path: &Path<'_>) {
    if path.is_static() { path.budget().next_document() } else { path.budget().open(key) }
}

/// The error for setting any value at a path.
fn check_place(cx: &Ctx<'_>, key: Key<'_>, path: &Path<'_>) -> Result<(), ErrorReply> {
    next_key(key.bytes, path);
    if !path.is_root() {
        cx.store.peek_collection::<Json>(key).map_err(|_| WRONG_TYPE)?.ok_or(NOT_AT_ROOT)?.check_set(path)?;
    }
    Ok(())
}

pub(super) const MERGE: Command = Command {
    name: "JSON.MERGE",
    run: |cx, args| budgeted(cx, args, merge),
    summary: "Applies a merge patch (RFC 7396) to the values at a path.",
    args: &[EDITED_KEY, PATH, text("value")],
    ..GROWS
};

fn merge(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let (key, path, patch) = (args.key()?, next_path(cx, args, budget)?, next_text(cx, args)?);
    while !args.is_empty() {
        if !take_input_format(cx, args)? {
            return Err(ErrorReply::Syntax);
        }
    }
    writes::admit(cx, Intent::Patch)?;
    let patch = Assignment::new(cx, key, path, patch)?;
    let is_set = if patch.content == KeyContent::Missing {
        patch.apply(cx, Condition::Always, "json.merge")?
    } else {
        let change = |document: &mut Document| document.merge(&patch.path, &patch.value);
        edit_document(cx, key, budget, "json.merge", change, |is_set| *is_set)? == Some(true)
    };
    reply_whether_set(cx, is_set)
}

pub(super) const DEL: Command = Command {
    name: "JSON.DEL",
    run: |cx, args| budgeted(cx, args, del),
    summary: "Deletes the values at a path, and the key if that empties its document. Returns their number.",
    args: &[EDITED_KEY, PATH.optional()],
    ..WRITES
};

pub(super) const FORGET: Command = Command { name: "JSON.FORGET", summary: "Another name for JSON.DEL.", ..DEL };

fn del(cx: &mut Ctx<'_>, args: &mut Args<'_>, budget: &Budget<'_>) -> Outcome {
    let (key, path) = (args.key()?, optional_path(cx, args, budget)?);
    if path.is_root() {
        writes::admit(cx, Intent::Operation(key, KeyOperation::Delete))?;
    }
    let deleted = match content_of(cx, key, &path)? {
        KeyContent::Missing => {
            let changes = cx.store.changes();
            cache::remove_stale(cx, key);
            // What is left may be a string, which a replica would not delete for this command.
            if cx.store.changes() != changes {
                cx.replicate(&[b"DEL", key.bytes]);
            }
            0
        }
        content if path.is_root() => {
            cx.store.remove(key);
            cx.event(EventClass::Module, "json.del", key.bytes);
            if content == KeyContent::CachedRow {
                cx.replicate(&[b"DEL", key.bytes]);
            }
            1
        }
        _ => edit_document(cx, key, budget, "json.del", |document| document.delete(&path), |count| *count > 0)?
            .unwrap_or(0),
    };
    if deleted > 0
        && !budget.is_of_valkey()
        && matches!(cx.store.peek_collection::<Json>(key), Ok(Some(json)) if json.root().is_empty())
    {
        cx.store.remove(key);
    }
    cx.reply.count(deleted);
    REPLIED
}

pub(super) const PARSE: Command = Command {
    name: "CACHE.PARSE",
    flags: GROWS.flags.union(Flags::STRING),
    run: parse,
    summary: "Turns a string with JSON text into a document. Returns whether the key exists.",
    since: "Larder 0.1",
    group: CommandGroup::Cache,
    args: &[EDITED_KEY],
    ignores_extra_args: false,
    ..GROWS
};

/// Slot moves send it after the text of a document that is too large for one request.
fn parse(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let Some(entry) = string::peek(&mut cx.store, key)? else {
        cx.reply.int(0);
        return REPLIED;
    };
    let expiry = entry.expiry();
    let document = Document::parse_stored(string::value_bytes(entry.value(), &mut string::ValueBuffer::default()))
        .map_err(|error| ErrorReply::owned(format!("ERR the string is not JSON text: {error}")))?;
    cx.check_value_size(key, document.heap_bytes())?;
    let tags = cx.store.tags(key);
    cx.store.put_object(key, Object::Json(document.into()), expiry);
    cx.store.tag(key, tags.iter().map(|tag| &tag[..]));
    cx.event(EventClass::Module, "json.set", key.bytes);
    cx.replicate_to_larder(key, &[b"CACHE.PARSE", key.bytes]);
    cx.reply.int(1);
    REPLIED
}
