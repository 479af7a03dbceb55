//! Drives one transaction coordinator: its log, its markers, its timer and its pending requests.
//!
//! Each record and each set of markers has its own task. The coordinator has at most one record in
//! flight per ID, so the order between the tasks does not matter.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::{Rc, Weak};
use std::time::Duration;

use record::{BatchBuilder, Compression, NewRecord};
use runtime::{Queue, Sender, TaskGroup, oneshot};
use storage::FirstSequence;
use transaction::{
    Action, Coordinator, Counts, Listed, Now, PartitionName, Partitions, Record, Request,
    RequestId, Response, Settings, TransactionError, TransactionalId,
};
use types::{ByteCount, EpochOffset, LeaderEpoch, Marker, PartitionIndex, TopicPartition};

use super::load::load;
use super::markers;
use crate::alarm::Alarm;
use crate::causes::with_causes;
use crate::config::Pool;
use crate::controller::ProducerIds;
use crate::partition::{Acks, AppendedBatch, Partition, Role};
use crate::replication::still_leads;
use crate::shard::Shard;

/// The delay before retrying a failed load or allocation of a producer ID.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The longest that a response waits for the confirmation that this node still leads.
const LEADERSHIP_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of IDs that are listed between two chances to yield.
const LIST_BATCH: usize = 256;

pub(super) type Outcome = Result<Response, TransactionError>;

pub(super) struct Driver {
    /// The shard holds its drivers.
    shard: Weak<Shard>,
    partition: Rc<Partition>,
    epoch: LeaderEpoch,
    /// `None` until the log is loaded, and after resigning.
    coordinator: RefCell<Option<Coordinator>>,
    /// The error that requests get, unless the coordinator is serving.
    refusal: Cell<Option<TransactionError>>,
    /// Each sender also passes on whether the response needs a leadership check.
    waiting: RefCell<BTreeMap<RequestId, Sender<(Outcome, bool)>>>,
    request_id_next: Cell<u64>,
    timer: Alarm,
    markers_pending: Cell<usize>,
    tasks: TaskGroup,
}

impl Driver {
    /// Starts loading the log. Requests are served once it is loaded.
    pub(super) fn start(
        shard: Weak<Shard>,
        partition: Rc<Partition>,
        epoch: LeaderEpoch,
    ) -> Rc<Self> {
        let driver = Rc::new(Self {
            shard,
            partition,
            epoch,
            coordinator: RefCell::new(None),
            refusal: Cell::new(Some(TransactionError::Loading)),
            waiting: RefCell::default(),
            request_id_next: Cell::new(0),
            timer: Alarm::new(),
            markers_pending: Cell::new(0),
            tasks: TaskGroup::new(),
        });
        driver
            .tasks
            .spawn(Queue::Throughput, Rc::clone(&driver).load());
        driver
    }

    pub(super) fn is_of(&self, partition: &Rc<Partition>) -> bool {
        Rc::ptr_eq(&self.partition, partition)
    }

    /// Returns whether this driver was started for `partition` in its current leader epoch.
    pub(super) fn leads(&self, partition: &Rc<Partition>) -> bool {
        self.is_of(partition) && partition.role() == Role::Leader(self.epoch)
    }

    pub(super) fn resign(&self) {
        self.stop_serving();
        self.tasks.cancel_all();
    }

    /// Drops the coordinator. Pending and later requests fail with `NOT_COORDINATOR`.
    fn stop_serving(&self) {
        self.refusal.set(Some(TransactionError::NotCoordinator));
        self.waiting.take();
        if let Some(coordinator) = self.coordinator.take() {
            // Freeing many IDs would stall the shard.
            let free = runtime::offload(move || drop(coordinator));
            runtime::spawn(Queue::Background, free).detach();
        }
    }

