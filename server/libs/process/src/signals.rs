//! Signals that stop the node, and signals that must not end it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::runtime::Runtime;

/// Receives SIGTERM and SIGINT. It also records signals that arrive while nothing waits for them, so create it
/// before the node accepts connections.
///
/// As long as the process runs, it also ignores signals that would end it without saving: SIGHUP, SIGXFSZ (file
/// size limit) and SIGALRM.
pub struct Signals {
    runtime: Runtime,
    streams: SignalStreams,
}

impl Signals {
    /// # Errors
    ///
    /// If the system refuses a signal handler.
    pub fn listen() -> io::Result<Signals> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let entered = runtime.enter();
        let streams = SignalStreams::new()?;
        drop(entered);
        Ok(Signals { runtime, streams })
    }

    /// Waits for the next signal, and returns its name.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub fn wait(&mut self) -> io::Result<&'static str> {
        self.runtime.block_on(self.streams.next())
    }

    /// Returns a flag that the next signal sets. Fails if no thread can be started to wait for it.
    pub fn into_flag(mut self) -> io::Result<Arc<AtomicBool>> {
        let flag = Arc::new(AtomicBool::new(false));
        let shared = flag.clone();
        let wait = move || shared.store(self.wait().is_ok(), Relaxed);
        std::thread::Builder::new().name("larder-signals".into()).spawn(wait)?;
        Ok(flag)
    }
}

#[cfg(unix)]
struct SignalStreams {
    terminate: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
}

#[cfg(unix)]
impl SignalStreams {
    fn new() -> io::Result<SignalStreams> {
        use tokio::signal::unix::{SignalKind, signal};
        // Tokio never removes a signal's handler. So the signal is ignored after its stream is dropped, and a
        // write beyond the size limit fails like one on a full disk.
        for ignored in [SignalKind::hangup(), SignalKind::alarm(), SignalKind::from_raw(libc::SIGXFSZ)] {
            drop(signal(ignored)?);
        }
        Ok(SignalStreams { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    async fn next(&mut self) -> io::Result<&'static str> {
        tokio::select! {
            _ = self.terminate.recv() => Ok("SIGTERM"),
            _ = self.interrupt.recv() => Ok("SIGINT"),
        }
    }
}

#[cfg(not(unix))]
struct SignalStreams;

#[cfg(not(unix))]
impl SignalStreams {
    fn new() -> io::Result<SignalStreams> {
        Ok(SignalStreams)
    }

    async fn next(&mut self) -> io::Result<&'static str> {
        tokio::signal::ctrl_c().await.map(|()| "Ctrl-C")
    }
}
