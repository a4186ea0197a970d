//! Scripts on several workers: each is atomic, whichever keys it accesses.

use larder_testing::Random;
use larder_tests::chain::{follow, settle};
use larder_tests::{Node, TestClient, render, wait_until};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;

/// Keys in different slots, so in different stripes.
const ACCOUNTS: usize = 24;

/// The initial balance of each account.
const DEPOSIT: i64 = 1000;

const TRANSFERS: usize = 1500;

/// Its keys are declared, so it locks their stripes alone.
const TRANSFER: &str = "redis.call('decrby', KEYS[1], ARGV[1]) return redis.call('incrby', KEYS[2], ARGV[1])";

/// It computes the names of its keys, so it locks all stripes.
const TRANSFER_ANYWHERE: &str = "redis.call('decrby', 'account:' .. ARGV[2], ARGV[1]) \
                                 return redis.call('incrby', 'account:' .. ARGV[3], ARGV[1])";

const SUM: &str =
    "local sum = 0 for _, held in ipairs(redis.call('mget', unpack(KEYS))) do sum = sum + held end return sum";

fn eval(client: &mut TestClient, script: &str, keys: &[String], args: &[String]) -> String {
    let count = keys.len().to_string();
    let mut words = vec!["EVAL", script, &count];
    words.extend(keys.iter().chain(args).map(String::as_str));
    render(&client.call_words(&words))
}

fn account(number: usize) -> String {
    format!("account:{number}")
}

#[test]
fn no_reader_ever_sees_a_part_of_a_script() {
    let mut node = Node::start_with(&[("--workers", "4")]);
    let names: Vec<String> = (0..ACCOUNTS).map(account).collect();
    names.iter().for_each(|name| node.check(&format!("SET {name} {DEPOSIT}"), "OK"));
    let total = (ACCOUNTS as i64 * DEPOSIT).to_string();
    let over = AtomicBool::new(false);
    thread::scope(|scope| {
        for number in 0..4 {
            let (mut client, names, over, total) = (node.connect(), &names, &over, &total);
            scope.spawn(move || {
                while !over.load(Relaxed) {
                    let seen = if number % 2 == 0 {
                        eval(&mut client, SUM, names, &[])
                    } else {
                        let held = render(&client.call(&format!("MGET {}", names.join(" "))));
                        let digits = |letter: char| !letter.is_ascii_digit() && letter != '-';
                        held.split(digits).filter_map(|held| held.parse::<i64>().ok()).sum::<i64>().to_string()
                    };
                    assert_eq!(seen, *total);
                }
            });
        }
        let movers: Vec<_> = (0..6u64)
            .map(|number| {
                let mut client = node.connect();
                scope.spawn(move || {
                    let mut random = Random::new(number);
                    for _ in 0..TRANSFERS {
                        let from = random.below(ACCOUNTS);
                        let to = (from + 1 + random.below(ACCOUNTS - 1)) % ACCOUNTS;
                        let amount = random.below(50).to_string();
                        match number % 3 {
                            0 => {
                                let args = [amount, from.to_string(), to.to_string()];
                                eval(&mut client, TRANSFER_ANYWHERE, &[], &args)
                            }
                            _ => eval(&mut client, TRANSFER, &[account(from), account(to)], &[amount]),
                        };
                    }
                })
            })
            .collect();
        let moved: Vec<_> = movers.into_iter().map(thread::ScopedJoinHandle::join).collect();
        over.store(true, Relaxed);
        moved.into_iter().for_each(|ended| ended.expect("the thread does not panic"));
    });
    assert_eq!(eval(&mut node, SUM, &names, &[]), total);
}

#[test]
fn an_endless_script_can_be_killed_from_another_worker() {
    let mut node = Node::start_with(&[("--workers", "2"), ("--busy-reply-threshold", "0")]);
    node.check("SCRIPT KILL", "NOTBUSY No scripts in execution right now.");
    let mut runs = node.connect();
    let is_ended = AtomicBool::new(false);
    thread::scope(|scope| {
        // The worker that runs the script reads no sockets: at least one of these is the other's.
        let killers: Vec<_> = (0..4)
            .map(|_| {
                let (mut client, is_ended) = (node.connect(), &is_ended);
                scope.spawn(move || {
                    let mut killed = 0;
                    while !is_ended.load(Relaxed) {
                        killed += usize::from(render(&client.call("SCRIPT KILL")) == "OK");
                    }
                    killed
                })
            })
            .collect();
        runs.check_matches("EVAL \"while true do end\" 0", "ERR Script killed by user with SCRIPT KILL... script: *");
        is_ended.store(true, Relaxed);
        assert!(killers.into_iter().map(|killer| killer.join().expect("the thread does not panic")).sum::<usize>() > 0);
    });
    runs.check("EVAL \"return 1\" 0", "1");
}

