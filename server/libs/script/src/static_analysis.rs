//! Static analysis: determines from the text of a script which keys it can access, and thus which locks it needs.
//!
//! Most scripts access only the keys in `KEYS`, but nothing forces them to. So the script is parsed, and `redis.call`,
//! `KEYS` and its elements are tracked through variables that are never reassigned, and into functions that are only
//! called. If one of them escapes, the script may access all keys or the whole node. The result may be too broad, but
//! never too narrow.
//!
//! The analysis relies on the sandbox:
//!
//! * Scripts get no arguments (`...`).
//! * `KEYS` is an ordinary table that contains only the declared keys.
//! * Globals, library tables and their metatables are read-only.
//! * Nothing that a script creates outlives it. Local variables of a function library do, so a function may use keys of
//!   an earlier call. Then it runs again with more locks, like any script that accesses more than expected.

mod lexer;
mod scopes;

use lexer::{LuaLexer, LuaToken, UnclearSource};
pub use scopes::LibraryAccess;
use scopes::{ArgumentFacts, Scope, others};
use std::collections::HashMap;

/// The access of a command, as far as the analysis needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandAccess {
    /// No keys, and no exclusive access to the node: PING, PUBLISH, TIME.
    Keyless,
    /// Only the first argument is a key: GET, HSET.
    OneKey,
    /// Only the first two arguments are keys: RENAME, SMOVE, LMOVE.
    TwoKeys,
    /// All arguments are keys: DEL, MGET, EXISTS.
    OnlyKeys,
    /// Keys are elsewhere among the arguments (MSET, ZUNIONSTORE), or the command can access any key (KEYS, SCAN, SORT
    /// with patterns).
    SomeKeys,
    /// Exclusive access to the whole node: FLUSHALL.
    WholeNode,
    Unknown,
}

/// What a script can access, from the least to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ScriptAccess {
    /// Only the keys in `KEYS`.
    DeclaredKeys,
    /// Any key, but no command that needs exclusive access to the node.
    AllKeys,
    /// Any key, and commands whose names are only known at run time: `redis.call(push, ..)`.
    UnknownCommands,
    /// Any command, including those that need exclusive access to the node.
    WholeNode,
}

/// The maximum nesting of blocks and expressions. Lua itself allows no more than 200.
const DEPTH_MAX: usize = 200;

/// Globals that do not give access to keys or commands. All others might, such as `_G` or `loadstring`.
const HARMLESS_GLOBALS: &str = "ARGV _VERSION assert bit cjson cmsgpack coroutine error math next os rawequal rawget select \
                        string struct tonumber tostring xpcall";

/// The fields of `redis` besides `call` and `pcall`.
const HARMLESS_REDIS_FIELDS: &str = "LOG_DEBUG LOG_NOTICE LOG_VERBOSE LOG_WARNING REDIS_VERSION REDIS_VERSION_NUM \
                                     REPL_ALL REPL_AOF REPL_NONE REPL_REPLICA REPL_SLAVE acl_check_cmd breakpoint debug \
                                     error_reply log replicate_commands set_repl setresp sha1hex status_reply";

/// Determines what a script can access. `command` describes the access of a command, whose name has the case of the
/// script.
///
/// Skips a first line that starts with `#!`. The time is proportional to the length of the script, which is parsed a
/// few times.
pub fn analyze(source: &[u8], command: impl Fn(&[u8]) -> CommandAccess) -> ScriptAccess {
    analyze_scopes(text_after_header(source), &command).map_or(ScriptAccess::WholeNode, |scopes| {
        scopes.iter().map(|scope| scope.access).max().unwrap_or(ScriptAccess::DeclaredKeys)
    })
}

/// The text from the end of the first line on if that starts with `#!`.
fn text_after_header(source: &[u8]) -> &[u8] {
    match source.iter().position(|&byte| byte == b'\n') {
        Some(end) if source.starts_with(b"#!") => &source[end..],
        _ => source,
    }
}

