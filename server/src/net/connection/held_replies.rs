//! Replies that are inserted or released later: those of other nodes, and those that wait for replicas or the disk.

use super::{Connection, NextAction};
use larder_engine::Engine;
use larder_engine::forwarding::ForwardOutcome;
use larder_engine::replication::{AckWaiter, AcksNeeded, AwaitedAcks, DiskWait, HeldReply};
use larder_operations::aof;
use larder_pipeline::dispatch::read_waits::record_forwarded_reads;

/// How long a stopping node keeps trying to forward a command. It learns of no new primary any more.
const STOP_RETRY_MS: u64 = 500;

/// How long a reply waits beyond its timeout while only a minority lacks its data, and how often it checks that. The cluster
/// takes about three seconds to give up on a replica that hangs.
const MINORITY_WAIT_MS: u64 = 3500;
const MINORITY_CHECK_MS: u64 = 100;

/// When a held reply is rejected, or this is to be asked again.
fn deadline_ms(hold: &HeldReply, engine: &Engine, now_ms: u64) -> u64 {
    let is_overdue = now_ms >= hold.until_ms && now_ms - hold.until_ms < MINORITY_WAIT_MS;
    if is_overdue && engine.replication.awaits_only_minority(hold) { now_ms + MINORITY_CHECK_MS } else { hold.until_ms }
}

impl Connection {
    /// Whether a reply is held, or still owed by another node.
    #[inline]
    pub fn has_held_replies(&self) -> bool {
        !self.session.durable.held.is_empty() || self.first_forwarded().is_some()
    }

    /// Whether the connection has no output, and all that it waits for are results from other nodes. These wake it.
    pub fn only_awaits_other_nodes(&self) -> bool {
        self.reply.size() == 0
            && self.session.durable.held.is_empty()
            && self.session.forwarding.as_ref().is_some_and(|forwarding| forwarding.only_awaits_results())
    }

    /// What the first held reply needs of the append-only file.
    pub fn disk_wait(&self) -> DiskWait {
        self.session.durable.held.front().map_or(DiskWait::None, |hold| hold.disk)
    }

    /// Releases held replies whose writes are acknowledged or whose time is over, and inserts replies from
    /// other nodes.
    ///
    /// Returns when to call this again (on the clock of `Clock::steady_ms`), if replies remain. The connection is
    /// woken if something happens earlier.
    pub fn release(&mut self, engine: &Engine) -> Option<u64> {
        let now_ms = engine.clock.steady_ms();
        match (self.insert_forwarded_replies(engine, now_ms), self.release_held(engine, now_ms)) {
            (Some(one), Some(other)) => Some(one.min(other)),
            (one, other) => one.or(other),
        }
    }

    /// Inserts the replies of other nodes, up to the first missing one. Returns when to check again.
    fn insert_forwarded_replies(&mut self, engine: &Engine, now_ms: u64) -> Option<u64> {
        let client = self.session.client.clone();
        let forwarding = self.session.forwarding.as_mut().filter(|forwarding| !forwarding.is_idle())?;
        let view = engine.cluster.view();
        if engine.is_stopping() {
            forwarding.limit_retries(now_ms + STOP_RETRY_MS);
            forwarding.withdraw_blocked();
        }
        let pool_waits = &engine.key_watchers.pool_waits;
        let mut again_ms = forwarding.poll(&view, &client, now_ms);
        if !self.session.leases.is_shared && forwarding.yield_to_pool(&engine.clients, &client, pool_waits, now_ms) {
            again_ms = forwarding.poll(&view, &client, now_ms);
        }
        let mut replies = Vec::new();
        let note_wait = |key: &[u8], millis| {
            engine.rules.with_rule(key, |rule| rule.counts.record_wait(millis));
        };
        while let Some((at, outcome)) = forwarding.take_finished(&view, &client, pool_waits, now_ms, note_wait) {
            match outcome {
                ForwardOutcome::Reply(reply) => {
                    if forwarding.is_last_reply(&reply) {
                        self.next_action = NextAction::Close;
                    }
                    replies.push((at, reply));
                }
                ForwardOutcome::Withdrawn => self.next_action = NextAction::Close,
                ForwardOutcome::Lost if client.kill() => tracing::info!(
                    client = client.id,
                    "closed: the connection to another node broke, and that node may have run the client's command"
                ),
                ForwardOutcome::Lost => {}
            }
        }
        forwarding.shift(0, replies.iter().map(|(_, reply)| reply.len() as isize).sum());
        let (is_idle, selected_db) = (forwarding.is_idle(), forwarding.take_selected_db());
        if let Some(db) = selected_db {
            self.session.select(db);
        }
        self.insert_replies(&replies);
        record_forwarded_reads(engine, &mut self.session);
        if is_idle { None } else { Some(again_ms.unwrap_or(u64::MAX)) }
    }

