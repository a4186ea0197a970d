//! The locks of the stripes, and guards for one or several of them.
//!
//! A command locks the stripes of its keys in ascending order, whatever the order of the keys. So no two commands can
//! deadlock.
//!
//! A script may hold its stripes for long. A thread that waits for one serves other connections meanwhile
//! ([`while_blocked`]). A client's command that had no effect yet gives up in the end.

use super::hash::STRIPES;
use super::prefetch_hints::{address_of, prefetch_bytes, prefetch_each, prefetch_for_write};
use super::stripe::{self, Stripe};
use larder_base::while_blocked::{self, LOCK_WAIT};
use parking_lot::RawMutex;
use parking_lot::lock_api::{RawMutex as _, RawMutexTimed as _};
use std::cell::UnsafeCell;
use std::mem::offset_of;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::AtomicU64;

/// A stripe behind its lock, on cache lines of its own.
///
/// With this order of fields a look-up reads two cache lines. Those of all 256 stripes fit the L1 cache of a CPU; with
/// four lines each they would not.
#[repr(C, align(128))]
pub struct StripeCell {
    lock: RawMutex,
    stripe: UnsafeCell<Stripe>,
    /// The replication offset of the last write to the stripe. It is written under the lock and read without it.
    pub replication_offset: AtomicU64,
}

const CACHE_LINE: usize = 64;
const STRIPE: usize = offset_of!(StripeCell, stripe);
const _: () = assert!(STRIPE + stripe::HEAD_BYTES <= CACHE_LINE, "the first line holds the lock, flags and counters");
const _: () = assert!(
    (STRIPE + stripe::LOOKUP_FIELDS.start) / CACHE_LINE == (STRIPE + stripe::LOOKUP_FIELDS.end - 1) / CACHE_LINE
);

// SAFETY: the stripe is only reached while the lock is held, and a stripe may change threads.
unsafe impl Sync for StripeCell {}

impl StripeCell {
    pub fn new(stripe: Stripe) -> StripeCell {
        StripeCell { lock: RawMutex::INIT, stripe: UnsafeCell::new(stripe), replication_offset: AtomicU64::new(0) }
    }

    /// Prefetches the line with the lock, which any worker may have written last.
    #[inline(always)]
    pub(super) fn prefetch_lock(&self) {
        prefetch_for_write(address_of(&self.lock));
    }

    /// Prefetches the fields that only an eviction touches. Needs no lock.
    #[inline]
    pub(super) fn prefetch_eviction_fields(&self) {
        prefetch_bytes(self.stripe.get().addr() + stripe::EVICTION_FIELDS.start, stripe::EVICTION_FIELDS.len());
    }

    /// Prefetches the fields that an insert touches. Needs no lock.
    #[inline]
    pub(super) fn prefetch_insert_fields(&self) {
        for fields in stripe::INSERT_FIELDS {
            prefetch_bytes(self.stripe.get().addr() + fields.start, fields.len());
        }
        prefetch_each([address_of(&self.replication_offset)]);
    }
}

/// The panic payload of a command that gave up waiting for a stripe. The dispatcher catches it and replies with an
/// error. The command had no effect.
pub struct LockWaitAborted;

#[cold]
fn give_up() -> ! {
    std::panic::resume_unwind(Box::new(LockWaitAborted))
}

/// Waits until the lock is free.
#[inline(always)]
fn lock(lock: &RawMutex) {
    if !lock.try_lock_for(LOCK_WAIT) {
        while_blocked::wait_for_lock(|slice| lock.try_lock_for(slice).then_some(()));
    }
}

/// Returns whether the lock was taken. If not, the command must [give up](while_blocked::must_give_up).
#[inline(always)]
fn lock_or_give_up(lock: &RawMutex) -> bool {
    lock.try_lock_for(LOCK_WAIT)
        || while_blocked::try_wait_for_lock(|slice| lock.try_lock_for(slice).then_some(())).is_some()
}

