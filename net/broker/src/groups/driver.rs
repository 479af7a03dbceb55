//! One coordinator with its log, its timers, and those who wait for its answers.
//!
//! ```text
//! ask ─► coordinator ─► Append ─► (appending) ─► the log's tail ─► (syncing) ─► committed ─► Reply
//!             ▲                                                                    │
//!             └────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Invariants:
//! 1. What the coordinator wants appended is appended in its order, each want as one batch.
//! 2. It is told of each append in that order, when all replicas in sync have the batch or it failed.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::rc::Rc;
use std::time::Duration;

use controller::Image;
use coordinator::record::CommittedOffset;
use coordinator::{
    Action, AppendFailure, AppendId, Coordinator, GroupError, GroupId, Now, RecordBytes, Request,
    RequestId, Response, Settings, TopicDeleted, TopicsDeleted,
};
use record::Invalid;
use runtime::{Queue, Receiver, Sender, TaskGroup, Watch, oneshot};
use storage::{AppendError, CompactionPause, FirstSequence};
use types::{Monotonic, Offset, PartitionIndex, TopicId, TopicName};

use super::lag::Committed;
use super::load::{batch, load};
use crate::causes::with_causes;
use crate::partition::{Acks, AppendRefused, AppendedBatch, Partition, Role};

/// How long until a log is read again that other replicas can repair.
const LOAD_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// What a group has committed of one topic.
type Partitions = BTreeMap<PartitionIndex, CommittedOffset>;

/// A batch on its way to the disk.
struct InFlight {
    append_id: AppendId,
    /// Its place; else why it is not in the log.
    placed: Result<AppendedBatch, AppendFailure>,
}

pub(super) struct CoordinatorDriver {
    partition: Rc<Partition>,
    /// What this node was to the partition when this began.
    role: Role,
    image: Rc<RefCell<Image>>,
    /// `None` until the log is read, and after resigning.
    coordinator: RefCell<Option<Coordinator>>,
    state: Cell<State>,
    waiting: RefCell<BTreeMap<RequestId, Sender<Response>>>,
    request_id_next: Cell<u64>,
    appending: Line<(AppendId, Vec<RecordBytes>)>,
    syncing: Line<InFlight>,
    /// Whether the last batch that was waited for is in the log.
    settled: Watch<bool>,
    /// When the coordinator wants to be woken, as the alarm knows it.
    alarm: Watch<Option<Monotonic>>,
    /// Keeps a log as it is that cannot be read.
    left_alone: RefCell<Option<CompactionPause>>,
    tasks: TaskGroup,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Loading,
    Serving,
    /// The log cannot be read: it is said once in our log, and to every client that asks.
    Failed,
    Resigned,
}

/// A queue with a waiting reader. What bounds it is the coordinator, which bounds what it wants.
struct Line<T> {
    items: RefCell<VecDeque<T>>,
    pushed: Watch<()>,
}

impl<T> Line<T> {
    fn new() -> Self {
        Self {
            items: RefCell::default(),
            pushed: Watch::new(()),
        }
    }

    fn push(&self, item: T) {
        self.items.borrow_mut().push_back(item);
        self.pushed.set(());
    }

    async fn pop(&self) -> T {
        loop {
            let pushed = self.pushed.changed();
            if let Some(item) = self.items.borrow_mut().pop_front() {
                return item;
            }
            pushed.await;
        }
    }
}

impl CoordinatorDriver {
    /// Begins to read the log; requests are served afterwards.
    pub(super) fn start(
        partition: Rc<Partition>,
        image: Rc<RefCell<Image>>,
        settings: Settings,
    ) -> Rc<Self> {
        let driver = Rc::new(Self {
            role: partition.role(),
            partition,
            image,
            coordinator: RefCell::new(None),
            state: Cell::new(State::Loading),
            waiting: RefCell::default(),
            request_id_next: Cell::new(0),
            appending: Line::new(),
            syncing: Line::new(),
            settled: Watch::new(true),
            alarm: Watch::new(None),
            left_alone: RefCell::new(None),
            tasks: TaskGroup::new(),
        });
        let serving = Rc::clone(&driver);
        driver.tasks.spawn(Queue::Throughput, async move {
            serving.load(settings).await;
        });
        driver
    }

