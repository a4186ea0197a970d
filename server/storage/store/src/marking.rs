//! Connects the store to its [change marks](super::change_marks).

use super::change_marks::{ChangeMarks, MarkedGroup};
use super::key_changes::ReportedChanges;
use super::locked_keys::LockedKeys;
use super::store::Store;
use super::stripe::{DATABASES_MAX, Key};
use std::sync::Arc;

impl Store {
    /// Marks invalidations and flushes from now on. No effect if the store has marks already.
    pub fn set_marks(&self, marks: Arc<ChangeMarks>) {
        for physical in 0..DATABASES_MAX {
            marks.set_logical(physical, self.logical(physical));
        }
        let _ = self.marks.set(marks);
    }

    pub fn marks(&self) -> Option<&Arc<ChangeMarks>> {
        self.marks.get()
    }

    /// Marks the changes of single keys, too, if the store has marks. The caller holds no stripe.
    pub fn start_marking(&self) {
        let Some(marks) = self.marks() else { return };
        self.each_stripe(|stripe| {
            stripe.marks = Some(marks.clone());
            stripe.reported.set(ReportedChanges::MARKS, true);
        });
    }

    /// Marks a key, so that no file brings it back.
    pub fn mark_key(&self, db: usize, key: &[u8]) {
        if let Some(marks) = self.marks() {
            marks.mark(self.database(db), self.place(key).hash);
        }
    }

    /// Deletes the strings of a database in constant time. The caller holds the barrier.
    pub fn flush_strings(&self, db: usize) {
        let physical = self.database(db);
        self.each_stripe(|stripe| stripe.flush_strings(physical));
        self.mark_group(physical, MarkedGroup::Strings);
    }

    pub(super) fn mark_group(&self, physical: usize, group: MarkedGroup<'_>) {
        if let Some(marks) = self.marks() {
            marks.mark_group(physical, group);
        }
    }
}

impl LockedKeys<'_> {
    /// Runs a write that only gives a key the value back that a file has for it.
    pub fn without_marks(&mut self, key: Key<'_>, write: impl FnOnce(&mut Self)) {
        self.held.stripe_mut(key.place.stripe()).reported.set(ReportedChanges::MARKS, false);
        write(self);
        let stripe = self.held.stripe_mut(key.place.stripe());
        stripe.reported.set(ReportedChanges::MARKS, stripe.marks.is_some());
    }
}
