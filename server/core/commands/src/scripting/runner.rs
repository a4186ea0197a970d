//! Each thread's Lua interpreter and its compiled scripts.

use super::access;
use larder_base::allocator;
use larder_base::hash::ProcessHasher;
use larder_engine::Engine;
use larder_engine::command_info::CommandInfo;
use larder_engine::row::Flags;
use larder_request::error_reply::ErrorReply;
use larder_request::reply::Reply;
use larder_request::words::{RequestWords, Span};
use larder_script::digest::ScriptDigest;
use larder_script::static_analysis::ScriptAccess;
use larder_script::{Interpreter, Script};
use larder_store::hash::KeyPlace;
use std::cell::Cell;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

/// Reusable buffers for the commands of a script.
#[derive(Default)]
pub struct ScriptBuffers {
    pub words: Vec<u8>,
    pub spans: Vec<Span>,
    pub places: Vec<KeyPlace>,
    pub reply: Reply,
}

/// What a thread needs to run scripts.
#[derive(Default)]
pub struct ScriptRunner {
    pub interpreter: Option<Interpreter>,
    /// The scripts that this thread has run. They are dropped when the registry's generation changes.
    pub scripts: HashMap<ScriptDigest, Rc<Script>, ProcessHasher>,
    /// How many of them were left when the unused ones were last dropped.
    kept_scripts: usize,
    /// The last script that was called by its text. Comparing texts takes a tenth of the time of a digest.
    pub last: Option<Rc<Script>>,
    pub generation: u64,
    /// The functions that this thread has run, by their names as clients write them.
    functions: HashMap<Vec<u8>, Rc<Script>, ProcessHasher>,
    /// The version of the libraries that they are from.
    functions_version: u64,
    /// Whether scripts or libraries were dropped since the last full garbage collection.
    has_garbage: bool,
    pub buffers: ScriptBuffers,
}

/// The maximum number of scripts that a thread remembers.
const REMEMBERED_MAX: usize = 4096;

/// After so many new scripts, a thread drops those that the registry has forgotten.
const FORGOTTEN_MAX: usize = 64;

thread_local! {
    static RUNNER: Cell<Option<Box<ScriptRunner>>> = const { Cell::new(None) };
}

/// Calls a closure with the thread's script runner. The runner is taken out meanwhile, so after a panic the next call
/// creates a new one.
pub fn with_runner<R>(engine: &Engine, work: impl FnOnce(&mut ScriptRunner) -> R) -> R {
    let _pages = allocator::pinned();
    let mut runner = RUNNER.take().unwrap_or_default();
    runner.follow_flushes(engine);
    let result = work(&mut runner);
    RUNNER.set(Some(runner));
    result
}

/// Frees this thread's copies of the scripts and libraries that the node has dropped, even if no other script follows.
pub fn free_dropped_scripts(engine: &Engine, thread: usize) {
    let Some(mut runner) = RUNNER.take() else { return };
    let _pages = allocator::pinned();
    runner.follow_flushes(engine);
    runner.follow_libraries(engine);
    if std::mem::take(&mut runner.has_garbage)
        && let Some(interpreter) = &runner.interpreter
    {
        interpreter.collect_garbage();
        engine.scripts.note_bytes(thread, interpreter.used_bytes());
    }
    RUNNER.set(Some(runner));
}

impl ScriptRunner {
    #[inline]
    fn follow_flushes(&mut self, engine: &Engine) {
        let generation = engine.scripts.generation();
        if self.generation != generation {
            self.scripts = HashMap::default();
            self.kept_scripts = 0;
            self.last = None;
            if let Some(interpreter) = &mut self.interpreter {
                interpreter.retain_compiled(|_| false);
                self.has_garbage = true;
            }
            self.generation = generation;
        }
    }

    #[inline]
    fn follow_libraries(&mut self, engine: &Engine) {
        let version = engine.functions.version();
        if self.functions_version != version {
            self.functions_version = version;
            self.functions.clear();
            if let Some(interpreter) = &mut self.interpreter {
                let libraries = engine.functions.libraries();
                interpreter.retain_libraries(|number| libraries.iter().any(|library| library.number == number));
                self.has_garbage = true;
            }
        }
    }

