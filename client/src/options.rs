//! Connection settings: [`Options`], from a URL or from code.

mod url;

use crate::command::Cmd;
use crate::error::Error;
use crate::from_reply::FromReply;
use crate::meter::Meter;
use crate::resp::{Limits, Reply};
use std::net::{IpAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

/// The servers, the login, timeouts and other settings of a client.
///
/// ```
/// use larder_client::{Options, Reads};
/// use std::time::Duration;
///
/// let options = Options::parse("larder://app:secret@cache-1,cache-2:7000/0?connections=2")?
///     .timeout(Duration::from_millis(500))
///     .reads(Reads::Nearest);
/// assert_eq!(options.servers()[1].to_string(), "cache-2:7000");
///
/// // The same without a URL, with more settings.
/// let options = Options::new("cache-1", 6379)
///     .server("cache-2", 7000)
///     .login("app", "secret")
///     .database(0)
///     .connections(2)
///     .connect_timeout(Duration::from_secs(1))
///     .name("checkout")
///     .in_flight(1000)
///     .limits(larder_client::resp::Limits { bulk_bytes_max: 1 << 20, ..Default::default() });
/// // For a server with a password but no users, and a self-signed certificate.
/// let options = Options::new("cache", 6379).password("secret").tls(Some("ca.pem"));
/// // With a custom connector, for example into another network namespace.
/// let options = Options::new("cache", 6379).through(|server| std::net::TcpStream::connect((&*server.host, server.port)));
/// # Ok::<(), larder_client::Error>(())
/// ```
///
/// Options of a URL, after the `?`:
///
/// | Option | Value | Default |
/// |---|---|---|
/// | `timeout` | timeout of a request, including retries: `500ms`, `5s` | `5s` |
/// | `connect-timeout` | timeout of one connection attempt | `2s` |
/// | `connections` | connections to each node, from 1 to 1024. Each thread uses one of them | 1 |
/// | `reads` | which nodes serve read-only commands in a cluster: `primary`, `replica`, `nearest` | `primary` |
/// | `protocol` | `resp2`, or `resp3` with a fallback to RESP2 | `resp3` |
/// | `db` | the database. It can also follow the hosts | 0 |
/// | `user` or `username`, `pass` or `password` | the login. It can also precede the `@` | none |
/// | `name` | the name in `CLIENT LIST` | none |
/// | `in-flight` | maximum number of requests per connection that wait for replies | 65536 |
/// | `lazy` | `true` or no value: connect in the background. See [`Options::lazy`] | `false` |
/// | `sentinel` or `sentinelServiceName` | the name of a service. The hosts are then its Sentinels | none |
/// | `sentinel-user` or `sentinelUsername`, `sentinel-password` or `sentinelPassword` | the login at the Sentinels | none |
/// | `node` | another `HOST:PORT`. It can be repeated | none |
/// | `ca` | a file of certificates (PEM) to trust instead of the system's. Requires TLS | none |
/// | `cert`, `key` | the files (PEM) of the client's own certificate and its private key. Requires TLS | none |
#[derive(Clone)]
#[must_use = "options do nothing until a client is connected with them"]
pub struct Options {
    pub(crate) servers: Vec<Address>,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) is_lazy: bool,
    pub(crate) sentinel: Option<String>,
    pub(crate) sentinel_user: Option<String>,
    pub(crate) sentinel_password: Option<String>,
    pub(crate) database: u32,
    pub(crate) tls: bool,
    pub(crate) ca: Option<String>,
    pub(crate) cert: Option<String>,
    pub(crate) key: Option<String>,
    pub(crate) timeout: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) connections: usize,
    pub(crate) reads: Reads,
    pub(crate) protocol: Protocol,
    pub(crate) name: Option<String>,
    pub(crate) in_flight_max: usize,
    pub(crate) limits: Limits,
    pub(crate) on_connect: Vec<Cmd>,
    pub(crate) watch: Option<Arc<dyn Watch>>,
    pub(crate) connect: Option<Arc<Connect>>,
    pub(crate) meter: Option<Arc<dyn Meter>>,
}

