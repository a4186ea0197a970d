//! The client.

use crate::client_inner::{ClientInner, EncodedRequest};
use crate::command::{Cmd, cmd};
use crate::dedicated::Dedicated;
use crate::error::{Error, ErrorReply};
use crate::from_reply::FromReply;
use crate::key_events::KeyEvents;
use crate::keys::Keys;
use crate::meter;
use crate::options::Options;
use crate::pipeline::Pipeline;
use crate::request_queue::Frames;
use crate::resp::{Bytes, Reply, decode};
use crate::subscription::Subscription;
use crate::to_args::ToArgs;
use crate::transaction::Transaction;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A client of a single server or of a cluster. It discovers the cluster itself.
///
/// Clones are cheap and share their connections, so give one to each task. Concurrent requests are pipelined together.
/// The connections close when the last clone is dropped.
///
/// Its background tasks run on the tokio runtime that called `connect`.
///
/// ```no_run
/// use larder_client::{Client, cmd};
///
/// # async fn example() -> Result<(), larder_client::Error> {
/// let client = Client::connect("larder://127.0.0.1:6379").await?;
/// client.run::<()>(cmd("SET").key("greeting").arg("hello")).await?;
/// let greeting: Option<String> = client.run(cmd("GET").key("greeting")).await?;
/// assert_eq!(greeting.as_deref(), Some("hello"));
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Client {
    pub(crate) inner: Arc<ClientInner>,
    pub(crate) timeout: Duration,
}

impl Client {
    /// Connects to the servers in a URL. See [`Options::parse`].
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for an invalid URL, [`Error::Unreachable`] if no server answers, [`Error::Refused`] for a
    /// wrong password. A [lazy](Options::lazy) client reports the last two in the errors of its requests.
    pub async fn connect(url: &str) -> Result<Self, Error> {
        Self::connect_with(Options::parse(url)?).await
    }

    /// Connects like [`Client::connect`], with the given options.
    ///
    /// # Errors
    ///
    /// As for [`Client::connect`].
    pub async fn connect_with(options: Options) -> Result<Self, Error> {
        let timeout = options.timeout;
        Ok(Self { inner: ClientInner::connect(options).await?, timeout })
    }

    /// Returns a client with the same connections and another timeout for requests.
    ///
    /// ```no_run
    /// # async fn example(client: larder_client::Client) -> Result<(), larder_client::Error> {
    /// let impatient = client.with_timeout(std::time::Duration::from_millis(50));
    /// let name: Option<String> = impatient.run(larder_client::cmd("GET").key("name")).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { inner: Arc::clone(&self.inner), timeout }
    }

    /// Runs a command and converts its reply to a `T`.
    ///
    /// In a cluster, the command goes to the node that serves its first key, and follows redirections. If the
    /// connection is lost, requests that are read-only or not yet sent are retried until the timeout.
    ///
    /// # Errors
    ///
    /// Any [`Error`]. [`Error::may_have_run`] tells whether the server may have executed the command.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future discards the reply. The server may still execute the command.
    pub async fn run<T: FromReply>(&self, command: Cmd) -> Result<T, Error> {
        let frame = if meter::is_observed(self) {
            Box::pin(meter::call_measured(self, &command)).await?
        } else {
            self.call(&command).await?
        };
        T::from_reply(decode(frame)?)
    }

    /// Starts a list of commands to send together. See [`Pipeline`].
    pub fn pipeline(&self) -> Pipeline {
        Pipeline::new(self.clone())
    }

    /// Starts a list of commands to execute atomically. See [`Transaction`].
    pub fn transaction(&self) -> Transaction<'_> {
        Transaction::on_client(self)
    }

    /// Returns a connection for one caller, for blocking commands and for `WATCH`. See [`Dedicated`].
    pub fn dedicated(&self) -> Dedicated {
        Dedicated::new(self.clone())
    }

    /// Subscribes to channels over a separate connection. See [`Subscription`].
    ///
    /// # Errors
    ///
    /// Any [`Error`] if the server cannot be reached or returns an error.
    pub async fn subscribe(&self, channels: impl ToArgs) -> Result<Subscription, Error> {
        Subscription::start(self, cmd("SUBSCRIBE").arg(channels)).await
    }

    /// Subscribes to all channels whose names match one of the patterns, such as `news.*`.
    ///
    /// # Errors
    ///
    /// As for [`Client::subscribe`].
    ///
    /// ```no_run
    /// # async fn example(client: larder_client::Client) -> Result<(), larder_client::Error> {
    /// let mut news = client.subscribe_to_patterns("news.*").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn subscribe_to_patterns(&self, patterns: impl ToArgs) -> Result<Subscription, Error> {
        Subscription::start(self, cmd("PSUBSCRIBE").arg(patterns)).await
    }

    /// Subscribes to shard channels. In a cluster, each slot has its own connection. Publish to them with `SPUBLISH`.
    ///
    /// If the slot moves, the subscription continues on its new node, after an [`Event::Gap`](crate::Event::Gap).
    ///
    /// # Errors
    ///
    /// As for [`Client::subscribe`].
    ///
    /// ```no_run
    /// # async fn example(client: larder_client::Client) -> Result<(), larder_client::Error> {
    /// let mut orders = client.subscribe_to_shard("orders").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn subscribe_to_shard(&self, channels: impl ToArgs) -> Result<Subscription, Error> {
        Subscription::start(self, cmd("SSUBSCRIBE").key(channels)).await
    }

    /// Receives events about keys from all nodes. See [`KeyEvents`].
    pub fn key_events<'a>(&self, events: impl IntoIterator<Item = &'a str>) -> KeyEvents {
        KeyEvents::new(self, events)
    }

    /// Iterates over all keys of all nodes. See [`Keys`].
    pub fn keys(&self) -> Keys {
        Keys::new(self.clone())
    }

    /// Returns the reply, unless it is an error.
    pub(crate) async fn call(&self, command: &Cmd) -> Result<Bytes, Error> {
        command.check()?;
        let deadline = Instant::now() + self.timeout;
        let queue = self.inner.queue_for(command);
        match queue.call(command.wire(), 1, deadline).await {
            Ok(Frames::One(frame)) if !is_error_reply(&frame) => Ok(frame),
            // The slow path is boxed, which keeps this future small.
            outcome => Box::pin(self.call_with_retries(command, deadline, outcome)).await,
        }
    }

    async fn call_with_retries(
        &self,
        command: &Cmd,
        deadline: Instant,
        first: Result<Frames, Error>,
    ) -> Result<Bytes, Error> {
        let frames = self.inner.retry_and_redirect(EncodedRequest::of(command, deadline), first).await?;
        check_reply(frames.into_vec().remove(0))
    }
}

/// Lets command traits accept a client like any type that contains one.
impl AsRef<Self> for Client {
    fn as_ref(&self) -> &Self {
        self
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes: Vec<String> = self.inner.map().nodes().map(|(address, _)| address.to_string()).collect();
        f.debug_struct("Client").field("nodes", &nodes).finish_non_exhaustive()
    }
}

pub(crate) fn is_error_reply(frame: &Bytes) -> bool {
    matches!(frame.first(), Some(b'-' | b'!'))
}

/// Returns the frame unless it holds an error reply.
pub(crate) fn check_reply(frame: Bytes) -> Result<Bytes, Error> {
    if !is_error_reply(&frame) {
        return Ok(frame);
    }
    match decode(frame)? {
        Reply::Error(text) => Err(Error::Refused(ErrorReply::new(text))),
        other => Err(Error::wrong_reply("an error", &other)),
    }
}
