//! A pool of 8 KiB segments for the arenas and tables of all stripes.
//!
//! The pool maps slabs of 2 MiB. Free segments stay resident for a short time, since a page that goes back to the system
//! must be faulted in and zeroed again. [`Pool::trim`] returns those that were not needed since its last call.
//!
//! The system takes back whole pages. Where they are larger than a segment, as on many ARM machines, segments that
//! share a page are returned together when all of them are free. [`Pool::denser_segment`] helps to get there.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ptr::NonNull;
pub use system::page_bytes;

/// The size of a segment. It is small so that 256 stripes can share a few MiB without much waste.
pub const SEGMENT_BYTES: usize = 8 * 1024;

/// The unit in which the touched part of a segment is counted: the smallest page size of any system. With larger pages,
/// up to one more segment of each arena is resident than is counted.
pub const PAGE_BYTES: usize = 4096;

/// The size of a slab, which the pool maps at once: one huge page.
const SLAB_BYTES: usize = 2 * 1024 * 1024;

/// Bytes of free spans that always stay resident for reuse.
const WARM_BYTES_MIN: usize = 32 * SEGMENT_BYTES;

/// Until the next trim, free spans stay resident up to this part of all slabs, as 1/n.
const WARM_PART: usize = 16;

/// The same in bytes, if that is more: a segment for each stripe. On a node with few keys, most deletions empty their stripe.
const WARM_BYTES: usize = super::hash::STRIPES * SEGMENT_BYTES;

/// Spans that are returned to the system in one go, under the pool's lock.
const TRIM_BATCH: usize = 32;

/// The total size from which slabs become huge pages. These spare a look-up among a million keys two page-table walks,
/// an eighth of its cost.
const HUGE_FROM_BYTES: usize = 64 * 1024 * 1024;

/// The newest slabs, which may not be in full use yet. They keep small pages, because a huge page is always resident as
/// a whole.
const FILLING_SLABS: usize = 2;

/// [`SEGMENT_BYTES`] of memory with this alignment, and one owner.
pub struct Segment(NonNull<u8>);

// SAFETY: a segment is plain memory with one owner; nothing about it belongs to a thread.
unsafe impl Send for Segment {}

impl Segment {
    /// Converts the segment into its address. Only [`Segment::from_base`] can return it to the pool then.
    pub fn into_base(self) -> *mut u8 {
        self.0.as_ptr()
    }

    /// # Safety
    ///
    /// `base` must come from [`Segment::into_base`], and must not be used again.
    pub unsafe fn from_base(base: *mut u8) -> Segment {
        // SAFETY: the caller guarantees that it is the address of a segment.
        Segment(unsafe { NonNull::new_unchecked(base) })
    }

    /// The address.
    pub fn base(&self) -> *mut u8 {
        self.0.as_ptr()
    }
}

/// The pool of a node.
pub struct Pool {
    /// The size of a span, which is the least that can be returned to the system: a page, or a segment if that is
    /// larger.
    span_bytes: usize,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// Spans that are entirely free. The last `warm` of them are resident.
    free: Vec<NonNull<u8>>,
    warm: usize,
    /// The lowest `warm` since the last trim: spans that were not needed.
    warm_min: usize,
    /// Spans with free and used segments, by address, with a bit for each free segment.
    partly_free: BTreeMap<NonNull<u8>, u64>,
    /// All slabs, oldest first.
    slabs: Vec<NonNull<u8>>,
    /// The number of slabs that were considered for huge pages.
    huge: usize,
    /// The number of slabs at the last call of [`Pool::is_growing`].
    slabs_seen: usize,
}

// SAFETY: as for `Segment`. Slabs are only unmapped when no segment of them is in use.
unsafe impl Send for Inner {}

impl Default for Pool {
    fn default() -> Pool {
        Pool::new(page_bytes())
    }
}

