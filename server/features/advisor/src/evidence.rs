//! What nodes have counted, and how it travels between them.

use larder_rules::RulePolicy;
use larder_rules::frameworks::{FRAMEWORKS, Framework};
use larder_store::{LoadCounts, MissCause};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The counts of a node, or their sums over several.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Evidence {
    /// The run ids of the nodes.
    pub nodes: BTreeSet<String>,
    /// In the order of [`MissCause::ALL`].
    pub misses: [u64; MissCause::ALL.len()],
    pub groups: BTreeMap<Vec<u8>, GroupEvidence>,
    pub rules: BTreeMap<Vec<u8>, RuleEvidence>,
    /// The writes that full nodes have refused, by the name of their eviction policy.
    pub refused_writes: BTreeMap<String, u64>,
    /// The count of [`larder_engine::routing_notices`], unless the proposed setting is in force.
    pub cross_slot_commands: u64,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupEvidence {
    pub counts: LoadCounts,
    /// The framework that one of its keys shows.
    pub framework: Option<FrameworkRoot>,
    /// The prefix of the rule that applies to the group.
    pub rule: Option<Vec<u8>>,
}

/// A framework, and the prefix before its keys.
#[derive(Clone, Debug, PartialEq)]
pub struct FrameworkRoot {
    pub framework: &'static Framework,
    pub root: Vec<u8>,
}

/// A rule, and what has happened since it last changed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RuleEvidence {
    /// Names and values, in turn.
    pub fields: Vec<String>,
    /// Those of `CACHE.STATS`, and [`NODE_READS`].
    pub counts: BTreeMap<String, u64>,
    pub warnings: BTreeSet<String>,
}

/// The name of the count of all reads, also of other keys.
pub const NODE_READS: &str = "node_reads";

impl RuleEvidence {
    pub fn count(&self, name: &str) -> u64 {
        self.counts.get(name).copied().unwrap_or(0)
    }

    pub fn policy(&self) -> Option<RulePolicy> {
        RulePolicy::parse(self.fields.iter().map(String::as_str)).ok()
    }

    pub fn field(&self, name: &str) -> Option<&str> {
        self.fields.as_chunks::<2>().0.iter().find(|field| field[0] == name).map(|field| field[1].as_str())
    }
}

impl Evidence {
    /// The rule that applies to all keys with a prefix, other than those with a longer rule.
    pub fn rule_over(&self, prefix: &[u8]) -> Option<(&[u8], &RuleEvidence)> {
        let rules = self.rules.iter().filter(|(own, _)| prefix.starts_with(own));
        rules.max_by_key(|(own, _)| own.len()).map(|(own, rule)| (&own[..], rule))
    }

    /// Adds the counts of other nodes, unless they are included already.
    pub fn add(&mut self, other: Evidence) {
        if !self.nodes.is_disjoint(&other.nodes) {
            return;
        }
        self.nodes.extend(other.nodes);
        self.misses.iter_mut().zip(other.misses).for_each(|(own, theirs)| *own = own.saturating_add(theirs));
        self.cross_slot_commands = self.cross_slot_commands.saturating_add(other.cross_slot_commands);
        for (policy, theirs) in other.refused_writes {
            let own = self.refused_writes.entry(policy).or_default();
            *own = own.saturating_add(theirs);
        }
        for (prefix, theirs) in other.groups {
            let own = self.groups.entry(prefix).or_default();
            own.counts.add(&theirs.counts);
            own.rule = theirs.rule;
            own.framework = own.framework.take().or(theirs.framework);
        }
        for (prefix, theirs) in other.rules {
            let own = self.rules.entry(prefix).or_default();
            own.fields = theirs.fields;
            own.warnings.extend(theirs.warnings);
            for (name, count) in theirs.counts {
                own.counts.insert(name.clone(), own.count(&name).saturating_add(count));
            }
        }
    }

    /// JSON, with prefixes as arrays of bytes. Readers ignore counts that they do not know.
    pub fn encode(&self) -> String {
        let group = |(prefix, GroupEvidence { counts, framework, rule }): (&Vec<u8>, &GroupEvidence)| {
            let mut counts = *counts;
            let counts = counts.fields().into_iter().filter(|(_, count)| **count > 0);
            let counts: Map<String, Value> = counts.map(|(name, count)| (name.to_owned(), json!(*count))).collect();
            let framework = framework.as_ref().map(|known| json!({"name": known.framework.name, "root": known.root}));
            json!({"prefix": prefix, "rule": rule, "counts": counts, "framework": framework})
        };
        let rule = |(prefix, rule): (&Vec<u8>, &RuleEvidence)| json!({"prefix": prefix, "fields": rule.fields, "counts": rule.counts, "warnings": rule.warnings});
        let groups: Vec<Value> = self.groups.iter().map(group).collect();
        let rules: Vec<Value> = self.rules.iter().map(rule).collect();
        json!({
            "nodes": self.nodes,
            "misses": self.misses,
            "refused_writes": self.refused_writes,
            "groups": groups,
            "rules": rules,
            "cross_slot_commands": self.cross_slot_commands,
        })
        .to_string()
    }

    pub fn decode(text: &[u8]) -> Option<Evidence> {
        macro_rules! take {
            ($value:expr) => {
                serde_json::from_value($value.take()).ok()?
            };
        }
        let mut all: Map<String, Value> = serde_json::from_slice(text).ok()?;
        let (nodes, misses) = (take!(all.get_mut("nodes")?), take!(all.get_mut("misses")?));
        let mut evidence = Evidence { nodes, misses, ..Evidence::default() };
        evidence.cross_slot_commands = all.get("cross_slot_commands").and_then(Value::as_u64).unwrap_or(0);
        evidence.refused_writes = take!(all.get_mut("refused_writes")?);
        for group in all.get_mut("groups")?.as_array_mut()? {
            let mut counts = LoadCounts::default();
            counts.fields().into_iter().for_each(|(name, count)| *count = group["counts"][name].as_u64().unwrap_or(0));
            let rule = take!(group.get_mut("rule")?);
            let framework = match FRAMEWORKS.iter().find(|known| group["framework"]["name"] == known.name) {
                Some(framework) => Some(FrameworkRoot { framework, root: take!(group["framework"].get_mut("root")?) }),
                None => None,
            };
            evidence.groups.insert(take!(group.get_mut("prefix")?), GroupEvidence { counts, framework, rule });
        }
        for rule in all.get_mut("rules")?.as_array_mut()? {
            let (fields, counts) = (take!(rule.get_mut("fields")?), take!(rule.get_mut("counts")?));
            let warnings = take!(rule.get_mut("warnings")?);
            evidence.rules.insert(take!(rule.get_mut("prefix")?), RuleEvidence { fields, counts, warnings });
        }
        Some(evidence)
    }
}
