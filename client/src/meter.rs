//! Observing commands: with a [`Meter`], or with the subscriber of the feature `tracing`.

use crate::client::Client;
use crate::command::Cmd;
use crate::error::Error;
use crate::resp::Bytes;
use crate::trace;
use std::time::{Duration, Instant};

/// Receives the duration and the result of each command that [`Client::run`] runs, of each call of a cache, and of the
/// commands that fail within such a call. Set it with [`Options::meter`](crate::Options::meter).
///
/// It runs on the caller's task before the reply is returned, so it has to be fast.
///
/// ```no_run
/// use larder_client::{Client, Measured, Meter, Options};
///
/// struct Slow;
///
/// impl Meter for Slow {
///     fn measured(&self, command: &Measured<'_>) {
///         if command.took.as_millis() > 100 {
///             eprintln!("{} took {:?}", command.name, command.took);
///         }
///     }
/// }
///
/// # async fn example() -> Result<(), larder_client::Error> {
/// let client = Client::connect_with(Options::new("127.0.0.1", 6379).meter(Slow)).await?;
/// # Ok(())
/// # }
/// ```
pub trait Meter: Send + Sync + 'static {
    /// A command has finished, with or without a reply.
    fn measured(&self, command: &Measured<'_>);
}

/// The duration and the result of a command.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Measured<'a> {
    /// The command's name as the caller wrote it, without a subcommand. Or a method, such as `Cache::get_or_load`.
    pub name: &'a str,
    /// The time from the call to the reply, including retries.
    pub took: Duration,
    /// The error, if there was no reply. A failed conversion of the reply is not included.
    pub error: Option<&'a Error>,
    /// Set for a call of a cache.
    pub cache: Option<CacheCall<'a>>,
}

/// The cache that was called, and how the call ended.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct CacheCall<'a> {
    /// The prefix of the cache's keys.
    pub prefix: &'a [u8],
    /// For many keys, the outcome of the slowest.
    pub outcome: CacheOutcome,
}

/// How a call of a cache ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CacheOutcome {
    /// The near cache had the value.
    NearHit,
    /// The server had the value, or during an outage the local fallback.
    Hit,
    /// There was no fresh value. A caller with a loader got a loaded or a stale one.
    Miss,
    /// Values were set or removed.
    Updated,
    /// The call returned an error.
    Failed,
}

/// Whether anything observes commands.
#[inline]
pub(crate) fn is_observed(client: &Client) -> bool {
    client.inner.dialer.options.meter.is_some() || trace::is_on()
}

/// Runs a command, and reports its duration and result.
pub(crate) async fn call_measured(client: &Client, command: &Cmd) -> Result<Bytes, Error> {
    let name = command.words().next().and_then(|name| str::from_utf8(name).ok()).unwrap_or_default();
    let start = Instant::now();
    let outcome = trace::command(name, client.call(command)).await;
    if let Some(meter) = &client.inner.dialer.options.meter {
        meter.measured(&Measured { name, took: start.elapsed(), error: outcome.as_ref().err(), cache: None });
    }
    outcome
}
