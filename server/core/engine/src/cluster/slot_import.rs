//! Slot migration: which commands of the old owner this node accepts (`CLUSTER IMPORT`, `CLUSTER CLEARSLOTS`), and
//! which commands of clients the old owner holds during the handover.
//!
//! The old owner copies keys with `RESTORE` and repeats later writes to them. For this node and its replicas these are
//! ordinary commands. They are accepted only for slots that are being imported, and only from the current primary of
//! their shard. What an earlier attempt still sends would be applied on top of the new copies.

use super::slot_access::{KeySlots, SlotAccess};
use super::view::{Cluster, SlotState};
use crate::clients::Client;
use larder_cluster::id::Id;
use larder_request::error_reply::ErrorReply;
use larder_wire::slot::{SLOTS, Slot};
use parking_lot::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The error for commands on slots that are not being imported.
pub const NOT_IMPORTING: &str = "ERR the slot is not being imported, or this node is not the primary of its shard";

/// The state of slot migrations beyond the topology.
#[derive(Default)]
pub struct SlotMoves {
    /// Slots of this node whose writes are held, as bits.
    frozen: SlotBits,
    /// How many slots these are.
    frozen_count: AtomicUsize,
    /// Whether their reads are held, too.
    holds_reads_back: AtomicBool,
    /// The connections over which slots arrive, with their nodes.
    imports: Mutex<Vec<(Id, Weak<Client>)>>,
    /// When a shard last had no room for slots of this node, on [`Cluster::now`], and a text for operators.
    refusal: Mutex<Option<(Duration, String)>>,
}

struct SlotBits([AtomicU64; SLOTS as usize / 64]);

impl Default for SlotBits {
    fn default() -> SlotBits {
        SlotBits(std::array::from_fn(|_| AtomicU64::new(0)))
    }
}

impl Cluster {
    /// Records that slots arrive over a connection. A node makes one attempt at a time, so this ends its earlier ones.
    pub fn add_import(&self, source: Id, client: &Arc<Client>) {
        let mut imports = self.slot_moves.imports.lock();
        imports.retain(|(_, import)| import.strong_count() > 0);
        for (_, import) in imports.iter().filter(|(node, _)| *node == source) {
            if let Some(earlier) = import.upgrade().filter(|earlier| earlier.id < client.id) {
                earlier.kill();
            }
        }
        imports.push((source, Arc::downgrade(client)));
    }

    /// Makes the old owners start over, because keys that they have sent are gone.
    pub fn restart_imports(&self) {
        let imports = std::mem::take(&mut *self.slot_moves.imports.lock());
        for client in imports.iter().filter_map(|(_, import)| import.upgrade()) {
            client.kill();
        }
    }

    /// Records that a shard has no room for slots of this node.
    pub fn set_move_refusal(&self, text: String) {
        *self.slot_moves.refusal.lock() = Some((self.now(), text));
    }

    /// The last such refusal, if it is at most this old.
    pub fn move_refusal(&self, age_max: Duration) -> Option<String> {
        let (at, text) = self.slot_moves.refusal.lock().clone()?;
        (self.now().saturating_sub(at) <= age_max).then_some(text)
    }

    /// Whether writes to a slot are held.
    #[inline]
    pub fn is_frozen(&self, slot: u16) -> bool {
        self.slot_moves.frozen.0[usize::from(slot) / 64].load(Relaxed) >> (slot % 64) & 1 == 1
    }

    /// Whether writes to any slot are held. Then commands on the whole keyspace, such as `FLUSHALL`, are held as well,
    /// so that they run entirely before or after the handover.
    #[inline]
    pub fn has_frozen_slots(&self) -> bool {
        self.slot_moves.frozen_count.load(Relaxed) > 0
    }

    /// Whether reads of these slots are held, too. The new owner may already know that it owns them, and accept writes.
    pub fn are_reads_held(&self) -> bool {
        self.slot_moves.holds_reads_back.load(Relaxed)
    }

    /// Sets whether reads of these slots are held.
    pub fn set_reads_held(&self, is_on: bool) {
        self.slot_moves.holds_reads_back.store(is_on, Relaxed);
    }

    /// Starts or stops holding writes to some slots. After a call under the barrier no write is in progress.
    pub fn freeze(&self, slots: impl Iterator<Item = Slot>, is_on: bool) {
        for slot in slots {
            let (word, bit) = (&self.slot_moves.frozen.0[slot.index() / 64], 1 << (slot.index() % 64));
            let was_on = match is_on {
                true => word.fetch_or(bit, Relaxed) & bit > 0,
                false => word.fetch_and(!bit, Relaxed) & bit > 0,
            };
            match (was_on, is_on) {
                (false, true) => self.slot_moves.frozen_count.fetch_add(1, Relaxed),
                (true, false) => self.slot_moves.frozen_count.fetch_sub(1, Relaxed),
                _ => 0,
            };
        }
    }
}

impl SlotAccess<'_> {
    /// Checks whether a command of the old owner can be accepted: the slot is being imported, and this node and the
    /// `source` are the primaries.
    ///
    /// # Errors
    ///
    /// A refusal, after which the old owner starts over.
    pub fn admit_import(&self, slots: Option<KeySlots>, source: Option<Id>) -> Result<(), ErrorReply> {
        let Some(slots) = slots else { return Ok(()) };
        let is_importing = self.leads && !slots.crosses && self.view.slot_state(slots.first) == SlotState::Importing;
        let is_from_primary = self.view.primary_id_of(slots.first) == source;
        if is_importing && is_from_primary { Ok(()) } else { Err(ErrorReply::text(NOT_IMPORTING)) }
    }
}
