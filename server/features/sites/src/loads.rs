//! Removes the values that a load may have brought while another site's purge was on its way.
//!
//! ```text
//! east             DEL k --------------------------.            k is gone
//! west   GET k: nil, reads the old row     SET k    `-> k is gone, and a tombstone goes back
//! ```
//!
//! Such a write is later than the purge, and would win in all sites. Only its own site knows that it had not seen the purge, so
//! that site takes it back. It does not ask which writes were loads: a value under a rule with leases can be loaded again.

use crate::horizons::Horizon;
use crate::keyspace::{Keyspace, LockedKey};
use crate::messages::{KeyName, KeyState};
use crate::metadata::{Tombstone, TombstoneKind};
use crate::site::{ALL_SITES, Site};
use crate::writes::written_ms;
use larder_base::stamp::Stamp;

/// A deletion or an invalidation of a group, which the node had not known.
#[derive(Clone, Copy)]
pub struct Purge {
    pub stamp: Stamp,
    /// The node's highest stamp when it came.
    pub arrived: Stamp,
}

impl Site {
    /// Removes a value from all sites if this one has written it between a purge and its arrival, soon enough for an older load.
    pub(crate) fn take_back_load(
        &self,
        keys: &impl Keyspace,
        key: KeyName<'_>,
        locked: &mut impl LockedKey,
        purge: Purge,
    ) {
        let Some(KeyState { version, .. }) = locked.state() else { return };
        let slot = locked.slot();
        let is_concurrent = version.stamp.site() == self.number
            && purge.stamp.site() != self.number
            && (purge.stamp..=purge.arrived).contains(&version.stamp);
        // The node has known a settled purge before, and has released it.
        let is_repeated = purge.stamp < self.horizons.get(Horizon::Settled, slot);
        // An `NX` that answers no nil writes a fragment, which may be a lock.
        if !is_concurrent || is_repeated || version.is_fragment() {
            return;
        }
        if written_ms(keys, key, version) - purge.stamp.unix_ms() < locked.load_ms_max() {
            let kind = TombstoneKind::binding(0);
            let metadata = self.bury(Tombstone { key, slot, kind, bound: version.beyond_revisions() }, ALL_SITES);
            locked.withdraw();
            locked.record(metadata);
        }
    }
}
