//! The limits within which a hash, set or sorted set with long elements stays in one heap block.
//!
//! A collection is *oversized* from its first element above the length limit of a listpack, such as
//! `hash-max-listpack-value`. Redis converts it to its large encoding then, so `OBJECT ENCODING` and files show that
//! encoding. But for a few elements, a table or a tree costs several allocations and hundreds of bytes. So the block
//! remains for as long as it is quick to search and to move.

/// The most fields or members. A lookup may compare all of them, and one call of a scan returns all of them.
pub const ENTRIES_MAX: usize = 32;

/// The most bytes, as for a node of a list by default. An edit or a snapshot may copy all of them.
pub const BYTES_MAX: usize = 8 * 1024;

/// Whether an oversized collection of this size stays in one block.
#[inline]
pub fn fits_one_block(entries: usize, bytes: usize) -> bool {
    entries <= ENTRIES_MAX && bytes <= BYTES_MAX
}