/// Determines the access of each scope. `None` if the text is unclear.
fn analyze_scopes(source: &[u8], command: &dyn Fn(&[u8]) -> CommandAccess) -> Option<Vec<Scope>> {
    let mut facts = AnalysisFacts::default();
    for pass in 1..=PASSES_MAX {
        let analyzer = ScriptAnalyzer::read(source, command, &facts).ok()?;
        // During the first pass, it was not known which variables are reassigned. So its results may be wrong.
        let arguments = if pass == 1 { Vec::new() } else { analyzer.arguments };
        let may_improve = analyzer.scopes.iter().any(|scope| scope.access == ScriptAccess::AllKeys);
        if pass == PASSES_MAX || pass > 1 && (!may_improve || arguments == facts.arguments) {
            return Some(analyzer.scopes);
        }
        facts = AnalysisFacts { reassigned: analyzer.reassigned, arguments };
    }
    None
}

/// Facts from the previous pass over the script.
#[derive(Default)]
struct AnalysisFacts {
    /// Whether each variable is reassigned after its declaration, by number.
    reassigned: Vec<bool>,
    /// The arguments of each function, in the order of the script.
    arguments: Vec<ArgumentFacts>,
}

/// From the third pass on, each pass tracks keys through one more level of function calls.
const PASSES_MAX: usize = 6;

/// The static knowledge about a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StaticValue<'a> {
    /// The table `KEYS`.
    Keys,
    /// A declared key, or nil.
    Key,
    /// Any number of declared keys: `unpack(KEYS)`.
    ManyKeys,
    /// `ipairs(KEYS)`, which also returns the table.
    EachKey,
    /// The table `redis`.
    Redis,
    /// `redis.call` or `redis.pcall`.
    Call,
    /// The global `pcall`.
    Protect,
    /// The global `unpack`.
    Unpack,
    /// The globals `pairs` and `ipairs`.
    Pairs,
    /// The global `table`.
    TableLibrary,
    /// A function that neither changes nor returns the tables that it gets: `type`, `table.concat`.
    Reader,
    /// `redis.register_function`, which only function libraries have.
    Register,
    /// The argument of `redis.register_function` with this function as its callback.
    Definition(usize),
    /// A function of the script, by its number in the order of the text.
    Function(usize),
    Text(&'a [u8]),
    /// Possibly any of these, depending on how Lua was built: see [`ScriptAnalyzer::function`].
    Uncertain,
    Other,
}

/// The origin of an expression's value, in case something is assigned to it.
enum AssignTarget<'a> {
    /// A local variable, by its number.
    LocalVariable(usize),
    Global,
    /// A field or element of this value.
    Inside(StaticValue<'a>),
    /// The result of a call, which cannot be assigned to.
    Nowhere,
}

struct LocalVariable<'a> {
    name: &'a [u8],
    /// Variables are numbered in the order of the text, including those that are out of scope.
    number: usize,
    value: StaticValue<'a>,
    /// The index of the variable that this one shadows.
    shadowed: Option<usize>,
}

struct ScriptAnalyzer<'a, 'c> {
    token: LuaToken<'a>,
    rest: LuaLexer<'a>,
    /// The length of the whole text.
    len: usize,
    command: &'c dyn Fn(&[u8]) -> CommandAccess,
    /// The main part and the functions, in the order of the text. Function `n` is scope `n + 1`.
    scopes: Vec<Scope>,
    /// The scope that is being parsed.
    scope: usize,
    /// The variables in scope, and the index of the latest one with each name.
    variables: Vec<LocalVariable<'a>>,
    latest: HashMap<&'a [u8], usize>,
    numbered: usize,
    facts: &'c AnalysisFacts,
    /// Like in [`AnalysisFacts`], for the text that was parsed so far.
    reassigned: Vec<bool>,
    arguments: Vec<ArgumentFacts>,
    depth: usize,
}

type Result<T = ()> = std::result::Result<T, UnclearSource>;

