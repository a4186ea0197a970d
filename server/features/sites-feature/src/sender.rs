//! The thread that sends to other sites. It keeps a connection to each of their nodes, and publishes how the links are doing.
//!
//! The addresses in `site-peer` lead to the first nodes, which name the others. Replicas on both sides stay connected, too,
//! so a failover needs no configured address.

mod connection;
mod watch;

use crate::keyspace::SiteKeys;
use crate::notes::UndeliveredNote;
use crate::state::{PeerStatus, Sites};
use connection::ContactError;
use larder_engine::Engine;
use larder_sites::{LinkReport, Links, Site};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::task::{JoinHandle, LocalSet, spawn_local};
use tokio::time::sleep;
use watch::SiteWatch;

const TICK: Duration = Duration::from_millis(100);

/// The pauses between attempts to connect, while slots lack a link and while none does.
const RETRY_SOON: Duration = Duration::from_millis(200);
const RETRY_LATER: Duration = Duration::from_secs(1);

/// For how long a stopping node still sends what is queued.
const DRAIN_MAX: Duration = Duration::from_secs(2);

/// A state is logged once it has lasted this long, which failovers and slot moves do not.
const LOGGED_AFTER: Duration = Duration::from_secs(2);

/// The most addresses of one site.
const ADDRESSES_MAX: usize = 2048;

type Address = (String, u16);

/// What is known about one address.
struct Contact {
    task: JoinHandle<()>,
    /// The addresses that its node has named, while it is connected.
    named: Option<Vec<Address>>,
    failure: Option<ContactError>,
}

/// Another site.
struct Peer {
    /// Its index among the names of [`Site`].
    index: usize,
    configured: Vec<Address>,
    contacts: RefCell<BTreeMap<Address, Contact>>,
    lacks_links: Cell<bool>,
    /// The bytes that syncs may still send, as of a time.
    allowance: Cell<(i64, Instant)>,
    /// The present state and its start, and the last one that was logged.
    state: Cell<(&'static str, Instant)>,
    logged: Cell<&'static str>,
}

/// What the tasks of the thread share.
struct SiteThread {
    engine: Arc<Engine>,
    links: RefCell<Links>,
}

impl SiteThread {
    fn site(&self) -> &Site {
        &Sites::of(&self.engine).site
    }

    /// Runs a step, during which the node keeps its role and slots.
    fn with_keys<R>(&self, step: impl FnOnce(&SiteKeys<'_>) -> R) -> R {
        let _pass = self.engine.barrier.enter(self.engine.thread_index_of::<Sites>());
        step(&SiteKeys::new(&self.engine))
    }
}

/// Runs until the node stops.
pub fn run(runtime: Runtime, engine: &Arc<Engine>) {
    let thread = Rc::new(SiteThread { engine: engine.clone(), links: RefCell::default() });
    let peers = (1..).zip(engine.settings.site_peer()).map(|(index, peer)| Rc::new(Peer::new(index, peer.addresses)));
    LocalSet::new().block_on(&runtime, supervise(&thread, &peers.collect::<Vec<_>>()));
    runtime.shutdown_background();
}

async fn supervise(thread: &Rc<SiteThread>, peers: &[Rc<Peer>]) {
    let engine = &thread.engine;
    let mut stopping_since: Option<Instant> = None;
    let sites = Sites::of(engine);
    let mut watch = SiteWatch::new();
    let mut note = UndeliveredNote::default();
    spawn_local(sweep(thread.clone()));
    loop {
        if engine.replication.is_synced_with_upstream() {
            thread.site().follows_primary();
        }
        let is_loaded = *sites.is_loaded.lock();
        let mut reports = thread.with_keys(|keys| {
            if is_loaded && !engine.store.is_replica() {
                thread.site().publish_readiness(keys);
            }
            sites.send_held_deletions(engine, keys);
            thread.links.borrow_mut().maintain(thread.site(), keys)
        });
        // Pauses end, and progress becomes due.
        sites.wake_links();
        watch.step(engine, &mut reports);
        note.step(thread.site(), &reports).await;
        let is_drained = reports.iter().all(|report| report.queue_bytes == 0 || report.unlinked_slots > 0);
        if stopping_since.is_some_and(|since| is_drained || since.elapsed() > DRAIN_MAX) {
            return;
        }
        // The workers get one more tick for their last commands.
        stopping_since = stopping_since.or(engine.is_stopping().then(Instant::now));
        peers.iter().for_each(|peer| peer.update_contacts(thread));
        *sites.peers.lock() =
            peers.iter().zip(reports).map(|(peer, report)| peer.status(thread.site(), report)).collect();
        sleep(TICK).await;
    }
}

async fn sweep(thread: Rc<SiteThread>) {
    loop {
        Sites::of(&thread.engine).sweep_due.notified().await;
        while thread.with_keys(|keys| thread.site().sweep(keys)) {
            tokio::task::yield_now().await;
        }
    }
}

impl Peer {
    fn new(index: usize, configured: Vec<Address>) -> Peer {
        Peer {
            index,
            configured,
            contacts: RefCell::default(),
            lacks_links: Cell::new(true),
            allowance: Cell::new((0, Instant::now())),
            state: Cell::new(("", Instant::now())),
            logged: Cell::new(""),
        }
    }

