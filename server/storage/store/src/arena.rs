//! The memory of a stripe: blocks of variable size inside segments, addressed by 32-bit references.
//!
//! Holes are listed by size (good fit, after TLSF, Masmano et al. 2004), and a freed block is merged with free
//! neighbours at once. Blocks do not store their size, as the [`Header`] implies it.
//!
//! Only the table refers to a record, so records can move. [`Arena::evacuate`] empties the segment with the fewest live
//! blocks and returns it to the pool.

use super::compressed_value::StripeDictionaries;
use super::header::Header;
use super::pages::{PAGE_BYTES, Pool, SEGMENT_BYTES, Segment};
use super::prefetch_hints::address_of;
use super::record;
use std::ptr::NonNull;
use std::sync::Arc;

/// The alignment of blocks and the unit of references, in bytes.
pub const UNIT: usize = 8;

/// Units in a segment.
const SEGMENT_UNITS: usize = SEGMENT_BYTES / UNIT;
const SEGMENT_SHIFT: u32 = SEGMENT_UNITS.trailing_zeros();

/// The smallest block: two words, which a hole needs.
pub const UNITS_MIN: usize = 2;

/// Larger blocks get an allocation of their own.
pub const UNITS_MAX_SHARED: usize = SEGMENT_UNITS / 2;

/// The address of a block: its segment and unit. 32 bits are enough for 32 GiB in one stripe.
pub type BlockRef = u32;

/// No block.
pub const NIL: BlockRef = BlockRef::MAX;

/// Where a key's record was. It is valid until the arena frees or moves any block.
#[derive(Clone, Copy, Debug)]
pub struct RecordHint {
    /// The arena's generation, which is never 0.
    generation: u64,
    block: BlockRef,
    slot: u16,
}

impl RecordHint {
    /// Matches no record.
    pub const NONE: RecordHint = RecordHint { generation: 0, block: NIL, slot: 0 };
}

/// The most segments that are compared to find a sparse one.
const COMPARED_MAX: usize = 64;

/// Free lists by size: one for each size up to 64 units, then eight for each power of two.
const BINS: usize = 64 + 8 * 5;

#[repr(C)]
pub struct Arena {
    pool: Arc<Pool>,
    vacant: Vec<u32>,
    bins: [BlockRef; BINS],
    filled: u128,
    /// The segment that new blocks are cut from when no hole fits, and its first unused unit.
    fresh: Option<(u32, usize)>,
    live_units: usize,
    footprint: usize,
    /// Free units at which the last evacuation failed. The next try waits for more.
    stuck: u32,
    /// The number of segments that are [loose](is_loose).
    loose: u32,
    segments: Vec<SegmentEntry>,
    /// The dictionaries of compressed records. They are here because the arena is all that readers of a record have.
    pub(super) dictionaries: StripeDictionaries,
    /// Grows whenever a block is freed or moved. This field and the next are last because every look-up reads them,
    /// with the fields that follow the arena in its stripe.
    generation: u64,
    /// The address of each segment.
    segment_bases: Vec<*mut u8>,
}

/// A segment without its address. The addresses are separate because look-ups need only them, and eight fit a cache
/// line.
struct SegmentEntry {
    live: u32,
    kind: SegmentKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SegmentKind {
    Vacant,
    /// A segment from the pool, shared by many blocks.
    Shared,
    /// A single block with an allocation of its own.
    Large,
}

const _: () = assert!(size_of::<SegmentEntry>() == 8);

// SAFETY: the arena owns all memory its pointers lead to.
unsafe impl Send for Arena {}

impl Arena {
    /// The offset of the fields that every look-up reads. They reach to the end.
    pub const LOOKUP_FIELDS: usize = std::mem::offset_of!(Arena, generation);

    /// The offset of the fields that every allocation reads. They reach to the end.
    pub const ALLOCATION_FIELDS: usize = std::mem::offset_of!(Arena, filled);

    pub fn new(pool: Arc<Pool>) -> Arena {
        Arena {
            pool,
            segments: Vec::new(),
            dictionaries: StripeDictionaries::default(),
            generation: 1,
            segment_bases: Vec::new(),
            vacant: Vec::new(),
            bins: [NIL; BINS],
            filled: 0,
            fresh: None,
            live_units: 0,
            footprint: 0,
            stuck: 0,
            loose: 0,
        }
    }

