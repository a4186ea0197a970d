//! How commands such as `larder top` reach a node: its address, TLS, and the login.

use larder_config::{Config, ConnectOptions};
use larder_tls::error::TlsConfigError;
use larder_tls::{blocking, context, session};
use larder_wire::connection::{Connection, Error};
use larder_wire::resp::Reply;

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
    #[error("{}", .0.strip_prefix("ERR ").unwrap_or(.0))]
    Login(String),
}

/// A node that only has `tls-port` needs no flag, so a health check works with the settings of its node.
fn uses_tls(options: &ConnectOptions, config: &Config) -> bool {
    options.tls || config.port == 0 && config.tls_port > 0
}

/// The address in `--at`, or else that of the node which these settings run on this machine.
pub fn address(at: Option<&str>, options: &ConnectOptions, config: &Config) -> String {
    let port = if uses_tls(options, config) && config.tls_port > 0 { config.tls_port } else { config.port };
    at.map_or_else(|| format!("127.0.0.1:{port}"), str::to_owned)
}

/// Connects to `HOST:PORT` and logs in.
///
/// # Errors
///
/// [`ConnectError`]
pub fn open(at: &str, options: &ConnectOptions, config: &Config) -> Result<Connection, ConnectError> {
    let tls = uses_tls(options, config).then(|| context::tool_config(options, config));
    let tls = tls.transpose().map_err(ConnectError::Files)?;
    let unreachable = |error| ConnectError::Unreachable { address: at.to_owned(), error };
    let mut connection = Connection::open(at).map_err(unreachable)?;
    if let Some(tls) = tls {
        let host = at.rsplit_once(':').map_or(at, |(host, _)| host).trim_matches(['[', ']']);
        let host = options.sni.as_deref().unwrap_or(host);
        if (options.verify_host || options.sni.is_some()) && !session::is_host(host) {
            return Err(ConnectError::InvalidHost(host.to_owned()));
        }
        let encrypted = connection.with_layer(|socket| blocking::connect(tls, host, socket));
        connection = encrypted.map_err(|error| ConnectError::Handshake { address: at.to_owned(), error })?;
        // Any reply shows that the node accepts the certificate. This command needs no permission.
        connection.call(&["HELLO"]).map_err(|error| match error {
            Error::TimedOut => unreachable(error),
            _ => ConnectError::CertificateRefused { address: at.to_owned(), error },
        })?;
    }
    let login: &[&str] = match (&options.user, config.requirepass.as_str()) {
        (Some(user), password) => &["AUTH", user, password],
        (None, "") => return Ok(connection),
        (None, password) => &["AUTH", password],
    };
    match connection.call(login).map_err(unreachable)? {
        Reply::Error(text) => Err(ConnectError::Login(String::from_utf8_lossy(&text).into_owned())),
        _ => Ok(connection),
    }
}