    /// Starts tasks for new addresses, and ends those that do not answer and that no node names any more.
    fn update_contacts(self: &Rc<Peer>, thread: &Rc<SiteThread>) {
        let mut contacts = self.contacts.borrow_mut();
        let named: BTreeSet<&Address> = contacts.values().flat_map(|contact| contact.named.iter().flatten()).collect();
        let wanted: BTreeSet<Address> = self.configured.iter().chain(named).take(ADDRESSES_MAX).cloned().collect();
        if !self.lacks_links.get() && contacts.values().any(|contact| contact.named.is_some()) {
            let gone = contacts.extract_if(.., |address, contact| contact.named.is_none() && !wanted.contains(address));
            gone.for_each(|(_, contact)| contact.task.abort());
        }
        for address in wanted {
            contacts.entry(address).or_insert_with_key(|address| {
                let task = spawn_local(keep_connected(thread.clone(), self.clone(), address.clone()));
                Contact { task, named: None, failure: None }
            });
        }
    }

    fn with_contact(&self, address: &Address, change: impl FnOnce(&mut Contact)) {
        self.contacts.borrow_mut().get_mut(address).map(change);
    }

    fn retry_pause(&self) -> Duration {
        if self.lacks_links.get() { RETRY_SOON } else { RETRY_LATER }
    }

    /// Completes a report with the failures of connections, and logs a new state.
    fn status(&self, site: &Site, mut report: LinkReport) -> PeerStatus {
        let contacts = self.contacts.borrow();
        let failure_at = |address| Some((address, contacts.get(address)?.failure.as_ref()?));
        self.lacks_links.set(report.unlinked_slots > 0);
        let failure = match self.configured.iter().chain(contacts.keys()).find_map(failure_at) {
            _ if report.unlinked_slots == 0 => String::new(),
            Some(((host, port), error)) => {
                if let ContactError::Mismatch(mismatch) = error {
                    report.mismatch = Some(mismatch.clone());
                }
                format!("{host}:{port}: {error}")
            }
            None => format!("no primary has answered for {} slots", report.unlinked_slots),
        };
        let status = PeerStatus { report, failure };
        let (state, since) = self.state.get();
        if state != status.state() {
            self.state.set((status.state(), Instant::now()));
        } else if since.elapsed() > LOGGED_AFTER && self.logged.replace(state) != state {
            let site = &site.names[self.index];
            match status.problem() {
                Some(problem) => tracing::warn!(site, state, "the link to this site has a problem: {problem}"),
                None if !status.report.is_sending => tracing::info!(site, state, "this node needs no link to the site"),
                None => tracing::info!(site, state, "the link to this site works"),
            }
        }
        status
    }
}

async fn keep_connected(thread: Rc<SiteThread>, peer: Rc<Peer>, address: Address) {
    loop {
        let Err(failure) = connection::run(&thread, &peer, &address).await;
        let is_refused = matches!(failure, ContactError::Refused { .. } | ContactError::Mismatch(_));
        peer.with_contact(&address, |contact| {
            contact.named = None;
            contact.failure = Some(failure);
        });
        sleep(if is_refused { RETRY_LATER } else { peer.retry_pause() }).await;
    }
}
