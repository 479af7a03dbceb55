//! Drives the local replica of a replicated partition, connecting its log to the leader or follower
//! state machine.
//!
//! Invariants:
//! 1. The role does not change during a log operation that must run to completion.
//! 2. The state machine determines the log's high watermark.

mod append;
mod backlog;
mod comparison;
mod election;
mod follower;
mod isolation;
mod leader;
mod operation;
mod parked;
mod removal;
#[cfg(test)]
mod tests;
mod tiered;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use controller::Image;
use controller::image::{self, Reassignment, ReplicaState};
use replica::{
    Broker, Circumstances, Fetch, FetchResponse, FetchTimeouts, Follower, LagLimits, Leader,
    LeaderMarks, LogMarks, PeerLatency, Peers, Proposal, Relation, Sample, Step, TierMarks,
};
use runtime::{Queue, TaskGroup, Watch};
use storage::{Log, RefetchNote};
use types::{BrokerEpoch, LeaderEpoch, Monotonic, NodeId, Offset, TopicPartition};

use self::backlog::Backlog;
use self::comparison::Lookups;
pub(super) use self::parked::NextRead;
use self::parked::Parked;
use super::buffers::Records;
use super::conditions::durability;
use super::contact::{Contact, Handover};
use super::messages::{FetchRequest, Mailbox};
use crate::causes::with_causes;
use crate::mutants::{Mutant, is_on};
use crate::partition::{Partition, Role};
use crate::repair::{BackupProgress, Downloads};

/// A failed leader is detected through its connection. The response timeout only covers a fetch
/// that a live leader has dropped.
const FETCH_TIMEOUTS: FetchTimeouts = FetchTimeouts {
    response: Duration::from_mins(1),
    initial_backoff: Duration::from_millis(2),
};

/// The delay before retrying after the log rejected records or could not be read.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The services that a replica driver needs from its shard.
pub(super) trait ReplicaHost {
    fn send_fetch(&self, leader: NodeId, request: FetchRequest);

    /// Returns `None` until replication has started.
    fn downloads(&self) -> Option<Rc<Downloads>>;

    /// Reports a fault if the partition loses the records of a note.
    fn watch_refetch(&self, note: RefetchNote);

    /// Proposes an ISR change to the controller.
    fn propose(&self, id: TopicPartition, proposal: &Proposal);

    /// Schedules a call of [`ReplicaDriver::drive`].
    fn wake_at(&self, id: TopicPartition, at: Monotonic);

    /// Records whether the partition has no leader on any node.
    fn set_leaderless(&self, id: TopicPartition, is_leaderless: bool);

    /// Records whether the driver needs the periodic checks of its peers.
    fn set_watched(&self, id: TopicPartition, is_watched: bool);

    fn latency_of(&self, node: NodeId) -> PeerLatency;

    fn circumstances_of(&self, node: NodeId) -> Circumstances;

    fn add_sample(&self, node: NodeId, sample: Sample);

    /// Called after the partition's role has changed.
    fn role_changed(&self, partition: &Rc<Partition>);
}

enum Machine {
    /// The broker has not registered yet, the log is not loaded, or its tier holds the partition.
    Waiting,
    Leader(Leader),
    Follower(Follower),
}

/// A log operation that must run to completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    /// The leader's records wait for the log.
    Append,
    /// The log is truncated or restarted, after any checks and backups.
    Truncate,
    /// The damaged end of a diverging log is removed.
    RemoveDamage,
}

/// The search for missing files that precedes a report after a quorum recovery.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Inspection {
    NotStarted,
    Running,
    Finished(LeaderEpoch),
}

/// The offsets that were last sent to a follower.
struct SentMarks {
    marks: LeaderMarks,
    /// The time of the last response.
    at: Monotonic,
    /// The connection that carried them. They may have been lost with it.
    mailbox: Weak<Mailbox>,
}

