//! The hash table of one slot: from a key's hash to the reference of its record.
//!
//! A line has 64 bytes: ten 16-bit fingerprints, ten references, and the number of keys that overflowed to later lines.
//! So a look-up usually touches one line and one record.
//!
//! A leaf is an array of lines that grows by an eighth to a quarter. If it needed more than `LINES_MAX` lines, it
//! splits in two by the low bits of the hash (extendible hashing, Fagin et al. 1979). So growing takes microseconds
//! even if very many keys share a hash tag. A slot with up to three keys needs no line: see `inline_refs`.
//!
//! Bits 42..64 of a hash choose the line (by multiplication, so the number of lines need not be a power of two). Bits
//! 44..60 are the fingerprint, and the low bits choose the leaf.

use super::arena::BlockRef;
use super::fingerprints;
use super::line_allocator::{LINE_BYTES, LineAllocator, LineRun, RUN_MAX};
use super::prefetch_hints::{self, LineHint, SCAN_LINE_BITS};
use inline_refs::{INLINE_MAX, InlineRefs};
pub use scan_position::SlotScanPosition;
use std::ptr::NonNull;

mod inline_refs;
mod scan_position;

/// Keys per line.
const WAYS: usize = 10;

/// The most samples from one line. More would save cache misses, but keys of one slot may be alike.
pub const LINE_SAMPLES: usize = 4;
const _: () = assert!(INLINE_MAX <= LINE_SAMPLES);

/// The size at which a leaf splits, in lines.
const LINES_MAX: u32 = 128;

/// The most low bits that choose a leaf. Beyond this depth, leaves grow to [`RUN_MAX`] lines instead. So a slot can
/// hold 75 million keys.
const DEPTH_MAX: u8 = 16;

#[repr(C, align(64))]
struct TableLine {
    fingerprints: [u16; WAYS],
    refs: [BlockRef; WAYS],
    /// The number of keys that probed this line while it was full, and are stored in later lines.
    overflow: u32,
}

impl TableLine {
    /// A bit for each place with a key.
    #[inline]
    fn used_ways(&self) -> u32 {
        !fingerprints::matches(&self.fingerprints, 0) & ((1 << WAYS) - 1)
    }
}

/// The position of a key, valid until the table changes.
#[derive(Clone, Copy, Debug)]
pub struct TablePosition {
    leaf: u32,
    line: u32,
    way: u8,
}

/// The short hash by which eviction queues and the timing wheel find a record again: the top 9 bits of the hash, then
/// its low 15 bits.
///
/// The top 9 bits identify a line of a table with one leaf. Larger tables need all 24 bits.
pub fn short_hash(hash: u64) -> u32 {
    ((hash >> 55) as u32) << 23 | ((hash & 0x7FFF) as u32) << 8
}

/// Whether the first `bits` bits of the short hash are `prefix`.
pub fn matches_short_hash(hash: u64, prefix: u32, bits: u8) -> bool {
    short_hash(hash) >> (32 - bits) == prefix
}

#[derive(Default)]
pub struct SlotTable {
    root: Root,
}

/// Takes sixteen bytes, because the mark of a leaf distinguishes the variants. An empty table is `Inline`.
enum Root {
    Inline(InlineRefs),
    Leaf(Leaf),
    Tree(Box<Tree>),
}

impl Default for Root {
    fn default() -> Root {
        Root::Inline(InlineRefs::default())
    }
}

/// The size of a table without its lines.
pub const TABLE_BYTES: usize = size_of::<SlotTable>();

const _: () = assert!(TABLE_BYTES == 16);

struct Tree {
    /// The number of low hash bits that index `directory`.
    depth: u8,
    directory: Vec<u32>,
    leaves: Vec<(Leaf, u8)>,
}

/// The order of the fields puts the mark into the last byte. The other fifteen bytes are free for the other variants.
#[repr(C)]
struct Leaf {
    lines: NonNull<TableLine>,
    run: LineRun,
    keys: u16,
    count: u8,
    mark: LeafMark,
}

/// The compiler uses its other values for the other variants of [`Root`].
#[repr(u8)]
enum LeafMark {
    Leaf = 0,
}

const _: () = assert!(RUN_MAX as usize * WAYS <= u16::MAX as usize && size_of::<TableLine>() == LINE_BYTES);
const _: () = assert!(RUN_MAX <= u8::MAX as u32);

