//! Calls from Lua to library functions: their arguments and results.
//!
//! No Lua instruction runs during a call, so the count hook cannot stop it. Instead, reading a string or accessing a
//! table counts as work here, and may raise the error that stops the script.

use crate::builtins::{spend, stop_if_asked};
use mlua::ffi::{
    LUA_TSTRING, LUA_TTABLE, lua_State, lua_checkstack, lua_concat, lua_createtable, lua_error, lua_getmetatable,
    lua_gettop, lua_insert, lua_iscfunction, lua_isnumber, lua_next, lua_objlen, lua_pushboolean, lua_pushcclosure,
    lua_pushlightuserdata, lua_pushlstring_, lua_pushnil, lua_pushnumber, lua_pushvalue, lua_rawget_, lua_rawgeti_,
    lua_rawset, lua_rawseti_, lua_remove, lua_replace, lua_setfield, lua_setmetatable, lua_settop, lua_toboolean,
    lua_tolstring, lua_tonumber, lua_touserdata, lua_type, lua_upvalueindex, luaL_argerror, luaL_checkinteger,
    luaL_checklstring, luaL_checknumber, luaL_checktype, luaL_optinteger, luaL_where,
};
use mlua::{Lua, Table};
use std::ffi::{CStr, c_int, c_void};
use std::fmt::{self, Write as _};
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The bytes of a string that count as one step of work.
const BYTES_PER_STEP: usize = 64;

/// The stack slots that Lua uses to raise an error.
const ERROR_SLOTS: c_int = 4;

/// A library function. It returns the number of results, which are on top of the stack.
pub type Function = fn(LuaCall<'_>) -> c_int;

/// Library functions with their names.
pub type Functions = &'static [(&'static CStr, Function)];

/// A call from Lua.
///
/// Values are addressed by their stack index: arguments from 1 upwards, and from the top with -1 downwards. There is
/// room for twenty values besides the arguments. Functions that need more must reserve it.
#[derive(Clone, Copy)]
pub struct LuaCall<'a> {
    state: *mut lua_State,
    /// Arguments stay on the stack until the function returns.
    arguments: PhantomData<&'a [u8]>,
}

impl<'a> LuaCall<'a> {
    /// # Safety
    ///
    /// The state must be the one that Lua has passed to the function. No frame up to the nearest protected call may own
    /// anything that needs to be dropped. The arguments must stay on the stack.
    pub unsafe fn new(state: *mut lua_State) -> Self {
        Self { state, arguments: PhantomData }
    }

    pub fn state(self) -> *mut lua_State {
        self.state
    }

    // --- stopping

    /// Raises the error that stops the script, if the host asks for that.
    pub fn stop_if_asked(self) {
        // SAFETY: as `new`.
        unsafe { stop_if_asked(self.state) }
    }

    /// Counts one step of work, and more for a long string. Now and then, this is [`LuaCall::stop_if_asked`].
    pub fn spend_bytes(self, bytes: usize) {
        // SAFETY: as `new`.
        unsafe { spend(self.state, 1 + bytes / BYTES_PER_STEP) }
    }

    fn spend_step(self) {
        self.spend_bytes(0);
    }

    // --- arguments; wrong types raise Lua's own errors

    pub fn count(self) -> c_int {
        // SAFETY: as `new`.
        unsafe { lua_gettop(self.state) }
    }

    pub fn number(self, at: c_int) -> f64 {
        // SAFETY: as `new`.
        unsafe { luaL_checknumber(self.state, at) }
    }

    pub fn integer(self, at: c_int) -> i64 {
        // SAFETY: as `new`.
        unsafe { luaL_checkinteger(self.state, at) as i64 }
    }

    pub fn integer_or(self, at: c_int, default: i64) -> i64 {
        // SAFETY: as `new`.
        unsafe { luaL_optinteger(self.state, at, default as _) as i64 }
    }

