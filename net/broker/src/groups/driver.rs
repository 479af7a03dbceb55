//! The group coordinator's part of its driver: requests, responses, appends and assignment jobs.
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

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::rc::Rc;
use std::time::Duration;

use config::OFFSETS_TOPIC;
use coordinator::record::CommittedOffset;
use coordinator::{
    Action, AppendFailure, AppendId, Catalog as _, CatalogChange, GroupError, GroupId, Job, Lease,
    LogName, Now, Producer, RecordBytes, Request, RequestId, Response, Settings, TopicDeleted,
    TopicsDeleted,
};
use record::Invalid;
use runtime::{LocalQueue, Payer, Queue, Receiver, Sender, Watch, oneshot};
use storage::{AppendError, FirstSequence};
use transaction::Protocol;
use types::{Marker, Monotonic, Offset, PartitionIndex, Principal, TopicId, TopicName};

use super::catalog::ImageCatalog;
use super::delivery::Deliveries;
use super::jobs::JobRunner;
use super::lag::Committed;
use super::load::{batch, load};
use super::log_ranges::log_ranges;
use super::logger::GroupLogger;
use super::selection::Selection;
use crate::causes::with_causes;
use crate::controller::ControllerClient;
use crate::coordinators::{Driver, Feature, State};
use crate::partition::{Acks, AppendRejection, AppendedBatch};
use crate::replication::{Replicas, still_leads};

/// A leadership check is repeated after this time, since a silent replica may have left the ISR.
const CHECK_TIMEOUT: Duration = Duration::from_millis(1_500);

type Coordinator = coordinator::Coordinator<ImageCatalog>;

/// A group's committed offsets for one topic.
type Partitions = BTreeMap<PartitionIndex, CommittedOffset>;

/// A batch that is waiting to be committed.
enum InFlight {
    /// Has the time at which the append began.
    Append(AppendId, Monotonic, Result<AppendedBatch, AppendFailure>),
    Marker(Marker, AppendedBatch),
}

/// The state that the coordinators of one shard share with their handlers.
pub(super) struct Shared {
    pub(super) catalog: ImageCatalog,
    pub(super) settings: Settings,
    pub(super) replicas: Rc<Replicas>,
    pub(super) controller: Rc<ControllerClient>,
    pub(super) jobs: JobRunner,
    pub(super) logger: GroupLogger,
    pub(super) deliveries: Rc<Deliveries>,
}

/// The queues need no limit, because the coordinator bounds its outstanding appends, and a
/// transaction's marker is committed before the next one is sent.
pub(crate) struct Groups {
    shared: Rc<Shared>,
    /// Holds responses back until it is certain that no other node has replaced this one.
    lease: RefCell<Lease>,
    response_held: Watch<()>,
    appending: LocalQueue<(AppendId, Vec<RecordBytes>, Option<Producer>)>,
    syncing: LocalQueue<InFlight>,
    /// Whether the most recently completed append succeeded.
    last_append_ok: Watch<bool>,
}

impl Groups {
    pub(super) fn new(shared: &Rc<Shared>) -> Self {
        Self {
            shared: Rc::clone(shared),
            lease: RefCell::default(),
            response_held: Watch::new(()),
            appending: LocalQueue::new(usize::MAX),
            syncing: LocalQueue::new(usize::MAX),
            last_append_ok: Watch::new(true),
        }
    }
}

fn push<T>(queue: &LocalQueue<T>, item: T) {
    let pushed = queue.try_push(item);
    assert!(pushed.is_ok(), "the queue is never full or closed");
}

impl Feature for Groups {
    const TOPIC: &str = OFFSETS_TOPIC;
    const CONTENTS: &str = "consumer groups";

    type Machine = Coordinator;
    type Action = Action;
    /// A response's error is logged under the group.
    type Waiter = (Sender<Response>, Option<GroupId>);

    fn deadline(coordinator: &Coordinator) -> Option<Monotonic> {
        coordinator.deadline()
    }

    fn expire(coordinator: &mut Coordinator, now: Now) -> Vec<Action> {
        coordinator.expire(now)
    }

    fn start(driver: &Rc<Driver<Self>>) {
        // A marker that the load also replays is applied twice. That has no effect, because its
        // producer cannot commit offsets in between.
        let (weak, partition) = (Rc::downgrade(driver), &driver.partition);
        partition.listen_for_markers(move |marker, appended| {
            if let Some(driver) = weak.upgrade().filter(|it| it.state() != State::Stopped) {
                push(&driver.feature.syncing, InFlight::Marker(*marker, appended));
            }
        });
        let tasks = &driver.tasks;
        tasks.spawn(Queue::Latency, Rc::clone(driver).check_leadership());
        tasks.spawn(Queue::Throughput, Rc::clone(driver).open());
    }

