//! Bloom filters: sets with false positives but no false negatives. Commands and replies are those of the RedisBloom
//! module. `types/bloom` has the filters themselves.

use super::*;
use larder_base::number::{parse_f64, parse_i64};
use larder_operations::key_events::EmitEvents;
use larder_persist::rdb;
use larder_store::{Edit, Key};
use larder_types::bloom::{
    Bloom, BloomError, CAPACITY_DEFAULT, ERROR_RATE_DEFAULT, EXPANSION_DEFAULT, EXPANSION_MAX, HashScheme, ItemHashes,
};
use larder_types::object::CollectionType;

pub const COMMANDS: &[Command] = &[ADD, CARD, EXISTS, INFO, INSERT, LOADCHUNK, MADD, MEXISTS, RESERVE, SCANDUMP];

/// The version in which Redis included the module.
const BF: Command = Command { group: CommandGroup::Bf, since: "8.0.0", operation: KeyOperation::Counter, ..COMMAND };

const WRITES: Flags = Flags::WRITE.union(Flags::DENYOOM);

/// The maximum size of a chunk of `BF.SCANDUMP`. It is copied under a lock.
const CHUNK_MAX: usize = 1 << 20;

const NOT_FOUND: ErrorReply = ErrorReply::text("ERR not found");
const BAD_DATA: ErrorReply = ErrorReply::text("ERR received bad data");

/// The options for creating a filter.
struct BloomOptions {
    capacity: u64,
    error_rate: f64,
    expansion: Option<u32>,
    creates: bool,
}

impl Default for BloomOptions {
    fn default() -> BloomOptions {
        BloomOptions {
            capacity: CAPACITY_DEFAULT,
            error_rate: ERROR_RATE_DEFAULT,
            expansion: Some(EXPANSION_DEFAULT),
            creates: true,
        }
    }
}

const RESERVE: Command = Command {
    name: "BF.RESERVE",
    run: reserve,
    summary: "Creates an empty Bloom filter with an error rate and a capacity.",
    args: &[
        key("key", KeyAccess::Write),
        double("error_rate"),
        int("capacity"),
        int("expansion").after("EXPANSION").optional(),
        token("nonscaling", "NONSCALING").optional(),
    ],
    flags: WRITES,
    ..BF
};

fn reserve(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let error_rate = parse_f64(args.word()?).ok_or(ErrorReply::text("ERR bad error rate"))?;
    if !(error_rate > 0.0 && error_rate < 1.0) {
        return Err(ErrorReply::text("ERR (0 < error rate range < 1)"));
    }
    let capacity = parse_i64(args.word()?).ok_or(ErrorReply::text("ERR bad capacity"))?;
    if capacity <= 0 {
        return Err(ErrorReply::text("ERR (capacity should be larger than 0)"));
    }
    let (mut expansion, mut scales) = (None, true);
    while !args.is_empty() {
        if args.take("NONSCALING") {
            scales = false;
        } else if args.take("EXPANSION") {
            let word = args.word().map_err(|_| ErrorReply::text("ERR no expansion"))?;
            expansion = Some(parse_expansion(word, ErrorReply::text("ERR bad expansion"))?);
        } else {
            return Err(ErrorReply::Syntax);
        }
    }
    if !scales && expansion.is_some() {
        return Err(ErrorReply::text("Nonscaling filters cannot expand"));
    }
    if cx.store.peek_collection::<Bloom>(key)?.is_some() {
        return Err(ErrorReply::text("ERR item exists"));
    }
    let expansion = if scales { expansion.unwrap_or(Some(EXPANSION_DEFAULT)) } else { None };
    create(cx, key, Bloom::reserve(capacity as u64, error_rate, expansion)?)?;
    cx.reply.ok();
    REPLIED
}

/// Parses the growth factor. `None` means that the filter does not grow.
fn parse_expansion(word: &[u8], refusal: ErrorReply) -> Result<Option<u32>, ErrorReply> {
    let number = parse_i64(word).ok_or(refusal)?;
    match u32::try_from(number) {
        Ok(0) => Ok(None),
        Ok(number @ 1..=EXPANSION_MAX) => Ok(Some(number)),
        _ => Err(ErrorReply::owned(format!("ERR expansion must be in the range [0, {EXPANSION_MAX}]"))),
    }
}

