//! Converting replies: [`FromReply`].

use crate::error::{Error, ErrorReply};
use crate::resp::{Bytes, Reply};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, Hash};
use std::sync::Arc;

/// A type that a reply can be converted to.
///
/// | Type | Accepted replies |
/// |---|---|
/// | [`Reply`] | all |
/// | `()` | all except errors |
/// | `String`, `Vec<u8>`, [`Bytes`] | strings, statuses, and numbers as text. `String` requires UTF-8 |
/// | integers, `f64` | numbers, and strings with a number, if the type can represent it |
/// | `bool` | Booleans, 1 and 0, and the replies of `SET .. NX`: `OK` or null |
/// | `Option<T>` | null for `None`, or the replies of `T` |
/// | `Arc<T>` | the replies of `T` |
/// | `Vec<T>`, sets, arrays, tuples | arrays and sets. Arrays and tuples require the same length |
/// | `HashMap`, `BTreeMap`, `Vec<(K, V)>` | maps, arrays of pairs, and flat arrays of keys and values, as in RESP2 |
/// | `Result<T, Error>` | the replies of `T`, or an error. For single replies of a pipeline or a transaction |
///
/// [`Bytes`] are a slice of the whole read buffer. Copy a short one if you keep it for long.
///
/// `Duration` is omitted on purpose: the unit of a number such as that of `TTL` depends on the command.
///
/// ```
/// use larder_client::{Error, FromReply, resp::Reply};
///
/// struct Point { x: f64, y: f64 }
///
/// impl FromReply for Point {
///     fn from_reply(reply: Reply) -> Result<Self, Error> {
///         let (x, y) = FromReply::from_reply(reply)?;
///         Ok(Point { x, y })
///     }
/// }
/// ```
pub trait FromReply: Sized {
    /// Converts a reply.
    ///
    /// # Errors
    ///
    /// [`Error::WrongReply`] if the reply has another type, [`Error::Refused`] if it is or contains an error.
    fn from_reply(reply: Reply) -> Result<Self, Error>;

    /// Whether the type needs an array, so that a cache cannot keep it in a string.
    #[doc(hidden)]
    const IS_COLLECTION: bool = false;

    /// The same for a vector of the type.
    #[doc(hidden)]
    const IS_VEC_COLLECTION: bool = true;

    /// Converts a reply to a vector. Only `u8` overrides this, to accept strings.
    #[doc(hidden)]
    fn vec_from_reply(reply: Reply) -> Result<Vec<Self>, Error> {
        items("an array", reply)?.into_iter().map(Self::from_reply).collect()
    }
}

impl FromReply for Reply {
    fn from_reply(reply: Reply) -> Result<Self, Error> {
        Ok(reply)
    }
}

impl FromReply for () {
    fn from_reply(reply: Reply) -> Result<Self, Error> {
        unwrap_reply(reply).map(drop)
    }
}

impl FromReply for Bytes {
    fn from_reply(reply: Reply) -> Result<Self, Error> {
        match unwrap_reply(reply)? {
            Reply::Bulk(bytes) | Reply::Simple(bytes) | Reply::BigNumber(bytes) => Ok(bytes),
            Reply::Verbatim { text, .. } => Ok(text),
            Reply::Int(number) => Ok(number.to_string().into()),
            Reply::Double(number) => Ok(number.to_string().into()),
            other => Err(Error::wrong_reply("a string", &other)),
        }
    }
}

impl FromReply for String {
    fn from_reply(reply: Reply) -> Result<Self, Error> {
        let bytes = Bytes::from_reply(reply)?;
        match str::from_utf8(&bytes) {
            Ok(text) => Ok(text.to_owned()),
            Err(_) => Err(Error::wrong_reply("a UTF-8 string", &Reply::Bulk(bytes))),
        }
    }
}

impl FromReply for u8 {
    const IS_VEC_COLLECTION: bool = false;

