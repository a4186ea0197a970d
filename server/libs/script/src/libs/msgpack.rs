//! `cmsgpack`: encodes and decodes MessagePack, without binary strings and extensions, which Lua has no types for.

use super::buffer::Buffer;
use super::call::{Functions, LuaCall, build_table};
use mlua::ffi::{LUA_TBOOLEAN, LUA_TNUMBER, LUA_TSTRING, LUA_TTABLE};
use mlua::{Lua, Result, Table};
use std::ffi::{CStr, c_int};

const FUNCTIONS: Functions =
    &[(c"pack", pack), (c"unpack", unpack), (c"unpack_one", unpack_one), (c"unpack_limit", unpack_limit)];

/// The maximum nesting of packed tables. Deeper ones become nil.
const PACK_DEPTH_MAX: usize = 16;

/// The maximum nesting of unpacked arrays and maps. Redis has a larger stack and allows about 4000 levels.
const UNPACK_DEPTH_MAX: usize = 1000;

const TOO_MANY: &CStr = c"too many return values at once; use unpack_one or unpack_limit instead.";

/// # Errors
///
/// If there is no memory.
pub fn open(lua: &Lua) -> Result<Table> {
    build_table(lua, |call| {
        call.push_nil();
        call.push_library(FUNCTIONS);
        call.push_text(b"cmsgpack");
        call.set_field(c"_NAME");
        call.push_text(b"lua-cmsgpack 0.4.0");
        call.set_field(c"_VERSION");
    })
}

// --- packing

/// Packs all arguments into one string.
fn pack(call: LuaCall<'_>) -> c_int {
    let count = call.count();
    if count == 0 {
        call.argument_error(0, format_args!("MessagePack pack needs input."));
    }
    if !call.try_reserve_stack(count.max(2)) {
        call.argument_error(0, format_args!("Too many arguments for MessagePack pack."));
    }
    let mut out = Buffer::new(call);
    for at in 1..=count {
        call.push_copy(at);
        add_value(call, &mut out, 0);
    }
    out.push_text();
    1
}

/// Packs and pops the top value.
fn add_value(call: LuaCall<'_>, out: &mut Buffer<'_>, depth: usize) {
    match call.kind(-1) {
        LUA_TSTRING => call.with_string(-1, |text| {
            match text.len() {
                len @ 0..=31 => out.push(0xa0 | len as u8),
                len @ 32..=0xff => out.extend(&[0xd9, len as u8]),
                len => add_length(out, [0xda, 0xdb], len),
            }
            out.extend(text);
        }),
        LUA_TBOOLEAN => out.push(0xc2 | u8::from(call.is_true(-1))),
        LUA_TNUMBER => add_number(out, call.as_number(-1)),
        LUA_TTABLE if depth < PACK_DEPTH_MAX => add_table(call, out, depth + 1),
        _ => out.push(0xc0),
    }
    call.pop(1);
}

/// Uses the smallest encoding: an integer if the number fits into 64 bits, and otherwise a float.
fn add_number(out: &mut Buffer<'_>, number: f64) {
    let whole = number as i64;
    if whole as f64 != number || whole == i64::MAX {
        let short = number as f32;
        return if f64::from(short) == number {
            add_tagged(out, 0xca, &short.to_be_bytes())
        } else {
            add_tagged(out, 0xcb, &number.to_be_bytes())
        };
    }
    let bytes = &whole.to_be_bytes();
    match whole {
        -32..=127 => out.push(whole as u8),
        0x80..=0xff => add_tagged(out, 0xcc, &bytes[7..]),
        0x100..=0xffff => add_tagged(out, 0xcd, &bytes[6..]),
        0x1_0000..=0xffff_ffff => add_tagged(out, 0xce, &bytes[4..]),
        0x1_0000_0000.. => add_tagged(out, 0xcf, bytes),
        -0x80..=-33 => add_tagged(out, 0xd0, &bytes[7..]),
        -0x8000..=-0x81 => add_tagged(out, 0xd1, &bytes[6..]),
        -0x8000_0000..=-0x8001 => add_tagged(out, 0xd2, &bytes[4..]),
        _ => add_tagged(out, 0xd3, bytes),
    }
}

fn add_tagged(out: &mut Buffer<'_>, tag: u8, bytes: &[u8]) {
    out.push(tag);
    out.extend(bytes);
}

/// Appends a length of two or four bytes after its tag.
fn add_length(out: &mut Buffer<'_>, tags: [u8; 2], len: usize) {
    let bytes = &(len as u32).to_be_bytes();
    match len {
        0..=0xffff => add_tagged(out, tags[0], &bytes[2..]),
        _ => add_tagged(out, tags[1], bytes),
    }
}

/// Packs a table as an array if its keys are 1, 2, 3 and so on without gaps, and otherwise as a map.
fn add_table(call: LuaCall<'_>, out: &mut Buffer<'_>, depth: usize) {
    call.reserve_stack(5, c"in function mp_encode_lua_table");
    let (mut len, mut last, mut is_array) = (0, 0, true);
    call.push_nil();
    while call.next() {
        call.pop(1);
        len += 1;
        let index = if call.kind(-1) == LUA_TNUMBER { call.as_number(-1) } else { 0.0 };
        is_array &= index >= 1.0 && f64::from(index as c_int) == index;
        last = last.max(index as c_int);
    }
    if is_array && usize::try_from(last) == Ok(len) {
        add_size(out, 0x90, [0xdc, 0xdd], len);
        for index in 1..=last {
            call.push_element(index);
            add_value(call, out, depth);
        }
        return;
    }
    add_size(out, 0x80, [0xde, 0xdf], len);
    call.push_nil();
    while call.next() {
        call.push_copy(-2);
        add_value(call, out, depth);
        add_value(call, out, depth);
    }
}

