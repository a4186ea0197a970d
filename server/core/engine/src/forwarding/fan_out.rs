//! Merges the replies of a command that runs on several nodes, as a cluster-aware client would.

use crate::peer_reply::encode_request;
use crate::row::ReplyMerge;
use larder_base::number::{parse_i64, push_integer};
use larder_cluster::id::ShardId;
use larder_request::words::OwnedWords;
use larder_wire::resp::{Limits, Scan};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

/// The reply of a node, and the indexes of its keys among the command's keys.
pub struct NodeReply<'a> {
    pub keys: &'a [u32],
    pub reply: &'a [u8],
}

impl ReplyMerge {
    /// Merges the nodes' replies. If one is an error, the first error is the result.
    pub fn merge(self, replies: &[NodeReply<'_>]) -> Vec<u8> {
        let is_excused = |reply: &[u8]| self == ReplyMerge::AllServingOk && reply.starts_with(b"-CLUSTERDOWN ");
        if self != ReplyMerge::AnyOk
            && let Some(error) = replies.iter().find(|reply| reply.reply.starts_with(b"-") && !is_excused(reply.reply))
        {
            return error.reply.to_vec();
        }
        let merged = match self {
            ReplyMerge::Elements => elements(replies),
            ReplyMerge::AnyOk | ReplyMerge::AllServingOk => {
                let all = replies.iter().map(|reply| reply.reply);
                all.min_by_key(|reply| (reply.starts_with(b"-"), reply.starts_with(b"-NOTBUSY"))).map(<[u8]>::to_vec)
            }
            ReplyMerge::Union => union(replies),
            ReplyMerge::Counts => columns(replies, i64::saturating_add),
            ReplyMerge::Sum => numbers(replies, |a, b| a.saturating_add(b)),
            ReplyMerge::Min => numbers(replies, i64::min).or_else(|| columns(replies, i64::min)),
            ReplyMerge::AllOk => replies.first().map(|reply| reply.reply.to_vec()),
            ReplyMerge::By(merge) => merge.0(&replies.iter().map(|reply| reply.reply).collect::<Vec<_>>()),
            ReplyMerge::AnyNonNull => {
                let is_null = |reply: &&NodeReply<'_>| reply.reply == b"_\r\n" || reply.reply == b"$-1\r\n";
                let found: Vec<_> = replies.iter().filter(|reply| !is_null(reply)).collect();
                let chosen = RandomState::new().hash_one(0) as usize % found.len().max(1);
                found.get(chosen).copied().or(replies.first()).map(|reply| reply.reply.to_vec())
            }
        };
        merged.unwrap_or_else(|| UNEXPECTED_REPLY.to_vec())
    }
}

pub(super) const UNEXPECTED_REPLY: &[u8] =
    b"-ERR unexpected reply from another node of the cluster; does it run another version?\r\n";

fn numbers(replies: &[NodeReply<'_>], add: impl Fn(i64, i64) -> i64) -> Option<Vec<u8>> {
    let number = |reply: &NodeReply<'_>| parse_i64(reply.reply.strip_prefix(b":")?.strip_suffix(b"\r\n")?);
    let numbers: Option<Vec<i64>> = replies.iter().map(number).collect();
    let mut reply = b":".to_vec();
    push_integer(&mut reply, numbers?.into_iter().reduce(add)?);
    reply.extend_from_slice(b"\r\n");
    Some(reply)
}

/// Merges the integers at each position of equally long arrays. Other elements are those of the first.
fn columns(replies: &[NodeReply<'_>], add: fn(i64, i64) -> i64) -> Option<Vec<u8>> {
    let rows: Vec<Vec<&[u8]>> = replies.iter().map(|reply| split(reply.reply)).collect::<Option<_>>()?;
    let mut merged = head(rows.first()?.len());
    for (at, first) in rows.first()?.iter().enumerate() {
        let column: Vec<_> =
            rows.iter().map(|row| Some(NodeReply { keys: &[], reply: row.get(at)? })).collect::<Option<_>>()?;
        merged.extend(numbers(&column, add).unwrap_or_else(|| first.to_vec()));
    }
    Some(merged)
}

fn union(replies: &[NodeReply<'_>]) -> Option<Vec<u8>> {
    let mut all = replies.iter().map(|reply| split(reply.reply)).collect::<Option<Vec<_>>>()?.concat();
    all.sort_unstable();
    all.dedup();
    Some([head(all.len()), all.concat()].concat())
}

/// The encoded elements of an array.
pub(super) fn split(reply: &[u8]) -> Option<Vec<&[u8]>> {
    let (len, mut rest) = array(reply)?;
    (0..len).map(|_| rest.split_off(..element_len(rest)?)).collect()
}

/// The length of an encoded array, and its elements.
fn array(reply: &[u8]) -> Option<(usize, &[u8])> {
    let end = reply.iter().position(|&byte| byte == b'\r')?;
    let len = parse_i64(reply[..end].strip_prefix(b"*")?)?;
    Some((usize::try_from(len).ok()?, reply.get(end + 2..)?))
}

/// The encoded length of the first value.
fn element_len(bytes: &[u8]) -> Option<usize> {
    Scan::new(Limits::NONE).advance(bytes).ok()?
}

fn elements(replies: &[NodeReply<'_>]) -> Option<Vec<u8>> {
    let mut found: Vec<(u32, &[u8])> = Vec::new();
    for reply in replies {
        let elements = split(reply.reply).filter(|elements| elements.len() == reply.keys.len())?;
        found.extend(reply.keys.iter().copied().zip(elements));
    }
    found.sort_unstable_by_key(|(key, _)| *key);
    let mut reply = head(found.len());
    found.iter().for_each(|(_, element)| reply.extend_from_slice(element));
    Some(reply)
}

fn head(len: usize) -> Vec<u8> {
    let mut reply = b"*".to_vec();
    push_integer(&mut reply, len);
    reply.extend_from_slice(b"\r\n");
    reply
}

/// The cursor of a `SCAN` over all shards. The lower bits are the number of the shard, less one. That
/// has as few octal digits as possible, each with a bit that says whether another follows. The node's own cursor is above.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterCursor {
    pub shard: ShardId,
    pub inner: u64,
}

/// The most octal digits of a shard's number.
const SHARD_DIGITS_MAX: u32 = 8;

impl ClusterCursor {
    pub fn parse(word: &[u8]) -> Option<ClusterCursor> {
        let mut inner = larder_base::number::parse_cursor(word)?;
        let mut shard = 0;
        for _ in 0..SHARD_DIGITS_MAX {
            let digit = (inner % 16) as u32;
            shard = shard * 8 + digit % 8;
            inner /= 16;
            if digit < 8 {
                break;
            }
        }
        Some(ClusterCursor { shard: ShardId(shard + 1), inner })
    }

    /// Starts over if its shard has no slots any more, since any other shard may have its keys.
    pub fn among(self, shards: &[ShardId]) -> Option<ClusterCursor> {
        if shards.contains(&self.shard) {
            Some(self)
        } else {
            Some(ClusterCursor { shard: *shards.first()?, inner: 0 })
        }
    }

    /// The request for its shard: the client's words, with the node's own cursor.
    pub(super) fn request(self, words: &OwnedWords) -> Arc<[u8]> {
        let inner = self.inner.to_string();
        let mut words: Vec<&[u8]> = words.words().iter().collect();
        words[1] = inner.as_bytes();
        encode_request(words.iter().copied())
    }

    pub fn number(self) -> u64 {
        let shard = u64::from(self.shard.0 - 1);
        let mut number = self.inner << 4 | (shard % 8);
        let mut rest = shard / 8;
        while rest > 0 {
            number = number << 4 | (8 + rest % 8);
            rest /= 8;
        }
        number
    }

    /// Replaces the cursor in a node's reply, so that it continues over all `shards`, which are in ascending order.
    pub fn advance(self, reply: &[u8], shards: &[ShardId]) -> Vec<u8> {
        if reply.starts_with(b"-") {
            return reply.to_vec();
        }
        let changed = || {
            let (2, rest) = array(reply)? else { return None };
            let (cursor, keys) = rest.split_at_checked(element_len(rest)?)?;
            let digits = cursor.strip_suffix(b"\r\n")?;
            let digits = &digits[digits.iter().rposition(|&byte| byte == b'\n')? + 1..];
            let next = match larder_base::number::parse_cursor(digits)? {
                0 if let Some(&shard) = shards.iter().find(|shard| **shard > self.shard) => {
                    ClusterCursor { shard, inner: 0 }.number()
                }
                0 => 0,
                inner => ClusterCursor { inner, ..self }.number(),
            };
            let mut text = Vec::new();
            push_integer(&mut text, next);
            let mut reply = head(2);
            larder_replication::command_encoding::push_bulk(&mut reply, &text);
            reply.extend_from_slice(keys);
            Some(reply)
        };
        changed().unwrap_or_else(|| UNEXPECTED_REPLY.to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(gather: ReplyMerge, replies: &[(&[u32], &str)]) -> String {
        let replies: Vec<(&[u32], String)> =
            replies.iter().map(|(keys, text)| (*keys, text.replace(' ', "\r\n") + "\r\n")).collect();
        let replies: Vec<NodeReply<'_>> =
            replies.iter().map(|(keys, reply)| NodeReply { keys, reply: reply.as_bytes() }).collect();
        String::from_utf8(gather.merge(&replies)).unwrap().trim_end().replace("\r\n", " ")
    }

    #[test]
    fn replies_are_merged() {
        let (one, other): (&[u32], &[u32]) = (&[0, 3], &[1, 2]);
        assert_eq!(
            merged(ReplyMerge::Elements, &[(one, "*2 $1 a $-1"), (other, "*2 *1 :7 $0 ")]),
            "*4 $1 a *1 :7 $0  $-1"
        );
        assert_eq!(merged(ReplyMerge::Sum, &[(one, ":2"), (other, ":40")]), ":42");
        assert_eq!(merged(ReplyMerge::Min, &[(one, ":2"), (other, ":1")]), ":1");
        assert_eq!(merged(ReplyMerge::Min, &[(one, "*2 :0 :2"), (other, "*2 :1 :1")]), "*2 :0 :1");
        assert_eq!(merged(ReplyMerge::AllOk, &[(one, "+OK"), (other, "+OK")]), "+OK");
        assert_eq!(
            merged(ReplyMerge::Union, &[(one, "*1 $1 a"), (other, "*0"), (one, "*3 $1 b $1 a $1 c")]),
            "*3 $1 a $1 b $1 c"
        );
        assert_eq!(merged(ReplyMerge::AnyNonNull, &[(one, "$-1"), (other, "$1 k")]), "$1 k");
        assert_eq!(merged(ReplyMerge::AnyNonNull, &[(one, "_"), (other, "_")]), "_");
        for gather in
            [ReplyMerge::Elements, ReplyMerge::Sum, ReplyMerge::AllOk, ReplyMerge::Union, ReplyMerge::AnyNonNull]
        {
            assert_eq!(merged(gather, &[(one, "*0"), (other, "-OOM no"), (one, "-ERR x")]), "-OOM no", "{gather:?}");
        }
    }

    #[test]
    fn unexpected_replies_are_errors() {
        let unexpected = String::from_utf8(UNEXPECTED_REPLY.to_vec()).unwrap();
        for (gather, text) in [
            (ReplyMerge::Elements, "*2 $1 a $-1"),
            (ReplyMerge::Elements, "*3 :1 :2"),
            (ReplyMerge::Sum, "+OK"),
            (ReplyMerge::Union, ":1"),
        ] {
            assert_eq!(merged(gather, &[(&[0, 1, 2], text)]), unexpected.trim_end(), "{gather:?} {text}");
        }
    }

    #[test]
    fn a_cursor_visits_all_shards() {
        let first = ClusterCursor::parse(b"0").unwrap();
        assert_eq!(first, ClusterCursor { shard: ShardId(1), inner: 0 });
        let shown = |cursor: ClusterCursor, reply: &str, count| {
            let shards: Vec<ShardId> = (1..=count).map(ShardId).collect();
            String::from_utf8(cursor.advance(reply.replace(' ', "\r\n").as_bytes(), &shards))
                .unwrap()
                .replace("\r\n", " ")
        };
        assert_eq!(shown(first, "*2 $2 77 *1 $1 a ", 2), "*2 $4 1232 *1 $1 a ");
        let second = 1;
        assert_eq!(shown(first, "*2 $1 0 *1 $1 a ", 2), format!("*2 $1 {second} *1 $1 a "));
        let cursor = ClusterCursor::parse(second.to_string().as_bytes()).unwrap();
        assert_eq!(cursor, ClusterCursor { shard: ShardId(2), inner: 0 });
        assert_eq!(shown(cursor, "*2 $1 0 *0 ", 2), "*2 $1 0 *0 ");
        assert_eq!(shown(cursor, "-ERR x ", 2), "-ERR x ");
        assert_eq!(ClusterCursor::parse(b"x"), None);
        for cursor in (1..=32_768).map(|number| ClusterCursor { shard: ShardId(number), inner: i32::MAX as u64 }) {
            assert!(cursor.number() < 1 << 53);
            assert_eq!(ClusterCursor::parse(cursor.number().to_string().as_bytes()), Some(cursor));
        }
    }
}
