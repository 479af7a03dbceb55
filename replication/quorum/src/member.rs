//! The public interface of a quorum member.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

use raft::eraftpb::{self, Message, MessageType};
use raft::{Config, RawNode, SnapshotStatus};
use types::limits::METADATA_ENTRY_SIZE_MAX;
use types::quorum::{EntryId, EntryKind, LogContent, Membership, Snapshot, TermStart};
use types::{ByteCount, VoterId};

use crate::change::{Change, encode_changes, is_allowed};
use crate::convert::{
    NO_MEMBER, change_to_raft, entry_kind, hard_state_from_raft, membership_to_raft,
};
use crate::error::{MessageError, ProposeError};
use crate::leader::{Contact, Contacts, Leadership, Reads, Snapshots};
use crate::lineage::Contradiction;
use crate::log::Log;
use crate::message;
use crate::mutants::{Mutant, is_on};
use crate::output::{Output, ReadId, Replica, Role, Status, WriteId};
use crate::run::{Generations, Run};
use crate::timing::{
    EARLY_ELECTIONS, ELECTION_MAX, ELECTION_MIN, HEARTBEAT, LEASE, Pace, STARTUP_WAIT,
    election_timeout,
};
use crate::vote_guard::{VoteGuard, is_dispensable};

mod forks;
mod history;
mod pacing;
mod ready;
mod terms;

/// The maximum size of an append, unless it has only one entry.
const APPEND_SIZE_MAX: ByteCount = ByteCount::mib(1);

/// The maximum number of in-flight appends per member.
const APPENDS_IN_FLIGHT_MAX: usize = 64;

/// An unsynced write and the messages that are held back until it is synced.
struct Unsynced {
    write_id: WriteId,
    /// Whether the write changes the term or the vote.
    is_vote: bool,
    /// The last entry of the leader's snapshot, if the write installs one.
    installs: Option<EntryId>,
    messages: Vec<Message>,
}

/// A member of the quorum. Its methods take inputs, and [`Member::outputs`] returns the resulting
/// actions.
///
/// Invariants:
/// 1. No message is sent that depends on an unsynced write.
/// 2. Inputs are dropped between the write of a leader's snapshot and its sync.
/// 3. Every applied entry is committed and on this member's disk.
pub struct Member {
    id: VoterId,
    raw: RawNode<Log>,
    membership: Membership,
    unsynced: VecDeque<Unsynced>,
    outputs: Vec<Output>,
    /// The current time in ticks.
    now: u64,
    pace: Pace,
    /// The last tick at which the disk completed a sync or had none to do.
    synced_at: u64,
    /// The last tick at which this member did not lead.
    followed_at: u64,
    /// Whether the leader's last message said that it has lost its majority.
    is_leader_in_doubt: bool,
    reads: Reads,
    snapshots: Snapshots,
    contacts: Contacts,
    votes: VoteGuard,
    run: Run,
    writes_term_ids: bool,
    leadership: Leadership,
    contradictions: BTreeMap<VoterId, Contradiction>,
    /// The term IDs of a leader's snapshot that raft-rs has accepted but not yet handed over.
    received_term_starts: Vec<TermStart>,
    /// The tick at which to start an election because the leader's host refused a connection.
    early_election: Option<u64>,
    early_elections_until: u64,
    /// The last log index at the time of a membership change, until a majority is known to have
    /// seen the change.
    unreported_change: Option<u64>,
}

impl Member {
    /// Opens a member from its stored log. The first outputs include all committed entries after
    /// the snapshot.
    ///
    /// Panics if the content is not a valid log. The caller validates it when reading it from disk.
    pub fn open(id: VoterId, mut content: LogContent) -> Self {
        let membership = content.snapshot.membership.clone();
        let last = content.last();
        let mut entries = content.entries.iter();
        // Once a sole voter has written an entry in its last term, its whole log is committed. No
        // leader can be elected without its vote, and it never votes for a candidate that lacks
        // those entries.
        let is_committed = membership.is_sole_voter(id)
            && entries.all(|entry| entry.kind == EntryKind::Data)
            && content.hard_state.vote == Some(id)
            && content.hard_state.term == last.term;
        // A snapshot contains only committed entries, regardless of the stored commit index.
        let least = if is_committed {
            last
        } else {
            content.snapshot.last
        };
        content.hard_state.commit = content.hard_state.commit.max(least.index);
        let config = Config {
            id: id.get(),
            // After a restart, the state and the membership both come from the same snapshot.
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
        let pace = Pace::new(Duration::ZERO, content.hard_state.term);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&config, Log::new(content), &logger);
        Self {
            id,
            raw: raw.expect("the configuration is valid"),
            membership,
            unsynced: VecDeque::new(),
            outputs: Vec::new(),
            now: 0,
            pace,
            synced_at: 0,
            followed_at: 0,
            is_leader_in_doubt: false,
            reads: Reads::default(),
            snapshots: Snapshots::default(),
            contacts: Contacts::default(),
            votes: VoteGuard::new(),
            run: Run::default(),
            writes_term_ids: false,
            leadership: Leadership::default(),
            contradictions: BTreeMap::new(),
            received_term_starts: Vec::new(),
            early_election: None,
            early_elections_until: 0,
            unreported_change: Some(0),
        }
    }

