//! Publishes key events. `engine::keyspace_events` has their classes, and which of them are selected.

use crate::publishing::{ChannelKind, publish};
use larder_base::number::push_integer;
use larder_config::KeyspaceEvents;
use larder_engine::Engine;
use larder_engine::context::Ctx;
use larder_engine::keyspace_events::EventClass;
use larder_store::Key;

/// Publishes an event of a key if its class is selected. The caller may hold stripes, but no lock of the subscriber
/// registry.
#[inline]
pub fn emit(engine: &Engine, class: EventClass, name: &'static str, db: usize, key: &[u8]) {
    if engine.events.has(class) {
        publish_event(engine, name, db, key);
    }
}

#[cold]
fn publish_event(engine: &Engine, name: &str, db: usize, key: &[u8]) {
    if engine.pubsub.channels.is_empty() && engine.pubsub.patterns.is_empty() {
        return;
    }
    let channels = engine.events.channels();
    if channels.has(KeyspaceEvents::KEYSPACE) {
        publish(engine, ChannelKind::Regular, &channel(b"__keyspace@", db, key), name.as_bytes());
    }
    if channels.has(KeyspaceEvents::KEYEVENT) {
        publish(engine, ChannelKind::Regular, &channel(b"__keyevent@", db, name.as_bytes()), key);
    }
}

fn channel(kind: &[u8], db: usize, behind: &[u8]) -> Vec<u8> {
    let mut channel = Vec::with_capacity(kind.len() + 8 + behind.len());
    channel.extend_from_slice(kind);
    push_integer(&mut channel, db);
    channel.extend_from_slice(b"__:");
    channel.extend_from_slice(behind);
    channel
}

/// What a handler calls to publish keyspace events.
pub trait EmitEvents {
    /// Emits an event for a key in the command's database.
    fn event(&self, class: EventClass, name: &'static str, key: &[u8]);

    /// Like [`EmitEvents::event`], if `happened` is true.
    fn event_if(&self, happened: bool, class: EventClass, name: &'static str, key: &[u8]);

    /// Emits an event for a key in another database.
    fn event_in(&self, db: usize, class: EventClass, name: &'static str, key: &[u8]);

    /// Emits the event for reading a missing key.
    fn event_miss(&self, key: Key<'_>);

    /// Emits the event for a new key, unless the key exists. This must be called before the write.
    fn event_if_new(&mut self, key: Key<'_>);
}

impl EmitEvents for Ctx<'_> {
    #[inline]
    fn event(&self, class: EventClass, name: &'static str, key: &[u8]) {
        self.event_in(self.session.db, class, name, key);
    }

    #[inline]
    fn event_if(&self, happened: bool, class: EventClass, name: &'static str, key: &[u8]) {
        if happened {
            self.event(class, name, key);
        }
    }

    #[inline]
    fn event_in(&self, db: usize, class: EventClass, name: &'static str, key: &[u8]) {
        emit(self.engine, class, name, db, key);
    }

    #[inline]
    fn event_miss(&self, key: Key<'_>) {
        self.event(EventClass::KeyMiss, "keymiss", key.bytes);
    }

    #[inline]
    fn event_if_new(&mut self, key: Key<'_>) {
        if self.engine.events.has(EventClass::New) && self.store.peek(key).is_none() {
            self.event(EventClass::New, "new", key.bytes);
        }
    }
}
