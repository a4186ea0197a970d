//! A list: one packed list while it is small, a `Quicklist` beyond that.
//!
//! As in Redis 7.2, a packed list becomes a quicklist when the new elements might exceed `list-max-listpack-size`. A
//! quicklist becomes a packed list when removals leave one chunk of at most half that size.

pub use super::chunk::{ChunkIter, ListLimits};
use super::element::Element;
use super::packed::PackedList;
pub use super::quicklist::ListIter;
use super::quicklist::Quicklist;
use super::relocation::Relocation;
use larder_base::number::Digits;

/// A list. See the module documentation.
#[derive(Clone, Debug)]
pub struct List(ListEncoding);

#[derive(Clone, Debug)]
enum ListEncoding {
    Packed(PackedList<true>),
    Quicklist(Box<Quicklist>),
}

const _: () = assert!(size_of::<List>() == 24);

/// An end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListEnd {
    /// The left end, where `LPUSH` adds.
    Head,
    /// The right end, where `RPUSH` adds.
    Tail,
}

impl Default for List {
    fn default() -> Self {
        List(ListEncoding::Packed(PackedList::new()))
    }
}

impl List {
    /// An empty list. It does not allocate.
    pub fn new() -> List {
        List::default()
    }

    /// The number of elements.
    #[inline]
    pub fn len(&self) -> usize {
        match &self.0 {
            ListEncoding::Packed(packed) => packed.len(),
            ListEncoding::Quicklist(quick) => quick.len(),
        }
    }

    /// Whether it is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Heap memory in bytes, as requested from the allocator.
    pub fn bytes(&self) -> usize {
        match &self.0 {
            ListEncoding::Packed(packed) => packed.bytes(),
            ListEncoding::Quicklist(quick) => size_of::<Quicklist>() + quick.bytes(),
        }
    }

    /// The address to prefetch before a command reads the list.
    #[inline]
    pub fn prefetch_ptr(&self) -> *const u8 {
        match &self.0 {
            ListEncoding::Packed(packed) => packed.prefetch_ptr(),
            ListEncoding::Quicklist(quick) => (&raw const **quick).cast(),
        }
    }

    /// The quicklist, if the list has this encoding.
    pub fn quicklist(&self) -> Option<&Quicklist> {
        if let ListEncoding::Quicklist(quick) = &self.0 { Some(quick) } else { None }
    }