fn add_size(out: &mut Buffer<'_>, short: u8, tags: [u8; 2], len: usize) {
    if len < 16 { out.push(short | len as u8) } else { add_length(out, tags, len) }
}

// --- unpacking

/// Unpacks all values of a string.
fn unpack(call: LuaCall<'_>) -> c_int {
    unpack_some(call, 0, 0)
}

/// Returns the offset of the next value, or -1 at the end, and the value at an offset.
fn unpack_one(call: LuaCall<'_>) -> c_int {
    let from = call.integer_or(2, 0);
    unpack_some(call, 1, from)
}

/// Returns the offset of the next value, and up to `limit` values.
fn unpack_limit(call: LuaCall<'_>) -> c_int {
    let limit = call.integer(2);
    let from = call.integer_or(3, 0);
    unpack_some(call, limit, from)
}

fn unpack_some(call: LuaCall<'_>, limit: i64, from: i64) -> c_int {
    let text = call.text(1);
    let is_all = limit == 0 && from == 0;
    // Redis prints an `int`.
    let shown_offset = from as c_int;
    if limit < 0 || from < 0 {
        call.fail(format_args!("Invalid request to unpack with offset of {shown_offset} and limit of {}.", text.len()));
    }
    let Some(rest) = text.get(from as usize..) else {
        call.fail(format_args!("Start offset {shown_offset} greater than input length {}.", text.len()))
    };
    if !is_all {
        // A placeholder for the offset.
        call.push_nil();
    }
    let offset_at = call.count();
    let mut input = MsgpackReader { call, rest, depth: 0 };
    let mut results = 0;
    while !input.rest.is_empty() && (is_all || i64::from(results) < limit) {
        input.value();
        results += 1;
    }
    if is_all {
        return results;
    }
    call.reserve_stack(1, c"in function mp_unpack_full");
    let at = text.len() - input.rest.len();
    call.push_number(if input.rest.is_empty() { -1.0 } else { at as f64 });
    call.replace(offset_at);
    results + 1
}

struct MsgpackReader<'a> {
    call: LuaCall<'a>,
    rest: &'a [u8],
    depth: usize,
}

impl<'a> MsgpackReader<'a> {
    /// Pushes the next value.
    fn value(&mut self) {
        self.call.reserve_stack(1, TOO_MANY);
        let tag = self.take(1)[0];
        match tag {
            0x00..=0x7f => self.call.push_number(f64::from(tag)),
            0xe0..=0xff => self.call.push_number(f64::from(tag as i8)),
            0x80..=0x8f => self.map(usize::from(tag & 15)),
            0x90..=0x9f => self.array(usize::from(tag & 15)),
            0xa0..=0xbf => self.text(usize::from(tag & 31)),
            0xc0 => self.call.push_nil(),
            0xc2 | 0xc3 => self.call.push_boolean(tag == 0xc3),
            0xca => {
                let bits = self.bits(4) as u32;
                self.call.push_number(f64::from(f32::from_bits(bits)));
            }
            0xcb => {
                let bits = self.bits(8);
                self.call.push_number(f64::from_bits(bits));
            }
            // Redis returns the largest unsigned integers as negative numbers.
            0xcc..=0xcf => {
                let bits = self.bits(1 << (tag & 3));
                self.call.push_number(bits as i64 as f64);
            }
            0xd0..=0xd3 => {
                let len = 1 << (tag & 3);
                let above = 64 - 8 * len as u32;
                let bits = self.bits(len);
                self.call.push_number((((bits << above) as i64) >> above) as f64);
            }
            0xd9..=0xdb => {
                let len = self.bits(1 << (tag - 0xd9)) as usize;
                self.text(len);
            }
            0xdc | 0xdd => {
                let len = self.bits(2 << (tag & 1)) as usize;
                self.array(len);
            }
            0xde | 0xdf => {
                let len = self.bits(2 << (tag & 1)) as usize;
                self.map(len);
            }
            0xc1 | 0xc4..=0xc9 | 0xd4..=0xd8 => self.call.fail(format_args!("Bad data format in input.")),
        }
    }

    fn take(&mut self, len: usize) -> &'a [u8] {
        let Some((taken, rest)) = self.rest.split_at_checked(len) else {
            self.call.fail(format_args!("Missing bytes in input."))
        };
        self.rest = rest;
        taken
    }

    fn bits(&mut self, len: usize) -> u64 {
        self.take(len).iter().fold(0, |bits, byte| bits << 8 | u64::from(*byte))
    }

    fn text(&mut self, len: usize) {
        let text = self.take(len);
        self.call.push_text(text);
    }

    fn array(&mut self, len: usize) {
        self.descend(c"in function mp_decode_to_lua_array");
        for index in 1..=len {
            self.value();
            self.call.set_element(index as c_int);
        }
        self.depth -= 1;
    }

    fn map(&mut self, len: usize) {
        self.descend(TOO_MANY);
        for _ in 0..len {
            self.value();
            self.value();
            self.call.set_entry();
        }
        self.depth -= 1;
    }

    /// Starts a table.
    fn descend(&mut self, place: &CStr) {
        self.depth += 1;
        let wanted = if self.depth > UNPACK_DEPTH_MAX { c_int::MAX / 2 } else { 2 };
        self.call.reserve_stack(wanted, place);
        self.call.push_table();
    }
}
