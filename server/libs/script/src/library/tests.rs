//! The access of functions. `tests/tests/node/functions.rs` checks what they do.

use super::*;
use ScriptAccess::{AllKeys, DeclaredKeys, UnknownCommands, WholeNode};

fn command(name: &[u8]) -> CommandAccess {
    match name.to_ascii_uppercase().as_slice() {
        b"TIME" => CommandAccess::Keyless,
        b"GET" | b"HGET" | b"HSET" | b"HGETALL" => CommandAccess::OneKey,
        b"FLUSHALL" => CommandAccess::WholeNode,
        _ => CommandAccess::SomeKeys,
    }
}

fn load(main: &str) -> Library {
    let library = Library::read(format!("#!lua name=lib\n{main}").as_bytes()).unwrap();
    library.load(&mut |_, _| ()).unwrap_or_else(|why| panic!("{}", String::from_utf8_lossy(&why)))
}

/// Checks the access of all functions, by name.
#[track_caller]
fn check(main: &str, expected: &[(&str, ScriptAccess)]) {
    let library = load(main);
    let functions = library.functions.iter().enumerate();
    let seen: Vec<_> = functions
        .map(|(at, function)| (String::from_utf8_lossy(&function.name).into_owned(), library.access(at, command)))
        .collect();
    let seen: Vec<_> = seen.iter().map(|(name, access)| (name.as_str(), *access)).collect();
    assert_eq!(seen, expected, "{main}");
}

#[test]
fn keys_are_tracked_into_registered_functions() {
    check(
        "local function check_keys(keys)
             if table.getn(keys) ~= 1 then return redis.error_reply('one key') end
         end
         local function set(keys, args)
             local wrong = check_keys(keys)
             if wrong then return wrong end
             local hash = keys[1]
             return redis.call('HSET', hash, 'at', redis.call('TIME')[1], unpack(args))
         end
         local function get_all(keys)
             redis.setresp(3)
             return check_keys(keys) or redis.call('HGETALL', keys[1])
         end
         redis.register_function('set', set)
         redis.register_function{function_name = 'get_all', callback = get_all, flags = {'no-writes'}}
         redis.register_function('first', function(names) return redis.call('GET', names[1]) end)
         redis.register_function{
             callback = function(keys, args) return redis.call('GET', args[1]) end,
             function_name = 'any'
         }",
        &[("set", DeclaredKeys), ("get_all", DeclaredKeys), ("first", DeclaredKeys), ("any", AllKeys)],
    );
}

#[test]
fn functions_need_only_what_they_may_call() {
    check(
        "local function wipe() redis.call('FLUSHALL') end
         local function wipe_later() return wipe() end
         redis.register_function('wipe', function() wipe_later() end)
         redis.register_function('read', function(keys) return redis.call('GET', keys[1]) end)
         redis.register_function('run', function(keys, args) return redis.call(args[1]) end)",
        &[("wipe", WholeNode), ("read", DeclaredKeys), ("run", UnknownCommands)],
    );
    // Any function may call what is in a table.
    check(
        "local tools = {}
         function tools.wipe() redis.call('FLUSHALL') end
         redis.register_function('read', function(keys) return redis.call('GET', keys[1]) end)",
        &[("read", WholeNode)],
    );
}

#[test]
fn unusual_functions_may_access_any_key() {
    for main in [
        "local function f(keys) return redis.call('GET', keys[1]) end
         redis.register_function('f', f)
         redis.register_function('g', function(keys, args) return f(args) end)",
        "local function f(keys) keys[1] = 'other' return redis.call('GET', keys[1]) end
         redis.register_function('f', f) redis.register_function('g', f)",
        "local t = {} function t.f(keys) return redis.call('GET', keys[1]) end
         redis.register_function('f', t.f) redis.register_function('g', t.f)",
    ] {
        check(main, &[("f", AllKeys), ("g", AllKeys)]);
    }
}

#[test]
fn an_interpreter_is_replaced_after_an_interrupted_load() {
    let library = Library::read(b"#!lua name=lib\nwhile true do end").unwrap();
    let mut interpreter = Interpreter::new().unwrap();
    let mut host = LoadHost { log: &mut |_, _| (), began: Instant::now() - 2 * LOAD_MAX };
    let error = interpreter.load(&library, &mut host).unwrap_err();
    assert_eq!(error, b"ERR Error registering functions: ERR FUNCTION LOAD timeout");
    assert!(interpreter.needs_replacement());
}

#[test]
fn errors_quote_the_bytes_of_the_code() {
    let library = Library::read(b"#!lua name=lib\n\xc3\xa9").unwrap();
    let error = library.load(&mut |_, _| ()).unwrap_err();
    assert_eq!(error, b"ERR Error compiling function: user_function:2: unexpected symbol near '\xc3'");
}

#[test]
fn shebang_lines_are_parsed() {
    let read = |code: &str| match Library::read(code.as_bytes()) {
        Ok(library) => String::from_utf8(library.name.into()).unwrap(),
        Err(error) => String::from_utf8(error).unwrap(),
    };
    for (code, expected) in [
        ("#!lua name=lib\n", "lib"),
        ("#!LUA \tNAME=\"lib_2\" \r\n", "lib_2"),
        ("#!lua name=lib", "ERR Invalid library metadata"),
        ("#!lua name='lib\n", "ERR Invalid library metadata"),
        ("return 1", "ERR Missing library metadata"),
        ("#!\n", "ERR Library name was not given"),
        ("#!lua\n", "ERR Library name was not given"),
        ("#! lua name=lib\n", "ERR Invalid metadata value given: lua"),
        ("#!lua flags=no-writes name=lib\n", "ERR Invalid metadata value given: flags=no-writes"),
        ("#!lua name=a name=b\n", "ERR Invalid metadata value, name argument was given multiple times"),
        ("#!python name=lib\n", "ERR Engine 'python' not found"),
    ] {
        assert_eq!(read(code), expected, "{code}");
    }
    assert!(read("#!lua name=\n").starts_with("ERR Library names can only contain"));
    assert!(read("#!lua name=a-b\n").starts_with("ERR Library names can only contain"));
}
