//! Drives one group coordinator: its log, its timers and its pending requests.
//!
//! ```text
//! submit ─► coordinator ─► Append ─► (appending) ─► log tail ─► (syncing) ─► committed ─► Reply
//!                ▲                                                               │
//!                └───────────────────────────────────────────────────────────────┘
//! ```
//!
//! Invariants:
//! 1. Appends are executed in the order in which the coordinator issued them, each as one batch.
//! 2. The coordinator gets their results in the same order, once the whole ISR has the batch or the
//!    append has failed.
//! 3. It gets the transaction markers that others append to its log once they are committed, in log
//!    order with those results.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::rc::Rc;
use std::time::Duration;

use coordinator::record::CommittedOffset;
use coordinator::{
    Action, AppendFailure, AppendId, CatalogChange, GroupError, GroupId, Job, Now, Producer,
    RecordBytes, Request, Response, Settings, TopicDeleted, TopicsDeleted,
};
use record::Invalid;
use runtime::{Queue, Receiver, TaskGroup, Watch};
use storage::{AppendError, CompactionPause, FirstSequence};
use transaction::Protocol;
use types::{Latencies, Marker, Monotonic, Offset, PartitionIndex, TopicId, TopicName};

use super::catalog::ImageCatalog;
use super::lag::Committed;
use super::load::{batch, load};
use super::responses::Responses;
use super::shared::Shared;
use crate::alarm::Alarm;
use crate::causes::with_causes;
use crate::config::OFFSETS_TOPIC;
use crate::partition::{Acks, AppendRejection, AppendedBatch, Partition, Role};

/// The delay before retrying a failed load, if other replicas can repair the log.
const LOAD_RETRY_INTERVAL: Duration = Duration::from_secs(1);

type Coordinator = coordinator::Coordinator<ImageCatalog>;

/// A group's committed offsets for one topic.
type Partitions = BTreeMap<PartitionIndex, CommittedOffset>;

/// A batch that is waiting to be committed.
enum InFlight {
    /// Has the time at which the append began.
    Append(AppendId, Monotonic, Result<AppendedBatch, AppendFailure>),
    Marker(Marker, AppendedBatch),
}

pub(super) struct CoordinatorDriver {
    partition: Rc<Partition>,
    /// The partition's role when this driver started.
    role: Role,
    catalog: ImageCatalog,
    /// `None` until the log is loaded, and after resigning.
    coordinator: RefCell<Option<Coordinator>>,
    state: Cell<State>,
    shared: Rc<Shared>,
    responses: Responses,
    appending: AsyncQueue<(AppendId, Vec<RecordBytes>, Option<Producer>)>,
    syncing: AsyncQueue<InFlight>,
    /// Whether the most recently completed append succeeded.
    last_append_ok: Watch<bool>,
    timer: Alarm,
    /// Keeps compaction paused on a log that failed to load.
    compaction_pause: RefCell<Option<CompactionPause>>,
    tasks: TaskGroup,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Loading,
    Serving,
    /// The log cannot be loaded. The error is logged once, and requests fail with
    /// `NOT_COORDINATOR`.
    Failed,
    Resigned,
}

/// A queue with an async reader. It needs no limit, because the coordinator bounds its outstanding
/// appends, and a transaction's marker is committed before the next one is sent.
struct AsyncQueue<T> {
    items: RefCell<VecDeque<T>>,
    pushed: Watch<()>,
}

