//! Replacements for functions of Lua's `string`: `find`, `match`, `gmatch`, `gsub` and `rep`. The originals could
//! recurse too deeply, or run forever without executing a Lua instruction. Results and errors are those of Lua 5.1.

use super::buffer::Buffer;
use super::call::{Functions, LuaCall};
use crate::builtins::{may_continue, raise_if_stopped};
use crate::pattern::{Capture, PatternError, PatternMatcher, until_nul};
use memchr::memmem;
use mlua::ffi::{
    LUA_TFUNCTION, LUA_TNUMBER, LUA_TSTRING, LUA_TTABLE, lua_call, lua_gettable, lua_isstring, lua_typename,
};
use std::ffi::{CStr, c_int};
use std::ops::Range;

pub const FUNCTIONS: Functions = &[
    (c"find", find),
    (c"match", match_first),
    (c"gmatch", match_each),
    // Its name in Lua 5.0.
    (c"gfind", match_each),
    (c"gsub", substitute),
    (c"rep", repeat),
];

fn find(call: LuaCall<'_>) -> c_int {
    find_match(call, true)
}

fn match_first(call: LuaCall<'_>) -> c_int {
    find_match(call, false)
}

fn find_match(call: LuaCall<'_>, returns_position: bool) -> c_int {
    let (text, pattern) = (call.text(1), call.text(2));
    let from = offset(call.integer_or(3, 1), text.len());
    let is_plain = || call.is_true(4) || !until_nul(pattern).iter().any(|byte| b"^$*+?.([%-".contains(byte));
    if returns_position && is_plain() {
        return match memmem::find(&text[from..], pattern) {
            Some(at) => push_place(call, from + at..from + at + pattern.len()),
            None => push_nothing(call),
        };
    }
    let (pattern, is_anchored) = anchored(pattern);
    let mut matcher = PatternMatcher::new(text, pattern, &may_continue);
    match checked(call, matcher.find(from, is_anchored)) {
        None => push_nothing(call),
        Some(found) if returns_position => {
            push_place(call, found);
            2 + push_captures(call, text, matcher.captures(), None)
        }
        Some(found) => push_captures(call, text, matcher.captures(), Some(found)),
    }
}

/// The offset of a position, which is counted from 1, or backwards from the end if it is negative.
fn offset(position: i64, len: usize) -> usize {
    let position = if position < 0 { position.saturating_add(len as i64 + 1) } else { position };
    usize::try_from(position.saturating_sub(1)).unwrap_or(0).min(len)
}

/// Splits off the anchor of a pattern, and returns whether there was one.
fn anchored(pattern: &[u8]) -> (&[u8], bool) {
    pattern.strip_prefix(b"^").map_or((pattern, false), |rest| (rest, true))
}

/// The result of a search. Raises an error if the search failed.
fn checked<T>(call: LuaCall<'_>, found: Result<T, PatternError>) -> T {
    match found {
        Ok(found) => found,
        Err(error) => {
            if error == PatternError::Stopped {
                // SAFETY: Lua has passed this state to the function, and nothing here needs to be dropped.
                unsafe { raise_if_stopped(call.state()) };
            }
            call.fail(format_args!("{error}"))
        }
    }
}

fn push_nothing(call: LuaCall<'_>) -> c_int {
    call.push_nil();
    1
}

fn push_place(call: LuaCall<'_>, found: Range<usize>) -> c_int {
    call.push_number((found.start + 1) as f64);
    call.push_number(found.end as f64);
    2
}

/// Pushes the captures, or the whole match if there are none. Returns the number of values.
fn push_captures(call: LuaCall<'_>, text: &[u8], captures: &[Capture], whole: Option<Range<usize>>) -> c_int {
    call.reserve_stack(captures.len() as c_int + 1, c"too many captures");
    match whole {
        Some(whole) if captures.is_empty() => {
            call.push_text(&text[whole]);
            1
        }
        _ => {
            captures.iter().for_each(|capture| push_capture(call, text, *capture));
            captures.len() as c_int
        }
    }
}

fn push_capture(call: LuaCall<'_>, text: &[u8], capture: Capture) {
    match capture {
        Capture::Text { start, end } => call.push_text(&text[start..end]),
        Capture::Position(at) => call.push_number((at + 1) as f64),
        Capture::Open { .. } => call.fail(format_args!("unfinished capture")),
    }
}

/// `gmatch`: returns an iterator. Its upvalues are the text, the pattern and the current offset.
fn match_each(call: LuaCall<'_>) -> c_int {
    call.text(1);
    call.text(2);
    call.push_copy(1);
    call.push_copy(2);
    call.push_number(0.0);
    call.push_closure(match_next, 3);
    1
}

