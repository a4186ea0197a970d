//! HyperLogLog: strings that estimate the number of distinct elements. `types/hll` has the algorithm.

use super::string::{ValueBuffer, peek, read, value_bytes};
use super::*;
use larder_operations::key_events::EmitEvents;
use larder_store::{Key, NewValue};
use larder_types::hll::{self, Encoding, HllUnion};

pub const COMMANDS: &[Command] = &[PFADD, PFCOUNT, PFDEBUG, PFMERGE, PFSELFTEST];

const HLL: Command = Command { group: CommandGroup::HyperLogLog, since: "2.8.9", ..COMMAND };

const PFADD: Command = Command {
    name: "PFADD",
    run: pfadd,
    summary: "Adds elements to a HyperLogLog, creating it if needed. Returns whether its estimate may have changed.",
    complexity: "O(1) for each element",
    args: &[key("key", KeyAccess::Update), text("element").optional().many()],
    flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RW", "insert"]),
    operation: KeyOperation::Counter,
    ..HLL
};

fn pfadd(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let Some(entry) = peek(&mut cx.store, key)? else {
        return add_to_new(cx, key, args);
    };
    let (mut text, expiry) = (ValueBuffer::default(), entry.expiry());
    let counter = value_bytes(entry.value(), &mut text);
    let encoding = hll::encoding(counter)?;
    // Most elements do not change a counter. In that case it is neither copied nor written.
    while let Some(element) = args.peek() {
        if hll::would_change(counter, element)? {
            break;
        }
        args.word()?;
    }
    if args.is_empty() {
        cx.reply.int(0);
        return REPLIED;
    }
    match encoding {
        Encoding::Sparse => {
            let mut counter = counter.to_vec();
            add_all(cx, &mut counter, args)?;
            rewrite(cx, key, &mut counter, expiry);
        }
        Encoding::Dense if add_in_place(cx, key, args.clone()) => cx.event(EventClass::String, "pfadd", key.bytes),
        Encoding::Dense => return add_to_new(cx, key, args),
    }
    cx.reply.int(1);
    REPLIED
}

/// Creates a counter, even without elements. Creating it counts as a change.
fn add_to_new(cx: &mut Ctx<'_>, key: Key<'_>, args: &mut Args<'_>) -> Outcome {
    let mut counter = hll::new();
    hll::invalidate(&mut counter);
    add_all(cx, &mut counter, args)?;
    rewrite(cx, key, &mut counter, None);
    cx.reply.int(1);
    REPLIED
}

/// Stores a changed or new counter. The key keeps its tags.
fn rewrite(cx: &mut Ctx<'_>, key: Key<'_>, counter: &mut Vec<u8>, expiry: Option<u64>) {
    cx.event_if_new(key);
    cx.store.rewrite(key, NewValue::built(counter), expiry);
    cx.event(EventClass::String, "pfadd", key.bytes);
}

fn add_all(cx: &Ctx<'_>, counter: &mut Vec<u8>, args: &mut Args<'_>) -> Result<(), ErrorReply> {
    let sparse_bytes_max = cx.engine.limits.hll_sparse_max();
    for element in args.rest() {
        hll::add(counter, element, sparse_bytes_max)?;
    }
    Ok(())
}

/// Updates a dense counter in place. Returns `false` if the write evicted the counter itself.
fn add_in_place(cx: &mut Ctx<'_>, key: Key<'_>, mut args: Args<'_>) -> bool {
    cx.store.edit(key, 0, &|touch| touch(0..usize::MAX), |counter| {
        for element in args.rest() {
            hll::add_dense(counter, element).expect("the encoding was checked");
        }
    })
}

const PFCOUNT: Command = Command {
    name: "PFCOUNT",
    run: pfcount,
    summary: "Returns the estimated number of distinct elements in one or several HyperLogLogs.",
    complexity: "O(1) for one key, O(N) with a large constant for N keys",
    args: &[key("key", KeyAccess::Read).many()],
    flags: Flags::READONLY.union(Flags::MAY_REPLICATE),
    // PFCOUNT caches the estimate in the counter of a single key.
    spec_flags: KeySpecFlags::Flags(&["RW", "access"]),
    ..HLL
};

fn pfcount(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let estimate = if args.len() == 1 { count_one(cx, args.key()?)? } else { count_union(cx, args)? };
    cx.reply.int(estimate as i64);
    REPLIED
}

fn count_one(cx: &mut Ctx<'_>, key: Key<'_>) -> Result<u64, ErrorReply> {
    let Some(entry) = read(&mut cx.store, key)? else {
        cx.event_miss(key);
        return Ok(0);
    };
    if let Some(estimate) = hll::cached(value_bytes(entry.value(), &mut ValueBuffer::default()))? {
        return Ok(estimate);
    }
    let mut counted = Ok((0, false));
    cx.store.edit_if(key, 0, &|touch| touch(0..usize::MAX), |counter| {
        counted = hll::count(counter);
        matches!(counted, Ok((_, true)))
    });
    Ok(counted?.0)
}

