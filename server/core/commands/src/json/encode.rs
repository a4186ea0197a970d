//! JSON values as replies: as text, or as the types of RESP.

use super::*;
use larder_json::{Format, Meter, Number, TEXT_BYTES_MAX};

/// The first capacity for the text of a reply, which is enough for most single fields.
const TEXT_BYTES_USUAL: usize = 128;

/// The option `FORMAT`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplyFormat {
    /// All matches in one text.
    String,
    /// A text for each match.
    Strings,
    /// `EXPAND1`: null, booleans and numbers as types of RESP3, and all else as text.
    ExpandScalars,
    /// Everything as types of RESP3.
    Expand,
}

pub(super) const BAD_FORMAT: ErrorReply = ErrorReply::text("ERR wrong reply format");
pub(super) const NEEDS_RESP3: ErrorReply = ErrorReply::text("ERR FORMAT argument is not supported on RESP2");

impl ReplyFormat {
    pub(super) fn parse(word: &[u8]) -> Result<ReplyFormat, ErrorReply> {
        match word {
            b"STRING" => Ok(ReplyFormat::String),
            b"STRINGS" => Ok(ReplyFormat::Strings),
            b"EXPAND1" => Ok(ReplyFormat::ExpandScalars),
            b"EXPAND" => Ok(ReplyFormat::Expand),
            _ => Err(BAD_FORMAT),
        }
    }

    /// Replies with one value. `layout` applies to texts. The result of a write has no meter, as it cannot be refused.
    pub(super) fn reply(
        self,
        reply: &mut Reply,
        value: Value<'_>,
        layout: &Format<'_>,
        meter: Option<Meter<'_>>,
    ) -> Result<(), Error> {
        match (self, value.view()) {
            _ if reply.is_cut() => Ok(()),
            (ReplyFormat::Expand, _) | (ReplyFormat::ExpandScalars, View::Null | View::Bool(_) | View::Number(_)) => {
                let start = reply.out.len();
                reply_expanded(reply, value);
                meter.map_or(Ok(()), |meter| meter.spend_on_reply(reply.out.len() - start))
            }
            _ => reply_text(reply, |out, bytes_max| value.write(layout, out, bytes_max, meter)),
        }
    }
}

/// Replies with a text. `write` gets the length at which it must give up, so the limit of the reply also holds for it.
pub(super) fn reply_text(
    reply: &mut Reply,
    write: impl FnOnce(&mut Vec<u8>, usize) -> Result<(), Error>,
) -> Result<(), Error> {
    let bytes_max = if reply.is_cut() { 0 } else { reply.bytes_left().min(TEXT_BYTES_MAX) };
    let mut written = Vec::with_capacity(TEXT_BYTES_USUAL);
    match write(&mut written, bytes_max) {
        Ok(()) => reply.bulk(&written),
        Err(Error::TextTooLarge) if bytes_max < TEXT_BYTES_MAX => reply.cut(),
        Err(error) => return Err(error),
    }
    Ok(())
}

pub(super) fn reply_number(reply: &mut Reply, number: Number) {
    match number {
        Number::Integer(integer) => reply.int(integer),
        other => reply.double(other.to_f64()),
    }
}

fn reply_expanded(reply: &mut Reply, value: Value<'_>) {
    match value.view() {
        View::Null => reply.null(),
        View::Bool(yes) => reply.bool(yes),
        View::Number(number) => reply_number(reply, number),
        View::String(bytes) => reply.bulk(bytes),
        View::Array(array) => {
            reply.array(array.len());
            array.iter().for_each(|element| reply_expanded(reply, element));
        }
        View::Object(object) => {
            reply.map(object.len());
            for (name, member) in object.iter() {
                reply.bulk(name);
                reply_expanded(reply, member);
            }
        }
    }
}

/// Replies as `JSON.RESP` does: arrays and objects are arrays that start with their bracket.
pub(super) fn reply_bracketed(reply: &mut Reply, value: Value<'_>) {
    match value.view() {
        _ if reply.is_cut() => {}
        View::Bool(yes) => reply.simple(if yes { "true" } else { "false" }),
        View::Array(array) => {
            reply.array(1 + array.len());
            reply.simple("[");
            array.iter().for_each(|element| reply_bracketed(reply, element));
        }
        View::Object(object) => {
            reply.array(1 + 2 * object.len());
            reply.simple("{");
            for (name, member) in object.iter() {
                reply.bulk(name);
                reply_bracketed(reply, member);
            }
        }
        View::Null | View::Number(_) | View::String(_) => reply_expanded(reply, value),
    }
}
