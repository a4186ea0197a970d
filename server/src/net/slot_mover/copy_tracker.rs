//! Decides which commands of the replication stream to replay at the new owner of slots, while their keys are
//! copied.
//!
//! Keys are copied one by one, each with its state at some offset of the stream. Clients continue to write
//! meanwhile.
//!
//! * A command on one key is replayed if the key was copied before the command, or was created after the
//!   copying started. It is skipped if the copy includes its effect, or if the key has not been copied yet.
//! * A command on several keys might find only some of them at the target, and some may stay at this node. It is
//!   skipped, and its keys are copied again.
//! * Large keys would be copied again without end that way. So a command on a large key and others is replayed if the
//!   target has all of them as they were before it. Otherwise the keys are **linked**: from then on they are copied at
//!   the same offset, and count as large.
//!
//! So each key ends up as its last copy plus all later commands.
//!
//! Keys are copied in **rounds**. A key that has to be copied again waits for the next round, so each round ends however
//! fast clients write.

use std::collections::{HashMap, HashSet};

/// What to do with a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplayDecision {
    /// The command does not matter, or the copy includes its effect.
    Skip,
    /// The new owner has to run it.
    Replay,
}

/// A key of a database.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DbKey {
    pub db: usize,
    pub name: Vec<u8>,
}

/// The state of the keys in moving slots.
#[derive(Debug, Default)]
pub struct CopyTracker {
    /// Keys that have to be copied, some of them again.
    waiting: HashSet<DbKey>,
    /// Those of this round, in order. It may also contain keys that were copied since.
    order: Vec<DbKey>,
    /// Like `order`, for the next round.
    next_round: Vec<DbKey>,
    /// Whether all keys have been copied once. Before that, a skipped command is no reason to link its keys.
    is_linking: bool,
    /// The large keys, each with the keys that are linked to it.
    links: HashMap<DbKey, HashSet<DbKey>>,
    /// Copied keys with the stream offset of their copy, as long as the stream has not been read up to there.
    copied: HashMap<DbKey, u64>,
}

impl CopyTracker {
    /// Adds keys that have to be copied in the next round.
    pub fn enqueue(&mut self, keys: impl IntoIterator<Item = DbKey>) {
        for key in keys {
            if self.waiting.insert(key.clone()) {
                self.next_round.push(key);
            }
        }
    }

    /// Starts a round of all keys that are waiting. Returns their number.
    pub fn start_round(&mut self) -> usize {
        self.order.append(&mut self.next_round);
        self.waiting.len()
    }

    /// The next key of the round. The caller then has to call [`CopyTracker::copied`], unless the move fails.
    pub fn next(&mut self) -> Option<DbKey> {
        loop {
            let key = self.order.pop()?;
            self.is_linking |= self.order.is_empty();
            if self.waiting.remove(&key) {
                return Some(key);
            }
        }
    }

    /// A key from [`CopyTracker::next`], and all keys that are linked to it. They have to be copied at the same moment.
    pub fn take_linked(&mut self, key: DbKey) -> Vec<DbKey> {
        if !self.links.contains_key(&key) {
            return vec![key];
        }
        let mut found = HashSet::new();
        let mut unvisited = vec![&key];
        while let Some(key) = unvisited.pop() {
            if found.insert(key) {
                self.waiting.remove(key);
                unvisited.extend(self.links.get(key).into_iter().flatten());
            }
        }
        found.into_iter().cloned().collect()
    }

    /// Records that a key is too large to be copied again and again.
    pub fn mark_large(&mut self, key: &DbKey) {
        self.links.entry(key.clone()).or_default();
    }

    /// Whether a key has to be copied.
    pub fn is_waiting(&self, key: &DbKey) -> bool {
        self.waiting.contains(key)
    }

    /// Records that a key was copied. The copy includes exactly the commands before this offset.
    pub fn copied(&mut self, key: DbKey, offset: u64) {
        self.copied.insert(key, offset);
    }

    /// Whether all keys of the round have been taken.
    pub fn is_round_over(&self) -> bool {
        self.order.is_empty()
    }

    /// Handles the next command of the stream. `keys` are those of its keys that are in moving slots. `has_others` says
    /// whether it has more, or they are in different slots.
    pub fn decide(&mut self, offset: u64, keys: &[DbKey], has_others: bool) -> ReplayDecision {
        match keys {
            [] => ReplayDecision::Skip,
            [key] if !has_others => {
                let is_in_copy = self.copied.get(key).is_some_and(|copied| offset < *copied);
                if is_in_copy || self.waiting.contains(key) { ReplayDecision::Skip } else { ReplayDecision::Replay }
            }
            several => {
                let is_in_copy = |key: &&DbKey| self.copied.get(*key).is_some_and(|copied| offset < *copied);
                let again: Vec<DbKey> = several.iter().filter(|key| !is_in_copy(key)).cloned().collect();
                if !has_others && several.iter().any(|key| self.links.contains_key(key)) {
                    if again.len() == several.len() && !several.iter().any(|key| self.is_waiting(key)) {
                        return ReplayDecision::Replay;
                    }
                    if self.is_linking && !again.is_empty() {
                        self.link(several);
                    }
                }
                self.enqueue(again);
                ReplayDecision::Skip
            }
        }
    }