    /// Returns whether it coordinates the groups of a partition for the leader that this node is.
    pub(super) fn leads(&self, partition: &Rc<Partition>, role: Role) -> bool {
        self.is_of(partition) && self.role == role
    }

    pub(super) fn is_of(&self, partition: &Rc<Partition>) -> bool {
        Rc::ptr_eq(&self.partition, partition)
    }

    /// Stops: whoever waits is told to look for another coordinator.
    pub(super) fn resign(&self) {
        self.state.set(State::Resigned);
        let coordinator = self.coordinator.borrow_mut().take();
        if let Some(mut coordinator) = coordinator {
            for action in coordinator.resign() {
                match action {
                    Action::Reply {
                        request_id,
                        response,
                    } => self.reply(request_id, response),
                    Action::Append { .. } => unreachable!("one who resigns writes nothing"),
                }
            }
            // A million offsets take a while.
            let free = runtime::offload(move || drop(coordinator));
            runtime::spawn(Queue::Background, free).detach();
        }
        self.tasks.cancel_all();
    }

    /// Asks the coordinator; the answer comes when it is due.
    pub(super) fn submit(
        self: &Rc<Self>,
        request: Request,
    ) -> Result<Receiver<Response>, GroupError> {
        match self.state.get() {
            State::Loading => return Err(GroupError::Loading),
            State::Failed | State::Resigned => return Err(GroupError::NotCoordinator),
            State::Serving => {}
        }
        let request_id = self.request_id();
        let (sender, receiver) = oneshot();
        self.waiting.borrow_mut().insert(request_id, sender);
        self.step(|coordinator, now| coordinator.request(now, request_id, request));
        Ok(receiver)
    }

    /// Adds what its groups have committed; nothing as long as the log is not read.
    pub(super) async fn committed(&self, all: &mut Vec<Committed>) {
        let add = |group: &GroupId, topic: &TopicName, partitions: &Partitions| {
            // A client may commit an offset that is none.
            let offsets = partitions
                .iter()
                .filter_map(|(&partition, it)| Some((partition, Offset::new(it.offset)?)));
            all.extend(offsets.map(|(partition, offset)| Committed {
                group: group.clone(),
                topic: topic.clone(),
                partition,
                offset,
            }));
        };
        self.visit_offsets(add).await;
    }

    /// Shows the offsets of all groups topic by topic; others have their turn meanwhile.
    async fn visit_offsets(&self, mut visit: impl FnMut(&GroupId, &TopicName, &Partitions)) {
        let names = |it: &Coordinator| it.persistent().groups().map(|(id, _)| id.clone()).collect();
        let groups: Option<Vec<GroupId>> = self.coordinator.borrow().as_ref().map(names);
        for group in groups.unwrap_or_default() {
            let mut behind = Bound::Unbounded;
            while let Some(topic) = self.visit_topic(&group, behind, &mut visit) {
                behind = Bound::Excluded(topic);
                runtime::yield_if_due().await;
            }
            runtime::yield_if_due().await;
        }
    }

    /// Shows a group's offsets of the first topic behind one; returns which that is.
    fn visit_topic(
        &self,
        group: &GroupId,
        behind: Bound<TopicName>,
        visit: &mut impl FnMut(&GroupId, &TopicName, &Partitions),
    ) -> Option<TopicName> {
        let coordinator = self.coordinator.borrow();
        let persistent = coordinator.as_ref()?.persistent().group(group)?;
        let mut topics = persistent.offsets.range((behind, Bound::Unbounded));
        let (topic, partitions) = topics.next()?;
        visit(group, topic, partitions);
        Some(topic.clone())
    }

    /// Lets the coordinator forget the offsets of topics that are gone.
    pub(super) fn forget_topics(self: &Rc<Self>, deleted: TopicsDeleted) {
        // One that has not read its log looks for what was deleted when it has.
        let (request_id, request) = (self.request_id(), Request::TopicsDeleted(deleted));
        self.step(|coordinator, now| coordinator.request(now, request_id, request));
    }

    fn request_id(&self) -> RequestId {
        RequestId(self.request_id_next.replace(self.request_id_next.get() + 1))
    }

