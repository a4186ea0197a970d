//! BITFIELD: integers of any width at any offset in a string.

use super::*;
use larder_store::Key;
use larder_types::bits::{BitfieldType, Overflow};
use std::ops::Range;

const KIND_AND_OFFSET: &[Arg] = &[text("encoding"), int("offset")];

pub const BITFIELD: Command = Command {
    name: "BITFIELD",
    run: |cx, args| field(cx, args, true),
    summary: "Reads and writes integers of any width in a string.",
    complexity: "O(1) for each operation",
    since: "3.2.0",
    args: &[
        key("key", KeyAccess::Update),
        one_of(
            "operation",
            &[
                block("get-block", KIND_AND_OFFSET).after("GET"),
                block(
                    "write",
                    &[
                        one_of("overflow-block", &[token("wrap", "WRAP"), token("sat", "SAT"), token("fail", "FAIL")])
                            .after("OVERFLOW")
                            .optional(),
                        one_of(
                            "write-operation",
                            &[
                                block("set-block", &[text("encoding"), int("offset"), int("value")]).after("SET"),
                                block("incrby-block", &[text("encoding"), int("offset"), int("increment")])
                                    .after("INCRBY"),
                            ],
                        ),
                    ],
                ),
            ],
        )
        .optional()
        .many(),
    ],
    flags: Flags::WRITE.union(Flags::DENYOOM),
    spec_flags: KeySpecFlags::ByOptions {
        matches: needs_write_access,
        with: &["RW", "access", "update"],
        without: &["RO", "access"],
    },
    ..BITMAP
};

pub const BITFIELD_RO: Command = Command {
    name: "BITFIELD_RO",
    run: |cx, args| field(cx, args, false),
    summary: "Reads integers of any width in a string.",
    complexity: "O(1) for each operation",
    since: "6.0.0",
    args: &[key("key", KeyAccess::Read), block("get-block", KIND_AND_OFFSET).after("GET").optional().many_tokens()],
    flags: Flags::READONLY.union(Flags::FAST),
    ..BITMAP
};

/// As in Redis, a call with a syntax error counts as a write.
fn needs_write_access(mut options: &[&[u8]]) -> bool {
    loop {
        options = match options {
            [word, _, _, rest @ ..] if word.eq_ignore_ascii_case(b"GET") => rest,
            [word, _, rest @ ..] if word.eq_ignore_ascii_case(b"OVERFLOW") => rest,
            rest => return !rest.is_empty(),
        };
    }
}

fn field(cx: &mut Ctx<'_>, args: &mut Args<'_>, may_write: bool) -> Outcome {
    let key = args.key()?;
    let operations = BitfieldParser { args: args.clone(), overflow: Overflow::Wrap };
    let plan = operations.validate(cx)?;
    if plan.len_min == 0 {
        return get_all(cx, key, operations, &plan);
    }
    if !may_write {
        return Err(ErrorReply::text("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    if args.rest().any(|word| word.eq_ignore_ascii_case(b"INCRBY")) {
        writes::admit(cx, Intent::Operation(key, KeyOperation::Counter))?;
    }
    run_all(cx, key, operations, &plan)
}

/// One operation of BITFIELD.
struct BitfieldOperation {
    action: BitfieldAction,
    kind: BitfieldType,
    /// In bits.
    offset: u64,
    overflow: Overflow,
}

#[derive(Clone, Copy)]
enum BitfieldAction {
    Get,
    Set(i64),
    Increment(i64),
}

/// Parses the operations of a command. They are parsed twice instead of being stored: first to validate them all, then
/// to run them.
#[derive(Clone)]
struct BitfieldParser<'a> {
    args: Args<'a>,
    /// The most recent `OVERFLOW` option.
    overflow: Overflow,
}

/// The result of validating all operations.
struct BitfieldPlan {
    count: usize,
    /// The length that the string needs for all writes, in bytes. 0 if there are only reads.
    len_min: usize,
}

impl BitfieldParser<'_> {
    /// # Errors
    ///
    /// The error of the first invalid operation.
    fn validate(&self, cx: &Ctx<'_>) -> Result<BitfieldPlan, ErrorReply> {
        let mut plan = BitfieldPlan { count: 0, len_min: 0 };
        let mut operations = self.clone();
        while let Some(operation) = operations.next(string_len_max(cx) as u64)? {
            plan.count += 1;
            if !matches!(operation.action, BitfieldAction::Get) {
                plan.len_min = plan.len_min.max(bits::bytes_for(operation.offset, operation.kind.width()));
            }
        }
        Ok(plan)
    }

    /// Calls `each` for every operation. [`BitfieldParser::validate`] has checked them.
    fn each(mut self, bytes_max: u64, mut each: impl FnMut(BitfieldOperation)) {
        while let Ok(Some(operation)) = self.next(bytes_max) {
            each(operation);
        }
    }

    fn next(&mut self, bytes_max: u64) -> Result<Option<BitfieldOperation>, ErrorReply> {
        while self.args.take("OVERFLOW") {
            self.overflow = overflow(self.args.word()?)?;
        }
        let is_get = self.args.take("GET");
        let is_set = !is_get && self.args.take("SET");
        let words = if is_get { 2 } else { 3 };
        if !is_get && !is_set && !self.args.take("INCRBY") {
            return if self.args.is_empty() { Ok(None) } else { Err(ErrorReply::Syntax) };
        }
        if self.args.len() < words {
            return Err(ErrorReply::Syntax);
        }
        let kind = BitfieldType::parse(self.args.word()?).ok_or(NOT_A_KIND)?;
        let offset = bits::parse_offset(self.args.word()?, Some(kind.width()), bytes_max).ok_or(NOT_AN_OFFSET)?;
        let action = match (is_get, is_set) {
            (true, _) => BitfieldAction::Get,
            (_, true) => BitfieldAction::Set(self.args.int()?),
            _ => BitfieldAction::Increment(self.args.int()?),
        };
        Ok(Some(BitfieldOperation { action, kind, offset, overflow: self.overflow }))
    }
}

