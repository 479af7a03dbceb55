//! Membership changes and their encoding in log entries.

use std::collections::BTreeSet;

use types::VoterId;
use types::limits::QUORUM_MEMBERS_MAX;
use types::quorum::{EntryKind, LogContent, Membership};
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// One step of a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Promotes a learner. It should have nearly caught up, because it cannot acknowledge entries
    /// until it has.
    AddVoter(VoterId),
    /// Adds a new member, or demotes a voter.
    AddLearner(VoterId),
    Remove(VoterId),
}

/// Returns whether the changes are valid. Only learners can become voters, and at least one voter
/// must remain.
pub(crate) fn is_allowed(membership: &Membership, changes: &[Change]) -> bool {
    let (mut voters, mut learners) = (membership.voters.clone(), membership.learners.clone());
    let is_each_valid = changes.iter().all(|change| match change {
        Change::AddVoter(member) => learners.remove(member) && voters.insert(*member),
        Change::AddLearner(member) => {
            voters.remove(member);
            learners.insert(*member)
        }
        Change::Remove(member) => voters.remove(member) || learners.remove(member),
    });
    let count = voters.len() + learners.len();
    let has_valid_length = !changes.is_empty() && changes.len() <= QUORUM_MEMBERS_MAX;
    has_valid_length && is_each_valid && !voters.is_empty() && count <= QUORUM_MEMBERS_MAX
}

/// Returns the voters after the last entry of a log, committed or not.
pub fn last_voters(content: &LogContent) -> BTreeSet<VoterId> {
    let mut voters = content.snapshot.membership.voters.clone();
    let entries = (content.entries.iter()).filter(|entry| entry.kind == EntryKind::Membership);
    for change in entries.filter_map(|it| decode_changes(&it.data)).flatten() {
        match change {
            Change::AddVoter(member) => voters.insert(member),
            Change::AddLearner(member) | Change::Remove(member) => voters.remove(&member),
        };
    }
    voters
}

const ADD_VOTER: u8 = 0;
const ADD_LEARNER: u8 = 1;
const REMOVE: u8 = 2;

/// The encoding of one [`Change`].
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawChange {
    kind: u8,
    member: U64,
}

pub(crate) fn encode_changes(changes: &[Change]) -> Vec<u8> {
    let raw = |change: &Change| {
        let (kind, member) = match *change {
            Change::AddVoter(member) => (ADD_VOTER, member),
            Change::AddLearner(member) => (ADD_LEARNER, member),
            Change::Remove(member) => (REMOVE, member),
        };
        let member = member.get().into();
        RawChange { kind, member }
    };
    let raw: Vec<_> = changes.iter().map(raw).collect();
    raw.as_bytes().to_vec()
}

/// Decodes the output of [`encode_changes`]. Returns `None` if the bytes are malformed.
pub(crate) fn decode_changes(bytes: &[u8]) -> Option<Vec<Change>> {
    let raw = <[RawChange]>::ref_from_bytes(bytes).ok()?;
    if raw.len() > QUORUM_MEMBERS_MAX {
        return None;
    }
    let change = |raw: &RawChange| {
        let member = VoterId::from_number(raw.member.get())?;
        match raw.kind {
            ADD_VOTER => Some(Change::AddVoter(member)),
            ADD_LEARNER => Some(Change::AddLearner(member)),
            REMOVE => Some(Change::Remove(member)),
            _ => None,
        }
    };
    raw.iter().map(change).collect()
}
