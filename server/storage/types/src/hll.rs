//! HyperLogLog: estimates the number of distinct elements with a standard error of 0.81 %, in at most 12 KiB.
//!
//! A counter is a string in exactly Redis's format, so GET, SET and RESTORE can move it between servers:
//!
//! ```text
//! "HYLL", encoding, 3 zeros, the cached estimate in 8 bytes (little-endian; the top bit marks it as stale)
//! encoding 0, dense:  16 384 registers of 6 bits, from the low bits of each byte on
//! encoding 1, sparse: 00nnnnnn           n+1 registers of 0
//!                     01nnnnnn nnnnnnnn  n+1 registers of 0
//!                     1vvvvvnn           n+1 registers of v+1
//! ```
//!
//! Elements are hashed with MurmurHash64A. The low 14 bits select a register. It stores the largest number of trailing
//! zeros, plus one, of the other 50 bits. The estimator is from Otmar Ertl, "New cardinality estimation algorithms for
//! HyperLogLog sketches" (2017).

mod dense;
mod estimate;
mod hash;
mod sparse;

/// The number of registers.
pub const REGISTERS: usize = 1 << INDEX_BITS;

const INDEX_BITS: u32 = 14;

/// Bits of a hash whose trailing zeros are counted.
const COUNT_BITS: u32 = u64::BITS - INDEX_BITS;

const HEADER: usize = 16;
/// The first bytes of every HyperLogLog.
pub const MAGIC: &[u8] = b"HYLL";
const ENCODING_AT: usize = 4;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const CACHE_AT: usize = 8;
const CACHE_STALE: u64 = 1 << 63;

/// Bytes of a dense counter.
pub const DENSE_BYTES: usize = HEADER + dense::BYTES;

/// Why a string is not a usable counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// The header or the length is wrong.
    NotACounter,
    /// The header is that of a sparse counter, but the registers are invalid.
    Corrupt,
}

/// The encodings of the registers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Dense,
    Sparse,
}

impl Encoding {
    /// The reply of PFDEBUG ENCODING.
    pub fn name(self) -> &'static str {
        match self {
            Encoding::Dense => "dense",
            Encoding::Sparse => "sparse",
        }
    }
}

/// An empty counter. Its estimate of 0 is cached.
pub fn new() -> Vec<u8> {
    let mut counter = vec![0; HEADER];
    counter[..MAGIC.len()].copy_from_slice(MAGIC);
    counter[ENCODING_AT] = SPARSE;
    counter.extend_from_slice(&sparse::ZEROS);
    counter
}

/// The encoding of a counter. Checks the header only.
///
/// # Errors
///
/// [`Error::NotACounter`]. Invalid sparse registers are detected when they are read.
pub fn encoding(counter: &[u8]) -> Result<Encoding, Error> {
    if counter.len() < HEADER || !counter.starts_with(MAGIC) {
        return Err(Error::NotACounter);
    }
    match counter[ENCODING_AT] {
        DENSE if counter.len() == DENSE_BYTES => Ok(Encoding::Dense),
        SPARSE => Ok(Encoding::Sparse),
        _ => Err(Error::NotACounter),
    }
}

/// Counts an element and returns whether a register has changed.
///
/// A sparse counter that would be longer than `sparse_bytes_max` (the setting `hll-sparse-max-bytes`) becomes dense. A
/// change makes the cached estimate stale.
///
/// # Errors
///
/// [`Error::NotACounter`], or [`Error::Corrupt`] if the registers up to the element's own are invalid. Then nothing has
/// changed.
pub fn add(counter: &mut Vec<u8>, element: &[u8], sparse_bytes_max: usize) -> Result<bool, Error> {
    encoding(counter)?;
    let (register, count) = hash::register(element);
    let is_changed = raise(counter, register, count, sparse_bytes_max)?;
    if is_changed {
        invalidate(counter);
    }
    Ok(is_changed)
}

/// Whether counting an element would change a register.
///
/// # Errors
///
/// As for [`add`].
pub fn would_change(counter: &[u8], element: &[u8]) -> Result<bool, Error> {
    let (register, count) = hash::register(element);
    let known = match encoding(counter)? {
        Encoding::Dense => dense::get(&counter[HEADER..], register),
        Encoding::Sparse => sparse::get(counter, register)?,
    };
    Ok(known < count)
}

