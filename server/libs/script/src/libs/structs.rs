//! `struct`: packs numbers and strings like C structs in memory.
//!
//! A format is a list of options. Each is a letter, which a number may follow:
//!
//! * `b B`: 1 byte; `h H`: 2 bytes; `i I`: 4 bytes, or as many as the number says; `l L T`: 8 bytes. Upper case is
//!   unsigned.
//! * `f d`: floats.
//! * `x`: a zero byte; `c5`: a string of 5 bytes; `s`: a string that ends with a zero byte.
//! * `<` and `>` set the byte order, and `!8` sets the alignment of the following options.

use super::buffer::Buffer;
use super::call::{Functions, LuaCall, library};
use mlua::{Lua, Result, Table};
use std::ffi::c_int;

const FUNCTIONS: Functions = &[(c"pack", pack), (c"unpack", unpack), (c"size", size)];

/// The largest integer size in bytes. Those beyond the eight bytes of a number are zero.
const INTEGER_MAX: usize = 32;

/// The alignment for `!` without a number.
const ALIGNMENT: usize = 8;

/// # Errors
///
/// If there is no memory.
pub fn open(lua: &Lua) -> Result<Table> {
    library(lua, FUNCTIONS)
}

/// The rest of a format, and the modes that it has set so far.
struct StructFormat<'a> {
    call: LuaCall<'a>,
    rest: &'a [u8],
    is_big_endian: bool,
    alignment: usize,
}

struct FormatOption {
    letter: u8,
    /// 0 for options without a fixed size.
    size: usize,
    /// Padding bytes before the value.
    padding: usize,
}

impl<'a> StructFormat<'a> {
    /// The format is the first argument. It ends at its first NUL.
    fn new(call: LuaCall<'a>) -> Self {
        let text = call.text(1);
        let len = text.iter().position(|&byte| byte == 0).unwrap_or(text.len());
        Self { call, rest: &text[..len], is_big_endian: false, alignment: 1 }
    }

    /// The next option. `at` is the offset of its value, which determines the padding.
    fn next(&mut self, at: usize) -> Option<FormatOption> {
        let (&letter, rest) = self.rest.split_first()?;
        self.rest = rest;
        let size = match letter {
            b'b' | b'B' | b'x' => 1,
            b'h' | b'H' => 2,
            b'f' => 4,
            b'l' | b'L' | b'T' | b'd' => 8,
            b'c' => self.number(1),
            b'i' | b'I' => self.number(4),
            _ => 0,
        };
        if matches!(letter, b'i' | b'I') && size > INTEGER_MAX {
            self.call.fail(format_args!("integral size {size} is larger than limit of {INTEGER_MAX}"));
        }
        // Sizes that are not powers of two lead to odd padding, as in Redis.
        let unit = size.min(self.alignment);
        let padding = if unit == 0 || letter == b'c' { 0 } else { unit.wrapping_sub(at & (unit - 1)) & (unit - 1) };
        Some(FormatOption { letter, size, padding })
    }

    /// Parses the following digits, if there are any.
    fn number(&mut self, default: usize) -> usize {
        let mut number = None;
        while let [digit @ b'0'..=b'9', rest @ ..] = self.rest {
            let larger = number.unwrap_or(0) * 10 + usize::from(digit - b'0');
            if larger > c_int::MAX as usize {
                self.call.fail(format_args!("integral size overflow"));
            }
            number = Some(larger);
            self.rest = rest;
        }
        number.unwrap_or(default)
    }

    /// Handles an option that sets a mode.
    fn set(&mut self, letter: u8) {
        match letter {
            b' ' => {}
            b'<' => self.is_big_endian = false,
            b'>' => self.is_big_endian = true,
            b'!' => {
                self.alignment = self.number(ALIGNMENT);
                if !self.alignment.is_power_of_two() {
                    self.call.fail(format_args!("alignment {} is not a power of 2", self.alignment));
                }
            }
            _ => self.call.argument_error(1, format_args!("invalid format option '{}'", char::from(letter))),
        }
    }
}

fn pack(call: LuaCall<'_>) -> c_int {
    let mut format = StructFormat::new(call);
    // A placeholder for the first missing value.
    call.push_nil();
    let mut out = Buffer::new(call);
    let mut used = 1;
    let mut argument = || {
        used += 1;
        used
    };
    let mut len = 0;
    while let Some(FormatOption { letter, mut size, padding }) = format.next(len) {
        (0..padding).for_each(|_| out.push(0));
        match letter {
            b'b' | b'B' | b'h' | b'H' | b'l' | b'L' | b'T' | b'i' | b'I' => {
                let mut bytes = [0; INTEGER_MAX];
                bytes[..8].copy_from_slice(&as_integer(call.number(argument())).to_le_bytes());
                add(&mut out, &mut bytes[..size], format.is_big_endian);
            }
            b'f' => add(&mut out, &mut (call.number(argument()) as f32).to_le_bytes(), format.is_big_endian),
            b'd' => add(&mut out, &mut call.number(argument()).to_le_bytes(), format.is_big_endian),
            b'x' => out.push(0),
            b'c' | b's' => {
                let at = argument();
                let text = call.text(at);
                size = if size == 0 { text.len() } else { size };
                if text.len() < size {
                    // Redis reports the following argument.
                    call.argument_error(at + 1, format_args!("string too short"));
                }
                out.extend(&text[..size]);
                if letter == b's' {
                    out.push(0);
                    size += 1;
                }
            }
            _ => format.set(letter),
        }
        len += padding + size;
    }
    out.push_text();
    1
}

