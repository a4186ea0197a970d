//! Lists the hottest keys of an origin before a gap makes them stale, so that they are loaded before clients miss them.

use super::OriginHost;
use crate::HasOrigins;
use crate::background::context_of;
use larder_store::hot_keys::HottestKeys;
use std::time::{Duration, Instant};

/// The most keys that are loaded again after a gap.
const KEYS_MAX: usize = 10_000;
/// The keys stay fresh and loads wait during the search, so it ends after this time.
const SEARCH_MAX: Duration = Duration::from_millis(100);
const SCANNED_AT_ONCE: usize = 256;

impl OriginHost {
    pub(super) fn list_hottest_keys(&self, name: &str) {
        let engine = &*self.engine;
        let origins = engine.origins().all();
        let Some(origin) = origins.iter().find(|it| it.name == name && it.capture().is_some()) else { return };
        let (databases, listed) = engine.accounts().with(name, |it| (it.databases.clone(), it.listed_keys.len()));
        let mut hottest = HottestKeys::new(KEYS_MAX);
        let started = Instant::now();
        for db in databases {
            let is_own =
                |key: &[u8]| engine.origins().source_of(db, key).is_some_and(|it| it.origin.name == origin.name);
            let mut cursor = 0;
            while started.elapsed() < SEARCH_MAX {
                cursor = self.batch(db, false, |session| {
                    let context = context_of(engine, session);
                    engine.store.scan_hot_keys(db, cursor, SCANNED_AT_ONCE, context, &mut hottest, &is_own)
                });
                if cursor == 0 {
                    break;
                }
            }
        }
        let mut keys = Vec::new();
        self.batch(0, false, |session| {
            for hot in hottest.list(u64::MAX).into_iter().take(KEYS_MAX.saturating_sub(listed)) {
                let db = engine.store.logical(hot.db.into());
                engine.store.visit_hot_key(hot, context_of(engine, session), |it| keys.push((db, it.key.to_vec())));
            }
        });
        engine.accounts().with(name, |account| account.listed_keys.append(&mut keys));
    }
}
