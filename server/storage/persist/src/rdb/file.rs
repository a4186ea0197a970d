//! An incremental parser for RDB files. The caller feeds bytes as they arrive and takes each item as soon as it is
//! complete.
//!
//! It does no I/O, so it reads both files on disk and the snapshots that a primary sends.
//!
//! ```text
//! file  = magic item* 0xff sum:u64          `REDIS` and 4 digits, or `VALKEY` and 3; the sum exists since version 5
//! item  = opcode parts | attribute* type key value
//! ```
//!
//! The sum is the CRC-64 of all bytes before it, or 0 if it was not computed. Bytes after it are ignored.
//!
//! Source: the comments in Redis's and Valkey's `rdb.h`, and the files that their servers write.

mod error;
#[cfg(test)]
mod tests;

use super::compressed_file::MAGIC as COMPRESSED;
use super::hash_template::HashTemplates;
use super::item_scanner::{self, ItemPart, ItemScanner};
use super::{
    LoadNote, RdbLimits, RdbReader, RdbResult, RdbValue, RdbValueError, UnsupportedType, VERSION_VALKEY,
    is_version_known,
};
pub(super) use error::quoted_key;
pub use error::{FileError, FileProblem};
use larder_base::crc64::crc64;

/// Bytes of magic and version.
const HEAD: usize = 9;

const REDIS: &[u8] = b"REDIS";
const VALKEY: &[u8] = b"VALKEY";

/// The first version with a checksum.
const VERSION_WITH_SUM: u16 = 5;

/// The first version with templates of hashes.
const VERSION_WITH_TEMPLATES: u16 = 15;

/// The first version with keys that are exempt from eviction.
const VERSION_WITH_NO_EVICT: u16 = 17;

/// The first bytes of items. Lower ones are types of values.
mod opcode {
    /// All types of values will stay below this.
    pub(super) const FIRST: u8 = 240;
    /// Redis 8.12: the next key is exempt from eviction.
    pub(super) const NO_EVICT: u8 = 241;
    /// Valkey 9.2: a command that a client sent while the file was written for a replica.
    pub(super) const COMMAND: u8 = 242;
    /// The same byte in Redis 8.10: the field names that several hashes share.
    pub(super) const HASH_TEMPLATE: u8 = 242;
    /// Valkey 9: slots that are being imported. Their keys are in the file. For Redis, see
    /// [`super::item_scanner::KEY_METADATA`].
    pub(super) const SLOT_IMPORT: u8 = 243;
    /// Redis 7.4: the number of keys in a slot.
    pub(super) const SLOT_INFO: u8 = 244;
    /// A library of functions, since RDB 10.
    pub(super) const LIBRARY: u8 = 245;
    /// Data that a module stores besides keys.
    pub(super) const MODULE_AUX: u8 = 247;
    /// Seconds since the next key was last used.
    pub(super) const IDLE: u8 = 248;
    /// The frequency of use of the next key, on the logarithmic scale of Redis's LFU.
    pub(super) const FREQUENCY: u8 = 249;
    /// A name and a text: metadata of the file.
    pub(super) const AUX: u8 = 250;
    /// The number of keys in the database, and how many of them have an expiry.
    pub(super) const RESIZE: u8 = 251;
    /// The expiry of the next key in milliseconds.
    pub(super) const EXPIRY_MS: u8 = 252;
    /// The expiry of the next key in seconds.
    pub(super) const EXPIRY_S: u8 = 253;
    /// The database of the following keys.
    pub(super) const DATABASE: u8 = 254;
    pub(super) const END: u8 = 255;
}

/// The capacity that the window keeps between items: a few times the size of a typical read.
const WINDOW_KEPT: usize = 4 << 20;

/// The parser. Pass it bytes with [`FileReader::feed`], then call [`FileReader::next`] until it needs more.
///
/// It stores the bytes that were fed and not taken yet, and the current item. Announced lengths reserve no memory. So
/// the memory is limited by the longest item, by the size of each feed, and by the bytes that the templates of hashes
/// have in the file. To limit the length of items, check [`FileReader::unread`] before feeding more.
pub struct FileReader {
    limits: RdbLimits,
    window: Vec<u8>,
    /// The start of the current item in the window.
    start: usize,
    /// Bytes of the file before the current item.
    offset: u64,
    /// The CRC-64 of the bytes before the window. Vector instructions pay only for many items at once.
    sum: u64,
    version: Option<u16>,
    database: u64,
    attributes: KeyAttributes,
    templates: HashTemplates,
    stage: ReadState,
}

