//! A map ordered by entry ID: a list of short sorted lists, like a B-tree of two levels.
//!
//! Streams and their pending entries grow at the end and shrink at the start. This map fills its chunks completely
//! then, where a B-tree that splits its pages leaves half of them empty. It also knows every byte that it requests from
//! the allocator. The list of chunks is short (16 000 for a million items), so growing it causes no pause.
//!
//! Copies [share](crate::shared_vec) their chunks.

use super::id::StreamId;
use crate::relocation::Relocation;
use crate::shared_vec::SharedVec;
use std::collections::VecDeque;
use std::mem::size_of;

/// Items of a full chunk.
const CHUNK_MAX: usize = 64;

/// The initial capacity of a chunk.
const CHUNK_MIN: usize = 4;

#[derive(Clone, Debug)]
pub(super) struct IdMap<V> {
    chunks: VecDeque<IdMapChunk<V>>,
    len: usize,
    /// Heap bytes of the chunks' items.
    items_bytes: usize,
}

/// A chunk. It is never empty while it is in the list.
#[derive(Clone, Debug)]
struct IdMapChunk<V> {
    /// Larger than all IDs of the previous chunk, and not larger than the first ID here.
    from: StreamId,
    items: SharedVec<(StreamId, V)>,
}

/// The position of an item. It is valid until the next change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IdMapPosition {
    chunk: usize,
    item: usize,
}

impl<V> Default for IdMap<V> {
    fn default() -> Self {
        Self { chunks: VecDeque::new(), len: 0, items_bytes: 0 }
    }
}

