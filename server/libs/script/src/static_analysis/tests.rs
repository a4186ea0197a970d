//! Typical scripts, and scripts that try to access more than their text suggests.

mod random;

use super::ScriptAccess::{AllKeys, DeclaredKeys, UnknownCommands, WholeNode};
use super::{CommandAccess, ScriptAccess, analyze};
use proptest::prelude::*;

fn command(name: &[u8]) -> CommandAccess {
    match name.to_ascii_uppercase().as_slice() {
        b"PING" | b"PUBLISH" | b"TIME" => CommandAccess::Keyless,
        b"GET" | b"SET" | b"INCR" | b"EXPIRE" | b"PEXPIRE" | b"HGET" | b"HSET" | b"ZADD" | b"ZCARD" | b"XADD" => {
            CommandAccess::OneKey
        }
        b"ZREMRANGEBYSCORE" | b"LPUSH" | b"HMSET" | b"HINCRBY" => CommandAccess::OneKey,
        b"RENAME" | b"RPOPLPUSH" => CommandAccess::TwoKeys,
        b"DEL" | b"MGET" | b"EXISTS" => CommandAccess::OnlyKeys,
        b"KEYS" | b"MSET" | b"SCAN" => CommandAccess::SomeKeys,
        b"FLUSHALL" => CommandAccess::WholeNode,
        _ => CommandAccess::Unknown,
    }
}

#[track_caller]
fn check(expected: ScriptAccess, scripts: &[&str]) {
    for script in scripts {
        let seen = analyze(script.as_bytes(), command);
        assert_eq!(seen, expected, "expected {expected:?}, seen {seen:?} for:\n{script}");
    }
}

/// Releases a lock if the caller still owns it.
const RELEASE: &str = "
    if redis.call('get', KEYS[1]) == ARGV[1] then
        return redis.call('del', KEYS[1])
    else
        return 0
    end";

const SLIDING_WINDOW: &str = "
    local key = KEYS[1]
    local now, window, limit = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
    redis.call('ZREMRANGEBYSCORE', key, '-inf', now - window) -- what is too old
    local count = redis.call('ZCARD', key)
    if count >= limit then return {0, limit - count} end
    redis.call('ZADD', key, now, now .. ':' .. ARGV[4])
    redis.call('PEXPIRE', key, window)
    return {1, limit - count - 1}";

/// Typical of job queues: a local alias of the function, and keys built by concatenation.
const QUEUE: &str = "
    local rcall = redis.call
    local wait, active, events = KEYS[1], KEYS[2], KEYS[3]
    local function announce(name, id)
        rcall('XADD', events, '*', 'event', name, 'jobId', id)
    end
    local id = rcall('RPOPLPUSH', wait, active)
    if id then announce('active', id) end";

#[test]
fn typical_scripts_access_only_declared_keys() {
    check(DeclaredKeys, &["", "return 1", "return {KEYS[1], KEYS[2], ARGV[1]}", RELEASE, SLIDING_WINDOW, QUEUE]);
    check(AllKeys, &[&format!("{QUEUE}\nrcall('HMSET', ARGV[1] .. id, 'at', 1)")]);
}

#[test]
fn keys_are_tracked() {
    check(
        DeclaredKeys,
        &[
            "return redis.call('MGET', unpack(KEYS))",
            "return redis.call('MGET', KEYS[1], unpack(KEYS, 2))",
            "for i = 1, #KEYS do redis.call('DEL', KEYS[i]) end",
            "for _, key in ipairs(KEYS) do redis.call('DEL', key) end",
            "local keys = KEYS local a, b = unpack(keys) redis.call('RENAME', a, b)",
            "local key = KEYS[1] local function f() return redis.call('GET', key) end return f()",
            "local key = KEYS[1] do local key = ARGV[1] end return redis.call('GET', key)",
            "local t = {key = KEYS[1], [1] = KEYS[2]; 3} t.key = 1 return redis.call('GET', (KEYS[t.key]))",
        ],
    );
}

