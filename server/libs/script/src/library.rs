//! Function libraries: scripts whose main part registers functions, which clients then call by name.

use super::digest::ScriptDigest;
use super::header::ScriptHeader;
use super::static_analysis::{CommandAccess, LibraryAccess, ScriptAccess};
use super::{CallPermission, Interpreter, ScriptHost};
use larder_base::quote::SplitArgs;
use mlua::{Function, Table};
use std::borrow::Cow;
use std::cell::Cell;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// How long the main part of a library may run, as in Redis.
const LOAD_MAX: Duration = Duration::from_millis(500);

static LAST_NUMBER: AtomicU64 = AtomicU64::new(0);

/// A library with its functions.
#[derive(Debug)]
pub struct Library {
    pub name: Box<[u8]>,
    /// The whole source code, with the shebang line.
    pub code: Arc<[u8]>,
    pub digest: ScriptDigest,
    pub functions: Vec<LibraryFunction>,
    /// Tells libraries of the process apart, even if one has replaced another with the same code.
    pub number: u64,
    /// The length of the shebang line without its line break.
    pub(super) header_len: usize,
    access: OnceLock<LibraryAccess>,
}

/// A registered function.
#[derive(Clone, Debug)]
pub struct LibraryFunction {
    pub name: Box<[u8]>,
    pub description: Option<Box<[u8]>>,
    pub header: ScriptHeader,
    /// The line where it is defined. `None` for functions of the sandbox.
    line: Option<usize>,
}

impl Library {
    /// Reads the shebang line of a library: `#!lua name=lib`. There are no functions yet.
    ///
    /// # Errors
    ///
    /// Redis's error for the line.
    pub fn read(code: &[u8]) -> Result<Library, Vec<u8>> {
        let line = code.strip_prefix(b"#!").ok_or(b"ERR Missing library metadata")?;
        let len = line.iter().position(|&byte| byte == b'\n').ok_or(b"ERR Invalid library metadata")?;
        let mut words = SplitArgs::new();
        words.split(&line[..len]).map_err(|_| b"ERR Invalid library metadata")?;
        // A blank after `#!` means that no engine is named.
        let engine = if line[0].is_ascii_whitespace() { b"" } else { words.get(0).unwrap_or_default() };
        let mut name = None;
        for word in words.iter().skip(usize::from(!engine.is_empty())) {
            match word.split_at_checked(b"name=".len()) {
                Some((start, _)) if start.eq_ignore_ascii_case(b"name=") && name.is_some() => {
                    return Err(b"ERR Invalid metadata value, name argument was given multiple times".to_vec());
                }
                Some((start, given)) if start.eq_ignore_ascii_case(b"name=") => name = Some(given),
                _ => return Err([b"ERR Invalid metadata value given: ", word].concat()),
            }
        }
        let name = name.ok_or(b"ERR Library name was not given")?;
        if name.is_empty() || !name.iter().all(|&byte| byte.is_ascii_alphanumeric() || byte == b'_') {
            let text = "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one \
                        character long";
            return Err(text.into());
        }
        if !engine.eq_ignore_ascii_case(b"lua") {
            return Err([b"ERR Engine '", engine, b"' not found"].concat());
        }
        Ok(Library::without_functions(name, code, len + b"#!".len()))
    }

    /// A library that cannot be used, and is only kept.
    pub fn unusable(name: &[u8], code: &[u8]) -> Library {
        Library::without_functions(name, code, 0)
    }

    fn without_functions(name: &[u8], code: &[u8], header_len: usize) -> Library {
        Library {
            name: name.into(),
            code: code.into(),
            digest: ScriptDigest::of(code),
            functions: Vec::new(),
            number: LAST_NUMBER.fetch_add(1, Relaxed),
            header_len,
            access: OnceLock::new(),
        }
    }

    /// Runs the main part, which registers the functions. `log` gets what it writes to the log, with the level.
    ///
    /// # Errors
    ///
    /// Redis's error if the main part fails, takes too long, or registers nothing.
    pub fn load(mut self, log: &mut dyn FnMut(u8, &[u8])) -> Result<Library, Vec<u8>> {
        /// An interpreter is kept for the next library up to this size in bytes.
        const KEPT_MAX: usize = 1 << 20;
        thread_local! {
            /// Creating an interpreter takes much longer than loading a usual library.
            static LOADER: Cell<Option<Interpreter>> = const { Cell::new(None) };
        }
        let interpreter = LOADER.take().map_or_else(Interpreter::new, Ok);
        let mut interpreter = interpreter.map_err(|why| format!("ERR the script interpreter cannot start: {why}"))?;
        self.functions = interpreter.load(&self, &mut LoadHost::new(log))?;
        interpreter.retain_libraries(|_| false);
        if interpreter.used_bytes() <= KEPT_MAX {
            LOADER.set(Some(interpreter));
        }
        if self.functions.is_empty() {
            return Err(b"ERR No functions registered".to_vec());
        }
        Ok(self)
    }

    /// What a function can access. The library is analyzed at the first call; `command` is that of
    /// [`super::static_analysis::analyze`].
    pub fn access(&self, function: usize, command: impl Fn(&[u8]) -> CommandAccess) -> ScriptAccess {
        let access = self.access.get_or_init(|| LibraryAccess::of(&self.code, command));
        let line = self.functions.get(function).and_then(|function| function.line);
        line.map_or(ScriptAccess::WholeNode, |line| access.of_line(line))
    }
}

impl LibraryFunction {
    /// Reads a function that a library has registered in the sandbox, with its callback.
    pub(super) fn read(definition: &Table) -> mlua::Result<(LibraryFunction, Function)> {
        let callback: Function = definition.get("callback")?;
        let name: mlua::LuaString = definition.get("function_name")?;
        let description: Option<mlua::LuaString> = definition.get("description")?;
        let mut header = ScriptHeader { is_there: true, ..ScriptHeader::default() };
        for flag in definition.get::<Table>("flags")?.sequence_values::<mlua::LuaString>() {
            header.set(&flag?.as_bytes());
        }
        let function = LibraryFunction {
            name: (&*name.as_bytes()).into(),
            description: description.map(|text| (&*text.as_bytes()).into()),
            header,
            line: callback.info().line_defined,
        };
        Ok((function, callback))
    }
}

/// The server's side of a library that is being loaded. Its main part can call no commands.
pub(super) struct LoadHost<'a> {
    log: &'a mut dyn FnMut(u8, &[u8]),
    began: Instant,
}

impl<'a> LoadHost<'a> {
    pub(super) fn new(log: &'a mut dyn FnMut(u8, &[u8])) -> LoadHost<'a> {
        LoadHost { log, began: Instant::now() }
    }
}

impl ScriptHost for LoadHost<'_> {
    fn push_arg(&mut self, _: &[u8]) {}

    fn discard_args(&mut self) {}

    fn call(&mut self, _: u8) -> Result<&[u8], Cow<'static, str>> {
        Err("ERR a library cannot call commands while it is loaded".into())
    }

    fn check_permission(&mut self) -> CallPermission {
        CallPermission::Denied
    }

    fn log(&mut self, level: u8, text: &[u8]) {
        (self.log)(level, text);
    }

    fn stop_reason(&mut self) -> Option<Cow<'static, str>> {
        (self.began.elapsed() > LOAD_MAX).then_some("ERR FUNCTION LOAD timeout".into())
    }
}

#[cfg(test)]
mod tests;
