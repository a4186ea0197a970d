//! Checksums of values. They are equal for equal contents, whatever the server and its encoding.

use larder_base::number::Digits;
use larder_persist::rdb::{self, RdbLimits, RdbValue};
use larder_types::object::Object;
use larder_types::stream::{Delivery, Stream, StreamId};
use std::collections::BTreeMap;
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
    fn add_field(&mut self, field: &[u8], value: &[u8], expiry_ms: Option<i64>, horizon_ms: i64) {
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

    /// Adds the counters and groups. Leaves out when consumers were last seen, which every poll changes, and what only some
    /// servers have.
    pub fn add_stream_state(&mut self, stream: &Stream) {
        let id = |id: StreamId| (id.ms, id.seq);
        let counters = stream.log().counters();
        self.append(("stream", id(counters.last_id), id(counters.max_deleted_id), counters.entries_added));
        for group in stream.groups() {
            self.add((group.name(), id(group.last_id()), group.entries_read()));
            for consumer in group.consumers().filter(|consumer| !consumer.name().is_empty()) {
                self.add((group.name(), consumer.name()));
            }
            for entry in group.pending_from(StreamId::MIN) {
                let Delivery { time_ms, count } = entry.delivery;
                self.add((group.name(), id(entry.id), entry.consumer_name(), time_ms, count));
            }
        }
    }

    fn add_stream(&mut self, stream: &Stream) {
        let (first, second) = (&mut Digits::new(), &mut Digits::new());
        self.add_stream_state(stream);
        for entry in stream.log().range(StreamId::MIN, StreamId::MAX) {
            self.append((entry.id.ms, entry.id.seq));
            entry.pairs().for_each(|(field, value)| self.append((field.as_bytes(first), value.as_bytes(second))));
        }
    }
}

/// The checksum of a large value, whose fields may expire while it is read. It is only known at the end which of them to
/// leave out, so those that expire soon are summed for each second.
pub struct LargeDigest {
    pub lasting: Digest,
    by_second: BTreeMap<i64, Digest>,
    /// Fields that expire after this time outlast any read.
    lasting_ms: i64,
}

impl LargeDigest {
    pub fn new(now_ms: i64) -> LargeDigest {
        const DAY_MS: i64 = 86_400_000;
        LargeDigest { lasting: Digest::default(), by_second: BTreeMap::new(), lasting_ms: now_ms + DAY_MS }
    }

    pub fn add_field(&mut self, field: &[u8], value: &[u8], expiry_ms: Option<i64>) {
        let digest = match expiry_ms {
            Some(time) if time < self.lasting_ms => self.by_second.entry(time / 1000).or_default(),
            _ => &mut self.lasting,
        };
        digest.add((field, value, expiry_ms));
    }

    /// Leaves out the fields that expire before `horizon_ms`, or in the same second.
    pub fn finish(mut self, horizon_ms: i64) -> Digest {
        for digest in self.by_second.split_off(&(horizon_ms / 1000 + 1)).into_values() {
            self.lasting.add(digest.0);
        }
        self.lasting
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
