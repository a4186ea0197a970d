//! The signals of a command that an operator watches: requests to stop, and the loss of the terminal.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

/// What has arrived so far. Clones see the same.
#[derive(Clone, Default)]
pub struct Interruptions {
    stops: Arc<AtomicU32>,
    has_hung_up: Arc<AtomicBool>,
}

impl Interruptions {
    /// Starts a thread that records the signals.
    ///
    /// # Errors
    ///
    /// If the system refuses a signal handler or the thread.
    pub fn listen() -> io::Result<Interruptions> {
        let interruptions = Interruptions::default();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
        let entered = runtime.enter();
        interruptions.record()?;
        drop(entered);
        let run = move || runtime.block_on(std::future::pending::<()>());
        std::thread::Builder::new().name("larder-signals".into()).spawn(run)?;
        Ok(interruptions)
    }

    /// The number of SIGTERMs and SIGINTs.
    pub fn stops(&self) -> u32 {
        self.stops.load(Relaxed)
    }

    /// Whether SIGHUP has arrived. Under `nohup` it stays ignored.
    pub fn has_hung_up(&self) -> bool {
        self.has_hung_up.load(Relaxed)
    }

    #[cfg(unix)]
    fn record(&self) -> io::Result<()> {
        use tokio::signal::unix::{SignalKind, signal};
        for kind in [SignalKind::terminate(), SignalKind::interrupt()] {
            let mut signals = signal(kind)?;
            let stops = self.stops.clone();
            tokio::spawn(async move {
                while signals.recv().await.is_some() {
                    stops.fetch_add(1, Relaxed);
                }
            });
        }
        // SAFETY: the call takes only numbers, and installs no handler. It returns how the signal was treated before.
        let was_ignored = unsafe { libc::signal(libc::SIGHUP, libc::SIG_IGN) } == libc::SIG_IGN;
        if !was_ignored {
            let mut hangups = signal(SignalKind::hangup())?;
            let has_hung_up = self.has_hung_up.clone();
            tokio::spawn(async move { has_hung_up.store(hangups.recv().await.is_some(), Relaxed) });
        }
        Ok(())
    }

    #[cfg(not(unix))]
    fn record(&self) -> io::Result<()> {
        let stops = self.stops.clone();
        tokio::spawn(async move {
            while tokio::signal::ctrl_c().await.is_ok() {
                stops.fetch_add(1, Relaxed);
            }
        });
        Ok(())
    }
}
