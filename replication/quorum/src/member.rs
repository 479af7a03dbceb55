//! One member of the quorum: what goes in, and what can be asked.

use std::collections::VecDeque;
use std::mem;

use raft::eraftpb::{self, Message, MessageType};
use raft::{Config, RawNode, SnapshotStatus};
use types::limits::METADATA_ENTRY_SIZE_MAX;
use types::quorum::{EntryId, EntryKind, LogContent, Membership, Snapshot};
use types::{ByteCount, VoterId};

use crate::change::{Change, encode_changes, is_allowed};
use crate::convert::{
    NOBODY, change_to_library, entry_kind, hard_state_from_library, membership_to_library,
};
use crate::error::{MessageError, ProposeError};
use crate::log::Log;
use crate::message;
use crate::mutants::{Mutant, is_on};
use crate::output::{Mark, Output, ReadId};
use crate::plausible;
use crate::reads::Reads;
use crate::snapshots::Snapshots;
use crate::status::{Contact, Contacts, Replica, Role, Status};
use crate::timing::{
    EARLY_ELECTIONS, ELECTION_MAX, ELECTION_MIN, HEARTBEAT, LEASE, STARTUP_WAIT, election_timeout,
};
use crate::vote_guard::VoteGuard;

mod history;
mod ready;

/// One append carries so many bytes, or a single entry.
const APPEND_SIZE_MAX: ByteCount = ByteCount::mib(1);

/// So many appends are on their way to a member at a time.
const APPENDS_IN_FLIGHT_MAX: usize = 64;

/// A write that is not synced, and what waits for that.
struct Unsynced {
    mark: Mark,
    /// It begins a term or names a vote.
    is_vote: bool,
    /// The last entry of a leader's snapshot.
    installs: Option<EntryId>,
    messages: Vec<Message>,
}

/// A member of the quorum: inputs are methods, [`Member::outputs`] returns what they lead to.
///
/// Invariants:
/// 1. Nothing leaves that depends on a write which is not synced.
/// 2. Between the write of a leader's snapshot and its sync nothing comes in.
/// 3. Whatever is applied is committed and on this member's disk.
pub struct Member {
    id: VoterId,
    raw: RawNode<Log>,
    membership: Membership,
    unsynced: VecDeque<Unsynced>,
    outputs: Vec<Output>,
    /// Counts ticks.
    now: u64,
    reads: Reads,
    snapshots: Snapshots,
    contacts: Contacts,
    votes: VoteGuard,
    /// When it stands for election because its leader's host refuses connections.
    early_election: Option<u64>,
    early_elections_until: u64,
    /// The last entry when the members changed, while it is not sure that a majority knows of it.
    members_told_behind: Option<u64>,
}

impl Member {
    /// Opens a member on what its log holds; it gives out all committed entries behind the snapshot.
    ///
    /// *Panics*: if that cannot be a log, which whoever reads it has checked.
    pub fn open(id: VoterId, mut content: LogContent) -> Self {
        let membership = content.snapshot.membership.clone();
        let last = content.last();
        let mut entries = content.entries.iter();
        // Whatever a sole voter wrote is committed, once it has written something in its last term: nobody
        // is elected without its vote, and it votes for nobody who lacks that.
        let is_committed = membership.is_sole_voter(id)
            && entries.all(|entry| entry.kind == EntryKind::Data)
            && content.hard_state.vote == Some(id)
            && content.hard_state.term == last.term;
        // What a snapshot holds was committed, whatever was written with it.
        let least = if is_committed {
            last
        } else {
            content.snapshot.last
        };
        content.hard_state.commit = content.hard_state.commit.max(least.index);
        let config = Config {
            id: id.get(),
            // A restart begins with the state and the members of one snapshot.
            applied: content.snapshot.last.index,
            heartbeat_tick: HEARTBEAT,
            election_tick: LEASE,
            min_election_tick: ELECTION_MIN,
            max_election_tick: ELECTION_MAX,
            check_quorum: true,
            pre_vote: true,
            max_size_per_msg: APPEND_SIZE_MAX.0,
            max_inflight_msgs: APPENDS_IN_FLIGHT_MAX,
            max_uncommitted_size: METADATA_ENTRY_SIZE_MAX.0,
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&config, Log::new(content), &logger);
        Self {
            id,
            raw: raw.expect("the configuration is valid"),
            membership,
            unsynced: VecDeque::new(),
            outputs: Vec::new(),
            now: 0,
            reads: Reads::default(),
            snapshots: Snapshots::default(),
            contacts: Contacts::default(),
            votes: VoteGuard::new(),
            early_election: None,
            early_elections_until: 0,
            members_told_behind: Some(0),
        }
    }

