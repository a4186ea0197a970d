//! The stream of a slot.
//!
//! A task of its own reads the connection, so that the server gets its answers while the consumer is busy. A short
//! queue lies between the two. While it is full the task stops reading, and the server keeps the rest of a transaction.

use super::pgoutput::{Decoder, TableNames, take_bytes};
use super::replication::{disconnected, failed, refused};
use super::slot::Slot;
use crate::error::{FailureKind, LoadError};
use crate::sql::log::{Commit, LogError, LogEvent, LogPosition, LogStream};
use crate::sql::postgres::{PostgresConnection, Wire, parse_refusal};
use bytes::Buf;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{MissedTickBehavior, interval};

/// The interval between status updates, which report the position and request a reply.
const TICK: Duration = Duration::from_secs(1);
/// After this many ticks without input, the link counts as cut. A busy server answers within half its `wal_sender_timeout`.
const SILENT_TICKS_MAX: u32 = 45;
/// After this many ticks with a full queue the stream ends, since its slot makes the server retain the log.
const STALLED_TICKS_MAX: u32 = 300;
/// The length of the queue. Each element has the events of one read from the socket.
const QUEUED_READS_MAX: usize = 4;
/// The server's clock counts from the year 2000.
const SERVER_EPOCH: Duration = Duration::from_secs(946_684_800);

/// Says that the server's sender was waiting for more while the log was flushed up to the end of a page.
///
/// That place is usually within a record of an open transaction. The sender stays before the record until its rest is
/// flushed, which can take many seconds. It has sent all commits nevertheless, so this is no lag.
#[derive(Clone, Copy, Default)]
pub(super) struct IdleSender {
    pub(super) flushed: u64,
    /// The sender may have been about to wake up. So the report counts only once it has really passed this place, for which
    /// a `CACHE.SYNC` may be waiting.
    pub(super) exact_end: u64,
}

type Events = Result<Vec<LogEvent>, LogError>;

pub(crate) struct PostgresStream {
    queue: mpsc::Receiver<Events>,
    current: std::vec::IntoIter<LogEvent>,
    task: JoinHandle<()>,
}

impl PostgresStream {
    pub(super) async fn start(
        mut connection: PostgresConnection,
        slot: &Slot,
        publication: &str,
        follower: Follower,
        idle_reports: watch::Receiver<IdleSender>,
    ) -> Result<PostgresStream, LogError> {
        let publication = publication.replace('"', "\"\"").replace('\'', "''");
        let options = format!("proto_version '1', publication_names '\"{publication}\"'");
        let start = format!("{:X}/{:X}", slot.start >> 32, slot.start as u32);
        let command = format!("START_REPLICATION SLOT {} LOGICAL {start} ({options})", slot.name);
        connection.rows(&command).await.map_err(failed)?;
        let wire = connection.into_wire();
        let (sender, queue) = mpsc::channel(QUEUED_READS_MAX);
        let task = tokio::spawn(async move {
            let Err(error) = forward(wire, follower, idle_reports, &sender).await;
            // The connection is closed by now, however long this waits.
            let _ = sender.send(Err(error)).await;
        });
        Ok(PostgresStream { queue, current: Vec::new().into_iter(), task })
    }
}

impl LogStream for PostgresStream {
    async fn next(&mut self) -> Result<LogEvent, LogError> {
        loop {
            if let Some(event) = self.current.next() {
                return Ok(event);
            }
            let events = self.queue.recv().await.ok_or_else(|| disconnected("the stream has ended"))?;
            self.current = events?.into_iter();
        }
    }
}

impl Drop for PostgresStream {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Reads the connection into the queue until something fails.
async fn forward(
    mut wire: Wire,
    mut follower: Follower,
    mut idle_reports: watch::Receiver<IdleSender>,
    queue: &mpsc::Sender<Events>,
) -> Result<Infallible, LogError> {
    let timed_out = |detail: &str| LogError::Failed(LoadError::new(FailureKind::Timeout, detail));
    let mut ticks = interval(TICK);
    // A pause of this process counts as one tick.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut waited_ticks = 0;
    loop {
        while let Some((tag, body)) = wire.take().map_err(failed)? {
            follower.accept(tag, body)?;
        }
        if std::mem::take(&mut follower.owes_status) {
            follower.report(&mut wire, false).await?;
        }
        let has_events = !follower.events.is_empty();
        let mut asks_for_answer = false;
        tokio::select! {
            permit = queue.reserve(), if has_events => {
                permit.map_err(disconnected)?.send(Ok(std::mem::take(&mut follower.events)));
                waited_ticks = 0;
            }
            filled = wire.fill(), if !has_events => {
                filled.map_err(failed)?;
                waited_ticks = 0;
            }
            Ok(()) = idle_reports.changed() => {
                follower.idle = *idle_reports.borrow_and_update();
                asks_for_answer = true;
            }
            _ = ticks.tick() => {
                waited_ticks += 1;
                asks_for_answer = true;
            }
        }
        if has_events && waited_ticks > STALLED_TICKS_MAX {
            return Err(timed_out("the node has not kept up with the stream"));
        }
        if !has_events && waited_ticks > SILENT_TICKS_MAX {
            return Err(timed_out("the replication connection is silent"));
        }
        if asks_for_answer {
            follower.report(&mut wire, true).await?;
        }
    }
}

/// Turns the messages of the replication protocol into events.
#[derive(Default)]
pub(super) struct Follower {
    decoder: Decoder,
    /// Whether loads run on a standby.
    is_for_standby: bool,
    /// For a lasting slot, up to where it may discard the log. A temporary one need keep nothing that was received.
    discardable: Option<Arc<AtomicU64>>,
    events: Vec<LogEvent>,
    /// The place up to which everything has been received.
    received: u64,
    idle: IdleSender,
    owes_status: bool,
}

impl Follower {
    pub(super) fn new(is_for_standby: bool, discardable: Option<Arc<AtomicU64>>, names: TableNames) -> Follower {
        Follower { decoder: Decoder::new(names), is_for_standby, discardable, ..Follower::default() }
    }

