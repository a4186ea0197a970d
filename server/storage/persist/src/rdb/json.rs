//! JSON documents in the encodings of RedisJSON and valkey-json, which have the same type name.
//!
//! | Encoding | Parts | Written by |
//! |---|---|---|
//! | 2 | JSON text, a number, and two strings about an index unless the number is 0 | previews of RedisJSON 2 |
//! | 3 | JSON text | RedisJSON up to 8.6, valkey-json, Larder |
//! | 4 | CBOR | Redis 8.8 and later |
//!
//! Each part follows an opcode, as for [Bloom filters](super::bloom).

use super::bloom::{END, STRING, part, unsigned};
use super::read::{RdbReader, RdbResult, RdbValueError};
use super::write::{push_length, push_string};
use super::{LoadNote, ModuleType, UnsupportedType};
use larder_json::Document;
use larder_types::json::Json;

/// The encoding that both modules read.
const WRITTEN: ModuleType = ModuleType::new(b"ReJSON-RL", 3);

/// Appends a document.
pub(super) fn push(out: &mut Vec<u8>, json: &Json, compress: bool) {
    push_length(out, WRITTEN.0);
    push_length(out, STRING);
    push_string(out, &json.to_text(), compress);
    push_length(out, END);
}

/// Whether the value of a module that the reader is about to read is a document.
pub(super) fn is_next(reader: &RdbReader<'_>) -> bool {
    let number = RdbReader::new(reader.rest(), reader.version()).length();
    number.is_ok_and(|number| ModuleType(number).encoding_of(WRITTEN).is_some())
}

/// Reads a document.
pub(super) fn load(reader: &mut RdbReader<'_>) -> RdbResult<Json> {
    let module = ModuleType(reader.length()?);
    let unsupported = RdbValueError::Unsupported(UnsupportedType::Module(module));
    let Some(encoding @ 2..=4) = module.encoding_of(WRITTEN) else { return Err(unsupported) };
    part(reader, STRING)?;
    let bytes = reader.string()?;
    if encoding == 2 && unsigned(reader)? > 0 {
        for _ in 0..2 {
            part(reader, STRING)?;
            reader.string()?;
        }
    }
    part(reader, END)?;
    let document = if encoding == 4 { Document::from_cbor(&bytes) } else { Document::parse_stored(&bytes) };
    if encoding == 3 && larder_json::has_long_number(&bytes) {
        reader.note(LoadNote::RoundedNumbers);
    }
    // The writer may have had other limits. One such document must not keep all other keys from loading.
    document.map(Json::from).map_err(|_| unsupported)
}

#[cfg(test)]
mod tests {
    use super::super::{RdbLimits, RdbValue, RdbVersion, dump_object, restore};
    use super::*;
    use larder_types::object::Object;

    const TEXT: &str = r#"{"name":"thé","sizes":[50,250,70000],"rates":[0.5,1.25],"mixed":[null,true,-1,0.1]}"#;

    /// `DUMP` of RedisJSON 8.4.
    const AS_TEXT: &[u8] = b"\x07\x81E\xe2R8\xdf\x91,\x03\x05@T{\x22name\x22:\x22th\xc3\xa9\x22,\x22sizes\x22:[50,2\
        50,70000],\x22rates\x22:[0.5,1.25],\x22mixed\x22:[null,true,-1,0.1]}\x00\x0e\x00\x8d\xae\
        f\xfc\xd9\xb4i\x5c";

    /// `DUMP` of RedisJSON 8.8.
    const AS_CBOR: &[u8] = b"\x07\x81E\xe2R8\xdf\x91,\x04\x05@@\xa4dnamedth\xc3\xa9esizes\xd8NL2\x00\x00\x00\xfa\x00\
        \x00\x00p\x11\x01\x00erates\xd8TD\x008\x00=emixed\x84\xf6\xf5\x20\xfb?\xb9\x99\x99\x99\
        \x99\x99\x9a\x00\x0e\x00\xf1\xd8k.\xb9h\xa0~";

    fn restored(payload: &[u8]) -> Json {
        let Ok(RdbValue::Object(Object::Json(json))) = restore(payload, &RdbLimits::default()) else {
            panic!("{}", payload.escape_ascii())
        };
        json
    }

    fn loaded(encoding: u64, parts: &[u8]) -> RdbResult<String> {
        let mut bytes = Vec::new();
        push_length(&mut bytes, ModuleType::new(b"ReJSON-RL", encoding).0);
        bytes.extend_from_slice(parts);
        load(&mut RdbReader::new(&bytes, 11)).map(|json| json.root().to_string())
    }

    #[test]
    fn documents_of_redis_are_read_and_written_as_text() {
        const FOOTER: usize = 10;
        for payload in [AS_TEXT, AS_CBOR] {
            let json = restored(payload);
            assert_eq!(json.root().to_string(), TEXT);
            let mut again = Vec::new();
            dump_object(&mut again, &Object::Json(json), RdbVersion::V10, false);
            assert_eq!(again[..again.len() - FOOTER], AS_TEXT[..AS_TEXT.len() - FOOTER]);
        }
    }

    #[test]
    fn the_index_of_encoding_2_is_skipped() {
        assert_eq!(loaded(2, b"\x05\x03[1]\x02\x00\x00").as_deref(), Ok("[1]"));
        assert_eq!(loaded(2, b"\x05\x03[1]\x02\x01\x05\x01k\x05\x01i\x00").as_deref(), Ok("[1]"));
    }

    #[test]
    fn unreadable_documents_are_skipped_and_cut_ones_rejected() {
        assert!(matches!(loaded(5, b"\x05\x011\x00"), Err(RdbValueError::Unsupported(_))));
        assert!(matches!(loaded(3, b"\x05\x01[\x00"), Err(RdbValueError::Unsupported(_))));
        assert_eq!(loaded(3, b"\x05\x011"), Err(RdbValueError::Corrupt));
    }
}
