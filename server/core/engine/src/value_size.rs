//! Refuses a value that cannot fit under the memory limit, or under the limit of its tenant, before anything changes.
//! Storing it would evict other keys, and then the value itself.
//!
//! [`Ctx::check_request_size`] covers every command whose value is in its request. A handler that makes a value from a
//! number or from other keys calls [`Ctx::check_value_size`].

use crate::command_info::CommandInfo;
use crate::context::Ctx;
use crate::row::{CommandGroup, Flags, KeySpecFlags};
use crate::session::SessionKind;
use larder_base::number::parse_f64;
use larder_request::error_reply::ErrorReply;
use larder_request::words::RequestWords;
use larder_store::pieces::PIECES_MAX;
use larder_store::{Key, Store};
use larder_types::object::Object;

/// The longest word that a collection may store as a number.
const NUMBER_LEN_MAX: usize = 32;

/// A key of a request, and the words up to the next key.
struct KeyedWords<'a> {
    key: &'a [u8],
    words: Vec<&'a [u8]>,
    /// The fewest bytes that it takes to store the words.
    bytes: usize,
}

/// Whether a request is long enough to need a check.
#[inline]
fn is_checked(store: &Store, info: &CommandInfo, words: RequestWords<'_>) -> bool {
    info.row.flags.contains(Flags::DENYOOM) && words.byte_len() >= store.checked_bytes_min()
}

/// The values of a request. Empty for commands that do not store their words, such as `PFADD`.
fn values_of<'a>(info: &CommandInfo, request: RequestWords<'a>) -> Vec<KeyedWords<'a>> {
    let has_one_value = match info.row.group {
        CommandGroup::String | CommandGroup::Cache | CommandGroup::Memcached => true,
        // What their values take does not follow from their words.
        CommandGroup::Bf | CommandGroup::Json => return Vec::new(),
        group if group.is_on_collections() => false,
        _ => return Vec::new(),
    };
    let mut keys = info.key_positions(request);
    keys.sort_unstable();
    let ends = keys.iter().copied().skip(1).chain([request.len()]);
    let value_of = |(at, end): (usize, usize)| {
        let words: Vec<&'a [u8]> = (at + 1..end).map(|index| request.get(index)).collect();
        let lengths = words.iter().map(|word| stored_len(word));
        let bytes = if has_one_value { lengths.max().unwrap_or(0) } else { lengths.sum() };
        KeyedWords { key: request.get(at), words, bytes }
    };
    keys.iter().copied().zip(ends).map(value_of).collect()
}

fn stored_len(word: &[u8]) -> usize {
    if word.len() <= NUMBER_LEN_MAX && parse_f64(word).is_some() { 1 } else { word.len() }
}

