//! The replication stream in memory. It is both the output buffer of connected replicas and
//! the backlog for partial resyncs.
//!
//! The stream is stored in blocks. A full block never changes, so it can be sent without a lock. A block is dropped
//! once it is older than the backlog and no replica needs it. Positions are replication offsets.

use std::collections::VecDeque;
use std::sync::Arc;

/// The size of a block. Longer writes get a block of their own.
const BLOCK_BYTES: usize = 16 * 1024;

/// The bytes of a replication stream from one offset to another.
#[derive(Debug, Default)]
pub struct ReplicationBuffer {
    /// Full blocks, oldest first.
    full: VecDeque<Arc<Vec<u8>>>,
    /// The block that is being filled.
    last: Vec<u8>,
    /// The offset of the first byte.
    start: u64,
    /// The offset after the last byte.
    end: u64,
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
        self.full.push_back(Arc::new(full));
        true
    }

    /// Appends bytes, without a copy if they are long.
    pub fn push_owned(&mut self, bytes: Vec<u8>) -> bool {
        if bytes.len() < BLOCK_BYTES {
            return self.push(&bytes);
        }
        self.end += bytes.len() as u64;
        if !self.last.is_empty() {
            self.full.push_back(Arc::new(std::mem::take(&mut self.last)));
        }
        self.full.push_back(Arc::new(bytes));
        true
    }

    /// Drops blocks that end at or before an offset, but keeps at least the last `backlog` bytes.
    pub fn trim(&mut self, needed_from: u64, backlog: u64) {
        let keep_from = needed_from.min(self.end.saturating_sub(backlog));
        while let Some(block) = self.full.front()
            && self.start + block.len() as u64 <= keep_from
        {
            self.start += block.len() as u64;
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
        let mut at = self.end - self.last.len() as u64;
        if offset >= at {
            // The last block is still being filled, so its bytes are copied.
            return Some(StreamChunk { block: Arc::new(self.last[(offset - at) as usize..].to_vec()), from: 0 });
        }
        // Most readers are close to the end.
        let holder = self.full.iter().rev().find(|block| {
            at -= block.len() as u64;
            offset >= at
        })?;
        Some(StreamChunk { block: holder.clone(), from: (offset - at) as usize })
    }

    /// All bytes of the buffer, in order.
    pub fn chunks(&self) -> Vec<StreamChunk> {
        let last = (!self.last.is_empty()).then(|| Arc::new(self.last.clone()));
        self.full.iter().cloned().chain(last).map(|block| StreamChunk { block, from: 0 }).collect()
    }

    /// The allocated memory in bytes.
    pub fn footprint(&self) -> usize {
        self.full.iter().map(|block| block.capacity()).sum::<usize>() + self.last.capacity()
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
            let bytes: Vec<u8> = (0..length).map(|n: usize| (n % 251) as u8).collect();
            all.extend_from_slice(&bytes);
            if length % 2 == 0 {
                ring.push(&bytes)
            } else {
                ring.push_owned(bytes)
            };
        }
        assert_eq!((ring.start(), ring.end()), (1000, 1000 + all.len() as u64));
        for from in (0..all.len()).step_by(997) {
            assert!(read_all(&ring, 1000 + from as u64) == all[from..], "from {from}");
        }
        let parts: Vec<u8> = ring.chunks().iter().flat_map(|part| part.bytes().to_vec()).collect();
        assert!(parts == all);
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
