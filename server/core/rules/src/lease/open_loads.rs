//! The loads of ordinary clients that have not ended with a write, and whether their values may be outdated.
//!
//! Client A misses and reads the database. B changes the database and deletes the key. Then A sets the old value. A's
//! `SET` carries no token, and a pool may send it on any connection. So after such a deletion, every write that may be A's
//! is *doubtful*: all of them until each nil has had its write, and then those that answer no nil.

/// Nils within this part of the time for a load share a deadline, which bounds their list.
const GROUPS: u64 = 8;

/// The most writes that are taken to be outdated. A longer queue of loads waits at the database, and reads the new row.
const OUTDATED_MAX: usize = 4;

/// The most nils whose connections are remembered.
const READERS_MAX: usize = 64;

/// Times are milliseconds of a monotonic clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct OpenLoads {
    /// The nils without a write, oldest first. A write counts for the newest, so that one without a write runs out.
    nils: Vec<NilGroup>,
    /// The token of the oldest of them that is not known to be outdated.
    oldest_token: Option<u64>,
    /// Whether one of them may have begun before an invalidation, and when that one must have ended.
    has_outdated: bool,
    doubt_until_ms: u64,
    /// The connections of the nils, oldest first. These are hints, since a pool may send the write on another.
    readers: Vec<(u64, NilKind)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NilKind {
    /// From a command that gets no lease.
    Look,
    Load,
    /// A load that began before an invalidation.
    OutdatedLoad,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct NilGroup {
    count: u64,
    since_ms: u64,
    /// When their loads must have ended.
    until_ms: u64,
}

impl OpenLoads {
    /// A client has got nil, and may load the key for `load_ms`.
    pub(super) fn begin(&mut self, token: u64, now_ms: u64, load_ms: u64) {
        self.forget_ended(now_ms);
        self.oldest_token.get_or_insert(token);
        let until_ms = self.until_ms().max(now_ms + load_ms);
        match self.nils.last_mut().filter(|group| now_ms <= group.since_ms + load_ms / GROUPS) {
            Some(group) => *group = NilGroup { count: group.count + 1, until_ms, ..*group },
            None => self.nils.push(NilGroup { count: 1, since_ms: now_ms, until_ms }),
        }
    }

    pub(super) fn invalidate(&mut self) {
        if !self.nils.is_empty() {
            self.has_outdated = true;
            let loads = self.readers.iter_mut().filter(|(_, kind)| *kind != NilKind::Look);
            loads.take(OUTDATED_MAX).for_each(|(_, kind)| *kind = NilKind::OutdatedLoad);
            self.oldest_token = None;
            self.doubt_until_ms = self.relevant_until_ms();
        }
    }

    pub(super) fn oldest_token(&self) -> Option<u64> {
        self.oldest_token
    }

    /// Whether a write would answer a nil.
    pub(super) fn has_any(&self, now_ms: u64) -> bool {
        now_ms < self.until_ms()
    }

    /// Notes the connection of the nil that has just begun. A load after a look is one load.
    pub(super) fn add_reader(&mut self, connection: u64, is_load: bool, now_ms: u64) {
        let look = self.readers.iter_mut().find(|reader| **reader == (connection, NilKind::Look));
        if let Some((_, kind)) = look.filter(|_| is_load && !self.has_outdated) {
            *kind = NilKind::Load;
            self.end(now_ms);
        } else if self.readers.len() < READERS_MAX {
            self.readers.push((connection, if is_load { NilKind::Load } else { NilKind::Look }));
        }
    }

    /// Forgets the oldest nil of a connection that writes the key.
    pub(super) fn remove_reader(&mut self, connection: u64) {
        if let Some(at) = self.readers.iter().position(|(reader, _)| *reader == connection) {
            self.readers.remove(at);
        }
    }

    /// Whether a connection has not yet written after a nil from before an invalidation.
    pub(super) fn is_outdated(&self, connection: u64, now_ms: u64) -> bool {
        now_ms < self.doubt_until_ms && self.readers.contains(&(connection, NilKind::OutdatedLoad))
    }

    /// A client writes the key. Returns whether its value is doubtful.
    pub(super) fn end(&mut self, now_ms: u64) -> bool {
        self.forget_ended(now_ms);
        let is_doubtful = now_ms < self.doubt_until_ms && (self.has_outdated || self.nils.is_empty());
        if let Some(newest) = self.nils.last_mut() {
            newest.count -= 1;
        }
        self.forget_ended(now_ms);
        is_doubtful
    }

    fn forget_ended(&mut self, now_ms: u64) {
        self.nils.retain(|group| group.count > 0 && now_ms < group.until_ms);
        self.has_outdated &= !self.nils.is_empty();
        self.readers.retain(|_| !self.nils.is_empty());
        self.oldest_token.take_if(|_| self.nils.is_empty());
    }

    fn until_ms(&self) -> u64 {
        self.nils.last().map_or(0, |group| group.until_ms)
    }

    /// Until when a write may be doubtful, now or after an invalidation.
    pub(super) fn relevant_until_ms(&self) -> u64 {
        self.until_ms().max(self.doubt_until_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays misses (m), deletions (d), writes (w) and pauses beyond the time of a load (_). Doubtful writes become `?`.
    fn play(events: &str) -> String {
        let (mut loads, mut now_ms) = (OpenLoads::default(), 0);
        let mut step = |event| {
            match event {
                'm' => loads.begin(7, now_ms, 1000),
                'd' => loads.invalidate(),
                'w' if loads.end(now_ms) => return '?',
                '_' => now_ms += 1000,
                _ => {}
            }
            event
        };
        events.chars().map(&mut step).collect()
    }

    #[test]
    fn writes_are_doubtful_only_after_a_deletion_during_a_load() {
        for expected in
            ["mw", "dmw", "mwdw", "mmww", "md?", "md?mw", "mdm??mw", "md??", "mmwd?", "md_w", "m_dw", "md?mw?"]
        {
            assert_eq!(play(&expected.replace('?', "w")), expected);
        }
    }

    #[test]
    fn every_nil_of_a_crowd_counts() {
        assert!(play(&format!("{}{}dw", "m".repeat(300), "w".repeat(299))).ends_with("wd?"));
    }

    #[test]
    fn a_nil_without_a_write_runs_out_on_a_busy_key() {
        let mut loads = OpenLoads::default();
        loads.begin(7, 0, 1000);
        let reload = |now_ms| {
            loads.invalidate();
            loads.begin(7, now_ms, 1000);
            loads.end(now_ms)
        };
        assert_eq!([400, 800, 1200, 1600].map(reload), [true, true, false, false]);
    }

    /// In every order of three loads and a deletion, a value that was read before the deletion is doubtful.
    #[test]
    fn no_outdated_value_is_trusted() {
        for order in 0..4_u32.pow(7) {
            let (mut loads, mut steps, mut is_outdated) = (OpenLoads::default(), [0; 4], [false; 3]);
            for actor in (0..7).map(|at| (order >> (2 * at) & 3) as usize) {
                match (actor, steps[actor]) {
                    (3, _) => {
                        loads.invalidate();
                        (0..3).for_each(|loader| is_outdated[loader] |= steps[loader] == 1);
                    }
                    (_, 0) => loads.begin(7, 0, 1000),
                    (_, 1) => assert!(loads.end(0) || !is_outdated[actor], "order {order}"),
                    _ => {}
                }
                steps[actor] += 1;
            }
        }
    }
}
