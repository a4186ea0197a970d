//! Writes values in the compact form, in one pass, and chooses the keys that go into the key table.

use crate::document::Document;
use crate::encoding::{self, ARRAY, FALSE, NULL, OBJECT, STRING, TABLE_AT, TRUE, Token};
use crate::error::Error;
use crate::number::Number;
use crate::pages::Directory;
use crate::value::{Value, View};
use larder_base::hash::{KeyedHasher, ProcessHasher};
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

/// Shorter keys gain nothing from the table. Longer ones would make a document's text many times its size.
const SHARED_KEY_BYTES: RangeInclusive<usize> = 2..=48;

/// An edit that inserts an object indexes the table first, so it is kept small.
const TABLE_BYTES_MAX: usize = 2048;

const SLOT_COUNT: usize = 256;
const PROBES: usize = 8;

/// The shortest start of a container. Most need no more, so their children stay where they are written.
const CONTAINER_START: [u8; 2] = [0; 2];

/// The seed is fixed so that a document has the same size on every node. Collisions only leave a key out of the table,
/// or make an object take the exact check for duplicates.
static HASHER: LazyLock<KeyedHasher> = LazyLock::new(|| KeyedHasher::with(0x6a73_6f6e));

/// What the builder remembers of one key.
#[derive(Clone, Copy, Default)]
struct Slot {
    /// Some bits of the hash. 0 if the slot is free.
    fingerprint: u16,
    /// The offset in the key table plus 1. 0 if the key was seen only once.
    entry: u16,
}

/// An array or object whose children are being written.
#[derive(Clone, Copy)]
pub(crate) struct OpenContainer {
    at: usize,
    first_hash: usize,
}

/// Writes one value, or several in a row.
pub(crate) struct Builder {
    bytes: Vec<u8>,
    bytes_max: usize,
    table: Vec<u8>,
    table_bytes_max: usize,
    slots: [Slot; SLOT_COUNT],
    /// The hashes of the keys of all open objects.
    hashes: Vec<u64>,
    depth: usize,
    deepest: usize,
}

impl Builder {
    /// A builder of a new document.
    pub(crate) fn new(capacity: usize, bytes_max: usize) -> Builder {
        Builder {
            bytes: Vec::with_capacity(capacity.min(bytes_max)),
            bytes_max,
            table: Vec::new(),
            table_bytes_max: TABLE_BYTES_MAX,
            slots: [Slot::default(); SLOT_COUNT],
            hashes: Vec::new(),
            depth: 0,
            deepest: 0,
        }
    }

    /// A builder of values for an existing document. It uses that document's key table and does not add to it.
    pub(crate) fn with_table(table: &[u8], bytes_max: usize) -> Builder {
        let mut builder = Builder::new(0, bytes_max);
        builder.table = table.to_vec();
        builder.table_bytes_max = 0;
        let mut offset = 0;
        while offset < table.len() {
            let key = encoding::table_key(table, offset);
            let hash = HASHER.hash(key);
            if let Some(index) = probes(hash).find(|&index| builder.slots[index].entry == 0) {
                builder.slots[index] = Slot { fingerprint: fingerprint(hash), entry: offset as u16 + 1 };
            }
            offset += 1 + key.len();
        }
        builder
    }

    /// How many containers are open.
    pub(crate) fn depth(&self) -> usize {
        self.depth
    }

    /// The most containers that were open at once.
    pub(crate) fn deepest(&self) -> usize {
        self.deepest
    }

