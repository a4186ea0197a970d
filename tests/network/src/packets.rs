//! A simulated network between nodes and clients, which can drop and delay packets.
//!
//! Each node has its own network namespace, and the clients share another. The only way out is a tunnel device.
//! A router thread reads each packet from it, and forwards or drops it.
//!
//! So a failure looks like a cut cable: nothing arrives, no connection is closed, and TCP retransmits at its
//! own pace. A proxy cannot do that, because it accepts connections and bytes for a peer that should be
//! unreachable.

use crate::Route;
use crate::namespace::{self, NamespaceKind};
use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Instant;

/// Delayed packets at a time. More are dropped.
const PACKETS_MAX: usize = 20_000;

/// Packets that are forwarded for one sender before the others get a turn.
const PACKETS_AT_ONCE: usize = 64;

/// How often the router checks whether the network is still in use, in milliseconds.
const CHECK_MS: u16 = 50;

/// A network with a namespace for each node, by index, and one more for the clients. Dropping it stops the
/// router.
#[derive(Debug)]
pub struct Network {
    /// Handles of the nodes' namespaces.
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

impl Network {
    /// Creates a namespace for each node. The clients get that of the calling thread, which has to be a private one.
    ///
    /// # Errors
    ///
    /// If the system does not allow namespaces or tunnels, or the program `ip` fails.
    pub fn new(nodes: usize, mtu: u16, ip_program: &Path) -> io::Result<Self> {
        let program = ip_program.display();
        let open_tunnel = |namespace_index: usize| -> io::Result<File> {
            let tunnel = namespace::tunnel("cable")?;
            namespace::command(&format!("{program} link set lo up"))?;
            namespace::command(&format!("{program} address add {}/24 dev cable", ip(namespace_index)))?;
            namespace::command(&format!("{program} link set cable mtu {mtu} up"))?;
            Ok(tunnel)
        };
        let mut namespaces = Vec::new();
        let mut tunnels = Vec::new();
        for node in 0..nodes {
            tunnels.push(namespace::within(NamespaceKind::Network, || {
                namespaces.push(Arc::new(File::open("/proc/thread-self/ns/net")?));
                open_tunnel(node)
            })?);
        }
        tunnels.push(open_tunnel(nodes)?);
        let routes = Routes {
            routes: Mutex::new(vec![vec![Route::OPEN; nodes + 1]; nodes + 1]),
            is_stopped: AtomicBool::new(false),
        };
        let routes = Arc::new(routes);
        let router = Router { tunnels, routes: Arc::clone(&routes), delayed: BTreeMap::new(), packet_count: 0 };
        Ok(Self { namespaces, routes, router: Some(thread::spawn(|| router.run())) })
    }

    /// The number of nodes that the network has namespaces for.
    pub fn nodes(&self) -> usize {
        self.namespaces.len()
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
        self.routes.lock().iter_mut().flatten().for_each(|route| *route = Route::OPEN);
    }

    /// The address on which a node accepts clients. The port is also unique, because some tests identify nodes
    /// by port.
    pub fn address(&self, node: usize) -> SocketAddr {
        SocketAddr::from((ip(node), 7001 + node as u16))
    }

    /// A handle of a node's namespace.
    pub fn namespace(&self, node: usize) -> Arc<File> {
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
    /// The receiver and the bytes of each delayed packet, by its time of arrival and its number.
    delayed: BTreeMap<(Instant, u64), (usize, Vec<u8>)>,
    packet_count: u64,
}

impl Router {
    fn run(mut self) {
        let mut buffer = vec![0; usize::from(u16::MAX)];
        while !self.routes.is_stopped.load(Relaxed) {
            let readable = namespace::wait_to_read(&self.tunnels, self.wait_ms());
            self.deliver_delayed();
            for from in (0..readable.len()).filter(|namespace_index| readable[*namespace_index]) {
                for _ in 0..PACKETS_AT_ONCE {
                    let Ok(read) = self.tunnels[from].read(&mut buffer) else { break };
                    self.pass_on(from, &buffer[..read]);
                }
            }
        }
    }

    /// Milliseconds until the next delayed packet is due, up to a maximum.
    fn wait_ms(&self) -> u16 {
        let next = self.delayed.keys().next().map(|(arrives, _)| arrives.saturating_duration_since(Instant::now()));
        next.map_or(CHECK_MS, |next| next.as_millis().min(CHECK_MS.into()) as u16 + 1)
    }

    fn deliver_delayed(&mut self) {
        let now = Instant::now();
        while self.delayed.keys().next().is_some_and(|(arrives, _)| *arrives <= now) {
            let (_, (to, packet)) = self.delayed.pop_first().expect("the queue is not empty");
            self.deliver(to, &packet);
        }
    }

    fn pass_on(&mut self, from: usize, packet: &[u8]) {
        // Other packets are IPv6 neighbor discovery.
        let Some(to) = packet.get(16..20).filter(|_| packet[0] >> 4 == 4) else { return };
        let Some(to) = place_of(to, self.tunnels.len()) else { return };
        let route = self.routes.lock()[from][to];
        self.packet_count += 1;
        // The hash of a packet's number is random enough, and the same in each run.
        let chance = || BuildHasherDefault::<DefaultHasher>::new().hash_one(self.packet_count) % 100;
        if route.loss_percent > 0 && chance() < route.loss_percent as u64 {
            return;
        }
        if route.delay.is_zero() {
            self.deliver(to, packet);
        } else if self.delayed.len() < PACKETS_MAX {
            self.delayed.insert((Instant::now() + route.delay, self.packet_count), (to, packet.to_vec()));
        }
    }

    fn deliver(&mut self, to: usize, packet: &[u8]) {
        // A receiver with a full queue loses the packet.
        let _ = self.tunnels[to].write(packet);
    }
}
