//! Journals after crashes, flipped bits, full disks and failing syncs.

use super::super::journal::simulated::SimulatedDisk;
use super::super::journal::{Error, Journal, JournalOwner, JournalStart, RecoveredLog};
use super::super::{Consensus, ConsensusOptions, Index, JournalWrite, MemberId};
use crate::id::Id;
use larder_testing::{Random, seed};
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use std::collections::BTreeSet;

const IDENTITY: JournalOwner = JournalOwner { cluster: Id::new([1; 20]), node: Id::new([2; 20]), member: MemberId(3) };

fn found() -> JournalStart {
    JournalStart::Found { voters: BTreeSet::from([MemberId(3), MemberId(4)]), state: b"in the beginning".to_vec() }
}

fn entries(from: u64, term: u64, lens: &[usize]) -> Vec<Entry> {
    let entry = |(at, len): (usize, &usize)| {
        let mut entry = Entry::default();
        (entry.index, entry.term) = (from + at as u64, term);
        entry.data = vec![term as u8; *len].into();
        entry
    };
    lens.iter().enumerate().map(entry).collect()
}

fn vote(term: u64, vote: u64, commit: u64) -> Option<HardState> {
    let mut state = HardState::default();
    (state.term, state.vote, state.commit) = (term, vote, commit);
    Some(state)
}

fn snapshot(index: u64, term: u64, len: usize) -> Option<Snapshot> {
    let mut snapshot = Snapshot::default();
    let meta = snapshot.mut_metadata();
    (meta.index, meta.term) = (index, term);
    meta.set_conf_state(ConfState { voters: vec![3, 4], ..ConfState::default() });
    snapshot.data = vec![9; len].into();
    Some(snapshot)
}

/// A sequence of saves: votes, entries, replaced entries, a compaction, a leader's snapshot, and more entries.
fn saves() -> Vec<JournalWrite> {
    let save = |snapshot, entries, hard_state| JournalWrite { snapshot, entries, hard_state };
    vec![
        save(None, vec![], vote(2, 3, 1)),
        save(None, entries(2, 2, &[3, 0, 700]), None),
        save(None, entries(5, 2, &[1]), vote(2, 3, 4)),
        save(None, entries(5, 3, &[20, 600, 5]), vote(3, 4, 4)),
        save(snapshot(4, 2, 90), entries(5, 3, &[20, 600, 5]), vote(3, 4, 7)),
        save(None, entries(8, 3, &[40]), None),
        save(snapshot(20, 5, 700), vec![], vote(5, 0, 20)),
        save(None, entries(21, 5, &[1, 2, 3]), vote(5, 0, 22)),
    ]
}

/// The expected content of a journal.
#[derive(Clone, Debug, PartialEq)]
struct JournalContent {
    snapshot: Option<Snapshot>,
    entries: Vec<Entry>,
    hard_state: HardState,
}

impl JournalContent {
    fn of(recovered: &RecoveredLog) -> JournalContent {
        let RecoveredLog { snapshot, entries, hard_state, .. } = recovered;
        JournalContent { snapshot: snapshot.clone(), entries: entries.clone(), hard_state: hard_state.clone() }
    }

    fn save(&mut self, durable: &JournalWrite) {
        if let Some(snapshot) = &durable.snapshot {
            self.snapshot = Some(snapshot.clone());
            self.entries.clear();
        }
        if let Some(first) = durable.entries.first() {
            self.entries.retain(|entry| entry.index < first.index);
            self.entries.extend(durable.entries.clone());
        }
        if let Some(state) = &durable.hard_state {
            self.hard_state = state.clone();
        }
    }

    /// The content if the snapshot was written, but the log that belongs to it was not.
    fn with_snapshot_alone(mut self, snapshot: &Snapshot) -> JournalContent {
        let meta = snapshot.get_metadata();
        let agrees = self.entries.iter().any(|entry| (entry.index, entry.term) == (meta.index, meta.term));
        self.entries.retain(|entry| agrees && entry.index > meta.index);
        self.snapshot = Some(snapshot.clone());
        let state = &mut self.hard_state;
        if state.term < meta.term {
            (state.term, state.vote) = (meta.term, 0);
        }
        state.commit = state.commit.max(meta.index);
        self
    }
}

fn open(disk: SimulatedDisk) -> (Journal<SimulatedDisk>, RecoveredLog) {
    Journal::open(disk, IDENTITY).unwrap_or_else(|error| panic!("{error}"))
}

/// A journal after all saves.
fn filled_journal() -> (SimulatedDisk, JournalContent) {
    let (mut journal, recovered) = Journal::create(SimulatedDisk::default(), IDENTITY, found()).unwrap();
    let mut content = JournalContent::of(&recovered);
    for durable in &saves() {
        journal.save(durable).unwrap();
        content.save(durable);
    }
    (journal.into_disk(), content)
}

