//! The requests that a new connection starts with, and the evaluation of their replies.
//!
//! `HELLO` comes first, normally with RESP3. If the server does not know it, the handshake is repeated without it, in
//! RESP2.

use crate::command::{Cmd, cmd};
use crate::error::{Error, ErrorReply};
use crate::from_reply::FromReply;
use crate::options::{Address, Options, Reads};
use crate::resp::Reply;
use std::collections::HashMap;

/// A request of the handshake.
pub(crate) struct HandshakeCommand {
    pub(crate) request: Cmd,
    kind: HandshakeCommandKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum HandshakeCommandKind {
    Hello,
    /// Only nodes of a cluster accept it.
    Cluster,
    /// Some servers do not know it, and the connection works without it.
    Optional,
    Required,
}

/// What the handshake revealed about the server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServerRole {
    pub(crate) is_cluster: bool,
    pub(crate) role: Role,
}

/// A server's part in replication.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Role {
    /// The server does not say, like some proxies.
    #[default]
    Unknown,
    Primary,
    Replica {
        primary: Option<Address>,
    },
}

impl Role {
    /// Reads the reply to `HELLO`, which does not name a replica's primary.
    pub(crate) fn from_hello(hello: Reply) -> Self {
        match role(hello).as_deref() {
            None => Self::Unknown,
            Some("master") => Self::Primary,
            Some(_) => Self::Replica { primary: None },
        }
    }
}

/// The requests of the handshake, which are sent together. `hello` is the protocol version for `HELLO`, if it is used.
pub(crate) fn steps(options: &Options, hello: Option<u8>) -> Vec<HandshakeCommand> {
    let mut steps = Vec::with_capacity(8);
    let mut add = |kind, request| steps.push(HandshakeCommand { request, kind });
    let user = options.user.as_deref();
    let login = options.password.as_deref().map(|password| (user.unwrap_or("default"), password));
    if let Some(version) = hello {
        add(HandshakeCommandKind::Hello, cmd("HELLO").arg(version).arg(login.map(|login| ("AUTH", login))));
    } else if let Some((_, password)) = login {
        // Servers without ACL users accept only a password.
        add(HandshakeCommandKind::Required, cmd("AUTH").arg(user).arg(password));
    }
    add(HandshakeCommandKind::Optional, cmd("CLIENT SETINFO").arg(("LIB-NAME", "larder-client")));
    add(HandshakeCommandKind::Optional, cmd("CLIENT SETINFO").arg(("LIB-VER", env!("CARGO_PKG_VERSION"))));
    if let Some(name) = &options.name {
        add(HandshakeCommandKind::Required, cmd("CLIENT SETNAME").arg(name));
    }
    if options.database != 0 {
        add(HandshakeCommandKind::Required, cmd("SELECT").arg(options.database));
    }
    // Only the node of a cluster accepts these.
    add(
        HandshakeCommandKind::Cluster,
        if options.reads == Reads::Primary { cmd("READWRITE") } else { cmd("READONLY") },
    );
    if hello == Some(3) {
        add(HandshakeCommandKind::Optional, cmd("CLIENT MAINT_NOTIFICATIONS").arg("ON"));
    }
    options.on_connect.iter().for_each(|request| add(HandshakeCommandKind::Required, request.clone()));
    steps
}

/// Evaluates the replies. Returns `None` if the handshake has to be repeated without `HELLO`.
pub(crate) fn check_replies(steps: &[HandshakeCommand], replies: Vec<Reply>) -> Result<Option<ServerRole>, Error> {
    let mut server = ServerRole::default();
    for (step, reply) in steps.iter().zip(replies) {
        match (step.kind, reply) {
            (HandshakeCommandKind::Hello, Reply::Error(text)) => {
                let error_reply = ErrorReply::new(text);
                // These errors would occur in RESP2 as well.
                let supports_hello = matches!(
                    error_reply.code(),
                    "WRONGPASS" | "NOAUTH" | "NOPERM" | "LOADING" | "MASTERDOWN" | "DENIED"
                );
                return if supports_hello { Err(Error::Refused(error_reply)) } else { Ok(None) };
            }
            (HandshakeCommandKind::Hello, reply) => server.role = Role::from_hello(reply),
            (HandshakeCommandKind::Required, Reply::Error(text)) => return Err(Error::Refused(ErrorReply::new(text))),
            (HandshakeCommandKind::Cluster, reply) => server.is_cluster = !reply.is_error(),
            (HandshakeCommandKind::Optional | HandshakeCommandKind::Required, _) => {}
        }
    }
    Ok(Some(server))
}

fn role(hello: Reply) -> Option<String> {
    let mut fields = HashMap::<String, Reply>::from_reply(hello).ok()?;
    String::from_reply(fields.remove("role")?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(steps: &[HandshakeCommand]) -> Vec<String> {
        steps.iter().map(|step| step.request.to_string()).collect()
    }

    fn ok() -> Reply {
        Reply::Simple("OK".into())
    }

    #[test]
    fn all_options_are_part_of_the_handshake() {
        let options = Options::parse("larder://:secret@a/2?name=web&reads=nearest").unwrap();
        let sent = words(&steps(&options, Some(3)));
        assert_eq!(sent[0], "HELLO 3 AUTH default secret");
        assert_eq!(sent[3..], ["CLIENT SETNAME web", "SELECT 2", "READONLY", "CLIENT MAINT_NOTIFICATIONS ON"]);
        let sent = words(&steps(&options, Some(2)));
        assert_eq!((&*sent[0], &*sent[sent.len() - 1]), ("HELLO 2 AUTH default secret", "READONLY"));
        assert_eq!(words(&steps(&options, None))[0], "AUTH secret");
    }

    #[test]
    fn an_old_server_gets_another_handshake_but_a_wrong_password_is_final() {
        let steps = steps(&Options::new("a", 1), Some(3));
        let refused = |text: &'static str| check_replies(&steps, vec![Reply::Error(text.into())]);
        assert_eq!(refused("ERR unknown command `HELLO`"), Ok(None));
        assert_eq!(refused("NOPROTO unsupported protocol version"), Ok(None));
        assert_eq!(refused("WRONGPASS invalid").unwrap_err().code(), Some("WRONGPASS"));
    }

    #[test]
    fn the_replies_reveal_the_role_of_the_server() {
        let steps = steps(&Options::new("a", 1), Some(3));
        let hello = Reply::Map(vec![(Reply::Bulk("role".into()), Reply::Bulk("replica".into()))]);
        let unknown = || Reply::Error("ERR unknown subcommand".into());
        let replies = vec![hello, unknown(), unknown(), ok(), unknown()];
        assert_eq!(
            check_replies(&steps, replies),
            Ok(Some(ServerRole { is_cluster: true, role: Role::Replica { primary: None } }))
        );
    }
}
