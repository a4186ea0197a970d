//! Turns the groups that nodes count into those that get a rule each, with what is known about frameworks.

use crate::evidence::{Evidence, FrameworkRoot, GroupEvidence, RuleEvidence};
use larder_rules::frameworks::{Framework, RuleScope};
use larder_rules::key_uses::KeyUse;
use larder_store::LoadCounts;
use std::collections::BTreeMap;

const UNWRITTEN: &str = "keys that are often missing for good";

/// Keys that one rule would cover.
pub struct Group<'a> {
    pub prefix: Vec<u8>,
    pub counts: LoadCounts,
    /// The rule that applies to them so far, and its prefix.
    pub rule: Option<(&'a [u8], &'a RuleEvidence)>,
    pub framework: Option<&'static Framework>,
    /// What the keys are, if they are no cached data.
    pub uncached: Option<String>,
}

impl Group<'_> {
    /// The increments and attempts to take a lock.
    pub fn other_uses(&self) -> u64 {
        let fills_with_nx = self.framework.is_some_and(|framework| framework.fills_with_nx);
        self.counts.other_uses + if fills_with_nx { 0 } else { self.counts.lock_uses }
    }

    fn is_mostly_used_otherwise(&self) -> bool {
        let LoadCounts { loads, unfilled_new, unfilled_repeated, .. } = self.counts;
        self.other_uses() >= (loads / 2).max((unfilled_new + unfilled_repeated) / 20).max(1)
    }
}

fn use_text(key_use: KeyUse) -> String {
    let what = match key_use {
        KeyUse::Session => "sessions",
        KeyUse::Counter => "counters",
        KeyUse::Lock | KeyUse::ConditionalFill => "locks",
    };
    what.to_owned()
}

/// The frameworks whose keys were seen, each with a root once.
pub fn frameworks(evidence: &Evidence) -> Vec<&FrameworkRoot> {
    let mut all = Vec::new();
    for known in evidence.groups.values().filter_map(|group| group.framework.as_ref()) {
        if !all.contains(&known) {
            all.push(known);
        }
    }
    all
}

/// The prefixes under which the frameworks keep sessions, locks, counters and unwritten keys, even if no such key was seen.
pub fn known_uncached(evidence: &Evidence) -> Vec<(Vec<u8>, String)> {
    let mut all = Vec::new();
    for FrameworkRoot { framework, root } in frameworks(evidence) {
        for (start, key_use) in framework.uncached {
            all.push(([root, start.as_bytes()].concat(), use_text(*key_use)));
        }
        for start in framework.unwritten {
            all.push(([root, start.as_bytes()].concat(), UNWRITTEN.to_owned()));
        }
    }
    all
}

/// The keys that the frameworks load, although they are among the unwritten ones of this prefix.
pub fn known_loaded(evidence: &Evidence, prefix: &[u8]) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    for FrameworkRoot { framework, root } in frameworks(evidence) {
        all.extend(framework.loaded.iter().map(|key| [root, key.as_bytes()].concat()));
    }
    all.retain(|key| key.starts_with(prefix));
    all
}

pub fn of(evidence: &Evidence) -> Vec<Group<'_>> {
    let frameworks = frameworks(evidence);
    let mut groups: BTreeMap<Vec<u8>, Group<'_>> = BTreeMap::new();
    for (prefix, seen) in &evidence.groups {
        let group = group_of(prefix, seen, &frameworks, evidence);
        match groups.get_mut(&group.prefix) {
            Some(joined) => joined.counts.add(&group.counts),
            None => _ = groups.insert(group.prefix.clone(), group),
        }
    }
    groups.into_values().collect()
}

/// A group under the prefix of the keys that belong together with it.
fn group_of<'a>(
    prefix: &[u8],
    seen: &GroupEvidence,
    frameworks: &[&FrameworkRoot],
    evidence: &'a Evidence,
) -> Group<'a> {
    // Only some keys show a framework that owns all those under its root.
    let owns = |known: &&FrameworkRoot| {
        known.framework.scope == RuleScope::Together("") && !known.root.is_empty() && prefix.starts_with(&known.root)
    };
    let known = frameworks.iter().copied().find(owns).or(seen.framework.as_ref());
    let rule = seen.rule.as_ref().and_then(|rule| evidence.rules.get_key_value(rule));
    let mut group = Group {
        prefix: prefix.to_vec(),
        counts: seen.counts,
        rule: rule.map(|(prefix, rule)| (&prefix[..], rule)),
        framework: known.map(|known| known.framework),
        uncached: None,
    };
    group.uncached = known.and_then(|known| uncached_text(known, prefix));
    if group.uncached.is_none() && group.is_mostly_used_otherwise() {
        group.uncached = Some("locks or counters".to_owned());
    }
    if let Some(FrameworkRoot { framework: Framework { scope: RuleScope::Together(start), .. }, root }) = known {
        let shared = [root, start.as_bytes()].concat();
        let is_exempted = rule.is_some_and(|(own, rule)| own.len() > shared.len() && rule.field("lease") != Some("on"));
        if group.uncached.is_none() && !is_exempted && !shared.is_empty() {
            group.rule = evidence.rule_over(&shared);
            group.prefix = shared;
        }
    }
    group
}

/// What a framework keeps under a prefix, if that is no cached data.
fn uncached_text(known: &FrameworkRoot, prefix: &[u8]) -> Option<String> {
    let FrameworkRoot { framework, root } = known;
    let rest = prefix.get(root.len()..).unwrap_or_default();
    if let Some(key_use) = framework.use_of(rest) {
        Some(use_text(key_use))
    } else if framework.unwritten.iter().any(|start| rest.starts_with(start.as_bytes())) {
        Some(UNWRITTEN.to_owned())
    } else if framework.scope == RuleScope::NoRule {
        Some(format!("keys of {}", framework.name))
    } else if framework.scope == RuleScope::EachNameButNotRoot && rest.is_empty() {
        Some(format!("keys that no prefix tells from the sessions of {}", framework.name))
    } else {
        None
    }
}