    /// Submits a request. Requests are processed in call order, whenever the result is awaited.
    pub(super) fn submit(self: Rc<Self>, request: Request) -> impl Future<Output = Outcome> {
        let (sender, receiver) = oneshot();
        let refusal = self.refusal.get();
        if refusal.is_none() {
            let request_id =
                RequestId(self.request_id_next.replace(self.request_id_next.get() + 1));
            self.waiting.borrow_mut().insert(request_id, sender);
            self.step(|coordinator, now| coordinator.request(now, request_id, request));
        }
        async move {
            refusal.map_or(Ok(()), Err)?;
            let resigned = TransactionError::NotCoordinator;
            let (outcome, needs_check) = receiver.await.map_err(|_| resigned)?;
            if needs_check {
                let shard = self.shard.upgrade().ok_or(resigned)?;
                let check = still_leads(&shard, self.partition.id());
                let leads = runtime::timeout(LEADERSHIP_CHECK_TIMEOUT, check).await;
                if !leads.unwrap_or(false) || !self.leads(&self.partition) {
                    return Err(resigned);
                }
            }
            outcome
        }
    }

    /// Appends the IDs that pass `filter` to `all`, and yields periodically.
    pub(super) async fn list(
        &self,
        filter: impl Fn(&Listed) -> bool,
        all: &mut Vec<Listed>,
    ) -> Result<(), TransactionError> {
        let mut after = Bound::Unbounded;
        loop {
            self.refusal.get().map_or(Ok(()), Err)?;
            let batch: Vec<Listed> = match &*self.coordinator.borrow() {
                Some(coordinator) => coordinator.list(after).take(LIST_BATCH).collect(),
                None => Vec::new(),
            };
            let Some(last) = batch.last() else {
                return Ok(());
            };
            after = Bound::Excluded(last.id.clone());
            all.extend(batch.into_iter().filter(&filter));
            runtime::yield_if_due().await;
        }
    }

    /// Returns the coordinator's counts and the number of markers that are not committed yet.
    pub(super) fn counts(&self) -> (Counts, usize) {
        let counts = self.coordinator.borrow().as_ref().map(Coordinator::counts);
        (counts.unwrap_or_default(), self.markers_pending.get())
    }

    async fn load(self: Rc<Self>) {
        let Some(shard) = self.shard.upgrade() else {
            return;
        };
        shard.ready().await;
        let config = &shard.config;
        let settings = Settings {
            timeout_max: config.transaction_timeout_max,
            id_expiration: config.transactional_id_expiration,
            ids_max: config.transactional_ids_max,
            memory_max: self.memory_share(&shard),
        };
        let mut is_logged = false;
        let coordinator = loop {
            let pause = self.partition.log().pause_compaction().await;
            let error = match load(self.partition.log(), settings).await {
                Ok(coordinator) => break coordinator,
                Err(error) => error,
            };
            if !std::mem::replace(&mut is_logged, true) && self.partition.is_online() {
                let (partition, reason) = (self.partition.id(), with_causes(&error));
                tracing::error!(%partition, reason, "the transactional IDs of this partition are unavailable");
            }
            if !self.partition.is_replicated() {
                self.stop_serving();
                // Keep compaction paused on a log that cannot be read.
                return std::future::pending().await;
            }
            // Repair from another replica cannot run while compaction is paused.
            drop(pause);
            runtime::sleep(RETRY_INTERVAL).await;
        };
        *self.coordinator.borrow_mut() = Some(coordinator);
        let mut has_more = true;
        while std::mem::take(&mut has_more) {
            self.step(|coordinator, now| {
                let actions = coordinator.activate(now);
                has_more = actions.is_some();
                actions.unwrap_or_default()
            });
            runtime::yield_if_due().await;
        }
        if self.coordinator.borrow().is_some() {
            self.refusal.set(None);
            self.tasks
                .spawn(Queue::Latency, Rc::clone(&self).run_timer());
        }
    }

    /// Divides the shard's pool between all its replicas of `__transaction_state`, so that it still
    /// suffices when they all lead.
    fn memory_share(&self, shard: &Shard) -> ByteCount {
        let (image, topic) = (shard.image(), self.partition.id().topic);
        let entries = image
            .topic(topic)
            .into_iter()
            .flat_map(|it| it.partitions.iter());
        let indexes = (0..).map_while(PartitionIndex::new);
        let here = entries.zip(indexes).filter(|&(entry, partition)| {
            entry.replicas.iter().any(|it| it.node == shard.node())
                && shard.router.owner(TopicPartition { topic, partition }) == shard.id()
        });
        let pool = shard
            .config
            .pool_size(Pool::Transactions, shard.mesh.shards());
        ByteCount::from(pool.as_usize() / here.count().max(1))
    }

