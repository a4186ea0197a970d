//! Forced recoveries, and the return of the voters that were given up.

use super::super::journal::simulated::SimulatedDisk;
use super::super::journal::{Journal, JournalOwner, JournalStart};
use super::super::{Consensus, ConsensusOptions, MemberId, RaftRole, Ticket};
use crate::id::Id;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Many election timeouts.
const TICKS: usize = 200;

struct Member {
    consensus: Consensus,
    journal: Journal<SimulatedDisk>,
    /// The state of the last snapshot that was restored.
    state: Vec<u8>,
}

/// Five voters, of which only some run at a time.
struct Group(BTreeMap<u64, Member>);

fn all() -> BTreeSet<MemberId> {
    (1..=5).map(MemberId).collect()
}

fn owner(number: u64) -> JournalOwner {
    JournalOwner { cluster: Id::new([1; 20]), node: Id::new([number as u8; 20]), member: MemberId(number) }
}

fn options(number: u64) -> ConsensusOptions {
    ConsensusOptions { member: MemberId(number), incarnation: number }
}

impl Group {
    fn new() -> Group {
        let member = |number| {
            let start = JournalStart::Found { voters: all(), state: b"first".to_vec() };
            let (journal, log) = Journal::create(SimulatedDisk::default(), owner(number), start).unwrap();
            (number, Member { consensus: Consensus::new(options(number), log).unwrap(), journal, state: Vec::new() })
        };
        let mut group = Group((1..=5).map(member).collect());
        assert_eq!(group.run(&[1, 2, 3, 4, 5]).len(), 1);
        group
    }

    fn consensus(&mut self, number: u64) -> &mut Consensus {
        &mut self.0.get_mut(&number).unwrap().consensus
    }

    fn restart(&mut self, number: u64) {
        let disk = self.0.remove(&number).unwrap().journal.into_disk();
        let (journal, log) = Journal::open(disk, owner(number)).unwrap();
        let consensus = Consensus::new(options(number), log).unwrap();
        self.0.insert(number, Member { consensus, journal, state: Vec::new() });
    }

    fn recover(&mut self, number: u64, seconds: u64, state: &[u8]) {
        let time = Duration::from_secs(1_800_000_000 + seconds);
        self.consensus(number).start_generation(time, &all(), state.to_vec()).unwrap();
    }

    /// Runs these members, and returns their leaders.
    fn run(&mut self, running: &[u64]) -> Vec<u64> {
        self.run_with(running, |_, _| true)
    }

    /// The same on a network that only delivers some messages, given their sender and receiver.
    fn run_with(&mut self, running: &[u64], delivers: impl Fn(u64, u64) -> bool) -> Vec<u64> {
        for _ in 0..TICKS {
            for &from in running {
                let Member { consensus, journal, state } = self.0.get_mut(&from).unwrap();
                consensus.tick();
                let mut messages = Vec::new();
                while let Some(output) = consensus.step(|write| journal.save(write)).unwrap() {
                    if let Some(restored) = output.restore {
                        *state = restored.state;
                    }
                    messages.extend(output.messages);
                }
                for message in messages.iter().filter(|it| running.contains(&it.to.0) && delivers(from, it.to.0)) {
                    let receiver = self.consensus(message.to.0);
                    if !receiver.is_stalled() {
                        receiver.receive(MemberId(from), &message.bytes).unwrap();
                    }
                }
            }
        }
        running.iter().copied().filter(|number| self.0[number].consensus.status().role == RaftRole::Leader).collect()
    }

    fn all_have(&self, state: &[u8]) -> bool {
        self.0.values().all(|member| member.state == state && !member.consensus.is_superseded())
    }
}

#[test]
fn former_voters_follow_the_recovered_member_although_their_log_is_longer() {
    let mut group = Group::new();
    assert!(group.run(&[1, 2]).is_empty());
    assert!(!group.consensus(1).hears_leader());
    group.recover(1, 0, b"recovered");
    assert_eq!(group.run(&[1, 2]), [1]);
    assert!(group.consensus(2).hears_leader());
    let former = group.run(&[3, 4, 5])[0];
    (0..100).for_each(|ticket| group.consensus(former).propose(Ticket(ticket), vec![1]).unwrap());
    group.run(&[3, 4, 5]);
    group.restart(1);
    assert_eq!(group.run(&[1, 2, 3, 4, 5]), [1]);
    assert!(group.all_have(b"recovered"));
}

#[test]
fn former_voters_that_have_heard_of_a_recovery_never_elect_a_leader() {
    let mut group = Group::new();
    group.recover(1, 0, b"recovered");
    // Without a reply, the leader sends no snapshot. Node 3 learns of the recovery, and informs the others.
    assert_eq!(group.run_with(&[1, 3], |from, _| from == 1), [1]);
    assert!(group.run(&[2, 3, 4, 5]).is_empty());
    (2..=5).for_each(|number| group.restart(number));
    assert!(group.run(&[2, 3, 4, 5]).is_empty());
    assert!((2..=5).all(|number| group.consensus(number).is_superseded()));
    assert_eq!(group.run(&[1, 2, 3, 4, 5]), [1]);
    assert!(group.all_have(b"recovered"));
}

#[test]
fn the_later_of_two_recoveries_wins() {
    for (first, second) in [(1, 2), (2, 1)] {
        let mut group = Group::new();
        group.recover(first, 0, b"interrupted");
        assert_eq!(group.run(&[first]), [first]);
        group.recover(second, 1, b"repeated");
        assert_eq!(group.run(&[1, 2, 3, 4, 5]), [second]);
        assert!(group.all_have(b"repeated"));
    }
}

#[test]
fn a_recovery_supersedes_the_known_one_although_the_clock_is_behind() {
    let mut group = Group::new();
    group.recover(2, 1000, b"earlier");
    group.run(&[1, 2]);
    group.recover(1, 0, b"later");
    assert_eq!(group.run(&[1, 2, 3, 4, 5]), [1]);
    assert!(group.all_have(b"later"));
}

#[test]
fn a_recovery_stalls_until_it_is_saved() {
    let mut group = Group::new();
    group.recover(1, 0, b"recovered");
    assert!(group.consensus(1).step(|_| Err("the disk is full")).is_err());
    assert!(group.consensus(1).is_stalled());
    assert_eq!(group.run(&[1, 2, 3, 4, 5]), [1]);
    group.restart(1);
    group.run(&[1]);
    assert!(group.all_have(b"recovered"));
}
