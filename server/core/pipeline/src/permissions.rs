//! The gate `Permissions`: checks a call against the rules of its user, records denials, and words them for each caller.

use super::dispatch::Call;
use super::dispatch::admission::Caller;
use larder_commands::acl::record_denial;
use larder_engine::acl::{Denial, DenialContext, User};
use larder_engine::command_info::CommandInfo;
use larder_engine::row::{CommandGroup, Flags};
use larder_engine::session::{Session, SessionKind};
use larder_request::error_reply::ErrorReply;

impl Call<'_> {
    /// Whether the connection's user may run the command.
    #[inline]
    pub fn is_permitted(&self, info: &CommandInfo, session: &Session) -> bool {
        !session.is_restricted() || session.user.check(info, self.words, session.db).is_ok()
    }

    /// Checks the permissions of the connection's user, and records a denial.
    pub(crate) fn check_permissions(
        &self,
        caller: Caller<'_>,
        info: &CommandInfo,
        session: &Session,
    ) -> Result<(), ErrorReply> {
        // For memcached clients, `PING` stands for commands without effect, such as `version`.
        let is_filler = session.kind == SessionKind::Memcached && info.row.group == CommandGroup::Connection;
        // Every user needs to find the primary, and `sentinel-port` offers nothing else.
        if !session.is_restricted() || is_filler || session.kind == SessionKind::Sentinel {
            return Ok(());
        }
        let (context, db) = match caller {
            Caller::Transaction { db } => (DenialContext::Transaction, db),
            Caller::Script(_) => (DenialContext::Script, session.db),
            _ if session.queue.is_none() => (DenialContext::TopLevel, session.db),
            _ if info.row.flags.contains(Flags::NOT_QUEUED) => (DenialContext::Transaction, session.db),
            _ => (DenialContext::Transaction, session.next_db()),
        };
        // A forwarding node selects the database of each command, which is then checked there.
        if context == DenialContext::TopLevel
            && session.is_forwarder()
            && info.row.flags.contains(Flags::SELECTS_DATABASE)
        {
            return Ok(());
        }
        let Err(denial) = session.user.check(info, self.words, db) else { return Ok(()) };
        if !info.row.flags.contains(Flags::SKIP_ACL_LOG) {
            record_denial(self.engine, &session.client, (&session.user.name, denial), context, (info, self.words));
        }
        Err(match caller {
            Caller::Transaction { .. } => text_at_exec(denial),
            Caller::Script(_) => text(denial, info, &session.user, "ERR ACL failure in script: "),
            _ => text(denial, info, &session.user, "NOPERM "),
        })
    }
}

fn text_at_exec(denial: Denial) -> ErrorReply {
    let why = match denial {
        Denial::Command => "no permission to execute the command or subcommand",
        Denial::Database(_) => "no permission to access the database",
        Denial::Key(_) => "no permission to touch the specified keys",
        Denial::Channel(_) => "no permission to access one of the channels used as arguments",
    };
    ErrorReply::owned(format!(
        "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command \
         is no longer allowed for the following reason: {why}"
    ))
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
