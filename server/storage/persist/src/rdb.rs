//! The RDB encoding of single values, as in Redis 7.2 (format version 11), and the payload of DUMP and RESTORE.
//!
//! Files and snapshots for replicas can use version 10 for Redis 7.0 instead; see [`RdbVersion`].
//!
//! A value consists of a type byte and its parts. All types are built from strings. A string is a length and bytes, or
//! has a special encoding: an integer of 8, 16 or 32 bits, or LZF. A DUMP payload ends with the format version (2
//! bytes) and the CRC-64 of everything before it (8 bytes), both little-endian. In a file the key is between the type
//! and the value, and there is one checksum at the end. [`mod@file`] reads files.
//!
//! Redis 7.2 can read everything that is written, except for hashes whose fields have expiries. These are written as in
//! Redis 7.4, since Redis 7.2 does not support them. Replicas that run Valkey 9 receive them in Valkey's own encoding.
//! Likewise, streams with idempotent producers or released entries are written as in Redis 8.8, except for older replicas.
//!
//! All encodings of Redis's versions up to 17 (Redis 8.12) and of Valkey's 80 and 81 (Valkey 9.2) can be read. A file is
//! loaded without the keys whose types Larder does not have ([`UnsupportedType`]). A new type needs a row in
//! `value_type`, its parts in `item_scanner`, an arm in `load` and one in `save`.
//!
//! Source: Redis's documentation of the format, the comments in its `rdb.h`, and the behaviour of its servers.

pub mod file;
pub mod value_type;

mod bitmap;
mod bloom;
mod compressed_file;
pub mod file_write;
mod findings;
mod guards;
mod hash_template;
mod intset;
mod item_scanner;
mod json;
mod listpack;
mod load;
mod note;
mod read;
mod save;
mod stream;
#[cfg(test)]
mod tests;
mod unsupported;
mod write;
mod ziplist;
mod zipmap;

pub use bloom::{from_scandump_header, scandump_header};
pub use compressed_file::decompressed;
pub use findings::LoadFindings;
pub use guards::{GuardSet, INCOMPLETE_FILTER};
use larder_base::crc64::crc64;
use larder_types::object::Object;
use larder_types::stream::ProducerLimits;
use larder_types::{hash, list, set, zset};
pub use note::LoadNote;
pub use read::{RdbReader, RdbResult, RdbValueError};
pub use save::{push_body, type_byte};
pub use unsupported::{ModuleType, UnsupportedType};
pub use write::{push_length, push_millis, push_string};

/// A format version that can be written.
///
/// All later versions of Redis can read the format for Redis 7.0, but it lacks what was added to streams since.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RdbVersion {
    /// For replicas of any vendor: as Redis7, but without the expiries of hash fields. The primary deletes these fields.
    Portable,
    /// For replicas that may run Redis 7: as V10, but without idempotent producers. Released entries get a consumer.
    Redis7,
    /// For Redis 7.0: without listpacks for small sets of texts, and without the active times of consumers.
    V10,
    /// For the base of an append-only file, which Redis 7.0 can read: as V10, but with Bloom filters.
    AofBase,
    /// For Redis 7.2.
    #[default]
    V11,
    /// For Valkey 9: as V11, except for hashes whose fields have expiries, and with streams as for Redis7.
    Valkey,
}

impl RdbVersion {
    /// The number of the version.
    pub const fn number(self) -> u16 {
        match self {
            RdbVersion::Portable | RdbVersion::Redis7 | RdbVersion::V10 | RdbVersion::AofBase => 10,
            RdbVersion::V11 => 11,
            RdbVersion::Valkey => VERSION_VALKEY,
        }
    }

    /// Whether readers of this version support an object.
    ///
    /// Redis and Valkey support Bloom filters only with a module. Without it, they would reject a whole snapshot
    /// because of one filter. Larder's own files have the newest version. JSON documents are always written: Redis 8
    /// has their module, and a replica must not lack an application's data without notice.
    pub fn supports(self, object: &Object) -> bool {
        matches!(self, RdbVersion::V11 | RdbVersion::AofBase) || !matches!(object, Object::Bloom(_))
    }

