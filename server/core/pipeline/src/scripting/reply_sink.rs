//! Encodes the result of a script in the protocol of the connection.

use super::error_counts::ErrorCounts;
use larder_base::number::push_integer;
use larder_request::error_reply::ErrorReply;
use larder_request::reply::Reply;
use larder_script::ReplySink;

/// The reply of a script.
pub struct ScriptReply<'a> {
    pub reply: &'a mut Reply,
    pub errors: &'a ErrorCounts<'a>,
}

impl ReplySink for ScriptReply<'_> {
    fn null(&mut self) {
        self.reply.null();
    }

    fn bool(&mut self, yes: bool) {
        self.reply.bool(yes);
    }

    fn int(&mut self, number: i64) {
        self.reply.int(number);
    }

    fn double(&mut self, number: f64) {
        self.reply.double(number);
    }

    fn big_number(&mut self, digits: &[u8]) {
        if self.reply.protocol() == 3 { push_line(self.reply, b'(', digits) } else { self.reply.bulk(digits) }
    }

    fn bulk(&mut self, bytes: &[u8]) {
        self.reply.bulk(bytes);
    }

    fn verbatim(&mut self, format: &[u8], text: &[u8]) {
        if self.reply.protocol() != 3 {
            return self.reply.bulk(text);
        }
        if !self.reply.make_room(text.len()) {
            return;
        }
        // The format always has three letters, whatever the script returns.
        let mut letters = *b"txt";
        letters.iter_mut().zip(format).for_each(|(letter, said)| *letter = *said);
        self.reply.out.push(b'=');
        push_integer(&mut self.reply.out, text.len() + 4);
        for part in [&b"\r\n"[..], &letters, b":", text, b"\r\n"] {
            self.reply.out.extend_from_slice(part);
        }
    }

    fn status(&mut self, text: &[u8]) {
        push_line(self.reply, b'+', text);
    }

    fn error(&mut self, text: &[u8]) {
        self.errors.add_returned(text);
        self.reply.error(&ErrorReply::Bytes(text.to_vec()));
    }

    fn array(&mut self, len: usize) {
        self.reply.array(len);
    }

    fn map(&mut self, len: usize) {
        self.reply.map(len);
    }

    fn set(&mut self, len: usize) {
        self.reply.set(len);
    }

    fn written(&self) -> usize {
        self.reply.uncut_len()
    }
}

/// Writes text as a single line. Line ends in it become spaces.
fn push_line(reply: &mut Reply, kind: u8, text: &[u8]) {
    if !reply.make_room(text.len() + 3) {
        return;
    }
    reply.out.push(kind);
    reply.out.extend(text.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }));
    reply.out.extend_from_slice(b"\r\n");
}