    fn execute(driver: &Rc<Driver<Self>>, actions: Vec<Action>) {
        let output = (driver.machine_mut()).map(|mut it| (it.take_events(), it.take_jobs()));
        let (events, jobs) = output.unwrap_or_default();
        for event in events {
            driver.feature.shared.logger.event(&event);
        }
        for action in actions {
            match action {
                Action::Append {
                    append_id,
                    records,
                    producer,
                } => push(&driver.feature.appending, (append_id, records, producer)),
                Action::Reply {
                    request_id,
                    response,
                } => driver.reply(request_id, response),
            }
        }
        if let Some(logs) = driver
            .machine_mut()
            .and_then(|mut it| it.take_wanted_logs())
        {
            let lookup = Box::pin(Rc::clone(driver).look_up(logs));
            driver.tasks.spawn(Queue::Background, lookup);
        }
        for job in jobs {
            let running = Box::pin(Rc::clone(driver).run_job(job));
            (driver.tasks).spawn(Queue::Latency, Payer::current().scope(running));
        }
    }

    fn stop(driver: &Driver<Self>, mut coordinator: Option<Coordinator>) -> Option<Box<dyn Send>> {
        for action in coordinator.iter_mut().flat_map(Coordinator::resign) {
            match action {
                Action::Reply {
                    request_id,
                    response,
                } => driver.reply(request_id, response),
                Action::Append { .. } => unreachable!("a resigning coordinator does not append"),
            }
        }
        driver.send(driver.feature.lease.borrow_mut().resign());
        Some(Box::new(coordinator?.with_catalog(())))
    }
}

impl Driver<Groups> {
    /// Submits a request to the coordinator, and returns the receiver of its response.
    pub(super) fn submit(
        self: &Rc<Self>,
        request: Request,
    ) -> Result<Receiver<Response>, GroupError> {
        let is_loading = match self.state() {
            State::Loading if matches!(request, Request::Heartbeat(_)) => true,
            State::Loading => return Err(GroupError::Loading),
            State::Stopped => return Err(GroupError::NotCoordinator),
            State::Serving => false,
        };
        let (sender, receiver) = oneshot();
        let request_id = RequestId(self.add_request(Some((sender, request.group().cloned()))));
        if is_loading {
            // As in Kafka, classic heartbeats succeed while the coordinator is loading.
            self.reply(request_id, Response::Heartbeat(Ok(())));
        } else {
            let user = Payer::current().user().clone();
            self.step(|coordinator, now| coordinator.request_as(now, user, request_id, request));
        }
        Ok(receiver)
    }

    /// Tells the coordinator which records exist, so that it can let offsets expire.
    async fn look_up(self: Rc<Self>, logs: BTreeSet<LogName>) {
        let ranges = log_ranges(&self.shard, &self.feature.shared.controller, logs).await;
        self.step(|coordinator, now| {
            coordinator.logs_found(now, ranges);
            Vec::new()
        });
    }

    fn reply(&self, request_id: RequestId, response: Response) {
        let now = runtime::now();
        if !self.partition.is_replicated() {
            self.confirm(now);
        }
        let lease = &self.feature.lease;
        let admitted = lease.borrow_mut().admit(now, request_id, response);
        match admitted {
            Some(response) => self.send([(request_id, response)]),
            None => self.feature.response_held.set(()),
        }
    }

    /// Reports that this node still led the partition at `time`.
    fn confirm(&self, time: Monotonic) {
        self.send(self.feature.lease.borrow_mut().confirm(time));
    }

    /// Asks the other replicas for their epochs while responses are held. One check serves all of
    /// them, and writes nothing.
    async fn check_leadership(self: Rc<Self>) {
        let (Groups { shared, lease, .. }, id) = (&self.feature, self.partition.id());
        loop {
            let held = self.feature.response_held.changed();
            if !lease.borrow().is_awaited() {
                held.await;
                continue;
            }
            let began = runtime::now();
            let check = still_leads(&self.shard, &shared.replicas, id);
            if runtime::timeout(CHECK_TIMEOUT, check)
                .await
                .unwrap_or(false)
            {
                self.confirm(began);
                continue;
            }
            let failed = lease.borrow_mut().doubt(runtime::now());
            if !failed.is_empty() {
                let index = id.partition.get();
                let reason = format!(
                    "the other replicas of partition {index} do not confirm that this node leads it"
                );
                shared.logger.unavailable(OFFSETS_TOPIC, &reason);
            }
            self.send(failed);
            runtime::sleep(Lease::RETRY_INTERVAL).await;
        }
    }