fn add(out: &mut Buffer<'_>, bytes: &mut [u8], is_big_endian: bool) {
    if is_big_endian {
        bytes.reverse();
    }
    out.extend(bytes);
}

/// Converts a double to 64 bits like C. Where C leaves the result undefined, it is that of compilers for x86-64.
fn as_integer(number: f64) -> u64 {
    const BEYOND: f64 = 18_446_744_073_709_551_616.0;
    if number.is_nan() {
        1 << 63
    } else if number < 0.0 {
        number as i64 as u64
    } else if number < BEYOND {
        number as u64
    } else {
        0
    }
}

fn unpack(call: LuaCall<'_>) -> c_int {
    let mut format = StructFormat::new(call);
    let data = call.text(2);
    let from = call.integer_or(3, 1);
    if from == 0 {
        call.argument_error(3, format_args!("offset must be 1 or greater"));
    }
    let mut at = (from as usize).wrapping_sub(1);
    let mut results = 0;
    while let Some(FormatOption { letter, mut size, padding }) = format.next(at) {
        at = at.wrapping_add(padding);
        let mut part = cut(call, data, at, size);
        call.reserve_stack(2, c"too many results");
        match letter {
            b'b' | b'B' | b'h' | b'H' | b'l' | b'L' | b'T' | b'i' | b'I' => {
                call.push_number(integer(part, format.is_big_endian, letter.is_ascii_lowercase()));
            }
            b'f' => call.push_number(f64::from(f32::from_bits(bits(part, format.is_big_endian) as u32))),
            b'd' => call.push_number(f64::from_bits(bits(part, format.is_big_endian))),
            b'x' => results -= 1,
            b'c' => {
                if size == 0 {
                    if results == 0 || !call.is_number(-1) {
                        call.fail(format_args!("format 'c0' needs a previous size"));
                    }
                    size = as_integer(call.as_number(-1)) as usize;
                    call.pop(1);
                    results -= 1;
                    part = cut(call, data, at, size);
                }
                call.push_text(part);
            }
            b's' => {
                let text = data.get(at..).unwrap_or_default();
                let Some(len) = text.iter().position(|&byte| byte == 0) else {
                    call.fail(format_args!("unfinished string in data"))
                };
                call.push_text(&text[..len]);
                size = len + 1;
            }
            _ => {
                format.set(letter);
                results -= 1;
            }
        }
        results += 1;
        at += size;
    }
    call.push_number((at as i64).wrapping_add(1) as f64);
    results + 1
}

/// Bytes of the data. Raises an error if they are missing.
fn cut<'a>(call: LuaCall<'_>, data: &'a [u8], at: usize, size: usize) -> &'a [u8] {
    let part = at.checked_add(size).and_then(|end| data.get(at..end));
    part.unwrap_or_else(|| call.argument_error(2, format_args!("data string too short")))
}

/// The last eight bytes as an integer.
fn bits(bytes: &[u8], is_big_endian: bool) -> u64 {
    let add = |bits: u64, byte: &u8| bits << 8 | u64::from(*byte);
    if is_big_endian { bytes.iter().fold(0, add) } else { bytes.iter().rev().fold(0, add) }
}

fn integer(bytes: &[u8], is_big_endian: bool, is_signed: bool) -> f64 {
    let bits = bits(bytes, is_big_endian);
    if !is_signed {
        return bits as f64;
    }
    // Beyond eight bytes, the sign bit is where a shift on x86-64 finds it.
    let sign = u64::MAX.wrapping_shl((bytes.len() as u32 * 8).wrapping_sub(1));
    (if bits & sign == 0 { bits } else { bits | sign }) as i64 as f64
}

fn size(call: LuaCall<'_>) -> c_int {
    let mut format = StructFormat::new(call);
    let mut len = 0;
    while let Some(FormatOption { letter, size, padding }) = format.next(len) {
        match letter {
            b's' => call.argument_error(1, format_args!("option 's' has no fixed size")),
            b'c' if size == 0 => call.argument_error(1, format_args!("option 'c0' has no fixed size")),
            letter if letter.is_ascii_alphanumeric() => {}
            letter => format.set(letter),
        }
        len += padding + size;
    }
    call.push_number(len as f64);
    1
}
