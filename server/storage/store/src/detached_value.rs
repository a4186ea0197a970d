//! A value on its way from one key to another: moved out of a record, or copied from it.

use super::compressed_value::DetachedFrame;
use super::header::BlockKind;
use super::key_labels::KeyLabels;
use super::long_string::LongString;
use super::record::{INLINE_MAX, NewValue, ValueRef, WriteTime};
use super::stripe::CacheEntry;
use larder_types::object::Object;

/// A value and its metadata, while `RENAME`, `MOVE` or `COPY` carries it to another key.
pub struct DetachedValue {
    value: OwnedValue,
    /// The compressed form of a value that is moved.
    frame: Option<DetachedFrame>,
    /// Unix time in milliseconds.
    pub expiry: Option<u64>,
    pub(super) date: Option<WriteTime>,
    /// The access frequency, if the key is renamed or moved and keeps its history.
    pub(super) frequency: Option<u8>,
    pub(super) labels: KeyLabels,
}

/// The value by encoding, so that `OBJECT ENCODING` reports the same at the new key.
enum OwnedValue {
    Int(i64),
    Bytes(Vec<u8>),
    Edited(Vec<u8>),
    Heap(LongString),
    Object(Box<Object>),
}

impl DetachedValue {
    /// Copies the value and the expiry of an entry. A long buffer is shared until either key edits it.
    pub fn copy_of(entry: CacheEntry<'_>) -> DetachedValue {
        let value = match (entry.value(), entry.plain_kind()) {
            (ValueRef::Int(n), _) => OwnedValue::Int(n),
            (ValueRef::Bytes(bytes), BlockKind::Heap) => {
                OwnedValue::Heap(entry.long().unwrap_or_else(|| bytes.to_vec().into()))
            }
            (ValueRef::Bytes(bytes), BlockKind::Raw) => OwnedValue::Edited(bytes.to_vec()),
            (ValueRef::Bytes(bytes), _) => OwnedValue::Bytes(bytes.to_vec()),
            (ValueRef::Pieces(pieces), _) => OwnedValue::Bytes(pieces.to_vec()),
            (ValueRef::Compressed(value), BlockKind::Raw) => OwnedValue::Edited(value.to_vec()),
            (ValueRef::Compressed(value), _) => OwnedValue::Bytes(value.to_vec()),
            (ValueRef::Object(object), _) => OwnedValue::Object(Box::new(object.clone())),
        };
        DetachedValue { date: entry.write_time(), ..DetachedValue::of(value, entry.expiry()) }
    }

    /// Like [`DetachedValue::copy_of`], but a compressed value stays so at its new key. Moves are allowed on a full node,
    /// so they must take no more memory.
    pub(super) fn moved_from(entry: CacheEntry<'_>) -> DetachedValue {
        let frame = if let ValueRef::Compressed(value) = entry.value() { Some(value.detach()) } else { None };
        DetachedValue { frame, ..DetachedValue::copy_of(entry) }
    }

    pub(super) fn is_compressed(&self) -> bool {
        self.frame.is_some()
    }

    /// The plain bytes and the compressed form, if the value has one.
    pub(super) fn into_compressed(self) -> Option<(Vec<u8>, DetachedFrame)> {
        match self.value {
            OwnedValue::Bytes(bytes) | OwnedValue::Edited(bytes) => Some((bytes, self.frame?)),
            OwnedValue::Int(_) | OwnedValue::Heap(_) | OwnedValue::Object(_) => None,
        }
    }

    fn of(value: OwnedValue, expiry: Option<u64>) -> DetachedValue {
        DetachedValue { value, frame: None, expiry, date: None, frequency: None, labels: KeyLabels::default() }
    }

    /// Adds tags and flags.
    pub fn with_labels(self, labels: KeyLabels) -> DetachedValue {
        DetachedValue { labels, ..self }
    }

    /// A buffer that was moved out of its record.
    pub(super) fn buffer(buffer: LongString, expiry: Option<u64>) -> DetachedValue {
        DetachedValue::of(OwnedValue::Heap(buffer), expiry)
    }

    /// A collection that was moved out of its record.
    pub(super) fn object(object: Box<Object>, expiry: Option<u64>) -> DetachedValue {
        DetachedValue::of(OwnedValue::Object(object), expiry)
    }

    /// The value to write into the new record. Collections, and buffers that are too long for a record, are moved out of
    /// `self`.
    pub(super) fn value(&mut self) -> NewValue<'_> {
        if let OwnedValue::Object(_) = self.value {
            let OwnedValue::Object(object) = std::mem::replace(&mut self.value, OwnedValue::Int(0)) else {
                unreachable!()
            };
            return NewValue::Object(object);
        }
        match &mut self.value {
            OwnedValue::Object(_) => unreachable!("handled above, where the value may be moved"),
            OwnedValue::Int(n) => NewValue::Int(*n),
            OwnedValue::Bytes(bytes) => NewValue::Verbatim(bytes),
            OwnedValue::Edited(bytes) => NewValue::Raw(bytes),
            OwnedValue::Heap(buffer) => {
                if buffer.len() > INLINE_MAX {
                    return NewValue::Heap(std::mem::take(buffer));
                }
                NewValue::Raw(buffer)
            }
        }
    }
}