pub(super) struct ReplicaDriver {
    node: NodeId,
    partition: Rc<Partition>,
    image: Rc<RefCell<Image>>,
    limits: LagLimits,
    host: Weak<dyn ReplicaHost>,
    machine: RefCell<Machine>,
    /// Whether the log's leader epochs are loaded.
    is_loaded: Cell<bool>,
    has_resigned: Cell<bool>,
    operation: Cell<Option<Operation>>,
    /// Ends the wait for a log that cannot accept records. The value counts the demands to fetch
    /// again, and each change of the metadata notifies it too.
    interruptions: Watch<u64>,
    contact: Cell<Contact>,
    /// Whether the node has lost contact with the controller, so that the ISR may have changed.
    is_metadata_doubtful: Cell<bool>,
    handover: RefCell<Handover>,
    /// The leader epoch that this replica has resigned, and the revision that has its successor.
    resigned: Cell<Option<(LeaderEpoch, u64)>>,
    is_deleting: Rc<Cell<bool>>,
    parked: RefCell<BTreeMap<NodeId, Parked>>,
    sent_marks: RefCell<BTreeMap<NodeId, SentMarks>>,
    lookups: Lookups,
    inspection: Cell<Inspection>,
    backups: BackupProgress,
    backlog: Backlog,
    /// The time of the next scheduled wakeup.
    timer: Cell<Option<Monotonic>>,
    /// The reason for the last failed truncation.
    failure: Cell<String>,
    tasks: TaskGroup,
}

impl ReplicaDriver {
    pub(super) fn new(
        node: NodeId,
        partition: Rc<Partition>,
        image: Rc<RefCell<Image>>,
        limits: LagLimits,
        host: Weak<dyn ReplicaHost>,
    ) -> Rc<Self> {
        let driver = Rc::new(Self {
            node,
            partition,
            image,
            limits,
            host,
            machine: RefCell::new(Machine::Waiting),
            is_loaded: Cell::new(false),
            has_resigned: Cell::new(false),
            operation: Cell::new(None),
            interruptions: Watch::new(0),
            contact: Cell::new(Contact::at(runtime::now())),
            is_metadata_doubtful: Cell::new(false),
            handover: RefCell::default(),
            resigned: Cell::new(None),
            is_deleting: Rc::new(Cell::new(false)),
            parked: RefCell::default(),
            sent_marks: RefCell::default(),
            lookups: Lookups::default(),
            inspection: Cell::new(Inspection::NotStarted),
            backups: BackupProgress::default(),
            backlog: Backlog::default(),
            timer: Cell::new(None),
            failure: Cell::default(),
            tasks: TaskGroup::new(),
        });
        let appended = Rc::downgrade(&driver);
        driver.partition.replicate(move || {
            if let Some(driver) = appended.upgrade() {
                driver.drive();
            }
        });
        driver
    }

    /// Starts replicating. Call this once the broker has registered.
    pub(super) fn start(self: &Rc<Self>) {
        let driver = Rc::clone(self);
        self.tasks.spawn(Queue::Latency, async move {
            while let Err(error) = driver.log().last_record_epoch().await {
                driver.log_failure(&error);
                if !driver.partition.is_online() {
                    return;
                }
                // The error may pass, or a repair may replace the file.
                runtime::sleep(RETRY_AFTER).await;
            }
            driver.is_loaded.set(true);
            driver.follow();
            loop {
                let moved = driver.log().progress().changed();
                driver.drive();
                if moved.await.offline.is_some() {
                    return;
                }
            }
        });
    }

    /// Cancels the driver's tasks, because the replica was removed or is now the only one.
    pub(super) fn stop(&self) {
        self.tasks.cancel_all();
        self.log().keep_tombstones_from(None);
    }

    /// Gives up any role permanently. A log operation in progress skips its waits, but otherwise
    /// runs to completion.
    pub(super) fn resign(&self) {
        self.has_resigned.set(true);
        self.interruptions.update(|count| *count += 1);
        self.machine.replace(Machine::Waiting);
        self.partition.set_role(Role::Follower);
    }

    pub(super) fn partition(&self) -> &Rc<Partition> {
        &self.partition
    }

