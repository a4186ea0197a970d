//! Compares streams with the replies of Redis and with a naive model.
//!
//! Expected values are the replies of redis-server 7.0.15. Comments mention what has changed in 7.2.

use super::*;
use larder_base::number::Digits;
use larder_testing::Random;
use larder_testing::seeds;

mod behaviour;
mod model;

/// A stream whose entries have one field `f`.
fn stream_of(ids: impl IntoIterator<Item = u64>) -> Stream {
    let mut stream = Stream::new();
    for ms in ids {
        add(&mut stream, ms);
    }
    stream
}

fn add(stream: &mut Stream, ms: u64) -> StreamId {
    append(stream, NewId::Given(StreamId::new(ms, 0)), &[(b"f", b"v")]).expect("ids of a test grow")
}

fn append(stream: &mut Stream, id: NewId, pairs: &[(&[u8], &[u8])]) -> Result<StreamId, AppendError> {
    stream.log_mut().append(id, pairs.iter().copied(), 0, NodeLimits::default())
}

fn ids(log: &EntryLog) -> Vec<u64> {
    log.range(StreamId::MIN, StreamId::MAX).map(|entry| entry.id.ms).collect()
}

fn texts(entry: &StreamEntry<'_>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let bytes = |text: ListpackValue<'_>| text.as_bytes(&mut Digits::new()).to_vec();
    entry.pairs().map(|(field, value)| (bytes(field), bytes(value))).collect()
}

/// Checks the invariants of a stream: its counts are correct, and copies and files have the same content.
fn check_invariants(stream: &Stream) {
    assert_eq!(stream.log.nodes_bytes, stream.log.count_nodes_bytes());
    assert_eq!(stream.groups_bytes, stream.count_groups_bytes());
    for group in stream.groups() {
        assert_eq!(group.consumers.consumers_bytes, group.consumers.count_consumers_bytes());
        let owned: usize = group.consumers().map(Consumer::pending_len).sum();
        assert_eq!(owned, group.pending_len());
    }
    check_same(stream, &stream.clone());
    let mut loaded = stream.clone();
    loaded.log = reload(&stream.log);
    check_same(stream, &loaded);
}

fn check_same(one: &Stream, other: &Stream) {
    let all = |stream: &Stream| -> Vec<_> {
        stream.log().range(StreamId::MIN, StreamId::MAX).map(|entry| (entry.id, texts(&entry))).collect()
    };
    assert_eq!(all(one), all(other));
    assert_eq!(one.len(), other.len());
    assert_eq!(one.log().counters(), other.log().counters());
    assert_eq!(one.log().nodes_len(), other.log().nodes_len());
    let groups = |stream: &Stream| -> Vec<_> {
        let pending = |group: &ConsumerGroup| -> Vec<_> {
            group.pending_from(StreamId::MIN).map(|it| (it.id, it.consumer_name().to_vec(), it.delivery)).collect()
        };
        stream.groups().map(|group| (group.name().to_vec(), group.last_id(), pending(group))).collect()
    };
    assert_eq!(groups(one), groups(other));
}

/// The log after it was written to a file and read again.
fn reload(log: &EntryLog) -> EntryLog {
    let (mut loaded, mut listpack) = (EntryLog::default(), Vec::new());
    let mut listpacks = log.listpacks();
    while let Some(master) = listpacks.next_into(&mut listpack) {
        loaded.load_listpack(master, &listpack).expect("it was just written");
    }
    assert!(loaded.load_counters(log.counters()), "they were just read");
    loaded
}
