//! Bloom filters in the encoding of the RedisBloom module (version 4).
//!
//! ```text
//! module = type-number part* 0          0, 2 and so on are opcodes, which are encoded as lengths
//! part   = 2 number | 4 double | 5 string
//! filter = items layers options growth layer{layers}
//! layer  = capacity error hashes bits-per-item bits n2 bits-as-string items
//! ```
//!
//! Error rates and bits per item are doubles, the bits are a string, all others are numbers. `n2` is 0 unless the
//! number of bits is a power of two. No command creates such a filter.
//!
//! Filters with independent hashes have an option that says so, and their own type number. RedisBloom would look for
//! their items in the wrong places, and not all of its versions check for unknown options.

use super::read::{RdbReader, RdbResult, RdbValueError};
use super::write::{push_double, push_length, push_string};
use super::{ModuleType, UnsupportedType};
use larder_types::bloom::{Bloom, BloomError, EXPANSION_DEFAULT, HashScheme, Layer, LayerParams};

/// The type number of RedisBloom.
const NUMBER: u64 = ModuleType::new(b"MBbloom--", 4).0;

/// The type number of filters with independent hashes.
const OWN_NUMBER: u64 = ModuleType::new(b"Larder-BF", 1).0;

pub(super) const END: u64 = 0;
const UNSIGNED: u64 = 2;
const DOUBLE: u64 = 4;
pub(super) const STRING: u64 = 5;

/// The options of a filter: the number of bits is not a power of two, and hashes have 64 bits.
const OPTIONS: u64 = 1 | 4;
const NOT_SCALING: u64 = 8;
/// Larder's own option: the filter has independent hashes.
const FREELY: u64 = 16;

/// Bits up to this length are compressed if compression is enabled.
const COMPRESSED_MAX: u64 = 16 << 10;

/// Appends a filter.
pub(super) fn push(out: &mut Vec<u8>, bloom: &Bloom, compress: bool) {
    push_length(out, if bloom.hash_scheme() == HashScheme::DoubleHashing { NUMBER } else { OWN_NUMBER });
    push_unsigned(out, bloom.len());
    push_unsigned(out, bloom.layers().len() as u64);
    push_unsigned(out, options(bloom));
    push_unsigned(out, bloom.expansion().unwrap_or(EXPANSION_DEFAULT).into());
    bloom.layers().iter().for_each(|layer| push_layer(out, layer, compress));
    push_length(out, END);
}

fn push_layer(out: &mut Vec<u8>, layer: &Layer, compress: bool) {
    let LayerParams { capacity, error_rate, bits, hashes, bits_per_item } = layer.params;
    push_unsigned(out, capacity);
    push_length(out, DOUBLE);
    push_double(out, error_rate);
    push_unsigned(out, hashes.into());
    push_length(out, DOUBLE);
    push_double(out, bits_per_item);
    push_unsigned(out, bits);
    push_unsigned(out, 0);
    push_length(out, STRING);
    let mut parts = layer.bytes_from(0);
    match parts.next() {
        Some(whole) if layer.params.bytes() <= COMPRESSED_MAX => push_string(out, whole, compress),
        first => {
            push_length(out, layer.params.bytes());
            first.into_iter().chain(parts).for_each(|part| out.extend_from_slice(part));
        }
    }
    push_unsigned(out, layer.items);
}

fn push_unsigned(out: &mut Vec<u8>, number: u64) {
    push_length(out, UNSIGNED);
    push_length(out, number);
}

fn options(bloom: &Bloom) -> u64 {
    OPTIONS
        | if bloom.expansion().is_none() { NOT_SCALING } else { 0 }
        | if bloom.hash_scheme() == HashScheme::Independent { FREELY } else { 0 }
}

/// Creates a filter without layers from its options and growth.
///
/// `None` if it cannot be read: old versions of RedisBloom wrote filters with hashes of 32 bits, or with a power of two
/// as the number of bits.
fn of_options(options: u64, growth: u64) -> Option<Bloom> {
    let scheme = if options & FREELY == 0 { HashScheme::DoubleHashing } else { HashScheme::Independent };
    let expansion = match options & !FREELY {
        OPTIONS => Some(u32::try_from(growth).ok().filter(|growth| *growth > 0)?),
        _ if options & !FREELY == OPTIONS | NOT_SCALING => None,
        _ => return None,
    };
    Some(Bloom::without_layers(expansion).with_hash_scheme(scheme))
}

