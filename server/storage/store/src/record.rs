//! A record: header, expiry, key, value and write time in one block of the arena.
//!
//! ```text
//! header 8 | expiry 8, if any | length 4, if the key is long | key | value | database 2, if it is high
//!          | write time 4 to 12, if any
//!
//! expiry:     Unix time in milliseconds (47 bits), whether there is a write time (1), grace period and load cost (16)
//!             A record with a write time also has this word if it never expires. Then all 47 bits are set.
//! ```
//! The functions here read and write raw memory and are private to the store. [`super::stripe`] hands out slices that
//! live no longer than the stripe's lock.

use super::arena::{Arena, BlockRef, NIL, UNIT, UNITS_MIN};
use super::compressed_value::CompressedValue;
use super::compression::COMPRESSIBLE_LEN_MIN;
use super::header::{BlockKind, Header, SHORT_DB_MAX, SHORT_KEY_MAX};
use super::long_string::{LongString, RawLongString};
use super::pieces::{self, PIECE_BYTES, PIECE_LEN, PIECE_UNITS, PIECES_MAX, Pieces};
use super::table;
pub use super::write_time::WriteTime;
use larder_base::cache_meta::CacheMeta;
use larder_types::object::Object;
use std::mem::ManuallyDrop;
use std::ptr::NonNull;

/// The longest value that is stored inside the record. Longer ones would leave holes that are hard to fill.
pub const INLINE_MAX: usize = 2000;

/// The latest expiry time (in the year 6 429). Later ones are capped.
pub const EXPIRY_MAX: u64 = NEVER - 1;

/// The expiry of a record that has an expiry word but never expires. It is also the mask of the expiry's bits.
const NEVER: u64 = (1 << EXPIRY_BITS) - 1;

const EXPIRY_BITS: u32 = 47;

/// The bit of the expiry word that says that there is a write time.
const DATED: u64 = 1 << EXPIRY_BITS;

const KEEP_SHIFT: u32 = EXPIRY_BITS + 1;

/// The longest value, as its length and capacity are stored in 32 bits each.
pub const LEN_MAX: usize = u32::MAX as usize;

/// Bytes of a long string's handle in the record: address, start and length.
const HEAP_HANDLE_LEN: usize = size_of::<RawLongString>();

/// Replies share strings of at least this length instead of copying them.
const SHARED_MIN: usize = 64 * 1024;

/// Bytes of a collection's address in the record.
const OBJECT_HANDLE_LEN: usize = 8;

