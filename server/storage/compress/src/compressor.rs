//! Sorts values into groups, and compresses each with the dictionary of its group.
//!
//! A value could belong to several groups: one for each prefix of its key, and a root group for any key. A group is founded
//! once enough bytes would have gone to it, the longest prefix first. A value goes to the founded group with the longest
//! prefix. So frequent prefixes get their own dictionaries, and rare ones share that of a shorter prefix or of the root.
//!
//! A dictionary consists of fragments of values, and the size of a frame shows how much a value resembles them. Groups
//! therefore never span databases or audiences, see [`GroupPath::new`].

use crate::codec::{Decoder, Encoder};
use crate::group::Group;
use crate::samples::Samples;
use larder_base::hash::{self, ProcessHasher};
use std::collections::HashMap;

/// The root, and the prefixes of a key that are considered.
const PATH_LEN_MAX: usize = 7;

/// A group is frequent if it gets this many bytes of values in a period.
const FREQUENT_BYTES: usize = 64 * 1024;
const PERIOD_BYTES: usize = 16 << 20;

/// The number of groups that are counted before they are founded. Beyond it, the counts start again.
const CANDIDATES_MAX: usize = 4096;

/// Beyond this many bytes of samples in all groups, the group with the most is trained early.
const SAMPLES_BYTES_MAX: usize = 4 << 20;

/// A value must shrink by this part, as 1/n, to be worth the slower reads.
const SAVED_PART_MIN: usize = 8;

/// So many random bytes have about 100 different values. Text and serialized objects have fewer than 70.
const PROBE_LEN: usize = 128;
const RANDOM_VALUES_MIN: usize = 88;

/// The groups to which a value could belong, from the root to the longest prefix.
#[derive(Clone, Copy, Debug)]
pub struct GroupPath {
    db: usize,
    ids: [u64; PATH_LEN_MAX],
    len: usize,
}

impl GroupPath {
    /// The path of a key without prefixes. Keys have the same `audience` if the same users have access to them.
    pub fn new(db: usize, audience: u64) -> GroupPath {
        GroupPath { db, ids: [combine(audience, db as u64); PATH_LEN_MAX], len: 1 }
    }

    /// Adds the next longer prefix of the key.
    pub fn push(&mut self, prefix: &[u8]) {
        if self.len < PATH_LEN_MAX {
            self.ids[self.len] = combine(self.ids[0], hash::of(prefix));
            self.len += 1;
        }
    }

    fn ids(&self) -> &[u64] {
        &self.ids[..self.len]
    }
}

fn combine(one: u64, other: u64) -> u64 {
    hash::of(&((u128::from(one) << 64) | u128::from(other)).to_le_bytes())
}

/// A compressed value.
pub struct Compressed<'a, D> {
    /// The input of [`Decoder::decompress`].
    pub frame: &'a [u8],
    /// The handle of its decoder, or `None` for the default one.
    pub dictionary: Option<&'a D>,
}

/// Why a value stays plain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// It does not shrink enough.
    Incompressible,
    /// It does not shrink enough yet, but has served as a sample for a dictionary.
    Sampled,
}

/// Compresses values, and trains their dictionaries. `D` is the caller's handle of a [`Decoder`].
pub struct Compressor<D> {
    encoder: Encoder,
    groups: HashMap<u64, Group<D>, ProcessHasher>,
    groups_max: usize,
    /// The bytes that groups which are not founded would have got in this period.
    candidates: HashMap<u64, usize, ProcessHasher>,
    period_bytes: usize,
    /// Whether samples were added since the last search for a group to train.
    has_new_samples: bool,
}

impl<D> Default for Compressor<D> {
    fn default() -> Compressor<D> {
        Compressor {
            encoder: Encoder::default(),
            groups: HashMap::default(),
            groups_max: 0,
            candidates: HashMap::default(),
            period_bytes: 0,
            has_new_samples: false,
        }
    }
}

impl<D> Compressor<D> {
    /// Limits the number of groups, which is 0 at first. Each may take half a MiB for its dictionary.
    pub fn set_groups_max(&mut self, count: usize) {
        self.groups_max = count;
        if self.groups.len() > count {
            self.groups.clear();
        }
    }

    /// Compresses a value. With `is_forced`, it need not shrink.
    ///
    /// # Errors
    ///
    /// If the value should stay plain.
    pub fn compress(
        &mut self,
        path: &GroupPath,
        value: &[u8],
        is_forced: bool,
    ) -> Result<Compressed<'_, D>, Rejection> {
        if !is_forced && looks_random(value) {
            return Err(Rejection::Incompressible);
        }
        let own = self.assign(path, value.len());
        let samples = own.and_then(|id| self.groups.get_mut(&id)?.samples.as_mut());
        let is_sampled = samples.is_some();
        if let Some(samples) = samples {
            samples.add(value);
            self.has_new_samples = true;
        }

