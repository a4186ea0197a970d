//! Holds back the writes of the source.
//!
//! The pause is short and renewed by a thread, so the source serves again soon after the importer has died. That thread
//! also enforces the time limit and obeys signals, since the main thread may be waiting for a node.

use crate::clients::SentinelLinks;
use crate::side::Side;
use crate::{ImportError, clients};
use larder_process::interruptions::Interruptions;
use larder_remote::{Endpoint, NodeConnection};
use std::collections::BTreeMap;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_secs(10);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What is left of the pause after the importer has died must not make Sentinels fail over. If a late renewal lets a write
/// through, the source's counters show that.
const PAUSE_WITH_SENTINELS: Duration = Duration::from_secs(2);

/// A node that does not answer must not keep the others from being renewed or resumed.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// Ends the pause when it is dropped.
pub struct Pause {
    pub started: Instant,
    addresses: Vec<String>,
    /// Starts the time for the switch. Closing it ends the pause.
    switch: Option<mpsc::Sender<Duration>>,
    thread: Option<JoinHandle<Result<(), ImportError>>>,
}

/// Whether the source knows and permits the command. The invalid timeout keeps it from having an effect.
pub fn is_possible(source: &mut Side) -> Result<bool, ImportError> {
    match source.call(&source.map.primaries[0].clone(), &["CLIENT", "PAUSE", "none", "WRITE"]) {
        Err(ImportError::Refused { reply, .. }) => Ok(source.version >= (6, 2) && reply.starts_with("ERR timeout")),
        reply => reply.map(|_| true),
    }
}

/// A warning if the writes that wait for a pause cannot be dropped at its end.
pub fn kill_warning(source: &mut Side) -> Result<Option<String>, ImportError> {
    let warning =
        "the source refuses CLIENT KILL, so writes that wait for the pause will run there, and fail the cutover";
    Ok(if clients::can_close(source)? { None } else { Some(warning.to_owned()) })
}

/// Fails if a pause would make Sentinels fail over.
pub fn check_sentinels(source: &mut Side) -> Result<(), ImportError> {
    source.roles.has_sentinels |= clients::has_sentinels(source)?;
    if source.roles.has_sentinels && !clients::can_release_sentinels(source)? {
        return Err(ImportError::Sentinels(source.nodes.endpoint.address.clone()));
    }
    Ok(())
}

impl Pause {
    /// Returns when all primaries have paused. The pause ends after `limit` or at any signal, until [`Pause::hold`].
    pub fn begin(source: &Side, limit: Duration, interruptions: &Interruptions) -> Result<Pause, ImportError> {
        let time = if source.roles.has_sentinels { PAUSE_WITH_SENTINELS } else { PAUSE };
        let mut nodes = PausedNodes { endpoint: source.nodes.endpoint.clone(), links: BTreeMap::new(), time };
        nodes.endpoint.timeouts.connect_timeout = Some(NODE_TIMEOUT);
        nodes.endpoint.timeouts.read_timeout = Some(NODE_TIMEOUT);
        for address in source.primaries.keys() {
            nodes.links.insert(address.clone(), nodes.endpoint.connect_to(address)?);
        }
        let started = Instant::now();
        nodes.pause()?;
        let (switch, orders) = mpsc::channel();
        let keeper = PauseKeeper {
            nodes,
            orders,
            interruptions: interruptions.clone(),
            sentinels: source.roles.has_sentinels.then(SentinelLinks::default),
        };
        let thread = std::thread::Builder::new().name("larder-pause".into());
        let thread = thread.spawn(move || keeper.run(started, limit)).map_err(ImportError::Thread)?;
        let addresses = source.primaries.keys().cloned().collect();
        Ok(Pause { started, addresses, switch: Some(switch), thread: Some(thread) })
    }

    /// Lets the pause last for `limit` from now. SIGTERM and SIGINT are then left to the caller.
    pub fn hold(&self, limit: Duration) {
        if let Some(switch) = &self.switch {
            // If the thread has ended, the next check tells why.
            _ = switch.send(limit);
        }
    }

