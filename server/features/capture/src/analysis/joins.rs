//! Narrows occurrences by the values of those that are narrowed already.
//!
//! Once only some rows of an occurrence matter, each of its columns is bound to the values that it has in them. The edges of
//! the graph carry that to further occurrences, as they do for parts.
//!
//! An occurrence with bindings of its own follows a join if that selects fewer rows. With `users.tenant = {tenant}`, a key
//! would otherwise depend on all users of its tenant.

use super::{Analyzer, Join, TableRead};
use crate::catalog::Equality;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The most joins between an occurrence and one that is bound to a part.
const JOINS_MAX: usize = 6;

/// An occurrence whose joins are still to be followed.
struct OpenRead {
    at: usize,
    /// The number of joins that lead to it.
    depth: usize,
    /// The parts that narrow it, and whether a page does.
    parts: BTreeSet<usize>,
    is_paged: bool,
}

fn parts_of(read: &TableRead) -> BTreeSet<usize> {
    read.bindings.iter().map(|binding| binding.part).collect()
}

impl Analyzer<'_> {
    pub(super) fn follow_joins(&mut self) {
        let mut open = Vec::new();
        for (at, read) in self.found.reads.iter().enumerate() {
            if !read.bindings.is_empty() || read.page.is_some() {
                open.push(OpenRead { at, depth: 0, parts: parts_of(read), is_paged: read.page.is_some() });
            }
        }
        open.sort_by_key(|it| Reverse(self.found.reads[it.at].bindings.len()));
        // What others follow gets no join afterwards, so there is no cycle.
        let mut settled = BTreeSet::new();
        // The narrowest one is next.
        while let Some(next) = (0..open.len()).min_by_key(|at| Reverse((open[*at].parts.len(), open[*at].is_paged))) {
            let source = open.remove(next);
            if !settled.insert(source.at) || source.depth >= JOINS_MAX || self.found.reads[source.at].is_private {
                continue;
            }
            let mut joins = self.joins_from(source.at);
            joins.retain(|(at, join)| join.equality != Equality::Unknown && !settled.contains(at));
            // The log has the old values of the identity, and the key selects the fewest rows.
            joins.sort_by_key(|(read, join)| {
                let relation = self.catalog.relations.get(&self.found.reads[*read].table);
                let column = relation.and_then(|it| it.columns.iter().find(|it| it.name == join.column));
                Reverse(column.map(|it| (it.is_in_identity, it.is_in_key)))
            });
            for (at, join) in joins {
                let read = &self.found.reads[at];
                if read.join.is_none() && (read.bindings.is_empty() || self.narrows_further(read, &join, &source)) {
                    let is_paged = source.is_paged || read.page.is_some();
                    open.push(OpenRead { at, depth: source.depth + 1, parts: source.parts.clone(), is_paged });
                    self.found.reads[at].join = Some(Box::new(join));
                }
            }
        }
    }

    /// Whether a join selects fewer rows of an occurrence than its bindings do, as far as the schema tells.
    fn narrows_further(&self, read: &TableRead, join: &Join, source: &OpenRead) -> bool {
        let relations = &self.catalog.relations;
        let is_id = |read: &TableRead, column: &str| {
            relations.get(&read.table).and_then(|it| it.key().next_back()).is_some_and(|it| it.name == column)
        };
        let parts = parts_of(read);
        parts.is_subset(&source.parts)
            && (parts != source.parts || source.is_paged)
            && !read.binds(&join.column)
            && !relations.get(&read.table).is_some_and(|relation| read.binds_key(relation))
            && (is_id(read, &join.column) || is_id(&join.source, &join.source_column))
    }

    /// The occurrences with a column that is bound if one of the source's is.
    fn joins_from(&self, source: usize) -> Vec<(usize, Join)> {
        let rows = TableRead { columns: None, ..self.found.reads[source].clone() };
        let mut joins = Vec::new();
        for start in &self.nodes {
            let Some((_, source_column)) = start.column.as_ref().filter(|(read, _)| *read == source) else { continue };
            let mut open = vec![start];
            let mut seen = BTreeSet::new();
            while let Some(node) = open.pop() {
                for at in node.followers.iter().chain(&node.collated_followers) {
                    let follower = &self.nodes[*at];
                    if let Some((read, column)) = &follower.column {
                        let equality = start.equality.max(follower.equality);
                        let source = rows.clone();
                        joins.push((
                            *read,
                            Join { column: column.clone(), equality, source, source_column: source_column.clone() },
                        ));
                    } else if node.followers.contains(at) && seen.insert(*at) {
                        open.push(follower);
                    }
                }
            }
        }
        joins
    }
}
