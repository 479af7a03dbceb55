//! Detects that two members have committed different histories, and decides which of them stops.
//!
//! A member never passes a message from another history to raft-rs, so the two sides cannot elect,
//! depose or overwrite each other. It responds with a notice instead. A leader stops if it is the
//! only voter or most members contradict it. Otherwise the members that contradict it stop.

use raft::eraftpb::{Message, MessageType};
use types::VoterId;
use types::quorum::EntryId;

use super::Member;
use super::history::is_from_leader;
use crate::convert::NO_MEMBER;
use crate::error::MessageError;
use crate::lineage::{Contradiction, Lineage, is_same_quorum};
use crate::message::{FORK_NOTICE, Sender, is_about_votes};
use crate::mutants::{Mutant, is_on};
use crate::timing::{FORK_MEMORY, FORK_WAIT};

impl Member {
    /// Describes this member to the receiver of a message.
    pub(super) fn sender_of(&self, message: &Message) -> Sender {
        let (kind, starts) = (message.get_msg_type(), self.raw.store().term_starts());
        // A message that can change the receiver's term or replace its log has the whole history.
        let from = match kind {
            MessageType::MsgAppend => message.index,
            MessageType::MsgAppendResponse if message.index > 0 => u64::MAX,
            MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse => u64::MAX,
            _ => 0,
        };
        // The log may not have the entries up to the commit index of raft-rs yet.
        let committed = self.raw.store().hard_state().commit;
        let is_starting = is_about_votes(kind) && !self.votes.has_caught_up();
        Sender {
            lineage: (!starts.is_empty() || kind == FORK_NOTICE)
                .then(|| Lineage::since(starts, from, committed)),
            generations: is_starting.then_some(self.run.generations),
            is_unverified: is_starting && self.votes.is_unverified(),
            is_leader: kind == FORK_NOTICE && self.leads_unsynced(),
            is_in_doubt: self.leads_unsynced() && self.is_in_doubt(),
        }
    }

    /// Fails if the message comes from another history.
    pub(super) fn check_fork(
        &mut self,
        from: VoterId,
        message: &Message,
        sender: &Sender,
    ) -> Result<(), MessageError> {
        if self.is_rolled_back(message, sender) && !is_on(Mutant::RolledBackLeaderStays) {
            return Err(MessageError::RolledBack);
        }
        if message.get_msg_type() == FORK_NOTICE {
            let theirs = sender.lineage.as_ref().map_or(0, |it| it.committed);
            if !is_same_quorum(theirs, self.raw.store().hard_state().commit) {
                return Err(MessageError::Invalid("the quorum was recovered"));
            }
        } else if self.has_other_lineage(message, sender)
            || self.has_conflict(message)
            || self.is_beyond_log(message)
        {
            let mut notice = Message {
                to: message.from,
                term: self.raw.raft.term.max(1),
                ..Default::default()
            };
            notice.set_msg_type(FORK_NOTICE);
            self.send(vec![notice]);
        } else {
            return Ok(());
        }
        let leads_in = (sender.is_leader || is_from_leader(message)).then_some(message.term);
        Err(self.record_contradiction(from, leads_in))
    }

    /// Returns whether this member is the only voter, and the sender has committed an entry beyond
    /// the end of its log.
    fn is_rolled_back(&self, message: &Message, sender: &Sender) -> bool {
        let (term, index) = (message.commit_term, message.commit);
        let committed = sender.lineage.as_ref().map_or(0, |it| it.committed);
        let last = self.last();
        (index.max(committed) > last.index || EntryId { term, index } > last)
            && self.is_self_sufficient()
    }

    fn has_other_lineage(&self, message: &Message, sender: &Sender) -> bool {
        let log = self.raw.store();
        let (starts, committed) = (log.term_starts(), log.hard_state().commit);
        let without_ids;
        let lineage = match (&sender.lineage, message.get_msg_type()) {
            (Some(lineage), _) => lineage,
            // A leader may send entries before it writes the first ID, but no later leader does.
            (None, MessageType::MsgAppend | MessageType::MsgSnapshot)
                if starts
                    .first()
                    .is_some_and(|it| it.entry.term < message.term) =>
            {
                let snapshot = message.get_snapshot().get_metadata();
                without_ids = Lineage::since(&[], 0, message.commit.max(snapshot.index));
                &without_ids
            }
            (None, _) => return false,
        };
        // A leader has every committed entry, even if it does not know yet that they are committed.
        let shared = if is_from_leader(message) && message.term >= self.raw.raft.term {
            committed
        } else {
            committed.min(lineage.committed)
        };
        is_same_quorum(committed, lineage.committed)
            && lineage.has_forked_from(starts, shared)
            && !is_on(Mutant::TermIdsIgnored)
    }

    /// Returns whether a follower claims entries of this term that the leader has never had.
    fn is_beyond_log(&self, message: &Message) -> bool {
        message.get_msg_type() == MessageType::MsgAppendResponse
            && self.leads_unsynced()
            && message.term == self.raw.raft.term
            && message.index.max(message.reject_hint) > self.last().index
    }

    /// Returns the error that tells the caller whether this member must stop.
    fn record_contradiction(&mut self, from: VoterId, leads_in: Option<u64>) -> MessageError {
        let (now, known) = (self.now, &mut self.contradictions);
        known.retain(|&member, it| {
            now - it.last_tick <= FORK_MEMORY && (member != from || it.leads_in == leads_in)
        });
        let contradiction = known.entry(from).or_insert(Contradiction {
            leads_in,
            first_tick: now,
            last_tick: now,
        });
        contradiction.last_tick = now;
        let is_final = leads_in.is_some() && now - contradiction.first_tick >= FORK_WAIT;
        if self.leads_unsynced() && self.is_outnumbered() && !is_on(Mutant::RolledBackLeaderStays) {
            return MessageError::RolledBack;
        }
        if self.raw.raft.leader_id == from.get() {
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, NO_MEMBER);
        }
        if is_final {
            MessageError::Diverged
        } else {
            MessageError::Forked
        }
    }

    fn is_outnumbered(&self) -> bool {
        let against = &self.contradictions;
        let follows = |&(&id, progress): &(&u64, &raft::Progress)| {
            progress.matched > 0 && against.keys().all(|it| it.get() != id)
        };
        let followers = self.raw.raft.prs().iter().filter(follows).count();
        // Those that have elected this leader follow it, even if they have not responded yet.
        let majority = self.membership.voters.len() / 2 + 1;
        self.membership.is_sole_voter(self.id) || against.len() > followers.max(majority)
    }
}