    async fn load(self: Rc<Self>, settings: Settings) {
        let mut is_told = false;
        let coordinator = loop {
            let pause = self.partition.log().pause_compaction().await;
            let error = match load(&self.partition, settings.clone()).await {
                Ok(coordinator) => break coordinator,
                Err(error) => error,
            };
            // Of a data directory out of service it is told once, and not for every partition.
            if !is_told && self.partition.is_in_service() {
                let (partition, reason) = (self.partition.id(), with_causes(&error));
                tracing::error!(%partition, reason, "the consumer groups of this partition are unavailable");
            }
            is_told = true;
            if !self.partition.has_others() {
                self.state.set(State::Failed);
                *self.left_alone.borrow_mut() = Some(pause);
                return;
            }
            // What is damaged is repaired from another replica, unless compaction is kept away.
            drop(pause);
            runtime::sleep(LOAD_AGAIN_AFTER).await;
        };
        *self.coordinator.borrow_mut() = Some(coordinator);
        let (appending, syncing, ringing) = (Rc::clone(&self), Rc::clone(&self), Rc::clone(&self));
        self.tasks.spawn(
            Queue::Latency,
            async move { appending.append_in_order().await },
        );
        self.tasks.spawn(
            Queue::Latency,
            async move { syncing.commit_in_order().await },
        );
        self.tasks
            .spawn(Queue::Latency, async move { ringing.ring().await });
        while self.load_next() {
            runtime::yield_if_due().await;
        }
        self.forget_deleted().await;
        self.state.set(State::Serving);
    }

    /// Lets another group run that the log has; returns whether there was one.
    fn load_next(self: &Rc<Self>) -> bool {
        let mut is_done = true;
        self.step(|coordinator, now| {
            let actions = coordinator.load_next(now);
            is_done = actions.is_none();
            actions.unwrap_or_default()
        });
        !is_done
    }

    /// Lets the coordinator forget the topics that were deleted while no coordinator ran here: one that is
    /// made again under the name must not be read from where the old one was left.
    ///
    /// The metadata has every topic that a commit in the log was for: a node replays all of it before
    /// it opens a partition.
    async fn forget_deleted(self: &Rc<Self>) {
        self.look_for_deleted().await;
        loop {
            let settled = self.settled.changed();
            // Where nothing can be written, the rest is served all the same.
            if !self.settled.get() || !self.is_writing() {
                return;
            }
            settled.await;
        }
    }

    fn is_writing(&self) -> bool {
        let coordinator = self.coordinator.borrow();
        coordinator.as_ref().is_some_and(Coordinator::is_writing)
    }

    async fn look_for_deleted(self: &Rc<Self>) {
        let mut committed = BTreeSet::new();
        let add = |_: &GroupId, topic: &TopicName, partitions: &Partitions| {
            let ids: BTreeSet<TopicId> = partitions.values().map(|it| it.topic_id).collect();
            committed.extend(ids.into_iter().map(|id| (topic.clone(), id)));
        };
        self.visit_offsets(add).await;
        let deleted = self.deleted(committed);
        if !deleted.is_empty() {
            self.forget_topics(deleted);
        }
    }

    /// Returns which of the topics that offsets were committed for are not there.
    fn deleted(&self, committed: BTreeSet<(TopicName, TopicId)>) -> TopicsDeleted {
        let image = self.image.borrow();
        let deleted = committed.into_iter().filter_map(|(topic, topic_id)| {
            let known = image.topic_named(topic.as_str()).map(|topic| topic.id);
            let is_gone = known.is_none_or(|known| !topic_id.is_zero() && topic_id != known);
            is_gone.then(|| TopicDeleted {
                topic,
                topic_id,
                is_replaced: known.is_some(),
            })
        });
        deleted.collect()
    }

