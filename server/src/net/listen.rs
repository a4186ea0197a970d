//! Listening TCP sockets, and the replies to clients that are refused.

use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{SocketAddr, TcpListener};

/// Why a socket could not be opened. The text says what to do.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}: {}", explain(.cause, .setting))]
pub struct CannotListen {
    address: SocketAddr,
    /// The setting that has the port.
    setting: &'static str,
    cause: io::Error,
}

impl CannotListen {
    /// Names the setting to change, if it is not `port`.
    pub fn of_setting(self, setting: &'static str) -> CannotListen {
        CannotListen { setting, ..self }
    }

    /// Whether the machine does not have the address.
    pub fn is_absent(&self) -> bool {
        let unsupported = self.cause.raw_os_error() == Some(libc::EAFNOSUPPORT);
        self.cause.kind() == io::ErrorKind::AddrNotAvailable || unsupported
    }
}

fn explain(cause: &io::Error, setting: &str) -> String {
    match cause.kind() {
        io::ErrorKind::AddrInUse => {
            format!("the port is taken by another process. Choose another one with --{setting}, or stop that process")
        }
        io::ErrorKind::PermissionDenied => {
            format!("this user may not use that port. Choose one above 1023 with --{setting}")
        }
        io::ErrorKind::AddrNotAvailable => {
            "this machine has no such address. Choose a local address with --bind".to_owned()
        }
        _ => cause.to_string(),
    }
}

/// Opens a listening socket. Port 0 selects a free port.
///
/// # Errors
///
/// [`CannotListen`] with the system's error.
pub fn listen(address: SocketAddr, backlog: u32) -> Result<TcpListener, CannotListen> {
    open(address, backlog).map_err(|cause| CannotListen { address, setting: "port", cause })
}

fn open(address: SocketAddr, backlog: u32) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    #[cfg(unix)]
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(backlog.min(i32::MAX as u32) as i32)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// Marks a socket, and the connections that it accepts, for the system's routing and firewall rules.
///
/// # Errors
///
/// If the process lacks the privilege, or the system has no marks.
#[cfg(target_os = "linux")]
pub fn mark(listener: &TcpListener, id: u32) -> io::Result<()> {
    socket2::SockRef::from(listener).set_mark(id)
}

#[cfg(not(target_os = "linux"))]
pub fn mark(_: &TcpListener, _: u32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// The protocol of a listening socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientProtocol {
    Redis,
    /// The Redis protocol over TLS.
    RedisTls,
    Memcached,
}

/// Why a connection is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionRefusal {
    TooManyClients,
    /// The client is on another machine, and protected mode is on.
    Protected,
    /// The node lacks the users of its cluster.
    NotJoined,
}

impl ConnectionRefusal {
    /// The reply, including the line end.
    pub fn text(self, protocol: ClientProtocol) -> &'static [u8] {
        match (self, protocol) {
            // Before the handshake, the client would take a text for a broken message.
            (_, ClientProtocol::RedisTls) => b"",
            (ConnectionRefusal::TooManyClients, ClientProtocol::Redis) => b"-ERR max number of clients reached\r\n",
            (ConnectionRefusal::TooManyClients, ClientProtocol::Memcached) => b"ERROR Too many open connections\r\n",
            (ConnectionRefusal::NotJoined, ClientProtocol::Redis) => {
                b"-LOADING the node has not joined a cluster yet; its log says what it waits for\r\n"
            }
            (ConnectionRefusal::NotJoined, ClientProtocol::Memcached) => {
                b"SERVER_ERROR the node has not joined a cluster yet\r\n"
            }
            (ConnectionRefusal::Protected, ClientProtocol::Redis) => DENIED,
            (ConnectionRefusal::Protected, ClientProtocol::Memcached) => {
                b"SERVER_ERROR protected mode: without a password, connections are only accepted from this machine. \
Set one with 'requirepass', or turn the protection off with 'protected-mode no'\r\n"
            }
        }
    }
}

/// The reply to clients from other machines in protected mode, including the line end.
const DENIED: &[u8] = b"-DENIED Larder is running in protected mode because protected mode is enabled and no \
password is set. In this mode connections are only accepted from the loopback interface. To connect from elsewhere, \
either set a password with 'requirepass', or turn the protection off with 'protected-mode no' if nobody else can reach \
this port.\r\n";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_in_use_is_reported() {
        let first = listen("127.0.0.1:0".parse().unwrap(), 16).unwrap();
        let address = first.local_addr().unwrap();
        let refusal = listen(address, 16).expect_err("the port is taken").to_string();
        assert!(refusal.contains("the port is taken by another process"), "{refusal}");
        assert!(refusal.contains(&address.to_string()), "{refusal}");
    }
}
