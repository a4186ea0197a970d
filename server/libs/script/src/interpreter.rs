//! A Lua interpreter with a cache of compiled scripts and libraries. Each thread that runs scripts has one.

use super::builtins::{
    BUILTINS, CHUNK, CurrentRun, SANDBOX, ScriptRun, record_error_location, shortened, take_failure,
};
use super::compiler::compile;
use super::digest::ScriptDigest;
use super::library::{Library, LibraryFunction, LoadHost};
use super::random::Rand48;
use super::reply::{ReplySink, write_reply};
use super::values::push_bytes;
use super::{Script, ScriptHost, libs};
use larder_base::version::REDIS_VERSION;
use mlua::chunk::ChunkMode;
use mlua::ffi::{
    LUA_REGISTRYINDEX, lua_State, lua_createtable, lua_pcall, lua_pushnil, lua_rawgeti_, lua_rawseti_, lua_setfield,
    lua_touserdata, luaL_ref, luaL_unref,
};
use mlua::{Error, Function, LightUserData, Lua, LuaOptions, StdLib, Table, Value};
use std::collections::HashMap;
use std::ffi::{CStr, c_int};
use std::time::{Duration, Instant};

/// The usual memory limit of an interpreter. A script that exceeds it is stopped, and the interpreter is discarded
/// with all compiled scripts.
pub const MEMORY_MAX: usize = 256 << 20;

/// The maximum number of compiled scripts. When it is reached, the cache is cleared: compiling takes only microseconds.
const SCRIPTS_MAX: usize = 4096;

/// How long a script or a library may take to compile. It is not running yet, so it cannot be killed.
const COMPILE_MAX: Duration = Duration::from_secs(10);

const SANDBOX_TEXT: &str = include_str!("sandbox.lua");

/// The keys and arguments of a script call. `get` returns the keys first and then the arguments.
#[derive(Clone, Copy)]
pub struct ScriptArguments<'a> {
    pub key_count: usize,
    pub arg_count: usize,
    pub get: &'a dyn Fn(usize) -> &'a [u8],
}

/// Lua could not create an interpreter.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct InterpreterError(Error);

pub struct Interpreter {
    lua: Lua,
    /// The limit for the memory of scripts, and for each of their replies, in bytes.
    memory_max: usize,
    random: Rand48,
    /// Compiled scripts by their digests, as references into Lua's registry.
    functions: HashMap<ScriptDigest, c_int>,
    /// The functions of each library by its number, in the order in which they were registered.
    libraries: HashMap<u64, Vec<c_int>>,
    /// References to the table of globals, and to the function that records where an error was raised.
    globals: c_int,
    handler: c_int,
    enter: Function,
    /// Runs the main part of a library.
    load_library: Function,
    /// Whether a library was interrupted while it was loaded. The sandbox may still be in that state.
    is_interrupted: bool,
}

impl Interpreter {
    /// Creates an interpreter and its sandbox, which takes some tens of microseconds.
    ///
    /// # Errors
    ///
    /// Lua's error if there is not enough memory.
    pub fn new() -> Result<Interpreter, InterpreterError> {
        Interpreter::with_memory_limit(MEMORY_MAX)
    }

    /// Like [`Interpreter::new`], with another memory limit in bytes.
    ///
    /// # Errors
    ///
    /// Lua's error if there is not enough memory.
    pub fn with_memory_limit(memory_max: usize) -> Result<Interpreter, InterpreterError> {
        Interpreter::set_up(memory_max).map_err(InterpreterError)
    }

    fn set_up(memory_max: usize) -> Result<Interpreter, Error> {
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH | StdLib::OS;
        let lua = Lua::new_with(libraries, LuaOptions::default())?;
        libs::open(&lua)?;
        let builtins = lua.create_table()?;
        for (name, function) in BUILTINS {
            // SAFETY: these functions follow Lua's rules; see their comments.
            builtins.set(*name, unsafe { lua.create_c_function(*function) }?)?;
        }
        let sandbox = lua.load(SANDBOX_TEXT).set_name(SANDBOX).set_mode(ChunkMode::Text);
        let (all, load_library): (Table, Function) =
            sandbox.call((builtins, REDIS_VERSION, version_number(REDIS_VERSION)))?;
        // SAFETY: as above.
        let (handler, enter) =
            unsafe { (lua.create_c_function(record_error_location)?, lua.create_c_function(enter)?) };
        let globals = reference(&lua, all)?;
        let handler = reference(&lua, handler)?;
        lua.set_memory_limit(memory_max)?;
        let (functions, libraries) = Default::default();
        Ok(Interpreter {
            lua,
            memory_max,
            random: Rand48::new(),
            functions,
            libraries,
            globals,
            handler,
            enter,
            load_library,
            is_interrupted: false,
        })
    }

