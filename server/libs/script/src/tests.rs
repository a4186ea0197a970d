//! Scripts that try to crash the process, to block their thread for good, or to exceed their memory.
//!
//! The published advisories about Lua in Redis and Valkey, and what closes each here:
//!
//! | Advisory | Subject | Closed by | Test |
//! |---|---|---|---|
//! | CVE-2025-46817 | the count of `unpack` overflows | our own `unpack` | `ranges_do_not_overflow` |
//! | CVE-2025-49844 | the parser's name is collected | `compiler` anchors it; no Lua runs meanwhile | `only_text_is_compiled` |
//! | CVE-2025-46819 | 2^31 `=` in a long bracket | the limits of memory and of a text | `only_text_is_compiled` |
//! | CVE-2015-4335 | bytecode | `compiler` takes only text | `only_text_is_compiled` |
//! | CVE-2025-46818, CVE-2022-24735, CVE-2022-24736 | changes that outlive a script | read-only proxies; no `getfenv`, `setfenv` or `newproxy` | `nothing_outlives_a_script` |
//! | CVE-2024-46981 | finalizers, and settings of the collector | scripts get no userdata and change no settings | `nothing_outlives_a_script` |
//! | CVE-2024-31449 | `bit.tohex` | our own `bit` | `libraries_check_their_sizes` |
//! | CVE-2015-8080, CVE-2020-14147, CVE-2018-11219 | sizes and offsets in `struct` | our own `struct` | `libraries_check_their_sizes` |
//! | CVE-2022-24834, CVE-2018-11218 | buffers and stacks of `cjson` and `cmsgpack` | our own, in Lua's memory | `libraries_check_their_sizes`, `copies_count_towards_the_memory_limit` |
//! | CVE-2021-32626 | Lua's stack while replies are converted | slots are reserved first | `stacks_do_not_overflow` |
//! | CVE-2014-5461 | vararg functions with many parameters | repaired in the sources of `lua-src` | `stacks_do_not_overflow` |
//! | CVE-2025-67733 | line breaks in errors | the [`ReplySink`] replaces them | `scripts_cannot_forge_replies`, on a node |
//! | CVE-2026-23631 | a resync frees a running function | a [`Script`] shares its library, and a thread owns its interpreter | the borrow checker |

use super::library::LoadHost;
use super::*;
use std::fmt::Write as _;

const MEMORY_MAX: usize = 4 << 20;

const KILLED: &str = "ERR killed";

/// A host that replies 1 to every command. After the first one, it stops the script if `checks_left` says so.
#[derive(Default)]
struct Host {
    has_called: bool,
    checks_left: Option<u32>,
    arg_bytes: usize,
    logged_bytes: usize,
}

impl ScriptHost for Host {
    fn push_arg(&mut self, word: &[u8]) {
        self.arg_bytes += word.len();
    }

    fn discard_args(&mut self) {}

    fn call(&mut self, _: u8) -> Result<&[u8], Cow<'static, str>> {
        self.has_called = true;
        Ok(b":1\r\n")
    }

    fn check_permission(&mut self) -> CallPermission {
        CallPermission::Permitted
    }

    fn log(&mut self, _: u8, text: &[u8]) {
        self.logged_bytes += text.len();
    }

    fn stop_reason(&mut self) -> Option<Cow<'static, str>> {
        let left = self.checks_left.as_mut()?;
        *left = left.saturating_sub(u32::from(self.has_called));
        (*left == 0).then_some(KILLED.into())
    }
}

/// Writes the values of a reply with blanks between them. It claims to stay empty, like a sink that is full.
#[derive(Default)]
struct TextSink(String);

impl TextSink {
    fn add(&mut self, value: impl std::fmt::Display) {
        write!(self.0, "{value} ").unwrap();
    }
}

impl ReplySink for TextSink {
    fn null(&mut self) {
        self.add("nil");
    }

    fn bool(&mut self, yes: bool) {
        self.add(yes);
    }

    fn int(&mut self, number: i64) {
        self.add(number);
    }

    fn double(&mut self, number: f64) {
        self.add(number);
    }

    fn big_number(&mut self, digits: &[u8]) {
        self.bulk(digits);
    }

    fn bulk(&mut self, bytes: &[u8]) {
        self.add(String::from_utf8_lossy(bytes));
    }

    fn verbatim(&mut self, _: &[u8], text: &[u8]) {
        self.bulk(text);
    }

