//! Encodes replies in the protocol of the connection: RESP2, or RESP3 after `HELLO 3`.

mod limit;
mod long_strings;

use super::error_reply::ErrorReply;
use larder_base::number::{Digits, push_f64, push_integer};
use larder_store::{CacheEntry, CompressedValue, LongString, Pieces, ValueRef};
use larder_types::element::Element;
use limit::ReplyLimit;
use long_strings::LongStrings;
pub use long_strings::SendProgress;
use std::ops::Range;

/// The most bytes of a number with its type, or of the header and the line end around a string.
const FRAME_MAX: usize = 32;

/// The length from which a string outside the store is shared instead of copied.
const SHARED_MIN: usize = 64 * 1024;

/// The room for a number that a caller formats.
const WRITTEN_MAX: usize = 128;

/// The output buffer of a connection, and its protocol version.
#[derive(Debug)]
pub struct Reply {
    pub out: Vec<u8>,
    /// 2 or 3.
    protocol: u8,
    /// The offset of the current command's reply.
    start: usize,
    takes_long: bool,
    long: LongStrings,
    limit: ReplyLimit,
}

impl Default for Reply {
    fn default() -> Reply {
        let long = LongStrings::default();
        Reply { out: Vec::new(), protocol: 2, start: 0, takes_long: false, long, limit: ReplyLimit::NONE }
    }
}

impl Reply {
    pub fn protocol(&self) -> u8 {
        self.protocol
    }

    pub fn set_protocol(&mut self, protocol: u8) {
        self.protocol = protocol;
    }

    /// Starts the reply to the next command. Returns its offset.
    pub fn start_reply(&mut self) -> usize {
        self.start = self.out.len();
        self.start
    }

    /// Discards what the current command has replied so far.
    pub fn discard_reply(&mut self) {
        match self.has_long() {
            true => self.truncate(self.start),
            false => self.out.truncate(self.start),
        }
    }

    /// Inserts push messages before the current reply. [`Reply::discard_reply`] does not remove them.
    pub fn insert_before_reply(&mut self, messages: &[u8]) {
        self.out.extend_from_slice(messages);
        self.out[self.start..].rotate_right(messages.len());
        self.move_long(self.start, messages.len() as isize);
        self.start += messages.len();
    }

    fn is_resp3(&self) -> bool {
        self.protocol == 3
    }

    #[inline]
    pub fn ok(&mut self) {
        self.out.extend_from_slice(b"+OK\r\n");
    }

    /// A simple string, which must not contain line ends.
    pub fn simple(&mut self, text: &str) {
        debug_assert!(!text.contains(['\r', '\n']));
        self.line(b'+', text.as_bytes());
    }

    pub fn error(&mut self, error: &ErrorReply) {
        self.line(b'-', &error.wire());
    }

    fn line(&mut self, kind: u8, text: &[u8]) {
        if self.make_room(text.len() + 3) {
            self.out.push(kind);
            self.out.extend_from_slice(text);
            self.out.extend_from_slice(b"\r\n");
        }
    }

    #[inline]
    fn constant(&mut self, bytes: &'static [u8]) {
        if self.make_room(bytes.len()) {
            self.out.extend_from_slice(bytes);
        }
    }

    pub fn int(&mut self, n: i64) {
        if !self.make_room(FRAME_MAX) {
            return;
        }
        if (0..10).contains(&n) {
            self.out.extend_from_slice(&[b':', b'0' + n as u8, b'\r', b'\n']);
        } else {
            self.out.push(b':');
            push_integer(&mut self.out, n);
            self.out.extend_from_slice(b"\r\n");
        }
    }

