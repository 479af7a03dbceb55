//! Conversions between our types and those of raft-rs.

use raft::eraftpb::{self, ConfChangeSingle, ConfChangeType, ConfChangeV2, ConfState, EntryType};
use types::VoterId;
use types::quorum::{Entry, EntryId, EntryKind, HardState, Membership, TermStart};

use crate::change::{Change, decode_changes};

/// The ID that raft-rs uses for an absent leader or vote.
pub(crate) const NO_MEMBER: u64 = 0;

pub(crate) fn entry_id(entry: &eraftpb::Entry) -> EntryId {
    EntryId {
        term: entry.term,
        index: entry.index,
    }
}

/// Returns the payload of an entry. A membership change keeps its payload, encoded by
/// [`crate::change`], in the entry's context.
pub(crate) fn entry_data(entry: &eraftpb::Entry) -> &[u8] {
    match entry.get_entry_type() {
        EntryType::EntryNormal => &entry.data,
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => &entry.context,
    }
}

pub(crate) fn entry_kind(entry: &eraftpb::Entry) -> EntryKind {
    match entry.get_entry_type() {
        EntryType::EntryNormal => EntryKind::Data,
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => EntryKind::Membership,
    }
}

pub(crate) fn term_start_of(entry: &eraftpb::Entry) -> Option<TermStart> {
    let start = TermStart::of_entry(entry_id(entry), &entry.data);
    start.filter(|_| entry_kind(entry) == EntryKind::Data)
}

pub(crate) fn entry_from_raft(entry: &eraftpb::Entry) -> Entry {
    Entry {
        id: entry_id(entry),
        kind: entry_kind(entry),
        data: entry_data(entry).to_vec(),
    }
}

/// Builds a raft-rs entry. The data of a membership change can stay empty, because raft-rs reads it
/// only when the change is proposed.
pub(crate) fn entry_to_raft(id: EntryId, kind: EntryKind, data: Vec<u8>) -> eraftpb::Entry {
    let mut entry = eraftpb::Entry {
        term: id.term,
        index: id.index,
        ..Default::default()
    };
    match kind {
        EntryKind::Data => entry.data = data.into(),
        EntryKind::Membership => {
            entry.set_entry_type(EntryType::EntryConfChangeV2);
            entry.context = data.into();
        }
    }
    entry
}

/// Builds a raft-rs configuration change. An empty one leaves the joint configuration.
pub(crate) fn change_to_raft(changes: &[Change]) -> ConfChangeV2 {
    let single = |change: &Change| {
        let (kind, member) = match *change {
            Change::AddVoter(member) => (ConfChangeType::AddNode, member),
            Change::AddLearner(member) => (ConfChangeType::AddLearnerNode, member),
            Change::Remove(member) => (ConfChangeType::RemoveNode, member),
        };
        let mut single = ConfChangeSingle {
            node_id: member.get(),
            ..Default::default()
        };
        single.set_change_type(kind);
        single
    };
    let changes: Vec<_> = changes.iter().map(single).collect();
    ConfChangeV2 {
        changes: changes.into(),
        ..Default::default()
    }
}

/// Decodes the membership change in a committed entry. Returns `None` if it is malformed.
pub(crate) fn change_of(entry: &eraftpb::Entry) -> Option<ConfChangeV2> {
    decode_changes(&entry.context).map(|changes| change_to_raft(&changes))
}

pub(crate) fn hard_state_to_raft(state: &HardState) -> eraftpb::HardState {
    eraftpb::HardState {
        term: state.term,
        vote: state.vote.map_or(NO_MEMBER, VoterId::get),
        commit: state.commit,
        ..Default::default()
    }
}

pub(crate) fn hard_state_from_raft(state: &eraftpb::HardState) -> HardState {
    HardState {
        term: state.term,
        vote: VoterId::from_number(state.vote),
        commit: state.commit,
    }
}

pub(crate) fn membership_to_raft(membership: &Membership) -> ConfState {
    let numbers = |members: &std::collections::BTreeSet<VoterId>| {
        members.iter().map(|member| member.get()).collect()
    };
    ConfState {
        voters: numbers(&membership.voters),
        learners: numbers(&membership.learners),
        voters_outgoing: numbers(&membership.outgoing),
        learners_next: numbers(&membership.learners_next),
        // The leader always leaves a joint configuration automatically.
        auto_leave: !membership.outgoing.is_empty(),
        ..Default::default()
    }
}

pub(crate) fn membership_from_raft(state: &ConfState) -> Membership {
    let members = |numbers: &[u64]| {
        let members = numbers.iter().copied().filter_map(VoterId::from_number);
        members.collect()
    };
    Membership {
        voters: members(&state.voters),
        outgoing: members(&state.voters_outgoing),
        learners: members(&state.learners),
        learners_next: members(&state.learners_next),
    }
}
