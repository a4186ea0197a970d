//! The members of the Raft group, the rules for changing them, and the encoding of such changes.
//!
//! The raft crate expects membership changes as protobuf. It only parses those that this node has just created.
//! Changes from the log are read by [`decode`], which accepts exactly the few fields that are used, in the canonical
//! encoding. So bytes from peers never reach protobuf's own parser.

use super::limits::{CHANGES_MAX, MEMBERS_MAX, NUMBER_MAX, VOTERS_MAX};
use super::wire::WireError;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState};
use std::collections::BTreeSet;
use std::fmt;

/// The number of a node in the Raft group. It is never 0 and never reused, even after the node has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A change of one member. Changes that are proposed together take effect together, by joint consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MemberChange {
    /// Adds a member without a vote.
    AddLearner(MemberId),
    /// Turns a learner into a voter. It should have caught up, or its vote delays commits.
    Promote(MemberId),
    /// Turns a voter into a learner.
    Demote(MemberId),
    /// Removes a member for good.
    Remove(MemberId),
}

impl MemberChange {
    pub fn member(self) -> MemberId {
        match self {
            MemberChange::AddLearner(member)
            | MemberChange::Promote(member)
            | MemberChange::Demote(member)
            | MemberChange::Remove(member) => member,
        }
    }
}

/// Why a change of members is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberChangeError {
    /// There are no changes.
    #[error("there is nothing to change")]
    Empty,
    /// There are more than [`CHANGES_MAX`] changes.
    #[error("at most {CHANGES_MAX} members can be changed at once")]
    TooMany,
    /// The number is 0 or too large.
    #[error("the member number is invalid")]
    Number,
    /// Two changes concern the same member.
    #[error("member {0} is named twice")]
    Twice(MemberId),
    /// The node is already a member.
    #[error("node {0} is already a member")]
    Known(MemberId),
    /// The node is not a member.
    #[error("node {0} is not a member")]
    Unknown(MemberId),
    /// The member already has that role.
    #[error("member {0} already has that role")]
    Role(MemberId),
    /// The number of voters would be 0 or exceed [`VOTERS_MAX`].
    #[error("there would be {0} voters; 1 to {VOTERS_MAX} are allowed")]
    Voters(usize),
    /// The number of members would exceed [`MEMBERS_MAX`].
    #[error("there would be more than {MEMBERS_MAX} members")]
    Members,
    /// The leader would lose its vote. It must transfer its leadership first.
    #[error("the leader would lose its vote; transfer leadership first")]
    Leader,
}

/// The members at some index of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberSet {
    pub voters: BTreeSet<MemberId>,
    pub learners: BTreeSet<MemberId>,
    /// The previous voters, while a change of several voters is in progress. Decisions need a majority of both sets.
    pub voters_before: BTreeSet<MemberId>,
}

impl MemberSet {
    pub(super) fn of(state: &ConfState) -> MemberSet {
        let set = |list: &[u64]| list.iter().map(|member| MemberId(*member)).collect::<BTreeSet<_>>();
        MemberSet {
            voters: set(&state.voters),
            learners: set(&state.learners),
            voters_before: set(&state.voters_outgoing),
        }
    }

    /// Whether a change is in progress.
    pub fn is_changing(&self) -> bool {
        !self.voters_before.is_empty()
    }

    pub fn contains(&self, member: MemberId) -> bool {
        self.voters.contains(&member) || self.learners.contains(&member) || self.voters_before.contains(&member)
    }