/// Reads a filter.
pub(super) fn load(reader: &mut RdbReader<'_>) -> RdbResult<Bloom> {
    let number = reader.length()?;
    let unsupported = RdbValueError::Unsupported(UnsupportedType::Module(ModuleType(number)));
    if ![NUMBER, OWN_NUMBER].contains(&number) {
        return Err(unsupported);
    }
    let (items, layers) = (unsigned(reader)?, unsigned(reader)?);
    let (options, growth) = (unsigned(reader)?, unsigned(reader)?);
    let mut bloom = of_options(options, growth).ok_or(unsupported)?;
    if layers == 0 {
        return Err(RdbValueError::Corrupt);
    }
    let mut at = 0;
    for _ in 0..layers {
        let (params, n2) = params(reader)?;
        part(reader, STRING)?;
        let bits = reader.string()?;
        let items = unsigned(reader)?;
        if n2 != 0 || bits.len() as u64 != params.bytes() {
            return Err(RdbValueError::Corrupt);
        }
        bloom.push_layer(params, items).map_err(|_| RdbValueError::Corrupt)?;
        bloom.write(at, &bits).map_err(|_| RdbValueError::Corrupt)?;
        at += params.bytes();
    }
    part(reader, END)?;
    if bloom.len() == items { Ok(bloom) } else { Err(RdbValueError::Corrupt) }
}

/// Reads the parameters of a layer and `n2`.
fn params(reader: &mut RdbReader<'_>) -> RdbResult<(LayerParams, u64)> {
    let capacity = unsigned(reader)?;
    part(reader, DOUBLE)?;
    let error_rate = reader.double()?;
    let hashes = u32::try_from(unsigned(reader)?).map_err(|_| RdbValueError::Corrupt)?;
    part(reader, DOUBLE)?;
    let bits_per_item = reader.double()?;
    let (bits, n2) = (unsigned(reader)?, unsigned(reader)?);
    Ok((LayerParams { capacity, error_rate, bits, hashes, bits_per_item }, n2))
}

pub(super) fn part(reader: &mut RdbReader<'_>, expected: u64) -> RdbResult<()> {
    if reader.length()? == expected { Ok(()) } else { Err(RdbValueError::Corrupt) }
}

pub(super) fn unsigned(reader: &mut RdbReader<'_>) -> RdbResult<u64> {
    part(reader, UNSIGNED)?;
    reader.length()
}

/// The first chunk of `BF.SCANDUMP`: the parameters of a filter without its bits. Its fields have fixed sizes.
///
/// ```text
/// head  = items:8 layers:4 options:4 growth:4 layer{layers}
/// layer = bytes:8 bits:8 items:8 error:double bits-per-item:double hashes:4 capacity:8 n2:1
/// ```
pub fn scandump_header(bloom: &Bloom) -> Vec<u8> {
    let mut out = Vec::with_capacity(CHUNK_HEAD + bloom.layers().len() * CHUNK_LAYER);
    out.extend_from_slice(&bloom.len().to_le_bytes());
    out.extend_from_slice(&(bloom.layers().len() as u32).to_le_bytes());
    out.extend_from_slice(&(options(bloom) as u32).to_le_bytes());
    out.extend_from_slice(&bloom.expansion().unwrap_or(EXPANSION_DEFAULT).to_le_bytes());
    for Layer { params, items, .. } in bloom.layers() {
        [params.bytes(), params.bits, *items].iter().for_each(|number| out.extend_from_slice(&number.to_le_bytes()));
        push_double(&mut out, params.error_rate);
        push_double(&mut out, params.bits_per_item);
        out.extend_from_slice(&params.hashes.to_le_bytes());
        out.extend_from_slice(&params.capacity.to_le_bytes());
        out.push(0);
    }
    out
}

const CHUNK_HEAD: usize = 20;
const CHUNK_LAYER: usize = 53;

