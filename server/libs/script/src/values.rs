//! Converts command replies to Lua values.
//!
//! Lua raises errors with `longjmp`, which skips destructors. So nothing here may own memory.

use mlua::ffi::{
    LUA_TNIL, lua_State, lua_checkstack, lua_createtable, lua_pop, lua_pushboolean, lua_pushlstring_, lua_pushnil,
    lua_pushnumber, lua_rawset, lua_rawseti_, lua_setfield, lua_type,
};
use std::ffi::{CStr, c_int};

/// The stack slots that one nesting level of a reply needs.
const SLOTS: c_int = 6;

/// The result of pushing a reply.
pub struct PushedReply {
    /// The length of the reply in bytes.
    pub len: usize,
    pub is_error: bool,
}

/// Pushes bytes as a string.
///
/// # Safety
///
/// The state must belong to this thread and have a free stack slot. The caller must not own anything that needs to be
/// dropped, since Lua may jump.
pub unsafe fn push_bytes(state: *mut lua_State, bytes: &[u8]) {
    // SAFETY: Lua copies the bytes. The caller guarantees the rest.
    unsafe { lua_pushlstring_(state, bytes.as_ptr().cast(), bytes.len()) }
}

/// Pushes the first value of a RESP reply. The server itself has written the reply, so it is valid.
///
/// # Safety
///
/// Same as [`push_bytes`].
pub unsafe fn push_reply(state: *mut lua_State, reply: &[u8]) -> PushedReply {
    let (line, behind) = first_line(reply);
    let mut pushed = PushedReply { len: behind, is_error: false };
    // SAFETY: stack slots are reserved before use. The caller guarantees the rest.
    unsafe {
        if lua_checkstack(state, SLOTS) == 0 {
            lua_pushnil(state);
            return pushed;
        }
        match reply.first() {
            Some(b'+') => push_field(state, c"ok", line),
            Some(b'-') => {
                push_field(state, c"err", line);
                pushed.is_error = true;
            }
            Some(b':') => lua_pushnumber(state, number(line) as f64),
            Some(b'$') => match usize::try_from(number(line)) {
                Ok(len) => {
                    push_bytes(state, part(reply, behind, len));
                    pushed.len += len + 2;
                }
                Err(_) => lua_pushboolean(state, 0),
            },
            Some(b'*' | b'>') => match c_int::try_from(number(line)) {
                Ok(len @ 0..) => pushed.len += push_array(state, &reply[behind..], len),
                _ => lua_pushboolean(state, 0),
            },
            Some(b'%') => pushed.len += push_pairs(state, c"map", &reply[behind..], number(line), true),
            Some(b'~') => pushed.len += push_pairs(state, c"set", &reply[behind..], number(line), false),
            Some(b'#') => lua_pushboolean(state, c_int::from(line == b"t")),
            Some(b',') => {
                lua_createtable(state, 0, 1);
                lua_pushnumber(state, double(line));
                lua_setfield(state, -2, c"double".as_ptr());
            }
            Some(b'(') => push_field(state, c"big_number", line),
            Some(b'=') => {
                let len = usize::try_from(number(line)).unwrap_or_default();
                let text = part(reply, behind, len);
                lua_createtable(state, 0, 1);
                lua_createtable(state, 0, 2);
                push_bytes(state, text.get(..3).unwrap_or_default());
                lua_setfield(state, -2, c"format".as_ptr());
                push_bytes(state, text.get(4..).unwrap_or_default());
                lua_setfield(state, -2, c"string".as_ptr());
                lua_setfield(state, -2, c"verbatim_string".as_ptr());
                pushed.len += len + 2;
            }
            _ => lua_pushnil(state),
        }
    }
    pushed
}

/// Pushes a table with one field.
///
/// # Safety
///
/// Same as [`push_bytes`], with two free stack slots.
pub unsafe fn push_field(state: *mut lua_State, name: &CStr, text: &[u8]) {
    // SAFETY: the table is below the text. The caller guarantees the rest.
    unsafe {
        lua_createtable(state, 0, 1);
        push_bytes(state, text);
        lua_setfield(state, -2, name.as_ptr());
    }
}

/// Pushes the elements at the start of `rest` as a table. Returns their length in bytes.
unsafe fn push_array(state: *mut lua_State, rest: &[u8], len: c_int) -> usize {
    let mut at = 0;
    // SAFETY: as `push_reply`; the table lies below each element.
    unsafe {
        lua_createtable(state, len, 0);
        for index in 1..=len {
            at += push_reply(state, &rest[at..]).len;
            lua_rawseti_(state, -2, index);
        }
    }
    at
}

/// Pushes a table with a single field, which contains another table. That one has keys and values, or elements as keys
/// with the value `true`.
unsafe fn push_pairs(state: *mut lua_State, name: &CStr, rest: &[u8], len: i64, has_values: bool) -> usize {
    let mut at = 0;
    // SAFETY: as `push_reply`; both tables lie below the pair.
    unsafe {
        lua_createtable(state, 0, 1);
        lua_createtable(state, 0, c_int::try_from(len).unwrap_or_default());
        for _ in 0..len {
            at += push_reply(state, &rest[at..]).len;
            if has_values {
                at += push_reply(state, &rest[at..]).len;
            } else {
                lua_pushboolean(state, 1);
            }
            // Nil cannot be a key of a table.
            if lua_type(state, -2) == LUA_TNIL {
                lua_pop(state, 2);
            } else {
                lua_rawset(state, -3);
            }
        }
        lua_setfield(state, -2, name.as_ptr());
    }
    at
}

/// The first line without its type byte, and the start of the next line.
#[inline]
fn first_line(reply: &[u8]) -> (&[u8], usize) {
    match reply.iter().position(|&byte| byte == b'\r') {
        Some(end @ 1..) => (&reply[1..end], end + 2),
        _ => (b"", reply.len()),
    }
}

#[inline]
fn part(reply: &[u8], from: usize, len: usize) -> &[u8] {
    reply.get(from..from + len).unwrap_or_default()
}

/// Parses an integer that the server has written.
#[inline]
fn number(digits: &[u8]) -> i64 {
    let (is_negative, digits) = match digits {
        [b'-', rest @ ..] => (true, rest),
        _ => (false, digits),
    };
    let number =
        digits.iter().fold(0i64, |sum, digit| sum.wrapping_mul(10).wrapping_add(i64::from(digit.wrapping_sub(b'0'))));
    if is_negative { number.wrapping_neg() } else { number }
}

fn double(text: &[u8]) -> f64 {
    std::str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(f64::NAN)
}