/// A value, for reading.
#[derive(Clone, Copy)]
pub enum ValueRef<'a> {
    Bytes(&'a [u8]),
    /// Bytes in several pieces.
    Pieces(Pieces<'a>),
    /// Bytes that must be decompressed to be read.
    Compressed(CompressedValue<'a>),
    Int(i64),
    /// A collection, which has no text.
    Object(&'a Object),
}

/// A value, for writing.
pub enum NewValue<'a> {
    /// Bytes from a client. The text of an integer is stored as an integer.
    Set(&'a [u8]),
    /// Like `Set`, with the time of the write.
    SetAt(&'a [u8], WriteTime),
    /// Bytes that a command produced by editing. Redis reports their encoding as `raw`.
    Raw(&'a [u8]),
    /// Bytes that stay bytes, even if they are the text of an integer.
    Verbatim(&'a [u8]),
    Int(i64),
    /// A buffer that becomes the value without a copy.
    Heap(LongString),
    /// A collection.
    Object(Box<Object>),
}

/// A value and where it will be stored.
pub struct PlacedValue<'a> {
    pub shape: BlockKind,
    /// Bytes inside the record, without the write time.
    pub len: usize,
    date: Option<WriteTime>,
    part: ValueStorage<'a>,
}

enum ValueStorage<'a> {
    Bytes(&'a [u8]),
    /// The whole value, and the first of the pieces that hold most of it.
    Pieces(&'a [u8], BlockRef),
    Int(i64),
    Heap(LongString),
    Object(Box<Object>),
}

impl<'a> NewValue<'a> {
    /// Decides where to store the value: as an integer, inside the record, in pieces, or on the heap.
    pub fn place(self) -> PlacedValue<'a> {
        match self {
            NewValue::Int(n) => placed(BlockKind::Int, int_width(n), ValueStorage::Int(n)),
            NewValue::Heap(buffer) => placed(BlockKind::Heap, HEAP_HANDLE_LEN, ValueStorage::Heap(buffer)),
            NewValue::Object(object) => placed(BlockKind::Object, OBJECT_HANDLE_LEN, ValueStorage::Object(object)),
            NewValue::SetAt(bytes, date) => PlacedValue { date: Some(date), ..NewValue::Set(bytes).place() },
            NewValue::Set(bytes) => match larder_base::number::parse_i64(bytes) {
                Some(n) => NewValue::Int(n).place(),
                None => place_bytes(bytes, BlockKind::Bytes),
            },
            NewValue::Raw(bytes) => place_bytes(bytes, BlockKind::Raw),
            NewValue::Verbatim(bytes) => place_bytes(bytes, BlockKind::Bytes),
        }
    }

    /// The result of an edit. A buffer that is too long for the record is moved, a shorter one is copied.
    pub fn built(buffer: &'a mut Vec<u8>) -> NewValue<'a> {
        if buffer.len() > INLINE_MAX { NewValue::Heap(std::mem::take(buffer).into()) } else { NewValue::Raw(buffer) }
    }
}

fn placed(shape: BlockKind, len: usize, part: ValueStorage<'_>) -> PlacedValue<'_> {
    PlacedValue { shape, len, date: None, part }
}

/// Decides where to store bytes that are not an integer. `inline` is the kind of the record if they fit into it.
fn place_bytes(bytes: &[u8], inline: BlockKind) -> PlacedValue<'_> {
    match bytes.len() {
        0..=INLINE_MAX => placed(inline, bytes.len(), ValueStorage::Bytes(bytes)),
        len if len <= PIECES_MAX => place_in_pieces(bytes),
        _ => NewValue::Heap(LongString::of(bytes)).place(),
    }
}

/// Stores bytes in as many pieces as they fill, which may be none.
pub(super) fn place_in_pieces(bytes: &[u8]) -> PlacedValue<'_> {
    placed(BlockKind::Pieces, len_in_record(bytes.len()), ValueStorage::Pieces(bytes, NIL))
}

impl<'a> PlacedValue<'a> {
    /// The size of the record in units.
    pub fn units(&self, db: usize, key_len: usize, expires: bool) -> usize {
        units_for(key_len, self.len + db_len(db) + date_len(self.date), self.has_expiry_word(expires))
    }

    /// Whether the record has an expiry word. Write times need one, too.
    pub(super) fn has_expiry_word(&self, expires: bool) -> bool {
        expires || self.date.is_some()
    }

    /// Adds the time of the write, unless the value has one.
    pub(super) fn dated(self, date: Option<WriteTime>) -> PlacedValue<'a> {
        PlacedValue { date: self.date.or(date), ..self }
    }

    /// Whether `len` matches what will be written to the record.
    fn is_of_its_length(&self) -> bool {
        match &self.part {
            ValueStorage::Bytes(bytes) => self.len == bytes.len(),
            ValueStorage::Pieces(bytes, _) => self.len == len_in_record(bytes.len()),
            ValueStorage::Int(n) => self.len == int_width(*n),
            ValueStorage::Heap(_) => self.len == HEAP_HANDLE_LEN,
            ValueStorage::Object(_) => self.len == OBJECT_HANDLE_LEN,
        }
    }

    /// The length of the value, if it is a string that may be worth compressing.
    #[inline]
    pub(super) fn compressible_len(&self) -> Option<usize> {
        match self.part {
            ValueStorage::Bytes(bytes) | ValueStorage::Pieces(bytes, _) if bytes.len() >= COMPRESSIBLE_LEN_MIN => {
                Some(bytes.len())
            }
            _ => None,
        }
    }

    /// Heap bytes outside the arena.
    pub fn heap_bytes(&self) -> usize {
        match &self.part {
            ValueStorage::Heap(buffer) => buffer.capacity(),
            ValueStorage::Object(object) => object_bytes(object),
            _ => 0,
        }
    }

    /// Bytes outside the record: those of the buffer, the collection or the pieces.
    pub fn external_bytes(&self) -> usize {
        self.heap_bytes() + self.pieces().len() / PIECE_LEN * PIECE_BYTES
    }

    /// The part of the value that is stored in pieces, which is a multiple of their length. Empty for other values.
    pub(super) fn pieces(&self) -> &'a [u8] {
        match self.part {
            ValueStorage::Pieces(bytes, _) => &bytes[..pieces::count_for(bytes.len()) * PIECE_LEN],
            _ => &[],
        }
    }

    /// Links the record to the pieces that hold [`PlacedValue::pieces`].
    pub(super) fn set_chain(&mut self, first: BlockRef) {
        if let ValueStorage::Pieces(_, chain) = &mut self.part {
            *chain = first;
        }
    }
}

impl PartialEq for ValueRef<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (ValueRef::Bytes(one), ValueRef::Bytes(other)) => one == other,
            (ValueRef::Pieces(one), ValueRef::Pieces(other)) => one == other,
            (ValueRef::Compressed(one), ValueRef::Compressed(other)) => one.to_vec() == other.to_vec(),
            (ValueRef::Int(one), ValueRef::Int(other)) => one == other,
            // Equal if they are the same collection.
            (ValueRef::Object(one), ValueRef::Object(other)) => std::ptr::eq(*one, *other),
            _ => false,
        }
    }
}

