//! What becomes of a connection's requests when its input ends.
//!
//! The client may have closed only its sending direction, so every command that has run gets its reply. Commands that have
//! not run yet depend on when the input ends:
//!
//! * Directly behind the requests: they run, up to one that blocks. As in Redis, that one has no reply. Reads neither
//!   wait for a lease nor count as its loaders.
//! * After the client has waited in silence: it has given up, and none runs. A late write could undo what the client has
//!   written since.
//! * After it has kept sending without getting a reply: it may be a long pipeline, or many callers who have given up. The
//!   commands run, up to one that a node refuses or holds.

use super::{Connection, NextAction};
use larder_engine::Engine;
use larder_engine::blocking::BlockedOn;
use larder_engine::session::ReplyMode;
use larder_pipeline::maintenance;

/// A client that closes after waiting longer for a reply may have given up.
const GIVING_UP_MS: u64 = 50;

/// A time in which a client has got no reply. Times are those of `Clock::now_ms`.
#[derive(Clone, Copy, Debug)]
pub struct ReplyWait {
    since_ms: u64,
    /// Since when the node has been ready for input, and none has come.
    silent_since_ms: Option<u64>,
    longest_silence_ms: u64,
}

impl ReplyWait {
    pub fn new(now_ms: u64) -> ReplyWait {
        ReplyWait { since_ms: now_ms, silent_since_ms: None, longest_silence_ms: 0 }
    }

    pub fn note_silence(&mut self, now_ms: u64) {
        self.silent_since_ms.get_or_insert(now_ms);
    }

    /// Notes input, or its end.
    pub fn end_silence(&mut self, now_ms: u64) {
        if let Some(since_ms) = self.silent_since_ms.take() {
            self.longest_silence_ms = self.longest_silence_ms.max(now_ms.saturating_sub(since_ms));
        }
    }
}

impl Connection {
    /// Takes the end of the input, which came during this wait. The owner of the socket calls this whenever it would read.
    /// Returns whether that has ended the wait of a command, so that replies may be ready.
    pub fn end_input(&mut self, engine: &Engine, wait: Option<ReplyWait>) -> bool {
        let now_ms = engine.clock.now_ms();
        let mut wait = wait.unwrap_or(ReplyWait::new(now_ms));
        wait.end_silence(now_ms);
        let has_waited = now_ms.saturating_sub(wait.since_ms) > GIVING_UP_MS;
        let is_held = matches!(self.next_action, NextAction::Wait { is_woken: false, .. }) && !self.has_backpressure();
        let has_given_up = wait.longest_silence_ms > GIVING_UP_MS || has_waited && is_held;
        self.session.leases.has_input_ended = true;
        let mut has_ended_wait = false;
        if let Some(forwarding) = &mut self.session.forwarding {
            if has_waited {
                forwarding.stop_retries(engine.clock.steady_ms());
            }
            if has_given_up {
                forwarding.withdraw();
            }
            has_ended_wait = forwarding.end_input();
        }
        let blocked = self.session.pending.blocked();
        let next_action = if has_given_up {
            NextAction::Close
        } else if blocked.is_some_and(|blocked| blocked.blocked_on == BlockedOn::Value) {
            // The read runs again, now without a lease.
            NextAction::Run
        } else if self.may_wait_long(engine) {
            NextAction::Close
        } else {
            return has_ended_wait;
        };
        if blocked.is_some_and(|blocked| !blocked.end_unless_served()) {
            return has_ended_wait;
        }
        let _pass = engine.barrier.enter(self.session.worker);
        maintenance::abandon_pending(engine, &mut self.session);
        self.next_action = next_action;
        true
    }

    /// Whether the client expects a reply that is not ready.
    #[inline]
    pub fn keeps_client_waiting(&self) -> bool {
        (self.has_held_replies() || matches!(self.next_action, NextAction::Wait { .. }))
            && self.output().is_empty()
            && self.session.replies == ReplyMode::On
    }

    /// Whether the current command waits on this node for data, replicas, its user's limits or the end of `CLIENT PAUSE`.
    fn may_wait_long(&self, engine: &Engine) -> bool {
        if self.next_action == NextAction::Read || self.session.awaits_forwarded() {
            return false;
        }
        let is_paused = engine.clients.paused().is_some() && !engine.clients.holds_writes();
        let is_over_limit = self.session.quota.as_ref().is_some_and(|quota| quota.delayed_bytes().is_some());
        self.session.client.is_blocked() || is_paused || is_over_limit
    }
}
