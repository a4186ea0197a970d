//! Scripts.

use crate::dispatch::BatchEnd;
use crate::testing::{TestClient, id};
use larder_cluster::id::ShardId;
use larder_cluster::slot_ranges::SlotRanges;
use larder_cluster::topology::TopologyChange;
use larder_config::Routing;
use larder_engine::scripts::{KillOutcome, ScriptKind};
use larder_engine::session::{ForwardedClients, SessionKind};
use larder_operations::roles;
use larder_store::StoreOptions;
use larder_wire::slot::Slot;
use std::time::Duration;

/// The first line of the file explains its format.
const REPLIES: &str = include_str!("tests/replies.txt");

/// Formats a reply as in that file.
fn shown(reply: &[u8]) -> String {
    let shown: String = reply
        .iter()
        .map(|&byte| match byte {
            b'\n' => "\\n".into(),
            b'\r' => "\\r".into(),
            b'\\' => "\\\\".into(),
            b' '..=b'~' => char::from(byte).to_string(),
            _ => format!("\\x{byte:02x}"),
        })
        .collect();
    shown.replace("\\r\\n", " ").trim_end().to_owned()
}

#[test]
fn a_thread_drops_the_scripts_that_the_node_has_forgotten() {
    let mut client = TestClient::new();
    let digest = "831718c21eb8cace8e6f31e7782a9d8e38ed5600";
    client.check("SCRIPT LOAD \"return 'kept'\"", &format!("$40 {digest}"));
    for number in 0..3000 {
        client.check(&format!("EVAL \"return {number}\" 0"), &format!(":{number}"));
    }
    let remembered = super::with_runner(&client.node, |runner| runner.scripts.len());
    assert!((500..600).contains(&remembered), "{remembered}");
    client.check(&format!("EVALSHA {digest} 0"), "$4 kept");
    client.check("EVAL \"return 2990\" 0", ":2990");
    let before = client.node.scripts.interpreter_bytes();
    client.check("SCRIPT FLUSH", "+OK");
    larder_commands::scripting::runner::free_dropped_scripts(&client.node, client.session.worker);
    assert!(client.node.scripts.interpreter_bytes() + 100_000 < before, "{before}");
}

#[test]
fn replies_are_those_of_redis() {
    for protocol in [2, 3] {
        let mut client = TestClient::new();
        client.set_protocol(protocol);
        let mut wrong = String::new();
        let lines: Vec<&str> = REPLIES.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
        let mut at = 0;
        while let Some(line) = lines.get(at) {
            at += 1;
            let mut expected = "";
            while let Some(reply) = lines.get(at).and_then(|line| line.strip_prefix("  ")) {
                match reply.strip_prefix("RESP3: ") {
                    None => expected = reply,
                    Some(reply) if protocol == 3 => expected = reply,
                    Some(_) => {}
                }
                at += 1;
            }
            let seen = shown(&client.run_bytes(line));
            if seen != expected {
                wrong += &format!("{line}\n  expected {expected}\n  seen     {seen}\n");
            }
        }
        assert!(wrong.is_empty(), "in RESP{protocol}:\n{wrong}");
    }
}

#[test]
fn undeclared_keys_are_accessible() {
    let mut client = TestClient::new();
    for (line, expected) in [
        ("EVAL \"redis.call('set', 'a', 1) redis.call('set', 'b', 2) return redis.call('get', 'a')\" 0", "$1 1"),
        ("EVAL \"return redis.call('get', ARGV[1] .. 'a')\" 1 b \"\"", "$1 1"),
        (
            "EVAL \"redis.call('mset', 'x', 1, 'y', 2) return redis.call('mget', 'x', 'y', KEYS[1])\" 1 a",
            "*3 $1 1 $1 2 $1 1",
        ),
        ("EVAL \"return redis.call('dbsize')\" 0", ":4"),
        ("EVAL \"return #redis.call('keys', '*') + #redis.call('scan', 0)[2]\" 0", ":8"),
        ("EVAL \"local name = 'dbsize' return redis.call(name)\" 0", ":4"),
        ("EVAL \"redis.call('set', 'x', 1) return redis.call(ARGV[1])\" 0 dbsize", ":4"),
        ("EVAL \"return redis.call('db' .. 'size')\" 0", ":4"),
        ("EVAL \"local push = ARGV[1] .. 'push' return redis.call(push, 'list', 1)\" 0 r", ":1"),
        ("DEL list", ":1"),
        ("EVAL \"redis.call('flushall') redis.call('set', KEYS[1], 1) return redis.call('dbsize')\" 1 a", ":1"),
        ("EVAL \"return redis.call('time')[1] == ARGV[1]\" 1 a 0", "$-1"),
    ] {
        client.check(line, expected);
    }
}

