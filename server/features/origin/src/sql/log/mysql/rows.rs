//! Splits the rows in the log into cells.
//!
//! Integers, decimals, dates, UUIDs and texts are converted. Of other values, just the length matters, since they are only
//! compared. The decoder of `mysql_common` converts every value, takes time that is quadratic in the number of columns, and lacks
//! MariaDB's compressed columns.

use larder_capture::{Cell, latin1};
use std::sync::Arc;

/// An event with more cells counts as a change of its whole table.
const CELLS_MAX: usize = 1 << 18;

/// The unread part of an event.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    pub(super) fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(taken)
    }

    /// A little-endian number of at most 8 bytes.
    pub(super) fn number(&mut self, len: usize) -> Option<u64> {
        Some(self.take(len)?.iter().rev().fold(0, |number, byte| (number << 8) | u64::from(*byte)))
    }

    pub(super) fn length(&mut self, len: usize) -> Option<usize> {
        usize::try_from(self.number(len)?).ok()
    }

    /// A length whose first byte says how many bytes it has.
    pub(super) fn packed_length(&mut self) -> Option<usize> {
        match self.length(1)? {
            252 => self.length(2),
            253 => self.length(3),
            254 => self.length(8),
            length => Some(length),
        }
    }

    /// Bytes behind their length, which has `len` bytes.
    pub(super) fn prefixed(&mut self, len: usize) -> Option<&'a [u8]> {
        let length = self.length(len)?;
        self.take(length)
    }
}

/// What the bytes of a column mean, by the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Signed,
    Unsigned,
    /// MariaDB's type. The log leaves out zeros at its end.
    Uuid,
    Utf8,
    Latin1,
    /// A character set that agrees with ASCII. Texts with other characters stay opaque.
    Ascii,
    Date,
    Decimal {
        precision: u8,
        scale: u8,
    },
    Opaque,
    /// A virtual column, which the server need not have computed.
    Unreliable,
}

/// The columns of a table, by the catalog.
pub(super) struct Layout {
    pub(super) names: Arc<[String]>,
    pub(super) encodings: Vec<Encoding>,
    /// How many columns of the server's own may follow them in the log.
    pub(super) hidden_count: usize,
    /// The columns that may have changed although the new row of an update lacks them.
    pub(super) resettable: Vec<usize>,
}

/// How long a value is, by the log.
#[derive(Clone, Copy)]
enum Width {
    Integer(usize),
    Fixed(usize),
    /// With the number of bytes of its length.
    Prefixed(usize),
    Json(usize),
}

