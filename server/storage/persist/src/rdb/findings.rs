//! How the data that is loaded from a file differs from the file, for the log and for `larder rdb check`.

use super::UnsupportedType;
use super::file::{RdbEvent, SkippedItem, quoted_key};
use std::collections::BTreeMap;

/// The most types that are counted separately. A damaged file can name any number.
const TYPES_MAX: usize = 32;

/// The most changed values that are described.
const CHANGES_MAX: usize = 5;

/// Collects differences from the items of a file.
#[derive(Default)]
pub struct LoadFindings {
    /// The number of keys of each type that Larder does not have, and a description of the first.
    unsupported: BTreeMap<UnsupportedType, (u64, String)>,
    /// Keys of further types.
    others: u64,
    /// Descriptions of the first values that were changed.
    changes: Vec<String>,
    changed: u64,
}

impl LoadFindings {
    /// Notes the differences that an item has.
    pub fn take(&mut self, event: &RdbEvent) {
        match event {
            RdbEvent::Entry(entry) if !entry.notes.is_empty() => {
                self.changed += 1;
                if self.changes.len() < CHANGES_MAX {
                    let notes: Vec<String> = entry.notes.iter().map(ToString::to_string).collect();
                    self.changes.push(format!("key {}: {}", place(entry.database, &entry.key), notes.join("; ")));
                }
            }
            RdbEvent::Skipped(SkippedItem::Unsupported { database, key, value }) => {
                if self.unsupported.len() == TYPES_MAX && !self.unsupported.contains_key(value) {
                    self.others += 1;
                } else {
                    self.unsupported.entry(*value).or_insert_with(|| (0, place(*database, key))).0 += 1;
                }
            }
            _ => {}
        }
    }

    /// The number of keys that are left out, as Larder does not have their types.
    pub fn unsupported_keys(&self) -> u64 {
        self.unsupported.values().map(|(keys, _)| keys).sum::<u64>() + self.others
    }

    /// The number of values that were changed.
    pub fn changed_keys(&self) -> u64 {
        self.changed
    }

    /// A few sentences without a full stop.
    pub fn lines(&self) -> Vec<String> {
        let unsupported = self.unsupported.iter();
        let mut lines: Vec<String> = unsupported
            .map(|(value, (keys, first))| {
                format!("keys without a counterpart in Larder are left out: {keys} of the {value}, such as {first}")
            })
            .collect();
        lines.extend((self.others > 0).then(|| format!("{} keys of other types are left out", self.others)));
        lines.extend(self.changes.iter().cloned());
        let more = self.changed - self.changes.len() as u64;
        lines.extend((more > 0).then(|| format!("{more} more values differ from the file in similar ways")));
        lines
    }
}

fn place(database: u64, key: &[u8]) -> String {
    format!("{} in database {database}", quoted_key(key))
}

#[cfg(test)]
mod tests {
    use super::super::{LoadNote, ModuleType, RdbValue, file::RdbEntry};
    use super::*;

    fn unsupported(value: UnsupportedType) -> RdbEvent {
        RdbEvent::Skipped(SkippedItem::Unsupported { database: 3, key: b"k".to_vec(), value })
    }

    fn changed(notes: &[LoadNote]) -> RdbEvent {
        let (key, value) = (b"s\n".to_vec(), RdbValue::String(Vec::new()));
        let (expiry_ms, idle_s, frequency) = Default::default();
        let notes = notes.to_vec();
        RdbEvent::Entry(RdbEntry { database: 0, key, value, expiry_ms, idle_s, frequency, kind: 21, bytes: 9, notes })
    }

    #[test]
    fn differences_are_counted_and_the_first_described() {
        let mut findings = LoadFindings::default();
        for event in [changed(&[]), unsupported(UnsupportedType::Array), unsupported(UnsupportedType::Array)] {
            findings.take(&event);
        }
        for _ in 0..7 {
            findings.take(&changed(&[LoadNote::StreamLastId, LoadNote::Duplicates]));
        }
        let lines = findings.lines();
        assert_eq!(
            lines[0],
            "keys without a counterpart in Larder are left out: 2 of the type array, such as \"k\" in database 3"
        );
        assert!(lines[1].starts_with(r#"key "s\n" in database 0: the last ID"#), "{}", lines[1]);
        assert_eq!((lines.len(), lines[6].as_str()), (7, "2 more values differ from the file in similar ways"));
        assert_eq!((findings.unsupported_keys(), findings.changed_keys()), (2, 7));
    }

    #[test]
    fn any_number_of_types_takes_little_memory() {
        let mut findings = LoadFindings::default();
        (0..1000).for_each(|number| findings.take(&unsupported(UnsupportedType::Module(ModuleType(number << 10)))));
        assert_eq!((findings.unsupported_keys(), findings.lines().len()), (1000, TYPES_MAX + 1));
        assert_eq!(findings.lines()[TYPES_MAX], "968 keys of other types are left out");
    }
}