    fn send(&self, responses: impl IntoIterator<Item = (RequestId, Response)>) {
        let logger = &self.feature.shared.logger;
        for (request_id, response) in responses {
            let Some((sender, group)) = self.take_waiter(request_id.0) else {
                continue;
            };
            match (group, response.error()) {
                (_, Some(error @ GroupError::TimedOut)) => self.report_unwritable(&error),
                // The handlers of these log the error with the client.
                _ if matches!(response, Response::Join(_) | Response::ConsumerHeartbeat(_)) => {}
                (Some(group), Some(error)) => logger.error(group.as_str(), None, error),
                _ => {}
            }
            self.feature.shared.deliveries.send(sender, response);
        }
    }

    fn report_unwritable(&self, error: &dyn std::fmt::Display) {
        let index = self.partition.id().partition.get();
        let reason = format!("partition {index} cannot be written: {error}");
        (self.feature.shared.logger).unavailable(OFFSETS_TOPIC, &reason);
    }

    /// Adds the committed offsets of all groups to `all`. Adds nothing until the log is loaded.
    pub(super) async fn committed(&self, all: &mut Selection) {
        let add = |group: &GroupId, topic: &TopicName, partitions: &Partitions| {
            // Clients can commit negative offsets, which are skipped here.
            let offsets = partitions
                .iter()
                .filter_map(|(&partition, it)| Some((partition, Offset::new(it.offset)?)));
            all.extend(
                &self.owner(group),
                offsets.map(|(partition, offset)| Committed {
                    group: group.clone(),
                    topic: topic.clone(),
                    partition,
                    offset,
                    window: None,
                }),
            );
        };
        self.visit_offsets(add).await;
        for group in self.group_ids() {
            self.add_share_offsets(&group, all);
            runtime::yield_after_slice().await;
        }
    }

    fn add_share_offsets(&self, group: &GroupId, all: &mut Selection) {
        let (coordinator, catalog) = (self.machine(), &self.feature.shared.catalog);
        let state = coordinator
            .as_deref()
            .and_then(|it| it.persistent().group(group)?.share.as_ref());
        let snapshots = state.into_iter().flat_map(|it| it.snapshots());
        all.extend(
            &self.owner(group),
            snapshots.filter_map(|(id, snapshot)| {
                Some(Committed {
                    group: group.clone(),
                    topic: catalog.topic_name(id.topic)?,
                    partition: id.partition,
                    offset: snapshot.start(),
                    window: Some((snapshot.end(), snapshot.unfinished())),
                })
            }),
        );
    }

    fn owner(&self, group: &GroupId) -> Principal {
        self.machine().map_or_default(|it| it.owner(group))
    }

    fn group_ids(&self) -> Vec<GroupId> {
        let names = |it: &Coordinator| it.persistent().groups().map(|(id, _)| id.clone()).collect();
        self.machine().as_deref().map_or_default(names)
    }

    /// Calls `visit` for each topic of each group, and yields periodically.
    async fn visit_offsets(&self, mut visit: impl FnMut(&GroupId, &TopicName, &Partitions)) {
        for group in self.group_ids() {
            let mut after = Bound::Unbounded;
            while let Some(topic) = self.visit_topic(&group, after, &mut visit) {
                after = Bound::Excluded(topic);
                runtime::yield_after_slice().await;
            }
            runtime::yield_after_slice().await;
        }
    }

    /// Visits a group's offsets for the first topic after `after`, and returns that topic.
    fn visit_topic(
        &self,
        group: &GroupId,
        after: Bound<TopicName>,
        visit: &mut impl FnMut(&GroupId, &TopicName, &Partitions),
    ) -> Option<TopicName> {
        let coordinator = self.machine()?;
        let persistent = coordinator.persistent().group(group)?;
        let mut topics = persistent.offsets.range((after, Bound::Unbounded));
        let (topic, partitions) = topics.next()?;
        visit(group, topic, partitions);
        Some(topic.clone())
    }

    /// Deletes the committed offsets of deleted topics.
    pub(super) fn forget_topics(self: &Rc<Self>, deleted: TopicsDeleted) {
        // A coordinator that is still loading checks for deleted topics once it has loaded.
        let (request_id, request) = (
            RequestId(self.add_request(None)),
            Request::TopicsDeleted(deleted),
        );
        self.step(|coordinator, now| coordinator.request(now, request_id, request));
    }