    /// A count, as an integer.
    pub fn count(&mut self, n: usize) {
        self.int(n as i64);
    }

    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        match HEADS.get(bytes.len()) {
            Some(head) if self.make_room(ReplyHeader::room_for(bytes)) => head.push_with(b'$', bytes, &mut self.out),
            Some(_) => {}
            None => self.long_bulk(bytes),
        }
    }

    fn long_bulk(&mut self, bytes: &[u8]) {
        if !self.make_room(FRAME_MAX + bytes.len()) {
            return;
        }
        self.long_head(b'$', bytes.len());
        self.out.extend_from_slice(bytes);
        self.out.extend_from_slice(b"\r\n");
    }

    pub fn text(&mut self, text: &str) {
        self.bulk(text.as_bytes());
    }

    /// An integer as a bulk string.
    pub fn bulk_int(&mut self, n: i64) {
        self.bulk(Digits::new().format(n).as_bytes());
    }

    /// The string of an entry.
    #[inline]
    pub fn string(&mut self, entry: CacheEntry<'_>) {
        self.value(entry.value(), entry.long());
    }

    /// A string that the node keeps outside the store.
    pub fn shared_string(&mut self, string: &LongString) {
        self.value(ValueRef::Bytes(string), (string.len() >= SHARED_MIN).then(|| string.clone()));
    }

    /// A string value, with its buffer if it is long. If the connection supports it, the output refers to that buffer
    /// instead of copying it, so unread replies take no memory for their values.
    #[inline]
    pub fn value(&mut self, value: ValueRef<'_>, long: Option<LongString>) {
        if let Some(string) = long.filter(|_| self.takes_long) {
            return self.push_long(string);
        }
        match value {
            ValueRef::Bytes(bytes) => self.bulk(bytes),
            ValueRef::Int(n) => self.bulk_int(n),
            ValueRef::Pieces(pieces) => self.pieces(pieces, 0..pieces.len()),
            ValueRef::Compressed(value) => self.decompressed(value),
            ValueRef::Object(_) => unreachable!("commands on strings refuse other types before they reply"),
        }
    }

    /// Like [`Reply::value`], as one bulk string with other parts before the value and a line end behind it.
    pub fn line_and_value(&mut self, line: &[&[u8]], value: ValueRef<'_>, long: Option<LongString>) {
        let long = long.filter(|_| self.takes_long);
        let len = line.iter().map(|part| part.len()).sum::<usize>() + value.len() + 2;
        let shared = long.as_ref().map_or(0, |string| string.len());
        if !self.make_room(FRAME_MAX + len - shared) {
            return;
        }
        self.head(b'$', len);
        line.iter().for_each(|part| self.out.extend_from_slice(part));
        match long {
            Some(string) => self.refer_to(string),
            None => value.append_to(&mut self.out),
        }
        self.out.extend_from_slice(b"\r\n\r\n");
    }

    /// An element of a collection.
    #[inline]
    pub fn element(&mut self, element: Element<'_>) {
        match element {
            Element::Int(n) => self.bulk_int(n),
            Element::Text(text) => self.bulk(text),
        }
    }

    /// A range of a segmented string, as a bulk string.
    pub fn pieces(&mut self, pieces: Pieces<'_>, range: Range<usize>) {
        if !self.make_room(FRAME_MAX + range.len()) {
            return;
        }
        self.head(b'$', range.len());
        pieces.append_range(range, &mut self.out);
        self.out.extend_from_slice(b"\r\n");
    }

    /// A compressed string as a bulk string. It is decompressed straight into the output.
    #[cold]
    fn decompressed(&mut self, value: CompressedValue<'_>) {
        if !self.make_room(FRAME_MAX + value.len()) {
            return;
        }
        self.head(b'$', value.len());
        value.append_to(&mut self.out);
        self.out.extend_from_slice(b"\r\n");
    }

    /// Text for people, such as that of `INFO`. RESP3 marks it as `txt`.
    pub fn verbatim(&mut self, text: &str) {
        if !self.is_resp3() {
            return self.text(text);
        }
        if !self.make_room(FRAME_MAX + text.len()) {
            return;
        }
        self.head(b'=', text.len() + 4);
        self.out.extend_from_slice(b"txt:");
        self.out.extend_from_slice(text.as_bytes());
        self.out.extend_from_slice(b"\r\n");
    }

    pub fn null(&mut self) {
        self.constant(if self.is_resp3() { b"_\r\n" } else { b"$-1\r\n" });
    }

    /// The null reply of commands that otherwise return an array.
    pub fn null_array(&mut self) {
        self.constant(if self.is_resp3() { b"_\r\n" } else { b"*-1\r\n" });
    }

    pub fn bool(&mut self, yes: bool) {
        match (self.is_resp3(), yes) {
            (true, true) => self.constant(b"#t\r\n"),
            (true, false) => self.constant(b"#f\r\n"),
            (false, _) => self.int(i64::from(yes)),
        }
    }

    /// A double. RESP2 sends it as a bulk string.
    pub fn double(&mut self, n: f64) {
        self.double_with(|out| push_f64(out, n));
    }

    /// A double that the caller formats.
    pub fn double_with(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        if !self.is_resp3() {
            return self.bulk_with(write);
        }
        if !self.make_room(WRITTEN_MAX) {
            return;
        }
        self.out.push(b',');
        write(&mut self.out);
        self.out.extend_from_slice(b"\r\n");
    }

    /// A bulk string that the caller writes into the buffer. It is moved once to insert its length, so it should be
    /// short.
    pub fn bulk_with(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        if !self.make_room(WRITTEN_MAX) {
            return;
        }
        let start = self.out.len();
        write(&mut self.out);
        let len = self.out.len() - start;
        self.insert_at(start, |reply| reply.head(b'$', len));
        self.out.extend_from_slice(b"\r\n");
    }

    /// The header of an array. The elements follow.
    pub fn array(&mut self, len: usize) {
        self.head(b'*', len);
    }

    /// The header of a map of `len` pairs. RESP2 sends a flat array.
    pub fn map(&mut self, len: usize) {
        if self.is_resp3() { self.head(b'%', len) } else { self.head(b'*', len * 2) }
    }

    /// The header of a set. RESP2 sends an array.
    pub fn set(&mut self, len: usize) {
        self.head(if self.is_resp3() { b'~' } else { b'*' }, len);
    }

    /// The header of a push message. RESP2 sends an array.
    pub fn push(&mut self, len: usize) {
        self.head(if self.is_resp3() { b'>' } else { b'*' }, len);
    }

    /// Inserts something at offset `start`, such as the header of an array whose length was not known before.
    pub fn insert_at(&mut self, start: usize, write: impl FnOnce(&mut Reply)) {
        let end = self.out.len();
        write(self);
        let written = self.out.len() - end;
        self.out[start..].rotate_right(written);
        if self.has_long() {
            self.move_long(start, written as isize);
        }
    }

    #[inline]
    fn head(&mut self, kind: u8, len: usize) {
        if !self.make_room(FRAME_MAX) {
            return;
        }
        match HEADS.get(len) {
            Some(head) => head.push(kind, &mut self.out),
            None => self.long_head(kind, len),
        }
    }

    fn long_head(&mut self, kind: u8, len: usize) {
        self.out.push(kind);
        push_integer(&mut self.out, len);
        self.out.extend_from_slice(b"\r\n");
    }
}