// SAFETY: a leaf owns its lines.
unsafe impl Send for Leaf {}

impl SlotTable {
    pub const EMPTY: &SlotTable = &SlotTable { root: Root::Inline(InlineRefs::EMPTY) };

    /// The number of keys.
    pub fn len(&self) -> usize {
        match &self.root {
            Root::Inline(inline) => inline.len(),
            Root::Leaf(leaf) => leaf.keys as usize,
            Root::Tree(tree) => tree.leaves.iter().map(|(leaf, _)| leaf.keys as usize).sum(),
        }
    }

    pub fn is_empty(&self) -> bool {
        match &self.root {
            Root::Tree(tree) => tree.leaves.iter().all(|(leaf, _)| leaf.keys == 0),
            _ => self.len() == 0,
        }
    }

    /// Whether the table has split, so that nine hash bits no longer identify a line.
    pub fn is_wide(&self) -> bool {
        matches!(self.root, Root::Tree(_))
    }

    /// Finds the key with this hash that `is_it` accepts.
    #[inline]
    pub fn find(&self, hash: u64, is_it: impl FnMut(BlockRef) -> bool) -> Option<(TablePosition, BlockRef)> {
        let Some((number, leaf)) = self.leaf_of(hash) else {
            let Root::Inline(inline) = &self.root else { return None };
            return inline.find(hash, is_it).map(|(way, found)| (TablePosition { leaf: 0, line: 0, way }, found));
        };
        leaf.find(hash, is_it).map(|(line, way, found)| (TablePosition { leaf: number, line, way }, found))
    }

    /// Like [`SlotTable::find`], but returns what `pick` returns for the accepted record.
    #[inline(always)]
    pub fn pick<T>(&self, hash: u64, mut pick: impl FnMut(BlockRef) -> Option<T>) -> Option<T> {
        let mut picked = None;
        let is_it = |found| {
            picked = pick(found);
            picked.is_some()
        };
        match &self.root {
            Root::Leaf(leaf) => _ = leaf.find(hash, is_it),
            _ => _ = self.find(hash, is_it),
        }
        picked
    }

    /// The prefetch hint for this table.
    #[inline]
    pub fn line_hint(&self) -> LineHint {
        match &self.root {
            Root::Inline(_) => LineHint::NONE,
            Root::Leaf(leaf) => LineHint::new(leaf.lines.as_ptr().cast(), leaf.count),
            Root::Tree(_) => LineHint::MULTIPLE,
        }
    }

    /// Prefetches the line of a hash.
    #[inline]
    pub fn prefetch_line(&self, hash: u64) {
        if let Some((_, leaf)) = self.leaf_of(hash) {
            prefetch(leaf.line_ptr(leaf.preferred_line(hash)).cast());
        }
    }

    /// The reference that is probably that of this hash. One in some thousand belongs to another key with the same
    /// fingerprint.
    #[inline(always)]
    pub fn likely(&self, hash: u64) -> Option<BlockRef> {
        self.pick(hash, Some)
    }

    /// Changes the reference at a position.
    pub fn set(&mut self, at: TablePosition, to: BlockRef) {
        if let Root::Inline(inline) = &mut self.root {
            return inline.set(at.way, to);
        }
        let leaf = self.leaf_mut(at.leaf);
        leaf.line_mut(at.line).refs[at.way as usize] = to;
    }

    /// Adds a key, which must not exist. `hash_of` returns the hashes of keys that move to make room.
    pub fn insert(&mut self, hash: u64, new: BlockRef, lines: &mut LineAllocator, hash_of: &dyn Fn(BlockRef) -> u64) {
        if let Root::Inline(inline) = &mut self.root {
            if inline.insert(hash, new) {
                return;
            }
            let mut leaf = Leaf::new(1, lines);
            inline.each(|found| leaf.insert(hash_of(found), found));
            self.root = Root::Leaf(leaf);
        }
        loop {
            let (number, leaf) = self.leaf_of(hash).expect("the root has a leaf");
            if u32::from(leaf.keys) < capacity(leaf.lines()) {
                return self.leaf_mut(number).insert(hash, new);
            }
            let next = grown(leaf.lines(), lines);
            if next <= LINES_MAX || self.depth_of(number) >= DEPTH_MAX {
                self.leaf_mut(number).resize(next, lines, hash_of);
            } else {
                self.split(number, lines, hash_of);
            }
        }
    }