    /// The first bytes of a file, which identify the version.
    pub fn magic(self) -> String {
        match self {
            RdbVersion::Valkey => format!("VALKEY{:03}", self.number()),
            _ => format!("REDIS{:04}", self.number()),
        }
    }
}

/// The newest version of Redis whose parts are all known: that of Redis 8.12.
pub const VERSION_MAX: u16 = 17;

/// The version of Valkey 9.0. The numbers from here on belong to Valkey, all lower ones to Redis.
pub const VERSION_VALKEY: u16 = 80;

/// The newest version of Valkey whose parts are all known: that of Valkey 9.2.
pub const VERSION_VALKEY_MAX: u16 = 81;

/// A complete value.
#[derive(Clone)]
pub enum RdbValue {
    String(Vec<u8>),
    Object(Object),
}

/// The limits for what is read. Those for collections apply to their compact encodings. The default is that of the
/// settings.
#[derive(Clone, Copy, Debug)]
pub struct RdbLimits {
    /// Whether to read versions that are too new, as far as all their parts are known.
    pub reads_newer: bool,
    /// The longest string that a compressed bitmap may become. A few bytes can stand for 512 MiB.
    pub bitmap_bytes_max: usize,
    pub hash: hash::HashLimits,
    pub list: list::ListLimits,
    pub set: set::SetLimits,
    pub zset: zset::ZSetLimits,
    /// For streams that have no limits of their own.
    pub producers: ProducerLimits,
}

impl Default for RdbLimits {
    fn default() -> RdbLimits {
        RdbLimits {
            reads_newer: true,
            bitmap_bytes_max: usize::MAX,
            hash: hash::HashLimits { entries_max: 512, value_max: 64 },
            list: list::ListLimits::new(-2),
            set: set::SetLimits { ints_max: 512, entries_max: 128, value_max: 64 },
            zset: zset::ZSetLimits { entries_max: 128, value_max: 64 },
            producers: ProducerLimits::default(),
        }
    }
}

/// Why RESTORE rejects a payload. The texts are Redis's, without `ERR `.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The payload is too short, has a newer version, or was changed.
    #[error("DUMP payload version or checksum are wrong")]
    Footer,
    /// The checksum is correct, but there is no valid value of a supported type.
    #[error("Bad data format")]
    Format,
    /// The value is of a type that Larder does not have. Redis has no text for this.
    #[error("Bad data format: {0}")]
    Type(RdbValueError),
}

/// Appends the DUMP payload of a string, which Redis reads from 7.0 on. `compress` is the setting `rdbcompression`.
pub fn dump_string(out: &mut Vec<u8>, text: &[u8], compress: bool) {
    let start = out.len();
    out.push(value_type::STRING);
    push_string(out, text, compress);
    push_footer(out, start, RdbVersion::V10);
}

/// Appends the payload of an object in this version: V10 for DUMP, so that Redis reads it from 7.0 on, or V11 between
/// nodes, which lacks nothing. `compress` is the setting `rdbcompression`.
pub fn dump_object(out: &mut Vec<u8>, object: &Object, version: RdbVersion, compress: bool) {
    let start = out.len();
    out.push(type_byte(object, version));
    push_body(out, object, version, compress);
    push_footer(out, start, version);
}

/// The payload of a value for replicas of any vendor and version. It lacks the expiries of a hash's fields, and a
/// stream's idempotent producers and released entries.
pub fn dump_for_replicas(value: &RdbValue) -> Vec<u8> {
    let mut out = Vec::new();
    match value {
        RdbValue::String(text) => dump_string(&mut out, text, false),
        RdbValue::Object(object) => dump_object(&mut out, object, RdbVersion::Portable, false),
    }
    out
}

