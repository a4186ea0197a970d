//! The binary. It sets up the allocator and calls the library for everything else.

use larder_base::allocator::{self, LiveBlock};
use libmimalloc_sys::{
    MI_SMALL_SIZE_MAX, mi_collect, mi_free, mi_heap_collect, mi_heap_contains_block, mi_heap_get_default,
    mi_heap_malloc_aligned, mi_heap_new, mi_heap_realloc_aligned, mi_heap_t, mi_heap_zalloc_aligned, mi_malloc,
    mi_option_set, mi_option_t, mi_unsafe_heap_page_is_under_utilized,
};
use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::process::ExitCode;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// mimalloc, with counters for the bytes of large blocks, and a second heap for pinned blocks.
struct Allocator;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

static FREED_BYTES: AtomicU64 = AtomicU64::new(0);

/// Minimum size of a block that is counted.
const LARGE_MIN: usize = 32 * 1024;

/// The value of `mi_option_purge_delay` in `mimalloc.h`, version 2.
const PURGE_DELAY: mi_option_t = 15;

/// A page is sparse if at most this percentage of its blocks is in use.
const SPARSE_PERCENT: usize = 90;

/// A thread takes back the blocks that others have freed whenever it has allocated this many bytes in large blocks.
const TAKE_BACK_BYTES: usize = 1 << 20;

/// mimalloc takes them back at every so many allocations above `MI_SMALL_SIZE_MAX`; see `_mi_malloc_generic`.
const TAKE_BACK_ALLOCATIONS: usize = 100;

/// The largest block that mimalloc places in an ordinary segment, which has room for one: `MI_LARGE_OBJ_SIZE_MAX`.
const HALF_SEGMENT_BYTES: usize = 16 << 20;

thread_local! {
    /// Bytes of large blocks that this thread has allocated since it last took blocks back.
    static ALLOCATED_BYTES: Cell<usize> = const { Cell::new(0) };
    /// This thread's heap for [pinned](allocator::pinned) blocks, or null before the first. mimalloc deletes it with the
    /// thread, and keeps its blocks.
    static PINNED_HEAP: Cell<*mut mi_heap_t> = const { Cell::new(std::ptr::null_mut()) };
}

fn main() -> ExitCode {
    let freed_bytes = || FREED_BYTES.load(Relaxed);
    allocator::set(allocator::Allocator {
        set_purge_delay: set_delay,
        freed_bytes,
        purge: give_back,
        is_in_sparse_page,
        adopt_pages,
    });
    larder::launch::run(std::env::args_os(), std::env::vars_os())
}

fn set_delay(delay: Duration) {
    // SAFETY: no other thread is running yet, as the function requires.
    unsafe { mi_option_set(PURGE_DELAY, delay.as_millis() as std::ffi::c_long) };
}

fn give_back() {
    // SAFETY: this only affects free memory. The heap belongs to this thread, and mimalloc ignores null.
    unsafe {
        mi_heap_collect(PINNED_HEAP.get(), false);
        mi_collect(true);
    }
}

/// The heap for this thread's next block, unless that is the default one.
#[inline]
fn pinned_heap() -> Option<*mut mi_heap_t> {
    if !allocator::is_pinned() {
        return None;
    }
    if PINNED_HEAP.get().is_null() {
        // SAFETY: the call has no requirements. It returns null if there is no memory.
        PINNED_HEAP.set(unsafe { mi_heap_new() });
    }
    Some(PINNED_HEAP.get()).filter(|heap| !heap.is_null())
}

fn is_in_sparse_page(block: &LiveBlock) -> bool {
    // SAFETY: the block is in use, so its page exists. The second call reads the page only if it belongs to this
    // thread.
    unsafe {
        let heap = mi_heap_get_default();
        mi_heap_contains_block(heap, block.as_ptr().cast())
            && mi_unsafe_heap_page_is_under_utilized(heap, block.as_ptr().cast(), SPARSE_PERCENT)
    }
}

/// mimalloc adopts the segments of ended threads only when it needs a new segment, so this asks for a few. The blocks
/// are never touched, and do not become resident.
fn adopt_pages() {
    // SAFETY: each block is freed once and never used. A failed allocation returns null, which `mi_free` ignores.
    unsafe {
        for block in [HALF_SEGMENT_BYTES; 4].map(|bytes| mi_malloc(bytes)) {
            mi_free(block);
        }
    }
}

#[inline]
fn count_allocated(bytes: usize) {
    if bytes >= LARGE_MIN {
        take_back_if_due(bytes);
    }
}

/// Makes blocks reusable that other threads, such as the reaper, have freed. mimalloc counts allocations instead of
/// bytes to decide on that, so a hundred large values for each thread could stay resident. `mi_collect` would do it
/// too, but visits the pages of the whole heap. This takes two microseconds.
#[inline(never)]
fn take_back_if_due(bytes: usize) {
    let allocated = ALLOCATED_BYTES.get() + bytes;
    if allocated < TAKE_BACK_BYTES {
        return ALLOCATED_BYTES.set(allocated);
    }
    ALLOCATED_BYTES.set(0);
    for _ in 0..TAKE_BACK_ALLOCATIONS {
        // SAFETY: the block is freed once and never used. `mi_free` ignores null.
        unsafe { mi_free(mi_malloc(MI_SMALL_SIZE_MAX + 1)) };
    }
}

#[inline]
fn count_freed(bytes: usize) {
    if bytes >= LARGE_MIN {
        FREED_BYTES.fetch_add(bytes as u64, Relaxed);
    }
}

// SAFETY: mimalloc implements all methods.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count_allocated(layout.size());
        match pinned_heap() {
            // SAFETY: the heap belongs to this thread, and an alignment is a power of two.
            Some(heap) => unsafe { mi_heap_malloc_aligned(heap, layout.size(), layout.align()).cast() },
            // SAFETY: the caller upholds the contract.
            None => unsafe { MiMalloc.alloc(layout) },
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count_allocated(layout.size());
        match pinned_heap() {
            // SAFETY: as in `alloc`.
            Some(heap) => unsafe { mi_heap_zalloc_aligned(heap, layout.size(), layout.align()).cast() },
            // SAFETY: the caller upholds the contract.
            None => unsafe { MiMalloc.alloc_zeroed(layout) },
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count_freed(layout.size());
        // SAFETY: the caller upholds the contract.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count_allocated(size);
        count_freed(layout.size());
        match pinned_heap() {
            // SAFETY: as in `alloc`. The block may come from any heap.
            Some(heap) => unsafe { mi_heap_realloc_aligned(heap, block.cast(), size, layout.align()).cast() },
            // SAFETY: the caller upholds the contract.
            None => unsafe { MiMalloc.realloc(block, layout, size) },
        }
    }
}
