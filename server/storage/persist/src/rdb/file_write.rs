//! Writes RDB files and snapshots for replicas: the header, the captured records, and the end with its checksum.

use super::write::{push_length, push_millis, push_string};
use super::{RdbReader, RdbVersion, push_body, type_byte, value_type};
use larder_base::cache_meta::CacheMeta;
use larder_base::crc64::crc64;
use larder_base::number::{Digits, parse_i64};
use larder_base::stamp::Version;
use larder_store::snapshot::{EncodedRecords, RecordView, SnapshotEncoder};
use larder_store::{
    AccessContext, AccessHistory, Key, KeyLabels, LockedKeys, MemcachedMeta, TagList, ValueRef, WriteTime,
};
use std::sync::Arc;

/// The opcodes that can occur in place of an entry.
pub const OPCODE_LIBRARY: u8 = 0xf5;
pub const OPCODE_IDLE: u8 = 0xf8;
pub const OPCODE_FREQUENCY: u8 = 0xf9;
pub const OPCODE_AUX: u8 = 0xfa;
pub const OPCODE_RESIZE: u8 = 0xfb;
pub const OPCODE_EXPIRES_MS: u8 = 0xfc;
pub const OPCODE_DATABASE: u8 = 0xfe;
pub const OPCODE_END: u8 = 0xff;

/// Longer strings are not compressed while a lock is held.
const STRING_INLINE_MAX: usize = 2_000;

/// How a snapshot is written.
#[derive(Clone, Debug)]
pub struct SnapshotFormat {
    pub version: RdbVersion,
    /// The number of each physical database when the snapshot began.
    pub database_numbers: Arc<[u16]>,
    /// The setting `rdbcompression`.
    pub compress: bool,
    /// The time and the eviction policy when the snapshot began. The idle times and frequencies of keys depend on both.
    pub moment: AccessContext,
    /// Whether to save when values were written. Rules with a soft TTL need it.
    pub write_times: bool,
}

/// Encodes records as entries.
pub struct EntryEncoder {
    form: SnapshotFormat,
    out: EncodedRecords,
    /// The database of the last entry in `out`.
    database: Option<usize>,
    /// Bytes of the strings in `out`.
    later_bytes: usize,
}

impl EntryEncoder {
    pub fn new(form: SnapshotFormat) -> EntryEncoder {
        EntryEncoder { form, out: EncodedRecords::default(), database: None, later_bytes: 0 }
    }
}

impl SnapshotEncoder for EntryEncoder {
    fn encode(&mut self, item: RecordView<'_>) {
        if !is_written(&item, self.form.version) {
            return;
        }
        if self.database != Some(item.db) {
            self.database = Some(item.db);
            push_database(&mut self.out.bytes, self.form.database_numbers[item.db]);
        }
        push_entry_header(&mut self.out.bytes, &item, &self.form);
        let later = match item.value {
            ValueRef::Bytes(bytes) if bytes.len() > STRING_INLINE_MAX => bytes.to_vec(),
            ValueRef::Pieces(pieces) => pieces.to_vec(),
            ValueRef::Compressed(value) => value.to_vec(),
            value => return push_value(&mut self.out.bytes, value, &self.form),
        };
        self.later_bytes += later.len();
        self.out.strings.push((self.out.bytes.len(), later));
    }

    fn drain(&mut self) -> EncodedRecords {
        (self.database, self.later_bytes) = (None, 0);
        std::mem::take(&mut self.out)
    }

    fn buffered_bytes(&self) -> usize {
        self.out.bytes.len() + self.later_bytes
    }
}

/// Appends captured entries.
pub fn push_captured(out: &mut Vec<u8>, captured: &EncodedRecords, form: &SnapshotFormat) {
    let mut from = 0;
    for (at, string) in &captured.strings {
        out.extend_from_slice(&captured.bytes[from..*at]);
        push_string(out, string, form.compress);
        from = *at;
    }
    out.extend_from_slice(&captured.bytes[from..]);
}

/// Appends a single record with its database.
pub fn push_item(out: &mut Vec<u8>, item: &RecordView<'_>, form: &SnapshotFormat) {
    if !is_written(item, form.version) {
        return;
    }
    push_database(out, form.database_numbers[item.db]);
    push_entry_header(out, item, form);
    push_value(out, item.value, form);
}

/// Whether readers of the version support the record.
fn is_written(item: &RecordView<'_>, version: RdbVersion) -> bool {
    !matches!(item.value, ValueRef::Object(object) if !version.supports(object))
}