/// Creates a filter under a missing key, unless it cannot fit once all its blocks are allocated.
fn create(cx: &mut Ctx<'_>, key: Key<'_>, bloom: Bloom) -> Result<(), ErrorReply> {
    cx.check_value_size(key, bloom.bit_bytes() as usize)?;
    cx.event(EventClass::New, "new", key.bytes);
    cx.store.put_object(key, bloom.into_object(), None);
    Ok(())
}

const ADD: Command = Command {
    name: "BF.ADD",
    run: add,
    summary: "Adds an item to a Bloom filter, creating it if needed. Returns whether the item was new.",
    complexity: "O(K) for K hashes of an item",
    args: &[key("key", KeyAccess::Update), text("item")],
    flags: WRITES,
    ..BF
};

fn add(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let item = ItemHashes::of(args.word()?);
    let is_recorded = cx.session.is_primary();
    let mut filter = open(cx, key, &BloomOptions::default())?;
    let is_new = !filter.contains(item);
    if is_new && let Err(error) = filter.add(item) {
        filter.unchanged();
        // Append-only files of earlier versions have the commands that a full filter has refused.
        if !is_recorded {
            return Err(error.into());
        }
    }
    drop(filter);
    cx.reply.bool(is_new);
    REPLIED
}

/// Opens the filter of a key for writing. Creates it if it is missing, unless `NOCREATE` is set.
fn open<'c>(cx: &'c mut Ctx<'_>, key: Key<'_>, options: &BloomOptions) -> Result<Edit<'c, Bloom>, ErrorReply> {
    if cx.store.peek_collection::<Bloom>(key)?.is_none() {
        if !options.creates {
            return Err(NOT_FOUND);
        }
        create(cx, key, Bloom::reserve(options.capacity, options.error_rate, options.expansion)?)?;
    }
    // The new filter may exceed the memory limit and be evicted at once.
    cx.store.open(key)?.ok_or(ErrorReply::OutOfMemory)
}

const MADD: Command = Command {
    name: "BF.MADD",
    run: |cx, args| {
        let key = args.key()?;
        add_all(cx, key, args, &BloomOptions::default())
    },
    summary: "Adds items to a Bloom filter, creating it if needed. Returns for each whether it was new.",
    complexity: "O(K * N) for N items with K hashes each",
    args: &[key("key", KeyAccess::Update), text("item").many()],
    flags: WRITES,
    ..BF
};

const INSERT: Command = Command {
    name: "BF.INSERT",
    run: insert,
    summary: "Adds items to a Bloom filter, creating it with the given options if needed. Returns for each whether it \
              was new.",
    complexity: "O(K * N) for N items with K hashes each",
    args: &[
        key("key", KeyAccess::Update),
        int("capacity").after("CAPACITY").optional(),
        double("error").after("ERROR").optional(),
        int("expansion").after("EXPANSION").optional(),
        token("nocreate", "NOCREATE").optional(),
        token("nonscaling", "NONSCALING").optional(),
        text("item").after("ITEMS").many(),
    ],
    flags: WRITES,
    ..BF
};

fn insert(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let mut options = BloomOptions::default();
    while !args.take("ITEMS") {
        if args.take("NOCREATE") {
            options.creates = false;
        } else if args.take("NONSCALING") {
            options.expansion = None;
        } else if args.take("CAPACITY") {
            let capacity = parse_i64(option_value(cx, args)?).ok_or(ErrorReply::text("Bad capacity"))?;
            options.capacity = u64::try_from(capacity).unwrap_or(0);
        } else if args.take("ERROR") {
            options.error_rate = parse_f64(option_value(cx, args)?).ok_or(ErrorReply::text("Bad error rate"))?;
        } else if args.take("EXPANSION") {
            options.expansion = parse_expansion(option_value(cx, args)?, ErrorReply::text("Bad expansion"))?;
        } else if args.is_empty() {
            return Err(ErrorReply::Arity(cx.name().into()));
        } else {
            return Err(ErrorReply::text("Unknown argument received"));
        }
    }
    if args.is_empty() {
        return Err(ErrorReply::Arity(cx.name().into()));
    }
    if options.capacity == 0 || !(options.error_rate > 0.0 && options.error_rate < 1.0) {
        return Err(ErrorReply::text("Bad argument received"));
    }
    add_all(cx, key, args, &options)
}