    /// Returns whether the metadata names this node as the leader.
    pub(super) fn is_elected(&self) -> bool {
        let image = self.image.borrow();
        (image.partition(self.id())).is_some_and(|it| it.leader == Some(self.node))
    }

    /// Returns what the other replicas reveal about this replica's disk.
    pub(super) fn peers(&self, now: Monotonic) -> Peers {
        let state = self.state_of(self.node);
        Peers {
            follower_latency: match &*self.machine.borrow() {
                Machine::Leader(leader) => leader.follower_latency(now),
                Machine::Waiting | Machine::Follower(_) => None,
            },
            is_lagging: state.is_some_and(|(_, it)| it != ReplicaState::InSync),
        }
    }

    fn id(&self) -> TopicPartition {
        self.partition.id()
    }

    fn log(&self) -> &Rc<Log> {
        self.partition.log()
    }

    fn marks(&self) -> LogMarks {
        let positions = self.log().positions();
        let record_epoch = self.log().known_last_record_epoch();
        let latest = self.log().latest_epoch();
        LogMarks {
            start: positions.start,
            end: positions.end,
            persisted_end: positions.acknowledged,
            record_epoch,
            // A new log reports epoch 0 even though no leader has started that epoch.
            reached_epoch: record_epoch.max((latest > LeaderEpoch::ZERO).then_some(latest)),
            tombstones_removed_to: self.log().tombstones_removed(),
            is_compacted: self.log().may_be_compacted() && !is_on(Mutant::AbandonedCompactionKept),
        }
    }

    /// Takes the role that the committed metadata assigns to this node, as soon as invariant 1
    /// allows.
    pub(super) fn follow(self: &Rc<Self>) {
        self.update_role();
        self.drive();
    }

    fn update_role(&self) {
        if !self.is_loaded.get() || self.has_resigned.get() || self.is_busy() {
            self.interruptions.update(|_| ());
            return; // Invariant 1.
        }
        let now = runtime::now();
        let (marks, high_watermark) = (self.marks(), self.partition.high_watermark());
        let machine = self.machine.replace(Machine::Waiting);
        let mut is_new = false;
        let mut is_leaderless = false;
        let next = self.with_state(|partition| {
            is_leaderless = partition.leader.is_none();
            self.log().set_catching_up(!partition.is_eligible);
            let leads = partition.leader == Some(self.node);
            let epoch = partition.leader_epoch;
            match machine {
                _ if self.partition.is_held() => {
                    is_new = !matches!(machine, Machine::Waiting);
                    Machine::Waiting
                }
                Machine::Leader(mut leader) if leads && leader.epoch() == epoch => {
                    leader.update_metadata(partition, now);
                    Machine::Leader(leader)
                }
                Machine::Follower(mut follower) if !leads => {
                    follower.update_metadata(partition, now);
                    Machine::Follower(follower)
                }
                _ if leads => {
                    is_new = true;
                    self.lead(partition, marks, high_watermark, now)
                }
                _ => {
                    is_new = true;
                    let follower =
                        Follower::new(partition, marks, high_watermark, FETCH_TIMEOUTS, now);
                    Machine::Follower(follower)
                }
            }
        });
        if is_new {
            self.partition.set_cut_off(false);
            self.contact.set(Contact::at(now));
        }
        let role = match &next {
            Some(Machine::Leader(leader)) if !self.partition.is_cut_off() => {
                self.partition.set_epoch_start(leader.epoch_start().start);
                Role::Leader(leader.epoch())
            }
            _ => Role::Follower,
        };
        if let Some(next) = next {
            *self.machine.borrow_mut() = next;
        }
        if let Some(host) = self.host.upgrade() {
            host.set_leaderless(self.id(), is_leaderless);
            host.set_watched(self.id(), self.update_watch());
        }
        if is_new {
            self.log().keep_tombstones_from(None);
            self.parked.borrow_mut().clear();
            self.sent_marks.borrow_mut().clear();
        }
        if self.partition.role() != role {
            self.take_role(role, is_new);
        }
    }