    /// An empty arena to replace this one. All [`RecordHint`]s of this one are invalid there.
    pub fn successor(&self) -> Arena {
        let mut successor = Arena::new(self.pool.clone());
        successor.generation = self.generation + 1;
        successor
    }

    /// The pool that provides the segments.
    pub fn pool(&self) -> Arc<Pool> {
        self.pool.clone()
    }

    /// Bytes taken from the pool and the allocator, including holes. Pages of the fresh segment that were never written
    /// to are not resident and do not count.
    pub fn footprint(&self) -> usize {
        match self.fresh {
            Some((_, next)) => self.footprint - (SEGMENT_BYTES - touched(next)),
            None => self.footprint,
        }
    }

    /// Bytes of live blocks.
    pub fn live_bytes(&self) -> usize {
        self.live_units * UNIT
    }

    /// The bytes by which the footprint would grow for a block of `units`: 0 if a hole fits.
    pub fn growth_for(&self, units: usize) -> usize {
        if units > UNITS_MAX_SHARED {
            return units * UNIT;
        }
        if self.has_hole_of(units) {
            return 0;
        }
        match self.fresh {
            Some((_, next)) if fits(SEGMENT_UNITS - next, units) => touched(next + units) - touched(next),
            Some((_, next)) => SEGMENT_BYTES - touched(next) + touched(units),
            None => touched(units),
        }
    }

    /// The address of a block, valid until the block is freed or moved.
    #[inline]
    pub fn at(&self, block: BlockRef) -> NonNull<u8> {
        let base = self.segment_bases[(block >> SEGMENT_SHIFT) as usize];
        debug_assert!(!base.is_null());
        // SAFETY: references are only made for units inside their segment, so the sum stays inside the allocation.
        unsafe { NonNull::new_unchecked(base.add((block as usize & (SEGMENT_UNITS - 1)) * UNIT)) }
    }

    /// A hint that leads back to this record while nothing moves. A slot belongs to one arena, so the slot identifies
    /// the arena too.
    #[inline]
    pub fn hint_for(&self, block: BlockRef, slot: u16) -> RecordHint {
        RecordHint { generation: self.generation, block, slot }
    }

    /// The address of a record, if the hint is for this slot and still valid.
    #[inline]
    pub fn resolve_hint(&self, hint: RecordHint, slot: u16) -> Option<NonNull<u8>> {
        (hint.generation == self.generation && hint.slot == slot).then(|| self.at(hint.block))
    }

    /// Allocates a block of `units` from the existing memory. `None` if that takes a call of [`Arena::grow`].
    ///
    /// The header only has the flag for the previous block. The caller must preserve it.
    pub fn alloc(&mut self, units: usize) -> Option<BlockRef> {
        debug_assert!(units >= UNITS_MIN);
        if units > UNITS_MAX_SHARED {
            return None;
        }
        let block = self.alloc_hole(units).or_else(|| self.alloc_fresh(units))?;
        self.count(block, units as isize);
        Some(block)
    }

    /// Like [`Arena::alloc`], but takes more memory if necessary.
    pub fn grow(&mut self, units: usize) -> BlockRef {
        if units > UNITS_MAX_SHARED {
            return self.alloc_large(units);
        }
        if let Some(block) = self.alloc(units) {
            return block;
        }
        self.retire_fresh();
        let segment = self.pool.take();
        self.footprint += SEGMENT_BYTES;
        let number = self.install(segment.into_base(), SegmentKind::Shared);
        self.fresh = Some((number, 0));
        self.alloc(units).expect("a fresh segment holds every shared block")
    }

    /// Whether the unused part of the fresh segment begins right after this block of `units`.
    #[inline]
    pub fn is_last_fresh(&self, block: BlockRef, units: usize) -> bool {
        self.fresh == Some((block >> SEGMENT_SHIFT, offset(block) + units))
    }

    /// The addresses of the free list and the segment's entries that allocating or freeing this block touches.
    #[inline]
    pub(crate) fn addresses_for(&self, block: BlockRef, units: usize) -> [usize; 3] {
        let number = (block >> SEGMENT_SHIFT) as usize;
        [
            self.bins.get(bin_of(units.min(UNITS_MAX_SHARED))).map_or(0, address_of),
            self.segments.get(number).map_or(0, address_of),
            self.segment_bases.get(number).map_or(0, address_of),
        ]
    }

