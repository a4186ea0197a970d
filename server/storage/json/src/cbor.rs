//! Decodes the CBOR (RFC 8949) in which Redis 8.8 and later save documents, with its typed arrays (RFC 8746).
//!
//! Redis keeps an array of doubles in a narrower type if all of them fit exactly, and also rounds them to one on request
//! (`FPHA`). The file does not say which happened. An array of short decimals, such as 100.125, is taken as it is. In
//! any other, each number becomes the shortest decimal that rounds to it, which is what Redis shows: 0.1, not
//! 0.0999755859375.

use crate::STORED_DEPTH_MAX;
use crate::builder::Builder;
use crate::document::Document;
use crate::encoding::{ARRAY, little_endian};
use crate::error::Error;
use crate::number::Number;

const UNSIGNED: u8 = 0;
const NEGATIVE: u8 = 1;
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const LIST: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;

/// The tag that Redis has chosen for arrays of bfloat16, which have no standard one.
const BFLOAT_TAG: u64 = 0x1_0000;

/// The significant digits of a short decimal.
const SHORT_DIGITS: usize = 9;

pub(crate) fn decode(bytes: &[u8], bytes_max: usize) -> Result<Document, Error> {
    let mut decoder = Decoder { bytes, at: 0, builder: Builder::new(bytes.len(), bytes_max) };
    decoder.value()?;
    if decoder.at < bytes.len() {
        return Err(decoder.error("bytes follow the document"));
    }
    Ok(decoder.builder.finish())
}

#[derive(Clone, Copy)]
enum FloatType {
    Half,
    Bfloat,
    Single,
    Double,
}

impl FloatType {
    fn value(self, bits: u64) -> f64 {
        match self {
            FloatType::Half => {
                let fraction = (bits & 0x3ff) as f64;
                let units = match (bits >> 10) & 31 {
                    0 => fraction,
                    31 => f64::NAN,
                    exponent => (1024.0 + fraction) * (1_u64 << (exponent - 1)) as f64,
                };
                let magnitude = units / f64::from(1_u32 << 24);
                if bits & 0x8000 == 0 { magnitude } else { -magnitude }
            }
            FloatType::Bfloat => FloatType::Single.value(bits << 16),
            FloatType::Single => f64::from(f32::from_bits(bits as u32)),
            FloatType::Double => f64::from_bits(bits),
        }
    }

    /// The shortest decimal that is nearer to the number than to its neighbours in this type. Integers stay exact.
    fn shortest(self, bits: u64) -> f64 {
        let exact = self.value(bits);
        if !exact.is_finite() || exact.fract() == 0.0 {
            return exact;
        }
        if matches!(self, FloatType::Single) {
            return (exact as f32).to_string().parse().unwrap_or(exact);
        }
        let neighbours = [self.value(bits - 1), self.value(bits + 1)];
        let rounds_to_it =
            |decimal: &f64| neighbours.iter().all(|other| (decimal - exact).abs() < (decimal - other).abs());
        (1..SHORT_DIGITS).map(|digits| round(exact, digits)).find(rounds_to_it).unwrap_or(exact)
    }
}

/// Rounds to a number of significant decimal digits.
fn round(float: f64, digits: usize) -> f64 {
    format!("{float:.*e}", digits - 1).parse().unwrap_or(float)
}

struct Decoder<'a> {
    bytes: &'a [u8],
    at: usize,
    builder: Builder,
}

impl<'a> Decoder<'a> {
    fn error(&self, problem: &'static str) -> Error {
        Error::Cbor { position: self.at, problem }
    }