impl std::fmt::Debug for ValueRef<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            ValueRef::Bytes(bytes) => f.debug_tuple("Bytes").field(bytes).finish(),
            ValueRef::Pieces(pieces) => f.debug_tuple("Pieces").field(pieces).finish(),
            ValueRef::Compressed(value) => write!(f, "{} bytes, compressed", value.len()),
            ValueRef::Int(n) => f.debug_tuple("Int").field(n).finish(),
            ValueRef::Object(object) => write!(f, "{} of {}", object.type_name(), object.len()),
        }
    }
}

impl ValueRef<'_> {
    /// Appends the text of the value.
    pub fn append_to(self, text: &mut Vec<u8>) {
        match self {
            ValueRef::Bytes(bytes) => text.extend_from_slice(bytes),
            ValueRef::Pieces(pieces) => pieces.append_range(0..pieces.len(), text),
            ValueRef::Compressed(value) => value.append_to(text),
            ValueRef::Int(n) => larder_base::number::push_integer(text, n),
            ValueRef::Object(_) => {}
        }
    }

    /// The length of the value's text in bytes.
    pub fn len(self) -> usize {
        match self {
            ValueRef::Bytes(bytes) => bytes.len(),
            ValueRef::Pieces(pieces) => pieces.len(),
            ValueRef::Compressed(value) => value.len(),
            ValueRef::Int(n) => larder_base::number::Digits::new().format(n).len(),
            ValueRef::Object(_) => 0,
        }
    }

    pub fn is_empty(self) -> bool {
        self.len() == 0
    }
}

/// The capacity for a buffer that grows to `len` bytes: an eighth more. So a value that grows in many small steps is
/// copied about eight times in total, and wastes at most an eighth.
pub(super) fn grown_capacity(len: usize) -> usize {
    (len + len / 8).min(LEN_MAX)
}

/// Bytes inside the record for a value in pieces.
fn len_in_record(len: usize) -> usize {
    pieces::RECORD_HEAD + len % PIECE_LEN
}

/// The units of the record, and the number of pieces, for a key and a value of these lengths. Not for integers and
/// values that are too long for pieces.
pub(super) fn blocks_for(key_len: usize, value_len: usize, expires: bool) -> (usize, usize) {
    if value_len <= INLINE_MAX {
        return (units_for(key_len, value_len, expires), 0);
    }
    (units_for(key_len, len_in_record(value_len), expires), pieces::count_for(value_len))
}

/// Bytes inside the record and on the heap, for an edited value of `len` bytes that is not an integer.
pub(super) fn split(len: usize) -> (usize, usize) {
    if len > INLINE_MAX { (HEAP_HANDLE_LEN, len) } else { (len, 0) }
}

/// The bytes that an integer takes: 0 for zero, otherwise 1, 2, 4 or 8.
fn int_width(n: i64) -> usize {
    match n {
        0 => 0,
        -0x80..=0x7F => 1,
        -0x8000..=0x7FFF => 2,
        -0x8000_0000..=0x7FFF_FFFF => 4,
        _ => 8,
    }
}

