//! Faults: how each is injected and undone.

use crate::service::{Service, data_folder};
use larder_testing::Random;
use larder_tests::cluster::Route;
use larder_tests::resource_limits::{FewDescriptors, SlowProcess};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;
use std::{fs, io, thread};

/// The spare descriptors that a node keeps, and the connections that compete for them.
const DESCRIPTORS_LEFT: usize = 4;
const CONNECTIONS: usize = 20;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultKind {
    /// The node is killed, and comes back with its files.
    Kill,
    /// The node is killed, and comes back without its files.
    Empty,
    /// No thread of the node runs.
    Stop,
    /// The node runs for a tenth of the time.
    SlowDown,
    /// There is no room on the node's disk.
    FillDisk,
    /// The node may open few more files and sockets, and clients want more.
    TakeDescriptors,
}

/// All kinds, with their relative weights.
const KINDS: &[(FaultKind, usize)] = &[
    (FaultKind::Kill, 3),
    (FaultKind::Empty, 2),
    (FaultKind::Stop, 3),
    (FaultKind::SlowDown, 2),
    (FaultKind::FillDisk, 2),
    (FaultKind::TakeDescriptors, 2),
];

impl FaultKind {
    /// One at random of those that are possible.
    pub fn any(random: &mut Random, service: &dyn Service) -> FaultKind {
        let is_possible = |kind: &FaultKind| match kind {
            FaultKind::Empty => service.takes_emptied_nodes(),
            FaultKind::FillDisk => !service.disks().is_empty(),
            _ => true,
        };
        let kinds = KINDS.iter().filter(|(kind, _)| is_possible(kind));
        let kinds: Vec<FaultKind> = kinds.flat_map(|(kind, share)| std::iter::repeat_n(*kind, *share)).collect();
        kinds[random.below(kinds.len())]
    }

    /// Whether the node loses its in-memory data, so that another node needs a copy.
    pub fn loses_data(self) -> bool {
        matches!(self, FaultKind::Kill | FaultKind::Empty)
    }
}

/// A fault of a node, which lasts until it is [ended](Fault::end).
#[derive(Debug)]
pub struct Fault {
    pub kind: FaultKind,
    pub node: usize,
    /// Undoes the fault when dropped.
    _held: FaultGuard,
}

#[derive(Debug)]
enum FaultGuard {
    Nothing,
    Slow { _process: SlowProcess },
    Descriptors { _limit: FewDescriptors, _connections: Vec<TcpStream> },
}

impl Fault {
    /// # Errors
    ///
    /// If the system does not allow it.
    pub fn begin(kind: FaultKind, node: usize, service: &mut dyn Service) -> io::Result<Fault> {
        let mut held = FaultGuard::Nothing;
        match kind {
            FaultKind::Kill | FaultKind::Empty => {
                service.nodes_mut().kill(node);
                service.replace(node);
            }
            FaultKind::Stop => service.nodes_mut().pause(node),
            FaultKind::SlowDown => {
                held = FaultGuard::Slow { _process: SlowProcess::new(service.nodes().process_id(node)) }
            }
            FaultKind::FillDisk => service.disks()[node].fill(),
            FaultKind::TakeDescriptors => {
                // Wait for startup: a starting node exits if it lacks descriptors.
                service.nodes().client(node).text("PING");
                let limit = FewDescriptors::leave(service.nodes().process_id(node), DESCRIPTORS_LEFT)?;
                let address = service.nodes().address(node);
                let connections = (0..CONNECTIONS).filter_map(|_| TcpStream::connect(address).ok()).collect();
                held = FaultGuard::Descriptors { _limit: limit, _connections: connections };
            }
        }
        Ok(Fault { kind, node, _held: held })
    }

    pub fn end(self, service: &mut dyn Service) {
        match self.kind {
            FaultKind::Kill => service.restart(self.node),
            FaultKind::Empty => {
                empty(&data_folder(service.nodes(), self.node)).expect("files of a node that is gone can be removed");
                service.restart(self.node);
            }
            FaultKind::Stop => service.nodes_mut().resume(self.node),
            FaultKind::FillDisk => service.disks()[self.node].make_room(),
            FaultKind::SlowDown | FaultKind::TakeDescriptors => {}
        }
    }
}

/// A fault that slows down all nodes at once.
#[derive(Clone, Copy, Debug)]
pub enum Slowdown {
    /// No node runs.
    Pause,
    /// The nodes run for about a tenth of the time.
    Throttle,
    /// Each disk sync takes this much longer.
    SlowSyncs(Duration),
    /// Each packet between two nodes takes this much longer.
    SlowLinks(Duration),
}

impl Slowdown {
    /// One at random of those that are possible.
    pub fn any(random: &mut Random, service: &dyn Service) -> Slowdown {
        let kinds = if service.network().is_some() { 4 } else { 3 };
        match random.below(kinds) {
            0 => Slowdown::Pause,
            1 => Slowdown::Throttle,
            2 => Slowdown::SlowSyncs(Duration::from_millis(50 + random.below(1000) as u64)),
            _ => Slowdown::SlowLinks(Duration::from_millis(10 + random.below(150) as u64)),
        }
    }

    /// Slows down the nodes for this time, and returns when it is over.
    pub fn run(self, time: Duration, service: &dyn Service) {
        let nodes = service.nodes();
        match self {
            Slowdown::Pause => nodes.pause_all_for(time),
            Slowdown::Throttle => nodes.throttle_all_for(time),
            Slowdown::SlowSyncs(delay) => {
                nodes.delay_syncs(delay);
                thread::sleep(time);
                nodes.delay_syncs(Duration::ZERO);
            }
            Slowdown::SlowLinks(delay) => {
                let network = service.network().expect("links are only chosen on a network");
                network.set_between_nodes(Route::slow(delay));
                thread::sleep(time);
                network.heal();
            }
        }
    }
}

/// Empties a folder, which may be a mount point.
fn empty(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
