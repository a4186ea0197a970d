//! The functions of the sandbox that are written in Rust.
//!
//! Lua raises errors with `longjmp`, which skips all destructors up to the nearest protected call. So functions here
//! must not own anything when they may raise an error. The [`ScriptHost`] owns the arguments and replies of commands.

use super::digest::ScriptDigest;
use super::random::Rand48;
use super::reply::string_on_top;
use super::values::{push_bytes, push_field, push_reply};
use super::{CallPermission, ScriptHost};
use larder_base::allocator;
use larder_base::number::{Digits, push_f64_17};
use mlua::ffi::{
    LUA_GCCOLLECT, LUA_GCCOUNT, LUA_MASKCOUNT, LUA_MULTRET, LUA_TFUNCTION, LUA_TNUMBER, LUA_TSTRING, LUA_TTABLE,
    lua_CFunction, lua_Debug, lua_State, lua_call, lua_error, lua_gc, lua_getfield_, lua_getinfo, lua_getmetatable,
    lua_getstack, lua_gettop, lua_insert, lua_isstring, lua_objlen, lua_pcall, lua_pop, lua_pushboolean,
    lua_pushcclosure, lua_pushnil, lua_pushnumber, lua_pushvalue, lua_rawget_, lua_remove, lua_replace, lua_sethook,
    lua_settop, lua_toboolean, lua_tocfunction, lua_tolstring, lua_tonumber, lua_type, lua_upvalueindex,
    luaL_tolstring,
};
use std::borrow::Cow;
use std::cell::Cell;
use std::ffi::{CStr, c_int};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr;
use std::time::{Duration, Instant};

/// The name of the script in error messages.
pub const CHUNK: &CStr = c"@user_script";

/// The maximum length of a log line or an error message of a script, in bytes. Both are copied several times outside of
/// its memory.
const MESSAGE_MAX: usize = 512 << 10;

/// The size of a command's arguments up to which the free memory is not looked at, in bytes.
const UNCHECKED_ARGS_MAX: usize = 64 << 10;

/// The bytes that an argument needs besides its string: its position, and the digits of a number.
const ARG_OVERHEAD: usize = 32;

/// A running script.
pub struct ScriptRun<'a> {
    pub host: &'a mut dyn ScriptHost,
    pub random: &'a mut Rand48,
    /// The memory limit of the interpreter in bytes.
    pub memory_max: usize,
    /// The protocol of command replies, and of the script's own `true` and `false`.
    pub protocol: u8,
    /// Why the script must stop. It cannot catch this error.
    pub stop_reason: Option<Cow<'static, str>>,
    /// Where the script's last error was raised: the name of the chunk, and the line.
    pub error_location: Option<(Vec<u8>, c_int)>,
    /// The error that ended the script.
    pub failure: Option<Vec<u8>>,
    pub pacing: CheckPacing,
}

impl<'a> ScriptRun<'a> {
    pub fn new(host: &'a mut dyn ScriptHost, random: &'a mut Rand48, memory_max: usize) -> ScriptRun<'a> {
        ScriptRun {
            host,
            random,
            memory_max,
            protocol: 2,
            stop_reason: None,
            error_location: None,
            failure: None,
            pacing: CheckPacing::default(),
        }
    }
}

thread_local! {
    static RUN: Cell<*mut ScriptRun<'static>> = const { Cell::new(ptr::null_mut()) };
}

/// Makes a run available to the functions of the sandbox until it is dropped.
pub struct CurrentRun(*mut ScriptRun<'static>);

impl CurrentRun {
    /// # Safety
    ///
    /// The run must outlive the returned value. Until then it may only be accessed through the pointer.
    pub unsafe fn set(run: *mut ScriptRun<'_>) -> CurrentRun {
        CurrentRun(RUN.replace(run.cast()))
    }
}

impl Drop for CurrentRun {
    fn drop(&mut self) {
        RUN.set(self.0);
    }
}

/// The script that is running on this thread.
///
/// # Safety
///
/// The caller must drop the reference before it calls any Lua function that may call back.
unsafe fn current<'a>() -> Option<&'a mut ScriptRun<'static>> {
    // SAFETY: `CurrentRun` guarantees that the run is alive. The caller guarantees that there is no other reference.
    unsafe { RUN.get().as_mut() }
}

