//! The cycles that answer the callers of `CACHE.SYNC` on this node.
//!
//! 1. The reader gives a ticket, and puts a marker into the database's log.
//! 2. A batch answers the ticket. It follows all commits that had returned when the cycle began.
//! 3. The primary of each shard confirms that it has applied this batch, and that its in-sync replicas have the writes.
//!
//! All primaries confirm in one epoch of the topology, so no slot slips between them. A later failover promotes a replica
//! that has the writes, and a later slot move copies keys that are up to date. If the reader's session ends, its batches
//! may never be applied, so the cycle begins again.

use super::links::{CallError, NodeLinks};
use super::{BatchHead, LogReader, OriginFeed};
use crate::HasOrigins;
use crate::feed::role::doubt_about;
use larder_cluster::id::Id;
use larder_engine::cluster::ClusterView;
use larder_link::Backoff;
use larder_wire::resp::Reply;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The pause after a cycle that has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// How often a cycle that waits for its batch checks whether that can still come.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The pauses between checks whether a batch is applied.
const POLLING: Backoff = Backoff { first: Duration::from_millis(1), factor: 1.25, max: CHECK_INTERVAL };

/// Runs a cycle whenever there are callers.
pub(super) async fn run(feed: &OriginFeed<'_>) {
    let name: &str = &feed.origin.name;
    let waiters = feed.engine.feed_waiters();
    let mut requests = waiters.sync_requests.subscribe();
    let mut cycles = SyncCycles { feed, links: NodeLinks::new(feed.engine, name) };
    loop {
        while waiters.begin_cycle(name) {
            match cycles.run_cycle().await {
                Some(()) => waiters.end_cycle(name),
                None => sleep(RETRY_PAUSE).await,
            }
        }
        if requests.changed().await.is_err() {
            return;
        }
    }
}

/// A step that returns `None` has noted the reason for the callers.
struct SyncCycles<'a> {
    feed: &'a OriginFeed<'a>,
    links: NodeLinks<'a>,
}

impl SyncCycles<'_> {
    async fn run_cycle(&mut self) -> Option<()> {
        let (session, ticket) = self.take_ticket().await?;
        let batch = self.await_batch(session, ticket).await?;
        let is_in_cluster = self.feed.engine.cluster.is_on();
        let mut attempt = 0;
        loop {
            let confirmed = match is_in_cluster {
                true => self.ask_primaries(batch, attempt == 0).await,
                false => self.check_own_keys(batch),
            };
            if confirmed.is_some() || !self.is_worth_waiting(session) {
                return confirmed;
            }
            sleep(POLLING.pause(attempt)).await;
            attempt += 1;
        }
    }

    fn note_delay(&self, cause: String) {
        self.feed.engine.feed_waiters().set_delay(&self.feed.origin.name, cause);
    }

    /// Notes a cause, unless the node knows a better one.
    fn note_doubt_or(&self, cause: &str) {
        self.note_delay(doubt_about(self.feed.origin, self.feed.capture).unwrap_or_else(|| cause.to_owned()));
    }

    fn note_failure(&self, role: &str, node: Id, error: &CallError) {
        self.note_delay(format!("the {role} at {} has not confirmed them: {error}", self.links.address_of(node)));
    }

    /// Whether the cycle has callers, and this node still gets the batches of a session.
    fn is_worth_waiting(&self, session: u64) -> bool {
        let feed = self.feed;
        feed.engine.feed_waiters().is_cycle_awaited(&feed.origin.name)
            && feed.reader.get().is_some()
            && feed.newest.get().is_some_and(|head| head.session == session)
    }

    /// Returns the reader's session and a ticket.
    async fn take_ticket(&mut self) -> Option<(u64, u64)> {
        let Some(LogReader::Other(reader)) = self.feed.reader.get() else {
            let ticket = self.feed.capture.request_sync();
            if ticket.is_none() {
                self.note_doubt_or("no node reads the database's log at the moment");
            }
            return ticket;
        };
        self.note_doubt_or(&format!("the reader at {} has not answered", self.links.address_of(reader)));
        let ticket = self.links.call(reader, "TICKET", &[]).await.and_then(|reply| match reply.as_slice() {
            Some([Reply::Int(session), Reply::Int(ticket)]) => Ok((*session as u64, *ticket as u64)),
            _ => Err(CallError::UnexpectedReply),
        });
        ticket.inspect_err(|error| self.note_failure("reader", reader, error)).ok()
    }

    /// Waits for a batch that answers a ticket.
    async fn await_batch(&self, session: u64, ticket: u64) -> Option<BatchHead> {
        loop {
            if let Some(head) = self.feed.newest.get().filter(|head| head.session == session && head.synced >= ticket) {
                return Some(head);
            }
            self.note_doubt_or(
                "the reader has not reached the end of the database's log, or commits are not visible yet",
            );
            if !self.is_worth_waiting(session) {
                return None;
            }
            let _ = timeout(CHECK_INTERVAL, self.feed.progress.notified()).await;
        }
    }

    fn check_own_keys(&self, batch: BatchHead) -> Option<()> {
        let OriginFeed { engine, origin, .. } = self.feed;
        if engine.accounts().has_applied(&origin.name, batch.session, batch.number) && !origin.is_in_doubt() {
            return Some(());
        }
        self.note_doubt_or("the node has not applied them yet; its writes may be paused, or keys are being reloaded");
        None
    }

    /// Asks all primaries at once, this node like any other. During a later attempt, the last refusal stays the reason.
    async fn ask_primaries(&mut self, batch: BatchHead, is_first_attempt: bool) -> Option<()> {
        let view = self.feed.engine.cluster.view();
        let primaries = primaries_with_keys(&view);
        let reader = self.feed.reader.get();
        self.links.retain(|node| primaries.contains(&node) || reader == Some(LogReader::Other(node)));
        if primaries.is_empty() {
            self.note_delay("no shard serves a slot".to_owned());
            return None;
        }
        let question = [batch.session, batch.number, view.topology.epoch()].map(|number| number as i64);
        let mut requests = Vec::new();
        let mut is_confirmed = true;
        for &node in &primaries {
            match self.links.send(node, "APPLIED", &question).await {
                Ok(request) => requests.push(request),
                Err(error) => {
                    self.note_failure("primary", node, &error);
                    is_confirmed = false;
                    break;
                }
            }
        }
        for request in requests {
            let node = request.node;
            if is_confirmed && is_first_attempt {
                self.note_delay(format!("the primary at {} has not confirmed them", self.links.address_of(node)));
            }
            // The other replies are read even after a failure, so that their connections stay open.
            if let Err(error) = self.links.receive(request).await {
                self.note_failure("primary", node, &error);
                is_confirmed = false;
            }
        }
        is_confirmed.then_some(())
    }
}

/// The primaries of the shards that own slots, or are importing some.
fn primaries_with_keys(view: &ClusterView) -> BTreeSet<Id> {
    let owners = view.slot_ranges().iter().map(|range| range.shard);
    let shards = owners.chain(view.topology.moves().values().map(|slot_move| slot_move.to));
    shards.filter_map(|shard| Some(view.topology.shard(shard)?.primary)).collect()
}