    fn from_reply(reply: Reply) -> Result<Self, Error> {
        integer(reply, "an integer from 0 to 255")
    }

    fn vec_from_reply(reply: Reply) -> Result<Vec<Self>, Error> {
        Bytes::from_reply(reply).map(|bytes| bytes.to_vec())
    }
}

macro_rules! integers {
    ($($type:ty: $expected:literal),* $(,)?) => {$(
        impl FromReply for $type {
            fn from_reply(reply: Reply) -> Result<Self, Error> {
                integer(reply, $expected)
            }
        }
    )*};
}

integers! {
    i8: "an integer of 8 bits",
    i16: "an integer of 16 bits",
    i32: "an integer of 32 bits",
    i64: "an integer of 64 bits",
    isize: "an integer",
    u16: "an unsigned integer of 16 bits",
    u32: "an unsigned integer of 32 bits",
    u64: "an unsigned integer of 64 bits",
    usize: "an unsigned integer",
}

fn integer<T: TryFrom<i64> + std::str::FromStr>(reply: Reply, expected: &'static str) -> Result<T, Error> {
    let reply = unwrap_reply(reply)?;
    let number = match &reply {
        Reply::Int(number) => T::try_from(*number).ok(),
        other => other.as_bytes().and_then(|text| str::from_utf8(text).ok()?.parse().ok()),
    };
    number.ok_or_else(|| Error::wrong_reply(expected, &reply))
}

impl FromReply for f64 {
    fn from_reply(reply: Reply) -> Result<Self, Error> {
        let reply = unwrap_reply(reply)?;
        let number = match &reply {
            Reply::Double(number) => Some(*number),
            Reply::Int(number) => Some(*number as f64),
            other => other.as_bytes().and_then(|text| str::from_utf8(text).ok()?.parse().ok()),
        };
        number.ok_or_else(|| Error::wrong_reply("a number", &reply))
    }
}

impl FromReply for bool {
    fn from_reply(reply: Reply) -> Result<Self, Error> {
        match unwrap_reply(reply)? {
            Reply::Bool(value) => Ok(value),
            Reply::Int(number @ (0 | 1)) => Ok(number == 1),
            Reply::Null => Ok(false),
            Reply::Simple(text) if text == "OK" => Ok(true),
            other => Err(Error::wrong_reply("a boolean, 0, 1, OK or null", &other)),
        }
    }
}

impl<T: FromReply> FromReply for Option<T> {
    const IS_COLLECTION: bool = T::IS_COLLECTION;

    fn from_reply(reply: Reply) -> Result<Self, Error> {
        match unwrap_reply(reply)? {
            Reply::Null => Ok(None),
            other => T::from_reply(other).map(Some),
        }
    }
}

impl<T: FromReply> FromReply for Arc<T> {
    const IS_COLLECTION: bool = T::IS_COLLECTION;

    fn from_reply(reply: Reply) -> Result<Self, Error> {
        T::from_reply(reply).map(Self::new)
    }
}

impl<T: FromReply, const N: usize> FromReply for [T; N] {
    const IS_COLLECTION: bool = T::IS_VEC_COLLECTION;

    fn from_reply(reply: Reply) -> Result<Self, Error> {
        let items = Vec::<T>::from_reply(reply)?;
        let len = items.len();
        items.try_into().map_err(|_| Error::wrong_length(N, len))
    }
}

impl<T: FromReply> FromReply for Result<T, Error> {
    fn from_reply(reply: Reply) -> Result<Self, Error> {
        match reply {
            Reply::Error(text) => Ok(Err(Error::Refused(ErrorReply::new(text)))),
            other => T::from_reply(other).map(Ok),
        }
    }
}

impl<T: FromReply> FromReply for Vec<T> {
    const IS_COLLECTION: bool = T::IS_VEC_COLLECTION;

    fn from_reply(reply: Reply) -> Result<Self, Error> {
        T::vec_from_reply(reply)
    }
}

