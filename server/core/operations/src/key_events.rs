//! Publishes key events. `engine::keyspace_events` has their classes, and which of them are selected.

use crate::publishing::{ChannelKind, MessageSource, publish};
use larder_base::number::push_integer;
use larder_config::KeyspaceEvents;
use larder_engine::Engine;
use larder_engine::context::Ctx;
use larder_engine::keyspace_events::EventClass;
use larder_store::{ChangeKind, Key, KeyChange, LockedKeys};
use larder_wire::slot;

/// Publishes an event of a key if its class is selected. The caller may hold stripes, but no lock of the subscriber
/// registry.
#[inline]
pub fn emit(engine: &Engine, class: EventClass, name: &'static str, db: usize, key: &[u8]) {
    if engine.events.has(class) {
        publish_event(engine, name, db, key);
    }
}

/// Publishes the events of a change that the store has made on its own, such as an expiry, unless that is done. `db` is
/// the number that clients use.
pub(super) fn emit_for_change(engine: &Engine, db: usize, change: &KeyChange) {
    if change.is_published.replace(true) {
        return;
    }
    let event = |class, name| emit(engine, class, name, db, &change.key);
    match change.kind {
        ChangeKind::Expired | ChangeKind::MadeStale { .. } => event(EventClass::Expired, "expired"),
        ChangeKind::Invalidated => event(EventClass::Generic, "del"),
        ChangeKind::Evicted => event(EventClass::Evicted, "evicted"),
        ChangeKind::FieldsExpired { is_last } => {
            event(EventClass::Hash, "hexpired");
            if is_last {
                event(EventClass::Generic, "del");
            }
        }
        ChangeKind::Written | ChangeKind::Removed | ChangeKind::RemovedMissing | ChangeKind::GroupDestroyed => {}
    }
}

/// Publishes an event of a command. It follows the events of what the command has found expired or has evicted so far,
/// so that no subscriber takes a new value for gone.
#[cold]
fn publish_command_event(engine: &Engine, keys: &LockedKeys<'_>, name: &str, db: usize, key: &[u8]) {
    if !has_subscribers(engine) {
        return;
    }
    keys.each_pending_changes(|changes| {
        let published = changes.iter().rposition(|change| change.is_published.get()).map_or(0, |last| last + 1);
        for change in changes.iter().skip(published) {
            emit_for_change(engine, engine.store.logical(change.db), change);
        }
    });
    publish_event(engine, name, db, key);
}

fn has_subscribers(engine: &Engine) -> bool {
    !engine.pubsub.channels.is_empty() || !engine.pubsub.patterns.is_empty() || !engine.relays.remote.is_empty()
}

#[cold]
fn publish_event(engine: &Engine, name: &str, db: usize, key: &[u8]) {
    if !has_subscribers(engine) {
        return;
    }
    if name == "del" && engine.store.is_replica() && engine.replication.is_dropping(slot::of(key).number()) {
        return;
    }
    let channels = engine.events.channels();
    let is_owner = || !engine.store.is_replica() && engine.cluster.view().is_in_own_shard(slot::of(key).number());
    let source = if !engine.cluster.is_on() || is_owner() { MessageSource::Here } else { MessageSource::Repeated };
    if channels.has(KeyspaceEvents::KEYSPACE) {
        publish(engine, ChannelKind::Regular, source, &channel(b"__keyspace@", db, key), name.as_bytes());
    }
    if channels.has(KeyspaceEvents::KEYEVENT) {
        publish(engine, ChannelKind::Regular, source, &channel(b"__keyevent@", db, name.as_bytes()), key);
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
        if self.engine.events.has(class) {
            publish_command_event(self.engine, &self.store, name, db, key);
        }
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

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;

    /// The events of a command that runs a second after the lines of `before`, such as `expired set`.
    fn events_of(before: &str, command: &str) -> String {
        let mut client = TestClient::stopped_at(1_700_000_000_000);
        client.check("CONFIG SET notify-keyspace-events KAm", "+OK");
        for line in before.split("; ") {
            client.run(line);
        }
        client.clock.stop_at(1_700_000_001_000);
        let mut subscriber = client.connect();
        subscriber.run("SUBSCRIBE __keyspace@0__:k");
        client.run(command);
        let messages = String::from_utf8(subscriber.session.client.take_inbox().unwrap_or_default()).unwrap();
        // A message has seven lines, and ends with the event.
        messages.lines().skip(6).step_by(7).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn expired_precedes_the_events_of_the_command_that_meets_the_key() {
        for (command, events) in [
            ("GET k", "expired keymiss"),
            ("LCS string k", "expired keymiss"),
            ("SET k 2", "expired set"),
            ("SET k 2 EX 100", "expired set expire"),
            ("MSET a 1 k 2", "expired set"),
            ("APPEND k 2", "expired append"),
            ("INCR k", "expired incrby"),
            ("INCREX k EXAT 1", "expired"),
            ("LPUSH k a", "expired lpush"),
            ("XADD k 1 a b", "expired xadd"),
            ("RENAME string k", "expired rename_to"),
            ("COPY string k", "expired copy_to"),
            ("SUNIONSTORE k set", "expired sunionstore"),
            ("EVAL \"redis.call('SET', KEYS[1], 2)\" 1 k", "expired set"),
        ] {
            assert_eq!(events_of("SET k 1 PX 5; SET string 1; SADD set 1", command), events, "{command}");
        }
        assert_eq!(events_of("SET k 1; CACHE.CLEAR k", "SET k 2"), "del set");
    }

    #[test]
    fn expired_precedes_new_for_a_target_that_is_overwritten() {
        let before = "CONFIG SET notify-keyspace-events KAn; SET k 1 PX 5; SET string 1";
        assert_eq!(events_of(before, "RENAME string k"), "expired new rename_to");
        assert_eq!(events_of(before, "COPY string k REPLACE"), "expired new copy_to");
    }

    #[test]
    fn hexpired_precedes_the_events_of_the_command_that_meets_the_field() {
        for (command, events) in [
            ("HSET k a 2", "hexpired hset"),
            ("HSETNX k a 2", "hexpired hset"),
            ("HINCRBY k a 1", "hexpired hincrby"),
            ("HINCRBYFLOAT k a 1", "hexpired hincrbyfloat"),
            ("HDEL k b", "hexpired hdel del"),
            ("HGETDEL k FIELDS 2 a b", "hexpired hdel del"),
            ("HGETEX k EX 100 FIELDS 2 a b", "hexpired hexpire"),
            ("HGETEX k EXAT 1 FIELDS 2 a b", "hexpired hdel del"),
            ("HSETEX k FNX EX 100 FIELDS 1 a 2", "hexpired hset hexpire"),
            ("HEXPIRE k 100 FIELDS 2 a b", "hexpired hexpire"),
        ] {
            assert_eq!(events_of("HSET k a 1 b 2; HPEXPIRE k 5 FIELDS 1 a", command), events, "{command}");
        }
        assert_eq!(events_of("HSETEX k PX 5 FIELDS 1 a 1", "HSETNX k a 2"), "hexpired del hset");
    }
}