/// A function that opens connections in place of the client.
pub(crate) type Connect = dyn Fn(&Address) -> io::Result<TcpStream> + Send + Sync;

/// Observes what connections receive apart from replies, such as the invalidations of `CLIENT TRACKING`.
///
/// It runs on the connection's task and delays all replies, so it has to be fast.
///
/// ```
/// use larder_client::{Options, Watch, cmd, resp::Reply};
/// use std::sync::Arc;
///
/// struct Print;
///
/// impl Watch for Print {
///     fn pushed(&self, connection: u64, push: &[Reply]) {
///         println!("{connection}: {push:?}");
///     }
/// }
///
/// let options = Options::new("127.0.0.1", 6379).on_connect(cmd("CLIENT TRACKING").arg("ON")).watch(Arc::new(Print));
/// ```
pub trait Watch: Send + Sync + 'static {
    /// A connection is open, and the commands of [`Options::on_connect`] have run. Each connection has a unique number.
    fn opened(&self, connection: u64) {
        let _ = connection;
    }

    /// The server sent a push message. It is reported before any reply that arrived after it.
    fn pushed(&self, connection: u64, push: &[Reply]);

    /// A connection was lost or closed. Later push messages are missed.
    fn closed(&self, connection: u64) {
        let _ = connection;
    }
}

/// Which nodes serve read-only commands in a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reads {
    /// The primary. Reads see all previous writes.
    #[default]
    Primary,
    /// The replicas in turn, or the primary if none is available. Reads may be stale.
    Replica,
    /// The node with the shortest round-trip time. Reads may be stale.
    Nearest,
}

/// The version of the wire protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Protocol {
    /// RESP2, which has no push messages, such as the invalidations of `CLIENT TRACKING`.
    Resp2,
    /// RESP3, or RESP2 if the server does not support it.
    #[default]
    Resp3,
}

impl Options {
    /// Options for one server, with defaults for everything else. Add more servers with [`Options::server`].
    pub fn new(host: impl Into<String>, port: u16) -> Self {
        Self {
            servers: vec![Address { host: host.into(), port }],
            user: None,
            password: None,
            is_lazy: false,
            sentinel: None,
            sentinel_user: None,
            sentinel_password: None,
            database: 0,
            tls: false,
            ca: None,
            cert: None,
            key: None,
            timeout: Duration::from_secs(5),
            connect_timeout: Duration::from_secs(2),
            connections: 1,
            reads: Reads::Primary,
            protocol: Protocol::Resp3,
            name: None,
            in_flight_max: 65_536,
            limits: Limits::DEFAULT,
            on_connect: Vec::new(),
            watch: None,
            connect: None,
            meter: None,
        }
    }

    /// Parses a URL: `larder://[[USER]:PASSWORD@]HOST[:PORT][,HOST[:PORT]...][/DATABASE][?OPTION=VALUE[&...]]`. The
    /// schemes `redis://` and `valkey://` are equivalent. `larders://`, `rediss://` and `valkeys://` use TLS.
    /// `unix://[[USER]:PASSWORD@]/PATH` and `redis+unix://` name a Unix socket.
    ///
    /// `redis+sentinel://[[USER]:PASSWORD@]HOST[:PORT][,...]/SERVICE[/DATABASE]` names Sentinels, by default on port
    /// 26379. Each scheme for TCP or TLS takes the suffix `+sentinel` or `-sentinel`.
    ///
    /// Users, passwords and values may be percent-encoded. The default port is 6379.
    ///
    /// # Errors
    ///
    /// [`Error::Config`], which describes the problem and lists the valid values.
    pub fn parse(url: &str) -> Result<Self, Error> {
        url::parse(url)
    }