enum ReadState {
    Head,
    /// Between two items.
    Between,
    Inside(ItemScanner),
    Ended(Checksum),
    Failed(FileError),
}

/// The attributes of the next key.
#[derive(Clone, Copy, Default)]
struct KeyAttributes {
    expiry_ms: Option<u64>,
    idle_s: Option<u64>,
    frequency: Option<u8>,
    is_exempt: bool,
    /// Bytes of the attributes in the file.
    bytes: u64,
}

/// The next item of the file, or why there is none.
pub enum RdbEvent {
    /// No item is complete. Feed more bytes, or call [`FileReader::end_of_input`] if there are none.
    NeedMore,
    /// Metadata such as `redis-ver` or `ctime`. Ignore unknown names.
    Aux {
        name: Vec<u8>,
        value: Vec<u8>,
    },
    /// The database of the following entries. It is 0 before the first such item.
    Database(u64),
    /// The number of keys in the database, and how many have an expiry. This is only a hint and may be wrong.
    Resize {
        keys: u64,
        expiring: u64,
    },
    Entry(RdbEntry),
    /// The source code of a library of functions.
    Library(Vec<u8>),
    /// An item without effect.
    Skipped(SkippedItem),
    /// The file is complete. Further calls return the same.
    End(Checksum),
}

/// A key with its value. Expired keys are returned like all others, and a key may occur twice.
pub struct RdbEntry {
    pub database: u64,
    pub key: Vec<u8>,
    pub value: RdbValue,
    /// In milliseconds since 1970, at least 1. Earlier times are changed to 1.
    pub expiry_ms: Option<u64>,
    /// Seconds since the key was last used.
    pub idle_s: Option<u64>,
    /// The frequency of use, on the logarithmic scale of Redis's LFU.
    pub frequency: Option<u8>,
    /// The type byte of the value, one of [`super::value_type`].
    pub kind: u8,
    /// Bytes of the entry in the file.
    pub bytes: u64,
    /// How the value differs from the one in the file.
    pub notes: Vec<LoadNote>,
}

/// Valid items that are ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SkippedItem {
    /// A key whose value has a type that Larder does not have.
    Unsupported { database: u64, key: Vec<u8>, value: UnsupportedType },
    /// A key whose collection has no elements. Redis ignores these, too.
    Empty { database: u64, key: Vec<u8>, kind: u8 },
    /// Data that the module with this number has stored besides keys.
    ModuleAux(u64),
    /// Metadata that modules have attached to the next key.
    KeyMetadata,
    /// The number of keys in a slot: a hint of Redis 7.4 and later.
    SlotInfo,
    /// A slot migration with this name was in progress when the file was written (Valkey 9). The file contains keys of
    /// these slots, although the writer did not own them yet.
    SlotImport(Vec<u8>),
}

/// The result of the checksum at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Checksum {
    /// The checksum is correct.
    Valid,
    /// The checksum was not computed, or the version does not have one.
    Absent,
}

impl FileReader {
    /// A parser. The limits apply to the compact encodings of collections.
    pub fn new(limits: RdbLimits) -> FileReader {
        FileReader {
            limits,
            window: Vec::new(),
            start: 0,
            offset: 0,
            sum: 0,
            version: None,
            database: 0,
            attributes: KeyAttributes::default(),
            templates: HashTemplates::default(),
            stage: ReadState::Head,
        }
    }

    /// Appends bytes of the file.
    pub fn feed(&mut self, bytes: &[u8]) {
        // Removes the consumed bytes, but only if they are at least as many as the remaining ones. Otherwise many small
        // feeds would move a large item again and again.
        if self.start >= self.window.len() - self.start {
            self.sum = crc64(self.sum, &self.window[..self.start]);
            self.window.drain(..self.start);
            self.start = 0;
            if self.window.capacity() > WINDOW_KEPT {
                self.window.shrink_to(WINDOW_KEPT.max(self.window.len() + bytes.len()));
            }
        }
        self.window.extend_from_slice(bytes);
    }

