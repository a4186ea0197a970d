//! A TCP proxy that simulates connection failures.

use crate::Route;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Instant;

/// Bytes per read. Few, so that a connection can break in the middle of a message.
const READ_BYTES: usize = 16 << 10;

/// A proxy on the loopback interface that forwards connections to a server.
///
/// It forwards everything at first. Dropping it closes all connections.
#[derive(Debug)]
pub struct FaultProxy {
    address: SocketAddr,
    shared: Arc<ProxyWire>,
    listening: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct ProxyWire {
    state: Mutex<ProxyState>,
    /// Notified at each change of the state, for threads that hold bytes back.
    changed: Condvar,
}

#[derive(Debug)]
struct ProxyState {
    target: SocketAddr,
    route: Route,
    refuses: bool,
    stalls: bool,
    is_stopped: bool,
    /// Bytes that the target may still send before the fault occurs.
    pending_fault: Option<(u64, ProxyFault)>,
    /// Both sockets of each open connection, by number.
    open: BTreeMap<u64, [TcpStream; 2]>,
    connections: u64,
    passed: u64,
}

/// A fault that occurs after a number of bytes.
#[derive(Clone, Copy, Debug)]
enum ProxyFault {
    Cut,
    Stall,
}

impl FaultProxy {
    /// Starts a proxy for this server.
    pub fn to(target: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port is free");
        let address = listener.local_addr().expect("a listening socket has an address");
        let state = ProxyState {
            target,
            route: Route::OPEN,
            refuses: false,
            stalls: false,
            is_stopped: false,
            pending_fault: None,
            open: BTreeMap::new(),
            connections: 0,
            passed: 0,
        };
        let shared = Arc::new(ProxyWire { state: Mutex::new(state), changed: Condvar::new() });
        let listening = thread::spawn({
            let shared = Arc::clone(&shared);
            move || shared.listen(&listener)
        });
        Self { address, shared, listening: Some(listening) }
    }

    /// The address of the proxy.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Forwards new connections to another server, as after a DNS change.
    pub fn set_target(&self, target: SocketAddr) {
        self.shared.state().target = target;
    }

    /// Sets the route in both directions. Its delay applies to new connections. A total loss silently discards all
    /// bytes, and the next route closes the connections, since their streams have gaps. Panics for a partial loss.
    pub fn set(&self, route: Route) {
        assert!(matches!(route.loss_percent, 0 | 100), "only packets can be lost in part");
        self.shared.change(|state| {
            if std::mem::replace(&mut state.route, route).loss_percent > 0 {
                state.close();
            }
        });
    }

    /// Closes all connections immediately. New ones are accepted.
    pub fn cut(&self) {
        self.shared.change(ProxyState::close);
    }

    /// Closes all connections once the target has sent this many more bytes.
    pub fn cut_after(&self, bytes: u64) {
        self.shared.change(|state| state.pending_fault = Some((bytes, ProxyFault::Cut)));
    }

    /// Stops forwarding in both directions once the target has sent this many more bytes. A stalled proxy
    /// resumes until then.
    pub fn stall_after(&self, bytes: u64) {
        self.shared.change(|state| {
            state.stalls = false;
            state.pending_fault = Some((bytes, ProxyFault::Stall));
        });
    }

    /// Whether the fault of [`FaultProxy::cut_after`] or [`FaultProxy::stall_after`] has not occurred yet.
    pub fn is_waiting(&self) -> bool {
        self.shared.state().pending_fault.is_some()
    }

    /// Closes all connections, and new ones immediately after they are accepted.
    pub fn refuse(&self) {
        self.shared.change(|state| {
            state.refuses = true;
            state.close();
        });
    }

    /// Stops forwarding in both directions, but keeps the connections open.
    pub fn stall(&self) {
        self.shared.change(|state| state.stalls = true);
    }

    /// Removes all faults except those of the route.
    pub fn heal(&self) {
        self.shared.change(|state| {
            state.refuses = false;
            state.stalls = false;
            state.pending_fault = None;
        });
    }

    /// The number of connections that were forwarded so far.
    pub fn connections(&self) -> u64 {
        self.shared.state().connections
    }

    /// The number of open connections.
    pub fn open_connections(&self) -> usize {
        self.shared.state().open.len()
    }

