//! The positions of keys that follow from the number of words alone.

/// The positions of keys among the words of a request. Position 0 is the command's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct KeyRange {
    /// 0 if there are no keys.
    pub first: usize,
    /// Counted from the end if negative: -1 is the last word.
    pub last: isize,
    pub step: usize,
}

impl KeyRange {
    /// Whether there is exactly one key, at a fixed position.
    #[inline]
    pub fn is_one(self) -> bool {
        self.first != 0 && self.last == self.first as isize
    }

    /// The positions of the keys in a request of this many words.
    #[inline]
    pub fn positions(self, words: usize) -> impl Iterator<Item = usize> + use<> {
        let last = if self.last < 0 { words as isize + self.last } else { self.last.min(words as isize - 1) };
        let end = if self.first == 0 { 0 } else { (last + 1).max(0) as usize };
        (self.first..end).step_by(self.step.max(1))
    }
}
