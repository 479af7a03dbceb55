//! Drives this node's Raft member: its log, its timer and its messages.
//!
//! ```text
//! propose ─┐              ┌─► log, synced ─► persisted ─┐
//! inbox ───┼─► the member ┼─► outbox                    │
//! ticks ───┘      ▲       └─► committed entries ─► State
//!                 └──────────────────────────────────────┘
//! ```
//!
//! Three tasks feed inputs to the member, and each executes the resulting outputs. They do not
//! block each other, so a leader keeps sending heartbeats during a slow sync. The member of a
//! single-node quorum needs no timer.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use quorum::{
    Change, Generations, Member, MessageError, Output, ProposeError, ReadId, Role, Run, Status,
    TICK, WriteId,
};
use runtime::{LocalQueue, Queue, Sender, TaskGroup, Watch, oneshot, race};
use storage::MetadataLog;
use types::quorum::{EntryId, LogContent, RECOVERY_SHIFT, Snapshot};
use types::{ByteCount, Monotonic, NodeId, VoterId};

use crate::causes::with_causes;
use crate::mutants::{Mutant, is_on};
use crate::rpc::PeerWarnings;

/// The log is replaced by a snapshot after this many entries, or at [`SNAPSHOT_SIZE`]. The whole
/// log is read at startup, and its entries stay in memory.
const SNAPSHOT_ENTRIES: u64 = 10_000;
const SNAPSHOT_SIZE: ByteCount = ByteCount::mib(16);

/// The number of further entries after which a failed snapshot is retried.
const RETRY_ENTRIES: u64 = 100;

/// The interval at which the log is read back. Otherwise only the next start would find damage.
const LOG_CHECK_INTERVAL: Duration = Duration::from_mins(1);

/// The interval between retries on a full disk.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A disk counts as failed while a sync has been running for longer than this.
const SYNC_TIME_MAX: Duration = Duration::from_secs(2);

/// A member that has not run for this long may have missed an election.
const STALL: Duration = Duration::from_secs(1);

/// The time without commits from the leader after which contact counts as lost. It spans many
/// heartbeats.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(1);

/// A queue of Raft messages, each with its sender or recipient.
pub(crate) type MessageQueue = LocalQueue<(VoterId, Vec<u8>)>;

/// The state machine to which committed entries are applied.
pub(crate) trait StateMachine {
    /// The error for an entry or snapshot that cannot be decoded or applied.
    type Error: std::error::Error + 'static;

    /// Applies the next entry.
    fn apply(&self, id: EntryId, data: &[u8]) -> Result<(), Self::Error>;

    /// Replaces the state with a snapshot.
    fn restore(&self, snapshot: &Snapshot) -> Result<(), Self::Error>;

    /// Encodes the state for a snapshot.
    fn encode(&self) -> Vec<u8>;

    /// Records a change of leader.
    fn set_leader(&self, leader: Option<NodeId>);

    /// Returns whether every member runs a release that reads the IDs of terms.
    fn allows_term_ids(&self) -> bool;

    /// Returns whether the state knows a later run on a member's data directory.
    fn is_older_copy(&self, member: VoterId, generations: Generations) -> bool;
}

