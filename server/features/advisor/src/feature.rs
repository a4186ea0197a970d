//! The advisor in a node: it collects the evidence, and starts anew where a rule changes.

use crate::advice::{self, Note};
use crate::evidence::{Evidence, FrameworkRoot, GroupEvidence, NODE_READS, RuleEvidence};
use crate::findings::Finding;
use crate::proposal::quoted;
use larder_config::CrossSlot;
use larder_engine::Engine;
use larder_engine::feature::{Feature, NodeEvent, RecordPlace};
use larder_engine::usage_survey::FinishedSurvey;
use larder_observe::exposition::{Exposition, MetricType};
use larder_observe::trouble::Trouble;
use larder_rules::{Rule, frameworks};
use larder_store::{KeyActivity, MissCause};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

/// Client libraries whose callers share one connection, as they name themselves.
const SHARING_LIBRARIES: [&str; 5] = ["ioredis", "iovalkey", "node-redis", "Lettuce", "SE.Redis"];

#[derive(Default)]
pub struct Advisor {
    activity: OnceLock<Arc<KeyActivity>>,
    /// The counts of each rule when it last changed.
    baselines: Mutex<BTreeMap<Box<[u8]>, Vec<u64>>>,
}

fn counts_of(rule: &Rule, node_reads: u64) -> impl Iterator<Item = (&'static str, u64)> {
    rule.counts.all().into_iter().chain([(NODE_READS, node_reads)])
}

fn node_reads(engine: &Engine) -> u64 {
    engine.store.activity.reads()
}

impl Advisor {
    /// What was counted under another rule says nothing about the present one.
    fn note_rules(&self, engine: &Engine, changed: &BTreeSet<Box<[u8]>>) {
        let (rules, reads) = (engine.rules.all(), node_reads(engine));
        let mut baselines = self.baselines.lock();
        for prefix in changed {
            match rules.get(prefix) {
                Some(rule) => {
                    baselines.insert(prefix.clone(), counts_of(rule, reads).map(|(_, count)| count).collect())
                }
                None => baselines.remove(prefix),
            };
        }
        drop(baselines);
        // A key's rule has changed, or a longer one has gone.
        engine.store.forget_loads(&|key| {
            let shortest = rules.find(key).map_or(0, |rule| rule.prefix.len());
            (shortest..=key.len()).any(|len| changed.contains(&key[..len]))
        });
    }

    /// The evidence of this node, for the prefixes that `may_read` allows. Keys that the node loads itself need no advice.
    pub(crate) fn evidence(
        &self,
        engine: &Engine,
        survey: Option<&FinishedSurvey>,
        may_read: &dyn Fn(&[u8]) -> bool,
    ) -> Evidence {
        let (now_ms, reads, rules) = (engine.clock.now_ms(), node_reads(engine), engine.rules.all());
        let mut evidence =
            Evidence { nodes: [engine.run_id.clone()].into(), misses: self.misses(), ..Evidence::default() };
        if engine.settings.cross_slot() == CrossSlot::Allow {
            evidence.cross_slot_commands = engine.routing_notices.cross_slot_commands.load(Relaxed);
        }
        let refused_writes = engine.stats.refused_writes.load(Relaxed);
        if refused_writes > 0 {
            evidence.refused_writes.insert(engine.store.eviction().name().to_owned(), refused_writes);
        }
        for (prefix, mut group) in engine.store.load_groups(now_ms) {
            let rule = rules.find(&group.example).map(|rule| rule.prefix.to_vec());
            let is_loaded = rule.as_ref().is_some_and(|rule| engine.rules.is_of_loader(rule));
            if may_read(&prefix) && !is_loaded && !engine.features.loads(group.db, &group.example) {
                let library = engine.clients.get(group.client_id).map(|client| client.names().library);
                let is_shared = |name: &&str| library.as_ref().is_some_and(|it| it.starts_with(name.as_bytes()));
                group.counts.shared_connections = SHARING_LIBRARIES.iter().any(is_shared).into();
                survey.iter().for_each(|survey| survey.usage.expiries.describe(&prefix, &mut group.counts, now_ms));
                // A longer root would show a part of the key's id.
                let known = frameworks::recognise(&group.example).filter(|(_, root)| root.len() <= prefix.len());
                let framework = known.map(|(framework, root)| FrameworkRoot { framework, root: root.to_vec() });
                evidence.groups.insert(prefix.into(), GroupEvidence { counts: group.counts, framework, rule });
            }
        }
        let baselines = self.baselines.lock();
        for rule in rules.iter().filter(|rule| !engine.rules.is_of_loader(&rule.prefix)) {
            let fields =
                rule.policy.written_fields().into_iter().flat_map(|(name, value)| [name.to_owned(), value]).collect();
            let mut seen = RuleEvidence { fields, ..RuleEvidence::default() };
            if may_read(&rule.prefix) {
                let baseline = baselines.get(&rule.prefix).into_iter().flatten().chain(std::iter::repeat(&0));
                let counts = counts_of(rule, reads).zip(baseline);
                seen.counts =
                    counts.map(|((name, count), before)| (name.to_owned(), count.saturating_sub(*before))).collect();
                seen.warnings = rule.counts.uses.warnings().map(str::to_owned).collect();
            } else if !evidence.groups.values().any(|group| group.rule.as_deref() == Some(&rule.prefix)) {
                continue;
            }
            evidence.rules.insert(rule.prefix.to_vec(), seen);
        }
        evidence
    }

