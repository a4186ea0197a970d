//! Bitmaps: strings as arrays of bits. `bitmap/field` has the integers of BITFIELD. `types/bits` has the operations on
//! bytes.
//!
//! Values are read in place, slice by slice.

mod field;

use super::string::{ValueBuffer, peek, read, value_bytes, value_slices, write};
use super::*;
use larder_base::number::parse_i64;
use larder_operations::key_events::EmitEvents;
use larder_store::{CacheEntry, NewValue, ValueRef};
use larder_types::bits::{self, BitOp, BitOpResult, BitRange, BitRangeUnit};

pub const COMMANDS: &[Command] = &[BITCOUNT, field::BITFIELD, field::BITFIELD_RO, BITOP, BITPOS, GETBIT, SETBIT];

const BITMAP: Command = Command { group: CommandGroup::Bitmap, ..COMMAND };

const UNITS: Arg = one_of("unit", &[token("byte", "BYTE"), token("bit", "BIT")]).optional().since("7.0.0");

const GETBIT: Command = Command {
    name: "GETBIT",
    run: getbit,
    summary: "Returns the bit at an offset of a string.",
    since: "2.2.0",
    args: &[key("key", KeyAccess::Read), int("offset")],
    flags: Flags::READONLY.union(Flags::FAST),
    ..BITMAP
};

fn getbit(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let offset = offset(cx, args.word()?)?;
    let bit = match read(&mut cx.store, key)? {
        Some(entry) => bit_at(entry.value(), offset),
        None => {
            cx.event_miss(key);
            false
        }
    };
    cx.reply.int(i64::from(bit));
    REPLIED
}

fn bit_at(value: ValueRef<'_>, offset: u64) -> bool {
    let mut left = offset;
    for part in value_slices(value, &mut ValueBuffer::default()) {
        let held = part.len() as u64 * 8;
        if left < held {
            return bits::get_bit(part, left);
        }
        left -= held;
    }
    false
}

const SETBIT: Command = Command {
    name: "SETBIT",
    run: setbit,
    summary: "Sets the bit at an offset of a string, and returns its old value. Extends the string with zeros if \
              needed.",
    complexity: "O(1), or O(N) to pad the string with N zero bytes",
    since: "2.2.0",
    args: &[key("key", KeyAccess::Update), int("offset"), int("value")],
    flags: Flags::WRITE.union(Flags::DENYOOM),
    ..BITMAP
};

fn setbit(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let offset = offset(cx, args.word()?)?;
    let bit = match args.int() {
        Ok(bit @ 0..=1) => bit == 1,
        _ => return Err(ErrorReply::text("ERR bit is not an integer or out of range")),
    };
    let end = bits::bytes_for(offset, 1);
    let old_len = peek(&mut cx.store, key)?.map(|entry| entry.value().len());
    cx.check_string_size(key, old_len, end)?;
    let (mut old, mut is_changed) = (false, true);
    if let Some(len) = old_len
        && cx.store.edit_if(key, end, &|touch| touch(end - 1..end), |bytes| {
            old = bits::set_bit(bytes, offset, bit);
            is_changed = old != bit || len < end;
            is_changed
        })
    {
        cx.event_if(is_changed, EventClass::String, "setbit", key.bytes);
    } else {
        let mut bytes = vec![0; end];
        bits::set_bit(&mut bytes, offset, bit);
        write(cx, key, NewValue::built(&mut bytes), None, "setbit");
    }
    cx.reply.int(i64::from(old));
    REPLIED
}

/// Parses the offset of a bit. See [`bits::parse_offset`].
fn offset(cx: &Ctx<'_>, word: &[u8]) -> Result<u64, ErrorReply> {
    let bytes_max = string_len_max(cx) as u64;
    bits::parse_offset(word, None, bytes_max).ok_or(NOT_AN_OFFSET)
}

const NOT_AN_OFFSET: ErrorReply = ErrorReply::text("ERR bit offset is not an integer or out of range");

const BITCOUNT: Command = Command {
    name: "BITCOUNT",
    run: bitcount,
    summary: "Returns the number of bits that are set in a string, or in a range of it.",
    complexity: "O(N) for N bytes",
    since: "2.6.0",
    args: &[key("key", KeyAccess::Read), block("range", &[int("start"), int("end"), UNITS]).optional()],
    flags: Flags::READONLY,
    ..BITMAP
};

fn bitcount(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let span = span_to_count(args)?;
    let Some(entry) = read(&mut cx.store, key)? else {
        cx.event_miss(key);
        cx.reply.int(0);
        return REPLIED;
    };
    let value = entry.value();
    let ones = bits::count(value_slices(value, &mut ValueBuffer::default()), value.len(), &span);
    cx.reply.int(ones as i64);
    REPLIED
}

fn span_to_count(args: &mut Args<'_>) -> Result<BitRange, ErrorReply> {
    match args.len() {
        0 => Ok(BitRange::ALL),
        2 | 3 => Ok(BitRange { start: args.int()?, end: args.int()?, unit: unit(args.peek())? }),
        _ => Err(ErrorReply::Syntax),
    }
}

fn unit(word: Option<&[u8]>) -> Result<BitRangeUnit, ErrorReply> {
    match word {
        None => Ok(BitRangeUnit::Byte),
        Some(word) if word.eq_ignore_ascii_case(b"BYTE") => Ok(BitRangeUnit::Byte),
        Some(word) if word.eq_ignore_ascii_case(b"BIT") => Ok(BitRangeUnit::Bit),
        Some(_) => Err(ErrorReply::Syntax),
    }
}