    /// Runs `step` on the coordinator and executes the resulting actions.
    fn step(self: &Rc<Self>, step: impl FnOnce(&mut Coordinator, Now) -> Vec<Action>) {
        let now = Now {
            monotonic: runtime::now(),
            wall: runtime::wall_clock(),
        };
        let (actions, deadline) = match &mut *self.coordinator.borrow_mut() {
            Some(coordinator) => (step(coordinator, now), coordinator.deadline()),
            None => return,
        };
        for action in actions {
            Rc::clone(self).execute(action);
        }
        self.timer.fire_by(deadline);
    }

    fn execute(self: Rc<Self>, action: Action) {
        let driver = Rc::clone(&self);
        // Boxed, because these futures call back into `step`.
        let task: std::pin::Pin<Box<dyn Future<Output = ()>>> = match action {
            Action::Append(record) => Box::pin(driver.write(record, true)),
            Action::AppendComplete(record) => Box::pin(driver.write(record, false)),
            Action::WriteMarkers {
                id,
                marker,
                partitions,
            } => Box::pin(driver.write_markers(id, marker, partitions)),
            Action::AllocateProducerId => Box::pin(driver.allocate_producer_id()),
            Action::Reply {
                request_id,
                response,
                needs_leadership_check,
            } => {
                if let Some(sender) = self.waiting.borrow_mut().remove(&request_id) {
                    // The client may have disconnected.
                    let _result = sender.send((response, needs_leadership_check)).err();
                }
                return;
            }
        };
        self.tasks.spawn(Queue::Latency, task);
    }

    async fn write(self: Rc<Self>, record: Record, awaits_commit: bool) {
        let Some(appended) = self.append(&record).await else {
            return self.step(|coordinator, now| coordinator.append_failed(now, &record.id));
        };
        if awaits_commit
            && self
                .partition
                .acknowledged(appended, Acks::InSync)
                .await
                .is_err()
        {
            // The record may still be committed, so only a new coordinator can tell the state.
            return self.stop_serving();
        }
        let at = EpochOffset {
            epoch: self.epoch,
            offset: appended.first,
        };
        self.step(|coordinator, now| coordinator.committed(now, &record.id, at));
    }

    async fn append(&self, record: &Record) -> Option<AppendedBatch> {
        let now = runtime::wall_clock();
        let (key, value) = (record.key(), record.value());
        let mut builder = BatchBuilder::new(Compression::None);
        let new = NewRecord {
            timestamp: now,
            key: Some(&key),
            value: value.as_deref(),
            headers: &[],
        };
        builder.push(&new).ok()?;
        let batch = builder.build().ok()?;
        self.partition.check_min_isr().ok()?;
        let appended = self.partition.append(&batch, now, FirstSequence::Any);
        appended.await.ok()
    }

    async fn write_markers(self: Rc<Self>, id: TransactionalId, marker: Marker, to: Partitions) {
        let Some(shard) = self.shard.upgrade() else {
            return;
        };
        self.markers_pending.update(|count| count + to.len());
        let report = |done: &[PartitionName]| {
            self.markers_pending.update(|count| count - done.len());
            self.step(|coordinator, now| coordinator.markers_committed(now, &id, &marker, done));
        };
        markers::deliver(
            &shard,
            (self.partition.id(), self.epoch),
            marker,
            to,
            report,
        )
        .await;
    }

    async fn allocate_producer_id(self: Rc<Self>) {
        let Some(shard) = self.shard.upgrade() else {
            return;
        };
        let ids = shard.service::<ProducerIds>();
        loop {
            match ids.take(&shard.mesh, shard.node()).await {
                Ok(id) => return self.step(|it, now| it.producer_id_allocated(now, id)),
                Err(_) => runtime::sleep(RETRY_INTERVAL).await,
            }
        }
    }

    async fn run_timer(self: Rc<Self>) {
        self.timer.run(|| self.step(Coordinator::expire)).await;
    }
}
