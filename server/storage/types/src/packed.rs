//! A compact list of elements in one heap block without spare capacity. Small collections consist of it.
//!
//! The [encoded elements](super::element) follow one another. `PackedList<true>` also appends the length of each
//! element, so it can be traversed in both directions. It encodes integers in the widths of Redis's listpack, so it is
//! exactly seven bytes shorter than the listpack of the same elements. That makes decisions by size agree with Redis.
//!
//! Positions are byte offsets. An offset stays valid until the list changes at or before it.

use super::element::{self, Element, EncodedElement, IntWidths, STAMP_BYTES};
use super::relocation::Relocation;
use super::splice;

/// Bytes of a listpack's header and end marker, which a packed list does not have.
const LISTPACK_FRAME: usize = 7;

/// A packed list. See the module documentation.
#[derive(Clone, Debug, Default)]
pub struct PackedList<const BIDIRECTIONAL: bool = false> {
    bytes: Box<[u8]>,
    count: u32,
    /// See [`crate::oversized`]. Enums that contain a packed list store their variant in this byte, too.
    is_oversized: bool,
}

const _: () = assert!(size_of::<PackedList>() == 24 && size_of::<Option<Option<PackedList>>>() == 24);

impl<const BIDIRECTIONAL: bool> PackedList<BIDIRECTIONAL> {
    /// An empty list. It does not allocate.
    pub fn new() -> Self {
        Self::default()
    }

