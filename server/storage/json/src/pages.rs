//! The directory of a large container, by which a child is found and changed in constant time.
//!
//! A container with [`PAGED_MIN`] children or more keeps them in **pages**, in their order. Each page may be followed by
//! **slack**, so an edit moves only the bytes of its page. The body ends with the directory, in words of four bytes:
//!
//! ```text
//! body       page | slack | page | slack | ... | directory
//! directory  starts | ends | firsts | slots | trailer
//! ```
//!
//! The first three are columns with a row for each page: its offsets in the body, and the index of its first child. One
//! more row has the directory's own offset, and the number of children. All offsets are relative, so a container can be
//! copied as it is.
//!
//! The **slots** of an object are a hash table with linear probing. Each has a member's index, and in its remaining bits a
//! part of the key's hash. An index outlasts edits, since members are added and removed only at the end, or replaced.

use crate::encoding::{self, OBJECT};
use larder_base::hash;
use std::ops::Range;

/// The fewest children of a container with pages. In smaller ones a scan is about as fast.
pub(crate) const PAGED_MIN: usize = 256;

/// The children of a new page. One with more than twice as many is split.
pub(crate) const PAGE_CHILDREN: usize = 32;

const WORD: usize = 4;

/// A slot that never had a member, which ends a search.
const UNUSED: u32 = 0;
/// A slot whose member was removed.
const REMOVED: u32 = u32::MAX;

#[derive(Clone, Copy)]
pub(crate) enum Column {
    Starts,
    Ends,
    Firsts,
}

const COLUMNS: usize = 3;

/// The words of the trailer.
#[derive(Clone, Copy)]
pub(crate) enum Total {
    Pages,
    /// The rows that each column has room for.
    Rows,
    /// The bytes of all pages, without slack.
    Bytes,
    Slots,
    /// The slots that are not [`UNUSED`].
    UsedSlots,
}

const TOTALS: usize = 5;

/// Where the parts of a directory are in a buffer. It is valid until its container moves or changes its length.
#[derive(Clone, Copy)]
pub(crate) struct Directory {
    body_at: usize,
    /// Where it starts.
    pub(crate) at: usize,
    rows: usize,
    slots: usize,
    trailer_at: usize,
}

impl Directory {
    /// The directory at the end of a body.
    pub(crate) fn of(bytes: &[u8], body: Range<usize>) -> Directory {
        let trailer_at = body.end - TOTALS * WORD;
        let rows = read(bytes, trailer_at + Total::Rows as usize * WORD);
        let slots = read(bytes, trailer_at + Total::Slots as usize * WORD);
        Directory { body_at: body.start, at: trailer_at - (COLUMNS * rows + slots) * WORD, rows, slots, trailer_at }
    }

    /// Appends a directory to a buffer that has the children from `body_at` on, if there are enough of them.
    pub(crate) fn append(table: &[u8], bytes: &mut Vec<u8>, body_at: usize, kind: u8, count: usize) {
        if count < PAGED_MIN {
            return;
        }
        let pages = count.div_ceil(PAGE_CHILDREN);
        let rows = pages + pages / 4 + 4;
        let slots = if kind == OBJECT { count + count / 2 } else { 0 };
        let at = bytes.len();
        let directory = Directory { body_at, at, rows, slots, trailer_at: at + (COLUMNS * rows + slots) * WORD };
        bytes.resize(directory.trailer_at + TOTALS * WORD, 0);
        let totals = [(Total::Pages, pages), (Total::Rows, rows), (Total::Bytes, at - body_at), (Total::Slots, slots)];
        totals.into_iter().for_each(|(total, value)| directory.set_total(bytes, total, value));
        let mut next = body_at;
        for page in 0..pages {
            let start = next;
            let first = page * PAGE_CHILDREN;
            for index in first..count.min(first + PAGE_CHILDREN) {
                if kind == OBJECT {
                    let (key, value_at) = encoding::read_key(table, bytes, next);
                    let hash = hash::of(key);
                    directory.add_key(bytes, hash, index);
                    next = value_at;
                }
                next = encoding::skip(bytes, next);
            }
            directory.set_row(bytes, page, start..next, first);
        }
        directory.set_row(bytes, pages, at..at, count);
    }

