//! Scripts: a Lua 5.1 interpreter with the same sandbox as in Redis.
//!
//! This crate does not know any commands. The caller passes a [`ScriptHost`], which runs the commands of the script,
//! and a [`ReplySink`], which receives its return value.

mod builtins;
mod compiler;
pub mod digest;
pub mod header;
mod interpreter;
pub mod library;
pub mod libs;
mod pattern;
mod random;
mod reply;
pub mod static_analysis;
mod values;

use digest::ScriptDigest;
use header::ScriptHeader;
pub use interpreter::{Interpreter, InterpreterError, MEMORY_MAX, ScriptArguments};
use library::Library;
pub use reply::ReplySink;
use static_analysis::{CommandAccess, ScriptAccess};
use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// A script or a function, and the facts derived from its text before it runs.
#[derive(Clone, Debug)]
pub struct Script {
    /// The digest of the text.
    pub digest: ScriptDigest,
    pub header: ScriptHeader,
    pub access: ScriptAccess,
    text: Arc<[u8]>,
    /// The library of a function, and its index there.
    function: Option<(Arc<Library>, usize)>,
    /// Whether SCRIPT FLUSH has removed the script.
    is_removed: Arc<AtomicBool>,
    /// When any copy was last used, on a clock of the registry.
    last_use: Arc<AtomicU64>,
}

impl Script {
    /// Reads a script with a known digest. `command` describes the keys that a command accesses.
    ///
    /// # Errors
    ///
    /// Redis's error for the shebang line. Syntax errors are reported when the script is compiled.
    pub fn read(
        text: &[u8],
        digest: ScriptDigest,
        command: impl Fn(&[u8]) -> CommandAccess,
    ) -> Result<Script, Vec<u8>> {
        let header = ScriptHeader::parse(text)?;
        Ok(Script {
            digest,
            header,
            access: static_analysis::analyze(text, command),
            text: text.into(),
            function: None,
            is_removed: Arc::default(),
            last_use: Arc::default(),
        })
    }

    /// A function of a library, by its index. `access` is what the function can access.
    pub fn of_function(library: &Arc<Library>, index: usize, access: ScriptAccess) -> Option<Script> {
        Some(Script {
            digest: library.digest,
            header: library.functions.get(index)?.header,
            access,
            text: library.code.clone(),
            function: Some((library.clone(), index)),
            is_removed: Arc::default(),
            last_use: Arc::default(),
        })
    }

    /// What errors and logs call the script: its digest, or the name of the function.
    pub fn label(&self) -> Cow<'_, [u8]> {
        match self.function_name() {
            Some(name) => name.into(),
            None => self.digest.hex().to_vec().into(),
        }
    }

    /// The name of the function, if it is one.
    pub fn function_name(&self) -> Option<&[u8]> {
        self.function.as_ref().map(|(library, index)| &*library.functions[*index].name)
    }

    /// Marks the script as removed in all of its copies.
    pub fn mark_removed(&self) {
        self.is_removed.store(true, Relaxed);
    }

    pub fn is_forgotten(&self) -> bool {
        self.is_removed.load(Relaxed)
    }

    /// Records a use. Threads share the time, so it is only written when it changes.
    #[inline]
    pub fn mark_used(&self, time: u64) {
        if self.last_use() < time {
            self.last_use.store(time, Relaxed);
        }
    }

    /// The latest time of [`Script::mark_used`], or 0.
    #[inline]
    pub fn last_use(&self) -> u64 {
        self.last_use.load(Relaxed)
    }

    pub fn text(&self) -> &[u8] {
        &self.text
    }

    /// The length of the text in bytes.
    pub fn len(&self) -> usize {
        self.text.len()
    }

    pub fn is_empty(&self) -> bool {
        self.text.is_empty()
    }
}

/// What `redis.acl_check_cmd` finds out about a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallPermission {
    Permitted,
    Denied,
    UnknownCommand,
    WrongArity,
}

/// The server's side of a running script.
pub trait ScriptHost {
    /// Adds an argument of the command that the script is about to call.
    fn push_arg(&mut self, word: &[u8]);

    /// Discards the arguments so far, because one of them is invalid.
    fn discard_args(&mut self);

    /// Runs the command with the arguments so far. The reply is in RESP3 if `protocol` is 3, and otherwise in RESP2.
    ///
    /// # Errors
    ///
    /// An error, with its code, that stops the script. The script cannot catch it.
    fn call(&mut self, protocol: u8) -> Result<&[u8], Cow<'static, str>>;

    /// Whether the user of the script may run the command with the arguments so far, which are then discarded.
    fn check_permission(&mut self) -> CallPermission;

    /// Writes to the server's log. The level is between `redis.LOG_DEBUG` (0) and `redis.LOG_WARNING` (3).
    fn log(&mut self, level: u8, text: &[u8]);

    /// Called regularly while the script runs. If it returns an error, with its code, the script stops.
    fn stop_reason(&mut self) -> Option<Cow<'static, str>>;
}

#[cfg(test)]
mod tests;