/// Appends an object after its type byte, as in payloads.
pub fn push_object(out: &mut Vec<u8>, object: &Object, compress: bool) {
    out.push(type_byte(object, RdbVersion::V11));
    push_body(out, object, RdbVersion::V11, compress);
}

/// Appends the footer of the payload that began at `start`.
fn push_footer(out: &mut Vec<u8>, start: usize, version: RdbVersion) {
    out.extend_from_slice(&version.number().to_le_bytes());
    let sum = crc64(0, &out[start..]);
    out.extend_from_slice(&sum.to_le_bytes());
}

/// Reads a DUMP payload of any version that [`is_version_known`], or of any at all if the limits say so.
///
/// Allocates memory only for bytes that exist, or that LZF can expand them to. Ignores bytes between the value and the
/// footer, as Redis does.
///
/// # Errors
///
/// [`RestoreError`]
pub fn restore(payload: &[u8], limits: &RdbLimits) -> Result<RdbValue, RestoreError> {
    let (body, version) = check_footer(payload, limits.reads_newer).ok_or(RestoreError::Footer)?;
    let metadata = item_scanner::metadata_len(body, version).map_err(|_| RestoreError::Format)?;
    let mut reader = RdbReader::new(&body[metadata..], version);
    reader.byte().and_then(|kind| reader.value(kind, limits)).map_err(|error| match error {
        RdbValueError::Unsupported(_) => RestoreError::Type(error),
        RdbValueError::UnknownType(_) if version >= VERSION_MAX => RestoreError::Type(error),
        _ => RestoreError::Format,
    })
}

/// How the value that [`restore`] makes of a payload differs from it.
pub fn notes_of(payload: &[u8]) -> Vec<LoadNote> {
    let Some(([kind, body @ ..], version)) = check_footer(payload, true) else { return Vec::new() };
    let mut reader = RdbReader::new(body, version);
    reader.value(*kind, &RdbLimits::default()).map_or(Vec::new(), |_| reader.into_notes())
}

/// The payload of FUNCTION DUMP, which Redis reads from 7.0 on.
pub fn dump_libraries<'a>(codes: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    codes.for_each(|code| file_write::push_library(&mut out, code));
    push_footer(&mut out, 0, RdbVersion::V10);
    out
}

/// Reads the payload of FUNCTION DUMP: the source code of libraries.
///
/// # Errors
///
/// [`RestoreError`]
pub fn restore_libraries(payload: &[u8]) -> Result<Vec<Vec<u8>>, RestoreError> {
    let (body, version) = check_footer(payload, true).ok_or(RestoreError::Footer)?;
    let (mut reader, mut libraries) = (RdbReader::new(body, version), Vec::new());
    while !reader.rest().is_empty() {
        let opcode = reader.byte().map_err(|_| RestoreError::Format)?;
        let source = reader.string().map_err(|_| RestoreError::Format)?;
        if opcode != file_write::OPCODE_LIBRARY {
            return Err(RestoreError::Format);
        }
        libraries.push(source.into_owned());
    }
    Ok(libraries)
}

/// Whether all parts of this version are known. The numbers between Redis's and Valkey's newest ones are not in use yet.
pub fn is_version_known(version: u16) -> bool {
    version <= VERSION_MAX || (VERSION_VALKEY..=VERSION_VALKEY_MAX).contains(&version)
}

/// Checks the footer and returns the bytes before it, and the version.
fn check_footer(payload: &[u8], reads_newer: bool) -> Option<(&[u8], u16)> {
    let (summed, sum) = payload.split_last_chunk::<8>()?;
    let (body, version) = summed.split_last_chunk::<2>()?;
    let version = u16::from_le_bytes(*version);
    let sum = u64::from_le_bytes(*sum);
    // 0 means that the sum was not computed. Redis 8.10 replicates HIMPORT with such payloads.
    let is_valid = (reads_newer || is_version_known(version)) && (sum == 0 || sum == crc64(0, summed));
    is_valid.then_some((body, version))
}