#[test]
fn scripts_run_in_transactions() {
    let mut client = TestClient::new();
    for line in [
        "MULTI",
        "SET a 1",
        "EVAL \"return redis.call('incr', KEYS[1])\" 1 a",
        "EVAL \"return redis.call('incr', 'b')\" 0",
        "EVALSHA ffffffffffffffffffffffffffffffffffffffff 0",
        "GET b",
    ] {
        client.run(line);
    }
    client.check("EXEC", "*5 +OK :2 :1 -NOSCRIPT No matching script. Please use EVAL. $1 1");
    for line in ["MULTI", "EVAL \"redis.call('select', 2) return redis.call('dbsize')\" 0", "DBSIZE", "GET a"] {
        client.run(line);
    }
    client.check("EXEC", "*3 :0 :2 $1 2");
    client.check("GET a", "$1 2");
    // With the barrier, each command locks its own keys.
    client.run("HELLO 3");
    client.run("CLIENT TRACKING ON");
    for line in [
        "MULTI",
        "DBSIZE",
        "EVAL \"return redis.call('incr', KEYS[1])\" 1 a",
        "EVAL_RO \"return redis.call('get', KEYS[1])\" 1 a",
    ] {
        client.run(line);
    }
    let reply = client.run("EXEC");
    assert!(reply.starts_with("*3\r\n:2\r\n:3\r\n$1\r\n3\r\n"), "{reply}");
}

#[test]
fn replicas_get_the_writes_of_a_script_as_a_transaction() {
    let (mut client, number) = TestClient::primary_with_replica(StoreOptions::default());
    let replicated = |client: &TestClient| -> Vec<String> {
        let join = |words: Vec<Vec<u8>>| String::from_utf8(words.join(&b' ')).unwrap();
        client.stream(number).into_iter().map(join).collect()
    };
    client.check(
        "EVAL \"redis.call('set', KEYS[1], 1) redis.call('get', KEYS[1]) redis.call('incr', KEYS[1])\" 1 a",
        "$-1",
    );
    assert_eq!(replicated(&client), ["SELECT 0", "MULTI", "set a 1", "incr a", "EXEC"]);
    client.check("EVAL \"return redis.call('spop', KEYS[1])\" 1 s", "$-1");
    assert_eq!(replicated(&client), [""; 0]);
    client.check("EVAL \"redis.call('sadd', KEYS[1], 'm') return redis.call('spop', KEYS[1])\" 1 s", "$1 m");
    assert_eq!(replicated(&client), ["MULTI", "sadd s m", "DEL s", "EXEC"]);
    // An error does not undo earlier writes.
    assert!(client.run("EVAL \"redis.call('set', 'b', 1) redis.call('nope')\" 0").starts_with("-ERR"));
    assert_eq!(replicated(&client), ["set b 1"]);
    for line in ["MULTI", "SET a 1", "EVAL \"redis.call('set', KEYS[1], 2)\" 1 a", "SET a 3"] {
        client.run(line);
    }
    client.check("EXEC", "*3 +OK $-1 +OK");
    assert_eq!(replicated(&client), ["MULTI", "SET a 1", "set a 2", "SET a 3", "EXEC"]);
    client.check("EVAL \"redis.call('flushall') redis.call('set', 'a', 1)\" 0", "$-1");
    assert_eq!(replicated(&client), ["MULTI", "flushall", "set a 1", "EXEC"]);
}

#[test]
fn scripts_get_no_leases() {
    let mut client = TestClient::new();
    client.check("CACHE.RULE SET hot: lease on lease-wait 500ms", "+OK");
    let mut other = client.connect();
    client.check("GET hot:1", "$-1");
    client.check("EVAL \"return redis.call('get', KEYS[1])\" 1 hot:1", "$-1");
    assert_eq!(other.run("GET hot:1"), "", "it waits while another client loads the value");
    other.connect().check("EVAL \"return redis.call('get', KEYS[1])\" 1 hot:1", "$-1");
    client.check("EVAL \"return redis.call('set', KEYS[1], 'value')\" 1 hot:1", "+OK");
    other.check("GET hot:1", "$5 value");
}

