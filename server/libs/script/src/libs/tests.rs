//! Expressions and their results in Redis 7.0. Each expression runs in its own script, as it did in Redis.

mod bit;
mod json;
mod msgpack;
mod strings;
mod structs;

use super::{open, reset};
use mlua::{Lua, LuaOptions, StdLib, Value};

/// Formats values: strings in quotes, with unprintable bytes as `\x00`, and tables with all their keys.
const SHOW: &str = r#"
local function plain(text)
  return (text:gsub('[^ -~]', function(byte) return string.format('\\x%02x', byte:byte()) end))
end
local function show(value)
  local kind = type(value)
  if kind == 'number' then return value ~= value and 'nan' or string.format('%.17g', value) end
  if kind == 'string' then return "'" .. plain(value) .. "'" end
  if kind == 'userdata' then return 'null' end
  if kind ~= 'table' then return tostring(value) end
  local parts = {}
  for key, inside in pairs(value) do parts[#parts + 1] = '[' .. show(key) .. ']=' .. show(inside) end
  table.sort(parts)
  return '{' .. table.concat(parts, ', ') .. '}'
end
local function show_all(...)
  local parts = {}
  for at = 1, select('#', ...) do parts[at] = show((select(at, ...))) end
  return table.concat(parts, ', ')
end
"#;

fn interpreter() -> Lua {
    let lua = Lua::new_with(StdLib::ALL_SAFE, LuaOptions::new().catch_rust_panics(false)).expect("there is memory");
    open(&lua).expect("there is memory");
    lua
}

/// The result of an expression, or its error, which starts with the position in the script.
fn answer(lua: &Lua, before: &str, expression: &str) -> String {
    let script = format!(
        "{SHOW}
        local ok, result = pcall(function() {before} return show_all({expression}) end)
        if ok then return result end
        local text, places = result:gsub('^user_script:%d+: ', '')
        return (places == 1 and 'error: ' or 'error without a place: ') .. plain(text)"
    );
    lua.load(script).set_name("@user_script").eval().unwrap_or_else(|error| format!("{error}"))
}

#[track_caller]
fn check_after(before: &str, rows: &[(&str, &str)]) {
    let lua = interpreter();
    let mut wrong = String::new();
    for (expression, expected) in rows {
        let seen = answer(&lua, before, expression);
        if seen != *expected {
            wrong += &format!("\n{expression}\n  expected {expected}\n  seen     {seen}");
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[track_caller]
fn check(rows: &[(&str, &str)]) {
    check_after("", rows);
}

/// Every expression has its own library `c`.
#[track_caller]
fn check_with_own_settings(rows: &[(&str, &str)]) {
    check_after("local c = cjson.new()", rows);
}

#[test]
fn settings_last_until_the_next_script() {
    let lua = interpreter();
    assert_eq!(answer(&lua, "", "cjson.encode_max_depth(5)"), "5");
    assert_eq!(answer(&lua, "", "cjson.encode_max_depth(), cjson.new().encode_max_depth()"), "5, 1000");
    reset();
    assert_eq!(answer(&lua, "", "cjson.encode_max_depth()"), "1000");
}

#[test]
fn libraries_respect_the_memory_limit() {
    let lua = interpreter();
    lua.set_memory_limit(4 << 20).expect("it can be limited");
    for script in [
        "local t = {'x'} for i = 1, 40 do t = {t, t} end return cjson.encode(t)",
        "local t = {'x'} for i = 1, 15 do t = {t, t, t, t, t, t, t, t, t} end return cmsgpack.pack(t)",
        "local s = ('a'):rep(1000000) return struct.pack('sssss', s, s, s, s, s)",
        "return cjson.decode('[' .. ('[],'):rep(300000) .. '1]')",
        r#"return cjson.decode('"' .. ('\\t'):rep(1000000) .. '"')"#,
    ] {
        let error = lua.load(script).eval::<Value>().expect_err("it has no room").to_string();
        assert!(error.contains("not enough memory"), "{script}: {error}");
        assert_eq!(answer(&lua, "", "cjson.encode({1})"), "'[1]'", "the interpreter still works after: {script}");
    }
}

#[test]
fn values_survive_a_round_trip() {
    let lua = interpreter();
    let value = "{1, -2.5, 'a\\0\\255', true, {[2^40] = 'x', b = {{}}}, 1e300, 2^53}";
    for both in [
        format!("cmsgpack.unpack(cmsgpack.pack({value}))"),
        format!("cjson.decode(cjson.encode({}))", value.replace("2^40", "'2'").replace("2^53", "2^40")),
    ] {
        let again = answer(&lua, "", &both);
        let plain = both.split_once('{').map_or("", |(_, rest)| rest.trim_end_matches(')'));
        assert_eq!(again, answer(&lua, "", &format!("{{{plain}")), "{both}");
    }
}
