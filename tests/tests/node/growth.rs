//! How the CPU time of a node grows with the number of rules, users and origins.

#![cfg(target_os = "linux")]

use larder_tests::load::cpu_time;
use larder_tests::{Launch, Node};
use std::time::Duration;

/// `form` for each number up to `count`, which replaces `@`.
fn repeated(form: &str, count: usize) -> String {
    (0..count).map(|number| form.replace('@', &number.to_string())).collect()
}

/// A node with one file, which is the value of `flag`, or without a flag its configuration.
fn start(flag: &str, file: &str, text: &str) -> Node {
    let launch = Launch::new().file(file, text);
    let args = format!("{flag} {file} --bind 127.0.0.1 --workers 1 --port {}", launch.port());
    launch.args(&args).node()
}

fn cpu_of(node: &Node) -> Duration {
    cpu_time(node.process_id()).expect("the node is running")
}

/// The CPU time for commands, one on each line.
fn cpu_for(node: &Node, commands: &str) -> Duration {
    let mut client = node.connect();
    let before = cpu_of(node);
    commands.lines().for_each(|command| client.check(command, "OK"));
    cpu_of(node).saturating_sub(before)
}

/// Compares the CPU times for 300 and 6,000 things. Linear growth is a factor of 20, and quadratic growth one of 400.
#[track_caller]
fn check_growth(what: &str, few: Duration, many: Duration, factor_max: u32) {
    assert!(many < factor_max * few + Duration::from_millis(50), "{what}: {few:?} for {FEW}, {many:?} for {MANY}");
}

const FEW: usize = 300;
const MANY: usize = 6_000;
const LINEAR: u32 = 50;
const CONSTANT: u32 = 5;

#[test]
#[ignore = "timed; tests/long runs it"]
fn many_rules_and_users_start_in_linear_time_and_change_in_constant_time() {
    for (file, form, change) in [
        ("rules.conf", "rule r@: lease on max-entries 9\n", "CACHE.RULE SET x@: lease on\n"),
        ("rules.toml", "[[rule]]\nprefix = \"r@:\"\nlease = true\n", "CACHE.RULE SET r@: ttl-jitter 5%\n"),
        ("users.conf", "user u@ on ~u@:* +get max-rate=9/s\n", "ACL SETUSER x@ on max-rate=9/s\n"),
    ] {
        let [few, many] = [FEW, MANY].map(|count| {
            let node = start("", file, &repeated(form, count));
            let started = cpu_of(&node);
            // The first change of a run saves all rules.
            cpu_for(&node, &change.replace('@', "200"));
            (started, cpu_for(&node, &repeated(change, 50)), cpu_for(&node, "CONFIG REWRITE"))
        });
        check_growth(&format!("start with {file}"), few.0, many.0, LINEAR);
        check_growth(change, few.1, many.1, CONSTANT);
        check_growth(&format!("rewrite of {file}"), few.2, many.2, LINEAR);
    }
}

#[test]
#[ignore = "timed; tests/long runs it"]
fn the_rules_of_one_user_take_linear_time() {
    let node = Node::start();
    for form in [" >p@", " ~k@", " &c@", " +select|@"] {
        let command = |count: usize| format!("ACL SETUSER u{} reset", repeated(form, 2 * count));
        let [few, many] = [FEW, MANY].map(|count| cpu_for(&node, &command(count)));
        check_growth(form, few, many, LINEAR);
    }
}

#[test]
#[ignore = "timed; tests/long runs it"]
fn a_miss_does_not_depend_on_the_number_of_patterns() {
    let [few, many] = [FEW, MANY].map(|count| {
        // No key matches a pattern, so nothing connects to the origin.
        let rules = repeated("[[rule]]\npattern = 'p@:{id}'\norigin = 'o'\npath = '/{id}'\n", count);
        let node = start("--origins", "o.toml", &format!("[origin.o]\nurl = 'http://127.0.0.1'\n{rules}"));
        let mut client = node.connect();
        let before = cpu_of(&node);
        client.call(&format!("MGET{}", repeated(" other:@", 1_000)));
        cpu_of(&node).saturating_sub(before)
    });
    check_growth("1,000 misses", few, many, CONSTANT);
}