    /// Allocates a block of `units`, with more memory if necessary.
    pub fn alloc_or_grow(&mut self, units: usize) -> BlockRef {
        self.alloc(units).unwrap_or_else(|| self.grow(units))
    }

    /// Frees a block of `units` and merges it with free neighbours.
    pub fn free(&mut self, block: BlockRef, units: usize) {
        self.generation += 1;
        let number = block >> SEGMENT_SHIFT;
        self.count(block, -(units as isize));
        if self.segments[number as usize].kind == SegmentKind::Large {
            debug_assert_eq!(self.segments[number as usize].live, 0);
            return self.drop_large(number, units);
        }
        let (start, units) = self.join_neighbours(block, units);
        if units == SEGMENT_UNITS {
            return self.give_back(number);
        }
        if self.fresh.is_some_and(|(fresh, next)| fresh == number && next == offset(start) + units) {
            if offset(start) == 0 {
                self.fresh = None;
                return self.give_back(number);
            }
            self.fresh = Some((number, offset(start)));
            return;
        }
        self.put_hole(start, units);
    }

    /// Empties the segment with the fewest live units and returns it to the pool, if the other holes have room for its
    /// blocks.
    ///
    /// Calls `moved(from, to)` after copying each block, so that the caller can update references. Returns whether a
    /// segment was returned.
    pub fn evacuate(&mut self, mut moved: impl FnMut(&Arena, BlockRef, BlockRef)) -> bool {
        let Some(number) = self.emptiest() else { return false };
        let used = self.segments[number as usize].live as usize;
        // Demand more free space than needed, because fragmentation would make the evacuation fail half way.
        let free = self.footprint() / UNIT - self.live_units;
        if free < SEGMENT_UNITS - used + used / 4 * 5 {
            return false;
        }
        self.stuck = 0;
        self.generation += 1;
        self.unlink_all(number);
        let first = number << SEGMENT_SHIFT;
        let mut offset = 0;
        while offset < SEGMENT_UNITS {
            let from = first + offset as u32;
            let header = self.header(from);
            if header.is_hole() {
                offset += header.hole_units();
                continue;
            }
            let units = record::units(self.at(from));
            let Some(to) = self.alloc(units) else {
                self.abandon(number, offset);
                // Wait for more free space before the next try.
                self.stuck = u32::try_from(free + SEGMENT_UNITS / 4).unwrap_or(u32::MAX);
                return false;
            };
            let marked = self.header(to).prev_free();
            // SAFETY: both blocks are live, of `units` units, and in different segments.
            unsafe { std::ptr::copy_nonoverlapping(self.at(from).as_ptr(), self.at(to).as_ptr(), units * UNIT) };
            self.set_header(to, self.header(from).with_prev_free(marked));
            self.count(from, -(units as isize));
            moved(self, from, to);
            offset += units;
        }
        self.give_back(number);
        true
    }

    /// Compacts the segment with the fewest live units, so that its holes become one.
    ///
    /// Returns `false`, without effect, if less than an eighth of that segment is free. `moved` works as in
    /// [`Arena::evacuate`].
    pub fn compact(&mut self, mut moved: impl FnMut(&Arena, BlockRef, BlockRef)) -> bool {
        let is_fresh_loose = self.fresh.is_some_and(|(number, _)| is_loose(self.segments[number as usize].live));
        if self.loose == u32::from(is_fresh_loose) {
            return false;
        }
        let Some(number) = self.emptiest() else { return false };
        let live = self.segments[number as usize].live;
        // The free space is a single hole already.
        if !is_loose(live) || self.has_hole_of(SEGMENT_UNITS - live as usize) {
            return false;
        }
        self.generation += 1;
        self.unlink_all(number);
        let first = number << SEGMENT_SHIFT;
        let (mut at, mut end) = (0, 0);
        while at < SEGMENT_UNITS {
            let from = first + at as u32;
            let header = self.header(from);
            if header.is_hole() {
                at += header.hole_units();
                continue;
            }
            let units = record::units(self.at(from));
            let to = first + end as u32;
            self.set_header(from, header.with_prev_free(false));
            if to != from {
                // SAFETY: both places lie in the segment; `copy` allows them to overlap.
                unsafe { self.at(to).as_ptr().copy_from(self.at(from).as_ptr(), units * UNIT) };
                moved(self, from, to);
            }
            at += units;
            end += units;
        }
        self.link(first + end as u32, SEGMENT_UNITS - end);
        true
    }

