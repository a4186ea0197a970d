//! `bit`: operations on the low 32 bits of numbers. Results are signed.

use super::call::{Functions, LuaCall, library};
use mlua::ffi::LUA_TNONE;
use mlua::{Lua, Result, Table};
use std::ffi::c_int;

const FUNCTIONS: Functions = &[
    (c"tobit", |call| give(call, bits(call, 1))),
    (c"bnot", |call| give(call, !bits(call, 1))),
    (c"band", |call| join(call, |all, more| all & more)),
    (c"bor", |call| join(call, |all, more| all | more)),
    (c"bxor", |call| join(call, |all, more| all ^ more)),
    (c"lshift", |call| shift(call, u32::wrapping_shl)),
    (c"rshift", |call| shift(call, u32::wrapping_shr)),
    (c"arshift", |call| shift(call, |bits, by| (bits as i32).wrapping_shr(by) as u32)),
    (c"rol", |call| shift(call, u32::rotate_left)),
    (c"ror", |call| shift(call, u32::rotate_right)),
    (c"bswap", |call| give(call, bits(call, 1).swap_bytes())),
    (c"tohex", hex),
];

/// # Errors
///
/// If there is no memory.
pub fn open(lua: &Lua) -> Result<Table> {
    library(lua, FUNCTIONS)
}

/// The low bits of the nearest integer. They are the last bits of the sum with 1.5 * 2^52, as in Redis, so they are
/// wrong for numbers beyond 2^51.
fn bits(call: LuaCall<'_>, at: c_int) -> u32 {
    (call.number(at) + 6_755_399_441_055_744.0).to_bits() as u32
}

fn give(call: LuaCall<'_>, bits: u32) -> c_int {
    call.push_number(f64::from(bits as i32));
    1
}

fn join(call: LuaCall<'_>, step: fn(u32, u32) -> u32) -> c_int {
    let first = bits(call, 1);
    let all = (2..=call.count()).fold(first, |all, at| step(all, bits(call, at)));
    give(call, all)
}

/// Shifts by the low five bits of the second argument.
fn shift(call: LuaCall<'_>, step: fn(u32, u32) -> u32) -> c_int {
    let value = bits(call, 1);
    let by = bits(call, 2) & 31;
    give(call, step(value, by))
}

/// The last digits: eight, or as many as the second argument says. A negative number means upper case.
fn hex(call: LuaCall<'_>) -> c_int {
    let mut value = bits(call, 1);
    let digits = if call.kind(2) == LUA_TNONE { 8 } else { bits(call, 2) as i32 };
    let letters: &[u8; 16] = if digits < 0 { b"0123456789ABCDEF" } else { b"0123456789abcdef" };
    let mut text = [0; 8];
    let len = digits.unsigned_abs().min(8) as usize;
    for digit in text[..len].iter_mut().rev() {
        *digit = letters[(value & 15) as usize];
        value >>= 4;
    }
    call.push_text(&text[..len]);
    1
}
