//! Three shards, which are compared on `forward-port` with one Redis server.

use crate::differential::script::{ScriptStep, is};
use crate::differential::words::Words;
use larder_client::resp::Reply;
use larder_tests::cluster::found_by_commands;
use larder_tests::{Node, TestClient, free_address, matches, render, wait_until};
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// The last slot of each shard.
const LAST_SLOTS: [i64; 3] = [5460, 10922, 16383];

/// The errors for what cannot span shards, as patterns. The table in `docs/guides/cluster-clients.md` lists the same.
const REFUSALS: &[(&str, &str)] = &[
    ("CROSSSLOT *", "the keys of a script, a transaction or a write are on several shards"),
    ("ERR * applies to all nodes of the cluster here, *", "a transaction has a command that covers all nodes"),
    ("EXECABORT * changes the connection, *", "a transaction on another node changes the connection"),
    ("ERR * option of SORT denied in Cluster mode *", "a pattern of SORT may name keys of other shards"),
];

/// The nodes that the compared one forwards to, and connections to all primaries.
pub struct Shards {
    _nodes: Vec<Node>,
    primaries: Vec<TestClient>,
}

impl Shards {
    /// Starts them with a replica of the first. Also returns the compared node, and the address of its `forward-port`.
    pub fn start(flags: &[(&str, &str)], is_through_replica: bool) -> (Self, Node, SocketAddr) {
        let flags = [flags, &[("--cluster-node-timeout", "60000")]].concat();
        let mut nodes = Vec::from(found_by_commands(start_node, &flags, ["0 5460", "5461 10922", "10923 16383", ""]));
        let first = nodes[0].text("CLUSTER MYID");
        nodes[3].check(&format!("CLUSTER REPLICATE {first}"), "OK");
        wait_until("the replica is in sync", || nodes[3].info("master_link_status").as_deref() == Some("up"));
        let primaries = nodes[..3].iter().map(Node::connect).collect();
        let mut node = nodes.remove(if is_through_replica { 3 } else { 0 });
        let port = node.call("CONFIG GET forward-port").as_slice().map(|pair| render(&pair[1]));
        let port = port.and_then(|text| text.trim_matches('"').parse().ok()).expect("the setting is a port");
        let address = SocketAddr::new(node.address().ip(), port);
        (Self { _nodes: nodes, primaries }, node, address)
    }

    /// The shards that have the keys of a request.
    pub fn of(&mut self, words: &Words) -> BTreeSet<usize> {
        let node = &mut self.primaries[0];
        let keys = node.call_words(&[&[b"COMMAND".to_vec(), b"GETKEYS".to_vec()], &words[..]].concat());
        let mut shards = BTreeSet::new();
        for key in keys.as_slice().unwrap_or_default() {
            let slot = node.call_words(&[b"CLUSTER", b"KEYSLOT", key.as_bytes().unwrap_or_default()]).as_int();
            shards.extend(LAST_SLOTS.iter().position(|last| slot.is_some_and(|slot| slot <= *last)));
        }
        shards
    }

    /// The number of clients that wait for a key of a shard.
    pub fn waiters(&mut self, shard: usize) -> usize {
        let reply = self.primaries[shard].call("INFO clients");
        let info = String::from_utf8_lossy(reply.as_bytes().unwrap_or_default());
        let count = info.lines().find_map(|line| line.strip_prefix("blocked_clients:")?.parse().ok());
        count.expect("INFO has the field")
    }
}

fn start_node(flags: &[(&str, &str)]) -> Node {
    let port = free_address().port().to_string();
    Node::start_with(&[flags, &[("--forward-port", port.as_str())]].concat())
}

/// Why a request was refused, if that is one of the listed differences.
pub fn refusal(reply: &Reply) -> Option<&'static str> {
    let text = reply.is_error().then(|| render(reply))?;
    REFUSALS.iter().find(|(pattern, _)| matches(pattern, &text)).map(|(_, reason)| *reason)
}

/// Whether a step is left out. It asks about the node or its replicas, or may be refused only after it has begun, which the reference cannot
/// imitate. `faults/cluster/faces.rs` checks these errors.
pub fn is_left_out(step: &ScriptStep) -> bool {
    step.requests().iter().any(|(_, words)| {
        let is_about_node =
            ["CLUSTER", "INFO", "READONLY", "READWRITE", "ASKING", "WAIT"].iter().any(|name| is(words, name));
        let uses_undeclared_keys = is(words, "EVAL") && words.get(1).is_some_and(|body| body.ends_with(b"])"));
        is_about_node || is(words, "SWAPDB") || uses_undeclared_keys && !contains(&words[1], b"KEYS[")
    })
}

/// A reply of `CLIENT INFO` or `CLIENT LIST` without the flag `d`, since only a watched key's own node knows of its change.
/// Other replies stay as they are.
pub fn without_watch_flag(words: &Words, reply: Reply) -> Reply {
    let Some(text) = reply.as_bytes().filter(|text| is(words, "CLIENT") && contains(text, b" flags=")) else {
        return reply;
    };
    let clean = |field: &str| match field.strip_prefix("flags=") {
        Some("d") => "flags=N".to_owned(),
        Some(flags) => format!("flags={}", flags.replace('d', "")),
        None => field.to_owned(),
    };
    let fields: Vec<String> = String::from_utf8_lossy(text).split(' ').map(clean).collect();
    Reply::Bulk(fields.join(" ").into_bytes().into())
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    text.windows(part.len()).any(|window| window == part)
}

/// Sorts messages by what they are about: an event's key, or else all of the message. Shards have no common order.
pub fn sort_by_subject(messages: &mut [Reply]) {
    messages.sort_by_cached_key(|message| {
        let parts = message.as_slice().unwrap_or_default();
        let [.., channel, payload] = parts else { return render(message) };
        match render(channel) {
            channel if channel.contains("__keyspace@") => channel,
            channel if channel.contains("__keyevent@") => format!("{} {channel}", render(payload)),
            _ => render(message),
        }
    });
}
