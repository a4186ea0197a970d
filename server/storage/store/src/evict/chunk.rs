//! A run of queue entries, encoded as 16-bit words in one small allocation.
//!
//! ```text
//! word 0..4  the age at the first entry (an f64)
//! word 4     the number of used words, including these six
//! word 5     the chunk's number, modulo `QueuePosition::CHUNKS`
//! word 6..   codes
//!
//! 0sssssshhhhhhhhh                      an entry: slot, 9 bits of hash
//! 10sssssshhhhhhhh hhhhhhhhhhhhhhhh     an entry: slot, 24 bits of hash
//! 11aaaaaaaaaaaaaa aaaaaaaaaaaaaaaa     the age of the entries that follow, relative to word 0
//! ```
//! The relative age is an f32 without its sign and its last bit, which is exact to one part in four million.

use super::QueueEntry;
use crate::prefetch_hints::address_of;
use larder_base::allocator;

/// Words before the first code.
pub const HEAD: usize = 6;
/// The sizes of a growing chunk, in words. They match size classes of common allocators. The last is 512 bytes.
pub const SIZES: [usize; 9] = [16, 24, 32, 48, 64, 96, 128, 192, 256];

const LEN: usize = 4;
const NUMBER: usize = 5;
const PAIR: u16 = 1 << 15;
const AGE: u16 = 1 << 14;

/// See the module documentation.
pub struct QueueChunk {
    words: Box<[u16]>,
}

/// A decoded code.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Code {
    /// An entry.
    Entry(QueueEntry),
    /// The age of the entries that follow, relative to that of the chunk.
    Age(f64),
}

impl QueueChunk {
    /// An empty chunk of `words` words. Its entries have the age `base` until an age code follows.
    pub fn new(number: u8, base: f64, words: usize) -> QueueChunk {
        let mut chunk = QueueChunk { words: vec![0; words].into_boxed_slice() };
        let bits = base.to_bits();
        for (i, word) in chunk.words[..LEN].iter_mut().enumerate() {
            *word = (bits >> (16 * i)) as u16;
        }
        chunk.words[LEN] = HEAD as u16;
        chunk.words[NUMBER] = u16::from(number);
        chunk
    }

    /// A chunk without memory.
    pub fn none() -> QueueChunk {
        QueueChunk { words: Box::default() }
    }

    /// The age at the first entry.
    pub fn base(&self) -> f64 {
        let bits = self.words[..LEN].iter().rev().fold(0, |bits, &word| bits << 16 | u64::from(word));
        f64::from_bits(bits)
    }

    /// The chunk's number, modulo [`super::QueuePosition::CHUNKS`].
    pub fn number(&self) -> u8 {
        self.words[NUMBER] as u8
    }

    /// The number of used words, including [`HEAD`]: the position of the next code.
    pub fn len(&self) -> usize {
        self.words.get(LEN).map_or(0, |&len| usize::from(len))
    }

    /// The number of words.
    pub fn size(&self) -> usize {
        self.words.len()
    }

    /// The number of free words.
    pub fn room(&self) -> usize {
        self.size() - self.len()
    }

    /// The addresses of the head and of word `at`, for prefetching; 0 for those that do not exist.
    pub fn addresses(&self, at: usize) -> [usize; 2] {
        [self.words.get(LEN).map_or(0, address_of), self.words.get(at).map_or(0, address_of)]
    }

    /// Resizes the chunk to `words` words. Its contents must fit.
    pub fn resize(&mut self, words: usize) {
        debug_assert!(words >= self.len());
        let _pages = allocator::pinned();
        let mut grown = std::mem::take(&mut self.words).into_vec();
        grown.reserve_exact(words.saturating_sub(grown.len()));
        grown.resize(words, 0);
        self.words = grown.into_boxed_slice();
    }

    /// Removes the codes before word `from`.
    pub fn slide(&mut self, from: usize) {
        let len = self.len();
        self.words.copy_within(from..len, HEAD);
        self.words[LEN] = (HEAD + len - from) as u16;
    }

    /// Appends an entry. The chunk must have [`words_of`] free words.
    pub fn put(&mut self, entry: QueueEntry) {
        let slot = u16::from(entry.slot & 63);
        if entry.bits == QueueEntry::NARROW {
            self.append(slot << QueueEntry::NARROW | entry.prefix as u16 & 0x1ff);
        } else {
            self.append(PAIR | slot << 8 | (entry.prefix >> 16) as u16 & 0xff);
            self.append(entry.prefix as u16);
        }
    }