    fn take_role(&self, role: Role, is_new_epoch: bool) {
        self.partition.set_role(role);
        if let Role::Leader(epoch) = role
            && is_new_epoch
        {
            self.begin_epoch(epoch);
        }
        if let Some(host) = self.host.upgrade() {
            host.role_changed(&self.partition);
        }
    }

    fn lead(
        &self,
        partition: &replica::Partition<'_>,
        marks: LogMarks,
        high_watermark: Offset,
        now: Monotonic,
    ) -> Machine {
        let (node, limits) = (self.node, self.limits);
        let epoch = partition.leader_epoch;
        if self.partition.role() == Role::Leader(epoch) || self.was_sole_replica_in(epoch) {
            let start = self.log().latest_epoch_start();
            return Machine::Leader(Leader::from_sole_replica(
                node, partition, marks, start, limits, now,
            ));
        }
        match Leader::new(node, partition, marks, high_watermark, limits, now) {
            Ok(leader) => Machine::Leader(leader),
            Err(error) => {
                let id = self.id();
                tracing::error!(partition = %id, %error, "this node cannot lead a partition");
                Machine::Waiting
            }
        }
    }

    /// Records the start of an epoch in the log, so that the epoch is visible even if it has no
    /// records.
    fn begin_epoch(&self, epoch: LeaderEpoch) {
        let log = Rc::clone(self.log());
        self.tasks.spawn(Queue::Latency, async move {
            // The store reports log failures.
            let _result = log.start_epoch(epoch).await;
        });
    }

