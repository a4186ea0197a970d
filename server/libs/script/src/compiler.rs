//! Compiles source text. Scripts, libraries and `loadstring` all come through here.
//!
//! Lua's parser gets the text in pieces. It takes quadratic time for some texts, such as long chains of `and`, and can
//! be stopped between two pieces. No Lua code runs while it parses.

use super::values::push_bytes;
use mlua::ffi::{LUA_OK, lua_State, lua_load, lua_pop, lua_remove};
use std::ffi::{CStr, c_char, c_void};

/// The length of a piece in bytes.
const PIECE_LEN: usize = 4096;

/// The maximum length of a text in bytes. The lexer counts lines and the `=` of long brackets in 32 bits.
const TEXT_MAX: usize = 1 << 30;

/// The first byte of bytecode, which Lua would run without verifying it.
const BYTECODE_MARK: u8 = 0x1b;

/// The text that the parser has not read yet.
struct PendingText<'a> {
    rest: &'a [u8],
    may_continue: &'a dyn Fn() -> bool,
    is_stopped: bool,
}

/// Pushes the compiled function and returns `true`, or pushes an error message and returns `false`.
///
/// # Safety
///
/// Same as [`push_bytes`], with two free stack slots.
pub unsafe fn compile(state: *mut lua_State, text: &[u8], name: &CStr, may_continue: &dyn Fn() -> bool) -> bool {
    // After a blank, the mark is an ordinary syntax error.
    let rest: &[u8] = if text.first() == Some(&BYTECODE_MARK) { &[b' ', BYTECODE_MARK] } else { text };
    let mut pending = PendingText { rest, may_continue, is_stopped: false };
    // SAFETY: `pending` outlives the parser, which pushes one value. The caller guarantees the rest.
    unsafe {
        if text.len() > TEXT_MAX {
            push_bytes(state, b"the text is longer than 1 GiB");
            return false;
        }
        // The parser does not protect its name from the garbage collector. Strings are interned, so this copy does.
        push_bytes(state, name.to_bytes());
        let status = lua_load(state, next_piece, (&raw mut pending).cast(), name.as_ptr());
        lua_remove(state, -2);
        if pending.is_stopped {
            lua_pop(state, 1);
            push_bytes(state, b"the text takes too long to compile");
            return false;
        }
        status == LUA_OK
    }
}

/// An empty piece ends the text.
unsafe extern "C-unwind" fn next_piece(_: *mut lua_State, pending: *mut c_void, len: *mut usize) -> *const c_char {
    // SAFETY: `compile` has passed this pointer, and does not use its target meanwhile.
    let pending = unsafe { &mut *pending.cast::<PendingText<'_>>() };
    if !pending.rest.is_empty() && !(pending.may_continue)() {
        pending.is_stopped = true;
        pending.rest = b"";
    }
    let (piece, rest) = pending.rest.split_at(pending.rest.len().min(PIECE_LEN));
    pending.rest = rest;
    // SAFETY: Lua passes a place for the length.
    unsafe { len.write(piece.len()) };
    piece.as_ptr().cast()
}
