//! The limit for one reply, which acts while the reply is built.
//!
//! It is checked only when the buffer has to grow. Beyond it, writes are dropped, so the handler still finishes its work
//! and needs no error path. The caller of the handler then replaces the incomplete reply.

use super::Reply;

/// Smaller limits are raised to this. They act once the reply is complete, which costs little memory.
const LIMIT_MIN: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct ReplyLimit {
    bytes_max: usize,
    /// The bytes that did not fit.
    dropped: usize,
}

impl ReplyLimit {
    pub(super) const NONE: ReplyLimit = ReplyLimit { bytes_max: usize::MAX, dropped: 0 };
}

impl Reply {
    /// Like [`Reply::start_reply`], for a reply that may have at most this many bytes.
    #[inline]
    pub fn start_limited_reply(&mut self, bytes_max: u64) -> usize {
        self.limit.bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX).max(LIMIT_MIN);
        self.start_reply()
    }

    /// The limit of the current reply.
    pub fn bytes_max(&self) -> u64 {
        self.limit.bytes_max as u64
    }

    /// How many more bytes the current reply may have.
    pub fn bytes_left(&self) -> usize {
        self.limit.bytes_max.saturating_sub(self.out.len().saturating_sub(self.start))
    }

    /// Drops a part that was built elsewhere, and has turned out longer than [`Reply::bytes_left`].
    pub fn cut(&mut self) {
        self.limit.dropped = self.limit.dropped.saturating_add(self.bytes_left()).saturating_add(1);
    }

    /// Counts bytes that the reply refers to instead of copying them. Returns false if they must be dropped.
    pub(super) fn count_shared(&mut self, bytes: usize) -> bool {
        if self.limit.bytes_max == usize::MAX {
            return true;
        }
        let fits = !self.is_cut() && bytes <= self.bytes_left();
        if fits {
            self.limit.bytes_max -= bytes;
        } else {
            self.limit.dropped = self.limit.dropped.saturating_add(bytes);
        }
        fits
    }

    /// Lifts the limit. Returns whether the reply is complete.
    #[inline]
    pub fn end_limited_reply(&mut self) -> bool {
        std::mem::replace(&mut self.limit, ReplyLimit::NONE).dropped == 0
    }

    /// Whether the reply has exceeded its limit. A loop whose length a client chooses should end then.
    #[inline]
    pub fn is_cut(&self) -> bool {
        self.limit.dropped > 0
    }

    /// The length that the buffer would have without the limit.
    pub fn uncut_len(&self) -> usize {
        self.out.len().saturating_add(self.limit.dropped)
    }

    /// Writes a part that the handler reads back, and which therefore must not be dropped. Returns its offset.
    pub fn write_whole(&mut self, write: impl FnOnce(&mut Reply)) -> usize {
        let mut limit = std::mem::replace(&mut self.limit, ReplyLimit::NONE);
        let len = self.out.len().saturating_sub(self.start);
        if len > limit.bytes_max {
            // Otherwise a transaction could add such parts without end.
            limit.dropped = limit.dropped.saturating_add(len);
            self.discard_reply();
        }
        let start = self.out.len();
        write(self);
        self.limit = limit;
        start
    }

    /// Makes room for more bytes in `out`. Returns false if they must be dropped.
    #[inline]
    pub fn make_room(&mut self, bytes: usize) -> bool {
        self.out.capacity() - self.out.len() >= bytes || self.grow(bytes)
    }

    #[cold]
    fn grow(&mut self, bytes: usize) -> bool {
        let ReplyLimit { bytes_max, dropped } = self.limit;
        if bytes_max == usize::MAX {
            self.out.reserve(bytes);
            return true;
        }
        let left = self.bytes_left();
        // The buffer doubles, but not far beyond the limit.
        let step = self.out.capacity().min(left.max(self.start)).max(bytes);
        let has_grown = dropped == 0 && bytes <= left && self.out.try_reserve_exact(step).is_ok();
        if !has_grown {
            self.limit.dropped = dropped.saturating_add(bytes);
        }
        has_grown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_kind_of_reply_grows_beyond_the_limit() {
        let writes: [fn(&mut Reply); 10] = [
            |reply| reply.bulk(&[b'x'; 999]),
            |reply| reply.bulk(&[b'x'; 5000]),
            |reply| reply.int(i64::MIN),
            |reply| reply.null(),
            |reply| reply.null_array(),
            |reply| reply.bool(true),
            |reply| reply.double(0.1),
            |reply| reply.array(5000),
            |reply| reply.simple("string"),
            |reply| reply.verbatim("text"),
        ];
        for (write, protocol) in writes.into_iter().flat_map(|write| [(write, 2), (write, 3)]) {
            let mut reply = Reply::default();
            reply.set_protocol(protocol);
            reply.start_limited_reply(1);
            while reply.uncut_len() < 2 * LIMIT_MIN {
                write(&mut reply);
            }
            assert!(
                reply.out.len() > LIMIT_MIN - 6000 && reply.out.capacity() <= LIMIT_MIN,
                "{}",
                reply.out.capacity()
            );
            assert!(!reply.end_limited_reply());
            reply.discard_reply();
            reply.bulk(&vec![b'x'; 2 * LIMIT_MIN]);
            assert!(reply.out.len() > 2 * LIMIT_MIN && reply.end_limited_reply());
        }
    }
}
