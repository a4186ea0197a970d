//! Brings the changes of origins with `capture` to this node, from the one node that reads the database's log.
//!
//! ```text
//!                 another node reads            it stops, or is silent
//!   searching  ---------------------->  following  ------------------>  searching
//!       |
//!       | none reads, and no node ahead of this one can
//!       v
//!    reading  --- a node ahead reads, too, or this one may no longer --->  searching
//! ```
//!
//! Nodes rank by their number in the topology, so a new one is last. Neither a shard nor a leader of the cluster is
//! involved. A node follows any reader that exists, even one behind it. Two readers
//! are harmless: each node follows one of them, and the one behind soon stops. Outside a cluster, the primary reads.
//!
//! A new reader resumes the log where the slowest node is. Where that is impossible, a reader that is about to stop has
//! another node begin first, and goes on until it has passed the start of that node's stream.
//!
//! A follower keeps one request for the next batches open at the reader. It is served from the reader's bounded ring, so
//! a slow follower costs no memory and delays no other. It only gets a gap.

pub mod encoding;
mod links;
pub mod node_command;
mod role;
pub mod sync_command;
mod sync_cycles;
pub mod waiters;

use crate::HasOrigins;
use crate::feed::encoding::{decode_batches, numbers_of_place, place_of_numbers};
use crate::feed::role::{has_started, may_read};
use crate::feed::waiters::ReaderState;
use larder_cluster::id::Id;
use larder_engine::Engine;
use larder_engine::cluster::Health;
use larder_origin::{Capture, FeedBatch, Origin};
use larder_wire::resp::Reply;
use links::{CallError, NodeLinks};
use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::sync::Notify;
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::{sleep, timeout};

/// How often the origins and the node's role are checked, and a search is repeated.
const TICK: Duration = Duration::from_millis(100);

/// How often a reader asks whether a node ahead of it reads, too.
const RIVAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a search waits for nodes that give no answer, although the cluster considers them healthy.
const PATIENCE: Duration = Duration::from_secs(5);

/// How often a reader that is about to stop asks whether the next one is ready.
const HANDOVER_POLL: Duration = Duration::from_millis(20);

/// How long it then stays, so that all nodes fetch its last batch.
const HANDOVER_LINGER: Duration = Duration::from_millis(300);

/// How many nodes that could read are asked at first by a node that is not next in turn. The reader is usually among them.
const ASKED_USUAL: usize = 4;

/// Follows the origins with `capture`, and runs the cycles of `CACHE.SYNC`, until the node stops.
pub fn run(runtime: Runtime, engine: &Arc<Engine>) {
    runtime.block_on(LocalSet::new().run_until(async {
        let mut tasks: Vec<(Arc<Origin>, JoinHandle<()>)> = Vec::new();
        while !engine.is_stopping() {
            let mut origins = engine.origins().all();
            origins.retain(|origin| origin.capture().is_some());
            tasks.retain(|(origin, task)| {
                let is_kept = origins.iter().any(|it| Arc::ptr_eq(it, origin));
                if !is_kept {
                    task.abort();
                    stop_reading(engine, origin);
                }
                is_kept
            });
            for origin in origins {
                if !tasks.iter().any(|(known, _)| Arc::ptr_eq(known, &origin)) {
                    let task = tokio::task::spawn_local(serve(engine.clone(), origin.clone()));
                    tasks.push((origin, task));
                }
            }
            sleep(TICK).await;
        }
        tasks.iter().for_each(|(origin, _)| stop_reading(engine, origin));
    }));
    // A name lookup that hangs must not keep the node from stopping.
    runtime.shutdown_background();
}

async fn serve(engine: Arc<Engine>, origin: Arc<Origin>) {
    let Some(capture) = origin.capture() else { return };
    // The node's files may say where to begin.
    while !has_started(&engine) {
        sleep(HANDOVER_POLL).await;
    }
    let feed = OriginFeed {
        engine: &engine,
        origin: &origin,
        capture,
        reader: Cell::new(None),
        newest: Cell::new(None),
        progress: Notify::new(),
    };
    tokio::join!(feed.run(), sync_cycles::run(&feed));
}

