//! Measures how long commands take.

use super::Call;
use larder_base::ticks::Ticks;
use larder_engine::Engine;
use larder_engine::command_info::CommandInfo;
use larder_engine::session::{Session, SessionKind};

/// Measures calls of one command together, since reading the clock takes a twentieth of a short command's time.
///
/// The time is divided equally among the calls. Only commands with constant time, short requests and short replies are
/// measured together. If a threshold is low enough to need exact times, each call is measured alone.
pub struct CommandTimer {
    since: Ticks,
    info: Option<&'static CommandInfo>,
    calls: u64,
    /// Whether the request is short and the next one is for the same command.
    pub continues: bool,
}

/// The maximum number of calls to measure together.
const TOGETHER_MAX: u64 = 16;

/// The maximum size in bytes of a short request or reply.
pub const BRIEF_MAX: usize = 1024;

/// With a slow log or latency threshold below this, each call is measured alone.
const ALONE_BELOW_NANOS: u64 = 1_000_000;

impl CommandTimer {
    pub fn new() -> CommandTimer {
        CommandTimer { since: Ticks::now(), info: None, calls: 0, continues: false }
    }

    /// Adds a call whose time is still to be recorded.
    #[inline]
    pub fn add(&mut self, info: &'static CommandInfo) {
        self.info = Some(info);
        self.calls += 1;
    }

    /// Whether there are calls whose time is still to be recorded.
    pub fn has_calls(&self) -> bool {
        self.calls > 0
    }

    /// Whether the next call can be measured together with those so far.
    #[inline]
    pub fn can_defer(&self, info: &'static CommandInfo, engine: &Engine, reply_len: usize) -> bool {
        self.continues && reply_len <= BRIEF_MAX && info.is_cheap && !self.is_due(engine)
    }

    /// Whether the time of the calls so far must be recorded now.
    #[inline]
    pub fn is_due(&self, engine: &Engine) -> bool {
        self.calls >= TOGETHER_MAX || engine.tuning.slow_nanos() < ALONE_BELOW_NANOS
    }

    /// Reads the clock and divides the time among the calls. Returns the total time in nanoseconds.
    #[inline]
    pub fn account(&mut self, engine: &Engine, session: &Session) -> u64 {
        self.account_except(0, engine, session)
    }

    /// Like [`CommandTimer::account`], but leaves this many of the calls out of the latency histogram.
    #[inline]
    pub fn account_except(&mut self, left_out: u64, engine: &Engine, session: &Session) -> u64 {
        let now = Ticks::now();
        let nanos = now.nanos_since(self.since);
        self.since = now;
        let calls = std::mem::take(&mut self.calls);
        let Some(info) = self.info.take().filter(|_| calls > 0) else {
            return 0;
        };
        let stats = engine.stats.worker(session.worker);
        stats.commands.add(calls);
        session.client.commands.add(calls);
        // The old owner of a moving slot has counted these writes. Summed over a cluster, each call counts once.
        if matches!(session.kind, SessionKind::SlotImport) {
            return nanos;
        }
        let counters = stats.of(info.stats_index);
        counters.calls.add(calls);
        counters.nanos.add(nanos);
        if engine.tuning.tracks_latency() {
            counters.add_latency(nanos / calls, calls - left_out);
        }
        nanos
    }
}

impl Call<'_> {
    /// Accounts for the time of a counted command, or defers that to the next one.
    #[inline]
    pub(super) fn time(
        &self,
        info: &'static CommandInfo,
        reply_len: usize,
        session: &Session,
        timer: &mut CommandTimer,
    ) {
        if !timer.can_defer(info, self.engine, reply_len) {
            self.account(info, session, timer);
            self.log_if_large(info, session, reply_len);
        }
    }

    /// Accounts for the time of all commands since the last call. This is the last of them.
    pub(super) fn account(&self, info: &'static CommandInfo, session: &Session, timer: &mut CommandTimer) {
        let nanos = timer.account(self.engine, session);
        if nanos >= self.engine.tuning.slow_nanos() {
            self.record_slow_command(info, session, nanos);
        }
    }
}
