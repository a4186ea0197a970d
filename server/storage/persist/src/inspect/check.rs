//! The report of `larder rdb check`.

use super::super::rdb::file::{Checksum, RdbEvent, SkippedItem};
use super::super::rdb::{GuardSet, LoadFindings, VERSION_VALKEY, is_version_known};
use super::FileSummary;
use super::text::grouped;
use larder_base::calendar::UtcTime;
use larder_base::memory;
use larder_base::number::round_to;
use larder_store::DATABASES_USUAL;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;

/// The most databases that are counted separately. Servers have 16 by default.
const DATABASES_MAX: usize = 1024;

#[derive(Clone, Copy, Default)]
struct KeyCounts {
    all: u64,
    expiring: u64,
    expired: u64,
}

/// The contents of a file, and the server that wrote it.
pub(super) struct CheckReport {
    now_ms: u64,
    all: KeyCounts,
    databases: BTreeMap<u64, KeyCounts>,
    empty: u64,
    libraries: u64,
    guards: GuardSet,
    module_parts: u64,
    imports: u64,
    /// Keys with metadata of modules.
    with_metadata: u64,
    findings: LoadFindings,
    /// The metadata that identifies the server. The last one that is present counts.
    writers: [Option<String>; 3],
    written_at: Option<u64>,
}

const WRITERS: [(&str, &str); 3] = [("redis-ver", "Redis"), ("valkey-ver", "Valkey"), ("larder-ver", "Larder")];

/// Longer metadata is ignored.
const AUX_MAX: usize = 64;

impl CheckReport {
    pub(super) fn at(now_ms: u64) -> CheckReport {
        CheckReport {
            now_ms,
            all: KeyCounts::default(),
            databases: BTreeMap::new(),
            empty: 0,
            libraries: 0,
            guards: GuardSet::default(),
            module_parts: 0,
            imports: 0,
            with_metadata: 0,
            findings: LoadFindings::default(),
            writers: [None, None, None],
            written_at: None,
        }
    }

    pub(super) fn take(&mut self, event: &RdbEvent) {
        self.findings.take(event);
        match event {
            RdbEvent::Entry(entry) if entry.guard().is_some() => _ = self.guards.add(entry),
            RdbEvent::Entry(entry) => self.count(entry.database, entry.expiry_ms),
            RdbEvent::Aux { name, value } => self.note(name, value),
            RdbEvent::Library(_) => self.libraries += 1,
            RdbEvent::Skipped(SkippedItem::Empty { .. }) => self.empty += 1,
            RdbEvent::Skipped(SkippedItem::ModuleAux(_)) => self.module_parts += 1,
            RdbEvent::Skipped(SkippedItem::SlotImport(_)) => self.imports += 1,
            RdbEvent::Skipped(SkippedItem::KeyMetadata) => self.with_metadata += 1,
            RdbEvent::Skipped(SkippedItem::SlotInfo | SkippedItem::Unsupported { .. }) => {}
            RdbEvent::Database(_) | RdbEvent::Resize { .. } | RdbEvent::NeedMore | RdbEvent::End(_) => {}
        }
    }

    fn count(&mut self, database: u64, expiry_ms: Option<u64>) {
        let one = |keys: &mut KeyCounts| {
            keys.all += 1;
            keys.expiring += u64::from(expiry_ms.is_some());
            keys.expired += u64::from(expiry_ms.is_some_and(|expiry| expiry <= self.now_ms));
        };
        one(&mut self.all);
        if self.databases.len() < DATABASES_MAX || self.databases.contains_key(&database) {
            one(self.databases.entry(database).or_default());
        }
    }

    fn note(&mut self, name: &[u8], value: &[u8]) {
        let text = || str::from_utf8(value).ok().filter(|text| text.len() <= AUX_MAX);
        if name == b"ctime" {
            self.written_at = text().and_then(|text| text.parse().ok());
        }
        if let Some(at) = WRITERS.iter().position(|(known, _)| known.as_bytes() == name) {
            self.writers[at] = text().map(|text| text.chars().filter(|letter| !letter.is_control()).collect());
        }
    }

    /// The name and version of the server.
    fn writer(&self) -> Option<String> {
        let named = self.writers.iter().zip(WRITERS).rev();
        named.filter_map(|(version, (_, server))| version.as_ref().map(|version| format!("{server} {version}"))).next()
    }

