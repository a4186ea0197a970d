//! The functions of a script: what they are called with, and what each of them can access.

use super::{CommandAccess, ScriptAccess, StaticValue, analyze_scopes, text_after_header};

/// What a function is called with. Each mask has one bit for each parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ArgumentFacts {
    /// The parameters that may be something other than a declared key or nil.
    pub(super) not_keys: u64,
    /// The parameters that may be something other than the table `KEYS` or nil.
    pub(super) not_tables: u64,
}

impl ArgumentFacts {
    pub(super) const NONE: ArgumentFacts = ArgumentFacts { not_keys: 0, not_tables: 0 };
    pub(super) const UNKNOWN: ArgumentFacts = ArgumentFacts { not_keys: u64::MAX, not_tables: u64::MAX };

    /// The value of a parameter within the function.
    pub(super) fn parameter<'a>(self, at: usize) -> StaticValue<'a> {
        let is_clear = |mask: u64| mask.checked_shr(at as u32).is_some_and(|mask| mask & 1 == 0);
        match (is_clear(self.not_keys), is_clear(self.not_tables)) {
            (true, _) => StaticValue::Key,
            (false, true) => StaticValue::Keys,
            (false, false) => StaticValue::Other,
        }
    }
}

/// The main part of a script, or one of its functions without those that it contains.
pub(super) struct Scope {
    pub(super) access: ScriptAccess,
    /// Where Lua says that the function is defined, as an offset in the text.
    pub(super) start: usize,
    /// The scopes that may call the function by its name.
    pub(super) callers: Vec<usize>,
    /// Whether any scope may call it.
    pub(super) has_escaped: bool,
}

/// A bit mask of the parameters that may be something other than expected or nil, given these arguments.
pub(super) fn others<'a>(arguments: &[StaticValue<'a>], is_expected: impl Fn(&StaticValue<'a>) -> bool) -> u64 {
    let bit = |at: usize| 1u64.checked_shl(at as u32).unwrap_or(0);
    let others = arguments.iter().enumerate().filter(|(_, argument)| !is_expected(argument));
    let others = others.fold(0, |others, (at, _)| others | bit(at));
    // The last argument may be a call with any number of results.
    let is_open = arguments.last().is_some_and(|last| !is_expected(last));
    let missing = u64::MAX.checked_shl(arguments.len() as u32).unwrap_or(0);
    if is_open { others | missing } else { others }
}

/// What the functions of a library can access.
#[derive(Clone, Debug)]
pub struct LibraryAccess {
    /// The line of each function in the text, and its access.
    functions: Vec<(usize, ScriptAccess)>,
}

impl Scope {
    pub(super) fn starting_at(start: usize) -> Scope {
        Scope { access: ScriptAccess::DeclaredKeys, start, callers: Vec::new(), has_escaped: false }
    }

    pub(super) fn require(&mut self, access: ScriptAccess) {
        self.access = self.access.max(access);
    }
}

impl LibraryAccess {
    /// Determines what each function of a library can access, including the functions that it may call. `command` is
    /// that of [`super::analyze`].
    pub fn of(source: &[u8], command: impl Fn(&[u8]) -> CommandAccess) -> LibraryAccess {
        let text = text_after_header(source);
        let Some(mut scopes) = analyze_scopes(text, &command) else {
            return LibraryAccess { functions: Vec::new() };
        };
        let main = scopes[0].access;
        include_called(&mut scopes);
        scopes.remove(0);
        // Any function may call one that has escaped, or use what has escaped in the main part.
        let escaped = scopes.iter().filter(|scope| scope.has_escaped).map(|scope| scope.access);
        let shared = escaped.fold(main, ScriptAccess::max);
        scopes.sort_by_key(|scope| scope.start);
        let (mut line, mut counted) = (1, 0);
        let functions = scopes.into_iter().map(|scope| {
            line += text[counted..scope.start].iter().filter(|&&byte| byte == b'\n').count();
            counted = scope.start;
            (line, scope.access.max(shared))
        });
        LibraryAccess { functions: functions.collect() }
    }

    /// The access of the function that Lua says is defined in this line.
    pub fn of_line(&self, line: usize) -> ScriptAccess {
        let in_line = self.functions.iter().filter(|(other, _)| *other == line);
        in_line.map(|(_, access)| *access).max().unwrap_or(ScriptAccess::WholeNode)
    }
}

/// Adds to the access of each scope that of the functions that it may call.
fn include_called(scopes: &mut [Scope]) {
    let mut changed: Vec<usize> = (0..scopes.len()).collect();
    while let Some(called) = changed.pop() {
        let access = scopes[called].access;
        let callers = std::mem::take(&mut scopes[called].callers);
        for &caller in &callers {
            if scopes[caller].access < access {
                scopes[caller].access = access;
                changed.push(caller);
            }
        }
        scopes[called].callers = callers;
    }
}
