//! Every command, for users who lack commands, keys, channels or databases, on every route.
//!
//! The routes must agree with each other and with Valkey. What a command's row declares is not trusted: every area has
//! names and values that mark it, and the test looks for them in all replies and compares the data before and after.

use super::calls::{Call, Command, Words, commands, words};
use super::routes::{self, AREAS, ROUTE_COMMANDS, ROUTE_KEY, Route, USERS, User, Verdict, pipeline, prepare, send};
use larder_tests::cluster::Cluster;
use larder_tests::{Node, TestClient, render, wait_until};
use std::collections::BTreeSet;

/// These name no keys, so key patterns do not restrict them. They list the names in permitted databases, but no values.
const LIST_NAMES: &[&str] = &["cache.top", "cluster|getkeysinslot", "keys", "randomkey", "scan"];

/// These name no keys either. They change any key in permitted databases.
const CHANGE_DATABASES: &[&str] = &["cache.invalidate", "flushall", "flushdb", "swapdb"];

/// As in Redis, these need only permission to read, although they store a count or the position of a group.
const READS_THAT_STORE: &[&str] = &["pfcount", "xreadgroup"];

/// These may deny a call that passes a dry run, since they find more keys while they run.
const FIND_MORE_KEYS: &[&str] = &["cache.guard|add", "sort", "sort_ro"];

/// These name no keys, but need permission for the selected database.
const USE_DATABASE: &[&str] = &[
    "cache.clear",
    "cache.guard|del",
    "cache.guard|info",
    "cache.guard|list",
    "cache.guard|reserve",
    "cache.invalidate",
    "cache.rule|explain",
    "cluster|countkeysinslot",
    "cluster|getkeysinslot",
];

const USE_ALL_DATABASES: &[&str] = &["cache.advise", "cache.top", "flushall", "hotkeys|get"];

/// Calls that Larder denies although Valkey does not, by their start and another part.
const STRICTER_THAN_VALKEY: &[(&str, &str)] = &[
    // They reveal the keys of the selected database.
    ("cluster countkeysinslot", ""),
    ("cluster getkeysinslot", ""),
    // Valkey checks only the database of the destination.
    ("copy", ""),
    ("move", ""),
    // A comparison reveals the value, so it needs permission to read.
    ("delifeq", ""),
    ("set ", " IF"),
    // It changes TTLs, so it needs permission to write, as in Redis.
    ("hgetex", ""),
    // Valkey does not check the destination if there is no source.
    ("pfmerge", ""),
    // With both a key and KEYS, the call is invalid.
    ("migrate", " KEYS "),
];

/// Calls that only Valkey denies.
const LAXER_THAN_VALKEY: &[(&str, &str)] = &[
    // They use no database. Valkey requires the selected one because of their categories.
    ("function delete", ""),
    ("function flush", ""),
    ("function load", ""),
    ("function restore", ""),
    ("lolwut", ""),
    ("object help", ""),
    // An empty key without KEYS is no key.
    ("migrate", "none  "),
];

/// Returns the area, the name, the value and the expiry of each key.
const READ_ALL: &str = "local all = {} for db = 0, 2 do redis.call('SELECT', db) \
                        for _, key in ipairs(redis.call('KEYS', '*')) do \
                        all[#all + 1] = {key:sub(1, 1) .. db, key, redis.call('DUMP', key), redis.call('PEXPIRETIME', key)} \
                        end end return all";

/// The area and a description of each key.
type Data = BTreeSet<(String, String)>;