/// Creates a filter without set bits from the first chunk of `BF.SCANDUMP`.
///
/// # Errors
///
/// [`BloomError::Invalid`] if the chunk is malformed, otherwise the reason why the filter cannot be created.
pub fn from_scandump_header(chunk: &[u8]) -> Result<Bloom, BloomError> {
    let mut reader = RdbReader::new(chunk, super::VERSION_MAX);
    let invalid = |_| BloomError::Invalid;
    let mut head = || -> RdbResult<_> {
        let (items, layers) = (u64_of(&mut reader)?, u32_of(&mut reader)?);
        Ok((items, layers, u32_of(&mut reader)?, u32_of(&mut reader)?))
    };
    let (items, layers, options, growth) = head().map_err(invalid)?;
    if layers == 0 || reader.rest().len() as u64 != u64::from(layers) * CHUNK_LAYER as u64 {
        return Err(BloomError::Invalid);
    }
    let mut bloom = of_options(options.into(), growth.into()).ok_or(BloomError::Invalid)?;
    for _ in 0..layers {
        let mut layer = || -> RdbResult<_> {
            let (bytes, bits, items) = (u64_of(&mut reader)?, u64_of(&mut reader)?, u64_of(&mut reader)?);
            let (error_rate, bits_per_item) = (reader.double()?, reader.double()?);
            let (hashes, capacity, n2) = (u32_of(&mut reader)?, u64_of(&mut reader)?, reader.byte()?);
            Ok((bytes, items, LayerParams { capacity, error_rate, bits, hashes, bits_per_item }, n2))
        };
        let (bytes, items, params, n2) = layer().map_err(invalid)?;
        if n2 != 0 || bytes != params.bytes() {
            return Err(BloomError::Invalid);
        }
        bloom.push_layer(params, items)?;
    }
    if bloom.len() == items { Ok(bloom) } else { Err(BloomError::Invalid) }
}

fn u64_of(reader: &mut RdbReader<'_>) -> RdbResult<u64> {
    reader.chunk().map(u64::from_le_bytes)
}

