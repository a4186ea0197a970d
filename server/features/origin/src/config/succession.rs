//! Which origin of the previous file a new one continues, so that the running requests of both count against one limit.
//!
//! A table that keeps its name continues itself. Otherwise the rules decide, since tables get renamed, and the origin of a rule with
//! a URL is named by its place in the file.

use super::OriginFile;
use super::definition::OriginEntry;
use super::fields::Fields;
use std::collections::{BTreeMap, BTreeSet};

/// What identifies a rule or a named query across reloads. No origin has such a name.
pub(super) fn source_label(query_name: Option<&str>, fields: &Fields<'_>) -> String {
    format!("{}:{}", query_name.unwrap_or_default(), fields.peek("pattern"))
}

#[derive(Default)]
pub(super) struct Succession {
    /// The names of all `[origin.NAME]` tables in the new file.
    table_names: BTreeSet<String>,
    /// For a previous origin without such a table, who now serves one of its sources: a table's name, or the label of a source with a URL.
    heirs: BTreeMap<String, String>,
}

impl Succession {
    pub(super) fn new(table_names: BTreeSet<String>) -> Succession {
        Succession { table_names, heirs: BTreeMap::new() }
    }

    pub(super) fn note_source(&mut self, query_name: Option<&str>, fields: &Fields<'_>, previous: &OriginFile) {
        let label = source_label(query_name, fields);
        let Some(earlier) = previous.origin_names_by_source.get(&label) else { return };
        if !self.table_names.contains(earlier) {
            let origin = fields.peek("origin");
            let heir = if self.table_names.contains(origin) { origin.to_owned() } else { label };
            self.heirs.entry(earlier.clone()).or_insert(heir);
        }
    }

    /// The previous origins that a new one may continue, the best first. `heir` is its table's name, or the label of its source.
    pub(super) fn candidates<'a>(&self, name: &str, heir: &str, previous: &'a OriginFile) -> Vec<&'a OriginEntry> {
        let mut ranked = Vec::new();
        for (earlier, entry) in &previous.origins_by_name {
            let rank = match self.heirs.get(earlier) {
                None if earlier == heir => 0,
                Some(claimant) if claimant == heir => 1,
                None if earlier == name => 2,
                None if !self.table_names.contains(earlier) => 3,
                _ => continue,
            };
            ranked.push((rank, entry));
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, entry)| entry).collect()
    }
}