    pub(crate) fn total(self, bytes: &[u8], total: Total) -> usize {
        read(bytes, self.trailer_at + total as usize * WORD)
    }

    pub(crate) fn set_total(self, bytes: &mut [u8], total: Total, value: usize) {
        write(bytes, self.trailer_at + total as usize * WORD, value);
    }

    fn cell_at(self, column: Column, row: usize) -> usize {
        self.at + (column as usize * self.rows + row) * WORD
    }

    /// Where a page is in the buffer.
    pub(crate) fn span(self, bytes: &[u8], page: usize) -> Range<usize> {
        let position = |column| self.body_at + read(bytes, self.cell_at(column, page));
        position(Column::Starts)..position(Column::Ends)
    }

    /// The free bytes after a page.
    pub(crate) fn slack(self, bytes: &[u8], page: usize) -> usize {
        self.span(bytes, page + 1).start - self.span(bytes, page).end
    }

    /// The free bytes of the whole body.
    pub(crate) fn all_slack(self, bytes: &[u8]) -> usize {
        self.at - self.body_at - self.total(bytes, Total::Bytes)
    }

    /// The indexes of a page's children.
    pub(crate) fn children(self, bytes: &[u8], page: usize) -> Range<usize> {
        read(bytes, self.cell_at(Column::Firsts, page))..read(bytes, self.cell_at(Column::Firsts, page + 1))
    }

    pub(crate) fn set_span(self, bytes: &mut [u8], page: usize, span: Range<usize>) {
        write(bytes, self.cell_at(Column::Starts, page), span.start - self.body_at);
        write(bytes, self.cell_at(Column::Ends, page), span.end - self.body_at);
    }

    pub(crate) fn set_row(self, bytes: &mut [u8], page: usize, span: Range<usize>, first: usize) {
        self.set_span(bytes, page, span);
        write(bytes, self.cell_at(Column::Firsts, page), first);
    }

    /// The page of a child. The index after the last child belongs to the last page.
    pub(crate) fn page_of(self, bytes: &[u8], index: usize) -> usize {
        self.last_page_up_to(bytes, Column::Firsts, index)
    }

    /// The page that has the byte at a position.
    pub(crate) fn page_at(self, bytes: &[u8], at: usize) -> usize {
        self.last_page_up_to(bytes, Column::Starts, at - self.body_at)
    }

    fn last_page_up_to(self, bytes: &[u8], column: Column, value: usize) -> usize {
        let cells = &bytes[self.cell_at(column, 0)..self.cell_at(column, self.total(bytes, Total::Pages))];
        cells.as_chunks().0.partition_point(|&cell| u32::from_ne_bytes(cell) as usize <= value) - 1
    }

    /// Notes that a page has `added` children in place of `removed` ones.
    pub(crate) fn recount(self, bytes: &mut [u8], page: usize, removed: usize, added: usize) {
        let change = added.wrapping_sub(removed) as u32;
        let end = self.cell_at(Column::Firsts, self.total(bytes, Total::Pages) + 1);
        for cell in bytes[self.cell_at(Column::Firsts, page + 1)..end].as_chunks_mut().0 {
            *cell = u32::from_ne_bytes(*cell).wrapping_add(change).to_ne_bytes();
        }
    }

    /// Moves the rows from one page on, so that they start at another. That adds rows to be set, or removes some.
    pub(crate) fn move_rows(self, bytes: &mut [u8], from: usize, to: usize) {
        let pages = self.total(bytes, Total::Pages);
        for column in [Column::Starts, Column::Ends, Column::Firsts] {
            bytes.copy_within(self.cell_at(column, from)..self.cell_at(column, pages + 1), self.cell_at(column, to));
        }
        self.set_total(bytes, Total::Pages, pages + to - from);
    }

