//! The clients, and the model of their history.
//!
//! Each key has one request at a time, and every request returns the state that it has found. So each reply is checked against
//! the last acknowledged write: an older state is a lost write, and an unknown one is wrong data.

use super::network::{CLIENT, Network, Socket};
use super::secs;
use super::world::number_at;
use larder_testing::Random;
use larder_wire::resp::{Decoder, Limits, Reply, encode_request};
use larder_wire::slot::{self, Slot};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const STRINGS: usize = 40;

/// The lists are large enough to travel in pieces.
const LISTS: usize = 3;
const LIST_ELEMENTS: u64 = 18;
const ELEMENT_BYTES: usize = 16 * 1024;

const REQUESTS_MAX: usize = 6;
const TIMEOUT: Duration = secs(3);

/// For how long a node that has crashed may still be given slots or a shard.
const CRASH_UNNOTICED_MAX: Duration = secs(10);

/// The number in a string, or the length of a list.
type State = u64;

const MISSING: State = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Read,
    Set(State),
    Delete,
    CreateList,
    Push,
}

impl Operation {
    fn apply(self, before: State) -> State {
        match self {
            Operation::Set(state) => state,
            Operation::Delete => MISSING,
            Operation::CreateList => LIST_ELEMENTS,
            Operation::Push if before != MISSING => before + 1,
            Operation::Push | Operation::Read => before,
        }
    }
}

struct Key {
    name: String,
    is_list: bool,
    /// The states that the key may have. There are several after a write with an unknown outcome.
    possible: BTreeSet<State>,
    /// All states that it may ever have had.
    history: BTreeSet<State>,
    /// Until then, a crash may take the key back to any of these.
    at_risk_until: Duration,
    /// The node that has served it last, or was named in a redirection.
    node: Option<u8>,
    request: Option<Request>,
    /// When the last answered request was sent.
    checked_at: Duration,
    /// When a request was first not answered, if none has been answered since.
    failing_since: Option<Duration>,
}

struct Request {
    operation: Operation,
    socket: Socket,
    decoder: Decoder,
    /// The replies that precede the one with the result.
    skipped: usize,
    sent_at: Duration,
}

pub struct Clients {
    keys: Vec<Key>,
    last_value: State,
    pub are_writing: bool,
    pub writes: u64,
    /// The longest time for which a key was not served.
    pub longest_outage: Duration,
}

impl Clients {
    pub fn new() -> Clients {
        let key = |number| Key {
            name: format!("key:{number}"),
            is_list: number < LISTS,
            possible: BTreeSet::from([MISSING]),
            history: BTreeSet::from([MISSING]),
            at_risk_until: Duration::ZERO,
            node: None,
            request: None,
            checked_at: Duration::ZERO,
            failing_since: None,
        };
        let keys = (0..LISTS + STRINGS).map(key).collect();
        Clients { keys, last_value: 0, are_writing: true, writes: 0, longest_outage: Duration::ZERO }
    }

    /// Whether each key has been written.
    pub fn have_filled(&self) -> bool {
        self.keys.iter().all(|key| key.history.len() > 1 && key.possible.len() == 1)
    }

    /// The keys that have not been served since a time.
    pub fn unserved_since(&self, time: Duration) -> Vec<&str> {
        self.keys.iter().filter(|key| key.checked_at < time).map(|key| key.name.as_str()).collect()
    }

    /// Lets a crash take the keys of some slots back to an earlier state, as it may in Redis.
    pub fn allow_loss(&mut self, now: Duration, is_affected: impl Fn(Slot) -> bool) {
        for key in self.keys.iter_mut().filter(|key| is_affected(slot::of(key.name.as_bytes()))) {
            key.possible.clone_from(&key.history);
            key.at_risk_until = now + CRASH_UNNOTICED_MAX;
        }
    }

    pub fn step(&mut self, network: &Arc<Network>, random: &mut Random) {
        let now = network.time();
        for key in &mut self.keys {
            let Some(request) = &mut key.request else { continue };
            let Some(reply) = request.poll(now) else { continue };
            let Request { operation, sent_at, .. } = key.request.take().unwrap();
            if key.take_reply(operation, sent_at, reply) {
                self.writes += u64::from(operation != Operation::Read);
                self.longest_outage = self.longest_outage.max(now - key.failing_since.take().unwrap_or(sent_at));
            } else {
                key.failing_since.get_or_insert(sent_at);
            }
        }
        if self.keys.iter().filter(|key| key.request.is_some()).count() < REQUESTS_MAX {
            self.send(network, random);
        }
    }