    fn status(&mut self, text: &[u8]) {
        self.bulk(text);
    }

    fn error(&mut self, text: &[u8]) {
        self.bulk(text);
    }

    fn array(&mut self, len: usize) {
        self.add(format_args!("*{len}"));
    }

    fn map(&mut self, len: usize) {
        self.add(format_args!("%{len}"));
    }

    fn set(&mut self, len: usize) {
        self.add(format_args!("~{len}"));
    }

    fn written(&self) -> usize {
        0
    }
}

fn interpreter() -> Interpreter {
    Interpreter::with_memory_limit(MEMORY_MAX).unwrap()
}

/// The reply of a script, or its error without the digest and the position at its end.
fn run(text: &str, host: &mut Host) -> String {
    let text = text.as_bytes();
    let script = Script::read(text, ScriptDigest::of(text), |_| CommandAccess::Unknown).unwrap();
    let args = ScriptArguments { key_count: 0, arg_count: 0, get: &|_| "".as_bytes() };
    let mut sink = TextSink::default();
    let ended = interpreter().run(&script, args, host, &mut sink);
    assert!(sink.0.len() < 2 * MEMORY_MAX, "the reply has {} bytes", sink.0.len());
    match ended {
        Ok(()) => sink.0.trim_end().to_owned(),
        Err(error) => String::from_utf8_lossy(&error).split(" script: ").next().unwrap().to_owned(),
    }
}

#[track_caller]
fn check(rows: &[(&str, &str)]) {
    for (script, expected) in rows {
        assert_eq!(run(script, &mut Host::default()), *expected, "{}", &script[..script.len().min(200)]);
    }
}

/// Creates `sparse`, which has 30 elements and a length of 2^29.
const SPARSE: &str = "local sparse = {} for i = 29, 0, -1 do sparse[2^i] = i end assert(#sparse == 2^29)";

#[test]
fn every_function_survives_extreme_numbers() {
    let names = interpreter().function_names().unwrap();
    for expected in ["unpack", "string.gfind", "table.insert", "cjson.encode", "redis.call", "coroutine.wrap"] {
        assert!(names.iter().any(|name| name == expected), "{expected} is missing in {names:?}");
    }
    for name in names {
        let script = format!(
            "local numbers = {{-2^63, -2^31 - 1, -2^31, -2, 0, 2^31 - 1, 2^31, 2^32 - 1, 2^53, 1/0, 0/0}}
            local function try(...) local _, why = pcall({name}, ...) assert(why ~= 'internal error') end
            for _, a in ipairs(numbers) do
              try(a) try('abc', a) try({{1, 2, 3}}, a)
              for _, b in ipairs(numbers) do
                try(a, b) try('abc', a, b) try({{1, 2, 3}}, a, b)
                try('abc', 'b', a, b) try({{1, 2, 3}}, 'b', a, b)
              end
            end
            return 'survived'"
        );
        assert_eq!(run(&script, &mut Host::default()), "survived", "{name}");
    }
}

#[test]
fn ranges_do_not_overflow() {
    let too_many = "ERR user_script:1: too many results to unpack";
    check(&[
        ("return unpack({}, 0, 2147483647)", too_many),
        ("return unpack({}, -2, 2147483647)", too_many),
        ("return unpack({}, -2147483648, 2147483647)", too_many),
        ("return select('#', unpack({}, 1, 7997))", "7997"),
        ("return select('#', unpack({}, 1, 7998))", too_many),
        ("return select('#', unpack({}, 2147483647, 2147483647))", "1"),
        ("return {unpack({1, 2}, 2^32 + 1, 2^32 + 2)}", "*2 1 2"),
        ("local t = {[-2^31] = 7} return {t[-2^31], rawget(t, -2^31), unpack(t, -2^31, -2^31)}", "*3 7 7 7"),
        ("return unpack()", "ERR user_script:1: bad argument #1 to 'unpack' (table expected, got no value)"),
    ]);
}