    /// Whether the interpreter must be replaced: scripts have left too much garbage, or a library was interrupted.
    pub fn needs_replacement(&self) -> bool {
        self.is_interrupted || self.used_bytes() > self.memory_max / 2
    }

    /// Frees everything that scripts can no longer reach.
    pub fn collect_garbage(&self) {
        // Only a finalizer can fail, and the sandbox has none.
        let _ = self.lua.gc_collect();
    }

    /// The memory usage in bytes.
    pub fn used_bytes(&self) -> usize {
        self.lua.used_memory()
    }

    /// The names of all functions that scripts find in their globals, sorted: `assert`, `bit.band` and so on. Scripts
    /// cannot list them.
    ///
    /// # Errors
    ///
    /// Lua's error if there is not enough memory.
    pub fn function_names(&self) -> Result<Vec<String>, InterpreterError> {
        let mut names = Vec::new();
        // SAFETY: the reference is that of a table, and the closure does not own anything.
        let globals =
            unsafe { self.lua.exec_raw::<Table>((), |state| lua_rawgeti_(state, LUA_REGISTRYINDEX, self.globals)) };
        globals.and_then(|globals| add_function_names(&globals, "", &mut names)).map_err(InterpreterError)?;
        names.sort();
        Ok(names)
    }

    /// Compiles a script unless it is in the cache.
    ///
    /// # Errors
    ///
    /// The syntax error in Redis's format.
    pub fn prepare(&mut self, script: &Script) -> Result<(), Vec<u8>> {
        self.function(script).map(|_| ())
    }

    fn function(&mut self, script: &Script) -> Result<c_int, Vec<u8>> {
        if let Some((library, index)) = &script.function {
            return self.library_function(library, *index);
        }
        match self.functions.get(&script.digest) {
            Some(function) => Ok(*function),
            None => self.compile(script),
        }
    }

    #[cold]
    fn compile(&mut self, script: &Script) -> Result<c_int, Vec<u8>> {
        if self.functions.len() >= SCRIPTS_MAX {
            self.retain_compiled(|_| false);
        }
        // The text starts at the line break after the header, so line numbers stay correct.
        let text = &script.text[script.header.len..];
        let failed = |why: &[u8]| [b"ERR Error compiling script (new function): ", why].concat();
        let function = self.compile_text(text, CHUNK).map_err(|why| failed(&why))?;
        let function = reference(&self.lua, function).map_err(|error| failed(error.to_string().as_bytes()))?;
        self.functions.insert(script.digest, function);
        Ok(function)
    }

    /// Compiles a text with this name. The error is Lua's message.
    fn compile_text(&self, text: &[u8], name: &CStr) -> Result<Function, Vec<u8>> {
        let began = Instant::now();
        let may_continue = || began.elapsed() < COMPILE_MAX;
        // SAFETY: the call is protected, and the closure does not own anything.
        let compiled = unsafe {
            self.lua.exec_raw::<Value>((), |state| {
                compile(state, text, name, &may_continue);
            })
        };
        match compiled {
            Ok(Value::Function(function)) => Ok(function),
            Ok(Value::String(why)) => Err(shortened(&why.as_bytes()).to_vec()),
            Ok(_) => Err(b"internal error".to_vec()),
            Err(error) => Err(error.to_string().into_bytes()),
        }
    }

    /// Finds a function of a library, and loads the library if this interpreter has not done so.
    fn library_function(&mut self, library: &Library, index: usize) -> Result<c_int, Vec<u8>> {
        if !self.libraries.contains_key(&library.number) {
            // What the library logs is already in the log.
            self.load(library, &mut LoadHost::new(&mut |_, _| ()))?;
        }
        let function = self.libraries.get(&library.number).and_then(|functions| functions.get(index));
        function.copied().ok_or_else(|| b"ERR Function not found".to_vec())
    }

