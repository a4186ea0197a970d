//! Long keys and values of a [leaf](super::leaf), each in its own heap block and found by index.
//!
//! A leaf that is shared with a snapshot shares these blocks too. The first change copies the short values, at most 128
//! KiB. Values longer than [`SHARED_MIN`] are never copied.

use super::relocation::Relocation;
use super::shared_vec::SharedVec;

/// Values longer than this, in bytes, are shared one by one. That takes 8 more bytes for each.
const SHARED_MIN: usize = 1024;

/// Marks the index of a value that is shared on its own.
const SHARED_MARK: u16 = 1 << 15;

/// Values by index. An empty value marks a free index.
#[derive(Clone, Debug, Default)]
pub struct HeapValues {
    short: SharedVec<Box<[u8]>>,
    long: SharedVec<SharedVec<u8>>,
    /// Heap bytes of the values themselves.
    text_bytes: usize,
}

impl HeapValues {
    /// Heap memory in bytes, as requested from the allocator, without `self`. No vector has spare capacity.
    pub fn bytes(&self) -> usize {
        self.text_bytes + self.short.bytes() + self.long.bytes()
    }

    pub fn is_empty(&self) -> bool {
        self.short.is_empty() && self.long.is_empty()
    }

    pub fn get(&self, number: u16) -> &[u8] {
        match number & SHARED_MARK {
            0 => &self.short[number as usize],
            _ => &self.long[(number ^ SHARED_MARK) as usize],
        }
    }

    /// Adds a value, which must not be empty, and returns its index.
    pub fn insert(&mut self, text: &[u8]) -> u16 {
        if text.len() > SHARED_MIN {
            return self.insert_long(SharedVec::from(text));
        }
        self.insert_short(Box::from(text))
    }

    fn insert_short(&mut self, text: Box<[u8]>) -> u16 {
        self.text_bytes += text.len();
        put(&mut self.short, text, |text| text.is_empty())
    }

    fn insert_long(&mut self, text: SharedVec<u8>) -> u16 {
        self.text_bytes += text.bytes();
        put(&mut self.long, text, |text| text.is_empty()) | SHARED_MARK
    }

    /// Moves a value from another leaf to this one and returns its new index. The caller drops the other leaf
    /// afterwards.
    pub fn take(&mut self, from: &mut HeapValues, number: u16) -> u16 {
        match number & SHARED_MARK {
            0 => self.insert_short(std::mem::take(&mut from.short[number as usize])),
            _ => self.insert_long(from.long[(number ^ SHARED_MARK) as usize].clone()),
        }
    }

    pub fn remove(&mut self, number: u16) {
        if number & SHARED_MARK == 0 {
            self.text_bytes -= self.short[number as usize].len();
            clear(&mut self.short, number as usize, |text| text.is_empty());
        } else {
            let number = (number ^ SHARED_MARK) as usize;
            self.text_bytes -= self.long[number].bytes();
            clear(&mut self.long, number, |text| text.is_empty());
        }
    }

    /// Moves blocks out of sparse pages.
    pub(crate) fn relocate(&mut self, relocation: &mut Relocation) {
        for text in self.short.relocate(relocation) {
            relocation.bytes(text);
        }
        for text in self.long.relocate(relocation) {
            text.relocate(relocation);
        }
    }
}

/// Stores a value at the first free index.
fn put<T: Clone>(texts: &mut SharedVec<T>, text: T, is_free: impl Fn(&T) -> bool) -> u16 {
    if let Some(free) = texts.iter().position(is_free) {
        texts[free] = text;
        return free as u16;
    }
    texts.push(text);
    (texts.len() - 1) as u16
}

/// Frees an index, and removes free indexes from the end.
fn clear<T: Clone + Default>(texts: &mut SharedVec<T>, number: usize, is_free: impl Fn(&T) -> bool) {
    texts[number] = T::default();
    while texts.last().is_some_and(&is_free) {
        texts.pop();
    }
    texts.shrink_to(0);
}
