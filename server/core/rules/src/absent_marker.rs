//! Markers: the values that clients cache for "the database has no such row".
//!
//! A marker has two jobs. It recognises such a value in a write, which then makes a negative entry. And it supplies
//! the value with which a guard answers. A framework has several encodings of "nothing", so its marker recognises all
//! of them, and answers with one that all its versions read.
//!
//! Any word is a literal in the field `absent-value`. So names and binary values have their own, `absent-marker`.

use super::error::RuleValueError;
use std::fmt;

/// The maximum length of a value that counts as a marker, in bytes.
pub(super) const ABSENT_MAX: usize = 1024;

const HEX_PREFIX: &str = "hex:";

/// The values that mean "missing" under a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbsentMarker(MarkerForm);

#[derive(Clone, Debug, PartialEq, Eq)]
enum MarkerForm {
    Text(Box<str>),
    Binary(Box<[u8]>),
    Named(&'static NamedMarker),
}

/// What a framework stores for "nothing".
#[derive(Debug, PartialEq, Eq)]
struct NamedMarker {
    name: &'static str,
    description: &'static str,
    answer: &'static [u8],
    encodings: OtherEncodings,
    memcached_flags: u32,
}

/// The values that a named marker recognises beside its answer.
#[derive(Debug, PartialEq, Eq)]
enum OtherEncodings {
    Listed(&'static [&'static [u8]]),
    /// They contain times and versions.
    RailsEntries,
}

const NAMED_MARKERS: &[NamedMarker] = &[
    NamedMarker {
        name: "django",
        description: "None (pickled)",
        // The second byte is the protocol. Protocols 0 and 1 have no header.
        answer: b"\x80\x02N.",
        encodings: OtherEncodings::Listed(&[b"N.", b"\x80\x03N.", b"\x80\x04N.", b"\x80\x05N."]),
        memcached_flags: 1,
    },
    NamedMarker {
        name: "rails",
        description: "nil (in a Rails cache entry)",
        // Format 6.1, which later versions still read. Without an expiry or a version, it is valid for any `fetch`.
        answer: b"\x04\x08o: ActiveSupport::Cache::Entry\x09:\x0b@value0:\x0d@version0\
                  :\x10@created_atf\x060:\x10@expires_in0",
        encodings: OtherEncodings::RailsEntries,
        memcached_flags: 0,
    },
    NamedMarker {
        name: "php",
        description: "null (serialized by PHP)",
        answer: b"N;",
        encodings: OtherEncodings::Listed(&[]),
        memcached_flags: 4,
    },
    NamedMarker {
        name: "laravel",
        description: "false (serialized by PHP)",
        // Laravel takes a cached null for a miss, and would ask the database.
        answer: b"b:0;",
        encodings: OtherEncodings::Listed(&[b"N;"]),
        memcached_flags: 4,
    },
    NamedMarker {
        name: "json",
        description: "null (JSON)",
        answer: b"null",
        encodings: OtherEncodings::Listed(&[]),
        memcached_flags: 0,
    },
    SPRING,
];

const SPRING: NamedMarker = NamedMarker {
    name: "spring",
    description: "null (Spring's NullValue)",
    // Spring's cache writes these bytes whatever the serializer of its values.
    answer: b"\xac\xed\x00\x05sr\x00+org.springframework.cache.support.NullValue\0\0\0\0\0\0\0\x01\x02\0\0xp",
    encodings: OtherEncodings::Listed(&[]),
    memcached_flags: 0,
};

impl AbsentMarker {
    /// Parses the field `absent-value`.
    pub(super) fn parse_literal(text: &str) -> Result<AbsentMarker, RuleValueError> {
        if text.contains(char::is_whitespace) {
            return Err(RuleValueError::AbsentValueWithSpaces);
        }
        AbsentMarker(MarkerForm::Text(text.into())).checked()
    }

    /// Parses the field `absent-marker`: a name, or `hex:` and two digits for each byte.
    pub(super) fn parse_notation(text: &str) -> Result<AbsentMarker, RuleValueError> {
        let lowercase = text.to_ascii_lowercase();
        let form = match lowercase.strip_prefix(HEX_PREFIX) {
            Some(digits) => match decode_hex(digits) {
                Some(bytes) if *bytes == *SPRING.answer => Some(MarkerForm::Named(&SPRING)),
                bytes => bytes.map(MarkerForm::Binary),
            },
            None => NAMED_MARKERS.iter().find(|named| named.name == lowercase).map(MarkerForm::Named),
        };
        AbsentMarker(form.ok_or_else(|| RuleValueError::AbsentMarker(text.to_owned()))?).checked()
    }