/// Saves until the power fails. Returns the disk, the acknowledged content, and the interrupted save.
fn live(power: usize) -> Option<(SimulatedDisk, JournalContent, Option<JournalWrite>)> {
    let (mut journal, recovered) = Journal::create(SimulatedDisk::with_power(power), IDENTITY, found()).ok()?;
    let mut content = JournalContent::of(&recovered);
    for durable in saves() {
        if journal.save(&durable).is_err() {
            return Some((journal.into_disk(), content, Some(durable)));
        }
        content.save(&durable);
    }
    Some((journal.into_disk(), content, None))
}

#[test]
fn a_crash_at_any_byte_loses_no_acknowledged_data() {
    let mut random = Random::new(seed());
    let mut cuts = 0;
    let mut torn = 0;
    for power in 0.. {
        let Some((disk, content, under_way)) = live(power) else { continue };
        for kind in 0..4 {
            let disk = if kind == 0 { disk.clone().kill() } else { disk.clone().crash(&mut random) };
            let (mut journal, recovered) = open(disk);
            let found = JournalContent::of(&recovered);
            torn += usize::from(recovered.torn.is_some());
            let mut allowed = vec![content.clone()];
            if let Some(durable) = &under_way {
                let mut after = content.clone();
                after.save(durable);
                allowed.push(after);
                allowed.extend(durable.snapshot.iter().map(|snapshot| content.clone().with_snapshot_alone(snapshot)));
            }
            assert!(allowed.contains(&found), "power {power}:\n{found:?}\nis not one of\n{allowed:?}");
            // The journal accepts new entries, and no frame is torn again.
            let last = recovered.last().0;
            let more = JournalWrite { snapshot: None, entries: entries(last + 1, 9, &[10]), hard_state: None };
            journal.save(&more).unwrap();
            let (_, again) = open(journal.into_disk().crash(&mut random));
            assert_eq!((again.last(), again.torn), (Index(last + 1), None));
        }
        cuts += 1;
        if under_way.is_none() {
            break;
        }
    }
    assert!(cuts > 3000 && torn > 1000, "{cuts} places, {torn} torn frames");
}

#[test]
fn a_cluster_needs_a_valid_number_of_voters() {
    for voters in [vec![], vec![0, 1], (1..=8).collect()] {
        let voters = voters.into_iter().map(MemberId).collect();
        let start = JournalStart::Found { voters, state: Vec::new() };
        assert!(matches!(Journal::create(SimulatedDisk::default(), IDENTITY, start), Err(Error::Start(_))));
    }
}

#[test]
fn a_crash_during_creation_leaves_no_journal() {
    let mut random = Random::new(seed());
    for power in 0.. {
        let disk = SimulatedDisk::with_power(power);
        match Journal::create(disk, IDENTITY, found()) {
            Ok((journal, _)) => {
                assert!(Journal::open(journal.into_disk().crash(&mut random), IDENTITY).is_ok());
                return;
            }
            Err(error) => assert!(matches!(error, Error::Io { .. } | Error::Poisoned { .. }), "{error}"),
        }
    }
}

#[test]
fn a_flipped_bit_is_reported_and_no_file_is_changed() {
    let (mut disk, content) = filled_journal();
    for name in disk.names() {
        for bit in 0..disk.bytes(&name).len() * 8 {
            let mut disk = disk.clone();
            disk.bytes(&name)[bit / 8] ^= 1 << (bit % 8);
            match Journal::open(disk.clone(), IDENTITY) {
                Err(Error::Damaged { .. } | Error::Newer { .. }) => {}
                Err(other) => panic!("{name}, bit {bit}: {other}"),
                Ok(_) => panic!("{name}, bit {bit}: it was opened"),
            }
        }
    }
    assert_eq!(JournalContent::of(&open(disk).1), content);
}

#[test]
fn a_missing_file_is_reported() {
    use super::super::journal::Disk;
    let (mut journal, _) = Journal::create(SimulatedDisk::default(), IDENTITY, found()).unwrap();
    for at in 0..12 {
        journal
            .save(&JournalWrite { snapshot: None, entries: entries(2 + at, 2, &[1 << 20]), hard_state: None })
            .unwrap();
    }
    let disk = journal.into_disk();
    assert_eq!(disk.names().len(), 5, "{:?}", disk.names());
    assert_eq!(open(disk.clone()).1.last(), Index(13));
    for name in disk.names().into_iter().filter(|name| *name != "log-0000000000000004") {
        let mut disk = disk.clone();
        disk.remove(&name).unwrap();
        let error = Journal::open(disk, IDENTITY).err().unwrap();
        let missing =
            format!("the journal is damaged: {name}, byte 0: the file is missing. Nothing was changed. To continue, ");
        assert!(error.to_string().starts_with(&missing), "{error}");
    }
}

#[test]
fn a_foreign_journal_is_rejected() {
    let (disk, _) = filled_journal();
    for (identity, words) in [
        (JournalOwner { cluster: Id::new([7; 20]), ..IDENTITY }, "belongs to another cluster: "),
        (JournalOwner { node: Id::new([7; 20]), ..IDENTITY }, "belongs to another node: "),
        (
            JournalOwner { member: MemberId(4), ..IDENTITY },
            "says member 3, but this is member 4. Nothing was changed. Start this ",
        ),
    ] {
        let error = Journal::open(disk.clone(), identity).err().unwrap().to_string();
        assert!(error.contains(words), "{error}");
    }
    let mut newer = disk.clone();
    let name = newer.names().pop().unwrap();
    newer.bytes(&name)[8] = 2;
    let error = Journal::open(newer, IDENTITY).err().unwrap().to_string();
    assert!(error.contains("has format 2, and this version reads up to 1"), "{error}");
    assert!(matches!(Journal::open(SimulatedDisk::default(), IDENTITY), Err(Error::Absent)));
}