#[test]
fn keys_that_a_script_reads_are_tracked() {
    let mut client = TestClient::new();
    let mut other = client.connect();
    client.run("HELLO 3");
    client.run("CLIENT TRACKING ON");
    client.check("EVAL \"return redis.call('get', KEYS[1])\" 1 a", "_");
    other.run("SET a 1");
    let messages = client.session.client.take_inbox().unwrap_or_default();
    assert!(String::from_utf8_lossy(&messages).contains("invalidate"), "{}", messages.escape_ascii());
}

#[test]
fn scripts_serve_blocked_commands() {
    let mut client = TestClient::new();
    let mut other = client.connect();
    assert_eq!(other.run("BLPOP q 0"), "");
    client.check("EVAL \"return redis.call('rpush', KEYS[1], 'a')\" 1 q", ":1");
    other.check("BLPOP q 0", "*2 $1 q $1 a");
}

#[test]
fn the_commands_of_a_script_pass_the_gates_for_writes() {
    let mut client = TestClient::new();
    let write = "EVAL \"return redis.call('set', KEYS[1], 1)\" 1 a";
    let read = "EVAL \"return redis.call('get', KEYS[1])\" 1 a";
    client.check("CONFIG SET maxmemory-policy noeviction", "+OK");
    client.check(write, "+OK");
    client.check("CONFIG SET maxmemory 1", "+OK");
    let refused = client.run(write);
    assert!(refused.starts_with("-OOM command not allowed when used memory > 'maxmemory'. script: "), "{refused}");
    client.check(read, "$1 1");
    client.check(&write.replace("return", "#!lua flags=allow-oom\\nreturn"), "+OK");
    client.check(&read.replace("return", "#!lua\\nreturn"), "-OOM command not allowed when used memory > 'maxmemory'.");
    client.check("CONFIG SET maxmemory 0", "+OK");
    client.check("CONFIG SET min-replicas-to-write 1", "+OK");
    let refused = client.run(write);
    assert!(refused.starts_with("-NOREPLICAS Not enough good replicas to write. script: "), "{refused}");
    client.check(read, "$1 1");
    client.check("CONFIG SET min-replicas-to-write 0", "+OK");
    client.node.barrier.run_exclusive(|| roles::set_upstream(&client.node, Some(("h".into(), 1))));
    let refused = client.run(write);
    assert!(refused.starts_with("-READONLY You can't write against a read only replica. script: "), "{refused}");
    client.check(read, "$1 1");
    client.check(&write.replace("return", "#!lua\\nreturn"), "-READONLY You can't write against a read only replica.");
    client.check(&read.replace("return", "#!lua flags=no-writes\\nreturn"), "$1 1");
}

#[test]
fn scripts_access_only_slots_of_their_node() {
    let mut client = TestClient::in_cluster();
    let refused = |client: &mut TestClient, line: &str, expected: &str| {
        let reply = client.run(line);
        assert!(reply.starts_with(expected), "{line}: {reply}");
    };
    client.check("EVAL \"return redis.call('set', KEYS[1], 1)\" 1 b", "+OK");
    client.check("EVAL \"return redis.call('get', KEYS[1])\" 1 foo", "-MOVED 12182 10.0.0.3:7003");
    client.check("EVAL \"return 1\" 2 b foo", "-CROSSSLOT Keys in request don't hash to the same slot");
    client.check("EVAL \"return 1\" 0", ":1");
    refused(
        &mut client,
        "EVAL \"return redis.call('get', 'foo')\" 0",
        "-ERR Script attempted to access a non local key in a cluster node script: ",
    );
    let both = "redis.call('set', '{b}1', 1) redis.call('set', 'f', 1) return redis.call('get', 'f')";
    refused(
        &mut client,
        &format!("EVAL \"#!lua\\n{both}\" 0"),
        "-ERR Script attempted to access keys that do not hash to the same slot",
    );
    client.check(&format!("EVAL \"#!lua flags=allow-cross-slot-keys\\n{both}\" 0"), "$1 1");
    client.check(
        "EVAL \"#!lua flags=no-cluster\\nreturn 1\" 0",
        "-ERR Can not run script on cluster, 'no-cluster' flag is set.",
    );
}

