//! What a read under a rule makes of a value. `GET` returns it, and `JSON.GET` a part of it.

use larder_request::reply::Reply;
use larder_store::CacheEntry;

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
        reply.value(entry.value());
    }

    fn reply_loaded(&self, reply: &mut Reply, bytes: &[u8]) {
        reply.bulk(bytes);
    }
}
