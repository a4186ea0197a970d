//! Decides which of two primaries has the later state of each function library.
//!
//! Each primary stamps a library when it loads or deletes it. A merge takes only what has a later stamp, library by library.
//! So merges can be repeated, and can overtake a change that is still on its way to a primary, or be overtaken by it.

use std::collections::BTreeMap;

/// The start of the record that carries the stamps.
const RECORD_PREFIX: &[u8] = b"larder-functions:";

/// The most deletions that are remembered, and the longest name among them. The oldest are forgotten first.
const DELETIONS_MAX: usize = 1024;
const DELETED_NAME_LEN_MAX: usize = 1024;

/// The last change of a library.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// 0 if the time is unknown, as for libraries from a file without stamps.
    pub unix_ms: u64,
    pub is_deletion: bool,
}

/// The stamps of libraries, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stamps {
    by_name: BTreeMap<Box<[u8]>, Stamp>,
}

impl Stamps {
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    pub fn get(&self, name: &[u8]) -> Option<Stamp> {
        self.by_name.get(name).copied()
    }

    pub fn set(&mut self, name: &[u8], stamp: Stamp) {
        // A client can ask to delete any name, but no library has a blank in its own.
        if name.contains(&b' ') || stamp.is_deletion && name.len() > DELETED_NAME_LEN_MAX {
            return;
        }
        self.by_name.insert(name.into(), stamp);
        let deletions = self.by_name.iter().filter(|(_, stamp)| stamp.is_deletion);
        if deletions.clone().count() > DELETIONS_MAX
            && let Some((oldest, _)) = deletions.min_by_key(|(_, stamp)| stamp.unix_ms)
        {
            let oldest = oldest.clone();
            self.by_name.remove(&oldest);
        }
    }

    /// The record for files, replicas and other primaries, such as `larder-functions:+1700:loaded -1800:deleted `.
    pub fn to_record(&self) -> Vec<u8> {
        let mut record = RECORD_PREFIX.to_vec();
        for (name, stamp) in &self.by_name {
            record.push(if stamp.is_deletion { b'-' } else { b'+' });
            record.extend_from_slice(format!("{}:", stamp.unix_ms).as_bytes());
            record.extend_from_slice(name);
            record.push(b' ');
        }
        record
    }

    /// Reads the result of [`Stamps::to_record`]. Returns `None` for any other record.
    pub fn from_record(record: &[u8]) -> Option<Stamps> {
        let mut stamps = Stamps::default();
        for word in record.strip_prefix(RECORD_PREFIX)?.split(|byte| *byte == b' ') {
            let Some((sign, rest)) = word.split_first() else { continue };
            let colon = rest.iter().position(|byte| *byte == b':')?;
            let unix_ms = std::str::from_utf8(&rest[..colon]).ok()?.parse().ok()?;
            stamps.by_name.insert(rest[colon + 1..].into(), Stamp { unix_ms, is_deletion: *sign == b'-' });
        }
        Some(stamps)
    }
}

/// The libraries of a primary as another one sees them.
#[derive(Clone, Debug, Default)]
pub struct StampedLibraries {
    /// The code of each library, by name.
    pub codes: BTreeMap<Box<[u8]>, Box<[u8]>>,
    pub stamps: Stamps,
}

impl StampedLibraries {
    /// The libraries whose last change here is later than in `other`, with its stamp.
    pub fn later_than(&self, other: &StampedLibraries) -> Vec<(&[u8], Stamp)> {
        let deleted = self.stamps.by_name.keys().filter(|name| !self.codes.contains_key(*name));
        let mut later = Vec::new();
        for name in self.codes.keys().chain(deleted) {
            if let Some(stamp) = self.last_change(name)
                && other.last_change(name).is_none_or(|theirs| theirs.unix_ms < stamp.unix_ms)
            {
                later.push((&**name, stamp));
            }
        }
        later
    }

    /// A stamp counts only if it agrees with the libraries: a stream or file of Redis changes them without stamps.
    fn last_change(&self, name: &[u8]) -> Option<Stamp> {
        let is_loaded = self.codes.contains_key(name);
        match self.stamps.get(name) {
            Some(stamp) if stamp.is_deletion != is_loaded => Some(stamp),
            _ if is_loaded => Some(Stamp::default()),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The libraries with these names, and the stamps of a record.
    fn libraries(names: &[&str], stamps: &str) -> StampedLibraries {
        let codes = names.iter().map(|name| (name.as_bytes().into(), Box::default())).collect();
        StampedLibraries { codes, stamps: Stamps::from_record(&[RECORD_PREFIX, stamps.as_bytes()].concat()).unwrap() }
    }

    fn later(one: &StampedLibraries, other: &StampedLibraries) -> Vec<String> {
        one.later_than(other).iter().map(|(name, _)| String::from_utf8_lossy(name).into_owned()).collect()
    }

    #[test]
    fn each_library_is_decided_by_itself() {
        let one = libraries(&["both", "deleted", "new"], "+5:both +5:deleted +9:new");
        let other = libraries(&["both", "missed"], "+5:both -7:deleted +6:missed");
        assert_eq!(later(&one, &other), ["new"]);
        assert_eq!(later(&other, &one), ["missed", "deleted"]);
    }

    #[test]
    fn a_library_without_a_stamp_only_fills_a_gap() {
        let old = libraries(&["deleted", "replaced", "unknown"], "-9:deleted");
        let new = libraries(&["replaced"], "-1:deleted +1:replaced");
        assert_eq!(later(&old, &new), ["unknown"]);
        assert_eq!(later(&new, &old), ["replaced", "deleted"]);
    }

    #[test]
    fn a_library_that_is_merely_missing_deletes_nothing() {
        let (missing, loaded) = (libraries(&[], "+9:lib"), libraries(&["lib"], "+5:lib"));
        assert!(later(&missing, &loaded).is_empty());
        assert_eq!(later(&loaded, &missing), ["lib"]);
    }

    #[test]
    fn the_record_is_bounded_and_reads_back() {
        let mut stamps = Stamps::default();
        stamps.set(b"kept", Stamp { unix_ms: 0, is_deletion: false });
        for unix_ms in 1..=DELETIONS_MAX as u64 + 1 {
            stamps.set(format!("lib{unix_ms}").as_bytes(), Stamp { unix_ms, is_deletion: true });
        }
        for name in [&b"a b"[..], &[b'x'; DELETED_NAME_LEN_MAX + 1]] {
            stamps.set(name, Stamp { unix_ms: u64::MAX, is_deletion: true });
            assert_eq!(stamps.get(name), None);
        }
        assert_eq!([&b"kept"[..], b"lib1", b"lib2"].map(|name| stamps.get(name).is_some()), [true, false, true]);
        assert_eq!(Stamps::from_record(&stamps.to_record()), Some(stamps));
        assert_eq!(Stamps::from_record(b"larder-guard:+1:lib"), None);
    }
}
