//! `DEBUG DIGEST` and `DEBUG DIGEST-VALUE`: checksums of data that are equal for equal data on any server.
//!
//! They are computed as in Redis. So test suites can compare two servers, or one before and after a restart.

use super::*;
use larder_base::number::{Digits, push_f64_fpconv};
use larder_engine::dump::dump_payload;
use larder_persist::rdb::RdbVersion;
use larder_store::{AccessContext, CacheEntry};
use larder_types::object::Object;
use larder_types::stream::{ListpackValue, StreamId};
use sha1::{Digest as _, Sha1};

/// A sum of SHA-1 digests, from which its order may or may not follow.
#[derive(Clone, Copy, Default)]
struct DataDigest([u8; 20]);

impl DataDigest {
    /// Adds data whose position does not matter.
    fn add(&mut self, data: &[u8]) {
        let digest: [u8; 20] = Sha1::digest(data).into();
        self.0.iter_mut().zip(digest).for_each(|(byte, other)| *byte ^= other);
    }

    /// Adds data that must follow what was added before.
    fn append(&mut self, data: &[u8]) {
        self.add(data);
        self.0 = Sha1::digest(self.0).into();
    }

    fn hex(self) -> String {
        self.0.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The digest of an element that consists of several parts.
    fn of_parts(parts: [&[u8]; 2]) -> DataDigest {
        let mut digest = DataDigest::default();
        parts.iter().for_each(|part| digest.append(part));
        digest
    }

    /// Adds the type, the value and the existence of an expiry.
    fn add_value(&mut self, entry: CacheEntry<'_>, context: AccessContext) {
        self.append(&type_number(entry).to_be_bytes());
        match entry.object() {
            None => {
                let mut text = Vec::new();
                entry.value().append_to(&mut text);
                self.append(&text);
            }
            Some(Object::List(list)) => {
                list.iter().for_each(|element| self.append(element.text(&mut Digits::new())));
            }
            Some(Object::Set(set)) => set.iter().for_each(|member| self.add(member.text(&mut Digits::new()))),
            Some(Object::ZSet(zset)) => {
                for (member, score) in zset.iter() {
                    let mut text = Vec::new();
                    push_f64_fpconv(&mut text, score);
                    self.add(&DataDigest::of_parts([&member, &text]).0);
                }
            }
            Some(Object::Hash(hash)) => {
                for field in hash.iter(context.expiry_now_ms()) {
                    let (name, value) = (&mut Digits::new(), &mut Digits::new());
                    let mut digest = DataDigest::of_parts([field.field.text(name), field.value.text(value)]);
                    if field.expiry.is_some() {
                        digest.add(b"!!hexpire!!");
                    }
                    self.add(&digest.0);
                }
            }
            Some(Object::Stream(stream)) => {
                for item in stream.log().range(StreamId::MIN, StreamId::MAX) {
                    self.append(format!("{}.{}", item.id.ms, item.id.seq).as_bytes());
                    for text in item.pairs().flat_map(|(field, value)| [field, value]) {
                        match text {
                            ListpackValue::Bytes(bytes) => self.append(bytes),
                            ListpackValue::Integer(number) => self.append(Digits::new().format(number).as_bytes()),
                        }
                    }
                }
            }
            Some(Object::Bloom(_) | Object::Json(_)) => self.append(&dump_payload(entry, RdbVersion::default(), false)),
        }
        if entry.expiry().is_some() {
            self.add(b"!!expire!!");
        }
    }
}

/// The number of a type in Redis.
fn type_number(entry: CacheEntry<'_>) -> u32 {
    match entry.object() {
        None => 0,
        Some(Object::List(_)) => 1,
        Some(Object::Set(_)) => 2,
        Some(Object::ZSet(_)) => 3,
        Some(Object::Hash(_)) => 4,
        Some(Object::Bloom(_) | Object::Json(_)) => 5,
        Some(Object::Stream(_)) => 6,
    }
}

/// The digest of all data. 40 zeros if there is none.
pub fn of_all(cx: &mut Ctx<'_>) -> Outcome {
    let (mut all, context) = (DataDigest::default(), cx.store.context());
    for db in cx.engine.store.totals().filled_databases() {
        let mut is_first = true;
        cx.engine.store.each_entry(db, context, |entry| {
            if std::mem::take(&mut is_first) {
                all.append(&(db as u32).to_be_bytes());
            }
            let mut digest = DataDigest::default();
            digest.append(entry.key());
            digest.add_value(entry, context);
            all.add(&digest.0);
        });
    }
    cx.reply.simple(&all.hex());
    REPLIED
}

/// The digest of each value. 40 zeros for a missing key.
pub fn of_values(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    cx.reply.array(args.len());
    let context = cx.store.context();
    while !args.is_empty() {
        let key = args.key()?;
        let keys = cx.engine.store.lock_one(key.place.stripe(), cx.session.db, context);
        let mut digest = DataDigest::default();
        if let Some(entry) = keys.entry(key) {
            digest.add_value(entry, context);
        }
        cx.reply.simple(&digest.hex());
    }
    REPLIED
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;
    use larder_store::StoreOptions;

    const NOTHING: &str = "+0000000000000000000000000000000000000000";

    /// The expected digests are those of Redis 8.8.
    #[test]
    fn digests_are_those_of_redis() {
        let mut client = TestClient::with_settings(StoreOptions::default(), &[("enable-debug-command", "yes")]);
        client.check("DEBUG DIGEST", NOTHING);
        client.check("DEBUG DIGEST-VALUE nosuch", &format!("*1 {NOTHING}"));
        let keys = [
            ("SET a 1", "a", "b4fc66738120fba0b5aa500ab5c2bf89cea1c5da"),
            ("RPUSH l a b c", "l", "8bf72d812571eea9b927f3c11beb0c4165a6ff89"),
            ("SADD s 1 2 3", "s", "2a462a3f51a1db89738ebbeef0c47ce1bbc85246"),
            ("SADD t 3 2 1", "t", "2a462a3f51a1db89738ebbeef0c47ce1bbc85246"),
            ("HSET h a 1 b 2", "h", "6c8f22b3bf510fdcfd6122dd0f908a80e88243bf"),
            ("ZADD z 1 a 2.5 b", "z", "c45c5b051acd64070e5ed1a949939d5145f806c5"),
            (
                "ZADD f 0.1 a 1e-7 b 100000000 c 123456789012345680 d -inf e",
                "f",
                "c927e6ce538dce710d6d7adc42ef00f1bd68646f",
            ),
            ("XADD x 1-1 a b", "x", "db20534e81d36b705394fcfc8a61996efb6e5a7c"),
            ("SET e 1 EX 1000", "e", "5279988c5d1911f474bcbbf2f0a87012d40f8459"),
        ];
        for (write, key, digest) in keys {
            client.run(write);
            client.check(&format!("DEBUG DIGEST-VALUE {key}"), &format!("*1 +{digest}"));
        }
    }
}
