//! Compares ledgers with a naive model, in which each cached key has the version that it was loaded with.

use super::*;
use larder_testing::Random;
use std::collections::BTreeMap;

const KEYS: usize = 12;

fn change(key: usize) -> Change {
    Change::Invalidate(key.to_string())
}

/// What a primary sends to its replica.
enum StreamItem {
    Set(usize, usize),
    Delete(usize),
    Clear,
    Record(Vec<usize>),
}

struct ModelNode {
    ledger: ChangeLedger<usize>,
    /// The next event of the origin that its listener gets.
    heard: usize,
    /// The version of each cached key: the number of events at the time of its load.
    keys: BTreeMap<usize, usize>,
}

impl ModelNode {
    fn new(changes_max: usize) -> ModelNode {
        ModelNode { ledger: ChangeLedger { changes_max, ..ChangeLedger::default() }, heard: 0, keys: BTreeMap::new() }
    }

    /// An event is the change of a key, or else a checkpoint, whose position is its index.
    fn hear(&mut self, events: &[Option<usize>], count: usize) {
        for (position, event) in events.iter().enumerate().skip(self.heard).take(count) {
            match event {
                Some(key) => self.ledger.add_change(0, change(*key)),
                None => self.ledger.add_checkpoint(position),
            }
            self.heard = position + 1;
        }
    }

    fn apply(&mut self, work: LedgerWork) -> Vec<StreamItem> {
        let items = match work {
            LedgerWork::CloseGap => vec![StreamItem::Clear],
            // A key that is not cached adds nothing to the stream.
            LedgerWork::Apply(changes) => {
                let keys = changes.iter().map(|(_, change)| change.name().parse::<usize>().unwrap());
                keys.filter(|key| self.keys.contains_key(key)).map(StreamItem::Delete).collect()
            }
        };
        items.iter().for_each(|item| self.follow(item));
        items
    }

    fn follow(&mut self, item: &StreamItem) {
        match item {
            StreamItem::Set(key, version) => _ = self.keys.insert(*key, *version),
            StreamItem::Delete(key) => _ = self.keys.remove(key),
            StreamItem::Clear => self.keys.clear(),
            StreamItem::Record(checkpoints) => self.ledger.follow_primary(checkpoints),
        }
    }

    /// Does up to `count` steps of up to `count` changes.
    fn work(&mut self, count: usize) -> Vec<StreamItem> {
        let step = || {
            let (work, ticket) = self.ledger.next_work(count)?;
            self.ledger.complete(ticket);
            Some(self.apply(work))
        };
        std::iter::from_fn(step).take(count).flatten().collect()
    }

    /// Returns whether it had to give up all keys.
    fn take_over(&mut self, stream: &mut VecDeque<StreamItem>) -> bool {
        let backlog = self.ledger.take_backlog();
        let has_gap = backlog.contains(&LedgerWork::CloseGap);
        stream.extend(backlog.into_iter().flat_map(|work| self.apply(work)));
        has_gap
    }

    /// Whether no key is older than a change that the listener has got past.
    fn is_right(&self, events: &[Option<usize>]) -> bool {
        self.reflects(&events[..self.heard])
    }

    fn reflects(&self, events: &[Option<usize>]) -> bool {
        self.keys.iter().all(|(key, version)| !events.iter().skip(*version).any(|it| *it == Some(*key)))
    }
}

