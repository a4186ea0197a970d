//! The other clients of a server: applications, subscribers and Sentinels.

use crate::ImportError;
use crate::link::{CLIENT_NAME, optional};
use crate::side::Side;
use larder_remote::NodeConnection;
use larder_wire::resp::Reply;

/// A line of `CLIENT LIST`.
pub struct Client(String);

impl Client {
    fn field(&self, name: &str) -> &str {
        self.0.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
    }

    fn is_sentinel(&self) -> bool {
        let name = self.field("name");
        name.starts_with("sentinel-") && (name.ends_with("-cmd") || name.ends_with("-pubsub"))
    }
}

/// `kind` is `normal` or `pubsub`. `None` if the server refuses to list them.
fn list(link: &mut NodeConnection, kind: &str) -> Result<Option<Vec<Client>>, ImportError> {
    let text = optional(link.text(&["CLIENT", "LIST", "TYPE", kind]))?;
    Ok(text.map(|text| text.lines().map(|line| Client(line.to_owned())).collect()))
}

/// The number of the applications' clients of a kind on all primaries, and the address of one. `None` if there are none.
pub fn describe(side: &mut Side, kind: &str) -> Result<Option<String>, ImportError> {
    let mut others = Vec::new();
    for address in side.primaries.keys().cloned().collect::<Vec<_>>() {
        for client in side.with_link(&address, |link| list(link, kind))?.unwrap_or_default() {
            if client.field("name") != CLIENT_NAME && !client.is_sentinel() {
                others.push(client);
            }
        }
    }
    Ok(others.first().map(|first| format!("{}, such as {}", others.len(), first.field("addr").escape_default())))
}

/// Closes the connections of all clients and subscribers, except the side's own. Writes that wait for a pause never run.
pub fn close_all(side: &mut Side) -> Result<(), ImportError> {
    for address in side.primaries.keys().cloned().collect::<Vec<_>>() {
        for kind in ["pubsub", "normal"] {
            side.call(&address, &["CLIENT", "KILL", "TYPE", kind, "SKIPME", "yes"])?;
        }
    }
    Ok(())
}

/// Whether Sentinels watch a single server. They subscribe to a channel of their own, and name their connections.
pub fn has_sentinels(side: &mut Side) -> Result<bool, ImportError> {
    if side.nodes.is_cluster() {
        return Ok(false);
    }
    if let Some(reply) = side.ask(&["PUBSUB", "NUMSUB", "__sentinel__:hello"])? {
        return Ok(matches!(reply.as_slice(), Some([_, Reply::Int(1..)])));
    }
    let subscribers = side.with_link(&side.map.primaries[0].clone(), |link| list(link, "pubsub"))?;
    Ok(subscribers.unwrap_or_default().iter().any(Client::is_sentinel))
}

/// Whether [`release_sentinels`] is permitted. No client has the ID that it tries.
pub fn can_release_sentinels(side: &mut Side) -> Result<bool, ImportError> {
    let unused = i64::MAX.to_string();
    Ok(side.ask(&["CLIENT", "LIST", "TYPE", "pubsub"])?.is_some()
        && side.ask(&["CLIENT", "KILL", "ID", &unused])?.is_some())
}

/// Closes the connections of Sentinels that wait for a pause.
///
/// A pause holds back Sentinel's `PUBLISH`, and with it all later pings, so the server seems to be down. On a new
/// connection, Sentinel begins with a ping.
pub fn release_sentinels(link: &mut NodeConnection) -> Result<(), ImportError> {
    for client in list(link, "normal")?.unwrap_or_default() {
        if client.is_sentinel() && client.field("flags").contains('b') {
            optional(link.call(&["CLIENT", "KILL", "ID", client.field("id")]))?;
        }
    }
    Ok(())
}
