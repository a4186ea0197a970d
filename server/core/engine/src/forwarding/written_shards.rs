//! The shards that a connection has written to, so that `WAIT` and `WAITAOF` ask only those with unconfirmed writes.

use crate::cluster::ClusterView;
use larder_base::number::parse_i64;
use larder_cluster::id::ShardId;

#[derive(Default)]
pub struct WrittenShards {
    /// The shard that was written last is at the end.
    shards: Vec<WrittenShard>,
    /// The stream offset after the last write on this node that is accounted for.
    local_offset: u64,
    /// Whether a write has been forwarded.
    pub has_forwarded: bool,
}

struct WrittenShard {
    shard: ShardId,
    /// Its latest reply to `WAIT` or `WAITAOF`. Empty if it has been written since.
    confirmation: Vec<u8>,
}

/// What a `WAIT` or `WAITAOF` has to do.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AwaitedShards {
    pub asked: Vec<ShardId>,
    /// The replies of the others, which have confirmed enough already.
    pub known: Vec<Vec<u8>>,
}

impl WrittenShards {
    #[inline]
    pub fn note_forwarded(&mut self, shard: Option<ShardId>) {
        self.has_forwarded = true;
        if let Some(shard) = shard {
            self.note_write(shard);
        }
    }

    pub fn note_write(&mut self, shard: ShardId) {
        self.shards.retain(|written| written.shard != shard);
        self.shards.push(WrittenShard { shard, confirmation: Vec::new() });
    }

    /// Takes the offset after the connection's last write on this node, which belongs to `shard`.
    pub fn note_local(&mut self, shard: Option<ShardId>, offset: u64) {
        if std::mem::replace(&mut self.local_offset, offset) != offset
            && let Some(shard) = shard
        {
            self.note_write(shard);
        }
    }

    /// Takes a shard's reply to `WAIT` or `WAITAOF`.
    pub fn confirm(&mut self, shard: ShardId, reply: &[u8]) {
        if let Some(written) = self.shards.iter_mut().find(|written| written.shard == shard) {
            written.confirmation = reply.to_vec();
        }
    }

    /// The shards for a command that wants these counts. If all have confirmed that much, the last is asked again.
    ///
    /// A shard without slots is forgotten: the new owners' quorums have confirmed its keys.
    pub fn awaited(&mut self, wanted: &[i64], view: &ClusterView) -> AwaitedShards {
        let serving = view.serving_shards();
        self.shards.retain(|written| serving.contains(&written.shard));
        let mut awaited = AwaitedShards::default();
        for (at, written) in self.shards.iter().enumerate() {
            let is_needed = at + 1 == self.shards.len() && awaited.asked.is_empty();
            if is_enough(&written.confirmation, wanted) && !is_needed {
                awaited.known.push(written.confirmation.clone());
            } else {
                awaited.asked.push(written.shard);
            }
        }
        awaited
    }
}

/// Whether a reply has as many counts as are wanted, and none is lower.
fn is_enough(reply: &[u8], wanted: &[i64]) -> bool {
    let lines = reply.split(|byte| *byte == b'\n');
    let counts: Vec<i64> = lines.filter_map(|line| parse_i64(line.strip_prefix(b":")?.trim_ascii_end())).collect();
    !counts.is_empty()
        && counts.len() == wanted.len()
        && counts.iter().zip(wanted).all(|(count, wanted)| count >= wanted)
}