    /// Calls `f` with the partition's committed metadata. Returns `None` if the partition or the
    /// local replica was removed.
    fn with_state<T>(&self, f: impl FnOnce(&replica::Partition<'_>) -> T) -> Option<T> {
        let image = self.image.borrow();
        let id = self.id();
        let topic = image.topic(id.topic)?;
        let entry = topic.partition(id.partition)?;
        let host = self.host.upgrade();
        let replica = |it: &image::Replica| {
            let broker = image.broker(it.node);
            let epoch = broker.map_or(BrokerEpoch(-1), |broker| broker.epoch);
            replica::Replica {
                broker: Broker {
                    node: it.node,
                    epoch,
                },
                incarnation: it.incarnation,
                is_in_sync: it.state == ReplicaState::InSync,
                may_join: !it.is_offline && broker.is_some_and(image::Broker::is_active),
                is_leaving: it.reassignment == Some(Reassignment::Removing),
                latency: host
                    .as_ref()
                    .map_or_default(|host| host.latency_of(it.node)),
            }
        };
        let replicas: Vec<replica::Replica> = entry.replicas.iter().map(replica).collect();
        // If the local replica is missing, this driver is about to be stopped.
        let own = entry.replica(self.node)?;
        Some(f(&replica::Partition {
            leader: entry.leader,
            leader_epoch: entry.leader_epoch,
            partition_epoch: entry.partition_epoch,
            min_isr: entry.min_isr(image.min_insync_replicas(topic)),
            durability: durability(self.log().config().durability),
            unclean_epoch: entry.unclean_epoch,
            is_electable: own.state >= ReplicaState::LastKnownEligible,
            is_eligible: own.state >= ReplicaState::Eligible,
            replicas: &replicas,
            tier: image.tier(id).map(|tier| TierMarks {
                end: tier.end(),
                last_epoch: tier.live_head().and_then(|it| Some(it.last_batch?.epoch)),
            }),
        }))
    }

    /// Polls the state machine and executes its outputs. Call this after every event.
    pub(super) fn drive(&self) {
        let Some(host) = self.host.upgrade() else {
            return;
        };
        let (id, now) = (self.id(), runtime::now());
        let deadline = match &mut *self.machine.borrow_mut() {
            Machine::Waiting => None,
            Machine::Leader(leader) => {
                leader.update_log(self.marks(), now);
                if let Some(proposal) = leader.poll(&|node| host.circumstances_of(node), now) {
                    host.propose(id, proposal);
                }
                leader.take_samples(|node, sample| host.add_sample(node, sample));
                self.log().advance_high_watermark(leader.high_watermark());
                self.partition.set_has_min_isr(leader.has_enough_replicas());
                self.partition.set_low_watermark(leader.low_watermark());
                self.log()
                    .keep_tombstones_from(leader.tombstones_needed_from(now));
                self.wake_parked(leader);
                leader.deadline(now)
            }
            Machine::Follower(it) if self.is_busy() && !self.may_report(it) => None,
            Machine::Follower(follower) => {
                follower.update_log(self.marks());
                if !self.is_busy() {
                    self.inherit(follower);
                    self.log().advance_high_watermark(follower.high_watermark());
                }
                let fetch = follower.poll(now);
                if let (Some(fetch), Some(leader)) = (fetch, follower.leader()) {
                    let incarnation = self.log().id().incarnation;
                    let request = FetchRequest {
                        id,
                        incarnation,
                        fetch,
                    };
                    self.lookups.supersede(self.node, &fetch);
                    if follower.needs_checksum() {
                        self.send_with_checksum(&host, leader, request);
                    } else {
                        host.send_fetch(leader, request);
                    }
                }
                follower.deadline()
            }
        };
        // A later deadline is picked up when the earlier timer fires.
        if let Some(deadline) = deadline
            && self.timer.get().is_none_or(|known| deadline < known)
        {
            self.timer.set(Some(deadline));
            host.wake_at(id, deadline);
        }
    }

    pub(super) fn on_timer(&self) {
        self.timer.set(None);
        self.drive();
    }

    /// Passes a response to the state machine, and starts the resulting step.
    fn apply_response(self: &Rc<Self>, fetch: &Fetch, response: &FetchResponse, records: Records) {
        if !comparison::is_in_place(fetch, response, &records.bytes) {
            self.reject_records(*fetch);
            return;
        }
        let FetchResponse {
            relation, leader, ..
        } = response;
        let has_conflict = &self.partition.damage.has_conflict;
        has_conflict.set(*relation == Relation::Conflicts);
        let ours = match relation {
            Relation::Diverges(theirs) => {
                let Some(ours) = self.log().known_epoch_end(theirs.epoch) else {
                    self.read_epochs(theirs.epoch, *fetch, *response);
                    return;
                };
                ours.map(|ours| ours.end)
            }
            Relation::Matches | Relation::Conflicts | Relation::StartsLater => None,
        };
        let now = runtime::now();
        self.contact.set(Contact::at(now));
        let step = match &mut *self.machine.borrow_mut() {
            Machine::Follower(follower) => match relation {
                Relation::Matches => Ok(match response.stream_end() {
                    Some(end) => follower.streamed(fetch, leader, end, now),
                    None => follower.matched(fetch, leader, now),
                }),
                Relation::Diverges(theirs) => {
                    let ours = ours.unwrap_or_else(|| self.log().positions().end);
                    follower.diverged(fetch, leader, *theirs, ours, now)
                }
                Relation::Conflicts => follower.conflicted(fetch, leader),
                Relation::StartsLater => Ok(follower.out_of_range(fetch, leader, now)),
            },
            Machine::Waiting | Machine::Leader(_) => Ok(None),
        };
        let step = step.unwrap_or_else(|halted| {
            self.halt(halted);
            None
        });
        match step.map(|it| self.skip_decided(it)) {
            None => self.drive(),
            Some(Step::Append) => self.copy(records),
            Some(step) => self.truncate(step, fetch.leader_epoch, leader.high_watermark),
        }
    }

    /// Handles a high watermark for a fetch that keeps waiting.
    pub(super) fn on_high_watermark(&self, fetch: &Fetch, high_watermark: Offset) {
        let now = runtime::now();
        self.contact.set(Contact::at(now));
        if let Machine::Follower(follower) = &mut *self.machine.borrow_mut() {
            follower.committed(fetch, high_watermark, now);
        }
        self.drive();
    }

    /// Loads the epoch history needed to compare the logs, and then handles the response.
    fn read_epochs(self: &Rc<Self>, epoch: LeaderEpoch, fetch: Fetch, response: FetchResponse) {
        let driver = Rc::clone(self);
        self.tasks.spawn(Queue::Latency, async move {
            let Err(error) = driver.log().epoch_end(epoch).await else {
                driver.on_response(&fetch, &response, Records::default());
                return;
            };
            if !driver.truncate_damage(&error, fetch.leader_epoch).await {
                // The store reports the fault. Meanwhile, this replica falls behind.
                runtime::sleep(RETRY_AFTER).await;
                driver.on_failure(&fetch);
            }
        });
    }

    /// Returns the partition's leader epoch and the state of the replica on `node`.
    fn state_of(&self, node: NodeId) -> Option<(LeaderEpoch, ReplicaState)> {
        let image = self.image.borrow();
        let partition = image.partition(self.id())?;
        Some((partition.leader_epoch, partition.replica(node)?.state))
    }

    /// Handles a fetch that the leader rejected or that was lost with its connection.
    pub(super) fn on_failure(&self, fetch: &Fetch) {
        if let Machine::Follower(follower) = &mut *self.machine.borrow_mut() {
            follower.fetch_failed(fetch, runtime::now());
        }
        self.drive();
    }

    /// Adopts the leader's log start offset, epoch and tombstone removal offset.
    fn inherit(&self, follower: &mut Follower) {
        let inherited_state = follower.inherited_state();
        self.log()
            .set_tombstones_removed(inherited_state.tombstones_removed_to);
        if let Some(begun) = inherited_state.epoch {
            self.log().assign_epoch(begun.epoch, begun.start);
            follower.update_log(self.marks());
        }
        self.delete_prefix(inherited_state.log_start);
    }

    /// Raises the log start offset in the background, unless another deletion is running.
    fn delete_prefix(&self, start: Offset) {
        if start > self.log().positions().start && !self.is_deleting.replace(true) {
            let (log, host, id) = (Rc::clone(self.log()), Weak::clone(&self.host), self.id());
            let is_deleting = Rc::clone(&self.is_deleting);
            let deletion = self.partition.begin_deletion();
            self.tasks.spawn(Queue::Background, async move {
                let _result = log.delete_prefix(start).await;
                drop(deletion);
                is_deleting.set(false);
                if let Some(host) = host.upgrade() {
                    host.wake_at(id, runtime::now());
                }
            });
        }
    }

    /// Waits until the metadata has a later leader epoch than the follower, or the leader needs a
    /// sign of life.
    async fn interrupted(&self) {
        let followed = match &*self.machine.borrow() {
            Machine::Follower(follower) => Some(follower.leader_epoch()),
            Machine::Waiting | Machine::Leader(_) => None,
        };
        let current = || self.state_of(self.node).map(|(epoch, _)| epoch);
        let seen = self.interruptions.get();
        let is_due =
            |&count: &u64| count != seen || current() != followed || self.has_resigned.get();
        self.interruptions.wait_until(is_due).await;
    }

    fn halt(&self, halted: replica::Halted) {
        tracing::error!(partition = %self.id(), %halted, "a replica has stopped: its leader lacks committed records");
        if let Machine::Follower(follower) = &mut *self.machine.borrow_mut() {
            follower.halt();
        }
    }

    /// Logs a truncation failure only if its reason has changed, because retries may continue for a
    /// long time.
    fn log_failure(&self, error: &dyn std::error::Error) {
        let reason = with_causes(error);
        if self.failure.replace(reason.clone()) != reason && !self.has_resigned.get() {
            tracing::error!(partition = %self.id(), reason, "a replica cannot follow its leader");
        }
    }

    fn step_completed(&self) {
        self.end_step();
        self.update_role();
        self.drive();
    }

    fn end_step(&self) {
        let marks = self.marks();
        if let Machine::Follower(follower) = &mut *self.machine.borrow_mut() {
            follower.step_completed(marks, runtime::now());
        }
    }
}

/// Returns whether a replica outside the ISR may be elected.
fn is_eligible(state: ReplicaState) -> bool {
    matches!(
        state,
        ReplicaState::Eligible | ReplicaState::LastKnownEligible
    )
}