/// The reason why an entry was not committed.
#[derive(Debug, thiserror::Error)]
pub enum QuorumError {
    #[error(transparent)]
    Refused(#[from] ProposeError),
    /// Another leader overwrote the entry, or sent a snapshot that may or may not contain it.
    #[error("another node leads the quorum")]
    Superseded,
    /// The log cannot be written. The entry may still be committed.
    #[error("the metadata log failed")]
    Storage(#[from] storage::Error),
    /// The log or the state machine failed, and this node no longer participates in the quorum.
    #[error("this node has left the controller quorum")]
    Left,
}

/// The reason why a node no longer participates in the quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ExitReason {
    /// The metadata log or the state machine failed.
    Failed(String),
    /// The quorum was recovered from a log that may lack changes on which this node has already
    /// acted. The recovered log is on disk, and the node must restart from it.
    Recovered,
    /// This node was elected without changes that `other` has committed.
    RolledBack { other: NodeId },
    /// The active controller lacks changes that this node has committed.
    Diverged { controller: NodeId },
    /// This node has bootstrapped a cluster, but `other` expects it to be a voter of an existing one.
    ClusterExists { other: NodeId },
}

/// A proposal that is neither committed nor superseded.
struct Proposal {
    id: EntryId,
    /// The task that awaits the outcome. `None` once it has been sent an error.
    waiter: Option<Sender<Result<(), QuorumError>>>,
}

impl Proposal {
    fn complete(&mut self, outcome: Result<(), QuorumError>) {
        if let Some(waiter) = self.waiter.take() {
            // The waiter may have been cancelled.
            let _cancelled = waiter.send(outcome);
        }
    }
}

/// A running member of the quorum.
pub(crate) struct QuorumDriver<S> {
    id: VoterId,
    member: RefCell<Member>,
    log: MetadataLog,
    state: S,
    outbox: Rc<MessageQueue>,
    /// The latest write that needs a sync.
    unsynced: Cell<Option<WriteId>>,
    /// Whether a sync or a snapshot is pending.
    has_work: Watch<bool>,
    /// Whether a snapshot is pending because the log on disk is damaged.
    is_damaged: Watch<bool>,
    /// A snapshot from the leader that has not been written yet.
    installing: RefCell<Option<LogContent>>,
    proposal: RefCell<Option<Proposal>>,
    /// The tasks that wait for a majority to confirm the leadership.
    reads: RefCell<BTreeMap<ReadId, Sender<bool>>>,
    leader: Cell<Option<NodeId>>,
    /// Whether this node leads and has applied all entries from earlier terms.
    leads: Watch<bool>,
    /// Whether this node also has recent responses from a majority.
    is_confirmed: Cell<bool>,
    is_current: Watch<bool>,
    needs_ticks: Watch<bool>,
    /// The index of the last applied entry. `snapshot` is the last index in the log's snapshot.
    applied: Cell<u64>,
    snapshot: Cell<u64>,
    /// No snapshot is attempted before this index.
    snapshot_from: Cell<u64>,
    exit_reason: RefCell<Option<ExitReason>>,
    /// The latest time at which the state is known to have included everything that the leader had
    /// committed.
    current_at: Cell<Monotonic>,
    /// A commit index of the leader that is not applied yet, and when it arrived.
    pending_commit: Cell<Option<(u64, Monotonic)>>,
    /// The start time of the sync in progress.
    syncing_since: Cell<Option<Monotonic>>,
    sync_count: Cell<u64>,
    /// The arrival of the leader's last message.
    heard_at: Cell<Monotonic>,
    /// The last time that the timer, a message or a proposal woke the member.
    woken_at: Cell<Monotonic>,
    abstains: Cell<bool>,
    refusals: PeerWarnings,
}

impl<S: StateMachine + 'static> QuorumDriver<S> {
    /// Creates a member from the contents of its log.
    pub(crate) fn open(
        (id, generations): (VoterId, Generations),
        (log, content): (MetadataLog, LogContent),
        state: S,
        outbox: Rc<MessageQueue>,
    ) -> Result<Rc<Self>, S::Error> {
        state.restore(&content.snapshot)?;
        let applied = content.snapshot.last.index;
        let seed = u64::from_le_bytes(runtime::random_bytes());
        let member = Member::open(id, content).with_run(Run { seed, generations });
        let driver = Self {
            id,
            needs_ticks: Watch::new(member.needs_ticks()),
            member: RefCell::new(member),
            log,
            state,
            outbox,
            unsynced: Cell::new(None),
            has_work: Watch::new(false),
            is_damaged: Watch::new(false),
            installing: RefCell::default(),
            proposal: RefCell::default(),
            reads: RefCell::default(),
            leader: Cell::new(None),
            leads: Watch::new(false),
            is_confirmed: Cell::new(false),
            is_current: Watch::new(false),
            applied: Cell::new(applied),
            snapshot: Cell::new(applied),
            snapshot_from: Cell::new(0),
            exit_reason: RefCell::default(),
            current_at: Cell::new(runtime::now()),
            pending_commit: Cell::new(None),
            syncing_since: Cell::new(None),
            sync_count: Cell::new(0),
            heard_at: Cell::new(runtime::now()),
            woken_at: Cell::new(runtime::now()),
            abstains: Cell::new(false),
            refusals: PeerWarnings::new("this node forms no quorum with another"),
        };
        driver.execute()?;
        Ok(Rc::new(driver))
    }

