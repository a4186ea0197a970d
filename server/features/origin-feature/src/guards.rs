//! Guards of keys whose origin has `capture`: inserted rows reach them, and a guard that may have missed one is deleted.

use crate::HasOrigins;
use larder_commands::prelude::*;
use larder_engine::cache::GuardScan;
use larder_operations::guards::{FilterName, bloom_of};
use larder_origin::{Change, Origin};
use larder_store::AccessContext;
use larder_store::hash::{SLOTS_PER_STRIPE, STRIPES};
use std::collections::BTreeSet;

/// How long the creation of a guard waits for the node to follow an origin's log.
const CAPTURE_WAIT_MS: u64 = 5_000;

/// Deletes the guards of all keys with a prefix in the session's database. The caller holds no stripe.
pub fn delete_guards_under(engine: &Engine, session: &Session, prefix: &[u8], context: AccessContext) {
    let mut name = FilterName::EMPTY;
    for guard in guards_under(engine, prefix) {
        let mut has_existed = false;
        for stripe in 0..STRIPES {
            let mut keys = engine.store.lock_one(stripe, session.db, context);
            for slot in stripe * SLOTS_PER_STRIPE..(stripe + 1) * SLOTS_PER_STRIPE {
                let filter = engine.store.key(name.write(guard.as_bytes(), slot as u16));
                if bloom_of(&keys, filter).is_some() && keys.remove(filter) {
                    has_existed = true;
                    if engine.replication.records_writes() {
                        let words: [&[u8]; 2] = [b"DEL", filter.bytes];
                        engine.replication.record_extra(
                            &engine.store,
                            Some(&session.client),
                            session.db,
                            filter,
                            &words,
                        );
                    }
                }
            }
        }
        if has_existed {
            tracing::warn!(
                guard = &*guard,
                db = session.db,
                "the database may have keys that the guard lacks, so it is deleted and all keys pass; create it again \
                 with CACHE.GUARD RESERVE, and load it"
            );
        }
    }
}

fn guards_under(engine: &Engine, prefix: &[u8]) -> BTreeSet<Box<str>> {
    let rules = engine.rules.all();
    let longer = rules.iter().filter(|rule| rule.prefix.starts_with(prefix));
    longer.chain(rules.find(prefix)).filter_map(|rule| rule.policy.guard.clone()).collect()
}

/// Whether the creation of a guard has to wait. It would be deleted when the node begins to follow a log, which is a moment
/// after its start.
///
/// # Errors
///
/// If that takes too long, and a rule of the origin names the guard.
pub fn must_wait(cx: &Ctx<'_>, guard: &[u8], scan: &mut GuardScan) -> Result<bool, ErrorReply> {
    let (engine, now_ms) = (cx.engine, cx.engine.clock.steady_ms());
    let is_behind = |origin: &Origin| origin.is_in_doubt() || !engine.accounts().is_followed(&origin.name);
    for origin in engine.origins().all() {
        let Some(capture) = origin.capture().filter(|_| is_behind(&origin)) else { continue };
        for (db, change) in capture.gap_changes() {
            if db != cx.session.db || !matches!(change, Change::AdmitPrefix(_)) {
                continue;
            }
            if cx.session.is_of_client() && now_ms < *scan.wait_until_ms.get_or_insert(now_ms + CAPTURE_WAIT_MS) {
                return Ok(true);
            }
            if guards_under(engine, change.name().as_bytes()).iter().any(|named| named.as_bytes() == guard) {
                return Err(ErrorReply::owned(format!(
                    "TRYAGAIN the node does not follow the log of the origin {} now, so the guard would miss new rows; \
                     INFO origins says why",
                    origin.name
                )));
            }
        }
    }
    Ok(false)
}