    fn take(&mut self, length: u64) -> Result<&'a [u8], Error> {
        let bytes = self.bytes;
        let taken = usize::try_from(length).ok().and_then(|length| bytes[self.at..].get(..length));
        let taken = taken.ok_or_else(|| self.error("the document is cut off"))?;
        self.at += taken.len();
        Ok(taken)
    }

    /// The major type, the additional information and the argument of the next item.
    fn head(&mut self) -> Result<(u8, u8, u64), Error> {
        let first = self.take(1)?[0];
        let information = first & 31;
        let argument = match information {
            0..24 => u64::from(information),
            24..28 => {
                self.take(1 << (information - 24))?.iter().fold(0, |number, &byte| (number << 8) | u64::from(byte))
            }
            _ => return Err(self.error("an item has no definite length")),
        };
        Ok((first >> 5, information, argument))
    }

    fn text(&mut self, length: u64) -> Result<&'a [u8], Error> {
        let text = self.take(length)?;
        if str::from_utf8(text).is_ok() { Ok(text) } else { Err(self.error("a string is not UTF-8")) }
    }

    fn value(&mut self) -> Result<(), Error> {
        let (major, information, argument) = self.head()?;
        match major {
            UNSIGNED => self.builder.number(Number::from_u64(argument)),
            NEGATIVE => match i64::try_from(argument) {
                Ok(complement) => self.builder.number(Number::Integer(!complement)),
                Err(_) => Err(self.error("an integer has more than 64 bits")),
            },
            BYTES => Err(self.error("JSON has no byte strings")),
            TEXT => self.text(argument).and_then(|text| self.builder.string(text)),
            LIST | MAP | TAG if self.builder.depth() + 1 >= STORED_DEPTH_MAX => {
                Err(self.error("the document is nested too deeply"))
            }
            LIST => self.list(argument),
            MAP => self.map(argument),
            TAG => self.typed_array(argument),
            _ => match information {
                20 | 21 => self.builder.boolean(information == 21),
                22 => self.builder.null(),
                25 => self.float(FloatType::Half.value(argument)),
                26 => self.float(FloatType::Single.value(argument)),
                27 => self.float(FloatType::Double.value(argument)),
                _ => Err(self.error("JSON has no such simple value")),
            },
        }
    }

    /// As in Redis, what is not finite becomes null.
    fn float(&mut self, float: f64) -> Result<(), Error> {
        if float.is_finite() { self.builder.number(Number::Float(float)) } else { self.builder.null() }
    }

    fn list(&mut self, count: u64) -> Result<(), Error> {
        let open = self.builder.open()?;
        for _ in 0..count {
            self.value()?;
        }
        self.builder.close(open, ARRAY, count as usize);
        Ok(())
    }

    fn map(&mut self, count: u64) -> Result<(), Error> {
        let open = self.builder.open()?;
        for _ in 0..count {
            let (TEXT, _, length) = self.head()? else { return Err(self.error("a key is not a string")) };
            let key = self.text(length)?;
            self.builder.key(key)?;
            self.value()?;
        }
        self.builder.close_untrusted_object(open);
        Ok(())
    }

    fn typed_array(&mut self, tag: u64) -> Result<(), Error> {
        // All are little-endian. Integers are unsigned below tag 72.
        let (width, float_type): (usize, _) = match tag {
            64 | 72 => (1, None),
            69 | 77 => (2, None),
            70 | 78 => (4, None),
            71 | 79 => (8, None),
            84 => (2, Some(FloatType::Half)),
            85 => (4, Some(FloatType::Single)),
            86 => (8, Some(FloatType::Double)),
            BFLOAT_TAG => (2, Some(FloatType::Bfloat)),
            _ => return Err(self.error("a tag is not that of a typed array")),
        };
        let (BYTES, _, length) = self.head()? else { return Err(self.error("a typed array has no bytes")) };
        let bytes = self.take(length)?;
        if !bytes.len().is_multiple_of(width) {
            return Err(self.error("a typed array ends within an element"));
        }
        let elements = || bytes.chunks_exact(width).map(little_endian);
        let is_short = |float: f64| round(float, SHORT_DIGITS) == float;
        let is_exact =
            width == 8 || float_type.is_none_or(|narrow| elements().all(|bits| is_short(narrow.value(bits))));
        let unused_bits = 64 - 8 * width;
        let open = self.builder.open()?;
        for bits in elements() {
            match float_type {
                Some(float_type) if is_exact => self.float(float_type.value(bits))?,
                Some(float_type) => self.float(float_type.shortest(bits))?,
                None if tag < 72 => self.builder.number(Number::from_u64(bits))?,
                None => self.builder.number(Number::Integer(((bits << unused_bits) as i64) >> unused_bits))?,
            }
        }
        self.builder.close(open, ARRAY, bytes.len() / width);
        Ok(())
    }
}
