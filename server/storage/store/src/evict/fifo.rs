//! A FIFO of queue entries with their ages, in about two bytes for each entry.
//!
//! Ages never decrease from front to back. A short FIFO is a single chunk that slides and grows. A longer one is a list
//! of full chunks. An age is only stored where it differs enough from the one before.

use super::chunk::{Code, HEAD, QueueChunk, SIZES, words_of};
use super::{QueueEntry, QueuePosition};
use crate::prefetch_hints::address_of;
use larder_base::allocator;
use std::collections::VecDeque;

/// If an age exceeds that of its chunk by more than this many slacks, it cannot be stored precisely enough. Then a new
/// chunk begins.
const SLACKS_MAX: f64 = (1 << 20) as f64;
const SIZE_MAX: usize = SIZES[SIZES.len() - 1];
/// The initial size of a chunk that is not the first. The FIFO is long, so the chunk will fill up.
const SIZE_LATER: usize = 64;

/// See the module documentation.
pub struct AgedFifo {
    /// The chunk with the front entry. Without memory if there are no entries.
    first: QueueChunk,
    /// Later chunks. They are boxed because most FIFOs are short, and most stripes have a dozen.
    rest: Option<Box<LaterChunks>>,
    /// The age of the front entry.
    front_age: f64,
    /// The age of the back entry, as it will be decoded.
    back_age: f64,
    entries: u32,
    /// The position of the front entry in the first chunk.
    read: u16,
}

#[derive(Default)]
struct LaterChunks {
    chunks: VecDeque<QueueChunk>,
    /// The total size of these chunks in words.
    words: usize,
}

/// The front entry.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct OldestEntry {
    /// The entry.
    pub entry: QueueEntry,
    /// The number of its chunk, modulo [`QueuePosition::CHUNKS`].
    pub chunk: u8,
    /// Its age.
    pub age: f64,
}

impl AgedFifo {
    /// An empty FIFO without memory.
    pub fn new() -> AgedFifo {
        AgedFifo { first: QueueChunk::none(), rest: None, front_age: 0.0, back_age: 0.0, entries: 0, read: HEAD as u16 }
    }

    /// The number of entries, including stale ones.
    pub fn len(&self) -> u32 {
        self.entries
    }

    /// Heap bytes.
    pub fn bytes(&self) -> usize {
        let rest = self.rest.as_ref().map_or(0, |rest| {
            size_of::<LaterChunks>() + rest.words * size_of::<u16>() + rest.chunks.capacity() * size_of::<QueueChunk>()
        });
        self.first.size() * size_of::<u16>() + rest
    }

    /// Makes room for an entry. Returns the number of the chunk that [`AgedFifo::put`] will write it to, given the same
    /// arguments.
    ///
    /// `age` must not be below that of earlier entries. It may be decoded up to `slack` lower. `numbers` is the number
    /// of the latest chunk, which grows when a new one begins. The room need not be used.
    pub fn place(&mut self, entry: QueueEntry, age: f64, slack: f64, numbers: &mut u8) -> u8 {
        let far = self.back().is_some_and(|back| age - back.base() > slack * SLACKS_MAX);
        let words = words_of(entry) + if self.is_off(age, slack) { 2 } else { 0 };
        if far || !self.make_room(words) {
            self.drop_unused();
            *numbers = (*numbers + 1) % QueuePosition::CHUNKS;
            self.begin_chunk(*numbers, age);
        }
        self.back().map_or(0, QueueChunk::number)
    }

    /// Appends an entry after [`AgedFifo::place`].
    pub fn put(&mut self, entry: QueueEntry, age: f64, slack: f64) {
        let off = self.is_off(age, slack);
        let back = self.back_mut();
        let stamped = off.then(|| back.put_age(age));
        back.put(entry);
        self.back_age = stamped.unwrap_or(self.back_age);
        self.entries += 1;
        if self.entries == 1 {
            self.settle();
        }
    }

    /// The heap addresses that appending an entry touches, for prefetching.
    pub fn back_addresses(&self) -> [usize; 4] {
        let Some(back) = self.back() else { return [0; 4] };
        let [head, end] = back.addresses(back.len());
        [self.rest.as_deref().map_or(0, address_of), address_of(back), head, end]
    }

