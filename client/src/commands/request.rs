//! A command with a typed reply: [`Request`].

use crate::client::Client;
use crate::command::Cmd;
use crate::error::Error;
use crate::from_reply::FromReply;
use crate::to_args::ToArgs;
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::time::Duration;

/// A command. Run it with `.await`, or add it to a pipeline or a transaction.
///
/// ```no_run
/// # use larder_client::commands::*;
/// # async fn example(client: larder_client::Client) -> Result<(), larder_client::Error> {
/// let request = client.zrange::<String>("scores", 0, 9).arg("REV");
/// let best: Vec<String> = request.await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "a request does nothing until it is awaited"]
pub struct Request<'a, T> {
    client: &'a Client,
    command: Cmd,
    /// How long the server may block.
    wait: Option<Duration>,
    reply_type: PhantomData<fn() -> T>,
}

impl<'a, T> Request<'a, T> {
    pub(super) fn new(client: &'a Client, command: Cmd) -> Self {
        Self { client, command, wait: None, reply_type: PhantomData }
    }

    /// A blocking command. It gets a separate connection, since it would delay other callers.
    pub(super) fn blocking(client: &'a Client, command: Cmd, wait: Duration) -> Self {
        Self { client, command, wait: Some(wait), reply_type: PhantomData }
    }

    /// Adds an option, or several: `("EX", 60, "NX")`.
    pub fn arg(mut self, option: impl ToArgs) -> Self {
        self.command = self.command.arg(option);
        self
    }
}

impl<'a, T: FromReply + 'a> IntoFuture for Request<'a, T> {
    type Output = Result<T, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { client, command, wait, .. } = self;
        match wait {
            None => Box::pin(client.run(command)),
            Some(wait) => Box::pin(async move { client.dedicated().wait(command, wait).await }),
        }
    }
}

impl<T> From<Request<'_, T>> for Cmd {
    fn from(request: Request<'_, T>) -> Self {
        request.command
    }
}

impl<T> fmt::Debug for Request<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Request({})", self.command)
    }
}
