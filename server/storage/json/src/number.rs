//! JSON numbers: their text, their order and the arithmetic of JSON.NUMINCRBY and its relatives.

use crate::error::Error;
use larder_base::number::push_integer;
use std::cmp::Ordering;
use std::fmt;

/// A number. `1` and `1.0` are different ones. `Display` gives the JSON text: `3`, `3.0`, `1e100`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Number {
    Integer(i64),
    /// An integer above `i64::MAX`. Arithmetic and RESP replies treat it as a double.
    Unsigned(u64),
    /// Always finite.
    Float(f64),
}

/// What to do with a stored number and an operand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arithmetic {
    Add,
    Multiply,
    Power,
}

impl Number {
    #[inline]
    pub(crate) fn from_u64(integer: u64) -> Number {
        i64::try_from(integer).map_or(Number::Unsigned(integer), Number::Integer)
    }

    /// The nearest double.
    #[inline]
    pub fn to_f64(self) -> f64 {
        match self {
            Number::Integer(integer) => integer as f64,
            Number::Unsigned(integer) => integer as f64,
            Number::Float(float) => float,
        }
    }

    /// The order by value, in which `1` equals `1.0`.
    pub(crate) fn compare(self, other: Number) -> Option<Ordering> {
        match (self, other) {
            (Number::Integer(left), Number::Integer(right)) => Some(left.cmp(&right)),
            (Number::Unsigned(left), Number::Unsigned(right)) => Some(left.cmp(&right)),
            _ => self.to_f64().partial_cmp(&other.to_f64()),
        }
    }

    pub(crate) fn write(self, out: &mut Vec<u8>) {
        match self {
            Number::Integer(integer) => push_integer(out, integer),
            Number::Unsigned(integer) => push_integer(out, integer),
            Number::Float(float) => out.extend_from_slice(ryu::Buffer::new().format_finite(float).as_bytes()),
        }
    }
}

impl fmt::Display for Number {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Number::Integer(integer) => write!(out, "{integer}"),
            Number::Unsigned(integer) => write!(out, "{integer}"),
            Number::Float(float) => out.write_str(ryu::Buffer::new().format(float)),
        }
    }
}

impl Arithmetic {
    /// Two integers give an integer; anything else gives a double.
    pub(crate) fn apply(self, left: Number, right: Number) -> Result<Number, Error> {
        if let (Number::Integer(left), Number::Integer(right)) = (left, right) {
            let result = match self {
                Arithmetic::Add => left.checked_add(right),
                Arithmetic::Multiply => left.checked_mul(right),
                Arithmetic::Power => u32::try_from(right).ok().and_then(|exponent| left.checked_pow(exponent)),
            };
            return result.map(Number::Integer).ok_or(Error::Overflow);
        }
        let result = match self {
            Arithmetic::Add => left.to_f64() + right.to_f64(),
            Arithmetic::Multiply => left.to_f64() * right.to_f64(),
            Arithmetic::Power => left.to_f64().powf(right.to_f64()),
        };
        if result.is_finite() { Ok(Number::Float(result)) } else { Err(Error::NotANumber) }
    }
}
