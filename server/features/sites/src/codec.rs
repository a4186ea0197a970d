//! The binary form of messages: little-endian numbers, and byte strings and lists after their lengths.
//!
//! Byte strings are borrowed from the input, so that a value is copied only into the store.

use larder_base::stamp::{Stamp, Version};
use std::ops::Range;

/// The longest list: one item for each slot.
const LIST_LEN_MAX: u32 = 1 << 14;

/// The bytes are not a message of this version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the message is damaged, or from a version of Larder that cannot link with this one")]
pub struct Malformed;

/// A type with a binary form.
pub trait Wire<'a>: Sized {
    /// Appends the binary form.
    fn put(&self, out: &mut Vec<u8>);

    /// Reads a value from the start of the input, and advances the input.
    ///
    /// # Errors
    ///
    /// If the input is too short or invalid.
    fn take(input: &mut &'a [u8]) -> Result<Self, Malformed>;

    fn to_bytes(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.put(&mut out);
        out
    }
}

macro_rules! wire_numbers {
    ($($number:ty),*) => {$(
        impl Wire<'_> for $number {
            #[inline]
            fn put(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_le_bytes());
            }

            #[inline]
            fn take(input: &mut &[u8]) -> Result<Self, Malformed> {
                let (bytes, rest) = input.split_first_chunk().ok_or(Malformed)?;
                *input = rest;
                Ok(<$number>::from_le_bytes(*bytes))
            }
        }
    )*};
}
wire_numbers!(u8, u16, u32, u64);

/// Gives a struct the binary form of its fields in this order.
macro_rules! wire_struct {
    ($name:ty { $($field:ident),* }) => {
        impl<'a> $crate::Wire<'a> for $name {
            #[inline]
            fn put(&self, out: &mut Vec<u8>) {
                $($crate::Wire::put(&self.$field, out);)*
            }

            #[inline]
            fn take(input: &mut &'a [u8]) -> Result<Self, $crate::Malformed> {
                Ok(Self { $($field: $crate::Wire::take(input)?),* })
            }
        }
    };
}
pub(crate) use wire_struct;

/// Gives an enum a binary form: the byte of the variant, then its fields.
macro_rules! wire_enum {
    ($name:ty { $($byte:literal => $variant:ident { $($field:ident),* }),* $(,)? }) => {
        impl<'a> $crate::Wire<'a> for $name {
            #[inline]
            fn put(&self, out: &mut Vec<u8>) {
                match self {$(
                    Self::$variant { $($field),* } => {
                        out.push($byte);
                        $($crate::Wire::put($field, out);)*
                    }
                )*}
            }

            #[inline]
            fn take(input: &mut &'a [u8]) -> Result<Self, $crate::Malformed> {
                match <u8 as $crate::Wire>::take(input)? {
                    $($byte => Ok(Self::$variant { $($field: $crate::Wire::take(input)?),* }),)*
                    _ => Err($crate::Malformed),
                }
            }
        }
    };
}
pub(crate) use wire_enum;

wire_struct!(Version { stamp, revision });
wire_struct!(Range<u16> { start, end });

impl Wire<'_> for Stamp {
    #[inline]
    fn put(&self, out: &mut Vec<u8>) {
        self.bits().put(out);
    }

    #[inline]
    fn take(input: &mut &[u8]) -> Result<Self, Malformed> {
        Stamp::from_bits(u64::take(input)?).ok_or(Malformed)
    }
}

impl Wire<'_> for bool {
    #[inline]
    fn put(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    #[inline]
    fn take(input: &mut &[u8]) -> Result<Self, Malformed> {
        Ok(u8::take(input)? != 0)
    }
}

impl<'a> Wire<'a> for &'a [u8] {
    #[inline]
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u32).put(out);
        out.extend_from_slice(self);
    }

    #[inline]
    fn take(input: &mut &'a [u8]) -> Result<Self, Malformed> {
        let len = u32::take(input)? as usize;
        input.split_off(..len).ok_or(Malformed)
    }
}

impl Wire<'_> for String {
    fn put(&self, out: &mut Vec<u8>) {
        self.as_bytes().put(out);
    }

    fn take(input: &mut &[u8]) -> Result<Self, Malformed> {
        str::from_utf8(Wire::take(input)?).map(str::to_owned).map_err(|_| Malformed)
    }
}

impl<'a, T: Wire<'a>> Wire<'a> for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.is_some().put(out);
        if let Some(value) = self {
            value.put(out);
        }
    }

    fn take(input: &mut &'a [u8]) -> Result<Self, Malformed> {
        bool::take(input)?.then(|| T::take(input)).transpose()
    }
}

impl<'a, T: Wire<'a>> Wire<'a> for Vec<T> {
    fn put(&self, out: &mut Vec<u8>) {
        (self.len() as u32).put(out);
        self.iter().for_each(|item| item.put(out));
    }

    fn take(input: &mut &'a [u8]) -> Result<Self, Malformed> {
        match u32::take(input)? {
            len @ ..=LIST_LEN_MAX => (0..len).map(|_| T::take(input)).collect(),
            _ => Err(Malformed),
        }
    }
}

impl<'a, A: Wire<'a>, B: Wire<'a>> Wire<'a> for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }

    fn take(input: &mut &'a [u8]) -> Result<Self, Malformed> {
        Ok((A::take(input)?, B::take(input)?))
    }
}

/// The last field of a record, which stored files may lack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tail<T>(pub Option<T>);

impl<'a, T: Wire<'a>> Wire<'a> for Tail<T> {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.iter().for_each(|value| value.put(out));
    }

    fn take(input: &mut &'a [u8]) -> Result<Self, Malformed> {
        (!input.is_empty()).then(|| T::take(input)).transpose().map(Tail)
    }
}
