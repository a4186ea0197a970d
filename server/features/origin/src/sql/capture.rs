//! The tasks of an origin with `capture`: the reader of the database's log, and the receiver of its feed.
//!
//! ```text
//!   log -> session -> pending -> publisher -> ring  ...  inbox -> receiver -> Host::follow
//!          (plan)     (fence)    (lag)
//!   '----------- on one node -------------------'        '------- on every node --------'
//! ```
//!
//! `pending`, `lag` and `receiver` make the decisions, and have neither connections nor clocks.

mod check;
mod control;
mod lag;
mod pending;
mod publisher;
mod receiver;
mod session;

use super::driver::Address;
use super::log::{DatabaseLog, MysqlLog, PostgresLog, SqliteLog};
use crate::capture::Capture;
use crate::host::{Host, ListenerEvent, TICK};
use crate::origin::{Origin, with_jitter};
pub(crate) use check::check_capture;
use larder_capture::Dialect;
use publisher::{PREREQUISITE_ERRORS, Publisher};
use receiver::FeedReceiver;
pub(crate) use receiver::NO_READER_YET;
use session::Interruption;
use std::cell::{Cell, RefCell};
use std::sync::atomic::Ordering::Relaxed;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

impl Origin {
    /// The kind of database of an SQL origin.
    pub(crate) fn dialect(&self) -> Dialect {
        match *self.sql().address {
            Address::Postgres(_) => Dialect::Postgres,
            Address::MySql(_) => Dialect::Mysql,
            Address::Sqlite(_) => Dialect::Sqlite,
        }
    }
}

/// Reads the log whenever this node is the reader.
pub(super) async fn read_log(origin: &Origin, capture: &Capture) {
    let publisher = RefCell::new(Publisher::new(origin, capture));
    loop {
        let Some(term) = capture.term_after(None).await else { continue };
        publisher.borrow_mut().begin_term(term);
        let reading = async {
            match origin.dialect() {
                Dialect::Postgres => keep_reading::<PostgresLog>(origin, capture, &publisher).await,
                Dialect::Mysql => keep_reading::<MysqlLog>(origin, capture, &publisher).await,
                Dialect::Sqlite => keep_reading::<SqliteLog>(origin, capture, &publisher).await,
            }
        };
        tokio::select! {
            _ = capture.term_after(Some(term)) => {}
            () = send_heartbeats(capture, &publisher) => {}
            () = reading => {}
        }
    }
}

/// Begins a new session after each one that ends.
async fn keep_reading<L: DatabaseLog>(origin: &Origin, capture: &Capture, publisher: &RefCell<Publisher<'_>>) {
    loop {
        let Err(interruption) = session::run::<L>(origin, capture, publisher).await;
        publisher.borrow_mut().interrupt(&interruption);
        if !matches!(interruption, Interruption::NewTables) {
            sleep(with_jitter(origin.limits.breaker.probe_interval)).await;
        }
    }
}

/// Shows the nodes that the reader is alive, and how far it is behind, whatever the database does.
async fn send_heartbeats(capture: &Capture, publisher: &RefCell<Publisher<'_>>) {
    loop {
        sleep(lag::probe_interval(capture.lag_max())).await;
        publisher.borrow_mut().publish(Vec::new());
    }
}

/// Passes the batches that the node receives to its host. `refusals` counts how often the reader has found a prerequisite
/// missing since the feed last worked.
pub(super) async fn receive_feed(origin: &Origin, capture: &Capture, host: &dyn Host, refusals: &Cell<u32>) {
    let mut receiver = FeedReceiver::new(capture.lag_max(), capture.outage_max, Instant::now());
    let mut earlier_refusals = 0;
    pass_on(origin, host, &receiver, vec![ListenerEvent::Lost(NO_READER_YET.to_owned())]);
    loop {
        // Silence counts only while no batch waits, since this thread may have stood still.
        let resumed = capture.resumed.lock().take();
        let batch = resumed.is_none().then(|| capture.take_batch()).flatten();
        let definition = capture.definition();
        let now = Instant::now();
        let events = match (resumed, &batch) {
            (Some((mark, age)), _) => receiver.resume(mark, age, &definition, now),
            (None, Some(batch)) => receiver.take(batch, &definition, now),
            (None, None) => receiver.tick(&definition, now),
        };
        let had_problem = {
            let mut status = capture.received.lock();
            let had_problem = status.problem.is_some();
            receiver.update_status(&mut status, now);
            had_problem
        };
        let missing = capture.report().errors.get(PREREQUISITE_ERRORS).copied().unwrap_or(0);
        match receiver.problem() {
            None => earlier_refusals = missing,
            Some(problem) if !had_problem && !capture.is_reading() => {
                tracing::warn!(origin = origin.name, "changes do not arrive: {problem}");
            }
            Some(_) => {}
        }
        if receiver.problem().is_some() != had_problem {
            // After a failover, they may lead to the old server, whose values no change would ever invalidate.
            origin.sql().pool.give_up_connections();
        }
        refusals.set(u32::try_from(missing.saturating_sub(earlier_refusals)).unwrap_or(u32::MAX));
        pass_on(origin, host, &receiver, events);
        if batch.is_some() {
            yield_now().await;
        } else {
            // The end of the wait is no failure.
            let _ = timeout(TICK, capture.has_batches.notified()).await;
        }
    }
}

/// Doubt begins before the events, and ends after them.
fn pass_on(origin: &Origin, host: &dyn Host, receiver: &FeedReceiver, events: Vec<ListenerEvent>) {
    let counts = &origin.counts;
    let is_lost = receiver.has_lost_changes() || events.iter().any(|event| matches!(event, ListenerEvent::Lost(_)));
    counts.is_only_delayed.store(!is_lost, Relaxed);
    if is_lost || receiver.problem().is_some() {
        counts.is_listening.store(false, Relaxed);
    }
    if (is_lost || receiver.is_overdue()) && !origin.is_overdue() {
        counts.overdue_since_ms.store(origin.now_ms().max(1), Relaxed);
    }
    for event in events {
        match &event {
            ListenerEvent::Lost(problem) if problem != NO_READER_YET => {
                tracing::warn!(origin = origin.name, "changes are lost, so all keys are stale: {problem}");
            }
            ListenerEvent::Proven { .. } => origin.sql().pool.give_up_connections(),
            _ => {}
        }
        host.follow(origin, event);
    }
    if receiver.problem().is_none() {
        counts.is_listening.store(true, Relaxed);
        counts.overdue_since_ms.store(0, Relaxed);
    }
}
