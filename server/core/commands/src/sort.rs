//! `SORT` and `SORT_RO`: sort a list, a set or a sorted set, optionally by the values of other keys.
//!
//! The elements are copied first, since patterns may refer to any key, including the collection itself. Then each
//! element gets its weight, the elements are sorted, and the `GET` patterns are resolved for the selected ones.

use super::*;
use crate::key_type::ReplacedValue;
use larder_base::number::Digits;
use larder_operations::key_events::EmitEvents;
use larder_operations::recording::Replicate;
use larder_store::Key;
use larder_types::list::{List, ListEnd};
use larder_types::object::CollectionType;

mod order;
mod pattern;

use order::{SortBy, SortElements};
use pattern::SortPattern;

pub const COMMANDS: &[Command] = &[SORT, SORT_RO];

const SORTED: KeySpec = KeySpec::range_of(1, 0, &["RO", "access"]);

/// The keys that the `BY` and `GET` patterns refer to. They depend on the elements.
const PATTERN_KEYS: KeySpec = KeySpec {
    begin: BeginSearch::Unknown { last_after: None, options: &[] },
    find: FindKeys::Unknown,
    flags: &["RO", "access"],
};

const STORED: KeySpec = KeySpec {
    begin: BeginSearch::Unknown { last_after: Some("STORE"), options: &[("BY", 1), ("GET", 1), ("LIMIT", 2)] },
    find: FindKeys::Unknown,
    flags: &["OW", "update"],
};

const BY: Arg = pattern("by-pattern").after("BY").optional().shown_as("pattern");
const LIMIT: Arg = block("limit", &[int("offset"), int("count")]).after("LIMIT").optional();
const GET: Arg = pattern("get-pattern").after("GET").optional().many_tokens().shown_as("pattern");
const ORDER: Arg = one_of("order", &[token("asc", "ASC"), token("desc", "DESC")]).optional();
const SORTING: Arg = token("sorting", "ALPHA").optional();

const SORT: Command = Command {
    name: "SORT",
    run: |cx, args| sort(cx, args, true),
    summary: "Sorts the elements of a list, a set or a sorted set. Can store the result.",
    complexity: "O(N+M*log(M)) for N elements of which M are returned",
    args: &[
        key("key", KeyAccess::Read),
        BY,
        LIMIT,
        GET,
        ORDER,
        SORTING,
        key("destination", KeyAccess::Write).after("STORE").optional(),
    ],
    flags: Flags::WRITE
        .union(Flags::DENYOOM)
        .union(Flags::MOVABLEKEYS)
        .union(Flags::DANGEROUS)
        .union(Flags::UNGROUPED)
        .union(Flags::COLLECTIONS)
        .union(Flags::CHECKS_PERMISSIONS),
    specs: &[SORTED, PATTERN_KEYS, STORED],
    scope: LockScope::AllKeysIfRepeated(&[("BY", 0), ("GET", 0), ("STORE", 1)]),
    ..COMMAND
};

const SORT_RO: Command = Command {
    name: "SORT_RO",
    run: |cx, args| sort(cx, args, false),
    summary: "Sorts the elements of a list, a set or a sorted set.",
    since: "7.0.0",
    args: &[key("key", KeyAccess::Read), BY, LIMIT, GET, ORDER, SORTING],
    flags: SORT.flags.difference(Flags::WRITE.union(Flags::DENYOOM)).union(Flags::READONLY),
    specs: &[SORTED, PATTERN_KEYS],
    scope: LockScope::AllKeysIfRepeated(&[("BY", 0), ("GET", 0)]),
    ..SORT
};

const CROSS_SLOT_BY: ErrorReply = ErrorReply::text(
    "ERR BY option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.",
);

const CROSS_SLOT_GET: ErrorReply = ErrorReply::text(
    "ERR GET option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.",
);

const DENIED_BY: ErrorReply = ErrorReply::text("ERR BY option of SORT denied due to insufficient ACL permissions.");