#[test]
fn scripts_of_plain_clients_may_use_several_slots_of_one_node() {
    const CROSSSLOT: &str = "-CROSSSLOT Keys in request don't hash to the same slot";
    let mut client = TestClient::in_cluster();
    let route = |client: &TestClient, routing| client.node.cluster.set_routing(routing, Duration::ZERO);
    let declared = "EVAL \"redis.call('set', KEYS[1], 1) return redis.call('set', KEYS[2], 2)\" 2";
    let computed = "EVAL \"redis.call('set', KEYS[1], 1) return redis.call('set', ARGV[1], 2)\"";
    client.check(&format!("{declared} b j"), CROSSSLOT);
    route(&client, Routing::Forward);
    client.check(&format!("{declared} b j"), "+OK");
    client.check("MGET b j", "*2 $1 1 $1 2");
    client.check("DEL b j", ":2");
    // The name in ARGV may belong to a key of another node, which would show only after the first write.
    for line in [format!("{computed} 2 b j foo"), format!("{computed} 2 b j f")] {
        assert!(client.run(&line).starts_with(&format!("{CROSSSLOT}, and other nodes")), "{line}");
    }
    client.check("MULTI", "+OK");
    client.check(&format!("{declared} b j"), "+QUEUED");
    client.check(&format!("{computed} 2 b j f"), "+QUEUED");
    assert!(client.run("EXEC").replace("\r\n", " ").starts_with(&format!("*2 +OK {CROSSSLOT}, and other nodes")));
    client.check("DEL b j", ":2");

    // With one shard, all keys are here.
    client.change(&[
        TopologyChange::Forget { node: id(4), forced: true },
        TopologyChange::Forget { node: id(3), forced: true },
    ]);
    let rest = SlotRanges::checked(&[(8192, 16383)]).expect("the range is valid");
    client.change(&[TopologyChange::Assign { shard: ShardId(1), slots: rest }]);
    client.grant_lease();
    client.check(&format!("{computed} 2 b j foo"), "+OK");
    client.check(&format!("{computed} 1 b foo"), "+OK");
    client.check("MGET b foo", "*2 $1 1 $1 2");

    // While a slot is handed over, no script may write to it, whether it declares the key or not.
    client.node.cluster.freeze([Slot::new(12182).expect("it is a slot")].into_iter(), true);
    client.check(&format!("{computed} 1 b foo"), "");
    assert!(matches!(client.ended, BatchEnd::Wait { .. }));
    client.check(&format!("{declared} b j"), "+OK");
    client.node.cluster.freeze([Slot::new(12182).expect("it is a slot")].into_iter(), false);
    client.check(&format!("{computed} 1 b foo"), "+OK");
    route(&client, Routing::Redirect);
    client.check(&format!("{declared} b j"), CROSSSLOT);
    client.check(&format!("{computed} 1 b foo"), "+OK");
    let refused = client.run(&format!("{} 1 b foo", computed.replacen('"', "\"#!lua\\n", 1)));
    assert!(refused.starts_with("-ERR Script attempted to access keys that do not hash to the same slot"), "{refused}");
}

#[test]
fn other_commands_get_busy_during_a_long_script() {
    let mut client = TestClient::new();
    client.check("CONFIG SET busy-reply-threshold 20", "+OK");
    let engine = client.node.clone();
    let (mut other, mut forwarder) = (client.connect(), client.connect());
    forwarder.session.kind = SessionKind::Forwarder(ForwardedClients::default());
    std::thread::scope(|scope| {
        let runs = scope.spawn(|| {
            client.run("EVAL \"redis.call('set', KEYS[1], 1) repeat until redis.call('time')[1] == '0' return 1\" 1 a")
        });
        while !engine.barrier.is_busy() {
            std::thread::yield_now();
        }
        assert_eq!(
            engine.scripts.kill(engine.clock.now_ms(), ScriptKind::Eval, false),
            KillOutcome::Nothing,
            "it has not run for long enough"
        );
        let mut pass = engine.barrier.enter_for_clients(1);
        assert!(pass.is_busy());
        assert!(other.call_within("SELECT 1", &mut pass).starts_with(b"-BUSY "));
        // If the script ends now, the next command of the other node runs, and must do so in the right database.
        assert_eq!(forwarder.call_within("SELECT 1", &mut pass), b"+OK\r\n");
        drop(pass);
        engine.stop();
        let reply = runs.join().unwrap();
        assert!(reply.starts_with("-ERR Script stopped because the server is shutting down"), "{reply}");
    });
    assert!(!engine.barrier.enter_for_clients(1).is_busy());
}