    /// A list of these elements.
    pub fn collect<'a>(elements: impl IntoIterator<Item = Element<'a>>) -> Self {
        let mut bytes = Vec::new();
        let mut end = 0;
        let mut count = 0;
        for element in elements {
            let item = Self::encode(element);
            let at = end;
            end += Self::stored_size(item.size());
            if end > bytes.len() {
                bytes.resize(2 * end.max(128), 0);
            }
            Self::write(&mut bytes[at..], &item);
            count += 1;
        }
        Self { bytes: bytes[..end].into(), count, is_oversized: false }
    }

    /// Encodes an element for this kind of list.
    #[inline]
    pub fn encode(element: Element<'_>) -> EncodedElement<'_> {
        EncodedElement::new(element, if BIDIRECTIONAL { IntWidths::Listpack } else { IntWidths::All })
    }

    /// The number of elements.
    #[inline]
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Whether it is empty.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Heap memory in bytes, as requested from the allocator.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The address to prefetch before the list is read.
    #[inline]
    pub fn prefetch_ptr(&self) -> *const u8 {
        self.bytes.as_ptr()
    }

    /// The size of Redis's listpack with the same elements. It is exact for lists that can be traversed in both
    /// directions.
    pub fn listpack_bytes(&self) -> usize {
        self.bytes.len() + LISTPACK_FRAME
    }

    /// The offset after the last element. Inserting there appends.
    #[inline]
    pub fn end(&self) -> usize {
        self.bytes.len()
    }

    /// The element at an offset.
    #[inline]
    pub fn at(&self, at: usize) -> Element<'_> {
        element::read(&self.bytes[at..])
    }

    /// The offset of the element after the one at `at`, or [`PackedList::end`].
    #[inline]
    pub fn next(&self, at: usize) -> usize {
        at + Self::stored_size(element::size(&self.bytes[at..]))
    }

    /// The timestamp of the element at an offset.
    #[inline]
    pub fn stamp(&self, at: usize) -> Option<u64> {
        element::stamp(&self.bytes[at..])
    }

    /// Whether the element at an offset equals `item`.
    #[inline]
    pub fn matches(&self, at: usize, item: &EncodedElement<'_>) -> bool {
        item.is_prefix_of(&self.bytes[at..])
    }

    /// The offset of the first element that equals `item`. Only every `step`-th element is compared. `step` must divide
    /// the length.
    #[inline]
    pub fn find(&self, item: &EncodedElement<'_>, step: usize) -> Option<usize> {
        match step {
            // A few long elements are quicker to skip than to search.
            1 if !self.is_oversized => self.search(item),
            _ => self.walk(item, step),
        }
    }

    /// Searches for the encoded bytes, then walks the elements up to the match, since the match may lie inside another
    /// element. For a missing member, the usual case when adding one, this takes a fifth of the time of comparing 128
    /// members.
    fn search(&self, item: &EncodedElement<'_>) -> Option<usize> {
        let mut at = 0;
        loop {
            let seen = at + item.find_in(&self.bytes[at..])?;
            while at < seen {
                at = self.next(at);
            }
            if at == seen {
                return Some(at);
            }
        }
    }

    /// Compares the elements one by one. For a field that exists, the usual case when setting one, this is faster than
    /// a byte search followed by a walk.
    fn walk(&self, item: &EncodedElement<'_>, step: usize) -> Option<usize> {
        let mut at = 0;
        while at < self.bytes.len() {
            if self.matches(at, item) {
                return Some(at);
            }
            for _ in 0..step {
                at = self.next(at);
            }
        }
        None
    }

    /// The elements in order.
    pub fn iter(&self) -> Iter<'_, BIDIRECTIONAL> {
        self.iter_in(0, self.bytes.len())
    }

    /// The elements between two offsets, in order.
    pub fn iter_in(&self, from: usize, to: usize) -> Iter<'_, BIDIRECTIONAL> {
        Iter { list: self, at: from, end: to }
    }

    /// Appends an element.
    pub fn push(&mut self, item: &EncodedElement<'_>) {
        self.insert(self.bytes.len(), item);
    }

    /// Inserts an element before the one at `at`.
    pub fn insert(&mut self, at: usize, item: &EncodedElement<'_>) {
        let room = Self::stored_size(item.size());
        splice::resize(&mut self.bytes, at, 0, room);
        Self::write(&mut self.bytes[at..at + room], item);
        self.count += 1;
    }

    /// Replaces an element. Its timestamp is kept only if `keep_stamp` is true.
    pub fn replace(&mut self, at: usize, item: &EncodedElement<'_>, keep_stamp: bool) {
        debug_assert!(!(BIDIRECTIONAL && self.stamp(at).is_some()), "bidirectional lists have no timestamps");
        let end = self.next(at);
        let from = if keep_stamp { at + element::stamp_size(&self.bytes[at..]) } else { at };
        let room = Self::stored_size(item.size());
        splice::resize(&mut self.bytes, from, end - from, room);
        Self::write(&mut self.bytes[from..from + room], item);
    }

    /// Removes `elements` elements, starting at an offset.
    pub fn remove(&mut self, at: usize, elements: usize) {
        let mut end = at;
        for _ in 0..elements {
            end = self.next(end);
        }
        self.remove_in(at, end, elements);
    }

    /// Removes the elements between two offsets. The caller passes their number.
    pub fn remove_in(&mut self, from: usize, to: usize, elements: usize) {
        splice::cut(&mut self.bytes, from, to - from);
        self.count -= elements as u32;
    }

    /// Removes elements that equal `item`: skips the first `skip` matches, then removes up to `max`.
    ///
    /// Returns how many were removed. It moves the remaining elements in a single pass.
    pub fn remove_equal(&mut self, item: &EncodedElement<'_>, skip: usize, max: usize) -> usize {
        let mut bytes = std::mem::take(&mut self.bytes).into_vec();
        let (mut seen, mut removed) = (0, 0);
        let (mut at, mut to) = (0, 0);
        while at < bytes.len() {
            let next = at + Self::stored_size(element::size(&bytes[at..]));
            let is_equal = item.is_prefix_of(&bytes[at..]);
            if is_equal && seen >= skip && removed < max {
                removed += 1;
            } else {
                if to < at {
                    bytes.copy_within(at..next, to);
                }
                to += next - at;
            }
            seen += usize::from(is_equal);
            at = next;
        }
        bytes.truncate(to);
        self.bytes = bytes.into_boxed_slice();
        self.count -= removed as u32;
        removed
    }

    /// Splits the list at an offset that has `before` elements before it, and returns the second part.
    pub fn split_off(&mut self, at: usize, before: usize) -> Self {
        let tail: Box<[u8]> = Box::from(&self.bytes[at..]);
        let count = self.count - before as u32;
        splice::cut(&mut self.bytes, at, tail.len());
        self.count = before as u32;
        Self { bytes: tail, count, is_oversized: self.is_oversized }
    }

    /// Appends the elements of another list.
    pub fn append(&mut self, other: &Self) {
        splice::extend(&mut self.bytes, &other.bytes);
        self.count += other.count;
    }

    /// The bytes that an encoded element of `size` bytes takes in this kind of list.
    #[inline]
    pub fn stored_size(size: usize) -> usize {
        if BIDIRECTIONAL { size + tail_size(size) } else { size }
    }

    #[inline]
    fn write(out: &mut [u8], item: &EncodedElement<'_>) {
        item.write(out);
        if BIDIRECTIONAL {
            write_tail(&mut out[item.size()..], item.size());
        }
    }

    /// Moves blocks out of sparse pages.
    pub(crate) fn relocate(&mut self, relocation: &mut Relocation) {
        relocation.bytes(&mut self.bytes);
    }
}

