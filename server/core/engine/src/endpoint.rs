//! The address of one end of a client's connection.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// A TCP address, or the path of a Unix socket. Displayed as in `CLIENT LIST`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Endpoint {
    Tcp(SocketAddr),
    /// The path as in the configuration. Both ends of a connection have that of the server.
    Unix(Arc<str>),
}

impl Endpoint {
    /// The port, or 0 for a Unix socket.
    #[inline]
    pub fn port(&self) -> u16 {
        match self {
            Endpoint::Tcp(address) => address.port(),
            Endpoint::Unix(_) => 0,
        }
    }

    /// The IP address, or the path of the Unix socket.
    pub fn host(&self) -> String {
        match self {
            Endpoint::Tcp(address) => address.ip().to_string(),
            Endpoint::Unix(path) => path.to_string(),
        }
    }

    /// Whether it can only be an address of this machine.
    pub fn is_local(&self) -> bool {
        match self {
            Endpoint::Tcp(address) => match address.ip() {
                IpAddr::V4(ip) => ip.is_loopback(),
                IpAddr::V6(ip) => ip.is_loopback() || ip.to_ipv4_mapped().is_some_and(|ip| ip.is_loopback()),
            },
            Endpoint::Unix(_) => true,
        }
    }

    pub fn is_unix(&self) -> bool {
        matches!(self, Endpoint::Unix(_))
    }

    /// The address as `MONITOR` shows it.
    pub fn monitor_text(&self) -> String {
        match self {
            Endpoint::Tcp(address) => address.to_string(),
            Endpoint::Unix(path) => format!("unix:{path}"),
        }
    }
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Endpoint {
        Endpoint::Tcp(address)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Endpoint::Tcp(address) => address.fmt(f),
            Endpoint::Unix(path) => write!(f, "{path}:0"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_loopback_and_unix_sockets_are_local() {
        for (ip, local) in [("127.0.0.1", true), ("::1", true), ("::ffff:127.0.0.1", true), ("10.0.0.1", false)] {
            assert_eq!(Endpoint::from(SocketAddr::new(ip.parse().unwrap(), 1)).is_local(), local, "{ip}");
        }
        assert!(Endpoint::Unix("/run/larder.sock".into()).is_local());
    }

    #[test]
    fn unix_sockets_are_shown_as_in_redis() {
        let endpoint = Endpoint::Unix("/run/larder.sock".into());
        assert_eq!((endpoint.to_string(), endpoint.port()), ("/run/larder.sock:0".to_owned(), 0));
        assert_eq!(endpoint.monitor_text(), "unix:/run/larder.sock");
    }
}