    /// The number of lines that the table must allocate before it can take another key with this hash; `None` if it has
    /// room.
    #[inline]
    pub fn wants(&self, hash: u64, lines: &LineAllocator) -> Option<u32> {
        let Some((_, leaf)) = self.leaf_of(hash) else { return (self.len() == INLINE_MAX).then_some(1) };
        (u32::from(leaf.keys) >= capacity(leaf.lines())).then(|| grown(leaf.lines(), lines).min(RUN_MAX))
    }

    /// Removes the key at a position.
    pub fn remove(
        &mut self,
        at: TablePosition,
        hash: u64,
        lines: &mut LineAllocator,
        hash_of: &dyn Fn(BlockRef) -> u64,
    ) {
        if let Root::Inline(inline) = &mut self.root {
            return inline.remove(at.way);
        }
        let leaf = self.leaf_mut(at.leaf);
        leaf.remove(at.line, at.way, hash);
        let keys = u32::from(leaf.keys);
        if leaf.count > 1 && keys > 0 && keys < capacity(leaf.lines()) / 3 {
            leaf.resize(fitting(keys + keys / 8), lines, hash_of);
        } else if keys < INLINE_MAX as u32 {
            self.shrink_to_inline(lines, hash_of);
        }
    }

    /// Frees the lines if so few keys are left that they fit the table itself. The limit is one lower than when
    /// growing, so that a key that is set and deleted again and again causes no allocations.
    ///
    /// A table that has split must be empty. Otherwise keys of later leaves could end up behind the cursor of a walk.
    fn shrink_to_inline(&mut self, lines: &mut LineAllocator, hash_of: &dyn Fn(BlockRef) -> u64) {
        if self.is_empty() || !self.is_wide() && self.len() < INLINE_MAX {
            let mut inline = InlineRefs::default();
            self.each(|found| _ = inline.insert(hash_of(found), found));
            self.clear(lines);
            self.root = Root::Inline(inline);
        }
    }

    /// The table's runs of lines, so that they can be moved. The caller must call [`SlotTable::moved`] afterwards.
    pub fn runs(&mut self) -> impl Iterator<Item = (&mut LineRun, u32)> {
        self.leaves_mut().map(|leaf| {
            let lines = leaf.lines();
            (&mut leaf.run, lines)
        })
    }

    /// Updates the addresses after the runs moved.
    pub fn moved(&mut self, lines: &LineAllocator) {
        self.leaves_mut().for_each(|leaf| leaf.lines = lines.at(leaf.run).cast());
    }

    fn leaves_mut(&mut self) -> impl Iterator<Item = &mut Leaf> {
        let (one, many) = match &mut self.root {
            Root::Inline(_) => (None, None),
            Root::Leaf(leaf) => (Some(leaf), None),
            Root::Tree(tree) => (None, Some(tree.leaves.iter_mut().map(|(leaf, _)| leaf))),
        };
        one.into_iter().chain(many.into_iter().flatten())
    }

    /// Frees the lines. The records remain the caller's.
    pub fn clear(&mut self, lines: &mut LineAllocator) {
        match std::mem::take(&mut self.root) {
            Root::Inline(_) => {}
            Root::Leaf(leaf) => leaf.give(lines),
            Root::Tree(tree) => tree.leaves.into_iter().for_each(|(leaf, _)| leaf.give(lines)),
        }
    }

    /// Visits every reference.
    pub fn each(&self, mut each: impl FnMut(BlockRef)) {
        match &self.root {
            Root::Inline(inline) => inline.each(each),
            Root::Leaf(leaf) => leaf.each(&mut each),
            Root::Tree(tree) => tree.leaves.iter().for_each(|(leaf, _)| leaf.each(&mut each)),
        }
    }

