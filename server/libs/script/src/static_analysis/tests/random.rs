//! Runs random scripts, and checks that they never access more than the analysis has found.

use super::super::{CommandAccess, ScriptAccess, analyze};
use super::command;
use mlua::{Function, Lua};
use std::collections::BTreeMap;

/// Runs a script and returns its calls, each as a table of arguments. Long loops are stopped. Nothing else fails:
/// operations that would raise an error return nil, so that the script continues.
const RUN: &str = "
    local text = ...
    local calls, is_over = {}, false
    local function nothing() end
    local forgiving = {__call = nothing, __index = nothing, __newindex = nothing, __concat = function() return 'joined' end, __len = nothing}
    for _, value in pairs({1, 'text', true, nothing}) do debug.setmetatable(value, forgiving) end
    debug.setmetatable(nil, forgiving)
    local function call(name, ...)
        for _, word in ipairs({name, ...}) do
            if type(word) ~= 'string' and type(word) ~= 'number' then return end
        end
        if type(name) == 'string' and #{name, ...} > select('#', ...) then calls[#calls + 1] = {name, ...} end
        return 'answered'
    end
    local function protect(...)
        local all = {pcall(...)}
        if is_over then error('over') end
        return unpack(all)
    end
    local function for_tables(f)
        return function(t, ...)
            if type(t) == 'table' then return f(t, ...) end
            return nothing
        end
    end
    local names = {
        KEYS = {'declared 1', 'declared 2'}, ARGV = {'given 1', 'given 2'}, redis = {call = call, pcall = call}, pcall = protect,
        unpack = for_tables(unpack), ipairs = for_tables(ipairs), pairs = for_tables(pairs), _VERSION = _VERSION,
    }
    local script = loadstring(text)
    if not script then return nil end
    debug.sethook(function() is_over = true error('over') end, '', 2000)
    pcall(setfenv(script, names))
    debug.sethook()
    return calls";

#[test]
fn scripts_access_no_more_than_predicted() {
    // SAFETY: only `RUN` uses the library `debug`.
    let lua = unsafe { Lua::unsafe_new() };
    lua.set_memory_limit(64 << 20).expect("it can be limited");
    let run: Function = lua.load(RUN).into_function().expect("it is Lua");
    let mut seen = BTreeMap::new();
    for seed in 0..SCRIPTS {
        let script = Writer { random: seed, odd: 0, text: String::new() }.script();
        let calls: Option<Vec<Vec<String>>> = run.call(script.as_str()).unwrap_or_default();
        let Some(calls) = calls else { continue };
        let predicted = analyze(script.as_bytes(), command);
        let reached = calls.iter().map(|words| actual_access(words)).max();
        assert!(
            reached <= Some(predicted) || predicted == ScriptAccess::UnknownCommands,
            "seed {seed} was predicted to reach {predicted:?}, and reached {reached:?}:\n{script}\n{calls:?}"
        );
        *seen.entry((predicted, reached)).or_insert(0) += 1;
    }
    assert!(
        seen.get(&(ScriptAccess::DeclaredKeys, Some(ScriptAccess::DeclaredKeys))) > Some(&20),
        "too few scripts do anything: {seen:?}"
    );
}

const SCRIPTS: u64 = 2000;

/// The access of an actual call.
fn actual_access(words: &[String]) -> ScriptAccess {
    let keys = match command(words[0].as_bytes()) {
        CommandAccess::Keyless => 0,
        CommandAccess::OneKey => 1,
        CommandAccess::TwoKeys => 2,
        CommandAccess::OnlyKeys => words.len(),
        CommandAccess::SomeKeys => return ScriptAccess::AllKeys,
        CommandAccess::WholeNode | CommandAccess::Unknown => return ScriptAccess::WholeNode,
    };
    let is_declared = words[1..].iter().take(keys).all(|word| word.starts_with("declared"));
    if is_declared { ScriptAccess::DeclaredKeys } else { ScriptAccess::AllKeys }
}

/// Generates scripts that are mostly valid. They use few names, so that these often refer to each other.
struct Writer {
    random: u64,
    /// The number of unusual constructs that may still follow.
    odd: usize,
    text: String,
}

impl Writer {
    fn script(mut self) -> String {
        self.odd = self.below(4);
        self.one_of(BEGINNINGS);
        for _ in 0..=self.below(3) {
            self.statement(0);
        }
        self.one_of(ENDS);
        self.text
    }

    /// A random number below `end` (SplitMix64).
    fn below(&mut self, end: usize) -> usize {
        self.random = self.random.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.random;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((mixed ^ (mixed >> 31)) % end as u64) as usize
    }

    fn add(&mut self, text: &str) {
        self.text.push_str(text);
        self.text.push(' ');
    }

    fn one_of(&mut self, texts: &[&str]) {
        let index = self.below(texts.len());
        self.add(texts[index]);
    }

    /// Usually chooses from the first list.
    fn either(&mut self, usual: &[&str], odd: &[&str]) {
        let is_odd = self.odd > 0 && self.below(4) == 0;
        self.odd -= usize::from(is_odd);
        self.one_of(if is_odd { odd } else { usual });
    }