impl Pool {
    /// A pool for a system with this page size.
    ///
    /// # Panics
    ///
    /// If `page_bytes` is not a power of two, or exceeds 512 KiB.
    pub fn new(page_bytes: usize) -> Pool {
        let span_bytes = page_bytes.max(SEGMENT_BYTES);
        let is_possible = span_bytes.is_power_of_two() && span_bytes / SEGMENT_BYTES <= u64::BITS as usize;
        assert!(is_possible, "pages of {page_bytes} bytes are not supported");
        Pool { span_bytes, inner: Mutex::default() }
    }

    /// Takes a segment. Its contents are arbitrary.
    ///
    /// Aborts if the system has no memory left, like any allocation.
    pub fn take(&self) -> Segment {
        let mut inner = self.inner.lock();
        // Prefer partly used spans: they are resident anyway, and others can be returned to the system.
        if let Some(segment) = inner.take_partly_free() {
            return segment;
        }
        if inner.free.is_empty() {
            let slab = system::map(SLAB_BYTES);
            system::disable_huge_pages(slab, SLAB_BYTES);
            inner.slabs.push(slab);
            // In reverse, so that segments are handed out in the order of their addresses.
            for at in (0..SLAB_BYTES).step_by(self.span_bytes).rev() {
                // SAFETY: `at` is inside the slab.
                inner.free.push(unsafe { slab.add(at) });
            }
        }
        let span = inner.free.pop().expect("a slab has been added");
        inner.warm = inner.warm.saturating_sub(1);
        inner.warm_min = inner.warm_min.min(inner.warm);
        if self.span_bytes > SEGMENT_BYTES {
            inner.partly_free.insert(span, self.all_free() & !1);
        }
        Segment(span)
    }

    /// A bit for each segment of a span.
    fn all_free(&self) -> u64 {
        u64::MAX >> (u64::BITS as usize - self.span_bytes / SEGMENT_BYTES)
    }

    /// Whether a slab was added since the last call.
    pub fn is_growing(&self) -> bool {
        let mut inner = self.inner.lock();
        let slabs = inner.slabs.len();
        std::mem::replace(&mut inner.slabs_seen, slabs) < slabs
    }

    /// Turns one slab into a huge page, if it is old enough and entirely in use. The system call takes about 200 µs, or
    /// milliseconds in a virtual machine whose host must provide the page first.
    ///
    /// Each slab is considered once. Returns whether there was one to consider. There is none where pages are larger
    /// than a segment, as huge pages are larger than a slab there.
    pub fn collapse_next_slab(&self) -> bool {
        if self.span_bytes > SEGMENT_BYTES {
            return false;
        }
        let slab = {
            let mut inner = self.inner.lock();
            let filled = inner.slabs.len().saturating_sub(FILLING_SLABS);
            if inner.huge >= filled || inner.slabs.len() * SLAB_BYTES < HUGE_FROM_BYTES {
                return false;
            }
            inner.huge += 1;
            let slab = inner.slabs[inner.huge - 1];
            // A slab with free segments would become resident as a whole.
            let pages = slab.as_ptr()..slab.as_ptr().wrapping_add(SLAB_BYTES);
            if inner.free.iter().any(|span| pages.contains(&span.as_ptr())) {
                return true;
            }
            slab
        };
        // Only `Drop` unmaps slabs, which cannot run while `self` is borrowed.
        system::make_huge(slab, SLAB_BYTES);
        true
    }

    /// Returns a segment to the pool.
    pub fn give(&self, segment: Segment) {
        let mut inner = self.inner.lock();
        let Some(span) = self.freed_span(&mut inner, segment) else { return };
        inner.free.push(span);
        inner.warm += 1;
        let warm_max = WARM_BYTES.max(inner.slabs.len() * SLAB_BYTES / WARM_PART) / self.span_bytes;
        if inner.warm > warm_max {
            inner.discard_oldest(self.span_bytes);
        }
    }

