//! Values in pieces: strings that are too long for one block, and too short for a buffer on the heap.
//!
//! ```text
//! record   header 8 | expiry, if any, 8 | key | first piece 4 | length 4 | tail of the value
//! piece    header 8, of which 4 refer to the previous piece | next piece 4 | bytes of the value
//! ```
//! The allocator cannot move buffers. With values of varying lengths, fragmentation would cost almost half as much
//! memory as the values themselves. Pieces are blocks of the arena, so they can move, and their memory can be compacted
//! and returned. All have the same size, so each fits the gap of any other. The rest of a value is inside its record.
//!
//! The upper 13 bits of the length are marks for compression.
//!
//! The list is doubly linked, because both neighbours must be updated when a piece moves. The first piece links back to
//! the record, or to [`NIL`] while there is no record yet.

use super::arena::{Arena, BlockRef, NIL, UNIT};
use super::header::{BlockKind, Header};
use super::record;
use super::table::prefetch;
use std::fmt;
use std::ops::Range;
use std::ptr::NonNull;

/// The longest value in pieces. Freeing it takes some tens of microseconds under the stripe's lock. Longer values have
/// a buffer, which the reaper frees.
pub const PIECES_MAX: usize = 256 * 1024;

/// The size of a piece in units: an eighth of a segment.
pub const PIECE_UNITS: usize = 128;

/// The size of a piece in bytes.
pub const PIECE_BYTES: usize = PIECE_UNITS * UNIT;

/// Bytes of a piece before its part of the value.
const PIECE_HEAD: usize = 8 + 4;

/// Bytes of the value in a piece.
pub const PIECE_LEN: usize = PIECE_BYTES - PIECE_HEAD;

/// Bytes before the tail of the value in a record: the first piece and the length.
pub(super) const RECORD_HEAD: usize = 4 + 4;

/// The bits of a record's length word that hold the length. The others are [marks](super::compressed_value).
pub(super) const LEN_BITS: u32 = 19;
pub(super) const LEN_MASK: u32 = (1 << LEN_BITS) - 1;

const _: () = assert!(PIECES_MAX <= LEN_MASK as usize);

/// Cache lines of a piece that are prefetched: all of them.
const LINES_AHEAD: usize = PIECE_BYTES / 64;

const _: () = assert!(RECORD_HEAD + PIECE_LEN < 1 << 11, "the tail of a value and its head fit a record");

/// The number of pieces for a value of `len` bytes. The remainder is stored in the record.
pub(super) fn count_for(len: usize) -> usize {
    len / PIECE_LEN
}

// --- the part in the record

/// Writes the part of the value that is stored in the record: the first piece, the total length and the tail.
///
/// # Safety
///
/// `to` must have room for them.
pub(super) unsafe fn write_parts(to: *mut u8, first: BlockRef, value: &[u8]) {
    let rest = &value[count_for(value.len()) * PIECE_LEN..];
    // SAFETY: the caller guarantees the room. The fields may be unaligned.
    unsafe {
        to.cast::<BlockRef>().write_unaligned(first);
        to.add(4).cast::<u32>().write_unaligned(value.len() as u32);
        to.add(RECORD_HEAD).copy_from_nonoverlapping(rest.as_ptr(), rest.len());
    }
}

/// The first piece of a record's value, or [`NIL`].
pub(super) fn first(record: NonNull<u8>) -> BlockRef {
    // SAFETY: a record of this shape holds it here.
    unsafe { parts(record).cast::<BlockRef>().read_unaligned() }
}

pub(super) fn set_first(record: NonNull<u8>, first: BlockRef) {
    // SAFETY: as in `first`; writers hold the stripe's lock.
    unsafe { parts(record).cast::<BlockRef>().write_unaligned(first) };
}

/// The length of the whole value.
pub(super) fn len(record: NonNull<u8>) -> usize {
    (len_word(record) & LEN_MASK) as usize
}

/// The marks of a value. A new one has none.
#[inline]
pub(super) fn marks(record: NonNull<u8>) -> u32 {
    len_word(record) >> LEN_BITS
}

pub(super) fn set_marks(record: NonNull<u8>, marks: u32) {
    set_len_word(record, len_word(record) & LEN_MASK | marks << LEN_BITS);
}

#[inline]
fn len_word(record: NonNull<u8>) -> u32 {
    // SAFETY: as in `first`.
    unsafe { parts(record).add(4).cast::<u32>().read_unaligned() }
}

fn set_len_word(record: NonNull<u8>, word: u32) {
    // SAFETY: as in `set_first`.
    unsafe { parts(record).add(4).cast::<u32>().write_unaligned(word) };
}