/// The size in units of a record with a key and a value of these lengths.
pub fn units_for(key_len: usize, value_len: usize, expires: bool) -> usize {
    let long = if key_len > SHORT_KEY_MAX { 4 } else { 0 };
    let bytes = 8 + if expires { 8 } else { 0 } + long + key_len + value_len;
    bytes.div_ceil(UNIT).max(UNITS_MIN)
}

/// The size in units of the record or piece at an address.
pub(super) fn units(at: NonNull<u8>) -> usize {
    let header = header(at);
    if header.kind() == BlockKind::Piece {
        return PIECE_UNITS;
    }
    let date_len = if is_dated(at) { size_of::<u32>() * WriteTime::word_count(date_word(at, 0)) } else { 0 };
    units_for(key_len(at), date_offset(header) + date_len, header.has_expiry_word())
}

/// Bytes for the number of a database after the value.
#[inline]
pub(super) fn db_len(db: usize) -> usize {
    if db > SHORT_DB_MAX { size_of::<u16>() } else { 0 }
}

/// Bytes from the start of the value to the write time.
#[inline]
fn date_offset(header: Header) -> usize {
    header.value_len() + db_len(header.short_db())
}

/// The physical number of the record's database.
#[inline]
pub(super) fn db(at: NonNull<u8>) -> usize {
    let header = header(at);
    if header.short_db() <= SHORT_DB_MAX {
        return header.short_db();
    }
    // SAFETY: the header says that the number follows the value.
    usize::from(unsafe { value_start(at).add(header.value_len()).cast::<u16>().read_unaligned() })
}

/// Bytes of a write time.
pub(super) fn date_len(date: Option<WriteTime>) -> usize {
    date.map_or(0, |date| size_of_val(date.words()))
}

/// Writes a record into a block of the right size, which takes ownership of the value's buffer.
pub(super) fn write(
    at: NonNull<u8>,
    header: Header,
    db: usize,
    expiry: Option<u64>,
    key: &[u8],
    value: PlacedValue<'_>,
) {
    set_header(at, header);
    debug_assert_eq!(header.value_len(), value.len, "the header has the length of the value");
    let date = value.date;
    // SAFETY: the block was sized by `PlacedValue::units` with the same database, key, value and expiry.
    unsafe {
        let mut to = at.as_ptr().add(8);
        if header.has_expiry_word() {
            to.cast::<u64>().write(new_expiry_word(expiry, date.is_some()));
            to = to.add(8);
        }
        if key.len() > SHORT_KEY_MAX {
            to.cast::<u32>().write_unaligned(key.len() as u32);
            to = to.add(4);
        }
        to.copy_from_nonoverlapping(key.as_ptr(), key.len());
        to = to.add(key.len());
        if db > SHORT_DB_MAX {
            to.add(value.len).cast::<u16>().write_unaligned(db as u16);
        }
        if let Some(date) = date {
            write_date(at, date);
        }
        debug_assert_eq!((self::db(at), key_len(at)), (db, key.len()));
        debug_assert!(value.is_of_its_length());
        match value.part {
            ValueStorage::Bytes(bytes) => to.copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()),
            ValueStorage::Int(n) => to.copy_from_nonoverlapping(n.to_le_bytes().as_ptr(), value.len),
            ValueStorage::Pieces(bytes, first) => pieces::write_parts(to, first, bytes),
            ValueStorage::Heap(buffer) => to.cast::<RawLongString>().write_unaligned(buffer.into_raw()),
            ValueStorage::Object(object) => to.cast::<*mut Object>().write_unaligned(Box::into_raw(object)),
        }
    }
}

/// Heap bytes of a collection.
fn object_bytes(object: &Object) -> usize {
    size_of::<Object>() + object.bytes()
}

/// The address of a record's collection. It stays the same when the record moves.
pub(super) fn object(at: NonNull<u8>) -> NonNull<Object> {
    debug_assert_eq!(header(at).kind(), BlockKind::Object);
    // SAFETY: a record of this shape holds the address that `write` took from a box.
    unsafe { NonNull::new_unchecked(value_start(at).cast::<*mut Object>().read_unaligned()) }
}

/// Takes ownership of a record's collection. The caller must overwrite or free the record next.
pub(super) fn take_object(at: NonNull<u8>) -> Box<Object> {
    // SAFETY: the address came from a box, and the caller gives up the record.
    unsafe { Box::from_raw(object(at).as_ptr()) }
}

