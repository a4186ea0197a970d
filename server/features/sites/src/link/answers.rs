//! Takes the receiver's replies.

use super::Link;
use super::bulk::WaitingValue;
use crate::codec::{Malformed, Wire};
use crate::keyspace::{Keyspace, LockedKey};
use crate::messages::{Answer, KeyName};
use crate::site::{OWN, Site};
use larder_base::stamp::Version;
use larder_rules::SiteMode;
use std::sync::atomic::Ordering::Relaxed;

impl Link {
    /// Takes the reply to the oldest batch.
    ///
    /// # Errors
    ///
    /// If the reply is invalid.
    pub fn answered(&mut self, site: &Site, keys: &impl Keyspace, mut reply: &[u8]) -> Result<(), Malformed> {
        self.follow_tenures(site);
        let checkpoint = self.unanswered.front().filter(|_| self.written > 0).ok_or(Malformed)?.checkpoint;
        let mut lost_invalidations = Vec::new();
        while !reply.is_empty() {
            match Answer::take(&mut reply)? {
                Answer::Want { key } => self.want(keys, key, WaitingValue { checkpoint, is_confirmed: false }),
                Answer::Deleted { tombstone } => {
                    self.lock(keys, tombstone.key)
                        .iter_mut()
                        .for_each(|locked| site.apply_tombstone(locked, tombstone, self.peer));
                }
                Answer::Outdated { key, version, settled } => {
                    if !self.drop_if(site, keys, key, version, |slot| site.may_be_outdated(slot, version, settled)) {
                        self.want(keys, key, WaitingValue { checkpoint, is_confirmed: true });
                    }
                }
                Answer::Refused { key, version } => {
                    _ = self.drop_if(site, keys, key, version, |slot| site.precedes_crash(slot, version))
                }
                Answer::Differs { slots, .. } if slots.end > site.slots => return Err(Malformed),
                Answer::Differs { slots, is_empty } => {
                    self.bulk.sync.as_mut().ok_or(Malformed)?.differs(slots, is_empty)
                }
                Answer::Ahead { slot, watermark } if self.tenures.serves(slot) => {
                    site.apply_metadata(&site.watermark(OWN, slot..slot + 1, watermark));
                    lost_invalidations.push(slot);
                }
                Answer::Ahead { .. } => {}
            }
        }
        if !lost_invalidations.is_empty() {
            lost_invalidations.sort_unstable();
            lost_invalidations.dedup();
            keys.end_leases();
            lost_invalidations.iter().for_each(|slot| site.clear_slot(keys, *slot, &mut 0));
            site.assume_invalidation(keys, &lost_invalidations);
        }
        self.written -= 1;
        let batch = self.unanswered.pop_front().ok_or(Malformed)?;
        self.is_repeating = false;
        self.unanswered_bytes -= batch.changes.len();
        self.bulk.open_questions -= batch.questions;
        self.window.answered(batch.weight, keys.now_ms().abs_diff(batch.made_ms), batch.is_alone);
        self.delivered_ms = batch.covers_ms.unwrap_or(self.delivered_ms);
        for (slots, inherited) in batch.checked {
            let mut watermarks = site.watermarks.lock();
            let queued = watermarks.slots[slots.start.into()..slots.end.into()].iter_mut();
            queued.filter(|slot| slot.inherited == inherited).for_each(|slot| slot.unchecked &= !(1 << self.peer));
        }
        Ok(())
    }

    fn lock<'a, K: Keyspace>(&self, keys: &'a K, key: KeyName<'a>) -> Option<K::Locked<'a>> {
        keys.rule(key).filter(|rule| rule.mode == SiteMode::Replicate)?;
        keys.lock(key, |slot| self.shares(slot))
    }

    fn want(&mut self, keys: &impl Keyspace, key: KeyName<'_>, waiting: WaitingValue) {
        if !self.bulk.want(key, waiting) {
            self.bulk.to_sync.extend(self.lock(keys, key).map(|locked| locked.slot()));
        }
    }

    /// Removes any revision of a value from this site alone, if the node has reason to doubt it. Returns whether it has.
    fn drop_if(
        &mut self,
        site: &Site,
        keys: &impl Keyspace,
        key: KeyName<'_>,
        version: Version,
        is_doubtful: impl FnOnce(u16) -> bool,
    ) -> bool {
        let Some(mut locked) = self.lock(keys, key).filter(|locked| is_doubtful(locked.slot())) else { return false };
        if let Some(state) = locked.state().filter(|state| state.version.stamp == version.stamp) {
            locked.remove();
            site.dropped.fetch_add(1, Relaxed);
            // A later revision may have come from the receiver meanwhile.
            self.to_request.extend(Some(locked.slot()).filter(|_| state.version != version));
        }
        true
    }
}
