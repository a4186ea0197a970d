//! Keyspace notifications: one connection per server subscribes to all events, and the messages are compared.

use super::Group;

pub const GROUP: Group =
    Group { name: "events", needs: &["PSUBSCRIBE", "PUBLISH"], settings: &["notify-keyspace-events"], ..Group::EMPTY };