/// Gives a record the collection back that [`take_object`] has taken from it.
pub(super) fn put_object(at: NonNull<u8>, object: Box<Object>) {
    // SAFETY: the record has the room it had before.
    unsafe { value_start(at).cast::<*mut Object>().write_unaligned(Box::into_raw(object)) };
}

/// The long string of a record, which remains its owner.
fn heap(at: NonNull<u8>) -> ManuallyDrop<LongString> {
    debug_assert_eq!(header(at).kind(), BlockKind::Heap);
    // SAFETY: `write` stored the handle of a long string here, and callers do not drop it.
    ManuallyDrop::new(unsafe { LongString::from_raw(value_start(at).cast::<RawLongString>().read_unaligned()) })
}

/// Takes ownership of a record's buffer. The caller must overwrite or free the record next.
pub(super) fn take_heap(at: NonNull<u8>) -> LongString {
    ManuallyDrop::into_inner(heap(at))
}

/// The value of a record, shared, if it is on the heap and at least [`SHARED_MIN`] long.
#[inline(never)]
pub(super) fn long(at: NonNull<u8>) -> Option<LongString> {
    (header(at).is_kind(BlockKind::Heap) && heap(at).len() >= SHARED_MIN).then(|| LongString::clone(&heap(at)))
}

/// Edits a heap value. It is copied first if replies still share it.
pub(super) fn with_heap<R>(at: NonNull<u8>, change: impl FnOnce(&mut Vec<u8>) -> R) -> R {
    let mut buffer = take_heap(at);
    let result = buffer.change(change);
    // SAFETY: the record has the room it had before.
    unsafe { value_start(at).cast::<RawLongString>().write_unaligned(buffer.into_raw()) };
    result
}

/// Heap bytes of the value.
pub(super) fn heap_bytes(at: NonNull<u8>) -> usize {
    match header(at).kind() {
        BlockKind::Heap => heap(at).capacity(),
        // SAFETY: the collection lives as long as the record, and the stripe's lock is held.
        BlockKind::Object => object_bytes(unsafe { object(at).as_ref() }),
        _ => 0,
    }
}

/// Bytes of the value outside the record: those of its buffer, its collection or its pieces.
pub(super) fn external_bytes(at: NonNull<u8>) -> usize {
    match header(at).kind() {
        BlockKind::Heap | BlockKind::Object => heap_bytes(at),
        BlockKind::Pieces => pieces::count_for(pieces::len(at)) * PIECE_BYTES,
        _ => 0,
    }
}

#[inline]
pub(super) fn header(at: NonNull<u8>) -> Header {
    // SAFETY: blocks are 8-byte aligned and start with their header.
    Header(unsafe { at.as_ptr().cast::<u64>().read() })
}

#[inline]
pub(super) fn set_header(at: NonNull<u8>, header: Header) {
    // SAFETY: as in `header`; writers hold the stripe's lock.
    unsafe { at.as_ptr().cast::<u64>().write(header.0) };
}

/// The expiry word, if the record has one.
#[inline]
fn expiry_word(at: NonNull<u8>) -> Option<u64> {
    // SAFETY: the flag says that the word is there.
    header(at).has_expiry_word().then(|| unsafe { at.as_ptr().cast::<u64>().add(1).read() })
}

/// An expiry word without grace period and load cost.
fn new_expiry_word(expiry: Option<u64>, is_dated: bool) -> u64 {
    expiry.map_or(NEVER, |expiry| expiry.min(EXPIRY_MAX)) | if is_dated { DATED } else { 0 }
}

/// The expiry as Unix time in milliseconds, if the record ever expires.
#[inline]
pub(super) fn expiry(at: NonNull<u8>) -> Option<u64> {
    expiry_word(at).map(|word| word & NEVER).filter(|expiry| *expiry != NEVER)
}

/// Whether the expiry has passed.
#[inline]
pub(super) fn has_expired(at: NonNull<u8>, now_ms: u64) -> bool {
    // Comparing `NEVER` as a time spares a test of it.
    expiry_word(at).is_some_and(|word| word & NEVER <= now_ms)
}

#[inline]
fn is_dated(at: NonNull<u8>) -> bool {
    expiry_word(at).is_some_and(|word| word & DATED != 0)
}

/// The time of the write, if the record has it.
#[inline]
pub(super) fn date(at: NonNull<u8>) -> Option<WriteTime> {
    is_dated(at).then(|| WriteTime::from_words(|index| date_word(at, index)))
}

