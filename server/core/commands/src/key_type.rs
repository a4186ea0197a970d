//! The name of a key's type, and the events of a key whose value is replaced.

use larder_engine::context::Ctx;
use larder_engine::keyspace_events::EventClass;
use larder_operations::key_events::EmitEvents;
use larder_store::{CacheEntry, Key};
use larder_types::object::Object;

/// The name of an entry's type, as `TYPE` returns it.
pub fn type_name(entry: CacheEntry<'_>) -> &'static str {
    entry.object().map_or("string", Object::type_name)
}

/// The type of the value that a command is about to replace as a whole. Empty if there is none, or no event needs it.
#[derive(Clone, Copy)]
pub struct ReplacedValue(Option<&'static str>);

impl ReplacedValue {
    /// Looks at a key before the write.
    #[inline]
    pub fn of(cx: &mut Ctx<'_>, key: Key<'_>) -> ReplacedValue {
        let is_wanted = cx.engine.events.has(EventClass::Overwritten) || cx.engine.events.has(EventClass::TypeChanged);
        ReplacedValue(if is_wanted { cx.store.peek(key).map(type_name) } else { None })
    }

    /// Publishes `overwritten` and `type_changed` after the write. `db` is the database of the key.
    #[inline]
    pub fn notify(self, cx: &Ctx<'_>, db: usize, key: Key<'_>) {
        let Some(old_type) = self.0 else { return };
        cx.event_in(db, EventClass::Overwritten, "overwritten", key.bytes);
        if cx.store.entry(key).is_some_and(|entry| type_name(entry) != old_type) {
            cx.event_in(db, EventClass::TypeChanged, "type_changed", key.bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;

    #[test]
    fn replacing_a_value_publishes_overwritten_and_type_changed() {
        for (line, events) in [
            ("SET k 2", "overwritten set"),
            ("SET k 2 EX 100", "overwritten set expire"),
            ("SET k 2 EXAT 1", "del"),
            ("GETSET k 2", "overwritten set"),
            ("MSET k 2", "overwritten set"),
            ("BITOP OR k string", "overwritten set"),
            ("INCR k", "incrby"),
            ("SETBIT k 100 1", "setbit"),
            ("SUNIONSTORE k set", "overwritten type_changed sunionstore"),
            ("ZUNIONSTORE k 1 set", "overwritten type_changed zunionstore"),
            ("SORT set STORE k", "overwritten type_changed sortstore"),
            ("RENAME string k", "rename_to overwritten"),
            ("RENAME set k", "rename_to overwritten type_changed"),
            ("COPY set k REPLACE", "copy_to overwritten type_changed"),
        ] {
            let mut client = TestClient::new();
            client.call_all(&["MSET k 1 string 1", "SADD set 1"]);
            client.check("CONFIG SET notify-keyspace-events KAoc", "+OK");
            let mut subscriber = client.connect();
            subscriber.run("SUBSCRIBE __keyspace@0__:k");
            client.run(line);
            let messages = String::from_utf8(subscriber.session.client.take_inbox().unwrap_or_default()).unwrap();
            // A message has seven lines, and ends with the event.
            assert_eq!(messages.lines().skip(6).step_by(7).collect::<Vec<_>>().join(" "), events, "{line}");
        }
    }
}
