//! A cluster client that uses the cluster as a cache, in an open loop.
//!
//! Like most clients, it has a pool of connections to each node, with one request at a time on each connection.
//! It follows `MOVED`, and then reloads the slot map. After a miss, it stores the key, as if the value came
//! from a database.
//!
//! Requests have fixed start times that do not depend on the nodes. Latencies are measured from these times,
//! and include redirects.

use super::ClusterArgs;
use super::nodes::{SlotOwners, key};
use crate::error::BenchError;
use crate::generator::{self, REPLY_TIMEOUT};
use crate::histogram::LatencyHistogram;
use crate::os::{self, Epoll};
use crate::random::{self, Random};
use crate::workload::WorkloadSpec;
use larder_client::resp::{Decoder, Reply, encode_request};
use larder_client::slot;
use std::collections::VecDeque;
use std::io::{ErrorKind, Read};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::{Duration, Instant};

/// Connections per node.
const CONNECTIONS: usize = 16;

/// Redirects after which a request fails, as in redis-py and other clients.
const REDIRECTIONS_MAX: u8 = 16;

/// Minimum time between two reloads of the slot map.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum time of a wait. Unlike the other open loop, this one also sleeps for short waits, because the nodes
/// need all cores. Sleeping too long adds the same error to all latencies, before and during the move.
const WAIT_MAX: Duration = Duration::from_millis(10);

const BUFFER_BYTES: usize = 64 << 10;

/// Shared state of the load and the thread that controls it.
#[derive(Default)]
pub struct LoadControl {
    /// The current [`super::MovePeriod`]. Requests that are due now belong to it.
    pub period: AtomicUsize,
    pub is_done: AtomicBool,
    /// Whether the load has failed.
    pub has_failed: AtomicBool,
}

/// The results of all requests that were due in one period.
#[derive(Clone, Debug, Default)]
pub struct PeriodStats {
    pub latencies: LatencyHistogram,
    pub hits: u64,
    pub misses: u64,
    pub writes: u64,
    /// The number of redirects.
    pub redirections: u64,
    pub errors: u64,
    pub first_error: Option<String>,
}

impl PeriodStats {
    /// The share of reads that found a value.
    pub fn hit_ratio(&self) -> f64 {
        self.hits as f64 / (self.hits + self.misses).max(1) as f64
    }

    pub fn merge(&mut self, other: &PeriodStats) {
        self.latencies.merge(&other.latencies);
        self.hits += other.hits;
        self.misses += other.misses;
        self.writes += other.writes;
        self.redirections += other.redirections;
        self.errors += other.errors;
        self.first_error = self.first_error.take().or_else(|| other.first_error.clone());
    }

