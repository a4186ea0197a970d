//! The messages that tell subscribers how the answer has changed, in Sentinel's formats.

use crate::answer::{Answer, Instance};

#[derive(Debug, PartialEq, Eq)]
pub struct SentinelEvent {
    pub channel: &'static str,
    pub message: String,
    /// Whether it is only for clients that are told about replicas.
    pub is_about_replica: bool,
}

/// The events for subscribers with or without TLS. `name` is `sentinel-name`.
pub fn between(before: &Answer, after: &Answer, name: &str, uses_tls: bool) -> Vec<SentinelEvent> {
    let address = |node: &Instance| format!("{} {}", node.host, node.forward_port(uses_tls));
    let old = address(&before.primary);
    let new = address(&after.primary);
    let replica_event = |channel, node: &Instance| {
        let message = format!("slave {}:{} {} @ {name} {new}", node.host, node.forward_port(uses_tls), address(node));
        SentinelEvent { channel, message, is_about_replica: true }
    };
    let is_listed = |answer: &Answer, node: &Instance| answer.replicas.iter().any(|it| address(it) == address(node));
    let mut events = Vec::new();
    if old != new {
        let message = format!("{name} {old} {new}");
        events.push(SentinelEvent { channel: "+switch-master", message, is_about_replica: false });
        // node-redis misses that channel. It asks again when it hears what has become of the old primary.
        if !is_listed(after, &before.primary) {
            events.push(replica_event("+sdown", &before.primary));
        }
    }
    for replica in &before.replicas {
        if !is_listed(after, replica) && address(replica) != new {
            events.push(replica_event("+sdown", replica));
        }
    }
    for replica in &after.replicas {
        if !is_listed(before, replica) {
            events.push(replica_event("+slave", replica));
        }
    }
    events
}
