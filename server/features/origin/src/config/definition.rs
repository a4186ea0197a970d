//! How the origins and sources of a file were defined: where, and what has changed since an earlier version.
//!
//! A definition consists of the fields and files that were read to build something. So a new field is covered without
//! being listed here.

use super::{OriginFile, OriginFileError, OriginFileProblem};
use crate::capture::{CaptureDefinition, Target};
use crate::origin::Origin;
use crate::pattern::PartType;
use crate::source::Source;
use crate::url::around_password;
use larder_base::quote::string_literal;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::path::PathBuf;
use std::sync::Arc;

/// Fields of a source that have no effect on what a key's value is.
const TUNING_FIELDS: [&str; 5] = ["ttl", "negative-ttl", "max-size", "warm-query", "on-change"];

/// The files that were read, each with the digest that it had just before.
pub(crate) type FileLog = RefCell<Vec<(PathBuf, Option<u64>)>>;

/// The keys of a database that have a [shape](larder_base::key_shape).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyPrefix {
    pub db: usize,
    pub prefix: String,
}

pub(super) struct Definition {
    /// `None` for a field that the table does not have.
    pub(super) fields: Vec<(String, Option<String>)>,
    pub(super) files: Vec<(PathBuf, Option<u64>)>,
}

/// Where a table and the values of its fields begin, in bytes.
pub(crate) struct TablePlace {
    pub(super) start: usize,
    pub(super) fields: BTreeMap<String, usize>,
}

impl TablePlace {
    pub(crate) fn has(&self, field: &str) -> bool {
        self.fields.contains_key(field)
    }