impl<T> AsyncQueue<T> {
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
    /// Starts loading the log. Requests are served once it is loaded.
    pub(super) fn start(
        partition: Rc<Partition>,
        catalog: ImageCatalog,
        shared: Rc<Shared>,
        settings: Settings,
    ) -> Rc<Self> {
        let driver = Rc::new(Self {
            role: partition.role(),
            responses: Responses::new(Rc::clone(&partition), Rc::clone(&shared)),
            shared,
            partition,
            catalog,
            coordinator: RefCell::new(None),
            state: Cell::new(State::Loading),
            appending: AsyncQueue::new(),
            syncing: AsyncQueue::new(),
            last_append_ok: Watch::new(true),
            timer: Alarm::new(),
            compaction_pause: RefCell::new(None),
            tasks: TaskGroup::new(),
        });
        // A marker that the load also replays is applied twice. That has no effect, because its
        // producer cannot commit offsets in between.
        let listening = Rc::downgrade(&driver);
        driver
            .partition
            .listen_for_markers(move |marker, appended| {
                if let Some(driver) = listening.upgrade()
                    && matches!(driver.state.get(), State::Loading | State::Serving)
                {
                    driver.syncing.push(InFlight::Marker(*marker, appended));
                }
            });
        let (serving, checking) = (Rc::clone(&driver), Rc::clone(&driver));
        driver.tasks.spawn(Queue::Latency, async move {
            checking.responses.check_leadership().await;
        });
        driver.tasks.spawn(Queue::Throughput, async move {
            serving.load(settings).await;
        });
        driver
    }

    /// Returns whether this driver was started for `partition` in `role`, which includes the leader
    /// epoch.
    pub(super) fn leads(&self, partition: &Rc<Partition>, role: Role) -> bool {
        self.is_of(partition) && self.role == role
    }

    pub(super) fn is_of(&self, partition: &Rc<Partition>) -> bool {
        Rc::ptr_eq(&self.partition, partition)
    }

    /// Stops the coordinator. Pending requests fail with `NOT_COORDINATOR`.
    pub(super) fn resign(&self) {
        self.state.set(State::Resigned);
        let coordinator = self.coordinator.borrow_mut().take();
        if let Some(mut coordinator) = coordinator {
            for action in coordinator.resign() {
                match action {
                    Action::Reply {
                        request_id,
                        response,
                    } => self.responses.reply(request_id, response),
                    Action::Append { .. } => {
                        unreachable!("a resigning coordinator does not append")
                    }
                }
            }
            // Freeing a million offsets would stall the shard.
            let coordinator = coordinator.with_catalog(());
            let free = runtime::offload(move || drop(coordinator));
            runtime::spawn(Queue::Background, free).detach();
        }
        self.responses.resign();
        self.tasks.cancel_all();
    }

    /// Submits a request to the coordinator, and returns the receiver of its response.
    pub(super) fn submit(
        self: &Rc<Self>,
        request: Request,
    ) -> Result<Receiver<Response>, GroupError> {
        let is_loading = match self.state.get() {
            State::Loading if matches!(request, Request::Heartbeat(_)) => true,
            State::Loading => return Err(GroupError::Loading),
            State::Failed | State::Resigned => return Err(GroupError::NotCoordinator),
            State::Serving => false,
        };
        let (request_id, receiver) = self.responses.expect(request.group().cloned());
        if is_loading {
            // As in Kafka, classic heartbeats succeed while the coordinator is loading.
            self.responses
                .reply(request_id, Response::Heartbeat(Ok(())));
        } else {
            self.step(|coordinator, now| coordinator.request(now, request_id, request));
        }
        Ok(receiver)
    }