fn stop_reading(engine: &Engine, origin: &Origin) {
    if let Some(capture) = origin.capture() {
        capture.stop_reading();
        engine.feed_waiters().wake_polls(&origin.name);
    }
}

/// The node that reads the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogReader {
    ThisNode,
    Other(Id),
}

/// What identifies a batch, and the last ticket that it answers.
#[derive(Clone, Copy)]
struct BatchHead {
    session: u64,
    number: u64,
    synced: u64,
}

/// The feed of one origin at this node.
struct OriginFeed<'a> {
    engine: &'a Engine,
    origin: &'a Origin,
    capture: &'a Capture,
    /// `None` during a search.
    reader: Cell<Option<LogReader>>,
    /// The last batch that has arrived.
    newest: Cell<Option<BatchHead>>,
    /// Notified when `newest` changes.
    progress: Notify,
}

impl OriginFeed<'_> {
    async fn run(&self) {
        let mut links = NodeLinks::new(self.engine, &self.origin.name);
        let mut last_failure = None;
        loop {
            let reader = self.search(&mut links).await;
            self.reader.set(Some(reader));
            match reader {
                LogReader::ThisNode => self.read(&mut links).await,
                LogReader::Other(node) => {
                    links.retain(|id| id == node);
                    let failure = Some((node, self.follow(&mut links, node).await.to_string()));
                    if let Some((_, why)) = failure.as_ref().filter(|_| failure != last_failure) {
                        let origin = &self.origin.name;
                        let reader = links.address_of(node);
                        tracing::info!(%origin, %reader, "no more changes come from the reader of the log: {why}");
                    }
                    last_failure = failure;
                }
            }
            self.reader.set(None);
            sleep(TICK).await;
        }
    }

    /// The other nodes that are up and hold data, by rank. Each comes with whether it is ahead of this one.
    fn candidates(&self) -> Vec<(Id, bool)> {
        let view = self.engine.cluster.view();
        let peers = self.engine.cluster.peers();
        let Some(me) = view.topology.node(view.me) else { return Vec::new() };
        let is_up = |id: &Id| peers.get(id).is_none_or(|peer| peer.health == Health::Online);
        let others = view.topology.nodes().iter().filter(|(id, node)| **id != view.me && !node.facts.is_witness);
        let mut ranked: Vec<(u64, Id)> =
            others.filter(|(id, _)| is_up(id)).map(|(id, node)| (node.number, *id)).collect();
        ranked.sort_unstable();
        ranked.into_iter().map(|(number, id)| (id, number < me.number)).collect()
    }

    /// Waits until another node reads, or it is this one's turn.
    async fn search(&self, links: &mut NodeLinks<'_>) -> LogReader {
        let mut began = Instant::now();
        loop {
            if self.capture.is_reading() {
                return LogReader::ThisNode;
            }
            let candidates = self.candidates();
            if candidates.is_empty() {
                // The time before the node has joined its cluster does not count.
                began = Instant::now();
            }
            let is_patient = began.elapsed() < PATIENCE;
            let mut is_next = may_read(self.engine);
            let mut is_unsure = false;
            let mut able = 0;
            for (node, is_ahead) in candidates {
                match links.state_of(node).await {
                    Some(ReaderState::Reading) => return LogReader::Other(node),
                    Some(ReaderState::Able) => {
                        is_next &= !is_ahead;
                        able += 1;
                    }
                    Some(ReaderState::Unable) => {}
                    None => is_unsure = true,
                }
                if is_patient && !is_next && able >= ASKED_USUAL {
                    break;
                }
            }
            if is_next && !(is_unsure && is_patient) {
                return LogReader::ThisNode;
            }
            sleep(if is_patient { TICK } else { RIVAL_CHECK_INTERVAL }).await;
        }
    }

    /// Reads the log for as long as that is up to this node.
    async fn read(&self, links: &mut NodeLinks<'_>) {
        tracing::info!(origin = %self.origin.name, "this node now reads the log of the database");
        if !self.capture.is_reading() {
            let mut places = Vec::from_iter(self.capture.place());
            for (node, _) in self.candidates().into_iter().filter(|_| !self.capture.needs_overlap) {
                let reply = links.call(node, "PLACE", &[]).await.ok();
                let numbers = reply.iter().filter_map(Reply::as_slice).flatten().filter_map(Reply::as_int);
                places.extend(place_of_numbers(&numbers.collect::<Vec<_>>()));
            }
            self.capture.begin_reading(places);
        }
        let take_own_batches = async {
            loop {
                let newest = self.newest.get();
                let (session, number) = (newest.map_or(0, |head| head.session), newest.map(|head| head.number));
                self.receive(self.capture.batches_after(session, number, self.capture.place()).unwrap_or_default());
                if timeout(TICK, self.capture.has_published.notified()).await.is_ok() {
                    self.engine.feed_waiters().wake_polls(&self.origin.name);
                }
            }
        };
        let leave = async {
            while may_read(self.engine) {
                sleep(HANDOVER_POLL).await;
            }
            if self.capture.needs_overlap && self.engine.cluster.is_leaving() {
                self.hand_over().await;
            }
        };
        tokio::select! {
            () = take_own_batches => {}
            () = leave => {}
            () = self.find_rival(links) => {}
        }
        stop_reading(self.engine, self.origin);
        tracing::info!(origin = %self.origin.name, "this node no longer reads the log of the database");
    }

    /// Has another node begin to read, and returns once all nodes can go on there. The stop of the node limits the time.
    async fn hand_over(&self) {
        let mut links = NodeLinks::new(self.engine, &self.origin.name);
        for (node, _) in self.candidates() {
            // Without a place, the nodes have no keys to lose.
            while self.capture.place().is_some() {
                match links.call(node, "TAKEOVER", &[]).await.map(|reply| reply.as_int()) {
                    Ok(Some(0)) => sleep(HANDOVER_POLL).await,
                    Ok(_) => {
                        tracing::info!(origin = %self.origin.name, reader = %links.address_of(node), "another node takes over the log");
                        let ticket = self.capture.request_sync().map_or(0, |(_, ticket)| ticket);
                        while self.newest.get().is_some_and(|head| head.synced < ticket) {
                            sleep(HANDOVER_POLL).await;
                        }
                        return sleep(HANDOVER_LINGER).await;
                    }
                    Err(_) => break,
                }
            }
        }
    }

    /// Returns once a node ahead of this one reads.
    async fn find_rival(&self, links: &mut NodeLinks<'_>) {
        loop {
            sleep(RIVAL_CHECK_INTERVAL).await;
            let ahead: Vec<Id> = self.candidates().into_iter().filter(|it| it.1).map(|it| it.0).collect();
            links.retain(|id| ahead.contains(&id));
            for node in ahead {
                if links.state_of(node).await == Some(ReaderState::Reading) && !self.engine.cluster.is_leaving() {
                    return;
                }
            }
        }
    }

    /// Takes the batches of another node until that fails.
    async fn follow(&self, links: &mut NodeLinks<'_>, reader: Id) -> CallError {
        loop {
            let position = self.newest.get().map_or([0, -1], |head| [head.session as i64, head.number as i64]);
            let arguments = [&position[..], &numbers_of_place(self.capture.place())].concat();
            let reply = links.call(reader, "CHANGES", &arguments).await;
            let batches = reply.and_then(|reply| {
                decode_batches(reply.as_bytes().ok_or(CallError::UnexpectedReply)?).map_err(CallError::Undecodable)
            });
            match batches {
                Ok(batches) => self.receive(batches),
                Err(error) => return error,
            }
        }
    }

    fn receive(&self, batches: Vec<Arc<FeedBatch>>) {
        let Some(last) = batches.last() else { return };
        self.newest.set(Some(BatchHead { session: last.session, number: last.number, synced: last.synced }));
        self.capture.receive(batches);
        self.progress.notify_one();
    }
}
