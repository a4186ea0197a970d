//! Checksums of values. They are equal for equal contents, whatever the server and its encoding.

use larder_base::number::Digits;
use larder_persist::rdb::{self, RdbLimits, RdbValue};
use larder_types::object::Object;
use larder_types::stream::{Stream, StreamId};
use std::hash::{DefaultHasher, Hash, Hasher};

/// A checksum of elements, with or without their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest(u64);

impl Digest {
    /// Adds an element whose position does not matter.
    pub fn add(&mut self, element: impl Hash) {
        self.0 = self.0.wrapping_add(hash(element));
    }

    /// Adds an element that follows the earlier ones.
    pub fn append(&mut self, element: impl Hash) {
        self.0 = hash((self.0, element));
    }

    pub fn add_scored(&mut self, member: &[u8], score: f64) {
        // Some encodings drop the sign of zero.
        self.add((member, (score + 0.0).to_bits()));
    }

    /// Leaves out a field that expires before `horizon_ms`, since one side may have removed it already.
    pub fn add_field(&mut self, field: &[u8], value: &[u8], expiry_ms: Option<i64>, horizon_ms: i64) {
        if expiry_ms.is_none_or(|expiry_ms| expiry_ms > horizon_ms) {
            self.add((field, value, expiry_ms));
        }
    }

    /// The checksum of a payload of `DUMP`. It is the default for a hash whose fields are all left out.
    pub fn of_payload(payload: &[u8], horizon_ms: i64) -> Digest {
        let mut digest = Digest::default();
        let (first, second) = (&mut Digits::new(), &mut Digits::new());
        match &rdb::restore(payload, &RdbLimits::default()) {
            Err(_) => digest.append(("unknown", without_footer(payload))),
            Ok(RdbValue::String(text)) => digest.append(("string", text)),
            Ok(RdbValue::Object(object)) => match object {
                Object::List(list) => list.iter().for_each(|element| digest.append(element.text(first))),
                Object::Set(set) => set.iter().for_each(|member| digest.add(member.text(first))),
                Object::ZSet(zset) => zset.iter().for_each(|(member, score)| digest.add_scored(&member, score)),
                Object::Hash(hash) => hash.iter(0).for_each(|entry| {
                    let expiry_ms = entry.expiry.map(|expiry| expiry as i64);
                    digest.add_field(entry.field.text(first), entry.value.text(second), expiry_ms, horizon_ms);
                }),
                Object::Stream(stream) => digest.add_stream(stream),
                Object::Bloom(_) | Object::Json(_) => {
                    let mut canonical = Vec::new();
                    rdb::push_object(&mut canonical, object, false);
                    digest.append(("module", canonical));
                }
            },
        }
        digest
    }

    /// Leaves out when consumers were last seen, which every poll changes, and what only some servers have.
    fn add_stream(&mut self, stream: &Stream) {
        let id = |id: StreamId| (id.ms, id.seq);
        let (first, second) = (&mut Digits::new(), &mut Digits::new());
        self.append(("stream", id(stream.log().counters().last_id)));
        for entry in stream.log().range(StreamId::MIN, StreamId::MAX) {
            self.append(id(entry.id));
            entry.pairs().for_each(|(field, value)| self.append((field.as_bytes(first), value.as_bytes(second))));
        }
        for group in stream.groups() {
            self.add((group.name(), id(group.last_id())));
            let consumers = group.consumers().filter(|consumer| !consumer.name().is_empty());
            consumers.for_each(|consumer| self.add((group.name(), consumer.name())));
            for entry in group.pending_from(StreamId::MIN) {
                self.add((group.name(), id(entry.id), entry.consumer_name(), entry.delivery.count));
            }
        }
    }
}

fn hash(element: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    element.hash(&mut hasher);
    hasher.finish()
}

/// A payload without its version and checksum.
pub fn without_footer(payload: &[u8]) -> &[u8] {
    &payload[..payload.len().saturating_sub(10)]
}
