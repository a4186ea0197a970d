//! Changes one value in its buffer, and keeps the containers around it right.
//!
//! A change of length travels outwards. Each container corrects its head, until one with [pages](crate::pages) absorbs the
//! change in its slack. Without one, the rest of the buffer moves.

use crate::DEPTH_MAX;
use crate::encoding::{self, OBJECT, Token};
use crate::error::Error;
use crate::pages::{Directory, PAGE_CHILDREN, PAGED_MIN, Total};
use crate::value::Value;
use larder_base::hash;
use std::ops::Range;

/// Documents up to this size have no spare capacity. Larger ones grow by a sixteenth at least.
pub(crate) const EXACT_BYTES_MAX: usize = 4096;

/// For an edit of more children than this, a container's pages are built again.
const EDITED_CHILDREN_MAX: usize = 32 * PAGE_CHILDREN;

/// A value that is being edited.
pub(crate) struct Node<'a> {
    place: Place<'a>,
    /// How many containers are around it.
    depth: usize,
}

impl<'a> Node<'a> {
    /// `ancestors` are the positions of the containers to correct, from the parent outwards.
    pub(crate) fn new(bytes: &'a mut Vec<u8>, at: &'a mut usize, ancestors: &'a mut [usize], depth: usize) -> Node<'a> {
        Node { place: Place { bytes, at, ancestors }, depth }
    }

    pub(crate) fn value(&self) -> Value<'_> {
        self.place.value()
    }

    /// Edits the child at a position.
    pub(crate) fn edit_child<T>(&mut self, mut at: usize, edit: impl FnOnce(&mut Node<'_>) -> T) -> T {
        let place = &mut self.place;
        let mut ancestors = [&[*place.at], &*place.ancestors].concat();
        let result = edit(&mut Node::new(place.bytes, &mut at, &mut ancestors, self.depth + 1));
        *place.at = ancestors[0];
        place.ancestors.copy_from_slice(&ancestors[1..]);
        result
    }

    /// Checks that it may become a value that nests `levels` containers.
    pub(crate) fn check_depth(&self, levels: usize) -> Result<(), Error> {
        if levels > 0 && self.depth + levels >= DEPTH_MAX { Err(Error::TooDeep) } else { Ok(()) }
    }

    /// Allocates for growth that several edits will cause, so that none of them fails.
    pub(crate) fn reserve(&mut self, growth: usize) -> Result<(), Error> {
        reserve(self.place.bytes, growth)
    }

    pub(crate) fn replace(&mut self, encoded: &[u8]) -> Result<(), Error> {
        let old_bytes = self.value().encoded_bytes();
        self.reserve(encoded.len().saturating_sub(old_bytes))?;
        self.place.replace_start(old_bytes, encoded);
        Ok(())
    }

    /// Appends to a string, and returns its new length.
    pub(crate) fn extend_string(&mut self, suffix: &[u8]) -> Result<usize, Error> {
        let (kind, length, text_at) = encoding::read_head(self.place.bytes, *self.place.at);
        let end = text_at + length as usize;
        let length = length as usize + suffix.len();
        self.rewrite(Token::head(kind, length as u64), text_at, end..end, suffix).map(|()| length)
    }

    /// Replaces some children of a container with `added` encoded ones.
    pub(crate) fn splice(&mut self, indexes: Range<usize>, encoded: &[u8], added: usize) -> Result<(), Error> {
        if indexes.is_empty() && added == 0 {
            return Ok(());
        }
        let value = self.value();
        let children = value.children();
        let count = children.count - indexes.len() + added;
        let body = value.body();
        if children.count.max(count) < PAGED_MIN {
            let position = |index| if index == children.count { body.end } else { children.seek(index).0 };
            let range = position(indexes.start)..position(indexes.end);
            let head = Token::container(value.kind(), count, body.len() - range.len() + encoded.len());
            return self.rewrite(head, body.start, range, encoded);
        }
        let keeps_indexes = value.kind() != OBJECT || indexes.len() == added || indexes.end == children.count;
        if children.count.min(count) >= PAGED_MIN
            && indexes.len() + added <= EDITED_CHILDREN_MAX
            && keeps_indexes
            && self.place.directory().has_room(self.place.bytes, added)
        {
            self.reserve(encoded.len())?;
            self.place.splice_pages(indexes, encoded, added);
            return Ok(());
        }
        let mut rebuilt = Vec::new();
        rebuilt.try_reserve(body.len() + encoded.len()).map_err(|_| Error::OutOfMemory)?;
        children.encoded_from(0).take(indexes.start).for_each(|child| rebuilt.extend_from_slice(child));
        rebuilt.extend_from_slice(encoded);
        children.encoded_from(indexes.end).for_each(|child| rebuilt.extend_from_slice(child));
        Directory::append(encoding::table(self.place.bytes), &mut rebuilt, 0, value.kind(), count);
        self.rewrite(Token::container(value.kind(), count, rebuilt.len()), body.start, body, &rebuilt)
    }

    /// Removes a member of an object. As in Redis, the last member takes its place.
    pub(crate) fn remove_member(&mut self, index: usize) -> Result<(), Error> {
        let children = self.value().children();
        let last = children.count - 1;
        let moved = children.encoded_from(last).next().filter(|_| index < last).map(<[u8]>::to_vec);
        self.splice(last..last + 1, &[], 0)?;
        moved.map_or(Ok(()), |member| self.splice(index..index + 1, &member, 1))
    }

    /// Replaces the head, which ends at `head_end`, and a range after it.
    fn rewrite(&mut self, head: Token, head_end: usize, range: Range<usize>, encoded: &[u8]) -> Result<(), Error> {
        self.reserve((head.bytes().len() + encoded.len()).saturating_sub(head_end - *self.place.at + range.len()))?;
        let start = self.place.resize_with_head(head, head_end, range, encoded.len());
        self.place.bytes[start..][..encoded.len()].copy_from_slice(encoded);
        Ok(())
    }
}

/// The positions of a value and of the containers around it. Both follow when bytes move.
///
/// To **resize** a range is to give it another length, and undefined contents. Such methods return its new start.
struct Place<'a> {
    bytes: &'a mut Vec<u8>,
    at: &'a mut usize,
    ancestors: &'a mut [usize],
}

