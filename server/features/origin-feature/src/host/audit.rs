//! Runs the audit of capturing origins on a primary: draws cached keys, has them loaded, and removes those that are wrong.
//! [`Auditor`] makes the decisions.

use super::OriginHost;
use crate::HasOrigins;
use crate::background::{context_of, serves, with_key, write_key};
use crate::reads::{audited_entry, remove};
use larder_base::user_data::UserData;
use larder_engine::row::KeyOperation;
use larder_origin::{
    AuditCheck, AuditFinding, AuditLoads, AuditedKey, Auditor, Capture, EntryStamp, FeedPosition, FeedProgress,
    ListenerEvent, Origin,
};
use larder_pipeline::dispatch::admission::Caller;
use std::collections::HashMap;
use std::sync::Arc;

/// Keys that are drawn for each one that is needed, since some are stale.
const DRAWS_PER_KEY: usize = 4;
/// The most new keys in one tick.
const KEYS_PER_TICK_MAX: usize = 1000;
/// A difference is logged once in this time for each origin, and an unstable query once in the longer one.
const DIFFERENCE_LOG_MS: u64 = 10_000;
const UNSTABLE_LOG_MS: u64 = 3_600_000;

/// The audits, by the name of their origin.
pub(super) type Audits = HashMap<String, OriginAudit>;

#[derive(Default)]
pub(super) struct OriginAudit {
    auditor: Auditor<AuditedKey>,
    loads: AuditLoads,
    /// The latest batch that the node has received.
    batch: Option<FeedPosition>,
    next_difference_log_ms: u64,
    next_unstable_log_ms: u64,
}

impl OriginAudit {
    /// Counts a finding, and logs it unless another one was logged a moment ago.
    fn report(&mut self, key: &AuditedKey, finding: AuditFinding, now_ms: u64) {
        key.count(finding);
        let (origin, prefix, name) = (key.source.origin.name.as_str(), key.source.prefix(), key.name.escape_ascii());
        match finding {
            AuditFinding::Different if self.next_difference_log_ms <= now_ms => {
                self.next_difference_log_ms = now_ms + DIFFERENCE_LOG_MS;
                tracing::warn!(
                    origin,
                    prefix,
                    key = %UserData(name),
                    "the audit has removed a cached value that differed from the database. A change may have bypassed \
                     the log, or the query reads a table that CACHE.RULE EXPLAIN does not list: add that to `tables`"
                );
            }
            AuditFinding::Unstable if self.next_unstable_log_ms <= now_ms => {
                self.next_unstable_log_ms = now_ms + UNSTABLE_LOG_MS;
                tracing::info!(
                    origin,
                    prefix,
                    key = %UserData(name),
                    "the audit cannot judge a key whose result varies without a change in the log. The query may read \
                     the clock or random numbers, or lack an ORDER BY"
                );
            }
            _ => {}
        }
    }
}

impl OriginHost {
    /// Notes how far the feed of an origin has come.
    pub(super) fn note_for_audit(&self, origin: &Origin, event: &ListenerEvent) {
        let position = match event {
            _ if origin.audit_milli_rate() == 0 => return,
            ListenerEvent::Batch { position, .. } => Some(*position),
            ListenerEvent::Checkpoint { checkpoint, .. } | ListenerEvent::Proven { checkpoint, .. } => {
                FeedPosition::of_checkpoint(checkpoint)
            }
            ListenerEvent::Lost(_) | ListenerEvent::Resumed { .. } => None,
            ListenerEvent::Change(..) | ListenerEvent::Overdue | ListenerEvent::Synced => return,
        };
        self.audits.borrow_mut().entry(origin.name.clone()).or_default().batch = position;
    }

