//! Ports for the servers of tests.
//!
//! A test stops a server and starts it again on the same port. Meanwhile the system could give a port of its ephemeral
//! range to any other socket, so the ports here lie below that range. Test programs that run at once claim separate blocks.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};
use tokio::net::TcpSocket;

const PORTS: Range<u16> = 12_000..22_000;
const BLOCK_LEN: u16 = 100;

/// How far a cluster's bus port is above the client port, unless it is set.
const BUS_OFFSET: u16 = 10_000;

struct ClaimedPorts {
    /// A block belongs to the program that has bound its first port for UDP.
    claims: Vec<(u16, UdpSocket)>,
    unused: Range<u16>,
}

impl ClaimedPorts {
    fn next(&mut self) -> u16 {
        loop {
            if let Some(port) = self.unused.next() {
                return port;
            }
            let claim = |first| Some((first, UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?));
            // A thread in another network namespace could bind a port a second time.
            let is_new = |first: &u16| self.claims.iter().all(|(own, _)| own != first);
            match PORTS.step_by(BLOCK_LEN.into()).filter(is_new).find_map(claim) {
                Some((first, claim)) => {
                    self.claims.push((first, claim));
                    self.unused = first..first + BLOCK_LEN;
                }
                None => {
                    // The servers of the oldest block have ended long ago.
                    assert!(!self.claims.is_empty(), "other programs have claimed all ports of {PORTS:?}");
                    self.claims.remove(0);
                }
            }
        }
    }
}

/// Returns an address that no other test has. Its default bus port is free, too.
pub fn free_address() -> SocketAddr {
    static CLAIMED: Mutex<ClaimedPorts> = Mutex::new(ClaimedPorts { claims: Vec::new(), unused: 0..0 });
    loop {
        let port = CLAIMED.lock().unwrap_or_else(PoisonError::into_inner).next();
        if is_free(port) && is_free(port + BUS_OFFSET) {
            return (Ipv4Addr::LOCALHOST, port).into();
        }
    }
}

/// Binds the port without listening. A child that another thread forks meanwhile holds a copy of the socket until its
/// `exec`, and a listening copy would keep the server from starting.
fn is_free(port: u16) -> bool {
    let socket = TcpSocket::new_v4().expect("a socket can be created");
    socket.set_reuseaddr(true).and_then(|()| socket.bind((Ipv4Addr::LOCALHOST, port).into())).is_ok()
}
