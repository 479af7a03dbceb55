//! Drives this node's member of the controller quorum: its log, its clock, its messages.
//!
//! ```text
//! propose ─┐              ┌─► log, synced ─► persisted ─┐
//! inbox ───┼─► the member ┼─► outbox                    │
//! ticks ───┘      ▲       └─► committed entries ─► State
//!                 └──────────────────────────────────────┘
//! ```
//!
//! Three tasks feed the member, and whoever does carries out what it leads to. None of them holds up the
//! others: a leader whose disk stalls still sends heartbeats. A member that is alone has no timer.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use quorum::{Change, Member, MessageError, Output, ProposeError, Role, Status, TICK, WriteId};
use runtime::{LocalQueue, Queue, Sender, TaskGroup, Watch, oneshot, race};
use storage::MetadataLog;
use types::quorum::{EntryId, LogContent, Snapshot};
use types::{ByteCount, Monotonic, NodeId, VoterId};

use crate::causes::with_causes;
use crate::mutants::{Mutant, is_on};

/// After this many entries the log is replaced by a snapshot, or when it takes so much: a start reads all
/// of it, and its entries stay in memory.
const SNAPSHOT_ENTRIES: u64 = 10_000;
const SNAPSHOT_SIZE: ByteCount = ByteCount::mib(16);

/// After this many entries more a snapshot is tried again.
const RETRY_ENTRIES: u64 = 100;

/// How long to wait before a full disk is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A disk that takes longer for a sync counts as failed, until it is done.
const SYNC_TIME_MAX: Duration = Duration::from_secs(2);

/// A leader sends something many times in this time.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// The bits of an index from this one on change only when the quorum is recovered.
pub(crate) const RECOVERY_SHIFT: u32 = 32;

/// Messages of members, with the one that sent it or shall get it.
pub(crate) type Messages = LocalQueue<(VoterId, Vec<u8>)>;

/// What the committed entries add up to.
pub(crate) trait State {
    /// Why an entry or a snapshot is not understood.
    type Error: std::error::Error + 'static;

    /// Applies the next entry.
    fn apply(&self, id: EntryId, data: &[u8]) -> Result<(), Self::Error>;

    /// Becomes what a snapshot says.
    fn restore(&self, snapshot: &Snapshot) -> Result<(), Self::Error>;

    /// Returns the content of a snapshot.
    fn encode(&self) -> Vec<u8>;

    /// Takes in which node leads now.
    fn follow(&self, leader: Option<NodeId>);
}

