//! Puts the findings in order, so that their proposals can be applied as printed, and notes what was left out.

use crate::evidence::Evidence;
use crate::findings::{self, EVICTED_QUEUE, Finding};
use crate::groups::{self, Group};
use crate::proposal::{Proposal, quoted};
use larder_rules::frameworks;
use larder_rules::key_uses::KeyUse;
use std::cmp::Reverse;
use std::collections::BTreeMap;

const FINDINGS_MAX: usize = 20;

/// Visitors rarely arrive close enough together to repeat a load this quick.
const QUICK_LOAD_MS: u64 = 100;

/// Fewer versions of a prefix may be in use side by side.
const VERSIONS_MIN: usize = 3;

pub struct Advice {
    /// Lost data comes first, then what saves most. An exception precedes the rule that needs it.
    pub findings: Vec<Finding>,
    pub notes: Vec<Note>,
}

/// Something that the advisor has skipped, or cannot see.
pub struct Note {
    pub kind: &'static str,
    pub prefix: Vec<u8>,
    pub text: String,
}

pub fn of(evidence: &Evidence) -> Advice {
    let groups = groups::of(evidence);
    let mut findings = Vec::new();
    let mut notes = Vec::new();
    let waited_ms = evidence.rules.values().map(|rule| rule.count("wait_ms")).fold(0, u64::saturating_add);
    for group in &groups {
        findings.extend(group.evicted_queues());
        let (found, skipped) = judge(group, waited_ms);
        findings.extend(found);
        notes.extend(skipped.map(|text| Note { kind: "skipped", prefix: group.prefix.clone(), text }));
    }
    notes.extend(versioned_stampedes(&groups, &findings));
    notes.truncate(FINDINGS_MAX);
    for (prefix, rule) in &evidence.rules {
        let fills_with_nx =
            groups.iter().any(|group| group.prefix == *prefix && group.framework.is_some_and(|it| it.fills_with_nx));
        let is_false_alarm = |finding: &Finding| fills_with_nx && finding.text == KeyUse::Lock.warning();
        findings.extend(findings::of_rule(prefix, rule).into_iter().filter(|finding| !is_false_alarm(finding)));
    }
    findings.extend(findings::of_routing(evidence));
    findings.extend(findings::of_refused_writes(evidence));
    findings.sort_by_key(|finding| {
        (![EVICTED_QUEUE, findings::REFUSED_WRITES].contains(&finding.kind), Reverse(finding.saved_ms))
    });
    if findings.len() > FINDINGS_MAX {
        let text = format!("{} smaller findings.", findings.len() - FINDINGS_MAX);
        notes.push(Note { kind: "skipped", prefix: Vec::new(), text });
        findings.truncate(FINDINGS_MAX);
    }
    drop_covered_proposals(&mut findings, evidence);
    for known in groups::frameworks(evidence) {
        let text = known.framework.limit.map(|limit| format!("these are keys of {}. {limit}", known.framework.name));
        notes.extend(text.map(|text| Note { kind: "cannot see", prefix: known.root.clone(), text }));
    }
    Advice { findings: with_exceptions(findings, &groups, evidence), notes }
}

/// The findings about the loads of a group, and the reason if some were left out. Leases have held readers for `waited_ms`.
fn judge(group: &Group<'_>, waited_ms: u64) -> (Vec<Finding>, Option<String>) {
    let mut found: Vec<Finding> = group.stampede().into_iter().collect();
    let mut skipped = None;
    if !found.is_empty() && is_wake_of_leases(group, waited_ms) {
        found.clear();
        skipped = Some(format!(
            "{} quick loads repeated another, and took {} ms in all. Readers that a lease has held arrive together at their \
             next key.",
            group.counts.duplicates, group.counts.wasted_ms
        ));
    }
    found.extend(group.stale_writes());
    found.extend(group.past_avalanche().or_else(|| group.coming_avalanche()));
    let unfilled: Vec<Finding> = group.repeated_misses().into_iter().chain(group.new_misses()).collect();
    if let Some(uncached) = &group.uncached {
        let kind = found.first().or(unfilled.first()).map(|finding| finding.kind);
        return (Vec::new(), kind.map(|kind| format!("signs of a {kind}, but the prefix holds {uncached}.")));
    }
    if group.other_uses() > 0 && group.other_uses() >= group.counts.loads / 20 {
        for finding in &mut found {
            if finding.proposal.take().is_some() {
                finding.saved_ms = 0;
                finding.text +=
                    " Locks or counters share the prefix, so it gets no rule. Give them a prefix of their own.";
            }
        }
    }
    match group.framework.filter(|framework| framework.marker.is_none() && !unfilled.is_empty()) {
        Some(framework) => {
            (found, Some(format!("misses that no write follows. No marker for missing rows suits {}.", framework.name)))
        }
        None => (found.into_iter().chain(unfilled).collect(), skipped),
    }
}

