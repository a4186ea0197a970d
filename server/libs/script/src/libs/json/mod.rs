//! `cjson`: encodes and decodes JSON.

mod decode;
mod encode;
mod number;
mod settings;

use super::call::{Functions, LuaCall, build_table};
use mlua::{Lua, Result, Table};
pub use settings::reset;
use std::ffi::{CStr, c_int};
use std::ptr;

const FUNCTIONS: Functions = &[
    (c"encode", encode::encode),
    (c"decode", decode::decode),
    (c"encode_sparse_array", settings::sparse_array),
    (c"encode_max_depth", settings::encode_depth),
    (c"decode_max_depth", settings::decode_depth),
    (c"encode_number_precision", settings::precision),
    (c"encode_keep_buffer", settings::keep_buffer),
    (c"encode_invalid_numbers", settings::encode_invalid),
    (c"decode_invalid_numbers", settings::decode_invalid),
    (c"decode_array_with_array_mt", settings::mark_arrays),
    (c"new", new),
];

/// The maximum nesting of arrays and objects, whatever a script sets. Redis has a larger stack and allows several
/// thousand levels.
const DEPTH_MAX: c_int = 1000;

/// The field of a metatable that makes its table an array, even if it is empty.
const ARRAY_MARK: &CStr = c"__is_cjson_array";

/// # Errors
///
/// If there is no memory.
pub fn open(lua: &Lua) -> Result<Table> {
    build_table(lua, |call| {
        call.push_nil();
        push(call);
    })
}

/// Creates a copy of the library with its own settings.
fn new(call: LuaCall<'_>) -> c_int {
    settings::push(call);
    push(call);
    1
}

/// Pushes a library. Its settings are on top of the stack, or nil for the shared ones.
fn push(call: LuaCall<'_>) {
    call.push_library(FUNCTIONS);
    call.push_pointer(ptr::null_mut());
    call.set_field(c"null");
    call.push_text(b"cjson");
    call.set_field(c"_NAME");
    call.push_text(b"2.1.0");
    call.set_field(c"_VERSION");
}

/// `encode` and `decode` take exactly one argument.
fn check_count(call: LuaCall<'_>) {
    if call.count() != 1 {
        call.argument_error(1, format_args!("expected 1 argument"));
    }
}
