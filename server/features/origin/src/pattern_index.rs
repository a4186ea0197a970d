//! Finds the few patterns that a key may match, without a look at the others.
//!
//! The fixed texts of a pattern are its path in a tree: `user:{id}:page:{n}` is below `user:` and then `:page:`. A key
//! leads to the children of the root that it starts with, and from there to each child whose text occurs in the rest of
//! the key.

use crate::pattern::KeyPattern;
use larder_base::prefix_match::PrefixMap;
use std::collections::BTreeMap;

/// Numbered patterns of several databases.
#[derive(Default)]
pub(crate) struct PatternIndex {
    /// The position of each database's root in `nodes`.
    roots: BTreeMap<usize, usize>,
    nodes: Vec<IndexNode>,
}

#[derive(Default)]
struct IndexNode {
    /// The positions of the children, by their text.
    children: PrefixMap<usize>,
    /// The patterns whose last text leads here.
    patterns: Vec<usize>,
}

impl PatternIndex {
    pub(crate) fn add(&mut self, db: usize, pattern: &KeyPattern, number: usize) {
        let mut node = *self.roots.entry(db).or_insert(self.nodes.len());
        self.create(node);
        for text in pattern.texts() {
            let child = self.nodes[node].children.get(text.as_bytes()).copied().unwrap_or(self.nodes.len());
            self.create(child);
            self.nodes[node].children.insert(text.as_bytes(), child);
            node = child;
        }
        self.nodes[node].patterns.push(number);
    }

    /// Creates the node at a position, unless it exists.
    fn create(&mut self, node: usize) {
        if node == self.nodes.len() {
            self.nodes.push(IndexNode::default());
        }
    }

    /// The lowest number for which `is_match` holds. It is only asked about patterns whose texts the key contains.
    pub(crate) fn first_match(&self, db: usize, key: &[u8], is_match: &dyn Fn(usize) -> bool) -> Option<usize> {
        let root = &self.nodes[*self.roots.get(&db)?];
        root.children.matches(key).filter_map(|(len, child)| self.first_below(*child, &key[len..], is_match)).min()
    }

    fn first_below(&self, node: usize, rest: &[u8], is_match: &dyn Fn(usize) -> bool) -> Option<usize> {
        let IndexNode { children, patterns } = &self.nodes[node];
        let mut first = patterns.iter().copied().find(|number| is_match(*number));
        if children.is_empty() {
            return first;
        }
        // A part ends where the text after it first occurs, so later occurrences lead to nothing new.
        let mut visited = Vec::new();
        for start in 0..rest.len() {
            for (len, child) in children.matches(&rest[start..]) {
                if !visited.contains(child) {
                    visited.push(*child);
                    first = first.into_iter().chain(self.first_below(*child, &rest[start + len..], is_match)).min();
                }
            }
        }
        first
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// All concatenations of up to `len` pieces.
    fn words(pieces: &[&str], len: usize) -> Vec<String> {
        let mut all = vec![String::new()];
        if len > 0 {
            for shorter in words(pieces, len - 1) {
                all.extend(pieces.iter().map(|piece| format!("{shorter}{piece}")));
            }
        }
        all
    }

    #[test]
    fn results_match_a_linear_search() {
        let texts = words(&["a", ":", "{x}", "{y:any}"], 5);
        let patterns: Vec<KeyPattern> = texts.iter().rev().filter_map(|text| KeyPattern::parse(text).ok()).collect();
        let mut index = PatternIndex::default();
        for (number, pattern) in patterns.iter().enumerate() {
            index.add(number % 7, pattern, number);
        }
        for key in words(&["a", ":", "b"], 5) {
            let is_match = |number: usize| patterns[number].split(key.as_bytes(), |_| ());
            for db in 0..8 {
                let expected = (0..patterns.len()).find(|number| number % 7 == db && is_match(*number));
                assert_eq!(index.first_match(db, key.as_bytes(), &is_match), expected, "{key} in {db}");
            }
        }
    }

    #[test]
    fn a_key_is_compared_with_few_of_many_patterns() {
        for (form, key) in [("p@:{id}", "p7:1"), ("p:{id}:@.", "p:1:7."), ("p:{id}:x:{a}:@:{b}", "p:1:x:a:7:b")] {
            let mut index = PatternIndex::default();
            for number in 0..1000_usize {
                index.add(0, &KeyPattern::parse(&form.replace('@', &number.to_string())).unwrap(), number);
            }
            let compared = Cell::new(0);
            let count = |_: usize| {
                compared.set(compared.get() + 1);
                true
            };
            assert_eq!(index.first_match(0, b"other:1", &count), None);
            assert_eq!(index.first_match(0, key.as_bytes(), &count), Some(7));
            assert_eq!(compared.get(), 1, "{form}");
        }
    }
}
