//! Holds back the writes of the source.
//!
//! The pause is short and renewed by a thread, so the source serves again soon after the importer has died.

use crate::ImportError;
use crate::link::{CLIENT_NAME, optional};
use crate::side::Side;
use larder_remote::NodeConnection;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const PAUSE: Duration = Duration::from_secs(10);
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

/// Ends the pause when it is dropped.
pub struct Pause {
    pub started: Instant,
    /// Tells the thread to end the pause, and whether to close the clients' connections first.
    end: mpsc::Sender<bool>,
    thread: Option<JoinHandle<Result<(), ImportError>>>,
}

/// Whether the source knows and permits the command. The invalid timeout keeps it from having an effect.
pub fn is_possible(source: &mut Side) -> Result<bool, ImportError> {
    match source.call(&source.map.primaries[0].clone(), &["CLIENT", "PAUSE", "none", "WRITE"]) {
        Err(ImportError::Refused { reply, .. }) => Ok(source.version >= (6, 2) && reply.starts_with("ERR timeout")),
        reply => reply.map(|_| true),
    }
}

impl Pause {
    /// Returns when all primaries have paused.
    pub fn begin(source: &Side) -> Result<Pause, ImportError> {
        let links = source.primaries.keys().map(|address| source.nodes.endpoint.connect_to(address));
        let mut nodes = PausedNodes { links: links.collect::<Result<_, _>>()?, closes_clients: false };
        let started = Instant::now();
        nodes.pause()?;
        let (end, has_ended) = mpsc::channel();
        let renew = move || {
            let mut renewed = started;
            loop {
                let (order, sent) = (has_ended.recv_timeout(RENEWAL_INTERVAL), Instant::now());
                nodes.pause()?;
                if std::mem::replace(&mut renewed, sent).elapsed() >= PAUSE {
                    return Err(ImportError::PauseLapsed);
                }
                if order != Err(RecvTimeoutError::Timeout) {
                    nodes.closes_clients = order == Ok(true);
                    return nodes.resume();
                }
            }
        };
        let thread =
            std::thread::Builder::new().name("larder-pause".into()).spawn(renew).map_err(ImportError::Thread)?;
        Ok(Pause { started, end, thread: Some(thread) })
    }

    pub fn has_lapsed(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Ends the pause. With `closes_clients`, writes that wait are not run.
    pub fn end(&mut self, closes_clients: bool) -> Result<(), ImportError> {
        // The thread has ended if the pause has lapsed.
        _ = self.end.send(closes_clients);
        self.thread.take().map_or(Ok(()), |thread| thread.join().unwrap_or(Err(ImportError::PauseLapsed)))
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        // The pause also ends by itself.
        _ = self.end(false);
    }
}

struct PausedNodes {
    links: Vec<NodeConnection>,
    closes_clients: bool,
}

impl PausedNodes {
    fn pause(&mut self) -> Result<(), ImportError> {
        let time = PAUSE.as_millis().to_string();
        for link in &mut self.links {
            link.call(&["CLIENT", "PAUSE", &time, "WRITE"])?;
        }
        Ok(())
    }

    fn resume(&mut self) -> Result<(), ImportError> {
        let mut result = Ok(());
        for mut link in std::mem::take(&mut self.links) {
            if self.closes_clients {
                result = result.and(link.call(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]).map(drop));
            }
            result = result.and(link.call(&["CLIENT", "UNPAUSE"]).map(drop));
        }
        Ok(result?)
    }
}

impl Drop for PausedNodes {
    fn drop(&mut self) {
        _ = self.resume();
    }
}

/// The addresses of the clients of the primaries, without the importer and the source's own nodes.
pub fn other_clients(source: &Side) -> Result<Vec<String>, ImportError> {
    let mut addresses = Vec::new();
    for address in source.primaries.keys() {
        let list = optional(source.nodes.endpoint.connect_to(address)?.call(&["CLIENT", "LIST", "TYPE", "normal"]))?;
        let list = String::from_utf8_lossy(list.as_ref().and_then(|list| list.as_bytes()).unwrap_or_default());
        let others = list.lines().filter(|line| !line.contains(&format!(" name={CLIENT_NAME} ")));
        addresses.extend(others.filter_map(|line| Some(line.split_once(" addr=")?.1.split(' ').next()?.to_owned())));
    }
    Ok(addresses)
}