/// Detaches the pieces from a record, which keeps only the tail of its value and no marks. Returns the first piece or [`NIL`].
pub(super) fn take_chain(record: NonNull<u8>, arena: &Arena) -> BlockRef {
    let (first, rest) = (first(record), len(record) % PIECE_LEN);
    set_first(record, NIL);
    set_len_word(record, rest as u32);
    if first != NIL {
        set_before(arena.at(first), NIL);
    }
    first
}

#[inline]
fn parts(at: NonNull<u8>) -> *mut u8 {
    debug_assert_eq!(record::header(at).kind(), BlockKind::Pieces);
    record::value_start(at)
}

// --- the pieces

/// Writes a piece into a block of [`PIECE_UNITS`]. The flag for the previous block in the segment stays.
pub(super) fn write(at: NonNull<u8>, next: BlockRef, bytes: &[u8]) {
    record::set_header(at, Header::piece(NIL).with_prev_free(record::header(at).prev_free()));
    set_next(at, next);
    rewrite(at, bytes);
}

/// Writes the value's bytes of a piece, which must be [`PIECE_LEN`].
pub(super) fn rewrite(at: NonNull<u8>, bytes: &[u8]) {
    assert_eq!(bytes.len(), PIECE_LEN, "a piece is full");
    // SAFETY: the block has room for `PIECE_LEN` bytes after the head of a piece.
    unsafe { at.as_ptr().add(PIECE_HEAD).copy_from_nonoverlapping(bytes.as_ptr(), PIECE_LEN) };
}

/// The previous piece, the record, or [`NIL`].
pub(super) fn before(at: NonNull<u8>) -> BlockRef {
    record::header(at).piece_before()
}

pub(super) fn set_before(at: NonNull<u8>, before: BlockRef) {
    record::set_header(at, record::header(at).with_piece_before(before));
}

/// The next piece, or [`NIL`] after the last one.
pub(super) fn next(at: NonNull<u8>) -> BlockRef {
    debug_assert_eq!(record::header(at).kind(), BlockKind::Piece);
    // SAFETY: it follows the header of every piece.
    unsafe { at.as_ptr().add(8).cast::<BlockRef>().read() }
}

/// Like [`next`], and prefetches that piece. Otherwise, following the list would wait for memory at each step.
#[inline]
pub(super) fn next_prefetched(at: NonNull<u8>, arena: &Arena) -> BlockRef {
    let next = next(at);
    if next != NIL {
        let start = arena.at(next).as_ptr();
        (0..LINES_AHEAD).for_each(|line| prefetch(start.wrapping_add(line * 64)));
    }
    next
}

pub(super) fn set_next(at: NonNull<u8>, next: BlockRef) {
    // SAFETY: as in `next`; writers hold the stripe's lock.
    unsafe { at.as_ptr().add(8).cast::<BlockRef>().write(next) };
}

/// Updates the neighbours of a piece that moved to `to`. `head` is the first piece of the chain that is being built.
pub(super) fn follow(arena: &Arena, to: BlockRef, head: &mut BlockRef) {
    let at = arena.at(to);
    let (before, next) = (before(at), next(at));
    if next != NIL {
        set_before(arena.at(next), to);
    }
    if before == NIL {
        *head = to;
        return;
    }
    let before = arena.at(before);
    match record::header(before).kind() {
        BlockKind::Piece => set_next(before, to),
        _ => set_first(before, to),
    }
}

/// Updates the first piece after its record moved to `to`.
pub(super) fn relink_record(arena: &Arena, to: BlockRef) {
    let first = first(arena.at(to));
    if first != NIL {
        set_before(arena.at(first), to);
    }
}

// --- reading

/// A value in pieces, for reading.
#[derive(Clone, Copy)]
pub struct Pieces<'a> {
    record: NonNull<u8>,
    arena: &'a Arena,
}

impl<'a> Pieces<'a> {
    /// The caller must hold the stripe's lock for the lifetime of the result.
    pub(super) fn of(record: NonNull<u8>, arena: &'a Arena) -> Pieces<'a> {
        Pieces { record, arena }
    }

    /// The length of the value.
    #[expect(clippy::len_without_is_empty, reason = "empty values are never stored in pieces")]
    pub fn len(self) -> usize {
        len(self.record)
    }

    /// The value as a sequence of slices.
    pub fn slices(self) -> Slices<'a> {
        Slices { of: Some(self), next: first(self.record) }
    }

