//! Transactions.

use crate::client::{Client, check_reply, is_error_reply};
use crate::client_inner::EncodedRequest;
use crate::command::{Cmd, cmd};
use crate::dedicated::Dedicated;
use crate::error::Error;
use crate::from_reply::FromReply;
use crate::resp::{Bytes, decode};
use crate::slot::Slot;
use std::time::Instant;

/// Commands between `MULTI` and `EXEC`. They are executed together or not at all, without commands of other clients in
/// between.
///
/// In a cluster, all keys must be in one slot. A hash tag ensures this: `{user:7}:name` and `{user:7}:mail`.
///
/// ```no_run
/// # async fn example(client: larder_client::Client) -> Result<(), larder_client::Error> {
/// use larder_client::cmd;
///
/// let (from, to): (i64, i64) = client
///     .transaction()
///     .then(cmd("DECRBY").key("{bank}:anna").arg(5))
///     .then(cmd("INCRBY").key("{bank}:ben").arg(5))
///     .run()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "nothing is sent until it is run"]
pub struct Transaction<'a> {
    target: TransactionTarget<'a>,
    commands: Vec<Cmd>,
}

#[derive(Debug)]
enum TransactionTarget<'a> {
    Client(&'a Client),
    Dedicated(&'a mut Dedicated),
}

impl<'a> Transaction<'a> {
    pub(crate) fn on_client(client: &'a Client) -> Self {
        Self { target: TransactionTarget::Client(client), commands: vec![cmd("MULTI")] }
    }

    pub(crate) fn on_dedicated(dedicated: &'a mut Dedicated) -> Self {
        Self { target: TransactionTarget::Dedicated(dedicated), commands: vec![cmd("MULTI")] }
    }

    /// Adds a command.
    pub fn then(mut self, command: impl Into<Cmd>) -> Self {
        self.commands.push(command.into());
        self
    }

    /// Executes the commands, and converts the list of replies to a `T`: a tuple or a vector.
    ///
    /// An `Option<T>` is `None` if a key watched on a [`Dedicated`] connection has changed. Nothing was executed then.
    ///
    /// # Errors
    ///
    /// [`Error::Unsendable`] if the keys are in several slots of a cluster. [`Error::Refused`] if the server rejects a
    /// command while queuing it, in which case none is executed. If a command fails during execution, the others still
    /// run. Its error becomes the result, unless `T` has a `Result` in its place.
    pub async fn run<T: FromReply>(mut self) -> Result<T, Error> {
        self.commands.push(cmd("EXEC"));
        let frames = match self.target {
            TransactionTarget::Client(client) => run_on(client, &self.commands).await?,
            TransactionTarget::Dedicated(dedicated) => dedicated.exchange(&self.commands, dedicated.timeout()).await?,
        };
        // The error of the rejected command says more than that of EXEC.
        let (executed, queued) = frames.split_last().ok_or(Error::Unsendable("expected a reply to the transaction"))?;
        if is_error_reply(executed)
            && let Some(error_reply) = queued.iter().find(|frame| is_error_reply(frame))
        {
            check_reply(error_reply.clone())?;
        }
        T::from_reply(decode(check_reply(executed.clone())?)?)
    }
}

async fn run_on(client: &Client, commands: &[Cmd]) -> Result<Vec<Bytes>, Error> {
    commands.iter().try_for_each(Cmd::check)?;
    let slot = common_slot(commands, client.inner.map().is_cluster())?;
    let wire: Vec<u8> = commands.iter().flat_map(Cmd::wire).copied().collect();
    let deadline = Instant::now() + client.timeout;
    let is_repeatable = commands[1..commands.len() - 1].iter().all(Cmd::is_read_only);
    let request = EncodedRequest { wire: &wire, replies: commands.len() as u32, slot, is_repeatable, deadline };
    let first = client.inner.attempt(&client.inner.primary(slot), request).await;
    Ok(client.inner.retry_and_redirect(request, first).await?.into_vec())
}

fn common_slot(commands: &[Cmd], is_cluster: bool) -> Result<Option<Slot>, Error> {
    let mut slots = commands.iter().filter_map(Cmd::slot);
    let first = slots.next();
    if is_cluster && slots.any(|slot| Some(slot) != first) {
        return Err(Error::Unsendable(
            "the keys of a transaction must be in one slot: give them the same hash tag, such as {user:7}",
        ));
    }
    Ok(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_rejects_keys_of_several_slots() {
        let get = |key: &str| cmd("GET").key(key);
        let cross_slot = [cmd("MULTI"), get("a"), get("b")];
        assert!(matches!(common_slot(&cross_slot, true), Err(Error::Unsendable(_))));
        assert!(common_slot(&cross_slot, false).is_ok());
        assert_eq!(common_slot(&[get("{a}1"), cmd("TIME"), get("{a}2")], true), Ok(get("a").slot()));
    }
}