/// A word of the write time. The record has one with that many words.
#[inline]
fn date_word(at: NonNull<u8>, index: usize) -> u32 {
    // SAFETY: the write time follows the value inside the block.
    unsafe { value_start(at).add(date_offset(header(at))).cast::<u32>().add(index).read_unaligned() }
}

/// Stores a write time in a record that has room for exactly its length.
pub(super) fn write_date(at: NonNull<u8>, date: WriteTime) {
    for (index, word) in date.words().iter().enumerate() {
        // SAFETY: the block was sized for these words after the value, and the caller holds the stripe mutably.
        unsafe { value_start(at).add(date_offset(header(at))).cast::<u32>().add(index).write_unaligned(*word) };
    }
}

/// The grace period and load cost that are stored with the expiry; the default without an expiry.
pub(super) fn cache_meta(at: NonNull<u8>) -> CacheMeta {
    expiry_word(at).map_or(CacheMeta::default(), |word| CacheMeta((word >> KEEP_SHIFT) as u16))
}

/// Stores the grace period and load cost. No effect on a record without an expiry.
pub(super) fn set_cache_meta(at: NonNull<u8>, meta: CacheMeta) {
    let Some(word) = expiry_word(at) else { return };
    // SAFETY: the word is there.
    unsafe { at.as_ptr().cast::<u64>().add(1).write(word & (NEVER | DATED) | u64::from(meta.0) << KEEP_SHIFT) };
}

/// When the record may be deleted: at its expiry, or at the end of its grace period.
pub(super) fn deletable_at(at: NonNull<u8>) -> Option<u64> {
    expiry(at).map(|expiry| expiry + cache_meta(at).grace_ms())
}

/// Changes the expiry of a record that has an expiry word, and clears its grace period and load cost.
pub(super) fn set_expiry(at: NonNull<u8>, expiry: Option<u64>) {
    let Some(word) = expiry_word(at) else { return };
    // SAFETY: the word is there.
    unsafe { at.as_ptr().cast::<u64>().add(1).write(new_expiry_word(expiry, word & DATED != 0)) };
}

/// Copies a record to a block that differs only in the room for an expiry word and a write time.
pub(super) fn copy_reshaped(
    from: NonNull<u8>,
    to: NonNull<u8>,
    header: Header,
    expiry: Option<u64>,
    date: Option<WriteTime>,
) {
    let long = if key_len(from) > SHORT_KEY_MAX { 4 } else { 0 };
    let bytes = long + key_len(from) + date_offset(self::header(from));
    let lengths = |header: Header| (header.key_len(), date_offset(header));
    debug_assert_eq!(lengths(header), lengths(self::header(from)), "both headers have the same lengths");
    let (skip_from, skip_to) = (prefix_len(self::header(from)), prefix_len(header));
    set_header(to, header);
    // SAFETY: both blocks were sized for the same key and value, and for the expiry their headers declare.
    unsafe {
        if header.has_expiry_word() {
            to.as_ptr().cast::<u64>().add(1).write(new_expiry_word(expiry, date.is_some()));
        }
        to.as_ptr().add(skip_to).copy_from_nonoverlapping(from.as_ptr().add(skip_from), bytes);
        if let Some(date) = date {
            write_date(to, date);
        }
    }
}

/// Bytes before the key, without the length of a long key.
fn prefix_len(header: Header) -> usize {
    if header.has_expiry_word() { 16 } else { 8 }
}

#[inline]
fn key_at(at: NonNull<u8>) -> (*const u8, usize) {
    let header = header(at);
    let start = prefix_len(header);
    // SAFETY: the length, where there is one, and the key lie in the block.
    unsafe {
        let key = at.as_ptr().add(start).cast_const();
        if header.key_len() <= SHORT_KEY_MAX {
            return (key, header.key_len());
        }
        (key.add(4), key.cast::<u32>().read_unaligned() as usize)
    }
}

fn key_len(at: NonNull<u8>) -> usize {
    key_at(at).1
}

/// The key. The caller must choose a lifetime in which the record neither moves nor is freed.
#[inline]
pub(super) fn key<'a>(at: NonNull<u8>) -> &'a [u8] {
    let (start, len) = key_at(at);
    // SAFETY: the bytes lie in the block, which the caller keeps.
    unsafe { std::slice::from_raw_parts(start, len) }
}

