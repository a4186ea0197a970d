//! Cache rules as seen by plain cache-aside clients: GET, and on a miss query the database and SET.

use larder_testing::{Random, seed};
use larder_tests::{Launch, Node, TestClient, check_duration, is_long, wait_until};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant};

/// A slow database that counts its queries.
#[derive(Default)]
struct SlowDatabase {
    queries: AtomicUsize,
    by_key: Mutex<BTreeMap<String, usize>>,
    takes: Duration,
}

impl SlowDatabase {
    fn taking(millis: u64) -> SlowDatabase {
        SlowDatabase { takes: Duration::from_millis(millis), ..SlowDatabase::default() }
    }

    fn query(&self, key: &str) -> String {
        let number = self.queries.fetch_add(1, Relaxed);
        *self.by_key.lock().expect("the lock is not poisoned").entry(key.to_owned()).or_default() += 1;
        // Simulates query latency.
        thread::sleep(self.takes);
        format!("value-{number}")
    }
}

/// What one client saw.
#[derive(Default)]
struct ReadStats {
    gets: usize,
    /// The longest a GET took.
    longest: Duration,
}

/// Reads one key until the time is over.
fn read_through_origin(client: &mut TestClient, origin: &SlowDatabase, until: Instant, ttl_ms: u64) -> ReadStats {
    let mut seen = ReadStats::default();
    while seen.gets == 0 || Instant::now() < until {
        let begin = Instant::now();
        let value = client.call("GET hot:page");
        seen.longest = seen.longest.max(begin.elapsed());
        seen.gets += 1;
        if value.as_bytes().is_none() {
            let value = origin.query("hot:page");
            client.check(&format!("SET hot:page {value} PX {ttl_ms}"), "OK");
        }
        thread::sleep(Duration::from_millis(2));
    }
    seen
}

const HOT_TTL_MS: u64 = 500;

/// Reads one key from many clients for five TTLs. Returns the number of queries and the slowest GET.
fn flood(rule: Option<&str>, clients: usize) -> (usize, Duration) {
    const LASTS: Duration = Duration::from_millis(5 * HOT_TTL_MS);
    let node = Node::start();
    if let Some(rule) = rule {
        node.connect().check(&format!("CACHE.RULE SET hot: {rule}"), "OK");
    }
    let origin = SlowDatabase::taking(100);
    let until = Instant::now() + LASTS;
    let seen: Vec<ReadStats> = thread::scope(|scope| {
        let read = |_| {
            let (mut client, origin) = (node.connect(), &origin);
            scope.spawn(move || read_through_origin(&mut client, origin, until, HOT_TTL_MS))
        };
        let readers: Vec<_> = (0..clients).map(read).collect();
        readers.into_iter().map(|reader| reader.join().expect("a client does not fail")).collect()
    });
    let longest = seen.iter().map(|seen| seen.longest).max().unwrap_or_default();
    let gets: usize = seen.iter().map(|seen| seen.gets).sum();
    let queries = origin.queries.load(Relaxed);
    println!("{:<60} {queries:>5} queries, {gets:>6} GETs, longest {longest:>6.1?}", rule.unwrap_or("no rule"));
    (queries, longest)
}

#[test]
fn a_hot_key_is_loaded_once_per_ttl() {
    const CLIENTS: usize = 200;
    if is_long() {
        let (without, _) = flood(None, CLIENTS);
        assert!(without > 30, "{without} queries without a rule");
    }
    for more in ["", "stale-while-revalidate 10m"] {
        let rule = format!("lease on lease-wait 10m lease-time 10m {more}");
        let start = Instant::now();
        let (queries, longest) = flood(Some(rule.trim_end()), CLIENTS);
        let lives = 1 + start.elapsed().as_millis() as usize / HOT_TTL_MS as usize;
        assert!((1..=lives).contains(&queries), "{queries} queries in {lives} TTLs with {rule}");
        check_duration("a GET", longest, Duration::from_secs(3));
    }
}

