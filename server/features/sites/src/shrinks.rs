//! Removals from a replicated value that the site lacks, such as `SREM` after an eviction. The other sites carry them out.
//!
//! Like tombstones, they are kept until they are settled, so they outlast a restart or failover.

use crate::codec::{Wire, wire_struct};
use crate::messages::KeyName;
use crate::metadata::Metadata;
use crate::site::{ALL_SITES, Site};
use crate::writes::KeyWrite;
use larder_base::change_log::ChangeLog;
use larder_base::stamp::Stamp;
use std::sync::atomic::Ordering::Relaxed;

/// Takes members or time from a value, unless that was written after `stamp`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shrink<'a> {
    pub key: KeyName<'a>,
    pub slot: u16,
    pub stamp: Stamp,
    /// A slot reflects it once its applied horizon exceeds this mark.
    pub added: Stamp,
    /// The stamp of the fragment that the site has changed itself, if any. Its revisions cross as usual.
    pub fragment: Stamp,
    pub members: Vec<&'a [u8]>,
    pub expiry_ms: u64,
}
wire_struct!(Shrink<'a> { key, slot, stamp, added, fragment, members, expiry_ms });

#[derive(Default)]
pub struct Shrinks {
    pub log: ChangeLog<Vec<u8>>,
    last_added: Stamp,
}

impl Shrinks {
    pub fn release(&mut self, before: Stamp) {
        if self.last_added < before {
            *self = Shrinks::default();
        }
    }
}

impl Site {
    /// A command has removed members of a key, or set its expiry. Returns the metadata for replicas if other sites have to act.
    pub fn shrunk<'a>(&self, write: &KeyWrite<'a>, members: Vec<&'a [u8]>, expiry_ms: u64) -> Option<Metadata<'a>> {
        if write.old.is_some_and(|old| {
            !old.version.is_fragment() || self.is_settled(old.version.stamp, write.slot, write.now_ms)
        }) {
            return None;
        }
        let stamp = self.next_stamp(write);
        let fragment = write.old.map_or(Stamp::NONE, |old| old.version.stamp);
        self.shrunk_ms.store(write.now_ms, Relaxed);
        let shrink = Shrink {
            key: write.key,
            slot: write.slot,
            stamp,
            added: stamp.max(self.mark()),
            fragment,
            members,
            expiry_ms,
        };
        self.keep_shrink(&shrink);
        let metadata = Metadata::Shrink { shrink };
        self.enqueue_history(ALL_SITES, metadata.clone());
        Some(metadata)
    }

    pub(crate) fn keep_shrink(&self, shrink: &Shrink<'_>) {
        let mut shrinks = self.shrinks.lock();
        shrinks.last_added = shrinks.last_added.max(shrink.added);
        let excess = shrinks.log.append(self.budget() / 16, |out| shrink.put(out));
        while shrinks.log.pop_before(excess).is_some() {}
    }

    /// Visits those that are not settled.
    pub(crate) fn each_shrink(&self, mut visit: impl FnMut(Shrink<'_>)) {
        let shrinks = self.shrinks.lock();
        let mut offset = shrinks.log.start();
        while let Some(mut block @ [_, ..]) = shrinks.log.read(offset) {
            offset += block.len() as u64;
            while let Ok(shrink) = Shrink::take(&mut block) {
                if shrink.added >= self.tombstones.released.get() {
                    visit(shrink);
                }
            }
        }
    }
}