/// Whether a group's duplicate loads are quick, and cost little beside those that leases have spared.
fn is_wake_of_leases(group: &Group<'_>, waited_ms: u64) -> bool {
    let counts = &group.counts;
    counts.wasted_ms > 0
        && counts.wasted_ms / counts.duplicates.max(1) < QUICK_LOAD_MS
        && counts.wasted_ms < waited_ms / 10
}

/// Notes the keys that have a stampede in each version of their prefix. No rule can cover the next version.
fn versioned_stampedes(groups: &[Group<'_>], findings: &[Finding]) -> Vec<Note> {
    let mut versions: BTreeMap<Vec<u8>, Vec<&Group<'_>>> = BTreeMap::new();
    for group in groups {
        if group.counts.stampedes > 0 && findings.iter().all(|finding| finding.prefix != group.prefix) {
            let name = group.prefix.iter().copied().filter(|byte| !byte.is_ascii_digit()).collect();
            versions.entry(name).or_default().push(group);
        }
    }
    let mut notes = Vec::new();
    for groups in versions.values().filter(|groups| groups.len() >= VERSIONS_MIN) {
        let text = format!(
            "stampedes under {} versions of this prefix, and no rule can cover the next. Put the version after the key's name, \
             or use an adapter.",
            groups.len()
        );
        notes.push(Note { kind: "skipped", prefix: groups[0].prefix.clone(), text });
    }
    notes
}

/// Drops the proposal of a new rule if another would give its keys the same fields.
fn drop_covered_proposals(findings: &mut [Finding], evidence: &Evidence) {
    let proposals: Vec<Proposal> = findings.iter().filter_map(|finding| finding.proposal.clone()).collect();
    for finding in findings {
        let Some(own) = finding.proposal.as_ref().filter(|own| !own.fields.is_empty()) else { continue };
        let present_len = evidence.rule_over(&own.prefix).map_or(0, |(prefix, _)| prefix.len());
        let outer =
            proposals.iter().filter(|other| own.prefix.starts_with(&other.prefix) && other.prefix != own.prefix);
        let nearest = outer.max_by_key(|other| other.prefix.len());
        if let Some(other) = nearest.filter(|other| other.prefix.len() >= present_len && other.fields == own.fields) {
            finding.text += &format!(" The rule for {} covers these keys too.", quoted(&other.prefix));
            finding.proposal = None;
        }
    }
}

/// Adds a rule without fields for all keys that a rule or a proposal covers and harms, such as sessions. The longest prefix wins.
fn with_exceptions(findings: Vec<Finding>, groups: &[Group<'_>], evidence: &Evidence) -> Vec<Finding> {
    let mut uncached = groups::known_uncached(evidence);
    uncached.extend(groups.iter().filter_map(|group| Some((group.prefix.clone(), group.uncached.clone()?))));
    for group in groups {
        if frameworks::may_hold_sessions(&group.prefix) && findings.iter().all(|finding| finding.prefix != group.prefix)
        {
            uncached.push((group.prefix.clone(), "probably sessions".to_owned()));
        }
    }
    uncached.sort_by_key(|(prefix, _)| prefix.len());
    let mut excepted: Vec<&[u8]> = Vec::new();
    let mut all = Vec::new();
    for finding in findings {
        let proposal = finding.proposal.as_ref().filter(|it| !it.fields.is_empty() && finding.kind != EVICTED_QUEUE);
        let is_warning = [KeyUse::Lock, KeyUse::Counter, KeyUse::Session].iter().any(|it| finding.text == it.warning());
        let covering = if is_warning { Some(&finding.prefix) } else { proposal.map(|it| &it.prefix) };
        for (prefix, what) in &uncached {
            let Some(covering) = covering.filter(|it| prefix.starts_with(it) && prefix != *it) else { continue };
            let rule = evidence.rule_over(prefix);
            let is_spared = |own: &[u8]| own.len() > covering.len() && prefix.starts_with(own);
            if rule.is_some_and(|(own, _)| is_spared(own)) || excepted.iter().any(|own| is_spared(own)) {
                continue;
            }
            excepted.push(prefix);
            let lease_off = |rule| Proposal::set(prefix, rule, &["lease", "off"]);
            let text = format!("these are {what}. This keeps them out of the rule for {}.", quoted(covering));
            all.push(exception(prefix, text, lease_off(rule).or_else(|| lease_off(None))));
            for key in groups::known_loaded(evidence, prefix) {
                let text = format!("this key is loaded, unlike most others of {}.", quoted(prefix));
                all.push(exception(&key, text, Proposal::set(&key, None, &["lease", "on"])));
            }
        }
        // Exceptions are the remedy, and the node warns again if they are not enough.
        if !(is_warning && excepted.iter().any(|own| own.starts_with(&finding.prefix))) {
            all.push(finding);
        }
    }
    all
}

fn exception(prefix: &[u8], text: String, proposal: Option<Proposal>) -> Finding {
    Finding { kind: "exception", prefix: prefix.to_vec(), text, saved_ms: 0, loads: None, proposal }
}