    /// Visits every reference whose key may have a [short hash](short_hash) that begins with these `bits` (9 or 24)
    /// bits.
    ///
    /// A table that has split ignores prefixes of 9 bits, since its records were indexed with 24 bits by then.
    pub fn each_with_short_hash(&self, prefix: u32, bits: u8, mut each: impl FnMut(BlockRef)) {
        let top = if bits == 9 { prefix } else { prefix >> 15 };
        let mut visit = |leaf: &Leaf| leaf.each_in((top as u64) << 55, (top as u64 + 1) << 55, top, &mut each);
        match &self.root {
            Root::Inline(inline) => inline.each_with_top_bits(u64::from(top) << 55, each),
            Root::Leaf(leaf) => visit(leaf),
            Root::Tree(_) if bits == 9 => {}
            Root::Tree(tree) => {
                // A short hash has 15 low bits. At depth 16 two leaves share them, so both are visited.
                let low = prefix & 0x7FFF;
                let step = 1 << tree.depth.min(15);
                let mut index = (low & (step - 1)) as usize;
                let mut last = None;
                while index < tree.directory.len() {
                    let number = tree.directory[index];
                    if last != Some(number) {
                        visit(&tree.leaves[number as usize].0);
                    }
                    last = Some(number);
                    index += step as usize;
                }
            }
        }
    }

    /// Prefetches the line that a short hash leads to.
    pub fn prefetch_short_hash(&self, prefix: u32, bits: u8) {
        prefetch_hints::prefetch_each([self.short_hash_address(prefix, bits)]);
    }

    /// The address of the line that a short hash leads to; 0 if there is none.
    pub fn short_hash_address(&self, prefix: u32, bits: u8) -> usize {
        let top = if bits == 9 { prefix } else { prefix >> 15 };
        let leaf = match &self.root {
            Root::Inline(_) => return 0,
            Root::Leaf(leaf) => leaf,
            Root::Tree(_) if bits == 9 => return 0,
            Root::Tree(tree) => {
                let index = (prefix & 0x7FFF) as usize & (tree.directory.len() - 1);
                &tree.leaves[tree.directory[index] as usize].0
            }
        };
        leaf.line_ptr(leaf.preferred_line((top as u64) << 55)).addr()
    }

    /// Visits the keys of one line in `SCAN` order. Returns the position of the next line, or `None` at the end.
    pub fn scan(
        &self,
        from: SlotScanPosition,
        hash_of: &dyn Fn(BlockRef) -> u64,
        mut each: impl FnMut(BlockRef),
    ) -> Option<SlotScanPosition> {
        let Some((number, leaf)) = self.leaf_of(from.leaf()) else {
            self.each(each);
            return None;
        };
        let top = (from.0 & ((1 << SCAN_LINE_BITS) - 1)) << (64 - SCAN_LINE_BITS);
        let preferred_line = leaf.preferred_line(top);
        let is_inside_line = top > 0 && leaf.preferred_line(top - (1 << (64 - SCAN_LINE_BITS))) == preferred_line;
        leaf.each_preferring(preferred_line, hash_of, &mut |found| {
            if !is_inside_line || !from.is_after(hash_of(found)) {
                each(found);
            }
        });
        if preferred_line + 1 < leaf.lines() {
            // The first position that belongs to the next line.
            let next = ((preferred_line as u64 + 1) << SCAN_LINE_BITS).div_ceil(u64::from(leaf.count));
            return Some(SlotScanPosition(from.0 >> SCAN_LINE_BITS << SCAN_LINE_BITS | next));
        }
        from.next_leaf(self.depth_of(number))
    }

    /// Visits all keys of the leaf at a position, including those before the position. Returns the position of the next
    /// leaf, or `None` at the end.
    pub fn each_in_leaf(&self, at: SlotScanPosition, mut each: impl FnMut(BlockRef)) -> Option<SlotScanPosition> {
        let Some((number, leaf)) = self.leaf_of(at.leaf()) else {
            self.each(each);
            return None;
        };
        leaf.each(&mut each);
        at.next_leaf(self.depth_of(number))
    }

    /// A reference chosen by a random number; `None` if that hits an empty place.
    pub fn sample(&self, random: u64) -> Option<BlockRef> {
        let Some((_, leaf)) = self.leaf_of(random) else {
            let Root::Inline(inline) = &self.root else { return None };
            return inline.sample(random);
        };
        let line = leaf.line(leaf.preferred_line(random));
        let way = (random >> 16) as usize % WAYS;
        (line.fingerprints[way] != 0).then_some(line.refs[way])
    }

