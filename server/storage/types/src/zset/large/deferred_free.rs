//! Delays freeing the members of a large set while shared copies still refer to them.
//!
//! A shared copy has the nodes of the tree, but their members belong to the original set. While a copy exists, the set
//! moves removed members to a list that both share. If the set is dropped, it moves its whole table there. The last
//! copy frees everything, on its own thread.

use super::owned_member::OwnedMember;
use super::table::MemberTable;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Members of a block in the list.
const BLOCK: usize = 1024;

/// The side of the original set.
#[derive(Default)]
pub(super) struct DeferredFree(Option<Arc<Mutex<ShareState>>>);

/// The side of a shared copy. Members that were in the set when the copy was made are not freed while this exists.
pub(super) struct ShareGuard(Arc<Mutex<ShareState>>);

#[derive(Default)]
struct ShareState {
    guards: usize,
    retired: RetiredMembers,
}

/// Members are in blocks, since one long list would be copied when it grows.
#[derive(Default)]
struct RetiredMembers {
    elements: Vec<Vec<OwnedMember>>,
    table: Option<MemberTable>,
}

impl DeferredFree {
    /// Creates a guard for a new copy. While any guard exists, all members that were in the set when the latest was
    /// created stay alive.
    pub(super) fn guard(&mut self) -> ShareGuard {
        let state = self.0.get_or_insert_default();
        lock(state).guards += 1;
        ShareGuard(state.clone())
    }

    /// Frees a member that was removed from the set, now or after the last copy.
    #[inline]
    pub(super) fn free(&mut self, element: OwnedMember) {
        match &self.0 {
            None => drop(element),
            Some(_) => self.free_later(element),
        }
    }

    #[cold]
    fn free_later(&mut self, element: OwnedMember) {
        let Some(mut state) = self.0.as_ref().map(lock) else { return };
        if state.guards == 0 {
            drop(state);
            self.0 = None;
            return;
        }
        let blocks = &mut state.retired.elements;
        match blocks.last_mut() {
            Some(block) if block.len() < BLOCK => block.push(element),
            _ => {
                let mut block = Vec::with_capacity(BLOCK);
                block.push(element);
                blocks.push(block);
            }
        }
    }

    /// Moves the table of a dropped set to the shared list if copies exist.
    pub(super) fn retire_table(&mut self, table: &mut MemberTable) {
        let Some(mut state) = self.0.as_ref().map(lock) else { return };
        if state.guards > 0 {
            state.retired.table = Some(std::mem::replace(table, MemberTable::new()));
        }
    }
}

impl Drop for ShareGuard {
    fn drop(&mut self) {
        let mut state = lock(&self.0);
        state.guards -= 1;
        if state.guards == 0 {
            let retired = std::mem::take(&mut state.retired);
            // The set does not have to wait while the members are freed.
            drop(state);
            drop(retired);
        }
    }
}

fn lock(state: &Arc<Mutex<ShareState>>) -> MutexGuard<'_, ShareState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}