const BITPOS: Command = Command {
    name: "BITPOS",
    run: bitpos,
    summary: "Returns the position of the first bit that is 1, or 0, in a string or in a range of it.",
    complexity: "O(N) for N bytes",
    since: "2.8.7",
    args: &[
        key("key", KeyAccess::Read),
        int("bit"),
        block("range", &[int("start"), block("end-unit-block", &[int("end"), UNITS]).optional()]).optional(),
    ],
    flags: Flags::READONLY,
    ..BITMAP
};

fn bitpos(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let bit = match args.int()? {
        bit @ 0..=1 => bit == 1,
        _ => return Err(ErrorReply::text("ERR The bit argument must be 1 or 0.")),
    };
    let (span, is_open) = span_to_search(args)?;
    // All bits of a missing key are 0.
    let Some(entry) = read(&mut cx.store, key)? else {
        cx.event_miss(key);
        cx.reply.int(if bit { -1 } else { 0 });
        return REPLIED;
    };
    let value = entry.value();
    let found = bits::position(value_slices(value, &mut ValueBuffer::default()), value.len(), bit, &span, is_open);
    cx.reply.int(found.map_or(-1, |position| position as i64));
    REPLIED
}

/// Parses the range to search. Also returns whether it has no explicit end, since zeros then follow the value.
fn span_to_search(args: &mut Args<'_>) -> Result<(BitRange, bool), ErrorReply> {
    let (start, end, unit) = match args.len() {
        0 => return Ok((BitRange::ALL, true)),
        1 => (args.int()?, None, BitRangeUnit::Byte),
        2 | 3 => {
            let start = args.int()?;
            let end = args.word()?;
            // Redis parses the unit before the end.
            let unit = unit(args.peek())?;
            (start, Some(parse_i64(end).ok_or(ErrorReply::NotInteger)?), unit)
        }
        _ => return Err(ErrorReply::Syntax),
    };
    Ok((BitRange { start, end: end.unwrap_or(-1), unit }, end.is_none()))
}

const BITOP: Command = Command {
    name: "BITOP",
    run: bitop,
    summary: "Stores the result of a bitwise operation on several strings, and returns its length in bytes.",
    complexity: "O(N) for N bytes",
    since: "2.6.0",
    args: &[
        one_of(
            "operation",
            &[
                token("and", "AND"),
                token("or", "OR"),
                token("xor", "XOR"),
                token("not", "NOT"),
                token("diff", "DIFF").since("8.2.0"),
                token("diff1", "DIFF1").since("8.2.0"),
                token("andor", "ANDOR").since("8.2.0"),
                token("one", "ONE").since("8.2.0"),
            ],
        ),
        key("destkey", KeyAccess::Write),
        key("key", KeyAccess::Read).many(),
    ],
    flags: Flags::WRITE.union(Flags::DENYOOM),
    ..BITMAP
};

fn bitop(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let operation = operation(args.word()?)?;
    let dest = args.key()?;
    if operation.is_none() && args.len() != 1 {
        return Err(ErrorReply::text("ERR BITOP NOT must be called with a single source key."));
    }
    if args.len() < 2
        && let Some((name, _)) =
            OPERATIONS.iter().find(|(_, known)| operation == Some(*known) && known.compares_first())
    {
        return Err(ErrorReply::owned(format!("ERR BITOP {name} must be called with at least two source keys.")));
    }
    let length = length_of_longest(cx, args.clone())?;
    cx.check_value_size(dest, length)?;
    let mut combined = BitOpResult::new(operation.unwrap_or(BitOp::Or), length);
    while !args.is_empty() {
        match cx.store.entry(args.key()?).map(CacheEntry::value) {
            Some(value) => combined.add(value_slices(value, &mut ValueBuffer::default())),
            None => combined.add([]),
        }
    }
    let mut bytes = combined.into_bytes();
    if operation.is_none() {
        bits::invert(&mut bytes);
    }
    if !bytes.is_empty() {
        write(cx, dest, NewValue::built(&mut bytes), None, "set");
    } else if cx.store.remove(dest) {
        cx.event(EventClass::Generic, "del", dest.bytes);
    }
    cx.reply.count(length);
    REPLIED
}

/// The operations, except for NOT.
const OPERATIONS: [(&str, BitOp); 7] = [
    ("AND", BitOp::And),
    ("OR", BitOp::Or),
    ("XOR", BitOp::Xor),
    ("DIFF", BitOp::Diff),
    ("DIFF1", BitOp::Diff1),
    ("ANDOR", BitOp::AndOr),
    ("ONE", BitOp::One),
];

/// Parses an operation. `None` stands for NOT.
fn operation(word: &[u8]) -> Result<Option<BitOp>, ErrorReply> {
    if word.eq_ignore_ascii_case(b"NOT") {
        return Ok(None);
    }
    let known = OPERATIONS.iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes()));
    known.map(|(_, operation)| Some(*operation)).ok_or(ErrorReply::Syntax)
}

/// Reads all keys, counting hits and accesses, and returns the length of the longest value.
fn length_of_longest(cx: &mut Ctx<'_>, mut keys: Args<'_>) -> Result<usize, ErrorReply> {
    let mut longest = 0;
    while !keys.is_empty() {
        let key = keys.key()?;
        match read(&mut cx.store, key)? {
            Some(entry) => longest = longest.max(entry.value().len()),
            None => cx.event_miss(key),
        }
    }
    Ok(longest)
}

#[cfg(test)]
mod tests;