    pub(crate) fn set_election_timeout(&self, timeout: Duration) {
        self.member.borrow_mut().set_election_timeout(timeout);
    }

    /// Spawns the tasks that drive the member.
    pub(crate) fn start(self: &Rc<Self>, tasks: &TaskGroup, inbox: Rc<MessageQueue>) {
        let driver = Rc::clone(self);
        tasks.spawn(Queue::Latency, async move { driver.write().await });
        let driver = Rc::clone(self);
        tasks.spawn(Queue::Latency, async move { driver.receive(&inbox).await });
        let driver = Rc::clone(self);
        tasks.spawn(Queue::Latency, async move { driver.run_ticks().await });
        let driver = Rc::clone(self);
        tasks.spawn(Queue::Background, async move {
            while !driver.has_left() {
                runtime::sleep(LOG_CHECK_INTERVAL).await;
                driver.check_log().await;
            }
        });
    }

    /// Like [`Self::check_log`], for a shutdown, which must not wait for a hung disk.
    pub(crate) async fn check_log_briefly(&self) {
        let _timed_out = runtime::timeout(SYNC_TIME_MAX, Box::pin(self.check_log())).await;
    }

    /// Reads the log back, and replaces it with the state in memory if it is damaged.
    async fn check_log(&self) {
        if self.applied.get() > 0 && !self.has_left() && !self.log.is_intact().await {
            tracing::error!("the metadata log is damaged on disk, and is written again");
            self.is_damaged.set(true);
            self.has_work.set(true);
            self.is_damaged.wait_until(|&is_damaged| !is_damaged).await;
        }
    }

    /// Waits until the state contains everything that was committed before this node started.
    pub(crate) async fn catch_up(&self) -> Result<(), QuorumError> {
        let is_done = |&is_current: &bool| is_current || self.has_left();
        let is_current = self.is_current.wait_until(is_done).await;
        is_current.then_some(()).ok_or(QuorumError::Left)
    }

    /// Waits until this node has left the quorum.
    pub(crate) async fn left(&self) -> ExitReason {
        loop {
            let changed = self.is_current.changed();
            if let Some(exit_reason) = self.exit_reason.borrow().clone() {
                return exit_reason;
            }
            changed.await;
        }
    }

    fn has_left(&self) -> bool {
        self.exit_reason.borrow().is_some()
    }

    /// Waits until no commits have arrived from the leader for a while. The others may have removed
    /// this member, or may have an outdated address for it.
    pub(crate) async fn contact_lost(&self) {
        runtime::sleep(CONTACT_TIMEOUT).await;
        while self.staleness() < CONTACT_TIMEOUT {
            runtime::sleep(CONTACT_TIMEOUT / 4).await;
        }
    }

    /// Returns how long the state may have been behind the leader's.
    pub(crate) fn staleness(&self) -> Duration {
        if self.is_confirmed.get() {
            return Duration::ZERO;
        }
        runtime::now().since(self.current_at.get())
    }

    /// Returns the time since this node last led or received a message from the leader.
    pub(crate) fn silence(&self) -> Duration {
        let since_heard = runtime::now().since(self.heard_at.get());
        since_heard.min(self.staleness())
    }

