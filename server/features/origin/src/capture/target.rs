//! The rules and mappings of a capturing origin, and the changes to their keys that a selection of the plan stands for.
//!
//! "All keys" of a mapping are those with its [shape](key_shape), whose holes follow from the types of its columns. Only the
//! reader has the catalog, so the other nodes learn them from its report. Until then, only integers and UUIDs count: a
//! session that is removed cannot be loaded again, and the end of the gap removes the rest before any sync succeeds.

use crate::feed::{CaptureReport, DependentReport};
use crate::host::Change;
use crate::pattern::{KeyPattern, PartType, Template};
use crate::source::{KEY_MAX, render_key};
use larder_base::key_shape::{self, Hole};
use larder_capture::{Affected, Dependent, PartKind, part_tags};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::{Arc, Once};

/// The bits of an id, which is in the tags of each key.
const ID_BITS: u32 = 40;
/// What precedes the id in those tags.
const TAG_START: &str = "capture:";

/// How the keys of a target are named.
pub(crate) enum TargetKeys {
    /// A rule or a named query. `refreshes` stands for `on-change = "refresh"`.
    Loaded { pattern: KeyPattern, is_named_query: bool, refreshes: bool },
    /// A key pattern of a mapping. Its holes count the placeholders from 0.
    Mapped(Template),
    /// A tag of a mapping, in the same form.
    Tagged(Template),
}

/// A dependent of the plan, with its keys.
pub(crate) struct Target {
    /// A digest of the keys and of what they depend on. It is the same on all nodes.
    pub(crate) id: String,
    pub(crate) db: usize,
    pub(crate) dependent: Dependent,
    pub(crate) keys: TargetKeys,
    /// The types that the placeholders of a mapping name. They override those of the columns.
    pub(crate) declared: Vec<Option<PartType>>,
    /// What the columns of those placeholders may hold. Empty until the reader has reported.
    holes: Mutex<Vec<Hole>>,
    misfit_warning: Once,
    #[cfg(feature = "sql")]
    pub(crate) recording: crate::sql::Recording,
}

impl PartType {
    pub(crate) fn kind(self) -> PartKind {
        match self {
            PartType::Int => PartKind::Integer,
            PartType::Uuid => PartKind::Uuid,
            PartType::Text | PartType::Any => PartKind::Text,
        }
    }
}

impl Target {
    pub(crate) fn new(origin: &str, db: usize, dependent: Dependent, keys: TargetKeys) -> Target {
        let (kind, template) = match &keys {
            TargetKeys::Loaded { pattern, is_named_query: true, .. } => ("query", &pattern.template),
            TargetKeys::Loaded { pattern, .. } => ("rule", &pattern.template),
            TargetKeys::Mapped(template) => ("keys", template),
            TargetKeys::Tagged(template) => ("tags", template),
        };
        let mut facts =
            vec![origin.to_owned(), db.to_string(), kind.to_owned(), template.render(|it, _| it.push('\t'))];
        if let TargetKeys::Loaded { pattern, .. } = &keys {
            facts.extend((1..=pattern.part_count()).map(|part| (pattern.type_of(part) as u8).to_string()));
        }
        facts.extend(match &dependent {
            Dependent::Query(it) => {
                let tables = if it.has_pure_calls { "[]".to_owned() } else { it.tables.join("\t") };
                [it.sql.clone(), it.bulk.clone().unwrap_or_default(), tables]
            }
            Dependent::Mapping(it) => [it.table.clone(), it.columns.join("\t"), it.placeholders.join("\t")],
        });
        let digest = larder_base::digest::of(facts.join("\0").as_bytes());
        Target {
            id: format!("{:010x}", digest >> (u64::BITS - ID_BITS)),
            db,
            dependent,
            keys,
            declared: Vec::new(),
            holes: Mutex::default(),
            misfit_warning: Once::new(),
            #[cfg(feature = "sql")]
            recording: crate::sql::Recording::default(),
        }
    }

    /// The text that names the target in the log.
    pub(crate) fn label(&self) -> String {
        let (TargetKeys::Loaded { pattern: KeyPattern { template, .. }, .. }
        | TargetKeys::Mapped(template)
        | TargetKeys::Tagged(template)) = &self.keys;
        template.render(|text, _| text.push('*'))
    }

