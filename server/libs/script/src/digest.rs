//! The SHA-1 digest of a script, by which EVALSHA calls it.

use sha1::{Digest as _, Sha1};

/// The length of a digest in hexadecimal digits.
pub const HEX_LEN: usize = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ScriptDigest([u8; 20]);

impl ScriptDigest {
    pub fn of(text: &[u8]) -> ScriptDigest {
        ScriptDigest(Sha1::digest(text).into())
    }

    /// Parses 40 hexadecimal digits of either case.
    pub fn parse(hex: &[u8]) -> Option<ScriptDigest> {
        let digits: &[u8; HEX_LEN] = hex.try_into().ok()?;
        let mut bytes = [0; 20];
        for (byte, pair) in bytes.iter_mut().zip(digits.as_chunks::<2>().0) {
            *byte = value(pair[0])? << 4 | value(pair[1])?;
        }
        Some(ScriptDigest(bytes))
    }

    /// Formats the digest in lower case, like Redis.
    pub fn hex(self) -> [u8; HEX_LEN] {
        let mut hex = [0; HEX_LEN];
        for (pair, byte) in hex.as_chunks_mut::<2>().0.iter_mut().zip(self.0) {
            *pair = [DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]];
        }
        hex
    }
}

const DIGITS: &[u8; 16] = b"0123456789abcdef";

#[inline]
fn value(digit: u8) -> Option<u8> {
    match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'a'..=b'f' => Some(digit - b'a' + 10),
        b'A'..=b'F' => Some(digit - b'A' + 10),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_parse_back() {
        let empty = ScriptDigest::of(b"");
        assert_eq!(&empty.hex(), b"da39a3ee5e6b4b0d3255bfef95601890afd80709");
        assert_eq!(ScriptDigest::parse(&empty.hex().to_ascii_uppercase()), Some(empty));
        for wrong in [
            &b""[..],
            b"da39",
            b"ga39a3ee5e6b4b0d3255bfef95601890afd80709",
            b"da39a3ee5e6b4b0d3255bfef95601890afd807090",
        ] {
            assert_eq!(ScriptDigest::parse(wrong), None, "{}", wrong.escape_ascii());
        }
    }
}