/// As [`add`], for a dense counter, whose length never changes.
///
/// # Errors
///
/// [`Error::NotACounter`] if the counter is not dense.
pub fn add_dense(counter: &mut [u8], element: &[u8]) -> Result<bool, Error> {
    if encoding(counter)? != Encoding::Dense {
        return Err(Error::NotACounter);
    }
    let (register, count) = hash::register(element);
    let is_changed = dense::raise(&mut counter[HEADER..], register, count);
    if is_changed {
        invalidate(counter);
    }
    Ok(is_changed)
}

/// Marks the cached estimate as stale. PFADD does this for a counter that it has created.
///
/// # Panics
///
/// If the string is shorter than a counter's header.
pub fn invalidate(counter: &mut [u8]) {
    let cache = cache(counter) | CACHE_STALE;
    set_cache(counter, cache);
}

/// The cached estimate, unless it is stale.
///
/// # Errors
///
/// [`Error::NotACounter`].
pub fn cached(counter: &[u8]) -> Result<Option<u64>, Error> {
    encoding(counter)?;
    let cache = cache(counter);
    Ok((cache & CACHE_STALE == 0).then_some(cache))
}

/// The estimate of a counter, and whether it was not cached before. It is cached now, which changes the string.
///
/// # Errors
///
/// Either error. Then nothing has changed.
pub fn count(counter: &mut [u8]) -> Result<(u64, bool), Error> {
    if let Some(cached) = cached(counter)? {
        return Ok((cached, false));
    }
    let histogram = match encoding(counter)? {
        Encoding::Dense => dense::histogram(&counter[HEADER..]),
        Encoding::Sparse => sparse::histogram(&counter[HEADER..])?,
    };
    let estimate = estimate::of(&histogram);
    set_cache(counter, estimate);
    Ok((estimate, true))
}

/// The union of several counters.
#[derive(Default)]
pub struct HllUnion {
    /// A dense counter. Empty before the first one is added.
    counter: Vec<u8>,
    has_dense: bool,
}

impl HllUnion {
    /// Adds a counter.
    ///
    /// # Errors
    ///
    /// Either error. Then the union is unusable.
    pub fn add(&mut self, counter: &[u8]) -> Result<(), Error> {
        let is_dense = encoding(counter)? == Encoding::Dense;
        self.has_dense |= is_dense;
        if is_dense && self.counter.is_empty() {
            self.counter = counter.to_vec();
            return Ok(());
        }
        self.counter.resize(DENSE_BYTES, 0);
        if !is_dense {
            return sparse::max_into(&counter[HEADER..], &mut self.counter[HEADER..]);
        }
        dense::max_into(&counter[HEADER..], &mut self.counter[HEADER..]);
        Ok(())
    }

    /// The estimated number of distinct elements in all counters.
    pub fn estimate(&self) -> u64 {
        estimate::of(&dense::histogram(self.registers()))
    }

    fn registers(&self) -> &[u8] {
        self.counter.get(HEADER..).unwrap_or_default()
    }

    /// The union as a dense counter, with the rest of the header from another. It must not be empty.
    fn into_dense(mut self, other: &[u8]) -> Vec<u8> {
        self.counter[..HEADER].copy_from_slice(&other[..HEADER]);
        self.counter[ENCODING_AT] = DENSE;
        self.counter
    }
}

/// A counter merged with a union that includes it. The result is dense if any of the counters is, or if it must be.
///
/// # Errors
///
/// Either error.
pub fn merge(counter: &[u8], union: HllUnion, sparse_bytes_max: usize) -> Result<Vec<u8>, Error> {
    encoding(counter)?;
    let mut merged = if union.has_dense {
        union.into_dense(counter)
    } else {
        let mut merged = counter.to_vec();
        for (register, count) in dense::raised(union.registers()) {
            raise(&mut merged, register, count, sparse_bytes_max)?;
        }
        merged
    };
    invalidate(&mut merged);
    Ok(merged)
}

/// The registers of a counter: the reply of PFDEBUG GETREG.
///
/// # Errors
///
/// Either error.
pub fn registers(counter: &[u8]) -> Result<Vec<u8>, Error> {
    let mut union = HllUnion::default();
    union.add(counter)?;
    Ok((0..REGISTERS).map(|register| dense::get(union.registers(), register)).collect())
}

