//! A simulated Raft cluster in one process. The network delays, drops, duplicates and reorders messages, disks lose
//! unsynced data, and nodes crash. Raft's guarantees are checked after every step.

use super::super::journal::simulated::SimulatedDisk;
use super::super::journal::{Error, Journal, JournalOwner, JournalStart};
use super::super::{
    CommittedEntry, Consensus, ConsensusOptions, EntryPayload, Index, MemberChange, MemberId, RaftRole, StepOutput,
    Ticket, TicketOutcome,
};
use crate::id::Id;
use larder_testing::Random;
use std::collections::{BTreeMap, BTreeSet};

/// Steps of the network per tick of a node.
pub const TICK: u64 = 10;

/// The faults of the network.
#[derive(Clone, Default)]
pub struct NetworkFaults {
    /// The percentage of lost messages.
    pub dropped: usize,
    pub doubled: usize,
    /// In steps; at least one.
    pub delay_max: usize,
    /// Pairs of nodes of which the first cannot reach the second.
    pub cut: BTreeSet<(u64, u64)>,
}

pub struct SimulatedMember {
    pub consensus: Consensus,
    journal: Journal<SimulatedDisk>,
    machine: Machine,
    compacted: u64,
    /// The node handles its messages only once in this many steps.
    pub pace: u64,
}

/// A state machine whose state is a checksum of all applied entries in their order.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
struct Machine {
    index: u64,
    sum: u64,
}

impl Machine {
    fn apply(&mut self, applied: &CommittedEntry) {
        let EntryPayload::Proposal(bytes) = &applied.payload else { return };
        let mut random = Random::new(self.sum ^ applied.index.0);
        self.sum = bytes.iter().fold(random.next(), |sum, byte| Random::new(sum ^ u64::from(*byte)).next());
        self.index = applied.index.0;
    }

    fn save(self) -> Vec<u8> {
        [self.index.to_le_bytes(), self.sum.to_le_bytes()].concat()
    }

    fn load(bytes: &[u8]) -> Machine {
        let word = |at: usize| bytes.get(at..at + 8).map_or(0, |word| u64::from_le_bytes(word.try_into().unwrap()));
        Machine { index: word(0), sum: word(8) }
    }
}

pub struct Network {
    pub now: u64,
    pub random: Random,
    pub hosts: BTreeMap<u64, SimulatedMember>,
    /// The disks of nodes that are down.
    pub down: BTreeMap<u64, SimulatedDisk>,
    pub faults: NetworkFaults,
    /// The messages in flight: sender, receiver and bytes, by the step of their arrival.
    in_flight: BTreeMap<(u64, u64), (u64, u64, Vec<u8>)>,
    sent: u64,
    pub tickets: u64,
    // The state for checking invariants.
    leaders: BTreeMap<u64, u64>,
    log: BTreeMap<u64, (u64, EntryPayload)>,
    sums: BTreeMap<u64, u64>,
    proposed: BTreeMap<u64, Vec<u8>>,
    reads: BTreeMap<u64, u64>,
    pub committed: BTreeMap<u64, u64>,
    pub settled: BTreeMap<u64, TicketOutcome>,
    pub full: u64,
    pub restored: u64,
    committed_last: u64,
}

impl Network {
    pub fn new(random: Random, voters: &[u64]) -> Network {
        let mut network = Network {
            now: 0,
            random,
            hosts: BTreeMap::new(),
            down: BTreeMap::new(),
            faults: NetworkFaults { delay_max: 5, ..NetworkFaults::default() },
            in_flight: BTreeMap::new(),
            sent: 0,
            tickets: 0,
            leaders: BTreeMap::new(),
            log: BTreeMap::new(),
            sums: BTreeMap::new(),
            proposed: BTreeMap::new(),
            reads: BTreeMap::new(),
            committed: BTreeMap::new(),
            settled: BTreeMap::new(),
            full: 0,
            restored: 0,
            committed_last: 0,
        };
        let start =
            JournalStart::Found { voters: voters.iter().map(|voter| MemberId(*voter)).collect(), state: Vec::new() };
        voters.iter().for_each(|voter| network.start(*voter, start.clone()));
        network
    }

    fn identity(member: u64) -> JournalOwner {
        JournalOwner { cluster: Id::new([1; 20]), node: Id::new([member as u8; 20]), member: MemberId(member) }
    }

    pub fn start(&mut self, member: u64, start: JournalStart) {
        let made = Journal::create(SimulatedDisk::default(), Network::identity(member), start).unwrap();
        self.host(member, made);
    }

    pub fn restart(&mut self, member: u64) {
        let Some(disk) = self.down.remove(&member) else { return };
        let opened = Journal::open(disk, Network::identity(member)).unwrap_or_else(|error| panic!("{error}"));
        self.host(member, opened);
    }