#[test]
fn keys_are_tracked_into_functions() {
    check(
        DeclaredKeys,
        &[
            "local function f(key, by) return redis.call('INCR', key, by) end return f(KEYS[1], 1) + f(KEYS[2], ARGV[1])",
            "local f = function(a, b) redis.call('RENAME', a, b) end f(unpack(KEYS))",
            "local function f(key) redis.call('GET', key) end local function g(key) f(key) end g(KEYS[1])",
            "for _, key in ipairs(KEYS) do (function(key) redis.call('GET', key) end)(key) end",
            "local function f(n, key) if n > 0 then f(n - 1, KEYS[n]) end redis.call('GET', key) end f(2, KEYS[3])",
        ],
    );
    check(
        AllKeys,
        &[
            "local function f(key) redis.call('GET', key) end f(KEYS[1]) f('a')",
            "local function f(a, key) redis.call('GET', key) end f(KEYS[1], ARGV[1])",
            "local function f(a, key) redis.call('GET', key) end f(unpack(ARGV))",
            "local function f(key) redis.call('GET', key) end pcall(f, 'a')",
            "local function f(key) redis.call('GET', key) end local t = {f} t[1]('a')",
            "local function f(key) key = 'a' redis.call('GET', key) end f(KEYS[1])",
            "local function f(key) redis.call('GET', key) end local g = f f = nil g('a')",
            "local f function f(key) redis.call('GET', key) end f('a')",
            "local t = {} function t.f(key) redis.call('GET', key) end t.f('a')",
            "local function f(key) redis.call('GET', key) end local key = KEYS[1] key = 'a' f(key)",
            "local function f(key) redis.call('GET', key) return f end f(KEYS[1])('a')",
        ],
    );
}

#[test]
fn computed_keys_may_be_any_key() {
    check(
        AllKeys,
        &[
            "redis.call('GET', 'a')",
            "redis.call('GET', ARGV[1])",
            "redis.call('GET', KEYS[1] .. ARGV[1])",
            "redis.call('GET', KEYS[1] or 'a')",
            "redis.call('DEL', KEYS[1], 'a')",
            "redis.call('RENAME', KEYS[1], 'a')",
            "redis.call('MSET', KEYS[1], 1)",
            "redis.call('KEYS', '*')",
            "redis.call('DEL', unpack(ARGV))",
            "local t = {KEYS[1]} redis.call('GET', t[1])",
            "redis.call('GET', _VERSION)",
            "do local _VERSION = KEYS[1] end redis.call('GET', _VERSION)",
        ],
    );
}

#[test]
fn reassigned_keys_may_be_any_key() {
    check(
        AllKeys,
        &[
            "KEYS[1] = 'a' redis.call('GET', KEYS[1])",
            "local x x, KEYS[1] = 1, 'a'",
            "table.insert(KEYS, 'a')",
            "table.sort(KEYS)",
            "local t = {KEYS} t[1][1] = 'a'",
            "local t t = KEYS",
            "local t = KEYS t[1] = 'a'",
            "local t = KEYS t = {'a'} redis.call('GET', t[1])",
            "local t = (KEYS or 1) t[1] = 'a'",
            "local _, t = ipairs(KEYS) t[1] = 'a'",
            "for _, t in 1, ipairs(KEYS) do end",
            "function KEYS.a() end",
            "local key = KEYS[1] key = 'a' redis.call('GET', key)",
            "local key = KEYS[1] local function f() redis.call('GET', key) key = 'a' end f() f()",
            "local key = KEYS[1] for _, key in ipairs(ARGV) do redis.call('GET', key) end",
            "local KEYS = ARGV redis.call('GET', KEYS[1])",
            "for _, key in ipairs(KEYS) do key = 'a' redis.call('GET', key) end",
            "local key, key = KEYS[1], 'a' redis.call('GET', key)",
            "local key = KEYS[1] repeat local key = 'a' until redis.call('GET', key)",
            "return (function() return KEYS end)()",
        ],
    );
}

#[test]
fn commands_are_tracked() {
    check(
        DeclaredKeys,
        &[
            "redis.call('PING') redis.pcall(\"ping\") redis.call [[PING]] redis.call'PING'",
            "local call = redis.call local again = call return again('GET', KEYS[1])",
            "local redis = redis return redis . call ( 'GET' , KEYS [ 1 ] )",
            "local ok, reply = pcall(redis.call, 'GET', KEYS[1])",
            "local name = 'GET' return redis.call(name, KEYS[1])",
            "redis.log(redis.LOG_WARNING, redis.sha1hex('')) return redis.error_reply('no')",
            "redis.call('PUBLISH', ARGV[1], cjson.encode({redis = 1, load = 2}))",
        ],
    );
}

#[test]
fn unknown_commands_may_access_any_key() {
    check(
        UnknownCommands,
        &[
            "redis.call(ARGV[1])",
            "redis.call(unpack(ARGV))",
            "redis.call('FLUSH' .. 'ALL')",
            "redis.call('PIN\\71')",
            "local name = 'PING' name = 'FLUSHALL' redis.call(name)",
            "local function add(push, id) return redis.call(push, KEYS[1], id) end add('LPUSH', 1)",
        ],
    );
}

