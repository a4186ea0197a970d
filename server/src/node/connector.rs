//! Connections to a node that is embedded in the same process.

use crate::net::listen::ClientProtocol;
use crate::net::transport::DetachedTransport;
use crate::net::worker::ConnectionHandoff;
use crate::node::admission::{assign_to_worker, refusal};
use larder_engine::Engine;
use larder_engine::endpoint::Endpoint;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use tokio::sync::mpsc::{UnboundedSender, WeakUnboundedSender};

/// Creates connections to a node in the same process. It does not keep the node running.
#[derive(Clone)]
pub struct Connector {
    engine: Arc<Engine>,
    workers: Arc<[WeakUnboundedSender<ConnectionHandoff>]>,
}

impl Connector {
    pub(super) fn new(engine: &Arc<Engine>, workers: &[UnboundedSender<ConnectionHandoff>]) -> Connector {
        Connector { engine: engine.clone(), workers: workers.iter().map(UnboundedSender::downgrade).collect() }
    }

    /// Connects to the node. The stream is one end of a socket pair and has no address.
    ///
    /// On Unix, it is a Unix socket in the type that `larder-client` expects. Reads and writes work as with
    /// TCP.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::ConnectionRefused`] if the node has stopped, or the system's error.
    pub fn connect(&self) -> io::Result<TcpStream> {
        let workers: Option<Vec<_>> = self.workers.iter().map(WeakUnboundedSender::upgrade).collect();
        let workers =
            workers.ok_or_else(|| io::Error::new(io::ErrorKind::ConnectionRefused, "the node has stopped"))?;
        let (client_end, node_end) = socket_pair()?;
        let here = Endpoint::from(SocketAddr::from((Ipv4Addr::LOCALHOST, self.engine.ports.announced())));
        match refusal(&self.engine, &here, node_end.descriptor()) {
            Some(refusal) => _ = node_end.write_now(refusal.text(ClientProtocol::Redis))?,
            None => assign_to_worker(&self.engine, node_end, (here.clone(), here), ClientProtocol::Redis, &workers),
        }
        Ok(client_end)
    }
}

/// Creates two connected sockets: the client's, and the node's.
#[cfg(unix)]
fn socket_pair() -> io::Result<(TcpStream, DetachedTransport)> {
    let (client_end, node_end) = std::os::unix::net::UnixStream::pair()?;
    node_end.set_nonblocking(true)?;
    Ok((std::os::fd::OwnedFd::from(client_end).into(), DetachedTransport::Unix(node_end)))
}

#[cfg(not(unix))]
fn socket_pair() -> io::Result<(TcpStream, DetachedTransport)> {
    let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let client_end = TcpStream::connect(listener.local_addr()?)?;
    loop {
        let (node_end, peer) = listener.accept()?;
        // Another process may have connected first.
        if peer == client_end.local_addr()? {
            client_end.set_nodelay(true)?;
            node_end.set_nodelay(true)?;
            node_end.set_nonblocking(true)?;
            return Ok((client_end, DetachedTransport::Tcp(node_end)));
        }
    }
}