    /// Returns the next complete item.
    ///
    /// # Errors
    ///
    /// [`FileError`]. All further calls return the same error.
    #[expect(clippy::should_implement_trait, reason = "an iterator would end where more bytes are needed")]
    pub fn next(&mut self) -> Result<RdbEvent, FileError> {
        let event = self.next_event();
        if let Err(error) = &event {
            self.stage = ReadState::Failed(error.clone());
        }
        event
    }

    /// Tells the parser that there are no more bytes. Call it when [`FileReader::next`] needs more.
    ///
    /// # Errors
    ///
    /// [`FileError`] if the file is incomplete: [`FileProblem::Truncated`], or the error that occurred before.
    pub fn end_of_input(&self) -> Result<Checksum, FileError> {
        let problem = match &self.stage {
            ReadState::Ended(checksum) => return Ok(*checksum),
            ReadState::Failed(error) => return Err(error.clone()),
            ReadState::Head if self.window.is_empty() => FileProblem::Empty,
            _ => FileProblem::Truncated { end: self.offset + (self.window.len() - self.start) as u64 },
        };
        Err(self.error(problem))
    }

    /// The format version. `None` until the header is complete.
    pub fn version(&self) -> Option<u16> {
        self.version
    }

    /// Bytes of the file that were consumed: the start of the next item.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Bytes that were fed but not consumed. At the end, these are the bytes after the file.
    pub fn unread(&self) -> &[u8] {
        &self.window[self.start..]
    }

    fn next_event(&mut self) -> Result<RdbEvent, FileError> {
        loop {
            match &mut self.stage {
                ReadState::Failed(error) => return Err(error.clone()),
                ReadState::Ended(checksum) => return Ok(RdbEvent::End(*checksum)),
                ReadState::Head => {
                    let Some(version) =
                        head(self.unread(), self.limits.reads_newer).map_err(|problem| self.error(problem))?
                    else {
                        return Ok(RdbEvent::NeedMore);
                    };
                    self.version = Some(version);
                    self.pass(HEAD);
                    self.stage = ReadState::Between;
                }
                ReadState::Between => {
                    let Some(&first) = self.unread().first() else { return Ok(RdbEvent::NeedMore) };
                    let scanner = self.scanner(first).map_err(|problem| self.error(problem))?;
                    self.stage = ReadState::Inside(scanner);
                }
                ReadState::Inside(scanner) => {
                    let is_whole = scanner.advance(&self.window[self.start..], &self.templates);
                    let len = scanner.len();
                    if !is_whole.map_err(|error| self.error(FileProblem::Value(error)))? {
                        return Ok(RdbEvent::NeedMore);
                    }
                    self.stage = ReadState::Between;
                    if let Some(event) = self.item(len)? {
                        return Ok(event);
                    }
                }
            }
        }
    }

    /// The structure of an item that begins with this byte.
    fn scanner(&self, first: u8) -> Result<ItemScanner, FileProblem> {
        use ItemPart::{Bytes, Length, Module, Text, Times};
        let version = self.version.unwrap_or_default();
        Ok(match first {
            opcode::AUX => ItemScanner::of(&[Text, Text]),
            opcode::DATABASE | opcode::IDLE => ItemScanner::of(&[Length]),
            opcode::RESIZE => ItemScanner::of(&[Length, Length]),
            opcode::EXPIRY_S => ItemScanner::of(&[Bytes(4)]),
            opcode::EXPIRY_MS => ItemScanner::of(&[Bytes(8)]),
            opcode::FREQUENCY => ItemScanner::of(&[Bytes(1)]),
            opcode::LIBRARY => ItemScanner::of(&[Text]),
            opcode::MODULE_AUX => ItemScanner::of(&[Length, Length, Length, Module]),
            opcode::SLOT_INFO => ItemScanner::of(&[Length, Length, Length]),
            opcode::SLOT_IMPORT if version >= VERSION_VALKEY => ItemScanner::of(&[Text, Times(&[Length, Length])]),
            item_scanner::KEY_METADATA if item_scanner::has_key_metadata(version) => {
                ItemScanner::of(item_scanner::METADATA)
            }
            opcode::HASH_TEMPLATE if (VERSION_WITH_TEMPLATES..VERSION_VALKEY).contains(&version) => {
                ItemScanner::of(&[Length, Times(&[Text])])
            }
            opcode::NO_EVICT if (VERSION_WITH_NO_EVICT..VERSION_VALKEY).contains(&version) => ItemScanner::of(&[]),
            opcode::COMMAND if version > VERSION_VALKEY => return Err(FileProblem::Command),
            opcode::END if version >= VERSION_WITH_SUM => ItemScanner::of(&[Bytes(8)]),
            opcode::END => ItemScanner::of(&[]),
            opcode::FIRST.. => return Err(FileProblem::UnknownOpcode(first)),
            // An unknown type is reported together with the key.
            kind => ItemScanner::of_entry(item_scanner::value(kind, version).unwrap_or_default()),
        })
    }