    /// Takes the types of a mapping's columns. The known ones stay if its table is gone. Returns whether they differ.
    pub(crate) fn learn(&self, report: &DependentReport) -> bool {
        let mut holes = self.holes.lock();
        let before = holes.clone();
        if report.holes.len() == self.declared.len() {
            holes.clone_from(&report.holes);
        } else if holes.is_empty() && report.problem.is_none() {
            // SQLite lacks the table.
            *holes = vec![Hole::Text; self.declared.len()];
        }
        *holes != before
    }

    /// The shape of a mapping's keys or tags.
    fn shape(&self, template: &Template) -> String {
        let holes = self.holes.lock();
        template.render(|text, at| {
            let hole = self.declared[at].map(PartType::hole).or(holes.get(at).copied());
            hole.unwrap_or(Hole::IntegerOrUuid).push_to(text);
        })
    }

    /// Whether a mapping can produce a key or a tag.
    pub(crate) fn produces(&self, template: &Template, name: &str) -> bool {
        key_shape::covers(self.shape(template).as_bytes(), name.as_bytes())
    }

    /// The key or tag of a mapping for one row.
    fn fill(&self, template: &Template, parts: &[String]) -> String {
        let name = template.render(|text, at| text.push_str(&parts[at]));
        if parts.iter().any(|part| part.contains(':')) && !self.produces(template, &name) {
            let text =
                "a column has a colon, so a TRUNCATE or a gap would miss its key; write {column:any} in the mapping";
            self.misfit_warning.call_once(|| tracing::warn!(keys = self.label(), "{text}"));
        }
        name
    }

    /// The tag of all keys of a rule.
    fn tag(&self) -> String {
        format!("{TAG_START}{}", self.id)
    }

    /// The tag that [`Affected::Tag`] stands for.
    pub(crate) fn tag_with(&self, suffix: &str) -> String {
        format!("{TAG_START}{}:{suffix}", self.id)
    }

    /// The tags of a key of a rule. `parts` do not include the whole key.
    pub(crate) fn tags_of(&self, parts: &[String]) -> Vec<String> {
        let Dependent::Query(query) = &self.dependent else { return Vec::new() };
        let typed: Vec<_> = query.parts.iter().zip(parts).map(|((_, kind), text)| (*kind, text.as_str())).collect();
        part_tags(&typed).iter().map(|suffix| self.tag_with(suffix)).chain([self.tag()]).collect()
    }

    /// Adds the changes for a selection. `names_new_keys` says that a tag brings no keys that the database did not have.
    pub(crate) fn add_changes(&self, affected: &Affected, names_new_keys: bool, changes: &mut Vec<(usize, Change)>) {
        let (affected, exemption) = match affected {
            Affected::Unless(inner, exemption) => (&**inner, Some(Arc::new(exemption.clone()))),
            _ => (affected, None),
        };
        let mut add = |change: Change| {
            let is_admission = matches!(change, Change::Admit(_) | Change::AdmitPrefix(_));
            changes.push(match &exemption {
                Some(exemption) if !is_admission => (self.db, Change::Unless(Box::new(change), exemption.clone())),
                _ => (self.db, change),
            });
        };
        match (&self.keys, affected) {
            (TargetKeys::Loaded { pattern, is_named_query, refreshes }, Affected::Key { parts, may_be_new }) => {
                let Some(key) = loaded_key(pattern, *is_named_query, parts) else { return };
                if *may_be_new {
                    add(Change::Admit(key.clone()));
                }
                add(if *refreshes { Change::Refresh(key) } else { Change::Invalidate(key) });
            }
            (TargetKeys::Loaded { pattern, refreshes, .. }, _) => {
                let (tag, may_bring_keys) = match affected {
                    Affected::Tag(suffix) => (self.tag_with(suffix), !names_new_keys),
                    _ => (self.tag(), true),
                };
                if may_bring_keys {
                    add(Change::AdmitPrefix(pattern.prefix().to_owned()));
                }
                add(if *refreshes { Change::ReloadTag(tag) } else { Change::InvalidateTag(tag) });
            }
            (TargetKeys::Mapped(template), Affected::Key { parts, may_be_new }) => {
                let key = self.fill(template, parts);
                if *may_be_new {
                    add(Change::Admit(key.clone()));
                }
                add(Change::Invalidate(key));
            }
            (TargetKeys::Mapped(template), _) => match template.holes.first() {
                Some((prefix, _)) => {
                    add(Change::AdmitPrefix(prefix.clone()));
                    add(Change::InvalidatePrefix(self.shape(template)));
                }
                None => {
                    add(Change::Admit(template.end.clone()));
                    add(Change::Invalidate(template.end.clone()));
                }
            },
            (TargetKeys::Tagged(template), Affected::Key { parts, .. }) => {
                add(Change::InvalidateTag(self.fill(template, parts)));
            }
            (TargetKeys::Tagged(template), _) => add(match template.holes.first() {
                Some(_) => Change::InvalidateTagPrefix(self.shape(template)),
                None => Change::InvalidateTag(template.end.clone()),
            }),
        }
    }

