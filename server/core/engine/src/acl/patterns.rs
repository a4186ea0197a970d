//! Patterns for keys and channels.

use crate::access_args::KeyPermissions;
use larder_base::glob;
use std::collections::{BTreeMap, BTreeSet};

/// A glob pattern. The common forms are compared without the general algorithm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern {
    text: Box<[u8]>,
    form: PatternForm,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PatternForm {
    /// No special byte.
    Exact,
    /// A star at the end is the only special byte.
    Prefix,
    Glob,
}

impl Pattern {
    pub fn new(text: &[u8]) -> Pattern {
        let is_plain = |part: &[u8]| !part.iter().any(|byte| b"*?[\\".contains(byte));
        let form = match text {
            text if is_plain(text) => PatternForm::Exact,
            [prefix @ .., b'*'] if is_plain(prefix) => PatternForm::Prefix,
            _ => PatternForm::Glob,
        };
        Pattern { text: text.into(), form }
    }

    pub fn text(&self) -> &[u8] {
        &self.text
    }

    #[inline]
    pub fn matches(&self, name: &[u8]) -> bool {
        match self.form {
            PatternForm::Exact => self.text.len() == name.len() && starts_with(name, &self.text),
            // As in Redis, a star does not match the empty string.
            PatternForm::Prefix => !name.is_empty() && starts_with(name, &self.text[..self.text.len() - 1]),
            PatternForm::Glob => glob::matches(&self.text, name, false),
        }
    }

    /// Whether the pattern matches every name that begins with a prefix.
    pub fn covers_prefix(&self, prefix: &[u8]) -> bool {
        match self.form {
            PatternForm::Exact => false,
            PatternForm::Prefix => prefix.starts_with(&self.text[..self.text.len() - 1]),
            PatternForm::Glob => {
                // A last star that is escaped, or inside an unclosed class, is no wildcard. It rejects one of these bytes.
                let goes_on = |byte: u8| self.matches(&[prefix, &[byte]].concat());
                self.text.ends_with(b"*") && self.matches(prefix) && goes_on(0) && goes_on(b'*')
            }
        }
    }
}

/// Like `starts_with` of slices, but rejects most names without a call of `memcmp`. The patterns of a user tend to differ
/// near their ends, as `shop:cart:*` and `shop:page:*` do.
#[inline]
fn starts_with(name: &[u8], prefix: &[u8]) -> bool {
    name.get(..prefix.len()).is_some_and(|head| head.last_chunk::<4>() == prefix.last_chunk::<4>() && head == prefix)
}

/// A pattern for keys, with what it permits: `~a*`, `%R~a*` or `%W~a*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPattern {
    pub pattern: Pattern,
    pub permissions: KeyPermissions,
}

impl KeyPattern {
    #[inline]
    pub fn permits(&self, key: &[u8], needed: KeyPermissions) -> bool {
        self.permissions.include(needed) && self.pattern.matches(key)
    }

    /// The rule, as in `ACL LIST`.
    pub fn rule(&self) -> Vec<u8> {
        let head: &[u8] = match self.permissions {
            KeyPermissions::READ => b"%R~",
            KeyPermissions::WRITE => b"%W~",
            _ => b"~",
        };
        [head, self.pattern.text()].concat()
    }
}

/// Keeps the first of equal key patterns, with the permissions of all.
pub fn merge_keys(keys: &mut Vec<KeyPattern>) {
    let mut places: BTreeMap<Box<[u8]>, usize> = BTreeMap::new();
    for key in std::mem::take(keys) {
        let place = *places.entry(key.pattern.text.clone()).or_insert(keys.len());
        match keys.get_mut(place) {
            Some(first) => first.permissions = first.permissions.with(key.permissions),
            None => keys.push(key),
        }
    }
}

/// Keeps the first of equal channel patterns.
pub fn merge_channels(channels: &mut Vec<Pattern>) {
    let mut seen = BTreeSet::new();
    channels.retain(|channel| seen.insert(channel.text.clone()));
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_testing::Random;

    #[test]
    fn a_pattern_covers_a_prefix_only_if_it_matches_whatever_follows() {
        for (pattern, prefix, expected) in [
            ("shop:*", "shop:", true),
            ("shop:*", "shop:cart:", true),
            ("*", "", true),
            ("shop:[ab]:*", "shop:a:", true),
            ("*:cache:*", "shop:cache:", true),
            ("shop:*", "shop", false),
            ("shop:*", "", false),
            ("shop:", "shop:", false),
            ("shop:?*", "shop:", false),
            ("shop:*:page", "shop:1:page", false),
            ("shop:*\\*", "shop:*", false),
            ("shop:*[^a*", "shop:b", false),
        ] {
            let covers = Pattern::new(pattern.as_bytes()).covers_prefix(prefix.as_bytes());
            assert_eq!(covers, expected, "{pattern} {prefix}");
        }
    }

    #[test]
    fn common_forms_match_like_globs() {
        let mut random = Random::new(7);
        let mut text = |letters: &[u8]| -> Vec<u8> {
            (0..random.below(5)).map(|_| letters[random.below(letters.len())]).collect()
        };
        for _ in 0..20_000 {
            let (pattern, name) = (text(b"aab*?[]\\"), text(b"aab*"));
            let expected = glob::matches(&pattern, &name, false);
            assert_eq!(Pattern::new(&pattern).matches(&name), expected, "{pattern:?} {name:?}");
            let [pattern, name] = [pattern, name].map(|end| [text(b"aaab"), b"aaa".to_vec(), end].concat());
            let expected = glob::matches(&pattern, &name, false);
            assert_eq!(Pattern::new(&pattern).matches(&name), expected, "{pattern:?} {name:?}");
        }
    }
}