    /// Tells a member that has just been opened about its process and data directory.
    #[must_use]
    pub fn with_run(self, run: Run) -> Self {
        Self { run, ..self }
    }

    /// Sets the shortest election timeout, which stretches the lease in proportion.
    pub fn set_election_timeout(&mut self, timeout: Duration) {
        self.pace = Pace::new(timeout, self.term());
    }

    /// Advances the clock by one [`crate::TICK`]. After a stall, call this once rather than once
    /// per missed tick, because the messages that arrived meanwhile have not been read yet.
    pub fn tick(&mut self) {
        if self.is_installing() {
            return;
        }
        self.now += 1;
        if self.unsynced.is_empty() {
            self.synced_at = self.now;
        }
        if !self.leads_unsynced() {
            self.followed_at = self.now;
        }
        if self.now >= STARTUP_WAIT {
            self.votes.end_startup();
        }
        // A sole voter needs no election timeout. See `elect_itself`.
        if self.leads_unsynced() || !self.membership.is_sole_voter(self.id) {
            // Override the random timeout of raft-rs, so that the same inputs produce the same
            // outputs.
            let timeout = election_timeout(self.jitter());
            self.raw.raft.set_randomized_election_timeout(timeout);
            self.keep_pace();
            self.raw.tick();
        }
        if self.early_election.is_some_and(|due| due <= self.now) {
            self.campaign_early();
        }
        for member in self.snapshots.take_timed_out(self.now) {
            if !is_on(Mutant::LostSnapshotNotNoticed) {
                self.raw.report_snapshot(member, SnapshotStatus::Failure);
            }
        }
        if self.snapshots.is_expired(self.now) {
            self.raw.mut_store().drop_snapshot();
        }
    }

    /// Processes a message from another member. Messages may safely be delayed or lost.
    ///
    /// Fails if the message is invalid or addressed to another member. After
    /// [`MessageError::Diverged`] or [`MessageError::RolledBack`], the member must stop.
    pub fn receive(&mut self, from: VoterId, message: &[u8]) -> Result<(), MessageError> {
        self.receive_checked(from, message, |_| false)
    }

    /// Like [`Member::receive`], but forms no majority with a sender whose generations show that
    /// its data directory is an older copy.
    pub fn receive_checked(
        &mut self,
        from: VoterId,
        message: &[u8],
        is_older_copy: impl FnOnce(Generations) -> bool,
    ) -> Result<(), MessageError> {
        let (message, sender) = message::decode(from, self.id, message)?;
        let kind = message.get_msg_type();
        let is_transfer = kind == MessageType::MsgTimeoutNow;
        if self.is_installing()
            || (is_transfer
                && (message.from != self.raw.raft.leader_id
                    || self.membership.is_sole_voter(self.id)))
        {
            return Ok(());
        }
        message::validate(&self.raw.raft, &message, !self.unsynced.is_empty())?;
        self.check_fork(from, &message, &sender)?;
        self.check_history(&message)?;
        self.votes.observe(&message);
        // A rejection still reports the sender's term, which a candidate has to exceed.
        if !message.reject
            && sender.generations.is_some_and(is_older_copy)
            && is_dispensable(from, &self.membership)
            && !is_on(Mutant::OlderCopyVotes)
        {
            return Err(MessageError::OlderCopy);
        }
        if kind == MessageType::MsgRequestVoteResponse && sender.is_unverified {
            self.votes.record_unverified_vote(message.term);
        }
        let pending_snapshot = |raw: &RawNode<Log>| raw.snap().map(|it| it.get_metadata().index);
        let before = pending_snapshot(&self.raw);
        if let Some(message) = self.guard_vote(message) {
            let _stale = self.raw.step(message);
        }
        if let Some(index) = pending_snapshot(&self.raw).filter(|&it| Some(it) != before) {
            self.received_term_starts = sender.lineage.unwrap_or_default().starts;
            self.received_term_starts
                .retain(|it| it.entry.index <= index);
        }
        if from.get() == self.raw.raft.leader_id {
            self.is_leader_in_doubt = sender.is_in_doubt;
        }
        let is_response = matches!(
            kind,
            MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse
        );
        if is_response && self.leads_unsynced() {
            let matched = self.raw.raft.prs().get(from.get());
            let last = self.raw.raft.raft_log.last_index();
            let is_caught_up = matched.is_some_and(|progress| progress.matched >= last);
            self.contacts.record(from, self.now, is_caught_up);
        }
        Ok(())
    }

