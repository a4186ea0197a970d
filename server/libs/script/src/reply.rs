//! Converts the return value of a script to a reply.
//!
//! Lua raises errors with `longjmp`, which skips destructors. So nothing here may own memory.

use super::builtins::{abort_run, may_continue, shortened};
use mlua::ffi::{
    LUA_TBOOLEAN, LUA_TNIL, LUA_TNUMBER, LUA_TSTRING, LUA_TTABLE, lua_State, lua_checkstack, lua_next, lua_pop,
    lua_pushnil, lua_pushvalue, lua_rawget_, lua_rawgeti_, lua_toboolean, lua_tolstring, lua_tonumber, lua_type,
};
use std::ffi::CStr;

/// Receives a reply piece by piece, and encodes it for the client.
pub trait ReplySink {
    fn null(&mut self);
    fn bool(&mut self, yes: bool);
    fn int(&mut self, number: i64);
    fn double(&mut self, number: f64);
    fn big_number(&mut self, digits: &[u8]);
    fn bulk(&mut self, bytes: &[u8]);
    /// A string with a format of three letters, such as `txt`.
    fn verbatim(&mut self, format: &[u8], text: &[u8]);
    /// The text may contain line breaks.
    fn status(&mut self, text: &[u8]);
    /// An error with its code. The text may contain line breaks.
    fn error(&mut self, text: &[u8]);
    /// Starts an array. Its elements follow.
    fn array(&mut self, len: usize);
    /// Starts a map with this many pairs.
    fn map(&mut self, len: usize);
    fn set(&mut self, len: usize);
    /// The number of bytes written so far.
    fn written(&self) -> usize;
}

/// The maximum nesting of tables in a reply. Redis allows some 8,000 levels, until Lua's stack is full, but no client
/// parses that many.
const DEPTH_MAX: usize = 1000;

/// Redis's text.
const TOO_DEEP: &[u8] = b"ERR reached lua stack limit";

/// The size of the shortest value in a reply, in bytes.
const VALUE_BYTES_MIN: usize = 3;

/// How many values are visited between two checks whether the script must stop.
const VALUES_PER_CHECK: u32 = 1000;

/// A reply in progress.
struct ReplyWriter<'a> {
    sink: &'a mut dyn ReplySink,
    /// The protocol that the script has chosen with `redis.setresp`.
    protocol: u8,
    /// The size of the sink at which the reply is too long.
    end: usize,
    /// The bytes that may still be written. This ends the reply even if a full sink discards them.
    room: usize,
    values: u32,
}

impl ReplyWriter<'_> {
    /// Aborts the run unless this many bytes may be written.
    unsafe fn reserve(&mut self, state: *mut lua_State, bytes: usize) {
        if bytes > self.room || self.sink.written().saturating_add(bytes) > self.end {
            // SAFETY: as `write_reply`.
            unsafe { abort_run(state, "ERR the reply of a script is too long") };
        }
        self.room -= bytes;
    }

    /// The string on top of the stack, if it may be written.
    unsafe fn reserve_string<'s>(&mut self, state: *mut lua_State) -> &'s [u8] {
        // SAFETY: as `write_reply`; the callers have checked the type.
        unsafe {
            let string = string_on_top(state);
            self.reserve(state, string.len());
            string
        }
    }

    /// Counts a value, and aborts the run if the script must stop.
    unsafe fn visit(&mut self, state: *mut lua_State) {
        self.values = self.values.wrapping_add(1);
        if self.values.is_multiple_of(VALUES_PER_CHECK) && !may_continue() {
            // SAFETY: as `write_reply`.
            unsafe { abort_run(state, "") };
        }
    }
}

/// Writes the value on top of the stack as a reply, and leaves it there. `protocol` is the one that the script has
/// chosen. A reply of more than `bytes_max` aborts the run: a few tables that contain each other twice could exceed any
/// memory.
///
/// # Safety
///
/// The state must belong to this thread. The caller must not own anything that needs to be dropped, since Lua may jump.
pub unsafe fn write_reply(state: *mut lua_State, sink: &mut dyn ReplySink, protocol: u8, bytes_max: usize) {
    let end = sink.written().saturating_add(bytes_max);
    // SAFETY: the caller's.
    unsafe { write_value(state, &mut ReplyWriter { sink, protocol, end, room: bytes_max, values: 0 }, 0) }
}

unsafe fn write_value(state: *mut lua_State, writer: &mut ReplyWriter<'_>, depth: usize) {
    // SAFETY: stack slots are reserved before use. The caller guarantees the rest.
    unsafe {
        writer.reserve(state, VALUE_BYTES_MIN);
        writer.visit(state);
        let ReplyWriter { sink, protocol, .. } = writer;
        if depth > DEPTH_MAX || lua_checkstack(state, 6) == 0 {
            return sink.error(TOO_DEEP);
        }
        match lua_type(state, -1) {
            LUA_TSTRING => {
                let string = writer.reserve_string(state);
                writer.sink.bulk(string);
            }
            LUA_TNUMBER => sink.int(truncated(lua_tonumber(state, -1))),
            LUA_TBOOLEAN => match (lua_toboolean(state, -1) != 0, *protocol) {
                (yes, 3) => sink.bool(yes),
                (true, _) => sink.int(1),
                (false, _) => sink.null(),
            },
            LUA_TTABLE => write_table(state, writer, depth),
            _ => sink.null(),
        }
    }
}

