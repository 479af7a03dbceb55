//! Detects that this member's log has been rolled back, and keeps such logs from deciding elections.

use raft::eraftpb::{Entry, Message, MessageType};
use types::quorum::EntryId;

use super::Member;
use crate::convert::{NO_MEMBER, entry_data, entry_id};
use crate::error::MessageError;
use crate::mutants::{Mutant, is_on};
use crate::vote_guard::log_end;

pub(super) fn is_from_leader(message: &Message) -> bool {
    matches!(
        message.get_msg_type(),
        MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot
    )
}

impl Member {
    /// Checks a leader's message against the local log.
    ///
    /// On an error, the message must not reach raft-rs, which would panic or commit the wrong
    /// entries.
    pub(super) fn check_history(&mut self, message: &Message) -> Result<(), MessageError> {
        if !is_from_leader(message) || message.term < self.raw.raft.term {
            return Ok(());
        }
        if self.membership.is_sole_voter(self.id) && message.term > self.raw.raft.term {
            // No leader can be elected without the sole voter, so there must be two quorums.
            return Err(MessageError::Invalid(
                "the leader belongs to another quorum",
            ));
        }
        if self.has_lost_entries(message) {
            self.depose_leader(message);
            let committed = message.commit;
            return Err(MessageError::EntriesLost { committed });
        }
        Ok(())
    }

    /// Returns whether a leader's entries contradict the local ones. This needs no term IDs, but
    /// finds only the forks that lie within the message.
    pub(super) fn has_conflict(&self, message: &Message) -> bool {
        if message.term < self.raw.raft.term {
            return false;
        }
        let log = &self.raw.raft.raft_log;
        let (committed, committed_term) = log.commit_info();
        let snapshot = message.get_snapshot().get_metadata();
        let before = match message.get_msg_type() {
            MessageType::MsgAppend => (message.log_term, message.index),
            MessageType::MsgSnapshot => (snapshot.term, snapshot.index),
            _ => return false,
        };
        let before = EntryId {
            term: before.0,
            index: before.1,
        };
        let differs = |id: &EntryId| {
            // raft-rs returns term 0 for an entry that a snapshot has replaced.
            let own = log.term(id.index).unwrap_or(0);
            id.term > committed_term || (own != 0 && own != id.term)
        };
        let sent = std::iter::once(before).chain(message.entries.iter().map(entry_id));
        let mut sent = sent.take_while(|id| id.index <= committed);
        let is_reused = |entry: &Entry| {
            let own = self.raw.store().entry(entry.index);
            own.is_some_and(|own| own.term == entry.term && entry_data(own) != entry_data(entry))
        };
        sent.any(|id| differs(&id)) || message.entries.iter().any(is_reused)
    }

    /// Returns whether acknowledged entries are missing. A heartbeat commits only entries that this
    /// member has acknowledged. They are lost if the log is shorter, and may have been replaced if
    /// the log has no entry from the leader's term.
    fn has_lost_entries(&self, message: &Message) -> bool {
        let last = self.last();
        message.get_msg_type() == MessageType::MsgHeartbeat
            && message.commit > self.raw.raft.raft_log.committed
            && (message.commit > last.index || last.term < message.term)
    }

    /// Moves to the next term, which makes the leader step down at its next heartbeat. A leader
    /// never resends acknowledged entries, whereas a new leader probes every log. This also
    /// prevents a second vote in a term whose first vote was lost with the entries.
    fn depose_leader(&mut self, heartbeat: &Message) {
        if is_on(Mutant::LostEntriesNotReported) {
            return;
        }
        self.votes.record_committed(EntryId {
            term: heartbeat.term,
            index: heartbeat.commit,
        });
        self.raw.raft.become_follower(heartbeat.term + 1, NO_MEMBER);
    }

    /// Prevents a message from electing a candidate that may lack committed entries. Returns `None`
    /// if the message must be dropped.
    pub(super) fn guard_vote(&self, mut message: Message) -> Option<Message> {
        let supports = |last| self.votes.supports(last, self.id, &self.membership);
        match message.get_msg_type() {
            // This member has lost its log, including its term and its vote.
            MessageType::MsgRequestPreVote | MessageType::MsgRequestVote
                if self.last().index == 0 =>
            {
                return None;
            }
            // Present the candidate's log as empty. raft-rs then rejects it, and its response
            // carries the term and the commit index.
            MessageType::MsgRequestPreVote | MessageType::MsgRequestVote
                if !supports(log_end(&message)) =>
            {
                (message.log_term, message.index) = (0, 0);
            }
            MessageType::MsgRequestPreVoteResponse | MessageType::MsgRequestVoteResponse
                if !message.reject && !supports(self.last()) =>
            {
                return None;
            }
            _ => {}
        }
        Some(message)
    }

    /// Adds the last committed entry to a response that only reports a newer term. Otherwise,
    /// voters excluded by a quorum recovery would adopt that term and elect one of their outdated
    /// logs in the next one.
    pub(super) fn add_commit(&self, message: &mut Message) {
        let reports_term = match message.get_msg_type() {
            MessageType::MsgRequestPreVoteResponse => message.reject,
            MessageType::MsgAppendResponse => message.index == 0,
            _ => false,
        };
        if reports_term && message.commit == 0 {
            let (index, term) = self.raw.raft.raft_log.commit_info();
            let committed = self.votes.committed().max(EntryId { term, index });
            (message.commit, message.commit_term) = (committed.index, committed.term);
        }
    }
}