    /// Returns free memory to the system that was not needed since the last call.
    pub fn trim(&self) {
        let kept = WARM_BYTES_MIN / self.span_bytes;
        let mut surplus = {
            let mut inner = self.inner.lock();
            let surplus = inner.warm_min.saturating_sub(kept);
            inner.warm_min = inner.warm - surplus;
            surplus
        };
        while surplus > 0 {
            let mut inner = self.inner.lock();
            // Others may have taken some of them meanwhile.
            let batch = surplus.min(TRIM_BATCH).min(inner.warm.saturating_sub(kept));
            (0..batch).for_each(|_| inner.discard_oldest(self.span_bytes));
            surplus = if batch < TRIM_BATCH { 0 } else { surplus - batch };
        }
    }

    /// A free segment to which the owner of `segment` may move its contents, so that the pages of `segment` become free
    /// sooner. `None` if that would not help. Always `None` where pages are not larger than a segment.
    pub fn denser_segment(&self, segment: *mut u8) -> Option<Segment> {
        if self.span_bytes == SEGMENT_BYTES {
            return None;
        }
        let mut inner = self.inner.lock();
        let span = segment.map_addr(|address| address & !(self.span_bytes - 1));
        let span = NonNull::new(span).filter(|span| inner.partly_free.contains_key(span))?;
        // Contents only move to lower addresses, so this comes to an end.
        inner.partly_free.first_key_value().filter(|(first, _)| **first < span)?;
        inner.take_partly_free()
    }

    /// Marks a segment as free. Returns its span if that is entirely free now.
    fn freed_span(&self, inner: &mut Inner, segment: Segment) -> Option<NonNull<u8>> {
        if self.span_bytes == SEGMENT_BYTES {
            return Some(segment.0);
        }
        let offset = segment.0.as_ptr() as usize & (self.span_bytes - 1);
        // SAFETY: the span begins in the same slab, as slabs are aligned to their size.
        let span = unsafe { segment.0.sub(offset) };
        let free = inner.partly_free.entry(span).or_default();
        *free |= 1 << (offset / SEGMENT_BYTES);
        if *free != self.all_free() {
            return None;
        }
        inner.partly_free.remove(&span);
        Some(span)
    }
}

impl Inner {
    /// Takes a free segment of the partly free span with the lowest address.
    fn take_partly_free(&mut self) -> Option<Segment> {
        let mut entry = self.partly_free.first_entry()?;
        let (span, free) = (*entry.key(), entry.get_mut());
        let number = free.trailing_zeros() as usize;
        *free &= *free - 1;
        if *free == 0 {
            entry.remove();
        }
        // SAFETY: only segments that lie in the span have a bit.
        Some(Segment(unsafe { span.add(number * SEGMENT_BYTES) }))
    }

    /// Returns the resident span to the system that has been free for the longest time.
    fn discard_oldest(&mut self, span_bytes: usize) {
        let oldest = self.free[self.free.len() - self.warm];
        system::discard(oldest, span_bytes);
        self.warm -= 1;
        self.warm_min = self.warm_min.min(self.warm);
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        let inner = self.inner.get_mut();
        // If a segment is still in use, all slabs are leaked, which is sound.
        if inner.free.len() * self.span_bytes == inner.slabs.len() * SLAB_BYTES {
            for &slab in &inner.slabs {
                system::unmap(slab, SLAB_BYTES);
            }
        }
    }
}

/// System calls.
#[cfg(all(unix, not(miri)))]
mod system {
    use std::ptr::{NonNull, null_mut};

    /// The page size of this system.
    pub fn page_bytes() -> usize {
        // SAFETY: `sysconf` reads a constant of the system.
        usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(super::PAGE_BYTES)
    }