    /// Has the coordinator do something, and does what it wants done.
    fn step(self: &Rc<Self>, step: impl FnOnce(&mut Coordinator, Now) -> Vec<Action>) {
        let now = Now {
            monotonic: runtime::now(),
            wall: runtime::wall_clock(),
        };
        let (actions, deadline) = {
            let mut coordinator = self.coordinator.borrow_mut();
            let Some(coordinator) = coordinator.as_mut() else {
                return;
            };
            (step(coordinator, now), coordinator.deadline())
        };
        for action in actions {
            match action {
                Action::Append { append_id, records } => self.appending.push((append_id, records)),
                Action::Reply {
                    request_id,
                    response,
                } => self.reply(request_id, response),
            }
        }
        // A later deadline is found when the earlier one has come: most requests only move it away.
        let is_earlier = match (deadline, self.alarm.get()) {
            (Some(wanted), Some(known)) => wanted < known,
            (Some(_), None) => true,
            (None, _) => false,
        };
        if is_earlier {
            self.alarm.set(deadline);
        }
    }

    fn reply(&self, request_id: RequestId, response: Response) {
        if let Some(sender) = self.waiting.borrow_mut().remove(&request_id) {
            // Whoever asked may be gone.
            let _unwanted = sender.send(response).err();
        }
    }

    /// Wakes the coordinator at its deadlines.
    async fn ring(self: Rc<Self>) {
        loop {
            let changed = self.alarm.changed();
            let Some(deadline) = self.alarm.get() else {
                changed.await;
                continue;
            };
            runtime::race(changed, runtime::sleep_until(deadline)).await;
            if self.alarm.get() == Some(deadline) && runtime::now() >= deadline {
                self.alarm.set(None);
                self.step(Coordinator::expire);
                // More may be due.
                runtime::yield_if_due().await;
            }
        }
    }

    /// Puts what the coordinator wants appended into the log's tail (invariant 1).
    async fn append_in_order(self: Rc<Self>) {
        loop {
            let (append_id, records) = self.appending.pop().await;
            let placed = self.append(&records).await;
            self.syncing.push(InFlight { append_id, placed });
        }
    }

    async fn append(&self, records: &[RecordBytes]) -> Result<AppendedBatch, AppendFailure> {
        let now = runtime::wall_clock();
        let batch = batch(records, now).map_err(|_| AppendFailure::TooLarge)?;
        let enough = self.partition.check_in_sync();
        enough.map_err(|refused| failure(&refused))?;
        let appended = self.partition.append(&batch, now, FirstSequence::Any).await;
        appended.map_err(|refused| failure(&refused))
    }

    /// Tells the coordinator what became of its appends (invariant 2).
    async fn commit_in_order(self: Rc<Self>) {
        loop {
            let InFlight { append_id, placed } = self.syncing.pop().await;
            let committed = match placed {
                Ok(placed) => {
                    let acknowledged = self.partition.acknowledged(placed, Acks::InSync).await;
                    acknowledged.map(drop).map_err(|refused| failure(&refused))
                }
                Err(failure) => Err(failure),
            };
            match committed {
                Ok(()) => {
                    self.step(|coordinator, now| coordinator.committed(now, append_id));
                    if !self.settled.get() {
                        // A topic may have been deleted while nothing could be written.
                        self.look_for_deleted().await;
                    }
                    self.settled.set(true);
                }
                Err(failure) => {
                    self.step(|coordinator, now| coordinator.failed(now, append_id, failure));
                    self.settled.set(false);
                }
            }
        }
    }
}

/// Says what a refused append means to the coordinator.
fn failure(refused: &AppendRefused) -> AppendFailure {
    match refused {
        AppendRefused::Invalid(Invalid::TooLarge { .. })
        | AppendRefused::Storage(AppendError::TooLarge { .. }) => AppendFailure::TooLarge,
        AppendRefused::Gone
        | AppendRefused::NotLeader
        | AppendRefused::OutOfService(_)
        | AppendRefused::Storage(AppendError::Offline(_)) => AppendFailure::NotOwner,
        AppendRefused::TooFewInSync
        | AppendRefused::TooFewInSyncAfterAppend
        | AppendRefused::TimedOut
        | AppendRefused::Invalid(_)
        | AppendRefused::Recompress(_)
        | AppendRefused::Storage(
            AppendError::Busy
            | AppendError::Full
            | AppendError::Repairing
            | AppendError::LeaderEpoch { .. }
            | AppendError::OutOfOrderSequence { .. }
            | AppendError::InvalidProducerEpoch { .. },
        ) => AppendFailure::Unavailable,
    }
}
