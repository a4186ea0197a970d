//! Tells a fill from a write, for keys under `sites invalidate`.
//!
//! A fill must not cross, or the sites would remove each other's keys forever. But a write that is taken for a fill leaves a
//! wrong value elsewhere. So in doubt it is a write.

use larder_store::{CollectionFill, OpenMiss};

/// The longest pause between the commands that fill a collection is the longest load, divided by this.
const PAUSES_PER_LOAD: u64 = 100;

/// A command that may answer a miss.
#[derive(Clone, Copy, Default)]
pub struct Filler {
    /// The connection, if it belongs to one client.
    pub client: Option<u64>,
    pub was_missing: bool,
    /// Whether it has left a string as it was.
    pub changes_nothing: bool,
    /// Whether the key is a collection, which several commands may fill.
    pub is_collection: bool,
    /// Whether it has made an existing collection longer.
    pub adds_elements: bool,
    /// Whether it is part of a transaction or script.
    pub is_atomic: bool,
    pub now_ms: u64,
}

impl Filler {
    /// Whether the command answers a miss. Loads take at most `load_ms_max` milliseconds.
    pub fn is_fill(self, miss: &mut OpenMiss, load_ms_max: u64) -> bool {
        // The store counts the writes that create or replace a value, but not those that add to one.
        let counted = miss.last_answer.take();
        let is_first = self.was_missing && counted.is_some_and(|answer| answer.rank == 1);
        if !is_first && miss.fill.as_mut().is_some_and(|fill| self.continues(fill, load_ms_max / PAUSES_PER_LOAD)) {
            return true;
        }
        let answer = counted.unwrap_or_else(|| miss.answer(self.client.unwrap_or(0), self.now_ms));
        miss.last_answer = None;
        // Another connection may be a pool's, or a writer's. If a writer's, the loader's value follows, and crosses.
        // Callers that missed together finish their loads at about the same time.
        let is_concurrent = self.client.is_some()
            && answer.rank > 1
            && answer.own_ms.zip(miss.first_load_ms()).is_some_and(|(own_ms, first_ms)| own_ms < 2 * first_ms);
        let is_fill = answer.ends_load && (is_first || is_concurrent || self.changes_nothing);
        miss.fill = (is_fill && self.is_collection).then_some(CollectionFill {
            client: self.client,
            is_pooled: answer.is_for_others,
            began_ms: self.now_ms,
            grown_ms: (!self.is_atomic).then_some(self.now_ms),
        });
        is_fill
    }

    /// Takes the command as a further part of a fill, if it is one.
    fn continues(self, fill: &mut CollectionFill, pause_ms_max: u64) -> bool {
        let is_own = fill.client == self.client;
        let is_prompt = fill.grown_ms.is_some_and(|grown_ms| self.now_ms <= grown_ms + pause_ms_max);
        let grows = self.adds_elements && is_prompt && (is_own || fill.is_pooled);
        if grows {
            fill.grown_ms = Some(self.now_ms);
        }
        // The commands of one pipeline, transaction or script share their time.
        grows || self.is_collection && is_own && fill.began_ms == self.now_ms
    }
}

/// Marks the fill of a collection as complete: that of one connection, or any.
pub fn end_fill(miss: Option<&mut OpenMiss>, client: Option<u64>) {
    let fill = miss.and_then(|miss| miss.fill.as_mut());
    if let Some(fill) = fill.filter(|fill| client.is_none() || fill.client == client) {
        fill.grown_ms = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_store::{MissRule, OpenLoad};

    const RULE: MissRule = MissRule { id: 1, load_ms_max: 10_000 };

    /// A key that these clients have missed at these times. Client 0 stands for a replica.
    fn missed(loads: &[(u64, u64)]) -> OpenMiss {
        let mut miss = OpenMiss::default();
        for (client, now_ms) in loads {
            miss.open(RULE, OpenLoad::new(*client, *now_ms));
        }
        miss
    }

    /// Counts the command as the store does, and judges it.
    fn is_fill(miss: &mut OpenMiss, filler: Filler) -> bool {
        if filler.was_missing || !filler.is_collection {
            miss.answer(filler.client.unwrap_or(0), filler.now_ms);
        }
        filler.is_fill(miss, RULE.load_ms_max)
    }

    fn set(client: u64, was_missing: bool, now_ms: u64) -> Filler {
        Filler { client: Some(client), was_missing, now_ms, ..Filler::default() }
    }

    fn push(client: u64, was_missing: bool, now_ms: u64) -> Filler {
        Filler { is_collection: true, adds_elements: !was_missing, ..set(client, was_missing, now_ms) }
    }

    #[test]
    fn a_collection_is_filled_until_something_else_happens() {
        let overwrite = Filler { adds_elements: false, ..push(1, false, 200) };
        for change in [overwrite, push(2, false, 200), push(1, false, 300)] {
            let mut miss = missed(&[(1, 0)]);
            assert!(is_fill(&mut miss, push(1, true, 10)));
            assert!(is_fill(&mut miss, push(1, false, 100)));
            miss.open(RULE, OpenLoad::new(0, 110));
            assert!(is_fill(&mut miss, push(1, false, 190)));
            assert!(!is_fill(&mut miss, change));
            assert!(!is_fill(&mut miss, push(1, false, change.now_ms)));
        }
    }

    #[test]
    fn a_late_report_hides_no_change() {
        assert!(!is_fill(&mut missed(&[(0, 0)]), set(1, false, 1)));
    }

    #[test]
    fn each_caller_of_a_stampede_fills_once() {
        let mut miss = missed(&[(1, 10), (2, 20), (3, 30)]);
        assert!(is_fill(&mut miss, set(1, true, 110)));
        assert!(is_fill(&mut miss, set(2, false, 130)));
        assert!(!is_fill(&mut miss, set(3, false, 900)), "too late for a load");
        let mut miss = missed(&[(1, 10), (2, 20)]);
        assert!(is_fill(&mut miss, set(1, true, 110)));
        assert!(!is_fill(&mut miss, set(1, false, 111)), "a second write");
    }

    #[test]
    fn a_pool_may_fill_on_another_connection() {
        let mut miss = missed(&[(1, 0); 3]);
        assert!(is_fill(&mut miss, set(2, true, 50)));
        assert!(is_fill(&mut miss, Filler { changes_nothing: true, ..set(3, false, 60) }));
        assert!(!is_fill(&mut miss, set(1, false, 70)), "one of two different values was a write");
        assert!(!is_fill(&mut miss, Filler { changes_nothing: true, ..set(3, false, 80) }), "no miss is left");
    }

    #[test]
    fn a_write_without_a_recent_miss_is_no_fill() {
        assert!(!is_fill(&mut missed(&[]), set(1, true, 0)));
        assert!(!is_fill(&mut missed(&[(1, 0)]), set(1, true, 10_001)));
    }
}
