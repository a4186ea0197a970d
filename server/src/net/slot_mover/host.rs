//! Where slot moves wait and connect: on the machine, or in a simulation.

use super::{AfterStep, SlotMoveStep};
use larder_engine::Engine;
use larder_engine::cluster::ClusterView;
use larder_link::Dialer;
use larder_wire::connection::{Connection, Error, Options};
use larder_wire::resp::Reply;
use std::time::Duration;

/// Everything that a move may block on. Its clock is that of the engine.
pub trait MoveHost: Sync {
    fn sleep(&self, time: Duration);

    /// Waits until another view replaces this one, or for `time` at most.
    fn wait_for_view(&self, view: &ClusterView, time: Duration);

    fn connect(&self, host: &str, port: u16) -> Result<Box<dyn TargetStream + '_>, Error>;

    /// See [`AfterStep`].
    fn after_step(&self, step: SlotMoveStep, target: &str);
}

/// A connection to another node.
pub trait TargetStream {
    fn send(&mut self, requests: &[u8]) -> Result<(), Error>;

    fn receive(&mut self, within: Duration) -> Result<Reply, Error>;
}

/// The threads and sockets of the machine.
pub(super) struct SystemHost<'a> {
    pub engine: &'a Engine,
    pub after_step: AfterStep<'a>,
}

impl MoveHost for SystemHost<'_> {
    fn sleep(&self, time: Duration) {
        std::thread::sleep(time);
    }

    fn wait_for_view(&self, view: &ClusterView, time: Duration) {
        self.engine.cluster.park_until_next_view(view, time);
    }

    fn connect(&self, host: &str, port: u16) -> Result<Box<dyn TargetStream + '_>, Error> {
        Ok(Box::new(Dialer::for_cluster(self.engine).connect_blocking((host, port), Options::default())?))
    }

    fn after_step(&self, step: SlotMoveStep, target: &str) {
        (self.after_step)(step, target);
    }
}

impl TargetStream for Connection {
    fn send(&mut self, requests: &[u8]) -> Result<(), Error> {
        self.send_raw(requests)
    }

    fn receive(&mut self, within: Duration) -> Result<Reply, Error> {
        self.set_read_timeout(Some(within))?;
        Connection::receive(self)
    }
}