    pub(super) fn catalog_changed(self: &Rc<Self>, change: &CatalogChange) {
        self.step(|coordinator, now| {
            coordinator.catalog_changed(now, change);
            Vec::new()
        });
    }

    async fn open(self: Rc<Self>) {
        let Shared {
            settings, catalog, ..
        } = &*self.feature.shared;
        let replay = async || {
            let loaded = load(&self.partition, settings.clone()).await;
            loaded.map(|it| it.with_catalog(catalog.clone()))
        };
        self.load(replay).await;
        let tasks = &self.tasks;
        tasks.spawn(Queue::Latency, Rc::clone(&self).append_in_order());
        tasks.spawn(Queue::Latency, Rc::clone(&self).commit_in_order());
        self.start_timer();
        self.activate(Coordinator::load_next).await;
        self.delete_stale_offsets().await;
        self.serve();
    }

    /// Deletes the offsets of topics that were deleted while no coordinator was running here.
    /// Otherwise consumers of a recreated topic would resume at the old topic's offsets.
    ///
    /// The image is recent enough for every commit in the log, because a node replays all metadata
    /// before it opens a partition.
    async fn delete_stale_offsets(self: &Rc<Self>) {
        self.check_for_deleted_topics().await;
        loop {
            let last_append_ok = self.feature.last_append_ok.changed();
            // If the log is not writable, serve requests anyway.
            if !self.feature.last_append_ok.get()
                || !self.machine().is_some_and(|it| it.is_writing())
            {
                return;
            }
            last_append_ok.await;
        }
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
        let image = self.shard.image();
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

    async fn run_job(self: Rc<Self>, job: Job) {
        let shared = &self.feature.shared;
        if let Some(plan) = shared.jobs.run(job, &shared.catalog).await {
            self.step(|coordinator, now| coordinator.planned(now, plan));
        }
    }

    /// Appends the coordinator's batches to the log (invariant 1).
    async fn append_in_order(self: Rc<Self>) {
        while let Some((append_id, records, producer)) = self.feature.appending.pop().await {
            let began = runtime::now();
            let appended = self.append(&records, producer).await;
            push(
                &self.feature.syncing,
                InFlight::Append(append_id, began, appended),
            );
            runtime::yield_if_due().await;
        }
    }

    async fn append(
        &self,
        records: &[RecordBytes],
        producer: Option<Producer>,
    ) -> Result<AppendedBatch, AppendFailure> {
        let now = runtime::stamp_time();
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
            self.report_unwritable(&with_causes(error));
        }
        failure
    }

    /// Waits until a batch is committed or has failed.
    async fn outcome(&self, batch: AppendedBatch) -> Result<(), AppendFailure> {
        let acknowledged = self.partition.acknowledged(batch, Acks::InSync).await;
        let outcome = acknowledged.map(drop).map_err(|error| failure(&error));
        let needs_certainty = self.machine().is_some_and(|it| it.needs_certain_outcome());
        if outcome != Err(AppendFailure::Unavailable) || !needs_certainty {
            return outcome;
        }
        // The ISR has become too small, but the batch is in the log, and a successor will apply it.
        match self.partition.log().committed_to(batch.end).await {
            Ok(()) if self.leads() => Ok(()),
            _ => Err(AppendFailure::NotOwner),
        }
    }

    /// Reports the result of each append to the coordinator (invariants 2 and 3).
    async fn commit_in_order(self: Rc<Self>) {
        loop {
            runtime::yield_if_due().await;
            let (append_id, began, appended) = match self.feature.syncing.pop().await {
                None => return,
                Some(InFlight::Append(append_id, began, appended)) => (append_id, began, appended),
                Some(InFlight::Marker(marker, appended)) => {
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
                    self.confirm(began);
                    self.step(|coordinator, now| coordinator.committed(now, append_id));
                    if !self.feature.last_append_ok.get() {
                        // A topic may have been deleted while the log was not writable.
                        self.check_for_deleted_topics().await;
                    }
                    self.feature.last_append_ok.set(true);
                }
                Err(failure) => {
                    self.step(|coordinator, now| coordinator.failed(now, append_id, failure));
                    self.feature.last_append_ok.set(false);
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
        | AppendRejection::MustBeRepeated
        | AppendRejection::TimedOut
        | AppendRejection::Invalid(_)
        | AppendRejection::Recompress(_)
        | AppendRejection::Mirror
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
