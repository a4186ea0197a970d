//! Serving other connections while a thread is blocked, like `processEventsWhileBlocked` in Redis.
//!
//! A worker serves many connections on one thread. A long script or command blocks it, and so does a lock that one of
//! them holds. Both regularly call the thread's [`ServeWhileBlocked`] handler, which serves the other connections. Once
//! commands are refused, one that is still waiting for its locks gives up.
//!
//! Threads without a handler wait as long as necessary.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// Serves a thread's other connections while it is blocked.
pub trait ServeWhileBlocked {
    /// Whether commands get an error because a script is taking too long.
    fn refuses_commands(&self) -> bool;

    /// Replies to the requests that have arrived and need no data. It never waits.
    fn serve_pending(&self);
}

thread_local! {
    static STANDBY: RefCell<Option<Rc<dyn ServeWhileBlocked>>> = const { RefCell::new(None) };
    static IS_SERVING: Cell<bool> = const { Cell::new(false) };
    static IS_PATIENT: Cell<bool> = const { Cell::new(false) };
}

/// How long to wait for a lock before serving other connections.
pub const LOCK_WAIT: Duration = Duration::from_millis(5);

/// Sets or removes the handler of this thread.
pub fn set_handler(standby: Option<Rc<dyn ServeWhileBlocked>>) {
    STANDBY.set(standby);
}

/// Whether this thread is currently serving other connections while blocked.
pub fn is_serving() -> bool {
    IS_SERVING.get()
}

/// Serves this thread's other connections. Nested calls return at once.
pub fn serve() {
    if IS_SERVING.get() {
        return;
    }
    let Some(standby) = STANDBY.with_borrow(Option::clone) else { return };
    let _guard = FlagGuard::set(&IS_SERVING);
    standby.serve_pending();
}

/// Runs something that must not stop halfway. It waits for locks as long as necessary.
pub fn without_giving_up<R>(run: impl FnOnce() -> R) -> R {
    let _guard = FlagGuard::set(&IS_PATIENT);
    run()
}

/// Whether a command that is waiting for a lock must give up: otherwise it would wait for a script that is taking too
/// long.
pub fn must_give_up() -> bool {
    let refuses = || STANDBY.with_borrow(|standby| standby.as_ref().is_some_and(|standby| standby.refuses_commands()));
    IS_SERVING.get() || !IS_PATIENT.get() && refuses()
}

/// Waits for a lock as long as necessary, and serves other connections meanwhile. `attempt` tries to take the lock for
/// the given time.
#[cold]
pub fn wait_for_lock<T>(mut attempt: impl FnMut(Duration) -> Option<T>) -> T {
    loop {
        serve();
        if let Some(lock) = attempt(LOCK_WAIT) {
            return lock;
        }
    }
}

/// Like [`wait_for_lock`], for a command that has not changed anything yet. `None` if it [must give up](must_give_up).
#[cold]
pub fn try_wait_for_lock<T>(mut attempt: impl FnMut(Duration) -> Option<T>) -> Option<T> {
    while !must_give_up() {
        serve();
        if let Some(lock) = attempt(LOCK_WAIT) {
            return Some(lock);
        }
    }
    None
}

/// Sets a thread-local flag and restores it on drop.
struct FlagGuard {
    flag: &'static std::thread::LocalKey<Cell<bool>>,
    before: bool,
}

impl FlagGuard {
    fn set(flag: &'static std::thread::LocalKey<Cell<bool>>) -> FlagGuard {
        FlagGuard { flag, before: flag.replace(true) }
    }
}

impl Drop for FlagGuard {
    fn drop(&mut self) {
        self.flag.set(self.before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Counter {
        served: Cell<u32>,
        refuses_from: u32,
    }

    impl ServeWhileBlocked for Counter {
        fn refuses_commands(&self) -> bool {
            self.served.get() >= self.refuses_from
        }

        fn serve_pending(&self) {
            self.served.set(self.served.get() + 1);
            // Nested calls do nothing, and nested commands wait for nothing.
            serve();
            assert!(must_give_up());
        }
    }

    #[test]
    fn a_waiting_thread_serves_other_connections() {
        let counter = Rc::new(Counter { served: Cell::new(0), refuses_from: 3 });
        set_handler(Some(counter.clone()));
        let mut left = 3;
        let got = wait_for_lock(|_| {
            left -= 1;
            (left == 0).then_some("lock")
        });
        assert_eq!((got, counter.served.get()), ("lock", 3));
        assert_eq!(try_wait_for_lock(|_| Some("lock")), None);
        assert_eq!(without_giving_up(|| try_wait_for_lock(|_| Some("lock"))), Some("lock"));
        set_handler(None);
        assert_eq!(try_wait_for_lock(|_| Some("lock")), Some("lock"));
    }
}
