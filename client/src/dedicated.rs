//! A connection for a single caller.

use crate::client::{Client, check_reply};
use crate::command::Cmd;
use crate::error::Error;
use crate::from_reply::FromReply;
use crate::io::{self, RawConnection};
use crate::options::Address;
use crate::reply_verdict::{self, ReplyVerdict};
use crate::resp::{Bytes, decode};
use crate::transaction::Transaction;
use std::time::{Duration, Instant};

/// A connection that is not shared. Use it for blocking commands, which would delay the replies of other callers, and
/// for `WATCH`.
///
/// It opens with the first command, to the node that serves the command's key. It does not reconnect, since the server
/// forgets the watched keys. Create a new one instead.
///
/// Outside a cluster, it follows a failover to the new primary, unless it may have state on the old one: after `WATCH`,
/// or after a command without a key, such as `SELECT`.
///
/// ```no_run
/// # async fn example(client: larder_client::Client) -> Result<(), larder_client::Error> {
/// use larder_client::cmd;
/// use std::time::Duration;
///
/// let mut connection = client.dedicated();
/// let job: Option<(String, String)> =
///     connection.wait(cmd("BLPOP").key("jobs").arg(30), Duration::from_secs(30)).await?;
///
/// connection.run::<()>(cmd("WATCH").key("stock")).await?;
/// let left: i64 = connection.run(cmd("GET").key("stock")).await?;
/// // `None`: another client has changed the key.
/// let sold: Option<(i64,)> = connection.transaction().then(cmd("SET").key("stock").arg(left - 1)).run().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Dedicated {
    client: Client,
    connection: Option<(Address, RawConnection)>,
    /// Whether the connection may have state that a new one would lack.
    has_state: bool,
    /// Set if a request was cancelled halfway or the connection was lost.
    is_unusable: bool,
}

impl Dedicated {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, connection: None, has_state: false, is_unusable: false }
    }

    /// Runs a command that does not block.
    ///
    /// # Errors
    ///
    /// Any [`Error`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the connection becomes unusable, and later calls return an error.
    pub async fn run<T: FromReply>(&mut self, command: Cmd) -> Result<T, Error> {
        self.wait(command, Duration::ZERO).await
    }

    /// Runs a blocking command. `time` is added to the regular timeout.
    ///
    /// # Errors
    ///
    /// Any [`Error`].
    ///
    /// # Cancel safety
    ///
    /// As for [`Dedicated::run`]. The server may have popped an element from a list, which is then lost.
    pub async fn wait<T: FromReply>(&mut self, command: Cmd, time: Duration) -> Result<T, Error> {
        let frames = self.exchange(std::slice::from_ref(&command), self.client.timeout + time).await?;
        frames.into_iter().next().map_or(Err(LOST), |frame| T::from_reply(decode(check_reply(frame)?)?))
    }

    /// Starts a transaction. It is executed only if no watched key has changed.
    pub fn transaction(&mut self) -> Transaction<'_> {
        Transaction::on_dedicated(self)
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.client.timeout
    }

    /// Sends all requests at once and waits for all replies.
    pub(crate) async fn exchange(&mut self, commands: &[Cmd], time: Duration) -> Result<Vec<Bytes>, Error> {
        const RETRY_PAUSE: Duration = Duration::from_millis(50);
        commands.iter().try_for_each(Cmd::check)?;
        let deadline = Instant::now() + time;
        let retry_deadline = deadline.min(Instant::now() + self.client.timeout);
        self.client.inner.wait_for_discovery(retry_deadline).await?;
        let is_first = self.connection.is_none();
        let uses_state = match commands {
            [_multi, queued @ .., _exec] => queued.iter().any(may_use_state),
            single => single.iter().any(may_use_state),
        };
        let may_move = is_first || !(self.has_state || uses_state || self.client.inner.map().is_cluster());
        let mut node = self.node_for(commands);
        loop {
            if may_move {
                self.connection.take_if(|(address, _)| *address != node);
            }
            let outcome = self.attempt(&node, commands, deadline).await;
            // A transaction in which any command was redirected or refused has not run.
            let verdict = match &outcome {
                Ok(frames) => frames
                    .iter()
                    .map(|frame| reply_verdict::classify_reply(frame, &node.host))
                    .find(|verdict| *verdict != ReplyVerdict::Deliver),
                Err(error) => Some(reply_verdict::classify_error(error, false)),
            };
            if verdict.is_some() {
                self.client.inner.request_refresh();
            }
            match verdict {
                Some(ReplyVerdict::Moved { to, .. }) if is_first && Instant::now() < deadline => node = to,
                Some(ReplyVerdict::Retry { .. }) if may_move && Instant::now() + 2 * RETRY_PAUSE < retry_deadline => {
                    io::sleep_until(Instant::now() + io::jittered(RETRY_PAUSE)).await;
                    node = self.node_for(commands);
                }
                _ => {
                    self.has_state |= uses_state && outcome.is_ok();
                    return outcome;
                }
            }
        }
    }

    fn node_for(&self, commands: &[Cmd]) -> Address {
        let node = match commands {
            [command] => self.client.inner.node_for(command),
            transaction => self.client.inner.primary(transaction.iter().find_map(Cmd::slot)),
        };
        node.address().clone()
    }

    async fn attempt(&mut self, node: &Address, commands: &[Cmd], deadline: Instant) -> Result<Vec<Bytes>, Error> {
        if self.is_unusable {
            return Err(LOST);
        }
        let (_, connection) = match &mut self.connection {
            Some(connection) => connection,
            none => none.insert((node.clone(), self.client.inner.dialer.dial(node).await?.0)),
        };
        self.is_unusable = true;
        let frames = connection.exchange(commands, deadline).await?;
        self.is_unusable = false;
        Ok(frames)
    }
}

/// Whether a command may set or depend on the state of its connection.
fn may_use_state(command: &Cmd) -> bool {
    command.slot().is_none() || command.words().next().is_some_and(|name| name.eq_ignore_ascii_case(b"WATCH"))
}

const LOST: Error =
    Error::Unsendable("this dedicated connection was lost, or a command on it was cancelled: create a new one");
