//! Turns each raft-rs `Ready` into ordered outputs.

use raft::eraftpb::{self, Entry, Message, MessageType};
use raft::{Ready, StateRole};
use types::VoterId;
use types::quorum::{EntryId, EntryKind, LogContent, Snapshot};

use super::{Member, Unsynced};
use crate::convert::{
    NO_MEMBER, change_of, entry_data, entry_from_raft, entry_id, entry_kind, hard_state_from_raft,
    membership_from_raft, term_start_of,
};
use crate::message;
use crate::mutants::{Mutant, is_on};
use crate::output::{Output, Write, WriteId};

/// A summary of the write for one `Ready`.
struct Written {
    is_vote: bool,
    /// The last entry of the leader's snapshot, if the write installs one.
    installs: Option<EntryId>,
    entries: Vec<types::quorum::Entry>,
}

fn snapshot_end(snapshot: &eraftpb::Snapshot) -> EntryId {
    let metadata = snapshot.get_metadata();
    EntryId {
        term: metadata.term,
        index: metadata.index,
    }
}

impl Member {
    pub(super) fn process_ready(&mut self, mut ready: Ready) {
        let (write_id, needs_sync) = (WriteId(ready.number()), ready.must_sync());
        let immediate = ready.take_messages();
        let mut held = ready.take_persisted_messages();
        let mut committed = ready.take_committed_entries();
        for read in ready.take_read_states() {
            self.reads.confirm(&read.request_ctx, read.index);
        }
        let written = self.write(&ready);
        self.raw.advance_append_async(ready);

        // A leader's messages are sent immediately, unless it elected itself and its vote is not
        // synced yet.
        if written.is_vote || self.is_vote_unsynced() {
            held.extend(immediate);
        } else {
            self.send(immediate);
            if written.installs.is_none() {
                let responses = self.take_heartbeat_responses(&mut held);
                self.send(responses);
            }
        }
        if is_on(Mutant::AnswerBeforeSync) {
            self.send(std::mem::take(&mut held));
        }
        if needs_sync {
            self.unsynced.push_back(Unsynced {
                write_id,
                is_vote: written.is_vote,
                installs: written.installs,
                messages: held,
            });
        } else if let Some(last) = self.unsynced.back_mut() {
            last.messages.extend(held);
        } else {
            self.raw.on_persist_ready(write_id.0);
            self.send(held);
        }

        if is_on(Mutant::ApplyBeforeCommit) {
            let applied = written.entries.into_iter();
            let applied = applied.map(|entry| Output::Commit(entry.id, entry.data));
            self.outputs.extend(applied);
            committed.retain(|entry| entry_kind(entry) == EntryKind::Membership);
        }
        self.apply(&committed);
    }

    /// Updates the in-memory log and emits the corresponding write.
    fn write(&mut self, ready: &Ready) -> Written {
        let write_id = WriteId(ready.number());
        let log = self.raw.mut_store();
        let before = log.hard_state().clone();
        let hard_state = ready.hs().cloned().unwrap_or_else(|| before.clone());
        let is_vote = (hard_state.term, hard_state.vote) != (before.term, before.vote);
        let is_changed = hard_state != before;
        log.set_hard_state(hard_state.clone());
        let mut hard_state = hard_state_from_raft(&hard_state);
        if is_on(Mutant::CommitNotWritten) {
            hard_state.commit = 0;
        }
        let entries: Vec<_> = ready.entries().iter().map(entry_from_raft).collect();

        let snapshot = ready.snapshot();
        let installs = (!snapshot.is_empty()).then(|| snapshot_end(snapshot));
        if let Some(last) = installs {
            let term_starts = std::mem::take(&mut self.received_term_starts);
            log.reset_to_snapshot(last, term_starts.clone());
            self.membership = membership_from_raft(snapshot.get_metadata().get_conf_state());
            let content = LogContent {
                hard_state,
                snapshot: Snapshot {
                    last,
                    membership: self.membership.clone(),
                    term_starts,
                    state: snapshot.data.to_vec(),
                },
                entries: entries.clone(),
            };
            self.outputs.push(Output::Install(write_id, content));
        } else if ready.must_sync() || is_changed {
            // The commit index is written in order too. A member that forgot about a committed
            // membership change could be elected by the former voters.
            self.outputs.push(Output::Write(Write {
                write_id,
                needs_sync: ready.must_sync(),
                hard_state,
                entries: entries.clone(),
            }));
        }
        self.raw.mut_store().append(ready.entries());
        Written {
            is_vote,
            installs,
            entries,
        }
    }