    /// Adds a server to try if the previous ones are unavailable. It is not necessary to name all nodes of a cluster.
    pub fn server(mut self, host: impl Into<String>, port: u16) -> Self {
        self.servers.push(Address { host: host.into(), port });
        self
    }

    /// The servers to connect to, in this order.
    pub fn servers(&self) -> &[Address] {
        &self.servers
    }

    /// Makes `connect` return at once. The client looks for its servers in the background until they appear.
    ///
    /// Requests wait for them within their timeout, and report what `connect` would have, such as a wrong password.
    ///
    /// ```
    /// let options = larder_client::Options::new("cache", 6379).lazy(true);
    /// ```
    pub fn lazy(mut self, is_lazy: bool) -> Self {
        self.is_lazy = is_lazy;
        self
    }

    /// Treats the servers as Redis Sentinels, and uses the primary that they monitor under the name `service`.
    ///
    /// The client asks each Sentinel four times a second. TLS applies to the Sentinels too, but the login does not.
    ///
    /// ```
    /// let options = larder_client::Options::new("sentinel-1", 26379)
    ///     .server("sentinel-2", 26379)
    ///     .sentinel("cache")
    ///     .sentinel_login("default", "secret of the Sentinels")
    ///     .password("secret of the primary");
    /// ```
    pub fn sentinel(mut self, service: impl Into<String>) -> Self {
        self.sentinel = Some(service.into());
        self
    }

    /// Logs in to the Sentinels as this user, which is `default` if they have only a password.
    pub fn sentinel_login(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        self.sentinel_user = Some(user.into());
        self.sentinel_password = Some(password.into());
        self
    }

    /// Logs in as this user.
    pub fn login(mut self, user: impl Into<String>, password: impl Into<String>) -> Self {
        (self.user, self.password) = (Some(user.into()), Some(password.into()));
        self
    }

    /// Logs in as the user `default`, with a password.
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.password = Some(password.into());
        self
    }

    /// Selects a database other than 0. Redis Cluster has only database 0, while clusters of Larder have all.
    pub fn database(mut self, number: u32) -> Self {
        self.database = number;
        self
    }

    /// Uses TLS. Trusts the certificates of the system, or only those in the file `ca` (PEM).
    #[cfg(feature = "tls")]
    pub fn tls(mut self, ca: Option<&str>) -> Self {
        (self.tls, self.ca) = (true, ca.map(str::to_owned));
        self
    }

    /// Uses TLS, and presents a client certificate to servers that request one. Both files are PEM, and the key is
    /// not encrypted. They are read once, when the client is created.
    ///
    /// ```
    /// let options = larder_client::Options::new("cache", 6379).tls(Some("ca.crt")).certificate("app.crt", "app.key");
    /// ```
    #[cfg(feature = "tls")]
    pub fn certificate(mut self, cert: impl Into<String>, key: impl Into<String>) -> Self {
        (self.tls, self.cert, self.key) = (true, Some(cert.into()), Some(key.into()));
        self
    }

    /// The timeout of a request, including retries. The default is five seconds.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// The timeout of one connection attempt. The default is two seconds.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = timeout;
        self
    }

    /// The number of connections to each node. By default, all threads share one.
    ///
    /// With one connection for each worker thread of the runtime, each thread opens its own when it first needs it.
    /// This helps only if cores are idle and one connection is saturated, at several hundred thousand requests a
    /// second. Otherwise one connection takes considerably less CPU, since concurrent requests are sent together.
    pub fn connections(mut self, count: usize) -> Self {
        self.connections = count.max(1);
        self
    }

    /// Which nodes serve read-only commands in a cluster.
    pub fn reads(mut self, reads: Reads) -> Self {
        self.reads = reads;
        self
    }

    /// The protocol version. The default is RESP3, if the server supports it.
    ///
    /// ```
    /// use larder_client::{Options, Protocol};
    ///
    /// let options = Options::new("127.0.0.1", 6379).protocol(Protocol::Resp2);
    /// ```
    pub fn protocol(mut self, protocol: Protocol) -> Self {
        self.protocol = protocol;
        self
    }

    /// The name of the connections in `CLIENT LIST`.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// The maximum number of requests per connection that wait for replies. Further callers wait before they send.
    pub fn in_flight(mut self, requests: usize) -> Self {
        self.in_flight_max = requests.max(1);
        self
    }

    /// The maximum size of replies. If a server exceeds it, the client closes the connection.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Runs this command on every new connection. If it fails, the connection is closed.
    pub fn on_connect(mut self, command: Cmd) -> Self {
        self.on_connect.push(command);
        self
    }

    /// Opens each connection with `connect`, for example to a node in the same process or through a proxy. The function
    /// must not block for long.
    ///
    /// Any stream that converts to a `TcpStream` works, including a Unix socket.
    pub fn through(mut self, connect: impl Fn(&Address) -> io::Result<TcpStream> + Send + Sync + 'static) -> Self {
        self.connect = Some(Arc::new(connect));
        self
    }

    /// Reports the duration and the result of each command to `meter`.
    pub fn meter(mut self, meter: impl Meter) -> Self {
        self.meter = Some(Arc::new(meter));
        self
    }

    /// Reports events of the shared connections to `watch`.
    pub fn watch(mut self, watch: Arc<dyn Watch>) -> Self {
        self.watch = Some(watch);
        self
    }
}