#[test]
fn an_absent_key_is_loaded_once_per_negative_ttl() {
    const CLIENTS: usize = 20;
    const KEYS: usize = 200;
    let seed = seed();
    let node = Node::start();
    node.connect()
        .check("CACHE.RULE SET row: lease on lease-wait 10m lease-time 10m absent-value (none) negative-ttl 10m", "OK");
    let origin = SlowDatabase::taking(1);
    thread::scope(|scope| {
        for number in 0..CLIENTS {
            let (mut client, origin) = (node.connect(), &origin);
            scope.spawn(move || {
                let mut random = Random::new(seed + number as u64);
                for _ in 0..1000 {
                    let key = format!("row:{}", random.below(KEYS));
                    match client.call(&format!("GET {key}")).as_bytes() {
                        Some(value) => assert_eq!(value, b"(none)"),
                        None => {
                            origin.query(&key);
                            client.check(&format!("SET {key} (none) EX 86400"), "OK");
                            client.check_ttl(&key, 600);
                        }
                    }
                }
            });
        }
    });
    let by_key = origin.by_key.lock().expect("the lock is not poisoned");
    assert_eq!(by_key.len(), KEYS);
    assert!(by_key.values().all(|queries| *queries == 1), "{by_key:?}");
}

/// The result of reading existing keys mixed with random absent ones.
struct MissFlood {
    /// Queries for keys that the database does not have, and the most for one of them.
    outside: usize,
    most: usize,
    /// Of the existing keys, in the second half of the run.
    hit_ratio: f64,
}

/// Keys that the database has.
const REAL: usize = 50_000;

/// Reads existing keys, skewed to low numbers, mixed with `random_keys` absent ones.
fn flood_with_misses(node: &Node, random_keys: usize) -> MissFlood {
    const CLIENTS: usize = 4;
    const READS: usize = 100_000;
    let seed = seed();
    let outside: Mutex<BTreeMap<u64, usize>> = Mutex::default();
    let (hits, gets) = (AtomicUsize::new(0), AtomicUsize::new(0));
    thread::scope(|scope| {
        for number in 0..CLIENTS {
            let (mut client, outside, hits, gets) = (node.connect(), &outside, &hits, &gets);
            scope.spawn(move || {
                let mut random = Random::new(seed + number as u64);
                let value = "v".repeat(4000);
                let (mut reads, mut random_reads) = (READS / CLIENTS, random_keys / CLIENTS);
                let all = reads + random_reads;
                while reads + random_reads > 0 {
                    if random.below(reads + random_reads) < random_reads {
                        random_reads -= 1;
                        let key = (REAL + random.below(1 << 40)) as u64;
                        if client.call(&format!("GET item:{key}")).as_bytes().is_none() {
                            *outside.lock().expect("the lock is not poisoned").entry(key).or_default() += 1;
                            client.check(&format!("SET item:{key} (none) EX 600"), "OK");
                        }
                        // An attacker repeats the request.
                        assert!(
                            client.call(&format!("GET item:{key}")).as_bytes().is_none_or(|value| value == b"(none)")
                        );
                        continue;
                    }
                    reads -= 1;
                    let below = 1 + random.below(REAL);
                    let key = random.below(below);
                    let found = client.call(&format!("GET item:{key}"));
                    assert_ne!(found.as_bytes(), Some(&b"(none)"[..]), "item:{key} is there");
                    let is_late = reads + random_reads < all / 2;
                    gets.fetch_add(usize::from(is_late), Relaxed);
                    match found.as_bytes() {
                        Some(_) => _ = hits.fetch_add(usize::from(is_late), Relaxed),
                        None => client.check(&format!("SET item:{key} {value}"), "OK"),
                    }
                }
            });
        }
    });
    let outside = outside.into_inner().expect("the lock is not poisoned");
    MissFlood {
        outside: outside.values().sum(),
        most: outside.values().max().copied().unwrap_or_default(),
        hit_ratio: hits.into_inner() as f64 / gets.into_inner() as f64,
    }
}