/// Converts a counter to the dense encoding and returns whether it was sparse. Keeps the cached estimate.
///
/// # Errors
///
/// Either error. Then nothing has changed.
pub fn make_dense(counter: &mut Vec<u8>) -> Result<bool, Error> {
    if encoding(counter)? == Encoding::Dense {
        return Ok(false);
    }
    let mut union = HllUnion::default();
    union.add(counter)?;
    *counter = union.into_dense(counter);
    Ok(true)
}

/// The registers of a sparse counter as text: the reply of PFDEBUG DECODE. `z:` and `Z:` are zeros, `v:` are values.
///
/// `None` for a dense counter.
///
/// # Errors
///
/// [`Error::NotACounter`].
pub fn decode(counter: &[u8]) -> Result<Option<String>, Error> {
    Ok(match encoding(counter)? {
        Encoding::Dense => None,
        Encoding::Sparse => Some(sparse::decode(&counter[HEADER..])),
    })
}

/// Why [`self_test`] failed. `number` is the number of elements so far.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum SelfTestError {
    /// A new counter cannot be converted to the dense encoding.
    #[error("a new counter is {0:?}")]
    NewCounter(Error),
    /// Adding the last element had different results in a sparse and a dense counter.
    #[error("element {number}: {results:?} in a sparse and a dense counter")]
    Add { number: u64, results: [Result<bool, Error>; 2] },
    /// A counter cannot be read.
    #[error("{number} elements cannot be counted: {estimates:?}")]
    Count { number: u64, estimates: [Result<(u64, bool), Error>; 2] },
    /// The encodings have different estimates.
    #[error("{number} elements: the sparse counter says {sparse}, the dense one {dense}")]
    Encodings { number: u64, sparse: u64, dense: u64 },
    /// The estimate is further off than `allowed`.
    #[error("{number} elements are counted as {estimate}, which is off by more than {allowed:.0}")]
    Inaccurate { number: u64, estimate: u64, allowed: f64 },
}

/// Checks that the estimates of both encodings are accurate: PFSELFTEST.
///
/// # Errors
///
/// The first failure.
pub fn self_test() -> Result<(), SelfTestError> {
    const COUNT_MAX: u64 = 1_000_000;
    const SPARSE_BYTES_MAX: usize = 3000;
    let (mut sparse, mut dense) = (new(), new());
    make_dense(&mut dense).map_err(SelfTestError::NewCounter)?;
    let mut checkpoint = 1;
    for number in 1..=COUNT_MAX {
        let element = number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes();
        let results = [&mut sparse, &mut dense].map(|counter| add(counter, &element, SPARSE_BYTES_MAX));
        if results[0] != results[1] {
            return Err(SelfTestError::Add { number, results });
        }
        if number == checkpoint {
            check_estimates(number, &mut sparse, &mut dense)?;
            checkpoint *= 10;
        }
    }
    Ok(())
}

fn check_estimates(number: u64, sparse: &mut [u8], dense: &mut [u8]) -> Result<(), SelfTestError> {
    let estimates = [count(sparse), count(dense)];
    let [Ok((estimate, _)), Ok((other, _))] = estimates else {
        return Err(SelfTestError::Count { number, estimates });
    };
    if estimate != other {
        return Err(SelfTestError::Encodings { number, sparse: estimate, dense: other });
    }
    // The standard error is 1.04 / sqrt(16384). Allows four of them, plus one for the smallest numbers.
    let allowed = number as f64 * 4.0 * 1.04 / (REGISTERS as f64).sqrt() + 1.0;
    if estimate.abs_diff(number) as f64 > allowed {
        return Err(SelfTestError::Inaccurate { number, estimate, allowed });
    }
    Ok(())
}

/// Raises a register to at least `count`, which is 1 to 51. Returns whether it was lower.
fn raise(counter: &mut Vec<u8>, register: usize, count: u8, sparse_bytes_max: usize) -> Result<bool, Error> {
    if counter[ENCODING_AT] == DENSE {
        return Ok(dense::raise(&mut counter[HEADER..], register, count));
    }
    match sparse::raise(counter, register, count, sparse_bytes_max)? {
        sparse::RaiseResult::Yes => Ok(true),
        sparse::RaiseResult::No => Ok(false),
        sparse::RaiseResult::MustBeDense => {
            make_dense(counter)?;
            Ok(dense::raise(&mut counter[HEADER..], register, count))
        }
    }
}

