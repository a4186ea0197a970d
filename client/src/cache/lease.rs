//! Leases of Larder, which let one process load a key.
//!
//! Each lease is owned by a task, which requests it, renews it and releases it. Nothing cancels that task. The loader only
//! has a [`Lease`] as its handle, so the lease is released wherever the loader stops, even before the grant has arrived.

use super::load::LoadReason;
use super::server::CacheServer;
use super::single_flight::LostLease;
use crate::command::cmd;
use crate::error::Error;
use crate::from_reply::FromReply;
use crate::io::{self, oneshot};
use crate::node_health::Feature;
use crate::resp::{Bytes, Reply};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long a process that hangs can hold up the others.
const LEASE_TIME: Duration = Duration::from_secs(2);

/// A load of many keys has longer leases, so that it sends at most a thousand renewals a second.
const LEASE_TIME_PER_KEY: Duration = Duration::from_millis(4);
const RENEWALS_PER_LEASE_TIME: u32 = 4;

/// The longest lease that a server grants.
const LEASE_MS_MAX: u128 = 86_400_000;

pub(super) struct LeaseTerms {
    pub(super) reason: LoadReason,
    /// How many keys are loaded together.
    pub(super) keys: usize,
    /// For how long the lease is renewed.
    pub(super) time_max: Duration,
    pub(super) on_loss: LostLease,
    /// The tags that the value will have. Their invalidation ends the lease.
    pub(super) tags: Arc<[String]>,
}

/// When a lease could last not be renewed in time, and for how long. A loader that blocks its runtime needs longer leases,
/// or processes take them from each other and no value is ever stored.
#[derive(Default)]
pub(super) struct LastStall(Mutex<Option<(Instant, Duration)>>);

impl LastStall {
    fn note(&self, length: Duration) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), length));
    }

    fn recent(&self) -> Duration {
        const AGE_MAX: Duration = Duration::from_secs(600);
        let stall = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        stall.filter(|(at, _)| at.elapsed() < AGE_MAX).map_or(Duration::ZERO, |(_, length)| length)
    }
}

fn millis(time: Duration) -> u64 {
    time.as_millis().clamp(1, LEASE_MS_MAX) as u64
}

/// The right to fill a key. Dropping it releases the lease.
pub(super) struct Lease {
    pub(super) token: u64,
    ended: oneshot::Sender<()>,
}

impl Lease {
    /// The server has ended the lease, so it needs no release.
    pub(super) fn mark_ended(self) {
        let _ = self.ended.send(());
    }
}

/// The reply of `CACHE.GET`.
pub(super) enum LeaseReply {
    Hit(Bytes),
    Negative,
    Stale(Bytes),
    /// It may come with a stale value.
    Granted(Lease, Option<Bytes>),
    Wait,
    Miss,
}

impl CacheServer {
    pub(super) async fn request_lease(self: &Arc<Self>, key: &Bytes, terms: LeaseTerms) -> Result<LeaseReply, Error> {
        self.check(key)?;
        let (caller, reply) = oneshot::channel();
        let sent_at = Instant::now();
        self.client().dialer.spawn(Arc::clone(self).own_lease(key.clone(), terms, caller));
        let reply = io::race(reply, async { Ok(Err(self.breakers.wait_for_outage(key).await.cause)) });
        let silent = async {
            let error = self.silence.wait(&self.breakers.route(Some(key)).node, key, sent_at).await;
            self.breakers.open(key, sent_at, error.clone());
            Ok(Err(error))
        };
        io::race(reply, silent).await.unwrap_or(Err(Error::TimedOut { may_have_run: true }))
    }

    pub(super) async fn is_held(&self, key: &Bytes, lease: &Lease) -> bool {
        let renewed = self.try_run([cmd("CACHE.RENEW").key(key).arg((lease.token, millis(LEASE_TIME)))]).await;
        renewed.is_ok_and(|renewed| renewed.replies == [Reply::Int(1)])
    }

