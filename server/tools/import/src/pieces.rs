//! Reads and writes a large value in pieces, since its `DUMP` would block the source and fill the importer's memory.

use crate::ImportError;
use crate::digest::Digest;
use crate::link::optional;
use crate::side::{Request, Side};
use crate::values::with_field_expiry;
use larder_base::number::parse_f64;
use larder_wire::resp::{Bytes, Reply};
use larder_wire::slot;

/// The size that pieces aim at, and their most elements.
const PIECE_BYTES: usize = 256 << 10;
const ELEMENTS_MAX: usize = 1000;

/// The types that ordinary commands can read and rebuild.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ValueType {
    String,
    List,
    Set,
    Hash,
    SortedSet,
}

impl ValueType {
    /// `None` for other types, and for a missing key.
    pub fn of(side: &mut Side, database: u64, key: &[u8]) -> Result<Option<ValueType>, ImportError> {
        Ok(match optional(side.call_for(database, key, &[b"TYPE", key]))?.as_ref().and_then(Reply::as_bytes) {
            Some(b"string") => Some(ValueType::String),
            Some(b"list") => Some(ValueType::List),
            Some(b"set") => Some(ValueType::Set),
            Some(b"hash") => Some(ValueType::Hash),
            Some(b"zset") => Some(ValueType::SortedSet),
            _ => None,
        })
    }
}

pub struct PieceReader<'a> {
    kind: ValueType,
    database: u64,
    key: &'a [u8],
    /// A cursor or an offset. `None` at the end.
    position: Option<u64>,
    /// The elements to ask for, which follows from the size of the earlier ones.
    count: usize,
}

pub struct Piece {
    kind: ValueType,
    words: Vec<Bytes>,
    /// For each field of a hash, as `HPEXPIRETIME` tells it. Empty if the server has no such times.
    expiries_ms: Vec<i64>,
}

impl<'a> PieceReader<'a> {
    pub fn new(kind: ValueType, database: u64, key: &'a [u8]) -> Self {
        Self { kind, database, key, position: Some(0), count: if kind == ValueType::String { PIECE_BYTES } else { 1 } }
    }

    pub fn next(&mut self, side: &mut Side) -> Result<Option<Piece>, ImportError> {
        let (Some(position), key) = (self.position, self.key) else { return Ok(None) };
        let end = position.saturating_add(self.count as u64);
        let [start, last, count] = [position, end - 1, self.count as u64].map(|number| number.to_string().into_bytes());
        let words: &[&[u8]] = match self.kind {
            ValueType::String => &[b"GETRANGE", key, &start, &last],
            ValueType::List => &[b"LRANGE", key, &start, &last],
            ValueType::Set => &[b"SSCAN", key, &start, b"COUNT", &count],
            ValueType::Hash => &[b"HSCAN", key, &start, b"COUNT", &count],
            ValueType::SortedSet => &[b"ZSCAN", key, &start, b"COUNT", &count],
        };
        let bulks = |replies: &[Reply]| -> Vec<Bytes> {
            replies
                .iter()
                .filter_map(|reply| if let Reply::Bulk(word) = reply { Some(word.clone()) } else { None })
                .collect()
        };
        let reply = side.call_for(self.database, key, words)?;
        let (words, next) = match (&reply, reply.as_slice().unwrap_or_default()) {
            (Reply::Bulk(text), _) => (vec![text.clone()], (text.len() == self.count).then_some(end)),
            (_, [Reply::Bulk(cursor), Reply::Array(found)]) => {
                let cursor = str::from_utf8(cursor).ok().and_then(|cursor| cursor.parse().ok());
                (bulks(found), cursor.filter(|cursor| *cursor != 0))
            }
            (_, elements) => (bulks(elements), (elements.len() == self.count).then_some(end)),
        };
        self.position = next;
        if self.kind != ValueType::String {
            let bytes = words.iter().map(Bytes::len).sum::<usize>().max(1);
            self.count = (self.count * PIECE_BYTES / bytes).clamp(1, ELEMENTS_MAX.min(4 * self.count));
        }
        let mut expiries_ms = Vec::new();
        if self.kind == ValueType::Hash && !words.is_empty() {
            let count = (words.len() / 2).to_string();
            let mut request: Vec<&[u8]> = vec![b"HPEXPIRETIME", key, b"FIELDS", count.as_bytes()];
            request.extend(words.iter().step_by(2).map(|field| &field[..]));
            match side.call_for(self.database, key, &request) {
                Err(ImportError::Refused { reply, .. }) if reply.starts_with("ERR unknown command") => {}
                reply => expiries_ms.extend(reply?.as_slice().into_iter().flatten().filter_map(Reply::as_int)),
            }
        }
        Ok(Some(Piece { kind: self.kind, words, expiries_ms }))
    }
}

impl Piece {
    pub fn bytes(&self) -> usize {
        self.words.iter().map(Bytes::len).sum()
    }

    /// The fields of a hash with their values and expiries, without those that have just expired.
    fn fields(&self) -> impl Iterator<Item = (&[u8], &[u8], Option<i64>)> {
        self.words.chunks_exact(2).enumerate().filter_map(|(at, pair)| match self.expiries_ms.get(at).copied() {
            Some(-2) => None,
            expiry_ms => Some((&pair[0][..], &pair[1][..], expiry_ms.filter(|time| *time >= 0))),
        })
    }

    /// The commands that add the piece to a key. `None` if it is empty.
    pub fn write_to(&self, key: &[u8]) -> Option<Request> {
        let words = self.words.iter().map(|word| &word[..]);
        let (command, arguments): (&[u8], Vec<&[u8]>) = match self.kind {
            ValueType::String => (b"APPEND", words.collect()),
            ValueType::List => (b"RPUSH", words.collect()),
            ValueType::Set => (b"SADD", words.collect()),
            ValueType::Hash => (b"HSET", self.fields().flat_map(|(field, value, _)| [field, value]).collect()),
            // The score comes first here.
            ValueType::SortedSet => (b"ZADD", words.rev().collect()),
        };
        let request = Request::new(key, &[&[command, key], &arguments[..]].concat());
        let expiring = self.fields().filter_map(|(field, _, expiry_ms)| Some((field, expiry_ms?)));
        let request = expiring.fold(request, |request, (field, time)| with_field_expiry(request, key, field, time));
        (!arguments.is_empty()).then_some(request)
    }

    pub fn add_to(&self, digest: &mut Digest, horizon_ms: i64) {
        match self.kind {
            ValueType::String | ValueType::List => self.words.iter().for_each(|word| digest.append(word)),
            ValueType::Set => self.words.iter().for_each(|member| digest.add(member)),
            ValueType::Hash => {
                self.fields()
                    .for_each(|(field, value, expiry_ms)| digest.add_field(field, value, expiry_ms, horizon_ms));
            }
            ValueType::SortedSet => {
                let score = |text: &[u8]| parse_f64(text).unwrap_or(f64::NAN);
                self.words.chunks_exact(2).for_each(|pair| digest.add_scored(&pair[0], score(&pair[1])));
            }
        }
    }
}

/// The name under which a value is put together. It has the slot of the key, so that it can be renamed.
pub fn temporary_name(key: &[u8]) -> Vec<u8> {
    let name = |number: u32| format!("larder-import:{number}").into_bytes();
    (0..).map(name).find(|name| slot::of(name) == slot::of(key)).unwrap_or_default()
}