    fn host(
        &mut self,
        member: u64,
        (journal, recovered): (Journal<SimulatedDisk>, super::super::journal::RecoveredLog),
    ) {
        let options = ConsensusOptions { member: MemberId(member), incarnation: self.random.next() };
        let consensus = Consensus::new(options, recovered).unwrap();
        let host = SimulatedMember { consensus, journal, machine: Machine::default(), compacted: 0, pace: 1 };
        self.hosts.insert(member, host);
        self.run_steps(member);
    }

    pub fn crash(&mut self, member: u64) {
        let Some(host) = self.hosts.remove(&member) else { return };
        let mut disk = host.journal.into_disk();
        disk.room = None;
        let disk = if self.random.once_in(4) { disk.kill() } else { disk.crash(&mut self.random) };
        self.down.insert(member, disk);
    }

    /// Fills the disk of a node, or frees it.
    pub fn fill(&mut self, member: u64, is_full: bool) {
        if let Some(host) = self.hosts.get_mut(&member) {
            let used = host.journal.disk().used();
            host.journal.disk().room = is_full.then_some(used);
        }
    }

    pub fn leader(&self) -> Option<u64> {
        let leads =
            |host: &SimulatedMember| host.consensus.status().role == RaftRole::Leader && !host.consensus.is_stalled();
        let leaders = self.hosts.iter().filter(|(_, host)| leads(host));
        leaders.max_by_key(|(_, host)| host.consensus.status().term).map(|(member, _)| *member)
    }

    pub fn consensus(&mut self, member: u64) -> &mut Consensus {
        &mut self.hosts.get_mut(&member).unwrap().consensus
    }

    pub fn step(&mut self) {
        self.now += 1;
        let due: Vec<_> = self.in_flight.range(..=(self.now, u64::MAX)).map(|(key, _)| *key).collect();
        for key in due {
            let (from, to, bytes) = self.in_flight.remove(&key).unwrap();
            if let Some(host) = self.hosts.get_mut(&to) {
                if !self.now.is_multiple_of(host.pace) {
                    let later = (self.now + 1, key.1);
                    self.in_flight.insert(later, (from, to, bytes));
                    continue;
                }
                let received = host.consensus.receive(MemberId(from), &bytes);
                let is_stalled = host.consensus.is_stalled();
                assert!(received.is_ok() || is_stalled, "{from} to {to}: {received:?}");
            }
        }
        let members: Vec<u64> = self.hosts.keys().copied().collect();
        for member in members {
            let host = self.hosts.get_mut(&member).unwrap();
            // Nodes tick at different times.
            if (self.now + member * 3).is_multiple_of(TICK) {
                host.consensus.tick();
            }
            if self.now.is_multiple_of(host.pace) {
                self.run_steps(member);
            }
        }
    }

    /// Runs all pending steps of a node.
    fn run_steps(&mut self, member: u64) {
        loop {
            let Some(host) = self.hosts.get_mut(&member) else { return };
            let journal = &mut host.journal;
            match host.consensus.step(|durable| journal.save(durable)) {
                Ok(Some(output)) => self.handle_output(member, output),
                Ok(None) if host.consensus.wants_snapshot() => self.compact(member),
                Ok(None) => return,
                Err(Error::Full { .. }) => {
                    self.full += 1;
                    return;
                }
                Err(error) => panic!("{error}"),
            }
        }
    }

    fn handle_output(&mut self, member: u64, output: StepOutput) {
        let host = self.hosts.get_mut(&member).unwrap();
        if let Some(restored) = output.restore {
            self.restored += 1;
            host.machine = Machine::load(&restored.state);
            host.compacted = restored.index.0;
            if let Some(sum) = self.sums.get(&host.machine.index) {
                assert_eq!(*sum, host.machine.sum, "a snapshot of a state that never existed");
            }
        }
        for applied in output.committed {
            let index = applied.index.0;
            assert!(index > host.compacted);
            host.machine.apply(&applied);
            if host.machine.index == index {
                let sum = *self.sums.entry(index).or_insert(host.machine.sum);
                assert_eq!(sum, host.machine.sum, "all nodes apply the same entries in the same order");
            }
            let entry = (applied.term.0, applied.payload);
            let known = self.log.entry(index).or_insert_with(|| entry.clone());
            assert_eq!(*known, entry, "the entry committed at {index} never changes");
        }
        for (ticket, settled) in output.outcomes {
            assert!(self.settled.insert(ticket.0, settled).is_none(), "a ticket has one outcome");
            match settled {
                TicketOutcome::Committed(Index(index)) => {
                    if let Some(bytes) = self.proposed.get(&ticket.0) {
                        assert_eq!(self.log[&index].1, EntryPayload::Proposal(bytes.clone()), "ticket {}", ticket.0);
                    }
                    self.committed.insert(ticket.0, index);
                    self.committed_last = self.committed_last.max(index);
                }
                TicketOutcome::Current(Index(index)) => {
                    assert!(index >= self.reads[&ticket.0], "a read at {index} misses earlier commits");
                }
                _ => {}
            }
        }
        if let Some(status) = output.status
            && status.role == RaftRole::Leader
        {
            let first = *self.leaders.entry(status.term.0).or_insert(member);
            assert_eq!(first, member, "two leaders in term {}", status.term);
        }
        for message in output.messages {
            self.send(member, message.to.0, &message.bytes);
        }
    }

