//! How a subcommand reaches a node: its address, TLS, and the login.

use crate::{NodeConnection, NodeError};
use larder_config::{Config, ConnectOptions};
use larder_tls::error::TlsConfigError;
use larder_tls::{blocking, context, session};
use larder_wire::connection::{Connection, Error, Options};
use larder_wire::resp::Reply;
use rustls::ClientConfig;
use std::net::IpAddr;
use std::sync::Arc;

/// Why there is no connection. The texts say what to do.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("{0}")]
    Files(TlsConfigError),
    /// The host, which `--sni` or `--verify-host` needs to be a valid name.
    #[error("'{0}' is not a valid host name. Give the name in the node's certificate with --sni HOST")]
    InvalidHost(String),
    #[error("no node answers at {address}: {error}. Choose another with --at HOST:PORT")]
    Unreachable { address: String, error: Error },
    #[error(
        "the TLS handshake with {address} has failed: {error}. Check that this is the node's tls-port, and \
         the files of --cacert and --cert"
    )]
    Handshake { address: String, error: Error },
    /// The node has ended the connection right after the handshake.
    #[error("{address} does not accept this client: {error}. Give a certificate that it trusts with --cert and --key")]
    CertificateRefused { address: String, error: Error },
    /// The error reply to `AUTH`.
    #[error("{}", crate::without_code(.reply))]
    Login { address: String, reply: String },
}

/// How to connect to a server. It also applies to the other nodes of its cluster.
#[derive(Clone)]
pub struct Endpoint {
    /// `HOST:PORT` of the node that the user has named.
    pub address: String,
    /// The arguments of `AUTH`, if there is a login.
    pub login: Vec<Vec<u8>>,
    pub tls: Option<EndpointTls>,
    pub timeouts: Options,
    /// Prepares each new connection, after the login.
    pub setup: fn(&mut NodeConnection) -> Result<(), NodeError>,
}

/// The TLS of an [`Endpoint`].
#[derive(Clone)]
pub struct EndpointTls {
    config: Arc<ClientConfig>,
    /// The name to ask every node for, in place of the host in its address.
    sni: Option<String>,
    source: TlsSource,
}

#[derive(Clone, Copy)]
enum TlsSource {
    /// A refused certificate is reported at once, since the error can name the flags to check.
    Flags { needs_valid_host: bool },
    /// Nodes that are announced by an IP address are asked for the host in the URL, as their certificates may lack that address.
    Url,
}

impl EndpointTls {
    pub fn of_url(config: Arc<ClientConfig>, sni: Option<String>) -> EndpointTls {
        EndpointTls { config, sni, source: TlsSource::Url }
    }
}

impl Endpoint {
    /// The endpoint that the flags of a subcommand and the settings describe.
    ///
    /// # Errors
    ///
    /// If the certificates cannot be read.
    pub fn of_flags(options: &ConnectOptions, config: &Config) -> Result<Endpoint, NodeError> {
        let mut tls = None;
        if uses_tls(options, config) {
            tls = Some(EndpointTls {
                config: context::tool_config(options, config).map_err(ConnectError::Files)?,
                sni: options.sni.clone(),
                source: TlsSource::Flags { needs_valid_host: options.verify_host || options.sni.is_some() },
            });
        }
        let login = match (&options.user, config.requirepass.as_str()) {
            (Some(user), password) => vec![user.as_str().into(), password.into()],
            (None, "") => Vec::new(),
            (None, password) => vec![password.into()],
        };
        let address = address_of_flags(options, config);
        Ok(Endpoint { address, login, tls, timeouts: Options::default(), setup: |_| Ok(()) })
    }

    /// Connects to the node that the user has named.
    ///
    /// # Errors
    ///
    /// As for [`Endpoint::connect_to`].
    pub fn connect(&self) -> Result<NodeConnection, NodeError> {
        self.connect_to(&self.address)
    }

    /// Connects to `HOST:PORT` and logs in.
    ///
    /// # Errors
    ///
    /// [`NodeError::Connect`], or the error of `setup`.
    pub fn connect_to(&self, address: &str) -> Result<NodeConnection, NodeError> {
        let unreachable = |error| ConnectError::Unreachable { address: address.to_owned(), error };
        let mut connection = Connection::open_with(address, self.timeouts).map_err(unreachable)?;
        if let Some(tls) = &self.tls {
            connection = self.encrypt(connection, tls, address)?;
        }
        if !self.login.is_empty() {
            let words: Vec<&[u8]> = [&b"AUTH"[..]].into_iter().chain(self.login.iter().map(Vec::as_slice)).collect();
            if let Reply::Error(reply) = connection.call(&words).map_err(unreachable)? {
                let reply = String::from_utf8_lossy(&reply).into_owned();
                return Err(ConnectError::Login { address: address.to_owned(), reply }.into());
            }
        }
        let mut node = NodeConnection::new(address, connection);
        (self.setup)(&mut node)?;
        Ok(node)
    }

    fn encrypt(&self, plain: Connection, tls: &EndpointTls, address: &str) -> Result<Connection, ConnectError> {
        let host = match (&tls.sni, &tls.source) {
            (Some(sni), _) => sni,
            (None, TlsSource::Url) if host_of(address).parse::<IpAddr>().is_ok() => host_of(&self.address),
            (None, _) => host_of(address),
        };
        if matches!(tls.source, TlsSource::Flags { needs_valid_host: true }) && !session::is_host(host) {
            return Err(ConnectError::InvalidHost(host.to_owned()));
        }
        let encrypted = plain.with_layer(|socket| blocking::connect(tls.config.clone(), host, socket));
        let address = address.to_owned();
        let mut connection = encrypted.map_err(|error| ConnectError::Handshake { address: address.clone(), error })?;
        if matches!(tls.source, TlsSource::Flags { .. }) {
            // Any reply shows that the node accepts the certificate. This command needs no permission.
            connection.call(&["HELLO"]).map_err(|error| match error {
                Error::TimedOut => ConnectError::Unreachable { address, error },
                _ => ConnectError::CertificateRefused { address, error },
            })?;
        }
        Ok(connection)
    }
}

/// A node that only has `tls-port` needs no flag, so a health check works with the settings of its node.
fn uses_tls(options: &ConnectOptions, config: &Config) -> bool {
    options.tls || config.port == 0 && config.tls_port > 0
}

/// The address in `--at`, or else that of the node which these settings run on this machine.
pub fn address_of_flags(options: &ConnectOptions, config: &Config) -> String {
    let port = if uses_tls(options, config) && config.tls_port > 0 { config.tls_port } else { config.port };
    options.at.clone().unwrap_or_else(|| format!("127.0.0.1:{port}"))
}

/// The host in `HOST:PORT`, without brackets.
pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// `HOST:PORT`, with an IPv6 address in brackets.
pub fn join_address(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