#[test]
fn after_a_failed_sync_the_save_can_be_repeated() {
    for (nth, snapshot) in [(0, None), (1, snapshot(30, 5, 10))] {
        let (disk, _) = filled_journal();
        let mut random = Random::new(nth);
        let (mut journal, _) = open(disk);
        let files = journal.disk().names();
        journal.disk().fails_sync = true;
        let base = if snapshot.is_some() { 31 } else { 24 };
        let durable = JournalWrite { snapshot, entries: entries(base, 6, &[5]), hard_state: None };
        for _ in 0..2 {
            assert!(matches!(journal.save(&durable), Err(Error::Poisoned { .. })));
        }
        journal.disk().fails_sync = false;
        journal.save(&durable).unwrap();
        let names = journal.disk().names();
        assert!(!files.iter().any(|name| name.starts_with("log-") && names.contains(name)), "{names:?}");
        assert_eq!(open(journal.into_disk().crash(&mut random)).1.last(), Index(base));
    }
}

#[test]
fn a_full_disk_is_reported_and_loses_no_data() {
    let mut random = Random::new(seed());
    for spare in 0..3000 {
        let (disk, mut content) = filled_journal();
        let (mut journal, _) = open(disk);
        journal.disk().room = Some(journal.disk().used() + spare);
        let after = [
            JournalWrite { snapshot: None, entries: entries(24, 6, &[900]), hard_state: vote(6, 3, 20) },
            JournalWrite { snapshot: snapshot(24, 6, 500), entries: vec![], hard_state: vote(6, 3, 24) },
            JournalWrite { snapshot: None, entries: entries(25, 6, &[100]), hard_state: None },
        ];
        for durable in &after {
            if let Err(error) = journal.save(durable) {
                assert!(matches!(error, Error::Full { .. }), "{error}");
                // If another process opens the journal now, it finds the acknowledged data.
                let mut disk = journal.disk().clone().crash(&mut random);
                disk.room = None;
                let found = JournalContent::of(&open(disk).1);
                let alone = durable.snapshot.iter().map(|snapshot| content.clone().with_snapshot_alone(snapshot));
                assert!(alone.chain([content.clone()]).any(|allowed| allowed == found), "{spare}: {found:?}");
                journal.disk().room = None;
                journal.save(durable).unwrap();
            }
            content.save(durable);
        }
        assert_eq!(JournalContent::of(&open(journal.into_disk()).1), content);
    }
}

#[test]
fn a_member_on_a_full_disk_applies_its_log_and_sends_nothing_until_there_is_room() {
    let (mut disk, content) = filled_journal();
    let names = disk.names();
    disk.room = Some(disk.used());
    let (mut journal, recovered) = open(disk);
    assert_eq!(JournalContent::of(&recovered), content);
    let mut consensus =
        Consensus::new(ConsensusOptions { member: IDENTITY.member, incarnation: 1 }, recovered).unwrap();
    let output = consensus.step(|write| journal.save(write)).unwrap().unwrap();
    assert!(output.restore.is_some() && output.messages.is_empty());
    assert_eq!(consensus.applied(), Index(22));
    // A pre-vote changes nothing that has to be saved, but it names the last entry.
    (0..100).for_each(|_| consensus.tick());
    assert!(matches!(consensus.step(|write| journal.save(write)), Err(Error::Full { .. })));
    assert_eq!(journal.disk().names(), names);
    journal.disk().room = None;
    assert!(!consensus.step(|write| journal.save(write)).unwrap().unwrap().messages.is_empty());
    assert_ne!(journal.disk().names(), names, "there is a new base log");
    let disk = journal.into_disk().crash(&mut Random::new(1));
    assert_eq!(JournalContent::of(&open(disk).1), content);
}

#[test]
fn repeated_saves_on_a_failing_disk_leave_no_pile_of_files() {
    let (mut disk, mut content) = filled_journal();
    disk.fails_folder_sync = true;
    let (mut journal, _) = open(disk);
    let durable = JournalWrite { snapshot: None, entries: entries(24, 6, &[5]), hard_state: vote(6, 3, 22) };
    for _ in 0..20 {
        assert!(matches!(journal.save(&durable), Err(Error::Poisoned { .. })));
    }
    assert_eq!(journal.disk().names().len(), 3, "a snapshot, the old log and the new one");
    journal.disk().fails_folder_sync = false;
    journal.save(&durable).unwrap();
    content.save(&durable);
    assert_eq!(journal.disk().names().len(), 2);
    assert_eq!(JournalContent::of(&open(journal.into_disk()).1), content);
}
