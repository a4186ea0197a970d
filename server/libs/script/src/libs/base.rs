//! Replacements for Lua's `unpack`, whose count of results overflows, and `loadstring`, which accepts bytecode and
//! cannot be stopped. Results and errors are those of Redis.

use super::call::{Functions, LuaCall};
use crate::builtins::may_continue;
use crate::compiler::compile;
use mlua::ffi::{LUA_TNIL, LUA_TNONE};
use std::ffi::{CStr, c_int};

pub const FUNCTIONS: Functions = &[(c"unpack", unpack), (c"loadstring", load_string)];

fn unpack(call: LuaCall<'_>) -> c_int {
    let len = call.array_len(1);
    let first = call.integer_or(2, 1) as c_int;
    let last = call.integer_or(3, len.into()) as c_int;
    if first > last {
        return 0;
    }
    let count = last.saturating_sub(first).saturating_add(1);
    if !call.try_reserve_stack(count) {
        call.fail(format_args!("too many results to unpack"));
    }
    (first..=last).for_each(|index| call.push_element_of(1, index));
    count
}

fn load_string(call: LuaCall<'_>) -> c_int {
    let text = call.text(1);
    let name = call.text_with_nul(if matches!(call.kind(2), LUA_TNONE | LUA_TNIL) { 1 } else { 2 });
    let name = CStr::from_bytes_until_nul(name).unwrap_or_default();
    // SAFETY: Lua has passed this state to the function, and nothing here needs to be dropped.
    if unsafe { compile(call.state(), text, name, &may_continue) } {
        return 1;
    }
    call.stop_if_asked();
    call.push_nil();
    call.push_copy(-2);
    2
}