    /// Takes in that a [`crate::TICK`] has passed. After a stall it is called once, not for each one
    /// missed: the messages that came meanwhile are not read yet.
    pub fn tick(&mut self) {
        if self.is_installing() {
            return;
        }
        self.now += 1;
        if self.now >= STARTUP_WAIT {
            self.votes.end_startup();
        }
        // A sole voter does not wait to be elected, see `elect_itself`.
        if self.leads_unsynced() || !self.membership.is_sole_voter(self.id) {
            // The library draws its timeout at random: equal inputs are to make equal outputs.
            let timeout = election_timeout(self.number());
            self.raw.raft.set_randomized_election_timeout(timeout);
            self.raw.tick();
        }
        if self.early_election.is_some_and(|due| due <= self.now) {
            self.stand_early();
        }
        for member in self.snapshots.take_lost(self.now) {
            if !is_on(Mutant::LostSnapshotNotNoticed) {
                self.raw.report_snapshot(member, SnapshotStatus::Failure);
            }
        }
        if self.snapshots.is_forgotten(self.now) {
            self.raw.mut_store().forget_snapshot();
        }
    }

    /// Takes a message of another member; one that is late or lost means nothing.
    ///
    /// *Errors*: it is none that a member sends, or was for another. After [`MessageError::Diverged`] the member
    /// must not go on.
    pub fn receive(&mut self, from: VoterId, message: &[u8]) -> Result<(), MessageError> {
        let message = message::decode(from, self.id, message)?;
        let kind = message.get_msg_type();
        let is_handover = kind == MessageType::MsgTimeoutNow;
        if self.is_installing()
            || (is_handover
                && (message.from != self.raw.raft.leader_id
                    || self.membership.is_sole_voter(self.id)))
        {
            return Ok(());
        }
        plausible::check(&self.raw.raft, &message, !self.unsynced.is_empty())?;
        self.check_history(&message)?;
        self.votes.observe(&message);
        if let Some(message) = self.guard_vote(message) {
            let _stale = self.raw.step(message);
        }
        let is_answer = matches!(
            kind,
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse
        );
        if is_answer && self.leads_unsynced() {
            let matched = self.raw.raft.prs().get(from.get());
            let last = self.raw.raft.raft_log.last_index();
            let has_all = matched.is_some_and(|progress| progress.matched >= last);
            self.contacts.note(from, self.now, has_all);
        }
        Ok(())
    }

    /// Proposes data, decided on the state that all outputs until now add up to.
    ///
    /// It is done when [`Output::Commit`] has the name returned, and not done when one has its index and
    /// another term.
    pub fn propose(&mut self, data: Vec<u8>) -> Result<EntryId, ProposeError> {
        let (size, size_max) = (data.len(), METADATA_ENTRY_SIZE_MAX);
        if ByteCount::of(&data) > size_max {
            return Err(ProposeError::TooLarge { size, size_max });
        }
        // A follower's proposal would be passed on, and added to a state that it was not decided on.
        if !self.has_applied_former_terms() {
            return Err(ProposeError::NotLeader);
        }
        let proposed = self.raw.propose(Vec::new(), data);
        proposed.map_err(|_| ProposeError::Busy)?;
        Ok(self.last())
    }

