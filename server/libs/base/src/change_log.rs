//! A bounded log of changes, which any number of readers follow at their own pace.
//!
//! Entries are added at the end and removed at the start. Each has two addresses that never change: its *number* counts
//! the entries before it, and its *offset* counts their bytes. Removed entries count, too.
//!
//! The log does not know its readers. Each remembers the address that it wants next, and has missed changes if that lies
//! before the start. The owner passes the limits with each call, since they may be settings.
//!
//! In a `ChangeLog<Vec<u8>>`, each entry is a *block* of encoded changes. A change then needs no allocation of its own.

use std::collections::VecDeque;
use std::ops::Range;

/// A block is closed once it has this many bytes, or an eighth of the budget.
const BLOCK_BYTES: usize = 16 << 10;

/// The newest entries of a sequence.
pub struct ChangeLog<T> {
    /// Each with its offset.
    entries: VecDeque<(u64, T)>,
    first_number: u64,
    end: u64,
    is_block_closed: bool,
}

impl<T> Default for ChangeLog<T> {
    fn default() -> ChangeLog<T> {
        ChangeLog { entries: VecDeque::new(), first_number: 0, end: 0, is_block_closed: false }
    }
}

impl<T> ChangeLog<T> {
    /// The numbers of the entries. The range ends at the number of the next one.
    pub fn numbers(&self) -> Range<u64> {
        self.first_number..self.first_number + self.entries.len() as u64
    }

    /// The offset of the oldest entry, or the end if there is none.
    pub fn start(&self) -> u64 {
        self.entries.front().map_or(self.end, |(start, _)| *start)
    }

    /// The offset of the next entry.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// The bytes of all entries.
    pub fn bytes(&self) -> usize {
        (self.end - self.start()) as usize
    }

    /// Adds an entry that counts as this many bytes.
    pub fn push(&mut self, entry: T, bytes: usize) {
        self.entries.push_back((self.end, entry));
        self.end += bytes as u64;
    }

    /// Removes the oldest entry.
    pub fn pop(&mut self) -> Option<T> {
        let (_, entry) = self.entries.pop_front()?;
        self.first_number += 1;
        Some(entry)
    }

    /// Removes the oldest entries until the rest is within both limits.
    pub fn trim(&mut self, entries_max: usize, bytes_max: usize) {
        while self.entries.len() > entries_max || self.bytes() > bytes_max {
            self.pop();
        }
    }

    /// The remaining entries with this number or a higher one.
    pub fn since(&self, number: u64) -> impl DoubleEndedIterator<Item = &T> {
        let skipped = number.min(self.numbers().end).saturating_sub(self.first_number);
        self.entries.range(skipped as usize..).map(|(_, entry)| entry)
    }
}

impl ChangeLog<Vec<u8>> {
    /// Lets `write` append a change to a block. Returns the offset up to which blocks have to go for the log to stay
    /// within `budget` bytes.
    #[inline]
    pub fn append(&mut self, budget: usize, write: impl FnOnce(&mut Vec<u8>)) -> u64 {
        let block_bytes = BLOCK_BYTES.min(budget / 8);
        if self.is_block_closed || self.entries.back().is_none_or(|(_, block)| block.len() >= block_bytes) {
            self.is_block_closed = false;
            self.push(Vec::with_capacity(block_bytes + block_bytes / 32), 0);
        }
        let (start, block) = self.entries.back_mut().expect("there is a block with room");
        write(block);
        self.end = *start + block.len() as u64;
        self.end.saturating_sub((budget - block_bytes) as u64)
    }

    /// Starts a new block with the next change, so that later changes do not keep the present ones from being removed.
    pub fn close_block(&mut self) {
        self.entries.back_mut().into_iter().for_each(|(_, block)| block.shrink_to_fit());
        self.is_block_closed = true;
    }

    /// Removes the oldest block if it ends at or before an offset.
    #[inline]
    pub fn pop_before(&mut self, offset: u64) -> Option<Vec<u8>> {
        let (start, block) = self.entries.front()?;
        if *start + block.len() as u64 <= offset { self.pop() } else { None }
    }

    /// The changes from an offset to the end of its block. `None` if they were removed.
    pub fn read(&self, offset: u64) -> Option<&[u8]> {
        if offset == self.end {
            return Some(&[]);
        }
        let at = self.entries.partition_point(|(start, _)| *start <= offset).checked_sub(1)?;
        let (start, block) = &self.entries[at];
        block.get((offset - start) as usize..)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;

    proptest::proptest! {
        #[test]
        fn entries_are_the_tail_of_a_list(steps in vec((0usize..20, 0usize..30, 0usize..300), 0..60)) {
            let mut log = ChangeLog::<usize>::default();
            let mut sizes: Vec<usize> = Vec::new();
            let mut first = 0;
            for (bytes, entries_max, bytes_max) in steps {
                log.push(sizes.len(), bytes);
                log.trim(entries_max, bytes_max);
                sizes.push(bytes);
                while sizes.len() - first > entries_max || sizes[first..].iter().sum::<usize>() > bytes_max {
                    first += 1;
                }
                assert_eq!(log.numbers(), first as u64..sizes.len() as u64);
                assert_eq!(log.bytes(), sizes[first..].iter().sum::<usize>());
                for number in 0..sizes.len() + 2 {
                    assert!(log.since(number as u64).copied().eq(number.max(first)..sizes.len()));
                }
            }
        }

        #[test]
        fn blocks_are_the_tail_of_a_byte_string(steps in vec((vec(0u8..255, 1..9), 0u8..5), 0..60)) {
            let mut log = ChangeLog::<Vec<u8>>::default();
            let mut written: Vec<u8> = Vec::new();
            let mut removed: Vec<u8> = Vec::new();
            for (change, choice) in steps {
                if choice == 0 {
                    log.close_block();
                }
                let excess = log.append(80, |block| block.extend_from_slice(&change));
                assert!(choice != 0 || log.since(0).next_back() == Some(&change));
                written.extend(change);
                removed.extend(std::iter::from_fn(|| log.pop_before(excess)).flatten());
                assert!(written.starts_with(&removed) && log.start() <= excess && log.bytes() < 80 + 8);
                for offset in 0..=written.len() {
                    let rest = &written[offset..];
                    match log.read(offset as u64) {
                        Some(read) => assert!(rest.starts_with(read) && read.is_empty() == rest.is_empty()),
                        None => assert!(offset < removed.len()),
                    }
                }
            }
        }
    }
}