/// The functions, by their names in `sandbox.lua`.
pub const BUILTINS: &[(&str, lua_CFunction)] = &[
    ("call", call),
    ("try", try_call),
    ("pcall", protected),
    ("xpcall", protected_with_handler),
    ("check_stop", check_stop),
    ("wrap", wrap),
    ("protect", protect),
    ("fail", fail),
    ("sha1hex", sha1hex),
    ("log", log),
    ("setresp", set_protocol),
    ("permits", permits),
    ("draw", draw),
    ("seed", seed),
];

/// `redis.call`.
unsafe extern "C-unwind" fn call(state: *mut lua_State) -> c_int {
    // SAFETY: Lua passes a state of this thread, with the arguments on its stack.
    unsafe { run_command(state, true) }
}

/// `redis.pcall`.
unsafe extern "C-unwind" fn try_call(state: *mut lua_State) -> c_int {
    // SAFETY: as `call`.
    unsafe { run_command(state, false) }
}

/// Runs the command on the stack, and replaces it with its reply.
unsafe fn run_command(state: *mut lua_State, raises: bool) -> c_int {
    // SAFETY: the strings stay on the stack until the reply is there. The host keeps the reply until its next command.
    unsafe {
        let run = match push_args(state) {
            Ok(run) => run,
            Err(text) => return command_error(state, text, raises),
        };
        let reply = match call_host(&mut *run.host, run.protocol) {
            Ok(reply) => reply,
            Err(why) => {
                run.stop_reason = Some(why);
                b""
            }
        };
        raise_if_stopped(state);
        lua_settop(state, 0);
        if push_reply(state, reply).is_error && raises {
            lua_error(state);
        }
    }
    1
}

/// Passes the arguments on the stack to the host. The error is a text for the script.
///
/// # Safety
///
/// As for [`current`]. The strings must stay on the stack meanwhile.
unsafe fn push_args<'a>(state: *mut lua_State) -> Result<&'a mut ScriptRun<'static>, &'static [u8]> {
    // SAFETY: the caller guarantees the state.
    unsafe {
        let words = lua_gettop(state);
        if words == 0 {
            return Err(b"ERR Please specify at least one argument for this redis lib call");
        }
        if !has_room_for_args(state, words) {
            return Err(b"ERR not enough memory: the arguments of the command exceed the memory limit of the script");
        }
        let Some(run) = current() else {
            return Err(b"ERR redis.call/pcall can only be called inside a script invocation");
        };
        for at in 1..=words {
            match lua_type(state, at) {
                LUA_TSTRING => {
                    let mut len = 0;
                    let start = lua_tolstring(state, at, &mut len);
                    run.host.push_arg(std::slice::from_raw_parts(start.cast(), len));
                }
                LUA_TNUMBER => push_number_arg(run.host, lua_tonumber(state, at)),
                _ => {
                    run.host.discard_args();
                    return Err(b"ERR Lua redis lib command arguments must be strings or integers");
                }
            }
        }
        Ok(run)
    }
}

/// Whether the host's copy of the arguments fits into the memory that the script has left. Lua stores a string once,
/// however often it is passed.
unsafe fn has_room_for_args(state: *mut lua_State, words: c_int) -> bool {
    // SAFETY: as `call`. The arguments are on the stack, so the collector keeps them.
    unsafe {
        let string_len = |at| if lua_type(state, at) == LUA_TSTRING { lua_objlen(state, at) } else { 0 };
        let bytes = (1..=words).map(|at| string_len(at) + ARG_OVERHEAD).fold(0, usize::saturating_add);
        if bytes <= UNCHECKED_ARGS_MAX {
            return true;
        }
        let Some(room) = current().and_then(|run| run.memory_max.checked_sub(bytes)) else { return false };
        let fits = || lua_gc(state, LUA_GCCOUNT, 0) as usize <= room / 1024;
        if !fits() {
            lua_gc(state, LUA_GCCOLLECT, 0);
        }
        fits()
    }
}

