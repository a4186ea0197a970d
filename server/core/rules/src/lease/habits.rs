//! Recognises clients whose callers take turns to load a key, so that most of their nils are no loads.
//!
//! With double-checked locking, a caller that gets nil takes a mutex and reads again before it loads. To the server, that read is
//! another caller's. If it waits for the lease, the loader waits for itself. And after a purge, each nil would owe a write.
//!
//! Such a client gets at least two nils for each of its writes. Others break that rule with nearly every load. Duplicate loads end
//! the habit at once. A write that is missing may only be late, so one key is watched until its loads are over.

#[cfg(test)]
mod tests;

/// How many loads in a row make a habit. One may be an ordinary load that follows a failed one.
const LOADS_MIN: u32 = 2;

/// How many loads in a row with a single nil end a habit. A program may load some of its keys in another way.
const PLAIN_LOADS_MAX: u32 = 8;

/// For how long after a write the loads that ran beside it are expected to end. In between, it is as long as its own took.
const WATCH_MS_MIN: u64 = 1000;
const WATCH_MS_MAX: u64 = 2000;

/// The most rules for which the habits of a connection or host are kept.
const RULES_MAX: usize = 32;

/// A write under a lease, and the unanswered nils that its source has got for the key.
#[derive(Clone, Copy, Debug)]
pub struct LoaderWrite {
    pub key_hash: u64,
    pub nils: u32,
    /// Those among them that were not the second on their connection, and so may have had to wait.
    pub turns: u32,
    /// The time since the first of them.
    pub took_ms: u64,
    /// Whether it is the first since the key was missed and has a single nil, or follows others and leaves fewer than two nils for each.
    pub is_surplus: bool,
    /// Whether a purge has outdated a load of the key. An earlier write may then have answered this caller's first nil.
    pub is_in_doubt: bool,
}

#[derive(Clone, Copy, Debug)]
struct WatchedKey {
    /// Its first write, with the nils that have followed.
    first: LoaderWrite,
    since_ms: u64,
    writes: u32,
    /// The writes since the last nil, and the most of these.
    run: u32,
    run_max: u32,
}

impl WatchedKey {
    fn has_two_nils_per_write(&self) -> bool {
        self.first.nils / 2 >= self.writes
    }
}

/// How a connection or host loads the keys of one rule. Times are Unix times in milliseconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct LoadHabit {
    rule_id: usize,
    /// The loads in a row that had two nils or more.
    loads: u32,
    /// The loads with a single nil since then.
    plain_loads: u32,
    loaders: u32,
    /// When it last had more turns than writes.
    waited_ms: Option<u64>,
    watched: Option<WatchedKey>,
}

impl LoadHabit {
    /// Whether it reads twice before it loads.
    pub fn rereads(&self) -> bool {
        self.loads >= LOADS_MIN
    }

    /// How many loads of a key it runs side by side: one for each process. Their writes come without a nil in between.
    pub fn loaders(&self) -> u32 {
        self.loaders.max(1)
    }

    /// Whether a second read of a host may have had to wait since one of its connections was opened.
    ///
    /// Processes that read twice on connections of their own never wait for themselves, and the lease spares all but one the load.
    /// A connection that is newer than the evidence may belong to another program.
    pub fn has_waited_since(&self, connected_ms: u64) -> bool {
        self.waited_ms.is_some_and(|waited_ms| connected_ms <= waited_ms)
    }

    fn end_watch_if_due(&mut self, now_ms: u64) {
        let is_due = |watched: &mut WatchedKey| {
            now_ms.abs_diff(watched.since_ms) >= watched.first.took_ms.clamp(WATCH_MS_MIN, WATCH_MS_MAX)
        };
        let Some(watched) = self.watched.take_if(is_due) else { return };
        if watched.writes > 1 {
            self.loaders = watched.run_max.max(self.loaders.saturating_sub(1));
        }
        if watched.has_two_nils_per_write() {
            self.loads = self.loads.saturating_add(watched.writes);
            self.plain_loads = 0;
            if watched.first.turns > watched.writes {
                self.waited_ms = Some(watched.since_ms);
            }
        }
    }

    fn count_write(&mut self, write: LoaderWrite, now_ms: u64) {
        self.end_watch_if_due(now_ms);
        let mut ends_habit = write.is_surplus && !write.is_in_doubt;
        if ends_habit && write.nils == 1 && self.rereads() {
            self.plain_loads += 1;
            ends_habit = self.plain_loads >= PLAIN_LOADS_MAX;
        }
        match &mut self.watched {
            Some(watched) if watched.first.key_hash == write.key_hash => {
                watched.writes += 1;
                watched.run += 1;
                watched.run_max = watched.run_max.max(watched.run);
                let may_lack_nils = watched.first.is_in_doubt && watched.run_max <= self.loaders.max(1);
                ends_habit = !watched.has_two_nils_per_write() && !may_lack_nils;
                if watched.has_two_nils_per_write() {
                    self.loaders = self.loaders.max(watched.run_max);
                }
            }
            None if write.nils > 1 => {
                if self.loads == 0 {
                    self.loaders = 1;
                }
                self.watched = Some(WatchedKey { first: write, since_ms: now_ms, writes: 1, run: 1, run_max: 1 });
            }
            _ => {}
        }
        if ends_habit {
            self.loads = 0;
            self.waited_ms = None;
        }
    }
}

/// The habits of a connection or host by rule. Most clients have none.
#[derive(Debug, Default)]
pub struct LoadHabits(Vec<LoadHabit>);

impl LoadHabits {
    pub fn get(&mut self, rule_id: usize, now_ms: u64) -> Option<LoadHabit> {
        self.get_mut(rule_id, now_ms).copied()
    }

    fn get_mut(&mut self, rule_id: usize, now_ms: u64) -> Option<&mut LoadHabit> {
        let habit = self.0.iter_mut().find(|habit| habit.rule_id == rule_id)?;
        habit.end_watch_if_due(now_ms);
        Some(habit)
    }

    /// Counts a nil. It `is_turn` unless it was the second on its connection.
    pub fn count_nil(&mut self, rule_id: usize, key_hash: u64, is_turn: bool, now_ms: u64) {
        let watched = self.get_mut(rule_id, now_ms).and_then(|habit| habit.watched.as_mut());
        if let Some(WatchedKey { first, run, .. }) = watched.filter(|it| it.first.key_hash == key_hash) {
            first.nils = first.nils.saturating_add(1);
            first.turns = first.turns.saturating_add(is_turn.into());
            *run = 0;
        }
    }

    pub fn count_write(&mut self, rule_id: usize, write: LoaderWrite, now_ms: u64) {
        let mut habit = match self.0.iter().position(|habit| habit.rule_id == rule_id) {
            Some(at) => self.0.remove(at),
            None if write.nils > 1 => LoadHabit { rule_id, ..LoadHabit::default() },
            None => return,
        };
        habit.count_write(write, now_ms);
        if habit.loads > 0 || habit.watched.is_some() {
            if self.0.len() == RULES_MAX {
                self.0.remove(0);
            }
            self.0.push(habit);
        }
    }
}