    /// Returns the members after these changes.
    ///
    /// # Errors
    ///
    /// [`MemberChangeError`]
    pub fn after(&self, changes: &[MemberChange]) -> Result<MemberSet, MemberChangeError> {
        if changes.is_empty() {
            return Err(MemberChangeError::Empty);
        }
        if changes.len() > CHANGES_MAX {
            return Err(MemberChangeError::TooMany);
        }
        let mut after = self.clone();
        let mut named = BTreeSet::new();
        for change in changes {
            let member = change.member();
            if member.0 == 0 || member.0 > NUMBER_MAX {
                return Err(MemberChangeError::Number);
            }
            if !named.insert(member) {
                return Err(MemberChangeError::Twice(member));
            }
            let (votes, learns) = (self.voters.contains(&member), self.learners.contains(&member));
            match change {
                MemberChange::AddLearner(_) if votes || learns => return Err(MemberChangeError::Known(member)),
                MemberChange::Promote(_) | MemberChange::Demote(_) | MemberChange::Remove(_) if !votes && !learns => {
                    return Err(MemberChangeError::Unknown(member));
                }
                MemberChange::Promote(_) if votes => return Err(MemberChangeError::Role(member)),
                MemberChange::Demote(_) if learns => return Err(MemberChangeError::Role(member)),
                _ => {}
            }
            after.voters.remove(&member);
            after.learners.remove(&member);
            match change {
                MemberChange::Promote(_) => after.voters.insert(member),
                MemberChange::AddLearner(_) | MemberChange::Demote(_) => after.learners.insert(member),
                MemberChange::Remove(_) => false,
            };
        }
        if !(1..=VOTERS_MAX).contains(&after.voters.len()) {
            return Err(MemberChangeError::Voters(after.voters.len()));
        }
        if after.voters.len() + after.learners.len() > MEMBERS_MAX {
            return Err(MemberChangeError::Members);
        }
        Ok(after)
    }
}

pub(super) fn proposal(changes: &[MemberChange]) -> ConfChangeV2 {
    let single = |change: &MemberChange| {
        let mut single = ConfChangeSingle { node_id: change.member().0, ..ConfChangeSingle::default() };
        single.set_change_type(match change {
            MemberChange::Promote(_) => ConfChangeType::AddNode,
            MemberChange::AddLearner(_) | MemberChange::Demote(_) => ConfChangeType::AddLearnerNode,
            MemberChange::Remove(_) => ConfChangeType::RemoveNode,
        });
        single
    };
    let changes = changes.iter().map(single).collect::<Vec<_>>().into();
    ConfChangeV2 { changes, ..ConfChangeV2::default() }
}

// --- encoding: field 2 of ConfChangeV2 is a list of messages; their field 1 is the type, and field 2 the member

const TAG_CHANGE: u8 = 2 << 3 | 2;
const TAG_TYPE: u8 = 1 << 3;
const TAG_MEMBER: u8 = 2 << 3;

const TYPES: [ConfChangeType; 3] =
    [ConfChangeType::AddNode, ConfChangeType::RemoveNode, ConfChangeType::AddLearnerNode];