/// A panic must not unwind through Lua.
fn call_host(host: &mut dyn ScriptHost, protocol: u8) -> Result<&[u8], Cow<'static, str>> {
    let call = || {
        let host = host;
        let _pages = allocator::movable();
        host.call(protocol)
    };
    catch_unwind(AssertUnwindSafe(call)).unwrap_or(Err("ERR internal error".into()))
}

/// Formats a number like `redis.call` in Redis: integers as such, and others with enough digits to parse back exactly.
fn push_number_arg(host: &mut dyn ScriptHost, number: f64) {
    let whole = number as i64;
    let is_negative_zero = whole == 0 && number.is_sign_negative();
    if whole as f64 == number && whole != i64::MAX && !is_negative_zero {
        return host.push_arg(Digits::new().format(whole).as_bytes());
    }
    let mut digits = Vec::with_capacity(32);
    push_f64_17(&mut digits, number);
    host.push_arg(&digits);
}

/// Raises or returns an error in the form of a command's error: a table with the field `err`.
unsafe fn command_error(state: *mut lua_State, text: &[u8], raises: bool) -> c_int {
    // SAFETY: the caller guarantees the state. Removing the arguments frees enough stack slots.
    unsafe {
        lua_settop(state, 0);
        push_field(state, c"err", text);
        if raises {
            lua_error(state);
        }
    }
    1
}

/// Raises an error of the sandbox in the form of a command's error, so that it has no position in front.
unsafe extern "C-unwind" fn fail(state: *mut lua_State) -> c_int {
    // SAFETY: as `call`; the text stays on the stack until it is copied.
    unsafe {
        lua_settop(state, 1);
        let message = if lua_type(state, 1) == LUA_TSTRING { string_on_top(state) } else { b"" };
        push_field(state, c"err", message);
        lua_error(state)
    }
}

/// `pcall`. As in Redis, it returns the text of a command's error instead of the table. It does not catch the error
/// that stops a script.
unsafe extern "C-unwind" fn protected(state: *mut lua_State) -> c_int {
    // SAFETY: as `call`. A C function has twenty free slots.
    unsafe {
        if lua_gettop(state) == 0 {
            lua_pushnil(state);
        }
        let args = lua_gettop(state);
        lua_pushboolean(state, 1);
        lua_insert(state, 1);
        if lua_pcall(state, args - 1, LUA_MULTRET, 0) == 0 {
            return lua_gettop(state);
        }
        raise_if_stopped(state);
        error_to_text(state);
        lua_pushboolean(state, 0);
        lua_replace(state, 1);
        2
    }
}

/// `xpcall` with a function and a handler. The sandbox has checked that both exist.
unsafe extern "C-unwind" fn protected_with_handler(state: *mut lua_State) -> c_int {
    // SAFETY: as `call`. Unlike Lua's `xpcall`, this pushes nothing after the results, since the stack may be full.
    unsafe {
        lua_settop(state, 2);
        if lua_type(state, 2) == LUA_TFUNCTION {
            lua_pushcclosure(state, call_handler, 1);
        }
        lua_insert(state, 1);
        lua_pushboolean(state, 1);
        lua_insert(state, 2);
        if lua_pcall(state, 0, LUA_MULTRET, 1) != 0 {
            raise_if_stopped(state);
            lua_pushboolean(state, 0);
            lua_replace(state, 2);
        }
        lua_gettop(state) - 1
    }
}

/// Calls the handler of `xpcall`, except for the error that stops the script. The count hook raises that error, and Lua
/// calls no hook until it is handled, so nothing could stop the handler.
unsafe extern "C-unwind" fn call_handler(state: *mut lua_State) -> c_int {
    // SAFETY: as `call`; `protected_with_handler` has stored the function. Lua passes one value.
    unsafe {
        if current().is_none_or(|run| run.stop_reason.is_none()) {
            lua_pushvalue(state, lua_upvalueindex(1));
            lua_insert(state, 1);
            lua_call(state, 1, 1);
        }
    }
    1
}