impl PackedList<false> {
    /// Whether the collection is [oversized](crate::oversized).
    #[inline]
    pub(crate) fn is_oversized(&self) -> bool {
        self.is_oversized
    }

    /// Marks the collection as oversized. The mark is never removed.
    pub(crate) fn mark_oversized(&mut self) {
        self.is_oversized = true;
    }

    /// A list of these elements, if none is longer than `length_max`, and every `step`-th one is certainly distinct.
    pub(crate) fn of_distinct<'a>(
        elements: impl Iterator<Item = Element<'a>>,
        step: usize,
        length_max: usize,
    ) -> Option<Self> {
        let mut hashes = Vec::with_capacity(64);
        let mut longest = 0;
        let packed = Self::collect(elements.zip((0..step).cycle()).map(|(element, place)| {
            longest = longest.max(element.len());
            if place == 0 {
                hashes.push(element.hash());
            }
            element
        }));
        hashes.sort_unstable();
        (longest <= length_max && hashes.windows(2).all(|pair| pair[0] != pair[1])).then_some(packed)
    }

    /// Appends two elements, and resizes the block only once.
    pub(crate) fn push_pair(&mut self, first: &EncodedElement<'_>, second: &EncodedElement<'_>) {
        let at = self.bytes.len();
        splice::resize(&mut self.bytes, at, 0, first.size() + second.size());
        first.write(&mut self.bytes[at..]);
        second.write(&mut self.bytes[at + first.size()..]);
        self.count += 2;
    }

    /// The timestamps of all elements that have one.
    pub(crate) fn stamps(&self) -> impl Iterator<Item = u64> {
        let mut elements = self.iter();
        std::iter::from_fn(move || Some((elements.stamp(), elements.next()?).0)).flatten()
    }

    /// Sets or removes the timestamp of the element at an offset.
    pub fn set_stamp(&mut self, at: usize, stamp: Option<u64>) {
        let old = element::stamp_size(&self.bytes[at..]);
        let new = if stamp.is_some() { STAMP_BYTES } else { 0 };
        splice::resize(&mut self.bytes, at, old, new);
        if let Some(stamp) = stamp {
            element::write_stamp(&mut self.bytes[at..], stamp);
        }
    }

    /// The offset of the element with an index, which must exist.
    pub fn offset_of(&self, number: usize) -> usize {
        (0..number).fold(0, |at, _| self.next(at))
    }
}