#[test]
fn elements_shift_in_dense_and_sparse_tables() {
    let inserted = format!("{SPARSE} table.insert(sparse, 2, 'x') return {{sparse[2], sparse[3], sparse[2^29 + 1]}}");
    let removed = format!("{SPARSE} return {{table.remove(sparse, 2), sparse[3], sparse[2^29 - 1], sparse[2] == nil}}");
    check(&[
        ("local t = {1, 2} table.insert(t, 3) table.insert(t, 1, 0) return t", "*4 0 1 2 3"),
        ("local t = {1, 2} table.insert(t, -2, 9) return {t[-2], t[2], t[3], t[1] == nil}", "*4 9 1 2 1"),
        ("local t = {1, 2} table.insert(t, -2^31, 9) return {t[-2^31], t[2], t[3], t[1] == nil}", "*4 9 1 2 1"),
        ("local t = {1, 2, 3, 4} return {table.remove(t, 2), table.remove(t), t}", "*3 2 4 *2 1 3"),
        ("return {select('#', table.remove({1, 2}, 3)), select('#', table.remove({}))}", "*2 0 0"),
        (inserted.as_str(), "*3 x 1 29"),
        (removed.as_str(), "*4 1 2 29 1"),
        ("table.insert({}, 1, 2, 3)", "ERR user_script:1: wrong number of arguments to 'insert'"),
        ("table.sort({1, 2}, 1)", "ERR user_script:1: bad argument #2 to 'sort' (function expected, got number)"),
        ("table.sort({{}, {}})", "ERR attempt to compare two table values"),
        ("return table.foreachi({5, 6}, math.max)", "5"),
    ]);
}

#[test]
fn only_text_is_compiled() {
    let long_bracket = format!("return [{0}[a]{0}]", "=".repeat(MEMORY_MAX));
    check(&[
        ("\x1bLua", "ERR Error compiling script (new function): user_script:1: unexpected symbol near 'char(27)'"),
        ("return select(2, loadstring(string.dump(function() end), '=n'))", "n:1: unexpected symbol near 'char(27)'"),
        (
            "local code = string.dump(function() end) return load(function() local s = code code = nil return s end)",
            "nil",
        ),
        ("return select(2, loadstring('x x'))", "[string \"x x\"]:1: '=' expected near 'x'"),
        ("local reads = 0 load(function() reads = reads + 1 collectgarbage() end, '=n')() return reads", "1"),
        ("local marks = ('='):rep(10000) return loadstring('return [' .. marks .. '[a]' .. marks .. ']')()", "a"),
        (long_bracket.as_str(), "ERR Error compiling script (new function): not enough memory"),
    ]);
}

#[test]
fn nothing_outlives_a_script() {
    let read_only = "ERR user_script:1: Attempt to modify a readonly table";
    check(&[
        ("getmetatable('').__index = {}", read_only),
        ("getmetatable('').__index.rep = 1", read_only),
        ("getmetatable(_G).__index = nil", read_only),
        ("redis.call = 1", read_only),
        ("rawset(getmetatable(''), 'a', 1)", "ERR Attempt to modify a readonly table"),
        ("table.insert(_G, 1)", "ERR Attempt to modify a readonly table"),
        ("setmetatable(_G, nil)", "ERR Attempt to modify a readonly table"),
        ("return getmetatable(1) or getmetatable(nil) or getmetatable(type) or getmetatable(cjson.null)", "nil"),
        ("collectgarbage('stop') for i = 1, 2e5 do local t = {i} end return 1", "1"),
    ]);
    let names = interpreter().function_names().unwrap();
    for hidden in ["getfenv", "setfenv", "newproxy", "dofile", "loadfile", "require", "debug.sethook"] {
        assert!(!names.iter().any(|name| name == hidden), "{hidden}");
    }
}

#[test]
fn libraries_check_their_sizes() {
    let too_short = "ERR user_script:1: bad argument #2 to 'unpack' (data string too short)";
    check(&[
        ("return bit.tohex(65535, -2147483648)", "0000FFFF"),
        ("return struct.pack('>I2147483648', 1)", "ERR user_script:1: integral size overflow"),
        ("return struct.unpack('bc0', '\\255a')", too_short),
        ("return struct.unpack('b', 'a', -2147483648)", too_short),
        ("return cmsgpack.unpack('\\219\\255\\255\\255\\255a')", "ERR user_script:1: Missing bytes in input."),
        ("return #cmsgpack.pack(unpack({}, 1, 3000))", "3000"),
    ]);
}