    /// Inserts replies into the output at their offsets. The bytes behind them are copied only once.
    pub(super) fn insert_replies(&mut self, replies: &[(usize, Vec<u8>)]) {
        let (Some((first, _)), out) = (replies.first(), &mut self.reply.out) else { return };
        let rest = out.split_off(*first);
        out.reserve(rest.len() + replies.iter().map(|(_, reply)| reply.len()).sum::<usize>());
        let mut copied = 0;
        for (at, reply) in replies {
            out.extend_from_slice(&rest[copied..at - first]);
            copied = at - first;
            out.extend_from_slice(reply);
        }
        out.extend_from_slice(&rest[copied..]);
        replies.iter().rev().for_each(|(at, reply)| self.reply.move_long(*at, reply.len() as isize));
        for hold in &mut self.session.durable.held {
            let by: usize = replies.iter().take_while(|(at, _)| *at <= hold.from).map(|(_, reply)| reply.len()).sum();
            (hold.from, hold.to) = (hold.from + by, hold.to + by);
        }
    }

    /// Like [`Connection::release`], without the replies of other nodes.
    pub fn release_held(&mut self, engine: &Engine, now_ms: u64) -> Option<u64> {
        while let Some(hold) = self.session.durable.held.front() {
            if matches!(hold.disk, DiskWait::Written(_)) && !engine.replication.is_on_disk(hold.disk) {
                aof::write_at_once(engine);
            }
            let until_ms = deadline_ms(hold, engine, now_ms);
            let is_due = engine.replication.may_send(hold);
            if !is_due && now_ms < until_ms && !engine.replication.is_superseded(hold) {
                let needed = hold.needed();
                // A read may show older data than the write before it.
                let last = self.session.durable.held.back().map_or(0, |last| last.mark.offset).max(hold.mark.offset);
                let client = self.session.client.clone();
                if !engine.replication.wait_for_disk(&client, hold.disk) {
                    if engine.replication.has_aof_failed() {
                        tracing::debug!(client = client.id, "closed: its writes cannot reach the append-only file");
                        client.kill();
                    }
                    return Some(until_ms);
                }
                if !engine.replication.wait_until_sent(&client, hold.sent) {
                    return Some(until_ms);
                }
                if needed == AcksNeeded::Disk {
                    continue;
                }
                let waiting = AckWaiter { client, offset: last, needed };
                if engine.replication.wait_for_acks(waiting) {
                    continue;
                }
                return Some(until_ms);
            }
            let Some(hold) = self.session.durable.held.pop_front() else { break };
            if !is_due {
                self.reject_held_reply(&hold, engine);
            }
        }
        match self.session.pending.acks() {
            // A connection has one wait for acknowledgements, which a `WAIT` behind these replies now gets back.
            Some(&AwaitedAcks { offset, needed, .. }) => {
                engine.replication.wait_for_acks(AckWaiter { client: self.session.client.clone(), offset, needed });
            }
            None => engine.replication.cancel_ack_wait(self.session.client.id),
        }
        None
    }

    /// Replaces a held reply by an error, because too few replicas have acknowledged its write or the data that
    /// it shows.
    pub(super) fn reject_held_reply(&mut self, hold: &HeldReply, engine: &Engine) {
        let what = match (hold.is_cluster_wide, hold.is_read) {
            (true, _) => "A replica in sync has not confirmed it",
            (_, true) => "The data that was read may still be lost",
            _ => "Only the primary has the write",
        };
        let name = hold.durability_name();
        let why = match engine.replication.is_superseded(hold) {
            true => format!("this node stopped being the primary before durability {name} was reached"),
            false => {
                format!("durability {name} was not reached within {} ms", engine.replication.durability_timeout_ms())
            }
        };
        let text = format!("-NOTDURABLE {what}: {why}\r\n");
        self.reply.replace(hold.from, hold.to, text.as_bytes());
        engine.stats.error("NOTDURABLE".into());
        let (old, new) = (hold.to - hold.from, text.len());
        self.shift_forwarded(hold.to, new as isize - old as isize);
        self.session.durable.held.iter_mut().for_each(|later| {
            (later.from, later.to) = (later.from + new - old, later.to + new - old);
        });
    }

    /// Moves the output offsets of replies that other nodes still owe, if they are at least `from`.
    pub(super) fn shift_forwarded(&mut self, from: usize, by: isize) {
        if let Some(forwarding) = &mut self.session.forwarding {
            forwarding.shift(from, by);
        }
    }
}
