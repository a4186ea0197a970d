//! Positions in the `SCAN` order of a table, and their short form for cursors.
//!
//! Many clients keep a cursor in a signed 32-bit integer, and the slot takes 14 bits of it. So a call of `SCAN` ends only
//! at a **stop**: the start of a leaf, or one of 31 places inside each of the first 2,048 leaves. A stop fits 17 bits.

use crate::prefetch_hints::SCAN_LINE_BITS;

const LINE_MASK: u64 = (1 << SCAN_LINE_BITS) - 1;

/// One past the last [`SlotScanPosition`].
const SCAN_END: u64 = 1 << (16 + SCAN_LINE_BITS);

/// The bits that number the stops of a leaf, and the positions between two of them.
const STOP_BITS: u32 = 5;
const STOP_DISTANCE: u64 = 1 << (SCAN_LINE_BITS - STOP_BITS);

/// A position in the `SCAN` order of a table. It stays valid while the table grows, shrinks and splits.
///
/// The upper 16 bits are the reversed low bits of the hash, the lower 22 bits are its top bits. Leaves split, and lines
/// spread, in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SlotScanPosition(pub u64);

impl SlotScanPosition {
    /// The position of a hash in the order of leaves.
    pub(crate) fn of_leaf(hash: u64) -> SlotScanPosition {
        SlotScanPosition(u64::from((hash as u16).reverse_bits()) << SCAN_LINE_BITS)
    }

    /// The start of the next leaf, if `depth` low bits choose the leaf at this position. `None` after the last.
    pub(super) fn next_leaf(self, depth: u8) -> Option<SlotScanPosition> {
        let next = (self.0 | ((SCAN_END >> depth) - 1)) + 1;
        (next < SCAN_END).then_some(SlotScanPosition(next))
    }

    /// The low bits of the hashes in its leaf.
    pub(super) fn leaf(self) -> u64 {
        ((self.0 >> SCAN_LINE_BITS) as u16).reverse_bits().into()
    }

    /// Whether a key of the same leaf comes before this position.
    pub(crate) fn is_after(self, hash: u64) -> bool {
        hash >> (64 - SCAN_LINE_BITS) < self.0 & LINE_MASK
    }

    /// The first stop from here on, unless that is in a later leaf.
    pub(crate) fn next_stop(self) -> Option<SlotScanPosition> {
        let line = (self.0 & LINE_MASK).next_multiple_of(STOP_DISTANCE);
        let is_stop = line == 0 || line <= LINE_MASK && self.leaf() < 1 << (16 - STOP_BITS);
        is_stop.then_some(SlotScanPosition(self.0 & !LINE_MASK | line))
    }

    /// The short form of a stop. It grows with the table.
    pub(crate) fn to_stop_number(self) -> u64 {
        match (self.0 & LINE_MASK) / STOP_DISTANCE {
            0 => self.leaf() << 1,
            stop => (self.leaf() << STOP_BITS | stop) << 1 | 1,
        }
    }

    /// The inverse of [`SlotScanPosition::to_stop_number`]. `None` if the number is too large.
    pub(crate) fn of_stop_number(number: u64) -> Option<SlotScanPosition> {
        let bits = u16::try_from(number >> 1).ok()?;
        let (leaf, stop) = if number & 1 == 0 { (bits, 0) } else { (bits >> STOP_BITS, bits % (1 << STOP_BITS)) };
        Some(SlotScanPosition(u64::from(leaf.reverse_bits()) << SCAN_LINE_BITS | (u64::from(stop) * STOP_DISTANCE)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_stop_has_a_number_of_17_bits() {
        let positions = (0..SCAN_END).step_by(STOP_DISTANCE as usize).map(SlotScanPosition);
        let stops: Vec<_> = positions.filter(|at| at.next_stop() == Some(*at)).collect();
        assert_eq!(stops.len(), 65_536 + 2048 * 31);
        for stop in stops {
            assert!(stop.to_stop_number() < 1 << 17);
            assert_eq!(SlotScanPosition::of_stop_number(stop.to_stop_number()), Some(stop));
        }
    }
}