    fn misses(&self) -> [u64; MissCause::ALL.len()] {
        MissCause::ALL.map(|cause| self.activity.get().map_or(0, |activity| activity.misses(cause)))
    }
}

impl Feature for Advisor {
    fn name(&self) -> &'static str {
        "Misses"
    }

    fn handle(&self, engine: &Engine, event: NodeEvent<'_>) {
        match event {
            NodeEvent::Created => _ = self.activity.get_or_init(|| engine.store.activity.clone()),
            NodeEvent::RulesChanged(prefixes) if !prefixes.is_empty() => self.note_rules(engine, prefixes),
            NodeEvent::FilesDue => engine.store.activity.advance(engine.clock.now_ms()),
            _ => {}
        }
    }

    fn export(&self, _: &Engine, _: RecordPlace<'_>, _: &mut dyn FnMut(&[u8])) {}

    fn import(&self, _: &Engine, _: &[u8], _: bool) {}

    fn info(&self, put: &mut dyn FnMut(&str, &dyn Display)) {
        MissCause::ALL
            .iter()
            .zip(self.misses())
            .for_each(|(cause, count)| put(&format!("larder_misses_{}", cause.name()), &count));
    }

    fn metrics(&self, _: &Engine, out: &mut Exposition) {
        out.start("larder_misses_total", MetricType::Counter, "Reads that have found no key, by the cause.");
        MissCause::ALL
            .iter()
            .zip(self.misses())
            .for_each(|(cause, count)| out.sample(&[("cause", cause.name())], count));
    }

    fn dashboard(&self, engine: &Engine, details: &mut Value) -> Vec<Trouble> {
        let shows_keys = details["shows_keys"] == true;
        let evidence = self.evidence(engine, engine.usage_survey.last().as_deref(), &|_| shows_keys);
        let row = |finding: &Finding| {
            let mut row = finding_json(finding);
            // The form can only send text.
            let form = finding.proposal.as_ref().and_then(|it| Some((str::from_utf8(&it.prefix).ok()?, &it.fields)));
            row["form"] = json!(form.map(|(prefix, fields)| json!({"exact_prefix": prefix, "fields": fields})));
            row
        };
        let advice = advice::of(&evidence);
        let findings: Vec<Value> = advice.findings.iter().map(row).collect();
        let notes = notes_json(&advice.notes);
        details["advice"] = json!({"misses": misses_json(&evidence), "findings": findings, "notes": notes});
        Vec::new()
    }
}

pub(crate) fn misses_json(evidence: &Evidence) -> Map<String, Value> {
    MissCause::ALL.iter().zip(evidence.misses).map(|(cause, count)| (cause.name().to_owned(), json!(count))).collect()
}

pub(crate) fn notes_json(notes: &[Note]) -> Vec<Value> {
    notes.iter().map(|note| json!({"kind": note.kind, "prefix": quoted(&note.prefix), "text": note.text})).collect()
}

pub(crate) fn finding_json(finding: &Finding) -> Value {
    let loads = |at: usize| finding.loads.map(|loads| loads[at]);
    json!({
        "kind": finding.kind,
        "prefix": quoted(&finding.prefix),
        "text": finding.text,
        "command": finding.proposal.as_ref().map(|proposal| proposal.text()),
        "saved_ms": finding.saved_ms,
        "loads": loads(0),
        "predicted_min": loads(1),
        "predicted_max": loads(2),
    })
}
