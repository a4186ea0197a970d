//! Hashes that share their field names, since Redis 8.10. They are loaded as ordinary hashes.
//!
//! ```text
//! template = id names                        an item of a file, before the keys that refer to it
//! names    = count name{count}
//! fields   = 0 listpack | 1 names            in payloads, which have no templates to refer to
//!
//! type 29  = fields listpack                 the listpack has an ID without meaning, then the values
//! type 30  = listpack                        the ID of a template, then the values
//! type 31  = fields value{count}
//! type 32  = id value{count}
//! ```
//!
//! IDs and counts are encoded as lengths. Names, values and listpacks are strings.

use super::listpack::Listpack;
use super::load::set;
use super::read::{RdbReader, RdbResult, RdbValueError};
use super::{RdbLimits, value_type};
use larder_base::number::Digits;
use larder_types::element::Element;
use larder_types::hash::Hash;
use std::borrow::Cow;
use std::collections::HashMap;

/// The two encodings of field names in a payload.
pub(super) const FIELDS_PACKED: u64 = 0;
pub(super) const FIELDS_PLAIN: u64 = 1;

/// The templates of a file by their IDs. Names stay encoded, so compressed ones take no more memory than in the file.
#[derive(Default)]
pub(super) struct HashTemplates(HashMap<u64, Box<[u8]>>);

impl HashTemplates {
    /// Adds the template that is the rest of the reader. Fails if it has no fields, or if its ID is in use.
    pub(super) fn add(&mut self, reader: &mut RdbReader<'_>) -> RdbResult<()> {
        let id = reader.length()?;
        let names = reader.rest();
        if reader.length()? == 0 || self.0.insert(id, names.into()).is_some() {
            return Err(RdbValueError::Corrupt);
        }
        Ok(())
    }

    /// The number of fields in a template.
    pub(super) fn fields_len(&self, id: u64) -> RdbResult<u64> {
        self.names(id)?.length()
    }

    fn names(&self, id: u64) -> RdbResult<RdbReader<'_>> {
        self.0.get(&id).map(|names| RdbReader::new(names, 0)).ok_or(RdbValueError::Corrupt)
    }
}

/// The field names of a hash.
enum FieldNames<'a> {
    Packed(Cow<'a, [u8]>),
    /// Their number, then each as a string.
    Plain(RdbReader<'a>),
}

/// Reads a hash of one of the four types.
pub(super) fn load(reader: &mut RdbReader<'_>, kind: u8, limits: &RdbLimits) -> RdbResult<Hash> {
    let templates = reader.templates();
    let template = |id: u64| templates.ok_or(RdbValueError::Corrupt)?.names(id).map(FieldNames::Plain);
    let names = match kind {
        value_type::HASH_TEMPLATE_LISTPACK_REF => None,
        value_type::HASH_TEMPLATE_ARRAY_REF => Some(template(reader.length()?)?),
        _ => Some(FieldNames::read(reader)?),
    };
    if matches!(kind, value_type::HASH_TEMPLATE_ARRAY | value_type::HASH_TEMPLATE_ARRAY_REF) {
        return names.ok_or(RdbValueError::Corrupt)?.with_values(|| reader.string(), limits);
    }
    let text = reader.string()?;
    let mut values = Listpack::open(&text)?.iter();
    let Some(Element::Int(id)) = values.next() else { return Err(RdbValueError::Corrupt) };
    let names = names.map_or_else(|| template(id.cast_unsigned()), Ok)?;
    let next_value = || values.next().map(|value| Cow::Owned(value.to_vec())).ok_or(RdbValueError::Corrupt);
    let hash = names.with_values(next_value, limits)?;
    if values.next().is_some() { Err(RdbValueError::Corrupt) } else { Ok(hash) }
}

impl<'a> FieldNames<'a> {
    /// Reads the names at the start of a value that has its own.
    fn read(reader: &mut RdbReader<'a>) -> RdbResult<FieldNames<'a>> {
        match reader.length()? {
            FIELDS_PACKED => reader.string().map(FieldNames::Packed),
            FIELDS_PLAIN => {
                let names = RdbReader::new(reader.rest(), reader.version());
                for _ in 0..reader.length()? {
                    reader.string()?;
                }
                Ok(FieldNames::Plain(names))
            }
            _ => Err(RdbValueError::Corrupt),
        }
    }

    /// Builds the hash. Fails if there are no names, or if one occurs twice.
    fn with_values<'v>(
        self,
        mut next_value: impl FnMut() -> RdbResult<Cow<'v, [u8]>>,
        limits: &RdbLimits,
    ) -> RdbResult<Hash> {
        let mut hash = Hash::new();
        match self {
            FieldNames::Packed(text) => {
                for name in Listpack::open(&text)?.iter() {
                    set(&mut hash, name.text(&mut Digits::new()), &next_value()?, None, limits)?;
                }
            }
            FieldNames::Plain(mut names) => {
                for _ in 0..names.length()? {
                    set(&mut hash, &names.string()?, &next_value()?, None, limits)?;
                }
            }
        }
        if hash.is_empty() { Err(RdbValueError::Corrupt) } else { Ok(hash) }
    }
}
