//! Counts the changes of keys, and passes them to the listener and the change marks.

use super::super::event_sampler::{self, SampledEvent};
use super::super::key_changes::{ChangeKind, KeyChange, ReportedChanges};
use super::super::prefix_stats::KeyStats;
use super::super::record;
use super::{BlockRef, Key, MissCause, Stripe};
use larder_types::object::Object;

impl Stripe {
    /// Counts a change of a key, and reports it if that is wanted.
    #[inline]
    pub(crate) fn changed(&mut self, db: usize, key: Key<'_>, how: ChangeKind) {
        self.counters.changes += 1;
        self.report_if_wanted(db, key, how);
    }

    #[inline]
    pub(super) fn report_if_wanted(&mut self, db: usize, key: Key<'_>, how: ChangeKind) {
        if self.reported.includes_writes() && !self.mark_is_enough(db, key.place.hash) {
            self.report(db, key.bytes, how);
        }
    }

    /// Marks a key if marks are on. Returns whether nothing else has to know of its change.
    #[cold]
    #[inline(never)]
    pub(crate) fn mark_is_enough(&self, db: usize, hash: u64) -> bool {
        if self.reported.has(ReportedChanges::MARKS)
            && let Some(marks) = &self.marks
        {
            marks.mark(db, hash);
        }
        !self.reported.has(ReportedChanges::WRITE_LISTENERS)
    }

    #[cold]
    fn report(&mut self, db: usize, key: &[u8], how: ChangeKind) {
        if self.reported.has(ReportedChanges::CAS_VALUES) {
            self.forget_cas(db, key);
            if !self.reported.is_any() {
                return;
            }
        }
        self.pending_changes.push(KeyChange::new(db, key.into(), how, Vec::new()));
    }

    /// Reports expired fields of a hash.
    #[cold]
    pub(super) fn report_expired_fields(&mut self, found: BlockRef, is_last: bool, fields: Vec<Box<[u8]>>) {
        let at = self.arena.at(found);
        let (db, key) = (record::db(at), record::key(at).into());
        self.pending_changes.push(KeyChange::new(db, key, ChangeKind::FieldsExpired { is_last }, fields));
    }

    /// Counts and reports a record that is about to be deleted because it expired.
    pub(crate) fn expired(&mut self, found: BlockRef, now_ms: u64) {
        self.counters.expired += 1;
        self.watch_removal(record::db(self.arena.at(found)), self.key_place_of(found), MissCause::Expired);
        self.sample_removal(found, now_ms, |expired| KeyStats { expired, ..KeyStats::default() });
        self.report_record(found, ChangeKind::Expired);
    }

    /// Counts and reports a record that is about to be evicted.
    pub(crate) fn evicted(&mut self, found: BlockRef) {
        self.counters.evicted += 1;
        let db = record::db(self.arena.at(found));
        self.watch_removal(db, self.key_place_of(found), MissCause::Evicted);
        if self.importing != 0 && self.is_importing(self.key_place_of(found).local()) {
            let key = (db, self.entry(found).key().into());
            self.evicted_imports.insert(key);
        }
        if matches!(self.lasting_object(found), Some(Object::List(_) | Object::Stream(_))) {
            self.activity.note_evicted_queue(db, self.entry(found).key());
        }
        self.sample_removal(found, 0, |evicted| KeyStats { evicted, ..KeyStats::default() });
        self.count_for_tenant(found, false);
        self.report_record(found, ChangeKind::Evicted);
    }

    /// Counts a removal for the prefixes of the key, if it is sampled. Only an expiry needs the time.
    fn sample_removal(&self, found: BlockRef, now_ms: u64, stats: impl FnOnce(u64) -> KeyStats) {
        let weight = event_sampler::weight(SampledEvent::Removal);
        if weight > 0 {
            let at = self.arena.at(found);
            self.activity.count(record::db(at), record::key(at), stats(weight.into()), now_ms);
        }
    }

    pub(super) fn report_record(&mut self, found: BlockRef, how: ChangeKind) {
        let at = self.arena.at(found);
        // An expired key has expired in files, too. An evicted one needs its mark: a later `SREM` finds nothing to change.
        if self.reported.has(ReportedChanges::MARKS) && how != ChangeKind::Expired {
            self.mark_is_enough(record::db(at), self.key_place_of(found).hash);
        }
        let version = record::date(at).and_then(record::WriteTime::version);
        if self.reported.is_any() || version.is_some() {
            if self.reported.has(ReportedChanges::CAS_VALUES) {
                self.forget_cas(record::db(at), record::key(at));
            }
            let change = KeyChange::new(record::db(at), record::key(at).into(), how, Vec::new());
            self.pending_changes.push(KeyChange { version, ..change });
        }
    }
}
