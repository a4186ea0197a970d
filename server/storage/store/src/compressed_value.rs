//! The stored form of a compressed string, and the dictionaries of a stripe.
//!
//! A compressed value is stored like one in [pieces], however short it is. So moving and freeing it
//! need no code of their own. The spare bits of its length word tell it from a plain one.
//!
//! ```text
//! marks   declined 1 | compressed 1 | edited 1 | reads 3 | window 7   (bits)
//! bytes   plain length 19 bits, dictionary 13 bits | compressed bytes
//! ```

use super::arena::Arena;
use super::compression::{CompressionDictionary, CompressionUsage};
use super::header::BlockKind;
use super::pieces::{self, LEN_BITS, LEN_MASK, Pieces, RECORD_HEAD};
use super::record;
use std::ptr::NonNull;
use std::sync::Arc;

/// The mark of a plain value that is not offered for compression again.
pub(super) const DECLINED: u32 = 1;

/// The mark of a compressed value.
pub(super) const COMPRESSED: u32 = 1 << 1;

/// The mark of a short compressed value that was [`BlockKind::Raw`].
pub(super) const EDITED: u32 = 1 << 2;

const READS_SHIFT: u32 = 3;
const READS_MASK: u32 = 7;
const WINDOW_SHIFT: u32 = 6;
const WINDOW_MASK: u32 = 127;

/// Bytes before the compressed bytes.
const HEAD_LEN: usize = 4;

/// The bytes that a compressed value takes in addition to its compressed bytes.
pub(super) const OVERHEAD_BYTES: usize = RECORD_HEAD + HEAD_LEN;

/// The most dictionaries in a stripe.
const DICTIONARIES_MAX: usize = 1 << (u32::BITS - LEN_BITS);

/// Whether a record holds a compressed value.
#[inline]
pub(super) fn is_compressed(at: NonNull<u8>) -> bool {
    record::header(at).is_kind(BlockKind::Pieces) && pieces::marks(at) & COMPRESSED != 0
}

/// Counts a read of a compressed value. Returns whether it is at least the eighth in this window.
pub(super) fn count_read(at: NonNull<u8>, window: u64) -> bool {
    let (marks, window) = (pieces::marks(at), window as u32 & WINDOW_MASK);
    let earlier = if marks >> WINDOW_SHIFT == window { marks >> READS_SHIFT & READS_MASK } else { 0 };
    let reads = (earlier + 1).min(READS_MASK);
    pieces::set_marks(at, marks & (COMPRESSED | EDITED) | reads << READS_SHIFT | window << WINDOW_SHIFT);
    earlier == READS_MASK
}

/// A compressed string, for reading. Only its plain bytes can be seen.
#[derive(Clone, Copy)]
pub struct CompressedValue<'a> {
    record: NonNull<u8>,
    arena: &'a Arena,
}

impl<'a> CompressedValue<'a> {
    /// The value of a record, if it is compressed. The caller must hold the stripe's lock for the lifetime of the result.
    #[inline]
    pub(super) fn of(record: NonNull<u8>, arena: &'a Arena) -> Option<CompressedValue<'a>> {
        is_compressed(record).then_some(CompressedValue { record, arena })
    }

    /// The length of the plain value. Needs no decompression.
    #[expect(clippy::len_without_is_empty, reason = "empty values are never compressed")]
    pub fn len(self) -> usize {
        (self.head() & LEN_MASK) as usize
    }

    /// Appends the plain value.
    pub fn append_to(self, text: &mut Vec<u8>) {
        let stored = self.stored();
        let joined;
        let bytes = if pieces::count_for(stored.len()) == 0 {
            stored.first_slice()
        } else {
            joined = stored.to_vec();
            joined.as_slice()
        };
        decompress(self.shared_dictionary(), &bytes[HEAD_LEN..], self.len(), text);
    }

    /// The plain value in a new buffer.
    pub fn to_vec(self) -> Vec<u8> {
        let mut text = Vec::new();
        self.append_to(&mut text);
        text
    }

    /// A copy of the compressed bytes that does not depend on the stripe.
    pub(super) fn detach(self) -> DetachedFrame {
        let bytes = self.stored().to_vec().split_off(HEAD_LEN);
        DetachedFrame { dictionary: Arc::clone(self.shared_dictionary()), bytes, plain_len: self.len() }
    }

    fn shared_dictionary(self) -> &'a Arc<CompressionDictionary> {
        self.arena.dictionaries.get(self.dictionary()).expect("a value keeps its dictionary")
    }

    /// The number of the value's dictionary in its stripe.
    pub(super) fn dictionary(self) -> usize {
        (self.head() >> LEN_BITS) as usize
    }

    /// The share of this value in the counts of its dictionary.
    pub(super) fn usage(self) -> CompressionUsage {
        usage_of(self.len(), self.stored().len())
    }

    /// The kind of the record if the value were plain.
    pub(super) fn plain_kind(self) -> BlockKind {
        match self.len() {
            _ if pieces::marks(self.record) & EDITED != 0 => BlockKind::Raw,
            0..=record::INLINE_MAX => BlockKind::Bytes,
            _ => BlockKind::Pieces,
        }
    }