    /// Visits up to [`LINE_SAMPLES`] references of the line that [`SlotTable::prefetch_line`] fetches for a random number.
    #[inline]
    pub fn sample_line(&self, random: u64, mut each: impl FnMut(BlockRef)) {
        let Some((_, leaf)) = self.leaf_of(random) else { return self.each(each) };
        let line = leaf.line(leaf.preferred_line(random));
        let first = (random >> 16) as u16 as usize % WAYS;
        // Empty places count, so that every key has the same chance.
        let places = ((1 << LINE_SAMPLES) - 1) << first;
        let mut ways = line.used_ways() & (places | places >> WAYS);
        while ways != 0 {
            each(line.refs[ways.trailing_zeros() as usize]);
            ways &= ways - 1;
        }
    }

    // --- leaves

    #[inline]
    fn leaf_of(&self, hash: u64) -> Option<(u32, &Leaf)> {
        match &self.root {
            Root::Inline(_) => None,
            Root::Leaf(leaf) => Some((0, leaf)),
            Root::Tree(tree) => {
                let number = tree.directory[hash as usize & (tree.directory.len() - 1)];
                Some((number, &tree.leaves[number as usize].0))
            }
        }
    }

    fn leaf_mut(&mut self, number: u32) -> &mut Leaf {
        match &mut self.root {
            Root::Inline(_) => unreachable!("inline keys are handled before"),
            Root::Leaf(leaf) => leaf,
            Root::Tree(tree) => &mut tree.leaves[number as usize].0,
        }
    }

    fn depth_of(&self, number: u32) -> u8 {
        match &self.root {
            Root::Tree(tree) => tree.leaves[number as usize].1,
            _ => 0,
        }
    }

    /// Splits a leaf by the next low bit of the hashes.
    fn split(&mut self, number: u32, lines: &mut LineAllocator, hash_of: &dyn Fn(BlockRef) -> u64) {
        if let Root::Leaf(_) = self.root {
            let Root::Leaf(leaf) = std::mem::take(&mut self.root) else { unreachable!() };
            let tree = Tree { depth: 0, directory: vec![0], leaves: vec![(leaf, 0)] };
            self.root = Root::Tree(Box::new(tree));
        }
        let Root::Tree(tree) = &mut self.root else { unreachable!("just made") };
        let depth = tree.leaves[number as usize].1;
        if depth == tree.depth {
            tree.directory.extend_from_within(..);
            tree.depth += 1;
        }
        let full = &tree.leaves[number as usize].0;
        let half = fitting(u32::from(full.keys) / 2 + u32::from(full.keys) / 16);
        let (mut zero, mut one) = (Leaf::new(half, lines), Leaf::new(half, lines));
        full.each(&mut |found| {
            let hash = hash_of(found);
            let side = if hash >> depth & 1 == 0 { &mut zero } else { &mut one };
            if u32::from(side.keys) >= capacity(side.lines()) {
                side.resize(larger(side.lines()), lines, hash_of);
            }
            side.insert(hash, found);
        });
        let (old, _) = std::mem::replace(&mut tree.leaves[number as usize], (zero, depth + 1));
        old.give(lines);
        let sibling = tree.leaves.len() as u32;
        tree.leaves.push((one, depth + 1));
        for (index, entry) in tree.directory.iter_mut().enumerate() {
            if *entry == number && index >> depth & 1 == 1 {
                *entry = sibling;
            }
        }
    }
}

impl Leaf {
    fn new(count: u32, lines: &mut LineAllocator) -> Leaf {
        assert!(count <= RUN_MAX, "a slot holds at most 75 million keys");
        let run = lines.take(count);
        let first = lines.at(run);
        // SAFETY: the run has `count` lines, and all-zero bytes are empty ones.
        unsafe { first.as_ptr().write_bytes(0, count as usize * LINE_BYTES) };
        Leaf { lines: first.cast(), run, keys: 0, count: count as u8, mark: LeafMark::Leaf }
    }

    fn give(self, lines: &mut LineAllocator) {
        lines.give(self.run, self.lines());
    }

    fn lines(&self) -> u32 {
        u32::from(self.count)
    }

    /// The preferred line of a hash.
    #[inline]
    fn preferred_line(&self, hash: u64) -> u32 {
        prefetch_hints::preferred_line(hash, self.count)
    }

    #[inline]
    fn line_ptr(&self, index: u32) -> *mut TableLine {
        debug_assert!(index < self.lines());
        // SAFETY: indices are below `count`, the number of lines allocated.
        unsafe { self.lines.as_ptr().add(index as usize) }
    }