    /// Begins a read of the state as it is now or later; [`Output::Read`] ends it.
    pub fn read(&mut self) -> Result<ReadId, ProposeError> {
        // Before its first commit a leader would drop the read without a word.
        if !self.leads() || !self.raw.raft.commit_to_current_term() {
            return Err(ProposeError::NotLeader);
        }
        let id = self.reads.begin(self.now).ok_or(ProposeError::Busy)?;
        self.raw.read_index(id.context());
        Ok(id)
    }

    /// Proposes a change of the members, more than one at a time as a joint one. [`Output::Members`] tells
    /// when it is done and those who were removed may go.
    pub fn change(&mut self, changes: &[Change]) -> Result<(), ProposeError> {
        if !self.has_applied_former_terms() {
            return Err(ProposeError::NotLeader);
        }
        if !is_allowed(&self.membership, changes) {
            return Err(ProposeError::InvalidMembership);
        }
        let changed = self
            .raw
            .propose_conf_change(encode_changes(changes), change_to_library(changes));
        changed.map_err(|_| ProposeError::Busy)?;
        // The library takes a change that it refuses for an entry without content.
        let entry = self.raw.raft.raft_log.unstable_entries().last();
        let is_taken = entry.is_some_and(|entry| entry_kind(entry) == EntryKind::Membership);
        is_taken.then_some(()).ok_or(ProposeError::Busy)
    }

    /// Hands the leadership over, if that voter has all of the log soon.
    pub fn hand_over(&mut self, to: VoterId) {
        if self.leads() {
            self.raw.transfer_leader(to.get());
        }
    }