    /// Fails if the pause has ended, or if the source has a primary that it does not cover.
    pub fn check(&mut self, source: &Side) -> Result<(), ImportError> {
        let is_covered = source.map.primaries.iter().all(|address| self.addresses.contains(address));
        if is_covered && self.thread.as_ref().is_some_and(|thread| !thread.is_finished()) {
            return Ok(());
        }
        self.end().and(Err(ImportError::PauseLapsed))
    }

    /// Ends the pause. Fails with the reason if it had ended before.
    pub fn end(&mut self) -> Result<(), ImportError> {
        self.switch = None;
        self.thread.take().map_or(Ok(()), |thread| thread.join().unwrap_or(Err(ImportError::PauseLapsed)))
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        _ = self.end();
    }
}

struct PauseKeeper {
    nodes: PausedNodes,
    orders: mpsc::Receiver<Duration>,
    interruptions: Interruptions,
    sentinels: Option<SentinelLinks>,
}

impl PauseKeeper {
    /// Renews the pause until it has to end.
    fn run(mut self, started: Instant, pause_max: Duration) -> Result<(), ImportError> {
        let mut deadline = started + pause_max;
        let mut switch_max = None;
        let mut renewed = started;
        loop {
            let order = self.orders.recv_timeout(POLL_INTERVAL);
            let now = Instant::now();
            if now - renewed >= PAUSE {
                return Err(ImportError::PauseLapsed);
            }
            match order {
                Ok(limit) => {
                    switch_max = Some(limit);
                    deadline = now + limit;
                }
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
                Err(RecvTimeoutError::Timeout) => {}
            }
            if self.interruptions.has_hung_up() {
                return Err(ImportError::HungUp);
            }
            if switch_max.is_none() && self.interruptions.stops() > 0 {
                return Err(ImportError::Stopped);
            }
            if now >= deadline {
                return Err(switch_max.map_or(ImportError::PauseTooLong(pause_max), ImportError::SwitchTooLong));
            }
            if now - renewed >= RENEWAL_INTERVAL {
                match self.nodes.pause() {
                    Ok(()) if renewed.elapsed() < PAUSE => renewed = now,
                    Ok(()) => return Err(ImportError::PauseLapsed),
                    Err(error) if error.is_temporary() => {}
                    Err(error) => return Err(error),
                }
                if let Some(sentinels) = &mut self.sentinels {
                    // If this fails and Sentinel promotes a replica, the check of the roles notices that.
                    _ = self.nodes.on_each(|link| sentinels.release(link));
                }
            }
        }
    }
}

/// Resumes the nodes when it is dropped.
struct PausedNodes {
    endpoint: Endpoint,
    links: BTreeMap<String, NodeConnection>,
    /// How long each renewal lasts.
    time: Duration,
}

impl PausedNodes {
    fn pause(&mut self) -> Result<(), ImportError> {
        let time = self.time.as_millis().to_string();
        self.on_each(|link| Ok(link.call(&["CLIENT", "PAUSE", &time, "WRITE"]).map(drop)?))
    }

    /// Works on all nodes, even if one fails. A pause outlives its connection, so a lost one is replaced.
    fn on_each(
        &mut self,
        mut work: impl FnMut(&mut NodeConnection) -> Result<(), ImportError>,
    ) -> Result<(), ImportError> {
        let mut result = Ok(());
        for (address, link) in &mut self.links {
            let mut outcome = work(link);
            if matches!(outcome, Err(ImportError::Connection { .. })) {
                outcome = self.endpoint.connect_to(address).map_err(ImportError::from).and_then(|fresh| {
                    *link = fresh;
                    work(link)
                });
            }
            result = result.and(outcome);
        }
        result
    }
}

impl Drop for PausedNodes {
    fn drop(&mut self) {
        // The pause also ends by itself. The writes that wait run then, and the import must still be there to name them.
        if self.on_each(|link| Ok(link.call(&["CLIENT", "UNPAUSE"]).map(drop)?)).is_err() {
            std::thread::sleep(self.time);
        }
    }
}
