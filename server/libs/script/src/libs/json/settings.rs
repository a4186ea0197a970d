//! The settings of `cjson`. For example, `cjson.encode_max_depth(5)` sets the value and returns it. Without an
//! argument, it only returns the value.

use super::super::call::LuaCall;
use mlua::ffi::{LUA_TBOOLEAN, LUA_TNIL, LUA_TNONE, lua_newuserdata, luaL_checkoption};
use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int};
use std::ptr;

/// How to encode infinities and NaN, which JSON cannot represent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum NonFinite {
    Error,
    /// As `inf`, `-inf` and `nan`.
    Literal,
    Null,
}

/// The settings of a library. They must not need to be dropped, because Lua frees those of `cjson.new` without running
/// a destructor.
#[derive(Clone, Copy)]
pub struct JsonSettings {
    /// Whether sparse arrays become objects. Otherwise they are an error.
    pub sparse_convert: bool,
    /// An array is sparse if its last index exceeds this multiple of its length. 0 means never.
    pub sparse_ratio: c_int,
    /// Arrays are never sparse up to this index.
    pub sparse_safe: c_int,
    pub encode_depth: c_int,
    pub decode_depth: c_int,
    /// The maximum number of digits.
    pub precision: c_int,
    /// Has no effect, since there is no buffer to keep.
    keep_buffer: bool,
    pub encode_invalid: NonFinite,
    pub decode_invalid: bool,
    /// Whether decoded arrays get a metatable, so that empty ones are encoded as arrays again.
    pub marks_arrays: bool,
}

const DEFAULT: JsonSettings = JsonSettings {
    sparse_convert: false,
    sparse_ratio: 2,
    sparse_safe: 10,
    encode_depth: 1000,
    decode_depth: 1000,
    precision: 14,
    keep_buffer: true,
    encode_invalid: NonFinite::Error,
    decode_invalid: true,
    marks_arrays: false,
};

thread_local! {
    /// The settings of the global `cjson`. Every thread has its own interpreter.
    static SHARED: Cell<JsonSettings> = const { Cell::new(DEFAULT) };
}

/// Resets the settings to their defaults.
pub fn reset() {
    SHARED.set(DEFAULT);
}

/// Pushes default settings for `cjson.new`.
pub fn push(call: LuaCall<'_>) {
    // SAFETY: Lua's memory is aligned for any such type, and there are no references to it yet.
    unsafe { lua_newuserdata(call.state(), size_of::<JsonSettings>()).cast::<JsonSettings>().write(DEFAULT) }
}

/// The settings of the library whose function was called.
pub fn get(call: LuaCall<'_>) -> JsonSettings {
    let own = call.as_pointer(LuaCall::upvalue()).cast::<JsonSettings>();
    // SAFETY: the upvalue of these functions is null or comes from `push`.
    if own.is_null() { SHARED.get() } else { unsafe { own.read() } }
}

fn set(call: LuaCall<'_>, change: impl FnOnce(&mut JsonSettings)) {
    let mut settings = get(call);
    change(&mut settings);
    let own = call.as_pointer(LuaCall::upvalue()).cast::<JsonSettings>();
    // SAFETY: as `get`.
    if own.is_null() { SHARED.set(settings) } else { unsafe { own.write(settings) } }
}

// --- functions of the library

pub fn sparse_array(call: LuaCall<'_>) -> c_int {
    check_count(call, 3);
    if let Some(choice) = choice(call, SWITCH) {
        set(call, |settings| settings.sparse_convert = choice != 0);
    }
    if let Some(ratio) = integer(call, 2, 0, c_int::MAX) {
        set(call, |settings| settings.sparse_ratio = ratio);
    }
    if let Some(safe) = integer(call, 3, 0, c_int::MAX) {
        set(call, |settings| settings.sparse_safe = safe);
    }
    let settings = get(call);
    call.push_boolean(settings.sparse_convert);
    call.push_number(f64::from(settings.sparse_ratio));
    call.push_number(f64::from(settings.sparse_safe));
    3
}