const NOT_A_KIND: ErrorReply = ErrorReply::text(
    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
);

fn overflow(word: &[u8]) -> Result<Overflow, ErrorReply> {
    match word {
        word if word.eq_ignore_ascii_case(b"WRAP") => Ok(Overflow::Wrap),
        word if word.eq_ignore_ascii_case(b"SAT") => Ok(Overflow::Saturate),
        word if word.eq_ignore_ascii_case(b"FAIL") => Ok(Overflow::Fail),
        _ => Err(ErrorReply::text("ERR Invalid OVERFLOW type specified")),
    }
}

/// Replies to a command that only reads.
fn get_all(cx: &mut Ctx<'_>, key: Key<'_>, operations: BitfieldParser<'_>, plan: &BitfieldPlan) -> Outcome {
    let bytes_max = string_len_max(cx) as u64;
    let Some(entry) = read(&mut cx.store, key)? else {
        cx.event_miss(key);
        cx.reply.array(plan.count);
        (0..plan.count).for_each(|_| cx.reply.int(0));
        return REPLIED;
    };
    cx.reply.array(plan.count);
    let mut text = ValueBuffer::default();
    let value = match entry.value() {
        // Decompressed once for all operations.
        value @ ValueRef::Compressed(_) => ValueRef::Bytes(value_bytes(value, &mut text)),
        value => value,
    };
    operations.each(bytes_max, |operation| cx.reply.int(integer_at(value, operation.offset, operation.kind)));
    REPLIED
}

/// The integer at an offset. Bits beyond the end are 0.
fn integer_at(value: ValueRef<'_>, offset: u64, kind: BitfieldType) -> i64 {
    let ValueRef::Pieces(pieces) = value else {
        return bits::get(value_bytes(value, &mut ValueBuffer::default()), offset, kind);
    };
    // 64 bits at any offset span at most nine bytes.
    let first = pieces.len().min((offset / 8) as usize);
    let mut window = Vec::new();
    pieces.append_range(first..pieces.len().min(first + 9), &mut window);
    bits::get(&window, offset % 8, kind)
}

/// Runs operations that include writes. Publishes an event if one of them changed a bit or extended the string.
fn run_all(cx: &mut Ctx<'_>, key: Key<'_>, operations: BitfieldParser<'_>, plan: &BitfieldPlan) -> Outcome {
    let bytes_max = string_len_max(cx) as u64;
    let old_len = peek(&mut cx.store, key)?.map(|entry| entry.value().len());
    cx.check_string_size(key, old_len, plan.len_min)?;
    let mut is_changed = false;
    let Ctx { reply, store, .. } = cx;
    reply.array(plan.count);
    let mut run = |bytes: &mut [u8], is_longer: bool| {
        operations
            .clone()
            .each(bytes_max, |operation| is_changed |= run_operation(reply, bytes, &operation, is_longer));
        is_changed
    };
    let touches = |touch: &mut dyn FnMut(Range<usize>)| {
        operations.clone().each(bytes_max, |operation| {
            touch((operation.offset / 8) as usize..bits::bytes_for(operation.offset, operation.kind.width()));
        });
    };
    let is_done =
        old_len.is_some_and(|len| store.edit_if(key, plan.len_min, &touches, |bytes| run(bytes, len < plan.len_min)));
    if !is_done {
        let mut bytes = vec![0; plan.len_min];
        run(&mut bytes, true);
        cx.event_if_new(key);
        cx.store.set(key, NewValue::built(&mut bytes), None);
    }
    cx.event_if(is_changed, EventClass::String, "setbit", key.bytes);
    REPLIED
}

/// Runs one operation and replies. Returns whether it changed the string. In a string that was extended, every write
/// that did not overflow counts as a change.
fn run_operation(reply: &mut Reply, bytes: &mut [u8], operation: &BitfieldOperation, is_longer: bool) -> bool {
    let BitfieldOperation { action, kind, offset, overflow } = *operation;
    let old = bits::get(bytes, offset, kind);
    let result = match action {
        BitfieldAction::Get => {
            reply.int(old);
            return false;
        }
        BitfieldAction::Set(number) => bits::set(bytes, offset, kind, number, overflow),
        BitfieldAction::Increment(by) => bits::increment(bytes, offset, kind, by, overflow),
    };
    match result {
        Some(result) => reply.int(result),
        None => reply.null(),
    }
    result.is_some() && (is_longer || bits::get(bytes, offset, kind) != old)
}
