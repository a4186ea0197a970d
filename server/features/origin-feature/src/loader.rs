//! Answers what the core asks about keys with an origin.

use crate::explanation::{explain_dependencies, explain_policy};
use crate::{ReadThrough, background, client_writes, guards, reads};
use larder_commands::cache::ValueView;
use larder_commands::prelude::*;
use larder_engine::cache::GuardScan;
use larder_engine::feature::{Loader, LookAhead, NamedCounts};
use larder_engine::write::{Commit, Write};
use larder_origin::{OriginStats, Source};
use larder_rules::RulePolicy;
use larder_rules::rule_set::PREFIX_MAX;
use larder_store::Key;
use larder_types::hash::Hash;
use std::collections::BTreeMap;

/// Whether a value with these tags has followed the changes of its origin. If it comes from a list or a backup, nothing
/// says which of them it has missed.
fn has_followed(source: &Source, key: &[u8], tags: &[&[u8]]) -> bool {
    let of_capture = source.tags_of_written(key).and_then(|mut tags| tags.pop());
    source.origin.tag().into_iter().chain(of_capture).any(|tag| tags.contains(&tag.as_bytes()))
}

impl Loader for ReadThrough {
    fn loads(&self, db: usize, key: &[u8]) -> bool {
        self.origins.source_of(db, key).is_some()
    }

    fn definitions(&self) -> BTreeMap<u64, u64> {
        self.origins.definitions()
    }

    fn key_of_query(&self, db: usize, name: &[u8], args: &[&[u8]]) -> Option<Vec<u8>> {
        self.origins.named_query(name).filter(|query| query.db == db)?.key_of(args)
    }

    fn get(&self, cx: &mut Ctx<'_>, key: Key<'_>, view: &dyn ValueView) -> Option<Outcome> {
        reads::source_of(cx, key).map(|source| reads::get(cx, key, &source, view))
    }

    fn get_many(
        &self,
        cx: &mut Ctx<'_>,
        keys: &[Key<'_>],
        view: &dyn ValueView,
        other: &dyn Fn(&mut Ctx<'_>, Key<'_>),
    ) -> Outcome {
        reads::get_many(cx, keys, view, other)
    }

    fn get_hash(
        &self,
        cx: &mut Ctx<'_>,
        key: Key<'_>,
        reply: &mut dyn FnMut(&mut Reply, Option<&Hash>),
    ) -> Option<Outcome> {
        reads::source_of(cx, key).map(|source| reads::get_hash(cx, key, &source, reply))
    }

    fn load_ahead(&self, engine: &Engine, visit: &mut dyn FnMut(&mut LookAhead<'_>)) {
        let mut requests = Vec::new();
        visit(&mut |words, session| background::load_ahead(words, engine, session, &mut requests));
        self.origins.load(requests);
    }

    fn replaces_listed(&self, db: usize, key: &[u8], tags: &[&[u8]], is_wanted: bool) -> bool {
        let source = self.origins.source_of(db, key);
        let Some(source) = source.filter(|it| it.capture_id().is_some() || has_followed(it, key, tags)) else {
            return false;
        };
        if is_wanted {
            self.accounts.with(&source.origin.name, |account| account.listed_keys.push((db, key.to_vec())));
        }
        true
    }

    fn written(&self, commit: &mut Commit<'_, '_>, write: &Write<'_>) {
        client_writes::add_tags(&self.origins, commit, write);
    }

    fn tags_of_written(&self, db: usize, key: &[u8]) -> Vec<String> {
        self.origins.source_of(db, key).and_then(|source| source.tags_of_written(key)).unwrap_or_default()
    }

    fn tagged(&self, cx: &mut Ctx<'_>, key: Key<'_>, tags: &[&[u8]]) {
        if reads::source_of(cx, key).is_some_and(|source| has_followed(&source, key.bytes, tags)) {
            reads::make_stale(cx, key);
        }
    }

    fn doubts_guard(&self, cx: &Ctx<'_>, key: Key<'_>) -> bool {
        reads::source_of(cx, key).is_some_and(|source| source.origin.capture().is_some() && source.is_in_doubt())
    }

    fn delays_guard(&self, cx: &Ctx<'_>, guard: &[u8], scan: &mut GuardScan) -> Result<bool, ErrorReply> {
        guards::must_wait(cx, guard, scan)
    }

    fn count_hits(&self, db: usize, key: &[u8], hits: u64) {
        self.origins.source_of(db, key).iter().for_each(|source| source.count_reads(hits));
    }

    fn stats(&self) -> Vec<(String, NamedCounts)> {
        self.origins.all().iter().map(|origin| (origin.name.clone(), origin.stats())).collect()
    }

    fn stats_of_rule(&self, prefix: &[u8]) -> NamedCounts {
        OriginStats::of_sources(&self.origins.sources_of_rule(prefix)).map(|stats| stats.fields()).unwrap_or_default()
    }

    fn explain_key(&self, session: &Session, key: &[u8], rule: Option<(&RulePolicy, bool)>) -> Vec<String> {
        let source = self.origins.source_of(session.db, key);
        let origin = source.as_ref().map(|source| source.origin.name.as_str());
        let of_rule = rule.map(|(policy, has_guard)| explain_policy(policy, origin.as_slice(), has_guard));
        of_rule.into_iter().flatten().chain(explain_dependencies(&self.origins, session, key)).collect()
    }

    fn explain_rule(&self, prefix: &[u8], policy: &RulePolicy) -> Option<Vec<String>> {
        // Sources with a longer prefix have rules of their own.
        let lens = 0..=prefix.len().min(PREFIX_MAX);
        let sources: Vec<_> = lens.flat_map(|len| self.origins.sources_of_rule(&prefix[..len])).collect();
        let mut origins: Vec<&str> = sources.iter().map(|source| source.origin.name.as_str()).collect();
        origins.sort_unstable();
        origins.dedup();
        (!origins.is_empty()).then(|| explain_policy(policy, &origins, true))
    }
}