const DENIED_GET: ErrorReply = ErrorReply::text("ERR GET option of SORT denied due to insufficient ACL permissions.");

/// The options after the key.
struct SortOptions<'a> {
    by: SortBy<'a>,
    /// Whether any `BY` had no star. A later `BY` does not revert this.
    unsorted: bool,
    alpha: bool,
    descending: bool,
    offset: i64,
    /// The maximum number of elements. A negative count means all.
    count: i64,
    get: Vec<SortPattern<'a>>,
    destination: Option<Key<'a>>,
}

impl<'a> SortOptions<'a> {
    /// Parses the options. In a cluster, `slot` is the slot that all keys must be in. `may_read_all` says whether the
    /// user may read every key, as patterns can lead to any.
    fn parse(
        args: &mut Args<'a>,
        may_store: bool,
        slot: Option<u16>,
        may_read_all: bool,
    ) -> Result<SortOptions<'a>, ErrorReply> {
        let mut options = SortOptions {
            by: SortBy::Element,
            unsorted: false,
            alpha: false,
            descending: false,
            offset: 0,
            count: -1,
            get: Vec::new(),
            destination: None,
        };
        while !args.is_empty() {
            if args.take("ASC") {
                options.descending = false;
            } else if args.take("DESC") {
                options.descending = true;
            } else if args.take("ALPHA") {
                options.alpha = true;
            } else if args.len() > 2 && args.take("LIMIT") {
                (options.offset, options.count) = (args.int()?, args.int()?);
            } else if may_store && args.len() > 1 && args.take("STORE") {
                options.destination = Some(args.key()?);
            } else if args.len() > 1 && args.take("BY") {
                let pattern = args.word()?;
                if pattern.contains(&b'*') && slot.is_some_and(|slot| pattern::slot(pattern) != Some(slot)) {
                    return Err(CROSS_SLOT_BY);
                }
                if pattern.contains(&b'*') && !may_read_all {
                    return Err(DENIED_BY);
                }
                options.by = SortBy::Pattern(SortPattern::parse(pattern));
                options.unsorted |= !pattern.contains(&b'*');
            } else if args.len() > 1 && args.take("GET") {
                let pattern = args.word()?;
                if pattern != b"#" && slot.is_some_and(|slot| pattern::slot(pattern) != Some(slot)) {
                    return Err(CROSS_SLOT_GET);
                }
                if !may_read_all {
                    return Err(DENIED_GET);
                }
                options.get.push(SortPattern::parse(pattern));
            } else {
                return Err(ErrorReply::Syntax);
            }
        }
        Ok(options)
    }
}

impl SortOptions<'_> {
    fn has_patterns(&self) -> bool {
        matches!(self.by, SortBy::Pattern(_)) || !self.get.is_empty()
    }
}

fn sort(cx: &mut Ctx<'_>, args: &mut Args<'_>, may_store: bool) -> Outcome {
    let key = args.key()?;
    let slot = cx.engine.cluster.is_on().then_some(key.place.slot);
    let may_read_all = !cx.session.is_restricted() || cx.session.user.reads_all_keys(cx.info, cx.words, cx.session.db);
    let options = SortOptions::parse(args, may_store, slot, may_read_all)?;
    let rows = rows(cx, key, &options)?;
    match options.destination {
        None => reply(cx, &rows, &options.get),
        Some(destination) => {
            store(cx, &rows, &options.get, destination)?;
            if cx.is_recorded() && options.has_patterns() {
                replicate_stored(cx, destination)?;
            }
        }
    }
    REPLIED
}