    /// Ends a lease without a value. Returns the stale one, if it may be served.
    pub(super) async fn fail_lease(&self, key: &Bytes, lease: Lease) -> Option<Bytes> {
        let [reply] = self.try_run([cmd("CACHE.FAIL").key(key).arg((lease.token, "GET"))]).await.ok()?.replies;
        lease.mark_ended();
        Option::from_reply(reply).ok()?
    }

    async fn own_lease(
        self: Arc<Self>,
        key: Bytes,
        terms: LeaseTerms,
        caller: oneshot::Sender<Result<LeaseReply, Error>>,
    ) {
        let LeaseTerms { reason, keys, time_max, on_loss, tags } = terms;
        let mode = if reason == LoadReason::Miss { "LEASE" } else { "REFRESH" };
        let time = (LEASE_TIME_PER_KEY * keys as u32).max(2 * self.last_stall.recent()).min(time_max).max(LEASE_TIME);
        let time_ms = millis(if self.health(&key).has(Feature::Renewals) { time } else { time_max });
        let (ended, mut end) = oneshot::channel();
        let reply = self.run_in_background(cmd("CACHE.GET").key(&key).arg((mode, time_ms))).await;
        let reply = reply.and_then(|reply| parse(reply, ended));
        let token = if let Ok(LeaseReply::Granted(lease, _)) = &reply { Some(lease.token) } else { None };
        drop(caller.send(reply));
        let Some(token) = token else { return };
        let granted_at = Instant::now();
        if !tags.is_empty() {
            // If this is lost, the server still checks the tags of the fill.
            let renewal = cmd("CACHE.RENEW").key(&key).arg((token, time_ms, "TAGS", tags.len(), &*tags));
            let _ = self.run_in_background(renewal).await;
        }
        loop {
            let since = Instant::now();
            let end = io::with_deadline(since + time / RENEWALS_PER_LEASE_TIME, &mut end).await;
            if since.elapsed() >= time {
                self.last_stall.note(since.elapsed());
            }
            match end {
                Some(Ok(())) => return,
                Some(Err(_)) => break,
                None if granted_at.elapsed() >= time_max || on_loss.borrow().is_some() => {}
                None => {
                    if self.renew(&key, token, millis(time)).await == Some(false) {
                        on_loss.send_replace(Some(granted_at));
                    }
                }
            }
        }
        self.renew(&key, token, 0).await;
        if !self.health(&key).has(Feature::Renewals) {
            let _ = self.run_in_background(cmd("CACHE.FAIL").key(&key).arg(token)).await;
        }
    }

    /// Returns whether the lease was still held, if the server has said so. It ends the leases of a lost connection itself.
    async fn renew(&self, key: &Bytes, token: u64, time_ms: u64) -> Option<bool> {
        if !self.health(key).has(Feature::Renewals) {
            return None;
        }
        let reply = self.run_in_background(cmd("CACHE.RENEW").key(key).arg((token, time_ms))).await;
        if reply.as_ref().is_err_and(|error| matches!(error.code(), Some("ERR" | "NOPERM"))) {
            self.health(key).note_refused(Feature::Renewals);
        }
        reply.and_then(bool::from_reply).ok()
    }
}

fn parse(reply: Reply, ended: oneshot::Sender<()>) -> Result<LeaseReply, Error> {
    let mut fields = HashMap::<Bytes, Reply>::from_reply(reply)?;
    let mut take = |name: &str| fields.remove(name.as_bytes()).unwrap_or(Reply::Null);
    Ok(match (&*Bytes::from_reply(take("status"))?, Option::from_reply(take("value"))?) {
        (b"hit", Some(value)) => LeaseReply::Hit(value),
        (b"negative", _) => LeaseReply::Negative,
        (b"stale", Some(value)) => LeaseReply::Stale(value),
        (b"lease", stale) => LeaseReply::Granted(Lease { token: u64::from_reply(take("token"))?, ended }, stale),
        (b"wait", _) => LeaseReply::Wait,
        _ => LeaseReply::Miss,
    })
}