    /// Parses the item in the next `len` bytes. `None` if it is an attribute of the next key, or a template.
    fn item(&mut self, len: usize) -> Result<Option<RdbEvent>, FileError> {
        let bytes = &self.window[self.start..][..len];
        let mut reader = RdbReader::new(&bytes[1..], self.version.unwrap_or_default());
        let event = match bytes[0] {
            opcode::END => return self.end(len).map(Some),
            opcode::HASH_TEMPLATE => {
                let added = self.templates.add(&mut reader);
                added.map_err(|error| self.error(FileProblem::Value(error)))?;
                None
            }
            opcode::FIRST.. => {
                let read = read_opcode(bytes[0], &mut reader, &mut self.attributes);
                let event = read.map_err(|error| self.error(FileProblem::Value(error)))?;
                match &event {
                    Some(RdbEvent::Database(database)) => self.database = *database,
                    None | Some(RdbEvent::Skipped(SkippedItem::KeyMetadata)) => self.attributes.bytes += len as u64,
                    Some(_) => {}
                }
                event
            }
            kind => Some(self.entry(kind, len)?),
        };
        self.pass(len);
        Ok(event)
    }

    fn entry(&mut self, kind: u8, len: usize) -> Result<RdbEvent, FileError> {
        let body = &self.window[self.start..][1..len];
        let mut reader = RdbReader::new(body, self.version.unwrap_or_default()).with_templates(&self.templates);
        let read = reader.string().and_then(|key| {
            let value = match reader.value(kind, &self.limits) {
                Ok(_) if !reader.rest().is_empty() => return Err(RdbValueError::Corrupt),
                Err(error @ (RdbValueError::Empty | RdbValueError::Unsupported(_))) => Err(error),
                value => Ok(value?),
            };
            Ok((key.into_owned(), value))
        });
        let (key, value) = read.map_err(|error| self.error(FileProblem::Value(error)))?;
        let mut notes = reader.into_notes();
        let KeyAttributes { expiry_ms, idle_s, frequency, is_exempt, bytes } = std::mem::take(&mut self.attributes);
        notes.extend(is_exempt.then_some(LoadNote::Evictable));
        let database = self.database;
        Ok(match value {
            Err(RdbValueError::Unsupported(value)) => {
                RdbEvent::Skipped(SkippedItem::Unsupported { database, key, value })
            }
            Err(_) => RdbEvent::Skipped(SkippedItem::Empty { database, key, kind }),
            Ok(value) => {
                let bytes = bytes + len as u64;
                RdbEvent::Entry(RdbEntry { database, key, value, expiry_ms, idle_s, frequency, kind, bytes, notes })
            }
        })
    }

    /// Checks the checksum after the end opcode, if there is one.
    fn end(&mut self, len: usize) -> Result<RdbEvent, FileError> {
        let bytes = &self.window[self.start..][..len];
        let found = bytes[1..].first_chunk().map_or(0, |&sum| u64::from_le_bytes(sum));
        let computed = crc64(self.sum, &self.window[..=self.start]);
        let checksum = match found {
            0 => Checksum::Absent,
            sum if sum == computed => Checksum::Valid,
            found => return Err(self.error(FileProblem::Checksum { found, computed })),
        };
        self.pass(len);
        self.stage = ReadState::Ended(checksum);
        Ok(RdbEvent::End(checksum))
    }