    #[inline]
    fn line(&self, index: u32) -> &TableLine {
        // SAFETY: the leaf owns the lines, all of which are initialized.
        unsafe { &*self.line_ptr(index) }
    }

    fn line_mut(&mut self, index: u32) -> &mut TableLine {
        // SAFETY: as in `line`, and the leaf is borrowed mutably.
        unsafe { &mut *self.line_ptr(index) }
    }

    fn after(&self, index: u32) -> u32 {
        if index + 1 == self.lines() { 0 } else { index + 1 }
    }

    #[inline(always)]
    fn find(&self, hash: u64, mut is_it: impl FnMut(BlockRef) -> bool) -> Option<(u32, u8, BlockRef)> {
        let fingerprint = fingerprint_of(hash);
        let preferred_line = self.preferred_line(hash);
        let mut index = preferred_line;
        loop {
            let line = self.line(index);
            let mut bits = fingerprints::matches(&line.fingerprints, fingerprint);
            while bits != 0 {
                let way = bits.trailing_zeros();
                let found = line.refs[way as usize];
                if is_it(found) {
                    return Some((index, way as u8, found));
                }
                bits &= bits - 1;
            }
            if line.overflow == 0 {
                return None;
            }
            index = self.after(index);
            if index == preferred_line {
                return None;
            }
        }
    }

    /// Adds a key. The leaf must have a free place.
    fn insert(&mut self, hash: u64, new: BlockRef) {
        let mut index = self.preferred_line(hash);
        loop {
            let line = self.line_mut(index);
            let free = fingerprints::matches(&line.fingerprints, 0);
            if free != 0 {
                let way = free.trailing_zeros() as usize;
                line.fingerprints[way] = fingerprint_of(hash);
                line.refs[way] = new;
                self.keys += 1;
                return;
            }
            line.overflow += 1;
            index = self.after(index);
        }
    }

    fn remove(&mut self, at: u32, way: u8, hash: u64) {
        let mut index = self.preferred_line(hash);
        while index != at {
            self.line_mut(index).overflow -= 1;
            index = self.after(index);
        }
        self.line_mut(at).fingerprints[way as usize] = 0;
        self.keys -= 1;
    }

    fn resize(&mut self, count: u32, lines: &mut LineAllocator, hash_of: &dyn Fn(BlockRef) -> u64) {
        let mut resized = Leaf::new(count, lines);
        self.each(&mut |found| resized.insert(hash_of(found), found));
        std::mem::replace(self, resized).give(lines);
    }

    fn each(&self, each: &mut dyn FnMut(BlockRef)) {
        for index in 0..self.lines() {
            let line = self.line(index);
            for way in 0..WAYS {
                if line.fingerprints[way] != 0 {
                    each(line.refs[way]);
                }
            }
        }
    }

    /// Visits keys whose hash may lie in `from..to`. `top` are the nine top bits that these hashes share.
    fn each_in(&self, from: u64, to: u64, top: u32, each: &mut dyn FnMut(BlockRef)) {
        let last = self.preferred_line(to.wrapping_sub(1));
        let mut index = self.preferred_line(from);
        let mut visited = 0;
        let mut beyond = false;
        loop {
            let line = self.line(index);
            // The top five bits of the fingerprint are the low five of `top`.
            let mut ways =
                fingerprints::masked_matches(&line.fingerprints, 31 << 11, (top << 11) as u16) & line.used_ways();
            while ways != 0 {
                each(line.refs[ways.trailing_zeros() as usize]);
                ways &= ways - 1;
            }
            visited += 1;
            beyond |= index == last;
            if beyond && line.overflow == 0 || visited == self.lines() {
                return;
            }
            index = self.after(index);
        }
    }

    /// Visits the keys whose preferred line is `preferred_line`, wherever they are stored.
    fn each_preferring(&self, preferred_line: u32, hash_of: &dyn Fn(BlockRef) -> u64, each: &mut dyn FnMut(BlockRef)) {
        let mut index = preferred_line;
        loop {
            let line = self.line(index);
            for way in 0..WAYS {
                if line.fingerprints[way] != 0 && self.preferred_line(hash_of(line.refs[way])) == preferred_line {
                    each(line.refs[way]);
                }
            }
            index = self.after(index);
            if line.overflow == 0 || index == preferred_line {
                return;
            }
        }
    }
}