    /// Adds the changes for all keys.
    pub(crate) fn add_all(&self, changes: &mut Vec<(usize, Change)>) {
        self.add_changes(&Affected::All, false, changes);
    }

    /// Adds what missed changes call for, apart from the values that the node loads itself.
    pub(crate) fn add_gap_changes(&self, changes: &mut Vec<(usize, Change)>) {
        match &self.keys {
            TargetKeys::Loaded { pattern, .. } => {
                changes.push((self.db, Change::AdmitPrefix(pattern.prefix().to_owned())));
            }
            TargetKeys::Mapped(_) | TargetKeys::Tagged(_) => self.add_all(changes),
        }
    }

    /// The change for a rule that the reader follows no longer, while other nodes may still have its keys.
    pub(crate) fn removal(&self) -> Option<(usize, Change)> {
        matches!(self.keys, TargetKeys::Loaded { .. }).then(|| (self.db, Change::InvalidateTag(self.tag())))
    }
}

/// The key of a rule with these parts. `None` if the pattern cannot have them, since the text may be another rule's key.
fn loaded_key(pattern: &KeyPattern, is_named_query: bool, parts: &[String]) -> Option<String> {
    let fits = |(at, part): (usize, &String)| pattern.type_of(at + 1).accepts(part);
    if parts.len() != pattern.part_count() || !parts.iter().enumerate().all(fits) {
        return None;
    }
    let key = render_key(pattern, is_named_query, parts);
    (key.len() <= KEY_MAX && pattern.split(key.as_bytes(), |_| ())).then_some(key)
}

/// The targets of an origin in one version of the file.
#[derive(Default)]
pub(crate) struct CaptureDefinition {
    /// In the order of the plan's dependents.
    pub(crate) targets: Vec<Arc<Target>>,
    /// A digest of their ids, in any order.
    pub(crate) digest: u64,
}

impl CaptureDefinition {
    pub(crate) fn new(targets: Vec<Arc<Target>>) -> CaptureDefinition {
        let ids: BTreeSet<&[u8]> = targets.iter().map(|target| target.id.as_bytes()).collect();
        let digest = larder_base::digest::of_parts(ids);
        CaptureDefinition { targets, digest }
    }

    /// Takes over what the same mappings have learned in an earlier version of the file.
    pub(crate) fn inherit(&self, earlier: &CaptureDefinition) {
        for target in self.targets.iter().filter(|target| !target.declared.is_empty()) {
            if let Some(same) = earlier.targets.iter().find(|it| it.id == target.id) {
                let holes = same.holes.lock().clone();
                *target.holes.lock() = holes;
            }
        }
    }

    /// Lets all mappings take the types of their columns.
    pub(crate) fn learn(&self, report: &CaptureReport) {
        for target in &self.targets {
            report.dependents.get(&target.id).inspect(|found| _ = target.learn(found));
        }
    }

    /// Replaces each plain prefix from the reader, which may not know the types of a mapping's columns yet, by the shapes of the mappings that begin with it.
    pub(crate) fn narrow(&self, received: &[(usize, Change)]) -> Vec<(usize, Change)> {
        let mut changes = Vec::with_capacity(received.len());
        for (db, change) in received {
            let is_wide = matches!(change, Change::InvalidatePrefix(_) | Change::InvalidateTagPrefix(_));
            if !is_wide || key_shape::has_holes(change.name().as_bytes()) {
                changes.push((*db, change.clone()));
                continue;
            }
            for target in self.targets.iter().filter(|target| target.db == *db) {
                if let (TargetKeys::Mapped(template), Change::InvalidatePrefix(prefix))
                | (TargetKeys::Tagged(template), Change::InvalidateTagPrefix(prefix)) = (&target.keys, change)
                    && template.holes.first().is_some_and(|(start, _)| start == prefix)
                {
                    target.add_all(&mut changes);
                }
            }
        }
        changes
    }

    pub(crate) fn dependents(&self) -> Vec<Dependent> {
        self.targets.iter().map(|target| target.dependent.clone()).collect()
    }
}