    fn has_hole_of(&self, units: usize) -> bool {
        let hole = self.bins[bin_of(units)];
        let above = bin_above(units + UNITS_MIN);
        hole != NIL && self.header(hole).hole_units() == units || above < BINS && self.filled >> above != 0
    }

    /// Whether `count` blocks of `units` fit the holes.
    pub fn has_holes_of(&self, units: usize, count: usize) -> bool {
        let mut found = 0;
        for bin in bin_above(units)..BINS {
            let mut hole = self.bins[bin];
            while found < count && hole != NIL {
                let size = self.header(hole).hole_units();
                // A single unit that is left over is too small for a hole.
                found += size / units - usize::from(size % units == 1);
                hole = self.next(hole);
            }
        }
        found >= count
    }

    /// Moves up to `count` segments to where they share pages with others, so that more pages become free. Only does
    /// something where pages are larger than a segment. Returns whether any segment moved.
    pub fn share_pages(&mut self, count: usize) -> bool {
        let mut moved = 0;
        for number in 0..self.segments.len() {
            if moved == count {
                break;
            }
            let base = self.segment_bases[number];
            if self.segments[number].kind != SegmentKind::Shared {
                continue;
            }
            let Some(segment) = self.pool.denser_segment(base) else { continue };
            // SAFETY: both are whole segments with one owner each, and references are relative to the start of a
            // segment.
            unsafe { segment.base().copy_from_nonoverlapping(base, SEGMENT_BYTES) };
            self.segment_bases[number] = segment.into_base();
            self.generation += 1;
            // SAFETY: the arena had the old segment from the pool, and has just replaced it.
            self.pool.give(unsafe { Segment::from_base(base) });
            moved += 1;
        }
        moved > 0
    }

    /// Whether the free space exceeds a segment and is a large enough part of the arena to release one.
    pub fn is_sparse(&self) -> bool {
        let free = self.footprint() / UNIT - self.live_units;
        free > SEGMENT_UNITS / 4 * 5 && free * UNIT > self.footprint() / 16 && free > self.stuck as usize
    }

    /// Frees everything.
    pub fn clear(&mut self) {
        self.generation += 1;
        for number in 0..self.segments.len() as u32 {
            match self.segments[number as usize].kind {
                SegmentKind::Vacant => {}
                SegmentKind::Shared => self.uninstall(number),
                // A large block fills its segment.
                SegmentKind::Large => self.drop_large(number, self.segments[number as usize].live as usize),
            }
        }
        self.segments = Vec::new();
        self.dictionaries = StripeDictionaries::default();
        self.segment_bases = Vec::new();
        self.vacant = Vec::new();
        self.bins = [NIL; BINS];
        self.filled = 0;
        self.fresh = None;
        self.live_units = 0;
        self.loose = 0;
        debug_assert_eq!(self.footprint, 0);
    }

    // --- whole segments

    fn install(&mut self, base: *mut u8, kind: SegmentKind) -> u32 {
        let slot = SegmentEntry { live: 0, kind };
        if let Some(number) = self.vacant.pop() {
            self.segments[number as usize] = slot;
            self.segment_bases[number as usize] = base;
            return number;
        }
        self.segments.push(slot);
        self.segment_bases.push(base);
        let number = self.segments.len() as u32 - 1;
        assert!(number < 1 << (32 - SEGMENT_SHIFT), "a stripe cannot hold more than 32 GiB of records");
        number
    }

    fn uninstall(&mut self, number: u32) {
        let kind = std::mem::replace(&mut self.segments[number as usize].kind, SegmentKind::Vacant);
        let base = std::mem::replace(&mut self.segment_bases[number as usize], std::ptr::null_mut());
        self.vacant.push(number);
        if kind == SegmentKind::Shared {
            self.footprint -= SEGMENT_BYTES;
            // SAFETY: the slot was made from a segment, and has just lost it.
            self.pool.give(unsafe { Segment::from_base(base) });
        }
    }