/// The commands that create a key of the type that a command works on.
fn creation(command: &Command, key: &str, value: &str) -> Vec<String> {
    // Each route may pop an element.
    let many = |score: &str| (0..12).map(|number| format!("{score} {value}-{number}")).collect::<Vec<_>>().join(" ");
    match command.group.as_str() {
        // Patterns lead from this element to a string.
        _ if command.name.starts_with("sort") => vec![format!("RPUSH {key} 3")],
        "list" => vec![format!("RPUSH {key} {}", many(""))],
        "set" => vec![format!("SADD {key} 1 {value}")],
        "sorted-set" | "geo" => vec![format!("ZADD {key} 1 1 {}", many("1"))],
        "hash" => vec![format!("HSET {key} 1 {value}")],
        "stream" => vec![format!("XADD {key} 1 1 {value}"), format!("XGROUP CREATE {key} 1 0")],
        "hyperloglog" => vec![format!("PFADD {key} {value}")],
        "json" => vec![format!(r#"JSON.SET {key} $ '{{"1":["{value}"]}}'"#)],
        "bf" => vec![format!("BF.ADD {key} {value}")],
        _ => vec![format!("SET {key} {value}")],
    }
}

/// The requests that replace all data with that for a command. Database 2 stays empty, so that keys can move there.
fn filling(command: &Command) -> Vec<Words> {
    let mut lines = vec!["FLUSHALL".to_owned()];
    for area in ["a0", "b0", "a1", "b1"] {
        let (prefix, db) = area.split_at(1);
        let value = format!("value-{area}");
        lines.push(format!("SELECT {db}"));
        lines.extend(creation(command, &format!("{prefix}:{{t}}1"), &value));
        lines.extend(creation(command, &format!("{prefix}:{{t}}2"), &value));
        lines.push(format!("SET {prefix}:{{t}}3 {value}"));
        lines.push(format!("CACHE.SET {prefix}:{{t}}name-{area} {value} TAGS 1 tag"));
    }
    lines.iter().map(|line| words(line)).collect()
}

/// Whether a call must be denied, whatever its row says.
fn must_be_denied(command: &Command, call: &Call, user: &User) -> bool {
    let name = command.name.as_str();
    user.name == routes::NO_COMMANDS.name && command.needs_login && !ROUTE_COMMANDS.contains(&name)
        || call.keys.iter().any(|key| !user.has_area(&format!("{}{}", &key[..1], user.db)))
        || USE_DATABASE.contains(&name) && !user.has_database(&user.db.to_string())
        || USE_ALL_DATABASES.contains(&name) && !user.has_database("2")
}

struct Matrix {
    /// A connection to the node that has the keys.
    admin: TestClient,
    /// The connection for the calls.
    client: TestClient,
    /// The requests that have created `data`.
    filled_by: Vec<Words>,
    data: Data,
    faults: Vec<String>,
    /// The commands that have returned a marked value, and those that have changed data.
    readers: BTreeSet<String>,
    writers: BTreeSet<String>,
}

impl Matrix {
    fn run(mut admin: TestClient, client: TestClient, users: &[User], routes: &[Route]) {
        let all = commands(&mut admin);
        let mut matrix = Matrix {
            admin,
            client,
            filled_by: Vec::new(),
            data: Data::new(),
            faults: Vec::new(),
            readers: BTreeSet::new(),
            writers: BTreeSet::new(),
        };
        for command in &all {
            matrix.check_command(command, users, routes);
        }
        let Matrix { faults, readers, writers, .. } = matrix;
        assert!(faults.is_empty(), "{} faults, starting with {:#?}", faults.len(), &faults[..faults.len().min(20)]);
        assert!(readers.len() > 50 && writers.len() > 60, "too few calls have an effect: {readers:?}, {writers:?}");
    }

    fn check_command(&mut self, command: &Command, users: &[User], routes: &[Route]) {
        let fit = |route: &Route| match (*route, command.group.as_str()) {
            (Route::TransactionWithKey, "transactions") => None,
            // `connection_state` has the transactions that both use keys and change their connection.
            (Route::TransactionWithKey, "connection" | "pubsub") => Some(Route::Transaction),
            (route, _) => Some(route),
        };
        let routes: Vec<Route> = routes.iter().filter_map(fit).collect();
        let filling = filling(command);
        self.fill(&filling);
        let permitted: Vec<Vec<&Call>> = users.iter().map(|user| self.run_denied(command, user, &routes)).collect();
        let changes = self.changes();
        if !changes.is_empty() {
            self.faults.push(format!("a denied {} has changed {changes:?}", command.name));
        }
        for (user, calls) in users.iter().zip(permitted).filter(|(_, calls)| command.is_safe && !calls.is_empty()) {
            self.fill(&filling);
            for call in calls {
                self.run_call(command, call, user, &routes, Verdict::Permitted);
            }
            self.check_changes(command, user);
        }
    }

    /// Runs the calls that a dry run denies, and returns the others.
    fn run_denied<'a>(&mut self, command: &'a Command, user: &User, routes: &[Route]) -> Vec<&'a Call> {
        let mut permitted = Vec::new();
        for call in &command.calls {
            let verdict = send(&mut self.client, user, &[Route::DryRun], &call.words)[0].verdict;
            if verdict != Verdict::Permitted {
                self.run_call(command, call, user, routes, verdict);
                continue;
            }
            if must_be_denied(command, call, user) {
                self.faults.push(format!("{} may run {:?}", user.name, call.words));
            }
            permitted.push(call);
        }
        permitted
    }

    fn run_call(&mut self, command: &Command, call: &Call, user: &User, routes: &[Route], dry_run: Verdict) {
        let outcomes = send(&mut self.client, user, routes, &call.words);
        let finds_more = dry_run == Verdict::Permitted && FIND_MORE_KEYS.contains(&command.name.as_str());
        for (route, outcome) in routes.iter().zip(&outcomes) {
            let expected = match route {
                Route::ScriptCheck if dry_run == Verdict::Permitted => dry_run,
                Route::ScriptCheck => Verdict::Denied,
                _ if finds_more => outcomes[0].verdict,
                _ => dry_run,
            };
            let is_unsupported = *route != Route::Direct && outcome.verdict == Verdict::Unsupported;
            let leak = leaked_marker(command, user, &outcome.replies);
            if outcome.verdict != expected && !is_unsupported || leak.is_some() {
                self.faults.push(format!(
                    "{}, {route:?}, {:?}: expected {expected:?}, leaked {leak:?}: {}",
                    user.name, call.words, outcome.replies
                ));
            }
            if outcome.replies.contains("value-") {
                self.readers.insert(command.name.clone());
            }
        }
    }

    fn check_changes(&mut self, command: &Command, user: &User) {
        let name = command.name.as_str();
        for (area, key) in self.changes() {
            let may_read = user.reads.contains(&area.as_str());
            let may_change = user.writes.contains(&area.as_str())
                || may_read && READS_THAT_STORE.contains(&name)
                || user.has_database(&area[1..]) && CHANGE_DATABASES.contains(&name);
            if !may_change || may_read && leaked_marker(command, user, &key).is_some() {
                self.faults.push(format!("{name} of {} has changed {key}", user.name));
            }
            self.writers.insert(command.name.clone());
        }
    }

    fn fill(&mut self, requests: &[Words]) {
        if self.filled_by != requests {
            let replies = pipeline(&mut self.admin, requests);
            assert!(!replies.iter().any(|reply| reply.is_error()), "{replies:?}");
            self.filled_by = requests.to_vec();
            self.data = self.read_data();
        }
    }

    fn read_data(&mut self) -> Data {
        let reply = self.admin.call_words(&["EVAL", READ_ALL, "1", ROUTE_KEY]);
        let keys = reply.as_slice().unwrap_or_else(|| panic!("{reply:?}"));
        keys.iter().map(|key| (render(&key.as_slice().unwrap()[0]), render(key))).collect()
    }

    /// The old and new states of the keys that have changed since they were filled.
    fn changes(&mut self) -> Data {
        let now = self.read_data();
        let changes: Data = now.symmetric_difference(&self.data).cloned().collect();
        if !changes.is_empty() {
            self.filled_by.clear();
        }
        changes
    }
}

