//! Memory and access reports: `CACHE.TOP`, `larder top`, `HOTKEYS`, and the scans of `redis-cli`.
//!
//! `LARDER_TEST_LONG=1` makes the node ten times as large, and the samples large enough for narrow limits.

use larder_client::resp::Reply;
use larder_tests::cluster::Cluster;
use larder_tests::load::requests;
use larder_tests::{Launch, Node, TestClient, free_address, programs, wait_until};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::thread;

/// Requests that are sent before their replies are read.
const PIPELINE: usize = 2_000;

/// The fields of each row of a report, by name.
fn rows(client: &mut TestClient, view: &str) -> Vec<BTreeMap<String, String>> {
    let Reply::Array(fields) = client.call(&format!("CACHE.TOP {view} COUNT 1000")) else { panic!("no report") };
    let text = |reply: &Reply| match reply {
        Reply::Int(number) => number.to_string(),
        other => other.as_bytes().map(|bytes| String::from_utf8_lossy(bytes).into_owned()).unwrap_or_default(),
    };
    let row = |row: &Reply| {
        let words = row.as_slice().expect("a row is a map").iter().map(text).collect::<Vec<_>>();
        words.as_chunks::<2>().0.iter().map(|pair| (pair[0].clone(), pair[1].clone())).collect()
    };
    fields.last().and_then(Reply::as_slice).expect("the rows come last").iter().map(row).collect()
}

fn value_len(number: usize) -> usize {
    10 + number * 37 % 300
}

fn bulk_len(len: usize) -> usize {
    "$\r\n\r\n".len() + len.to_string().len() + len
}

/// The exact statistics of a prefix.
#[derive(Default, Debug)]
struct PrefixTruth {
    keys: usize,
    bytes: f64,
    hits: f64,
    misses: f64,
}

#[test]
fn prefix_statistics_are_accurate_under_load() {
    let is_long = larder_tests::is_long();
    // Entries and bytes are counted, while reads are sampled.
    let (keys, reads, sampled_error) = if is_long { (1_000_000, 12_000_000, 0.05) } else { (60_000, 400_000, 0.3) };
    let Some(mut node) = Node::larder() else { return };
    let mut truth: Vec<PrefixTruth> = (0..11).map(|_| PrefixTruth::default()).collect();
    // Ten prefixes have about as many keys, and the last one has half of that.
    let prefix_of = |number: usize| number * 7919 % 21 / 2;
    let name = |number: usize| format!("shop{}:item:{number}", [b'a' + prefix_of(number) as u8].escape_ascii());
    let mut writer = node.connect();
    for first in (0..keys).step_by(PIPELINE) {
        let count = PIPELINE.min(keys - first);
        let sets = requests(count, |at| {
            let number = first + at;
            vec!["SET".into(), name(number), "x".repeat(value_len(number))]
        });
        writer.send_raw(sets);
        writer.connection().receive_raw(count * "+OK\r\n".len()).expect("they are stored");
    }
    for number in 0..keys {
        truth[prefix_of(number)].keys += 1;
    }
    // One key of each size gives the bytes of all.
    let known = keys / 300 * 300 - 300;
    let size = |number| node.int(&format!("MEMORY USAGE {}", name(known + number))) as f64;
    let sizes: Vec<f64> = (0..300).map(size).collect();
    for number in 0..keys {
        truth[prefix_of(number)].bytes += sizes[number % 300];
    }
    thread::scope(|scope| {
        let truth = &mut truth;
        let reading = scope.spawn(move || {
            for first in (0..reads).step_by(PIPELINE) {
                // One in five keys does not exist.
                let number = |at: usize| (first + at) * 31 % (keys * 5 / 4);
                writer.send_raw(requests(PIPELINE, |at| vec!["GET".into(), name(number(at))]));
                let mut expected = 0;
                for number in (0..PIPELINE).map(number) {
                    let is_hit = number < keys;
                    let truth = &mut truth[prefix_of(number)];
                    *(if is_hit { &mut truth.hits } else { &mut truth.misses }) += 1.0;
                    expected += if is_hit { bulk_len(value_len(number)) } else { "$-1\r\n".len() };
                }
                writer.connection().receive_raw(expected).expect("they are answered");
            }
        });
        while !reading.is_finished() {
            assert!(!rows(&mut node, "PREFIXES").is_empty());
        }
    });
    let found = rows(&mut node, "PREFIXES");
    assert_eq!(found.len(), 11, "{found:?}");
    assert!(found.is_sorted_by_key(|row| std::cmp::Reverse(row["bytes"].parse::<u64>().ok())), "{found:?}");
    for (number, truth) in truth.iter().enumerate() {
        // The last prefix has half as many samples.
        let sampled_error = if number == 10 { 1.5 * sampled_error } else { sampled_error };
        let prefix = format!("shop{}:item:", [b'a' + number as u8].escape_ascii());
        let row = found.iter().find(|row| row["prefix"] == prefix).unwrap_or_else(|| panic!("{prefix} in {found:?}"));
        let bounds = [
            ("entries", truth.keys as f64, 0.05),
            ("bytes", truth.bytes, 0.05),
            ("hits", truth.hits, sampled_error),
            ("misses", truth.misses, 2.0 * sampled_error),
        ];
        for (name, expected, error) in bounds {
            let seen: f64 = row[name].parse().expect("a number");
            assert!((seen - expected).abs() <= error * expected, "{name} of {row:?} should be {expected}");
        }
    }
}

