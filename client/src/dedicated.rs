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
    connection: Option<RawConnection>,
    /// Set if a request was cancelled halfway or the connection was lost.
    is_unusable: bool,
}

impl Dedicated {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, connection: None, is_unusable: false }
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
        commands.iter().try_for_each(Cmd::check)?;
        let deadline = Instant::now() + time;
        let is_first = self.connection.is_none();
        let node = match commands {
            [command] => self.client.inner.node_for(command),
            transaction => self.client.inner.primary(transaction.iter().find_map(Cmd::slot)),
        };
        let mut node = node.address().clone();
        loop {
            let frames = self.attempt(&node, commands, deadline).await?;
            // Only a new connection can follow a redirection, since it has no state on the server.
            // A transaction in which any command was redirected has not run.
            let moved_to = frames.iter().find_map(|frame| match reply_verdict::classify_reply(frame, &node.host) {
                ReplyVerdict::Moved { to, .. } => Some(to),
                _ => None,
            });
            match moved_to {
                Some(to) if is_first && Instant::now() < deadline => {
                    node = to;
                    self.connection = None;
                }
                _ => return Ok(frames),
            }
        }
    }

    async fn attempt(&mut self, node: &Address, commands: &[Cmd], deadline: Instant) -> Result<Vec<Bytes>, Error> {
        if self.is_unusable {
            return Err(LOST);
        }
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => none.insert(self.client.inner.dialer.dial(node).await?.0),
        };
        self.is_unusable = true;
        let requests: Vec<u8> = commands.iter().flat_map(Cmd::wire).copied().collect();
        let exchange = async {
            connection.send(&requests).await?;
            connection.replies(commands.len()).await
        };
        let frames =
            io::with_deadline(deadline, exchange).await.unwrap_or(Err(Error::TimedOut { may_have_run: true }))?;
        self.is_unusable = false;
        Ok(frames)
    }
}

const LOST: Error =
    Error::Unsendable("this dedicated connection was lost, or a command on it was cancelled: create a new one");