/// Why an entry was not committed.
#[derive(Debug, thiserror::Error)]
pub enum QuorumError {
    #[error(transparent)]
    Refused(#[from] ProposeError),
    /// Another leader wrote something else in its place, or a snapshot that may contain it.
    #[error("another node leads the quorum")]
    Superseded,
    /// The log cannot be written; whether the entry stays is not known.
    #[error("the metadata log failed")]
    Storage(#[from] storage::Error),
    /// The log or the state failed: this node takes no part in the quorum any more.
    #[error("this node has left the controller quorum")]
    Left,
}

/// Why a node takes no part in the quorum any more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Departure {
    /// The metadata log or the state failed, for this reason.
    Failed(String),
    /// The quorum was recovered from a log that may lack changes which this node has acted on. The recovered log is on
    /// disk, and the node has to start again from it.
    Recovered,
}

/// A proposal that is neither committed nor superseded.
struct Proposal {
    id: EntryId,
    /// Nobody waits for it after an error.
    asker: Option<Sender<Result<(), QuorumError>>>,
}

impl Proposal {
    fn answer(&mut self, outcome: Result<(), QuorumError>) {
        if let Some(asker) = self.asker.take() {
            // Whoever asked may have gone.
            let _unheard = asker.send(outcome);
        }
    }
}

/// A member of the quorum that runs.
pub(crate) struct QuorumDriver<S> {
    id: VoterId,
    member: RefCell<Member>,
    log: MetadataLog,
    state: S,
    outbox: Rc<Messages>,
    /// Up to where something waits for a sync.
    unsynced: Cell<Option<WriteId>>,
    /// Whether there is a sync to make, or a snapshot.
    has_work: Watch<bool>,
    /// A leader's snapshot that is to be written.
    installing: RefCell<Option<LogContent>>,
    proposal: RefCell<Option<Proposal>>,
    leader: Cell<Option<NodeId>>,
    /// Whether this node leads, and has applied all that was committed before.
    leads: Watch<bool>,
    is_current: Watch<bool>,
    needs_ticks: Watch<bool>,
    /// The last entry that was applied, and the last one of the log's snapshot.
    applied: Cell<u64>,
    snapshot: Cell<u64>,
    /// No snapshot is tried before this index.
    snapshot_from: Cell<u64>,
    departure: RefCell<Option<Departure>>,
    /// The last time at which the state is known to have had everything that the leader had committed.
    current_at: Cell<Monotonic>,
    /// A commit index of the leader that is not applied yet, and when it arrived.
    awaited: Cell<Option<(u64, Monotonic)>>,
    /// Since when a sync is under way.
    syncing_since: Cell<Option<Monotonic>>,
}

impl<S: State + 'static> QuorumDriver<S> {
    /// Opens a member on what its log holds.
    pub(crate) fn open(
        id: VoterId,
        (log, content): (MetadataLog, LogContent),
        state: S,
        outbox: Rc<Messages>,
    ) -> Result<Rc<Self>, S::Error> {
        state.restore(&content.snapshot)?;
        let applied = content.snapshot.last.index;
        let member = Member::open(id, content);
        let driver = Self {
            id,
            needs_ticks: Watch::new(member.needs_ticks()),
            member: RefCell::new(member),
            log,
            state,
            outbox,
            unsynced: Cell::new(None),
            has_work: Watch::new(false),
            installing: RefCell::default(),
            proposal: RefCell::default(),
            leader: Cell::new(None),
            leads: Watch::new(false),
            is_current: Watch::new(false),
            applied: Cell::new(applied),
            snapshot: Cell::new(applied),
            snapshot_from: Cell::new(0),
            departure: RefCell::default(),
            current_at: Cell::new(runtime::now()),
            awaited: Cell::new(None),
            syncing_since: Cell::new(None),
        };
        driver.execute()?;
        Ok(Rc::new(driver))
    }

    /// Runs the member until the tasks end.
    pub(crate) fn start(self: &Rc<Self>, tasks: &TaskGroup, inbox: Rc<Messages>) {
        let driver = Rc::clone(self);
        tasks.spawn(Queue::Latency, async move { driver.write().await });
        let driver = Rc::clone(self);
        tasks.spawn(Queue::Latency, async move { driver.receive(&inbox).await });
        let driver = Rc::clone(self);
        tasks.spawn(Queue::Latency, async move { driver.keep_time().await });
    }

    /// Waits until the state contains everything that was committed before this start.
    pub(crate) async fn catch_up(&self) -> Result<(), QuorumError> {
        let is_over = |&is_current: &bool| is_current || self.has_left();
        let is_current = self.is_current.wait_until(is_over).await;
        is_current.then_some(()).ok_or(QuorumError::Left)
    }

    /// Waits until this node takes part in the quorum no more.
    pub(crate) async fn left(&self) -> Departure {
        loop {
            let changed = self.is_current.changed();
            if let Some(departure) = self.departure.borrow().clone() {
                return departure;
            }
            changed.await;
        }
    }

    fn has_left(&self) -> bool {
        self.departure.borrow().is_some()
    }

    /// Waits until the leader's commits have not arrived for a while. The others may have gone on without this
    /// member, or they cannot reach it at the address that they know.
    pub(crate) async fn forgotten(&self) {
        runtime::sleep(SILENCE_MAX).await;
        while self.staleness() < SILENCE_MAX {
            runtime::sleep(SILENCE_MAX / 4).await;
        }
    }