    /// Does a tick's work for all audits.
    pub(super) fn run_audits(&self) {
        let mut audits = self.audits.borrow_mut();
        if audits.is_empty() {
            return;
        }
        let origins = self.engine.origins().all();
        audits.retain(|name, audit| {
            let origin = origins.iter().find(|origin| origin.name == *name);
            let Some((origin, capture)) = origin.and_then(|it| Some((it, it.capture()?))) else { return false };
            self.run_audit(origin, capture, audit);
            true
        });
    }

    fn run_audit(&self, origin: &Origin, capture: &Capture, audit: &mut OriginAudit) {
        let engine = &*self.engine;
        let now_ms = engine.clock.steady_ms();
        let batch = audit.batch.filter(|_| !origin.is_in_doubt() && !engine.store.is_replica());
        let feed =
            batch.map(|it| FeedProgress { session: it.session, number: it.number, lag_ms: capture.status().lag_ms });
        let has_applied = |session, number| engine.accounts().has_applied(&origin.name, session, number);
        audit.auditor.tick(now_ms, origin.audit_milli_rate(), feed, has_applied);
        for (check, result) in audit.loads.take_results() {
            let finding = audit.auditor.finish(&check, result, self.stamp_of(&check.key));
            if let Some(finding) = finding.filter(|it| *it != AuditFinding::Different || self.repair(&check)) {
                audit.report(&check.key, finding, now_ms);
            }
        }
        if !audit.loads.is_running() {
            let (mut checks, new) = audit.auditor.take_due(|key| self.stamp_of(key));
            if new > 0 {
                checks.extend(self.draw(origin, new.min(KEYS_PER_TICK_MAX)));
            }
            if !checks.is_empty() {
                audit.loads.start(checks);
            }
        }
    }

    /// Up to `count` random keys of an origin that can be compared.
    fn draw(&self, origin: &Origin, count: usize) -> Vec<AuditCheck<AuditedKey>> {
        let engine = &*self.engine;
        let databases: Vec<usize> =
            engine.accounts().with(&origin.name, |account| account.databases.iter().copied().collect());
        let tag = larder_origin::tag_of_origin(&origin.name);
        let drawn =
            self.batch(0, false, |_| engine.store.random_tagged(&databases, tag.as_bytes(), count * DRAWS_PER_KEY));
        let check_of = |(db, name): (usize, Vec<u8>)| {
            let source = engine.origins().source_of(db, &name);
            let source = source.filter(|it| std::ptr::eq(Arc::as_ptr(&it.origin), origin) && !it.is_in_doubt())?;
            let rule = engine.rules.find(&name).unwrap_or_else(|| engine.rules.default_lease_rule());
            let key = AuditedKey { source, rule, name };
            self.stamp_of(&key).map(|stamp| AuditCheck::new(key, stamp))
        };
        drawn.into_iter().filter_map(check_of).take(count).collect()
    }

    /// The entry of a key, if the node serves it and it can be compared.
    fn stamp_of(&self, audited: &AuditedKey) -> Option<EntryStamp> {
        let engine = &*self.engine;
        let key = engine.store.key(&audited.name);
        self.batch(audited.source.db, false, |session| {
            let (context, mut stamp) = (context_of(engine, session), None);
            if serves(engine, key) {
                with_key(engine, session, context, key, |cx| stamp = audited_entry(cx, key, &audited.source));
            }
            stamp
        })
    }

    /// Removes a wrong entry. Returns `false` if it has changed, or if the node may not write now.
    fn repair(&self, check: &AuditCheck<AuditedKey>) -> bool {
        let (engine, source) = (&*self.engine, &check.key.source);
        let key = engine.store.key(&check.key.name);
        self.batch(source.db, false, |session| {
            let mut is_removed = false;
            if serves(engine, key) && self.admits(Caller::Invalidation, Some(key), session) {
                write_key(engine, session, key, KeyOperation::Delete, |cx| {
                    is_removed = audited_entry(cx, key, source) == Some(check.cached);
                    if is_removed {
                        remove(cx, key);
                    }
                });
            }
            is_removed
        })
    }
}
