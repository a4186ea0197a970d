//! The 8-byte header in front of every block of an arena, live or free.
//!
//! ```text
//! bits  0..3   kind of the block; 0 marks a free one
//!       3      era of the last capture, or of the creation; see [`super::snapshot`]
//!       4      the previous block is free
//!       5      an expiry word follows the header
//!       6..10  database; 15 means that a 16-bit number follows the value
//!      10..18  key length; 255 means that a 32-bit length precedes the key
//!      18..29  length of the value inside the record, 0 to 2 047
//!      29..52  bits of the eviction policy
//!      52..64  access clock, in steps of 8 seconds
//! ```
//! In a free block, bits 16..32 are its length in units, and bits 32..64 link to the previous entry of the free list.
//! In a piece of a value, bits 32..64 refer to the previous piece or to the record; see [`super::pieces`].

use super::evict::QueuePosition;
use super::evict::load_cost::LoadCost;

/// What a block holds. For a record, this is the encoding of its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum BlockKind {
    /// Not a record: a hole (a free block).
    Free = 0,
    /// An integer of 0, 1, 2, 4 or 8 bytes.
    Int = 1,
    /// Bytes inside the record, as the client sent them.
    Bytes = 2,
    /// Bytes inside the record that a command edited in place (`APPEND`, `SETRANGE`). Redis reports them as `raw` at
    /// any length. Long values whose compression was declined have this kind, too.
    Raw = 3,
    /// A buffer on the heap.
    Heap = 4,
    /// A linked list of pieces of one size. The tail of the value is in the record. The value may be compressed.
    Pieces = 5,
    /// Not a record: a piece of a value.
    Piece = 6,
    /// A collection on the heap.
    Object = 7,
}

/// The longest key whose length fits the header.
pub const SHORT_KEY_MAX: usize = 254;

/// The highest database whose number fits the header.
pub const SHORT_DB_MAX: usize = 14;

/// The resolution of the access clock, in milliseconds.
pub const CLOCK_STEP_MS: u64 = 8_000;

/// The header, read and written as one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header(pub u64);

const SHAPE_MASK: u64 = 7;
const ERA: u64 = 1 << 3;
const PREV_FREE: u64 = 1 << 4;
const EXPIRY_WORD: u64 = 1 << 5;
const POLICY_SHIFT: u32 = 29;
const POLICY_MASK: u64 = (1 << 23) - 1;
const CLOCK_SHIFT: u32 = 52;

impl Header {
    /// The header of a record. A `db` or `key_len` that does not fit is capped; the caller stores the real one in the
    /// record.
    pub fn record(shape: BlockKind, db: usize, key_len: usize, value_len: usize, has_expiry_word: bool) -> Header {
        debug_assert!(value_len < 1 << 11);
        let key_len = key_len.min(SHORT_KEY_MAX + 1) as u64;
        Header(
            shape as u64
                | if has_expiry_word { EXPIRY_WORD } else { 0 }
                | (db.min(SHORT_DB_MAX + 1) as u64) << 6
                | key_len << 10
                | (value_len as u64) << 18,
        )
    }

    /// The header of a hole of `units` units, linked to `prev`.
    pub fn hole(units: usize, prev: u32) -> Header {
        Header((units as u64) << 16 | (prev as u64) << 32)
    }

    /// The header of a piece that follows `before`.
    pub fn piece(before: u32) -> Header {
        Header(BlockKind::Piece as u64).with_piece_before(before)
    }

    pub fn kind(self) -> BlockKind {
        match self.0 & SHAPE_MASK {
            1 => BlockKind::Int,
            2 => BlockKind::Bytes,
            3 => BlockKind::Raw,
            4 => BlockKind::Heap,
            5 => BlockKind::Pieces,
            6 => BlockKind::Piece,
            7 => BlockKind::Object,
            _ => BlockKind::Free,
        }
    }

    /// Compares with [`Header::kind`], without decoding it.
    #[inline]
    pub fn is_kind(self, shape: BlockKind) -> bool {
        self.0 & SHAPE_MASK == shape as u64
    }

    /// Whether the kind is one of two whose numbers differ in a single bit. It costs as much as one comparison.
    #[inline(always)]
    pub fn is_either_kind(self, one: BlockKind, other: BlockKind) -> bool {
        let differing = one as u64 ^ other as u64;
        debug_assert!(differing.is_power_of_two());
        self.0 & SHAPE_MASK & !differing == one as u64 & !differing
    }

    pub fn is_hole(self) -> bool {
        self.0 & SHAPE_MASK == 0
    }

    pub fn hole_units(self) -> usize {
        (self.0 >> 16 & 0xFFFF) as usize
    }

    pub fn hole_prev(self) -> u32 {
        (self.0 >> 32) as u32
    }

    /// The previous piece, or the record for the first piece.
    pub fn piece_before(self) -> u32 {
        (self.0 >> 32) as u32
    }

    pub fn with_piece_before(self, before: u32) -> Header {
        Header(self.0 & u64::from(u32::MAX) | u64::from(before) << 32)
    }

    pub fn era(self) -> bool {
        self.0 & ERA != 0
    }

    pub fn with_era(self, era: bool) -> Header {
        Header(if era { self.0 | ERA } else { self.0 & !ERA })
    }

    pub fn prev_free(self) -> bool {
        self.0 & PREV_FREE != 0
    }

