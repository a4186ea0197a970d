//! The read buffers of a worker, and the constants of its rounds.
//!
//! The keys of a pipeline are prefetched, which hides memory latency (see [`larder_pipeline::dispatch`]). If
//! each connection has only one or a few requests in flight, there is little to prefetch. But then many
//! connections become readable at the same time.
//!
//! Such connections take part in a **round**: all are read, then all requests run as one long pipeline, then
//! all replies are sent. A connection that sends much data at a time reads alone.

/// Connections in a round.
pub const MEMBERS_MAX: usize = 64;

/// Bytes that a member can read in a round. That is a short pipeline, whose keys can be prefetched together
/// with those of others.
///
/// It is not a power of two. Otherwise the first bytes of all members would compete for the same lines of the
/// L1 cache.
pub const SLOT_BYTES: usize = 8 * 1024 + 64;

/// Bytes that a connection reads at a time when it reads alone.
pub const READ_BYTES: usize = 64 * 1024;

/// A buffer that the connections of a worker share. It has a part for each member of a round, or is used by one
/// connection that reads alone.
pub struct ReadBuffers {
    bytes: Box<[u8]>,
}

const _: () = assert!(READ_BYTES <= MEMBERS_MAX * SLOT_BYTES);

impl Default for ReadBuffers {
    fn default() -> ReadBuffers {
        ReadBuffers { bytes: vec![0; MEMBERS_MAX * SLOT_BYTES].into() }
    }
}

impl ReadBuffers {
    /// The buffer for a connection that reads alone.
    pub fn room(&mut self) -> &mut [u8] {
        &mut self.bytes[..READ_BYTES]
    }

    /// The buffers of a round's members, in the order of [`ReadBuffers::all`].
    pub fn slots(&mut self) -> impl Iterator<Item = &mut [u8]> {
        self.bytes.as_chunks_mut::<SLOT_BYTES>().0.iter_mut().map(|slot| slot.as_mut_slice())
    }

    /// The buffers of all members, or what a single connection has read.
    pub fn all(&self) -> &[u8] {
        &self.bytes
    }
}
