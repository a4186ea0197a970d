//! Long strings in the output. They are sent from the value's own buffer and not copied.

use super::{FRAME_MAX, Reply};
use larder_store::LongString;
use std::collections::VecDeque;

/// The long strings of an output in order, each with its offset in `out`. A line end follows each.
#[derive(Debug, Default)]
pub(super) struct LongStrings {
    strings: VecDeque<(usize, LongString)>,
    /// The total number of bytes.
    bytes: usize,
}

/// How much of an output has been sent: an offset in `out`, and an offset in the long string at that place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SendProgress {
    pub bytes: usize,
    of_long: usize,
}

impl LongStrings {
    #[cold]
    fn bytes_from(&self, start: usize) -> usize {
        self.strings.iter().rev().take_while(|(at, _)| *at >= start).map(|(_, string)| string.len()).sum()
    }

    fn remove(&mut self, index: usize) {
        let removed = self.strings.remove(index);
        self.bytes -= removed.map_or(0, |(_, string)| string.len());
    }
}

impl Reply {
    /// An output that may refer to long strings. It must be sent with [`Reply::slices`], not from `out` alone.
    pub fn with_long_strings() -> Reply {
        Reply { takes_long: true, ..Reply::default() }
    }

    /// Bytes of the output, including long strings.
    #[inline]
    pub fn size(&self) -> usize {
        self.out.len() + self.long.bytes
    }

    /// Bytes of the output from offset `start` on, including long strings.
    #[inline]
    pub fn size_from(&self, start: usize) -> usize {
        self.out.len() - start + if self.has_long() { self.long.bytes_from(start) } else { 0 }
    }

    #[inline]
    pub fn has_long(&self) -> bool {
        self.long.bytes > 0
    }

    /// Adds a long string as a bulk string.
    pub(super) fn push_long(&mut self, string: LongString) {
        if self.make_room(FRAME_MAX) {
            self.long_head(b'$', string.len());
            self.refer_to(string);
            self.out.extend_from_slice(b"\r\n");
        }
    }

    /// Puts a long string at the end of the output. The caller adds a line end.
    ///
    /// The first one of a reply is exempt from the reply's limit, as it cannot exceed the data that the request names.
    pub(super) fn refer_to(&mut self, string: LongString) {
        if self.last_long_from(self.start).is_none() || self.count_shared(string.len()) {
            self.long.bytes += string.len();
            self.long.strings.push_back((self.out.len(), string));
        }
    }

    /// The last long string from offset `start` on.
    pub fn last_long_from(&self, start: usize) -> Option<&LongString> {
        self.long.strings.back().filter(|(at, _)| *at >= start).map(|(_, string)| string)
    }

    /// Adjusts the offsets of long strings after the bytes from `from` on have moved.
    pub fn move_long(&mut self, from: usize, by: isize) {
        let moved = self.long.strings.iter_mut().filter(|(at, _)| *at >= from);
        moved.for_each(|(at, _)| *at = at.wrapping_add_signed(by));
    }

    /// Removes everything from offset `len` on.
    pub fn truncate(&mut self, len: usize) {
        self.out.truncate(len);
        while self.long.strings.back().is_some_and(|(at, _)| *at >= len) {
            self.long.remove(self.long.strings.len() - 1);
        }
    }

    /// Replaces a complete reply.
    pub fn replace(&mut self, from: usize, to: usize, bytes: &[u8]) {
        self.out.splice(from..to, bytes.iter().copied());
        while let Some(index) = self.long.strings.iter().position(|(at, _)| (from..to).contains(at)) {
            self.long.remove(index);
        }
        self.move_long(to, bytes.len() as isize - (to - from) as isize);
    }

    /// The unsent slices up to the offset `end` of `out`.
    pub fn slices(&self, sent: SendProgress, end: usize) -> impl Iterator<Item = &[u8]> {
        let strings = self.long.strings.iter().take_while(move |(at, _)| *at < end);
        let (mut from, mut skipped) = (sent.bytes, sent.of_long);
        let parts = strings.flat_map(move |(at, string)| {
            let before = &self.out[std::mem::replace(&mut from, *at)..*at];
            [before, &string[std::mem::take(&mut skipped)..]]
        });
        let last = self.long.strings.iter().take_while(|(at, _)| *at < end).last().map_or(sent.bytes, |(at, _)| *at);
        parts.chain([&self.out[last..end]]).filter(|slice| !slice.is_empty())
    }