#[test]
fn a_replica_has_what_scripts_have_written() {
    let mut primary = Node::start();
    let mut replica = Node::start();
    follow(&mut replica, primary.address());
    settle(&mut [&mut primary, &mut replica]);
    primary.check(
        "EVAL \"for i = 1, 100 do redis.call('rpush', KEYS[1], i) end return redis.call('llen', KEYS[1])\" 1 list",
        "100",
    );
    primary.check("EVAL \"return redis.call('setex', KEYS[1], 100, math.random())\" 1 number", "OK");
    settle(&mut [&mut primary, &mut replica]);
    replica.check("LLEN list", "100");
    assert_eq!(replica.text("GET number"), primary.text("GET number"));
    replica.check("EVAL \"return redis.call('llen', KEYS[1])\" 1 list", "100");
    replica.check_matches(
        "EVAL \"return redis.call('del', KEYS[1])\" 1 list",
        "READONLY You can't write against a read only replica. script: *",
    );
}

/// Redis's reply to all clients while a script is busy.
const BUSY: &str = "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.";

const KILLED: &str = "ERR Script killed by user with SCRIPT KILL... script: *";

/// A server with two workers, ten idle connections on each, and a short busy threshold.
fn server_with_idle_connections() -> (Node, Vec<TestClient>) {
    let mut node = Node::with_workers(2);
    node.check("CONFIG SET busy-reply-threshold 100", "OK");
    let mut idle: Vec<TestClient> = (0..20).map(|_| node.connect()).collect();
    idle.iter_mut().for_each(|client| client.check("PING", "PONG"));
    (node, idle)
}

/// Starts a long script, and returns its connection once other clients get BUSY.
fn run_for_long(node: &mut Node, script: &str) -> TestClient {
    let mut runs = node.connect();
    runs.send(&format!("EVAL \"{script}\" 1 a"));
    wait_until("clients are answered BUSY", || node.text("PING") == BUSY);
    runs
}

#[test]
fn all_clients_get_busy_while_a_script_runs_too_long() {
    let (mut node, mut idle) = server_with_idle_connections();
    for script in
        ["while true do end", "while true do redis.call('get', KEYS[1]) end", "while true do redis.call('dbsize') end"]
    {
        let mut runs = run_for_long(&mut node, script);
        idle.iter_mut().for_each(|client| client.check("GET a", BUSY));
        // Some of both workers, and a new one.
        for client in idle.iter_mut().take(3).chain([&mut node.connect()]) {
            client.check_all(&["PING", "GET b", "EVAL \"return 1\" 0", "SHUTDOWN", "INFO"], BUSY);
            client.check("NOPE", "ERR unknown command 'NOPE'");
            client.check_all(&["MULTI", "DISCARD", "WATCH b", "UNWATCH", "MULTI"], "OK");
            client.check("SET b 1", BUSY);
            client.check("EXEC", &format!("EXECABORT Transaction discarded because of: {BUSY}"));
        }
        node.connect().check("QUIT", "OK");
        idle[7].check("SCRIPT KILL", "OK");
        runs.expect_matches(KILLED);
        wait_until("the script has ended", || node.text("PING") == "PONG");
        idle.iter_mut().chain([&mut runs]).for_each(|client| client.check("GET b", "nil"));
    }
}

#[test]
fn only_shutdown_nosave_stops_a_script_that_has_written() {
    let (mut node, mut idle) = server_with_idle_connections();
    let mut runs = run_for_long(&mut node, "redis.call('set', KEYS[1], 1) while true do end");
    for client in idle.iter_mut().chain([&mut node.connect()]) {
        client.check_all(&["PING", "GET a", "SHUTDOWN SAVE"], BUSY);
        client.check_matches("SCRIPT KILL", "UNKILLABLE Sorry the script already executed write commands *");
    }
    idle[3].send("SHUTDOWN NOSAVE");
    assert!(node.wait_for_exit().success());
    assert!(runs.is_closed() || idle[3].is_closed());
}

