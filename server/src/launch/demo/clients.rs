//! Cache-aside clients and their simulated database.
//!
//! A client sends GET. After a miss, it queries the database and sends SET. It knows nothing of rules or clusters. It
//! repeats a request that fails, so an outage shows as a long GET, and every query stands for a miss.

use super::harness::{DemoError, Harness, in_parallel, join};
use super::nodes::accepted;
use super::report::Measurement;
use larder_base::digest;
use larder_wire::connection::{Connection, Error};
use larder_wire::resp::{Reply, encode_request};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

/// The database has the rows with ids below this.
pub const ROWS: u64 = 1000;
pub const PREFIX: &str = "product:";

/// When the event of a round begins.
pub const EVENT_AT: Duration = Duration::from_secs(2);

/// How long clients run at least after the event has ended, so that a slow machine does not hide its misses.
const AFTERMATH: Duration = Duration::from_secs(2);

/// Chooses the node for a key.
pub type Router<'a> = &'a (dyn Fn(&str) -> SocketAddr + Sync);

/// What the clients of a round do.
#[derive(Clone, Copy)]
pub struct Workload {
    pub clients: usize,
    pub duration: Duration,
    /// The pause between two reads of a client.
    pub pause: Duration,
    /// How long the database takes to answer.
    pub query: Duration,
    pub ttl: Duration,
    /// The id to read, from a random number and the time since the start.
    pub choose_id: fn(u64, Duration) -> u64,
    /// What clients store for a row that does not exist.
    pub absent_marker: Option<&'static str>,
}

impl Workload {
    /// Stores all rows in the cache at once.
    pub fn fill(&self, harness: &Harness, router: Router<'_>) -> Result<(), DemoError> {
        let mut batches: BTreeMap<SocketAddr, Vec<[String; 5]>> = BTreeMap::new();
        for id in 0..ROWS {
            batches.entry(router(&key_of(id))).or_default().extend(self.set_request(id));
        }
        for (address, batch) in batches {
            harness.retry(|| {
                let replies = Connection::open(address)?.pipeline::<String>(&batch)?;
                replies.into_iter().try_for_each(|reply| accepted(reply).map(drop))
            })?;
        }
        Ok(())
    }

    /// Runs each client on its own connections, and calls `event` at [`EVENT_AT`].
    pub fn run(
        &self,
        harness: &Harness,
        router: Router<'_>,
        event: impl FnOnce() -> Result<(), DemoError>,
    ) -> Result<Measurement, DemoError> {
        let start = Instant::now();
        let end = OnceLock::new();
        let client = |number: usize| self.run_client(harness, router, number, start, &end);
        thread::scope(|scope| {
            let clients = scope.spawn(|| in_parallel(0..self.clients, client));
            let outcome = harness.sleep_until(start + EVENT_AT).and_then(|()| event());
            let duration =
                if outcome.is_ok() { self.duration.max(start.elapsed() + AFTERMATH) } else { Duration::ZERO };
            end.get_or_init(|| start + duration);
            outcome?;
            let mut total = Measurement { duration, ..Measurement::default() };
            for part in join(clients)? {
                total.gets += part.gets;
                total.longest_get = total.longest_get.max(part.longest_get);
                total.queries.extend(part.queries);
            }
            Ok(total)
        })
    }

    fn run_client(
        &self,
        harness: &Harness,
        router: Router<'_>,
        number: usize,
        start: Instant,
        end: &OnceLock<Instant>,
    ) -> Result<Measurement, DemoError> {
        let mut connections: BTreeMap<SocketAddr, Connection> = BTreeMap::new();
        let mut call = |address: SocketAddr, request: &[String]| {
            harness.retry(|| {
                let mut connection = connections.remove(&address).map_or_else(|| Connection::open(address), Ok)?;
                let reply = connection.call(request)?;
                connections.insert(address, connection);
                accepted(reply)
            })
        };
        let mut measured = Measurement::default();
        // Each round reads the same sequence of ids.
        let mut random = number as u64;
        while end.get().is_none_or(|end| Instant::now() < *end) {
            harness.check()?;
            let id = self.next_id(&mut random, start);
            let key = key_of(id);
            let address = router(&key);
            let sent = Instant::now();
            let reply = call(address, &["GET".to_owned(), key])?;
            measured.count_get(sent.elapsed());
            if reply == Reply::Null {
                measured.queries.push(start.elapsed());
                thread::sleep(self.query);
                if let Some(request) = self.set_request(id) {
                    call(address, &request)?;
                }
            }
            thread::sleep(self.pause);
        }
        Ok(measured)
    }

    /// Runs all clients on one connection, as the event loop of Node.js or asyncio does.
    pub fn run_multiplexed(&self, harness: &Harness, address: SocketAddr) -> Result<Measurement, DemoError> {
        let mut connection = Connection::open(address)?;
        let mut measured = Measurement { duration: self.duration, ..Measurement::default() };
        let mut random = 0;
        let start = Instant::now();
        // When clients read next, and when queries end. Both are in order, as all pauses and all queries are equally long.
        let mut reads = VecDeque::from(vec![start; self.clients]);
        let mut loads: VecDeque<(Instant, u64)> = VecDeque::new();
        // The requests without a reply: when a GET was sent and its id, or `None` for a SET.
        let mut pending: VecDeque<Option<(Instant, u64)>> = VecDeque::new();
        while !(reads.is_empty() && loads.is_empty() && pending.is_empty()) {
            harness.check()?;
            let now = Instant::now();
            let mut requests = Vec::new();
            while reads.pop_front_if(|due| *due <= now).is_some() {
                if now < start + self.duration {
                    let id = self.next_id(&mut random, start);
                    encode_request(&["GET", key_of(id).as_str()], &mut requests);
                    pending.push_back(Some((now, id)));
                }
            }
            while let Some((_, id)) = loads.pop_front_if(|load| load.0 <= now) {
                if let Some(request) = self.set_request(id) {
                    encode_request(&request, &mut requests);
                    pending.push_back(None);
                } else {
                    reads.push_back(now + self.pause);
                }
            }
            connection.send_raw(&requests)?;
            let next = reads.front().copied().into_iter().chain(loads.front().map(|load| load.0)).min();
            let timeout = next.map_or(self.query, |next| next.saturating_duration_since(now));
            connection.set_read_timeout(Some(timeout.max(Duration::from_millis(1))))?;
            let reply = match connection.receive() {
                Err(Error::TimedOut) => continue,
                reply => accepted(reply?)?,
            };
            let now = Instant::now();
            if let Some((sent, id)) = pending.pop_front().flatten() {
                measured.count_get(now - sent);
                if reply == Reply::Null {
                    measured.queries.push(now - start);
                    loads.push_back((now + self.query, id));
                    continue;
                }
            }
            reads.push_back(now + self.pause);
        }
        Ok(measured)
    }

    fn next_id(&self, random: &mut u64, start: Instant) -> u64 {
        *random = digest::of(&random.to_le_bytes());
        (self.choose_id)(*random, start.elapsed())
    }

    /// The SET that follows a query, if there is something to store.
    fn set_request(&self, id: u64) -> Option<[String; 5]> {
        let value = if id < ROWS { "the result of the query" } else { self.absent_marker? };
        Some(["SET".to_owned(), key_of(id), value.to_owned(), "PX".to_owned(), self.ttl.as_millis().to_string()])
    }
}

pub fn key_of(id: u64) -> String {
    format!("{PREFIX}{id}")
}