    /// A string, or a number converted to one. A NUL follows it.
    pub fn text(self, at: c_int) -> &'a [u8] {
        let mut len = 0;
        // SAFETY: as `new`; the string lives as long as the argument.
        unsafe {
            let start = luaL_checklstring(self.state, at, &mut len);
            self.spend_bytes(len);
            std::slice::from_raw_parts(start.cast(), len)
        }
    }

    /// Like [`LuaCall::text`], including the NUL.
    pub fn text_with_nul(self, at: c_int) -> &'a [u8] {
        let text = self.text(at);
        // SAFETY: Lua terminates every string with a NUL.
        unsafe { std::slice::from_raw_parts(text.as_ptr(), text.len() + 1) }
    }

    /// The length of a table, like `#`.
    pub fn array_len(self, at: c_int) -> c_int {
        // SAFETY: as `new`.
        unsafe {
            luaL_checktype(self.state, at, LUA_TTABLE);
            lua_objlen(self.state, at) as c_int
        }
    }

    // --- any values

    /// The type: one of `mlua::ffi::LUA_T...`.
    pub fn kind(self, at: c_int) -> c_int {
        // SAFETY: as `new`.
        unsafe { lua_type(self.state, at) }
    }

    pub fn is_true(self, at: c_int) -> bool {
        // SAFETY: as `new`.
        unsafe { lua_toboolean(self.state, at) != 0 }
    }

    /// Whether the value is a function that is not written in Lua.
    pub fn is_native_function(self, at: c_int) -> bool {
        // SAFETY: as `new`.
        unsafe { lua_iscfunction(self.state, at) != 0 }
    }

    /// Whether the value is a number, or a string that Lua converts to one.
    pub fn is_number(self, at: c_int) -> bool {
        // SAFETY: as `new`.
        unsafe { lua_isnumber(self.state, at) != 0 }
    }

    /// The number, or 0 for other types.
    pub fn as_number(self, at: c_int) -> f64 {
        // SAFETY: as `new`.
        unsafe { lua_tonumber(self.state, at) }
    }

    pub fn as_pointer(self, at: c_int) -> *mut c_void {
        // SAFETY: as `new`.
        unsafe { lua_touserdata(self.state, at) }
    }

    /// Passes the bytes of a string to `use_it`, which must leave the string on the stack.
    pub fn with_string<R>(self, at: c_int, use_it: impl FnOnce(&[u8]) -> R) -> R {
        debug_assert_eq!(self.kind(at), LUA_TSTRING);
        let mut len = 0;
        // SAFETY: as `new`; the string stays on the stack.
        let text = unsafe {
            let start = lua_tolstring(self.state, at, &mut len);
            if start.is_null() { &[] } else { std::slice::from_raw_parts(start.cast(), len) }
        };
        use_it(text)
    }

    // --- the stack

    /// Reserves stack slots. Returns `false` if the stack would be too large.
    pub fn try_reserve_stack(self, values: c_int) -> bool {
        // An error that is raised later needs a few slots, too.
        // SAFETY: as `new`.
        unsafe {
            lua_checkstack(self.state, values.saturating_add(ERROR_SLOTS)) != 0
                || lua_checkstack(self.state, values) != 0
        }
    }

    /// Reserves stack slots. If the stack would be too large, raises an error that ends with `what`.
    pub fn reserve_stack(self, values: c_int, what: &CStr) {
        if !self.try_reserve_stack(values) {
            self.fail(format_args!("stack overflow ({})", what.to_str().unwrap_or_default()));
        }
    }

    /// Pops values. They must not be arguments.
    pub fn pop(self, values: c_int) {
        // SAFETY: as `new`.
        unsafe { lua_settop(self.state, -values - 1) }
    }

    /// Moves the top value to another slot.
    pub fn replace(self, at: c_int) {
        // SAFETY: as `new`.
        unsafe { lua_replace(self.state, at) }
    }

    pub fn push_nil(self) {
        // SAFETY: as `new`.
        unsafe { lua_pushnil(self.state) }
    }

    pub fn push_boolean(self, value: bool) {
        // SAFETY: as `new`.
        unsafe { lua_pushboolean(self.state, c_int::from(value)) }
    }

    pub fn push_number(self, value: f64) {
        // SAFETY: as `new`.
        unsafe { lua_pushnumber(self.state, value) }
    }

    pub fn push_text(self, text: &[u8]) {
        // SAFETY: as `new`.
        unsafe { lua_pushlstring_(self.state, text.as_ptr().cast(), text.len()) }
    }

    pub fn push_pointer(self, pointer: *mut c_void) {
        // SAFETY: as `new`.
        unsafe { lua_pushlightuserdata(self.state, pointer) }
    }

    pub fn push_copy(self, at: c_int) {
        // SAFETY: as `new`.
        unsafe { lua_pushvalue(self.state, at) }
    }

    // --- tables, without metamethods

    pub fn push_table(self) {
        // SAFETY: as `new`.
        unsafe { lua_createtable(self.state, 0, 0) }
    }

    /// Pops a value, and stores it as an element of the table below.
    pub fn set_element(self, index: c_int) {
        self.set_element_of(-2, index);
    }

    /// Pops a value, and stores it as an element of the table in this slot.
    pub fn set_element_of(self, at: c_int, index: c_int) {
        self.spend_step();
        // SAFETY: as `new`.
        unsafe { lua_rawseti_(self.state, at, index) }
    }

    /// Pops a value, and stores it as a field of the table below.
    pub fn set_field(self, name: &CStr) {
        // SAFETY: as `new`.
        unsafe { lua_setfield(self.state, -2, name.as_ptr()) }
    }

    /// Gives the table on top of the stack a new metatable in which this field is true.
    pub fn set_mark(self, name: &CStr) {
        self.push_table();
        self.push_boolean(true);
        self.set_field(name);
        // SAFETY: as `new`; the metatable is above its table.
        unsafe { lua_setmetatable(self.state, -2) };
    }

    /// Whether the table on top of the stack has a metatable in which this field is true.
    pub fn has_mark(self, name: &CStr) -> bool {
        // SAFETY: as `new`.
        if unsafe { lua_getmetatable(self.state, -1) } == 0 {
            return false;
        }
        self.push_text(name.to_bytes());
        // SAFETY: as `new`; the name is above the metatable.
        unsafe { lua_rawget_(self.state, -2) };
        let is_set = self.is_true(-1);
        self.pop(2);
        is_set
    }

    /// Pops a value and its key, and stores them in the table below.
    pub fn set_entry(self) {
        self.spend_step();
        // SAFETY: as `new`.
        unsafe { lua_rawset(self.state, -3) }
    }

    /// Pushes an element of the table on top of the stack.
    pub fn push_element(self, index: c_int) {
        self.push_element_of(-1, index);
    }

    /// Pushes an element of the table in this slot.
    pub fn push_element_of(self, at: c_int, index: c_int) {
        self.spend_step();
        // SAFETY: as `new`.
        unsafe { lua_rawgeti_(self.state, at, index) }
    }

    /// Iterates over a table: replaces the key on top of the stack with the next key and its value. At the end, it pops
    /// the key and returns `false`.
    pub fn next(self) -> bool {
        self.next_of(-2)
    }

    /// Like [`LuaCall::next`], for the table in this slot.
    pub fn next_of(self, at: c_int) -> bool {
        self.spend_step();
        // SAFETY: as `new`; the keys are those that it has given, and the table gets no new ones in between.
        unsafe { lua_next(self.state, at) != 0 }
    }

    // --- errors

    /// Raises an error with the current position in the script.
    pub fn fail(self, message: fmt::Arguments<'_>) -> ! {
        let message = Message::of(message);
        // SAFETY: as `new`. Removing the arguments frees enough stack slots.
        unsafe {
            lua_settop(self.state, 0);
            luaL_where(self.state, 1);
            self.push_text(&message.bytes[..message.len]);
            lua_concat(self.state, 2);
            lua_error(self.state)
        }
    }

    /// Raises an error about an argument.
    pub fn argument_error(self, at: c_int, message: fmt::Arguments<'_>) -> ! {
        let message = Message::of(message);
        // SAFETY: as `new`; the message ends with a NUL.
        unsafe {
            luaL_argerror(self.state, at, message.bytes.as_ptr().cast());
            lua_error(self.state)
        }
    }

    // --- libraries

    /// Pushes a table of functions. Pops a value, which becomes an upvalue of all of them: [`LuaCall::upvalue`].
    pub fn push_library(self, functions: Functions) {
        self.push_table();
        for (name, function) in functions {
            self.push_pointer(*function as *mut c_void);
            self.push_copy(-3);
            // SAFETY: as `new`; `enter` finds the function where it is.
            unsafe { lua_pushcclosure(self.state, enter, 2) };
            self.set_field(name);
        }
        // SAFETY: as `new`.
        unsafe { lua_remove(self.state, -2) }
    }

    /// Pushes a function. Pops the top values, which become its upvalues: [`LuaCall::upvalue_at`].
    pub fn push_closure(self, function: Function, values: c_int) {
        self.push_pointer(function as *mut c_void);
        // SAFETY: as `new`; `enter` finds the function below the values.
        unsafe {
            lua_insert(self.state, -values - 1);
            lua_pushcclosure(self.state, enter, values + 1);
        }
    }

    /// The index of the function's upvalue.
    pub const fn upvalue() -> c_int {
        LuaCall::upvalue_at(1)
    }

    /// The index of one of the function's upvalues, counted from 1.
    pub const fn upvalue_at(number: c_int) -> c_int {
        lua_upvalueindex(1 + number)
    }
}