impl PackedList<true> {
    /// The offset of the element before `at`, which must not be 0.
    #[inline]
    pub fn prev(&self, at: usize) -> usize {
        let size = read_tail(&self.bytes[..at]);
        at - size - tail_size(size)
    }

    /// The offset of the element with an index, or the end if `number` is the length. Walks from the nearer end.
    pub fn offset_of(&self, number: usize) -> usize {
        if number <= self.len() / 2 {
            (0..number).fold(0, |at, _| self.next(at))
        } else {
            (number..self.len()).fold(self.end(), |at, _| self.prev(at))
        }
    }
}

/// The bytes of the length after an element: seven bits in each.
#[inline]
fn tail_size(size: usize) -> usize {
    match size {
        0..0x80 => 1,
        0x80..0x4000 => 2,
        0x4000..0x20_0000 => 3,
        0x20_0000..0x1000_0000 => 4,
        _ => 5,
    }
}

/// Writes a length that is read backwards from its last byte. The last byte has the low bits. All bytes but the first
/// have the high bit set.
fn write_tail(out: &mut [u8], size: usize) {
    let mut rest = size;
    for index in (0..tail_size(size)).rev() {
        out[index] = (rest & 0x7F) as u8 | if index > 0 { 0x80 } else { 0 };
        rest >>= 7;
    }
}

/// The length that ends `bytes`.
#[inline]
fn read_tail(bytes: &[u8]) -> usize {
    let mut size = 0;
    for (index, &byte) in bytes.iter().rev().enumerate() {
        size |= ((byte & 0x7F) as usize) << (7 * index);
        if byte & 0x80 == 0 {
            break;
        }
    }
    size
}

/// The elements of a packed list or of a part of it, in order.
#[derive(Clone, Debug)]
pub struct Iter<'a, const BIDIRECTIONAL: bool> {
    list: &'a PackedList<BIDIRECTIONAL>,
    at: usize,
    end: usize,
}

impl<const BIDIRECTIONAL: bool> Iter<'_, BIDIRECTIONAL> {
    /// The offset of the next element.
    pub fn offset(&self) -> usize {
        self.at
    }

    /// The timestamp of the next element, if it has one.
    pub fn stamp(&self) -> Option<u64> {
        if self.at < self.end { self.list.stamp(self.at) } else { None }
    }
}

impl<'a, const BIDIRECTIONAL: bool> Iterator for Iter<'a, BIDIRECTIONAL> {
    type Item = Element<'a>;

    #[inline]
    fn next(&mut self) -> Option<Element<'a>> {
        if self.at >= self.end {
            return None;
        }
        let element = self.list.at(self.at);
        self.at = self.list.next(self.at);
        Some(element)
    }
}

impl<'a> DoubleEndedIterator for Iter<'a, true> {
    #[inline]
    fn next_back(&mut self) -> Option<Element<'a>> {
        if self.at >= self.end {
            return None;
        }
        self.end = self.list.prev(self.end);
        Some(self.list.at(self.end))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_testing::{Random, random_text};

    fn texts<const BIDIRECTIONAL: bool>(list: &PackedList<BIDIRECTIONAL>) -> Vec<Vec<u8>> {
        list.iter().map(Element::to_vec).collect()
    }

    #[test]
    fn elements_keep_their_order() {
        let mut list = PackedList::<false>::new();
        list.push(&EncodedElement::of(b"b"));
        list.push(&EncodedElement::of(b"300"));
        list.insert(0, &EncodedElement::of(b"a"));
        assert_eq!(texts(&list), [b"a".to_vec(), b"b".to_vec(), b"300".to_vec()]);
        assert_eq!((list.len(), list.bytes()), (3, 6));
        assert_eq!(list.find(&EncodedElement::of(b"300"), 1), Some(4));
        list.push(&EncodedElement::of(b"c"));
        assert_eq!(list.find(&EncodedElement::of(b"b"), 2), None);
    }