    /// Proposes data that was computed from the state after all outputs so far.
    ///
    /// The proposal has succeeded when [`Output::Commit`] has the returned ID. It has failed if a
    /// commit has the same index but a different term.
    pub fn propose(&mut self, data: Vec<u8>) -> Result<EntryId, ProposeError> {
        let (size, size_max) = (data.len(), METADATA_ENTRY_SIZE_MAX);
        if ByteCount::of(&data) > size_max {
            return Err(ProposeError::TooLarge { size, size_max });
        }
        // A follower would forward the proposal, and it would be applied to a state that it was not
        // based on.
        if !self.has_applied_previous_terms() {
            return Err(ProposeError::NotLeader);
        }
        let proposed = self.raw.propose(Vec::new(), data);
        proposed.map_err(|_| ProposeError::Busy)?;
        self.record_proposal();
        Ok(self.last())
    }

    /// Starts a linearizable read, which completes with [`Output::Read`].
    pub fn read(&mut self) -> Result<ReadId, ProposeError> {
        // Before the leader's first commit, raft-rs would silently drop the read.
        if !self.leads() || !self.raw.raft.commit_to_current_term() {
            return Err(ProposeError::NotLeader);
        }
        let id = self.reads.begin(self.now).ok_or(ProposeError::Busy)?;
        self.raw.read_index(id.context());
        Ok(id)
    }

    /// Proposes a membership change, using joint consensus if it has several steps.
    /// [`Output::Members`] reports when it is complete and removed members may shut down.
    pub fn change(&mut self, changes: &[Change]) -> Result<(), ProposeError> {
        if !self.has_applied_previous_terms() {
            return Err(ProposeError::NotLeader);
        }
        if !is_allowed(&self.membership, changes) {
            return Err(ProposeError::InvalidMembership);
        }
        let changed = self
            .raw
            .propose_conf_change(encode_changes(changes), change_to_raft(changes));
        changed.map_err(|_| ProposeError::Busy)?;
        // raft-rs rejects a change by replacing it with an empty normal entry.
        let entry = self.raw.raft.raft_log.unstable_entries().last();
        let is_accepted = entry.is_some_and(|entry| entry_kind(entry) == EntryKind::Membership);
        is_accepted.then_some(()).ok_or(ProposeError::Busy)
    }

    /// Transfers leadership to a voter, provided that it catches up in time.
    pub fn transfer_leadership(&mut self, to: VoterId) {
        if self.leads() {
            self.raw.transfer_leader(to.get());
        }
    }