/// Replicates the stored list. Replicas may still have values and fields that have expired here, so they cannot repeat the
/// command.
fn replicate_stored(cx: &Ctx<'_>, destination: Key<'_>) -> Result<(), ErrorReply> {
    cx.replicate(&[b"DEL", destination.bytes]);
    if let Some(list) = cx.store.peek_collection::<List>(destination)? {
        let elements: Vec<Vec<u8>> = list.iter().map(|element| element.text(&mut Digits::new()).to_vec()).collect();
        let head = [&b"RPUSH"[..], destination.bytes].into_iter();
        cx.replicate(&head.chain(elements.iter().map(Vec::as_slice)).collect::<Vec<&[u8]>>());
    }
    Ok(())
}

/// The selected elements in their order.
fn rows(cx: &mut Ctx<'_>, key: Key<'_>, options: &SortOptions<'_>) -> Result<SortElements, ErrorReply> {
    let Some(entry) = cx.store.get(key) else { return Ok(SortElements::default()) };
    let object = entry.object().ok_or(ErrorReply::WrongType)?;
    let range = order::range(object.len(), options.offset, options.count);
    // A stored result must be the same on every node, and that of a script at every run. But sets have no order, so they
    // are sorted by bytes.
    let must_repeat = options.destination.is_some() || cx.session.in_script();
    let by_bytes = options.unsorted && must_repeat && order::is_set(object);
    if options.unsorted && !by_bytes {
        return SortElements::unsorted(object, range, options.descending);
    }
    let mut rows = SortElements::all(object)?;
    let by = if by_bytes { SortBy::Element } else { options.by };
    let alpha = options.alpha || by_bytes;
    rows.weigh(cx, by, alpha)?;
    rows.sort(range, alpha, options.descending);
    Ok(rows)
}

fn reply(cx: &mut Ctx<'_>, rows: &SortElements, get: &[SortPattern<'_>]) {
    cx.reply.array(rows.len() * get.len().max(1));
    let mut name = Vec::new();
    for element in rows.iter() {
        if cx.reply.is_cut() {
            return;
        }
        if get.is_empty() {
            cx.reply.bulk(element);
        }
        for pattern in get {
            match pattern.resolve(&mut cx.store, cx.engine, element, &mut name) {
                Some(found) => found.reply(cx.reply),
                None => cx.reply.null(),
            }
        }
    }
}

/// Stores the result as a list. Missing values become empty strings.
///
/// # Errors
///
/// If the list cannot fit. Patterns may repeat one value many times.
fn store(
    cx: &mut Ctx<'_>,
    rows: &SortElements,
    get: &[SortPattern<'_>],
    destination: Key<'_>,
) -> Result<(), ErrorReply> {
    let limit = Some(cx.engine.store.memory_max()).filter(|bytes| *bytes > 0 && !cx.session.is_primary());
    let mut room = limit.unwrap_or(u64::MAX);
    let limits = cx.engine.limits.of_list();
    let (mut list, mut name, mut text) = (List::new(), Vec::new(), Vec::new());
    if get.is_empty() {
        list.push(ListEnd::Tail, rows.iter(), &limits);
    }
    for (element, pattern) in rows.iter().flat_map(|element| get.iter().map(move |pattern| (element, pattern))) {
        text.clear();
        if let Some(found) = pattern.resolve(&mut cx.store, cx.engine, element, &mut name) {
            found.append_to(&mut text);
        }
        // Even an empty element takes two bytes.
        room = room.checked_sub(text.len() as u64 + 2).ok_or(ErrorReply::OutOfMemory)?;
        list.push(ListEnd::Tail, std::iter::once(&text[..]), &limits);
    }
    let len = list.len();
    if len > 0 {
        let object = list.into_object();
        cx.check_value_size(destination, object.bytes())?;
        let replaced = ReplacedValue::of(cx, destination);
        cx.store.put_object(destination, object, None);
        replaced.notify(cx, cx.session.db, destination);
        cx.event(EventClass::List, "sortstore", destination.bytes);
    } else {
        let was_there = cx.store.remove(destination);
        cx.event_if(was_there, EventClass::Generic, "del", destination.bytes);
    }
    cx.reply.count(len);
    Ok(())
}

#[cfg(test)]
mod tests;