/// Encodes a change exactly like protobuf. The end of a joint change has no bytes. This
/// documents what `decode` accepts.
#[cfg(test)]
pub(super) fn encode(change: &ConfChangeV2) -> Vec<u8> {
    let mut out = Vec::new();
    for single in change.changes.iter() {
        let mut inner = Vec::new();
        // Protobuf omits fields with default values, here the first type.
        let kind = TYPES.iter().position(|kind| *kind == single.get_change_type()).unwrap_or_default() as u8;
        if kind != 0 {
            inner.extend([TAG_TYPE, kind]);
        }
        inner.push(TAG_MEMBER);
        let mut rest = single.node_id;
        while rest >= 0x80 {
            inner.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        inner.push(rest as u8);
        out.extend([TAG_CHANGE, inner.len() as u8]);
        out.extend(inner);
    }
    out
}

/// Decodes a change, and accepts only the canonical encoding.
///
/// # Errors
///
/// [`WireError`], for any invalid input.
pub(super) fn decode(bytes: &[u8]) -> Result<ConfChangeV2, WireError> {
    const WRONG: WireError = WireError::Invalid("a change of members");
    let mut changes = Vec::new();
    let mut rest = bytes;
    while let Some((&tag, after)) = rest.split_first() {
        let (&len, after) = after.split_first().ok_or(WireError::Short)?;
        let (inner, after) = after.split_at_checked(usize::from(len)).ok_or(WireError::Short)?;
        rest = after;
        if tag != TAG_CHANGE || changes.len() == CHANGES_MAX {
            return Err(WRONG);
        }
        let (kind, inner) = match inner {
            [TAG_TYPE, kind, inner @ ..] if *kind != 0 => (*TYPES.get(usize::from(*kind)).ok_or(WRONG)?, inner),
            inner => (TYPES[0], inner),
        };
        let [TAG_MEMBER, digits @ ..] = inner else { return Err(WRONG) };
        let mut single = ConfChangeSingle::default();
        single.set_change_type(kind);
        single.node_id = varint(digits).ok_or(WRONG)?;
        changes.push(single);
    }
    Ok(ConfChangeV2 { changes: changes.into(), ..ConfChangeV2::default() })
}

/// Decodes a varint that takes up all the bytes and has no superfluous ones.
fn varint(digits: &[u8]) -> Option<u64> {
    let (&last, before) = digits.split_last()?;
    let shape = digits.len() <= 9 && last < 0x80 && last != 0 && before.iter().all(|digit| *digit >= 0x80);
    let number = digits.iter().rev().fold(0, |number, digit| number << 7 | u64::from(digit & 0x7f));
    (shape && number <= NUMBER_MAX).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(voters: &[u64], learners: &[u64]) -> MemberSet {
        let set = |list: &[u64]| list.iter().map(|member| MemberId(*member)).collect::<BTreeSet<_>>();
        MemberSet { voters: set(voters), learners: set(learners), voters_before: BTreeSet::new() }
    }

    #[test]
    fn several_members_change_at_once() {
        let before = members(&[1, 2, 3], &[4]);
        let after = before.after(&[
            MemberChange::Promote(MemberId(4)),
            MemberChange::Remove(MemberId(1)),
            MemberChange::Demote(MemberId(2)),
        ]);
        assert_eq!(after, Ok(members(&[3, 4], &[2])));
        assert_eq!(before.after(&[MemberChange::AddLearner(MemberId(9))]), Ok(members(&[1, 2, 3], &[4, 9])));
    }

    #[test]
    fn invalid_changes_are_rejected() {
        let before = members(&[1], &[4]);
        for (changes, why) in [
            (&[][..], MemberChangeError::Empty),
            (&[MemberChange::AddLearner(MemberId(0))], MemberChangeError::Number),
            (&[MemberChange::AddLearner(MemberId(u64::MAX))], MemberChangeError::Number),
            (&[MemberChange::AddLearner(MemberId(4))], MemberChangeError::Known(MemberId(4))),
            (&[MemberChange::Promote(MemberId(5))], MemberChangeError::Unknown(MemberId(5))),
            (&[MemberChange::Promote(MemberId(1))], MemberChangeError::Role(MemberId(1))),
            (&[MemberChange::Demote(MemberId(4))], MemberChangeError::Role(MemberId(4))),
            (&[MemberChange::Remove(MemberId(1))], MemberChangeError::Voters(0)),
            (
                &[MemberChange::Remove(MemberId(4)), MemberChange::Promote(MemberId(4))],
                MemberChangeError::Twice(MemberId(4)),
            ),
            (&[MemberChange::Remove(MemberId(4)); CHANGES_MAX + 1], MemberChangeError::TooMany),
        ] {
            assert_eq!(before.after(changes), Err(why), "{changes:?}");
        }
        let many = members(&[1, 2, 3, 4, 5, 6, 7], &[8]);
        assert_eq!(many.after(&[MemberChange::Promote(MemberId(8))]), Err(MemberChangeError::Voters(8)));
    }

    fn change() -> impl proptest::strategy::Strategy<Value = MemberChange> {
        use proptest::prelude::*;
        let member = prop_oneof![1_u64..300, 1..=NUMBER_MAX].prop_map(MemberId);
        (0..4, member).prop_map(|(kind, member)| match kind {
            0 => MemberChange::AddLearner(member),
            1 => MemberChange::Promote(member),
            2 => MemberChange::Demote(member),
            _ => MemberChange::Remove(member),
        })
    }

    proptest::proptest! {
        #[test]
        fn changes_are_encoded_like_protobuf(changes in proptest::collection::vec(change(), 0..CHANGES_MAX)) {
            let proposal = proposal(&changes);
            let bytes = encode(&proposal);
            proptest::prop_assert_eq!(&bytes, &protobuf::Message::write_to_bytes(&proposal).unwrap());
            proptest::prop_assert_eq!(decode(&bytes).unwrap(), proposal);
        }

        #[test]
        fn each_change_has_one_encoding(bytes: Vec<u8>, spoiled in proptest::collection::vec(change(), 1..4),
            at: proptest::sample::Index, byte: u8) {
            let mut nearly = encode(&proposal(&spoiled));
            let at = at.index(nearly.len());
            nearly[at] = byte;
            for bytes in [bytes, nearly[..at].to_vec(), nearly] {
                if let Ok(change) = decode(&bytes) {
                    proptest::prop_assert_eq!(encode(&change), bytes);
                }
            }
        }
    }
}
