//! The replication stream in memory. It is both the output buffer of connected replicas and
//! the backlog for partial resyncs.
//!
//! The stream is stored in blocks. A full block never changes, so it can be sent without a lock. A block is dropped
//! once it is older than the backlog and no replica needs it. Positions are replication offsets.

use std::collections::VecDeque;
use std::sync::Arc;

/// The size of a block. Longer writes get a block of their own.
const BLOCK_BYTES: usize = 16 * 1024;

/// How much of the stream is passed to the system at a time. The last block may exceed it.
pub const WRITE_BYTES: usize = 256 * 1024;

/// The bytes of a replication stream from one offset to another.
///
/// The fields that each append writes come first.
#[derive(Debug, Default)]
#[repr(C)]
pub struct ReplicationBuffer {
    /// The block that is being filled.
    last: Vec<u8>,
    /// The offset after the last byte.
    end: u64,
    /// The offset of the first byte.
    start: u64,
    /// Full blocks, oldest first, each with the offset after it.
    full: VecDeque<(Arc<Vec<u8>>, u64)>,
}

/// A part of the stream, ready to be sent.
#[derive(Clone, Debug)]
pub struct StreamChunk {
    block: Arc<Vec<u8>>,
    from: usize,
}

impl StreamChunk {
    pub fn bytes(&self) -> &[u8] {
        &self.block[self.from..]
    }
}

impl ReplicationBuffer {
    /// Creates an empty buffer that starts at this offset.
    pub fn at(offset: u64) -> ReplicationBuffer {
        ReplicationBuffer { start: offset, end: offset, ..ReplicationBuffer::default() }
    }

    /// The offset of the first byte.
    pub fn start(&self) -> u64 {
        self.start
    }

    /// The offset after the last byte.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Appends bytes. Returns whether a block has become full, so that the caller should
    /// [`trim`](ReplicationBuffer::trim).
    pub fn push(&mut self, bytes: &[u8]) -> bool {
        let start = self.end;
        self.end += bytes.len() as u64;
        if self.last.capacity() == 0 {
            self.last.reserve_exact(BLOCK_BYTES.max(bytes.len()));
        }
        if self.last.len() + bytes.len() <= self.last.capacity() {
            self.last.extend_from_slice(bytes);
            return false;
        }
        let mut next = Vec::with_capacity(BLOCK_BYTES.max(bytes.len()));
        next.extend_from_slice(bytes);
        let full = std::mem::replace(&mut self.last, next);
        self.full.push_back((Arc::new(full), start));
        true
    }

    /// Like [`push`](ReplicationBuffer::push), and empties `bytes`. Short ones are copied, so that the caller can reuse
    /// their memory. Long ones become a block.
    pub fn push_from(&mut self, bytes: &mut Vec<u8>) -> bool {
        if bytes.len() < BLOCK_BYTES {
            let is_full = self.push(bytes);
            bytes.clear();
            return is_full;
        }
        if !self.last.is_empty() {
            self.last.shrink_to_fit();
            self.full.push_back((Arc::new(std::mem::take(&mut self.last)), self.end));
        }
        self.end += bytes.len() as u64;
        self.full.push_back((Arc::new(std::mem::take(bytes)), self.end));
        true
    }

    /// Drops blocks that end at or before an offset, but keeps at least the last `backlog` bytes.
    pub fn trim(&mut self, needed_from: u64, backlog: u64) {
        let keep_from = needed_from.min(self.end.saturating_sub(backlog));
        while let Some(&(_, end)) = self.full.front()
            && end <= keep_from
        {
            self.start = end;
            self.full.pop_front();
        }
    }

    /// Whether the stream can be read from this offset on.
    pub fn contains(&self, offset: u64) -> bool {
        (self.start..=self.end).contains(&offset)
    }

    /// Returns the bytes from an offset to the end of its block; `None` at the end of the stream.
    ///
    /// # Panics
    ///
    /// If the buffer does not contain the offset.
    pub fn read(&self, offset: u64) -> Option<StreamChunk> {
        assert!(self.contains(offset), "byte {offset} of {}..{}", self.start, self.end);
        if offset == self.end {
            return None;
        }
        let Some((block, end)) = self.full.get(self.full.partition_point(|(_, end)| *end <= offset)) else {
            // The last block is still being filled, so its bytes are copied.
            let from = self.last.len() - (self.end - offset) as usize;
            return Some(StreamChunk { block: Arc::new(self.last[from..].to_vec()), from: 0 });
        };
        Some(StreamChunk { block: block.clone(), from: block.len() - (end - offset) as usize })
    }

