//! A string builder in Lua's memory.

use super::call::LuaCall;
use mlua::ffi::{lua_newuserdata, lua_replace};
use std::ffi::c_int;
use std::ptr;

/// The capacity without an allocation, in bytes.
const SHORT: usize = 512;

/// Builds a string. Short ones are in the stack frame. Longer ones are in memory that Lua's garbage collector frees.
pub struct Buffer<'a> {
    call: LuaCall<'a>,
    /// The stack slot that keeps the memory alive.
    slot: c_int,
    /// Null while the bytes are in `short`.
    start: *mut u8,
    room: usize,
    len: usize,
    short: [u8; SHORT],
}

impl<'a> Buffer<'a> {
    /// Takes the next stack slot. Adding bytes needs another free slot.
    pub fn new(call: LuaCall<'a>) -> Self {
        call.push_nil();
        Self { call, slot: call.count(), start: ptr::null_mut(), room: SHORT, len: 0, short: [0; SHORT] }
    }

    pub fn push(&mut self, byte: u8) {
        self.extend(&[byte]);
    }

    pub fn extend(&mut self, bytes: &[u8]) {
        if bytes.len() > self.room - self.len {
            self.grow(bytes.len());
        }
        let start = self.start();
        // SAFETY: there is enough capacity after `len`, and there are no other references to it.
        unsafe { ptr::copy_nonoverlapping(bytes.as_ptr(), start.add(self.len), bytes.len()) };
        self.len += bytes.len();
    }

    /// Reserves capacity for this many bytes in total, to avoid repeated growth.
    pub fn reserve(&mut self, bytes: usize) {
        if bytes > self.room {
            self.grow(bytes - self.len);
        }
    }

    pub fn clear(&mut self) {
        self.len = 0;
    }

    /// Pushes the bytes as a string.
    pub fn push_text(&mut self) {
        let start = self.start();
        // SAFETY: the first `len` bytes are initialized.
        self.call.push_text(unsafe { std::slice::from_raw_parts(start, self.len) });
    }

    fn start(&mut self) -> *mut u8 {
        if self.start.is_null() { self.short.as_mut_ptr() } else { self.start }
    }

    #[cold]
    fn grow(&mut self, more: usize) {
        let room = self.len.saturating_add(more).max(self.room.saturating_mul(2));
        self.call.spend_bytes(room);
        let state = self.call.state();
        // SAFETY: the old memory stays alive until the new memory replaces it on the stack.
        unsafe {
            let start = lua_newuserdata(state, room).cast();
            ptr::copy_nonoverlapping(self.start(), start, self.len);
            lua_replace(state, self.slot);
            self.start = start;
        }
        self.room = room;
    }
}
