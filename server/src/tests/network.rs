//! The clock and the network. Nodes have the numbers from 1; clients have 0.

use larder_cluster::bus::Message;
use larder_engine::clock::Clock;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

pub const CLIENT: u8 = 0;

/// The date at which a simulation begins.
const START: Duration = Duration::from_secs(1_800_000_000);

/// A send arrives in packets of this size.
const PACKET_BYTES: usize = 32 * 1024;

/// The link between a node and all others.
#[derive(Clone, Copy, Debug, Default)]
pub struct Link {
    pub delay: Duration,
    pub time_per_kilobyte: Duration,
    /// Messages get lost, and connections stall.
    pub is_cut: bool,
}

/// What reaches the bus of a node.
pub enum Mail {
    /// A message, with the Raft number of its sender.
    Message(u64, Message),
    /// The sender does not run.
    Refusal,
}

#[derive(Default)]
struct Listener {
    accepted: Vec<Socket>,
    /// By sender, with the times of arrival.
    mail: BTreeMap<u8, VecDeque<(Duration, Mail)>>,
}

#[derive(Default)]
pub struct Network {
    now_ms: AtomicU64,
    links: Mutex<BTreeMap<u8, Link>>,
    listeners: Mutex<BTreeMap<u8, Listener>>,
}

impl Clock for Network {
    fn now(&self) -> Duration {
        START + self.time()
    }

    fn steady_ms(&self) -> u64 {
        self.now_ms()
    }

    fn lease_time(&self) -> Duration {
        Duration::from_secs(10) + self.time()
    }
}

impl Network {
    /// The time since the simulation began.
    pub fn time(&self) -> Duration {
        Duration::from_millis(self.now_ms.load(Relaxed))
    }

    pub fn advance(&self, time: Duration) {
        self.now_ms.fetch_add(time.as_millis() as u64, Relaxed);
    }

    pub fn set_link(&self, node: u8, link: Link) {
        self.links.lock().insert(node, link);
    }

    /// The way between two nodes. Clients reach every node at once.
    fn route(&self, from: u8, to: u8) -> Link {
        if from == CLIENT || to == CLIENT {
            return Link::default();
        }
        let links = self.links.lock();
        let [one, other] = [from, to].map(|node| links.get(&node).copied().unwrap_or_default());
        Link {
            delay: one.delay + other.delay,
            time_per_kilobyte: one.time_per_kilobyte.max(other.time_per_kilobyte),
            is_cut: one.is_cut || other.is_cut,
        }
    }

    pub fn listen(&self, node: u8) {
        self.listeners.lock().insert(node, Listener::default());
    }

    pub fn stop_listening(&self, node: u8) {
        self.listeners.lock().remove(&node);
    }

    pub fn listening(&self) -> Vec<u8> {
        self.listeners.lock().keys().copied().collect()
    }

    pub fn post(&self, (from, raft_number): (u8, u64), to: u8, message: Message) {
        let route = self.route(from, to);
        if route.is_cut {
            return;
        }
        let mut listeners = self.listeners.lock();
        let (from, to, mail) = match listeners.contains_key(&to) {
            true => (from, to, Mail::Message(raft_number, message)),
            false => (to, from, Mail::Refusal),
        };
        if let Some(listener) = listeners.get_mut(&to) {
            listener.mail.entry(from).or_default().push_back((self.time() + route.delay, mail));
        }
    }

    /// The mail that has arrived at a node, with its senders.
    pub fn take_mail(&self, node: u8) -> Vec<(u8, Mail)> {
        let mut arrived = Vec::new();
        for (from, queue) in self.listeners.lock().get_mut(&node).into_iter().flat_map(|it| &mut it.mail) {
            while let Some((_, mail)) = queue.pop_front_if(|(at, _)| *at <= self.time()) {
                arrived.push((*from, mail));
            }
        }
        arrived
    }

    pub fn connect(self: &Arc<Self>, from: u8, to: u8) -> Option<Socket> {
        let mut listeners = self.listeners.lock();
        let listener = listeners.get_mut(&to).filter(|_| !self.route(from, to).is_cut)?;
        let pipe = || Pipe { network: self.clone(), ends: (from, to), state: Arc::default() };
        let (there, back) = (pipe(), pipe());
        listener.accepted.push(Socket { incoming: there.clone(), outgoing: back.clone() });
        Some(Socket { incoming: back, outgoing: there })
    }

    pub fn accept(&self, node: u8) -> Vec<Socket> {
        self.listeners.lock().get_mut(&node).map(|it| std::mem::take(&mut it.accepted)).unwrap_or_default()
    }
}

/// One direction of a connection.
#[derive(Clone)]
pub struct Pipe {
    network: Arc<Network>,
    ends: (u8, u8),
    state: Arc<Mutex<PipeState>>,
}

#[derive(Default)]
struct PipeState {
    /// With the times of arrival.
    packets: VecDeque<(Duration, Vec<u8>)>,
    is_closed: bool,
}

impl Pipe {
    fn route(&self) -> Link {
        self.network.route(self.ends.0, self.ends.1)
    }

    /// Whether bytes have arrived, or the end.
    pub fn is_readable(&self) -> bool {
        let state = self.state.lock();
        let has_bytes = state.packets.front().is_some_and(|(at, _)| *at <= self.network.time());
        (has_bytes || state.is_closed) && !self.route().is_cut
    }
}

/// One end of a connection. Dropping it resets the connection, so what the other end has not read is lost.
pub struct Socket {
    pub incoming: Pipe,
    outgoing: Pipe,
}

impl Socket {
    pub fn send(&self, bytes: &[u8]) {
        for packet in bytes.chunks(PACKET_BYTES) {
            let route = self.outgoing.route();
            let packets = &mut self.outgoing.state.lock().packets;
            let start = packets.back().map_or(Duration::ZERO, |(at, _)| *at);
            let start = start.max(self.outgoing.network.time() + route.delay);
            packets.push_back((start + route.time_per_kilobyte * (packet.len() / 1024) as u32, packet.to_vec()));
        }
    }

    /// The bytes that have arrived. `None` once the other end has closed the connection.
    pub fn receive(&self) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        while self.incoming.is_readable() {
            bytes.extend(self.incoming.state.lock().packets.pop_front()?.1);
        }
        Some(bytes)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        *self.outgoing.state.lock() = PipeState { packets: VecDeque::new(), is_closed: true };
    }
}