    /// What was written.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// Forgets what was written, and keeps the key table.
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.deepest = 0;
    }

    /// Appends bytes that are encoded already, with this builder's key table.
    #[inline]
    pub(crate) fn encoded(&mut self, bytes: &[u8]) -> Result<(), Error> {
        if self.bytes.len() + bytes.len() > self.bytes_max {
            return Err(Error::TooLarge);
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    pub(crate) fn null(&mut self) -> Result<(), Error> {
        self.encoded(&[NULL])
    }

    pub(crate) fn boolean(&mut self, value: bool) -> Result<(), Error> {
        self.encoded(&[if value { TRUE } else { FALSE }])
    }

    pub(crate) fn number(&mut self, number: Number) -> Result<(), Error> {
        self.encoded(Token::number(number).bytes())
    }

    pub(crate) fn string(&mut self, text: &[u8]) -> Result<(), Error> {
        self.encoded(Token::head(STRING, text.len() as u64).bytes())?;
        self.encoded(text)
    }

    pub(crate) fn key(&mut self, key: &[u8]) -> Result<(), Error> {
        let hash = HASHER.hash(key);
        self.hashes.push(hash);
        if let Some(offset) = self.share(key, hash) {
            return self.encoded(Token::shared_key(offset).bytes());
        }
        self.encoded(Token::inline_key(key.len()).bytes())?;
        self.encoded(key)
    }

    /// The offset of a key in the table. A key enters the table when it is seen for the second time.
    fn share(&mut self, key: &[u8], hash: u64) -> Option<usize> {
        if !SHARED_KEY_BYTES.contains(&key.len()) {
            return None;
        }
        let fingerprint = fingerprint(hash);
        let found = probes(hash).find(|&index| [0, fingerprint].contains(&self.slots[index].fingerprint));
        let index = found.or_else(|| probes(hash).find(|&index| self.slots[index].entry == 0))?;
        let slot = &mut self.slots[index];
        if slot.fingerprint != fingerprint {
            slot.fingerprint = fingerprint;
            return None;
        }
        if slot.entry == 0 {
            if self.table.len() + 1 + key.len() > self.table_bytes_max {
                return None;
            }
            slot.entry = self.table.len() as u16 + 1;
            self.table.push(key.len() as u8);
            self.table.extend_from_slice(key);
        }
        let offset = usize::from(slot.entry) - 1;
        (encoding::table_key(&self.table, offset) == key).then_some(offset)
    }

    pub(crate) fn open(&mut self) -> Result<OpenContainer, Error> {
        let open = OpenContainer { at: self.bytes.len(), first_hash: self.hashes.len() };
        self.encoded(&CONTAINER_START)?;
        self.depth += 1;
        self.deepest = self.deepest.max(self.depth);
        Ok(open)
    }

    /// Ends an array, or an object whose keys are known to differ.
    pub(crate) fn close(&mut self, open: OpenContainer, kind: u8, count: usize) {
        let body_at = open.at + CONTAINER_START.len();
        Directory::append(&self.table, &mut self.bytes, body_at, kind, count);
        let start = Token::container(kind, count, self.bytes.len() - body_at);
        encoding::replace_range(&mut self.bytes, open.at..body_at, start.bytes());
        self.hashes.truncate(open.first_hash);
        self.depth -= 1;
    }

    /// Ends an object from outside. A key that repeats keeps its first place and its last value.
    pub(crate) fn close_untrusted_object(&mut self, open: OpenContainer) {
        let hashes = &mut self.hashes[open.first_hash..];
        hashes.sort_unstable();
        let mut count = hashes.len();
        if hashes.windows(2).any(|pair| pair[0] == pair[1]) {
            count = self.remove_duplicates(open.at + CONTAINER_START.len());
        }
        self.close(open, OBJECT, count);
    }

    /// Returns the number of members that are left.
    #[cold]
    fn remove_duplicates(&mut self, body_at: usize) -> usize {
        let body = self.bytes.split_off(body_at);
        let mut members: Vec<&[u8]> = Vec::new();
        let mut positions: HashMap<&[u8], usize, ProcessHasher> = HashMap::default();
        let mut at = 0;
        while at < body.len() {
            let (key, value_at) = encoding::read_key(&self.table, &body, at);
            let member = &body[at..encoding::skip(&body, value_at)];
            let position = *positions.entry(key).or_insert(members.len());
            if position == members.len() {
                members.push(member);
            } else {
                members[position] = member;
            }
            at += member.len();
        }
        for member in &members {
            self.bytes.extend_from_slice(member);
        }
        members.len()
    }

    /// Appends a value of any document.
    pub(crate) fn copy(&mut self, value: Value<'_>) -> Result<(), Error> {
        match value.view() {
            View::Array(array) => {
                let open = self.open()?;
                for element in array.iter() {
                    self.copy(element)?;
                }
                self.close(open, ARRAY, array.len());
            }
            View::Object(object) => {
                let open = self.open()?;
                for (key, member) in object.iter() {
                    self.key(key)?;
                    self.copy(member)?;
                }
                self.close(open, OBJECT, object.len());
            }
            _ => self.encoded(value.encoded())?,
        }
        Ok(())
    }

    /// The document with the one value that was written, without spare capacity.
    pub(crate) fn finish(&self) -> Document {
        let length = TABLE_AT + self.table.len() + self.bytes.len();
        let mut bytes = Vec::with_capacity(length);
        bytes.push(length.ilog2() as u8);
        bytes.extend_from_slice(&(self.table.len() as u16).to_le_bytes());
        bytes.extend_from_slice(&self.table);
        bytes.extend_from_slice(&self.bytes);
        Document { bytes }
    }
}

fn probes(hash: u64) -> impl Iterator<Item = usize> {
    (0..PROBES).map(move |probe| (usize::from(hash as u16) + probe) % SLOT_COUNT)
}

fn fingerprint(hash: u64) -> u16 {
    (hash >> 48) as u16 | 1
}