    pub(super) fn send(&mut self, messages: Vec<Message>) {
        for mut message in messages {
            self.add_commit(&mut message);
            let to = message.to;
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.snapshots.record_sent(to, self.now);
            }
            let bytes = message::encode(&message, &self.sender_of(&message));
            if let (Some(to), Some(bytes)) = (VoterId::from_number(to), bytes) {
                self.outputs.push(Output::Send(to, bytes));
            }
        }
    }

    fn apply(&mut self, committed: &[Entry]) {
        let Some(last) = committed.last() else {
            return;
        };
        for entry in committed {
            let data = match entry_kind(entry) {
                EntryKind::Data if term_start_of(entry).is_some() => Vec::new(),
                EntryKind::Data => entry_data(entry).to_vec(),
                EntryKind::Membership => {
                    self.apply_membership_change(entry);
                    Vec::new()
                }
            };
            self.outputs.push(Output::Commit(entry_id(entry), data));
        }
        self.raw.advance_apply_to(last.index);
        // raft-rs would keep a removed leader in place, rejecting proposals and blocking elections.
        // As a follower, it can still vote for candidates that have not seen its removal.
        if self.leads_unsynced()
            && !self.membership.votes(self.id)
            && !is_on(Mutant::RemovedLeaderStays)
        {
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, NO_MEMBER);
        }
    }

    fn apply_membership_change(&mut self, entry: &Entry) {
        // An invalid change is a no-op on every member.
        let changed = change_of(entry).and_then(|change| self.raw.apply_conf_change(&change).ok());
        if let Some(members) = changed {
            self.membership = membership_from_raft(&members);
            let is_early = is_on(Mutant::FormerVotersLetGoEarly);
            let last = if is_early { 0 } else { self.last().index };
            self.unreported_change = Some(last);
        }
    }

    /// Proposes an empty entry after a membership change. A majority that has stored this entry
    /// knows that the change is committed, and no longer needs the votes of removed members.
    /// Returns whether an entry was proposed.
    pub(super) fn confirm_membership(&mut self) -> bool {
        let last = self.last().index;
        let is_followed = self.unreported_change.is_none_or(|index| last > index);
        !is_followed
            && self.leads_unsynced()
            && self.membership.outgoing.is_empty()
            && self.raw.propose(Vec::new(), Vec::new()).is_ok()
    }

    pub(super) fn report_membership(&mut self) {
        let applied = self.applied();
        let is_known = |index: u64| applied.term == self.raw.raft.term && applied.index > index;
        if self.unreported_change.is_some_and(is_known) && self.membership.outgoing.is_empty() {
            self.unreported_change = None;
            self.outputs.push(Output::Members(self.membership.clone()));
        }
    }

    /// Elects a sole voter immediately. Returns whether it has just become the leader.
    pub(super) fn elect_itself(&mut self) -> bool {
        // raft-rs would panic if there were unsynced entries.
        if self.leads_unsynced()
            || !self.unsynced.is_empty()
            || !self.membership.is_sole_voter(self.id)
        {
            return false;
        }
        let _elected = self.raw.campaign();
        self.leads_unsynced()
    }

    /// Starts an early election, and schedules retries for a short time until there is a leader.
    pub(super) fn campaign_early(&mut self) {
        let raft = &self.raw.raft;
        let is_needed = raft.leader_id == NO_MEMBER
            && raft.promotable()
            && self.now <= self.early_elections_until;
        self.early_election = is_needed.then(|| self.now + 2 + self.jitter() % 5);
        if is_needed {
            let _campaigned = self.raw.campaign();
        }
    }

    /// Returns whether this member is the leader and its vote is durable. If it lost power before
    /// that, it could vote for another member in the same term.
    pub(super) fn leads(&self) -> bool {
        self.leads_unsynced() && !self.is_vote_unsynced()
    }

    pub(super) fn leads_unsynced(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    fn is_vote_unsynced(&self) -> bool {
        self.unsynced.iter().any(|write| write.is_vote)
    }

    pub(super) fn is_installing(&self) -> bool {
        self.unsynced.iter().any(|write| write.installs.is_some())
    }

    /// Returns whether this member is the leader and has applied all entries from previous terms.
    /// A sole voter knows that it has them all only once the learners have accepted its log.
    pub(super) fn has_applied_previous_terms(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        let next = log.applied + 1;
        self.leads_unsynced()
            && !self.awaits_learners()
            && (next > log.last_index() || log.match_term(next, self.raw.raft.term))
    }

    pub(super) fn last(&self) -> EntryId {
        self.entry_at(self.raw.raft.raft_log.last_index())
    }

    /// Returns the last applied entry, or the last entry of the snapshot.
    pub(super) fn applied(&self) -> EntryId {
        self.entry_at(self.raw.raft.raft_log.applied)
    }

    fn entry_at(&self, index: u64) -> EntryId {
        let term = self.raw.raft.raft_log.term(index);
        let term = term.expect("entries stay in memory until they are applied");
        EntryId { term, index }
    }

    /// Returns a deterministic pseudo-random number that depends on the member and the term.
    pub(super) fn jitter(&self) -> u64 {
        self.hash_term(0)
    }

    /// Mixes a seed with the member and the term (splitmix64).
    pub(super) fn hash_term(&self, seed: u64) -> u64 {
        let mixed = seed ^ self.id.get() ^ self.raw.raft.term.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}
