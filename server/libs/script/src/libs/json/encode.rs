//! Encoding JSON.

use super::super::buffer::Buffer;
use super::super::call::LuaCall;
use super::number::push_number;
use super::settings::{self, JsonSettings, NonFinite};
use super::{ARRAY_MARK, DEPTH_MAX, check_count};
use mlua::ffi::{LUA_TBOOLEAN, LUA_TLIGHTUSERDATA, LUA_TNIL, LUA_TNUMBER, LUA_TSTRING, LUA_TTABLE, lua_typename};
use std::ffi::c_int;

pub fn encode(call: LuaCall<'_>) -> c_int {
    check_count(call);
    let settings = settings::get(call);
    let mut encoder = Encoder { call, out: Buffer::new(call), settings, depth: 0 };
    call.push_copy(1);
    encoder.value();
    encoder.out.push_text();
    1
}

struct Encoder<'a> {
    call: LuaCall<'a>,
    out: Buffer<'a>,
    settings: JsonSettings,
    depth: c_int,
}

impl Encoder<'_> {
    /// Encodes and pops the top value.
    fn value(&mut self) {
        match self.call.kind(-1) {
            LUA_TSTRING => self.text(-1),
            LUA_TNUMBER => self.number(-1),
            LUA_TTABLE => self.table(),
            LUA_TBOOLEAN => {
                let text: &[u8] = if self.call.is_true(-1) { b"true" } else { b"false" };
                self.out.extend(text);
            }
            LUA_TNIL => self.out.extend(b"null"),
            LUA_TLIGHTUSERDATA if self.call.as_pointer(-1).is_null() => self.out.extend(b"null"),
            _ => self.refuse(-1, "type not supported"),
        }
        self.call.pop(1);
    }

    #[cold]
    fn refuse(&self, at: c_int, reason: &str) -> ! {
        // SAFETY: type names are static strings.
        let kind = unsafe { std::ffi::CStr::from_ptr(lua_typename(self.call.state(), self.call.kind(at))) };
        self.call.fail(format_args!("Cannot serialise {}: {reason}", kind.to_str().unwrap_or_default()))
    }

    fn text(&mut self, at: c_int) {
        let out = &mut self.out;
        out.push(b'"');
        self.call.with_string(at, |mut text| {
            while let Some(len) = text.iter().position(|&byte| is_escaped(byte)) {
                out.extend(&text[..len]);
                escape(out, text[len]);
                text = &text[len + 1..];
            }
            out.extend(text);
        });
        out.push(b'"');
    }

    fn number(&mut self, at: c_int) {
        let number = self.call.as_number(at);
        let text: &[u8] = match self.settings.encode_invalid {
            _ if number.is_finite() => return push_number(&mut self.out, number, self.settings.precision as usize),
            NonFinite::Error => self.refuse(at, "must not be NaN or Inf"),
            NonFinite::Null => b"null",
            NonFinite::Literal if number.is_nan() => b"nan",
            NonFinite::Literal if number > 0.0 => b"inf",
            NonFinite::Literal => b"-inf",
        };
        self.out.extend(text);
    }

    fn table(&mut self) {
        self.depth += 1;
        if self.depth > self.settings.encode_depth.min(DEPTH_MAX) || !self.call.try_reserve_stack(6) {
            self.call.fail(format_args!("Cannot serialise, excessive nesting ({})", self.depth));
        }
        if self.call.has_mark(ARRAY_MARK) {
            self.array(self.call.array_len(-1));
        } else {
            match self.array_len() {
                len @ 1.. => self.array(len),
                _ => self.object(),
            }
        }
        self.depth -= 1;
    }

    /// The last index of the table on top of the stack if all keys are positive integers. Otherwise 0 or less.
    fn array_len(&self) -> c_int {
        let (mut last, mut elements) = (0, 0);
        self.call.push_nil();
        while self.call.next() {
            self.call.pop(1);
            let index = if self.call.kind(-1) == LUA_TNUMBER { self.call.as_number(-1) } else { 0.0 };
            if index < 1.0 || index.floor() != index {
                self.call.pop(1);
                return 0;
            }
            if index > f64::from(last) {
                // A C cast turns an integer out of range into the smallest one.
                last = if index > f64::from(c_int::MAX) { c_int::MIN } else { index as c_int };
            }
            elements += 1;
        }
        let JsonSettings { sparse_convert, sparse_ratio, sparse_safe, .. } = self.settings;
        let is_sparse = sparse_ratio > 0 && last > sparse_ratio.wrapping_mul(elements) && last > sparse_safe;
        if is_sparse && !sparse_convert {
            self.refuse(-1, "excessively sparse array");
        }
        if is_sparse { 0 } else { last }
    }

    fn array(&mut self, len: c_int) {
        self.out.push(b'[');
        for index in 1..=len {
            if index > 1 {
                self.out.push(b',');
            }
            self.call.push_element(index);
            self.value();
        }
        self.out.push(b']');
    }

    fn object(&mut self) {
        self.out.push(b'{');
        let mut is_first = true;
        self.call.push_nil();
        while self.call.next() {
            if !is_first {
                self.out.push(b',');
            }
            is_first = false;
            match self.call.kind(-2) {
                LUA_TSTRING => self.text(-2),
                LUA_TNUMBER => {
                    self.out.push(b'"');
                    self.number(-2);
                    self.out.push(b'"');
                }
                _ => self.refuse(-2, "table key must be a number or string"),
            }
            self.out.push(b':');
            self.value();
        }
        self.out.push(b'}');
    }
}

/// Whether to escape a byte. Besides the bytes that JSON requires, these are DEL and the slash, because `</script>`
/// would end a script in a web page.
fn is_escaped(byte: u8) -> bool {
    matches!(byte, 0..=0x1f | b'"' | b'\\' | b'/' | 0x7f)
}

#[cold]
fn escape(out: &mut Buffer<'_>, byte: u8) {
    let letter = match byte {
        b'\n' => b'n',
        b'\r' => b'r',
        b'\t' => b't',
        0x08 => b'b',
        0x0c => b'f',
        b'"' | b'\\' | b'/' => byte,
        _ => {
            out.extend(b"\\u00");
            return out
                .extend(&[b"0123456789abcdef"[usize::from(byte >> 4)], b"0123456789abcdef"[usize::from(byte & 15)]]);
        }
    };
    out.extend(&[b'\\', letter]);
}
