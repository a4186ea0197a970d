//! Runs a node's slot moves. They block, so they have a thread, which runs only while the simulation waits for it.

use super::network::{Network, Socket};
use super::world::number_at;
use crate::net::slot_mover::host::{MoveHost, TargetStream};
use crate::net::slot_mover::{self, SlotMoveStep};
use larder_engine::Engine;
use larder_engine::cluster::ClusterView;
use larder_wire::connection::Error;
use larder_wire::resp::{Decoder, Limits, Reply};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

/// Whether the thread can continue.
type Condition = Box<dyn Fn() -> bool + Send>;

/// Dropping it ends the thread where it waits, as the end of a process does.
pub struct Mover {
    resume: Option<Sender<()>>,
    waits: Receiver<Condition>,
    condition: Condition,
    thread: Option<JoinHandle<()>>,
}

impl Mover {
    pub fn new(engine: &Arc<Engine>, network: &Arc<Network>, node: u8) -> Mover {
        let ((resume, resumed), (wait, waits)) = (channel(), channel());
        let host = Host { engine: engine.clone(), network: network.clone(), node, wait, resumed: Mutex::new(resumed) };
        let span = tracing::Span::current();
        let thread = std::thread::spawn(move || {
            let _span = span.entered();
            host.sleep(Duration::ZERO);
            slot_mover::move_slots_until(&host.engine, &host, || false);
        });
        let condition = waits.recv().expect("the thread starts by waiting");
        Mover { resume: Some(resume), waits, condition, thread: Some(thread) }
    }

    /// Lets the thread run until it waits again, if it can continue.
    pub fn step(&mut self) {
        if let Some(resume) = self.resume.as_ref().filter(|_| (self.condition)()) {
            resume.send(()).expect("the thread waits");
            self.condition = self.waits.recv().expect("slot moves do not panic");
        }
    }
}

impl Drop for Mover {
    fn drop(&mut self) {
        self.resume = None;
        drop(self.thread.take().map(JoinHandle::join));
    }
}

struct Host {
    engine: Arc<Engine>,
    network: Arc<Network>,
    node: u8,
    wait: Sender<Condition>,
    resumed: Mutex<Receiver<()>>,
}

impl Host {
    fn wait(&self, time_max: Duration, is_over: impl Fn() -> bool + Send + 'static) {
        let (network, until) = (self.network.clone(), self.network.time() + time_max);
        let is_sent = self.wait.send(Box::new(move || network.time() >= until || is_over())).is_ok();
        if !is_sent || self.resumed.lock().recv().is_err() {
            std::panic::resume_unwind(Box::new("the process has ended"));
        }
    }
}

impl MoveHost for Host {
    fn sleep(&self, time: Duration) {
        self.wait(time, || false);
    }

    fn wait_for_view(&self, view: &ClusterView, time: Duration) {
        let (engine, version) = (self.engine.clone(), view.version);
        self.wait(time, move || engine.cluster.view().version != version);
    }

    fn connect(&self, _: &str, port: u16) -> Result<Box<dyn TargetStream + '_>, Error> {
        let socket = self.network.connect(self.node, number_at(port)).ok_or(Error::Closed)?;
        Ok(Box::new(Stream { host: self, socket, decoder: Decoder::new(Limits::default()) }))
    }

    fn after_step(&self, _: SlotMoveStep, _: &str) {}
}

struct Stream<'a> {
    host: &'a Host,
    socket: Socket,
    decoder: Decoder,
}

impl TargetStream for Stream<'_> {
    fn send(&mut self, requests: &[u8]) -> Result<(), Error> {
        self.socket.send(requests);
        Ok(())
    }

    fn receive(&mut self, within: Duration) -> Result<Reply, Error> {
        loop {
            if let Some(reply) = self.decoder.next().map_err(Error::Malformed)? {
                return Ok(reply);
            }
            let incoming = self.socket.incoming.clone();
            self.host.wait(within, move || incoming.is_readable());
            match self.socket.receive().ok_or(Error::Closed)? {
                bytes if bytes.is_empty() => return Err(Error::TimedOut),
                bytes => self.decoder.extend(&bytes),
            }
        }
    }
}