impl<'a, 'c> ScriptAnalyzer<'a, 'c> {
    fn read(source: &'a [u8], command: &'c dyn Fn(&[u8]) -> CommandAccess, facts: &'c AnalysisFacts) -> Result<Self> {
        let mut rest = LuaLexer(source);
        let mut analyzer = Self {
            token: rest.next()?,
            rest,
            len: source.len(),
            command,
            scopes: vec![Scope::starting_at(0)],
            scope: 0,
            variables: Vec::new(),
            latest: HashMap::new(),
            numbered: 0,
            facts,
            reassigned: Vec::new(),
            arguments: Vec::new(),
            depth: 0,
        };
        analyzer.block()?;
        if analyzer.token == LuaToken::End { Ok(analyzer) } else { Err(UnclearSource) }
    }

    // --- statements

    /// Statements up to the keyword that ends the block. Their variables go out of scope.
    fn block(&mut self) -> Result {
        let outer = self.variables.len();
        self.statements()?;
        self.leave_scope(outer);
        Ok(())
    }

    fn statements(&mut self) -> Result {
        self.descend()?;
        while !self.at_end_of_block() {
            self.statement()?;
            self.take(";")?;
        }
        self.depth -= 1;
        Ok(())
    }

    fn at_end_of_block(&self) -> bool {
        self.token == LuaToken::End || ["end", "else", "elseif", "until"].iter().any(|mark| self.at(mark))
    }

    fn statement(&mut self) -> Result {
        let LuaToken::Mark(mark) = self.token else { return self.call_or_assignment() };
        match mark {
            b"(" => return self.call_or_assignment(),
            b"if" => return self.condition(),
            b"for" => return self.count_or_iterate(),
            b"function" => return self.named_function(),
            b"local" => return self.declaration(),
            _ => self.advance()?,
        }
        match mark {
            b"do" => self.block_to("end"),
            b"while" => {
                self.untracked_expression()?;
                self.expect("do")?;
                self.block_to("end")
            }
            b"repeat" => {
                // The variables of the block are still in scope in the condition.
                let outer = self.variables.len();
                self.statements()?;
                self.expect("until")?;
                self.untracked_expression()?;
                self.leave_scope(outer);
                Ok(())
            }
            b"return" if self.at_end_of_block() || self.at(";") => Ok(()),
            b"return" => {
                let values = self.values()?;
                self.escape(&values);
                Ok(())
            }
            b"break" => Ok(()),
            _ => Err(UnclearSource),
        }
    }

    fn block_to(&mut self, end: &str) -> Result {
        self.block()?;
        self.expect(end)
    }

    fn condition(&mut self) -> Result {
        while self.take("if")? || self.take("elseif")? {
            self.untracked_expression()?;
            self.expect("then")?;
            self.block()?;
        }
        if self.take("else")? {
            self.block()?;
        }
        self.expect("end")
    }

    fn count_or_iterate(&mut self) -> Result {
        self.expect("for")?;
        let names = self.names()?;
        if !self.take("=")? {
            self.expect("in")?;
        }
        let values = self.values()?;
        // The table itself is only assigned to hidden variables.
        let value_at =
            |index| if values == [StaticValue::EachKey] && index == 1 { StaticValue::Key } else { StaticValue::Other };
        if values != [StaticValue::EachKey] {
            self.escape(&values);
        }
        self.expect("do")?;
        let outer = self.variables.len();
        for (index, name) in names.into_iter().enumerate() {
            self.declare(name, value_at(index));
        }
        self.block_to("end")?;
        self.leave_scope(outer);
        Ok(())
    }

    /// `function a.b.c:d() ... end`
    fn named_function(&mut self) -> Result {
        let start = self.offset();
        self.expect("function")?;
        let name = self.name()?;
        let (mut value, mut target) = self.look_up(name);
        let mut is_method = false;
        while !is_method && !self.at("(") {
            is_method = self.take(":")?;
            if !is_method {
                self.expect(".")?;
            }
            let name = self.name()?;
            target = AssignTarget::Inside(value);
            value = self.field(value, name);
        }
        self.assign(&target);
        let function = self.begin_function(start);
        self.escape(&[StaticValue::Function(function)]);
        self.function(function, is_method)
    }