    fn accept(&mut self, tag: u8, body: &[u8]) -> Result<(), LogError> {
        match tag {
            b'd' => self.accept_data(body),
            b'E' => Err(match parse_refusal(body) {
                // The class of data exceptions. The server would fail at the same row again.
                refusal if refusal.code.starts_with("22") => {
                    LogError::Unreadable(format!("a row with the error {}", refusal.code))
                }
                refusal => refused(refusal, FailureKind::Disconnected),
            }),
            b'c' | b'C' => Err(disconnected("the server has ended the stream")),
            // A notice, or the new value of a setting.
            b'N' | b'S' => Ok(()),
            _ => Err(LogError::Unreadable(format!("'{}' in the stream", tag.escape_ascii()))),
        }
    }

    fn accept_data(&mut self, mut data: &[u8]) -> Result<(), LogError> {
        match data.try_get_u8()? {
            b'w' => {
                // Two positions and a time.
                take_bytes(&mut data, 24)?;
                match self.decoder.decode(data, &mut self.events)? {
                    Some(end) if end.has_changes => {
                        self.received = end.position;
                        let position = LogPosition(end.position.into());
                        self.events.push(LogEvent::Commit(Commit { position, id: end.id.to_string() }));
                    }
                    Some(end) => self.advance(end.position),
                    None => {}
                }
            }
            b'k' => {
                let sent = data.try_get_u64()?;
                let _time = data.try_get_u64()?;
                self.owes_status |= data.try_get_u8()? != 0;
                if !self.decoder.is_in_transaction() {
                    self.advance(sent);
                    if sent >= self.idle.exact_end && self.idle.flushed > self.received {
                        let flushed = std::mem::take(&mut self.idle).flushed;
                        self.events.push(LogEvent::Progress(LogPosition(flushed.into())));
                    }
                }
            }
            tag => return Err(LogError::Unreadable(format!("'{}' in the stream's data", tag.escape_ascii()))),
        }
        Ok(())
    }

    /// Passes a part of the log without changed rows. It may have changed the schema, so a standby has to replay it, too.
    fn advance(&mut self, end: u64) {
        if end > self.received {
            self.received = end;
            let position = LogPosition(end.into());
            self.events.push(if self.is_for_standby {
                LogEvent::Commit(Commit { position, id: String::new() })
            } else {
                LogEvent::Progress(position)
            });
        }
    }

    async fn report(&self, wire: &mut Wire, asks_for_answer: bool) -> Result<(), LogError> {
        let mut flushed = self.received;
        if let Some(discardable) = &self.discardable {
            wire.send(b"d", &self.status(discardable.load(Relaxed), false)).await.map_err(failed)?;
            // A server that shuts down waits until all is flushed. Without that position, it is content with what is written.
            flushed = 0;
        }
        wire.send(b"d", &self.status(flushed, asks_for_answer)).await.map_err(failed)
    }

    fn status(&self, flushed: u64, asks_for_answer: bool) -> Vec<u8> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(SERVER_EPOCH);
        let mut status = vec![b'r'];
        for number in [self.received, flushed, flushed, now.as_micros() as u64] {
            status.extend_from_slice(&number.to_be_bytes());
        }
        status.push(u8::from(asks_for_answer));
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keepalive(follower: &mut Follower, sent: u64) -> String {
        let mut body = vec![b'k'];
        body.extend(sent.to_be_bytes().into_iter().chain([0; 9]));
        follower.accept(b'd', &body).unwrap();
        format!("{:?}", std::mem::take(&mut follower.events))
    }

    #[test]
    fn keepalives_between_transactions_are_progress() {
        let mut follower = Follower::default();
        assert_eq!(keepalive(&mut follower, 100), "[Progress(LogPosition(100))]");
        assert_eq!(keepalive(&mut follower, 100), "[]");
        let mut begin = vec![b'w'];
        begin.extend([0; 24].into_iter().chain(*b"B").chain([0; 20]));
        follower.accept(b'd', &begin).unwrap();
        assert_eq!(keepalive(&mut follower, 200), "[]");
    }

    #[test]
    fn progress_passes_the_fence_of_a_standby() {
        assert!(keepalive(&mut Follower::new(true, None, TableNames::default()), 100).starts_with("[Commit("));
    }

    #[test]
    fn an_idle_sender_has_reached_the_flushed_page_but_skips_no_marker() {
        let mut follower = Follower { received: 100, ..Follower::default() };
        follower.idle = IdleSender { flushed: 8192, exact_end: 200 };
        assert_eq!(keepalive(&mut follower, 100), "[]");
        assert_eq!(keepalive(&mut follower, 200), "[Progress(LogPosition(200)), Progress(LogPosition(8192))]");
        assert_eq!(follower.received, 200);
    }

    #[test]
    fn unknown_messages_are_errors() {
        for (tag, body) in [(b'?', "k"), (b'd', "?"), (b'd', "k")] {
            assert!(matches!(Follower::default().accept(tag, body.as_bytes()), Err(LogError::Unreadable(_))));
        }
    }
}