/// Omits the password.
impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("servers", &self.servers)
            .field("sentinel", &self.sentinel)
            .field("user", &self.user)
            .field("database", &self.database)
            .field("tls", &self.tls)
            .field("timeout", &self.timeout)
            .field("connections", &self.connections)
            .field("reads", &self.reads)
            .finish_non_exhaustive()
    }
}

/// The address of a server: a host name or IP address and a port. For a Unix socket, the host is its path, which starts
/// with a slash, and the port is 0.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    /// A name, or an IP address without brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl Address {
    /// Stands for the primary until the client has found it. Connections to it wait for the search, and go there.
    pub(crate) const UNDISCOVERED: Self = Self { host: String::new(), port: 0 };

    /// Parses the host and port with which a replica or a Sentinel names its primary. A loopback address means the
    /// sender's machine, which need not be the client's.
    pub(crate) fn of_primary(fields: &[Reply], sender: &Self) -> Option<Self> {
        let is_loopback = |host: &str| host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        let host = String::from_reply(fields.first()?.clone()).ok()?;
        let port = u16::from_reply(fields.get(1)?.clone()).ok()?;
        let is_remote = !is_loopback(&sender.host) && sender.socket_path().is_none();
        let host = if is_remote && is_loopback(&host) { sender.host.clone() } else { host };
        Some(Self { host, port }).filter(|address| address.socket_path().is_none())
    }

    /// The error for a failed attempt to connect to this address.
    pub(crate) fn unreachable(&self, reason: &str) -> Error {
        let address = if *self == Self::UNDISCOVERED { "any server".to_owned() } else { self.to_string() };
        Error::Unreachable { address: address.into(), reason: reason.into() }
    }

    /// Parses `host:port` from a redirection. `sender_host` is the host that sent it.
    pub(crate) fn parse(text: &str, sender_host: &str) -> Option<Self> {
        let (host, port) = text.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        Some(Self::from_cluster(host, port.parse().ok()?, sender_host))
    }

    /// The address of a node as a cluster reports it. A node that does not know its own host reports an empty one or
    /// `?`, which stands for `sender_host`.
    pub(crate) fn from_cluster(host: &str, port: u16, sender_host: &str) -> Self {
        let host = if matches!(host, "" | "?") { sender_host } else { host };
        Self { host: host.to_owned(), port }
    }

    /// The path, if this is a Unix socket.
    pub(crate) fn socket_path(&self) -> Option<&str> {
        self.host.starts_with('/').then_some(&self.host)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(path) = self.socket_path() {
            f.write_str(path)
        } else if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}
