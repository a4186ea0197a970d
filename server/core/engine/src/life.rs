//! Where the node is in its [life](larder_cluster::life), and what it was asked to do. `operations::life` advances it.

use larder_cluster::life::{LeaderAnswer, Life};
use parking_lot::{Mutex, MutexGuard};
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::Thread;
use std::time::Duration;

/// Whether a stop writes a snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SavePolicy {
    /// If there are save points.
    #[default]
    Configured,
    Always,
    Never,
}

/// The options of `SHUTDOWN`, or of a setting `shutdown-on-…`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StopRequest {
    pub save: SavePolicy,
    /// `NOW`: the node hands nothing over, and hardly waits for its replicas.
    pub is_urgent: bool,
    /// `FORCE`: the node stops even if it cannot save.
    pub is_forced: bool,
}

/// The state machine, and the facts that other threads supply.
#[derive(Debug, Default)]
pub struct LifeState {
    pub life: Life,
    pub request: Option<StopRequest>,
    pub answer: LeaderAnswer,
    pub has_successor: bool,
    /// Whether the save of this stop has succeeded, once it has ended.
    pub is_saved: Option<bool>,
    /// The number of stops that a failed save has cancelled.
    pub cancellations: u64,
}

/// Learns whether the node is about to stop, or serves again.
type StopObserver = Box<dyn Fn(bool) + Send + Sync>;

#[derive(Default)]
pub struct NodeLife {
    state: Mutex<LifeState>,
    is_sealed: AtomicBool,
    /// The thread that advances the state machine.
    thread: OnceLock<Thread>,
    observer: OnceLock<StopObserver>,
}

impl NodeLife {
    pub fn lock(&self) -> MutexGuard<'_, LifeState> {
        self.state.lock()
    }

    /// Asks the node to stop. These options replace those of a stop in progress. Returns [`LifeState::cancellations`].
    pub fn request_stop(&self, request: StopRequest) -> u64 {
        self.set_request(|_| request)
    }

    /// Like [`NodeLife::request_stop`], but a stop in progress keeps its options.
    pub fn ensure_stop(&self, request: StopRequest) -> u64 {
        self.set_request(|earlier| earlier.unwrap_or(request))
    }

    fn set_request(&self, choose: impl FnOnce(Option<StopRequest>) -> StopRequest) -> u64 {
        self.notify(true);
        let mut state = self.lock();
        state.request = Some(choose(state.request));
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
        state.cancellations
    }

    /// Makes the stop in progress write no snapshot.
    pub fn skip_save(&self) {
        if let Some(request) = &mut self.lock().request {
            request.save = SavePolicy::Never;
        }
    }

    /// Whether the node's data must not change any more, as it is being saved for the last time.
    pub fn is_sealed(&self) -> bool {
        self.is_sealed.load(Relaxed)
    }

    /// The caller holds the barrier.
    pub fn set_sealed(&self, is_sealed: bool) {
        self.is_sealed.store(is_sealed, Relaxed);
    }

    /// The end of `shutdown-timeout`. A node that closes without a request gets `fallback` as its deadline.
    pub(crate) fn closing_deadline(&self, fallback: Duration) -> Duration {
        let mut state = self.lock();
        let deadline = state.life.deadline().unwrap_or(fallback);
        state.life = Life::Stopped { deadline };
        deadline
    }

    /// Lets requests wake the calling thread. Called once.
    pub fn set_thread(&self) {
        self.thread.get_or_init(std::thread::current);
    }

    /// Called once.
    pub fn set_observer(&self, observer: StopObserver) {
        self.observer.get_or_init(|| observer);
    }

    /// Tells the observer whether the node is about to stop.
    pub fn notify(&self, is_stopping: bool) {
        if let Some(observer) = self.observer.get() {
            observer(is_stopping);
        }
    }
}
