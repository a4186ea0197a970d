//! A simulated network between nodes and clients, which can drop and delay packets.
//!
//! Each node has its own network namespace, and the clients share another. The only way out is a tunnel device.
//! A router thread reads each packet from it, and forwards or drops it.
//!
//! So a failure looks like a cut cable: nothing arrives, no connection is closed, and TCP retransmits at its
//! own pace. A proxy cannot do that, because it accepts connections and bytes for a peer that should be
//! unreachable.

use crate::namespace::{self, NamespaceKind};
use crate::programs;
use larder_testing::Random;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Maximum size of a packet.
const PACKET_BYTES_MAX: usize = 9000;

/// Delayed packets at a time. More are dropped.
const PACKETS_MAX: usize = 20_000;

/// Packets that are forwarded for one sender before the others get a turn.
const PACKETS_AT_ONCE: usize = 64;

/// How often the router checks whether the network is still in use, in milliseconds.
const CHECK_MS: u16 = 50;

/// What happens to packets from one namespace to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    Open,
    /// All packets are dropped.
    Cut,
    /// All packets are delayed by this time.
    Slow(Duration),
    /// This percentage of packets is dropped.
    Lossy(usize),
}

/// A network with a namespace for each node, by index, and one more for the clients. Dropping it stops the
/// router.
#[derive(Debug)]
pub struct Network {
    /// Handles of the namespaces.
    namespaces: Vec<Arc<File>>,
    routes: Arc<Routes>,
    router: Option<JoinHandle<()>>,
}

/// The routes by sender and receiver.
#[derive(Debug)]
struct Routes {
    routes: Mutex<Vec<Vec<Route>>>,
    is_stopped: AtomicBool,
}

/// Runs a test on a thread in the clients' namespace of a new network. The test has to start the nodes on that
/// thread. Panics if the system does not allow namespaces, or has no `ip`.
#[track_caller]
pub fn on_a_network(nodes: usize, test: impl FnOnce(&Network) + Send) {
    match Network::new(nodes) {
        Ok(network) => namespace::within_network(&network.namespaces[nodes], || test(&network))
            .expect("the handle is the thread's own"),
        Err(error) => panic!("the test cannot create a network: {error}; {}", namespace::ADVICE),
    }
}

impl Network {
    fn new(nodes: usize) -> io::Result<Self> {
        let program = programs::IP.path().display().to_string();
        let mut namespaces = Vec::new();
        let mut tunnels = Vec::new();
        for namespace_index in 0..=nodes {
            let (handle, tunnel) = namespace::within(NamespaceKind::Network, || {
                let tunnel = namespace::tunnel("cable")?;
                namespace::command(&format!("{program} link set lo up"))?;
                namespace::command(&format!("{program} address add {}/24 dev cable", ip(namespace_index)))?;
                namespace::command(&format!("{program} link set cable mtu {PACKET_BYTES_MAX} up"))?;
                Ok((namespace::own_network()?, tunnel))
            })?;
            namespaces.push(Arc::new(handle));
            tunnels.push(tunnel);
        }
        let routes = Routes {
            routes: Mutex::new(vec![vec![Route::Open; nodes + 1]; nodes + 1]),
            is_stopped: AtomicBool::new(false),
        };
        let routes = Arc::new(routes);
        let router = Router {
            tunnels,
            routes: Arc::clone(&routes),
            delayed: BinaryHeap::new(),
            delayed_count: 0,
            random: Random::new(1),
        };
        Ok(Self { namespaces, routes, router: Some(thread::spawn(|| router.run())) })
    }

    /// The number of nodes that the network has namespaces for.
    pub fn nodes(&self) -> usize {
        self.namespaces.len() - 1
    }

    /// The index of the clients' namespace.
    pub fn clients(&self) -> usize {
        self.nodes()
    }

    /// Sets the route from one namespace to another. Delayed packets still arrive.
    pub fn set(&self, from: usize, to: usize, route: Route) {
        self.routes.lock()[from][to] = route;
    }

    /// Sets the routes in both directions.
    pub fn set_both(&self, one: usize, other: usize, route: Route) {
        self.set(one, other, route);
        self.set(other, one, route);
    }

    /// Sets all routes between nodes. Those of the clients stay as they are.
    pub fn set_between_nodes(&self, route: Route) {
        for one in 0..self.nodes() {
            (0..one).for_each(|other| self.set_both(one, other, route));
        }
    }

