//! Values of Redis and Valkey for which Larder has no type. A file is loaded without their keys.

use std::fmt;

/// The type of such a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UnsupportedType {
    /// A sparse array, since Redis 8.8.
    Array,
    /// Hashes by path, since Valkey 9.2.
    PathHash,
    /// A set whose members expire, since Redis 8.12. Without their expiries, they would be served for too long.
    ExpiringSet,
    /// A compressed bitmap that is too long for a string or for the memory limit, since Redis 8.12.
    LongBitmap,
    /// A value of a module. Redis also stores vector sets like this.
    Module(ModuleType),
}

impl fmt::Display for UnsupportedType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UnsupportedType::Array => f.write_str("type array"),
            UnsupportedType::PathHash => f.write_str("type path hash"),
            UnsupportedType::ExpiringSet => f.write_str("type set with expiring members"),
            UnsupportedType::LongBitmap => f.write_str("type bitmap beyond 512 MiB or maxmemory"),
            UnsupportedType::Module(module) => write!(f, "module type {module}"),
        }
    }
}

/// The number of a module's type: nine letters of six bits, and ten bits for the version of its encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ModuleType(pub u64);

const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const NAME_LEN: u32 = 9;
const LETTER_BITS: u32 = 6;
const ENCODING_BITS: u32 = 10;

impl ModuleType {
    /// The type with this name and version of its encoding. Panics if the name has other letters.
    pub const fn new(name: &[u8; NAME_LEN as usize], encoding: u64) -> ModuleType {
        let (mut number, mut at) = (0, 0);
        while at < name.len() {
            let mut digit = 0;
            while LETTERS[digit] != name[at] {
                digit += 1;
            }
            number = number << LETTER_BITS | digit as u64;
            at += 1;
        }
        ModuleType(number << ENCODING_BITS | encoding)
    }

    /// The version of the encoding, if the type has the same name as `other`.
    pub fn encoding_of(self, other: ModuleType) -> Option<u64> {
        (self.0 >> ENCODING_BITS == other.0 >> ENCODING_BITS).then_some(self.0 & ((1 << ENCODING_BITS) - 1))
    }
}

impl fmt::Display for ModuleType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (0..NAME_LEN).rev().try_for_each(|at| {
            let digit = self.0 >> (ENCODING_BITS + LETTER_BITS * at) & 0x3f;
            write!(f, "{}", char::from(LETTERS[digit as usize]))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn module_types_have_names() {
        // From a payload of Redis 8.8.
        assert_eq!(ModuleType(0xbde7_2da2_bb1e_b400).to_string(), "vectorset");
        assert_eq!(ModuleType::new(b"MBbloom--", 4).to_string(), "MBbloom--");
        assert_eq!(UnsupportedType::Module(ModuleType(0)).to_string(), "module type AAAAAAAAA");
    }
}