    fn stored(self) -> Pieces<'a> {
        Pieces::of(self.record, self.arena)
    }

    fn head(self) -> u32 {
        u32::from_le_bytes(*self.stored().first_slice().first_chunk().expect("a compressed value has a head"))
    }
}

/// The compressed bytes of a value that moves to another key, or into a snapshot.
pub(super) struct DetachedFrame {
    pub dictionary: Arc<CompressionDictionary>,
    pub bytes: Vec<u8>,
    plain_len: usize,
}

impl DetachedFrame {
    /// The plain value in a new buffer.
    pub fn to_plain(&self) -> Vec<u8> {
        let mut text = Vec::new();
        decompress(&self.dictionary, &self.bytes, self.plain_len, &mut text);
        text
    }
}

/// Appends the plain value of a frame to `text`.
fn decompress(dictionary: &CompressionDictionary, frame: &[u8], plain_len: usize, text: &mut Vec<u8>) {
    let start = text.len();
    text.resize(start + plain_len, 0);
    let is_intact = dictionary.decompressor.decompress(frame, &mut text[start..]);
    assert!(is_intact, "a compressed value is corrupt");
}

fn usage_of(plain_len: usize, stored_len: usize) -> CompressionUsage {
    CompressionUsage { values: 1, plain_bytes: plain_len as u64, stored_bytes: (RECORD_HEAD + stored_len) as u64 }
}

/// The dictionaries that the values of a stripe need, by number. It takes one word while there are none.
#[derive(Default)]
pub(super) struct StripeDictionaries(Option<Box<DictionaryShares>>);

#[derive(Default)]
struct DictionaryShares {
    by_number: Vec<Option<DictionaryShare>>,
}

/// A dictionary, and the part of its counts that is in this stripe.
struct DictionaryShare {
    dictionary: Arc<CompressionDictionary>,
    usage: CompressionUsage,
}

impl Drop for DictionaryShare {
    fn drop(&mut self) {
        self.dictionary.uncount(self.usage);
    }
}

impl StripeDictionaries {
    /// The size of this index.
    #[inline]
    pub fn bytes_used(&self) -> usize {
        self.0.as_ref().map_or(0, |shares| shares.by_number.capacity() * size_of::<Option<DictionaryShare>>())
    }

    fn get(&self, number: usize) -> Option<&Arc<CompressionDictionary>> {
        Some(&self.0.as_ref()?.by_number.get(number)?.as_ref()?.dictionary)
    }

    /// Counts a new value, and returns the bytes to store for it. `None`, without effect, if they would be too many, or
    /// the stripe has too many dictionaries.
    pub fn add_value(
        &mut self,
        dictionary: &Arc<CompressionDictionary>,
        plain_len: usize,
        compressed: &[u8],
    ) -> Option<Vec<u8>> {
        if HEAD_LEN + compressed.len() > LEN_MASK as usize {
            return None;
        }
        let shares = &mut self.0.get_or_insert_default().by_number;
        let known = shares.iter().position(|it| it.as_ref().is_some_and(|it| Arc::ptr_eq(&it.dictionary, dictionary)));
        let number = known.or_else(|| shares.iter().position(Option::is_none)).unwrap_or(shares.len());
        if number == DICTIONARIES_MAX {
            return None;
        }
        if number == shares.len() {
            shares.push(None);
        }
        let share = shares[number].get_or_insert_with(|| DictionaryShare {
            dictionary: dictionary.clone(),
            usage: CompressionUsage::default(),
        });
        let usage = usage_of(plain_len, HEAD_LEN + compressed.len());
        share.usage = share.usage + usage;
        dictionary.count(usage);
        let head = plain_len as u32 | (number as u32) << LEN_BITS;
        Some([head.to_le_bytes().as_slice(), compressed].concat())
    }

    /// Stops counting a value, and lets go of its dictionary if it was the last one here.
    pub fn remove_value(&mut self, number: usize, usage: CompressionUsage) {
        let Some(shares) = &mut self.0 else { return };
        let Some(share) = &mut shares.by_number[number] else { return };
        share.dictionary.uncount(usage);
        share.usage.values -= usage.values;
        share.usage.plain_bytes -= usage.plain_bytes;
        share.usage.stored_bytes -= usage.stored_bytes;
        if share.usage.values == 0 {
            shares.by_number[number] = None;
            if shares.by_number.iter().all(Option::is_none) {
                self.0 = None;
            }
        }
    }

    /// Stops counting the values of a flushed stripe. They can still be read, but not removed.
    pub fn uncount_all(&mut self) {
        for share in self.0.iter_mut().flat_map(|shares| shares.by_number.iter_mut().flatten()) {
            share.dictionary.uncount(std::mem::take(&mut share.usage));
        }
    }

    /// The counts of each dictionary, with its number.
    #[cfg(any(test, debug_assertions))]
    pub fn usages(&self) -> impl Iterator<Item = (usize, CompressionUsage)> {
        let shares = self.0.iter().flat_map(|shares| shares.by_number.iter().enumerate());
        shares.filter_map(|(number, share)| Some((number, share.as_ref()?.usage)))
    }
}