#[test]
fn an_endless_pattern_match_can_be_killed() {
    let (mut node, mut idle) = server_with_idle_connections();
    if node.info("larder_version").is_none() {
        eprintln!("skipped: other servers cannot interrupt a pattern match");
        return;
    }
    let mut runs = run_for_long(&mut node, "return string.find(('a'):rep(60), ('a*'):rep(30) .. 'b')");
    idle.iter_mut().for_each(|client| client.check("GET a", BUSY));
    node.connect().check("SCRIPT KILL", "OK");
    runs.expect_matches(KILLED);
    wait_until("the script has ended", || node.text("PING") == "PONG");
}

#[test]
fn commands_that_wait_for_a_script_are_refused_once_it_takes_too_long() {
    let (mut node, mut idle) = server_with_idle_connections();
    node.check("CONFIG SET busy-reply-threshold 300", "OK");
    let mut runs = node.connect();
    runs.send("EVAL \"redis.log(3, 'it runs') while true do redis.call('get', KEYS[1]) end\" 1 a");
    wait_until("the script runs", || node.log().contains("it runs"));
    let commands =
        ["GET a", "SET a 1", "INCR a", "MGET a b", "FLUSHALL", "EVAL \"return redis.call('get', KEYS[1])\" 1 a"];
    idle.iter_mut().zip(commands.iter().cycle()).for_each(|(client, command)| client.send(command));
    idle.iter_mut().for_each(|client| client.expect(BUSY));
    node.check("SCRIPT KILL", "OK");
    runs.expect_matches(KILLED);
}

#[test]
fn a_signal_ends_a_server_whose_script_never_ends() {
    let mut node = Node::start_with(&[("--workers", "2"), ("--busy-reply-threshold", "100"), ("--save", "3600 1")]);
    node.check("SET b 1", "OK");
    let _runs = run_for_long(&mut node, "while true do redis.call('get', KEYS[1]) end");
    node.terminate();
    assert!(node.wait_for_exit().success());
}

#[test]
fn each_error_of_a_script_is_counted_once() {
    let mut node = Node::start();
    node.check("SET text a", "OK");
    node.check("CONFIG RESETSTAT", "OK");
    for script in [
        "redis.pcall('lpush', 'text', 1) return 1",
        "return redis.pcall('lpush', 'text', 1)",
        "return redis.call('lpush', 'text', 1)",
        "redis.pcall('nope') return 1",
        "redis.pcall('lpush', 'text', 1) error('other')",
        "return redis.error_reply('MY error')",
        "return {redis.error_reply('INNER error')}",
    ] {
        node.call(&format!("EVAL \"{script}\" 0"));
    }
    for (code, count) in [("WRONGTYPE", 4), ("ERR", 2), ("MY", 1), ("INNER", 1)] {
        assert_eq!(node.info(&format!("errorstat_{code}")), Some(format!("count={count}")), "{code}");
    }
}

#[test]
fn scripts_see_sets_in_a_fixed_order() {
    let mut node = Node::start();
    node.check("SADD set b 10 a 9 c", "5");
    node.check(
        "EVAL \"return redis.call('sort', KEYS[1], 'by', 'nosort')\" 1 set",
        "[\"10\", \"9\", \"a\", \"b\", \"c\"]",
    );
}

#[test]
fn read_only_scripts_may_not_publish() {
    let mut node = Node::start();
    let refused = "ERR Write commands are not allowed from read-only scripts. script: *";
    node.check_matches("EVAL_RO \"return redis.call('publish', 'a', 'b')\" 0", refused);
    node.check_matches("EVAL_RO \"return redis.call('pfcount', 'a')\" 0", refused);
    node.check("EVAL \"return redis.call('publish', 'a', 'b')\" 0", "0");
}

#[test]
fn blocking_commands_of_scripts_return_at_once() {
    let Some(mut node) = Node::since("7.2") else { return };
    for command in [
        "'blpop', KEYS[1], 0",
        "'blmove', KEYS[1], KEYS[1], 'left', 'right', 0",
        "'blmpop', 0, 1, KEYS[1], 'left'",
        "'bzpopmin', KEYS[1], 0",
        "'bzpopmax', KEYS[1], 0",
        "'bzmpop', 0, 1, KEYS[1], 'min'",
        "'xread', 'block', 0, 'streams', KEYS[1], '$'",
    ] {
        node.check(&format!("EVAL \"return redis.call({command})\" 1 none"), "nil");
    }
}