#[test]
fn stacks_do_not_overflow() {
    check(&[
        ("return #('a'):rep(1e5):gfind(('a?'):rep(1e5))()", "100000"),
        ("return coroutine.wrap(loadstring('return function(' .. ('a,'):rep(150) .. '...) return 1 end')())()", "1"),
        ("local t = {} for i = 1, 7997 do t[i] = i end return redis.call('a', 'b', unpack(t))", "1"),
        ("return select(2, xpcall(error, error))", "error in error handling"),
        ("local function f() table.foreach({1}, f) end f()", "ERR C stack overflow"),
        ("local function f() return coroutine.wrap(f)() end return select(2, pcall(f)):sub(-16)", "C stack overflow"),
        (
            "local function f(n)
              if n > 0 then return (('a'):gsub('a', function() return f(n - 1) end)) end
              return cjson.encode(cjson.decode(('['):rep(999) .. (']'):rep(999)))
            end
            return #f(190)",
            "1998",
        ),
    ]);
    let nested = run("local t = {} t[1] = t return t", &mut Host::default());
    assert!(nested.ends_with("*1 ERR reached lua stack limit"), "{nested}");
}

#[test]
fn coroutines_resume_only_while_they_are_suspended() {
    check(&[
        ("local f = coroutine.wrap(function(a) return coroutine.yield(a + 1) * 2 end) return {f(1), f(5)}", "*2 2 10"),
        ("coroutine.resume(1)", "ERR user_script:1: bad argument #1 to 'resume' (coroutine expected)"),
        ("coroutine.wrap(type)", "ERR user_script:1: bad argument #1 to 'wrap' (Lua function expected)"),
        ("coroutine.wrap(function() error('a') end)()", "ERR user_script:1: user_script:1: a"),
        ("local f = coroutine.wrap(function() end) f() f(1)", "ERR user_script:1: cannot resume dead coroutine"),
        (
            "return {coroutine.wrap(function() return coroutine.resume(coroutine.running(), 1) end)()}",
            "*2 nil cannot resume running coroutine",
        ),
        (
            "local function resume(outer) return coroutine.resume(outer) end
            return {coroutine.wrap(function() return coroutine.wrap(resume)(coroutine.running()) end)()}",
            "*2 nil cannot resume normal coroutine",
        ),
        (
            "local t = {} for i = 1, 7997 do t[i] = coroutine.yield end
            local co = coroutine.create(function() return 1, 2, unpack(t) end)
            local _, why = pcall(coroutine.resume, co)
            coroutine.resume(co)
            return {why, select(2, coroutine.resume(co))}",
            "*2 too many results to resume cannot resume dead coroutine",
        ),
    ]);
}

#[test]
fn coroutines_nest_too_deeply_without_free_memory() {
    // The first pass grows all stacks. It stops one coroutine short of the limit, which the second pass then reaches.
    let script = "
        local all, depth, limit = {}, 0, 0
        local function body(at)
          while true do
            depth = at
            if at < limit then coroutine.resume(all[at + 1], at + 1) end
            coroutine.yield()
          end
        end
        local function descend(to)
          limit = to
          coroutine.resume(all[1], 1)
        end
        for at = 1, 250 do all[at] = coroutine.create(body) end
        descend(250)
        local deepest = depth
        for at = 1, 250 do all[at] = coroutine.create(body) end
        descend(deepest)
        collectgarbage() collectgarbage()
        local tables, strings = nil, {}
        for at = 1, 100 do strings[at] = false end
        local function fill_with_tables() while true do tables = {tables} end end
        local function fill_with_strings() for at = 1, 100 do strings[at] = at .. '' end end
        pcall(fill_with_tables) pcall(fill_with_strings)
        descend(250)
        tables = nil
        collectgarbage()
        return 'survived'";
    let reply = run(script, &mut Host::default());
    assert!(reply == "survived" || reply.contains("not enough memory"), "{reply}");
}

#[test]
fn every_error_has_a_reply() {
    check(&[("error({})", "ERR unknown error"), ("error({err = 1})", "1"), ("error()", "ERR nil")]);
    let text = b"error({err = ''})";
    let script = Script::read(text, ScriptDigest::of(text), |_| CommandAccess::Unknown).unwrap();
    let args = ScriptArguments { key_count: 0, arg_count: 0, get: &|_| "".as_bytes() };
    let error = interpreter().run(&script, args, &mut Host::default(), &mut TextSink::default()).unwrap_err();
    assert!(error.starts_with(b" script: "));
}