    /// Returns the age of the sync in progress, or zero if there is none.
    pub(crate) fn sync_age(&self) -> Duration {
        let since = self.syncing_since.get();
        since.map_or(Duration::ZERO, |since| runtime::now().since(since))
    }

    pub(crate) fn sync_count(&self) -> u64 {
        self.sync_count.get()
    }

    /// Sets whether this node leaves the leadership to others.
    pub(crate) fn abstain(&self, abstains: bool) {
        self.abstains.set(abstains);
    }

    /// Returns whether the member gets no ticks. It then sends no heartbeats and does not campaign,
    /// so a node that works replaces it as the leader.
    pub(crate) fn is_suspended(&self) -> bool {
        self.abstains.get() || self.sync_age() > SYNC_TIME_MAX
    }

    /// Returns whether the quorum works without any other node.
    pub(crate) fn is_self_sufficient(&self) -> bool {
        self.member.borrow().is_self_sufficient()
    }

    /// Returns whether this node leads after an election that may have undone committed entries, and
    /// has proposed nothing since.
    pub(crate) fn is_unverified(&self) -> bool {
        self.member.borrow().is_unverified()
    }

    pub(super) fn term(&self) -> u64 {
        self.member.borrow().term()
    }

    pub(super) fn id(&self) -> VoterId {
        self.id
    }

    /// Returns the last index of the log, if this node leads and only one set of voters counts.
    pub(super) fn leader_end(&self) -> Option<u64> {
        let member = self.member.borrow();
        let is_settled = self.leads.get() && member.membership().outgoing.is_empty();
        is_settled.then(|| member.last_index())
    }

    pub(crate) fn state(&self) -> &S {
        &self.state
    }

    pub(crate) fn status(&self) -> Status {
        self.member.borrow().status()
    }