    /// Whether the age of the back entry is too far off for a new entry.
    fn is_off(&self, age: f64, slack: f64) -> bool {
        age - self.back_age > slack
    }

    /// Drops a chunk that was begun but not used.
    fn drop_unused(&mut self) {
        if let Some(rest) = &mut self.rest {
            if let Some(unused) = rest.chunks.pop_back_if(|back| back.len() == HEAD) {
                rest.words -= unused.size();
            }
        } else if self.entries == 0 {
            self.first = QueueChunk::none();
        }
    }

    fn back(&self) -> Option<&QueueChunk> {
        let last = self.rest.as_ref().and_then(|rest| rest.chunks.back());
        last.or_else(|| (self.first.size() > 0).then_some(&self.first))
    }

    fn back_mut(&mut self) -> &mut QueueChunk {
        let last = self.rest.as_mut().and_then(|rest| rest.chunks.back_mut());
        last.unwrap_or(&mut self.first)
    }

    /// The front entry.
    pub fn front(&self) -> Option<OldestEntry> {
        if self.entries == 0 {
            return None;
        }
        match self.first.code(usize::from(self.read)) {
            Some((Code::Entry(entry), _)) => {
                Some(OldestEntry { entry, chunk: self.first.number(), age: self.front_age })
            }
            _ => unreachable!("the front is always settled on an entry"),
        }
    }

    /// The heap addresses that removing the front entry touches, for prefetching.
    pub fn front_addresses(&self) -> [usize; 3] {
        let [head, front] = self.first.addresses(usize::from(self.read));
        [self.rest.as_deref().map_or(0, address_of), head, front]
    }

    /// Removes the front entry.
    pub fn pop(&mut self) {
        let Some(front) = self.front() else { return };
        self.read += words_of(front.entry) as u16;
        self.entries -= 1;
        self.settle();
    }

    /// Advances to the next entry, past age codes and finished chunks.
    fn settle(&mut self) {
        while self.first.size() > 0 {
            match self.first.code(usize::from(self.read)) {
                Some((Code::Entry(_), _)) => return,
                Some((Code::Age(step), next)) => {
                    self.front_age = self.first.base() + step;
                    self.read = next as u16;
                }
                None => self.next_chunk(),
            }
        }
    }

    /// Replaces the first chunk by the next one.
    fn next_chunk(&mut self) {
        self.read = HEAD as u16;
        self.first = QueueChunk::none();
        let Some(rest) = &mut self.rest else { return };
        if let Some(first) = rest.chunks.pop_front() {
            rest.words -= first.size();
            self.front_age = first.base();
            self.first = first;
        }
        if rest.chunks.is_empty() {
            self.rest = None;
        }
    }

    /// Whether the last chunk has room for `words` more, or could be given it.
    fn make_room(&mut self, words: usize) -> bool {
        // In a single chunk, the words before the front entry are free. Sliding the rest pays if they are a quarter.
        let free = if self.rest.is_none() { usize::from(self.read) - HEAD } else { 0 };
        let back = self.back_mut();
        let size = back.size();
        if size == 0 {
            return false;
        }
        if back.room() >= words {
            return true;
        }
        if free * 4 >= size {
            back.slide(HEAD + free);
            self.read = HEAD as u16;
        }
        let back = self.back_mut();
        let needed = back.len() + words;
        if size < needed {
            let Some(&larger) = SIZES.iter().find(|&&larger| larger >= needed) else {
                return false;
            };
            back.resize(larger);
            if let Some(rest) = &mut self.rest {
                rest.words += larger - size;
            }
        }
        true
    }

    fn begin_chunk(&mut self, number: u8, age: f64) {
        let _pages = allocator::pinned();
        self.back_age = age;
        if self.first.size() == 0 {
            self.first = QueueChunk::new(number, age, SIZES[0]);
            self.front_age = age;
            self.read = HEAD as u16;
            return;
        }
        let rest = self.rest.get_or_insert_default();
        if rest.chunks.len() == rest.chunks.capacity() {
            // Grow by a quarter instead of doubling, because the pointers are large in comparison with chunks.
            rest.chunks.reserve_exact(1 + rest.chunks.len() / 4);
        }
        rest.chunks.push_back(QueueChunk::new(number, age, SIZE_LATER));
        rest.words += SIZE_LATER;
    }
}