    /// Returns a segment to the pool. It must have no live blocks and no listed holes.
    fn give_back(&mut self, number: u32) {
        debug_assert_eq!(self.segments[number as usize].live, 0);
        self.uninstall(number);
    }

    fn alloc_large(&mut self, units: usize) -> BlockRef {
        let layout = large_layout(units);
        // SAFETY: the layout is not of size zero.
        let base = unsafe { std::alloc::alloc(layout) };
        if base.is_null() {
            std::alloc::handle_alloc_error(layout);
        }
        self.footprint += units * UNIT;
        let number = self.install(base, SegmentKind::Large);
        let block = number << SEGMENT_SHIFT;
        self.set_header(block, Header(0));
        self.count(block, units as isize);
        block
    }

    fn drop_large(&mut self, number: u32, units: usize) {
        let base = self.segment_bases[number as usize];
        self.uninstall(number);
        self.footprint -= units * UNIT;
        // SAFETY: `alloc_large` made it with this layout, and no reference to it is left.
        unsafe { std::alloc::dealloc(base, large_layout(units)) };
    }

    /// The shared segment with the fewest live units, except the fresh one. A large arena compares [`COMPARED_MAX`] of them,
    /// others after each change, since inserts near the memory limit ask for it.
    fn emptiest(&self) -> Option<u32> {
        let fresh = self.fresh.map(|(number, _)| number);
        let len = self.segments.len() as u32;
        let start =
            if len as usize > COMPARED_MAX { (self.generation as u32).wrapping_mul(0x9e37_79b9) % len } else { 0 };
        (start..len)
            .chain(0..start)
            .filter(|&n| self.segments[n as usize].kind == SegmentKind::Shared && Some(n) != fresh)
            .take(COMPARED_MAX)
            .min_by_key(|&n| self.segments[n as usize].live)
    }

    /// Removes all holes of a segment from the free lists.
    fn unlink_all(&mut self, number: u32) {
        let first = number << SEGMENT_SHIFT;
        let mut offset = 0;
        while offset < SEGMENT_UNITS {
            let block = first + offset as u32;
            let header = self.header(block);
            if header.is_hole() {
                self.unlink(block, header.hole_units());
                offset += header.hole_units();
            } else {
                offset += record::units(self.at(block));
            }
        }
    }

    /// Restores a segment after a failed evacuation: the part before `offset` becomes one hole, and later holes are
    /// listed again.
    fn abandon(&mut self, number: u32, offset: usize) {
        let first = number << SEGMENT_SHIFT;
        let mut at = offset;
        while at < SEGMENT_UNITS {
            let block = first + at as u32;
            let header = self.header(block);
            if header.is_hole() {
                let units = header.hole_units();
                self.link(block, units);
                at += units;
            } else {
                at += record::units(self.at(block));
            }
        }
        if offset > 0 {
            self.put_hole(first, offset);
        }
    }

    // --- blocks

    fn alloc_hole(&mut self, units: usize) -> Option<BlockRef> {
        // Try an exact fit first. Otherwise at least two units must be left, as the rest becomes a hole.
        let exact = self.bins[bin_of(units)];
        if exact != NIL && self.header(exact).hole_units() == units {
            return Some(self.carve(exact, units, units));
        }
        let from = bin_above(units + UNITS_MIN);
        let candidates = if from < BINS { self.filled >> from } else { 0 };
        if candidates == 0 {
            return None;
        }
        let hole = self.bins[from + candidates.trailing_zeros() as usize];
        let size = self.header(hole).hole_units();
        Some(self.carve(hole, size, units))
    }

    /// Allocates the first `units` of a hole. The rest remains a hole.
    fn carve(&mut self, hole: BlockRef, size: usize, units: usize) -> BlockRef {
        self.unlink(hole, size);
        self.mark_after(hole, size, false);
        self.set_header(hole, Header(0));
        if size > units {
            self.put_hole(hole + units as u32, size - units);
        }
        hole
    }

    fn alloc_fresh(&mut self, units: usize) -> Option<BlockRef> {
        let (number, next) = self.fresh?;
        let left = SEGMENT_UNITS - next;
        if !fits(left, units) {
            return None;
        }
        self.fresh = if left == units { None } else { Some((number, next + units)) };
        let block = (number << SEGMENT_SHIFT) + next as u32;
        self.set_header(block, Header(0));
        Some(block)
    }

