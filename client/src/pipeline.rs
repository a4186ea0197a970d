//! Pipelines of commands.

use crate::client::{Client, check_reply, is_error_reply};
use crate::client_inner::EncodedRequest;
use crate::command::Cmd;
use crate::error::Error;
use crate::from_reply::FromReply;
use crate::node::NodeConnections;
use crate::request_queue::Frames;
use crate::resp::{Bytes, Reply, decode};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

/// Commands that are sent together without waiting for each reply.
///
/// A pipeline is not a transaction: commands of other clients may run in between. In a cluster, each command goes to
/// the node that serves its key. The nodes work in parallel, and each keeps the order of its commands.
///
/// ```no_run
/// # async fn example(client: larder_client::Client) -> Result<(), larder_client::Error> {
/// use larder_client::cmd;
///
/// let (count, name): (i64, Option<String>) =
///     client.pipeline().then(cmd("INCR").key("count")).then(cmd("GET").key("name")).run().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing is sent until it is run"]
pub struct Pipeline {
    client: Client,
    commands: Vec<Cmd>,
}

/// The commands for one node.
struct NodeBatch {
    node: Arc<NodeConnections>,
    wire: Vec<u8>,
    /// Indexes in the list of commands.
    members: Vec<usize>,
}

impl Pipeline {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, commands: Vec::new() }
    }

    /// Adds a command.
    pub fn then(mut self, command: impl Into<Cmd>) -> Self {
        self.commands.push(command.into());
        self
    }

    /// Sends the commands, and converts the list of replies to a `T`: a tuple or a vector.
    ///
    /// # Errors
    ///
    /// The first [`Error`] among the replies. The server still executes the other commands. `Vec<Result<T, Error>>` and
    /// [`Pipeline::run_each`] return each result.
    pub async fn run<T: FromReply>(self) -> Result<T, Error> {
        let replies = self.run_each().await.into_iter().map(|reply| match reply {
            Err(Error::Refused(error_reply)) => Ok(Reply::Error(Bytes::copy_from_slice(error_reply.as_bytes()))),
            other => other,
        });
        T::from_reply(Reply::Array(replies.collect::<Result<_, _>>()?))
    }

    /// Sends the commands, and returns the reply or error of each, in order.
    ///
    /// ```no_run
    /// # async fn example(client: larder_client::Client) -> Result<(), larder_client::Error> {
    /// use larder_client::cmd;
    ///
    /// let pipeline = client.pipeline().then(cmd("INCR").key("count")).then(cmd("INCR").key("name"));
    /// for result in pipeline.run_each().await {
    ///     println!("{result:?}");
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn run_each(self) -> Vec<Result<Reply, Error>> {
        let deadline = Instant::now() + self.client.timeout;
        let check_error = |command: &Cmd| command.check().err().map(Err);
        let mut outcomes: Vec<Option<Result<Frames, Error>>> = self.commands.iter().map(check_error).collect();
        let batches = self.batches();
        let calls =
            batches.iter().map(|batch| batch.node.queue().call(&batch.wire, batch.members.len() as u32, deadline));
        for (batch, outcome) in batches.iter().zip(join_all(calls.collect()).await) {
            match outcome {
                Ok(frames) => batch.members.iter().zip(frames.into_vec()).for_each(|(member, frame)| {
                    outcomes[*member] = Some(Ok(Frames::One(frame)));
                }),
                Err(error) => batch.members.iter().for_each(|member| outcomes[*member] = Some(Err(error.clone()))),
            }
        }
        let mut replies = Vec::with_capacity(self.commands.len());
        let mut is_demoted = false;
        for (command, mut outcome) in self.commands.iter().zip(outcomes.into_iter().flatten()) {
            // A demoted primary has answered this read without the writes before it, which it refused.
            if is_demoted && command.is_read_only() && outcome.is_ok() {
                let primary = self.client.inner.primary(command.slot());
                outcome = self.client.inner.attempt(&primary, EncodedRequest::of(command, deadline)).await;
            }
            let was_refused = matches!(&outcome, Ok(Frames::One(frame)) if frame.starts_with(b"-READONLY"));
            let reply = self.finish(command, outcome, deadline).await;
            is_demoted |= was_refused && reply.is_ok();
            replies.push(reply);
        }
        replies
    }

    fn batches(&self) -> Vec<NodeBatch> {
        let mut batches: Vec<NodeBatch> = Vec::new();
        for (index, command) in self.commands.iter().enumerate().filter(|(_, command)| command.check().is_ok()) {
            let node = self.client.inner.node_for(command);
            let known = batches.iter().position(|batch| Arc::ptr_eq(&batch.node, &node));
            let batch = known.unwrap_or_else(|| {
                batches.push(NodeBatch { node, wire: Vec::new(), members: Vec::new() });
                batches.len() - 1
            });
            batches[batch].wire.extend_from_slice(command.wire());
            batches[batch].members.push(index);
        }
        batches
    }

    /// Follows redirections, and retries if that is safe.
    async fn finish(&self, command: &Cmd, first: Result<Frames, Error>, deadline: Instant) -> Result<Reply, Error> {
        let frame = match first {
            Ok(Frames::One(frame)) if !is_error_reply(&frame) => frame,
            other => {
                let frames =
                    Box::pin(self.client.inner.retry_and_redirect(EncodedRequest::of(command, deadline), other))
                        .await?;
                check_reply(frames.into_vec().remove(0))?
            }
        };
        Ok(decode(frame)?)
    }
}

/// Runs all calls concurrently.
pub(crate) async fn join_all<F: Future + Unpin>(mut calls: Vec<F>) -> Vec<F::Output> {
    let mut outcomes: Vec<Option<F::Output>> = calls.iter().map(|_| None).collect();
    std::future::poll_fn(|cx| {
        for (call, outcome) in calls.iter_mut().zip(&mut outcomes).filter(|(_, outcome)| outcome.is_none()) {
            if let Poll::Ready(done) = Pin::new(call).poll(cx) {
                *outcome = Some(done);
            }
        }
        if outcomes.iter().all(Option::is_some) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    outcomes.into_iter().flatten().collect()
}