    /// Appends an age code of two words. Returns the age that will be decoded, which is slightly lower.
    pub fn put_age(&mut self, age: f64) -> f64 {
        // Rounding up must not happen: an age above that of the stripe would break the order of entries.
        let step = ((age - self.base()) as f32).next_down().max(0.0);
        let bits = step.to_bits() >> 1;
        self.append(PAIR | AGE | (bits >> 16) as u16);
        self.append(bits as u16);
        self.base() + step_of(bits)
    }

    /// The code at word `at`, and the position of the next one. `None` at the end.
    pub fn code(&self, at: usize) -> Option<(Code, usize)> {
        if at >= self.len() {
            return None;
        }
        let word = self.words[at];
        if word & PAIR == 0 {
            let prefix = u32::from(word & 0x1ff);
            let entry = QueueEntry { slot: (word >> QueueEntry::NARROW) as u8, prefix, bits: QueueEntry::NARROW };
            return Some((Code::Entry(entry), at + 1));
        }
        let low = u32::from(self.words[at + 1]);
        let code = if word & AGE == 0 {
            let prefix = u32::from(word & 0xff) << 16 | low;
            Code::Entry(QueueEntry { slot: (word >> 8 & 63) as u8, prefix, bits: QueueEntry::WIDE })
        } else {
            Code::Age(step_of(u32::from(word & 0x3fff) << 16 | low))
        };
        Some((code, at + 2))
    }

    fn append(&mut self, word: u16) {
        let len = self.len();
        self.words[len] = word;
        self.words[LEN] += 1;
    }
}

/// The size of an entry in words.
pub fn words_of(entry: QueueEntry) -> usize {
    if entry.bits == QueueEntry::NARROW { 1 } else { 2 }
}

fn step_of(bits: u32) -> f64 {
    f64::from(f32::from_bits(bits << 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn codes(chunk: &QueueChunk) -> Vec<Code> {
        let mut at = HEAD;
        std::iter::from_fn(|| {
            let (code, next) = chunk.code(at)?;
            at = next;
            Some(code)
        })
        .collect()
    }

    #[test]
    fn codes_round_trip() {
        let narrow = QueueEntry { slot: 63, prefix: 0x1ff, bits: QueueEntry::NARROW };
        let wide = QueueEntry { slot: 63, prefix: 0xff_ffff, bits: QueueEntry::WIDE };
        let zero = QueueEntry { slot: 0, prefix: 0, bits: QueueEntry::WIDE };
        let mut chunk = QueueChunk::new(255, 0.1, 16);
        for entry in [narrow, wide, zero] {
            chunk.put(entry);
        }
        let age = chunk.put_age(1000.1);
        assert!(age <= 1000.1 && age > 1000.099, "{age}");
        assert_eq!((chunk.number(), chunk.base(), chunk.len()), (255, 0.1, 13));
        let expected = [Code::Entry(narrow), Code::Entry(wide), Code::Entry(zero), Code::Age(age - 0.1)];
        assert_eq!(codes(&chunk), expected);
    }

    #[test]
    fn a_chunk_keeps_its_codes_when_it_grows_and_slides() {
        let entry = |prefix| QueueEntry { slot: 1, prefix, bits: QueueEntry::NARROW };
        let mut chunk = QueueChunk::new(3, 2.0, 16);
        (0..10).for_each(|i| chunk.put(entry(i)));
        assert_eq!(chunk.room(), 0);
        chunk.resize(32);
        chunk.slide(HEAD + 7);
        assert_eq!(codes(&chunk), [7, 8, 9].map(|i| Code::Entry(entry(i))));
        assert_eq!((chunk.number(), chunk.base(), chunk.room()), (3, 2.0, 23));
    }

    #[test]
    fn an_age_is_never_read_as_later_than_it_was() {
        for base in [0.0, 0.3, 1e6, 1e9] {
            for step in [0.0, 1e-9, 0.001, 0.7, 123.456] {
                let mut chunk = QueueChunk::new(0, base, 16);
                let read = chunk.put_age(base + step);
                assert!(read <= base + step && base + step - read <= (step * 1e-6).max(base * 1e-15), "{base} {step}");
            }
        }
    }
}