    fn name(&mut self) {
        self.either(&["a", "b", "c"], &["KEYS", "redis", "arg", "_VERSION", "unpack", "ipairs", "pcall"]);
    }

    fn names(&mut self) {
        self.name();
        while self.below(3) == 0 {
            self.add(",");
            self.name();
        }
    }

    fn statements(&mut self, depth: usize) {
        for _ in 0..=self.below(3) {
            self.statement(depth + 1);
        }
    }

    fn statement(&mut self, depth: usize) {
        match self.below(if depth > 2 { 8 } else { 14 }) {
            0..2 => {
                self.either(CALLS, ODD_CALLS);
                self.expressions(depth);
                self.add(")");
            }
            2 | 3 => {
                self.add("local");
                self.names();
                self.add("=");
                self.expressions(depth);
            }
            4..7 => {
                self.name();
                self.one_of(&["", "", "", "[1]", ", a", ", b[1]"]);
                self.add("=");
                self.expressions(depth);
            }
            7 => {
                self.name();
                self.add("(");
                self.expressions(depth);
                self.add(")");
            }
            8 | 9 => {
                self.add("for");
                self.names();
                self.one_of(&[
                    "in ipairs(KEYS) do",
                    "in ipairs(ARGV) do",
                    "in pairs(KEYS) do",
                    "in ipairs(a) do",
                    "in a, b do",
                ]);
                self.statements(depth);
                self.add("end");
            }
            10 => {
                self.add("repeat");
                self.statements(depth);
                self.add("until");
                self.expression(depth);
            }
            11 => {
                self.one_of(&["do", "if a then", "if KEYS[1] then", "for a = 1, 2 do"]);
                self.statements(depth);
                self.add("end");
            }
            _ => {
                self.add("local function");
                self.name();
                self.body(depth);
            }
        }
        self.one_of(&["", "", ";"]);
    }

    fn body(&mut self, depth: usize) {
        self.add("(");
        match self.below(3) {
            0 => self.add("..."),
            1 => self.names(),
            _ => {}
        }
        self.add(")");
        self.statements(depth + 1);
        if self.below(2) == 0 {
            self.add("return");
            self.expressions(depth);
        }
        self.add("end");
    }

    fn expressions(&mut self, depth: usize) {
        self.expression(depth);
        while self.below(3) == 0 {
            self.add(",");
            self.expression(depth);
        }
    }

    fn expression(&mut self, depth: usize) {
        match self.below(if depth > 3 { 8 } else { 14 }) {
            0..3 => self.name(),
            3..8 => self.either(VALUES, ODD_VALUES),
            8 => {
                self.add("(");
                self.expression(depth + 1);
                self.add(")");
                self.one_of(&["", "[1]", ".call"]);
            }
            9 => {
                self.add("{");
                self.expressions(depth + 1);
                self.add("}");
            }
            10 => {
                self.expression(depth + 1);
                self.one_of(&["or", "and", "..", "=="]);
                self.expression(depth + 1);
            }
            11 => {
                self.add("function");
                self.body(depth + 1);
            }
            12 => {
                self.add("(function");
                self.body(depth + 1);
                self.add(")(");
                self.expressions(depth + 1);
                self.add(")");
            }
            _ => {
                self.name();
                self.add("(");
                self.expressions(depth + 1);
                self.add(")");
            }
        }
    }
}

const BEGINNINGS: &[&str] = &[
    "local a, b, c = KEYS[1], KEYS, redis.call",
    "local a, b, c = unpack(KEYS)",
    "local a, b, arg = KEYS[1], KEYS, KEYS[1]",
    "local a, b, arg = KEYS[1], KEYS, redis.call",
    "local a, b, c = KEYS[1], KEYS, 'GET'",
    "local a, b = KEYS[1], KEYS local function c(a, b) redis.call('GET', a) return b end",
    "local a, b = KEYS[1], KEYS local function c(b, a) redis.call('GET', a) return b end",
    "local a, b = KEYS[1], KEYS local c = function(a, ...) redis.call('DEL', a) return c end",
];

const ENDS: &[&str] = &[
    "redis.call('GET', a)",
    "redis.call('GET', b[1])",
    "redis.call('GET', KEYS[1])",
    "redis.call(c, a)",
    "c('GET', a)",
    "redis.call('DEL', unpack(KEYS))",
];

const CALLS: &[&str] = &["redis.call('GET', a,", "redis.call('GET', b[1],", "redis.call('PING',"];
const ODD_CALLS: &[&str] =
    &["redis.call('GET',", "redis.call('DEL',", "a('GET',", "arg('GET', a,", "pcall(redis.call, 'GET',"];

const VALUES: &[&str] = &["KEYS[1]", "KEYS[2]", "a", "ARGV[1]", "'FLUSHALL'"];
const ODD_VALUES: &[&str] = &[
    "KEYS",
    "redis",
    "redis.call",
    "ipairs(KEYS)",
    "1",
    "arg",
    "...",
    "nil",
    "a[1]",
    "#KEYS",
    "unpack(ARGV)",
    "_VERSION",
    "unpack(KEYS, 2)",
    "(unpack(KEYS))",
    "ipairs",
    "unpack",
    "ARGV",
];
