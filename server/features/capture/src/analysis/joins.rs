//! Narrows the occurrences that no part of the key is bound to, by the values of those that are narrowed already.
//!
//! Once only some rows of an occurrence matter, each of its columns is bound to the values that it has in them. The edges of
//! the graph carry that to further occurrences, as they do for parts.

use super::{Analyzer, Join, TableRead};
use crate::catalog::Equality;
use std::collections::{BTreeSet, VecDeque};

/// The most joins between an occurrence and one that is bound to a part.
const JOINS_MAX: usize = 6;

impl Analyzer<'_> {
    pub(super) fn follow_joins(&mut self) {
        let reads = self.found.reads.iter().enumerate();
        let mut open: Vec<_> = reads.filter(|(_, read)| !read.bindings.is_empty()).map(|(at, _)| (at, 0)).collect();
        open.sort_by_key(|(at, _)| std::cmp::Reverse(self.found.reads[*at].bindings.len()));
        let mut open = VecDeque::from(open);
        while let Some((source, depth)) = open.pop_front() {
            if depth >= JOINS_MAX || self.found.reads[source].is_private {
                continue;
            }
            let mut joins = self.joins_from(source);
            joins.retain(|(_, join)| join.equality != Equality::Unknown);
            // The log has the old values of the identity.
            joins.sort_by_key(|(read, join)| {
                let relation = self.catalog.relations.get(&self.found.reads[*read].table);
                !relation.is_some_and(|it| it.columns.iter().any(|it| it.name == join.column && it.is_in_identity))
            });
            for (at, join) in joins {
                let read = &mut self.found.reads[at];
                if read.bindings.is_empty() && read.join.is_none() {
                    read.join = Some(Box::new(join));
                    open.push_back((at, depth + 1));
                }
            }
        }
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