fn u32_of(reader: &mut RdbReader<'_>) -> RdbResult<u32> {
    reader.chunk().map(u32::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::super::{RdbLimits, RdbValue, RdbVersion, RestoreError, dump_object, restore, value_type};
    use super::*;
    use larder_base::crc64::crc64;
    use larder_types::bloom::ItemHashes;
    use larder_types::object::{CollectionType, Object};

    /// A filter with this many items. It has grown if there is an expansion.
    fn filled(items: u64, expansion: Option<u32>) -> Bloom {
        let mut bloom =
            Bloom::reserve(items.div_ceil(2) * if expansion.is_none() { 2 } else { 1 }, 0.01, expansion).unwrap();
        for number in 0..items {
            let item = ItemHashes::of(&number.to_le_bytes());
            if !bloom.contains(item) {
                bloom.add(item).unwrap();
            }
        }
        bloom
    }

    fn is_same(one: &Bloom, other: &Bloom) -> bool {
        let summary = |bloom: &Bloom| (bloom.hash_scheme(), bloom.expansion(), bloom.len());
        let pairs = || one.layers().iter().zip(other.layers());
        summary(one) == summary(other)
            && one.layers().len() == other.layers().len()
            && pairs().all(|(a, b)| a.params == b.params && a.items == b.items)
            && pairs().all(|(a, b)| a.bytes_from(0).flatten().eq(b.bytes_from(0).flatten()))
    }

    fn loaded(bytes: &[u8]) -> RdbResult<Bloom> {
        load(&mut RdbReader::new(bytes, 11))
    }

    /// A RESTORE payload with a correct checksum.
    fn payload(body: &[u8]) -> Vec<u8> {
        let mut out = [&[value_type::MODULE_2], body, &11u16.to_le_bytes()[..]].concat();
        let sum = crc64(0, &out);
        out.extend_from_slice(&sum.to_le_bytes());
        out
    }

    #[test]
    fn filters_of_redisbloom_are_read() {
        // A filter with one item, from a file of RedisBloom 2.2 that is quoted in its issue 317. The type number is
        // added here.
        let parts = b"\x02\x01\x02\x01\x02\x05\x02\x02\x02\x40\x64\x04\x7b\x14\xae\x47\xe1\x7a\x74\x3f\x02\x08\x04\xe9\x86\x2f\xb2\x35\x0e\x26\x40\
            \x02\x44\x80\x02\x00\x05\xc3\x33\x40\x90\x01\x00\x00\xe0\x24\x00\x00\x01\xe0\x00\x2d\x00\x02\xe0\x00\x09\xe0\x07\x00\x00\x04\xe0\x00\x10\x00\
            \x08\xe0\x00\x09\x00\x10\xe0\x00\x09\x00\x20\xe0\x00\x09\x00\x40\xe0\x00\x09\x00\x80\xc0\x09\x01\x00\x00\x02\x01\x00";
        let mut bytes = Vec::new();
        push_length(&mut bytes, NUMBER);
        bytes.extend_from_slice(parts);
        let bloom = loaded(&bytes).expect("it is valid");
        assert_eq!((bloom.len(), bloom.capacity(), bloom.expansion()), (1, 100, Some(2)));
        // The parameters equal those that Larder computes from the capacity and the rate.
        assert_eq!(bloom.layers()[0].params, Bloom::new().layers()[0].params);
        let set = bloom.layers()[0].bytes_from(0).flatten().map(|byte| byte.count_ones()).sum::<u32>();
        assert_eq!(set, bloom.layers()[0].params.hashes);
        let mut again = Vec::new();
        push(&mut again, &bloom, true);
        let bits = |bytes: &[u8]| bytes.iter().position(|byte| *byte == 0xc3);
        assert_eq!(again[..bits(&again).unwrap()], bytes[..bits(&bytes).unwrap()]);
        assert!(is_same(&loaded(&again).unwrap(), &bloom));
    }

    #[test]
    fn type_numbers_encode_name_and_version() {
        assert_eq!(NUMBER, 0x3016_e5a2_89be_f804);
        assert_eq!(ModuleType::new(b"AAAAAAAAA", 3).0, 3);
        assert_eq!(ModuleType::new(b"AAAAAAAAB", 0).0, 1 << 10);
    }

    #[test]
    fn filters_round_trip() {
        let freely = Bloom::new().with_hash_scheme(HashScheme::Independent);
        for bloom in [
            Bloom::new(),
            freely,
            filled(50, Some(3)),
            filled(3000, None),
            filled(60_000, Some(2)),
            filled(90_000, Some(1)),
        ] {
            for compress in [false, true] {
                let mut out = Vec::new();
                dump_object(&mut out, &bloom.clone().into_object(), RdbVersion::V11, compress);
                let Ok(RdbValue::Object(Object::Bloom(read))) = restore(&out, &RdbLimits::default()) else {
                    panic!("{} items", bloom.len())
                };
                assert!(is_same(&read, &bloom));
            }
            let mut read = from_scandump_header(&scandump_header(&bloom)).unwrap();
            let mut at = 0;
            for part in bloom.layers().iter().flat_map(|layer| layer.bytes_from(0)) {
                read.write(at, part).unwrap();
                at += part.len() as u64;
            }
            assert!(is_same(&read, &bloom));
        }
    }

    #[test]
    fn inconsistent_filters_are_rejected() {
        let mut sound = Vec::new();
        push(&mut sound, &filled(50, Some(3)), false);
        assert!(loaded(&sound).is_ok());
        for cut in 0..sound.len() {
            assert_eq!(loaded(&sound[..cut]).err(), Some(RdbValueError::Corrupt), "{cut}");
        }
        // With any wrong byte, it is rejected or it is another valid filter.
        for at in 0..sound.len() {
            for wrong in [0, 1, 0x7f, 0x80, 0x81, 0xc3, 0xff] {
                let mut bytes = sound.clone();
                bytes[at] = wrong;
                if let Ok(bloom) = loaded(&bytes) {
                    (0..100u64).for_each(|number| _ = bloom.contains(ItemHashes::of(&number.to_le_bytes())));
                }
                let _ = restore(&payload(&bytes), &RdbLimits::default());
            }
        }
        let chunk = scandump_header(&filled(50, Some(3)));
        assert_eq!(from_scandump_header(&chunk).map(|bloom| bloom.layers().len()).ok(), Some(2));
        for cut in 0..chunk.len() {
            assert!(from_scandump_header(&chunk[..cut]).is_err());
        }
        for at in 0..chunk.len() {
            for wrong in [0, 1, 0x7f, 0x80, 0xff] {
                let mut bytes = chunk.clone();
                bytes[at] = wrong;
                if let Ok(mut bloom) = from_scandump_header(&bytes) {
                    let _ = bloom.add(ItemHashes::of(b"x"));
                }
            }
        }
    }

    #[test]
    fn other_modules_and_unsupported_filters_are_rejected() {
        let mut other = Vec::new();
        let series = ModuleType::new(b"TSDB-TYPE", 3);
        push_length(&mut other, series.0);
        push_length(&mut other, END);
        assert_eq!(loaded(&other).err(), Some(RdbValueError::Unsupported(UnsupportedType::Module(series))));
        assert!(matches!(restore(&payload(&other), &RdbLimits::default()), Err(RestoreError::Type(_))));
        let summary =
            |options, growth| of_options(options, growth).map(|bloom| (bloom.expansion(), bloom.hash_scheme()));
        for (options, growth, expected) in [
            (5, 2, Some((Some(2), HashScheme::DoubleHashing))),
            (13, 0, Some((None, HashScheme::DoubleHashing))),
            (21, 2, Some((Some(2), HashScheme::Independent))),
            (5, 0, None),
            (1, 2, None),
            (4, 2, None),
            (7, 2, None),
            (37, 2, None),
            (5, 1 << 32, None),
        ] {
            assert_eq!(summary(options, growth), expected, "{options}");
        }
    }
}