/// Creates a library whose functions have no upvalue.
///
/// # Errors
///
/// If there is not enough memory.
pub fn library(lua: &Lua, functions: Functions) -> mlua::Result<Table> {
    build_table(lua, |call| {
        call.push_nil();
        call.push_library(functions);
    })
}

/// Replaces functions of one of Lua's libraries.
///
/// # Errors
///
/// If there is not enough memory.
pub fn replace(lua: &Lua, original: &Table, functions: Functions) -> mlua::Result<()> {
    for pair in library(lua, functions)?.pairs::<mlua::Value, mlua::Value>() {
        let (name, function) = pair?;
        original.set(name, function)?;
    }
    Ok(())
}

/// Returns the table that `push` creates. `push` must not own anything that needs to be dropped.
///
/// # Errors
///
/// If there is not enough memory.
pub fn build_table(lua: &Lua, push: impl FnOnce(LuaCall<'_>)) -> mlua::Result<Table> {
    // SAFETY: the call is protected, and nothing in it needs to be dropped.
    unsafe { lua.exec_raw((), |state| push(LuaCall::new(state))) }
}

/// The C function behind every library function.
unsafe extern "C-unwind" fn enter(state: *mut lua_State) -> c_int {
    // SAFETY: `push_library` and `push_closure` have stored a function there.
    let function = unsafe { std::mem::transmute::<*mut c_void, Function>(lua_touserdata(state, lua_upvalueindex(1))) };
    // SAFETY: library functions do not own anything while they call Lua.
    let call = unsafe { LuaCall::new(state) };
    // A panic must not unwind through Lua's frames. Lua's errors may jump over this frame, since `catch_unwind` leaves
    // nothing to clean up.
    match catch_unwind(AssertUnwindSafe(|| function(call))) {
        Ok(results) => results,
        Err(panic) => {
            drop(panic);
            call.fail(format_args!("internal error"))
        }
    }
}

/// The text of an error, with a NUL at its end. Long texts are truncated.
struct Message {
    bytes: [u8; 256],
    len: usize,
}

impl Message {
    fn of(text: fmt::Arguments<'_>) -> Self {
        let mut message = Self { bytes: [0; 256], len: 0 };
        // Writing never fails.
        let _ = message.write_fmt(text);
        message
    }
}

impl fmt::Write for Message {
    /// Writes each character up to U+00FF as one byte, so that a message can contain any byte of a script.
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let free = self.bytes.len() - 1 - self.len;
        for (byte, letter) in self.bytes[self.len..].iter_mut().zip(text.chars().take(free)) {
            *byte = u32::from(letter) as u8;
            self.len += 1;
        }
        Ok(())
    }
}