    /// Records that more bytes have been sent.
    #[inline]
    pub fn note_sent(&mut self, sent: &mut SendProgress, bytes: usize) {
        match self.has_long() {
            true => self.note_long_sent(sent, bytes),
            false => sent.bytes += bytes,
        }
    }

    fn note_long_sent(&mut self, sent: &mut SendProgress, mut bytes: usize) {
        while let Some((at, string)) = self.long.strings.front() {
            let (before, left) = (at - sent.bytes, string.len() - sent.of_long);
            if bytes < before + left {
                sent.bytes += bytes.min(before);
                sent.of_long += bytes.saturating_sub(before);
                return;
            }
            bytes -= before + left;
            *sent = SendProgress { bytes: *at, of_long: 0 };
            self.long.remove(0);
        }
        sent.bytes += bytes;
    }

    /// Removes the sent bytes from the buffer.
    pub fn forget_sent(&mut self, sent: &mut SendProgress) {
        let bytes = std::mem::take(&mut sent.bytes);
        self.out.drain(..bytes);
        self.move_long(0, -(bytes as isize));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn string(byte: u8, len: usize) -> LongString {
        vec![byte; len].into()
    }

    fn text(reply: &Reply, sent: SendProgress, end: usize) -> String {
        String::from_utf8(reply.slices(sent, end).collect::<Vec<_>>().concat()).unwrap()
    }

    fn reply() -> Reply {
        let mut reply = Reply::with_long_strings();
        reply.ok();
        reply.push_long(string(b'a', 3));
        reply.int(7);
        reply.push_long(string(b'b', 12));
        reply
    }

    const WHOLE: &str = "+OK\r\n$3\r\naaa\r\n:7\r\n$12\r\nbbbbbbbbbbbb\r\n";

    #[test]
    fn partial_sends_deliver_everything() {
        for step in 1..=WHOLE.len() {
            let (mut reply, mut sent, mut seen) = (reply(), SendProgress::default(), String::new());
            assert_eq!(reply.size(), WHOLE.len());
            while seen.len() < WHOLE.len() {
                let rest = text(&reply, sent, reply.out.len());
                assert_eq!(rest, WHOLE[seen.len()..], "{step} at a time");
                let bytes = step.min(rest.len());
                seen.push_str(&rest[..bytes]);
                reply.note_sent(&mut sent, bytes);
                if seen.len() % 2 == 0 {
                    reply.forget_sent(&mut sent);
                }
            }
            assert_eq!((sent.bytes, reply.size()), (reply.out.len(), reply.out.len()));
        }
    }

    #[test]
    fn long_strings_follow_changes_to_their_reply() {
        let all = |reply: &Reply| text(reply, SendProgress::default(), reply.out.len());
        let mut taken_back = reply();
        taken_back.start_reply();
        taken_back.push_long(string(b'c', 5));
        taken_back.insert_before_reply(b"+first\r\n");
        assert_eq!(all(&taken_back), format!("{WHOLE}+first\r\n$5\r\nccccc\r\n"));
        taken_back.discard_reply();
        assert_eq!(all(&taken_back), format!("{WHOLE}+first\r\n"));
        let mut replaced = reply();
        replaced.replace(5, 11, b"-ERR no\r\n");
        assert_eq!(all(&replaced), "+OK\r\n-ERR no\r\n:7\r\n$12\r\nbbbbbbbbbbbb\r\n");
        let mut headed = reply();
        headed.insert_at(0, |reply| reply.array(4));
        assert_eq!(all(&headed), format!("*4\r\n{WHOLE}"));
        assert_eq!(text(&headed, SendProgress::default(), 9), "*4\r\n+OK\r\n", "the rest is held back");
    }
}