    /// Maps `bytes` (a power of two), aligned to `bytes`. The memory is not resident yet.
    pub fn map(bytes: usize) -> NonNull<u8> {
        // SAFETY: an anonymous mapping at an address of the kernel's choice touches nothing that exists.
        let start = unsafe {
            libc::mmap(
                null_mut(),
                bytes * 2,
                libc::PROT_READ | libc::PROT_WRITE,
                libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE,
                -1,
                0,
            )
        };
        if start == libc::MAP_FAILED {
            std::alloc::handle_alloc_error(std::alloc::Layout::from_size_align(bytes, bytes).expect("a power of two"));
        }
        let start = start as usize;
        let aligned = (start + bytes - 1) & !(bytes - 1);
        let end = start + bytes * 2;
        // SAFETY: both pieces belong to the mapping just made and lie outside of the part kept.
        unsafe {
            if aligned > start {
                libc::munmap(start as *mut _, aligned - start);
            }
            libc::munmap((aligned + bytes) as *mut _, end - aligned - bytes);
        }
        NonNull::new(aligned as *mut u8).expect("a mapping is never at address 0")
    }

    pub fn unmap(at: NonNull<u8>, bytes: usize) {
        // SAFETY: the caller owns the mapping and holds no reference into it.
        unsafe { libc::munmap(at.as_ptr().cast(), bytes) };
    }

    /// Returns pages to the system. They read as zeros afterwards. Both ends must be page boundaries, as the system
    /// clears the whole last page.
    pub fn discard(at: NonNull<u8>, bytes: usize) {
        // SAFETY: the caller owns the bytes and no longer needs their contents.
        unsafe { libc::madvise(at.as_ptr().cast(), bytes, libc::MADV_DONTNEED) };
    }

    /// See madvise(2). The `libc` crate does not have it for musl.
    #[cfg(target_os = "linux")]
    const MADV_COLLAPSE: libc::c_int = 25;

    /// Merges small pages into a huge one. Some systems cannot do this at once, and may do it later or never.
    #[cfg(target_os = "linux")]
    pub fn make_huge(at: NonNull<u8>, bytes: usize) {
        // SAFETY: advice about memory the caller owns; its contents stay.
        let is_huge = unsafe {
            libc::madvise(at.as_ptr().cast(), bytes, libc::MADV_HUGEPAGE);
            libc::madvise(at.as_ptr().cast(), bytes, MADV_COLLAPSE) == 0
        };
        if is_huge {
            // Otherwise the kernel might merge the pages again later, and memory that was returned would become
            // resident.
            disable_huge_pages(at, bytes);
        }
    }

    #[cfg(target_os = "linux")]
    pub fn disable_huge_pages(at: NonNull<u8>, bytes: usize) {
        // SAFETY: advice about memory the caller owns.
        unsafe { libc::madvise(at.as_ptr().cast(), bytes, libc::MADV_NOHUGEPAGE) };
    }

    #[cfg(not(target_os = "linux"))]
    pub fn make_huge(_: NonNull<u8>, _: usize) {}

    #[cfg(not(target_os = "linux"))]
    pub fn disable_huge_pages(_: NonNull<u8>, _: usize) {}
}

/// A replacement that uses the allocator, for systems without `mmap` and for Miri.
#[cfg(not(all(unix, not(miri))))]
mod system {
    use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
    use std::ptr::NonNull;

    pub fn page_bytes() -> usize {
        super::PAGE_BYTES
    }

    fn layout(bytes: usize) -> Layout {
        Layout::from_size_align(bytes, bytes).expect("a power of two")
    }

    pub fn map(bytes: usize) -> NonNull<u8> {
        // SAFETY: the layout is not of size zero.
        NonNull::new(unsafe { alloc(layout(bytes)) }).unwrap_or_else(|| handle_alloc_error(layout(bytes)))
    }

    pub fn unmap(at: NonNull<u8>, bytes: usize) {
        // SAFETY: `map` made it with this layout.
        unsafe { dealloc(at.as_ptr(), layout(bytes)) };
    }