/// [`stop_if_asked`] for the sandbox.
unsafe extern "C-unwind" fn check_stop(state: *mut lua_State) -> c_int {
    // SAFETY: as `call`.
    unsafe { stop_if_asked(state) };
    0
}

/// Wraps a function of the sandbox in a C function. That prevents tail calls, so the function keeps its place in the
/// call stack and can be found when it raises an error.
unsafe extern "C-unwind" fn wrap(state: *mut lua_State) -> c_int {
    // SAFETY: as `call`.
    unsafe {
        lua_settop(state, 1);
        lua_pushcclosure(state, call_wrapped, 1);
    }
    1
}

unsafe extern "C-unwind" fn call_wrapped(state: *mut lua_State) -> c_int {
    // SAFETY: as `call`; `wrap` has stored the function.
    unsafe {
        lua_pushvalue(state, lua_upvalueindex(1));
        lua_insert(state, 1);
        lua_call(state, lua_gettop(state) - 1, LUA_MULTRET);
        lua_gettop(state)
    }
}

/// Wraps a C function that modifies its first argument, so that it rejects read-only tables.
unsafe extern "C-unwind" fn protect(state: *mut lua_State) -> c_int {
    // SAFETY: as `call`.
    unsafe {
        lua_settop(state, 1);
        lua_pushcclosure(state, call_protected, 1);
    }
    1
}

unsafe extern "C-unwind" fn call_protected(state: *mut lua_State) -> c_int {
    // SAFETY: as `call`; `protect` has stored the function, which finds its arguments on the stack.
    unsafe {
        reject_read_only(state);
        lua_tocfunction(state, lua_upvalueindex(1)).map_or(0, |function| function(state))
    }
}

/// Raises an error if the first argument is a read-only table. These outlive the script and are marked.
///
/// # Safety
///
/// Same as [`raise_if_stopped`].
pub unsafe fn reject_read_only(state: *mut lua_State) {
    // SAFETY: as `call`.
    unsafe {
        if lua_getmetatable(state, 1) != 0 {
            push_bytes(state, b"__larder_read_only");
            lua_rawget_(state, -2);
            let is_read_only = lua_toboolean(state, -1) != 0;
            lua_pop(state, 2);
            if is_read_only {
                command_error(state, b"ERR Attempt to modify a readonly table", true);
            }
        }
    }
}

/// Steps of work in library functions between two checks whether the script must stop.
const STEPS_PER_CHECK: usize = 1024;

/// Counts steps of work that execute no Lua instruction. Now and then, this is [`stop_if_asked`].
///
/// # Safety
///
/// Same as [`stop_if_asked`].
#[inline]
pub unsafe fn spend(state: *mut lua_State, steps: usize) {
    thread_local! {
        static SPENT: Cell<usize> = const { Cell::new(0) };
    }
    let spent = SPENT.get() + steps;
    if spent < STEPS_PER_CHECK {
        return SPENT.set(spent);
    }
    SPENT.set(0);
    // SAFETY: the caller's.
    unsafe { stop_if_asked(state) }
}

/// Asks the host whether the script must stop, and raises that error if so.
///
/// # Safety
///
/// Same as [`raise_if_stopped`]. The caller must be a C function, not a hook.
pub unsafe fn stop_if_asked(state: *mut lua_State) {
    if !may_continue() {
        // SAFETY: the caller's. Removing the arguments frees enough stack slots.
        unsafe {
            lua_settop(state, 0);
            raise_if_stopped(state);
        }
    }
}

/// Raises the error that stops the script, if there is one.
///
/// # Safety
///
/// The state must belong to this thread. The caller must not own anything that needs to be dropped, since Lua may jump.
pub unsafe fn raise_if_stopped(state: *mut lua_State) {
    // SAFETY: as `call`; the text is the run's, which outlives the error.
    unsafe {
        if let Some(run) = current()
            && let Some(why) = &run.stop_reason
        {
            push_field(state, c"err", why.as_bytes());
            lua_error(state);
        }
    }
}