    fn declaration(&mut self) -> Result {
        self.expect("local")?;
        if self.take("function")? {
            let name = self.name()?;
            let function = self.begin_function(self.offset());
            self.declare(name, StaticValue::Function(function));
            return self.function(function, false);
        }
        let names = self.names()?;
        let mut values = if self.take("=")? { self.values()? } else { Vec::new() };
        let missing = if values.last() == Some(&StaticValue::ManyKeys) { StaticValue::Key } else { StaticValue::Other };
        if missing == StaticValue::Key {
            values.pop();
        }
        let mut values = values.into_iter();
        for name in names {
            let value = values.next().unwrap_or(missing);
            self.declare(name, value);
        }
        self.escape(values.as_slice());
        Ok(())
    }

    fn call_or_assignment(&mut self) -> Result {
        let (_, mut target) = self.suffixed()?;
        if matches!(target, AssignTarget::Nowhere) {
            return Ok(());
        }
        self.assign(&target);
        while self.take(",")? {
            target = self.suffixed()?.1;
            self.assign(&target);
        }
        self.expect("=")?;
        let values = self.values()?;
        self.escape(&values);
        Ok(())
    }

    // --- expressions

    /// Comma-separated expressions. Only the last one may have more than one value.
    fn values(&mut self) -> Result<Vec<StaticValue<'a>>> {
        let mut values = vec![self.expression()?];
        while self.take(",")? {
            if let Some(last) = values.last_mut() {
                *last = self.first_of(*last);
            }
            values.push(self.expression()?);
        }
        Ok(values)
    }

    /// Precedence does not matter: nothing is known about the result of any operator.
    fn expression(&mut self) -> Result<StaticValue<'a>> {
        self.descend()?;
        let mut value = self.operand()?;
        while self.take_any(&["..", "==", "~=", "<=", ">=", "+", "-", "*", "/", "%", "^", "<", ">", "and", "or"])? {
            let right = self.operand()?;
            self.escape(&[value, right]);
            value = StaticValue::Other;
        }
        self.depth -= 1;
        Ok(value)
    }

    fn operand(&mut self) -> Result<StaticValue<'a>> {
        let mut operator = None;
        while ["-", "not", "#"].iter().any(|mark| self.at(mark)) {
            operator = Some(self.token);
            self.advance()?;
        }
        let value = self.operand_alone()?;
        match operator {
            None => return Ok(value),
            // The length of `KEYS`.
            Some(LuaToken::Mark(b"#")) if value == StaticValue::Keys => {}
            Some(_) => self.escape(&[value]),
        }
        Ok(StaticValue::Other)
    }

    fn operand_alone(&mut self) -> Result<StaticValue<'a>> {
        let token = self.token;
        match token {
            LuaToken::Name(_) | LuaToken::Mark(b"(") => return Ok(self.suffixed()?.0),
            LuaToken::Mark(b"{") => return self.table(),
            _ => self.advance()?,
        }
        match token {
            LuaToken::Text(text) => Ok(text.map_or(StaticValue::Other, StaticValue::Text)),
            LuaToken::Number | LuaToken::Mark(b"nil" | b"true" | b"false" | b"...") => Ok(StaticValue::Other),
            LuaToken::Mark(b"function") => {
                let function = self.begin_function(self.offset());
                self.function(function, false)?;
                Ok(StaticValue::Function(function))
            }
            _ => Err(UnclearSource),
        }
    }

    fn table(&mut self) -> Result<StaticValue<'a>> {
        self.expect("{")?;
        let mut callback = None;
        while !self.take("}")? {
            let mut is_callback = false;
            if self.take("[")? {
                self.untracked_expression()?;
                self.expect("]")?;
                self.expect("=")?;
            } else if matches!(self.token, LuaToken::Name(_)) && self.rest.clone().next()? == LuaToken::Mark(b"=") {
                is_callback = self.name()?.eq_ignore_ascii_case(b"callback");
                self.advance()?;
            }
            match self.expression()? {
                StaticValue::Function(function) if is_callback && callback.is_none() => callback = Some(function),
                value => self.escape(&[value]),
            }
            if !self.take(",")? && !self.take(";")? && !self.at("}") {
                return Err(UnclearSource);
            }
        }
        Ok(callback.map_or(StaticValue::Other, StaticValue::Definition))
    }

    /// A name or an expression in parentheses, with all following fields, indexes and calls.
    fn suffixed(&mut self) -> Result<(StaticValue<'a>, AssignTarget<'a>)> {
        let (mut value, mut target) = if self.take("(")? {
            let inside = self.expression()?;
            self.expect(")")?;
            (self.first_of(inside), AssignTarget::Inside(StaticValue::Other))
        } else {
            let name = self.name()?;
            self.look_up(name)
        };
        loop {
            if self.take(".")? {
                let name = self.name()?;
                target = AssignTarget::Inside(value);
                value = self.field(value, name);
            } else if self.take("[")? {
                self.untracked_expression()?;
                self.expect("]")?;
                target = AssignTarget::Inside(value);
                if value != StaticValue::Keys {
                    self.escape(&[value]);
                }
                value = if value == StaticValue::Keys { StaticValue::Key } else { StaticValue::Other };
            } else if self.take(":")? {
                self.name()?;
                let arguments = self.arguments()?;
                self.escape(&[value]);
                self.escape(&arguments);
                (value, target) = (StaticValue::Other, AssignTarget::Nowhere);
            } else if self.at("(") || self.at("{") || matches!(self.token, LuaToken::Text(_)) {
                let arguments = self.arguments()?;
                (value, target) = (self.call(value, &arguments), AssignTarget::Nowhere);
            } else {
                return Ok((value, target));
            }
        }
    }

    fn arguments(&mut self) -> Result<Vec<StaticValue<'a>>> {
        if !self.take("(")? {
            return Ok(vec![self.operand_alone()?]);
        }
        let arguments = if self.at(")") { Vec::new() } else { self.values()? };
        self.expect(")")?;
        Ok(arguments)
    }

    /// The number of the next function, which the current scope may call.
    fn begin_function(&mut self, start: usize) -> usize {
        self.arguments.push(ArgumentFacts::NONE);
        self.scopes.push(Scope { callers: vec![self.scope], ..Scope::starting_at(start) });
        self.arguments.len() - 1
    }

    /// The offset of the last character of the current token.
    fn offset(&self) -> usize {
        (self.len - self.rest.0.len()).saturating_sub(1)
    }

    /// The parameters and the body of a function, after the keyword and the name.
    fn function(&mut self, function: usize, is_method: bool) -> Result {
        let arguments = self.facts.arguments.get(function).copied().unwrap_or(ArgumentFacts::UNKNOWN);
        let (outer, outer_scope) = (self.variables.len(), std::mem::replace(&mut self.scope, function + 1));
        if is_method {
            self.declare(b"self", StaticValue::Other);
        }
        self.expect("(")?;
        for at in 0.. {
            if self.take(")")? {
                break;
            }
            if self.take("...")? {
                // Lua 5.1 declares a hidden table `arg` here, unless it was built without that.
                self.declare(b"arg", StaticValue::Uncertain);
            } else {
                let name = self.name()?;
                self.declare(name, arguments.parameter(at));
            }
            if !self.take(",")? && !self.at(")") {
                return Err(UnclearSource);
            }
        }
        self.block_to("end")?;
        self.leave_scope(outer);
        self.scope = outer_scope;
        Ok(())
    }

    /// An expression whose value is not tracked.
    fn untracked_expression(&mut self) -> Result {
        let value = self.expression()?;
        self.escape(&[value]);
        Ok(())
    }

    // --- access

    fn require(&mut self, access: ScriptAccess) {
        self.scopes[self.scope].require(access);
    }

    /// These values escape: they are not tracked any further.
    fn escape(&mut self, values: &[StaticValue<'a>]) {
        for value in values {
            match value {
                StaticValue::Redis | StaticValue::Call | StaticValue::Uncertain => {
                    self.require(ScriptAccess::WholeNode)
                }
                StaticValue::Keys | StaticValue::EachKey => self.require(ScriptAccess::AllKeys),
                StaticValue::Function(function) | StaticValue::Definition(function) => {
                    self.arguments[*function] = ArgumentFacts::UNKNOWN;
                    self.scopes[function + 1].has_escaped = true;
                }
                _ => {}
            }
        }
    }

    /// Reduces an expression to one value.
    fn first_of(&mut self, value: StaticValue<'a>) -> StaticValue<'a> {
        match value {
            StaticValue::ManyKeys => StaticValue::Key,
            StaticValue::EachKey => {
                self.escape(&[value]);
                StaticValue::Other
            }
            one => one,
        }
    }

    fn field(&mut self, value: StaticValue<'a>, name: &[u8]) -> StaticValue<'a> {
        match (value, name) {
            (StaticValue::Redis, b"call" | b"pcall") => return StaticValue::Call,
            (StaticValue::Redis, b"register_function") => return StaticValue::Register,
            (StaticValue::TableLibrary, b"concat" | b"getn" | b"maxn") => return StaticValue::Reader,
            (StaticValue::Redis, _) if is_in(HARMLESS_REDIS_FIELDS, name) => {}
            // `KEYS` has only numeric keys, so any field is nil.
            (StaticValue::Keys, _) => {}
            _ => self.escape(&[value]),
        }
        StaticValue::Other
    }

    fn call(&mut self, function: StaticValue<'a>, arguments: &[StaticValue<'a>]) -> StaticValue<'a> {
        match (function, arguments) {
            (StaticValue::Protect, [StaticValue::Call, arguments @ ..]) => {
                return self.call(StaticValue::Call, arguments);
            }
            (StaticValue::Call, [StaticValue::Text(name), arguments @ ..]) => {
                self.command(name, arguments);
                self.escape(arguments);
            }
            (StaticValue::Call, [name, arguments @ ..]) if !matches!(name, StaticValue::ManyKeys) => {
                self.require(ScriptAccess::UnknownCommands);
                self.escape(&[*name]);
                self.escape(arguments);
            }
            (StaticValue::Unpack, [StaticValue::Keys, range @ ..]) => {
                self.escape(range);
                return StaticValue::ManyKeys;
            }
            (StaticValue::Pairs, [StaticValue::Keys]) => return StaticValue::EachKey,
            (StaticValue::Reader, _) => {
                arguments.iter().filter(|value| **value != StaticValue::Keys).for_each(|value| self.escape(&[*value]));
            }
            (StaticValue::Function(function), _) => self.pass(function, arguments),
            // Redis calls the function with its keys and arguments.
            (StaticValue::Register, [_, StaticValue::Function(function)] | [StaticValue::Definition(function)]) => {
                self.pass(*function, &[StaticValue::Keys, StaticValue::Other]);
            }
            _ => {
                self.escape(&[function]);
                self.escape(arguments);
            }
        }
        StaticValue::Other
    }

    /// Records the arguments of a call. Those that the function does not track escape.
    fn pass(&mut self, function: usize, arguments: &[StaticValue<'a>]) {
        let facts = &mut self.arguments[function];
        facts.not_keys |= others(arguments, |value| matches!(value, StaticValue::Key | StaticValue::ManyKeys));
        facts.not_tables |= others(arguments, |value| *value == StaticValue::Keys);
        let known = self.facts.arguments.get(function).copied().unwrap_or(ArgumentFacts::UNKNOWN);
        for (at, argument) in arguments.iter().enumerate() {
            match argument {
                StaticValue::Keys if known.parameter(at) == StaticValue::Keys => {}
                StaticValue::Keys => self.scopes[function + 1].require(ScriptAccess::AllKeys),
                other => self.escape(&[*other]),
            }
        }
    }

    fn command(&mut self, name: &[u8], arguments: &[StaticValue<'a>]) {
        let keys = match (self.command)(name) {
            CommandAccess::Keyless => 0,
            CommandAccess::OneKey => 1,
            CommandAccess::TwoKeys => 2,
            CommandAccess::OnlyKeys => arguments.len(),
            CommandAccess::SomeKeys => return self.require(ScriptAccess::AllKeys),
            CommandAccess::WholeNode | CommandAccess::Unknown => return self.require(ScriptAccess::WholeNode),
        };
        if !arguments.iter().take(keys).all(|argument| matches!(argument, StaticValue::Key | StaticValue::ManyKeys)) {
            self.require(ScriptAccess::AllKeys);
        }
    }

    // --- variables

    fn look_up(&mut self, name: &'a [u8]) -> (StaticValue<'a>, AssignTarget<'a>) {
        if let Some(variable) = self.latest.get(name).and_then(|&index| self.variables.get(index)) {
            let (value, number) = (variable.value, variable.number);
            match value {
                StaticValue::Uncertain => self.escape(&[value]),
                StaticValue::Function(function) | StaticValue::Definition(function) => {
                    self.scopes[function + 1].callers.push(self.scope);
                }
                _ => {}
            }
            return (value, AssignTarget::LocalVariable(number));
        }
        let value = match name {
            b"KEYS" => StaticValue::Keys,
            b"redis" | b"server" => StaticValue::Redis,
            b"pcall" => StaticValue::Protect,
            b"unpack" => StaticValue::Unpack,
            b"pairs" | b"ipairs" => StaticValue::Pairs,
            b"table" => StaticValue::TableLibrary,
            b"type" => StaticValue::Reader,
            _ if is_in(HARMLESS_GLOBALS, name) => StaticValue::Other,
            _ => {
                self.require(ScriptAccess::WholeNode);
                StaticValue::Other
            }
        };
        (value, AssignTarget::Global)
    }

    /// Records an assignment.
    fn assign(&mut self, target: &AssignTarget<'a>) {
        match target {
            AssignTarget::LocalVariable(number) => {
                let len = self.reassigned.len().max(number + 1);
                self.reassigned.resize(len, false);
                self.reassigned[*number] = true;
            }
            AssignTarget::Global => self.require(ScriptAccess::WholeNode),
            AssignTarget::Inside(value) => self.escape(&[*value]),
            AssignTarget::Nowhere => {}
        }
    }

    fn declare(&mut self, name: &'a [u8], mut value: StaticValue<'a>) {
        if self.facts.reassigned.get(self.numbered) == Some(&true) || value == StaticValue::EachKey {
            self.escape(&[value]);
            value = StaticValue::Other;
        }
        let shadowed = self.latest.insert(name, self.variables.len());
        self.variables.push(LocalVariable { name, number: self.numbered, value, shadowed });
        self.numbered += 1;
    }

    /// Removes the variables after the first `outer` ones from the scope.
    fn leave_scope(&mut self, outer: usize) {
        while self.variables.len() > outer {
            let Some(LocalVariable { name, shadowed, .. }) = self.variables.pop() else { return };
            match shadowed {
                Some(index) => self.latest.insert(name, index),
                None => self.latest.remove(name),
            };
        }
    }

    // --- tokens

    fn descend(&mut self) -> Result {
        self.depth += 1;
        if self.depth > DEPTH_MAX { Err(UnclearSource) } else { Ok(()) }
    }

    fn advance(&mut self) -> Result {
        self.token = self.rest.next()?;
        Ok(())
    }

    fn at(&self, mark: &str) -> bool {
        self.token == LuaToken::Mark(mark.as_bytes())
    }

    fn take(&mut self, mark: &str) -> Result<bool> {
        let is_there = self.at(mark);
        if is_there {
            self.advance()?;
        }
        Ok(is_there)
    }

    fn take_any(&mut self, marks: &[&str]) -> Result<bool> {
        let is_there = marks.iter().any(|mark| self.at(mark));
        if is_there {
            self.advance()?;
        }
        Ok(is_there)
    }

    fn expect(&mut self, mark: &str) -> Result {
        if self.take(mark)? { Ok(()) } else { Err(UnclearSource) }
    }

    fn name(&mut self) -> Result<&'a [u8]> {
        let LuaToken::Name(name) = self.token else { return Err(UnclearSource) };
        self.advance()?;
        Ok(name)
    }

    fn names(&mut self) -> Result<Vec<&'a [u8]>> {
        let mut names = vec![self.name()?];
        while self.take(",")? {
            names.push(self.name()?);
        }
        Ok(names)
    }
}

fn is_in(names: &str, name: &[u8]) -> bool {
    names.split_ascii_whitespace().any(|listed| listed.as_bytes() == name)
}

#[cfg(test)]
mod tests;
