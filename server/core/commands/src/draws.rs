//! Replies of random elements that may repeat. The request alone decides their size, however small the collection is.

use crate::*;

/// The maximum size of such a reply in bytes, for connections without a smaller limit.
const REPLY_MAX: usize = 512 << 20;

/// Elements to draw between two checks of the reply's size.
const BATCH_MIN: usize = 4096;

/// Hands out batches of draws until the reply is complete or too large.
pub struct Draws<'a> {
    reply: &'a mut Reply,
    /// The length of the buffer at which the reply is too large.
    end: usize,
    left: usize,
    batch: usize,
}

impl<'a> Draws<'a> {
    /// `count` draws from a collection of `len` elements. A batch may cost a pass over all of them.
    pub fn new(reply: &'a mut Reply, count: usize, len: usize) -> Draws<'a> {
        Draws { end: reply.out.len() + REPLY_MAX, reply, left: count, batch: len.max(BATCH_MIN) }
    }

    /// The number of elements to draw next, if any.
    ///
    /// # Errors
    ///
    /// If the reply is too large.
    pub fn next_batch(&mut self) -> Result<Option<usize>, ErrorReply> {
        if self.reply.out.len() > self.end || self.reply.is_cut() {
            return Err(ErrorReply::OutOfRange("value"));
        }
        let now = self.left.min(self.batch);
        self.left -= now;
        Ok((now > 0).then_some(now))
    }

    /// Writes an element, unless the reply is too large already.
    pub fn write(&mut self, write: impl FnOnce(&mut Reply)) {
        if self.reply.out.len() <= self.end {
            write(self.reply);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excessive_reply_is_rejected() {
        let draw = |count| {
            let mut reply = Reply::default();
            let mut draws = Draws { end: 100_000, ..Draws::new(&mut reply, count, 1) };
            let outcome = loop {
                match draws.next_batch() {
                    Ok(Some(now)) => (0..now).for_each(|_| draws.write(|reply| reply.bulk(b"member"))),
                    ended => break ended,
                }
            };
            (outcome, reply.out.len())
        };
        assert_eq!(draw(usize::MAX), (Err(ErrorReply::OutOfRange("value")), 100_008));
        assert_eq!(draw(8_000), (Ok(None), 8_000 * "$6\r\nmember\r\n".len()));
    }
}
