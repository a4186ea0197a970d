//! The memory of the change marks: a System V segment, which outlives the process.
//!
//! No file system is behind a segment, so a write to it never waits for a disk. Its size is fixed, and a removed one stays
//! until its last user has ended. So nothing that another process does turns an access into `SIGBUS`.

use super::{CELLS, HEADER_BYTES, IMAGE_BYTES, MarkCell, MarksHeader};
use std::io;
use std::ptr::NonNull;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU64};

/// The marks, followed by their owner.
const BYTES: usize = IMAGE_BYTES + size_of::<SegmentOwner>();
const WORDS: usize = BYTES / size_of::<AtomicU64>();

/// Which data folder a segment belongs to. It is no part of an [image](MarksMemory::image).
#[repr(C)]
pub struct SegmentOwner {
    /// Tells the segment from those of other programs.
    pub format: AtomicU64,
    /// Tells the folder from its copies.
    pub folder_id: AtomicU64,
    /// Identifies the file in the folder that vouches for these marks.
    pub record_id: AtomicU64,
    /// How many other nodes have started since the segment was last used.
    pub idle_starts: AtomicU64,
    /// The mount namespace in which the folder has its path.
    pub mounts_id: AtomicU64,
    /// The absolute path of the folder, filled up with zeros.
    pub folder: [AtomicU8; 4096],
}

/// Memory for change marks, which is all zeros when it is new.
pub struct MarksMemory {
    start: NonNull<AtomicU64>,
    /// `None` for memory on the heap.
    segment: Option<i32>,
}

// SAFETY: the memory belongs to no thread, and is only accessed through atomics.
unsafe impl Send for MarksMemory {}
// SAFETY: as for `Send`.
unsafe impl Sync for MarksMemory {}

/// A segment that a process of this user has created.
pub struct FoundSegment {
    pub memory: MarksMemory,
    /// Whether a process had attached it when it was found.
    pub is_in_use: bool,
}

impl MarksMemory {
    /// Memory that ends with the process.
    pub fn private() -> MarksMemory {
        // SAFETY: zero is a valid atomic integer.
        let words = unsafe { Box::<[AtomicU64]>::new_zeroed_slice(WORDS).assume_init() };
        MarksMemory { start: NonNull::from(Box::leak(words)).cast(), segment: None }
    }

    /// A new segment, to which only this user has access. It stays until [`MarksMemory::remove`] or a reboot.
    ///
    /// # Errors
    ///
    /// If the system has no segments, forbids them, or has reached its limit.
    pub fn shared() -> io::Result<MarksMemory> {
        let id = system::create()?;
        MarksMemory::attach(id).inspect_err(|_| system::remove(id))
    }

    /// The segments of the right size that this user has created, and no other has access to.
    pub fn find_segments() -> Vec<FoundSegment> {
        let mut found = Vec::new();
        for (id, is_in_use) in system::list() {
            if let Ok(memory) = MarksMemory::attach(id) {
                found.push(FoundSegment { memory, is_in_use });
            }
        }
        found
    }

    fn attach(id: i32) -> io::Result<MarksMemory> {
        Ok(MarksMemory { start: system::attach(id)?, segment: Some(id) })
    }

    /// Lets a segment end with its last user.
    pub fn remove(&self) {
        if let Some(id) = self.segment {
            system::remove(id);
        }
    }

    pub fn header(&self) -> &MarksHeader {
        // SAFETY: the memory is aligned to words, longer than the header, and only accessed through atomics, for which
        // all bit patterns are valid.
        unsafe { self.start.cast().as_ref() }
    }

    #[inline(always)]
    pub(super) fn cells(&self) -> &[MarkCell; CELLS] {
        // SAFETY: as for the header. The cells end at `IMAGE_BYTES`.
        unsafe { self.start.byte_add(HEADER_BYTES).cast().as_ref() }
    }

    pub fn owner(&self) -> &SegmentOwner {
        // SAFETY: as for the header. The owner ends at `BYTES`.
        unsafe { self.start.byte_add(IMAGE_BYTES).cast().as_ref() }
    }

    fn image_words(&self) -> &[AtomicU64] {
        // SAFETY: as for the header.
        unsafe { std::slice::from_raw_parts(self.start.as_ptr(), IMAGE_BYTES / size_of::<AtomicU64>()) }
    }

