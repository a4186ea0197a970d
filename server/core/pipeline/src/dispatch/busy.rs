//! The few commands that run on a blocked worker. The others wait, or get `BUSY` once a script exceeds
//! `busy-reply-threshold`.

use super::Call;
use super::admission::Caller;
use super::route::CommandRoute;
use crate::{gate, transaction};
use larder_engine::command_info::CommandInfo;
use larder_engine::context::{Done, Outcome, REPLIED, Wait};
use larder_engine::row::Flags;
use larder_engine::session::{Session, SessionKind};
use larder_request::error_reply::{BUSY, ErrorReply};
use larder_request::reply::Reply;

/// The interval at which a blocked command checks again whether the long script has ended.
const BUSY_MS: u64 = 20;

/// Whether a command runs although a long one blocks its worker.
#[cold]
pub(super) fn passes_long_run(info: Option<&CommandInfo>, session: &Session) -> bool {
    if session.kind == SessionKind::Sentinel {
        return true;
    }
    info.is_some_and(|info| info.row.flags.contains(Flags::PASSES_LONG_RUN))
        && session.queue.is_none()
        && session.forwarding.as_ref().is_none_or(|forwarding| forwarding.is_idle())
}

impl Call<'_> {
    /// Runs a command that [passes a long one](passes_long_run). Those of `sentinel-port` always run this way: they need no
    /// data, so no state of the node's keys, disk or replication holds them up.
    #[cold]
    pub(super) fn run_beside_long_run(
        &self,
        info: &'static CommandInfo,
        session: &mut Session,
        reply: &mut Reply,
    ) -> Result<Outcome, ErrorReply> {
        if let CommandRoute::Wait(wait) = self.admit(Caller::BesideLongRun, info, session)? {
            return Ok(Ok(Done::Wait(wait)));
        }
        gate::subscriber(session.is_subscriber() && reply.protocol() == 2, info)?;
        if !info.row.flags.contains(Flags::SKIP_MONITOR) {
            self.show_to_monitors(info, session);
        }
        Ok(self.lock_and_run(info, session, reply))
    }

    /// Replies to a command while a script takes too long. Only commands with [`Flags::ALLOW_BUSY`] run.
    #[cold]
    pub(super) fn run_while_busy(
        &self,
        info: &'static CommandInfo,
        session: &mut Session,
        reply: &mut Reply,
    ) -> Result<Outcome, ErrorReply> {
        let flags = info.row.flags;
        gate::login(session.authenticated || !self.engine.users.need_login(), flags)?;
        if session.pending.blocked().is_some() {
            return Ok(Ok(Done::Wait(Wait::RetryAt(self.engine.clock.steady_ms() + BUSY_MS))));
        }
        // Another node sends the next command at once, which must not run in another database.
        let is_select_of_node = flags.contains(Flags::SELECTS_DATABASE) && !session.is_of_client();
        if !flags.contains(Flags::ALLOW_BUSY) && !is_select_of_node
            || !self.places.is_empty() && self.engine.cluster.is_on()
        {
            return Err(BUSY);
        }
        self.admit(Caller::Bystander, info, session)?;
        gate::subscriber(session.is_subscriber() && reply.protocol() == 2, info)?;
        if session.queue.is_some() && transaction::enqueue(info, self, session, reply)? {
            return Ok(REPLIED);
        }
        Ok(self.lock_and_run(info, session, reply))
    }
}
