//! Reads and writes a large value in pieces, since its `DUMP` would block the source and fill the importer's memory.

use crate::ImportError;
use crate::digest::LargeDigest;
use crate::side::{Request, Side};
use crate::values::with_field_expiry;
use larder_base::number::parse_f64;
use larder_wire::resp::{Bytes, Reply};

/// The most bytes and elements that pieces aim at.
const PIECE_BYTES_MAX: u64 = 256 << 10;
const ELEMENTS_MAX: usize = 1000;

/// The elements of a piece while longer ones may lie ahead.
const CAUTIOUS_ELEMENTS: usize = 8;

/// The memory of an element beside its bytes, at most.
const ELEMENT_OVERHEAD: u64 = 16;

/// How many elements to ask for in one request. No command limits its reply in bytes, so the earlier pieces decide.
///
/// In a list or stream, long elements may all follow short ones. The value's memory gives that away: the rest takes more
/// than elements like the last ones would.
#[derive(Clone, Copy)]
pub struct PieceSize {
    pub count: usize,
    /// The bytes that a piece aims at, and those that it must not exceed.
    bytes: usize,
    room: u64,
    /// The memory of the elements that are not read yet, and their number if they are read in order.
    bytes_left: u64,
    elements_left: Option<u64>,
}

impl PieceSize {
    /// For a value of `value_bytes` on a server with this much `room`.
    pub fn new(bytes_max: u64, room: u64, value_bytes: u64) -> PieceSize {
        let bytes = bytes_max.min(PIECE_BYTES_MAX) as usize;
        PieceSize { count: 1, bytes, room, bytes_left: value_bytes, elements_left: None }
    }

    /// For a value whose elements are read in order.
    pub fn in_order(self, elements: u64) -> PieceSize {
        PieceSize { elements_left: Some(elements), ..self }
    }

    /// Adapts to the bytes that the last request has brought.
    pub fn adapt(&mut self, bytes: usize) {
        let mut count_max = ELEMENTS_MAX.min(4 * self.count);
        if let Some(elements_left) = &mut self.elements_left {
            *elements_left = elements_left.saturating_sub(self.count as u64);
            self.bytes_left = self.bytes_left.saturating_sub(bytes as u64);
            // A quarter more allows for the allocator.
            let element_bytes = (bytes / self.count) as u64 * 5 / 4 + ELEMENT_OVERHEAD;
            if self.bytes_left.saturating_sub(element_bytes.saturating_mul(*elements_left)) > self.room / 2 {
                count_max = count_max.min(CAUTIOUS_ELEMENTS);
            }
        }
        self.count = (self.count * self.bytes / bytes.max(1)).clamp(1, count_max);
    }
}

/// The types that consist of elements alone. Streams have [their own module](crate::streams).
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ValueType {
    String,
    List,
    Set,
    Hash,
    SortedSet,
}

impl ValueType {
    /// From the reply to `TYPE`.
    pub fn named(name: &[u8]) -> Option<ValueType> {
        match name {
            b"string" => Some(ValueType::String),
            b"list" => Some(ValueType::List),
            b"set" => Some(ValueType::Set),
            b"hash" => Some(ValueType::Hash),
            b"zset" => Some(ValueType::SortedSet),
            _ => None,
        }
    }
}

pub struct PieceReader<'a> {
    kind: ValueType,
    database: u64,
    key: &'a [u8],
    /// A cursor or an offset. `None` at the end.
    position: Option<u64>,
    size: PieceSize,
}

pub struct Piece {
    kind: ValueType,
    words: Vec<Bytes>,
    /// For each field of a hash, as `HPEXPIRETIME` tells it. Empty if the server has no such times.
    expiries_ms: Vec<i64>,
}

impl<'a> PieceReader<'a> {
    pub fn new(kind: ValueType, database: u64, key: &'a [u8], mut size: PieceSize) -> Self {
        if kind == ValueType::String {
            size.count = size.bytes;
        }
        Self { kind, database, key, position: Some(0), size }
    }

    pub fn next(&mut self, side: &mut Side) -> Result<Option<Piece>, ImportError> {
        let (Some(position), key) = (self.position, self.key) else { return Ok(None) };
        if self.kind == ValueType::List && position == 0 {
            let length = side.call_for(self.database, key, &[b"LLEN", key])?.as_int().unwrap_or(0);
            self.size = self.size.in_order(length.unsigned_abs());
        }
        let end = position.saturating_add(self.size.count as u64);
        let [start, last, count] =
            [position, end - 1, self.size.count as u64].map(|number| number.to_string().into_bytes());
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
            (Reply::Bulk(text), _) => (vec![text.clone()], (text.len() == self.size.count).then_some(end)),
            (_, [Reply::Bulk(cursor), Reply::Array(found)]) => {
                let cursor = str::from_utf8(cursor).ok().and_then(|cursor| cursor.parse().ok());
                (bulks(found), cursor.filter(|cursor| *cursor != 0))
            }
            (_, elements) => (bulks(elements), (elements.len() == self.size.count).then_some(end)),
        };
        self.position = next;
        if self.kind != ValueType::String {
            self.size.adapt(words.iter().map(Bytes::len).sum());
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
        self.words.as_chunks::<2>().0.iter().enumerate().filter_map(|(at, pair)| {
            match self.expiries_ms.get(at).copied() {
                Some(-2) => None,
                expiry_ms => Some((&pair[0][..], &pair[1][..], expiry_ms.filter(|time| *time >= 0))),
            }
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

    pub fn add_to(&self, digest: &mut LargeDigest) {
        match self.kind {
            ValueType::String | ValueType::List => {
                for word in &self.words {
                    digest.lasting.append(word);
                }
            }
            ValueType::Set => {
                for member in &self.words {
                    digest.lasting.add(member);
                }
            }
            ValueType::Hash => {
                for (field, value, expiry_ms) in self.fields() {
                    digest.add_field(field, value, expiry_ms);
                }
            }
            ValueType::SortedSet => {
                for pair in self.words.as_chunks::<2>().0 {
                    digest.lasting.add_scored(&pair[0], parse_f64(&pair[1]).unwrap_or(f64::NAN));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of pieces in which a list is read with 2 MB of room, and the bytes of the largest.
    fn read(elements: &[usize]) -> (usize, usize) {
        let memory = elements.iter().map(|bytes| *bytes as u64 + 2).sum();
        let mut size = PieceSize::new(500_000, 2_000_000, memory).in_order(elements.len() as u64);
        let mut rest = elements;
        let mut pieces = Vec::new();
        while !rest.is_empty() {
            let (piece, after) = rest.split_at(size.count.min(rest.len()));
            pieces.push(piece.iter().sum());
            size.adapt(piece.iter().sum());
            rest = after;
        }
        (pieces.len(), pieces.into_iter().max().unwrap())
    }

    #[test]
    fn long_elements_after_short_ones_stay_within_the_room() {
        let short = &[8; 2000][..];
        let long = &[100_000; 100][..];
        for parts in [[short, long, short], [long, short, long], [short, short, &[20_000; 500]]] {
            assert!(read(&parts.concat()).1 <= 1_000_000);
        }
    }

    #[test]
    fn even_elements_come_in_few_pieces() {
        assert!(read(&[100; 200_000]).0 < 210);
    }
}