impl StripeCell {
    /// Locks the stripe, or unwinds with [`LockWaitAborted`]. For commands with one or two look-ups, where the overhead
    /// of [`LockedStripes`] would show.
    #[inline(always)]
    pub fn lock(&self) -> StripeGuard<'_> {
        if !lock_or_give_up(&self.lock) {
            give_up();
        }
        StripeGuard(self)
    }

    /// Whether another thread holds the stripe for all of [`LOCK_WAIT`].
    pub fn stays_locked(&self) -> bool {
        let guard = self.lock.try_lock_for(LOCK_WAIT).then(|| StripeGuard(self));
        guard.is_none()
    }

    /// The stripe, unless another thread holds it.
    #[inline(always)]
    pub fn try_lock(&self) -> Option<StripeGuard<'_>> {
        self.lock.try_lock().then(|| StripeGuard(self))
    }
}

/// A lock on one stripe, held until this is dropped.
pub struct StripeGuard<'a>(&'a StripeCell);

impl Deref for StripeGuard<'_> {
    type Target = Stripe;

    #[inline(always)]
    fn deref(&self) -> &Stripe {
        // SAFETY: the lock is held, and `&self` keeps `deref_mut` from borrowing it mutably.
        unsafe { &*self.0.stripe.get() }
    }
}

impl DerefMut for StripeGuard<'_> {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut Stripe {
        // SAFETY: the lock is held, and `&mut self` makes this the only reference.
        unsafe { &mut *self.0.stripe.get() }
    }
}

impl Drop for StripeGuard<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        // SAFETY: `Cell::lock` took it.
        unsafe { self.0.lock.unlock() };
    }
}

/// A set of stripes by number.
#[derive(Clone, Copy, Default, Debug, PartialEq, Eq)]
pub struct StripeSet([u64; STRIPES / 64]);

impl StripeSet {
    pub const NONE: StripeSet = StripeSet([0; STRIPES / 64]);

    /// Every stripe.
    pub const ALL: StripeSet = StripeSet([u64::MAX; STRIPES / 64]);

    #[inline]
    pub fn add(&mut self, number: usize) {
        self.0[number / 64] |= 1 << (number % 64);
    }

    pub fn contains(&self, number: usize) -> bool {
        self.0[number / 64] >> (number % 64) & 1 == 1
    }

    /// The numbers in ascending order.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = usize> + use<> {
        ones(self.0)
    }
}

/// The positions of the bits that are set, ascending.
#[inline]
pub(super) fn ones<const WORDS: usize>(words: [u64; WORDS]) -> impl Iterator<Item = usize> + Clone {
    let mut word = 0;
    let mut bits = words[0];
    std::iter::from_fn(move || {
        while bits == 0 {
            word += 1;
            bits = *words.get(word)?;
        }
        let position = word * 64 + bits.trailing_zeros() as usize;
        bits &= bits - 1;
        Some(position)
    })
}

/// Locks on one or several stripes, held until this is dropped.
pub struct LockedStripes<'a> {
    cells: &'a [StripeCell; STRIPES],
    /// The locked stripes, unless there is exactly one.
    held: &'a StripeSet,
    /// The stripe if there is exactly one, which spares an iteration over the set.
    only: usize,
    /// Whether this only borrows the locks of another guard.
    is_borrowed: bool,
}

const SEVERAL: usize = usize::MAX;