    fn fail(&mut self, text: String) {
        self.errors += 1;
        self.first_error.get_or_insert(text);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestKind {
    Read,
    /// A write by the application.
    Write,
    /// A write after a miss.
    Store,
    /// A reload of the slot map.
    Slots,
}

#[derive(Clone, Copy, Debug)]
struct ScheduledRequest {
    kind: RequestKind,
    key: u64,
    /// Nanoseconds since the start.
    due: u64,
    period: usize,
    redirections: u8,
}

/// A node and its connections.
struct NodePool {
    address: SocketAddr,
    /// Connections without a request.
    idle: Vec<usize>,
    waiting: VecDeque<ScheduledRequest>,
}

struct PooledConnection {
    node: usize,
    socket: TcpStream,
    out: Vec<u8>,
    written: usize,
    decoder: Decoder,
    current: Option<ScheduledRequest>,
}

pub struct CacheClient {
    base: WorkloadSpec,
    /// Nanoseconds between two requests.
    interval: f64,
    set_share: f64,
    random: Random,
    value: Vec<u8>,
    epoll: Epoll,
    nodes: Vec<NodePool>,
    connections: Vec<PooledConnection>,
    /// The index of the node that serves each slot.
    owners: Vec<usize>,
    periods: [PeriodStats; 4],
    in_flight: usize,
    is_refreshing: bool,
    refreshed_at: u64,
    started: Instant,
    now: u64,
}

impl CacheClient {
    /// Connects to all nodes.
    ///
    /// # Errors
    ///
    /// If a connection fails.
    pub fn connect(options: &ClusterArgs, nodes: &[SocketAddr], slots: &SlotOwners) -> Result<Self, BenchError> {
        let mut client = Self {
            base: options.base.clone(),
            interval: 1e9 / options.rate,
            set_share: options.set_share,
            random: Random::new(1),
            value: vec![b'w'; options.base.value_length],
            epoll: Epoll::new().map_err(BenchError::io("cannot create an epoll instance"))?,
            nodes: Vec::new(),
            connections: Vec::new(),
            owners: vec![0; SlotOwners::LEN],
            periods: Default::default(),
            in_flight: 0,
            is_refreshing: false,
            refreshed_at: 0,
            started: Instant::now(),
            now: 0,
        };
        for address in nodes {
            client.node(*address)?;
        }
        for slot in 0..SlotOwners::LEN {
            let owner = nodes.iter().position(|address| address.port() == slots.owner(slot));
            client.owners[slot] = owner.ok_or_else(|| BenchError::Server(format!("slot {slot} is unassigned")))?;
        }
        Ok(client)
    }

    /// The index of a node. Connects to it if it is new.
    fn node(&mut self, address: SocketAddr) -> Result<usize, BenchError> {
        if let Some(known) = self.nodes.iter().position(|node| node.address == address) {
            return Ok(known);
        }
        let node = self.nodes.len();
        let mut idle = Vec::new();
        for _ in 0..CONNECTIONS {
            let connect_error = || BenchError::io(format!("cannot connect to {address}"));
            let socket = TcpStream::connect(address).map_err(connect_error())?;
            socket.set_nodelay(true).map_err(connect_error())?;
            socket.set_nonblocking(true).map_err(connect_error())?;
            let token = self.connections.len();
            self.epoll.add(socket.as_raw_fd(), token).map_err(BenchError::io("cannot register a socket with epoll"))?;
            let (out, decoder) = (Vec::new(), Decoder::default());
            self.connections.push(PooledConnection { node, socket, out, written: 0, decoder, current: None });
            idle.push(token);
        }
        self.nodes.push(NodePool { address, idle, waiting: VecDeque::new() });
        Ok(node)
    }

    /// Sends requests until the load is stopped, and waits for their replies. Returns the results for each
    /// period.
    ///
    /// # Errors
    ///
    /// Why a connection failed. The shared state then has `has_failed` set.
    pub fn run(mut self, control: &LoadControl) -> Result<[PeriodStats; 4], BenchError> {
        let result = self.run_loop(control);
        control.has_failed.store(result.is_err(), Relaxed);
        result.map(|()| self.periods)
    }

    fn run_loop(&mut self, control: &LoadControl) -> Result<(), BenchError> {
        let mut buffer = vec![0; BUFFER_BYTES];
        self.started = Instant::now();
        let (mut count, mut last_reply_at) = (0u64, 0);
        let due = |count: u64, interval: f64| (count as f64 * interval) as u64;
        loop {
            self.update_clock();
            let is_done = control.is_done.load(Relaxed);
            if is_done && self.in_flight == 0 {
                return Ok(());
            }
            while !is_done && due(count, self.interval) <= self.now {
                let request = self.random_request(due(count, self.interval), control.period.load(Relaxed));
                self.send(request)?;
                count += 1;
                self.update_clock();
            }
            if os::interrupted() {
                return Err(BenchError::Interrupted);
            }
            let until_due = Duration::from_nanos(due(count, self.interval).saturating_sub(self.now));
            let wait = if is_done { WAIT_MAX } else { until_due.min(WAIT_MAX) };
            for index in 0..self.epoll.wait_for(wait).map_err(BenchError::io("cannot wait for replies"))? {
                let ready = self.epoll.ready(index);
                if ready.writable {
                    self.connections[ready.token].flush()?;
                }
                if ready.readable {
                    self.receive(ready.token, &mut buffer)?;
                    last_reply_at = self.now;
                }
            }
            if self.in_flight == 0 {
                last_reply_at = self.now;
            }
            if self.now.saturating_sub(last_reply_at) > REPLY_TIMEOUT.as_nanos() as u64 {
                return Err(BenchError::TimedOut);
            }
        }
    }

    fn update_clock(&mut self) -> u64 {
        self.now = self.started.elapsed().as_nanos() as u64;
        self.now
    }

    fn random_request(&mut self, due: u64, period: usize) -> ScheduledRequest {
        let kind = if random::unit(&mut self.random) < self.set_share { RequestKind::Write } else { RequestKind::Read };
        let key = random::below(&mut self.random, self.base.key_count);
        ScheduledRequest { kind, key, due, period, redirections: 0 }
    }

    /// Sends a request to the node that serves its slot. The request waits if all connections are busy.
    fn send(&mut self, request: ScheduledRequest) -> Result<(), BenchError> {
        let node = self.owners[slot::of(&key(&self.base, request.key)).index()];
        self.send_to(node, request)
    }

    fn send_to(&mut self, node: usize, request: ScheduledRequest) -> Result<(), BenchError> {
        self.in_flight += 1;
        match self.nodes[node].idle.pop() {
            Some(token) => self.write_request(token, request),
            None => {
                self.nodes[node].waiting.push_back(request);
                Ok(())
            }
        }
    }

    fn write_request(&mut self, token: usize, request: ScheduledRequest) -> Result<(), BenchError> {
        let key = key(&self.base, request.key);
        let words: &[&[u8]] = match request.kind {
            RequestKind::Read => &[b"GET", &key],
            RequestKind::Write | RequestKind::Store => &[b"SET", &key, &self.value],
            RequestKind::Slots => &[b"CLUSTER", b"SLOTS"],
        };
        let connection = &mut self.connections[token];
        encode_request(words, &mut connection.out);
        connection.current = Some(request);
        connection.flush()
    }

    fn receive(&mut self, token: usize, buffer: &mut [u8]) -> Result<(), BenchError> {
        loop {
            match self.connections[token].socket.read(buffer) {
                Ok(0) => return Err(BenchError::Closed { hint: None }),
                Ok(count) => self.connections[token].decoder.extend(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(BenchError::io("cannot read replies")(error)),
            }
        }
        let malformed = |error| BenchError::Server(format!("a node sent a malformed reply: {error}"));
        while let Some(reply) = self.connections[token].decoder.next().map_err(malformed)? {
            let request = self.connections[token].current.take().ok_or(BenchError::TooManyReplies)?;
            self.in_flight -= 1;
            let node = self.connections[token].node;
            match self.nodes[node].waiting.pop_front() {
                Some(next) => self.write_request(token, next)?,
                None => self.nodes[node].idle.push(token),
            }
            self.update_clock();
            self.handle_reply(node, request, &reply)?;
        }
        Ok(())
    }

    /// Handles a reply.
    fn handle_reply(&mut self, from: usize, request: ScheduledRequest, reply: &Reply) -> Result<(), BenchError> {
        if request.kind == RequestKind::Slots {
            self.is_refreshing = false;
            return self.update_slots(reply);
        }
        if let Reply::Error(text) = reply {
            return self.handle_error_reply(from, request, &String::from_utf8_lossy(text));
        }
        let load = &mut self.periods[request.period];
        load.latencies.record(self.now.saturating_sub(request.due), 1);
        match (request.kind, reply) {
            (RequestKind::Read, Reply::Bulk(_)) => load.hits += 1,
            (RequestKind::Read, Reply::Null) => {
                load.misses += 1;
                return self.send(ScheduledRequest {
                    kind: RequestKind::Store,
                    due: self.now,
                    redirections: 0,
                    ..request
                });
            }
            (RequestKind::Write, Reply::Simple(_)) => load.writes += 1,
            (RequestKind::Store, Reply::Simple(_)) => {}
            (kind, reply) => load.fail(format!("unexpected reply to {kind:?}: {reply:?}")),
        }
        Ok(())
    }

    fn handle_error_reply(&mut self, from: usize, request: ScheduledRequest, text: &str) -> Result<(), BenchError> {
        let load = &mut self.periods[request.period];
        let Some(to) = moved_to(text, self.nodes[from].address).filter(|_| request.redirections < REDIRECTIONS_MAX)
        else {
            load.fail(text.to_owned());
            return Ok(());
        };
        load.redirections += 1;
        let to = self.node(to)?;
        self.owners[slot::of(&key(&self.base, request.key)).index()] = to;
        self.send_to(to, ScheduledRequest { redirections: request.redirections + 1, ..request })?;
        if !self.is_refreshing && self.now.saturating_sub(self.refreshed_at) >= REFRESH_INTERVAL.as_nanos() as u64 {
            (self.is_refreshing, self.refreshed_at) = (true, self.now);
            self.send_to(to, ScheduledRequest { kind: RequestKind::Slots, ..request })?;
        }
        Ok(())
    }

    /// Updates the slot map from a reply to `CLUSTER SLOTS`.
    fn update_slots(&mut self, reply: &Reply) -> Result<(), BenchError> {
        for range in reply.as_slice().unwrap_or_default() {
            let Some([first, last, primary, ..]) = range.as_slice() else { continue };
            let (Some(first), Some(last), Some(address)) = (first.as_int(), last.as_int(), address_of(primary)) else {
                continue;
            };
            let node = self.node(address)?;
            if let Some(owners) = self.owners.get_mut(first as usize..=last as usize) {
                owners.fill(node);
            }
        }
        Ok(())
    }
}

impl PooledConnection {
    fn flush(&mut self) -> Result<(), BenchError> {
        generator::send(&mut self.socket, &mut self.out, &mut self.written)
    }
}

/// The address in `MOVED slot host:port`. An empty host refers to the node that sent the error.
fn moved_to(text: &str, from: SocketAddr) -> Option<SocketAddr> {
    let (host, port) = text.strip_prefix("MOVED ")?.split_once(' ')?.1.rsplit_once(':')?;
    let port = port.trim().parse().ok()?;
    match host {
        "" => Some(SocketAddr::new(from.ip(), port)),
        host => Some(SocketAddr::new(host.parse().ok()?, port)),
    }
}

/// The address of a node in `CLUSTER SLOTS`.
fn address_of(node: &Reply) -> Option<SocketAddr> {
    let [host, port, ..] = node.as_slice()? else { return None };
    let host = std::str::from_utf8(host.as_bytes()?).ok()?;
    Some(SocketAddr::new(host.parse().ok()?, u16::try_from(port.as_int()?).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moved_with_an_empty_host_refers_to_the_sender() {
        let from: SocketAddr = "127.0.0.1:1".parse().unwrap();
        assert_eq!(moved_to("MOVED 7 127.0.0.2:7002", from), "127.0.0.2:7002".parse().ok());
        assert_eq!(moved_to("MOVED 7 :7002", from), "127.0.0.1:7002".parse().ok());
        assert_eq!(moved_to("CLUSTERDOWN Hash slot not served", from), None);
        assert_eq!(moved_to("MOVED 7", from), None);
    }

    #[test]
    fn period_stats_are_merged() {
        let mut load = PeriodStats { hits: 3, misses: 1, ..PeriodStats::default() };
        assert_eq!(load.hit_ratio(), 0.75);
        load.fail("first".to_owned());
        let mut other = PeriodStats { hits: 4, writes: 2, ..PeriodStats::default() };
        other.fail("second".to_owned());
        load.merge(&other);
        assert_eq!((load.hits, load.misses, load.writes, load.errors), (7, 1, 2, 2));
        assert_eq!(load.first_error.as_deref(), Some("first"));
    }

    #[test]
    fn addresses_are_read_from_the_slots() {
        let node = Reply::Array(vec![Reply::Bulk("127.0.0.1".into()), Reply::Int(7001), Reply::Bulk("id".into())]);
        assert_eq!(address_of(&node), "127.0.0.1:7001".parse().ok());
        assert_eq!(address_of(&Reply::Null), None);
    }
}
