//! `larder import`, between real servers. The tests compare both sides with their own digests.

mod checks;
mod clusters;
mod copies;
mod cutovers;
mod limits;
mod losses;
mod memcached;
mod outages;
mod pauses;
mod random_faults;
mod writers;

use larder_tests::{Node, WAIT_MAX, kill_with_test, program, wait_until};
use serde_json::Value;
use std::fmt::Display;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;

/// A running `larder import --json`. Dropping it kills the process.
struct Importer {
    child: Child,
    lines: mpsc::Receiver<String>,
    /// The events so far, without those of progress.
    events: Vec<Value>,
}

impl Importer {
    fn start(source: impl Display, target: impl Display, flags: &str) -> Importer {
        Importer::run(Command::new(program()), source, target, flags)
    }

    /// `command` starts the program, and gets the arguments.
    fn run(mut command: Command, source: impl Display, target: impl Display, flags: &str) -> Importer {
        command.env_clear().args(["import", &source.to_string(), &target.to_string(), "--json"]);
        command.args(flags.split_whitespace()).stdin(Stdio::piped()).stdout(Stdio::piped());
        kill_with_test(&mut command);
        let mut child = command.spawn().unwrap();
        let (sender, lines) = mpsc::channel();
        let output = BufReader::new(child.stdout.take().unwrap());
        std::thread::spawn(move || output.lines().map_while(Result::ok).all(|line| sender.send(line).is_ok()));
        Importer { child, lines, events: Vec::new() }
    }

    fn between(source: &Node, target: &Node, flags: &str) -> Importer {
        Importer::start(source.address(), target.address(), flags)
    }

    /// Waits for the next event of a kind.
    #[track_caller]
    fn expect(&mut self, kind: &str) -> Value {
        self.wait_for(kind).unwrap_or_else(|| panic!("no event {kind} has followed {:#?}", self.events))
    }

    /// Likewise. `None` if the importer ends first.
    #[track_caller]
    fn wait_for(&mut self, kind: &str) -> Option<Value> {
        let started = std::time::Instant::now();
        loop {
            let line = match self.lines.recv_timeout(WAIT_MAX) {
                Ok(line) if started.elapsed() < 5 * WAIT_MAX => line,
                Err(mpsc::RecvTimeoutError::Disconnected) => return None,
                _ => panic!("no event {kind} has followed {:#?}", self.events),
            };
            let event: Value = serde_json::from_str(&line).unwrap();
            if event["event"] != "progress" {
                self.events.push(event.clone());
            }
            if event["event"] == kind {
                return Some(event);
            }
        }
    }

    /// An importer that has already ended tells why in its last event.
    fn press_enter(&mut self) {
        if let Some(input) = &mut self.child.stdin {
            let _ = input.write_all(b"\n");
        }
    }

    fn close_input(&mut self) {
        self.child.stdin = None;
    }

    fn signal(&self, name: &str) {
        assert!(larder_tests::send_signal(self.child.id(), name));
    }

    /// Takes a cutover up to the moment at which clients may switch. Returns the pause in milliseconds.
    #[track_caller]
    fn pause(&mut self) -> u64 {
        self.expect("ready");
        self.press_enter();
        self.expect("switch")["pause_ms"].as_u64().unwrap()
    }

    /// Returns the report.
    #[track_caller]
    fn succeeds(&mut self) -> Value {
        let report = self.expect("done");
        assert!(self.child.wait().unwrap().success() && report["error"].is_null(), "{:#?}", self.events);
        report
    }

    #[track_caller]
    fn fails(&mut self, expected: &str) -> Value {
        let report = self.expect("done");
        let has_error = report["error"].as_str().is_some_and(|error| error.contains(expected));
        assert!(self.child.wait().unwrap().code() == Some(1) && has_error, "{:#?}", self.events);
        report
    }

    #[track_caller]
    fn check_warning(&self, expected: &str) {
        let has_it = |event: &Value| event["text"].as_str().is_some_and(|text| text.contains(expected));
        assert!(self.events.iter().any(has_it), "{:#?}", self.events);
    }
}

impl Drop for Importer {
    fn drop(&mut self) {
        // These fail only if it has ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The keys in a list of a report, each with its reason.
fn named(report: &Value, list: &str) -> Vec<String> {
    let text = |key: &Value| format!("{} {}", key["key"].as_str().unwrap(), key["reason"].as_str().unwrap());
    report[list].as_array().unwrap().iter().map(text).collect()
}

/// Runs commands that must not fail.
#[track_caller]
fn run(node: &mut Node, commands: &[&str]) {
    for command in commands {
        let reply = node.call(command);
        assert!(!reply.is_error(), "{command}: {reply:?}");
    }
}

/// Runs a script without keys.
#[track_caller]
fn eval(node: &mut Node, script: &str) {
    let reply = node.call_words(&["EVAL", script, "0"]);
    assert!(!reply.is_error(), "{reply:?}");
}

/// Adds the user `mover` with these rules, and returns the URL with its login.
fn user_url(node: &mut Node, rules: &str) -> String {
    run(node, &[&format!("ACL SETUSER mover reset on >hush {rules}")]);
    format!("redis://mover:hush@{}", node.address())
}

/// Makes a server the replica of another, and waits until that lists it.
fn replicate(replica: &mut Node, primary: &mut Node) {
    run(primary, &["CONFIG SET repl-diskless-sync-delay 0"]);
    run(replica, &[&format!("REPLICAOF 127.0.0.1 {}", primary.address().port())]);
    wait_until("the replica follows", || {
        replica.info("master_link_status").as_deref() == Some("up")
            && primary.info("slave0").is_some_and(|state| state.contains("state=online"))
    });
}

/// Sets `key:0` and so on.
fn fill(node: &mut Node, keys: usize) {
    let script = "for number = 0, ARGV[1] - 1 do redis.call('SET', 'key:' .. number, number) end";
    assert!(!node.call_words(&["EVAL", script, "0", &keys.to_string()]).is_error());
}