/// `LARDER_RANDOM_KEYS=1000000 cargo test --workspace --test node rules:: -- --nocapture random_keys` asks for a million.
#[test]
#[ignore = "a variation; tests/long runs it"]
fn random_keys_never_reach_a_guarded_database() {
    const RATE: f64 = 1e-9;
    // Any flood fills the stripes' tables of misses, about 1 MB. That must be a small part of the node.
    const MEMORY_MB: usize = 64;
    let keys = std::env::var("LARDER_RANDOM_KEYS").map_or(20_000, |keys| keys.parse().expect("it is a number"));
    let rule = "absent-value (none) negative-ttl 10m";
    let show = |what: &str, flooded: &MissFlood| {
        println!(
            "{keys} random keys, {what}: {} queries for them, {} for one at most; {:.4} of the GETs of real keys hit",
            flooded.outside, flooded.most, flooded.hit_ratio
        );
    };
    let guarded = || {
        let mut node = Node::start_with(&[("--maxmemory", &format!("{MEMORY_MB}mb")), ("--compress-values", "no")]);
        node.check(&format!("CACHE.GUARD RESERVE items {RATE} {REAL}"), "OK");
        for from in (0..REAL).step_by(1000) {
            let names: String = (from..from + 1000).map(|number| format!(" item:{number}")).collect();
            node.call(&format!("RPUSH names{names}"));
        }
        let loaded = node.int("CACHE.GUARD LOAD items names");
        assert_eq!(loaded, REAL as i64);
        node.check("DEL names", "1");
        node.check(&format!("CACHE.RULE SET item: {rule} guard items"), "OK");
        node
    };
    let baseline = flood_with_misses(&guarded(), 0);
    show("none asked for", &baseline);
    let mut node = guarded();
    let flooded = flood_with_misses(&node, keys);
    show("a guard", &flooded);
    println!("{}", node.text("CACHE.GUARD INFO items"));
    assert_eq!(flooded.outside, 0);
    assert!(flooded.hit_ratio > baseline.hit_ratio - 0.02, "{} where it was {}", flooded.hit_ratio, baseline.hit_ratio);
    // All filters are there, though other keys had to make room.
    assert!(node.info_number("evicted_keys") > 0);
    assert!(node.text("CACHE.GUARD INFO items").contains("16384"));
    // Negative entries have a share of the memory: here there is room for one of each key.
    let mut node = Node::start_with(&[("--maxmemory", &format!("{}mb", (keys / 1000).max(MEMORY_MB)))]);
    node.check(&format!("CACHE.RULE SET item: {rule}"), "OK");
    let without = flood_with_misses(&node, keys);
    show("no guard", &without);
    assert!(without.outside > keys * 99 / 100);
    assert_eq!(without.most, 1, "an absent key was loaded twice");
}

#[test]
fn keys_that_are_set_together_do_not_expire_together() {
    const KEYS: usize = 20_000;
    const TTL_MS: u64 = 60_000;
    const SHARE: f64 = 0.2;
    let node = Node::start();
    let mut client = node.connect();
    client.check("CACHE.RULE SET page: ttl-jitter 20%", "OK");
    let mut per_second: BTreeMap<i64, usize> = BTreeMap::new();
    for first in (0..KEYS).step_by(100) {
        let start = Instant::now();
        let requests = (first..first + 100).map(|key| format!("SET page:{key} v PX {TTL_MS}\r\nPTTL page:{key}\r\n"));
        client.send_raw(requests.collect::<String>());
        for _ in 0..100 {
            client.expect("OK");
            let left = client.connection().receive().unwrap().as_int().expect("a TTL is a number");
            let least = 0.8 * TTL_MS as f64 - 100.0 - start.elapsed().as_millis() as f64;
            assert!((least..=TTL_MS as f64).contains(&(left as f64)), "{left}");
            *per_second.entry(left / 1000).or_default() += 1;
        }
    }
    let peak = per_second.values().max().copied().unwrap_or_default();
    // Spread evenly over a fifth of the TTL.
    let theory = KEYS as f64 / (SHARE * TTL_MS as f64 / 1000.0);
    println!("the most that expire in one second: {peak} of {KEYS}, by theory {theory:.0}");
    assert!((peak as f64) < 1.2 * theory, "{peak}, by theory {theory}");
}