    /// Runs the main part of a library, and keeps the functions that it registers.
    ///
    /// # Errors
    ///
    /// The error in Redis's format.
    pub(super) fn load(&mut self, library: &Library, host: &mut LoadHost<'_>) -> Result<Vec<LibraryFunction>, Vec<u8>> {
        let main = self.compile_text(&library.code[library.header_len..], c"@user_function");
        let main = main.map_err(|why| [b"ERR Error compiling function: ", why.as_slice()].concat())?;
        let mut run = ScriptRun::new(host, &mut self.random, self.memory_max);
        let run = &raw mut run;
        let loaded = {
            // SAFETY: the run outlives this block, and is only accessed through the pointer within it.
            let _current = unsafe { CurrentRun::set(run) };
            // SAFETY: the closure owns nothing, and the library runs on this state.
            let began = unsafe { self.lua.exec_raw::<()>((), |state| (*run).pacing.begin(state)) };
            began.and_then(|()| self.load_library.call::<(bool, Value)>(main))
        };
        let failed = |why: &[u8]| [b"ERR Error registering functions: ", shortened(why)].concat();
        // SAFETY: nothing else uses the run any more.
        if let Some(why) = unsafe { &*run }.stop_reason.as_deref() {
            self.is_interrupted = true;
            return Err(failed(why.as_bytes()));
        }
        let kept = match loaded {
            Ok((true, Value::Table(functions))) => self.keep_functions(&functions),
            Ok((_, Value::String(why))) => return Err(failed(&why.as_bytes())),
            Ok(_) => return Err(failed(b"ERR internal error")),
            Err(error) => {
                self.is_interrupted = true;
                Err(error)
            }
        };
        let (functions, references) = kept.map_err(|error| failed(format!("ERR {error}").as_bytes()))?;
        self.libraries.insert(library.number, references);
        Ok(functions)
    }

    /// Copies the descriptions of the functions that a library has registered, and creates references to their
    /// callbacks. The copies count towards the memory limit, since all functions may share one long string in Lua.
    fn keep_functions(&self, registered: &Table) -> Result<(Vec<LibraryFunction>, Vec<c_int>), Error> {
        let mut functions = Vec::new();
        let mut references = Vec::new();
        let mut bytes = self.used_bytes();
        for definition in registered.sequence_values::<Table>() {
            let (function, callback) = LibraryFunction::read(&definition?)?;
            bytes += function.name.len() + function.description.as_ref().map_or(0, |text| text.len());
            if bytes > self.memory_max {
                return Err(Error::MemoryError("not enough memory".to_owned()));
            }
            references.push(reference(&self.lua, callback)?);
            functions.push(function);
        }
        Ok((functions, references))
    }

    /// Drops all libraries except those with the given numbers.
    pub fn retain_libraries(&mut self, is_kept: impl Fn(u64) -> bool) {
        let dropped = self.libraries.extract_if(|number, _| !is_kept(*number));
        let dropped: Vec<c_int> = dropped.flat_map(|(_, functions)| functions).collect();
        self.release(&dropped);
    }

    /// Lets Lua free functions in its next garbage collections.
    fn release(&self, references: &[c_int]) {
        // SAFETY: `reference` has created these references, and the closure does not own anything.
        let freed = unsafe {
            self.lua.exec_raw::<()>((), |state| {
                references.iter().for_each(|function| luaL_unref(state, LUA_REGISTRYINDEX, *function));
            })
        };
        debug_assert!(freed.is_ok());
    }

    /// Drops all compiled scripts except those with the given digests.
    pub fn retain_compiled(&mut self, is_kept: impl Fn(&ScriptDigest) -> bool) {
        let dropped = self.functions.extract_if(|digest, _| !is_kept(digest));
        let dropped: Vec<c_int> = dropped.map(|(_, function)| function).collect();
        self.release(&dropped);
    }

    /// Runs a script and writes its return value to `sink`.
    ///
    /// # Errors
    ///
    /// The script's error in Redis's format. The reply is then incomplete and must be discarded.
    pub fn run(
        &mut self,
        script: &Script,
        args: ScriptArguments<'_>,
        host: &mut dyn ScriptHost,
        sink: &mut dyn ReplySink,
    ) -> Result<(), Vec<u8>> {
        let function = self.function(script)?;
        libs::reset();
        let mut run = ScriptRun::new(host, &mut self.random, self.memory_max);
        let (globals, handler, is_function) = (self.globals, self.handler, script.function.is_some());
        let mut params = ProtectedRun { run: &raw mut run, sink, args, globals, handler, function, is_function };
        let result = {
            // SAFETY: the run outlives this block, and is only accessed through the pointer within it.
            let _current = unsafe { CurrentRun::set(params.run) };
            self.enter.call::<()>(LightUserData((&raw mut params).cast()))
        };
        let ScriptRun { error_location, failure, .. } = run;
        let mut failure = match (failure, result) {
            (Some(failure), _) => failure,
            (None, Err(error)) => shortened(format!("ERR {error}").as_bytes()).to_vec(),
            (None, Ok(())) => return Ok(()),
        };
        if let Some((source, line)) = error_location {
            failure.extend_from_slice(b" script: ");
            failure.extend_from_slice(&script.label());
            failure.extend_from_slice(b", on ");
            failure.extend_from_slice(&source);
            failure.extend_from_slice(format!(":{line}.").as_bytes());
        }
        Err(failure)
    }
}