    /// Turns the unused part of the fresh segment into a hole.
    fn retire_fresh(&mut self) {
        if let Some((number, next)) = self.fresh.take() {
            self.put_hole((number << SEGMENT_SHIFT) + next as u32, SEGMENT_UNITS - next);
        }
    }

    /// The free range around a block that was just freed. Its free neighbours are removed from the lists.
    fn join_neighbours(&mut self, block: BlockRef, units: usize) -> (BlockRef, usize) {
        let (mut start, mut size) = (block, units);
        if self.header(block).prev_free() {
            let before = self.hole_before(block);
            self.unlink(block - before as u32, before);
            start -= before as u32;
            size += before;
        }
        let end = offset(block) + units;
        let fresh_starts = self.fresh.is_some_and(|(n, next)| n == block >> SEGMENT_SHIFT && next == end);
        if end < SEGMENT_UNITS && !fresh_starts {
            let after = block + units as u32;
            let header = self.header(after);
            if header.is_hole() {
                self.unlink(after, header.hole_units());
                size += header.hole_units();
            }
        }
        (start, size)
    }

    /// Lists `units` from `hole` on as a hole, and flags that in the next block.
    fn put_hole(&mut self, hole: BlockRef, units: usize) {
        debug_assert!(units >= UNITS_MIN);
        self.link(hole, units);
        self.mark_after(hole, units, true);
    }

    fn link(&mut self, hole: BlockRef, units: usize) {
        let bin = bin_of(units);
        let next = self.bins[bin];
        self.set_header(hole, Header::hole(units, NIL));
        self.set_next(hole, next);
        self.set_tail(hole, units);
        if next != NIL {
            let size = self.header(next).hole_units();
            let marked = self.header(next).prev_free();
            self.set_header(next, Header::hole(size, hole).with_prev_free(marked));
        }
        self.bins[bin] = hole;
        self.filled |= 1 << bin;
    }

    fn unlink(&mut self, hole: BlockRef, units: usize) {
        let bin = bin_of(units);
        let prev = self.header(hole).hole_prev();
        let next = self.next(hole);
        if next != NIL {
            let header = self.header(next);
            self.set_header(next, Header::hole(header.hole_units(), prev).with_prev_free(header.prev_free()));
        }
        if prev != NIL {
            self.set_next(prev, next);
        } else {
            self.bins[bin] = next;
            if next == NIL {
                self.filled &= !(1 << bin);
            }
        }
    }

    /// Flags in the next block whether this one is free.
    fn mark_after(&mut self, block: BlockRef, units: usize, free: bool) {
        let end = offset(block) + units;
        let number = block >> SEGMENT_SHIFT;
        if end == SEGMENT_UNITS || self.fresh.is_some_and(|(n, next)| n == number && next == end) {
            return;
        }
        let after = block + units as u32;
        self.set_header(after, self.header(after).with_prev_free(free));
    }

    fn count(&mut self, block: BlockRef, units: isize) {
        self.live_units = self.live_units.wrapping_add_signed(units);
        let slot = &mut self.segments[(block >> SEGMENT_SHIFT) as usize];
        self.loose -= u32::from(is_loose(slot.live));
        slot.live = slot.live.wrapping_add_signed(units as i32);
        self.loose += u32::from(is_loose(slot.live));
    }

    // --- words

    fn header(&self, block: BlockRef) -> Header {
        // SAFETY: blocks are 8-byte aligned and begin with their header.
        Header(unsafe { self.at(block).as_ptr().cast::<u64>().read() })
    }

    fn set_header(&mut self, block: BlockRef, header: Header) {
        // SAFETY: as in `header`, and the arena is borrowed mutably.
        unsafe { self.at(block).as_ptr().cast::<u64>().write(header.0) }
    }

    /// The next hole in the free list. It is stored after the hole's header.
    fn next(&self, hole: BlockRef) -> BlockRef {
        // SAFETY: a hole has at least two words, and `link` has written this half of the second.
        unsafe { self.at(hole).as_ptr().cast::<u32>().add(2).read() }
    }

    fn set_next(&mut self, hole: BlockRef, next: BlockRef) {
        // SAFETY: as in `next`, and the arena is borrowed mutably.
        unsafe { self.at(hole).as_ptr().cast::<u32>().add(2).write(next) }
    }

