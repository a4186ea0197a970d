//! The connections in `MONITOR` mode. They are listed, so that a command need not search all connections for them.

use super::Client;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

#[derive(Default)]
pub struct Monitors {
    count: AtomicUsize,
    clients: Mutex<Vec<Arc<Client>>>,
}

impl Monitors {
    #[inline]
    pub fn count(&self) -> usize {
        self.count.load(Relaxed)
    }

    pub fn all(&self) -> Vec<Arc<Client>> {
        self.clients.lock().clone()
    }

    /// Turns the mode of a connection on or off.
    pub fn set(&self, client: &Arc<Client>, is_on: bool) {
        if client.monitor.swap(is_on, Relaxed) != is_on {
            let mut clients = self.clients.lock();
            clients.retain(|other| other.id != client.id);
            clients.extend(is_on.then(|| client.clone()));
            self.count.store(clients.len(), Relaxed);
        }
    }
}