    /// Reports that a member's host refused a connection. If that member is the leader, an election
    /// starts without waiting for the timeout. A false alarm is harmless, because members that are
    /// still in contact with the leader refuse to vote.
    pub fn on_connection_refused(&mut self, member: VoterId) {
        let raft = &mut self.raw.raft;
        // A learner must not campaign, because raft-rs would let it win.
        if raft.leader_id == member.get() && raft.promotable() && !self.is_installing() {
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, NO_MEMBER);
            self.early_election = Some(self.now + 1 + self.jitter() % 4);
            self.early_elections_until = self.now + EARLY_ELECTIONS;
        }
    }

    /// Reports that this member has not run for longer than an election takes. A leader steps down,
    /// because a restored voter would follow it without knowing that it was replaced meanwhile.
    pub fn on_stall(&mut self) {
        if self.leads_unsynced()
            && is_dispensable(self.id, &self.membership)
            && !is_on(Mutant::StalledLeaderStays)
        {
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, NO_MEMBER);
        }
    }

    /// Reports that all writes up to and including `write_id` are durable.
    pub fn persisted(&mut self, write_id: WriteId) {
        self.synced_at = self.now;
        self.raw.on_persist_ready(write_id.0);
        while let Some(done) = self
            .unsynced
            .pop_front_if(|write| write.write_id <= write_id)
        {
            if let Some(last) = done.installs {
                self.raw.advance_apply_to(last.index);
            }
            self.send(done.messages);
        }
    }

    /// Returns the actions that result from the inputs since the last call. They must be executed
    /// in order.
    pub fn outputs(&mut self) -> Vec<Output> {
        self.maintain_leadership();
        while self.raw.has_ready() || self.elect_itself() || self.confirm_membership() {
            self.maintain_leadership();
            let ready = self.raw.ready();
            self.process_ready(ready);
        }
        if self.is_current() {
            self.votes.record_caught_up();
        }
        if self.raw.raft.leader_id != NO_MEMBER {
            self.votes.end_startup();
        }
        if self.leads_unsynced() {
            self.report_membership();
            let applied = self.raw.raft.raft_log.applied;
            self.reads.finish(applied, self.now, &mut self.outputs);
        } else {
            self.reads.fail(&mut self.outputs);
            self.contacts.clear();
            self.unreported_change = self.unreported_change.map(|_| 0);
        }
        mem::take(&mut self.outputs)
    }

    /// Returns whether another member is waiting for a snapshot.
    pub fn is_snapshot_wanted(&self) -> bool {
        self.leads() && self.raw.store().is_snapshot_wanted()
    }

    /// Compacts the log, given the state after all outputs so far. Returns the content that
    /// replaces the whole log on disk. The old log stays valid until the new one is written.
    ///
    /// Panics while a leader's snapshot is being installed.
    pub fn snapshot(&mut self, state: Vec<u8>) -> LogContent {
        assert!(!self.is_installing(), "a snapshot is being installed");
        let last = self.applied();
        if self.is_snapshot_wanted() {
            let mut snapshot = eraftpb::Snapshot {
                data: state.clone().into(),
                ..Default::default()
            };
            let metadata = snapshot.mut_metadata();
            (metadata.term, metadata.index) = (last.term, last.index);
            metadata.set_conf_state(membership_to_raft(&self.membership));
            self.raw.mut_store().offer(snapshot);
            self.snapshots.record_offered(self.now);
        }
        let log = self.raw.mut_store();
        log.compact(last);
        LogContent {
            hard_state: hard_state_from_raft(log.hard_state()),
            snapshot: Snapshot {
                last,
                membership: self.membership.clone(),
                term_starts: log.term_starts_until(last.index),
                state,
            },
            entries: log.entries_after(last.index),
        }
    }

    /// Returns whether the outputs so far have brought the state up to date. A leader must have
    /// applied everything committed before its term. A follower must have applied everything that
    /// its previous process could have applied.
    pub fn is_current(&self) -> bool {
        let log = &self.raw.raft.raft_log;
        // A member that has just joined has no membership until it receives a snapshot.
        let is_member = !self.membership.voters.is_empty();
        // Previously applied entries are in the log, although the stored commit index may not cover
        // them. Each leader starts its term with an entry that follows all committed ones.
        let is_caught_up = is_member
            && self.raw.raft.leader_id != NO_MEMBER
            && log.applied == log.last_index()
            && log.applied >= self.leader_commit()
            && log.last_term() == self.raw.raft.term;
        self.has_applied_previous_terms() || (is_caught_up && !self.leads_unsynced())
    }

    /// Returns the highest commit index that the current leader has sent. The local log may not
    /// reach it yet.
    pub fn leader_commit(&self) -> u64 {
        self.votes.leader_commit(self.raw.raft.term)
    }

    /// Returns whether this member can commit on its own, and still can after applying its pending
    /// entries.
    pub fn is_self_sufficient(&self) -> bool {
        let pending = self.raw.store().entries_after(self.applied().index);
        self.membership.is_sole_voter(self.id)
            && pending.iter().all(|entry| entry.kind == EntryKind::Data)
    }

    /// Returns whether [`Member::tick`] must be called, which is unnecessary for the only member of
    /// a quorum.
    pub fn needs_ticks(&self) -> bool {
        !self.membership.is_sole_voter(self.id) || !self.membership.learners.is_empty()
    }

    pub fn term(&self) -> u64 {
        self.raw.raft.term
    }

    /// Returns the index of the last entry, which may be neither committed nor synced.
    pub fn last_index(&self) -> u64 {
        self.raw.raft.raft_log.last_index()
    }

    pub fn role(&self) -> Role {
        match VoterId::from_number(self.raw.raft.leader_id) {
            Some(leader) if leader != self.id => Role::Follower { leader },
            Some(_) if self.leads() => Role::Leader,
            _ => Role::Leaderless,
        }
    }

    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    pub fn status(&self) -> Status {
        let own = Contact {
            last_contact: self.now,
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
                last_contact: contact.map(|contact| since(contact.last_contact)),
                caught_up: contact.and_then(|contact| contact.caught_up).map(since),
            }
        };
        let leader = match self.role() {
            Role::Leader => Some(self.id),
            Role::Follower { leader } => Some(leader),
            Role::Leaderless => None,
        };
        // Until a change is complete, the quorum still needs a majority of the outgoing voters.
        let Membership {
            voters,
            outgoing,
            learners,
            ..
        } = &self.membership;
        let current = if outgoing.is_empty() {
            voters
        } else {
            outgoing
        };
        let observers = learners.iter().chain(voters.difference(current));
        Status {
            leader,
            term: self.raw.raft.term,
            high_watermark: self.raw.raft.raft_log.committed,
            voters: current.iter().map(replica).collect(),
            observers: observers.map(replica).collect(),
        }
    }
}