pub fn encode_depth(call: LuaCall<'_>) -> c_int {
    number(call, c_int::MAX, |settings| &mut settings.encode_depth)
}

pub fn decode_depth(call: LuaCall<'_>) -> c_int {
    number(call, c_int::MAX, |settings| &mut settings.decode_depth)
}

pub fn precision(call: LuaCall<'_>) -> c_int {
    number(call, 14, |settings| &mut settings.precision)
}

pub fn keep_buffer(call: LuaCall<'_>) -> c_int {
    switch(call, |settings| &mut settings.keep_buffer)
}

pub fn decode_invalid(call: LuaCall<'_>) -> c_int {
    switch(call, |settings| &mut settings.decode_invalid)
}

pub fn mark_arrays(call: LuaCall<'_>) -> c_int {
    switch(call, |settings| &mut settings.marks_arrays)
}

pub fn encode_invalid(call: LuaCall<'_>) -> c_int {
    check_count(call, 1);
    if let Some(choice) = choice(call, SWITCH_OR_NULL) {
        let choice = [NonFinite::Error, NonFinite::Literal, NonFinite::Null][choice.min(2)];
        set(call, |settings| settings.encode_invalid = choice);
    }
    match get(call).encode_invalid {
        NonFinite::Null => call.push_text(b"null"),
        other => call.push_boolean(other == NonFinite::Literal),
    }
    1
}

// --- helpers

fn number(call: LuaCall<'_>, max: c_int, field: fn(&mut JsonSettings) -> &mut c_int) -> c_int {
    check_count(call, 1);
    if let Some(value) = integer(call, 1, 1, max) {
        set(call, |settings| *field(settings) = value);
    }
    call.push_number(f64::from(*field(&mut get(call))));
    1
}

fn switch(call: LuaCall<'_>, field: fn(&mut JsonSettings) -> &mut bool) -> c_int {
    check_count(call, 1);
    if let Some(choice) = choice(call, SWITCH) {
        set(call, |settings| *field(settings) = choice != 0);
    }
    call.push_boolean(*field(&mut get(call)));
    1
}

fn check_count(call: LuaCall<'_>, max: c_int) {
    if call.count() > max {
        call.argument_error(max + 1, format_args!("found too many arguments"));
    }
}

fn is_given(call: LuaCall<'_>, at: c_int) -> bool {
    !matches!(call.kind(at), LUA_TNONE | LUA_TNIL)
}

fn integer(call: LuaCall<'_>, at: c_int, min: c_int, max: c_int) -> Option<c_int> {
    if !is_given(call, at) {
        return None;
    }
    // Higher bits are dropped, as in Redis.
    let value = call.integer(at) as c_int;
    if !(min..=max).contains(&value) {
        // Redis always reports the first argument.
        call.argument_error(1, format_args!("expected integer between {min} and {max}"));
    }
    Some(value)
}

const SWITCH: &[&CStr] = &[c"off", c"on"];
const SWITCH_OR_NULL: &[&CStr] = &[c"off", c"on", c"null"];

/// The index of the first argument in a list of names. `false` and `true` mean the first two.
fn choice(call: LuaCall<'_>, words: &[&CStr]) -> Option<usize> {
    if !is_given(call, 1) {
        return None;
    }
    if call.kind(1) == LUA_TBOOLEAN {
        return Some(usize::from(call.is_true(1)));
    }
    let mut list: [*const c_char; 4] = [ptr::null(); 4];
    for (entry, word) in list.iter_mut().zip(&words[..words.len().min(3)]) {
        *entry = word.as_ptr();
    }
    // SAFETY: the list ends with a null pointer.
    Some(unsafe { luaL_checkoption(call.state(), 1, ptr::null(), list.as_ptr()) } as usize)
}