    /// Whether it has the rows and slots for more children.
    pub(crate) fn has_room(self, bytes: &[u8], added: usize) -> bool {
        self.total(bytes, Total::Pages) + added.div_ceil(PAGE_CHILDREN) < self.rows
            && (self.slots == 0 || self.total(bytes, Total::UsedSlots) + added < self.slots - self.slots / 8)
    }

    /// Corrects the offsets after children have changed their lengths in a copy. Each change is a child's former offset in
    /// the body, with its growth. They ascend.
    pub(crate) fn follow(self, bytes: &mut [u8], changes: &[(usize, isize)]) {
        let mut changes = changes.iter().peekable();
        let mut shift = 0;
        for page in 0..=self.total(bytes, Total::Pages) {
            let span = self.span(bytes, page);
            let start = span.start.strict_add_signed(shift);
            while let Some((_, growth)) = changes.next_if(|(offset, _)| self.body_at + offset < span.end) {
                shift += growth;
            }
            self.set_span(bytes, page, start..span.end.strict_add_signed(shift));
        }
        self.set_total(bytes, Total::Bytes, self.total(bytes, Total::Bytes).strict_add_signed(shift));
    }

    // --- keys

    /// The bits of a slot that have the index plus 1. No member sets all of them, or none.
    fn index_mask(self) -> u32 {
        u32::MAX >> (self.slots as u32).leading_zeros()
    }

    fn slot_value(self, hash: u64, index: usize) -> u32 {
        hash as u32 & !self.index_mask() | (index as u32 + 1)
    }

    /// The positions of the slots that a hash may be in.
    fn probes(self, hash: u64) -> impl Iterator<Item = usize> {
        let first = (((hash >> 32) * self.slots as u64) >> 32) as usize;
        let slots_at = self.at + COLUMNS * self.rows * WORD;
        (first..self.slots).chain(0..first).map(move |slot| slots_at + slot * WORD)
    }

    /// The indexes of the members whose key may have this hash.
    pub(crate) fn candidates(self, bytes: &[u8], hash: u64) -> impl Iterator<Item = usize> {
        let mask = self.index_mask();
        let values = self.probes(hash).map(|at| read(bytes, at) as u32).take_while(|&value| value != UNUSED);
        let matching = values.filter(move |&value| value != REMOVED && (value ^ hash as u32) & !mask == 0);
        matching.map(move |value| (value & mask) as usize - 1)
    }

    pub(crate) fn add_key(self, bytes: &mut [u8], hash: u64, index: usize) {
        let is_free = |at: &usize| [UNUSED, REMOVED].contains(&(read(bytes, *at) as u32));
        let at = self.probes(hash).find(is_free).expect("an eighth of the slots is unused");
        if read(bytes, at) as u32 == UNUSED {
            self.set_total(bytes, Total::UsedSlots, self.total(bytes, Total::UsedSlots) + 1);
        }
        write(bytes, at, self.slot_value(hash, index) as usize);
    }

    pub(crate) fn remove_key(self, bytes: &mut [u8], hash: u64, index: usize) {
        let value = self.slot_value(hash, index) as usize;
        let at = self.probes(hash).find(|&at| read(bytes, at) == value).expect("every member has a slot");
        write(bytes, at, REMOVED as usize);
    }
}

#[inline]
fn read(bytes: &[u8], at: usize) -> usize {
    u32::from_ne_bytes(*bytes[at..].first_chunk().expect("the word is in the directory")) as usize
}

#[inline]
fn write(bytes: &mut [u8], at: usize, value: usize) {
    bytes[at..at + WORD].copy_from_slice(&(value as u32).to_ne_bytes());
}
