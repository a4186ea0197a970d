//! A cache-aside application in front of a model database. It checks each read, and counts what its users would notice.
//!
//! Each worker has rows and sessions of its own, and repeats an invalidation until it is acknowledged. So it knows exactly
//! what a read may return, and whether the cache should have had the key.

use crate::cluster::load::pause;
use larder_client::connection::{Connection, Options};
use larder_client::resp::Reply;
use larder_client::slot;
use larder_testing::Random;
use larder_tests::cluster::WAIT_MAX;
use larder_tests::render;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, RwLock};
use std::time::{Duration, Instant, UNIX_EPOCH};

pub const WORKERS: usize = 2;
pub const GUARD: &str = "rows";
pub const ROW_PREFIX: &str = "cache:row:";

/// The marker of the shipped rule.
pub const ABSENT: &str = "(none)";

const ROWS: usize = 120;
const GROUPS: usize = 12;
const SESSIONS: usize = 10;

/// How many commands of a key explain an incident.
const HISTORY_MAX: usize = 12;

/// Shorter than many events, so that a file's TTLs end before it is loaded.
const SESSION_TTL: Duration = Duration::from_secs(4);

/// What the workers and the test share.
#[derive(Default)]
pub struct Shared {
    /// The nodes that get new connections, as behind a load balancer.
    pub in_service: Mutex<Vec<SocketAddr>>,
    /// Workers hold it for each step, so that the test can pause them.
    pub turn: RwLock<()>,
    /// The keys of the rows that exist.
    pub existing: Mutex<BTreeSet<String>>,
    /// Counts the crashes, after which a miss is no fault.
    pub crashes: AtomicU64,
    pub is_recovering: AtomicBool,
    pub is_over: AtomicBool,
    pub steps: [AtomicU64; WORKERS],
    pub incidents: Mutex<Incidents>,
}

/// What users have noticed.
#[derive(Debug, Default)]
pub struct Incidents {
    pub errors: Vec<String>,
    /// Keys that the cache should have had.
    pub misses: Vec<String>,
    /// Values and absences that an acknowledged change had replaced.
    pub stale_reads: Vec<String>,
}

struct Row {
    key: String,
    version: Option<u64>,
    /// The number of crashes when it was cached.
    cached_at: Option<u64>,
}

/// A logged-in session: until when its TTL lasts at least, and the number of crashes when it was last seen.
#[derive(Clone, Copy)]
struct Login {
    until: Instant,
    seen_at: u64,
}

pub struct Worker<'a> {
    number: usize,
    shared: &'a Shared,
    random: Random,
    /// The first worker sends everything to one node. The others follow redirections.
    follows_redirections: bool,
    connections: BTreeMap<SocketAddr, Connection>,
    nodes_by_slot: BTreeMap<u16, SocketAddr>,
    rows: Vec<Row>,
    last_version: u64,
    sessions: [Option<Login>; SESSIONS],
    /// The value of the counter, and the number of crashes when it was known.
    counter: Option<(i64, u64)>,
    /// The last commands for each key and tag, with their times, nodes and replies.
    history: BTreeMap<String, VecDeque<String>>,
}

