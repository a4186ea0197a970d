//! The report of `larder rdb stats`. It counts bytes in the file, which are fewer than in memory.

use super::super::rdb::file::{RdbEntry, RdbEvent};
use super::super::rdb::{GuardSet, RdbValue, value_type};
use super::FileSummary;
use super::pattern::{KeyTotals, Patterns};
use super::text::{grouped, key_member, key_text, share, table};
use larder_base::memory;
use larder_base::number::round_to;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;

const BIGGEST: usize = 10;
const PATTERNS: usize = 20;

/// Longer keys are truncated.
const KEY_KEPT: usize = 1024;

/// The ranges of the remaining time to live: names, and upper bounds in milliseconds.
const TIMES: [(&str, u64); 7] = [
    ("has expired", 1),
    ("under a minute", 60_000),
    ("under an hour", 3_600_000),
    ("under a day", 86_400_000),
    ("under a week", 604_800_000),
    ("under 30 days", 2_592_000_000),
    ("30 days or more", u64::MAX),
];

/// The name for keys without an expiry.
const LASTING: &str = "does not expire";

/// The names of a type and of its encoding.
type TypeNames = (&'static str, &'static str);

/// The space that keys take in a file.
pub(super) struct StatsReport {
    now_ms: u64,
    all: KeyTotals,
    /// With the number of their elements.
    kinds: BTreeMap<(u8, TypeNames), (KeyTotals, u64)>,
    biggest: Vec<LargeKey>,
    patterns: Patterns,
    lasting: KeyTotals,
    times: [KeyTotals; TIMES.len()],
    guards: GuardSet,
    /// The bytes of their filters, which are not among the keys.
    guard_bytes: u64,
}

struct LargeKey {
    database: u64,
    key: Vec<u8>,
    key_len: usize,
    kind: &'static str,
    bytes: u64,
    /// The number of elements, or the bytes of a string.
    len: u64,
}

impl StatsReport {
    pub(super) fn at(now_ms: u64) -> StatsReport {
        StatsReport {
            now_ms,
            all: KeyTotals::default(),
            kinds: BTreeMap::new(),
            biggest: Vec::new(),
            patterns: Patterns::default(),
            lasting: KeyTotals::default(),
            times: [KeyTotals::default(); TIMES.len()],
            guards: GuardSet::default(),
            guard_bytes: 0,
        }
    }

    pub(super) fn take(&mut self, event: &RdbEvent) {
        let RdbEvent::Entry(entry) = event else { return };
        if self.guards.add(entry) {
            self.guard_bytes += entry.bytes;
            return;
        }
        let one = KeyTotals { keys: 1, bytes: entry.bytes };
        self.all.add(one);
        let (sum, elements) = self.kinds.entry((entry.kind, value_type::names(entry.kind, &entry.value))).or_default();
        sum.add(one);
        *elements += len(entry);
        self.patterns.add(&entry.key, entry.bytes);
        match entry.expiry_ms {
            None => self.lasting.add(one),
            Some(expiry) => {
                let left = expiry.saturating_sub(self.now_ms);
                let at = TIMES.iter().position(|&(_, below)| left < below).unwrap_or(TIMES.len() - 1);
                self.times[at].add(one);
            }
        }
        self.rank(entry);
    }

    /// Adds the entry to the largest keys if it is one of them.
    fn rank(&mut self, entry: &RdbEntry) {
        let at = self.biggest.partition_point(|big| big.bytes >= entry.bytes);
        if at >= BIGGEST {
            return;
        }
        let key = entry.key[..entry.key.len().min(KEY_KEPT)].to_vec();
        let RdbEntry { database, bytes, .. } = *entry;
        let (kind, _) = value_type::names(entry.kind, &entry.value);
        self.biggest.insert(at, LargeKey { database, key, key_len: entry.key.len(), kind, bytes, len: len(entry) });
        self.biggest.truncate(BIGGEST);
    }

    fn kinds(&self) -> Vec<(TypeNames, KeyTotals, u64)> {
        let mut found: Vec<_> =
            self.kinds.iter().map(|(&(_, names), &(sum, elements))| (names, sum, elements)).collect();
        found.sort_by_key(|(_, sum, _)| std::cmp::Reverse(sum.bytes));
        found
    }