    pub fn discard(_: NonNull<u8>, _: usize) {}

    pub fn make_huge(_: NonNull<u8>, _: usize) {}

    pub fn disable_huge_pages(_: NonNull<u8>, _: usize) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Common page sizes. The first one is smaller than a segment.
    const PAGES: [usize; 3] = [4 << 10, 16 << 10, 64 << 10];

    /// The address of the first word of a segment.
    fn word(segment: &Segment) -> *mut usize {
        segment.base().cast()
    }

    fn read(segment: &Segment) -> usize {
        // SAFETY: a segment is large enough and aligned for a number, and its owner has exclusive access.
        unsafe { word(segment).read() }
    }

    fn write(segment: &Segment, number: usize) {
        // SAFETY: as for `read`.
        unsafe { word(segment).write(number) }
    }

    #[test]
    fn only_entirely_free_pages_are_returned() {
        for page_bytes in PAGES {
            let pool = Pool::new(page_bytes);
            let in_page = (page_bytes / SEGMENT_BYTES).max(1);
            let count = WARM_BYTES_MIN / SEGMENT_BYTES * 4;
            let mut taken: Vec<Segment> = (0..count).map(|_| pool.take()).collect();
            taken.iter().enumerate().for_each(|(number, segment)| write(segment, number + 1));
            // The last segment of each page stays.
            let kept = (in_page - 1..count).step_by(in_page).rev();
            let kept: Vec<(usize, Segment)> = kept.map(|at| (at, taken.remove(at))).collect();
            taken.drain(..).for_each(|segment| pool.give(segment));
            for (number, segment) in kept {
                assert_eq!(read(&segment), number + 1, "a neighbour was cleared, pages of {page_bytes} bytes");
                pool.give(segment);
            }
            // What is freed between two trims may be needed again at once.
            pool.trim();
            pool.trim();
            let again: Vec<Segment> = (0..count).map(|_| pool.take()).collect();
            let cleared = again.iter().filter(|segment| read(segment) == 0).count();
            if !cfg!(miri) {
                assert!(cleared > 0, "nothing was returned to the system, pages of {page_bytes} bytes");
            }
            again.into_iter().for_each(|segment| pool.give(segment));
        }
    }

    #[test]
    fn free_segments_stay_resident_until_they_are_not_needed() {
        for page_bytes in PAGES.into_iter().filter(|_| !cfg!(miri)) {
            let pool = Pool::new(page_bytes);
            // Enough slabs to keep more than the minimum resident.
            let others: Vec<Segment> = (0..16 * SLAB_BYTES / SEGMENT_BYTES).map(|_| pool.take()).collect();
            let count = WARM_BYTES_MIN / SEGMENT_BYTES * 2;
            let take = || -> Vec<Segment> { (0..count).map(|_| pool.take()).collect() };
            let give = |segments: Vec<Segment>| segments.into_iter().for_each(|segment| pool.give(segment));
            let cleared = |segments: &[Segment]| segments.iter().filter(|segment| read(segment) == 0).count();
            for round in 0..4 {
                let segments = take();
                assert!(
                    round == 0 || cleared(&segments) == 0,
                    "needed memory was returned, pages of {page_bytes} bytes"
                );
                segments.iter().for_each(|segment| write(segment, 1));
                give(segments);
                pool.trim();
            }
            pool.trim();
            let again = take();
            assert!(cleared(&again) > 0, "nothing was returned to the system, pages of {page_bytes} bytes");
            give(again);
            give(others);
        }
    }