impl<T: FromReply + Eq + Hash, S: BuildHasher + Default> FromReply for HashSet<T, S> {
    const IS_COLLECTION: bool = true;

    fn from_reply(reply: Reply) -> Result<Self, Error> {
        items("a set", reply)?.into_iter().map(T::from_reply).collect()
    }
}

impl<T: FromReply + Ord> FromReply for BTreeSet<T> {
    const IS_COLLECTION: bool = true;

    fn from_reply(reply: Reply) -> Result<Self, Error> {
        items("a set", reply)?.into_iter().map(T::from_reply).collect()
    }
}

impl<K: FromReply + Eq + Hash, V: FromReply, S: BuildHasher + Default> FromReply for HashMap<K, V, S> {
    const IS_COLLECTION: bool = true;

    fn from_reply(reply: Reply) -> Result<Self, Error> {
        pairs(reply)?.into_iter().map(|(key, value)| Ok((K::from_reply(key)?, V::from_reply(value)?))).collect()
    }
}

impl<K: FromReply + Ord, V: FromReply> FromReply for BTreeMap<K, V> {
    const IS_COLLECTION: bool = true;

    fn from_reply(reply: Reply) -> Result<Self, Error> {
        pairs(reply)?.into_iter().map(|(key, value)| Ok((K::from_reply(key)?, V::from_reply(value)?))).collect()
    }
}

macro_rules! tuples {
    ($($expected:literal $(($name:ident))*;)*) => {$(
        impl<$($name: FromReply),*> FromReply for ($($name,)*) {
            const IS_COLLECTION: bool = true;

            fn from_reply(reply: Reply) -> Result<Self, Error> {
                const LEN: usize = [$(stringify!($name)),*].len();
                let items = items($expected, reply)?;
                if items.len() != LEN {
                    return Err(Error::wrong_reply($expected, &Reply::Array(items)));
                }
                let mut items = items.into_iter();
                Ok(($($name::from_reply(items.next().unwrap_or(Reply::Null))?,)*))
            }

            fn vec_from_reply(reply: Reply) -> Result<Vec<Self>, Error> {
                if LEN_OF_PAIR == [$(stringify!($name)),*].len() {
                    let pairs = pairs(reply)?.into_iter();
                    return pairs.map(|(key, value)| Self::from_reply(Reply::Array(vec![key, value]))).collect();
                }
                items("an array", reply)?.into_iter().map(Self::from_reply).collect()
            }
        }
    )*};
}

const LEN_OF_PAIR: usize = 2;

tuples! {
    "an array of 1" (A);
    "an array of 2" (A) (B);
    "an array of 3" (A) (B) (C);
    "an array of 4" (A) (B) (C) (D);
    "an array of 5" (A) (B) (C) (D) (E);
    "an array of 6" (A) (B) (C) (D) (E) (F);
    "an array of 7" (A) (B) (C) (D) (E) (F) (G);
    "an array of 8" (A) (B) (C) (D) (E) (F) (G) (H);
}

/// Strips attributes, and returns an error for an error reply.
fn unwrap_reply(reply: Reply) -> Result<Reply, Error> {
    match reply {
        Reply::Error(text) => Err(Error::Refused(ErrorReply::new(text))),
        Reply::Attributed { reply, .. } => unwrap_reply(*reply),
        other => Ok(other),
    }
}

fn items(expected: &'static str, reply: Reply) -> Result<Vec<Reply>, Error> {
    match unwrap_reply(reply)? {
        Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => Ok(items),
        other => Err(Error::wrong_reply(expected, &other)),
    }
}

fn pairs(reply: Reply) -> Result<Vec<(Reply, Reply)>, Error> {
    const EXPECTED: &str = "a map";
    let items = match unwrap_reply(reply)? {
        Reply::Map(pairs) => return Ok(pairs),
        other => items(EXPECTED, other)?,
    };
    if items.iter().all(|item| matches!(item, Reply::Array(pair) if pair.len() == 2)) {
        return Ok(items.into_iter().filter_map(pair).collect());
    }
    if !items.len().is_multiple_of(2) {
        return Err(Error::wrong_reply(EXPECTED, &Reply::Array(items)));
    }
    let mut items = items.into_iter();
    Ok(std::iter::from_fn(|| Some((items.next()?, items.next()?))).collect())
}

