//! Checks the permissions of users on every path: before a command runs or is queued, when `EXEC` runs it, for each command
//! of a script, and when a blocked command runs again.

use super::dispatch::Call;
use larder_commands::acl::record_denial;
use larder_engine::acl::{Denial, DenialContext, User};
use larder_engine::command_info::CommandInfo;
use larder_engine::session::Session;
use larder_engine::transaction::TransactionQueue;
use larder_request::error_reply::ErrorReply;

impl Call<'_> {
    /// Whether the connection's user may run the command.
    #[inline]
    pub fn is_permitted(&self, info: &CommandInfo, session: &Session) -> bool {
        !session.is_restricted() || session.user.check(info, self.words, session.db).is_ok()
    }

    /// Checks the permissions of the connection's user, and records a denial.
    ///
    /// # Errors
    ///
    /// What is denied, in Redis's words.
    pub fn check_permissions(&self, info: &CommandInfo, session: &Session) -> Result<(), ErrorReply> {
        let context = if session.queue.is_some() { DenialContext::Transaction } else { DenialContext::TopLevel };
        let checked = self.find_denial(info, session, context);
        checked.map_or(Ok(()), |denial| Err(text(denial, info, &session.user, "NOPERM ")))
    }

    /// Checks a command that a script calls.
    ///
    /// # Errors
    ///
    /// What is denied, in Redis's words.
    pub fn check_permissions_in_script(&self, info: &CommandInfo, session: &Session) -> Result<(), ErrorReply> {
        let checked = self.find_denial(info, session, DenialContext::Script);
        checked.map_or(Ok(()), |denial| Err(text(denial, info, &session.user, "ERR ACL failure in script: ")))
    }

    /// Checks a queued command when `EXEC` runs it, since the permissions may have changed.
    ///
    /// # Errors
    ///
    /// What is denied, in Redis's words.
    pub fn check_permissions_in_exec(&self, info: &CommandInfo, session: &Session) -> Result<(), ErrorReply> {
        let Some(denial) = self.find_denial(info, session, DenialContext::Transaction) else { return Ok(()) };
        let why = match denial {
            Denial::Command => "no permission to execute the command or subcommand",
            Denial::Database(_) => "no permission to access the database",
            Denial::Key(_) => "no permission to touch the specified keys",
            Denial::Channel(_) => "no permission to access one of the channels used as arguments",
        };
        Err(ErrorReply::owned(format!(
            "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command \
             is no longer allowed for the following reason: {why}"
        )))
    }

    /// Checks all queued commands before another node runs them.
    ///
    /// # Errors
    ///
    /// What is denied.
    pub fn check_permissions_of_queue(&self, queue: &TransactionQueue, session: &Session) -> Result<(), ErrorReply> {
        queue.requests.iter().try_for_each(|request| {
            let call = Call { words: queue.words(request), ..*self };
            call.check_permissions_in_exec(request.info, session)
        })
    }

    fn find_denial(&self, info: &CommandInfo, session: &Session, context: DenialContext) -> Option<Denial> {
        if !session.is_restricted() {
            return None;
        }
        let denial = session.user.check(info, self.words, session.db).err()?;
        record_denial(self.engine, &session.client, (&session.user.name, denial), context, (info, self.words));
        Some(denial)
    }
}

fn text(denial: Denial, info: &CommandInfo, user: &User, head: &str) -> ErrorReply {
    ErrorReply::owned(match denial {
        Denial::Command => {
            let user = String::from_utf8_lossy(&user.name);
            format!("{head}User {user} has no permissions to run the '{}' command", info.name)
        }
        Denial::Database(_) => format!("{head}No permissions to access database"),
        Denial::Key(_) => format!("{head}No permissions to access a key"),
        Denial::Channel(_) => format!("{head}No permissions to access a channel"),
    })
}