    fn link(&mut self, keys: &[DbKey]) {
        for (one, other) in keys.iter().zip(keys.iter().skip(1)) {
            self.links.entry(one.clone()).or_default().insert(other.clone());
            self.links.entry(other.clone()).or_default().insert(one.clone());
        }
    }

    /// Records that the stream has been read up to this offset.
    pub fn advance_to(&mut self, offset: u64) {
        if !self.copied.is_empty() {
            self.copied.retain(|_, copied| *copied > offset);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    /// A command of a toy store: adds to a counter, deletes a key, or adds one counter to another.
    #[derive(Clone, Copy, Debug)]
    enum Command {
        Add(u64, u64),
        Delete(u64),
        AddTo(u64, u64),
    }

    type ModelStore = BTreeMap<u64, u64>;

    fn run(store: &mut ModelStore, command: Command) {
        match command {
            Command::Add(key, by) => *store.entry(key).or_default() += by,
            Command::Delete(key) => drop(store.remove(&key)),
            Command::AddTo(from, to) => {
                let by = store.get(&from).copied().unwrap_or(0);
                *store.entry(to).or_default() += by;
            }
        }
    }

    /// Two keys with the same name in different databases follow each other.
    fn name(key: u64) -> DbKey {
        DbKey { db: key as usize % 2, name: (key / 2).to_string().into_bytes() }
    }

    fn number(key: &DbKey) -> u64 {
        let name: u64 = std::str::from_utf8(&key.name).unwrap().parse().unwrap();
        2 * name + key.db as u64
    }

    /// Keys below this are large.
    const LARGE: u64 = 5;

    /// Keys from here on are in slots that stay.
    const STAYING: u64 = 30;

    /// The steps of a test: run a command, read one command of the stream, or copy a key.
    fn steps() -> impl Strategy<Value = Vec<(u8, Command)>> {
        let command = prop_oneof![
            2 => (0u64..40, 0u64..9).prop_map(|(key, by)| Command::Add(key, by)),
            1 => (0u64..40).prop_map(Command::Delete),
            1 => (0u64..40, 1u64..40).prop_map(|(from, on)| Command::AddTo(from, (from + on) % 40)),
        ];
        proptest::collection::vec((0u8..3, command), 0..300)
    }

    /// A store that is copied while clients write to it.
    #[derive(Default)]
    struct CopiedStore {
        source: ModelStore,
        target: ModelStore,
        stream: Vec<Command>,
        followed: usize,
        tracker: CopyTracker,
    }

    impl CopiedStore {
        fn follow(&mut self) {
            let Some(&command) = self.stream.get(self.followed) else { return };
            let keys = match command {
                Command::Add(key, _) | Command::Delete(key) => vec![name(key)],
                Command::AddTo(from, to) => vec![name(from), name(to)],
            };
            let (others, keys): (Vec<DbKey>, Vec<DbKey>) = keys.into_iter().partition(|key| number(key) >= STAYING);
            if self.tracker.decide(self.followed as u64, &keys, !others.is_empty()) == ReplayDecision::Replay {
                run(&mut self.target, command);
            }
            self.followed += 1;
            self.tracker.advance_to(self.followed as u64);
        }

        fn copy(&mut self) {
            if self.tracker.is_round_over() {
                self.tracker.start_round();
            }
            let Some(key) = self.tracker.next() else { return };
            for key in self.tracker.take_linked(key) {
                let number = number(&key);
                if number < LARGE {
                    self.tracker.mark_large(&key);
                }
                match self.source.get(&number) {
                    Some(value) => self.target.insert(number, *value),
                    None => self.target.remove(&number),
                };
                self.tracker.copied(key, self.stream.len() as u64);
            }
        }

        fn write(&mut self, command: Command) {
            run(&mut self.source, command);
            self.stream.push(command);
        }
    }

    #[test]
    fn a_large_key_that_always_shares_commands_with_another_is_not_copied_without_end() {
        let mut moving = CopiedStore { source: ModelStore::from([(1, 1), (20, 0)]), ..CopiedStore::default() };
        moving.tracker.enqueue([1, 20].map(name));
        for round in 0..20 {
            // A command comes between any two copies.
            for _ in 0..2 {
                moving.write(Command::AddTo(1, 20));
                moving.copy();
            }
            moving.write(Command::AddTo(1, 20));
            (0..3).for_each(|_| moving.follow());
            assert!(round < 5 || moving.tracker.waiting.is_empty(), "round {round}");
        }
        assert_eq!(moving.target, moving.source);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1000))]

        #[test]
        fn concurrent_writes_are_neither_lost_nor_repeated(keys in 0u64..30, steps in steps()) {
            let mut moving = CopiedStore { source: (0..keys).map(|key| (key, key)).collect(), ..CopiedStore::default() };
            moving.tracker.enqueue((0..keys).map(name));
            for (step, command) in steps {
                match step {
                    0 => moving.write(command),
                    1 => moving.follow(),
                    _ => moving.copy(),
                }
            }
            while moving.followed < moving.stream.len() || !moving.tracker.waiting.is_empty() {
                moving.follow();
                moving.copy();
            }
            moving.source.retain(|key, _| *key < STAYING);
            prop_assert_eq!(moving.target, moving.source);
        }
    }
}
