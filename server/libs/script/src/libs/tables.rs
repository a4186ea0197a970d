//! Replacements and wrappers for the functions of Lua's `table` that loop without executing a Lua instruction, so that
//! nothing could stop them. Results and errors are those of Lua 5.1.
//!
//! The memory limit does not bound these loops: a table with the 30 keys 1, 2, 4, 8, ... has a length of 2^29.

use super::call::{self, Function, Functions, LuaCall};
use crate::builtins::reject_read_only;
use mlua::ffi::{
    LUA_TNIL, LUA_TNONE, LUA_TNUMBER, LUA_TSTRING, lua_call, lua_insert, lua_lessthan, lua_settop, lua_tocfunction,
};
use mlua::{Lua, Table};
use std::ffi::c_int;
use std::ops::RangeInclusive;

const FUNCTIONS: Functions = &[(c"insert", insert), (c"remove", remove)];

/// Their upvalue is Lua's function of the same name.
const WRAPPERS: &[(&str, Function)] = &[("sort", sort), ("foreach", with_callback), ("foreachi", with_callback)];

/// The longest range of indexes that is shifted one by one. More elements than this exceed the memory limit.
const DENSE_RANGE_MAX: c_int = 1 << 24;

/// The largest array that is sorted without checks whether the script must stop. In the worst case this takes 0.2
/// seconds.
const UNCHECKED_SORT_MAX: c_int = 4096;

/// The longest string in such an array, in bytes.
const UNCHECKED_STRING_MAX: usize = 64;

/// Replaces Lua's functions.
///
/// # Errors
///
/// If there is not enough memory.
pub fn replace(lua: &Lua, tables: &Table) -> mlua::Result<()> {
    for &(name, wrapper) in WRAPPERS {
        let original: mlua::Function = tables.get(name)?;
        // SAFETY: the call is protected, and nothing in it needs to be dropped.
        let wrapped: mlua::Function =
            unsafe { lua.exec_raw(original, |state| LuaCall::new(state).push_closure(wrapper, 1)) }?;
        tables.set(name, wrapped)?;
    }
    call::replace(lua, tables, FUNCTIONS)
}

fn insert(call: LuaCall<'_>) -> c_int {
    // This function bypasses `__newindex`. The others do so too, but only for elements that exist.
    // SAFETY: Lua has passed this state to the function, and nothing here needs to be dropped.
    unsafe { reject_read_only(call.state()) };
    let len = call.array_len(1);
    let position = match call.count() {
        2 => len + 1,
        3 => call.integer(2) as c_int,
        _ => call.fail(format_args!("wrong number of arguments to 'insert'")),
    };
    shift(call, position..=len, 1);
    call.set_element_of(1, position);
    0
}

fn remove(call: LuaCall<'_>) -> c_int {
    let len = call.array_len(1);
    let position = call.integer_or(2, len.into()) as c_int;
    if !(1..=len).contains(&position) {
        return 0;
    }
    call.push_element_of(1, position);
    shift(call, position + 1..=len, -1);
    call.push_nil();
    call.set_element_of(1, len);
    1
}

/// Moves elements of the first argument up or down: `by` is 1 or -1. The caller overwrites the vacated index.
fn shift(call: LuaCall<'_>, indexes: RangeInclusive<c_int>, by: c_int) {
    let move_element = |index: c_int| {
        call.push_element_of(1, index);
        call.set_element_of(1, index + by);
    };
    if indexes.end().saturating_sub(*indexes.start()) > DENSE_RANGE_MAX {
        shift_sparse(call, indexes, by);
    } else if by > 0 {
        indexes.rev().for_each(move_element);
    } else {
        indexes.for_each(move_element);
    }
}

/// Like [`shift`], but visits only the elements that exist. They pass through a second table.
#[cold]
fn shift_sparse(call: LuaCall<'_>, indexes: RangeInclusive<c_int>, by: c_int) {
    call.push_table();
    let moved = call.count();
    call.push_nil();
    while call.next_of(1) {
        let key = if call.kind(-2) == LUA_TNUMBER { call.as_number(-2) } else { f64::NAN };
        let index = key as c_int;
        if f64::from(index) == key && indexes.contains(&index) {
            call.set_element_of(moved, index + by);
            call.push_nil();
            call.set_element_of(1, index);
        } else {
            call.pop(1);
        }
    }
    // The index beside the range is overwritten even if no element moves there.
    call.push_nil();
    call.set_element_of(1, if by > 0 { indexes.end() + by } else { indexes.start() + by });
    call.push_nil();
    while call.next_of(moved) {
        call.set_element_of(1, call.as_number(-2) as c_int);
    }
    call.pop(1);
}

fn sort(call: LuaCall<'_>) -> c_int {
    if !matches!(call.kind(2), LUA_TNONE | LUA_TNIL) || is_quick_to_sort(call) {
        return with_callback(call);
    }
    // SAFETY: the table stays on the stack.
    unsafe { lua_settop(call.state(), 1) };
    call.push_closure(is_less, 0);
    run_original(call)
}

fn is_quick_to_sort(call: LuaCall<'_>) -> bool {
    let is_quick_to_compare = |index| {
        call.push_element_of(1, index);
        let is_quick = match call.kind(-1) {
            LUA_TNUMBER => true,
            LUA_TSTRING => call.with_string(-1, |text| text.len() <= UNCHECKED_STRING_MAX),
            _ => false,
        };
        call.pop(1);
        is_quick
    };
    let len = call.array_len(1);
    len <= UNCHECKED_SORT_MAX && (1..=len).all(is_quick_to_compare)
}

fn is_less(call: LuaCall<'_>) -> c_int {
    call.spend_bytes(if call.kind(1) == LUA_TSTRING { call.with_string(1, <[u8]>::len) } else { 0 });
    // SAFETY: `table.sort` passes two values.
    call.push_boolean(unsafe { lua_lessthan(call.state(), 1, 2) } != 0);
    1
}

/// Runs a function whose second argument is a callback. A native callback executes no Lua instructions either.
fn with_callback(call: LuaCall<'_>) -> c_int {
    if call.is_native_function(2) {
        call.push_copy(2);
        call.push_closure(run_callback, 1);
        call.replace(2);
    }
    run_original(call)
}

/// Calls its upvalue, unless the script must stop.
fn run_callback(call: LuaCall<'_>) -> c_int {
    call.stop_if_asked();
    let args = call.count();
    call.push_copy(LuaCall::upvalue());
    // SAFETY: the function is moved below its arguments.
    unsafe {
        lua_insert(call.state(), 1);
        lua_call(call.state(), args, 1);
    }
    1
}

/// Runs Lua's function in the frame of its wrapper, so that its errors have the usual name and position.
fn run_original(call: LuaCall<'_>) -> c_int {
    // SAFETY: `replace` has stored the function, which has no upvalues and finds its arguments on the stack.
    unsafe { lua_tocfunction(call.state(), LuaCall::upvalue()).map_or(0, |function| function(call.state())) }
}
