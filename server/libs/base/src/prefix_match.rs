//! A map from prefixes to values, which finds the prefixes that a key starts with.
//!
//! It is a radix tree (Morrison, "PATRICIA", 1968), so a lookup takes one step for each place in the key where prefixes
//! branch. Clones share their nodes, and a change copies only the nodes on its own path. So a writer can publish a new
//! version after every change, while readers keep the old one.

use std::sync::Arc;

/// Values by prefix. Neither a clone nor a change takes time in proportion to their number.
#[derive(Clone)]
pub struct PrefixMap<V> {
    root: PrefixNode<V>,
    len: usize,
}

/// Except for the root of an empty map, a node has a value or at least two children.
#[derive(Clone)]
struct PrefixNode<V> {
    /// The bytes that follow the one which leads to this node.
    label: Box<[u8]>,
    value: Option<V>,
    /// Sorted by the byte that leads to each.
    children: Vec<(u8, Arc<PrefixNode<V>>)>,
}

impl<V> Default for PrefixMap<V> {
    fn default() -> PrefixMap<V> {
        PrefixMap { root: PrefixNode::empty(), len: 0 }
    }
}

impl<V> PrefixMap<V> {
    /// The number of prefixes.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no prefix.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The value of exactly this prefix.
    pub fn get(&self, prefix: &[u8]) -> Option<&V> {
        self.matches(prefix).find(|(len, _)| *len == prefix.len()).map(|(_, value)| value)
    }

    /// The value of the longest prefix that a key starts with.
    #[inline]
    pub fn longest_match(&self, key: &[u8]) -> Option<&V> {
        let mut longest = None;
        let mut next = Some((&self.root, key));
        while let Some((node, text)) = next
            && let Some(rest) = node.strip_label(text)
        {
            longest = node.value.as_ref().or(longest);
            next = node.child_for(rest);
        }
        longest
    }

    /// The length and the value of each prefix that a key starts with, the shortest first.
    #[inline]
    pub fn matches(&self, key: &[u8]) -> impl Iterator<Item = (usize, &V)> {
        let mut next = Some((&self.root, key));
        std::iter::from_fn(move || {
            loop {
                let (node, text) = next.take()?;
                let rest = node.strip_label(text)?;
                next = node.child_for(rest);
                if let Some(value) = &node.value {
                    return Some((key.len() - rest.len(), value));
                }
            }
        })
    }

    /// All values, sorted by prefix.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        let mut stack = vec![&self.root];
        std::iter::from_fn(move || {
            loop {
                let node = stack.pop()?;
                stack.extend(node.children.iter().rev().map(|(_, child)| &**child));
                if let Some(value) = &node.value {
                    return Some(value);
                }
            }
        })
    }
}

impl<V: Clone> PrefixMap<V> {
    /// Sets the value of a prefix, and returns the one that it had.
    pub fn insert(&mut self, prefix: &[u8], value: V) -> Option<V> {
        let old = self.root.insert(prefix, value);
        self.len += usize::from(old.is_none());
        old
    }

    /// Removes a prefix, and returns its value.
    pub fn remove(&mut self, prefix: &[u8]) -> Option<V> {
        let old = self.root.remove(prefix);
        self.len -= usize::from(old.is_some());
        old
    }
}

impl<V> PrefixNode<V> {
    fn empty() -> PrefixNode<V> {
        PrefixNode { label: Box::default(), value: None, children: Vec::new() }
    }

    fn is_empty(&self) -> bool {
        self.value.is_none() && self.children.is_empty()
    }

    /// The text after the label, if it starts with that.
    #[inline]
    fn strip_label<'k>(&self, text: &'k [u8]) -> Option<&'k [u8]> {
        // Where prefixes are dense, most labels are empty. They need no call of `memcmp`.
        if self.label.is_empty() { Some(text) } else { text.strip_prefix(&*self.label) }
    }

    /// The child for the first byte of a text, and the other bytes.
    #[inline]
    fn child_for<'k>(&self, text: &'k [u8]) -> Option<(&PrefixNode<V>, &'k [u8])> {
        let (byte, rest) = text.split_first()?;
        let at = self.position_of(*byte).ok()?;
        Some((&*self.children[at].1, rest))
    }

    #[inline]
    fn position_of(&self, byte: u8) -> Result<usize, usize> {
        self.children.binary_search_by_key(&byte, |child| child.0)
    }
}

