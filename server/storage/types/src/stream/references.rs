//! Deletes entries with regard to the references in groups: XDELEX, XACKDEL, and the trimming options KEEPREF, DELREF
//! and ACKED.

use super::deliver::GroupMut;
use super::id::StreamId;
use super::trim::StreamTrim;
use super::{ConsumerGroup, Stream};
use std::collections::BTreeMap;

/// What deleting an entry does about groups in which it is pending.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReferencePolicy {
    /// KEEPREF: the entry stays pending.
    #[default]
    Keep,
    /// DELREF: the entry is no longer pending in any group.
    Release,
    /// ACKED: the entry is deleted only if every group has read and acknowledged it.
    Acknowledged,
}

/// The result of deleting an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteOutcome {
    Missing,
    Deleted,
    /// A group has not read or not acknowledged the entry, so it stays.
    Referenced,
}

/// What a command has deleted, for its replicas.
#[derive(Debug, Default)]
pub struct Deletions {
    /// The deleted entries.
    pub entries: Vec<StreamId>,
    /// The entries that are no longer pending, by group.
    pub released: BTreeMap<Box<[u8]>, Vec<StreamId>>,
}

impl Deletions {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.released.is_empty()
    }
}

impl Stream {
    /// Deletes an entry and adds what has changed to `deletions`.
    pub fn delete_entry(
        &mut self,
        id: StreamId,
        references: ReferencePolicy,
        deletions: &mut Deletions,
    ) -> DeleteOutcome {
        match references {
            ReferencePolicy::Acknowledged if is_referenced(self.groups(), id) => return DeleteOutcome::Referenced,
            ReferencePolicy::Release => self.release(id, deletions),
            ReferencePolicy::Keep | ReferencePolicy::Acknowledged => {}
        }
        if !self.log.delete(id) {
            return DeleteOutcome::Missing;
        }
        deletions.entries.push(id);
        DeleteOutcome::Deleted
    }

    /// Trims the stream and returns the number of removed entries. Adds these to `deletions`, unless the policy is
    /// [`ReferencePolicy::Keep`], for which the trim itself says enough.
    pub fn trim(&mut self, trim: StreamTrim, references: ReferencePolicy, deletions: &mut Deletions) -> u64 {
        let Stream { log, groups, .. } = self;
        let is_removable =
            |id| references != ReferencePolicy::Acknowledged || !is_referenced(groups.iter().map(|group| &**group), id);
        let removed = match references {
            ReferencePolicy::Keep => return log.trim(trim),
            ReferencePolicy::Release | ReferencePolicy::Acknowledged => log.trim_if(trim, is_removable),
        };
        if references == ReferencePolicy::Release {
            removed.iter().for_each(|id| self.release(*id, deletions));
        }
        let count = removed.len() as u64;
        deletions.entries.extend(removed);
        count
    }

    /// Makes an entry pending in no group.
    fn release(&mut self, id: StreamId, deletions: &mut Deletions) {
        for group in &mut self.groups {
            // A change copies a group that a snapshot shares.
            if group.pending(id).is_some() {
                GroupMut::new(&self.log, group, &mut self.groups_bytes).acknowledge(id);
                deletions.released.entry(group.name().into()).or_default().push(id);
            }
        }
    }
}

/// Whether a group has not read an entry yet, or not acknowledged it.
fn is_referenced<'a>(mut groups: impl Iterator<Item = &'a ConsumerGroup>, id: StreamId) -> bool {
    groups.any(|group| id > group.last_id() || group.pending(id).is_some())
}