fn push_database(out: &mut Vec<u8>, number: u16) {
    out.push(OPCODE_DATABASE);
    push_length(out, number.into());
}

/// The field of files whose version hides the filters of guards from `KEYS` and other listings.
pub const AUX_HIDDEN_GUARDS: &str = "larder-hidden-guards";

/// The field of a cache rule. It has the arguments of `CACHE.RULE SET` as strings.
pub const AUX_RULE: &str = "larder-rule";

/// The field of files whose version records clean stops. Without that record, such a file may lack writes.
pub const AUX_RECORDS_STOPS: &str = "larder-records-stops";

/// The field of snapshots that were saved with `appendonly no`. Older append-only files may lack their writes.
pub const AUX_WITHOUT_AOF: &str = "larder-without-aof";

/// The metadata that precedes an entry whose key has tags. Other servers ignore it.
const AUX_TAGS: &str = "larder-tags";

/// The metadata that precedes an entry with a known write time: Unix time in milliseconds.
const AUX_WRITTEN: &str = "larder-written";

/// The metadata that takes its place for a key with a version: the text of its [`Version`].
const AUX_VERSION: &str = "larder-version";

/// The metadata that precedes an entry with flags of a memcached client.
const AUX_FLAGS: &str = "larder-memcached-flags";

/// The metadata that precedes a negative entry.
const AUX_NEGATIVE: &str = "larder-negative";

/// The metadata that Larder saves before an entry.
#[derive(Default)]
pub struct EntryMetadata {
    pub labels: KeyLabels,
    pub date: Option<WriteTime>,
    pub is_negative: bool,
}

