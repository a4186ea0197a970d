//! What HTTP responses say about caching (RFC 9111 and RFC 5861), and a bounded memory of that for each key.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// The longest time that a header can ask for: a year.
const SECONDS_MAX: u64 = 366 * 86_400;
/// The notes in each of the two generations of a source.
const NOTES_MAX: usize = 50_000;

/// How long a result may be used. If the origin specifies nothing, the rule applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lifetime {
    pub ttl: Option<Duration>,
    pub stale_while_revalidate: Option<Duration>,
    pub stale_if_error: Option<Duration>,
    /// Only the clients that wait for the result get it.
    pub no_store: bool,
    /// The origin can confirm the value instead of sending it again, so it is worth keeping beyond its TTL.
    pub has_etag: bool,
}

impl Lifetime {
    /// Parses `Cache-Control` as a shared cache does.
    pub(crate) fn parse(header: &str) -> Lifetime {
        let directives = || header.split(',').map(|it| it.split_once('=').unwrap_or((it, "")));
        let find = |wanted: &str| directives().find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted));
        let has = |name| find(name).is_some();
        // An invalid number means that the response is stale (RFC 9111, section 4.2.1).
        let seconds = |name| {
            let number: u128 = find(name)?.1.trim().trim_matches('"').parse().unwrap_or(0);
            Some(Duration::from_secs(number.min(SECONDS_MAX.into()) as u64))
        };
        let never_stale = ["no-cache", "must-revalidate", "proxy-revalidate"].into_iter().any(has);
        let stale = |name| if never_stale { Some(Duration::ZERO) } else { seconds(name) };
        Lifetime {
            ttl: if has("no-cache") { Some(Duration::ZERO) } else { seconds("s-maxage").or(seconds("max-age")) },
            stale_while_revalidate: stale("stale-while-revalidate"),
            stale_if_error: stale("stale-if-error"),
            no_store: has("no-store") || has("private"),
            has_etag: false,
        }
    }
}

/// The metadata of the last response for a key.
#[derive(Clone)]
pub(crate) struct ResponseNote {
    pub(crate) lifetime: Lifetime,
    /// The `ETag`, and the hash of the body that it stands for. A client may have replaced the value since.
    pub(crate) etag: Option<(Box<[u8]>, u64)>,
}

/// Notes by the hash of their key. When the newer generation is full, the older one is dropped.
#[derive(Default)]
pub(crate) struct ResponseNotes {
    hasher: RandomState,
    generations: Mutex<[HashMap<u64, ResponseNote>; 2]>,
}

impl ResponseNotes {
    pub(crate) fn hash(&self, bytes: &[u8]) -> u64 {
        self.hasher.hash_one(bytes)
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<ResponseNote> {
        let hash = self.hash(key);
        self.generations.lock().iter().find_map(|notes| notes.get(&hash).cloned())
    }

    /// Replaces the note of a key. One that has nothing beyond a TTL is not needed.
    pub(crate) fn set(&self, key: &[u8], note: ResponseNote) {
        let (hash, mut generations) = (self.hash(key), self.generations.lock());
        generations.iter_mut().for_each(|notes| drop(notes.remove(&hash)));
        if !note.lifetime.no_store && (Lifetime { ttl: None, ..note.lifetime }) != Lifetime::default() {
            generations[0].insert(hash, note);
        }
        if generations[0].len() >= NOTES_MAX {
            generations.swap(0, 1);
            let oldest = std::mem::take(&mut generations[0]);
            // Workers must not wait while it is freed.
            drop(generations);
            drop(oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directives_are_read_as_by_a_shared_cache() {
        for (header, expected) in [
            ("", [None, None, None]),
            ("public, Max-Age=\"60\",stale-while-revalidate=5, stale-if-error=9", [Some(60), Some(5), Some(9)]),
            ("max-age=60, s-maxage=7", [Some(7), None, None]),
            ("max-age=-1", [Some(0), None, None]),
            ("max-age=99999999999999999999999", [Some(SECONDS_MAX), None, None]),
            ("max-age=60, no-cache", [Some(0); 3]),
            ("max-age=60, stale-if-error=9, must-revalidate", [Some(60), Some(0), Some(0)]),
        ] {
            let Lifetime { ttl, stale_while_revalidate, stale_if_error, .. } = Lifetime::parse(header);
            let expected = expected.map(|seconds| seconds.map(Duration::from_secs));
            assert_eq!([ttl, stale_while_revalidate, stale_if_error], expected, "{header}");
        }
        assert!(Lifetime::parse("private, max-age=5").no_store);
    }

    #[test]
    fn old_notes_are_dropped() {
        let notes = ResponseNotes::default();
        let note = ResponseNote { lifetime: Lifetime::parse("no-cache"), etag: None };
        (0..2 * NOTES_MAX).for_each(|key| notes.set(&key.to_le_bytes(), note.clone()));
        assert!(notes.get(&0usize.to_le_bytes()).is_none() && notes.get(&NOTES_MAX.to_le_bytes()).is_some());
    }
}