    /// Appends the committed offsets of all groups to `all`. Adds nothing until the log is loaded.
    pub(super) async fn committed(&self, all: &mut Vec<Committed>) {
        let add = |group: &GroupId, topic: &TopicName, partitions: &Partitions| {
            // Clients can commit negative offsets, which are skipped here.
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

    /// Calls `visit` for each topic of each group, and yields periodically.
    async fn visit_offsets(&self, mut visit: impl FnMut(&GroupId, &TopicName, &Partitions)) {
        let names = |it: &Coordinator| it.persistent().groups().map(|(id, _)| id.clone()).collect();
        let groups: Option<Vec<GroupId>> = self.coordinator.borrow().as_ref().map(names);
        for group in groups.unwrap_or_default() {
            let mut after = Bound::Unbounded;
            while let Some(topic) = self.visit_topic(&group, after, &mut visit) {
                after = Bound::Excluded(topic);
                runtime::yield_if_due().await;
            }
            runtime::yield_if_due().await;
        }
    }

    /// Visits a group's offsets for the first topic after `after`, and returns that topic.
    fn visit_topic(
        &self,
        group: &GroupId,
        after: Bound<TopicName>,
        visit: &mut impl FnMut(&GroupId, &TopicName, &Partitions),
    ) -> Option<TopicName> {
        let coordinator = self.coordinator.borrow();
        let persistent = coordinator.as_ref()?.persistent().group(group)?;
        let mut topics = persistent.offsets.range((after, Bound::Unbounded));
        let (topic, partitions) = topics.next()?;
        visit(group, topic, partitions);
        Some(topic.clone())
    }

    /// Deletes the committed offsets of deleted topics.
    pub(super) fn forget_topics(self: &Rc<Self>, deleted: TopicsDeleted) {
        // A coordinator that is still loading checks for deleted topics once it has loaded.
        let (request_id, request) = (self.responses.request_id(), Request::TopicsDeleted(deleted));
        self.step(|coordinator, now| coordinator.request(now, request_id, request));
    }

    pub(super) fn catalog_changed(self: &Rc<Self>, change: &CatalogChange) {
        self.step(|coordinator, now| {
            coordinator.catalog_changed(now, change);
            Vec::new()
        });
    }

    pub(super) fn add_handovers(&self, all: &mut Latencies) {
        if let Some(coordinator) = self.coordinator.borrow().as_ref() {
            all.merge(coordinator.handovers());
        }
    }

    async fn load(self: Rc<Self>, settings: Settings) {
        let mut is_logged = false;
        let coordinator = loop {
            let pause = self.partition.log().pause_compaction().await;
            let error = match load(&self.partition, settings.clone()).await {
                Ok(coordinator) => break coordinator.with_catalog(self.catalog.clone()),
                Err(error) => error,
            };
            // An offline data directory is logged once, not for each of its partitions.
            if !is_logged && self.partition.is_online() {
                let (partition, reason) = (self.partition.id(), with_causes(&error));
                tracing::error!(%partition, reason, "the consumer groups of this partition are unavailable");
            }
            is_logged = true;
            if !self.partition.is_replicated() {
                self.state.set(State::Failed);
                *self.compaction_pause.borrow_mut() = Some(pause);
                return;
            }
            // Repair from another replica cannot run while compaction is paused.
            drop(pause);
            runtime::sleep(LOAD_RETRY_INTERVAL).await;
        };
        *self.coordinator.borrow_mut() = Some(coordinator);
        let (appending, syncing, timing) = (Rc::clone(&self), Rc::clone(&self), Rc::clone(&self));
        self.tasks.spawn(
            Queue::Latency,
            async move { appending.append_in_order().await },
        );
        self.tasks.spawn(
            Queue::Latency,
            async move { syncing.commit_in_order().await },
        );
        self.tasks
            .spawn(Queue::Latency, async move { timing.run_timer().await });
        while self.load_next() {
            runtime::yield_if_due().await;
        }
        self.delete_stale_offsets().await;
        self.state.set(State::Serving);
    }

    /// Activates the next group that was loaded from the log. Returns `false` if none is left.
    fn load_next(self: &Rc<Self>) -> bool {
        let mut is_done = true;
        self.step(|coordinator, now| {
            let actions = coordinator.load_next(now);
            is_done = actions.is_none();
            actions.unwrap_or_default()
        });
        !is_done
    }

    /// Deletes the offsets of topics that were deleted while no coordinator was running here.
    /// Otherwise consumers of a recreated topic would resume at the old topic's offsets.
    ///
    /// The image is recent enough for every commit in the log, because a node replays all metadata
    /// before it opens a partition.
    async fn delete_stale_offsets(self: &Rc<Self>) {
        self.check_for_deleted_topics().await;
        loop {
            let last_append_ok = self.last_append_ok.changed();
            // If the log is not writable, serve requests anyway.
            if !self.last_append_ok.get() || !self.is_writing() {
                return;
            }
            last_append_ok.await;
        }
    }

    fn is_writing(&self) -> bool {
        let coordinator = self.coordinator.borrow();
        coordinator.as_ref().is_some_and(Coordinator::is_writing)
    }

    async fn check_for_deleted_topics(self: &Rc<Self>) {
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

    /// Returns the topics in `committed` that no longer exist.
    fn deleted(&self, committed: BTreeSet<(TopicName, TopicId)>) -> TopicsDeleted {
        let image = self.catalog.image.borrow();
        let deleted = committed.into_iter().filter_map(|(topic, topic_id)| {
            let known = image.topic_named(topic.as_str()).map(|topic| topic.id);
            let is_deleted = known.is_none_or(|known| !topic_id.is_zero() && topic_id != known);
            is_deleted.then(|| TopicDeleted {
                topic,
                topic_id,
                is_replaced: known.is_some(),
            })
        });
        deleted.collect()
    }

    /// Runs `step` on the coordinator and executes the resulting actions.
    fn step(self: &Rc<Self>, step: impl FnOnce(&mut Coordinator, Now) -> Vec<Action>) {
        let now = Now {
            monotonic: runtime::now(),
            wall: runtime::wall_clock(),
        };
        let (actions, jobs, deadline) = {
            let mut coordinator = self.coordinator.borrow_mut();
            let Some(coordinator) = coordinator.as_mut() else {
                return;
            };
            let actions = step(coordinator, now);
            for event in coordinator.take_events() {
                self.shared.reasons.event(&event);
            }
            (actions, coordinator.take_jobs(), coordinator.deadline())
        };
        for action in actions {
            match action {
                Action::Append {
                    append_id,
                    records,
                    producer,
                } => self.appending.push((append_id, records, producer)),
                Action::Reply {
                    request_id,
                    response,
                } => self.responses.reply(request_id, response),
            }
        }
        for job in jobs {
            self.spawn_job(job);
        }
        self.timer.fire_by(deadline);
    }

    fn spawn_job(self: &Rc<Self>, job: Job) {
        let driver = Rc::clone(self);
        self.tasks.spawn(Queue::Latency, async move {
            if let Some(plan) = driver.shared.jobs.run(job, &driver.catalog).await {
                driver.step(|coordinator, now| coordinator.planned(now, plan));
            }
        });
    }

    /// Wakes the coordinator at its deadlines.
    async fn run_timer(self: Rc<Self>) {
        loop {
            self.timer.due().await;
            let _turn = self.shared.timer_turn.acquire(1).await;
            self.step(Coordinator::expire);
            runtime::yield_if_due().await;
        }
    }

    /// Appends the coordinator's batches to the log (invariant 1).
    async fn append_in_order(self: Rc<Self>) {
        loop {
            let (append_id, records, producer) = self.appending.pop().await;
            let began = runtime::now();
            let appended = self.append(&records, producer).await;
            self.syncing
                .push(InFlight::Append(append_id, began, appended));
            runtime::yield_if_due().await;
        }
    }

    async fn append(
        &self,
        records: &[RecordBytes],
        producer: Option<Producer>,
    ) -> Result<AppendedBatch, AppendFailure> {
        let now = runtime::wall_clock();
        let batch = batch(records, producer, now).map_err(|_| AppendFailure::TooLarge)?;
        let enough = self.partition.check_min_isr();
        enough.map_err(|error| self.report(&error))?;
        let appended = match producer {
            None => self.partition.append(&batch, now, FirstSequence::Any).await,
            Some(Producer { id, epoch }) => {
                // The handler has checked the request's own version. Every such batch has sequence
                // zero, so a check of sequences would drop the second one as a duplicate.
                let by = (transaction::Producer { id, epoch }, Protocol::V1);
                let unchecked = FirstSequence::Unchecked;
                self.partition
                    .append_transactional(&batch, now, unchecked, by)
                    .await
            }
        };
        appended.map_err(|error| self.report(&error))
    }

    /// Maps an append error, and logs it if it keeps groups from working.
    fn report(&self, error: &AppendRejection) -> AppendFailure {
        let failure = failure(error);
        let is_of_one_client = matches!(error, AppendRejection::Transaction(_));
        if matches!(
            failure,
            AppendFailure::Unavailable | AppendFailure::TooLarge
        ) && !is_of_one_client
        {
            let index = self.partition.id().partition.get();
            let reason = format!(
                "partition {index} cannot be written: {}",
                with_causes(error)
            );
            self.shared.reasons.unavailable(OFFSETS_TOPIC, &reason);
        }
        failure
    }

    /// Waits until a batch is committed or has failed.
    async fn outcome(&self, batch: AppendedBatch) -> Result<(), AppendFailure> {
        let acknowledged = self.partition.acknowledged(batch, Acks::InSync).await;
        let outcome = acknowledged.map(drop).map_err(|error| failure(&error));
        let needs_certainty =
            (self.coordinator.borrow().as_ref()).is_some_and(Coordinator::needs_certain_outcome);
        if outcome != Err(AppendFailure::Unavailable) || !needs_certainty {
            return outcome;
        }
        // The ISR has become too small, but the batch is in the log, and a successor will apply it.
        match self.partition.log().committed_to(batch.end).await {
            Ok(()) if self.partition.role() == self.role => Ok(()),
            _ => Err(AppendFailure::NotOwner),
        }
    }

    /// Reports the result of each append to the coordinator (invariants 2 and 3).
    async fn commit_in_order(self: Rc<Self>) {
        loop {
            runtime::yield_if_due().await;
            let (append_id, began, appended) = match self.syncing.pop().await {
                InFlight::Append(append_id, began, appended) => (append_id, began, appended),
                InFlight::Marker(marker, appended) => {
                    // This fails only if the leadership or the log is lost, and so do later appends.
                    if self.partition.marker_committed(appended).await.is_ok() {
                        self.step(|it, _| it.end_transaction(marker.producer, marker.result));
                    }
                    continue;
                }
            };
            let committed = match appended {
                Ok(appended) => self.outcome(appended).await,
                Err(failure) => Err(failure),
            };
            match committed {
                Ok(()) => {
                    self.responses.confirm(began);
                    self.step(|coordinator, now| coordinator.committed(now, append_id));
                    if !self.last_append_ok.get() {
                        // A topic may have been deleted while the log was not writable.
                        self.check_for_deleted_topics().await;
                    }
                    self.last_append_ok.set(true);
                }
                Err(failure) => {
                    self.step(|coordinator, now| coordinator.failed(now, append_id, failure));
                    self.last_append_ok.set(false);
                }
            }
        }
    }
}

/// Maps an append error to the coordinator's failure type.
fn failure(error: &AppendRejection) -> AppendFailure {
    match error {
        AppendRejection::Invalid(Invalid::TooLarge { .. })
        | AppendRejection::Storage(AppendError::TooLarge { .. }) => AppendFailure::TooLarge,
        AppendRejection::Gone
        | AppendRejection::NotLeader
        | AppendRejection::LogOffline(_)
        | AppendRejection::Storage(AppendError::Offline(_)) => AppendFailure::NotOwner,
        AppendRejection::Storage(AppendError::InvalidProducerEpoch { .. }) => {
            AppendFailure::ProducerFenced
        }
        AppendRejection::NotEnoughReplicas
        | AppendRejection::Transaction(_)
        | AppendRejection::NotEnoughReplicasAfterAppend
        | AppendRejection::TimedOut
        | AppendRejection::Invalid(_)
        | AppendRejection::Recompress(_)
        | AppendRejection::Storage(
            AppendError::Busy
            | AppendError::Full
            | AppendError::Repairing
            | AppendError::LeaderEpoch { .. }
            | AppendError::OutOfOrderSequence { .. }
            | AppendError::TransactionOpen { .. }
            | AppendError::TooManyTransactions,
        ) => AppendFailure::Unavailable,
    }
}