    #[test]
    fn scattered_segments_move_until_they_share_pages() {
        for page_bytes in PAGES {
            let pool = Pool::new(page_bytes);
            let in_page = (page_bytes / SEGMENT_BYTES).max(1);
            let (mut kept, freed): (Vec<_>, Vec<_>) =
                (0..in_page * 40).map(|number| (number, pool.take())).partition(|(number, _)| number % in_page < 2);
            freed.into_iter().for_each(|(_, segment)| pool.give(segment));
            for (number, segment) in &mut kept {
                write(segment, *number);
                while let Some(denser) = pool.denser_segment(segment.base()) {
                    write(&denser, *number);
                    pool.give(std::mem::replace(segment, denser));
                }
            }
            let spans: std::collections::BTreeSet<usize> =
                kept.iter().map(|(_, segment)| segment.base() as usize / pool.span_bytes).collect();
            assert_eq!(spans.len(), kept.len().div_ceil(in_page), "pages of {page_bytes} bytes");
            for (number, segment) in kept {
                assert_eq!(read(&segment), number);
                pool.give(segment);
            }
        }
    }

    #[test]
    fn segments_are_aligned_distinct_and_reused() {
        PAGES.into_iter().for_each(reuse_segments);
    }

    fn reuse_segments(page_bytes: usize) {
        let pool = Pool::new(page_bytes);
        let taken: Vec<Segment> = (0..300).map(|_| pool.take()).collect();
        let mut bases: Vec<usize> = taken.iter().map(|s| s.base() as usize).collect();
        bases.sort_unstable();
        assert!(bases.iter().all(|b| b % SEGMENT_BYTES == 0));
        assert!(bases.windows(2).all(|w| w[1] - w[0] >= SEGMENT_BYTES));
        for segment in taken {
            pool.give(segment);
        }
        let again = pool.take();
        assert!(bases.contains(&(again.base() as usize)));
        pool.give(again);
    }

    /// The kernel's data on the mapping of an address: KiB in huge pages, and flags.
    #[cfg(target_os = "linux")]
    fn mapping_of(address: usize) -> (usize, String) {
        let smaps = std::fs::read_to_string("/proc/self/smaps").unwrap_or_default();
        let holds = |line: &str| {
            let (start, end) = line.split_once(' ')?.0.split_once('-')?;
            let number = |text| usize::from_str_radix(text, 16).ok();
            Some((number(start)?..number(end)?).contains(&address))
        };
        let mut lines = smaps.lines().skip_while(|line| holds(line) != Some(true));
        let mut field = |name| lines.find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim().to_owned();
        let huge = field("AnonHugePages:").trim_end_matches(" kB").parse().unwrap_or(0);
        (huge, field("VmFlags:"))
    }

    #[test]
    fn only_new_slabs_count_as_growth() {
        let pool = Pool::default();
        assert!(!pool.is_growing());
        let first = pool.take();
        assert!(pool.is_growing());
        let second = pool.take();
        assert!(!pool.is_growing());
        pool.give(first);
        pool.give(second);
    }

    #[test]
    fn old_slabs_become_huge_pages_and_keep_their_bytes() {
        let pool = Pool::default();
        let wanted = if cfg!(miri) { 0 } else { HUGE_FROM_BYTES / SEGMENT_BYTES };
        let taken: Vec<Segment> = (0..wanted).map(|_| pool.take()).collect();
        for (number, segment) in taken.iter().enumerate() {
            // SAFETY: the segment is ours and has room for a number.
            unsafe { segment.base().cast::<usize>().write(number) };
        }
        let enlarged = std::iter::from_fn(|| pool.collapse_next_slab().then_some(())).count();
        assert_eq!(enlarged, (wanted * SEGMENT_BYTES / SLAB_BYTES).saturating_sub(FILLING_SLABS));
        #[cfg(target_os = "linux")]
        if let Some(first) = taken.first() {
            let (huge, flags) = mapping_of(first.base() as usize);
            assert!(huge == 0 || !flags.contains("hg"), "the kernel may make returned memory resident again: {flags}");
        }
        for (number, segment) in taken.into_iter().enumerate() {
            // SAFETY: as above.
            assert_eq!(unsafe { segment.base().cast::<usize>().read() }, number);
            pool.give(segment);
        }
    }
}