// A full chunk and its pointer take less than 2.3 bytes for each entry, and an entry with its age always fits a new
// chunk.
const _: () = assert!((SIZE_MAX * 2 + 20) * 10 < (SIZE_MAX - HEAD) * 23 && SIZES[0] >= HEAD + 4);

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(i: u32) -> QueueEntry {
        if i.is_multiple_of(3) {
            QueueEntry { slot: (i % 64) as u8, prefix: i & 0xff_ffff, bits: QueueEntry::WIDE }
        } else {
            QueueEntry { slot: (i % 64) as u8, prefix: i & 0x1ff, bits: QueueEntry::NARROW }
        }
    }

    fn push(fifo: &mut AgedFifo, i: u32, age: f64, numbers: &mut u8) -> u8 {
        let chunk = fifo.place(entry(i), age, 0.000625, numbers);
        fifo.put(entry(i), age, 0.000625);
        chunk
    }

    #[test]
    fn entries_come_out_in_order_with_their_chunk_and_nearly_their_age() {
        for keep in [1, 5, 60, 1000] {
            let (mut fifo, mut numbers) = (AgedFifo::new(), 0);
            let mut expected = VecDeque::new();
            for i in 0..5000u32 {
                let age = f64::from(i) * 0.0003;
                expected.push_back((i, push(&mut fifo, i, age, &mut numbers), age));
                if expected.len() > keep {
                    let (i, chunk, age) = expected.pop_front().unwrap();
                    let front = fifo.front().unwrap();
                    assert_eq!((front.entry, front.chunk), (entry(i), chunk), "keep {keep}");
                    assert!(front.age <= age && age - front.age <= 0.000626, "{} {age}", front.age);
                    fifo.pop();
                }
                assert_eq!(fifo.len() as usize, expected.len());
            }
        }
    }

    #[test]
    fn memory_use_follows_the_number_of_entries() {
        let (mut fifo, mut numbers) = (AgedFifo::new(), 0);
        let narrow = entry(1);
        let mut put = |fifo: &mut AgedFifo| {
            fifo.place(narrow, 1.0, 1.0, &mut numbers);
            fifo.put(narrow, 1.0, 1.0);
        };
        put(&mut fifo);
        assert!(fifo.bytes() <= 32, "{}", fifo.bytes());
        for _ in 0..100_000 {
            put(&mut fifo);
            fifo.pop();
        }
        assert!(fifo.bytes() <= 32, "{}", fifo.bytes());
        for _ in 1..100_000 {
            put(&mut fifo);
        }
        assert_eq!(fifo.len(), 100_000);
        assert!(fifo.bytes() <= 230_000, "{}", fifo.bytes());
        (0..100_000).for_each(|_| fifo.pop());
        assert_eq!((fifo.len(), fifo.bytes(), fifo.front()), (0, 0, None));
    }

    #[test]
    fn unused_room_leaves_the_fifo_unchanged() {
        let (mut fifo, mut numbers) = (AgedFifo::new(), 0);
        for i in 0..2000 {
            fifo.place(entry(i), f64::from(i), 0.000625, &mut numbers);
            assert_eq!(fifo.front(), None);
        }
        push(&mut fifo, 7, 2000.0, &mut numbers);
        let front = fifo.front().unwrap();
        assert_eq!(front.entry, entry(7));
        assert!(front.age <= 2000.0 && front.age > 1999.99);
        assert!(fifo.bytes() < 100);
    }

    #[test]
    fn a_short_fifo_keeps_exact_ages() {
        let (mut fifo, mut numbers) = (AgedFifo::new(), 0);
        push(&mut fifo, 0, 0.0, &mut numbers);
        for i in 1..3_000_000u32 {
            let age = f64::from(i) * 0.001;
            push(&mut fifo, i, age, &mut numbers);
            fifo.pop();
            let front = fifo.front().unwrap();
            assert!(age - front.age <= 0.0008, "{} at {age}", front.age);
        }
    }
}