    pub fn with_prev_free(self, free: bool) -> Header {
        Header(if free { self.0 | PREV_FREE } else { self.0 & !PREV_FREE })
    }

    pub fn has_expiry_word(self) -> bool {
        self.0 & EXPIRY_WORD != 0
    }

    pub fn with_expiry_word(self, has_word: bool) -> Header {
        Header(if has_word { self.0 | EXPIRY_WORD } else { self.0 & !EXPIRY_WORD })
    }

    pub fn with_kind(self, shape: BlockKind) -> Header {
        Header(self.0 & !SHAPE_MASK | shape as u64)
    }

    /// The database, capped: 15 means "15 or higher".
    pub fn short_db(self) -> usize {
        (self.0 >> 6 & 15) as usize
    }

    /// The key length, capped: 255 means "longer".
    pub fn key_len(self) -> usize {
        (self.0 >> 10 & 0xFF) as usize
    }

    pub fn value_len(self) -> usize {
        (self.0 >> 18 & 0x7FF) as usize
    }

    pub fn policy(self) -> PolicyBits {
        PolicyBits((self.0 >> POLICY_SHIFT & POLICY_MASK) as u32)
    }

    pub fn with_policy(self, policy: PolicyBits) -> Header {
        debug_assert!(policy.0 as u64 <= POLICY_MASK);
        Header(self.0 & !(POLICY_MASK << POLICY_SHIFT) | (policy.0 as u64) << POLICY_SHIFT)
    }

    /// The access clock at the last access, modulo 4 096 steps.
    pub fn clock(self) -> u16 {
        (self.0 >> CLOCK_SHIFT) as u16
    }

    pub fn with_clock(self, clock: u16) -> Header {
        Header(self.0 & ((1 << CLOCK_SHIFT) - 1) | (clock as u64) << CLOCK_SHIFT)
    }

    /// Adds one hit for the Larder policies, up to 15.
    pub fn with_hit(self) -> Header {
        const HIT: u64 = 1 << (POLICY_SHIFT + 4);
        if self.0 & (15 * HIT) != 15 * HIT { Header(self.0 + HIT) } else { self }
    }
}

/// The 23 bits of the header that belong to the eviction policy in force.
///
/// * Larder policies: counted uses (4 bits), hits since then (4), queue (7), chunk (5), load cost (3).
/// * LRU policies: the time of the last access.
/// * LFU policies: an 8-bit counter and the minute of its last decay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct PolicyBits(pub u32);

impl PolicyBits {
    /// The bits of a record without hits for the Larder policies.
    pub fn larder(uses: u8, position: QueuePosition, cost: LoadCost) -> PolicyBits {
        debug_assert!(uses < 16);
        PolicyBits(uses.into()).with_position(position).with_cost(cost)
    }

    pub fn uses(self) -> u8 {
        (self.0 & 15) as u8
    }

    pub fn hits(self) -> u8 {
        (self.0 >> 4 & 15) as u8
    }

    pub fn position(self) -> QueuePosition {
        QueuePosition { queue: (self.0 >> 8 & 127) as u8, chunk: (self.0 >> 15 & 31) as u8 }
    }

    pub fn cost(self) -> LoadCost {
        LoadCost::from_code((self.0 >> 20 & 7) as u8)
    }

    pub fn with_cost(self, cost: LoadCost) -> PolicyBits {
        PolicyBits(self.0 & !(7 << 20) | u32::from(cost.code()) << 20)
    }

    pub fn with_position(self, position: QueuePosition) -> PolicyBits {
        let QueuePosition { queue, chunk } = position;
        debug_assert!(queue < 128 && chunk < 32);
        PolicyBits(self.0 & !(0xFFF << 8) | u32::from(queue) << 8 | u32::from(chunk) << 15)
    }

    /// Replaces the number of hits that are not counted as uses yet, up to 15.
    pub fn with_hits(self, p: u8) -> PolicyBits {
        PolicyBits(self.0 & !(15 << 4) | u32::from(p.min(15)) << 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_do_not_touch_each_other() {
        let position = QueuePosition { queue: 127, chunk: 31 };
        let header = Header::record(BlockKind::Int, 1000, 300, 2047, true)
            .with_policy(PolicyBits::larder(15, position, LoadCost::from_code(7)).with_hits(14))
            .with_clock(4095)
            .with_prev_free(true)
            .with_era(true);
        assert_eq!(header.kind(), BlockKind::Int);
        assert_eq!(header.with_kind(BlockKind::Object).with_kind(BlockKind::Int), header);
        assert!(header.era() && !header.with_era(false).era());
        assert_eq!((header.short_db(), header.key_len(), header.value_len()), (15, 255, 2047));
        assert!(header.has_expiry_word() && header.prev_free() && !header.is_hole());
        let policy = header.policy();
        assert_eq!((policy.uses(), policy.hits(), policy.position(), policy.cost().code()), (15, 14, position, 7));
        let moved = policy.with_position(QueuePosition::default());
        assert_eq!((moved.uses(), moved.hits(), moved.cost().code()), (15, 14, 7));
        assert_eq!(header.with_hit(), header.with_policy(policy.with_hits(15)));
        assert_eq!(header.with_hit().with_hit(), header.with_hit());
        assert_eq!(header.clock(), 4095);
        assert_eq!(header.with_clock(0).with_policy(PolicyBits(0)).value_len(), 2047);
    }
}