    /// Repeats the size in the last four bytes of a hole, where the next block finds it. In the smallest holes, they
    /// share a word with [`Arena::next`].
    fn set_tail(&mut self, hole: BlockRef, units: usize) {
        // SAFETY: the hole has `units` units, and the arena is borrowed mutably.
        unsafe { self.at(hole).as_ptr().cast::<u32>().add(units * 2 - 1).write(units as u32) }
    }

    fn hole_before(&self, block: BlockRef) -> usize {
        // SAFETY: the caller has seen the mark that the block before is a hole, so its tail is there.
        unsafe { self.at(block).as_ptr().cast::<u32>().sub(1).read() as usize }
    }
}

impl Drop for Arena {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Whether a segment with this many live units is in use, and at least an eighth of it is free.
fn is_loose(live: u32) -> bool {
    (1..=SEGMENT_UNITS / 8 * 7).contains(&(live as usize))
}

/// Whether a block can be cut from `left` units. A single remaining unit would be too small for a hole.
fn fits(left: usize, units: usize) -> bool {
    left == units || left > units + 1
}

/// Bytes of the pages that the first `units` of a segment touch.
fn touched(units: usize) -> usize {
    (units * UNIT).next_multiple_of(PAGE_BYTES)
}

fn offset(block: BlockRef) -> usize {
    block as usize & (SEGMENT_UNITS - 1)
}

fn large_layout(units: usize) -> std::alloc::Layout {
    std::alloc::Layout::from_size_align(units * UNIT, UNIT).expect("the size of a record fits an isize")
}

/// The free list for holes of this size.
fn bin_of(units: usize) -> usize {
    if units < 64 {
        return units;
    }
    let log = units.ilog2() as usize;
    64 + (log - 6) * 8 + ((units >> (log - 3)) & 7)
}

/// The first free list in which every hole has at least this size.
fn bin_above(units: usize) -> usize {
    if units < 64 {
        return units;
    }
    let step = 1 << (units.ilog2() - 3);
    bin_of(units + step - 1)
}

#[cfg(test)]
mod tests {
    use super::super::header::BlockKind;
    use super::*;
    use proptest::prelude::*;

    /// Writes a record of exactly `units` units, filled with `name`.
    fn fill(arena: &mut Arena, block: BlockRef, units: usize, name: u8) {
        let marked = arena.header(block).prev_free();
        let bytes = units * UNIT - 8;
        let (key, value) = if bytes <= 254 { (bytes, 0) } else { (8, bytes - 8) };
        let header = Header::record(BlockKind::Bytes, 0, key, value.min(2047), false).with_prev_free(marked);
        arena.set_header(block, header);
        // SAFETY: the block has `units` units and its header is one of them.
        unsafe { arena.at(block).as_ptr().add(8).write_bytes(name, bytes) };
        assert_eq!(record::units(arena.at(block)), units);
    }

    fn check(arena: &Arena, block: BlockRef, units: usize, name: u8) {
        // SAFETY: as in `fill`.
        let bytes = unsafe { std::slice::from_raw_parts(arena.at(block).as_ptr().add(8), units * UNIT - 8) };
        assert!(bytes.iter().all(|&b| b == name), "block {block} of {units} units lost its bytes");
    }

    #[test]
    fn holes_are_at_least_as_large_as_their_bin() {
        for units in (UNITS_MIN..SEGMENT_UNITS).step_by(if cfg!(miri) { 131 } else { 1 }) {
            assert!(bin_of(units) < BINS);
            assert!(bin_above(units) >= bin_of(units));
            if bin_above(units) < BINS {
                let smallest = (UNITS_MIN..SEGMENT_UNITS).find(|&u| bin_of(u) == bin_above(units));
                assert!(smallest.is_none_or(|s| s >= units), "{units}");
            }
        }
    }

    #[test]
    fn freed_neighbours_merge_and_the_segment_is_released() {
        let mut arena = Arena::new(Arc::default());
        let blocks: Vec<BlockRef> = (0..50).map(|_| arena.grow(11)).collect();
        for &block in &blocks {
            fill(&mut arena, block, 11, 1);
        }
        assert_eq!((arena.footprint(), arena.live_bytes()), (2 * PAGE_BYTES, 50 * 88));
        for &block in blocks.iter().step_by(2).chain(blocks.iter().skip(1).step_by(2)) {
            arena.free(block, 11);
        }
        assert_eq!((arena.footprint(), arena.live_bytes()), (0, 0));
    }

