//! Finds the source of a key or a named query.

use crate::pattern::KeyPattern;
use crate::pattern_index::PatternIndex;
use crate::source::Source;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// Each thread caches an index, and an idle one keeps it after a reload. So the index does not own the sources, which
/// would keep the connections of a removed origin open.
#[derive(Default)]
pub(crate) struct SourceIndex {
    /// The patterns of `sources`, by their positions.
    patterns: PatternIndex,
    sources: Vec<(KeyPattern, Weak<Source>)>,
    named_queries: BTreeMap<Box<[u8]>, Weak<Source>>,
}

impl SourceIndex {
    pub(crate) fn new(sources: &[Arc<Source>]) -> SourceIndex {
        let mut index = SourceIndex::default();
        for (position, source) in sources.iter().enumerate() {
            index.patterns.add(source.db, &source.pattern, position);
            index.sources.push((source.pattern.clone(), Arc::downgrade(source)));
            if let Some(name) = &source.query_name {
                index.named_queries.insert(name.as_bytes().into(), Arc::downgrade(source));
            }
        }
        index
    }

    pub(crate) fn source_of(&self, db: usize, key: &[u8]) -> Option<Arc<Source>> {
        let position = self.patterns.first_match(db, key, &|position| self.sources[position].0.split(key, |_| ()))?;
        self.sources[position].1.upgrade()
    }

    pub(crate) fn named_query(&self, name: &[u8]) -> Option<Arc<Source>> {
        self.named_queries.get(name)?.upgrade()
    }
}
