//! Hooks into the global allocator. The binary installs them; a program that embeds a node may leave them out.
//!
//! The allocator can only release a page when all of its blocks are free. Defragmentation empties pages by moving the
//! blocks of values. Other long-lived blocks are *pinned*: they cannot move, and one of them would keep a whole page
//! resident. So code that allocates many of them does so within [`pinned`], which gives them pages of their own.

use std::cell::Cell;
use std::ptr::NonNull;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// Hooks of an allocator that delays returning freed memory to the system.
///
/// Without the delay, the next allocation waits for the kernel to zero each page.
#[derive(Clone, Copy, Debug)]
pub struct Allocator {
    /// Sets how long freed memory is kept. Called before any thread starts.
    pub set_purge_delay: fn(Duration),
    /// Total bytes that all threads have freed in large blocks.
    pub freed_bytes: fn() -> u64,
    /// Returns the calling thread's free memory to the system.
    pub purge: fn(),
    /// Whether a block is in a page of the calling thread that has many free blocks.
    pub is_in_sparse_page: fn(&LiveBlock) -> bool,
    /// Takes over some pages of threads that have ended. [`ADOPTION_STEPS`] calls take over all of them.
    pub adopt_pages: fn(),
}

/// A larger block has a page of its own, so moving it frees nothing.
pub const RELOCATED_BYTES_MAX: usize = 64 * 1024;

/// The calls of [`adopt_pages`] after which a thread has the pages of all threads that have ended.
pub const ADOPTION_STEPS: usize = 16;

/// The address of a block of the global allocator that is in use.
#[derive(Debug)]
pub struct LiveBlock(NonNull<u8>);

impl LiveBlock {
    /// Wraps the address of a block.
    ///
    /// # Safety
    ///
    /// The global allocator has returned `at`, and the block is not freed while the result exists.
    pub unsafe fn new(at: NonNull<u8>) -> LiveBlock {
        LiveBlock(at)
    }

    /// The address.
    pub fn as_ptr(&self) -> *mut u8 {
        self.0.as_ptr()
    }
}

static ALLOCATOR: OnceLock<Allocator> = OnceLock::new();

/// How long freed memory is kept if the memory limit allows it.
const PURGE_DELAY: Duration = Duration::from_millis(100);

/// Nodes with a lower memory limit return freed memory at once: the kept memory would be a tenth of the limit.
const LIMIT_MIN: u64 = 64 << 20;

/// The shortest time between two purges of a thread, and the largest share of its time that they may take, as 1/n.
///
/// A purge takes about 0.07 ms per megabyte, so little memory may pile up between two of them.
const PURGE_INTERVAL_MIN: Duration = Duration::from_millis(250);
const PURGE_TIME_PART: u32 = 20;

thread_local! {
    static IS_PINNED: Cell<bool> = const { Cell::new(false) };
}

/// Chooses the pages for the new blocks of this thread until it is dropped.
#[must_use]
pub struct BlockPlacement {
    was_pinned: bool,
}

impl Drop for BlockPlacement {
    #[inline]
    fn drop(&mut self) {
        IS_PINNED.set(self.was_pinned);
    }
}

/// Keeps new blocks away from the pages of values.
#[inline]
pub fn pinned() -> BlockPlacement {
    BlockPlacement { was_pinned: IS_PINNED.replace(true) }
}

/// Suspends [`pinned`], for code that may store values.
#[inline]
pub fn movable() -> BlockPlacement {
    BlockPlacement { was_pinned: IS_PINNED.replace(false) }
}

/// Whether this thread's next block is pinned.
#[inline]
pub fn is_pinned() -> bool {
    IS_PINNED.get()
}

/// Installs the hooks. Only the first call has an effect.
pub fn set(allocator: Allocator) {
    let _ = ALLOCATOR.set(allocator);
}

/// Whether the hooks are installed. Without them, the heap cannot be defragmented.
pub fn is_set() -> bool {
    ALLOCATOR.get().is_some()
}

/// Calls [`Allocator::purge`], if the hooks are installed.
pub fn purge() {
    if let Some(allocator) = ALLOCATOR.get() {
        (allocator.purge)();
    }
}

/// Calls [`Allocator::adopt_pages`], if the hooks are installed.
pub fn adopt_pages() {
    if let Some(allocator) = ALLOCATOR.get() {
        (allocator.adopt_pages)();
    }
}

/// Calls [`Allocator::is_in_sparse_page`]. False without the hooks.
pub fn is_in_sparse_page(block: &LiveBlock) -> bool {
    ALLOCATOR.get().is_some_and(|allocator| (allocator.is_in_sparse_page)(block))
}

/// Chooses the purge delay for a memory limit, where 0 means no limit. Called before any thread starts.
pub fn set_purge_delay_for(memory_max: u64) {
    let is_wide = memory_max == 0 || memory_max >= LIMIT_MIN;
    if let Some(allocator) = ALLOCATOR.get() {
        (allocator.set_purge_delay)(if is_wide { PURGE_DELAY } else { Duration::ZERO });
    }
}

/// Returns a thread's freed memory to the system.
///
/// An allocator purges only when it is called, and an idle thread never calls it.
#[derive(Debug)]
pub struct MemoryReclaimer {
    next: Instant,
    /// Bytes freed and bytes used at the last purge, both in coarse steps.
    steps: (u64, u64),
}

/// Smaller amounts are not worth a purge.
const PURGE_STEP: u64 = 1 << 20;

impl Default for MemoryReclaimer {
    fn default() -> MemoryReclaimer {
        MemoryReclaimer { next: Instant::now(), steps: (0, 0) }
    }
}

impl MemoryReclaimer {
    /// Purges if enough time has passed and enough memory was freed since the last purge.
    ///
    /// `used_bytes` is the memory that the node uses. It reveals small blocks that were freed, which the allocator does
    /// not count.
    pub fn purge_if_due(&mut self, used_bytes: u64) {
        let Some(allocator) = ALLOCATOR.get() else { return };
        let (started, steps) =
            (Instant::now(), ((allocator.freed_bytes)() / PURGE_STEP, used_bytes / (4 * PURGE_STEP)));
        if steps == self.steps || started < self.next {
            return;
        }
        (allocator.purge)();
        self.steps = steps;
        self.next = started + PURGE_INTERVAL_MIN.max(started.elapsed() * PURGE_TIME_PART);
    }
}