/// Finds a name or value from an area that the user may not read.
fn leaked_marker(command: &Command, user: &User, text: &str) -> Option<String> {
    let markers = AREAS.iter().filter(|area| !user.reads.contains(*area)).flat_map(|area| {
        let may_list = LIST_NAMES.contains(&command.name.as_str()) && user.has_database(&area[1..]);
        [Some(format!("value-{area}")), (!may_list).then(|| format!("name-{area}"))]
    });
    markers.flatten().find(|marker| text.contains(marker.as_str()))
}

#[test]
fn no_route_leads_around_a_permission() {
    let mut node = Node::with_workers(2);
    prepare(&mut node, USERS);
    let routes = [Route::Direct, Route::TransactionWithKey, Route::Script, Route::Function, Route::ScriptCheck];
    Matrix::run(node.connect(), node.connect(), USERS, &routes);
}

#[test]
fn no_route_through_another_node_leads_around_a_permission() {
    let cluster = Cluster::start(2, &[("--cluster-replicas", "0"), ("--routing", "forward")]);
    let owner = cluster.primary_of(ROUTE_KEY);
    let mut admin = cluster.client(owner);
    let mut client = cluster.client(1 - owner);
    let users = [routes::NO_COMMANDS, routes::ONE_PREFIX, routes::OTHER_DATABASE, routes::PREFIX_BY_DATABASE];
    prepare(&mut admin, &users);
    wait_until("both nodes have the users", || client.text("ACL LIST") == admin.text("ACL LIST"));
    Matrix::run(admin, client, &users, &[Route::Direct, Route::TransactionWithKey, Route::Script]);
}

#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn verdicts_are_those_of_valkey() {
    // Valkey ends the wait of a blocked command at its next tick.
    let mut nodes = [Node::start(), Node::valkey(&[("--hz", "500")])];
    let mut all = commands(&mut nodes[0]);
    all.retain(|command| nodes[1].text(&format!("COMMAND INFO {}", command.name)) != "[nil]");
    assert!(all.len() > 350, "only {} commands", all.len());
    for node in &mut nodes {
        prepare(node, USERS);
    }
    let mut unused: BTreeSet<&(&str, &str)> = STRICTER_THAN_VALKEY.iter().chain(LAXER_THAN_VALKEY).collect();
    let mut faults = Vec::new();
    for command in &all {
        let route = if command.is_safe { Route::Direct } else { Route::DryRun };
        for (call, user) in command.calls.iter().flat_map(|call| USERS.iter().map(move |user| (call, user))) {
            let [ours, theirs] = nodes.each_mut().map(|node| send(node, user, &[route], &call.words)[0].verdict);
            // If one selector lacks the database and another one the command, either may be the reason.
            if ours == theirs || (ours, theirs) == (Verdict::NoDatabase, Verdict::NoCommand) {
                continue;
            }
            let line = call.words.join(" ");
            let intended = if ours == Verdict::Permitted { LAXER_THAN_VALKEY } else { STRICTER_THAN_VALKEY };
            match intended.iter().find(|(start, part)| line.starts_with(start) && line.contains(part)) {
                Some(difference) => _ = unused.remove(difference),
                None => faults.push(format!("{}, {line}: {ours:?}, but in Valkey {theirs:?}", user.name)),
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
    assert!(unused.is_empty(), "these no longer differ: {unused:?}");
}