    fn checked(self) -> Result<AbsentMarker, RuleValueError> {
        match self.bytes().len() {
            0 => Err(RuleValueError::AbsentValueEmpty),
            1..=ABSENT_MAX => Ok(self),
            _ => Err(RuleValueError::AbsentValueTooLong),
        }
    }

    /// The field `absent-value`, if that defines the marker.
    pub(super) fn literal(&self) -> Option<String> {
        match &self.0 {
            MarkerForm::Text(text) => Some(text.to_string()),
            MarkerForm::Binary(_) | MarkerForm::Named(_) => None,
        }
    }

    /// The field `absent-marker`, if that defines the marker. It is one word that needs no quotes.
    pub fn notation(&self) -> Option<String> {
        match &self.0 {
            MarkerForm::Text(_) => None,
            MarkerForm::Binary(bytes) => {
                Some(bytes.iter().fold(HEX_PREFIX.to_owned(), |text, byte| text + format!("{byte:02x}").as_str()))
            }
            MarkerForm::Named(named) => Some(named.name.to_owned()),
        }
    }

    /// The value with which the node itself reports a missing key.
    pub fn bytes(&self) -> &[u8] {
        match &self.0 {
            MarkerForm::Text(text) => text.as_bytes(),
            MarkerForm::Binary(bytes) => bytes,
            MarkerForm::Named(named) => named.answer,
        }
    }

    /// The flags that tell the framework's memcached client to deserialize [`AbsentMarker::bytes`].
    pub fn memcached_flags(&self) -> u32 {
        match self.0 {
            MarkerForm::Named(named) => named.memcached_flags,
            MarkerForm::Text(_) | MarkerForm::Binary(_) => 0,
        }
    }

    /// Whether a value means that its key is missing.
    pub fn matches(&self, value: &[u8]) -> bool {
        match self.other_encodings() {
            OtherEncodings::Listed(others) => value == self.bytes() || others.contains(&value),
            OtherEncodings::RailsEntries => value.len() <= ABSENT_MAX && is_rails_nil(value),
        }
    }

    /// The length of the longest value that matches. Longer ones need not be decompressed for a comparison.
    pub fn len_max(&self) -> usize {
        match self.other_encodings() {
            OtherEncodings::Listed(others) => others.iter().fold(self.bytes().len(), |max, other| max.max(other.len())),
            OtherEncodings::RailsEntries => ABSENT_MAX,
        }
    }

    fn other_encodings(&self) -> &'static OtherEncodings {
        match self.0 {
            MarkerForm::Named(named) => &named.encodings,
            MarkerForm::Text(_) | MarkerForm::Binary(_) => &OtherEncodings::Listed(&[]),
        }
    }
}

/// The value, for a sentence that explains a rule.
impl fmt::Display for AbsentMarker {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            MarkerForm::Text(text) => write!(out, "'{text}'"),
            MarkerForm::Binary(bytes) => write!(out, "'{}'", bytes.escape_ascii()),
            MarkerForm::Named(named) => out.write_str(named.description),
        }
    }
}

/// The names that `absent-marker` accepts.
pub(super) fn names() -> String {
    NAMED_MARKERS.iter().map(|named| named.name).collect::<Vec<_>>().join(", ")
}

fn decode_hex(digits: &str) -> Option<Box<[u8]>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    digits.as_bytes().chunks(2).map(|pair| Some((digit(pair.first()?)? * 16 + digit(pair.get(1)?)?) as u8)).collect()
}

/// Whether a value is an `ActiveSupport::Cache::Entry` of nil, with any expiry and version.
///
/// Ruby's Marshal begins with the bytes 4 and 8. It writes nil as `0`, and small lengths above zero with 5 added.
fn is_rails_nil(value: &[u8]) -> bool {
    match value {
        // Format 7.1: a signature, and the type of uncompressed objects.
        [0, 0x11, 1, rest @ ..] => matches!(rails_payload(rest), Some([4, 8, b'0'])),
        // Format 7.0: an array of value, expiry and version, without trailing nils.
        [0, 4, 8, b'[', 0] | [0, 4, 8, b'[', 7 | 8, b'0', _, ..] => true,
        // Format 6.1: the object itself, whose first variable is the value.
        _ => value.starts_with(b"\x04\x08o: ActiveSupport::Cache::Entry\x09:\x0b@value0"),
    }
}

/// Skips the expiry and the version of an entry in format 7.1. The length of a missing version is negative.
fn rails_payload(entry: &[u8]) -> Option<&[u8]> {
    let (version_len, rest) = entry.get(size_of::<f64>()..)?.split_first_chunk::<4>()?;
    rest.get(usize::try_from(i32::from_le_bytes(*version_len)).unwrap_or(0)..)
}

#[cfg(test)]
mod tests;
