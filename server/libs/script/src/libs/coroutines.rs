//! Replacements for `coroutine.resume` and `coroutine.wrap`. Results and errors are those of Lua 5.1, except:
//!
//! * Starting a coroutine checks whether the script must stop. Each coroutine counts its instructions from zero, so
//!   work that is spread over short ones never reaches the count hook.
//! * The error that stops a script is not caught.
//! * Results that do not fit on the caller's stack are dropped. Lua leaves them in the finished coroutine, takes the
//!   last one for its body at the next `resume`, and crashes if that is a native function that yields.

use super::call::{self, Functions, LuaCall};
use crate::builtins::raise_if_stopped;
use mlua::ffi::{
    LUA_OK, LUA_TFUNCTION, LUA_YIELD, lua_Debug, lua_State, lua_concat, lua_error, lua_getstack, lua_gettop,
    lua_insert, lua_isstring, lua_newthread, lua_resume_, lua_settop, lua_status, lua_tothread, lua_xmove, luaL_where,
};
use mlua::{Lua, Table};
use std::ffi::c_int;

unsafe extern "C" {
    /// Passes the depth of native calls on to a coroutine, so that nested coroutines cannot overflow the stack.
    fn lua_setlevel(from: *mut lua_State, to: *mut lua_State);
}

const FUNCTIONS: Functions = &[(c"resume", resume), (c"wrap", wrap)];

/// The strings that `lua_resume` creates outside of a protected call, where a lack of memory ends the process. They
/// need no memory if they exist already.
const UNPROTECTED_MESSAGES: [&str; 2] = ["C stack overflow", "error in error handling"];

/// Replaces Lua's functions.
///
/// # Errors
///
/// If there is not enough memory.
pub fn replace(lua: &Lua, coroutines: &Table) -> mlua::Result<()> {
    lua.set_named_registry_value("larder.messages", lua.create_sequence_from(UNPROTECTED_MESSAGES)?)?;
    call::replace(lua, coroutines, FUNCTIONS)
}

fn resume(call: LuaCall<'_>) -> c_int {
    // SAFETY: any value may be converted.
    let coroutine = unsafe { lua_tothread(call.state(), 1) };
    if coroutine.is_null() {
        call.argument_error(1, format_args!("coroutine expected"));
    }
    // SAFETY: the first argument keeps the coroutine alive.
    let succeeded = unsafe { run(call, coroutine, call.count() - 1) };
    call.push_boolean(succeeded);
    call.replace(1);
    call.count()
}

fn wrap(call: LuaCall<'_>) -> c_int {
    if call.kind(1) != LUA_TFUNCTION || call.is_native_function(1) {
        call.argument_error(1, format_args!("Lua function expected"));
    }
    // SAFETY: the new coroutine is on the stack, and has room for its body.
    unsafe {
        let coroutine = lua_newthread(call.state());
        call.push_copy(1);
        lua_xmove(call.state(), coroutine, 1);
    }
    call.push_closure(resume_wrapped, 1);
    1
}

/// Resumes its upvalue, and raises its errors again.
fn resume_wrapped(call: LuaCall<'_>) -> c_int {
    let state = call.state();
    // SAFETY: `wrap` has stored the coroutine. After a failure, the error is the only value on the stack.
    unsafe {
        if run(call, lua_tothread(state, LuaCall::upvalue()), call.count()) {
            return call.count();
        }
        if lua_isstring(state, 1) != 0 {
            luaL_where(state, 1);
            lua_insert(state, 1);
            lua_concat(state, 2);
        }
        lua_error(state)
    }
}

/// Replaces the top `args` values with what the coroutine yields or returns, or with its error. Returns `false` for an
/// error. One stack slot stays free.
///
/// # Safety
///
/// The coroutine must be one of this interpreter, and be kept alive by a value other than those arguments.
unsafe fn run(call: LuaCall<'_>, coroutine: *mut lua_State, args: c_int) -> bool {
    let state = call.state();
    // SAFETY: only a suspended coroutine is resumed, and stack slots are reserved before values are moved.
    unsafe {
        if let Some(refusal) = refusal(state, coroutine) {
            call.pop(args);
            call.push_text(refusal.as_bytes());
            return false;
        }
        if lua_status(coroutine) != LUA_YIELD {
            call.stop_if_asked();
        }
        if !LuaCall::new(coroutine).try_reserve_stack(args) {
            call.fail(format_args!("too many arguments to resume"));
        }
        lua_xmove(state, coroutine, args);
        lua_setlevel(state, coroutine);
        if !matches!(lua_resume_(coroutine, args), LUA_OK | LUA_YIELD) {
            lua_xmove(coroutine, state, 1);
            raise_if_stopped(state);
            return false;
        }
        let results = lua_gettop(coroutine);
        if !call.try_reserve_stack(results + 1) {
            lua_settop(coroutine, 0);
            call.fail(format_args!("too many results to resume"));
        }
        lua_xmove(coroutine, state, results);
    }
    true
}

/// Why a coroutine cannot be resumed, unless it is suspended.
unsafe fn refusal(state: *mut lua_State, coroutine: *mut lua_State) -> Option<&'static str> {
    // SAFETY: as `run`. Zeros are valid in all fields of the frame.
    unsafe {
        let mut frame = std::mem::zeroed::<lua_Debug>();
        match lua_status(coroutine) {
            _ if coroutine == state => Some("cannot resume running coroutine"),
            LUA_YIELD => None,
            LUA_OK if lua_getstack(coroutine, 0, &mut frame) != 0 => Some("cannot resume normal coroutine"),
            // It has not started, and its body is on its stack.
            LUA_OK if lua_gettop(coroutine) > 0 => None,
            _ => Some("cannot resume dead coroutine"),
        }
    }
}