#[test]
fn unlisted_commands_need_the_whole_node() {
    check(
        WholeNode,
        &[
            "redis.call('FLUSHALL')",
            "redis.call('NOSUCH', KEYS[1])",
            "redis.call()",
            "redis['call']('FLUSHALL')",
            "redis:call('PING')",
            "local f f = redis.call f('FLUSHALL')",
            "local f = redis.call f = nil",
            "local t = {redis.call} t[1]('FLUSHALL')",
            "string.gsub('FLUSHALL', '.*', redis.call)",
            "coroutine.wrap(redis.call)('FLUSHALL')",
            "for _, f in pairs(redis) do f('FLUSHALL') end",
            "(redis or 1).call('FLUSHALL')",
            "(function() return redis end)().call('FLUSHALL')",
            "redis.call = 1",
            "function redis.call() end",
            "redis.nosuch('FLUSHALL')",
            "redis.call('PING', redis)",
        ],
    );
}

#[test]
fn indirect_access_needs_the_whole_node() {
    check(
        WholeNode,
        &[
            "_G['re' .. 'dis'].call('FLUSHALL')",
            "getfenv().redis.call('FLUSHALL')",
            "loadstring('redis' .. '.call(\"FLUSHALL\")')()",
            "load(f)()",
            "setfenv(1, {})",
            "rawset(KEYS, 1, 'a')",
            "setmetatable({}, {})",
            "getmetatable('').__index = 1",
            "debug.getregistry()",
            "unpack = 1",
            "function ipairs() end",
            "local x x, KEYS = 1, {'a'}",
            "nosuch = 1",
            "return nosuch",
        ],
    );
}

/// Functions with `...` have a hidden table `arg` in Lua 5.1, but not in every build.
#[test]
fn the_hidden_table_arg_is_uncertain() {
    check(
        WholeNode,
        &[
            "local arg = KEYS (function(...) redis.call('GET', arg[1]) end)('a')",
            "local arg = redis.call (function(...) arg('FLUSHALL') end)()",
            "local arg = KEYS[1] (function(...) arg = 'a' end)() redis.call('GET', arg)",
        ],
    );
    check(DeclaredKeys, &["for _, arg in ipairs(ARGV) do redis.call('PUBLISH', 'a', arg) end"]);
}

#[test]
fn tokens_match_lua() {
    check(
        DeclaredKeys,
        &[
            "--[==[ ]] redis.call('FLUSHALL') ]==] return 1 -- redis.call('FLUSHALL')",
            "--[=x redis.call('FLUSHALL')\nreturn 1",
            "return '\\'redis.call(\"FLUSHALL\")' .. \"\\\\\"",
            "return [=[ ]] redis.call('FLUSHALL') ]=]",
            "#!lua flags=no-writes redis.call('FLUSHALL')\nreturn 0x1F+1e-5+.5",
            "-- a\rreturn 1",
        ],
    );
    check(
        WholeNode,
        &[
            "--[==[ ]==] redis.call('FLUSHALL')",
            "-- a\rredis.call('FLUSHALL')",
            "--[=x\nredis.call('FLUSHALL')",
            "return '\\\\', redis.call('FLUSHALL') --'",
            "return [[a]], redis.call('FLUSHALL') --]]",
            "return 1e-redis.call('FLUSHALL')",
        ],
    );
}

#[test]
fn invalid_scripts_need_the_whole_node() {
    let deep = format!("return {}1{}", "(".repeat(100_000), ")".repeat(100_000));
    let tables = "{".repeat(100_000);
    let blocks = "do ".repeat(100_000);
    check(WholeNode, &["return '", "--[[", "end", "if 1", "x y", "\x1bLua", "@", &deep, &tables, &blocks]);
    check(DeclaredKeys, &[&format!("return {}1", "- ".repeat(100_000)), &"local a = 1 ".repeat(10_000)]);
}

proptest! {
    #[test]
    fn no_text_causes_a_panic(text: Vec<u8>, words in prop::collection::vec(0..WORDS.len(), 0..40)) {
        analyze(&text, command);
        let script: Vec<&str> = words.into_iter().map(|index| WORDS[index]).collect();
        analyze(script.join(" ").as_bytes(), command);
    }
}

const WORDS: &[&str] = &[
    "redis", ".", "call", "(", ")", "'GET'", "KEYS", "[", "]", "1", ",", "local", "a", "=", "function", "end", "do",
    "for", "in", "ipairs", "{", "}", "...", "arg", "return", "if", "then", "#", "unpack", "repeat", "until", ":",
];