    fn pass(&mut self, len: usize) {
        self.start += len;
        self.offset += len as u64;
    }

    /// An error in the current item. The item begins with the attributes of its key.
    fn error(&self, problem: FileProblem) -> FileError {
        let unread = self.unread();
        let key = unread.split_first().filter(|&(&first, _)| self.version.is_some() && first < opcode::FIRST);
        let key = key.and_then(|(_, rest)| RdbReader::new(rest, 0).string().ok());
        let begin = if key.is_some() { self.attributes.bytes } else { 0 };
        FileError { offset: self.offset - begin, key: key.map(|key| key.into_owned()), problem }
    }
}

/// The format version. `None` if more bytes are needed.
fn head(bytes: &[u8], reads_newer: bool) -> Result<Option<u16>, FileProblem> {
    let begins = |magic: &&[u8]| magic.iter().zip(bytes).all(|(one, other)| one == other);
    let magic = [REDIS, VALKEY, COMPRESSED].into_iter().find(begins).ok_or(FileProblem::BadMagic)?;
    if magic == COMPRESSED {
        return if bytes.len() < COMPRESSED.len() { Ok(None) } else { Err(FileProblem::Compressed) };
    }
    let Some(digits) = bytes.get(magic.len()..HEAD) else { return Ok(None) };
    let text = str::from_utf8(digits).ok().filter(|_| digits.iter().all(u8::is_ascii_digit));
    let version: u16 = text.and_then(|digits| digits.parse().ok()).ok_or(FileProblem::BadMagic)?;
    let is_own = (magic == VALKEY) == (version >= VERSION_VALKEY);
    if version == 0 || !is_own || !reads_newer && !is_version_known(version) {
        return Err(FileProblem::UnknownVersion { version, is_valkey: magic == VALKEY });
    }
    Ok(Some(version))
}

/// Parses an item that is not an entry. `None` if it is an attribute of the next key.
fn read_opcode(opcode: u8, reader: &mut RdbReader<'_>, attributes: &mut KeyAttributes) -> RdbResult<Option<RdbEvent>> {
    Ok(Some(match opcode {
        opcode::AUX => RdbEvent::Aux { name: reader.string()?.into_owned(), value: reader.string()?.into_owned() },
        opcode::DATABASE => RdbEvent::Database(reader.length()?),
        opcode::RESIZE => RdbEvent::Resize { keys: reader.length()?, expiring: reader.length()? },
        opcode::LIBRARY => RdbEvent::Library(reader.string()?.into_owned()),
        opcode::SLOT_INFO => RdbEvent::Skipped(SkippedItem::SlotInfo),
        item_scanner::KEY_METADATA if item_scanner::has_key_metadata(reader.version()) => {
            RdbEvent::Skipped(SkippedItem::KeyMetadata)
        }
        opcode::SLOT_IMPORT => RdbEvent::Skipped(SkippedItem::SlotImport(reader.string()?.into_owned())),
        opcode::MODULE_AUX => RdbEvent::Skipped(SkippedItem::ModuleAux(reader.length()?)),
        attribute => {
            match attribute {
                opcode::IDLE => attributes.idle_s = Some(reader.length()?),
                opcode::NO_EVICT => attributes.is_exempt = true,
                opcode::FREQUENCY => attributes.frequency = Some(reader.byte()?),
                opcode::EXPIRY_S => {
                    let seconds = i64::from(i32::from_le_bytes(reader.chunk()?));
                    attributes.expiry_ms = Some(seconds.saturating_mul(1000).max(1) as u64);
                }
                opcode::EXPIRY_MS => {
                    let millis = reader.millis()?;
                    // Only this value means that there is no expiry.
                    attributes.expiry_ms = (millis != -1).then_some(millis.max(1) as u64);
                }
                unknown => return Err(RdbValueError::UnknownType(unknown)),
            }
            return Ok(None);
        }
    }))
}
