//! Restricts votes beyond Raft's rule, because a member's disk may be an older copy.
//!
//! Raft compares a candidate's log with the voter's own. That is not enough if the voter has lost
//! entries that it acknowledged, so the candidate is also compared with everything that other
//! members have reported.

use std::collections::{BTreeMap, BTreeSet};

use raft::eraftpb::{Message, MessageType};
use types::VoterId;
use types::quorum::{EntryId, Membership};

use crate::mutants::{Mutant, is_on};

pub(crate) struct VoteGuard {
    /// The last entry that is known to be committed, whether this member has it or not.
    committed: EntryId,
    /// The highest commit index of the newest leader, with that leader's term.
    leader_commit: EntryId,
    /// The log ends of the other voters. This becomes `None` when startup ends, because a leader is
    /// known or the wait has timed out.
    startup_logs: Option<BTreeMap<u64, EntryId>>,
    /// Whether this member has applied everything that a leader had committed, since it started.
    has_caught_up: bool,
    /// The latest term in which this member received an unverified vote.
    unverified_term: Option<u64>,
}

impl VoteGuard {
    pub(crate) fn new() -> Self {
        Self {
            committed: EntryId::default(),
            leader_commit: EntryId::default(),
            startup_logs: Some(BTreeMap::new()),
            has_caught_up: false,
            unverified_term: None,
        }
    }

    /// Records the commit index and the log end that a message reveals.
    pub(crate) fn observe(&mut self, message: &Message) {
        let at = |term| EntryId {
            term,
            index: message.commit,
        };
        self.record_committed(at(message.commit_term));
        match message.get_msg_type() {
            MessageType::MsgAppend | MessageType::MsgHeartbeat => {
                self.leader_commit = self.leader_commit.max(at(message.term));
            }
            MessageType::MsgRequestPreVote | MessageType::MsgRequestVote => {
                if let Some(logs) = &mut self.startup_logs {
                    logs.insert(message.from, log_end(message));
                }
            }
            _ => {}
        }
    }

    pub(crate) fn record_committed(&mut self, entry: EntryId) {
        if entry.term > 0 {
            self.committed = self.committed.max(entry);
        }
    }

    pub(crate) fn committed(&self) -> EntryId {
        self.committed
    }

    /// Returns the highest commit index that the leader of a term has sent.
    pub(crate) fn leader_commit(&self, term: u64) -> u64 {
        let EntryId { term: known, index } = self.leader_commit;
        if known == term { index } else { 0 }
    }

    pub(crate) fn end_startup(&mut self) {
        self.startup_logs = None;
    }

    pub(crate) fn record_caught_up(&mut self) {
        self.has_caught_up = true;
    }

    pub(crate) fn has_caught_up(&self) -> bool {
        self.has_caught_up
    }

    /// Returns whether this member's vote could elect a log that lacks committed entries, if its
    /// disk is an older copy: it has neither caught up nor waited for all other voters.
    pub(crate) fn is_unverified(&self) -> bool {
        !self.has_caught_up && self.startup_logs.is_none()
    }

    pub(crate) fn record_unverified_vote(&mut self, term: u64) {
        self.unverified_term = self.unverified_term.max(Some(term));
    }

    /// Returns whether this member's election in `term` may depend on an unverified vote.
    pub(crate) fn is_election_unverified(&self, term: u64) -> bool {
        self.is_unverified() || self.unverified_term == Some(term)
    }

    /// Returns whether a candidate whose log ends at `last` may be elected. The candidate may be
    /// `own` itself.
    ///
    /// A member that has just started cannot know whether its disk was restored. It waits until
    /// every other voter has reported its log, and supports only the most complete one.
    pub(crate) fn supports(&self, last: EntryId, own: VoterId, membership: &Membership) -> bool {
        let leader = self.leader_commit;
        let has_committed =
            last >= self.committed && (last.term > leader.term || last.index >= leader.index);
        let is_most_complete = self.startup_logs.as_ref().is_none_or(|logs| {
            let voters = membership.voters.union(&membership.outgoing);
            let mut others = voters.filter(|&&voter| voter != own);
            others.all(|voter| logs.get(&voter.get()).is_some_and(|&end| end <= last))
        });
        (has_committed && is_most_complete) || is_on(Mutant::RestoredVoterVotesFreely)
    }
}

/// Returns whether the other voters can form a majority without `member`. If they cannot, each of
/// them has every committed entry.
pub(crate) fn is_dispensable(member: VoterId, membership: &Membership) -> bool {
    let can_spare = |voters: &BTreeSet<VoterId>| voters.len() >= 3 || !voters.contains(&member);
    can_spare(&membership.voters) && can_spare(&membership.outgoing)
}

/// Returns the last entry of the candidate that sent a vote request.
pub(crate) fn log_end(request: &Message) -> EntryId {
    EntryId {
        term: request.log_term,
        index: request.index,
    }
}