impl<'a> Worker<'a> {
    /// Creates the worker with its rows, two thirds of which exist.
    pub fn new(number: usize, seed: u64, shared: &'a Shared) -> Worker<'a> {
        let row = |id| Row {
            key: format!("{ROW_PREFIX}{number}:{id}"),
            version: (id % 3 != 0).then_some(0),
            cached_at: None,
        };
        let rows: Vec<Row> = (0..ROWS).map(row).collect();
        let existing = rows.iter().filter(|row| row.version.is_some());
        shared.existing.lock().unwrap().extend(existing.map(|row| row.key.clone()));
        Worker {
            number,
            shared,
            random: Random::new(seed + number as u64),
            follows_redirections: number > 0,
            connections: BTreeMap::new(),
            nodes_by_slot: BTreeMap::new(),
            rows,
            last_version: 0,
            sessions: [None; SESSIONS],
            counter: None,
            history: BTreeMap::new(),
        }
    }

    pub fn run(mut self) {
        while !self.shared.is_over.load(Relaxed) {
            let turn = self.shared.turn.read().unwrap();
            let (id, session) = (self.random.below(ROWS), self.random.below(SESSIONS));
            match self.random.below(100) {
                0..4 => self.change_row(id, true),
                4..6 => self.change_row(id, false),
                6 if self.random.once_in(3) => self.change_group(id % GROUPS),
                7 => self.log_out(session),
                8..30 => self.use_session(session),
                30..35 => self.read_unknown_row(),
                35..45 if !self.follows_redirections => self.count(),
                _ => self.read_row(id),
            }
            drop(turn);
            self.shared.steps[self.number].fetch_add(1, Relaxed);
            pause();
        }
    }

    fn crashes(&self) -> u64 {
        self.shared.crashes.load(Relaxed)
    }

    fn note_stale(&self, text: String) {
        self.shared.incidents.lock().unwrap().stale_reads.push(text);
    }

    /// Notes a miss of a key that was there after this many crashes.
    fn note_miss(&self, key: &str, seen_at: u64) {
        if !self.shared.is_recovering.load(Relaxed) && seen_at == self.crashes() {
            self.shared.incidents.lock().unwrap().misses.push(key.to_owned());
            self.print_history(key);
            if let Some(id) = self.rows.iter().position(|row| row.key == key) {
                self.print_history(&self.tag(id % GROUPS));
            }
        }
    }

    fn print_history(&self, name: &str) {
        for line in self.history.get(name).into_iter().flatten() {
            eprintln!("{line}");
        }
    }

    /// Adds to the history of a key or tag. Times are minutes and seconds, as in the logs of nodes.
    fn remember(&mut self, name: &str, event: &str) {
        let now = UNIX_EPOCH.elapsed().unwrap();
        let (minutes, seconds) = (now.as_secs() / 60 % 60, now.as_secs_f64() % 60.0);
        let lines = self.history.entry(name.to_owned()).or_default();
        if lines.len() == HISTORY_MAX {
            lines.pop_front();
        }
        lines.push_back(format!("{minutes:02}:{seconds:06.3} {event}"));
    }

    fn read_row(&mut self, id: usize) {
        let (key, crashes) = (self.rows[id].key.clone(), self.crashes());
        let value = self.rows[id].version.map_or(ABSENT.to_owned(), |version| format!("v{version}"));
        let Some(reply) = self.call(&["GET", &key]) else { return };
        if let Some(found) = reply.as_bytes() {
            if found != value.as_bytes() {
                self.note_stale(format!("{key} is {}, not {value}", found.escape_ascii()));
            }
            return;
        }
        if let Some(cached_at) = self.rows[id].cached_at {
            self.note_miss(&key, cached_at);
        }
        let tag = self.tag(id % GROUPS);
        let filled = self.call(&["CACHE.SET", &key, &value, "EX", "3600", "TAGS", "1", &tag]);
        self.rows[id].cached_at = filled.map(|_| crashes);
    }

    /// Asks for a row that has never existed, which the guard keeps from the database.
    fn read_unknown_row(&mut self) {
        let (key, crashes) = (format!("{ROW_PREFIX}unknown:{}", self.random.next()), self.crashes());
        if self.call(&["GET", &key]) == Some(Reply::Null) {
            self.note_miss(&key, crashes);
            self.call(&["SET", &key, ABSENT]);
        }
    }

    /// Creates, updates or deletes a row.
    fn change_row(&mut self, id: usize, exists: bool) {
        let key = self.rows[id].key.clone();
        let is_new = exists && self.rows[id].version.is_none();
        self.last_version += 1;
        self.rows[id].version = exists.then_some(self.last_version);
        self.rows[id].cached_at = None;
        if is_new {
            self.shared.existing.lock().unwrap().insert(key.clone());
            self.insist(&["CACHE.GUARD", "ADD", GUARD, &key]);
        }
        self.insist(&["DEL", &key]);
    }

    fn change_group(&mut self, group: usize) {
        self.last_version += 1;
        for row in self.rows.iter_mut().skip(group).step_by(GROUPS) {
            row.version = row.version.map(|_| self.last_version);
            row.cached_at = None;
        }
        self.insist(&["CACHE.INVALIDATE", &self.tag(group)]);
    }

    fn tag(&self, group: usize) -> String {
        format!("group:{}:{group}", self.number)
    }

    fn session_key(&self, session: usize) -> String {
        format!("session:{}:{session}", self.number)
    }

    /// Renews a session, or logs in again.
    fn use_session(&mut self, session: usize) {
        let (key, ttl) = (self.session_key(session), SESSION_TTL.as_millis().to_string());
        let renewed = Login { until: Instant::now() + SESSION_TTL, seen_at: self.crashes() };
        let Some(reply) = self.call(&["PEXPIRE", &key, &ttl]) else { return };
        match (self.sessions[session], reply.as_int()) {
            (None, Some(1)) => self.note_stale(format!("the logout of {key} is undone")),
            (Some(login), Some(0)) if Instant::now() < login.until => self.note_miss(&key, login.seen_at),
            _ => {}
        }
        if reply.as_int() == Some(0) {
            self.insist(&["SET", &key, "user", "PX", &ttl]);
        }
        self.sessions[session] = Some(renewed);
    }

    fn log_out(&mut self, session: usize) {
        self.insist(&["DEL", &self.session_key(session)]);
        self.sessions[session] = None;
    }

    fn count(&mut self) {
        let crashes = self.crashes();
        let counted = self.call(&["INCR", "visits"]).and_then(|reply| reply.as_int());
        if let (Some((before, seen_at)), Some(now)) = (self.counter, counted)
            && now != before + 1
        {
            // A counter is kept, so a crash takes it back to a snapshot. Nothing else may.
            self.note_miss(&format!("visits, which is {now} after {before}"), seen_at);
        }
        self.counter = counted.map(|now| (now, crashes));
    }

    /// Repeats a command until it is acknowledged.
    fn insist(&mut self, words: &[&str]) {
        let until = Instant::now() + 2 * WAIT_MAX;
        while self.call(words).is_none() && !self.shared.is_over.load(Relaxed) {
            assert!(Instant::now() < until, "{words:?} keeps failing");
        }
    }

    /// Sends a command. `None` after an error, which is noted.
    fn call(&mut self, words: &[&str]) -> Option<Reply> {
        let result = self.send(words);
        if let Err(error) = &result {
            self.shared.incidents.lock().unwrap().errors.push(format!("{words:?}: {error}"));
            std::thread::sleep(Duration::from_millis(20));
        }
        result.ok()
    }

    fn send(&mut self, words: &[&str]) -> Result<Reply, String> {
        let key = if words[0] == "CACHE.GUARD" { words[3] } else { words[1] };
        let slot = slot::of(key.as_bytes()).number();
        for _ in 0..5 {
            let in_service = self.shared.in_service.lock().unwrap().clone();
            let any = in_service[self.random.below(in_service.len())];
            let address = self.nodes_by_slot.get(&slot).copied().unwrap_or(any);
            let result = self.exchange(address, words);
            self.remember(key, &format!("{address} {words:?}: {:?}", result.as_ref().map(render)));
            match result {
                Ok(Reply::Error(text)) => {
                    let text = String::from_utf8_lossy(&text).into_owned();
                    let target = text.strip_prefix("MOVED ").and_then(|rest| rest.split(' ').nth(1)?.parse().ok());
                    self.nodes_by_slot.remove(&slot);
                    self.nodes_by_slot.insert(slot, target.ok_or(format!("{address}: {text}"))?);
                }
                Ok(reply) => return Ok(reply),
                Err(error) => {
                    self.connections.remove(&address);
                    self.nodes_by_slot.retain(|_, node| *node != address);
                    // Cluster clients ask for the topology again when a node that they remember is gone.
                    if !self.follows_redirections || in_service.contains(&address) {
                        return Err(format!("{address}: {error}"));
                    }
                }
            }
        }
        Err("too many redirections".to_owned())
    }

    fn exchange(&mut self, address: SocketAddr, words: &[&str]) -> Result<Reply, larder_client::connection::Error> {
        // A pool drops the connections to a node that has left the service, before that returns.
        let in_service = self.shared.in_service.lock().unwrap().clone();
        self.connections.retain(|node, _| in_service.contains(node) || *node == address);
        if !self.connections.contains_key(&address) {
            let options = || Options { read_timeout: Some(WAIT_MAX), ..Options::default() };
            let mut connection = Connection::open_with(address, options())?;
            if !self.follows_redirections {
                let setting = connection.call(&["CONFIG", "GET", "forward-port"])?;
                if render(&setting).starts_with("LOADING the node has not joined") {
                    return Err(std::io::Error::other(render(&setting)).into());
                }
                let port = setting.as_slice().and_then(|pair| render(&pair[1]).trim_matches('"').parse().ok());
                connection = Connection::open_with(SocketAddr::new(address.ip(), port.unwrap()), options())?;
            }
            self.connections.insert(address, connection);
        }
        self.connections.get_mut(&address).expect("it is open").call(words)
    }
}