    fn send(&mut self, from: u64, to: u64, bytes: &[u8]) {
        let copies = if self.random.below(100) < self.faults.doubled { 2 } else { 1 };
        for _ in 0..copies {
            let is_lost = self.random.below(100) < self.faults.dropped || self.faults.cut.contains(&(from, to));
            let due = self.now + 1 + self.random.below(self.faults.delay_max.max(1)) as u64;
            if !is_lost {
                self.sent += 1;
                self.in_flight.insert((due, self.sent), (from, to, bytes.to_vec()));
            }
        }
    }

    /// Proposes a unique entry on a node. Returns its ticket if it was accepted.
    pub fn propose(&mut self, member: u64, len: usize) -> Option<u64> {
        self.tickets += 1;
        let ticket = self.tickets;
        let mut bytes = ticket.to_le_bytes().to_vec();
        bytes.resize(8 + len, 7);
        self.hosts.get_mut(&member)?.consensus.propose(Ticket(ticket), bytes.clone()).ok()?;
        self.proposed.insert(ticket, bytes);
        Some(ticket)
    }

    pub fn change(&mut self, member: u64, changes: &[MemberChange]) -> Option<u64> {
        self.tickets += 1;
        let ticket = self.tickets;
        self.hosts.get_mut(&member)?.consensus.change_members(Ticket(ticket), changes).ok()?;
        Some(ticket)
    }

    pub fn read(&mut self, member: u64) {
        self.tickets += 1;
        let Some(host) = self.hosts.get_mut(&member) else { return };
        if host.consensus.read(Ticket(self.tickets)).is_ok() {
            self.reads.insert(self.tickets, self.committed_last);
        }
    }

    pub fn compact(&mut self, member: u64) {
        let Some(host) = self.hosts.get_mut(&member) else { return };
        let index = host.consensus.applied();
        if host.consensus.compact(index, host.machine.save()).is_ok() {
            host.compacted = index.0;
        }
    }

    pub fn run(&mut self, ticks: u64) {
        (0..ticks * TICK).for_each(|_| self.step());
    }

    /// Runs until a condition holds. Fails if that takes more than this many ticks.
    #[track_caller]
    pub fn until(&mut self, ticks: u64, what: &str, mut is_so: impl FnMut(&mut Network) -> bool) {
        for _ in 0..ticks * TICK {
            if is_so(self) {
                return;
            }
            self.step();
        }
        panic!("not reached within {ticks} ticks: {what}");
    }

    #[track_caller]
    pub fn elect(&mut self) -> u64 {
        self.until(60, "a leader", |network| network.leader().is_some());
        self.leader().unwrap()
    }

    /// Ends all faults. Then a proposal must succeed and all nodes must reach the same state within a bounded time.
    #[track_caller]
    pub fn heal(&mut self) {
        self.faults = NetworkFaults { delay_max: 5, ..NetworkFaults::default() };
        let down: Vec<u64> = self.down.keys().copied().collect();
        down.into_iter().for_each(|member| self.restart(member));
        let members: Vec<u64> = self.hosts.keys().copied().collect();
        for member in members {
            self.fill(member, false);
            self.hosts.get_mut(&member).unwrap().pace = 1;
        }
        let mut ticket = None;
        self.until(150, "a committed proposal", |network| {
            let is_settled = ticket.is_some_and(|ticket| network.settled.contains_key(&ticket));
            let is_committed = ticket.is_some_and(|ticket| network.committed.contains_key(&ticket));
            if let Some(leader) = network.leader().filter(|_| !is_committed && (ticket.is_none() || is_settled)) {
                ticket = network.propose(leader, 5);
            }
            is_committed
        });
        let last = *self.log.keys().last().unwrap();
        self.until(100, "all members have applied everything", |network| network.agree(last));
    }

    fn agree(&self, last: u64) -> bool {
        let Some(leader) = self.leader() else { return false };
        let members = self.hosts[&leader].consensus.members();
        let takes_part =
            |member: &MemberId| self.hosts.get(&member.0).is_some_and(|host| host.consensus.applied().0 >= last);
        !members.is_changing() && members.voters.iter().chain(&members.learners).all(takes_part)
    }
}