#[test]
fn scripts_can_be_killed_inside_library_functions() {
    let mut client = TestClient::new();
    let engine = client.node.clone();
    for script in [
        "string.find(('a'):rep(60), ('a*'):rep(30) .. 'b')",
        "while true do pcall(string.gsub, ('a'):rep(60), ('a*'):rep(30) .. 'b', '') end",
        "pcall(function() while true do end end)",
        "coroutine.wrap(function() while true do end end)()",
        "local s = ('x'):rep(5e7) while true do local t = s .. 'y' end",
        "local t = {} for i = 1, 5000 do t[i] = i % 7 end while true do table.sort(t) end",
    ] {
        std::thread::scope(|scope| {
            let runs = scope.spawn(|| client.run(&format!("EVAL \"{script}\" 0")));
            while engine.scripts.kill(engine.clock.now_ms(), ScriptKind::Eval, false) != KillOutcome::Done {
                std::thread::yield_now();
            }
            let reply = runs.join().unwrap();
            assert!(reply.starts_with("-ERR Script killed by user with SCRIPT KILL..."), "{script}: {reply}");
        });
    }
}

#[test]
fn a_script_is_stopped_at_its_memory_limit() {
    let mut client = TestClient::new();
    for hog in ["local s = 'x' while true do s = s .. s end", "return string.rep('x', 2^30)"] {
        let reply = client.run(&format!("EVAL \"{hog}\" 0"));
        assert!(reply.starts_with("-ERR not enough memory"), "{hog}: {reply}");
        client.check("EVAL \"return 1\" 0", ":1");
    }
}

#[test]
fn deep_nesting_stops_only_the_script() {
    let mut client = TestClient::new();
    for (script, expected) in [
        ("return string.find(string.rep('a', 50000), string.rep('a?', 50000))", ":1"),
        (
            "return string.find(string.rep('a', 2000000), string.rep('a?', 2000000))",
            "-ERR user_script:1: pattern too complex",
        ),
        ("local function f() return (('x'):gsub('x', f)) end return f()", "-ERR C stack overflow"),
        ("local function f() table.sort({1, 2}, f) end f()", "-ERR C stack overflow"),
        ("local function f() return xpcall(f, function(e) return e end) end return (f())", ":1"),
        ("local function f() return pcall(f) end return (f())", ":1"),
        ("local function f() return (coroutine.resume(coroutine.create(f))) end return f()", ":1"),
        (
            "cjson.decode_max_depth(1e6) return cjson.decode(('['):rep(1e5))",
            "-ERR user_script:1: Found too many nested",
        ),
        ("return cmsgpack.unpack(('\\145'):rep(1e5))", "-ERR user_script:1: stack overflow"),
        ("return tostring(loadstring('return ' .. ('('):rep(1e5)))", "$3\r\nnil"),
        ("local t = {} for i = 1, 1e5 do t = {t} end return t", "*1\r\n*1\r\n"),
        (
            "local t = {('x'):rep(1e6)} for i = 1, 10 do t = {t, t} end return t",
            "-ERR the reply of a script is too long",
        ),
    ] {
        let reply = client.run(&format!("EVAL \"{script}\" 0"));
        assert!(reply.starts_with(expected), "{script}: {}", &reply[..reply.len().min(200)]);
    }
    client.check("EVAL \"return 1\" 0", ":1");
}

#[test]
fn another_client_can_kill_a_script() {
    let mut client = TestClient::new();
    let mut other = client.connect();
    client.check("CONFIG SET busy-reply-threshold 0", "+OK");
    client.check("SCRIPT KILL", "-NOTBUSY No scripts in execution right now.");
    let engine = client.node.clone();
    std::thread::scope(|scope| {
        let runs = scope.spawn(|| other.run("EVAL \"while true do end\" 1 a"));
        // As from another worker. All test connections have the same one.
        while engine.scripts.kill(engine.clock.now_ms(), ScriptKind::Eval, false) != KillOutcome::Done {
            std::thread::yield_now();
        }
        let reply = runs.join().unwrap();
        assert!(reply.starts_with("-ERR Script killed by user with SCRIPT KILL... script: "), "{reply}");
    });
}