impl<V: Clone> PrefixNode<V> {
    fn insert(&mut self, prefix: &[u8], value: V) -> Option<V> {
        if self.is_empty() {
            self.label = prefix.into();
        }
        let common = self.label.iter().zip(prefix).take_while(|(own, other)| own == other).count();
        if let Some(&byte) = self.label.get(common) {
            let label = self.label[common + 1..].into();
            let lower = PrefixNode { label, value: self.value.take(), children: std::mem::take(&mut self.children) };
            self.children.push((byte, Arc::new(lower)));
            self.label = prefix[..common].into();
        }
        let Some((&byte, rest)) = prefix[common..].split_first() else { return self.value.replace(value) };
        let at = match self.position_of(byte) {
            Ok(at) => at,
            Err(at) => {
                self.children.insert(at, (byte, Arc::new(PrefixNode::empty())));
                at
            }
        };
        Arc::make_mut(&mut self.children[at].1).insert(rest, value)
    }

    fn remove(&mut self, prefix: &[u8]) -> Option<V> {
        let removed = match self.strip_label(prefix)?.split_first() {
            None => self.value.take(),
            Some((&byte, rest)) => {
                let at = self.position_of(byte).ok()?;
                let child = Arc::make_mut(&mut self.children[at].1);
                let removed = child.remove(rest);
                if child.is_empty() {
                    self.children.remove(at);
                }
                removed
            }
        };
        if self.value.is_none() && self.children.len() == 1 {
            let (byte, child) = self.children.remove(0);
            let child = Arc::unwrap_or_clone(child);
            let label = [&self.label[..], &[byte][..], &child.label[..]].concat().into();
            *self = PrefixNode { label, value: child.value, children: child.children };
        }
        removed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;
    use std::rc::Rc;

    #[test]
    fn the_longest_prefix_is_found() {
        let mut prefixes = PrefixMap::<&str>::default();
        assert_eq!(prefixes.longest_match(b"any"), None);
        for prefix in ["hot:", "hot:user:", "h", "page", "pages:1"] {
            prefixes.insert(prefix.as_bytes(), prefix);
        }
        for (key, prefix) in [
            ("hot:1", Some("hot:")),
            ("hot:user:1", Some("hot:user:")),
            ("hot:user", Some("hot:")),
            ("h", Some("h")),
            ("hotel", Some("h")),
            ("pages:2", Some("page")),
            ("pages:12", Some("pages:1")),
            ("pag", None),
            ("", None),
            ("x", None),
        ] {
            assert_eq!(prefixes.longest_match(key.as_bytes()).copied(), prefix, "{key}");
        }
        prefixes.insert(b"", "");
        assert_eq!(prefixes.longest_match(b"any"), Some(&""), "the empty prefix is that of all keys");
    }

    #[test]
    fn a_changed_clone_shares_nearly_all_values() {
        let value = Rc::new(());
        let mut prefixes = PrefixMap::<Rc<()>>::default();
        for number in 0..10_000 {
            prefixes.insert(format!("r{number}").as_bytes(), value.clone());
        }
        let mut next = prefixes.clone();
        next.insert(b"r1234:", value.clone());
        next.remove(b"r9876");
        assert!(Rc::strong_count(&value) < 10_020);
    }

    proptest! {
        #[test]
        fn all_versions_match_a_linear_search(
            changes in prop::collection::vec(("[ab:]{0,5}", prop::option::of(any::<u8>())), 0..80),
            keys in prop::collection::vec("[ab:]{0,7}", 1..10),
        ) {
            let mut map = PrefixMap::<u8>::default();
            let mut model = BTreeMap::<String, u8>::new();
            let mut versions = Vec::new();
            for (prefix, value) in changes {
                let (old, expected) = match value {
                    Some(value) => (map.insert(prefix.as_bytes(), value), model.insert(prefix, value)),
                    None => (map.remove(prefix.as_bytes()), model.remove(&prefix)),
                };
                prop_assert_eq!(old, expected);
                versions.push((map.clone(), model.clone()));
            }
            for (map, model) in &versions {
                prop_assert_eq!(map.len(), model.len());
                prop_assert!(map.values().eq(model.values()));
                for key in &keys {
                    let matching = model.iter().filter(|(prefix, _)| key.starts_with(prefix.as_str()));
                    let matching: Vec<(usize, &u8)> = matching.map(|(prefix, value)| (prefix.len(), value)).collect();
                    prop_assert_eq!(map.get(key.as_bytes()), model.get(key));
                    prop_assert_eq!(map.longest_match(key.as_bytes()), matching.last().map(|found| found.1));
                    prop_assert_eq!(map.matches(key.as_bytes()).collect::<Vec<_>>(), matching);
                }
            }
        }
    }
}
