//! Tells keys apart by the users who have access to them.

use super::Users;
use super::patterns::KeyPattern;
use larder_base::hash;
use std::collections::BTreeMap;

/// The key patterns of all users at one moment.
#[derive(Default)]
pub struct KeyAudiences {
    /// The [generation](Users::generation) of the users, `None` before the first update.
    generation: Option<u64>,
    /// By the hash of their text.
    patterns: BTreeMap<u64, KeyPattern>,
}

impl KeyAudiences {
    /// Follows the changes of users.
    pub fn update(&mut self, users: &Users) {
        let generation = Some(users.generation());
        if std::mem::replace(&mut self.generation, generation) == generation {
            return;
        }
        let all = users.all();
        let patterns = all.iter().flat_map(|user| &user.selectors).flat_map(|selector| selector.key_patterns());
        self.patterns = patterns.map(|pattern| (hash::of(&pattern.rule()), pattern.clone())).collect();
    }

    /// A number that two keys share only if they match the same patterns. Within a database, a user then has access to
    /// both or to neither.
    pub fn of(&self, key: &[u8]) -> u64 {
        let matching = self.patterns.iter().filter(|(_, it)| it.pattern.matches(key));
        matching.fold(0, |audience, (hash, _)| audience ^ hash)
    }
}
