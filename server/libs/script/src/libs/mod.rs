//! The libraries of Redis's sandbox: `bit`, `cjson`, `cmsgpack` and `struct`, with the same results and errors. Also
//! replacements for the functions of Lua's own libraries that could crash the process or block the thread.
//!
//! Lua raises errors with `longjmp`, which skips all destructors up to the nearest protected call. Even a failed
//! allocation is such an error. So nothing in this directory may own memory. Strings are built in a
//! `Buffer`, which uses Lua's memory and counts towards the limit of the script.

mod base;
pub mod bit;
mod buffer;
mod call;
mod coroutines;
pub mod json;
pub mod msgpack;
mod strings;
pub mod structs;
mod tables;

use mlua::{Lua, Result};

/// Creates the libraries as globals.
///
/// # Errors
///
/// If there is not enough memory.
pub fn open(lua: &Lua) -> Result<()> {
    let globals = lua.globals();
    globals.set("bit", bit::open(lua)?)?;
    globals.set("cjson", json::open(lua)?)?;
    globals.set("cmsgpack", msgpack::open(lua)?)?;
    globals.set("struct", structs::open(lua)?)?;
    call::replace(lua, &globals, base::FUNCTIONS)?;
    call::replace(lua, &globals.get("string")?, strings::FUNCTIONS)?;
    tables::replace(lua, &globals.get("table")?)?;
    coroutines::replace(lua, &globals.get("coroutine")?)
}

/// Resets settings that the previous script has changed, such as `cjson.encode_max_depth(5)`.
///
/// In Redis, such settings persist until the server stops. Here every worker has its own interpreter, so they would
/// apply to some of the later scripts and not to others.
pub fn reset() {
    json::reset();
}

#[cfg(test)]
mod tests;