    fn send(&mut self, network: &Arc<Network>, random: &mut Random) {
        let (number, nodes) = (random.below(self.keys.len()), network.listening());
        let key = &mut self.keys[number];
        if key.request.is_some() || nodes.is_empty() {
            return;
        }
        let node = key.node.filter(|node| nodes.contains(node)).unwrap_or_else(|| nodes[random.below(nodes.len())]);
        let is_new = key.history.len() == 1;
        // Every third key is written only once, so that it depends on each copy that is made of it.
        let operation = match key.is_list {
            true if is_new => Operation::CreateList,
            _ if !is_new && (!self.are_writing || number % 3 == 2 || random.once_in(3)) => Operation::Read,
            true => Operation::Push,
            false if !is_new && random.once_in(4) => Operation::Delete,
            false => {
                self.last_value += 1;
                Operation::Set(self.last_value)
            }
        };
        let (bytes, commands) = key.encode(operation);
        let socket = network.connect(CLIENT, node).expect("the node listens");
        socket.send(&bytes);
        let decoder = Decoder::new(Limits::default());
        key.node = Some(node);
        key.request = Some(Request { operation, socket, decoder, skipped: commands - 1, sent_at: network.time() });
    }
}

impl Request {
    /// The reply, once the request has ended. The inner `None` means that its outcome is unknown.
    fn poll(&mut self, now: Duration) -> Option<Option<Reply>> {
        let Some(bytes) = self.socket.receive().filter(|_| now < self.sent_at + TIMEOUT) else { return Some(None) };
        self.decoder.extend(&bytes);
        while let Some(reply) = self.decoder.next().unwrap() {
            if self.skipped == 0 || reply.is_error() {
                return Some(Some(reply));
            }
            self.skipped -= 1;
        }
        None
    }
}

impl Key {
    /// The bytes of a request, and the number of its commands.
    fn encode(&self, operation: Operation) -> (Vec<u8>, usize) {
        let name = &self.name;
        let on_list = |write: String| format!("MULTI;LLEN {name};TTL {name};{write}EXEC");
        let text = match operation {
            Operation::Read if self.is_list => on_list(String::new()),
            Operation::Read => format!("GET {name}"),
            Operation::Set(value) => format!("SET {name} {value} GET"),
            Operation::Delete => format!("GETDEL {name}"),
            Operation::Push => on_list(format!("RPUSHX {name} x;")),
            Operation::CreateList => {
                let elements = format!(" {}", "x".repeat(ELEMENT_BYTES)).repeat(LIST_ELEMENTS as usize);
                on_list(format!("RPUSH {name}{elements};EXPIRE {name} 100000;"))
            }
        };
        let mut bytes = Vec::new();
        for line in text.split(';') {
            encode_request(&line.split(' ').collect::<Vec<_>>(), &mut bytes);
        }
        (bytes, text.split(';').count())
    }

    /// Checks a reply against the history. Returns whether the request was served.
    fn take_reply(&mut self, operation: Operation, sent_at: Duration, reply: Option<Reply>) -> bool {
        let found = match &reply {
            Some(Reply::Error(text)) if !text.starts_with(b"NOTDURABLE") => {
                let text = String::from_utf8_lossy(text);
                self.node =
                    text.strip_prefix("MOVED ").and_then(|rest| rest.rsplit(':').next()?.parse().ok()).map(number_at);
                return false;
            }
            None | Some(Reply::Error(_)) => None,
            Some(reply) => Some(self.state_in(reply)),
        };
        if let Some(found) = found {
            let (name, node, possible) = (&self.name, self.node.unwrap(), &self.possible);
            assert!(
                possible.contains(&found),
                "node {node} has {found} in {name} at {sent_at:?}, not one of {possible:?}"
            );
            self.checked_at = sent_at;
            if sent_at >= self.at_risk_until {
                self.possible = BTreeSet::from([operation.apply(found)]);
            } else {
                self.possible.insert(operation.apply(found));
            }
        } else {
            self.node = None;
            self.possible.extend(self.possible.clone().into_iter().map(|before| operation.apply(before)));
        }
        self.history.extend(&self.possible);
        found.is_some()
    }

    fn state_in(&self, reply: &Reply) -> State {
        let Some([length, ttl, ..]) = reply.as_slice() else {
            return reply.as_bytes().map_or(MISSING, |text| String::from_utf8_lossy(text).parse().unwrap());
        };
        let length = length.as_int().unwrap() as State;
        assert!(length == MISSING || ttl.as_int() > Some(0), "{} has {length} elements, and no TTL", self.name);
        length
    }
}