/// The value of an option.
fn option_value<'a>(cx: &Ctx<'_>, args: &mut Args<'a>) -> Result<&'a [u8], ErrorReply> {
    args.word().map_err(|_| ErrorReply::Arity(cx.name().into()))
}

/// Adds all remaining arguments. If the filter is full, the reply ends with an error for the first item that does not
/// fit.
fn add_all(cx: &mut Ctx<'_>, key: Key<'_>, args: &mut Args<'_>, options: &BloomOptions) -> Outcome {
    let mut results = Vec::with_capacity(args.len());
    let mut filter = open(cx, key, options)?;
    let mut refusal = None;
    for item in args.rest().map(ItemHashes::of) {
        let is_new = !filter.contains(item);
        if is_new && let Err(error) = filter.add(item) {
            refusal = Some(ErrorReply::from(error));
            break;
        }
        results.push(is_new);
    }
    drop(filter);
    cx.reply.array(results.len() + usize::from(refusal.is_some()));
    results.into_iter().for_each(|is_new| cx.reply.bool(is_new));
    refusal.iter().for_each(|error| cx.reply.error(error));
    REPLIED
}

const EXISTS: Command = Command {
    name: "BF.EXISTS",
    run: |cx, args| {
        let key = args.key()?;
        exists(cx, key, args)
    },
    summary: "Returns whether an item may be in a Bloom filter. False positives are possible, false negatives are not.",
    complexity: "O(K) for K hashes of an item",
    args: &[key("key", KeyAccess::Read), text("item")],
    flags: Flags::READONLY,
    ..BF
};

const MEXISTS: Command = Command {
    name: "BF.MEXISTS",
    run: |cx, args| {
        let key = args.key()?;
        cx.reply.array(args.len());
        exists(cx, key, args)
    },
    summary: "Returns for each of several items whether it may be in a Bloom filter.",
    complexity: "O(K * N) for N items with K hashes each",
    args: &[key("key", KeyAccess::Read), text("item").many()],
    flags: Flags::READONLY,
    ..BF
};

fn exists(cx: &mut Ctx<'_>, key: Key<'_>, args: &mut Args<'_>) -> Outcome {
    let filter = cx.store.read::<Bloom>(key)?;
    for item in args.rest() {
        cx.reply.bool(filter.is_some_and(|filter| filter.contains(ItemHashes::of(item))));
    }
    if filter.is_none() {
        cx.event_miss(key);
    }
    REPLIED
}

const CARD: Command = Command {
    name: "BF.CARD",
    run: card,
    summary: "Returns the number of distinct items that were added to a Bloom filter.",
    args: &[key("key", KeyAccess::Read)],
    flags: Flags::READONLY,
    ..BF
};

fn card(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let items = cx.store.read::<Bloom>(key)?.map(Bloom::len);
    if items.is_none() {
        cx.event_miss(key);
    }
    cx.reply.int(items.unwrap_or(0) as i64);
    REPLIED
}

const INFO: Command = Command {
    name: "BF.INFO",
    run: info,
    summary: "Returns information about a Bloom filter.",
    args: &[
        key("key", KeyAccess::Read),
        one_of(
            "single_value",
            &[
                token("capacity", "CAPACITY"),
                token("size", "SIZE"),
                token("filters", "FILTERS"),
                token("items", "ITEMS"),
                token("expansion", "EXPANSION"),
            ],
        )
        .optional(),
    ],
    flags: Flags::READONLY,
    ..BF
};

/// A field of `BF.INFO`: its option, its name in the reply, and its value.
type InfoField = (&'static str, &'static str, fn(&Bloom) -> Option<u64>);

const INFO_FIELDS: [InfoField; 5] = [
    ("CAPACITY", "Capacity", |filter| Some(filter.capacity())),
    ("SIZE", "Size", |filter| Some(size(filter))),
    ("FILTERS", "Number of filters", |filter| Some(filter.layers().len() as u64)),
    ("ITEMS", "Number of items inserted", |filter| Some(filter.len())),
    ("EXPANSION", "Expansion rate", |filter| filter.expansion().map(u64::from)),
];

/// The size as RedisBloom computes it from its own structures. `MEMORY USAGE` returns the actual size.
fn size(filter: &Bloom) -> u64 {
    32 + 64 * filter.layers().len() as u64 + filter.bit_bytes()
}