    #[test]
    fn a_bidirectional_list_has_the_size_of_a_listpack_without_its_frame() {
        let mut list = PackedList::<true>::new();
        for text in [&b"hello"[..], b"1000", b"99999999999", &[b'x'; 200]] {
            list.push(&PackedList::<true>::encode(Element::of(text)));
        }
        assert_eq!(list.listpack_bytes(), 6 + (1 + 5 + 1) + (2 + 1) + (9 + 1) + (2 + 200 + 2) + 1);
    }

    #[test]
    fn timestamps_are_set_kept_and_removed() {
        let mut list = PackedList::<false>::collect([b"f", b"v", b"g"].map(|text| Element::of(text)));
        list.set_stamp(2, Some(77));
        assert_eq!((list.stamp(2), list.at(2)), (Some(77), Element::Text(b"v")));
        list.replace(2, &EncodedElement::of(b"longer"), true);
        assert_eq!((list.stamp(2), list.at(2)), (Some(77), Element::Text(b"longer")));
        list.replace(2, &EncodedElement::of(b"w"), false);
        assert_eq!((list.stamp(2), list.at(2), list.bytes()), (None, Element::Text(b"w"), 6));
        assert_eq!(list.at(list.next(2)), Element::Text(b"g"));
    }

    #[test]
    fn random_changes_agree_with_a_vector() {
        agree::<false>(11);
        agree::<true>(12);
    }

    fn agree<const BIDIRECTIONAL: bool>(seed: u64) {
        let mut random = Random::new(seed);
        let mut list = PackedList::<BIDIRECTIONAL>::new();
        let mut model: Vec<Vec<u8>> = Vec::new();
        for step in 0..4000 {
            let context = format!("seed {seed}, step {step}");
            let number = random.below(model.len() + 1);
            let at = (0..number).fold(0, |at, _| list.next(at));
            let new = random_text(&mut random);
            let item = PackedList::<BIDIRECTIONAL>::encode(Element::of(&new));
            match random.below(8) {
                0..4 => {
                    list.insert(at, &item);
                    model.insert(number, new.clone());
                }
                4 if number < model.len() => {
                    list.replace(at, &item, false);
                    model[number] = new.clone();
                }
                5 | 6 if number < model.len() => {
                    let many = 1 + random.below((model.len() - number).min(4));
                    list.remove(at, many);
                    model.drain(number..number + many);
                }
                7 if random.below(8) == 0 => {
                    let mut tail = list.split_off(at, number);
                    tail.append(&list);
                    list = tail;
                    model.rotate_left(number);
                }
                _ => {
                    let (skip, max) = (random.below(2), random.below(3));
                    let mut seen = 0;
                    let before = model.len();
                    model.retain(|text| {
                        let is_equal = *text == new;
                        seen += usize::from(is_equal);
                        !(is_equal && seen > skip && seen <= skip + max)
                    });
                    assert_eq!(list.remove_equal(&item, skip, max), before - model.len(), "{context}");
                }
            }
            assert_eq!(list.len(), model.len(), "{context}");
            if step % 16 == 0 {
                assert_eq!(texts(&list), model, "{context}");
            }
            assert_eq!(
                list.find(&item, 1).map(|at| list.iter_in(0, at).count()),
                model.iter().position(|text| *text == new),
                "{context}"
            );
        }
    }

    #[test]
    fn iteration_in_reverse_matches_iteration_forwards() {
        let seed = 13;
        let mut random = Random::new(seed);
        let all: Vec<Vec<u8>> = (0..300).map(|_| vec![b'z'; random.below(20_000)]).collect();
        let list = PackedList::<true>::collect(all.iter().map(|text| Element::of(text)));
        assert!(list.iter().rev().eq(all.iter().rev().map(|text| Element::of(text))), "seed {seed}");
        for number in [0, 1, 150, 151, 299, 300] {
            assert_eq!(list.iter_in(0, list.offset_of(number)).count(), number);
        }
    }
}
