//! A cluster client that finds the node of a key by following `MOVED`.

use larder_client::connection::{Connection, Error, Options};
use larder_client::resp::Reply;
use larder_client::slot;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

/// Redirects to follow in one attempt.
const REDIRECTS_MAX: usize = 5;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(5);

/// Errors that mean that the command did not run.
const REFUSALS: &[&[u8]] =
    &[b"MOVED ", b"CLUSTERDOWN ", b"LOADING ", b"MASTERDOWN ", b"READONLY ", b"TRYAGAIN ", b"ASK "];

/// The result of one attempt to run a command.
#[derive(Debug)]
pub enum AttemptResult {
    /// The node has replied.
    Answered(Reply),
    /// The command did not run: no node was reachable, or the node rejected it.
    Refused(String),
    /// The command was sent, but it is unknown whether it ran.
    Unknown(String),
}

/// A client of a cluster, for one thread. It sends one command at a time.
#[derive(Debug)]
pub struct ClusterClient {
    nodes: Vec<SocketAddr>,
    connections: BTreeMap<SocketAddr, Connection>,
    /// The last known node of each slot.
    nodes_by_slot: BTreeMap<u16, SocketAddr>,
    /// Selects the next node if the slot's node is unknown.
    next_index: usize,
    /// The first commands on each connection.
    first_commands: Vec<&'static [&'static str]>,
    wait: Duration,
}

impl ClusterClient {
    /// Creates a client that knows these nodes.
    pub fn new(nodes: Vec<SocketAddr>) -> Self {
        Self {
            nodes,
            connections: BTreeMap::new(),
            nodes_by_slot: BTreeMap::new(),
            next_index: 0,
            first_commands: Vec::new(),
            wait: super::reply_timeout(),
        }
    }

    /// Makes the cluster confirm writes only once a quorum has them.
    pub fn at_quorum(mut self) -> Self {
        self.first_commands.push(&["CLIENT", "DURABILITY", "quorum"]);
        self
    }

    /// Sets the timeout for replies. A paused node accepts connections but does not reply.
    pub fn with_timeout(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// Closes all connections. The next attempt opens new ones.
    pub fn disconnect(&mut self) {
        self.connections.clear();
    }

    /// Repeats a command until there is a reply. The second word has to be the key. Returns the reply, and how
    /// long it took.
    ///
    /// # Panics
    ///
    /// If there is no reply within `time_limit`. The command may have run several times if a reply was lost.
    #[track_caller]
    pub fn call(&mut self, time_limit: Duration, words: &[&str]) -> (Reply, Duration) {
        let begin = Instant::now();
        loop {
            match self.attempt(words) {
                AttemptResult::Answered(reply) => return (reply, begin.elapsed()),
                AttemptResult::Refused(why) | AttemptResult::Unknown(why) => {
                    assert!(begin.elapsed() < time_limit, "{words:?} failed for {:?}: {why}", begin.elapsed());
                }
            }
            thread::sleep(PAUSE);
        }
    }

    /// Sends a command once, to the node that serves its key: the second word, or the first key of `EVAL`.
    pub fn attempt(&mut self, words: &[&str]) -> AttemptResult {
        let key = if words[0] == "EVAL" { words[3] } else { words[1] };
        let slot = slot::of(key.as_bytes()).number();
        let mut why = String::new();
        for _ in 0..REDIRECTS_MAX {
            let address = self.nodes_by_slot.get(&slot).copied().unwrap_or_else(|| self.next_node());
            let Some(connection) = self.connection(address) else {
                self.nodes_by_slot.remove(&slot);
                return AttemptResult::Refused(format!("{address} can't be reached"));
            };
            let reply = match connection.call(words) {
                Ok(reply) => reply,
                Err(error) => {
                    self.connections.remove(&address);
                    self.nodes_by_slot.remove(&slot);
                    return AttemptResult::Unknown(format!("{address}: {error}"));
                }
            };
            let Reply::Error(text) = &reply else {
                self.nodes_by_slot.insert(slot, address);
                return AttemptResult::Answered(reply);
            };
            why = format!("{address}: {}", String::from_utf8_lossy(text));
            if !REFUSALS.iter().any(|refusal| text.starts_with(refusal)) {
                return AttemptResult::Unknown(why);
            }
            self.nodes_by_slot.remove(&slot);
            let Some(target) = moved_to(text) else { return AttemptResult::Refused(why) };
            self.nodes_by_slot.insert(slot, target);
        }
        AttemptResult::Refused(why)
    }

    fn next_node(&mut self) -> SocketAddr {
        self.next_index += 1;
        self.nodes[self.next_index % self.nodes.len()]
    }

    fn connection(&mut self, address: SocketAddr) -> Option<&mut Connection> {
        if !self.connections.contains_key(&address) {
            let connection = open(address, &self.first_commands, self.wait).ok()?;
            self.connections.insert(address, connection);
        }
        self.connections.get_mut(&address)
    }
}

fn open(address: SocketAddr, first_commands: &[&[&str]], wait: Duration) -> Result<Connection, Error> {
    let wait = Some(wait);
    let options = Options { connect_timeout: wait, read_timeout: wait, write_timeout: wait, ..Options::default() };
    let mut connection = Connection::open_with(address, options)?;
    for words in first_commands {
        let reply = connection.call(words)?;
        if reply == Reply::Error(b"ERR max number of clients reached".as_slice().into()) {
            return Err(Error::Closed);
        }
        assert!(!reply.is_error(), "{words:?} is refused: {reply:?}");
    }
    Ok(connection)
}

/// The address in a `MOVED` error.
fn moved_to(text: &[u8]) -> Option<SocketAddr> {
    std::str::from_utf8(text).ok()?.strip_prefix("MOVED ")?.split(' ').nth(1)?.parse().ok()
}