        // Until a group has a dictionary, it borrows that of a shorter prefix.
        let has_dictionary = |id: &u64| self.groups.get(id).is_some_and(|group| group.dictionary.is_some());
        let lender = path.ids().iter().copied().rfind(has_dictionary);
        let tables = lender.and_then(|id| self.groups.get(&id)?.dictionary.as_ref()).map(|it| &it.tables);
        let frame = self.encoder.compress(value, tables).ok_or(Rejection::Incompressible)?;
        if let Some(group) = own.and_then(|id| self.groups.get_mut(&id)) {
            group.count(value.len(), frame.len());
        }
        if !is_forced && frame.len() > value.len() - value.len() / SAVED_PART_MIN {
            return Err(if is_sampled { Rejection::Sampled } else { Rejection::Incompressible });
        }
        if let Some(id) = lender
            && let Some(group) = self.groups.get_mut(&id)
            && let Some(dictionary) = &mut group.dictionary
        {
            dictionary.is_used = true;
            return Ok(Compressed { frame, dictionary: Some(&dictionary.handle) });
        }
        Ok(Compressed { frame, dictionary: None })
    }

    /// Counts a value, and returns the id of its group if it has one.
    fn assign(&mut self, path: &GroupPath, len: usize) -> Option<u64> {
        self.period_bytes += len;
        if self.period_bytes >= PERIOD_BYTES {
            self.end_period();
        }
        if self.candidates.len() >= CANDIDATES_MAX {
            self.candidates.clear();
        }
        for (depth, &id) in path.ids().iter().enumerate().rev() {
            if let Some(group) = self.groups.get_mut(&id) {
                group.recent_bytes += len;
                return Some(id);
            }
            // The last place is for a root, which serves all prefixes that found none.
            if self.groups.len() + usize::from(depth > 0) >= self.groups_max {
                continue;
            }
            let bytes = self.candidates.entry(id).or_default();
            *bytes += len;
            if *bytes >= FREQUENT_BYTES {
                self.groups.insert(id, Group::new(path.db, *bytes));
                for shorter in &path.ids()[..=depth] {
                    self.candidates.remove(shorter);
                }
                return Some(id);
            }
        }
        None
    }

    /// Drops the groups that have become rare, if others may need their places.
    fn end_period(&mut self) {
        let is_full = self.groups.len() + 1 >= self.groups_max;
        self.groups.retain(|_, group| std::mem::take(&mut group.recent_bytes) >= FREQUENT_BYTES || !is_full);
        self.candidates.clear();
        self.period_bytes = 0;
    }

    /// Trains a dictionary if a group has enough samples, which takes some milliseconds. Returns whether there is a new one.
    ///
    /// `register` makes the handle of its decoder. Without `has_room`, the samples are dropped instead.
    pub fn train(&mut self, has_room: bool, register: impl FnOnce(Decoder) -> D) -> bool {
        if !std::mem::take(&mut self.has_new_samples) {
            return false;
        }
        let are_too_many = self.groups.values().map(Group::sample_bytes).sum::<usize>() > SAMPLES_BYTES_MAX;
        let fullest = self.groups.values_mut().max_by_key(|group| group.sample_bytes());
        let is_due = |group: &Group<D>| are_too_many || group.samples.as_ref().is_some_and(Samples::is_full);
        match fullest {
            Some(group) if is_due(group) && has_room => group.train(&mut self.encoder, register),
            Some(group) if is_due(group) => {
                group.take_samples();
                false
            }
            _ => false,
        }
    }

    /// Drops the groups whose dictionary has been used, but for which `has_values` now returns `false`.
    pub fn drop_unused(&mut self, has_values: impl Fn(&D) -> bool) {
        self.groups.retain(|_, group| group.dictionary.as_ref().is_none_or(|it| !it.is_used || has_values(&it.handle)));
    }

    /// Drops the dictionaries and samples of a database.
    pub fn forget_database(&mut self, db: usize) {
        self.groups.retain(|_, group| group.db != db);
    }

    /// The bytes that the present dictionaries take beyond their decoders.
    pub fn memory(&self) -> usize {
        self.groups.values().filter_map(|group| group.dictionary.as_ref()).map(|it| it.tables.memory()).sum()
    }
}

/// Whether the middle of a value looks compressed or encrypted. A start or an end may be a readable envelope.
fn looks_random(value: &[u8]) -> bool {
    let mut is_seen = [false; 256];
    for &byte in value.iter().skip(value.len().saturating_sub(PROBE_LEN) / 2).take(PROBE_LEN) {
        is_seen[usize::from(byte)] = true;
    }
    is_seen.into_iter().filter(|&is_seen| is_seen).count() >= RANDOM_VALUES_MIN
}

#[cfg(test)]
mod tests;