    /// The number of forwarded bytes from the target.
    pub fn passed(&self) -> u64 {
        self.shared.state().passed
    }
}

impl Drop for FaultProxy {
    fn drop(&mut self) {
        self.shared.change(|state| {
            state.is_stopped = true;
            state.close();
        });
        // This wakes the listening thread, which then ends.
        let _ = TcpStream::connect(self.address);
        if let Some(listening) = self.listening.take() {
            let _ = listening.join();
        }
    }
}

impl ProxyState {
    /// Triggers the fault if its byte count is reached. It may have been cancelled.
    fn trigger_fault(&mut self) {
        match self.pending_fault.take_if(|(pending_fault, _)| *pending_fault == 0) {
            Some((_, ProxyFault::Cut)) => self.close(),
            Some((_, ProxyFault::Stall)) => self.stalls = true,
            None => {}
        }
    }

    fn close(&mut self) {
        std::mem::take(&mut self.open).values().for_each(shut);
    }
}

impl ProxyWire {
    fn state(&self) -> MutexGuard<'_, ProxyState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut ProxyState)) {
        change(&mut self.state());
        self.changed.notify_all();
    }

    fn listen(self: &Arc<Self>, listener: &TcpListener) {
        for client in listener.incoming() {
            if self.state().is_stopped {
                return;
            }
            if let Ok(client) = client {
                // If the target is unreachable, the connection is closed, much as without a proxy.
                let _ = self.connect(client);
            }
        }
    }

    /// Connects to the target, and forwards bytes in two threads, which end with the connection.
    fn connect(self: &Arc<Self>, client: TcpStream) -> std::io::Result<()> {
        let target = self.state().target;
        if self.state().refuses {
            return Ok(());
        }
        let server = TcpStream::connect(target)?;
        for socket in [&client, &server] {
            socket.set_nodelay(true)?;
        }
        let pairs =
            [(server.try_clone()?, client.try_clone()?, true), (client.try_clone()?, server.try_clone()?, false)];
        let number = {
            let mut state = self.state();
            // A fault may have occurred since. The connection is then dropped.
            if state.refuses || state.is_stopped {
                return Ok(());
            }
            state.connections += 1;
            let number = state.connections;
            state.open.insert(number, [client, server]);
            number
        };
        for (from, to, is_target) in pairs {
            let shared = Arc::clone(self);
            thread::spawn(move || shared.forward_all(from, to, is_target, number));
        }
        Ok(())
    }

    fn forward_all(&self, mut from: TcpStream, mut to: TcpStream, is_target: bool, number: u64) {
        let delay = self.state().route.delay;
        let mut buffer = vec![0; READ_BYTES];
        let mut pieces = std::iter::from_fn(move || {
            let len = from.read(&mut buffer).ok().filter(|len| *len > 0)?;
            Some((Instant::now() + delay, buffer[..len].to_vec()))
        });
        if delay.is_zero() {
            pieces.try_for_each(|(_, piece)| self.forward(&piece, &mut to, is_target, number));
        } else {
            // Another thread reads ahead, so that the delay does not limit the throughput.
            let (sender, in_flight) = mpsc::channel::<(Instant, Vec<u8>)>();
            thread::spawn(move || pieces.try_for_each(|piece| sender.send(piece)));
            in_flight.iter().try_for_each(|(due, piece)| {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                self.forward(&piece, &mut to, is_target, number)
            });
        }
        self.change(|state| {
            if let Some(sockets) = state.open.remove(&number) {
                shut(&sockets);
            }
        });
    }

    /// Writes bytes once they may pass. `None` if the connection is closed.
    fn forward(&self, mut bytes: &[u8], to: &mut TcpStream, is_target: bool, number: u64) -> Option<()> {
        while !bytes.is_empty() {
            let mut state = self.state();
            while state.stalls && state.open.contains_key(&number) {
                state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
            }
            if !state.open.contains_key(&number) {
                return None;
            }
            if state.route.loss_percent > 0 {
                break;
            }
            let mut now = bytes.len();
            let mut is_last = false;
            if is_target {
                if let Some((pending_fault, _)) = &mut state.pending_fault {
                    now = now.min(usize::try_from(*pending_fault).unwrap_or(usize::MAX));
                    *pending_fault -= now as u64;
                    is_last = *pending_fault == 0;
                }
                state.passed += now as u64;
            }
            // The lock must not be held here. If the reader is stopped, others still have to be able to close
            // the connection.
            drop(state);
            to.write_all(&bytes[..now]).ok()?;
            if is_last {
                self.change(ProxyState::trigger_fault);
            }
            bytes = &bytes[now..];
        }
        Some(())
    }
}

fn shut(sockets: &[TcpStream; 2]) {
    for socket in sockets {
        // This fails if the peer has already closed the connection.
        let _ = socket.shutdown(Shutdown::Both);
    }
}