    /// Returns for how long the state may have been behind the leader's.
    pub(crate) fn staleness(&self) -> Duration {
        if self.leads.get() {
            return Duration::ZERO;
        }
        runtime::now().since(self.current_at.get())
    }

    /// Returns whether the quorum works without any other node.
    pub(crate) fn is_self_sufficient(&self) -> bool {
        self.member.borrow().is_self_sufficient()
    }

    pub(crate) fn state(&self) -> &S {
        &self.state
    }

    pub(crate) fn status(&self) -> Status {
        self.member.borrow().status()
    }

    /// Returns the node that leads, as far as it is known.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.leader.get()
    }

    /// Whether this node leads, and has applied all that was committed before.
    pub(crate) fn leads(&self) -> &Watch<bool> {
        &self.leads
    }

    /// Proposes a change of the members; those who are concerned find out in the log.
    pub(crate) fn change(&self, changes: &[Change]) -> Result<(), ProposeError> {
        self.member.borrow_mut().change(changes)?;
        self.go_on();
        Ok(())
    }

    /// Takes in members whose process has ended, for ever.
    pub(crate) async fn hear_ended(&self, ended: &LocalQueue<VoterId>) {
        while let Some(member) = ended.pop().await {
            self.member.borrow_mut().on_connection_refused(member);
            self.go_on();
        }
    }

    /// Waits until the last proposal is committed or superseded: a decision is made on what came of it.
    pub(crate) async fn settle(&self) -> Result<(), QuorumError> {
        let receiver = match &mut *self.proposal.borrow_mut() {
            None => return Ok(()),
            Some(proposal) => {
                let (sender, receiver) = oneshot();
                proposal.asker = Some(sender);
                receiver
            }
        };
        // It failed on a full disk, which may have room now.
        self.has_work.set(true);
        match receiver.await.unwrap_or(Err(QuorumError::Left)) {
            Err(QuorumError::Superseded) => Ok(()),
            outcome => outcome,
        }
    }

    /// Makes sure that the log has room for an entry. What is begun on a full disk would stand in the way of
    /// the deletion that makes room.
    pub(crate) async fn preallocate(&self, data: &[u8]) -> Result<(), QuorumError> {
        Ok(self.log.preallocate(ByteCount::of(data)).await?)
    }

    /// Proposes an entry that was decided on the present state; returns its index once it is committed and
    /// applied here.
    pub(crate) async fn propose(&self, data: Vec<u8>) -> Result<u64, QuorumError> {
        if self.has_left() {
            return Err(QuorumError::Left);
        }
        let id = self.member.borrow_mut().propose(data)?;
        let (sender, receiver) = oneshot();
        let asker = Some(sender);
        self.proposal.replace(Some(Proposal { id, asker }));
        self.go_on();
        let outcome = receiver.await.unwrap_or(Err(QuorumError::Left));
        outcome.map(|()| id.index)
    }

    /// Carries out what the last input led to.
    fn go_on(&self) {
        if !self.has_left()
            && let Err(error) = self.execute()
        {
            self.leave(&error);
        }
    }

    /// Ends the part that this node has in the quorum. It goes on with the metadata that it has.
    fn leave(&self, error: &dyn std::error::Error) {
        self.fail(with_causes(error));
    }

    fn fail(&self, reason: String) {
        tracing::error!(
            reason,
            "the metadata log failed: no more changes are accepted"
        );
        self.depart(Departure::Failed(reason));
    }

    fn depart(&self, departure: Departure) {
        self.departure.borrow_mut().get_or_insert(departure);
        self.proposal.take();
        self.leads.set(false);
        self.needs_ticks.set(false);
        self.is_current.update(|_| ());
    }

    fn execute(&self) -> Result<(), S::Error> {
        let outputs = self.member.borrow_mut().outputs();
        for output in outputs {
            match output {
                Output::Write(write) => {
                    self.log.write(write.hard_state, write.entries);
                    if write.needs_sync {
                        self.sync_up_to(write.write_id);
                    }
                }
                Output::Install(write_id, content) => {
                    self.installing.replace(Some(content));
                    self.sync_up_to(write_id);
                }
                Output::Send(to, message) => {
                    // One that finds no room is lost, as on any network.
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
                // None is asked for.
                Output::Read { .. } => {}
            }
        }
        let member = self.member.borrow();
        let leader = match member.role() {
            Role::Leader => Some(self.id.node()),
            Role::Follower { leader } => Some(leader.node()),
            Role::Leaderless => None,
        };
        if self.leader.replace(leader) != leader {
            self.state.follow(leader);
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
        if let Some((_, arrived_at)) = self.awaited.get().filter(is_applied) {
            self.awaited.set(None);
            if self.is_current.get() {
                self.current_at.set(arrived_at);
            }
        }
        if self.leads.get() != leads {
            self.current_at.set(runtime::now());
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

    /// Ends the last proposal, if it is this entry or another one stands in its place.
    fn finish_proposal(&self, committed: EntryId) {
        let is_over = |proposal: &mut Proposal| proposal.id.index <= committed.index;
        if let Some(mut proposal) = self.proposal.borrow_mut().take_if(is_over) {
            let is_same = proposal.id == committed;
            proposal.answer(is_same.then_some(()).ok_or(QuorumError::Superseded));
        }
    }

    /// Syncs whatever waits for it, all at a time, and writes snapshots.
    async fn write(&self) {
        while !self.has_left() {
            self.has_work.wait_until(|&has_work| has_work).await;
            self.has_work.set(false);
            if let Some(write_id) = self.unsynced.take() {
                self.syncing_since.set(Some(runtime::now()));
                let synced = self.sync().await;
                self.syncing_since.set(None);
                match synced {
                    Ok(()) => {
                        self.member.borrow_mut().persisted(write_id);
                        self.go_on();
                    }
                    Err(error) if error.is_disk_full() => {
                        if let Some(proposal) = &mut *self.proposal.borrow_mut() {
                            proposal.answer(Err(error.into()));
                        }
                        self.sync_up_to(write_id);
                        // Or as soon as somebody asks for it.
                        race(runtime::sleep(RETRY_INTERVAL), self.has_work.changed()).await;
                    }
                    Err(error) => {
                        let proposal = self.proposal.take();
                        self.leave(&error);
                        if let Some(mut proposal) = proposal {
                            proposal.answer(Err(error.into()));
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
        // Once the node has been current, it has opened its logs by the metadata from before the recovery.
        if is_recovered && self.is_current.get() && !is_on(Mutant::RecoveryAppliedWhileRunning) {
            self.depart(Departure::Recovered);
            return Ok(());
        }
        self.snapshot.set(content.snapshot.last.index);
        match self.state.restore(&content.snapshot) {
            Ok(()) => self.finish_proposal(content.snapshot.last),
            Err(error) => self.leave(&error),
        }
        Ok(())
    }

    /// Replaces the log by a snapshot if it has grown, or another member needs one. Where that fails the log
    /// goes on, and keeps everything.
    async fn snapshot_if_due(&self) {
        let applied = self.applied.get();
        let has_grown =
            applied - self.snapshot.get() >= SNAPSHOT_ENTRIES || self.log.size() >= SNAPSHOT_SIZE;
        let is_due = has_grown && applied >= self.snapshot_from.get();
        let is_wanted = self.member.borrow().is_snapshot_wanted();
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
    }

    async fn receive(&self, inbox: &Messages) {
        while let Some((from, message)) = inbox.pop().await {
            if self.has_left() {
                continue;
            }
            let received = self.member.borrow_mut().receive(from, &message);
            match received {
                Ok(()) => self.note_contact(from),
                // For this node's former disk, until the new one has taken its vote.
                Err(MessageError::Misdirected { .. }) => {}
                Err(error @ MessageError::EntriesLost { .. }) => {
                    tracing::warn!(%error, "the metadata log is an older copy or damaged: fetching the rest from the other nodes");
                }
                Err(error @ MessageError::Diverged { .. }) => self.fail(format!(
                    "the metadata log differs from that of the controller, node {}, because a voter was restored from \
                     an older copy or the quorum was recovered twice ({error}); move this node's data aside and \
                     start it with an empty data directory",
                    from.node()
                )),
                Err(error) => {
                    tracing::warn!(%from, %error, "a message of the controller quorum was dropped");
                }
            }
            self.go_on();
        }
    }

    fn note_contact(&self, from: VoterId) {
        let member = self.member.borrow();
        if self.awaited.get().is_none() && member.role() == (Role::Follower { leader: from }) {
            let commit = member.leader_commit();
            self.awaited.set(Some((commit, runtime::now())));
        }
    }

    async fn keep_time(&self) {
        loop {
            self.needs_ticks
                .wait_until(|&needs_ticks| needs_ticks)
                .await;
            runtime::sleep(TICK).await;
            let since = self.syncing_since.get();
            if since.is_some_and(|since| runtime::now().since(since) > SYNC_TIME_MAX) {
                // A leader that says nothing is replaced by one whose disk works.
                continue;
            }
            self.member.borrow_mut().tick();
            self.go_on();
        }
    }
}

#[cfg(test)]
#[cfg(feature = "sim")]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::convert::Infallible;
    use std::path::PathBuf;

    use runtime::sim::Simulation;
    use storage::{DataDir, join_records, split_records};
    use types::quorum::Membership;

    use super::*;

    /// Every entry there was.
    #[derive(Default)]
    struct Entries {
        data: RefCell<Vec<Vec<u8>>>,
        leader: Cell<Option<NodeId>>,
    }

    impl State for Entries {
        type Error = Infallible;

        fn apply(&self, _id: EntryId, data: &[u8]) -> Result<(), Infallible> {
            if !data.is_empty() {
                self.data.borrow_mut().push(data.to_vec());
            }
            Ok(())
        }

        fn restore(&self, snapshot: &Snapshot) -> Result<(), Infallible> {
            let entries = split_records(&snapshot.state).unwrap();
            self.data
                .replace(entries.into_iter().map(<[u8]>::to_vec).collect());
            Ok(())
        }

        fn encode(&self) -> Vec<u8> {
            join_records(&*self.data.borrow())
        }

        fn follow(&self, leader: Option<NodeId>) {
            self.leader.set(leader);
        }
    }

    struct Running {
        driver: Rc<QuorumDriver<Entries>>,
        tasks: TaskGroup,
        inbox: Rc<Messages>,
        _dir: DataDir,
    }

    fn voter(node: i32) -> VoterId {
        VoterId::new(NodeId(node), [1; 16])
    }

    /// Members on one simulated machine, each with a disk of its own.
    #[derive(Clone, Default)]
    struct Cluster(Rc<RefCell<BTreeMap<VoterId, Running>>>);

    impl Cluster {
        /// Starts a member; the first time with the log that it is given.
        async fn start(&self, node: i32, begin: Option<LogContent>) {
            let id = voter(node);
            let path = PathBuf::from(format!("/disk/{node}"));
            let dir = DataDir::open(&path, NodeId(node)).await.unwrap();
            let mut log = MetadataLog::open(dir.layout(), id).await.unwrap();
            if let Some(content) = begin {
                log.0.replace(&content).await.unwrap();
                log.1 = content;
            }
            let [inbox, outbox] = [(); 2].map(|()| Rc::new(Messages::new(100)));
            let state = Entries::default();
            let driver = QuorumDriver::open(id, log, state, Rc::clone(&outbox)).unwrap();
            let tasks = TaskGroup::new();
            driver.start(&tasks, Rc::clone(&inbox));
            let cluster = self.clone();
            tasks.spawn(Queue::Latency, async move {
                while let Some((to, message)) = outbox.pop().await {
                    if let Some(receiver) = cluster.0.borrow().get(&to) {
                        let _lost = receiver.inbox.try_push((id, message));
                    }
                }
            });
            let running = Running {
                driver,
                tasks,
                inbox,
                _dir: dir,
            };
            self.0.borrow_mut().insert(id, running);
        }

        fn kill(&self, node: i32) {
            let killed = self.0.borrow_mut().remove(&voter(node)).unwrap();
            killed.tasks.cancel_all();
        }

        /// Waits until all members follow one leader.
        async fn leader(&self) -> (i32, Rc<QuorumDriver<Entries>>) {
            loop {
                {
                    let members = self.0.borrow();
                    let leaders = members
                        .values()
                        .map(|member| member.driver.state().leader.get());
                    let leaders: BTreeSet<_> = leaders.collect();
                    if let [Some(leader)] = leaders.into_iter().collect::<Vec<_>>()[..]
                        && let Some(member) = members.get(&voter(leader.0))
                    {
                        return (leader.0, Rc::clone(&member.driver));
                    }
                }
                runtime::sleep(TICK).await;
            }
        }

        /// Waits until all members have applied the same entries.
        async fn assert_holds(&self, wanted: &[&[u8]]) {
            let has_all = |member: &Running| *member.driver.state().data.borrow() == wanted;
            let all = async {
                while !self.0.borrow().values().all(has_all) {
                    runtime::sleep(TICK).await;
                }
            };
            let reached = runtime::timeout(Duration::from_secs(10), all).await;
            reached.expect("all members have the same entries");
        }
    }

    #[test]
    fn members_on_real_logs_agree_through_a_failover_and_a_restart() {
        let simulation = Simulation::new(1);
        let node = simulation.spawn_node("node", 1, |_mesh: runtime::Mesh<(), ()>| async {
            let mut founded = LogContent::founded_by(voter(1));
            founded.snapshot.membership = Membership {
                voters: [1, 2, 3].map(voter).into(),
                learners: [4].map(voter).into(),
                ..Membership::default()
            };
            let cluster = Cluster::default();
            for node in 1..=3 {
                cluster.start(node, Some(founded.clone())).await;
            }
            let (first, driver) = cluster.leader().await;
            driver.propose(b"one".to_vec()).await.unwrap();
            // It has nothing, and gets a snapshot.
            cluster.start(4, Some(LogContent::default())).await;
            cluster.assert_holds(&[b"one"]).await;

            cluster.kill(first);
            let (second, driver) = cluster.leader().await;
            assert_ne!(first, second);
            driver.propose(b"two".to_vec()).await.unwrap();
            cluster.start(first, None).await;
            cluster.assert_holds(&[b"one", b"two"]).await;

            // Everybody finds on disk what was agreed on.
            (1..=4).for_each(|node| cluster.kill(node));
            for node in 1..=4 {
                cluster.start(node, None).await;
            }
            let (_, driver) = cluster.leader().await;
            driver.propose(b"three".to_vec()).await.unwrap();
            cluster.assert_holds(&[b"one", b"two", b"three"]).await;
        });
        simulation.join(&node);
    }

    #[test]
    fn a_member_alone_replaces_its_log_by_snapshots() {
        let simulation = Simulation::new(1);
        let node = simulation.spawn_node("node", 1, |_mesh: runtime::Mesh<(), ()>| async {
            let cluster = Cluster::default();
            cluster.start(1, None).await;
            let (_, driver) = cluster.leader().await;
            let large = vec![7; 1024 * 1024];
            for _ in 0..40 {
                driver.preallocate(&large).await.unwrap();
                driver.propose(large.clone()).await.unwrap();
            }
            assert!(driver.log.size() < ByteCount(2 * SNAPSHOT_SIZE.0));
            drop(driver);
            cluster.kill(1);
            cluster.start(1, None).await;
            cluster.assert_holds(&[&large[..]; 40]).await;
        });
        simulation.join(&node);
    }
}
