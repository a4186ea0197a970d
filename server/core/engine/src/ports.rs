//! The ports on which the node accepts clients, and how `CONFIG SET` changes them.

use larder_config::Config;
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU16;
use std::sync::atomic::Ordering::Relaxed;

/// Sockets that listen and are not served yet. Calling it replaces the setting's sockets, and dropping it closes the new ones.
pub type OpenedPort = Box<dyn FnOnce()>;

/// Opens the port that a setting has in a configuration.
pub type OpenPort = dyn Fn(&Config, &'static str) -> io::Result<OpenedPort> + Send + Sync;

pub struct ListeningPorts {
    announced: AtomicU16,
    open: OnceLock<Box<OpenPort>>,
}

impl ListeningPorts {
    pub fn new(announced: u16) -> ListeningPorts {
        ListeningPorts { announced: AtomicU16::new(announced), open: OnceLock::new() }
    }

    /// The port that the node is known by: that without TLS, or else `tls-port`.
    pub fn announced(&self) -> u16 {
        self.announced.load(Relaxed)
    }

    pub fn set_announced(&self, port: u16) {
        self.announced.store(port, Relaxed);
    }

    pub fn set_opener(&self, open: Box<OpenPort>) {
        let _ = self.open.set(open);
    }

    /// Opens `port` or `tls-port` as `config` has it.
    ///
    /// # Errors
    ///
    /// If the port cannot be opened, or the node accepts no connections.
    pub fn open(&self, config: &Config, setting: &'static str) -> io::Result<OpenedPort> {
        self.open.get().ok_or_else(|| io::Error::other("the node accepts no connections"))?(config, setting)
    }
}