    /// A copy of the first bytes: [`HEADER_BYTES`] for the header, or [`IMAGE_BYTES`] for the marks too.
    pub fn image(&self, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        for (chunk, word) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(self.image_words()) {
            *chunk = word.load(Relaxed).to_ne_bytes();
        }
        bytes
    }

    /// Copies an [image](MarksMemory::image) into new memory.
    pub fn fill(&self, image: &[u8]) {
        for (chunk, word) in image.as_chunks::<8>().0.iter().zip(self.image_words()) {
            let value = u64::from_ne_bytes(*chunk);
            // A page that is not written takes no memory.
            if value != 0 {
                word.store(value, Relaxed);
            }
        }
    }
}

impl Drop for MarksMemory {
    fn drop(&mut self) {
        if self.segment.is_some() {
            // SAFETY: the segment was attached here, and no reference into it outlives `self`.
            unsafe { system::detach(self.start) };
        } else {
            // SAFETY: this is the box that `private` has leaked.
            drop(unsafe { Box::from_raw(std::ptr::slice_from_raw_parts_mut(self.start.as_ptr(), WORDS)) });
        }
    }
}

#[cfg(target_os = "linux")]
mod system {
    use super::{AtomicU64, BYTES, NonNull, io};

    /// Commands of shmctl(2): the highest index of a segment, and the id and status of the one at an index.
    const SHM_INFO: i32 = 14;
    const SHM_STAT: i32 = 13;

    const MODE: i32 = 0o600;

    pub fn create() -> io::Result<i32> {
        // SAFETY: the call takes only numbers. The segment has no key, which another user could take first.
        let id = unsafe { libc::shmget(libc::IPC_PRIVATE, BYTES, libc::IPC_CREAT | MODE) };
        if id < 0 { Err(io::Error::last_os_error()) } else { Ok(id) }
    }

    /// The id of each segment that [`create`] may have made for this user, and whether it is attached.
    pub fn list() -> Vec<(i32, bool)> {
        // SAFETY: the structure consists of numbers.
        let mut status: libc::shmid_ds = unsafe { std::mem::zeroed() };
        // SAFETY: the call writes a `shm_info`, which is shorter than `status`.
        let last = unsafe { libc::shmctl(0, SHM_INFO, &raw mut status) };
        // SAFETY: the call has no arguments, and cannot fail.
        let user = unsafe { libc::geteuid() };
        let mut found = Vec::new();
        for index in 0..=last {
            // SAFETY: the call writes a `shmid_ds`.
            let id = unsafe { libc::shmctl(index, SHM_STAT, &raw mut status) };
            let access = &status.shm_perm;
            // A removed segment has a further bit in its mode.
            let is_private = access.cuid == user && access.uid == user && i64::from(access.mode) == i64::from(MODE);
            if id >= 0 && is_private && status.shm_segsz == BYTES {
                found.push((id, status.shm_nattch > 0));
            }
        }
        found
    }

    /// Maps a segment from [`create`] or [`list`].
    pub fn attach(id: i32) -> io::Result<NonNull<AtomicU64>> {
        // SAFETY: the system chooses an unused address.
        let start = unsafe { libc::shmat(id, std::ptr::null(), 0) };
        match NonNull::new(start) {
            Some(mapped) if start.addr() != usize::MAX => Ok(mapped.cast()),
            _ => Err(io::Error::last_os_error()),
        }
    }

    /// # Safety
    ///
    /// `start` is from [`attach`], and the memory is not used afterwards.
    pub unsafe fn detach(start: NonNull<AtomicU64>) {
        // SAFETY: the caller's promise.
        unsafe { libc::shmdt(start.as_ptr().cast::<libc::c_void>()) };
    }

    pub fn remove(id: i32) {
        // SAFETY: this command ignores the pointer, and leaves the mappings of the segment intact.
        unsafe { libc::shmctl(id, libc::IPC_RMID, std::ptr::null_mut()) };
    }
}

/// Other systems cannot list their segments, so those of killed nodes would never be freed.
#[cfg(not(target_os = "linux"))]
mod system {
    use super::{AtomicU64, NonNull, io};

    pub fn create() -> io::Result<i32> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub fn list() -> Vec<(i32, bool)> {
        Vec::new()
    }

    pub fn attach(_: i32) -> io::Result<NonNull<AtomicU64>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// # Safety
    ///
    /// As on Linux.
    pub unsafe fn detach(_: NonNull<AtomicU64>) {}

    pub fn remove(_: i32) {}
}
