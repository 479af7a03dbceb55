//! The leader's part in handling rollbacks: it writes the ID of its term, and knows whether its
//! election could have undone committed entries.

use raft::eraftpb::Entry;
use types::quorum::{EntryKind, TermStart};

use super::Member;
use crate::leader::Leadership;
use crate::lineage::UNVERIFIED;
use crate::timing::STARTUP_WAIT;

impl Member {
    /// Makes this member write an ID for each term that it leads. Every member must run a release
    /// that reads them. Once a log has one, all later leaders write them too.
    pub fn enable_term_ids(&mut self) {
        self.writes_term_ids = true;
    }

    /// Returns whether this leader was elected in a way that could have undone committed entries,
    /// had a disk been restored. Its first proposal must then skip the epochs and IDs that those
    /// entries could have handed out.
    pub fn is_unverified(&self) -> bool {
        self.leads_unsynced() && self.leadership.is_unverified
    }

    pub(super) fn record_proposal(&mut self) {
        self.leadership.is_unverified = false;
    }

    pub(super) fn awaits_learners(&self) -> bool {
        self.leadership.awaits_learners
    }

    /// Updates the leadership after an input. Must be called before each `Ready` is taken.
    pub(super) fn maintain_leadership(&mut self) {
        if !self.leads_unsynced() {
            return;
        }
        let is_new = self.leadership.term != self.raw.raft.term;
        if is_new {
            self.begin_leadership();
        }
        if self.leadership.awaits_learners {
            let progress = self.raw.raft.prs();
            let mut learners = self.membership.learners.iter();
            let has_all =
                learners.all(|it| progress.get(it.get()).is_some_and(|it| it.matched > 0));
            self.leadership.awaits_learners = !has_all && self.now < STARTUP_WAIT;
        }
        // A single node has nobody to compare its history with.
        let wants_id = (self.writes_term_ids && self.needs_ticks())
            || !self.raw.store().term_starts().is_empty();
        if wants_id && !self.leadership.has_id {
            let flag = u64::from(self.leadership.is_unverified) * UNVERIFIED;
            let data = TermStart::entry_data((self.hash_term(self.run.seed) & !UNVERIFIED) | flag);
            self.leadership.has_id = (is_new && self.fill_first_entry(&data))
                || self.raw.propose(Vec::new(), data).is_ok();
        }
    }

    fn begin_leadership(&mut self) {
        let (term, log) = (self.raw.raft.term, self.raw.store());
        let is_sole = self.membership.is_sole_voter(self.id);
        // An earlier leader may have been replaced before its first proposal.
        let is_inherited = log
            .term_starts()
            .last()
            .is_some_and(|last| last.id & UNVERIFIED != 0 && !log.has_data_after(last.entry.index));
        // With two voters, both have every committed entry.
        let has_minority = self
            .membership
            .voters
            .len()
            .max(self.membership.outgoing.len())
            > 2;
        // If this change was committed, there are voters that the election has not waited for.
        let pending = log.entries_after(self.applied().index);
        let may_have_grown = pending.iter().any(|it| it.kind == EntryKind::Membership);
        let awaits_learners = is_sole && !self.votes.has_caught_up();
        // The other members cannot verify a leader that has just started. They may all be restored
        // too, and an older copy of a sole voter may not know all learners.
        let may_be_restored = !self.votes.has_caught_up() && self.run.generations.current > 1;
        self.leadership = Leadership {
            term,
            has_id: false,
            is_unverified: self.leadership.is_unverified
                || is_inherited
                || may_be_restored
                || may_have_grown
                || (has_minority && self.votes.is_election_unverified(term)),
            awaits_learners,
        };
    }

    /// Puts data into the empty entry that raft-rs appends for a new leader, and into the copies
    /// that it is about to send. Returns whether that entry was found.
    fn fill_first_entry(&mut self, data: &[u8]) -> bool {
        let raft = &mut self.raw.raft;
        let mut unstable = raft.raft_log.unstable_entries().iter();
        let term = raft.term;
        let Some(first) = unstable.find(|it| it.term == term) else {
            return false;
        };
        let filled = Entry {
            data: data.to_vec().into(),
            ..first.clone()
        };
        let sent = raft.msgs.iter_mut().flat_map(|it| it.entries.iter_mut());
        let is_first = |it: &&mut Entry| (it.term, it.index) == (term, filled.index);
        sent.filter(is_first).for_each(|it| it.clone_from(&filled));
        let unstable = &mut raft.raft_log.unstable;
        let later = unstable.entries.iter().filter(|it| it.index > filled.index);
        let entries: Vec<Entry> = std::iter::once(&filled).chain(later).cloned().collect();
        unstable.truncate_and_append(&entries);
        true
    }
}
