//! The other clients of a server: applications, subscribers and Sentinels.

use crate::link::{CLIENT_NAME, optional};
use crate::side::Side;
use crate::{ImportError, roles};
use larder_remote::NodeConnection;
use larder_wire::resp::Reply;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Sentinel replaces a lost connection at once only if that was older than a second.
const SENTINEL_LINK_AGE_MIN: Duration = Duration::from_millis(1050);

/// A line of `CLIENT LIST`.
pub struct Client(String);

impl Client {
    fn field(&self, name: &str) -> &str {
        self.0.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
    }

    fn is_blocked(&self) -> bool {
        self.field("flags").contains('b')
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
    let mut clients = Vec::new();
    for address in side.primaries.keys().cloned().collect::<Vec<_>>() {
        clients.extend(side.with_link(&address, |link| list(link, kind))?.unwrap_or_default());
    }
    Ok(summary(clients))
}

/// Like [`describe`], for the subscribers of the replicas that can be asked.
pub fn describe_replica_subscribers(side: &Side) -> Option<String> {
    let mut clients = Vec::new();
    let replicas = side.map.nodes().filter(|address| !side.primaries.contains_key(*address));
    for address in replicas.chain(side.roles.replicas()) {
        if let Some(mut link) = roles::connect_briefly(&side.nodes.endpoint, address) {
            clients.extend(list(&mut link, "pubsub").ok().flatten().unwrap_or_default());
        }
    }
    summary(clients)
}

fn summary(mut clients: Vec<Client>) -> Option<String> {
    clients.retain(|client| client.field("name") != CLIENT_NAME && !client.is_sentinel());
    Some(format!("{}, such as {}", clients.len(), clients.first()?.field("addr").escape_default()))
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

/// Whether `CLIENT KILL` is permitted. No client has the ID that it tries.
pub fn can_close(side: &mut Side) -> Result<bool, ImportError> {
    Ok(side.ask(&["CLIENT", "KILL", "ID", &i64::MAX.to_string()])?.is_some())
}

/// Whether [`SentinelLinks::release`] is permitted.
pub fn can_release_sentinels(side: &mut Side) -> Result<bool, ImportError> {
    Ok(side.ask(&["CLIENT", "LIST", "TYPE", "pubsub"])?.is_some() && can_close(side)?)
}

/// The connections of Sentinels to a paused server, by their IDs, with the time at which each was first seen.
///
/// A pause holds back Sentinel's `PUBLISH`, and with it all later pings, so the server seems to be down. On a new
/// connection, Sentinel begins with a ping, and sends the next a second later.
#[derive(Default)]
pub struct SentinelLinks(BTreeMap<String, Instant>);

impl SentinelLinks {
    /// Closes those that wait for the pause, and that Sentinel would replace at once.
    pub fn release(&mut self, link: &mut NodeConnection) -> Result<(), ImportError> {
        let mut seen = BTreeMap::new();
        for client in list(link, "normal")?.unwrap_or_default().into_iter().filter(Client::is_sentinel) {
            let id = client.field("id");
            let since = self.0.get(id).copied().unwrap_or_else(Instant::now);
            // The server tells the age in whole seconds.
            let is_old =
                since.elapsed() >= SENTINEL_LINK_AGE_MIN || client.field("age").parse::<u64>().is_ok_and(|age| age > 2);
            if is_old && client.is_blocked() {
                // Its subscription goes too. Sentinel would replace that after a silence, and then not reconnect for a second.
                let name = client.field("name").replace("-cmd", "-pubsub");
                let subscribers = list(link, "pubsub")?.unwrap_or_default();
                let closed = subscribers.iter().filter(|subscriber| subscriber.field("name") == name).chain([&client]);
                let kills: Vec<_> = closed.map(|client| ["CLIENT", "KILL", "ID", client.field("id")]).collect();
                link.io(|connection| connection.pipeline(&kills))?;
            }
            seen.insert(id.to_owned(), since);
        }
        self.0 = seen;
        Ok(())
    }
}
