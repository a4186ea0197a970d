//! The sockets on which a node accepts clients.

use crate::net::acceptor::ListeningSocket;
use crate::net::listen::{self, CannotListen, ClientProtocol};
#[cfg(unix)]
use crate::net::unix_socket::{CannotOpenUnixSocket, UnixSocket};
use larder_config::Config;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;

/// A listening socket, and what its clients speak.
pub struct ClientListener {
    pub socket: ListeningSocket,
    pub protocol: ClientProtocol,
    /// The setting that has its port or path.
    pub setting: &'static str,
}

/// All listening sockets for clients.
pub struct ClientListeners {
    pub listeners: Vec<ClientListener>,
    /// The TCP addresses, those of `port` first. A free port that the system has chosen is filled in.
    pub addresses: Vec<SocketAddr>,
    /// The port that the node is known by: that without TLS, or else `tls-port`.
    pub port: u16,
}

/// Why a socket could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenListenersError {
    #[error("{0}")]
    Tcp(CannotListen),
    #[cfg(unix)]
    #[error("{0}")]
    Unix(CannotOpenUnixSocket),
    #[cfg(not(unix))]
    #[error("unixsocket: this system has no Unix sockets")]
    NoUnixSockets,
}

impl ClientListeners {
    /// Opens the configured sockets. Optional addresses that the machine does not have are skipped.
    ///
    /// # Errors
    ///
    /// The first socket that could not be opened.
    pub fn open(config: &Config) -> Result<ClientListeners, OpenListenersError> {
        let mut opened = ClientListeners { listeners: Vec::new(), addresses: Vec::new(), port: 0 };
        // Programs that embed a node may ask for any free port. With another way to connect, 0 means none.
        let has_port = config.port > 0 || config.tls_port == 0 && config.unixsocket.is_none();
        if has_port {
            opened.open_port(config, (config.port, "port"), ClientProtocol::Redis)?;
        }
        let others = [
            (config.tls_port, "tls-port", ClientProtocol::RedisTls),
            (config.forward_port, "forward-port", ClientProtocol::Redis),
            (config.forward_tls_port, "forward-tls-port", ClientProtocol::RedisTls),
            (config.sentinel_port, "sentinel-port", ClientProtocol::Redis),
            (config.sentinel_tls_port, "sentinel-tls-port", ClientProtocol::RedisTls),
            (config.memcached_port, "memcached-port", ClientProtocol::Memcached),
        ];
        for (port, setting, protocol) in others.into_iter().filter(|(port, ..)| *port > 0) {
            opened.open_port(config, (port, setting), protocol)?;
        }
        if has_port || config.tls_port > 0 {
            opened.port = opened.addresses.first().map_or(0, SocketAddr::port);
        }
        if let Some(path) = &config.unixsocket {
            opened.open_unix_socket(config, path)?;
        }
        Ok(opened)
    }

    fn open_port(
        &mut self,
        config: &Config,
        (port, setting): (u16, &'static str),
        protocol: ClientProtocol,
    ) -> Result<(), OpenListenersError> {
        for listener in open_port(config, port, setting).map_err(OpenListenersError::Tcp)? {
            self.addresses.extend(listener.local_addr());
            self.listeners.push(ClientListener { socket: ListeningSocket::Tcp(listener), protocol, setting });
        }
        Ok(())
    }

    #[cfg(unix)]
    fn open_unix_socket(&mut self, config: &Config, path: &Path) -> Result<(), OpenListenersError> {
        let socket = UnixSocket::listen(path, config.unixsocketperm, &config.unixsocketgroup, config.tcp_backlog);
        let socket = ListeningSocket::Unix(socket.map_err(OpenListenersError::Unix)?, path.to_string_lossy().into());
        self.listeners.push(ClientListener { socket, protocol: ClientProtocol::Redis, setting: "unixsocket" });
        Ok(())
    }

    #[cfg(not(unix))]
    fn open_unix_socket(&mut self, _: &Config, _: &Path) -> Result<(), OpenListenersError> {
        Err(OpenListenersError::NoUnixSockets)
    }
}

/// Opens a port on the configured addresses. Optional ones that the machine does not have are skipped.
///
/// # Errors
///
/// The first address that could not be opened.
pub fn open_port(config: &Config, port: u16, setting: &'static str) -> Result<Vec<TcpListener>, CannotListen> {
    let mut listeners = Vec::new();
    for address in &config.bind {
        match listen::listen(SocketAddr::new(address.ip, port), config.tcp_backlog) {
            Ok(listener) => listeners.push(listener),
            Err(error) if address.optional && error.is_absent() => tracing::debug!("{error}; continuing without it"),
            Err(error) => return Err(error.of_setting(setting)),
        }
    }
    if config.socket_mark_id != 0
        && let Err(error) = listeners.iter().try_for_each(|listener| listen::mark(listener, config.socket_mark_id))
    {
        tracing::warn!(%error, "socket-mark-id is ignored for {setting}; it needs Linux and the capability CAP_NET_ADMIN");
    }
    Ok(listeners)
}