#[test]
fn scripts_leave_no_state_behind() {
    let mut client = TestClient::new();
    for line in [
        "EVAL \"KEYS.x = 1 ARGV.x = 2\" 1 a",
        "EVAL \"KEYS = {}\" 0",
        "EVAL \"rawset(_G, 'x', 1)\" 0",
        "EVAL \"string.x = 1\" 0",
        "EVAL \"table.insert(string, 1)\" 0",
        "EVAL \"redis.setresp(3)\" 0",
        "EVAL \"cjson.encode_max_depth(1)\" 0",
        "EVAL \"redis.call('select', 5)\" 0",
    ] {
        client.run(line);
    }
    client.check(
        "EVAL \"return {tostring(KEYS.x), tostring(ARGV.x), tostring(string.x or string[1]), #KEYS}\" 0",
        "*4 $3 nil $3 nil $3 nil :0",
    );
    client.check("EVAL \"return {redis.call('get', 'nokey'), cjson.encode({{{1}}})}\" 0", "*2 $-1 $7 [[[1]]]");
    assert_eq!(client.session.db, 0);
}

#[test]
fn info_shows_the_resources_of_scripts() {
    let mut client = TestClient::new();
    let field = |client: &mut TestClient, name: &str| -> u64 {
        let info = client.run("INFO everything");
        let line = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).expect(name);
        line.parse().expect(name)
    };
    assert_eq!(field(&mut client, "number_of_cached_scripts"), 0);
    client.run("EVAL 'return 1' 0");
    client.run("EVAL 'return 1' 0");
    client.run("EVAL \"return redis.call('echo', 'x')\" 0");
    assert_eq!(field(&mut client, "number_of_cached_scripts"), 2);
    assert_eq!(field(&mut client, "used_memory_scripts_eval"), 8 + 30);
    assert!(field(&mut client, "used_memory_vm_eval") > 10_000);
    assert!(client.run("INFO commandstats").contains("cmdstat_echo:calls=1,"));
    client.run("SCRIPT FLUSH");
    assert_eq!(field(&mut client, "number_of_cached_scripts"), 0);
    // The oldest scripts that only `EVAL` has added are removed. `SCRIPT LOAD` keeps a script.
    client.run("SCRIPT LOAD 'return 1'");
    for number in 0..600 {
        client.run(&format!("EVAL 'return {number}' 0"));
    }
    assert_eq!(field(&mut client, "number_of_cached_scripts"), 501);
    client.check("SCRIPT EXISTS e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "*1 :1");
    // A removed script is unknown, even to threads that have run it, until `EVAL` adds it again.
    let gone = "EVALSHA 7f923f79fe76194c868d7e1d0820de36700eb649 0";
    client.check(gone, "-NOSCRIPT No matching script. Please use EVAL.");
    client.check("EVAL 'return 2' 0", ":2");
    client.check(gone, ":2");
}

#[test]
fn monitor_shows_a_script_before_its_commands() {
    let mut client = TestClient::new();
    let mut other = client.connect();
    other.check("MONITOR", "+OK");
    client.run("EVAL \"return redis.call('get', KEYS[1])\" 1 a");
    let messages = other.session.client.take_inbox().unwrap_or_default();
    let messages = String::from_utf8_lossy(&messages).into_owned();
    let lines: Vec<&str> = messages.lines().collect();
    assert!(
        lines.len() == 2 && lines[0].contains("\"EVAL\"") && lines[1].ends_with("[0 lua] \"get\" \"a\""),
        "{messages}"
    );
}

#[test]
fn a_script_runs_whole_although_the_lease_lapses() {
    // It works until the test has taken the lease away, which it learns from the number of subscribers.
    let script = "EVAL \"redis.call('incr', KEYS[1]) redis.call('publish', 'started', '') \
        while redis.call('publish', 'running', '') > 0 do end return redis.call('incr', KEYS[1])\" 1 b";
    for (lines, expected) in [(vec![script], ":2"), (vec!["MULTI", script, script, "EXEC"], ":4")] {
        let mut client = TestClient::in_cluster();
        let (mut watcher, mut brake) = (client.connect(), client.connect());
        watcher.run("SUBSCRIBE started");
        brake.run("SUBSCRIBE running");
        let (engine, started) = (client.node.clone(), watcher.session.client.clone());
        let mut subscriber = brake.session;
        let replies = std::thread::scope(|scope| {
            scope.spawn(move || {
                while started.take_inbox().is_none() {
                    std::thread::yield_now();
                }
                engine.cluster.set_lease(engine.cluster.view().own_shard().unwrap().epoch, Duration::ZERO);
                subscriber.leave_pubsub(&engine);
            });
            client.call_all(&lines)
        });
        let replies = String::from_utf8(replies).unwrap();
        assert!(replies.trim_end().ends_with(expected) && !replies.contains('-'), "{replies}");
    }
}
