//! The writes to a large key that wait until the target has all its pieces.
//!
//! They reach the target late, when an expiry among them may have passed although a later write has extended it. Targets
//! of earlier versions expire imported keys. So the keys have no expiry at the target until all writes are sent. Of the
//! expiries of a hash field, only the last one is sent.

use super::copy_tracker::DbKey;
use larder_request::words::{OwnedWords, RequestWords};
use std::collections::{HashMap, HashSet};

/// The most memory of the waiting writes.
const BYTES_MAX: usize = 512 << 20;

/// The memory of a write and of each of its words, beyond their bytes.
const WRITE_OVERHEAD: usize = 64;
const WORD_OVERHEAD: usize = 16;

/// The positions of the first field in `HPEXPIREAT key time FIELDS count field...` and `HPERSIST key FIELDS count
/// field...`.
const HPEXPIREAT_FIELDS_AT: usize = 5;
const HPERSIST_FIELDS_AT: usize = 4;

/// Hash fields by key.
pub type FieldsByKey = HashMap<DbKey, HashSet<Vec<u8>>>;

/// A command of the replication stream.
pub struct DeferredWrite {
    pub db: usize,
    pub words: OwnedWords,
    has_several_keys: bool,
}

/// Some keys, and their writes in the order of the stream.
#[derive(Default)]
pub struct DeferredWrites {
    /// The keys that are being copied, and those that share a waiting write with them.
    pub keys: HashSet<DbKey>,
    pub writes: Vec<DeferredWrite>,
    bytes: usize,
}

impl DeferredWrites {
    /// Whether a write to these keys has to wait.
    pub fn concerns(&self, keys: &[DbKey]) -> bool {
        keys.iter().any(|key| self.keys.contains(key))
    }

    /// Whether the writes take more memory than allowed.
    pub fn is_full(&self) -> bool {
        self.bytes > BYTES_MAX
    }

    /// Adds a write, without the expiry that it gives to its key.
    pub fn push(&mut self, db: usize, words: RequestWords<'_>, has_several_keys: bool) {
        let mut words: Vec<&[u8]> = words.iter().collect();
        let name = words[0];
        if name.eq_ignore_ascii_case(b"PEXPIREAT") {
            return;
        } else if name.eq_ignore_ascii_case(b"RESTORE") {
            words[2] = b"0";
        } else if name.eq_ignore_ascii_case(b"SET")
            && let Some(at) = (3..words.len() - 1).find(|at| words[*at].eq_ignore_ascii_case(b"PXAT"))
        {
            words.drain(at..at + 2);
        }
        self.bytes += WRITE_OVERHEAD + words.iter().map(|word| word.len() + WORD_OVERHEAD).sum::<usize>();
        self.writes.push(DeferredWrite { db, words: OwnedWords::of(words.into_iter()), has_several_keys });
    }

    /// Removes the expiries of hash fields that later writes replace. Returns the fields whose expiry in the copy is
    /// replaced.
    pub fn drop_replaced_field_expiries(&mut self) -> FieldsByKey {
        let mut replaced = FieldsByKey::new();
        let mut kept = Vec::with_capacity(self.writes.len());
        for mut write in std::mem::take(&mut self.writes).into_iter().rev() {
            // Before a `RENAME`, the same name may stand for another hash.
            if write.has_several_keys {
                replaced.clear();
            }
            let words = write.words.words();
            let is_expiry = words.get(0).eq_ignore_ascii_case(b"HPEXPIREAT");
            if is_expiry || words.get(0).eq_ignore_ascii_case(b"HPERSIST") {
                let seen = replaced.entry(DbKey { db: write.db, name: words.get(1).to_vec() }).or_default();
                let fields_at = if is_expiry { HPEXPIREAT_FIELDS_AT } else { HPERSIST_FIELDS_AT };
                let fields: Vec<&[u8]> =
                    words.iter().skip(fields_at).filter(|name| seen.insert(name.to_vec())).collect();
                if fields.is_empty() {
                    continue;
                }
                let count = fields.len().to_string();
                let mut shorter: Vec<&[u8]> = words.iter().take(fields_at - 1).collect();
                shorter.push(count.as_bytes());
                shorter.extend(fields);
                let shorter = OwnedWords::of(shorter.into_iter());
                write.words = shorter;
            }
            kept.push(write);
        }
        kept.reverse();
        self.writes = kept;
        replaced
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deferred(lines: &[&str]) -> DeferredWrites {
        let mut deferred = DeferredWrites::default();
        for line in lines {
            deferred.push(0, OwnedWords::of(line.split(' ').map(str::as_bytes)).words(), line.starts_with("RENAME"));
        }
        deferred
    }

    fn lines(deferred: &DeferredWrites) -> Vec<String> {
        let line = |write: &DeferredWrite| write.words.words().iter().collect::<Vec<_>>().join(&b' ');
        deferred.writes.iter().map(|write| String::from_utf8(line(write)).unwrap()).collect()
    }

    #[test]
    fn expiries_of_keys_are_left_out() {
        let writes = deferred(&["PEXPIREAT k 5", "SET k PXAT PXAT 5", "SET k v", "RESTORE k 5 payload ABSTTL"]);
        assert_eq!(lines(&writes), ["SET k PXAT", "SET k v", "RESTORE k 0 payload ABSTTL"]);
    }

    #[test]
    fn only_the_last_expiry_of_a_field_is_kept() {
        let mut writes = deferred(&[
            "HPEXPIREAT k 1 FIELDS 1 a",
            "HPEXPIREAT k 2 FIELDS 3 a b c",
            "HINCRBY k a 1",
            "HPEXPIREAT k 3 FIELDS 1 a",
            "HPERSIST k FIELDS 1 c",
            "RENAME k other",
            "HPEXPIREAT k 4 FIELDS 2 a d",
        ]);
        let replaced = writes.drop_replaced_field_expiries();
        assert_eq!(lines(&writes)[..3], ["HPEXPIREAT k 2 FIELDS 1 b", "HINCRBY k a 1", "HPEXPIREAT k 3 FIELDS 1 a"]);
        assert_eq!(writes.writes.len(), 6);
        let fields = HashSet::from([b"a".to_vec(), b"b".to_vec(), b"c".to_vec()]);
        assert_eq!(replaced[&DbKey { db: 0, name: b"k".to_vec() }], fields);
    }
}