/// The fingerprint of a hash. It is never 0, which marks an empty place.
#[inline]
fn fingerprint_of(hash: u64) -> u16 {
    ((hash >> 44) as u16).max(1)
}

/// The number of keys that `lines` lines may hold: 31 of 32 places.
fn capacity(lines: u32) -> u32 {
    let places = lines * WAYS as u32;
    places - places.div_ceil(32)
}

/// The next larger size: one line more, later an eighth to a quarter more.
fn larger(lines: u32) -> u32 {
    if lines < 8 { lines + 1 } else { lines + (1 << (lines.ilog2() - 2)) }
}

/// The size after a full one. Each step hashes all keys again, so it is large while the table is known to fill it.
fn grown(lines: u32, allocator: &LineAllocator) -> u32 {
    larger(lines).max(allocator.expected_lines.min(4 * lines))
}

/// A size that nearly all tables will reach, if they get this many keys on average.
pub fn expected_lines(keys: u32) -> u32 {
    fitting(keys.saturating_sub(2 * keys.isqrt()).min(capacity(LINES_MAX)))
}

/// The smallest size that holds this many keys.
fn fitting(keys: u32) -> u32 {
    let mut lines = 1;
    while capacity(lines) < keys {
        lines = larger(lines);
    }
    lines
}