impl<V: Clone> IdMap<V> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Heap bytes of the map, without what its values allocate.
    pub(super) fn bytes(&self) -> usize {
        self.chunks.capacity() * size_of::<IdMapChunk<V>>() + self.items_bytes
    }

    /// The first item with an ID of at least `id`.
    pub(super) fn at_or_after(&self, id: StreamId) -> Option<IdMapPosition> {
        let chunk = self.chunk_of(id)?;
        let item = self.chunks[chunk].items.partition_point(|&(other, _)| other < id);
        self.normalize(IdMapPosition { chunk, item })
    }

    /// The last item with an ID of at most `id`.
    pub(super) fn at_or_before(&self, id: StreamId) -> Option<IdMapPosition> {
        let chunk = self.chunk_of(id)?;
        let item = self.chunks[chunk].items.partition_point(|&(other, _)| other <= id);
        self.before(IdMapPosition { chunk, item })
    }

    pub(super) fn first(&self) -> Option<IdMapPosition> {
        self.normalize(IdMapPosition { chunk: 0, item: 0 })
    }

    pub(super) fn last(&self) -> Option<IdMapPosition> {
        self.before(IdMapPosition { chunk: self.chunks.len(), item: 0 })
    }

    pub(super) fn after(&self, place: IdMapPosition) -> Option<IdMapPosition> {
        self.normalize(IdMapPosition { item: place.item + 1, ..place })
    }

    pub(super) fn before(&self, place: IdMapPosition) -> Option<IdMapPosition> {
        if let Some(item) = place.item.checked_sub(1) {
            return Some(IdMapPosition { item, ..place });
        }
        let chunk = place.chunk.checked_sub(1)?;
        Some(IdMapPosition { chunk, item: self.chunks[chunk].items.len() - 1 })
    }

    pub(super) fn at(&self, place: IdMapPosition) -> (StreamId, &V) {
        let (id, value) = &self.chunks[place.chunk].items[place.item];
        (*id, value)
    }

    pub(super) fn at_mut(&mut self, place: IdMapPosition) -> (StreamId, &mut V) {
        let (id, value) = &mut self.chunks[place.chunk].items[place.item];
        (*id, value)
    }

    pub(super) fn get(&self, id: StreamId) -> Option<&V> {
        self.find(id).map(|place| self.at(place).1)
    }

    pub(super) fn get_mut(&mut self, id: StreamId) -> Option<&mut V> {
        self.find(id).map(|place| self.at_mut(place).1)
    }

    /// The items from a position on, in order.
    pub(super) fn iter_from(&self, place: Option<IdMapPosition>) -> impl Iterator<Item = (StreamId, &V)> + use<'_, V> {
        let mut next = place;
        std::iter::from_fn(move || {
            let place = next?;
            next = self.after(place);
            Some(self.at(place))
        })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (StreamId, &V)> + use<'_, V> {
        self.iter_from(self.first())
    }

    /// Inserts an item and returns the one that it replaces.
    pub(super) fn insert(&mut self, id: StreamId, value: V) -> Option<V> {
        let Some(chunk) = self.chunk_of(id) else {
            self.push_chunk(id, value);
            return None;
        };
        match self.chunks[chunk].items.binary_search_by_key(&id, |&(other, _)| other) {
            Ok(item) => Some(std::mem::replace(&mut self.chunks[chunk].items[item].1, value)),
            Err(item) => {
                self.insert_at(IdMapPosition { chunk, item }, id, value);
                None
            }
        }
    }

    pub(super) fn remove(&mut self, id: StreamId) -> Option<V> {
        self.find(id).map(|place| self.remove_at(place))
    }

    pub(super) fn remove_at(&mut self, place: IdMapPosition) -> V {
        let chunk = &mut self.chunks[place.chunk];
        let (_, value) = chunk.items.remove(place.item);
        self.len -= 1;
        if chunk.items.is_empty() {
            self.items_bytes -= chunk.bytes();
            self.chunks.remove(place.chunk);
            self.shrink_list();
        } else if chunk.items.len() <= chunk.items.capacity() / 4 {
            self.shrink_chunk(place.chunk);
        }
        value
    }

    /// Keeps the items for which `is_kept` returns true, in a single pass.
    pub(super) fn retain(&mut self, mut is_kept: impl FnMut(StreamId, &V) -> bool) {
        for chunk in &mut self.chunks {
            chunk.items.retain(|(id, value)| is_kept(*id, value));
            if chunk.items.len() <= chunk.items.capacity() / 4 {
                chunk.items.shrink_to(chunk.items.len());
            }
        }
        self.chunks.retain(|chunk| !chunk.items.is_empty());
        self.shrink_list();
        self.len = self.chunks.iter().map(|chunk| chunk.items.len()).sum();
        self.items_bytes = self.chunks.iter().map(IdMapChunk::bytes).sum();
    }

    fn find(&self, id: StreamId) -> Option<IdMapPosition> {
        let chunk = self.chunk_of(id)?;
        let item = self.chunks[chunk].items.binary_search_by_key(&id, |&(other, _)| other).ok()?;
        Some(IdMapPosition { chunk, item })
    }

    /// The chunk that contains `id` or where it belongs. `None` if there are no chunks.
    fn chunk_of(&self, id: StreamId) -> Option<usize> {
        let last = self.chunks.len().checked_sub(1)?;
        // Most operations are at one of the two ends.
        if self.chunks[last].from <= id {
            return Some(last);
        }
        Some(self.chunks.partition_point(|chunk| chunk.from <= id).saturating_sub(1))
    }

    /// Converts a position after a chunk's last item to the first item of the next chunk, if there is one.
    fn normalize(&self, place: IdMapPosition) -> Option<IdMapPosition> {
        match self.chunks.get(place.chunk)?.items.len() > place.item {
            true => Some(place),
            false => (place.chunk + 1 < self.chunks.len()).then_some(IdMapPosition { chunk: place.chunk + 1, item: 0 }),
        }
    }

    fn insert_at(&mut self, place: IdMapPosition, id: StreamId, value: V) {
        let is_last = place.chunk + 1 == self.chunks.len();
        let chunk = &mut self.chunks[place.chunk];
        if chunk.items.len() < CHUNK_MAX {
            self.items_bytes -= chunk.bytes();
            chunk.from = chunk.from.min(id);
            chunk.insert(place.item, id, value);
            self.items_bytes += chunk.bytes();
            self.len += 1;
        } else if is_last && place.item == CHUNK_MAX {
            self.push_chunk(id, value);
        } else {
            self.split(place.chunk);
            let half = self.chunks[place.chunk].items.len();
            let place = match place.item <= half {
                true => place,
                false => IdMapPosition { chunk: place.chunk + 1, item: place.item - half },
            };
            self.insert_at(place, id, value);
        }
    }

    fn push_chunk(&mut self, from: StreamId, value: V) {
        let room = if self.chunks.is_empty() { 1 } else { CHUNK_MAX };
        if self.chunks.is_empty() {
            self.chunks.reserve_exact(1);
        }
        let mut items = SharedVec::with_capacity(room);
        items.push((from, value));
        let chunk = IdMapChunk { from, items };
        self.items_bytes += chunk.bytes();
        self.chunks.push_back(chunk);
        self.len += 1;
    }

    fn split(&mut self, at: usize) {
        let chunk = &mut self.chunks[at];
        let mut items = chunk.items.split_off(CHUNK_MAX / 2);
        items.reserve_exact(CHUNK_MAX - items.len());
        let upper = IdMapChunk { from: items[0].0, items };
        self.items_bytes += upper.bytes();
        self.chunks.insert(at + 1, upper);
    }

    /// Merges a short chunk with a neighbour, or else halves its capacity.
    fn shrink_chunk(&mut self, at: usize) {
        let len = self.chunks[at].items.len();
        let has_room = |chunk: &IdMapChunk<V>| chunk.items.len() + len <= CHUNK_MAX / 2;
        if at > 0 && has_room(&self.chunks[at - 1]) {
            return self.join(at - 1);
        }
        if self.chunks.get(at + 1).is_some_and(has_room) {
            return self.join(at);
        }
        let chunk = &mut self.chunks[at];
        self.items_bytes -= chunk.bytes();
        chunk.items.shrink_to((len * 2).max(1));
        self.items_bytes += chunk.bytes();
    }

    /// Moves the items of the chunk after `at` into the one at `at`.
    fn join(&mut self, at: usize) {
        let Some(upper) = self.chunks.remove(at + 1) else { return };
        let lower = &mut self.chunks[at];
        self.items_bytes -= lower.bytes() + upper.bytes();
        lower.items.append(upper.items);
        self.items_bytes += lower.bytes();
        self.shrink_list();
    }

    fn shrink_list(&mut self) {
        if self.chunks.len() <= self.chunks.capacity() / 4 {
            self.chunks.shrink_to(self.chunks.len() * 2);
        }
    }

    /// Relocates one chunk with its values, and returns the next; see [`crate::relocation`].
    pub(super) fn relocate(
        &mut self,
        chunk: usize,
        relocation: &mut Relocation,
        relocate_value: fn(&mut V, &mut Relocation),
    ) -> Option<usize> {
        if chunk == 0 {
            // Both conversions keep the block and its capacity.
            let mut chunks = Vec::from(std::mem::take(&mut self.chunks));
            relocation.vec(&mut chunks);
            self.chunks = chunks.into();
        }
        for (_, value) in self.chunks.get_mut(chunk)?.items.relocate(relocation) {
            relocate_value(value, relocation);
        }
        (chunk + 1 < self.chunks.len()).then_some(chunk + 1)
    }
}

