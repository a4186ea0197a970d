//! What a read under a rule makes of a value. `GET` returns it, and `JSON.GET` a part of it.

use larder_base::number::Digits;
use larder_request::reply::Reply;
use larder_store::{CacheEntry, ValueRef};

/// Turns the values that rules and loaders provide into replies.
pub trait ValueView {
    /// Whether the command can read a value of this type.
    fn accepts(&self, entry: CacheEntry<'_>) -> bool;

    /// Replies for an entry that the view accepts.
    fn reply_entry(&self, reply: &mut Reply, entry: CacheEntry<'_>);

    /// Replies for a string that the loader has returned, and that is not in the store.
    fn reply_loaded(&self, reply: &mut Reply, bytes: &[u8]);
}

/// The view of `GET` and `MGET`.
pub struct WholeString;

impl ValueView for WholeString {
    #[inline]
    fn accepts(&self, entry: CacheEntry<'_>) -> bool {
        entry.block_kind() != larder_store::header::BlockKind::Object
    }

    #[inline]
    fn reply_entry(&self, reply: &mut Reply, entry: CacheEntry<'_>) {
        reply.string(entry);
    }

    fn reply_loaded(&self, reply: &mut Reply, bytes: &[u8]) {
        reply.bulk(bytes);
    }
}

/// Scratch space for a value that the store does not keep as one slice.
#[derive(Default)]
pub struct ValueBuffer {
    digits: Digits,
    joined: Vec<u8>,
}

/// Returns the value as one slice. Uses `text` as scratch space where the store does not keep it that way.
#[inline]
pub fn value_bytes<'a>(value: ValueRef<'a>, text: &'a mut ValueBuffer) -> &'a [u8] {
    match value {
        ValueRef::Bytes(bytes) => bytes,
        ValueRef::Int(n) => text.digits.format(n).as_bytes(),
        ValueRef::Pieces(pieces) => {
            text.joined = pieces.to_vec();
            &text.joined
        }
        ValueRef::Compressed(value) => {
            text.joined = value.to_vec();
            &text.joined
        }
        ValueRef::Object(_) => unreachable!("string commands reject other types"),
    }
}
