//! Values as a cache stores them.
//!
//! A key without a value holds the marker `absent_value`. A value that equals the marker, with any number of [`ESCAPE`]
//! behind it, is stored with one more. So is a value that begins with [`TWO_ZEROS`]. All others are stored unchanged, so that
//! other clients can read them. The adapters use the same format: see `docs/reference/adapters.md`.

use super::builder::Settings;
use super::{Cacheable, Loaded};
use crate::command::{Cmd, cmd};
use crate::error::Error;
use crate::io::random_fraction;
use crate::resp::{Bytes, Reply};
use std::time::Duration;

const ESCAPE: &[u8] = b"\0value";

/// Without [`ESCAPE`] behind it, the adapters take the first of these for the escape byte of their earlier format.
const TWO_ZEROS: &[u8] = b"\0\0";

/// What Spring caches for null, whatever its serializer.
const SPRING_NULL: &[u8] =
    b"\xac\xed\x00\x05sr\x00+org.springframework.cache.support.NullValue\0\0\0\0\0\0\0\x01\x02\0\0xp";

pub(super) const NOT_ONE_ARGUMENT: &str = "a cached value must be a single argument: wrap it in Json";

pub(super) struct EncodedEntry {
    pub(super) bytes: Bytes,
    pub(super) ttl: Duration,
    pub(super) stale: Duration,
    pub(super) tags: Vec<String>,
    is_negative: bool,
}

impl Settings {
    pub(super) fn encode<V: Cacheable>(&self, loaded: &Loaded<V>) -> Result<EncodedEntry, Error> {
        let (bytes, ttl, stale) = match &loaded.value {
            None => (self.absent_value.to_vec(), self.absent_ttl, Duration::ZERO),
            Some(value) => {
                let command = cmd("SET").arg(value);
                command.check()?;
                let bytes = command.words().nth(1).filter(|_| command.len() == 2);
                let bytes = bytes.ok_or(Error::Unsendable(NOT_ONE_ARGUMENT))?;
                ([bytes, if self.needs_escape(bytes) { ESCAPE } else { b"" }].concat(), self.ttl, self.stale)
            }
        };
        let ttl = loaded.ttl.unwrap_or(ttl);
        let ttl = ttl.saturating_sub(ttl.mul_f64(self.jitter * random_fraction()));
        let is_negative = loaded.value.is_none();
        Ok(EncodedEntry { bytes: bytes.into(), ttl, stale, tags: loaded.tags.clone(), is_negative })
    }

    /// Returns `Some(None)` for a key without a value. Returns `None` for an invalid value, such as one from an earlier
    /// version of the program, which is then loaded again.
    pub(super) fn decode<V: Cacheable>(&self, mut bytes: Bytes) -> Option<Option<V>> {
        if *bytes == *self.absent_value || *bytes == *SPRING_NULL {
            return Some(None);
        }
        if bytes.strip_suffix(ESCAPE).is_some_and(|value| self.needs_escape(value)) {
            bytes.truncate(bytes.len() - ESCAPE.len());
        }
        V::from_reply(Reply::Bulk(bytes)).ok().map(Some)
    }

    fn needs_escape(&self, value: &[u8]) -> bool {
        let is_escapes = |rest: &[u8]| rest.chunks(ESCAPE.len()).all(|part| part == ESCAPE);
        value.starts_with(TWO_ZEROS) || value.strip_prefix(&*self.absent_value).is_some_and(is_escapes)
    }
}

impl EncodedEntry {
    pub(super) fn plain_set(&self, key: &Bytes) -> Cmd {
        self.with_value(cmd("SET").key(key))
    }

    pub(super) fn cache_set(&self, key: &Bytes) -> Cmd {
        self.with_options(cmd("CACHE.SET").key(key))
    }

    pub(super) fn fill(&self, key: &Bytes, token: u64) -> Cmd {
        self.with_options(cmd("CACHE.FILL").key(key).arg(token))
    }

    fn with_value(&self, command: Cmd) -> Cmd {
        command.arg((&self.bytes, "PX", millis(self.ttl).max(1)))
    }

    fn with_options(&self, command: Cmd) -> Cmd {
        self.with_value(command)
            .arg(self.is_negative.then_some("NEGATIVE"))
            .arg((millis(self.stale) > 0).then_some(("STALE", millis(self.stale))))
            .arg((!self.tags.is_empty()).then_some(("TAGS", self.tags.len(), &self.tags)))
    }
}

/// A time that a server accepts: at most about 30 years.
fn millis(time: Duration) -> u64 {
    time.as_millis().min(1_000_000_000_000) as u64
}