impl Width {
    /// `None` for types whose length the log does not tell, such as times in the formats before MySQL 5.6.
    fn read(column_type: u8, metadata: &mut Input<'_>) -> Option<Width> {
        let string = |bytes_max: usize| Width::Prefixed(if bytes_max < 256 { 1 } else { 2 });
        Some(match column_type {
            1 => Width::Integer(1),
            2 => Width::Integer(2),
            9 => Width::Integer(3),
            3 => Width::Integer(4),
            8 => Width::Integer(8),
            // FLOAT and DOUBLE
            4 | 5 => Width::Fixed(metadata.length(1)?),
            // DATE
            10 | 14 => Width::Fixed(3),
            // YEAR
            13 => Width::Fixed(1),
            // VARCHAR, also compressed
            15 | 141 => string(metadata.length(2)?),
            // BIT
            16 => Width::Fixed(metadata.length(1)?.div_ceil(8) + metadata.length(1)?),
            // TIMESTAMP, DATETIME and TIME, with their digits after the point
            17 => Width::Fixed(4 + metadata.length(1)?.div_ceil(2)),
            18 => Width::Fixed(5 + metadata.length(1)?.div_ceil(2)),
            19 => Width::Fixed(3 + metadata.length(1)?.div_ceil(2)),
            245 => Width::Json(metadata.length(1).filter(|len| *len <= 4)?),
            // DECIMAL
            246 => {
                let precision = metadata.length(1)?;
                let scale = metadata.length(1)?;
                let bytes = |digits: usize| digits / 9 * 4 + (digits % 9).div_ceil(2);
                Width::Fixed(bytes(precision.checked_sub(scale)?) + bytes(scale))
            }
            // BLOB and TEXT, also compressed; VECTOR; GEOMETRY
            140 | 242 | 252 | 255 => Width::Prefixed(metadata.length(1).filter(|len| *len <= 4)?),
            // ENUM, SET and CHAR. The latter keeps two more bits of its length, inverted, in the first byte.
            254 => match (metadata.length(1)?, metadata.length(1)?) {
                (247 | 248, len) => Width::Fixed(len),
                (high, low) => string(((!high & 0x30) << 4) | low),
            },
            _ => return None,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RowOperation {
    Insert,
    Update,
    /// An update whose JSON values may be differences.
    PartialUpdate,
    Delete,
}

/// The old and the new cells of a row.
pub(super) type RowImages = (Option<Vec<Cell>>, Option<Vec<Cell>>);

/// The columns of a table, where the log and the catalog agree.
pub(super) struct RowFormat {
    pub(super) layout: Arc<Layout>,
    widths: Vec<Width>,
}

impl RowFormat {
    /// `input` is what follows the name of the table in a table map event.
    pub(super) fn new(layout: Arc<Layout>, mut input: Input<'_>) -> Option<RowFormat> {
        let count = input.packed_length()?;
        let types = input.take(count)?;
        let metadata_len = input.packed_length()?;
        let mut metadata = Input(input.take(metadata_len)?);
        let widths: Vec<Width> = types.iter().map(|it| Width::read(*it, &mut metadata)).collect::<Option<_>>()?;
        let fits = |(encoding, width): (&Encoding, &Width)| match encoding {
            Encoding::Signed | Encoding::Unsigned => matches!(width, Width::Integer(_)),
            Encoding::Uuid | Encoding::Utf8 | Encoding::Latin1 | Encoding::Ascii => matches!(width, Width::Prefixed(_)),
            Encoding::Date | Encoding::Decimal { .. } => matches!(width, Width::Fixed(_)),
            Encoding::Opaque | Encoding::Unreliable => true,
        };
        let visible = layout.encodings.len();
        let has_count = count == visible || count == visible + layout.hidden_count;
        let agrees = has_count && metadata.0.is_empty() && layout.encodings.iter().zip(&widths).all(fits);
        agrees.then_some(RowFormat { layout, widths })
    }

    /// `input` is a rows event from its number of columns on.
    pub(super) fn rows(&self, operation: RowOperation, mut input: Input<'_>) -> Option<Vec<RowImages>> {
        let count = input.packed_length().filter(|count| *count == self.widths.len())?;
        let first = input.take(count.div_ceil(8))?;
        let is_update = matches!(operation, RowOperation::Update | RowOperation::PartialUpdate);
        let second = if is_update { input.take(count.div_ceil(8))? } else { first };
        let mut rows = Vec::new();
        while !input.0.is_empty() {
            // This also ends the loop for rows without any byte.
            if (rows.len() + 1) * count.max(1) > CELLS_MAX {
                return None;
            }
            let cells = self.image(&mut input, first, &Cell::Unknown, &[])?;
            rows.push(match operation {
                RowOperation::Insert => (None, Some(cells)),
                RowOperation::Delete => (Some(cells), None),
                RowOperation::Update => {
                    let mut new = self.image(&mut input, second, &Cell::Unchanged, &[])?;
                    for at in self.layout.resettable.iter().filter(|at| !is_set(second, **at)) {
                        new[*at] = Cell::Unknown;
                    }
                    (Some(cells), Some(new))
                }
                RowOperation::PartialUpdate => {
                    let json_count = self.widths.iter().filter(|it| matches!(it, Width::Json(_))).count();
                    let has_differences = input.packed_length()? & 1 == 1;
                    let partial = input.take(if has_differences { json_count.div_ceil(8) } else { 0 })?;
                    (Some(cells), Some(self.image(&mut input, second, &Cell::Unchanged, partial)?))
                }
            });
        }
        // An insertion of nothing but default values may have no bytes.
        (!rows.is_empty()).then_some(rows)
    }

    /// `present` has a bit for each column, and `partial` one for each JSON column.
    fn image(&self, input: &mut Input<'_>, present: &[u8], absent: &Cell, partial: &[u8]) -> Option<Vec<Cell>> {
        let present_count = (0..self.widths.len()).filter(|at| is_set(present, *at)).count();
        let nulls = input.take(present_count.div_ceil(8))?;
        let mut cells = Vec::with_capacity(self.widths.len());
        let mut present_at = 0;
        let mut json_at = 0;
        for (at, width) in self.widths.iter().enumerate() {
            let is_json = matches!(width, Width::Json(_));
            let is_difference = is_json && is_set(partial, json_at);
            json_at += usize::from(is_json);
            let encoding = self.layout.encodings.get(at).copied().unwrap_or(Encoding::Unreliable);
            let cell = if !is_set(present, at) {
                absent.clone()
            } else if is_set(nulls, present_at) {
                Cell::Null
            } else {
                let bytes = match *width {
                    Width::Integer(len) | Width::Fixed(len) => input.take(len)?,
                    Width::Prefixed(len) | Width::Json(len) => input.prefixed(len)?,
                };
                convert(encoding, bytes).filter(|_| !is_difference).map_or(Cell::Unknown, Cell::Value)
            };
            present_at += usize::from(is_set(present, at));
            cells.push(if encoding == Encoding::Unreliable { Cell::Unknown } else { cell });
        }
        cells.truncate(self.layout.encodings.len());
        Some(cells)
    }
}

fn is_set(bits: &[u8], at: usize) -> bool {
    bits.get(at / 8).is_some_and(|byte| (byte >> (at % 8)) & 1 == 1)
}

fn convert(encoding: Encoding, bytes: &[u8]) -> Option<Vec<u8>> {
    let text = match encoding {
        Encoding::Unsigned => Input(bytes).number(bytes.len())?.to_string(),
        Encoding::Signed => {
            let unused_bits = 64 - 8 * bytes.len();
            ((Input(bytes).number(bytes.len())? << unused_bits).cast_signed() >> unused_bits).to_string()
        }
        Encoding::Uuid => {
            let mut padded = [0; 16];
            padded.get_mut(..bytes.len())?.copy_from_slice(bytes);
            uuid(padded)
        }
        Encoding::Utf8 => str::from_utf8(bytes).ok()?.to_owned(),
        Encoding::Latin1 => latin1::decode(bytes),
        Encoding::Date => {
            let bits = Input(bytes).number(3)?;
            format!("{:04}-{:02}-{:02}", bits >> 9, (bits >> 5) & 15, bits & 31)
        }
        Encoding::Decimal { precision, scale } => decimal(bytes, precision.checked_sub(scale)?.into(), scale.into())?,
        // No UTF-8 begins with this byte, so nothing takes the value for its text.
        Encoding::Ascii if !bytes.is_ascii() => return Some([&[0xff], bytes].concat()),
        Encoding::Ascii | Encoding::Opaque => return Some(bytes.to_vec()),
        Encoding::Unreliable => return None,
    };
    Some(text.into_bytes())
}

/// A `DECIMAL` has big-endian groups of nine digits, and a shorter one at each end. Its first bit is flipped, and a negative
/// one has all bits inverted.
fn decimal(bytes: &[u8], whole_digits: usize, scale: usize) -> Option<String> {
    let is_negative = *bytes.first()? < 0x80;
    let mut plain: Vec<u8> = bytes.iter().map(|byte| if is_negative { !*byte } else { *byte }).collect();
    plain[0] ^= 0x80;
    let mut input = Input(&plain);
    let mut digits = String::new();
    let groups = [vec![whole_digits % 9], vec![9; whole_digits / 9 + scale / 9], vec![scale % 9]].concat();
    for width in groups.into_iter().filter(|width| *width > 0) {
        let group = input.take(width.div_ceil(2).min(4))?;
        let number = group.iter().fold(0_u32, |number, byte| (number << 8) | u32::from(*byte));
        digits.push_str(&format!("{number:0width$}"));
    }
    let (whole, fraction) = digits.split_at_checked(whole_digits)?;
    let sign = if is_negative { "-" } else { "" };
    let point = if scale > 0 { "." } else { "" };
    Some(format!("{sign}{:0>1}{point}{fraction}", whole.trim_start_matches('0')))
}

pub(super) fn uuid(bytes: [u8; 16]) -> String {
    let mut text = format!("{:032x}", u128::from_be_bytes(bytes));
    for at in [20, 16, 12, 8] {
        text.insert(at, '-');
    }
    text
}