/// Aborts a run after the script has returned. The error is `why`, with its code, unless the script had to stop for
/// another reason.
///
/// # Safety
///
/// Same as [`raise_if_stopped`].
pub unsafe fn abort_run(state: *mut lua_State, why: &str) -> ! {
    // SAFETY: as `call`. The protected call around the script catches the error, and its caller reads the text.
    unsafe {
        if let Some(run) = current() {
            let stop_reason = run.stop_reason.as_deref().unwrap_or(why);
            run.failure = Some(stop_reason.as_bytes().to_vec());
        }
        lua_settop(state, 0);
        lua_pushnil(state);
        lua_error(state)
    }
}

/// Replaces a command's error on top of the stack with its text.
unsafe fn error_to_text(state: *mut lua_State) {
    // SAFETY: as `call`.
    unsafe {
        if lua_type(state, -1) == LUA_TTABLE {
            lua_getfield_(state, -1, c"err".as_ptr());
            if lua_isstring(state, -1) != 0 {
                lua_remove(state, -2);
            } else {
                lua_pop(state, 1);
            }
        }
    }
}

/// The handler for uncaught errors. It records the position before the stack is unwound.
pub unsafe extern "C-unwind" fn record_error_location(state: *mut lua_State) -> c_int {
    // SAFETY: as `call`; `lua_getinfo` initializes the requested fields.
    unsafe {
        lua_settop(state, 1);
        let Some(run) = current() else { return 1 };
        let mut about = std::mem::zeroed::<lua_Debug>();
        for level in 1.. {
            if lua_getstack(state, level, &mut about) == 0 {
                break;
            }
            lua_getinfo(state, c"Sl".as_ptr(), &mut about);
            let source = CStr::from_ptr(about.source).to_bytes();
            if about.currentline > 0 && source != SANDBOX.as_bytes() {
                run.error_location = Some((shortened(source).to_vec(), about.currentline));
                break;
            }
        }
    }
    1
}

/// The name of the sandbox in stack traces. Error messages do not report positions in it.
pub const SANDBOX: &str = "=sandbox";

/// Stores the error on top of the stack as text with a code.
///
/// # Safety
///
/// Same as [`super::reply::write_reply`].
pub unsafe fn take_failure(state: *mut lua_State) {
    // SAFETY: as `call`; the vector is the run's, and Lua is not called after it exists.
    unsafe {
        let is_of_command = lua_type(state, -1) == LUA_TTABLE;
        error_to_text(state);
        let is_unknown = lua_type(state, -1) == LUA_TTABLE;
        if is_unknown {
            push_bytes(state, b"unknown error");
        } else {
            luaL_tolstring(state, -1, ptr::null_mut());
        }
        let code = if is_of_command && !is_unknown { "" } else { "ERR " };
        if let Some(run) = current() {
            run.failure = Some([code.as_bytes(), shortened(string_on_top(state))].concat());
        }
    }
}

/// The part of a log line or an error message that is kept.
pub fn shortened(message: &[u8]) -> &[u8] {
    &message[..message.len().min(MESSAGE_MAX)]
}

/// `redis.sha1hex`. The sandbox has checked the number of arguments.
unsafe extern "C-unwind" fn sha1hex(state: *mut lua_State) -> c_int {
    // SAFETY: as `call`. A number becomes its text, as in Redis.
    unsafe {
        lua_settop(state, 1);
        let hex = ScriptDigest::of(string_on_top(state)).hex();
        push_bytes(state, &hex);
    }
    1
}

/// `redis.log`. The sandbox has checked the level and joined the text.
unsafe extern "C-unwind" fn log(state: *mut lua_State) -> c_int {
    // SAFETY: as `call`.
    unsafe {
        lua_settop(state, 2);
        let level = lua_tonumber(state, 1) as u8;
        if let Some(run) = current() {
            run.host.log(level, shortened(string_on_top(state)));
        }
    }
    0
}

/// `redis.setresp`. The sandbox has checked the version.
unsafe extern "C-unwind" fn set_protocol(state: *mut lua_State) -> c_int {
    // SAFETY: as `call`.
    unsafe {
        if let Some(run) = current() {
            run.protocol = lua_tonumber(state, 1) as u8;
        }
    }
    0
}