    pub fn interpreter(&mut self) -> Result<&mut Interpreter, ErrorReply> {
        if self.interpreter.is_none() {
            let made = Interpreter::new()
                .map_err(|why| ErrorReply::owned(format!("ERR the script interpreter cannot start: {why}")))?;
            self.interpreter = Some(made);
        }
        self.interpreter.as_mut().ok_or(ErrorReply::Internal)
    }

    /// Finds the script that a command names by its text or digest.
    pub fn find(
        &mut self,
        engine: &Engine,
        info: &CommandInfo,
        words: RequestWords<'_>,
    ) -> Result<Rc<Script>, ErrorReply> {
        const UNKNOWN: ErrorReply = ErrorReply::text("NOSCRIPT No matching script. Please use EVAL.");
        let text_or_digest = words.get(1);
        if info.row.flags.contains(Flags::BY_FUNCTION) {
            return self.find_function(engine, text_or_digest);
        }
        if let Some(last) = &self.last
            && last.text() == text_or_digest
            && !last.is_forgotten()
        {
            engine.scripts.mark_used(last);
            return Ok(last.clone());
        }
        let is_text = !info.row.flags.contains(Flags::BY_DIGEST);
        let digest = if is_text {
            ScriptDigest::of(text_or_digest)
        } else {
            ScriptDigest::parse(text_or_digest).ok_or(UNKNOWN)?
        };
        if let Some(script) = self.scripts.get(&digest).filter(|script| !script.is_forgotten()) {
            engine.scripts.mark_used(script);
            if is_text {
                self.last = Some(script.clone());
            }
            return Ok(script.clone());
        }
        let script = match engine.scripts.find(digest) {
            Some(script) => script,
            None if is_text => self.read(engine, text_or_digest, digest, true)?,
            None => return Err(UNKNOWN),
        };
        engine.scripts.mark_used(&script);
        self.drop_unused_scripts();
        // Each thread has its own reference count, since a shared one would move between the cores' caches with each
        // call.
        let script = Rc::new(Script::clone(&script));
        self.scripts.insert(digest, script.clone());
        Ok(script)
    }

    /// Makes room for another script. An application that puts values into the text sends a new one with each call.
    fn drop_unused_scripts(&mut self) {
        if self.scripts.len() < self.kept_scripts + FORGOTTEN_MAX {
            return;
        }
        let is_full = self.scripts.len() >= REMEMBERED_MAX;
        self.scripts.retain(|_, script| !is_full && !script.is_forgotten());
        self.kept_scripts = self.scripts.len();
        if let Some(interpreter) = &mut self.interpreter {
            interpreter.retain_compiled(|digest| self.scripts.contains_key(digest));
        }
    }

    fn find_function(&mut self, engine: &Engine, name: &[u8]) -> Result<Rc<Script>, ErrorReply> {
        self.follow_libraries(engine);
        if let Some(function) = self.functions.get(name) {
            return Ok(function.clone());
        }
        let libraries = engine.functions.libraries();
        let found = libraries.find(name).and_then(|(library, index)| {
            let access = match library.access(*index, access::command_access) {
                ScriptAccess::UnknownCommands => access::access_from_strings(&library.code),
                access => access,
            };
            Script::of_function(library, *index, access)
        });
        let function = Rc::new(found.ok_or(ErrorReply::text("ERR Function not found"))?);
        if self.functions.len() >= REMEMBERED_MAX {
            self.functions.clear();
        }
        self.functions.insert(name.to_vec(), function.clone());
        Ok(function)
    }

    /// Compiles a script and adds it to the registry.
    pub fn read(
        &mut self,
        engine: &Engine,
        text: &[u8],
        digest: ScriptDigest,
        temporary: bool,
    ) -> Result<Arc<Script>, ErrorReply> {
        let mut script = Script::read(text, digest, access::command_access).map_err(ErrorReply::Bytes)?;
        if script.access == ScriptAccess::UnknownCommands {
            script.access = access::access_from_strings(text);
        }
        let script = Arc::new(script);
        self.interpreter()?.prepare(&script).map_err(ErrorReply::Bytes)?;
        engine.scripts.keep(script.clone(), temporary);
        Ok(script)
    }
}
