//! Tells the kept keys of a file from the cached ones, by the file's rules and the target's eviction policy.

use larder_persist::rdb::RdbValue;
use larder_persist::rdb::file::RdbEntry;
use larder_remote::Nodes;
use larder_rules::RulePolicy;
use larder_store::{Eviction, KeyFacts, Retention, ValueFacts};
use std::collections::BTreeMap;

pub struct KeptKeys {
    eviction: Eviction,
    /// By prefix, so a longer one follows those that enclose it.
    rules: BTreeMap<Vec<u8>, RulePolicy>,
}

impl KeptKeys {
    pub fn new(nodes: &Nodes) -> KeptKeys {
        let eviction = nodes.info.get("maxmemory_policy").and_then(Eviction::named).unwrap_or(Eviction::NoEviction);
        KeptKeys { eviction, rules: BTreeMap::new() }
    }

    /// Takes a rule of the file: its prefix, and its fields.
    pub fn add_rule(&mut self, words: &[Vec<u8>]) {
        let Some((prefix, fields)) = words.split_first() else { return };
        let fields: Vec<_> = fields.iter().map(|field| String::from_utf8_lossy(field)).collect();
        if let Ok(policy) = RulePolicy::parse(fields.iter().map(AsRef::as_ref)) {
            self.rules.insert(prefix.clone(), policy);
        }
    }

    pub fn contains(&self, entry: &RdbEntry) -> bool {
        let enclosing =
            || self.rules.iter().rev().filter(|(prefix, _)| entry.key.starts_with(prefix)).map(|(_, it)| it);
        let by_rule = match enclosing().find_map(|policy| policy.evict) {
            Some(false) => Some(Retention::Kept),
            _ => enclosing().next().filter(|policy| policy.is_for_cache()).map(|_| Retention::Cached),
        };
        let value = match &entry.value {
            RdbValue::String(text) => ValueFacts::String(text),
            RdbValue::Object(object) => ValueFacts::Collection(object),
        };
        let facts = KeyFacts { key: &entry.key, has_ttl: entry.expiry_ms.is_some(), value };
        entry.guard().is_none() && Retention::of(facts, by_rule, self.eviction) == Retention::Kept
    }
}