impl Place<'_> {
    fn value(&self) -> Value<'_> {
        Value::new(self.bytes, *self.at)
    }

    fn directory(&self) -> Directory {
        Directory::of(self.bytes, self.value().body())
    }

    /// Resizes a range of the value, and leaves its head as it is.
    fn resize(&mut self, range: Range<usize>, length: usize) -> usize {
        if range.len() == length {
            return range.start;
        }
        let offset = range.start - *self.at;
        let start = match self.ancestors.split_first_mut() {
            Some((at, ancestors)) => Place { bytes: self.bytes, at, ancestors }.resize_in_child(range, length),
            None => {
                self.bytes.reserve_exact(lacking_bytes(self.bytes, length.saturating_sub(range.len())));
                encoding::resize_range(self.bytes, range.clone(), length);
                range.start
            }
        };
        *self.at = start - offset;
        start
    }

    /// Replaces the first bytes of the value.
    fn replace_start(&mut self, old_bytes: usize, encoded: &[u8]) {
        let start = self.resize(*self.at..*self.at + old_bytes, encoded.len());
        self.bytes[start..][..encoded.len()].copy_from_slice(encoded);
    }

    fn resize_with_head(&mut self, head: Token, head_end: usize, range: Range<usize>, length: usize) -> usize {
        let head_bytes = head_end - *self.at;
        let offset = range.start - head_end;
        self.resize(range, length);
        self.replace_start(head_bytes, head.bytes());
        *self.at + head.bytes().len() + offset
    }

    /// Resizes a range of a container's body, and corrects its head.
    fn resize_in_body(&mut self, range: Range<usize>, length: usize) -> usize {
        let value = self.value();
        let body = value.body();
        let head = Token::container(value.kind(), value.children().count, body.len() - range.len() + length);
        self.resize_with_head(head, body.start, range, length)
    }

    fn resize_in_child(&mut self, range: Range<usize>, length: usize) -> usize {
        if self.value().children().count < PAGED_MIN {
            return self.resize_in_body(range, length);
        }
        // An empty range may be at the end of a child, but never at its start.
        let page = self.directory().page_at(self.bytes, range.end - 1);
        self.resize_in_page(page, range, length)
    }

    // --- pages

    fn resize_in_page(&mut self, page: usize, range: Range<usize>, length: usize) -> usize {
        let mut directory = self.directory();
        let offset = range.start - directory.span(self.bytes, page).start;
        let growth = length.saturating_sub(range.len());
        if growth > directory.slack(self.bytes, page) && !self.borrow_slack(directory, page, growth) {
            self.add_slack(page, growth);
            directory = self.directory();
        }
        let span = directory.span(self.bytes, page);
        let start = span.start + offset;
        self.bytes.copy_within(start + range.len()..span.end, start + length);
        directory.set_span(self.bytes, page, span.start..span.end + length - range.len());
        let page_bytes = directory.total(self.bytes, Total::Bytes) + length - range.len();
        directory.set_total(self.bytes, Total::Bytes, page_bytes);
        if directory.all_slack(self.bytes) > page_bytes / 3 {
            self.remove_slack();
            directory = self.directory();
        }
        directory.span(self.bytes, page).start + offset
    }

    /// Lets a page grow into the slack of a neighbour, if that has enough. So slack follows edits that go through a container.
    fn borrow_slack(&mut self, directory: Directory, page: usize, growth: usize) -> bool {
        let spare =
            |other| directory.slack(self.bytes, other).saturating_sub(directory.span(self.bytes, other).len() / 8);
        let before = page.checked_sub(1).map_or(0, spare);
        let after = if page + 1 < directory.total(self.bytes, Total::Pages) { spare(page + 1) } else { 0 };
        if before >= growth {
            self.move_page(directory, page, directory.span(self.bytes, page).start - before);
        } else if after >= growth {
            self.move_page(directory, page + 1, directory.span(self.bytes, page + 1).start + after);
        }
        before.max(after) >= growth
    }

    /// Lets a page grow. That moves the rest of the container, so the page gets slack in proportion to all of it. The
    /// others get some as well, unless the container grows at its end.
    #[cold]
    fn add_slack(&mut self, growing: usize, growth: usize) {
        let old = self.directory();
        let pages = old.total(self.bytes, Total::Pages);
        let is_last = growing + 1 == pages;
        let addition = |page| match page == growing {
            true => growth + old.total(self.bytes, Total::Bytes) / if is_last { 16 } else { 64 },
            false if is_last => 0,
            false => (old.span(self.bytes, page).len() / 8).saturating_sub(old.slack(self.bytes, page)),
        };
        let additions: Vec<usize> = (0..pages).map(addition).collect();
        let mut shift = additions.iter().sum();
        self.resize_in_body(old.at..old.at, shift);
        let directory = self.directory();
        directory.set_span(self.bytes, pages, directory.at..directory.at);
        for (page, addition) in additions.into_iter().enumerate().rev() {
            shift -= addition;
            if shift == 0 {
                break;
            }
            self.move_page(directory, page, directory.span(self.bytes, page).start + shift);
        }
    }

    #[cold]
    fn remove_slack(&mut self) {
        let directory = self.directory();
        let pages = directory.total(self.bytes, Total::Pages);
        let end = (0..pages).fold(self.value().body().start, |to, page| self.move_page(directory, page, to));
        directory.set_span(self.bytes, pages, end..end);
        self.resize_in_body(end..directory.at, 0);
    }

    /// Returns the page's new end.
    fn move_page(&mut self, directory: Directory, page: usize, to: usize) -> usize {
        let span = directory.span(self.bytes, page);
        let end = to + span.len();
        self.bytes.copy_within(span, to);
        directory.set_span(self.bytes, page, to..end);
        end
    }

    /// [`Node::splice`] within the pages that have these children. The directory has room.
    fn splice_pages(&mut self, indexes: Range<usize>, encoded: &[u8], added: usize) {
        let count = self.value().children().count - indexes.len() + added;
        self.update_keys(indexes.clone(), Directory::remove_key);
        let first_page = self.directory().page_of(self.bytes, indexes.start);
        let last_page = self.directory().page_of(self.bytes, indexes.end.max(indexes.start + 1) - 1);
        for page in (first_page..=last_page).rev() {
            let (encoded, added) = if page == first_page { (encoded, added) } else { (&[][..], 0) };
            let own = self.directory().children(self.bytes, page);
            let removed = indexes.start.max(own.start)..indexes.end.min(own.end);
            let range = self.position(page, removed.start)..self.position(page, removed.end);
            let start = self.resize_in_page(page, range, encoded.len());
            self.bytes[start..][..encoded.len()].copy_from_slice(encoded);
            self.directory().recount(self.bytes, page, removed.len(), added);
            self.balance(page, removed.start + added);
        }
        let body = self.value().body();
        let head = Token::container(self.value().kind(), count, body.len());
        self.replace_start(body.start - *self.at, head.bytes());
        self.update_keys(indexes.start..indexes.start + added, Directory::add_key);
    }

    fn update_keys(&mut self, indexes: Range<usize>, update: fn(Directory, &mut [u8], u64, usize)) {
        if self.value().kind() == OBJECT {
            for index in indexes {
                let hash = hash::of(self.value().children().get(index).0);
                update(self.directory(), self.bytes, hash, index);
            }
        }
    }

    /// Where a child of a page starts, or where the page ends.
    fn position(&self, page: usize, index: usize) -> usize {
        let directory = self.directory();
        let span = directory.span(self.bytes, page);
        let own = directory.children(self.bytes, page);
        if index == own.end { span.end } else { self.value().children().advance(span.start, index - own.start) }
    }

    /// Removes a page that is empty, and splits one that is long. Most of its slack stays near the child `edited`.
    fn balance(&mut self, mut page: usize, edited: usize) {
        let directory = self.directory();
        if directory.children(self.bytes, page).is_empty() {
            return directory.move_rows(self.bytes, page + 1, page);
        }
        while let own = directory.children(self.bytes, page)
            && own.len() > 2 * PAGE_CHILDREN
        {
            let span = directory.span(self.bytes, page);
            let first = own.start + PAGE_CHILDREN;
            let middle = self.position(page, first);
            let slack = directory.slack(self.bytes, page);
            let share = |bytes: usize| (bytes / 8).min(slack / 2);
            let left_slack = if edited < first {
                slack - share(span.end - middle)
            } else if page + 1 == directory.total(self.bytes, Total::Pages) {
                0
            } else {
                share(middle - span.start)
            };
            directory.move_rows(self.bytes, page + 1, page + 2);
            directory.set_span(self.bytes, page, span.start..middle);
            page += 1;
            directory.set_row(self.bytes, page, middle..span.end, first);
            self.move_page(directory, page, middle + left_slack);
        }
    }
}

pub(crate) fn reserve(bytes: &mut Vec<u8>, growth: usize) -> Result<(), Error> {
    bytes.try_reserve_exact(lacking_bytes(bytes, growth)).map_err(|_| Error::OutOfMemory)
}

/// What to reserve so that a buffer can grow.
fn lacking_bytes(bytes: &Vec<u8>, growth: usize) -> usize {
    let length = bytes.len() + growth;
    if length <= bytes.capacity() { 0 } else { spare_bytes(length, growth) }
}

/// What to allocate for a buffer that grows to `length`.
pub(crate) fn spare_bytes(length: usize, growth: usize) -> usize {
    if length <= EXACT_BYTES_MAX { growth } else { growth.max(length / 16) }
}