/// Writes a table. The first of these fields with the right type determines the reply. Without one, the table is an
/// array.
unsafe fn write_table(state: *mut lua_State, writer: &mut ReplyWriter<'_>, depth: usize) {
    // SAFETY: as `write_reply`, which has reserved six slots. Each field's values are popped before the next field.
    unsafe {
        if push_field_of_type(state, c"err", LUA_TSTRING) {
            let text = writer.reserve_string(state);
            writer.sink.error(shortened(text));
        } else if push_field_of_type(state, c"ok", LUA_TSTRING) {
            let text = writer.reserve_string(state);
            writer.sink.status(text);
        } else if push_field_of_type(state, c"double", LUA_TNUMBER) {
            writer.sink.double(lua_tonumber(state, -1));
        } else if push_field_of_type(state, c"map", LUA_TTABLE) {
            let len = pairs(state, writer);
            writer.sink.map(len);
            lua_pushnil(state);
            while lua_next(state, -2) != 0 {
                lua_pushvalue(state, -2);
                write_value(state, writer, depth + 1);
                lua_pop(state, 1);
                write_value(state, writer, depth + 1);
                lua_pop(state, 1);
            }
        } else if push_field_of_type(state, c"set", LUA_TTABLE) {
            let len = pairs(state, writer);
            writer.sink.set(len);
            lua_pushnil(state);
            while lua_next(state, -2) != 0 {
                lua_pop(state, 1);
                lua_pushvalue(state, -1);
                write_value(state, writer, depth + 1);
                lua_pop(state, 1);
            }
        } else if push_field_of_type(state, c"big_number", LUA_TSTRING) {
            let digits = writer.reserve_string(state);
            writer.sink.big_number(digits);
        } else {
            let is_written = push_field_of_type(state, c"verbatim_string", LUA_TTABLE) && {
                let is_written = write_verbatim(state, writer);
                lua_pop(state, 1);
                is_written
            };
            if !is_written {
                write_array(state, writer, depth);
            }
            return;
        }
        lua_pop(state, 1);
    }
}

/// An array ends before its first `nil`.
unsafe fn write_array(state: *mut lua_State, writer: &mut ReplyWriter<'_>, depth: usize) {
    // SAFETY: as `write_reply`.
    unsafe {
        let mut len = 0;
        while push_element(state, len + 1) {
            lua_pop(state, 1);
            len += 1;
            writer.visit(state);
        }
        writer.sink.array(len as usize);
        for index in 1..=len {
            lua_rawgeti_(state, -1, index);
            write_value(state, writer, depth + 1);
            lua_pop(state, 1);
        }
    }
}

/// Writes a verbatim string if both the string and its format exist.
unsafe fn write_verbatim(state: *mut lua_State, writer: &mut ReplyWriter<'_>) -> bool {
    // SAFETY: as `write_reply`. Both strings lie in the table while they are read.
    unsafe {
        if push_field_of_type(state, c"string", LUA_TSTRING) {
            let string = string_on_top(state);
            lua_pop(state, 1);
            if push_field_of_type(state, c"format", LUA_TSTRING) {
                writer.reserve(state, string.len());
                writer.sink.verbatim(string_on_top(state), string);
                lua_pop(state, 1);
                return true;
            }
        }
    }
    false
}

/// Pushes an element of the table on top of the stack, if it exists.
unsafe fn push_element(state: *mut lua_State, index: i32) -> bool {
    // SAFETY: as `write_reply`.
    unsafe {
        lua_rawgeti_(state, -1, index);
        let exists = lua_type(state, -1) != LUA_TNIL;
        if !exists {
            lua_pop(state, 1);
        }
        exists
    }
}

/// Pushes a field of the table on top of the stack, if it has this type.
unsafe fn push_field_of_type(state: *mut lua_State, name: &CStr, kind: i32) -> bool {
    // SAFETY: as `write_reply`.
    unsafe {
        super::values::push_bytes(state, name.to_bytes());
        lua_rawget_(state, -2);
        let exists = lua_type(state, -1) == kind;
        if !exists {
            lua_pop(state, 1);
        }
        exists
    }
}

/// The number of pairs in the table on top of the stack.
unsafe fn pairs(state: *mut lua_State, writer: &mut ReplyWriter<'_>) -> usize {
    let mut len = 0;
    // SAFETY: as `write_reply`.
    unsafe {
        lua_pushnil(state);
        while lua_next(state, -2) != 0 {
            lua_pop(state, 1);
            len += 1;
            writer.visit(state);
        }
    }
    len
}

/// The string on top of the stack. It is valid while Lua has a reference to it.
///
/// # Safety
///
/// The value must be a string. Lua would convert a number in place.
pub unsafe fn string_on_top<'a>(state: *mut lua_State) -> &'a [u8] {
    let mut len = 0;
    // SAFETY: Lua does not move strings.
    unsafe {
        let start = lua_tolstring(state, -1, &mut len);
        if start.is_null() { b"" } else { std::slice::from_raw_parts(start.cast(), len) }
    }
}

/// Converts like a C cast on x86-64: a number out of range becomes the smallest integer.
fn truncated(number: f64) -> i64 {
    const LIMIT: f64 = 9_223_372_036_854_775_808.0;
    if (-LIMIT..LIMIT).contains(&number) { number as i64 } else { i64::MIN }
}
