//! Takes the receiver's replies.

use super::Link;
use super::bulk::WaitingValue;
use crate::codec::{Malformed, Wire};
use crate::keyspace::{Keyspace, LockedKey};
use crate::messages::{Answer, KeyName};
use crate::site::Site;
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
        let mut has_cleared = false;
        while !reply.is_empty() {
            match Answer::take(&mut reply)? {
                Answer::Want { key } => self.want(keys, key, WaitingValue { checkpoint, is_confirmed: false }),
                Answer::Deleted { tombstone } => {
                    if let Some(mut locked) = self.lock(keys, tombstone.key) {
                        site.apply_tombstone(keys, &mut locked, tombstone, self.peer);
                    }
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
                Answer::Ahead { slot, watermark } => {
                    has_cleared |= self.tenures.serves(slot) && site.recover_invalidation(keys, slot, watermark);
                }
            }
        }
        if has_cleared {
            keys.end_leases();
        }
        self.written -= 1;
        let batch = self.unanswered.pop_front().ok_or(Malformed)?;
        self.is_repeating = false;
        self.unanswered_bytes -= batch.changes.len();
        self.bulk.open_questions -= batch.questions;
        self.window.answered(batch.weight, keys.now_ms().abs_diff(batch.made_ms), batch.is_alone);
        self.delivered_ms = batch.covers_ms.unwrap_or(self.delivered_ms);
        self.checked.extend(batch.checked);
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
            if state.version != version {
                self.to_request.insert(locked.slot());
            }
        }
        true
    }
}
