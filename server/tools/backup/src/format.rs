//! The items of a backup, in and out of the RDB format.

use crate::BackupError;
use crate::location::BackupSink;
use larder_persist::rdb::file::{FileError, FileReader, RdbEntry, RdbEvent, SkippedItem};
use larder_persist::rdb::file_write::{self, EntryMetadata, FileChecksum};
use larder_persist::rdb::{self, LoadFindings, RdbLimits, RdbValue, RdbVersion, value_type};
use larder_wire::resp::Reply;

const VERSION: RdbVersion = RdbVersion::V11;

/// Bytes to collect before each write.
const WRITE_BYTES: usize = 256 << 10;

pub enum Item {
    Key(Box<RdbEntry>, EntryMetadata),
    /// The source code of a library of functions.
    Library(Vec<u8>),
    /// The arguments of `CACHE.RULE SET`.
    Rule(Vec<Vec<u8>>),
}

/// Parses a file whose bytes arrive in pieces.
pub struct ItemReader {
    pub file: FileReader,
    pub findings: LoadFindings,
    /// What is known of the next key.
    metadata: EntryMetadata,
}

impl ItemReader {
    pub fn new() -> Self {
        let file = FileReader::new(RdbLimits::default());
        Self { file, findings: LoadFindings::default(), metadata: EntryMetadata::default() }
    }

    /// `None` at the end of the file, or of the bytes that were fed.
    pub fn next_item(&mut self) -> Result<Option<Item>, FileError> {
        loop {
            let event = self.file.next()?;
            self.findings.take(&event);
            match event {
                RdbEvent::NeedMore | RdbEvent::End(_) => return Ok(None),
                RdbEvent::Entry(entry) => return Ok(Some(Item::Key(entry.into(), std::mem::take(&mut self.metadata)))),
                RdbEvent::Library(code) => return Ok(Some(Item::Library(code))),
                RdbEvent::Aux { name, value } if name == file_write::AUX_RULE.as_bytes() => {
                    return Ok(Some(Item::Rule(file_write::rule_words(&value))));
                }
                RdbEvent::Aux { name, value } => self.metadata.note(&name, &value),
                RdbEvent::Skipped(SkippedItem::Empty { .. } | SkippedItem::Unsupported { .. }) => {
                    self.metadata = EntryMetadata::default();
                }
                RdbEvent::Skipped(_) | RdbEvent::Database(_) | RdbEvent::Resize { .. } => {}
            }
        }
    }

    /// Whether the end of the file was read, with a correct checksum.
    pub fn has_ended(&self) -> bool {
        self.file.end_of_input().is_ok()
    }
}

pub struct ItemWriter {
    sink: Box<dyn BackupSink>,
    out: Vec<u8>,
    sum: FileChecksum,
    bytes: u64,
    database: Option<u64>,
}

impl ItemWriter {
    pub fn new(sink: Box<dyn BackupSink>, now_ms: u64) -> Self {
        let mut out = Vec::new();
        let metadata = [
            ("redis-ver", larder_base::version::REDIS_VERSION.to_owned()),
            ("ctime", (now_ms / 1000).to_string()),
            ("larder-ver", larder_base::version::LARDER_VERSION.to_owned()),
            (file_write::AUX_HIDDEN_GUARDS, "1".to_owned()),
            (file_write::AUX_RECORDS_STOPS, "1".to_owned()),
        ];
        file_write::push_header(&mut out, VERSION, &metadata);
        Self { sink, out, sum: FileChecksum::default(), bytes: 0, database: None }
    }

    pub fn write(&mut self, item: &Item, now_ms: u64) -> Result<(), BackupError> {
        match item {
            Item::Key(entry, metadata) => {
                if self.database.replace(entry.database) != Some(entry.database) {
                    self.out.push(file_write::OPCODE_DATABASE);
                    rdb::push_length(&mut self.out, entry.database);
                }
                file_write::push_entry_metadata(
                    &mut self.out,
                    &metadata.labels,
                    metadata.date,
                    metadata.is_negative,
                    now_ms,
                );
                push_entry(&mut self.out, entry);
            }
            Item::Library(code) => file_write::push_library(&mut self.out, code),
            Item::Rule(words) => file_write::push_rule(&mut self.out, words.iter().map(Vec::as_slice)),
        }
        if self.out.len() >= WRITE_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), BackupError> {
        self.sum.add(&self.out);
        self.bytes += self.out.len() as u64;
        self.sink.write(&self.out)?;
        self.out.clear();
        Ok(())
    }

    /// Completes the file, and returns its length.
    pub fn finish(mut self) -> Result<u64, BackupError> {
        self.flush()?;
        self.out.extend(self.sum.end(true));
        self.flush()?;
        self.sink.commit()?;
        Ok(self.bytes)
    }
}

fn push_entry(out: &mut Vec<u8>, entry: &RdbEntry) {
    if let Some(expiry_ms) = entry.expiry_ms {
        out.push(file_write::OPCODE_EXPIRES_MS);
        rdb::push_millis(out, expiry_ms as i64);
    }
    if let Some(idle_s) = entry.idle_s {
        out.push(file_write::OPCODE_IDLE);
        rdb::push_length(out, idle_s);
    }
    if let Some(frequency) = entry.frequency {
        out.extend([file_write::OPCODE_FREQUENCY, frequency]);
    }
    out.push(match &entry.value {
        RdbValue::String(_) => value_type::STRING,
        RdbValue::Object(object) => rdb::type_byte(object, VERSION),
    });
    rdb::push_string(out, &entry.key, false);
    match &entry.value {
        RdbValue::String(text) => rdb::push_string(out, text, true),
        RdbValue::Object(object) => rdb::push_body(out, object, VERSION, true),
    }
}

/// A value as `RESTORE` takes it.
pub fn payload(value: &RdbValue) -> Vec<u8> {
    let mut payload = Vec::new();
    match value {
        RdbValue::String(text) => rdb::dump_string(&mut payload, text, false),
        RdbValue::Object(object) => rdb::dump_object(&mut payload, object, VERSION, false),
    }
    payload
}

/// Turns the reply of `CACHE.RULE GET` into arguments of `CACHE.RULE SET`, which needs a field even if all have their
/// defaults.
pub fn rule_fields(reply: &[Reply]) -> Option<Vec<&[u8]>> {
    if reply.is_empty() { Some(vec![b"lease", b"off"]) } else { reply.iter().map(Reply::as_bytes).collect() }
}