    /// The first of the slices, without prefetching the next.
    pub(super) fn first_slice(self) -> &'a [u8] {
        match first(self.record) {
            NIL => rest(self.record),
            piece => bytes_of(self.arena.at(piece)),
        }
    }

    /// Appends a range of the value, which must not exceed it.
    pub fn append_range(self, range: Range<usize>, to: &mut Vec<u8>) {
        assert!(range.start <= range.end && range.end <= self.len(), "{range:?} of a value of {} bytes", self.len());
        to.reserve(range.len());
        // The pieces before the range are passed without fetching their bytes.
        let skipped = range.start / PIECE_LEN;
        let mut start = skipped * PIECE_LEN;
        let piece = (0..skipped).fold(first(self.record), |piece, _| next(self.arena.at(piece)));
        if piece != NIL && range.end <= start + PIECE_LEN {
            return to.extend_from_slice(&bytes_of(self.arena.at(piece))[range.start - start..range.end - start]);
        }
        for slice in (Slices { of: Some(self), next: piece }) {
            let end = start + slice.len();
            if end > range.start {
                to.extend_from_slice(&slice[range.start.max(start) - start..range.end.min(end) - start]);
            }
            if end >= range.end {
                return;
            }
            start = end;
        }
    }

    /// Copies the value into one buffer.
    pub fn to_vec(self) -> Vec<u8> {
        let mut whole = Vec::new();
        self.append_range(0..self.len(), &mut whole);
        whole
    }
}

impl PartialEq for Pieces<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.to_vec() == other.to_vec()
    }
}

impl Eq for Pieces<'_> {}

impl fmt::Debug for Pieces<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes in pieces", self.len())
    }
}

/// See [`Pieces::slices`].
pub struct Slices<'a> {
    /// The value; `None` after its tail was returned.
    of: Option<Pieces<'a>>,
    next: BlockRef,
}

impl<'a> Iterator for Slices<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let of = self.of?;
        if self.next == NIL {
            self.of = None;
            return Some(rest(of.record));
        }
        let at = of.arena.at(self.next);
        self.next = next_prefetched(at, of.arena);
        Some(bytes_of(at))
    }
}

/// The part of the value in a piece.
fn bytes_of<'a>(at: NonNull<u8>) -> &'a [u8] {
    // SAFETY: a piece holds `PIECE_LEN` bytes, and stays as long as the stripe is borrowed.
    unsafe { std::slice::from_raw_parts(at.as_ptr().add(PIECE_HEAD), PIECE_LEN) }
}

/// The tail of the value, which is stored in the record.
fn rest<'a>(at: NonNull<u8>) -> &'a [u8] {
    let len = len(at) % PIECE_LEN;
    // SAFETY: the record has `len` bytes after the reference to the pieces and the length.
    unsafe { std::slice::from_raw_parts(parts(at).add(RECORD_HEAD), len) }
}

#[cfg(test)]
mod tests {
    use super::super::record::NewValue;
    use super::*;
    use proptest::prelude::*;
    use std::sync::Arc;

    /// Bytes that depend on their position and on `name`.
    fn bytes(len: usize, name: u8) -> Vec<u8> {
        (0..len).map(|at| (at / 7) as u8 ^ name).collect()
    }

    /// Writes a record after its pieces. `between` runs after each piece.
    fn put(arena: &mut Arena, value: &[u8], mut between: impl FnMut(&mut Arena, &mut BlockRef)) -> BlockRef {
        let mut placed = NewValue::Verbatim(value).place();
        let mut chain = NIL;
        for piece in placed.pieces().rchunks_exact(PIECE_LEN) {
            let block = arena.alloc_or_grow(PIECE_UNITS);
            write(arena.at(block), chain, piece);
            if chain != NIL {
                set_before(arena.at(chain), block);
            }
            chain = block;
            between(arena, &mut chain);
        }
        placed.set_chain(chain);
        let (shape, len) = (placed.shape, placed.len);
        let block = arena.alloc_or_grow(record::units_for(3, len, false));
        let at = arena.at(block);
        let header = Header::record(shape, 0, 3, len, false).with_prev_free(record::header(at).prev_free());
        record::write(at, header, 0, None, b"key", placed);
        if shape == BlockKind::Pieces {
            relink_record(arena, block);
        }
        block
    }

    fn free(arena: &mut Arena, block: BlockRef) {
        let at = arena.at(block);
        if record::header(at).kind() == BlockKind::Pieces {
            let mut piece = first(at);
            while piece != NIL {
                let next = next(arena.at(piece));
                arena.free(piece, PIECE_UNITS);
                piece = next;
            }
        }
        let units = record::units(at);
        arena.free(block, units);
    }

