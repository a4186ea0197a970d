//! Keeps the values of an origin with `capture` beyond their TTL while its database is down.
//!
//! A loaded value is only kept until the node would have noticed an outage. Keeping each for a whole one would take memory on
//! all other days.

use super::{OriginHost, STEP_COST_MAX};
use crate::HasOrigins;
use crate::background::{context_of, with_key};
use crate::reads;
use larder_origin::Origin;

impl OriginHost {
    /// Has each value of an origin that has just become overdue outlast `capture-outage-max`.
    pub(super) fn keep_values_for_outage(&self, origin: &Origin) {
        let engine = &*self.engine;
        let tag = larder_origin::tag_of_origin(&origin.name);
        for db in engine.accounts().with(&origin.name, |account| account.databases.clone()) {
            let found = engine.store.find_tagged(db, &[tag.as_bytes()], usize::MAX, usize::MAX).pop().flatten();
            for names in found.unwrap_or_default().chunks(STEP_COST_MAX) {
                self.batch(db, false, |session| {
                    let context = context_of(engine, session);
                    for key in names.iter().map(|name| engine.store.key(name)) {
                        with_key(engine, session, context, key, |cx| reads::keep_for_outage(cx, key, origin));
                    }
                });
            }
        }
    }
}
