//! Reads and writes a large stream in pieces.
//!
//! No command can create a pending entry whose entry was deleted, or set the times of a consumer. So the counters and groups
//! are put together here, as a stream without entries, which the target gets by `RESTORE`. `XADD` then adds the entries.
//!
//! Entries never change. So a stream that grows meanwhile is still copied, up to the last ID that it had at the start.

use crate::ImportError;
use crate::digest::Digest;
use crate::link::{field, now_ms};
use crate::pieces::PieceSize;
use crate::side::{Request, Side};
use larder_persist::rdb::{self, RdbVersion};
use larder_types::object::Object;
use larder_types::stream::{Delivery, GroupMut, ProducerLimits, Stream, StreamCounters, StreamId};
use larder_wire::resp::Reply;

/// The pending entries of one request.
const PENDING_COUNT: usize = 500;

/// The reply to `XINFO STREAM FULL`, with the first of each list of entries.
pub struct StreamInfo(Reply);

impl StreamInfo {
    pub fn read(side: &mut Side, database: u64, key: &[u8]) -> Result<StreamInfo, ImportError> {
        side.call_for(database, key, &[b"XINFO", b"STREAM", key, b"FULL", b"COUNT", b"1"]).map(StreamInfo)
    }

    /// Whether only `DUMP` tells all about it, since it has idempotent producers or released entries.
    pub fn needs_dump(&self) -> bool {
        let defaults = ProducerLimits::default();
        let differs = |name, usual: u32| number(&self.0, name).is_some_and(|found| found != i64::from(usual));
        differs("iids-added", 0)
            || differs("idmp-duration", defaults.duration_s)
            || differs("idmp-maxsize", defaults.messages_max)
            || list(&self.0, "groups").iter().any(|group| number(group, "nacked-count") > Some(0))
    }

    fn counters(&self) -> StreamCounters {
        let added = number(&self.0, "entries-added").or(number(&self.0, "length"));
        StreamCounters {
            last_id: id(field(&self.0, "last-generated-id")).unwrap_or_default(),
            max_deleted_id: id(field(&self.0, "max-deleted-entry-id")).unwrap_or_default(),
            entries_added: added.unwrap_or(0).unsigned_abs(),
            ..StreamCounters::default()
        }
    }

    /// The request that corrects the counters, after the entries were added.
    pub fn set_counters(&self, key: &[u8]) -> Request {
        let StreamCounters { last_id, max_deleted_id, entries_added, .. } = self.counters();
        let [last, deleted] = [last_id, max_deleted_id].map(StreamId::text);
        let added = entries_added.to_string();
        let words =
            [b"XSETID", key, last.as_bytes(), b"ENTRIESADDED", added.as_bytes(), b"MAXDELETEDID", deleted.as_bytes()];
        Request::new(key, &words)
    }
}

/// Reads the parts of one stream.
pub struct StreamReader<'a> {
    database: u64,
    key: &'a [u8],
    pub info: StreamInfo,
    /// The first ID that is not read yet. `None` at the end.
    position: Option<StreamId>,
    size: PieceSize,
}

impl<'a> StreamReader<'a> {
    pub fn new(database: u64, key: &'a [u8], info: StreamInfo, size: PieceSize) -> Self {
        let size = size.in_order(number(&info.0, "length").unwrap_or(0).unsigned_abs());
        StreamReader { database, key, info, position: Some(StreamId::MIN), size }
    }

    /// The counters and groups, as a stream without entries.
    pub fn read_state(&self, side: &mut Side) -> Result<Stream, ImportError> {
        let mut stream = Stream::new();
        stream.log_mut().load_counters(self.info.counters());
        for info in list(&self.info.0, "groups") {
            let name = field(info, "name").and_then(Reply::as_bytes).unwrap_or_default();
            let last_id = id(field(info, "last-delivered-id")).unwrap_or_default();
            stream.create_group(name, last_id, number(info, "entries-read").map(i64::unsigned_abs));
            let Some(mut group) = stream.group_mut(name) else { continue };
            for consumer in list(info, "consumers") {
                let seen_ms = number(consumer, "seen-time").unwrap_or(0);
                let active_ms = number(consumer, "active-time").unwrap_or(seen_ms);
                let name = field(consumer, "name").and_then(Reply::as_bytes).unwrap_or_default();
                let (added, _) = group.find_or_add_consumer(name, seen_ms);
                group.set_times(added, seen_ms, (active_ms >= 0).then_some(active_ms));
            }
            self.read_pending(side, name, info, &mut group)?;
        }
        Ok(stream)
    }