    /// Like [`read`](ReplicationBuffer::read), but continues until it has `bytes_min` bytes or the stream ends.
    pub fn read_many(&self, offset: u64, bytes_min: usize) -> Vec<StreamChunk> {
        let mut chunks = Vec::new();
        let mut len = 0;
        while len < bytes_min
            && let Some(chunk) = self.read(offset + len as u64)
        {
            len += chunk.bytes().len();
            chunks.push(chunk);
        }
        chunks
    }

    /// All bytes of the buffer, in order.
    pub fn chunks(&self) -> Vec<StreamChunk> {
        let last = (!self.last.is_empty()).then(|| Arc::new(self.last.clone()));
        let full = self.full.iter().map(|(block, _)| block.clone());
        full.chain(last).map(|block| StreamChunk { block, from: 0 }).collect()
    }

    /// The allocated memory in bytes.
    pub fn footprint(&self) -> usize {
        self.full.iter().map(|(block, _)| block.capacity()).sum::<usize>() + self.last.capacity()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_all(ring: &ReplicationBuffer, mut from: u64) -> Vec<u8> {
        let mut all = Vec::new();
        while let Some(part) = ring.read(from) {
            all.extend_from_slice(part.bytes());
            from += part.bytes().len() as u64;
        }
        all
    }

    #[test]
    fn the_stream_can_be_read_from_any_offset() {
        let mut ring = ReplicationBuffer::at(1000);
        let mut all = Vec::new();
        for length in [1, 10, 16_383, 16_384, 16_385, 0, 5, 40_000, 7, 16_000, 300, 300] {
            let mut bytes: Vec<u8> = (0..length).map(|n: usize| (n % 251) as u8).collect();
            all.extend_from_slice(&bytes);
            if length % 2 == 0 {
                ring.push(&bytes);
            } else {
                ring.push_from(&mut bytes);
                assert!(bytes.is_empty() && (bytes.capacity() > 0) == (length < BLOCK_BYTES), "{length}");
            }
        }
        assert_eq!((ring.start(), ring.end()), (1000, 1000 + all.len() as u64));
        for from in (0..all.len()).step_by(997) {
            assert!(read_all(&ring, 1000 + from as u64) == all[from..], "from {from}");
        }
        let parts: Vec<u8> = ring.chunks().iter().flat_map(|part| part.bytes().to_vec()).collect();
        assert!(parts == all);
    }

    #[test]
    fn one_read_returns_several_blocks() {
        let mut ring = ReplicationBuffer::at(0);
        let all: Vec<u8> = (0..100_000).map(|n: usize| (n % 251) as u8).collect();
        for part in all.chunks(1000) {
            ring.push(part);
        }
        let read = |offset, bytes_min| -> Vec<u8> {
            ring.read_many(offset, bytes_min).iter().flat_map(|part| part.bytes().to_vec()).collect()
        };
        assert!(read(7, WRITE_BYTES) == all[7..]);
        assert!(read(7, 20_000) == all[7..32_000]);
        assert!(read(100_000, WRITE_BYTES).is_empty());
    }

    #[test]
    fn trimming_keeps_the_backlog_and_what_replicas_need() {
        let mut ring = ReplicationBuffer::at(0);
        (0..1000).for_each(|_| {
            ring.push(&[7; 1000]);
        });
        ring.trim(u64::MAX, 100_000);
        assert!(ring.end() - ring.start() >= 100_000 && ring.end() - ring.start() < 100_000 + BLOCK_BYTES as u64);
        assert!(!ring.contains(ring.start() - 1) && ring.contains(ring.end()) && !ring.contains(ring.end() + 1));
        let needed = ring.start() + 50;
        (0..1000).for_each(|_| {
            ring.push(&[7; 1000]);
        });
        ring.trim(needed, 100_000);
        assert!(ring.contains(needed));
        assert_eq!(read_all(&ring, needed).len() as u64, ring.end() - needed);
    }
}