    /// Opens all routes.
    pub fn heal(&self) {
        self.routes.lock().iter_mut().flatten().for_each(|route| *route = Route::Open);
    }

    /// The address on which a node accepts clients. The port is also unique, because some tests identify nodes
    /// by port.
    pub(super) fn address(&self, node: usize) -> SocketAddr {
        SocketAddr::from((ip(node), 7001 + node as u16))
    }

    pub(super) fn namespace(&self, node: usize) -> Arc<File> {
        Arc::clone(&self.namespaces[node])
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.routes.is_stopped.store(true, Relaxed);
        if let Some(router) = self.router.take() {
            // If the router has panicked, the message was printed.
            let _ = router.join();
        }
    }
}

impl Routes {
    fn lock(&self) -> MutexGuard<'_, Vec<Vec<Route>>> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn ip(namespace_index: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, namespace_index as u8 + 1)
}

/// The namespace with this address.
fn place_of(ip: &[u8], namespaces: usize) -> Option<usize> {
    let [10, 77, 0, last] = ip else { return None };
    usize::from(*last).checked_sub(1).filter(|namespace_index| *namespace_index < namespaces)
}

/// Forwards packets. A single thread keeps packets without delay in order.
struct Router {
    tunnels: Vec<File>,
    routes: Arc<Routes>,
    delayed: BinaryHeap<DelayedPacket>,
    /// The number of packets that were delayed so far.
    delayed_count: u64,
    random: Random,
}

/// A delayed packet. The packet that arrives next is the greatest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DelayedPacket {
    arrives: std::cmp::Reverse<(Instant, u64)>,
    to: usize,
    packet: Vec<u8>,
}

impl Router {
    fn run(mut self) {
        #[cfg(unix)]
        let files: Vec<_> = self.tunnels.iter().map(std::os::fd::AsRawFd::as_raw_fd).collect();
        #[cfg(not(unix))]
        let files = vec![0; self.tunnels.len()];
        let mut buffer = [0; PACKET_BYTES_MAX];
        while !self.routes.is_stopped.load(Relaxed) {
            let readable = namespace::wait_to_read(&files, self.wait_ms());
            self.deliver_delayed();
            for from in (0..files.len()).filter(|namespace_index| readable[*namespace_index]) {
                for _ in 0..PACKETS_AT_ONCE {
                    let Ok(read) = self.tunnels[from].read(&mut buffer) else { break };
                    self.pass_on(from, &buffer[..read]);
                }
            }
        }
    }

    /// Milliseconds until the next delayed packet is due, up to a maximum.
    fn wait_ms(&self) -> u16 {
        let next = self.delayed.peek().map(|delayed| delayed.arrives.0.0.saturating_duration_since(Instant::now()));
        next.map_or(CHECK_MS, |next| next.as_millis().min(CHECK_MS.into()) as u16 + 1)
    }

    fn deliver_delayed(&mut self) {
        let now = Instant::now();
        while self.delayed.peek().is_some_and(|delayed| delayed.arrives.0.0 <= now) {
            let delayed = self.delayed.pop().expect("the queue is not empty");
            self.deliver(delayed.to, &delayed.packet);
        }
    }

    fn pass_on(&mut self, from: usize, packet: &[u8]) {
        // Other packets are IPv6 neighbor discovery.
        let Some(to) = packet.get(16..20).filter(|_| packet[0] >> 4 == 4) else { return };
        let Some(to) = place_of(to, self.tunnels.len()) else { return };
        let route = self.routes.lock()[from][to];
        match route {
            Route::Open => self.deliver(to, packet),
            Route::Lossy(percent) if !self.random.percent(percent) => self.deliver(to, packet),
            Route::Slow(by) if self.delayed.len() < PACKETS_MAX => {
                self.delayed_count += 1;
                let arrives = std::cmp::Reverse((Instant::now() + by, self.delayed_count));
                self.delayed.push(DelayedPacket { arrives, to, packet: packet.to_vec() });
            }
            Route::Cut | Route::Lossy(_) | Route::Slow(_) => {}
        }
    }

    fn deliver(&mut self, to: usize, packet: &[u8]) {
        // A receiver with a full queue loses the packet.
        let _ = self.tunnels[to].write(packet);
    }
}
