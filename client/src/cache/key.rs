//! Cache keys: [`CacheKey`].

use crate::resp::Bytes;
use std::io::Write;

/// A key of a [`Cache`](crate::Cache), without the cache's prefix: a string, bytes, an integer in decimal, or a
/// tuple of keys. Its parts are joined by colons. A colon or backslash within a part gets a backslash, so tuples never collide.
///
/// ```
/// use larder_client::CacheKey;
///
/// struct Page { site: &'static str, number: u32 }
///
/// impl CacheKey for Page {
///     fn with_bytes<R>(&self, read: impl FnOnce(&[u8]) -> R) -> R {
///         read(format!("{}:{}", self.site, self.number).as_bytes())
///     }
/// }
///
/// assert_eq!(Page { site: "home", number: 7 }.with_bytes(<[u8]>::to_vec), b"home:7");
/// ```
pub trait CacheKey {
    /// Calls `read` with the key's bytes.
    fn with_bytes<R>(&self, read: impl FnOnce(&[u8]) -> R) -> R;
}

macro_rules! strings {
    ($($type:ty),*) => {$(
        impl CacheKey for $type {
            fn with_bytes<R>(&self, read: impl FnOnce(&[u8]) -> R) -> R {
                let bytes: &[u8] = self.as_ref();
                read(bytes)
            }
        }
    )*};
}

strings!(str, String, [u8], Vec<u8>, Bytes);

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl CacheKey for $type {
            fn with_bytes<R>(&self, read: impl FnOnce(&[u8]) -> R) -> R {
                /// Enough for the longest integer with its sign.
                const DIGITS_MAX: usize = 40;
                let mut text = [0; DIGITS_MAX];
                let mut rest = &mut text[..];
                let has_room = write!(rest, "{self}").is_ok();
                debug_assert!(has_room, "128 bits have at most 39 digits");
                let left = rest.len();
                read(&text[..DIGITS_MAX - left])
            }
        }
    )*};
}

integers!(i8, i16, i32, i64, i128, isize, u8, u16, u32, u64, u128, usize);

macro_rules! tuples {
    ($(($($name:ident $at:tt),*))*) => {$(
        impl<$($name: CacheKey),*> CacheKey for ($($name,)*) {
            fn with_bytes<R>(&self, read: impl FnOnce(&[u8]) -> R) -> R {
                let mut key = Vec::with_capacity(64);
                $(self.$at.with_bytes(|part| push_part(&mut key, part));)*
                read(&key[1..])
            }
        }
    )*};
}

tuples! {
    (A 0, B 1)
    (A 0, B 1, C 2)
    (A 0, B 1, C 2, D 3)
    (A 0, B 1, C 2, D 3, E 4)
    (A 0, B 1, C 2, D 3, E 4, F 5)
}

fn push_part(key: &mut Vec<u8>, part: &[u8]) {
    key.push(b':');
    for byte in part {
        if matches!(byte, b':' | b'\\') {
            key.push(b'\\');
        }
        key.push(*byte);
    }
}

impl<T: CacheKey + ?Sized> CacheKey for &T {
    fn with_bytes<R>(&self, read: impl FnOnce(&[u8]) -> R) -> R {
        (**self).with_bytes(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_bytes() {
        let text = |key: &dyn Fn() -> Vec<u8>| String::from_utf8(key()).unwrap();
        assert_eq!(text(&|| "a".with_bytes(<[u8]>::to_vec)), "a");
        assert_eq!(text(&|| (-7_i32).with_bytes(<[u8]>::to_vec)), "-7");
        assert_eq!(text(&|| ("shop", 7).with_bytes(<[u8]>::to_vec)), "shop:7");
        assert_eq!(text(&|| ("a:b", r"c\", "").with_bytes(<[u8]>::to_vec)), r"a\:b:c\\:");
        assert_eq!(text(&|| i128::MIN.with_bytes(<[u8]>::to_vec)), i128::MIN.to_string());
        assert_eq!(text(&|| (&&u64::MAX).with_bytes(<[u8]>::to_vec)), u64::MAX.to_string());
    }
}