#[test]
fn few_requests_are_counted_exactly() {
    let Some(mut node) = Node::larder() else { return };
    node.check("CACHE.TOP COUNT 0", "ERR COUNT is 0, but must be between 1 and 1000");
    node.check("CACHE.TOP COUNT x", "ERR value is not an integer or out of range");
    node.check("CACHE.TOP SMALL", "ERR syntax error");
    for command in ["SET user:1:name ada", "HSET user:2 name ada", "SET user:3:name ada PX 1", "SET plain value"] {
        node.call(command);
    }
    wait_until("the key has expired", || node.info_number("expired_keys") == 1);
    for command in ["GET user:1:name", "HGET user:2 name", "GET user:3:name", "MGET user:1:name user:4 plain"] {
        node.call(command);
    }
    node.check("EVAL \"return redis.call('get', KEYS[1])\" 1 user:1:name", "ada");
    let found = rows(&mut node, "PREFIXES");
    let row = |prefix: &str| {
        let row = found.iter().find(|row| row["prefix"] == prefix).unwrap_or_else(|| panic!("{prefix} in {found:?}"));
        ["entries", "hits", "misses", "hit_percent", "evicted", "expired"].map(|name| row[name].clone())
    };
    assert_eq!(row("user:"), ["2", "4", "2", "66.7", "0", "1"]);
    assert_eq!(row(""), ["1", "1", "0", "100", "0", "0"]);
    let hot = rows(&mut node, "KEYS");
    assert_eq!((&hot[0]["key"][..], &hot[0]["type"][..]), ("user:1:name", "string"), "{hot:?}");
    assert!(hot.iter().any(|row| row["key"] == "user:4" && row["type"] == "none"), "{hot:?}");
}

#[test]
fn the_largest_keys_are_found() {
    let Some(mut node) = Node::larder() else { return };
    for number in 0..2_000 {
        node.send(&format!("SET key:{number} {number}"));
    }
    (0..2_000).for_each(|_| node.expect("OK"));
    node.check("SETRANGE large:text 99999 x", "100000");
    node.call(&format!("RPUSH large:list {}", "element ".repeat(20_000)));
    let (list, text) = (node.text("MEMORY USAGE large:list"), node.text("MEMORY USAGE large:text"));
    let found = rows(&mut node, "BIG");
    let shown: Vec<_> = found[..2].iter().map(|row| [&row["key"][..], &row["type"], &row["bytes"]]).collect();
    assert_eq!(shown, [["large:list", "list", &list], ["large:text", "string", &text]]);
    assert_eq!(found.len(), 1_000);
}

#[test]
fn the_forward_port_reports_on_the_whole_cluster() {
    if Node::larder().is_none() {
        return;
    }
    let mut cluster = Cluster::prepare(3, &[("--cluster-replicas", "0")]);
    let forwards = free_address();
    cluster.set(0, "--forward-port", &forwards.port().to_string());
    cluster.run_all();
    cluster.wait_until_healthy();
    let mut plain = cluster.client_at(0, forwards);
    for number in 0..60 {
        plain.check(&format!("SET user:{number} value"), "OK");
        plain.check(&format!("GET user:{number}"), "value");
    }
    let entries = |client: &mut TestClient| rows(client, "PREFIXES")[0]["entries"].parse::<u64>().expect("a number");
    assert_eq!(entries(&mut plain), 60);
    assert!((5..40).contains(&entries(&mut cluster.client(0))), "without it, the report is about one node");
    assert_eq!(rows(&mut plain, "PREFIXES")[0]["hits"], "60");
    assert_eq!((rows(&mut plain, "KEYS").len(), rows(&mut plain, "BIG").len()), (60, 60));
    plain.check_matches("CACHE.TOP", "*\"nodes\", 3,*");
}

/// Runs `larder` with these arguments.
#[track_caller]
fn printed(args: &str) -> String {
    let ended = Launch::new().args(args).run();
    assert!(ended.status.success() && ended.stderr.is_empty(), "{args}: {ended:?}");
    ended.stdout
}