impl EntryMetadata {
    /// Takes a metadata field of the file if it belongs to the next entry.
    pub fn note(&mut self, name: &[u8], value: &[u8]) {
        if name == AUX_TAGS.as_bytes() {
            self.labels.tags = decode_tags(value);
        } else if name == AUX_FLAGS.as_bytes() {
            self.labels.flags = parse_i64(value).and_then(|flags| u32::try_from(flags).ok()).unwrap_or(0);
        } else if name == AUX_WRITTEN.as_bytes() {
            self.date = parse_i64(value).and_then(|ms| u64::try_from(ms).ok()).map(WriteTime::at);
        } else if name == AUX_VERSION.as_bytes() {
            self.date = Version::parse(value).map(WriteTime::of);
        } else if name == AUX_NEGATIVE.as_bytes() {
            self.is_negative = true;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.labels.tags.is_empty() && self.labels.flags == 0 && self.date.is_none() && !self.is_negative
    }

    /// Stores it with the key that was just loaded.
    pub fn apply(&self, keys: &mut LockedKeys<'_>, key: Key<'_>) {
        keys.tag(key, self.labels.tags.iter().map(|tag| &tag[..]));
        if self.labels.flags != 0 {
            keys.set_memcached_meta(key, MemcachedMeta { flags: self.labels.flags, cas: 0 });
        }
        if let Some(date) = self.date {
            keys.set_write_time(key, date);
        }
        if self.is_negative && keys.entry(key).is_some_and(|entry| entry.object().is_none() && entry.expiry().is_some())
        {
            keys.set_cache_meta(key, CacheMeta::negative());
        }
    }
}

/// The most tags of a key, and the most bytes of a tag.
pub const TAGS_MAX: usize = 64;
pub const TAG_LEN_MAX: usize = 512;

const _: () = assert!(TAG_LEN_MAX <= u16::MAX as usize, "the length of a tag takes two bytes");

/// Encodes tags as one string. Each tag follows its length, which has two bytes, little-endian.
fn encode_tags(tags: &[Box<[u8]>]) -> Vec<u8> {
    tags.iter().flat_map(|tag| (tag.len() as u16).to_le_bytes().into_iter().chain(tag.iter().copied())).collect()
}

/// Decodes the value of [`AUX_TAGS`]. Stops at the first invalid tag.
fn decode_tags(mut word: &[u8]) -> TagList {
    let mut tags = Vec::new();
    while let Some((len, rest)) = word.split_first_chunk()
        && let Some((tag, rest)) = rest.split_at_checked(u16::from_le_bytes(*len).into())
        && tags.len() < TAGS_MAX
    {
        tags.push(tag.into());
        word = rest;
    }
    tags
}

/// Appends the fields that [`EntryMetadata::note`] reads. The entry must follow.
pub fn push_entry_metadata(
    out: &mut Vec<u8>,
    labels: &KeyLabels,
    date: Option<WriteTime>,
    is_negative: bool,
    now_ms: u64,
) {
    if is_negative {
        push_aux(out, AUX_NEGATIVE, "1");
    }
    if !labels.tags.is_empty() {
        push_aux(out, AUX_TAGS, encode_tags(&labels.tags));
    }
    if labels.flags != 0 {
        push_aux(out, AUX_FLAGS, labels.flags.to_string());
    }
    if let Some(version) = date.and_then(WriteTime::version) {
        push_aux(out, AUX_VERSION, version.text());
    } else if let Some(date) = date {
        push_aux(out, AUX_WRITTEN, date.unix_ms(now_ms).to_string());
    }
}

/// Appends an entry without its value.
fn push_entry_header(out: &mut Vec<u8>, item: &RecordView<'_>, form: &SnapshotFormat) {
    push_entry_metadata(
        out,
        item.labels,
        item.date.filter(|date| form.write_times || date.version().is_some()),
        item.is_negative,
        form.moment.now_ms,
    );
    if let Some(expiry) = item.expiry {
        out.push(OPCODE_EXPIRES_MS);
        push_millis(out, expiry as i64);
    }
    match form.moment.access_history(item.policy) {
        Some(AccessHistory::Idle(seconds)) => {
            out.push(OPCODE_IDLE);
            push_length(out, seconds);
        }
        Some(AccessHistory::Frequency(times)) => out.extend([OPCODE_FREQUENCY, times]),
        None => {}
    }
    out.push(match item.value {
        ValueRef::Object(object) => type_byte(object, form.version),
        _ => value_type::STRING,
    });
    push_string(out, item.key, false);
}

fn push_value(out: &mut Vec<u8>, value: ValueRef<'_>, form: &SnapshotFormat) {
    let compress = form.compress;
    match value {
        ValueRef::Object(object) => push_body(out, object, form.version, compress),
        ValueRef::Bytes(bytes) => push_string(out, bytes, compress),
        ValueRef::Pieces(pieces) => push_string(out, &pieces.to_vec(), compress),
        ValueRef::Compressed(value) => push_string(out, &value.to_vec(), compress),
        ValueRef::Int(number) => push_string(out, Digits::new().format(number).as_bytes(), compress),
    }
}

/// Appends the magic and the metadata of the file: names and values.
pub fn push_header(out: &mut Vec<u8>, version: RdbVersion, metadata: &[(&str, String)]) {
    out.extend_from_slice(version.magic().as_bytes());
    metadata.iter().for_each(|(name, value)| push_aux(out, name, value));
}

/// Appends metadata.
pub fn push_aux(out: &mut Vec<u8>, name: &str, value: impl AsRef<[u8]>) {
    out.push(OPCODE_AUX);
    push_string(out, name.as_bytes(), false);
    push_string(out, value.as_ref(), false);
}

/// Appends an [`AUX_RULE`].
pub fn push_rule<'a>(out: &mut Vec<u8>, words: impl Iterator<Item = &'a [u8]>) {
    let mut value = Vec::new();
    for word in words {
        push_string(&mut value, word, false);
    }
    push_aux(out, AUX_RULE, value);
}

/// The words in the value of an [`AUX_RULE`].
pub fn rule_words(value: &[u8]) -> Vec<Vec<u8>> {
    let mut reader = RdbReader::new(value, RdbVersion::V11.number());
    std::iter::from_fn(|| Some(reader.string().ok()?.into_owned())).collect()
}

/// Appends a library of functions.
pub fn push_library(out: &mut Vec<u8>, source: &[u8]) {
    out.push(OPCODE_LIBRARY);
    push_string(out, source, true);
}

/// Appends the number of keys in a database and how many have an expiry, as a hint for loading.
pub fn push_resize_hint(out: &mut Vec<u8>, number: u16, keys: usize, expiring: usize) {
    push_database(out, number);
    out.push(OPCODE_RESIZE);
    push_length(out, keys as u64);
    push_length(out, expiring as u64);
}

/// The CRC-64 of all bytes so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct FileChecksum(u64);

impl FileChecksum {
    pub fn add(&mut self, bytes: &[u8]) {
        self.0 = crc64(self.0, bytes);
    }

    /// The last bytes of a file: the end opcode and the checksum, which is 0 unless `is_wanted` is true. The opcode
    /// must not have been added yet.
    pub fn end(mut self, is_wanted: bool) -> [u8; 9] {
        self.add(&[OPCODE_END]);
        let mut end = [OPCODE_END; 9];
        end[1..].copy_from_slice(&if is_wanted { self.0 } else { 0 }.to_le_bytes());
        end
    }
}