fn check_total(store: &Store, info: &CommandInfo, values: &[KeyedWords<'_>]) -> Result<(), ErrorReply> {
    let total: usize = values.iter().map(|value| value.key.len() + value.bytes).sum();
    if total > store.value_bytes_max() { Err(too_large(info)) } else { Ok(()) }
}

fn too_large(info: &CommandInfo) -> ErrorReply {
    match info.row.group {
        CommandGroup::Memcached => ErrorReply::text("ERR object too large for cache"),
        _ => ErrorReply::OutOfMemory,
    }
}

/// Checks a request that a transaction queues, so that `EXEC` runs none of its commands. It needs no lock, and knows
/// only the node's limit.
///
/// # Errors
///
/// If the values of the request cannot fit.
pub fn check_queued(store: &Store, info: &CommandInfo, words: RequestWords<'_>) -> Result<(), ErrorReply> {
    if is_checked(store, info, words) { check_total(store, info, &values_of(info, words)) } else { Ok(()) }
}

impl Ctx<'_> {
    /// Checks the values in the request, before its handler runs.
    ///
    /// # Errors
    ///
    /// If one of them cannot fit, or all of them together.
    #[inline]
    pub fn check_request_size(&self) -> Result<(), ErrorReply> {
        if is_checked(&self.engine.store, self.info, self.words) { self.check_long_request() } else { Ok(()) }
    }

    #[cold]
    fn check_long_request(&self) -> Result<(), ErrorReply> {
        if !self.may_refuse_values() {
            return Ok(());
        }
        let values = values_of(self.info, self.words);
        check_total(&self.engine.store, self.info, &values)?;
        for value in &values {
            let key = self.engine.store.key(value.key);
            if self.store.holds(key.place.stripe()) {
                self.check_value_size(key, value.bytes + self.kept_bytes(key, &value.words))?;
            }
        }
        Ok(())
    }

    /// The bytes of a key's collection if the command only adds `words` to it. 0 if it may replace or remove elements.
    fn kept_bytes(&self, key: Key<'_>, words: &[&[u8]]) -> usize {
        let Some(object) = self.store.entry(key).and_then(|entry| entry.object()) else { return 0 };
        let is_trimming = |word: &[u8]| word.eq_ignore_ascii_case(b"MAXLEN") || word.eq_ignore_ascii_case(b"MINID");
        let only_adds = match (self.command.group, object) {
            (CommandGroup::Hash, Object::Hash(hash)) => words.iter().all(|word| hash.get(word, 0).is_none()),
            (CommandGroup::Set, Object::Set(set)) => !words.iter().any(|word| set.contains(word)),
            (CommandGroup::SortedSet, Object::ZSet(set)) => words.iter().all(|word| set.score(word).is_none()),
            (CommandGroup::Stream, Object::Stream(_)) => !words.iter().any(|word| is_trimming(word)),
            (CommandGroup::List, Object::List(_)) => {
                matches!(self.command.spec_flags, KeySpecFlags::Flags(flags) if flags.contains(&"insert"))
            }
            _ => false,
        };
        if only_adds { object.bytes() } else { 0 }
    }

    /// Checks a value of `bytes` bytes that is about to be stored in a locked key.
    ///
    /// # Errors
    ///
    /// If it cannot fit.
    #[inline]
    pub fn check_value_size(&self, key: Key<'_>, bytes: usize) -> Result<(), ErrorReply> {
        let bytes = key.bytes.len() + bytes;
        let is_too_large = bytes >= self.engine.store.checked_bytes_min()
            && bytes > self.store.value_bytes_max(key)
            && self.may_refuse_values();
        if is_too_large { Err(too_large(self.info)) } else { Ok(()) }
    }

    /// Checks values of `bytes` bytes in all that are about to be stored in several keys.
    ///
    /// # Errors
    ///
    /// If they cannot fit together.
    pub fn check_total_size(&self, bytes: usize) -> Result<(), ErrorReply> {
        let is_too_large = bytes > self.engine.store.value_bytes_max() && self.may_refuse_values();
        if is_too_large { Err(too_large(self.info)) } else { Ok(()) }
    }

    /// Asks for room for `bytes` more bytes, before a write whose effect is much larger than its request. Admission has
    /// not foreseen them, and does not run again between the commands of a transaction or script.
    ///
    /// # Errors
    ///
    /// If they would take the node far over its limit.
    pub fn reserve_growth(&mut self, bytes: usize) -> Result<(), ErrorReply> {
        self.check_total_size(bytes)?;
        if !self.may_refuse_values() || self.store.make_room_for_growth(bytes) {
            Ok(())
        } else {
            Err(too_large(self.info))
        }
    }

    /// Checks a copy of a value of `bytes` bytes.
    ///
    /// # Errors
    ///
    /// If it cannot fit beside the original.
    pub fn check_copy_size(&self, destination: Key<'_>, bytes: usize) -> Result<(), ErrorReply> {
        self.check_total_size(2 * bytes)?;
        self.check_value_size(destination, bytes)
    }

    /// Checks an edit that extends a string to at least `len_min` bytes. `old_len` is `None` for a missing key.
    ///
    /// # Errors
    ///
    /// If the string grows, and cannot fit then.
    #[inline]
    pub fn check_string_size(&self, key: Key<'_>, old_len: Option<usize>, len_min: usize) -> Result<(), ErrorReply> {
        match old_len {
            Some(len) if len >= len_min => Ok(()),
            // A buffer that grows gets an eighth of spare capacity.
            Some(_) if len_min > PIECES_MAX => self.check_value_size(key, len_min + len_min / 8),
            _ => self.check_value_size(key, len_min),
        }
    }

    /// Whether this node decides on the write. What another node, or this one before a restart, has accepted is stored.
    pub fn may_refuse_values(&self) -> bool {
        !matches!(self.session.kind, SessionKind::Primary | SessionKind::SlotImport)
    }
}