    /// `XPENDING` tells ages, and not times. So each request begins with an entry whose time is known, which gives the
    /// server's clock to the millisecond.
    fn read_pending(
        &self,
        side: &mut Side,
        name: &[u8],
        info: &Reply,
        group: &mut GroupMut<'_>,
    ) -> Result<(), ImportError> {
        let Some([first, _, Reply::Int(time_ms), _]) = list(info, "pending").first().and_then(Reply::as_slice) else {
            return Ok(());
        };
        let mut known_id = id(Some(first)).unwrap_or_default();
        let mut known_ms = *time_ms;
        let mut left = number(info, "pel-count").unwrap_or(0);
        while left > 0 {
            let start = known_id.text();
            let count = PENDING_COUNT.to_string();
            let words = [b"XPENDING", self.key, name, start.as_bytes(), b"+", count.as_bytes()];
            let reply = side.call_for(self.database, self.key, &words)?;
            let entries = reply.as_slice().unwrap_or_default();
            let mut clock_ms = now_ms() + side.clock_of(self.key).0;
            for entry in entries.iter().filter_map(Reply::as_slice) {
                let [found, Reply::Bulk(consumer), Reply::Int(idle_ms), Reply::Int(count)] = entry else { continue };
                let found = id(Some(found)).unwrap_or_default();
                if found == known_id {
                    clock_ms = known_ms + idle_ms;
                }
                known_id = found;
                known_ms = clock_ms - idle_ms;
                let (consumer, _) = group.find_or_add_consumer(consumer, known_ms);
                let delivery = Delivery { time_ms: known_ms, count: count.unsigned_abs() };
                left -= i64::from(group.load_pending(consumer, found, delivery));
            }
            if entries.len() < PENDING_COUNT {
                break;
            }
        }
        Ok(())
    }

    /// The next entries, or `None` after the last.
    pub fn next(&mut self, side: &mut Side) -> Result<Option<Entries>, ImportError> {
        let Some(position) = self.position else { return Ok(None) };
        let [start, end] = [position, self.info.counters().last_id].map(StreamId::text);
        let count = self.size.count.to_string();
        let words = [b"XRANGE", self.key, start.as_bytes(), end.as_bytes(), b"COUNT", count.as_bytes()];
        let entries = Entries(side.call_for(self.database, self.key, &words)?);
        let last = entries.0.as_slice().filter(|found| found.len() == self.size.count).and_then(<[Reply]>::last);
        self.position = id(last.and_then(|entry| entry.as_slice()?.first())).and_then(StreamId::next);
        self.size.adapt(entries.bytes());
        Ok(Some(entries))
    }
}

/// The payloads of a stream's state that any entry can follow: the exact one, and one that Redis 7.0 reads.
pub fn state_payloads(mut state: Stream) -> [Vec<u8>; 2] {
    // The number of added entries stays, since servers limit the groups' numbers of read entries to it.
    let entries_added = state.log().counters().entries_added;
    state.log_mut().load_counters(StreamCounters { entries_added, ..StreamCounters::default() });
    let object = Object::Stream(Box::new(state));
    [RdbVersion::V11, RdbVersion::Portable].map(|version| {
        let mut payload = Vec::new();
        rdb::dump_object(&mut payload, &object, version, false);
        payload
    })
}

/// The reply to `XRANGE`.
pub struct Entries(Reply);

impl Entries {
    /// For each entry: its ID, fields and values.
    fn words(&self) -> impl Iterator<Item = impl Iterator<Item = &[u8]>> {
        self.0.as_slice().unwrap_or_default().iter().filter_map(|entry| {
            let [id, pairs] = entry.as_slice()? else { return None };
            Some(std::iter::once(id).chain(pairs.as_slice()?).filter_map(Reply::as_bytes))
        })
    }

    pub fn bytes(&self) -> usize {
        self.words().flatten().map(<[u8]>::len).sum()
    }

    /// The commands that add them to a key.
    pub fn write_to(&self, key: &[u8]) -> Request {
        let mut request = Request::empty(key);
        for words in self.words() {
            request = request.and(&[b"XADD", key].into_iter().chain(words).collect::<Vec<_>>());
        }
        request
    }

    pub fn add_to(&self, digest: &mut Digest) {
        for words in self.words() {
            digest.append(words.collect::<Vec<_>>());
        }
    }
}

fn number(pairs: &Reply, name: &str) -> Option<i64> {
    field(pairs, name)?.as_int()
}

fn list<'a>(pairs: &'a Reply, name: &str) -> &'a [Reply] {
    field(pairs, name).and_then(Reply::as_slice).unwrap_or_default()
}

fn id(reply: Option<&Reply>) -> Option<StreamId> {
    StreamId::parse(reply?.as_bytes()?, 0).ok()
}