    /// The first of some fields that the table has, or else an empty text.
    pub(crate) fn first_of(&self, names: &[&'static str]) -> &'static str {
        names.iter().copied().find(|name| self.has(name)).unwrap_or_default()
    }
}

pub(crate) struct OriginEntry {
    pub(crate) origin: Arc<Origin>,
    pub(super) url: String,
    pub(super) definition: Definition,
    pub(crate) place: TablePlace,
}

impl OriginEntry {
    /// A digest of what decides the answers and tags of the origin. Secrets are left out, so that they can be rotated.
    ///
    /// A node stores it across restarts and upgrades, so the hashed text must not change.
    pub(crate) fn meaning(&self) -> u64 {
        let (head, tail) = around_password(&self.url);
        let optional = |text: Option<&str>| {
            text.map_or_else(|| "None".to_owned(), |text| format!("Some({})", string_literal(text)))
        };
        let mut headers = Vec::new();
        for (name, value) in &self.definition.fields {
            if name.starts_with("header") {
                headers.push(format!("({}, {})", string_literal(name), optional(value.as_deref())));
            }
        }
        let text = format!(
            "(({}, {}), [{}], {}, {})",
            string_literal(head),
            string_literal(tail),
            headers.join(", "),
            optional(self.origin.tag().as_deref()),
            self.origin.capture().is_some()
        );
        larder_base::digest::of(text.as_bytes())
    }
}

pub(crate) struct SourceEntry {
    /// A digest of what decides the values and tags of the keys.
    meaning: u64,
    /// A digest of that and all other fields of the source.
    pub(super) definition: u64,
    pub(crate) place: TablePlace,
}

impl SourceEntry {
    /// `keys` describes what the definition lacks: the pattern, and a path in the origin's URL.
    pub(super) fn new(keys: &str, origin: &OriginEntry, definition: &Definition, place: TablePlace) -> SourceEntry {
        let Definition { fields, files } = definition;
        let deciding: Vec<_> = fields.iter().filter(|(name, _)| !TUNING_FIELDS.contains(&name.as_str())).collect();
        let meaning = digest(&(keys, origin.meaning(), deciding));
        SourceEntry { meaning, definition: digest(&(meaning, &origin.origin.name, fields, files)), place }
    }
}

/// One key pattern or tag of an `[[invalidate]]` table.
#[cfg_attr(not(feature = "sql"), expect(dead_code, reason = "only SQL origins have mappings"))]
pub(crate) struct MappingEntry {
    /// The name of the origin.
    pub(crate) origin: String,
    pub(crate) target: Arc<Target>,
    /// As it is written in `field`, which is `keys` or `tags`.
    pub(crate) text: String,
    pub(crate) field: &'static str,
    pub(crate) place: TablePlace,
}

/// A digest for comparisons within this process.
fn digest(value: &impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// The line that has the byte at an offset.
pub(super) fn line_at(text: &str, offset: usize) -> usize {
    1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}

impl OriginFile {
    /// The sources that load from an origin.
    pub(crate) fn sources_of(&self, origin: &Origin) -> &[Arc<Source>] {
        self.sources_by_origin.get(&origin.name).map_or(&[], Vec::as_slice)
    }

    /// The targets of an origin with `capture`: its sources, and then its mappings.
    pub(crate) fn capture_definition(&self, origin: &Origin) -> CaptureDefinition {
        let of_sources = self.sources_of(origin).iter().filter_map(|source| source.target.clone());
        let mappings = self.mappings.iter().filter(|mapping| mapping.origin == origin.name);
        CaptureDefinition::new(of_sources.chain(mappings.map(|mapping| mapping.target.clone())).collect())
    }

    /// The database of each source and mapping, with the place of its table.
    pub(crate) fn databases(&self) -> impl Iterator<Item = (usize, &TablePlace)> {
        let of_sources = self.sources.iter().zip(&self.source_entries).map(|(source, entry)| (source.db, &entry.place));
        of_sources.chain(self.mappings.iter().map(|mapping| (mapping.target.db, &mapping.place)))
    }

    /// The line of a field, or of its table if that has no such field.
    pub(crate) fn line_of(&self, place: &TablePlace, field: &str) -> usize {
        line_at(&self.text, place.fields.get(field).copied().unwrap_or(place.start))
    }

    /// Checks that the sources and mappings use only the first `count` databases.
    pub(crate) fn check_databases(&self, count: usize) -> Result<(), OriginFileError> {
        let Some((db, place)) = self.databases().find(|(db, _)| *db >= count) else { return Ok(()) };
        let problem = OriginFileProblem::Number(db.to_string(), 0..=count.saturating_sub(1) as u64);
        Err(OriginFileError::at(&self.path, self.line_of(place, "database"), "database", problem))
    }

    /// The keys that an earlier version of the file may have loaded differently than this one would.
    pub(crate) fn outdated_since(&self, earlier: &OriginFile) -> BTreeSet<KeyPrefix> {
        let keys_of = |source: &Source| KeyPrefix { db: source.db, prefix: source.pattern.shape() };
        let meanings: BTreeSet<u64> = self.source_entries.iter().map(|entry| entry.meaning).collect();
        let mut outdated = BTreeSet::new();
        let mut earlier_positions = BTreeMap::new();
        for (position, (source, entry)) in earlier.sources.iter().zip(&earlier.source_entries).enumerate() {
            earlier_positions.entry(entry.meaning).or_insert(position);
            if !meanings.contains(&entry.meaning) {
                outdated.insert(keys_of(source));
            }
        }
        // The first matching pattern applies, so a source takes keys from those that it has newly got in front of.
        let mut behind: BTreeMap<usize, &Source> = BTreeMap::new();
        for (source, entry) in self.sources.iter().map(Arc::as_ref).zip(&self.source_entries).rev() {
            let position = earlier_positions.get(&entry.meaning).copied();
            // Capture has not covered what clients have written there so far.
            if position.is_none() && source.target.is_some() {
                outdated.insert(keys_of(source));
            }
            for (_, &overtaken) in behind.range(..position.unwrap_or(usize::MAX)) {
                if may_share_keys(source, overtaken) {
                    let has_longer_prefix = source.prefix().len() > overtaken.prefix().len();
                    outdated.insert(keys_of(if has_longer_prefix { source } else { overtaken }));
                }
            }
            behind.extend(position.map(|position| (position, source)));
        }
        outdated
    }
}

/// Whether a key may match the patterns of both sources.
fn may_share_keys(one: &Source, other: &Source) -> bool {
    let colons = |source: &Source| {
        let is_fixed = (1..=source.part_count()).all(|part| source.pattern.type_of(part) != PartType::Any);
        is_fixed.then(|| source.pattern.texts().map(|text| text.matches(':').count()).sum::<usize>())
    };
    one.db == other.db
        && (one.prefix().starts_with(other.prefix()) || other.prefix().starts_with(one.prefix()))
        && colons(one).zip(colons(other)).is_none_or(|(of_one, of_other)| of_one == of_other)
}

impl Source {
    /// The name of a query, or the pattern with the numbers of its parts.
    pub(crate) fn label(&self) -> String {
        let pattern = || self.pattern.template.render(|text, part| text.push_str(&format!("{{{part}}}")));
        self.query_name.as_ref().map_or_else(|| format!("rule {}", pattern()), |name| format!("query {name}"))
    }
}