/// `redis.acl_check_cmd`.
unsafe extern "C-unwind" fn permits(state: *mut lua_State) -> c_int {
    // SAFETY: as `run_command`.
    unsafe {
        let run = match push_args(state) {
            Ok(run) => run,
            Err(text) => return command_error(state, text, true),
        };
        let is_permitted = match run.host.check_permission() {
            CallPermission::Permitted => true,
            CallPermission::Denied => false,
            CallPermission::UnknownCommand => {
                return command_error(state, b"ERR Invalid command passed to redis.acl_check_cmd()", true);
            }
            CallPermission::WrongArity => {
                return command_error(state, b"ERR Wrong number of args for redis.acl_check_cmd()", true);
            }
        };
        lua_settop(state, 0);
        lua_pushboolean(state, c_int::from(is_permitted));
    }
    1
}

unsafe extern "C-unwind" fn draw(state: *mut lua_State) -> c_int {
    // SAFETY: as `call`.
    unsafe { lua_pushnumber(state, current().map_or(0.0, |run| run.random.draw())) };
    1
}

unsafe extern "C-unwind" fn seed(state: *mut lua_State) -> c_int {
    // SAFETY: as `call`.
    unsafe {
        if let Some(run) = current() {
            run.random.seed(lua_tonumber(state, 1) as i64 as i32);
        }
    }
    0
}

/// Adapts the number of Lua instructions between two checks whether the script must stop.
///
/// Most instructions take nanoseconds, but one that builds a long string may take a million times as long. So the
/// number starts small and follows from the time that the previous instructions took.
pub struct CheckPacing {
    instructions: c_int,
    since: Instant,
}

const INSTRUCTIONS_FIRST: c_int = 100;
const INSTRUCTIONS_MAX: c_int = 1000;

/// The intended time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(1);

impl CheckPacing {
    /// Installs the hook when a script starts.
    ///
    /// # Safety
    ///
    /// The script must run on this state and this thread. Coroutines inherit the hook from their creator.
    pub unsafe fn begin(&mut self, state: *mut lua_State) {
        // SAFETY: the hook follows Lua's rules.
        unsafe { lua_sethook(state, Some(count_hook), LUA_MASKCOUNT, self.instructions) };
    }

    /// The number of instructions until the next check.
    fn next(&mut self) -> c_int {
        let spent = self.since.elapsed();
        if spent > CHECK_INTERVAL * 2 {
            let share = CHECK_INTERVAL.as_secs_f64() / spent.as_secs_f64();
            self.instructions = ((f64::from(self.instructions) * share) as c_int).max(1);
        } else if spent < CHECK_INTERVAL / 2 {
            self.instructions = (self.instructions * 2).min(INSTRUCTIONS_MAX);
        }
        self.instructions
    }
}

impl Default for CheckPacing {
    fn default() -> CheckPacing {
        CheckPacing { instructions: INSTRUCTIONS_FIRST, since: Instant::now() }
    }
}

/// The count hook, which Lua calls between two instructions.
unsafe extern "C-unwind" fn count_hook(state: *mut lua_State, _: *mut lua_Debug) {
    // SAFETY: as `call`; a hook may raise errors.
    unsafe {
        let next = current().map_or(INSTRUCTIONS_MAX, |run| run.pacing.next());
        lua_sethook(state, Some(count_hook), LUA_MASKCOUNT, next);
        may_continue();
        if let Some(run) = current() {
            run.pacing.since = Instant::now();
        }
        raise_if_stopped(state);
    }
}

/// Whether the script on this thread may continue.
///
/// Long operations that run no Lua instructions must call this regularly. If the result is `false`, they must drop
/// everything that they own, and then [raise the error](raise_if_stopped).
pub fn may_continue() -> bool {
    // SAFETY: the host does not call Lua.
    let Some(run) = (unsafe { current() }) else { return true };
    if run.stop_reason.is_none() {
        run.stop_reason = run.host.stop_reason();
    }
    run.stop_reason.is_none()
}