fn cache(counter: &[u8]) -> u64 {
    let bytes = counter[CACHE_AT..HEADER].first_chunk().expect("the cache has eight bytes");
    u64::from_le_bytes(*bytes)
}

fn set_cache(counter: &mut [u8], cache: u64) {
    counter[CACHE_AT..HEADER].copy_from_slice(&cache.to_le_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Elements of 1 to 31 bytes, derived from a seed.
    fn elements(seed: u64, count: usize) -> impl Iterator<Item = Vec<u8>> {
        let mut state = seed;
        std::iter::repeat_with(move || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let length = (state >> 59) as usize;
            let mut element = state.to_string().into_bytes();
            if length > 8 {
                element.resize(element.len().max(length), b'.');
            } else {
                element.truncate(length);
            }
            element
        })
        .take(count)
    }

    fn counter(seed: u64, count: usize, sparse_bytes_max: usize) -> Vec<u8> {
        let mut counter = new();
        invalidate(&mut counter);
        for element in elements(seed, count) {
            add(&mut counter, &element, sparse_bytes_max).expect("it is a counter");
        }
        counter
    }

    /// The CRC-32 of zlib.
    fn crc32(bytes: &[u8]) -> u32 {
        !bytes.iter().fold(!0, |crc, &byte| {
            (0..8).fold(crc ^ u32::from(byte), |crc, _| if crc & 1 == 1 { crc >> 1 ^ 0xedb8_8320 } else { crc >> 1 })
        })
    }

    #[test]
    fn estimates_and_bytes_match_redis() {
        // hll-sparse-max-bytes, the seed and the number of elements. Then the results of redis-server 7.0.15: PFCOUNT,
        // the length, and the CRC-32 of GET before and after PFCOUNT.
        let facts = [
            (3000, 1, 0, 0, 18, 0x1eab_ee9c, 0xff9e_f51c),
            (3000, 2, 1, 1, 21, 0x1b7b_5e7e, 0xd85d_9323),
            (3000, 3, 7, 7, 39, 0x02c7_e747, 0x67c9_881a),
            (3000, 4, 60, 59, 185, 0x7868_d7df, 0xe6e3_320a),
            (3000, 5, 300, 274, 648, 0x15b3_b0f1, 0xfabf_051d),
            (3000, 6, 900, 836, 1616, 0x90f5_f024, 0x12be_ebea),
            (3000, 7, 1300, 1178, 2191, 0x4c70_cf54, 0x9059_c73c),
            (3000, 8, 1700, 1525, 2747, 0x4c7e_4f52, 0xba74_1bea),
            (3000, 9, 3000, 2678, 12304, 0x91d1_0036, 0xff8d_3b3d),
            (3000, 10, 20000, 17298, 12304, 0x1bd7_a34e, 0x04df_4ca1),
            (3000, 11, 300_000, 251_097, 12304, 0x812f_e221, 0x8526_ff14),
            (100, 4, 60, 59, 12304, 0xe47f_81de, 0xb9ba_9f65),
            (100, 8, 1700, 1525, 12304, 0x0f9d_d10f, 0x760f_8024),
            (20000, 8, 1700, 1525, 2747, 0x4c7e_4f52, 0xba74_1bea),
            (20000, 9, 3000, 2678, 4473, 0xf199_e2b1, 0xbca9_656b),
            (20000, 10, 20000, 17298, 12711, 0xb5b7_db95, 0x36fb_6a23),
        ];
        for (sparse_bytes_max, seed, elements, estimate, length, before, after) in facts {
            let mut counter = counter(seed, elements, sparse_bytes_max);
            let sums = (counter.len(), crc32(&counter));
            assert_eq!(sums, (length, before), "{elements} elements, sparse up to {sparse_bytes_max}");
            assert_eq!(count(&mut counter), Ok((estimate, true)));
            assert_eq!(count(&mut counter), Ok((estimate, false)));
            assert_eq!(cached(&counter), Ok(Some(estimate)));
            assert_eq!(crc32(&counter), after);
        }
    }

    #[test]
    fn merges_match_redis() {
        // The number of elements of each counter. Then PFCOUNT of all three, and the length and CRC-32 of the first
        // after PFMERGE.
        let facts = [
            ([5, 50, 0], 54, 167, 0x4705_c217),
            ([5, 300, 20], 306, 709, 0x8990_2c2d),
            ([700, 700, 700], 1853, 12304, 0x083d_3ce1),
            ([1200, 1200, 1], 2132, 12304, 0xe234_f069),
            ([2000, 10, 10], 1807, 12304, 0x6bd5_d61a),
        ];
        for (elements, estimate, length, sum) in facts {
            let [mut a, b, c] = [0, 1, 2].map(|index| counter(21 + index as u64, elements[index], 3000));
            let mut union = HllUnion::default();
            [&a, &b, &c].into_iter().for_each(|counter| union.add(counter).expect("all are counters"));
            assert_eq!(union.estimate(), estimate);
            a = merge(&a, union, 3000).expect("it is a counter");
            assert_eq!((a.len(), crc32(&a)), (length, sum), "{elements:?}");
            assert_eq!(count(&mut a), Ok((estimate, true)));
        }
    }

    #[test]
    fn an_element_is_new_once() {
        let mut counter = new();
        assert_eq!(cached(&counter), Ok(Some(0)));
        assert_eq!(add(&mut counter, b"a", 3000), Ok(true));
        assert_eq!(cached(&counter), Ok(None));
        assert_eq!(count(&mut counter), Ok((1, true)));
        assert_eq!(add(&mut counter, b"a", 3000), Ok(false));
        assert_eq!(count(&mut counter), Ok((1, false)));
    }

    #[test]
    fn other_strings_are_rejected_and_not_changed() {
        let dense = counter(1, 3000, 3000);
        let mut other_encoding = new();
        other_encoding[ENCODING_AT] = 2;
        for text in [&b""[..], b"HYLL", &new()[..15], &dense[..DENSE_BYTES - 1], &other_encoding, &[b'x'; 20]] {
            let mut text = text.to_vec();
            let before = text.clone();
            assert_eq!(add(&mut text, b"a", 3000), Err(Error::NotACounter));
            assert_eq!(count(&mut text), Err(Error::NotACounter));
            assert_eq!(merge(&text, HllUnion::default(), 3000), Err(Error::NotACounter));
            assert_eq!(HllUnion::default().add(&text), Err(Error::NotACounter));
            assert_eq!(would_change(&text, b"a"), Err(Error::NotACounter));
            assert_eq!(text, before);
        }
    }

    #[test]
    fn corrupt_runs_are_rejected() {
        let cases: [&[u8]; 5] = [&[], &[0x7f], &[0x7f, 0xfe], &[0x7f, 0xff, 0x00], &[0x00, 0xff]];
        for runs in cases {
            let mut counter = [&new()[..HEADER], runs].concat();
            invalidate(&mut counter);
            let before = counter.clone();
            assert_eq!(count(&mut counter), Err(Error::Corrupt), "{runs:x?}");
            assert_eq!(make_dense(&mut counter), Err(Error::Corrupt));
            assert_eq!(registers(&counter), Err(Error::Corrupt));
            assert_eq!(HllUnion::default().add(&counter), Err(Error::Corrupt));
            assert_eq!(counter, before);
        }
        let mut empty = new()[..HEADER].to_vec();
        assert_eq!(add(&mut empty, b"a", 3000), Err(Error::Corrupt));
    }

    #[test]
    fn dense_and_sparse_counters_have_the_same_registers() {
        let mut sparse = counter(3, 500, usize::MAX);
        assert_eq!(encoding(&sparse), Ok(Encoding::Sparse));
        let before = registers(&sparse).expect("it is a counter");
        assert_eq!(make_dense(&mut sparse), Ok(true));
        assert_eq!(make_dense(&mut sparse), Ok(false));
        assert_eq!((encoding(&sparse), decode(&sparse)), (Ok(Encoding::Dense), Ok(None)));
        assert_eq!(registers(&sparse), Ok(before));
    }

    #[test]
    fn runs_are_decoded_as_text() {
        let mut counter = new();
        assert_eq!(decode(&counter), Ok(Some("Z:16384".to_owned())));
        add(&mut counter, b"a", 3000).expect("it is a counter");
        assert_eq!(decode(&counter), Ok(Some("Z:12711 v:2,1 Z:3672".to_owned())));
    }

    #[test]
    fn the_self_test_passes() {
        assert_eq!(self_test(), Ok(()));
    }
}