#[test]
fn callers_that_share_a_connection_load_a_key_once() {
    const CALLERS: usize = 300;
    let node =
        Node::start_with(&[("--rule", "hot: lease on lease-wait 10m lease-time 10m stale-while-revalidate 10m")]);
    let mut shared = node.connect();
    let reads = "*2\r\n$3\r\nGET\r\n$8\r\nhot:page\r\n".repeat(CALLERS);
    shared.send_raw(&reads);
    shared.expect("nil");
    shared.send("SET hot:page old");
    (1..CALLERS).for_each(|_| shared.expect("old"));
    shared.expect("OK");
    shared.check("PEXPIRE hot:page 1", "1");
    wait_until("it has expired", || node.connect().text("EXISTS hot:page") == "0");
    shared.send_raw(&reads);
    shared.expect("nil");
    (1..CALLERS).for_each(|_| shared.expect("old"));
    shared.check("SET hot:page new", "OK");
    shared.check("GET hot:page", "new");
}

/// Clients that share one connection among many callers may each hold the lease that the other waits for.
#[test]
fn a_waiting_get_does_not_delay_pipelined_commands() {
    let node = Node::start_with(&[("--rule", "hot: lease on lease-wait 10m lease-time 10m")]);
    let (mut one, mut other) = (node.connect(), node.connect());
    one.check("GET hot:a", "nil");
    other.check("GET hot:b", "nil");
    one.send("GET hot:b");
    other.send("GET hot:a");
    let mut third = node.connect();
    wait_until("both wait", || third.text("CACHE.STATS hot:").contains(r#""waits", 2"#));
    one.send("SET hot:a 1");
    one.expect("nil");
    one.expect("OK");
    other.expect("\"1\"");
    other.check("SET hot:b 2", "OK");
    third.check("MGET hot:a hot:b", r#"["1", "2"]"#);
    // A blocking command behind the GET keeps its own timeout.
    third.check("DEL hot:a", "1");
    third.check("GET hot:a", "nil");
    one.send("GET hot:a");
    wait_until("it waits", || third.text("CACHE.STATS hot:").contains(r#""waits", 3"#));
    one.send("BLPOP nothing 0.01");
    one.expect("nil");
    one.expect("nil");
}

#[test]
fn rules_load_from_files_and_flags_and_errors_name_the_line() {
    let mut node = Node::start_with(&[("--rule", "hot: lease on")]);
    node.check("CACHE.RULE LIST", r#"["hot:", ["lease", "on"]]"#);
    let toml = "[[rule]]\nprefix = \"hot:\"\nlease = true\nttl-jitter = \"20%\"\n\n[[rule]]\nprefix = \"cold:\"\nttl-jitter = 5\n";
    let launch = Launch::new().file("node.toml", toml);
    let args = format!("{}/node.toml --port {}", launch.folder().display(), launch.port());
    let node = launch.args(&args).node();
    let mut client = node.connect();
    client.check("CACHE.RULE GET hot:", r#"["lease", "on", "ttl-jitter", "20%"]"#);
    client.check("CACHE.RULE GET cold:", r#"["ttl-jitter", "5%"]"#);
    for (text, expected) in [
        ("[[rule]]\nlease = true\n", "node.toml:1: rule: a rule needs a prefix"),
        (
            "\n[[rule]]\nprefix = \"a\"\nleas = true\n",
            "node.toml:2: rule: found 'a leas yes': a rule has no field 'leas'",
        ),
        ("[[rule]]\nprefix = \"a\"\nttl-jitter = \"100%\"\n", "is too high"),
    ] {
        let ended = Launch::new().file("node.toml", text).args("node.toml").run();
        let output = format!("{}{}", ended.stdout, ended.stderr);
        assert!(!ended.status.success() && output.contains(expected), "{text}: {output}");
    }
}

#[test]
fn tables_for_one_prefix_merge_and_are_rewritten_as_one() {
    let text = "[[rule]]\nprefix = 'a:'\nlease = true\n[[rule]]\nprefix = 'a:'\nlease-wait = '2s'\n";
    let launch = Launch::new().file("node.toml", text);
    let file = launch.folder().join("node.toml");
    let args = format!("{} --port {}", file.display(), launch.port());
    let mut node = launch.args(&args).node();
    node.check("CACHE.RULE GET a:", r#"["lease", "on", "lease-wait", "2s"]"#);
    node.check("CACHE.RULE SET a: ttl-jitter 5%", "OK");
    node.check("CONFIG REWRITE", "OK");
    let written = std::fs::read_to_string(file).unwrap();
    assert_eq!(written.matches("[[rule]]").count(), 1, "{written}");
    assert!(written.contains("lease-wait") && written.contains("ttl-jitter"), "{written}");
}

/// Stops a node, and starts the next one in its folder with the same configuration.
fn restarted(mut node: Node, folder: &Path, config: &str) -> Node {
    node.terminate();
    node.wait_for_exit();
    let launch = Launch::new();
    let args = format!("{}/{config} --port {} --dir {}", folder.display(), launch.port(), folder.display());
    launch.args(&args).node()
}

#[test]
fn changed_rules_survive_a_restart() {
    let home = Launch::new().file("node.conf", "rule hot: lease on\nrule cold: ttl-jitter 5%\nrule old: warm off\n");
    let folder = home.folder().to_owned();
    let start = |config: &str| {
        let launch = Launch::new();
        let args = format!("{}/{config} --port {} --dir {}", folder.display(), launch.port(), folder.display());
        launch.args(&args).node()
    };
    let node = start("node.conf");
    let mut client = node.connect();
    client.check("CACHE.RULE SET hot: lease-wait 1s", "OK");
    client.check("CACHE.RULE SET new: lease on ttl-jitter 10%", "OK");
    client.check("CACHE.RULE DEL new: ttl-jitter", "1");
    client.check("CACHE.RULE DEL cold:", "1");
    client.check("CACHE.RULE DEL cold:", "0");
    client.check("CACHE.RULE SET old: warm off max-entries 7", "OK");
    let now = r#"["hot:", ["lease", "on", "lease-wait", "1s"], "new:", ["lease", "on"], "old:", ["warm", "off", "max-entries", "7"]]"#;
    client.check("CACHE.RULE LIST", now);
    let node = restarted(node, &folder, "node.conf");
    node.connect().check("CACHE.RULE LIST", now);
    // A rule that changes in the configuration later is newer than what clients did.
    let text = "rule hot: lease on\nrule cold: ttl-jitter 5%\nrule old: warm off max-entries 9\n";
    std::fs::write(folder.join("node.conf"), text).expect("the folder is there");
    let node = restarted(node, &folder, "node.conf");
    let now = now.replace('7', "9");
    node.connect().check("CACHE.RULE LIST", &now);
    // CONFIG REWRITE moves all of them to the file.
    node.connect().check("CONFIG REWRITE", "OK");
    let text = std::fs::read_to_string(folder.join("node.conf")).expect("it is there");
    let rules: Vec<&str> = text.lines().filter(|line| line.starts_with("rule ")).collect();
    assert_eq!(rules, ["rule hot: lease on lease-wait 1s", "rule new: lease on", "rule old: warm off max-entries 9"]);
    let saved = std::fs::read_to_string(folder.join("rules.saved")).expect("it is there");
    assert!(saved.lines().all(|line| line.starts_with('#')), "{saved}");
    node.connect().check("CACHE.RULE SET new: warm off", "OK");
    let node = restarted(node, &folder, "node.conf");
    node.connect().check(
        "CACHE.RULE LIST",
        &now.replace(r#""new:", ["lease", "on"]"#, r#""new:", ["lease", "on", "warm", "off"]"#),
    );
}

#[test]
fn a_rule_that_cannot_be_saved_is_refused() {
    let mut node = Node::start();
    let file = node.folder().join("rules.saved");
    node.check("CACHE.RULE SET jobs: evict off", "OK");
    // Not even root can write a file where a folder is.
    std::fs::remove_file(&file).unwrap();
    std::fs::create_dir(&file).unwrap();
    for line in ["CACHE.RULE SET hot: lease on", "CACHE.RULE SET jobs: warm off", "CACHE.RULE DEL jobs:"] {
        node.check_matches(line, "ERR the rule is unchanged, because rules.saved cannot be written *");
        node.check("CACHE.RULE LIST", r#"["jobs:", ["evict", "off"]]"#);
    }
    std::fs::remove_dir(&file).unwrap();
    node.check("CACHE.RULE SET hot: lease on", "OK");
    let saved = std::fs::read_to_string(&file).unwrap();
    assert!(saved.contains("evict off") && saved.contains("lease on") && !saved.contains("warm"), "{saved}");

    let launch = Launch::new().file("rules.saved", "another program's");
    let args = format!("--port {} --dir .", launch.port());
    let mut node = launch.args(&args).node();
    node.check_matches("CACHE.RULE SET hot: lease on", "ERR the rule is unchanged, * move it away*");
    node.check("CACHE.RULE LIST", "[]");
}

#[test]
fn a_removed_rule_does_not_return_from_the_nodes_own_files() {
    for setting in ["appendonly no", "appendonly yes"] {
        let home = Launch::new().file("node.conf", format!("{setting}\nrule old: evict off\nrule stays: warm off\n"));
        let folder = home.folder().to_owned();
        let args = format!("node.conf --port {} --dir .", home.port());
        let mut first = home.args(&args).node();
        first.check_all(&["CACHE.RULE SET gone: lease on", "SET k v", "SAVE"], "OK");
        first.check("CACHE.RULE DEL gone:", "1");
        first.check("CACHE.RULE SET old: warm off", "OK");
        first.send("SHUTDOWN NOSAVE");
        first.wait_for_exit();
        std::fs::write(folder.join("node.conf"), format!("{setting}\nrule stays: warm off\n")).unwrap();
        let launch = Launch::new();
        let args = format!("{0}/node.conf --port {1} --dir {0}", folder.display(), launch.port());
        let mut second = launch.args(&args).node();
        wait_until("it is loaded", || second.info_number("loading") == 0);
        second.check("GET k", "v");
        second.check("CACHE.RULE LIST", r#"["stays:", ["warm", "off"]]"#);
    }
}

#[test]
fn the_snapshot_of_another_node_brings_its_rules_before_its_keys() {
    let mut source = Node::start_with(&[("--rule", "jobs: evict off")]);
    source.check_all(&["CACHE.RULE SET page: lease on", "CACHE.RULE SET user: warm off"], "OK");
    let value = "x".repeat(10_000);
    for number in 0..1000 {
        let prefix = if number % 10 == 0 { "jobs" } else { "other" };
        source.check(&format!("SET {prefix}:{number} {value}"), "OK");
    }
    source.check("SAVE", "OK");
    let launch = Launch::new().file("dump.rdb", std::fs::read(source.folder().join("dump.rdb")).unwrap());
    let limits = "--maxmemory 5mb --maxmemory-policy allkeys-random --compress-values no";
    let args = format!("--port {} --dir . {limits} --rule page: ttl-jitter 5%", launch.port());
    let mut copy = launch.args(&args).node();
    wait_until("it is loaded", || copy.info_number("loading") == 0);
    let rules = r#"["jobs:", ["evict", "off"], "page:", ["ttl-jitter", "5%"], "user:", ["warm", "off"]]"#;
    copy.check("CACHE.RULE LIST", rules);
    wait_until("others are evicted", || copy.int("DBSIZE") < 1000);
    assert_eq!(copy.call("KEYS jobs:*").as_slice().unwrap().len(), 100);
}

#[test]
fn flags_add_to_the_rules_of_the_file() {
    let home = Launch::new().file("node.conf", "rule jobs: evict off\nrule hot: lease on\n");
    let config = "node.conf --rule hot: lease-wait 1s";
    let args = format!("{config} --port {} --dir .", home.port());
    let folder = home.folder().to_owned();
    // It owns the folder.
    let mut first = home.args(&args).node();
    let rules = r#"["hot:", ["lease", "on", "lease-wait", "1s"], "jobs:", ["evict", "off"]]"#;
    first.check("CACHE.RULE LIST", rules);
    // A change after a rewrite counts against the new file.
    first.check_all(&["CACHE.RULE SET new: warm off", "CONFIG REWRITE"], "OK");
    first.check("CACHE.RULE DEL new:", "1");
    first.terminate();
    first.wait_for_exit();
    let launch = Launch::new();
    let args = format!("{}/{config} --port {} --dir {}", folder.display(), launch.port(), folder.display());
    launch.args(&args).node().check("CACHE.RULE LIST", rules);
}

#[test]
fn markers_survive_restarts_and_rewrites() {
    for (config, text) in [
        ("node.conf", "rule a: absent-marker rails negative-ttl 1s\n"),
        ("node.toml", "[[rule]]\nprefix = 'a:'\nabsent-marker = 'rails'\nnegative-ttl = '1s'\n"),
    ] {
        let home = Launch::new().file(config, text);
        let folder = home.folder().to_owned();
        let launch = Launch::new();
        let args = format!("{}/{config} --port {} --dir {}", folder.display(), launch.port(), folder.display());
        let mut node = launch.args(&args).node();
        for line in ["CACHE.RULE SET b: absent-marker hex:000a20ff negative-ttl 1s", "CONFIG REWRITE"] {
            node.connect().check(line, "OK");
            node = restarted(node, &folder, config);
            let mut client = node.connect();
            client.check("CACHE.RULE GET a:", r#"["absent-marker", "rails", "negative-ttl", "1s"]"#);
            client.check("CACHE.RULE GET b:", r#"["absent-marker", "hex:000a20ff", "negative-ttl", "1s"]"#);
        }
    }
}

#[test]
fn soft_ttls_and_guards_survive_a_restart() {
    let home =
        Launch::new().file("node.conf", "rule hot: lease on soft-ttl 300ms\nrule item: guard item\nsave 3600 1\n");
    let folder = home.folder().to_owned();
    let launch = Launch::new();
    let args = format!("{}/node.conf --port {} --dir {}", folder.display(), launch.port(), folder.display());
    let node = launch.args(&args).node();
    let mut client = node.connect();
    for line in ["SET hot:1 v EX 600", "SET hot:2 v", "SET hot:lock v NX EX 600", "SET other v"] {
        client.check(line, "OK");
    }
    client.check("CACHE.GUARD RESERVE item 0.01 1000", "OK");
    client.check("CACHE.GUARD ADD item item:1", "1");
    wait_until("the values are stale", || client.call("GET hot:1") == client.call("GET nothing"));
    let node = restarted(node, &folder, "node.conf");
    let mut client = node.connect();
    client.check("DBSIZE", "4");
    client.check("CACHE.GUARD LIST", r#"["item"]"#);
    client.check_matches("CACHE.GUARD INFO item", "*16384*");
    client.check_range("TTL hot:1", 500..=600);
    client.check("TTL hot:2", "-1");
    client.check("MGET hot:1 hot:2", r#"["v", "v"]"#);
    // They are as old as before.
    client.check("GET hot:1", "nil");
    client.check("GET hot:2", "nil");
    client.check("GET hot:lock", "v");
    node.connect().check("GET hot:1", "v");
}

/// Keys tagged per pipeline.
const TAGGED_AT_ONCE: usize = 1000;

/// `LARDER_TAGGED_KEYS=1000000` sets the number of keys. Prints the time to invalidate them.
#[test]
fn one_command_invalidates_a_large_tag() {
    let keys: usize = std::env::var("LARDER_TAGGED_KEYS").map_or(50_000, |keys| keys.parse().expect("a number"));
    let node = Node::start();
    let mut client = node.connect();
    for from in (0..keys).step_by(TAGGED_AT_ONCE) {
        let lines = (from..from + TAGGED_AT_ONCE).map(|key| format!("CACHE.SET page:{key} value TAGS 1 shop\r\n"));
        client.send_raw(lines.collect::<String>());
        (0..TAGGED_AT_ONCE).for_each(|_| client.expect("OK"));
    }
    client.check("DBSIZE", &keys.to_string());
    let mut other = node.connect();
    let (mut longest, mut random) = (Duration::ZERO, Random::new(seed()));
    let begin = Instant::now();
    client.check("CACHE.INVALIDATE shop", &keys.to_string());
    let took = begin.elapsed();
    // No key is readable, although few have been swept yet.
    for _ in 0..1000 {
        let begin = Instant::now();
        other.check(&format!("GET page:{}", random.below(keys)), "nil");
        longest = longest.max(begin.elapsed());
    }
    client.check("DBSIZE", "0");
    println!("{keys} keys were invalidated in {took:.1?}; the slowest GET afterwards took {longest:.1?}");
}