    /// Takes in that a member's host refuses connections. If it led, nobody has to wait for its silence;
    /// where that is a mistake, members that still hear it refuse their votes.
    pub fn refused(&mut self, member: VoterId) {
        let raft = &mut self.raw.raft;
        // A learner that stands for election may win it.
        if raft.leader_id == member.get() && raft.promotable() && !self.is_installing() {
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, NOBODY);
            self.early_election = Some(self.now + 1 + self.number() % 4);
            self.early_elections_until = self.now + EARLY_ELECTIONS;
        }
    }

    /// Takes in that everything is durable that was written up to a mark.
    pub fn persisted(&mut self, mark: Mark) {
        self.raw.on_persist_ready(mark.0);
        while let Some(done) = self.unsynced.pop_front_if(|write| write.mark <= mark) {
            if let Some(last) = done.installs {
                self.raw.advance_apply_to(last.index);
            }
            self.send(done.messages);
        }
    }

    /// Returns what the inputs since the last call led to, to be carried out in order.
    pub fn outputs(&mut self) -> Vec<Output> {
        while self.raw.has_ready() || self.elect_itself() || self.confirm_members() {
            let ready = self.raw.ready();
            self.take(ready);
        }
        if self.raw.raft.leader_id != NOBODY {
            self.votes.end_startup();
        }
        if self.leads_unsynced() {
            self.tell_members();
            let applied = self.raw.raft.raft_log.applied;
            self.reads.finish(applied, self.now, &mut self.outputs);
        } else {
            self.reads.fail(&mut self.outputs);
            self.contacts.forget();
            self.members_told_behind = self.members_told_behind.map(|_| 0);
        }
        mem::take(&mut self.outputs)
    }

    /// Returns whether other members wait for a snapshot.
    pub fn is_snapshot_wanted(&self) -> bool {
        self.leads() && self.raw.store().is_snapshot_wanted()
    }

    /// Takes the state that all outputs until now add up to, in place of their entries. Returns what is to
    /// be written in place of the whole log; until that is done the log may go on as it is.
    ///
    /// *Panics*: while a leader's snapshot is being installed.
    pub fn snapshot(&mut self, state: Vec<u8>) -> LogContent {
        assert!(!self.is_installing(), "the state is about to be replaced");
        let last = self.applied();
        if self.is_snapshot_wanted() {
            let mut snapshot = eraftpb::Snapshot {
                data: state.clone().into(),
                ..Default::default()
            };
            let metadata = snapshot.mut_metadata();
            (metadata.term, metadata.index) = (last.term, last.index);
            metadata.set_conf_state(membership_to_library(&self.membership));
            self.raw.mut_store().offer(snapshot);
            self.snapshots.note_offered(self.now);
        }
        let log = self.raw.mut_store();
        log.forget_below(last);
        LogContent {
            hard_state: hard_state_from_library(log.hard_state()),
            snapshot: Snapshot {
                last,
                membership: self.membership.clone(),
                state,
            },
            entries: log.entries_behind(last.index),
        }
    }

    /// Returns whether all outputs until now add up to everything that was committed before this member began
    /// to lead; of a follower, everything that an earlier process of it can have applied.
    pub fn is_current(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        // One that has just joined waits for a snapshot.
        let is_member = !self.membership.voters.is_empty();
        // What was applied is in the log, though the log may not say that it is committed. Each leader begins
        // with an entry of its term, behind all that was committed before.
        let is_told = is_member
            && self.raw.raft.leader_id != NOBODY
            && log.applied == log.last_index()
            && log.applied >= self.leader_commit()
            && log.last_term() == self.raw.raft.term;
        self.has_applied_former_terms() || (is_told && !self.leads_unsynced())
    }

    /// Returns the highest commit index that the present leader has sent. The log here may not reach it yet.
    pub fn leader_commit(&self) -> u64 {
        self.votes.leader_commit(self.raw.raft.term)
    }

    /// Returns whether this member can commit without any other, also after the entries that are not applied yet.
    pub fn is_self_sufficient(&self) -> bool {
        let pending = self.raw.store().entries_behind(self.applied().index);
        self.membership.is_sole_voter(self.id)
            && pending.iter().all(|entry| entry.kind == EntryKind::Data)
    }

    /// Returns whether time matters: a member that is alone needs no [`Member::tick`].
    pub fn needs_ticks(&self) -> bool {
        !self.membership.is_sole_voter(self.id) || !self.membership.learners.is_empty()
    }

    pub fn role(&self) -> Role {
        match VoterId::from_number(self.raw.raft.leader_id) {
            Some(leader) if leader != self.id => Role::Follower { leader },
            Some(_) if self.leads() => Role::Leader,
            _ => Role::Undecided,
        }
    }

    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    pub fn status(&self) -> Status {
        let own = Contact {
            heard: self.now,
            caught_up: Some(self.now),
        };
        let replica = |&id: &VoterId| {
            let (contact, log_end) = if id == self.id {
                (Some(own), Some(self.raw.raft.raft_log.persisted))
            } else {
                let progress = self.raw.raft.prs().get(id.get());
                let contact = self.contacts.get(id);
                (contact, progress.map(|progress| progress.matched))
            };
            let since = |tick: u64| self.now - tick;
            Replica {
                id,
                log_end: contact.and(log_end),
                heard: contact.map(|contact| since(contact.heard)),
                caught_up: contact.and_then(|contact| contact.caught_up).map(since),
            }
        };
        let leader = match self.role() {
            Role::Leader => Some(self.id),
            Role::Follower { leader } => Some(leader),
            Role::Undecided => None,
        };
        // Until a change is complete the quorum still needs a majority of the former voters.
        let Membership {
            voters,
            outgoing,
            learners,
            ..
        } = &self.membership;
        let present = if outgoing.is_empty() {
            voters
        } else {
            outgoing
        };
        let observers = learners.iter().chain(voters.difference(present));
        Status {
            leader,
            term: self.raw.raft.term,
            high_watermark: self.raw.raft.raft_log.committed,
            voters: present.iter().map(replica).collect(),
            observers: observers.map(replica).collect(),
        }
    }
}