impl<'a> LockedStripes<'a> {
    /// Locks one stripe.
    #[inline]
    pub fn one(cells: &'a [StripeCell; STRIPES], number: usize) -> LockedStripes<'a> {
        lock(&cells[number].lock);
        LockedStripes { cells, held: &StripeSet::NONE, only: number, is_borrowed: false }
    }

    /// Like [`LockedStripes::one`], for a command that had no effect yet. It may unwind with [`LockWaitAborted`].
    #[inline]
    pub fn one_or_give_up(cells: &'a [StripeCell; STRIPES], number: usize) -> LockedStripes<'a> {
        if !lock_or_give_up(&cells[number].lock) {
            give_up();
        }
        LockedStripes { cells, held: &StripeSet::NONE, only: number, is_borrowed: false }
    }

    /// Locks one stripe if it is free.
    pub fn try_one(cells: &'a [StripeCell; STRIPES], number: usize) -> Option<LockedStripes<'a>> {
        cells[number].lock.try_lock().then(|| LockedStripes {
            cells,
            held: &StripeSet::NONE,
            only: number,
            is_borrowed: false,
        })
    }

    /// Locks nothing.
    #[inline]
    pub fn none(cells: &'a [StripeCell; STRIPES]) -> LockedStripes<'a> {
        LockedStripes { cells, held: &StripeSet::NONE, only: SEVERAL, is_borrowed: true }
    }

    /// Locks several stripes in ascending order.
    pub fn several(cells: &'a [StripeCell; STRIPES], numbers: &'a StripeSet) -> LockedStripes<'a> {
        numbers.iter().for_each(|number| lock(&cells[number].lock));
        LockedStripes { cells, held: numbers, only: SEVERAL, is_borrowed: false }
    }

    /// Like [`LockedStripes::several`], for a command that had no effect yet. Returns `None`, with nothing locked, if
    /// the command must give up.
    pub fn several_or_give_up(cells: &'a [StripeCell; STRIPES], numbers: &'a StripeSet) -> Option<LockedStripes<'a>> {
        for number in numbers.iter() {
            if !lock_or_give_up(&cells[number].lock) {
                // SAFETY: those before it have been taken just now.
                numbers
                    .iter()
                    .take_while(|taken| *taken < number)
                    .for_each(|taken| unsafe { cells[taken].lock.unlock() });
                return None;
            }
        }
        Some(LockedStripes { cells, held: numbers, only: SEVERAL, is_borrowed: false })
    }

    /// Borrows all these locks.
    pub fn reborrow(&mut self) -> LockedStripes<'_> {
        LockedStripes { is_borrowed: true, ..*self }
    }

    /// Borrows the lock of one of these stripes.
    ///
    /// # Panics
    ///
    /// If the stripe is not locked.
    pub fn reborrow_one(&mut self, number: usize) -> LockedStripes<'_> {
        assert!(self.holds(number), "a stripe that is not locked cannot be borrowed");
        LockedStripes { cells: self.cells, held: &StripeSet::NONE, only: number, is_borrowed: true }
    }

    /// Whether a stripe is locked.
    pub fn holds(&self, number: usize) -> bool {
        number == self.only || self.held.contains(number)
    }

    /// The locked stripe, if there is exactly one.
    #[inline]
    pub fn only(&self) -> Option<usize> {
        (self.only != SEVERAL).then_some(self.only)
    }

    /// The locked stripes in ascending order.
    #[inline]
    pub fn numbers(&self) -> impl Iterator<Item = usize> + use<> {
        let mut all = *self.held;
        self.only().into_iter().for_each(|number| all.add(number));
        all.iter()
    }

    /// A locked stripe, for reading.
    ///
    /// # Panics
    ///
    /// See [`LockedStripes::stripe_mut`].
    pub fn stripe(&self, number: usize) -> &Stripe {
        assert!(self.holds(number), "a command accessed a key that its row does not declare");
        // SAFETY: the lock is held, and `&self` keeps `stripe` from borrowing it mutably.
        unsafe { &*self.cells[number].stripe.get() }
    }

    /// A locked stripe, for writing.
    ///
    /// # Panics
    ///
    /// If the stripe is not locked, because a command accessed a key that its row does not declare.
    #[inline]
    pub fn stripe_mut(&mut self, number: usize) -> &mut Stripe {
        assert!(self.holds(number), "a command accessed a key that its row does not declare");
        // SAFETY: the lock is held, and `&mut self` makes this the only reference.
        unsafe { &mut *self.cells[number].stripe.get() }
    }
}

impl LockedStripes<'_> {
    #[inline(never)]
    fn unlock_several(&mut self) {
        // SAFETY: the constructor took these locks.
        self.held.iter().for_each(|number| unsafe { self.cells[number].lock.unlock() });
    }
}

impl Drop for LockedStripes<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        if self.only != SEVERAL && !self.is_borrowed {
            // SAFETY: the constructor took this lock.
            return unsafe { self.cells[self.only].lock.unlock() };
        }
        if !self.is_borrowed {
            self.unlock_several();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_come_in_ascending_order() {
        let mut numbers = StripeSet::default();
        for number in [255, 3, 64, 63, 0, 3] {
            numbers.add(number);
        }
        assert_eq!(numbers.iter().collect::<Vec<_>>(), [0, 3, 63, 64, 255]);
        assert!(numbers.contains(64) && !numbers.contains(65));
    }
}