    fn read(arena: &Arena, block: BlockRef) -> Vec<u8> {
        let mut read = Vec::new();
        record::value(arena.at(block), arena).append_to(&mut read);
        read
    }

    #[test]
    fn ranges_match_the_whole_value() {
        let mut arena = Arena::new(Arc::default());
        for len in [2_001, 2 * PIECE_LEN, 2 * PIECE_LEN + 1, 5 * PIECE_LEN - 1] {
            let value = bytes(len, 9);
            let block = put(&mut arena, &value, |_, _| {});
            let record::ValueRef::Pieces(pieces) = record::value(arena.at(block), &arena) else {
                panic!("{len} bytes lie in pieces")
            };
            assert_eq!((pieces.len(), pieces.to_vec()), (len, value.clone()));
            let places = [0, 1, PIECE_LEN - 1, PIECE_LEN, PIECE_LEN + 1, 2 * PIECE_LEN - 1, 2_000, len - 1, len];
            for (start, end) in places.iter().flat_map(|&start| places.map(|end| (start, end))) {
                if start <= end && end <= len {
                    let mut part = vec![b'.'];
                    pieces.append_range(start..end, &mut part);
                    assert_eq!(part[1..], value[start..end], "{start}..{end} of {len}");
                }
            }
            free(&mut arena, block);
        }
        assert_eq!(arena.footprint(), 0);
    }

    #[derive(Clone, Debug)]
    enum PieceStep {
        Put(usize),
        Free(usize),
        Evacuate,
        Gather,
    }

    fn steps() -> impl Strategy<Value = Vec<PieceStep>> {
        let whole = (1usize..4, 0usize..3).prop_map(|(pieces, more)| pieces * PIECE_LEN + more - 1);
        let len = prop_oneof![4 => 21usize..800, 2 => 1_900usize..9_000, 1 => whole];
        let step = prop_oneof![
            5 => len.prop_map(PieceStep::Put),
            4 => any::<usize>().prop_map(PieceStep::Free),
            1 => Just(PieceStep::Evacuate),
            1 => Just(PieceStep::Gather),
        ];
        prop::collection::vec(step, 1..if cfg!(miri) { 50 } else { 1000 })
    }

    /// Moves blocks like a stripe. `live` replaces its tables.
    fn move_blocks(arena: &mut Arena, gathers: bool, live: &mut [(BlockRef, Vec<u8>)], chain: &mut BlockRef) {
        let moved = |arena: &Arena, from: BlockRef, to: BlockRef| {
            match record::header(arena.at(to)).kind() {
                BlockKind::Piece => return follow(arena, to, chain),
                BlockKind::Pieces => relink_record(arena, to),
                _ => {}
            }
            live.iter_mut().find(|(block, _)| *block == from).expect("only live blocks move").0 = to;
        };
        if gathers {
            arena.compact(moved)
        } else {
            arena.evacuate(moved)
        };
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(if cfg!(miri) { 3 } else { 64 }))]
        /// The model is a list of values. They must survive all moves, even of chains that are being built.
        #[test]
        fn values_survive_moves_of_their_blocks(steps in steps()) {
            let mut arena = Arena::new(Arc::default());
            let mut live: Vec<(BlockRef, Vec<u8>)> = Vec::new();
            for (name, step) in steps.into_iter().enumerate() {
                match step {
                    PieceStep::Put(len) => {
                        let value = bytes(len, name as u8);
                        let mut turn = name;
                        let block = put(&mut arena, &value, |arena, chain| {
                            turn += 1;
                            if turn.is_multiple_of(3) {
                                move_blocks(arena, turn.is_multiple_of(2), &mut live, chain);
                            }
                        });
                        live.push((block, value));
                    }
                    PieceStep::Free(which) if !live.is_empty() => {
                        let (block, value) = live.swap_remove(which % live.len());
                        prop_assert!(read(&arena, block) == value, "a value of {} bytes", value.len());
                        free(&mut arena, block);
                    }
                    PieceStep::Free(_) => {}
                    PieceStep::Gather => move_blocks(&mut arena, true, &mut live, &mut { NIL }),
                    PieceStep::Evacuate => move_blocks(&mut arena, false, &mut live, &mut { NIL }),
                }
                let bytes = |block: BlockRef| record::units(arena.at(block)) * UNIT + record::external_bytes(arena.at(block));
                prop_assert_eq!(arena.live_bytes(), live.iter().map(|&(block, _)| bytes(block)).sum::<usize>());
            }
            for (block, value) in live {
                prop_assert!(read(&arena, block) == value, "a value of {} bytes", value.len());
                free(&mut arena, block);
            }
            prop_assert_eq!(arena.footprint(), 0);
        }
    }
}
