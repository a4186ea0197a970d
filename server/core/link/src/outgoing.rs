//! Outgoing TCP connections, from the address of `bind-source-addr`.
//!
//! If the machine does not have that address, or the peer has none of its family, the system chooses one. The node stays
//! connected then, and logs the reason once.

use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Once;
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};

/// Connects to the first address of a host that answers. The error is that of the last address.
pub async fn connect(to: (&str, u16), source: Option<IpAddr>) -> io::Result<TcpStream> {
    let Some(source) = source else { return TcpStream::connect(to).await };
    let mut last = Err(no_address());
    let addresses = peers(tokio::net::lookup_host(to).await?, source);
    for peer in addresses {
        let socket = socket_for(peer, source)?;
        socket.set_nonblocking(true)?;
        last = TcpSocket::from_std_stream(socket.into()).connect(peer).await;
        if last.is_ok() {
            break;
        }
    }
    last
}

/// Like [`connect`], for a thread that may block. The time limit applies to each address.
pub fn connect_blocking(to: (&str, u16), source: IpAddr, within: Option<Duration>) -> io::Result<std::net::TcpStream> {
    let mut last = no_address();
    for peer in peers(to.to_socket_addrs()?, source) {
        let socket = socket_for(peer, source)?;
        let connected = match within {
            Some(limit) => socket.connect_timeout(&peer.into(), limit),
            None => socket.connect(&peer.into()),
        };
        match connected {
            Ok(()) => return Ok(socket.into()),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn no_address() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "the name has no address")
}

/// The addresses of a host, those of the source's family first.
fn peers(all: impl Iterator<Item = SocketAddr>, source: IpAddr) -> Vec<SocketAddr> {
    let mut peers: Vec<SocketAddr> = all.collect();
    peers.sort_by_key(|peer| peer.is_ipv4() != source.is_ipv4());
    peers
}

fn socket_for(peer: SocketAddr, source: IpAddr) -> io::Result<Socket> {
    static WARNING: Once = Once::new();
    let socket = Socket::new(Domain::for_address(peer), Type::STREAM, Some(Protocol::TCP))?;
    if let Err(error) = socket.bind(&SocketAddr::new(source, 0).into()) {
        WARNING.call_once(|| {
            tracing::warn!(%error, "cannot connect to {peer} from bind-source-addr {source}, so the system chooses the address");
        });
    }
    Ok(socket)
}

#[cfg(all(test, target_os = "linux", not(miri)))]
mod tests {
    use super::*;

    #[test]
    fn a_blocking_connection_comes_from_the_source() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let source = IpAddr::from([127, 0, 0, 2]);
        let _stream = connect_blocking(("127.0.0.1", listener.local_addr().unwrap().port()), source, None).unwrap();
        assert_eq!(listener.accept().unwrap().1.ip(), source);
    }
}