fn match_next(call: LuaCall<'_>) -> c_int {
    let (text, pattern) = (call.text(LuaCall::upvalue_at(1)), call.text(LuaCall::upvalue_at(2)));
    let from = call.as_number(LuaCall::upvalue_at(3)) as usize;
    let mut matcher = PatternMatcher::new(text, pattern, &may_continue);
    let Some(found) = checked(call, matcher.find(from, false)) else { return 0 };
    // Advance after an empty match, so that it is not found again.
    call.push_number((found.end + usize::from(found.is_empty())) as f64);
    call.replace(LuaCall::upvalue_at(3));
    push_captures(call, text, matcher.captures(), Some(found))
}

/// `gsub`
fn substitute(call: LuaCall<'_>) -> c_int {
    let (text, pattern) = (call.text(1), call.text(2));
    let kind = call.kind(3);
    let count_max = call.integer_or(4, text.len() as i64 + 1) as c_int;
    if !matches!(kind, LUA_TNUMBER | LUA_TSTRING | LUA_TFUNCTION | LUA_TTABLE) {
        call.argument_error(3, format_args!("string/function/table expected"));
    }
    let (pattern, is_anchored) = anchored(pattern);
    let mut out = Buffer::new(call);
    out.reserve(text.len());
    let mut matcher = PatternMatcher::new(text, pattern, &may_continue);
    let (mut at, mut count) = (0, 0);
    while count < count_max {
        let Some(found) = checked(call, matcher.find(at, is_anchored)) else { break };
        count += 1;
        out.extend(&text[at..found.start]);
        let (is_empty, end) = (found.is_empty(), found.end);
        match kind {
            LUA_TFUNCTION | LUA_TTABLE => add_value(call, &mut out, text, matcher.captures(), found, kind),
            _ => add_text(call, &mut out, text, matcher.captures(), found),
        }
        at = end;
        if is_empty {
            let Some(byte) = text.get(at) else { break };
            out.push(*byte);
            at += 1;
        }
        if is_anchored {
            break;
        }
    }
    out.extend(&text[at..]);
    out.push_text();
    call.push_number(f64::from(count));
    2
}

/// Appends the replacement of a match. `%1` in it stands for a capture, and `%0` for the match.
fn add_text(call: LuaCall<'_>, out: &mut Buffer<'_>, text: &[u8], captures: &[Capture], found: Range<usize>) {
    // If the text ends with `%`, the NUL follows.
    let by = call.text_with_nul(3);
    let (mut at, end) = (0, by.len() - 1);
    while let Some(len) = memchr::memchr(b'%', &by[at..end]) {
        out.extend(&by[at..at + len]);
        match by[at + len + 1] {
            b'0' => out.extend(&text[found.clone()]),
            digit @ b'1'..=b'9' => match captures.get(usize::from(digit - b'1')) {
                Some(&Capture::Text { start, end }) => out.extend(&text[start..end]),
                Some(&capture) => {
                    push_capture(call, text, capture);
                    out.extend(call.text(-1));
                    call.pop(1);
                }
                None if digit == b'1' => out.extend(&text[found.clone()]),
                None => call.fail(format_args!("invalid capture index")),
            },
            other => out.push(other),
        }
        at = (at + len + 2).min(end);
    }
    out.extend(&by[at..end]);
}

/// Appends the result of a function or table lookup for a match, or the match itself if there is none.
fn add_value(
    call: LuaCall<'_>,
    out: &mut Buffer<'_>,
    text: &[u8],
    captures: &[Capture],
    found: Range<usize>,
    kind: c_int,
) {
    let state = call.state();
    if kind == LUA_TFUNCTION {
        call.push_copy(3);
        let count = push_captures(call, text, captures, Some(found.clone()));
        // SAFETY: the function is below its arguments.
        unsafe { lua_call(state, count, 1) };
    } else {
        push_captures(call, text, &captures[..captures.len().min(1)], Some(found.clone()));
        // SAFETY: the third argument is a table, and the key is on top of the stack.
        unsafe { lua_gettable(state, 3) };
    }
    // SAFETY: the value is on top of the stack.
    let is_text = unsafe { lua_isstring(state, -1) } != 0;
    if !call.is_true(-1) {
        out.extend(&text[found]);
    } else if is_text {
        out.extend(call.text(-1));
    } else {
        // SAFETY: type names are static strings.
        let name = unsafe { CStr::from_ptr(lua_typename(state, call.kind(-1))) };
        call.fail(format_args!("invalid replacement value (a {})", name.to_str().unwrap_or_default()));
    }
    call.pop(1);
}

fn repeat(call: LuaCall<'_>) -> c_int {
    let text = call.text(1);
    let count = usize::try_from(call.integer(2) as c_int).unwrap_or(0);
    let mut out = Buffer::new(call);
    if !text.is_empty() {
        out.reserve(text.len().saturating_mul(count));
        (0..count).for_each(|_| out.extend(text));
    }
    out.push_text();
    1
}