#[test]
fn long_work_without_instructions_can_be_stopped() {
    let long_set = "local text, set = ('a'):rep(1e4), '[' .. ('b'):rep(5000) .. 'a]'";
    for (setup, work) in [
        ("", "table.insert({}, -1e7, 1)"),
        ("local t = {} for i = 23, 0, -1 do t[2^i] = i end", "table.remove(t, 1)"),
        (SPARSE, "table.foreachi(sparse, coroutine.running)"),
        (SPARSE, "table.sort(sparse, rawequal)"),
        ("local t, s = {}, ('a'):rep(1e5) for i = 1, 100 do t[i] = s end", "table.sort(t)"),
        (long_set, "text:find('^' .. set .. '*')"),
        (long_set, "text:find('^' .. set .. '-c')"),
        (long_set, "text:find(set .. 'c')"),
        (long_set, "text:find('%f' .. set .. 'c')"),
        ("local text, by = ('a'):rep(1000), ('%1'):rep(1e4)", "text:gsub('', by)"),
        ("local text = 'return ' .. ('a and '):rep(2e4) .. 'a'", "loadstring(text)"),
        ("local t = {} for i = 1, 15 do t = {t, t} end", "cjson.encode(t)"),
        ("local t = {} for i = 1, 15 do t = {t, t} end", "cmsgpack.pack(t)"),
        ("local text = '[' .. ('1,'):rep(5e4) .. '1]'", "cjson.decode(text)"),
        ("local t = {} for i = 1, 5e4 do t[i] = i end", "do return t end"),
        ("local function spin() while true do end end", "xpcall(spin, spin)"),
        ("local function f(n) for i = 1, 2 do if n > 0 then coroutine.wrap(f)(n - 1) end end end", "f(15)"),
        ("local function spin() while true do end end", "coroutine.resume(coroutine.create(spin))"),
    ] {
        let mut host = Host { checks_left: Some(12), ..Host::default() };
        assert_eq!(run(&format!("{setup} redis.call('start') {work} return 'finished'"), &mut host), KILLED, "{work}");
    }
}

#[test]
fn copies_count_towards_the_memory_limit() {
    let setup = "local s, t = ('a'):rep(100):rep(1000), {} for i = 1, 600 do t[i] = s end";
    let no_room = "ERR not enough memory: the arguments of the command exceed the memory limit of the script";
    let too_long = "ERR the reply of a script is too long";
    for (work, expected) in [
        ("return redis.call('del', unpack(t))", no_room),
        ("return redis.pcall('del', unpack(t))", no_room),
        ("return redis.acl_check_cmd('del', unpack(t))", no_room),
        ("local held = s:rep(15) return redis.call('del', unpack(t, 1, 30))", no_room),
        ("return t", too_long),
        ("for i = 1, 600 do t[i] = {ok = s} end return t", too_long),
        ("for i = 1, 600 do t[i] = {verbatim_string = {format = 'txt', string = s}} end return t", too_long),
        ("return cjson.encode(t)", "ERR not enough memory"),
        ("return cmsgpack.pack(t)", "ERR not enough memory"),
        ("return struct.pack(('s'):rep(600), unpack(t))", "ERR not enough memory"),
        ("redis.log(redis.LOG_WARNING, unpack(t))", "ERR not enough memory"),
    ] {
        let mut host = Host::default();
        assert_eq!(run(&format!("{setup} {work}"), &mut host), expected, "{work}");
        assert_eq!(host.arg_bytes, 0, "{work}");
    }
    // Garbage does not count.
    let with_garbage = format!("{setup} s:rep(15) return redis.call('del', unpack(t, 1, 30))");
    check(&[(with_garbage.as_str(), "1")]);
}

#[test]
fn long_messages_are_shortened() {
    let mut host = Host::default();
    let error = run("local s = ('a'):rep(100):rep(6000) redis.log(redis.LOG_WARNING, s) error(s, 0)", &mut host);
    assert_eq!(host.logged_bytes, 512 << 10);
    assert_eq!(error.len(), "ERR ".len() + (512 << 10));
}

#[test]
fn the_functions_of_a_library_count_towards_the_memory_limit() {
    let load = |count: usize, description: &str| {
        let code = format!(
            "#!lua name=lib
            local callback, description = function() end, {description}
            for i = 1, {count} do
              redis.register_function{{function_name = 'f' .. i, callback = callback, description = description}}
            end"
        );
        let library = Library::read(code.as_bytes()).unwrap();
        interpreter().load(&library, &mut LoadHost::new(&mut |_, _| ())).map(|functions| functions.len())
    };
    assert_eq!(load(100, "'short'"), Ok(100));
    let error = load(100, "('a'):rep(100):rep(1000)").unwrap_err();
    assert!(error.ends_with(b"not enough memory"), "{}", error.escape_ascii());
}