/// The parameters of [`enter`].
struct ProtectedRun<'r, 's, 'g> {
    run: *mut ScriptRun<'r>,
    sink: &'s mut dyn ReplySink,
    args: ScriptArguments<'g>,
    /// References, as in [`Interpreter`].
    globals: c_int,
    handler: c_int,
    /// The compiled script.
    function: c_int,
    /// Whether it gets its keys and arguments as parameters, instead of the globals `KEYS` and `ARGV`.
    is_function: bool,
}

/// Runs a script in a protected call. This also catches errors outside of the script, such as a lack of memory for its
/// arguments.
unsafe extern "C-unwind" fn enter(state: *mut lua_State) -> c_int {
    // SAFETY: `Interpreter::run` keeps the parameters alive during the call. Nothing here needs to be dropped, and
    // there is no reference to the run while Lua may call back. A C function has twenty free stack slots.
    unsafe {
        let params = &mut *lua_touserdata(state, 1).cast::<ProtectedRun<'_, '_, '_>>();
        (*params.run).pacing.begin(state);
        lua_rawgeti_(state, LUA_REGISTRYINDEX, params.handler);
        lua_rawgeti_(state, LUA_REGISTRYINDEX, params.globals);
        let ScriptArguments { key_count, arg_count, get } = params.args;
        let parameters = if params.is_function {
            // The globals are those of the last script.
            for name in [c"KEYS", c"ARGV"] {
                lua_pushnil(state);
                lua_setfield(state, -2, name.as_ptr());
            }
            lua_rawgeti_(state, LUA_REGISTRYINDEX, params.function);
            push_strings(state, get, 0, key_count);
            push_strings(state, get, key_count, arg_count);
            2
        } else {
            push_strings(state, get, 0, key_count);
            lua_setfield(state, -2, c"KEYS".as_ptr());
            push_strings(state, get, key_count, arg_count);
            lua_setfield(state, -2, c"ARGV".as_ptr());
            lua_rawgeti_(state, LUA_REGISTRYINDEX, params.function);
            0
        };
        match lua_pcall(state, parameters, 1, 2) {
            0 => write_reply(state, params.sink, (*params.run).protocol, (*params.run).memory_max),
            _ => take_failure(state),
        }
    }
    0
}

/// Pushes a table of strings.
unsafe fn push_strings<'a>(state: *mut lua_State, get: &'a dyn Fn(usize) -> &'a [u8], from: usize, len: usize) {
    // SAFETY: the caller guarantees the state. The table is below each string. A request has fewer than `i32::MAX`
    // arguments.
    unsafe {
        lua_createtable(state, len as c_int, 0);
        for index in 0..len {
            push_bytes(state, get(from + index));
            lua_rawseti_(state, -2, index as c_int + 1);
        }
    }
}

/// Adds the names of the functions in a table, and in the libraries whose read-only proxies it contains.
fn add_function_names(table: &Table, prefix: &str, names: &mut Vec<String>) -> Result<(), Error> {
    for pair in table.pairs::<String, Value>() {
        match pair? {
            (name, Value::Function(_)) => names.push(format!("{prefix}{name}")),
            (name, Value::Table(proxy)) if name != "_G" => {
                if let Some(metatable) = proxy.metatable() {
                    add_function_names(&metatable.raw_get::<Table>("__index")?, &format!("{prefix}{name}."), names)?;
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Stores a value in Lua's registry, and returns its reference.
fn reference(lua: &Lua, value: impl mlua::IntoLua) -> Result<c_int, Error> {
    let mut number = 0;
    // SAFETY: the value is the only one on the stack, and `luaL_ref` pops it.
    unsafe { lua.exec_raw::<()>(value, |state| number = luaL_ref(state, LUA_REGISTRYINDEX)) }?;
    Ok(number)
}

/// Encodes a version as a number with one byte per part.
fn version_number(version: &str) -> u32 {
    version.split('.').filter_map(|part| part.parse::<u32>().ok()).fold(0, |sum, part| sum << 8 | part)
}