    /// Returns the leader's node, if known.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.leader.get()
    }

    /// Returns a watch on whether this node leads and has applied all entries from earlier terms.
    pub(crate) fn leads(&self) -> &Watch<bool> {
        &self.leads
    }

    /// Proposes a membership change without waiting for it to be committed.
    pub(crate) fn change(&self, changes: &[Change]) -> Result<(), ProposeError> {
        self.member.borrow_mut().change(changes)?;
        self.process_outputs();
        Ok(())
    }

    /// Asks another voter to take over, which may fail without an error.
    pub(super) fn transfer_leadership(&self, to: VoterId) {
        self.member.borrow_mut().transfer_leadership(to);
        self.process_outputs();
    }

    /// Notifies the member of peers whose process has exited, until the queue is closed.
    pub(crate) async fn watch_exited_peers(&self, exited: &LocalQueue<VoterId>) {
        while let Some(member) = exited.pop().await {
            self.member.borrow_mut().on_connection_refused(member);
            self.process_outputs();
        }
    }

    /// Waits until the last proposal is committed or superseded, because the next decision depends
    /// on its outcome.
    pub(crate) async fn await_last_proposal(&self) -> Result<(), QuorumError> {
        let receiver = match &mut *self.proposal.borrow_mut() {
            None => return Ok(()),
            Some(proposal) => {
                let (sender, receiver) = oneshot();
                proposal.waiter = Some(sender);
                receiver
            }
        };
        // The proposal failed on a full disk, which may have free space again.
        self.has_work.set(true);
        match receiver.await.unwrap_or(Err(QuorumError::Left)) {
            Err(QuorumError::Superseded) => Ok(()),
            outcome => outcome,
        }
    }

    /// Preallocates log space for an entry. An entry that was stuck on a full disk would block the
    /// very deletion that frees space.
    pub(crate) async fn preallocate(&self, data: &[u8]) -> Result<(), QuorumError> {
        Ok(self.log.preallocate(ByteCount::of(data)).await?)
    }

    /// Proposes an entry that was decided against the current state. Returns its index once it is
    /// committed and applied locally.
    pub(crate) async fn propose(&self, data: Vec<u8>) -> Result<u64, QuorumError> {
        if self.has_left() {
            return Err(QuorumError::Left);
        }
        self.check_stall();
        let id = self.member.borrow_mut().propose(data)?;
        let (sender, receiver) = oneshot();
        let waiter = Some(sender);
        self.proposal.replace(Some(Proposal { id, waiter }));
        self.process_outputs();
        let outcome = receiver.await.unwrap_or(Err(QuorumError::Left));
        outcome.map(|()| id.index)
    }

    /// Makes a linearizable read. Returns whether a majority has confirmed that this node still
    /// leads, in which case the state has everything that was committed before the call.
    pub(crate) async fn confirm_read(&self) -> bool {
        // Without ticks, a read would never time out.
        if !self.leads.get() || self.is_suspended() {
            return false;
        }
        self.check_stall();
        let Ok(id) = self.member.borrow_mut().read() else {
            return false;
        };
        let (sender, receiver) = oneshot();
        self.reads.borrow_mut().insert(id, sender);
        self.process_outputs();
        receiver.await.unwrap_or(false)
    }

    /// Executes the member's outputs, and leaves the quorum if that fails.
    fn process_outputs(&self) {
        if !self.has_left()
            && let Err(error) = self.execute()
        {
            self.leave(&error);
        }
    }

    /// Stops participating in the quorum. The node keeps the metadata that it has.
    fn leave(&self, error: &dyn std::error::Error) {
        self.fail(with_causes(error));
    }

    fn fail(&self, reason: String) {
        tracing::error!(
            reason,
            "the metadata log failed: no more changes are accepted"
        );
        self.exit(ExitReason::Failed(reason));
    }

    pub(super) fn exit(&self, exit_reason: ExitReason) {
        self.exit_reason.borrow_mut().get_or_insert(exit_reason);
        self.proposal.take();
        self.reads.take();
        self.leads.set(false);
        self.is_confirmed.set(false);
        self.needs_ticks.set(false);
        self.is_current.update(|_| ());
    }

    fn execute(&self) -> Result<(), S::Error> {
        if self.state.allows_term_ids() {
            self.member.borrow_mut().enable_term_ids();
        }
        let outputs = self.member.borrow_mut().outputs();
        for output in outputs {
            match output {
                Output::Write(write) => {
                    self.log.write(write.hard_state, write.entries);
                    // In a cluster, a new commit index is synced too. After a crash, it is the
                    // proof that a leader without those entries has undone them.
                    if write.needs_sync || self.needs_ticks.get() {
                        self.sync_up_to(write.write_id);
                    }
                }
                Output::Install(write_id, content) => {
                    self.installing.replace(Some(content));
                    self.sync_up_to(write_id);
                }
                Output::Send(to, message) => {
                    // If the outbox is full, the message is dropped. Raft tolerates message loss.
                    let _lost = self.outbox.try_push((to, message));
                }
                Output::Commit(id, data) => {
                    self.state.apply(id, &data)?;
                    self.applied.set(id.index);
                    self.finish_proposal(id);
                }
                Output::Members(members) => {
                    let voters = members.voters.iter().map(VoterId::to_string);
                    let voters = voters.collect::<Vec<_>>().join(", ");
                    tracing::debug!(voters, "this node leads the controller quorum");
                }
                Output::Read { id, is_confirmed } => self.finish_read(id, is_confirmed),
            }
        }
        let member = self.member.borrow();
        let leader = match member.role() {
            Role::Leader => Some(self.id.node()),
            Role::Follower { leader } => Some(leader.node()),
            Role::Leaderless => None,
        };
        if self.leader.replace(leader) != leader {
            self.state.set_leader(leader);
        }
        if self.needs_ticks.get() != member.needs_ticks() {
            self.needs_ticks.set(member.needs_ticks());
        }
        let is_current = member.is_current();
        if !self.is_current.get() && is_current {
            self.is_current.set(true);
        }
        let leads = is_current && member.role() == Role::Leader;
        let is_applied = |&(index, _): &(u64, Monotonic)| index <= self.applied.get();
        if let Some((_, arrived_at)) = self.pending_commit.get().filter(is_applied) {
            self.pending_commit.set(None);
            if self.is_current.get() {
                self.current_at.set(arrived_at);
            }
        }
        let is_confirmed = leads && !member.is_in_doubt();
        if self.is_confirmed.replace(is_confirmed) != is_confirmed {
            self.current_at.set(runtime::now());
        }
        if self.leads.get() != leads {
            self.leads.set(leads);
        }
        if member.is_snapshot_wanted() {
            self.has_work.set(true);
        }
        Ok(())
    }

    fn sync_up_to(&self, write_id: WriteId) {
        self.unsynced.set(self.unsynced.get().max(Some(write_id)));
        self.has_work.set(true);
    }

    fn finish_read(&self, id: ReadId, is_confirmed: bool) {
        if let Some(waiter) = self.reads.borrow_mut().remove(&id) {
            let _cancelled = waiter.send(is_confirmed);
        }
    }

    /// Completes the pending proposal if the committed entry is that proposal or has superseded it.
    fn finish_proposal(&self, committed: EntryId) {
        let is_done = |proposal: &mut Proposal| proposal.id.index <= committed.index;
        if let Some(mut proposal) = self.proposal.borrow_mut().take_if(is_done) {
            let is_same = proposal.id == committed;
            proposal.complete(is_same.then_some(()).ok_or(QuorumError::Superseded));
        }
    }

    /// Syncs all pending writes as one batch, and writes snapshots.
    async fn write(&self) {
        while !self.has_left() {
            self.has_work.wait_until(|&has_work| has_work).await;
            self.has_work.set(false);
            if let Some(write_id) = self.unsynced.take() {
                self.syncing_since.set(Some(runtime::now()));
                let synced = self.sync().await;
                self.syncing_since.set(None);
                self.sync_count.update(|count| count + 1);
                match synced {
                    Ok(()) => {
                        self.member.borrow_mut().persisted(write_id);
                        self.process_outputs();
                    }
                    Err(error) if error.is_disk_full() => {
                        if let Some(proposal) = &mut *self.proposal.borrow_mut() {
                            proposal.complete(Err(error.into()));
                        }
                        self.sync_up_to(write_id);
                        // Retry after the interval, or as soon as a new request needs the log.
                        race(runtime::sleep(RETRY_INTERVAL), self.has_work.changed()).await;
                    }
                    Err(error) => {
                        let proposal = self.proposal.take();
                        self.leave(&error);
                        if let Some(mut proposal) = proposal {
                            proposal.complete(Err(error.into()));
                        }
                    }
                }
            }
            self.snapshot_if_due().await;
        }
    }

    async fn sync(&self) -> Result<(), storage::Error> {
        let Some(content) = self.installing.borrow_mut().take() else {
            return self.log.sync().await;
        };
        if let Err(error) = self.log.replace(&content).await {
            self.installing.replace(Some(content));
            return Err(error);
        }
        let before = self.applied.replace(content.snapshot.last.index);
        let is_recovered =
            before >> RECOVERY_SHIFT != content.snapshot.last.index >> RECOVERY_SHIFT;
        // A node that has caught up has already opened its logs using the metadata from before the
        // recovery.
        if is_recovered && self.is_current.get() && !is_on(Mutant::RecoveryAppliedWhileRunning) {
            self.exit(ExitReason::Recovered);
            return Ok(());
        }
        self.snapshot.set(content.snapshot.last.index);
        match self.state.restore(&content.snapshot) {
            Ok(()) => self.finish_proposal(content.snapshot.last),
            Err(error) => self.leave(&error),
        }
        Ok(())
    }

    /// Replaces the log with a snapshot if it is too large or damaged, or another member needs one.
    /// If that fails, the log stays in use.
    async fn snapshot_if_due(&self) {
        let applied = self.applied.get();
        let has_grown =
            applied - self.snapshot.get() >= SNAPSHOT_ENTRIES || self.log.size() >= SNAPSHOT_SIZE;
        let is_due = has_grown && applied >= self.snapshot_from.get();
        let is_wanted = self.member.borrow().is_snapshot_wanted() || self.is_damaged.get();
        if self.has_left() || self.installing.borrow().is_some() || !(is_due || is_wanted) {
            return;
        }
        let content = self.member.borrow_mut().snapshot(self.state.encode());
        match self.log.replace(&content).await {
            Ok(()) => self.snapshot.set(applied),
            Err(error) => {
                let reason = with_causes(&error);
                tracing::warn!(reason, "the metadata snapshot could not be written");
                self.snapshot_from.set(applied + RETRY_ENTRIES);
            }
        }
        self.is_damaged.set(false);
    }

    async fn receive(&self, inbox: &MessageQueue) {
        while let Some((from, message)) = inbox.pop().await {
            if self.has_left() {
                continue;
            }
            self.check_stall();
            let is_older_copy = |generations| self.state.is_older_copy(from, generations);
            let received =
                (self.member.borrow_mut()).receive_checked(from, &message, is_older_copy);
            let other = from.node();
            match received {
                Ok(()) => self.record_contact(from),
                // Messages for this node's previous disk arrive until the new disk has replaced it
                // as a voter.
                Err(MessageError::Misdirected { .. }) => {}
                Err(error @ MessageError::EntriesLost { .. }) => {
                    tracing::warn!(%error, "the metadata log is an older copy or damaged: fetching the rest from the other nodes");
                }
                // A vote that was still on its way when its sender registered looks the same. A real
                // copy matters only to an election, and reports itself once it has caught up.
                Err(MessageError::OlderCopy) if self.leader().is_some() => {}
                Err(MessageError::OlderCopy) => {
                    let reason = "its data directory is an older copy, so the other voters must elect a controller without it";
                    self.refusals.warn(&other, reason.to_owned());
                }
                Err(MessageError::Forked) => {
                    let reason = "their metadata has diverged: keep the data directories of all nodes, and see \"The metadata has diverged\" in docs/recovery.md";
                    self.refusals.warn(&other, reason.to_owned());
                }
                Err(MessageError::Diverged) => {
                    self.exit(ExitReason::Diverged { controller: other });
                }
                Err(MessageError::RolledBack) => self.exit(ExitReason::RolledBack { other }),
                Err(error) => {
                    tracing::warn!(%from, %error, "a message of the controller quorum was dropped");
                }
            }
            self.process_outputs();
        }
    }

    /// Tells the member if it has not run for a long time. Call this before a tick, a message or a
    /// proposal.
    fn check_stall(&self) {
        let now = runtime::now();
        if now.since(self.woken_at.replace(now)) >= STALL {
            self.member.borrow_mut().on_stall();
            self.process_outputs();
        }
    }

    fn record_contact(&self, from: VoterId) {
        let member = self.member.borrow();
        if member.role() != (Role::Follower { leader: from }) {
            return;
        }
        self.heard_at.set(runtime::now());
        if self.pending_commit.get().is_none() && !member.is_in_doubt() {
            let commit = member.leader_commit();
            self.pending_commit.set(Some((commit, runtime::now())));
        }
    }

    async fn run_ticks(&self) {
        loop {
            self.needs_ticks
                .wait_until(|&needs_ticks| needs_ticks)
                .await;
            runtime::sleep(TICK).await;
            self.check_stall();
            if self.is_suspended() {
                continue;
            }
            self.member.borrow_mut().tick();
            self.process_outputs();
        }
    }
}

#[cfg(test)]
mod tests;