fn count_union(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Result<u64, ErrorReply> {
    let mut union = HllUnion::default();
    while !args.is_empty() {
        add_key(cx, &mut union, args.key()?)?;
    }
    Ok(union.estimate())
}

/// Merges the counter of a key into a union, if the key exists.
fn add_key(cx: &mut Ctx<'_>, union: &mut HllUnion, key: Key<'_>) -> Result<(), ErrorReply> {
    match read(&mut cx.store, key)? {
        Some(entry) => union.add(value_bytes(entry.value(), &mut ValueBuffer::default()))?,
        None => cx.event_miss(key),
    }
    Ok(())
}

const PFMERGE: Command = Command {
    name: "PFMERGE",
    run: pfmerge,
    summary: "Merges several HyperLogLogs into one, creating it if needed.",
    complexity: "O(N) with a large constant for N counters",
    args: &[key("destkey", KeyAccess::Update), key("sourcekey", KeyAccess::Read).optional().many()],
    flags: Flags::WRITE.union(Flags::DENYOOM),
    spec_flags: KeySpecFlags::Each(&[&["RW", "access", "insert"], &["RO", "access"]]),
    operation: KeyOperation::Counter,
    ..HLL
};

fn pfmerge(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let dest = args.clone().key()?;
    let mut union = HllUnion::default();
    while !args.is_empty() {
        add_key(cx, &mut union, args.key()?)?;
    }
    let sparse_bytes_max = cx.engine.limits.hll_sparse_max();
    let (merged, expiry) = match peek(&mut cx.store, dest)? {
        Some(entry) => (
            hll::merge(value_bytes(entry.value(), &mut ValueBuffer::default()), union, sparse_bytes_max),
            entry.expiry(),
        ),
        None => (hll::merge(&hll::new(), union, sparse_bytes_max), None),
    };
    let mut counter = merged?;
    rewrite(cx, dest, &mut counter, expiry);
    cx.reply.ok();
    REPLIED
}

const PFDEBUG: Command = Command {
    name: "PFDEBUG",
    run: pfdebug,
    summary: "Inspects a HyperLogLog, for testing.",
    complexity: "N/A",
    args: &[text("subcommand"), key("key", KeyAccess::Update)],
    flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::ADMIN),
    spec_flags: KeySpecFlags::Flags(&["RW", "access"]),
    ..HLL
};

fn pfdebug(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let name = args.word()?;
    let key = args.key()?;
    let entry = peek(&mut cx.store, key)?.ok_or(ErrorReply::text("ERR The specified key does not exist"))?;
    let mut text = ValueBuffer::default();
    let counter = value_bytes(entry.value(), &mut text);
    let encoding = hll::encoding(counter)?;
    match name.to_ascii_uppercase().as_slice() {
        b"ENCODING" => cx.reply.simple(encoding.name()),
        b"DECODE" => {
            let runs = hll::decode(counter)?.ok_or(ErrorReply::text("ERR HLL encoding is not sparse"))?;
            cx.reply.text(&runs);
        }
        b"GETREG" => {
            let registers = hll::registers(counter)?;
            make_dense(cx, key)?;
            cx.reply.array(registers.len());
            registers.iter().for_each(|&count| cx.reply.int(i64::from(count)));
        }
        b"TODENSE" => {
            let is_changed = make_dense(cx, key)?;
            cx.reply.int(i64::from(is_changed));
        }
        _ => return Err(unknown(name)),
    }
    REPLIED
}

fn unknown(name: &[u8]) -> ErrorReply {
    ErrorReply::Bytes([b"ERR Unknown PFDEBUG subcommand '", name, b"'"].concat())
}

/// Converts the counter of a key to the dense encoding. Returns whether it was sparse.
fn make_dense(cx: &mut Ctx<'_>, key: Key<'_>) -> Result<bool, ErrorReply> {
    let Some(entry) = peek(&mut cx.store, key)? else { return Ok(false) };
    let expiry = entry.expiry();
    let mut counter = value_bytes(entry.value(), &mut ValueBuffer::default()).to_vec();
    let is_changed = hll::make_dense(&mut counter)?;
    if is_changed {
        cx.store.rewrite(key, NewValue::built(&mut counter), expiry);
    }
    Ok(is_changed)
}

const PFSELFTEST: Command = Command {
    name: "PFSELFTEST",
    reach: Some(Reach::ThisNode),
    run: pfselftest,
    summary: "Checks the accuracy of estimates with a million numbers.",
    complexity: "N/A",
    flags: Flags::ADMIN,
    ..HLL
};

fn pfselftest(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    hll::self_test().map_err(|failure| ErrorReply::owned(format!("ERR TESTFAILED {failure}")))?;
    cx.reply.ok();
    REPLIED
}

#[cfg(test)]
mod tests;