fn info(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    if args.len() > 1 {
        return Err(ErrorReply::Arity(cx.name().into()));
    }
    let filter = cx.store.read::<Bloom>(key)?.ok_or(NOT_FOUND)?;
    if let Some(word) = args.peek() {
        let field = INFO_FIELDS.iter().find(|(name, ..)| name.as_bytes().eq_ignore_ascii_case(word));
        let (_, _, fact) = field.ok_or(ErrorReply::text("ERR Invalid information value"))?;
        cx.reply.array(1);
        write_number(cx.reply, fact(filter));
        return REPLIED;
    }
    cx.reply.map(INFO_FIELDS.len());
    for (_, name, fact) in INFO_FIELDS {
        cx.reply.simple(name);
        write_number(cx.reply, fact(filter));
    }
    REPLIED
}

fn write_number(reply: &mut Reply, fact: Option<u64>) {
    match fact {
        Some(number) => reply.int(i64::try_from(number).unwrap_or(i64::MAX)),
        None => reply.null(),
    }
}

const SCANDUMP: Command = Command {
    name: "BF.SCANDUMP",
    run: scandump,
    summary: "Returns a chunk of a Bloom filter for BF.LOADCHUNK, and the next iterator. Start with 0. The last \
              iterator is 0.",
    complexity: "O(N) for a chunk of N bytes",
    args: &[key("key", KeyAccess::Read), int("iterator")],
    flags: Flags::READONLY,
    ..BF
};

fn scandump(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let from = parse_i64(args.word()?).ok_or(ErrorReply::text("ERR Second argument must be numeric"))?;
    let filter = cx.store.read::<Bloom>(key)?.ok_or(NOT_FOUND)?;
    if filter.hash_scheme() == HashScheme::Independent {
        // RedisBloom would accept the chunks but compute other bit positions.
        return Err(ErrorReply::text(
            "ERR guard filters are incompatible with RedisBloom: use DUMP and RESTORE to copy one to another Larder",
        ));
    }
    cx.reply.array(2);
    if from == 0 {
        cx.reply.int(1);
        cx.reply.bulk(&rdb::scandump_header(filter));
        return REPLIED;
    }
    let at = u64::try_from(from).ok().and_then(|from| from.checked_sub(1));
    let mut chunk = Vec::new();
    if let Some((layer, inner)) = at.and_then(|at| filter.layer_at(at)) {
        for part in layer.bytes_from(inner) {
            chunk.extend_from_slice(&part[..part.len().min(CHUNK_MAX - chunk.len())]);
        }
    }
    cx.reply.int(if chunk.is_empty() { 0 } else { from + chunk.len() as i64 });
    cx.reply.bulk(&chunk);
    REPLIED
}

const LOADCHUNK: Command = Command {
    name: "BF.LOADCHUNK",
    run: loadchunk,
    summary: "Restores a chunk of a Bloom filter from BF.SCANDUMP. The first chunk creates the filter.",
    complexity: "O(N) for a chunk of N bytes",
    args: &[key("key", KeyAccess::Update), int("iterator"), text("data")],
    flags: WRITES,
    ..BF
};

fn loadchunk(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let end = parse_i64(args.word()?).ok_or(ErrorReply::text("ERR Second argument must be numeric"))?;
    let data = args.word()?;
    let is_there = cx.store.peek_collection::<Bloom>(key)?.is_some();
    match is_there {
        false if end == 1 => {
            let filter = rdb::from_scandump_header(data).map_err(|error| match error {
                BloomError::Invalid => BAD_DATA,
                error => error.into(),
            })?;
            create(cx, key, filter)?;
        }
        false => return Err(NOT_FOUND),
        true => {
            // The iterator is the offset after the chunk, counted from 1.
            let at = end.checked_sub(data.len() as i64).and_then(|start| u64::try_from(start - 1).ok());
            let at = at.filter(|_| !data.is_empty()).ok_or(BAD_DATA)?;
            let mut filter = cx.store.open::<Bloom>(key)?.ok_or(NOT_FOUND)?;
            if filter.layer_at(at).is_none() {
                return Err(ErrorReply::text("ERR invalid offset - no link found"));
            }
            filter.write(at, data).map_err(|_| ErrorReply::text("ERR invalid chunk - Too big for current filter"))?;
        }
    }
    cx.reply.ok();
    REPLIED
}

#[cfg(test)]
mod tests;
