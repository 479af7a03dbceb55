//! Restricts votes beyond Raft's rule, because a member's disk may be an older copy.
//!
//! Raft compares a candidate's log with the voter's own. That is not enough if the voter has lost
//! entries that it acknowledged, so the candidate is also compared with everything that other
//! members have reported.

use std::collections::BTreeMap;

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
}

impl VoteGuard {
    pub(crate) fn new() -> Self {
        Self {
            committed: EntryId::default(),
            leader_commit: EntryId::default(),
            startup_logs: Some(BTreeMap::new()),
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

/// Returns the last entry of the candidate that sent a vote request.
pub(crate) fn log_end(request: &Message) -> EntryId {
    EntryId {
        term: request.log_term,
        index: request.index,
    }
}