    /// The reply of `OBJECT ENCODING`.
    pub fn encoding(&self) -> &'static str {
        match &self.0 {
            ListEncoding::Packed(_) => "listpack",
            ListEncoding::Quicklist(_) => "quicklist",
        }
    }

    /// Adds values at an end, one after the other. Converts a packed list first if the values might exceed its limits.
    pub fn push<'a>(&mut self, end: ListEnd, values: impl Iterator<Item = &'a [u8]> + Clone, limits: &ListLimits) {
        self.make_room(values.clone().map(<[u8]>::len).sum(), values.clone().count(), limits);
        for element in values.map(Element::of) {
            match (&mut self.0, end) {
                (ListEncoding::Packed(packed), ListEnd::Head) => packed.insert(0, &PackedList::<true>::encode(element)),
                (ListEncoding::Packed(packed), ListEnd::Tail) => packed.push(&PackedList::<true>::encode(element)),
                (ListEncoding::Quicklist(quick), ListEnd::Head) => quick.push_front(element, limits),
                (ListEncoding::Quicklist(quick), ListEnd::Tail) => quick.push_back(element, limits),
            }
        }
    }

    /// Appends a chunk of a file as it is. If it exceeds the limits, its elements are pushed one by one.
    pub fn push_chunk<'a>(&mut self, elements: impl Iterator<Item = Element<'a>>, limits: &ListLimits) {
        let chunk = PackedList::<true>::collect(elements);
        if chunk.is_empty() || limits.is_exceeded(chunk.listpack_bytes(), chunk.len()) {
            let push =
                |element: Element<'_>| self.push(ListEnd::Tail, [element.text(&mut Digits::new())].into_iter(), limits);
            return chunk.iter().for_each(push);
        }
        self.make_room(chunk.bytes(), chunk.len(), limits);
        match &mut self.0 {
            ListEncoding::Packed(packed) if packed.is_empty() => *packed = chunk,
            ListEncoding::Packed(packed) => packed.append(&chunk),
            ListEncoding::Quicklist(quick) => quick.push_chunk(chunk),
        }
    }

    /// Converts a packed list to a quicklist if texts of `bytes` bytes might exceed its limits.
    fn make_room(&mut self, bytes: usize, entries: usize, limits: &ListLimits) {
        if let ListEncoding::Packed(packed) = &mut self.0
            && limits.is_exceeded(packed.listpack_bytes() + bytes, packed.len() + entries)
        {
            self.0 = ListEncoding::Quicklist(Box::new(Quicklist::of(std::mem::take(packed))));
        }
    }

    /// Converts a quicklist to a packed list if it has at most half of the size limit.
    fn shrink(&mut self, limits: &ListLimits) {
        if let ListEncoding::Quicklist(quick) = &mut self.0
            && let Some(packed) =
                quick.take_packed(|packed| !limits.half().is_exceeded(packed.listpack_bytes(), packed.len()))
        {
            self.0 = ListEncoding::Packed(packed);
        }
    }

    /// The element at an index from the head.
    #[inline]
    pub fn get(&self, index: usize) -> Option<Element<'_>> {
        match &self.0 {
            ListEncoding::Packed(packed) if index < packed.len() => Some(packed.at(packed.offset_of(index))),
            ListEncoding::Packed(_) => None,
            ListEncoding::Quicklist(quick) => quick.get(index),
        }
    }

    /// Replaces an element and returns whether it exists. May change the encoding in either direction.
    pub fn set(&mut self, index: usize, value: &[u8], limits: &ListLimits) -> bool {
        if index >= self.len() {
            return false;
        }
        self.make_room(value.len(), 1, limits);
        match &mut self.0 {
            ListEncoding::Packed(packed) => {
                packed.replace(packed.offset_of(index), &PackedList::<true>::encode(Element::of(value)), false)
            }
            ListEncoding::Quicklist(quick) => quick.replace(index, Element::of(value), limits),
        }
        self.shrink(limits);
        true
    }

    /// Inserts a value before an element, or appends it if `index` is the length. May convert to a quicklist.
    ///
    /// # Panics
    ///
    /// If `index` is larger than the length.
    pub fn insert(&mut self, index: usize, value: &[u8], limits: &ListLimits) {
        self.make_room(value.len(), 1, limits);
        assert!(index <= self.len(), "index {index} is out of bounds for a list of {} elements", self.len());
        match &mut self.0 {
            ListEncoding::Packed(packed) => {
                packed.insert(packed.offset_of(index), &PackedList::<true>::encode(Element::of(value)))
            }
            ListEncoding::Quicklist(quick) => quick.insert(index, Element::of(value), limits),
        }
    }

    /// Removes and returns the element at an end. May convert to a packed list.
    pub fn pop(&mut self, end: ListEnd, limits: &ListLimits) -> Option<Vec<u8>> {
        let index = match end {
            ListEnd::Head => 0,
            ListEnd::Tail => self.len().checked_sub(1)?,
        };
        let popped = self.get(index)?.to_vec();
        self.remove(index, 1, limits);
        Some(popped)
    }

    /// Removes up to `count` elements, starting at an index. May convert to a packed list.
    pub fn remove(&mut self, start: usize, count: usize, limits: &ListLimits) {
        let count = count.min(self.len().saturating_sub(start));
        if count == 0 {
            return;
        }
        match &mut self.0 {
            ListEncoding::Packed(packed) => {
                let (from, to) = (packed.offset_of(start), packed.offset_of(start + count));
                packed.remove_in(from, to, count);
            }
            ListEncoding::Quicklist(quick) => quick.remove(start, count, limits),
        }
        self.shrink(limits);
    }

    /// Keeps only up to `count` elements, starting at an index. May convert to a packed list.
    pub fn trim(&mut self, start: usize, count: usize, limits: &ListLimits) {
        let end = start.saturating_add(count);
        self.remove(end, usize::MAX, limits);
        self.remove(0, start, limits);
    }

    /// Removes up to `max` elements that equal a value, starting at an end, and returns how many. May convert to a
    /// packed list.
    pub fn remove_equal(&mut self, value: &[u8], end: ListEnd, max: usize, limits: &ListLimits) -> usize {
        let element = Element::of(value);
        let item = PackedList::<true>::encode(element);
        let removed = match (&mut self.0, end) {
            (ListEncoding::Packed(packed), ListEnd::Head) => packed.remove_equal(&item, 0, max),
            (ListEncoding::Packed(packed), ListEnd::Tail) => {
                let equal = packed.iter().filter(|&other| other == element).count();
                packed.remove_equal(&item, equal.saturating_sub(max), equal)
            }
            (ListEncoding::Quicklist(quick), ListEnd::Head) => quick.remove_equal_forward(&item, max, limits),
            (ListEncoding::Quicklist(quick), ListEnd::Tail) => quick.remove_equal_backward(&item, max, limits),
        };
        self.shrink(limits);
        removed
    }

    /// The index of the first element that equals a value.
    pub fn find(&self, value: &[u8]) -> Option<usize> {
        let wanted = Element::of(value);
        self.iter().position(|element| element == wanted)
    }

    /// Visits the indexes of elements that equal a value, from one end, until `visit` returns false. Only the first
    /// `length` elements from that end are compared. Indexes count from the head.
    pub fn positions(&self, value: &[u8], end: ListEnd, length: usize, mut visit: impl FnMut(usize) -> bool) {
        let wanted = Element::of(value);
        let last = self.len().wrapping_sub(1);
        let mut visit_match = |equal: bool, index: usize| !equal || visit(index);
        match end {
            ListEnd::Head => {
                _ = self.iter().take(length).enumerate().all(|(index, one)| visit_match(one == wanted, index))
            }
            ListEnd::Tail => {
                _ = self
                    .rev_from(last)
                    .take(length)
                    .enumerate()
                    .all(|(index, one)| visit_match(one == wanted, last - index));
            }
        }
    }

    /// The chunks of the list, from the head. A small list is one chunk.
    pub fn chunks(&self) -> impl Iterator<Item = ChunkIter<'_>> + Clone {
        let (packed, quick) = match &self.0 {
            ListEncoding::Packed(packed) => (Some(packed), None),
            ListEncoding::Quicklist(quick) => (None, Some(quick)),
        };
        packed
            .into_iter()
            .map(|packed| ChunkIter::Packed(packed.iter()))
            .chain(quick.into_iter().flat_map(|quick| quick.chunk_iters()))
    }

    /// All elements, from the head.
    pub fn iter(&self) -> ListIter<'_, false> {
        self.iter_from(0)
    }

    /// The elements from an index towards the tail. Empty if there is no such index.
    pub fn iter_from(&self, index: usize) -> ListIter<'_, false> {
        match &self.0 {
            ListEncoding::Packed(packed) => {
                ListIter::of(ChunkIter::Packed(packed.iter_in(packed.offset_of(index.min(packed.len())), packed.end())))
            }
            ListEncoding::Quicklist(quick) => quick.iter_from(index),
        }
    }

    /// The elements from an index towards the head. Empty if there is no such index.
    pub fn rev_from(&self, index: usize) -> ListIter<'_, true> {
        match &self.0 {
            ListEncoding::Packed(packed) if index >= packed.len() => ListIter::of(ChunkIter::Plain(None)),
            ListEncoding::Packed(packed) => {
                ListIter::of(ChunkIter::Packed(packed.iter_in(0, packed.offset_of(index + 1))))
            }
            ListEncoding::Quicklist(quick) => quick.rev_from(index),
        }
    }

    /// Relocates one part and returns the next; see [`crate::relocation`].
    pub(crate) fn relocate(&mut self, part: usize, relocation: &mut Relocation) -> Option<usize> {
        match &mut self.0 {
            ListEncoding::Packed(packed) => packed.relocate(relocation),
            ListEncoding::Quicklist(list) => return relocation.boxed(list).relocate(part, relocation),
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_testing::{Random, random_text};
    use std::collections::VecDeque;

    const EIGHT_KIB: i32 = -2;

    fn push(list: &mut List, end: ListEnd, value: &[u8], limits: &ListLimits) {
        list.push(end, std::iter::once(value), limits);
    }

    fn check(list: &List, context: &str) {
        if let ListEncoding::Quicklist(quick) = &list.0 {
            quick.check(context);
        }
    }

    #[test]
    fn a_small_list_is_a_packed_list() {
        let limits = ListLimits::new(EIGHT_KIB);
        let mut list = List::new();
        list.push(ListEnd::Tail, [&b"b"[..], b"c"].into_iter(), &limits);
        push(&mut list, ListEnd::Head, b"10", &limits);
        assert_eq!((list.len(), list.encoding(), list.bytes()), (3, "listpack", 2 + 3 + 3));
        assert_eq!(list.pop(ListEnd::Tail, &limits), Some(b"c".to_vec()));
        assert_eq!(list.pop(ListEnd::Head, &limits), Some(b"10".to_vec()));
        assert_eq!((list.get(0), list.get(1)), (Some(Element::Text(b"b")), None));
        assert_eq!(List::new().pop(ListEnd::Tail, &limits), None);
    }

    #[test]
    fn the_encoding_follows_the_limit_and_half_of_it() {
        let limits = ListLimits::new(10);
        let mut list = List::new();
        (0..10).for_each(|_| push(&mut list, ListEnd::Tail, b"x", &limits));
        assert_eq!(list.encoding(), "listpack");
        push(&mut list, ListEnd::Tail, b"x", &limits);
        assert_eq!(list.encoding(), "quicklist");
        list.remove(6, 5, &limits);
        assert_eq!((list.len(), list.encoding()), (6, "quicklist"));
        list.pop(ListEnd::Head, &limits);
        assert_eq!((list.len(), list.encoding()), (5, "listpack"));

        let limits = ListLimits::new(-1);
        let mut list = List::new();
        push(&mut list, ListEnd::Head, &[b'x'; 4100], &limits);
        assert_eq!((list.len(), list.encoding()), (1, "quicklist"));
        list.set(0, b"short", &limits);
        assert_eq!(list.encoding(), "listpack");
    }

    #[test]
    fn a_push_counts_all_its_values_together() {
        let limits = ListLimits::new(-1);
        let mut list = List::new();
        list.push(ListEnd::Tail, [&[b'x'; 2045][..]; 2].into_iter(), &limits);
        assert_eq!(list.encoding(), "quicklist", "7 + 4090 bytes are more than 4096");
        let mut list = List::new();
        list.push(ListEnd::Tail, [&[b'x'; 2044][..]; 2].into_iter(), &limits);
        assert_eq!(list.encoding(), "listpack", "only the texts are counted beforehand");
    }

    #[test]
    fn random_changes_agree_with_a_deque() {
        for (seed, size) in [(201, EIGHT_KIB), (202, -1), (203, 1), (204, 3), (205, 128), (206, -5)] {
            agree(seed, &ListLimits::new(size));
        }
    }

    fn agree(seed: u64, limits: &ListLimits) {
        let mut random = Random::new(seed);
        let (mut list, mut model) = (List::new(), VecDeque::new());
        for step in 0..12_000 {
            let context = format!("seed {seed}, step {step}");
            let mut value = random_text(&mut random);
            if random.below(300) == 0 {
                value.resize(9000, b'l');
            }
            let index = random.below(model.len() + 1);
            let grows = step / 2000 % 2 == 0;
            match random.below(if grows { 12 } else { 22 }) {
                0..3 => {
                    push(&mut list, ListEnd::Head, &value, limits);
                    model.push_front(value.clone());
                }
                3..6 => {
                    let pair = [value.clone(), random_text(&mut random)];
                    list.push(ListEnd::Tail, pair.iter().map(Vec::as_slice), limits);
                    model.extend(pair);
                }
                6..9 => {
                    list.insert(index, &value, limits);
                    model.insert(index, value.clone());
                }
                9 => {
                    assert_eq!(list.set(index, &value, limits), index < model.len(), "{context}");
                    if let Some(old) = model.get_mut(index) {
                        old.clone_from(&value);
                    }
                }
                10 => remove_equal(&mut list, &mut model, &value, &mut random, limits, &context),
                11 | 15..18 => {
                    assert_eq!(list.pop(ListEnd::Head, limits), model.pop_front(), "{context}");
                }
                12..15 => assert_eq!(list.pop(ListEnd::Tail, limits), model.pop_back(), "{context}"),
                18..21 => {
                    let count = random.below(4).min(model.len() - index);
                    list.remove(index, count, limits);
                    model.drain(index..index + count);
                }
                _ if random.below(40) == 0 => {
                    let count = random.below(model.len() + 1);
                    list.trim(index, count, limits);
                    model.truncate((index + count).min(model.len()));
                    model.drain(..index.min(model.len()));
                }
                _ => {}
            }
            compare(&list, &model, &value, &mut random, &context);
            if step % 100 == 0 {
                check(&list, &context);
                assert!(list.iter().map(Element::to_vec).eq(model.iter().cloned()), "{context}");
                assert_eq!(list.clone().bytes(), list.bytes(), "{context}");
            }
        }
    }

    fn remove_equal(
        list: &mut List,
        model: &mut VecDeque<Vec<u8>>,
        value: &[u8],
        random: &mut Random,
        limits: &ListLimits,
        context: &str,
    ) {
        let (end, max) = if random.below(2) == 0 { (ListEnd::Head, 1 + random.below(30)) } else { (ListEnd::Tail, 2) };
        let mut found: Vec<usize> = (0..model.len()).filter(|&index| model[index] == value).collect();
        if end == ListEnd::Tail {
            found.reverse();
        }
        found.truncate(max);
        assert_eq!(list.remove_equal(value, end, max, limits), found.len(), "{context}");
        found.sort_unstable();
        found.iter().rev().for_each(|&index| _ = model.remove(index));
    }

    fn compare(list: &List, model: &VecDeque<Vec<u8>>, value: &[u8], random: &mut Random, context: &str) {
        assert_eq!(list.len(), model.len(), "{context}");
        let index = random.below(model.len() + 1);
        assert_eq!(list.get(index).map(Element::to_vec), model.get(index).cloned(), "{context}");
        let forward = list.iter_from(index).take(3).map(Element::to_vec);
        assert!(forward.eq(model.iter().skip(index).take(3).cloned()), "{context}");
        let mut backward = list.rev_from(index).take(3).map(Element::to_vec);
        if index < model.len() {
            assert!(backward.eq(model.iter().take(index + 1).rev().take(3).cloned()), "{context}");
        } else {
            assert_eq!(backward.next(), None, "{context}");
        }
        assert_eq!(list.find(value), model.iter().position(|text| text == value), "{context}");
        let length = random.below(50);
        let (mut head, mut tail) = (Vec::new(), Vec::new());
        list.positions(value, ListEnd::Head, length, |index| {
            head.push(index);
            head.len() < 2
        });
        list.positions(value, ListEnd::Tail, length, |index| {
            tail.push(index);
            tail.len() < 2
        });
        let all = || (0..model.len()).filter(|&index| model[index] == value);
        assert!(head.into_iter().eq(all().take_while(|&index| index < length).take(2)), "{context}");
        assert!(
            tail.into_iter().eq(all().rev().take_while(|&index| model.len() - index <= length).take(2)),
            "{context}"
        );
    }

    #[test]
    fn a_list_of_many_blocks_finds_every_element() {
        let limits = ListLimits::new(4);
        let mut list = List::new();
        for number in 0..20_000 {
            let end = if number % 3 == 0 { ListEnd::Head } else { ListEnd::Tail };
            push(&mut list, end, number.to_string().as_bytes(), &limits);
        }
        check(&list, "pushed");
        let all: Vec<_> = list.iter().collect();
        assert!((0..20_000).all(|index| list.get(index) == Some(all[index])));
        let mut list = list.clone();
        list.trim(9_000, 500, &limits);
        check(&list, "trimmed");
        assert_eq!(list.len(), 500);
        assert!(list.rev_from(499).map(Element::to_vec).all(|text| list.find(&text).is_some()));
        list.remove(0, 500, &limits);
        assert_eq!((list.len(), list.encoding(), list.bytes()), (0, "listpack", 0));
    }
}