fn pair(item: Reply) -> Option<(Reply, Reply)> {
    let Reply::Array(pair) = item else { return None };
    let [key, value] = <[Reply; 2]>::try_from(pair).ok()?;
    Some((key, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bulk(text: &'static str) -> Reply {
        Reply::Bulk(text.into())
    }

    fn mismatch(expected: &'static str, found: &str) -> Error {
        Error::WrongReply { expected, found: found.to_owned() }
    }

    #[test]
    fn numbers_must_fit_their_type() {
        assert_eq!(u16::from_reply(Reply::Int(65535)), Ok(65535));
        assert_eq!(u64::from_reply(bulk("18446744073709551615")), Ok(u64::MAX));
        assert_eq!(f64::from_reply(bulk("1.5")), Ok(1.5));
        assert_eq!(i8::from_reply(Reply::Int(128)), Err(mismatch("an integer of 8 bits", "the integer 128")));
        assert_eq!(i64::from_reply(bulk("x")), Err(mismatch("an integer of 64 bits", "the string \"x\"")));
    }

    #[test]
    fn null_is_none_and_nothing_else() {
        assert_eq!(Option::<String>::from_reply(Reply::Null), Ok(None));
        assert_eq!(Option::from_reply(bulk("a")), Ok(Some("a".to_owned())));
        assert_eq!(String::from_reply(Reply::Null), Err(mismatch("a string", "null")));
    }

    #[test]
    fn strings_are_bytes_and_arrays_are_vectors() {
        assert_eq!(Vec::<u8>::from_reply(bulk("ab")), Ok(b"ab".to_vec()));
        assert_eq!(Vec::<i64>::from_reply(Reply::Array(vec![Reply::Int(1), bulk("2")])), Ok(vec![1, 2]));
        assert_eq!(Vec::<i64>::from_reply(bulk("12")), Err(mismatch("an array", "the string \"12\"")));
    }

    #[test]
    fn maps_come_in_three_shapes() {
        let expected = Ok(BTreeMap::from([("a".to_owned(), 1), ("b".to_owned(), 2)]));
        let (a, b) = ((bulk("a"), Reply::Int(1)), (bulk("b"), Reply::Int(2)));
        let as_map = Reply::Map(vec![a.clone(), b.clone()]);
        let nested = Reply::Array(vec![
            Reply::Array(vec![a.0.clone(), a.1.clone()]),
            Reply::Array(vec![b.0.clone(), b.1.clone()]),
        ]);
        let flat = Reply::Array(vec![a.0, a.1, b.0, b.1]);
        for reply in [as_map, nested, flat] {
            assert_eq!(BTreeMap::<String, i64>::from_reply(reply.clone()), expected);
            assert_eq!(Vec::<(String, i64)>::from_reply(reply), Ok(vec![("a".to_owned(), 1), ("b".to_owned(), 2)]));
        }
        let odd = Reply::Array(vec![bulk("a")]);
        assert_eq!(BTreeMap::<String, i64>::from_reply(odd), Err(mismatch("a map", "an array of 1")));
    }

    #[test]
    fn nested_errors_are_returned_to_result_types() {
        let error_reply = || Reply::Error("WRONGTYPE x".into());
        let replies = || Reply::Array(vec![Reply::Int(1), error_reply()]);
        assert_eq!(<(i64, i64)>::from_reply(replies()).unwrap_err().code(), Some("WRONGTYPE"));
        let (first, second) = <(i64, Result<i64, Error>)>::from_reply(replies()).unwrap();
        assert_eq!((first, second.unwrap_err().code()), (1, Some("WRONGTYPE")));
    }
}
