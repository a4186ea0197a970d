//! Prefetch hints: where the lines of each slot's table were at the last look. They are read without a lock.
//!
//! The keys of a batch are prefetched before their commands run. Locking a stripe for each key would serialize the
//! cache misses, which defeats the purpose.
//!
//! A hint may be outdated, as tables grow and databases are swapped. Then the wrong memory is prefetched, which is
//! harmless. The next look-up under the lock corrects the hint.

use super::hash::{KeyPlace, STRIPES};
use super::line_allocator::LINE_BYTES;
use super::table::{TABLE_BYTES, prefetch};
use larder_wire::slot::SLOTS;
use std::ptr::{null_mut, without_provenance};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicPtr, AtomicU64};

/// The address of a table's lines, and their number in the top byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LineHint(u64);

const COUNT_SHIFT: u32 = 56;

impl LineHint {
    /// The table has no lines.
    pub const NONE: LineHint = LineHint(0);

    /// The table has several runs of lines, so only the table itself can tell the right one.
    pub const MULTIPLE: LineHint = LineHint(1);

    pub fn new(lines: *const u8, count: u8) -> LineHint {
        let address = lines.addr() as u64;
        if address >> COUNT_SHIFT == 0 {
            LineHint(address | u64::from(count) << COUNT_SHIFT)
        } else {
            LineHint::MULTIPLE
        }
    }
}

/// The top bits of a hash that choose its line. The cursor of a walk has all of them, so it can point to where a line starts.
pub(crate) const SCAN_LINE_BITS: u32 = 22;

/// The preferred line of a hash among `count` lines.
#[inline]
pub fn preferred_line(hash: u64, count: u8) -> u32 {
    (((hash >> (64 - SCAN_LINE_BITS)) * u64::from(count)) >> SCAN_LINE_BITS) as u32
}

/// The address of a value, as a hint. It is never dereferenced, so it may outlive the value.
#[inline]
pub(crate) fn address_of<T>(value: &T) -> usize {
    std::ptr::from_ref(value).addr()
}

/// Prefetches the cache lines at some addresses, where 0 means none.
#[inline(always)]
pub(crate) fn prefetch_each<const N: usize>(addresses: [usize; N]) {
    for address in addresses {
        if address != 0 {
            prefetch(without_provenance(address));
        }
    }
}

/// Prefetches all cache lines of `len` bytes.
#[inline(always)]
pub(crate) fn prefetch_bytes(start: usize, len: usize) {
    for line in start / LINE_BYTES..(start + len).div_ceil(LINE_BYTES) {
        prefetch(without_provenance(line * LINE_BYTES));
    }
}

/// The hints of all slots.
pub struct PrefetchHints {
    lines: Box<[AtomicU64]>,
    /// The addresses of each stripe's tables.
    tables: [AtomicPtr<u8>; STRIPES],
}

/// Prefetches a line that is about to be written. If another core has it, a plain prefetch would leave the write to wait
/// until that core has given up its copy.
#[inline(always)]
pub fn prefetch_for_write(address: usize) {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    // SAFETY: a prefetch of any address has no effect but on the cache. CPUs without this one ignore it.
    unsafe {
        std::arch::asm!("prefetchw [{}]", in(reg) address, options(nostack, preserves_flags, readonly));
    }
    #[cfg(not(all(target_arch = "x86_64", not(miri))))]
    let _ = address;
}

impl Default for PrefetchHints {
    fn default() -> PrefetchHints {
        let lines = (0..SLOTS).map(|_| AtomicU64::new(LineHint::NONE.0)).collect();
        PrefetchHints { lines, tables: [const { AtomicPtr::new(null_mut()) }; STRIPES] }
    }
}

impl PrefetchHints {
    /// Prefetches the table line of a key. Returns whether the hint is not enough and the table must be asked.
    #[inline]
    pub fn prefetch_line(&self, place: KeyPlace) -> bool {
        let table = place.local() * TABLE_BYTES;
        prefetch(self.tables[place.stripe()].load(Relaxed).wrapping_add(table));
        let hint = self.lines[usize::from(place.slot)].load(Relaxed);
        let line = preferred_line(place.hash, (hint >> COUNT_SHIFT) as u8) as usize;
        prefetch(without_provenance((hint & ((1 << COUNT_SHIFT) - 1)) as usize + line * LINE_BYTES));
        hint == LineHint::MULTIPLE.0
    }

    /// Stores the present address of a slot's lines and of its stripe's tables.
    #[inline]
    pub fn update(&self, place: KeyPlace, hint: LineHint, tables: *const u8) {
        let (line, table) = (&self.lines[usize::from(place.slot)], &self.tables[place.stripe()]);
        if line.load(Relaxed) != hint.0 {
            line.store(hint.0, Relaxed);
        }
        if table.load(Relaxed).cast_const() != tables {
            table.store(tables.cast_mut(), Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_suffices_unless_the_table_has_several_runs() {
        let (hints, line) = (PrefetchHints::default(), [0u8; LINE_BYTES]);
        let place = KeyPlace { slot: 7, hash: u64::MAX };
        for (hint, asks) in
            [(LineHint::NONE, false), (LineHint::new(line.as_ptr(), 1), false), (LineHint::MULTIPLE, true)]
        {
            hints.update(place, hint, std::ptr::null());
            assert_eq!(hints.prefetch_line(place), asks, "{hint:?}");
        }
        assert_eq!(LineHint::new(without_provenance(1 << 60), 1), LineHint::MULTIPLE);
    }

    #[test]
    fn hashes_are_spread_over_all_lines() {
        assert_eq!([0, 1 << 63, u64::MAX].map(|hash| preferred_line(hash, 10)), [0, 5, 9]);
        assert_eq!(preferred_line((u64::MAX / 3) | (u64::MAX >> SCAN_LINE_BITS), 3), 0, "lower bits do not count");
    }
}