/// Prefetches a cache line.
#[inline]
pub fn prefetch(address: *const u8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: a prefetch of any address has no effect but on the cache.
    unsafe {
        std::arch::x86_64::_mm_prefetch(address.cast(), std::arch::x86_64::_MM_HINT_T0)
    };
    #[cfg(not(target_arch = "x86_64"))]
    let _ = address;
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    /// In these tests, a reference is the number of a key. This is the hash of that key.
    fn hash(key: BlockRef) -> u64 {
        super::super::hash::KeyHasher::seeded(7).hash(&key.to_le_bytes())
    }

    fn find(table: &SlotTable, key: BlockRef) -> Option<TablePosition> {
        table.find(hash(key), |found| found == key).map(|(at, _)| at)
    }

    fn filled(keys: std::ops::Range<BlockRef>) -> (SlotTable, LineAllocator) {
        let (mut table, mut lines) = (SlotTable::default(), LineAllocator::new(Default::default()));
        keys.for_each(|key| table.insert(hash(key), key, &mut lines, &hash));
        (table, lines)
    }

    #[test]
    fn a_line_is_a_cache_line() {
        assert_eq!(size_of::<TableLine>(), 64);
        assert_eq!(size_of::<SlotTable>(), 16);
    }

    #[test]
    fn keys_are_found_in_tables_of_any_size() {
        for size in [0, 1, 2, 3, 4, 9, 10, 11, 100, 1_200, 5_000, 40_000] {
            let (table, _lines) = filled(0..size);
            assert_eq!(table.len(), size as usize);
            assert!((0..size).all(|key| find(&table, key).is_some()), "{size}");
            assert!((size..size + 1_000).all(|key| find(&table, key).is_none()), "{size}");
        }
    }

    #[test]
    fn a_key_costs_about_eight_bytes() {
        for size in [61, 67, 122, 610, 20_000] {
            let bytes = filled(0..size).1.used_bytes() as f64 / size as f64;
            assert!(bytes < 9.7, "{size} keys: {bytes:.1} bytes each");
        }
    }

    #[test]
    fn few_keys_need_no_line() {
        let (mut table, mut lines) = filled(0..3);
        assert_eq!(lines.used_bytes(), 0);
        let remove = |table: &mut SlotTable, lines: &mut LineAllocator, key| {
            let at = find(table, key).expect("it is there");
            table.remove(at, hash(key), lines, &hash);
        };
        table.insert(hash(3), 3, &mut lines, &hash);
        assert_eq!(lines.used_bytes(), LINE_BYTES);
        remove(&mut table, &mut lines, 0);
        assert_eq!(lines.used_bytes(), LINE_BYTES);
        remove(&mut table, &mut lines, 2);
        assert_eq!((lines.used_bytes(), table.len()), (0, 2));
        assert!(find(&table, 1).is_some() && find(&table, 3).is_some());
        assert_eq!((0..1_000).filter_map(|random: u64| table.sample(random << 16)).max(), Some(3));
    }

    #[test]
    fn short_hashes_find_their_keys() {
        for size in [3, 5, 300, 30_000] {
            let (table, _lines) = filled(0..size);
            let bits = if table.is_wide() { 24 } else { 9 };
            for key in 0..size {
                let mut seen = 0;
                let mut found = false;
                table.each_with_short_hash(short_hash(hash(key)) >> (32 - bits), bits, |candidate| {
                    seen += 1;
                    found |= candidate == key;
                });
                assert!(found, "key {key} of {size}");
                assert!(seen < 24, "{seen} candidates for key {key} of {size}");
            }
            // Once the table has split, a 9-bit prefix finds nothing.
            let mut found = false;
            table.each_with_short_hash(short_hash(hash(0)) >> 23, 9, |candidate| found |= candidate == 0);
            assert_eq!(found, !table.is_wide());
        }
    }

    fn scan_all(table: &SlotTable) -> Vec<BlockRef> {
        let mut seen = Vec::new();
        let mut at = Some(SlotScanPosition(0));
        while let Some(from) = at {
            at = table.scan(from, &hash, |key| seen.push(key));
            assert!(at.is_none_or(|next| next > from), "a scan goes forward");
        }
        seen
    }

    #[test]
    fn a_scan_of_an_unchanged_table_sees_each_key_once() {
        for size in [0, 3, 90, 1_500, 20_000] {
            let (table, _lines) = filled(0..size);
            let mut seen = scan_all(&table);
            seen.sort_unstable();
            assert_eq!(seen, (0..size).collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_scan_sees_stable_keys_while_the_table_grows_and_shrinks() {
        let (mut table, mut lines) = filled(0..500);
        let mut seen = BTreeSet::new();
        let mut at = Some(SlotScanPosition(0));
        let mut next = 500;
        let mut grow = true;
        while let Some(from) = at {
            at = table.scan(from, &hash, |key| {
                seen.insert(key);
            });
            for _ in 0..200 {
                if grow {
                    table.insert(hash(next), next, &mut lines, &hash);
                    next += 1;
                } else if next > 500 {
                    next -= 1;
                    let at = find(&table, next).expect("still there");
                    table.remove(at, hash(next), &mut lines, &hash);
                }
            }
            grow = if next > 30_000 { false } else { grow || next <= 500 };
        }
        assert!((0..500).all(|key| seen.contains(&key)));
    }

    #[test]
    fn a_scan_sees_the_last_key_of_a_split_table_that_grows_again() {
        let (mut table, mut lines) = filled(0..1_500);
        // It is early in the second leaf, and the scan is in the middle of the first.
        let last = (0..1_500).find(|&key| hash(key) & 1 == 1 && hash(key) >> 62 == 0).unwrap();
        let mut at = Some(SlotScanPosition(1 << (SCAN_LINE_BITS - 1)));
        for key in (0..1_500).filter(|&key| key != last) {
            let position = find(&table, key).unwrap();
            table.remove(position, hash(key), &mut lines, &hash);
        }
        (1_500..1_510).for_each(|key| table.insert(hash(key), key, &mut lines, &hash));
        let mut seen = Vec::new();
        while let Some(from) = at {
            at = table.scan(from, &hash, |key| seen.push(key));
        }
        assert!(seen.contains(&last));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(if cfg!(miri) { 3 } else { 48 }))]
        #[test]
        fn a_table_behaves_as_a_set(steps in prop::collection::vec((any::<bool>(), 0u32..2_000), 0..if cfg!(miri) { 200 } else { 6_000 })) {
            let mut table = SlotTable::default();
            let mut lines = LineAllocator::new(Default::default());
            let mut model = BTreeSet::new();
            for (add, key) in steps {
                match (add, find(&table, key)) {
                    (true, None) => {
                        prop_assert!(model.insert(key));
                        table.insert(hash(key), key, &mut lines, &hash);
                    }
                    (false, Some(at)) => {
                        prop_assert!(model.remove(&key));
                        table.remove(at, hash(key), &mut lines, &hash);
                    }
                    (_, found) => prop_assert_eq!(found.is_some(), model.contains(&key)),
                }
                prop_assert_eq!(table.len(), model.len());
            }
            let mut all = Vec::new();
            table.each(|key| all.push(key));
            all.sort_unstable();
            if all.is_empty() {
                prop_assert_eq!(lines.used_bytes(), 0);
            }
            prop_assert_eq!(all, model.into_iter().collect::<Vec<_>>());
        }
    }
}