    pub(super) fn text(&self, path: &Path, summary: &FileSummary) -> String {
        let (keys, bytes) = (grouped(self.all.keys), memory::rounded(self.all.bytes));
        let mut out = format!("{}: {keys} keys in {bytes} (sizes in the file, not in memory)\n", path.display());
        if self.guards.count() > 0 {
            out += &format!("guards: {} in {}\n", grouped(self.guards.count()), memory::rounded(self.guard_bytes));
        }
        let mut section = |name: &str, head: &[&str], names, rows: Vec<Vec<String>>| {
            if !rows.is_empty() {
                out += &format!("\n{name}\n{}", table(head, names, &rows));
            }
        };
        let numbers = |sum: &KeyTotals| [grouped(sum.keys), grouped(sum.bytes), share(sum.bytes, self.all.bytes)];
        let kinds = self.kinds().into_iter().map(|((kind, encoding), sum, elements)| {
            let elements = if kind == "string" { "-".to_owned() } else { grouped(elements) };
            [vec![kind.to_owned(), encoding.to_owned()], numbers(&sum).to_vec(), vec![elements]].concat()
        });
        section("By type", &["type", "in the file as", "keys", "bytes", "share", "elements"], 2, kinds.collect());

        let biggest = self.biggest.iter().map(|big| {
            let kind = big.kind;
            let elements = if kind == "string" { "-".to_owned() } else { grouped(big.len) };
            let place = format!("db{}", big.database);
            vec![key_text(&big.key), place, kind.to_owned(), grouped(big.bytes), elements]
        });
        section("The largest keys", &["key", "in", "type", "bytes", "elements"], 3, biggest.collect());

        let (largest, others, is_whole) = self.patterns.largest(PATTERNS);
        let row = |name: String, sum: &KeyTotals| [vec![name], numbers(sum).to_vec()].concat();
        let mut rows: Vec<_> = largest.iter().map(|(pattern, sum)| row(key_text(pattern), sum)).collect();
        if others.keys > 0 {
            rows.push(row("all others".to_owned(), &others));
        }
        section("By key pattern (IDs and numbers as *)", &["pattern", "keys", "bytes", "share"], 1, rows);

        let mut rows = vec![row(LASTING.to_owned(), &self.lasting)];
        rows.extend(TIMES.iter().zip(&self.times).map(|((name, _), sum)| row((*name).to_owned(), sum)));
        rows.retain(|row| row[1] != "0");
        section("By time to live", &["time left", "keys", "bytes", "share"], 1, rows);
        if !is_whole {
            out += "\nThere are so many patterns that rare ones were dropped. Those shown may have a few more keys.\n";
        }
        out + &format!("\nread in {:.2} s\n", summary.elapsed.as_secs_f64())
    }

    pub(super) fn json(&self, path: &Path, summary: &FileSummary) -> String {
        let elements = |kind: &str, len: u64| (kind != "string").then_some(len);
        let kinds = self.kinds().into_iter().map(|((kind, encoding), total, len)| {
            json!({
                "type": kind,
                "encoding": encoding,
                "keys": total.keys,
                "bytes": total.bytes,
                "elements": elements(kind, len),
            })
        });
        let biggest = self.biggest.iter().map(|big| {
            let kind = big.kind;
            let (name, key) = key_member("key", &big.key);
            json!({
                name: key,
                "key_bytes": big.key_len,
                "database": big.database,
                "type": kind,
                "bytes": big.bytes,
                "elements": elements(kind, big.len),
            })
        });
        let (largest, others, is_whole) = self.patterns.largest(PATTERNS);
        let patterns = largest.iter().map(|(pattern, total)| {
            let (name, pattern) = key_member("pattern", pattern);
            json!({ name: pattern, "keys": total.keys, "bytes": total.bytes })
        });
        let time = |left: &str, total: &KeyTotals| json!({ "left": left, "keys": total.keys, "bytes": total.bytes });
        let times = TIMES.iter().zip(&self.times).map(|((name, _), total)| time(name, total));
        let times = std::iter::once(time(LASTING, &self.lasting)).chain(times);
        let report = json!({
            "file": path.display().to_string(),
            "keys": self.all.keys,
            "bytes": self.all.bytes,
            "types": kinds.collect::<Vec<Value>>(),
            "biggest": biggest.collect::<Vec<Value>>(),
            "patterns": patterns.collect::<Vec<Value>>(),
            "patterns_other": { "keys": others.keys, "bytes": others.bytes },
            "patterns_complete": is_whole,
            "times_to_live": times.collect::<Vec<Value>>(),
            "guards": self.guards.count(),
            "guard_bytes": self.guard_bytes,
            "seconds": round_to(summary.elapsed.as_secs_f64(), 3),
        });
        format!("{report}\n")
    }
}

/// The number of elements, or the bytes of a string.
fn len(entry: &RdbEntry) -> u64 {
    match &entry.value {
        RdbValue::String(text) => text.len() as u64,
        RdbValue::Object(object) => object.len() as u64,
    }
}