impl<V: Clone> IdMapChunk<V> {
    fn bytes(&self) -> usize {
        self.items.bytes()
    }

    /// The first chunk of a map grows in steps, since most maps have only one.
    fn insert(&mut self, at: usize, id: StreamId, value: V) {
        let len = self.items.len();
        if len == self.items.capacity() {
            self.items.reserve_exact((len * 2).clamp(CHUNK_MIN, CHUNK_MAX) - len);
        }
        self.items.insert(at, (id, value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_testing::Random;
    use larder_testing::seeds;
    use std::collections::BTreeMap;

    fn check(map: &IdMap<u32>, model: &BTreeMap<StreamId, u32>) {
        assert_eq!(map.len(), model.len());
        assert!(map.iter().map(|(id, &value)| (id, value)).eq(model.iter().map(|(&id, &value)| (id, value))));
        let items: usize = map.chunks.iter().map(IdMapChunk::bytes).sum();
        assert_eq!(map.bytes(), map.chunks.capacity() * size_of::<IdMapChunk<u32>>() + items);
        assert!(map.chunks.iter().all(|chunk| !chunk.items.is_empty() && chunk.from <= chunk.items[0].0));
        assert_eq!(map.clone().iter().count(), model.len());
    }

    fn check_seeks(map: &IdMap<u32>, model: &BTreeMap<StreamId, u32>, id: StreamId) {
        let key = |place: Option<IdMapPosition>| place.map(|place| map.at(place).0);
        assert_eq!(key(map.at_or_after(id)), model.range(id..).next().map(|(&id, _)| id));
        assert_eq!(key(map.at_or_before(id)), model.range(..=id).next_back().map(|(&id, _)| id));
        assert_eq!(map.get(id), model.get(&id));
        assert_eq!(key(map.first()), model.keys().next().copied());
        assert_eq!(key(map.last()), model.keys().next_back().copied());
    }

    #[test]
    fn random_changes_agree_with_a_b_tree() {
        for seed in seeds(12) {
            let mut random = Random::new(seed);
            let (mut map, mut model) = (IdMap::default(), BTreeMap::new());
            let span = [40, 1000, 100_000][random.below(3)];
            for step in 0..4000 {
                let id = StreamId::new(random.below_u64(span), random.below_u64(2));
                // Phases of growing and shrinking alternate.
                match random.below_u64(10) + if step / 800 % 2 == 0 { 0 } else { 4 } {
                    0..=6 => assert_eq!(map.insert(id, step), model.insert(id, step)),
                    7 | 8 => assert_eq!(map.remove(id), model.remove(&id)),
                    _ => {
                        let place = map.first();
                        let expected = model.pop_first().map(|(_, value)| value);
                        assert_eq!(place.map(|place| map.remove_at(place)), expected);
                    }
                }
                check_seeks(&map, &model, id);
                if step % 97 == 0 {
                    check(&map, &model);
                }
            }
            let limit = random.below_u64(4000) as u32;
            map.retain(|_, &value| value % 3 == 0 || value > limit);
            model.retain(|_, value| *value % 3 == 0 || *value > limit);
            check(&map, &model);
        }
    }

    #[test]
    fn appending_fills_chunks_completely() {
        let mut map = IdMap::default();
        for ms in 0..64_000 {
            map.insert(StreamId::new(ms, 0), ms);
        }
        assert_eq!(map.chunks.len(), 1000);
        assert_eq!(map.items_bytes, 1000 * 8 + 64_000 * 24);
    }
}