    #[test]
    #[cfg_attr(miri, ignore = "too slow")]
    fn an_arena_with_more_segments_than_are_compared_releases_its_holes() {
        let mut arena = Arena::new(Arc::default());
        let blocks: Vec<BlockRef> = (0..COMPARED_MAX * 10 * 32).map(|_| arena.grow(32)).collect();
        for &block in &blocks {
            fill(&mut arena, block, 32, 1);
        }
        blocks[blocks.len() / 2..].iter().step_by(2).for_each(|&block| arena.free(block, 32));
        assert!(arena.is_sparse());
        while arena.is_sparse() {
            assert!(arena.evacuate(|arena, _, to| check(arena, to, 32, 1)));
        }
        assert!(arena.footprint() < arena.live_bytes() / 14 * 15);
    }

    #[test]
    fn a_large_block_has_memory_of_its_own() {
        let mut arena = Arena::new(Arc::default());
        let block = arena.grow(UNITS_MAX_SHARED + 1);
        assert_eq!(arena.footprint(), (UNITS_MAX_SHARED + 1) * UNIT);
        arena.free(block, UNITS_MAX_SHARED + 1);
        assert_eq!(arena.footprint(), 0);
    }

    #[derive(Clone, Debug)]
    enum ArenaStep {
        Alloc(usize),
        Free(usize),
        Evacuate,
        Gather,
    }

    fn steps() -> impl Strategy<Value = Vec<ArenaStep>> {
        let step = prop_oneof![
            5 => (2usize..120).prop_map(ArenaStep::Alloc),
            4 => any::<usize>().prop_map(ArenaStep::Free),
            1 => Just(ArenaStep::Evacuate),
            1 => Just(ArenaStep::Gather),
        ];
        prop::collection::vec(step, 1..if cfg!(miri) { 60 } else { 2000 })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(if cfg!(miri) { 3 } else { 64 }))]
        /// The model is a list of (block, units, name) whose bytes must survive all operations.
        #[test]
        fn blocks_keep_their_bytes(steps in steps()) {
            let mut arena = Arena::new(Arc::default());
            let mut live: Vec<(BlockRef, usize, u8)> = Vec::new();
            for (name, step) in steps.into_iter().enumerate() {
                let one = live.get(name % live.len().max(1)).map(|one| (one.2, arena.hint_for(one.0, 7)));
                match step {
                    ArenaStep::Alloc(units) => {
                        let block = arena.alloc_or_grow(units);
                        fill(&mut arena, block, units, name as u8);
                        live.push((block, units, name as u8));
                    }
                    ArenaStep::Free(which) if !live.is_empty() => {
                        let (block, units, name) = live.swap_remove(which % live.len());
                        check(&arena, block, units, name);
                        arena.free(block, units);
                    }
                    ArenaStep::Free(_) => {}
                    ArenaStep::Gather => {
                        arena.compact(|_, from, to| {
                            live.iter_mut().find(|l| l.0 == from).expect("only live blocks move").0 = to;
                        });
                    }
                    ArenaStep::Evacuate => {
                        arena.evacuate(|_, from, to| {
                            live.iter_mut().find(|l| l.0 == from).expect("only live blocks move").0 = to;
                        });
                    }
                }
                let units: usize = live.iter().map(|l| l.1).sum();
                prop_assert_eq!(arena.live_bytes(), units * UNIT);
                prop_assert_eq!(arena.loose as usize, arena.segments.iter().filter(|it| is_loose(it.live)).count());
                // A hint may become invalid too early, but must never lead to another block.
                if let Some((name, at)) = one.and_then(|(name, hint)| Some((name, arena.resolve_hint(hint, 7)?))) {
                    prop_assert!(live.iter().any(|one| one.2 == name && arena.at(one.0) == at));
                }
            }
            for (block, units, name) in live {
                check(&arena, block, units, name);
                arena.free(block, units);
            }
            prop_assert_eq!(arena.footprint(), 0);
        }
    }
}