/// The headers for lengths up to 999, which cover nearly all replies.
static HEADS: [ReplyHeader; 1000] = heads();

/// The first line of a reply, without its type byte.
#[derive(Clone, Copy)]
struct ReplyHeader {
    bytes: [u8; 7],
    /// The number of bytes in use.
    len: u8,
}

impl ReplyHeader {
    /// The capacity that [`ReplyHeader::push_with`] needs.
    #[inline]
    fn room_for(body: &[u8]) -> usize {
        size_of::<ReplyHeader>() + body.len() + 2
    }

    #[inline]
    fn push(self, kind: u8, out: &mut Vec<u8>) {
        let end = out.len() + usize::from(self.len);
        out.extend_from_slice(&self.begin(kind));
        out.truncate(end);
    }

    /// Appends a complete bulk string with a single capacity check. With three checks a `GET` would spend twice the
    /// time on its reply.
    #[inline]
    fn push_with(self, kind: u8, body: &[u8], out: &mut Vec<u8>) {
        let (start, head) = (out.len(), usize::from(self.len));
        out.reserve(ReplyHeader::room_for(body));
        // SAFETY: `reserve` makes room for the longest header (seven bytes), the body and the line end, so all writes
        // end within it. They initialize every byte up to the new length.
        unsafe {
            let at = out.as_mut_ptr().add(start);
            at.cast::<[u8; 7]>().write(self.begin(kind));
            at.add(head).copy_from_nonoverlapping(body.as_ptr(), body.len());
            at.add(head + body.len()).cast::<[u8; 2]>().write(*b"\r\n");
            out.set_len(start + head + body.len() + 2);
        }
    }

    #[inline]
    fn begin(mut self, kind: u8) -> [u8; 7] {
        self.bytes[0] = kind;
        self.bytes
    }
}

const fn heads() -> [ReplyHeader; 1000] {
    let mut heads = [ReplyHeader { bytes: [0; 7], len: 0 }; 1000];
    let mut len = 0;
    while len < heads.len() {
        let (head, mut at) = (&mut heads[len], 1);
        let mut unit = if len > 99 {
            100
        } else if len > 9 {
            10
        } else {
            1
        };
        while unit > 0 {
            head.bytes[at] = b'0' + (len / unit % 10) as u8;
            (at, unit) = (at + 1, unit / 10);
        }
        (head.bytes[at], head.bytes[at + 1], head.len) = (b'\r', b'\n', at as u8 + 2);
        len += 1;
    }
    heads
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(protocol: u8, write: impl FnOnce(&mut Reply)) -> String {
        let mut reply = Reply::default();
        reply.set_protocol(protocol);
        write(&mut reply);
        String::from_utf8(reply.out).unwrap()
    }

    #[test]
    fn resp2_and_resp3_encode_types_differently() {
        let all = |reply: &mut Reply| {
            reply.null();
            reply.null_array();
            reply.bool(true);
            reply.double(1.5);
            reply.map(2);
            reply.set(1);
            reply.push(3);
            reply.verbatim("x");
        };
        assert_eq!(written(2, all), "$-1\r\n*-1\r\n:1\r\n$3\r\n1.5\r\n*4\r\n*1\r\n*3\r\n$1\r\nx\r\n");
        assert_eq!(written(3, all), "_\r\n_\r\n#t\r\n,1.5\r\n%2\r\n~1\r\n>3\r\n=5\r\ntxt:x\r\n");
    }

    #[test]
    fn headers_contain_the_length() {
        for len in (0..1100).chain([99_999, 100_000]) {
            assert_eq!(written(2, |reply| reply.array(len)), format!("*{len}\r\n"));
        }
    }

    #[test]
    fn discarding_a_reply_keeps_messages() {
        let mut reply = Reply::default();
        reply.ok();
        assert_eq!(reply.start_reply(), 5);
        reply.int(1);
        reply.insert_before_reply(b">one");
        reply.insert_before_reply(b">two");
        assert_eq!(reply.out, b"+OK\r\n>one>two:1\r\n");
        reply.discard_reply();
        assert_eq!(reply.out, b"+OK\r\n>one>two");
    }

    #[test]
    fn stored_integers_are_sent_as_strings() {
        assert_eq!(written(3, |reply| reply.value(ValueRef::Int(-12), None)), "$3\r\n-12\r\n");
    }
}