    pub(super) fn text(&self, path: &Path, summary: &FileSummary) -> String {
        let server = if summary.version >= VERSION_VALKEY { "Valkey" } else { "Redis" };
        let mut out = format!("{}: a valid RDB file\n", path.display());
        let mut line = |name: &str, text: String| out += &format!("  {name:<11} {text}\n");
        let newer =
            if is_version_known(summary.version) { "" } else { ", which is newer than the formats that Larder knows" };
        line("format", format!("{} of {server}{newer}", summary.version));
        line("written by", self.writer().unwrap_or_else(|| "unknown".to_owned()));
        let written_at = self.written_at.map(|seconds| UtcTime::from_unix(seconds).to_string());
        line("written at", written_at.unwrap_or_else(|| "unknown".to_owned()));
        line("keys", self.all.text());
        for (database, keys) in &self.databases {
            line("", format!("db{database}: {}", keys.text()));
        }
        if let Some(highest) = self.databases.keys().next_back().filter(|highest| **highest >= DATABASES_USUAL as u64) {
            line(
                "",
                format!("a server needs the setting `databases {}` or more to load it", highest.saturating_add(1)),
            );
        }
        let left = self.all.all - self.databases.values().map(|keys| keys.all).sum::<u64>();
        let notes = [
            ("keys in other databases", left),
            ("empty keys (ignored)", self.empty),
            ("function libraries", self.libraries),
            ("guards", self.guards.count()),
            ("module data sections (ignored)", self.module_parts),
            ("slot migrations in progress, whose keys are included", self.imports),
            ("keys with module metadata (the metadata is ignored)", self.with_metadata),
        ];
        for (what, count) in notes.into_iter().filter(|(_, count)| *count > 0) {
            line("", format!("{what}: {}", grouped(count)));
        }
        self.findings.lines().into_iter().for_each(|finding| line("", finding));
        line("bytes", format!("{} ({})", grouped(summary.bytes), memory::rounded(summary.bytes)));
        if summary.bytes_behind > 0 {
            line("", format!("{} more after the end marker (ignored)", grouped(summary.bytes_behind)));
        }
        line("checksum", checksum(summary.checksum).to_owned());
        line("read in", format!("{:.2} s", summary.elapsed.as_secs_f64()));
        out
    }

    pub(super) fn json(&self, path: &Path, summary: &FileSummary) -> String {
        let database = |(number, keys): (&u64, &KeyCounts)| json!({ "database": number, "keys": keys.all, "expiring": keys.expiring, "expired": keys.expired });
        let databases: Vec<Value> = self.databases.iter().map(database).collect();
        let checksum = if summary.checksum == Checksum::Valid { "right" } else { "absent" };
        let report = json!({
            "file": path.display().to_string(),
            "sound": true,
            "format": summary.version,
            "written_by": self.writer(),
            "written_at": self.written_at,
            "databases": databases,
            "empty": self.empty,
            "libraries": self.libraries,
            "module_parts": self.module_parts,
            "slot_imports": self.imports,
            "guards": self.guards.count(),
            "keys_with_metadata": self.with_metadata,
            "unsupported": self.findings.unsupported_keys(),
            "changed": self.findings.changed_keys(),
            "bytes": summary.bytes,
            "bytes_behind": summary.bytes_behind,
            "checksum": checksum,
            "seconds": round_to(summary.elapsed.as_secs_f64(), 3),
            "keys": self.all.all,
            "expiring": self.all.expiring,
            "expired": self.all.expired,
        });
        format!("{report}\n")
    }
}

fn checksum(checksum: Checksum) -> &'static str {
    match checksum {
        Checksum::Valid => "valid",
        Checksum::Absent => "none was computed, so damage that leaves values readable cannot be detected",
    }
}

impl KeyCounts {
    fn text(&self) -> String {
        let KeyCounts { all, expiring, expired } = *self;
        match (expiring, expired) {
            (0, _) => grouped(all),
            (_, 0) => format!("{}, {} expire", grouped(all), grouped(expiring)),
            _ => format!("{}, {} expire, {} of them have expired", grouped(all), grouped(expiring), grouped(expired)),
        }
    }
}