/// Runs a primary with its replica, and a primary that hands keys to the first. Returns the takeovers that kept keys.
fn simulate(seed: u64) -> usize {
    let mut random = Random::new(seed);
    let changes_max = [4, 30, 1000][random.below(3)];
    let mut nodes = [(); 3].map(|()| ModelNode::new(changes_max));
    let mut events = Vec::new();
    let mut stream = VecDeque::new();
    let mut kept = 0;
    for step in 0..1500 {
        let (node, key, count) = (random.below(3), random.below(KEYS), 1 + random.below(8));
        let [primary, replica, other] = &mut nodes;
        match random.below(100) {
            0..14 => events.push(Some(key)),
            14..22 => events.push(None),
            22..50 => nodes[node].hear(&events, count),
            50..60 => {
                stream.extend(primary.work(count));
                other.work(count);
            }
            60..68 => {
                primary.keys.insert(key, events.len());
                stream.push_back(StreamItem::Set(key, events.len()));
            }
            68..72 => _ = other.keys.insert(key, events.len()),
            72..82 => stream.extend(primary.ledger.take_due_record(None).map(StreamItem::Record)),
            82..96 => stream.drain(..count.min(stream.len())).for_each(|item| replica.follow(&item)),
            96 => {
                nodes[node].heard = events.len();
                nodes[node].ledger.interrupt();
            }
            97 => {
                // The move ends only once the replica has the keys and the record about them.
                for (key, version) in std::mem::take(&mut other.keys) {
                    primary.keys.insert(key, version);
                    stream.push_back(StreamItem::Set(key, version));
                }
                primary.ledger.import(&other.ledger.progress(None));
                stream.extend(primary.ledger.take_due_record(None).map(StreamItem::Record));
                stream.drain(..).for_each(|item| replica.follow(&item));
                if count > 4 {
                    primary.take_over(&mut stream);
                    assert!(primary.is_right(&events), "seed {seed}, step {step}: after an import");
                }
            }
            _ => {
                // The rest of the stream is lost, and the former primary gets a full resync.
                stream.clear();
                std::mem::swap(primary, replica);
                replica.keys.clone_from(&primary.keys);
                replica.ledger.forget();
                kept += usize::from(!primary.take_over(&mut stream));
                assert!(primary.is_right(&events), "seed {seed}, step {step}: after a failover");
            }
        }
        let primary = &nodes[0];
        assert!(primary.ledger.next_work(1).is_some() || primary.is_right(&events), "seed {seed}, step {step}");
        let applied = primary.ledger.newest_applied(None).copied().unwrap_or(0);
        assert!(primary.reflects(&events[..applied]), "seed {seed}, step {step}: up to the newest applied checkpoint");
    }
    kept
}

#[test]
fn no_takeover_keeps_an_outdated_key() {
    let kept: usize = (0..60).map(simulate).sum();
    assert!(kept > 100, "only {kept} takeovers kept their keys");
}

/// A ledger without work that has got these checkpoints.
fn ledger_with(checkpoints: &[usize]) -> ChangeLedger<usize> {
    let mut ledger = ChangeLedger::default();
    ledger.take_backlog();
    checkpoints.iter().for_each(|checkpoint| ledger.add_checkpoint(*checkpoint));
    ledger
}

#[test]
fn an_idle_primary_states_nothing_and_its_replica_stays_exact() {
    let [mut primary, mut replica] = [(); 2].map(|()| ledger_with(&[0]));
    replica.follow_primary(&primary.take_due_record(None).unwrap());
    for checkpoint in 1..3 * CHECKPOINTS_MAX {
        primary.add_checkpoint(checkpoint);
        replica.add_checkpoint(checkpoint);
        assert_eq!(primary.take_due_record(None), None);
    }
    replica.add_change(0, change(1));
    assert_eq!(replica.take_backlog(), [LedgerWork::Apply(vec![(0, change(1))])]);
}

#[test]
fn a_receiver_that_is_seconds_behind_a_busy_primary_replays() {
    let [mut primary, mut receiver] = [(); 2].map(|()| ledger_with(&[0]));
    for checkpoint in 1..=4000 {
        for ledger in [&mut primary, &mut receiver].into_iter().take(if checkpoint <= 2500 { 2 } else { 1 }) {
            (0..40).for_each(|key| ledger.add_change(0, change(key)));
            ledger.add_checkpoint(checkpoint);
        }
    }
    primary.take_backlog();
    let record = primary.progress(None);
    assert_eq!(record.len(), 13);
    receiver.follow_primary(&record);
    let backlog = receiver.take_backlog();
    assert!(matches!(&backlog[..], [LedgerWork::Apply(changes)] if changes.len() == 40 * (2500 - (4000 - 2048))));
}

#[test]
fn a_record_may_arrive_before_its_checkpoint() {
    let mut replica = ChangeLedger::default();
    replica.follow_primary(&[7]);
    replica.interrupt();
    replica.add_checkpoint(7);
    assert!(replica.take_backlog().is_empty());
}

#[test]
fn an_unfinished_change_is_not_stated() {
    let mut primary = ledger_with(&[1]);
    primary.add_change(0, change(1));
    primary.add_checkpoint(2);
    let (_, ticket) = primary.next_work(1).unwrap();
    primary.complete(ticket);
    assert_eq!(primary.progress(Some(ticket.number)), [1]);
    assert_eq!(primary.progress(None), [2, 1]);
}

#[test]
fn work_is_repeated_for_keys_that_arrive_meanwhile() {
    let mut primary = ledger_with(&[1]);
    primary.add_change(0, change(1));
    let (work, ticket) = primary.next_work(1).unwrap();
    primary.import(&[1]);
    primary.complete(ticket);
    assert_eq!(primary.take_backlog(), [work]);
}