/// Prefetches a record. Most end on the second cache line, or early on the third.
#[inline]
pub(super) fn prefetch(at: *const u8) {
    [0, 64, 96].into_iter().for_each(|offset| table::prefetch(at.wrapping_add(offset)));
}

/// Whether the record belongs to this key. Keys of 8 to 16 bytes are compared inline, which is faster than a call of
/// `memcmp`.
#[inline(always)]
pub(super) fn has_key(at: NonNull<u8>, key: &[u8]) -> bool {
    let own = self::key(at);
    if own.len() != key.len() {
        return false;
    }
    match (own.first_chunk::<8>(), own.last_chunk::<8>(), key.first_chunk::<8>(), key.last_chunk::<8>()) {
        (Some(first), Some(last), Some(other_first), Some(other_last)) if key.len() <= 16 => {
            first == other_first && last == other_last
        }
        _ => own == key,
    }
}

#[inline]
pub(super) fn value_start(at: NonNull<u8>) -> *mut u8 {
    let (start, len) = key_at(at);
    // SAFETY: the value follows the key inside the block.
    unsafe { start.add(len).cast_mut() }
}

/// The value, if it is plain bytes inside the record. `key_len` must be the length of the record's key.
#[inline(always)]
pub(super) fn inline_value<'a>(at: NonNull<u8>, key_len: usize) -> Option<&'a [u8]> {
    let header = header(at);
    let start = prefix_len(header) + key_len + if key_len > SHORT_KEY_MAX { 4 } else { 0 };
    // SAFETY: the value lies in the block, after the key.
    header
        .is_either_kind(BlockKind::Bytes, BlockKind::Raw)
        .then(|| unsafe { std::slice::from_raw_parts(at.as_ptr().add(start), header.value_len()) })
}

/// The value. The caller must choose a lifetime in which the record neither moves nor is freed.
#[inline]
pub(super) fn value<'a>(at: NonNull<u8>, arena: &'a Arena) -> ValueRef<'a> {
    let header = header(at);
    let start = value_start(at);
    let len = header.value_len();
    // SAFETY: the value lies in the block, or in the buffer whose parts lie there.
    unsafe {
        match header.kind() {
            BlockKind::Int => {
                debug_assert!(len <= 8, "an integer of {len} bytes");
                let mut bytes = [0; 8];
                bytes.as_mut_ptr().copy_from_nonoverlapping(start, len);
                ValueRef::Int(sign_extend(u64::from_le_bytes(bytes), len))
            }
            BlockKind::Heap => {
                let bytes: *const [u8] = &**heap(at);
                ValueRef::Bytes(&*bytes)
            }
            BlockKind::Pieces => {
                CompressedValue::of(at, arena).map_or(ValueRef::Pieces(Pieces::of(at, arena)), ValueRef::Compressed)
            }
            BlockKind::Object => ValueRef::Object(object(at).as_ref()),
            _ => ValueRef::Bytes(std::slice::from_raw_parts(start, len)),
        }
    }
}

/// Updates an integer in place. Returns `false` if the new one takes another number of bytes.
pub(super) fn set_int(at: NonNull<u8>, n: i64) -> bool {
    let header = header(at);
    let width = header.value_len();
    if header.kind() != BlockKind::Int || width != int_width(n) {
        return false;
    }
    // SAFETY: the value has `width` bytes in the block, and the caller holds the stripe mutably.
    unsafe { value_start(at).copy_from_nonoverlapping(n.to_le_bytes().as_ptr(), width) };
    true
}

/// The bytes of a value inside the record, for editing. Not for integers, pieces and heap values.
#[inline]
pub(super) fn inline_mut<'a>(at: NonNull<u8>) -> &'a mut [u8] {
    let header = header(at);
    debug_assert!(matches!(header.kind(), BlockKind::Bytes | BlockKind::Raw));
    // SAFETY: the value lies in the block, and the caller holds the stripe mutably.
    unsafe { std::slice::from_raw_parts_mut(value_start(at), header.value_len()) }
}

fn sign_extend(bits: u64, width: usize) -> i64 {
    if width == 0 {
        return 0;
    }
    let shift = 64 - width as u32 * 8;
    (bits << shift) as i64 >> shift
}

#[cfg(test)]
mod tests;