#[test]
fn larder_top_prints_a_table_or_json() {
    let Some(mut node) = Node::larder() else { return };
    (0..30).for_each(|number| node.check(&format!("SET user:{number} value"), "OK"));
    let address = node.address();
    let table = printed(&format!("top --at {address}"));
    let lines: Vec<&str> = table.lines().collect();
    assert!(lines[0].starts_with(&format!("{address}: ")) && lines[1].contains(" 30 entries"), "{table}");
    assert!(lines[3].starts_with("prefix ") && lines[4].starts_with("user: ") && lines.len() == 5, "{table}");
    let json = printed(&format!("top --json --port {}", address.port()));
    assert!(json.starts_with("{\"totals\":{\"nodes\":1,") && json.ends_with("}]}\n"), "{json}");
    assert!(json.contains("\"prefixes\":[{\"prefix\":\"user:\",\"entries\":30,"), "{json}");

    let unused_address = free_address();
    let ended = Launch::new().args(&format!("top --at {unused_address}")).run();
    assert!(!ended.status.success() && ended.stderr.contains("no node answers at"), "{ended:?}");
}

/// A command in a terminal of its own, by `script` of util-linux.
struct Terminal {
    script: std::process::Child,
    home: Launch,
    output: Arc<Mutex<String>>,
}

impl Terminal {
    /// Starts `larder top`.
    fn top(node: &Node) -> Terminal {
        let home = Launch::new();
        let program = env!("CARGO_BIN_EXE_larder-under-test");
        let top = format!("sh -c 'echo $$ >id; exec {program} top --at {}'", node.address());
        let line = format!("stty rows 24 cols 100; stty -a >before; {top}; echo $? >status; stty -a >after");
        let mut script = programs::SCRIPT
            .command()
            .args(["-qfec", &line, "/dev/null"])
            .current_dir(home.folder())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("script can be started");
        let output = Arc::new(Mutex::new(String::new()));
        let mut stdout = script.stdout.take().expect("it is piped");
        let shown = output.clone();
        thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(len @ 1..) = stdout.read(&mut bytes) {
                shown.lock().expect("no thread panics").push_str(&String::from_utf8_lossy(&bytes[..len]));
            }
        });
        Terminal { script, home, output }
    }

    fn wait_for(&self, text: &str) {
        wait_until(&format!("{text:?} is shown"), || self.output.lock().expect("no thread panics").contains(text));
    }

    fn press(&mut self, keys: &str) {
        self.script.stdin.as_mut().expect("it is piped").write_all(keys.as_bytes()).expect("it is running");
    }

    fn file(&self, name: &str) -> String {
        std::fs::read_to_string(self.home.folder().join(name)).unwrap_or_default().trim().to_owned()
    }

    /// Waits for the end, and checks that the terminal is as before.
    fn check_end(mut self, status: &str) {
        wait_until("the view has ended", || self.script.try_wait().is_ok_and(|status| status.is_some()));
        assert_eq!(self.file("status"), status, "{}", self.output.lock().expect("no thread panics"));
        assert_eq!(self.file("after"), self.file("before"));
        self.wait_for("\x1b[?1049l");
        self.wait_for("\x1b[?25h");
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // These fail only if it has ended.
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}

#[test]
#[cfg_attr(missing = "script", ignore = "needs script")]
fn the_live_view_leaves_the_terminal_as_it_was() {
    let Some(mut node) = Node::larder() else { return };
    node.check("SET user:1 value", "OK");
    let mut terminal = Terminal::top(&node);
    terminal.wait_for("user:");
    terminal.press("b");
    terminal.wait_for("user:1");
    terminal.press("q");
    terminal.check_end("0");

    let mut terminal = Terminal::top(&node);
    terminal.wait_for("user:");
    terminal.press("\x03");
    terminal.check_end("0");

    let terminal = Terminal::top(&node);
    terminal.wait_for("user:");
    assert!(larder_tests::send_signal(terminal.file("id").trim().parse().unwrap(), "TERM"));
    terminal.check_end("0");

    let terminal = Terminal::top(&node);
    terminal.wait_for("user:");
    drop(node);
    terminal.wait_for("the server closed the connection");
    terminal.check_end("1");
}

#[test]
#[cfg_attr(missing = "redis-cli", ignore = "needs redis-cli")]
fn the_scans_of_redis_cli_find_hot_and_large_keys() {
    let Some(mut node) = Node::larder() else { return };
    (0..50).for_each(|number| node.check(&format!("SET key:{number} value"), "OK"));
    node.check("SETRANGE large 9999 x", "10000");
    (0..200).for_each(|_| node.check("GET key:7", "value"));
    let port = node.address().port().to_string();
    for (scan, expected) in
        [("--hotkeys", "\"key:7\""), ("--bigkeys", "\"large\"' has 10000 bytes"), ("--memkeys", "\"large\"' has")]
    {
        let ended = programs::REDIS_CLI.command().args(["-p", &port, scan]).output();
        let ended = ended.expect("redis-cli can be started");
        let text = String::from_utf8_lossy(&ended.stdout).into_owned();
        let summary = text.split_once("summary").map_or("", |(_, summary)| summary);
        let first = summary.lines().find(|line| line.contains('"')).unwrap_or_default();
        assert!(first.contains(expected), "{scan}: {text}");
    }
}
